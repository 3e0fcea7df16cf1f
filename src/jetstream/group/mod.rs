//! A running Raft group member. It connects [`crate::raft`] to the other members, the disk, and the
//! group's owner: the stream, consumer or meta layer that applies its entries.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | start, proposals and shutdown |
//! | `node.rs` | this server in its cluster: peers, messages, Raft traffic |
//! | `meta_view.rs` | what other rooms may know of the meta group |
//! | `read_index.rs` | how much of the meta log a recent table has |
//! | `requests.rs` | requests to other servers |
//! | `info.rs` | the `cluster` field of API responses |
//! | `extensions.rs` | whether the leader runs the extensions |
//! | `setup.rs` | how a group begins |
//! | `shared_logs.rs` | the part of all groups in the server's log |
//! | `open.rs` | opening or creating the log |
//! | `actions.rs` | executing the core's actions |
//! | `input.rs` | the group's subjects and incoming messages |
//! | `mailbox.rs` | input that waits for a blocking thread |
//! | `control.rs` | operations for the meta layer |
//! | `leadership_transfer.rs` | a planned change of the leader |
//! | `publish_pauses.rs` | publishers wait meanwhile |
//! | `coalesced_heartbeats.rs` | one message to each server, for the heartbeats of all quiet groups |
//! | `pulses.rs` | noticing that a leader's server is gone |
//! | `balance.rs` | moving leaders off a cut link, and spreading them |
//! | `owner.rs` | delivering events to the owner, in order |
//! | `driver.rs` | what the replicas of streams and consumers do alike |
//! | `lifecycle.rs` | the states of such a replica |
//! | `invariants.rs` | stopping the member after a failed assertion |
//! | `reads.rs` | reads that see all that is committed |
//! | `snapshots.rs` | snapshots and log compaction |
//! | `durability.rs` | syncing the log |
//! | `write_batcher.rs` | one write for the entries of many groups |
//! | `memory.rs` | counts the log's memory against its account |
//! | `recent.rs` | a cache of entries that the owner has not seen yet |
//! | `running.rs` | all groups of this server |
//! | `status.rs` | status for monitoring and the API |
//!
//! A group has no task or thread. The thread that brings a message, a proposal or a deadline drives
//! it: the core decides, its actions run under the group's lock, and messages to peers leave in
//! order. The owner gets commits afterwards, without that lock.
//!
//! The owner gets one event at a time, on a blocking thread if it may wait for the disk. None is
//! skipped: `ApplyResult` says what follows one that the owner cannot read or finish.
//!
//! Followers of a stream hear of a commit at once, since their consumers deliver it; those of a
//! consumer with the next entry. Timers lie on one grid, so that the heartbeats of many groups
//! share writes. A beat lists each quiet group with its term and index, where a digest would be
//! shorter. That way servers need not agree on which groups are quiet, and a member that differs
//! wakes only its own group.
//!
//! A leader that cannot go on steps down at once, without a leadership transfer. While the disk is stalled
//! (`base::disk`), the groups in files fall silent. The server's pulses tell the others, which then
//! act as if its routes had closed. Groups in memory go on, since their entries need no sync,
//! only their votes and the like.

mod actions;
mod balance;
mod coalesced_heartbeats;
mod control;
mod driver;
mod durability;
pub mod extensions;
pub mod info;
mod input;
mod invariants;
mod leadership_transfer;
mod lifecycle;
mod mailbox;
mod memory;
mod meta_view;
pub mod node;
mod open;
mod owner;
mod publish_pauses;
mod pulses;
mod read_index;
mod reads;
mod recent;
pub mod requests;
mod running;
mod setup;
mod shared_logs;
mod snapshots;
mod status;
mod write_batcher;

pub use balance::Balancer;
pub use coalesced_heartbeats::CoalescedHeartbeats;
pub(in crate::jetstream) use driver::Replicated;
pub use driver::{Deferred, Driver, Role};
pub(in crate::jetstream) use invariants::checked;
pub use leadership_transfer::{Drain, LeadershipTransfer};
pub use lifecycle::{Halt, ReplicaLifecycle, ReplicaState, Transition};
pub use node::Node;
pub use owner::{ApplyResult, Event, Owner};
pub use pulses::Pulser;
pub use reads::READ_TIMEOUT;
pub use recent::EntryCache;
pub use running::Groups;
pub use setup::{Founding, GroupSetup};
pub use shared_logs::SharedLogs;
pub use status::{Health, Status};

