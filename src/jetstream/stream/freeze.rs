//! A point-in-time view of a stream, for a snapshot.

use super::{Store, Stream, StreamConsumer};
use crate::model::StreamState;
use crate::store::file::snapshot::{Consumer, SnapshotError};
use crate::store::s2_stream::Chunks;
use crate::store::stream::StoreError;
use crate::store::{file, memory};
use std::sync::Arc;

/// A stream's messages and consumers as they were at one moment.
pub struct Frozen {
    messages: Messages,
    consumers: Vec<Consumer>,
}

pub(super) enum Messages {
    File(Box<file::store::Frozen>),
    Memory(Box<memory::Frozen>),
}

impl Stream {
    /// Captures the stream, and its consumers if they are wanted. Blocks.
    ///
    /// # Errors
    /// On an I/O error, or if a clustered consumer's leader does not respond.
    pub async fn freeze(&self, with_consumers: bool) -> Result<Frozen, StoreError> {
        let messages = match &mut self.lock().store {
            Store::File(store) => Messages::File(Box::new(store.freeze()?)),
            Store::Memory(store) => Messages::Memory(Box::new(store.freeze()?)),
        };
        // Capture consumers after the messages; the archive clamps their state to those messages.
        if let Some(replica) = self.replica().filter(|_| with_consumers) {
            return Ok(Frozen { messages, consumers: replica.archived_consumers().await? });
        }
        // Mirrors and sources make their direct consumers again, and upstream restores none.
        let mut consumers = self.all_attached();
        consumers.retain(|consumer| with_consumers && !consumer.is_direct());
        let archived = |consumer: &Arc<dyn StreamConsumer>| Consumer {
            config: crate::model::ConsumerConfig::clone(&consumer.config()),
            state: consumer.snapshot(),
        };
        let consumers = consumers.iter().map(archived).collect();
        Ok(Frozen { messages, consumers })
    }
}

impl Frozen {
    /// The stream's state at the time of the capture.
    pub fn state(&self) -> StreamState {
        let state = match &self.messages {
            Messages::File(messages) => messages.state(),
            Messages::Memory(messages) => messages.state(),
        };
        StreamState { consumer_count: self.consumers.len() as u64, ..state.clone() }
    }

    /// Writes the captured stream to `chunks` as an archive.
    ///
    /// # Errors
    /// If the store is unreadable, or the receiver of the chunks fails.
    pub fn archive(&self, now_ns: i64, chunks: Chunks<'_>) -> Result<(), SnapshotError> {
        match &self.messages {
            Messages::File(messages) => messages.archive(&self.consumers, now_ns, chunks),
            Messages::Memory(messages) => messages.archive(&self.consumers, now_ns, chunks),
        }
    }
}
