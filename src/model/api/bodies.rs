//! The bodies that JetStream reads, and that grants, MQTT or sources also read or write.
//!
//! The names for serde are upstream's, since errors quote them. Grants take these bodies apart without `..`,
//! so a new field does not compile until its permissions are decided.

use super::errors::ApiError;
use crate::base::json::is_zero;
use crate::model::{ConsumerAction, ConsumerConfig, RetentionPolicy};
use serde::{Deserialize, Serialize};

/// The fields of `STREAM.CREATE` and `STREAM.UPDATE` besides the configuration.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RequestFlags {
    #[serde(skip_serializing_if = "is_zero")]
    pub pedantic: bool,
}

/// The body of `STREAM.NAMES` and `STREAM.LIST`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename = "JSApiStreamNamesRequest")]
pub(crate) struct ListRequest {
    pub offset: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub subject: String,
}

impl ListRequest {
    /// Asks for all but the first `offset` items.
    pub(crate) fn after(offset: usize) -> Self {
        Self { offset: i64::try_from(offset).unwrap_or(i64::MAX), subject: String::new() }
    }
}

/// The body of `STREAM.INFO`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename = "JSApiStreamInfoRequest")]
pub(crate) struct InfoRequest {
    #[serde(skip_serializing_if = "is_zero")]
    pub offset: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub deleted_details: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub subjects_filter: String,
}

/// The body of `STREAM.PURGE`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename = "JSApiStreamPurgeRequest")]
pub(crate) struct PurgeRequest {
    #[serde(skip_serializing_if = "is_zero")]
    pub seq: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub filter: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub keep: u64,
}

/// The body of `STREAM.MSG.DELETE`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename = "JSApiMsgDeleteRequest")]
pub(crate) struct DeleteRequest {
    pub seq: u64,
    pub no_erase: bool,
}

/// The body of `STREAM.SNAPSHOT`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename = "JSApiStreamSnapshotRequest")]
pub(crate) struct SnapshotRequest {
    pub deliver_subject: String,
    pub no_consumers: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub chunk_size: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub window_size: i64,
    /// Whether to check all messages, which every snapshot does.
    pub jsck: bool,
}

/// A request to create or update a consumer.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CreateConsumerRequest {
    pub stream_name: String,
    pub config: ConsumerConfig,
    pub action: ConsumerAction,
    #[serde(skip_serializing_if = "is_zero")]
    pub pedantic: bool,
}

impl CreateConsumerRequest {
    /// Creates the consumer, or updates it.
    pub(crate) fn new(stream: &str, config: ConsumerConfig) -> Self {
        Self { stream_name: stream.to_owned(), config, ..Self::default() }
    }

    /// Whether the request is for a mirror's or source's ephemeral consumer, which lasts only while
    /// that stream is connected.
    pub(crate) fn is_transient(&self, retention: RetentionPolicy) -> bool {
        self.config.direct && (!self.config.sourcing || retention == RetentionPolicy::Limits)
    }
}

/// The part of any response that tells whether its request has failed.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Outcome {
    pub error: Option<ApiError>,
}
