//! Bytes that the streams of all accounts have reserved by their `max_bytes`.

use crate::config::jetstream::JetStreamOptions;
use crate::model::{StorageType, StreamConfig};
use std::sync::atomic::{AtomicI64, Ordering};

/// Reserved bytes by storage type.
#[derive(Debug, Default)]
pub struct Reservations {
    file: AtomicI64,
    memory: AtomicI64,
}

impl Reservations {
    /// Replaces a stream's reservation for `old` with that for `new`.
    pub fn change(&self, new: Option<&StreamConfig>, old: Option<&StreamConfig>) {
        for (config, sign) in [(new, 1), (old, -1)] {
            let Some(config) = config.filter(|config| config.max_bytes > 0) else { continue };
            let count = match config.storage {
                StorageType::File => &self.file,
                StorageType::Memory => &self.memory,
            };
            count.fetch_add(sign * config.max_bytes, Ordering::Relaxed);
        }
    }

    /// The server's limits and reservations.
    pub fn capacities(&self, options: &JetStreamOptions) -> Capacities {
        let room = |total, reserved: &AtomicI64| Capacity {
            total,
            reserved: reserved.load(Ordering::Relaxed),
        };
        Capacities {
            file: room(options.max_store, &self.file),
            memory: room(options.max_memory, &self.memory),
        }
    }
}

/// A storage limit, and how much of it streams have reserved with `max_bytes`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capacity {
    /// The limit in bytes; -1 means none.
    pub total: i64,
    /// Bytes that streams have reserved.
    pub reserved: i64,
}

/// A server's limits and reservations, by kind of storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capacities {
    /// On disk.
    pub file: Capacity,
    /// In memory.
    pub memory: Capacity,
}

impl Capacities {
    /// No limit.
    pub const UNLIMITED: Self = Self {
        file: Capacity { total: -1, reserved: 0 },
        memory: Capacity { total: -1, reserved: 0 },
    };
}

impl Capacity {
    /// Whether that many bytes still fit.
    pub fn fits(self, bytes: i64) -> bool {
        self.total < 0 || (self.reserved <= self.total && bytes <= self.total - self.reserved)
    }
}
