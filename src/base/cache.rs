//! A budget of memory for values that their owners can make again.
//!
//! An owner keeps each value in a [`Cached`], and needs no key to find it. The [`Cache`] takes
//! values that were not used lately away from any owner, also from one that is idle.

use super::limits::CACHE_BYTES_DEFAULT;
use super::lock::{Mutex, Rank};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

/// The queue is not searched for dropped values while it is shorter than this.
const PRUNED_MIN: usize = 64;

/// The memory for all [`Cached`] values of a server. It has two parts, so that large values that are
/// quick to make do not displace small ones that take long.
#[derive(Debug)]
pub struct Cache {
    /// Three quarters, for values that tell where data is.
    pub indexes: Budget,
    /// One quarter, for copies of data.
    pub data: Budget,
}

impl Default for Cache {
    fn default() -> Self {
        let cache = Self { indexes: Budget::new(), data: Budget::new() };
        cache.set_budget(CACHE_BYTES_DEFAULT);
        cache
    }
}

impl Cache {
    /// Sets how many bytes all values may take.
    pub fn set_budget(&self, bytes: usize) {
        self.indexes.set(bytes / 4 * 3);
        self.data.set(bytes / 4);
    }

    /// The bytes that all values take.
    pub fn held(&self) -> usize {
        self.indexes.held() + self.data.held()
    }

    /// Drops the values that were not used since the last call.
    pub fn release_idle(&self) {
        self.indexes.release_idle();
        self.data.release_idle();
    }
}

/// A part of the [`Cache`], whose values displace each other.
#[derive(Debug)]
pub struct Budget {
    bytes: AtomicUsize,
    held: Arc<AtomicUsize>,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    /// The next one to lose its value comes first.
    slots: VecDeque<Weak<dyn Release>>,
    /// The length at which the slots that their owners dropped are taken out.
    prune_at: usize,
}

trait Release: Send + Sync {
    /// Drops the value, unless it was used since the last call. Returns whether it did.
    fn release_if_idle(&self) -> bool;
}

struct Slot<T> {
    held: Arc<AtomicUsize>,
    state: Mutex<State<T>>,
}

struct State<T> {
    value: Option<T>,
    /// What the slot counts against the budget, also while its owner has taken the value.
    bytes: usize,
    used: bool,
    queued: bool,
}

impl<T: Send> Release for Slot<T> {
    fn release_if_idle(&self) -> bool {
        let mut state = self.state.lock();
        if std::mem::take(&mut state.used) {
            return false;
        }
        self.held.fetch_sub(std::mem::take(&mut state.bytes), Ordering::Relaxed);
        (state.value, state.queued) = (None, false);
        true
    }
}

impl<T> Drop for Slot<T> {
    fn drop(&mut self) {
        self.held.fetch_sub(self.state.get_mut().bytes, Ordering::Relaxed);
    }
}

impl Budget {
    fn new() -> Self {
        let queue = Mutex::new(Rank::Leaf, Queue::default());
        Self { bytes: AtomicUsize::new(0), held: Arc::default(), queue }
    }

    fn set(&self, bytes: usize) {
        self.bytes.store(bytes, Ordering::Relaxed);
        self.trim();
    }

    fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    fn release_idle(&self) {
        let count = self.queue.lock().slots.len();
        (0..count).for_each(|_| self.release_next_if_idle());
    }

    fn trim(&self) {
        let is_over = || self.held() > self.bytes.load(Ordering::Relaxed);
        if is_over() {
            // The first round may find every value used.
            let tries = 2 * self.queue.lock().slots.len();
            (0..tries).take_while(|_| is_over()).for_each(|_| self.release_next_if_idle());
        }
    }

    fn release_next_if_idle(&self) {
        let Some(next) = self.queue.lock().slots.pop_front() else { return };
        if next.upgrade().is_some_and(|slot| !slot.release_if_idle()) {
            self.queue.lock().slots.push_back(next);
        }
    }

