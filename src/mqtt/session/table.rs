//! The sessions of an account, and their takeover by new connections.

use super::cache::Cached;
use super::expiry::Deadlines;
use super::orphans::Watch;
use super::{Session, Unusable, read_record, takeover};
use crate::auth::authenticator::Authenticator;
use crate::base::Mono;
use crate::base::json::Decoder;
use crate::base::lock::{Mutex, Rank};
use crate::base::tally::Tally;
use crate::base::text::parse_u64;
use crate::broker::batch::Publisher;
use crate::broker::{
    Account, Arrival, CloseReason, Hears, Keeper, Posts, Service, Subscription, service,
};
use crate::conn::context::Context;
use crate::model::api::errors;
use crate::model::short_hash;
use crate::mqtt::api::{Api, Get, OURS, is_reply_of, kind, unless};
use crate::mqtt::connection::ended::Ended;
use crate::mqtt::connection::publish::Message;
use crate::mqtt::consumers::DELETE;
use crate::mqtt::delivery::receiver::Receiver;
use crate::mqtt::extras::Extras;
use crate::mqtt::leader_changes::LeaderChanges;
use crate::mqtt::names::{MESSAGES, RETAINED, SESSIONS, published_qos, was_retained};
use crate::mqtt::retained::{Index, Retained};
use crate::mqtt::streams::{self, Wanted};
use crate::mqtt::subscribe_barrier::SubscribeBarrier;
use crate::mqtt::user_streams::{Place, UserStreams};
use crate::mqtt::{Pace, replicas, wall_ms};
use crate::wire::mqtt::Reason;
use crate::wire::mqtt::topic::{self, RESERVED};
use crate::wire::subject;
use hashbrown::{HashMap, HashSet};
use serde::Deserialize;
use std::borrow::Borrow;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

/// How long a client id is refused after a takeover, to slow down flapping.
const JAIL: Duration = Duration::from_secs(1);
/// Number of attempts to reserve a busy session, and the pause between them. They outlast a lost request.
const ATTEMPTS: (usize, Duration) = (600, Duration::from_millis(10));
const DEFAULT_API_TIMEOUT: Duration = Duration::from_secs(5);

/// The MQTT state of one account.
#[derive(Debug)]
pub(crate) struct Sessions {
    pub(crate) ctx: Arc<Context>,
    pub(crate) api: Api,
    pub(crate) retained: Index,
    pub(crate) subscribe_barrier: SubscribeBarrier,
    pub(crate) user_streams: UserStreams,
    /// What the outboxes of sessions without a client hold.
    pub(crate) absent: Arc<Tally>,
    /// The consumers that are being deleted in the background.
    pub(crate) discards: Arc<Tally>,
    /// The token of the domain in subjects of sessions, with its dot.
    pub(crate) domain: String,
    /// Whether the streams are certain to be in this process, so that no connection outlives them.
    pub(crate) is_standalone: bool,
    /// The prefix of the reply subjects of clients' requests.
    pub(crate) replies: String,
    listens: Once,
    pub(crate) deadlines: Deadlines,
    pub(crate) watch: Watch,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    /// By the hash of the client id, which is all that other servers announce.
    by_hash: HashSet<ByHash>,
    /// Those of them whose clients are away.
    cached: Cached,
    /// Client ids whose session is being changed.
    busy: HashSet<String>,
    /// Those that a new connection is claiming, with the last record that other servers have announced
    /// meanwhile.
    claims: HashMap<String, u64>,
    /// The time of each client id's latest takeover.
    replaced: HashMap<String, Mono>,
}

/// A session as its own key.
#[derive(Debug)]
struct ByHash(Arc<Session>);

impl Borrow<str> for ByHash {
    fn borrow(&self) -> &str {
        &self.0.hash
    }
}

impl Hash for ByHash {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash.hash(state);
    }
}

impl PartialEq for ByHash {
    fn eq(&self, other: &Self) -> bool {
        self.0.hash == other.0.hash
    }
}

impl Eq for ByHash {}

/// Ids of the service's subscriptions.
const ANSWERS: &[u8] = b"1";
const STORED_SESSIONS: &[u8] = b"2";
const RETAINED_MESSAGES: &[u8] = b"3";
const REPLIES: &[u8] = b"4";
const TAKEOVERS: &[u8] = b"5";

