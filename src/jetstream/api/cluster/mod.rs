//! Requests to JetStream's API in a cluster. Every server gets each request, and one answers.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | which server responds |
//! | `streams.rs` | creating, updating and deleting streams |
//! | `consumers.rs` | creating, updating and deleting consumers |
//! | `lists.rs` | cluster-wide lists and account info |
//! | `leaders.rs` | leader step-down of a stream or consumer |
//! | `peers.rs` | removing a peer from a stream or consumer |
//! | `pulls.rs` | pull requests that overtake a new consumer's subscription |
//! | `control.rs` | operator requests from the system account |

mod consumers;
mod control;
mod leaders;
mod lists;
mod peers;
mod pulls;
mod streams;

pub use consumers::{
    create as create_consumer, delete as delete_consumer, pause as pause_consumer,
};
pub use leaders::{consumer_step_down, stream_step_down};
pub use lists::{
    account_info, consumers as list_consumers, name_consumers, name_streams,
    streams as list_streams,
};
pub use peers::{replace_consumer_peer, replace_stream_peer};
pub use streams::{cancel_move, create, delete, restore, update};

use crate::base::limits::QUEUED_PER_ACCOUNT;
use crate::base::lock::{Mutex, Rank};
use crate::base::tasks;
use crate::base::turns::{Pushed, Turns};
use crate::broker::batch::Publisher;
use crate::broker::links::request_info::{Asker, asker};
use crate::broker::{Arrival, Endpoint, Post, Posts, Service, service};
use crate::jetstream::api::{self, Call, Handler, Outcome};
use crate::jetstream::assets::Assets;
use crate::jetstream::common::request::Request;
use crate::jetstream::common::requester::Requester;
use crate::jetstream::consumer::StreamExt;
use crate::jetstream::context::Context;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::group::{Group, Node};
use crate::jetstream::meta::Cluster;
use crate::jetstream::plan::assignment::RaftGroup;
use crate::jetstream::plan::table::Table;
use crate::raft::log::LogError;
use crate::wire::subject;
use control::Control;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// The meta leader's result for a request: a response, or none until its proposal is committed.
pub type Decision = Result<Option<Vec<u8>>, ApiError>;

/// The server that answers a request.
#[derive(Clone, Copy, Debug)]
pub enum Place {
    /// The leader of the meta group.
    Meta(fn(&Arc<ClusterApi>, &Call<'_>) -> Decision),
    /// The function decides from the request's body.
    Depends(fn(&Arc<ClusterApi>, &Call<'_>, bool) -> Outcome),
    /// The leader of the stream that this token of the subject names.
    Stream(usize),
    /// The leader of the consumer that this token and the next one name.
    Consumer(usize),
}

/// The requests of one account that wait for [`ClusterApi::defer`].
type Queue = Turns<(Option<Control>, Request)>;

/// The queues by account name. Each has its own worker, since a request may wait for the resolver.
#[derive(Debug)]
struct Deferred(Mutex<BTreeMap<String, Weak<Queue>>>);

impl Default for Deferred {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, BTreeMap::new()))
    }
}

impl Deferred {
    /// The account's queue, which lasts while it has a worker.
    fn of(&self, account: &str) -> Arc<Queue> {
        let mut queues = self.0.lock();
        queues.get(account).and_then(Weak::upgrade).unwrap_or_else(|| {
            let queue = Arc::new(Turns::new(QUEUED_PER_ACCOUNT));
            queues.retain(|_, queue| queue.strong_count() > 0);
            queues.insert(account.to_owned(), Arc::downgrade(&queue));
            queue
        })
    }
}

/// Requests that go straight to the server that can answer them.
const DIRECT: [&[u8]; 2] = [b"CONSUMER.MSG.NEXT.", b"DIRECT.GET."];

/// The API of a server in a cluster. Every account imports `$JS.API.` from the system account, where
/// this gets each request.
#[derive(Debug)]
pub struct ClusterApi {
    ctx: Arc<Context>,
    node: Arc<Node>,
    assets: Arc<Assets>,
    /// This server's member of the meta group.
    pub meta: Arc<Cluster>,
    deferred: Deferred,
    endpoint: Arc<Endpoint>,
}

impl Service for ClusterApi {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        arrivals.iter().for_each(|arrival| self.take_request(arrival, by, posts));
    }
}

