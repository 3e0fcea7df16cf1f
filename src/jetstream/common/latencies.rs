//! How long JetStream takes for what clients wait for. `/metrics` shows it.

use crate::base::histogram::Histogram;
use crate::base::lock::{Mutex, Rank};
use crate::base::{Clock, Mono};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::OnceLock;
use std::time::Duration;

/// The most requests whose arrival [`Arrivals`] remembers.
const SLOTS: usize = 4096;

/// The histograms of one server.
#[derive(Debug, Default)]
pub struct Latencies {
    /// From a message's arrival at its stream to its acknowledgement.
    pub ack: Histogram,
    /// A sync of a stream or a Raft log.
    pub sync: Histogram,
    /// The time of a sync at the start, if that was slow.
    pub slow_sync: OnceLock<Duration>,
    /// From a leader's append of an entry to its commit.
    pub commit: Histogram,
    /// From a read-only API request to its response.
    pub api_info: Histogram,
    /// From any other API request to its response.
    pub api_change: Histogram,
    /// When the API requests arrived that the cluster may answer after a commit.
    pub arrivals: Arrivals,
}

impl Latencies {
    /// Runs a sync, and records how long it took.
    pub fn time_sync<R>(&self, clock: &Clock, sync: impl FnOnce() -> R) -> R {
        let began = clock.now();
        let result = sync();
        self.sync.record(clock.now().since(began), 1);
        result
    }
}

/// Arrival times by the hash of a request's reply subject, which is all of the request that the
/// log carries to the server that responds. Every server sees the request and most never respond,
/// so a new request simply takes an old one's slot.
#[derive(Debug)]
pub struct Arrivals(Mutex<Vec<Option<(u64, Mono)>>>);

impl Default for Arrivals {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, Vec::new()))
    }
}

impl Arrivals {
    /// Remembers a request.
    pub fn note(&self, reply: &[u8], arrived: Mono) {
        let (slot, hash) = place(reply);
        let mut slots = self.0.lock();
        slots.resize(SLOTS, None);
        slots[slot] = Some((hash, arrived));
    }

    /// When the request arrived, if that is still known.
    pub fn take(&self, reply: &[u8]) -> Option<Mono> {
        let (slot, hash) = place(reply);
        let taken = self.0.lock().get_mut(slot)?.take_if(|(noted, _)| *noted == hash);
        taken.map(|(_, arrived)| arrived)
    }
}

fn place(reply: &[u8]) -> (usize, u64) {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(reply);
    (hash as usize % SLOTS, hash)
}
