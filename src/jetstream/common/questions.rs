//! Questions of other servers about an account's streams and consumers.
//!
//! One request for a list causes hundreds, and each answer may wait for a stream's lock. They have
//! threads of their own, so that they neither wait behind the account's writes nor hold those up.

use crate::base::limits::{QUESTION_THREADS_MAX, QUESTIONS_MAX};
use crate::base::queue::Queue;
use crate::base::tally::{Reservation, Tally};
use crate::jetstream::context::Context;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

/// Without a leader, followers answer after this delay.
const FOLLOWER_DELAY: Duration = Duration::from_millis(500);

/// The questions that wait for their answers. Clones share the limits.
#[derive(Clone, Debug)]
pub struct Questions {
    ctx: Arc<Context>,
    open: Arc<Tally>,
    answers: Queue<Box<dyn FnOnce() + Send>>,
}

/// A question that counts as open until it is dropped.
#[derive(Debug)]
pub struct Question {
    questions: Questions,
    _open: Reservation,
}

impl Questions {
    /// None is open yet.
    pub fn new(ctx: &Arc<Context>) -> Self {
        Self { ctx: ctx.clone(), open: Arc::default(), answers: Queue::new(QUESTION_THREADS_MAX) }
    }

    /// Runs `answer`, which may block. If too many questions are open, this one gets no answer.
    pub fn take(&self, answer: impl FnOnce(Question) + Send + 'static) {
        if self.open.holders() < QUESTIONS_MAX {
            let question = Question { questions: self.clone(), _open: self.open.reserve() };
            self.queue(Box::new(move || answer(question)));
        }
    }

    /// A thread answers until no question waits. A thread for each would cost more than the answers.
    fn queue(&self, answer: Box<dyn FnOnce() + Send>) {
        if let Some(worker) = self.answers.push(&[], answer, 0) {
            let ctx = self.ctx.clone();
            self.ctx.tasks.spawn_blocking(move || {
                for answer in worker {
                    if catch_unwind(AssertUnwindSafe(answer)).is_err() {
                        ctx.hub.log.error(format_args!("An answer to another server panicked"));
                    }
                }
            });
        }
    }
}

impl Question {
    /// Runs `answer` late enough for a new leader's to arrive first. No thread waits meanwhile.
    pub fn answer_as_follower(self, answer: impl FnOnce() + Send + 'static) {
        let questions = self.questions.clone();
        questions.ctx.tasks.clone().spawn_abortable(async move {
            questions.ctx.hub.env.clock().sleep(FOLLOWER_DELAY).await;
            questions.queue(Box::new(move || {
                answer();
                drop(self);
            }));
        });
    }
}
