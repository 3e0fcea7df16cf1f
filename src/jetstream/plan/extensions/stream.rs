//! The extensions of streams.

use super::{Extensions, unknown};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata::Metadata;
use crate::model::StreamConfig;

/// What a stream's metadata turns on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamExtensions {}

impl Extensions for StreamExtensions {
    type Config = StreamConfig;
    const NAMES: &[&str] = &[];

    fn metadata(config: &StreamConfig) -> &Metadata {
        &config.metadata
    }

    fn set(&mut self, _key: &str, _value: &str, _: &StreamConfig) -> Result<(), ApiError> {
        Err(errors::stream_invalid_config(unknown("stream", &[])))
    }

    fn names(&self) -> Vec<&'static str> {
        Vec::new()
    }
}
