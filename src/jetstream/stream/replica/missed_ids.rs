//! Fetches the ids of messages that were removed before this replica could get them, or whose records it
//! has lost. It has to recognize their repeats once it leads.

use super::Replica;
use super::questions::ANSWER_TIMEOUT;
use crate::base::json;
use crate::jetstream::group::Group;
use crate::jetstream::stream::Stream;
use crate::store::ids::KnownId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most ids in one answer.
const PAGE: usize = 8192;
/// Begins an answer with ids. A leader that knows no such request sends the stream's info.
const MARK: u8 = 0;

/// Asks for a page of ids. It is sent as an info request, so that every leader answers.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct IdsRequest {
    ids_after: u64,
}

impl IdsRequest {
    /// The page from this copy of the stream.
    pub(super) fn answer(&self, stream: &Stream) -> Vec<u8> {
        let (mut page, state) = (vec![MARK], stream.lock());
        let ids = state.store.get().ids().after(self.ids_after);
        ids.take(PAGE).for_each(|known| known.encode(&mut page));
        page
    }
}

impl Replica {
    /// Adds the leader's ids after `seq`, up to which this replica knows all. Without an answer,
    /// it knows only those of its messages. Blocks.
    pub(super) async fn fetch_ids(&self, stream: &Arc<Stream>, group: &Arc<Group>, mut seq: u64) {
        let (state, mut ids) = (stream.state(), Vec::new());
        let has_all = state.first_seq <= seq + 1 && state.num_deleted == 0;
        if has_all || seq >= state.last_seq || stream.config().duplicate_window.0 <= 0 {
            return;
        }
        // A server that has just started finds its losses before it hears of the leader.
        group.wait_until(Some(ANSWER_TIMEOUT), || group.leader().is_some()).await;
        while seq < state.last_seq {
            let request = json::compact(&IdsRequest { ids_after: seq });
            let answer = self.ask_leader(group, &request).await;
            let Some([MARK, page @ ..]) = answer.as_deref() else { break };
            let before = ids.len();
            ids.extend(KnownId::decode_all(page));
            match ids.last() {
                Some(last) if last.seq > seq && ids.len() - before == PAGE => seq = last.seq,
                _ => break,
            }
        }
        if !ids.is_empty() {
            stream.adopt_ids(ids);
        }
    }
}
