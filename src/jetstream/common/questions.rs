//! Questions of other servers about an account's streams and consumers.
//!
//! One request for a list causes hundreds, and each answer may wait for a stream's lock. They have
//! threads of their own, so that they neither wait behind the account's writes nor hold those up.

use crate::base::limits::{QUESTION_THREADS_MAX, QUESTIONS_MAX};
use crate::base::lock::{Mutex, Rank};
use crate::base::share::ThreadShare;
use crate::base::tally::{Held, Tally};
use crate::jetstream::context::Context;
use std::collections::VecDeque;
use std::fmt;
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
    queue: Arc<Mutex<Queue>>,
}

type Answer = Box<dyn FnOnce(Question) + Send>;

#[derive(Default)]
struct Queue {
    waiting: VecDeque<(Answer, Held)>,
    /// Whether a worker has been started that has not taken a question yet.
    has_spare_worker: bool,
}

impl Queue {
    /// Whether the caller has to start a worker. One is spare while questions wait, as the others may block.
    fn claim_worker(&mut self) -> bool {
        !self.waiting.is_empty() && !std::mem::replace(&mut self.has_spare_worker, true)
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("waiting", &self.waiting.len()).finish_non_exhaustive()
    }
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
        let queue = Arc::new(Mutex::new(Rank::Leaf, Queue::default()));
        Self { ctx: ctx.clone(), threads, open: Arc::default(), queue }
    }

    /// Runs `answer`, which may block. If too many questions are open, this one gets no answer.
    pub fn take(&self, answer: impl FnOnce(Question) + Send + 'static) {
        if self.open.holders() < QUESTIONS_MAX {
            let open = self.open.hold();
            let mut queue = self.queue.lock();
            queue.waiting.push_back((Box::new(answer), open));
            if queue.claim_worker() {
                drop(queue);
                self.start_worker();
            }
        }
    }

    /// Starts a thread that answers until no question waits. A thread for each would cost more than the answers.
    fn start_worker(&self) {
        let questions = self.clone();
        self.threads.spawn(move || {
            questions.queue.lock().has_spare_worker = false;
            while let Some((answer, _open)) = questions.pop() {
                answer(Question { questions: questions.clone(), _open });
            }
        });
    }

    fn pop(&self) -> Option<(Answer, Held)> {
        let mut queue = self.queue.lock();
        let next = queue.waiting.pop_front();
        if queue.claim_worker() {
            drop(queue);
            self.start_worker();
        }
        next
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
