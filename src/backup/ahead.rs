//! Runs the next few steps of a sequence at the same time, since each mostly waits for the target.

use super::Error;
use crate::base::blocking_task::BoxFuture;
use crate::base::tasks::TaskScope;
use std::collections::VecDeque;
use tokio::sync::oneshot;

/// How many steps run at once. Each may hold a segment.
const WIDTH: usize = 4;

type Step<T> = BoxFuture<Result<T, Error>>;

/// The results of steps, in their order. Dropping it ends those that run.
pub struct Ahead<T> {
    tasks: TaskScope,
    steps: Box<dyn Iterator<Item = Step<T>> + Send>,
    running: VecDeque<oneshot::Receiver<Result<T, Error>>>,
}

impl<T: Send + 'static> Ahead<T> {
    /// Begins `step` for the first `items`, each as a blocking task.
    pub fn new<I: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        tasks: &TaskScope,
        items: Vec<I>,
        step: impl Fn(I) -> F + Send + 'static,
    ) -> Self {
        let steps = Box::new(items.into_iter().map(move |item| Box::pin(step(item)) as Step<T>));
        let mut ahead = Self { tasks: tasks.clone(), steps, running: VecDeque::new() };
        (0..WIDTH).for_each(|_| ahead.begin_step());
        ahead
    }

    fn begin_step(&mut self) {
        let Some(step) = self.steps.next() else { return };
        let ((mut sender, result), tasks) = (oneshot::channel(), self.tasks.clone());
        self.running.push_back(result);
        self.tasks.spawn_blocking_task(async move {
            tokio::select! {
                biased;
                () = tasks.cancelled() => {}
                () = sender.closed() => {}
                outcome = step => drop(sender.send(outcome)),
            }
        });
    }

    /// The next result. A wait that is given up loses none.
    pub async fn next(&mut self) -> Option<Result<T, Error>> {
        let outcome = self.running.front_mut()?.await.unwrap_or(Err(Error::Stopped));
        self.running.pop_front();
        self.begin_step();
        Some(outcome)
    }
}
