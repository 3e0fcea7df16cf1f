//! JetStream clustering: whether to join a meta group, and how leaf connections affect it.

use super::{Inner, JetStreamError, Server};
use crate::auth::claims;
use crate::auth::claims::user::User;
use crate::auth::credentials::Credentials;
use crate::base::Mono;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::broker::Account;
use crate::broker::account::GLOBAL_ACCOUNT;
use crate::broker::endpoint::Owner;
use crate::config::leafnode::RemoteLeaf;
use crate::config::options::Options;
use crate::conn::leaf::{Leaf, Watcher};
use crate::jetstream::JetStream;
use crate::jetstream::assets::Accounts;
use crate::jetstream::common::pause_notices::PauseNotices;
use crate::jetstream::meta::{Cluster, HubLink, Setting};
use crate::jetstream::plan::peers::Peer;
use crate::wire::subject;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

/// Interval between checks of the hub connections.
const HUB_CHECK: Duration = Duration::from_millis(250);
/// How long a shutdown waits for the next leaders to answer: for each group in its turn, and for all.
const TRANSFER_MAX: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));
/// How often it looks.
const TRANSFER_CHECK: Duration = Duration::from_millis(2);
/// How long it then waits until the other servers have read its output.
const FLUSH_MAX: Duration = Duration::from_millis(200);

fn local_account(remote: &RemoteLeaf) -> &str {
    if remote.local_account.is_empty() { GLOBAL_ACCOUNT } else { &remote.local_account }
}

/// Whether the system account connects to a hub, and lets Raft's messages through.
pub(super) fn can_extend(options: &Options) -> bool {
    let blocks = |denied: &String| subject::subset_match(denied.as_bytes(), b"$NRG.>");
    let shares = |remote: &RemoteLeaf| {
        options.system() == Some(local_account(remote)) && !remote.deny_imports.iter().any(blocks)
    };
    options.leafnode.remotes.iter().any(shares)
}

/// Whether requests to JetStream go through the system account, to all servers of a cluster.
pub(super) fn shares_jetstream(options: &Options) -> bool {
    let js = &options.jetstream;
    let extends = js.will_extend() || !js.enabled && !js.domain.is_empty();
    options.cluster.port != 0 || options.gateway.port != 0 || extends && can_extend(options)
}

/// A weak reference to the server, for callbacks from JetStream and leaf connections.
#[derive(Debug)]
struct Handle(Weak<Inner>);

impl Accounts for Handle {
    fn get(&self, name: &str) -> Option<Arc<Account>> {
        self.0.upgrade()?.ctx.accounts.get(name)
    }

    fn fetch(&self, name: &str) -> Option<oneshot::Receiver<()>> {
        let server = self.0.upgrade()?;
        let operator = server.ctx.operator.clone()?;
        let (name, (done, ended)) = (name.to_owned(), oneshot::channel());
        server.listeners.spawn_abortable(async move {
            // The caller looks the account up again either way.
            _ = operator.account(&name).await;
            _ = done.send(());
        });
        Some(ended)
    }
}

impl Watcher for Handle {
    fn joins(&self, leaf: &Leaf) {
        let Some(server) = self.0.upgrade().map(Server) else { return };
        let Some(jetstream) = server.0.jetstream.load_full() else { return };
        let account = leaf.account();
        for stream in jetstream.account(&account.name).iter().flat_map(|account| account.streams())
        {
            stream.retry_origins();
        }
        if account.is_system
            && leaf.hub().is_some()
            && can_extend(&server.options())
            && jetstream
                .cluster()
                .is_some_and(|cluster| cluster.on_hub_connected(leaf.extends_jetstream()))
        {
            server.0.listeners.clone().spawn(async move {
                let _reloading = server.0.reloading.lock().await;
                server.stop_jetstream().await;
                server.adjust_jetstream(&server.options()).await;
            });
        }
    }
}

