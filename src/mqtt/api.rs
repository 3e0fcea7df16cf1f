//! The JetStream API client through which MQTT persists all its state.

pub(super) use super::api_error::{ApiError, unless};
use super::delivery::receiver::{Kept, Receiver};
use super::hand_over::{HandOvers, Unanswered};
use super::names::{MESSAGES, RETAINED, is_name};
use super::retained::Storing;
use super::session::takeover::TAKEOVER_MAX;
use crate::base::json;
use crate::base::lock::{Mutex, Rank};
use crate::base::long_step;
use crate::base::text::{go_duration, parse_u64};
use crate::broker::{Account, Arrival, CloseReason, Endpoint, Hub, Post, Posts, service};
use crate::wire::headers;
use crate::wire::json::Decoder;
use crate::wire::mqtt::topic::RESERVED;
use crate::wire::mqtt::{Ack, Reason, Version, domain, kind as packet};
use data_encoding::BASE64;
use hashbrown::HashMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// More requests at once would only wait in JetStream's queue, which is bounded.
const REQUESTS_MAX: usize = 256;

/// A server creates one consumer at a time, with a sync. More requests would time out on a slow disk.
const CREATIONS_MAX: usize = 32;

/// How long a get or deletion is repeated that meets an election, and the pause before that.
const REPEATS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_millis(50));

/// Writes to streams with replicas wait for so many timeouts, since a leader that dies silently takes
/// about one to be replaced. They look for a new leader at this interval.
const FAILOVER: (u32, Duration) = (3, Duration::from_millis(50));

/// Begins the last token of reply subjects. Those of upstream's servers have no hyphen.
pub(super) const OURS: &str = "rs-";

/// The kinds of requests. Their names are a token of the reply subject, where other servers see
/// them.
#[allow(missing_docs)]
pub(super) mod kind {
    pub(in super::super) const CREATE_STREAM: &str = "SC";
    pub(in super::super) const UPDATE_STREAM: &str = "SU";
    pub(in super::super) const STREAM_INFO: &str = "SL";
    pub(in super::super) const DELETE_STREAM: &str = "SD";
    pub(in super::super) const STREAM_NAMES: &str = "SN";
    pub(in super::super) const CREATE_CONSUMER: &str = "CC";
    pub(in super::super) const DELETE_CONSUMER: &str = "CD";
    pub(in super::super) const CONSUMER_INFO: &str = "CI";
    pub(in super::super) const PING: &str = "PI";
    pub(in super::super) const TAKE_OVER: &str = "TO";
    pub(in super::super) const STORE: &str = "MS";
    pub(in super::super) const GET: &str = "ML";
    pub(in super::super) const DELETE: &str = "MD";
    pub(in super::super) const STORE_SESSION: &str = "SP";
    /// Any request whose response is ignored.
    pub(in super::super) const UNREAD: &str = "NR";
}

/// Whether `subject` is a server's for requests of this kind. A server answers on no subject that a
/// client may have chosen.
pub(super) fn is_reply_of(kind: &str, subject: &[u8]) -> bool {
    subject.starts_with(b"$MQTT.JSA.")
        && crate::wire::subject::token_at(subject, 4) == kind.as_bytes()
}

/// The JetStream API client of one account.
#[derive(Debug)]
pub(super) struct Api {
    pub(super) hub: Arc<Hub>,
    pub(super) account: Arc<Account>,
    /// Publishes the requests and gets the answers.
    pub(super) endpoint: Arc<Endpoint>,
    /// This server's id in reply subjects and stored records.
    pub(super) server: String,
    /// `$JS.API.`, or with the domain that the requests go to.
    prefix: String,
    /// The domain of the streams, once it is certain. Reply subjects then name it.
    pub(super) home: OnceLock<String>,
    timeout: Duration,
    /// The random prefix of a reply subject's last token, so that clients cannot forge answers.
    secret: String,
    next: AtomicU64,
    /// Pending requests, by the number that ends their reply subject.
    waiting: Mutex<HashMap<u64, Waiting>>,
    permits: Semaphore,
    /// Those for writes, so that a CONNECT which has begun to write does not wait behind new ones.
    writes: Semaphore,
    /// Further permits, for requests that create a consumer.
    pub(super) creations: Semaphore,
    pub(super) hand_overs: HandOvers,
}

/// The recipient of an answer.
#[derive(Debug)]
enum Waiting {
    Request(oneshot::Sender<Vec<u8>>),
    Stored(Stored),
}

