//! Group commit: one sync makes the writes of many requests durable.
//!
//! A store that has written data requests a sync up to a sequence ([`CommitHandle::request`]) and
//! continues. Repeated requests queue the store only once. One job syncs everything written
//! so far, then calls [`Syncable::committed`]. If more was requested meanwhile, the store goes to
//! the end of the queue again. Several threads help because file systems merge the syncs of
//! different files. Stores that sync at intervals make the same request from a timer.
//!
//! A failed sync may have lost data, and a later successful one does not bring it back. The first
//! failure is therefore final: all later requests get the same error.

use crate::base::lock::{Mutex, Rank};
use crate::base::share::ThreadShare;
use crate::base::tasks::TaskScope;
use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use tokio::sync::watch;

/// A store whose data can be made durable.
pub trait Syncable: Send + Sync {
    /// Makes everything durable that was written before the call; returns its highest sequence.
    /// Blocks. The pool never calls it twice at the same time.
    ///
    /// # Errors
    ///
    /// The underlying I/O error. The pool does not call it again afterwards.
    fn sync(&self) -> io::Result<u64>;

    /// Receives the result of a sync, on the same thread and before the next sync. The store sends
    /// its pending acks now, or drops them on failure.
    fn committed(&self, outcome: Result<u64, &CommitError>) {
        let _ = outcome;
    }
}

/// Why data is not durable and never will be.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct CommitError(Arc<io::Error>);

impl CommitError {
    /// The underlying I/O error.
    pub fn source(&self) -> &io::Error {
        &self.0
    }
}

/// Threads that sync stores.
#[derive(Clone, Debug)]
pub struct CommitPool(ThreadShare);

/// A store and its requests.
struct Member {
    store: Arc<dyn Syncable>,
    asked: Mutex<Asked>,
    progress: watch::Sender<Progress>,
}

#[derive(Default)]
struct Asked {
    /// The highest requested sequence.
    seq: u64,
    /// Whether the store is queued or being synced.
    is_scheduled: bool,
}

#[derive(Clone, Debug, Default)]
struct Progress {
    durable: u64,
    failed: Option<CommitError>,
}

impl CommitPool {
    /// A pool of up to `threads` threads (at least 1) in `tasks`. They exist only while there is
    /// work.
    pub fn new(tasks: &TaskScope, threads: usize) -> Self {
        Self(ThreadShare::new(tasks, threads.max(1)))
    }

    /// Adds a store.
    pub fn join(&self, store: Arc<dyn Syncable>) -> CommitHandle {
        let asked = Mutex::new(Rank::Leaf, Asked::default());
        let member = Arc::new(Member { store, asked, progress: watch::Sender::default() });
        CommitHandle { pool: self.clone(), member }
    }

    /// Queues a store that is already marked as scheduled.
    fn schedule(&self, member: Arc<Member>) {
        let pool = self.clone();
        self.0.spawn(move || {
            if member.sync() {
                pool.schedule(member);
            }
        });
    }
}

impl Member {
    /// Syncs the store; returns whether more was requested meanwhile.
    fn sync(&self) -> bool {
        let target = self.asked.lock().seq;
        // A request may come just after a failure.
        let mut has_failed = self.progress.borrow().failed.is_some();
        if !has_failed {
            let _panic = FailOnPanic(self);
            let outcome = self.store.sync().map_err(|e| CommitError(Arc::new(e)));
            self.store.committed(outcome.as_ref().copied());
            has_failed = outcome.is_err();
            self.progress.send_modify(|progress| match outcome {
                Ok(seq) => progress.durable = progress.durable.max(seq),
                Err(e) => progress.failed = Some(e),
            });
        }
        let mut asked = self.asked.lock();
        asked.is_scheduled = !has_failed && asked.seq > target;
        asked.is_scheduled
    }
}

/// Fails all requests if the store panics.
struct FailOnPanic<'a>(&'a Member);

impl Drop for FailOnPanic<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let error = CommitError(Arc::new(io::Error::other("the sync panicked")));
        self.0.progress.send_modify(|progress| progress.failed = Some(error));
    }
}

/// A store's access to its pool.
#[derive(Clone)]
pub struct CommitHandle {
    pool: CommitPool,
    member: Arc<Member>,
}

impl CommitHandle {
    /// Requests a sync up to `seq`, which must already be written. Never blocks. Does nothing if
    /// `seq` is durable already, or after a failure. Call it from within the runtime.
    pub fn request(&self, seq: u64) {
        {
            let progress = self.member.progress.borrow();
            if progress.durable >= seq || progress.failed.is_some() {
                return;
            }
        }
        let mut asked = self.member.asked.lock();
        asked.seq = asked.seq.max(seq);
        let was_scheduled = std::mem::replace(&mut asked.is_scheduled, true);
        drop(asked);
        if !was_scheduled {
            self.pool.schedule(Arc::clone(&self.member));
        }
    }

    /// Waits until `seq`, for which a sync was requested, is durable.
    ///
    /// # Errors
    ///
    /// If a sync failed before.
    pub async fn durable(&self, seq: u64) -> Result<(), CommitError> {
        let mut progress = self.member.progress.subscribe();
        let done = progress.wait_for(|now| now.durable >= seq || now.failed.is_some()).await;
        // Cannot fail: this handle keeps the sender alive.
        let now = done.map_err(|_| CommitError(Arc::new(ErrorKind::BrokenPipe.into())))?;
        match &now.failed {
            Some(e) if now.durable < seq => Err(e.clone()),
            _ => Ok(()),
        }
    }

    /// The highest durable sequence, and the error if no higher one will follow.
    pub fn progress(&self) -> (u64, Option<CommitError>) {
        let progress = self.member.progress.borrow();
        (progress.durable, progress.failed.clone())
    }
}

impl fmt::Debug for CommitHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let progress = self.member.progress.borrow();
        f.debug_struct("CommitHandle").field("progress", &*progress).finish_non_exhaustive()
    }
}

#[cfg(test)]
#[path = "commit_tests.rs"]
mod tests;