use crate::base::Mono;
use crate::base::call::Call;
use crate::base::changes::Changes;
use crate::base::disk::DiskUse;
use crate::base::histogram::Underway;
use crate::base::lock::{Mutex, Rank};
use crate::base::tally::Reservation;
use crate::broker::{Account, Endpoint, Posts, Service, Subscription, service};
use crate::jetstream::common::footprint::Footprint;
use crate::jetstream::common::overhead::Charge;
use crate::jetstream::common::request::TransferredTerm;
use crate::jetstream::common::subjects::META;
use crate::jetstream::context::{Context, concerns_all_streams};
use crate::jetstream::deadlines::{Timed, TimerLane};
use crate::model::StorageType;
use crate::raft::core::{Core, Inbox, MembershipError, ProposeError, Start, TIMER_GRID};
use crate::raft::log::{LogError, SharedLog};
use crate::raft::wire::{AppendEntryResponse, Batch, PeerId};
use arc_swap::ArcSwap;
use bytes::Bytes;
use durability::SyncRequest;
use input::{Input, Subjects};
use mailbox::Mailbox;
use owner::{EventDispatcher, EventQueue};
use reads::Reads;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};

/// What a group replicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Meta,
    Stream,
    Consumer,
}

/// A member of a group.
#[derive(Debug)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// The account that owns the stream or consumer; the system account for the meta group.
    pub account: String,
    /// When this process started it.
    pub created: Mono,
    /// Whether the whole group began then.
    pub is_new: bool,
    kind: Kind,
    /// The member's term at that time.
    first_term: u64,
    /// See [`Group::elected_term`].
    elected_term: OnceLock<Option<u64>>,
    ctx: Arc<Context>,
    node: Weak<Node>,
    /// The account that carries the Raft traffic.
    traffic: ArcSwap<Account>,
    endpoint: OnceLock<Arc<Endpoint>>,
    subjects: Subjects,
    owner: Weak<dyn Owner>,
    /// Announces each change of its status.
    pub(in crate::jetstream) changes: Arc<Changes>,
    dispatcher: Arc<EventDispatcher>,
    mailbox: Mailbox,
    /// Whether work under its lock may wait for the disk.
    pub(in crate::jetstream) disk_use: DiskUse,
    /// See [`GroupSetup::is_upkeep`].
    is_upkeep: Option<fn(&[u8]) -> bool>,
    /// Counts it among the server's groups in memory, if it is one.
    _in_memory: Option<Reservation>,
    state: Mutex<State>,
    last_health: Mutex<Option<Health>>,
    /// See [`Group::is_progressing`]; `None` if an earlier process was assigned this member.
    progressed: Option<AtomicU64>,
    /// The last term that this member has handed over.
    transferred: Mutex<Option<Arc<TransferredTerm>>>,
    /// The end of the meta log when it first heard the successor; see [`Group::respond_for_successor`].
    transferred_meta_index: AtomicU64,
    /// See [`Group::leads_in`]; 0 if it does not lead.
    led_term: AtomicU64,
    /// The balancer leaves it alone until this [`Mono`].
    stays_until: AtomicU64,
    /// An invariant has failed.
    aborted: AtomicBool,
    /// Whether the next beat is to look at this group.
    is_idle: AtomicBool,
    logs: Arc<SharedLogs>,
}

