//! Order per key: a message whose key has too many unacknowledged ones is deferred, and the consumer
//! reads on.
//!
//! A deferred message is pending, so the ack floor stays below it and retention keeps it. Nothing
//! else is stored: the counts are rebuilt from the subjects of the pending messages.

use super::pending::{Entry, Held, NO_KEY};
use super::{Core, Event, Outlet, Room, Source, StopReason, Token};
use crate::base::limits::{FREE_PENDING, HELD_BACK_MAX};
use crate::broker::hash::Seed;
use crate::jetstream::plan::extensions::KeyLimits;
use crate::store::stream::StoreError;
use hashbrown::HashTable;
use std::collections::{BTreeMap, BTreeSet};

/// Once the consumer has deferred all that it may, fewer deferred messages than this leaving in this
/// time show that their keys are stuck. It then defers twice as many, to reach the other keys. Behind
/// keys that move, reading ahead would only cost memory.
const STUCK: (usize, i64) = (100, 250_000_000);

/// A key that has pending messages. Its hash stands for it: two keys with the same one would only
/// share a limit.
#[derive(Clone, Copy, Debug)]
struct Key {
    hash: u64,
    /// How many more of its messages may be delivered.
    room: u32,
    /// How many of them are pending.
    pending: u32,
}

/// A pending message that has no place within its key's limit. Those that were delivered before, under
/// another limit or leader, sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Waiter {
    key: u32,
    is_deferred: bool,
    seq: u64,
}

/// A worker that may still have a message which an earlier delivery's worker has finished.
#[derive(Debug)]
struct Overtaken {
    deliveries: u64,
    /// Its ack wait, and when that ends.
    wait: i64,
    until: i64,
    /// The message, once it is no longer pending. It keeps its place in its key.
    entry: Option<Entry>,
}

/// The keys of a consumer's pending messages.
#[derive(Debug, Default)]
pub struct Keys {
    limits: KeyLimits,
    /// `None` until the pending messages are counted.
    seed: Option<Seed>,
    /// Indexed by [`Entry::key`].
    keys: Vec<Key>,
    by_hash: HashTable<u32>,
    /// The first unused place in `keys`. Each has the next in its `hash`.
    unused: Option<u32>,
    waiting: BTreeSet<Waiter>,
    /// The deferred messages that have got a place.
    ready: BTreeSet<u64>,
    /// The advisory of a full deferred set was published.
    has_warned: bool,
    /// How often the limit of deferred messages has doubled; see [`STUCK`].
    doublings: u32,
    /// When to look whether the keys are stuck, and how many deferred messages have left meanwhile.
    stall: Option<(i64, usize)>,
    /// By sequence.
    overtaken: BTreeMap<u64, Overtaken>,
    /// None of their ack waits ends earlier.
    overtaken_due: Option<i64>,
}

impl Keys {
    fn new(limits: KeyLimits) -> Box<Self> {
        Box::new(Self { limits, ..Self::default() })
    }

    /// When there is something to do.
    pub(super) fn next_due(&self) -> Option<i64> {
        self.stall.map(|(at, _)| at).into_iter().chain(self.overtaken_due).min()
    }

    /// The hash and the limit of a subject's key, if it has one.
    fn key_of(&self, subject: &[u8]) -> Option<(u64, u32)> {
        let ((at, limit), seed) = (self.limits.find(subject)?, self.seed?);
        let start = seed.hash(&at.to_le_bytes());
        Some((limit.fold_key(subject, start, |hash, part| Seed(hash).hash(part)), limit.most))
    }

    fn find(&self, hash: u64) -> Option<u32> {
        self.by_hash.find(hash, |at| self.keys[*at as usize].hash == hash).copied()
    }

    fn is_full(&self, (hash, _): (u64, u32)) -> bool {
        self.find(hash).is_some_and(|at| self.keys[at as usize].room == 0)
    }

    /// Counts a pending message, and gives it a place if there is one. Returns its key's index.
    fn add(&mut self, key: Option<(u64, u32)>, seq: u64, is_deferred: bool) -> u32 {
        let at = key.map_or(NO_KEY, |(hash, most)| {
            self.find(hash).unwrap_or_else(|| self.insert(Key { hash, room: most, pending: 0 }))
        });
        if let Some(key) = self.keys.get_mut(at as usize) {
            key.pending += 1;
            if key.room == 0 {
                self.waiting.insert(Waiter { key: at, is_deferred, seq });
                return at;
            }
            key.room -= 1;
        }
        if is_deferred {
            self.ready.insert(seq);
        }
        at
    }

