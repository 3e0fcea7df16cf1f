//! One party's share of the pool of blocking threads.

use super::queue::{Queue, Worker};
use super::tasks::TaskScope;
use std::cell::RefCell;

/// Work that counts as running until it drops its argument.
type Job = Box<dyn FnOnce(Running) + Send>;

thread_local! {
    /// The place of the job that [`ThreadShare::spawn`] runs on this thread.
    static PLACE: RefCell<Option<Running>> = const { RefCell::new(None) };
}

/// Runs blocking work in order on a limited number of threads, so that the rest of the pool stays
/// free for others. Clones share the limit.
#[derive(Clone, Debug)]
pub struct ThreadShare {
    tasks: TaskScope,
    jobs: Queue<Job>,
}

impl ThreadShare {
    /// A share of up to `threads` threads in `tasks`.
    pub fn new(tasks: &TaskScope, threads: usize) -> Self {
        Self { tasks: tasks.clone(), jobs: Queue::new(threads) }
    }

    /// Runs `work` once one of the threads is free. It must not wait for other work of this share.
    pub fn spawn(&self, work: impl FnOnce() + Send + 'static) {
        struct Ended;
        impl Drop for Ended {
            fn drop(&mut self) {
                leave_place();
            }
        }
        self.add(Box::new(|running| {
            PLACE.set(Some(running));
            let _ended = Ended;
            work();
        }));
    }

    /// Like [`ThreadShare::spawn`], for a blocking task. It keeps its place in the share while it
    /// waits.
    pub fn spawn_task(&self, task: impl Future<Output = ()> + Send + 'static) {
        let tasks = self.tasks.clone();
        self.add(Box::new(move |running| {
            tasks.begin_in_this_job(Box::pin(async move {
                let _running = running;
                task.await;
            }));
        }));
    }

    /// Like [`ThreadShare::spawn_task`], but the task leaves its place to others while it waits.
    pub fn spawn_in_steps(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.begin_in_share(Box::pin(task), self.clone());
    }

    fn add(&self, job: Job) {
        if let Some(worker) = self.jobs.push(&[], job, 0) {
            start_next(&self.tasks, worker);
        }
    }
}

fn start_next(tasks: &TaskScope, mut worker: Worker<Job>) {
    if let Some(job) = worker.next() {
        let scope = tasks.clone();
        tasks.spawn_blocking(move || job(Running(scope, Some(worker))));
    }
}

/// Gives this job's place in its share to the next job, and lets it end beside the share. A job calls
/// this before it waits long for something that only it waits for, so such threads stay few.
pub(crate) fn leave_place() {
    drop(PLACE.take());
}

/// Starts the next job when one ends, even by a panic.
struct Running(TaskScope, Option<Worker<Job>>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(worker) = self.1.take() {
            start_next(&self.0, worker);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[tokio::test]
    async fn work_beyond_the_share_waits_without_a_thread() {
        let tasks = TaskScope::new();
        let share = ThreadShare::new(&tasks, 1);
        let ((release, released), (done, order)) = (mpsc::channel::<()>(), mpsc::channel());
        share.spawn(move || released.recv().expect("the first job panics"));
        for n in 0..10 {
            let done = done.clone();
            share.spawn(move || done.send(n).unwrap());
        }
        assert_eq!(tasks.live(), 1);
        drop(release);
        tasks.wait().await;
        assert!(order.try_iter().eq(0..10));
    }

    #[tokio::test]
    async fn a_task_in_steps_has_no_place_while_it_waits() {
        let tasks = TaskScope::new();
        let share = ThreadShare::new(&tasks, 1);
        let ((give, take), (done, is_done)) = (tokio::sync::oneshot::channel(), mpsc::channel());
        share.spawn_in_steps(async move { done.send(take.await).unwrap() });
        share.spawn(move || give.send(7).unwrap());
        tasks.wait().await;
        assert_eq!(is_done.try_recv(), Ok(Ok(7)));
    }

    #[tokio::test]
    async fn a_job_that_leaves_its_place_holds_up_no_other() {
        let tasks = TaskScope::new();
        let share = ThreadShare::new(&tasks, 1);
        let ((release, released), (done, is_done)) = (mpsc::channel(), mpsc::channel());
        share.spawn(move || {
            leave_place();
            done.send(released.recv_timeout(std::time::Duration::from_secs(30))).unwrap();
        });
        share.spawn(move || release.send(()).unwrap());
        tasks.wait().await;
        assert_eq!(is_done.try_recv(), Ok(Ok(())));
        assert!(share.jobs.is_idle());
    }
}
