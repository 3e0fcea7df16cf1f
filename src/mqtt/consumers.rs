//! The consumers of sessions: their configurations, and the requests that create and delete them.

use super::api::{Api, Nothing, RequestError, kind, unless};
use super::max_ack_pending;
use super::names::{DELIVER, DELIVER_RELEASES, MESSAGES, RELEASE, is_name};
use super::session::subs::Filter;
use super::session::table::Sessions;
use crate::base::duration::GoDuration;
use crate::base::limits::{MQTT_DISCARDS_MAX, MQTT_SUBJECT_MAX};
use crate::config::mqtt::MqttOptions;
use crate::model::api::{CreateConsumerRequest, errors};
use crate::model::{AckPolicy, ConsumerConfig, DeliverPolicy};
use serde::{Deserialize, Serialize, Serializer};
use std::sync::Arc;
use std::time::Duration;

/// The default of `ack_wait`.
const ACK_WAIT: Duration = Duration::from_secs(30);
const CREATE: &str = "CONSUMER.DURABLE.CREATE";
pub(super) const DELETE: &str = "CONSUMER.DELETE";
/// How often a consumer that no session has is deleted at most, and the pause before each try.
const DISCARDS: (usize, Duration) = (120, Duration::from_secs(5));
/// The number of packet identifiers.
const UNCONFIRMED_MAX: i64 = 0xffff;
/// Ends the id of the subscription to `a` that belongs to the filter `a/#`.
pub(super) const LEVEL_ABOVE: &str = " fwc";

/// What a session keeps of a consumer's configuration, in a quarter of the memory.
#[derive(Clone, Debug)]
pub(super) struct Durable {
    pub(super) durable_name: Arc<str>,
    pub(super) deliver_subject: Box<str>,
    pub(super) filter_subject: Box<str>,
    ack_wait: GoDuration,
    pub(super) max_ack_pending: i64,
    pub(super) mem_storage: bool,
    pub(super) inactive_threshold: GoDuration,
    num_replicas: i64,
}

impl Durable {
    /// One without subjects. Takes from `like` only what options can change.
    fn new(durable_name: &str, like: &ConsumerConfig) -> Self {
        Self {
            durable_name: durable_name.into(),
            deliver_subject: Box::default(),
            filter_subject: Box::default(),
            ack_wait: like.ack_wait,
            max_ack_pending: like.max_ack_pending.clamp(1, UNCONFIRMED_MAX),
            mem_storage: like.mem_storage,
            inactive_threshold: like.inactive_threshold,
            num_replicas: like.num_replicas,
        }
    }

    /// The bytes of its name and subjects.
    pub(super) fn text_len(&self) -> usize {
        self.durable_name.len() + self.deliver_subject.len() + self.filter_subject.len()
    }

    /// The whole configuration, for JetStream and for the session's record.
    pub(super) fn full(&self) -> ConsumerConfig {
        ConsumerConfig {
            durable_name: self.durable_name.to_string(),
            deliver_subject: self.deliver_subject.to_string(),
            filter_subject: self.filter_subject.to_string(),
            ack_policy: AckPolicy::Explicit,
            deliver_policy: DeliverPolicy::New,
            ack_wait: self.ack_wait,
            max_ack_pending: self.max_ack_pending,
            mem_storage: self.mem_storage,
            inactive_threshold: self.inactive_threshold,
            num_replicas: self.num_replicas,
            ..ConsumerConfig::default()
        }
    }
}

impl Serialize for Durable {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.full().serialize(to)
    }
}

/// What is read of a consumer's configuration in a record.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Recorded {
    durable_name: String,
    deliver_subject: String,
    ack_wait: GoDuration,
    max_ack_pending: i64,
    mem_storage: bool,
    inactive_threshold: GoDuration,
    num_replicas: i64,
}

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
pub(super) fn of_messages(sid: &str, name: &str, inbox: &str, like: &ConsumerConfig) -> Durable {
    let subject = sid.strip_suffix(LEVEL_ABOVE).unwrap_or(sid);
    Durable {
        deliver_subject: format!("{DELIVER}{inbox}").into(),
        filter_subject: format!("{}{subject}", MESSAGES.1).into(),
        ..Durable::new(name, like)
    }
}

