//! Enforces the stream's limits and expires messages.

use super::super::record::message_len;
use super::super::state::Totals;
use super::super::subjects::Subjects;
use super::FileStore;
use super::remove::RemovalReason;
use crate::base::long_step;
use crate::model::{DiscardPolicy, StreamConfig};
use crate::store::limits::{Limits, limit};
use crate::store::message;
use crate::store::stream::{Expired, Filter, NewMessage, StoreError};
use hashbrown::HashMap;
use std::ops::ControlFlow;

const SECOND_NS: i64 = 1_000_000_000;
/// All messages are read in order if one of this many exceeds its subject's limit.
const SWEEP_FROM: u64 = 256;

/// Whether the limits of a configuration would remove messages.
pub(super) fn removes(
    config: &StreamConfig,
    totals: &Totals,
    subjects: &Subjects,
    now_ns: i64,
) -> bool {
    let over = |max: i64, found: u64| limit(max).is_some_and(|max| found > max);
    let totals_over = config.discard == DiscardPolicy::Old
        && (over(config.max_msgs, totals.messages) || over(config.max_bytes, totals.bytes));
    let oldest_ns = limit(config.max_age.0).map(|max_age| now_ns.saturating_sub_unsigned(max_age));
    let is_old = totals.messages > 0 && oldest_ns.is_some_and(|oldest| totals.first_ns <= oldest);
    let subject_over = subjects.try_for_each(Filter::All, |_, _, state| {
        match over(config.max_msgs_per_subject, state.messages) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    });
    totals_over || is_old || subject_over.is_break()
}

impl FileStore {
    /// Checks the limits that reject a message under `DiscardPolicy::New`.
    pub(super) fn check_limits(
        &mut self,
        new: &NewMessage<'_>,
        limits: &Limits,
    ) -> Result<(), StoreError> {
        if limits.discard != DiscardPolicy::New {
            return Ok(());
        }
        // A new message replaces an old one if its subject is full.
        let mut replaced = None;
        if let Some(max) = limit(limits.max_msgs_per_subject)
            && let Some(id) = self.subjects.find(new.subject)
            && self.subjects.state(id).messages >= max
        {
            if limits.discard_new_per_subject && !message::is_rollup(new.headers) {
                return Err(StoreError::MaxMsgsPerSubject);
            }
            replaced = Some(self.first_of(id)?);
        }
        let max_msgs = limit(limits.max_msgs);
        if replaced.is_none() && max_msgs.is_some_and(|max| self.totals.messages >= max) {
            return Err(StoreError::MaxMsgs);
        }
        let len = message_len(new.subject.len(), new.headers.len(), new.payload.len()) as u64;
        let too_large = |max| self.totals.bytes.saturating_add(len) > max;
        if limit(limits.max_bytes).is_some_and(too_large) {
            let room = match replaced.flatten() {
                Some(seq) => self.len_of(seq)?,
                None => 0,
            };
            if room < len {
                return Err(StoreError::MaxBytes);
            }
        }
        Ok(())
    }

    /// Length of a message's record, bytes.
    fn len_of(&mut self, seq: u64) -> Result<u64, StoreError> {
        let at = self.block_of(seq);
        self.touch(at);
        let Some(block) = self.blocks.get_mut(at) else { return Ok(0) };
        Ok(block.peek(&mut self.disk, seq)?.map_or(0, |record| record.len as u64))
    }

    /// Removes the oldest messages of a subject that exceeds its limit.
    #[inline]
    pub(super) fn enforce_subject(&mut self, subject: &[u8]) -> Result<(), StoreError> {
        self.enforce_subject_before(subject, 0)
    }

    /// Evicts what the last messages, with these subjects and sizes, would have evicted one by one.
    pub(super) fn enforce_in_order(&mut self, last: &[(Box<[u8]>, u64)]) -> Result<(), StoreError> {
        let mut later_of = HashMap::<&[u8], u64>::new();
        last.iter().for_each(|(subject, _)| *later_of.entry(subject).or_default() += 1);
        let mut later = [last.len() as u64, last.iter().map(|(_, len)| len).sum()];
        for (subject, len) in last {
            let of_subject = later_of.entry(subject).or_insert(1);
            *of_subject -= 1;
            later = [later[0] - 1, later[1] - len];
            self.enforce_subject_before(subject, *of_subject)?;
            self.enforce_totals_before(later)?;
        }
        Ok(())
    }

    /// Like [`FileStore::enforce_subject`], without counting so many `later` messages.
    fn enforce_subject_before(&mut self, subject: &[u8], later: u64) -> Result<(), StoreError> {
        let Some(max) = limit(self.config.max_msgs_per_subject) else { return Ok(()) };
        let Some(id) = self.subjects.find(subject) else { return Ok(()) };
        while self.subjects.state(id).messages > max.saturating_add(later) {
            let Some(first) = self.first_of(id)? else { break };
            if !self.remove_one(first, RemovalReason::Replaced)? {
                break;
            }
        }
        Ok(())
    }

