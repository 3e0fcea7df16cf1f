//! Defaults and checks that need nothing but the configuration itself.

use super::{Setting, invalid};
use crate::base::duration::GoDuration;
use crate::base::text::go_duration;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata;
use crate::model::{DiscardPolicy, PersistMode, RetentionPolicy, StorageType, StreamConfig};
use crate::store::file::layout::is_asset_name;

/// The maximum length of a stream or consumer name, in bytes.
pub const NAME_LEN_MAX: usize = 255;
/// The maximum length of a description, in bytes.
pub const DESCRIPTION_LEN_MAX: usize = 4 * 1024;
const REPLICAS_MAX: i64 = 5;
const SECOND: GoDuration = GoDuration(1_000_000_000);
/// The minimum for `max_age` and the duplicate window.
const SHORTEST: GoDuration = GoDuration(100_000_000);
/// The default duplicate window.
const DUPLICATE_WINDOW: GoDuration = GoDuration(120 * SECOND.0);

/// Validates the name, description and metadata.
pub(super) fn check_names(config: &StreamConfig) -> Result<(), ApiError> {
    if !is_asset_name(&config.name) {
        let text = r"stream name is required and can not contain '.', '*', '>', '\', '/'";
        return Err(invalid(text));
    }
    if config.name.len() > NAME_LEN_MAX {
        let text = format!("stream name is too long, maximum allowed is {NAME_LEN_MAX}");
        return Err(invalid(text));
    }
    if config.description.len() > DESCRIPTION_LEN_MAX {
        let text = "stream description is too long, maximum allowed is";
        return Err(invalid(format_args!("{text} {DESCRIPTION_LEN_MAX}")));
    }
    if metadata::len(&config.metadata) > metadata::LEN_MAX {
        let text = format!("stream metadata exceeds maximum size of {} bytes", metadata::LEN_MAX);
        return Err(invalid(text));
    }
    Ok(())
}

/// Validates the replica count and the limits, and fills in their defaults.
pub(super) fn fill_limits(
    config: &mut StreamConfig,
    setting: &Setting<'_>,
) -> Result<(), ApiError> {
    match config.num_replicas {
        0 => config.num_replicas = 1,
        ..0 => return Err(errors::REPLICAS_COUNT_CANNOT_BE_NEGATIVE),
        1..=REPLICAS_MAX => {}
        _ => return Err(invalid(format_args!("maximum replicas is {REPLICAS_MAX}"))),
    }
    let mut size = i64::from(config.max_msg_size);
    for (limit, name) in [
        (&mut config.max_msgs, "max_msgs"),
        (&mut config.max_msgs_per_subject, "max_msgs_per_subject"),
        (&mut config.max_bytes, "max_bytes"),
        (&mut size, "max_msg_size"),
        (&mut config.max_consumers, "max_consumers"),
    ] {
        if *limit < -1 {
            setting.or_pedantic(&format!("{name} must be set to -1"))?;
        }
        if *limit <= 0 {
            *limit = -1;
        }
    }
    config.max_msg_size = i32::try_from(size).unwrap_or(-1);
    match config.max_age {
        GoDuration(..0) => Err(invalid("max age can not be negative")),
        age if age.0 != 0 && age < SHORTEST => Err(invalid("max age needs to be >= 100ms")),
        _ => Ok(()),
    }
}

/// Sets the duplicate window. Mirrors and streams with sources have none by default.
pub(super) fn fill_duplicate_window(
    config: &mut StreamConfig,
    setting: &Setting<'_>,
) -> Result<(), ApiError> {
    let of_server = setting.server.duplicates;
    let limit = GoDuration(i64::try_from(of_server.as_nanos()).unwrap_or(i64::MAX));
    let (age, window) = (config.max_age, &mut config.duplicate_window);
    if window.0 == 0 && config.mirror.is_none() && config.sources.is_empty() {
        *window = DUPLICATE_WINDOW;
        if limit.0 > 0 && limit < *window {
            setting.or_pedantic("duplicate window limits are higher than current limits")?;
            *window = limit;
        }
        if age.0 != 0 && age < *window {
            setting.or_pedantic("duplicate window cannot be bigger than max age")?;
            *window = age;
        }
    }
    if window.0 < 0 {
        return Err(invalid("duplicates window can not be negative"));
    }
    if age.0 != 0 && *window > age {
        return Err(invalid("duplicates window can not be larger then max age"));
    }
    if limit.0 > 0 && *window > limit {
        let limit = go_duration(of_server);
        let text = format!("duplicates window can not be larger then server limit of {limit}");
        return Err(invalid(text));
    }
    if window.0 > 0 && *window < SHORTEST {
        return Err(invalid("duplicates window needs to be >= 100ms"));
    }
    Ok(())
}

