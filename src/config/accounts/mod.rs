//! The `accounts {}` block and subject mappings, as plain data. Users of an account are in
//! [`super::Options::users`] and [`super::Options::nkeys`] with the account's name.

mod approval;
mod exports;
mod imports;
mod links;
pub(super) mod mappings;
pub(super) mod parse;
mod subjects;

pub use approval::{Approvals, Exports, ImportError};
pub use subjects::ImportedSubjects;

use crate::auth::users::Permissions;
use crate::model::Rate;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// One destination of a subject mapping.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MapDest {
    /// Destination subject or template.
    pub subject: String,
    /// Share in percent.
    pub weight: u8,
    /// The cluster that this destination is for; empty means any.
    pub cluster: String,
}

/// A subject mapping.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mapping {
    /// Subject messages are published to.
    pub source: String,
    /// The destinations.
    pub dests: Vec<MapDest>,
}

/// Limits of an account; `None` and negative numbers mean no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountLimits {
    /// Client connections.
    pub max_connections: Option<i64>,
    /// Leaf node connections.
    pub max_leafnodes: Option<i64>,
    /// Subscriptions of each client.
    pub max_subscriptions: Option<i64>,
    /// Message payload, bytes.
    pub max_payload: Option<i64>,
}

/// JetStream limits of an account; -1 means no limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountJetStream {
    /// Bytes in memory.
    pub max_memory: i64,
    /// Bytes on disk.
    pub max_store: i64,
    /// Bytes of memory beside messages, on each server; `None` leaves it to the server.
    pub max_overhead: Option<i64>,
    /// Streams.
    pub max_streams: i64,
    /// Consumers.
    pub max_consumers: i64,
    /// Outstanding acknowledgements per consumer.
    pub max_ack_pending: i64,
    /// Bytes of one stream in memory.
    pub memory_max_stream_bytes: i64,
    /// Bytes of one stream on disk.
    pub store_max_stream_bytes: i64,
    /// Streams must set `max_bytes`.
    pub max_bytes_required: bool,
    /// Replication traffic uses this account instead of the system account.
    pub traffic_in_account: bool,
    /// Limits by replication tier, such as `R3`. If empty, the fields above apply to all streams;
    /// otherwise they hold the `R1` limits.
    pub tiers: BTreeMap<String, AccountJetStream>,
}

impl AccountJetStream {
    /// The memory and disk that `/jsz` reports as reserved. As upstream, that is the limits, where
    /// unlimited (-1) wraps to `u64::MAX`, and 0 if there are tiers.
    pub fn reserved(&self) -> (u64, u64) {
        match self.tiers.is_empty() {
            true => (self.max_memory as u64, self.max_store as u64),
            false => (0, 0),
        }
    }

    /// The limits for assets with this replica count; `None` if the account has no such tier.
    pub fn tier(&self, replicas: i64) -> Option<&Self> {
        if self.tiers.is_empty() {
            return Some(self);
        }
        let is_meant = |name: &str| {
            name.strip_prefix('R').is_some_and(|count| count.parse() == Ok(replicas.max(1)))
        };
        self.tiers.iter().find(|(name, _)| is_meant(name)).map(|(_, limits)| limits)
    }
}

impl Default for AccountJetStream {
    fn default() -> Self {
        Self {
            max_memory: -1,
            max_store: -1,
            max_overhead: None,
            max_streams: -1,
            max_consumers: -1,
            max_ack_pending: -1,
            memory_max_stream_bytes: -1,
            store_max_stream_bytes: -1,
            max_bytes_required: false,
            traffic_in_account: false,
            tiers: BTreeMap::new(),
        }
    }
}

/// `msg_trace` of an account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountTrace {
    /// Subject for the traces.
    pub dest: String,
    /// Percentage of traced messages.
    pub sampling: i32,
}

/// Latency tracking of a service export.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceLatency {
    /// Percentage of measured requests; with 0, a header decides.
    pub sampling: i32,
    /// Subject for the measurements.
    pub subject: String,
}

/// How a service responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServiceResponse {
    /// One message.
    #[default]
    Singleton,
    /// Several messages.
    Stream,
    /// One message in chunks.
    Chunked,
}

/// The kind of an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExportKind {
    /// Messages.
    Stream,
    /// Requests and their responses.
    Service {
        /// How the service responds.
        response: ServiceResponse,
        /// Time for a response; zero means the default.
        threshold: Duration,
        /// Latency tracking.
        latency: Option<ServiceLatency>,
        /// Importers may trace messages.
        allow_trace: bool,
    },
}

/// An export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Export {
    /// Subject offered.
    pub subject: String,
    /// Accounts that may import it; `None` allows all, an empty list none.
    pub accounts: Option<Vec<String>>,
    /// Position of the account's name in the subject, from 1; 0 if there is none.
    pub account_token_position: u32,
    /// A stream or a service.
    pub kind: ExportKind,
}

/// The kind of an import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportKind {
    /// Messages.
    Stream {
        /// Prefix of the subjects in the importing account.
        prefix: String,
        /// Message traces cross the import.
        allow_trace: bool,
    },
    /// Requests and their responses.
    Service {
        /// The service learns the requester's identity.
        share: bool,
    },
}

/// An import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    /// Exporting account.
    pub account: String,
    /// Subject in the exporting account.
    pub subject: String,
    /// Subject in the importing account; empty means the same.
    pub to: String,
    /// A stream or a service.
    pub kind: ImportKind,
}

/// One account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountOptions {
    /// Name.
    pub name: String,
    /// Public account nkey.
    pub nkey: String,
    /// Exports in the order of the file.
    pub exports: Vec<Export>,
    /// Imports in the order of the file.
    pub imports: Vec<Import>,
    /// Subject mappings.
    pub mappings: Vec<Mapping>,
    /// Limits.
    pub limits: AccountLimits,
    /// What all its connections may publish together.
    pub publish_rate: Option<Rate>,
    /// Permissions of users without their own.
    pub default_permissions: Option<Arc<Permissions>>,
    /// JetStream limits, if JetStream is on.
    pub jetstream: Option<AccountJetStream>,
    /// Message tracing.
    pub trace: AccountTrace,
}
