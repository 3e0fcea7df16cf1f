//! Clustered JetStream.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | start, shutdown and system account subscriptions |
//! | `assignment.rs` | stream and consumer assignments, in upstream's JSON |
//! | `table.rs` | the table of all assignments |
//! | `table_size.rs` | the limits of its size |
//! | `meta.rs` | the meta group, which replicates the table |
//! | `lifecycle.rs` | from when on this server carries out the table |
//! | `assets.rs` | reconciling local streams and consumers with the table |
//! | `identity.rs` | what tells a stream or consumer from its successor of the same name |
//! | `failures.rs` | assignments that this server could not carry out |
//! | `peers.rs` | known servers, with their limits and usage |
//! | `placement.rs` | which servers get a stream |
//! | `ask.rs` | requests to other servers |
//! | `info.rs` | the `cluster` field of API responses |
//! | `desired.rs` | the target of a move or scaling |
//! | `reconcile.rs` | the meta leader's part in a move or scaling |
//! | `migration/` | the group leader's part in a move or scaling |
//! | `legacy.rs` | moves and scaling among servers before 2.15 |
//! | `orphans.rs` | streams on disk that the table does not assign to this server |
//! | `usage.rs` | account usage on other servers |
//! | `extension.rs` | a leaf node's part in the meta group of its hub |
//! | `restoring.rs` | restoring streams from archives |
//! | `requests/` | which server responds to an API request, and the meta leader's handlers |
//!
//! Clients send their requests to `$JS.API.`. Every account imports that from the system account,
//! where all servers get each request, and the one that leads the meta group, the stream or the
//! consumer answers.

mod ask;
mod assets;
pub mod assignment;
mod desired;
mod extension;
mod failures;
mod identity;
mod info;
mod legacy;
mod lifecycle;
mod meta;
mod migration;
mod orphans;
pub mod peers;
pub mod placement;
mod reconcile;
pub(in crate::jetstream) mod requests;
mod restoring;
pub mod table;
mod table_size;
mod usage;

pub use extension::HubLink;
pub use info::{Alternate, ClusterInfo, PeerInfo};
pub use lifecycle::Lifecycle;

use super::context::Context;
use super::group::{Group, GroupSetup, Owner};
use super::{JetStream, JsAccount};
use crate::base::lock::{Mutex, Rank};
use crate::broker::batch::Publisher;
use crate::broker::{Account, Arrival, Endpoint, Post, Posts, Service, Subscription, service};
use crate::model::StorageType;
use crate::raft::log::LogError;
use crate::raft::wire::{Extension, PeerId, PeerState};
use crate::wire::subject;
use ask::Inboxes;
use failures::Failures;
use meta::Meta;
use migration::Migrations;
use peers::{Peer, Peers};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

/// The name of the meta group.
pub const META: &str = "_meta_";

// What a server subscribes to in the system account. Each subject is also the id of its
// subscription.
const STATSZ: &[u8] = b"$SYS.SERVER.*.STATSZ";
const SHUTDOWN: &[u8] = b"$SYS.SERVER.*.SHUTDOWN";
const LAME_DUCK: &[u8] = b"$SYS.SERVER.*.LAMEDUCK";
const API: &[u8] = b"$JS.API.>";
const USAGE: &[u8] = b"$JSC.ARU.*.*";
const STREAM_RESULT: &[u8] = b"$SYS.JSC.STREAM.ASSIGNMENT.RESULT";
const CONSUMER_RESULT: &[u8] = b"$SYS.JSC.CONSUMER.ASSIGNMENT.RESULT";
const STREAM_RECONCILE: &[u8] = b"$SYS.JSC.STREAM.ASSIGNMENT.RECONCILE";
const CONSUMER_RECONCILE: &[u8] = b"$SYS.JSC.CONSUMER.ASSIGNMENT.RECONCILE";
const CONSUMER_CREATE: &[u8] = b"$SYS.JSC.CONSUMER.ASSIGNMENT.CREATE";
const CONSUMER_DELETE: &[u8] = b"$SYS.JSC.CONSUMER.ASSIGNMENT.DELETE";
/// The sid of reply subscriptions.
const ANSWER: &[u8] = b"answer";

/// Asks all servers to publish their statistics.
const ASK_STATSZ: &[u8] = b"$SYS.REQ.SERVER.PING.STATSZ";

/// Time between two rounds of upkeep.
const TICK: Duration = Duration::from_millis(250);