/// What the group's lock guards.
struct State {
    core: Core,
    /// `None` once the group is closed.
    log: Option<Box<SharedLog>>,
    always_synced: bool,
    recent: EntryCache,
    memory: Option<Charge>,
    footprint: Footprint,
    /// The last entry that was added to the log and not reported to the core.
    unsaved: Option<(u64, u64)>,
    /// Counts the requests for a sync. Indexes will not do, since a truncated log uses them again.
    syncs_requested: u64,
    /// The last of them that a sync of the shared log has covered.
    syncs_ended: u64,
    /// The later ones.
    awaited: Vec<SyncRequest>,
    /// Messages that wait for such a sync, with the number of its request.
    held: Vec<(u64, Posts)>,
    /// When this member, as the leader, appended the entries that are not committed yet.
    uncommitted: Underway,
    /// Messages queued behind those being sent.
    outbox: Posts,
    /// A thread is sending this group's messages.
    sending: bool,
    /// The write batcher will have the unsaved entries written.
    is_in_write_batch: bool,
    /// Counts it among the groups with proposals in flight.
    in_flight: Option<Reservation>,
    /// The last ack to the leader: when, where and what.
    last_ack: Option<(Mono, Bytes, AppendEntryResponse)>,
    events: EventQueue,
    reads: Reads,
    transfer: Option<Box<leadership_transfer::Requested>>,
    /// The term in which an operator wants this member to lead.
    chosen_for: u64,
    /// The earliest deadline queued for this group.
    timer: Option<Mono>,
    /// The inbox of the current catch-up.
    inbox: Option<(Inbox, Arc<Subscription>)>,
    leader_since: Option<i64>,
    /// How often this member was elected without a leadership transfer.
    unplanned_elections: u64,
    /// When this process wrote the last snapshot, nanoseconds since the Unix epoch.
    snapshot_at: Option<i64>,
    snapshot_took: std::time::Duration,
    compaction: snapshots::Schedule,
    subs: Vec<Arc<Subscription>>,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.core.fmt(f)
    }
}

impl Group {
    /// Opens or creates the log and joins the group. The owner calls [`Group::begin`] next. Blocks.
    ///
    /// # Errors
    /// When there is no system account, or the log cannot be used.
    pub fn start(
        node: &Arc<Node>,
        setup: GroupSetup,
        owner: Weak<dyn Owner>,
    ) -> Result<Arc<Self>, LogError> {
        let ctx = &node.ctx;
        let system = ctx.system.clone().ok_or(LogError::NoPeers)?;
        let env = &ctx.hub.env;
        let now = env.clock().now();
        let disk_use = match setup.storage {
            StorageType::File => DiskUse::Usual,
            StorageType::Memory => DiskUse::Never,
        };
        let account = setup.labels.get("account").unwrap_or(&system.name).clone();
        let (mut opened, existed) = open::open(node, &setup)?;
        for finding in &opened.findings {
            ctx.hub.log.warn(format_args!("RAFT [{}] {finding}", setup.name));
        }
        let start = Start {
            id: PeerId::of_server(&ctx.identity.name),
            seed: env.rng().next_u64(),
            saved: opened.saved,
            new: !existed && !setup.existed,
            maybe_lost: setup.maybe_lost,
            joins: setup.joins,
            managed: setup.managed,
            observer: setup.observer,
        };
        let progressed = start.new.then(|| AtomicU64::new(now.0));
        let is_new = start.new && !start.joins;
        let mut core = Core::new(now, start);
        let kind = match setup.labels.get("type").map(String::as_str) {
            Some("stream") => Kind::Stream,
            Some("consumer") => Kind::Consumer,
            _ => Kind::Meta,
        };
        // A duration in `sync_interval` only lets the acknowledgements of publishers come early.
        let is_early = kind == Kind::Stream && !ctx.options.load().sync_always;
        let always_synced = !is_early && setup.storage == StorageType::File;
        if kind == Kind::Consumer {
            core.delay_commit_notices();
        }
        core.set_assigned(setup.assigned);
        match setup.founding {
            Some(Founding::BringsState(state)) => core.set_initial_state(state),
            Some(Founding::AwaitsState) => core.await_initial_state(),
            None => {}
        }
        core.note_absent_since(node.groups.absent_since(&setup.name, now));
        if core.may_have_lost_entries() {
            opened.log.doubt(core.forgot_term())?;
        }
        if setup.preferred == Some(core.id()) && core.term() == 0 {
            core.campaign_first(now);
        } else if setup.managed && open::was_leading(&core, &opened.log) {
            core.campaign_soon(now);
        }
        core.restarted(now);
        let traffic =
            ArcSwap::new(control::own_traffic(node, &account, core.peers()).unwrap_or(system));
        let group = Arc::new_cyclic(|me: &Weak<Self>| Self {
            subjects: Subjects::new(&setup.name, &mut env.rng()),
            kind,
            name: setup.name,
            account,
            created: now,
            is_new,
            first_term: core.term(),
            elected_term: OnceLock::new(),
            ctx: ctx.clone(),
            node: Arc::downgrade(node),
            traffic,
            endpoint: OnceLock::new(),
            changes: owner.upgrade().map(|owner| owner.changes()).unwrap_or_default(),
            owner,
            dispatcher: EventDispatcher::new(me, disk_use),
            disk_use,
            is_upkeep: setup.is_upkeep,
            _in_memory: (disk_use < DiskUse::Usual).then(|| ctx.hub.groups_in_memory.reserve()),
            mailbox: Mailbox::default(),
            state: Mutex::new(
                Rank::Group,
                State {
                    core,
                    log: Some(Box::new(opened.log)),
                    always_synced,
                    recent: EntryCache::default(),
                    memory: None,
                    footprint: ctx.memory.part(),
                    unsaved: None,
                    syncs_requested: 0,
                    syncs_ended: 0,
                    awaited: Vec::new(),
                    held: Vec::new(),
                    uncommitted: Underway::default(),
                    outbox: Posts::default(),
                    sending: false,
                    is_in_write_batch: false,
                    in_flight: None,
                    last_ack: None,
                    events: EventQueue::beginning_with(opened.snapshot),
                    reads: Reads::default(),
                    transfer: None,
                    chosen_for: 0,
                    timer: None,
                    inbox: None,
                    leader_since: None,
                    unplanned_elections: 0,
                    snapshot_at: None,
                    snapshot_took: std::time::Duration::ZERO,
                    compaction: Default::default(),
                    subs: Vec::new(),
                },
            ),
            last_health: Mutex::new(Rank::Leaf, None),
            transferred: Mutex::new(Rank::Leaf, None),
            transferred_meta_index: AtomicU64::new(0),
            progressed,
            led_term: AtomicU64::new(0),
            stays_until: AtomicU64::new(0),
            aborted: AtomicBool::new(false),
            is_idle: AtomicBool::new(false),
            logs: node.shared_logs().clone(),
        });
        let service: Weak<dyn Service> = Arc::<Self>::downgrade(&group) as _;
        group.endpoint.get_or_init(|| service::endpoint(&ctx.hub, service));
        let subs = group.subscribe_all(group.subjects.all());
        group.state.lock().subs = subs.to_vec();
        node.groups.add(&group);
        Ok(group)
    }