impl service::ClusterStreams for ClusterApi {
    fn acknowledge(&self, account: &str, to: &[u8]) -> bool {
        let table = self.node.table();
        let mut configs = table.of_account(account).map(|one| &one.stream.config);
        configs.any(|config| {
            !config.no_ack && config.subjects.iter().any(|own| subject::matches(to, own.as_bytes()))
        })
    }

    fn hold(&self, request: &Post<'_>) -> bool {
        self.hold_pull(request)
    }
}

impl ClusterApi {
    /// Starts the member of the meta group, and subscribes to requests. Blocks.
    ///
    /// # Errors
    /// When the log of the meta group cannot be used.
    pub fn start(meta: Arc<Cluster>) -> Result<Arc<Self>, LogError> {
        let ctx = meta.node.ctx.clone();
        let api = Arc::new_cyclic(|me: &Weak<Self>| Self {
            ctx: ctx.clone(),
            node: meta.node.clone(),
            assets: meta.assets.clone(),
            meta,
            deferred: Deferred::default(),
            endpoint: service::endpoint(&ctx.hub, me.clone()),
        });
        ctx.join(Arc::<Self>::downgrade(&api));
        let streams: Weak<dyn service::ClusterStreams> = Arc::<Self>::downgrade(&api) as _;
        ctx.hub.cluster_streams.store(Some(Arc::new(streams)));
        api.meta.start()?;
        api.node.subscribe(&api.endpoint, b"$JS.API.>", b"api");
        Ok(api)
    }

    /// The API of the server's cluster, if it is in one.
    pub fn of(ctx: &Context) -> Option<Arc<Self>> {
        ctx.cluster_api()
    }

    /// Whether this server hears a meta leader, and keeps up with it.
    pub(super) fn follows_meta_leader(&self) -> bool {
        let status = self.node.meta_group().map(|group| group.status());
        status.is_some_and(|status| status.leader.is_some() && status.is_healthy)
    }

    /// Takes a request from the system account.
    fn take_request(
        self: &Arc<Self>,
        arrival: &Arrival<'_>,
        by: &Publisher<'_>,
        posts: &mut Posts,
    ) {
        let Some(subject) = arrival.subject.strip_prefix(api::PREFIX) else { return };
        if DIRECT.iter().any(|begin| subject.starts_with(begin)) {
            return;
        }
        let relayed = match asker(arrival, by) {
            Asker::Nobody => return,
            Asker::Own => None,
            Asker::Described(info) => Some(Requester::read(info)),
        };
        let system = by.scope.account.name.as_str();
        let name = relayed.as_ref().map_or(system, Requester::account).to_owned();
        let was_absent = self.is_absent(&name, subject);
        let request = Request { was_absent, ..Request::new(arrival, by, relayed) };
        match Control::of(subject) {
            Some(control) if name == system => self.take_control(control, request),
            Some(control) if control.is_open_to(&name) => self.defer(name, Some(control), request),
            _ => match self.assets.account(&name) {
                Some(account) => api::take(&account, request, posts),
                None => self.defer(name, None, request),
            },
        }
    }

