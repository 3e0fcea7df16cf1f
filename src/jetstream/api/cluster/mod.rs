//! Requests to JetStream's API in a cluster. Every server gets each request, and one answers.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | receiving requests through the system account |
//! | `responder.rs` | which server handles a request |
//! | `reminders.rs` | requests that every server has left to another one |
//! | `streams.rs`, `consumers.rs` | the assignments that the meta leader proposes for a handler |
//! | `infos.rs` | collecting the infos of a list from their leaders |
//! | `pulls.rs` | pull requests that overtake a new consumer's subscription |
//! | `control.rs` | operator requests from the system account |
//!
//! Every account imports these requests from the system account; on a server without JetStream, the
//! whole API. A leader that hands over begins no change. The next one begins none that may have been
//! sent before its election (`broker::fence`), so a copy that comes late changes nothing.

pub(super) mod consumers;
mod control;
pub(super) mod infos;
mod pulls;
mod reminders;
mod responder;
pub(super) mod streams;

pub(super) use responder::named_stream;

use crate::base::disk::DiskUse;
use crate::base::limits::QUEUED_PER_ACCOUNT;
use crate::base::lock::{Mutex, Rank};
use crate::base::queue::{Full, Queue};
use crate::base::tasks;
use crate::broker::batch::Publisher;
use crate::broker::links::request_info::{Asker, asker};
use crate::broker::{Acknowledger, Arrival, Endpoint, Line, Post, Posts, Service, service};
use crate::jetstream::api;
use crate::jetstream::assets::Assets;
use crate::jetstream::common::request::Request;
use crate::jetstream::common::requester::{LastRequester, Requester};
use crate::jetstream::context::Context;
use crate::jetstream::group::Node;
use crate::jetstream::meta::Cluster;
use crate::jetstream::plan::table::Table;
use crate::model::Time;
use crate::model::api::ApiRequest;
use crate::raft::log::LogError;
use control::Control;
use std::sync::{Arc, Weak};

/// The API of a server in a cluster. Every account imports `$JS.API.` from the system account, where
/// this gets each request.
#[derive(Debug)]
pub struct ClusterApi {
    pub(super) ctx: Arc<Context>,
    pub(super) node: Arc<Node>,
    assets: Arc<Assets>,
    /// This server's member of the meta group.
    pub meta: Arc<Cluster>,
    /// The requests of [`ClusterApi::defer`]. Each account's line has a worker of its own, since a
    /// request may wait for the resolver.
    deferred: Queue<(String, Option<Control>, Request)>,
    last_requester: LastRequester,
    ignored: Mutex<reminders::IgnoredRequests>,
    /// The last result of [`ClusterApi::creation_time`].
    last_created_ns: Mutex<i64>,
    endpoint: Arc<Endpoint>,
}

/// Whether the subject, without its prefix, is that of a pull or a direct get.
fn is_direct(subject: &[u8]) -> bool {
    ApiRequest::names_in_direct(subject).is_some()
}

impl Service for ClusterApi {
    fn line_of(&self, arrivals: &[Arrival<'_>]) -> (Line, usize) {
        let is_ignored =
            |it: &Arrival<'_>| it.subject.strip_prefix(api::PREFIX).is_some_and(is_direct);
        match arrivals.iter().take_while(|it| is_ignored(it)).count() {
            0 => {
                let count = arrivals.iter().take_while(|it| !is_ignored(it)).count();
                (Line { number: 0, disk_use: DiskUse::Usual }, count)
            }
            count => (Line { number: 1, disk_use: DiskUse::Never }, count),
        }
    }

    fn disk_use(&self) -> DiskUse {
        DiskUse::Usual
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        for arrival in arrivals {
            match arrival.subject {
                reminders::SUBJECT if arrival.is_native(by) => self.take_reminder(arrival.payload),
                _ => self.take_request(arrival, by, posts),
            }
        }
    }
}

impl service::ClusterStreams for ClusterApi {
    fn route_closed(&self, server_name: &str) {
        self.node.route_closed(server_name);
    }

    fn acknowledger(&self, account: &str, to: &[u8]) -> Option<Acknowledger> {
        let (configs, options) = (self.node.table().configs(account), self.ctx.options.load());
        let mut candidates = configs.candidates(&[String::from_utf8_lossy(to).into_owned()]);
        candidates.find_map(|config| Acknowledger::of(config, &options.domain, to))
    }

