//! Whether a replica knows all consumers of its interest stream, so that it may drop what none of them needs.
//!
//! A leader does once its table has reached the last [roster](super::roster). It needs no meta leader for
//! that, unless the log has no roster.
//!
//! Upstream's leaders leave it to each follower which messages it keeps, and remove those of a deleted
//! consumer without an entry. Under them this replica goes by its own view, too. But it has the meta leader
//! confirm its table first, so that no message is newer than the consumers by which it is judged.

use super::Replica;
use super::state::{SOON, Timer};
use crate::jetstream::group::{Group, Node};
use crate::jetstream::stream::{Stream, retention};
use crate::raft::core::LOST_QUORUM;
use std::sync::Arc;
use std::time::Duration;

/// How long a follower waits for its table. Until that has caught up, it stores unwanted messages.
const TABLE_WAIT: Duration = Duration::from_millis(500);

/// What a replica waits for before it drops a message.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StaleTable {
    /// An index of the meta log. The meta leader's word will do, too: that log may have begun again.
    index: u64,
    /// Counts the times that the table became stale, so that an answer to an earlier one has no effect.
    round: u64,
    /// The group's commit index before the last [`Replica::update_table`] under this leader, or 0.
    pub covers: u64,
}

impl Replica {
    /// Drops no message until the table has reached `index`, or is confirmed. A sweep follows.
    pub(super) fn note_table_may_be_stale(self: &Arc<Self>, index: u64) {
        let (Some(node), Some(group)) = (self.node(), self.group()) else { return };
        let (was_stale, round) = (self.may_miss_consumers(), {
            let stale = &mut self.state.lock().stale_table;
            (stale.index, stale.round) = (index, stale.round + 1);
            stale.round
        });
        if !was_stale && node.has_applied(index) {
            return;
        }
        let replica = self.clone();
        self.ctx.tasks.spawn_blocking_task(async move {
            let is_last = || replica.state.lock().stale_table.round == round;
            let goes_on = || is_last() && replica.lifecycle.has(&group) && !node.has_applied(index);
            if node.await_current_table(&group, goes_on).await {
                let stale = &mut replica.state.lock().stale_table;
                stale.index = if stale.round == round { 0 } else { stale.index };
            }
            if let Some(stream) = replica.stream.upgrade().filter(|_| is_last()) {
                replica.run_now(Timer::Retention, &stream);
            }
        });
    }

    /// Whether the other replicas may have consumers that this server has not heard of.
    pub fn may_miss_consumers(&self) -> bool {
        let index = self.state.lock().stale_table.index;
        index > 0
            && self.lifecycle.is_replicated()
            && self.node().is_some_and(|node| !node.has_applied(index))
    }

    /// Whether this follower removes messages by its own view: its leader is upstream's, or the last one was.
    pub fn goes_by_own_view(&self) -> bool {
        let Some((node, group)) = self.node().zip(self.group()) else { return false };
        match group.leader() {
            Some(leader) if leader == node.id => false,
            Some(leader) => node.peers().get(leader).is_some() && !node.peers().is_ours(leader),
            None => self.state.lock().stale_table.covers > 0,
        }
    }

    /// As a follower, counts the table as stale if the store may have messages that upstream's leader has left to it.
    pub(super) fn distrust_table_under_upstream(self: &Arc<Self>, stream: &Stream) {
        let leader = self.group().and_then(|group| group.leader());
        let is_other = |node: Arc<Node>| {
            leader.is_some_and(|leader| leader != node.id && !node.peers().is_ours(leader))
        };
        if retention::drops_unwanted(stream) && self.node().is_some_and(is_other) {
            self.state.lock().stale_table.covers = 0;
            self.note_table_may_be_stale(u64::MAX);
        }
    }

    /// To be called when a consumer is done with messages that this replica does not remove as the leader.
    pub fn note_acks(self: &Arc<Self>, stream: &Stream) {
        if retention::drops_unwanted(stream) {
            self.set_timer(Timer::Acks, SOON);
        }
    }

    /// Upstream's leader proposes no removal of a message that it had removed as a follower. Blocks.
    pub(super) fn remove_acknowledged(self: &Arc<Self>, stream: &Arc<Stream>) {
        let is_due = self.goes_by_own_view() && !self.may_miss_consumers();
        if let Some(group) = self.group().filter(|_| is_due && retention::is_first_unneeded(stream))
        {
            let (replica, stream) = (self.clone(), stream.clone());
            self.ctx.tasks.spawn_blocking_task(async move {
                replica.update_table(&stream, &group).await;
                replica.run_now(Timer::Retention, &stream);
            });
        }
    }

    /// Whether a message of the entry `index`, on which its leader has not decided, has to wait for
    /// [`Replica::update_table`]. After a wait in vain, none does until the table has caught up.
    pub fn must_update_table(&self, index: u64) -> bool {
        let covered = self.state.lock().stale_table.covers;
        index > covered && (covered == 0 || !self.may_miss_consumers())
    }

    /// Waits for the consumers that were confirmed before the group's committed entries. If that takes
    /// long, the replica [may miss some](Replica::may_miss_consumers). Blocks.
    pub(super) async fn update_table(self: &Arc<Self>, stream: &Stream, group: &Arc<Group>) {
        let commit = group.status().commit;
        if let Some(node) = self.node() {
            let index = node.meta_read_index().await.unwrap_or(u64::MAX);
            // With a limit, keeping all messages meanwhile is not safe either.
            let wait = if retention::has_size_limit(stream) { LOST_QUORUM } else { TABLE_WAIT };
            let goes_on = || index < u64::MAX && self.lifecycle.has(group);
            node.await_applied(index, wait, self.changes(), goes_on).await;
            self.note_table_may_be_stale(index);
        }
        self.state.lock().stale_table.covers = commit;
    }

    /// Whether a consumer of this subject is assigned. It may not be open on this server yet.
    pub fn has_consumer_for(&self, subject: &[u8]) -> bool {
        let (Some(node), assignment) = (self.node(), self.assignment.load()) else {
            return true;
        };
        let table = node.table();
        let known = table.get(assignment.account(), &assignment.config.name);
        known.is_some_and(|known| known.has_consumer_for(subject))
    }
}
