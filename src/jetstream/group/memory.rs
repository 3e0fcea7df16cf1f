//! Counts a group's cached entries, and its log if that is in memory, against its account and
//! the server.

use super::State;
use crate::base::limits::SHORT_LOG_BYTES;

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
        let bytes = of_log + self.recent.bytes();
        // Small changes wait, so that an account's groups do not write to one counter for each entry.
        if bytes.abs_diff(memory.bytes()) > bytes / 32 {
            memory.set(bytes);
        }
        let is_short = memory.is_full();
        if is_short {
            self.recent.shrink_to(SHORT_LOG_BYTES);
        }
        is_short || is_crowded
    }
}
