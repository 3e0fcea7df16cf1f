//! The configuration of a consumer. Go: `server/consumer.go`.

use super::policies::{AckPolicy, DeliverPolicy, PriorityPolicy, ReplayPolicy};
use super::time::Time;
use crate::base::duration::GoDuration;
use crate::base::json::is_zero;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A consumer's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConsumerConfig {
    /// Name of a durable consumer.
    #[serde(skip_serializing_if = "is_zero")]
    pub durable_name: String,
    /// Name of any consumer.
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
    /// The most deliveries of one message; -1 means no limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_deliver: i64,
    /// The wait before each redelivery; replaces `ack_wait`.
    #[serde(skip_serializing_if = "is_zero")]
    pub backoff: Vec<GoDuration>,
    /// Only messages of these subjects.
    #[serde(skip_serializing_if = "is_zero")]
    pub filter_subject: String,
    /// Several filters, instead of `filter_subject`.
    #[serde(skip_serializing_if = "is_zero")]
    pub filter_subjects: Vec<String>,
    /// How fast stored messages come.
    pub replay_policy: ReplayPolicy,
    /// Most bits a second.
    #[serde(skip_serializing_if = "is_zero")]
    pub rate_limit_bps: u64,
    /// How many acknowledgements are reported, in percent.
    #[serde(skip_serializing_if = "is_zero")]
    pub sample_freq: String,
    /// Most pull requests that wait.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_waiting: i64,
    /// The most unacknowledged messages; -1 means no limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_ack_pending: i64,
    /// Delivery waits for answers to flow control.
    #[serde(skip_serializing_if = "is_zero")]
    pub flow_control: bool,
    /// Without payloads.
    #[serde(skip_serializing_if = "is_zero")]
    pub headers_only: bool,
    /// Most messages of a pull request.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_batch: i64,
    /// Longest time a pull request may wait.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_expires: GoDuration,
    /// Most bytes of a pull request.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_bytes: i64,
    /// Where messages are pushed to.
    #[serde(skip_serializing_if = "is_zero")]
    pub deliver_subject: String,
    /// The queue group there.
    #[serde(skip_serializing_if = "is_zero")]
    pub deliver_group: String,
    /// The interval of idle heartbeats.
    #[serde(skip_serializing_if = "is_zero")]
    pub idle_heartbeat: GoDuration,
    /// How long an unused consumer is kept.
    #[serde(skip_serializing_if = "is_zero")]
    pub inactive_threshold: GoDuration,
    /// Servers that hold the state; 0 is as many as the stream has.
    pub num_replicas: i64,
    /// State in memory whatever the stream does.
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
    pub metadata: BTreeMap<String, String>,
    /// Delivery is paused until this time.
    #[serde(skip_serializing_if = "is_zero")]
    pub pause_until: Option<Time>,
    /// Groups that pull requests name.
    #[serde(skip_serializing_if = "is_zero")]
    pub priority_groups: Vec<String>,
    /// Which clients of a group get messages.
    #[serde(skip_serializing_if = "is_zero")]
    pub priority_policy: PriorityPolicy,
    /// How long a pinned client stays so without pulling.
    #[serde(skip_serializing_if = "is_zero")]
    pub priority_timeout: GoDuration,
}
