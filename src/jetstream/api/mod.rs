//! Requests to `$JS.API.`: how they are queued and answered.
//!
//! Frequent requests (pulls, direct gets) are answered on the connection's thread. All others may
//! wait for the disk, so they are queued. Changing and read-only requests have a queue each, in
//! which those about one stream keep their order (`routes::Topic`).
//!
//! Each queued request has one handler (`routes`). It decodes and checks the request, and branches
//! where a single server acts at once and a cluster proposes. `cluster` picks the server that runs it.

mod account;
mod call;
pub mod cluster;
mod consumers;
mod creations;
mod direct;
mod leaders;
mod lists;
mod messages;
mod others;
mod overdue;
mod pacer;
mod peers;
mod quorum;
mod replay;
mod restore;
mod routes;
mod snapshot;
mod spokes;
mod streams;
mod subjects;

pub use others::DisabledAccount;
pub(in crate::jetstream) use pacer::Pacer;
pub use subjects::serve;

use crate::base::blocking_task::BoxFuture;
use crate::base::lock::{Mutex, Rank};
use crate::base::queue::Worker;
use crate::base::tasks;
use crate::broker::{Account, Posts, Work, service};
use crate::jetstream::common::request::{ApiLane, Dropped, Guard, Request};
use crate::jetstream::common::response::{
    self, Answer, PREFIX, RESET, RequestParts, envelope, time_response,
};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::{self, LimitReached};
use crate::jetstream::stream::JsAccount;
use crate::jetstream::{consumer, metadata};
use crate::model::StorageType;
use crate::model::api::ApiRequest;
use call::{Call, Mode};
use routes::{Place, Route, topic};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The result of a request on this server.
enum Outcome {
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

/// Why this server handles a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// It leads the stream or consumer, or is a single server.
    Leader,
    /// It leads the meta group.
    MetaLeader,
    /// It leads the stream on which a mirror or source wants an ephemeral consumer.
    Origin,
    /// It has a replica of a stream without a leader.
    Replica,
}

/// A successful message get publishes no audit advisory and is not counted as an API request.
const MSG_GET: &str = "stream_msg_get";

