//! The second stage: stores a checked message and applies its effects, such as rollups.

use super::Turn;
use super::check::{Checked, Rollup};
use super::timers::Task;
use crate::broker::Post;
use crate::jetstream::stream::retention;
use crate::model::{RetentionPolicy, StorageType, Time};
use crate::store::ids::LASTING;
use crate::store::message;
use crate::store::stream::{Filter, StoreError};
use crate::wire::mqtt::copies;
use crate::wire::{headers, subject};
use std::io::Write;

impl Turn<'_> {
    /// Stores a message and returns its sequence. Limits no longer reject it at this stage.
    ///
    /// # Errors
    /// On an I/O error.
    pub(super) fn apply(&mut self, checked: &Checked<'_>) -> Result<u64, StoreError> {
        let by_interest = self.rules.config.retention == RetentionPolicy::Interest;
        self.apply_if(
            !by_interest || retention::is_wanted(self.stream, self.readers, &checked.subject),
            checked,
        )
    }

    /// Stores an atomic batch and returns its last sequence. Recovery removes a batch that was cut
    /// short, so nothing that the batch replaces may go before all of it is written.
    pub(super) fn apply_together(&mut self, all: &mut [Checked<'_>]) -> Result<u64, StoreError> {
        if !self.store.defer_limits() {
            return all.iter().try_fold(0, |_, checked| self.apply(checked));
        }
        let store = |checked: &mut Checked<'_>| {
            let replaces = (checked.rollup.take(), std::mem::take(&mut checked.ends));
            let seq = self.apply(checked);
            (checked.rollup, checked.ends) = replaces;
            seq
        };
        let seqs: Result<Vec<u64>, _> = all.iter_mut().map(store).collect();
        let replaced = seqs.and_then(|seqs| {
            self.store.flush()?;
            all.iter().zip(seqs).try_for_each(|(checked, seq)| self.replace(checked, seq, 0))
        });
        replaced.and(self.store.resume_limits()).map(|()| self.store.last_seq())
    }

    /// Advances the position in the source of a message that is not stored.
    fn note_source(&mut self, headers: &[u8]) {
        if !self.rules.config.sources.is_empty()
            && let Some((name, state)) = message::source(headers)
        {
            self.store.advance_source(&name, state);
        }
    }

    /// As [`Turn::apply`]. A message that no consumer wants only uses up its sequence.
    pub(super) fn apply_if(
        &mut self,
        wanted: bool,
        checked: &Checked<'_>,
    ) -> Result<u64, StoreError> {
        self.is_changed = true;
        self.readers.stored(&checked.subject);
        let time_ns = checked.time_ns.unwrap_or(self.now_ns);
        if !wanted {
            // Acknowledge the message as if it had been stored and removed.
            let has_id = !checked.id.is_empty() && self.rules.config.duplicate_window.0 > 0;
            let seq = if has_id && self.store.kind() == StorageType::File {
                self.store.skip_with_id(checked.new_message(), time_ns)?
            } else {
                self.store.skip(0, time_ns, true).inspect(|_| self.removals.skipped())?
            };
            self.note_source(&checked.headers);
            self.remember(checked.id, self.now_ns);
            self.replace(checked, 0, 0)?;
            return Ok(seq);
        }
        let target = self.republished_to(checked);
        let before = match target {
            Some(_) => self.last_of(&checked.subject),
            None => 0,
        };
        self.store.store_raw(checked.new_message(), 0, time_ns, false)?;
        let seq = self.store.last_seq();
        self.remember(checked.id, self.now_ns);
        self.replace(checked, 0, 1)?;
        self.plan_for(checked);
        if let Some(target) = target
            && self.sends_acks()
        {
            self.republish(checked, &target, seq, before);
        }
        Ok(seq)
    }

    /// Notes the id of the last message, which may be empty.
    pub(super) fn remember(&mut self, id: &[u8], time_ns: i64) {
        let ingest = &mut *self.ingest;
        ingest.last_id.clear();
        if !id.is_empty() {
            ingest.last_id.extend_from_slice(id);
            let window_ns = self.rules.config.duplicate_window.0;
            self.store.note_id(id, time_ns);
            // A store in files has to save its first lasting id soon.
            let wait_ns = if id.starts_with(LASTING.as_bytes()) { 0 } else { window_ns };
            self.plan(Task::Ids, time_ns.saturating_add(wait_ns));
        }
    }

    /// Applies a rollup to the messages before `end` (0 for all) but the last `keep`. A stream that
    /// forbids rollups may still source such messages, and stores them as ordinary ones.
    fn replace(&mut self, checked: &Checked<'_>, end: u64, keep: u64) -> Result<(), StoreError> {
        if !checked.allows_rollup.unwrap_or_else(|| self.rules.allows_rollup()) || end == 1 {
            return Ok(());
        }
        // Purging even an empty store takes several syncs.
        if checked.rollup.is_some() && self.store.fast_state().messages == 0 {
            return Ok(());
        }
        let filter = match checked.rollup {
            // The subject may have wildcards: clients use that to purge many keys at once.
            Some(Rollup::Subject) => Some(Filter::of(&checked.subject)),
            Some(Rollup::All) => Some(Filter::All),
            None => None,
        };
        if let Some(filter) = filter {
            self.store.purge_ex(filter, end, keep)?;
        }
        if !checked.ends.is_empty() {
            self.store.purge_ex(Filter::Literal(checked.ends), end, 0)?;
        }
        Ok(())
    }

    /// Sets the timers for the message's expiry or schedule.
    fn plan_for(&mut self, checked: &Checked<'_>) {
        let config = &self.rules.config;
        let ages = [config.max_age.0, checked.ttl_s.saturating_mul(1_000_000_000)];
        if let Some(age) = ages.into_iter().filter(|age| *age > 0).min() {
            let time_ns = checked.time_ns.unwrap_or(self.now_ns);
            self.plan(Task::Expire, time_ns.saturating_add(age));
        }
        if config.allow_msg_schedules {
            self.plan_schedules();
        }
    }

    fn last_of(&mut self, subject: &[u8]) -> u64 {
        let found = &mut self.ingest.found;
        self.store.load_last(Filter::Literal(subject), found).map_or(0, |()| found.seq)
    }

    /// The subject to republish the message on, if any.
    fn republished_to(&mut self, checked: &Checked<'_>) -> Option<Vec<u8>> {
        let transform = self.rules.republish.as_ref()?;
        if headers::replay_for(&checked.headers).is_some() {
            return None;
        }
        let target = transform.match_subject(&checked.subject, &mut self.ingest.rng).ok()?;
        if target.is_empty() || !subject::is_valid_publish_subject(&target) {
            return None;
        }
        Some(target)
    }

    /// Republishes a stored message. `before` is the previous sequence on its subject, so that
    /// subscribers can detect gaps.
    fn republish(&mut self, checked: &Checked<'_>, target: &[u8], seq: u64, before: u64) {
        /// The last one is only added with `headers_only`.
        const OWN_HEADERS: [&[u8]; 6] = [
            b"Nats-Stream",
            b"Nats-Subject",
            b"Nats-Sequence",
            b"Nats-Time-Stamp",
            b"Nats-Last-Sequence",
            b"Nats-Msg-Size",
        ];
        let config = &self.rules.config;
        let headers_only = config.republish.as_ref().is_some_and(|to| to.headers_only);
        let own = if headers_only { &OWN_HEADERS[..] } else { &OWN_HEADERS[..5] };
        let mut block = match &*checked.headers {
            b"" => headers::VERSION_LINE.to_vec(),
            block => headers::without(&block[..block.len().saturating_sub(2)], own),
        };
        let time = Time::from_unix_ns(checked.time_ns.unwrap_or(self.now_ns));
        for (key, value) in
            [("Nats-Stream", config.name.as_bytes()), ("Nats-Subject", &checked.subject)]
        {
            let line = [key.as_bytes(), b": ", value, b"\r\n"];
            line.into_iter().for_each(|part| block.extend_from_slice(part));
        }
        let lines = write!(
            block,
            "Nats-Sequence: {seq}\r\nNats-Time-Stamp: {time}\r\nNats-Last-Sequence: {before}\r\n"
        );
        lines.expect("writing into memory");
        let mut payload = &*checked.payload;
        if headers_only {
            write!(block, "Nats-Msg-Size: {}\r\n", payload.len()).expect("writing into memory");
            payload = b"";
        }
        block.extend_from_slice(b"\r\n");
        let (own, copy) = (self.account, copies::of_republished(target, &checked.headers));
        let copy = copy.as_ref().map(|(to, headers)| (&**to, &**headers));
        for (to, headers) in [(target, &*block)].into_iter().chain(copy) {
            let (account, reply) = (&own.account, &b""[..]);
            self.once_durable().post_unmapped(&Post {
                account,
                to,
                subject: to,
                reply,
                headers,
                payload,
            });
        }
    }
}
