//! Finds damaged records in a running store, and puts the messages of another replica in their place. An only
//! copy gives them up instead.
//!
//! A block is mended by one durable replacement of its file, which has all of its sound records and
//! the new ones. Other blocks change only if they have a tombstone for one of the new messages.

use super::super::block;
use super::super::build::{DELETED_MAX, Place};
use super::super::compress::{self, Unpacked};
use super::super::record::{self, EVICTED_NS, Kind, Record, message_len};
use super::super::repair;
use super::super::state::Gaps;
use super::super::subjects::Subjects;
use super::FileStore;
use super::census::Census;
use super::disk::Disk;
use super::message_block::{MessageBlock, Stamp};
use super::remove::Gone;
use crate::base::long_step::{self, BYTES_PER_UNIT};
use crate::base::sorted::SortedMap;
use crate::model::StoreCompression;
use crate::store::digest::fingerprint;
use crate::store::message;
use crate::store::stream::{Inspector, Mended, StoreError, StoredMessage};
use crate::wire::headers;
use std::io;

/// The most sequences without a message that mending adds to a block. A start refuses far more.
const GAP_MAX: u64 = 64 * DELETED_MAX;

/// The readable content of a block.
#[derive(Default)]
struct Salvaged<'a> {
    /// The sound records of the block's messages, by sequence.
    messages: SortedMap<u64, Record<'a>>,
    tombstones: Vec<Stamp>,
    /// The sequence of the first record that is no tombstone.
    begins_at: Option<u64>,
}

/// What the sound records of all blocks add up to.
#[derive(Default)]
struct Survey {
    subjects: Subjects,
    /// The bytes and the sum of the content of each block.
    counts: Vec<(u64, u64)>,
    /// The number of each block with damaged messages, their sequences, and its first sound message.
    damaged: Vec<(u32, Gaps, Option<Stamp>)>,
}

fn len_of(message: &StoredMessage) -> u64 {
    message_len(message.subject().len(), message.headers().len(), message.payload().len()) as u64
}

impl MessageBlock {
    /// Its records, as far as the file can be opened and decompressed.
    fn read_damaged(&mut self, disk: &Disk) -> Result<Vec<u8>, StoreError> {
        let mut records = match self.body.file(disk).and_then(|file| file.read_all()) {
            Ok(content) => content,
            Err(e) => Some(StoreError::Io(e)).filter(|e| !e.is_damage()).map_or(Ok(vec![]), Err)?,
        };
        let mut unpacked = Vec::new();
        if compress::salvage(&records, &mut unpacked) != Unpacked::Plain {
            records = unpacked;
        }
        records.extend_from_slice(self.body.unwritten());
        long_step::count(records.len() / BYTES_PER_UNIT);
        self.lengths.expose_damage(&mut records, &self.hash);
        Ok(records)
    }

    fn salvage<'a>(&self, records: &'a [u8]) -> Salvaged<'a> {
        let (mut found, mut newest) = (Salvaged::default(), 0);
        block::scan(records, &self.hash, |_, record| {
            if record.kind == Kind::Tombstone {
                return found.tombstones.push((record.seq, record.time_ns));
            }
            if record.seq > newest {
                newest = record.seq;
                found.begins_at.get_or_insert(newest);
                let has_lengths = self.parities.as_ref().is_none_or(|it| it.admits(&record));
                if record.kind == Kind::Message && self.holds(newest) && has_lengths {
                    found.messages.insert(newest, record);
                }
            }
        });
        found
    }

    fn held(&self, first: u64) -> impl Iterator<Item = u64> {
        std::iter::successors(self.next_held(first), |seq| self.next_held(seq + 1))
    }

    /// Counts messages as removed without reading them. `first` is the first one that stays.
    fn let_go(&mut self, seqs: &Gaps, first: Option<Stamp>) {
        let Some(first) = first else { return self.remove_all() };
        seqs.ranges().iter().for_each(|(first, last)| self.deleted.insert_range(*first, *last));
        self.deleted.remove_below(first.0);
        (self.first, self.messages) = (first, self.messages.saturating_sub(seqs.len()));
    }

    /// Counts a message that the block does not have. The caller adds its bytes.
    fn hold(&mut self, (seq, time_ns): Stamp) -> Result<(), StoreError> {
        let (after, before) = match self.messages {
            0 => (seq, self.last.0.saturating_add(1)),
            _ if seq < self.first.0 => (seq, self.first.0),
            _ => (self.last.0, seq),
        };
        if before.saturating_sub(after) > GAP_MAX {
            return Err(StoreError::TooLarge);
        }
        if before.saturating_sub(after) > 1 {
            self.deleted.insert_range(after + 1, before - 1);
        }
        self.deleted.remove(seq);
        if self.messages == 0 || seq < self.first.0 {
            self.first = (seq, time_ns);
        }
        self.messages += 1;
        Ok(())
    }
}

