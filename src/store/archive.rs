//! The archive format of stream backups, without the compression around it. Go: `server/archive`.
//!
//! ```text
//! "NATSARC1", then per entry:
//! uvarint name length, varint timestamp, uvarint sequence,
//! uvarint header size, uvarint payload size, name, header, payload
//! ```
//!
//! The first entry of a backup is `state.json`. The entries `consumers/<name>` and the messages
//! follow, each message under its subject. An empty entry ends the backup.

use crate::base::codec::{Uvarint, put_uvarint, put_varint, unzigzag};
use std::io::{self, BufRead, Read, Write};

/// The first bytes of an archive.
pub const MAGIC: [u8; 8] = *b"NATSARC1";

/// Longest name that a reader accepts, bytes.
pub const NAME_LEN_MAX: u64 = 1 << 20;

/// The header of an entry; its bytes follow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// Name of a file or subject of a message.
    pub name: Vec<u8>,
    /// Nanoseconds since the Unix epoch.
    pub timestamp: i64,
    /// Sequence of a message; 0 for other entries.
    pub sequence: u64,
    /// Number of bytes at the start that are a message's headers.
    pub header_size: u64,
    /// Number of bytes after the headers.
    pub payload_size: u64,
}

impl Entry {
    /// Whether this entry ends a backup.
    pub fn is_end(&self) -> bool {
        *self == Self::default()
    }

    /// Number of bytes in the entry; `None` if it exceeds 63 bits, which upstream's reader cannot
    /// count.
    fn size(&self) -> Option<u64> {
        let size = self.header_size.checked_add(self.payload_size)?;
        i64::try_from(size).is_ok().then_some(size)
    }
}

/// A message of a stream.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// Its sequence, above all previous ones.
    pub seq: u64,
    /// Nanoseconds since the Unix epoch.
    pub time_ns: i64,
    /// Its subject.
    pub subject: &'a [u8],
    /// The header block, or empty.
    pub headers: &'a [u8],
    /// The payload.
    pub payload: &'a [u8],
}

/// What can go wrong with an archive.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The input is not an archive, or is truncated.
    #[error("archive: invalid archive stream")]
    Invalid,
    /// The next entry or the archive's end came before all bytes of this entry.
    #[error("archive: entry not fully written")]
    Incomplete,
    /// Bytes were written before the first entry.
    #[error("archive: no active entry")]
    NoEntry,
    /// More bytes were written than the entry announced.
    #[error("archive: write exceeds declared entry size")]
    TooLong,
    /// The size of an entry exceeds 63 bits.
    #[error("archive: negative entry size")]
    Size,
    /// The underlying reader or writer failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Writes an archive, entry by entry.
#[derive(Debug)]
pub struct Writer<W> {
    to: W,
    begun: bool,
    /// A buffer for the headers of entries.
    head: Vec<u8>,
    /// Bytes that are still missing from the current entry.
    missing: u64,
}

impl<W: Write> Writer<W> {
    /// Creates an archive that is written to `to`. Nothing is written before the first entry.
    pub fn new(to: W) -> Self {
        Self { to, begun: false, head: Vec::new(), missing: 0 }
    }

    /// Writes entries that follow others, and so have no [`MAGIC`] before them.
    pub fn continued(to: W) -> Self {
        Self { begun: true, ..Self::new(to) }
    }

    /// Writes the entry of a message.
    ///
    /// # Errors
    /// If the previous entry is incomplete, or writing fails.
    pub fn message(&mut self, message: &Message<'_>) -> Result<(), ArchiveError> {
        let Message { seq: sequence, time_ns: timestamp, subject, headers, payload } = *message;
        let (header_size, payload_size) = (headers.len() as u64, payload.len() as u64);
        let entry = Entry { name: Vec::new(), timestamp, sequence, header_size, payload_size };
        self.begin(subject, &entry)?;
        self.write(headers)?;
        self.write(payload)
    }

