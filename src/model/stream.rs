//! The configuration of a stream. Go: `server/stream.go`.

use super::policies::{DiscardPolicy, PersistMode, RetentionPolicy, StorageType, StoreCompression};
use super::time::Time;
use crate::base::duration::GoDuration;
use crate::base::json::is_zero;
use crate::base::small_map::SmallMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// A stream's configuration. A limit of -1 means none, and so does 0 where it would make no sense.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamConfig {
    /// Name, a single token.
    pub name: String,
    /// Free text.
    #[serde(skip_serializing_if = "is_zero")]
    pub description: String,
    /// Subjects whose messages are stored, with wildcards.
    #[serde(skip_serializing_if = "is_zero")]
    pub subjects: Vec<String>,
    /// When messages are removed.
    pub retention: RetentionPolicy,
    /// Maximum number of consumers.
    pub max_consumers: i64,
    /// Maximum number of messages.
    pub max_msgs: i64,
    /// Maximum total size of the messages.
    pub max_bytes: i64,
    /// Maximum age of a message.
    pub max_age: GoDuration,
    /// Maximum number of messages per subject.
    pub max_msgs_per_subject: i64,
    /// Maximum size of one message, bytes.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_msg_size: i32,
    /// Whether old or new messages are dropped at a limit.
    pub discard: DiscardPolicy,
    /// File or memory storage.
    pub storage: StorageType,
    /// Number of replicas.
    pub num_replicas: i64,
    /// Publishes are not acknowledged.
    #[serde(skip_serializing_if = "is_zero")]
    pub no_ack: bool,
    /// How long a `Nats-Msg-Id` is remembered for deduplication.
    #[serde(skip_serializing_if = "is_zero")]
    pub duplicate_window: GoDuration,
    /// Which servers may hold the stream.
    #[serde(skip_serializing_if = "is_zero")]
    pub placement: Option<Placement>,
    /// The stream to mirror.
    #[serde(skip_serializing_if = "is_zero")]
    pub mirror: Option<StreamSource>,
    /// The streams to source messages from.
    #[serde(skip_serializing_if = "is_zero")]
    pub sources: Vec<StreamSource>,
    /// How blocks are compressed.
    pub compression: StoreCompression,
    /// Sequence of the first message.
    #[serde(skip_serializing_if = "is_zero")]
    pub first_seq: u64,
    /// Rewrites the subjects of incoming messages.
    #[serde(skip_serializing_if = "is_zero")]
    pub subject_transform: Option<SubjectTransformConfig>,
    /// Where stored messages are republished.
    #[serde(skip_serializing_if = "is_zero")]
    pub republish: Option<RePublish>,
    /// Every replica answers direct gets.
    pub allow_direct: bool,
    /// A mirror answers direct gets of its origin.
    pub mirror_direct: bool,
    /// Apply [`DiscardPolicy::New`] to the per-subject limit as well.
    #[serde(skip_serializing_if = "is_zero")]
    pub discard_new_per_subject: bool,
    /// No message can be added or removed any more.
    pub sealed: bool,
    /// Messages cannot be deleted.
    pub deny_delete: bool,
    /// Messages cannot be purged.
    pub deny_purge: bool,
    /// Allow `Nats-Rollup`, with which a message replaces earlier ones.
    pub allow_rollup_hdrs: bool,
    /// Limits and defaults for consumers.
    pub consumer_limits: StreamConsumerLimits,
    /// Messages may have their own TTL.
    pub allow_msg_ttl: bool,
    /// TTL of subject delete markers; 0 disables them.
    #[serde(skip_serializing_if = "is_zero")]
    pub subject_delete_marker_ttl: GoDuration,
    /// Messages are counters.
    #[serde(skip_serializing_if = "is_zero")]
    pub allow_msg_counter: bool,
    /// Allow atomic batch publishing.
    #[serde(skip_serializing_if = "is_zero")]
    pub allow_atomic: bool,
    /// Allow message schedules (`Nats-Schedule`).
    #[serde(skip_serializing_if = "is_zero")]
    pub allow_msg_schedules: bool,
    /// When a publish is acknowledged.
    #[serde(skip_serializing_if = "is_zero")]
    pub persist_mode: PersistMode,
    /// Allow fast batch publishing.
    #[serde(skip_serializing_if = "is_zero")]
    pub allow_batched: bool,
    /// Application metadata.
    #[serde(skip_serializing_if = "is_zero")]
    pub metadata: SmallMap<String, String>,
}

