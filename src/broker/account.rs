//! Accounts: each holds its own subscriptions and subject mappings.

use super::account_limits::{AccountLimits, Elsewhere};
use super::awaited_inboxes::AwaitedInboxes;
use super::endpoint::Endpoint;
use super::hash::Seed;
use super::hub::{Hub, Traffic};
use super::interest::{Announcer, Interest, InterestSize};
use super::kind::Kind;
use super::links::Links;
use super::posts::Posts;
use super::return_path::ReturnPaths;
use super::slow_link::SlowLink;
use super::sublist::Sublist;
use crate::base::disk::DiskPermits;
use crate::base::limits::DISK_PERMITS;
use crate::base::limits::LOG_LINES_OF_ACCOUNT;
use crate::base::lock::{Mutex, Rank};
use crate::base::long_step::{self, Allowance};
use crate::base::sorted::SortedMap;
use crate::base::tally::Tally;
use crate::base::{Clock, Rng};
use crate::config::accounts::AccountTrace;
use crate::logging::Budget;
use crate::model::{ConsumerConfig, StreamConfig};
use crate::wire::transform::Transform;
use crate::wire::{mark, subject};
use arc_swap::{ArcSwap, ArcSwapOption};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// The account of users that belong to no other account.
pub const GLOBAL_ACCOUNT: &str = "$G";

/// An account. Messages reach only subscriptions of the publisher's account.
#[derive(Debug)]
pub struct Account {
    /// Identifies the account in caches; unique in a server.
    pub id: u32,
    pub name: String,
    /// Its subscriptions.
    pub sublist: Sublist,
    /// Whether this is the system account.
    pub is_system: bool,
    pub stats: AccountStats,
    /// Its connections on other servers.
    pub elsewhere: Elsewhere,
    pub(super) limits: ArcSwap<AccountLimits>,
    mappings: ArcSwapOption<Mappings>,
    pub(super) links: Links,
    keeper: ArcSwapOption<Weak<dyn Keeper>>,
    assets: ArcSwapOption<Weak<dyn Assets>>,
    /// Its subscriptions that a new push consumer may concern.
    pub awaited_inboxes: AwaitedInboxes,
    /// It has no JetStream, and imports the API of another account's. The server's own API then
    /// answers none of its requests.
    pub(crate) borrows_jetstream: AtomicBool,
    pub(super) return_paths: Arc<ReturnPaths>,
    trace: ArcSwapOption<AccountTrace>,
    /// Held by the task whose turn it is to continue long deliveries in this account.
    pub(super) turns: tokio::sync::Mutex<()>,
    /// The memory of the deliveries that wait for such a turn.
    pub(super) waiting_chains: Arc<Tally>,
    /// The memory of its messages that wait for streams and groups in memory, and in files.
    pub(super) parked: [Arc<Tally>; 2],
    /// The tokens in the long lists of subjects that its leaf nodes have asked not to get.
    pub(crate) leaf_denials: Arc<Tally>,
    /// Its share of the server's tasks that use the disk.
    pub(super) disk_permits: DiskPermits,
    /// The threads that its connections and consumers have in long steps.
    pub long_steps: Arc<Allowance>,
    /// The route or gateway that last had a backlog when the server sent to it in this account.
    pub(super) backlog: SlowLink,
    log_budget: Budget,
}

/// Stores messages that enter an account through a service export. Their publishers belong to
/// another account and cannot do so themselves.
pub trait Keeper: Send + Sync {
    /// Called for each message that an import relays to `subject`.
    fn keep(&self, subject: &[u8], headers: &[u8], payload: &[u8], posts: &mut Posts);
}

crate::base::debug_by_name!(Keeper);

/// The JetStream streams and consumers of an account, on all servers.
pub trait Assets: Send + Sync {
    /// Whether `subject` is one for the acks or flow control replies of a consumer.
    fn take_ack(&self, subject: &[u8]) -> bool;

    /// The stream of that name.
    fn stream_config(&self, name: &str) -> Option<Arc<StreamConfig>>;

    /// The stream that takes messages to `subject`.
    fn stream_at(&self, subject: &[u8]) -> Option<Arc<StreamConfig>>;

    /// The consumer of that name.
    fn consumer_config(&self, stream: &str, name: &str) -> Option<Arc<ConsumerConfig>>;

    /// The stream and the name of a push consumer whose deliver subject is `inbox`, under `_INBOX.`.
    fn consumer_at(&self, inbox: &[u8]) -> Option<(Box<str>, Box<str>)>;
}

