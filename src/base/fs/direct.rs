//! A file whose writes bypass the system's cache. That spares the kernel a copy, and fresh pages.
//!
//! Such a file takes only whole pages, from memory that is aligned alike (open(2), `O_DIRECT`). A write
//! therefore repeats the bytes before it in its first page, and fills its last page with zeros.

use super::File;
use crate::base::host;
use crate::base::lock::{Mutex, Rank};
use std::io::{self, ErrorKind};
use std::ops::Range;

/// A multiple of the sector sizes in common use.
const PAGE: usize = 4096;
/// The most bytes of one system call.
const CALL_MAX: usize = 2 << 20;

/// A file that was opened with [`super::OpenMode::direct`].
#[derive(Debug)]
pub(super) struct DirectFile {
    file: std::fs::File,
    pages: Mutex<Pages>,
}

/// The pages of the last system call.
#[derive(Debug, Default)]
struct Pages {
    memory: Vec<u8>,
    /// The part of the file that they hold.
    held: Range<u64>,
}

impl Pages {
    /// Aligned memory of at least `len` bytes. It keeps its content unless it has to grow.
    fn aligned(&mut self, len: usize) -> &mut [u8] {
        if self.memory.len() < len + PAGE {
            (self.memory, self.held) = (vec![0; len.next_power_of_two() + PAGE], 0..0);
        }
        let skip = self.memory.as_ptr().addr().wrapping_neg() % PAGE;
        &mut self.memory[skip..]
    }
}

impl DirectFile {
    pub(super) fn new(file: std::fs::File) -> Self {
        Self { file, pages: Mutex::new(Rank::Disk, Pages::default()) }
    }

    /// Runs a system call. A file system that wants larger pages refuses it, and gets it through the cache.
    fn call<T>(&self, mut call: impl FnMut(&std::fs::File) -> io::Result<T>) -> io::Result<T> {
        match call(&self.file) {
            Err(e) if e.kind() == ErrorKind::InvalidInput => {
                host::bypass_cache(&self.file, false)?;
                call(&self.file)
            }
            outcome => outcome,
        }
    }

    /// Writes at most [`CALL_MAX`] bytes.
    fn write_pages(&self, pages: &mut Pages, bytes: &[u8], offset: u64) -> io::Result<()> {
        let before = (offset % PAGE as u64) as usize;
        let (first, end) = (offset - before as u64, before + bytes.len());
        let len = end.next_multiple_of(PAGE);
        pages.aligned(len);
        let held = std::mem::take(&mut pages.held);
        let memory = pages.aligned(len);
        if held.contains(&first) {
            let at = (first - held.start) as usize;
            memory.copy_within(at..at + before, 0);
        } else if before > 0 {
            let read = self.call(|file| host::read_at(file, &mut memory[..PAGE], first))?;
            memory[read..PAGE].fill(0);
        }
        memory[before..end].copy_from_slice(bytes);
        memory[end..len].fill(0);
        self.call(|file| host::write_all_at(file, &memory[..len], first))?;
        pages.held = first..first + len as u64;
        Ok(())
    }
}

impl File for DirectFile {
    /// Readers open the file again, and so get the system's cache and its reading ahead.
    fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Err(ErrorKind::Unsupported.into())
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let mut pages = self.pages.lock();
        let mut parts = buf.chunks(CALL_MAX).zip((offset..).step_by(CALL_MAX));
        parts.try_for_each(|(part, offset)| self.write_pages(&mut pages, part, offset))
    }

    /// The file's length includes the zeros after the last write, so it has no end to append at.
    fn append(&self, _: &[u8]) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn append_vectored(&self, _: &[&[u8]]) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.pages.lock().held = 0..0;
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        super::os::sync(&self.file, std::fs::File::sync_data)
    }

    fn sync_all(&self) -> io::Result<()> {
        super::os::sync(&self.file, std::fs::File::sync_all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;
    use crate::base::fs::{Fs, OpenMode, OsFs};

    #[test]
    fn writes_of_any_length_keep_all_that_is_before_them() {
        let path = std::env::temp_dir().join(format!("nats-direct-{}", std::process::id()));
        let mode = OpenMode { write: true, create: true, direct: true, ..OpenMode::default() };
        let (file, mut rng, mut model) =
            (OsFs.open(&path, mode).unwrap(), Rng::from_seed(1), vec![]);
        for step in 0..200 {
            let len = if step == 100 { 2 * CALL_MAX + 7 } else { 1 + rng.below(9000) as usize };
            // A log overwrites the end of its last write, or repeats several after an error.
            let back = rng.below(if step % 10 == 0 { 50_000 } else { 40 }) as usize;
            let offset = model.len().saturating_sub(back);
            model.resize(offset + len, 0);
            rng.fill(&mut model[offset..]);
            file.write_at(&model[offset..], offset as u64).unwrap();
            if step % 20 == 0 {
                assert!(OsFs.read(&path).unwrap().starts_with(&model), "{step}");
            }
        }
        OsFs.remove_file(&path).unwrap();
    }
}
