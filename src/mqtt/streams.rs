//! Creates an account's MQTT streams, and migrates the data of servers before 2.10.

use super::api::{Api, Get, Nothing, RequestError, kind, unless};
use super::leader_changes::subscriptions;
use super::names::{MESSAGES, RELEASES, RETAINED, SESSIONS, UNRELEASED};
use crate::base::duration::GoDuration;
use crate::base::json::Decoder;
use crate::base::limits::MQTT_LISTED_STREAMS_MAX;
use crate::broker::{Account, Hub};
use crate::model::api::{CreateConsumerRequest, ListRequest, errors};
use crate::model::{
    AckPolicy, ConsumerConfig, DeliverPolicy, DiscardPolicy, RetentionPolicy, SequencePair,
    StreamConfig, short_hash,
};
use crate::wire::mqtt::topic;
use serde::Deserialize;
use std::ops::RangeInclusive;
use std::time::Duration;

/// How long moving the retained messages of an old server may take.
const MOVING_MAX: Duration = Duration::from_secs(10);
/// The subject under which old servers stored all retained messages.
const OLD_RETAINED: &str = "$MQTT.rmsgs";
/// Old servers had a stream for each session.
const OLD_SESSION: &str = "$MQTT_sess_";
/// Their names end with a short hash.
const OLD_NAME_MAX: usize = 64;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Info {
    config: Option<StreamConfig>,
    cluster: Option<Cluster>,
    domain: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Cluster {
    replicas: Option<Vec<Nothing>>,
}

/// The configured properties of the streams.
pub(super) struct Wanted<'a> {
    /// See [`super::replicas::of_new_streams`].
    pub(super) replicas: RangeInclusive<i64>,
    /// Whether the configuration names the number of replicas.
    pub(super) insists: bool,
    /// The token of the domain in subjects of sessions; empty without one.
    pub(super) domain: &'a str,
    /// The domain that the configuration expects the streams in, unless another server decides that.
    pub(super) home: Option<&'a str>,
}

/// Whether the account has its streams on this server or in its cluster.
pub(super) fn are_in_own_jetstream(hub: &Hub, account: &Account) -> bool {
    let to = b"$MQTT.msgs.any";
    let here = || subscriptions(account, to).iter().find_map(|sub| sub.acknowledger(to));
    hub.cluster_acknowledger(&account.name, to)
        .or_else(here)
        .is_some_and(|it| it.stream == MESSAGES.0)
}

/// Creates the streams that the account does not have. Returns whether there may be sessions.
///
/// # Errors
/// If JetStream refuses, or does not answer.
pub(super) async fn open(api: &Api, wanted: &Wanted<'_>) -> Result<bool, String> {
    let subject = |prefix: &str| vec![format!("{prefix}>")];
    let stream = |(name, prefix): (&str, &str)| StreamConfig {
        name: name.to_owned(),
        subjects: subject(prefix),
        num_replicas: *wanted.replicas.end(),
        ..StreamConfig::default()
    };
    let sessions = StreamConfig {
        subjects: subject(&format!("{}{}", SESSIONS.1, wanted.domain)),
        max_msgs_per_subject: 1,
        ..stream(SESSIONS)
    };
    let (_, is_new) = ensure(api, wanted, "sessions", &sessions).await?;
    let confirmed = confirm_home(api, wanted).await;
    // The next attempt would not find the stream new.
    if is_new {
        move_sessions(api, wanted.domain).await;
    }
    let account = &api.account.name;
    confirmed.map_err(|e| format!("lookup sessions stream for account {account:?}: {e}"))?;
    let retention = RetentionPolicy::Interest;
    let messages = StreamConfig { retention, ..stream(MESSAGES) };
    ensure(api, wanted, "messages", &messages).await?;
    let unreleased = StreamConfig {
        discard: DiscardPolicy::New,
        discard_new_per_subject: true,
        max_msgs_per_subject: 1,
        ..stream(UNRELEASED)
    };
    ensure(api, wanted, "QoS2 incoming messages", &unreleased).await?;
    let releases = StreamConfig { retention, ..stream(RELEASES) };
    ensure(api, wanted, "QoS2 outgoing PUBREL", &releases).await?;
    let retained = StreamConfig { max_msgs_per_subject: 1, ..stream(RETAINED) };
    let (found, _) = ensure(api, wanted, "retained messages", &retained).await?;
    update_retained(api, found, &retained).await.map(|()| !is_new)
}

/// Notes the domain of the streams if it is the expected one. Mappings and imports can lead to
/// another, which may change without this server's knowledge.
async fn confirm_home(api: &Api, wanted: &Wanted<'_>) -> Result<(), RequestError> {
    let Some(home) = wanted.home else { return Ok(()) };
    let info: Info = api.request(kind::STREAM_INFO, "STREAM.INFO", &[SESSIONS.0], &()).await?;
    if info.domain == home {
        api.home.get_or_init(|| info.domain);
    }
    Ok(())
}