    fn are_known(&self) -> bool {
        self.node.is_live()
    }

    fn servers(&self) -> (usize, bool) {
        let mut members = self.node.meta_group().map(|group| group.peers()).unwrap_or_default();
        let (peers, cluster) = (self.node.peers(), self.ctx.cluster_name());
        members.retain(|id| *id != self.node.id);
        members.retain(|id| peers.get(*id).is_some_and(|peer| peer.cluster == cluster));
        (1 + members.len(), members.iter().all(|id| peers.is_ours(*id)))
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
            deferred: Queue::new(usize::MAX),
            last_requester: LastRequester::default(),
            ignored: Mutex::new(Rank::Leaf, Default::default()),
            last_created_ns: Mutex::new(Rank::Leaf, 0),
            endpoint: service::endpoint(&ctx.hub, me.clone()),
        });
        ctx.join(Arc::<Self>::downgrade(&api));
        let streams: Weak<dyn service::ClusterStreams> = Arc::<Self>::downgrade(&api) as _;
        ctx.hub.cluster_streams.store(Some(Arc::new(streams)));
        ctx.system.iter().for_each(|system| system.listen_for_responses(&ctx.hub));
        api.meta.start()?;
        api.node.subscribe(&api.endpoint, b"$JS.API.>", b"api");
        api.node.subscribe(&api.endpoint, reminders::SUBJECT, b"reminder");
        Ok(api)
    }

    /// The time for a new assignment. It identifies the asset, so two within one tick of the clock differ.
    fn creation_time(&self) -> Time {
        const TICK_MAX_NS: i64 = 1000;
        let now = self.ctx.now_ns();
        let mut last = self.last_created_ns.lock();
        *last =
            if (now..now.saturating_add(TICK_MAX_NS)).contains(&*last) { *last + 1 } else { now };
        Time::from_unix_ns(*last)
    }

    /// The API of the server's cluster, if it is in one.
    pub fn of(ctx: &Context) -> Option<Arc<Self>> {
        ctx.cluster_api()
    }

    /// Takes a request from the system account.
    fn take_request(
        self: &Arc<Self>,
        arrival: &Arrival<'_>,
        by: &Publisher<'_>,
        posts: &mut Posts,
    ) {
        let Some(subject) = arrival.subject.strip_prefix(api::PREFIX) else { return };
        if is_direct(subject) {
            return;
        }
        let relayed = match asker(arrival, by) {
            Asker::Nobody => return,
            Asker::Own => None,
            Asker::Described(info) => Some(self.last_requester.read(info)),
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
        let Some((request, names)) = ApiRequest::parse(subject) else { return false };
        let (stream, consumer) =
            match (request, str::from_utf8(names.stream), str::from_utf8(names.consumer)) {
                (ApiRequest::StreamInfo, Ok(stream), _) => (stream, None),
                (ApiRequest::ConsumerInfo, Ok(stream), Ok(consumer)) => (stream, Some(consumer)),
                _ => return false,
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
        let waiting = (account.clone(), control, request);
        match self.deferred.try_push(account.as_bytes(), waiting, bytes, QUEUED_PER_ACCOUNT) {
            Ok(None) => {}
            Err(Full) => self.ctx.hub.log.debug(format_args!(
                "Too many JetStream requests of account {account:?}: one gets no answer"
            )),
            Ok(Some(worker)) => {
                let cluster = self.clone();
                self.ctx.tasks.spawn_blocking_task(async move {
                    for (account, control, request) in worker {
                        if !matches!(control, Some(Control::RemoveServer)) {
                            cluster.await_system_links().await;
                        }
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

    /// Routes and gateways never drop answers and audits, so those for a tenant must not pile up.
    async fn await_system_links(&self) {
        let ctx = &self.ctx;
        while ctx.system.as_ref().is_some_and(|system| system.backlogged_link().is_some())
            && !ctx.tasks.is_cancelled()
        {
            ctx.hub.env.clock().sleep(api::AGAIN.0).await;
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

    /// Reads the table of assignments; on the leader, including uncommitted proposals.
    fn read_latest_table<R>(&self, read: impl Fn(&Table) -> R) -> R {
        self.meta.read_proposed_table(&read).unwrap_or_else(|_| read(&self.node.table()))
    }
}
