//! The content of a run: a [`Header`], and documents by name.
//!
//! A bucket with a million keys, or a stream with many consumers, has megabytes of documents, of which a minute
//! changes few. So a run has only those that differ from its *base*. Both objects are a [`crate::store::archive`]
//! in S2, with an entry for each document. An entry with the sequence 1 says that the base's document is gone.

use super::names::{Kind, Object};
use crate::base::codec::{Cursor, put_uvarint};
use crate::base::json;
use crate::base::limits::BACKUP_OBJECT_MAX;
use crate::base::sorted::SortedMap;
use crate::model::Time;
use crate::store::archive::{Entry, Reader, Writer};
use crate::store::file::state::Gaps;
use crate::store::s2_stream::{Packer, Unpacker};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::io::Read;

/// The names of documents. Those that end with a slash begin several.
pub mod document {
    /// The stream's configuration.
    pub const CONFIG: &str = "config";
    /// The stream's state.
    pub const STATE: &str = "state";
    /// What it knows of removed messages, as an archive has it.
    pub const REMEMBERED: &str = "remembered";
    /// A consumer's configuration and state, by its name.
    pub const CONSUMERS: &str = "consumers/";
    /// An account's JWT, by its key. A series without the names of an account and a stream has these.
    pub const JWTS: &str = "jwts/";
    pub(in crate::backup) const HEADER: &str = "header";
    pub(in crate::backup) const HELD: &str = "held/";
    pub(in crate::backup) const SEGMENTS: &str = "segments/";
}

/// Ranges of held sequences share a document if they begin within the same so many.
const HELD_SPAN: u64 = 4096;

/// Documents by name.
pub type Documents = SortedMap<String, Bytes>;
/// The documents that differ from a base; `None` for one that is gone.
pub(super) type Changes = Vec<(String, Option<Bytes>)>;

/// What a run says of itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Header {
    /// When the stream had this state.
    pub time: Time,
    /// The domain, cluster or single server that has written it.
    pub site: String,
    /// The stream's account.
    pub account: String,
    /// The stream's name.
    pub stream: String,
    /// Whether it was restored from a backup.
    pub is_restored: bool,
    /// The streams of its account that it copies.
    pub origins: Vec<String>,
    /// Whether it is a mirror.
    pub is_mirror: bool,
    /// Its last sequence.
    pub last_seq: u64,
    /// The number of its messages.
    pub messages: u64,
    /// Their size.
    pub bytes: u64,
    /// The run and the id of the base; 0 without one.
    pub base_run: u64,
    /// See `base_run`.
    pub base_id: u64,
    /// The bytes of the changes in all runs with that base.
    pub changed_bytes: u64,
}

impl Header {
    pub(super) fn base(&self) -> Option<Object> {
        let base = Object { run: self.base_run, kind: Kind::Base { id: self.base_id } };
        (self.base_run > 0).then_some(base)
    }

    /// The account and the stream, for messages.
    pub fn label(&self) -> String {
        match self.stream.is_empty() {
            true => "the accounts' JWTs".to_owned(),
            false => format!("{} > {}", self.account.escape_debug(), self.stream.escape_debug()),
        }
    }
}

/// A segment as runs list it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Segment {
    pub(super) run: u64,
    pub(super) id: u64,
    pub(super) first: u64,
    pub(super) last: u64,
    /// The time of the last message.
    pub(super) last_ns: i64,
    pub(super) messages: u64,
    /// The size of its messages before compression.
    pub(super) bytes: u64,
}

impl Segment {
    /// Its first version.
    pub(super) fn object(&self) -> Object {
        let Self { run, id, first, last, .. } = *self;
        Object { run, kind: Kind::Segment { id, first, last, version: 0 } }
    }

    fn encode(&self) -> Bytes {
        let Self { run, id, first, last, last_ns, messages, bytes } = *self;
        numbers([run, id, first, last, last_ns.cast_unsigned(), messages, bytes])
    }

    fn decode(document: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new(document);
        let [run, id, first, last, last_ns, messages, bytes] = [(); 7].map(|()| cursor.uvarint());
        let (first, last, last_ns) = (first?, last?, last_ns?.cast_signed());
        let messages = messages.filter(|messages| *messages > 0 && first <= last)?;
        Some(Self { run: run?, id: id?, first, last, last_ns, messages, bytes: bytes? })
    }
}

fn numbers(all: impl IntoIterator<Item = u64>) -> Bytes {
    let mut out = Vec::new();
    all.into_iter().for_each(|number| put_uvarint(&mut out, number));
    out.into()
}

/// The documents whose names begin with `prefix`, each with the rest of its name.
pub(super) fn under<'a>(
    documents: &'a Documents,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
    let from = documents.range(prefix.to_owned()..);
    from.map_while(move |(name, content)| Some((name.strip_prefix(prefix)?, content)))
}

/// A stream at one time.
#[derive(Clone, Debug, Default)]
pub(super) struct Contents {
    /// The sequences of its messages.
    pub held: Gaps,
    /// They ascend, and do not overlap. Each has all of `held` between its first and its last sequence.
    pub segments: Vec<Segment>,
    /// All else.
    pub documents: Documents,
}

impl Contents {
    /// The ranges of the segments.
    pub fn covered(&self) -> Gaps {
        self.segments.iter().map(|segment| (segment.first, segment.last)).collect()
    }

    pub fn encode(&self) -> Documents {
        let mut all = self.documents.clone();
        for ranges in self.held.ranges().chunk_by(|a, b| a.0 / HELD_SPAN == b.0 / HELD_SPAN) {
            let (name, mut before) = (format!("{}{}", document::HELD, ranges[0].0 / HELD_SPAN), 0);
            let ends = ranges.iter().flat_map(|(first, last)| [*first, *last]);
            all.insert(name, numbers(ends.map(|seq| seq - std::mem::replace(&mut before, seq))));
        }
        for segment in &self.segments {
            all.insert(format!("{}{:020}", document::SEGMENTS, segment.first), segment.encode());
        }
        all
    }

