//! Checks the messages of an atomic batch, each against the earlier ones that are not stored yet.
//! Go: `server/batching.go` `checkMsgHeadersPreClusteredProposal`.

use super::check::{Checked, Origin, Refusal, Rollup, asked_ttl_s, count};
use super::counters::Counter;
use super::directives::{Directives, given, sequence};
use super::{Incoming, Turn};
use crate::jetstream::errors::{self, ApiError};
use crate::model::DiscardPolicy;
use crate::store::stream::{Filter, StoreError};
use std::collections::{HashMap, HashSet};

/// The pending changes of the batch's messages checked so far.
#[derive(Debug, Default)]
pub struct Staged {
    ids: HashSet<Vec<u8>>,
    counters: HashMap<Vec<u8>, Counter>,
    subjects: HashMap<Vec<u8>, OfSubject>,
    /// Expected last sequences that are already verified, by subject.
    expected: HashMap<Vec<u8>, u64>,
    messages: u64,
    bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct OfSubject {
    messages: u64,
    /// The subject's last message in the batch is a schedule.
    is_schedule: bool,
}

impl Staged {
    /// Whether the last message of a subject is a schedule, if the batch has one.
    pub fn is_schedule(&self, subject: &[u8]) -> Option<bool> {
        self.subjects.get(subject).map(|of| of.is_schedule)
    }
}

impl Turn<'_> {
    /// Checks the next message of a batch.
    pub(super) fn check_staged<'a>(
        &mut self,
        message: &Incoming<'a>,
        directives: &Directives<'a>,
        staged: &mut Staged,
    ) -> Result<Checked<'a>, Refusal> {
        let config = &self.rules.config;
        let subject = self.rules.checked_subject(message.subject, &mut self.ingest.rng)?;
        let mut checked = Checked::new(subject, message.headers, message.payload, directives);
        let incr = self.check_incr(directives, message.payload)?;
        self.check_expected_stream(directives)?;
        match asked_ttl_s(directives) {
            Some(0) => {}
            _ if !config.allow_msg_ttl => return Err(errors::MESSAGE_TTL_DISABLED.into()),
            None => return Err(errors::MESSAGE_TTL_INVALID.into()),
            Some(_) => {}
        }
        if !checked.id.is_empty() {
            if !staged.ids.insert(checked.id.to_vec()) {
                return Err(errors::ATOMIC_PUBLISH_CONTAINS_DUPLICATE_MESSAGE.into());
            }
            if let Some(seq) = self.known_id(checked.id) {
                return Err(Refusal::Duplicate(seq));
            }
        }
        if given(directives.source).is_some() {
            return Err(errors::MESSAGE_SOURCE_HDR_NOT_ALLOWED.into());
        }
        if config.allow_msg_counter {
            let incr = incr.ok_or(errors::MESSAGE_INCR_MISSING)?;
            let counter = match staged.counters.remove(&*checked.subject) {
                Some(counter) => counter,
                None => self.counter(&checked.subject)?,
            };
            let counter = count(&mut checked, &counter, &incr);
            staged.counters.insert(checked.subject.to_vec(), counter);
        }
        self.check_size(&checked, Origin::Client)?;
        self.check_expected(directives, &checked.subject, staged)?;
        let is_schedule = self.check_schedule(directives, &mut checked, Some(staged))?;
        let rollup = if is_schedule { Some(&b"sub"[..]) } else { given(directives.rollup) };
        checked.rollup = self.check_rollup(rollup, Origin::Client)?;
        let place = match checked.rollup {
            Some(Rollup::Subject) if staged.subjects.contains_key(&*checked.subject) => "sub",
            Some(Rollup::All) if staged.messages > 0 => "all",
            _ => "",
        };
        if !place.is_empty() {
            let text = format_args!("batch rollup {place} invalid");
            return Err(errors::stream_rollup_failed(text).into());
        }
        self.check_last_id(directives)?;
        self.settle_ttl(directives, &mut checked)?;
        self.stage(&checked, is_schedule, staged)?;
        Ok(checked)
    }

    /// Checks the expected last sequence of the stream or a subject. Clients cannot know it once
    /// the batch has changed it.
    fn check_expected(
        &mut self,
        directives: &Directives<'_>,
        subject: &[u8],
        staged: &mut Staged,
    ) -> Result<(), ApiError> {
        if let Some(expected) = sequence(directives.expected_last_seq) {
            let last_seq = self.store.last_seq() + staged.messages;
            if expected != last_seq {
                return Err(errors::stream_wrong_last_sequence(last_seq));
            }
            if staged.messages > 0 {
                return Err(errors::STREAM_WRONG_LAST_SEQUENCE_CONSTANT);
            }
        }
        let named = given(directives.expected_subject);
        let Some(expected) = sequence(directives.expected_subject_seq) else {
            return match named {
                Some(_) => Err(errors::STREAM_EXPECTED_LAST_SEQ_PER_SUBJECT_INVALID),
                None => Ok(()),
            };
        };
        let subject = named.unwrap_or(subject);
        if staged.subjects.contains_key(subject) {
            return Err(errors::STREAM_WRONG_LAST_SEQUENCE_CONSTANT);
        }
        match staged.expected.get(subject) {
            Some(found) if *found == expected => Ok(()),
            Some(found) => Err(errors::stream_wrong_last_sequence(found)),
            None => {
                self.check_last(subject, expected)?;
                staged.expected.insert(subject.to_vec(), expected);
                Ok(())
            }
        }
    }

    /// Adds a message to the batch, if the stream's limits allow it together with the earlier ones.
    fn stage(
        &mut self,
        checked: &Checked<'_>,
        is_schedule: bool,
        staged: &mut Staged,
    ) -> Result<(), Refusal> {
        self.check_seq_left(staged.messages)?;
        staged.bytes += self.check_fits(checked, staged.bytes)?;
        self.check_subject_room(&checked.subject)?;
        staged.messages += 1;
        let of_subject = staged.subjects.entry(checked.subject.to_vec()).or_default();
        of_subject.messages += 1;
        of_subject.is_schedule = is_schedule;
        let config = &self.rules.config;
        if config.discard != DiscardPolicy::New {
            return Ok(());
        }
        let over = |max: i64, all: u64| u64::try_from(max).is_ok_and(|max| max > 0 && all > max);
        let state = self.store.fast_state();
        let refused = if over(config.max_msgs, state.messages + staged.messages) {
            StoreError::MaxMsgs
        } else if over(config.max_bytes, state.bytes + staged.bytes) {
            StoreError::MaxBytes
        } else if config.discard_new_per_subject && checked.rollup.is_none() {
            let stored = self.store.subjects_totals(Filter::Literal(&checked.subject));
            let stored: u64 = stored.values().sum();
            if !over(config.max_msgs_per_subject, stored + of_subject.messages) {
                return Ok(());
            }
            StoreError::MaxMsgsPerSubject
        } else {
            return Ok(());
        };
        Err(Refusal::Store(refused))
    }
}
