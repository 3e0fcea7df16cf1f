//! What the streams, consumers and requests of one account share.

use super::log::{Output, Sender, WRITTEN};
use super::overhead::Overhead;
use super::questions::Questions;
use super::request::Queue;
use crate::base::fs::WriteBehind;
use crate::base::histogram::Underway;
use crate::base::limits::{ACCOUNT_THREADS_MAX, MAX_PARKED_BYTES};
use crate::base::share::ThreadShare;
use crate::base::tally::Tally;
use crate::broker::posts::Mark;
use crate::broker::{Account, Endpoint, Posts, Service, SlowLink, Subscription, service};
use crate::config::accounts::AccountJetStream;
use crate::jetstream::context::Context;
use crate::jetstream::events::{self, Action, StreamAction};
use crate::jetstream::usage::{Tiers, Usage};
use crate::model::short_hash;
use crate::store::file::{layout, spelling};
use arc_swap::ArcSwap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

/// About the memory of an output that waits for a sync, without its messages.
const PARKED_OVERHEAD: usize = 2 * size_of::<Output>();

/// An account's limits, usage and subjects.
#[derive(Debug)]
pub struct AccountContext {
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
    /// Its budget for memory beside its messages.
    pub(crate) overhead: Arc<Overhead>,
    /// What counts against limits that are not of this server's memory.
    pub(crate) counts: Counts,
    /// Queued API requests.
    pub requests: Queue,
    /// Its share of the blocking threads, for work that clients can cause in any amount.
    pub threads: ThreadShare,
    /// Other servers' questions about its streams and consumers.
    pub questions: Questions,
    /// The link that cannot keep up with its responses, their advisories or its snapshots.
    pub slow_link: SlowLink,
    /// The position in the server's log of the last change to its streams and consumers.
    logged: AtomicU64,
    endpoint: OnceLock<Arc<Endpoint>>,
}

/// What an account has on this server that counts against a number, its storage or a cluster's table.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// Output that waits for a sync.
    pub parked: Arc<Tally>,
    /// Open atomic batches.
    pub atomic: Arc<Tally>,
    /// Open fast batches.
    pub fast: Arc<Tally>,
    /// Tokens in the filters of consumers.
    pub filters: Arc<Tally>,
    /// The same for restored consumers that are not open yet.
    pub restored_filters: Arc<Tally>,
    /// Bytes that the messages in flight will add to streams in files.
    pub proposed_to_files: Arc<Tally>,
    /// The same for streams in memory.
    pub proposed_to_memory: Arc<Tally>,
    /// Bytes that the configurations of restored consumers will add to the table of assignments.
    pub restored: Arc<Tally>,
    /// The same for their states.
    pub restored_states: Arc<Tally>,
    /// Finished restores whose consumers are being assigned.
    pub assigning: Arc<Tally>,
}

/// Subjects that clients send to, and the ids of the subscriptions for them.
const SUBJECTS: [(&[u8], &[u8]); 3] =
    [(b"$JS.API.>", API), (b"$JS.ACK.>", ACK), (b"$JS.FC.>", FLOW_CONTROL)];
const API: &[u8] = b"api";
/// The id of subscriptions for acks.
pub const ACK: &[u8] = b"ack";
/// The id of subscriptions for flow control replies.
pub const FLOW_CONTROL: &[u8] = b"fc";

impl AccountContext {
    /// The state of an account that uses nothing yet.
    pub fn new(ctx: &Arc<Context>, account: &Arc<Account>, limits: AccountJetStream) -> Self {
        let options = ctx.options.load();
        let domain = if options.domain.is_empty() { "_" } else { &*options.domain };
        let overhead = Arc::new(Overhead::default());
        overhead.configure(&limits, &options);
        Self {
            ack_tokens: format!("{domain}.{}.", short_hash(&account.name)),
            ctx: ctx.clone(),
            account: account.clone(),
            limits: ArcSwap::from_pointee(limits),
            usage: Usage::default(),
            tiers: Tiers::default(),
            overhead,
            counts: Counts::default(),
            requests: Queue::default(),
            threads: ThreadShare::new(&ctx.tasks, ACCOUNT_THREADS_MAX),
            questions: Questions::new(ctx),
            slow_link: SlowLink::default(),
            logged: 0.into(),
            endpoint: OnceLock::new(),
        }
    }

    /// Names the service that gets what clients send to `$JS.`. Call this first.
    pub fn set_service(&self, service: Weak<dyn Service>) {
        self.endpoint.get_or_init(|| service::endpoint(&self.ctx.hub, service));
    }

    /// The broker endpoint that publishes the account's responses and events.
    pub fn endpoint(&self) -> &Arc<Endpoint> {
        self.endpoint.get().expect("the service is set first")
    }

