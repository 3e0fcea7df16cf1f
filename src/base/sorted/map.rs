//! A sorted map as a list of sorted chunks.

use super::iter::{Iter, IterMut, Keys, Place, Values};
use serde::de::{MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::ops::{Bound, Index, RangeBounds};

/// Most entries in a chunk. A change moves half of them on average.
pub(super) const CHUNK_MAX: usize = 128;

/// A map that is sorted by key. Its methods do what those of `BTreeMap` do.
///
/// A chunk that splits or goes moves the list of chunks, which begins to count at some millions of
/// entries.
#[derive(Clone)]
pub struct SortedMap<K, V> {
    /// None is empty.
    pub(super) chunks: Vec<Vec<(K, V)>>,
    len: usize,
}

impl<K, V> SortedMap<K, V> {
    pub const fn new() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn clear(&mut self) {
        *self = Self::new();
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter {
            chunks: &self.chunks,
            front: Place::start_of(0),
            back: self.end(),
            left: Some(self.len),
        }
    }

    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut { entries: [].iter_mut(), chunks: self.chunks.iter_mut() }
    }

    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter())
    }

    pub fn values(&self) -> Values<'_, K, V> {
        Values(self.iter())
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    pub fn into_keys(self) -> impl DoubleEndedIterator<Item = K> {
        self.into_iter().map(|(key, _)| key)
    }

    pub fn into_values(self) -> impl DoubleEndedIterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next_back()
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at(Place::start_of(0))) }
    }

    /// Removes the first entry if `goes` picks its key.
    pub fn pop_first_if(&mut self, goes: impl FnOnce(&K) -> bool) -> Option<(K, V)> {
        if goes(self.keys().next()?) { self.pop_first() } else { None }
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &mut V) -> bool) {
        self.remove_if(&mut |key, value| !keeps(key, value));
    }

    /// Removes the entries that `goes` picks, and returns them. It sees each once, in order.
    pub fn remove_if(&mut self, goes: &mut dyn FnMut(&K, &mut V) -> bool) -> Vec<(K, V)> {
        let mut gone = Vec::new();
        let mut at = Place::start_of(0);
        while let Some(chunk) = self.chunks.get_mut(at.chunk) {
            let (key, value) = &mut chunk[at.index];
            if goes(key, value) {
                gone.push(chunk.remove(at.index));
                at = self.close_gap(at);
            } else {
                at = at.next(chunk.len());
            }
        }
        gone
    }

    fn end(&self) -> Place {
        Place::start_of(self.chunks.len())
    }

    fn value_at(&mut self, at: Place) -> &mut V {
        &mut self.chunks[at.chunk][at.index].1
    }

    #[inline(never)]
    fn insert_at(&mut self, mut at: Place, entry: (K, V)) -> &mut V {
        if at == self.end() {
            match self.chunks.last() {
                Some(last) if last.len() < CHUNK_MAX => {
                    at = Place { chunk: at.chunk - 1, index: last.len() };
                }
                // Ascending keys leave full chunks behind.
                _ => self.chunks.insert(at.chunk, Vec::new()),
            }
        } else if self.chunks[at.chunk].len() == CHUNK_MAX {
            let upper = self.chunks[at.chunk].split_off(CHUNK_MAX / 2);
            self.chunks.insert(at.chunk + 1, upper);
            if at.index > CHUNK_MAX / 2 {
                at = Place { chunk: at.chunk + 1, index: at.index - CHUNK_MAX / 2 };
            }
        }
        self.chunks[at.chunk].insert(at.index, entry);
        self.len += 1;
        self.value_at(at)
    }

    #[inline(never)]
    fn remove_at(&mut self, at: Place) -> (K, V) {
        let entry = self.chunks[at.chunk].remove(at.index);
        self.close_gap(at);
        entry
    }

    /// Follows the removal of an entry, and returns the place of the next one. A chunk that has become
    /// small joins a small neighbour, so that a map gives memory back as it shrinks.
    fn close_gap(&mut self, mut at: Place) -> Place {
        self.len -= 1;
        if self.chunks[at.chunk].is_empty() {
            self.chunks.remove(at.chunk);
            return at;
        }
        for upper in at.chunk.max(1)..self.chunks.len().min(at.chunk + 2) {
            let below = self.chunks[upper - 1].len();
            if below + self.chunks[upper].len() <= CHUNK_MAX / 2 {
                let mut moved = self.chunks.remove(upper);
                self.chunks[upper - 1].append(&mut moved);
                if upper == at.chunk {
                    at = Place { chunk: upper - 1, index: below + at.index };
                }
                break;
            }
        }
        if at.index < self.chunks[at.chunk].len() { at } else { Place::start_of(at.chunk + 1) }
    }

    /// The place of a key, or else that of the next higher one.
    #[inline(never)]
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Place, Place>
    where
        K: Borrow<Q>,
    {
        let chunks = self.chunks.as_slice();
        let (mut chunk, mut end) = (0, chunks.len());
        if end == 0 {
            return Err(Place::start_of(0));
        }
        while end - chunk > 1 {
            let middle = (chunk + end) / 2;
            match key.cmp(chunks[middle].as_slice()[0].0.borrow()) {
                Ordering::Less => end = middle,
                _ => chunk = middle,
            }
        }
        let entries = chunks[chunk].as_slice();
        let (mut index, mut end) = (0, entries.len());
        while index < end {
            let middle = (index + end) / 2;
            match key.cmp(entries[middle].0.borrow()) {
                Ordering::Less => end = middle,
                Ordering::Equal => return Ok(Place { chunk, index: middle }),
                Ordering::Greater => index = middle + 1,
            }
        }
        Err(if index < entries.len() { Place { chunk, index } } else { Place::start_of(chunk + 1) })
    }

    /// The place of the first entry at `key` or, if `behind`, above it.
    fn place_of<Q: Ord + ?Sized>(&self, key: &Q, behind: bool) -> Place
    where
        K: Borrow<Q>,
    {
        match self.search(key) {
            Ok(at) if behind => at.next(self.chunks[at.chunk].len()),
            Ok(at) | Err(at) => at,
        }
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.search(key) else { return None };
        Some(&self.chunks[at.chunk][at.index].1)
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.search(key) else { return None };
        let (key, value) = &self.chunks[at.chunk][at.index];
        Some((key, value))
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.search(key) else { return None };
        Some(self.value_at(at))
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.search(key) else { return None };
        Some(self.remove_at(at).1)
    }

    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.search(key) else { return None };
        Some(self.remove_at(at))
    }

    /// A range that ends before its start is empty.
    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let front = match range.start_bound() {
            Bound::Included(key) => self.place_of(key, false),
            Bound::Excluded(key) => self.place_of(key, true),
            Bound::Unbounded => Place::start_of(0),
        };
        let back = match range.end_bound() {
            Bound::Included(key) => self.place_of(key, true),
            Bound::Excluded(key) => self.place_of(key, false),
            Bound::Unbounded => self.end(),
        };
        Iter { chunks: &self.chunks, front, back: back.max(front), left: None }
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        // Keys that ascend, as sequences and times do, need no search.
        let is_last =
            self.chunks.last().and_then(|chunk| chunk.last()).is_some_and(|it| it.0 < key);
        match if is_last { Err(self.end()) } else { self.search(&key) } {
            Ok(at) => Some(std::mem::replace(self.value_at(at), value)),
            Err(at) => {
                self.insert_at(at, (key, value));
                None
            }
        }
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { found: self.search(&key), map: self, key }
    }
}

