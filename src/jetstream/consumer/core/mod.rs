//! The state machine of a consumer. It uses no clock, disk or network: times and messages come in
//! as arguments, and what it sends goes to an [`Outlet`].
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | the state, and what goes in and out |
//! | `delivery.rs` | the next delivery |
//! | `pending.rs` | messages that wait for an acknowledgement |
//! | `ack_subject.rs` | the reply subject of a delivery |
//! | `acks.rs` | acknowledgements of all kinds |
//! | `redelivery.rs` | ack wait, backoff and redelivery |
//! | `pull.rs` `requests.rs` | new and waiting pull requests |
//! | `groups.rs` | which of them gets a message |
//! | `push.rs` | heartbeats and flow control of push consumers |
//! | `pace.rs` | replay at the original speed, and rate limits |
//! | `lag.rs` | how many messages are still to be delivered |
//! | `letters.rs` | dead letters |
//! | `keys.rs` | order per key |
//! | `unsaved.rs` | what has changed since the state was saved |
//! | `life.rs` | the first sequence, the stored state, removal when unused |
//!
//! Times are nanoseconds of a monotonic clock; only differences matter.

mod ack_subject;
mod acks;
mod delivery;
mod groups;
mod keys;
mod lag;
mod letters;
mod life;
#[cfg(test)]
mod model_tests;
mod pace;
mod pending;
mod pull;
mod push;
mod redelivery;
mod requests;
mod status;
mod unsaved;

pub use acks::{Token, nak_delay};
pub use letters::{DeadLetter, DeadLetterCounts, LETTER_PREFIX, Reason};
pub use life::Inactivity;
pub use pending::{Held, Room};
pub use requests::Request;
pub use unsaved::Unsaved;

use crate::base::lazy_box::LazyBox;
use crate::base::limits::{FREE_PENDING, PENDING_COST};
use crate::ds::generic_sublist::SimpleSublist;
use crate::jetstream::plan::extensions::{ConsumerExtensions, Extensions};
use crate::jetstream::stream::FilterIndex;
use crate::jetstream::stream::removals::Removals;
use crate::model::{AckPolicy, ConsumerConfig, SequencePair, Time};
use crate::store::stream::{Filter, StoreError, StoredMessage, StreamStore};
use crate::wire::subject;
pub use groups::Pin;
use keys::Keys;
use lag::Lag;
use letters::DeadLetters;
use pace::Pace;
use pending::{Entry, Pending};
use push::Push;
use requests::Requests;
use std::collections::VecDeque;
use std::sync::Arc;
use unsaved::Redelivered;

/// Whether a subject has subscribers that can take a message now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
    /// The subject has no subscribers.
    None,
    /// A subscriber has too much unread output.
    Behind,
    /// The subscribers can take more.
    Ready,
}

/// A state change to replicate. Times are on the core's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// A message was delivered; with its delivery count.
    Delivered { consumer_seq: u64, seq: u64, deliveries: u64, time: i64 },
    /// A message is pending without an ack wait. `stored_time` is that of [`Held::stored_time`], or
    /// tells that its delivery was taken back.
    Held { consumer_seq: u64, seq: u64, stored_time: i64 },
    /// A message is acked or dropped; with `ack_policy: all`, so are all before it.
    Acked { consumer_seq: u64, seq: u64 },
    /// The consumer begins at `seq`; with [`crate::model::ConsumerState::selected_seq`].
    Begins { seq: u64, selected_seq: u64 },
    /// Delivery restarts at this position.
    Reset(u64),
}

