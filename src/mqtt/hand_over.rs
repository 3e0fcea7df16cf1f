//! Carries writes over a change of their stream's leader, which shows as a change of the subscription
//! to the stream's subjects.
//!
//! Writes wait while nobody subscribes. Those that an earlier leader has not answered go to the next one again.

use super::names::{MESSAGES, RELEASES, RETAINED, SESSIONS, UNRELEASED};
use crate::base::Clock;
use crate::broker::{Account, Posts, Subscription};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

const PREFIXES: [&str; 5] = [MESSAGES.1, RETAINED.1, UNRELEASED.1, RELEASES.1, SESSIONS.1];
/// Longer than a planned hand-over takes.
const WAIT_MAX: Duration = Duration::from_millis(1500);
const POLL: Duration = Duration::from_millis(10);

/// The index in [`PREFIXES`] of the stream that takes a subject.
fn stream_of(subject: &[u8]) -> Option<usize> {
    PREFIXES.iter().position(|prefix| subject.starts_with(prefix.as_bytes()))
}

/// Notices the hand-overs of an account's streams.
#[derive(Debug, Default)]
pub(super) struct HandOvers {
    /// A bit for each stream whose subscription was seen. One behind a gateway or a mapping may never be.
    seen: AtomicU8,
}

impl HandOvers {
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

/// Copies of a client's writes, until all are answered.
#[derive(Debug, Default)]
pub(super) struct Unanswered {
    writes: Posts,
    /// For each stream that they go to, its subscriptions when they were sent.
    leaders: [Option<Vec<Arc<Subscription>>>; PREFIXES.len()],
}

impl Unanswered {
    /// Keeps the writes among `posts`, which are about to be sent.
    pub(super) fn add(&mut self, posts: &Posts) {
        for post in posts.iter() {
            if let Some(at) = stream_of(post.to) {
                self.leaders[at].get_or_insert_with(|| leaders(post.account, at, post.to));
                self.writes.post(&post);
            }
        }
    }

    /// The writes to streams that have a new leader, if their reply subject `is_awaited`.
    pub(super) fn for_new_leaders(&mut self, is_awaited: impl Fn(&[u8]) -> bool) -> Posts {
        let (mut again, mut has_changed) = (Posts::default(), [None; PREFIXES.len()]);
        for post in self.writes.iter().filter(|post| is_awaited(post.reply)) {
            let Some(at) = stream_of(post.to) else { continue };
            let is_lost = has_changed[at].get_or_insert_with(|| {
                let (now, before) = (leaders(post.account, at, post.to), self.leaders[at].take());
                let is_new = |sub: &_| !before.iter().flatten().any(|it| Arc::ptr_eq(it, sub));
                let has_new = now.iter().any(is_new);
                self.leaders[at] = Some(now);
                has_new
            });
            if *is_lost {
                again.post(&post);
            }
        }
        again
    }
}

/// The subscriptions of the stream `at`, which takes `subject`. A leader that has died silently keeps its own.
fn leaders(account: &Account, at: usize, subject: &[u8]) -> Vec<Arc<Subscription>> {
    let mut found = Vec::new();
    account.sublist.find(subject, |sub| {
        if sub.subject().strip_prefix(PREFIXES[at].as_bytes()) == Some(b">") {
            found.push(sub.clone());
        }
        false
    });
    found
}
