//! The server's queue of work: keyed, fair, and without a dedicated thread.
//!
//! Items with the same key form a line, and are worked on one after the other. The lines take turns,
//! so a key with many items delays another by one of them. An item with several keys keeps its place
//! in each of their lines. An item without a key waits only for a worker.
//!
//! A caller that adds an item may get a [`Worker`], and must run it: at once, or in a task or thread.

use super::lock::{Mutex, Rank};
use super::sorted::SortedMap;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

/// The key of all items in a queue that is a single line.
pub const ONE_LINE: &[u8] = b"";

type Key = Arc<[u8]>;
type Keys = SmallVec<[Key; 2]>;

/// Items that wait for workers. Clones share them.
pub struct Queue<T>(Arc<Mutex<State<T>>>);

/// Takes items until none is ready. An item holds up its lines until the worker asks for the next.
#[must_use = "the queue counts on each worker until it has returned `None`"]
pub struct Worker<T> {
    /// `None` once the worker has ended.
    queue: Option<Queue<T>>,
    /// The keys of what it works on, if it has an item.
    held: Option<Keys>,
}

/// The line had no room, and the item was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

/// How much a queue holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The items that no worker has taken.
    pub waiting: usize,
    /// Their memory.
    pub bytes: usize,
    /// The workers that have an item.
    pub busy: usize,
}

struct State<T> {
    /// The items that wait only for a worker, in the order of their turns.
    ready: VecDeque<Item<T>>,
    /// The items that wait for others, by the number of their arrival.
    blocked: SortedMap<u64, Item<T>>,
    /// The lines that are held or have blocked items.
    lines: SortedMap<Key, Line>,
    arrivals: u64,
    load: Load,
    workers: usize,
    workers_max: usize,
}

struct Item<T> {
    value: T,
    keys: Keys,
    bytes: usize,
}

#[derive(Default)]
struct Line {
    /// One of its items is ready, or a worker has it.
    is_held: bool,
    blocked: VecDeque<u64>,
    /// The memory of its items that no worker has taken.
    bytes: usize,
}

impl<T> Queue<T> {
    /// An empty queue, on which up to `workers_max` work at once.
    pub fn new(workers_max: usize) -> Self {
        let (ready, blocked, lines, load) = Default::default();
        let state = State { ready, blocked, lines, arrivals: 0, load, workers: 0, workers_max };
        Self(Arc::new(Mutex::new(Rank::Leaf, state)))
    }

    /// Adds an item that holds `bytes` of memory besides its own. Its keys must differ.
    #[must_use = "the worker must run"]
    pub fn push(&self, keys: &[&[u8]], item: T, bytes: usize) -> Option<Worker<T>> {
        let mut state = self.0.lock();
        state.add(keys, item, bytes);
        self.hire(&mut state)
    }

    /// Like [`Queue::push`], for a line that takes items until it holds `bytes_max`. So a key with too
    /// many items loses only its own.
    ///
    /// # Errors
    /// If the line is full.
    pub fn try_push(
        &self,
        key: &[u8],
        item: T,
        bytes: usize,
        bytes_max: usize,
    ) -> Result<Option<Worker<T>>, Full> {
        let mut state = self.0.lock();
        if state.lines.get(key).is_some_and(|line| line.bytes >= bytes_max) {
            return Err(Full);
        }
        state.add(&[key], item, bytes);
        Ok(self.hire(&mut state))
    }

    /// Takes out all items that wait.
    pub fn clear(&self) -> Vec<T> {
        let State { ready, blocked, lines, load, .. } = &mut *self.0.lock();
        for key in ready.iter().flat_map(|item| &item.keys) {
            lines.remove(key);
        }
        lines.retain(|_, line| {
            *line = Line { is_held: line.is_held, ..Line::default() };
            line.is_held
        });
        *load = Load { busy: load.busy, ..Load::default() };
        let items = ready.drain(..).chain(std::mem::take(blocked).into_values());
        items.map(|item| item.value).collect()
    }

    /// How much it holds now.
    pub fn load(&self) -> Load {
        self.0.lock().load
    }

    /// Whether no item waits or is being worked on.
    pub fn is_idle(&self) -> bool {
        self.load() == Load::default()
    }

    fn hire(&self, state: &mut State<T>) -> Option<Worker<T>> {
        (state.workers < state.workers_max.min(state.load.busy + state.ready.len())).then(|| {
            state.workers += 1;
            Worker { queue: Some(self.clone()), held: None }
        })
    }
}

