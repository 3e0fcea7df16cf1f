//! The JetStream API client through which MQTT persists all its state.
//!
//! ```text
//! mod.rs      the requests, and their reply subjects
//! asking.rs   how long they wait for answers, and when they are repeated
//! stores.rs   the writes of clients' messages
//! error.rs    why they fail
//! ```

mod asking;
mod error;
mod stores;

pub(super) use asking::{LOOK_INTERVAL, Question};
pub(super) use error::{RequestError, unless};
pub(super) use stores::{Stored, Then};

use super::leader_changes::LeaderChanges;
use super::names::{MESSAGES, is_name};
use crate::base::json::{self, Decoder};
use crate::base::lock::{Mutex, Rank};
use crate::base::long_step;
use crate::base::text::{go_duration, parse_u64};
use crate::broker::{Account, Arrival, Endpoint, Hears, Hub, Post, Posts, Requester, service};
use crate::model::api::{DeleteRequest, GetRequest, Outcome, PurgeRequest, errors};
use crate::wire::mqtt::domain;
use crate::wire::mqtt::topic::RESERVED;
use data_encoding::BASE64;
use hashbrown::HashMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Semaphore;

/// More requests at once would only wait in JetStream's queue, which is bounded.
const REQUESTS_MAX: usize = 256;

/// A server creates one consumer at a time, with a sync. More requests would time out on a slow disk.
const CREATIONS_MAX: usize = 32;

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
    pub(in super::super) const STREAM_LIST: &str = "LS";
    pub(in super::super) const CREATE_CONSUMER: &str = "CC";
    pub(in super::super) const DELETE_CONSUMER: &str = "CD";
    pub(in super::super) const CONSUMER_INFO: &str = "CI";
    pub(in super::super) const ACK: &str = "AK";
    pub(in super::super) const PING: &str = "PI";
    pub(in super::super) const TAKE_OVER: &str = "TO";
    pub(in super::super) const STORE: &str = "MS";
    pub(in super::super) const GET: &str = "ML";
    pub(in super::super) const DELETE: &str = "MD";
    pub(in super::super) const STORE_SESSION: &str = "SP";
    /// A client's message, which a stream of the user acknowledges.
    pub(in super::super) const PUBLISH: &str = "US";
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
    pub(super) timeout: Duration,
    /// The random prefix of a reply subject's last token, so that clients cannot forge answers.
    secret: String,
    next: AtomicU64,
    /// Expects the answer to each request by the last token of its reply subject.
    requester: Arc<Requester>,
    /// Clients' messages whose acks no task waits for, by the number that ends their reply subject.
    storing: Mutex<HashMap<u64, Stored>>,
    permits: Semaphore,
    /// Those for writes, so that a CONNECT which has begun to write does not wait behind new ones.
    writes: Semaphore,
    /// Further permits, for requests that create a consumer.
    pub(super) creations: Semaphore,
    pub(super) leader_changes: LeaderChanges,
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

/// Selects the message of a get.
#[derive(Clone, Debug, Default)]
pub(super) struct Get<'a> {
    pub(super) seq: u64,
    pub(super) last_by_subj: &'a str,
    pub(super) next_by_subj: &'a str,
}

