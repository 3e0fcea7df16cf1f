//! Checks the consumers of an archive, which anybody may have written.
//!
//! Older servers accepted other combinations of options, and their backups must still restore. So
//! only names, subjects and limits are checked.

use super::defaults::ack_pending_limit;
use super::siblings::{is_counted, sourcing_max};
use super::{Setting, check_names, delivery, filters};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::bounds;
use crate::jetstream::plan::stream_config::invalid;
use crate::model::ConsumerConfig;
use crate::wire::subject::{is_valid_publish_subject, is_valid_subject};
use std::sync::Arc;

/// Checks all consumers of a restored stream. Returns, for each, the configuration that must
/// replace its own to keep the limits.
///
/// # Errors
/// If a name or subject is invalid, or the account may not have that many consumers.
pub fn check_restored(
    configs: &[Arc<ConsumerConfig>],
    setting: &Setting<'_>,
) -> Result<Vec<Option<ConsumerConfig>>, ApiError> {
    // The stream's own limit may have been lowered after its consumers were created.
    let max = usize::try_from(setting.account.max_consumers).ok().filter(|max| *max > 0);
    let counted = configs.iter().filter(|config| is_counted(config)).count();
    if max.is_some_and(|max| counted > max)
        || sourcing_max(setting).is_some_and(|max| configs.len() - counted > max)
    {
        return Err(errors::MAXIMUM_CONSUMERS_LIMIT);
    }
    configs.iter().map(|config| check_one(config, setting)).collect()
}

fn check_one(
    config: &ConsumerConfig,
    setting: &Setting<'_>,
) -> Result<Option<ConsumerConfig>, ApiError> {
    check_names(config)?;
    bounds::check_consumer(config)?;
    let to = config.deliver_subject.as_bytes();
    if !to.is_empty() && !is_valid_publish_subject(to) {
        return Err(errors::CONSUMER_INVALID_DELIVER_SUBJECT);
    }
    if !filters(config).all(|filter| is_valid_subject(filter.as_bytes())) {
        return Err(invalid("invalid subject"));
    }
    delivery::check_heartbeat(config)?;
    let limit = ack_pending_limit(config, setting);
    let exceeded = limit.filter(|limit| !(1..=*limit).contains(&config.max_ack_pending));
    Ok(exceeded.map(|max_ack_pending| ConsumerConfig { max_ack_pending, ..config.clone() }))
}
