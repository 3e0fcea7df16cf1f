//! The machine's file system, for reading configurations.
//!
//! The server reads a configuration and its files several times, but a pipe
//! (`-c <(decrypt nats.conf)`) or a terminal yields its content only once. This module caches the
//! content of non-regular files. A later read returns newly written data if there is any, and the
//! cached content otherwise.

use super::{DirLock, File, Fs, Metadata, OpenMode, OsFs, READ_FIRST, Sharing};
use crate::base::host;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// [`OsFs`] that keeps the content of pipes and devices.
#[derive(Debug)]
pub struct PipesKept(Mutex<SortedMap<PathBuf, Vec<u8>>>);

impl Default for PipesKept {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, SortedMap::new()))
    }
}

macro_rules! as_os {
    ($($name:ident($($arg:ident: $kind:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($arg: $kind),*) -> io::Result<$result> {
            OsFs.$name($($arg),*)
        })*
    };
}

impl Fs for PipesKept {
    as_os! {
        open(path: &Path, mode: OpenMode) -> Box<dyn File>;
        metadata(path: &Path) -> Metadata;
        read_dir(path: &Path) -> Vec<PathBuf>;
        create_dir_all(path: &Path) -> ();
        rename(from: &Path, to: &Path) -> ();
        link(from: &Path, to: &Path) -> ();
        exchange(one: &Path, other: &Path) -> ();
        sync_tree(path: &Path) -> ();
        sync_volumes(dirs: &[PathBuf]) -> ();
        remove_file(path: &Path) -> ();
        remove_dir(path: &Path) -> ();
        remove_dir_all(path: &Path) -> ();
        sync_dir(path: &Path) -> ();
        lock_dir(path: &Path, sharing: Sharing) -> DirLock;
        sync_together(files: &[Box<dyn File>], dirs: &[PathBuf]) -> ();
        write(path: &Path, content: &[u8], mode: u32) -> ();
        allocate(path: &Path, len: u64) -> ();
    }

    fn volume_size(&self, path: &Path) -> Option<u64> {
        OsFs.volume_size(path)
    }

    fn free_inodes(&self, path: &Path) -> Option<u64> {
        OsFs.free_inodes(path)
    }

    fn available(&self, path: &Path) -> Option<u64> {
        OsFs.available(path)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let kept = self.0.lock().get(path).cloned();
        let mut content = Vec::new();
        let mut file = match kept {
            None => std::fs::File::open(path)?,
            Some(kept) => match open_if_new(path, &mut content)? {
                Some(file) => file,
                None => return Ok(kept),
            },
        };
        let metadata = file.metadata()?;
        let is_regular = host::is_regular(&file, &metadata);
        if !(is_regular && read_at_once(&mut file, metadata.len(), &mut content)?) {
            // Files in `/proc` claim to be empty, and would be read in many small steps.
            content.reserve(READ_FIRST);
            file.read_to_end(&mut content)?;
        }
        if !is_regular {
            self.0.lock().insert(path.to_owned(), content.clone());
        }
        Ok(content)
    }
}

/// Reads a small file of `len` bytes into the empty `content` with one system call; `read_to_end` takes
/// four, and a start reads some twenty files for each stream. Returns whether that was all of it.
fn read_at_once(file: &mut std::fs::File, len: u64, content: &mut Vec<u8>) -> io::Result<bool> {
    const SMALL: usize = 64 * 1024;
    let Ok(len @ 1..=SMALL) = usize::try_from(len) else { return Ok(false) };
    // The extra byte shows a file that is longer than it said.
    content.resize(len + 1, 0);
    let read = match file.read(content) {
        Err(e) if e.kind() == io::ErrorKind::Interrupted => 0,
        read => read?,
    };
    content.truncate(read);
    Ok(read == len)
}

/// Opens what was a pipe or device, if it has new content. Appends the first of that to `content`.
#[cfg(unix)]
fn open_if_new(path: &Path, content: &mut Vec<u8>) -> io::Result<Option<std::fs::File>> {
    use rustix::fs::{OFlags, fcntl_setfl};
    use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
    // Without this, opening a named pipe waits for a writer.
    let at_once = OFlags::NONBLOCK.bits().cast_signed();
    let mut file = std::fs::OpenOptions::new().custom_flags(at_once).read(true).open(path)?;
    let kind = file.metadata()?.file_type();
    if !(kind.is_file() || kind.is_fifo() && has_writer(&mut file, content)?) {
        return Ok(None);
    }
    fcntl_setfl(&file, OFlags::empty())?;
    Ok(Some(file))
}

/// Opens a pipe again, if it still has a writer: it exists no longer than that.
#[cfg(windows)]
fn open_if_new(path: &Path, _: &mut Vec<u8>) -> io::Result<Option<std::fs::File>> {
    let is_pipe = |file: &std::fs::File| winapi_util::file::typ(file).is_ok_and(|it| it.is_pipe());
    Ok(std::fs::File::open(path).ok().filter(is_pipe))
}

/// Whether a writer has the pipe open or data was waiting. Appends that data to `content`.
#[cfg(unix)]
fn has_writer(pipe: &mut std::fs::File, content: &mut Vec<u8>) -> io::Result<bool> {
    let mut first = [0];
    match pipe.read(&mut first) {
        Ok(n) => {
            content.extend_from_slice(&first[..n]);
            Ok(n > 0)
        }
        Err(e) if e.kind() == io::ErrorKind::WouldBlock => Ok(true),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use rustix::fs::{CWD, FileType, Mode, mknodat};
    use std::io::Write;

    #[test]
    fn a_pipe_is_read_again() {
        let dir = std::env::temp_dir().join(format!("nats-pipes-{}", std::process::id()));
        OsFs.create_dir_all(&dir).unwrap();
        let path = dir.join("pipe");
        mknodat(CWD, &path, FileType::Fifo, Mode::RWXU, 0).unwrap();
        let fs = PipesKept::default();
        let open = || std::fs::OpenOptions::new().write(true).open(&path).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| open().write_all(b"one").unwrap());
            assert_eq!(fs.read(&path).unwrap(), b"one");
        });
        assert_eq!(fs.read(&path).unwrap(), b"one", "nobody writes");

        // Opening for reading and writing does not wait for the other side, and lets a writer open
        // the pipe without waiting.
        let both = std::fs::OpenOptions::new().read(true).write(true).open(&path).unwrap();
        let mut writer = open();
        drop(both);
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| fs.read(&path).unwrap());
            while writer.write_all(b"two").is_err() {
                std::thread::yield_now();
            }
            drop(writer);
            assert_eq!(reader.join().unwrap(), b"two");
        });
        assert_eq!(fs.read(&path).unwrap(), b"two");

        OsFs.remove_file(&path).unwrap();
        OsFs.write(&path, b"a file", 0).unwrap();
        assert_eq!(fs.read(&path).unwrap(), b"a file");
        OsFs.write(&path, b"another", 0).unwrap();
        assert_eq!(fs.read(&path).unwrap(), b"another");
        assert_eq!(fs.read(&dir).unwrap_err().kind(), io::ErrorKind::IsADirectory);
        OsFs.remove_dir_all(&dir).unwrap();
    }
}
