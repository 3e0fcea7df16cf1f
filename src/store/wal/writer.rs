//! Appends records to a buffer, without any I/O. `output.rs` writes them.

use super::busy::Busy;
use super::index::{Index, Location};
use super::record::{HEADER_LEN, Header, Kind, Mark, Operation, Position};
use super::segment::{Active, Segment};
use super::{LogId, Options};
use crate::base::fs::reason;
use crate::base::sorted::SortedMap;
use crate::store::file::files::FileError;
use std::io::{self, ErrorKind};
use std::sync::Arc;

/// The body of a record, in two parts. All logs share one lock, so the checksum is taken before that.
#[derive(Clone, Copy, Debug, Default)]
pub struct Body<'a> {
    parts: [&'a [u8]; 2],
    checksum: u32,
}

impl<'a> Body<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self::joined([&[], bytes])
    }

    pub fn joined(parts: [&'a [u8]; 2]) -> Self {
        Self { parts, checksum: crc32c::crc32c_append(crc32c::crc32c(parts[0]), parts[1]) }
    }
}

/// Records that follow each other in one segment.
#[derive(Debug)]
pub struct Batch {
    pub to: Arc<Active>,
    pub offset: u64,
    pub records: Vec<u8>,
}

impl Batch {
    pub fn end(&self) -> Position {
        Position {
            segment: self.to.segment.number,
            offset: self.offset + self.records.len() as u64,
        }
    }
}

/// What the log's lock guards.
#[derive(Debug)]
pub struct Writer {
    pub index: Index,
    pub names: SortedMap<String, LogId>,
    pub last_log: LogId,
    /// The earlier segments, with their lengths.
    pub sealed: SortedMap<u32, (Arc<Segment>, u64)>,
    /// The last records of sealed segments, until they are taken.
    ends: Vec<Batch>,
    /// Those of the active segment.
    buffer: Batch,
    /// The files have all records before this.
    pub written: Position,
    /// The next mark.
    pub mark: Mark,
    pub busy: Busy,
    /// The end of the last record that needs a sync.
    pub changed: Position,
    /// Why nothing more can be written.
    failure: Option<(ErrorKind, String)>,
}

impl Writer {
    pub fn new(index: Index, (active, offset): (Active, u64), options: &Options) -> Self {
        let start = Position { segment: active.segment.number, offset: 0 };
        let Options { boot, always_synced, .. } = *options;
        Self {
            last_log: index.logs().last().copied().unwrap_or(LogId(0)),
            index,
            names: SortedMap::new(),
            sealed: SortedMap::new(),
            ends: Vec::new(),
            buffer: Batch { to: Arc::new(active), offset, records: Vec::new() },
            written: Position { offset, ..start },
            mark: Mark { boot, always_synced, since: start, ..Mark::default() },
            busy: Busy::default(),
            changed: start,
            failure: None,
        }
    }

    /// The segment that takes new records.
    pub fn active(&self) -> &Arc<Segment> {
        &self.buffer.to.segment
    }

    pub fn end(&self) -> Position {
        self.buffer.end()
    }

    /// Fails if the log is closed, or has failed for good.
    pub fn check(&self) -> Result<(), FileError> {
        let Some((kind, text)) = &self.failure else { return Ok(()) };
        Err(self.active().error(io::Error::new(*kind, text.clone())))
    }

    /// Refuses all further writes.
    pub fn fail(&mut self, error: io::Error) -> FileError {
        self.failure.get_or_insert_with(|| (error.kind(), reason(&error)));
        self.active().error(error)
    }

