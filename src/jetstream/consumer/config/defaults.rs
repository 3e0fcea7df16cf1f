//! Defaults of a consumer's configuration.

use super::Setting;
use crate::base::duration::GoDuration;
use crate::jetstream::errors::ApiError;
use crate::model::{AckPolicy, ConsumerConfig, PriorityPolicy};

/// The default limit on waiting pull requests.
const MAX_WAITING: i64 = 512;
/// The default limit on unacked messages.
const MAX_ACK_PENDING: i64 = 1000;
/// The default ack wait.
const ACK_WAIT: GoDuration = GoDuration(30_000_000_000);
/// How long a client stays pinned without pulling.
const PINNED_TTL: GoDuration = GoDuration(120_000_000_000);
/// How long a consumer stays without interest if it is not durable.
const INACTIVE_THRESHOLD: GoDuration = GoDuration(5_000_000_000);
/// The heartbeat interval of the consumers of mirrors and sources.
pub(super) const SOURCE_HEARTBEAT: GoDuration = GoDuration(1_000_000_000);

/// Fills in the defaults.
///
/// # Errors
/// In pedantic mode, if a value would have to be corrected.
pub fn fill(config: &mut ConsumerConfig, setting: &Setting<'_>) -> Result<(), ApiError> {
    normalize(config, setting)?;
    let pulls = config.deliver_subject.is_empty();
    if pulls && config.max_waiting == 0 {
        config.max_waiting = MAX_WAITING;
    }
    let acknowledges = matches!(config.ack_policy, AckPolicy::Explicit | AckPolicy::All);
    if config.ack_wait.0 == 0 && acknowledges {
        config.ack_wait = ACK_WAIT;
    }
    if let Some(first) = config.backoff.first().copied() {
        if config.ack_wait != first {
            setting.or_pedantic("first backoff value has to equal batch AckWait")?;
        }
        config.ack_wait = first;
    }
    let of_stream = &setting.stream.consumer_limits;
    if config.max_ack_pending == 0 {
        if of_stream.max_ack_pending > 0 {
            let text = "max_ack_pending must be set if it's configured in stream limits";
            setting.or_pedantic(text)?;
        }
        config.max_ack_pending = of_stream.max_ack_pending;
    }
    if config.inactive_threshold.0 == 0 {
        if of_stream.inactive_threshold.0 > 0 {
            let text = "inactive_threshold must be set if it's configured in stream limits";
            setting.or_pedantic(text)?;
        }
        config.inactive_threshold = of_stream.inactive_threshold;
    }
    if config.max_ack_pending == 0 && config.ack_policy != AckPolicy::None {
        let limits = [setting.server.max_ack_pending, setting.account.max_ack_pending];
        let limits = limits.into_iter().filter(|limit| *limit > 0);
        config.max_ack_pending = limits.fold(MAX_ACK_PENDING, i64::min);
    }
    if config.max_ack_pending < 0
        && let Some(limit) = ack_pending_limit(config, setting)
    {
        setting.or_pedantic("max_ack_pending can not be unlimited if a limit is configured")?;
        config.max_ack_pending = limit;
    }
    if pulls && config.max_batch == 0 && setting.server.max_request_batch > 0 {
        setting.or_pedantic("max_request_batch must be set if it's JetStream limits are set")?;
        config.max_batch = setting.server.max_request_batch;
    }
    if config.priority_policy == PriorityPolicy::PinnedClient && config.priority_timeout.0 == 0 {
        config.priority_timeout = PINNED_TTL;
    }
    if config.ack_policy == AckPolicy::FlowControl && !setting.pedantic {
        config.flow_control = true;
        config.idle_heartbeat = SOURCE_HEARTBEAT;
    }
    Ok(())
}

/// The lowest limit on the consumer's unacknowledged messages, if it can have any.
pub(super) fn ack_pending_limit(config: &ConsumerConfig, setting: &Setting<'_>) -> Option<i64> {
    let of_stream = setting.stream.consumer_limits.max_ack_pending;
    let limits = [setting.server.max_ack_pending, setting.account.max_ack_pending, of_stream];
    limits.into_iter().filter(|limit| *limit > 0 && config.ack_policy != AckPolicy::None).min()
}

/// Normalizes negative values, which mean either the default or no limit.
fn normalize(config: &mut ConsumerConfig, setting: &Setting<'_>) -> Result<(), ApiError> {
    if config.max_deliver < -1 {
        setting.or_pedantic("max_deliver must be set to -1")?;
    }
    if config.max_deliver <= 0 {
        config.max_deliver = -1;
    }
    for (value, text, least) in [
        (&mut config.max_waiting, "max_waiting must not be negative", 0),
        (&mut config.max_ack_pending, "max_ack_pending must be set to -1", -1),
        (&mut config.max_batch, "max_batch must not be negative", 0),
        (&mut config.max_expires.0, "max_expires must not be negative", 0),
        (&mut config.max_bytes, "max_bytes must not be negative", 0),
        (&mut config.idle_heartbeat.0, "idle_heartbeat must not be negative", 0),
        (&mut config.inactive_threshold.0, "inactive_threshold must not be negative", 0),
        (&mut config.priority_timeout.0, "priority_timeout must not be negative", 0),
    ] {
        if *value < least {
            setting.or_pedantic(text)?;
            *value = least;
        }
    }
    Ok(())
}

/// Gives an ephemeral consumer the default inactivity threshold.
pub fn fill_threshold(config: &mut ConsumerConfig) {
    if config.durable_name.is_empty() && config.inactive_threshold.0 <= 0 {
        config.inactive_threshold = INACTIVE_THRESHOLD;
    }
}
