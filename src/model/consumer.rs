//! The configuration of a consumer. Go: `server/consumer.go`.

use super::policies::{AckPolicy, DeliverPolicy, PriorityPolicy, ReplayPolicy};
use super::time::Time;
use crate::base::duration::GoDuration;
use crate::base::json::is_zero;
use crate::base::small_map::SmallMap;
use serde::{Deserialize, Serialize};

/// A consumer's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConsumerConfig {
    /// Name of a durable consumer.
    #[serde(skip_serializing_if = "is_zero")]
    pub durable_name: String,
    /// The consumer's name, whether durable or ephemeral.
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    /// Free text.
    #[serde(skip_serializing_if = "is_zero")]
    pub description: String,
    /// Where delivery starts.
    pub deliver_policy: DeliverPolicy,
    /// Sequence to begin at.
    #[serde(skip_serializing_if = "is_zero")]
    pub opt_start_seq: u64,
    /// Time to begin at.
    #[serde(skip_serializing_if = "is_zero")]
    pub opt_start_time: Option<Time>,
    /// Which messages have to be acknowledged.
    pub ack_policy: AckPolicy,
    /// How long a delivery may stay unacknowledged.
    #[serde(skip_serializing_if = "is_zero")]
    pub ack_wait: GoDuration,
    /// Maximum deliveries of one message; -1 means no limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_deliver: i64,
    /// The wait before each redelivery; replaces `ack_wait`.
    #[serde(skip_serializing_if = "is_zero")]
    pub backoff: Vec<GoDuration>,
    /// Deliver only messages that match this subject.
    #[serde(skip_serializing_if = "is_zero")]
    pub filter_subject: String,
    /// Several filters, instead of `filter_subject`.
    #[serde(skip_serializing_if = "is_zero")]
    pub filter_subjects: Vec<String>,
    /// The pace at which stored messages are delivered.
    pub replay_policy: ReplayPolicy,
    /// Delivery rate limit, bits per second.
    #[serde(skip_serializing_if = "is_zero")]
    pub rate_limit_bps: u64,
    /// Percentage of acks to sample for metrics.
    #[serde(skip_serializing_if = "is_zero")]
    pub sample_freq: String,
    /// Maximum number of waiting pull requests.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_waiting: i64,
    /// Maximum number of unacknowledged messages; -1 means no limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_ack_pending: i64,
    /// Pace push delivery by flow control replies.
    #[serde(skip_serializing_if = "is_zero")]
    pub flow_control: bool,
    /// Deliver headers without payloads.
    #[serde(skip_serializing_if = "is_zero")]
    pub headers_only: bool,
    /// Maximum batch size of a pull request.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_batch: i64,
    /// Longest time a pull request may wait.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_expires: GoDuration,
    /// Maximum `max_bytes` of a pull request.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_bytes: i64,
    /// The subject that a push consumer delivers to.
    #[serde(skip_serializing_if = "is_zero")]
    pub deliver_subject: String,
    /// The queue group on `deliver_subject`.
    #[serde(skip_serializing_if = "is_zero")]
    pub deliver_group: String,
    /// The interval of idle heartbeats.
    #[serde(skip_serializing_if = "is_zero")]
    pub idle_heartbeat: GoDuration,
    /// How long an unused consumer is kept.
    #[serde(skip_serializing_if = "is_zero")]
    pub inactive_threshold: GoDuration,
    /// Number of replicas; 0 inherits the stream's.
    pub num_replicas: i64,
    /// Keep the state in memory, regardless of the stream's storage.
    #[serde(skip_serializing_if = "is_zero")]
    pub mem_storage: bool,
    /// The consumer belongs to a mirror or source.
    #[serde(skip_serializing_if = "is_zero")]
    pub direct: bool,
    /// A mirror or source can resume the consumer.
    #[serde(skip_serializing_if = "is_zero")]
    pub sourcing: bool,
    /// Application metadata.
    #[serde(skip_serializing_if = "is_zero")]
    pub metadata: SmallMap<String, String>,
    /// Delivery is paused until this time.
    #[serde(skip_serializing_if = "is_zero")]
    pub pause_until: Option<Time>,
    /// The priority groups that pull requests can join.
    #[serde(skip_serializing_if = "is_zero")]
    pub priority_groups: Vec<String>,
    /// Which clients of a group get messages.
    #[serde(skip_serializing_if = "is_zero")]
    pub priority_policy: PriorityPolicy,
    /// How long a client stays pinned without pulling.
    #[serde(skip_serializing_if = "is_zero")]
    pub priority_timeout: GoDuration,
}
