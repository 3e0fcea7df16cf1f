//! Drives a stream's or consumer's replica: starts and ends its group, turns that group's events into
//! changes of its role, and decides who responds to the requests that wait for a leader.
//!
//! Each kind of replica supplies the rest through [`Replicated`].

use super::{ApplyResult, Event, Group, GroupSetup, Halt, Node, Owner};
use super::{ReplicaLifecycle, ReplicaState, Transition};
use crate::base::changes::Changes;
use crate::base::lock::{Guard, Mutex, Rank};
use crate::broker::fence::Fence;
use crate::broker::{Endpoint, Posts, Service, Subscription, service};
use crate::jetstream::common::questions::Question;
use crate::jetstream::context::Context;
use crate::jetstream::plan::assignment::{ConsumerAssignment, RaftGroup, StreamAssignment};
use crate::raft::core::Snapshot;
use crate::raft::log::LogError;
use crate::raft::wire::{AppendEntry, PeerId};
use arc_swap::ArcSwap;
use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The assignment of a stream or consumer.
pub trait Assignment: Send + Sync + 'static {
    /// Its servers.
    fn group(&self) -> &RaftGroup;
}

impl Assignment for StreamAssignment {
    fn group(&self) -> &RaftGroup {
        &self.group
    }
}

impl Assignment for ConsumerAssignment {
    fn group(&self) -> &RaftGroup {
        &self.group
    }
}

/// A client's request that the next leader responds to.
#[derive(Debug)]
pub struct Deferred<A> {
    /// What the request has led to.
    pub(in crate::jetstream) assignment: Arc<A>,
    /// Whether it has created the stream or consumer.
    pub(in crate::jetstream) is_new: bool,
}

/// Held while a replica changes its role. It guards the requests that wait for that.
pub type Role<'a, A> = Guard<'a, Vec<Deferred<A>>>;

/// What the replicas of streams and consumers have in common. They reach it through `Deref`.
#[derive(Debug)]
pub struct Driver<A> {
    pub(in crate::jetstream) ctx: Arc<Context>,
    pub(in crate::jetstream) assignment: ArcSwap<A>,
    pub(in crate::jetstream) lifecycle: ReplicaLifecycle,
    pub(in crate::jetstream) endpoint: Arc<Endpoint>,
    /// Keeps out the requests and messages that an earlier leader may have carried out, also one of a deleted
    /// stream or consumer of this name.
    pub(in crate::jetstream) fence: Fence,
    node: Weak<Node>,
    role: Mutex<Vec<Deferred<A>>>,
    /// For the requests of other servers, in the system account.
    subs: Mutex<Vec<Arc<Subscription>>>,
}

impl<A: Assignment> Driver<A> {
    /// The driver of a `replica` that is being made. `label` names that in the log. With `is_asked`, a
    /// client waits for the response to its creation.
    pub(in crate::jetstream) fn new(
        node: &Arc<Node>,
        replica: &Weak<impl Service + Halt + 'static>,
        assignment: &Arc<A>,
        label: String,
        is_asked: bool,
    ) -> Self {
        let (ctx, created) = (&node.ctx, Deferred { assignment: assignment.clone(), is_new: true });
        let fence = Fence::closed();
        ctx.open_fence(&fence);
        Self {
            fence,
            ctx: ctx.clone(),
            assignment: ArcSwap::new(assignment.clone()),
            lifecycle: ReplicaLifecycle::new(&ctx.hub, label, replica.clone()),
            endpoint: service::endpoint(&ctx.hub, replica.clone()),
            node: Arc::downgrade(node),
            role: Mutex::new(Rank::Leading, Vec::from_iter(is_asked.then_some(created))),
            subs: Mutex::new(Rank::Leaf, Vec::new()),
        }
    }

    /// Whether this server is the leader.
    pub fn leads(&self) -> bool {
        self.lifecycle.leads()
    }

    /// Its state and group.
    pub fn lifecycle(&self) -> &ReplicaLifecycle {
        &self.lifecycle
    }

    /// The state of this replica.
    pub fn state(&self) -> ReplicaState {
        self.lifecycle.state()
    }

    /// The Raft group, if there are other replicas.
    pub fn group(&self) -> Option<Arc<Group>> {
        self.lifecycle.group()
    }

    /// This server in its cluster, unless JetStream has stopped.
    pub fn node(&self) -> Option<Arc<Node>> {
        self.node.upgrade()
    }

