//! Bytes that the streams of all accounts have reserved by their `max_bytes`.

use super::stream::config::{Capacities, Capacity};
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
