//! A server whose disk is full tells the others, so that a stream takes messages exactly while a
//! majority of its replicas has room.
//!
//! | its replicas with room | the leader |
//! | --- | --- |
//! | are a majority | hands over to one of them, unless it is one |
//! | are fewer | refuses messages, which could not be committed and would hold up a purge |

use super::Cluster;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::jetstream::plan::assignment::StreamAssignment;
use crate::model::StorageType;
use crate::raft::wire::PeerId;
use std::sync::Arc;
use std::time::Duration;

/// The subject of the notice, whose payload is the server's peer id.
pub(super) const FULL: &[u8] = b"$JSC.DISK.FULL";
/// A server repeats its notice at this interval, and each holds for a few of them.
const REPEAT: Duration = Duration::from_millis(250);
const HOLDS: Duration = REPEAT.saturating_mul(4);
/// Replicas tend to fill together, so a leader waits for the others' notices before it hands over.
const ROUNDS_BEFORE_HAND_OVER: u32 = 6;

impl Cluster {
    /// Takes the notice of a server.
    pub(super) fn note_full_disk(&self, peer: PeerId) {
        if self.node.peers().get(peer).is_some() {
            let until = self.ctx.hub.env.clock().now().after(HOLDS);
            self.full_disks.lock().insert(peer, until);
        }
    }

    /// Sends the notices of this server, and acts on all. Never returns.
    pub(super) async fn tend_full_disks(self: &Arc<Self>) {
        let (env, mut rounds) = (&self.ctx.hub.env, 0_u32);
        loop {
            env.clock().sleep(REPEAT).await;
            rounds = if env.space().admits(0) { 0 } else { rounds.saturating_add(1) };
            if rounds > 0 {
                self.node.send(FULL, b"", &self.node.id.0);
            }
            let full: SortedSet<PeerId> = {
                let (now, mut notices) = (env.clock().now(), self.full_disks.lock());
                notices.retain(|peer, until| now < *until && *peer != self.node.id);
                notices.keys().copied().collect()
            };
            if rounds > 0 || !full.is_empty() || !self.ctx.short_replicas.load().is_empty() {
                let cluster = self.clone();
                self.ctx.tasks.blocking(move || cluster.mind_full_disks(&full, rounds)).await;
            }
        }
    }

    /// Acts on the other servers that are `full`, and on the `rounds` for which this one has been. Blocks.
    fn mind_full_disks(&self, full: &SortedSet<PeerId>, rounds: u32) {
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
            } else if rounds > ROUNDS_BEFORE_HAND_OVER {
                self.hand_over_for_room(stream, &has_room);
            }
        }
        self.ctx.short_replicas.store(Arc::new(short));
    }

    fn hand_over_for_room(&self, stream: &StreamAssignment, has_room: &dyn Fn(&PeerId) -> bool) {
        let Some(group) = self.node.groups.get(&stream.group.name) else { return };
        let status = group.status();
        let successor = status.peers.iter().find(|peer| peer.current && has_room(&peer.id));
        if let Some(successor) = successor.filter(|_| status.is_leader && !group.is_draining()) {
            group.hand_over(Some(successor.id));
        }
    }
}
