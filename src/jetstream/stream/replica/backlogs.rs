//! Keeps a new consumer of an interest stream from inheriting the backlog of a deleted one. Under a size
//! limit, that would displace wanted messages.
//!
//! The stream's leader removes a backlog through its log. That may take long, or fall to its successor.
//! So the meta leader assigns the next consumer only once the stream's leader has no such work left.

use super::Replica;
use super::questions::info_subject;
use crate::base::json;
use crate::jetstream::common::questions::Question;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::group::Node;
use crate::jetstream::plan::assignment::StreamAssignment;
use crate::jetstream::stream::{Stream, retention};
use crate::raft::core::{HEARTBEAT, LOST_QUORUM};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// How long a creation waits. A leader that is silent for so long has lost its majority.
const TIMEOUT: Duration = LOST_QUORUM.saturating_add(HEARTBEAT);
/// The time after which a question is repeated, since the stream may be between two leaders. A leader
/// waits as long for each step of its answer.
const REPEAT: Duration = Duration::from_millis(250);

/// The scans for messages that no consumer needs, as far as a backlog may depend on them.
#[derive(Debug, Default)]
pub(super) struct Scans {
    /// One is due. It removes the messages from here on, even if no consumer is left.
    due_from: Option<u64>,
    running: usize,
}

/// A scan that was due. It runs until this is dropped.
#[derive(Debug)]
pub struct Scan {
    replica: Arc<Replica>,
    /// The lowest sequence that [`Replica::decide_later_from`] got.
    pub from: u64,
}

impl Drop for Scan {
    fn drop(&mut self) {
        self.replica.state.lock().scans.running -= 1;
        self.replica.changes().announce();
    }
}

/// Asks a stream's leader whether it has removed the backlogs of all consumers that were deleted up to
/// this index of the meta log. It is sent as an info request, so that other leaders answer at once.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct BacklogQuestion {
    deleted_until: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct BacklogAnswer {
    is_removing: bool,
}

/// On the meta leader, waits until a stream has no backlog of a deleted consumer. A stream whose leader
/// does not answer gets its consumer all the same.
///
/// # Errors
/// If its leader is still removing one.
pub async fn await_removal(node: Arc<Node>, stream: Arc<StreamAssignment>) -> Result<(), ApiError> {
    let deleted_until = node.meta_group().map_or(0, |meta| meta.status().last.1);
    let (question, clock) =
        (json::compact(&BacklogQuestion { deleted_until }), node.ctx.hub.env.clock());
    let mut answers = node.subscribe_replies(node.inbox("R"));
    let (end, mut outcome) = (clock.now().after(TIMEOUT), Ok(()));
    while clock.now() < end && !node.ctx.tasks.is_cancelled() {
        node.send(info_subject(&stream).as_bytes(), answers.subject(), &question);
        if let Some(answer) = answers.next(REPEAT).await {
            match json::from_slice_exactly(&answer.payload) {
                Ok(BacklogAnswer { is_removing: true }) => outcome = Err(errors::CLUSTER_NOT_AVAIL),
                _ => return Ok(()),
            }
        }
    }
    outcome
}

impl Replica {
    /// Has the messages from `seq` on checked for interest, once this replica leads and knows all consumers.
    pub fn decide_later_from(self: &Arc<Self>, seq: u64) {
        let mut state = self.state.lock();
        state.scans.due_from = Some(state.scans.due_from.map_or(seq, |from| from.min(seq)));
        drop(state);
        self.enforce_retention_soon();
    }

    /// Begins the scan that is due, if any.
    pub fn begin_due_scan(self: &Arc<Self>) -> Option<Scan> {
        let scans = &mut self.state.lock().scans;
        let from = scans.due_from.take()?;
        scans.running += 1;
        Some(Scan { replica: self.clone(), from })
    }

    /// As the leader, answers once it knows. While it lacks consumers it cannot tell.
    pub(super) fn answer_backlog_question(
        self: Arc<Self>,
        stream: Arc<Stream>,
        node: Arc<Node>,
        (asked, question): (BacklogQuestion, Question),
        to: Vec<u8>,
    ) {
        node.ctx.tasks.clone().spawn_blocking_task(async move {
            if let Some(is_removing) = self.is_removing(&stream, &node, asked.deleted_until).await {
                node.send(&to, b"", &json::compact(&BacklogAnswer { is_removing }));
            }
            drop(question);
        });
    }

    /// Whether the removal of a backlog is under way; `None` if this replica cannot tell. Blocks.
    async fn is_removing(&self, stream: &Arc<Stream>, node: &Node, index: u64) -> Option<bool> {
        node.await_applied(index, REPEAT, self.changes(), || self.leads()).await;
        (self.leads() && node.has_applied(index)).then_some(())?;
        let comes_true = async |holds: &(dyn Fn() -> bool + Sync)| {
            self.wait_until(Some(REPEAT), || !self.leads() || holds()).await && self.leads()
        };
        let has_scanned = || {
            let scans = &self.state.lock().scans;
            scans.due_from.is_none() && scans.running == 0
        };
        let may_have_backlog = retention::drops_unwanted(stream) && stream.state().messages > 0;
        if may_have_backlog && !comes_true(&has_scanned).await {
            return (self.state.lock().scans.running > 0).then_some(true);
        }
        let Some(group) = self.group() else { return Some(false) };
        // A successor would judge what is not committed by the new consumer.
        stream.propose_gathered();
        let before = group.status();
        if comes_true(&|| group.status().applied >= before.last.1).await {
            return Some(false);
        }
        (self.leads() && group.status().applied > before.applied).then_some(true)
    }
}
