//! The meta group: all servers with JetStream agree on the table of streams and consumers. Its
//! leader decides about changes, and each server hands the table to `assets`.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | start, shutdown, and what other servers report |
//! | `owner.rs` | applying the group's entries to the table |
//! | `leader.rs` | proposing changes, with the decisions of `plan` |
//! | `assignments.rs` | upstream's servers have their own consumers assigned and deleted |
//! | `deletions.rs` | ending a deletion once its stream's servers have confirmed it |
//! | `results.rs` | reports of assignments that a server failed to run |
//! | `full_disks.rs` | leaving the lead of streams to servers with room |
//! | `memory.rs` | holding back streams whose replica is short of memory |
//! | `waits.rs` | telling operators for which servers a group waits |
//! | `extension.rs` | a leaf node's part in the meta group of its hub |

mod assignments;
mod deletions;
mod extension;
mod full_disks;
mod leader;
mod memory;
mod owner;
mod results;
mod waits;

pub use extension::HubLink;

use crate::base::disk::DiskUse;
use crate::base::limits::REPORT_THREADS_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::base::share::ThreadShare;
use crate::broker::batch::Publisher;
use crate::broker::fence::Fence;
use crate::broker::{Arrival, Endpoint, Posts, Service, service};
use crate::jetstream::assets::accounts::EnabledAccounts;
use crate::jetstream::assets::{Accounts, Assets, CONFIRMATION_TIMEOUT, ELECTION_GRACE, TICK};
use crate::jetstream::common::pause_notices::PauseNotices;
use crate::jetstream::common::subjects::{
    CONSUMER_RECONCILE, CONSUMER_RESULT, META, META_INDEX, STREAM_RECONCILE, STREAM_RESULT,
};
use crate::jetstream::context::Context;
use crate::jetstream::group::node::ASK_STATSZ;
use crate::jetstream::group::{
    Balancer, CoalescedHeartbeats, Group, GroupSetup, Node, Owner, Pulser,
};
use crate::jetstream::plan::peers::Peer;
use crate::jetstream::plan::table::Change;
use crate::model::StorageType;
use crate::raft::log::LogError;
use crate::raft::wire::{EntryKind, Extension, PeerId, PeerState};
use arc_swap::ArcSwap;
use std::sync::{Arc, Weak};

// What a server subscribes to in the system account, besides the reports in `common::subjects`.
// Each subject is also the id of its subscription.
const STATSZ: &[u8] = b"$SYS.SERVER.*.STATSZ";
const SHUTDOWN: &[u8] = b"$SYS.SERVER.*.SHUTDOWN";
const LAME_DUCK: &[u8] = b"$SYS.SERVER.*.LAMEDUCK";
const USAGE: &[u8] = b"$JSC.ARU.*.*";
const CONSUMER_CREATE: &[u8] = b"$SYS.JSC.CONSUMER.ASSIGNMENT.CREATE";
const CONSUMER_DELETE: &[u8] = b"$SYS.JSC.CONSUMER.ASSIGNMENT.DELETE";

/// The cluster settings that this server starts with.
#[derive(Debug)]
pub struct Setting {
    /// This server.
    pub own: Peer,
    /// The number of servers in the configured routes and gateways: a new meta group's minimum
    /// size.
    pub expected: usize,
    /// Whether it may be connected to other clusters.
    pub has_gateways: bool,
    /// Whether a hub leads the meta group.
    pub hub: HubLink,
    /// The server's accounts.
    pub accounts: Box<dyn Accounts>,
    /// Has this server's publishers wait during leadership transfers.
    pub pause_notices: Arc<PauseNotices>,
    /// A tag prefix. The servers of a stream must have distinct tags with this prefix.
    pub unique_tag: String,
}

/// This server's member of the meta group.
#[derive(Debug)]
pub struct Cluster {
    ctx: Arc<Context>,
    /// This server and its peers.
    pub node: Arc<Node>,
    /// Its streams and consumers.
    pub assets: Arc<Assets>,
    /// See [`Setting::expected`].
    expected: usize,
    hub: HubLink,
    unique_tag: String,
    /// Keeps the leader's decisions apart, so that each sees the changes of the one before.
    deciding: Mutex<()>,
    /// Threads for what other servers report about streams and consumers, which may be thousands.
    reports: ThreadShare,
    failed_creations: Mutex<results::FailedCreations>,
    /// The names of the members, as they were saved last.
    names: ArcSwap<Vec<String>>,
    /// Keeps out the requests that an earlier meta leader may have carried out.
    pub fence: Fence,
    endpoint: Arc<Endpoint>,
}

