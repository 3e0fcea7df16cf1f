//! JetStream of one account.

use super::api::{Pacer, Queue, Request};
use super::consumer;
use super::context::Context;
use super::errors::{self, ApiError};
use super::events::{self, Action, StreamAction};
use super::held::HeldMemory;
use super::stream::{Offline, Stream};
use super::transfers::Transfers;
use super::usage::{Tiers, Usage};
use crate::base::limits::ACCOUNT_THREADS_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::base::share::ThreadShare;
use crate::broker::batch::Publisher;
use crate::broker::{Account, Arrival, Consumers, Endpoint, Posts, Service, Subscription, service};
use crate::config::accounts::AccountJetStream;
use crate::model::short_hash;
use crate::store::file::layout;
use arc_swap::ArcSwap;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

/// JetStream of one account: its streams, and what clients send to `$JS.`.
#[derive(Debug)]
pub struct JsAccount {
    /// State shared by all of JetStream.
    pub ctx: Arc<Context>,
    /// The account itself.
    pub account: Arc<Account>,
    /// The domain and the account's hash, each with its dot, as newer ack subjects have them.
    pub ack_tokens: String,
    /// The account's limits.
    pub limits: ArcSwap<AccountJetStream>,
    /// The account's usage on this server.
    pub usage: Usage,
    /// Usage by tier, on this server and on the others.
    pub tiers: Tiers,
    /// The memory that it holds outside its streams.
    pub held: HeldMemory,
    /// Queued API requests.
    pub requests: Queue,
    /// Its share of the blocking threads, for work that clients can cause in any amount.
    pub threads: ThreadShare,
    /// Restores and snapshots that are under way.
    pub transfers: Transfers,
    pub(super) streams: Mutex<BTreeMap<String, Arc<Stream>>>,
    pub(super) offline: Mutex<BTreeMap<String, Offline>>,
    endpoint: OnceLock<Arc<Endpoint>>,
}

/// Subjects that clients send to, and the ids of the subscriptions for them.
const SUBJECTS: [(&[u8], &[u8]); 3] =
    [(b"$JS.API.>", API), (b"$JS.ACK.>", ACK), (b"$JS.FC.>", FLOW_CONTROL)];
const API: &[u8] = b"api";
const ACK: &[u8] = b"ack";
const FLOW_CONTROL: &[u8] = b"fc";

impl JsAccount {
    /// JetStream of an account that has no streams yet.
    pub(super) fn new(
        ctx: &Arc<Context>,
        account: &Arc<Account>,
        limits: AccountJetStream,
    ) -> Arc<Self> {
        let options = ctx.options.load();
        let domain = if options.domain.is_empty() { "_" } else { &*options.domain };
        let new = Arc::new(Self {
            ack_tokens: format!("{domain}.{}.", short_hash(&account.name)),
            ctx: ctx.clone(),
            account: account.clone(),
            limits: ArcSwap::from_pointee(limits),
            usage: Usage::default(),
            tiers: Tiers::default(),
            held: HeldMemory::default(),
            requests: Queue::default(),
            threads: ThreadShare::new(&ctx.tasks, ACCOUNT_THREADS_MAX),
            transfers: Transfers::default(),
            streams: Mutex::new(Rank::Streams, BTreeMap::new()),
            offline: Mutex::new(Rank::Leaf, BTreeMap::new()),
            endpoint: OnceLock::new(),
        });
        let service: Weak<dyn Service> = Arc::<Self>::downgrade(&new) as _;
        new.endpoint.get_or_init(|| service::endpoint(&ctx.hub, service));
        account.set_consumers(Arc::<Self>::downgrade(&new) as _);
        new
    }

    /// The broker endpoint that publishes the account's responses and events.
    pub fn endpoint(&self) -> &Arc<Endpoint> {
        self.endpoint.get().expect("set when it was made")
    }

    /// Subscribes to the account's JetStream subjects.
    pub(super) fn subscribe(&self) {
        for (subject, sid) in SUBJECTS {
            let sub = Subscription::new(Arc::downgrade(self.endpoint()), subject, b"", sid);
            let sub = Arc::new(sub);
            if self.endpoint().add_sub(self.ctx.hub.seed, &sub).is_ok() {
                self.account.sublist.insert(sub).expect("a valid subject");
            }
        }
    }

