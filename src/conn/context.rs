//! The state that all connections of a server share.

use super::callout::Callout;
use super::client::Devices;
use super::gateway::Gateways;
use super::issuers::Issuers;
use super::leaf::Leafs;
use super::observer::Observer;
use super::peer::certified::Certified;
use super::registry::Registry;
use super::route::Routes;
use super::settings::Settings;
use super::throttle::SharedLimits;
use super::timers::Timers;
use super::websocket;
use crate::base::fair_semaphore::{Busy, FairSemaphore};
use crate::base::limits::AUTH_HOOKS_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::base::tasks::{TaskScope, half_the_cores};
use crate::broker::account::{Accounts, Announcers};
use crate::broker::{Account, Endpoint, Hub};
use crate::ds::rate_counter::RateCounter;
use crate::ocsp::{Peers, ServerStatuses};
use crate::operator::Operator;
use crate::wire::info::Info;
use crate::wire::mark::Mark;
use arc_swap::ArcSwap;
use data_encoding::BASE64URL_NOPAD;
use hashbrown::HashMap;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// The phases of a server's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Phase {
    /// The server accepts and serves connections.
    Running,
    /// The server accepts no new connections and closes the others one by one.
    LameDuck,
    /// The server closes all connections.
    ShuttingDown,
}

/// The checks of credentials that take long. None of them waits for another kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// Hashing the password of a client or a leaf node.
    Password,
    /// Hashing the password of a route or gateway.
    ServerPassword,
    /// Asking a hook of the embedding program.
    Hook,
}

/// The state that all connections of a server share.
#[derive(Debug)]
pub struct Context {
    /// What the broker shares among endpoints.
    pub hub: Arc<Hub>,
    pub accounts: Accounts,
    /// The configuration.
    pub settings: ArcSwap<Settings>,
    /// The server's INFO; each client gets a copy with its own fields.
    pub info: ArcSwap<Info>,
    /// Open and closed connections.
    pub registry: Registry,
    /// The accounts of operator mode, if the server is in it.
    pub operator: Option<Arc<Operator>>,
    /// The auth callout, if one is in use.
    pub callout: OnceLock<Arc<Callout>>,
    /// The identity providers whose tokens admit clients.
    pub(crate) issuers: Issuers,
    /// The routes to other servers, if this one is in a cluster.
    pub routes: Option<Arc<Routes>>,
    /// The gateway connections, if gateways are configured.
    pub gateways: Option<Arc<Gateways>>,
    /// The leaf connections, if leaf nodes are configured.
    pub leafs: Option<Arc<Leafs>>,
    /// Checks peer certificates by OCSP (`ocsp_peer`).
    pub ocsp: Peers,
    /// Checks the OCSP status of route and gateway certificates.
    pub(super) server_statuses: ServerStatuses,
    /// Which names the certificates of dialed servers must have.
    pub(super) certified: Certified,
    /// The WebSocket listener, if configured.
    pub websocket: OnceLock<websocket::Listener>,
    /// The port of the MQTT listener, once it is open.
    pub mqtt_port: OnceLock<u16>,
    /// Stores the messages that NATS clients publish for MQTT clients.
    pub devices: OnceLock<Weak<dyn Devices>>,
    /// The deadlines of all connections.
    pub timers: Timers,
    /// The buckets of users and accounts.
    pub(super) rate_limits: SharedLimits,
    /// The scope of all connection tasks.
    pub tasks: TaskScope,
    /// Receives connection events.
    observer: OnceLock<Weak<dyn Observer>>,
    /// The semaphores of the kinds of [`Check`].
    passwords: FairSemaphore,
    server_passwords: FairSemaphore,
    hooks: FairSemaphore,
    phase: AtomicU8,
    said: Mutex<HashMap<String, crate::base::Mono>>,
    tls_rate: Mutex<Option<TlsRate>>,
}

/// The registries of connections to other servers; `None` for kinds that are not configured.
#[derive(Debug, Default)]
#[allow(missing_docs)]
pub struct Servers {
    pub routes: Option<Arc<Routes>>,
    pub gateways: Option<Arc<Gateways>>,
    pub leafs: Option<Arc<Leafs>>,
}

