//! A block of a running store: its counts, its buffered records, and the record offsets.

use super::super::block;
use super::super::hash::{HASH_LEN, KeyedHash};
use super::super::lengths::{self, LengthSums, Parities};
use super::super::record::{
    self, EMPTY_LEN, Header, Kind, Record, append_message, append_skipped, append_tombstone,
};
use super::super::state::{BlockState, Gaps};
use super::super::subjects::Subjects;
use super::body::Body;
use super::census::Census;
use super::disk::Disk;
use super::places::Places;
use super::postings::Postings;
use super::window::Part;
use crate::base::Mono;
use crate::base::cache::Cached;
use crate::base::fs::File;
use crate::base::long_step::{self, BYTES_PER_UNIT};
use crate::ds::seq_set::SeqSet;
use crate::store::digest::fingerprint;
use crate::store::stream::{NewMessage, StoreError, StoredMessage};
use std::io;
use std::sync::Arc;

/// Sequence and time of a message, tombstone or skipped record.
pub(super) type Stamp = (u64, i64);

/// A block of a running store. Sequences and times are the same as in [`BlockState`].
pub(super) struct MessageBlock {
    pub index: u32,
    pub messages: u64,
    pub bytes: u64,
    pub first: Stamp,
    pub last: Stamp,
    /// The last record that was written.
    pub flushed: Stamp,
    pub deleted: SeqSet,
    pub ttls: u64,
    pub schedules: u64,
    /// Whether the file has writes that are not synced yet.
    pub unsynced: bool,
    /// Whether rewriting the block would not make it smaller.
    pub compact: bool,
    /// The length of all earlier blocks when `compact` was last doubted.
    pub doubted_at: u64,
    /// Its length when it was last found empty, but kept for its tombstones.
    pub kept_at: u64,
    /// When the records of removed messages have to leave the file; see [`super::sweep`].
    pub sweep_at: Option<Mono>,
    /// Whether an erased message may be among them.
    pub is_erased: bool,
    /// The store's count of reads when the block was last read.
    pub used: u64,
    pub hash: KeyedHash,
    pub body: Body,
    places: Places,
    /// Its messages by subject, loaded only while searches need them.
    pub postings: Cached<Postings>,
    pub census: Census,
    /// How many tombstones it has, if that is known.
    tombstones: Option<u64>,
    /// The checksums for the lengths in its records, as far as they are known.
    pub lengths: LengthSums,
    /// Their totals, as the next start would find them.
    pub saved_lengths: [u64; 4],
    /// Whether the file was compared with its checksums.
    is_checked: bool,
    /// Known once that was done.
    pub parities: Option<Parities>,
    /// The wrapping sum of the fingerprints of its messages, without those from `unsummed` on.
    pub sum: u64,
    pub unsummed: Option<u64>,
}

impl MessageBlock {
    /// Creates a new last block; `last` is the stream's last sequence so far.
    pub fn create(disk: &Disk, index: u32, last: Stamp) -> io::Result<Self> {
        let mut block = Self::empty(disk, index, last, 0);
        block.body.file = Some(disk.create_block(index)?);
        Ok(block)
    }

    /// Durably replaces an unencrypted block with one that has nothing but the last sequence.
    pub fn emptied(&self, disk: &mut Disk, last: Stamp) -> Result<Self, StoreError> {
        let mut record = Vec::new();
        append_tombstone(&mut record, &self.hash, last.0, last.1)
            .map_err(|_| StoreError::TooLarge)?;
        let block = Self::empty(disk, self.index, last, record.len() as u64);
        disk.replace_block(self.index, None, record)?;
        Ok(block)
    }

