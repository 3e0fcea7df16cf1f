//! Handles the events of a consumer's group.

use super::entries::{self, Entry};
use super::recovered::Recovered;
use super::{Replica, Update};
use crate::base::changes::Changes;
use crate::base::disk::DiskUse;
use crate::base::sorted::SortedSet;
use crate::broker::Posts;
use crate::jetstream::common::overhead::{Charge, Kind};
use crate::jetstream::consumer::Consumer;
use crate::jetstream::consumer::core::Pin;
use crate::jetstream::events::{self, PeerInfo};
use crate::jetstream::group::{
    ApplyResult, Deferred, Drain, Event, Group, LeadershipTransfer, Owner, ReplicaState,
    Replicated, Role, Transition,
};
use crate::jetstream::plan::assignment::ConsumerAssignment;
use crate::jetstream::stream::retention;
use crate::model::{AckPolicy, ConsumerConfig, ConsumerState, RetentionPolicy};
use crate::raft::core::Snapshot;
use crate::raft::wire::{AppendEntry, EntryKind};
use crate::store::consumer::codec;
use crate::store::consumer::core::ConsumerCore;
use serde::Serialize;
use std::io;
use std::sync::Arc;

/// The committed state of a consumer.
#[derive(Debug)]
pub(super) struct CommittedState {
    pub core: ConsumerCore,
    /// Whether the start position is set. The state alone cannot show a start at sequence 1.
    pub has_begun: bool,
    /// Whether an update or snapshot from the group's log has been applied.
    pub is_in_log: bool,
    /// Whether the state is still the one that the consumer was opened with.
    is_as_opened: bool,
    pub recovered: Recovered,
    /// The reply subjects of the pull requests that wait at the leader.
    pub requests: SortedSet<Box<[u8]>>,
    /// The client that was pinned at the last leadership transfer, and the term which that has ended.
    pub pin: Option<Box<(Pin, u64)>>,
    /// When this server applied the last delivery and the last acknowledgement.
    pub last_times: (Option<i64>, Option<i64>),
    /// How many entries the last [pruning](Replica::prune) has left.
    pub kept: usize,
    /// See [`Entry::MetaIndex`].
    pub meta_index: u64,
    /// The index of the meta log at which this server last changed the configuration, or 0.
    pub configured_at: u64,
    /// The configuration with which this server last had its stream admit the consumer.
    pub admitted: Option<Arc<ConsumerConfig>>,
}

impl CommittedState {
    pub fn new(config: &ConsumerConfig, state: Option<ConsumerState>) -> Self {
        let has_begun = state.is_some();
        let core = ConsumerCore::with_state(config, state.unwrap_or_default());
        Self {
            core,
            has_begun,
            is_in_log: false,
            is_as_opened: has_begun,
            recovered: Recovered::default(),
            requests: SortedSet::new(),
            pin: None,
            last_times: (None, None),
            kept: 0,
            meta_index: 0,
            configured_at: 0,
            admitted: None,
        }
    }

    /// See [`Recovered::seq`].
    pub fn recovered_seq(&self, config: &ConsumerConfig) -> Option<u64> {
        self.recovered.seq(config, self.core.state().delivered)
    }

    pub fn replace(&mut self, state: ConsumerState) {
        self.core = ConsumerCore::with_state(self.core.config, state);
        (self.has_begun, self.is_as_opened) = (true, false);
    }

