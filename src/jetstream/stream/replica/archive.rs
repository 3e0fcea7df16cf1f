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
            let info = node.request(format!("$JSC.CI.{account}.{stream}.{name}"), b"").await;
            let position = info.and_then(|info| json::from_slice(&info).ok());
            let Some(Position { delivered, ack_floor, num_ack_pending }) = position else {
                return Err(io::Error::other(format!(
                    "failed to get consumer state for '{stream} > {name}'"
                )));
            };
            // The info does not list the pending messages, so redeliver all above the ack floor.
            let delivered = if num_ack_pending > 0 { ack_floor } else { delivered };
            let state = ConsumerState { delivered, ack_floor, ..ConsumerState::default() };
            archived.push(Consumer { config: consumer.named_config(), state });
        }
        Ok(archived)
    }
}
