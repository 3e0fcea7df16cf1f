//! The order in which an account's API requests are answered.
//!
//! Each stream has a line of requests, which are answered one after the other. A few workers serve
//! the lines in turns, so a long request holds up only its own stream.
//!
//! Creating, changing and deleting a stream depend on the account's other streams, by their subjects
//! and reservations. Those requests also keep their order across all lines. A worker may take
//! several of them at once.

use crate::base::limits::API_WORKERS_MAX;
use crate::base::sorted::SortedMap;
use std::collections::VecDeque;
use std::sync::Arc;

/// What a request is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The name of its line.
    pub line: Arc<[u8]>,
    /// Whether it creates, changes or deletes a stream.
    pub reshapes: bool,
}

/// Waiting items, and the workers that take them.
#[derive(Debug)]
pub struct Lines<T> {
    /// The lines with an item that waits or is being worked on.
    lines: SortedMap<Arc<[u8]>, Line<T>>,
    /// The lines whose first item can be taken, in the order of their turns.
    ready: VecDeque<Arc<[u8]>>,
    /// The lines of the waiting items that reshape, in the order of their arrival.
    reshaping: VecDeque<Arc<[u8]>>,
    /// An item that reshapes is being worked on.
    is_reshaping: bool,
    /// The lines whose items have joined that one.
    joined: Vec<Arc<[u8]>>,
    waiting: usize,
    workers: usize,
    /// The workers that have an item.
    busy: usize,
}

#[derive(Debug)]
struct Line<T> {
    /// Each with whether it reshapes.
    items: VecDeque<(bool, T)>,
    /// The line is ready, or a worker has its item.
    is_active: bool,
}

impl<T> Default for Lines<T> {
    fn default() -> Self {
        let (lines, ready, reshaping, joined) = Default::default();
        Self {
            lines,
            ready,
            reshaping,
            is_reshaping: false,
            joined,
            waiting: 0,
            workers: 0,
            busy: 0,
        }
    }
}

impl<T> Lines<T> {
    /// The number of items that wait.
    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// Whether no item waits or is being worked on.
    pub fn is_idle(&self) -> bool {
        self.lines.is_empty()
    }

    /// Adds an item. Call [`Lines::add_worker`] afterwards.
    pub fn push(&mut self, topic: Topic, item: T) {
        let new = || Line { items: VecDeque::with_capacity(1), is_active: false };
        let line = self.lines.entry(topic.line.clone()).or_insert_with(new);
        line.items.push_back((topic.reshapes, item));
        self.waiting += 1;
        if topic.reshapes {
            self.reshaping.push_back(topic.line.clone());
        }
        self.activate(topic.line);
    }

    /// Whether the caller must start another worker.
    pub fn add_worker(&mut self) -> bool {
        let is_needed = self.workers < API_WORKERS_MAX.min(self.busy + self.ready.len());
        self.workers += usize::from(is_needed);
        is_needed
    }

    /// The next item for a worker, which passes the topic of its last one. `None` ends the worker.
    /// Then call [`Lines::add_worker`] until it says no.
    pub fn next(&mut self, finished: Option<Topic>) -> Option<(Topic, T)> {
        if let Some(topic) = finished {
            self.finish(topic);
        }
        let Some(line) = self.ready.pop_front() else {
            self.workers -= 1;
            return None;
        };
        let first = self.lines.get_mut(&line).and_then(|line| line.items.pop_front());
        let (reshapes, item) = first.expect("a line that is ready has an item");
        (self.waiting, self.busy) = (self.waiting - 1, self.busy + 1);
        if reshapes {
            self.reshaping.pop_front();
            self.is_reshaping = true;
        }
        Some((Topic { line, reshapes }, item))
    }

    /// For the worker that reshapes: the next item that does, if it is `wanted` and waits for nothing
    /// else. It is finished with the worker's own.
    pub fn join(&mut self, wanted: impl FnOnce(&T) -> bool) -> Option<T> {
        debug_assert!(self.is_reshaping);
        let line = self.lines.get_mut(self.reshaping.front()?).filter(|line| !line.is_active)?;
        let (_, item) = line.items.pop_front_if(|(reshapes, item)| *reshapes && wanted(item))?;
        line.is_active = true;
        self.waiting -= 1;
        self.joined.extend(self.reshaping.pop_front());
        Some(item)
    }

    /// Takes out all items that wait.
    pub fn clear(&mut self) -> Vec<T> {
        let items = self.lines.values_mut().flat_map(|line| std::mem::take(&mut line.items));
        let items = items.map(|(_, item)| item).collect();
        for line in std::mem::take(&mut self.ready) {
            self.lines.remove(&line);
        }
        self.lines.retain(|_, line| line.is_active);
        (self.reshaping, self.waiting) = (VecDeque::new(), 0);
        items
    }

