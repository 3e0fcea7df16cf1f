//! Bounds the log lines that the clients of an account can cause.
//!
//! A denied `PUB` of ten bytes is logged with a hundred, and leaves its connection open. Without a
//! bound, a client could fill the disk with the log. The budget is the account's, so that a new
//! connection does not renew it.

use super::account::Account;
use super::hub::Hub;
use crate::base::Mono;
use crate::base::limits::{LOG_LINE_INTERVAL, LOG_LINES_AT_ONCE};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Debug, Default)]
pub(super) struct LogBudget {
    /// When the lines so far are paid for.
    paid_at: AtomicU64,
    /// The lines that were left out since the last one.
    left_out: AtomicU64,
}

impl LogBudget {
    /// Charges a line. If it may be logged, returns how many were left out before it.
    fn charge(&self, now: Mono) -> Option<u64> {
        let latest = now.after(LOG_LINE_INTERVAL * LOG_LINES_AT_ONCE).0;
        let next = |at: u64| {
            Some(Mono(at.max(now.0)).after(LOG_LINE_INTERVAL).0).filter(|next| *next <= latest)
        };
        if self.paid_at.fetch_update(Relaxed, Relaxed, next).is_err() {
            self.left_out.fetch_add(1, Relaxed);
            return None;
        }
        Some(self.left_out.swap(0, Relaxed))
    }
}

impl Account {
    /// Whether a line that one of its clients has caused may be logged now.
    pub(crate) fn may_log(&self, hub: &Hub) -> bool {
        let charged = self.log_budget.charge(hub.env.clock().now());
        if let Some(left_out @ 1..) = charged {
            hub.log.warn(format_args!(
                "Clients of account {:?} cause too many log lines, {left_out} were left out",
                self.name
            ));
        }
        charged.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_passes_and_then_one_line_in_each_interval() {
        let (budget, start) = (LogBudget::default(), Mono(1));
        assert!((0..LOG_LINES_AT_ONCE).all(|_| budget.charge(start) == Some(0)));
        assert_eq!([budget.charge(start), budget.charge(start)], [None, None]);
        let later = start.after(LOG_LINE_INTERVAL);
        assert_eq!([budget.charge(later), budget.charge(later)], [Some(2), None]);
    }
}