impl Servers {
    /// The announcers of accounts' interest to these servers.
    pub fn announcers(&self, hub: &Hub) -> Announcers {
        let clock = hub.env.clock();
        Announcers {
            routes: self.routes.as_ref().map(|routes| routes.announcer()),
            gateways: self.gateways.as_ref().map(|gateways| (gateways.announcer(), clock.clone())),
            size: hub.interest_size.clone(),
        }
    }
}

#[derive(Debug)]
struct TlsRate {
    limit: u64,
    counter: RateCounter,
}

/// A repeated log line is logged once in this time.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

impl Context {
    /// The mark of the user of this name, or of a connection whose user has none.
    pub(super) fn mark_of(&self, account: &Account, name: Option<String>, of: &Endpoint) -> Mark {
        let alone = || format!("connection {} {}", self.info.load().server_id, of.id);
        Mark::of(&account.name, &name.unwrap_or_else(alone))
    }

    /// Creates the context of a server that is about to serve.
    pub fn new(
        hub: Arc<Hub>,
        accounts: Accounts,
        settings: Settings,
        info: Info,
        operator: Option<Arc<Operator>>,
        servers: Servers,
    ) -> Self {
        let Servers { routes, gateways, leafs } = servers;
        let closed_max = usize::try_from(settings.options.max_closed_clients).unwrap_or(0);
        Self {
            ocsp: Peers::new(&hub.env, &hub.log),
            server_statuses: ServerStatuses::new(&hub.env),
            tasks: hub.tasks.clone(),
            passwords: FairSemaphore::new(half_the_cores(&hub.env)),
            server_passwords: FairSemaphore::new(half_the_cores(&hub.env)),
            hub,
            accounts,
            settings: ArcSwap::from_pointee(settings),
            info: ArcSwap::from_pointee(info),
            registry: Registry::new(closed_max),
            operator,
            callout: OnceLock::new(),
            issuers: Issuers::default(),
            routes,
            gateways,
            leafs,
            certified: Certified::new(),
            websocket: OnceLock::new(),
            mqtt_port: OnceLock::new(),
            devices: OnceLock::new(),
            timers: Timers::default(),
            rate_limits: SharedLimits::default(),
            observer: OnceLock::new(),
            hooks: FairSemaphore::new(AUTH_HOOKS_MAX),
            phase: AtomicU8::new(Phase::Running as u8),
            said: Mutex::new(Rank::Leaf, HashMap::new()),
            tls_rate: Mutex::new(Rank::Leaf, None),
        }
    }

    /// Whether the account's JWT was deleted or, without an operator, the configuration lacks it.
    pub(crate) fn has_removed(&self, account: &Account) -> bool {
        match &self.operator {
            Some(operator) => operator.is_removed(&account.name),
            None => !self.settings.load().is_configured(account),
        }
    }

    /// Sets the one receiver of connection events.
    pub fn observe(&self, observer: Weak<dyn Observer>) {
        // A server sets it once, when it starts.
        let _ = self.observer.set(observer);
    }

    /// Whether a line about a connection that has not logged in may be logged now.
    pub(crate) fn may_log_stranger(&self) -> bool {
        self.accounts.global().may_log(&self.hub)
    }

    /// The receiver of connection events, if there is one.
    pub fn observer(&self) -> Option<Arc<dyn Observer>> {
        self.observer.get().and_then(Weak::upgrade)
    }

    /// Notifies the observer that an account's connection count changed.
    pub(super) fn counted(&self, account: &Arc<Account>) {
        if let Some(observer) = self.observer() {
            observer.counted(account);
        }
    }

