//! One message between two servers that stands in for the heartbeats of many quiet groups.

use super::PeerId;
use crate::base::codec::Cursor;

/// A beat, or the answer to one: the sender, then for each group term, index, the length of its name as
/// `u32`, and the name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beat<'a> {
    /// The sending server.
    pub from: PeerId,
    /// The groups that it leads, or follows if this is an answer. A beat without any only asks for an
    /// answer.
    pub groups: Vec<QuietGroup<'a>>,
}

/// A group in a [`Beat`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuietGroup<'a> {
    /// Its name.
    pub name: &'a str,
    /// The term of its leader and its last entry; [`QuietGroup::REFUSED`] in a refusal.
    pub term: u64,
    /// The index of that entry, which is committed.
    pub index: u64,
}

impl QuietGroup<'_> {
    /// A term that no leader has.
    pub const REFUSED: u64 = 0;
}

impl<'a> Beat<'a> {
    /// Encodes the beat.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.from.0.to_vec();
        for group in &self.groups {
            let length = u32::try_from(group.name.len()).expect("a name fits a message");
            out.extend_from_slice(&group.term.to_le_bytes());
            out.extend_from_slice(&group.index.to_le_bytes());
            out.extend_from_slice(&length.to_le_bytes());
            out.extend_from_slice(group.name.as_bytes());
        }
        out
    }

    /// Decodes the beat; `None` if it is malformed.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut cursor = Cursor::new(bytes);
        let (from, mut groups) = (PeerId(cursor.array()?), Vec::new());
        while !cursor.is_empty() {
            let (term, index, length) = (cursor.u64()?, cursor.u64()?, cursor.u32()?);
            let name = str::from_utf8(cursor.bytes(length as usize)?).ok()?;
            groups.push(QuietGroup { name, term, index });
        }
        Some(Self { from, groups })
    }
}
