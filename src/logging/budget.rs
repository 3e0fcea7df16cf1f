//! Bounds the rate of log lines.
//!
//! A denied `PUB` of ten bytes is logged with a hundred, and leaves its connection open. Without a
//! bound, a client could fill the disk with the log. So each place in the code that logs has a
//! budget, which the logger charges by itself. Each account has a smaller one for the lines that its
//! clients can repeat at will, so that it cannot use up a place's budget and hide others' lines.

use crate::base::Mono;
use crate::base::limits::LOG_LINES_OF_PLACE;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use std::panic::Location;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A number of lines at once, and then one in each interval.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// When the lines so far are paid for.
    paid_at: AtomicU64,
    /// The lines that were left out since the last one.
    left_out: AtomicU64,
}

impl Budget {
    /// Charges a line. If it may be logged, returns how many were left out before it.
    pub(crate) fn charge(&self, (at_once, interval): (u32, Duration), now: Mono) -> Option<u64> {
        let latest = now.after(interval * at_once).0;
        let next =
            |at: u64| Some(Mono(at.max(now.0)).after(interval).0).filter(|next| *next <= latest);
        if self.paid_at.fetch_update(Relaxed, Relaxed, next).is_err() {
            self.left_out.fetch_add(1, Relaxed);
            return None;
        }
        Some(self.left_out.swap(0, Relaxed))
    }
}

/// The budgets of the places in the code that have logged.
#[derive(Debug)]
pub(super) struct Places(Mutex<SortedMap<&'static Location<'static>, Budget>>);

impl Default for Places {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, SortedMap::new()))
    }
}

impl Places {
    /// Like [`Budget::charge`].
    pub(super) fn charge(&self, place: &'static Location<'static>, now: Mono) -> Option<u64> {
        self.0.lock().entry(place).or_default().charge(LOG_LINES_OF_PLACE, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_passes_and_then_one_line_in_each_interval() {
        let (budget, start, interval) = (Budget::default(), Mono(1), Duration::from_secs(1));
        let charge = |now| budget.charge((5, interval), now);
        assert!((0..5).all(|_| charge(start) == Some(0)));
        assert_eq!([charge(start), charge(start)], [None, None]);
        let later = start.after(interval);
        assert_eq!([charge(later), charge(later)], [Some(2), None]);
    }
}
