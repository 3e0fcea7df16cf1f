//! Handles the events of a stream's group.

use super::entries::Entry;
use super::{LoggedRoster, Replica};
use crate::base::changes::Changes;
use crate::broker::{Posts, service};
use crate::jetstream::common::overhead::{Charge, Kind};
use crate::jetstream::events;
use crate::jetstream::group::{
    ApplyResult, Deferred, Drain, Event, Group, LeadershipTransfer, Owner, ReplicaState,
    Replicated, Role,
};
use crate::jetstream::plan::assignment::StreamAssignment;
use crate::jetstream::stream::ingest::{Applied, Pace, delivered};
use crate::jetstream::stream::{Store, Stream, retention};
use crate::model::StorageType;
use crate::raft::core::Snapshot;
use crate::raft::wire::AppendEntry;
use crate::store::stream::StoreError;
use crate::store::stream_state::EncodedStreamState;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

impl Replicated for Replica {
    type Assignment = StreamAssignment;
    type Asset = Stream;

    fn asset(&self) -> Option<Arc<Stream>> {
        self.stream.upgrade()
    }

    fn restore(
        self: Arc<Self>,
        stream: Arc<Stream>,
        group: &Arc<Group>,
        snapshot: Snapshot,
    ) -> ApplyResult {
        // A leader has proposed this state itself.
        if self.leads() {
            return ApplyResult::Done;
        }
        let own = group.clone();
        group.finish_in_task(async move { self.restore_snapshot(&stream, &own, &snapshot).await })
    }

    fn note_leader_at(&self, index: u64, has_elected: bool) {
        let mut state = self.state.lock();
        // The group may be a new one, whose indexes begin again.
        state.stale_table.covers = 0;
        state.opened.note_leader_at(index, has_elected);
    }

    fn lead(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        term: u64,
        role: &mut Role<'_, StreamAssignment>,
    ) {
        self.begin_leading(stream, term, role);
    }

    fn follow(self: &Arc<Self>, stream: &Arc<Stream>, has_leader: bool) {
        if has_leader {
            self.state.lock().has_initial_state = false;
        }
        self.begin_following(stream);
    }

    async fn settle(self: &Arc<Self>, stream: &Arc<Stream>, group: &Arc<Group>) -> bool {
        let is_sound = !self.is_damaged() || self.repair(stream, group).await;
        self.compare_if_due();
        is_sound
    }

    fn respond_for_successor(stream: &Arc<Stream>, request: &Deferred<StreamAssignment>) {
        if let Some(account) = stream.account.upgrade() {
            stream.respond_to(&account, &request.assignment, request.is_new);
        }
    }

    fn report_quorum_lost(stream: &Stream) {
        let Some(account) = stream.account.upgrade() else { return };
        stream.ctx.hub.log.warn(format_args!(
            "JetStream cluster stream '{} > {}' has NO quorum, stalled",
            account.account.name, stream.name
        ));
        let info = stream.cluster_info();
        let replicas = info.as_ref().map(|info| &info.replicas[..]).unwrap_or_default();
        events::send(&account, &events::StreamQuorumLost { stream: &stream.name, replicas });
    }

    /// A task goes on with the entries that take long, or that follow missing messages.
    fn apply(
        self: Arc<Self>,
        stream: Arc<Stream>,
        group: &Arc<Group>,
        entries: Vec<AppendEntry>,
        posts: &mut Posts,
    ) -> ApplyResult {
        let mut applied = self.apply_by_age(&stream, &entries, 0, Pace::Brief, posts);
        if let ControlFlow::Break(result) = conclude(&stream, group, applied) {
            return result;
        }
        let (own, mut sent) = (group.clone(), delivered(posts));
        group.finish_in_task(async move {
            loop {
                let done = match conclude(&stream, &own, applied) {
                    ControlFlow::Continue(done) => done,
                    ControlFlow::Break(result) => return result,
                };
                sent.recv().await;
                if let Applied::Missing { last_seq, index, .. } = applied {
                    let had = stream.state().last_seq;
                    self.state.lock().opened.note_missing(had, last_seq);
                    if !self.catch_up(&stream, &own, (had, last_seq), index - 1).await {
                        return ApplyResult::Stopped;
                    }
                }
                if matches!(applied, Applied::Undecided { .. }) {
                    self.update_table(&stream, &own).await;
                }
                let is_given_up =
                    matches!(applied, Applied::Undecided { .. }) && stream.ctx.tasks.is_cancelled();
                if !self.lifecycle.has(&own) || is_given_up {
                    return ApplyResult::Stopped;
                }
                if matches!(applied, Applied::Unlogged { .. }) {
                    self.end_old(&stream);
                }
                service::publish(&stream.ctx.hub, stream.endpoint(), |posts| {
                    applied = self.apply_by_age(&stream, &entries, done, Pace::Patient, posts);
                    sent = delivered(posts);
                });
                if matches!(applied, Applied::Slow { .. }) {
                    // Each turn is a job of its own, so that other blocking work gets the thread.
                    tokio::task::yield_now().await;
                }
            }
        })
    }
}