    /// Begins an entry.
    ///
    /// # Errors
    /// If the previous entry is incomplete, this one's size is out of range, or writing fails.
    pub fn entry(&mut self, entry: &Entry) -> Result<(), ArchiveError> {
        self.begin(&entry.name, entry)
    }

    fn begin(&mut self, name: &[u8], entry: &Entry) -> Result<(), ArchiveError> {
        let size = entry.size().ok_or(ArchiveError::Size)?;
        self.complete()?;
        let head = &mut self.head;
        head.clear();
        if !self.begun {
            head.extend_from_slice(&MAGIC);
        }
        put_uvarint(head, name.len() as u64);
        put_varint(head, entry.timestamp);
        put_uvarint(head, entry.sequence);
        put_uvarint(head, entry.header_size);
        put_uvarint(head, entry.payload_size);
        head.extend_from_slice(name);
        self.to.write_all(head)?;
        (self.begun, self.missing) = (true, size);
        Ok(())
    }

    /// Writes the next bytes of the current entry. If there are too many, writes those that fit and
    /// fails.
    ///
    /// # Errors
    /// If there is no entry, it would become too long, or writing fails.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        if bytes.is_empty() {
            return Ok(());
        }
        if self.missing == 0 {
            return Err(ArchiveError::NoEntry);
        }
        let fits = usize::try_from(self.missing).map_or(bytes.len(), |n| n.min(bytes.len()));
        self.to.write_all(&bytes[..fits])?;
        self.missing -= fits as u64;
        if fits < bytes.len() { Err(ArchiveError::TooLong) } else { Ok(()) }
    }

    /// Flushes the underlying writer.
    ///
    /// # Errors
    /// If flushing fails.
    pub fn flush(&mut self) -> Result<(), ArchiveError> {
        Ok(self.to.flush()?)
    }

    /// Ends the archive and returns the underlying writer.
    ///
    /// # Errors
    /// If the last entry is incomplete.
    pub fn finish(self) -> Result<W, ArchiveError> {
        self.complete()?;
        Ok(self.to)
    }

    fn complete(&self) -> Result<(), ArchiveError> {
        if self.missing == 0 { Ok(()) } else { Err(ArchiveError::Incomplete) }
    }
}

/// Reads an archive, entry by entry.
#[derive(Debug)]
pub struct Reader<R> {
    from: R,
    state: State,
    /// Bytes of the current entry that were not read yet.
    unread: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Start,
    Entries,
    End,
    /// Reading failed, and the archive cannot be read further.
    Broken,
}

impl<R: BufRead> Reader<R> {
    /// Reads the archive in `from`.
    pub fn new(from: R) -> Self {
        Self { from, state: State::Start, unread: 0 }
    }

    /// Reads what [`Writer::continued`] has written.
    pub fn continued(from: R) -> Self {
        Self { from, state: State::Entries, unread: 0 }
    }

    /// Skips the rest of the current entry and returns the next one; `None` at the end. Input
    /// shorter than [`MAGIC`] counts as an empty archive.
    ///
    /// # Errors
    /// If the input is not an archive or reading fails. The reader is unusable afterwards.
    pub fn next_entry(&mut self) -> Result<Option<Entry>, ArchiveError> {
        // Assume a failure until the next entry was read.
        let before = std::mem::replace(&mut self.state, State::Broken);
        let entry = match before {
            State::Start if !self.magic()? => None,
            State::Start | State::Entries => {
                self.skip_unread()?;
                if self.from.fill_buf()?.is_empty() { None } else { Some(self.head()?) }
            }
            State::End => None,
            State::Broken => return Err(ArchiveError::Invalid),
        };
        self.unread = match &entry {
            Some(entry) => entry.size().ok_or(ArchiveError::Invalid)?,
            None => 0,
        };
        self.state = if entry.is_some() { State::Entries } else { State::End };
        Ok(entry)
    }