/// A client's message that awaits the stream's ack, and the step that follows.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) client: Arc<Receiver>,
    pub(super) then: Then,
}

/// The step that follows once a message is stored.
#[derive(Debug)]
pub(super) enum Then {
    Nothing,
    /// Send this PUBACK to the client.
    Answer(Ack),
    /// The message is an unreleased one with this identifier. Send its PUBREC.
    Receive(u16),
    /// Publish an ack to this subject.
    Acknowledge(Box<[u8]>),
    /// The message is a retained one. A failure is logged, and told in the PUBACK with this
    /// identifier, unless that is 0.
    Retained(Storing, u16),
}

/// Consecutive stored messages of one client, whose answers leave in one write.
#[derive(Default)]
struct Settled {
    client: Option<Arc<Receiver>>,
    count: u32,
    answers: Vec<Ack>,
    kept: Vec<(u16, Kept)>,
}

impl Settled {
    fn flush(&mut self) {
        let Self { client, count, answers, kept } = std::mem::take(self);
        if let Some(client) = client {
            client.paid(count, &answers, &kept);
        }
    }
}

/// A stored message as the API describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Message {
    pub(super) subject: String,
    pub(super) seq: u64,
    #[serde(deserialize_with = "base64")]
    pub(super) hdrs: Vec<u8>,
    #[serde(deserialize_with = "base64")]
    pub(super) data: Vec<u8>,
}

/// What `STREAM.INFO` says of a stream's content.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct StreamState {
    pub(super) messages: u64,
    pub(super) last_seq: u64,
}

fn base64<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    let text = String::deserialize(from)?;
    BASE64.decode(text.as_bytes()).map_err(serde::de::Error::custom)
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Failure {
    error: Option<Problem>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Problem {
    err_code: u32,
    description: String,
}

/// The body of a `STREAM.MSG.GET` request.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Get<'a> {
    #[serde(skip_serializing_if = "json::is_zero")]
    pub(super) seq: u64,
    #[serde(skip_serializing_if = "json::is_zero")]
    pub(super) last_by_subj: &'a str,
    #[serde(skip_serializing_if = "json::is_zero")]
    pub(super) next_by_subj: &'a str,
    /// Whether a leader may answer without a quorum, although it may have been replaced unawares.
    #[serde(skip)]
    pub(super) may_be_stale: bool,
}

impl Api {
    pub(super) fn new(
        hub: &Arc<Hub>,
        account: &Arc<Account>,
        endpoint: Arc<Endpoint>,
        server: String,
        domain: &str,
        timeout: Duration,
    ) -> Self {
        let prefix = match domain {
            "" => "$JS.API.".to_owned(),
            domain => format!("$JS.{domain}.API."),
        };
        Self {
            hub: hub.clone(),
            account: account.clone(),
            endpoint,
            server,
            prefix,
            home: OnceLock::new(),
            timeout,
            secret: format!("{OURS}{}", hub.rng().letters(12)),
            next: AtomicU64::new(0),
            waiting: Mutex::new(Rank::Leaf, HashMap::new()),
            permits: Semaphore::new(REQUESTS_MAX),
            writes: Semaphore::new(REQUESTS_MAX),
            creations: Semaphore::new(CREATIONS_MAX),
            hand_overs: HandOvers::default(),
        }
    }

    /// Logs a notice within the account's budget.
    pub(super) fn info(&self, line: fmt::Arguments<'_>) {
        if self.account.may_log(&self.hub) {
            self.hub.log.info(line);
        }
    }

    /// Logs a warning within the account's budget.
    pub(super) fn warn(&self, line: fmt::Arguments<'_>) {
        if self.account.may_log(&self.hub) {
            self.hub.log.warn(line);
        }
    }

    /// Logs an error within the account's budget.
    pub(super) fn error(&self, line: fmt::Arguments<'_>) {
        if self.account.may_log(&self.hub) {
            self.hub.log.error(line);
        }
    }

    /// The prefix of all reply subjects.
    pub(super) fn inbox(&self) -> String {
        format!("{RESERVED}JSA.{}.", self.server)
    }

    /// A random, unique name.
    pub(super) fn unique(&self) -> String {
        self.hub.rng().letters(22)
    }