/// How long JetStream waits for the resolver.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The accounts of the server, with or without JetStream.
pub trait Accounts: Send + Sync + std::fmt::Debug {
    /// An account that the server has loaded.
    fn get(&self, name: &str) -> Option<Arc<Account>>;

    /// Starts to load an account through the resolver, if there is one. The channel signals the end.
    fn fetch(&self, name: &str) -> Option<oneshot::Receiver<()>>;
}

/// The cluster settings that this server starts with.
#[derive(Debug)]
pub struct Setting {
    /// This server.
    pub own: Peer,
    /// The number of servers in the configured routes and gateways: a new meta group's minimum
    /// size.
    pub expected: usize,
    /// Whether a hub leads the meta group.
    pub hub: HubLink,
    /// The server's accounts.
    pub accounts: Box<dyn Accounts>,
    /// A tag prefix. The servers of a stream must have distinct tags with this prefix.
    pub unique_tag: String,
}

/// This server in the cluster.
#[derive(Debug)]
pub struct Cluster {
    ctx: Arc<Context>,
    jetstream: Weak<JetStream>,
    /// This server's Raft peer id.
    pub id: PeerId,
    /// All servers.
    pub peers: Peers,
    setting: Setting,
    endpoint: OnceLock<Arc<Endpoint>>,
    meta: Mutex<Meta>,
    group: OnceLock<Arc<Group>>,
    /// Names the history of the meta log; see `identity.rs`.
    history: OnceLock<String>,
    inboxes: Inboxes,
    deferred: requests::Deferred,
    subs: Mutex<Vec<Arc<Subscription>>>,
    /// Held while streams and consumers are brought in line with the table.
    reconciling: Mutex<()>,
    failures: Failures,
    migrations: Migrations,
    /// Accounts that carry the traffic of their own groups, by name.
    own_traffic: Mutex<BTreeMap<String, Arc<Account>>>,
    /// The store has to be compared with the table.
    needs_sweep: AtomicBool,
    /// Assets or options have changed since this server last published its statistics.
    statsz_is_stale: AtomicBool,
}

impl Cluster {
    /// Joins the meta group. Streams start once this server is live. Blocks.
    ///
    /// # Errors
    /// When the log of the meta group cannot be used.
    pub fn start(
        ctx: &Arc<Context>,
        jetstream: &Arc<JetStream>,
        setting: Setting,
    ) -> Result<Arc<Self>, LogError> {
        let id = PeerId::of_server(&ctx.identity.name);
        let cluster = Arc::new(Self {
            ctx: ctx.clone(),
            jetstream: Arc::downgrade(jetstream),
            id,
            peers: Peers::new(setting.own.clone()),
            endpoint: OnceLock::new(),
            meta: Mutex::new(Rank::Cluster, Meta::default()),
            group: OnceLock::new(),
            history: OnceLock::new(),
            inboxes: Inboxes::default(),
            deferred: requests::Deferred::default(),
            subs: Mutex::new(Rank::Leaf, Vec::new()),
            reconciling: Mutex::new(Rank::Assigned, ()),
            failures: Failures::default(),
            migrations: Migrations::default(),
            own_traffic: Mutex::new(Rank::Leaf, BTreeMap::new()),
            needs_sweep: AtomicBool::new(false),
            statsz_is_stale: AtomicBool::new(false),
            setting,
        });
        let service: Weak<dyn Service> = Arc::<Self>::downgrade(&cluster) as _;
        cluster.endpoint.get_or_init(|| service::endpoint(&ctx.hub, service));
        ctx.join(&cluster);
        let streams: Weak<dyn service::ClusterStreams> = Arc::<Self>::downgrade(&cluster) as _;
        ctx.hub.cluster_streams.store(Some(Arc::new(streams)));
        let known: Vec<_> = cluster.peers.all().into_iter().map(|(id, _)| id).collect();
        let expected = known.len().max(cluster.setting.expected).max(2);
        let size = u32::try_from(expected).unwrap_or(u32::MAX);
        let plan = GroupSetup {
            name: META.to_owned(),
            storage: StorageType::File,
            peers: PeerState { size, peers: known, extension: Extension::Undetermined },
            // Servers that lost their disks must not begin a new cluster without those that did
            // not.
            maybe_lost: true,
            ..GroupSetup::default()
        };
        let owner: Weak<dyn Owner> = Arc::<Self>::downgrade(&cluster) as _;
        cluster.mark_for_adoption();
        let group = Group::start(ctx, plan, owner)?;
        cluster.observe_hub(&group);
        let status = group.status();
        let replayed = group.last_change();
        cluster.meta.lock().begin(replayed, status.is_doubtful);
        cluster.open_history(status.is_doubtful);
        let is_new = status.term == 0;
        let group = cluster.group.get_or_init(|| group);
        for subject in [
            STATSZ,
            SHUTDOWN,
            LAME_DUCK,
            API,
            USAGE,
            STREAM_RESULT,
            CONSUMER_RESULT,
            STREAM_RECONCILE,
            CONSUMER_RECONCILE,
            CONSUMER_CREATE,
            CONSUMER_DELETE,
        ] {
            cluster.subscribe(subject, subject);
        }
        group.begin();
        if is_new {
            group.campaign();
        }
        cluster.request_statsz();
        Ok(cluster)
    }

