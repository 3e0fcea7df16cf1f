//! Syncs the log: before each ack with `sync_interval: always`, otherwise periodically.

use super::{Group, State};
use crate::base::Mono;
use crate::raft::log::LogError;
use crate::store::commit::{CommitError, Syncable};
use crate::store::stream::StoreError;
use std::io;
use std::sync::Weak;

/// The commit pool's handle on a group's log.
pub struct Syncer(pub Weak<Group>);

impl Syncable for Syncer {
    fn sync(&self) -> io::Result<u64> {
        let Some(group) = self.0.upgrade() else { return Ok(0) };
        let (last, batch) = {
            let mut state = group.state.lock();
            let last = state.core.last();
            state.syncing = (last.term, last.index);
            let last = state.syncs_requested;
            let Some(log) = &mut state.log else { return Ok(last) };
            match log.begin_sync() {
                Ok(batch) => (last, batch),
                Err(LogError::Store(StoreError::Io(e))) => return Err(e),
                Err(e) => return Err(io::Error::other(e)),
            }
        };
        if let Some(batch) = batch {
            group.ctx.latencies.time_sync(group.ctx.hub.env.clock(), || batch.run())?;
        }
        Ok(last)
    }

    fn committed(&self, outcome: Result<u64, &CommitError>) {
        let Some(group) = self.0.upgrade() else { return };
        match outcome {
            Ok(_) => {
                group.drive_outside_delivery(|state, now| {
                    let (term, index) = state.syncing;
                    state.core.persisted(now, term, index);
                });
            }
            Err(e) => {
                let error = LogError::Store(StoreError::Io(io::Error::other(e.to_string())));
                group.fail(&mut group.state.lock(), &error);
            }
        }
    }
}

impl Group {
    pub(super) fn request_sync(&self, state: &mut State) {
        state.syncs_requested += 1;
        if let Some(syncs) = self.syncs.get() {
            syncs.request(state.syncs_requested);
        }
    }

    /// Writes new entries, and tells the core as soon as they are as durable as the configuration
    /// wants.
    pub(super) fn report_saved(&self, state: &mut State, now: Mono) -> Result<(), LogError> {
        let Some((term, index)) = state.unsaved.take() else { return Ok(()) };
        if let Some(log) = &mut state.log {
            log.flush()?;
        }
        if state.always_synced {
            self.request_sync(state);
            return Ok(());
        }
        state.core.persisted(now, term, index);
        if state.sync_at.is_none() {
            state.sync_at = Some(now.after(self.ctx.options.load().ack_sync_delay()));
        }
        Ok(())
    }
}