    /// A new reply subject and its number. `about` is a further token that other servers read.
    fn reply(&self, kind: &str, about: &str) -> (SmallVec<[u8; 64]>, u64) {
        let (number, mut digits) = (self.next.fetch_add(1, Ordering::Relaxed), itoa::Buffer::new());
        let (dot, digits) = (if about.is_empty() { "" } else { "." }, digits.format(number));
        let mut reply = SmallVec::new();
        for part in
            [RESERVED, "JSA.", &self.server, ".", kind, ".", about, dot, &self.secret, digits]
        {
            reply.extend_from_slice(part.as_bytes());
        }
        if let Some(home) = self.home.get() {
            domain::mark(&mut reply, home);
        }
        (reply, number)
    }

    /// The number that ends one of this server's reply subjects.
    fn number(&self, reply: &[u8]) -> Option<u64> {
        parse_u64(domain::split(reply).0.strip_prefix(self.secret.as_bytes())?)
    }

    /// Takes out the entry that waits for an answer to `reply`.
    fn claim(&self, reply: &[u8]) -> Option<Waiting> {
        let number = self.number(reply)?;
        self.waiting.lock().remove(&number)
    }

    /// Publishes a message for the account, and does not wait for anything.
    pub(super) fn publish(&self, subject: &str, headers: &[u8], payload: &[u8]) {
        service::publish(&self.hub, &self.endpoint, |posts| {
            posts.post(&self.post(subject.as_bytes(), b"", headers, payload));
        });
    }

