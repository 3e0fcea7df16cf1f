//! Repairs stored configurations that only older servers accepted.

use super::invalid;
use crate::base::limits::MAX_CONFIG_SUBJECT;
use crate::jetstream::errors::{self, ApiError};
use crate::model::StreamConfig;
use crate::wire::subject::is_valid_subject;

/// Repairs settings that older servers accepted: white space around subjects, and mirrors with
/// subjects or their own duplicate detection.
///
/// # Errors
/// When the stream cannot run here as it is.
pub fn repair(config: &mut StreamConfig, clustered: bool) -> Result<(), ApiError> {
    if config.num_replicas > 1 && !clustered {
        return Err(errors::STREAM_REPLICAS_NOT_SUPPORTED);
    }
    if config.mirror.is_some() {
        config.subjects.clear();
        config.duplicate_window.0 = 0;
    }
    // A subject beyond the limit for new ones must not keep the stored messages from their owner.
    for subject in config.subjects.iter_mut().filter(|it| it.len() <= MAX_CONFIG_SUBJECT) {
        if !is_valid_subject(subject.as_bytes()) {
            *subject = subject.trim().to_owned();
        }
        if !is_valid_subject(subject.as_bytes()) {
            return Err(invalid("invalid subject"));
        }
    }
    Ok(())
}
