//! Questions of other servers about an account's streams and consumers.
//!
//! One request for a list causes hundreds, and each answer may wait for a stream's lock. They have
//! threads of their own, so that they neither wait behind the account's writes nor hold those up.

use crate::base::limits::{QUESTION_THREADS_MAX, QUESTIONS_MAX};
use crate::base::share::ThreadShare;
use crate::jetstream::context::Context;
use crate::jetstream::held::{Held, Tally};
use std::sync::Arc;
use std::time::Duration;

/// Without a leader, followers answer after this delay.
const FOLLOWER_DELAY: Duration = Duration::from_millis(500);

/// The questions that wait for their answers. Clones share the limits.
#[derive(Clone, Debug)]
pub struct Questions {
    ctx: Arc<Context>,
    threads: ThreadShare,
    open: Arc<Tally>,
}

/// A question that counts as open until it is dropped.
#[derive(Debug)]
pub struct Question {
    questions: Questions,
    _open: Held,
}

impl Questions {
    /// None is open yet.
    pub fn new(ctx: &Arc<Context>) -> Self {
        let threads = ThreadShare::new(&ctx.tasks, QUESTION_THREADS_MAX);
        Self { ctx: ctx.clone(), threads, open: Arc::default() }
    }

    /// Runs `answer`, which may block. If too many questions are open, this one gets no answer.
    pub fn take(&self, answer: impl FnOnce(Question) + Send + 'static) {
        if self.open.holders() < QUESTIONS_MAX {
            let question = Question { questions: self.clone(), _open: self.open.hold() };
            self.threads.spawn(move || answer(question));
        }
    }
}

impl Question {
    /// Runs `answer` late enough for a new leader's to arrive first. No thread waits meanwhile.
    pub fn answer_as_follower(self, answer: impl FnOnce() + Send + 'static) {
        let Questions { ctx, threads, .. } = self.questions.clone();
        ctx.tasks.clone().spawn_abortable(async move {
            ctx.hub.env.clock().sleep(FOLLOWER_DELAY).await;
            threads.spawn(move || {
                answer();
                drop(self);
            });
        });
    }
}
