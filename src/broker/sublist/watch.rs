//! Watches on whether literal subjects have subscribers.

use crate::base::long_step;
use crate::base::sorted::Sort as _;
use hashbrown::HashMap;
use smallvec::SmallVec;
use std::sync::Weak;

/// One who wants to know when a subject gets its first subscriber or loses its last one.
pub trait Watcher: Send + Sync {
    /// Called under the sublist's lock, before the change is visible to others.
    fn changed(&self);

    /// Called without a lock, after an import of the subject has come or gone.
    fn importers_changed(&self) {}
}

crate::base::debug_by_name!(Watcher);

/// The watches of a sublist. Most have none.
#[derive(Debug, Default)]
pub(super) struct Watches(HashMap<Watched, Watch>);

/// The key of a watch: the subject, and after a blank the queue group if there is one.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Watched(Box<[u8]>);

impl Watched {
    fn new(subject: &[u8], queue: &[u8]) -> Self {
        Self(if queue.is_empty() { subject.into() } else { [subject, b" ", queue].concat().into() })
    }

    fn subject(&self) -> &[u8] {
        self.0.split(|byte| *byte == b' ').next().unwrap_or_default()
    }
}

#[derive(Debug)]
struct Watch {
    interest: bool,
    watchers: SmallVec<[Weak<dyn Watcher>; 1]>,
}

impl Watch {
    /// Forgets the watchers that are gone. Returns whether any is left.
    fn sweep(&mut self) -> bool {
        long_step::count(1 + self.watchers.len() / 16);
        self.watchers.retain(|watcher| watcher.strong_count() > 0);
        !self.watchers.is_empty()
    }
}

impl Watches {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(
        &mut self,
        subject: &[u8],
        queue: &[u8],
        interest: bool,
        watcher: Weak<dyn Watcher>,
    ) {
        // Sweep only what is full, and then leave room, so that adding takes constant time.
        if self.0.len() == self.0.capacity() {
            self.0.retain(|_, watch| watch.sweep());
            self.0.reserve(self.0.len());
        }
        let watch = self.0.entry(Watched::new(subject, queue));
        let watch = watch.or_insert_with(|| Watch { interest, watchers: SmallVec::new() });
        if watch.watchers.len() == watch.watchers.capacity() {
            watch.sweep();
            watch.watchers.reserve(watch.watchers.len());
        }
        watch.watchers.push(watcher);
    }

    /// The watchers of the subjects that are `concerned`, by subject.
    pub(super) fn watchers(&self, concerned: impl Fn(&[u8]) -> bool) -> Vec<Weak<dyn Watcher>> {
        let mut found: Vec<_> = self.0.iter().filter(|(key, _)| concerned(key.subject())).collect();
        found.order_by(|(one, _), (other, _)| one.0.cmp(&other.0));
        found.into_iter().flat_map(|(_, watch)| watch.watchers.iter().cloned()).collect()
    }

    /// Tells the watchers if the interest has changed, or removes the watch if none is left.
    pub(super) fn set(&mut self, subject: &[u8], queue: &[u8], interest: bool) {
        let key = Watched::new(subject, queue);
        let Some(watch) = self.0.get_mut(&key).filter(|watch| watch.interest != interest) else {
            return;
        };
        watch.interest = interest;
        if watch.sweep() {
            for watcher in watch.watchers.iter().filter_map(Weak::upgrade) {
                long_step::count(1);
                watcher.changed();
            }
        } else {
            self.0.remove(&key);
        }
    }
}
