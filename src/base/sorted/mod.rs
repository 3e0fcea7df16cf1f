//! Sorted maps, sets and slices that are quick to compile.
//!
//! The standard library compiles its B-tree anew for each type of entry, and its sorts for each
//! comparison. With the server's types, that would be a third of all its code. `BTreeMap` is for what
//! grows with a stream's messages, and for the types in `Options`; `sort_unstable` is for numbers.

mod iter;
mod map;
mod set;
mod slice;
#[cfg(test)]
mod tests;

pub use map::SortedMap;
pub use set::SortedSet;
pub use slice::Sort;
