//! Notices when the disk holds threads up, and keeps the network going without them.
//!
//! Network threads read files themselves, since a hand-over would cost more than most reads, and take locks
//! that others hold over a write. They do so in steps ([`DiskWatch::step`]). Nobody knows beforehand which call
//! will stall, so a thread watches the steps, and the writes of all threads. While one is overdue the disk
//! [is slow](DiskWatch::is_slow), and callers leave their work to a few blocking threads ([`DiskPermits`]).
//!
//! Where the wait is certain, nobody begins it: whoever changes files under a lock says so first
//! ([`DiskWatch::occupy`]), and work that needs this lock is put off until then.
//!
//! A simulated world has no such thread: its executor tells the watch what the disk does.

use super::call::Call;
use super::lock::{Mutex, Rank};
use super::long_step;
use super::tasks::{self, Yielded};
use std::cell::{Cell, RefCell};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize};
use std::sync::{Arc, Weak};
use std::thread::{self, Thread};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

/// How often the steps are looked at. A step is overdue at its second look.
const TICK: Duration = Duration::from_millis(25);
/// After this time a step is overdue at the latest.
pub(crate) const OVERDUE: Duration = TICK.saturating_mul(2);
/// The disk is stalled after so many looks at which writes waited and none had ended.
const TICKS_UNTIL_STALLED: u32 = 80;
/// The time of those looks.
pub(super) const STALLED_AFTER: Duration = TICK.saturating_mul(TICKS_UNTIL_STALLED);

thread_local! {
    static IS_IN_STEP: Cell<bool> = const { Cell::new(false) };
    /// The steps of this thread, for each server that it has worked for.
    static STEPS: RefCell<Vec<(Weak<Shared>, Arc<Steps>)>> = const { RefCell::new(Vec::new()) };
}

/// Whether work may wait for the disk, or for a lock that is held over a file call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskUse {
    /// It cannot.
    #[default]
    Never,
    /// It reads or writes files.
    Usual,
    /// It does so under the lock of this number, which others [occupy](DiskWatch::occupy) at times.
    Locked(u16),
}

/// Limits the tasks that use the disk at once, since each may hold a thread.
#[derive(Debug)]
pub(crate) struct DiskPermits(Semaphore);

impl DiskPermits {
    /// So many turns.
    pub(crate) fn new(turns: usize) -> Self {
        Self(Semaphore::new(turns))
    }

    /// Waits for a turn, which ends when it is dropped.
    pub(crate) async fn take(&self, disk_use: DiskUse) -> Option<SemaphorePermit<'_>> {
        match disk_use {
            DiskUse::Never => None,
            _ => self.0.acquire().await.ok(),
        }
    }
}

/// Watches the steps of one server. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskWatch(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    is_slow: AtomicBool,
    has_overdue_step: AtomicBool,
    is_stalled: AtomicBool,
    /// Whether the watching thread waits for a step.
    is_asleep: AtomicBool,
    /// The runtime's workers; 0 before the first step.
    workers: AtomicUsize,
    /// Workers that are inside a file call.
    pinned: AtomicUsize,
    /// Writes that have begun, and that have ended.
    writes: [AtomicU64; 2],
    /// The last number of [`DiskWatch::new_lock`].
    locks: AtomicU16,
    /// Whether [`State::occupied`] has any entry, and the news that one has left.
    has_occupied: AtomicBool,
    vacated: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Those of each thread, and their count at the last look.
    threads: Vec<(Arc<Steps>, u64)>,
    watcher: Option<Thread>,
    /// Whether writes have waited since the look before the last, and none has ended.
    is_write_overdue: bool,
    /// One entry for each [`Occupied`].
    occupied: Vec<DiskUse>,
}

/// See [`DiskWatch::occupy`].
#[derive(Debug)]
pub(crate) struct Occupied<'a>(&'a Shared, DiskUse);

impl Drop for Occupied<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        if let Some(at) = state.occupied.iter().position(|lock| *lock == self.1) {
            state.occupied.swap_remove(at);
        }
        self.0.has_occupied.store(!state.occupied.is_empty(), Relaxed);
        drop(state);
        self.0.vacated.notify_waiters();
    }
}

/// The steps of one thread. There are several for each message, so a step takes no lock, and writes
/// nothing that other threads write.
#[derive(Debug)]
#[repr(align(64))]
struct Steps {
    /// Counts their beginnings and ends, so it is odd during one.
    count: AtomicU64,
    /// The count of the last one that was overdue.
    overdue: AtomicU64,
    /// Tasks that only this thread would wake.
    yielded: Yielded,
}

fn is_under_way(count: u64) -> bool {
    count % 2 == 1
}

