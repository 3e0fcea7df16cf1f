//! Checks and counts the content of an archive before it is written, in both formats alike.

use super::{DOCUMENT_MAX, RestoreError};
use crate::base::json;
use crate::base::limits::{RESTORE_OVERHEAD_FREE, RESTORE_OVERHEAD_MAX};
use crate::model::{ConsumerState, FileConsumerInfo, StreamConfig};
use crate::store::consumer::core::validate;
use crate::store::file::build::DELETED_MAX;
use crate::store::file::record::SEQ_MAX;
use crate::store::stream::StoreError;
use crate::wire::{headers, subject};

/// What a file or folder costs, however short it is, bytes.
pub(super) const FILE_COST: u64 = 4096;

/// Memory that the parsing of a configuration may take without being counted, bytes.
const CONFIG_FREE: u64 = 16 << 10;

/// Limits on a restored stream.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Largest message with its headers, bytes (`max_payload`).
    pub message: u64,
    /// Largest stream that its account allows, bytes.
    pub stream: u64,
}

/// Decides what an archive may bring.
pub trait Admission {
    /// The limits when the restore begins.
    fn limits(&self) -> Limits;

    /// Takes that many more bytes from room that others use, too. Returns whether they fit.
    fn reserve(&mut self, _bytes: u64) -> bool {
        true
    }

    /// Notes how many more bytes the archive has in consumers, indexes and gaps than in messages.
    ///
    /// # Errors
    /// Why there is no room for them.
    fn hold_overhead(&mut self, _bytes: u64) -> Result<(), String> {
        Ok(())
    }

    /// Checks a consumer, and completes its configuration.
    ///
    /// # Errors
    /// Why the stream cannot have that consumer.
    fn admit(
        &mut self,
        _consumer: &mut FileConsumerInfo,
        _state: &ConsumerState,
    ) -> Result<(), String> {
        Ok(())
    }
}

impl Admission for Limits {
    fn limits(&self) -> Limits {
        *self
    }
}

impl<A: Admission> Admission for &mut A {
    fn limits(&self) -> Limits {
        A::limits(self)
    }

    fn reserve(&mut self, bytes: u64) -> bool {
        A::reserve(self, bytes)
    }

    fn hold_overhead(&mut self, bytes: u64) -> Result<(), String> {
        A::hold_overhead(self, bytes)
    }

    fn admit(
        &mut self,
        consumer: &mut FileConsumerInfo,
        state: &ConsumerState,
    ) -> Result<(), String> {
        A::admit(self, consumer, state)
    }
}

/// What a restore has used so far.
pub(super) struct Meter<'a> {
    admission: &'a mut dyn Admission,
    pub limits: Limits,
    has_schedules: bool,
    /// Bytes of messages.
    bytes: u64,
    /// Bytes of everything else, on disk or in memory.
    overhead: u64,
    reserved: u64,
}

impl<'a> Meter<'a> {
    pub fn new(admission: &'a mut dyn Admission, config: &StreamConfig) -> Self {
        let (limits, has_schedules) = (admission.limits(), config.allow_msg_schedules);
        Self { admission, limits, has_schedules, bytes: 0, overhead: 0, reserved: 0 }
    }

    /// Counts bytes of messages.
    pub fn add_bytes(&mut self, bytes: u64) -> Result<(), RestoreError> {
        self.bytes = self.bytes.saturating_add(bytes);
        self.reserve()
    }

    /// Counts other bytes.
    pub fn add_overhead(&mut self, bytes: u64) -> Result<(), RestoreError> {
        self.overhead = self.overhead.saturating_add(bytes);
        let own = self.overhead.saturating_sub(self.bytes);
        if own > RESTORE_OVERHEAD_MAX {
            let why = format!("they take more than {RESTORE_OVERHEAD_MAX} bytes");
            return Err(RestoreError::Overhead(why));
        }
        self.reserve()?;
        self.admission.hold_overhead(own).map_err(RestoreError::Overhead)
    }

    /// Counts missing sequences between two messages. A block has a bit for each; after many, the
    /// next block begins.
    pub fn add_gap(&mut self, missing: u64) -> Result<(), RestoreError> {
        self.add_overhead(missing.min(DELETED_MAX).div_ceil(8))
    }

    /// Counts the memory that the parsing of the configuration in `file` will take.
    pub fn add_config(&mut self, file: &str, text: &[u8]) -> Result<(), RestoreError> {
        match json::parsed_size(text) {
            size @ ..=DOCUMENT_MAX => self.add_overhead(size.saturating_sub(CONFIG_FREE)),
            _ => Err(RestoreError::DocumentTooLarge(file.to_owned())),
        }
    }

    fn reserve(&mut self) -> Result<(), RestoreError> {
        let free = self.bytes.saturating_add(RESTORE_OVERHEAD_FREE);
        let total = self.bytes.saturating_add(self.overhead.saturating_sub(free));
        let more = total.saturating_sub(self.reserved);
        if total > self.limits.stream || more > 0 && !self.admission.reserve(more) {
            return Err(RestoreError::StreamTooLarge);
        }
        self.reserved += more;
        Ok(())
    }

    /// Refuses a message that no client could have published.
    pub fn check_message(&self, seq: u64, name: &[u8], block: &[u8]) -> Result<(), RestoreError> {
        let target = || headers::value(block, b"Nats-Schedule-Target").filter(|to| !to.is_empty());
        let is_schedule = self.has_schedules && headers::value(block, b"Nats-Schedule").is_some();
        let why = if !is_subject(name) {
            "an invalid subject"
        } else if block.len() > usize::from(u16::MAX) {
            "more than 64 KB of headers"
        } else if is_schedule && target().is_some_and(|to| !is_subject(to)) {
            "an invalid schedule target"
        } else {
            return Ok(());
        };
        Err(RestoreError::Message(seq, why))
    }

    /// Refuses a consumer that no client could have created.
    pub fn check_consumer(
        &mut self,
        info: &mut FileConsumerInfo,
        state: &ConsumerState,
    ) -> Result<(), RestoreError> {
        let delivered = state.delivered;
        let plausible = match delivered.stream_seq.max(delivered.consumer_seq) {
            ..=SEQ_MAX => validate(state),
            _ => Err(StoreError::BadState("sequence out of range")),
        };
        plausible.map_err(|e| RestoreError::Consumer(info.name.clone(), e))?;
        let names = [&info.config.name, &info.config.durable_name];
        if let Some(other) = names.into_iter().find(|own| !own.is_empty() && **own != info.name) {
            return Err(super::unexpected("a consumer under its name", other));
        }
        self.admission
            .admit(info, state)
            .map_err(|why| RestoreError::Refused(info.name.clone(), why))
    }
}

/// Clients that are not pedantic can publish to subjects with wildcards in any place.
fn is_subject(name: &[u8]) -> bool {
    let tame = |byte: &u8| if *byte == b'>' { b'*' } else { *byte };
    name.len() <= usize::from(u16::MAX)
        && (subject::is_valid_subject(name)
            || subject::is_valid_subject(&name.iter().map(tame).collect::<Vec<_>>()))
}
