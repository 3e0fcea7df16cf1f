//! The append entry: both the leader's message and a record of the log.
//!
//! ```text
//! leader [8]  term u64  commit u64  previous term u64  previous index u64  count u16
//! count times: length u32 (1 + data)  kind u8  data
//! term of the leader, uvarint; missing in messages of servers before 2.11
//! ```

use super::PeerId;
use crate::base::codec::{self, Cursor};
use bytes::Bytes;
use std::fmt;

/// Length of the part before the entries.
const HEADER_LEN: usize = 42;
/// The maximum number of entries in one message.
const ENTRIES_MAX: usize = u16::MAX as usize;
/// The maximum size of one entry. This is upstream's limit, so lengths fit on every platform.
const DATA_LEN_MAX: usize = i32::MAX as usize;

/// The type of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// Data of the group's owner.
    Normal,
    /// A snapshot, as old servers marked it.
    OldSnapshot,
    /// The members ([`super::PeerState`]).
    PeerState,
    /// A peer becomes a member.
    AddPeer,
    /// A peer is no longer a member.
    RemovePeer,
    /// The leader steps down in favour of a peer.
    LeaderTransfer,
    /// A snapshot of the owner's state.
    Snapshot,
    /// A kind that newer servers may know.
    Unknown(u8),
}

impl EntryKind {
    fn code(self) -> u8 {
        match self {
            Self::Normal => 0,
            Self::OldSnapshot => 1,
            Self::PeerState => 2,
            Self::AddPeer => 3,
            Self::RemovePeer => 4,
            Self::LeaderTransfer => 5,
            Self::Snapshot => 6,
            Self::Unknown(code) => code,
        }
    }

    fn of_code(code: u8) -> Self {
        match code {
            0 => Self::Normal,
            1 => Self::OldSnapshot,
            2 => Self::PeerState,
            3 => Self::AddPeer,
            4 => Self::RemovePeer,
            5 => Self::LeaderTransfer,
            6 => Self::Snapshot,
            code => Self::Unknown(code),
        }
    }
}

/// One entry of an [`AppendEntry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The entry's type.
    pub kind: EntryKind,
    /// Its content.
    pub data: &'a [u8],
}

/// The bytes are not a valid [`AppendEntry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("append entry corrupt")]
pub struct DecodeError;

/// The fields of an [`AppendEntry`] besides its entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The leader that created it; `None` is encoded as zeros.
    pub leader: Option<PeerId>,
    /// The term in which it was created, which is the term of its entries.
    pub term: u64,
    /// The leader's commit index at that time.
    pub commit: u64,
    /// The term of the message before it in the log.
    pub prev_term: u64,
    /// The index of the message before it in the log.
    pub prev_index: u64,
    /// The sending leader's term when an old message is resent in a catch-up; otherwise 0.
    pub leader_term: u64,
}

impl Header {
    /// The term of the leader that sent the message.
    pub fn sender_term(&self) -> u64 {
        if self.leader_term == 0 { self.term } else { self.leader_term }
    }
}

/// A message of the leader. It has an index in the log if it has entries; otherwise it is a
/// heartbeat.
#[derive(Clone, PartialEq, Eq)]
pub struct AppendEntry {
    /// Everything but the entries.
    pub header: Header,
    count: u16,
    /// See [`AppendEntry::control_entries`].
    has_control: bool,
    /// Where the entries end in `bytes`.
    end: usize,
    bytes: Bytes,
}

impl AppendEntry {
    /// Reads a message and keeps its bytes.
    ///
    /// # Errors
    /// If the message is shorter than its lengths announce.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        Self::read(bytes).ok_or(DecodeError)
    }

    fn read(bytes: Bytes) -> Option<Self> {
        let mut cursor = Cursor::new(&bytes);
        let leader = PeerId::optional(cursor.array()?);
        let [term, commit, prev_term, prev_index] =
            [cursor.u64()?, cursor.u64()?, cursor.u64()?, cursor.u64()?];
        let count = cursor.u16()?;
        let mut has_control = false;
        for _ in 0..count {
            has_control |= entry(&mut cursor)?.kind != EntryKind::Normal;
        }
        let end = bytes.len() - cursor.rest().len();
        let leader_term = cursor.uvarint().unwrap_or(0);
        let header = Header { leader, term, commit, prev_term, prev_index, leader_term };
        Some(Self { header, count, has_control, end, bytes })
    }

    /// A message without entries.
    pub fn heartbeat(header: Header) -> Self {
        Batch::default().seal(header)
    }

    /// The encoded message.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.count.into()
    }

    /// Whether it is a heartbeat, which is not stored.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Its index in the log, if it has entries.
    pub fn index(&self) -> u64 {
        self.header.prev_index.saturating_add(1)
    }

    /// The entries.
    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let mut cursor = Cursor::new(&self.bytes[HEADER_LEN..self.end]);
        std::iter::from_fn(move || entry(&mut cursor))
    }

    /// The entries other than [`EntryKind::Normal`]. Without any, this takes no walk.
    pub fn control_entries(&self) -> impl Iterator<Item = Entry<'_>> {
        self.entries().take_while(|_| self.has_control).filter(|it| it.kind != EntryKind::Normal)
    }

    /// Encodes the message for a catch-up, with the sending leader's `term` appended.
    pub fn encode_for_catch_up(&self, term: u64) -> Bytes {
        let mut out = Vec::with_capacity(self.end + 10);
        out.extend_from_slice(&self.bytes[..self.end]);
        codec::put_uvarint(&mut out, term);
        out.into()
    }
}