    /// The current assignment.
    pub fn assignment(&self) -> Arc<A> {
        self.assignment.load_full()
    }

    /// Holds back changes of the role. Blocks.
    pub(in crate::jetstream) fn hold_role(&self) -> Role<'_, A> {
        self.role.lock()
    }

    /// Announces the changes of this replica's state, and of its group.
    pub(in crate::jetstream) fn changes(&self) -> &Arc<Changes> {
        &self.lifecycle.changes
    }

    /// Waits until a condition on this replica and its group `holds`. Returns false after `limit`, or if
    /// JetStream stops.
    pub(in crate::jetstream) async fn wait_until(
        &self,
        limit: Option<Duration>,
        holds: impl Fn() -> bool,
    ) -> bool {
        self.ctx.wait_until(&[self.changes()], limit, holds).await
    }

    /// Subscribes to requests of other servers, until the replica leaves.
    pub(in crate::jetstream) fn subscribe(&self, subject: &str, sid: &[u8]) {
        let sub = Subscription::new(Arc::downgrade(&self.endpoint), subject.as_bytes(), b"", sid);
        let sub = Arc::new(sub);
        if self.ctx.system.as_ref().is_some_and(|system| system.sublist.insert(sub.clone()).is_ok())
        {
            self.subs.lock().push(sub);
        }
    }

    /// Answers another server's request for the info: as the leader, or late if there is none.
    pub(in crate::jetstream) fn answer_info(
        &self,
        question: Question,
        to: Vec<u8>,
        info: impl FnOnce() -> Vec<u8> + Send + 'static,
    ) {
        let Some(node) = self.node() else { return };
        let answer = move || node.send(&to, b"", &info());
        if self.leads() {
            answer();
        } else if self.group().is_none_or(|group| group.is_leaderless()) {
            question.answer_as_follower(answer);
        }
    }

    /// Opens the group's log and joins it. The caller then lets it [begin](Group::begin). Blocks.
    pub(in crate::jetstream) fn start_group(
        &self,
        setup: GroupSetup,
        owner: Weak<impl Owner + 'static>,
    ) -> Result<Arc<Group>, LogError> {
        let group = Group::start(&self.node().ok_or(LogError::NoPeers)?, setup, owner)?;
        self.lifecycle.join(&group);
        Ok(group)
    }

    /// Records a changed assignment. Returns whether the replica keeps its group, or stays without one.
    pub(in crate::jetstream) fn assign(&self, assignment: &Arc<A>) -> Result<bool, LogError> {
        if self.lifecycle.has_failed() {
            return Err(LogError::Invariant);
        }
        let (before, wanted) = (self.assignment.swap(assignment.clone()), assignment.group());
        let stays = before.group().name == wanted.name
            && self.lifecycle.is_replicated() == wanted.is_replicated();
        if !stays {
            self.ctx.open_fence(&self.fence);
        }
        self.group().filter(|_| stays).inspect(|group| group.set_assigned(wanted.staying()));
        Ok(stays)
    }

    /// Stops the replica, has it `unlisten` to clients, and leaves the group. `delete` also removes the
    /// group's log. Blocks.
    pub(in crate::jetstream) fn stop(&self, delete: bool, unlisten: impl FnOnce()) {
        let (_, group) = self.lifecycle.leave(Transition::Stop);
        let subs = std::mem::take(&mut *self.subs.lock());
        for sub in subs {
            self.ctx.system.iter().for_each(|system| _ = system.sublist.remove(&sub));
            sub.close();
        }
        unlisten();
        match group {
            Some(group) if delete => group.delete(),
            Some(group) => group.stop(),
            None => {}
        }
    }
}

