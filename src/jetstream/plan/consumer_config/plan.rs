//! Decides whether a request creates a consumer or updates the one of that name.

use super::siblings::{check_count, is_counted};
use super::{Setting, check, check_new, check_partition, check_update, fill_threshold};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata;
use crate::jetstream::plan::extensions::{ConsumerExtensions, Extensions};
use crate::model::{ConsumerAction, ConsumerConfig, RetentionPolicy};
use std::sync::Arc;

/// The effect of a request.
#[derive(Clone, Debug)]
pub enum Plan {
    /// Create a consumer. One without a name gets a unique name.
    New(ConsumerConfig),
    /// Update the named consumer.
    Change(String, ConsumerConfig),
}

/// The name that a configuration asks for; empty if the server is to choose one.
pub fn name(config: &ConsumerConfig) -> &str {
    if config.durable_name.is_empty() { &config.name } else { &config.durable_name }
}

/// Validates a configuration against the stream's existing consumers. `is_bound` returns whether a
/// deliver subject has subscriptions.
///
/// # Errors
/// If the configuration is invalid, is not an allowed update, or contradicts `action`.
pub fn plan(
    mut config: ConsumerConfig,
    action: ConsumerAction,
    setting: &Setting<'_>,
    consumers: &[(String, Arc<ConsumerConfig>)],
    is_bound: impl Fn(&str) -> bool,
) -> Result<Plan, ApiError> {
    let name = name(&config).to_owned();
    let (own, others): (Vec<_>, Vec<_>) = consumers.iter().partition(|(other, _)| *other == name);
    let siblings: Vec<&ConsumerConfig> = others.iter().map(|(_, config)| &**config).collect();
    let old = own.first().map(|(_, config)| config);
    if let Some(old) = old {
        // Only `CONSUMER.PAUSE` changes the pause deadline.
        config.pause_until = old.pause_until;
        if config.sourcing && !config.durable_name.is_empty() {
            config.deliver_policy = old.deliver_policy;
            config.opt_start_seq = old.opt_start_seq;
            config.opt_start_time = old.opt_start_time;
        }
    }
    ConsumerExtensions::inherit(&mut config.metadata, old.map(|old| &**old));
    metadata::set_consumer_level(&mut config);
    let mut config = check(config, setting)?;
    ConsumerExtensions::check(&config, old.map(|old| &**old))?;
    ConsumerExtensions::check_effect(&config, old.map(|old| &**old), setting.stream)?;
    let Some(old) = old else {
        if action == ConsumerAction::Update {
            return Err(errors::CONSUMER_DOES_NOT_EXIST);
        }
        check_new(&config, setting, &siblings)?;
        fill_threshold(&mut config);
        return Ok(Plan::New(config));
    };
    if action == ConsumerAction::Create {
        metadata::copy_level(&mut config.metadata, &old.metadata);
        if config != **old {
            return Err(errors::CONSUMER_ALREADY_EXISTS);
        }
    }
    if is_counted(&config) != is_counted(old) {
        check_count(&config, setting, &siblings)?;
    }
    if setting.stream.retention == RetentionPolicy::WorkQueue {
        check_partition(&config, &siblings)?;
    }
    check_update(old, &config, is_bound(&old.deliver_subject))?;
    fill_threshold(&mut config);
    Ok(Plan::Change(name, config))
}
