//! This server as a member of its cluster: what its Raft groups share, and its messages to other
//! servers.

use super::balance::Balance;
use super::read_index::Rounds;
use super::{Group, Groups, SharedLogs};
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::broker::{Account, Endpoint, Hears, Post, Posts, Requester, Subscription, service};
use crate::jetstream::common::account::AccountContext;
use crate::jetstream::common::pause_notices::PauseNotices;
use crate::jetstream::context::Context;
use crate::jetstream::events;
use crate::jetstream::plan::desired::Stamp;
use crate::jetstream::plan::failure_detector::FailureDetector;
use crate::jetstream::plan::meta_state::MetaState;
use crate::jetstream::plan::migration;
use crate::jetstream::plan::peers::{Peer, Peers};
use crate::model::Time;
use crate::raft::wire::PeerId;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// Asks all servers to publish their statistics.
pub const ASK_STATSZ: &[u8] = b"$SYS.REQ.SERVER.PING.STATSZ";

/// This server in the cluster.
#[derive(Debug)]
pub struct Node {
    /// State shared by all of JetStream.
    pub ctx: Arc<Context>,
    /// This server's Raft peer id.
    pub id: PeerId,
    /// The Raft groups that this server belongs to.
    pub groups: Groups,
    /// The state of the meta group. Only the `meta` room changes it.
    pub(in crate::jetstream) meta: Mutex<MetaState>,
    pub(super) meta_group: OnceLock<Arc<Group>>,
    pub(super) shared_logs: OnceLock<Arc<SharedLogs>>,
    pub(super) requester: Arc<Requester>,
    pub(super) read_rounds: Rounds,
    /// The holds on this server.
    pub pause_notices: Arc<PauseNotices>,
    pub(super) failure_detector: Mutex<FailureDetector>,
    /// Its part in balancing leaders.
    pub balance: Balance,
    /// What this server does as the leader of migrating groups, by their names.
    pub(in crate::jetstream) migrations: Mutex<SortedMap<String, migration::Status>>,
    peers: Mutex<Arc<Peers>>,
    subs: Mutex<Vec<Arc<Subscription>>>,
    /// Accounts that carry the traffic of their own groups, by name.
    own_traffic: Mutex<SortedMap<String, Arc<Account>>>,
    /// Assets or options have changed since this server last published its statistics.
    statsz_is_stale: AtomicBool,
}

impl Node {
    /// A node that knows only itself, as `own`.
    pub fn new(
        ctx: &Arc<Context>,
        own: Peer,
        has_gateways: bool,
        pause_notices: Arc<PauseNotices>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ctx: ctx.clone(),
            id: ctx.peer_id(),
            groups: Groups::default(),
            meta: Mutex::new(Rank::Cluster, MetaState::default()),
            meta_group: OnceLock::new(),
            shared_logs: OnceLock::new(),
            requester: Requester::new(&ctx.hub, Hears::Servers),
            read_rounds: Rounds::default(),
            pause_notices,
            failure_detector: Mutex::new(Rank::Leaf, FailureDetector::default()),
            balance: Balance::new(has_gateways),
            migrations: Mutex::new(Rank::Leaf, SortedMap::new()),
            peers: Mutex::new(Rank::Leaf, Arc::new(Peers::new(own))),
            subs: Mutex::new(Rank::Leaf, Vec::new()),
            own_traffic: Mutex::new(Rank::Leaf, SortedMap::new()),
            statsz_is_stale: AtomicBool::new(false),
        })
    }

    /// All known servers.
    pub fn peers(&self) -> Arc<Peers> {
        self.peers.lock().clone()
    }

    /// Changes what is known of the servers.
    pub fn update_peers<R>(&self, update: impl FnOnce(&mut Peers) -> R) -> R {
        update(Arc::make_mut(&mut self.peers.lock()))
    }

    /// The time and randomness for one decision.
    pub fn stamp(&self) -> Stamp {
        Stamp { now: Time::from_unix_ns(self.ctx.now_ns()), rng: self.ctx.hub.rng() }
    }

    /// The broker endpoint that publishes the cluster's messages.
    pub fn endpoint(&self) -> &Arc<Endpoint> {
        self.requester.endpoint()
    }

    /// Subscribes a service in the system account, until [`Node::unsubscribe_all`].
    pub fn subscribe(&self, service: &Arc<Endpoint>, subject: &[u8], sid: &[u8]) {
        let sub = Arc::new(Subscription::new(Arc::downgrade(service), subject, b"", sid));
        if self.ctx.system.as_ref().is_some_and(|system| system.sublist.insert(sub.clone()).is_ok())
        {
            self.subs.lock().push(sub);
        }
    }

    /// Ends all subscriptions, so that this server answers no more requests.
    pub fn unsubscribe_all(&self) {
        let subs = std::mem::take(&mut *self.subs.lock());
        for sub in subs {
            self.ctx.system.iter().for_each(|system| _ = system.sublist.remove(&sub));
            sub.close();
        }
    }

    /// Whether any account carries the traffic of its own groups.
    pub fn has_traffic_accounts(&self) -> bool {
        !self.own_traffic.lock().is_empty()
    }

    /// Carries out [`Node::publish_statsz_soon`].
    pub fn publish_stale_statsz(&self) {
        if self.statsz_is_stale.swap(false, Ordering::Relaxed) {
            self.publish_statsz();
        }
    }

    /// The account of this name, if it carries the traffic of its own groups.
    pub fn traffic_account(&self, name: &str) -> Option<Arc<Account>> {
        self.own_traffic.lock().get(name).cloned()
    }

    /// Applies `cluster_traffic` of an account to its present and future groups.
    pub fn route_traffic(&self, account: &AccountContext) {
        let (name, is_own) = (&account.account.name, account.limits.load().traffic_in_account);
        let before = match is_own {
            true => self.own_traffic.lock().insert(name.clone(), account.account.clone()),
            false => self.own_traffic.lock().remove(name),
        };
        if before.is_some() != is_own {
            self.follow_traffic_accounts();
        }
    }

    /// Moves each group to the account that has to carry its traffic now.
    pub fn follow_traffic_accounts(&self) {
        self.groups.all().iter().for_each(|group| group.follow_traffic_account());
    }

    /// Publishes in the system account. Do not call it from within a delivery.
    pub fn send(&self, to: &[u8], reply: &[u8], payload: &[u8]) {
        service::publish(&self.ctx.hub, self.endpoint(), |posts| {
            self.post(posts, to, reply, payload);
        });
    }

    /// Adds a message in the system account to `posts`.
    pub fn post(&self, posts: &mut Posts, to: &[u8], reply: &[u8], payload: &[u8]) {
        if let Some(account) = &self.ctx.system {
            posts.post(&Post { account, to, subject: to, reply, headers: b"", payload });
        }
    }

    /// Publishes this server's statistics at the next tick, ahead of their regular interval.
    pub fn publish_statsz_soon(&self) {
        self.statsz_is_stale.store(true, Ordering::Relaxed);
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

    /// Asks all servers for their statistics.
    pub fn request_statsz(&self) {
        self.send(ASK_STATSZ, b"", b"");
    }

    /// Publishes an event in the system account.
    pub fn publish_system_event(&self, event: &impl events::Event) {
        let Some(system) = &self.ctx.system else { return };
        service::publish(&self.ctx.hub, self.endpoint(), |posts| {
            events::publish(&self.ctx, system, posts, event);
        });
    }
}
