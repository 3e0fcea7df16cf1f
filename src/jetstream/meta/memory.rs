//! A replica stores whatever its group commits. A server that this takes beyond its memory budget
//! tells the others, whose leaders then refuse messages for its streams in memory.

use super::Cluster;
use crate::model::StorageType;
use crate::raft::wire::PeerId;
use std::time::Duration;

/// The subject of the notice, whose payload is the server's peer id.
pub(super) const OVERDRAWN: &[u8] = b"$JSC.MEMORY.FULL";
/// A server repeats its notice at this interval, and each holds for a few of them.
const REPEAT: Duration = Duration::from_millis(500);
const HOLDS: Duration = REPEAT.saturating_mul(4);

impl Cluster {
    /// Sends the notices of this server, forever.
    pub(super) async fn report_lack_of_memory(&self) {
        let (budget, hub) = (&self.ctx.memory, &self.ctx.hub);
        loop {
            budget.overdrawn.notified().await;
            if budget.is_overdrawn() {
                hub.log.warn(format_args!(
                    "JetStream is short of memory, so streams with a replica in memory here refuse messages"
                ));
            }
            while budget.is_overdrawn() {
                self.node.send(OVERDRAWN, b"", &self.node.id.0);
                hub.env.clock().sleep(REPEAT).await;
            }
        }
    }

    /// Takes the notice of a server. Blocks.
    pub(super) fn spare(&self, peer: PeerId) {
        let table = self.node.table();
        let streams = table.all().map(|known| &known.stream);
        let there = streams
            .filter(|one| one.config.storage == StorageType::Memory && one.group.has(peer))
            .map(|one| (one.account().to_owned(), one.config.name.clone()));
        self.ctx.memory.hold_back(there.collect(), self.ctx.hub.env.clock().now().after(HOLDS));
    }
}
