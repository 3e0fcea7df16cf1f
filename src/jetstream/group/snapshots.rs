//! Log compaction: replaces applied entries with a snapshot of the owner's state.

use super::log::GroupLog;
use super::{Group, Owner};
use crate::base::limits::SHORT_LOG_BYTES;
use crate::raft::core::{Checkpoint, Snapshot};
use crate::raft::log::{Log, LogError, SnapshotWriter};
use crate::store::stream::StoreError;
use std::sync::Arc;

/// A snapshot of a log in files costs several syncs. For this long after a snapshot, the
/// log may therefore grow to [`BUSY_GROWTH`] times its usual size.
const BUSY_NS: u64 = 500_000_000;
const BUSY_GROWTH: u64 = 8;

impl Group {
    /// Starts a snapshot if the log is large. Call it between two events, so that the owner's state
    /// matches the core's applied index.
    pub(super) fn compact_if_large(self: &Arc<Self>) {
        let Some(owner) = self.owner.upgrade() else { return };
        let (entries, bytes) = owner.log_max();
        let memory = owner.log_memory();
        let is_large = {
            let mut state = self.state.lock();
            state.memory = memory;
            let is_short = state.count_memory();
            let held = state.core.applied().saturating_sub(state.core.snapshot().index);
            let last = state.snapshot_at;
            let is_busy = || last.is_some_and(|at| self.ctx.now_ns().abs_diff(at) < BUSY_NS);
            let is_full = |log: &mut GroupLog| match log.bytes() {
                size if is_short && !log.is_in_files() => size >= SHORT_LOG_BYTES as u64,
                size if size < bytes => log.is_crowded() && !is_busy(),
                size => size / BUSY_GROWTH >= bytes || !log.is_in_files() || !is_busy(),
            };
            let is_early = || self.ctx.hub.env.buggify("early snapshot");
            held >= entries || held > 0 && (state.log.as_mut().is_some_and(is_full) || is_early())
        };
        if is_large {
            self.compact(owner);
        }
    }

    fn compact(self: &Arc<Self>, owner: Arc<dyn Owner>) {
        let Some((checkpoint, writer)) = self.begin_snapshot(false) else { return };
        let Some(data) = owner.snapshot() else {
            return self.state.lock().core.abort_snapshot(&checkpoint);
        };
        let (group, waits) = (self.clone(), owner.waits_for_snapshots());
        let write = move || {
            if let Err(e) = group.write_snapshot(&*owner, &checkpoint, writer.as_ref(), data) {
                group.state.lock().core.abort_snapshot(&checkpoint);
                let log = &group.ctx.hub.log;
                log.warn(format_args!("RAFT [{}] Snapshot was not written: {e}", group.name));
            }
        };
        if waits { write() } else { self.ctx.tasks.spawn_blocking(write) }
    }

    /// The snapshot that the log begins with. Blocks.
    pub fn saved_snapshot(&self) -> Option<Snapshot> {
        self.state.lock().log.as_ref()?.load_snapshot().ok()?
    }

    /// Only a folder has a writer.
    fn begin_snapshot(&self, force: bool) -> Option<(Checkpoint, Option<SnapshotWriter>)> {
        let mut state = self.state.lock();
        let writer = state.log.as_mut()?.folder().map(Log::snapshot_writer);
        let checkpoint = state.core.begin_snapshot(force).ok()?;
        Some((checkpoint, writer))
    }

    /// Writes a snapshot, and removes the entries that it covers. Blocks.
    fn write_snapshot(
        &self,
        owner: &dyn Owner,
        checkpoint: &Checkpoint,
        writer: Option<&SnapshotWriter>,
        data: Vec<u8>,
    ) -> Result<(), LogError> {
        let clock = self.ctx.hub.env.clock();
        let begun = clock.now();
        // The owner's state must be durable before its entries are discarded.
        owner.save().map_err(StoreError::Io)?;
        let Checkpoint { end, peers, .. } = checkpoint;
        let (term, index) = (end.term, end.index);
        let snapshot = Snapshot { term, index, peers: peers.clone(), data: data.into() };
        writer.map_or(Ok(()), |writer| writer.write(&snapshot))?;
        let mut state = self.state.lock();
        let wanted = state.core.finish_snapshot(checkpoint);
        state.snapshot_at = Some(self.ctx.now_ns());
        state.snapshot_took = clock.now().since(begun);
        let Some(writer) = writer else {
            // No sync is needed: the shared log loses the entries only after it has the snapshot.
            if let Some(log) = state.log.as_mut().filter(|_| wanted) {
                log.save_snapshot(&snapshot, true, self.ctx.now_ns())?;
            }
            state.count_memory();
            return Ok(());
        };
        match state.log.as_mut().and_then(GroupLog::folder) {
            Some(log) if wanted => log.name_snapshot(writer, *end)?,
            _ => return Ok(writer.discard()?),
        }
        // The group goes on while the folder is synced, and while the removed files are closed.
        drop(state);
        writer.sync()?;
        let mut state = self.state.lock();
        let removed = state.log.as_mut().and_then(GroupLog::folder).map(|log| log.trim(*end));
        state.count_memory();
        drop(state);
        removed.transpose().map(drop)
    }

    /// Writes a final snapshot, so that the next start replays little. Blocks.
    pub(super) fn save_at_end(&self) {
        let Some(owner) = self.owner.upgrade() else { return };
        let Some((checkpoint, writer)) = self.begin_snapshot(true) else { return };
        let written = match owner.snapshot() {
            Some(data) => self.write_snapshot(&*owner, &checkpoint, writer.as_ref(), data),
            None => Ok(()),
        };
        if let Err(e) = written {
            let log = &self.ctx.hub.log;
            log.warn(format_args!("RAFT [{}] Snapshot was not written: {e}", self.name));
        }
    }
}