/// Receives a consumer's output.
pub trait Outlet {
    /// Sends a message. `subject` is what the receiver sees; `to` if it is empty.
    fn message(&mut self, to: &[u8], subject: &[u8], reply: &[u8], headers: &[u8], payload: &[u8]);
    /// Sends a status message, which has no payload.
    fn send(&mut self, to: &[u8], reply: &[u8], headers: &[u8], payload: &[u8]) {
        self.message(to, b"", reply, headers, payload);
    }
    /// Publishes the dead letter of a message. Its reply subject ends with `token`.
    fn letter(&mut self, message: &StoredMessage, letter: &DeadLetter, token: &str);
    /// Whether this subject has subscribers.
    fn wants(&mut self, subject: &[u8]) -> Interest;
    /// Whether this subject has subscribers, however far behind they are.
    fn has_interest(&mut self, subject: &[u8]) -> bool {
        self.wants(subject) != Interest::None
    }
    /// Whether so much was sent that the rest should wait for the next turn.
    fn is_full(&self) -> bool;
    /// Publishes an advisory or a metric.
    fn event(&mut self, event: Event<'_>);
    /// Reports an unreadable message. Returns whether it will be repaired from another replica.
    fn repairs(&mut self, _: &StoreError) -> bool {
        false
    }
    /// A unique token that cannot be guessed.
    fn unique(&mut self) -> String;
}

/// An advisory or a metric.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// A sampled acknowledgement, with its latency.
    Acked { seq: u64, consumer_seq: u64, deliveries: u64, delay: i64 },
    /// A client sent `-NAK`.
    Naked { seq: u64, consumer_seq: u64, deliveries: u64 },
    /// A message was terminated.
    Terminated { seq: u64, consumer_seq: u64, deliveries: u64, reason: &'a str },
    /// A message reached `max_deliver`.
    MaxDeliveries { seq: u64, deliveries: u64 },
    /// As many messages are deferred as `max_ack_pending` allows to be out.
    DeferredLimit { deferred: usize },
    /// A client was pinned.
    Pinned { group: &'a str, id: &'a str },
    /// A client was unpinned.
    Unpinned { group: &'a str, reason: &'a str },
    /// The consumer was paused or resumed.
    Paused { paused: bool, until: Time },
    /// A message cannot be read.
    Unreadable { error: &'a StoreError },
}

/// The messages of the stream.
pub struct Source<'a> {
    /// The messages.
    pub store: &'a mut dyn StreamStore,
    /// The stream's recently removed messages.
    pub removals: &'a Removals,
    /// Knows the last matches of filters, in a stream with many.
    pub filters: Option<&'a FilterIndex>,
    /// Later messages wait for their sync, and must not be delivered yet.
    pub durable_seq: u64,
    /// The buffer for loaded messages.
    pub message: &'a mut StoredMessage,
}

/// Whether the stream has this sequence, readable or not. A sequence beyond the end counts,
/// because this replica may lag.
pub(super) fn is_in_store(store: &mut dyn StreamStore, seq: u64) -> bool {
    crate::base::long_step::count(1);
    seq > store.last_seq()
        || !matches!(store.subject_for_seq(seq), Err(StoreError::NotFound | StoreError::Eof))
}

impl Source<'_> {
    fn holds(&mut self, seq: u64) -> bool {
        is_in_store(self.store, seq)
    }
}

/// Why nothing more is delivered now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// The turn has reached its limit.
    Full,
    /// There is nothing more to deliver. The next message changes that.
    CaughtUp,
    /// The next message waits for its sync.
    Unsynced,
    /// `max_ack_pending` is reached, until a message is acknowledged or removed.
    AckPending,
    /// No client is there to deliver to, or none may get messages now. A request, an
    /// acknowledgement or a deadline changes that.
    Idle,
    /// The receiving client has too much unread output.
    Behind,
}

/// The consumer's subject filters.
#[derive(Debug)]
enum Filters {
    All,
    /// It is read from the configuration.
    One,
    Several(Box<SimpleSublist>),
}

impl Filters {
    fn new(config: &ConsumerConfig) -> Self {
        let one = Some(&config.filter_subject).filter(|subject| !subject.is_empty());
        let mut subjects = one.into_iter().chain(&config.filter_subjects).map(String::as_bytes);
        match (subjects.next(), subjects.next()) {
            (None, _) => Self::All,
            (Some(_), None) => Self::One,
            (Some(one), Some(two)) => {
                let mut set = SimpleSublist::new();
                for subject in [one, two].into_iter().chain(subjects) {
                    // Validation has refused invalid subjects.
                    let _ = set.insert(subject, ());
                }
                Self::Several(Box::new(set))
            }
        }
    }

    /// `config` is the one that they were made of.
    fn get<'a>(&'a self, config: &'a ConsumerConfig) -> Filter<'a> {
        match self {
            Self::All => Filter::All,
            Self::One => Filter::of(
                config.filter_subjects.first().unwrap_or(&config.filter_subject).as_bytes(),
            ),
            Self::Several(set) => Filter::Set(set),
        }
    }
}

/// The prefixes of a consumer's reply subjects.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// The ack subject prefix.
    ack: Box<[u8]>,
}

impl Names {
    const ACK: &str = "$JS.ACK.";

    /// The prefixes that end with these tokens, which name the consumer and end with a dot.
    pub fn new(tokens: &str) -> Self {
        Self { ack: [Self::ACK, tokens].concat().into_bytes().into() }
    }

    /// Whether `name`, as in `stream.consumer`, is the consumer's.
    fn is_own(&self, name: &[u8]) -> bool {
        self.ack.ends_with(&[b".", name, b"."].concat())
    }

