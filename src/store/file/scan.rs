//! Rebuilds the state of a stream from its blocks and verifies every record. The scan runs newest
//! block first, so it sees tombstones before the messages they delete, and can apply the stream's
//! limits by keeping messages until a limit is reached.
//!
//! A block truncated at a record boundary looks intact, and messages whose tombstones were lost
//! look live. Only the index reveals this, because it stores the hash of the last record. If that
//! record is gone and nothing in the blocks is newer than the index, the tail was lost. Messages
//! that the index lists as removed then stay removed. So do those that the manifest lists.
//!
//! Go: server/filestore.go rebuildStateFromBufLocked, recoverMsgs, enforceMsgLimit,
//! enforceBytesLimit, enforceMsgPerSubjectLimit, expireMsgsOnRecover.

use super::block;
use super::files::Block;
use super::hash::{HASH_LEN, KeyedHash};
use super::index::Index;
use super::layout;
use super::manifest::Removals;
use super::record::{EVICTED_NS, Kind, Record};
use super::recover::{Cause, Damage, IndexUse, Options, Recovered, Remedy};
use super::state::{BlockState, Totals};
use crate::ds::seq_set::SeqSet;
use crate::model::{DiscardPolicy, FileStreamInfo};
use crate::store::message;
use crate::wire::headers;
use std::cmp::Ordering;

/// Number of messages whose subjects are looked up together.
const TOGETHER: usize = 64;
/// The least that a disk writes as a whole.
const SECTOR: usize = 512;

/// A scan of all blocks, newest first.
pub(super) struct Scan<'r> {
    out: &'r mut Recovered,
    stream: String,
    index: Option<&'r Index>,
    removals: Option<&'r Removals>,
    /// Whether those have shown that tombstones are lost.
    lacks_tombstones: bool,
    end: End,
    /// Also look for messages that clients cannot read.
    verify: bool,
    tombstones: SeqSet,
    /// The stream's limits evicted all messages up to this sequence.
    evicted: u64,
    /// The highest tombstone with its time.
    newest_tombstone: (u64, i64),
    /// The first sequence of the blocks that were already scanned.
    next_seq: Option<u64>,
    /// The block that has that sequence, or the lowest of the empty files right before it. It is 0
    /// if the sequence was skipped, since one record stands for any number of those.
    next_block: u32,
    /// Whether there are such files.
    follows_empty: bool,
    limits: Limits,
    entries: Vec<Entry>,
}

/// Whether the record that was last when the index was written still exists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// The blocks that may hold it were not scanned yet.
    Unknown,
    /// The record exists and is the last one, so the index is up to date.
    Sound,
    /// There are newer records, or no index.
    Outdated,
    /// The record is gone, and nothing is newer. Holds the truncated block's number and length.
    Missing(u32, u64),
}

/// A record that occupies a sequence: any kind but a tombstone.
#[derive(Clone, Copy)]
struct Entry {
    seq: u64,
    at: usize,
    is_message: bool,
}

/// The limits of the stream's configuration, and how much of them the scanned messages use.
struct Limits {
    messages_max: u64,
    bytes_max: u64,
    per_subject_max: u64,
    age_max_ns: Option<i64>,
    allows_ttl: bool,
    /// Messages that expired while no server ran stay, so that the stream writes their markers.
    leaves_markers: bool,
    /// Without the current time, nothing expires.
    now_ns: Option<i64>,
    /// When the stream last stored a message.
    newest_ns: i64,
    messages: u64,
    bytes: u64,
    full: bool,
}

fn limit(configured: i64) -> u64 {
    u64::try_from(configured).ok().filter(|limit| *limit > 0).unwrap_or(u64::MAX)
}

impl Limits {
    fn new(info: &FileStreamInfo, now_ns: Option<i64>) -> Self {
        let config = &info.config;
        let discards_old = config.discard == DiscardPolicy::Old;
        let of = |configured| if discards_old { limit(configured) } else { u64::MAX };
        Self {
            messages_max: of(config.max_msgs),
            bytes_max: of(config.max_bytes),
            per_subject_max: limit(config.max_msgs_per_subject),
            age_max_ns: Some(config.max_age.0).filter(|age| *age > 0),
            allows_ttl: config.allow_msg_ttl,
            leaves_markers: config.subject_delete_marker_ttl.0 > 0,
            now_ns,
            newest_ns: i64::MIN,
            messages: 0,
            bytes: 0,
            full: false,
        }
    }

