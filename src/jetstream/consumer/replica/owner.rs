//! Handles the events of a consumer's group.

use super::entries::{self, Entry};
use super::recovered::Recovered;
use super::{Replica, Update};
use crate::broker::Posts;
use crate::jetstream::cluster::PeerInfo;
use crate::jetstream::consumer::Consumer;
use crate::jetstream::events;
use crate::jetstream::group::{Event, Group, Owner, Told};
use crate::jetstream::stream::retention;
use crate::model::{AckPolicy, ConsumerConfig, ConsumerState, RetentionPolicy};
use crate::raft::core::Snapshot;
use crate::raft::wire::{AppendEntry, EntryKind};
use crate::store::consumer::codec;
use crate::store::consumer::core::ConsumerCore;
use serde::Serialize;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

/// The committed state of a consumer.
#[derive(Debug)]
pub(super) struct Agreed {
    pub core: ConsumerCore,
    /// Whether the start position is set. The state alone cannot show a start at sequence 1.
    pub has_begun: bool,
    /// Whether an update or snapshot from the group's log has been applied.
    pub is_in_log: bool,
    /// Whether the state is still the one that the consumer was opened with.
    is_as_opened: bool,
    pub recovered: Recovered,
    /// The reply subjects of the pull requests that wait at the leader.
    pub requests: BTreeSet<Box<[u8]>>,
    /// When this server applied the last delivery and the last acknowledgement.
    pub last_times: (Option<i64>, Option<i64>),
}

