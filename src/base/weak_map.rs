//! Finds values by key for as long as somebody else holds them.

use super::lock::{Mutex, Rank};
use super::sorted::SortedMap;
use std::sync::{Arc, Weak};

/// A map that keeps none of its values alive.
#[derive(Debug)]
pub(crate) struct WeakMap<K, V>(Mutex<Entries<K, V>>);

#[derive(Debug)]
struct Entries<K, V> {
    by_key: SortedMap<K, Weak<V>>,
    /// How many were left by the last sweep. The next one comes at twice as many.
    swept: usize,
}

impl<K, V> Default for WeakMap<K, V> {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, Entries { by_key: SortedMap::default(), swept: 0 }))
    }
}

impl<K: Ord, V> WeakMap<K, V> {
    /// The value of `key`, if anybody holds one.
    pub(crate) fn get(&self, key: &K) -> Option<Arc<V>> {
        self.0.lock().by_key.get(key)?.upgrade()
    }

    /// The same, or else the value that `new` makes. That must take no lock.
    pub(crate) fn get_or_insert_with(&self, key: K, new: impl FnOnce() -> Arc<V>) -> Arc<V> {
        let Entries { by_key, swept } = &mut *self.0.lock();
        by_key.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            if by_key.len() > 2 * *swept {
                by_key.retain(|_, value| value.strong_count() > 0);
                *swept = by_key.len();
            }
            let value = new();
            by_key.insert(key, Arc::downgrade(&value));
            value
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_nobody_holds_leave_no_entries() {
        let map = WeakMap::default();
        let held = map.get_or_insert_with(0, || Arc::new("held"));
        (1..1000).for_each(|key| drop(map.get_or_insert_with(key, || Arc::new("dropped"))));
        assert_eq!((map.get(&0), map.get(&999)), (Some(held), None));
        assert!(map.0.lock().by_key.len() <= 3);
    }
}
