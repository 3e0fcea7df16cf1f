//! Ranked locks.
//!
//! A thread may only take a lock whose rank is above those of all locks that it holds. Debug builds
//! check this and panic, so that the first test that takes locks in the wrong order finds the
//! deadlock, not an operator. ARCHITECTURE.md lists the ranks.

use super::limits::LONG_STEP_TIME;
use super::{contention, disk, long_step};
use std::ops::{Deref, DerefMut};
use std::panic::Location;
use std::time::Duration;

/// The order in which threads may take locks, lowest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Rank {
    /// Held while a single server creates an account's streams, so that the account does not stop.
    Creating,
    /// The server's tables of connections, listeners and options.
    ServerRegistry,
    /// The table of accounts.
    AccountRegistry,
    /// Held while applying the cluster's assignments, which opens and removes streams and
    /// consumers.
    Assigned,
    /// Held while this server gains or loses leadership of a stream or consumer.
    Leading,
    /// The accounts with JetStream.
    JetStream,
    /// The streams of an account.
    Streams,
    /// The consumers of a stream.
    Consumers,
    /// A consumer's files; held while they are written.
    ConsumerStore,
    /// The state of a consumer.
    Consumer,
    /// The messages of a stream.
    Stream,
    /// Held while the meta leader makes a decision and proposes its changes.
    Deciding,
    /// The cluster's table of stream and consumer assignments.
    Cluster,
    /// A Raft node and its log.
    Group,
    /// A stream's manifest; held while it is written.
    Manifest,
    /// The records of a stream's or consumer's files in the shared log.
    Redo,
    /// Held while the shared log frees space.
    WalReclaim,
    /// Held while it is synced.
    WalSync,
    /// Held while it is written.
    WalOutput,
    /// Its index and its end.
    Wal,
    /// An MQTT session.
    Session,
    /// The part of a connection that monitoring and timers use.
    Client,
    /// The part of a connection that delivery uses.
    ConnCtl,
    /// An account's subscriptions.
    Sublist,
    /// The interest announced to other servers. Held during an announcement.
    Interest,
    /// One direction of a connection's WebSocket layer.
    Websocket,
    /// The TLS session of a connection.
    Tls,
    /// A connection's unwritten output.
    Outbound,
    /// Timer queues.
    Timers,
    /// The log file and its rotation. Held across system calls, so threads that log never take it.
    LogFile,
    /// Log lines that wait to be written.
    Logger,
    /// Held while the queued writes to a stream's files are made.
    WriteBehind,
    /// Held while the disk's reserve changes its size.
    Reserve,
    /// The files of an in-memory file system, which may include the log file.
    Disk,
    /// An index of retained MQTT messages, whose copies are in the cache.
    Retained,
    /// Locks whose holders take no others.
    Leaf,
}

#[cfg(debug_assertions)]
mod held {
    use super::Rank;
    use std::cell::RefCell;

    thread_local! {
        static HELD: RefCell<Vec<Rank>> = const { RefCell::new(Vec::new()) };
    }

    pub(super) fn push(rank: Rank) {
        // Panic outside the borrow, because the panic hook takes locks, too.
        let top = HELD.with_borrow_mut(|held| {
            let top = held.iter().max().copied().filter(|top| *top >= rank);
            held.push(rank);
            top
        });
        if let Some(top) = top {
            pop(rank);
            panic!("lock order: {rank:?} taken while {top:?} is held");
        }
    }

    pub(super) fn pop(rank: Rank) {
        HELD.with_borrow_mut(|held| {
            if let Some(at) = held.iter().rposition(|r| *r == rank) {
                held.remove(at);
            }
        });
    }
}

#[cfg(not(debug_assertions))]
mod held {
    #[inline(always)]
    pub(super) fn push(_: super::Rank) {}
    #[inline(always)]
    pub(super) fn pop(_: super::Rank) {}
}

/// Waits for a lock that another thread holds. `take` waits for it up to a limit, or without one.
#[cold]
#[inline(never)]
#[track_caller]
fn contended<G>(rank: Rank, take: impl Fn(Option<Duration>) -> Option<G>) -> G {
    let mut guard = None;
    wait((rank, Location::caller()), &mut |limit| {
        guard = take(limit);
        guard.is_some()
    });
    guard.expect("a wait without a limit ends with the lock")
}

/// A long wait must not hold a worker of the runtime.
fn wait(site: contention::Site, take: &mut dyn FnMut(Option<Duration>) -> bool) {
    contention::timed(site, || {
        if !take(Some(LONG_STEP_TIME)) {
            let mut wait = || _ = long_step::run(|| take(None));
            // The steps that use the disk have a limit of their own.
            if disk::is_in_step() { long_step::unpaid(wait) } else { wait() }
        }
    });
}

/// A mutex with a [`Rank`]. A panic does not poison it; see "Errors and panics" in ARCHITECTURE.md.
#[derive(Debug)]
pub struct Mutex<T> {
    rank: Rank,
    inner: parking_lot::Mutex<T>,
}

impl<T> Mutex<T> {
    /// A mutex of the given rank.
    pub const fn new(rank: Rank, value: T) -> Self {
        Self { rank, inner: parking_lot::Mutex::new(value) }
    }

