//! Counts a group's cached entries, and its log if that is in memory, against its account.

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
    /// Updates the count. If the account has too much, shrinks the cache and returns true.
    pub(super) fn count_memory(&mut self) -> bool {
        let (Some(memory), Some(log)) = (&mut self.memory, &mut self.log) else { return false };
        let of_log = if log.is_in_files() { 0 } else { log.bytes() as usize };
        memory.held.set(of_log + self.recent.bytes());
        let is_short = memory.held.of_all() > memory.max;
        if is_short {
            self.recent.shrink_to(SHORT_LOG_BYTES);
        }
        is_short
    }
}
