//! The content of a segment: ascending messages, as the entries of a [`crate::store::archive`] in S2. It lacks
//! the archive's first bytes, so an export can pass it on as it is. An erased message leaves an entry without a
//! subject.

use super::run::Segment;
use crate::base::limits::BACKUP_OBJECT_MAX;
use crate::store::archive::{Message, Reader, Writer};
use crate::store::file::state::Gaps;
use crate::store::s2_stream::{Packer, Unpacker};
use std::io::Read;

/// A segment ends once its messages have so many bytes.
const BYTES_MAX: u64 = 8 << 20;
/// What a message counts as beside its subject, headers and payload.
const ENTRY_BYTES: usize = 16;

struct Packed(Writer<Packer<Vec<u8>>>);

impl Packed {
    fn new() -> Self {
        Self(Writer::continued(Packer::new(Vec::new())))
    }

    fn push(&mut self, message: &Message<'_>) {
        self.0.message(message).expect("memory takes all writes");
    }

    fn finish(self) -> Vec<u8> {
        self.0.finish().ok().and_then(|it| it.finish().ok()).expect("memory takes all writes")
    }
}

/// Divides ascending messages into segments.
pub struct SegmentWriter {
    /// The first sequences of the segments that exist, descending. No new one may reach across them.
    barriers: Vec<u64>,
    open: Option<(Segment, Packed)>,
    finished: Vec<(Segment, Vec<u8>)>,
}

impl SegmentWriter {
    pub(super) fn beside(existing: &[Segment]) -> Self {
        let barriers = existing.iter().rev().map(|segment| segment.first).collect();
        Self { barriers, open: None, finished: Vec::new() }
    }

    /// Adds the next message.
    pub fn push(&mut self, message: &Message<'_>) {
        while self.barriers.pop_if(|barrier| *barrier < message.seq).is_some() {
            self.cut();
        }
        let begin = || (Segment { first: message.seq, ..Segment::default() }, Packed::new());
        let (segment, packed) = self.open.get_or_insert_with(begin);
        packed.push(message);
        let len = message.subject.len() + message.headers.len() + message.payload.len();
        (segment.last, segment.last_ns) = (message.seq, message.time_ns);
        segment.messages += 1;
        segment.bytes += (ENTRY_BYTES + len) as u64;
        if segment.bytes >= BYTES_MAX {
            self.cut();
        }
    }

    /// The bytes of the messages in the segment that has not ended.
    pub fn open_bytes(&self) -> u64 {
        self.open.as_ref().map_or(0, |(segment, _)| segment.bytes)
    }

    /// Ends that segment.
    pub fn cut(&mut self) {
        self.finished.extend(self.open.take().map(|(segment, packed)| (segment, packed.finish())));
    }

    pub(super) fn take_finished(&mut self) -> Vec<(Segment, Vec<u8>)> {
        std::mem::take(&mut self.finished)
    }
}

/// Passes each entry to `visit`. `None` if `content` is no segment.
fn read(content: &[u8], mut visit: impl FnMut(&Message<'_>)) -> Option<()> {
    let mut archive = Reader::continued(Unpacker::new(content).take(BACKUP_OBJECT_MAX as u64));
    let (mut bytes, mut before) = (Vec::new(), 0);
    while let Some(entry) = archive.next_entry().ok()? {
        bytes.clear();
        archive.read_to_end(&mut bytes).ok()?;
        let (headers, payload) = bytes.split_at_checked(entry.header_size.try_into().ok()?)?;
        before = Some(entry.sequence).filter(|seq| *seq > before)?;
        let (time_ns, subject) = (entry.timestamp, &entry.name[..]);
        visit(&Message { seq: before, time_ns, subject, headers, payload });
    }
    Some(())
}

/// The number of a segment's messages, with the erased ones.
pub fn count(content: &[u8]) -> Option<u64> {
    let mut count = 0;
    read(content, |_| count += 1).map(|()| count)
}

/// The time of a segment's message.
pub(super) fn time_of(content: &[u8], seq: u64) -> Option<i64> {
    let mut time_ns = None;
    read(content, |it| time_ns = time_ns.or((it.seq == seq).then_some(it.time_ns)))?;
    time_ns
}

/// The entries of the `wanted` messages that are not erased. `None` if the segment lacks one.
/// A subject that begins with the first of `prefixes` gets the second in its place.
pub(super) fn select(
    content: &[u8],
    wanted: &Gaps,
    prefixes: Option<&[String; 2]>,
) -> Option<Vec<u8>> {
    let (mut packed, mut found) = (Packed::new(), 0);
    read(content, |message| {
        if wanted.contains(message.seq) {
            found += 1;
            let renamed = prefixes.and_then(|[from, to]| {
                Some([to.as_bytes(), message.subject.strip_prefix(from.as_bytes())?].concat())
            });
            if !message.subject.is_empty() {
                packed.push(&Message {
                    subject: renamed.as_deref().unwrap_or(message.subject),
                    ..*message
                });
            }
        }
    })?;
    (found == wanted.len()).then(|| packed.finish())
}

/// The segment without the messages `seqs`, and whether it had any of them.
pub(super) fn erase(content: &[u8], seqs: &Gaps) -> Option<(Vec<u8>, bool)> {
    let (mut packed, mut had_any) = (Packed::new(), false);
    read(content, |message| {
        let is_erased = seqs.contains(message.seq);
        had_any |= is_erased && !message.subject.is_empty();
        let remains = Message { subject: b"", headers: b"", payload: b"", ..*message };
        packed.push(if is_erased { &remains } else { message });
    })?;
    Some((packed.finish(), had_any))
}
