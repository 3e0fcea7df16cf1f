//! Which servers have a stream or a consumer, in upstream's JSON. Go: `streamAssignment`,
//! `consumerAssignment`, `raftGroup`.

use super::consumer_config;
use super::desired::Desired;
use crate::base::json::{self, is_zero};
use crate::base::limits::REMOVED_CONFIG_MAX;
use crate::base::sorted::SortedMap;
use crate::ds::generic_sublist::SimpleSublist;
use crate::jetstream::common::requester::Requester;
use crate::jetstream::common::response::DeferredResponse;
use crate::model::{
    ConsumerConfig, ConsumerState, RetentionPolicy, StorageType, StreamConfig, StreamState, Time,
};
use crate::raft::wire::PeerId;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use std::sync::{Arc, OnceLock};

/// The servers of a stream or consumer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RaftGroup {
    /// The group's name, set even for a single unreplicated peer.
    pub name: String,
    /// The servers.
    pub peers: Vec<String>,
    /// The storage type of the group's log.
    pub store: StorageType,
    /// The cluster of the servers.
    #[serde(skip_serializing_if = "is_zero")]
    pub cluster: String,
    /// The preferred first leader; at the end of a deletion in two steps, the server that answers.
    #[serde(skip_serializing_if = "is_zero")]
    pub preferred: String,
    /// The group grows: servers that join have no data yet.
    #[serde(skip_serializing_if = "is_zero")]
    pub scale_up: bool,
    /// Evacuated servers, which placement must not pick again.
    #[serde(skip_serializing_if = "is_zero")]
    pub excluded: Vec<String>,
    /// The target of a move or a change of replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub desired: Option<Desired>,
    /// The stream's servers delete their copies; see [`super::deletion`].
    #[serde(skip_serializing_if = "is_zero")]
    pub deleting: bool,
}

impl RaftGroup {
    /// Whether `peer` is in the group.
    pub fn has(&self, peer: PeerId) -> bool {
        self.peers.iter().any(|one| one.as_bytes() == peer.0)
    }

    /// Whether a log is kept: one server alone needs none.
    pub fn is_replicated(&self) -> bool {
        self.peers.len() > 1 || self.desired.is_some()
    }

    /// The servers, as the Raft layer knows them.
    pub fn ids(&self) -> Vec<PeerId> {
        self.peers.iter().filter_map(|peer| PeerId::decode(peer.as_bytes())).collect()
    }
}

/// Encodes a configuration as raw JSON, the form that preserves unknown fields.
fn raw(value: &impl Serialize) -> Box<RawValue> {
    to_raw_value(value).expect("configurations can be written")
}

/// Deserializes a value as raw JSON.
pub fn read_raw<'de, D: Deserializer<'de>>(from: D) -> Result<Box<RawValue>, D::Error> {
    to_raw_value(&json::Any::deserialize(from)?.0).map_err(D::Error::custom)
}

/// The subject of a request to purge an account, up to the account's name.
const PURGE: &str = "$JS.API.ACCOUNT.PURGE.";

/// Which servers have a stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StreamAssignment {
    /// The requesting client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<Requester>,
    /// The creation time.
    #[serde(default)]
    pub created: Time,
    /// The raw configuration, which keeps the fields of newer servers.
    #[serde(rename = "stream", deserialize_with = "read_raw")]
    pub written: Box<RawValue>,
    /// The servers.
    #[serde(default)]
    pub group: RaftGroup,
    /// The subject on which replicas request messages that were compacted out of the log.
    #[serde(default)]
    pub sync: String,
    /// The request's subject, for the response and its advisory.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub subject: String,
    /// The request's reply subject.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub reply: String,
    /// The archive's state, if the stream is being restored.
    #[serde(rename = "restore_state", default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<StreamState>,
    /// The parsed configuration.
    #[serde(skip)]
    pub config: Arc<StreamConfig>,
    /// Caches why this server cannot run the configuration; see [`super::offline`].
    #[serde(skip)]
    pub unsupported: OnceLock<Option<String>>,
}

/// Which servers have a consumer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConsumerAssignment {
    /// The requesting client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<Requester>,
    /// The creation time.
    #[serde(default)]
    pub created: Time,
    /// Its name.
    pub name: String,
    /// The stream's name.
    #[serde(default)]
    pub stream: String,
    /// The raw configuration.
    #[serde(rename = "consumer", deserialize_with = "read_raw")]
    pub written: Box<RawValue>,
    /// The servers.
    #[serde(default)]
    pub group: RaftGroup,
    /// The request's subject, for the response and its advisory.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub subject: String,
    /// The request's reply subject.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub reply: String,
    /// The initial state of a restored consumer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<ConsumerState>,
    /// The parsed configuration.
    #[serde(skip)]
    pub config: Arc<ConsumerConfig>,
    /// Caches why this server cannot run the configuration; see [`super::offline`].
    #[serde(skip)]
    pub unsupported: OnceLock<Option<String>>,
}

impl StreamAssignment {
    /// A copy without the request, for a change that no client waits for.
    #[must_use]
    pub fn without_request(&self) -> Self {
        Self { subject: String::new(), reply: String::new(), ..self.clone() }
    }

