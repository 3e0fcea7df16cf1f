//! This server's replica of a clustered stream.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | the stream's Raft group and leadership |
//! | `state.rs` | what it remembers, and its timers |
//! | `owner.rs` | handling the group's events |
//! | `drain.rs` | answering publishers before a planned leadership transfer |
//! | `reads.rs` | which gets this replica answers |
//! | `entries.rs` | log entries, in upstream's encoding |
//! | `archive.rs` | consumer states for a backup |
//! | `damage.rs` | which of its messages are damaged |
//! | `scrub.rs` | reading all messages, to find damage |
//! | `repair.rs` | replacing damaged or wrong messages |
//! | `records.rs` | reading the records of another member for that |
//! | `compare.rs` | finding out whether it differs from the others |
//! | `verdict.rs` | which replica is right then |
//! | `reopened.rs` | which messages were published since the replica was opened |
//! | `catch_up.rs` | fetching messages that are no longer in the log |
//! | `feed.rs` | serving those messages |
//! | `final_state.rs` | ending a catch-up with the leader's state at one index |
//! | `missed_ids.rs` | fetching the ids of those that are gone |
//! | `admission.rs` | a place in the log for each new consumer |
//! | `roster.rs` | the consumers that the log names |
//! | `known_consumers.rs` | whether this server's table has them all |
//! | `questions.rs` | info and catch-up requests from other servers |
//!
//! Only the leader subscribes to the stream's subjects. It proposes messages in
//! `ingest/pipeline.rs`, and all replicas apply them in `ingest/committed.rs`. An R1 stream has no
//! Raft group and is always its own leader.
//!
//! **Replicas have the same messages at one index**, since the leader decides whatever they may see
//! differently: whether a consumer has interest in a message, when all consumers are done with it,
//! its transformed subject, its limits and the time of expiry (`ingest/limits.rs`).
//!
//! After a restart the store may be ahead of the log. It may also be behind, since a busy replica
//! writes many commits together. A replica that is behind the start of the log fetches messages
//! from the leader, or from the followers while there is none. It never skips a sequence by itself.

mod admission;
mod archive;
mod catch_up;
mod compare;
mod damage;
mod drain;
pub mod entries;
mod feed;
mod final_state;
mod known_consumers;
mod missed_ids;
mod owner;
mod questions;
mod reads;
mod records;
mod reopened;
mod repair;
mod roster;
mod scrub;
mod state;
mod verdict;

pub(super) use damage::mark_holes;
pub use entries::{Body, Delete, Entry, Gap, Message, Purge, PurgeRequest, Stamp, batch_head};
pub(super) use final_state::FinalState;
pub(super) use roster::{LoggedRoster, Roster};

use super::{JsAccount, Stream, retention};
use crate::base::lock::{Mutex, Rank};
use crate::broker::service;
use crate::jetstream::events;
use crate::jetstream::group::info::ClusterInfo;
use crate::jetstream::group::{
    Deferred, Driver, Founding, Group, GroupSetup, Halt, Node, Owner, ReplicaState, Role,
    Transition,
};
use crate::jetstream::plan::assignment::StreamAssignment;
use crate::model::RetentionPolicy;
use crate::raft::log::LogError;
use crate::raft::wire::{Batch, EntryKind, PeerId};
use state::State;
use std::ops::Deref;
use std::sync::{Arc, Weak};

/// The cluster state of a stream on this server.
#[derive(Debug)]
pub struct Replica {
    driver: Driver<StreamAssignment>,
    stream: Weak<Stream>,
    state: Mutex<State>,
}

impl Deref for Replica {
    type Target = Driver<StreamAssignment>;

    fn deref(&self) -> &Self::Target {
        &self.driver
    }
}

impl Stream {
    /// The cluster state; `None` on a standalone server.
    pub fn replica(&self) -> Option<Arc<Replica>> {
        self.replica.load_full()
    }

    /// Whether this server is the stream's leader, or standalone.
    pub fn leads(&self) -> bool {
        match &*self.replica.load() {
            Some(replica) => replica.leads(),
            None => !self.ctx.is_clustered(),
        }
    }

    /// Whether other servers have the stream, too.
    pub fn is_replicated(&self) -> bool {
        self.replica.load().as_ref().is_some_and(|replica| replica.lifecycle.is_replicated())
    }

