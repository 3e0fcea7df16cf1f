//! Counts what several holders have of one budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The holders of one kind, and their bytes.
#[derive(Debug, Default)]
pub struct Tally {
    holders: AtomicUsize,
    bytes: AtomicUsize,
}

impl Tally {
    /// Adds a holder without bytes.
    pub fn reserve(self: &Arc<Self>) -> Reservation {
        self.holders.fetch_add(1, Ordering::Relaxed);
        Reservation { tally: self.clone(), bytes: 0 }
    }

    /// The number of holders.
    pub fn holders(&self) -> usize {
        self.holders.load(Ordering::Relaxed)
    }

    /// The bytes of all holders.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// One holder's part of a [`Tally`]; released on drop.
#[derive(Debug)]
pub struct Reservation {
    tally: Arc<Tally>,
    bytes: usize,
}

impl Reservation {
    /// Adds bytes. Returns those of all holders.
    pub fn grow(&mut self, bytes: usize) -> usize {
        self.bytes += bytes;
        self.tally.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes
    }

    /// The bytes of all holders.
    pub fn of_all(&self) -> usize {
        self.tally.bytes()
    }

    /// The bytes of the other holders.
    pub fn of_others(&self) -> usize {
        self.of_all().saturating_sub(self.bytes)
    }

    /// Replaces the holder's bytes.
    pub fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.tally.bytes.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
            self.bytes = bytes;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.tally.holders.fetch_sub(1, Ordering::Relaxed);
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_dropped_makes_room() {
        let tally = Arc::new(Tally::default());
        let (mut one, mut other) = (tally.reserve(), tally.reserve());
        assert_eq!((one.grow(5), other.grow(7), tally.holders()), (5, 12, 2));
        other.set(2);
        drop(one);
        assert_eq!((tally.holders(), tally.bytes()), (1, 2));
    }
}
