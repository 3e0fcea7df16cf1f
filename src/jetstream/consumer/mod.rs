//! A consumer delivers the messages of a stream and keeps track of which were acknowledged.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | creating, updating and removing a consumer |
//! | `of_stream.rs` | the consumers of a stream |
//! | `core/` | the state machine, without clock, disk and network |
//! | `turn.rs` | which thread delivers, and for how long |
//! | `invariants.rs` | halting after a failed assertion |
//! | `delivery_pause.rs` | no deliveries before a client has its answer |
//! | `reset.rs` | restarting delivery at another sequence |
//! | `outlet.rs` | sending messages and statuses to clients |
//! | `arrivals.rs` | pull requests, acknowledgements, answers to flow control |
//! | `letters.rs` | dead letters as messages, and the answers to them |
//! | `revived.rs` | the headers of a letter's message, for a replay |
//! | `timers.rs` | timers, and interest in the deliver subject |
//! | `keep.rs`, `save.rs` | its files; saving its state |
//! | `info.rs` | the answer to `CONSUMER.INFO` |
//! | `figures.rs` | its numbers in `/metrics` |
//! | `events.rs` | advisories and metrics |
//! | `replica/` | its place in a cluster |
//!
//! The thread that causes a delivery performs it: a publisher's if the consumer had caught up, a
//! client's that pulls or acknowledges, or the timer's. Only one thread delivers at a time, which
//! keeps messages in order; other threads leave their requests to that one.
//!
//! A message with a dead letter or a full key is pending without an ack wait. Files and logs mark
//! that by a time in 1970 (`pending::Held`), which upstream takes for an expired wait. The target's
//! ack of a letter counts as the client's.

mod arrivals;
mod core;
mod delivery_pause;
mod events;
mod figures;
mod inbox;
mod info;
mod invariants;
mod keep;
mod letters;
mod of_stream;
mod outlet;
mod replica;
mod reset;
mod revived;
mod save;
mod timers;
mod turn;

pub use arrivals::{acknowledge, flow_control, is_ack_of, next, no_responders};
pub(in crate::jetstream) use arrivals::{line_of, stream_of};
pub use delivery_pause::{DeliveryPause, pause_for_info};
pub use figures::Figures;
pub use info::{ConsumerExtInfo, ConsumerInfo, PriorityGroupState, SequenceInfo};
pub(in crate::jetstream) use keep::is_folder_of_another;
pub use of_stream::StreamExt;
pub use replica::Replica;
pub(in crate::jetstream) use {self::core::LETTER_PREFIX, revived::revived_headers};

use crate::base::Mono;
use crate::base::lazy_box::LazyBox;
use crate::base::lock::{Mutex, Rank};
use crate::base::tally::Reservation;
use crate::broker::{Account, Endpoint, Posts, service};
use crate::jetstream::common::kept_reply::KeptReply;
use crate::jetstream::common::overhead::Charge;
use crate::jetstream::common::policy::Policy;
use crate::jetstream::context::Context;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::{bounds, consumer_config};
use crate::jetstream::stream::{JsAccount, Stream, retention};
use crate::model::{ConsumerConfig, ConsumerState, FileConsumerInfo, RetentionPolicy, Time};
use crate::store::file::consumer_store::FileConsumerStore;
use crate::store::file::spelling;
use crate::store::stream::StoredMessage;
use arc_swap::{ArcSwap, ArcSwapOption};
use core::{Core, Names};
use letters::DeadLetterInbox;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, Weak};
use timers::InterestWatch;
use turn::Steps;
use turn::source;

/// A consumer.
#[derive(Debug)]
pub struct Consumer {
    /// State shared by all of JetStream.
    pub ctx: Arc<Context>,
    /// The stream that the consumer reads.
    pub stream: Weak<Stream>,
    account: Arc<Account>,
    /// Identifies the consumer in its stream's index of filters.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The creation time.
    pub created: Time,
    /// The configuration of `state`, for readers that must not wait for its lock.
    config: ArcSwap<ConsumerConfig>,
    /// The broker endpoint that publishes the consumer's messages.
    endpoint: Arc<Endpoint>,
    steps: Steps,
    /// The number of [`DeliveryPause`]s.
    delivery_pauses: AtomicU32,
    /// The server chose the name.
    is_nameless: AtomicBool,
    /// See [`Consumer::is_aborted`].
    aborted: AtomicBool,
    state: Mutex<State>,
    /// The consumer's file store; `None` for a memory consumer.
    kept: Mutex<Option<Box<FileConsumerStore>>>,
    /// The cluster state; `None` on a standalone server.
    replica: ArcSwapOption<Replica>,
}

