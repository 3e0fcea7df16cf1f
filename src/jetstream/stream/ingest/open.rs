//! How many batches may be open, how large they may be, and for how long.

use crate::base::limits::{MAX_OPEN_BATCH_BYTES, RESERVED_BATCH_BYTES, RESERVED_BATCHES};
use crate::config::jetstream::JetStreamOptions;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::held::{Held, Tally};
use std::sync::Arc;
use std::time::Duration;

/// Limits for batches, from the configuration or upstream's defaults.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of messages in an atomic batch.
    pub atomic_size: u64,
    /// The maximum open atomic batches per stream and per server.
    pub atomic: (usize, usize),
    /// The maximum open fast batches per stream and per server.
    pub fast: (usize, usize),
    /// How long a batch waits for its next message, nanoseconds.
    pub timeout_ns: i64,
}

impl Limits {
    /// The configured limits.
    pub fn of(options: &JetStreamOptions) -> Self {
        let limits = &options.limits;
        let or = |limit: i64, default: usize| {
            usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(default)
        };
        let open = |of_stream, of_server| {
            let of_stream = or(limits.max_batch_inflight_per_stream, of_stream);
            (of_stream, or(limits.max_batch_inflight_total, of_server))
        };
        let timeout = match limits.max_batch_timeout {
            Duration::ZERO => Duration::from_secs(10),
            timeout => timeout,
        };
        Self {
            atomic_size: or(limits.max_batch_size, 1_000) as u64,
            atomic: open(50, 1_000),
            fast: open(1_000, 50_000),
            timeout_ns: i64::try_from(timeout.as_nanos()).unwrap_or(i64::MAX),
        }
    }
}

/// An open batch's share of the limits of its account and of the server; released on drop.
///
/// Each account has a small reserve that does not depend on the server's limits, since another
/// account can use those up.
#[derive(Debug)]
pub struct Slot {
    of_account: Held,
    of_server: Held,
}

impl Slot {
    /// Opens a batch, unless the server has `max` of its kind.
    pub fn open(account: &Arc<Tally>, server: &Arc<Tally>, max: usize) -> Option<Self> {
        let slot = Self { of_account: account.hold(), of_server: server.hold() };
        (server.holders() <= max || account.holders() <= RESERVED_BATCHES.min(max)).then_some(slot)
    }

    /// Adds bytes to the batch. The account's batches may have `account_max` together.
    ///
    /// # Errors
    /// If that exceeds a limit.
    pub fn grow(&mut self, bytes: usize, account_max: usize) -> Result<(), ApiError> {
        let (of_account, of_server) = (self.of_account.grow(bytes), self.of_server.grow(bytes));
        if of_account <= RESERVED_BATCH_BYTES {
            Ok(())
        } else if of_account > account_max {
            Err(errors::ACCOUNT_RESOURCES_EXCEEDED)
        } else if of_server > MAX_OPEN_BATCH_BYTES {
            Err(errors::ATOMIC_PUBLISH_TOO_MANY_INFLIGHT)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_keeps_its_reserve_when_the_server_is_full() {
        let [greedy, modest, server] = std::array::from_fn(|_| Arc::new(Tally::default()));
        let mut first = Slot::open(&greedy, &server, 1).unwrap();
        assert!(Slot::open(&greedy, &server, 1).is_none());
        assert_eq!(first.grow(MAX_OPEN_BATCH_BYTES, usize::MAX), Ok(()));
        assert!(first.grow(1, usize::MAX).is_err());
        let mut second = Slot::open(&modest, &server, 1).unwrap();
        assert_eq!(second.grow(RESERVED_BATCH_BYTES, usize::MAX), Ok(()));
        assert!(second.grow(1, usize::MAX).is_err());
    }
}