    fn post<'a>(
        &'a self,
        to: &'a [u8],
        reply: &'a [u8],
        headers: &'a [u8],
        payload: &'a [u8],
    ) -> Post<'a> {
        Post { account: &self.account, to, subject: to, reply, headers, payload }
    }

    /// Posts an ack to `subject`, unless it is empty.
    pub(super) fn acknowledge(&self, posts: &mut Posts, subject: &[u8]) {
        if !subject.is_empty() {
            posts.post(&self.post(subject, b"", b"", b""));
        }
    }

    /// Posts a NAK to `subject`, so that the consumer delivers that message again.
    pub(super) fn reject(&self, posts: &mut Posts, subject: &[u8]) {
        posts.post(&self.post(subject, b"", b"", b"-NAK"));
    }

    /// Posts a pull request for a consumer of messages.
    pub(super) fn pull(&self, posts: &mut Posts, consumer: &str, inbox: &str, request: &str) {
        if let Ok(to) = self.subject("CONSUMER.MSG.NEXT", &[MESSAGES.0, consumer]) {
            posts.post(&self.post(to.as_bytes(), inbox.as_bytes(), b"", request.as_bytes()));
        }
    }

    /// Publishes what was posted outside of a batch.
    pub(super) fn send(&self, posts: Posts) {
        if !posts.is_empty() {
            service::publish(&self.hub, &self.endpoint, |all| all.append(posts));
        }
    }

    /// Whether another server serves MQTT in this account. Upstream's servers do not answer.
    pub(super) async fn ping(&self, server: &str) -> bool {
        let subject = format!("{RESERVED}JSA.{server}.{}", kind::PING);
        self.ask(kind::PING, "", &subject, b"", b"").await.is_ok()
    }

    /// Asks the server at `subject` to end a connection. Without an answer, the new one goes on.
    pub(super) async fn take_over(&self, subject: &str, which: &str) {
        let _ = self.ask(kind::TAKE_OVER, "", subject, b"", which.as_bytes()).await;
    }

    /// Posts an empty answer to another server.
    pub(super) fn answer(&self, posts: &mut Posts, reply: &[u8]) {
        posts.post_unmapped(&self.post(reply, b"", b"", b""));
    }

    /// Answers a [ping](Self::ping).
    fn pong(&self, arrival: &Arrival<'_>, posts: &mut Posts) {
        if is_reply_of(kind::PING, arrival.reply) && is_reply_of(kind::PING, arrival.to) {
            self.answer(posts, arrival.reply);
        }
    }

    /// Posts a client's message to a stream. The client's reader waits for the stream's ack.
    pub(super) fn store(
        &self,
        posts: &mut Posts,
        subject: &[u8],
        headers: &[u8],
        payload: &[u8],
        stored: Stored,
    ) {
        stored.client.expect_ack();
        let (reply, number) = self.reply(kind::STORE, "");
        posts.post(&self.post(subject, &reply, headers, payload));
        self.waiting.lock().insert(number, Waiting::Stored(stored));
    }

    /// Drops a client's pending stores.
    pub(super) fn forget(&self, client: &Arc<Receiver>) {
        if client.is_settled() {
            return;
        }
        let of_client = |waiting: &Waiting| {
            long_step::count(1);
            matches!(waiting, Waiting::Stored(stored) if Arc::ptr_eq(&stored.client, client))
        };
        let forgotten: Vec<_> =
            self.waiting.lock().extract_if(|_, waiting| of_client(waiting)).collect();
        client.paid(forgotten.len() as u32, &[], &[]);
    }

    /// Handles API responses and the acks of stored messages.
    pub(super) fn answered(&self, arrivals: &[Arrival<'_>], posts: &mut Posts) {
        let mut settled = Settled::default();
        for arrival in arrivals {
            match self.claim(arrival.to) {
                // The client may have left.
                Some(Waiting::Request(sender)) => drop(sender.send(arrival.payload.to_vec())),
                Some(Waiting::Stored(stored)) => {
                    self.stored(stored, arrival.payload, &mut settled, posts)
                }
                None => self.pong(arrival, posts),
            }
        }
        settled.flush();
    }

    fn stored(&self, stored: Stored, answer: &[u8], settled: &mut Settled, posts: &mut Posts) {
        let Stored { client, then } = stored;
        let outcome = sequence(answer);
        let kept = match &outcome {
            Ok(seq) => Kept::At(*seq),
            Err(e) if e.is_repeated() => Kept::Before,
            Err(_) => Kept::Not,
        };
        if let (Kept::At(seq), Then::Retained(storing, _)) = (kept, &then) {
            storing.stored_at(seq);
        }
        let failure = outcome.err().filter(|_| kept == Kept::Not);
        if failure.as_ref().is_some_and(ApiError::is_temporary) {
            client.note_outage();
        }
        if failure.is_some()
            || settled.client.as_ref().is_some_and(|last| !Arc::ptr_eq(last, &client))
        {
            settled.flush();
        }
        let mut reason = Reason::SUCCESS;
        match (&failure, &then) {
            (None, _) => {}
            (Some(e), Then::Retained(storing, identifier)) => {
                client.log_error(
                    &self.account,
                    &format!(
                        "unable to store retained message for account {:?}, subject {:?}: {e}",
                        self.account.name, storing.subject
                    ),
                );
                client.refuse_withheld(*identifier);
            }
            (Some(e), Then::Answer(_) | Then::Receive(_))
                if client.peer().version == Version::V5 =>
            {
                client.log_error(&self.account, &format!("unable to store message: {e}"));
                reason = Reason::QUOTA;
            }
            (Some(e), _) => client.fail(&self.account, &e.to_string()),
        }
        // After a failure that closes the client, an ack would overtake the missing one.
        let is_open = client.endpoint.closing() != Some(CloseReason::ProtocolViolation);
        match then {
            Then::Answer(_) | Then::Receive(_) if !is_open => {}
            _ if failure.is_some() && !reason.is_error() => {}
            Then::Nothing | Then::Retained(..) => {}
            Then::Answer(ack) => settled.answers.push(ack.because(reason)),
            Then::Receive(identifier) => {
                if kept == Kept::Before {
                    // The reader may have to replace the earlier message before the PUBREC.
                    client.withhold();
                }
                settled.kept.push((identifier, kept));
                settled.answers.push(Ack::new(packet::PUBREC, identifier).because(reason));
            }
            Then::Acknowledge(subject) => self.acknowledge(posts, &subject),
        }
        settled.client = Some(client);
        settled.count += 1;
    }

    /// Sends a request and waits for its answer.
    async fn ask(
        &self,
        kind: &'static str,
        about: &str,
        subject: &str,
        headers: &[u8],
        payload: &[u8],
    ) -> Result<Vec<u8>, ApiError> {
        // The copies of a will must not wait, or its device could return and publish first.
        let is_copy = subject.starts_with(MESSAGES.1) || subject.starts_with(RETAINED.1);
        let is_write = matches!(kind, kind::STORE | kind::STORE_SESSION);
        let permits = if is_write { &self.writes } else { &self.permits };
        // A takeover does not ask JetStream, and must not hold up those who do if its server is frozen.
        let is_takeover = kind == kind::TAKE_OVER;
        let permit = if is_copy || is_takeover { None } else { Some(permits.acquire().await) };
        if is_write && !is_copy {
            let is_held = || self.hand_overs.holds(&self.account, [subject.as_bytes()].into_iter());
            self.hand_overs.pass(self.hub.env.clock(), is_held).await;
        }
        let (reply, number) = self.reply(kind, about);
        let (sender, answer) = oneshot::channel();
        self.waiting.lock().insert(number, Waiting::Request(sender));
        service::publish(&self.hub, &self.endpoint, |posts| {
            posts.post(&self.post(subject.as_bytes(), &reply, headers, payload));
        });
        let timeout = if is_takeover { TAKEOVER_MAX } else { self.timeout };
        let answer = self.hub.env.clock().timeout(timeout, answer).await;
        drop(permit);
        if let Some(Ok(answer)) = answer {
            return Ok(answer);
        }
        self.waiting.lock().remove(&number);
        Err(timed_out(timeout, kind, subject))
    }

    /// Waits until the streams have acked all of the client's messages. With `copies`, a new leader
    /// gets those that its predecessor has left unanswered.
    pub(super) async fn settle(
        &self,
        client: &Arc<Receiver>,
        mut copies: Option<&mut Unanswered>,
    ) -> Result<(), ApiError> {
        let (timeout, interval) = match copies {
            Some(_) => (self.timeout.saturating_mul(FAILOVER.0), FAILOVER.1),
            None => (self.timeout, self.timeout),
        };
        let clock = self.hub.env.clock();
        let end = clock.now().after(timeout);
        while clock.timeout(interval, client.until(|| client.is_settled())).await.is_none() {
            let Some(copies) = copies.as_mut().filter(|_| clock.now() < end) else {
                self.forget(client);
                return Err(timed_out(timeout, kind::STORE, MESSAGES.1));
            };
            let is_awaited = |reply: &[u8]| {
                self.number(reply).is_some_and(|number| self.waiting.lock().contains_key(&number))
            };
            self.send(copies.for_new_leaders(is_awaited));
        }
        Ok(())
    }

    /// Like [`Self::settle`], for a client that is closed. Returns whether the streams were available.
    pub(super) async fn settle_closed(&self, client: &Arc<Receiver>) -> bool {
        let is_settled =
            self.hub.env.clock().timeout(self.timeout, client.settled()).await.is_some();
        self.forget(client);
        is_settled && !client.has_met_outage()
    }

    /// The subject of a request: `$JS.API.`, the operation, and the names of a stream and a
    /// consumer. Those may come from records and answers, which clients can write.
    fn subject(&self, operation: &'static str, names: &[&str]) -> Result<String, ApiError> {
        names.iter().try_fold(format!("{}{operation}", self.prefix), |subject, name| match is_name(
            name,
        ) {
            true => Ok(format!("{subject}.{name}")),
            false => Err(ApiError::Name((*name).to_owned())),
        })
    }

    /// Sends an API request.
    pub(super) async fn request<T: DeserializeOwned + Default>(
        &self,
        kind: &'static str,
        operation: &'static str,
        names: &[&str],
        body: &impl Serialize,
    ) -> Result<T, ApiError> {
        self.request_to(kind, &self.subject(operation, names)?, b"", body).await
    }

    async fn request_to<T: DeserializeOwned + Default>(
        &self,
        kind: &'static str,
        subject: &str,
        headers: &[u8],
        body: &impl Serialize,
    ) -> Result<T, ApiError> {
        let (body, clock) = (encode(body), self.hub.env.clock());
        let end = clock.now().after(REPEATS.0);
        loop {
            let answer = self.ask(kind, "", subject, headers, &body).await?;
            let may_repeat = || matches!(kind, kind::GET | kind::DELETE) && clock.now() < end;
            match read(&answer) {
                Err(problem) if problem.is(ApiError::UNAVAILABLE) && may_repeat() => {}
                outcome => return outcome,
            }
            clock.sleep(REPEATS.1).await;
        }
    }

    /// Sends an API request without waiting for the response.
    pub(super) fn request_only(
        &self,
        operation: &'static str,
        names: &[&str],
        body: &impl Serialize,
    ) {
        let Ok(subject) = self.subject(operation, names) else { return };
        self.send_only(&subject, &encode(body));
    }

    /// Sends a request or a record without waiting for the response.
    pub(super) fn send_only(&self, subject: &str, payload: &[u8]) {
        long_step::count(1);
        let reply = self.reply(kind::UNREAD, "").0;
        service::publish(&self.hub, &self.endpoint, |posts| {
            posts.post(&self.post(subject.as_bytes(), &reply, b"", payload));
        });
    }

    /// Stores a message and returns its sequence.
    pub(super) async fn put(
        &self,
        (kind, about): (&'static str, &str),
        subject: &str,
        headers: &[u8],
        payload: &[u8],
    ) -> Result<u64, ApiError> {
        sequence(&self.ask(kind, about, subject, headers, payload).await?)
    }

    /// Fetches the message that `which` selects from a stream.
    pub(super) async fn get(&self, stream: &str, which: Get<'_>) -> Result<Message, ApiError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Got {
            message: Option<Message>,
        }
        let (subject, mut block) = (self.subject("STREAM.MSG.GET", &[stream])?, Vec::new());
        if !which.may_be_stale {
            headers::append(&mut block, headers::READ_QUORUM, b"true");
        }
        let got: Got = self.request_to(kind::GET, &subject, &block, &which).await?;
        let none = || "no message found".to_owned();
        // An account can forge answers, by a mapping. Walks along a stream must end all the same.
        let is_asked = |message: &Message| message.seq >= which.seq && message.seq < u64::MAX;
        got.message
            .filter(is_asked)
            .ok_or_else(|| ApiError::Refused { code: ApiError::NO_MESSAGE, description: none() })
    }

    pub(super) async fn state(&self, stream: &str) -> Result<StreamState, ApiError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Info {
            state: StreamState,
        }
        let info: Info = self.request(kind::STREAM_INFO, "STREAM.INFO", &[stream], &()).await?;
        Ok(info.state)
    }

    /// Deletes a message if it is there.
    pub(super) async fn delete(&self, stream: &str, seq: u64) -> Result<(), ApiError> {
        let deletion = Deletion::of(seq);
        match self.request::<Nothing>(kind::DELETE, "STREAM.MSG.DELETE", &[stream], &deletion).await
        {
            Err(e) if !e.is_deleted() => Err(e),
            _ => Ok(()),
        }
    }

    /// Deletes the messages that match `filter`; with `below` above 0, only those before it.
    pub(super) async fn purge(
        &self,
        stream: &str,
        filter: &str,
        below: u64,
    ) -> Result<(), ApiError> {
        let request = serde_json::json!({ "filter": filter, "seq": below });
        self.request::<Nothing>(kind::DELETE, "STREAM.PURGE", &[stream], &request).await.map(drop)
    }

    /// Deletes a message without waiting for the answer.
    pub(super) fn delete_only(&self, stream: &str, seq: u64) {
        self.request_only("STREAM.MSG.DELETE", &[stream], &Deletion::of(seq));
    }

    /// Posts a message to a stream without requesting an ack.
    pub(super) fn post_message(
        &self,
        posts: &mut Posts,
        subject: &[u8],
        headers: &[u8],
        payload: &[u8],
    ) {
        posts.post(&self.post(subject, b"", headers, payload));
    }
}

