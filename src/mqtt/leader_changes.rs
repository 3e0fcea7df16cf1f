//! Carries writes and requests over a change of their stream's leader, which shows as a change of the
//! subscription to the stream's subjects.
//!
//! Writes wait while nobody subscribes. Those that an earlier leader has not answered go to the next one again.

use super::api::Api;
use super::names::{SESSIONS, STREAMS};
use crate::base::Clock;
use crate::broker::{Account, Posts, Subscription};
use crate::wire::subject;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

/// Longer than a planned leadership transfer takes.
const WAIT_MAX: Duration = Duration::from_millis(1500);
const POLL: Duration = Duration::from_millis(10);

/// The index in [`STREAMS`] of the stream that takes a subject.
fn stream_of(subject: &[u8]) -> Option<usize> {
    STREAMS.iter().position(|(_, prefix)| subject.starts_with(prefix.as_bytes()))
}

/// Notices the leadership transfers of an account's streams.
#[derive(Debug)]
pub(super) struct LeaderChanges {
    /// A bit for each stream whose subscription was seen. One behind a gateway or a mapping may never be.
    seen: AtomicU8,
    /// Whether the streams are there, and may be on other servers.
    are_expected: AtomicBool,
    /// The token of the domain in subjects of sessions, with its dot.
    domain: String,
}

impl LeaderChanges {
    pub(super) fn new(domain: String) -> Self {
        Self { seen: AtomicU8::new(0), are_expected: AtomicBool::new(false), domain }
    }

    /// From now on, a stream that does not answer is taken to be between two leaders.
    pub(super) fn expect(&self) {
        self.are_expected.store(true, Ordering::Relaxed);
    }

    pub(super) fn are_expected(&self) -> bool {
        self.are_expected.load(Ordering::Relaxed)
    }

    /// Whether a stream that takes one of these subjects is between two leaders.
    pub(super) fn holds<'a>(
        &self,
        account: &Account,
        subjects: impl Iterator<Item = &'a [u8]>,
    ) -> bool {
        let (mut asked, mut found) = (0, 0);
        for subject in subjects {
            if let Some(bit) = stream_of(subject).map(|at| 1 << at).filter(|bit| asked & bit == 0) {
                asked |= bit;
                found |= if account.sublist.has_interest(subject) { bit } else { 0 };
            }
        }
        self.seen.fetch_or(found, Ordering::Relaxed) & asked & !found != 0
    }

    /// Waits while `is_held`. If that takes too long, nothing waits until the streams are seen again.
    pub(super) async fn pass(&self, clock: &Clock, is_held: impl Fn() -> bool) {
        let mut end = None;
        while is_held() {
            if clock.now() >= *end.get_or_insert_with(|| clock.now().after(WAIT_MAX)) {
                return self.seen.store(0, Ordering::Relaxed);
            }
            clock.sleep(POLL).await;
        }
    }
}

/// The subscriptions of a stream's leader. One that has died silently keeps its own.
#[derive(Clone, Debug, Default)]
pub(super) struct Leader(Vec<Arc<Subscription>>);

impl Leader {
    /// That of the stream with this `pattern`, among the subscriptions that match one of its subjects.
    pub(super) fn among<'a>(
        subs: impl Iterator<Item = &'a Arc<Subscription>>,
        pattern: &str,
    ) -> Self {
        Self(subs.filter(|sub| sub.subject() == pattern.as_bytes()).cloned().collect())
    }

    /// That of one of MQTT's streams, by the prefix of its subjects.
    pub(super) fn of(account: &Account, prefix: &str) -> Self {
        let subs = subscriptions(account, format!("{prefix}any").as_bytes());
        Self::among(subs.iter(), &format!("{prefix}>"))
    }

    pub(super) fn is_there(&self) -> bool {
        !self.0.is_empty()
    }

    /// Follows the stream to its subscriptions of `now`. Returns whether one of them is new.
    pub(super) fn replace(&mut self, now: Self) -> bool {
        let before = std::mem::replace(self, now);
        self.0.iter().any(|sub| !before.0.iter().any(|it| Arc::ptr_eq(it, sub)))
    }
}

/// The subscriptions that match a subject.
pub(super) fn subscriptions(account: &Account, subject: &[u8]) -> Vec<Arc<Subscription>> {
    let mut found = Vec::new();
    account.sublist.find(subject, |sub| {
        found.push(sub.clone());
        false
    });
    found
}

/// The leaders that some writes or requests were sent to.
#[derive(Debug, Default)]
pub(super) struct Leaders([Option<Leader>; STREAMS.len()]);

/// Which of MQTT's streams have a new leader.
#[derive(Clone, Copy)]
pub(super) struct Replaced([bool; STREAMS.len()]);

impl Replaced {
    pub(super) fn is_any(self) -> bool {
        self.0.contains(&true)
    }
}

impl Leaders {
    /// Notes the leader of the stream that takes this subject, or that a request to it names.
    pub(super) fn note(&mut self, api: &Api, to: &[u8]) {
        let is_named = |(name, _): &(&str, _)| subject::tokens(to).any(|it| it == name.as_bytes());
        if let Some(at) = stream_of(to).or_else(|| STREAMS.iter().position(is_named)) {
            self.0[at].get_or_insert_with(|| leader(api, at));
        }
    }

    /// The streams whose leaders are new since they were noted, or since the last call.
    pub(super) fn take_replaced(&mut self, api: &Api) -> Replaced {
        let is_new = |at: usize| self.0[at].as_mut().is_some_and(|it| it.replace(leader(api, at)));
        Replaced(std::array::from_fn(is_new))
    }
}

fn leader(api: &Api, at: usize) -> Leader {
    let domain = if STREAMS[at] == SESSIONS { &*api.leader_changes.domain } else { "" };
    Leader::of(&api.account, &format!("{}{domain}", STREAMS[at].1))
}

/// Copies of a client's writes, until all are answered.
#[derive(Debug, Default)]
pub(super) struct Unanswered {
    writes: Posts,
    leaders: Leaders,
}

impl Unanswered {
    /// Keeps the writes among `posts`, which are about to be sent.
    pub(super) fn add(&mut self, api: &Api, posts: &Posts) {
        for post in posts.iter().filter(|post| stream_of(post.to).is_some()) {
            self.leaders.note(api, post.to);
            self.writes.post(&post);
        }
    }

    /// The writes to streams that have a new leader, if their reply subject `is_awaited`.
    pub(super) fn for_new_leaders(
        &mut self,
        api: &Api,
        is_awaited: impl Fn(&[u8]) -> bool,
    ) -> Posts {
        let (mut again, replaced) = (Posts::default(), self.leaders.take_replaced(api));
        let is_lost = |to| stream_of(to).is_some_and(|at| replaced.0[at]);
        for post in self.writes.iter().filter(|post| is_lost(post.to) && is_awaited(post.reply)) {
            again.post(&post);
        }
        again
    }
}