impl Cluster {
    /// A member that has yet to [`Cluster::start`].
    pub fn new(enabled: &Arc<EnabledAccounts>, setting: Setting) -> Arc<Self> {
        let Setting { own, expected, has_gateways, hub, accounts, pause_notices, unique_tag } =
            setting;
        let (ctx, node) = (&enabled.ctx, Node::new(&enabled.ctx, own, has_gateways, pause_notices));
        Arc::new_cyclic(|me: &Weak<Self>| Self {
            ctx: ctx.clone(),
            assets: Assets::new(&node, enabled, accounts),
            node,
            expected,
            hub,
            unique_tag,
            deciding: Mutex::new(Rank::Deciding, ()),
            reports: ThreadShare::new(&ctx.tasks, REPORT_THREADS_MAX),
            failed_creations: Mutex::new(Rank::Leaf, results::FailedCreations::new()),
            names: ArcSwap::default(),
            fence: Fence::default(),
            endpoint: service::endpoint(&ctx.hub, me.clone()),
        })
    }

    /// Joins the meta group. Streams start once this server is live. Blocks.
    ///
    /// # Errors
    /// When the log of the meta group cannot be used.
    pub fn start(self: &Arc<Self>) -> Result<(), LogError> {
        let known: Vec<_> = self.node.peers().all().into_iter().map(|(id, _)| id).collect();
        let expected = known.len().max(self.expected).max(2);
        let size = u32::try_from(expected).unwrap_or(u32::MAX);
        let setup = GroupSetup {
            name: META.to_owned(),
            storage: StorageType::File,
            peers: PeerState { size, peers: known, extension: Extension::Undetermined },
            // Servers that lost their disks must not begin a new cluster without those that did
            // not.
            maybe_lost: true,
            ..GroupSetup::default()
        };
        let owner: Weak<dyn Owner> = Arc::<Self>::downgrade(self) as _;
        self.ctx.with_layout(|layout| layout.end_log_without_groups())?;
        self.assets.mark_for_adoption();
        self.node.open_logs()?;
        let group = Group::start(&self.node, setup, owner)?;
        self.observe_hub(&group);
        self.load_names();
        let status = group.status();
        let replayed = group.last_change();
        self.node.meta.lock().begin(replayed, status.may_have_lost_entries);
        // A leader's snapshot may replace these entries before they are applied.
        for entry in group.entries() {
            let items = entry.entries().filter(|item| item.kind == EntryKind::Normal);
            let created = Vec::from_iter(items.filter_map(|it| Change::stream_created(it.data)));
            self.node.meta.lock().earlier.extend(created);
        }
        // A meta log that was at rest is whole after a power cut, but the assets' folders need not be.
        let may_have_lost =
            status.may_have_lost_entries || self.node.shared_logs().follows_power_cut();
        let has_run = self.assets.open_history();
        self.node.meta.lock().may_lack_identities = has_run && may_have_lost;
        let is_new = status.term == 0;
        self.node.set_meta_group(&group);
        for subject in [
            STATSZ,
            SHUTDOWN,
            LAME_DUCK,
            USAGE,
            STREAM_RESULT,
            CONSUMER_RESULT,
            STREAM_RECONCILE,
            CONSUMER_RECONCILE,
            CONSUMER_CREATE,
            CONSUMER_DELETE,
            memory::OVERDRAWN,
            META_INDEX,
        ] {
            self.node.subscribe(&self.endpoint, subject, subject);
        }
        let own = [deletions::APPLIED, &self.node.id.0].concat();
        self.node.subscribe(&self.endpoint, &own, deletions::APPLIED);
        group.begin();
        if is_new {
            group.campaign();
        }
        self.node.request_statsz();
        Ok(())
    }

    /// Runs migrations and upkeep, forever.
    pub async fn run(self: Arc<Self>) {
        self.ctx.tasks.spawn_abortable(self.node.shared_logs().clone().run());
        self.ctx.tasks.spawn_abortable(CoalescedHeartbeats::run(self.node.clone()));
        self.ctx.tasks.spawn_abortable(Pulser::run(self.node.clone()));
        self.ctx.tasks.spawn_abortable(Balancer::run(self.node.clone()));
        tokio::join!(
            self.assets.clone().run(),
            self.run_upkeep(),
            self.time_out_confirmation(),
            self.report_lack_of_memory(),
            self.tend_full_disks(),
            self.report_waits()
        );
    }

