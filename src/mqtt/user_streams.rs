//! The user's own streams that store messages of MQTT clients, and their acknowledgements.
//!
//! A server with JetStream knows the streams of its domain. Any other asks for the stream before a
//! message goes to a subscription of another server that it has not asked about. A member of a cluster
//! whose JetStream has stopped or is starting asks for all streams, and a single server waits.

use super::api::{self, Api, RequestError, kind};
use super::leader_changes::subscriptions;
use super::session::table::Sessions;
use crate::base::Mono;
use crate::base::json::Decoder;
use crate::base::limits::MQTT_LISTED_STREAMS_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::base::text::parse_u64;
use crate::broker::acknowledger::split_repeat;
use crate::broker::service::ClusterStreams;
use crate::broker::{Acknowledger, Arrival, Endpoint, Subscription};
use crate::model::StreamConfig;
use crate::model::api::ListRequest;
use hashbrown::HashMap;
use serde::Deserialize;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The pause after a question that is repeated, and how long an answer holds.
const QUESTIONS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));
const NAMES: &str = "STREAM.NAMES";

/// What an account's clients need of the user's streams.
#[derive(Debug)]
pub(super) struct UserStreams {
    place: Place,
    /// By the number in their reply subject.
    awaited: Mutex<HashMap<u64, Awaited>>,
    learned: Mutex<Learned>,
    /// Held while all streams are asked for.
    listing: tokio::sync::Mutex<()>,
}

/// Where the streams of the MQTT clients' domain are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// On this server alone.
    Here,
    /// In a cluster, of whose JetStream this server is a member.
    Cluster,
    /// On other servers alone.
    Elsewhere,
}

/// A message whose stream has not confirmed it yet.
#[derive(Debug)]
struct Awaited {
    /// The publisher, whose reader waits.
    client: Arc<Endpoint>,
    stream: Arc<Acknowledger>,
    answer: Option<Result<(), RequestError>>,
}

/// What JetStream has told about its streams.
#[derive(Debug, Default)]
struct Learned {
    streams: Vec<Info>,
    /// When it was last asked for the sake of a subscription, by that one's address.
    asked: HashMap<usize, (Weak<Subscription>, Mono)>,
    /// Whether a task is renewing an answer.
    is_asking: bool,
    /// Whether the list of all streams was whole, once it was asked for.
    is_whole: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Info {
    config: StreamConfig,
    domain: String,
}

impl Learned {
    fn stream_for(&self, to: &[u8]) -> Option<Acknowledger> {
        self.streams.iter().find_map(|it| Acknowledger::of(&it.config, &it.domain, to))
    }

    fn asked_at(&self, sub: &Arc<Subscription>) -> Option<Mono> {
        self.asked.get(&Arc::as_ptr(sub).addr()).map(|(_, at)| *at)
    }

    fn note_asked(&mut self, subs: &[Arc<Subscription>], now: Mono) {
        if self.asked.len() + subs.len() > self.asked.capacity() {
            self.asked.retain(|_, (sub, _)| sub.strong_count() > 0);
            self.asked.reserve(self.asked.len());
        }
        self.asked
            .extend(subs.iter().map(|sub| (Arc::as_ptr(sub).addr(), (Arc::downgrade(sub), now))));
    }
}

impl UserStreams {
    pub(super) fn new(place: Place) -> Self {
        Self {
            place,
            awaited: Mutex::new(Rank::Leaf, HashMap::new()),
            learned: Mutex::new(Rank::Leaf, Learned::default()),
            listing: tokio::sync::Mutex::new(()),
        }
    }

    /// The streams of the cluster, if this server is a member and knows them.
    fn cluster(&self, api: &Api) -> Option<Arc<dyn ClusterStreams>> {
        api.hub.clustered().filter(|streams| self.place == Place::Cluster && streams.are_known())
    }

    /// Whether messages with QoS 1 and 2 must wait for [`Self::list`].
    #[inline]
    pub(super) fn needs_list(&self, api: &Api) -> bool {
        if self.place != Place::Cluster {
            return !self.knows_all(api);
        }
        let (is_known, mut learned) = (self.cluster(api).is_some(), self.learned.lock());
        if is_known && learned.is_whole.take().is_some() {
            learned.streams.clear();
        }
        !is_known && learned.is_whole.is_none()
    }

    /// Whether this server knows only the streams that it has asked for.
    #[inline]
    pub(super) fn are_elsewhere(&self) -> bool {
        self.place == Place::Elsewhere
    }