impl FileStore {
    /// See [`crate::store::stream::StreamStore::inspect`].
    pub(super) fn inspect_records(
        &mut self,
        (first, last): (u64, u64),
        visit: Inspector<'_>,
    ) -> Result<(), StoreError> {
        let (mut next, mut message) = (self.next_held(first), StoredMessage::default());
        while let Some(seq) = next.filter(|seq| *seq <= last) {
            let at = self.block_of(seq);
            let error = match self.read(seq, &mut message) {
                Ok(_) => {
                    self.blocks[at].add_to_sum(&message);
                    if visit(seq, Some(&message)).is_break() {
                        break;
                    }
                    next = self.next_held(seq + 1);
                    continue;
                }
                Err(error) => error,
            };
            if !error.is_damage() {
                return Err(error);
            }
            // Each further read could search the whole file for its record.
            let records = self.blocks[at].read_damaged(&self.disk)?;
            let sound = self.blocks[at].salvage(&records).messages;
            if sound.len() as u64 == self.blocks[at].messages {
                // The damage is between the messages, and keeps readers from finding them.
                self.writing(|store| store.mend_block(at, &[], &|_| true, &mut Mended::default()))?;
            }
            let block = &self.blocks[at];
            for seq in block.held(seq).take_while(|seq| *seq <= last) {
                let record = sound.get(&seq);
                record.inspect(|r| {
                    message.set_parts(seq, r.time_ns, r.subject, r.headers, r.payload)
                });
                if visit(seq, record.map(|_| &message)).is_break() {
                    return Ok(());
                }
            }
            next = self.next_held(block.last.0.max(seq) + 1);
        }
        Ok(())
    }

    /// See [`crate::store::stream::StreamStore::mend`].
    pub(super) fn mend_records(
        &mut self,
        messages: &[StoredMessage],
        now_ns: i64,
    ) -> Result<Mended, StoreError> {
        let (mut mended, mut rest) = (Mended::default(), messages);
        let absent =
            messages.iter().map(|it| it.seq).filter(|seq| self.next_held(*seq) != Some(*seq));
        let absent = Vec::from_iter(absent);
        let is_needed = |(seq, time_ns): Stamp| match time_ns {
            EVICTED_NS => absent.first().is_none_or(|first| seq < *first),
            _ => absent.binary_search(&seq).is_err(),
        };
        // The files of expiries and schedules would claim to cover the new messages.
        self.drop_derived()?;
        self.manifest().map_or(Ok(()), |manifest| manifest.release_removals())?;
        if self.blocks.is_empty() {
            self.new_block()?;
        }
        while !rest.is_empty() {
            let (at, count) = self.place_of(rest)?;
            self.mend_block(at, &rest[..count], &is_needed, &mut mended)?;
            // Blocks without messages lose their sequences in a restart, and may have records of these.
            let empty = (0..at).rev().take_while(|at| self.blocks[*at].messages == 0).count();
            for at in at - empty..at {
                self.mend_block(at, &[], &is_needed, &mut mended)?;
            }
            rest = &rest[count..];
        }
        if let Some(first) = absent.first() {
            for at in self.block_of(*first)..self.blocks.len() {
                let is_sound = match self.blocks[at].tombstones(&mut self.disk) {
                    Ok(tombstones) => tombstones.into_iter().all(is_needed),
                    Err(error) if error.is_damage() => false,
                    Err(error) => return Err(error),
                };
                if !is_sound {
                    self.mend_block(at, &[], &is_needed, &mut mended)?;
                }
            }
            // A tombstone for all evicted messages may have gone, too.
            self.evicted = true;
            self.persist_evictions()?;
        }
        let is_schedule =
            |it: &&StoredMessage| headers::value(it.headers(), b"Nats-Schedule").is_some();
        if let Some(first) = messages.iter().find(is_schedule).filter(|_| self.schedules.is_some())
        {
            self.read_schedules(first.seq - 1, now_ns)?;
        }
        self.sync_now()?;
        Ok(mended)
    }

