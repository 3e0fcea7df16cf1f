//! Saves the state of a consumer that has files, and no Raft group.
//!
//! The changes go to the server's log, and cost no more than their number. Deliveries that await an
//! acknowledgement, and confirmations of acknowledgements, wait until that log is synced. Any other change is
//! saved within 100 ms.
//!
//! Nothing keeps upstream's server from starting on the store of a single server that was killed, and it reads no
//! log. So there the state file gets a confirmed acknowledgement before its client does.

use super::core::Unsaved;
use super::outlet::answer;
use super::{Consumer, State};
use crate::base::disk::DiskUse;
use crate::base::lock::Guard;
use crate::broker::posts::Mark;
use crate::broker::{Posts, Work};
use crate::jetstream::common::log::LaggingFiles;
use crate::store::file::consumer_store::FileConsumerStore;
use crate::store::file::consumer_syncs::{self, Owner as _};
use crate::store::stream::StoreError;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The most turns of a consumer whose deliveries wait for a sync.
const PARKED_TURNS_MAX: u8 = 16;

/// Saves a consumer's changes, once the lock of its state is free.
struct Save(Arc<Consumer>);

impl Work for Save {
    fn disk_use(&self) -> DiskUse {
        DiskUse::Usual
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        let consumer = &self.0;
        if let Some(kept) = consumer.kept.lock_within(Duration::ZERO) {
            return consumer.save(kept, posts);
        }
        // Another thread may be syncing the files.
        if !std::mem::replace(&mut consumer.state.lock().saving, true) {
            let own = consumer.clone();
            consumer.spawn_blocking(move || own.publish(|posts| own.save(own.kept.lock(), posts)));
        }
    }
}

/// The state file of a consumer whose confirmations wait.
#[derive(Debug)]
struct StateFile(Weak<Consumer>);

impl LaggingFiles for StateFile {
    fn write(&self, synced: u64) -> bool {
        let mut is_done = true;
        if let Some(consumer) = self.0.upgrade() {
            consumer.with_store(&mut |kept| kept.write_state(synced).map(|it| is_done = it));
        }
        is_done
    }
}

impl Consumer {
    /// Writes its whole state, and syncs it. Blocks.
    pub(in crate::jetstream) fn save_now(&self) -> Result<(), StoreError> {
        match &mut *self.kept.lock() {
            Some(kept) => self.save_snapshot(kept).and_then(|()| kept.flush()),
            None => Ok(()),
        }
    }

    /// Writes the state that it was opened with, unless its files have that. Blocks.
    pub(super) fn save_opened(self: &Arc<Self>) -> Result<(), StoreError> {
        let Some(kept) = &mut *self.kept.lock() else { return Ok(()) };
        let is_new = !kept.has_state();
        match self.save_snapshot(kept) {
            // On a full disk, the consumers that exist have to serve, and so make room.
            Err(StoreError::Io(e)) if !is_new => self.warn_unsaved(&e.into()),
            saved => saved?,
        }
        self.note_saved(kept);
        Ok(())
    }

    /// Adds a file to its folder. `None` if it has no folder. Blocks.
    pub(in crate::jetstream) fn add_file(
        self: &Arc<Self>,
        name: &str,
        content: &[u8],
    ) -> Option<io::Result<()>> {
        let mut kept = self.kept.lock();
        let kept = kept.as_mut()?;
        Some(kept.write_file(name, content).map(|()| _ = self.note_saved(kept)))
    }

    fn save_snapshot(&self, kept: &mut FileConsumerStore) -> Result<(), StoreError> {
        self.state.lock().core.forget_saved();
        kept.save(&self.snapshot())
    }

    /// Has the account's answers wait for what was saved, and the next round move it to the files. Returns its
    /// position in the server's log.
    pub(super) fn note_saved(self: &Arc<Self>, kept: &mut FileConsumerStore) -> u64 {
        self.ctx.consumer_syncs.add(kept, Arc::<Self>::downgrade(self));
        let position = kept.redo().map_or(0, |redo| redo.position());
        self.stream
            .upgrade()
            .and_then(|it| it.account.upgrade())
            .inspect(|it| it.note_logged(position));
        position
    }

    /// Has the state saved after this turn.
    pub(super) fn save_soon(self: &Arc<Self>, posts: &mut Posts) {
        posts.later(Arc::new(Save(self.clone())));
    }