    /// `None` unless the segments have all held messages.
    pub fn decode(mut documents: Documents) -> Option<Self> {
        let mut ranges = Vec::new();
        for (_, encoded) in under(&documents, document::HELD) {
            let (mut cursor, mut last) = (Cursor::new(encoded), 0_u64);
            while !cursor.is_empty() {
                let first = last.checked_add(cursor.uvarint()?)?;
                last = first.checked_add(cursor.uvarint()?)?;
                ranges.push((first, last));
            }
        }
        let segments = segments(&documents)?;
        let is_own =
            |name: &str| [document::HELD, document::SEGMENTS].map(|it| name.starts_with(it));
        documents.retain(|name, _| !is_own(name).contains(&true));
        let contents = Self { held: ranges.into_iter().collect(), segments, documents };
        contents.held.without(&contents.covered()).is_empty().then_some(contents)
    }
}

/// The segments that a run's documents list.
pub(super) fn segments(documents: &Documents) -> Option<Vec<Segment>> {
    let all = under(documents, document::SEGMENTS).map(|(_, encoded)| Segment::decode(encoded));
    let all = all.collect::<Option<Vec<_>>>()?;
    all.is_sorted_by(|one, next| one.last < next.first).then_some(all)
}

/// What makes `base` into `now`.
pub(super) fn changes(base: &Documents, now: &Documents) -> Changes {
    let new = now.iter().filter(|(name, content)| base.get(*name) != Some(*content));
    let gone = base.keys().filter(|name| !now.contains_key(*name));
    let new = new.map(|(name, content)| (name.clone(), Some(content.clone())));
    new.chain(gone.map(|name| (name.clone(), None))).collect()
}

pub(super) fn apply(mut base: Documents, changes: &Changes) -> Documents {
    for (name, content) in changes {
        match content {
            Some(content) => base.insert(name.clone(), content.clone()),
            None => base.remove(name),
        };
    }
    base
}

pub(super) fn size(changes: &Changes) -> u64 {
    let sizes = changes.iter().map(|(name, it)| name.len() + it.as_ref().map_or(0, Bytes::len));
    sizes.sum::<usize>() as u64
}

/// The content of a run or a base.
pub(super) fn encode(header: &Header, changes: &Changes) -> Vec<u8> {
    let mut archive = Writer::new(Packer::new(Vec::new()));
    let header = (document::HEADER.to_owned(), Some(json::compact(header).into()));
    let written = [&header].into_iter().chain(changes).try_for_each(|(name, content)| {
        let (sequence, content) = (content.is_none().into(), content.clone().unwrap_or_default());
        let (name, payload_size) = (name.as_bytes().to_vec(), content.len() as u64);
        archive.entry(&Entry { name, sequence, payload_size, ..Entry::default() })?;
        archive.write(&content)
    });
    let packed = written.and_then(|()| Ok(archive.finish()?.finish()?));
    packed.expect("memory takes all writes")
}

/// Reads a run or a base; `None` if it is neither.
pub fn decode(content: &[u8]) -> Option<(Header, Changes)> {
    let mut archive = Reader::new(Unpacker::new(content).take(BACKUP_OBJECT_MAX as u64));
    let (mut changes, mut bytes) = (Changes::new(), 0);
    while let Some(entry) = archive.next_entry().ok()? {
        let mut content = Vec::new();
        archive.read_to_end(&mut content).ok()?;
        // Reaching the limit would look like the end.
        bytes += size_of::<Entry>() + entry.name.len() + content.len();
        let name = String::from_utf8(entry.name).ok().filter(|_| bytes < BACKUP_OBJECT_MAX)?;
        changes.push((name, (entry.sequence == 0).then(|| content.into())));
    }
    changes.first().filter(|(name, _)| name == document::HEADER)?;
    let header = json::from_slice_exactly(&changes.remove(0).1?).ok()?;
    Some((header, changes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn contents() -> impl Strategy<Value = Contents> {
        let ranges = prop::collection::vec((1..20_000_u64, 0..50_u64), 0..20);
        let documents = prop::collection::vec(("[a-c]", "[a-b]{0,2}"), 0..4);
        (ranges, documents).prop_map(|(ranges, documents)| {
            let held: Gaps = ranges.iter().map(|(first, more)| (*first, first + more)).collect();
            let segment = |ranges: &[(u64, u64)]| {
                let (first, last) = (ranges[0].0, ranges[ranges.len() - 1].1);
                Segment { first, last, last_ns: -1, messages: 1, ..Segment::default() }
            };
            let segments = held.ranges().chunks(3).map(segment).collect();
            let documents = documents.into_iter().map(|(name, text)| (name, text.into())).collect();
            Contents { held, segments, documents }
        })
    }

    proptest! {
        #[test]
        fn a_run_and_its_base_give_the_contents(base in contents(), now in contents()) {
            let header = Header { stream: "S".into(), base_id: u64::MAX, ..Header::default() };
            let run = encode(&header, &changes(&base.encode(), &now.encode()));
            let (read_header, changes) = decode(&run).unwrap();
            prop_assert_eq!(read_header, header);
            let read = Contents::decode(apply(base.encode(), &changes)).unwrap();
            prop_assert_eq!(read.held, now.held);
            prop_assert_eq!(read.segments, now.segments);
            prop_assert!(read.documents.iter().eq(now.documents.iter()));
        }
    }
}