    /// On the meta leader, whether a request asks for information about something whose creation is
    /// not committed. Other servers may drop the request now, so this is decided when it arrives.
    fn is_absent(&self, account: &str, subject: &[u8]) -> bool {
        let Ok(subject) = std::str::from_utf8(subject) else { return false };
        let names = subject.strip_prefix("CONSUMER.INFO.").and_then(|names| names.split_once('.'));
        let (stream, consumer) = match (subject.strip_prefix("STREAM.INFO."), names) {
            (Some(stream), _) => (stream, None),
            (None, Some((stream, consumer))) => (stream, Some(consumer)),
            (None, None) => return false,
        };
        let lacks = |table: &Table| match consumer {
            Some(name) => table.consumer(account, stream, name).is_none(),
            None => table.get(account, stream).is_none(),
        };
        let is_applied = || {
            let status = self.node.meta_group().map(|meta| meta.status());
            status.is_some_and(|status| status.applied >= status.commit)
        };
        // The last look at the table follows the status, so it has all that counts as applied.
        self.meta.read_proposed_table(lacks).is_ok_and(|is_unknown| {
            is_unknown || lacks(&self.node.table()) && is_applied() && lacks(&self.node.table())
        })
    }

    /// Has the leader handle an account's request that has no place in a queue of JetStream.
    fn defer(self: &Arc<Self>, account: String, control: Option<Control>, request: Request) {
        if !self.node.is_meta_leader() {
            return;
        }
        let Request { subject, reply, headers, payload, .. } = &request;
        let bytes = subject.len() + reply.len() + 2 * headers.len() + payload.len();
        let queue = self.deferred.of(&account);
        match queue.push(&account, (control, request), bytes) {
            Pushed::Waits => {}
            Pushed::Refused => self.ctx.hub.log.debug(format_args!(
                "Too many JetStream requests of account {account:?}: one gets no answer"
            )),
            Pushed::MustWork => {
                let cluster = self.clone();
                self.ctx.tasks.spawn_blocking_task(async move {
                    while let Some((control, request)) = queue.pop() {
                        // A panic would otherwise leave the queue busy forever.
                        let handle = async {
                            match control {
                                Some(control) => cluster.answer_control(&control, &request).await,
                                None => cluster.handle_unloaded_account(&account, request).await,
                            }
                        };
                        if tasks::panics(handle).await {
                            cluster.ctx.hub.log.error(format_args!("A JetStream request panicked"));
                        }
                    }
                });
            }
        }
    }

    /// Takes the request of an account that has no JetStream here, or is not loaded yet. Blocks.
    async fn handle_unloaded_account(&self, name: &str, request: Request) {
        let (enabled, account) =
            (self.assets.fetch_account(name).await, self.assets.server_accounts.get(name));
        service::publish(&self.ctx.hub, self.node.endpoint(), |posts| {
            if let Some(account) = enabled {
                return api::take(&account, request, posts);
            }
            let refusal = account.and_then(|account| {
                api::not_enabled(&account, &request.subject[api::PREFIX.len()..])
            });
            if let Some(refusal) = refusal
                .filter(|_| !request.reply.is_empty() && !request.reply.starts_with(api::PREFIX))
            {
                self.node.post(posts, &request.reply, b"", &refusal);
            }
        });
    }

    /// Answers a request if this server has to.
    pub(in crate::jetstream) fn answer(
        self: &Arc<Self>,
        call: &Call<'_>,
        place: Place,
        handler: Option<Handler>,
        is_level_enough: bool,
    ) -> Outcome {
        let concerned = match place {
            Place::Meta(decide) => return self.decide_as_leader(call, is_level_enough, decide),
            Place::Depends(decide) => return decide(self, call, is_level_enough),
            Place::Stream(at) => self.check_stream_responder(call, &call.name(at)),
            Place::Consumer(at) => {
                self.check_consumer_responder(call, &call.name(at), &call.name(at + 1))
            }
        };
        match (concerned, handler) {
            // Without a leader, a replica's view is better than no answer.
            (Err(Outcome::Late(_)), Some(handler))
                if call.name(0) == "STREAM" && call.name(1) == "INFO" && is_here(call) =>
            {
                Outcome::Answer(handler(call))
            }
            (Err(outcome), _) => outcome,
            (Ok(()), _) if !is_level_enough => errors::REQUIRED_API_LEVEL.into(),
            (Ok(()), Some(handler)) => {
                let answer = handler(call);
                if call.is_late() { Outcome::Silence } else { Outcome::Answer(answer) }
            }
            (Ok(()), None) => Outcome::Silence,
        }
    }

