//! A queue without a dedicated worker: the caller that adds to an idle queue drains it.
//!
//! Each owner of items has a lane of bounded size, and the lanes take turns. So an owner with many
//! items delays another by one of them, and only loses its own.
//! With several workers, each serves another owner.

use super::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use std::collections::VecDeque;

/// The outcome of a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushed {
    /// Another thread is draining the queue.
    Waits,
    /// The caller must pop items until there are none.
    MustWork,
    /// The lane is full and the item was dropped.
    Refused,
}

/// A queue that keeps the order of each owner's items.
#[derive(Debug)]
pub struct Turns<T> {
    waiting: Mutex<Waiting<T>>,
    lane_bytes: usize,
    workers_max: usize,
}

#[derive(Debug)]
struct Waiting<T> {
    /// The lanes that have items, by owner.
    lanes: SortedMap<String, OwnerQueue<T>>,
    /// Their owners, in the order of their turns.
    order: VecDeque<String>,
    workers: usize,
    /// The owners of the items that workers have taken.
    served: Vec<String>,
}

#[derive(Debug)]
struct OwnerQueue<T> {
    /// Each with its size.
    items: VecDeque<(T, usize)>,
    bytes: usize,
}

impl<T> Turns<T> {
    /// An empty queue. A lane takes items until it holds `lane_bytes`.
    pub fn new(lane_bytes: usize) -> Self {
        Self::with_workers(lane_bytes, 1)
    }

    /// Like [`Turns::new`], for several workers. They must use [`Turns::pop_after`].
    pub fn with_workers(lane_bytes: usize, workers_max: usize) -> Self {
        let (lanes, order, served) = Default::default();
        let waiting = Waiting { lanes, order, workers: 0, served };
        Self { waiting: Mutex::new(Rank::Leaf, waiting), lane_bytes, workers_max }
    }

    /// Adds an item that holds `bytes` of memory besides its own.
    pub fn push(&self, owner: &str, item: T, bytes: usize) -> Pushed {
        let Waiting { lanes, order, workers, served } = &mut *self.waiting.lock();
        let bytes = bytes + size_of::<T>();
        match lanes.get_mut(owner) {
            Some(lane) if lane.bytes >= self.lane_bytes => return Pushed::Refused,
            Some(lane) => {
                lane.items.push_back((item, bytes));
                lane.bytes += bytes;
            }
            None => {
                lanes.insert(owner.to_owned(), OwnerQueue { items: [(item, bytes)].into(), bytes });
                order.push_back(owner.to_owned());
                if *workers < self.workers_max && !served.iter().any(|it| it == owner) {
                    *workers += 1;
                    return Pushed::MustWork;
                }
            }
        }
        Pushed::Waits
    }

    /// The next item. `None` ends the caller's turn as the only worker.
    pub fn pop(&self) -> Option<T> {
        let mut waiting = self.waiting.lock();
        waiting.served.clear();
        waiting.next_or_end()
    }

    /// Like [`Turns::pop`], for a worker that takes several items at once. Its turn goes on.
    pub fn pop_further(&self) -> Option<T> {
        let mut waiting = self.waiting.lock();
        waiting.served.clear();
        waiting.next()
    }

    /// Like [`Turns::pop`], for one of several workers. It keeps the `owner` of its last item.
    pub fn pop_after(&self, owner: &mut Option<String>) -> Option<T> {
        let mut waiting = self.waiting.lock();
        waiting.served.retain(|served| Some(served) != owner.as_ref());
        waiting.next_or_end().inspect(|_| *owner = waiting.served.last().cloned())
    }

    /// How many items wait, and how many are in progress.
    pub fn length(&self) -> (usize, usize) {
        let waiting = self.waiting.lock();
        (waiting.lanes.values().map(|lane| lane.items.len()).sum(), waiting.served.len())
    }

    /// The memory of the items that wait.
    pub fn bytes(&self) -> usize {
        self.waiting.lock().lanes.values().map(|lane| lane.bytes).sum()
    }

    /// Whether the queue is empty and no thread is draining it.
    pub fn is_idle(&self) -> bool {
        self.waiting.lock().workers == 0
    }
}

impl<T> Waiting<T> {
    fn next_or_end(&mut self) -> Option<T> {
        let next = self.next();
        self.workers = self.workers.saturating_sub(usize::from(next.is_none()));
        next
    }

    fn next(&mut self) -> Option<T> {
        let at = self.order.iter().position(|owner| !self.served.contains(owner))?;
        let owner = self.order.remove(at)?;
        let lane = self.lanes.get_mut(&owner)?;
        let (item, bytes) = lane.items.pop_front()?;
        lane.bytes -= bytes;
        if lane.items.is_empty() {
            self.lanes.remove(&owner);
        } else {
            self.order.push_back(owner.clone());
        }
        self.served.push(owner);
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_at_a_time_works() {
        let turns = Turns::new(200);
        assert!(turns.is_idle());
        assert_eq!(turns.push("a", 1, 100), Pushed::MustWork);
        assert_eq!(turns.push("a", 2, 100), Pushed::Waits);
        assert_eq!(turns.push("a", 3, 100), Pushed::Refused);
        assert_eq!(turns.length(), (2, 0));
        assert_eq!((turns.pop(), turns.pop()), (Some(1), Some(2)));
        assert!(!turns.is_idle(), "the second is still worked on");
        assert_eq!(turns.length(), (0, 1));
        assert_eq!(turns.push("a", 4, 100), Pushed::Waits);
        assert_eq!((turns.pop(), turns.pop()), (Some(4), None));
        assert_eq!(turns.push("a", 5, 100), Pushed::MustWork);
    }

    #[test]
    fn owners_take_turns_and_have_their_own_room() {
        let turns = Turns::new(300);
        for (owner, item) in [("a", 1), ("a", 2), ("a", 3), ("a", 4), ("b", 5), ("b", 6)] {
            assert_eq!(turns.push(owner, item, 100) == Pushed::Refused, item == 4);
        }
        assert!(std::iter::from_fn(|| turns.pop()).eq([1, 5, 2, 6, 3]));
    }
}
