//! Stores a stream's messages in memory. Go: `server/memstore.go`.
//!
//! Messages are in segments by sequence, and linked with their neighbours of the same subject, so
//! that the first and the last of a subject need no search. A missing message is a deleted one.

mod freeze;
mod limits;
mod messages;
mod queries;
mod store;
mod subjects;
#[cfg(test)]
mod tests;

pub use freeze::Frozen;

use crate::base::Env;
use crate::base::long_step;
use crate::ds::expiries::Expiries;
use crate::model::{StorageType, StreamConfig, Time};
use crate::store::ids::Ids;
use crate::store::message;
use crate::store::proposals::Proposals;
use crate::store::schedules::Schedules;
use crate::store::sources::Sources;
use crate::store::stream::{Effects, Filter, NewMessage, StoreError, StoredMessage};
use messages::{Message, Messages};
use subjects::Subjects;

/// Freeing this many messages is a long step.
const LONG_PURGE: u64 = 32 * 1024;

/// A stream's messages in memory.
pub struct MemoryStore {
    env: Env,
    config: StreamConfig,
    messages: Messages,
    subjects: Subjects,
    bytes: u64,
    first_seq: u64,
    last_seq: u64,
    last_time: Time,
    /// The messages with a time to live that has not ended.
    expiries: Expiries,
    /// Where the `max_age` check resumes. Earlier messages are removed, proposed for removal, or
    /// exempt.
    aged_seq: u64,
    /// Messages that the owner must remove.
    proposals: Proposals,
    schedules: Option<Schedules>,
    sources: Sources,
    ids: Ids,
    effects: Effects,
    closed: bool,
}

impl MemoryStore {
    /// Creates an empty store. `env` provides the time zones for schedules.
    ///
    /// # Errors
    /// If the configuration asks for another type of storage.
    pub fn new(env: &Env, config: &StreamConfig) -> Result<Self, StoreError> {
        if config.storage != StorageType::Memory {
            return Err(StoreError::WrongType);
        }
        Ok(Self {
            env: env.clone(),
            config: config.clone(),
            messages: Messages::default(),
            subjects: Subjects::default(),
            bytes: 0,
            first_seq: config.first_seq,
            last_seq: config.first_seq.saturating_sub(1),
            last_time: Time::default(),
            expiries: Expiries::new(),
            aged_seq: 0,
            proposals: Proposals::default(),
            schedules: config.allow_msg_schedules.then(Schedules::new),
            sources: Sources::default(),
            ids: Ids::default(),
            effects: Effects::default(),
            closed: false,
        })
    }

    fn open(&self) -> Result<(), StoreError> {
        if self.closed { Err(StoreError::Closed) } else { Ok(()) }
    }

    /// The next sequence, if `seq` is that sequence or 0.
    fn next_seq(&self, seq: u64) -> Result<u64, StoreError> {
        // Reserve `u64::MAX`, so that `last_seq + 1` cannot overflow.
        let next = self.last_seq.checked_add(1).filter(|next| *next < u64::MAX);
        let next = next.ok_or(StoreError::SequenceMismatch)?;
        if seq == 0 || seq == next { Ok(next) } else { Err(StoreError::SequenceMismatch) }
    }

    /// Stores a message that passed all checks.
    fn append(&mut self, new: NewMessage<'_>, seq: u64, time_ns: i64) {
        if self.messages.len() == 0 {
            self.first_seq = seq;
        }
        let prev = self.subjects.add(new.subject, seq);
        if let Some(before) = self.messages.get_mut(prev) {
            before.next = seq;
        }
        self.keep(seq, Message::new(new, time_ns, prev));
        self.last_seq = seq;
        self.last_time = Time::from_unix_ns(time_ns);
    }

    /// Stores a message under a sequence that is used already.
    fn insert(&mut self, stored: &StoredMessage, now_ns: i64) {
        let (seq, subject, headers) = (stored.seq, stored.subject(), stored.headers());
        self.unlink(seq);
        let prev = self.find_prev(Filter::Literal(subject), seq).map_or(0, |(prev, _)| prev);
        let first = self.subjects.insert(subject, seq);
        let next =
            self.messages.get_mut(prev).map_or(first, |it| std::mem::replace(&mut it.next, seq));
        self.messages.get_mut(next).into_iter().for_each(|after| after.prev = seq);
        let new = NewMessage {
            subject,
            headers,
            payload: stored.payload(),
            ttl_s: message::ttl_s(headers),
        };
        let mut message = Message::new(new, stored.time_ns, prev);
        message.next = next;
        self.keep(seq, message);
        (self.first_seq, self.aged_seq) = (self.first_seq.min(seq), self.aged_seq.min(seq));
        if let Some(schedules) = self.schedules.as_mut().filter(|_| next == 0) {
            message::note_schedule(
                &self.env,
                schedules,
                (seq, stored.time_ns),
                subject,
                headers,
                now_ns,
            );
        }
    }

