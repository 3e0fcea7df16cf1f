//! MQTT clients of both versions.
//!
//! ```text
//! connection/     the reader: what a client sends, packet by packet
//! delivery/       what a client gets
//! session/        sessions, and the state of an account
//! extras.rs       the properties of messages, as headers
//! will.rs         wills
//! shared.rs       shared subscriptions
//! subscribe_barrier.rs publishers that wait for a new subscription
//! leader_changes.rs writes that wait for a new leader
//! retained/       retained messages
//! consumers.rs    the consumers of sessions
//! streams.rs      the streams that hold all this
//! replicas.rs     how many replicas they have
//! importers.rs    copies for the accounts that import a message
//! user_streams.rs the user's own streams on the subjects of clients
//! from_nats.rs    messages of NATS clients with a QoS, and retained ones
//! api/            requests to JetStream
//! names.rs        stream, subject and header names shared with upstream
//! ```
//!
//! A connection is a [`Client`](crate::conn::Client) like any other: it has its identity, account, limits
//! and timers from there, and monitoring sees it there. Sessions, retained messages and messages
//! with QoS 1 and 2 are in streams, which this part of the server uses like a client of JetStream.
//!
//! Those streams may be on another server. `jetstream::common::policy` has what JetStream does
//! differently for them.
//!
//! A client's messages go through the same batches as any others. One with QoS 1 or 2 is delivered
//! live and then stored, and its ack waits for the stream's. The reader goes on when all messages
//! of a read are stored.
//!
//! No message falls between a subscription and its consumer or its retained messages: `subscribe_barrier.rs`
//! and `retained/backlog.rs` see to that.

mod api;
mod connection;
mod consumers;
mod delivery;
mod extras;
mod from_nats;
mod importers;
mod leader_changes;
mod names;
mod replicas;
mod retained;
mod session;
mod shared;
mod streams;
mod subscribe_barrier;
mod user_streams;
mod will;

pub use connection::{serve, serve_upgraded};

use crate::base::limits::TURN_TIME;
use crate::base::lock::{Mutex, Rank};
use crate::base::queue::Queue;
use crate::base::tasks;
use crate::base::{Clock, Mono};
use crate::broker::{Account, CloseReason, Endpoint, Hub};
use crate::conn::Context;
use crate::wire::connect::Connect;
use hashbrown::HashMap;
use session::table::Sessions;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;
use tokio::sync::{Notify, OnceCell};

/// The default of `max_ack_pending`.
const MAX_ACK_PENDING: u16 = 1024;
/// Most requests that one job has under way.
const AT_ONCE: usize = 64;
/// How long a shutdown waits for sessions to be stored.
const STOP_MAX: Duration = Duration::from_secs(2);
/// Time between two searches for accounts that use MQTT, and after one of them has not opened.
const SEARCH_PAUSES: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(30));

/// State shared by a server's MQTT clients.
#[derive(Debug)]
pub struct Mqtt {
    /// The server is in lame duck mode, or shuts down at its end.
    is_lame_duck: AtomicBool,
    /// The options of all clients without credentials.
    anonymous: OnceLock<Arc<Connect>>,
    /// Publishes the confirmations for NATS clients.
    endpoint: OnceLock<Arc<Endpoint>>,
    accounts: Mutex<HashMap<String, Arc<OfAccount>>>,
}

/// The MQTT state of an account.
#[derive(Debug)]
struct OfAccount {
    /// Its first client opens them, or [`Mqtt::open_accounts`].
    sessions: OnceCell<Arc<Sessions>>,
    from_nats: Queue<from_nats::Waiting>,
}

impl OfAccount {
    async fn sessions(
        &self,
        ctx: &Arc<Context>,
        account: &Arc<Account>,
    ) -> Result<Arc<Sessions>, String> {
        self.sessions.get_or_try_init(|| Sessions::open(ctx, account)).await.cloned()
    }
}

impl Mqtt {
    /// The state of a server without MQTT clients yet.
    pub fn start(ctx: &Context) -> Arc<Self> {
        let mqtt = Arc::new(Self {
            is_lame_duck: AtomicBool::new(false),
            anonymous: OnceLock::new(),
            endpoint: OnceLock::new(),
            accounts: Mutex::new(Rank::Leaf, HashMap::new()),
        });
        ctx.devices.get_or_init(|| Arc::<Self>::downgrade(&mqtt) as _);
        mqtt
    }

    /// From now on, clients that the server's end closes are told to use another one.
    pub fn redirect(&self) {
        self.is_lame_duck.store(true, Ordering::Relaxed);
    }

    fn redirects(&self) -> bool {
        self.is_lame_duck.load(Ordering::Relaxed)
    }

