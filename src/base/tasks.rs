//! Tasks that belong to a scope.
//!
//! Every task is spawned in a [`TaskScope`]. Closing the scope cancels its tasks and waits for
//! them, so a server that shut down leaves nothing running.
//!
//! Tasks reach tokio as trait objects, since it compiles its task machinery anew for each type.

use super::container::cores;
use super::jobs::{Job, Jobs};
use super::lock::{Mutex, Rank};
use super::{Env, long_step, sim};
use std::any::Any;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Sender};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Notify, Semaphore, oneshot};

/// A worker checks for I/O events after this many task polls.
const EVENT_INTERVAL: u32 = 8;

thread_local! {
    /// The threads that the outermost [`for_each_in_parallel`] around this thread's work may still start.
    static SPARE_HELPERS: Cell<Option<Arc<Semaphore>>> = const { Cell::new(None) };
    static YIELDED: Yielded = Yielded(Arc::new(Mutex::new(Rank::Leaf, Vec::new())));
    /// See [`note_woken`].
    static HAS_WOKEN: Cell<bool> = const { Cell::new(false) };
}

/// Creates the runtime of the server program.
///
/// It has more workers than cores. While some serve busy connections, a spare one waits for I/O
/// events, and the kernel schedules it as soon as a quiet connection sends something. With one
/// worker per core, such a connection waited a millisecond or more.
pub fn runtime(env: &Env) -> std::io::Result<tokio::runtime::Runtime> {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    env.polling().clone().install(&mut runtime);
    runtime
        .worker_threads(2 * cores(env) + 4)
        .enable_all()
        .thread_name("net")
        // Polls of busy connections are long, so check for I/O events after only a few.
        .event_interval(EVENT_INTERVAL)
        .build()
}

/// Number of threads that serve the network on the current runtime.
pub fn workers() -> usize {
    Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers())
}

/// Number of unfinished tasks on the current runtime.
pub fn alive() -> usize {
    Handle::try_current().map_or(0, |runtime| runtime.metrics().num_alive_tasks())
}

/// Lets other tasks run. Only its worker wakes a task that has yielded, at its next check for I/O
/// events. So the task is noted, for [`super::disk`] to wake it if that worker gets stuck.
pub(crate) async fn yield_now() {
    std::future::poll_fn(|cx| {
        note_yielded(cx.waker());
        Poll::Ready(())
    })
    .await;
    tokio::task::yield_now().await;
}

fn note_yielded(task: &Waker) {
    if long_step::has_worker() {
        let oldest = YIELDED.with(|yielded| {
            let mut yielded = yielded.0.lock();
            yielded.push(task.clone());
            (yielded.len() > 2 * EVENT_INTERVAL as usize).then(|| yielded.remove(0))
        });
        drop(oldest);
    }
}

/// The tasks that have yielded last on one thread, the latest at the end.
#[derive(Clone, Debug)]
pub(super) struct Yielded(Arc<Mutex<Vec<Waker>>>);

impl Yielded {
    pub(super) fn wake(&self) {
        let tasks = std::mem::take(&mut *self.0.lock());
        tasks.into_iter().for_each(Waker::wake);
    }
}

/// Those of this thread.
pub(super) fn yielded() -> Yielded {
    YIELDED.with(Yielded::clone)
}

/// Notes that this poll has woken a task that others need. The runtime keeps that task for this
/// worker, where no other can take it.
pub(crate) fn note_woken() {
    HAS_WOKEN.set(true);
}

/// Lets other workers take the task of [`note_woken`], before this one may get stuck.
pub(super) fn share_woken() {
    if HAS_WOKEN.replace(false) {
        // A worker keeps only the latest task for itself.
        tokio::spawn(std::future::ready(()));
    }
}

/// Runs `task`; returns whether it panicked.
pub async fn panics(task: impl Future<Output = ()>) -> bool {
    let mut task = pin!(task);
    std::future::poll_fn(|cx| {
        let turn = catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(cx)));
        turn.map_or(Poll::Ready(true), |poll| poll.map(|()| false))
    })
    .await
}

/// Blocks the calling thread, even a network thread, while the runtime goes on without it.
pub(super) fn pause(duration: Duration) {
    let runtime = Handle::try_current().ok();
    let Some(runtime) = runtime.filter(|own| own.runtime_flavor() == RuntimeFlavor::MultiThread)
    else {
        return std::thread::sleep(duration);
    };
    tokio::task::block_in_place(|| {
        // The worker that watched sockets and timers may be waiting for a lock that the caller
        // holds. A new task wakes another one, which takes that over.
        runtime.spawn(std::future::ready(()));
        std::thread::sleep(duration);
    });
}