/// Creates a stream if it is missing. Returns its configuration and whether it was created.
async fn ensure(
    api: &Api,
    wanted: &Wanted<'_>,
    what: &str,
    config: &StreamConfig,
) -> Result<(StreamConfig, bool), String> {
    let account = &api.account.name;
    let look_up = async || {
        let info =
            api.request::<Info>(kind::STREAM_INFO, "STREAM.INFO", &[&config.name], &()).await;
        let info = unless(info, &errors::STREAM_NOT_FOUND);
        info.map_err(|e| format!("lookup {what} stream for account {account:?}: {e}"))
    };
    if let Some(info) = look_up().await? {
        let others = info.cluster.and_then(|cluster| cluster.replicas).map_or(0, |all| all.len());
        let replicas = others as i64 + 1;
        if wanted.insists && replicas != config.num_replicas {
            api.warn(format_args!(
                "MQTT {what} stream replicas mismatch: current is {replicas} but configuration is {} \
                 for '{account} > {}'",
                config.num_replicas, config.name
            ));
        }
        return Ok((info.config.unwrap_or_default(), false));
    }
    match create(api, config.clone(), *wanted.replicas.start()).await {
        Ok(created) => Ok((created.config.unwrap_or_default(), true)),
        // Another server created the stream first.
        Err(e) if e.is(&errors::STREAM_NAME_EXIST) => {
            let info = look_up().await?.and_then(|info| info.config);
            Ok((info.unwrap_or_default(), false))
        }
        Err(e) => Err(format!("create {what} stream for account {account:?}: {e}")),
    }
}

/// Creates a stream, with fewer replicas down to `least` if it is refused.
async fn create(api: &Api, mut config: StreamConfig, least: i64) -> Result<Info, RequestError> {
    loop {
        match api.request(kind::CREATE_STREAM, "STREAM.CREATE", &[&config.name], &config).await {
            Err(e) if e.is_temporary() || e.is(&errors::STREAM_NAME_EXIST) => return Err(e),
            Err(_) if config.num_replicas > least => config.num_replicas -= 1,
            outcome => return outcome,
        }
    }
}

/// Migrates the retained messages stream to the layout of 2.10: one message per subject.
async fn update_retained(
    api: &Api,
    mut found: StreamConfig,
    wanted: &StreamConfig,
) -> Result<(), String> {
    let update = async |config: &StreamConfig| {
        let updated =
            api.request::<Info>(kind::UPDATE_STREAM, "STREAM.UPDATE", &[RETAINED.0], config).await;
        updated.map(drop).map_err(|e| format!("failed to update stream config: {e}"))
    };
    if found.subjects != wanted.subjects {
        found.subjects.clone_from(&wanted.subjects);
        update(&found).await?;
    }
    if found.max_msgs_per_subject == wanted.max_msgs_per_subject {
        return Ok(());
    }
    // Ignore a failure here; the second attempt finds at most one message.
    let _ = move_retained(api).await;
    found.max_msgs_per_subject = wanted.max_msgs_per_subject;
    update(&found).await?;
    move_retained(api).await
}

/// Stores the retained messages of an old server under their own subjects.
async fn move_retained(api: &Api) -> Result<(), String> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Old {
        subject: String,
    }
    let clock = api.hub.env.clock();
    let (start, mut seen, mut moved) = (clock.now(), 0, 0);
    loop {
        let next = Get { next_by_subj: OLD_RETAINED, ..Get::default() };
        let next = unless(api.get(RETAINED.0, next).await, &errors::NO_MESSAGE_FOUND);
        let Some(message) = next.map_err(|e| e.to_string())? else { break };
        match Decoder::default().decode::<Old>(&message.data) {
            Ok(Old { subject }) if is_of_a_topic(&subject) => {
                let subject = format!("{}{subject}", RETAINED.1);
                api.put(&subject, b"", &message.data).await.map_err(|e| e.to_string())?;
                moved += 1;
            }
            _ => api.warn(format_args!(
                "    Unable to unmarshal retained message with sequence {}, skipping",
                message.seq
            )),
        }
        api.delete(RETAINED.0, message.seq).await.map_err(|e| e.to_string())?;
        seen += 1;
        if clock.now().since(start) > MOVING_MAX {
            let after = crate::base::text::go_duration(clock.now().since(start));
            return Err(format!(
                "timed out while transferring retained messages from '{OLD_RETAINED}' after {after}, \
                 {seen} processed, {moved} successfully transferred"
            ));
        }
    }
    if seen > 0 {
        let took = crate::base::text::go_duration(clock.now().since(start));
        api.info(format_args!(
            "Processed {seen} messages from '{OLD_RETAINED}', successfully transferred {moved} in {took}"
        ));
    }
    Ok(())
}

