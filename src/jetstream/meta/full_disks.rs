//! A server whose disk is full says so in its pulse, so that a stream takes messages exactly while a
//! majority of its replicas has room.
//!
//! | its replicas with room | the leader |
//! | --- | --- |
//! | are a majority | hands over to one of them, unless it is one |
//! | are fewer | refuses messages, which could not be committed and would hold up a purge |

use super::Cluster;
use crate::base::sorted::SortedMap;
use crate::jetstream::plan::assignment::StreamAssignment;
use crate::jetstream::plan::failure_detector::INTERVAL;
use crate::model::StorageType;
use crate::raft::wire::PeerId;
use std::sync::Arc;

/// Replicas tend to fill together, so a leader waits for the others' pulses before it hands over.
const ROUNDS_BEFORE_TRANSFER: u32 = 6;

impl Cluster {
    /// Acts on the full disks of all servers. Never returns.
    pub(super) async fn tend_full_disks(self: &Arc<Self>) {
        let (env, mut rounds) = (&self.ctx.hub.env, 0_u32);
        loop {
            env.clock().sleep(INTERVAL).await;
            rounds = if self.node.is_disk_full() { rounds.saturating_add(1) } else { 0 };
            let full = self.node.full_disks();
            if rounds > 0 || !full.is_empty() || !self.ctx.short_replicas.load().is_empty() {
                let cluster = self.clone();
                self.ctx.tasks.blocking(move || cluster.mind_full_disks(&full, rounds)).await;
            }
        }
    }

    /// Acts on the other servers that are `full`, and on the `rounds` for which this one has been. Blocks.
    fn mind_full_disks(&self, full: &[PeerId], rounds: u32) {
        let (table, own, mut short) = (self.node.table(), self.node.id, SortedMap::new());
        let streams = table.all().map(|known| &known.stream);
        for stream in
            streams.filter(|it| it.config.storage == StorageType::File && it.group.has(own))
        {
            let peers = stream.group.ids();
            let has_room = |peer: &PeerId| match *peer == own {
                true => rounds == 0,
                false => !full.contains(peer) && !self.is_away(*peer),
            };
            if 2 * peers.iter().filter(|peer| has_room(peer)).count() <= peers.len() {
                let server = peers.iter().find(|peer| full.contains(peer));
                let key = || (stream.account().to_owned(), stream.config.name.clone());
                short.extend(server.and_then(|peer| Some((key(), self.node.peers().name(*peer)?))));
            } else if rounds > ROUNDS_BEFORE_TRANSFER {
                self.transfer_for_room(stream, &has_room);
            }
        }
        self.ctx.short_replicas.store(Arc::new(short));
    }

    fn transfer_for_room(&self, stream: &StreamAssignment, has_room: &dyn Fn(&PeerId) -> bool) {
        let Some(group) = self.node.groups.get(&stream.group.name) else { return };
        let status = group.status();
        let successor = status.peers.iter().find(|peer| peer.current && has_room(&peer.id));
        if let Some(successor) = successor.filter(|_| status.is_leader && !group.is_draining()) {
            group.transfer_leadership(Some(successor.id));
        }
    }
}