/// The mutable state, under the consumer's lock.
#[derive(Debug)]
struct State {
    core: Core,
    /// The consumer was stopped or deleted.
    closed: bool,
    /// This server is not the consumer's leader, so it does not deliver.
    is_follower: bool,
    /// Set only while this server leads the consumer's Raft group.
    proposals: Option<Box<replica::Proposals>>,
    /// In a cluster, the position that the consumer had before it was opened, until it is known that
    /// the stream has not lost those messages.
    recovered_seq: Option<u64>,
    /// A thread is delivering; others set `again` instead of delivering themselves.
    busy: bool,
    /// The thread that is delivering must look for more when it is done.
    again: bool,
    /// Consecutive turns on the current thread.
    turns: u32,
    /// The consumer is in the stream's list of consumers to wake.
    listed: bool,
    /// A task waits until the receiving client has read some messages.
    waits: bool,
    /// Pull requests that the core has not seen yet.
    requests: Vec<self::core::Request>,
    /// What its filters count against the account; `None` if they are few.
    filter_tokens: Option<Box<Reservation>>,
    /// The same for its pending messages.
    pending_held: Option<Box<Charge>>,
    /// Watches for interest in the deliver subject.
    listeners: Option<Arc<InterestWatch>>,
    /// Receives the answers to dead letters.
    letter_inbox: Option<Arc<DeadLetterInbox>>,
    /// The earliest deadline queued for this consumer.
    timer: Option<Mono>,
    /// The removal of an inactive consumer is not attempted again before this time.
    removal_at: Mono,
    /// When to save the state, if it has changed.
    save_at: Option<Mono>,
    /// A blocking job waits to save the state.
    saving: bool,
    /// The turns in a row whose deliveries wait for a sync.
    parked_turns: u8,
    /// The state is kept in memory only.
    volatile: bool,
    /// Reply subjects of acks to confirm once the state is on disk.
    confirm: LazyBox<Vec<KeptReply>>,
    /// Messages to send once the state is on disk.
    unsent: LazyBox<Posts>,
    /// The percentage of acks sampled for metrics.
    sampled: u64,
    /// The pause state at the last check.
    paused: bool,
}

