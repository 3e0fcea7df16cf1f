//! What a manifest says, and its bytes.
//!
//! The file is a series of frames, each with changes that count together:
//!
//! ```text
//! length u32, changes, CRC-32C of both u32
//!
//! 0  varint                                  the stream's time of creation
//! 1  uvarint first, last; varint time; uvarint block       its extent
//! 2  uvarint block, file length; uvarint length, state     a block, with its state as in index.db
//! 3  uvarint block                           that block may go
//! 4  uvarint length, name                    a consumer
//! 5  uvarint length, name                    that consumer may go
//! 6  uvarint bytes, count; first and last of each range    all lost messages
//! 7  uvarint block, count; of each range, its distance from the last one and its length less one    more removals
//! 8  uvarint block; a set of sequences, as in index.db     all removals of that block
//! 9  uvarint length, name                    that consumer was lost in a cluster
//! 10 uvarint length, name                    that report has ended
//! 11 as 6                                    all lost messages, and others with unknown sequences
//! 12 uvarint block; uvarint length, bytes    the checksums of lengths in that block (`lengths`)
//! ```

use super::super::index;
use super::super::lengths::SealedSums;
use super::super::state::{BlockState, Gaps};
use crate::base::codec::{Cursor, put_bytes, put_uvarint, put_varint};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::ds::seq_set::SeqSet;
use std::sync::Arc;

/// A run of removed messages is shorter, since it is within one block.
const RUN_MAX: u64 = 1 << 24;

/// How far a stream had come at its last sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// The messages before this one were removed on purpose.
    pub first_seq: u64,
    /// The last used sequence.
    pub last_seq: u64,
    /// The time of that sequence, nanoseconds since the Unix epoch.
    pub last_ns: i64,
    /// No block after this one has been removed.
    pub last_block: u32,
}

/// A block whose file must exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedBlock {
    /// The least length of its file.
    pub len: u64,
    state: Box<[u8]>,
}

impl ListedBlock {
    /// A block whose file has `len` durable bytes.
    pub fn new(len: u64, state: &BlockState) -> Self {
        let mut encoded = Vec::new();
        index::put_block(&mut encoded, state, 0);
        Self { len, state: encoded.into() }
    }

    /// The messages that it had when it was listed.
    pub fn state(&self) -> Option<BlockState> {
        index::block(index::VERSION, &mut Cursor::new(&self.state), 0, u64::MAX)
    }
}

/// The messages of which no replica has a sound record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostMessages {
    /// Their sequences.
    pub seqs: Gaps,
    /// The size of their records. It is an estimate unless whole blocks of an only copy are lost.
    pub bytes: u64,
    /// Whether the stream was lost together with its manifest, and has begun anew.
    pub has_unknown: bool,
}

impl LostMessages {
    /// Adds those of `seqs` that it does not have. They are among `messages` whose records had `bytes`.
    pub fn add(&mut self, seqs: &Gaps, (messages, bytes): (u64, u64)) {
        let share = u128::from(bytes) * u128::from(seqs.without(&self.seqs).len());
        let share = u64::try_from(share / u128::from(messages.max(1))).unwrap_or(u64::MAX);
        (self.seqs, self.bytes) = (self.seqs.union(seqs), self.bytes.saturating_add(share));
    }
}

/// The messages that were removed on purpose, and whose records may still be in the blocks. Their tombstones
/// are in later blocks, or later in the same one, and can be lost without them.
#[derive(Debug, Default)]
pub struct Removals {
    /// The time of creation of their stream.
    pub(in crate::store::file) created_ns: Option<i64>,
    /// The sequences before the stream's first, but for those that are lost, whose block may come back.
    pub(in crate::store::file) early: Gaps,
    pub(super) by_block: SortedMap<u32, SeqSet>,
}

impl Removals {
    /// Whether this message of a block has had a tombstone.
    pub(in crate::store::file) fn had_tombstone(&self, block: u32, seq: u64) -> bool {
        self.by_block.get(&block).is_some_and(|seqs| seqs.contains(seq))
    }
}

#[derive(Clone, Debug)]
pub(super) enum Change {
    Created(i64),
    Extent(Extent),
    Block(u32, ListedBlock),
    NoBlock(u32),
    Consumer(String),
    NoConsumer(String),
    Lost(Arc<LostMessages>),
    MoreRemoved(u32, Gaps),
    AllRemoved(u32, SeqSet),
    /// Whether a consumer is reported as lost.
    LostConsumer(String, bool),
    Lengths(u32, Box<[u8]>),
}

