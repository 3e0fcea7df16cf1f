//! Periodic maintenance of a stream's files, on a blocking thread.

use super::Stream;
use super::timers::{Task, TaskDeadlines};
use crate::base::Mono;
use crate::jetstream::stream::Store;
use crate::store::file::store::FileStore;
use crate::store::stream::StoreError;
use std::io;
use std::sync::Arc;

/// The maintenance interval of a stream that is being written to.
pub const INTERVAL_NS: i64 = 120_000_000_000;
/// The delay before maintenance when there is space to reclaim.
pub const SOON_NS: i64 = 50_000_000;
/// The least time between the sweeps of two blocks.
const SWEEP_PAUSE_NS: i64 = 10_000_000;

impl Stream {
    /// Compacts the files if the disk is short of room, and they have some to give. Blocks.
    pub(crate) fn reclaim_room(self: &Arc<Self>) {
        let has_some = match &mut self.lock().store {
            Store::File(store) => {
                store.check_tight_space();
                store.wants_maintenance()
            }
            Store::Memory(_) => false,
        };
        if has_some {
            self.begin();
        }
    }
}

/// Plans a round of [`Task::Reclaim`] for the store's next sweep.
pub fn plan_sweep(store: &Store, deadlines: &mut TaskDeadlines, now: Mono, now_ns: i64) {
    if let Store::File(store) = store
        && let Some(due) = store.sweep_at()
    {
        let delay_ns = i64::try_from(due.since(now).as_nanos()).unwrap_or(i64::MAX);
        deadlines.plan(Task::Reclaim, now_ns.saturating_add(delay_ns.max(SWEEP_PAUSE_NS)));
    }
}

/// Begins a round of [`Task::Upkeep`] or [`Task::Reclaim`], or puts it off while another one is
/// under way.
pub fn begin(stream: &Arc<Stream>, task: Task) {
    let backlog = {
        let ingest = &mut stream.lock().ingest;
        let backlog = std::mem::replace(&mut ingest.has_maintenance, true);
        if backlog {
            ingest.task_deadlines.plan(task, stream.ctx.now_ns().saturating_add(SOON_NS));
        }
        backlog
    };
    if backlog {
        return stream.begin();
    }
    let stream = stream.clone();
    stream.clone().spawn_blocking(move || {
        let done = run(&stream, task);
        stream.lock().ingest.has_maintenance = false;
        match done {
            Ok(()) => stream.begin(),
            Err(StoreError::Io(e)) => stream.write_failed(&e),
            Err(_) => {}
        }
    });
}

/// Compacts the store and writes its index. Only the rewriting of blocks waits for the disk under
/// the stream's lock.
fn run(stream: &Stream, task: Task) -> Result<(), StoreError> {
    let begin =
        if task == Task::Reclaim { FileStore::begin_sync_of_kept } else { FileStore::begin_sync };
    let Some(batch) = with_files(stream, begin)? else { return Ok(()) };
    waited(stream, batch.run())?;
    let now_ns = stream.ctx.now_ns();
    let has_swept = changing_files(stream, |store| {
        if task == Task::Upkeep || store.wants_maintenance() {
            store.maintain()?;
        }
        store.sweep(now_ns)
    })?;
    if has_swept == Some(true) && task == Task::Reclaim {
        // The rewrite has removed the index.
        stream.lock().ingest.task_deadlines.plan(Task::Upkeep, now_ns.saturating_add(INTERVAL_NS));
    }
    if task == Task::Reclaim {
        // The index lists every subject, and the next block that is removed would outdate it.
        return Ok(());
    }
    let Some(checkpoint) = with_files(stream, FileStore::begin_checkpoint)? else { return Ok(()) };
    let written = waited(stream, checkpoint.write())?;
    changing_files(stream, |store| store.finish_checkpoint(written))?;
    Ok(())
}

fn with_files<T>(
    stream: &Stream,
    work: impl FnOnce(&mut FileStore) -> Result<T, StoreError>,
) -> Result<Option<T>, StoreError> {
    match &mut stream.lock().store {
        Store::File(store) => work(store).map(Some),
        Store::Memory(_) => Ok(None),
    }
}

/// Like [`with_files`], for work that waits for the disk.
fn changing_files<T>(
    stream: &Stream,
    work: impl FnOnce(&mut FileStore) -> Result<T, StoreError>,
) -> Result<Option<T>, StoreError> {
    let _occupied = stream.occupy();
    with_files(stream, work)
}

/// Reports the result of disk work to the store, which must learn of a failure.
fn waited<T>(stream: &Stream, outcome: io::Result<T>) -> Result<T, StoreError> {
    if let Err(e) = &outcome {
        with_files(stream, |store| {
            store.fail(e);
            Ok(())
        })?;
    }
    Ok(outcome?)
}