impl Consumer {
    /// Creates a consumer from a validated configuration. Blocks.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn create(
        stream: &Arc<Stream>,
        config: ConsumerConfig,
        created: Time,
    ) -> Result<Arc<Self>, ApiError> {
        let name = match config.durable_name.is_empty() {
            true => config.name.clone(),
            false => config.durable_name.clone(),
        };
        let info = FileConsumerInfo { created, name, config };
        let keeps = !keep::is_volatile(stream, &info.config);
        if keeps {
            spelling::check(stream.ctx.hub.env.fs(), "consumer", &info.name)
                .map_err(errors::consumer_create)?;
            if is_folder_of_another(stream, &info.name) {
                return Err(errors::consumer_create(spelling::refusal("consumer", &info.name)));
            }
        }
        let kept = keeps.then(|| keep::open(stream, &info, false)).transpose();
        let kept = kept.map_err(errors::consumer_store_failed)?;
        Self::open(stream, info, kept).map_err(errors::consumer_store_failed)
    }

    /// Whether the consumer has no files.
    pub fn is_volatile(&self) -> bool {
        self.state.lock().volatile
    }

    /// Opens a stream's consumers from disk. Also returns the names of those that did not open.
    /// `None` if they cannot be listed. Blocks.
    pub fn recover_all(stream: &Arc<Stream>) -> Option<(Vec<Arc<Self>>, Vec<String>)> {
        let (found, mut unopened) = keep::find(stream)?;
        let log = &stream.ctx.hub.log;
        let mut consumers = Vec::with_capacity(found.len());
        for (name, info) in found {
            let opened = info.and_then(|info| {
                let kept = keep::open(stream, &info, true)?;
                Self::open(stream, info, Some(kept))
            });
            match opened {
                Ok(consumer) => consumers.push(consumer),
                Err(e) => {
                    log.error(format_args!(
                        "Consumer '{} > {name}' is not there until this is mended: {e}",
                        stream.name
                    ));
                    unopened.push(name);
                }
            }
        }
        Some((consumers, unopened))
    }

    /// Creates a consumer, or opens it from its files. A memory consumer restored from an archive
    /// reads its files once and removes them. Blocks.
    fn open(
        stream: &Arc<Stream>,
        info: FileConsumerInfo,
        mut kept: Option<FileConsumerStore>,
    ) -> Result<Arc<Self>, String> {
        let account = stream.account.upgrade().ok_or("the account is gone")?;
        let found = kept.as_ref().and_then(keep::state);
        if keep::is_volatile(stream, &info.config)
            && let Some(mut kept) = kept.take()
        {
            keep::delete(&account, &mut kept).map_err(|e| e.to_string())?;
        }
        let FileConsumerInfo { created, name, config } = info;
        let (ctx, config) = (stream.ctx.clone(), Arc::new(config));
        let wall_ns = ctx.now_ns();
        let core = fresh_core(stream, &account, &name, &config, found)?;
        let state = State {
            core,
            closed: false,
            is_follower: ctx.is_clustered(),
            proposals: None,
            recovered_seq: None,
            busy: false,
            again: false,
            turns: 0,
            listed: false,
            waits: false,
            requests: Vec::new(),
            filter_tokens: hold_filters(&account, &config),
            pending_held: None,
            listeners: None,
            letter_inbox: None,
            timer: None,
            removal_at: Mono(0),
            save_at: None,
            saving: false,
            parked_turns: 0,
            volatile: kept.is_none(),
            confirm: LazyBox::default(),
            unsent: LazyBox::default(),
            sampled: sampled(&config),
            paused: config.pause_until.is_some_and(|until| until.unix_ns() > wall_ns),
        };
        let id = stream.lock().readers.next_id();
        let disk_use = stream.disk_use();
        let consumer = Arc::new_cyclic(|me| Self {
            id,
            ctx,
            stream: Arc::downgrade(stream),
            account: account.account.clone(),
            name,
            created,
            config: ArcSwap::new(config.clone()),
            endpoint: account.endpoint().clone(),
            steps: Steps::new(me, disk_use),
            delivery_pauses: AtomicU32::new(0),
            is_nameless: AtomicBool::new(false),
            aborted: AtomicBool::new(false),
            state: Mutex::new(Rank::Consumer, state),
            kept: Mutex::new(Rank::ConsumerStore, kept.map(Box::new)),
            replica: ArcSwapOption::empty(),
        });
        consumer.save_opened().map_err(|e| e.to_string())?;
        // Or its timer would write the same state again.
        consumer.state.lock().core.take_changed();
        stream.lock().readers.insert(consumer.clone(), config);
        Ok(consumer)
    }

    /// Starts delivering. The consumer and its stream must be in their tables by now, or the first
    /// acks and flow control replies would find no consumer. In a cluster, its election starts it.
    pub fn start(self: &Arc<Self>) {
        if !self.ctx.is_clustered() {
            self.log_extensions(None);
            self.watch_interest(&mut self.state.lock());
            self.fire_timer_now();
        }
    }

    /// Whether a mirror or source created the consumer.
    pub fn is_direct(&self) -> bool {
        self.state.lock().core.config().direct
    }

    /// Its configuration.
    pub fn config(&self) -> Arc<ConsumerConfig> {
        self.config.load_full()
    }

    /// Applies a validated update of the configuration. Blocks.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn update(self: &Arc<Self>, config: ConsumerConfig) -> Result<(), ApiError> {
        let replica = self.replica();
        let _role = replica.as_ref().map(|replica| replica.hold_role());
        if let Some(kept) = &mut *self.kept.lock() {
            kept.update_config(&config).map_err(errors::consumer_store_failed)?;
            self.note_saved(kept);
        }
        let now = self.now();
        let (old, config) = (self.config(), Arc::new(config));
        let stream = self.stream.upgrade();
        {
            let mut state = self.state.lock();
            state.core.configure(config.clone(), now);
            self.config.store(config.clone());
            if let Some(stream) = &stream
                && old.rate_limit_bps != config.rate_limit_bps
            {
                state.core.limit_rate(stream.largest_message(), now);
            }
            state.core.set_threshold(threshold(&config, &mut self.ctx.hub.env.rng()));
            state.sampled = sampled(&config);
            let account = stream.as_ref().and_then(|stream| stream.account.upgrade());
            state.filter_tokens = account.and_then(|account| hold_filters(&account, &config));
            if old.deliver_subject != config.deliver_subject
                || old.deliver_group != config.deliver_group
            {
                state.listeners = None;
            }
        }
        if self.leads() {
            self.log_extensions(Some(&old));
        }
        if old.pause_until != config.pause_until {
            match self.leads() {
                true => self.publish(|posts| self.publish_pause_advisory(posts)),
                false => self.note_pause(),
            }
        }
        let has_new_filters = consumer_config::filters(&old).ne(consumer_config::filters(&config));
        self.note_configured();
        if let Some(stream) = stream {
            stream.lock().readers.update(self.id, config.clone());
            // A work queue keeps the messages that the old filters skipped: nobody acked them.
            let by_interest = stream.config().retention == RetentionPolicy::Interest;
            if by_interest && has_new_filters {
                retention::enforce(&stream);
            }
        }
        self.fire_timer_now();
        Ok(())
    }

    /// Like [`Consumer::update`], for a client that awaits the consumer's state. Deliveries to a new
    /// receiver wait for the returned hold. Blocks.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn update_paused(
        self: &Arc<Self>,
        config: ConsumerConfig,
    ) -> Result<Option<DeliveryPause>, ApiError> {
        let is_moved = config.sourcing || config.deliver_subject != self.config().deliver_subject;
        let delivery_pause = is_moved.then(|| self.pause_deliveries());
        self.update(config).map(|()| delivery_pause)
    }

    /// Adapts to a change of the stream's retention policy.
    pub fn follow_retention(&self, retention: RetentionPolicy) {
        let state = &mut *self.state.lock();
        state.core.report_done(retention != RetentionPolicy::Limits && state.proposals.is_none());
    }

    /// Unpins a priority group's client.
    pub fn unpin(self: &Arc<Self>, group: &str) {
        self.publish(|posts| {
            self.with_outlet(posts, |state, out| state.core.unpin(group, "admin", out));
        });
        self.fire_timer_now();
    }

    /// Whether the consumer still needs a message.
    pub fn needs(&self, seq: u64, subject: &[u8]) -> bool {
        // First, since the consumer may go back at any moment.
        if self.mistakes_for_delivered(seq) {
            return self.takes(subject);
        }
        match self.replica() {
            Some(replica) if replica.group().is_some() => self.takes(subject) && replica.needs(seq),
            _ => self.state.lock().core.needs(seq, subject),
        }
    }

    /// The consumer needs no message before this range, and all that it takes after it.
    fn in_progress(&self) -> Range<u64> {
        if let Some(replica) = self.replica().filter(|replica| replica.group().is_some()) {
            return replica.in_progress(&self.config());
        }
        let state = self.state.lock();
        let range = state.core.in_progress();
        // A recovered position may cover new messages.
        if state.recovered_seq.is_some() { 1..range.end } else { range }
    }

    /// Whether the consumer's filters match this subject.
    pub fn takes(&self, subject: &[u8]) -> bool {
        self.state.lock().core.takes(subject)
    }

    /// Has the mirror or source of a direct consumer ask the stream's leader for a new one, without
    /// waiting for the silence to last.
    pub fn redirect_source(&self) {
        if self.is_direct() {
            self.publish(|posts| {
                self.with_outlet(posts, |state, out| {
                    state.closed = true;
                    state.core.announce_gap(out);
                });
            });
        }
    }

    /// Ends all pull requests with `409 Server Shutdown`.
    pub fn end_with_server(&self) {
        if self.stream.upgrade().is_some_and(|stream| !stream.leads()) {
            self.redirect_source();
        }
        self.publish(|posts| {
            // These need not wait for a write: stopping saves the state.
            let unsent = self.state.lock().unsent.take();
            posts.append(unsent);
            self.with_outlet(posts, |state, out| state.core.end_with_server(out));
        });
    }

    /// Stops delivering and saves the state. Blocks.
    pub fn stop(&self) {
        self.close();
        // After a failure, its files are more trustworthy than its memory.
        let mut has_failed = self.is_aborted();
        if let Some(replica) = self.replica() {
            has_failed |= replica.lifecycle().has_failed();
            replica.leave(false);
        }
        if !has_failed && let Err(e) = self.save_now() {
            self.warn_unsaved(&e);
        }
        self.replica.store(None);
    }

    /// Removes the consumer and ends its pull requests. Blocks.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn delete(&self) -> Result<(), ApiError> {
        self.publish(|posts| {
            self.with_outlet(posts, |state, out| {
                state.core.end_requests("409 Consumer Deleted", out);
            });
        });
        if self.is_replicated() {
            // Without the group, the core tells the stream which messages the consumer has needed.
            let start = self.in_progress().start;
            let mut state = self.state.lock();
            state.closed = true;
            state.core.restart(start.max(1));
        }
        if let Some(replica) = self.replica.swap(None) {
            replica.leave(true);
        }
        self.close();
        let account = self.stream.upgrade().and_then(|stream| stream.account.upgrade());
        let kept = self.kept.lock().take();
        match kept.zip(account) {
            Some((mut kept, account)) => {
                keep::delete(&account, &mut kept).map_err(errors::stream_general_error)
            }
            None => Ok(()),
        }
    }

    fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        (state.listeners, state.letter_inbox, state.filter_tokens) = (None, None, None);
        state.pending_held = None;
    }

    /// The monotonic clock, in nanoseconds.
    fn now(&self) -> i64 {
        self.ctx.hub.env.clock().now().0 as i64
    }

    /// Publishes the messages that `fill` posts. Do not call it from within a delivery.
    fn publish(&self, fill: impl FnOnce(&mut Posts)) {
        service::publish(&self.ctx.hub, &self.endpoint, fill);
    }
}

