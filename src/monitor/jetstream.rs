//! JetStream's configuration, limits and usage, for `/jsz` and `/varz`.

use super::Monitor;
use crate::base::json::is_zero;
use crate::config::jetstream::{JetStreamLimits, JetStreamOptions};
use crate::jetstream::metadata::API_LEVEL;
use crate::jetstream::{Context, JetStream, JsAccount};
use crate::model::StorageType;
use serde::Serialize;
use std::sync::Arc;

impl Monitor {
    /// JetStream, while it is on.
    pub(super) fn jetstream(&self) -> Option<Arc<JetStream>> {
        self.jetstream.load_full()
    }
}

/// The JetStream configuration.
#[derive(Debug, Default, Serialize)]
pub struct Config {
    max_memory: i64,
    max_storage: i64,
    #[serde(skip_serializing_if = "String::is_empty")]
    store_dir: String,
    #[serde(skip_serializing_if = "is_zero")]
    sync_interval: u64,
    #[serde(skip_serializing_if = "is_zero")]
    sync_always: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    domain: String,
    #[serde(skip_serializing_if = "is_zero")]
    compress_ok: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    unique_tag: String,
    #[serde(skip_serializing_if = "is_zero")]
    strict: bool,
}

impl Config {
    pub fn of(ctx: &Context) -> Self {
        let options = ctx.options.load();
        let JetStreamOptions { max_memory, max_store, sync_interval, sync_always, .. } = **options;
        Self {
            max_memory,
            max_storage: max_store,
            store_dir: ctx.dir.to_string_lossy().into_owned(),
            sync_interval: super::blocks::nanos(sync_interval),
            sync_always,
            domain: options.domain.clone(),
            compress_ok: true,
            unique_tag: options.unique_tag.clone(),
            strict: !options.no_strict,
        }
    }

    /// Omits the store directory, which other servers do not need.
    pub fn without_dir(self) -> Self {
        Self { store_dir: String::new(), ..self }
    }
}

/// Limits of the server.
#[derive(Debug, Serialize)]
pub struct Limits {
    #[serde(skip_serializing_if = "is_zero")]
    max_request_batch: i64,
    #[serde(skip_serializing_if = "is_zero")]
    max_ack_pending: i64,
    #[serde(skip_serializing_if = "is_zero")]
    max_ha_assets: i64,
    #[serde(skip_serializing_if = "is_zero")]
    max_duplicate_window: u64,
    #[serde(skip_serializing_if = "is_zero")]
    max_batch_inflight_per_stream: i64,
    #[serde(skip_serializing_if = "is_zero")]
    max_batch_inflight_total: i64,
    #[serde(skip_serializing_if = "is_zero")]
    max_batch_size: i64,
    #[serde(skip_serializing_if = "is_zero")]
    max_batch_timeout: u64,
    #[serde(skip_serializing_if = "is_zero")]
    default_max_consumers: i64,
}

impl Limits {
    pub fn of(limits: &JetStreamLimits) -> Self {
        Self {
            max_request_batch: limits.max_request_batch,
            max_ack_pending: limits.max_ack_pending,
            max_ha_assets: limits.max_ha_assets,
            max_duplicate_window: super::blocks::nanos(limits.duplicates),
            max_batch_inflight_per_stream: limits.max_batch_inflight_per_stream,
            max_batch_inflight_total: limits.max_batch_inflight_total,
            max_batch_size: limits.max_batch_size,
            max_batch_timeout: super::blocks::nanos(limits.max_batch_timeout),
            default_max_consumers: limits.default_max_consumers,
        }
    }
}

/// The usage of a server or an account.
#[derive(Debug, Default, Serialize)]
pub struct Stats {
    pub memory: u64,
    pub storage: u64,
    pub reserved_memory: u64,
    pub reserved_storage: u64,
    pub accounts: usize,
    pub ha_assets: u64,
    pub api: Api,
}

/// JetStream API request counters.
#[derive(Debug, Default, Serialize)]
pub struct Api {
    pub level: u32,
    pub total: u64,
    pub errors: u64,
}

impl Stats {
    pub fn of(jetstream: &JetStream) -> Self {
        let ctx = jetstream.context();
        let accounts = jetstream.accounts();
        let capacities = ctx.reservations.capacities(&ctx.options.load());
        let reserved = |bytes: i64| u64::try_from(bytes).unwrap_or(0);
        let mut stats = Self {
            reserved_memory: reserved(capacities.memory.reserved),
            reserved_storage: reserved(capacities.file.reserved),
            accounts: accounts.len(),
            ha_assets: ctx.groups.count() as u64,
            api: Api { level: API_LEVEL, ..Api::default() },
            ..Self::default()
        };
        accounts.iter().for_each(|account| stats.add(account));
        stats
    }

    /// Sets usage and API counters to the account's cluster-wide totals.
    pub fn set_to(&mut self, account: &JsAccount) {
        self.memory = account.used(0, StorageType::Memory);
        self.storage = account.used(0, StorageType::File);
        (self.api.total, self.api.errors) = account.all_requests();
    }

    /// Adds the account's usage and API counters on this server.
    fn add(&mut self, account: &JsAccount) {
        self.memory += account.usage.get(StorageType::Memory);
        self.storage += account.usage.get(StorageType::File);
        let (total, errors) = account.requests.counts();
        self.api.total += total;
        self.api.errors += errors;
    }
}