/// Validates features that require or exclude each other.
pub(super) fn check_features(
    config: &mut StreamConfig,
    setting: &Setting<'_>,
) -> Result<(), ApiError> {
    if config.deny_purge && config.allow_rollup_hdrs {
        return Err(invalid("roll-ups require the purge permission"));
    }
    if config.allow_msg_counter {
        check_counter(config)?;
    }
    check_discard_new_per_subject(config)?;
    check_delete_markers(config, setting)?;
    if config.allow_msg_schedules {
        if config.discard == DiscardPolicy::New {
            return Err(invalid("message scheduling cannot use discard new"));
        }
        allow_rollups(config, setting, "message scheduling")?;
    }
    if config.persist_mode == PersistMode::Async {
        check_async(config)?;
    }
    Ok(())
}

fn check_counter(config: &StreamConfig) -> Result<(), ApiError> {
    for (refused, text) in [
        (config.discard == DiscardPolicy::New, "cannot use discard new"),
        (config.allow_msg_ttl, "cannot use message TTLs"),
        (config.allow_msg_schedules, "cannot use message schedules"),
        (config.retention != RetentionPolicy::Limits, "can only use limits retention"),
    ] {
        if refused {
            return Err(invalid(format_args!("counter stream {text}")));
        }
    }
    Ok(())
}

fn check_discard_new_per_subject(config: &StreamConfig) -> Result<(), ApiError> {
    if !config.discard_new_per_subject {
        return Ok(());
    }
    if config.discard != DiscardPolicy::New {
        return Err(invalid("discard new per subject requires discard new policy to be set"));
    }
    if config.max_msgs_per_subject <= 0 {
        return Err(invalid("discard new per subject requires max msgs per subject > 0"));
    }
    Ok(())
}

fn check_delete_markers(config: &mut StreamConfig, setting: &Setting<'_>) -> Result<(), ApiError> {
    let ttl = config.subject_delete_marker_ttl;
    if ttl.0 < 0 {
        return Err(invalid("subject delete marker TTL must not be negative"));
    }
    if ttl.0 == 0 {
        return Ok(());
    }
    if ttl < SECOND {
        return Err(invalid("subject delete marker TTL must be at least 1 second"));
    }
    if !config.allow_msg_ttl && setting.pedantic {
        let text = "subject delete marker cannot be set if message TTLs are disabled";
        return Err(invalid(text));
    }
    config.allow_msg_ttl = true;
    allow_rollups(config, setting, "subject delete marker")
}

/// Turns on rollups for a feature that publishes them.
fn allow_rollups(
    config: &mut StreamConfig,
    setting: &Setting<'_>,
    feature: &str,
) -> Result<(), ApiError> {
    if config.allow_rollup_hdrs {
        return Ok(());
    }
    if setting.pedantic {
        return Err(invalid(format_args!("{feature} cannot be set if roll-ups are disabled")));
    }
    (config.allow_rollup_hdrs, config.deny_purge) = (true, false);
    Ok(())
}

fn check_async(config: &StreamConfig) -> Result<(), ApiError> {
    for (refused, text) in [
        (config.storage != StorageType::File, "only supported on file storage"),
        (config.num_replicas > 1, "not supported on replicated streams"),
        (config.allow_atomic, "not supported with atomic batch publish"),
    ] {
        if refused {
            return Err(invalid(format_args!("async persist mode is {text}")));
        }
    }
    Ok(())
}
