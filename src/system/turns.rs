//! A queue without a dedicated worker: the caller that adds to an idle queue drains it.

use crate::base::lock::{Mutex, Rank};
use crate::monitor::QueueLength;
use std::collections::VecDeque;

/// The outcome of a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushed {
    /// Another thread is draining the queue.
    Waits,
    /// The caller must pop items until there are none.
    MustWork,
    /// The queue is full and the item was dropped.
    Refused,
}

/// A bounded FIFO queue.
#[derive(Debug)]
pub struct Turns<T> {
    waiting: Mutex<Waiting<T>>,
    max: usize,
}

#[derive(Debug)]
struct Waiting<T> {
    items: VecDeque<T>,
    busy: bool,
    /// The worker has taken an item.
    taken: bool,
}

impl<T> Turns<T> {
    /// An empty queue in which up to `max` items may wait.
    pub fn new(max: usize) -> Self {
        let waiting = Waiting { items: VecDeque::new(), busy: false, taken: false };
        Self { waiting: Mutex::new(Rank::Leaf, waiting), max }
    }

    /// Adds an item.
    pub fn push(&self, item: T) -> Pushed {
        let mut waiting = self.waiting.lock();
        if waiting.items.len() >= self.max {
            return Pushed::Refused;
        }
        waiting.items.push_back(item);
        match std::mem::replace(&mut waiting.busy, true) {
            true => Pushed::Waits,
            false => Pushed::MustWork,
        }
    }

    /// The next item. `None` ends the caller's turn as the worker.
    pub fn pop(&self) -> Option<T> {
        let mut waiting = self.waiting.lock();
        let next = waiting.items.pop_front();
        waiting.busy = next.is_some();
        waiting.taken = next.is_some();
        next
    }

    /// How many items wait, and how many are in progress.
    pub fn length(&self) -> QueueLength {
        let waiting = self.waiting.lock();
        QueueLength { pending: waiting.items.len(), in_progress: usize::from(waiting.taken) }
    }

    /// Whether the queue is empty and no thread is draining it.
    pub fn is_idle(&self) -> bool {
        !self.waiting.lock().busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_at_a_time_works() {
        let turns = Turns::new(2);
        assert!(turns.is_idle());
        assert_eq!(turns.push(1), Pushed::MustWork);
        assert_eq!(turns.push(2), Pushed::Waits);
        assert_eq!(turns.push(3), Pushed::Refused);
        assert_eq!(turns.length(), QueueLength { pending: 2, in_progress: 0 });
        assert_eq!((turns.pop(), turns.pop()), (Some(1), Some(2)));
        assert!(!turns.is_idle(), "the second is still worked on");
        assert_eq!(turns.length(), QueueLength { pending: 0, in_progress: 1 });
        assert_eq!((turns.push(4), turns.pop(), turns.pop()), (Pushed::Waits, Some(4), None));
        assert_eq!(turns.push(5), Pushed::MustWork);
    }
}