crate::base::debug_by_name!(Assets);

/// The counters of an account.
#[derive(Debug, Default)]
pub struct AccountStats {
    /// Messages from its clients.
    pub in_msgs: AtomicU64,
    /// Payload bytes from its clients.
    pub in_bytes: AtomicU64,
    /// Messages to its clients.
    pub out_msgs: AtomicU64,
    /// Payload bytes to its clients.
    pub out_bytes: AtomicU64,
    /// Connected clients.
    pub clients: AtomicU64,
    /// Those of them that have hung up, while their messages wait for a rate limit.
    pub lingering: AtomicU64,
    /// Leaf connections, on either side.
    pub leaf_connections: AtomicU64,
    /// Clients that read too slowly.
    pub slow_consumers: AtomicU64,
    /// How long rate limits have paused its connections, in sum.
    pub paused_ns: AtomicU64,
    /// Traffic with other servers, indexed by [`Kind::traffic`].
    servers: [Traffic; 3],
}

impl AccountStats {
    /// The traffic counters for servers of this kind; `None` for clients.
    pub fn of(&self, kind: Kind) -> Option<&Traffic> {
        kind.traffic().and_then(|index| self.servers.get(index))
    }

    /// Counts copies of stream messages that routes carry in another account as sent by this one.
    pub fn count_copies(&self, msgs: u64, bytes: u64) {
        let routes = self.of(Kind::Route).map(|routes| (&routes.out_msgs, &routes.out_bytes));
        for (out_msgs, out_bytes) in routes.into_iter().chain([(&self.out_msgs, &self.out_bytes)]) {
            out_msgs.fetch_add(msgs, Ordering::Relaxed);
            out_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }
}

/// Subject mappings of an account (`mappings {}`).
#[derive(Debug, Default)]
pub struct Mappings {
    entries: Vec<MappingEntry>,
}

#[derive(Debug)]
struct MappingEntry {
    source: Vec<u8>,
    /// Destinations with their cumulative weights, up to 100.
    destinations: Vec<(u8, Transform)>,
    /// Whether the same subject always maps to the same destination.
    fixed: bool,
    /// Whether the messages that the weights leave over are dropped, and do not keep their subject.
    is_lossy: bool,
}

/// Where a message published to a subject goes.
#[derive(Debug, PartialEq, Eq)]
pub enum Mapped {
    /// To the subject it was published to.
    Unchanged,
    /// Always to this subject.
    Fixed(Vec<u8>),
    /// To a subject that [`Mappings::select`] picks for each message.
    Random,
}

impl Mappings {
    /// Adds a mapping; `destinations` holds cumulative weights (1 to 100) and transforms.
    /// One that `is_lossy` drops the messages that the weights leave over.
    pub fn add(&mut self, source: &[u8], destinations: Vec<(u8, Transform)>, is_lossy: bool) {
        let fixed = match &destinations[..] {
            [(weight, transform)] => *weight >= 100 && !transform.is_random(),
            _ => false,
        };
        self.entries.push(MappingEntry { source: source.to_vec(), destinations, fixed, is_lossy });
    }

    fn entry(&self, published: &[u8]) -> Option<&MappingEntry> {
        // Permissions apply to the subject behind a return path, so a mapping must not see the path.
        if subject::is_gateway_reply(published) || mark::has_path(published) {
            return None;
        }
        long_step::count(self.entries.len() / 16);
        // As upstream, a `*` in the mapping's source does not match a literal `>` in the published
        // subject.
        self.entries.iter().find(|e| subject::subset_match(published, &e.source))
    }

    /// The subjects that are mapped, with plain wildcards.
    pub fn sources(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.iter().map(|entry| &entry.source[..])
    }

    /// How the mappings treat messages published to `published`.
    pub fn classify(&self, published: &[u8]) -> Mapped {
        match self.entry(published) {
            None => Mapped::Unchanged,
            Some(entry) if entry.fixed => {
                let mut rng = Rng::from_seed(0);
                match entry.select(published, &mut rng) {
                    Some(mapped) => Mapped::Fixed(mapped),
                    None => Mapped::Unchanged,
                }
            }
            Some(_) => Mapped::Random,
        }
    }

    /// One subject for each destination that a message may get; `None` if no mapping applies.
    pub fn destinations(&self, published: &[u8]) -> Option<Vec<Vec<u8>>> {
        let all = &self.entry(published)?.destinations;
        let unmapped = all.iter().all(|(weight, _)| *weight < 100).then(|| published.to_vec());
        let mapped = all.iter().map(|(_, to)| to.apply(published, &mut Rng::from_seed(0)));
        Some(mapped.chain(unmapped).collect())
    }

