//! Passes blocking jobs to the runtime's pool, one thread at a time.
//!
//! The pool starts a thread for each job that finds none idle. A burst of short jobs, as from an election in
//! each of a thousand groups, would thus get hundreds before the first of them has run. Here only one thread
//! is on its way at a time. It calls the next when it has arrived and jobs are left, so no job waits for the
//! end of another.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// Blocking work.
pub(super) type Job = Box<dyn FnOnce() + Send>;

/// Jobs that wait for a thread. The lock has no rank, since holders of any other may add one.
#[derive(Clone, Default)]
pub(super) struct Jobs(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    waiting: VecDeque<Job>,
    /// Whether a thread is on its way. One always is while jobs wait.
    is_called: bool,
}

impl Jobs {
    /// Runs `job` on a blocking thread. Drops it if the runtime has shut down.
    pub(super) fn add(&self, job: Job) {
        let mut state = self.0.lock();
        state.waiting.push_back(job);
        if !std::mem::replace(&mut state.is_called, true) {
            drop(state);
            self.call();
        }
    }

    fn call(&self) {
        let mut call = Call(Some(self.clone()));
        tokio::task::spawn_blocking(move || call.0.take().inspect(Self::work).is_some());
    }

    /// The work of a thread that has arrived.
    fn work(&self) {
        let mut state = self.0.lock();
        let mut next = state.waiting.pop_front();
        let calls = !state.waiting.is_empty();
        state.is_called = calls;
        drop(state);
        if calls {
            self.call();
        }
        while let Some(job) = next {
            // The hook has reported a panic, and the job's owner misses its result.
            let _ = catch_unwind(AssertUnwindSafe(job));
            next = self.0.lock().waiting.pop_front();
        }
    }
}

impl std::fmt::Debug for Jobs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Jobs").finish_non_exhaustive()
    }
}

/// A call that no thread has answered yet. A runtime that shuts down drops it, and with it the jobs.
struct Call(Option<Jobs>);

impl Drop for Call {
    fn drop(&mut self) {
        if let Some(jobs) = self.0.take() {
            // Dropping a job may add another, so the lock is released first.
            let state = std::mem::take(&mut *jobs.0.lock());
            drop(state);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    use std::sync::{Barrier, mpsc};
    use std::time::Duration;
    use tokio::runtime::Builder;

    const PATIENCE: Duration = Duration::from_secs(30);

    #[test]
    fn a_burst_starts_no_further_thread_before_the_first_runs() {
        let (started, gate) = (Arc::new(AtomicUsize::new(0)), Arc::new(Mutex::new(())));
        let (counter, own_gate) = (started.clone(), gate.clone());
        let await_gate = move || {
            counter.fetch_add(1, SeqCst);
            drop(own_gate.lock());
        };
        let runtime = Builder::new_current_thread().on_thread_start(await_gate).build().unwrap();
        let (_entered, closed) = (runtime.enter(), gate.lock());
        let (jobs, (done, ended)) = (Jobs::default(), mpsc::channel());
        for done in vec![done; 100] {
            jobs.add(Box::new(move || done.send(()).unwrap()));
        }
        std::thread::sleep(Duration::from_millis(100));
        assert!(started.load(SeqCst) <= 1, "{started:?} threads");
        drop(closed);
        (0..100).for_each(|_| ended.recv_timeout(PATIENCE).unwrap());
    }

    #[test]
    fn no_job_waits_for_one_that_is_stuck_or_panics() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let _entered = runtime.enter();
        let (jobs, (done, ended)) = (Jobs::default(), mpsc::channel());
        for (all, done) in vec![(Arc::new(Barrier::new(50)), done); 50] {
            jobs.add(Box::new(|| panic!("a job panics")));
            jobs.add(Box::new(move || done.send(all.wait()).unwrap()));
        }
        (0..50).for_each(|_| _ = ended.recv_timeout(PATIENCE).unwrap());
    }

    #[test]
    fn a_runtime_that_has_shut_down_drops_the_jobs() {
        let handle = Builder::new_current_thread().build().unwrap().handle().clone();
        let (_entered, jobs) = (handle.enter(), Jobs::default());
        for _ in 0..2 {
            let (done, ended) = mpsc::channel();
            jobs.add(Box::new(move || done.send(()).unwrap()));
            assert_eq!(ended.try_recv(), Err(mpsc::TryRecvError::Disconnected));
        }
    }
}