impl Change {
    fn encode(&self, out: &mut Vec<u8>) {
        let mut put = |kind: u8, numbers: &[u64]| {
            out.push(kind);
            numbers.iter().for_each(|number| put_uvarint(out, *number));
        };
        match self {
            Self::Created(time_ns) => {
                put(0, &[]);
                put_varint(out, *time_ns);
            }
            Self::Extent(extent) => {
                put(1, &[extent.first_seq, extent.last_seq]);
                put_varint(out, extent.last_ns);
                put_uvarint(out, extent.last_block.into());
            }
            Self::Block(index, block) => {
                put(2, &[(*index).into(), block.len]);
                put_bytes(out, &block.state);
            }
            Self::NoBlock(index) => put(3, &[(*index).into()]),
            Self::Consumer(name) | Self::NoConsumer(name) => {
                put(if matches!(self, Self::Consumer(_)) { 4 } else { 5 }, &[]);
                put_bytes(out, name.as_bytes());
            }
            Self::Lost(lost) => {
                put(
                    if lost.has_unknown { 11 } else { 6 },
                    &[lost.bytes, lost.seqs.ranges().len() as u64],
                );
                let ends = lost.seqs.ranges().iter().flat_map(|(first, last)| [*first, *last]);
                ends.for_each(|seq| put_uvarint(out, seq));
            }
            Self::LostConsumer(name, is_lost) => {
                put(if *is_lost { 9 } else { 10 }, &[]);
                put_bytes(out, name.as_bytes());
            }
            Self::MoreRemoved(index, seqs) => {
                put(7, &[(*index).into(), seqs.ranges().len() as u64]);
                let mut before = 0;
                for seq in seqs.ranges().iter().flat_map(|(first, last)| [*first, *last]) {
                    put_uvarint(out, seq - std::mem::replace(&mut before, seq));
                }
            }
            Self::AllRemoved(index, seqs) => {
                put(8, &[(*index).into()]);
                seqs.encode(out);
            }
            Self::Lengths(index, sums) => {
                put(12, &[(*index).into()]);
                put_bytes(out, sums);
            }
        }
    }

    fn decode(cursor: &mut Cursor<'_>) -> Option<Self> {
        let index = |cursor: &mut Cursor<'_>| u32::try_from(cursor.uvarint()?).ok();
        let name = |cursor: &mut Cursor<'_>| {
            let name = std::str::from_utf8(cursor.prefixed()?).ok()?;
            super::layout::is_asset_name(name).then(|| name.to_owned())
        };
        Some(match cursor.u8()? {
            0 => Self::Created(cursor.varint()?),
            1 => Self::Extent(Extent {
                first_seq: cursor.uvarint()?,
                last_seq: cursor.uvarint()?,
                last_ns: cursor.varint()?,
                last_block: index(cursor)?,
            }),
            2 => Self::Block(
                index(cursor)?,
                ListedBlock { len: cursor.uvarint()?, state: cursor.prefixed()?.into() },
            ),
            3 => Self::NoBlock(index(cursor)?),
            4 => Self::Consumer(name(cursor)?),
            5 => Self::NoConsumer(name(cursor)?),
            kind @ (6 | 11) => {
                let (bytes, count) = (cursor.uvarint()?, cursor.uvarint()?);
                let range =
                    |_| Some((cursor.uvarint()?, cursor.uvarint()?)).filter(|it| it.0 <= it.1);
                let seqs = (0..count).map(range).collect::<Option<_>>()?;
                Self::Lost(Arc::new(LostMessages { seqs, bytes, has_unknown: kind == 11 }))
            }
            7 => {
                let (index, count, mut last) = (index(cursor)?, cursor.uvarint()?, 0_u64);
                let range = |_| {
                    let first = last.checked_add(cursor.uvarint()?)?;
                    last = first.checked_add(cursor.uvarint().filter(|it| *it < RUN_MAX)?)?;
                    Some((first, last))
                };
                Self::MoreRemoved(index, (0..count).map(range).collect::<Option<_>>()?)
            }
            8 => {
                let index = index(cursor)?;
                let (seqs, len) = SeqSet::decode(cursor.rest()).ok()?;
                cursor.bytes(len)?;
                Self::AllRemoved(index, seqs)
            }
            kind @ (9 | 10) => Self::LostConsumer(name(cursor)?, kind == 9),
            12 => Self::Lengths(index(cursor)?, cursor.prefixed()?.into()),
            _ => return None,
        })
    }
}

