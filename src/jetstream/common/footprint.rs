//! Keeps streams in memory within the server's container.
//!
//! Limits and reports count a message as upstream does, which for a small one is a tenth of what it
//! takes. A server without a configured limit therefore also counts what the streams really take.

use crate::base::Mono;
use crate::base::limits::PROCESS_MEMORY;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::base::tally::{Reservation, Tally};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::Notify;

/// The memory that a server's streams in memory and their Raft logs take.
#[derive(Debug)]
pub struct MemoryBudget {
    taken: Arc<Tally>,
    max: AtomicU64,
    /// Woken while they take more than `max`. Only replicas cause that, since they cannot refuse.
    pub(crate) overdrawn: Notify,
    /// Until when streams take no messages for the sake of such a replica, by account and name.
    held_back: Mutex<SortedMap<(String, String), Mono>>,
    holds_back: AtomicBool,
}

/// One part of a [`MemoryBudget`]; released on drop.
#[derive(Debug)]
pub(crate) struct Footprint {
    held: Reservation,
    budget: Arc<MemoryBudget>,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self {
            taken: Arc::default(),
            max: AtomicU64::new(u64::MAX),
            overdrawn: Notify::new(),
            held_back: Mutex::new(Rank::Leaf, SortedMap::new()),
            holds_back: AtomicBool::new(false),
        }
    }
}

impl MemoryBudget {
    /// Sets the budget, in bytes; `None` for none.
    pub fn set_max(&self, max: Option<u64>) {
        self.max.store(max.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Adds a part without bytes.
    pub(crate) fn part(self: &Arc<Self>) -> Footprint {
        Footprint { held: self.taken.reserve(), budget: self.clone() }
    }

    /// Bytes that new messages may take. The rest of a small container would not hold the process
    /// itself, so they leave some of the budget.
    pub fn left(&self) -> u64 {
        let max = self.max.load(Ordering::Relaxed);
        (max - PROCESS_MEMORY.min(max / 6)).saturating_sub(self.taken.bytes() as u64)
    }

    pub(crate) fn is_overdrawn(&self) -> bool {
        self.taken.bytes() as u64 > self.max.load(Ordering::Relaxed)
    }

    /// Has these streams refuse messages for some time.
    pub(crate) fn hold_back(&self, streams: Vec<(String, String)>, until: Mono) {
        let mut held_back = self.held_back.lock();
        held_back.extend(streams.into_iter().map(|stream| (stream, until)));
        self.holds_back.store(true, Ordering::Relaxed);
    }

    /// Whether a stream has to refuse messages for the sake of another server.
    pub(crate) fn is_held_back(&self, account: &str, stream: &str, now: impl Fn() -> Mono) -> bool {
        if !self.holds_back.load(Ordering::Relaxed) {
            return false;
        }
        let (key, now) = ((account.to_owned(), stream.to_owned()), now());
        let mut held_back = self.held_back.lock();
        held_back.retain(|_, until| now < *until);
        self.holds_back.store(!held_back.is_empty(), Ordering::Relaxed);
        held_back.contains_key(&key)
    }
}

impl Footprint {
    /// Replaces its bytes.
    pub(crate) fn set(&mut self, bytes: usize) {
        self.held.set(bytes);
        if bytes > 0 && self.budget.is_overdrawn() {
            self.budget.overdrawn.notify_one();
        }
    }

    /// Whether more than half of the budget is taken.
    pub(crate) fn is_crowded(&self) -> bool {
        self.budget.left() < self.held.of_all() as u64
    }
}
