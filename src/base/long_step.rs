//! Keeps steps that cannot yield, such as a search under a stream's lock, from holding up other
//! tasks.
//!
//! While a task does not yield, its worker serves nobody else. Nobody may watch the sockets
//! meanwhile, and a few such tasks take all workers. So a thread that is in a long step hands its
//! worker to another thread, and finishes the step beside the runtime.
//!
//! Work that is known to be long calls [`run`]. Loops whose length clients choose call [`count`].
//! Reading a connection, encoding JSON and compressing do that by themselves, and so do ranked
//! locks when they wait. [`Allowance`] limits the threads that one account gets that way.

use super::call::Call;
use super::limits::LONG_STEP_TIME;
use super::lock::{Mutex, Rank};
use super::tasks;
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};
use tokio::runtime::{Handle, RuntimeFlavor};

/// The clock is read once in this many units of work.
pub const UNITS_PER_LOOK: usize = 256;
/// Reading or copying this many bytes is one unit of work.
pub const BYTES_PER_UNIT: usize = 4096;
/// Parsing, encoding or compressing this many bytes is one unit of work.
pub const CODED_BYTES_PER_UNIT: usize = 256;
/// Time for another thread to take the worker. If none has, the runtime gives it back.
const HAND_OVER: Duration = Duration::from_micros(500);

thread_local! {
    /// Whether this thread is polling a task, outside of [`run`].
    static IS_POLLING: Cell<bool> = const { Cell::new(false) };
    /// Whether the runtime of that poll has workers that can move, once that was asked.
    static CAN_MOVE: Cell<Option<bool>> = const { Cell::new(None) };
    /// Units of work since the clock was read.
    static UNITS: Cell<usize> = const { Cell::new(0) };
    /// Units of work before that.
    static EARLIER_UNITS: Cell<u64> = const { Cell::new(0) };
    /// When the current poll becomes a long step; unknown until the clock is first read.
    static LONG_AT: Cell<Option<Instant>> = const { Cell::new(None) };
    /// Who pays for the current poll.
    static PAYER: RefCell<Option<Payer>> = const { RefCell::new(None) };
}

/// Runs one poll of a task.
pub(super) fn watch<T>(poll: impl FnOnce() -> T) -> T {
    struct Ended;
    impl Drop for Ended {
        fn drop(&mut self) {
            IS_POLLING.set(false);
            drop(PAYER.take());
        }
    }
    IS_POLLING.set(true);
    LONG_AT.set(None);
    CAN_MOVE.set(None);
    let _ended = Ended;
    poll()
}

/// Notes work; a unit is about one message or subject. Hands over the worker once the task has not
/// yielded for [`LONG_STEP_TIME`].
#[inline]
pub fn count(units: usize) {
    let units = UNITS.get() + units;
    UNITS.set(units);
    if units >= UNITS_PER_LOOK {
        look();
    }
}

/// Runs `work`, and also returns the units that it has noted with [`count`].
pub fn measure<T>(work: impl FnOnce() -> T) -> (T, u64) {
    let units = || EARLIER_UNITS.get() + UNITS.get() as u64;
    let before = units();
    (work(), units() - before)
}

#[cold]
fn look() {
    EARLIER_UNITS.set(EARLIER_UNITS.get() + UNITS.replace(0) as u64);
    if !IS_POLLING.get() {
        return;
    }
    let now = Instant::now();
    match LONG_AT.get() {
        Some(at) if now < at => return,
        // The runtime does not tell whether the worker was taken, so this repeats.
        Some(_) if has_worker() => run(|| std::thread::sleep(HAND_OVER)),
        _ => {}
    }
    LONG_AT.set(Some(now + LONG_STEP_TIME));
}

/// Whether this thread polls a task, outside of [`run`].
pub(super) fn is_polling() -> bool {
    IS_POLLING.get()
}