    /// The block for the first of these messages, and how many of them belong there. Between two blocks,
    /// the earlier one is filled up, and then the numbers of missing blocks are used again.
    fn place_of(&mut self, messages: &[StoredMessage]) -> Result<(usize, usize), StoreError> {
        let seq = messages[0].seq;
        let at = self.block_of(seq).min(self.blocks.len() - 1);
        let next = &mut self.blocks[at];
        let mut begins_at = if next.messages > 0 { next.first.0 } else { next.last.0 };
        if seq < begins_at {
            let records = next.read_damaged(&self.disk)?;
            begins_at = begins_at.min(next.salvage(&records).begins_at.unwrap_or(u64::MAX));
        }
        let (next_index, end) = (next.index, next.last.0);
        if seq >= begins_at {
            return Ok((at, messages.partition_point(|it| it.seq <= end.max(seq))));
        }
        let between = &messages[..messages.partition_point(|it| it.seq < begins_at)];
        let fitting = |mut len: u64, mut last: u64| {
            let fits = |message: &&StoredMessage| {
                let is_near =
                    message.seq - std::mem::replace(&mut last, message.seq) <= DELETED_MAX;
                len += len_of(message);
                is_near && len <= self.block_len_max
            };
            between.iter().take_while(fits).count()
        };
        let (mut index, mut last) = (0, (0, 0));
        if let Some(earlier) = at.checked_sub(1).map(|at| &self.blocks[at]) {
            (index, last) = (earlier.index, earlier.last);
            if let count @ 1.. =
                fitting(earlier.bytes, if earlier.messages > 0 { last.0 } else { seq })
            {
                return Ok((at - 1, count));
            }
        }
        if index + 1 < next_index {
            let count = fitting(0, seq).max(1);
            let mut block = MessageBlock::create(&self.disk, index + 1, last)?;
            block.close(&self.disk);
            self.blocks.insert(at, block);
            self.dir_unsynced = true;
            return Ok((at, count));
        }
        let is_earlier =
            |message: &StoredMessage| at > 0 && message.seq - last.0 < begins_at - message.seq;
        Ok(match between.partition_point(is_earlier) {
            0 => (at, between.len()),
            count => (at - 1, count),
        })
    }