    /// Holds back a turn's output, which was posted since `mark`, until the state is durable. After a crash, the
    /// consumer would otherwise not know how often it has delivered a message, or which keys are out.
    pub(super) fn send_after_save(
        self: &Arc<Self>,
        state: &mut State,
        mark: Mark,
        posts: &mut Posts,
    ) {
        *state.unsent = posts.split_off(mark);
        match state.unsent.is_empty() {
            true => posts.later(self.steps.delivered.clone()),
            false => self.save_soon(posts),
        }
    }

    /// Runs blocking work on the threads of the consumer's account.
    pub(super) fn spawn_blocking(&self, work: impl FnOnce() + Send + 'static) {
        match self.stream.upgrade() {
            Some(stream) => stream.spawn_blocking(work),
            None => self.ctx.tasks.spawn_blocking(work),
        }
    }

    /// Saves the changes, and sends what has waited for that.
    fn save(
        self: &Arc<Self>,
        mut kept: Guard<'_, Option<Box<FileConsumerStore>>>,
        posts: &mut Posts,
    ) {
        let Some(stream) = self.stream.upgrade() else { return };
        let Some(account) = stream.account.upgrade() else { return };
        let (unsaved, confirm, unsent, done) = {
            let (now, wall_ns) = (self.now(), self.ctx.now_ns());
            let state = &mut *self.state.lock();
            state.saving = false;
            // The files of one that has stopped may be its successor's by now.
            if state.closed {
                return;
            }
            let (confirm, unsent) = (state.confirm.take(), state.unsent.take());
            if state.save_at.take().is_none() && confirm.is_empty() && unsent.is_empty() {
                return;
            }
            (state.core.take_unsaved(now, wall_ns), confirm, unsent, self.take_done(&stream, state))
        };
        let before = kept.as_ref().and_then(|kept| kept.redo()).map_or(0, |redo| redo.position());
        if !confirm.is_empty()
            && !self.ctx.is_clustered()
            && kept.as_mut().is_some_and(|kept| kept.plan_write())
        {
            self.ctx.log.write_before_output(Arc::new(StateFile(Arc::downgrade(self))));
        }
        let written = match (&mut *kept, unsaved) {
            (Some(kept), Unsaved::All(state)) => kept.save(&state),
            (Some(kept), Unsaved::Changes(changes)) => kept.append(&changes),
            // The consumer was deleted.
            (None, _) => Err(StoreError::Closed),
        };
        if let Some(error) = written.as_ref().err().filter(|it| !matches!(it, StoreError::Closed)) {
            self.warn_unsaved(error);
            let mut state = self.state.lock();
            state.core.forget_saved();
            state.core.change();
            self.after_change(&mut state);
        }
        let position = kept.as_mut().map_or(0, |kept| self.note_saved(kept));
        drop(kept);
        // Before the confirmation, so that its client finds room in the stream.
        done.into_iter().for_each(|done| done.run(posts));
        let mark = posts.mark();
        // After an error the acks stay unconfirmed, so that the clients retry.
        for to in confirm.iter().filter(|_| written.is_ok() && !account.is_parking_full()) {
            posts.post_unmapped(&answer(&account.account, to));
        }
        // A full disk does not stop the deliveries, which may free it.
        let ends_turn = !unsent.is_empty();
        posts.append(unsent);
        let is_parked = !self.ctx.log.is_released(position);
        // The next turn need not wait for the sync, since its deliveries will queue behind these.
        let goes_on = ends_turn && is_parked && self.parks_turn(before);
        if ends_turn && !goes_on {
            posts.later(self.steps.delivered.clone());
        }
        if is_parked {
            account.send_after_sync(position, posts.split_off(mark), Default::default());
            self.ctx.sync_soon(position);
        }
        if goes_on {
            posts.later(self.steps.delivered.clone());
        }
    }

    /// Counts a turn whose deliveries wait, after those up to the position `before`. Returns whether another may follow.
    fn parks_turn(&self, before: u64) -> bool {
        let turns = &mut self.state.lock().parked_turns;
        *turns = if self.ctx.log.is_released(before) { 1 } else { *turns % PARKED_TURNS_MAX + 1 };
        *turns < PARKED_TURNS_MAX
    }

    pub(super) fn warn_unsaved(&self, error: &StoreError) {
        let consumer = self.label();
        self.warn(format_args!("Consumer '{consumer}' is not written: {error}"));
    }
}

impl consumer_syncs::Owner for Consumer {
    fn with_store(&self, work: &mut dyn FnMut(&mut FileConsumerStore) -> Result<(), StoreError>) {
        let mut kept = self.kept.lock();
        // The folder of one that has stopped may be its successor's by now.
        if let Some(kept) = kept.as_mut().filter(|_| !self.state.lock().closed)
            && let Err(e) = work(kept)
        {
            self.warn_unsaved(&e);
        }
    }
}
