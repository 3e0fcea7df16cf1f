//! Spreads the direct gets of one read over several turns.
//!
//! A few bytes ask for a large message or a long search, and one read has thousands of requests.
//! Their answers are therefore delivered before further ones are built. None is built while a route
//! or gateway cannot keep up with the account's answers, since those are never closed for that.

use super::direct::TURN_BYTES;
use super::take;
use crate::base::Mono;
use crate::base::disk::DiskUse;
use crate::base::limits::TURN_TIME;
use crate::base::lock::{Mutex, Rank};
use crate::broker::{Posts, Work, service};
use crate::jetstream::common::overhead::{Charge, Kind};
use crate::jetstream::common::request::Request;
use crate::jetstream::stream::JsAccount;
use std::collections::VecDeque;
use std::sync::Arc;

/// The memory of a [`Waiting`] and its task, without the requests.
const WAITING_BYTES: usize = 2048;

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
        posts.bytes() >= TURN_BYTES
            || now.since(*self.began.get_or_insert(now)) >= TURN_TIME
            || self.account.account.backlogged_link().is_some()
    }

    /// Ends the turn, and leaves the waiting requests as work. Drops those for which the account has
    /// no room.
    pub fn finish(mut self, posts: &mut Posts) {
        if self.waiting.is_empty() {
            return;
        }
        let account = self.account;
        let mut charge = account.overhead.charge(Kind::Gets);
        let mut fits = charge.try_reserve(WAITING_BYTES);
        self.waiting.retain(|request| {
            fits = fits && charge.try_reserve(size_of::<Request>() + request.len());
            fits
        });
        if !fits {
            account.warn_of_overhead(Kind::Gets);
        }
        if !self.waiting.is_empty() {
            let requests = Mutex::new(Rank::Leaf, self.waiting);
            posts.later(Arc::new(Waiting { account: account.clone(), requests, _charge: charge }));
        }
    }
}

/// Runs `work` later if the account's answers have a backlog; returns whether they do.
pub(super) fn waits_for_link(account: &JsAccount, work: &Arc<impl Work + 'static>) -> bool {
    let Some(link) = account.account.backlogged_link() else { return false };
    let (hub, by, work) = (account.ctx.hub.clone(), account.endpoint().clone(), work.clone());
    account.ctx.tasks.spawn_abortable(async move {
        link.out.without_backlog().await;
        tokio::task::yield_now().await;
        service::publish(&hub, &by, |posts| posts.later(work));
    });
    true
}

/// Direct gets that wait for their turn.
#[derive(Debug)]
struct Waiting {
    account: Arc<JsAccount>,
    requests: Mutex<VecDeque<Request>>,
    _charge: Charge,
}

impl Work for Waiting {
    fn disk_use(&self) -> DiskUse {
        DiskUse::Usual
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        if waits_for_link(&self.account, &self) {
            return;
        }
        let mut pacer = Pacer::new(&self.account);
        while !pacer.is_spent(posts) {
            let Some(request) = self.requests.lock().pop_front() else { return };
            take(&self.account, request, posts);
        }
        posts.later(self);
    }
}