    /// Picks a destination for one message. `None` keeps the published subject, which happens when
    /// the weights add up to less than 100. An empty subject reaches nobody.
    pub fn select(&self, published: &[u8], rng: &mut Rng) -> Option<Vec<u8>> {
        self.entry(published)?.select(published, rng)
    }
}

impl MappingEntry {
    fn select(&self, published: &[u8], rng: &mut Rng) -> Option<Vec<u8>> {
        let draw = if self.destinations.len() == 1 && self.destinations[0].0 >= 100 {
            0
        } else {
            rng.below(100)
        };
        match self.destinations.iter().find(|(w, _)| draw < u64::from(*w)) {
            Some((_, transform)) => Some(transform.apply(published, rng)),
            None => self.is_lossy.then(Vec::new),
        }
    }
}

impl Account {
    pub fn new(id: u32, name: &str, seed: Seed, is_system: bool) -> Self {
        Self {
            id,
            name: name.to_owned(),
            sublist: Sublist::new(seed),
            is_system,
            stats: AccountStats::default(),
            elsewhere: Elsewhere::default(),
            limits: ArcSwap::default(),
            mappings: ArcSwapOption::empty(),
            links: Links::default(),
            parked: Default::default(),
            leaf_denials: Arc::default(),
            disk_permits: DiskPermits::new(DISK_PERMITS.0),
            long_steps: Arc::default(),
            backlog: SlowLink::default(),
            log_budget: Budget::default(),
            keeper: ArcSwapOption::empty(),
            assets: ArcSwapOption::empty(),
            awaited_inboxes: AwaitedInboxes::default(),
            borrows_jetstream: AtomicBool::new(false),
            return_paths: Arc::default(),
            trace: ArcSwapOption::empty(),
            turns: tokio::sync::Mutex::new(()),
            waiting_chains: Arc::default(),
        }
    }

    /// Adds the subscriptions of this new account to the total that `other` counts in.
    fn counted_with(mut self, other: &Self) -> Arc<Self> {
        self.sublist.total = other.sublist.total.clone();
        Arc::new(self)
    }

    /// Whether a line that one of its clients has caused may be logged now. The budget is the
    /// account's, so that a new connection does not renew it.
    pub(crate) fn may_log(&self, hub: &Hub) -> bool {
        let charged = self.log_budget.charge(LOG_LINES_OF_ACCOUNT, hub.env.clock().now());
        if let Some(left_out @ 1..) = charged {
            hub.log.warn(format_args!(
                "Clients of account {:?} cause too many log lines, {left_out} were left out",
                self.name
            ));
        }
        charged.is_some()
    }

    /// A route or gateway that cannot keep up with what the server sends in this account. Requests
    /// for much output should wait for it.
    pub fn backlogged_link(&self) -> Option<Arc<Endpoint>> {
        self.backlog.get()
    }

    /// Whether that link is so far behind that publishers wait. The server then sends nothing for
    /// logins, which wait for no link.
    pub fn is_congested(&self) -> bool {
        self.backlogged_link().is_some_and(|link| link.is_congested())
    }

    /// The trace destination for messages that have only a `traceparent` header.
    pub fn trace(&self) -> Option<Arc<AccountTrace>> {
        self.trace.load_full()
    }

    /// Sets [`Account::trace`]; an empty destination disables it.
    pub fn set_trace(&self, trace: Option<&AccountTrace>) {
        let trace = trace.filter(|trace| !trace.dest.is_empty());
        self.trace.store(trace.cloned().map(Arc::new));
    }

    /// Registers the [`Keeper`] of messages from other accounts.
    pub fn set_keeper(&self, keeper: Weak<dyn Keeper>) {
        self.keeper.store(Some(Arc::new(keeper)));
    }

    /// The registered [`Keeper`], if it is still alive.
    pub(super) fn keeper(&self) -> Option<Arc<dyn Keeper>> {
        self.keeper.load().as_deref()?.upgrade()
    }

    /// Registers the account's [`Assets`].
    pub fn set_assets(&self, assets: Weak<dyn Assets>) {
        self.assets.store(Some(Arc::new(assets)));
        self.awaited_inboxes.announce_all();
    }

    /// Its streams and consumers, if it has JetStream on this server.
    pub(crate) fn assets(&self) -> Option<Arc<dyn Assets>> {
        self.assets.load().as_deref()?.upgrade()
    }