    async fn time_out_confirmation(&self) {
        let clock = self.ctx.hub.env.clock();
        while !self.node.is_live() {
            clock.sleep(TICK).await;
        }
        let mut end = clock.now().after(CONFIRMATION_TIMEOUT);
        let latest = end.after(ELECTION_GRACE);
        while clock.now() < end {
            clock.sleep(TICK).await;
            let is_confirmed = self.node.meta.lock().is_confirmed();
            if !is_confirmed && self.reaches_majority() {
                end = latest.min(clock.now().after(CONFIRMATION_TIMEOUT));
            }
        }
        let assets = self.assets.clone();
        self.ctx.tasks.blocking(move || assets.open_unconfirmed()).await;
    }

    async fn run_upkeep(&self) {
        let mut was_due = false;
        loop {
            self.ctx.hub.env.clock().sleep(TICK).await;
            self.node.update_peers(|peers| peers.age(TICK));
            self.node.publish_stale_statsz();
            let is_due = self.assets.is_sweep_due();
            // Twice in a row, so that a pause in a catch-up is not taken for its end.
            if std::mem::replace(&mut was_due, is_due) && is_due {
                let assets = self.assets.clone();
                self.ctx.tasks.blocking_task(async move { assets.sweep().await }).await;
            }
        }
    }

    /// Answers no more requests, and leaves the meta group. Blocks.
    pub fn stop(&self) {
        self.node.unsubscribe_all();
        if let Some(group) = self.node.meta_group() {
            group.stop();
        }
    }
}

impl Service for Cluster {
    fn disk_use(&self) -> DiskUse {
        // The lock of its state is held while the leader proposes.
        DiskUse::Usual
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        for arrival in arrivals {
            match arrival.sub.sid() {
                _ if !arrival.is_native(by) => {}
                STATSZ => {
                    let domain = &self.ctx.options.load().domain;
                    let has_old = || !self.node.peers().needing_system_traffic().is_empty();
                    let had_old = has_old();
                    if self.node.update_peers(|peers| peers.record_statsz(arrival.payload, domain))
                    {
                        // The new server may not know this one yet.
                        self.node.post(posts, ASK_STATSZ, b"", b"");
                        let cluster = self.clone();
                        self.ctx.tasks.spawn_blocking(move || cluster.on_server_online());
                    }
                    // Such a server may also have joined or left a group since its last statistics.
                    if (had_old || has_old()) && self.node.has_traffic_accounts() {
                        let cluster = self.clone();
                        self.ctx
                            .tasks
                            .spawn_blocking(move || cluster.node.follow_traffic_accounts());
                    }
                }
                SHUTDOWN | LAME_DUCK => self.node.update_peers(|peers| peers.left(arrival.payload)),
                memory::OVERDRAWN => {
                    let (cluster, peer) = (self.clone(), PeerId::decode(arrival.payload));
                    self.reports.spawn(move || peer.into_iter().for_each(|it| cluster.spare(it)));
                }
                META_INDEX if self.node.is_meta_leader() => {
                    let index = self.node.committed_index().to_string();
                    self.node.post(posts, arrival.reply, b"", index.as_bytes());
                }
                deletions::APPLIED => self.confirm_applied(arrival),
                USAGE => self.assets.take_usage(arrival),
                STREAM_RESULT | CONSUMER_RESULT => self.take_result(arrival),
                STREAM_RECONCILE | CONSUMER_RECONCILE if self.node.is_meta_leader() => {
                    let (cluster, report) = (self.clone(), arrival.payload.to_vec());
                    self.reports.spawn(move || cluster.reconcile(&report));
                }
                CONSUMER_CREATE if self.node.is_meta_leader() => {
                    let (cluster, request) = (self.clone(), arrival.payload.to_vec());
                    self.reports.spawn(move || cluster.assign_consumer(&request));
                }
                CONSUMER_DELETE if self.node.is_meta_leader() => {
                    let (cluster, request) = (self.clone(), arrival.payload.to_vec());
                    self.reports.spawn(move || cluster.unassign_consumer(&request));
                }
                _ => {}
            }
        }
    }
}
