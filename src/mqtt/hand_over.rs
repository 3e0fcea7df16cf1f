//! Lets writes wait while a stream changes its leader.
//!
//! No server subscribes to the stream's subjects then. A write would reach nobody, and its client would
//! be closed after the API's timeout.

use super::names::{MESSAGES, RELEASES, RETAINED, SESSIONS, UNRELEASED};
use crate::base::Clock;
use crate::broker::Account;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

const PREFIXES: [&str; 5] = [MESSAGES.1, RETAINED.1, UNRELEASED.1, RELEASES.1, SESSIONS.1];
/// Longer than a planned hand-over takes.
const WAIT_MAX: Duration = Duration::from_millis(1500);
const POLL: Duration = Duration::from_millis(10);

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
            let at = PREFIXES.iter().position(|prefix| subject.starts_with(prefix.as_bytes()));
            if let Some(bit) = at.map(|at| 1 << at).filter(|bit| asked & bit == 0) {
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
