//! Opens, reads and replaces the files of a running store's blocks.

use super::super::compress;
use super::super::crypt::{AssetKey, KeyRing};
use super::super::files::{self, FileError};
use super::super::layout;
use super::super::record::{HEADER_LEN, Header};
use crate::base::Env;
use crate::base::fs::{File, OpenMode};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Size of a read when nothing suggests that the following records are needed.
const WINDOW_MIN: usize = 4 * 1024;
/// Size of a read for callers that read sequentially.
const WINDOW_MAX: usize = 256 * 1024;
/// Permissions of files.
pub(super) const FILE_MODE: u32 = 0o600;

/// The location of a stream's blocks, and a read-ahead buffer for one of them.
pub(super) struct Disk {
    pub env: Env,
    /// The folder of blocks.
    pub dir: PathBuf,
    /// The stream's name.
    pub stream: String,
    pub keys: Option<Arc<KeyRing>>,
    window: Window,
    scratch: Vec<u8>,
}

/// A decrypted part of a block's file.
#[derive(Default)]
struct Window {
    block: u32,
    start: u64,
    bytes: Vec<u8>,
}

/// An open block file.
pub(super) struct BlockFile {
    pub file: Arc<dyn File>,
    pub key: Option<AssetKey>,
}

/// Which part of a record the caller needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Header,
    Whole,
}

impl Disk {
    pub fn new(env: &Env, dir: &Path, stream: &str, keys: Option<Arc<KeyRing>>) -> Self {
        Self {
            env: env.clone(),
            dir: dir.to_owned(),
            stream: stream.to_owned(),
            keys,
            window: Window::default(),
            scratch: Vec::new(),
        }
    }

    pub fn block_path(&self, index: u32) -> PathBuf {
        layout::block(&self.dir, index)
    }

    /// Opens an existing block.
    pub fn open_block(&self, index: u32) -> io::Result<BlockFile> {
        self.open_block_at(
            index,
            &self.block_path(index),
            OpenMode { write: true, ..OpenMode::default() },
        )
    }

    /// Opens an existing block under any of its file's names.
    pub fn open_block_at(&self, index: u32, path: &Path, mode: OpenMode) -> io::Result<BlockFile> {
        let fs = self.env.fs();
        let key_path = layout::block_key(&self.dir, index);
        let asset = layout::block_asset(&self.stream, index);
        let key = files::asset_key(fs, &key_path, &asset, self.keys.as_deref()).map_err(to_io)?;
        let file = Arc::from(fs.open(path, mode)?);
        Ok(BlockFile { file, key })
    }

    /// Length of a block's file, and whether it is compressed.
    pub fn look_at_block(&self, index: u32) -> io::Result<(u64, bool)> {
        let file = self.open_block(index)?;
        let mut head = Vec::new();
        fill(&*file.file, &mut head, 0, compress::HEAD_LEN)?;
        if let Some(key) = &file.key {
            key.apply(0, &mut head);
        }
        Ok((file.file.len()?, compress::is_packed(&head)))
    }

    /// Creates a block. Writes its key first, because a block without a key counts as unencrypted.
    pub fn create_block(&self, index: u32) -> io::Result<BlockFile> {
        let fs = self.env.fs();
        let mut key = None;
        if let Some(keys) = &self.keys {
            let asset = layout::block_asset(&self.stream, index);
            let (created, content) = keys.create(&asset, &mut |buf| self.env.entropy(buf));
            fs.replace(&layout::block_key(&self.dir, index), &content, FILE_MODE)?;
            key = Some(created);
        }
        let mode = OpenMode {
            write: true,
            create: true,
            truncate: true,
            mode: FILE_MODE,
            ..OpenMode::default()
        };
        let file = Arc::from(fs.open(&self.block_path(index), mode)?);
        Ok(BlockFile { file, key })
    }

    /// Durably replaces a block's file with `content`, which the caller has compressed if
    /// necessary.
    pub fn replace_block(
        &mut self,
        index: u32,
        key: Option<&AssetKey>,
        mut content: Vec<u8>,
    ) -> io::Result<()> {
        if let Some(key) = key {
            key.apply(0, &mut content);
        }
        self.forget(index);
        self.env.fs().replace(&self.block_path(index), &content, FILE_MODE)
    }

    /// Removes a block's files. This is durable after the directory was synced.
    pub fn remove_block(&mut self, index: u32) -> io::Result<()> {
        self.forget(index);
        let fs = self.env.fs();
        gone(fs.remove_file(&self.block_path(index)))?;
        gone(fs.remove_file(&layout::block_key(&self.dir, index)))
    }

