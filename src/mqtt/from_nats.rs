//! Stores the messages of NATS clients that ask for a QoS or to be retained.
//!
//! Such a message is delivered live like any other. Its copies wait in a queue of the account, which
//! one task writes in order, and repeats over a failover.

use super::api::{Question, RequestError, kind};
use super::connection::publish::Message;
use super::extras::Extras;
use super::leader_changes::Leader;
use super::names::{MESSAGES, RETAINED};
use super::retained::Storing;
use super::session::table::Sessions;
use super::{AT_ONCE, Mqtt, OfAccount, Pace};
use crate::base::limits::QUEUED_PER_ACCOUNT;
use crate::base::queue::{Full, ONE_LINE, Worker};
use crate::base::text::quote;
use crate::broker::endpoint::Postponed;
use crate::broker::{Account, Endpoint, Post, service};
use crate::conn::client::{Client, Devices};
use crate::model::api::errors::{self, ApiError};
use crate::wire::mqtt::publish_options::PublishOptions;
use crate::wire::mqtt::{Property, topic};
use crate::wire::{headers, mark};
use serde_json::{Value, json};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

/// With so many messages or bytes before its own, a publisher waits until that is stored.
const BUSY: (usize, usize) = (1024, QUEUED_PER_ACCOUNT / 4);
const MESSAGE_ID: &[u8] = b"Nats-Msg-Id";

/// A message that is not stored yet.
#[derive(Debug)]
pub(super) struct Waiting {
    origin: Origin,
    options: PublishOptions,
    topic: Vec<u8>,
    payload: Box<[u8]>,
    extras: Extras,
    /// Its `Nats-Msg-Id`.
    id: Option<Box<[u8]>>,
    storing: Option<Storing>,
    _publisher_waits: Option<Postponed>,
}

/// Who has published a message where, and wants to know what became of it.
#[derive(Clone, Debug)]
struct Origin {
    client: Arc<Client>,
    account: Arc<Account>,
    subject: Box<[u8]>,
    /// Empty unless it asks for a confirmation.
    reply: Box<[u8]>,
    /// What publishes that.
    server: Arc<Endpoint>,
}

/// The error for a message that JetStream has not stored.
fn refusal_of(problem: RequestError) -> ApiError {
    match problem {
        RequestError::Refused(error) => ApiError { code: 503, ..error },
        other => errors::CLUSTER_NOT_AVAIL.saying(other),
    }
}

impl Origin {
    fn answer(&self, answer: impl FnOnce() -> Value) {
        if !self.reply.is_empty() {
            let (account, to, payload) = (&self.account, &*self.reply, answer().to_string());
            let (reply, headers, payload) = (&b""[..], &b""[..], payload.as_bytes());
            let hub = &self.client.ctx().hub;
            service::publish(hub, &self.server, |posts| {
                posts.post_unmapped(&Post { account, to, subject: to, reply, headers, payload });
            });
        }
    }

    fn refuse(&self, error: &ApiError) {
        self.client.ctx().hub.stats.mqtt_refused.fetch_add(1, Ordering::Relaxed);
        let (subject, description) = (quote(&self.subject), &error.description);
        self.client.log_error(&format!(
            "Unable to store a message to {subject} for MQTT clients: {description}"
        ));
        self.answer(|| json!({"error": error}));
    }

    /// Like [`Self::refuse`], while the publisher's batch is in use.
    fn refuse_later(self, refusal: ApiError) {
        let (tasks, waits) = (self.client.ctx().tasks.clone(), self.client.endpoint.postpone());
        tasks.spawn_abortable(async move {
            self.refuse(&refusal);
            drop(waits);
        });
    }
}

impl Devices for Mqtt {
    fn keep(self: Arc<Self>, from: &Arc<Client>, message: &Post<'_>, options: PublishOptions) {
        let Post { account, subject, reply, headers: block, payload, .. } = *message;
        let (ctx, of_account) = (from.ctx(), self.of(account));
        let sessions = of_account.sessions.get();
        let origin = Origin {
            client: from.clone(),
            account: account.clone(),
            subject: subject.into(),
            reply: if options.confirm { reply.into() } else { Box::default() },
            server: self
                .endpoint
                .get_or_init(|| service::endpoint(&ctx.hub, Weak::<Sessions>::new()))
                .clone(),
        };
        let is_in_use = || {
            Leader::of(account, MESSAGES.1).is_there()
                || ctx.hub.cluster_acknowledger(&account.name, b"$MQTT.msgs.any").is_some()
        };
        // A client that only passes on a device's headers must not set MQTT up in its account.
        let insists = options.retain || options.confirm;
        let has_port = ctx.mqtt_port.get().is_some() || ctx.websocket.get().is_some();
        let is_possible = sessions.is_some() || insists && has_port || is_in_use();
        let topic = match (options.fault, topic_of(subject)) {
            (None, Some(topic)) if is_possible => topic,
            (Some(fault), _) => return origin.refuse_later(errors::BAD_REQUEST.saying(fault)),
            _ if !insists => return,
            (None, None) => {
                let problem = "the subject stands for no MQTT topic";
                return origin.refuse_later(errors::BAD_REQUEST.saying(problem));
            }
            (None, Some(_)) => {
                let problem = "the account has no MQTT clients, and this server no port for them";
                return origin.refuse_later(errors::CLUSTER_NOT_AVAIL.saying(problem));
            }
        };
        let mut extras = Extras::live(block);
        if !options.confirm
            && extras.response_topic().is_none()
            && let Some(topic) =
                topic_of(mark::bare(reply)).and_then(|topic| String::from_utf8(topic).ok())
        {
            extras.add(Property::ResponseTopic(&topic));
        }
        let load = of_account.from_nats.load();
        let is_busy = load.waiting >= BUSY.0 || load.bytes >= BUSY.1;
        let waiting = Waiting {
            origin: origin.clone(),
            options,
            topic,
            payload: payload.into(),
            extras,
            id: headers::value(block, MESSAGE_ID).filter(|id| !id.is_empty()).map(Into::into),
            storing: sessions.filter(|_| options.retain).map(|it| it.retained.backlog.begin()),
            _publisher_waits: is_busy.then(|| from.endpoint.postpone()),
        };
        let bytes = 2 * subject.len() + 2 * reply.len() + block.len() + payload.len();
        match of_account.from_nats.try_push(ONE_LINE, waiting, bytes, QUEUED_PER_ACCOUNT) {
            Ok(None) => {}
            Err(Full) => origin.refuse_later(
                errors::STREAM_TOO_MANY_REQUESTS.saying("too many messages wait to be stored"),
            ),
            Ok(Some(worker)) => {
                let (work, steps) = (work(of_account.clone(), worker), account.long_steps.clone());
                ctx.tasks.spawn_abortable(steps.admit(Box::pin(work)));
            }
        }
    }
}

