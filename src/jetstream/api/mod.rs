//! Requests to `$JS.API.`: how they are queued and answered.
//!
//! Frequent requests (pulls, direct gets) are answered on the connection's thread. All others may
//! wait for the disk, so they are queued. Changing and read-only requests have a queue each, in
//! which those about one stream keep their order (`common::lines`).

mod account;
pub mod cluster;
mod consumers;
mod direct;
mod linearizable;
mod lists;
mod messages;
mod others;
mod pacer;
mod quorum;
mod restore;
mod snapshot;
mod spokes;
mod streams;
mod subjects;

pub use others::DisabledAccount;
pub(in crate::jetstream) use pacer::Pacer;
pub use subjects::serve;

use crate::base::blocking_task::BoxFuture;
use crate::base::{json, tasks};
use crate::broker::{Account, Posts, service};
use crate::jetstream::common::lines::Topic;
use crate::jetstream::common::request::{Guard, Lane, Pushed, Request};
use crate::jetstream::common::requester::Requester;
use crate::jetstream::common::response::{
    self, Answer, PREFIX, RESET, RequestParts, envelope, time_response,
};
use crate::jetstream::consumer::{self, Hold};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::{self, Asker, LimitReached};
use crate::jetstream::metadata;
use crate::jetstream::stream::JsAccount;
use crate::model::ClientInfo;
use crate::wire::json::Decoder;
use crate::wire::{headers, subject};
use cluster::{ClusterApi, Place};
use serde::de::DeserializeOwned;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A request as its handler gets it.
pub struct Call<'a> {
    /// The requesting account.
    pub account: &'a Arc<JsAccount>,
    /// The request.
    pub request: &'a Request,
    /// Header block of the answer.
    headers: RefCell<Vec<u8>>,
    /// What the handler waits for before it answers.
    awaited: RefCell<Option<BoxFuture<Resume>>>,
    /// A blocking task to start after the response is sent.
    after: RefCell<Option<BoxFuture>>,
    /// Excludes an error response from the API error count.
    skips_error_count: Cell<bool>,
    /// The response is deferred until a proposal commits.
    is_late: Cell<bool>,
    /// Keeps a consumer from delivering before the response is sent.
    hold: Cell<Option<Hold>>,
}

