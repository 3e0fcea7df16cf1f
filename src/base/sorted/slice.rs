//! One stable sort for all types: it sorts positions, and then swaps the items into place.

use std::cmp::Ordering;

/// Up to this many items are sorted without an allocation.
const FEW_MAX: usize = 16;

/// The stable sorts of slices, with "order" in place of "sort".
pub trait Sort<T> {
    /// Sorts by a comparison.
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts by a key that is computed once for each item, from first to last.
    fn order_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);

    /// Sorts by a key that is cheap to compute.
    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.order_by(|a, b| key(a).cmp(&key(b)));
    }

    /// Sorts in ascending order.
    fn order(&mut self)
    where
        T: Ord,
    {
        self.order_by(T::cmp);
    }
}

impl<T> Sort<T> for [T] {
    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        Positions::sorted(self.len(), &mut |a, b| compare(&self[a], &self[b]))
            .apply(&mut |a, b| self.swap(a, b));
    }

    fn order_by_cached_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        if self.len() < 2 {
            return;
        }
        let mut keys = Vec::with_capacity(self.len());
        for item in &*self {
            keys.push(key(item));
        }
        Positions::sorted(self.len(), &mut |a, b| keys[a].cmp(&keys[b]))
            .apply(&mut |a, b| self.swap(a, b));
    }
}

/// For each place in the sorted slice, where its item is now.
struct Positions(smallvec::SmallVec<[usize; FEW_MAX]>);

impl Positions {
    fn sorted(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Self {
        let mut positions = Self((0..len).collect());
        positions.0.sort_by(|a, b| compare(*a, *b));
        positions
    }

    /// Follows each cycle of the permutation once.
    fn apply(mut self, swap: &mut dyn FnMut(usize, usize)) {
        for start in 0..self.0.len() {
            let mut place = start;
            loop {
                let from = std::mem::replace(&mut self.0[place], place);
                if from == start {
                    break;
                }
                swap(place, from);
                place = from;
            }
        }
    }
}