    /// Starts the stream's replica. `is_new` means the assignment was just created and its client
    /// awaits a response. Blocks.
    ///
    /// # Errors
    /// When the group's log cannot be used.
    pub(in crate::jetstream) fn join(
        self: &Arc<Self>,
        node: &Arc<Node>,
        assignment: &Arc<StreamAssignment>,
        is_new: bool,
    ) -> Result<(), LogError> {
        // A new stream with messages comes from an archive. A single peer may have stopped while it
        // began to scale up, and a founder before it proposed its state.
        let group = &assignment.group;
        let is_first = is_new || group.peers.len() == 1 || group.founder() == Some(node.id);
        self.start_replica(node, assignment, is_new, is_first && self.state().last_seq > 0)
    }

    /// Like [`Stream::join`], for a stream that was restored on this server. The other peers wait
    /// for its state, even if it is empty.
    pub(in crate::jetstream) fn join_restored(
        self: &Arc<Self>,
        node: &Arc<Node>,
        assignment: &Arc<StreamAssignment>,
    ) -> Result<(), LogError> {
        self.start_replica(node, assignment, true, true)
    }

    fn start_replica(
        self: &Arc<Self>,
        node: &Arc<Node>,
        assignment: &Arc<StreamAssignment>,
        is_new: bool,
        has_initial_state: bool,
    ) -> Result<(), LogError> {
        // A restore sends its own response and advisory.
        let is_asked = is_new && !assignment.subject.is_empty();
        let label = format!("stream '{} > {}'", assignment.account(), self.name);
        let mut state = State::default();
        (state.has_initial_state, state.opened) = (has_initial_state, reopened::Opened::now(self));
        let now = self.ctx.hub.env.clock().now();
        state.comparison = match is_new || !assignment.group.is_replicated() {
            true => compare::Comparison::needless(now),
            false => compare::Comparison::due(now),
        };
        let replica = Arc::new_cyclic(|me| Replica {
            driver: Driver::new(node, me, assignment, label, is_asked),
            stream: Arc::downgrade(self),
            state: Mutex::new(Rank::Leaf, state),
        });
        self.replica.store(Some(replica.clone()));
        replica.subscribe_requests();
        replica.begin(self, is_new, &mut replica.hold_role())
    }

    /// The `cluster` field of the stream's info.
    pub fn cluster_info(&self) -> Option<ClusterInfo> {
        let replica = self.replica()?;
        let node = replica.node()?;
        let (group, assignment) = (replica.group(), replica.assignment.load());
        let mut info = node.info(&assignment.group, group.as_deref());
        let now = self.ctx.hub.env.clock().now();
        for peer in &mut info.replicas {
            let lag = PeerId::decode(peer.peer.as_bytes()).map(|id| replica.catch_up_lag(id, now));
            if let Some(lag @ 1..) = lag {
                (peer.current, peer.lag) = (false, lag);
            }
        }
        Some(info)
    }
}

impl Replica {
    /// How many consumers the stream has on all servers.
    pub fn consumer_count(&self) -> Option<u64> {
        let (node, assignment) = (self.node()?, self.assignment());
        let table = node.table();
        let known = table.get(assignment.account(), &assignment.config.name)?;
        Some(known.consumers.len() as u64)
    }

    /// Starts the Raft group, or leads at once if the stream is unreplicated. Blocks.
    fn begin(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        is_new: bool,
        role: &mut Role<'_, StreamAssignment>,
    ) -> Result<(), LogError> {
        let assignment = self.assignment();
        let group = &assignment.group;
        if is_new || !group.is_replicated() {
            // No other server has older entries for this replica.
            self.note_old_end(stream);
            self.release_readers(stream);
            stream.forget_final_state();
        }
        if !group.is_replicated() {
            self.check_holes(stream);
            self.begin_leading(stream, 0, role);
            return Ok(());
        }
        let node = self.node().ok_or(LogError::NoPeers)?;
        let is_interest = stream.config().retention == RetentionPolicy::Interest;
        let first = (is_new && is_interest).then(|| LoggedRoster::first(node.committed_index()));
        stream.begin_replication(first.unwrap_or_default());
        stream.track_sources();
        let labels =
            [("type", "stream"), ("account", assignment.account()), ("stream", &stream.name)];
        let has_initial_state = self.state.lock().has_initial_state;
        let founding = match group.founder().filter(|founder| group.has(*founder)) {
            Some(founder) if founder != node.id => {
                (stream.state().last_seq == 0).then_some(Founding::AwaitsState)
            }
            Some(_) if has_initial_state => {
                self.whole_state(stream).map(|state| Founding::BringsState(state.into()))
            }
            _ => None,
        };
        let setup = GroupSetup {
            founding,
            is_upkeep: Some(Message::is_tick),
            ..GroupSetup::of(group, group.store, &labels, is_new, has_initial_state)
        };
        let group = self.start_group(setup, Arc::downgrade(self))?;
        self.check_holes(stream);
        if is_new {
            self.scrub_later();
        } else {
            stream.resume_final_state();
            self.scrub(stream);
            self.load_roster(stream, &group);
            if group.status().may_have_lost_entries && stream.state().last_seq > 0 {
                self.state.lock().opened.note_end_may_be_lost();
            }
        }
        // A follower of an idle stream has no change that would plan what is overdue.
        stream.begin();
        group.begin();
        if self.is_damaged() {
            // The repair needs no leader.
            group.repeat_leader();
        }
        Ok(())
    }

