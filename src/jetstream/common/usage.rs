//! Tracks the storage used per account and per server, and enforces their limits.

use super::account::AccountContext;
use super::policy::Policy;
use crate::base::limits::MQTT_RESERVE_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::jetstream::errors::{self, ApiError};
use crate::model::{StorageType, StreamConfig};
use crate::raft::wire::PeerId;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// A small message with a subject of its own takes about this many times its size in memory.
const FOOTPRINT_FACTOR: u64 = 16;

/// Bytes in use.
#[derive(Debug, Default)]
pub struct Usage {
    file: AtomicI64,
    memory: AtomicI64,
    /// The lack of space was reported, and nothing has been freed since.
    is_full: AtomicBool,
}

impl Usage {
    fn of(&self, storage: StorageType) -> &AtomicI64 {
        match storage {
            StorageType::File => &self.file,
            StorageType::Memory => &self.memory,
        }
    }

    /// Bytes of a kind of storage.
    pub fn get(&self, storage: StorageType) -> u64 {
        u64::try_from(self.of(storage).load(Ordering::Relaxed)).unwrap_or(0)
    }

    fn change(&self, storage: StorageType, by: i64) {
        self.of(storage).fetch_add(by, Ordering::Relaxed);
        if by < 0 {
            self.is_full.store(false, Ordering::Relaxed);
        }
    }
}

/// The names of the tiers by their number of replicas. Tier 0 stands for all streams.
pub const TIERS: [&str; 6] = ["", "R1", "R2", "R3", "R4", "R5"];
const STORAGES: [StorageType; 2] = [StorageType::Memory, StorageType::File];

/// The tier of a stream.
pub fn tier_of(config: &StreamConfig) -> usize {
    usize::try_from(config.num_replicas).unwrap_or(1).clamp(1, TIERS.len() - 1)
}

/// What an account uses on one server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// Bytes in memory and in files, by tier.
    pub bytes: [[u64; 2]; TIERS.len()],
    /// API requests, and those that failed.
    pub requests: [u64; 2],
}

/// What an account uses by tier, here and on other servers.
#[derive(Debug)]
pub struct Tiers {
    /// Usage on this server, starting at tier 1.
    here: [Usage; TIERS.len() - 1],
    /// The sum of `shares`, so that publishers need no lock.
    elsewhere: [Usage; TIERS.len()],
    shares: Mutex<SortedMap<PeerId, Share>>,
}

impl Default for Tiers {
    fn default() -> Self {
        Self {
            here: Default::default(),
            elsewhere: Default::default(),
            shares: Mutex::new(Rank::Leaf, SortedMap::new()),
        }
    }
}

impl Tiers {
    /// Replaces the share of another server.
    pub fn set_share(&self, peer: PeerId, share: Share) {
        let before = self.shares.lock().insert(peer, share).unwrap_or_default();
        for (tier, sum) in self.elsewhere.iter().enumerate() {
            for (kind, storage) in STORAGES.into_iter().enumerate() {
                sum.change(
                    storage,
                    share.bytes[tier][kind].wrapping_sub(before.bytes[tier][kind]) as i64,
                );
            }
        }
    }
}

impl AccountContext {
    /// Adds `by` bytes, which may be negative, to the account, tier and server usage.
    pub fn change_usage(&self, stream: &StreamConfig, by: i64) {
        for usage in [&self.usage, self.usage_here(tier_of(stream)), &self.ctx.usage] {
            usage.change(stream.storage, by);
        }
    }

    fn usage_here(&self, tier: usize) -> &Usage {
        tier.checked_sub(1).map_or(&self.usage, |at| &self.tiers.here[at])
    }

    /// The account's usage on this server.
    pub fn share(&self) -> Share {
        let bytes =
            std::array::from_fn(|tier| STORAGES.map(|storage| self.usage_here(tier).get(storage)));
        Share { bytes, requests: self.requests.counts().into() }
    }

    /// The bytes of a tier on all servers.
    pub fn used(&self, tier: usize, storage: StorageType) -> u64 {
        self.usage_here(tier).get(storage) + self.tiers.elsewhere[tier].get(storage)
    }

    /// Its API requests on all servers, and those that failed.
    pub fn all_requests(&self) -> (u64, u64) {
        self.tiers.shares.lock().values().fold(self.requests.counts(), |(total, errors), share| {
            (total.saturating_add(share.requests[0]), errors.saturating_add(share.requests[1]))
        })
    }

