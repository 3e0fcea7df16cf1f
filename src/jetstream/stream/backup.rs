//! What backups take from a stream, and their status.

use super::freeze::Messages;
use super::{Store, Stream};
use crate::base::Mono;
use crate::jetstream::common::erasures::StreamId;
use crate::jetstream::context::BackupFailure;
use crate::model::{StreamState, Time};
use crate::store::file::snapshot::{Remembered, SnapshotError, Visitor};
use crate::store::file::state::Gaps;
use crate::store::memory;
use crate::store::stream::{StoreError, StoredMessage};
use serde::{Serialize, Serializer};

/// Messages in files are copied under the stream's lock if they lie within so many sequences and bytes. That
/// spares reading their whole block.
const COPIED_FROM_FILES: (u64, usize) = (8192, 1 << 20);
/// A bounded increment has at most so many blocks, or so many bytes of messages in memory.
const BLOCKS_MAX: usize = 256;
const COPIED_FROM_MEMORY: usize = 8 << 20;

/// How the backups of a stream go.
#[derive(Clone, Debug, Serialize)]
pub struct BackupStatus {
    /// The last time at which the backup had all that the stream had; `None` until this server has seen that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// That time on this server's clock, or else when this server took over.
    #[serde(skip)]
    pub since: Mono,
    /// Why the last try has failed. The stream's users see only the cause.
    #[serde(rename = "error", skip_serializing_if = "Option::is_none", serialize_with = "cause")]
    pub failure: Option<BackupFailure>,
}

fn cause<S: Serializer>(failure: &Option<BackupFailure>, to: S) -> Result<S::Ok, S::Error> {
    failure.as_ref().map(|failure| failure.cause).serialize(to)
}

/// A stream's state at one moment, with the messages that its backup lacks.
pub struct Increment {
    /// The state.
    pub state: StreamState,
    /// How many of those messages are left to a later increment.
    pub left: u64,
    messages: Messages,
}

impl Increment {
    /// What the stream knew of removed messages.
    pub fn remembered(&self) -> &Remembered {
        match &self.messages {
            Messages::File(messages) => messages.remembered(),
            Messages::Memory(messages) => messages.remembered(),
        }
    }

    /// Whether its messages are still in files, and so take no memory.
    pub fn is_in_files(&self) -> bool {
        matches!(self.messages, Messages::File(_))
    }

    /// Into how many pieces the messages are divided.
    pub fn pieces(&self) -> usize {
        match &self.messages {
            Messages::File(messages) => messages.pieces(),
            Messages::Memory(messages) => messages.pieces(),
        }
    }

    /// Passes the messages of one piece to `visit`. Blocks.
    ///
    /// # Errors
    /// If a block is unreadable.
    pub fn visit(&self, piece: usize, visit: Visitor<'_>) -> Result<(), SnapshotError> {
        match &self.messages {
            Messages::File(messages) => messages.visit(piece, visit),
            Messages::Memory(messages) => messages.visit(piece, visit),
        }
    }
}

impl Stream {
    /// This incarnation of the stream; `None` once its account is gone.
    pub(in crate::jetstream) fn id(&self) -> Option<StreamId> {
        let account = self.account.upgrade()?.account.name.clone();
        Some(StreamId { account, stream: self.name.clone(), created_ns: self.creation().unix_ns() })
    }

    /// Captures the state, and the messages that `plan` selects from those that the stream holds. If the
    /// increment `is_bounded`, it may have only the first of them. Blocks.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub(in crate::jetstream) fn increment(
        &self,
        plan: impl FnOnce(Gaps) -> Gaps,
        is_bounded: bool,
    ) -> Result<Increment, StoreError> {
        let store = &mut self.lock().store;
        let (state, wanted) = (store.get().fast_state(), plan(store.held()));
        let bound = |max| if is_bounded { max } else { usize::MAX };
        let (taken, messages) = match store {
            Store::Memory(store) => {
                let copies =
                    memory::Frozen::copy(&mut **store, &wanted, bound(COPIED_FROM_MEMORY))?;
                (copies.messages(), Messages::Memory(copies.into()))
            }
            Store::File(store) => {
                let (seqs_max, bytes_max) = COPIED_FROM_FILES;
                let is_near = wanted.bounds().is_none_or(|(first, last)| last - first < seqs_max);
                let copies =
                    is_near.then(|| memory::Frozen::copy(&mut **store, &wanted, bytes_max));
                match copies.transpose()?.filter(|copies| copies.messages() == wanted.len()) {
                    Some(copies) => (copies.messages(), Messages::Memory(copies.into())),
                    None => {
                        let _occupied = self.occupy();
                        let blocks = store.freeze_part(&wanted, bound(BLOCKS_MAX))?;
                        (blocks.messages(), Messages::File(blocks.into()))
                    }
                }
            }
        };
        Ok(Increment { state, left: wanted.len().abs_diff(taken), messages })
    }

    /// The sequence and the time of the last message among `seqs`. Blocks.
    ///
    /// # Errors
    /// If that cannot be read.
    pub(in crate::jetstream) fn last_among(
        &self,
        seqs: &Gaps,
    ) -> Result<Option<(u64, i64)>, StoreError> {
        let (store, mut message) = (&mut self.lock().store, StoredMessage::default());
        let Some((_, seq)) = store.held().within(seqs).bounds() else { return Ok(None) };
        store.get_mut().load(seq, &mut message).map(|()| Some((seq, message.time_ns)))
    }

    /// Has backups forget an erased message, too. Returns whether there are any, so that
    /// [`Erasures::save`](crate::jetstream::common::erasures::Erasures::save) is due.
    pub(super) fn note_erased(&self, seq: u64) -> bool {
        let id = self.id().filter(|_| self.ctx.options.load().backup.is_some());
        id.map(|id| self.ctx.erasures.add(id, seq)).is_some()
    }
}