    /// Becomes a follower and stops ingesting from publishers and sources. Blocks.
    fn begin_following(self: &Arc<Self>, stream: &Arc<Stream>) {
        self.lifecycle.apply(Transition::Follow);
        stream.stop_ingest();
        stream.end_leading();
        stream.enforce_limits();
        self.state.lock().feeds.clear();
        self.delete_direct_consumers(stream);
        self.distrust_table_under_upstream(stream);
        self.update_direct_subscriptions();
    }

    /// Becomes the leader. Blocks.
    fn begin_leading(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        term: u64,
        role: &mut Role<'_, StreamAssignment>,
    ) {
        let Some(account) = stream.account.upgrade() else { return };
        let group = self.lifecycle.group();
        if group.is_some() && matches!(self.state(), ReplicaState::Leading(_)) {
            // The messages in flight may have ended with the last term.
            stream.sourcing.suspend();
        }
        if stream.awaits_final_state() {
            // A power cut has taken the entries that led to it.
            stream.forget_final_state();
        }
        if let Some(group) = &group
            && std::mem::take(&mut self.state.lock().has_initial_state)
        {
            self.propose_snapshot(group, term);
        }
        self.begin_admitting(stream, term);
        // The PINGs go before the subscriptions, so that each message which those draw follows a PONG.
        self.fence.ping_routes(&account.account);
        // Subscribe first: a client that learns of the leader may publish at once. Its messages
        // wait until the shared state is in the log before them.
        stream.subscribe(&stream.config().subjects);
        stream.begin_leading(term);
        stream.start_ingest();
        if !self.lifecycle.lead(term) {
            return self.begin_following(stream);
        }
        if group.is_some() {
            let (account_name, log) = (&account.account.name, &stream.ctx.hub.log);
            log.info(format_args!(
                "JetStream cluster new stream leader for '{account_name} > {}'",
                stream.name
            ));
            self.publish_leader_elected(&account, stream);
        }
        retention::enforce(stream);
        self.admit_waiting(stream);
        self.update_direct_subscriptions();
        self.send_deferred_responses(stream, role);
    }

    /// As the leader, responds to the requests that wait, unless their limits are not applied yet. A
    /// successor could otherwise go by the old ones. Blocks.
    fn send_deferred_responses(&self, stream: &Stream, role: &mut Role<'_, StreamAssignment>) {
        let Some(account) = stream.account.upgrade() else { return };
        if role.is_empty() || !self.leads() || stream.awaits_limits() {
            return;
        }
        for (at, request) in role.drain(..).enumerate() {
            let action = stream.respond_to(&account, &request.assignment, request.is_new);
            if at == 0 || matches!(action, events::Action::Modify) {
                account.publish_stream_advisory(&stream.name, action);
            }
        }
    }

    /// To be called when the leader has applied an awaited tick. May be called under the stream's lock.
    pub(super) fn respond_to_updates(self: &Arc<Self>, stream: &Arc<Stream>) {
        let (replica, own) = (self.clone(), stream.clone());
        stream.spawn_blocking(move || {
            replica.send_deferred_responses(&own, &mut replica.hold_role());
        });
    }

    /// Whether the group's leader is upstream's, which leaves limits and expiry to its followers; `None` while
    /// nothing is known of that server. Without a leader, nothing is removed.
    pub(super) fn has_upstream_leader(&self) -> Option<bool> {
        let leader = self.group().and_then(|group| group.leader());
        let Some((node, leader)) = self.node().zip(leader).filter(|(node, id)| *id != node.id)
        else {
            return Some(false);
        };
        node.peers().get(leader).map(|peer| !peer.is_ours)
    }

    /// Whether all members are known to be ours, and so put limits and consumers into the log.
    pub(in crate::jetstream) fn has_only_our_peers(&self) -> bool {
        let Some(node) = self.node() else { return false };
        self.assignment()
            .group
            .ids()
            .into_iter()
            .all(|id| id == node.id || node.peers().is_ours(id))
    }