    /// Replaces the file of a block by its sound messages, the `new` ones, and the tombstones that are needed.
    fn mend_block(
        &mut self,
        at: usize,
        new: &[StoredMessage],
        is_needed: &dyn Fn(Stamp) -> bool,
        mended: &mut Mended,
    ) -> Result<(), StoreError> {
        // The records of removed messages leave, so those that have replaced them must be durable.
        self.sync_now()?;
        self.drop_index()?;
        self.keep_derived(at)?;
        self.explain_gaps(at)?;
        let records = self.blocks[at].read_damaged(&self.disk)?;
        let Salvaged { mut messages, tombstones, .. } = self.blocks[at].salvage(&records);
        let mut bytes = self.blocks[at].bytes;
        for message in new {
            let (subject, headers, payload) =
                (message.subject(), message.headers(), message.payload());
            let (seq, time_ns, len) = (message.seq, message.time_ns, len_of(message) as usize);
            let record = Record {
                kind: Kind::Message,
                seq,
                time_ns,
                subject,
                headers,
                payload,
                len,
                hash: [0; 8],
            };
            let old = messages.insert(seq, record);
            let is_new = !self.blocks[at].holds(seq);
            bytes += if is_new { len as u64 } else { 0 };
            mended.is_miscounted |= old.is_some_and(|old| old.subject != subject)
                || !is_new && self.subjects.find(subject).is_none();
            self.count_mended(at, &record, is_new)?;
        }
        let is_packed =
            self.config.compression == StoreCompression::S2 && at + 1 < self.blocks.len();
        let mut newest = at.checked_sub(1).map_or(0, |at| self.blocks[at].last.0);
        let (block, mut kept, mut sum) = (&mut self.blocks[at], Vec::new(), 0_u64);
        let too_large = |_| StoreError::TooLarge;
        for Record { seq, time_ns, subject, headers, payload, .. } in messages.values() {
            record::append_message(
                &mut kept,
                &block.hash,
                *seq,
                *time_ns,
                subject,
                headers,
                payload,
            )
            .map_err(too_large)?;
            sum = sum.wrapping_add(fingerprint((*seq, *time_ns), subject, headers, payload));
            newest = *seq;
        }
        let mut damaged = Gaps::default();
        block
            .held(0)
            .filter(|seq| !messages.contains_key(seq))
            .for_each(|seq| damaged.push(seq, seq));
        if damaged.is_empty() {
            bytes = kept.len() as u64;
        }
        let added = bytes as i64 - std::mem::replace(&mut block.bytes, bytes) as i64;
        self.totals.bytes = self.totals.bytes.saturating_add_signed(added);
        self.effects.bytes += added;
        if block.last.0 > newest {
            record::append_skipped(&mut kept, &block.hash, block.last.0, block.last.1)
                .map_err(too_large)?;
        }
        for (seq, time_ns) in tombstones.into_iter().filter(|stamp| is_needed(*stamp)) {
            record::append_tombstone(&mut kept, &block.hash, seq, time_ns).map_err(too_large)?;
        }
        if block.body.file(&self.disk).is_err() {
            // The file or its key is gone, and nothing was salvaged.
            block.body.file = Some(self.disk.create_block(block.index)?);
        }
        block.take_mended(&mut self.disk, kept, is_packed, damaged.is_empty().then_some(sum))?;
        mended.damaged = mended.damaged.union(&damaged);
        self.dirty = true;
        self.advance_first_seq();
        Ok(())
    }

    /// Updates all that is known of a mended message, apart from its bytes.
    fn count_mended(
        &mut self,
        at: usize,
        record: &Record<'_>,
        is_new: bool,
    ) -> Result<(), StoreError> {
        let (block, stamp) = (&mut self.blocks[at], (record.seq, record.time_ns));
        let (before, ttl_s) =
            (self.subjects.get(record.subject).copied(), message::ttl_s(record.headers));
        if is_new {
            block.hold(stamp)?;
            block.ttls += u64::from(ttl_s > 0);
            self.subjects.add(record.subject, block.index, record.seq);
            self.totals.messages += 1;
            self.effects.messages += 1;
        }
        if record.seq >= block.last.0 {
            block.last = stamp;
        }
        if record.seq == block.first.0 {
            block.first = stamp;
        }
        if let Some((before, id)) = before.zip(self.subjects.find(record.subject)) {
            // Searches have passed over the message.
            let state = self.subjects.state_mut(id);
            (state.first_block, state.first_seq) = (before.first_block.min(block.index), 0);
            (state.last_block, state.last_seq) = (before.last_block.max(block.index), 0);
        }
        if ttl_s > 0 && self.config.allow_msg_ttl {
            self.expiries.add(record.seq, message::expiry_ns(record.time_ns, ttl_s));
        }
        self.aged_seq = self.aged_seq.min(record.seq);
        Ok(())
    }

    /// See [`crate::store::stream::StreamStore::recount`].
    pub(super) fn recount_records(&mut self) -> Result<(), StoreError> {
        let survey = self.survey()?;
        if survey.damaged.is_empty() {
            self.take_counts(survey.subjects, survey.counts);
        }
        Ok(())
    }