impl Default for Shared {
    fn default() -> Self {
        Self {
            state: Mutex::new(Rank::Leaf, State::default()),
            is_slow: AtomicBool::new(false),
            has_overdue_step: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            is_asleep: AtomicBool::new(false),
            workers: AtomicUsize::new(0),
            pinned: AtomicUsize::new(0),
            writes: Default::default(),
            locks: 0.into(),
            has_occupied: false.into(),
            vacated: Notify::new(),
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.state.get_mut().watcher.iter().for_each(Thread::unpark);
    }
}

impl DiskWatch {
    /// Whether a step or write is overdue, or too many workers are in a file call. A new one may then take as long.
    #[inline]
    pub(crate) fn is_slow(&self) -> bool {
        self.0.is_slow.load(Relaxed)
    }

    /// Whether a step is overdue, so that a connection may be left unread. A busy disk is often slow without that.
    pub(crate) fn has_overdue_step(&self) -> bool {
        self.0.has_overdue_step.load(Relaxed)
    }

    /// Whether writes have waited for two seconds, in which none has ended.
    pub(crate) fn is_stalled(&self) -> bool {
        self.0.is_stalled.load(Relaxed)
    }

    /// The use of all work under a new lock. Numbers that repeat only cost a needless wait.
    pub(crate) fn new_lock(&self) -> DiskUse {
        DiskUse::Locked(self.0.locks.fetch_add(1, Relaxed))
    }

    /// Announces that the caller is about to write or sync files under this lock.
    pub(crate) fn occupy(&self, lock: DiskUse) -> Occupied<'_> {
        let mut state = self.0.state.lock();
        state.occupied.push(lock);
        self.0.has_occupied.store(true, Relaxed);
        Occupied(&self.0, lock)
    }

    /// Whether any lock is occupied.
    #[inline]
    pub(crate) fn has_occupied(&self) -> bool {
        self.0.has_occupied.load(Relaxed)
    }

    /// What a use comes to at present. It exceeds [`DiskUse::Usual`] only while its lock is occupied.
    #[inline]
    pub(crate) fn present(&self, disk_use: DiskUse) -> DiskUse {
        let is_occupied = disk_use > DiskUse::Usual
            && self.has_occupied()
            && self.0.state.lock().occupied.contains(&disk_use);
        if is_occupied { disk_use } else { disk_use.min(DiskUse::Usual) }
    }

    /// Waits until the lock of this use, if it has one, is not occupied.
    pub(crate) async fn await_vacant(&self, disk_use: DiskUse) {
        loop {
            let vacated = self.0.vacated.notified();
            if self.present(disk_use) <= DiskUse::Usual {
                return;
            }
            vacated.await;
        }
    }

    /// Stands in for the watching thread, in a simulated world.
    pub(super) fn simulate(&self, has_overdue_step: bool, is_busy: bool, is_stalled: bool) {
        self.0.has_overdue_step.store(has_overdue_step, Relaxed);
        self.0.is_slow.store(has_overdue_step || is_busy, Relaxed);
        self.0.is_stalled.store(is_stalled, Relaxed);
    }

    /// Runs `work`, which may wait for the disk unless its use is [`DiskUse::Never`].
    #[inline]
    pub(crate) fn step(&self, disk_use: DiskUse, work: impl FnOnce()) {
        let mut work = Call::new(work);
        let work = &mut || work.run(|work| work());
        match disk_use == DiskUse::Never || is_in_step() || !long_step::has_worker() {
            true => work(),
            false => self.watched(work),
        }
    }

    fn watched(&self, work: &mut dyn FnMut()) {
        struct Ended<'a>(&'a Shared, &'a Steps);
        impl Drop for Ended<'_> {
            fn drop(&mut self) {
                IS_IN_STEP.set(false);
                let count = self.1.count.fetch_add(1, SeqCst);
                if self.1.overdue.load(SeqCst) == count {
                    self.0.judge(&self.0.state.lock());
                }
            }
        }
        // Steps do not nest.
        STEPS.with_borrow_mut(|all| {
            let known = all.iter().position(|(of, _)| of.as_ptr() == Arc::as_ptr(&self.0));
            let at = known.unwrap_or_else(|| self.enlist(all));
            let steps = &all[at].1;
            steps.count.fetch_add(1, SeqCst);
            let _ended = Ended(&self.0, steps);
            if self.0.is_asleep.load(SeqCst) && self.0.is_asleep.swap(false, SeqCst) {
                self.0.state.lock().watcher.iter().for_each(Thread::unpark);
            }
            IS_IN_STEP.set(true);
            work();
        });
    }

    /// Runs a file call, so that some workers are always left for the network.
    pub(super) fn call<T>(&self, is_write: bool, call: impl FnOnce() -> T) -> T {
        let mut call = Call::new(call);
        self.step(DiskUse::Usual, || self.0.call(is_write, &mut || call.run(|call| call())));
        call.result().expect("it has run")
    }

    /// Has the steps of this thread watched. Returns their place among `all`.
    #[cold]
    fn enlist(&self, all: &mut Vec<(Weak<Shared>, Arc<Steps>)>) -> usize {
        let steps = Steps { count: 0.into(), overdue: 0.into(), yielded: tasks::yielded() };
        let (steps, mut state) = (Arc::new(steps), self.0.state.lock());
        state.threads.push((steps.clone(), 0));
        if self.0.workers.swap(tasks::workers(), Relaxed) == 0 {
            let (shared, runtime) = (Arc::downgrade(&self.0), Handle::current());
            // Without the thread, only the number of file calls makes the disk slow.
            let watcher = thread::Builder::new()
                .name("disk watch".to_owned())
                .spawn(move || watch(&shared, &runtime));
            state.watcher = watcher.ok().map(|it| it.thread().clone());
        }
        all.retain(|(of, _)| of.strong_count() > 0);
        all.push((Arc::downgrade(&self.0), steps));
        all.len() - 1
    }
}

