//! Iterators over a [`SortedMap`](super::SortedMap). They are written out, since the standard
//! library's adapters for nested lists are much more code for each type.

/// The place of an entry. The end of a map is the start of the chunk behind its last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub chunk: usize,
    pub index: usize,
}

impl Place {
    pub const fn start_of(chunk: usize) -> Self {
        Self { chunk, index: 0 }
    }

    /// The place behind this one, whose chunk has `len` entries.
    pub fn next(self, len: usize) -> Self {
        match self.index + 1 {
            index if index < len => Self { index, ..self },
            _ => Self::start_of(self.chunk + 1),
        }
    }
}

/// Entries in the order of their keys.
pub struct Iter<'a, K, V> {
    pub(super) chunks: &'a [Vec<(K, V)>],
    pub(super) front: Place,
    pub(super) back: Place,
    /// How many are left. A range does not count its entries.
    pub(super) left: Option<usize>,
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self { ..*self }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        if self.front == self.back {
            return None;
        }
        let chunk = &self.chunks[self.front.chunk];
        let (key, value) = &chunk[self.front.index];
        self.front = self.front.next(chunk.len());
        if let Some(left) = &mut self.left {
            *left -= 1;
        }
        Some((key, value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left.unwrap_or(0), self.left)
    }
}

impl<K, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.front == self.back {
            return None;
        }
        if self.back.index == 0 {
            self.back.chunk -= 1;
            self.back.index = self.chunks[self.back.chunk].len();
        }
        self.back.index -= 1;
        if let Some(left) = &mut self.left {
            *left -= 1;
        }
        let (key, value) = &self.chunks[self.back.chunk][self.back.index];
        Some((key, value))
    }
}

macro_rules! half_of_entries {
    ($(#[$doc:meta])* $name:ident, $item:ident, $field:tt) => {
        $(#[$doc])*
        pub struct $name<'a, K, V>(pub(super) Iter<'a, K, V>);

        impl<K, V> Clone for $name<'_, K, V> {
            fn clone(&self) -> Self {
                Self(self.0.clone())
            }
        }

        impl<'a, K, V> Iterator for $name<'a, K, V> {
            type Item = &'a $item;

            fn next(&mut self) -> Option<Self::Item> {
                Some(self.0.next()?.$field)
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                self.0.size_hint()
            }
        }

        impl<K, V> DoubleEndedIterator for $name<'_, K, V> {
            fn next_back(&mut self) -> Option<Self::Item> {
                Some(self.0.next_back()?.$field)
            }
        }
    };
}

half_of_entries! {
    /// Keys in their order.
    Keys, K, 0
}
half_of_entries! {
    /// Values in the order of their keys.
    Values, V, 1
}

// Values are never those of a range.
impl<K, V> ExactSizeIterator for Values<'_, K, V> {}

/// Entries in the order of their keys, with values that may be changed.
pub struct IterMut<'a, K, V> {
    pub(super) entries: std::slice::IterMut<'a, (K, V)>,
    pub(super) chunks: std::slice::IterMut<'a, Vec<(K, V)>>,
}

impl<'a, K, V> Iterator for IterMut<'a, K, V> {
    type Item = (&'a K, &'a mut V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.entries.next() {
                return Some((key, value));
            }
            self.entries = self.chunks.next()?.iter_mut();
        }
    }
}