    /// A copy for the removal by a purge of its account. As upstream's, it names that request.
    #[must_use]
    pub fn purged(&self) -> Self {
        Self { subject: format!("{PURGE}{}", self.account()), ..self.without_request() }
    }

    /// Whether this is the removal by a purge of its account.
    pub fn is_purged(&self) -> bool {
        self.subject.strip_prefix(PURGE) == Some(self.account())
    }

    /// How many peers the stream is configured to have.
    pub fn replicas(&self) -> usize {
        usize::try_from(self.config.num_replicas).unwrap_or(1).max(1)
    }

    /// The assignment for a validated configuration.
    pub fn new(client: Requester, created: Time, config: StreamConfig, group: RaftGroup) -> Self {
        Self {
            client: Some(client),
            created,
            written: raw(&config),
            group,
            sync: String::new(),
            subject: String::new(),
            reply: String::new(),
            restore: None,
            config: Arc::new(config),
            unsupported: OnceLock::new(),
        }
    }

    /// Replaces the configuration.
    #[must_use]
    pub fn with_config(mut self, config: StreamConfig) -> Self {
        self.written = raw(&config);
        self.config = Arc::new(config);
        self.unsupported.take();
        self
    }

    /// Reads the JSON of an entry.
    pub fn read(text: &[u8]) -> Option<Self> {
        let read: Self = json::from_slice(text).ok()?;
        Some(read.with_parsed_config())
    }

    /// Parses the raw configuration into `config`.
    pub fn with_parsed_config(mut self) -> Self {
        self.config = Arc::new(json::from_slice(self.written.get().as_bytes()).unwrap_or_default());
        self.unsupported.take();
        self
    }

    /// The owning account.
    pub fn account(&self) -> &str {
        self.client.as_ref().map_or("", Requester::account)
    }

    /// The type of the response to a request that changes the stream.
    pub fn update_kind(&self) -> &'static str {
        if self.is_cancellation() { "stream_cancel_move" } else { "stream_update" }
    }

    /// Whether its request cancels a move.
    pub fn is_cancellation(&self) -> bool {
        let asks = |what: &str| self.subject.starts_with(what);
        asks("$JS.API.STREAM.CANCEL_MOVE.") || asks("$JS.API.ACCOUNT.STREAM.CANCEL_MOVE.")
    }

    /// The request that waits for this assignment.
    pub fn request(&self) -> DeferredResponse {
        DeferredResponse::new(&self.subject, &self.reply, self.client.as_ref())
    }

    /// The peer that takes the archive, if the stream comes from one.
    pub fn restorer(&self) -> Option<&String> {
        self.restore.as_ref().map(|_| match &self.group.peers[..] {
            [alone] => alone,
            _ => &self.group.preferred,
        })
    }

    /// Whether the other peers were left out until the archive is there.
    pub fn awaits_archive(&self) -> bool {
        self.restore.is_some() && self.group.peers.len() == 1
    }

    /// The assignment for a peer that begins empty. In a restore, that neither leads first nor
    /// answers.
    pub fn for_follower_of_restore(self: &Arc<Self>) -> Arc<Self> {
        if self.restore.is_none() {
            return self.clone();
        }
        let group = RaftGroup { scale_up: true, ..self.group.clone() };
        Arc::new(Self { group, ..self.without_request() })
    }
}

/// How many peers a consumer is to have. An ephemeral one has one, unless every replica of its
/// stream has to know what was acknowledged.
pub fn consumer_replicas(config: &ConsumerConfig, stream: &StreamConfig) -> usize {
    let replicas = match config.num_replicas {
        _ if stream.retention != RetentionPolicy::Limits => stream.num_replicas,
        0 if config.durable_name.is_empty() => 1,
        0 => stream.num_replicas,
        own => own.min(stream.num_replicas),
    };
    usize::try_from(replicas).unwrap_or(1).max(1)
}

impl ConsumerAssignment {
    /// A copy without the request and initial state, for a change that no client waits for.
    #[must_use]
    pub fn without_request(&self) -> Self {
        Self { subject: String::new(), reply: String::new(), state: None, ..self.clone() }
    }

    /// A small copy, for a removal that no budget holds back. A removal goes by names, so a large
    /// configuration is cut down to those.
    #[must_use]
    pub fn for_removal(&self) -> Self {
        let gone = self.without_request();
        if self.written.get().len() <= REMOVED_CONFIG_MAX {
            return gone;
        }
        let (name, durable_name) = (self.config.name.clone(), self.config.durable_name.clone());
        gone.with_config(ConsumerConfig { name, durable_name, ..ConsumerConfig::default() })
    }

    /// The assignment for a validated configuration.
    pub fn new(
        client: Requester,
        created: Time,
        (stream, name): (&str, &str),
        config: ConsumerConfig,
        group: RaftGroup,
    ) -> Self {
        Self {
            client: Some(client),
            created,
            name: name.to_owned(),
            stream: stream.to_owned(),
            written: raw(&config),
            group,
            subject: String::new(),
            reply: String::new(),
            state: None,
            config: Arc::new(config),
            unsupported: OnceLock::new(),
        }
    }