    /// Starts delivering events to the owner, beginning with the log's content. The owner calls
    /// this once it has stored its handle on the group.
    pub fn begin(self: &Arc<Self>) {
        self.state.lock().events.allow();
        self.ctx.deadlines.set(Arc::<Self>::downgrade(self), Mono(0));
    }

    /// Whether its log is on a disk that takes no writes.
    fn is_stalled(&self) -> bool {
        self.disk_use == DiskUse::Usual && self.ctx.hub.env.disk().is_stalled()
    }

    fn endpoint(&self) -> &Arc<Endpoint> {
        self.endpoint.get().expect("set when it was made")
    }

    /// Runs `work` under the lock, then executes the core's actions. `None` if the group is closed.
    fn drive<R>(&self, posts: &mut Posts, work: impl FnOnce(&mut State, Mono) -> R) -> Option<R> {
        let mut work = Call::new(work);
        self.drive_dyn(posts, &mut |state, now| work.run(|work| work(state, now)))?;
        work.result()
    }

    fn drive_dyn(&self, posts: &mut Posts, work: &mut dyn FnMut(&mut State, Mono)) -> Option<()> {
        let now = self.ctx.hub.env.clock().now();
        let mut state = self.state.lock();
        state.log.as_ref()?;
        let driven = checked(|| {
            work(&mut state, now);
            let core = &state.core;
            assert!(core.applied() <= core.commit(), "only committed entries are applied");
            self.execute_actions(&mut state, now, posts)
        });
        let executed = driven.map_err(|problem| self.abort_locked(&mut state, &problem)).ok()?;
        if let Err(error) = executed {
            self.fail(&mut state, &error);
        }
        if state.unsaved.is_some() {
            // The owner gets its events afterwards, so that the ack does not wait for them.
            if !state.is_in_write_batch {
                posts.later(self.dispatcher.flusher());
            }
        } else if state.events.begin() {
            posts.later(self.dispatcher.clone());
        }
        self.arm(&mut state, now);
        drop(state);
        self.changes.announce();
        Some(())
    }

