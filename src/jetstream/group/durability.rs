//! Writes and syncs the log: before each ack, or for a stream periodically if `sync_interval` names a time.
//!
//! No thread waits for a sync of the shared log. The messages that follow a vote are held until it
//! has ended.

use super::{Group, State};
use crate::base::disk::DiskUse;
use crate::broker::{Posts, Work};
use crate::jetstream::common::log::{Output, Sender};
use crate::raft::core::Position;
use std::sync::{Arc, Weak};

/// What a sync of the shared log covers.
#[derive(Clone, Copy, Debug)]
pub struct SyncRequest {
    /// The position in that log.
    position: u64,
    /// The group's count of requests.
    number: u64,
    last: Position,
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
        let synced = group.logs.wal.synced();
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
        if self.log.is_some() && !self.needs_sync() {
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
    fn request_sync(&self, state: &mut State) {
        state.syncs_requested += 1;
        let (number, last) = (state.syncs_requested, state.core.last());
        let position = self.logs.wal.position();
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
        if let Some(number) = awaited
            && self.logs.wal.sync().is_ok()
        {
            self.drive_outside_delivery(|state, _| {
                state.syncs_ended = state.syncs_ended.max(number)
            });
        }
    }

    /// Has new entries written, and the core told as soon as they are as durable as the configuration
    /// wants. Those that stay `unsaved` are for the [`Flusher`].
    pub(super) fn report_saved(&self, state: &mut State) {
        let waits = state.always_synced || state.log.as_ref().is_some_and(|log| log.needs_sync());
        if state.unsaved.take_if(|_| waits).is_some() || state.needs_sync() {
            self.request_sync(state);
        }
    }
}