    /// Removes a folder that the store has left. A checkpoint may have been creating one file in
    /// it at that moment.
    pub fn remove_left(&self, dir: &Path) -> io::Result<()> {
        let remove = || gone(self.env.fs().remove_dir_all(dir));
        match remove() {
            Err(e) if e.kind() == io::ErrorKind::DirectoryNotEmpty => remove(),
            removed => removed,
        }
    }

    /// Drops the window if it belongs to this block, whose file has changed.
    pub fn forget(&mut self, index: u32) {
        if self.window.block == index {
            self.window.bytes.clear();
        }
    }

    /// Writes at the end of a block's file, encrypted if the block is.
    pub fn write(&mut self, file: &BlockFile, bytes: &[u8], at: u64) -> io::Result<()> {
        let Some(key) = &file.key else { return file.file.write_at(bytes, at) };
        self.scratch.clear();
        self.scratch.extend_from_slice(bytes);
        key.apply(at, &mut self.scratch);
        file.file.write_at(&self.scratch, at)
    }

    /// Reads a record or its header from `at`, but nothing after `end`. Returns fewer bytes if
    /// there are no more.
    pub fn read(
        &mut self,
        index: u32,
        file: &BlockFile,
        at: u64,
        end: u64,
        part: Part,
    ) -> io::Result<&[u8]> {
        let found = self.window.from(index, at);
        if found.is_none_or(|bytes| !suffices(bytes, part)) {
            let reads_on = self.window.block == index
                && at >= self.window.start
                && at <= self.window.end() + WINDOW_MIN as u64
                && !self.window.bytes.is_empty();
            let len = match reads_on {
                true => (self.window.bytes.len() * 2).clamp(WINDOW_MIN, WINDOW_MAX),
                false => WINDOW_MIN,
            };
            self.window.fill(index, file, at, end, len)?;
            let wanted = match Header::decode(&self.window.bytes) {
                Ok(header) if part == Part::Whole => header.len,
                _ => 0,
            };
            if wanted > self.window.bytes.len() {
                self.window.fill(index, file, at, end, wanted)?;
            }
        }
        Ok(self.window.from(index, at).unwrap_or_default())
    }

    /// The whole decrypted content of a block's file.
    pub fn read_all(&self, file: &BlockFile) -> io::Result<Vec<u8>> {
        let len = usize::try_from(file.file.len()?).map_err(io::Error::other)?;
        let mut bytes = Vec::new();
        fill(&*file.file, &mut bytes, 0, len)?;
        if let Some(key) = &file.key {
            key.apply(0, &mut bytes);
        }
        Ok(bytes)
    }
}

impl Window {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    fn from(&self, block: u32, at: u64) -> Option<&[u8]> {
        if self.block != block {
            return None;
        }
        let from = usize::try_from(at.checked_sub(self.start)?).ok()?;
        self.bytes.get(from..).filter(|bytes| !bytes.is_empty())
    }

    fn fill(
        &mut self,
        block: u32,
        file: &BlockFile,
        at: u64,
        end: u64,
        len: usize,
    ) -> io::Result<()> {
        (self.block, self.start) = (block, at);
        let left = usize::try_from(end.saturating_sub(at)).unwrap_or(usize::MAX);
        let filled = fill(&*file.file, &mut self.bytes, at, len.min(left));
        if filled.is_err() {
            self.bytes.clear();
        }
        filled?;
        if let Some(key) = &file.key {
            key.apply(at, &mut self.bytes);
        }
        Ok(())
    }
}

/// Whether `bytes` include the needed part of their first record.
fn suffices(bytes: &[u8], part: Part) -> bool {
    match part {
        Part::Header => bytes.len() >= HEADER_LEN,
        Part::Whole => Header::decode(bytes).is_ok_and(|header| header.len <= bytes.len()),
    }
}

/// Reads `len` bytes, or as many as there are.
fn fill(file: &dyn File, buf: &mut Vec<u8>, at: u64, len: usize) -> io::Result<()> {
    buf.resize(len, 0);
    let mut done = 0;
    while done < len {
        match file.read_at(&mut buf[done..], at + done as u64)? {
            0 => break,
            n => done += n,
        }
    }
    buf.truncate(done);
    Ok(())
}

/// Ignores the error if there was nothing to remove.
pub(super) fn gone(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn to_io(error: FileError) -> io::Error {
    match error {
        FileError::Io { source, .. } => source,
        error => io::Error::new(io::ErrorKind::InvalidData, error),
    }
}
