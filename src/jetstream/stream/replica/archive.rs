//! The consumers in the backup of a stream in a cluster. They may be on other servers.

use super::Replica;
use crate::base::json;
use crate::model::{ConsumerState, SequencePair};
use crate::store::file::snapshot::Consumer;
use serde::Deserialize;
use std::io;

/// The part of a consumer's info that a backup keeps.
#[derive(Deserialize)]
struct Position {
    delivered: SequencePair,
    ack_floor: SequencePair,
    num_ack_pending: u64,
}

impl Replica {
    /// Asks the leader of each consumer for its position.
    ///
    /// # Errors
    /// If one of them does not answer.
    pub async fn archived_consumers(&self) -> io::Result<Vec<Consumer>> {
        let node = self.node().ok_or(io::ErrorKind::NotConnected)?;
        let (table, assignment) = (node.table(), self.assignment());
        let (account, stream) = (assignment.account(), &assignment.config.name);
        let mut archived = Vec::new();
        let Some(known) = table.get(account, stream) else { return Ok(archived) };
        for (name, consumer) in &known.consumers {
            let state = self.ask_position(name).await.ok_or_else(|| {
                io::Error::other(format!("failed to get consumer state for '{stream} > {name}'"))
            })?;
            archived.push(Consumer { config: consumer.named_config(), state });
        }
        Ok(archived)
    }

    /// The position of a consumer, if its leader answers.
    pub async fn ask_position(&self, consumer: &str) -> Option<ConsumerState> {
        let (node, assignment) = (self.node()?, self.assignment());
        let (account, stream) = (assignment.account(), &assignment.config.name);
        let info = node.request(format!("$JSC.CI.{account}.{stream}.{consumer}"), b"").await?;
        let Position { delivered, ack_floor, num_ack_pending } = json::from_slice(&info).ok()?;
        // The info does not list the pending messages, so redeliver all above the ack floor.
        let delivered = if num_ack_pending > 0 { ack_floor } else { delivered };
        Some(ConsumerState { delivered, ack_floor, ..ConsumerState::default() })
    }
}
