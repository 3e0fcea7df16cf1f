//! Finds the record of a message in its block.
//!
//! The index of a block marks one record in about every 4 KiB, and so takes 0.3 % of the block's
//! length. One read from a mark has all records up to the next one. A reader that goes forward needs
//! no index.

use super::super::block;
use super::super::hash::KeyedHash;
use super::super::record::{Header, Kind};
use super::body::Body;
use super::disk::Disk;
use super::window::{Part, WINDOW_MIN};
use crate::base::cache::Cached;
use crate::ds::seq_set::{NODE_BITS, SeqSet};
use std::io;

/// The messages after a mark end within this many bytes of it.
const SPAN: u64 = WINDOW_MIN as u64;
/// A message this close after the one found last is first searched for from there.
const NEAR: u64 = 8;

/// Where the records of a block's messages are.
#[derive(Default)]
pub(super) struct Places {
    /// The index while the block grows. The cache gets it afterwards.
    growing: Option<Marks>,
    cached: Cached<Marks>,
    recent: Option<Found>,
}

#[derive(Clone, Copy)]
struct Found {
    seq: u64,
    at: u64,
    end: u64,
}

impl Places {
    /// The places of a block without records.
    pub fn empty() -> Self {
        Self { growing: Some(Marks::default()), ..Self::default() }
    }

    /// Notes a message that was appended.
    pub fn push(&mut self, seq: u64, at: u64, len: u64) {
        match &mut self.growing {
            Some(marks) => marks.push(seq, at, len),
            None => self.cached.clear(),
        }
    }

    /// Notes that the record of message `seq` was overwritten with one of the same length.
    pub fn erase(&mut self, disk: &Disk, seq: u64) {
        self.recent = None;
        let is_growing = self.growing.is_some();
        if let Some(mut marks) = self.growing.take().or_else(|| self.cached.take()) {
            marks.sparse().remove(seq);
            self.keep(disk, marks, is_growing);
        }
    }

    /// Notes that the block no longer grows.
    pub fn close(&mut self, disk: &Disk) {
        if let Some(marks) = self.growing.take() {
            self.keep(disk, marks, false);
        }
    }

    /// The offset of the record of message `seq`. `is_first` says that it may begin the block.
    pub fn find(
        &mut self,
        (body, disk): (&mut Body, &mut Disk),
        seq: u64,
        is_first: bool,
    ) -> io::Result<Option<u64>> {
        if let Some(recent) = self.recent {
            if recent.seq == seq {
                return Ok(Some(recent.at));
            }
            if seq.wrapping_sub(recent.seq) <= NEAR
                && let Some(at) = self.walk(body, disk, recent.end, seq)?
            {
                return Ok(Some(at));
            }
        }
        if is_first
            && self.known(|_| ()).is_none()
            && let Some(at) = self.walk(body, disk, 0, seq)?
        {
            return Ok(Some(at));
        }
        match self.ask(body, disk, |marks| marks.before(seq))? {
            Some(from) => self.walk(body, disk, from, seq),
            None => Ok(None),
        }
    }

    /// Whether the index is known to be made of verified records.
    pub fn is_verified(&self) -> bool {
        self.known(|marks| marks.is_verified) == Some(true)
    }

    /// Makes the index anew from those `records` whose hash is right. An index that is made of
    /// headers alone ends at a damaged one, even if its message was removed long ago.
    pub fn verify(&mut self, disk: &Disk, records: &[u8], hash: &KeyedHash, is_growing: bool) {
        let (mut marks, mut end) = (Marks { is_verified: true, ..Marks::default() }, 0);
        block::scan(records, hash, |at, record| {
            marks.follows_damage |= at != end;
            end = at + record.len;
            if record.kind == Kind::Message {
                marks.push(record.seq, at as u64, record.len as u64);
            }
        });
        marks.follows_damage |= end != records.len();
        *self = Self::default();
        self.keep(disk, marks, is_growing);
    }

    /// Whether the block has a record of message `seq`.
    pub fn has(&mut self, body: &mut Body, disk: &mut Disk, seq: u64) -> io::Result<bool> {
        self.ask(body, disk, |marks| marks.has(seq))
    }

