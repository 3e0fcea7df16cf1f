//! Ends the deletions that `plan::deletion` has begun. The meta leader asks the stream's servers whether
//! they have carried out its log, and removes the assignment once enough of them have.

use super::Cluster;
use crate::base::Mono;
use crate::broker::Arrival;
use crate::jetstream::plan::assignment::{RaftGroup, StreamAssignment};
use crate::jetstream::plan::table::{Change, Table};
use crate::raft::wire::PeerId;
use std::sync::Arc;
use std::time::Duration;

/// Followed by a peer, the subject on which that is asked for an index; also the id of its subscription.
pub(super) const APPLIED: &[u8] = b"$JSC.APPLIED.";
/// A server that has not confirmed is asked again after this time.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// How long a request waits for the deletion of its stream; less than the request timeout of clients.
const PATIENCE: Duration = Duration::from_secs(2);

impl Cluster {
    /// As the leader, sees to the end of a stream's deletion, if that has begun with an entry up to `index`.
    pub(super) fn follow_deletion(self: &Arc<Self>, stream: &Arc<StreamAssignment>, index: u64) {
        let term = self.node.meta.lock().proposed.as_ref().map(|proposed| proposed.term);
        if let Some(term) = term.filter(|_| stream.group.deleting) {
            let (cluster, stream) = (self.clone(), stream.clone());
            self.ctx.tasks.spawn_abortable(async move {
                if let Some(responder) = cluster.collect(&stream, (term, index)).await {
                    cluster.clone().reports.spawn(move || cluster.end_deletion(&stream, responder));
                }
            });
        }
    }

    /// Waits for enough confirmations, and returns the server that is to answer the client. `None` if the
    /// term or the deletion has ended otherwise.
    async fn collect(
        &self,
        stream: &StreamAssignment,
        (term, index): (u64, u64),
    ) -> Option<PeerId> {
        let (node, clock) = (&self.node, self.ctx.hub.env.clock());
        let mut replies = node.subscribe_replies(node.inbox("R"));
        let (mut confirmed, mut asks_again) = (Vec::new(), Mono(0));
        while let Some(awaited) = self.planner().awaited_by_deletion(&stream.group, &confirmed) {
            let is_open = node.meta.lock().proposed.as_ref().is_some_and(|proposed| {
                proposed.term == term && is_pending(&proposed.table, stream)
            });
            is_open.then_some(())?;
            if clock.now() >= asks_again {
                asks_again = clock.now().after(ASK_AGAIN);
                for id in awaited {
                    let index = index.to_string();
                    node.send(&[APPLIED, &id.0].concat(), replies.subject(), index.as_bytes());
                }
            }
            let reply = replies.before(asks_again).await;
            confirmed.extend(reply.and_then(|reply| PeerId::decode(&reply.payload)));
        }
        Some(confirmed.first().copied().unwrap_or(node.id))
    }

    /// Blocks.
    fn end_deletion(&self, stream: &StreamAssignment, responder: PeerId) {
        let group = RaftGroup { preferred: responder.to_string(), ..stream.group.clone() };
        let gone = Change::StreamGone(Arc::new(StreamAssignment { group, ..stream.clone() }));
        self.propose(|table| Vec::from_iter(is_pending(table, stream).then_some(gone)));
    }

    /// Answers once this server has carried out the meta log up to an index, and no restart can undo that.
    pub(super) fn confirm_applied(self: &Arc<Self>, question: &Arrival<'_>) {
        let index = str::from_utf8(question.payload).ok().and_then(|text| text.parse().ok());
        let Some((index, group)) = index.zip(self.node.meta_group().cloned()) else { return };
        let (cluster, reply) = (self.clone(), question.reply.to_vec());
        self.ctx.tasks.spawn_abortable(async move {
            let node = cluster.node.clone();
            if group.wait_until(Some(ASK_AGAIN), || node.has_applied(index)).await {
                cluster.reports.spawn(move || {
                    if node.shared_logs().sync() {
                        node.send(&reply, b"", &node.id.0);
                    }
                });
            }
        });
    }

    /// On the leader, has a request that has arrived at that time wait for the deletion of its stream, unless
    /// that waits for servers which are out of reach.
    pub async fn await_deletion(&self, (account, stream): (&str, &str), arrived: Mono) {
        let is_over = || {
            let group = self.read_proposed_table(|table| table.deleting(account, stream).cloned());
            group.ok().flatten().is_none_or(|it| self.planner().absent_quorum(&it).is_some())
        };
        if let Some(group) = self.node.meta_group().filter(|_| !is_over()) {
            let waited = self.ctx.hub.env.clock().now().since(arrived);
            group.wait_until(Some(PATIENCE.saturating_sub(waited)), is_over).await;
        }
    }
}

/// Whether the table has this very stream, and its deletion has begun.
fn is_pending(table: &Table, stream: &StreamAssignment) -> bool {
    let group = table.deleting(stream.account(), &stream.config.name);
    group.is_some_and(|group| group.name == stream.group.name)
}
