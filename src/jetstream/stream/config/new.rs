//! Checks that apply only to a new stream.

use super::limits::{check_capacity, check_first_seq, check_max_bytes, check_streams};
use super::subjects::check_overlap;
use super::{Setting, check, invalid};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata;
use crate::model::StreamConfig;

/// The effect of a request to create a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Creation {
    /// Create a stream with this configuration.
    New(Box<StreamConfig>),
    /// The stream exists with the same configuration.
    Same,
}

/// Validates a request to create a stream.
///
/// # Errors
/// If the configuration is invalid, or conflicts with existing streams.
pub fn check_new(mut config: StreamConfig, setting: &Setting<'_>) -> Result<Creation, ApiError> {
    if config.name.contains(['\\', '/']) {
        return Err(errors::STREAM_NAME_CONTAINS_PATH_SEPARATORS);
    }
    if config.sealed {
        return Err(invalid("stream configuration for create can not be sealed"));
    }
    if config.mirror_direct && config.mirror.is_none() {
        return Err(invalid("stream has no mirror but does have mirror direct"));
    }
    check_first_seq(&config)?;
    metadata::set_stream_level(&mut config);
    if setting.clustered {
        // In a cluster, upstream reports the limit of one stream before that of the account.
        check_max_bytes(&config, setting.account)?;
    }
    check_streams(&config, setting)?;
    check_capacity(&config, None, setting)?;
    let mut config = check(config, setting)?;
    if config.num_replicas > 1 && !setting.clustered {
        return Err(errors::STREAM_REPLICAS_NOT_SUPPORTED);
    }
    if let Some(existing) = setting.stream(&config.name) {
        metadata::copy_level(&mut config.metadata, &existing.metadata);
        return match config == *existing {
            true => Ok(Creation::Same),
            false => Err(errors::STREAM_NAME_EXIST),
        };
    }
    check_overlap(&config, setting.streams)?;
    Ok(Creation::New(Box::new(config)))
}