    /// Searches the records that begin within [`SPAN`] of `from`.
    fn walk(
        &mut self,
        body: &mut Body,
        disk: &mut Disk,
        from: u64,
        seq: u64,
    ) -> io::Result<Option<u64>> {
        let mut at = from;
        while at < from + SPAN {
            let Ok(header) = Header::decode(body.read(disk, at, Part::Header)?) else { break };
            let end = at + header.len as u64;
            if header.kind == Kind::Message && header.seq > seq {
                break;
            }
            if header.kind == Kind::Message && header.seq == seq {
                self.recent = Some(Found { seq, at, end });
                return Ok(Some(at));
            }
            at = end;
        }
        Ok(None)
    }

    fn known<R>(&self, read: impl FnOnce(&Marks) -> R) -> Option<R> {
        match &self.growing {
            Some(marks) => Some(read(marks)),
            None => self.cached.with(read),
        }
    }

    /// Asks the index, which is made from the records if necessary.
    fn ask<R>(
        &mut self,
        body: &mut Body,
        disk: &mut Disk,
        read: impl Fn(&Marks) -> R,
    ) -> io::Result<R> {
        if let Some(answer) = self.known(&read) {
            return Ok(answer);
        }
        let mut marks = Marks::default();
        body.scan(disk, |at, header| {
            if header.kind == Kind::Message {
                marks.push(header.seq, at, header.len as u64);
            }
        })?;
        let answer = read(&marks);
        self.keep(disk, marks, body.open);
        Ok(answer)
    }

    fn keep(&mut self, disk: &Disk, mut marks: Marks, is_growing: bool) {
        if is_growing {
            self.growing = Some(marks);
            return self.cached.clear();
        }
        marks.seqs.shrink_to_fit();
        marks.offsets.shrink_to_fit();
        let bytes = marks.memory();
        self.cached.put(&disk.env.cache().indexes, marks, bytes);
    }
}

/// The index of a block.
#[derive(Debug, Default)]
struct Marks {
    /// The marked messages, ascending. The first message is one of them.
    seqs: Vec<u64>,
    offsets: Vec<u32>,
    last_seq: u64,
    /// The messages with a record, unless all from the first to the last have one.
    sparse: Option<SeqSet>,
    is_verified: bool,
    /// No walk from the last mark reaches the next message.
    follows_damage: bool,
}

impl Marks {
    /// Adds a message. Ignores a sequence that does not increase, because a later record superseded
    /// it.
    fn push(&mut self, seq: u64, at: u64, len: u64) {
        if seq <= self.last_seq {
            return;
        }
        if self.sparse.is_some() || (self.last_seq > 0 && seq > self.last_seq + 1) {
            self.sparse().insert(seq);
        }
        self.last_seq = seq;
        if std::mem::take(&mut self.follows_damage)
            || self.offsets.last().is_none_or(|mark| at + len > u64::from(*mark) + SPAN)
        {
            self.seqs.push(seq);
            self.offsets.push(at as u32);
        }
    }

    fn sparse(&mut self) -> &mut SeqSet {
        let all = self.seqs.first().copied().unwrap_or(1)..=self.last_seq;
        self.sparse.get_or_insert_with(|| all.collect())
    }

    /// The offset of the last mark up to message `seq`.
    fn before(&self, seq: u64) -> Option<u64> {
        let after = self.seqs.partition_point(|mark| *mark <= seq);
        Some(self.offsets[after.checked_sub(1)?].into())
    }

    fn has(&self, seq: u64) -> bool {
        match &self.sparse {
            Some(present) => present.contains(seq),
            None => self.seqs.first().is_some_and(|first| (*first..=self.last_seq).contains(&seq)),
        }
    }

    fn memory(&self) -> usize {
        let nodes = self.sparse.as_ref().map_or(0, SeqSet::nodes);
        size_of_val(&self.seqs[..])
            + size_of_val(&self.offsets[..])
            + nodes * NODE_BITS as usize / 8
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_of_any_length_take_little_memory() {
        let (mut marks, seqs) = (Marks::default(), [5, 6, 9, 18, 28, 16_000_000, 16_000_001]);
        seqs.iter().zip(0..).for_each(|(seq, nth)| marks.push(*seq, nth * 2000, 2000));
        marks.push(7, 14_000, 2000);
        for seq in (0..40).chain(15_999_990..16_000_010) {
            assert_eq!(marks.has(seq), seqs.contains(&seq), "{seq}");
        }
        let before = [4, 5, 6, 9, 16_000_000].map(|seq| marks.before(seq));
        assert_eq!(before, [None, Some(0), Some(0), Some(4000), Some(8000)]);
        assert!(marks.memory() < 1000);
    }
}
