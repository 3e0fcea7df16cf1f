//! Checks that apply only to a new stream.

use super::limits::{check_capacity, check_first_seq, check_max_bytes, check_streams};
use super::subjects::check_overlap;
use super::{Setting, check, invalid};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata;
use crate::jetstream::plan::extensions::{Extensions, StreamExtensions};
use crate::model::StreamConfig;

/// The effect of a request to create a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Creation {
    /// Create a stream with this configuration.
    New(Box<StreamConfig>),
    /// The stream exists with the same configuration.
    Same,
}

/// Validates a client's request to create a stream.
///
/// # Errors
/// As [`check_new`], and if an extension cannot be used.
pub fn check_create(mut config: StreamConfig, setting: &Setting<'_>) -> Result<Creation, ApiError> {
    StreamExtensions::inherit(&mut config.metadata, setting.stream(&config.name));
    let creation = check_new(config, setting)?;
    if let Creation::New(config) = &creation {
        StreamExtensions::check(config, None)?;
    }
    Ok(creation)
}

/// Validates a stream that is new to the account: created, restored or adopted.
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
    let fits =
        check_streams(&config, setting).and_then(|()| check_capacity(&config, None, setting));
    let (existing, mut checked) = (setting.stream(&config.name), check(config, setting));
    if let (Some(existing), Ok(config)) = (existing, &mut checked) {
        metadata::copy_level(&mut config.metadata, &existing.metadata);
        metadata::copy_predecessors(&mut config.metadata, &existing.metadata);
        // A repeat creates nothing, so it needs no room.
        if *config == *existing {
            return Ok(Creation::Same);
        }
    }
    let config = fits.and(checked)?;
    if config.num_replicas > 1 && !setting.clustered {
        return Err(errors::STREAM_REPLICAS_NOT_SUPPORTED);
    }
    if existing.is_some() {
        return Err(errors::STREAM_NAME_EXIST);
    }
    check_overlap(&config, setting.streams)?;
    Ok(Creation::New(Box::new(config)))
}

/// The configuration for a stream that is to be restored.
///
/// # Errors
/// If the configuration is invalid here, or the stream exists.
pub fn check_restore(
    mut config: StreamConfig,
    setting: &Setting<'_>,
) -> Result<StreamConfig, ApiError> {
    // A new stream cannot be sealed, but backups of sealed ones exist.
    let sealed = std::mem::take(&mut config.sealed);
    let before = config.metadata.clone();
    match check_new(config, setting) {
        Ok(Creation::New(mut config)) => {
            metadata::restore_level(&mut config.metadata, &before).map_err(invalid)?;
            metadata::copy_predecessors(&mut config.metadata, &before);
            Ok(StreamConfig { sealed, ..*config })
        }
        Err(error) if error != errors::STREAM_NAME_EXIST => Err(error),
        Ok(Creation::Same) | Err(_) => Err(errors::STREAM_NAME_EXIST_RESTORE_FAILED),
    }
}