    /// See [`crate::store::stream::StreamStore::give_up_damaged`].
    pub(super) fn give_up_records(&mut self) -> Result<Gaps, StoreError> {
        // A block is written twice: as the copy that is kept, and without its damage.
        let longest = self.blocks.iter().map(MessageBlock::len).max().unwrap_or(0);
        if !self.disk.env.space().has_room_for(2 * longest) {
            return Ok(Gaps::default());
        }
        self.sync_now()?;
        let (Survey { subjects, counts, damaged }, mut all) = (self.survey()?, Gaps::default());
        damaged.iter().for_each(|(_, seqs, _)| all = all.union(seqs));
        if all.is_empty() {
            return Ok(all);
        }
        damaged.iter().try_for_each(|(index, ..)| self.keep_copy(*index))?;
        let bytes = self.totals.bytes.saturating_sub(counts.iter().map(|(bytes, _)| bytes).sum());
        self.manifest().map_or(Ok(()), |it| it.add_lost(&all, (all.len(), bytes)))?;
        // Their room must not bring evicted messages back.
        self.persist_evictions()?;
        self.drop_index()?;
        self.subject.clear();
        let mut places = Vec::new();
        for (index, seqs, first) in damaged {
            let at = self.blocks.partition_point(|block| block.index < index);
            self.blocks[at].let_go(&seqs, first);
            for seq in seqs.iter() {
                self.forget(Gone { block: index, seq, len: 0, time_ns: 0, ttl_s: 0 });
            }
            places.push(at);
        }
        self.take_counts(subjects, counts);
        self.advance_first_seq();
        for at in places {
            let was_open = self.blocks[at].is_open();
            self.mend_block(at, &[], &|_| true, &mut Mended::default())?;
            if was_open {
                // Its key may be what is lost.
                self.blocks[at].check_open(&self.disk)?;
            }
        }
        self.spent = true;
        self.sync_now()?;
        Ok(all)
    }

    /// Keeps a block as `<N>.blk.damaged`, unless its file is missing.
    fn keep_copy(&self, index: u32) -> io::Result<()> {
        let (env, keys) = (&self.disk.env, self.disk.keys.as_deref());
        let entropy = &mut |buf: &mut [u8]| env.entropy(buf);
        match repair::keep_copy(&mut Place { fs: env.fs(), dir: &self.dir, keys, entropy }, index) {
            Err(e) if !e.is_not_found() => Err(super::disk::to_io(e)),
            _ => Ok(()),
        }
    }

    fn survey(&mut self) -> Result<Survey, StoreError> {
        let mut survey = Survey::default();
        for block in &mut self.blocks {
            let (records, mut bytes, mut sum) = (block.read_damaged(&self.disk)?, 0, 0_u64);
            let sound = block.salvage(&records).messages;
            if sound.len() as u64 != block.messages {
                let mut seqs = Gaps::default();
                let damaged = block.held(0).filter(|seq| !sound.contains_key(seq));
                damaged.for_each(|seq| seqs.push(seq, seq));
                let first = sound.values().next().map(|it| (it.seq, it.time_ns));
                survey.damaged.push((block.index, seqs, first));
            }
            for it in sound.values() {
                survey.subjects.add(it.subject, block.index, it.seq);
                bytes += it.len as u64;
                sum = sum.wrapping_add(fingerprint(
                    (it.seq, it.time_ns),
                    it.subject,
                    it.headers,
                    it.payload,
                ));
            }
            survey.counts.push((bytes, sum));
        }
        Ok(survey)
    }

    fn take_counts(&mut self, subjects: Subjects, counts: Vec<(u64, u64)>) {
        for (block, (bytes, sum)) in self.blocks.iter_mut().zip(counts) {
            (block.bytes, block.sum, block.unsummed) = (bytes, sum, None);
            block.census = Census::default();
            block.postings.clear();
        }
        let bytes = self.blocks.iter().map(|block| block.bytes).sum::<u64>();
        self.effects.bytes +=
            bytes as i64 - std::mem::replace(&mut self.totals.bytes, bytes) as i64;
        (self.subjects, self.dirty) = (subjects, true);
        self.epoch += 1;
    }
}
