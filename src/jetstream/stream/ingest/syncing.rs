//! Keeps a stream's changes from its clients until they are durable, and syncs its files.
//!
//! A turn's output (acknowledgements, republished messages, wake-ups of consumers) waits until the server's log is
//! synced ([`crate::jetstream::common::log`]). So do the answers to gets, and consumers stop before the turn's
//! messages. With a time in `sync_interval`, or `persist_mode: async`, only the acknowledgements leave early, also
//! with replicas: they wait for the write, which a kill cannot undo.
//!
//! A turn only queues its writes ([`WriteBehind`]). The log's job makes them before it sends the turn's output. A
//! replicated stream has its messages in its Raft log, so nothing waits for its writes.
//!
//! The files are synced later, on threads that all streams share ([`crate::store::commit`]).

use super::Stream;
use crate::base::disk::DiskUse;
use crate::base::fs::WriteBehind;
use crate::base::limits::LONG_STEP_TIME;
use crate::base::share;
use crate::broker::posts::Mark;
use crate::broker::{Posts, Work, service};
use crate::jetstream::common::log::LaggingFiles;
use crate::jetstream::stream::locked::Locked;
use crate::jetstream::stream::{State, Store};
use crate::store::commit::{CommitError, Syncable};
use crate::store::stream::{StoreError, StreamStore};
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use tokio::sync::mpsc;

/// The sync threads' handle on a stream.
pub struct Syncer(pub Weak<Stream>);

/// Locks the stream. If a long request holds it, the syncs of other streams go on meanwhile.
fn lock_beside_others(stream: &Stream) -> Locked<'_> {
    stream.lock_within(LONG_STEP_TIME).unwrap_or_else(|| {
        share::leave_place();
        stream.lock()
    })
}

impl Syncable for Syncer {
    fn sync(&self) -> io::Result<u64> {
        let Some(stream) = self.0.upgrade() else { return Ok(0) };
        let (count, batch) = {
            let mut state = lock_beside_others(&stream);
            let count = state.ingest.writes;
            let Store::File(store) = &mut state.store else { return Ok(count) };
            match store.begin_sync() {
                Ok(batch) => (count, batch),
                // Stopping the store has synced it.
                Err(StoreError::Closed) => return Ok(count),
                Err(StoreError::Io(e)) => return Err(e),
                Err(e) => return Err(io::Error::other(e)),
            }
        };
        stream.ctx.latencies.time_sync(stream.ctx.hub.env.clock(), || batch.run())?;
        Ok(count)
    }

    fn committed(&self, outcome: Result<u64, &CommitError>) {
        if let (Some(stream), Err(e)) = (self.0.upgrade(), outcome) {
            stream.sync_failed(e.source());
        }
    }
}

/// The queued writes to a stream's blocks.
#[derive(Debug)]
struct QueuedWrites(Weak<Stream>, WriteBehind);

impl LaggingFiles for QueuedWrites {
    fn write(&self, _: u64) -> bool {
        // The log keeps what has failed, so the acknowledgements that have waited for its sync are true all the same.
        if let (Err(error), Some(stream)) = (self.1.write_queued(), self.0.upgrade()) {
            stream.clone().spawn_blocking(move || stream.sync_failed(&error));
        }
        true
    }
}

/// Wakes a task that waits for output to be sent.
#[derive(Debug)]
struct Waker(mpsc::Sender<()>);

impl Work for Waker {
    fn run(self: Arc<Self>, _: &mut Posts) {
        // This fails only if the task has stopped waiting.
        let _ = self.0.try_send(());
    }
}

/// Wakes its reader once the messages in `posts` are delivered or dropped. A task that goes on with
/// a turn's work waits for that, so that its own output does not overtake them.
pub fn delivered(posts: &mut Posts) -> mpsc::Receiver<()> {
    let (waker, delivered) = mpsc::channel(1);
    posts.later(Arc::new(Waker(waker)));
    delivered
}

/// Wakes the consumers that have stopped before messages that were not durable.
struct Synced(Weak<Stream>);

impl Work for Synced {
    fn disk_use(&self) -> DiskUse {
        DiskUse::Usual
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        self.0.upgrade().inspect(|stream| stream.lock().readers.synced(posts));
    }
}

impl Stream {
    /// Has other threads make the writes that its store queues.
    pub(in crate::jetstream::stream) fn write_behind(self: &Arc<Self>) {
        let Store::File(store) = &self.lock().store else { return };
        let weak = Arc::downgrade(self);
        store.write_behind().set_writer(self.ctx.queued_writes.reserve(), move |files| {
            let Some(stream) = weak.upgrade() else { return };
            let writes = QueuedWrites(weak.clone(), files.clone());
            match stream.is_replicated() {
                true => stream.ctx.block_writers.spawn(move || _ = writes.write(0)),
                false => stream.ctx.log.write_before_output(Arc::new(writes)),
            }
        });
    }

    /// The position of its last write in the server's log.
    pub(in crate::jetstream) fn logged(&self) -> u64 {
        self.logged.load(Ordering::Acquire)
    }

    /// Holds back what was posted since `mark`, until all that the stream has stored so far is durable.
    pub(in crate::jetstream) fn park_until_durable(&self, mark: Mark, posts: &mut Posts) {
        if !self.ctx.log.is_released(self.logged()) {
            match self.account.upgrade() {
                Some(account) => account.park(self.logged(), mark, posts),
                None => posts.undo(mark),
            }
        }
    }

    /// Wakes a sleeping consumer once the messages so far are durable. `state` is the stream's.
    pub(in crate::jetstream) fn wake_after_sync(self: &Arc<Self>, state: &mut State, id: u64) {
        if let Some(account) = self.account.upgrade().filter(|_| state.readers.wake_after_sync(id))
        {
            let mut posts = Posts::default();
            posts.later(Arc::new(Synced(Arc::downgrade(self))));
            account.send_after_sync(self.logged(), posts, Default::default());
        }
    }

    /// Changes the stored messages on request. When this returns, the change is
    /// durable. Blocks. Not to be called from within a delivery.
    ///
    /// # Errors
    /// If the change or the disk fails.
    pub(in crate::jetstream::stream) async fn change<R>(
        self: &Arc<Self>,
        change: impl FnOnce(&mut dyn StreamStore) -> Result<R, StoreError>,
    ) -> Result<R, StoreError> {
        let mut changed = Err(StoreError::Closed);
        let (waker, mut written) = mpsc::channel(1);
        service::publish(&self.ctx.hub, self.endpoint(), |posts| {
            let _occupied = self.occupy();
            self.turn(posts, |turn| {
                changed = change(turn.store);
                turn.is_changed = true;
                turn.once_durable().later(Arc::new(Waker(waker)));
            });
        });
        if changed.is_ok() && written.recv().await.is_none() {
            return Err(StoreError::Closed);
        }
        changed
    }

    /// Removes messages and writes their tombstones, without waiting for a sync.
    pub(in crate::jetstream::stream) fn remove_now(
        self: &Arc<Self>,
        seqs: &[u64],
        posts: &mut Posts,
    ) {
        self.turn(posts, |turn| {
            turn.is_changed = true;
            for seq in seqs {
                if let Err(e) = turn.store.remove(*seq) {
                    let name = &self.name;
                    self.ctx.hub.log.error(format_args!("Stream {name} keeps message {seq}: {e}"));
                }
            }
        });
    }

    fn sync_failed(&self, error: &io::Error) {
        if let Store::File(store) = &mut self.lock().store {
            store.fail(error);
        }
        self.write_failed(error);
    }
}
