//! Writes and syncs the log: before each ack, or periodically if `sync_interval` names a time.
//!
//! No thread waits for a sync of the shared log. The messages that follow a vote are held until it
//! has ended.

use super::log::GroupLog;
use super::{Group, SharedLogs, State};
use crate::base::Mono;
use crate::base::disk::DiskUse;
use crate::broker::{Posts, Work};
use crate::jetstream::common::log::{Output, Sender};
use crate::raft::core::Position;
use crate::raft::log::LogError;
use crate::store::commit::{CommitError, CommitHandle, Syncable};
use crate::store::stream::StoreError;
use std::io;
use std::sync::{Arc, Weak};

/// Who syncs a group's log.
#[derive(Debug)]
pub enum Syncs {
    Own(CommitHandle),
    Shared(Arc<SharedLogs>),
}

/// What a sync of the shared log covers.
#[derive(Clone, Copy, Debug)]
pub struct SyncRequest {
    /// The position in that log.
    position: u64,
    /// The group's count of requests.
    number: u64,
    last: Position,
}

/// The commit pool's handle on a group's folder.
pub struct Syncer(pub Weak<Group>);

impl Syncable for Syncer {
    fn sync(&self) -> io::Result<u64> {
        let Some(group) = self.0.upgrade() else { return Ok(0) };
        let (last, batch) = {
            let mut state = group.state.lock();
            let last = state.core.last();
            state.syncing = (last.term, last.index);
            let last = state.syncs_requested;
            let Some(log) = state.log.as_mut().and_then(GroupLog::folder) else { return Ok(last) };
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

/// Writes a group's entries to the shared log. It runs after all groups have handled a read, so the
/// first one writes for all.
#[derive(Debug)]
pub struct Flusher(pub Weak<Group>, pub DiskUse);

impl Work for Flusher {
    fn disk_use(&self) -> DiskUse {
        self.1
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        let Some(group) = self.0.upgrade() else { return };
        group.drive(posts, |state, now| {
            state.awaits_courier = false;
            let (Some((term, index)), Some(log)) = (state.unsaved.take(), &mut state.log) else {
                return;
            };
            // Entries in memory do not wait for what other groups have to write.
            match if log.is_in_files() { log.flush() } else { Ok(()) } {
                Ok(()) => state.core.persisted(now, term, index),
                Err(error) => group.fail(state, &error),
            }
        });
    }
}

/// Tells a group that a sync of the shared log has ended.
struct Synced(Weak<Group>);

impl Work for Synced {
    fn run(self: Arc<Self>, posts: &mut Posts) {
        let Some(group) = self.0.upgrade() else { return };
        let synced = group.ctx.log.wal().map_or(0, |wal| wal.synced());
        group.drive(posts, |state, now| {
            // Only the newest counts, so that the group answers all its entries at once.
            let count = state.awaited.partition_point(|request| request.position <= synced);
            let Some(request) = state.awaited.drain(..count).next_back() else { return };
            state.syncs_ended = state.syncs_ended.max(request.number);
            state.core.persisted(now, request.last.term, request.last.index);
        });
    }
}

impl State {
    /// Where the next message goes.
    pub(super) fn out(&mut self) -> &mut Posts {
        self.held.last_mut().map_or(&mut self.outbox, |(_, posts)| posts)
    }

    /// Holds later messages until what was saved so far is durable, unless it is already.
    pub(super) fn hold_messages(&mut self) {
        if matches!(self.log, Some(GroupLog::Shared(_))) && !self.needs_sync() {
            self.held.push((self.syncs_requested + 1, Posts::default()));
        }
    }

    /// Whether messages wait for a sync that is not requested yet.
    fn needs_sync(&self) -> bool {
        self.held.last().is_some_and(|(number, _)| *number > self.syncs_requested)
    }

    /// Moves the messages whose sync has ended to the outbox.
    pub(super) fn release_messages(&mut self) {
        while self.held.first().is_some_and(|(number, _)| *number <= self.syncs_ended) {
            self.outbox.append(self.held.remove(0).1);
            self.held.shrink_to_fit();
        }
    }
}

impl Group {
    /// The log must have all entries of the core.
    pub(super) fn request_sync(&self, state: &mut State) {
        state.syncs_requested += 1;
        let (number, last) = (state.syncs_requested, state.core.last());
        let position = match &self.syncs {
            Syncs::Own(syncs) => return syncs.request(number),
            Syncs::Shared(logs) => logs.wal.position(),
        };
        state.awaited.push(SyncRequest { position, number, last });
        let mut posts = Posts::default();
        posts.later(Arc::new(Synced(self.dispatcher.group())));
        let (sender, by) = (
            Sender::Groups(self.ctx.hub.seed.hash(self.account.as_bytes())),
            self.endpoint().clone(),
        );
        self.ctx.send_after_sync(Output {
            position,
            sender,
            by,
            posts,
            acks: Default::default(),
            held: None,
        });
    }

    /// Sends the last messages of a member that is about to close, such as its hand-over. Blocks.
    pub(super) fn send_held_messages(&self) {
        let awaited = self.state.lock().held.last().map(|(number, _)| *number);
        if let (Some(number), Syncs::Shared(logs)) = (awaited, &self.syncs)
            && logs.wal.sync().is_ok()
        {
            self.drive_outside_delivery(|state, _| {
                state.syncs_ended = state.syncs_ended.max(number)
            });
        }
    }

    /// Has new entries written, and the core told as soon as they are as durable as the configuration
    /// wants. Those that stay `unsaved` are for the [`Flusher`].
    pub(super) fn report_saved(&self, state: &mut State, now: Mono) -> Result<(), LogError> {
        if let Syncs::Shared(_) = self.syncs {
            let waits = state.always_synced || state.log.as_ref().is_some_and(GroupLog::needs_sync);
            if state.unsaved.take_if(|_| waits).is_some() || state.needs_sync() {
                self.request_sync(state);
            }
            return Ok(());
        }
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
