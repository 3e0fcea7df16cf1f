//! Log compaction: replaces applied entries with a snapshot of the owner's state.
//!
//! A snapshot is due when the log is large, and at the latest a while after its first applied entry. So
//! an idle group keeps no log, and a removed message does not outlast its stream's copy for long.

use super::{Group, Owner, State};
use crate::base::Mono;
use crate::base::limits::SHORT_LOG_BYTES;
use crate::raft::core::{Checkpoint, Snapshot};
use crate::raft::log::{LogError, SharedLog};
use crate::store::stream::StoreError;
use std::sync::Arc;
use std::time::Duration;

/// A snapshot of a log in files costs several syncs. For this long after a snapshot, the
/// log may therefore grow to [`BUSY_GROWTH`] times its usual size.
const BUSY_NS: u64 = 500_000_000;
const BUSY_GROWTH: u64 = 8;
/// An applied entry stays for the first time and a random part of the second, since groups that began
/// together should not sync their stores together.
const KEPT_FOR: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(30));
/// The time from a secure erase to its snapshot.
const SOON: Duration = Duration::from_secs(1);

/// When a log is to be compacted whatever its size.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// When the timer asks for a snapshot.
    pub at: Option<Mono>,
    /// A snapshot begins after the current event.
    is_due: bool,
    /// The log holds an erased message up to this index.
    erased: Option<u64>,
}

impl State {
    /// Has a snapshot begin between two events, if its time has come.
    pub(super) fn compact_if_due(&mut self, now: Mono) {
        if self.compaction.at.take_if(|at| *at <= now).is_some() {
            self.compaction.is_due = true;
            self.events.add_pause();
        }
    }

    fn compact_by(&mut self, at: Mono) {
        self.compaction.at = Some(self.compaction.at.map_or(at, |earlier| earlier.min(at)));
    }
}

impl Group {
    /// Has the entries up to `index`, which erases a message, leave the disk within seconds.
    pub fn erase_entries(&self, index: u64) {
        let (now, mut state) = (self.ctx.hub.env.clock().now(), self.state.lock());
        state.compaction.erased = Some(index);
        state.compact_by(now.after(SOON));
        self.arm(&mut state, now);
    }

    /// Has a snapshot taken at once if the log has this many bytes on disk.
    pub(super) fn compact_above(&self, bytes: u64) {
        self.drive_outside_delivery(|state, now| {
            if state.log.as_ref().is_some_and(|log| log.is_in_files() && log.bytes() >= bytes) {
                state.compact_by(now);
                state.compact_if_due(now);
            }
        });
    }

    /// Sets the timer for the applied entries that the log holds.
    fn schedule_compaction(&self, state: &mut State, after: impl FnOnce() -> Duration) {
        if state.compaction.at.is_none() && state.core.applied() > state.core.snapshot().index {
            let now = self.ctx.hub.env.clock().now();
            state.compact_by(now.after(after()));
            self.arm(state, now);
        }
    }

    fn kept_for(&self) -> Duration {
        KEPT_FOR.0
            + Duration::from_millis(self.ctx.hub.env.rng().below(KEPT_FOR.1.as_millis() as u64))
    }

    /// Starts a snapshot if the log is large or old. Call it between two events, so that the owner's
    /// state matches the core's applied index.
    pub(super) fn compact_if_needed(self: &Arc<Self>) {
        let Some(owner) = self.owner.upgrade() else { return };
        let (entries, bytes) = owner.log_max();
        let memory = owner.log_memory();
        let is_needed = {
            let mut state = self.state.lock();
            state.memory = memory.map(|new| state.memory.take().unwrap_or(new));
            let is_short = state.count_memory();
            let held = state.core.applied().saturating_sub(state.core.snapshot().index);
            let is_due = std::mem::take(&mut state.compaction.is_due);
            // One that is due may fail to begin, as while a follower catches up.
            let is_erasing = state.compaction.erased.is_some();
            self.schedule_compaction(&mut state, || match (is_erasing, is_due) {
                (true, _) => SOON,
                (false, true) => self.kept_for() / 4,
                (false, false) => self.kept_for(),
            });
            let last = state.snapshot_at;
            let is_busy = || last.is_some_and(|at| self.ctx.now_ns().abs_diff(at) < BUSY_NS);
            let is_full = |log: &SharedLog| match log.bytes() {
                size if is_short && !log.is_in_files() => size >= SHORT_LOG_BYTES as u64,
                size if size < bytes => false,
                size => size / BUSY_GROWTH >= bytes || !log.is_in_files() || !is_busy(),
            };
            let is_early = || self.ctx.hub.env.buggify("early snapshot");
            held >= entries
                || held > 0 && (is_due || state.log.as_deref().is_some_and(is_full) || is_early())
        };
        if is_needed {
            self.compact(owner);
        }
    }

