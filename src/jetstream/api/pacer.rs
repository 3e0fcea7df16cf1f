//! Has the direct gets of one read wait until their replica is current, and spreads them over several turns.
//!
//! A few bytes ask for a large message or a long search, and one read has thousands of requests.
//! Their answers are therefore delivered before further ones are built. None is built while a route
//! or gateway cannot keep up with the account's answers, since those are never closed for that.

use super::direct::{self, TURN_BYTES};
use super::take;
use crate::base::Mono;
use crate::base::disk::DiskUse;
use crate::base::limits::TURN_TIME;
use crate::base::lock::{Mutex, Rank};
use crate::broker::{Posts, Work, service};
use crate::jetstream::common::overhead::{Charge, Kind};
use crate::jetstream::common::request::Request;
use crate::jetstream::group::Group;
use crate::jetstream::stream::{JsAccount, Stream};
use std::collections::VecDeque;
use std::sync::{Arc, Weak};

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
    /// Consecutive direct gets of a replicated stream.
    unconfirmed: Option<(Source, VecDeque<Request>)>,
}

/// A replicated stream, and the group that confirms its reads.
#[derive(Debug)]
struct Source {
    stream: Weak<Stream>,
    group: Weak<Group>,
}

impl<'a> Pacer<'a> {
    /// Begins a turn.
    pub fn new(account: &'a Arc<JsAccount>) -> Self {
        Self { account, began: None, waiting: VecDeque::new(), unconfirmed: None }
    }

    /// Takes a request now, or keeps it for a later turn.
    pub fn take(&mut self, request: Request, posts: &mut Posts) {
        let Some(names) = request.subject.strip_prefix(b"$JS.API.DIRECT.GET.") else {
            return take(self.account, request, posts);
        };
        let stream = direct::own_stream(self.account, names);
        if let Some((group, stream)) = stream.and_then(|it| Some((it.group_for_reads()?, it))) {
            let source = Source { stream: Arc::downgrade(&stream), group: Arc::downgrade(&group) };
            if self.unconfirmed.as_ref().is_some_and(|(last, _)| !last.group.ptr_eq(&source.group))
            {
                self.confirm(posts);
            }
            return self.unconfirmed.get_or_insert((source, VecDeque::new())).1.push_back(request);
        }
        match !self.waiting.is_empty() || self.is_spent(posts) {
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

    /// Ends the turn, and leaves the waiting requests as work.
    pub fn finish(mut self, posts: &mut Posts) {
        self.confirm(posts);
        if let Some(gets) = Gets::charged(self.account, self.waiting) {
            gets.run_later(self.account.clone(), None, posts);
        }
    }

    /// Has the gets of a replicated stream answered once this replica has all that was acknowledged before them.
    fn confirm(&mut self, posts: &mut Posts) {
        let Some((source, requests)) = self.unconfirmed.take() else { return };
        let Some((group, gets)) = source.group.upgrade().zip(Gets::charged(self.account, requests))
        else {
            return;
        };
        let account = Arc::downgrade(self.account);
        let reader = move |is_current, posts: &mut Posts| {
            if let Some(account) = account.upgrade() {
                gets.run_later(account, Some((source, is_current)), posts);
            }
        };
        group.read(Box::new(reader), posts);
    }
}

/// Direct gets that count against their account.
#[derive(Debug)]
struct Gets {
    requests: Mutex<VecDeque<Request>>,
    _charge: Charge,
}

impl Gets {
    /// Drops the requests for which the account has no room. `None` if none is left.
    fn charged(account: &JsAccount, mut requests: VecDeque<Request>) -> Option<Self> {
        requests.front()?;
        let mut charge = account.overhead.charge(Kind::Gets);
        let mut fits = charge.try_reserve(WAITING_BYTES);
        requests.retain(|request| {
            fits = fits && charge.try_reserve(size_of::<Request>() + request.len());
            fits
        });
        if !fits {
            account.warn_of_overhead(Kind::Gets);
        }
        requests.front()?;
        Some(Self { requests: Mutex::new(Rank::Leaf, requests), _charge: charge })
    }

    fn run_later(self, account: Arc<JsAccount>, read: Option<(Source, bool)>, posts: &mut Posts) {
        posts.later(Arc::new(Waiting { account, gets: self, read }));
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
    gets: Gets,
    /// Their replicated stream, and whether this replica has become current.
    read: Option<(Source, bool)>,
}

impl Work for Waiting {
    fn disk_use(&self) -> DiskUse {
        let stream = self.read.as_ref().and_then(|(source, _)| source.stream.upgrade());
        stream.map_or(DiskUse::Usual, |stream| stream.disk_use())
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        if waits_for_link(&self.account, &self) {
            return;
        }
        let (mut pacer, next) =
            (Pacer::new(&self.account), || self.gets.requests.lock().pop_front());
        if let Some((source, is_current)) = &self.read {
            let is_same = |stream: &Arc<Stream>| {
                stream.group().is_some_and(|group| Arc::as_ptr(&group) == source.group.as_ptr())
            };
            match source.stream.upgrade().filter(is_same) {
                Some(stream) if *is_current && stream.is_readable() => {}
                Some(stream) => {
                    stream.leave_direct_gets_to_others();
                    let refuse = |request| direct::refuse(&self.account, request, posts);
                    return std::iter::from_fn(next).for_each(refuse);
                }
                // The stream was scaled, moved or replaced meanwhile.
                None => {
                    std::iter::from_fn(next).for_each(|request| pacer.take(request, posts));
                    return pacer.finish(posts);
                }
            }
        }
        while !pacer.is_spent(posts) {
            let Some(request) = next() else { return };
            take(&self.account, request, posts);
        }
        posts.later(self.clone());
    }
}