    /// A last block without messages, whose file has `written` bytes of tombstones.
    fn empty(disk: &Disk, index: u32, last: Stamp, written: u64) -> Self {
        let state = BlockState {
            index,
            first_seq: last.0.saturating_add(1),
            last_seq: last.0,
            last_ns: last.1,
            ..BlockState::default()
        };
        let mut block = Self::recovered(disk, &state, written, false);
        block.places = Places::empty();
        block.body.open = true;
        (block.lengths.last_seq, block.is_checked) = (last.0, true);
        block.parities = Some(Parities::default());
        (block.census, block.tombstones) = (Census::empty(), Some(written / EMPTY_LEN as u64));
        block
    }

    /// An existing block, with a file of `written` bytes.
    pub fn recovered(disk: &Disk, state: &BlockState, written: u64, packed: bool) -> Self {
        let deleted = state.deleted.to_set();
        Self {
            index: state.index,
            kept_at: 0,
            messages: state.messages,
            bytes: state.bytes,
            first: (state.first_seq, state.first_ns),
            last: (state.last_seq, state.last_ns),
            flushed: (state.last_seq, state.last_ns),
            deleted,
            ttls: state.ttls,
            schedules: state.schedules,
            unsynced: false,
            compact: false,
            doubted_at: u64::MAX,
            sweep_at: None,
            is_erased: false,
            used: 0,
            hash: KeyedHash::for_block(&disk.stream, state.index),
            body: Body::new(state.index, written, packed),
            places: Places::default(),
            postings: Cached::default(),
            census: Census::default(),
            tombstones: None,
            lengths: LengthSums::default(),
            saved_lengths: [0; 4],
            is_checked: false,
            parities: None,
            sum: 0,
            unsummed: Some(0),
        }
    }

    /// The state that the index stores.
    pub fn state(&self) -> BlockState {
        let mut deleted = Gaps::default();
        self.deleted.runs().for_each(|(first, last)| deleted.push(first, last));
        BlockState {
            index: self.index,
            messages: self.messages,
            bytes: self.bytes,
            first_seq: self.first.0,
            first_ns: self.first.1,
            last_seq: self.last.0,
            last_ns: self.last.1,
            deleted,
            ttls: self.ttls,
            schedules: self.schedules,
        }
    }

    /// Whether the block has message `seq`.
    pub fn holds(&self, seq: u64) -> bool {
        self.messages > 0
            && (self.first.0..=self.last.0).contains(&seq)
            && !self.deleted.contains(seq)
    }

    /// Its first message from `seq` on.
    pub fn next_held(&self, seq: u64) -> Option<u64> {
        let seq = seq.max(self.first.0);
        if self.messages == 0 || seq > self.last.0 {
            return None;
        }
        self.deleted.absent_from(seq).filter(|seq| *seq <= self.last.0)
    }

    /// Its last message up to `seq`.
    pub fn prev_held(&self, seq: u64) -> Option<u64> {
        let seq = seq.min(self.last.0);
        if self.messages == 0 || seq < self.first.0 {
            return None;
        }
        self.deleted.absent_to(seq).filter(|seq| *seq >= self.first.0)
    }

    /// Length of its records or, if it is compressed, of its file, including buffered records.
    pub fn len(&self) -> u64 {
        self.body.len()
    }

    /// Number of buffered bytes.
    pub fn pending(&self) -> u64 {
        self.body.len() - self.body.written
    }

    /// Whether records can be appended to the file as it is.
    pub fn is_open(&self) -> bool {
        self.body.open
    }

    /// Checks whether records can be appended to the file.
    pub fn check_open(&mut self, disk: &Disk) -> io::Result<()> {
        let encrypted = disk.keys.is_some();
        let key = &self.body.file(disk)?.key;
        let right = key.as_ref().map_or(!encrypted, |key| encrypted && key.is_current());
        self.body.open = right && !self.body.packed;
        Ok(())
    }

