//! Which servers have a stream or a consumer, in upstream's JSON. Go: `streamAssignment`,
//! `consumerAssignment`, `raftGroup`.

use super::desired::{Desired, same};
use crate::base::json::{self, is_zero};
use crate::jetstream::group::GroupSetup;
use crate::model::{
    ConsumerConfig, ConsumerState, RetentionPolicy, StorageType, StreamConfig, StreamState, Time,
};
use crate::raft::wire::{Extension, PeerId, PeerState};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The requesting client, as its server describes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Requester(pub Map<String, Value>);

impl Requester {
    /// Reads the client's description from a request.
    pub fn read(info: &[u8]) -> Self {
        json::from_slice(info).map(Self).unwrap_or_default()
    }

    /// A requester that names only an account.
    pub fn of_account(account: &str, cluster: &str) -> Self {
        let fields = [("acc", account), ("cluster", cluster)];
        Self(fields.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect())
    }

    fn text(&self, key: &str) -> &str {
        self.0.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    /// The account that the request is for.
    pub fn account(&self) -> &str {
        let service = self.text("svc");
        if service.is_empty() { self.text("acc") } else { service }
    }

    /// The same client, acting for another account.
    #[must_use]
    pub fn for_account(mut self, account: &str) -> Self {
        self.0.remove("svc");
        self.0.insert("acc".to_owned(), account.into());
        self
    }

    /// The cluster of its server.
    pub fn cluster(&self) -> &str {
        self.text("cluster")
    }

    /// Fills in the cluster, which a request from a server's own service lacks.
    #[must_use]
    pub fn in_cluster(mut self, cluster: &str) -> Self {
        if self.cluster().is_empty() {
            self.0.insert("cluster".to_owned(), cluster.into());
        }
        self
    }

    /// Its own cluster and the others, the nearest first.
    pub fn clusters(&self) -> impl Iterator<Item = &str> {
        let all = self.0.get("alts").and_then(Value::as_array);
        std::iter::once(self.cluster()).chain(all.into_iter().flatten().filter_map(Value::as_str))
    }

    /// A copy without the fields that a proposal does not need.
    #[must_use]
    pub fn for_proposal(&self) -> Self {
        let mut fields = self.0.clone();
        fields.retain(|key, _| key != "jwt" && key != "issuer_key");
        Self(fields)
    }

    /// The description for advisories.
    #[must_use]
    pub fn for_advisory(&self) -> Self {
        let mut fields = self.0.clone();
        fields.retain(|key, _| key != "jwt" && key != "alts");
        Self(fields)
    }

    /// A copy with only the fields that a snapshot keeps.
    #[must_use]
    pub fn for_snapshot(&self) -> Self {
        let mut fields = self.0.clone();
        fields.retain(|key, _| ["acc", "svc", "cluster"].contains(&key.as_str()));
        Self(fields)
    }
}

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
    /// The preferred first leader.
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

    /// The settings for starting this server's member. `brings_state` means it has data that the
    /// others lack.
    pub fn plan(
        &self,
        storage: StorageType,
        labels: &[(&str, &str)],
        is_new: bool,
        has_initial_state: bool,
    ) -> GroupSetup {
        let size = u32::try_from(self.peers.len()).unwrap_or(u32::MAX);
        let preferred = match (&self.peers[..], &self.desired) {
            ([alone], _) => alone,
            (_, Some(desired)) => &desired.preferred,
            (_, None) => &self.preferred,
        };
        let all_have_data =
            self.desired.as_ref().is_some_and(|desired| same(&desired.members, &self.peers));
        GroupSetup {
            name: self.name.clone(),
            storage,
            peers: PeerState { size, peers: self.ids(), extension: Extension::Undetermined },
            labels: labels.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect(),
            existed: !is_new,
            maybe_lost: false,
            joins: self.scale_up && !has_initial_state && !all_have_data,
            managed: true,
            observer: false,
            preferred: PeerId::decode(preferred.as_bytes()),
        }
    }
}

/// Encodes a configuration as raw JSON, the form that preserves unknown fields.
fn raw(value: &impl Serialize) -> Box<RawValue> {
    to_raw_value(value).expect("configurations can be written")
}

/// Deserializes a value as raw JSON.
pub(super) fn read_raw<'de, D: Deserializer<'de>>(from: D) -> Result<Box<RawValue>, D::Error> {
    to_raw_value(&json::Any::deserialize(from)?.0).map_err(D::Error::custom)
}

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
}

impl StreamAssignment {
    /// A copy without the request, for a change that no client waits for.
    #[must_use]
    pub fn without_request(&self) -> Self {
        Self { subject: String::new(), reply: String::new(), ..self.clone() }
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
        }
    }

    /// Replaces the configuration.
    #[must_use]
    pub fn with_config(mut self, config: StreamConfig) -> Self {
        self.written = raw(&config);
        self.config = Arc::new(config);
        self
    }

    /// Reads the JSON of an entry.
    pub fn read(text: &[u8]) -> Option<Self> {
        let read: Self = json::from_slice(text).ok()?;
        Some(read.with_parsed_config())
    }

    /// Parses the raw configuration into `config`.
    pub(super) fn with_parsed_config(mut self) -> Self {
        self.config = Arc::new(json::from_slice(self.written.get().as_bytes()).unwrap_or_default());
        self
    }

    /// The owning account.
    pub fn account(&self) -> &str {
        self.client.as_ref().map_or("", Requester::account)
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
        }
    }

    /// Replaces the configuration.
    #[must_use]
    pub fn with_config(mut self, config: ConsumerConfig) -> Self {
        self.written = raw(&config);
        self.config = Arc::new(config);
        self
    }

    /// Reads the JSON of an entry.
    pub fn read(text: &[u8]) -> Option<Self> {
        let read: Self = json::from_slice(text).ok()?;
        Some(read.with_parsed_config())
    }

    /// Parses the raw configuration into `config`.
    pub(super) fn with_parsed_config(mut self) -> Self {
        self.config = Arc::new(json::from_slice(self.written.get().as_bytes()).unwrap_or_default());
        self
    }

    /// The configuration with the name, which upstream leaves out where the server has chosen it.
    pub fn named_config(&self) -> ConsumerConfig {
        let mut config = ConsumerConfig::clone(&self.config);
        if config.name.is_empty() && config.durable_name.is_empty() {
            config.name.clone_from(&self.name);
        }
        config
    }

    /// The owning account.
    pub fn account(&self) -> &str {
        self.client.as_ref().map_or("", Requester::account)
    }
}

/// A stream and its consumers.
#[derive(Clone, Debug)]
pub struct Assigned {
    /// The stream.
    pub stream: Arc<StreamAssignment>,
    /// Its consumers by name.
    pub consumers: BTreeMap<String, Arc<ConsumerAssignment>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_newer_server_wrote_is_kept() {
        let text = br#"{"client":{"acc":"A","svc":"B","rtt":1},"created":"2024-01-02T03:04:05Z","stream":{"name":"S","new_field":[1.5]},"group":{"name":"S-R1F-x","peers":["aaaaaaaa"],"store":"file"},"sync":"$JSC.SYNC.x"}"#;
        let read = StreamAssignment::read(text).unwrap();
        assert_eq!((read.account(), &*read.config.name), ("B", "S"));
        assert_eq!(String::from_utf8(json::compact(&read)).unwrap(), String::from_utf8_lossy(text));
        assert!(read.group.has(PeerId(*b"aaaaaaaa")) && !read.group.is_replicated());
    }
}