    /// Closes an account's newest connections if its total across all servers exceeds its limit.
    pub fn close_surplus(&self, account: &Arc<Account>) {
        let clients = account.surplus_clients() as usize;
        if clients > 0 {
            let own = self.registry.of_account(account.id).into_iter().rev();
            own.take(clients).for_each(|client| client.exceeds_account_connections());
        }
        let leafs = account.surplus_leafs() as usize;
        if leafs > 0
            && let Some(all) = &self.leafs
        {
            let all = all.all();
            let own = all.iter().rev().filter(|leaf| leaf.account().id == account.id);
            own.take(leafs).for_each(|leaf| leaf.exceeds_account_connections());
        }
    }

    /// The server's current phase.
    pub fn phase(&self) -> Phase {
        match self.phase.load(Ordering::Acquire) {
            0 => Phase::Running,
            1 => Phase::LameDuck,
            _ => Phase::ShuttingDown,
        }
    }

    /// Moves to a later phase; returns false if the server is already in it or beyond.
    pub fn set_phase(&self, phase: Phase) -> bool {
        self.phase.fetch_max(phase as u8, Ordering::AcqRel) < phase as u8
    }

    /// Runs a check of credentials that takes long, outside the network threads. It takes turns by
    /// `owner` ([`FairSemaphore::acquire`]). Returns `None` if it panicked.
    pub async fn check<T: Send + 'static>(
        &self,
        check: Check,
        owner: &[&str],
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<Option<T>, Busy> {
        let semaphore = match check {
            Check::Password => &self.passwords,
            Check::ServerPassword => &self.server_passwords,
            Check::Hook => &self.hooks,
        };
        let checked = semaphore.run(self.hub.env.clock(), &self.tasks, owner, work).await;
        let line = "Credentials were refused unchecked: too many logins are waiting";
        if checked.is_err() && self.first_in_a_while(line) {
            self.hub.log.warn(format_args!("{line}"));
        }
        checked
    }

    /// The cluster that this server names to hubs and leaf nodes. A single server names none, unless
    /// it extends its hub's JetStream: leaf nodes that share a name must get each other's messages.
    pub fn cluster_for_leafs(&self) -> String {
        let options = &self.settings.load().options;
        let is_single = options.cluster.port == 0 && options.cluster.name.is_empty();
        match is_single && !options.jetstream.will_extend() {
            true => String::new(),
            false => self.info.load().cluster.clone(),
        }
    }

    /// A random nonce for the peer to sign.
    pub fn nonce(&self) -> String {
        let mut raw = [0; 11];
        self.hub.env.entropy(&mut raw);
        BASE64URL_NOPAD.encode(&raw)
    }

    /// Whether `line` was not logged during the last second. This limits the lines that many
    /// connections can cause.
    pub fn first_in_a_while(&self, line: &str) -> bool {
        /// Most distinct lines to remember. The table is cleared if this many are recent.
        const LINES_MAX: usize = 1024;
        let now = self.hub.env.clock().now();
        let mut said = self.said.lock();
        if let Some(at) = said.get(line)
            && now.since(*at) < REPEAT_INTERVAL
        {
            return false;
        }
        if said.len() >= LINES_MAX {
            said.retain(|_, at| now.since(*at) < REPEAT_INTERVAL);
            if said.len() >= LINES_MAX {
                said.clear();
            }
        }
        said.insert(line.to_owned(), now);
        true
    }

    /// Whether another TLS connection may start in this second; `limit` 0 means no limit.
    pub fn tls_connection_allowed(&self, limit: i64) -> bool {
        let Some(limit) = u64::try_from(limit).ok().filter(|limit| *limit > 0) else {
            return true;
        };
        let now = self.hub.env.clock().now();
        let mut rate = self.tls_rate.lock();
        if rate.as_ref().is_none_or(|rate| rate.limit != limit) {
            let counter = RateCounter::new(limit, Duration::from_secs(1));
            *rate = Some(TlsRate { limit, counter });
        }
        rate.as_mut().is_some_and(|rate| rate.counter.allow(now))
    }

    /// Takes the number of TLS connections refused by the rate limit since the last call.
    pub fn take_refused_tls(&self) -> u64 {
        self.tls_rate.lock().as_mut().map_or(0, |rate| rate.counter.take_blocked())
    }
}