    /// The flow control subject prefix.
    fn flow(&self) -> Vec<u8> {
        [&b"$JS.FC."[..], self.ack.get(Self::ACK.len()..).unwrap_or_default()].concat()
    }
}

/// A consumer's delivery state.
#[derive(Debug)]
pub struct Core {
    config: Arc<ConsumerConfig>,
    names: Names,
    filters: Filters,
    /// The next sequence of the stream to look at.
    next: u64,
    /// With "last per subject": the messages to deliver first.
    first: LazyBox<VecDeque<u64>>,
    delivered: SequencePair,
    floor: SequencePair,
    pending: Pending,
    /// Redelivery counts, including those of messages that reached `max_deliver`.
    redelivered: Redelivered,
    /// The queue of redeliveries.
    again: VecDeque<u64>,
    /// When the earliest ack wait ends.
    check_at: Option<i64>,
    lag: Lag,
    /// Only pull consumers have any.
    requests: LazyBox<Requests>,
    /// How often this turn has passed over a request.
    passed: usize,
    pin: Option<Box<Pin>>,
    push: Option<Box<Push>>,
    pace: Option<Box<Pace>>,
    letters: Option<Box<DeadLetters>>,
    keys: Option<Box<Keys>>,
    /// The inactivity threshold in nanoseconds; 0 means none.
    threshold: i64,
    last_used: i64,
    last_delivery: Option<i64>,
    last_ack: Option<i64>,
    /// Why the last turn ended.
    rest: StopReason,
    /// The state has changed since it was saved.
    changed: bool,
    /// The stream's retention depends on which messages are finished.
    reports_done: bool,
    /// Whether the stream is a work queue, in which no message has a second consumer.
    pub(super) is_in_queue: bool,
    room: Room,
    done: Vec<u64>,
    /// Changes to replicate; `None` without replicas.
    // The box keeps idle consumers in a smaller size class.
    #[allow(clippy::box_collection)]
    updates: Option<Box<Vec<Update>>>,
}

impl Core {
    /// Applies an updated configuration.
    pub fn configure(&mut self, config: Arc<ConsumerConfig>, now: i64) {
        let filters = |config: &ConsumerConfig| {
            (config.filter_subject.clone(), config.filter_subjects.clone())
        };
        if filters(&config) != filters(&self.config) {
            self.filters = Filters::new(&config);
            self.lag.forget();
        }
        if config.deliver_subject != self.config.deliver_subject {
            // Subscribers of the new subject know nothing of deliveries to the old one.
            self.requeue_all();
        }
        self.config = config;
        self.configure_extensions();
        self.check_at = (!self.pending.is_empty()).then_some(now);
        self.last_used = now;
    }

    fn configure_extensions(&mut self) {
        let ConsumerExtensions { dead_letter, key_limits } = ConsumerExtensions::of(&self.config);
        self.configure_letters(dead_letter);
        self.configure_keys(key_limits);
    }

    /// Its configuration.
    pub fn config(&self) -> &Arc<ConsumerConfig> {
        &self.config
    }