    /// Checks that a stream may store `size` more bytes, on top of `grown` bytes not counted yet.
    ///
    /// # Errors
    /// If that exceeds the account's limit, or the server is full.
    pub fn check_usage(
        &self,
        stream: &StreamConfig,
        grown: u64,
        size: u64,
    ) -> Result<(), ApiError> {
        let storage = stream.storage;
        let kind = match storage {
            StorageType::File => "file",
            StorageType::Memory => "memory",
        };
        if grown + size > self.disk_room(stream) {
            let other = self.full_replica(stream);
            if other.is_none() {
                self.ctx.hub.env.space().note_refusal(size);
            }
            return Err(errors::disk_full(other.as_ref().unwrap_or(&self.ctx.identity.name)));
        }
        let log = &self.ctx.hub.log;
        if grown + size > self.account_room(stream).ok_or(errors::NO_LIMITS)? {
            if !self.usage.is_full.swap(true, Ordering::Relaxed) {
                let name = &self.account.name;
                log.warn(format_args!(
                    "JetStream {kind} resource limits exceeded for account: {name:?}"
                ));
            }
            return Err(errors::ACCOUNT_RESOURCES_EXCEEDED);
        }
        // As upstream, the last message may exceed the server's limit. It must not take MQTT's reserve.
        let more = if Policy::of(&stream.name).leaves_reserve { grown + size } else { grown };
        if self.ctx.usage.get(storage).saturating_add(more) > self.server_max(stream)
            || self.memory_left(stream) < grown + size
        {
            if !self.ctx.usage.is_full.swap(true, Ordering::Relaxed) {
                log.error(format_args!("JetStream {kind} resource limits exceeded for server"));
            }
            return Err(errors::INSUFFICIENT_RESOURCES);
        }
        Ok(())
    }

    /// Bytes that a stream may take at once, before [`AccountContext::check_usage`] has to look again.
    pub(crate) fn unchecked_room(&self, stream: &StreamConfig) -> u64 {
        match stream.storage {
            StorageType::File => self.room(stream),
            StorageType::Memory => self.room(stream).min(self.ctx.memory.left() / FOOTPRINT_FACTOR),
        }
    }

    /// What the memory of this server, and of the stream's other servers, has left for it.
    fn memory_left(&self, stream: &StreamConfig) -> u64 {
        let (budget, now) = (&self.ctx.memory, || self.ctx.hub.env.clock().now());
        match stream.storage {
            StorageType::File => u64::MAX,
            StorageType::Memory if budget.is_held_back(&self.account.name, &stream.name, now) => 0,
            StorageType::Memory => budget.left(),
        }
    }

    /// Bytes by which a stream may grow.
    pub fn room(&self, stream: &StreamConfig) -> u64 {
        let server = self.server_max(stream).saturating_sub(self.ctx.usage.get(stream.storage));
        let machine = self.disk_room(stream).min(self.memory_left(stream));
        server.min(machine).min(self.account_room(stream).unwrap_or(0))
    }

    fn disk_room(&self, stream: &StreamConfig) -> u64 {
        let space = self.ctx.hub.env.space();
        match stream.storage {
            StorageType::Memory => u64::MAX,
            _ if Policy::of(&stream.name).takes_reserve => space.admitted_with_reserve(),
            StorageType::File if self.full_replica(stream).is_some() => 0,
            StorageType::File => space.admitted(),
        }
    }

    /// Another server with a full disk, if that leaves a stream no majority with room.
    fn full_replica(&self, stream: &StreamConfig) -> Option<String> {
        let short = Some(self.ctx.short_replicas.load()).filter(|short| !short.is_empty())?;
        short.get(&(self.account.name.clone(), stream.name.clone())).cloned()
    }

    /// Bytes by which the account's limits let a stream grow; `None` if its tier has no limits. A
    /// tier's limit counts each message once; an untiered limit counts every replica.
    fn account_room(&self, stream: &StreamConfig) -> Option<u64> {
        let (all, tier) = (self.limits.load(), tier_of(stream));
        let limits = all.tier(stream.num_replicas)?;
        let max = match stream.storage {
            StorageType::File => limits.max_store,
            StorageType::Memory => limits.max_memory,
        };
        let Ok(max) = u64::try_from(max) else { return Some(u64::MAX) };
        let max = usable(max, stream);
        // The other replicas of what is stored here count before their servers report them.
        let copies = self.usage_here(tier).get(stream.storage) * (tier as u64 - 1);
        let used = |tier: usize| {
            let elsewhere = self.tiers.elsewhere[tier].get(stream.storage);
            self.usage_here(tier).get(stream.storage) + elsewhere.max(copies)
        };
        Some(match all.tiers.is_empty() {
            true => max.saturating_sub(used(0)) / tier as u64,
            false => max.saturating_sub(used(tier).div_ceil(tier as u64)),
        })
    }

    fn server_max(&self, stream: &StreamConfig) -> u64 {
        let options = self.ctx.options.load();
        let max = match stream.storage {
            StorageType::File => options.max_store,
            StorageType::Memory => options.max_memory,
        };
        u64::try_from(max).map_or(u64::MAX, |max| usable(max, stream))
    }
}

/// The part of a storage limit up to which a stream takes messages.
fn usable(max: u64, stream: &StreamConfig) -> u64 {
    if Policy::of(&stream.name).leaves_reserve {
        max - (max / 16).min(MQTT_RESERVE_MAX)
    } else {
        max
    }
}