/// A core that continues from `found`, or starts at the configured position.
fn fresh_core(
    stream: &Arc<Stream>,
    account: &JsAccount,
    name: &str,
    config: &Arc<ConsumerConfig>,
    found: Option<ConsumerState>,
) -> Result<Core, String> {
    let ctx = &stream.ctx;
    let (now, wall_ns) = (ctx.hub.env.clock().now().0 as i64, ctx.now_ns());
    let mut core = Core::new(config.clone(), names(account, &stream.name, name), now);
    core.is_in_queue = stream.config().retention == RetentionPolicy::WorkQueue;
    core.limit_rate(stream.largest_message(), now);
    core.set_threshold(threshold(config, &mut ctx.hub.env.rng()));
    core.report_done(stream.config().retention != RetentionPolicy::Limits);
    let mut messages = stream.lock();
    let last_seq = messages.store.get().fast_state().last_seq;
    match found {
        Some(state) => {
            // In a cluster, the stream may still catch up.
            let known = if ctx.is_clustered() { state.delivered.stream_seq } else { 0 };
            core.restore(&state, last_seq.max(known), now, wall_ns);
            let mut message = StoredMessage::default();
            core.select_again(state.selected_seq, &mut source(&mut messages, &mut message));
        }
        None => {
            let mut message = StoredMessage::default();
            let mut source = source(&mut messages, &mut message);
            let one_per_subject = stream.config().max_msgs_per_subject == 1;
            core.begin(&mut source, one_per_subject).map_err(|e| e.to_string())?;
        }
    }
    Ok(core)
}

