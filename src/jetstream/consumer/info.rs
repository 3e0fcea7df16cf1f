//! Consumer information, for the API and monitoring.

use super::Consumer;
use super::core::{Core, DeadLetterCounts, Held};
use super::outlet::Out;
use super::turn::source;
use crate::base::duration::GoDuration;
use crate::base::json::is_zero;
use crate::broker::Posts;
use crate::jetstream::group::extensions::log_extensions;
use crate::jetstream::group::info::ClusterInfo;
use crate::jetstream::metadata;
use crate::jetstream::plan::extensions::{ConsumerExtensions, Extensions, Status};
use crate::model::{ConsumerConfig, ConsumerState, SequencePair, Time};
use crate::store::stream::StoredMessage;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A consumer as responses describe it.
#[derive(Clone, Debug, Serialize)]
pub struct ConsumerInfo {
    /// The stream's name.
    pub stream_name: String,
    /// Its name.
    pub name: String,
    /// The creation time.
    pub created: Time,
    /// The configuration; monitoring includes it only on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<ConsumerConfig>,
    /// The last delivery.
    pub delivered: SequenceInfo,
    /// The position up to which all messages are acked.
    pub ack_floor: SequenceInfo,
    /// Messages that wait for an acknowledgement.
    pub num_ack_pending: usize,
    /// Messages that were delivered again.
    pub num_redelivered: usize,
    /// Pull requests that wait.
    pub num_waiting: usize,
    /// Messages that are still to be delivered.
    pub num_pending: u64,
    /// Those of them that wait for their key.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_deferred: usize,
    /// Its servers, in a cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterInfo>,
    /// Whether there is a subscription to the deliver subject.
    #[serde(skip_serializing_if = "is_zero")]
    pub push_bound: bool,
    /// Whether delivery is paused.
    #[serde(skip_serializing_if = "is_zero")]
    pub paused: bool,
    /// The time until the pause ends.
    #[serde(skip_serializing_if = "is_zero")]
    pub pause_remaining: GoDuration,
    /// When this information was gathered.
    pub ts: Time,
    /// The state of the priority groups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub priority_groups: Vec<PriorityGroupState>,
    /// Its extensions, if its metadata names any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ext: Option<Box<ConsumerExtInfo>>,
}

/// The state of a consumer's extensions.
#[derive(Clone, Debug, Serialize)]
pub struct ConsumerExtInfo {
    /// Which of them run.
    #[serde(flatten)]
    pub status: Status,
    /// Its dead letters; only the leader knows them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<DeadLetterCounts>,
    /// Its keys; only the leader knows them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_ack_pending_per_subject: Option<KeyCounts>,
}

/// The figures of a consumer with limits per key.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct KeyCounts {
    /// Keys that have unacknowledged or deferred messages.
    pub keys: usize,
    /// Messages that wait for their key.
    pub deferred: usize,
}

/// How many of the pending messages in a stored state are deferred.
pub(super) fn deferred_in(state: &ConsumerState) -> usize {
    let pending = state.pending.values();
    pending.filter(|pending| Some(pending.timestamp) == Held::Deferred.stored_time()).count()
}

/// A position, and when it last changed.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct SequenceInfo {
    /// The delivery sequence.
    pub consumer_seq: u64,
    /// The stream sequence.
    pub stream_seq: u64,
    /// The time of the last change since the server started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_active: Option<Time>,
}

/// The client that is pinned to a group.
#[derive(Clone, Debug, Default, Serialize)]
pub struct PriorityGroupState {
    /// The priority group's name.
    pub group: String,
    /// The pinned client's id.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pinned_client_id: String,
    /// When the client was pinned.
    pub pinned_ts: Time,
}

impl Consumer {
    /// The state of its extensions, if its metadata names any.
    pub(super) fn ext_info(&self, core: &Core) -> Option<Box<ConsumerExtInfo>> {
        let mut status = ConsumerExtensions::status(core.config())?;
        self.replica().and_then(|it| it.group()).inspect(|group| group.qualify(&mut status));
        let keys = |keys| KeyCounts { keys, deferred: core.num_deferred() };
        let led = Some(core).filter(|_| self.leads());
        Some(Box::new(ConsumerExtInfo {
            status,
            dead_letter: led.and_then(Core::letter_counts),
            max_ack_pending_per_subject: led.and_then(Core::num_keys).map(keys),
        }))
    }

    /// Logs the `ext.` keys that cannot be used, and the extensions that it had `before` an update.
    pub(super) fn log_extensions(&self, before: Option<&ConsumerConfig>) {
        let (config, label) = (self.config(), || format!("consumer '{}'", self.label()));
        let ended = before.map(|before| ConsumerExtensions::ended(before, &config));
        log_extensions(&self.ctx, ConsumerExtensions::status(&config), ended, label);
    }