/// The place of a key, which may have no value yet.
pub struct Entry<'a, K, V> {
    map: &'a mut SortedMap<K, V>,
    key: K,
    found: Result<Place, Place>,
}

impl<'a, K, V> Entry<'a, K, V> {
    pub fn is_vacant(&self) -> bool {
        self.found.is_err()
    }

    pub fn or_insert_with(self, value: impl FnOnce() -> V) -> &'a mut V {
        match self.found {
            Ok(at) => self.map.value_at(at),
            Err(at) => self.map.insert_at(at, (self.key, value())),
        }
    }

    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Borrow<Q>, V, Q: Ord + ?Sized> Index<&Q> for SortedMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = std::vec::IntoIter<(K, V)>;

    fn into_iter(mut self) -> Self::IntoIter {
        let mut all = Vec::with_capacity(self.len);
        for chunk in &mut self.chunks {
            all.append(&mut std::mem::take(chunk));
        }
        all.into_iter()
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut SortedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: Serialize, V: Serialize> Serialize for SortedMap<K, V> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(Some(self.len))?;
        for (key, value) in self {
            map.serialize_entry(key, value)?;
        }
        map.end()
    }
}

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Deserialize<'de> for SortedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Filling(Self::new()))
    }
}

struct Filling<K, V>(SortedMap<K, V>);

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Visitor<'de> for Filling<K, V> {
    type Value = SortedMap<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Self::Value, A::Error> {
        while let Some((key, value)) = entries.next_entry()? {
            self.0.insert(key, value);
        }
        Ok(self.0)
    }
}
