//! Validates a consumer's configuration and fills in its defaults.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | the checks in their order |
//! | `defaults.rs` | default values |
//! | `delivery.rs` | pushing, pulling, acknowledgements and groups |
//! | `start.rs` | filters and where a consumer begins |
//! | `siblings.rs` | conflicts with the stream's other consumers |
//! | `plan.rs` | whether a request creates or updates a consumer |
//! | `restored.rs` | consumers that come out of an archive |
//! | `update.rs` | the fields that an update may change |
//!
//! As with streams, nothing here looks at a running consumer, and the order of the checks is
//! upstream's.

mod defaults;
mod delivery;
mod plan;
mod restored;
mod siblings;
mod start;
#[cfg(test)]
mod tests;
mod update;

use super::bounds;
use super::stream_config::{DESCRIPTION_LEN_MAX, invalid};
use crate::config::accounts::AccountJetStream;
use crate::config::jetstream::JetStreamLimits;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata;
use crate::model::{ConsumerConfig, RetentionPolicy, StreamConfig};
use crate::store::file::layout::is_asset_name;
pub use defaults::fill;
use defaults::fill_threshold;
pub use plan::{Plan, name, plan};
pub use restored::check_restored;
pub use siblings::{Siblings, is_counted, is_limited, mark_as_clients, needs_siblings};
use siblings::{check_new, check_partition};
use update::check_update;

/// The stream and the limits that a configuration is checked against.
#[derive(Clone, Copy, Debug)]
pub struct Setting<'a> {
    /// The stream that is read.
    pub stream: &'a StreamConfig,
    /// Limits of the server.
    pub server: &'a JetStreamLimits,
    /// Limits of the account.
    pub account: &'a AccountJetStream,
    /// Refuse invalid values instead of correcting them.
    pub pedantic: bool,
}

impl Setting<'_> {
    /// Allows a value to be corrected, or fails in pedantic mode.
    fn or_pedantic(&self, text: &str) -> Result<(), ApiError> {
        if self.pedantic { Err(errors::pedantic(text)) } else { Ok(()) }
    }
}

/// Validates a configuration and returns it with its defaults.
///
/// # Errors
/// If the configuration is invalid.
pub fn check(
    mut config: ConsumerConfig,
    setting: &Setting<'_>,
) -> Result<ConsumerConfig, ApiError> {
    fill(&mut config, setting)?;
    check_names(&config)?;
    bounds::check_consumer(&config)?;
    check_replicas(&config, setting.stream)?;
    delivery::check_acknowledgements(&config)?;
    if config.description.len() > DESCRIPTION_LEN_MAX {
        return Err(errors::consumer_description_too_long(DESCRIPTION_LEN_MAX));
    }
    if config.deliver_subject.is_empty() {
        delivery::check_pull(&config, setting)?;
    } else {
        delivery::check_push(&config, setting.stream)?;
    }
    delivery::check_limits(&config, setting)?;
    start::check_filters(&config)?;
    start::check(&config)?;
    delivery::check_sampling(&config.sample_freq)?;
    if config.flow_control && config.idle_heartbeat.0 == 0 {
        return Err(errors::CONSUMER_WITH_FLOW_CONTROL_NEEDS_HEARTBEATS);
    }
    if !config.durable_name.is_empty() && !config.name.is_empty() && !is_one_name(&config) {
        return Err(errors::CONSUMER_CREATE_DURABLE_AND_NAME_MISMATCH);
    }
    if metadata::len(&config.metadata) > metadata::LEN_MAX {
        let limit = format!("{}KB", metadata::LEN_MAX / 1024);
        return Err(errors::consumer_metadata_length(limit));
    }
    delivery::check_groups(&config)?;
    Ok(config)
}

fn is_one_name(config: &ConsumerConfig) -> bool {
    config.name == config.durable_name
}

fn check_names(config: &ConsumerConfig) -> Result<(), ApiError> {
    for (name, what) in [(&config.name, "name"), (&config.durable_name, "durable name")] {
        if !name.is_empty() && !is_asset_name(name) {
            let text = r"can not contain '.', '*', '>', '\', '/'";
            return Err(invalid(format_args!("consumer {what} {text}")));
        }
    }
    Ok(())
}

/// With interest or work queue retention, every stream replica must know whether a message is still
/// needed, so a consumer must have as many replicas as its stream.
fn check_replicas(config: &ConsumerConfig, stream: &StreamConfig) -> Result<(), ApiError> {
    let replicas = config.num_replicas;
    if replicas > stream.num_replicas {
        return Err(errors::CONSUMER_REPLICAS_EXCEEDS_STREAM);
    }
    if replicas < 0 {
        return Err(errors::REPLICAS_COUNT_CANNOT_BE_NEGATIVE);
    }
    let differs = replicas != 0 && replicas != stream.num_replicas;
    match differs && stream.retention != RetentionPolicy::Limits {
        true => Err(errors::CONSUMER_REPLICAS_SHOULD_MATCH_STREAM),
        false => Ok(()),
    }
}

/// A consumer's filter subjects; without any, it gets all messages.
pub fn filters(config: &ConsumerConfig) -> impl Iterator<Item = &String> {
    let single = Some(&config.filter_subject).filter(|filter| !filter.is_empty());
    config.filter_subjects.iter().chain(single)
}

/// A consumer's filters; `>` if it has none.
pub fn filters_or_all(config: &ConsumerConfig) -> impl Iterator<Item = &[u8]> {
    let all = filters(config).next().is_none().then_some(&b">"[..]);
    filters(config).map(String::as_bytes).chain(all)
}
