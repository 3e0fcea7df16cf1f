//! This server's replica of a clustered stream.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | the stream's Raft group and leadership |
//! | `owner.rs` | handling the group's events |
//! | `drain.rs` | answering publishers before a planned hand-over |
//! | `entries.rs` | log entries, in upstream's encoding |
//! | `archive.rs` | consumer states for a backup |
//! | `repair.rs` | repairing damaged files |
//! | `reopened.rs` | which messages were published since the replica was opened |
//! | `catch_up.rs` | fetching messages that are no longer in the log |
//! | `feed.rs` | serving those messages |
//! | `missed_ids.rs` | fetching the ids of those that are gone |
//! | `leader_gaps.rs` | asking which messages the leader does not have |
//! | `surplus.rs` | removing those messages before this replica leads |
//! | `backlogs.rs` | removing the messages of deleted consumers later |
//! | `leftovers.rs` | acknowledged messages that only a follower still has |
//! | `questions.rs` | info and catch-up requests from other servers |
//!
//! Only the leader subscribes to the stream's subjects. It proposes messages in
//! `ingest/pipeline.rs`, and all replicas apply them in `ingest/committed.rs`. An R1 stream has no
//! Raft group and is always its own leader.

mod archive;
pub(super) mod backlogs;
mod catch_up;
mod drain;
pub mod entries;
mod feed;
mod known_consumers;
mod leader_gaps;
mod leftovers;
mod missed_ids;
mod only_copy;
mod owner;
mod questions;
mod reopened;
mod repair;
mod surplus;

pub use entries::{Body, Delete, Entry, Gap, Message, Purge, PurgeRequest, batch_head};
pub(super) use repair::mark_holes;

use super::{JsAccount, Stream, retention};
use crate::base::lock::{Guard, Mutex, Rank};
use crate::broker::{Endpoint, Service, Subscription, service};
use crate::jetstream::events;
use crate::jetstream::group::info::ClusterInfo;
use crate::jetstream::group::{
    Founding, Group, GroupSetup, Halt, Node, Owner, ReplicaLifecycle, ReplicaState, Transition,
};
use crate::jetstream::plan::assignment::StreamAssignment;
use crate::model::RetentionPolicy;
use crate::raft::log::LogError;
use crate::raft::wire::{Batch, EntryKind, PeerId};
use arc_swap::ArcSwap;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// The queue group for direct gets, so that only one replica responds to each.
const DIRECT_GROUP: &[u8] = b"_sys_";

/// The polling interval for conditions that no event signals.
const AGAIN: Duration = Duration::from_millis(250);

