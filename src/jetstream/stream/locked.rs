//! The guard of a stream's lock. Dropping it updates the account's storage usage, and notes the last write.

use super::{MONITOR_PATIENCE, State, Stream};
use crate::base::disk::Occupied;
use crate::base::lock::Guard;
use crate::model::StreamConfig;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The counted size that marks a deleted stream.
const GONE: u64 = u64::MAX;

/// Holds the lock of a stream's messages.
#[derive(Debug)]
pub struct Locked<'a> {
    stream: &'a Stream,
    state: Guard<'a, State>,
}

impl Stream {
    /// Locks the stream's state. Do not publish while holding the guard.
    pub fn lock(&self) -> Locked<'_> {
        Locked { stream: self, state: self.state.lock() }
    }

    /// Like [`Stream::lock`], if the lock becomes free within `limit`.
    pub(super) fn lock_within(&self, limit: Duration) -> Option<Locked<'_>> {
        Some(Locked { stream: self, state: self.state.lock_within(limit)? })
    }

    /// To be held by whoever writes or syncs files under the lock. Network threads put their work off meanwhile.
    pub(super) fn occupy(&self) -> Occupied<'_> {
        self.ctx.hub.env.disk().occupy(self.files_use)
    }

    /// Whether such a change of its files keeps the lock for longer than monitoring should wait.
    pub(in crate::jetstream) fn is_held_up(&self) -> bool {
        let disk = self.ctx.hub.env.disk();
        disk.present(self.files_use) == self.files_use
            && (disk.is_slow() || self.lock_within(MONITOR_PATIENCE).is_none())
    }

    /// Notes a change at this position of the server's log. The caller holds the lock.
    pub(super) fn note_logged(&self, position: u64) {
        if position > self.logged.load(Ordering::Relaxed) {
            self.logged.store(position, Ordering::Release);
            self.account.upgrade().inspect(|account| account.note_logged(position));
        }
    }

    /// Subtracts a stopped or deleted stream from its account's usage.
    pub(super) fn forget_usage(&self) {
        let counted = self.counted.swap(GONE, Ordering::Relaxed);
        if counted != GONE {
            self.count(0, counted);
        }
    }

    fn count(&self, now: u64, before: u64) {
        if now != before
            && let Some(account) = self.account.upgrade()
        {
            account.change_usage(&self.config.load(), now.wrapping_sub(before) as i64);
        }
    }
}

impl Locked<'_> {
    /// Replaces the stream's configuration. Its bytes are counted anew, since its tier may change.
    pub(super) fn set_config(&self, config: Arc<StreamConfig>) {
        let counted = Some(self.stream.counted.load(Ordering::Relaxed))
            .filter(|bytes| *bytes != GONE)
            .unwrap_or(0);
        self.stream.count(0, counted);
        self.stream.config.store(config);
        self.stream.count(counted, 0);
    }
}

impl Deref for Locked<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Locked<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        let logged = self.state.store.redo().map_or(0, |redo| redo.position());
        self.stream.note_logged(logged);
        let before = self.stream.counted.load(Ordering::Relaxed);
        if before != GONE {
            let now = self.state.store.get().bytes();
            self.stream.counted.store(now, Ordering::Relaxed);
            self.stream.count(now, before);
            let State { store, ingest, .. } = &mut *self.state;
            ingest.count_held(store.get(), now);
        }
    }
}