    /// Appends a message; returns the length of its record. Only a store with replicas `sums` its content.
    pub fn append_message(
        &mut self,
        new: &NewMessage<'_>,
        (seq, time_ns): Stamp,
        sums: bool,
    ) -> Result<u64, StoreError> {
        let at = self.len();
        let NewMessage { subject, headers, payload, .. } = *new;
        let hash = append_message(
            &mut self.body.tail,
            &self.hash,
            seq,
            time_ns,
            subject,
            headers,
            payload,
        )
        .map_err(|_| StoreError::TooLarge)?;
        if self.has_all_lengths() {
            self.lengths.add(hash, subject.len(), headers.len());
            self.lengths.last_seq = seq;
        }
        self.parities.iter_mut().for_each(|parities| parities.add(seq, subject, headers));
        if self.messages == 0 {
            (self.sum, self.unsummed) = (0, None);
        }
        match self.unsummed {
            None if sums => {
                self.sum =
                    self.sum.wrapping_add(fingerprint((seq, time_ns), subject, headers, payload));
            }
            first => self.unsummed = Some(first.map_or(seq, |first| first.min(seq))),
        }
        if self.messages == 0 {
            self.first = (seq, time_ns);
            self.deleted.clear();
        } else {
            // Mark the gap as deleted: its sequences were used up without a record.
            if seq > self.last.0 + 1 {
                self.deleted.insert_range(self.last.0 + 1, seq - 1);
            }
        }
        let len = self.len() - at;
        self.places.push(seq, at, len);
        self.messages += 1;
        self.bytes += len;
        self.last = (seq, time_ns);
        Ok(len)
    }

    /// Appends a skipped record for a sequence without a message.
    pub fn append_skipped(&mut self, seq: u64, time_ns: i64) -> Result<(), StoreError> {
        append_skipped(&mut self.body.tail, &self.hash, seq, time_ns)
            .map_err(|_| StoreError::SequenceMismatch)?;
        if self.has_all_lengths() {
            self.lengths.last_seq = seq;
        }
        if self.messages > 0 {
            self.deleted.insert_range(self.last.0 + 1, seq);
        } else {
            self.first = (seq.saturating_add(1), 0);
        }
        self.last = (seq, time_ns);
        Ok(())
    }

    /// Appends a tombstone for message `seq`, in this block or an earlier one.
    pub fn append_tombstone(&mut self, (seq, time_ns): Stamp) -> Result<(), StoreError> {
        self.tombstones = self.tombstones.map(|count| count + 1);
        append_tombstone(&mut self.body.tail, &self.hash, seq, time_ns)
            .map_err(|_| StoreError::TooLarge)?;
        Ok(())
    }

    /// Writes the buffered records.
    pub fn flush(&mut self, disk: &mut Disk) -> io::Result<()> {
        self.unsynced |= self.body.flush(disk)?;
        self.flushed = self.last;
        Ok(())
    }

    /// Drops the buffered records. The caller has already removed their messages.
    pub fn discard_unwritten(&mut self) {
        self.body.discard_unwritten();
        self.end_at(self.flushed);
        self.is_checked = false;
    }

    /// Whether the checksums for lengths cover all its messages, so that they can cover the next.
    pub fn has_all_lengths(&self) -> bool {
        self.lengths.last_seq == self.last.0
    }

    /// Compares the lengths in its records with their checksums, once. If they are sound, the checksums
    /// cover all records from then on.
    #[inline]
    pub fn check_lengths(&mut self, disk: &Disk) {
        if !self.is_checked {
            self.read_lengths(disk);
        }
    }

    #[cold]
    fn read_lengths(&mut self, disk: &Disk) {
        // Whoever needs a record of an unreadable file gets that error.
        self.is_checked = true;
        let Ok(mut records) = self.body.read_all(disk) else { return };
        records.extend_from_slice(self.body.unwritten());
        long_step::count(records.len() / BYTES_PER_UNIT);
        let damaged = self.lengths.find_damage(&records, &self.hash);
        if damaged.is_empty() {
            self.lengths = LengthSums::of(&records, self.last.0);
        }
        self.parities = Some(Parities::of(&records, &self.hash, &damaged));
    }