    /// Takes the lock.
    #[inline]
    #[track_caller]
    pub fn lock(&self) -> Guard<'_, T> {
        held::push(self.rank);
        let inner = match self.inner.try_lock() {
            Some(inner) => inner,
            None => contended(self.rank, |limit| match limit {
                Some(limit) => self.inner.try_lock_for(limit),
                None => Some(self.inner.lock()),
            }),
        };
        Guard { rank: self.rank, inner }
    }

    /// Takes the lock if it becomes free within `limit`.
    pub fn lock_within(&self, limit: Duration) -> Option<Guard<'_, T>> {
        let inner = self.inner.try_lock_for(limit)?;
        held::push(self.rank);
        Some(Guard { rank: self.rank, inner })
    }

    /// The value without locking, since `&mut self` proves that nobody else uses it.
    pub fn get_mut(&mut self) -> &mut T {
        self.inner.get_mut()
    }
}

/// Holds a [`Mutex`] until dropped.
#[derive(Debug)]
pub struct Guard<'a, T> {
    rank: Rank,
    inner: parking_lot::MutexGuard<'a, T>,
}

impl<T> Deref for Guard<'_, T> {
    type Target = T;
    #[inline]
    fn deref(&self) -> &T {
        &self.inner
    }
}

impl<T> DerefMut for Guard<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        &mut self.inner
    }
}

impl<T> Drop for Guard<'_, T> {
    #[inline]
    fn drop(&mut self) {
        held::pop(self.rank);
    }
}

/// Lets threads wait until the value of a [`Mutex`] changes.
#[derive(Debug, Default)]
pub struct Condvar(parking_lot::Condvar);

impl Condvar {
    /// Releases the lock until the thread is woken.
    pub fn wait<T>(&self, guard: &mut Guard<'_, T>) {
        self.0.wait(&mut guard.inner);
    }

    /// Like [`Condvar::wait`], for at most `limit`; returns whether the thread was woken.
    pub fn wait_for<T>(&self, guard: &mut Guard<'_, T>, limit: Duration) -> bool {
        !self.0.wait_for(&mut guard.inner, limit).timed_out()
    }

    /// Wakes one waiting thread.
    pub fn notify_one(&self) {
        self.0.notify_one();
    }

    /// Wakes all waiting threads.
    pub fn notify_all(&self) {
        self.0.notify_all();
    }
}

/// A reader-writer lock with a [`Rank`]. Used only where measurements showed that parallel readers
/// help.
#[derive(Debug)]
pub struct RwLock<T> {
    rank: Rank,
    inner: parking_lot::RwLock<T>,
}

impl<T> RwLock<T> {
    /// A lock of the given rank.
    pub const fn new(rank: Rank, value: T) -> Self {
        Self { rank, inner: parking_lot::RwLock::new(value) }
    }

    /// Takes the lock for reading.
    #[inline]
    #[track_caller]
    pub fn read(&self) -> ReadGuard<'_, T> {
        held::push(self.rank);
        let inner = match self.inner.try_read() {
            Some(inner) => inner,
            None => contended(self.rank, |limit| match limit {
                Some(limit) => self.inner.try_read_for(limit),
                None => Some(self.inner.read()),
            }),
        };
        ReadGuard { rank: self.rank, inner }
    }

    /// Takes the lock for writing.
    #[inline]
    #[track_caller]
    pub fn write(&self) -> WriteGuard<'_, T> {
        held::push(self.rank);
        let inner = match self.inner.try_write() {
            Some(inner) => inner,
            None => contended(self.rank, |limit| match limit {
                Some(limit) => self.inner.try_write_for(limit),
                None => Some(self.inner.write()),
            }),
        };
        WriteGuard { rank: self.rank, inner }
    }
}

/// Holds a [`RwLock`] for reading.
#[derive(Debug)]
pub struct ReadGuard<'a, T> {
    rank: Rank,
    inner: parking_lot::RwLockReadGuard<'a, T>,
}

impl<T> Deref for ReadGuard<'_, T> {
    type Target = T;
    #[inline]
    fn deref(&self) -> &T {
        &self.inner
    }
}

impl<T> Drop for ReadGuard<'_, T> {
    #[inline]
    fn drop(&mut self) {
        held::pop(self.rank);
    }
}

/// Holds a [`RwLock`] for writing.
#[derive(Debug)]
pub struct WriteGuard<'a, T> {
    rank: Rank,
    inner: parking_lot::RwLockWriteGuard<'a, T>,
}

impl<T> Deref for WriteGuard<'_, T> {
    type Target = T;
    #[inline]
    fn deref(&self) -> &T {
        &self.inner
    }
}

impl<T> DerefMut for WriteGuard<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        &mut self.inner
    }
}

impl<T> Drop for WriteGuard<'_, T> {
    #[inline]
    fn drop(&mut self) {
        held::pop(self.rank);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ascending_ranks_are_fine() {
        let (a, b) = (Mutex::new(Rank::AccountRegistry, 1), Mutex::new(Rank::Sublist, 2));
        let (ga, gb) = (a.lock(), b.lock());
        assert_eq!(*ga + *gb, 3);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "lock order")]
    fn descending_ranks_panic() {
        let (a, b) = (Mutex::new(Rank::AccountRegistry, 1), Mutex::new(Rank::Sublist, 2));
        let _gb = b.lock();
        let _ga = a.lock();
    }
}
