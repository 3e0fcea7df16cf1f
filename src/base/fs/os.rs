//! The machine's file system.

use super::direct::DirectFile;
use super::{DirLock, File, Fs, Metadata, OpenMode, Sharing, folders};
use crate::base::sorted::Sort as _;
use crate::base::{Rng, host, long_step};
use std::io::{self, IoSlice, Write};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

/// Most slices in one system call (`IOV_MAX` on Linux, macOS and FreeBSD).
const PARTS_MAX: usize = 1024;
/// Most threads of one [`Fs::sync_together`].
const SYNC_THREADS_MAX: usize = 32;

/// The machine's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsFs;

#[derive(Debug)]
struct OsFile {
    file: std::fs::File,
    /// Whether the kernel appends every write.
    append: bool,
}

impl File for OsFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buf.len() {
            match host::read_at(&self.file, &mut buf[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(done)
    }

    fn is_regular(&self) -> bool {
        self.file.metadata().is_ok_and(|found| host::is_regular(&self.file, &found))
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        host::write_all_at(&self.file, buf, offset)
    }

    fn append(&self, buf: &[u8]) -> io::Result<()> {
        if self.append {
            return (&self.file).write_all(buf);
        }
        host::write_all_at(&self.file, buf, self.len()?)
    }

    fn append_vectored(&self, parts: &[&[u8]]) -> io::Result<()> {
        let mut offset = if self.append { 0 } else { self.len()? };
        for parts in parts.chunks(PARTS_MAX) {
            let mut slices: Vec<_> = parts.iter().map(|part| IoSlice::new(part)).collect();
            let mut slices = &mut slices[..];
            // Skip empty parts at the front, because writing nothing looks like an error.
            IoSlice::advance_slices(&mut slices, 0);
            while !slices.is_empty() {
                let written = if self.append {
                    (&self.file).write_vectored(slices)
                } else {
                    host::write_vectored_at(&self.file, slices, offset)
                };
                match written {
                    Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                    Ok(n) => {
                        offset += n as u64;
                        IoSlice::advance_slices(&mut slices, n);
                    }
                    Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                    Err(e) => return Err(e),
                }
            }
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        sync(&self.file, std::fs::File::sync_data)
    }

    fn sync_all(&self) -> io::Result<()> {
        sync(&self.file, std::fs::File::sync_all)
    }
}

/// Syncs a file. A disk may take seconds for that, so it is a long step.
pub(super) fn sync(
    file: &std::fs::File,
    how: fn(&std::fs::File) -> io::Result<()>,
) -> io::Result<()> {
    long_step::run(|| host::sync(file, how))
}

/// A file or directory to sync.
enum Sync<'a> {
    File(&'a dyn File),
    Dir(&'a Path),
}

impl Sync<'_> {
    fn run(&self) -> io::Result<()> {
        match self {
            Self::File(file) => file.sync_all(),
            Self::Dir(dir) => OsFs.sync_dir(dir),
        }
    }
}

fn open(path: &Path, mode: OpenMode) -> io::Result<std::fs::File> {
    let bits = if mode.mode == 0 { 0o600 } else { mode.mode };
    let mut options = std::fs::OpenOptions::new();
    options
        .read(!mode.no_read)
        .write(mode.write)
        .append(mode.append)
        .create(mode.create)
        .create_new(mode.create_new)
        .truncate(mode.truncate);
    host::open(&mut options, path, bits)
}

impl Fs for OsFs {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        let file = open(path, mode)?;
        if mode.direct && host::bypass_cache(&file, true).is_ok() {
            return Ok(Box::new(DirectFile::new(file)));
        }
        Ok(Box::new(OsFile { file, append: mode.append }))
    }

    // Read and write whole files from front to back instead of by offset, because pipes and devices
    // support nothing else.

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        std::fs::read(path)
    }

