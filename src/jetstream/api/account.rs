//! Requests about an account.

use super::{Call, Mode};
use crate::base::json;
use crate::config::accounts::AccountJetStream;
use crate::jetstream::common::response::Answer;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata::API_LEVEL;
use crate::jetstream::plan::assignment::{Assigned, consumer_replicas};
use crate::jetstream::stream::Stream;
use crate::jetstream::usage::{TIERS, tier_of};
use crate::model::{StorageType, StreamConfig};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Serialize)]
struct AccountInfo<'a> {
    #[serde(flatten)]
    all: Tier,
    #[serde(skip_serializing_if = "str::is_empty")]
    domain: &'a str,
    api: ApiStats,
    /// Keyed by tier name, such as `R3`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    tiers: BTreeMap<String, Tier>,
}

/// Usage and limits of a tier.
#[derive(Clone, Default, Serialize)]
struct Tier {
    memory: u64,
    storage: u64,
    reserved_memory: u64,
    reserved_storage: u64,
    streams: usize,
    consumers: usize,
    limits: Limits,
}

impl Tier {
    fn add(&mut self, stream: &Used) {
        let reserved = u64::try_from(stream.config.max_bytes).unwrap_or(0);
        let sum = match stream.config.storage {
            StorageType::File => &mut self.reserved_storage,
            StorageType::Memory => &mut self.reserved_memory,
        };
        *sum = sum.saturating_add(reserved);
        self.streams += 1;
    }
}

/// An account's limits; -1 means none.
#[derive(Clone, Default, Serialize)]
struct Limits {
    max_memory: i64,
    max_storage: i64,
    max_streams: i64,
    max_consumers: i64,
    max_ack_pending: i64,
    memory_max_stream_bytes: i64,
    storage_max_stream_bytes: i64,
    max_bytes_required: bool,
}

impl From<&AccountJetStream> for Limits {
    fn from(limits: &AccountJetStream) -> Self {
        Self {
            max_memory: limits.max_memory,
            max_storage: limits.max_store,
            max_streams: limits.max_streams,
            max_consumers: limits.max_consumers,
            max_ack_pending: limits.max_ack_pending,
            memory_max_stream_bytes: limits.memory_max_stream_bytes,
            storage_max_stream_bytes: limits.store_max_stream_bytes,
            max_bytes_required: limits.max_bytes_required,
        }
    }
}

#[derive(Serialize)]
struct ApiStats {
    level: u32,
    total: u64,
    errors: u64,
}

/// A stream, and what it uses.
struct Used {
    config: Arc<StreamConfig>,
    /// The replicas of each consumer.
    consumers: Vec<usize>,
}

/// The account's streams on all servers.
fn streams(call: &Call<'_>) -> Result<Vec<Used>, ApiError> {
    let Mode::Clustered(cluster) = &call.mode else {
        let used = |stream: Arc<Stream>| Used {
            config: stream.config(),
            consumers: vec![1; stream.num_consumers()],
        };
        return Ok(call.account.streams().into_iter().map(used).collect());
    };
    let used = |one: &Assigned| {
        let config = one.stream.config.clone();
        let replicas = one.consumers.values().map(|it| consumer_replicas(&it.config, &config));
        Used { consumers: replicas.collect(), config }
    };
    let name = &call.account.account.name;
    cluster.meta.read_proposed_table(|table| table.of_account(name).map(used).collect())
}

/// `ACCOUNT.PURGE.<account>`, from the system account. `start` begins or proposes the deletion.
pub(super) fn purge(name: &str, start: impl FnOnce() -> Result<(), ApiError>) -> Answer {
    if name.contains(['/', '\\']) {
        return Err(errors::stream_general_error("account name can not contain path separators"));
    }
    start()?;
    Ok(b"{\"initiated\":true}".to_vec())
}

/// `INFO`: the account's usage and limits.
pub(super) fn info(call: &Call<'_>) -> Answer {
    let account = call.account;
    let (mut all, mut tiers) = (Tier::default(), BTreeMap::<String, Tier>::new());
    for stream in &streams(call)? {
        all.add(stream);
        all.consumers += stream.consumers.len();
        tiers.entry(TIERS[tier_of(&stream.config)].to_owned()).or_default().add(stream);
        for replicas in &stream.consumers {
            tiers.entry(format!("R{replicas}")).or_default().consumers += 1;
        }
    }
    for (at, name) in TIERS.into_iter().enumerate() {
        if let Some(tier) = if at == 0 { Some(&mut all) } else { tiers.get_mut(name) } {
            tier.memory = account.used(at, StorageType::Memory);
            tier.storage = account.used(at, StorageType::File);
        }
    }
    let limits = account.limits.load();
    let (total, errors) = account.all_requests();
    if limits.tiers.is_empty() {
        tiers.clear();
        all.limits = (&**limits).into();
    }
    for (name, limits) in &limits.tiers {
        tiers.entry(name.clone()).or_default().limits = limits.into();
    }
    Ok(json::compact(&AccountInfo {
        all,
        domain: &account.ctx.options.load().domain,
        api: ApiStats { level: API_LEVEL, total, errors },
        tiers,
    }))
}
