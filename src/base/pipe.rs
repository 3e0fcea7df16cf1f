//! Pipes between a task and blocking work that reads or writes a long stream of chunks.
//!
//! The task does all waiting for the network. The work runs on a thread of its own, at the task's
//! pace. A simulated machine has no second thread, so there the pipe holds all chunks, and the work
//! runs before the task reads them or after it has written them.

use super::Env;
use super::tasks::OwnThread;
use std::io::{self, ErrorKind};
use tokio::sync::{Semaphore, mpsc, oneshot};

/// A chunk, or `None` at the end.
pub type Input = io::Result<Option<Vec<u8>>>;

/// The task's end of a pipe from work that writes.
pub struct Producer<R> {
    chunks: mpsc::Receiver<Vec<u8>>,
    result: oneshot::Receiver<R>,
}

/// The task's end of a pipe to work that reads.
pub struct Consumer<R> {
    chunks: mpsc::UnboundedSender<Input>,
    /// One item for each read of the work.
    reads: mpsc::UnboundedReceiver<()>,
    /// Starts the work, if that waits for the whole input.
    postponed: Option<Box<dyn FnOnce() + Send>>,
    has_ended: bool,
    result: oneshot::Receiver<R>,
}

impl OwnThread {
    /// Starts `work`. Its writes fail once the task has called [`Producer::finish`].
    pub fn produce<R: Send + 'static>(
        self,
        env: &Env,
        work: impl FnOnce(&mut dyn FnMut(&[u8]) -> io::Result<()>) -> R + Send + 'static,
    ) -> Producer<R> {
        let capacity = if env.is_simulated() { Semaphore::MAX_PERMITS } else { 1 };
        let ((sender, chunks), (done, result)) = (mpsc::channel(capacity), oneshot::channel());
        self.run(move || {
            let mut write = |chunk: &[u8]| {
                let sent = sender.try_send(chunk.to_vec());
                let sent = sent.or_else(|full| match full {
                    mpsc::error::TrySendError::Full(chunk) => {
                        sender.blocking_send(chunk).map_err(drop)
                    }
                    mpsc::error::TrySendError::Closed(_) => Err(()),
                });
                sent.map_err(|()| ErrorKind::BrokenPipe.into())
            };
            _ = done.send(work(&mut write));
        });
        Producer { chunks, result }
    }

    /// Starts `work`, which reads what the task gives to [`Consumer::give`].
    pub fn consume<R: Send + 'static>(
        self,
        env: &Env,
        work: impl FnOnce(&mut dyn FnMut() -> Input) -> R + Send + 'static,
    ) -> Consumer<R> {
        let ((chunks, mut input), (read, reads)) =
            (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let (done, result) = oneshot::channel();
        let start = move || {
            self.run(move || {
                let mut next = || {
                    _ = read.send(());
                    match input.try_recv() {
                        Err(mpsc::error::TryRecvError::Empty) => input.blocking_recv(),
                        next => next.ok(),
                    }
                    .unwrap_or(Ok(None))
                };
                _ = done.send(work(&mut next));
            });
        };
        let mut postponed = Some(Box::new(start) as Box<dyn FnOnce() + Send>);
        if let Some(start) = postponed.take_if(|_| !env.is_simulated()) {
            start();
        }
        Consumer { chunks, reads, postponed, has_ended: false, result }
    }
}

impl<R> Producer<R> {
    /// The next chunk; `None` when the work has ended.
    pub async fn next(&mut self) -> Option<Vec<u8>> {
        self.chunks.recv().await
    }

    /// Takes no more chunks, and waits for the work's result; `None` after a panic.
    pub async fn finish(self) -> Option<R> {
        drop(self.chunks);
        self.result.await.ok()
    }
}

impl<R> Consumer<R> {
    /// Waits until the work reads, or has ended. Returns whether it reads.
    pub async fn wants_more(&mut self) -> bool {
        match self.postponed {
            Some(_) => !self.has_ended,
            None => self.reads.recv().await.is_some(),
        }
    }

    /// Answers the read that [`Consumer::wants_more`] has reported.
    pub fn give(&mut self, input: Input) {
        self.has_ended = !matches!(input, Ok(Some(_)));
        _ = self.chunks.send(input);
    }

    /// Ends the input, and waits for the work's result; `None` after a panic.
    pub async fn finish(self) -> Option<R> {
        drop(self.chunks);
        if let Some(start) = self.postponed {
            start();
        }
        self.result.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::tasks::TaskScope;

    #[tokio::test]
    async fn chunks_pass_in_order_with_and_without_threads() {
        for env in [Env::os(), Env::simulated(1)] {
            let thread = || TaskScope::new().own_thread(&env, "pipe").unwrap();
            let mut from = thread().produce(&env, |write| (0..100).try_for_each(|n| write(&[n])));
            let mut to = thread().consume(&env, |read| {
                std::iter::from_fn(|| read().unwrap()).flatten().collect::<Vec<u8>>()
            });
            while to.wants_more().await {
                to.give(Ok(from.next().await));
            }
            assert!(from.finish().await.unwrap().is_ok());
            assert!(to.finish().await.unwrap().into_iter().eq(0..100));
        }
    }

    #[tokio::test]
    async fn a_producer_stops_when_nobody_reads() {
        let env = Env::os();
        let thread = TaskScope::new().own_thread(&env, "pipe").unwrap();
        let mut from = thread.produce(&env, |write| while write(b"x").is_ok() {});
        assert_eq!(from.next().await, Some(b"x".to_vec()));
        assert_eq!(from.finish().await, Some(()));
    }
}
