//! What streams, consumers and assets may know of the meta group.

use super::{Group, Node};
use crate::base::changes::Changes;
use crate::broker::service;
use crate::jetstream::plan::assignment::{ConsumerAssignment, RaftGroup, StreamAssignment};
use crate::jetstream::plan::lifecycle::Lifecycle;
use crate::jetstream::plan::table::{Change, Table};
use std::sync::Arc;
use std::time::Duration;

impl Node {
    /// The meta group, once it has started.
    pub fn meta_group(&self) -> Option<&Arc<Group>> {
        self.meta_group.get()
    }

    /// Records the meta group, before it delivers its first event.
    pub fn set_meta_group(&self, group: &Arc<Group>) {
        self.meta_group.get_or_init(|| group.clone());
    }

    /// The committed assignments of all streams and consumers.
    pub fn table(&self) -> Arc<Table> {
        self.meta.lock().table.clone()
    }

    /// The stream of an account.
    pub fn stream(&self, account: &str, stream: &str) -> Option<Arc<StreamAssignment>> {
        self.table().get(account, stream).map(|one| one.stream.clone())
    }

    /// The consumer of a stream.
    pub fn consumer(
        &self,
        account: &str,
        stream: &str,
        consumer: &str,
    ) -> Option<Arc<ConsumerAssignment>> {
        self.table().consumer(account, stream, consumer).cloned()
    }

    /// The state of this server in the meta group.
    pub fn lifecycle(&self) -> Lifecycle {
        self.meta.lock().lifecycle
    }

    /// Whether this server carries out assignments.
    pub fn is_live(&self) -> bool {
        self.lifecycle() == Lifecycle::Live
    }

    /// Whether no server can answer for a stream or consumer: each of its peers is down, or was removed.
    pub fn is_without_server(&self, group: &RaftGroup) -> bool {
        let peers = self.peers();
        let is_removed = |id| self.meta_group().is_some_and(|meta| !meta.peers().contains(&id));
        let is_gone = |id| peers.get(id).is_some_and(|peer| peer.offline) || is_removed(id);
        !group.peers.is_empty() && group.ids().into_iter().all(is_gone)
    }

    /// Whether this server leads the meta group.
    pub fn is_meta_leader(&self) -> bool {
        let term = self.meta.lock().proposed.as_ref().map(|proposed| proposed.term);
        term.zip(self.meta_group()).is_some_and(|(term, group)| group.leads_in(term))
    }

    /// Whether this server has a meta leader, has caught up and has applied its whole log.
    pub fn is_current(&self) -> bool {
        self.meta_group().map(|group| group.status()).is_some_and(|status| {
            status.leader.is_some() && status.is_current && status.applied >= status.last.1
        })
    }

    /// The index up to which this server knows the meta log to be committed. Its table has no later entry.
    pub fn committed_index(&self) -> u64 {
        self.meta_group().map_or(0, |meta| meta.status().commit)
    }

    /// Whether this server has carried out the meta log up to `index`.
    pub fn has_applied(&self, index: u64) -> bool {
        self.applied_index() >= index
    }

    /// The index up to which this server has carried out the meta log.
    pub fn applied_index(&self) -> u64 {
        self.meta.lock().applied
    }

    /// Waits for [`Node::has_applied`], within `timeout` and while that `is_needed`. What that depends on
    /// is announced by `own`.
    pub(in crate::jetstream) async fn await_applied(
        &self,
        index: u64,
        timeout: Duration,
        own: &Changes,
        is_needed: impl Fn() -> bool,
    ) {
        let Some(meta) = self.meta_group() else { return };
        let ends = move || self.has_applied(index) || !is_needed();
        self.ctx.wait_until(&[&meta.changes, own], Some(timeout), ends).await;
    }

    /// Whether no leader is known.
    pub fn is_leaderless(&self) -> bool {
        self.meta_group().is_none_or(|group| group.is_leaderless())
    }

    /// Forwards a proposal to the meta leader. Do not call it from within a delivery.
    pub fn forward(&self, change: &Change) {
        let entry = change.encode();
        // An entry that nobody can read would stop all servers.
        if Change::decode(&entry).is_err() {
            self.ctx.hub.log.warn(format_args!("JetStream cluster drops an unreadable proposal"));
        } else if let Some(group) = self.meta_group() {
            service::publish(&self.ctx.hub, self.endpoint(), |posts| {
                group.forward(&entry, posts);
            });
        }
    }

    /// Whether every member of the meta group is known to run 2.15 or later.
    pub fn is_without_legacy_servers(&self) -> bool {
        let is_recent = |id| self.peers().get(id).is_some_and(|peer| !peer.is_legacy);
        self.meta_group().is_some_and(|meta| meta.peers().into_iter().all(is_recent))
    }

    /// See [`crate::jetstream::plan::peers::Peers::has_legacy`].
    pub fn is_legacy(&self, stream: &RaftGroup) -> bool {
        self.peers().has_legacy(stream, self.meta_group().and_then(|meta| meta.leader()))
    }
}