/// The frame that has these changes. It has at least eight bytes.
pub(super) fn frame(changes: &[Change]) -> Vec<u8> {
    let mut frame = vec![0; 4];
    changes.iter().for_each(|change| change.encode(&mut frame));
    let len = (frame.len() - 4) as u32;
    frame[..4].copy_from_slice(&len.to_le_bytes());
    let checksum = crc32c::crc32c(&frame);
    frame.extend_from_slice(&checksum.to_le_bytes());
    frame
}

/// The result of all changes.
#[derive(Debug, Default)]
pub(super) struct Content {
    /// Tells the stream from others of its name; `None` if nothing is known of any.
    pub created_ns: Option<i64>,
    pub extent: Extent,
    pub blocks: SortedMap<u32, ListedBlock>,
    pub consumers: SortedSet<String>,
    pub lost: Arc<LostMessages>,
    pub lost_consumers: SortedSet<String>,
    /// See [`Removals`].
    pub removed: SortedMap<u32, SeqSet>,
    pub lengths: SealedSums,
}

impl Content {
    /// `None` if any frame is damaged: the others could list what that one has let go.
    pub fn decode(mut file: &[u8]) -> Option<Self> {
        let mut content = Self::default();
        while !file.is_empty() {
            let mut cursor = Cursor::new(file);
            let len = cursor.u32()? as usize;
            let mut changes = Cursor::new(cursor.bytes(len)?);
            cursor.u32().filter(|checksum| *checksum == crc32c::crc32c(&file[..4 + len]))?;
            while !changes.is_empty() {
                content.apply(Change::decode(&mut changes)?);
            }
            file = cursor.rest();
        }
        Some(content)
    }

    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Created(time_ns) => self.created_ns = Some(time_ns),
            Change::Extent(extent) => {
                let last_block = extent.last_block.max(self.extent.last_block);
                self.extent = Extent { last_block, ..extent };
            }
            Change::Block(index, block) => _ = self.blocks.insert(index, block),
            Change::NoBlock(index) => {
                self.blocks.remove(&index);
                self.lengths.remove(&index);
                self.extent.last_block = self.extent.last_block.max(index);
            }
            Change::Consumer(name) => _ = self.consumers.insert(name),
            Change::NoConsumer(name) => _ = self.consumers.remove(&name),
            Change::Lost(lost) => self.lost = lost,
            Change::LostConsumer(name, true) => _ = self.lost_consumers.insert(name),
            Change::LostConsumer(name, false) => _ = self.lost_consumers.remove(&name),
            Change::MoreRemoved(index, seqs) => {
                let all = self.removed.entry(index).or_default();
                seqs.ranges().iter().for_each(|(first, last)| all.insert_range(*first, *last));
            }
            Change::AllRemoved(index, seqs) if seqs.is_empty() => _ = self.removed.remove(&index),
            Change::AllRemoved(index, seqs) => _ = self.removed.insert(index, seqs),
            Change::Lengths(index, sums) => _ = self.lengths.insert(index, sums),
        }
    }

    /// The changes that drop the removals of the blocks for which `goes` holds.
    pub fn without_removals(&self, goes: &dyn Fn(u32) -> bool) -> Vec<Change> {
        let blocks = self.removed.keys().filter(|index| goes(**index));
        blocks.map(|index| Change::AllRemoved(*index, SeqSet::new())).collect()
    }

    /// A file that has all of it in one frame.
    pub fn encode(&self) -> Vec<u8> {
        let mut changes = Vec::from_iter(self.created_ns.map(Change::Created));
        changes.extend([Change::Extent(self.extent), Change::Lost(self.lost.clone())]);
        changes.extend(self.blocks.iter().map(|(index, it)| Change::Block(*index, it.clone())));
        changes.extend(self.consumers.iter().cloned().map(Change::Consumer));
        changes.extend(self.lost_consumers.iter().map(|it| Change::LostConsumer(it.clone(), true)));
        let removed = self.removed.iter();
        changes.extend(removed.map(|(index, seqs)| Change::AllRemoved(*index, seqs.clone())));
        changes.extend(self.lengths.iter().map(|(index, it)| Change::Lengths(*index, it.clone())));
        frame(&changes)
    }
}
