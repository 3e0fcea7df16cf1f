//! A box for a large value that most of its many owners never change.

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};

/// A type whose default value is a constant.
pub trait Vacant: Default + 'static {
    /// The default value.
    const VACANT: &'static Self;
}

impl Vacant for VecDeque<u64> {
    const VACANT: &'static Self = &Self::new();
}

impl<T: 'static> Vacant for Vec<T> {
    const VACANT: &'static Self = &Self::new();
}

/// A value that is allocated when it is first borrowed for a change.
#[derive(Debug, Default)]
pub struct LazyBox<T>(Option<Box<T>>);

impl<T: Vacant> LazyBox<T> {
    /// Takes the value out, and frees its memory.
    pub fn take(&mut self) -> T {
        self.0.take().map(|value| *value).unwrap_or_default()
    }

    /// Sets an optional field, and returns its value before. Setting `None` allocates nothing.
    pub fn replace<F>(
        &mut self,
        field: impl FnOnce(&mut T) -> &mut Option<F>,
        value: Option<F>,
    ) -> Option<F> {
        let is_vacant = self.0.is_none() && value.is_none();
        if is_vacant { None } else { std::mem::replace(field(self), value) }
    }
}

impl<T: Vacant> Deref for LazyBox<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or(T::VACANT)
    }
}

impl<T: Vacant> DerefMut for LazyBox<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}
