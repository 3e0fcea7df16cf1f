//! The files of the log, `<number>.<random digits>.wal`.

use super::index::Location;
use super::record::{FORMAT, FORMAT_REUSED, HEADER_LEN, Header, Kind, Operation};
use crate::base::Env;
use crate::base::fs::{File, Fs, OpenMode};
use crate::store::file::crypt::{AssetKey, KeyRing};
use crate::store::file::files::FileError;
use crate::store::file::hash::KeyedHash;
use std::io;
use std::path::{Path, PathBuf};

/// The name of a segment until it is published.
pub const UNPUBLISHED: &str = "new.tmp";
/// Sequential readers take this much at once.
const READ_AHEAD: usize = 256 << 10;

/// An open segment.
#[derive(Debug)]
pub struct Segment {
    pub number: u32,
    pub path: PathBuf,
    pub file: Box<dyn File>,
    pub hash: KeyedHash,
    /// Encrypts bodies by their offset. No offset is written twice, since each start begins a segment.
    pub key: Option<AssetKey>,
    /// Whether it overwrites the file of a retired segment. That spares the system new pages and blocks. The old
    /// records do not match the new hash.
    pub is_reused: bool,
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

impl Segment {
    /// Creates the segment after `previous`, in the `spare` file if there is one, and returns its length, too.
    /// Recovery ignores it until [`Segment::publish`].
    pub fn create(
        env: &Env,
        dir: &Path,
        previous: u32,
        keys: Option<&KeyRing>,
        spare: Option<&Path>,
    ) -> Result<(Self, u64), FileError> {
        let exhausted = || FileError::io(dir)(io::Error::other("no segment number is left"));
        let (number, mut salt) = (previous.checked_add(1).ok_or_else(exhausted)?, [0; 8]);
        env.entropy(&mut salt);
        let name = format!("{number:010}.{}.wal", data_encoding::HEXLOWER.encode(&salt));
        let (key, body) = keys.map(|keys| keys.create(&name, &mut |buf| env.entropy(buf))).unzip();
        let (body, hash) = (body.unwrap_or_default(), KeyedHash::named(&name));
        let is_reused = spare.is_some();
        let header = Header {
            operation: Operation::general(
                Kind::Begin,
                if is_reused { FORMAT_REUSED } else { FORMAT },
            ),
            is_encrypted: false,
            len: body.len() as u32,
            checksum: crc32c::crc32c(&body),
        };
        let (aside, begin) =
            (dir.join(UNPUBLISHED), [&header.encode(&hash, 0)[..], &body].concat());
        let (fs, len) = (env.fs(), begin.len() as u64);
        let mode =
            OpenMode { append: !is_reused, write: is_reused, pinned: true, ..OpenMode::default() };
        let file = match spare {
            None => fs.write(&aside, &begin, 0).and_then(|()| fs.open(&aside, mode)),
            // Under its old name, the file must not turn up with other content.
            Some(spare) => fs.rename(spare, &aside).and_then(|()| {
                fs.sync_dir(dir)?;
                let file = fs.open(&aside, mode)?;
                file.write_at(&[&begin[..], &Header::tail(&hash, len)].concat(), 0).map(|()| file)
            }),
        };
        let file = file.map_err(FileError::io(&aside))?;
        Ok((Self { number, path: dir.join(name), file, hash, key, is_reused }, len))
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
            file,
            key: None,
            is_reused: false,
        })
    }

    /// Checks the format and takes the key. If that record is damaged, so is every encrypted body.
    pub fn read_beginning(&mut self, keys: Option<&KeyRing>) -> Result<(), FileError> {
        let mut reader = Reader::exact(self);
        let Some(header) = reader.header(0)? else { return Ok(()) };
        let is_reused = header.operation == Operation::general(Kind::Begin, FORMAT_REUSED);
        if !is_reused && header.operation != Operation::general(Kind::Begin, FORMAT) {
            return Err(self.error(io::Error::other("a later release has written this file")));
        }
        if let Some(body) = reader.stored_body(0, &header)?.filter(|body| !body.is_empty()) {
            let keys = keys.ok_or_else(|| FileError::NoKey(self.path.clone()))?;
            let key = keys.open(name(&self.path), body);
            self.key =
                Some(key.map_err(|source| FileError::Crypt { path: self.path.clone(), source })?);
        }
        self.is_reused = is_reused;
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