fn timed_out(after: Duration, kind: &'static str, subject: &str) -> ApiError {
    ApiError::Timeout { after: go_duration(after), kind, subject: subject.to_owned() }
}

/// Encodes a request body; `()` gives an empty one.
fn encode(body: &impl Serialize) -> Vec<u8> {
    let mut text = json::compact(body);
    if text == b"null" {
        text.clear();
    }
    text
}

#[derive(Serialize)]
struct Deletion {
    seq: u64,
    no_erase: bool,
}

impl Deletion {
    fn of(seq: u64) -> Self {
        Self { seq, no_erase: true }
    }
}

/// A response whose fields are ignored.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Nothing {}

/// The sequence in a stream's ack. Skips decoding for a plain ack, the common case.
fn sequence(answer: &[u8]) -> Result<u64, ApiError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Put {
        seq: u64,
    }
    let plain = || {
        let fields = answer.strip_prefix(br#"{"stream":"#)?.strip_suffix(b"}")?;
        let (before, digits) = fields.split_at(memchr::memrchr(b':', fields)? + 1);
        let is_plain =
            before.ends_with(br#""seq":"#) && memchr::memmem::find(before, b"\"error\"").is_none();
        parse_u64(digits).filter(|_| is_plain)
    };
    plain().map_or_else(|| read::<Put>(answer).map(|put| put.seq), Ok)
}

fn read<T: DeserializeOwned + Default>(answer: &[u8]) -> Result<T, ApiError> {
    let invalid =
        |e: crate::wire::json::DecodeError| ApiError::Answer(format!("invalid JSON: {e}"));
    let failure: Failure = Decoder::default().decode(answer).map_err(invalid)?;
    match failure.error {
        Some(Problem { err_code: code, description }) => {
            Err(ApiError::Refused { code, description })
        }
        None => Decoder::default().decode(answer).map_err(invalid),
    }
}
