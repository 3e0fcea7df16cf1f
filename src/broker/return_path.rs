//! Routes replies back across gateways.
//!
//! A request may reach another cluster before the subscription to its reply subject does. While
//! that subscription is recent, the reply subject therefore gets a prefix, the return path, which
//! names the requester's cluster and server:
//!
//! ```text
//! _GR_.<cluster>.<server>.<reply subject>
//! ```
//!
//! Clients never see the prefix. The responder's server strips it and restores it on the reply.

use super::batch::Publisher;
use super::cache::{Scope, fill_for};
use super::kind::Kind;
use super::matched::Matched;
use crate::base::Mono;
use crate::base::limits::RETURN_PATHS_BYTES;
use crate::base::lock::{Mutex, Rank};
use crate::ds::generic_sublist::GenericSublist;
use crate::model::short_hash;
use crate::wire::line::Arg;
use crate::wire::subject::{RETURN_PATH_LEN, split_return_path, token_count};
use hashbrown::HashMap;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long a subscription counts as recent, and how long a return path is kept. Other clusters
/// know the subscription by then.
const KNOWN_AFTER: Duration = Duration::from_secs(2);

/// Roughly the memory of an entry in a table, or of a token in a trie, besides its text, bytes.
const ENTRY_BYTES: usize = 128;

/// The responder id shared by all services of an account, since one may reply for another.
pub(super) const SERVICES: u64 = 0;

/// The servers on the return path, if responder `who` replies on `subject` to a recent request from
/// another cluster. `paths` are those of users, which the reply must take there.
#[cold]
pub(super) fn answer_targets(
    by: &Publisher<'_>,
    who: u64,
    paths: &[u8],
    subject: &[u8],
) -> Option<Rc<Matched>> {
    let mut back = by.scope.account.return_paths.answer(who, subject, by.now)?;
    back.splice(RETURN_PATH_LEN..RETURN_PATH_LEN, paths.iter().copied());
    Arg::new(&back).ok()?;
    let matched = redirected(&Scope { from: Kind::Leaf, ..by.scope }, back, Some(b""));
    (!matched.is_empty()).then_some(matched)
}

/// The targets of an admitted message that the server sends to the subject `to` in its place.
pub(super) fn redirected(scope: &Scope<'_>, to: Vec<u8>, queues: Option<&[u8]>) -> Rc<Matched> {
    let mut matched = Matched::default();
    fill_for(&Scope { permissions: None, ..*scope }, &to, queues, &mut matched);
    matched.deliver_as = Some(to.into());
    Rc::new(matched)
}

impl super::Account {
    /// Whether a service recently got a gateway request with this reply subject. If so, the reply
    /// is routable even without known interest.
    pub fn has_return_path(&self, reply: &[u8], now: Mono) -> bool {
        self.return_paths.may_answer() && self.return_paths.answer(SERVICES, reply, now).is_some()
    }
}

/// The prefix of reply subjects that lead to one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReturnPath([u8; RETURN_PATH_LEN]);

impl ReturnPath {
    /// The return path to the given server and cluster.
    pub fn new(cluster: &str, server_id: &str) -> Self {
        let (cluster, server) = (short_hash(cluster), short_hash(server_id));
        let text = format!("_GR_.{}.{}.", &cluster[..6], &server[..6]);
        let mut path = [b'.'; RETURN_PATH_LEN];
        path.copy_from_slice(text.as_bytes());
        Self(path)
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The part that names the cluster.
    pub fn cluster(&self) -> &[u8] {
        &self.0[..RETURN_PATH_LEN - 7]
    }

    /// The part that names the server.
    pub fn server(&self) -> &[u8] {
        &self.0[RETURN_PATH_LEN - 7..]
    }

    /// The prefix of a subject, and the subject without it.
    pub fn split(subject: &[u8]) -> Option<(Self, &[u8])> {
        let (path, rest) = split_return_path(subject)?;
        Some((Self(path.try_into().ok()?), rest))
    }
}

/// The return paths that an account needs now.
#[derive(Debug)]
pub struct ReturnPaths {
    /// False if `fresh` is empty; saves taking its lock.
    any_fresh: AtomicBool,
    fresh: Mutex<Fresh>,
    /// False if `asked` is empty; saves taking its lock.
    any_asked: AtomicBool,
    asked: Mutex<Asked>,
}

/// The subjects of recent subscriptions.
#[derive(Debug, Default)]
struct Fresh {
    subjects: GenericSublist<u64>,
    order: VecDeque<(u64, Box<[u8]>)>,
    bytes: usize,
}

/// The responder's id and the reply subject.
type Request = (u64, Box<[u8]>);

/// The return paths of recent gateway requests, with their expiry times.
#[derive(Debug, Default)]
struct Asked {
    paths: HashMap<Request, (ReturnPath, u64)>,
    order: VecDeque<(u64, Request)>,
    bytes: usize,
}

impl Default for ReturnPaths {
    fn default() -> Self {
        Self {
            any_fresh: AtomicBool::new(false),
            fresh: Mutex::new(Rank::Leaf, Fresh::default()),
            any_asked: AtomicBool::new(false),
            asked: Mutex::new(Rank::Leaf, Asked::default()),
        }
    }
}

impl Fresh {
    fn cost(subject: &[u8]) -> usize {
        2 * subject.len() + token_count(subject) * ENTRY_BYTES
    }

