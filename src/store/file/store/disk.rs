//! Opens, reads and replaces the files of a running store's blocks.

use super::super::compress;
use super::super::crypt::{AssetKey, KeyRing};
use super::super::files::{self, FileError};
use super::super::layout;
use super::super::manifest::Manifest;
use super::logged::Logged;
use super::window::Window;
use crate::base::Env;
use crate::base::fs::{File, OpenMode};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Permissions of files.
pub(super) const FILE_MODE: u32 = 0o600;
/// Files are copied in pieces of this size, which stay in the processor's cache.
const COPY_LEN: u64 = 128 * 1024;

/// The location of a stream's blocks, and a read-ahead buffer for one of them.
pub(super) struct Disk {
    pub env: Env,
    /// The folder of blocks.
    pub dir: PathBuf,
    /// The stream's name.
    pub stream: String,
    pub keys: Option<Arc<KeyRing>>,
    pub window: Window,
    /// Set while the shared log makes the writes durable.
    pub logged: Option<Logged>,
    /// Lists the blocks that must exist. Only a server's streams have one.
    pub manifest: Option<Arc<Manifest>>,
    /// The blocks that were replaced, and have to be listed again.
    pub replaced: Vec<u32>,
    /// Whether a block was removed since this was last cleared.
    pub has_removed: bool,
    /// The bytes that were written since the last sync began.
    pub unsynced_bytes: u64,
    /// Whether records have left the log, or a block has changed, without a sync that would save the checksums of
    /// lengths.
    pub are_lengths_due: bool,
    scratch: Vec<u8>,
}

/// An open block file.
pub(super) struct BlockFile {
    pub file: Arc<dyn File>,
    pub key: Option<AssetKey>,
}

impl BlockFile {
    /// Fills `out` with the decrypted content from `at` on; returns how many bytes there were.
    pub fn read(&self, out: &mut [u8], at: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < out.len() {
            match self.file.read_at(&mut out[done..], at + done as u64)? {
                0 => break,
                n => done += n,
            }
        }
        if let Some(key) = &self.key {
            key.apply(at, &mut out[..done]);
        }
        Ok(done)
    }

    /// The whole decrypted content.
    pub fn read_all(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(self.file.len()?).map_err(io::Error::other)?];
        let len = self.read(&mut bytes, 0)?;
        bytes.truncate(len);
        Ok(bytes)
    }
}

impl Disk {
    pub fn new(env: &Env, dir: &Path, stream: &str, keys: Option<Arc<KeyRing>>) -> Self {
        Self {
            env: env.clone(),
            dir: dir.to_owned(),
            stream: stream.to_owned(),
            keys,
            window: Window::default(),
            logged: None,
            manifest: None,
            replaced: Vec::new(),
            has_removed: false,
            unsynced_bytes: 0,
            are_lengths_due: false,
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
            OpenMode { write: true, behind: true, ..OpenMode::default() },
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
        let mut head = [0; compress::HEAD_LEN];
        let len = file.read(&mut head, 0)?;
        Ok((file.file.len()?, compress::is_packed(&head[..len])))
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
            behind: true,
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
        self.window.forget(index);
        if let Some(manifest) = &self.manifest {
            manifest.release_block(index, Some(content.len() as u64))?;
            self.replaced.push(index);
        }
        self.drop_records(Some(index))?;
        self.env.fs().replace(&self.block_path(index), &content, FILE_MODE)
    }

    /// Durably replaces a block's file with a copy that has `patch` at offset `at`.
    pub fn patch_block(
        &mut self,
        index: u32,
        old: &BlockFile,
        at: u64,
        mut patch: Vec<u8>,
    ) -> io::Result<()> {
        if let Some(key) = &old.key {
            key.apply(at, &mut patch);
        }
        self.window.forget(index);
        self.drop_records(Some(index))?;
        let (end, len) = (at + patch.len() as u64, old.file.len()?);
        self.env.fs().replace_with(&self.block_path(index), FILE_MODE, &|new| {
            // The old bytes never reach the new file, which a crash may leave behind.
            copy(&*old.file, new, 0..at)?;
            new.write_at(&patch, at)?;
            copy(&*old.file, new, end..len)
        })
    }

    /// Removes a block's files. This is durable after the directory was synced.
    pub fn remove_block(&mut self, index: u32) -> io::Result<()> {
        self.window.forget(index);
        self.manifest.iter().try_for_each(|manifest| manifest.release_block(index, None))?;
        self.drop_records(Some(index))?;
        self.has_removed = true;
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

    /// Frees the buffer for encryption.
    pub fn shrink(&mut self) {
        self.scratch = Vec::new();
    }

    /// Writes at the end of a block's file, encrypted if the block is.
    pub fn write(&mut self, index: u32, file: &BlockFile, bytes: &[u8], at: u64) -> io::Result<()> {
        let mut bytes = bytes;
        if let Some(key) = &file.key {
            self.scratch.clear();
            self.scratch.extend_from_slice(bytes);
            key.apply(at, &mut self.scratch);
            bytes = &self.scratch;
        }
        file.file.write_at(bytes, at)?;
        self.unsynced_bytes += bytes.len() as u64;
        self.logged.as_mut().map_or(Ok(()), |logged| logged.record(index, file, bytes, at))
    }
}

/// Copies a part of a file to the same place in another one.
fn copy(from: &dyn File, to: &dyn File, mut part: Range<u64>) -> io::Result<()> {
    let mut buffer = vec![0; COPY_LEN as usize];
    while !part.is_empty() {
        let len = (COPY_LEN - part.start % COPY_LEN).min(part.end - part.start);
        let piece = &mut buffer[..len as usize];
        if from.read_at(piece, part.start)? < piece.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        to.write_at(piece, part.start)?;
        part.start += len;
    }
    Ok(())
}

/// Ignores the error if there was nothing to remove.
pub(super) fn gone(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

pub(super) fn to_io(error: FileError) -> io::Error {
    match error {
        FileError::Io { source, .. } => source,
        error => io::Error::new(io::ErrorKind::InvalidData, error),
    }
}
