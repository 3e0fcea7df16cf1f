//! Has the servers of all clusters pause a group's subjects while its leader hands over (`common::pause_notices`).
//!
//! The leader sends a notice, and waits for the confirmations. The next leader ends the pauses once all
//! servers know its subscriptions. If either fails, they end by themselves.

use super::{Group, LeadershipTransfer, Node};
use crate::base::json;
use crate::broker::{Account, service};
use crate::jetstream::common::pause_notices::{CONFIRM_MAX, Notice, subject_of};
use crate::jetstream::plan::peers::Peer;
use crate::raft::wire::PeerId;

impl Node {
    /// The servers that take notices, this one too. Leaf nodes need none: their hubs pause their messages.
    fn notified_servers(&self) -> Vec<PeerId> {
        let (peers, cluster) = (self.peers(), self.ctx.cluster_name());
        let listens = |id: PeerId| {
            let subject = subject_of(id);
            self.ctx.system.as_ref().is_some_and(|it| it.sublist.has_interest(subject.as_bytes()))
        };
        let others = self.ctx.hub.other_clusters.load();
        let is_linked = |it: &Peer| it.cluster == cluster || others.contains(&it.cluster);
        let all = peers.iter().filter(|(id, peer)| *id == self.id || is_linked(peer));
        all.map(|(id, _)| id).filter(|id| listens(*id)).collect()
    }

    /// Returns the number of recipients.
    fn notify(&self, notice: &Notice, reply: &[u8]) -> usize {
        let (servers, notice) = (self.notified_servers(), json::compact(notice));
        service::publish(&self.ctx.hub, self.endpoint(), |posts| {
            servers
                .iter()
                .for_each(|id| self.post(posts, subject_of(*id).as_bytes(), reply, &notice));
        });
        servers.len()
    }

    /// Ends the pauses of a group, once all servers know the next leader's subscriptions.
    async fn end_pauses(&self, group: String, term: u64, account: &Account) {
        self.ctx.hub.env.clock().timeout(CONFIRM_MAX, account.sublist.flush_routes()).await;
        let cluster = self.ctx.cluster_name();
        self.notify(&Notice { group, term, cluster, ..Notice::default() }, b"");
    }
}

impl Group {
    /// Ends the pauses of the last leadership transfer, if there are any. To be called once a leader has subscribed.
    pub(super) fn end_pauses(&self) {
        let Some(node) = self.node.upgrade() else { return };
        let Some((term, account)) = node.pause_notices.pause_of(&self.name) else { return };
        let group = self.name.clone();
        self.ctx.tasks.spawn_abortable(async move { node.end_pauses(group, term, &account).await });
    }
}

impl LeadershipTransfer {
    /// Has the publishers of these subjects wait for the next leader. Ends when they do, and what they
    /// have published is on its way.
    pub async fn pause_publishers(&self, account: &Account, subjects: &[String]) {
        let Some(node) = self.group.node.upgrade().filter(|_| !subjects.is_empty()) else { return };
        let (group, account) = (self.group.name.clone(), account.name.clone());
        let (term, cluster) = (self.term, node.ctx.cluster_name());
        let notice = Notice { group, term, cluster, account, subjects: subjects.to_vec() };
        let mut confirmations = node.subscribe_replies(node.inbox("R"));
        let end = node.ctx.hub.env.clock().now().after(CONFIRM_MAX);
        for _ in 0..node.notify(&notice, confirmations.subject()) {
            confirmations.before(end).await;
        }
        self.held.get_or_init(|| subjects[0].clone());
    }

    /// Ends the pauses for a successor that knows none, once that has subscribed.
    pub(super) async fn end_pauses_for_successor(&self) {
        let (group, Some(subject)) = (&self.group, self.held.get()) else { return };
        let Some((node, leader)) = group.node.upgrade().zip(group.leader()) else { return };
        let Some((term, account)) = node.pause_notices.pause_of(&group.name) else { return };
        if !node.notified_servers().contains(&leader) {
            self.await_subscriber(&account, subject.as_bytes()).await;
            // A server that stops waits for the leadership transfer, and for no other task.
            node.end_pauses(group.name.clone(), term, &account).await;
        }
    }
}