    fn forget(&mut self, now: Mono) {
        while let Some((until, subject)) =
            self.order.pop_front_if(|(until, _)| *until <= now.0 || self.bytes > RETURN_PATHS_BYTES)
        {
            self.bytes -= Self::cost(&subject);
            // Cannot fail: `subscribed` inserted this pair.
            let _ = self.subjects.remove(&subject, &until);
        }
    }
}

impl Asked {
    fn cost(reply: &[u8]) -> usize {
        2 * reply.len() + ENTRY_BYTES
    }

    fn forget(&mut self, now: Mono) {
        while let Some((until, key)) =
            self.order.pop_front_if(|(until, _)| *until <= now.0 || self.bytes > RETURN_PATHS_BYTES)
        {
            self.bytes -= Self::cost(&key.1);
            if self.paths.get(&key).is_some_and(|(_, latest)| *latest == until) {
                self.paths.remove(&key);
            }
        }
    }
}

impl ReturnPaths {
    /// Records a new subscription to `subject`.
    pub(super) fn subscribed(&self, subject: &[u8], now: Mono) {
        let until = now.after(KNOWN_AFTER).0;
        let mut fresh = self.fresh.lock();
        fresh.forget(now);
        if fresh.subjects.insert(subject, until) == Ok(true) {
            fresh.order.push_back((until, subject.into()));
            fresh.bytes += Fresh::cost(subject);
        }
        self.any_fresh.store(true, Ordering::Relaxed);
    }

    /// Whether there may be new subscriptions.
    pub(super) fn any_fresh(&self) -> bool {
        self.any_fresh.load(Ordering::Relaxed)
    }

    /// Whether other clusters may not know the subscription to this reply subject yet.
    pub(super) fn is_fresh(&self, reply: &[u8], now: Mono) -> bool {
        let mut fresh = self.fresh.lock();
        fresh.forget(now);
        self.any_fresh.store(!fresh.order.is_empty(), Ordering::Relaxed);
        fresh.subjects.has_interest(reply)
    }

    /// Records the return path of a request delivered to responder `who`.
    pub(super) fn asked(&self, who: u64, reply: &[u8], path: ReturnPath, now: Mono) {
        let until = now.after(KNOWN_AFTER).0;
        let key = (who, reply.into());
        let mut asked = self.asked.lock();
        asked.forget(now);
        asked.order.push_back((until, key.clone()));
        asked.bytes += Asked::cost(reply);
        asked.paths.insert(key, (path, until));
        self.any_asked.store(true, Ordering::Relaxed);
    }

    /// Drops the return path, because responder `who` got a local request with this reply subject.
    pub(super) fn answered_here(&self, who: u64, reply: &[u8]) {
        self.asked.lock().paths.remove(&(who, reply.into()));
    }

    /// Whether any request may need its prefix in the answer.
    #[inline]
    pub(super) fn may_answer(&self) -> bool {
        self.any_asked.load(Ordering::Relaxed)
    }

    /// `subject` with its prefix restored, if responder `who` has a return path for it.
    pub(super) fn answer(&self, who: u64, subject: &[u8], now: Mono) -> Option<Vec<u8>> {
        let mut asked = self.asked.lock();
        asked.forget(now);
        self.any_asked.store(!asked.paths.is_empty(), Ordering::Relaxed);
        let (path, _) = asked.paths.get(&(who, subject.into()))?;
        Some([path.as_bytes(), subject].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_name_cluster_and_server() {
        let path = ReturnPath::new("A", "NABC");
        let subject = [path.as_bytes(), b"inbox.1"].concat();
        assert_eq!(ReturnPath::split(&subject), Some((path, &b"inbox.1"[..])));
        assert_eq!([path.cluster(), path.server()].concat(), path.as_bytes());
        assert_eq!(ReturnPath::split(b"_GR_.short"), None);
    }

    #[test]
    fn subscriptions_are_new_for_a_while() {
        let paths = ReturnPaths::default();
        let start = Mono(1);
        paths.subscribed(b"inbox.*", start);
        let later = start.after(KNOWN_AFTER / 2);
        assert!(paths.is_fresh(b"inbox.1", later) && !paths.is_fresh(b"other", later));
        assert!(!paths.is_fresh(b"inbox.1", start.after(KNOWN_AFTER)));
        assert!(paths.fresh.lock().subjects.is_empty());
    }

    #[test]
    fn the_oldest_entries_make_room() {
        let (paths, path, now) = (ReturnPaths::default(), ReturnPath::new("A", "N"), Mono(1));
        let subject = |n: usize| format!("{n:04000}").into_bytes();
        let last = RETURN_PATHS_BYTES / 4000;
        for n in 0..=last {
            paths.subscribed(&subject(n), now);
            paths.asked(7, &subject(n), path, now);
        }
        for (n, is_kept) in [(0, false), (last, true)] {
            assert_eq!(paths.is_fresh(&subject(n), now), is_kept);
            assert_eq!(paths.answer(7, &subject(n), now).is_some(), is_kept);
        }
    }

    #[test]
    fn only_who_was_asked_answers() {
        let (paths, path, start) = (ReturnPaths::default(), ReturnPath::new("A", "N"), Mono(1));
        paths.asked(7, b"inbox", path, start);
        let answer = [path.as_bytes(), b"inbox"].concat();
        assert_eq!(paths.answer(7, b"inbox", start), Some(answer));
        assert_eq!(paths.answer(8, b"inbox", start), None);
        assert_eq!(paths.answer(7, b"inbox", start.after(KNOWN_AFTER)), None);
        assert!(!paths.may_answer());
    }
}
