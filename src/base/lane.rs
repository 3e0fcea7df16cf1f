//! Limits how much of one kind of work runs at once.
//!
//! Work that strangers can cause goes through a lane of its own, so that it never takes all of the
//! blocking threads or descriptors that the rest of the server needs.

use super::Clock;
use super::limits::LOGIN_WAIT_MAX;
use super::tasks::TaskScope;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A number of turns, which are given in the order in which they are asked for.
#[derive(Clone, Debug)]
pub struct Lane(Arc<Semaphore>);

impl Lane {
    /// A lane with this many turns at once.
    pub fn new(turns: usize) -> Self {
        Self(Arc::new(Semaphore::new(turns)))
    }

    /// Waits for a turn, which ends when it is dropped; `None` after [`LOGIN_WAIT_MAX`].
    pub async fn turn(&self, clock: &Clock) -> Option<OwnedSemaphorePermit> {
        clock.timeout(LOGIN_WAIT_MAX, self.0.clone().acquire_owned()).await?.ok()
    }

    /// Runs blocking work in its turn; `None` if it gets none, or panics.
    pub async fn run<T: Send + 'static>(
        &self,
        clock: &Clock,
        tasks: &TaskScope,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let turn = self.turn(clock).await?;
        let work = move || {
            // The work holds the turn itself, because its caller may stop waiting.
            let _turn = turn;
            work()
        };
        tasks.blocking(work).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Env;

    #[tokio::test(start_paused = true)]
    async fn nobody_waits_for_ever() {
        let (env, lane) = (Env::simulated(1), Lane::new(1));
        let first = lane.turn(env.clock()).await;
        assert!(first.is_some() && lane.turn(env.clock()).await.is_none());
        drop(first);
        assert!(lane.turn(env.clock()).await.is_some());
    }
}