/// Counts a consumer's filters against its account.
fn hold_filters(account: &JsAccount, config: &ConsumerConfig) -> Option<Box<Reservation>> {
    let tokens = bounds::filter_tokens(config);
    (tokens > 0).then(|| {
        let mut held = account.counts.filters.reserve();
        held.set(tokens);
        Box::new(held)
    })
}

/// The prefixes of the consumer's ack and flow control subjects.
fn names(account: &JsAccount, stream: &str, consumer: &str) -> Names {
    let names = match account.ctx.features.ack_fc_v2 || Policy::of(stream).is_namesake(consumer) {
        false => format!("{stream}.{consumer}."),
        true => format!("{}{stream}.{consumer}.", account.ack_tokens),
    };
    Names::new(&names)
}

/// The inactivity threshold in nanoseconds; 0 means none. Jitter keeps consumers that were created
/// together from expiring together.
fn threshold(config: &ConsumerConfig, rng: &mut crate::base::Rng) -> i64 {
    const MS: i64 = 1_000_000;
    const DEFAULT: i64 = 5_000 * MS;
    let jitter = (100 + rng.below(900) as i64) * MS;
    match config.inactive_threshold.0 {
        ..=0 if config.durable_name.is_empty() => DEFAULT + jitter,
        ..=0 => 0,
        threshold if config.deliver_subject.is_empty() => threshold.saturating_add(jitter),
        threshold => threshold,
    }
}

/// The percentage of acks sampled for metrics.
fn sampled(config: &ConsumerConfig) -> u64 {
    config.sample_freq.trim_end_matches('%').parse().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    /// Each MQTT subscription with QoS 1 has one, and the allocator's next size is 896 bytes.
    #[test]
    fn a_consumer_stays_in_its_size_class() {
        assert!(size_of::<super::Consumer>() + 2 * size_of::<usize>() <= 768);
    }
}
