//! The configurations of a session's consumers.

use super::max_ack_pending;
use super::names::{DELIVER, DELIVER_RELEASES, MESSAGES, RELEASE, is_name};
use crate::base::duration::GoDuration;
use crate::config::mqtt::MqttOptions;
use crate::model::{AckPolicy, ConsumerConfig, DeliverPolicy};
use std::time::Duration;

/// The default of `ack_wait`.
const ACK_WAIT: Duration = Duration::from_secs(30);
/// Limit on the sum of a session's `max_ack_pending`: the number of packet identifiers.
pub(super) const UNCONFIRMED_MAX: i64 = 0xffff;
/// Ends the id of the subscription to `a` that belongs to the filter `a/#`.
pub(super) const LEVEL_ABOVE: &str = " fwc";

/// What the options say about new consumers.
pub(super) fn configured(options: &MqttOptions) -> ConsumerConfig {
    let ns =
        |duration: Duration| GoDuration(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX));
    let ack_wait = if options.ack_wait.is_zero() { ACK_WAIT } else { options.ack_wait };
    ConsumerConfig {
        ack_wait: ns(ack_wait),
        max_ack_pending: i64::from(max_ack_pending(options)),
        mem_storage: options.consumer_memory_storage,
        inactive_threshold: ns(options.consumer_inactive_threshold),
        ..ConsumerConfig::default()
    }
}

/// The consumer of the subscription `sid`. `inbox` is the last token of its deliver subject.
pub(super) fn of_messages(
    sid: &str,
    name: &str,
    inbox: &str,
    like: &ConsumerConfig,
) -> ConsumerConfig {
    let subject = sid.strip_suffix(LEVEL_ABOVE).unwrap_or(sid);
    ConsumerConfig {
        durable_name: name.to_owned(),
        deliver_subject: format!("{DELIVER}{inbox}"),
        filter_subject: format!("{}{subject}", MESSAGES.1),
        ..tuned(like)
    }
}

/// The consumer of the subscription `sid` in a record. Clients can write records, and the server
/// creates the consumer with its own rights, so the record does not choose its subjects.
pub(super) fn restored(sid: &str, stored: &ConsumerConfig) -> Option<ConsumerConfig> {
    let (name, inbox) = (&stored.durable_name, stored.deliver_subject.strip_prefix(DELIVER)?);
    (is_name(name) && is_name(inbox)).then(|| of_messages(sid, name, inbox, stored))
}

/// The consumer of PUBRELs for the session with this hash.
pub(super) fn of_releases(hash: &str, like: &ConsumerConfig) -> ConsumerConfig {
    ConsumerConfig {
        durable_name: format!("$MQTT_PUBREL_{hash}"),
        deliver_subject: format!("{DELIVER_RELEASES}{hash}"),
        filter_subject: format!("{RELEASE}{hash}"),
        ..tuned(like)
    }
}

/// Takes from `like` only what options can change.
fn tuned(like: &ConsumerConfig) -> ConsumerConfig {
    ConsumerConfig {
        ack_policy: AckPolicy::Explicit,
        deliver_policy: DeliverPolicy::New,
        ack_wait: like.ack_wait,
        max_ack_pending: like.max_ack_pending.clamp(1, UNCONFIRMED_MAX),
        mem_storage: like.mem_storage,
        inactive_threshold: like.inactive_threshold,
        num_replicas: like.num_replicas,
        ..ConsumerConfig::default()
    }
}
