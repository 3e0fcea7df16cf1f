//! Requests about an account.

use super::{Call, Mode};
use crate::base::json;
use crate::base::sorted::SortedMap;
use crate::config::accounts::AccountJetStream;
use crate::jetstream::common::response::Answer;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata::API_LEVEL;
use crate::jetstream::plan::assignment::{Assigned, consumer_replicas};
use crate::jetstream::usage::{TIERS, tier_of};
use crate::model::{StorageType, StreamConfig};
use serde::Serialize;

#[derive(Serialize)]
struct AccountInfo<'a> {
    #[serde(flatten)]
    all: Tier,
    #[serde(skip_serializing_if = "str::is_empty")]
    domain: &'a str,
    api: ApiStats,
    /// Keyed by tier name, such as `R3`.
    #[serde(skip_serializing_if = "SortedMap::is_empty")]
    tiers: SortedMap<String, Tier>,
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
    fn add(&mut self, stream: &StreamConfig) {
        let reserved = u64::try_from(stream.max_bytes).unwrap_or(0);
        let sum = match stream.storage {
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

/// Counts the account's streams and consumers on all servers, in the order of [`TIERS`]. Consumers
/// are only visited if their tiers are needed.
fn count(call: &Call<'_>, is_tiered: bool) -> Result<[Tier; TIERS.len()], ApiError> {
    let mut tiers = <[Tier; TIERS.len()]>::default();
    let Mode::Clustered(cluster) = &call.mode else {
        for stream in call.account.streams() {
            let config = stream.config();
            tiers[0].add(&config);
            tiers[tier_of(&config)].add(&config);
            tiers[0].consumers += stream.num_consumers();
        }
        tiers[1].consumers = tiers[0].consumers;
        return Ok(tiers);
    };
    cluster.meta.read_proposed_table(|table| {
        for Assigned { stream, consumers, .. } in table.of_account(&call.account.account.name) {
            tiers[0].add(&stream.config);
            tiers[tier_of(&stream.config)].add(&stream.config);
            tiers[0].consumers += consumers.len();
            if is_tiered {
                for consumer in consumers.values() {
                    let replicas = consumer_replicas(&consumer.config, &stream.config);
                    tiers[replicas.min(TIERS.len() - 1)].consumers += 1;
                }
            }
        }
        tiers
    })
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
    let limits = account.limits.load();
    let mut tiers = SortedMap::new();
    for (at, mut tier) in count(call, !limits.tiers.is_empty())?.into_iter().enumerate() {
        if at == 0 || tier.streams + tier.consumers > 0 {
            tier.memory = account.used(at, StorageType::Memory);
            tier.storage = account.used(at, StorageType::File);
            tiers.insert(TIERS[at].to_owned(), tier);
        }
    }
    let mut all = tiers.remove(TIERS[0]).unwrap_or_default();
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