impl Server {
    /// Logs which remotes have unusable credentials, or restricted permissions, which may keep
    /// JetStream's subjects out.
    pub(super) fn describe_remotes(&self, options: &Options) {
        for remote in &options.leafnode.remotes {
            let (log, account, path) = (&self.0.log, local_account(remote), &remote.credentials);
            let is_system = options.system() == Some(account);
            for (denied, way) in
                [(&remote.deny_exports, "export"), (&remote.deny_imports, "import")]
            {
                if is_system && !denied.is_empty() {
                    log.info(format_args!(
                        "Remote for System Account uses restricted {way} permissions"
                    ));
                }
            }
            if path.is_empty() {
                continue;
            }
            // Otherwise this shows only once the hub is reached.
            let credentials = Credentials::load(&self.0.env, path).inspect_err(|e| {
                log.error(format_args!(
                    "Error reading LeafNode Remote Credentials file {path:?}: {e}"
                ));
            });
            let jwt = credentials.ok().and_then(|credentials| credentials.jwt);
            let user = jwt.and_then(|jwt| claims::decode::<User>(&jwt).ok());
            if user.is_some_and(|user| user.body.limits.grants().to_options().is_some()) {
                let whose = if is_system {
                    "System Account".to_owned()
                } else {
                    format!("Account {account}")
                };
                log.info(format_args!("LeafNode Remote for {whose} uses credentials file {path:?} with restricted permissions"));
            }
        }
    }

    fn leafs(&self) -> Vec<Arc<Leaf>> {
        self.0.ctx.leafs.as_ref().map(|leafs| leafs.all()).unwrap_or_default()
    }

    /// Takes the notices of leaders that hand over, from the first call on. That needs a system account.
    pub(super) fn pause_notices(&self) -> Option<&Arc<PauseNotices>> {
        let (ctx, handle) = (&self.0.ctx, Handle(Arc::downgrade(&self.0)));
        let (system, account) = (ctx.accounts.system()?, move |name: &str| handle.get(name));
        Some(self.0.pause_notices.get_or_init(|| {
            PauseNotices::start((&ctx.hub, &self.0.tasks), (self.name(), system), Box::new(account))
        }))
    }

    /// Joins the meta group, unless the server runs alone.
    pub(super) async fn join_cluster(
        &self,
        jetstream: &Arc<JetStream>,
        options: &Options,
    ) -> Result<(), JetStreamError> {
        let handle = || Box::new(Handle(Arc::downgrade(&self.0)));
        if let Some(leafs) = &self.0.ctx.leafs {
            leafs.watcher.get_or_init(|| handle());
        }
        if !shares_jetstream(options) {
            let jetstream = jetstream.clone();
            return Ok(self
                .0
                .tasks
                .blocking(move || jetstream.run_alone())
                .await
                .unwrap_or(Ok(()))?);
        }
        self.0.log.info(format_args!("Starting JetStream cluster"));
        self.0.log.info(format_args!("Creating JetStream metadata controller"));
        let hub =
            if self.leafs().iter().any(|leaf| leaf.hub().is_some() && leaf.extends_jetstream()) {
                HubLink::Extended
            } else if can_extend(options) && !options.jetstream.will_not_extend() {
                HubLink::Possible
            } else {
                HubLink::None
            };
        let cluster = jetstream.context().cluster_name();
        let afar = options.gateway.gateways.iter().filter(|remote| remote.name != cluster);
        let setting = Setting {
            expected: options.routes.len() + afar.map(|remote| remote.urls.len()).sum::<usize>(),
            has_gateways: options.gateway.port != 0,
            own: Peer {
                name: self.name().to_owned(),
                id: self.id(),
                cluster,
                domain: options.jetstream.domain.clone(),
                tags: options.server_tags.clone(),
                jetstream: true,
                ..Peer::default()
            },
            hub,
            accounts: handle(),
            pause_notices: self.pause_notices().ok_or(JetStreamError::NoSystemAccount)?.clone(),
            unique_tag: options.jetstream.unique_tag.clone(),
        };
        let jetstream = jetstream.clone();
        Ok(self.0.tasks.blocking(move || jetstream.join(setting)).await.unwrap_or(Ok(()))?)
    }

