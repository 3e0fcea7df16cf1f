//! Appends records to the newest segment.

use super::busy::Busy;
use super::index::{Index, Location};
use super::record::{HEADER_LEN, Header, Kind, Mark, Operation, Position};
use super::segment::Segment;
use super::{LogId, Options};
use crate::base::fs::reason;
use crate::base::sorted::SortedMap;
use crate::store::file::files::FileError;
use std::io::{self, ErrorKind};
use std::sync::Arc;

/// The buffer is written when it holds this much.
const BUFFER_MAX: usize = 256 << 10;
/// A body of this length is written at once, without a copy.
const LONG_BODY: usize = 32 << 10;

/// The body of a record. All groups share the log's lock, so the checksum is taken before that.
#[derive(Clone, Copy, Debug, Default)]
pub struct Body<'a> {
    bytes: &'a [u8],
    checksum: u32,
}

impl<'a> Body<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, checksum: crc32c::crc32c(bytes) }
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
    pub active: Arc<Segment>,
    /// The length of the active segment's file, which the buffer follows.
    written: u64,
    buffer: Vec<u8>,
    /// The next mark.
    pub mark: Mark,
    pub busy: Busy,
    /// The end of the last record that needs a sync.
    pub changed: Position,
    /// Why nothing more can be written.
    failure: Option<(ErrorKind, String)>,
}

impl Writer {
    pub fn new(index: Index, (active, written): (Segment, u64), options: &Options) -> Self {
        let start = Position { segment: active.number, offset: 0 };
        let Options { boot, always_synced, .. } = *options;
        Self {
            last_log: index.logs().last().copied().unwrap_or(LogId(0)),
            index,
            names: SortedMap::new(),
            sealed: SortedMap::new(),
            mark: Mark { boot, always_synced, since: start, ..Mark::default() },
            busy: Busy::default(),
            active: Arc::new(active),
            written,
            buffer: Vec::new(),
            changed: start,
            failure: None,
        }
    }

    pub fn end(&self) -> Position {
        Position { segment: self.active.number, offset: self.written + self.buffer.len() as u64 }
    }

    /// Fails if an earlier write or sync has.
    pub fn check(&self) -> Result<(), FileError> {
        let Some((kind, text)) = &self.failure else { return Ok(()) };
        Err(self.active.error(io::Error::new(*kind, text.clone())))
    }

    /// Refuses all further writes.
    pub fn fail(&mut self, error: io::Error) -> FileError {
        self.failure.get_or_insert_with(|| (error.kind(), reason(&error)));
        self.active.error(error)
    }

    /// Appends a record. Without a `body`, it reads as damaged, like the record that it replaces.
    pub fn push(
        &mut self,
        operation: Operation,
        body: Option<Body<'_>>,
    ) -> Result<Location, FileError> {
        self.check()?;
        let (is_damaged, mut body, end) = (body.is_none(), body.unwrap_or_default(), self.end());
        let len = u32::try_from(body.bytes.len())
            .map_err(|_| self.active.error(ErrorKind::FileTooLarge.into()))?;
        let (key, mut encrypted) =
            (self.active.key.as_ref().filter(|_| operation.has_log()), Vec::new());
        if let Some(key) = key {
            encrypted.extend_from_slice(body.bytes);
            key.apply(end.offset + HEADER_LEN as u64, &mut encrypted);
            body = Body::new(&encrypted);
        }
        let (body, checksum) = (body.bytes, body.checksum ^ u32::from(is_damaged));
        let header = Header { operation, is_encrypted: key.is_some(), len, checksum };
        self.buffer.extend_from_slice(&header.encode(&self.active.hash, end.offset));
        if body.len() >= LONG_BODY || self.buffer.len() >= BUFFER_MAX {
            self.write(body)?;
        } else {
            self.buffer.extend_from_slice(body);
        }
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
            return Err(self.active.error(io::Error::other("the group's log was deleted")));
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
        self.buffer.is_empty()
    }

    pub fn flush(&mut self) -> Result<(), FileError> {
        self.check()?;
        if self.is_flushed() { Ok(()) } else { self.write(&[]) }
    }

    /// Writes the buffer, and then `rest`.
    fn write(&mut self, rest: &[u8]) -> Result<(), FileError> {
        let written = match rest {
            _ if self.active.is_reused => {
                let (len, end) = (self.buffer.len(), self.end().offset + rest.len() as u64);
                self.buffer.extend_from_slice(rest);
                self.buffer.extend_from_slice(&Header::tail(&self.active.hash, end));
                let written = self.active.file.write_at(&self.buffer, self.written);
                self.buffer.truncate(len);
                self.buffer.shrink_to(4 * BUFFER_MAX);
                written
            }
            [] => self.active.file.append(&self.buffer),
            rest => self.active.file.append_vectored(&[&self.buffer, rest]),
        };
        if let Err(error) = written {
            // Half a record would put the busy logs in doubt.
            _ = self.active.file.set_len(self.written);
            return Err(self.fail(error));
        }
        self.written += (self.buffer.len() + rest.len()) as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Continues in a published segment of this length. Returns the last one, with its length.
    pub fn roll(&mut self, (next, len): (Segment, u64)) -> Result<(Arc<Segment>, u64), FileError> {
        self.push(Operation::general(Kind::End, 0), Some(Body::default()))?;
        self.flush()?;
        let full = std::mem::replace(&mut self.active, Arc::new(next));
        let full = (full, std::mem::replace(&mut self.written, len));
        self.sealed.insert(full.0.number, full.clone());
        Ok(full)
    }

    /// The segment from which a live record can be read.
    pub fn segment_of(&mut self, at: Location) -> Result<Arc<Segment>, FileError> {
        if let Some((sealed, _)) = self.sealed.get(&at.segment) {
            return Ok(sealed.clone());
        }
        if at.offset >= self.written {
            self.flush()?;
        }
        Ok(self.active.clone())
    }
}