/// The rest of a handler that has waited.
type Resume = Box<dyn FnOnce(&Call<'_>) -> Answer + Send>;

/// The result of a request in a cluster.
pub enum Outcome {
    /// This server answers.
    Answer(Answer),
    /// Another server responds, or this one responds later.
    Silence,
    /// This server sends an error after a delay, so that another server's response arrives first.
    Late(ApiError),
    /// An election is in progress; handle the request again shortly.
    Again,
}

impl From<ApiError> for Outcome {
    fn from(error: ApiError) -> Self {
        Self::Answer(Err(error))
    }
}

/// Answers requests to a subject.
pub type Handler = fn(&Call<'_>) -> Answer;

/// The handler of the requests to a subject.
struct Route {
    /// The subject, after `$JS.API.`.
    subject: &'static [u8],
    /// The response type, without the common prefix and suffix.
    kind: &'static str,
    /// `None` for a request that only the meta leader handles.
    handler: Option<Handler>,
    /// The server that answers in a cluster.
    place: Place,
    /// The request needs a cluster.
    needs_cluster: bool,
}

const fn route(
    subject: &'static [u8],
    kind: &'static str,
    handler: Handler,
    place: Place,
) -> Route {
    Route { subject, kind, handler: Some(handler), place, needs_cluster: false }
}

const fn needs_cluster(
    subject: &'static [u8],
    kind: &'static str,
    handler: Option<Handler>,
    place: Place,
) -> Route {
    Route { subject, kind, handler, place, needs_cluster: true }
}

impl Route {
    /// The route of a subject, given without `$JS.API.`.
    fn of(subject: &[u8]) -> Option<&'static Self> {
        ROUTES.iter().find(|route| subject::matches(subject, route.subject))
    }
}

/// What a request is about: the stream that its route's first wildcard stands for. Each request
/// about the whole account has a line of its own.
fn topic(subject: &[u8]) -> Topic {
    let route = Route::of(subject);
    let pattern = route.map_or(&b""[..], |route| route.subject);
    let mut tokens = subject::tokens(pattern).zip(subject::tokens(subject));
    let line = tokens.find(|(token, _)| *token == b"*").map_or(pattern, |(_, stream)| stream);
    let kinds = ["stream_create", "stream_update", "stream_restore", "stream_delete"];
    Topic { line: line.into(), reshapes: route.is_some_and(|route| kinds.contains(&route.kind)) }
}

/// All requests that are queued.
const ROUTES: &[Route] = &[
    route(b"INFO", "account_info", account::info, Place::Meta(cluster::account_info)),
    route(b"STREAM.CREATE.*", "stream_create", streams::create, Place::Meta(cluster::create)),
    route(b"STREAM.UPDATE.*", "stream_update", streams::update, Place::Meta(cluster::update)),
    route(b"STREAM.NAMES", "stream_names", lists::stream_names, Place::Meta(cluster::name_streams)),
    route(b"STREAM.LIST", "stream_list", lists::stream_list, Place::Meta(cluster::list_streams)),
    route(b"STREAM.INFO.*", "stream_info", lists::stream_info, Place::Stream(2)),
    route(b"STREAM.SNAPSHOT.*", "stream_snapshot", snapshot::snapshot, Place::Stream(2)),
    route(b"STREAM.RESTORE.*", "stream_restore", restore::restore, Place::Meta(cluster::restore)),
    route(b"STREAM.PURGE.*", "stream_purge", messages::purge, Place::Stream(2)),
    route(b"STREAM.MSG.GET.*", MSG_GET, linearizable::get, Place::Stream(3)),
    route(b"STREAM.MSG.DELETE.*", "stream_msg_delete", messages::delete, Place::Stream(3)),
    route(b"STREAM.DELETE.*", "stream_delete", streams::delete, Place::Meta(cluster::delete)),
    route(b"CONSUMER.CREATE.*", CREATE, consumers::create, CREATES),
    route(b"CONSUMER.CREATE.*.>", CREATE, consumers::create, CREATES),
    route(b"CONSUMER.DURABLE.CREATE.*.*", CREATE, consumers::create, CREATES),
    route(b"CONSUMER.INFO.*.*", "consumer_info", consumers::info, Place::Consumer(2)),
    route(
        b"CONSUMER.DELETE.*.*",
        "consumer_delete",
        consumers::delete,
        Place::Meta(cluster::delete_consumer),
    ),
    route(
        b"CONSUMER.PAUSE.*.*",
        "consumer_pause",
        consumers::pause,
        Place::Meta(cluster::pause_consumer),
    ),
    route(b"CONSUMER.RESET.*.*", RESET, consumers::reset, Place::Consumer(2)),
    route(b"CONSUMER.UNPIN.*.*", "consumer_unpin", consumers::unpin, Place::Consumer(2)),
    route(
        b"CONSUMER.NAMES.*",
        "consumer_names",
        lists::consumer_names,
        Place::Meta(cluster::name_consumers),
    ),
    route(
        b"CONSUMER.LIST.*",
        "consumer_list",
        lists::consumer_list,
        Place::Meta(cluster::list_consumers),
    ),
    needs_cluster(
        b"STREAM.LEADER.STEPDOWN.*",
        "stream_leader_stepdown",
        Some(cluster::stream_step_down),
        Place::Stream(3),
    ),
    needs_cluster(
        b"CONSUMER.LEADER.STEPDOWN.*.*",
        "consumer_leader_stepdown",
        Some(cluster::consumer_step_down),
        Place::Consumer(3),
    ),
    needs_cluster(b"STREAM.PEER.REMOVE.*", "stream_remove_peer", None, STREAM_PEER),
    needs_cluster(b"STREAM.PEER.EVACUATE.*", "stream_evacuate_peer", None, STREAM_PEER),
    needs_cluster(
        b"STREAM.CANCEL_MOVE.*",
        "stream_cancel_move",
        None,
        Place::Meta(cluster::cancel_move),
    ),
    needs_cluster(b"CONSUMER.PEER.REMOVE.*.*", "consumer_remove_peer", None, CONSUMER_PEER),
    needs_cluster(b"CONSUMER.PEER.EVACUATE.*.*", "consumer_evacuate_peer", None, CONSUMER_PEER),
];

const STREAM_PEER: Place = Place::Meta(cluster::replace_stream_peer);
const CONSUMER_PEER: Place = Place::Meta(cluster::replace_consumer_peer);
const CREATE: &str = "consumer_create";
const CREATES: Place = Place::Depends(cluster::create_consumer);

/// The Go types of request fields, for JSON error messages that match upstream's.
const GO_TYPES: &[(&str, &str)] = &[
    ("offset", "int"),
    ("batch", "int"),
    ("chunk_size", "int"),
    ("window_size", "int"),
    ("JSApiMsgGetRequest.max_bytes", "int"),
    ("max_consumers", "int"),
    ("num_replicas", "int"),
    ("max_deliver", "int"),
    ("max_waiting", "int"),
    ("max_ack_pending", "int"),
    ("max_batch", "int"),
    ("config.max_bytes", "int"),
    ("backoff", "[]time.Duration"),
    ("sources", "[]*server.StreamSource"),
    ("subject_transforms", "[]server.SubjectTransformConfig"),
];

/// A successful message get publishes no audit advisory and is not counted as an API request.
const MSG_GET: &str = "stream_msg_get";

/// The delay before an [`Outcome::Late`] error is sent.
const LATE: Duration = Duration::from_millis(500);

/// The retry interval and count while waiting for a leader. The total is just under the clients'
/// request timeout.
const AGAIN: (Duration, u8) = (Duration::from_millis(50), 90);

/// Takes a request, answers it or queues it.
pub(in crate::jetstream) fn take(account: &Arc<JsAccount>, request: Request, posts: &mut Posts) {
    let Some(subject) = request.subject.strip_prefix(PREFIX) else { return };
    // Otherwise a read-only client could delete a stream by choosing an API subject as its reply
    // subject.
    if request.is_answer || request.reply.starts_with(PREFIX) {
        let subject = String::from_utf8_lossy(&request.subject);
        let hub = &account.ctx.hub;
        if account.account.may_log(hub) {
            hub.log.warn(format_args!("Refused an answer to a JetStream request at {subject}"));
        }
        return;
    }
    if let Some(names) = subject.strip_prefix(b"CONSUMER.MSG.NEXT.") {
        return consumer::next(account, names, &request, posts);
    }
    if let Some(names) = subject.strip_prefix(b"DIRECT.GET.") {
        return direct::get(account, names, &request, posts);
    }
    let (lane, topic) = (Lane::of(subject), topic(subject));
    let names = subject.strip_prefix(b"CONSUMER.INFO.");
    let hold = names
        .and_then(|names| consumer::hold_for_info(account, names))
        .map(|hold| Arc::new(hold) as Guard);
    let now = account.ctx.hub.env.clock().now();
    if lane == Lane::Change && account.ctx.is_clustered() {
        account.ctx.latencies.arrivals.note(&request.reply, now);
    }
    let request = Request { hold, queued: Some(now), ..request };
    let options = account.ctx.options.load();
    let limit = match lane {
        Lane::Info => options.info_queue_limit,
        Lane::Change => options.request_queue_limit,
    };
    match account.requests.push(lane, topic, request, usize::try_from(limit).unwrap_or(0)) {
        Pushed::Waits => {}
        Pushed::NeedsWorker => start_worker(account, lane),
        Pushed::Dropped(dropped) => {
            let (ctx, name) = (&account.ctx, lane.name());
            if account.account.may_log(&ctx.hub) {
                ctx.hub.log.warn(format_args!("{name} limit reached, dropping {dropped} requests"));
            }
            if let Some(system) = &ctx.system {
                let event = LimitReached { server: &ctx.identity.name, dropped };
                events::publish(ctx, system, posts, &event);
            }
        }
    }
}

/// Starts a task that answers a lane's requests until none is ready.
fn start_worker(account: &Arc<JsAccount>, lane: Lane) {
    let (tasks, account) = (&account.ctx.tasks, account.clone());
    tasks.spawn_blocking_task(async move {
        let mut finished = None;
        while let Some(taken) = account.requests.pop(lane, finished.take()) {
            if taken.needs_worker {
                start_worker(&account, lane);
            }
            if account.await_links().await && tasks::panics(respond(&account, &taken.request)).await
            {
                let (log, subject) = (&account.ctx.hub.log, &taken.request.subject);
                let subject = String::from_utf8_lossy(subject);
                log.error(format_args!("A JetStream request to {subject} panicked"));
            }
            finished = Some(taken.topic);
        }
    });
}

/// Answers a request and publishes the audit advisory.
async fn respond(account: &Arc<JsAccount>, request: &Request) {
    let subject = request.subject.strip_prefix(PREFIX).unwrap_or_default();
    // As upstream, other subjects get no answer.
    let Some(Route { kind, handler, place, needs_cluster, .. }) = Route::of(subject) else {
        return;
    };
    let cluster = ClusterApi::of(&account.ctx);
    if let Some(cluster) = &cluster
        && matches!(place, Place::Meta(_) | Place::Depends(_))
        && Lane::of(subject) == Lane::Change
    {
        cluster.meta.await_proposals(&account.account.name).await;
    }
    let call = Call::new(account, request);
    let is_level_enough = metadata::is_level_enough(&request.headers);
    let mut outcome = match (cluster, handler) {
        (Some(cluster), handler) => cluster.answer(&call, *place, *handler, is_level_enough),
        (None, _) if *needs_cluster => errors::CLUSTER_REQUIRED.into(),
        (None, _) if !is_level_enough => errors::REQUIRED_API_LEVEL.into(),
        (None, _) if account.ctx.is_disk_stalled() && Lane::of(subject) == Lane::Change => {
            errors::INSUFFICIENT_RESOURCES.into()
        }
        (None, Some(handler)) => Outcome::Answer(handler(&call)),
        (None, None) => Outcome::Silence,
    };
    let awaited = call.awaited.take();
    if let Some(awaited) = awaited {
        let rest = awaited.await;
        outcome = Outcome::Answer(rest(&call));
    }
    match outcome {
        // The stream is another account's, whose answer would arrive second.
        Outcome::Answer(Err(error))
            if error == errors::STREAM_NOT_FOUND
                && account.account.imports_service(&request.subject) => {}
        Outcome::Answer(answer) => deliver(&call, kind, answer),
        Outcome::Silence => {}
        Outcome::Late(error) => {
            let Some(ticket) = account.requests.backlog.admit(request) else { return };
            let (account, request) = (account.clone(), request.clone());
            account.ctx.tasks.clone().spawn_abortable(async move {
                account.ctx.hub.env.clock().sleep(LATE).await;
                deliver(&Call::new(&account, &request), kind, Err(error));
                drop(ticket);
            });
        }
        Outcome::Again if request.tries >= AGAIN.1 => {}
        Outcome::Again => retry(account, request),
    }
    if let Some(task) = call.after.take() {
        account.ctx.tasks.spawn_blocking_task(task);
    }
}

/// Handles a request again after a short delay, outside of its lane.
fn retry(account: &Arc<JsAccount>, request: &Request) {
    let Some(ticket) = account.requests.backlog.admit(request) else { return };
    let (account, tries) = (account.clone(), request.tries + 1);
    let request = Request { tries, ..request.clone() };
    account.ctx.tasks.clone().spawn(async move {
        account.ctx.hub.env.clock().sleep(AGAIN.0).await;
        let owner = account.clone();
        let answer = async move {
            drop(ticket);
            respond(&owner, &request).await;
        };
        resume(&account, answer).await;
    });
}

/// Starts the blocking task that answers a request outside of its lane. As in a lane, only a few run
/// at once, and none begins while a link has a backlog of answers.
async fn resume(account: &JsAccount, answer: impl Future<Output = ()> + Send + 'static) {
    let Ok(turn) = account.requests.resumed.clone().acquire_owned().await else { return };
    if account.await_links().await {
        account.threads.spawn_task(async move {
            answer.await;
            drop(turn);
        });
    }
}

/// Sends an answer.
fn deliver(call: &Call<'_>, kind: &str, answer: Answer) {
    let Call { account, request, .. } = call;
    // As upstream, these get no audit advisory and count neither as requests nor as errors.
    let is_quiet = kind == MSG_GET && answer.is_ok() || kind == RESET;
    let headers = if answer.is_ok() || kind == MSG_GET { call.headers.take() } else { Vec::new() };
    if !is_quiet {
        account.requests.count(answer.is_err() && !call.skips_error_count.get());
    }
    let (text, client) = (envelope(kind, answer), Some(call.client()));
    let asked = RequestParts {
        subject: &request.subject,
        reply: &request.reply,
        payload: &request.payload,
        client: &client,
        relayed: request.relayed.is_some(),
        headers: &headers,
    };
    time_response(account, asked.subject, request.queued);
    service::publish(&account.ctx.hub, account.endpoint(), |posts| match is_quiet {
        true => response::answer(account, &asked, &text, posts),
        false => response::post(account, &asked, &text, posts),
    });
}

/// The "not enabled" response for an account without JetStream, or `None` to stay silent. `subject`
/// excludes [`PREFIX`].
pub(in crate::jetstream) fn not_enabled(account: &Account, subject: &[u8]) -> Option<Vec<u8>> {
    if account.is_system && subject != b"INFO" {
        let to_leader = [&b"ACCOUNT."[..], b"META.", b"SERVER."];
        let is_ignored = to_leader.iter().any(|begin| subject.starts_with(begin));
        return (!is_ignored).then(|| envelope("system", Err(errors::NOT_ENABLED_FOR_ACCOUNT)));
    }
    // JetStream behind a leaf node or an import may respond, and our error would arrive first.
    let leafs =
        account.stats.leaf_connections.load(Ordering::Relaxed) + account.elsewhere.total().leafs;
    if leafs > 0 && !account.is_system || account.imports_service(&[PREFIX, subject].concat()) {
        return None;
    }
    Some(envelope(Route::of(subject)?.kind, Err(errors::NOT_ENABLED_FOR_ACCOUNT)))
}

impl<'a> Call<'a> {
    fn new(account: &'a Arc<JsAccount>, request: &'a Request) -> Self {
        Self {
            account,
            request,
            headers: RefCell::default(),
            awaited: RefCell::default(),
            after: RefCell::default(),
            skips_error_count: Cell::default(),
            is_late: Cell::default(),
            hold: Cell::default(),
        }
    }
}

impl Call<'_> {
    /// Token `index`, counted from 0, of what comes after `$JS.API.`.
    pub fn name(&self, index: usize) -> String {
        let token = subject::token_at(&self.request.subject[PREFIX.len()..], index + 1);
        String::from_utf8_lossy(token).into_owned()
    }

    /// Decodes the payload; an empty one gives the defaults.
    ///
    /// # Errors
    /// If the body is not JSON of the expected form.
    pub fn body<T: DeserializeOwned + Default>(&self) -> Result<T, ApiError> {
        self.read(&self.decoder(""))
    }

    /// The client that sent it. A request of the server's own, as for a mirror, names its account.
    pub fn client(&self) -> Asker {
        if let Some(client) = &self.request.relayed {
            return Asker::Elsewhere(client.for_advisory());
        }
        let info = self.request.from.as_deref().cloned().unwrap_or_else(|| ClientInfo {
            account: self.account.account.name.clone(),
            ..ClientInfo::default()
        });
        let server = self.account.ctx.identity.name.clone();
        Asker::Here(Box::new(ClientInfo { server, ..info }))
    }

    /// The requesting client, in the form that assignments and proposals use.
    pub fn requester(&self) -> Requester {
        let cluster = &self.account.ctx.cluster_name();
        match &self.request.relayed {
            Some(client) => client.clone().in_cluster(cluster),
            None => Requester::of_account(&self.account.account.name, cluster),
        }
    }

    /// Adds a header to the answer. Of errors, only those of a message get keep it.
    pub fn answer_with(&self, key: &str, value: &str) {
        headers::append(&mut self.headers.borrow_mut(), key.as_bytes(), value.as_bytes());
    }

    /// Leaves the response until the proposal is committed. If this server has lost the leadership,
    /// the client gets no response and retries.
    pub fn answer_later(&self, _proposed: bool) -> Answer {
        self.is_late.set(true);
        Ok(b"{}".to_vec())
    }

    /// Whether [`Call::answer_later`] deferred the response.
    pub fn is_late(&self) -> bool {
        self.is_late.get()
    }

    /// Answers with `then` once `awaited` has completed, which may block on the disk. The next
    /// request about the stream waits for that. The handler returns this function's result.
    pub fn answer_after<T: Send + 'static>(
        &self,
        awaited: impl Future<Output = T> + Send + 'static,
        then: impl FnOnce(&Call<'_>, T) -> Answer + Send + 'static,
    ) -> Answer {
        *self.awaited.borrow_mut() = Some(Box::pin(async move {
            let output = awaited.await;
            Box::new(move |call: &Call<'_>| then(call, output)) as Resume
        }));
        Ok(b"{}".to_vec())
    }

    /// Schedules a blocking task for after the response.
    pub fn afterwards(&self, task: impl Future<Output = ()> + Send + 'static) {
        *self.after.borrow_mut() = Some(Box::pin(task));
    }

    /// The subject after `$JS.API.`, from token `index` on.
    pub fn rest(&self, index: usize) -> String {
        let mut tokens = subject::tokens(&self.request.subject[PREFIX.len()..]);
        match index.checked_sub(1).and_then(|before| tokens.nth(before)) {
            Some(_) => String::from_utf8_lossy(tokens.rest().unwrap_or_default()).into_owned(),
            None => String::new(),
        }
    }

    /// The decoder for bodies. Errors name the type `name`, or its Rust name if that is empty.
    pub(super) fn decoder(&self, name: &'static str) -> Decoder {
        let strict = !self.account.ctx.options.load().no_strict;
        Decoder { name, strict, also: &[], types: GO_TYPES }
    }

    /// The payload as `decoder` reads it.
    ///
    /// # Errors
    /// If the body is not JSON of the expected form.
    pub(super) fn read<T: DeserializeOwned + Default>(
        &self,
        decoder: &Decoder,
    ) -> Result<T, ApiError> {
        decoder.decode(&self.request.payload).map_err(errors::invalid_json)
    }

    /// Like [`Call::body`], but ignores a payload that is not a JSON object or array.
    ///
    /// # Errors
    /// See [`Call::body`].
    pub fn optional_body<T: DeserializeOwned + Default>(&self) -> Result<T, ApiError> {
        match self.request.payload.trim_ascii_start() {
            [b'{' | b'[', ..] => self.body(),
            _ => Ok(T::default()),
        }
    }

    /// Like [`Call::body`], but requires a non-empty payload.
    ///
    /// # Errors
    /// If the payload is empty or malformed.
    pub fn required_body<T: DeserializeOwned + Default>(&self) -> Result<T, ApiError> {
        self.require_body()?;
        self.body()
    }

    /// Requires a non-empty payload.
    ///
    /// # Errors
    /// If the payload is empty or `{}`.
    pub fn require_body(&self) -> Result<(), ApiError> {
        if self.is_body_empty() { Err(errors::BAD_REQUEST) } else { Ok(()) }
    }

    /// Whether the payload is empty, or an object without fields.
    fn is_body_empty(&self) -> bool {
        let payload = &self.request.payload;
        payload.is_empty()
            || json::parse(payload)
                .is_ok_and(|value| value.as_object().is_some_and(serde_json::Map::is_empty))
    }

    /// Requires an empty payload.
    ///
    /// # Errors
    /// If the payload is neither empty nor `{}`.
    pub fn no_body(&self) -> Result<(), ApiError> {
        match self.is_body_empty() {
            true => Ok(()),
            false => Err(errors::NOT_EMPTY_REQUEST),
        }
    }
}