impl Api {
    pub(super) fn new(
        hub: &Arc<Hub>,
        account: &Arc<Account>,
        endpoint: Arc<Endpoint>,
        server: String,
        domain: &str,
        leader_changes: LeaderChanges,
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
            requester: Requester::new(hub, Hears::Account),
            storing: Mutex::new(Rank::Leaf, HashMap::new()),
            permits: Semaphore::new(REQUESTS_MAX),
            writes: Semaphore::new(REQUESTS_MAX),
            creations: Semaphore::new(CREATIONS_MAX),
            leader_changes,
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

    /// Counts a message that a stream has refused for good.
    pub(super) fn count_refusal(&self) {
        self.hub.stats.mqtt_refused.fetch_add(1, Ordering::Relaxed);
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

    /// Like [`Self::reject`], after a pause.
    pub(super) fn reject_for(&self, posts: &mut Posts, subject: &[u8], pause: Duration) {
        let nak = format!(r#"-NAK {{"delay":{}}}"#, pause.as_nanos());
        posts.post(&self.post(subject, b"", b"", nak.as_bytes()));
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
    pub(super) fn pong(&self, arrival: &Arrival<'_>, posts: &mut Posts) {
        if is_reply_of(kind::PING, arrival.reply) && is_reply_of(kind::PING, arrival.to) {
            self.answer(posts, arrival.reply);
        }
    }

    /// The subject of a request: `$JS.API.`, the operation, and the names of a stream and a
    /// consumer. Those may come from records and answers, which clients can write.
    pub(super) fn subject(
        &self,
        operation: &'static str,
        names: &[&str],
    ) -> Result<String, RequestError> {
        names.iter().try_fold(format!("{}{operation}", self.prefix), |subject, name| match is_name(
            name,
        ) {
            true => Ok(format!("{subject}.{name}")),
            false => Err(RequestError::Name((*name).to_owned())),
        })
    }

    /// Sends an API request. One that does no harm twice is repeated over a failover.
    pub(super) async fn request<T: DeserializeOwned + Default>(
        &self,
        kind: &'static str,
        operation: &'static str,
        names: &[&str],
        body: &impl Serialize,
    ) -> Result<T, RequestError> {
        let (subject, body) = (self.subject(operation, names)?, encode(body));
        read(&self.ask_until(self.repeats(kind), kind, &subject, b"", &body).await?)
    }

    /// Deletes something by a name that its successor would have too. A late repeat could hit that.
    pub(super) async fn delete_by_name(
        &self,
        kind: &'static str,
        operation: &'static str,
        names: &[&str],
        body: &impl Serialize,
    ) -> Result<(), RequestError> {
        let (subject, body) = (self.subject(operation, names)?, encode(body));
        self.ask_until(self.brief_repeats(), kind, &subject, b"", &body).await.map(drop)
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

    /// Stores a message of which its stream keeps only the last copy, and returns its sequence.
    pub(super) async fn put(
        &self,
        subject: &str,
        headers: &[u8],
        payload: &[u8],
    ) -> Result<u64, RequestError> {
        let repeats = self.repeats(kind::STORE);
        sequence(&self.ask_until(repeats, kind::STORE, subject, headers, payload).await?)
    }

    /// Like [`Self::put`], without a repeat.
    pub(super) async fn put_once(
        &self,
        (kind, about): (&'static str, &str),
        subject: &str,
        headers: &[u8],
        payload: &[u8],
    ) -> Result<u64, RequestError> {
        sequence(&self.ask(kind, about, subject, headers, payload).await?)
    }

    /// Stores the copies of messages in this order, without a wait before and without a repeat.
    pub(super) async fn put_all(&self, copies: &[&Question<'_>]) -> Vec<Result<u64, RequestError>> {
        let answers = self.ask_all((kind::STORE, ""), copies, self.timeout).await;
        answers.into_iter().map(|answer| sequence(&answer?)).collect()
    }

    /// Fetches the message that `which` selects from a stream.
    pub(super) async fn get(&self, stream: &str, which: Get<'_>) -> Result<Message, RequestError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Got {
            message: Option<Message>,
        }
        let subject = self.subject("STREAM.MSG.GET", &[stream])?;
        let request = GetRequest {
            seq: which.seq,
            last_by_subj: which.last_by_subj.to_owned(),
            next_by_subj: which.next_by_subj.to_owned(),
            ..GetRequest::default()
        };
        let (repeats, body) = (self.repeats(kind::GET), encode(&request));
        let got: Got = read(&self.ask_until(repeats, kind::GET, &subject, b"", &body).await?)?;
        // An account can forge answers, by a mapping. Walks along a stream must end all the same.
        let is_asked = |message: &Message| message.seq >= which.seq && message.seq < u64::MAX;
        got.message.filter(is_asked).ok_or(RequestError::Refused(errors::NO_MESSAGE_FOUND))
    }

    pub(super) async fn state(&self, stream: &str) -> Result<StreamState, RequestError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Info {
            state: StreamState,
        }
        let info: Info = self.request(kind::STREAM_INFO, "STREAM.INFO", &[stream], &()).await?;
        Ok(info.state)
    }

    /// Deletes a message if it is there.
    pub(super) async fn delete(&self, stream: &str, seq: u64) -> Result<(), RequestError> {
        let deletion = DeleteRequest { seq, no_erase: true };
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
    ) -> Result<(), RequestError> {
        const PURGE: &str = "STREAM.PURGE";
        let request = PurgeRequest { seq: below, filter: filter.to_owned(), keep: 0 };
        match below {
            0 => self.delete_by_name(kind::DELETE, PURGE, &[stream], &request).await,
            _ => self.request::<Nothing>(kind::DELETE, PURGE, &[stream], &request).await.map(drop),
        }
    }

    /// Deletes a message without waiting for the answer.
    pub(super) fn delete_only(&self, stream: &str, seq: u64) {
        self.request_only("STREAM.MSG.DELETE", &[stream], &DeleteRequest { seq, no_erase: true });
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

pub(super) fn timed_out(after: Duration, kind: &'static str, subject: &str) -> RequestError {
    RequestError::Timeout { after: go_duration(after), kind, subject: subject.to_owned() }
}

/// Encodes a request body; `()` gives an empty one.
fn encode(body: &impl Serialize) -> Vec<u8> {
    let mut text = json::compact(body);
    if text == b"null" {
        text.clear();
    }
    text
}

/// A response whose fields are ignored.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Nothing {}

/// The sequence in a stream's ack. Skips decoding for a plain ack, the common case.
fn sequence(answer: &[u8]) -> Result<u64, RequestError> {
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
    plain().map_or_else(|| check(answer).and_then(|()| read::<Put>(answer)).map(|put| put.seq), Ok)
}

/// Decodes an answer that is no error.
fn read<T: DeserializeOwned + Default>(answer: &[u8]) -> Result<T, RequestError> {
    Decoder::default()
        .decode(answer)
        .map_err(|e| RequestError::Answer(format!("invalid JSON: {e}")))
}

/// The error in an answer, if it has one.
pub(super) fn check(answer: &[u8]) -> Result<(), RequestError> {
    read::<Outcome>(answer)?.error.map_or(Ok(()), |error| Err(RequestError::Refused(error)))
}
