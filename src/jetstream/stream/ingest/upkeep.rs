//! Periodic maintenance of a stream's files, on a blocking thread.

use super::Stream;
use super::timers::Task;
use crate::jetstream::stream::Store;
use crate::store::file::store::FileStore;
use crate::store::stream::StoreError;
use std::io;
use std::sync::Arc;

/// The maintenance interval of a stream that is being written to.
pub const INTERVAL_NS: i64 = 120_000_000_000;
/// The delay before maintenance when there is space to reclaim.
pub const SOON_NS: i64 = 50_000_000;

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
        if let Err(StoreError::Io(e)) = done {
            stream.write_failed(&e);
        }
    });
}

/// Compacts the store and writes its index. Only the rewriting of blocks waits for the disk under
/// the stream's lock.
fn run(stream: &Stream, task: Task) -> Result<(), StoreError> {
    let Some(batch) = with_files(stream, FileStore::begin_sync)? else { return Ok(()) };
    waited(stream, batch.run())?;
    with_files(stream, FileStore::maintain)?;
    if task == Task::Reclaim {
        // The index lists every subject, and the next block that is removed would outdate it.
        return Ok(());
    }
    let Some(checkpoint) = with_files(stream, FileStore::begin_checkpoint)? else { return Ok(()) };
    let written = waited(stream, checkpoint.write())?;
    with_files(stream, |store| store.finish_checkpoint(written))?;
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