/// The topic of a subject, if a client could publish to it.
fn topic_of(subject: &[u8]) -> Option<Vec<u8>> {
    let topic = topic::from_subject(subject).filter(|_| !topic::is_reserved(subject))?;
    topic::to_subject(&topic).is_ok_and(|again| *again == *subject).then_some(topic)
}

/// Stores messages until none waits.
async fn work(of_account: Arc<OfAccount>, mut worker: Worker<Waiting>) {
    let mut pace = None;
    while let Some(first) = worker.next() {
        let (ctx, account) = (first.origin.client.ctx().clone(), first.origin.account.clone());
        let opened = of_account.sessions(&ctx, &account).await;
        let further = std::iter::from_fn(|| worker.join(ONE_LINE, |_| true));
        let batch: Vec<Waiting> = [first].into_iter().chain(further).take(AT_ONCE).collect();
        match opened {
            Ok(sessions) => store(&sessions, &batch).await,
            Err(problem) => {
                let refusal = errors::CLUSTER_NOT_AVAIL.saying(problem);
                batch.iter().for_each(|waiting| waiting.origin.refuse(&refusal));
            }
        }
        drop(batch);
        pace.get_or_insert_with(|| Pace::new(ctx.hub.env.clock())).keep().await;
    }
}

/// One of the copies of the message at this place in a batch, and what its stream has answered.
struct Copy<'a> {
    of: usize,
    stream: &'static str,
    question: Question<'a>,
    outcome: Result<u64, RequestError>,
}

async fn store(sessions: &Sessions, batch: &[Waiting]) {
    let (api, mut copies) = (&sessions.api, Vec::new());
    for (of, waiting) in batch.iter().enumerate() {
        let Waiting { origin: Origin { client, subject, .. }, options, payload, extras, .. } =
            waiting;
        let message =
            Message { subject, qos: options.qos, retain: options.retain, payload, extras };
        let user = if options.retain { client.configured_user() } else { String::new() };
        let [retained, mut kept] = message.copies(&waiting.topic, &api.server, &user);
        // The subject keeps a client from using the id of a message that it may not publish.
        let own = waiting.id.as_ref().map(|id| [subject, &b" "[..], id].concat());
        let id = own.or_else(|| (options.qos == 2).then(|| api.unique().into_bytes()));
        if let Some((kept, id)) = kept.as_mut().zip(id) {
            headers::append(kept.headers.to_mut(), MESSAGE_ID, &id);
        }
        for (stream, question) in [(RETAINED.0, retained), (MESSAGES.0, kept)] {
            let outcome = Err(RequestError::no_leader());
            copies.extend(question.map(|question| Copy { of, stream, question, outcome }));
        }
    }
    let repeats = api.repeats(kind::STORE);
    let is_open = |copy: &Copy<'_>| copy.outcome.as_ref().is_err_and(RequestError::is_lost);
    loop {
        let open: Vec<_> = copies.iter().filter(|it| is_open(it)).map(|it| &it.question).collect();
        let outcomes = api.put_all(&open).await;
        copies
            .iter_mut()
            .filter(|it| is_open(it))
            .zip(outcomes)
            .for_each(|(it, new)| it.outcome = new);
        match copies.iter().find(|it| is_open(it)).map(|it| &it.outcome) {
            Some(Err(problem)) if repeats.follow(problem).await => {}
            _ => break,
        }
    }
    for copies in copies.chunk_by(|one, next| one.of == next.of) {
        let Waiting { origin, storing, .. } = &batch[copies[0].of];
        if let (Some(storing), Ok(seq)) = (storing, &copies[0].outcome) {
            storing.stored_at(*seq);
        }
        // The first failure, or else the copy for subscribers with QoS 1 and 2.
        let telling =
            copies.iter().find(|it| it.outcome.is_err()).unwrap_or(&copies[copies.len() - 1]);
        match &telling.outcome {
            Ok(seq) => origin.answer(|| json!({"stream": telling.stream, "seq": seq})),
            Err(problem) => origin.refuse(&refusal_of(problem.clone())),
        }
    }
}