    /// Whether a stream that is not found is not there.
    pub(super) fn knows_all(&self, api: &Api) -> bool {
        match self.place {
            Place::Here => api.hub.runs_jetstream.load(Ordering::Acquire),
            Place::Cluster => {
                self.cluster(api).is_some() || self.learned.lock().is_whole == Some(true)
            }
            Place::Elsewhere => true,
        }
    }

    /// Asks the cluster for all streams, if that is needed, or until `is_over`. Those without a leader
    /// are waited for as long as a failover may take. A single server waits for its own JetStream.
    pub(super) async fn list(
        &self,
        api: &Api,
        is_over: impl Fn() -> bool,
    ) -> Result<(), RequestError> {
        if !self.needs_list(api) {
            return Ok(());
        }
        let clock = api.hub.env.clock();
        let patience = if self.place == Place::Here { api.timeout } else { api.failover_max() };
        let end = clock.now().after(patience);
        while self.needs_list(api) && !is_over() {
            if self.place == Place::Here {
                if clock.now() >= end {
                    return Err(api::timed_out(patience, kind::STREAM_LIST, "$JS.API.STREAM.LIST"));
                }
            } else if let Ok(_listing) = self.listing.try_lock() {
                let mut streams = Vec::new();
                let outcome = ask_for_all(api, &mut streams).await;
                if let Ok(is_whole) = outcome
                    && (is_whole || clock.now() >= end)
                {
                    let mut learned = self.learned.lock();
                    (learned.streams, learned.is_whole) = (streams, Some(is_whole));
                    break;
                }
                if clock.now() >= end && self.needs_list(api) {
                    outcome?;
                }
            }
            clock.sleep(QUESTIONS.0).await;
        }
        Ok(())
    }

    /// The reply subject for the message with this number.
    pub(super) fn reply(api: &Api, number: u64) -> String {
        format!("{}{}.{number}", api.inbox(), kind::PUBLISH)
    }

    /// Has the reader of `client` woken when `stream` answers the message with this number.
    pub(super) fn expect(&self, number: u64, client: &Arc<Endpoint>, stream: &Arc<Acknowledger>) {
        let awaited = Awaited { client: client.clone(), stream: stream.clone(), answer: None };
        self.awaited.lock().insert(number, awaited);
    }

    pub(super) fn answer(&self, number: u64) -> Option<Result<(), RequestError>> {
        self.awaited.lock().get(&number)?.answer.clone()
    }

    pub(super) fn forget(&self, number: u64) {
        self.awaited.lock().remove(&number);
    }

    /// Takes a message whose subject ends with such a number. Subscribers and the streams of other
    /// domains may answer there, too.
    pub(super) fn answered(&self, arrival: &Arrival<'_>) -> Option<()> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct From {
            stream: String,
            domain: String,
        }
        let reply = split_repeat(arrival.to).map_or(arrival.to, |(reply, _)| reply);
        let number = parse_u64(reply.rsplit(|byte| *byte == b'.').next()?)?;
        let stream = self.awaited.lock().get(&number)?.stream.clone();
        let from: From = Decoder::default().decode(arrival.payload).ok()?;
        let answer = api::check(arrival.payload);
        // A refusal names no domain.
        if from.stream != stream.stream || answer.is_ok() && from.domain != stream.domain {
            return None;
        }
        let client = {
            let mut all = self.awaited.lock();
            let awaited = all.get_mut(&number).filter(|it| it.answer != Some(Ok(())))?;
            awaited.answer = Some(answer);
            awaited.client.clone()
        };
        client.wake();
        Some(())
    }
}