    /// Applies an update and adds the finished sequences to `done`. The core rejects replayed
    /// updates.
    fn update(&mut self, update: Update, now: i64, wall_ns: i64, done: &mut Vec<u64>) {
        (self.has_begun, self.is_in_log) = (true, true);
        let core = &mut self.core;
        match update {
            Update::Delivered { consumer_seq, seq, deliveries, time } => {
                self.last_times.0 = Some(now);
                // A log with the first delivery has the full history. Prefer it to the state file,
                // which has no checksum.
                if std::mem::take(&mut self.is_as_opened) && consumer_seq == 1 {
                    let selected_seq = core.state().selected_seq;
                    core.reset(0);
                    core.set_selected(selected_seq);
                }
                // The leader's clock may be ahead. Only a NAK, which is no new delivery, means a later time.
                let is_new = consumer_seq > core.state().delivered.consumer_seq;
                let time = if is_new { time.min(wall_ns) } else { time };
                let _ = core.update_delivered(consumer_seq, seq, deliveries, time);
                if core.config.ack_policy == AckPolicy::None {
                    done.push(seq);
                }
            }
            Update::Held { consumer_seq, seq, stored_time } => {
                let _ = core.update_delivered(consumer_seq, seq, 1, stored_time);
            }
            Update::Acked { consumer_seq, mut seq } => {
                self.last_times.1 = Some(now);
                let ConsumerState { pending, redelivered, ack_floor, .. } = core.state();
                // A client can name any sequence, also that of another consumer's message.
                if pending.contains_key(&seq) || redelivered.contains_key(&seq) {
                    done.push(seq);
                }
                if core.config.ack_policy != AckPolicy::Explicit {
                    if consumer_seq > ack_floor.consumer_seq {
                        done.extend(pending.range(..seq).map(|(seq, _)| *seq));
                    }
                    if core.config.ack_policy == AckPolicy::All && !pending.contains_key(&seq) {
                        // The leader has raised its ack floor, so the next leader must find the same.
                        return core.ack_all_late(consumer_seq, seq);
                    }
                    // Flow control may name a message that the filter has skipped.
                    seq = pending.range(..=seq).next_back().map_or(seq, |(seq, _)| *seq);
                }
                let _ = core.update_acks(consumer_seq, seq);
            }
            Update::Begins { seq, selected_seq } => {
                core.update_starting(seq.saturating_sub(1));
                core.set_selected(selected_seq);
            }
            Update::Reset(seq) => {
                self.last_times = (None, None);
                core.reset(seq.saturating_sub(1));
            }
        }
    }
}

/// The advisory that a consumer lost its quorum.
#[derive(Serialize)]
struct QuorumLost<'a> {
    stream: &'a str,
    consumer: &'a str,
    replicas: &'a [PeerInfo],
}

impl events::Event for QuorumLost<'_> {
    const TYPE: &'static str = "advisory.v1.consumer_quorum_lost";
    const COPIED_TO_SYSTEM: bool = true;

    fn subject(&self) -> String {
        format!("ADVISORY.CONSUMER.QUORUM_LOST.{}.{}", self.stream, self.consumer)
    }
}

impl Consumer {
    fn report_quorum_lost(&self) {
        let Some(stream) = self.stream.upgrade() else { return };
        let Some(account) = stream.account.upgrade() else { return };
        self.ctx.hub.log.warn(format_args!(
            "JetStream cluster consumer '{} > {} > {}' has NO quorum, stalled.",
            account.account.name, stream.name, self.name
        ));
        let replicas = &self.cluster_info().unwrap_or_default().replicas;
        events::send(
            &account,
            &QuorumLost { stream: &stream.name, consumer: &self.name, replicas },
        );
    }

    /// Has the stream recheck retention after a reset or snapshot, which finishes messages without
    /// reporting each one.
    fn recheck_retention(&self) {
        let Some(stream) = self.stream.upgrade() else { return };
        match stream.replica() {
            Some(replica) if replica.leads() => replica.enforce_retention_soon(),
            Some(replica) => replica.note_acks(&stream),
            None => {}
        }
    }
}

