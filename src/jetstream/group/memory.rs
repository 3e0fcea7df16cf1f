//! Counts a group's cached entries, and its log if that is in memory, against its account and
//! the server.

use super::State;
use crate::base::limits::{RESERVED_LOG_BYTES, SHORT_LOG_BYTES};
use crate::base::tally::Held;
use crate::jetstream::common::account::AccountContext;

/// A group's part of what the logs of an account with storage limits take on this server.
#[derive(Debug)]
pub struct LogMemory {
    held: Held,
    max: usize,
}

impl LogMemory {
    /// An empty part; `None` if the account has no limits.
    pub fn of(account: &AccountContext) -> Option<Self> {
        let max = account.overhead_max(RESERVED_LOG_BYTES)?;
        Some(Self { held: account.held.logs.hold(), max })
    }
}

impl State {
    /// Updates the count. If the account has too much, shrinks the cache. Returns whether it or the
    /// server has.
    pub(super) fn count_memory(&mut self) -> bool {
        let Some(log) = &mut self.log else { return false };
        let of_log = if log.is_in_files() { 0 } else { log.bytes() as usize };
        // Each entry also has its place in the log, and the allocator rounds it up.
        self.footprint.set(if of_log > 0 { of_log * 3 / 2 + self.recent.bytes() } else { 0 });
        let is_crowded = of_log > 0 && self.footprint.is_crowded();
        let Some(memory) = &mut self.memory else { return is_crowded };
        memory.held.set(of_log + self.recent.bytes());
        let is_short = memory.held.of_all() > memory.max;
        if is_short {
            self.recent.shrink_to(SHORT_LOG_BYTES);
        }
        is_short || is_crowded
    }
}
