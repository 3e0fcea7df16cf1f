//! Writes and syncs the log: before each ack, or for a stream periodically if `sync_interval` names a time.
//!
//! No thread waits for a write or sync of the shared log. The messages that follow a vote are held until it
//! has ended.

use super::{Group, State};
use crate::broker::{Posts, Work};
use crate::jetstream::common::log::{Output, Sender, WRITTEN};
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

/// Tells a group that its entries in memory are saved. It runs after all groups have handled a read.
#[derive(Debug)]
pub struct Flusher(pub Weak<Group>);

impl Work for Flusher {
    fn run(self: Arc<Self>, posts: &mut Posts) {
        let Some(group) = self.0.upgrade() else { return };
        group.drive(posts, |state, now| {
            state.is_in_write_batch = false;
            if let Some((term, index)) = state.unsaved.take() {
                state.core.persisted(now, term, index);
            }
        });
    }
}

/// Tells a group that the shared log has written its entries up to this one.
struct Written(Weak<Group>, Position);

impl Work for Written {
    fn run(self: Arc<Self>, posts: &mut Posts) {
        let Some(group) = self.0.upgrade() else { return };
        group.drive(posts, |state, now| state.core.persisted(now, self.1.term, self.1.index));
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
        self.run_after(position, Arc::new(Synced(self.dispatcher.group())));
    }

    /// Has the log's job run `work` once it has reached `position`.
    fn run_after(&self, position: u64, work: Arc<dyn Work>) {
        let mut posts = Posts::default();
        posts.later(work);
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
            files: None,
        });
    }

    /// Sends the last messages of a member that is about to close, such as its leadership transfer. Blocks.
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
    /// wants. Those in memory stay `unsaved`, for the [`Flusher`].
    pub(super) fn report_saved(&self, state: &mut State) {
        let waits = state.always_synced || state.log.as_ref().is_some_and(|log| log.needs_sync());
        if state.unsaved.take_if(|_| waits).is_some() || state.needs_sync() {
            self.request_sync(state);
        }
        if state.log.as_ref().is_some_and(|log| log.is_in_files()) && state.unsaved.take().is_some()
        {
            self.run_after(WRITTEN, Arc::new(Written(self.dispatcher.group(), state.core.last())));
        }
    }
}