impl fmt::Debug for AppendEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Header { leader, term, commit, prev_term, prev_index, leader_term } = self.header;
        let leader = leader.map_or("nobody".to_owned(), |leader| leader.to_string());
        write!(f, "[{} entries after {prev_index}@{prev_term}, term {term}", self.count)?;
        write!(f, ", commit {commit}, from {leader}, again in {leader_term}]")
    }
}

fn entry<'a>(cursor: &mut Cursor<'a>) -> Option<Entry<'a>> {
    let len = usize::try_from(cursor.u32()?).ok()?;
    let (kind, data) = cursor.bytes(len)?.split_first()?;
    Some(Entry { kind: EntryKind::of_code(*kind), data })
}

/// Collects the entries of one [`AppendEntry`]. They are encoded as they are added, after a header
/// that [`Batch::seal`] fills in.
#[derive(Clone, Debug)]
pub struct Batch {
    count: u16,
    has_control: bool,
    bytes: Vec<u8>,
}

impl Default for Batch {
    fn default() -> Self {
        Self::with_capacity(HEADER_LEN)
    }
}

impl Batch {
    /// An empty batch that can grow to a message of so many bytes without a copy.
    pub fn with_capacity(bytes: usize) -> Self {
        // With room for the term at the end, which is all that a heartbeat adds.
        let mut bytes = Vec::with_capacity(bytes.max(HEADER_LEN) + 1);
        bytes.resize(HEADER_LEN, 0);
        Self { count: 0, has_control: false, bytes }
    }

    /// A batch with one entry.
    pub fn of(kind: EntryKind, data: &[u8]) -> Self {
        let mut batch = Self::default();
        let added = batch.push(kind, &[data]);
        debug_assert!(added, "the first entry fits");
        batch
    }

    /// Adds an entry whose data are `parts`, one after the other. Returns whether it did: a batch
    /// takes 65,535 entries of up to 2 GiB.
    #[must_use]
    pub fn push(&mut self, kind: EntryKind, parts: &[&[u8]]) -> bool {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let write = |out: &mut Vec<u8>| {
            out.reserve(len + 1);
            parts.iter().for_each(|part| out.extend_from_slice(part));
        };
        len <= DATA_LEN_MAX && self.push_with(kind, write).is_some()
    }

    /// Like [`Batch::push`], for data that `write` appends in place. Returns their length.
    #[inline]
    pub fn push_with(
        &mut self,
        kind: EntryKind,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Option<usize> {
        if usize::from(self.count) == ENTRIES_MAX {
            return None;
        }
        let (start, head) = (self.bytes.len(), [0, 0, 0, 0, kind.code()]);
        self.bytes.extend_from_slice(&head);
        write(&mut self.bytes);
        let len = self.bytes.len() - start - head.len();
        if len > DATA_LEN_MAX {
            self.bytes.truncate(start);
            return None;
        }
        self.bytes[start..start + 4].copy_from_slice(&(len as u32 + 1).to_le_bytes());
        self.count += 1;
        self.has_control |= kind.code() != EntryKind::Normal.code();
        Some(len)
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.count.into()
    }

    /// Whether the batch has no entries.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Bytes of the message so far.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Fills in the header and returns the finished message.
    pub fn seal(mut self, header: Header) -> AppendEntry {
        let leader = header.leader.map_or([0; 8], |leader| leader.0);
        let numbers = [header.term, header.commit, header.prev_term, header.prev_index];
        self.bytes[..8].copy_from_slice(&leader);
        for (at, number) in numbers.iter().enumerate() {
            self.bytes[8 * (at + 1)..][..8].copy_from_slice(&number.to_le_bytes());
        }
        self.bytes[HEADER_LEN - 2..HEADER_LEN].copy_from_slice(&self.count.to_le_bytes());
        let end = self.bytes.len();
        codec::put_uvarint(&mut self.bytes, header.leader_term);
        AppendEntry {
            header,
            count: self.count,
            has_control: self.has_control,
            end,
            bytes: self.bytes.into(),
        }
    }
}