    fn insert(&mut self, key: Key) -> u32 {
        let at = match self.unused {
            Some(at) => {
                let next = std::mem::replace(&mut self.keys[at as usize], key).hash;
                self.unused = u32::try_from(next).ok();
                at
            }
            None => {
                self.keys.push(key);
                (self.keys.len() - 1) as u32
            }
        };
        self.by_hash.insert_unique(key.hash, at, |at| self.keys[*at as usize].hash);
        at
    }

    /// Uncounts a message that is no longer pending. Returns the one that gets its place, if that was
    /// delivered before.
    fn remove(&mut self, entry: &Entry) -> Option<u64> {
        let (at, is_deferred) = (entry.key, entry.held == Held::Deferred);
        self.seed?;
        if is_deferred {
            self.ready.remove(&entry.seq);
        }
        let key = self.keys.get_mut(at as usize)?;
        key.pending -= 1;
        let had_place = !self.waiting.remove(&Waiter { key: at, is_deferred, seq: entry.seq });
        if key.pending == 0 {
            if let Ok(found) = self.by_hash.find_entry(key.hash, |other| *other == at) {
                found.remove();
            }
            key.hash = self.unused.replace(at).map_or(u64::MAX, u64::from);
            return None;
        }
        if !had_place {
            return None;
        }
        let first = self.waiting.range(Waiter { key: at, is_deferred: false, seq: 0 }..).next();
        let Some(next) = first.filter(|waiter| waiter.key == at).copied() else {
            key.room += 1;
            return None;
        };
        self.waiting.remove(&next);
        if next.is_deferred {
            self.ready.insert(next.seq);
        }
        (!next.is_deferred).then_some(next.seq)
    }
}

impl Core {
    /// Applies the configured limits. Deferred messages keep their order without any.
    pub(super) fn configure_keys(&mut self, limits: KeyLimits) {
        let is_changed = match &self.keys {
            Some(keys) => keys.limits != limits,
            None => !limits.is_empty() || self.pending.deferred() > 0,
        };
        if is_changed {
            self.keys = Some(Keys::new(limits));
        }
    }

    /// Has the keys counted again, because the pending messages were replaced.
    pub(super) fn forget_keys(&mut self) {
        let limits = self.keys.take().map(|keys| keys.limits).unwrap_or_default();
        self.configure_keys(limits);
    }

    /// How many keys have pending messages, if there are limits per key.
    pub fn num_keys(&self) -> Option<usize> {
        self.keys.as_ref().map(|keys| keys.by_hash.len())
    }

    /// How many messages wait for their key.
    pub fn num_deferred(&self) -> usize {
        self.pending.deferred()
    }

    /// Whether a key was freed for a message that waits.
    pub fn has_freed_key(&self) -> bool {
        self.keys.as_ref().is_some_and(|keys| !keys.ready.is_empty() || !self.again.is_empty())
    }

    /// How many of the last consumer sequences belong to deferred messages. A stored state cannot
    /// tell a deferred message that the stream has removed from one that was acknowledged.
    pub(super) fn last_deferrals(&self) -> u64 {
        let last = self.pending.iter().rev().zip((1..=self.delivered.consumer_seq).rev());
        last.take_while(|(it, seq)| it.held == Held::Deferred && it.consumer_seq == *seq).count()
            as u64
    }

    /// Counts the keys of the pending messages, unless that is done. Returns false if the stream
    /// cannot tell them yet.
    pub(super) fn count_keys(&mut self, source: &mut Source<'_>, out: &mut dyn Outlet) -> bool {
        self.keys.take_if(|keys| {
            keys.seed.is_some() && keys.limits.is_empty() && self.pending.deferred() == 0
        });
        let Some(keys) = self.keys.as_mut().filter(|keys| keys.seed.is_none()) else { return true };
        // This replica of the stream lags.
        if self.pending.last().is_some_and(|last| last.seq > source.store.last_seq()) {
            return false;
        }
        keys.seed = Some(Seed(Seed(0).hash(out.unique().as_bytes())));
        let mut behind = Vec::new();
        // Messages that were delivered get the places first.
        for is_deferred in [false, true] {
            for entry in self.pending.iter_mut() {
                if (entry.held == Held::Deferred) != is_deferred {
                    continue;
                }
                let key = match source.store.subject_for_seq(entry.seq) {
                    Ok(subject) => keys.key_of(&subject),
                    Err(StoreError::NotFound | StoreError::Eof) => None,
                    Err(error) if out.repairs(&error) => {
                        *keys = Keys::new(std::mem::take(&mut keys.limits));
                        return false;
                    }
                    Err(_) => None,
                };
                entry.key = keys.add(key, entry.seq, is_deferred);
                behind.extend((entry.held == Held::Behind).then_some(entry.seq));
            }
        }
        behind.into_iter().for_each(|seq| self.resume(seq));
        true
    }