    /// Updates `num_pending` and `push_bound`, and drops requests that lost their subscriber.
    pub(super) fn refresh(self: &Arc<Self>, posts: &mut Posts) {
        let stream = self.stream.upgrade().filter(|stream| !stream.is_damaged());
        let account = stream.as_ref().and_then(|stream| stream.account.upgrade());
        let mut state = self.state.lock();
        if state.listeners.is_some() {
            let was_active = state.core.is_active();
            self.watch_interest(&mut state);
            if state.core.is_active() != was_active {
                self.fire_timer_now();
            }
        }
        if let (Some(stream), Some(account)) = (&stream, &account) {
            let mut out = Out::new(self, &account.account, posts);
            let (mut messages, mut message) = (stream.lock(), StoredMessage::default());
            let mut source = source(&mut messages, &mut message);
            // If the store fails, the previous count stays.
            let _ = state.core.sync(&mut source, &mut out);
            state.core.forget_gone(&mut out);
        }
    }

    /// Notes whether the client left the name to the server. Information then has none in `config`.
    pub fn set_nameless(&self, is_nameless: bool) {
        self.is_nameless.store(is_nameless, Ordering::Relaxed);
    }

    /// The information with this server's version and API level in its metadata. Lists and
    /// monitoring have neither.
    pub fn info_with_server(self: &Arc<Self>) -> ConsumerInfo {
        let mut info = self.info();
        info.config.iter_mut().for_each(|config| metadata::add_server(&mut config.metadata));
        info
    }

    /// The consumer's information. Must not be called during a delivery.
    pub fn info(self: &Arc<Self>) -> ConsumerInfo {
        self.publish(|posts| self.refresh(posts));
        self.last_info()
    }

    /// Like [`Consumer::info`], for monitoring: while the disk holds its stream up, it keeps the last counts.
    pub fn recent_info(self: &Arc<Self>) -> ConsumerInfo {
        if self.is_held_up() { self.last_info() } else { self.info() }
    }

    pub(super) fn is_held_up(&self) -> bool {
        self.stream.upgrade().is_some_and(|stream| stream.is_held_up())
    }

    fn last_info(self: &Arc<Self>) -> ConsumerInfo {
        let (now, wall_ns) = (self.now(), self.ctx.now_ns());
        let stream = self.stream.upgrade();
        let cluster = self.cluster_info();
        // A follower reports the committed state, and so does a leader whose reset may yet be lost.
        let is_resetting = self.state.lock().proposals.as_ref().is_some_and(|it| it.is_resetting());
        let is_follower = !self.leads();
        let follows = self
            .replica()
            .filter(|replica| (is_follower || is_resetting) && replica.group().is_some());
        let applied = follows.as_ref().map(|replica| replica.last_times());
        let committed = follows.map(|replica| replica.committed());
        let state = self.state.lock();
        let core = &state.core;
        let time = |at: i64| Time::from_unix_ns(at - now + wall_ns);
        let (mut delivered, mut floor) = core.positions();
        let (last_delivery, last_ack) = applied.unwrap_or_else(|| core.last_times());
        let sequence = |at: SequencePair, last: Option<i64>| SequenceInfo {
            consumer_seq: at.consumer_seq,
            stream_seq: at.stream_seq,
            last_active: last.map(time),
        };
        let (mut num_ack_pending, mut num_redelivered) = core.outstanding();
        // Only the leader knows what is left to deliver.
        let num_pending = if is_follower && committed.is_some() { 0 } else { core.left() };
        let num_deferred = if committed.is_some() { 0 } else { core.num_deferred() };
        if let Some(committed) = committed {
            (delivered, floor) = (committed.delivered, committed.ack_floor);
            (num_ack_pending, num_redelivered) =
                (committed.pending.len() - deferred_in(&committed), committed.redelivered.len());
        }
        let mut config = ConsumerConfig::clone(core.config());
        if self.is_nameless.load(Ordering::Relaxed) {
            config.name.clear();
        }
        let once = config.max_deliver == 1;
        let paused = core.paused(wall_ns);
        let until = config.pause_until.filter(|_| paused);
        ConsumerInfo {
            stream_name: stream.map(|stream| stream.name.clone()).unwrap_or_default(),
            name: self.name.clone(),
            created: self.created,
            config: Some(config),
            delivered: sequence(delivered, last_delivery),
            ack_floor: sequence(floor, last_ack),
            num_ack_pending,
            // Without redeliveries, the counts only mark exhausted messages.
            num_redelivered: if once { 0 } else { num_redelivered },
            num_waiting: core.num_waiting() + state.requests.len(),
            num_pending,
            num_deferred,
            cluster,
            push_bound: core.is_active(),
            paused,
            pause_remaining: GoDuration(until.map_or(0, |until| until.unix_ns() - wall_ns)),
            ts: Time::from_unix_ns(wall_ns),
            priority_groups: groups(core, time),
            ext: self.ext_info(core),
        }
    }
}

fn groups(core: &Core, time: impl Fn(i64) -> Time) -> Vec<PriorityGroupState> {
    let Some(group) = core.config().priority_groups.first() else { return Vec::new() };
    let mut state = PriorityGroupState { group: group.clone(), ..PriorityGroupState::default() };
    if let Some(pin) = core.pin() {
        state.pinned_client_id.clone_from(&pin.id);
        state.pinned_ts = time(pin.since);
    }
    vec![state]
}
