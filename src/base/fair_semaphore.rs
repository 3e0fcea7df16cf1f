//! Limits how much of one kind of work runs at once.
//!
//! Work that strangers can cause goes through a semaphore of its own, so that it never takes all of the
//! blocking threads or descriptors that the rest of the server needs.

use super::Clock;
use super::limits::LOGIN_WAIT_MAX;
use super::tasks::TaskScope;
use super::weak_map::WeakMap;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A number of permits, which go round among the owners of the work that waits.
#[derive(Clone, Debug)]
pub struct FairSemaphore {
    permits: Arc<Semaphore>,
    /// The line of each owner. Only its first waits for a permit, so it delays other owners by one.
    lines: Arc<WeakMap<String, Semaphore>>,
}

/// No permit came within [`LOGIN_WAIT_MAX`].
#[derive(Clone, Copy, Debug)]
pub struct Busy;

impl FairSemaphore {
    /// A semaphore with this many permits at once.
    pub fn new(permits: usize) -> Self {
        Self { permits: Arc::new(Semaphore::new(permits)), lines: Arc::default() }
    }

    /// Waits for a permit, which is returned when it is dropped. Each part of `owner` takes turns within the
    /// part before it, as a user does within its account.
    pub async fn acquire(
        &self,
        clock: &Clock,
        owner: &[&str],
    ) -> Result<OwnedSemaphorePermit, Busy> {
        let waiting = async {
            let mut first_in = Vec::new();
            for parts in (1..=owner.len()).rev() {
                let new = || Arc::new(Semaphore::new(1));
                let line = self.lines.get_or_insert_with(owner[..parts].join(" "), new);
                first_in.push(line.acquire_owned().await);
            }
            self.permits.clone().acquire_owned().await.ok()
        };
        clock.timeout(LOGIN_WAIT_MAX, waiting).await.flatten().ok_or(Busy)
    }

    /// Runs blocking work with a permit; `None` if it panics.
    pub async fn run<T: Send + 'static>(
        &self,
        clock: &Clock,
        tasks: &TaskScope,
        owner: &[&str],
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<Option<T>, Busy> {
        let permit = self.acquire(clock, owner).await?;
        let work = move || {
            // The work holds the permit itself, because its caller may stop waiting.
            let _permit = permit;
            work()
        };
        Ok(tasks.blocking(work).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Env;

    #[tokio::test(start_paused = true)]
    async fn nobody_waits_for_ever() {
        let (env, semaphore) = (Env::simulated(1), FairSemaphore::new(1));
        let first = semaphore.acquire(env.clock(), &["a"]).await;
        assert!(first.is_ok() && semaphore.acquire(env.clock(), &["a"]).await.is_err());
        drop(first);
        assert!(semaphore.acquire(env.clock(), &["a"]).await.is_ok());
    }
}