/// Whether this thread polls a task on a runtime whose workers can move.
pub(super) fn has_worker() -> bool {
    let ask = || {
        let can_move = Handle::try_current()
            .is_ok_and(|own| own.runtime_flavor() == RuntimeFlavor::MultiThread);
        CAN_MOVE.set(Some(can_move));
        can_move
    };
    IS_POLLING.get() && CAN_MOVE.get().unwrap_or_else(ask)
}

/// Runs `work` on this thread, while another one goes on with its worker.
pub fn run<T>(work: impl FnOnce() -> T) -> T {
    let mut work = Call::new(work);
    run_dyn(&mut || work.run(|work| work()));
    work.result().expect("it has run")
}

fn run_dyn(work: &mut dyn FnMut()) {
    if !has_worker() {
        return work();
    }
    PAYER.with_borrow_mut(|payer| payer.iter_mut().for_each(Payer::pay));
    IS_POLLING.set(false);
    tokio::task::block_in_place(work);
    IS_POLLING.set(true);
}

/// Runs `work`, whose long steps count against no [`Allowance`]. Threads that wait for the disk would
/// use that up, and so stop all connections of the account.
pub(super) fn unpaid(work: impl FnOnce()) {
    let payer = PAYER.take();
    work();
    PAYER.set(payer);
}

/// Like [`run`], if the work `is_long`.
pub fn run_if<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    if is_long { run(work) } else { work() }
}

/// The threads that one account has in long steps. It may have as many as the runtime has workers.
#[derive(Debug)]
pub struct Allowance {
    threads: AtomicUsize,
    waiting: Mutex<Vec<Waker>>,
}

impl Default for Allowance {
    fn default() -> Self {
        Self { threads: AtomicUsize::new(0), waiting: Mutex::new(Rank::Leaf, Vec::new()) }
    }
}

impl Allowance {
    /// Ready unless the allowance is used up. A long step in the rest of this poll then counts
    /// against it.
    #[inline]
    pub fn poll_admit(self: &Arc<Self>, cx: &Context<'_>) -> Poll<()> {
        if self.is_used_up() && self.wake_later(cx.waker()) {
            return Poll::Pending;
        }
        PAYER.with_borrow_mut(|payer| {
            if payer.is_none() && IS_POLLING.get() {
                *payer = Some(Payer { allowance: self.clone(), has_paid: false });
            }
        });
        Poll::Ready(())
    }

    /// Runs `work`, and admits each of its polls as [`Self::poll_admit`] does, which holds for one.
    ///
    /// `work` may then wait at any `await` for this account's long steps. So across an `await` it
    /// must hold nothing that such a step blocks on, and nothing that other accounts wait for.
    pub async fn admit<F: Future + Unpin>(self: Arc<Self>, mut work: F) -> F::Output {
        std::future::poll_fn(|cx| {
            // A client that has logged in during this poll has changed its account.
            let is_other = |payer: &mut Payer| !Arc::ptr_eq(&payer.allowance, &self);
            drop(PAYER.with_borrow_mut(|payer| payer.take_if(is_other)));
            ready!(self.poll_admit(cx));
            Pin::new(&mut work).poll(cx)
        })
        .await
    }

    fn is_used_up(&self) -> bool {
        let threads = self.threads.load(Ordering::Relaxed);
        threads > 0 && threads >= tasks::workers()
    }

    /// Returns false if a step has ended meanwhile.
    #[cold]
    fn wake_later(&self, waker: &Waker) -> bool {
        let mut waiting = self.waiting.lock();
        let waits = self.is_used_up();
        if waits {
            waiting.push(waker.clone());
        }
        waits
    }
}

struct Payer {
    allowance: Arc<Allowance>,
    has_paid: bool,
}

impl Payer {
    fn pay(&mut self) {
        if !std::mem::replace(&mut self.has_paid, true) {
            self.allowance.threads.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Payer {
    fn drop(&mut self) {
        if self.has_paid {
            self.allowance.threads.fetch_sub(1, Ordering::Relaxed);
            let waiting = std::mem::take(&mut *self.allowance.waiting.lock());
            waiting.into_iter().for_each(Waker::wake);
        }
    }
}
