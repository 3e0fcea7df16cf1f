//! How many batches may be open, how large they may be, and for how long.

use crate::base::limits::{MAX_OPEN_BATCH_BYTES, RESERVED_BATCHES};
use crate::base::tally::{Reservation, Tally};
use crate::config::jetstream::JetStreamOptions;
use crate::jetstream::common::overhead::Charge;
use crate::jetstream::errors::{self, ApiError};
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

/// An open batch's place among those of its account and of the server; released on drop.
///
/// Each account has a few places whatever the server's limit is, since another account can use that up.
#[derive(Debug)]
pub struct Slot {
    _of_account: Reservation,
    of_server: Reservation,
}

impl Slot {
    /// Opens a batch, unless the server has `max` of its kind.
    pub fn open(account: &Arc<Tally>, server: &Arc<Tally>, max: usize) -> Option<Self> {
        let slot = Self { _of_account: account.reserve(), of_server: server.reserve() };
        (server.holders() <= max || account.holders() <= RESERVED_BATCHES.min(max)).then_some(slot)
    }

    /// Adds bytes to the batch, and to its `charge`. Returns whether its account has room for them.
    ///
    /// # Errors
    /// If the server has none. An account's floor does not depend on that.
    pub fn grow(&mut self, bytes: usize, charge: &mut Charge) -> Result<bool, ApiError> {
        if !charge.try_reserve(bytes) {
            return Ok(false);
        }
        match self.of_server.grow(bytes) <= MAX_OPEN_BATCH_BYTES || charge.is_within_floor() {
            true => Ok(true),
            false => Err(errors::ATOMIC_PUBLISH_TOO_MANY_INFLIGHT),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::accounts::AccountJetStream;
    use crate::jetstream::common::overhead::{Kind, Overhead};

    #[test]
    fn an_account_keeps_its_reserve_when_the_server_is_full() {
        let [greedy, modest, server] = std::array::from_fn(|_| Arc::new(Tally::default()));
        let [mut of_greedy, mut of_modest] = std::array::from_fn(|_| {
            let overhead = Arc::new(Overhead::default());
            overhead.configure(&AccountJetStream::default(), &JetStreamOptions::default());
            overhead.charge(Kind::Batches)
        });
        let mut first = Slot::open(&greedy, &server, 1).unwrap();
        assert!(Slot::open(&greedy, &server, 1).is_none());
        assert_eq!(first.grow(MAX_OPEN_BATCH_BYTES, &mut of_greedy), Ok(true));
        assert!(first.grow(1, &mut of_greedy).is_err());
        let mut second = Slot::open(&modest, &server, 1).unwrap();
        assert_eq!(second.grow(16 << 20, &mut of_modest), Ok(true));
        assert!(second.grow(1, &mut of_modest).is_err());
    }
}
