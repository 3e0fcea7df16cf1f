//! Enforces a stream's limits.

use super::MemoryStore;
use super::messages::size_of;
use crate::base::long_step;
use crate::model::{DiscardPolicy, SimpleState};
use crate::store::limits::{Limits, limit};
use crate::store::message;
use crate::store::stream::{Expired, Filter, NewMessage, StoreError};

const SECOND_NS: i64 = 1_000_000_000;

impl MemoryStore {
    /// Checks the limits that reject a message under `DiscardPolicy::New`.
    pub(super) fn check(&self, new: &NewMessage<'_>, limits: &Limits) -> Result<(), StoreError> {
        if limits.discard != DiscardPolicy::New {
            return Ok(());
        }
        // A new message replaces an old one if its subject is full.
        let subject = self.subjects.get(new.subject);
        let full = |state: &&SimpleState| {
            limit(limits.max_msgs_per_subject).is_some_and(|max| state.messages >= max)
        };
        let replaced = subject.filter(full).and_then(|state| self.messages.get(state.first_seq));
        if replaced.is_some() && limits.discard_new_per_subject && !message::is_rollup(new.headers)
        {
            return Err(StoreError::MaxMsgsPerSubject);
        }
        let max_msgs = limit(limits.max_msgs);
        if replaced.is_none() && max_msgs.is_some_and(|max| self.messages.len() >= max) {
            return Err(StoreError::MaxMsgs);
        }
        let size = size_of(new);
        if limit(limits.max_bytes).is_some_and(|max| self.bytes + size > max)
            && replaced.is_none_or(|old| old.size() < size)
        {
            return Err(StoreError::MaxBytes);
        }
        Ok(())
    }

    /// Removes the oldest messages of a subject that exceeds its limit.
    pub(super) fn enforce_subject(&mut self, subject: &[u8]) {
        let Some(max) = limit(self.config.max_msgs_per_subject) else { return };
        while let Some(first) = self
            .subjects
            .get(subject)
            .filter(|state| state.messages > max)
            .map(|state| state.first_seq)
        {
            if !self.remove_one(first, false) {
                return;
            }
        }
    }

    /// Like [`MemoryStore::enforce_subject`], for all subjects.
    pub(super) fn enforce_subjects(&mut self) {
        let Some(max) = limit(self.config.max_msgs_per_subject) else { return };
        let mut over = Vec::new();
        self.subjects.for_each(Filter::All, |subject, state| {
            if state.messages > max {
                over.push(subject.to_vec());
            }
        });
        over.iter().for_each(|subject| self.enforce_subject(subject));
    }

    /// Removes the oldest messages if the stream exceeds its limits on messages or bytes.
    pub(super) fn enforce_totals(&mut self) {
        if self.config.discard != DiscardPolicy::Old {
            return;
        }
        let (max_msgs, max_bytes) = (limit(self.config.max_msgs), limit(self.config.max_bytes));
        while max_msgs.is_some_and(|max| self.messages.len() > max)
            || max_bytes.is_some_and(|max| self.bytes > max)
        {
            if !self.remove_one(self.first_seq, false) {
                return;
            }
        }
    }

    /// Removes expired messages, or asks the owner to do so. Returns when the next ones expire, if
    /// ever.
    pub(super) fn expire_at(&mut self, now_ns: i64) -> Option<i64> {
        let most = if self.writes_delete_markers() { self.proposals.room() } else { usize::MAX };
        let mut due = self.take_expired(now_ns, most);
        let until_ns = self.expiries.due(now_ns).nth(most - 1).map_or(now_ns, |(_, at_ns)| at_ns);
        self.expiries.expire(until_ns, |seq, _| {
            long_step::count(1);
            due.push(seq);
            true
        });
        due.extend(self.proposals.due(now_ns));
        due.sort_unstable();
        due.dedup();
        if self.writes_delete_markers() {
            due.iter().for_each(|seq| self.propose(*seq, now_ns));
        } else {
            due.iter().for_each(|seq| _ = self.remove_one(*seq, false));
        }
        self.next_due()
    }

    /// Whether the owner must write subject delete markers.
    fn writes_delete_markers(&self) -> bool {
        self.config.subject_delete_marker_ttl.0 >= SECOND_NS
    }

    /// The first `most` messages that have exceeded `max_age` since the last call.
    fn take_expired(&mut self, now_ns: i64, most: usize) -> Vec<u64> {
        let mut old = Vec::new();
        let Some(oldest_ns) = self.oldest_ns(now_ns) else { return old };
        for (seq, message) in self.messages.range(self.aged_seq..=self.last_seq) {
            if message.ttl_s >= 0 {
                if message.time_ns > oldest_ns || old.len() == most {
                    break;
                }
                old.push(seq);
            }
            self.aged_seq = seq + 1;
            long_step::count(1);
        }
        old
    }

    /// Messages stored at this time or earlier are too old; `None` if there is no limit on age.
    fn oldest_ns(&self, now_ns: i64) -> Option<i64> {
        limit(self.config.max_age.0).map(|max_age| now_ns.saturating_sub_unsigned(max_age))
    }

    /// Whether a message is too old, or its time to live has ended.
    fn is_due(&self, seq: u64, now_ns: i64) -> bool {
        let oldest_ns = self.oldest_ns(now_ns);
        self.messages.get(seq).is_some_and(|message| {
            let ended = message.expires_ns().is_some_and(|at_ns| at_ns <= now_ns);
            let old = oldest_ns.is_some_and(|oldest_ns| message.time_ns <= oldest_ns);
            (self.config.allow_msg_ttl && ended) || (old && message.ttl_s >= 0)
        })
    }

    /// Re-evaluates proposed removals after a configuration change. Withdraws a proposal if the
    /// message is no longer due, or if delete markers are off and the store can expire it itself.
    pub(super) fn reconsider(&mut self, now_ns: i64) {
        // The new limit on age may differ, so check all messages again.
        self.aged_seq = 0;
        let marks = self.writes_delete_markers();
        let asked: Vec<u64> = self.proposals.iter().collect();
        for seq in asked {
            if marks && self.is_due(seq, now_ns) {
                continue;
            }
            let Some(message) = self.messages.get(seq) else { continue };
            self.proposals.remove(seq, message.subject());
            if let Some(at_ns) = message.expires_ns().filter(|_| self.config.allow_msg_ttl) {
                self.expiries.add(seq, at_ns);
            }
        }
    }

    fn next_due(&self) -> Option<i64> {
        let age = limit(self.config.max_age.0).and_then(|max_age| {
            let mut young = self.messages.range(self.aged_seq..=self.last_seq);
            let (_, first) = young.find(|(_, message)| message.ttl_s >= 0)?;
            Some(first.time_ns.saturating_add_unsigned(max_age))
        });
        [self.proposals.next(), self.expiries.next(), age].into_iter().flatten().min()
    }

    /// Asks the owner to remove a message, unless it was asked recently.
    fn propose(&mut self, seq: u64, now_ns: i64) {
        long_step::count(1);
        let Some(found) = self.messages.get(seq) else { return };
        let subject = found.subject();
        let messages = self.subjects.get(subject).map_or(0, |state| state.messages);
        if let Some(last) = self.proposals.propose(seq, subject, messages, now_ns) {
            let marker = last && !message::is_delete_marker(found.headers());
            self.effects.expired.push(Expired { seq, subject: subject.into(), marker });
        }
    }
}
