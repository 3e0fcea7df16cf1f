//! A point-in-time view of the messages, so that a slow snapshot does not block writers. Go:
//! StreamBackup of `server/memstore.go`.

use super::MemoryStore;
use crate::model::StreamState;
use crate::store::archive::Entry;
use crate::store::file::snapshot::{self, Consumer, SnapshotError};
use crate::store::s2_stream::Chunks;
use crate::store::stream::{Filter, StoreError, StoredMessage, StreamStore};

/// Copies of a stream's messages.
pub struct Frozen {
    state: StreamState,
    ids: String,
    messages: Vec<StoredMessage>,
}

impl MemoryStore {
    /// Captures the current messages.
    ///
    /// # Errors
    /// If the store is closed.
    pub fn freeze(&mut self) -> Result<Frozen, StoreError> {
        let state = self.fast_state();
        let mut messages = Vec::with_capacity(usize::try_from(state.messages).unwrap_or(0));
        let (mut next, mut message) = (state.first_seq, StoredMessage::default());
        while next <= state.last_seq {
            match self.load_next(Filter::All, next, &mut message) {
                Ok(()) => next = message.seq + 1,
                Err(StoreError::Eof) => break,
                Err(e) => return Err(e),
            }
            messages.push(message.clone());
        }
        Ok(Frozen { ids: snapshot::removed_ids(&self.ids, &state), state, messages })
    }
}

impl Frozen {
    /// The stream's state when it was captured.
    pub fn state(&self) -> &StreamState {
        &self.state
    }

    /// Archives the captured messages, like [`snapshot::snapshot`].
    ///
    /// # Errors
    /// If the sink of `chunks` fails.
    pub fn archive(
        &self,
        consumers: &[Consumer],
        now_ns: i64,
        chunks: Chunks<'_>,
    ) -> Result<(), SnapshotError> {
        snapshot::archive((&self.state, &self.ids), consumers, now_ns, chunks, |archive| {
            for message in &self.messages {
                archive.entry(&Entry {
                    name: message.subject().to_vec(),
                    timestamp: message.time_ns,
                    sequence: message.seq,
                    header_size: message.headers().len() as u64,
                    payload_size: message.payload().len() as u64,
                })?;
                archive.write(message.headers())?;
                archive.write(message.payload())?;
            }
            Ok(())
        })
    }
}