impl Replica {
    pub(super) fn apply_entries(
        &self,
        consumer: &Arc<Consumer>,
        entries: &[AppendEntry],
        posts: &mut Posts,
    ) -> ApplyResult {
        let (config, mut done, mut is_reset) = (consumer.config(), Vec::new(), false);
        let (now, wall_ns) = (consumer.now(), consumer.ctx.now_ns());
        let stream = consumer.stream.upgrade();
        let has_interest_retention =
            || stream.as_ref().is_some_and(|it| it.config().retention == RetentionPolicy::Interest);
        {
            let mut committed = self.committed.lock();
            committed.core.config.max_deliver = config.max_deliver;
            let items = entries.iter().flat_map(|entry| {
                entry.entries().map(|item| ((entry.header.term, entry.index()), item))
            });
            for (at, item) in items.filter(|(_, item)| item.kind == EntryKind::Normal) {
                match entries::decode(item.data) {
                    Some(Entry::Update(update)) => {
                        is_reset |= matches!(update, Update::Reset(_));
                        // Until its start was committed, the consumer held back earlier messages.
                        is_reset |= !committed.is_in_log
                            && matches!(update, Update::Begins { seq: 2.., .. });
                        // The consumer has passed over what was replayed for another one.
                        let last = committed.core.state().delivered.stream_seq;
                        if let Update::Begins { seq, .. } = update
                            && seq.checked_sub(2) == Some(last)
                            && has_interest_retention()
                        {
                            done.push(last + 1);
                        }
                        committed.update(update, now, wall_ns, &mut done);
                        let seq = committed.core.state().delivered.stream_seq;
                        committed.recovered.updated(at, seq);
                    }
                    Some(Entry::Request(reply)) => _ = committed.requests.insert(reply.into()),
                    Some(Entry::RequestGone(reply)) => _ = committed.requests.remove(reply),
                    Some(Entry::MetaIndex(index)) => committed.meta_index = index,
                    Some(Entry::Pin(pin)) => {
                        committed.pin = Some(Box::new((pin.shifted(now), at.0)))
                    }
                    None => return ApplyResult::Unreadable,
                }
            }
        }
        if let Some(proposals) = &mut consumer.state.lock().proposals {
            proposals.committed(entries, posts);
        }
        if is_reset {
            consumer.recheck_retention();
        }
        let Some(stream) = stream.filter(|_| !done.is_empty()) else {
            return ApplyResult::Done;
        };
        if !stream.leads() {
            stream.replica().inspect(|replica| replica.note_acks(&stream));
        } else if stream.config().retention != RetentionPolicy::Limits {
            if self.committed.lock().recovered_seq(&config).is_some() {
                // An ack from before a power cut must not remove the new message of its sequence.
                done.retain(|seq| !consumer.mistakes_for_delivered(*seq));
            }
            posts.later(Arc::new(retention::Done::new(&stream, consumer, done)));
        }
        ApplyResult::Done
    }
}

impl Replicated for Replica {
    type Assignment = ConsumerAssignment;
    type Asset = Consumer;

    fn asset(&self) -> Option<Arc<Consumer>> {
        self.consumer.upgrade()
    }

    fn apply(
        self: Arc<Self>,
        consumer: Arc<Consumer>,
        _: &Arc<Group>,
        entries: Vec<AppendEntry>,
        posts: &mut Posts,
    ) -> ApplyResult {
        self.apply_entries(&consumer, &entries, posts)
    }

    fn restore(
        self: Arc<Self>,
        consumer: Arc<Consumer>,
        _: &Arc<Group>,
        snapshot: Snapshot,
    ) -> ApplyResult {
        let state = match codec::decode_snapshot(&snapshot.data) {
            Ok(state) => state,
            Err(e) => {
                let (log, label) = (&consumer.ctx.hub.log, consumer.label());
                log.error(format_args!(
                    "JetStream cluster could not decode consumer snapshot for '{label}': {e}"
                ));
                return ApplyResult::Unreadable;
            }
        };
        {
            let mut committed = self.committed.lock();
            // A log snapshot applies even if it is behind, as after a reset. A snapshot inside an
            // entry (it names no peers) may be older than the entries before it.
            let before = committed.core.state().delivered;
            let is_behind = state.delivered.consumer_seq < before.consumer_seq;
            if !is_behind || !snapshot.peers.peers.is_empty() {
                committed.replace(state);
            }
            let after = committed.core.state().delivered;
            if after != before {
                committed.recovered.replaced((snapshot.term, snapshot.index), after.stream_seq);
            }
            committed.is_in_log = true;
            committed.meta_index =
                codec::meta_index(&snapshot.data).unwrap_or(committed.meta_index);
            committed.requests.clear();
        }
        consumer.recheck_retention();
        ApplyResult::Done
    }