/// Half of the machine's cores, at least one. Limits long computations, so that the network keeps
/// the others.
pub fn half_the_cores(env: &Env) -> usize {
    (cores(env) / 2).max(1)
}

/// Among how many tasks a reader divides its work. That only gains more than it costs where cores are
/// likely to be idle.
pub fn reader_tasks(env: &Env) -> usize {
    let cores = if env.buggify("many cores") { 8 } else { cores(env) };
    if cores < 8 { 1 } else { cores / 2 }
}

/// Does work that mostly waits for the disk on several threads, so that its syncs overlap. Blocks.
/// Calls within `work` share those threads, or streams with many consumers would multiply them.
pub fn for_each_in_parallel<T: Sync>(env: &Env, items: &[T], work: impl Fn(&T) + Sync) {
    const THREADS_MAX: usize = 16;
    let (next, runtime) = (AtomicUsize::new(0), Handle::try_current().ok());
    let outer = SPARE_HELPERS.take();
    let spare = outer.clone().unwrap_or_else(|| Arc::new(Semaphore::new(THREADS_MAX)));
    let run = || {
        SPARE_HELPERS.set(Some(spare.clone()));
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            work(item);
        }
    };
    let helpers = if env.is_simulated() { 0 } else { items.len() / 4 };
    std::thread::scope(|scope| {
        for place in (0..helpers).map_while(|_| spare.try_acquire().ok()) {
            // Without more threads, those that run do all the work.
            let _ = std::thread::Builder::new().name("disk".to_owned()).spawn_scoped(scope, || {
                let (_place, _runtime) = (place, runtime.as_ref().map(Handle::enter));
                run();
            });
        }
        run();
    });
    SPARE_HELPERS.set(outer);
}

/// A group of tasks that are cancelled together.
#[derive(Clone, Debug, Default)]
pub struct TaskScope(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    cancelled: AtomicBool,
    cancel: Notify,
    live: AtomicUsize,
    idle: Notify,
    panicked: AtomicUsize,
    jobs: Jobs,
}

/// The result of blocking work.
type Output = Box<dyn Any + Send>;

/// A thread outside the shared pool that waits for its work. It ends if this is dropped.
pub struct OwnThread(Runner);

enum Runner {
    Thread(Sender<Job>),
    /// A simulated machine has only the pool, which stops its clock while work runs.
    Pool(TaskScope),
}

impl OwnThread {
    /// Starts the work.
    pub fn run(self, work: impl FnOnce() + Send + 'static) {
        match self.0 {
            // Cannot fail: the thread waits for this.
            Runner::Thread(thread) => drop(thread.send(Box::new(work))),
            Runner::Pool(scope) => scope.spawn_blocking(work),
        }
    }
}

struct Live(Arc<Inner>);

impl Drop for Live {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.panicked.fetch_add(1, Ordering::Relaxed);
        }
        if self.0.live.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.idle.notify_waiters();
        }
    }
}

/// A task that counts as live in its scope until it is dropped.
struct Counted {
    _live: Live,
    task: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl Counted {
    fn start(self) {
        match sim::current() {
            None => drop(tokio::spawn(self)),
            Some(process) => process.spawn(self),
        }
        note_woken();
    }
}

impl Future for Counted {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        HAS_WOKEN.set(false);
        long_step::watch(|| self.task.as_mut().poll(cx))
    }
}

impl TaskScope {
    /// An empty scope.
    pub fn new() -> Self {
        Self::default()
    }

    /// Runs `task` until it ends. The task must watch [`TaskScope::cancelled`] itself.
    pub fn spawn<F>(&self, task: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.live.fetch_add(1, Ordering::AcqRel);
        Counted { _live: Live(self.0.clone()), task: Box::pin(task) }.start();
    }

    /// Runs `task` until it ends or the scope is cancelled.
    pub fn spawn_abortable<F>(&self, task: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_until_cancelled(Box::pin(task));
    }

    fn spawn_until_cancelled(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let scope = self.clone();
        self.spawn(async move {
            tokio::select! {
                biased;
                () = scope.cancelled() => {}
                () = task => {}
            }
        });
    }

