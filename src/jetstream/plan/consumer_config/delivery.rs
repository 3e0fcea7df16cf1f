//! Validates the options of delivery and acknowledgement.

use super::Setting;
use super::defaults::SOURCE_HEARTBEAT;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::stream_config::invalid;
use crate::model::{AckPolicy, ConsumerConfig, PriorityPolicy, RetentionPolicy, StreamConfig};
use crate::wire::subject::{is_literal, is_valid_subject, subset_match};

const MILLISECOND_NS: i64 = 1_000_000;
/// The maximum length of a priority group's name.
const GROUP_LEN_MAX: usize = 16;

/// Validates the options of acknowledgements.
pub(super) fn check_acknowledgements(config: &ConsumerConfig) -> Result<(), ApiError> {
    if config.backoff.iter().any(|wait| wait.0 < 0) {
        return Err(errors::CONSUMER_BACK_OFF_NEGATIVE);
    }
    if config.ack_wait.0 < 0 {
        return Err(errors::CONSUMER_ACK_WAIT_NEGATIVE);
    }
    if config.ack_policy == AckPolicy::FlowControl {
        check_flow_control(config)?;
    }
    check_backoff(config)
}

/// `backoff` must not have more entries than `max_deliver` allows.
pub(super) fn check_backoff(config: &ConsumerConfig) -> Result<(), ApiError> {
    let waits = i64::try_from(config.backoff.len()).unwrap_or(i64::MAX);
    match config.max_deliver != -1 && waits > config.max_deliver {
        true => Err(errors::CONSUMER_MAX_DELIVER_BACKOFF),
        false => Ok(()),
    }
}

/// Validates `ack_policy: flow_control`, which needs flow control and excludes redelivery.
fn check_flow_control(config: &ConsumerConfig) -> Result<(), ApiError> {
    if config.deliver_subject.is_empty() {
        return Err(errors::CONSUMER_ACK_FC_REQUIRES_PUSH);
    }
    if !config.flow_control {
        return Err(errors::CONSUMER_ACK_FC_REQUIRES_FC);
    }
    if config.idle_heartbeat != SOURCE_HEARTBEAT {
        return Err(invalid("flow control ack policy heartbeat needs to be 1s"));
    }
    if config.max_ack_pending <= 0 {
        return Err(errors::CONSUMER_ACK_FC_REQUIRES_MAX_ACK_PENDING);
    }
    if config.ack_wait.0 != 0 || !config.backoff.is_empty() {
        return Err(errors::CONSUMER_ACK_FC_REQUIRES_NO_ACK_WAIT);
    }
    match config.max_deliver > 0 {
        true => Err(errors::CONSUMER_ACK_FC_REQUIRES_NO_MAX_DELIVER),
        false => Ok(()),
    }
}

/// Validates a push consumer.
pub(super) fn check_push(config: &ConsumerConfig, stream: &StreamConfig) -> Result<(), ApiError> {
    let subject = config.deliver_subject.as_bytes();
    let comes_back = |taken: &String| subset_match(subject, taken.as_bytes());
    if !is_literal(subject) {
        return Err(errors::CONSUMER_DELIVER_TO_WILDCARDS);
    }
    if !is_valid_subject(subject) {
        return Err(errors::CONSUMER_INVALID_DELIVER_SUBJECT);
    }
    if stream.subjects.iter().any(comes_back) {
        return Err(errors::CONSUMER_DELIVER_CYCLE);
    }
    if config.max_waiting != 0 {
        return Err(errors::CONSUMER_PUSH_MAX_WAITING);
    }
    if config.max_ack_pending > 0 && config.ack_policy == AckPolicy::None {
        return Err(errors::CONSUMER_MAX_PENDING_ACK_POLICY_REQUIRED);
    }
    check_heartbeat(config)
}

/// Refuses heartbeats that would keep the timers busy.
pub(super) fn check_heartbeat(config: &ConsumerConfig) -> Result<(), ApiError> {
    match config.idle_heartbeat.0 > 0 && config.idle_heartbeat.0 < 100 * MILLISECOND_NS {
        true => Err(errors::CONSUMER_SMALL_HEARTBEAT),
        false => Ok(()),
    }
}

