//! The extensions of streams.

use super::{Extensions, PREFIX, unknown};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata::Metadata;
use crate::model::{Rate, StreamConfig};

const RATE: &str = "rate";
const RATE_KEYS: [&str; 3] = ["rate.msgs", "rate.bytes", "rate.burst"];

/// What a stream's metadata turns on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamExtensions {
    /// What may be published to it. One wrong key turns it off whole.
    pub rate: Option<Rate>,
}

impl Extensions for StreamExtensions {
    type Config = StreamConfig;
    const NAMES: &[&str] = &[RATE];

    fn metadata(config: &StreamConfig) -> &Metadata {
        &config.metadata
    }

    fn set(&mut self, key: &str, _value: &str, config: &StreamConfig) -> Result<(), ApiError> {
        if !RATE_KEYS.contains(&key) {
            return Err(errors::stream_invalid_config(unknown("stream", &RATE_KEYS)));
        }
        // The keys of a rate depend on each other.
        let keys = RATE_KEYS.map(|key| format!("{PREFIX}{key}"));
        let fields = keys.iter().filter_map(|key| Some((&**key, &**config.metadata.get(&**key)?)));
        match Rate::read(Rate::PREFIX, fields) {
            Ok(rate) => self.rate = rate,
            Err(e) if e.key.ends_with(key) => return Err(errors::stream_invalid_config(e.problem)),
            Err(_) => {}
        }
        Ok(())
    }

    fn names(&self) -> Vec<&'static str> {
        Vec::from_iter(self.rate.map(|_| RATE))
    }
}