/// The consumer of the subscription `sid` in a record, and the id to keep it under. Clients can
/// write records, and the server creates the consumer with its own rights, so the record does not
/// choose its subjects.
pub(super) fn restored(sid: String, stored: &Recorded) -> Option<(String, Box<Durable>)> {
    let (name, inbox) = (&stored.durable_name, stored.deliver_subject.strip_prefix(DELIVER)?);
    if !is_name(name) || !is_name(inbox) {
        return None;
    }
    // No subscription has a longer id. Its consumer stays, to be deleted with the session.
    let fits = sid.len() <= MQTT_SUBJECT_MAX + LEVEL_ABOVE.len();
    let sid = if fits { sid } else { format!("{name} unused") };
    let like = ConsumerConfig {
        ack_wait: stored.ack_wait,
        max_ack_pending: stored.max_ack_pending,
        mem_storage: stored.mem_storage,
        inactive_threshold: stored.inactive_threshold,
        num_replicas: stored.num_replicas,
        ..ConsumerConfig::default()
    };
    let config = Box::new(of_messages(&sid, name, inbox, &like));
    Some((sid, config))
}

/// The consumer of PUBRELs for the session with this hash.
pub(super) fn of_releases(hash: &str, like: &ConsumerConfig) -> Durable {
    Durable {
        deliver_subject: format!("{DELIVER_RELEASES}{hash}").into(),
        filter_subject: format!("{RELEASE}{hash}").into(),
        ..Durable::new(&format!("$MQTT_PUBREL_{hash}"), like)
    }
}

/// The consumer of a shared subscription. Its members limit what is pending, by their windows.
pub(super) fn of_share(group: &str, filter: &Filter, like: &ConsumerConfig) -> ConsumerConfig {
    let stored = |(subject, _): (&str, String)| format!("{}{subject}", MESSAGES.1);
    ConsumerConfig {
        filter_subjects: filter.parts().into_iter().map(stored).collect(),
        max_ack_pending: -1,
        max_waiting: UNCONFIRMED_MAX,
        ..Durable::new(group, like).full()
    }
}

pub(super) async fn create(
    api: &Api,
    stream: &str,
    config: &ConsumerConfig,
) -> Result<(), RequestError> {
    let new = CreateConsumerRequest::new(stream, config.clone());
    let names = [stream, &config.durable_name];
    let _permit = api.creations.acquire().await;
    api.request::<Nothing>(kind::CREATE_CONSUMER, CREATE, &names, &new).await.map(drop)
}

/// Creates a consumer without waiting for the answer.
pub(super) fn create_only(api: &Api, stream: &str, config: &ConsumerConfig) {
    let new = CreateConsumerRequest::new(stream, config.clone());
    api.request_only(CREATE, &[stream, &config.durable_name], &new);
}

/// Deletes a consumer if it is there.
pub(super) async fn delete(api: &Api, stream: &str, name: &str) -> Result<(), RequestError> {
    let (kind, names) = (kind::DELETE_CONSUMER, &[stream, name]);
    // The consumers of single subscriptions have random names.
    let deleted = match name.starts_with("$MQTT_") {
        true => api.delete_by_name(kind, DELETE, names, &()).await,
        false => api.request::<Nothing>(kind, DELETE, names, &()).await.map(drop),
    };
    unless(deleted, &errors::CONSUMER_NOT_FOUND).map(drop)
}

/// Deletes a consumer of messages in the background, after its creation or deletion got no answer.
/// No session has it, so it would keep its topic's messages for good.
pub(super) fn discard(sessions: &Arc<Sessions>, name: Arc<str>) {
    if sessions.discards.holders() >= MQTT_DISCARDS_MAX {
        return sessions.api.request_only(DELETE, &[MESSAGES.0, &name], &());
    }
    let (own, held) = (sessions.clone(), sessions.discards.reserve());
    sessions.spawn(async move {
        let _held = held;
        let (api, names, mut was_missing) = (&own.api, [MESSAGES.0, &*name], false);
        for _ in 0..DISCARDS.0 {
            api.hub.env.clock().sleep(DISCARDS.1).await;
            match api.request::<Nothing>(kind::DELETE_CONSUMER, DELETE, &names, &()).await {
                // Its creation may still be under way.
                Err(e) if e.is(&errors::CONSUMER_NOT_FOUND) && !was_missing => was_missing = true,
                Err(e) if e.is_temporary() => {}
                _ => return,
            }
        }
    });
}
