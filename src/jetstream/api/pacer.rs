//! Spreads the direct gets of one read over several turns.
//!
//! A few bytes ask for a large message or a long search, and one read has thousands of requests.
//! Their answers are therefore delivered before further ones are built.

use super::direct::TURN_BYTES;
use super::{Request, take};
use crate::base::Mono;
use crate::base::limits::TURN_TIME;
use crate::base::lock::{Mutex, Rank};
use crate::broker::{Posts, Work};
use crate::jetstream::account::JsAccount;
use std::collections::VecDeque;
use std::sync::Arc;

/// Takes the API requests of one turn.
#[derive(Debug)]
pub struct Pacer<'a> {
    account: &'a Arc<JsAccount>,
    /// When the turn's first direct get began.
    began: Option<Mono>,
    /// Direct gets for later turns, in order.
    waiting: VecDeque<Request>,
}

impl<'a> Pacer<'a> {
    /// Begins a turn.
    pub fn new(account: &'a Arc<JsAccount>) -> Self {
        Self { account, began: None, waiting: VecDeque::new() }
    }

    /// Takes a request now, or keeps it for a later turn.
    pub fn take(&mut self, request: Request, posts: &mut Posts) {
        let waits = request.subject.starts_with(b"$JS.API.DIRECT.GET.")
            && (!self.waiting.is_empty() || self.is_spent(posts));
        match waits {
            true => self.waiting.push_back(request),
            false => take(self.account, request, posts),
        }
    }

    fn is_spent(&mut self, posts: &Posts) -> bool {
        let now = self.account.ctx.hub.env.clock().now();
        posts.bytes() >= TURN_BYTES || now.since(*self.began.get_or_insert(now)) >= TURN_TIME
    }

    /// Ends the turn, and leaves the waiting requests as work.
    pub fn finish(self, posts: &mut Posts) {
        if !self.waiting.is_empty() {
            let requests = Mutex::new(Rank::Leaf, self.waiting);
            posts.later(Arc::new(Waiting { account: self.account.clone(), requests }));
        }
    }
}

/// Direct gets that wait for their turn.
#[derive(Debug)]
struct Waiting {
    account: Arc<JsAccount>,
    requests: Mutex<VecDeque<Request>>,
}

impl Work for Waiting {
    fn run(self: Arc<Self>, posts: &mut Posts) {
        let waiting = std::mem::take(&mut *self.requests.lock());
        let mut pacer = Pacer { waiting, ..Pacer::new(&self.account) };
        while !pacer.is_spent(posts)
            && let Some(request) = pacer.waiting.pop_front()
        {
            take(&self.account, request, posts);
        }
        pacer.finish(posts);
    }
}
