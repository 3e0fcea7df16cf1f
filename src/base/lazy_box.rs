//! A box for a large value that most of its many owners never change.

use std::ops::{Deref, DerefMut};

/// A type whose default value is a constant.
pub trait Vacant: Default + 'static {
    /// The default value.
    const VACANT: &'static Self;
}

/// A value that is allocated when it is first borrowed for a change.
#[derive(Debug, Default)]
pub struct LazyBox<T>(Option<Box<T>>);

impl<T: Vacant> LazyBox<T> {
    /// Takes the value out, and frees its memory.
    pub fn take(&mut self) -> T {
        self.0.take().map(|value| *value).unwrap_or_default()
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