    /// Whether the limits on the whole stream keep this message, which is older than all previous
    /// ones. Counts it if so.
    fn leave(&mut self, record: &Record<'_>) -> bool {
        // A message that expired before the last one came has left its room to the others.
        if self.now_ns.is_some_and(|now| self.is_expired_at(record, now.min(self.newest_ns))) {
            return false;
        }
        self.full = self.is_full(record);
        if !self.full {
            self.messages += 1;
            self.bytes += record.len as u64;
        }
        !self.full && (self.leaves_markers || !self.is_expired(record))
    }

    /// Whether there is no room for this message, which is older than all previous ones.
    fn is_full(&self, record: &Record<'_>) -> bool {
        self.full
            || self.messages >= self.messages_max
            || self.bytes.saturating_add(record.len as u64) > self.bytes_max
    }

    /// Whether the limits may have removed this message, which is older than all previous ones.
    fn may_have_removed(&self, record: &Record<'_>) -> bool {
        let is_age_unknown =
            self.clock_ns().is_none() && (self.age_max_ns.is_some() || self.allows_ttl);
        is_age_unknown || self.is_full(record) || self.is_expired(record)
    }

    fn is_expired(&self, record: &Record<'_>) -> bool {
        self.clock_ns().is_some_and(|now| self.is_expired_at(record, now))
    }

    fn clock_ns(&self) -> Option<i64> {
        self.now_ns.filter(|now| *now != super::recover::AT_LAST_MESSAGE)
    }

    /// `Nats-TTL: never` also exempts a message from the stream's limit on age.
    fn is_expired_at(&self, record: &Record<'_>, at_ns: i64) -> bool {
        let is_old = self.age_max_ns.is_some_and(|age| record.time_ns < at_ns.saturating_sub(age));
        if record.headers.is_empty() || !is_old && !self.allows_ttl {
            return is_old;
        }
        match message::ttl_s(record.headers) {
            ..0 => false,
            0 => is_old,
            ttl_s => is_old || message::expiry_ns(record.time_ns, ttl_s) <= at_ns,
        }
    }
}

impl Recovered {
    /// Whether a message has expired by `now_ns`. A stream with delete markers still holds it, until
    /// a server writes its marker.
    pub fn has_expired(&self, record: &Record<'_>, now_ns: i64) -> bool {
        Limits::new(&self.info, Some(now_ns)).is_expired(record)
    }
}

impl<'r> Scan<'r> {
    pub(super) fn new(
        out: &'r mut Recovered,
        stream: &str,
        options: Options<'_>,
        index: Option<&'r Index>,
    ) -> Self {
        let limits = Limits::new(&out.info, options.now_ns);
        let end = match index {
            Some(_) if out.index == IndexUse::Sound => End::Sound,
            // A hash of zeros means that the block had no record, so none can be missing.
            Some(index) if index.last_hash != [0; HASH_LEN] => End::Unknown,
            _ => End::Outdated,
        };
        Self {
            out,
            stream: stream.to_owned(),
            index,
            removals: None,
            lacks_tombstones: false,
            end,
            verify: options.verify,
            tombstones: SeqSet::new(),
            evicted: 0,
            next_seq: None,
            next_block: 0,
            follows_empty: false,
            limits,
            entries: Vec::new(),
            newest_tombstone: (0, 0),
        }
    }

    /// Leaves out the `removals`, if they are this stream's.
    pub(super) fn without(self, removals: &'r Removals) -> Self {
        let is_own = removals.created_ns == Some(self.out.info.created.unix_ns());
        Self { removals: is_own.then_some(removals), ..self }
    }