    /// Leaves the response to an assignment's request to the current or next leader. Returns false
    /// if the caller must respond. Blocks.
    pub(in crate::jetstream) fn defer_response(&self, assignment: &Arc<StreamAssignment>) -> bool {
        let mut role = self.hold_role();
        let request = Deferred { assignment: assignment.clone(), is_new: false };
        if let Some(stream) = self.stream.upgrade().filter(|_| self.leads()) {
            role.push(request);
            self.send_deferred_responses(&stream, &mut role);
            return true;
        }
        if self.group().is_some_and(|group| group.awaits_leader()) {
            // A move is cancelled because it is stuck, so there may be no next leader.
            if assignment.is_cancellation() {
                return false;
            }
            role.push(request);
        } else if let Some(group) = self.group()
            && let Some(stream) = self.stream.upgrade()
            && let Some(account) = stream.account.upgrade()
        {
            let assignment = assignment.clone();
            group
                .respond_for_successor(move || _ = stream.respond_to(&account, &assignment, false));
        }
        true
    }

    /// Proposes a snapshot of the stream's state, so that the other replicas catch up.
    fn propose_snapshot(self: &Arc<Self>, group: &Arc<Group>, term: u64) {
        let Some(state) = self.stream.upgrade().and_then(|it| self.whole_state(&it)) else {
            return;
        };
        let batch = Batch::of(EntryKind::Snapshot, &state);
        if let Some(stream) = self.stream.upgrade() {
            service::publish(&stream.ctx.hub, stream.endpoint(), |posts| {
                if group.propose(term, batch, posts).is_err() {
                    self.state.lock().has_initial_state = true;
                }
            });
        }
    }

    /// Deletes the direct consumers if a follower cannot serve them: its messages are damaged, or the
    /// leader would remove messages without regard to them. Otherwise they go on without a pause.
    fn delete_direct_consumers(&self, stream: &Arc<Stream>) {
        if !self.is_damaged() && stream.config().retention == RetentionPolicy::Limits {
            return;
        }
        for consumer in stream.all_attached().iter().filter(|consumer| consumer.is_direct()) {
            consumer.redirect_source();
            if let Err(e) = stream.delete_consumer(consumer.name()) {
                self.warn(&e.to_string());
            }
        }
    }

    fn publish_leader_elected(&self, account: &JsAccount, stream: &Stream) {
        let (Some(node), Some(group)) = (self.node(), self.group()) else { return };
        events::send(
            account,
            &events::StreamLeader {
                stream: &stream.name,
                leader: &stream.ctx.identity.name,
                replicas: &node.members_of(&group),
            },
        );
    }

    /// Applies a changed assignment: a new configuration or new peers. Blocks.
    ///
    /// # Errors
    /// When the log of a new group cannot be used.
    pub(in crate::jetstream) fn reassign(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        assignment: &Arc<StreamAssignment>,
    ) -> Result<(), LogError> {
        let (mut role, before) = (self.hold_role(), self.assignment());
        let keeps_group = self.assign(assignment)?;
        if before.config.retention != assignment.config.retention {
            // Messages that another policy keeps are nobody's backlog.
            drop(self.begin_due_sweep());
            self.note_consumers(stream);
        }
        if keeps_group {
            stream.track_sources();
            if !self.leads() {
                self.delete_direct_consumers(stream);
            }
            self.update_direct_subscriptions();
            return Ok(());
        }
        let has_group = self.lifecycle.is_replicated();
        let old = if has_group && !assignment.group.is_replicated() {
            if !stream.end_replication() {
                stream.sourcing.suspend();
            }
            // Sync the store before deleting the log, which may hold the only durable copy.
            self.save().map_err(crate::store::stream::StoreError::Io)?;
            self.lifecycle.take_group()
        } else {
            if has_group {
                stream.sourcing.suspend();
            }
            self.lifecycle.leave(Transition::Reopen).1
        };
        if let Some(group) = old {
            group.delete();
        }
        self.state.lock().has_initial_state = !has_group;
        self.begin(stream, true, &mut role)
    }

    /// Unsubscribes and leaves the group; `delete` also removes the group's log. Blocks.
    pub(in crate::jetstream) fn leave(&self, delete: bool) {
        self.stop(delete, || {
            let direct = std::mem::take(&mut self.state.lock().direct);
            if let Some(account) = self.stream.upgrade().and_then(|it| it.account.upgrade()) {
                direct.iter().for_each(|sub| account.unlisten(sub));
            }
        });
    }
}

impl Halt for Replica {
    fn halt(self: Arc<Self>) {
        let Some(stream) = self.stream.upgrade() else { return };
        stream.lock().ingest.close();
        stream.stop_ingest();
        stream.end_leading();
        self.delete_direct_consumers(&stream);
        self.update_direct_subscriptions();
    }
}
