//! A sorted map for the many places that mostly hold one or two entries.
//!
//! A `SortedMap` and a `HashMap` allocate room for four entries with their first one.

use crate::base::sorted::SortedMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Borrow;
use std::fmt;

/// Most entries in a slice, which each change copies.
const FEW_MAX: usize = 32;

/// A map that is sorted by key, and takes no spare memory while it is small.
#[derive(Clone)]
pub struct SmallMap<K, V>(Entries<K, V>);

#[derive(Clone)]
enum Entries<K, V> {
    Few(Box<[(K, V)]>),
    // The box makes the map as small as a slice.
    Many(Box<SortedMap<K, V>>),
}

fn search<K: Borrow<Q>, V, Q: Ord + ?Sized>(few: &[(K, V)], key: &Q) -> Result<usize, usize> {
    few.binary_search_by(|(held, _)| Q::cmp(held.borrow(), key))
}

impl<K, V> SmallMap<K, V> {
    /// The number of entries.
    pub fn len(&self) -> usize {
        match &self.0 {
            Entries::Few(few) => few.len(),
            Entries::Many(many) => many.len(),
        }
    }

    /// Whether it has no entry.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The entries in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let (few, many) = match &self.0 {
            Entries::Few(few) => (&few[..], None),
            Entries::Many(many) => (&[][..], Some(&**many)),
        };
        few.iter().map(|(key, value)| (key, value)).chain(many.into_iter().flatten())
    }

    /// The values in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Like [`Self::values`], by value.
    pub fn into_values(self) -> impl Iterator<Item = V> {
        let entries = match self.0 {
            Entries::Few(few) => few.into_vec(),
            Entries::Many(many) => many.into_iter().collect(),
        };
        entries.into_iter().map(|(_, value)| value)
    }
}

impl<K: Ord, V> SmallMap<K, V> {
    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        match &self.0 {
            Entries::Few(few) => search(few, key).ok().map(|at| &few[at].1),
            Entries::Many(many) => many.get(key),
        }
    }

    /// The value of a key, to be changed.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        match &mut self.0 {
            Entries::Few(few) => search(few, key).ok().map(|at| &mut few[at].1),
            Entries::Many(many) => many.get_mut(key),
        }
    }

    /// Whether it has this key.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// Sets the value of a key, and returns the one before.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let few = match &mut self.0 {
            Entries::Few(few) => few,
            Entries::Many(many) => return many.insert(key, value),
        };
        let at = match search(few, &key) {
            Ok(at) => return Some(std::mem::replace(&mut few[at].1, value)),
            Err(at) => at,
        };
        let mut entries = std::mem::take(few).into_vec();
        entries.reserve_exact(1);
        entries.insert(at, (key, value));
        self.0 = match entries.len() {
            ..=FEW_MAX => Entries::Few(entries.into()),
            _ => Entries::Many(Box::new(entries.into_iter().collect())),
        };
        None
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let few = match &mut self.0 {
            Entries::Few(few) => few,
            Entries::Many(many) => return many.remove(key),
        };
        let at = search(few, key).ok()?;
        let mut entries = std::mem::take(few).into_vec();
        let (_, value) = entries.remove(at);
        *few = entries.into();
        Some(value)
    }
}

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self(Entries::Few(Box::default()))
    }
}

impl<K, V> From<SortedMap<K, V>> for SmallMap<K, V> {
    fn from(map: SortedMap<K, V>) -> Self {
        Self(match map.len() {
            ..=FEW_MAX => Entries::Few(map.into_iter().collect()),
            _ => Entries::Many(Box::new(map)),
        })
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SmallMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for SmallMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SmallMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Serialize, V: Serialize> Serialize for SmallMap<K, V> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.iter())
    }
}

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Deserialize<'de> for SmallMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        SortedMap::<K, V>::deserialize(from).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::SmallMap;
    use crate::base::sorted::SortedMap;
    use std::collections::BTreeMap;

    #[test]
    fn it_behaves_like_a_btree_map_at_every_size() {
        let (mut map, mut model) = (SmallMap::default(), BTreeMap::new());
        for step in 0..600_u32 {
            let key = step * 37 % (1 + step / 4);
            match step % 5 {
                0 => assert_eq!(map.remove(&key), model.remove(&key)),
                1 => assert_eq!(map.get_mut(&key), model.get_mut(&key)),
                _ => assert_eq!(map.insert(key, step), model.insert(key, step)),
            }
            assert_eq!((map.get(&key), map.len()), (model.get(&key), model.len()));
            assert!(
                map.iter().eq(&model) && map == SmallMap::from(SortedMap::from_iter(model.clone()))
            );
        }
        assert!(map.len() > super::FEW_MAX && map.into_values().eq(model.into_values()));
    }
}