    fn compact(self: &Arc<Self>, owner: Arc<dyn Owner>) {
        let Some(checkpoint) = self.begin_snapshot(false) else { return };
        let Some(data) = owner.snapshot() else {
            return self.state.lock().core.abort_snapshot(&checkpoint);
        };
        let (group, waits) = (self.clone(), owner.waits_for_snapshots());
        let write = move || {
            if let Err(e) = group.write_snapshot(&*owner, &checkpoint, data) {
                group.state.lock().core.abort_snapshot(&checkpoint);
                let log = &group.ctx.hub.log;
                log.warn(format_args!("RAFT [{}] Snapshot was not written: {e}", group.name));
            }
        };
        if waits { write() } else { self.ctx.snapshots.spawn(write) }
    }

    /// The snapshot that the log begins with. Blocks.
    pub fn saved_snapshot(&self) -> Option<Snapshot> {
        self.state.lock().log.as_ref()?.load_snapshot().ok()?
    }

    fn begin_snapshot(&self, force: bool) -> Option<Checkpoint> {
        let mut state = self.state.lock();
        state.log.as_ref()?;
        state.core.begin_snapshot(force).ok()
    }

    /// Writes a snapshot, and removes the entries that it covers. Blocks.
    fn write_snapshot(
        &self,
        owner: &dyn Owner,
        checkpoint: &Checkpoint,
        data: Vec<u8>,
    ) -> Result<(), LogError> {
        let clock = self.ctx.hub.env.clock();
        let begun = clock.now();
        // The owner's state must be durable before its entries are discarded.
        owner.save().map_err(StoreError::Io)?;
        let Checkpoint { end, peers, .. } = checkpoint;
        let (term, index) = (end.term, end.index);
        let snapshot = Snapshot { term, index, peers: peers.clone(), data: data.into() };
        let mut state = self.state.lock();
        let wanted = state.core.finish_snapshot(checkpoint);
        state.snapshot_at = Some(self.ctx.now_ns());
        state.snapshot_took = clock.now().since(begun);
        let is_erased = wanted && state.compaction.erased.take_if(|at| *at <= index).is_some();
        if wanted && state.compaction.erased.is_none() {
            state.compaction.at = None;
            self.schedule_compaction(&mut state, || self.kept_for());
        }
        // No sync is needed: the shared log loses the entries only after it has the snapshot.
        if let Some(log) = state.log.as_mut().filter(|_| wanted) {
            log.save_snapshot(&snapshot, true)?;
        }
        if is_erased {
            self.logs.wal.erase_removed();
        }
        state.count_memory();
        Ok(())
    }

    /// Writes a final snapshot, so that the next start replays little. Blocks.
    pub(super) fn save_at_end(&self) {
        let Some(owner) = self.owner.upgrade() else { return };
        let Some(checkpoint) = self.begin_snapshot(true) else { return };
        let written = match owner.snapshot() {
            Some(data) => self.write_snapshot(&*owner, &checkpoint, data),
            None => Ok(()),
        };
        if let Err(e) = written {
            let log = &self.ctx.hub.log;
            log.warn(format_args!("RAFT [{}] Snapshot was not written: {e}", self.name));
        }
    }
}
