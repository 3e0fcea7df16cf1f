//! Reads, verifies, decrypts and decompresses the files of a stream and its consumers. Never
//! writes.

use super::compress::{CompressError, Unpacked, salvage};
use super::crypt::{AssetKey, CryptError, KeyRing};
use super::hash::{HASH_LEN, KeyedHash};
use super::layout;
use super::lengths::LengthTable;
use crate::base::fs::{File, Fs, OpenMode};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The system reported an error.
    #[error("{}: {}", path.display(), crate::base::fs::reason(source))]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file is encrypted, but no key is configured.
    #[error("{}: encrypted, and no key is configured", .0.display())]
    NoKey(PathBuf),
    /// The key file, or a file that its key sealed, cannot be opened.
    #[error("{}: {source}", path.display())]
    Crypt {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: CryptError,
    },
}

impl FileError {
    /// Adds the file's path to a system error.
    pub fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        |source| Self::Io { path, source }
    }

    /// Whether the file does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == ErrorKind::NotFound)
    }
}

/// The content of a file; `None` if it does not exist.
pub fn read_if_there(fs: &dyn Fs, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
    match fs.read(path) {
        Ok(content) => Ok(Some(content)),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        Err(e) => Err(FileError::io(path)(e)),
    }
}

/// The key of an asset from its key file; `None` if the asset is not encrypted.
///
/// # Errors
///
/// [`FileError::NoKey`] if there is a key file but no `keys`; other errors if the file cannot be
/// read or opened.
pub fn asset_key(
    fs: &dyn Fs,
    path: &Path,
    asset: &str,
    keys: Option<&KeyRing>,
) -> Result<Option<AssetKey>, FileError> {
    let Some(file) = read_if_there(fs, path)? else { return Ok(None) };
    let keys = keys.ok_or_else(|| FileError::NoKey(path.to_owned()))?;
    let opened = keys.open(asset, &file);
    opened.map(Some).map_err(|source| FileError::Crypt { path: path.to_owned(), source })
}

/// The unencrypted content of a `meta.inf`, and whether `meta.sum` matches it.
#[derive(Debug)]
pub struct Meta {
    /// The JSON text.
    pub content: Vec<u8>,
    /// Whether `meta.sum` exists and is right.
    pub sum_matches: bool,
    /// The key for the asset's other files.
    pub key: Option<AssetKey>,
}

/// Reads the `meta.inf` of a stream or consumer. For a stream, `asset` and `hashed` are its name.
/// For a consumer, `asset` comes from [`layout::consumer_asset`] and `hashed` is
/// `<stream>/<consumer>`.
///
/// # Errors
///
/// If a file cannot be read or decrypted. A wrong `meta.sum` is not an error.
pub fn meta(
    fs: &dyn Fs,
    dir: &Path,
    asset: &str,
    hashed: &str,
    keys: Option<&KeyRing>,
) -> Result<Meta, FileError> {
    let (mut meta, path) = (sealed_meta(fs, dir, asset, hashed, keys)?, dir.join(layout::META));
    if let Some(key) = &meta.key {
        meta.content =
            key.unseal(&meta.content).map_err(|source| FileError::Crypt { path, source })?;
    }
    Ok(meta)
}

/// Whether the `meta.inf` of a stream does not match its checksum. Encrypted, it is then unreadable.
///
/// # Errors
///
/// If a file cannot be read, or the stream's key cannot be opened.
pub fn is_meta_damaged(
    fs: &dyn Fs,
    dir: &Path,
    stream: &str,
    keys: Option<&KeyRing>,
) -> Result<bool, FileError> {
    // Under a wrong key, a missing file must not make the stream pass for damaged.
    asset_key(fs, &dir.join(layout::META_KEY), stream, keys)?;
    Ok(!sealed_meta(fs, dir, stream, stream, keys)?.sum_matches)
}

/// Like [`meta`], with the content as it is on disk.
fn sealed_meta(
    fs: &dyn Fs,
    dir: &Path,
    asset: &str,
    hashed: &str,
    keys: Option<&KeyRing>,
) -> Result<Meta, FileError> {
    let path = dir.join(layout::META);
    let content = fs.read(&path).map_err(FileError::io(&path))?;
    let sum = read_if_there(fs, &dir.join(layout::META_SUM))?;
    let sum_matches =
        sum.is_some_and(|sum| KeyedHash::named(hashed).hex(&content).as_bytes() == sum);
    let key = asset_key(fs, &dir.join(layout::META_KEY), asset, keys)?;
    Ok(Meta { content, sum_matches, key })
}

/// What is wrong with a whole block, or with its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    /// The key file cannot be opened, so nothing of the block is readable.
    #[error("key file: {0}")]
    Key(#[from] CryptError),
    /// The block is encrypted, but no key is configured.
    #[error("encrypted, and no key is configured")]
    NoKey,
    /// The block cannot be decompressed.
    #[error(transparent)]
    Compressed(#[from] CompressError),
}

/// Reads the blocks of a stream one after the other and reuses its buffers.
#[derive(Debug)]
pub struct BlockReader<'a> {
    fs: &'a dyn Fs,
    dir: &'a Path,
    stream: &'a str,
    keys: Option<&'a KeyRing>,
    raw: Vec<u8>,
    unpacked: Vec<u8>,
    lengths: LengthTable,
}

