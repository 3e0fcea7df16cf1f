//! A point-in-time view of the messages, so that a slow snapshot does not block writers. Go:
//! StreamBackup of `server/memstore.go`.

use super::MemoryStore;
use crate::model::StreamState;
use crate::store::archive::Message;
use crate::store::file::snapshot::{self, Consumer, Remembered, SnapshotError, Visitor};
use crate::store::file::state::Gaps;
use crate::store::s2_stream::Chunks;
use crate::store::stream::{StoreError, StoredMessage, StreamStore};
use std::ops::ControlFlow;

/// The messages of one of [`Frozen::pieces`].
const PIECE_MESSAGES: usize = 1024;

/// Copies of a stream's messages.
pub struct Frozen {
    state: StreamState,
    remembered: Remembered,
    messages: Vec<StoredMessage>,
}

impl MemoryStore {
    /// Captures the current messages.
    ///
    /// # Errors
    /// If the store is closed.
    pub fn freeze(&mut self) -> Result<Frozen, StoreError> {
        Frozen::copy(self, &Gaps::of(1, u64::MAX), usize::MAX)
    }

    /// The sequences of its messages.
    pub fn held(&self) -> Gaps {
        self.messages.stretches().collect()
    }
}

impl Frozen {
    /// Copies the first of the `wanted` messages of any store, until they take `bytes_max` of memory.
    ///
    /// # Errors
    /// If the store is closed, or a message is damaged.
    pub fn copy(
        store: &mut dyn StreamStore,
        wanted: &Gaps,
        bytes_max: usize,
    ) -> Result<Self, StoreError> {
        let (mut messages, mut bytes, mut damaged) = (Vec::new(), 0, None);
        for range in wanted.ranges() {
            store.inspect(*range, &mut |seq, message| {
                damaged = damaged.or(message.is_none().then_some(seq));
                bytes += message.map_or(0, |message| size_of::<StoredMessage>() + message.len());
                messages.extend(message.cloned());
                if bytes < bytes_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            if bytes >= bytes_max {
                break;
            }
        }
        let state = damaged
            .map_or_else(|| Ok(store.fast_state()), |seq| Err(StoreError::BadMessage(seq)))?;
        Ok(Self { remembered: Remembered::of(store, &state), state, messages })
    }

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
        snapshot::archive((&self.state, &self.remembered), consumers, now_ns, chunks, |archive| {
            (0..self.pieces()).try_for_each(|at| self.visit(at, &mut |it| archive.message(it)))
        })
    }

    /// What the stream knew of removed messages.
    pub fn remembered(&self) -> &Remembered {
        &self.remembered
    }

    /// The number of captured messages.
    pub fn messages(&self) -> u64 {
        self.messages.len() as u64
    }

    /// Into how many pieces they are divided.
    pub fn pieces(&self) -> usize {
        self.messages.len().div_ceil(PIECE_MESSAGES)
    }

    /// Passes the messages of one piece to `visit`.
    ///
    /// # Errors
    /// If `visit` fails.
    pub fn visit(&self, piece: usize, visit: Visitor<'_>) -> Result<(), SnapshotError> {
        for message in self.messages.chunks(PIECE_MESSAGES).nth(piece).unwrap_or_default() {
            let (subject, headers, payload) =
                (message.subject(), message.headers(), message.payload());
            visit(&Message {
                seq: message.seq,
                time_ns: message.time_ns,
                subject,
                headers,
                payload,
            })?;
        }
        Ok(())
    }
}