impl Replica {
    /// The stream's encoded state, if that matches the applied entries.
    pub(super) fn whole_state(&self, stream: &Stream) -> Option<Vec<u8>> {
        // After a rewind, the store is behind the applied entries.
        let is_whole = !self.is_catching_up()
            && !stream.awaits_final_state()
            && stream.applied_seq() <= stream.state().last_seq;
        // A commit may begin or end while the state is encoded, so this is asked before and after.
        let is_whole = is_whole && !stream.is_amid_commit();
        stream
            .encoded_state(self.node().as_deref())
            .filter(|_| is_whole && !stream.is_amid_commit())
    }

    /// Takes up the roster that was saved with the log's snapshot. Blocks.
    pub(super) fn load_roster(&self, stream: &Stream, group: &Group) {
        let (fs, name) = (self.ctx.hub.env.fs(), &self.assignment().group.name);
        let dir = stream.dir().filter(|_| retention::drops_unwanted(stream));
        let (snapshot, saved) =
            (group.status().snapshot, dir.and_then(|it| LoggedRoster::load(fs, &it, name)));
        if let Some((roster, _)) = saved.filter(|(_, index)| (1..=*index).contains(&snapshot)) {
            stream.resume_roster(roster, snapshot);
        }
    }

    /// Makes the store follow a snapshot, catching up if needed. Blocks.
    async fn restore_snapshot(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        group: &Arc<Group>,
        snapshot: &Snapshot,
    ) -> ApplyResult {
        let wanted = match EncodedStreamState::decode(&snapshot.data) {
            Ok(wanted) => wanted,
            Err(e) => {
                self.warn(&format!("snapshot: {e}"));
                return ApplyResult::Unreadable;
            }
        };
        let last_old_index = self.state.lock().opened.last_old_index();
        if last_old_index.is_some_and(|last| snapshot.index > last) {
            self.end_old(stream);
        }
        // The snapshot that a replica starts with is its own, and no newer than its store.
        if last_old_index != Some(u64::MAX) && !self.state.lock().has_initial_state {
            stream.note_limits_may_be_stale();
        }
        stream.skip_rosters_until(snapshot.index);
        let had = stream.state().last_seq;
        // A snapshot inside an entry names no peers.
        if snapshot.peers.peers.is_empty() {
            self.state.lock().opened.note_missing(had, wanted.last_seq);
        } else if had < wanted.last_seq {
            self.state.lock().opened.note_undated_after(had);
        }
        let is_done = self.follow_snapshot(stream, group, &wanted, snapshot.index).await;
        self.distrust_table_under_upstream(stream);
        self.release_readers(stream);
        if is_done { ApplyResult::Done } else { ApplyResult::Stopped }
    }

    /// Applies entries, and notes where those begin that are younger than this replica.
    fn apply_by_age(
        &self,
        stream: &Arc<Stream>,
        entries: &[AppendEntry],
        mut done: usize,
        pace: Pace,
        posts: &mut Posts,
    ) -> Applied {
        let last_old = self.state.lock().opened.last_old_index();
        if let Some(last_old) = last_old
            && let new_term = self.group().and_then(|it| it.elected_term()).unwrap_or(u64::MAX)
            && let Some(first_new) =
                entries.iter().position(|it| it.index() > last_old || it.header.term >= new_term)
        {
            let old = &entries[..first_new];
            match stream.apply_committed(old, done, pace, posts) {
                Applied::All | Applied::UpTo(_) => {}
                obstacle => return obstacle,
            }
            done = done.max(old.iter().flat_map(AppendEntry::entries).count());
            if self.has_unlogged_end(stream) {
                // Dropping it blocks, so a task ends the old entries.
                return Applied::Unlogged { done };
            }
            self.note_old_end(stream);
        }
        let applied = stream.apply_committed(entries, done, pace, posts);
        if self.settle_end(stream) {
            stream.lock().readers.wake_all(posts);
        }
        applied
    }

    /// Ends the old entries. Of the messages that a power cut has taken from all logs, those in the
    /// leader's store count, and new ones get the sequences of the others. Blocks.
    fn end_old(&self, stream: &Arc<Stream>) {
        if self.has_unlogged_end(stream) {
            if self.group().is_some_and(|group| group.status().is_leader) {
                self.state.lock().has_initial_state = true;
            } else if stream.applied_seq() < stream.state().last_seq {
                let seq = stream.applied_seq();
                self.warn(&format!(
                    "the log ends at sequence {seq}, later messages are the leader's"
                ));
                stream.rewind(seq);
            }
        }
        self.note_old_end(stream);
    }

