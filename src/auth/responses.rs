//! Tracks the reply subjects on which a connection may respond (`allow_responses`).

use super::users::ResponsePermission;
use crate::base::Mono;
use crate::base::limits::TRACKED_REPLIES_BYTES;
use crate::wire::mark;
use hashbrown::HashMap;

/// Number of recent reply subjects after which older ones are forgotten; see [`ReplyTracker`].
const GENERATION_MAX: usize = if cfg!(test) { 1 << 12 } else { 1 << 20 };

/// The reply subjects of the requests that one connection received. Its owner must serialize the
/// connection's deliveries and publishes. It has no clock and no lock.
///
/// Expiry works by generation rather than by scanning: once `recent` is old enough or full, it
/// replaces `older`, whose subjects are all dropped.
#[derive(Debug)]
pub struct ReplyTracker {
    permission: ResponsePermission,
    recent: Replies,
    older: Replies,
    /// When `recent` was started.
    since: Mono,
}

#[derive(Debug, Default)]
struct Replies {
    by_subject: HashMap<Box<[u8]>, Reply>,
    /// The sum of the lengths of the subjects and their paths.
    bytes: usize,
}

#[derive(Debug)]
struct Reply {
    /// The paths that came before the subject, which the client has not seen; mostly empty.
    paths: Box<[u8]>,
    since: Mono,
    answers: i32,
}

impl ReplyTracker {
    /// An empty tracker.
    pub fn new(permission: ResponsePermission, now: Mono) -> Self {
        let (recent, older) = (Replies::default(), Replies::default());
        Self { permission, recent, older, since: now }
    }

    /// Applies a new permission, also to the requests that are open.
    pub fn with_permission(self, permission: ResponsePermission) -> Self {
        Self { permission, ..self }
    }

    /// Records that a request with this reply subject was delivered, which allows new responses.
    /// Only call it for subjects that the connection may not publish to otherwise.
    pub fn delivered(&mut self, reply: &[u8], now: Mono) {
        self.forget_stale(now);
        let (paths, subject) = mark::split_paths(reply);
        self.older.remove(subject);
        let open = Reply { paths: paths.into(), since: now, answers: 0 };
        let before = self.recent.by_subject.insert(subject.into(), open);
        self.recent.bytes += reply.len();
        self.recent.bytes -= before.map_or(0, |before| before.paths.len() + subject.len());
    }

    /// The paths that a response on `subject` must take, if it is allowed now. Counts the response.
    pub fn allow(&mut self, subject: &[u8], now: Mono) -> Option<Box<[u8]>> {
        let permission = self.permission;
        (self.recent.answer(subject, permission, now))
            .or_else(|| self.older.answer(subject, permission, now))
    }

    /// Like [`Self::allow`], but counts no response.
    pub fn open(&self, subject: &[u8], now: Mono) -> Option<Box<[u8]>> {
        let reply = self.recent.by_subject.get(subject).or(self.older.by_subject.get(subject))?;
        (!reply.is_late(self.permission, now)).then(|| reply.paths.clone())
    }

    /// Whether [`Self::allow`] may permit a response to `subject`. This counts none.
    pub fn awaits(&self, subject: &[u8]) -> bool {
        [&self.recent, &self.older].iter().any(|replies| replies.by_subject.contains_key(subject))
    }

    /// Frees the memory of expired subjects. Call it periodically for connections that receive no
    /// messages.
    pub fn forget_stale(&mut self, now: Mono) {
        let is_old = self.permission.expires.is_some_and(|after| now.since(self.since) > after);
        let is_full = self.recent.by_subject.len() >= GENERATION_MAX
            || self.recent.bytes >= TRACKED_REPLIES_BYTES;
        if is_old || is_full {
            self.older = std::mem::take(&mut self.recent);
            self.since = now;
        }
    }
}

impl Reply {
    fn is_late(&self, permission: ResponsePermission, now: Mono) -> bool {
        permission.expires.is_some_and(|after| now.since(self.since) > after)
    }
}

impl Replies {
    fn answer(
        &mut self,
        subject: &[u8],
        permission: ResponsePermission,
        now: Mono,
    ) -> Option<Box<[u8]>> {
        let reply = self.by_subject.get_mut(subject)?;
        reply.answers = reply.answers.saturating_add(1);
        let late = reply.is_late(permission, now);
        let left = if permission.max_msgs > 0 { permission.max_msgs - reply.answers } else { 1 };
        let paths = (!late && left >= 0).then(|| reply.paths.clone());
        if late || left <= 0 {
            self.remove(subject);
        }
        paths
    }

