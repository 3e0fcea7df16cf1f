//! A queue without a dedicated worker: the caller that adds to an idle queue drains it.
//!
//! Each owner of items has a lane of bounded size, and the lanes take turns. So an owner with many
//! items delays another by one of them, and only loses its own.

use super::lock::{Mutex, Rank};
use std::collections::{BTreeMap, VecDeque};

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
}

#[derive(Debug)]
struct Waiting<T> {
    /// The lanes that have items, by owner.
    lanes: BTreeMap<String, Lane<T>>,
    /// Their owners, in the order of their turns.
    order: VecDeque<String>,
    busy: bool,
    /// The worker has taken an item.
    taken: bool,
}

#[derive(Debug)]
struct Lane<T> {
    /// Each with its size.
    items: VecDeque<(T, usize)>,
    bytes: usize,
}

impl<T> Turns<T> {
    /// An empty queue. A lane takes items until it holds `lane_bytes`.
    pub fn new(lane_bytes: usize) -> Self {
        let (lanes, order) = Default::default();
        let waiting = Waiting { lanes, order, busy: false, taken: false };
        Self { waiting: Mutex::new(Rank::Leaf, waiting), lane_bytes }
    }

    /// Adds an item that holds `bytes` of memory besides its own.
    pub fn push(&self, owner: &str, item: T, bytes: usize) -> Pushed {
        let Waiting { lanes, order, busy, .. } = &mut *self.waiting.lock();
        let bytes = bytes + size_of::<T>();
        match lanes.get_mut(owner) {
            Some(lane) if lane.bytes >= self.lane_bytes => return Pushed::Refused,
            Some(lane) => {
                lane.items.push_back((item, bytes));
                lane.bytes += bytes;
            }
            None => {
                lanes.insert(owner.to_owned(), Lane { items: [(item, bytes)].into(), bytes });
                order.push_back(owner.to_owned());
            }
        }
        if std::mem::replace(busy, true) { Pushed::Waits } else { Pushed::MustWork }
    }

    /// The next item. `None` ends the caller's turn as the worker.
    pub fn pop(&self) -> Option<T> {
        let mut waiting = self.waiting.lock();
        let next = waiting.next();
        waiting.busy = next.is_some();
        waiting.taken = next.is_some();
        next
    }

    /// How many items wait, and how many are in progress.
    pub fn length(&self) -> (usize, usize) {
        let waiting = self.waiting.lock();
        (waiting.lanes.values().map(|lane| lane.items.len()).sum(), usize::from(waiting.taken))
    }

    /// Whether the queue is empty and no thread is draining it.
    pub fn is_idle(&self) -> bool {
        !self.waiting.lock().busy
    }
}

impl<T> Waiting<T> {
    fn next(&mut self) -> Option<T> {
        let owner = self.order.pop_front()?;
        let lane = self.lanes.get_mut(&owner)?;
        let (item, bytes) = lane.items.pop_front()?;
        lane.bytes -= bytes;
        if lane.items.is_empty() {
            self.lanes.remove(&owner);
        } else {
            self.order.push_back(owner);
        }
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