    /// Like [`FileStore::enforce_subject`], for all subjects.
    pub(super) fn enforce_subjects(&mut self) -> Result<(), StoreError> {
        let Some(max) = limit(self.config.max_msgs_per_subject) else { return Ok(()) };
        let (mut over, mut excess) = (Vec::new(), 0);
        let _ = self.subjects.try_for_each(Filter::All, |_, subject, state| {
            if state.messages > max {
                over.push(subject.to_vec());
                excess += state.messages - max;
            }
            ControlFlow::<()>::Continue(())
        });
        if excess > self.totals.messages / SWEEP_FROM {
            self.sweep_subjects(max, excess)?;
        }
        over.iter().try_for_each(|subject| self.enforce_subject(subject))
    }

    /// Removes `excess` messages of subjects with more than `max`, in the order of the stream. That
    /// reads each block once, where the search for each subject's oldest would read it again and again.
    fn sweep_subjects(&mut self, max: u64, mut excess: u64) -> Result<(), StoreError> {
        let mut next = self.next_held(0);
        while let Some(seq) = next.filter(|_| excess > 0) {
            long_step::count(1);
            match self.read_subject(seq) {
                Ok(true) => {}
                // Its subject is unknown, so a later message might go in its place.
                Ok(false) | Err(StoreError::BadMessage(_)) => break,
                Err(e) => return Err(e),
            }
            if self.subjects.get(&self.subject).is_some_and(|state| state.messages > max) {
                excess -= u64::from(self.remove_one(seq, RemovalReason::Replaced)?);
            }
            next = self.next_held(seq + 1);
        }
        Ok(())
    }

    /// The messages and bytes beyond which the oldest ones are removed.
    fn totals_max(&self) -> [u64; 2] {
        let evicts = self.config.discard == DiscardPolicy::Old;
        [self.config.max_msgs, self.config.max_bytes]
            .map(|max| limit(max).filter(|_| evicts).unwrap_or(u64::MAX))
    }

    /// Like [`FileStore::enforce_totals`] for new limits, which may evict whole blocks.
    pub(super) fn enforce_new_totals(&mut self) -> Result<(), StoreError> {
        let [max_msgs, max_bytes] = self.totals_max();
        loop {
            let at = self.block_of(self.totals.first_seq);
            let is_spare =
                self.blocks.get(at).filter(|block| block.messages > 0).is_some_and(|block| {
                    self.totals.messages.saturating_sub(block.messages) >= max_msgs
                        || self.totals.bytes.saturating_sub(block.bytes) >= max_bytes
                });
            if !is_spare {
                return self.enforce_totals();
            }
            self.evict_block(at)?;
        }
    }

    /// Removes the oldest messages if the stream exceeds its limits on messages or bytes.
    #[inline]
    pub(super) fn enforce_totals(&mut self) -> Result<(), StoreError> {
        self.enforce_totals_before([0, 0])
    }

    /// The same without counting so many `later` messages and bytes.
    fn enforce_totals_before(&mut self, later: [u64; 2]) -> Result<(), StoreError> {
        let [max_msgs, max_bytes] = self.totals_max();
        let (max_msgs, max_bytes) =
            (max_msgs.saturating_add(later[0]), max_bytes.saturating_add(later[1]));
        while self.totals.messages > max_msgs || self.totals.bytes > max_bytes {
            if !self.remove_one(self.totals.first_seq, RemovalReason::Full)? {
                break;
            }
        }
        Ok(())
    }

    /// Removes expired messages, or asks the owner to do so. Returns when the next ones expire, if
    /// ever.
    pub(super) fn expire_at(&mut self, now_ns: i64) -> Result<Option<i64>, StoreError> {
        let marks = self.writes_delete_markers();
        let most = if marks { self.proposals.room() } else { usize::MAX };
        let mut due = self.take_expired(now_ns, most)?;
        let until_ns = self.expiries.due(now_ns).nth(most - 1).map_or(now_ns, |(_, at_ns)| at_ns);
        self.expiries.expire(until_ns, |seq, _| {
            long_step::count(1);
            due.push(seq);
            true
        });
        due.extend(self.proposals.due(now_ns));
        due.sort_unstable();
        due.dedup();
        let mut has_removed = false;
        for seq in due {
            if marks {
                self.propose(seq, now_ns)?;
            } else {
                has_removed |= self.remove_one(seq, RemovalReason::Age)?;
            }
        }
        if has_removed {
            self.persist_evictions()?;
        }
        self.next_due()
    }