    /// Runs blocking work (password hashing, slow disk) outside the network threads. The scope
    /// counts the work until it ends, even if the caller stops waiting.
    pub async fn blocking<T, F>(&self, work: F) -> Option<T>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let result = self.start_blocking(Box::new(|| Box::new(work()))).await.ok()?;
        result.downcast().ok().map(|result| *result)
    }

    /// Runs work that blocks repeatedly (syncing files) on its own thread until it ends. Work that
    /// must end with the scope watches [`TaskScope::is_cancelled`].
    pub fn spawn_blocking<F>(&self, work: F)
    where
        F: FnOnce() + Send + 'static,
    {
        self.start_blocking(Box::new(|| {
            work();
            Box::new(())
        }));
    }

    /// Runs work that may never return, such as a read from a lost mount. The scope does not wait for it.
    /// Drops it if the system has no more threads.
    pub fn spawn_detached(&self, env: &Env, name: &str, work: impl FnOnce() + Send + 'static) {
        if env.is_simulated() {
            self.spawn_blocking(work);
        } else {
            env.thread(name, work);
        }
    }

    /// Starts a thread for work that waits for a client, and so must not hold one of the shared
    /// pool. `None` if the system has no more threads.
    pub fn own_thread(&self, env: &Env, name: &str) -> Option<OwnThread> {
        if env.is_simulated() {
            return Some(OwnThread(Runner::Pool(self.clone())));
        }
        let (sender, receiver) = mpsc::channel::<Job>();
        self.0.live.fetch_add(1, Ordering::AcqRel);
        let (live, runtime) = (Live(self.0.clone()), Handle::current());
        let started = env.thread(name, move || {
            let (_live, _runtime) = (live, runtime.enter());
            receiver.recv().into_iter().for_each(|work| work());
        });
        started.then_some(OwnThread(Runner::Thread(sender)))
    }

    fn start_blocking(
        &self,
        work: Box<dyn FnOnce() -> Output + Send>,
    ) -> oneshot::Receiver<Output> {
        self.0.live.fetch_add(1, Ordering::AcqRel);
        let live = Live(self.0.clone());
        let job = move || {
            let _live = live;
            work()
        };
        if let Some(process) = sim::current() {
            return process.spawn_job(job);
        }
        let (done, output) = oneshot::channel();
        self.0.jobs.add(Box::new(move || drop(done.send(job()))));
        output
    }

    /// Whether the scope was cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.0.cancelled.load(Ordering::Acquire)
    }

    /// Completes when the scope is cancelled.
    pub async fn cancelled(&self) {
        let mut waiting = pin!(self.0.cancel.notified());
        waiting.as_mut().enable();
        if self.is_cancelled() {
            return;
        }
        waiting.await;
    }

    /// Cancels all tasks.
    pub fn cancel(&self) {
        self.0.cancelled.store(true, Ordering::Release);
        self.0.cancel.notify_waiters();
    }

    /// Completes when no task runs any more.
    pub async fn wait(&self) {
        loop {
            let mut idle = pin!(self.0.idle.notified());
            idle.as_mut().enable();
            if self.live() == 0 {
                return;
            }
            idle.await;
        }
    }

    /// Number of running tasks.
    pub fn live(&self) -> usize {
        self.0.live.load(Ordering::Acquire)
    }

    /// Number of tasks that panicked.
    pub fn panicked(&self) -> usize {
        self.0.panicked.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parallel_work_within_parallel_work_shares_its_threads() {
        let (env, busy, most) = (Env::os(), AtomicUsize::new(0), AtomicUsize::new(0));
        for_each_in_parallel(&env, &[(); 16], |()| {
            for_each_in_parallel(&env, &[(); 64], |()| {
                most.fetch_max(busy.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                std::thread::sleep(Duration::from_millis(2));
                busy.fetch_sub(1, Ordering::SeqCst);
            });
        });
        assert!((2..=17).contains(&most.load(Ordering::SeqCst)), "{most:?} threads");
    }

    #[tokio::test]
    async fn a_panic_is_told() {
        let turns = std::cell::Cell::new(0);
        let task = || async {
            tokio::task::yield_now().await;
            turns.set(turns.get() + 1);
            assert!(turns.get() > 1, "the first one panics");
        };
        assert!(panics(task()).await);
        assert!(!panics(task()).await);
    }

    #[tokio::test]
    async fn blocking_work_counts_until_it_ends() {
        let scope = TaskScope::new();
        let (end, ended) = std::sync::mpsc::channel::<()>();
        {
            let mut work = pin!(scope.blocking(move || ended.recv()));
            // The caller polls the work once, then gives it up.
            let waker = std::task::Waker::noop();
            assert!(work.as_mut().poll(&mut Context::from_waker(waker)).is_pending());
        }
        assert_eq!(scope.live(), 1);
        drop(end);
        scope.wait().await;
    }

    #[tokio::test]
    async fn cancel_ends_and_wait_sees_it() {
        let scope = TaskScope::new();
        scope.spawn_abortable(std::future::pending());
        let own = scope.clone();
        scope.spawn(async move { own.cancelled().await });
        assert_eq!(scope.live(), 2);
        scope.cancel();
        scope.wait().await;
        assert_eq!(scope.live(), 0);
    }
}