impl Sessions {
    /// The user's stream that acknowledges messages to `to`, whose subscriptions are `subs`.
    pub(super) fn stream_for<'a>(
        self: &Arc<Self>,
        to: &[u8],
        subs: impl Iterator<Item = &'a Arc<Subscription>> + Clone,
    ) -> Option<Acknowledger> {
        let here = subs.clone().find_map(|sub| sub.acknowledger(to));
        if here.is_some() || self.user_streams.place == Place::Here {
            return here;
        }
        match self.user_streams.cluster(&self.api) {
            Some(streams) => streams.acknowledger(&self.api.account.name, to),
            None => self.learned_stream(to, subs.filter(|sub| sub.kind().is_server()).collect()),
        }
    }

    fn learned_stream(
        self: &Arc<Self>,
        to: &[u8],
        subs: Vec<&Arc<Subscription>>,
    ) -> Option<Acknowledger> {
        if !subs.is_empty() && !subs.iter().any(|sub| leads_to(sub, to)) {
            return None;
        }
        let now = self.api.hub.env.clock().now();
        let mut learned = self.user_streams.learned.lock();
        let stream = learned.stream_for(to);
        // A new stream may have the subscription that a client had before.
        let is_old = |sub| learned.asked_at(sub).is_none_or(|at| now.since(at) >= QUESTIONS.1);
        // Without its subscription, the stream has no leader or is gone.
        let lacks_leader =
            |it: &Acknowledger| subs.iter().all(|sub| sub.subject() != it.pattern.as_bytes());
        let is_due = subs.iter().copied().any(is_old) || stream.as_ref().is_some_and(lacks_leader);
        if is_due && !std::mem::replace(&mut learned.is_asking, true) {
            drop(learned);
            let (sessions, to) = (self.clone(), to.to_vec());
            self.spawn(async move {
                sessions.learn(&to).await;
                sessions.api.hub.env.clock().sleep(QUESTIONS.0).await;
                sessions.user_streams.learned.lock().is_asking = false;
            });
        }
        stream
    }

    /// Whether a message to `to` might go to a stream that this server has not [learned](Self::learn) of.
    pub(super) fn has_to_learn(&self, to: &[u8]) -> bool {
        let subs = self.remote_subscriptions(to);
        let learned = self.user_streams.learned.lock();
        subs.iter().any(|sub| learned.asked_at(sub).is_none()) && learned.stream_for(to).is_none()
    }

    fn remote_subscriptions(&self, to: &[u8]) -> Vec<Arc<Subscription>> {
        let mut subs = subscriptions(&self.api.account, to);
        subs.retain(|sub| sub.kind().is_server());
        subs
    }

    /// Asks for the stream that stores messages to `to`, if this server may.
    pub(super) async fn learn(&self, to: &[u8]) {
        let (api, subs) = (&self.api, self.remote_subscriptions(to));
        let question = api.subject(NAMES, &[]).unwrap_or_default().into_bytes();
        let links = self.remote_subscriptions(&question);
        // A leaf connection drops what its permissions deny, and nobody would answer.
        let found = match links.is_empty() || links.iter().any(|sub| leads_to(sub, &question)) {
            true => ask_for_stream(api, &String::from_utf8_lossy(to)).await.ok(),
            false => None,
        };
        let mut learned = self.user_streams.learned.lock();
        learned.note_asked(&subs, api.hub.env.clock().now());
        if let Some(found) = found {
            let takes = |info: &Info| Acknowledger::of(&info.config, "", to).is_some();
            let is_same = |known: &Info| found.iter().any(|it| it.config.name == known.config.name);
            learned.streams.retain(|known| !takes(known) && !is_same(known));
            learned.streams.extend(found.filter(takes));
        }
    }
}

/// Whether the permissions of its link let a message to `to` reach another server's subscription.
fn leads_to(sub: &Subscription, to: &[u8]) -> bool {
    sub.endpoint().upgrade().is_some_and(|link| link.may_forward(to, &[]))
}

/// Adds the account's streams to `found`. Returns whether none is missing.
async fn ask_for_all(api: &Api, found: &mut Vec<Info>) -> Result<bool, RequestError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Page {
        total: usize,
        streams: Option<Vec<Info>>,
        missing: Vec<String>,
    }
    let mut offset = 0;
    loop {
        let request = ListRequest::after(offset);
        let page: Page = api.request(kind::STREAM_LIST, "STREAM.LIST", &[], &request).await?;
        let count = page.streams.as_ref().map_or(0, Vec::len) + page.missing.len();
        found.extend(page.streams.into_iter().flatten());
        offset += count;
        if count == 0 || offset >= page.total.min(MQTT_LISTED_STREAMS_MAX) {
            return Ok(found.len() >= offset.max(page.total));
        }
    }
}

/// The stream that stores messages to `subject`.
async fn ask_for_stream(api: &Api, subject: &str) -> Result<Option<Info>, RequestError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Names {
        streams: Option<Vec<String>>,
    }
    let request = ListRequest { offset: 0, subject: subject.to_owned() };
    let names: Names = api.request(kind::STREAM_NAMES, NAMES, &[], &request).await?;
    let Some(name) = names.streams.unwrap_or_default().pop() else { return Ok(None) };
    api.request(kind::STREAM_INFO, "STREAM.INFO", &[&name], &()).await.map(Some)
}