    /// See [`Assets::take_ack`].
    pub(super) fn takes_ack(&self, subject: &[u8]) -> bool {
        self.assets().is_some_and(|assets| assets.take_ack(subject))
    }

    /// Replaces the subject mappings and makes cached match results stale.
    pub fn set_mappings(&self, mappings: Mappings) {
        let mappings = (!mappings.entries.is_empty()).then(|| Arc::new(mappings));
        self.mappings.store(mappings);
        self.sublist.invalidate();
    }

    /// The subject mappings, if there are any.
    pub fn mappings(&self) -> Option<Arc<Mappings>> {
        self.mappings.load_full()
    }
}

/// The accounts of a server.
#[derive(Debug)]
pub struct Accounts {
    seed: Seed,
    by_name: Mutex<SortedMap<String, Arc<Account>>>,
    global: Arc<Account>,
    system: Option<Arc<Account>>,
    next_id: AtomicU64,
    announcers: Announcers,
}

/// The announcers of accounts' interest to other servers, if there are any.
#[derive(Clone, Debug, Default)]
pub struct Announcers {
    /// Announces to the servers of this cluster.
    pub routes: Option<Weak<dyn Announcer>>,
    /// Announces to other clusters. The clock is for [`ReturnPaths`].
    pub gateways: Option<(Weak<dyn Announcer>, Clock)>,
    /// Counts what both announce.
    pub size: Arc<InterestSize>,
}

impl Accounts {
    /// Creates the global account and, unless `system` is `None`, the system account of that name.
    pub fn new(seed: Seed, system: Option<&str>, announcers: Announcers) -> Self {
        let global = Arc::new(Account::new(0, GLOBAL_ACCOUNT, seed, false));
        let system = system.map(|name| Account::new(1, name, seed, true).counted_with(&global));
        let by_name = std::iter::once(&global)
            .chain(&system)
            .map(|account| (account.name.clone(), account.clone()))
            .collect();
        let by_name = Mutex::new(Rank::AccountRegistry, by_name);
        let accounts =
            Self { seed, by_name, global, system, next_id: AtomicU64::new(2), announcers };
        accounts.all().iter().for_each(|account| accounts.tell(account));
        accounts
    }

    fn tell(&self, account: &Arc<Account>) {
        let interest = |to, announcer: &Weak<dyn Announcer>| {
            Interest::new(self.seed, &account.name, to, Weak::new(), announcer.clone())
                .counted_in(self.announcers.size.clone())
        };
        if let Some(announcer) = &self.announcers.routes {
            account.sublist.follow(&Arc::new(interest(Kind::Route, announcer)));
        }
        if let Some((announcer, clock)) = &self.announcers.gateways {
            let interest = interest(Kind::Gateway, announcer);
            let interest = interest.noting(account.return_paths.clone(), clock.clone());
            account.sublist.follow(&Arc::new(interest));
            if let Some(announcer) = announcer.upgrade() {
                announcer.introduce(account);
            }
        }
    }

    /// The account of users that belong to no other account.
    pub fn global(&self) -> &Arc<Account> {
        &self.global
    }

    /// The system account.
    pub fn system(&self) -> Option<&Arc<Account>> {
        self.system.as_ref()
    }

    /// The account of that name.
    pub fn get(&self, name: &str) -> Option<Arc<Account>> {
        self.by_name.lock().get(name).cloned()
    }

    /// The account of that name; created if it does not exist.
    pub fn get_or_create(&self, name: &str) -> Arc<Account> {
        let mut accounts = self.by_name.lock();
        if let Some(account) = accounts.get(name) {
            return account.clone();
        }
        let id = self.next_id.fetch_add(1, Ordering::Relaxed) as u32;
        let account = Account::new(id, name, self.seed, false).counted_with(&self.global);
        self.tell(&account);
        accounts.insert(name.to_owned(), account.clone());
        account
    }

    /// The number of subscriptions in all accounts.
    pub fn subscriptions(&self) -> usize {
        self.global.sublist.total.load(Ordering::Relaxed)
    }

    /// The number of accounts with connections. The server itself is active in the system account.
    pub fn active(&self) -> usize {
        self.by_name.lock().values().filter(|it| it.is_connected() || it.is_system).count()
    }

    /// All accounts by name.
    pub fn all(&self) -> Vec<Arc<Account>> {
        self.by_name.lock().values().cloned().collect()
    }
}
