//! The extensions of streams.

use super::{Extensions, OFF, PREFIX, unknown};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata::Metadata;
use crate::model::{Rate, StreamConfig};

const RATE: &str = "rate";
const RATE_KEYS: [&str; 3] = ["rate.msgs", "rate.bytes", "rate.burst"];
/// A server that lists it confirms the reads of its followers, unless a stream has this key.
pub const READS: &str = "reads";
const LOCAL: &str = "local";
/// The one key whose value `off` stays, since backups are on without it.
pub(super) const BACKUP: &str = "backup";
/// The value that removes that key.
pub(super) const ON: &str = "on";

/// What a stream's metadata turns on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamExtensions {
    /// What may be published to it. One wrong key turns it off whole.
    pub rate: Option<Rate>,
    /// Whether a replica answers reads without asking the others.
    pub reads_locally: bool,
}

impl StreamExtensions {
    /// [`StreamExtensions::reads_locally`], without reading the other keys.
    pub fn has_local_reads(config: &StreamConfig) -> bool {
        config.metadata.get("ext.reads").is_some_and(|value| value == LOCAL)
    }

    /// Whether backups leave the stream out.
    pub fn skips_backup(config: &StreamConfig) -> bool {
        config.metadata.get("ext.backup").is_some_and(|value| value == OFF)
    }
}

impl Extensions for StreamExtensions {
    type Config = StreamConfig;
    const NAMES: &[&str] = &[RATE, READS];
    const KEYS: &[&str] = &[RATE_KEYS[0], RATE_KEYS[1], RATE_KEYS[2], READS, BACKUP];

    fn metadata(config: &StreamConfig) -> &Metadata {
        &config.metadata
    }

    fn set(&mut self, key: &str, value: &str, config: &StreamConfig) -> Result<(), ApiError> {
        if key == READS {
            self.reads_locally = value == LOCAL;
            let problem = "must be \"local\" or \"off\"; without this key, reads see all that was acknowledged";
            return self
                .reads_locally
                .then_some(())
                .ok_or_else(|| errors::stream_invalid_config(problem));
        }
        if key == BACKUP {
            let refusal = || errors::stream_invalid_config("must be \"off\" or \"on\"");
            return [OFF, ON].contains(&value).then_some(()).ok_or_else(refusal);
        }
        if !RATE_KEYS.contains(&key) {
            return Err(errors::stream_invalid_config(unknown("stream", Self::KEYS)));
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
        self.rate.map(|_| RATE).into_iter().chain(self.reads_locally.then_some(READS)).collect()
    }
}