    fn of(&self, account: &Account) -> Arc<OfAccount> {
        let new = || Arc::new(OfAccount { sessions: OnceCell::new(), from_nats: Queue::new(1) });
        self.accounts.lock().entry_ref(&*account.name).or_insert_with(new).clone()
    }

    /// Opens the accounts whose streams are in this server's JetStream, without waiting for a client. Wills
    /// come due there, also those of other servers. Never returns.
    pub async fn open_accounts(self: Arc<Self>, ctx: Arc<Context>) {
        let is_open = |account: &Account| {
            self.accounts.lock().get(&*account.name).is_some_and(|it| it.sessions.initialized())
        };
        let mut pause = SEARCH_PAUSES.0;
        loop {
            ctx.hub.env.clock().sleep(pause).await;
            pause = SEARCH_PAUSES.0;
            for account in ctx.accounts.all() {
                if !is_open(&account)
                    && streams::are_in_own_jetstream(&ctx.hub, &account)
                    && let Err(problem) = self.of(&account).sessions(&ctx, &account).await
                {
                    ctx.hub.log.debug(format_args!("Unable to open MQTT sessions: {problem}"));
                    pause = SEARCH_PAUSES.1;
                }
            }
        }
    }

    fn opened(&self) -> Vec<Arc<Sessions>> {
        self.accounts.lock().values().filter_map(|of| of.sessions.get().cloned()).collect()
    }

    /// Closes the clients and stores what they have not acked. JetStream must still run.
    pub async fn stop(&self, ctx: &Context) {
        let accounts = self.opened();
        let stopping: Vec<_> = accounts.iter().map(|sessions| sessions.close_all()).collect();
        ctx.hub.env.clock().timeout(STOP_MAX, all(stopping)).await;
    }

    /// Closes the clients whose consumers were in memory, so that they subscribe again. Call it when
    /// JetStream has started anew, for one account or for all.
    pub fn jetstream_started(&self, account: Option<&str>) {
        let is_affected =
            |it: &Arc<Sessions>| account.is_none_or(|name| it.api.account.name == name);
        for sessions in self.opened().into_iter().filter(is_affected) {
            for session in sessions.in_memory() {
                let has_lost = session.lock().consumers.values().any(|config| config.mem_storage);
                if let Some(client) =
                    session.holder().filter(|_| has_lost && sessions.is_standalone)
                {
                    client.endpoint.close(CloseReason::Kicked);
                }
            }
        }
    }

    /// Applies a reload: updates `max_ack_pending` and rechecks the permissions of retained
    /// messages.
    pub async fn reload(&self, ctx: &Context) {
        let settings = ctx.settings.load_full();
        let max = max_ack_pending(&settings.options.mqtt);
        for sessions in self.opened() {
            sessions.set_max_inflight(max);
            sessions.review_retained(&settings.mqtt.authenticator).await;
        }
    }
}

fn max_ack_pending(options: &crate::config::mqtt::MqttOptions) -> u16 {
    if options.max_ack_pending == 0 { MAX_ACK_PENDING } else { options.max_ack_pending }
}

/// The time in milliseconds since 1970.
fn wall_ms(hub: &Hub) -> u64 {
    u64::try_from(hub.env.clock().wall_ns() / 1_000_000).unwrap_or(0)
}

/// Lets other tasks run during a long job. An `await` alone does not, if its answer is there.
struct Pace {
    clock: Clock,
    until: Mono,
}

impl Pace {
    fn new(clock: &Clock) -> Self {
        Self { clock: clock.clone(), until: clock.now().after(TURN_TIME) }
    }

    /// Yields if the turn is over.
    async fn keep(&mut self) {
        if self.clock.now() >= self.until {
            tasks::yield_now().await;
            self.until = self.clock.now().after(TURN_TIME);
        }
    }
}

/// Waits until `is_done`. Whoever may make that true wakes all waiters of `changed`.
async fn until(changed: &Notify, is_done: impl Fn() -> bool) {
    loop {
        let change = changed.notified();
        if is_done() {
            return;
        }
        change.await;
    }
}

/// Awaits all futures with bounded concurrency, and returns their results in order.
async fn all<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let (mut futures, mut results) = (futures.into_iter(), Vec::new());
    loop {
        let mut some: Vec<_> =
            futures.by_ref().take(AT_ONCE).map(|one| (Box::pin(one), None)).collect();
        if some.is_empty() {
            return results;
        }
        let done = pin!(std::future::poll_fn(|cx| {
            for (future, result) in some.iter_mut().filter(|(_, result)| result.is_none()) {
                if let Poll::Ready(value) = future.as_mut().poll(cx) {
                    *result = Some(value);
                }
            }
            if some.iter().all(|(_, result)| result.is_some()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        }));
        done.await;
        results.extend(some.into_iter().filter_map(|(_, result)| result));
    }
}