/// The records of a block.
#[derive(Debug)]
pub struct Block<'a> {
    /// The unencrypted records, as far as the block could be decompressed.
    pub records: &'a [u8],
    /// Length of the file, bytes.
    pub file_len: u64,
    /// Whether offsets in `records` are offsets in the file.
    pub is_plain: bool,
    /// Why `records` are incomplete.
    pub error: Option<BlockError>,
}

impl<'a> BlockReader<'a> {
    /// Creates a reader for a stream's folder of blocks.
    pub fn new(fs: &'a dyn Fs, dir: &'a Path, stream: &'a str, keys: Option<&'a KeyRing>) -> Self {
        Self {
            fs,
            dir,
            stream,
            keys,
            raw: Vec::new(),
            unpacked: Vec::new(),
            lengths: LengthTable::new(),
        }
    }

    /// Has records with wrong lengths fail their hash.
    pub(super) fn checking(self, lengths: LengthTable) -> Self {
        Self { lengths, ..self }
    }

    /// Reads a block.
    ///
    /// # Errors
    ///
    /// On an I/O error. Damaged content is reported in [`Block::error`] instead.
    pub fn read(&mut self, index: u32) -> Result<Block<'_>, FileError> {
        let path = layout::block(self.dir, index);
        let file = self.open(&path)?;
        fill(&*file, &mut self.raw).map_err(FileError::io(&path))?;
        let file_len = self.raw.len() as u64;
        let nothing = |error| Block { records: &[], file_len, is_plain: true, error: Some(error) };
        match self.key(index) {
            Ok(None) => {}
            Ok(Some(key)) => key.apply(0, &mut self.raw),
            Err(FileError::NoKey(_)) => return Ok(nothing(BlockError::NoKey)),
            Err(FileError::Crypt { source, .. }) => return Ok(nothing(BlockError::Key(source))),
            Err(e) => return Err(e),
        }
        self.unpacked.clear();
        let unpacked = salvage(&self.raw, &mut self.unpacked);
        if let Some(sums) = self.lengths.get(&index) {
            let is_plain = matches!(unpacked, Unpacked::Plain);
            let records = if is_plain { &mut self.raw } else { &mut self.unpacked };
            sums.expose_damage(records, &KeyedHash::for_block(self.stream, index));
        }
        Ok(match unpacked {
            Unpacked::Plain => Block { records: &self.raw, file_len, is_plain: true, error: None },
            Unpacked::Whole => {
                Block { records: &self.unpacked, file_len, is_plain: false, error: None }
            }
            Unpacked::Damaged(e) => {
                let error = Some(BlockError::Compressed(e));
                Block { records: &self.unpacked, file_len, is_plain: false, error }
            }
        })
    }

    /// The last 8 bytes of a block, which are the hash of its last record, and the block's length.
    /// The hash is all zeros if the block is shorter, and `None` if it cannot be decrypted.
    ///
    /// # Errors
    ///
    /// The underlying I/O error.
    pub fn last_hash(&mut self, index: u32) -> Result<(Option<[u8; HASH_LEN]>, u64), FileError> {
        let path = layout::block(self.dir, index);
        let file = self.open(&path)?;
        let mut hash = [0; HASH_LEN];
        let len = file.len().map_err(FileError::io(&path))?;
        let Some(at) = len.checked_sub(HASH_LEN as u64) else { return Ok((Some(hash), len)) };
        file.read_at(&mut hash, at).map_err(FileError::io(&path))?;
        match self.key(index) {
            Ok(None) => {}
            Ok(Some(key)) => key.apply(at, &mut hash),
            Err(FileError::NoKey(_) | FileError::Crypt { .. }) => return Ok((None, len)),
            Err(e) => return Err(e),
        }
        Ok((Some(hash), len))
    }

    fn open(&self, path: &Path) -> Result<Box<dyn File>, FileError> {
        self.fs.open(path, OpenMode::default()).map_err(FileError::io(path))
    }

    /// The key of a block. A block without a key file is not encrypted, even in an encrypted store,
    /// because it is older than the encryption.
    fn key(&self, index: u32) -> Result<Option<AssetKey>, FileError> {
        let asset = layout::block_asset(self.stream, index);
        asset_key(self.fs, &layout::block_key(self.dir, index), &asset, self.keys)
    }
}

/// Reads a whole file into `buf` and reuses its memory.
fn fill(file: &dyn File, buf: &mut Vec<u8>) -> io::Result<()> {
    let len = usize::try_from(file.len()?).map_err(io::Error::other)?;
    buf.resize(len, 0);
    let mut done = 0;
    while done < len {
        match file.read_at(&mut buf[done..], done as u64)? {
            0 => break,
            n => done += n,
        }
    }
    buf.truncate(done);
    Ok(())
}