    fn enqueue(&self, slot: Weak<dyn Release>) {
        let mut queue = self.queue.lock();
        if queue.slots.len() >= queue.prune_at {
            queue.slots.retain(|slot| slot.strong_count() > 0);
            queue.prune_at = PRUNED_MIN.max(2 * queue.slots.len());
        }
        queue.slots.push_back(slot);
    }
}

/// A place for a value that the [`Cache`] may drop at any time.
pub struct Cached<T>(Option<Arc<Slot<T>>>);

impl<T> Default for Cached<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> std::fmt::Debug for Cached<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Cached").finish_non_exhaustive()
    }
}

impl<T: Send + 'static> Cached<T> {
    /// Passes the value to `read`, if it is still there. `read` must take no lock.
    pub fn with<R>(&self, read: impl FnOnce(&T) -> R) -> Option<R> {
        let mut state = self.0.as_ref()?.state.lock();
        state.used = true;
        state.value.as_ref().map(read)
    }

    /// Takes the value out, to change it or to use it for long. Putting it back is cheap.
    pub fn take(&mut self) -> Option<T> {
        self.0.as_ref()?.state.lock().value.take()
    }

    /// Keeps a value that has allocated `bytes`, at the expense of others.
    pub fn put(&mut self, budget: &Budget, value: T, bytes: usize) {
        let bytes = bytes + size_of::<Slot<T>>();
        let slot = self.0.get_or_insert_with(|| {
            let state = State { value: None, bytes: 0, used: false, queued: false };
            Arc::new(Slot { held: budget.held.clone(), state: Mutex::new(Rank::Leaf, state) })
        });
        let was_queued = {
            let mut state = slot.state.lock();
            if state.bytes != bytes {
                slot.held.fetch_add(bytes.wrapping_sub(state.bytes), Ordering::Relaxed);
            }
            // A new value counts as used only from its second use on.
            (state.value, state.bytes, state.used) = (Some(value), bytes, state.queued);
            std::mem::replace(&mut state.queued, true)
        };
        if !was_queued {
            budget.enqueue(Arc::<Slot<T>>::downgrade(slot));
        }
        budget.trim();
    }

    /// Drops the value.
    pub fn clear(&mut self) {
        self.0 = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(cache: &Cache, value: usize) -> Cached<usize> {
        let mut cached = Cached::default();
        cached.put(&cache.data, value, 1000);
        cached
    }

    #[test]
    fn values_in_use_stay_and_all_keep_within_the_budget() {
        let cache = Cache::default();
        cache.set_budget(4 * 20_000);
        let mut all: Vec<_> = (0..100).map(|value| put(&cache, value)).collect();
        let hot = put(&cache, 7);
        for value in 0..1000 {
            assert_eq!(hot.with(|value| *value), Some(7));
            all.push(put(&cache, value));
            assert!(cache.held() <= 20_000);
        }
        let left = all.iter_mut().filter_map(Cached::take).count();
        assert!((15..20).contains(&left), "{left}");
        drop((all, hot));
        assert_eq!(cache.held(), 0);
    }

    #[test]
    fn idle_and_dropped_values_leave_nothing() {
        let cache = Cache::default();
        (0..10_000).for_each(|value| _ = put(&cache, value));
        assert!(cache.data.queue.lock().slots.len() <= PRUNED_MIN);
        let (idle, mut taken) = (put(&cache, 1), put(&cache, 2));
        assert_eq!((idle.with(|value| *value), taken.take()), (Some(1), Some(2)));
        cache.release_idle();
        assert!(cache.held() > 1000);
        cache.release_idle();
        assert_eq!((cache.held(), idle.with(|value| *value)), (0, None));
        // A value that comes back counts again.
        taken.put(&cache.data, 2, 1000);
        cache.set_budget(0);
        assert_eq!((cache.held(), taken.take()), (0, None));
    }
}