    /// Lets consumers deliver once the store is known to have lost no messages at its end. Blocks.
    pub(super) fn release_readers(&self, stream: &Stream) {
        if self.settle_end(stream) {
            stream.wake_readers();
        }
    }
}

impl Stream {
    /// Has all consumers look for messages. Blocks.
    pub(super) fn wake_readers(&self) {
        service::publish(&self.ctx.hub, self.endpoint(), |posts| {
            self.lock().readers.wake_all(posts)
        });
    }
}

/// The result of a commit, or how many of its entries are applied if others are left.
fn conclude(
    stream: &Stream,
    group: &Arc<Group>,
    applied: Applied,
) -> ControlFlow<ApplyResult, usize> {
    ControlFlow::Break(match applied {
        Applied::Missing { done, .. }
        | Applied::Slow { done }
        | Applied::Unlogged { done }
        | Applied::Undecided { done } => {
            return ControlFlow::Continue(done);
        }
        Applied::All => ApplyResult::Done,
        Applied::UpTo(index) => ApplyResult::UpTo(index),
        Applied::Unreadable => ApplyResult::Unreadable,
        Applied::Failed => {
            let group = group.clone();
            stream.ctx.tasks.spawn_blocking(move || {
                group.step_down(None);
            });
            ApplyResult::Stopped
        }
    })
}

impl Owner for Replica {
    fn on_event(
        self: Arc<Self>,
        group: &Arc<Group>,
        event: Event,
        posts: &mut Posts,
    ) -> ApplyResult {
        self.drive(group, event, posts)
    }

    fn changes(&self) -> Arc<Changes> {
        self.driver.changes().clone()
    }

    fn may_move(&self) -> bool {
        let Some(stream) = self.stream.upgrade() else { return false };
        let Some(account) = stream.account.upgrade() else { return false };
        let (assigned, now) = (&self.assignment().group, self.ctx.hub.env.clock().now());
        assigned.desired.is_none()
            && account.transfers.is_idle()
            && !stream.lock().ingest.has_open_batch()
            && assigned.ids().into_iter().all(|peer| self.catch_up_lag(peer, now) == 0)
    }

    fn could_lead(&self) -> bool {
        self.state() == ReplicaState::Following && !self.awaits_first_comparison()
    }

    /// All replicas would wait for the messages that this one skips, and none has them.
    fn admits(&self, entry: &[u8]) -> bool {
        let Some(stream) = self.stream.upgrade() else { return false };
        match Entry::decode(entry) {
            Some(Entry::Message(body) | Entry::Batched(.., body)) if self.leads() => {
                // Each entry that is not applied yet may be another forwarded message.
                let status = self.group().map(|group| group.status());
                let unapplied = status.map_or(0, |it| it.last.1.saturating_sub(it.applied));
                let last_seq = stream.logged_seq().saturating_add(unapplied);
                body.message(&mut Vec::new()).is_none_or(|it| it.last_seq <= last_seq)
            }
            _ => true,
        }
    }

    fn snapshot(&self) -> Option<Vec<u8>> {
        let stream = self.stream.upgrade().filter(|_| !self.awaits_first_comparison())?;
        stream.replica().inspect(|own| own.compare_if_old(stream.applied_seq()));
        self.whole_state(&stream)
    }

    fn save(&self) -> io::Result<()> {
        let Some(stream) = self.stream.upgrade() else { return Ok(()) };
        let is_kept =
            stream.config().storage == StorageType::File && retention::drops_unwanted(&stream);
        if let Some((dir, group)) = stream.dir().zip(self.group()).filter(|_| is_kept) {
            let (index, name) = (group.status().applied, &self.assignment().group.name);
            stream.logged_roster().save(self.ctx.hub.env.fs(), &dir, name, index);
        }
        let has_reached = stream.has_reached_final_state();
        let batch = match &mut stream.lock().store {
            Store::File(store) => match store.begin_sync() {
                Ok(batch) => batch,
                // Stopping the store has synced it.
                Err(StoreError::Closed) => return Ok(()),
                Err(StoreError::Io(e)) => return Err(e),
                Err(e) => return Err(io::Error::other(e)),
            },
            Store::Memory(_) => return Ok(()),
        };
        batch.run()?;
        if has_reached && stream.has_reached_final_state() {
            stream.forget_final_state();
        }
        Ok(())
    }

    fn drain<'a>(&'a self, transfer: &'a LeadershipTransfer) -> Drain<'a> {
        Box::pin(async { _ = self.drain_messages(transfer).await })
    }

    fn log_memory(&self) -> Option<Charge> {
        let account = self.stream.upgrade()?.account.upgrade()?;
        Some(account.overhead.charge(Kind::Logs))
    }

    fn log_max(&self) -> (u64, u64) {
        (65_536, 8 << 20)
    }
}