    /// Scans a block that is older than all previous ones.
    pub(super) fn block(&mut self, block: &Block<'_>, index: u32, is_last: bool) {
        let mut state = BlockState { index, ..BlockState::default() };
        let mut newest_tombstone = (0, 0);
        self.entries.clear();
        let hash = KeyedHash::for_block(&self.stream, index);
        let known = self.index.filter(|_| self.end == End::Unknown);
        let mut is_end_there = false;
        let hole = is_last.then(|| self.hole_in_copy(block, &hash)).flatten();
        let records = &block.records[..hole.map_or(block.records.len(), |hole| hole.from)];
        let mut unreadable = block::scan(records, &hash, |at, record| {
            is_end_there |= known.is_some_and(|known| {
                let is_end = index == known.last_block && record.hash == known.last_hash;
                is_end || is_newer(&record, known)
            });
            if record.kind == Kind::Tombstone && record.time_ns == EVICTED_NS {
                self.evicted = self.evicted.max(record.seq);
            } else if record.kind == Kind::Tombstone {
                self.tombstones.insert(record.seq);
                newest_tombstone = newest_tombstone.max((record.seq, record.time_ns));
            } else if record.seq > state.last_seq {
                // Skip records whose sequence does not increase, because later ones superseded
                // them.
                (state.last_seq, state.last_ns) = (record.seq, record.time_ns);
                let is_message = record.kind == Kind::Message;
                self.entries.push(Entry { seq: record.seq, at, is_message });
            }
        });
        unreadable.extend(hole);
        self.newest_tombstone = self.newest_tombstone.max(newest_tombstone);
        if let Some(known) = known {
            // Block numbers increase, except that an emptied stream begins again with lower ones.
            self.end = match index.cmp(&known.last_block) {
                _ if is_end_there => End::Outdated,
                Ordering::Greater => End::Outdated,
                Ordering::Equal => End::Missing(index, block.file_len),
                Ordering::Less => End::Missing(known.last_block, 0),
            };
        }
        self.report_damage(block, index, is_last, &unreadable);
        if unreadable.is_empty() && block.error.is_none() {
            self.compare_end(block, &state);
        }
        self.drop_overlap(block, &mut state);
        let is_adjacent = self.next_block.checked_sub(1) == Some(index);
        if self.entries.is_empty() {
            (state.last_seq, state.last_ns) = newest_tombstone;
            if is_adjacent && block.records.is_empty() {
                (self.next_block, self.follows_empty) = (index, true);
            }
        } else {
            if is_adjacent || self.follows_empty {
                self.check_gap(state.last_seq);
            }
            self.next_block = if self.entries[0].is_message { index } else { 0 };
            self.follows_empty = false;
        }
        self.limits.newest_ns = self.limits.newest_ns.max(state.last_ns);
        if self.next_seq.is_none() && self.ends_within_batch(block) {
            // The store removes the batch when it opens, and applies the limits to what is left.
            let limits = &mut self.limits;
            [limits.messages_max, limits.bytes_max, limits.per_subject_max] = [u64::MAX; 3];
        }
        self.count(block, &mut state);
        if let Some(first) = self.entries.first() {
            self.next_seq = Some(first.seq.min(self.next_seq.unwrap_or(u64::MAX)));
        }
        self.out.blocks.push(state);
    }

    /// The end of the last block, from a sector that a power cut has left unwritten, if the stream
    /// only copies others. It goes on after its last message, so it would never fill that hole.
    fn hole_in_copy(&self, block: &Block<'_>, hash: &KeyedHash) -> Option<block::Unreadable> {
        let config = &self.out.info.config;
        let copies = config.mirror.is_some() || !config.sources.is_empty();
        if !copies || !config.subjects.is_empty() || !block.is_plain || self.end == End::Sound {
            return None;
        }
        // What the index covers was synced.
        let (synced_seq, mut synced_until) = (self.index.map_or(0, |it| it.totals.last_seq), 0);
        let unreadable = block::scan(block.records, hash, |at, record| {
            if record.kind != Kind::Tombstone && record.seq <= synced_seq {
                synced_until = at;
            }
        });
        let is_unwritten = |part: &block::Unreadable| {
            let mut ends = ((part.from + 1).next_multiple_of(SECTOR)..=part.until).step_by(SECTOR);
            ends.any(|end| {
                block.records[part.from.max(end - SECTOR)..end].iter().all(|it| *it == 0)
            })
        };
        let hole = unreadable.into_iter().find(|it| it.from >= synced_until && is_unwritten(it))?;
        Some(block::Unreadable { until: block.records.len(), ..hole })
    }

