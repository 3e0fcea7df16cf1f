//! The files of the log, `<number>.<random digits>.wal`.

use super::Options;
use super::index::Location;
use super::record::{FORMAT, FORMAT_FILLED, FORMAT_REUSED, HEADER_LEN, Header, Kind, Operation};
use crate::base::Env;
use crate::base::fs::{File, Fs, OpenMode};
use crate::store::file::crypt::{AssetKey, KeyRing};
use crate::store::file::files::FileError;
use crate::store::file::hash::KeyedHash;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The name of a segment until it is published.
pub const UNPUBLISHED: &str = "new.tmp";
/// Sequential readers take this much at once.
const READ_AHEAD: usize = 256 << 10;
/// A file is filled with at least this many zeros at a time. A longer write gets none, since it takes
/// about as long as the change of the file's length.
const FILL_MIN: u64 = 32 << 10;

/// An open segment.
#[derive(Debug)]
pub struct Segment {
    pub number: u32,
    pub path: PathBuf,
    pub file: Arc<dyn File>,
    pub hash: KeyedHash,
    /// Encrypts bodies by their offset. No offset gets two records, since each start begins a segment.
    pub key: Option<AssetKey>,
    /// The number of its first record.
    format: u64,
}

/// The segment that takes new records.
#[derive(Debug)]
pub struct Active {
    pub segment: Arc<Segment>,
    /// The file, for writing. It bypasses the system's cache if each write is synced anyway.
    file: Arc<dyn File>,
    /// The length of the file, with its old bytes or zeros.
    filled: AtomicU64,
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// The segments in a folder, in order.
pub fn list(fs: &dyn Fs, dir: &Path) -> Result<Vec<(u32, PathBuf)>, FileError> {
    let number = |path: &Path| name(path).strip_suffix(".wal")?.split_once('.')?.0.parse().ok();
    let paths = fs.read_dir(dir).map_err(FileError::io(dir))?;
    Ok(paths.into_iter().filter_map(|path| Some((number(&path)?, path))).collect())
}

impl Active {
    /// Creates the segment after `previous`, in the `spare` file if there is one, and returns the end of its
    /// first record, too. Recovery ignores it until [`Segment::publish`].
    pub fn create(
        env: &Env,
        options: &Options,
        previous: u32,
        spare: Option<&Path>,
    ) -> Result<(Self, u64), FileError> {
        let (fs, dir, keys) = (env.fs(), &options.dir, options.keys.as_deref());
        let exhausted = || FileError::io(dir)(io::Error::other("no segment number is left"));
        let (number, mut salt) = (previous.checked_add(1).ok_or_else(exhausted)?, [0; 8]);
        env.entropy(&mut salt);
        let name = format!("{number:010}.{}.wal", data_encoding::HEXLOWER.encode(&salt));
        let (key, body) = keys.map(|keys| keys.create(&name, &mut |buf| env.entropy(buf))).unzip();
        let (body, hash) = (body.unwrap_or_default(), KeyedHash::named(&name));
        let format = match spare {
            Some(_) => FORMAT_REUSED,
            None if options.always_synced => FORMAT_FILLED,
            None => FORMAT,
        };
        let header = Header {
            operation: Operation::general(Kind::Begin, format),
            is_encrypted: false,
            len: body.len() as u32,
            checksum: crc32c::crc32c(&body),
        };
        let (aside, mut begin) =
            (dir.join(UNPUBLISHED), [&header.encode(&hash, 0)[..], &body].concat());
        let create = || {
            // Under its old name, the file must not turn up with other content.
            spare
                .map_or(Ok(()), |spare| fs.rename(spare, &aside).and_then(|()| fs.sync_dir(dir)))?;
            let (is_new, mode) =
                (spare.is_none(), OpenMode { write: true, pinned: true, ..OpenMode::default() });
            let cached: Arc<dyn File> =
                fs.open(&aside, OpenMode { create: is_new, truncate: is_new, ..mode })?.into();
            let file = match options.always_synced {
                true => fs.open(&aside, OpenMode { direct: true, ..mode })?.into(),
                false => cached.clone(),
            };
            let filled = cached.len()?.into();
            let segment = Segment { number, path: dir.join(name), file: cached, hash, key, format };
            let active = Self { segment: Arc::new(segment), file, filled };
            active.write(&mut begin, 0, 0).map(|()| (active, begin.len() as u64))
        };
        create().map_err(FileError::io(&aside))
    }

    /// Writes records. A file that has to grow for them gets up to `fill_max` zeros more, so that the next syncs
    /// change no metadata. `records` is the same afterwards.
    pub fn write(&self, records: &mut Vec<u8>, offset: u64, fill_max: u64) -> io::Result<()> {
        if self.segment.format == FORMAT {
            // Half a record would put the busy logs in doubt.
            return self
                .file
                .write_at(records, offset)
                .inspect_err(|_| _ = self.file.set_len(offset));
        }
        let (len, filled) = (records.len(), self.filled.load(Ordering::Relaxed));
        records.extend_from_slice(&Header::tail(&self.segment.hash, offset + len as u64));
        if offset + records.len() as u64 > filled && (len as u64) < FILL_MIN {
            // The fill doubles, so an idle server writes little.
            records.resize(records.len() + filled.max(FILL_MIN).min(fill_max) as usize, 0);
        }
        let (written, end) = (self.file.write_at(records, offset), offset + records.len() as u64);
        records.truncate(len);
        written.map(|()| _ = self.filled.fetch_max(end, Ordering::Relaxed))
    }
}

impl Segment {
    /// Whether it overwrites the file of a retired segment. That spares the system new pages and blocks. The old
    /// records do not match the new hash.
    pub fn is_reused(&self) -> bool {
        self.format == FORMAT_REUSED
    }