    /// Reads the next bytes of the current entry into `into`; returns 0 at the entry's end.
    ///
    /// # Errors
    /// If the archive ends within the entry or reading fails.
    pub fn read(&mut self, into: &mut [u8]) -> Result<usize, ArchiveError> {
        let len = usize::try_from(self.unread).map_or(into.len(), |n| n.min(into.len()));
        if let Err(e) = self.from.read_exact(&mut into[..len]) {
            (self.state, self.unread) = (State::Broken, 0);
            return Err(cut(e));
        }
        self.unread -= len as u64;
        Ok(len)
    }

    /// Appends the rest of the current entry. Allocates memory only as bytes arrive.
    ///
    /// # Errors
    /// The same as for [`Reader::read`].
    pub fn read_to_end(&mut self, into: &mut Vec<u8>) -> Result<(), ArchiveError> {
        let read = self.from.by_ref().take(self.unread).read_to_end(into);
        let complete = matches!(read, Ok(len) if len as u64 == self.unread);
        self.unread = 0;
        if !complete {
            self.state = State::Broken;
        }
        read?;
        if complete { Ok(()) } else { Err(ArchiveError::Invalid) }
    }

    /// Reads and checks [`MAGIC`]; returns false if the input is too short for it.
    fn magic(&mut self) -> Result<bool, ArchiveError> {
        let mut magic = [0; MAGIC.len()];
        match self.from.read_exact(&mut magic) {
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
            read => read?,
        }
        if magic == MAGIC { Ok(true) } else { Err(ArchiveError::Invalid) }
    }

    fn skip_unread(&mut self) -> Result<(), ArchiveError> {
        let unread = std::mem::take(&mut self.unread);
        let skipped = io::copy(&mut self.from.by_ref().take(unread), &mut io::sink())?;
        if skipped == unread { Ok(()) } else { Err(ArchiveError::Invalid) }
    }

    fn head(&mut self) -> Result<Entry, ArchiveError> {
        let name_len = self.uvarint()?;
        let timestamp = unzigzag(self.uvarint()?);
        let (sequence, header_size, payload_size) =
            (self.uvarint()?, self.uvarint()?, self.uvarint()?);
        if name_len > NAME_LEN_MAX {
            return Err(ArchiveError::Invalid);
        }
        let mut name = Vec::new();
        self.from.by_ref().take(name_len).read_to_end(&mut name)?;
        if name.len() as u64 != name_len {
            return Err(ArchiveError::Invalid);
        }
        Ok(Entry { name, timestamp, sequence, header_size, payload_size })
    }

    fn uvarint(&mut self) -> Result<u64, ArchiveError> {
        let mut number = Uvarint::default();
        loop {
            let mut byte = [0];
            self.from.read_exact(&mut byte).map_err(cut)?;
            if let Some(value) = number.push(byte[0]).map_err(|_| ArchiveError::Invalid)? {
                return Ok(value);
            }
        }
    }
}

