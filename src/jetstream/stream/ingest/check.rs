//! The first stage: decides whether and in which form a message is stored. It changes nothing.
//!
//! The checks run in upstream's order, so that a message with several faults gets the same error.
//! As upstream, batch messages use a different order ([`super::staged`]).

use super::Turn;
use super::counters::{Counter, Integer};
use super::directives::{Directives, given, sequence};
use crate::base::limits::MAX_REPLICATED_BYTES;
use crate::base::limits::PUBLISHED_HEADERS_MAX;
use crate::jetstream::common::overhead::Kind;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::bounds;
use crate::model::StorageType;
use crate::store::file::record::RECORD_LEN_MAX;
use crate::store::message;
use crate::store::stream::{Filter, NewMessage, StoreError, seq_max};
use crate::wire::headers;
use std::borrow::Cow;
use std::sync::atomic::Ordering;

/// Why a message is not stored.
#[derive(Debug)]
pub enum Refusal {
    /// The message is already stored with this sequence.
    Duplicate(u64),
    /// The message exceeds a limit of the store.
    Store(StoreError),
    /// The message is invalid, or exceeds another limit.
    Error(ApiError),
}

impl Refusal {
    /// The error for the publisher. A duplicate is one only in an atomic batch.
    #[cold]
    pub fn into_error(self) -> ApiError {
        match self {
            Self::Duplicate(_) => errors::ATOMIC_PUBLISH_CONTAINS_DUPLICATE_MESSAGE,
            Self::Store(error) => errors::stream_store_failed(error),
            Self::Error(error) => error,
        }
    }
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        Self::Error(error)
    }
}

/// Where a message comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A client, or another publisher in the account.
    Client,
    /// A schedule of the stream that is due.
    Schedule,
    /// A subject delete marker.
    Marker,
    /// Another stream, which has checked the message already.
    Other,
}

/// The messages that a rollup removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rollup {
    /// All earlier messages of the subject.
    Subject,
    /// All earlier messages.
    All,
}

/// A validated message, in the form in which it will be stored.
#[derive(Clone, Debug)]
pub struct Checked<'a> {
    pub subject: Cow<'a, [u8]>,
    pub headers: Cow<'a, [u8]>,
    pub payload: Cow<'a, [u8]>,
    /// The TTL in seconds: 0 for none, -1 for `never`.
    pub ttl_s: i64,
    /// The message id; empty without one.
    pub id: &'a [u8],
    pub rollup: Option<Rollup>,
    /// The subject of the schedule that this message cancels; empty if none.
    pub ends: &'a [u8],
    /// The counter's value after this message.
    pub value: Option<String>,
    /// The timestamp in a mirror's origin; `None` means now.
    pub time_ns: Option<i64>,
    /// Whether `rollup` and `ends` count, if a stamp says so and not the configuration.
    pub allows_rollup: Option<bool>,
}

impl<'a> Checked<'a> {
    /// The size of its parts.
    pub fn bytes(&self) -> usize {
        let value = self.value.as_ref().map_or(0, String::len);
        self.subject.len() + self.headers.len() + self.payload.len() + value
    }

    /// Combines a message with the options in its headers.
    pub fn new(
        subject: Cow<'a, [u8]>,
        headers: &'a [u8],
        payload: &'a [u8],
        directives: &Directives<'a>,
    ) -> Self {
        let ends = given(directives.schedule_next) == Some(b"purge");
        Self {
            subject,
            headers: Cow::Borrowed(headers),
            payload: Cow::Borrowed(payload),
            ttl_s: 0,
            id: directives.msg_id.unwrap_or_default(),
            rollup: None,
            ends: if ends { directives.scheduler.unwrap_or_default() } else { b"" },
            value: None,
            time_ns: None,
            allows_rollup: None,
        }
    }

    /// The message as input for the store.
    pub fn new_message(&self) -> NewMessage<'_> {
        let Self { subject, headers, payload, ttl_s, .. } = self;
        NewMessage { subject, headers, payload, ttl_s: *ttl_s }
    }
}