/// The cluster state of a stream on this server.
#[derive(Debug)]
pub struct Replica {
    stream: Weak<Stream>,
    node: Weak<Node>,
    assignment: ArcSwap<StreamAssignment>,
    lifecycle: ReplicaLifecycle,
    /// Serializes leadership changes.
    leading: Mutex<()>,
    /// The stream predates its group, so the other replicas need its state.
    has_initial_state: AtomicBool,
    opened: reopened::Opened,
    /// A scan for messages that no consumer needs is scheduled.
    retention_scan_scheduled: AtomicBool,
    /// A follower's search for acknowledged messages is scheduled.
    leftover_scan_scheduled: AtomicBool,
    /// The first message, when that search last found that no consumer needs it.
    unneeded_seq: AtomicU64,
    /// The first message that may be kept only because the table was old; `u64::MAX` for none.
    undecided_from: AtomicU64,
    surplus: surplus::Surplus,
    backlog: backlogs::Remembered,
    /// See [`Replica::await_table_of`].
    awaited_table_time: AtomicU64,
    /// No message is dropped until the table has the meta log up to here.
    awaited_meta_index: AtomicU64,
    /// The group's commit index before the last [`Replica::update_table`] under this leader, or 0.
    table_covers: AtomicU64,
    /// A check whether this replica can serve direct gets is scheduled.
    direct_check_scheduled: AtomicBool,
    /// The catch-ups that it serves, by peer.
    feeds: Mutex<HashMap<String, feed::Feed>>,
    only_copy: Mutex<only_copy::OnlyCopy>,
    /// Requests to respond to if this server becomes the leader, each with whether it has created
    /// the stream.
    deferred_responses: Mutex<Vec<(Arc<StreamAssignment>, bool)>>,
    endpoint: OnceLock<Arc<Endpoint>>,
    /// The info and catch-up subscriptions, in the system account.
    subs: Mutex<Vec<Arc<Subscription>>>,
    /// The direct get subscriptions, in the stream's account.
    direct: Mutex<Vec<Arc<Subscription>>>,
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
        let replica = Arc::new(Replica {
            stream: Arc::downgrade(self),
            node: Arc::downgrade(node),
            assignment: ArcSwap::new(assignment.clone()),
            lifecycle: ReplicaLifecycle::new(
                &self.ctx.hub,
                format!("stream '{} > {}'", assignment.account(), self.name),
            ),
            leading: Mutex::new(Rank::Leading, ()),
            has_initial_state: AtomicBool::new(has_initial_state),
            deferred_responses: Mutex::new(
                Rank::Leaf,
                is_asked.then(|| (assignment.clone(), true)).into_iter().collect(),
            ),
            opened: reopened::Opened::now(self),
            retention_scan_scheduled: AtomicBool::new(false),
            leftover_scan_scheduled: AtomicBool::new(false),
            unneeded_seq: AtomicU64::new(0),
            undecided_from: AtomicU64::new(u64::MAX),
            surplus: surplus::Surplus::default(),
            backlog: backlogs::Remembered::default(),
            awaited_table_time: AtomicU64::new(0),
            awaited_meta_index: AtomicU64::new(0),
            table_covers: AtomicU64::new(0),
            direct_check_scheduled: AtomicBool::new(false),
            only_copy: Mutex::new(Rank::Leaf, only_copy::OnlyCopy::default()),
            feeds: Mutex::new(Rank::Leaf, HashMap::new()),
            endpoint: OnceLock::new(),
            subs: Mutex::new(Rank::Leaf, Vec::new()),
            direct: Mutex::new(Rank::Leaf, Vec::new()),
        });
        let service: Weak<dyn Service> = Arc::<Replica>::downgrade(&replica) as _;
        replica.endpoint.get_or_init(|| service::endpoint(&self.ctx.hub, service));
        replica.lifecycle.attach(&replica);
        self.replica.store(Some(replica.clone()));
        replica.subscribe_requests();
        let _leading = replica.leading.lock();
        replica.begin(self, is_new)
    }

    /// The `cluster` field of the stream's info.
    pub fn cluster_info(&self) -> Option<ClusterInfo> {
        let replica = self.replica()?;
        let node = replica.node.upgrade()?;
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
    /// Whether this server is the stream's leader.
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

    /// The Raft group, if the stream is replicated.
    pub fn group(&self) -> Option<Arc<Group>> {
        self.lifecycle.group()
    }

    /// How many consumers the stream has on all servers.
    pub fn consumer_count(&self) -> Option<u64> {
        let (node, assignment) = (self.node.upgrade()?, self.assignment());
        let table = node.table();
        let known = table.get(assignment.account(), &assignment.config.name)?;
        Some(known.consumers.len() as u64)
    }

    /// This server in its cluster, unless JetStream has stopped.
    pub fn node(&self) -> Option<Arc<Node>> {
        self.node.upgrade()
    }

    /// The stream's current assignment.
    pub fn assignment(&self) -> Arc<StreamAssignment> {
        self.assignment.load_full()
    }

    /// Starts the Raft group, or leads at once if the stream is unreplicated. Blocks.
    fn begin(self: &Arc<Self>, stream: &Arc<Stream>, is_new: bool) -> Result<(), LogError> {
        let assignment = self.assignment();
        let group = &assignment.group;
        if is_new || !group.is_replicated() {
            // No other server has older entries for this replica.
            self.opened.end_old(stream);
            self.release_readers(stream);
        }
        if !group.is_replicated() {
            self.check_holes(stream);
            self.lead(stream, 0);
            return Ok(());
        }
        let unshared = if group.peers.len() == 1 { stream.state().last_seq } else { 0 };
        *self.only_copy.lock() = only_copy::OnlyCopy::up_to(unshared);
        stream.begin_replication();
        stream.track_sources();
        let labels =
            [("type", "stream"), ("account", assignment.account()), ("stream", &stream.name)];
        let has_initial_state = self.has_initial_state.load(Ordering::Acquire);
        let node = self.node().ok_or(LogError::NoPeers)?;
        let founding = match group.founder().filter(|founder| group.has(*founder)) {
            Some(founder) if founder != node.id => {
                (stream.state().last_seq == 0).then_some(Founding::AwaitsState)
            }
            Some(_) if has_initial_state => {
                self.snapshot().map(|state| Founding::BringsState(state.into()))
            }
            _ => None,
        };
        let setup = GroupSetup {
            founding,
            ..GroupSetup::of(group, group.store, &labels, is_new, has_initial_state)
        };
        let owner: Weak<dyn Owner> = Arc::<Self>::downgrade(self) as _;
        let group = Group::start(&node, setup, owner)?;
        self.lifecycle.join(&group);
        self.check_holes(stream);
        if !is_new {
            stream.scrub();
            self.remove_surplus_soon(stream, 1);
            if group.status().is_doubtful && stream.state().last_seq > 0 {
                self.opened.doubt_end();
            }
        }
        // A follower of an idle stream has no change that would plan what is overdue.
        stream.begin();
        group.begin();
        Ok(())
    }

    /// Becomes a follower and stops ingesting from publishers and sources. Blocks.
    fn follow(self: &Arc<Self>, stream: &Arc<Stream>) {
        self.lifecycle.apply(Transition::Follow);
        stream.stop_ingest();
        stream.end_leading();
        self.feeds.lock().clear();
        self.delete_direct_consumers(stream);
        self.remove_leftovers_soon();
        self.update_direct_subscriptions();
    }

    /// Becomes the leader. Blocks.
    fn lead(self: &Arc<Self>, stream: &Arc<Stream>, term: u64) {
        let Some(account) = stream.account.upgrade() else { return };
        stream.sourcing.suspend();
        let group = self.lifecycle.group();
        if let Some(group) = &group
            && self.has_initial_state.swap(false, Ordering::AcqRel)
        {
            self.propose_snapshot(group, term);
        }
        self.await_table_of(stream.ctx.hub.env.clock().now());
        // Subscribe first: a client that learns of the leader may publish at once. Its messages
        // wait until the shared state is in the log before them.
        stream.subscribe(&stream.config().subjects);
        stream.begin_leading(term);
        stream.start_ingest();
        if !self.lifecycle.lead(term) {
            return self.follow(stream);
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
        self.update_direct_subscriptions();
        let deferred_responses = std::mem::take(&mut *self.deferred_responses.lock());
        for (at, (assignment, is_new)) in deferred_responses.iter().enumerate() {
            let action = stream.respond_to(&account, assignment, *is_new);
            if at == 0 {
                account.publish_stream_advisory(&stream.name, action);
            }
        }
    }

    /// Holds back changes of the leader, which read the configuration. Blocks.
    pub(super) fn hold_role(&self) -> Guard<'_, ()> {
        self.leading.lock()
    }

    /// Leaves the response to an assignment's request to the current or next leader. Returns false
    /// if the caller must respond, as on the leader. Blocks.
    pub(in crate::jetstream) fn defer_response(&self, assignment: &Arc<StreamAssignment>) -> bool {
        let _leading = self.leading.lock();
        if !self.leads() && self.group().is_some_and(|group| group.awaits_leader()) {
            // A move is cancelled because it is stuck, so there may be no next leader.
            if assignment.is_cancellation() {
                return false;
            }
            self.deferred_responses.lock().push((assignment.clone(), false));
        } else if !self.leads()
            && let Some(group) = self.group()
            && let Some(stream) = self.stream.upgrade()
            && let Some(account) = stream.account.upgrade()
        {
            let assignment = assignment.clone();
            group
                .respond_for_successor(move || _ = stream.respond_to(&account, &assignment, false));
        }
        !self.leads()
    }

    /// Proposes a snapshot of the stream's state, so that the other replicas catch up.
    fn propose_snapshot(self: &Arc<Self>, group: &Arc<Group>, term: u64) {
        let Some(state) = self.snapshot() else { return };
        let batch = Batch::of(EntryKind::Snapshot, &state);
        if let Some(stream) = self.stream.upgrade() {
            service::publish(&stream.ctx.hub, stream.endpoint(), |posts| {
                if group.propose(term, batch, posts).is_err() {
                    self.has_initial_state.store(true, Ordering::Release);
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
        let (Some(node), Some(group)) = (self.node.upgrade(), self.group()) else { return };
        events::send(
            account,
            &events::StreamLeader {
                stream: &stream.name,
                leader: &stream.ctx.identity.name,
                replicas: &node.members_of(&group),
            },
        );
    }

    /// Runs `work` after a short delay, coalescing repeated calls. `flag` is set while it is
    /// scheduled.
    fn soon(self: &Arc<Self>, flag: fn(&Self) -> &AtomicBool, work: fn(&Arc<Self>)) {
        let Some(ctx) = self.stream.upgrade().map(|stream| stream.ctx.clone()) else { return };
        if flag(self).swap(true, Ordering::AcqRel) {
            return;
        }
        let replica = self.clone();
        ctx.tasks.clone().spawn_abortable(async move {
            ctx.hub.env.clock().sleep(AGAIN).await;
            let Some(stream) = replica.stream.upgrade() else { return };
            stream.spawn_blocking(move || {
                flag(&replica).store(false, Ordering::Release);
                work(&replica);
            });
        });
    }

    /// As the leader, soon removes the messages that no consumer needs.
    pub fn enforce_retention_soon(self: &Arc<Self>) {
        self.soon(
            |replica| &replica.retention_scan_scheduled,
            |replica| replica.stream.upgrade().iter().for_each(retention::enforce_in_background),
        );
    }

    /// Soon rechecks which direct gets this replica serves.
    pub(super) fn update_direct_subscriptions_soon(self: &Arc<Self>) {
        self.soon(|replica| &replica.direct_check_scheduled, Self::update_direct_subscriptions);
    }

    /// Subscribes to direct gets, if the configuration allows them and this replica has caught up.
    fn update_direct_subscriptions(self: &Arc<Self>) {
        let stream = self.stream.upgrade().filter(|stream| stream.replica().is_some());
        let Some((account, stream)) = stream.and_then(|it| Some((it.account.upgrade()?, it)))
        else {
            return;
        };
        let config = stream.config();
        let mut names = Vec::new();
        if config.allow_direct {
            names.push(config.name.clone());
        }
        let origin = config.mirror.as_ref().filter(|mirror| !names.contains(&mirror.name));
        let origin = origin.filter(|_| config.mirror_direct);
        // Tolerate some lag, since a follower under load is always a little behind. A replica that
        // already serves direct gets continues even without a leader.
        let answers = !self.direct.lock().is_empty();
        let lags = self.group().filter(|_| !answers && !self.leads()).is_some_and(|group| {
            let status = group.status();
            status.leader.is_none() || status.catches_up || status.applied < status.commit / 10 * 9
        });
        if self.lifecycle.has_failed() {
            names.clear();
        } else if (config.allow_direct || origin.is_some()) && (lags || self.is_catching_up()) {
            names.clear();
            self.update_direct_subscriptions_soon();
        } else if let Some(origin) = origin {
            // Only the leader knows a mirror's lag behind its origin. As upstream, a follower
            // answers once it is current with the leader.
            let leader = self.group().and_then(|group| group.leader());
            if leader.is_some_and(|leader| leader != stream.ctx.peer_id()) {
                stream.caught_up.store(true, Ordering::Relaxed);
            }
            if stream.has_caught_up() {
                names.push(origin.name.clone());
            }
        }
        let subjects = names.iter().flat_map(|name| {
            [format!("$JS.API.DIRECT.GET.{name}"), format!("$JS.API.DIRECT.GET.{name}.>")]
        });
        let new = subjects.map(|subject| account.listen(subject.as_bytes(), DIRECT_GROUP));
        let new: Vec<_> = new.collect();
        let mut before = std::mem::replace(&mut *self.direct.lock(), new);
        if stream.replica().is_none() {
            // The stream was stopped or deleted meanwhile.
            before.append(&mut self.direct.lock());
        }
        before.iter().for_each(|sub| account.unlisten(sub));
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
        let _leading = self.leading.lock();
        if self.lifecycle.has_failed() {
            return Err(LogError::Invariant);
        }
        let before = self.assignment.swap(assignment.clone());
        if assignment.group.desired.is_none() {
            *self.only_copy.lock() = only_copy::OnlyCopy::default();
        }
        let other_group = before.group.name != assignment.group.name;
        let has_group = self.lifecycle.is_replicated();
        if !other_group && has_group == assignment.group.is_replicated() {
            self.group().inspect(|group| group.set_assigned(assignment.group.staying()));
            stream.track_sources();
            if !self.leads() {
                self.delete_direct_consumers(stream);
            }
            self.update_direct_subscriptions();
            return Ok(());
        }
        stream.sourcing.suspend();
        let old = if has_group && !assignment.group.is_replicated() {
            stream.end_replication();
            // Sync the store before deleting the log, which may hold the only durable copy.
            self.save().map_err(crate::store::stream::StoreError::Io)?;
            self.lifecycle.take_group()
        } else {
            self.lifecycle.leave(Transition::Reopen).1
        };
        if let Some(group) = old {
            group.delete();
        }
        self.has_initial_state.store(!has_group, Ordering::Release);
        self.begin(stream, true)
    }

    /// Unsubscribes and leaves the group; `delete` also removes the group's log. Blocks.
    pub(in crate::jetstream) fn leave(&self, delete: bool) {
        let (_, group) = self.lifecycle.leave(Transition::Stop);
        let subs = std::mem::take(&mut *self.subs.lock());
        if let Some(stream) = self.stream.upgrade() {
            if let Some(system) = &stream.ctx.system {
                for sub in &subs {
                    system.sublist.remove(sub);
                    sub.close();
                }
            }
            if let Some(account) = stream.account.upgrade() {
                let direct = std::mem::take(&mut *self.direct.lock());
                direct.iter().for_each(|sub| account.unlisten(sub));
            }
        }
        match group {
            Some(group) if delete => group.delete(),
            Some(group) => group.stop(),
            None => {}
        }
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