impl Agreed {
    pub fn new(config: &ConsumerConfig, state: Option<ConsumerState>) -> Self {
        let has_begun = state.is_some();
        let core = ConsumerCore::with_state(config, state.unwrap_or_default());
        Self {
            core,
            has_begun,
            is_in_log: false,
            is_as_opened: has_begun,
            recovered: Recovered::default(),
            requests: BTreeSet::new(),
            last_times: (None, None),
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
    fn update(&mut self, update: Update, now: i64, done: &mut Vec<u64>) {
        (self.has_begun, self.is_in_log) = (true, true);
        let core = &mut self.core;
        match update {
            Update::Delivered { consumer_seq, seq, deliveries, time } => {
                self.last_times.0 = Some(now);
                // A log with the first delivery has the full history. Prefer it to the state file,
                // which has no checksum.
                if std::mem::take(&mut self.is_as_opened) && consumer_seq == 1 {
                    core.reset(0);
                }
                let _ = core.update_delivered(consumer_seq, seq, deliveries, time);
                if core.config.ack_policy == AckPolicy::None {
                    done.push(seq);
                }
            }
            Update::Acked { consumer_seq, mut seq } => {
                self.last_times.1 = Some(now);
                done.push(seq);
                if core.config.ack_policy != AckPolicy::Explicit {
                    let pending = &core.state().pending;
                    done.extend(pending.range(..seq).map(|(seq, _)| *seq));
                    if core.config.ack_policy == AckPolicy::All && !pending.contains_key(&seq) {
                        return ack_all_late(core, consumer_seq, seq);
                    }
                    // Flow control may name a message that the filter has skipped.
                    seq = pending.range(..=seq).next_back().map_or(seq, |(seq, _)| *seq);
                }
                let _ = core.update_acks(consumer_seq, seq);
            }
            Update::Begins(seq) => core.update_starting(seq.saturating_sub(1)),
            Update::Reset(seq) => {
                self.last_times = (None, None);
                core.reset(seq.saturating_sub(1));
            }
        }
    }
}

/// Acknowledges everything up to a message that is no longer pending, as after `max_deliver`.
/// The leader has raised its ack floor, so the next leader must find the same one.
fn ack_all_late(core: &mut ConsumerCore, consumer_seq: u64, seq: u64) {
    let floor = core.state().ack_floor;
    if consumer_seq <= floor.consumer_seq || seq <= floor.stream_seq {
        return;
    }
    let mut state = core.state().clone();
    for (acked, _) in core.state().pending.range(..seq) {
        state.pending.remove(acked);
        state.redelivered.remove(acked);
    }
    state.redelivered.remove(&seq);
    state.ack_floor.stream_seq = seq.min(state.delivered.stream_seq);
    state.ack_floor.consumer_seq = consumer_seq.min(state.delivered.consumer_seq);
    *core = ConsumerCore::with_state(core.config, state);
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
    fn tell_quorum_lost(&self) {
        let Some(stream) = self.stream.upgrade() else { return };
        let Some(account) = stream.account.upgrade() else { return };
        self.ctx.hub.log.warn(format_args!(
            "JetStream cluster consumer '{} > {} > {}' has NO quorum, stalled.",
            account.account.name, stream.name, self.name
        ));
        let replicas = &self.cluster_info().unwrap_or_default().replicas;
        events::tell(
            &account,
            &QuorumLost { stream: &stream.name, consumer: &self.name, replicas },
        );
    }

    /// Has the stream recheck retention after a reset or snapshot, which finishes messages without
    /// reporting each one.
    fn tidy_stream(&self) {
        match self.stream.upgrade().and_then(|stream| stream.replica()) {
            Some(replica) if replica.leads() => replica.tidy_soon(),
            Some(replica) => replica.remove_leftovers_soon(),
            None => {}
        }
    }
}

impl Replica {
    pub(super) fn apply(
        &self,
        consumer: &Arc<Consumer>,
        entries: &[AppendEntry],
        posts: &mut Posts,
    ) -> Told {
        let (config, mut done, mut is_reset) = (consumer.config(), Vec::new(), false);
        let now = consumer.now();
        {
            let mut agreed = self.agreed.lock();
            agreed.core.config.max_deliver = config.max_deliver;
            let items = entries.iter().flat_map(|entry| {
                entry.entries().map(|item| ((entry.header.term, entry.index()), item))
            });
            for (at, item) in items.filter(|(_, item)| item.kind == EntryKind::Normal) {
                match entries::decode(item.data) {
                    Some(Entry::Update(update)) => {
                        is_reset |= matches!(update, Update::Reset(_));
                        // Until its start was committed, the consumer held back earlier messages.
                        is_reset |= !agreed.is_in_log && matches!(update, Update::Begins(2..));
                        agreed.update(update, now, &mut done);
                        let seq = agreed.core.state().delivered.stream_seq;
                        agreed.recovered.updated(at, seq);
                    }
                    Some(Entry::Request(reply)) => _ = agreed.requests.insert(reply.into()),
                    Some(Entry::RequestGone(reply)) => _ = agreed.requests.remove(reply),
                    None => return Told::Unreadable,
                }
            }
        }
        if let Some(proposals) = &mut consumer.state.lock().proposals {
            proposals.committed(entries, posts);
        }
        if is_reset {
            consumer.tidy_stream();
        }
        let Some(stream) = consumer.stream.upgrade().filter(|_| !done.is_empty()) else {
            return Told::Done;
        };
        if !stream.leads() {
            stream.replica().inspect(|replica| replica.remove_leftovers_soon());
        } else if stream.config().retention != RetentionPolicy::Limits {
            posts.later(Arc::new(retention::Done::new(&stream, consumer, done)));
        }
        Told::Done
    }

    fn restore(&self, consumer: &Consumer, snapshot: &Snapshot) -> Told {
        let state = match codec::decode_snapshot(&snapshot.data) {
            Ok(state) => state,
            Err(e) => {
                let (log, label) = (&consumer.ctx.hub.log, consumer.label());
                log.error(format_args!(
                    "JetStream cluster could not decode consumer snapshot for '{label}': {e}"
                ));
                return Told::Unreadable;
            }
        };
        {
            let mut agreed = self.agreed.lock();
            // A log snapshot applies even if it is behind, as after a reset. A snapshot inside an
            // entry (it names no peers) may be older than the entries before it.
            let is_behind =
                state.delivered.consumer_seq < agreed.core.state().delivered.consumer_seq;
            if !is_behind || !snapshot.peers.peers.is_empty() {
                agreed.replace(state);
            }
            let seq = agreed.core.state().delivered.stream_seq;
            agreed.recovered.replaced((snapshot.term, snapshot.index), seq);
            agreed.is_in_log = true;
            agreed.requests.clear();
        }
        consumer.tidy_stream();
        Told::Done
    }

    /// Handles an event that may block.
    fn handle(self: &Arc<Self>, consumer: &Consumer, group: &Arc<Group>, event: &Event) {
        let _leading = self.leading.lock();
        match *event {
            _ if !self.has(group) => {}
            Event::Leader { leading: true, term, .. } => self.lead(term),
            // A consumer that predates its group keeps delivering while this server takes the lead.
            Event::Leader { leader, .. }
                if leader == Some(consumer.ctx.peer_id()) && !self.leads() => {}
            Event::Leader { leader, .. } => {
                if leader.is_some() {
                    // The new leader responds to these requests.
                    self.owed.lock().clear();
                } else if self.leads() && !group.status().has_quorum {
                    consumer.tell_quorum_lost();
                }
                self.follow(consumer);
            }
            Event::QuorumLost => consumer.tell_quorum_lost(),
            _ => {}
        }
    }
}

impl Owner for Replica {
    fn take(self: Arc<Self>, group: &Arc<Group>, event: Event, posts: &mut Posts) -> Told {
        let Some(consumer) = self.consumer.upgrade().filter(|_| self.has(group)) else {
            return Told::Stopped;
        };
        match event {
            Event::Committed(entries) => self.apply(&consumer, &entries, posts),
            Event::Restore(snapshot) => self.restore(&consumer, &snapshot),
            event => {
                let group = group.clone();
                consumer.ctx.tasks.clone().spawn_blocking(move || {
                    self.handle(&consumer, &group, &event);
                    group.go_on();
                });
                Told::Later
            }
        }
    }

    fn snapshot(&self) -> Option<Vec<u8>> {
        let now_ns = self.consumer.upgrade()?.ctx.now_ns();
        let agreed = self.agreed.lock();
        agreed.has_begun.then(|| codec::encode(agreed.core.state(), now_ns))
    }

    fn save(&self) -> io::Result<()> {
        Ok(())
    }

    fn log_max(&self) -> (u64, u64) {
        (1024, 1 << 20)
    }
}
