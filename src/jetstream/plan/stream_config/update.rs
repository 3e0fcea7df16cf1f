//! The fields of a stream's configuration that an update may change.

use super::limits::{check_capacity, check_first_seq};
use super::subjects::check_overlap;
use super::{Setting, check, invalid};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::extensions::{Extensions, StreamExtensions};
use crate::model::{ConsumerConfig, DiscardPolicy, RetentionPolicy, StreamConfig};

/// Validates an update and returns the new configuration.
///
/// # Errors
/// If the configuration is invalid, or changes a fixed field.
pub fn check_update(
    old: &StreamConfig,
    mut new: StreamConfig,
    setting: &Setting<'_>,
) -> Result<StreamConfig, ApiError> {
    StreamExtensions::inherit(&mut new.metadata, Some(old));
    let mut new = check(new, setting)?;
    if new.name != old.name {
        return Err(invalid("stream configuration name must match original"));
    }
    if new.num_replicas > 1 && !setting.clustered {
        return Err(errors::STREAM_REPLICAS_NOT_SUPPORTED);
    }
    let from_or_to = |policy| (new.retention == policy) != (old.retention == policy);
    let update = "stream configuration update can not";
    for (refused, text) in [
        (new.storage != old.storage, "change storage type"),
        (from_or_to(RetentionPolicy::WorkQueue), "change retention policy to/from workqueue"),
        (old.sealed && !new.sealed, "unseal a sealed stream"),
        (old.deny_delete && !new.deny_delete, "cancel deny message deletes"),
        (old.deny_purge && !new.deny_purge, "cancel deny purge"),
    ] {
        if refused {
            return Err(invalid(format_args!("{update} {text}")));
        }
    }
    // Removing `mirror` is allowed: it promotes the mirror to an ordinary stream.
    if new.mirror.is_some() && new.mirror != old.mirror {
        return Err(errors::STREAM_MIRROR_NOT_UPDATABLE);
    }
    if old.allow_msg_ttl && !new.allow_msg_ttl {
        return Err(invalid("message TTL status can not be disabled"));
    }
    if new.allow_msg_counter != old.allow_msg_counter {
        return Err(invalid(format_args!("{update} change message counter setting")));
    }
    if old.allow_msg_schedules && !new.allow_msg_schedules {
        return Err(invalid("message schedules can not be disabled"));
    }
    if new.persist_mode != old.persist_mode {
        return Err(invalid(format_args!("{update} change persist mode")));
    }
    if new.sealed {
        seal(&mut new);
    }
    StreamExtensions::check(&new, Some(old))?;
    check_first_seq(&new)?;
    check_capacity(&new, Some(old), setting)?;
    check_overlap(&new, setting.streams)?;
    Ok(new)
}

/// Sets the options that sealing implies.
fn seal(config: &mut StreamConfig) {
    config.max_age.0 = 0;
    config.discard = DiscardPolicy::New;
    (config.deny_delete, config.deny_purge) = (true, true);
    config.allow_rollup_hdrs = false;
}

/// Checks new `consumer_limits` against the existing consumers.
///
/// # Errors
/// Names the consumers that exceed the limits.
pub fn check_consumers<'a>(
    old: &StreamConfig,
    new: &StreamConfig,
    consumers: impl Iterator<Item = (&'a str, &'a ConsumerConfig)>,
) -> Result<(), ApiError> {
    let (old, new) = (&old.consumer_limits, &new.consumer_limits);
    if old == new {
        return Ok(());
    }
    let exceeds = |config: &ConsumerConfig| {
        (new.inactive_threshold.0 > 0 && config.inactive_threshold > new.inactive_threshold)
            || (new.max_ack_pending > 0 && config.max_ack_pending > new.max_ack_pending)
    };
    let exceeding: Vec<_> =
        consumers.filter(|(_, config)| exceeds(config)).map(|(name, _)| name).collect();
    if exceeding.is_empty() {
        return Ok(());
    }
    let names = exceeding.join(", ");
    Err(errors::stream_update(format_args!("change to limits violates consumers: {names}")))
}