    /// Waits until a condition on its status `holds`. Returns false after `limit`, or if JetStream stops.
    pub(in crate::jetstream) async fn wait_until(
        &self,
        limit: Option<std::time::Duration>,
        holds: impl Fn() -> bool,
    ) -> bool {
        self.ctx.wait_until(&[&self.changes], limit, holds).await
    }

    /// Like [`Group::drive`], for callers outside a delivery.
    fn drive_outside_delivery<R>(&self, work: impl FnOnce(&mut State, Mono) -> R) -> Option<R> {
        let mut result = None;
        service::publish(&self.ctx.hub, self.endpoint(), |posts| result = self.drive(posts, work));
        result
    }

    /// Hands over the leadership and closes the member, whose owner can store nothing more. Blocks.
    pub fn give_up(&self, error: std::io::Error) {
        self.step_down(None);
        self.fail(&mut self.state.lock(), &LogError::Store(error.into()));
    }

    /// Closes the member after a log error. A restart recovers the entries written so far.
    #[cold]
    fn fail(&self, state: &mut State, error: &LogError) {
        self.ctx.hub.log.error(format_args!("RAFT [{}] Critical write error: {error}", self.name));
        self.shut_down(state);
        // Without its meta member, the server would go on serving streams that the cluster deletes.
        let is_shared = self.logs.wal.is_failing();
        let concerns_all =
            |error: &&_| is_shared || self.name == META || concerns_all_streams(error);
        if let Some(error) = error.io().filter(concerns_all) {
            self.ctx.disk_failed(&self.name, error);
        }
    }

    fn shut_down(&self, state: &mut State) {
        let now = self.ctx.hub.env.clock().now();
        // Name no successor, since nothing can be appended. A broken core may fail here again.
        let _ = checked(|| state.core.step_down(now, None, |_| false));
        self.close(state);
        self.report_failure(state.core.term());
    }

    /// Unregisters the group, unsubscribes, and returns the log.
    fn close(&self, state: &mut State) -> Option<Box<SharedLog>> {
        if let Some(node) = self.node.upgrade() {
            node.groups.remove(self);
        }
        let inbox = state.inbox.take().map(|(_, sub)| sub);
        state.subs.extend(inbox);
        self.traffic.load().sublist.remove_batch(&state.subs);
        state.subs.drain(..).for_each(|sub| sub.close());
        state.recent = EntryCache::default();
        (state.memory, state.unsaved, state.in_flight) = (None, None, None);
        state.footprint.set(0);
        state.held.clear();
        self.end_reads(state);
        self.changes.announce();
        state.log.take()
    }

    fn arm(&self, state: &mut State, now: Mono) {
        let others = state.compaction.at.into_iter().chain(state.reads.deadline());
        let next = others.fold(state.core.deadline(), Mono::min);
        if state.timer.is_none_or(|at| at > next) {
            // A heartbeat usually moves an election timer on, so groups look at theirs together.
            let next = Some(next.floor(TIMER_GRID)).filter(|at| *at > now).unwrap_or(next);
            state.timer = Some(next);
            let me: Weak<Self> = self.dispatcher.group();
            self.ctx.deadlines.set(me, next);
        }
    }

    /// Proposes a batch and returns its index. The owner gets [`Event::Committed`] once it commits.
    /// May be called under the owner's lock.
    ///
    /// # Errors
    /// When this member does not lead in that term.
    pub fn propose(&self, term: u64, batch: Batch, posts: &mut Posts) -> Result<u64, ProposeError> {
        let proposed = self.drive(posts, |state, now| {
            self.join_write_batch(state);
            state.core.propose(now, term, batch)
        });
        proposed.unwrap_or(Err(ProposeError::NotLeader))
    }

    /// Proposes an entry if this member leads, else sends it to the leader.
    pub fn forward(&self, data: &[u8], posts: &mut Posts) {
        let accepted = self.drive(posts, |state, now| state.core.forwarded(now, data));
        if accepted == Some(false) {
            let subject = format!("$NRG.P.{}", self.name);
            self.post(posts, subject.as_bytes(), b"", data);
        }
    }

