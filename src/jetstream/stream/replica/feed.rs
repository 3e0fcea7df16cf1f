//! The sending side of a catch-up: sends a replica the messages that it lacks. Go: `runCatchup`.

use super::catch_up::{LONG_PAUSE, POLL, SyncRequest};
use super::damage::Damage;
use super::entries::{MESSAGE, Message};
use super::{FinalState, Gap, Replica};
use crate::base::{Mono, json, tasks, text};
use crate::broker::{Posts, service};
use crate::jetstream::group::{Group, Node, ReplicaState};
use crate::jetstream::stream::Stream;
use crate::raft::wire::PeerId;
use crate::store::stream::{Filter, StoreError, StoredMessage};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The maximum unacked bytes of one catch-up.
const BYTES_MAX: usize = 8 << 20;
/// Parts leave together until they have this size.
const BATCH_BYTES: usize = 64 << 10;
/// The default `max_outstanding_catchup`: the maximum unacked bytes of all catch-ups.
const TOTAL_BYTES_MAX: usize = 64 << 20;
/// Without room in that budget, a catch-up sends one part at this interval, or its peer would give up.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// A peer that is silent for this long leaves its part of the budget to the others.
const SILENCE: Duration = Duration::from_secs(10);
/// The ack timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The parts of a catch-up that are not acknowledged yet.
struct Window<'a> {
    node: &'a Node,
    /// The last sequence and the size of each.
    parts: VecDeque<(u64, usize)>,
    bytes: usize,
    /// Those of `bytes` that count against `max_outstanding_catchup`.
    charged: usize,
    sent_at: Option<Mono>,
    /// Whether all parts have a reply subject, or only the last of each batch.
    acks_each_part: bool,
}

impl<'a> Window<'a> {
    fn new(node: &'a Node, acks_each_part: bool) -> Self {
        node.groups.catch_ups.fetch_add(1, Ordering::Relaxed);
        Self { node, parts: VecDeque::new(), bytes: 0, charged: 0, sent_at: None, acks_each_part }
    }

    fn budget(&self) -> usize {
        let total = usize::try_from(self.node.ctx.options.load().max_catchup).ok();
        total.filter(|total| *total > 0).unwrap_or(TOTAL_BYTES_MAX)
    }

    /// Catch-ups share the server's budget equally. A part that exceeds one share takes nothing from the others.
    fn share(&self) -> usize {
        (self.budget() / self.node.groups.catch_ups.load(Ordering::Relaxed)).clamp(1, BYTES_MAX)
    }

    fn has_room(&self, now: Mono) -> bool {
        let outstanding = self.node.groups.catch_up_bytes.load(Ordering::Relaxed);
        self.bytes < self.share() && outstanding < self.budget()
            || self.parts.is_empty() && self.sent_at.is_none_or(|at| now.since(at) >= KEEP_ALIVE)
    }

    fn sent(&mut self, seq: u64, bytes: usize, now: Mono) {
        self.parts.push_back((seq, bytes));
        self.bytes += bytes;
        self.charged += bytes;
        self.sent_at = Some(now);
        self.node.groups.catch_up_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.charge_at_most(self.share());
    }

    fn acknowledged(&mut self, seq: u64) {
        while let Some((_, bytes)) = self.parts.pop_front_if(|(last, _)| *last <= seq) {
            self.bytes -= bytes;
        }
        self.charge_at_most(self.bytes.min(self.share()));
    }

    fn charge_at_most(&mut self, bytes: usize) {
        let excess = self.charged.saturating_sub(bytes);
        self.charged -= excess;
        self.node.groups.catch_up_bytes.fetch_sub(excess, Ordering::Relaxed);
    }
}