impl<T> Iterator for Worker<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        let mut state = self.queue.as_ref()?.0.lock();
        if let Some(keys) = self.held.take() {
            state.load.busy -= 1;
            state.release(&keys);
        }
        let Some(item) = state.ready.pop_front() else {
            state.workers -= 1;
            drop(state);
            self.queue = None;
            return None;
        };
        state.load.busy += 1;
        state.count_taken(&item);
        self.held = Some(item.keys);
        Some(item.value)
    }
}

impl<T> Worker<T> {
    /// Takes the next item of a line that this worker holds, if it is `wanted` and waits for no other
    /// line. It is finished together with the worker's item.
    pub fn join(&mut self, key: &[u8], wanted: impl FnOnce(&T) -> bool) -> Option<T> {
        let held = self.held.as_mut().filter(|held| held.iter().any(|own| **own == *key))?;
        let mut state = self.queue.as_ref()?.0.lock();
        let number = *state.lines.get(key)?.blocked.front()?;
        let is_wanted = wanted(&state.blocked.get(&number)?.value);
        let item = is_wanted.then(|| state.unblock(number, Some(key)))??;
        state.count_taken(&item);
        held.extend(item.keys.into_iter().filter(|other| **other != *key));
        Some(item.value)
    }

    /// A further worker, if the queue needs one. Only the end of an item with several keys can make
    /// more than one item ready, so only queues with such items have to ask, after each `next`.
    pub fn helper(&self) -> Option<Self> {
        let queue = self.queue.as_ref()?;
        queue.hire(&mut queue.0.lock())
    }
}

impl<T> State<T> {
    fn add(&mut self, keys: &[&[u8]], value: T, bytes: usize) {
        let is_ready = !keys.iter().any(|key| self.lines.contains_key(*key));
        let mut item = Item { value, keys: Keys::new(), bytes: bytes + size_of::<Item<T>>() };
        self.arrivals += 1;
        for &key in keys {
            let key = self.lines.get_key_value(key).map_or_else(|| key.into(), |it| it.0.clone());
            let line = self.lines.entry(key.clone()).or_default();
            line.bytes += item.bytes;
            match is_ready {
                true => line.is_held = true,
                false => line.blocked.push_back(self.arrivals),
            }
            item.keys.push(key);
        }
        self.load.waiting += 1;
        self.load.bytes += item.bytes;
        match is_ready {
            true => self.ready.push_back(item),
            false => drop(self.blocked.insert(self.arrivals, item)),
        }
    }

    fn line(&mut self, key: &[u8]) -> &mut Line {
        self.lines.get_mut(key).expect("a line lasts as long as its items")
    }

    fn count_taken(&mut self, item: &Item<T>) {
        self.load.waiting -= 1;
        self.load.bytes -= item.bytes;
        item.keys.iter().for_each(|key| self.line(key).bytes -= item.bytes);
    }

    /// Lets these lines go on after their first item.
    fn release(&mut self, keys: &[Key]) {
        for key in keys {
            let line = self.line(key);
            line.is_held = false;
            match line.blocked.front().copied() {
                Some(next) => {
                    let item = self.unblock(next, None);
                    self.ready.extend(item);
                }
                None => drop(self.lines.remove(key)),
            }
        }
    }

    /// Takes out a blocked item that is first in all its lines, and holds those. None may be held
    /// already, except the `own` one.
    fn unblock(&mut self, number: u64, own: Option<&[u8]>) -> Option<Item<T>> {
        let is_next = |key: &Key| {
            self.lines.get(key).is_some_and(|line| {
                line.blocked.front() == Some(&number) && (!line.is_held || own == Some(&**key))
            })
        };
        if !self.blocked.get(&number)?.keys.iter().all(is_next) {
            return None;
        }
        let item = self.blocked.remove(&number)?;
        for key in &item.keys {
            let line = self.line(key);
            line.is_held = true;
            line.blocked.pop_front();
        }
        Some(item)
    }
}

impl<T> Clone for Queue<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> fmt::Debug for Queue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").finish_non_exhaustive()
    }
}