    /// Notes the sequences between `last_seq` and the next block, unless they are known to be removed.
    fn check_gap(&mut self, last_seq: u64) {
        let Some(next) = self.next_seq else { return };
        // A gap that the index has, too, is no news.
        let has_gap =
            |index: &&Index| !index.holds(last_seq.saturating_add(1)) && !index.holds(next - 1);
        let indexed = self.index.filter(has_gap).map_or(0, |index| index.totals.last_seq);
        let known = last_seq.max(self.evicted).max(indexed);
        let first = (known.saturating_add(1)..next).find(|seq| !self.tombstones.contains(*seq));
        self.out.unexplained.extend(first.map(|first| first..=next - 1));
    }

    fn ends_within_batch(&self, block: &Block<'_>) -> bool {
        let last = self.entries.last().filter(|_| self.out.info.config.allow_atomic);
        let last = last.and_then(|last| Record::decode_unverified(&block.records[last.at..]).ok());
        last.is_some_and(|last| message::uncommitted(last.headers).is_some())
    }

    /// Compares the last sequence of a block with the one in a sound index.
    fn compare_end(&mut self, block: &Block<'_>, state: &BlockState) {
        let Some(index) = self.index.filter(|_| self.end == End::Sound) else { return };
        let known = index.block(state.index);
        // Ignore blocks with times to live: their last messages may have expired since, and their
        // records are gone.
        let known = known.filter(|known| known.messages > 0 && known.ttls == 0);
        let Some(known) = known.filter(|known| known.last_seq > state.last_seq) else { return };
        let first = known.first_seq.max(state.last_seq.saturating_add(1));
        let (seqs, end) = (Some((first, known.last_seq)), block.file_len);
        let file = layout::block(&self.out.messages_dir, state.index);
        self.out.report(file, end..end, seqs, Cause::Tail, Remedy::Lost);
    }

    /// Whether the index lists a message without a tombstone as removed.
    fn is_removed(&mut self, record: &Record<'_>) -> bool {
        let counts = matches!(self.end, End::Sound | End::Missing(..));
        let Some(index) = self.index.filter(|_| counts) else { return false };
        if !index.knows_removed(record.seq, record.time_ns) {
            return false;
        }
        // Messages removed by limits have no tombstones, so none is missing for them.
        if !self.limits.may_have_removed(record) && !self.is_subject_full(record) {
            self.out.removed.push((record.seq, record.time_ns));
        }
        true
    }

    /// Whether the manifest `lists` a message without a tombstone as removed.
    fn lacks_tombstone(&mut self, record: &Record<'_>, lists: impl Fn(&Removals) -> bool) -> bool {
        let is_listed = self.removals.is_some_and(lists);
        if is_listed {
            self.out.removed.push((record.seq, record.time_ns));
            self.lacks_tombstones = true;
        }
        is_listed
    }

    /// Counts the messages of a block, newest first.
    fn count(&mut self, block: &Block<'_>, state: &mut BlockState) {
        // Collected from the end; reversed below.
        let mut gaps: Vec<(u64, u64)> = Vec::new();
        let mut next = state.last_seq.saturating_add(1);
        let entries = std::mem::take(&mut self.entries);
        let record = |entry: &Entry| Record::decode_unverified(&block.records[entry.at..]).ok();
        for entries in entries.rchunks(TOGETHER) {
            let subjects = entries.iter().rev().filter_map(record).map(|record| record.subject);
            self.out.subjects.look_ahead(subjects);
            for entry in entries.iter().rev() {
                let Some(record) = record(entry) else { continue };
                if !entry.is_message
                    || entry.seq <= self.evicted
                    || self.tombstones.contains(entry.seq)
                    || self.is_removed(&record)
                    || self.lacks_tombstone(&record, |it| it.had_tombstone(state.index, entry.seq))
                    || !self.limits.leave(&record)
                    // What the limits remove needs no tombstone.
                    || self.lacks_tombstone(&record, |it| it.early.contains(entry.seq))
                    || !self.keep_for_subject(&record, state.index)
                {
                    continue;
                }
                if self.verify
                    && let Err(why) = message::check(record.subject, record.headers)
                {
                    self.out.malformed.push((entry.seq, why));
                }
                state.messages += 1;
                state.bytes += record.len as u64;
                (state.first_seq, state.first_ns) = (entry.seq, record.time_ns);
                if !record.headers.is_empty() {
                    state.ttls += u64::from(headers::value(record.headers, b"Nats-TTL").is_some());
                    let schedule = headers::value(record.headers, b"Nats-Schedule");
                    state.schedules += u64::from(schedule.is_some());
                }
                if entry.seq + 1 < next {
                    gaps.push((entry.seq + 1, next - 1));
                }
                next = entry.seq;
            }
        }
        self.entries = entries;
        if state.messages == 0 {
            (state.first_seq, state.first_ns) = (state.last_seq.saturating_add(1), 0);
        } else {
            gaps.iter().rev().for_each(|(first, last)| state.deleted.push(*first, *last));
        }
    }