    /// The wrapping sum of the fingerprints of its messages, if it covers all.
    pub fn content_sum(&self) -> Option<u64> {
        let is_whole = self.unsummed.and_then(|first| self.next_held(first)).is_none();
        is_whole.then_some(if self.messages == 0 { 0 } else { self.sum })
    }

    /// Adds a message that was read to that sum, if it is the next one that the sum lacks.
    pub fn add_to_sum(&mut self, message: &StoredMessage) {
        if self.unsummed.and_then(|first| self.next_held(first)) == Some(message.seq) {
            self.sum = self.sum.wrapping_add(message.fingerprint());
            self.unsummed = self.next_held(message.seq + 1);
        }
    }

    fn take_from_sum(&mut self, disk: &mut Disk, seq: u64) {
        match self.peek(disk, seq) {
            Ok(Some(it)) => {
                let own = fingerprint((seq, it.time_ns), it.subject, it.headers, it.payload);
                self.sum = self.sum.wrapping_sub(own);
            }
            _ => (self.sum, self.unsummed) = (0, Some(0)),
        }
    }

    /// Replaces the file by `records` that are all sound. Their `sum` is known if each message has one.
    pub fn take_mended(
        &mut self,
        disk: &mut Disk,
        records: Vec<u8>,
        packed: bool,
        sum: Option<u64>,
    ) -> Result<(), StoreError> {
        (self.sum, self.unsummed) = sum.map_or((0, Some(0)), |sum| (sum, None));
        (self.parities, self.is_checked) = (Some(Parities::of(&records, &self.hash, &[])), true);
        (self.census, self.tombstones, self.flushed) = (Census::default(), None, self.last);
        self.replace(disk, records, packed)?;
        self.forget(disk);
        Ok(())
    }

    /// Closes the block for appending and frees the write buffer. Flush first.
    pub fn close(&mut self, disk: &Disk) {
        self.body.open = false;
        self.body.free_tail();
        self.places.close(disk);
    }

    /// See [`Body::reuse_tail`].
    pub fn reuse_tail(&mut self) {
        self.body.reuse_tail();
    }

    /// Frees a write buffer that has grown, if it is flushed.
    pub fn shrink(&mut self) {
        self.body.shrink();
    }

    /// The file, if it must be synced.
    pub fn take_unsynced(&mut self, disk: &Disk) -> io::Result<Option<Arc<dyn File>>> {
        if !self.unsynced {
            return Ok(None);
        }
        let file = self.body.file(disk)?.file.clone();
        self.unsynced = false;
        Ok(Some(file))
    }

    /// The file, if it is open.
    pub fn open_file(&self) -> Option<Arc<dyn File>> {
        self.body.file.as_ref().map(|open| open.file.clone())
    }

    /// Makes the written records durable.
    pub fn sync(&mut self, disk: &Disk) -> io::Result<()> {
        self.body.file(disk)?.file.sync_data()?;
        self.unsynced = false;
        Ok(())
    }

    /// Closes the file, and drops the records that were read.
    pub fn release(&mut self, disk: &mut Disk) {
        self.body.release();
        disk.window.forget(self.index);
    }

    /// Drops all that was learned from the records.
    pub fn forget(&mut self, disk: &mut Disk) {
        self.places = Places::default();
        self.postings.clear();
        self.release(disk);
    }