    /// Replaces the configuration.
    #[must_use]
    pub fn with_config(mut self, config: ConsumerConfig) -> Self {
        self.written = raw(&config);
        self.config = Arc::new(config);
        self.unsupported.take();
        self
    }

    /// Reads the JSON of an entry.
    pub fn read(text: &[u8]) -> Option<Self> {
        let read: Self = json::from_slice(text).ok()?;
        Some(read.with_parsed_config())
    }

    /// Parses the raw configuration into `config`.
    pub fn with_parsed_config(mut self) -> Self {
        self.config = Arc::new(json::from_slice(self.written.get().as_bytes()).unwrap_or_default());
        self.unsupported.take();
        self
    }

    fn is_nameless(&self) -> bool {
        self.config.name.is_empty() && self.config.durable_name.is_empty()
    }

    /// The configuration with the name, which upstream leaves out where the server has chosen it.
    pub fn named_config(&self) -> ConsumerConfig {
        let mut config = ConsumerConfig::clone(&self.config);
        if self.is_nameless() {
            config.name.clone_from(&self.name);
        }
        config
    }

    /// The owning account.
    pub fn account(&self) -> &str {
        self.client.as_ref().map_or("", Requester::account)
    }

    /// The request that waits for this assignment.
    pub fn request(&self) -> DeferredResponse {
        DeferredResponse::new(&self.subject, &self.reply, self.client.as_ref())
    }
}

/// A stream and its consumers.
#[derive(Clone, Debug)]
pub struct Assigned {
    /// The stream.
    pub stream: Arc<StreamAssignment>,
    /// Its consumers by name.
    pub consumers: SortedMap<String, Arc<ConsumerAssignment>>,
    /// When the last of them was created, counting deleted ones since the last snapshot.
    pub newest_ns: i64,
    /// Their filters, from the first look-up until they change.
    pub(super) filters: Arc<OnceLock<SimpleSublist>>,
}

impl Assigned {
    /// A stream with these consumers.
    pub fn new(
        stream: Arc<StreamAssignment>,
        consumers: SortedMap<String, Arc<ConsumerAssignment>>,
    ) -> Self {
        let newest_ns = consumers.values().map(|it| it.created.unix_ns()).max().unwrap_or(0);
        Self { stream, consumers, newest_ns, filters: Arc::default() }
    }

    /// Whether the filters of any consumer match `subject`.
    pub fn has_consumer_for(&self, subject: &[u8]) -> bool {
        let index = || {
            let mut index = SimpleSublist::new();
            for consumer in self.consumers.values() {
                // Validation has refused invalid filters.
                consumer_config::filters_or_all(&consumer.config)
                    .for_each(|it| _ = index.insert(it, ()));
            }
            index
        };
        self.filters.get_or_init(index).has_interest(subject)
    }

    /// The configuration of `asked`, and perhaps those of its siblings, by name. Only its own is sure to
    /// hold the name: adding one copies the configuration.
    pub fn consumer_configs(
        &self,
        asked: &str,
        with_siblings: bool,
    ) -> Vec<(String, Arc<ConsumerConfig>)> {
        let config = |one: &ConsumerAssignment| match one.name == asked && one.is_nameless() {
            true => Arc::new(one.named_config()),
            false => one.config.clone(),
        };
        let named = |(name, one): (&String, &Arc<ConsumerAssignment>)| (name.clone(), config(one));
        match with_siblings {
            true => self.consumers.iter().map(named).collect(),
            false => self.consumers.get_key_value(asked).into_iter().map(named).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_configuration_of_the_consumer_that_is_asked_for_is_copied() {
        let consumer = |name: &str| {
            let text = format!(r#"{{"name":"{name}","consumer":{{}}}}"#);
            (name.to_owned(), Arc::new(ConsumerAssignment::read(text.as_bytes()).unwrap()))
        };
        let stream = Arc::new(StreamAssignment::read(br#"{"stream":{}}"#).unwrap());
        let assigned = Assigned::new(stream, ["a", "b"].map(consumer).into());
        let configs = assigned.consumer_configs("a", true);
        assert_eq!(assigned.consumer_configs("a", false), configs[..1]);
        assert_eq!(configs[0].1.name, "a");
        assert!(Arc::ptr_eq(&configs[1].1, &assigned.consumers["b"].config));
    }

    #[test]
    fn what_a_newer_server_wrote_is_kept() {
        let text = br#"{"client":{"acc":"A","svc":"B","rtt":1},"created":"2024-01-02T03:04:05Z","stream":{"name":"S","new_field":[1.5]},"group":{"name":"S-R1F-x","peers":["aaaaaaaa"],"store":"file"},"sync":"$JSC.SYNC.x"}"#;
        let read = StreamAssignment::read(text).unwrap();
        assert_eq!((read.account(), &*read.config.name), ("B", "S"));
        assert_eq!(String::from_utf8(json::compact(&read)).unwrap(), String::from_utf8_lossy(text));
        assert!(read.group.has(PeerId(*b"aaaaaaaa")) && !read.group.is_replicated());
    }
}