    /// Leaves out sequences that a later block has, too.
    fn drop_overlap(&mut self, block: &Block<'_>, state: &mut BlockState) {
        let Some(next) = self.next_seq else { return };
        let kept = self.entries.partition_point(|entry| entry.seq < next);
        let Some(first) = self.entries.get(kept) else { return };
        let file = layout::block(&self.out.messages_dir, state.index);
        let (seqs, cause) = (Some((first.seq, state.last_seq)), Cause::Overlap);
        self.out.report(file, 0..block.file_len, seqs, cause, Remedy::Quarantine);
        self.entries.truncate(kept);
        let last = self.entries.last();
        let record =
            last.and_then(|last| Record::decode_unverified(&block.records[last.at..]).ok());
        (state.last_seq, state.last_ns) = record.map_or((0, 0), |r| (r.seq, r.time_ns));
    }

    /// Counts a message for its subject, unless the limit per subject removes it.
    fn keep_for_subject(&mut self, record: &Record<'_>, block: u32) -> bool {
        if self.is_subject_full(record) {
            return false;
        }
        self.out.subjects.add_older(record.subject, block, record.seq);
        true
    }

    fn is_subject_full(&self, record: &Record<'_>) -> bool {
        let (subjects, max) = (&self.out.subjects, self.limits.per_subject_max);
        max != u64::MAX && subjects.get(record.subject).is_some_and(|s| s.messages >= max)
    }

    fn report_damage(
        &mut self,
        block: &Block<'_>,
        index: u32,
        is_last: bool,
        unreadable: &[block::Unreadable],
    ) {
        let file = layout::block(&self.out.messages_dir, index);
        for part in unreadable {
            let torn = is_last && block.is_plain && part.until == block.records.len();
            // Offsets in an encrypted block are those of its content, which has the same length.
            let bytes = match block.is_plain {
                true => part.from as u64..part.until as u64,
                false => 0..block.file_len,
            };
            let remedy = if torn { Remedy::Cut } else { Remedy::Quarantine };
            let seqs = self.lost(index, part.from);
            self.out.report(file.clone(), bytes, seqs, part.cause.into(), remedy);
            if let Some(damage) = self.out.damage.last_mut() {
                let is_inside = self.entries.last().is_some_and(|last| last.at > part.from);
                let before = self.entries.iter().rev().find(|entry| entry.at < part.from);
                damage.intact_until = match is_inside && seqs.is_none() {
                    true => u64::MAX,
                    false => before.map_or(0, |entry| entry.seq),
                };
            }
        }
        if let Some(error) = block.error {
            let seqs = self.lost(index, block.records.len());
            let cause = error.into();
            self.out.report(file, 0..block.file_len, seqs, cause, Remedy::Quarantine);
        }
    }

    /// The sequences that may be lost if a block is damaged at `at`, as far as known.
    fn lost(&self, index: u32, at: usize) -> Option<(u64, u64)> {
        let before = self.entries.iter().rev().find(|entry| entry.at < at).map(|entry| entry.seq);
        // The blocks before this one were not scanned yet; `finish` fills in the first sequence.
        let first = before.map_or(0, |seq| seq.saturating_add(1));
        let behind = self.entries.iter().find(|entry| entry.at > at).map(|entry| entry.seq);
        let known = self.index.and_then(|known| known.block(index));
        let known = known.map(|known| known.last_seq.saturating_add(1));
        let next = behind.or(self.next_seq).or(known);
        next.map(|next| (first, next.saturating_sub(1))).filter(|(first, last)| first <= last)
    }