    /// Runs migrations and upkeep, forever.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.clone().run_migrations(), self.share_usage(), self.run_upkeep());
    }

    /// Publishes this server's statistics at the next tick, ahead of their regular interval.
    pub fn publish_statsz_soon(&self) {
        self.statsz_is_stale.store(true, Ordering::Relaxed);
    }

    async fn run_upkeep(self: &Arc<Self>) {
        let mut was_current = false;
        loop {
            self.ctx.hub.env.clock().sleep(TICK).await;
            self.peers.age(TICK);
            if self.statsz_is_stale.swap(false, Ordering::Relaxed) {
                self.publish_statsz();
            }
            let is_due =
                self.needs_sweep.load(Ordering::Relaxed) && self.is_live() && self.is_current();
            // Twice in a row, so that a pause in a catch-up is not taken for its end.
            if std::mem::replace(&mut was_current, is_due) && is_due {
                let cluster = self.clone();
                self.ctx.tasks.blocking_task(async move { cluster.sweep().await }).await;
            }
        }
    }

    /// An account's JetStream state, if it is enabled on this server.
    fn account(&self, name: &str) -> Option<Arc<JsAccount>> {
        self.jetstream.upgrade()?.account(name)
    }

    fn accounts(&self) -> Vec<Arc<JsAccount>> {
        self.jetstream.upgrade().map(|all| all.accounts()).unwrap_or_default()
    }

    /// As [`Cluster::account`], also for an account that no client of this server has used yet.
    async fn fetch_account(&self, name: &str) -> Option<Arc<JsAccount>> {
        if self.account(name).is_none()
            && let Some(fetched) = self.setting.accounts.fetch(name)
        {
            self.ctx.hub.env.clock().timeout(FETCH_TIMEOUT, fetched).await;
        }
        self.account(name)
    }

    /// The account of this name, if it carries the traffic of its own groups.
    pub fn traffic_account(&self, name: &str) -> Option<Arc<Account>> {
        self.own_traffic.lock().get(name).cloned()
    }

    /// Applies `cluster_traffic` of an account to its present and future groups.
    pub fn route_traffic(&self, account: &JsAccount) {
        let (name, is_own) = (&account.account.name, account.limits.load().traffic_in_account);
        let before = match is_own {
            true => self.own_traffic.lock().insert(name.clone(), account.account.clone()),
            false => self.own_traffic.lock().remove(name),
        };
        if before.is_some() != is_own {
            self.follow_traffic_accounts();
        }
    }

    fn follow_traffic_accounts(&self) {
        self.groups().iter().for_each(|group| group.follow_traffic_account());
    }

    /// The broker endpoint that publishes the cluster's messages.
    pub fn endpoint(&self) -> &Arc<Endpoint> {
        self.endpoint.get().expect("set when it was made")
    }

    /// All groups that this server is in.
    pub fn groups(&self) -> Vec<Arc<Group>> {
        self.ctx.groups.all()
    }

    /// The meta group.
    pub fn group(&self) -> Option<&Arc<Group>> {
        self.group.get()
    }

    fn subscribe(&self, subject: &[u8], sid: &[u8]) -> Option<Arc<Subscription>> {
        let system = self.ctx.system.as_ref()?;
        let sub = Subscription::new(Arc::downgrade(self.endpoint()), subject, b"", sid);
        let sub = Arc::new(sub);
        system.sublist.insert(sub.clone()).ok()?;
        self.subs.lock().push(sub.clone());
        Some(sub)
    }

    fn unsubscribe(&self, sub: &Arc<Subscription>) {
        self.subs.lock().retain(|other| !Arc::ptr_eq(other, sub));
        if let Some(system) = &self.ctx.system {
            system.sublist.remove(sub);
        }
        sub.close();
    }

    /// Publishes in the system account. Do not call it from within a delivery.
    pub fn send(&self, to: &[u8], reply: &[u8], payload: &[u8]) {
        service::publish(&self.ctx.hub, self.endpoint(), |posts| {
            self.post(posts, to, reply, payload);
        });
    }

    fn post(&self, posts: &mut Posts, to: &[u8], reply: &[u8], payload: &[u8]) {
        if let Some(account) = &self.ctx.system {
            posts.post(&Post { account, to, subject: to, reply, headers: b"", payload });
        }
    }

    /// Has this server's system account publish the statistics that meta leaders place streams by.
    fn publish_statsz(&self) {
        let Some(account) = &self.ctx.system else { return };
        let id = &self.ctx.identity.id;
        let (request, event) =
            (format!("$SYS.REQ.SERVER.{id}.STATSZ"), format!("$SYS.SERVER.{id}.STATSZ"));
        let (to, reply) = (request.as_bytes(), event.as_bytes());
        let post = Post { account, to, subject: to, reply, headers: b"", payload: b"" };
        service::publish(&self.ctx.hub, self.endpoint(), |posts| posts.post_internal(&post));
    }

    fn request_statsz(&self) {
        self.send(ASK_STATSZ, b"", b"");
    }

    /// Answers no more requests, and leaves the meta group. Blocks.
    pub fn stop(&self) {
        let subs = self.subs.lock().clone();
        subs.iter().for_each(|sub| self.unsubscribe(sub));
        if let Some(group) = self.group.get() {
            group.stop();
        }
    }
}

