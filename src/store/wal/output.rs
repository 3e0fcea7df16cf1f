//! Writes and syncs the records. Others append meanwhile, and theirs are the next batch.
//!
//! The system may drop the bytes of a write or sync that has failed, and report no further error. A log that is
//! always synced therefore keeps its batches until their sync has ended, and after an error writes all of them
//! again. Any other log has acknowledged too much to keep, so its first error is final.

use super::Wal;
use super::record::Position;
use super::writer::Batch;
use crate::base::lock::Guard;
use crate::store::file::files::FileError;
use std::io::{self, ErrorKind};
use std::sync::atomic::Ordering;

/// Whoever fills the buffer to this length empties it, too.
const BUFFER_MAX: usize = 32 << 20;
/// A segment is filled with at most this part of its length at a time.
const FILL_SHARE: u64 = 64;

/// The records that have left the buffer.
#[derive(Debug, Default)]
pub struct Output {
    batches: Vec<Batch>,
    /// How many of them are written.
    written: usize,
    /// Whether batches stay until their sync. During recovery they do not, since its errors are final.
    pub keeps_unsynced: bool,
    /// Memory for the next buffer.
    pub spare: Vec<u8>,
}

impl Output {
    /// Drops the first batches, which are written.
    fn forget(&mut self, count: usize) {
        self.written -= count;
        for Batch { mut records, .. } in self.batches.drain(..count) {
            if records.capacity() > self.spare.capacity() {
                records.clear();
                self.spare = records;
            }
        }
    }
}

impl Wal {
    /// A number that stands for all changes so far, and is higher than any before.
    pub fn position(&self) -> u64 {
        self.position.fetch_add(1, Ordering::AcqRel) + 1
    }

    /// The last [`Wal::position`] whose changes are durable.
    pub fn synced(&self) -> u64 {
        self.synced.load(Ordering::Acquire)
    }

    /// Whether the last write or sync has failed.
    pub fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// Whether the log takes no more changes.
    pub fn is_closed(&self) -> bool {
        self.writer.lock().check().is_err()
    }

    /// Writes all changes, so that they survive the end of the process.
    pub fn flush(&self) -> Result<(), FileError> {
        self.write(false).map(drop)
    }

    /// Flushes a log whose entries are acknowledged before their sync. In any other, nothing is promised
    /// without a sync.
    pub fn flush_unless_synced(&self) -> Result<(), FileError> {
        if self.options.always_synced { self.writer.lock().check() } else { self.flush() }
    }

    /// Empties a buffer of this length, if it has grown too much.
    pub(super) fn make_room(&self, buffered: usize) -> Result<(), FileError> {
        if buffered < BUFFER_MAX {
            return Ok(());
        }
        let keeps_unsynced = self.output.lock().keeps_unsynced;
        if keeps_unsynced { self.sync() } else { self.flush() }
    }

    /// Writes all changes, and a mark if it is `for_sync` and that needs one. Returns their end.
    fn write(&self, for_sync: bool) -> Result<(Guard<'_, Output>, Position), FileError> {
        let mut guard = self.output.lock();
        let (output, mut writer) = (&mut *guard, self.whole_writer()?);
        writer.check()?;
        if for_sync && writer.busy.needs_mark() {
            writer.push_mark()?;
        }
        writer.take(&mut output.batches, &mut output.spare);
        let end = writer.end();
        drop(writer);
        let fill_max =
            if self.env.space().is_tight() { 0 } else { self.segment_len() / FILL_SHARE };
        while let Some(Batch { to, offset, records }) = output.batches.get_mut(output.written) {
            if let Err(error) = to.write(records, *offset, fill_max) {
                return Err(self.failed(output, error));
            }
            output.written += 1;
        }
        if !output.keeps_unsynced {
            output.forget(output.written);
        }
        self.writer.lock().written = end;
        Ok((guard, end))
    }

    /// Has the next write repeat all that is not synced, or else ends the log.
    #[cold]
    fn failed(&self, output: &mut Output, error: io::Error) -> FileError {
        self.is_failing.store(true, Ordering::Relaxed);
        let mut writer = self.writer.lock();
        if !output.keeps_unsynced {
            return writer.fail(error);
        }
        (output.written, writer.written) = (0, writer.mark.synced);
        writer.active().error(error)
    }

    /// Makes all changes so far survive a power cut. Others can append meanwhile. Blocks.
    pub fn sync(&self) -> Result<(), FileError> {
        let position = self.position.load(Ordering::Acquire);
        let wanted = self.whole_writer()?.changed;
        let mut mark_file = self.syncing.lock();
        let writer = self.writer.lock();
        if wanted <= writer.mark.synced && !writer.busy.needs_mark() && !self.is_failing() {
            self.synced.fetch_max(position, Ordering::AcqRel);
            return Ok(());
        }
        drop(writer);
        let position = self.position.load(Ordering::Acquire);
        let (output, end) = self.write(true)?;
        let (count, writer) = (output.written, self.writer.lock());
        let sealed = writer.sealed.range(writer.mark.synced.segment..).map(|(_, (it, _))| it);
        let segments: Vec<_> = sealed.chain([writer.active()]).cloned().collect();
        drop((writer, output));
        let synced = segments.iter().try_for_each(|segment| segment.file.sync_data());
        let mut output = self.output.lock();
        synced.map_err(|e| self.failed(&mut output, e))?;
        // A flush that has failed meanwhile has set the count back. These batches are durable all the same.
        output.written = output.written.max(count);
        output.forget(count);
        drop(output);
        let mut writer = self.writer.lock();
        writer.mark.synced = end;
        // This mark needs no sync of its own: without it, recovery only knows less.
        let (at, mark) = (writer.end(), writer.push_mark()?);
        drop(writer);
        mark_file.write(self.env.fs(), &self.options.dir, at, mark);
        self.is_failing.store(false, Ordering::Relaxed);
        self.synced.fetch_max(position, Ordering::AcqRel);
        Ok(())
    }

    /// Syncs, and refuses all later changes. Reading goes on. Blocks.
    pub fn close(&self) -> Result<(), FileError> {
        let mut waste = self.reclaiming.lock();
        let closed = self.sync().and_then(|()| self.flush());
        // The next start would remove it, too.
        _ = self.remove_spare(&mut waste);
        self.writer.lock().fail(io::Error::new(ErrorKind::BrokenPipe, "the log is closed"));
        closed
    }
}
