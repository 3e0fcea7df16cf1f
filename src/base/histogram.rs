//! Histograms of durations, for monitoring.

use super::Mono;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The inclusive upper bounds of the buckets, in microseconds. One more bucket takes the rest.
pub const BOUNDS_US: [u64; 17] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000,
];
const BUCKETS: usize = BOUNDS_US.len() + 1;
const SHARD_BITS: u32 = 5;

/// Counts durations without a lock. Threads write to different cache lines, as far as the shards
/// go round.
#[derive(Debug, Default)]
pub struct Histogram(Box<[Shard; 1 << SHARD_BITS]>);

#[derive(Debug, Default)]
#[repr(align(128))]
struct Shard {
    counts: [AtomicU64; BUCKETS],
    /// In microseconds: nanoseconds would overflow within days on a busy server.
    sum_us: AtomicU64,
}

/// A histogram at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The durations in each bucket, not cumulative.
    pub buckets: [u64; BUCKETS],
    /// The sum of all durations, in microseconds.
    pub sum_us: u64,
}

impl Histogram {
    /// Counts a duration `times` times.
    pub fn record(&self, duration: Duration, times: u64) {
        let us = u64::try_from(duration.as_nanos().div_ceil(1000)).unwrap_or(u64::MAX);
        let shard = &self.0[shard_of_thread()];
        let bucket = BOUNDS_US.partition_point(|bound| *bound < us);
        shard.counts[bucket].fetch_add(times, Ordering::Relaxed);
        shard.sum_us.fetch_add(us.saturating_mul(times), Ordering::Relaxed);
    }

    /// What all threads have counted.
    pub fn counts(&self) -> Counts {
        let mut all = Counts::default();
        for shard in self.0.iter() {
            for (sum, count) in all.buckets.iter_mut().zip(&shard.counts) {
                *sum += count.load(Ordering::Relaxed);
            }
            all.sum_us = all.sum_us.wrapping_add(shard.sum_us.load(Ordering::Relaxed));
        }
        all
    }
}

/// Hashes the address of a thread-local, which tells threads apart without a shared counter.
fn shard_of_thread() -> usize {
    thread_local!(static HERE: u8 = const { 0 });
    let address = HERE.with(|here| std::ptr::from_ref(here).addr()) as u64;
    (address.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SHARD_BITS)) as usize
}

/// The start times of numbered operations that end in order. Those that began together take one
/// entry, and end with the last of them.
#[derive(Debug, Default)]
pub struct Underway(VecDeque<Run>);

#[derive(Debug)]
struct Run {
    began: Mono,
    last: u64,
    count: u64,
}

impl Underway {
    /// Adds an operation. Its `number` is not below that of the one before.
    #[inline]
    pub fn begin(&mut self, number: u64, began: Mono) {
        match self.0.back_mut() {
            Some(run) if run.began == began => (run.last, run.count) = (number, run.count + 1),
            _ => self.0.push_back(Run { began, last: number, count: 1 }),
        }
    }

    /// Records the operations up to `number` as ended. Calls `now` only if there are any.
    #[inline]
    pub fn end(&mut self, number: u64, now: impl FnOnce() -> Mono, histogram: &Histogram) {
        if self.0.front().is_some_and(|run| run.last <= number) {
            let now = now();
            while let Some(run) = self.0.pop_front_if(|run| run.last <= number) {
                histogram.record(now.since(run.began), run.count);
            }
        }
    }

    /// Forgets operations that will never end.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_belongs_to_its_bucket() {
        let histogram = Histogram::default();
        histogram.record(Duration::from_micros(50), 2);
        histogram.record(Duration::from_nanos(50_001), 1);
        histogram.record(Duration::from_secs(11), 1);
        let Counts { buckets, sum_us } = histogram.counts();
        assert_eq!((buckets[0], buckets[1], buckets[BUCKETS - 1]), (2, 1, 1));
        assert_eq!(sum_us, 11_000_151);
    }

    #[test]
    fn operations_that_began_together_end_with_the_last() {
        let (histogram, mut underway) = (Histogram::default(), Underway::default());
        for (number, began) in [(1, 0), (2, 0), (3, 900_000)] {
            underway.begin(number, Mono(began));
        }
        underway.end(1, || unreachable!("nothing has ended"), &histogram);
        underway.end(2, || Mono(1_000_000), &histogram);
        assert_eq!(histogram.counts().sum_us, 2000);
        underway.end(3, || Mono(1_000_000), &histogram);
        assert_eq!(histogram.counts().sum_us, 2100);
    }
}