    /// Appends a record. Without a `body`, it reads as damaged, like the record that it replaces.
    pub fn push(
        &mut self,
        operation: Operation,
        body: Option<Body<'_>>,
    ) -> Result<Location, FileError> {
        self.check()?;
        let (is_damaged, end) = (body.is_none(), self.end());
        let Body { parts, mut checksum } = body.unwrap_or_default();
        let len = u32::try_from(parts[0].len() + parts[1].len())
            .map_err(|_| self.active().error(ErrorKind::FileTooLarge.into()))?;
        let Batch { to, records, .. } = &mut self.buffer;
        let from = records.len();
        // The second header is the tail that a write may add.
        records.reserve(len as usize + 2 * HEADER_LEN);
        records.extend_from_slice(&[0; HEADER_LEN]);
        parts.iter().for_each(|part| records.extend_from_slice(part));
        let (header, body) = records[from..].split_at_mut(HEADER_LEN);
        let key = to.segment.key.as_ref().filter(|_| operation.has_log());
        if let Some(key) = key {
            key.apply(end.offset + HEADER_LEN as u64, body);
            checksum = crc32c::crc32c(body);
        }
        let checksum = checksum ^ u32::from(is_damaged);
        let fields = Header { operation, is_encrypted: key.is_some(), len, checksum };
        header.copy_from_slice(&fields.encode(&to.segment.hash, end.offset));
        let at = Location { segment: end.segment, offset: end.offset, len };
        if operation.has_log() {
            self.index.apply(operation, at);
            self.mark.writers.insert(operation.log);
            self.changed = self.end();
        }
        Ok(at)
    }

    /// Appends a record of a log that exists, and returns its size.
    pub fn change(
        &mut self,
        kind: Kind,
        log: LogId,
        number: u64,
        body: Body<'_>,
    ) -> Result<u64, FileError> {
        if !self.index.has(log) {
            return Err(self.active().error(io::Error::other("the log was deleted")));
        }
        Ok(self.push(Operation { kind, log, number }, Some(body))?.size())
    }

    /// Appends the mark, and returns its number and body.
    pub fn push_mark(&mut self) -> Result<(u64, Vec<u8>), FileError> {
        self.mark.busy = Some(self.busy.logs());
        let (number, body) = self.mark.encode();
        self.push(Operation::general(Kind::Mark, number), Some(Body::new(&body)))?;
        self.mark.writers.clear();
        self.mark.since = self.end();
        self.busy.listed(self.mark.since);
        Ok((number, body))
    }

    /// Notes that a log has just got an entry. Returns whether that may be acknowledged before a sync.
    pub fn note_busy(&mut self, log: LogId) -> bool {
        !self.mark.always_synced && self.busy.note(log, self.changed, self.mark.synced)
    }

    /// Whether a sync would add nothing.
    pub fn is_synced(&self) -> bool {
        self.changed <= self.mark.synced && !self.busy.needs_mark()
    }

    /// The bytes of all segments.
    pub fn len(&self) -> u64 {
        self.sealed.values().map(|(_, len)| len).sum::<u64>() + self.end().offset
    }

    pub fn is_flushed(&self) -> bool {
        self.written == self.end()
    }

    /// The bytes in the buffer.
    pub fn buffered(&self) -> usize {
        self.buffer.records.len()
    }

    /// A copy of a record, if it is in the buffer.
    pub fn buffered_record(&self, at: Location) -> Option<Vec<u8>> {
        let from = at.offset.checked_sub(self.buffer.offset)? as usize;
        let record = self.buffer.records.get(from..from + at.size() as usize)?;
        (at.segment == self.active().number).then(|| record.to_vec())
    }

    /// Moves all buffered records to `out`, and goes on in the memory of `spare`.
    pub fn take(&mut self, out: &mut Vec<Batch>, spare: &mut Vec<u8>) {
        out.append(&mut self.ends);
        if !self.buffer.records.is_empty() {
            let (to, offset) = (self.buffer.to.clone(), self.end().offset);
            let next = Batch { to, offset, records: std::mem::take(spare) };
            out.push(std::mem::replace(&mut self.buffer, next));
        }
    }

    /// Frees the memory that the buffer does not need now.
    pub fn shrink(&mut self) {
        self.buffer.records.shrink_to_fit();
    }

    /// Continues in a published segment, at this offset. Returns the last one, with its length.
    pub fn roll(
        &mut self,
        (next, offset): (Active, u64),
    ) -> Result<(Arc<Segment>, u64), FileError> {
        self.push(Operation::general(Kind::End, 0), Some(Body::default()))?;
        let full = (self.active().clone(), self.end().offset);
        let next = Batch { to: Arc::new(next), offset, records: Vec::new() };
        self.ends.push(std::mem::replace(&mut self.buffer, next));
        self.sealed.insert(full.0.number, full.clone());
        Ok(full)
    }

    /// The segment of a live record.
    pub fn segment_of(&self, at: Location) -> Arc<Segment> {
        self.sealed.get(&at.segment).map_or(self.active(), |(sealed, _)| sealed).clone()
    }
}
