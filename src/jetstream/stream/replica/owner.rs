//! Handles the events of a stream's group.

use super::Replica;
use crate::broker::{Posts, service};
use crate::jetstream::common::overhead::{Charge, Kind};
use crate::jetstream::events;
use crate::jetstream::group::{ApplyResult, Drain, Event, Group, HandOver, Owner};
use crate::jetstream::stream::ingest::{Applied, Lookup, Pace, delivered};
use crate::jetstream::stream::{Store, Stream};
use crate::raft::wire::{AppendEntry, PeerId};
use crate::store::stream::StoreError;
use crate::store::stream_state::EncodedStreamState;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

impl Replica {
    /// Handles an event that may block.
    async fn handle(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        group: &Arc<Group>,
        event: Event,
    ) -> ApplyResult {
        let mut is_done = true;
        match event {
            Event::Restore(snapshot) => match EncodedStreamState::decode(&snapshot.data) {
                Ok(state) => {
                    if self.opened.last_old_index().is_some_and(|last| snapshot.index > last) {
                        self.end_old(stream);
                    }
                    // A snapshot inside an entry names no peers.
                    if snapshot.peers.peers.is_empty() {
                        self.opened.note_missing(stream.state().last_seq, state.last_seq);
                    } else if stream.state().last_seq < state.last_seq {
                        self.opened.note_undated_after(stream.state().last_seq);
                    }
                    is_done = self.restore(stream, group, &state, snapshot.index).await;
                    self.release_readers(stream);
                }
                Err(e) => {
                    self.warn(&format!("snapshot: {e}"));
                    return ApplyResult::Unreadable;
                }
            },
            Event::Leader { leading: true, term, .. }
                if self.declines_lead(stream, group, term).await => {}
            Event::Leader { leader, leading, term } => {
                self.on_leader_change(stream, group, leader, leading.then_some(term));
                is_done = !self.is_damaged() || self.repair(stream, group).await;
            }
            Event::QuorumLost => self.report_quorum_lost(),
            // The meta group removes the stream.
            Event::Removed | Event::Committed(_) | Event::LeaderAt(_) => {}
        }
        if is_done { ApplyResult::Done } else { ApplyResult::Stopped }
    }

    /// Handles a leader change. `term` is set if this server leads.
    fn on_leader_change(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        group: &Arc<Group>,
        leader: Option<PeerId>,
        term: Option<u64>,
    ) {
        let _leading = self.leading.lock();
        if !self.lifecycle.has(group) {
            return;
        }
        let is_elected = leader == Some(stream.ctx.peer_id());
        if leader.is_some() && !is_elected {
            self.surplus.note_other_leader();
            // The new leader responds to these requests, unless it saw them before a hand-over.
            let deferred = std::mem::take(&mut *self.deferred_responses.lock());
            if group.note_successor()
                && let Some(account) = stream.account.upgrade()
            {
                for (assignment, is_new) in deferred {
                    stream.respond_to(&account, &assignment, is_new);
                }
            }
            self.has_initial_state.store(false, std::sync::atomic::Ordering::Release);
        }
        if leader.is_none() && self.leads() && !group.status().has_quorum {
            self.report_quorum_lost();
        }
        match term {
            _ if self.is_damaged() => self.follow(stream),
            Some(term) => self.lead(stream, term),
            // Messages that wait for the first election of a new group go on waiting.
            None if is_elected && !self.leads() => {}
            None => self.follow(stream),
        }
    }