    /// Runs `decide` if this server is the meta leader. Without a leader, every server responds
    /// "temporarily unavailable".
    fn decide_as_leader(
        self: &Arc<Self>,
        call: &Call<'_>,
        is_level_enough: bool,
        decide: fn(&Arc<Self>, &Call<'_>) -> Decision,
    ) -> Outcome {
        match self.node.is_meta_leader() {
            true if !is_level_enough => errors::REQUIRED_API_LEVEL.into(),
            true => match decide(self, call) {
                Ok(Some(answer)) => Outcome::Answer(Ok(answer)),
                Ok(None) => Outcome::Silence,
                // Another server leads by now. The client asks again.
                Err(error) if error == errors::CLUSTER_NOT_LEADER => Outcome::Silence,
                Err(error) if is_offline(&error) => Outcome::Late(error),
                Err(error) => error.into(),
            },
            false if self.node.is_leaderless() => Outcome::Late(errors::CLUSTER_NOT_AVAIL),
            false if self.node.meta_group().is_some_and(|group| group.awaits_leader()) => {
                Outcome::Again
            }
            false => Outcome::Silence,
        }
    }

    /// Reads the table of assignments; on the leader, including uncommitted proposals.
    fn read_latest_table<R>(&self, read: impl Fn(&Table) -> R) -> R {
        self.meta.read_proposed_table(&read).unwrap_or_else(|_| read(&self.node.table()))
    }

    /// Checks that this server is the one to respond for a stream.
    ///
    /// # Errors
    /// The request's outcome, if this server does not answer for the stream.
    fn check_stream_responder(&self, call: &Call<'_>, name: &str) -> Result<(), Outcome> {
        let account = &call.account.account.name;
        let find = |table: &Table| table.get(account, name).map(|one| one.stream.group.clone());
        let group = self.assigned_group(call, find)?;
        let local = call.account.stream(name);
        let missing = errors::STREAM_NOT_FOUND;
        self.check_responder(call, group, missing, errors::STREAM_OFFLINE, || match local {
            Ok(stream) if stream.leads() => Responder::Here,
            Ok(stream) => Responder::of(stream.replica().and_then(|replica| replica.group())),
            Err(error) if error == errors::STREAM_NOT_FOUND => Responder::NotOpen,
            // The stream is offline here; the handler reports why.
            Err(_) => Responder::Here,
        })
    }

    /// As [`ClusterApi::check_stream_responder`], for a consumer.
    fn check_consumer_responder(
        &self,
        call: &Call<'_>,
        stream: &str,
        name: &str,
    ) -> Result<(), Outcome> {
        let account = &call.account.account.name;
        let find =
            |table: &Table| table.consumer(account, stream, name).map(|one| one.group.clone());
        let group = self.assigned_group(call, find)?;
        let missing = match self.read_latest_table(|table| table.get(account, stream).is_some()) {
            true => errors::CONSUMER_NOT_FOUND,
            false => errors::STREAM_NOT_FOUND,
        };
        let local = call.account.stream(stream).and_then(|stream| stream.consumer(name));
        let unknown = [errors::CONSUMER_NOT_FOUND, errors::STREAM_NOT_FOUND];
        self.check_responder(call, group, missing, errors::CONSUMER_OFFLINE, || match local {
            Ok(consumer) if consumer.leads() => Responder::Here,
            Ok(consumer) => Responder::of(consumer.replica().and_then(|replica| replica.group())),
            Err(error) if unknown.contains(&error) => Responder::NotOpen,
            Err(_) => Responder::Here,
        })
    }

    /// The group of the stream or consumer that `find` looks up.
    ///
    /// Clients ask for information to learn whether something exists, so they need an answer while
    /// another client creates it. Its future leader may not have the assignment yet. The meta leader
    /// therefore denies it until it is committed, and others wait for the entries that they have.
    ///
    /// # Errors
    /// [`Outcome::Again`], if entries that may assign it are about to be applied.
    fn assigned_group(
        &self,
        call: &Call<'_>,
        find: impl Fn(&Table) -> Option<RaftGroup>,
    ) -> Result<Option<RaftGroup>, Outcome> {
        let found = self.read_latest_table(&find);
        let Some(meta) = self.node.meta_group().filter(|_| is_info(call)) else { return Ok(found) };
        let leads = self.node.is_meta_leader();
        if leads && call.request.was_absent {
            return Ok(None);
        }
        let is_known = if leads {
            found.is_none() || find(&self.node.table()).is_some()
        } else {
            found.is_some()
        };
        if is_known {
            return Ok(found);
        }
        // The status comes first, so that the table has all that it counts as applied.
        let status = meta.status();
        let awaited = if leads { status.commit } else { status.last.1 };
        match find(&self.node.table()) {
            None if status.leader.is_some() && status.applied < awaited => Err(Outcome::Again),
            applied => Ok(applied),
        }
    }

    fn check_responder(
        &self,
        call: &Call<'_>,
        group: Option<RaftGroup>,
        missing: ApiError,
        offline: ApiError,
        who: impl FnOnce() -> Responder,
    ) -> Result<(), Outcome> {
        let (leads, leaderless) = (self.node.is_meta_leader(), self.node.is_leaderless());
        match group {
            None if leads => Err(missing.into()),
            None if leaderless => Err(Outcome::Late(errors::CLUSTER_NOT_AVAIL)),
            None if self.node.meta_group().is_some_and(|group| group.awaits_leader()) => {
                Err(Outcome::Again)
            }
            None => Err(Outcome::Silence),
            Some(group) if leads && self.node.peers().all_offline(&group.peers) => {
                Err(Outcome::Late(offline))
            }
            Some(group) => match who() {
                Responder::Here => Ok(()),
                Responder::Soon => Err(Outcome::Again),
                Responder::NotOpen if !leaderless && group.has(self.node.id) && is_info(call) => {
                    Err(Outcome::Again)
                }
                Responder::Elsewhere | Responder::NotOpen if !leaderless => Err(Outcome::Silence),
                Responder::Elsewhere | Responder::NotOpen | Responder::Nobody => {
                    Err(Outcome::Late(errors::CLUSTER_NOT_AVAIL))
                }
            },
        }
    }
}

/// The server that answers for a stream or consumer, as far as this one knows.
enum Responder {
    Here,
    Elsewhere,
    /// It does not run on this server, or not yet.
    NotOpen,
    /// A leader is being elected.
    Soon,
    /// No leader was elected in time.
    Nobody,
}

impl Responder {
    /// For a group that this server does not lead; `None` if it is being joined.
    fn of(group: Option<Arc<Group>>) -> Self {
        match group {
            Some(group) if group.is_leaderless() => Self::Nobody,
            Some(group) if !group.awaits_leader() => Self::Elsewhere,
            _ => Self::Soon,
        }
    }
}

/// Whether the request is `STREAM.INFO` or `CONSUMER.INFO`, which do no harm if two servers answer.
fn is_info(call: &Call<'_>) -> bool {
    call.name(1) == "INFO"
}

/// Whether this server runs the stream that a `STREAM.INFO` request names.
fn is_here(call: &Call<'_>) -> bool {
    call.account.stream(&call.name(2)).is_ok()
}

fn is_offline(error: &ApiError) -> bool {
    [errors::STREAM_OFFLINE, errors::CONSUMER_OFFLINE].contains(error)
}