/// Whether a client could have published to a topic with this subject.
fn is_of_a_topic(subject: &str) -> bool {
    topic::from_subject(subject.as_bytes()).is_some_and(|topic| topic::to_subject(&topic).is_ok())
}

/// Moves the sessions of an old server into the stream that holds them all.
async fn move_sessions(api: &Api, domain: &str) {
    if let Err(problem) = try_move_sessions(api, domain).await {
        api.error(format_args!("Unable to transfer MQTT session streams: {problem}"));
    }
}

async fn try_move_sessions(api: &Api, domain: &str) -> Result<(), RequestError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Names {
        total: usize,
        streams: Option<Vec<String>>,
    }
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Old {
        id: String,
    }
    let (mut offset, mut old) = (0, Vec::new());
    loop {
        let names: Names = api
            .request(kind::STREAM_NAMES, "STREAM.NAMES", &[], &ListRequest::after(offset))
            .await?;
        let streams = names.streams.unwrap_or_default();
        offset += streams.len();
        let done = streams.is_empty() || offset >= names.total.min(MQTT_LISTED_STREAMS_MAX);
        let is_old = |name: &String| name.starts_with(OLD_SESSION) && name.len() <= OLD_NAME_MAX;
        old.extend(streams.into_iter().filter(is_old));
        if done {
            break;
        }
    }
    if old.is_empty() {
        return Ok(());
    }
    api.info(format_args!("Transferring {} MQTT session streams...", old.len()));
    for name in &old {
        api.info(format_args!("  Transferring stream {name:?} to {:?}", SESSIONS.0));
        let last = Get { last_by_subj: name, ..Get::default() };
        let record = api.get(name, last).await?.data;
        let Some(Old { id }) =
            Decoder::default().decode(&record).ok().filter(|old: &Old| !old.id.is_empty())
        else {
            api.warn(format_args!(
                "    Unable to unmarshal the content of this stream, may not be a legitimate MQTT session \
                 stream, skipping"
            ));
            continue;
        };
        let hash = short_hash(&id);
        let subject = format!("{}{domain}{hash}", SESSIONS.1);
        api.put_once((kind::STORE_SESSION, &hash), &subject, b"", &record).await?;
        api.request::<Nothing>(kind::DELETE_STREAM, "STREAM.DELETE", &[name], &()).await?;
    }
    api.info(format_args!("Transfer of {} MQTT session streams done!", old.len()));
    Ok(())
}

/// Creates the consumer `name`, which delivers all retained messages to `inbox`. Returns their
/// number.
pub(super) async fn read_retained(api: &Api, name: &str, inbox: &str) -> Result<u64, RequestError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Created {
        num_pending: u64,
        delivered: SequencePair,
    }
    // Delete the consumer that a server before 2.10.11 may have left.
    let old = format!("{}_{}", RETAINED.0, api.server);
    api.request_only("CONSUMER.DELETE", &[RETAINED.0, &old], &());
    let config = retained_reader(name, inbox);
    let new = CreateConsumerRequest::new(RETAINED.0, config);
    let created: Created =
        api.request(kind::CREATE_CONSUMER, "CONSUMER.CREATE", &[RETAINED.0], &new).await?;
    Ok(created.num_pending.saturating_add(created.delivered.consumer_seq))
}

/// Deletes the consumer `old`, and creates `new`, which delivers from the sequence `first` on.
pub(super) fn replace_retained_reader(
    api: &Api,
    (old, new): (&str, &str),
    inbox: &str,
    first: u64,
) {
    api.request_only("CONSUMER.DELETE", &[RETAINED.0, old], &());
    let config = ConsumerConfig {
        deliver_policy: DeliverPolicy::ByStartSequence,
        opt_start_seq: first,
        ..retained_reader(new, inbox)
    };
    let new = CreateConsumerRequest::new(RETAINED.0, config);
    api.request_only("CONSUMER.CREATE", &[RETAINED.0], &new);
}

fn retained_reader(name: &str, inbox: &str) -> ConsumerConfig {
    const UNUSED_MAX: Duration = Duration::from_secs(5 * 60);
    ConsumerConfig {
        name: name.to_owned(),
        filter_subject: format!("{}>", RETAINED.1),
        deliver_subject: inbox.to_owned(),
        ack_policy: AckPolicy::None,
        inactive_threshold: GoDuration(UNUSED_MAX.as_nanos() as i64),
        ..ConsumerConfig::default()
    }
}