    /// Whether subject delete markers are on. If so, the store's owner removes expired messages.
    pub(super) fn writes_delete_markers(&self) -> bool {
        self.config.subject_delete_marker_ttl.0 >= SECOND_NS
    }

    /// Messages stored at this time or earlier are too old; `None` if there is no limit on age.
    fn oldest_ns(&self, now_ns: i64) -> Option<i64> {
        limit(self.config.max_age.0).map(|max_age| now_ns.saturating_sub_unsigned(max_age))
    }

    /// The first `most` messages that have exceeded `max_age` since the last call.
    fn take_expired(&mut self, now_ns: i64, most: usize) -> Result<Vec<u64>, StoreError> {
        let mut old = Vec::new();
        let Some(oldest_ns) = self.oldest_ns(now_ns) else { return Ok(old) };
        let mut next = self.next_held(self.aged_seq);
        while let Some(seq) = next {
            if let Some((time_ns, _)) = self.age_of(seq)?.filter(|(_, ttl_s)| *ttl_s >= 0) {
                if time_ns > oldest_ns || old.len() == most {
                    break;
                }
                old.push(seq);
            }
            self.aged_seq = seq + 1;
            next = self.next_held(seq + 1);
        }
        Ok(old)
    }

    /// When a message was stored, and its own time to live in seconds; `None` if it is unreadable.
    pub(super) fn age_of(&mut self, seq: u64) -> Result<Option<(i64, i64)>, StoreError> {
        let at = self.block_of(seq);
        self.touch(at);
        let Some(block) = self.blocks.get_mut(at) else { return Ok(None) };
        match block.peek(&mut self.disk, seq) {
            Ok(record) => Ok(record.map(|r| (r.time_ns, message::ttl_s(r.headers)))),
            Err(StoreError::BadMessage(_)) => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Whether a message is too old, or its time to live has ended.
    fn is_due(&mut self, seq: u64, now_ns: i64) -> Result<bool, StoreError> {
        let Some((time_ns, ttl_s)) = self.age_of(seq)? else { return Ok(false) };
        let ended = ttl_s > 0 && message::expiry_ns(time_ns, ttl_s) <= now_ns;
        let old = self.oldest_ns(now_ns).is_some_and(|oldest_ns| time_ns <= oldest_ns);
        Ok((self.config.allow_msg_ttl && ended) || (old && ttl_s >= 0))
    }

    /// Re-evaluates proposed removals after a configuration change. Withdraws a proposal if the
    /// message is no longer due, or if delete markers are off and the store can expire it itself.
    pub(super) fn reconsider(&mut self, now_ns: i64) -> Result<(), StoreError> {
        // The new limit on age may differ, so check all messages again.
        self.aged_seq = 0;
        let marks = self.writes_delete_markers();
        let asked: Vec<u64> = self.proposals.iter().collect();
        for seq in asked {
            if marks && self.is_due(seq, now_ns)? {
                continue;
            }
            let Some((time_ns, ttl_s)) = self.age_of(seq)? else { continue };
            self.read_subject(seq)?;
            self.proposals.remove(seq, &self.subject);
            if ttl_s > 0 && self.config.allow_msg_ttl {
                self.expiries.add(seq, message::expiry_ns(time_ns, ttl_s));
            }
        }
        Ok(())
    }

    fn next_due(&mut self) -> Result<Option<i64>, StoreError> {
        let mut age = None;
        if let Some(max_age) = limit(self.config.max_age.0) {
            let mut next = self.next_held(self.aged_seq);
            while let Some(seq) = next {
                if let Some((time_ns, _)) = self.age_of(seq)?.filter(|(_, ttl_s)| *ttl_s >= 0) {
                    age = Some(time_ns.saturating_add_unsigned(max_age));
                    break;
                }
                next = self.next_held(seq + 1);
            }
        }
        Ok([self.proposals.next(), self.expiries.next(), age].into_iter().flatten().min())
    }

    /// Asks the owner to remove a message, unless it was asked recently.
    fn propose(&mut self, seq: u64, now_ns: i64) -> Result<(), StoreError> {
        let at = self.block_of(seq);
        self.touch(at);
        let Some(block) = self.blocks.get_mut(at) else { return Ok(()) };
        let Some(record) = block.peek(&mut self.disk, seq)? else { return Ok(()) };
        let subject = record.subject;
        let messages = self.subjects.get(subject).map_or(0, |state| state.messages);
        if let Some(last) = self.proposals.propose(seq, subject, messages, now_ns) {
            let marker = last && !message::is_delete_marker(record.headers);
            self.effects.expired.push(Expired { seq, subject: subject.into(), marker });
        }
        Ok(())
    }
}