/// An unexpected end means that the archive is invalid.
fn cut(error: io::Error) -> ArchiveError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => ArchiveError::Invalid,
        _ => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn entry(name: &str, header_size: u64, payload_size: u64) -> Entry {
        Entry { name: name.into(), header_size, payload_size, ..Entry::default() }
    }

    /// Reads all entries with their bytes.
    fn read(bytes: &[u8]) -> Result<Vec<(Entry, Vec<u8>)>, ArchiveError> {
        let mut reader = Reader::new(bytes);
        let mut all = Vec::new();
        while let Some(entry) = reader.next_entry()? {
            let mut body = Vec::new();
            reader.read_to_end(&mut body)?;
            all.push((entry, body));
        }
        Ok(all)
    }

    #[test]
    fn a_writer_holds_to_the_sizes() {
        let mut writer = Writer::new(Vec::new());
        assert!(matches!(writer.write(b"x"), Err(ArchiveError::NoEntry)));
        assert!(writer.write(b"").is_ok());
        for size in [u64::MAX, 1 << 63] {
            assert!(matches!(writer.entry(&entry("a", size, 0)), Err(ArchiveError::Size)));
        }
        assert!(matches!(writer.entry(&entry("a", i64::MAX as u64, 1)), Err(ArchiveError::Size)));
        writer.entry(&entry("a", 1, 2)).unwrap();
        writer.write(b"x").unwrap();
        assert!(matches!(writer.entry(&entry("b", 0, 0)), Err(ArchiveError::Incomplete)));
        assert!(matches!(writer.write(b"yzz"), Err(ArchiveError::TooLong)));
        assert!(matches!(writer.write(b"z"), Err(ArchiveError::NoEntry)));
        writer.entry(&entry("b", 0, 1)).unwrap();
        assert!(matches!(writer.finish(), Err(ArchiveError::Incomplete)));
    }

    #[test]
    fn the_end_has_its_own_entry() {
        let mut writer = Writer::new(Vec::new());
        writer.entry(&Entry::default()).unwrap();
        let bytes = writer.finish().unwrap();
        assert_eq!(bytes, *b"NATSARC1\0\0\0\0\0");
        assert!(read(&bytes).unwrap()[0].0.is_end());
    }

    #[test]
    fn sizes_are_not_believed() {
        let mut bytes = b"NATSARC1".to_vec();
        put_uvarint(&mut bytes, NAME_LEN_MAX + 1);
        bytes.extend_from_slice(&[0; 4]);
        assert!(matches!(read(&bytes), Err(ArchiveError::Invalid)));
        for (header, payload) in [(u64::MAX, 1), (1 << 62, 1 << 62), (0, i64::MAX as u64)] {
            let mut bytes = b"NATSARC1\0\0\0".to_vec();
            put_uvarint(&mut bytes, header);
            put_uvarint(&mut bytes, payload);
            assert!(matches!(read(&bytes), Err(ArchiveError::Invalid)));
        }
    }

    fn entries() -> impl Strategy<Value = Vec<(Entry, Vec<u8>)>> {
        let entry = (any::<Vec<u8>>(), any::<i64>(), any::<u64>(), any::<Vec<u8>>(), 0..=100u64);
        let entry = entry.prop_map(|(name, timestamp, sequence, body, part)| {
            let header_size = body.len() as u64 * part / 100;
            let payload_size = body.len() as u64 - header_size;
            (Entry { name, timestamp, sequence, header_size, payload_size }, body)
        });
        prop::collection::vec(entry, 0..6)
    }

    proptest! {
        #[test]
        fn is_read_back(entries in entries(), piece in 1..9usize) {
            let mut writer = Writer::new(Vec::new());
            // The lengths at which an archive can be cut off unnoticed.
            let mut ends: Vec<usize> = (0..=MAGIC.len()).collect();
            for (entry, body) in &entries {
                writer.entry(entry).unwrap();
                for piece in body.chunks(piece) {
                    writer.write(piece).unwrap();
                }
                ends.push(writer.to.len());
            }
            let bytes = writer.finish().unwrap();
            prop_assert_eq!(read(&bytes).unwrap(), entries);
            for len in 0..bytes.len() {
                prop_assert_eq!(read(&bytes[..len]).is_ok(), ends.contains(&len), "{}", len);
                let mut damaged = bytes.clone();
                damaged[len] ^= 0x80;
                let _ = read(&damaged);
                // Skipping must find the same errors as reading.
                let mut reader = Reader::new(&bytes[..len]);
                let skipped = loop {
                    match reader.next_entry() {
                        Ok(Some(_)) => {}
                        end => break end.is_ok(),
                    }
                };
                prop_assert_eq!(skipped, ends.contains(&len));
                // After the end or an error, the reader must stay in that state.
                prop_assert_eq!(matches!(reader.next_entry(), Ok(None)), skipped);
            }
        }
    }
}