    /// Frees the key of a message that is no longer pending.
    pub(super) fn free_key(&mut self, entry: &Entry) {
        let Some(keys) = &mut self.keys else { return };
        if let Some(worker) = keys.overtaken.get_mut(&entry.seq) {
            worker.entry = Some(*entry);
        } else if let Some(next) = keys.remove(entry) {
            self.resume(next);
        }
    }

    /// Notes that the worker of `token` is done with its message. While the worker of a later delivery
    /// is not, the key stays taken.
    pub(super) fn worker_finished(&mut self, token: Token, now: i64) {
        let Token { seq, .. } = token;
        let later = self.pending.get(seq).filter(|it| it.key != NO_KEY && self.is_overtaken(token));
        let later = later.map(|entry| {
            let (deliveries, wait) = (self.deliveries(seq), self.ack_wait(seq));
            let until = entry.time.min(now).saturating_add(wait);
            Overtaken { deliveries, wait, until, entry: None }
        });
        let Some(keys) = &mut self.keys else { return };
        if let Some(later) = later {
            keys.overtaken_due = keys.overtaken_due.into_iter().chain([later.until]).min();
            keys.overtaken.insert(seq, later);
        } else if keys.overtaken.get(&seq).is_some_and(|it| it.deliveries <= token.deliveries) {
            self.end_overtaken(seq);
        }
    }

    /// Restarts the ack wait of such a later worker.
    pub(super) fn worker_goes_on(&mut self, token: Token, now: i64) {
        let worker = self.keys.as_mut().and_then(|keys| keys.overtaken.get_mut(&token.seq));
        worker.into_iter().for_each(|worker| worker.until = now.saturating_add(worker.wait));
    }

    fn end_overtaken(&mut self, seq: u64) {
        let worker = self.keys.as_mut().and_then(|keys| keys.overtaken.remove(&seq));
        worker.and_then(|worker| worker.entry).into_iter().for_each(|entry| self.free_key(&entry));
    }

    /// Handles the deadlines of [`Keys::next_due`].
    pub(super) fn tick_keys(&mut self, now: i64) {
        let Some(keys) = &mut self.keys else { return };
        if let Some((_, left)) = keys.stall.take_if(|(at, _)| *at <= now) {
            keys.doublings += u32::from(left < STUCK.0);
        }
        if keys.overtaken_due.is_some_and(|at| at <= now) {
            let ends = keys.overtaken.iter().map(|(seq, worker)| (*seq, worker.until));
            let (ended, others): (Vec<_>, Vec<_>) = ends.partition(|(_, until)| *until <= now);
            keys.overtaken_due = others.into_iter().map(|(_, until)| until).min();
            ended.into_iter().for_each(|(seq, _)| self.end_overtaken(seq));
        }
    }

    /// Queues a redelivery that its key has held back.
    fn resume(&mut self, seq: u64) {
        if self.pending.held(seq) == Some(Held::Behind) {
            self.pending.hold(seq, Held::No);
            self.queue(seq);
        }
    }

    /// Holds a redelivery back if its key has too many messages. Returns whether it did.
    pub(super) fn holds_back(&mut self, seq: u64) -> bool {
        let Some(keys) = &self.keys else { return false };
        let waiter = |entry: &Entry| Waiter { key: entry.key, is_deferred: false, seq };
        let waits = self.pending.get(seq).is_some_and(|it| keys.waiting.contains(&waiter(it)));
        if waits {
            self.pending.hold(seq, Held::Behind);
        }
        waits
    }

