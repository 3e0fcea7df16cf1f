//! The groups that run on this server, for monitoring.

use super::Group;
use crate::base::lock::{Mutex, Rank};
use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};

/// All groups by name.
#[derive(Debug)]
pub struct Groups {
    by_name: Mutex<BTreeMap<String, Weak<Group>>>,
    /// Catch-up bytes in flight, over all groups.
    pub catch_up_bytes: AtomicUsize,
    /// The catch-ups that this server serves.
    pub catch_ups: AtomicUsize,
}

impl Default for Groups {
    fn default() -> Self {
        Self {
            by_name: Mutex::new(Rank::Leaf, BTreeMap::new()),
            catch_up_bytes: AtomicUsize::new(0),
            catch_ups: AtomicUsize::new(0),
        }
    }
}

impl Groups {
    pub(super) fn add(&self, group: &Arc<Group>) {
        self.by_name.lock().insert(group.name.clone(), Arc::downgrade(group));
    }

    pub(super) fn remove(&self, group: &Group) {
        let mut groups = self.by_name.lock();
        if groups.get(&group.name).is_some_and(|other| std::ptr::eq(other.as_ptr(), group)) {
            groups.remove(&group.name);
        }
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
