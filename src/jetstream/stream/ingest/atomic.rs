//! Batches that are stored whole or not at all. Go: `server/stream.go`
//! `processJetStreamAtomicBatchMsg`.
//!
//! A batch stays in memory until its commit, since nothing is acked as stored before that. If the
//! process dies before the commit is stored, the next start removes the batch's messages.

use super::answers::AckFields;
use super::check::Refusal;
use super::directives::{Directives, given};
use super::inbox::MessageBuffer;
use super::open::Slot;
use super::staged::Staged;
use super::timers::Task;
use super::{Incoming, Turn};
use crate::base::limits::LONG_STEP_BYTES;
use crate::base::long_step::{self, BYTES_PER_UNIT, UNITS_PER_LOOK};
use crate::base::sorted::SortedMap;
use crate::base::text;
use crate::jetstream::common::account::AccountContext;
use crate::jetstream::common::overhead::{Charge, Kind};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata;
use crate::wire::headers;

/// The maximum length of a batch id, in bytes.
pub(super) const ID_LEN_MAX: usize = 64;

/// Batches of a stream that are not committed yet.
#[derive(Debug, Default)]
pub struct Batches(pub(super) SortedMap<Vec<u8>, Batch>);

/// A batch that is under way.
#[derive(Debug)]
pub struct Batch {
    messages: MessageBuffer,
    slot: Slot,
    charge: Charge,
    /// When an idle batch is abandoned, in nanoseconds since the Unix epoch.
    pub(super) ends_ns: i64,
}

/// Why a batch was abandoned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Abandoned {
    /// The batch was idle for too long.
    Timeout,
    /// The batch has too many messages.
    Large,
    /// A message is missing.
    Incomplete,
    /// The batch needs a higher API level.
    Unsupported,
}

impl Abandoned {
    /// The reason as advisories name it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Timeout => "timeout",
            Self::Large => "large",
            Self::Incomplete => "incomplete",
            Self::Unsupported => "unsupported",
        }
    }
}

/// Whether a message commits its batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Commit {
    /// There is more to come.
    No,
    /// This message is the last one of the batch.
    Here,
    /// The previous message was the last one (`eob`).
    Before,
}

/// Counts more bytes of a batch against its account and the server.
fn grow(
    slot: &mut Slot,
    charge: &mut Charge,
    bytes: usize,
    account: &AccountContext,
) -> Result<(), ApiError> {
    if slot.grow(bytes, charge)? {
        return Ok(());
    }
    let (error, why) =
        (errors::ACCOUNT_RESOURCES_EXCEEDED, account.overhead_refusal(Kind::Batches));
    Err(ApiError { description: format!("{}: {why}", error.description).into(), ..error })
}

