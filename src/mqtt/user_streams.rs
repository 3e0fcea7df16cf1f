//! The user's own streams that store messages of MQTT clients, and their acknowledgements.
//!
//! A server with JetStream knows the streams of its domain. Any other asks for the stream when a
//! message matches a subscription of another server that it has not asked about.

use super::api::{self, Api, ApiError, kind};
use super::session::table::Sessions;
use crate::base::Mono;
use crate::base::lock::{Mutex, Rank};
use crate::base::text::parse_u64;
use crate::broker::acknowledger::split_repeat;
use crate::broker::{Acknowledger, Arrival, Endpoint, Subscription};
use crate::model::StreamConfig;
use crate::wire::json::Decoder;
use hashbrown::HashMap;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;

/// The pause after each question about a subject, and how long its answer holds.
const QUESTIONS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));

/// What an account's clients need of the user's streams.
#[derive(Debug)]
pub(super) struct UserStreams {
    place: Place,
    /// By the number in their reply subject.
    awaited: Mutex<HashMap<u64, Awaited>>,
    learned: Mutex<Learned>,
}

/// Where the streams of the MQTT clients' domain are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// On this server alone.
    Here,
    /// In a cluster, of whose JetStream this server may be a member.
    Cluster,
    /// In another domain than this server's.
    Elsewhere,
}

/// A message whose stream has not confirmed it yet.
#[derive(Debug)]
struct Awaited {
    /// The publisher, whose reader waits.
    client: Arc<Endpoint>,
    stream: Arc<Acknowledger>,
    answer: Option<Result<(), ApiError>>,
}

/// What JetStream has told about its streams.
#[derive(Debug, Default)]
struct Learned {
    streams: Vec<Info>,
    /// When it was last asked for the sake of a subscription, by that one's subject.
    asked: HashMap<Box<[u8]>, Mono>,
    is_asking: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Info {
    config: StreamConfig,
    domain: String,
}

impl UserStreams {
    pub(super) fn new(place: Place) -> Self {
        let (awaited, learned) = (HashMap::new(), Learned::default());
        Self {
            place,
            awaited: Mutex::new(Rank::Leaf, awaited),
            learned: Mutex::new(Rank::Leaf, learned),
        }
    }

    /// Waits a while if this server has just started, and does not know its cluster's streams yet.
    pub(super) async fn await_known(&self, api: &Api) {
        let clock = api.hub.env.clock();
        let end = clock.now().after(api.timeout);
        let is_learning = || api.hub.clustered().is_some_and(|streams| !streams.are_known());
        while self.place == Place::Cluster && is_learning() && clock.now() < end {
            clock.sleep(api::LOOK_INTERVAL).await;
        }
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

    pub(super) fn answer(&self, number: u64) -> Option<Result<(), ApiError>> {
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
        let (Api { hub, account, .. }, place) = (&self.api, self.user_streams.place);
        let here = subs.clone().find_map(|sub| sub.acknowledger(to));
        if here.is_some() || place == Place::Here {
            return here;
        }
        match hub.clustered().filter(|streams| place == Place::Cluster && streams.are_known()) {
            Some(streams) => streams.acknowledger(&account.name, to),
            None => self.learned_stream(to, subs.filter(|sub| sub.kind().is_server()).collect()),
        }
    }

    fn learned_stream(
        self: &Arc<Self>,
        to: &[u8],
        subs: Vec<&Arc<Subscription>>,
    ) -> Option<Acknowledger> {
        let may_pass = |sub: &&Arc<Subscription>| {
            sub.endpoint().upgrade().is_some_and(|link| link.may_forward(to, &[]))
        };
        if !subs.is_empty() && !subs.iter().any(may_pass) {
            return None;
        }
        let now = self.api.hub.env.clock().now();
        let mut learned = self.user_streams.learned.lock();
        let stream =
            learned.streams.iter().find_map(|it| Acknowledger::of(&it.config, &it.domain, to));
        let is_fresh = |at: &Mono| now.since(*at) < QUESTIONS.1;
        let has_news =
            subs.iter().any(|sub| !learned.asked.get(sub.subject()).is_some_and(is_fresh));
        // Without its subscription, the stream has no leader or is gone.
        let is_in_doubt = stream
            .as_ref()
            .is_some_and(|it| subs.iter().all(|sub| sub.subject() != it.pattern.as_bytes()));
        if (has_news || is_in_doubt) && !std::mem::replace(&mut learned.is_asking, true) {
            learned.asked.retain(|_, at| is_fresh(at));
            learned.asked.extend(subs.iter().map(|sub| (sub.subject().into(), now)));
            drop(learned);
            let (sessions, to) = (self.clone(), String::from_utf8_lossy(to).into_owned());
            self.spawn(async move { sessions.learn(&to).await });
        }
        stream
    }

    async fn learn(&self, to: &str) {
        if let Ok(found) = ask_for_stream(&self.api, to).await {
            let is_outdated = |known: &Info| {
                found.as_ref().is_some_and(|found| found.config.name == known.config.name)
                    || Acknowledger::of(&known.config, "", to.as_bytes()).is_some()
            };
            let streams = &mut self.user_streams.learned.lock().streams;
            streams.retain(|known| !is_outdated(known));
            streams.extend(
                found.filter(|it| Acknowledger::of(&it.config, "", to.as_bytes()).is_some()),
            );
        }
        self.api.hub.env.clock().sleep(QUESTIONS.0).await;
        self.user_streams.learned.lock().is_asking = false;
    }
}

/// The stream that stores messages to `subject`.
async fn ask_for_stream(api: &Api, subject: &str) -> Result<Option<Info>, ApiError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Names {
        streams: Option<Vec<String>>,
    }
    let request = serde_json::json!({ "subject": subject });
    let names: Names = api.request(kind::STREAM_NAMES, "STREAM.NAMES", &[], &request).await?;
    let Some(name) = names.streams.unwrap_or_default().pop() else { return Ok(None) };
    api.request(kind::STREAM_INFO, "STREAM.INFO", &[&name], &()).await.map(Some)
}