    /// Subscribes to a subject under one of the [`SUBJECTS`] prefixes.
    pub fn listen(&self, subject: &[u8], queue: &[u8]) -> Arc<Subscription> {
        let known = SUBJECTS.iter().find(|(all, _)| subject.starts_with(&all[..all.len() - 1]));
        let sid = known.map_or(API, |(_, sid)| sid);
        let sub = Arc::new(Subscription::new(Arc::downgrade(self.endpoint()), subject, queue, sid));
        // Cannot fail: a stream name is a valid subject token.
        let _ = self.account.sublist.insert(sub.clone());
        sub
    }

    /// Removes a subscription made by [`JsAccount::listen`].
    pub fn unlisten(&self, sub: &Arc<Subscription>) {
        self.account.sublist.remove(sub);
        sub.close();
    }

    /// Replaces the account's limits.
    pub fn set_limits(&self, limits: AccountJetStream) {
        self.limits.store(Arc::new(limits));
        if let Some(cluster) = self.ctx.cluster() {
            cluster.route_traffic(self);
        }
    }

    /// The folder of its streams.
    pub fn dir(&self) -> PathBuf {
        self.ctx.dir.join(&self.account.name).join(layout::STREAMS)
    }

    /// Unsubscribes and stops all streams, which persist their state. Blocks.
    pub(super) fn stop(&self) {
        for sub in self.endpoint().take_subs(true) {
            self.account.sublist.remove(&sub);
            sub.close();
        }
        let streams = std::mem::take(&mut *self.streams.lock());
        streams.into_values().for_each(|stream| stream.stop());
    }

    /// The stream of that name.
    pub fn stream(&self, name: &str) -> Result<Arc<Stream>, ApiError> {
        let stream = self.streams.lock().get(name).cloned();
        stream.ok_or_else(|| match self.offline.lock().get(name) {
            Some(offline) => errors::stream_offline_reason(&offline.reason),
            None => errors::STREAM_NOT_FOUND,
        })
    }

    /// All streams by name.
    pub fn streams(&self) -> Vec<Arc<Stream>> {
        self.streams.lock().values().cloned().collect()
    }

    pub(super) fn publish_stream_advisory(&self, stream: &str, action: Action) {
        events::send(self, &StreamAction { stream, action });
    }

    /// Deletes a stream with its messages and consumers. Blocks.
    ///
    /// # Errors
    /// If the stream does not exist, or on an I/O error.
    pub fn delete_stream(&self, name: &str) -> Result<(), ApiError> {
        if self.offline.lock().remove(name).is_some() {
            return match self.ctx.hub.env.fs().remove_dir_all(&self.dir().join(name)) {
                Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(errors::stream_delete(e)),
                _ => Ok(()),
            };
        }
        let stream = self.streams.lock().remove(name).ok_or(errors::STREAM_NOT_FOUND)?;
        let leads = stream.leads();
        if leads {
            stream.release_origins();
        }
        let consumers = stream.consumers().into_iter().filter(|consumer| consumer.leads());
        let consumers: Vec<_> = consumers.map(|consumer| consumer.name.clone()).collect();
        stream.delete()?;
        consumers
            .iter()
            .for_each(|consumer| stream.publish_consumer_advisory(consumer, Action::Delete));
        if leads {
            self.publish_stream_advisory(name, Action::Delete);
        }
        Ok(())
    }
}

impl Consumers for JsAccount {
    fn take_ack(&self, subject: &[u8]) -> bool {
        consumer::is_ack_of(self, subject)
    }
}

impl Service for JsAccount {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        let mut pacer = Pacer::new(&self);
        // Process consecutive acks as one batch.
        for arrivals in arrivals.chunk_by(|one, next| one.sub.sid() == next.sub.sid()) {
            match arrivals[0].sub.sid() {
                ACK => consumer::acknowledge(&self, arrivals, by, posts),
                FLOW_CONTROL => arrivals
                    .iter()
                    .for_each(|arrival| consumer::flow_control(&self, arrival, by, posts)),
                _ => arrivals
                    .iter()
                    .for_each(|arrival| pacer.take(Request::new(arrival, by, None), posts)),
            }
        }
        pacer.finish(posts);
    }
}
