//! Token buckets, which keep a [`Rate`].

use crate::base::Mono;
use crate::model::Rate;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A token bucket for messages and one for bytes. It starts full, and threads may share it.
///
/// Whatever finds it not empty passes, and may leave a debt. So in any `t` seconds at most
/// `rate × (t + burst)` passes, and one charge more.
#[derive(Debug)]
pub struct Bucket {
    rate: Rate,
    /// When the tokens for messages and for bytes are all back, as [`Mono`].
    full_at: [AtomicU64; 2],
}

/// What passes or fails as a whole: a message, or an atomic batch.
#[derive(Clone, Copy, Debug)]
pub struct Charge {
    pub msgs: usize,
    /// Bytes of headers and payloads.
    pub bytes: usize,
}

impl Charge {
    /// One message of this size.
    pub fn message(bytes: usize) -> Self {
        Self { msgs: 1, bytes }
    }
}

impl Bucket {
    pub fn new(rate: Rate) -> Self {
        Self { rate, full_at: Default::default() }
    }

    pub fn rate(&self) -> Rate {
        self.rate
    }

    /// Takes the tokens for `charge`. Returns false, and takes nothing, if the bucket is empty.
    pub fn take(&self, charge: Charge, now: Mono) -> bool {
        let empty = now.after(self.rate.burst).0;
        let take = |full_at: &AtomicU64, amount, rate: Option<NonZeroU64>| {
            rate.is_none_or(|rate| {
                let cost = cost_ns(amount, rate);
                let later = |at: u64| (at < empty).then(|| at.max(now.0).saturating_add(cost));
                full_at.fetch_update(Ordering::Relaxed, Ordering::Relaxed, later).is_ok()
            })
        };
        let [msgs, bytes] = &self.full_at;
        if !take(msgs, charge.msgs, self.rate.msgs) {
            return false;
        }
        let passes = take(bytes, charge.bytes, self.rate.bytes);
        if !passes {
            self.give_back(Charge { bytes: 0, ..charge });
        }
        passes
    }

    /// Takes the tokens for what has passed without asking, even if that leaves a debt.
    pub(crate) fn overdraw(&self, charge: Charge, now: Mono) {
        self.change(charge, |at, cost| at.max(now.0).saturating_add(cost));
    }

    /// Undoes [`Bucket::take`].
    pub fn give_back(&self, charge: Charge) {
        self.change(charge, u64::saturating_sub);
    }

    /// Moves the times at which it is full, by the cost of `charge`.
    fn change(&self, charge: Charge, moved: impl Fn(u64, u64) -> u64) {
        let amounts = [(charge.msgs, self.rate.msgs), (charge.bytes, self.rate.bytes)];
        for (full_at, (amount, rate)) in self.full_at.iter().zip(amounts) {
            let new = |at: u64| rate.map(|rate| moved(at, cost_ns(amount, rate)));
            // It fails only for the amount that has no limit.
            let _ = full_at.fetch_update(Ordering::Relaxed, Ordering::Relaxed, new);
        }
    }

    /// Whether [`Bucket::take`] would fail.
    pub fn is_empty(&self, now: Mono) -> bool {
        self.holds_at(Duration::from_nanos(1)) > now
    }

    /// When the bucket holds what the rate allows in `saved`, which is at most the burst.
    pub fn holds_at(&self, saved: Duration) -> Mono {
        let [msgs, bytes] = self.full_at.each_ref().map(|at| at.load(Ordering::Relaxed));
        let early = Mono(0).after(self.rate.burst.saturating_sub(saved));
        Mono(msgs.max(bytes).saturating_sub(early.0))
    }
}

/// How long `rate` takes to allow `amount`. It rounds up, so that no more than the rate passes.
fn cost_ns(amount: usize, rate: NonZeroU64) -> u64 {
    let (count, period_ns) = Rate::per_period(rate);
    (amount as u64).saturating_mul(period_ns).div_ceil(count)
}