    fn note_leader_at(&self, index: u64, has_elected: bool) {
        self.committed.lock().recovered.note_leader_at(index, has_elected);
    }

    async fn accepts_lead(&self, consumer: &Consumer, group: &Arc<Group>, term: u64) -> bool {
        let is_needed = || self.lifecycle.has(group) && group.led_term() == Some(term);
        let has_begun = self.committed.lock().has_begun;
        let is_ready = self.await_configuration(consumer, term, is_needed).await
            && (has_begun || self.await_admission(consumer, is_needed).await);
        // A later term has an event of its own.
        if !is_ready && group.led_term() == Some(term) {
            group.step_down(None);
        }
        is_ready
    }

    fn lead(
        self: &Arc<Self>,
        consumer: &Arc<Consumer>,
        term: u64,
        role: &mut Role<'_, ConsumerAssignment>,
    ) {
        self.begin_leading(consumer, term, role);
    }

    fn follow(self: &Arc<Self>, consumer: &Arc<Consumer>, _: bool) {
        self.lifecycle.apply(Transition::Follow);
        self.unlisten(consumer);
        consumer.stop_delivering();
    }

    /// A source's request needs the leader, and is repeated.
    fn respond_for_successor(consumer: &Arc<Consumer>, request: &Deferred<ConsumerAssignment>) {
        if !request.assignment.config.sourcing {
            consumer.respond_to(&request.assignment);
        }
    }

    fn report_quorum_lost(consumer: &Consumer) {
        consumer.report_quorum_lost();
    }
}

impl Owner for Replica {
    fn disk_use(&self) -> DiskUse {
        self.consumer.upgrade().map_or(DiskUse::Never, |consumer| consumer.steps.disk_use())
    }

    fn on_event(
        self: Arc<Self>,
        group: &Arc<Group>,
        event: Event,
        posts: &mut Posts,
    ) -> ApplyResult {
        self.drive(group, event, posts)
    }

    fn changes(&self) -> Arc<Changes> {
        self.driver.changes().clone()
    }

    fn may_move(&self) -> bool {
        self.assignment().group.desired.is_none()
            && self.consumer.upgrade().is_some_and(|it| it.state.lock().core.pin().is_none())
    }

    fn could_lead(&self) -> bool {
        let stream = self.consumer.upgrade().and_then(|consumer| consumer.stream.upgrade());
        let has_messages = stream.and_then(|stream| stream.replica()).is_some_and(|replica| {
            matches!(replica.state(), ReplicaState::Following | ReplicaState::Leading(_))
                && replica.group().is_some_and(|group| group.health().is_healthy)
        });
        has_messages && self.state() == ReplicaState::Following
    }

    fn snapshot(&self) -> Option<Vec<u8>> {
        let consumer = self.consumer.upgrade()?;
        let now_ns = consumer.ctx.now_ns();
        if let Some(stream) = consumer.stream.upgrade() {
            self.prune(&stream);
        }
        let committed = self.committed.lock();
        committed
            .has_begun
            .then(|| codec::encode_snapshot(committed.core.state(), now_ns, committed.meta_index))
    }

    fn save(&self) -> io::Result<()> {
        Ok(())
    }

    fn drain<'a>(&'a self, transfer: &'a LeadershipTransfer) -> Drain<'a> {
        Box::pin(async { _ = self.drain_requests(transfer).await })
    }

    fn log_memory(&self) -> Option<Charge> {
        let account = self.consumer.upgrade()?.stream.upgrade()?.account.upgrade()?;
        Some(account.overhead.charge(Kind::Logs))
    }

    fn log_max(&self) -> (u64, u64) {
        (1024, 1 << 20)
    }
}