    /// Implements `jetstream_cluster_migrate`: keeps this server from leading an account's Raft
    /// groups while the account's hub is unreachable. Never returns.
    pub(super) async fn migrate_leaders(self, cluster: Arc<Cluster>) {
        let clock = self.0.env.clock();
        let (mut down_since, mut observing) = (SortedMap::<usize, Mono>::new(), SortedSet::new());
        loop {
            clock.sleep(HUB_CHECK).await;
            let (options, now) = (self.options(), clock.now());
            let (before, mut cut_off) = (std::mem::take(&mut down_since), Vec::new());
            for (at, remote) in options.leafnode.remotes.iter().enumerate() {
                let connects = |leaf: &Arc<Leaf>| leaf.hub().is_some_and(|hub| hub.is_same(remote));
                if remote.jetstream_cluster_migrate
                    && !remote.disabled
                    && !self.leafs().iter().any(connects)
                {
                    let since = before.get(&at).copied().unwrap_or(now);
                    down_since.insert(at, since);
                    // The first attempt to reconnect may succeed.
                    let patience = options
                        .leafnode
                        .reconnect_interval
                        .saturating_add(remote.jetstream_cluster_migrate_delay);
                    cut_off.extend((now.since(since) > patience).then(|| local_account(remote)));
                }
            }
            if cut_off.is_empty() && observing.is_empty() {
                continue;
            }
            let observed = std::mem::take(&mut observing);
            for group in cluster
                .node
                .groups
                .all()
                .iter()
                .filter(|group| options.system() != Some(&group.account))
            {
                if cut_off.contains(&&*group.account) {
                    group.set_observer(true);
                    observing.insert(group.name.clone());
                } else if observed.contains(&group.name) {
                    group.set_observer(false);
                }
            }
        }
    }

    /// Begins to hand over all Raft groups while the peers are still reachable.
    pub(super) fn resign(&self) {
        let Some(cluster) = self.0.jetstream.load_full().and_then(|it| it.cluster()) else {
            return;
        };
        // The groups take turns. All accounts need the meta leader, and a group whose followers lag takes long.
        let (ready, others): (Vec<_>, Vec<_>) =
            cluster.node.groups.all().into_iter().partition(|group| group.has_ready_successor());
        let meta = cluster.node.meta_group().cloned();
        meta.into_iter().chain(ready).chain(others).for_each(|group| group.resign());
    }

    /// Waits until other servers have taken over after [`Server::resign`], and sends mirrors and
    /// sources there. A connection that closes may lose its last output, and the groups would then
    /// wait for an election timeout.
    pub(super) async fn await_transfer(&self) {
        let Some(jetstream) = self.0.jetstream.load_full() else { return };
        let Some(cluster) = jetstream.cluster() else { return };
        let (clock, mut groups) = (self.0.env.clock(), cluster.node.groups.all());
        let (end, mut progressed_at) = (clock.now().after(TRANSFER_MAX.1), clock.now());
        while !groups.is_empty() && clock.now() < end.min(progressed_at.after(TRANSFER_MAX.0)) {
            clock.sleep(TRANSFER_CHECK).await;
            let before = groups.len();
            groups.retain(|group| group.is_handing_over());
            if groups.len() < before {
                progressed_at = clock.now();
            }
        }
        self.0.endings.blocking(move || jetstream.redirect_sources()).await;
        let routes = self.0.ctx.routes.as_ref().map(|routes| routes.all()).unwrap_or_default();
        let pongs: Vec<_> = routes.into_iter().filter_map(|route| route.round_trip()).collect();
        let end = clock.now().after(FLUSH_MAX);
        for pong in pongs {
            clock.timeout(end.since(clock.now()), pong).await;
        }
    }
}
