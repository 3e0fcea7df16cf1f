//! How long threads wait for locks, and where: the block profile of `prof_block_rate`.
//!
//! A lock does not know its server, so the profile covers the whole process, as Go's does.

use super::lock::Rank;
use crate::base::sorted::SortedMap;
use std::cell::Cell;
use std::panic::Location;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// The lock's rank, and the line that takes it.
pub type Site = (Rank, &'static Location<'static>);

/// The waits at one site, estimated from the samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    /// Their number.
    pub count: u64,
    /// Their total length.
    pub ns: u64,
}

/// Nanoseconds of waiting per sample; 0 takes none.
static RATE: AtomicU64 = AtomicU64::new(0);
static SITES: parking_lot::Mutex<SortedMap<Site, Waits>> =
    parking_lot::Mutex::new(SortedMap::new());

thread_local! {
    /// Nanoseconds that this thread has waited since its last sample.
    static UNSAMPLED: Cell<u64> = const { Cell::new(0) };
}

/// Takes a sample for every `ns` that a thread waits. 0 or less stops that, and keeps the samples.
pub fn set_rate(ns: i64) {
    RATE.store(u64::try_from(ns).unwrap_or(0), Ordering::Relaxed);
}

/// All waits that were sampled so far.
pub fn waits() -> SortedMap<Site, Waits> {
    SITES.lock().clone()
}

/// Runs `wait`, which takes a lock that another thread holds, and times it while the profile is on.
pub(super) fn timed(site: Site, wait: impl FnOnce()) {
    let rate = RATE.load(Ordering::Relaxed);
    let start = (rate > 0).then(Instant::now);
    wait();
    if let Some(start) = start {
        record(site, start.elapsed().as_nanos() as u64, rate);
    }
}

fn record(site: Site, ns: u64, rate: u64) {
    if let Some(sample) = sample(ns.max(1), rate) {
        let mut sites = SITES.lock();
        let waits = sites.entry(site).or_default();
        waits.count = waits.count.saturating_add(sample.count);
        waits.ns = waits.ns.saturating_add(sample.ns);
    }
}

/// A wait of at least `rate` counts as it is. Of shorter ones, the one that completes `rate` stands
/// for them all.
fn sample(ns: u64, rate: u64) -> Option<Waits> {
    if ns >= rate {
        return Some(Waits { count: 1, ns });
    }
    let sum = UNSAMPLED.get() + ns;
    UNSAMPLED.set(sum % rate);
    (sum >= rate).then_some(Waits { count: rate / ns, ns: rate })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_add_up_to_the_waits() {
        assert_eq!(sample(1500, 1000), Some(Waits { count: 1, ns: 1500 }));
        let samples: Vec<_> = (0..20).filter_map(|_| sample(100, 1000)).collect();
        assert_eq!(samples, [Waits { count: 10, ns: 1000 }; 2]);
    }
}
