//! Tells the groups which servers are gone, and which ones answer pre-votes.

use super::input::Input;
use super::{Group, Node};
use crate::jetstream::plan::peers::Peers;
use crate::raft::core::Core;
use crate::raft::wire::PeerId;

impl Node {
    /// Whether the route to a server of this cluster has closed. A route's subscriptions end with
    /// it, and every server has one for its statistics.
    pub fn lacks_route(&self, peers: &Peers, id: PeerId) -> bool {
        let own = self.ctx.cluster_name();
        let peer = peers.get(id).filter(|peer| id != self.id && peer.cluster == own);
        peer.zip(self.ctx.system.as_ref()).is_some_and(|(peer, system)| {
            let subject = format!("$SYS.REQ.SERVER.{}.STATSZ", peer.id);
            !system.sublist.has_interest(subject.as_bytes())
        })
    }

    /// Has the groups that a server leads look for another leader, if it is out of reach now.
    pub fn route_closed(&self, server_name: &str) {
        let peer = PeerId::of_server(server_name);
        if peer != self.id && self.lacks_route(&self.peers(), peer) {
            // The mailbox may hold the leader's last messages, which would pass for signs of life.
            self.groups.all().iter().for_each(|group| group.defer([Input::Disconnected(peer)]));
        }
    }
}

impl Group {
    /// A server may have been replaced by another implementation since the last election.
    pub(super) fn update_pre_voters(&self, core: &mut Core) {
        let Some(known) = self.node.upgrade().map(|node| node.peers()) else { return };
        core.set_pre_voters(core.peers().iter().copied().filter(|id| known.is_ours(*id)).collect());
    }
}