/// Which servers may hold a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Placement {
    /// Only servers of this cluster.
    #[serde(skip_serializing_if = "is_zero")]
    pub cluster: String,
    /// Only servers with all of these tags.
    #[serde(skip_serializing_if = "is_zero")]
    pub tags: Vec<String>,
    /// The preferred leader.
    #[serde(skip_serializing_if = "is_zero")]
    pub preferred: String,
}

/// The origin stream of a mirror or source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamSource {
    /// Its name.
    pub name: String,
    /// Sequence to begin at.
    #[serde(skip_serializing_if = "is_zero")]
    pub opt_start_seq: u64,
    /// Time to begin at.
    #[serde(skip_serializing_if = "is_zero")]
    pub opt_start_time: Option<Time>,
    /// Copy only messages that match this subject.
    #[serde(skip_serializing_if = "is_zero")]
    pub filter_subject: String,
    /// Filters, each with a transform of the matching subjects.
    #[serde(skip_serializing_if = "is_zero")]
    pub subject_transforms: Vec<SubjectTransformConfig>,
    /// How to reach a stream in another account or domain.
    #[serde(skip_serializing_if = "is_zero")]
    pub external: Option<ExternalStream>,
    /// An existing consumer to read through.
    #[serde(skip_serializing_if = "is_zero")]
    pub consumer: Option<StreamConsumerSource>,
}

impl StreamSource {
    /// The key that identifies a source: its stream, filters and transforms. `>` stands for no
    /// filter and for no transform.
    pub fn index_name(&self) -> String {
        let mut name = self.stream_name();
        if let Some(consumer) = &self.consumer {
            name = format!("{name}:C={}", short_hash(&consumer.name));
        }
        let or_all = |subject: &String| match subject.is_empty() {
            true => ">".to_owned(),
            false => subject.clone(),
        };
        if self.subject_transforms.is_empty() {
            return format!("{name} {} >", or_all(&self.filter_subject));
        }
        let all = |of: fn(&SubjectTransformConfig) -> &String| {
            let subjects: Vec<_> = self.subject_transforms.iter().map(of).map(or_all).collect();
            subjects.join("\x0c")
        };
        format!("{name} {} {}", all(|transform| &transform.src), all(|transform| &transform.dest))
    }

    /// The stream's name, extended for an external stream, whose name alone is not unique.
    pub fn stream_name(&self) -> String {
        match &self.external {
            Some(external) => format!("{}:{}", self.name, short_hash(&external.api)),
            None => self.name.clone(),
        }
    }
}

/// Hashes a name to eight base-62 characters.
pub fn short_hash(name: &str) -> String {
    short_hash_of_bytes(name.as_bytes())
}

/// Like [`short_hash`], for what may not be text.
pub(crate) fn short_hash_of_bytes(name: &[u8]) -> String {
    const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let hash = Sha256::digest(name);
    hash.iter().take(8).map(|byte| char::from(DIGITS[usize::from(byte % 62)])).collect()
}

/// An existing durable consumer through which a source is read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamConsumerSource {
    /// Its name.
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    /// The consumer's deliver subject.
    #[serde(skip_serializing_if = "is_zero")]
    pub deliver_subject: String,
}

/// How a stream of another account or domain is reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExternalStream {
    /// The prefix of the remote JetStream API.
    pub api: String,
    /// The prefix of the deliver subjects.
    pub deliver: String,
}

/// A subject transform.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubjectTransformConfig {
    /// The source pattern.
    pub src: String,
    /// The destination pattern.
    pub dest: String,
}

/// Where stored messages are republished.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RePublish {
    /// Republish only messages that match this subject; all if empty.
    #[serde(skip_serializing_if = "is_zero")]
    pub src: String,
    /// The pattern of the subjects to publish to.
    pub dest: String,
    /// Republish headers without the payload.
    #[serde(skip_serializing_if = "is_zero")]
    pub headers_only: bool,
}

/// Limits for a stream's consumers, which are also their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamConsumerLimits {
    /// How long an inactive consumer is kept.
    #[serde(skip_serializing_if = "is_zero")]
    pub inactive_threshold: GoDuration,
    /// Maximum number of unacknowledged messages.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_ack_pending: i64,
}