impl Turn<'_> {
    /// Takes a message of a batch.
    pub(super) fn take_atomic(&mut self, message: &Incoming<'_>, directives: &Directives<'_>) {
        let id = directives.batch_id.unwrap_or_default();
        match self.stage_atomic(message, directives, id) {
            Ok(Commit::No) => self.answer(message.reply, b""),
            Ok(commit) => {
                let Some(batch) = self.ingest.atomic.0.remove(id) else { return };
                let is_long = batch.messages.bytes() >= LONG_STEP_BYTES;
                let store = || self.commit_atomic(batch, message.reply, commit);
                if let Err(error) = long_step::run_if(is_long, store) {
                    self.refuse(message.reply, &error);
                }
            }
            Err(error) => self.refuse(message.reply, &error),
        }
    }

    /// Adds a message to its batch. An invalid message ends the batch.
    fn stage_atomic(
        &mut self,
        message: &Incoming<'_>,
        directives: &Directives<'_>,
        id: &[u8],
    ) -> Result<Commit, ApiError> {
        let config = &self.rules.config;
        if config.sealed {
            return Err(errors::STREAM_SEALED);
        }
        if self.rules.is_too_large(message.headers.len(), message.payload.len()) {
            return Err(errors::STREAM_MESSAGE_EXCEEDS_MAXIMUM);
        }
        if !config.allow_atomic {
            return Err(errors::ATOMIC_PUBLISH_DISABLED);
        }
        if id.len() > ID_LEN_MAX {
            return Err(errors::ATOMIC_PUBLISH_INVALID_BATCH_ID);
        }
        let seq = given(directives.batch_seq).and_then(text::parse_u64);
        let seq = seq.ok_or(errors::ATOMIC_PUBLISH_MISSING_SEQ)?;
        let commit = match directives.batch_commit {
            None => Some(Commit::No),
            Some(b"1") => Some(Commit::Here),
            Some(b"eob") => Some(Commit::Before),
            Some(_) => None,
        };
        let size = seq - u64::from(commit == Some(Commit::Before)).min(seq);
        let size_max = self.batch_limits().atomic_size;
        let too_large = || errors::atomic_publish_too_large_batch(size_max);
        if !self.ingest.atomic.0.contains_key(id) {
            if seq != 1 {
                let large = size > size_max;
                return Err(if large {
                    too_large()
                } else {
                    errors::ATOMIC_PUBLISH_INCOMPLETE_BATCH
                });
            }
            self.open_atomic(id)?;
        }
        let Some(commit) = commit else {
            self.ingest.atomic.0.remove(id);
            return Err(errors::ATOMIC_PUBLISH_INVALID_BATCH_COMMIT);
        };
        let mut block = std::borrow::Cow::Borrowed(message.headers);
        if directives.api_level.is_some() {
            if !metadata::is_level_enough(message.headers) {
                self.abandon(id, Abandoned::Unsupported);
                return Err(errors::REQUIRED_API_LEVEL);
            }
            headers::remove(block.to_mut(), b"Nats-Required-Api-Level");
        }
        let ends_ns = self.batch_ends_ns();
        let Some(batch) = self.ingest.atomic.0.get_mut(id) else {
            return Err(errors::ATOMIC_PUBLISH_INCOMPLETE_BATCH);
        };
        batch.ends_ns = ends_ns;
        if batch.messages.len() as u64 + 1 != seq || (seq == 1 && commit == Commit::Before) {
            self.abandon(id, Abandoned::Incomplete);
            return Err(errors::ATOMIC_PUBLISH_INCOMPLETE_BATCH);
        }
        if size > size_max {
            self.abandon(id, Abandoned::Large);
            return Err(too_large());
        }
        if commit != Commit::Before {
            let message = Incoming { reply: b"", headers: &block, ..*message };
            if let Err(error) =
                grow(&mut batch.slot, &mut batch.charge, message.len(), self.account)
            {
                self.abandon(id, Abandoned::Large);
                return Err(error);
            }
            let is_long =
                batch.messages.bytes() >= LONG_STEP_BYTES && !batch.messages.fits(&message);
            long_step::run_if(is_long, || batch.messages.push(&message));
        }
        Ok(commit)
    }

    fn open_atomic(&mut self, id: &[u8]) -> Result<(), ApiError> {
        let (of_stream, of_server) = self.batch_limits().atomic;
        let open = &mut self.ingest.atomic.0;
        let (account, server) = (&self.account.counts.atomic, &self.stream.ctx.atomic);
        let slot = Slot::open(account, server, of_server).filter(|_| open.len() < of_stream);
        let slot = slot.ok_or(errors::ATOMIC_PUBLISH_TOO_MANY_INFLIGHT)?;
        let charge = self.account.overhead.charge(Kind::Batches);
        let batch =
            Batch { messages: MessageBuffer::default(), slot, charge, ends_ns: self.now_ns };
        open.insert(id.to_vec(), batch);
        Ok(())
    }

    /// Schedules and returns the deadline for a batch's next message.
    pub(super) fn batch_ends_ns(&mut self) -> i64 {
        let ends_ns = self.now_ns.saturating_add(self.batch_limits().timeout_ns);
        self.plan(Task::Batches, ends_ns);
        ends_ns
    }

    /// Abandons a batch and publishes the advisory.
    pub(super) fn abandon(&mut self, id: &[u8], why: Abandoned) {
        self.ingest.atomic.0.remove(id);
        self.advise_abandoned(id, why);
    }

    /// Checks all messages, then stores them.
    fn commit_atomic(
        &mut self,
        batch: Batch,
        reply: &[u8],
        commit: Commit,
    ) -> Result<(), ApiError> {
        let Batch { messages, mut slot, mut charge, .. } = batch;
        let mut staged = Staged::default();
        let mut all = Vec::with_capacity(messages.len());
        for message in messages.iter() {
            let directives = Directives::read(message.headers);
            long_step::count(if directives.may_be_slow() { UNITS_PER_LOOK } else { 1 });
            if given(directives.expected_last_id).is_some() {
                let header = "Nats-Expected-Last-Msg-Id";
                return Err(errors::atomic_publish_unsupported_header_batch(header));
            }
            let checked = self.check_staged(&message, &directives, &mut staged);
            let checked = checked.map_err(Refusal::into_error)?;
            // A counter's value or a transform can make a message far larger than it came.
            let added = checked.bytes().saturating_sub(message.len());
            if added > 0 {
                long_step::count(added / BYTES_PER_UNIT);
                grow(&mut slot, &mut charge, added, self.account)?;
            }
            all.push(checked);
        }
        if let Some(last) = all.last_mut().filter(|_| commit == Commit::Before) {
            headers::append(last.headers.to_mut(), b"Nats-Batch-Commit", b"1");
        }
        all.iter().try_for_each(|checked| self.check_proposable(checked))?;
        if !self.charge(messages.iter(), reply) {
            return Err(errors::STREAM_TOO_MANY_REQUESTS);
        }
        let Some(last) = all.last() else { return Ok(()) };
        let id = headers::value(&last.headers, b"Nats-Batch-Id").unwrap_or_default();
        let id = String::from_utf8_lossy(id).into_owned();
        if self.is_replicated() {
            let count = all.len() as u64;
            for ((message, checked), seq) in messages.iter().zip(&all).zip(1..) {
                let ends = seq == count;
                let reply = if ends { reply } else { b"" };
                self.propose(&message, checked, reply, Some((id.as_bytes(), seq, ends)));
            }
            return Ok(());
        }
        match self.apply_together(&mut all) {
            Ok(last_seq) => {
                self.acknowledge(reply, last_seq, AckFields::Batch(&id, all.len() as u64))
            }
            Err(e) => self.store_failed(e),
        }
        Ok(())
    }
}
