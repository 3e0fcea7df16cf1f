//! JSON exactly as Go's `encoding/json` writes and reads it, quirks included, for compatibility
//! with upstream's files, requests and responses.

mod any;
mod read;
mod write;

pub use any::{Any, RAW_VALUE_KEY, parse};
pub use read::{from_slice, from_slice_exactly, from_value, parsed_size};
pub use write::{Layout, Replacement, compact, encode, encode_within};

/// For `skip_serializing_if`, where Go uses `omitempty`.
pub fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
