//! Checks a stream against the limits of the server and the account.

use super::{Setting, invalid};
use crate::base::sorted::SortedMap;
use crate::config::accounts::AccountJetStream;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::assignment::consumer_replicas;
use crate::jetstream::plan::consumer_config::is_counted;
use crate::jetstream::reservations::Capacity;
use crate::jetstream::usage::tier_of;
use crate::model::{ConsumerConfig, StorageType, StreamConfig};
use crate::store::stream::seq_max;

/// Checks that a store can begin at `first_seq`, as that of each new replica does.
pub(super) fn check_first_seq(config: &StreamConfig) -> Result<(), ApiError> {
    let last = seq_max(config.storage);
    match config.first_seq > last {
        true => {
            Err(invalid(format_args!("first sequence can be at most {last} with this storage")))
        }
        false => Ok(()),
    }
}

/// Checks `max_bytes` against the account's rules for it.
pub(super) fn check_max_bytes(
    config: &StreamConfig,
    account: &AccountJetStream,
) -> Result<(), ApiError> {
    let account = account.tier(config.num_replicas).ok_or(errors::NO_LIMITS)?;
    let limit = match config.storage {
        StorageType::File => account.store_max_stream_bytes,
        StorageType::Memory => account.memory_max_stream_bytes,
    };
    if account.max_bytes_required && config.max_bytes <= 0 {
        return Err(errors::STREAM_MAX_BYTES_REQUIRED);
    }
    match limit > 0 && config.max_bytes > limit {
        true => Err(errors::STREAM_MAX_STREAM_BYTES_EXCEEDED),
        false => Ok(()),
    }
}

/// The other streams that count against the same limits as this one.
fn competing_streams<'a>(
    config: &'a StreamConfig,
    setting: &'a Setting<'_>,
) -> impl Iterator<Item = &'a StreamConfig> {
    let others =
        setting.streams.iter().map(|other| &**other).filter(|other| other.name != config.name);
    others.filter(|other| setting.account.tiers.is_empty() || tier_of(other) == tier_of(config))
}

/// Checks a stream's reservation and `max_consumers` against account and server. `old` is the
/// configuration before an update.
///
/// # Errors
/// If a limit would be exceeded.
pub fn check_capacity(
    config: &StreamConfig,
    old: Option<&StreamConfig>,
    setting: &Setting<'_>,
) -> Result<(), ApiError> {
    let account = setting.account.tier(config.num_replicas).ok_or(errors::NO_LIMITS)?;
    // Without tiers, every replica counts.
    let footprint = |config: &StreamConfig| {
        let copies = if setting.account.tiers.is_empty() { config.num_replicas.max(1) } else { 1 };
        config.max_bytes.max(0).saturating_mul(copies)
    };
    if account.max_consumers > 0 && config.max_consumers > account.max_consumers {
        return Err(errors::MAXIMUM_CONSUMERS_LIMIT);
    }
    let (total, server, error) = match config.storage {
        StorageType::File => {
            (account.max_store, setting.capacities.file, errors::STORAGE_RESOURCES_EXCEEDED)
        }
        StorageType::Memory => {
            (account.max_memory, setting.capacities.memory, errors::MEMORY_RESOURCES_EXCEEDED)
        }
    };
    let others = competing_streams(config, setting).filter(|other| other.storage == config.storage);
    let reserved = match total {
        ..0 => 0,
        _ => others.fold(0i64, |sum, other| sum.saturating_add(footprint(other))),
    };
    // A new stream without `max_bytes` needs at least one free byte.
    let least = if old.is_none() { 1 } else { 0 };
    let more = config.max_bytes.max(0) - old.map_or(0, |old| old.max_bytes.max(0));
    let fits = Capacity { total, reserved }.fits(footprint(config).max(least));
    match fits && server.fits(more.max(least)) {
        true => Ok(()),
        false => Err(error),
    }
}

fn changes_tier(config: &StreamConfig, old: &StreamConfig, setting: &Setting<'_>) -> bool {
    !setting.account.tiers.is_empty() && tier_of(config) != tier_of(old)
}

/// Checks that the account has room for a stream with its new number of replicas.
///
/// # Errors
/// If a limit would be exceeded.
pub fn check_scaling(
    config: &StreamConfig,
    old: &StreamConfig,
    setting: &Setting<'_>,
) -> Result<(), ApiError> {
    let grows = config.num_replicas > old.num_replicas;
    if grows || changes_tier(config, old, setting) {
        check_streams(config, setting)?;
    }
    if grows { check_capacity(config, None, setting) } else { Ok(()) }
}

/// Checks the replicas that a cancellation brings back. The account may have used their room since.
///
/// # Errors
/// If a limit would be exceeded.
pub fn check_cancellation(
    config: &StreamConfig,
    old: &StreamConfig,
    setting: &Setting<'_>,
) -> Result<(), ApiError> {
    if config.num_replicas > old.num_replicas || changes_tier(config, old, setting) {
        check_max_bytes(config, setting.account)?;
        check_streams(config, setting)?;
        check_capacity(config, Some(old), setting)?;
    }
    Ok(())
}

/// Checks the tiers that a stream's consumers enter when its replicas or its retention change.
///
/// # Errors
/// If such a tier would exceed its `max_consumers`.
pub fn check_consumer_tiers<'a>(
    config: &StreamConfig,
    old: &StreamConfig,
    account: &AccountJetStream,
    consumers: impl Iterator<Item = &'a ConsumerConfig>,
) -> Result<(), ApiError> {
    if account.tiers.is_empty() {
        return Ok(());
    }
    // By tier: its consumers before and after the change.
    let mut counts = SortedMap::<usize, (i64, i64)>::new();
    for consumer in consumers.filter(|consumer| is_counted(consumer)) {
        counts.entry(consumer_replicas(consumer, old)).or_default().0 += 1;
        counts.entry(consumer_replicas(consumer, config)).or_default().1 += 1;
    }
    for (tier, (before, after)) in counts {
        let max = account.tier(tier as i64).map_or(0, |limits| limits.max_consumers);
        if max > 0 && after > max.max(before) {
            return Err(errors::MAXIMUM_CONSUMERS_LIMIT);
        }
    }
    Ok(())
}

/// Whether an account may have one more stream.
///
/// # Errors
/// If the account has reached its limit of streams.
pub fn check_streams(config: &StreamConfig, setting: &Setting<'_>) -> Result<(), ApiError> {
    let account = setting.account.tier(config.num_replicas).ok_or(errors::NO_LIMITS)?;
    let reaches = |limit| {
        setting.streams.iter().len() >= limit && competing_streams(config, setting).count() >= limit
    };
    match usize::try_from(account.max_streams) {
        Ok(limit @ 1..) if reaches(limit) => Err(errors::MAXIMUM_STREAMS_LIMIT),
        _ => Ok(()),
    }
}