impl service::ClusterStreams for Cluster {
    fn acknowledge(&self, account: &str, to: &[u8]) -> bool {
        let table = self.table();
        let mut configs = table.of_account(account).map(|one| &one.stream.config);
        configs.any(|config| {
            !config.no_ack && config.subjects.iter().any(|own| subject::matches(to, own.as_bytes()))
        })
    }

    fn hold(&self, request: &Post<'_>) -> bool {
        self.hold_pull(request)
    }
}

impl Service for Cluster {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        for arrival in arrivals {
            match arrival.sub.sid() {
                API => self.take_request(arrival, by, posts),
                _ if !arrival.is_native(by) => {}
                STATSZ => {
                    let domain = &self.ctx.options.load().domain;
                    let has_old = || !self.peers.needing_system_traffic().is_empty();
                    let had_old = has_old();
                    if self.peers.record_statsz(arrival.payload, domain) {
                        // The new server may not know this one yet.
                        self.post(posts, ASK_STATSZ, b"", b"");
                        let cluster = self.clone();
                        self.ctx.tasks.spawn_blocking(move || cluster.on_server_online());
                    }
                    // Such a server may also have joined or left a group since its last statistics.
                    if (had_old || has_old()) && !self.own_traffic.lock().is_empty() {
                        let cluster = self.clone();
                        self.ctx.tasks.spawn_blocking(move || cluster.follow_traffic_accounts());
                    }
                }
                SHUTDOWN | LAME_DUCK => self.peers.left(arrival.payload),
                USAGE => self.take_usage(arrival),
                STREAM_RESULT | CONSUMER_RESULT => self.take_result(arrival),
                STREAM_RECONCILE | CONSUMER_RECONCILE if self.is_leader() => {
                    let (cluster, report) = (self.clone(), arrival.payload.to_vec());
                    self.ctx.tasks.spawn_blocking(move || cluster.reconcile(&report));
                }
                CONSUMER_CREATE if self.is_leader() => {
                    let (cluster, request) = (self.clone(), arrival.payload.to_vec());
                    self.ctx.tasks.spawn_blocking(move || cluster.assign_consumer(&request));
                }
                CONSUMER_DELETE if self.is_leader() => {
                    let (cluster, request) = (self.clone(), arrival.payload.to_vec());
                    self.ctx.tasks.spawn_blocking(move || cluster.unassign_consumer(&request));
                }
                ANSWER => self.inboxes.deliver(arrival),
                _ => {}
            }
        }
    }
}