    fn finish(&mut self, topic: Topic) {
        self.busy -= 1;
        self.is_reshaping &= !topic.reshapes;
        self.release(topic.line);
        if topic.reshapes {
            std::mem::take(&mut self.joined).into_iter().for_each(|line| self.release(line));
            if let Some(next) = self.reshaping.front() {
                self.activate(next.clone());
            }
        }
    }

    /// Lets a line go on after its first item.
    fn release(&mut self, name: Arc<[u8]>) {
        match self.lines.get_mut(&name) {
            Some(line) if !line.items.is_empty() => line.is_active = false,
            _ => _ = self.lines.remove(&name),
        }
        self.activate(name);
    }

    /// Makes a line ready, if its first item waits for nothing else.
    fn activate(&mut self, name: Arc<[u8]>) {
        let may_reshape = !self.is_reshaping && self.reshaping.front() == Some(&name);
        if let Some(line) = self.lines.get_mut(&name)
            && !line.is_active
            && line.items.front().is_some_and(|(reshapes, _)| !reshapes || may_reshape)
        {
            line.is_active = true;
            self.ready.push_back(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    /// Workers with their items, and the items that are not finished, in the order of their arrival.
    #[derive(Default)]
    struct World {
        lines: Lines<u64>,
        workers: Vec<Option<(Topic, u64)>>,
        open: Vec<(Topic, u64)>,
        joined: Vec<u64>,
    }

    impl World {
        fn add_worker(&mut self) {
            while self.lines.add_worker() {
                self.workers.push(None);
            }
        }

        /// The open items that follow no other of their line, nor reshape after another.
        fn free(&self) -> Vec<u64> {
            let holds_up = |a: &Topic, b: &Topic| a.line == b.line || a.reshapes && b.reshapes;
            let is_free = |at: &usize| {
                !self.open[..*at].iter().any(|(earlier, _)| holds_up(earlier, &self.open[*at].0))
            };
            (0..self.open.len()).filter(is_free).map(|at| self.open[at].1).collect()
        }

        fn work(&mut self, at: usize) {
            let finished = self.workers.swap_remove(at);
            self.open.retain(|open| Some(open) != finished.as_ref());
            if finished.as_ref().is_some_and(|(topic, _)| topic.reshapes) {
                let joined = std::mem::take(&mut self.joined);
                self.open.retain(|(_, item)| !joined.contains(item));
            }
            if let Some(next) = self.lines.next(finished.map(|(topic, _)| topic)) {
                assert!(self.free().contains(&next.1), "{next:?} overtakes: {:?}", self.open);
                while next.0.reshapes
                    && let Some(item) = self.lines.join(|item| item % 4 > 0)
                {
                    self.joined.push(item);
                    let mut reshaping = self.open.iter().filter(|(topic, _)| topic.reshapes);
                    let due = reshaping.nth(self.joined.len()).unwrap();
                    let first = self.open.iter().find(|(topic, _)| topic.line == due.0.line);
                    assert_eq!((item, Some(due)), (due.1, first));
                }
                self.workers.push(Some(next));
                self.add_worker();
            }
        }
    }

    #[test]
    fn an_item_waits_for_its_line_and_for_nothing_else() {
        for seed in 0..50 {
            let (mut world, mut rng) = (World::default(), Rng::from_seed(seed));
            for item in 0..300 {
                match rng.below(100) {
                    0 => {
                        let dropped = world.lines.clear();
                        world.open.retain(|(_, item)| !dropped.contains(item));
                    }
                    1..55 if !world.workers.is_empty() => {
                        world.work(rng.below(world.workers.len() as u64) as usize);
                    }
                    _ => {
                        let line = [rng.below(6) as u8].into();
                        let topic = Topic { line, reshapes: rng.below(4) == 0 };
                        world.open.push((topic.clone(), item));
                        world.lines.push(topic, item);
                        world.add_worker();
                    }
                }
                let workers = world.workers.len();
                assert!(
                    (API_WORKERS_MAX.min(world.free().len())..=API_WORKERS_MAX).contains(&workers)
                );
                let busy = world.workers.iter().flatten().count() + world.joined.len();
                assert_eq!(world.lines.waiting() + busy, world.open.len(), "seed {seed}");
            }
            while !world.workers.is_empty() {
                world.work(0);
            }
            assert!(world.open.is_empty() && world.lines.lines.is_empty(), "seed {seed}");
        }
    }
}
