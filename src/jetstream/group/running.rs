//! The groups that run on this server.

use super::Group;
use crate::base::Mono;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};

/// All groups by name.
#[derive(Debug)]
pub struct Groups {
    by_name: Mutex<SortedMap<String, Weak<Group>>>,
    /// When a group last ended, or the first one began.
    last_end: Mutex<Option<Mono>>,
    /// Catch-up bytes in flight, over all groups.
    pub catch_up_bytes: AtomicUsize,
    /// The catch-ups that this server serves.
    pub catch_ups: AtomicUsize,
}

impl Default for Groups {
    fn default() -> Self {
        Self {
            by_name: Mutex::new(Rank::Leaf, SortedMap::new()),
            last_end: Mutex::new(Rank::Leaf, None),
            catch_up_bytes: AtomicUsize::new(0),
            catch_ups: AtomicUsize::new(0),
        }
    }
}

impl Groups {
    pub(super) fn add(&self, group: &Arc<Group>) {
        self.by_name.lock().insert(group.name.clone(), Arc::downgrade(group));
    }

    /// Since when this server has cast no vote in a group that is about to start.
    pub(super) fn absent_since(&self, name: &str, now: Mono) -> Mono {
        let is_running = self.by_name.lock().contains_key(name);
        if is_running { now } else { *self.last_end.lock().get_or_insert(now) }
    }

    pub(super) fn remove(&self, group: &Group) {
        let now = group.ctx.hub.env.clock().now();
        *self.last_end.lock() = Some(now);
        let mut groups = self.by_name.lock();
        if groups.get(&group.name).is_some_and(|other| std::ptr::eq(other.as_ptr(), group)) {
            groups.remove(&group.name);
        }
    }

    pub(in crate::jetstream) fn get(&self, name: &str) -> Option<Arc<Group>> {
        self.by_name.lock().get(name)?.upgrade()
    }

    /// All running groups.
    pub fn all(&self) -> Vec<Arc<Group>> {
        let groups: Vec<_> = self.by_name.lock().values().cloned().collect();
        groups.iter().filter_map(Weak::upgrade).collect()
    }

    /// The number of running groups.
    pub fn count(&self) -> usize {
        self.by_name.lock().len()
    }
}