impl Sessions {
    /// Opens MQTT in an account, whose streams are created if necessary.
    ///
    /// # Errors
    /// If JetStream refuses, or does not answer.
    pub(crate) async fn open(
        ctx: &Arc<Context>,
        account: &Arc<Account>,
    ) -> Result<Arc<Self>, String> {
        let options = ctx.settings.load().options.clone();
        let (mqtt, jetstream) = (&options.mqtt, &options.jetstream);
        let of_account = jetstream.account_default_domain.get(&account.name);
        let named = of_account.filter(|domain| !domain.is_empty()).or(match &*mqtt.js_domain {
            "" => None,
            _ => Some(&mqtt.js_domain),
        });
        let domain = named.or(of_account);
        let token = match domain.unwrap_or(&jetstream.domain).as_str() {
            "" => String::new(),
            domain => format!("{domain}."),
        };
        let is_standalone = domain.is_none()
            && [options.cluster.port, options.gateway.port, options.leafnode.port] == [0; 3]
            && options.leafnode.remotes.is_empty();
        let place = if !jetstream.enabled || named.is_some_and(|named| *named != jetstream.domain) {
            Place::Elsewhere
        } else if options.cluster.port == 0 && !jetstream.will_extend() {
            Place::Here
        } else {
            Place::Cluster
        };
        let name = &account.name;
        let of_domain = domain.map(|domain| format!(" in domain {domain:?}")).unwrap_or_default();
        let server = short_hash(&ctx.info.load().server_name);
        let timeout = match mqtt.js_api_timeout {
            Duration::ZERO => DEFAULT_API_TIMEOUT,
            timeout => timeout,
        };
        let new = Arc::new_cyclic(|me: &Weak<Self>| {
            let service: Weak<dyn Service> = me.clone();
            let endpoint = service::endpoint(&ctx.hub, service);
            let domain = domain.map_or("", String::as_str);
            let leader_changes = LeaderChanges::new(token.clone());
            let api =
                Api::new(&ctx.hub, account, endpoint, server, domain, leader_changes, timeout);
            Self {
                ctx: ctx.clone(),
                retained: Index::new(&api),
                replies: format!("_INBOX.{}.", api.unique()),
                subscribe_barrier: SubscribeBarrier::new(),
                user_streams: UserStreams::new(place),
                absent: Arc::default(),
                discards: Arc::default(),
                listens: Once::new(),
                deadlines: Deadlines::new(),
                watch: Watch::new(),
                api,
                domain: token,
                is_standalone,
                table: Mutex::new(Rank::Leaf, Table::default()),
            }
        });
        let replicas = replicas::of_new_streams(&new.api, &options, place).await;
        new.api.info(format_args!(
            "Creating MQTT streams/consumers with replicas {} for account {name:?}{of_domain}",
            replicas.end()
        ));
        let keeper: Weak<dyn Keeper> = Arc::<Self>::downgrade(&new) as _;
        account.set_keeper(keeper);
        let insists = mqtt.stream_replicas != 0;
        let own = Some(&jetstream.domain).filter(|_| jetstream.enabled && domain.is_none());
        let home = named.or(own).map(String::as_str);
        // Streams that are there may be electing a leader. Without any, a silent JetStream fails sooner.
        if !is_standalone && streams::are_in_own_jetstream(&ctx.hub, account) {
            new.api.leader_changes.expect();
        }
        let opened = new.start(&Wanted { replicas, insists, domain: &new.domain, home }).await;
        opened.inspect_err(|_| new.stop())?;
        if !is_standalone {
            new.api.leader_changes.expect();
        }
        if place == Place::Cluster && !insists {
            let own = new.clone();
            new.spawn(async move { replicas::follow_cluster(&own.api).await });
        }
        let sweeper = new.clone();
        new.spawn(async move { sweeper.retained.sweep_markers(&sweeper.api).await });
        let (keeper, watcher) = (new.clone(), new.clone());
        new.spawn(async move { keeper.keep_deadlines().await });
        new.spawn(async move { watcher.watch_servers().await });
        Ok(new)
    }