    /// Counts and keeps a message that is linked with its neighbours.
    fn keep(&mut self, seq: u64, message: Message) {
        let size = message.size();
        if let Some(expires) = message.expires_ns().filter(|_| self.config.allow_msg_ttl) {
            self.expiries.add(seq, expires);
        }
        self.messages.insert(seq, message);
        self.bytes += size;
        self.effects.messages += 1;
        self.effects.bytes += size as i64;
    }

    /// Updates schedules and sources for a stored message.
    fn note(&mut self, new: NewMessage<'_>, seq: u64, time_ns: i64) {
        let stays = self.messages.get(seq).is_some();
        if let Some(schedules) = self.schedules.as_mut().filter(|_| stays) {
            let (env, stored) = (&self.env, (seq, time_ns));
            message::note_schedule(env, schedules, stored, new.subject, new.headers, time_ns);
        }
        if self.sources.0.is_empty() {
            return;
        }
        if let Some((name, state)) = message::source(new.headers)
            && let Some(known) = self.sources.0.get_mut(&name)
        {
            *known = state;
        }
    }

    /// Reads the times to live from all headers, after the configuration enabled them.
    fn read_ttls(&mut self) {
        for (seq, message) in self.messages.iter_mut() {
            message.ttl_s = message::ttl_s(message.headers());
            message.expires_ns().into_iter().for_each(|at_ns| self.expiries.add(seq, at_ns));
        }
    }

    /// Removes a message and updates the totals. The caller updates the first sequence and reports
    /// the individual removal.
    fn unlink(&mut self, seq: u64) -> Option<Message> {
        let message = self.messages.remove(seq)?;
        long_step::count(1);
        self.bytes -= message.size();
        if let Some(before) = self.messages.get_mut(message.prev) {
            before.next = message.next;
        }
        if let Some(after) = self.messages.get_mut(message.next) {
            after.prev = message.prev;
        }
        self.subjects.remove(message.subject(), message.prev, message.next);
        self.proposals.remove(seq, message.subject());
        if let Some(expires) = message.expires_ns() {
            self.expiries.remove(seq, expires);
        }
        if let Some(schedules) = &mut self.schedules {
            schedules.remove(seq);
        }
        self.effects.messages -= 1;
        self.effects.bytes -= message.size() as i64;
        Some(message)
    }

    /// Sets the first sequence to that of the first remaining message.
    fn advance_first_seq(&mut self) {
        let first = self.messages.range(self.first_seq..=self.last_seq).next();
        self.first_seq = first.map_or(self.last_seq.saturating_add(1), |(seq, _)| seq);
    }

    /// Removes a message and reports it in the effects.
    fn remove_one(&mut self, seq: u64, wipe: bool) -> bool {
        let Some(mut message) = self.unlink(seq) else { return false };
        if seq == self.first_seq {
            self.advance_first_seq();
        }
        self.effects.push_removed(seq, message.subject());
        if wipe {
            message.wipe();
        }
        true
    }

    /// Removes these messages, which must exist, and reports them only in the totals.
    fn remove_many(&mut self, seqs: &[u64]) -> u64 {
        if let [seq] = seqs {
            return u64::from(self.remove_one(*seq, false));
        }
        let removed = seqs.iter().filter_map(|seq| self.unlink(*seq)).count();
        self.advance_first_seq();
        removed as u64
    }

    /// Removes all messages, so that the next sequence is `next`.
    fn clear(&mut self, next: u64) -> u64 {
        let purged = self.messages.len();
        self.effects.messages -= purged as i64;
        self.effects.bytes -= self.bytes as i64;
        long_step::run_if(purged >= LONG_PURGE, || {
            self.messages = Messages::default();
            self.subjects = Subjects::default();
            self.expiries = Expiries::new();
        });
        (self.aged_seq, self.proposals) = (0, Proposals::default());
        if let Some(schedules) = &mut self.schedules {
            *schedules = Schedules::new();
        }
        self.bytes = 0;
        (self.first_seq, self.last_seq) = (next, next.saturating_sub(1));
        purged
    }
}
