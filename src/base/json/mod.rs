//! JSON exactly as Go's `encoding/json` writes and reads it, quirks included, for compatibility
//! with upstream's files, requests and responses.

mod any;
mod read;
mod syntax;
mod write;

pub use any::{Any, RAW_VALUE_KEY, parse};
pub use read::{DecodeError, Decoder, Raw, from_slice, from_slice_exactly, parsed_size};
pub use syntax::{Split, SyntaxError, check, elements, fold, members, split_document, text};
pub use write::{Layout, Replacement, compact, encode, encode_within};

/// For `skip_serializing_if`, where Go uses `omitempty`.
pub fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