/// Validates a pull consumer.
pub(super) fn check_pull(config: &ConsumerConfig, setting: &Setting<'_>) -> Result<(), ApiError> {
    let work_queue = setting.stream.retention == RetentionPolicy::WorkQueue;
    if config.ack_policy == AckPolicy::None && work_queue {
        return Err(errors::CONSUMER_PULL_REQUIRES_ACK);
    }
    if config.rate_limit_bps > 0 {
        return Err(errors::CONSUMER_PULL_WITH_RATE_LIMIT);
    }
    if config.idle_heartbeat.0 > 0 {
        return Err(errors::CONSUMER_HB_REQUIRES_PUSH);
    }
    if config.flow_control {
        return Err(errors::CONSUMER_FC_REQUIRES_PUSH);
    }
    if config.max_expires.0 != 0 && config.max_expires.0 < MILLISECOND_NS {
        return Err(errors::CONSUMER_MAX_REQUEST_EXPIRES_TOO_SMALL);
    }
    let limit = setting.server.max_request_batch;
    match limit > 0 && config.max_batch > limit {
        true => Err(errors::consumer_max_request_batch_exceeded(limit)),
        false => Ok(()),
    }
}

/// Checks the server, account and stream limits, and the rules for direct consumers.
pub(super) fn check_limits(config: &ConsumerConfig, setting: &Setting<'_>) -> Result<(), ApiError> {
    let of_stream = &setting.stream.consumer_limits;
    let exceeds = |limit: i64| limit > 0 && config.max_ack_pending > limit;
    for limit in
        [setting.server.max_ack_pending, setting.account.max_ack_pending, of_stream.max_ack_pending]
    {
        if exceeds(limit) {
            return Err(errors::consumer_max_pending_ack_excess(limit));
        }
    }
    let threshold = of_stream.inactive_threshold;
    if threshold.0 > 0 && config.inactive_threshold > threshold {
        let threshold = crate::base::text::go_duration(threshold.to_std());
        return Err(errors::consumer_inactive_threshold_excess(threshold));
    }
    if config.direct && config.deliver_subject.is_empty() {
        return Err(errors::CONSUMER_DIRECT_REQUIRES_PUSH);
    }
    match config.direct && !config.durable_name.is_empty() {
        true => Err(errors::CONSUMER_DIRECT_REQUIRES_EPHEMERAL),
        false => Ok(()),
    }
}

/// Validates `sample_freq`: a non-negative number with an optional percent sign.
pub(super) fn check_sampling(frequency: &str) -> Result<(), ApiError> {
    if frequency.is_empty() {
        return Ok(());
    }
    let number = frequency.strip_suffix('%').unwrap_or(frequency);
    match crate::config::go::parse_int("Atoi", number) {
        Ok(0..) => Ok(()),
        Ok(_) => Err(errors::consumer_invalid_sampling("<nil>")),
        Err(error) => Err(errors::consumer_invalid_sampling(error)),
    }
}

/// Validates priority groups.
pub(super) fn check_groups(config: &ConsumerConfig) -> Result<(), ApiError> {
    let groups = &config.priority_groups;
    if config.priority_policy == PriorityPolicy::None {
        if !groups.is_empty() {
            return Err(errors::CONSUMER_PRIORITY_GROUP_WITH_POLICY_NONE);
        }
        return match config.priority_timeout.0 > 0 {
            true => Err(errors::CONSUMER_PINNED_TTL_WITHOUT_PRIORITY_POLICY_NONE),
            false => Ok(()),
        };
    }
    if !config.deliver_subject.is_empty() {
        return Err(errors::CONSUMER_PUSH_WITH_PRIORITY_GROUP);
    }
    if groups.is_empty() {
        return Err(errors::CONSUMER_PRIORITY_POLICY_WITHOUT_GROUP);
    }
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"/_=-".contains(&b);
    for group in groups {
        if group.is_empty() {
            return Err(errors::CONSUMER_EMPTY_GROUP_NAME);
        }
        if group.len() > GROUP_LEN_MAX || !group.bytes().all(is_allowed) {
            return Err(errors::CONSUMER_INVALID_GROUP_NAME);
        }
    }
    Ok(())
}