    /// The messages finished since the last call, for the stream's retention.
    pub fn take_done(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.done)
    }

    /// The changes to replicate since the last call.
    pub fn take_updates(&mut self) -> Vec<Update> {
        self.updates.as_deref_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Sets whether changes are collected for the replicas.
    pub fn set_collects_updates(&mut self, enabled: bool) {
        self.updates = enabled.then(Box::default);
    }

    /// The reply subjects of the pull requests that wait.
    pub fn waiting_replies(&self) -> impl Iterator<Item = &[u8]> {
        self.requests.replies()
    }

    fn record_update(&mut self, update: Update) {
        if let Some(updates) = &mut self.updates {
            updates.push(update);
        }
    }

    /// Records that a pending message is deferred or exhausted.
    fn record_held(&mut self, seq: u64) {
        self.changed = true;
        if let Some(&Entry { consumer_seq, held, .. }) = self.pending.get(seq)
            && let Some(stored_time) = held.stored_time()
        {
            self.record_update(Update::Held { consumer_seq, seq, stored_time });
        }
    }

    /// Whether a delivery must be committed before its message is sent. Otherwise a new leader
    /// could not tell which acks to expect, nor which keys are out.
    pub fn waits_for_commit(&self) -> bool {
        self.config.ack_policy != AckPolicy::None
            && (!self.config.flow_control || self.keys.is_some())
    }

    /// Whether the state to save has changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// Marks the state as unsaved.
    pub fn change(&mut self) {
        self.changed = true;
    }

    /// Whether the last turn stopped at `max_ack_pending`, so that an acknowledgement allows more
    /// deliveries.
    pub fn is_at_max_ack_pending(&self) -> bool {
        self.rest == StopReason::AckPending
    }

    /// Whether a delivered message waits for its acknowledgement.
    pub fn awaits_acks(&self) -> bool {
        !self.pending.is_empty()
    }

    /// What the pending messages count against the account, bytes.
    pub fn pending_memory(&self) -> usize {
        self.pending.len().saturating_sub(FREE_PENDING) * PENDING_COST
    }

    /// Sets how much of the account's memory for pending messages is left.
    pub fn set_room(&mut self, room: Room) {
        self.room = room;
    }

    /// Whether the consumer is paused.
    pub fn paused(&self, wall_ns: i64) -> bool {
        self.config.pause_until.is_some_and(|until| wall_ns < until.unix_ns())
    }

    /// Messages that are still to be delivered for the first time.
    pub fn left(&self) -> u64 {
        (self.first.len() + self.pending.deferred()) as u64 + self.lag.left
    }

    fn is_done(&mut self, seq: u64) {
        if self.reports_done {
            self.done.push(seq);
        }
    }

    /// Whether this consumer still needs a message.
    pub fn needs(&self, seq: u64, subject: &[u8]) -> bool {
        if !self.filters.get(&self.config).matches(subject) {
            return false;
        }
        let waits = match self.config.ack_policy {
            AckPolicy::Explicit | AckPolicy::All if seq < self.next && self.first.is_empty() => {
                self.pending.get(seq).is_some()
            }
            _ => seq > self.floor.stream_seq,
        };
        // A message that reached `max_deliver` stays in the stream.
        waits || self.redelivered.contains_key(&seq)
    }

    /// The consumer needs no message before this range, and all that it takes after it.
    pub fn in_progress(&self) -> std::ops::Range<u64> {
        let exhausted = self.redelivered.keys().next().copied();
        exhausted.unwrap_or(u64::MAX).min(self.floor.stream_seq + 1)..self.next
    }

    /// Whether the ack policy is `explicit` or `all`.
    pub fn acknowledges(&self) -> bool {
        matches!(self.config.ack_policy, AckPolicy::Explicit | AckPolicy::All)
    }

    /// Whether messages of this subject are delivered.
    pub fn takes(&self, subject: &[u8]) -> bool {
        self.filters.get(&self.config).matches(subject)
    }

    /// The next deadline, if there is one.
    pub fn next_due(&self, wall_ns: i64, now: i64) -> Option<i64> {
        let pause = self.config.pause_until.map(|until| until.unix_ns());
        let resumes = pause.filter(|until| *until > wall_ns).map(|until| until - wall_ns + now);
        let waits_for_room = self.room != Room::Ample
            && self.rest == StopReason::AckPending
            && self.pending.len() >= FREE_PENDING.min(self.most_pending());
        [
            self.check_at,
            self.requests.next_due(),
            self.pin.as_ref().map(|pin| pin.ends),
            self.push.as_ref().and_then(|push| push.next_heartbeat()),
            self.pace.as_ref().and_then(|pace| pace.waits_until()),
            self.letters.as_ref().and_then(|letters| letters.next_due()),
            self.keys.as_ref().and_then(|keys| keys.next_due()),
            waits_for_room.then(|| now.saturating_add(Room::LOOK_AGAIN)),
            self.next_life_check(),
            resumes,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Handles due deadlines, except for deliveries.
    pub fn tick(&mut self, now: i64, out: &mut dyn Outlet) {
        self.pace.iter_mut().for_each(|pace| pace.tick(now));
        self.expire(now, out);
        if self.keys.is_some() {
            self.tick_keys(now);
        }
        self.unpin_expired(now, out);
        self.send_heartbeat(now, out);
        // The first test keeps a push consumer from allocating its requests.
        if self.requests.next_due().is_some() && self.requests.is_due(now) {
            // As upstream, a heartbeat ends `no_wait` requests that `max_ack_pending` holds up.
            let end = self.rest == StopReason::AckPending || self.requests.take_ending();
            let idle = self.idle();
            self.requests.sweep(now, end, &idle, out);
        }
    }
}

/// Whether messages must not be delivered to this subject, because the API would take them for
/// requests of the server itself.
pub fn is_reserved(subject: &[u8]) -> bool {
    let mut tokens = subject::tokens(subject);
    let (Some(first), Some(second)) = (tokens.next(), tokens.next()) else { return false };
    first == b"$JS" && (second == b"API" || second == b"ACK" || tokens.next() == Some(b"API"))
}
