//! The subscriptions of one subject.

use super::Collect;
use crate::base::long_step;
use crate::base::sorted::SortedMap;
use crate::broker::sub::Subscription;
use crate::ds::is_oversized;
use std::sync::Arc;

/// Looking at this many subscriptions is one unit of [`long_step::count`].
const SUBS_PER_UNIT: usize = 8;

/// Up to this many queue groups on one subject are found by a scan.
const SCAN_MAX: usize = 16;

/// The subscriptions of one subject. Mostly there is one, which takes a single pointer.
#[derive(Clone, Debug, Default)]
pub(super) enum Entry {
    #[default]
    Empty,
    One(Arc<Subscription>),
    Many(Box<Many>),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Many {
    plain: Vec<Arc<Subscription>>,
    groups: Vec<Vec<Arc<Subscription>>>,
    /// The index of each group; empty until there are many.
    by_name: SortedMap<Box<[u8]>, usize>,
}

impl Entry {
    /// Whether these are subscriptions to `subject`.
    #[inline]
    pub(super) fn is(&self, subject: &[u8]) -> bool {
        self.subject() == Some(subject)
    }

    /// The subject of these subscriptions.
    #[inline]
    pub(super) fn subject(&self) -> Option<&[u8]> {
        let first = match self {
            Self::Empty => None,
            Self::One(sub) => Some(sub),
            Self::Many(many) => many.plain.first().or_else(|| many.groups.first()?.first()),
        };
        first.map(|sub| sub.subject())
    }

    /// Whether there are members of `queue` or, if it is empty, plain subscriptions.
    pub(super) fn has(&self, queue: &[u8]) -> bool {
        match self {
            Self::Empty => false,
            Self::One(sub) => sub.queue() == queue,
            Self::Many(many) if queue.is_empty() => !many.plain.is_empty(),
            Self::Many(many) => many.find(queue).is_some(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::Empty)
    }

    pub(super) fn insert(&mut self, sub: Arc<Subscription>) {
        match std::mem::take(self) {
            Self::Empty => *self = Self::One(sub),
            Self::One(first) => {
                let mut many = Box::<Many>::default();
                many.insert(first);
                many.insert(sub);
                *self = Self::Many(many);
            }
            Self::Many(mut many) => {
                many.insert(sub);
                *self = Self::Many(many);
            }
        }
    }

    pub(super) fn remove(&mut self, sub: &Arc<Subscription>) -> bool {
        match self {
            Self::Empty => false,
            Self::One(held) => {
                let same = Arc::ptr_eq(held, sub);
                if same {
                    *self = Self::Empty;
                }
                same
            }
            Self::Many(many) => {
                let removed = many.remove(sub);
                if many.plain.is_empty() && many.groups.is_empty() {
                    *self = Self::Empty;
                }
                removed
            }
        }
    }

    #[inline]
    pub(super) fn collect(&self, found: &mut impl Collect) {
        match self {
            Self::Empty => {}
            Self::One(sub) if sub.queue().is_empty() => found.plain(std::slice::from_ref(sub)),
            Self::One(sub) => found.group(std::slice::from_ref(sub)),
            Self::Many(many) => {
                long_step::count(many.plain.len() / SUBS_PER_UNIT);
                if !many.plain.is_empty() {
                    found.plain(&many.plain);
                }
                for group in many.groups.iter() {
                    long_step::count(1 + group.len() / SUBS_PER_UNIT);
                    found.group(group);
                }
            }
        }
    }
}

impl Many {
    fn find(&self, queue: &[u8]) -> Option<usize> {
        match self.by_name.is_empty() {
            true => self.groups.iter().position(|group| group[0].queue() == queue),
            false => self.by_name.get(queue).copied(),
        }
    }

    fn insert(&mut self, sub: Arc<Subscription>) {
        let list = if sub.queue().is_empty() {
            &mut self.plain
        } else {
            match self.find(sub.queue()) {
                Some(at) => &mut self.groups[at],
                None => {
                    self.groups.push(Vec::new());
                    self.groups.last_mut().expect("just pushed")
                }
            }
        };
        sub.set_slot(list.len());
        list.push(sub);
        if self.groups.len() > SCAN_MAX || !self.by_name.is_empty() {
            let new = self.groups.iter().enumerate().skip(self.by_name.len());
            self.by_name.extend(new.map(|(at, group)| (group[0].queue().into(), at)));
        }
    }

    fn remove(&mut self, sub: &Arc<Subscription>) -> bool {
        if sub.queue().is_empty() {
            return take(&mut self.plain, sub);
        }
        let Some(at) = self.find(sub.queue()) else { return false };
        let removed = take(&mut self.groups[at], sub);
        if self.groups[at].is_empty() {
            swap_remove(&mut self.groups, at);
            self.by_name.remove(sub.queue());
            if let Some(moved) =
                self.groups.get(at).and_then(|g| self.by_name.get_mut(g[0].queue()))
            {
                *moved = at;
            }
        }
        removed
    }
}

fn swap_remove<T>(list: &mut Vec<T>, at: usize) {
    list.swap_remove(at);
    if is_oversized(list.len(), list.capacity()) {
        list.shrink_to_fit();
    }
}

/// Removes `sub` from its list without a search, since it knows its index.
fn take(list: &mut Vec<Arc<Subscription>>, sub: &Arc<Subscription>) -> bool {
    let slot = sub.slot();
    if !list.get(slot).is_some_and(|held| Arc::ptr_eq(held, sub)) {
        return false;
    }
    swap_remove(list, slot);
    if let Some(moved) = list.get(slot) {
        moved.set_slot(slot);
    }
    true
}