    fn write(&self, path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
        let mode = OpenMode {
            write: true,
            no_read: true,
            create: true,
            truncate: true,
            mode,
            ..OpenMode::default()
        };
        open(path, mode)?.write_all(content)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let meta = std::fs::metadata(path)?;
        let modified_ns = meta
            .modified()?
            .duration_since(std::time::UNIX_EPOCH)
            .map_or(0, |d| i64::try_from(d.as_nanos()).unwrap_or(i64::MAX));
        Ok(Metadata {
            len: meta.len(),
            is_sparse: host::is_sparse(&meta),
            is_dir: meta.is_dir(),
            modified_ns,
        })
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut names = std::fs::read_dir(path)?
            .map(|e| e.map(|e| e.path()))
            .collect::<io::Result<Vec<_>>>()?;
        names.order();
        Ok(names)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        host::create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        folders::rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::hard_link(from, to)
    }

    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        host::exchange(one, other)
    }

    fn sync_tree(&self, path: &Path) -> io::Result<()> {
        // A sync of the file system also waits for all that other programs have written.
        const FEW: usize = 10;
        if !self.read_dir(path).is_ok_and(|entries| entries.len() > FEW) {
            return super::sync_each(self, path);
        }
        match long_step::run(|| host::sync_file_system(path)) {
            Err(e) if e.kind() == io::ErrorKind::Unsupported => super::sync_each(self, path),
            synced => synced,
        }
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_dir(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        folders::remove(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        match long_step::run(|| host::sync_dir(path)) {
            // Some network and shared-folder file systems cannot sync directories at all.
            Err(e)
                if matches!(e.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) =>
            {
                Ok(())
            }
            synced => synced,
        }
    }

    fn sync_together(&self, files: &[Box<dyn File>], dirs: &[PathBuf]) -> io::Result<()> {
        // Sync concurrently, so that the file system covers all with one journal commit.
        let files = files.iter().map(|file| Sync::File(&**file));
        let all: Vec<Sync<'_>> = files.chain(dirs.iter().map(|dir| Sync::Dir(dir))).collect();
        let next = AtomicUsize::new(0);
        let take = || all.get(next.fetch_add(1, Ordering::Relaxed));
        let run = || std::iter::from_fn(take).try_for_each(Sync::run);
        std::thread::scope(|scope| {
            // A fast disk is done before all have started. Those that run do the work of any that cannot.
            let wanted = (1..all.len().min(SYNC_THREADS_MAX))
                .take_while(|_| next.load(Ordering::Relaxed) + 1 < all.len());
            let start = |_| {
                std::thread::Builder::new().name("sync".to_owned()).spawn_scoped(scope, run).ok()
            };
            let started: Vec<_> = wanted.map_while(start).collect();
            run()?;
            started
                .into_iter()
                .try_for_each(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
        })
    }

    fn sync_volumes(&self, dirs: &[PathBuf]) -> io::Result<()> {
        let mut synced = Vec::new();
        for dir in dirs {
            match std::fs::metadata(dir).map(|found| host::device(&found)) {
                Ok(device) if synced.contains(&device) => {}
                Ok(device) => {
                    long_step::run(|| host::sync_file_system(dir))?;
                    synced.push(device);
                }
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    fn lock_dir(&self, path: &Path, sharing: Sharing) -> io::Result<DirLock> {
        folders::lock(path, sharing)
    }

    fn available(&self, path: &Path) -> Option<u64> {
        host::available(path)
    }

    fn volume_size(&self, path: &Path) -> Option<u64> {
        host::volume_size(path)
    }

    fn allocate(&self, path: &Path, len: u64) -> io::Result<()> {
        let file = open(path, OpenMode { write: true, create: true, ..OpenMode::default() })?;
        let end = file.metadata()?.len();
        let Some(missing @ 1..) = len.checked_sub(end) else { return Ok(()) };
        // XFS wants free room for the whole range, also for a part that the file has.
        match host::allocate(&file, end, missing) {
            Ok(()) if !host::is_sparse(&file.metadata()?) => return Ok(()),
            // ZFS only checks that the room is there, and makes a hole.
            Ok(()) => file.set_len(end)?,
            Err(e) if e.kind() == io::ErrorKind::Unsupported => {}
            Err(e) => return Err(e),
        }
        // Zeros would take no room where files are compressed.
        let mut noise = vec![0; missing as usize];
        Rng::from_seed(end).fill(&mut noise);
        host::write_all_at(&file, &noise, end)
    }

    fn free_inodes(&self, path: &Path) -> Option<u64> {
        host::free_inodes(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_only_written_to_is_not_opened_for_reading() {
        let path = std::env::temp_dir().join(format!("nats-no-read-{}", std::process::id()));
        let mode = OpenMode { append: true, create: true, no_read: true, ..OpenMode::default() };
        let file = OsFs.open(&path, mode).unwrap();
        file.append(b"line").unwrap();
        assert_eq!(file.len().unwrap(), 4);
        file.read_at(&mut [0; 4], 0).unwrap_err();
        assert_eq!(OsFs.read(&path).unwrap(), b"line");
        OsFs.remove_file(&path).unwrap();
    }

    #[test]
    fn one_that_cannot_be_synced_fails_all() {
        let dir = std::env::temp_dir().join(format!("nats-sync-{}", std::process::id()));
        OsFs.create_dir_all(&dir).unwrap();
        let mode = OpenMode { write: true, create: true, ..OpenMode::default() };
        let files = [OsFs.open(&dir.join("a"), mode).unwrap()];
        OsFs.sync_together(&files, std::slice::from_ref(&dir)).unwrap();
        let found = OsFs.sync_together(&files, &[dir.clone(), dir.join("gone")]);
        assert_eq!(found.unwrap_err().kind(), io::ErrorKind::NotFound);
        OsFs.remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn appends_in_parts_and_replaces() {
        let dir = std::env::temp_dir().join(format!("nats-os-fs-{}", std::process::id()));
        OsFs.create_dir_all(&dir).unwrap();
        let name = dir.join("x");
        let many: Vec<&[u8]> = (0..PARTS_MAX + 10).map(|i| &b"ab"[..i % 3]).collect();
        for append in [false, true] {
            let mode = OpenMode { write: true, create: true, append, ..OpenMode::default() };
            let file = OsFs.open(&name, mode).unwrap();
            file.append_vectored(&[b"", b"one", b"", b"two"]).unwrap();
            file.append_vectored(&many).unwrap();
            file.append_vectored(&[b"", b""]).unwrap();
            file.append(b"end").unwrap();
            file.sync_all().unwrap();
            assert_eq!(OsFs.read(&name).unwrap(), [b"onetwo", &many.concat()[..], b"end"].concat());
            OsFs.replace(&name, b"", 0).unwrap();
        }
        assert_eq!(OsFs.read_dir(&dir).unwrap(), [name]);
        assert_eq!(OsFs.remove_dir(&dir).unwrap_err().kind(), io::ErrorKind::DirectoryNotEmpty);
        OsFs.remove_dir_all(&dir).unwrap();
    }
}
