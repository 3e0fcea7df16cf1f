//! The extensions of consumers.

use super::{Extensions, unknown};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata::Metadata;
use crate::model::ConsumerConfig;

/// What a consumer's metadata turns on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerExtensions {}

impl Extensions for ConsumerExtensions {
    type Config = ConsumerConfig;
    const NAMES: &[&str] = &[];

    fn metadata(config: &ConsumerConfig) -> &Metadata {
        &config.metadata
    }

    fn set(&mut self, _key: &str, _value: &str, _: &ConsumerConfig) -> Result<(), ApiError> {
        Err(errors::consumer_create(unknown("consumer", &[])))
    }

    fn names(&self) -> Vec<&'static str> {
        Vec::new()
    }
}