    /// Applies committed entries. A task goes on with those that take long, or that follow missing
    /// messages.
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
                    self.opened.note_missing(had, last_seq);
                    if !self.catch_up(&stream, &own, (had, last_seq), index - 1).await {
                        return ApplyResult::Stopped;
                    }
                }
                if let Applied::Undecided { lookup, .. } = applied {
                    match lookup {
                        Lookup::Table => self.update_table(&stream, &own).await,
                        Lookup::Leader(asked) => {
                            self.compare_with_leader(&stream, &own, asked).await
                        }
                    }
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

    /// Applies entries, and notes where those begin that are younger than this replica.
    fn apply_by_age(
        &self,
        stream: &Arc<Stream>,
        entries: &[AppendEntry],
        mut done: usize,
        pace: Pace,
        posts: &mut Posts,
    ) -> Applied {
        if let Some(last_old) = self.opened.last_old_index()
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
            if self.opened.has_unlogged_end(stream) {
                // Dropping it blocks, so a task ends the old entries.
                return Applied::Unlogged { done };
            }
            self.opened.end_old(stream);
        }
        let applied = stream.apply_committed(entries, done, pace, posts);
        if self.opened.settle_end(stream) {
            stream.lock().readers.wake_all(posts);
        }
        applied
    }

    /// Ends the old entries. Of the messages that a power cut has taken from all logs, those in the
    /// leader's store count, and new ones get the sequences of the others. Blocks.
    fn end_old(&self, stream: &Arc<Stream>) {
        if self.opened.has_unlogged_end(stream) {
            if self.group().is_some_and(|group| group.status().is_leader) {
                self.has_initial_state.store(true, std::sync::atomic::Ordering::Release);
            } else if stream.applied_seq() < stream.state().last_seq {
                let seq = stream.applied_seq();
                self.warn(&format!(
                    "the log ends at sequence {seq}, later messages are the leader's"
                ));
                stream.rewind(seq);
            }
        }
        self.opened.end_old(stream);
    }

    /// Lets consumers deliver if the end of the store is no longer in doubt. Blocks.
    pub(super) fn release_readers(&self, stream: &Stream) {
        if self.opened.settle_end(stream) {
            service::publish(&stream.ctx.hub, stream.endpoint(), |posts| {
                stream.lock().readers.wake_all(posts)
            });
        }
    }

    /// Logs the lost quorum and publishes its advisory.
    fn report_quorum_lost(&self) {
        let Some(stream) = self.stream.upgrade() else { return };
        let Some(account) = stream.account.upgrade() else { return };
        stream.ctx.hub.log.warn(format_args!(
            "JetStream cluster stream '{} > {}' has NO quorum, stalled",
            account.account.name, stream.name
        ));
        let info = stream.cluster_info();
        let replicas = info.as_ref().map(|info| &info.replicas[..]).unwrap_or_default();
        events::send(&account, &events::StreamQuorumLost { stream: &stream.name, replicas });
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
        | Applied::Undecided { done, .. } => {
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
        let Some(stream) = self.stream.upgrade().filter(|_| self.lifecycle.has(group)) else {
            return ApplyResult::Stopped;
        };
        match event {
            Event::Committed(entries) => self.apply(stream, group, entries, posts),
            Event::LeaderAt(index) => {
                // The group may be a new one, whose indexes begin again.
                self.table_covers.store(0, std::sync::atomic::Ordering::Relaxed);
                self.opened.note_leader_at(index, group.elected_term().is_some());
                ApplyResult::Done
            }
            // The leader has proposed this state itself.
            Event::Restore(_) if self.leads() => ApplyResult::Done,
            event => {
                let own = group.clone();
                group.finish_in_task(async move { self.handle(&stream, &own, event).await })
            }
        }
    }

    fn snapshot(&self) -> Option<Vec<u8>> {
        let stream = self.stream.upgrade()?;
        // After an interrupted repair, the store is behind the applied entries.
        let is_whole = !self.is_catching_up() && stream.applied_seq() <= stream.state().last_seq;
        // A commit may begin or end while the state is encoded, so this is asked before and after.
        let is_whole = is_whole && !stream.is_amid_commit();
        stream
            .encoded_state(self.node().as_deref())
            .filter(|_| is_whole && !stream.is_amid_commit())
    }

    fn save(&self) -> io::Result<()> {
        let Some(stream) = self.stream.upgrade() else { return Ok(()) };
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
        batch.run().map(drop)
    }

    fn drain<'a>(&'a self, hand_over: &'a HandOver) -> Drain<'a> {
        Box::pin(async { _ = self.drain_messages(hand_over).await })
    }

    fn log_memory(&self) -> Option<Charge> {
        let account = self.stream.upgrade()?.account.upgrade()?;
        Some(account.overhead.charge(Kind::Logs))
    }

    fn log_max(&self) -> (u64, u64) {
        (65_536, 8 << 20)
    }
}