/// Whether this thread is in a step.
pub(super) fn is_in_step() -> bool {
    IS_IN_STEP.get()
}

/// A worker inside a file call.
struct Pinned<'a>(&'a Shared);

impl Drop for Pinned<'_> {
    fn drop(&mut self) {
        if self.0.pinned.fetch_sub(1, Relaxed) == self.0.pinned_max().max(1) {
            self.0.judge(&self.0.state.lock());
        }
    }
}

impl Shared {
    fn pinned_max(&self) -> usize {
        self.workers.load(Relaxed) * 3 / 4
    }

    fn judge(&self, state: &State) {
        let is_overdue = |(steps, _): &(Arc<Steps>, u64)| {
            let count = steps.count.load(SeqCst);
            is_under_way(count) && steps.overdue.load(SeqCst) == count
        };
        let has_overdue_step = state.threads.iter().any(is_overdue);
        let is_slow = state.is_write_overdue
            || has_overdue_step
            || self.pinned.load(Relaxed) >= self.pinned_max().max(1);
        // All connections read this cache line, so it is not written for nothing.
        for (flag, value) in [(&self.is_slow, is_slow), (&self.has_overdue_step, has_overdue_step)]
        {
            if value != flag.load(Relaxed) {
                flag.store(value, Relaxed);
            }
        }
    }

    fn call(&self, is_write: bool, call: &mut dyn FnMut()) {
        struct Written<'a>(&'a AtomicU64);
        impl Drop for Written<'_> {
            fn drop(&mut self) {
                self.0.fetch_add(1, Relaxed);
            }
        }
        let _written = is_write.then(|| {
            self.writes[0].fetch_add(1, Relaxed);
            Written(&self.writes[1])
        });
        if !is_in_step() || !long_step::is_polling() {
            return call();
        }
        let others = self.pinned.fetch_add(1, Relaxed);
        let pinned = Pinned(self);
        if others + 1 == self.pinned_max() {
            self.judge(&self.state.lock());
        }
        if others < self.pinned_max() {
            tasks::share_woken();
            return long_step::unpaid(call);
        }
        drop(pinned);
        long_step::unpaid(|| long_step::run(call));
    }

    /// Looks at the steps. Returns false if there was none since the last look; the next one then
    /// unparks this thread.
    fn look(&self, runtime: &Handle, is_writing: bool) -> bool {
        // Set before the look, so that a step which begins after it sees that.
        self.is_asleep.store(true, SeqCst);
        let mut state = self.state.lock();
        let (mut was_used, mut has_steps, mut late) = (is_writing, false, Vec::new());
        // Threads end.
        state.threads.retain(|(steps, _)| Arc::strong_count(steps) > 1);
        for (steps, seen) in &mut state.threads {
            let count = steps.count.load(SeqCst);
            if is_under_way(count) && count == *seen {
                steps.overdue.store(count, SeqCst);
                late.push(steps.yielded.clone());
            }
            has_steps |= is_under_way(count);
            was_used |= std::mem::replace(seen, count) != count;
        }
        self.judge(&state);
        drop(state);
        if !was_used && !has_steps {
            return false;
        }
        self.is_asleep.store(false, SeqCst);
        late.iter().for_each(Yielded::wake);
        if !late.is_empty() {
            // The worker of an overdue step may be the one that watched sockets and timers. A new task wakes
            // another one, which takes that over, and the tasks in its queue.
            runtime.spawn(std::future::ready(()));
        }
        true
    }
}

/// Looks at the steps until their server is gone.
fn watch(shared: &Weak<Shared>, runtime: &Handle) {
    let (mut last_ended, mut waited) = (0, 0);
    loop {
        thread::sleep(TICK);
        let Some(shared) = shared.upgrade() else { return };
        let ended = shared.writes[1].load(Relaxed);
        let is_writing = shared.writes[0].load(Relaxed) > ended;
        waited = if is_writing && ended == last_ended { waited + 1 } else { 0 };
        last_ended = ended;
        shared.is_stalled.store(waited >= TICKS_UNTIL_STALLED, Relaxed);
        shared.state.lock().is_write_overdue = waited >= 2;
        if !shared.look(runtime, is_writing) {
            drop(shared);
            thread::park();
        }
    }
}