    fn remove(&mut self, subject: &[u8]) {
        let Some(reply) = self.by_subject.remove(subject) else { return };
        self.bytes -= reply.paths.len() + subject.len();
        if self.by_subject.len() < self.by_subject.capacity() / 8 {
            self.by_subject.shrink_to(self.by_subject.len() * 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const S: u64 = 1_000_000_000;

    impl ReplyTracker {
        fn allows(&mut self, subject: &[u8], now: Mono) -> bool {
            self.allow(subject, now).is_some()
        }
    }

    #[test]
    fn long_subjects_are_forgotten_sooner() {
        let permission = ResponsePermission { max_msgs: 1, expires: None };
        let mut tracker = ReplyTracker::new(permission, Mono(0));
        for letter in b'a'..=b'e' {
            tracker.delivered(&vec![letter; TRACKED_REPLIES_BYTES / 2], Mono(0));
        }
        assert_eq!(kept(&tracker), 3);
    }

    #[test]
    fn answers_are_counted_and_expire() {
        let permission = ResponsePermission { max_msgs: 2, expires: Some(Duration::from_secs(5)) };
        let mut tracker = ReplyTracker::new(permission, Mono(0));
        assert!(!tracker.allows(b"r", Mono(0)));
        tracker.delivered(b"r", Mono(0));
        assert!(tracker.allows(b"r", Mono(S)) && tracker.allows(b"r", Mono(S)));
        assert!(!tracker.allows(b"r", Mono(S)) && kept(&tracker) == 0);
        tracker.delivered(b"r", Mono(S));
        assert!(!tracker.allows(b"r", Mono(7 * S)), "too late");
        // A repeated request, while the first one is still known, allows as many responses as a
        // single one.
        tracker.delivered(b"r", Mono(8 * S));
        tracker.delivered(b"r", Mono(14 * S));
        assert!(tracker.allows(b"r", Mono(15 * S)) && tracker.allows(b"r", Mono(15 * S)));
        assert!(!tracker.allows(b"r", Mono(15 * S)));
    }

    #[test]
    fn unlimited_means_unlimited() {
        let permission = ResponsePermission { max_msgs: -1, expires: None };
        let mut tracker = ReplyTracker::new(permission, Mono(0));
        tracker.delivered(b"r", Mono(0));
        assert!((0..100).all(|i| tracker.allows(b"r", Mono(i * S))));
    }

    fn kept(tracker: &ReplyTracker) -> usize {
        tracker.recent.by_subject.len() + tracker.older.by_subject.len()
    }

    fn room(tracker: &ReplyTracker) -> usize {
        tracker.recent.by_subject.capacity() + tracker.older.by_subject.capacity()
    }

    #[test]
    fn stale_ones_are_forgotten() {
        let permission = ResponsePermission { max_msgs: 1, expires: Some(Duration::from_secs(1)) };
        let mut tracker = ReplyTracker::new(permission, Mono(0));
        for i in 0..10_000u64 {
            tracker.delivered(format!("r{i}").as_bytes(), Mono(i * S / 1000));
        }
        assert!(kept(&tracker) <= 2100, "{}", kept(&tracker));
        assert!((9000..10_000).all(|i| tracker.allows(format!("r{i}").as_bytes(), Mono(10 * S))));
        // Requests without a response expire even if no further request arrives, and their memory
        // is freed.
        tracker.delivered(b"r", Mono(10 * S));
        (12..16).for_each(|s| tracker.forget_stale(Mono(s * S)));
        assert_eq!(room(&tracker), 0);
    }

    #[test]
    fn a_burst_leaves_no_room_behind() {
        let permission = ResponsePermission { max_msgs: 1, expires: None };
        let mut tracker = ReplyTracker::new(permission, Mono(0));
        let reply = |i: usize| format!("r{i}").into_bytes();
        (0..4000).for_each(|i| tracker.delivered(&reply(i), Mono(0)));
        assert!((0..4000).all(|i| tracker.allows(&reply(i), Mono(S))));
        assert!(room(&tracker) < 16, "{}", room(&tracker));
        // Requests that are never answered must not fill the memory.
        (0..3 * GENERATION_MAX).for_each(|i| tracker.delivered(&reply(i), Mono(0)));
        assert!(kept(&tracker) <= 2 * GENERATION_MAX);
        assert!(tracker.allows(&reply(2 * GENERATION_MAX), Mono(S)));
        assert!(!tracker.allows(&reply(0), Mono(S)));
    }
}