impl<T> fmt::Debug for Worker<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").field("held", &self.held).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    fn a_line_has_one_worker_until_it_is_empty() {
        let queue = Queue::new(4);
        let mut worker = queue.push(&[ONE_LINE], 1, 0).unwrap();
        assert!(queue.push(&[ONE_LINE], 2, 0).is_none());
        assert_eq!((worker.next(), worker.next()), (Some(1), Some(2)));
        assert!(!queue.is_idle(), "the second is still worked on");
        assert!(queue.push(&[ONE_LINE], 3, 0).is_none());
        assert_eq!((worker.next(), worker.next()), (Some(3), None));
        assert!(queue.is_idle());
        let successor = queue.push(&[ONE_LINE], 4, 0).unwrap();
        assert_eq!(worker.next(), None);
        assert!(successor.eq([4]));
    }

    #[test]
    fn lines_take_turns_and_have_their_own_room() {
        let (queue, mut workers) = (Queue::new(1), Vec::new());
        for (key, item) in [(b"a", 1), (b"a", 2), (b"a", 3), (b"a", 4), (b"b", 5), (b"b", 6)] {
            let pushed = queue.try_push(key, item, 1000, 3000);
            assert_eq!(pushed.is_err(), item == 4);
            workers.extend(pushed.ok().flatten());
        }
        assert_eq!(workers.len(), 1);
        assert!(workers.into_iter().flatten().eq([1, 5, 2, 6, 3]));
    }

    const WORKERS: usize = 4;
    /// The key that items of different lines share.
    const SHARED: &[u8] = b"shared";

    struct World {
        queue: Queue<u64>,
        /// Each with its items.
        workers: Vec<(Worker<u64>, Vec<u64>)>,
        /// The items that are not finished, with their keys, in the order of their arrival.
        open: Vec<(u64, Vec<&'static [u8]>)>,
    }

    impl World {
        /// The open items that follow no other with one of their keys. Those in `joined` hold up none
        /// by the shared key.
        fn free(&self, joined: &[u64]) -> Vec<u64> {
            let is_free = |at: &usize| {
                let holds_up = |(item, keys): &(u64, Vec<&[u8]>)| {
                    let counts = |key: &&&[u8]| **key != SHARED || !joined.contains(item);
                    keys.iter().filter(counts).any(|key| self.open[*at].1.contains(key))
                };
                !self.open[..*at].iter().any(holds_up)
            };
            (0..self.open.len()).filter(is_free).map(|at| self.open[at].0).collect()
        }

        fn work(&mut self, at: usize) {
            let (mut worker, finished) = self.workers.swap_remove(at);
            self.open.retain(|(item, _)| !finished.contains(item));
            let mut items = Vec::new();
            let mut next = worker.next();
            while let Some(item) = next {
                assert!(self.free(&items).contains(&item), "{item} overtakes: {:?}", self.open);
                items.push(item);
                next = worker.join(SHARED, |item| item % 4 > 0);
            }
            self.workers.extend(std::iter::from_fn(|| Some((worker.helper()?, Vec::new()))));
            if !items.is_empty() {
                self.workers.push((worker, items));
            }
        }
    }

    #[test]
    fn an_item_waits_for_its_lines_and_for_nothing_else() {
        for seed in 0..50 {
            let (queue, mut rng) = (Queue::new(WORKERS), Rng::from_seed(seed));
            let mut world = World { queue, workers: Vec::new(), open: Vec::new() };
            for item in 0..300 {
                match rng.below(100) {
                    0 => {
                        let dropped = world.queue.clear();
                        world.open.retain(|(item, _)| !dropped.contains(item));
                    }
                    1..55 if !world.workers.is_empty() => {
                        world.work(rng.below(world.workers.len() as u64) as usize);
                    }
                    _ => {
                        let own = b"abcdef".chunks(1).nth(rng.below(7) as usize);
                        let shared = (rng.below(4) == 0).then_some(SHARED);
                        let keys: Vec<_> = own.into_iter().chain(shared).collect();
                        let worker = world.queue.push(&keys, item, 0);
                        world.workers.extend(worker.map(|worker| (worker, Vec::new())));
                        world.open.push((item, keys));
                    }
                }
                let needed = WORKERS.min(world.free(&[]).len());
                assert!((needed..=WORKERS).contains(&world.workers.len()), "seed {seed}");
                let taken: usize = world.workers.iter().map(|(_, items)| items.len()).sum();
                assert_eq!(world.queue.load().waiting + taken, world.open.len(), "seed {seed}");
            }
            while !world.workers.is_empty() {
                world.work(0);
            }
            assert!(world.open.is_empty() && world.queue.is_idle(), "seed {seed}");
            assert!(world.queue.0.lock().lines.is_empty(), "seed {seed}");
        }
    }
}
