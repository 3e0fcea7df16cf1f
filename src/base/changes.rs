//! Waiting for a condition that others make true, without polling.

use super::lock::{Mutex, Rank};
use super::tasks::TaskScope;
use super::{Clock, Mono};
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

/// Tells waiting tasks that some state has changed. That costs one instruction while none waits.
#[derive(Debug)]
pub struct Changes {
    has_waiters: AtomicBool,
    waiters: Mutex<Vec<Waker>>,
}

impl Default for Changes {
    fn default() -> Self {
        Self { has_waiters: false.into(), waiters: Mutex::new(Rank::Leaf, Vec::new()) }
    }
}

impl Changes {
    /// To be called after a change.
    pub(crate) fn announce(&self) {
        if self.has_waiters.swap(false, Ordering::AcqRel) {
            let waiters = std::mem::take(&mut *self.waiters.lock());
            waiters.into_iter().for_each(Waker::wake);
        }
    }

    fn register(&self, waker: &Waker) {
        let mut waiters = self.waiters.lock();
        if !waiters.iter().any(|known| known.will_wake(waker)) {
            waiters.push(waker.clone());
        }
        self.has_waiters.swap(true, Ordering::AcqRel);
    }
}

/// Waits until a condition `holds` that only depends on what `changes` announce. Returns false if `end`
/// comes first, or the scope is cancelled.
pub(crate) async fn wait_until(
    (clock, tasks): (&Clock, &TaskScope),
    changes: &[&Changes],
    end: Option<Mono>,
    holds: impl Fn() -> bool,
) -> bool {
    if holds() {
        return true;
    }
    let comes_true = std::future::poll_fn(move |cx| {
        // Before the look, so that no change falls between the two.
        changes.iter().for_each(|changes| changes.register(cx.waker()));
        if holds() { Poll::Ready(()) } else { Poll::Pending }
    });
    let timeout = async {
        match end {
            Some(end) => clock.sleep_until(end).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        () = comes_true => true,
        () = tasks.cancelled() => false,
        () = timeout => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_by_a_change_a_deadline_or_a_cancellation() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().build().unwrap().block_on(async {
            let (clock, tasks, changes) = (Clock::os(), TaskScope::new(), Changes::default());
            let (is_set, watched) = (AtomicBool::new(false), [&changes]);
            let wait = |end| {
                wait_until((&clock, &tasks), &watched, end, || {
                    is_set.swap(false, Ordering::Relaxed)
                })
            };
            let change = async {
                changes.announce();
                tokio::task::yield_now().await;
                is_set.store(true, Ordering::Relaxed);
                changes.announce();
            };
            assert!(tokio::join!(wait(None), change).0);
            assert!(!wait(Some(clock.now())).await);
            assert!(!tokio::join!(wait(None), async { tasks.cancel() }).0);
        });
    }
}