    /// Transfers leadership to `preferred` or the best follower. Returns whether this member was
    /// the leader.
    pub fn step_down(&self, preferred: Option<PeerId>) -> bool {
        let stepped = self
            .drive_outside_delivery(|state, now| state.core.step_down(now, preferred, |_| true));
        stepped.is_some_and(|stepped| stepped.is_ok())
    }

    /// Starts an election soon.
    pub fn campaign(&self) {
        self.drive_outside_delivery(|state, now| state.core.campaign_soon(now));
    }

    /// Adds a member.
    ///
    /// # Errors
    /// When this member does not lead, or another change is under way.
    pub fn add_peer(&self, peer: PeerId) -> Result<(), MembershipError> {
        let added = self.drive_outside_delivery(|state, now| state.core.add_peer(now, peer));
        added.unwrap_or(Err(MembershipError::NotLeader))
    }

    /// Removes a member.
    ///
    /// # Errors
    /// When this member does not lead, or another change is under way.
    pub fn remove_peer(&self, peer: PeerId) -> Result<(), MembershipError> {
        let removed = self.drive_outside_delivery(|state, now| state.core.remove_peer(now, peer));
        removed.unwrap_or(Err(MembershipError::NotLeader))
    }

    /// Removes members that the meta group has removed, from a group that cannot elect a leader.
    ///
    /// # Errors
    /// If the core refuses, for example because the group has a leader.
    pub fn evict(&self, peers: &[PeerId]) -> Result<Vec<PeerId>, MembershipError> {
        let evicted = self.drive_outside_delivery(|state, now| state.core.evict(now, peers));
        evicted.unwrap_or(Err(MembershipError::NotVoting))
    }

    /// Lowers the quorum for a few minutes after members are lost. Returns the old and new quorum.
    ///
    /// # Errors
    /// If the core refuses, for example because the group has a leader.
    pub fn rescue(&self, quorum: usize) -> Result<(usize, usize), MembershipError> {
        let rescued = self.drive_outside_delivery(|state, now| {
            let before = state.core.quorum();
            state.core.rescue(now, quorum).map(|()| (before, state.core.quorum()))
        });
        rescued.unwrap_or(Err(MembershipError::NotVoting))
    }

    /// Corrects how many members a new group expects.
    pub fn set_boot_size(&self, size: u32) {
        self.drive_outside_delivery(|state, _| state.core.set_boot_size(size));
    }

    /// Corrects the size of the group, as its leader.
    pub fn set_size(&self, size: u32) {
        self.drive_outside_delivery(|state, now| state.core.set_size(now, size));
    }

    /// Steps down, writes a final snapshot and closes the log. Blocks.
    pub fn stop(&self) {
        self.step_down(None);
        self.send_held_messages();
        self.save_at_end();
        let log = self.close(&mut self.state.lock());
        if let Some(Err(e)) = log.map(|log| log.stop()) {
            self.ctx.hub.log.error(format_args!("RAFT [{}] Error stopping: {e}", self.name));
        }
    }

    /// Closes the member and deletes its log. Blocks.
    pub fn delete(&self) {
        self.send_held_messages();
        let log = self.close(&mut self.state.lock());
        if let Some(Err(e)) = log.map(|log| log.delete()) {
            self.ctx.hub.log.warn(format_args!("RAFT [{}] Error deleting: {e}", self.name));
        }
        // After a power cut, such a log would be trusted although its owner's files are gone.
        if self.state.lock().always_synced {
            self.logs.sync();
        }
    }
}

impl Timed for Group {
    fn disk_use(&self) -> DiskUse {
        self.disk_use
    }

    fn lane(&self) -> Option<TimerLane> {
        Some(TimerLane::Groups(self.account.clone()))
    }

    fn publisher(&self) -> Arc<Endpoint> {
        self.endpoint().clone()
    }

    fn due(self: Arc<Self>, now: Mono, posts: &mut Posts) {
        if self.is_stalled() {
            // It sends no heartbeats and does not campaign, so that others lead.
            return self.ctx.deadlines.set(self.dispatcher.group(), now.after(TIMER_GRID));
        }
        self.dispatch(std::iter::once(Input::Due(now)), posts);
    }
}