    /// Runs a task of the account, within its allowance for long steps.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.ctx.tasks.spawn_abortable(self.api.account.long_steps.clone().admit(Box::pin(task)));
    }

    async fn start(&self, wanted: &Wanted<'_>) -> Result<(), String> {
        let api = &self.api;
        let answers = format!("{}>", api.inbox());
        let sessions = format!("{RESERVED}JSA.*.SP.*.*");
        self.listen(&answers, ANSWERS);
        self.listen(&sessions, STORED_SESSIONS);
        self.listen(&takeover::subject(&api.server), TAKEOVERS);
        self.listen(&self.retained.inbox, RETAINED_MESSAGES);
        if streams::open(api, wanted).await? {
            self.watch.search_again();
        }
        self.retained.start(api).await.map_err(|e| {
            let account = &api.account.name;
            format!("create retained messages consumer for account {account:?}: {e}")
        })?;
        // If this takes longer, clients may miss retained messages, as they may with upstream.
        let clock = api.hub.env.clock();
        clock.timeout(DEFAULT_API_TIMEOUT, self.retained.completed()).await;
        Ok(())
    }

    fn listen(&self, subject: &str, id: &[u8]) {
        let api = &self.api;
        let sub =
            Arc::new(Subscription::new(Arc::downgrade(&api.endpoint), subject.as_bytes(), b"", id));
        // Cannot fail: the ids differ and the subjects are valid.
        let _ = api.endpoint.add_sub(api.hub.seed, &sub);
        let _ = api.account.sublist.insert(sub);
    }

    /// Subscribes to the answers for clients of MQTT 5, if that is not done yet.
    pub(crate) fn listen_for_replies(&self) {
        self.listens.call_once(|| self.listen(&format!("{}*.*", self.replies), REPLIES));
    }

    /// A subject in the stream of sessions.
    pub(crate) fn subject(&self, rest: &str) -> String {
        format!("{}{}{rest}", SESSIONS.1, self.domain)
    }

    fn stop(&self) {
        let subs = self.api.endpoint.take_subs(true);
        subs.iter().for_each(|sub| sub.close());
        self.api.account.sublist.remove_batch(&subs);
    }

    /// Reserves a client id for a new connection, waiting briefly if its session is busy.
    pub(crate) async fn reserve(self: &Arc<Self>, id: &str) -> Result<Reserved, Ended> {
        let clock = self.ctx.hub.env.clock();
        for _ in 0..ATTEMPTS.0 {
            let flaps = {
                let mut table = self.table.lock();
                let flaps = table.replaced.get(id).is_some_and(|at| clock.now().since(*at) <= JAIL);
                if !flaps {
                    table.replaced.remove(id);
                    if table.busy.insert(id.to_owned()) {
                        return Ok(Reserved { sessions: self.clone(), id: id.to_owned() });
                    }
                }
                flaps
            };
            if flaps {
                // Two clients share this id. Delay, or they would evict each other in a tight loop.
                clock.sleep(JAIL).await;
                return Err(CloseReason::DuplicateClientId.into());
            }
            clock.sleep(ATTEMPTS.1).await;
        }
        let problem = format!(
            "unable to connect: other session with client ID {id:?} is in the process of connecting"
        );
        Err(Ended::because(Reason::BUSY, problem))
    }

    /// Reserves a client id, unless its session is busy.
    pub(crate) fn try_reserve(self: &Arc<Self>, id: &str) -> Option<Reserved> {
        let is_free = self.table.lock().busy.insert(id.to_owned());
        is_free.then(|| Reserved { sessions: self.clone(), id: id.to_owned() })
    }

    /// Reserves the session of a connected client.
    ///
    /// # Errors
    /// If another client is taking it over or has done so.
    pub(crate) fn reserve_own(
        self: &Arc<Self>,
        session: &Session,
        client: &Arc<Receiver>,
    ) -> Result<Reserved, Ended> {
        self.try_reserve(&session.id).filter(|_| session.is_held_by(client)).ok_or_else(|| {
            let text = format!("another session is in use with client ID {:?}", session.id);
            Ended::because(Reason::TAKEN_OVER, text)
        })
    }

    /// The session of a client id: the one in memory or the one in the stream.
    pub(crate) async fn find(&self, id: &str) -> Result<Option<Arc<Session>>, Unusable> {
        let hash = short_hash(id);
        if let Some(known) = self.by_hash(&hash) {
            return if *known.id == *id { Ok(Some(known)) } else { Err(Unusable::Collision) };
        }
        let subject = self.subject(&hash);
        let last = Get { last_by_subj: &subject, ..Get::default() };
        let stored = unless(self.api.get(SESSIONS.0, last).await, &errors::NO_MESSAGE_FOUND)
            .map_err(|e| Unusable::Record(format!("loading session record: {e}")))?;
        let Some(stored) = stored else { return Ok(None) };
        let record = read_record(stored.seq, &stored.data)?;
        if record.id != id {
            return Err(Unusable::Collision);
        }
        let (is_own, origin) = (record.origin == self.api.server, record.origin.as_str().into());
        let session = Session::restore(stored.seq, record);
        session.lock().foreign = (!is_own).then_some(origin);
        if is_own {
            // Its connection ended with this server's last run.
            session.lock().left_ms.get_or_insert_with(|| wall_ms(&self.api.hub));
        }
        Ok(Some(Arc::new(session)))
    }

    pub(crate) fn by_hash(&self, hash: &str) -> Option<Arc<Session>> {
        self.table.lock().by_hash.get(hash).map(|known| known.0.clone())
    }

    /// Whether this server holds the session.
    pub(crate) fn has(&self, session: &Arc<Session>) -> bool {
        self.by_hash(&session.hash).is_some_and(|known| Arc::ptr_eq(&known, session))
    }

    pub(crate) fn add(&self, session: &Arc<Session>) {
        let mut table = self.table.lock();
        table.cached.release(&session.hash);
        table.by_hash.replace(ByHash(session.clone()));
    }

    pub(crate) fn remove(&self, session: &Session) {
        {
            let mut table = self.table.lock();
            table.cached.release(&session.hash);
            table.by_hash.remove(&*session.hash);
        }
        self.deadlines.clear(&session.hash);
    }

    /// Charges a session whose client is away, if it fits.
    pub(super) fn has_room_for(&self, session: &Session, has_deadline: bool) -> bool {
        let (size, is_needed) = {
            let state = session.lock();
            (session.id.len() + state.cached_size(), has_deadline || !state.outbox.is_blank())
        };
        let mut table = self.table.lock();
        !table.by_hash.contains(&*session.hash)
            || table.cached.admit(&session.hash, size, is_needed)
    }

    /// Forgets a session whose record may differ from the memory, and may still be this server's.
    pub(crate) fn abandon(&self, session: &Session) {
        self.remove(session);
        self.watch.search_again();
        if session.is_volatile(self) {
            // The record may not name these.
            let all = std::mem::take(&mut session.lock().consumers);
            for config in all.values().filter(|config| config.mem_storage) {
                self.api.request_only(DELETE, &[MESSAGES.0, &config.durable_name], &());
            }
        }
    }

    /// Notes that a client lost its session to another one.
    pub(crate) fn replaced(&self, id: &str) {
        let now = self.ctx.hub.env.clock().now();
        let mut table = self.table.lock();
        table.replaced.retain(|_, at| now.since(*at) <= JAIL);
        table.replaced.insert(id.to_owned(), now);
    }

    /// Clears the takeover record of a client id after a disconnect.
    pub(crate) fn left(&self, id: &str) {
        self.table.lock().replaced.remove(id);
    }

    /// Tells other servers again that this one has written a record at `seq` or later.
    pub(crate) fn announce(&self, hash: &str, seq: u64) {
        let subject = format!("{}SP.{hash}.{OURS}", self.api.inbox());
        let domain = self.domain.trim_end_matches('.');
        let ack = serde_json::json!({ "stream": SESSIONS.0, "seq": seq, "domain": domain });
        self.api.publish(&subject, b"", ack.to_string().as_bytes());
    }

    /// Handles the answers of JetStream and of other servers.
    fn answered(&self, arrivals: &[Arrival<'_>], posts: &mut Posts) {
        for arrival in self.api.answered(arrivals, posts) {
            if is_reply_of(kind::PUBLISH, arrival.to) {
                self.user_streams.answered(arrival);
            } else {
                self.api.pong(arrival, posts);
            }
        }
    }

    /// Hands a NATS service's answer to the client that has asked. Its subject ends with the hash
    /// of the session and the number of the request.
    fn replied(&self, arrival: &Arrival<'_>, posts: &mut Posts) -> Option<()> {
        // Neither a status, such as "no responders", nor a consumer's delivery is an answer.
        if arrival.headers.starts_with(b"NATS/1.0 ") && arrival.payload.is_empty()
            || arrival.reply.starts_with(b"$JS.ACK.")
        {
            return None;
        }
        let hash = std::str::from_utf8(subject::token_at(arrival.to, 3)).ok()?;
        let number = parse_u64(subject::token_at(arrival.to, 4))?;
        self.by_hash(hash)?.holder()?.deliver(posts, |delivery| delivery.answer(number, arrival))?
    }

    /// Closes the local client of a session that another server has just stored.
    fn taken_elsewhere(&self, arrival: &Arrival<'_>) {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Stored {
            stream: String,
            seq: u64,
            domain: String,
        }
        // `$MQTT.JSA.<server>.SP.<hash>.<unique>`
        let (server, hash) = (subject::token_at(arrival.to, 3), subject::token_at(arrival.to, 5));
        if server == self.api.server.as_bytes() {
            return;
        }
        let Ok(stored) = Decoder::default().decode::<Stored>(arrival.payload) else { return };
        if stored.stream != SESSIONS.0 || stored.domain != self.domain.trim_end_matches('.') {
            return;
        }
        let is_ours = subject::token_at(arrival.to, 6).starts_with(OURS.as_bytes());
        if is_ours {
            self.watch.note_write(&String::from_utf8_lossy(server));
        }
        let Some(session) = self.by_hash(&String::from_utf8_lossy(hash)) else { return };
        if let Some(announced) = self.table.lock().claims.get_mut(&*session.id) {
            *announced = stored.seq.max(*announced);
            return;
        }
        {
            // Upstream's server drops the stored will, so the connection has to publish its own.
            let mut state = session.lock();
            if !is_ours && stored.seq >= state.record {
                state.will = None;
            }
        }
        self.yield_to(&session, stored.seq);
    }

    /// Lets go of a session, unless its record is newer than that of another server at `seq`.
    fn yield_to(&self, session: &Session, seq: u64) {
        let holder = {
            let mut state = session.lock();
            if seq < state.record {
                return;
            }
            std::mem::take(&mut state.holder).upgrade()
        };
        self.remove(session);
        if let Some(client) = holder {
            self.close_for_remote(session, &client);
        }
    }

    /// Removes retained messages whose publisher may not publish them any more.
    pub(crate) async fn review_retained(&self, users: &Authenticator) {
        let mut pace = Pace::new(self.api.hub.env.clock());
        for (subject, source) in self.retained.sources() {
            if !users.may_publish(&source, &subject)
                && let Some(topic) = topic::from_subject(&subject)
            {
                let extras = &Extras::default();
                let message =
                    Message { subject: &subject, qos: 0, retain: true, payload: b"", extras };
                let marker = Retained::of(&message, &self.api.server, &source);
                let to = format!("{}{}", RETAINED.1, String::from_utf8_lossy(&subject));
                self.api.publish(&to, &marker.headers(&topic), b"");
            }
            pace.keep().await;
        }
    }

    pub(crate) fn in_memory(&self) -> Vec<Arc<Session>> {
        self.table.lock().by_hash.iter().map(|known| known.0.clone()).collect()
    }

    /// Applies `max_ack_pending` to all clients.
    pub(crate) fn set_max_inflight(&self, max: u16) {
        for client in self.in_memory().iter().filter_map(|session| session.holder()) {
            client.set_max_inflight(max);
        }
    }
}

