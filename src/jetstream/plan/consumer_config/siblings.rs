//! Checks a new consumer against the stream's other consumers.

use super::{Setting, filters};
use crate::base::limits::MAX_SOURCING_CONSUMERS;
use crate::config::accounts::AccountJetStream;
use crate::ds::overlap::{Steps, SubjectIndex};
use crate::jetstream::common::policy::Policy;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::stream_config::invalid;
use crate::model::{AckPolicy, ConsumerConfig, DeliverPolicy, RetentionPolicy, StreamConfig};

/// The limit of consumers if neither stream nor account sets one.
const DEFAULT_MAX: i64 = 1000;

/// The metadata key of a consumer that looks like a mirror's, but that a client has asked for.
const OF_CLIENT: &str = "_nats.client";

/// The other consumers of a stream.
pub type Siblings<'a> = &'a [&'a ConsumerConfig];

/// Whether a consumer counts towards `max_consumers`: all do but those of mirrors and sources.
pub fn is_counted(config: &ConsumerConfig) -> bool {
    let is_of_stream = (config.direct || config.sourcing)
        && config.flow_control
        && matches!(config.ack_policy, AckPolicy::None | AckPolicy::FlowControl);
    !is_of_stream || config.metadata.contains_key(OF_CLIENT)
}

/// Makes a consumer count towards `max_consumers`, whatever its options are.
pub fn mark_as_clients(config: &mut ConsumerConfig) {
    if config.direct || config.sourcing {
        config.metadata.insert(OF_CLIENT.to_owned(), "true".to_owned());
    }
}

/// The siblings among which a work queue is divided: all but the consumers of mirrors and sources.
fn of_clients<'a>(siblings: Siblings<'a>) -> impl Iterator<Item = &'a ConsumerConfig> {
    siblings.iter().copied().filter(|config| !config.direct && !config.sourcing)
}

/// Whether the checks have to see the other consumers of a stream that has `count` of them.
pub fn needs_siblings(setting: &Setting<'_>, count: usize) -> bool {
    setting.stream.retention == RetentionPolicy::WorkQueue
        || max(setting).is_some_and(|max| count >= max)
}

/// Checks that the stream can take another consumer with this validated configuration.
///
/// # Errors
/// If the limit of consumers is reached, or two consumers of a work queue would overlap.
pub fn check_new(
    config: &ConsumerConfig,
    setting: &Setting<'_>,
    siblings: Siblings<'_>,
) -> Result<(), ApiError> {
    check_count(config, setting, siblings)?;
    if setting.stream.retention != RetentionPolicy::WorkQueue || config.direct || config.sourcing {
        return Ok(());
    }
    if !matches!(config.ack_policy, AckPolicy::Explicit | AckPolicy::FlowControl) {
        return Err(errors::CONSUMER_WQ_REQUIRES_EXPLICIT_ACK);
    }
    if config.deliver_policy != DeliverPolicy::All {
        return Err(errors::CONSUMER_WQ_CONSUMER_NOT_DELIVER_ALL);
    }
    match of_clients(siblings).next().is_some() && filters(config).next().is_none() {
        true => Err(errors::CONSUMER_WQ_MULTIPLE_UNFILTERED),
        false => check_partition(config, siblings),
    }
}

/// Checks that the limits leave room for another consumer.
pub(super) fn check_count(
    config: &ConsumerConfig,
    setting: &Setting<'_>,
    siblings: Siblings<'_>,
) -> Result<(), ApiError> {
    let counted = siblings.iter().filter(|other| is_counted(other)).count();
    let sourcing_max = sourcing_max(setting).filter(|_| !is_counted(config));
    let is_full = max(setting).is_some_and(|max| counted >= max)
        || sourcing_max.is_some_and(|max| siblings.len() - counted >= max);
    match is_full {
        true => Err(errors::MAXIMUM_CONSUMERS_LIMIT),
        false => Ok(()),
    }
}

/// The limit on the consumers of mirrors and sources. An account can ask for any number of them,
/// through sources or a leaf node of its own.
pub(super) fn sourcing_max(setting: &Setting<'_>) -> Option<usize> {
    let max = usize::try_from(setting.account.max_consumers).ok().filter(|max| *max > 0)?;
    Some(max.max(MAX_SOURCING_CONSUMERS))
}

/// Whether the stream or its account sets `max_consumers`.
pub fn is_limited(stream: &StreamConfig, account: &AccountJetStream) -> bool {
    let account = account.tier(stream.num_replicas).unwrap_or(account);
    stream.max_consumers > 0 || account.max_consumers > 0
}

/// The stream's limit of consumers, if it has one.
fn max(setting: &Setting<'_>) -> Option<usize> {
    let of_server = match setting.server.default_max_consumers {
        _ if Policy::of(&setting.stream.name).has_subscribers => -1,
        0 => DEFAULT_MAX,
        max => max,
    };
    let configured = [setting.stream.max_consumers, setting.account.max_consumers];
    let least = configured.into_iter().filter(|max| *max > 0).min();
    usize::try_from(least.unwrap_or(of_server)).ok()
}

/// Every message of a work queue goes to one consumer only.
///
/// # Errors
/// If the filters overlap those of another consumer.
pub fn check_partition(config: &ConsumerConfig, siblings: Siblings<'_>) -> Result<(), ApiError> {
    let takes_all = |other| filters(other).next().is_none();
    let theirs = of_clients(siblings).flat_map(filters);
    let index = SubjectIndex::new(filters(config));
    let is_taken = !takes_all(config) && of_clients(siblings).any(takes_all)
        || index.overlaps_any(theirs, &mut Steps::default()).map_err(invalid)?;
    match is_taken {
        true => Err(errors::CONSUMER_WQ_CONSUMER_NOT_UNIQUE),
        false => Ok(()),
    }
}