impl Drop for Window<'_> {
    fn drop(&mut self) {
        self.charge_at_most(0);
        self.node.groups.catch_ups.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The latest catch-up of a peer.
#[derive(Debug)]
pub(super) struct Feed {
    /// The peer's inbox. A new request replaces it, which ends the previous catch-up.
    to: Vec<u8>,
    /// Sequences that the peer has not acknowledged.
    lag: u64,
    /// When the lag of a catch-up that has broken off stops counting. A peer that has not asked again
    /// by then has got the rest elsewhere.
    expires: Option<Mono>,
}

impl Replica {
    /// How many sequences a peer still has to fetch from this leader. Its log may be complete
    /// already.
    pub fn catch_up_lag(&self, peer: PeerId, now: Mono) -> u64 {
        let counts = |feed: &&Feed| feed.expires.is_none_or(|at| now < at);
        self.state.lock().feeds.get(&peer.to_string()).filter(counts).map_or(0, |feed| feed.lag)
    }

    /// Answers a request for messages. Blocks.
    pub(super) async fn feed(&self, request: &[u8], to: &[u8]) {
        let Ok(request) = json::from_slice::<SyncRequest>(request) else { return };
        let (Some(stream), Some(group)) = (self.stream.upgrade(), self.group()) else { return };
        let lag = request.last_seq.saturating_sub(request.first_seq.saturating_sub(1));
        // A follower may ask for what the term's first entry names before its leader has begun to lead.
        let is_about_to_lead = || {
            group.status().is_leader
                && matches!(self.state(), ReplicaState::Joining | ReplicaState::Following)
                && self.lifecycle.has(&group)
        };
        self.wait_until(None, || !is_about_to_lead()).await;
        if !self.serves(&stream, &request) {
            return;
        }
        let feed = Feed { to: to.to_vec(), lag, expires: None };
        self.state.lock().feeds.insert(request.peer.clone(), feed);
        // A follower may apply an entry before its leader does, or before a new leader knows that it
        // is committed. Waiting for an entry that is not in the log might never end.
        let status = group.status();
        let is_logged = request.min_applied <= status.last.1;
        let needed = if is_logged { request.min_applied } else { status.commit };
        self.wait_until(None, || group.status().applied >= needed || !self.leads()).await;
        // The peer removes what this leader lacks, which may be a lost block until it has compared.
        let is_replaced =
            || self.state.lock().feeds.get(&request.peer).is_none_or(|it| it.to != to);
        while request.final_state && self.leads() && self.awaits_first_comparison() {
            if is_replaced() || stream.ctx.tasks.is_cancelled() {
                return;
            }
            stream.ctx.hub.env.clock().sleep(POLL).await;
        }
        if stream.state().last_seq < request.last_seq {
            // Sending a gap instead would lose messages that another replica may have.
            self.warn(&format!("sequence {} is not here, stepping down", request.last_seq));
            group.step_down(None);
        } else if let Err(problem) = self.send_parts(&stream, &request, to).await {
            self.warn(&problem);
        }
        // A peer asks its leader again, but need not return to another replica.
        let wait = if request.source.is_empty() { 2 * LONG_PAUSE } else { Duration::ZERO };
        let expires = stream.ctx.hub.env.clock().now().after(wait);
        if let Some(feed) =
            self.state.lock().feeds.get_mut(&request.peer).filter(|feed| feed.to == to)
        {
            feed.expires = Some(expires);
        }
    }

    /// Whether a request is this replica's to answer: as the leader, or because it is named and has
    /// the messages.
    fn serves(&self, stream: &Stream, request: &SyncRequest) -> bool {
        if request.source.is_empty() {
            return self.leads();
        }
        // A replica that is restoring a later snapshot has applied its deletions already.
        let is_ahead = |group: Arc<Group>| {
            group.status().applied >= request.min_applied
                || self.is_catching_up() && stream.applied_seq() > request.last_seq
        };
        request.source == stream.ctx.peer_id().to_string()
            && !self.is_damaged()
            && stream.state().last_seq >= request.last_seq
            && self.group().is_some_and(is_ahead)
    }

    async fn send_parts(
        &self,
        stream: &Arc<Stream>,
        request: &SyncRequest,
        to: &[u8],
    ) -> Result<(), String> {
        let Some(node) = self.node() else { return Ok(()) };
        let (inbox, clock) = (node.inbox("ACK"), stream.ctx.hub.env.clock());
        let mut acks = node.subscribe_replies(format!("{inbox}.*"));
        let mut window = Window::new(&node, !request.batch_acks);
        let (mut next, last, mut heard_at) =
            (request.first_seq.max(1), request.last_seq, clock.now());
        while self.serves(stream, request) && !self.is_damaged() {
            let now = clock.now();
            let is_silent = !window.parts.is_empty() && now.since(heard_at) > SILENCE;
            if is_silent {
                window.charge_at_most(0);
            }
            while next <= last && !is_silent && window.has_room(now) {
                let mut posted = Ok(next);
                service::publish(&node.ctx.hub, node.endpoint(), |posts| {
                    posted =
                        self.post_batch(stream, &mut window, (request, next), (to, &inbox), posts);
                });
                next = posted.map_err(|e| {
                    Damage::behind(&e).map(|damage| stream.begin_repair(damage));
                    format!("Error loading message for catchup: {e}")
                })?;
            }
            let is_stalled = clock.now().since(heard_at) > TIMEOUT;
            // A stall after the last part counts as done: either only acks were lost, or the peer
            // asks again.
            let first = window.parts.front().filter(|_| !is_stalled || next <= last);
            let lag = (last + 1).saturating_sub(first.map_or(next, |(seq, _)| *seq));
            match self.state.lock().feeds.get_mut(&request.peer) {
                Some(feed) if feed.to == to => feed.lag = lag,
                _ => break,
            }
            if lag == 0 {
                break;
            } else if is_stalled {
                return Err("stalled".to_owned());
            }
            // Other replicas get their turn even if acks never run out.
            tasks::yield_now().await;
            let first_ack = acks.next(POLL).await;
            for ack in first_ack.into_iter().chain(acks.arrived()) {
                if !ack.payload.is_empty() {
                    let why = String::from_utf8_lossy(&ack.payload);
                    return Err(format!("was aborted on the remote due to: {why:?}"));
                }
                let seq = ack.to.rsplit(|byte| *byte == b'.').next().and_then(text::parse_u64);
                window.acknowledged(seq.unwrap_or(0));
                heard_at = clock.now();
            }
        }
        // An empty message ends the catch-up. A peer that still lacks messages asks the next
        // leader.
        node.send(to, b"", b"");
        Ok(())
    }

    /// Posts the parts for one write. Returns the sequence after them.
    fn post_batch(
        &self,
        stream: &Stream,
        window: &mut Window<'_>,
        (request, mut next): (&SyncRequest, u64),
        (to, inbox): (&[u8], &str),
        posts: &mut Posts,
    ) -> Result<u64, StoreError> {
        let (now, end) = (stream.ctx.hub.env.clock().now(), window.bytes + BATCH_BYTES);
        let (mut found, mut part, mut reply) =
            (StoredMessage::default(), Vec::new(), String::new());
        let (last, mut is_over) = (request.last_seq, false);
        while !is_over {
            let seq = stream.part(next, last, &mut found, &mut part)?;
            window.sent(seq, part.len(), now);
            next = seq + 1;
            is_over = next > last || window.bytes >= end || !window.has_room(now);
            if is_over || window.acks_each_part {
                reply = format!("{inbox}.{seq}");
            }
            if next > last
                && request.final_state
                && let ReplicaState::Leading(term) = self.state()
                && let Some(state) = FinalState::encode(term, stream.lock().store.get())
            {
                window.node.post(posts, to, b"", &state);
            }
            window.node.post(posts, to, reply.as_bytes(), &part);
        }
        Ok(next)
    }
}

impl Stream {
    /// Replaces `out` with message `next`, or the gap that begins there. Returns the part's last sequence.
    fn part(
        &self,
        next: u64,
        last: u64,
        found: &mut StoredMessage,
        out: &mut Vec<u8>,
    ) -> Result<u64, StoreError> {
        let loaded = self.lock().store.get_mut().load_next(Filter::All, next, found);
        let seq = match loaded {
            Ok(()) => found.seq.min(last + 1),
            Err(StoreError::Eof | StoreError::NotFound) => last + 1,
            Err(e) => return Err(e),
        };
        if seq > next {
            let state = self.state();
            let is_last = state.last_seq == seq - 1 && !state.last_ts.is_zero();
            let time = is_last.then(|| state.last_ts.unix_ns());
            *out = Gap { first: next, num: seq - next, time }.encode();
            return Ok(seq - 1);
        }
        out.clear();
        out.push(MESSAGE);
        Message::of_stored(found).encode(out);
        Ok(seq)
    }
}
