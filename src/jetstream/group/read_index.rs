//! How far this server must apply the meta log to know all that was confirmed to clients.
//!
//! A recent heartbeat does not show that: after a pause, old ones arrive. So it asks the meta leader.
//! Upstream's has no request for its commit index. But unless a route was closed, any answer arrives after
//! all entries that it has sent, since both travel in the system account.

use super::{Group, Node};
use crate::base::text;
use crate::jetstream::common::subjects::META_INDEX;
use crate::raft::core::HEARTBEAT;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A meta leader that is up is heard within this time.
const LEADER_WAIT: Duration = HEARTBEAT.saturating_mul(2);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// Lets all callers that wait at the same time share one round trip.
#[derive(Debug, Default)]
pub struct Rounds {
    begun: AtomicU64,
    /// The number and result of the last round. It is locked while the next one runs.
    last: tokio::sync::Mutex<(u64, Option<u64>)>,
}

impl Node {
    /// An index of the meta log that covers all that was committed before this call; `None` if no meta
    /// leader answers soon. Blocks.
    pub async fn meta_read_index(&self) -> Option<u64> {
        let (meta, clock) = (self.meta_group()?, self.ctx.hub.env.clock());
        let (began, too_old) = (clock.now(), self.read_rounds.begun.load(Ordering::SeqCst));
        let mut last = self.read_rounds.last.lock().await;
        loop {
            let (index, waited) = (last.1.filter(|_| last.0 > too_old), clock.now().since(began));
            if index.is_some() || waited >= LEADER_WAIT {
                return index;
            }
            let round = self.read_rounds.begun.fetch_add(1, Ordering::SeqCst) + 1;
            *last = (round, self.ask_meta_leader(meta).await);
            if last.1.is_none() {
                clock.sleep(Duration::from_millis(1) + waited / 8).await;
            }
        }
    }

    /// Waits until this server has carried out all that was committed before this call, while `group`
    /// needs that. Returns whether it has. Blocks.
    pub async fn await_current_table(&self, group: &Group, is_needed: impl Fn() -> bool) -> bool {
        let goes_on = || is_needed() && !self.ctx.tasks.is_cancelled();
        while goes_on() && self.meta_group().is_some() {
            // An index that is not committed may never be reached.
            if let Some(index) = self.meta_read_index().await {
                self.await_applied(index, LEADER_WAIT, &group.changes, &goes_on).await;
                if self.has_applied(index) {
                    return true;
                }
            }
        }
        false
    }

    async fn ask_meta_leader(&self, meta: &Group) -> Option<u64> {
        let leader = meta.leader()?;
        if leader != self.id {
            let peer = self.peers().get(leader)?;
            if peer.is_ours {
                let subject = String::from_utf8_lossy(META_INDEX);
                let answer = self.request_all(&subject, b"").next(ANSWER_TIMEOUT).await?;
                return text::parse_u64(&answer.payload);
            }
            let subject = format!("$SYS.REQ.SERVER.{}.IDZ", peer.id);
            self.request_all(&subject, b"").next(ANSWER_TIMEOUT).await?;
        }
        let has_read_all = !meta.mailbox.is_busy() && meta.leader() == Some(leader);
        let state = meta.state.lock_within(ANSWER_TIMEOUT)?;
        let agrees = state.core.agrees_with_leader(self.ctx.hub.env.clock().now());
        (has_read_all && agrees).then(|| state.core.last().index)
    }
}
