//! Syncs a stream, and holds acknowledgements back until then if the configuration demands it.
//!
//! With `sync_interval: always`, a turn's output (acknowledgements, republished messages, wake-ups
//! of consumers) is parked until a sync that began after the turn has ended. Consumers stop before
//! its messages until then. All streams share the sync threads ([`crate::store::commit`]). Otherwise
//! a stream is synced at the configured interval.

use super::pipeline::PARKED_OVERHEAD;
use super::{Inbox, Stream};
use crate::base::histogram::Underway;
use crate::base::limits::{LONG_STEP_TIME, MAX_PARKED_BYTES};
use crate::base::share;
use crate::broker::{Posts, Work, service};
use crate::jetstream::stream::locked::Locked;
use crate::jetstream::stream::{State, Store};
use crate::store::commit::{CommitError, Syncable};
use crate::store::stream::{StoreError, StreamStore};
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Weak};
use tokio::sync::mpsc;

/// Unsynced writes, and the output that waits for their sync.
#[derive(Debug, Default)]
pub struct Written {
    /// The number of turns that have written.
    pub count: u64,
    /// Parked output, each with the count that must be durable first.
    parked: VecDeque<(u64, Posts)>,
    /// About the memory of `parked`.
    bytes: usize,
    /// The count for which the last turn has parked its output.
    pub awaited: u64,
    /// When the messages arrived that are not acknowledged yet, by the same count.
    pub unacked: Underway,
}

impl Written {
    /// Whether any output waits for a sync.
    pub fn has_parked(&self) -> bool {
        !self.parked.is_empty()
    }

    /// Whether so much output waits that the stream takes no further messages.
    pub fn is_full(&self) -> bool {
        self.bytes >= MAX_PARKED_BYTES
    }

    /// Holds output back until the awaited count is durable.
    pub fn park(&mut self, posts: Posts, inbox: &Inbox) {
        self.bytes += posts.bytes() + PARKED_OVERHEAD;
        self.parked.push_back((self.awaited, posts));
        if self.is_full() {
            inbox.set_refusing(true);
        }
    }

    /// Takes out the output that has waited for counts up to `durable`.
    fn release(&mut self, durable: u64, inbox: &Inbox) -> Vec<Posts> {
        let was_full = self.is_full();
        let end = self.parked.partition_point(|(count, _)| *count <= durable);
        let released: Vec<Posts> = self.parked.drain(..end).map(|(_, posts)| posts).collect();
        self.bytes -= released.iter().map(|posts| posts.bytes() + PARKED_OVERHEAD).sum::<usize>();
        if was_full {
            inbox.set_refusing(self.is_full());
        }
        released
    }

    /// Drops the output of a stream that takes no more messages.
    pub fn close(&mut self) {
        (self.parked, self.bytes) = Default::default();
    }
}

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
            let count = state.ingest.written.count;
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
        let Some(stream) = self.0.upgrade() else { return };
        let durable = match outcome {
            Ok(durable) => durable,
            Err(e) => return stream.sync_failed(e.source()),
        };
        let (released, woken) = {
            let State { store, readers, ingest, .. } = &mut *lock_beside_others(&stream);
            let (written, ctx) = (&mut ingest.written, &stream.ctx);
            written.unacked.end(durable, || ctx.hub.env.clock().now(), &ctx.latencies.ack);
            let released = written.release(durable, &stream.inbox);
            let durable_seq = match store {
                Store::File(store) if written.has_parked() || store.has_failed() => {
                    Some(store.durable_seq())
                }
                _ => None,
            };
            (released, readers.synced(durable_seq))
        };
        if !released.is_empty() || !woken.is_empty() {
            service::publish(&stream.ctx.hub, stream.endpoint(), |posts| {
                released.into_iter().for_each(|parked| posts.append(parked));
                woken.into_iter().for_each(|wake| posts.later(wake));
            });
        }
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

impl Stream {
    /// Changes the stored messages on request. When this returns, the change is written, and
    /// durable with `sync_interval: always`. Blocks. Not to be called from within a delivery.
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
            self.turn(posts, |turn| {
                changed = change(turn.store);
                turn.is_changed = true;
                turn.posts.later(Arc::new(Waker(waker)));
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

    /// Drops the parked acknowledgements, since their messages may be lost.
    fn sync_failed(&self, error: &io::Error) {
        {
            let mut state = self.lock();
            state.ingest.written.release(u64::MAX, &self.inbox);
            if let Store::File(store) = &mut state.store {
                store.fail(error);
            }
        }
        self.write_failed(error);
    }
}