    /// Reads and verifies message `seq`; `None` if the block does not have it.
    /// The stream's `subjects` tell whether its lengths have to be checked.
    pub fn message<'a>(
        &'a mut self,
        disk: &'a mut Disk,
        subjects: &Subjects,
        seq: u64,
    ) -> Result<Option<Record<'a>>, StoreError> {
        if !self.is_checked && self.lengths.cover_any() {
            let mut is_suspect = false;
            self.record(disk, seq, |bytes, _, _| {
                let record = Record::decode_unverified(bytes).ok()?;
                is_suspect = lengths::is_suspect(bytes, &record, subjects);
                Some(record)
            })?;
            if is_suspect {
                self.check_lengths(disk);
            }
        }
        self.record(disk, seq, |bytes, hash, parities| {
            Record::decode(bytes, hash)
                .ok()
                .filter(|record| parities.is_none_or(|it| it.admits(record)))
        })
    }

    /// Like [`MessageBlock::message`], but does not verify the hash. For counting and searching.
    pub fn peek<'a>(
        &'a mut self,
        disk: &'a mut Disk,
        seq: u64,
    ) -> Result<Option<Record<'a>>, StoreError> {
        self.record(disk, seq, |bytes, _, _| Record::decode_unverified(bytes).ok())
    }

    fn record<'a>(
        &'a mut self,
        disk: &'a mut Disk,
        seq: u64,
        decode: impl FnOnce(&'a [u8], &KeyedHash, Option<&Parities>) -> Option<Record<'a>>,
    ) -> Result<Option<Record<'a>>, StoreError> {
        if !self.holds(seq) {
            return Ok(None);
        }
        let at = self.place(disk, seq)?.ok_or(StoreError::BadMessage(seq))?;
        let bytes = self.body.read(disk, at, Part::Whole)?;
        long_step::count(1 + bytes.len() / BYTES_PER_UNIT);
        let record =
            decode(bytes, &self.hash, self.parities.as_ref()).filter(|record| record.seq == seq);
        record.map(Some).ok_or(StoreError::BadMessage(seq))
    }

    /// The time of message `seq`.
    pub fn time_of(&mut self, disk: &mut Disk, seq: u64) -> Result<i64, StoreError> {
        if seq == self.first.0 && self.messages > 0 {
            return Ok(self.first.1);
        }
        let at = self.place(disk, seq)?.ok_or(StoreError::BadMessage(seq))?;
        let bytes = self.body.read(disk, at, Part::Header)?;
        let header = Header::decode(bytes).map_err(|_| StoreError::BadMessage(seq))?;
        Ok(header.time_ns)
    }

    /// Whether the file has a record of message `seq`, deleted or not.
    pub fn has_record(&mut self, disk: &mut Disk, seq: u64) -> Result<bool, StoreError> {
        Ok(self.places.has(&mut self.body, disk, seq)?)
    }

    /// Whether the file may have more than the block's messages.
    pub fn may_have_removed(&self) -> bool {
        self.body.packed || self.len() != self.bytes
    }

    /// Whether the file has the record of a removed message.
    pub fn has_removed(&mut self, disk: &mut Disk) -> io::Result<bool> {
        let mut records = 0;
        if self.may_have_removed() && self.body.records_len(disk)? != self.bytes {
            self.body.scan(disk, |_, header| records += u64::from(header.kind == Kind::Message))?;
        }
        Ok(records > self.messages)
    }

    /// All tombstones of the block.
    pub fn tombstones(&mut self, disk: &mut Disk) -> Result<Vec<Stamp>, StoreError> {
        let mut found = Vec::new();
        if self.tombstones == Some(0) {
            return Ok(found);
        }
        self.body.scan(disk, |_, header| {
            if header.kind == Kind::Tombstone {
                found.push((header.seq, header.time_ns));
            }
        })?;
        self.tombstones = Some(found.len() as u64);
        Ok(found)
    }

    /// The most that a rewrite keeps: its messages and tombstones, bytes.
    pub fn kept_len(&mut self, disk: &mut Disk) -> u64 {
        let count = self.tombstones.or_else(|| Some(self.tombstones(disk).ok()?.len() as u64));
        count.map_or(self.len(), |count| self.len().min(self.bytes + count * EMPTY_LEN as u64))
    }

    /// Counts message `seq` of `len` bytes as removed.
    pub fn remove(&mut self, disk: &mut Disk, seq: u64, len: u64) -> Result<(), StoreError> {
        if self.messages > 1 && self.unsummed.is_none_or(|first| seq < first) {
            self.take_from_sum(disk, seq);
        }
        self.messages = self.messages.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(len);
        self.compact = false;
        if self.messages == 0 {
            self.first = (self.last.0.saturating_add(1), 0);
            self.deleted.clear();
            return Ok(());
        }
        if seq != self.first.0 {
            self.deleted.insert(seq);
            return Ok(());
        }
        let mut next = seq.saturating_add(1);
        if self.deleted.contains(next) {
            next = self.deleted.absent_from(next).unwrap_or(u64::MAX);
            self.deleted.remove_below(next);
        }
        self.first = (next, 0);
        if let Some(at) = self.place(disk, next)? {
            let bytes = self.body.read(disk, at, Part::Header)?;
            self.first.1 = Header::decode(bytes).map_or(0, |header| header.time_ns);
        }
        Ok(())
    }

    /// Counts all messages as removed.
    pub fn remove_all(&mut self) {
        (self.messages, self.bytes, self.compact) = (0, 0, false);
        self.first = (self.last.0.saturating_add(1), 0);
        self.deleted.clear();
    }

    /// Overwrites the record of message `seq` with random bytes and rewrites the file.
    pub fn erase(&mut self, disk: &mut Disk, seq: u64) -> Result<(), StoreError> {
        let at = self.place(disk, seq)?.ok_or(StoreError::BadMessage(seq))?;
        self.flush(disk)?;
        let record = self.body.read(disk, at, Part::Whole)?;
        let len = Header::decode(record).map_err(|_| StoreError::BadMessage(seq))?.len;
        let mut record = record.get(..len).ok_or(StoreError::BadMessage(seq))?.to_vec();
        if let Ok(old) = Record::decode_unverified(&record)
            && seq <= self.lengths.last_seq
        {
            self.lengths.remove(&old);
        }
        let mut noise = vec![0; len - EMPTY_LEN];
        disk.env.entropy(&mut noise);
        record::erase(&mut record, &self.hash, seq, &noise);
        self.body.patch(disk, at, record)?;
        self.unsynced = false;
        self.places.erase(disk, seq);
        Ok(())
    }

    /// Compresses the file. No records can be appended afterwards.
    pub fn pack(&mut self, disk: &mut Disk) -> Result<(), StoreError> {
        if self.body.packed {
            return Ok(());
        }
        let records = self.records(disk)?;
        self.replace(disk, records, true)
    }

    /// Rewrites the file with the remaining messages, the tombstones that `keeps` selects, and the
    /// tombstones in `more`. The block then ends at `last` (with a skipped record if that sequence
    /// has no message) or, without `last`, at its last message.
    pub fn rewrite(
        &mut self,
        disk: &mut Disk,
        last: Option<Stamp>,
        more: &[Stamp],
        packed: bool,
        keeps: impl Fn(u64) -> bool,
    ) -> Result<(), StoreError> {
        let records = self.records(disk)?;
        let (mut kept, mut parts) = (Vec::with_capacity(records.len() / 2), Vec::new());
        let mut intact = SeqSet::new();
        let damaged = block::scan(&records, &self.hash, |at, record| {
            parts.push((at, at + record.len));
            if record.kind == Kind::Message {
                intact.insert(record.seq);
            }
        });
        // A damaged message stays, so that readers go on reporting it, unless it poses as another.
        let is_own =
            |at: usize| Header::decode(&records[at..]).is_ok_and(|it| !intact.contains(it.seq));
        parts.extend(damaged.iter().filter(|it| is_own(it.from)).map(|it| (it.from, it.until)));
        parts.sort_unstable();
        let mut newest = (0, 0);
        let until = last.map_or(u64::MAX, |(seq, _)| seq);
        for bytes in parts.into_iter().map(|(from, until)| &records[from..until]) {
            let Ok(record) = Record::decode_unverified(bytes) else { continue };
            let keep = match record.kind {
                Kind::Message => {
                    record.seq > newest.0 && record.seq <= until && self.holds(record.seq)
                }
                Kind::Tombstone => record.seq <= until && keeps(record.seq),
                Kind::Erased => false,
            };
            if keep {
                kept.extend_from_slice(bytes);
            }
            if keep && record.kind == Kind::Message {
                newest = (record.seq, record.time_ns);
            }
        }
        self.tombstones = self.tombstones.filter(|count| *count == 0 && more.is_empty());
        for (seq, time_ns) in more {
            append_tombstone(&mut kept, &self.hash, *seq, *time_ns)
                .map_err(|_| StoreError::TooLarge)?;
        }
        if let Some((seq, time_ns)) = last.filter(|(seq, _)| *seq > newest.0) {
            append_skipped(&mut kept, &self.hash, seq, time_ns)
                .map_err(|_| StoreError::TooLarge)?;
        }
        self.forget(disk);
        self.replace(disk, kept, packed)?;
        (self.sweep_at, self.is_erased) = (None, false);
        if last.is_none() && self.messages > 0 {
            self.end_at(newest);
        }
        Ok(())
    }

    /// Sets the block's last sequence, once all later messages are removed.
    pub fn end_at(&mut self, last: Stamp) {
        if self.messages == 0 {
            self.first = (last.0.saturating_add(1), 0);
            self.deleted.clear();
        } else {
            (self.last.0.saturating_add(1)..=last.0).for_each(|seq| _ = self.deleted.insert(seq));
            let beyond: Vec<u64> = self.deleted.iter_from(last.0.saturating_add(1)).collect();
            beyond.into_iter().for_each(|seq| _ = self.deleted.remove(seq));
        }
        if self.has_all_lengths() {
            self.lengths.last_seq = last.0;
        }
        (self.last, self.flushed) = (last, last);
    }

    /// Replaces the file. Keeps the indexes, so the caller drops them if records move.
    fn replace(
        &mut self,
        disk: &mut Disk,
        records: Vec<u8>,
        packed: bool,
    ) -> Result<(), StoreError> {
        self.unsynced = false;
        // Records with wrong lengths fail their own hash by now.
        self.lengths = LengthSums::of(&records, self.last.0);
        Ok(self.body.replace(disk, records, packed)?)
    }

    /// All records, including buffered ones. Those with wrong lengths fail their hash.
    pub fn records(&mut self, disk: &mut Disk) -> Result<Vec<u8>, StoreError> {
        self.flush(disk)?;
        let mut records = self.body.read_all(disk)?;
        self.lengths.expose_damage(&mut records, &self.hash);
        Ok(records)
    }

    /// Visits the intact records of messages, removed ones too.
    pub fn for_each_message_record(
        &mut self,
        disk: &mut Disk,
        mut visit: impl FnMut(Record<'_>),
    ) -> Result<(), StoreError> {
        block::scan(&self.records(disk)?, &self.hash, |_, record| {
            if record.kind == Kind::Message {
                visit(record);
            }
        });
        Ok(())
    }

    /// The hash of the last record.
    pub fn last_hash(&mut self, disk: &Disk) -> Result<[u8; HASH_LEN], StoreError> {
        Ok(self.body.last_hash(disk)?)
    }

    /// The offset of message `seq`, if the block has it.
    fn place(&mut self, disk: &mut Disk, seq: u64) -> io::Result<Option<u64>> {
        let found = self.places.find((&mut self.body, disk), seq, seq == self.first.0)?;
        if found.is_some() || !self.holds(seq) || self.places.is_verified() {
            return Ok(found);
        }
        let mut records = self.body.read_all(disk)?;
        records.extend_from_slice(self.body.unwritten());
        self.places.verify(disk, &records, &self.hash, self.body.open);
        self.places.find((&mut self.body, disk), seq, false)
    }
}