    /// Reads the first deferred message whose key is free. Returns whether there is one.
    ///
    /// # Errors
    /// If no other message may be delivered either.
    pub(super) fn next_deferred(
        &mut self,
        source: &mut Source<'_>,
        now: i64,
        out: &mut dyn Outlet,
    ) -> Result<bool, StopReason> {
        while let Some(seq) = self.keys.as_ref().and_then(|keys| keys.ready.first().copied()) {
            match source.store.load(seq, source.message) {
                Ok(()) => return Ok(true),
                Err(error) if out.repairs(&error) => return Err(StopReason::CaughtUp),
                Err(StoreError::NotFound | StoreError::Eof) => self.forget_removed(seq, out),
                Err(error) => {
                    out.event(Event::Unreadable { error: &error });
                    self.take_pending(seq);
                }
            }
            self.keys.iter_mut().for_each(|keys| _ = keys.ready.remove(&seq));
        }
        let (deferred, usual) = (self.pending.deferred(), self.most_pending());
        let bound = match self.room {
            Room::Ample => usual.max(HELD_BACK_MAX),
            Room::Tight => usual,
            Room::None => usual.min(FREE_PENDING),
        };
        if deferred >= bound {
            return Err(StopReason::AckPending);
        }
        let Some(keys) = &mut self.keys else { return Ok(false) };
        let most = |doublings: u32| usual.saturating_mul(1_usize << doublings);
        while keys.doublings > 0 && deferred < most(keys.doublings) / 4 {
            keys.doublings -= 1;
        }
        if deferred < most(keys.doublings) {
            return Ok(false);
        }
        keys.stall.get_or_insert((now.saturating_add(STUCK.1), 0));
        Err(StopReason::AckPending)
    }

    /// The limit of `max_ack_pending`.
    pub(super) fn most_pending(&self) -> usize {
        usize::try_from(self.config.max_ack_pending).ok().filter(|it| *it > 0).unwrap_or(usize::MAX)
    }

    /// Notes the delivery of a message if it was deferred. Returns whether it was.
    pub(super) fn sent_deferred(&mut self, seq: u64, time_ns: i64, now: i64) -> bool {
        let Some(keys) = self.keys.as_mut() else { return false };
        if !keys.ready.remove(&seq) {
            return false;
        }
        keys.stall.iter_mut().for_each(|(_, left)| *left += 1);
        self.pending.hold(seq, Held::No);
        if let Some(entry) = self.pending.get_mut(seq) {
            (entry.time, entry.last_sent) = (now, self.delivered.consumer_seq as u32);
            entry.set_stored_at(time_ns as u64);
        }
        self.watch_acks(seq, now);
        true
    }

    /// Sends the new message that was read, or defers it if its key is full.
    pub(super) fn send_or_defer(
        &mut self,
        source: &mut Source<'_>,
        reply: &mut Vec<u8>,
        now: i64,
        out: &mut dyn Outlet,
    ) -> Option<StopReason> {
        let (seq, keys) = (source.message.seq, self.keys.as_ref());
        let key = keys.and_then(|keys| keys.key_of(source.message.subject()));
        let is_deferred = keys.zip(key).is_some_and(|(keys, key)| keys.is_full(key));
        if is_deferred {
            self.defer(seq, now, out);
        } else if let Some(rest) = self.send(source, reply, 1, now, out) {
            return Some(rest);
        }
        if let Some((keys, entry)) = self.keys.as_mut().zip(self.pending.get_mut(seq)) {
            entry.key = keys.add(key, seq, is_deferred);
        }
        None
    }

    fn defer(&mut self, seq: u64, now: i64, out: &mut dyn Outlet) {
        let consumer_seq = self.delivered.consumer_seq.saturating_add(1);
        let most = self.most_pending();
        self.delivered.consumer_seq = consumer_seq;
        self.advance(seq);
        self.pending.push(Entry::new(seq, consumer_seq, now));
        self.pending.hold(seq, Held::Deferred);
        self.record_held(seq);
        self.passed += 1;
        self.push.iter_mut().for_each(|push| push.unsent += 1);
        let Some(keys) = &mut self.keys else { return };
        let deferred = self.pending.deferred();
        keys.has_warned &= 2 * (deferred - 1) >= most;
        if deferred >= most && !std::mem::replace(&mut keys.has_warned, true) {
            out.event(Event::DeferredLimit { deferred });
        }
    }
}
