//! How many batches may be open, how large they may be, and for how long.

use crate::config::jetstream::JetStreamOptions;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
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

/// The server-wide size limit of open atomic batches, which are held in memory.
const BYTES_MAX: usize = 1 << 30;

/// Counts the open batches of one kind, over all streams.
#[derive(Debug, Default)]
pub struct Open {
    batches: AtomicUsize,
    bytes: AtomicUsize,
}

impl Open {
    /// Reserves a slot for a batch, unless `max` are open.
    pub fn begin(self: &Arc<Self>, max: usize) -> Option<Held> {
        let held = Held { open: self.clone(), bytes: 0 };
        // Over the limit, dropping `held` undoes the increment.
        let before = self.batches.fetch_add(1, Ordering::Relaxed);
        (before < max).then_some(held)
    }
}

/// One batch's slot and bytes; released on drop.
#[derive(Debug)]
pub struct Held {
    open: Arc<Open>,
    bytes: usize,
}

impl Held {
    /// Adds bytes to the batch. Returns whether the total is within the limit.
    pub fn grow(&mut self, bytes: usize) -> bool {
        self.bytes += bytes;
        self.open.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= BYTES_MAX
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.open.batches.fetch_sub(1, Ordering::Relaxed);
        self.open.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_dropped_makes_room() {
        let open = Arc::new(Open::default());
        let mut one = open.begin(1).unwrap();
        assert!(open.begin(1).is_none());
        assert!(one.grow(BYTES_MAX) && !one.grow(1));
        drop(one);
        assert!(open.begin(1).unwrap().grow(BYTES_MAX));
    }
}