    /// Syncs a new segment, and gives it its name durably.
    pub fn publish(&self, fs: &dyn Fs, dir: &Path) -> Result<(), FileError> {
        self.file
            .sync_data()
            .and_then(|()| fs.rename(&dir.join(UNPUBLISHED), &self.path))
            .and_then(|()| fs.sync_dir(dir))
            .map_err(|e| self.error(e))
    }

    /// Opens a segment for reading. Encrypted bodies need [`Segment::read_beginning`].
    pub fn open(fs: &dyn Fs, number: u32, path: PathBuf) -> Result<Self, FileError> {
        let file = fs.open(&path, OpenMode::default()).map_err(FileError::io(&path))?;
        Ok(Self {
            number,
            hash: KeyedHash::named(name(&path)),
            path,
            file: file.into(),
            key: None,
            format: FORMAT,
        })
    }

    /// Checks the format and takes the key. If that record is damaged, so is every encrypted body.
    pub fn read_beginning(&mut self, keys: Option<&KeyRing>) -> Result<(), FileError> {
        let mut reader = Reader::exact(self);
        let Some(header) = reader.header(0)? else { return Ok(()) };
        let Operation { kind, number: format, .. } = header.operation;
        if kind != Kind::Begin || !(FORMAT..=FORMAT_FILLED).contains(&format) {
            return Err(self.error(io::Error::other("a later release has written this file")));
        }
        if let Some(body) = reader.stored_body(0, &header)?.filter(|body| !body.is_empty()) {
            let keys = keys.ok_or_else(|| FileError::NoKey(self.path.clone()))?;
            let key = keys.open(name(&self.path), body);
            self.key =
                Some(key.map_err(|source| FileError::Crypt { path: self.path.clone(), source })?);
        }
        self.format = format;
        Ok(())
    }

    pub fn error(&self, source: io::Error) -> FileError {
        FileError::io(&self.path)(source)
    }
}

/// Reads the records of a segment. Its methods return `None` for damage.
pub struct Reader<'a> {
    segment: &'a Segment,
    ahead: usize,
    /// The offset of `buffer` in the file.
    start: u64,
    buffer: Vec<u8>,
}

impl<'a> Reader<'a> {
    /// For a record that is not in the file yet, but in `bytes`.
    pub fn unwritten(segment: &'a Segment, at: Location, bytes: Vec<u8>) -> Self {
        Self { segment, ahead: 0, start: at.offset, buffer: bytes }
    }

    /// For one record.
    pub fn exact(segment: &'a Segment) -> Self {
        Self { segment, ahead: 0, start: 0, buffer: Vec::new() }
    }

    /// For many records in order.
    pub fn sequential(segment: &'a Segment) -> Self {
        Self { ahead: READ_AHEAD, ..Self::exact(segment) }
    }

    /// Returns fewer bytes at the end of the file.
    fn bytes(&mut self, offset: u64, len: usize) -> Result<&[u8], FileError> {
        if offset < self.start || offset + len as u64 > self.start + self.buffer.len() as u64 {
            self.buffer.resize(len.max(self.ahead), 0);
            let read = self.segment.file.read_at(&mut self.buffer, offset);
            self.buffer.truncate(read.map_err(|e| self.segment.error(e))?);
            self.start = offset;
        }
        let rest = &self.buffer[(offset - self.start) as usize..];
        Ok(&rest[..len.min(rest.len())])
    }

    pub fn header(&mut self, offset: u64) -> Result<Option<Header>, FileError> {
        let hash = &self.segment.hash;
        Ok(Header::decode(self.bytes(offset, HEADER_LEN)?, hash, offset))
    }

    /// The body of the record at `offset`, not decrypted.
    pub fn stored_body(
        &mut self,
        offset: u64,
        header: &Header,
    ) -> Result<Option<&[u8]>, FileError> {
        let body = self.bytes(offset + HEADER_LEN as u64, header.len as usize)?;
        Ok((body.len() == header.len as usize && crc32c::crc32c(body) == header.checksum)
            .then_some(body))
    }

    /// The content of an entry or a value.
    pub fn content(&mut self, at: Location) -> Result<Option<Vec<u8>>, FileError> {
        self.bytes(at.offset, at.size() as usize)?;
        let Some(header) = self.header(at.offset)? else { return Ok(None) };
        let Some(mut body) = self.stored_body(at.offset, &header)?.map(<[u8]>::to_vec) else {
            return Ok(None);
        };
        match &self.segment.key {
            _ if !header.is_encrypted => {}
            Some(key) => key.apply(at.offset + HEADER_LEN as u64, &mut body),
            None => return Ok(None),
        }
        Ok(Some(body))
    }
}