impl Turn<'_> {
    /// Checks a message that is not part of an atomic batch.
    pub fn check<'a>(
        &mut self,
        message: &super::Incoming<'a>,
        directives: &Directives<'a>,
        origin: Origin,
    ) -> Result<Checked<'a>, Refusal> {
        let config = &self.rules.config;
        let subject = match origin {
            // A marker has the subject of stored messages, which is transformed already.
            Origin::Marker => Cow::Borrowed(message.subject),
            _ => self.rules.checked_subject(message.subject, &mut self.ingest.rng)?,
        };
        if config.sealed {
            return Err(errors::STREAM_SEALED.into());
        }
        let mut checked = Checked::new(subject, message.headers, message.payload, directives);
        let mut incr = None;
        if !message.headers.is_empty() {
            if origin != Origin::Other {
                incr = self.check_incr(directives, message.payload)?;
            }
            self.check_expected_stream(directives)?;
            // An invalid TTL is reported after all other errors.
            if asked_ttl_s(directives).unwrap_or(0) != 0
                && !config.allow_msg_ttl
                && origin == Origin::Client
            {
                return Err(errors::MESSAGE_TTL_DISABLED.into());
            }
            self.check_last_of_subject(directives, &checked.subject)?;
            let last_seq = self.store.last_seq();
            if sequence(directives.expected_last_seq).is_some_and(|expected| expected != last_seq) {
                return Err(errors::stream_wrong_last_sequence(last_seq).into());
            }
            let mut rollup = given(directives.rollup);
            if origin == Origin::Client {
                if self.check_schedule(directives, &mut checked, None)? {
                    rollup = Some(b"sub");
                }
                if given(directives.source).is_some() {
                    return Err(errors::MESSAGE_SOURCE_HDR_NOT_ALLOWED.into());
                }
            }
            if let Some(seq) = self.known_id(checked.id) {
                return Err(Refusal::Duplicate(seq));
            }
            self.check_last_id(directives)?;
            checked.rollup = self.check_rollup(rollup, origin)?;
        }
        if config.allow_msg_counter && origin == Origin::Other {
            self.count_sourced(&mut checked)?;
        } else if config.allow_msg_counter {
            let incr = incr.ok_or(errors::MESSAGE_INCR_MISSING)?;
            let counter = self.counter(&checked.subject)?;
            count(&mut checked, &counter, &incr);
        }
        self.check_size(&checked, origin)?;
        self.settle_ttl(directives, &mut checked)?;
        self.check_proposable(&checked)?;
        self.check_seq_left(0)?;
        self.check_fits(&checked, 0)?;
        // A marker takes the place of its subject's last message.
        if origin != Origin::Marker {
            self.check_subject_room(&checked.subject)?;
        }
        match self.store.admit(&checked.new_message(), &self.rules.limits) {
            Err(StoreError::MaxMsgs | StoreError::MaxBytes) if self.makes_room(&checked) => {}
            admitted => admitted.map_err(Refusal::Store)?,
        }
        Ok(checked)
    }

    /// Whether a rollup replaces enough to leave a full stream no fuller, or within its limits.
    #[cold]
    fn makes_room(&mut self, checked: &Checked<'_>) -> bool {
        let filter = match checked.rollup.filter(|_| self.rules.allows_rollup()) {
            Some(Rollup::Subject) => Filter::of(&checked.subject),
            Some(Rollup::All) => Filter::All,
            None => return false,
        };
        let max = u64::try_from(self.rules.limits.max_bytes).ok().filter(|max| *max > 0);
        let free = max.unwrap_or(u64::MAX).saturating_sub(self.store.bytes());
        let mut needed = self.store.size_of(&checked.new_message()).saturating_sub(free);
        let (found, mut next) = (&mut self.ingest.found, 1);
        while self.store.load_next(filter, next, found).is_ok() {
            let (subject, headers, payload) = (found.subject(), found.headers(), found.payload());
            let size = self.store.size_of(&NewMessage { subject, headers, payload, ttl_s: 0 });
            if size >= needed {
                return true;
            }
            (needed, next) = (needed - size, found.seq + 1);
        }
        false
    }

    /// Validates and returns the counter increment.
    pub(super) fn check_incr(
        &self,
        directives: &Directives<'_>,
        payload: &[u8],
    ) -> Result<Option<Integer>, ApiError> {
        let Some(text) = given(directives.incr) else { return Ok(None) };
        let incr = Integer::parse(text).ok_or(errors::MESSAGE_INCR_INVALID)?;
        if !self.rules.config.allow_msg_counter {
            return Err(errors::MESSAGE_INCR_DISABLED);
        }
        if !payload.is_empty() {
            return Err(errors::MESSAGE_INCR_PAYLOAD);
        }
        // The header is stored. If it broke the counter, a source would stop there, with all its subjects.
        if given(directives.counter_sources).is_some_and(|text| !Counter::are_sources(text)) {
            return Err(errors::MESSAGE_COUNTER_BROKEN);
        }
        let others = [
            directives.rollup,
            directives.expected_stream,
            directives.expected_last_id,
            directives.expected_subject,
            directives.expected_last_seq,
            directives.expected_subject_seq,
        ];
        match others.into_iter().any(|other| given(other).is_some()) {
            true => Err(errors::MESSAGE_INCR_INVALID),
            false => Ok(Some(incr)),
        }
    }

    pub(super) fn check_expected_stream(
        &self,
        directives: &Directives<'_>,
    ) -> Result<(), ApiError> {
        match given(directives.expected_stream) {
            Some(name) if name != self.rules.config.name.as_bytes() => {
                Err(errors::STREAM_NOT_MATCH)
            }
            _ => Ok(()),
        }
    }

    /// Checks `Nats-Expected-Last-Subject-Sequence`, for the message's subject or the one that it
    /// names.
    fn check_last_of_subject(
        &mut self,
        directives: &Directives<'_>,
        subject: &[u8],
    ) -> Result<(), ApiError> {
        let named = given(directives.expected_subject);
        match sequence(directives.expected_subject_seq) {
            Some(expected) => self.check_last(named.unwrap_or(subject), expected),
            None if named.is_some() => Err(errors::STREAM_EXPECTED_LAST_SEQ_PER_SUBJECT_INVALID),
            None => Ok(()),
        }
    }

    pub(super) fn check_last(&mut self, subject: &[u8], expected: u64) -> Result<(), ApiError> {
        let found = self.unexpected_last(subject, expected);
        found.map_or(Ok(()), |found| Err(errors::stream_wrong_last_sequence(found)))
    }

    /// The last sequence of a subject, unless it is `expected`; 0 if there is none to be read.
    pub(super) fn unexpected_last(&mut self, subject: &[u8], expected: u64) -> Option<u64> {
        if bounds::is_long_pattern(subject) {
            return Some(0);
        }
        match self.store.load_last(Filter::of(subject), &mut self.ingest.found) {
            Ok(()) => Some(self.ingest.found.seq).filter(|found| *found != expected),
            Err(StoreError::NotFound) if expected == 0 => None,
            Err(_) => Some(0),
        }
    }

    /// The sequence of this message id, if it is within the duplicate window.
    pub(super) fn known_id(&self, id: &[u8]) -> Option<u64> {
        let config = &self.rules.config;
        if id.is_empty() || config.mirror.is_some() {
            return None;
        }
        self.store.ids().get(id, config.duplicate_window.0, self.now_ns)
    }

    pub(super) fn check_last_id(&self, directives: &Directives<'_>) -> Result<(), ApiError> {
        match given(directives.expected_last_id) {
            Some(expected) if expected != self.ingest.last_id => {
                let last = String::from_utf8_lossy(&self.ingest.last_id);
                Err(errors::stream_wrong_last_msg_id(last))
            }
            _ => Ok(()),
        }
    }

    /// Validates the rollup header.
    pub(super) fn check_rollup(
        &self,
        what: Option<&[u8]>,
        origin: Origin,
    ) -> Result<Option<Rollup>, ApiError> {
        let Some(what) = what else { return Ok(None) };
        if !self.rules.allows_rollup() && origin == Origin::Client {
            return Err(errors::stream_rollup_failed("rollup not permitted"));
        }
        match what.to_ascii_lowercase().as_slice() {
            b"sub" => Ok(Some(Rollup::Subject)),
            b"all" => Ok(Some(Rollup::All)),
            other => {
                let value = crate::base::text::quote(other);
                Err(errors::stream_rollup_failed(format_args!("rollup value invalid: {value}")))
            }
        }
    }

    /// The current counter of a subject.
    pub(super) fn counter(&mut self, subject: &[u8]) -> Result<Counter, ApiError> {
        if let Some(counter) = self.counter_in_flight(subject) {
            return Ok(counter);
        }
        let found = &mut self.ingest.found;
        match self.store.load_last(Filter::Literal(subject), found) {
            Ok(()) => Counter::read(found.headers(), found.payload())
                .ok_or(errors::MESSAGE_COUNTER_BROKEN),
            Err(_) => Ok(Counter::default()),
        }
    }

    pub(super) fn check_size(&self, checked: &Checked<'_>, origin: Origin) -> Result<(), ApiError> {
        let (headers, payload) = (checked.headers.len(), checked.payload.len());
        if self.rules.is_too_large(headers, payload) {
            return Err(errors::STREAM_MESSAGE_EXCEEDS_MAXIMUM);
        }
        // Rewriting a counter may have enlarged the message.
        let max_payload = self.stream.ctx.max_payload.load(Ordering::Relaxed);
        if checked.value.is_some() && headers + payload > max_payload {
            return Err(errors::STREAM_MESSAGE_EXCEEDS_MAXIMUM);
        }
        let most = match origin {
            Origin::Client => PUBLISHED_HEADERS_MAX.saturating_sub(checked.subject.len()),
            _ => usize::from(u16::MAX),
        };
        match headers > most {
            true => Err(errors::STREAM_HEADER_EXCEEDS_MAXIMUM),
            false => Ok(()),
        }
    }

    /// Checks that an entry of the log can hold headers that have grown since [`Turn::check_size`].
    pub(super) fn check_proposable(&self, checked: &Checked<'_>) -> Result<(), ApiError> {
        match checked.headers.len() > usize::from(u16::MAX) && self.is_replicated() {
            true => Err(errors::STREAM_HEADER_EXCEEDS_MAXIMUM),
            false => Ok(()),
        }
    }

    /// Determines the message's TTL. With delete markers, the message must outlive an existing
    /// marker of its subject, unless it replaces that marker.
    pub(super) fn settle_ttl(
        &self,
        directives: &Directives<'_>,
        checked: &mut Checked<'_>,
    ) -> Result<(), ApiError> {
        checked.ttl_s = asked_ttl_s(directives).ok_or(errors::MESSAGE_TTL_INVALID)?;
        let least = self.rules.marker_ttl_s();
        if (1..least).contains(&checked.ttl_s) && self.rules.config.max_msgs_per_subject != 1 {
            checked.ttl_s = least;
            let value = least.to_string();
            headers::replace(checked.headers.to_mut(), b"Nats-TTL", value.as_bytes());
        }
        Ok(())
    }

    /// Checks that a sequence is left after the messages in flight and `staged` further ones.
    pub(super) fn check_seq_left(&self, staged: u64) -> Result<(), ApiError> {
        match self.last_seq().saturating_add(staged) < seq_max(self.store.kind()) {
            true => Ok(()),
            false => Err(errors::stream_store_failed("the stream has no sequences left")),
        }
    }

    /// Refuses a message that alone exceeds the stream's limits. Returns its stored size.
    /// `staged` counts the bytes of its batch's earlier messages, which are not stored yet.
    pub(super) fn check_fits(&self, checked: &Checked<'_>, staged: u64) -> Result<u64, Refusal> {
        let (size, kind) = (self.store.size_of(&checked.new_message()), self.store.kind());
        if !checked.id.is_empty() {
            self.check_id_room()?;
        }
        let max = u64::try_from(self.rules.config.max_bytes).ok().filter(|max| *max > 0);
        // Beyond `max_bytes`, a batch only displaces older messages.
        let staged = max.map_or(staged, |max| staged.min(max.saturating_sub(self.store.bytes())));
        let longest = if self.is_replicated() { MAX_REPLICATED_BYTES } else { RECORD_LEN_MAX };
        let is_long = size > longest as u64 || checked.subject.len() > usize::from(u16::MAX);
        let too_large = match max {
            Some(max) if size > max => StoreError::MaxBytes,
            _ if is_long && kind == StorageType::File => StoreError::TooLarge,
            _ => return Ok(self.check_capacity(staged, size).map(|()| size)?),
        };
        Err(Refusal::Store(too_large))
    }

    /// Checks that the account may remember another message id. Ids outlast their messages, so no
    /// limit of the stream bounds them.
    fn check_id_room(&self) -> Result<(), ApiError> {
        if self.refuses_ids && self.rules.config.duplicate_window.0 > 0 {
            let why = self.account.overhead_refusal(Kind::Ids);
            return Err(errors::stream_store_failed(format_args!(
                "{why}, shorten the duplicate window"
            )));
        }
        Ok(())
    }

    /// Checks that the subject has messages already, or that the account has memory for another.
    pub(super) fn check_subject_room(&self, subject: &[u8]) -> Result<(), ApiError> {
        match self.refuses_subjects
            && self.store.subjects_totals(Filter::Literal(subject)).is_empty()
        {
            true => Err(errors::stream_store_failed(self.account.overhead_refusal(Kind::Subjects))),
            false => Ok(()),
        }
    }

    /// Checks that `size` bytes on top of `staged` fit within the account and server limits.
    fn check_capacity(&self, staged: u64, size: u64) -> Result<(), ApiError> {
        let grown = self.store.bytes().saturating_sub(self.bytes_before) + staged;
        match grown.saturating_add(size) <= self.room {
            true => Ok(()),
            false => self.account.check_usage(&self.stream.config(), grown, size),
        }
    }
}

/// The header's TTL in seconds: -1 for `never`, 0 without the header, `None` if it is invalid.
pub(super) fn asked_ttl_s(directives: &Directives<'_>) -> Option<i64> {
    given(directives.ttl).map_or(Some(0), message::parse_ttl_s)
}

/// Rewrites a message to hold the incremented counter, which is returned.
pub(super) fn count(checked: &mut Checked<'_>, counter: &Counter, incr: &Integer) -> Counter {
    let total = counter.total.plus(incr);
    let value = total.to_string();
    checked.payload = Cow::Owned(format!("{{\"val\":\"{value}\"}}").into_bytes());
    checked.value = Some(value);
    if !counter.sources.is_empty() {
        headers::set(checked.headers.to_mut(), b"Nats-Counter-Sources", &counter.sources);
    }
    Counter { total, sources: counter.sources.clone() }
}
