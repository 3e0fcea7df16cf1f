//! Checks a new consumer against the stream's other consumers.

use super::{Setting, filters};
use crate::jetstream::errors::{self, ApiError};
use crate::model::{AckPolicy, ConsumerConfig, DeliverPolicy, RetentionPolicy};
use crate::wire::subject::collide;

/// The limit of consumers if neither stream nor account sets one.
const DEFAULT_MAX: i64 = 1000;

/// The other consumers of a stream.
pub type Siblings<'a> = &'a [&'a ConsumerConfig];

/// The siblings that count towards limits: all but the consumers of mirrors and sources.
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
    let count = of_clients(siblings).count();
    if max(setting).is_some_and(|max| count >= max) {
        return Err(errors::MAXIMUM_CONSUMERS_LIMIT);
    }
    if setting.stream.retention != RetentionPolicy::WorkQueue || config.direct || config.sourcing {
        return Ok(());
    }
    if !matches!(config.ack_policy, AckPolicy::Explicit | AckPolicy::FlowControl) {
        return Err(errors::CONSUMER_WQ_REQUIRES_EXPLICIT_ACK);
    }
    if config.deliver_policy != DeliverPolicy::All {
        return Err(errors::CONSUMER_WQ_CONSUMER_NOT_DELIVER_ALL);
    }
    match count > 0 && filters(config).next().is_none() {
        true => Err(errors::CONSUMER_WQ_MULTIPLE_UNFILTERED),
        false => check_partition(config, siblings),
    }
}

/// The stream's limit of consumers, if it has one.
fn max(setting: &Setting<'_>) -> Option<usize> {
    let of_server = match setting.server.default_max_consumers {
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
    let taken = |filter: &String| {
        of_clients(siblings).any(|other| {
            let mut theirs = filters(other).peekable();
            theirs.peek().is_none()
                || theirs.any(|other| collide(filter.as_bytes(), other.as_bytes()))
        })
    };
    match filters(config).any(taken) {
        true => Err(errors::CONSUMER_WQ_CONSUMER_NOT_UNIQUE),
        false => Ok(()),
    }
}