    /// Notes a change to one of its streams or consumers at this position of the server's log.
    pub(in crate::jetstream) fn note_logged(&self, position: u64) {
        self.logged.fetch_max(position, Ordering::AcqRel);
    }

    /// The position of the last such change.
    pub(in crate::jetstream) fn logged(&self) -> u64 {
        self.logged.load(Ordering::Acquire)
    }

    /// Holds back what was posted since `mark`, until the server's log is durable up to `position`.
    pub(in crate::jetstream) fn park(&self, position: u64, mark: Mark, posts: &mut Posts) {
        if !self.ctx.log.is_released(position) {
            self.send_after_sync(position, posts.split_off(mark), Underway::default());
        }
    }

    /// Sends `posts` once that position is durable, and then times the `acks` among them.
    pub(in crate::jetstream) fn send_after_sync(
        &self,
        position: u64,
        posts: Posts,
        acks: Underway,
    ) {
        self.send_after((position, None), posts, acks);
    }

    /// Like [`AccountContext::send_after_sync`], but once the queued writes are made. If those to `files` fail,
    /// nothing is sent.
    pub(in crate::jetstream) fn send_after_writes(
        &self,
        files: Option<WriteBehind>,
        posts: Posts,
        acks: Underway,
    ) {
        self.send_after((WRITTEN, files), posts, acks);
    }

    fn send_after(
        &self,
        (position, files): (u64, Option<WriteBehind>),
        posts: Posts,
        acks: Underway,
    ) {
        if posts.is_empty() {
            return;
        }
        let mut held = self.counts.parked.reserve();
        held.set(posts.bytes() + PARKED_OVERHEAD);
        let (sender, by) = (Sender::Account(self.account.id.into()), self.endpoint().clone());
        self.ctx.send_after_sync(Output {
            position,
            sender,
            by,
            posts,
            acks,
            held: Some(held),
            files,
        });
    }

    /// Whether so much of its output waits for a sync that it must cause no more.
    pub(in crate::jetstream) fn is_parking_full(&self) -> bool {
        self.counts.parked.bytes() >= MAX_PARKED_BYTES
    }

    /// Waits while a route, a gateway or the disk has a backlog of the account's responses. Call this before
    /// building one: a few bytes ask for megabytes. Returns false if JetStream stops meanwhile.
    pub async fn await_links(&self) -> bool {
        /// This polls: a link wakes waiters only when it is half empty, which publishers may never let it become.
        const LOOK: std::time::Duration = std::time::Duration::from_millis(10);
        while self.slow_link.get().is_some() || self.is_parking_full() {
            if self.ctx.tasks.is_cancelled() {
                return false;
            }
            self.ctx.hub.env.clock().sleep(LOOK).await;
        }
        true
    }

    /// Logs a warning that the account's clients can cause at will, within their budget of lines.
    pub fn warn(&self, text: std::fmt::Arguments<'_>) {
        if self.account.may_log(&self.ctx.hub) {
            self.ctx.hub.log.warn(text);
        }
    }

    /// Subscribes to the account's JetStream subjects.
    pub fn subscribe(&self) {
        for (subject, sid) in SUBJECTS {
            let sub = Subscription::new(Arc::downgrade(self.endpoint()), subject, b"", sid);
            let sub = Arc::new(sub);
            if self.endpoint().add_sub(self.ctx.hub.seed, &sub).is_ok() {
                self.account.sublist.insert(sub).expect("a valid subject");
            }
        }
    }

    /// Subscribes to a subject under one of the [`SUBJECTS`] prefixes.
    pub fn listen(&self, subject: &[u8], queue: &[u8], is_preferred: bool) -> Arc<Subscription> {
        let known = SUBJECTS.iter().find(|(all, _)| subject.starts_with(&all[..all.len() - 1]));
        let sid = known.map_or(API, |(_, sid)| sid);
        let sub = Subscription::new(Arc::downgrade(self.endpoint()), subject, queue, sid);
        let sub = Arc::new(if is_preferred { sub.preferred() } else { sub });
        // Cannot fail: a stream name is a valid subject token.
        let _ = self.account.sublist.insert(sub.clone());
        sub
    }

    /// Removes a subscription made by [`AccountContext::listen`].
    pub fn unlisten(&self, sub: &Arc<Subscription>) {
        self.account.sublist.remove(sub);
        sub.close();
    }

    /// The folder of its streams.
    pub fn dir(&self) -> PathBuf {
        self.ctx.account_dir(&self.account.name).join(layout::STREAMS)
    }

    /// The folder of a stream, whoever has sent its name.
    pub(crate) fn stream_dir(&self, name: &str) -> PathBuf {
        spelling::folder(self.ctx.hub.env.fs(), &self.dir(), name)
    }

    /// Publishes the advisory of a created, updated or deleted stream.
    pub fn publish_stream_advisory(&self, stream: &str, action: Action) {
        events::send(self, &StreamAction { stream, action });
    }
}
