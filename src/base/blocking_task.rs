//! Tasks that both use the disk and wait for other servers or for time.
//!
//! Each poll of such a task is one blocking job, so it may block on the disk between two `.await`s.
//! While it waits it holds no thread. A simulation can therefore run it on its only one.

use super::share::ThreadShare;
use super::tasks::TaskScope;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use tokio::sync::{Notify, oneshot};

/// A future whose type is hidden.
pub type BoxFuture<T = ()> = Pin<Box<dyn Future<Output = T> + Send>>;

#[derive(Default)]
struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl TaskScope {
    /// Runs `task` on blocking threads until it ends. It is never aborted, so each of its waits
    /// must have a timeout or watch [`TaskScope::cancelled`].
    pub fn spawn_blocking_task(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.poll_in_job(Box::pin(task), Arc::default(), None);
    }

    /// Like [`TaskScope::spawn_blocking_task`], and waits for the result; `None` after a panic.
    pub async fn blocking_task<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (done, result) = oneshot::channel();
        self.spawn_blocking_task(async move { _ = done.send(task.await) });
        result.await.ok()
    }

    /// Starts a blocking task whose first poll is part of the caller's job.
    pub(super) fn begin_in_this_job(&self, task: BoxFuture) {
        self.poll_here(task, Arc::default(), None);
    }

    /// Starts a blocking task each of whose polls is a job of `share`.
    pub(super) fn begin_in_share(&self, task: BoxFuture, share: ThreadShare) {
        self.poll_in_job(task, Arc::default(), Some(share));
    }

    fn poll_in_job(&self, task: BoxFuture, wakeup: Arc<Wakeup>, share: Option<ThreadShare>) {
        let (scope, own) = (self.clone(), share.clone());
        let poll = move || scope.poll_here(task, wakeup, own);
        match share {
            Some(share) => share.spawn(poll),
            None => self.spawn_blocking(poll),
        }
    }

    fn poll_here(&self, mut task: BoxFuture, wakeup: Arc<Wakeup>, share: Option<ThreadShare>) {
        let waker = Waker::from(wakeup.clone());
        if task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            let scope = self.clone();
            self.spawn(async move {
                wakeup.0.notified().await;
                scope.poll_in_job(task, wakeup, share);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_that_waits_leaves_its_thread_to_others() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.max_blocking_threads(1).build().unwrap().block_on(async {
            let (scope, (give, take)) = (TaskScope::new(), oneshot::channel());
            let waiting = scope.blocking_task(take);
            let giving = scope.blocking(move || give.send(7));
            assert_eq!(tokio::join!(waiting, giving), (Some(Ok(7)), Some(Ok(()))));
            scope.wait().await;
        });
    }
}