    /// Adds up the totals of all blocks.
    pub(super) fn finish(mut self) {
        if self.follows_empty {
            self.check_gap(0);
        }
        let (out, index) = (self.out, self.index);
        out.blocks.reverse();
        out.removed.reverse();
        out.unexplained.reverse();
        out.malformed.reverse();
        for damage in &mut out.damage {
            // The damage is at the start of a block, so the lost sequences begin after the previous
            // block.
            let index = layout::block_index(&damage.file);
            if let (Some(index), Some((0, last))) = (index, damage.seqs) {
                let before = out.blocks.iter().rfind(|block| block.index < index);
                let first = before.map_or(1, |block| block.last_seq.saturating_add(1));
                damage.seqs = Some((first, last)).filter(|(first, last)| first <= last);
            }
        }
        let mut totals = Totals::default();
        for block in &mut out.blocks {
            totals.messages += block.messages;
            totals.bytes += block.bytes;
            if totals.first_seq == 0 && block.messages > 0 {
                (totals.first_seq, totals.first_ns) = (block.first_seq, block.first_ns);
            }
            if block.last_seq >= totals.last_seq && block.last_seq > 0 {
                (totals.last_seq, totals.last_ns) = (block.last_seq, block.last_ns);
            }
            if block.messages == 0 {
                // An empty block comes after the sequences of the blocks before it.
                (block.last_seq, block.last_ns) = (totals.last_seq, totals.last_ns);
                block.first_seq = totals.last_seq.saturating_add(1);
            }
        }
        let (newest, known) = (self.newest_tombstone.0, totals.last_ns != 0);
        if newest > totals.last_seq || (newest == totals.last_seq && newest > 0 && !known) {
            // The tombstone's message was lost, or erased together with its time. Its sequence
            // stays used: a new message with it would count as deleted.
            (totals.last_seq, totals.last_ns) = self.newest_tombstone;
        }
        if let Some(index) = index.filter(|index| index.totals.last_seq > totals.last_seq) {
            // Sequences never go back.
            let seqs = Some((totals.last_seq + 1, index.totals.last_seq));
            let later = index.blocks.iter().find(|block| block.last_seq > totals.last_seq);
            let file =
                layout::block(&out.messages_dir, later.map_or(index.last_block, |it| it.index));
            (totals.last_seq, totals.last_ns) = (index.totals.last_seq, index.totals.last_ns);
            out.report(file, 0..0, seqs, Cause::Behind, Remedy::Lost);
        }
        if let End::Missing(block, end) = self.end {
            report_missing_end(out, block, end);
        } else if self.lacks_tombstones {
            let (dir, seqs) = (out.messages_dir.clone(), removed_seqs(out));
            out.report(dir, 0..0, seqs, Cause::Removed, Remedy::Remove);
        }
        if totals.messages == 0 && totals.last_seq > 0 {
            totals.first_seq = totals.last_seq.saturating_add(1);
        }
        out.totals = totals;
        let last = out.blocks.last().map(|block| block.index);
        out.blocks.retain(|block| block.messages > 0 || Some(block.index) == last);
    }
}

/// Whether this record was written after the index.
fn is_newer(record: &Record<'_>, index: &Index) -> bool {
    record.seq > index.totals.last_seq || record.kind != Kind::Message && index.holds(record.seq)
}

/// The first and the last message whose tombstone is lost.
fn removed_seqs(out: &Recovered) -> Option<(u64, u64)> {
    Some((out.removed.first()?.0, out.removed.last()?.0))
}

/// Reports that the last block lost its end, unless other damage already explains it.
fn report_missing_end(out: &mut Recovered, block: u32, end: u64) {
    let file = layout::block(&out.messages_dir, block);
    if let seqs @ Some(_) = removed_seqs(out) {
        out.report(file, end..end, seqs, Cause::Removed, Remedy::Remove);
        return;
    }
    let is_told = |damage: &Damage| damage.file == file || matches!(damage.cause, Cause::Behind);
    if !out.damage.iter().any(is_told) {
        let is_there = out.blocks.iter().any(|state| state.index == block);
        let cause = if is_there { Cause::Tail } else { Cause::Missing };
        out.report(file, end..end, None, cause, Remedy::Lost);
    }
}