const CREATE: &str = "stream_create";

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
    if let Some(names) = ApiRequest::Pull.names_in(subject) {
        return consumer::next(account, names, &request, posts);
    }
    if let Some(names) = ApiRequest::DirectGet.names_in(subject) {
        return direct::get(account, names, &request, posts);
    }
    let (lane, route) = (ApiLane::of(subject), Route::of(subject));
    let names = ApiRequest::ConsumerInfo.names_in(subject);
    let delivery_pause = names
        .and_then(|names| consumer::pause_for_info(account, names))
        .map(|delivery_pause| Arc::new(delivery_pause) as Guard);
    let now = account.ctx.hub.env.clock().now();
    if lane == ApiLane::Change && account.ctx.is_clustered() {
        account.ctx.latencies.arrivals.note(&request.reply, now);
    }
    let request = Request { delivery_pause, queued: Some(now), ..request };
    // Waking a worker costs more than all else that a silent server does for a read.
    if let Some(route) = route.filter(|route| lane == ApiLane::Info || route.kind == MSG_GET)
        && let Some(cluster) = cluster::ClusterApi::of(&account.ctx)
        && account.requests.is_idle(lane)
        && cluster.ignore_at_once(&Call::new(account, &request), &route, lane)
    {
        return;
    }
    let options = account.ctx.options.load();
    let limit = match lane {
        ApiLane::Info => options.info_queue_limit,
        ApiLane::Change => options.request_queue_limit,
    };
    let subject = request.subject[PREFIX.len()..].to_vec();
    let limit = usize::try_from(limit).unwrap_or(0);
    match account.requests.push(lane, &topic(&subject).keys(), request, limit) {
        Ok(None) => {}
        Ok(Some(worker)) => start_worker(account, worker),
        Err(Dropped(dropped)) => {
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
fn start_worker(account: &Arc<JsAccount>, mut worker: Worker<Request>) {
    let (tasks, account) = (&account.ctx.tasks, account.clone());
    tasks.spawn_blocking_task(async move {
        while let Some(request) = worker.next() {
            while let Some(helper) = worker.helper() {
                start_worker(&account, helper);
            }
            if account.await_links().await
                && tasks::panics(work_on(&account, &request, &mut worker)).await
            {
                let subject = String::from_utf8_lossy(&request.subject);
                account
                    .ctx
                    .hub
                    .log
                    .error(format_args!("A JetStream request to {subject} panicked"));
            }
        }
    });
}

/// Answers a worker's request, and those that can share its syncs.
async fn work_on(account: &Arc<JsAccount>, request: &Request, worker: &mut Worker<Request>) {
    match &creations::following(account, request, worker)[..] {
        [] => respond(account, request).await,
        following => creations::respond(account, request, following),
    }
}

/// Answers a request and publishes the audit advisory.
async fn respond(account: &Arc<JsAccount>, request: &Request) {
    let subject = request.subject.strip_prefix(PREFIX).unwrap_or_default();
    // As upstream, other subjects get no answer.
    let Some(route) = &Route::of(subject) else { return };
    let (mut call, lane) = (Call::new(account, request), ApiLane::of(subject));
    if let Mode::Clustered(cluster) = &call.mode
        && matches!(route.place, Place::Meta | Place::MetaOrOrigin)
        && lane == ApiLane::Change
    {
        cluster.meta.await_proposals(&account.account.name).await;
    }
    let awaited = cluster::named_stream(&call).zip(request.queued);
    if let (Mode::Clustered(cluster), Some((stream, queued))) = (&call.mode, awaited) {
        cluster.meta.await_deletion(stream, queued).await;
    }
    let mut outcome = dispatch(&mut call, route, lane);
    let awaited = call.awaited.take();
    if let Some(awaited) = awaited {
        let Some(answer) = overdue::finish(&mut call, (*route, lane), awaited).await else {
            return;
        };
        outcome = outcome_of(&call, lane, answer);
    }
    conclude(&call, route, lane, outcome);
}

/// Does what the outcome of a request asks for.
fn conclude(call: &Call<'_>, route: &Route, lane: ApiLane, outcome: Outcome) {
    let (account, request, kind) = (call.account, call.request, route.kind);
    match outcome {
        // The stream is another account's, whose answer would arrive second.
        Outcome::Answer(Err(error))
            if error == errors::STREAM_NOT_FOUND
                && account.account.imports_service(&request.subject) => {}
        Outcome::Answer(answer) => deliver(call, kind, answer),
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
        Outcome::Again => {
            let stream_created = request.stream_created.or_else(|| match &call.mode {
                Mode::Clustered(cluster) if lane == ApiLane::Change => {
                    cluster.awaited_stream(call, route.place)
                }
                _ => None,
            });
            retry(
                account,
                Request { transferred: call.transferred.take(), stream_created, ..request.clone() },
            );
        }
    }
    if let Some(task) = call.after.take() {
        account.ctx.tasks.spawn_blocking_task(task);
    }
}

/// Runs a request's handler, if this is the server to do so.
fn dispatch(call: &mut Call<'_>, route: &Route, lane: ApiLane) -> Outcome {
    call.role = match &call.mode {
        Mode::Clustered(cluster) => match cluster.claim(call, route, lane) {
            Ok(_) if cluster.has_outlived_stream(call) => return errors::STREAM_NOT_FOUND.into(),
            Ok(role) => role,
            Err(outcome) => return outcome,
        },
        Mode::Stopping => return Outcome::Silence,
        Mode::Single if route.needs_cluster => return errors::CLUSTER_REQUIRED.into(),
        Mode::Single => Role::Leader,
    };
    if let Err(error) = admit(call, lane) {
        return error.into();
    }
    outcome_of(call, lane, (route.handler)(call))
}

/// What becomes of a handler's answer.
fn outcome_of(call: &Call<'_>, lane: ApiLane, answer: Answer) -> Outcome {
    let offline = [errors::STREAM_OFFLINE, errors::CONSUMER_OFFLINE];
    match (call.role, answer) {
        _ if call.is_late() => Outcome::Silence,
        // Another server leads by now. A change may be proposed in part, so its client asks again.
        (Role::MetaLeader, Err(error)) if error == errors::CLUSTER_NOT_LEADER => match lane {
            ApiLane::Info => Outcome::Again,
            ApiLane::Change => Outcome::Silence,
        },
        (Role::MetaLeader, Err(error)) if offline.contains(&error) => Outcome::Late(error),
        (Role::MetaLeader, Err(error)) if may_find_peers_soon(call, &error) => Outcome::Again,
        (Role::MetaLeader, Err(error)) if may_reach_peers_soon(call, &error) => Outcome::Again,
        (_, answer) => Outcome::Answer(answer),
    }
}

/// The checks that come before every handler.
fn admit(call: &Call<'_>, lane: ApiLane) -> Result<(), ApiError> {
    let checks_level = matches!(call.role, Role::Leader | Role::MetaLeader);
    if checks_level && !metadata::is_level_enough(&call.request.headers) {
        return Err(errors::REQUIRED_API_LEVEL);
    }
    let writes = matches!(call.mode, Mode::Single) && lane == ApiLane::Change;
    match writes && call.account.ctx.is_disk_stalled() {
        true => Err(errors::INSUFFICIENT_RESOURCES),
        false => Ok(()),
    }
}

/// Whether a placement may have failed only because a server's first statistics are on their way.
fn may_find_peers_soon(call: &Call<'_>, error: &errors::ApiError) -> bool {
    /// The refusal must still reach the client in time.
    const TRIES_MAX: u8 = AGAIN.1 - 20;
    error.err_code == errors::cluster_no_peers("").err_code
        && call.request.tries < TRIES_MAX
        && matches!(&call.mode, Mode::Clustered(cluster) if cluster.meta.lacks_statsz())
}

/// Whether a deletion may have been refused only because a new meta leader has yet to hear all servers.
fn may_reach_peers_soon(call: &Call<'_>, error: &errors::ApiError) -> bool {
    const TRIES_MAX: u8 = 10;
    error.err_code == errors::stream_offline_reason("").err_code
        && call.name(1) == "DELETE"
        && call.request.tries < TRIES_MAX
}

/// Handles a request again after a short delay, outside of its lane.
fn retry(account: &Arc<JsAccount>, request: Request) {
    let Some(ticket) = account.requests.backlog.admit(&request) else { return };
    let (account, tries) = (account.clone(), request.tries + 1);
    let request = Request { tries, ..request };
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
    let mismatch = || errors::consumer_stream_identity_mismatch("").err_code;
    let headers = match &answer {
        Err(error) if kind != MSG_GET && error.err_code != mismatch() => Vec::new(),
        _ => call.headers.take(),
    };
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
    service::publish(&account.ctx.hub, account.endpoint(), |posts| {
        let (mark, position) = (posts.mark(), shown_position(account, request));
        match is_quiet {
            true => response::answer(account, &asked, &text, posts),
            false => response::post(account, &asked, &text, posts),
        }
        if !account.ctx.log.is_released(position) {
            let (task, _delivery_pauses) = (
                Mutex::new(Rank::Leaf, call.after.take()),
                (call.delivery_pause.take(), request.delivery_pause.clone()),
            );
            posts.later(Arc::new(Answered {
                account: Arc::clone(account),
                task,
                _delivery_pauses,
            }));
            account.send_after_sync(position, posts.split_off(mark), Default::default());
        }
    });
}

/// The position in the server's log of the last change that the answer to a request may show.
fn shown_position(account: &JsAccount, request: &Request) -> u64 {
    let position = account.logged();
    let is_in_memory = || {
        let (_, names) = ApiRequest::parse(request.subject.strip_prefix(PREFIX)?)?;
        let stream = account.stream(std::str::from_utf8(names.stream).ok()?).ok()?;
        Some(stream.config().storage == StorageType::Memory)
    };
    // Such a stream goes on while the disk stalls.
    if account.ctx.log.is_released(position) || is_in_memory() == Some(true) { 0 } else { position }
}

/// What follows an answer that has waited for a sync.
struct Answered {
    account: Arc<JsAccount>,
    /// See [`Call::afterwards`].
    task: Mutex<Option<BoxFuture>>,
    /// A consumer delivers only after the answer.
    _delivery_pauses: (Option<consumer::DeliveryPause>, Option<Guard>),
}

impl Work for Answered {
    fn run(self: Arc<Self>, _: &mut Posts) {
        let task = self.task.lock().take();
        task.into_iter().for_each(|task| self.account.ctx.tasks.spawn_blocking_task(task));
    }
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