/// A kind of replica. Its methods may block, but for those that say otherwise.
pub(in crate::jetstream) trait Replicated:
    Deref<Target = Driver<Self::Assignment>> + Send + Sync + Sized + 'static
{
    type Assignment: Assignment;
    /// The stream or consumer.
    type Asset: Send + Sync + 'static;

    fn asset(&self) -> Option<Arc<Self::Asset>>;

    /// Handles [`Event::Committed`], on a connection's thread.
    fn apply(
        self: Arc<Self>,
        asset: Arc<Self::Asset>,
        group: &Arc<Group>,
        entries: Vec<AppendEntry>,
        posts: &mut Posts,
    ) -> ApplyResult;

    /// Handles [`Event::Restore`], on a connection's thread.
    fn restore(
        self: Arc<Self>,
        asset: Arc<Self::Asset>,
        group: &Arc<Group>,
        snapshot: Snapshot,
    ) -> ApplyResult;

    /// Handles [`Event::LeaderAt`], on a connection's thread.
    fn note_leader_at(&self, index: u64, has_elected: bool);

    /// Called after this replica wins an election. Returns false if it cannot serve, and has stepped down.
    fn accepts_lead(
        &self,
        _: &Self::Asset,
        _: &Arc<Group>,
        _term: u64,
    ) -> impl Future<Output = bool> + Send {
        async { true }
    }

    /// Serves clients from now on, and responds to the requests that wait.
    fn lead(
        self: &Arc<Self>,
        asset: &Arc<Self::Asset>,
        term: u64,
        role: &mut Role<'_, Self::Assignment>,
    );

    /// Stops serving clients. `has_leader` says that another server does.
    fn follow(self: &Arc<Self>, asset: &Arc<Self::Asset>, has_leader: bool);

    /// Runs after each change of the leader, before the next event. Returns false if it cannot go on.
    fn settle(
        self: &Arc<Self>,
        _: &Arc<Self::Asset>,
        _: &Arc<Group>,
    ) -> impl Future<Output = bool> + Send {
        async { true }
    }

    /// Responds to a request that the next leader has applied as a follower.
    fn respond_for_successor(asset: &Arc<Self::Asset>, request: &Deferred<Self::Assignment>);

    /// Logs the lost quorum and publishes its advisory.
    fn report_quorum_lost(asset: &Self::Asset);

    /// Handles an event of its group; see [`Owner::on_event`].
    fn drive(self: Arc<Self>, group: &Arc<Group>, event: Event, posts: &mut Posts) -> ApplyResult {
        let Some(asset) = self.asset().filter(|_| self.lifecycle.has(group)) else {
            return ApplyResult::Stopped;
        };
        match event {
            Event::Committed(entries) => self.apply(asset, group, entries, posts),
            Event::Restore(snapshot) => self.restore(asset, group, snapshot),
            Event::LeaderAt(index) => {
                self.note_leader_at(index, group.elected_term().is_some());
                ApplyResult::Done
            }
            Event::Leader { leader, leading, term } => {
                // Not only at the election, so that the requests which wait for that are admitted.
                if leader.is_none_or(|leader| leader == self.ctx.peer_id()) {
                    self.ctx.open_fence(&self.fence);
                }
                let own = group.clone();
                group.finish_in_task(async move {
                    if leading && !self.accepts_lead(&asset, &own, term).await {
                        return ApplyResult::Done;
                    }
                    self.change_role(&asset, &own, leader, leading.then_some(term));
                    let goes_on = self.settle(&asset, &own).await;
                    if goes_on { ApplyResult::Done } else { ApplyResult::Stopped }
                })
            }
            Event::QuorumLost => group.finish_in_task(async move {
                Self::report_quorum_lost(&asset);
                ApplyResult::Done
            }),
            // The meta group removes the replica.
            Event::Removed => ApplyResult::Done,
        }
    }

    /// Follows a change of the leader. `term` is set if this server leads.
    fn change_role(
        self: &Arc<Self>,
        asset: &Arc<Self::Asset>,
        group: &Arc<Group>,
        leader: Option<PeerId>,
        term: Option<u64>,
    ) {
        let mut role = self.hold_role();
        if !self.lifecycle.has(group) {
            return;
        }
        let is_elected = leader == Some(self.ctx.peer_id());
        let has_other_leader = leader.is_some() && !is_elected;
        if has_other_leader {
            self.fence.close();
            // The new leader responds to these requests, unless it saw them before a leadership transfer.
            let deferred = std::mem::take(&mut *role);
            if group.note_successor() {
                deferred.iter().for_each(|request| Self::respond_for_successor(asset, request));
            }
        } else if leader.is_none() && self.leads() && !group.status().has_quorum {
            Self::report_quorum_lost(asset);
        }
        match term {
            _ if self.lifecycle.is_damaged() => self.follow(asset, has_other_leader),
            Some(term) => {
                self.lead(asset, term, &mut role);
                group.end_pauses();
            }
            // What waits for the first election of a new group goes on waiting.
            None if is_elected && !self.leads() => {}
            None => self.follow(asset, has_other_leader),
        }
    }
}