impl Service for Sessions {
    fn hears(&self) -> Hears {
        Hears::Deliveries
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        for arrivals in arrivals.chunk_by(|one, next| Arc::ptr_eq(one.sub, next.sub)) {
            match arrivals[0].sub.sid() {
                ANSWERS => self.answered(arrivals, posts),
                // An imported notice is about the exporter's session with the same client id.
                STORED_SESSIONS | TAKEOVERS if by.scope.account.id != self.api.account.id => {}
                TAKEOVERS => {
                    for arrival in arrivals {
                        self.give_way(arrival, posts);
                    }
                }
                STORED_SESSIONS => {
                    arrivals.iter().for_each(|arrival| self.taken_elsewhere(arrival))
                }
                REPLIES => {
                    for arrival in arrivals {
                        self.user_streams.answered(arrival);
                        self.replied(arrival, posts);
                    }
                }
                _ => self.retained.update(arrivals, &self.api),
            }
        }
    }
}

/// Stores QoS 1 and 2 messages from other accounts for this account's consumers.
impl Keeper for Sessions {
    fn keep(&self, subject: &[u8], headers: &[u8], payload: &[u8], posts: &mut Posts) {
        if let Some(qos @ 1..) = published_qos(headers) {
            let (retain, extras) = (was_retained(headers), &Extras::imported(headers));
            let headers = Message { subject, qos, retain, payload, extras }.headers();
            let subject = [MESSAGES.1.as_bytes(), subject].concat();
            // The stream would obey the other account's headers, such as `Nats-Msg-Id`.
            self.api.post_message(posts, &subject, &headers, payload);
        }
    }
}

/// A guard that grants exclusive access to a session.
pub(crate) struct Reserved {
    sessions: Arc<Sessions>,
    id: String,
}

impl Reserved {
    /// Holds back the announcements of other servers. Only the sequence that the new connection's
    /// record gets will tell whether they came before it or after it.
    pub(crate) fn begin_claim(&self) {
        self.sessions.table.lock().claims.entry(self.id.clone()).or_default();
    }

    /// Judges those announcements, now that the record is written.
    pub(crate) fn end_claim(&self, session: &Session) {
        let announced = self.sessions.table.lock().claims.remove(&self.id);
        self.sessions.yield_to(session, announced.unwrap_or(0));
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        let mut table = self.sessions.table.lock();
        table.busy.remove(&self.id);
        table.claims.remove(&self.id);
    }
}
