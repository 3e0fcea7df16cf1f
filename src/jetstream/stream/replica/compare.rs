//! Finds a replica whose messages differ from the leader's, as after a block file has gone missing.
//!
//! The same entries give the same messages. So a replica has its leader propose a tick that names an
//! inbox, and each member sends a digest there when it applies that tick. A follower that differs is
//! repaired; a leader hands over first. [`verdict`](super::verdict) decides who is right.
//!
//! A replica judges only by a tick that it has asked for. At an older one its store may be ahead, from
//! before a restart or from a catch-up.

use super::Replica;
use super::damage::Damage;
use super::records::RANGES_MAX;
use super::state::{SOON, Timer};
use super::verdict::{Outcome, Report, Reports};
use crate::base::{Mono, json};
use crate::jetstream::group::Group;
use crate::jetstream::stream::Stream;
use crate::raft::wire::PeerId;
use crate::store::digest::Digest;
use crate::store::file::state::Gaps;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// A follower whose stream gets messages compares again after this time.
const INTERVAL: Duration = Duration::from_secs(600);
/// The first and the longest wait for digests. A follower that lags reaches the tick late.
const ANSWER_WAIT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(32));
/// Members that differ without a majority ask for the silent ones until the wait has grown to this.
const SILENT_WAIT: Duration = Duration::from_secs(16);
/// How long after its start a replica puts off snapshots for a comparison.
const FIRST_WAIT: Duration = Duration::from_secs(30);
/// Begins the inboxes of requests between servers.
const INBOX_PREFIX: &str = "$JSC.R.";

/// A replica's comparisons.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    phase: Phase,
    /// Numbers them, so that one which was overtaken has no effect.
    round: u64,
    /// See [`Report::is_confirmed`].
    is_confirmed: bool,
    /// See [`Report::is_copy`].
    is_copy: bool,
    /// The delay before the next one, if the last one has left a question open.
    delay: Option<Duration>,
    /// When the replica was opened, until it has compared or knows that it cannot.
    unchecked_since: Option<Mono>,
    /// How many have found that this replica differs.
    mismatches: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Due,
    Running,
    /// The last one was at this time and sequence.
    Done(Mono, u64),
}

impl Comparison {
    /// That of a stream whose files were just opened.
    pub fn due(now: Mono) -> Self {
        Self { unchecked_since: Some(now), ..Self::default() }
    }

    /// That of a new stream, or of an only copy.
    pub fn needless(now: Mono) -> Self {
        Self { phase: Phase::Done(now, 0), is_confirmed: true, ..Self::default() }
    }
}

/// It is sent as an info request, which a leader without digests answers in its way.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum DigestRequest {
    /// Asks for a tick in the group of this name.
    Tick(String),
    /// A follower of this group has found the leader's digest to be wrong. The leader then starts its own comparison.
    Doubt(String),
}

impl Stream {
    /// How often this replica was found to differ from the others.
    pub fn mismatches(&self) -> Option<u64> {
        Some(self.replica().filter(|_| self.is_replicated())?.state.lock().comparison.mismatches)
    }
}

impl Replica {
    /// Where a digest goes for a tick with this token, and its message; `None` if this replica's is of no
    /// use. May be called under the stream's lock.
    pub(in crate::jetstream::stream) fn report(
        self: &Arc<Self>,
        stream: &Stream,
        token: &[u8],
        (digest, leads): (Digest, bool),
    ) -> Option<(Vec<u8>, Vec<u8>)> {
        // The leader of a restored or scaled stream never asks for a comparison, but its followers need its
        // content. An only copy that moves sums up nothing.
        if !digest.has_content() && stream.config().num_replicas > 1 {
            self.scrub_soon();
        }
        // With `cluster_traffic: owner`, a tenant's leaf node may have written the entry.
        let is_token = token.iter().all(u8::is_ascii_alphanumeric);
        let Comparison { is_confirmed, is_copy, .. } = self.state.lock().comparison;
        // A follower may have missed the purge that has ended the report of a loss.
        let told = if leads { RANGES_MAX } else { 0 };
        let lost = stream.lost_messages().seqs.ranges().iter().take(told).copied().collect();
        let peer = self.ctx.peer_id().to_string();
        let report = Report { peer, leads, is_confirmed, is_copy, digest, lost };
        (is_token && !stream.is_unreliable())
            .then(|| ([INBOX_PREFIX.as_bytes(), token].concat(), json::compact(&report)))
    }

    /// As the leader, does what a member asks for. Blocks.
    pub(super) fn serve_digest_request(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        request: &DigestRequest,
        inbox: &[u8],
    ) {
        let name = &self.assignment().group.name;
        match (request, inbox.strip_prefix(INBOX_PREFIX.as_bytes())) {
            (DigestRequest::Tick(group), Some(token)) if group == name => {
                stream.propose_digests(token);
            }
            (DigestRequest::Doubt(group), _) if group == name => self.compare_again(),
            _ => {}
        }
    }

    /// Whether a snapshot has to wait. It would list lost messages as deleted, for this replica's next
    /// start and for those that catch up from it.
    pub(super) fn awaits_first_comparison(&self) -> bool {
        let (now, since) =
            (self.ctx.hub.env.clock().now(), self.state.lock().comparison.unchecked_since);
        since.is_some_and(|since| now.since(since) < FIRST_WAIT) && self.has_peers()
    }

    /// To be called for each new leader.
    pub(super) fn compare_if_due(self: &Arc<Self>) {
        if self.state.lock().comparison.phase == Phase::Due {
            self.set_timer(Timer::Comparison, Duration::ZERO);
        }
    }

    /// Has it compare as soon as it can. One that is under way has no effect.
    pub(super) fn compare_again(self: &Arc<Self>) {
        self.state.lock().comparison.phase = Phase::Due;
        self.set_timer(Timer::Comparison, Duration::ZERO);
    }

    /// To be called when it begins to fetch messages, whose sender may have lost some.
    pub(super) fn request_comparison(self: &Arc<Self>) {
        let mut state = self.state.lock();
        (state.comparison.is_confirmed, state.comparison.is_copy) = (false, true);
        drop(state);
        self.compare_again();
    }

    /// Has it compare after a delay that doubles, until only new messages lead to another comparison.
    pub(super) fn compare_later(self: &Arc<Self>) {
        let (now, mut state) = (self.ctx.hub.env.clock().now(), self.state.lock());
        let delay = state.comparison.delay.map_or(ANSWER_WAIT.0, |delay| INTERVAL.min(delay * 2));
        state.comparison.delay = Some(delay);
        if !matches!(state.comparison.phase, Phase::Done(..)) {
            state.comparison.phase = Phase::Done(now, 0);
        }
        drop(state);
        if delay < INTERVAL {
            self.set_timer(Timer::NextComparison, delay);
        }
    }

    /// To be called when a scrub has summed up the content, which the last comparison may have lacked.
    pub(super) fn compare_content_soon(self: &Arc<Self>) {
        if self.state.lock().comparison.delay.is_some() {
            self.compare_later();
        }
    }

    /// To be called now and then while the stream is written to.
    pub(super) fn compare_if_old(self: &Arc<Self>, last_seq: u64) {
        let (now, phase) = (self.ctx.hub.env.clock().now(), self.state.lock().comparison.phase);
        if matches!(phase, Phase::Done(at, seq) if seq != last_seq && now.since(at) >= INTERVAL) {
            self.compare_again();
        }
    }

    /// Blocks.
    pub(super) fn begin_comparison(self: &Arc<Self>, stream: &Arc<Stream>) {
        let group = self.group().filter(|group| group.leader().is_some() && self.has_peers());
        // A catch-up, a repair or an election ends with another call.
        let Some(group) = group.filter(|_| !self.is_catching_up()) else { return };
        match self.has_upstream_leader() {
            Some(true) => return self.state.lock().comparison.unchecked_since = None,
            Some(false) => {}
            None => return self.set_timer(Timer::Comparison, SOON),
        }
        let mut state = self.state.lock();
        if state.comparison.phase != Phase::Due {
            return;
        }
        state.comparison.phase = Phase::Running;
        state.comparison.round += 1;
        let round = state.comparison.round;
        drop(state);
        let (replica, stream) = (self.clone(), stream.clone());
        self.ctx.comparisons.spawn_in_steps(async move {
            let (outcome, lost) = replica.compare(&group, round).await.unzip();
            lost.inspect(|lost| _ = stream.note_lost_messages(lost));
            replica.conclude(&stream, &group, round, outcome);
        });
    }

    fn is_comparing(&self, group: &Arc<Group>, round: u64) -> bool {
        let Comparison { phase, round: current, .. } = self.state.lock().comparison;
        (phase, current) == (Phase::Running, round)
            && self.lifecycle.has(group)
            && !self.is_catching_up()
            && !self.ctx.tasks.is_cancelled()
    }

    /// Asks for ticks until one brings the digests of this replica and its leader. Also returns what the leader
    /// reports as lost.
    async fn compare(&self, group: &Arc<Group>, round: u64) -> Option<(Outcome, Gaps)> {
        let (node, mut wait) = (self.node()?, ANSWER_WAIT.0);
        let request = json::compact(&DigestRequest::Tick(self.assignment().group.name.clone()));
        while self.is_comparing(group, round) && group.leader().is_some() {
            let can_report = |id: &PeerId| node.peers().get(*id).is_none_or(|it| it.is_ours);
            let members = group.peers();
            let mut reports =
                Reports::new(node.id, members.iter().copied().filter(can_report), members.len());
            let end = self.ctx.hub.env.clock().now().after(wait);
            let mut answers = node.request_all(&self.info_subject(), &request);
            while !reports.are_enough() && self.ctx.hub.env.clock().now() < end {
                match answers.next(SOON).await.map(|it| json::from_slice_exactly(&it.payload)) {
                    Some(Ok(report)) => reports.add(report),
                    Some(Err(_)) => return Some((Outcome::AwaitsNextLeader, Gaps::default())),
                    None => self.is_comparing(group, round).then_some(())?,
                }
            }
            let awaits_member = reports.need_silent_member() && wait < SILENT_WAIT;
            if let Some(outcome) = reports.outcome().filter(|_| !awaits_member) {
                return Some((outcome, reports.lost()));
            }
            wait = ANSWER_WAIT.1.min(wait * 2);
        }
        None
    }

    /// Acts on a comparison, unless the store has changed without an entry meanwhile. Blocks.
    fn conclude(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        group: &Arc<Group>,
        round: u64,
        outcome: Option<Outcome>,
    ) {
        let outcome = outcome.filter(|_| self.is_comparing(group, round));
        let now = self.ctx.hub.env.clock().now();
        let mut state = self.state.lock();
        let comparison = &mut state.comparison;
        if (comparison.phase, comparison.round) != (Phase::Running, round) {
            return;
        }
        comparison.phase = match outcome {
            Some(
                Outcome::Settled { last_seq: seq, .. }
                | Outcome::LeaderDiffers(seq)
                | Outcome::LacksContent(seq),
            ) => Phase::Done(now, seq),
            _ => Phase::Due,
        };
        match outcome {
            Some(Outcome::Settled { confirms: true, .. }) => {
                (comparison.is_confirmed, comparison.is_copy, comparison.delay) =
                    (true, false, None);
            }
            Some(Outcome::LacksContent(_)) => _ = comparison.delay.get_or_insert(SOON),
            Some(Outcome::Differs(..) | Outcome::TransferLeadership(_)) => {
                comparison.is_confirmed = false
            }
            _ => {}
        }
        if !matches!(outcome, None | Some(Outcome::Differs(..) | Outcome::TransferLeadership(_))) {
            comparison.unchecked_since = None;
        }
        comparison.mismatches += u64::from(matches!(outcome, Some(Outcome::Differs(..))));
        drop(state);
        match outcome {
            Some(Outcome::Settled { .. } | Outcome::AwaitsNextLeader) => {}
            Some(Outcome::Differs(own, theirs)) => {
                self.warn(&format!("this replica has {own}, its leader {theirs}"));
                stream.begin_repair(Damage { differs: true, ..Damage::default() });
            }
            Some(Outcome::LacksContent(_)) if stream.lock().store.get().content_sum().is_some() => {
                self.compare_later();
            }
            // The end of its scrub leads to the next comparison.
            Some(Outcome::LacksContent(_)) => {}
            Some(Outcome::LeaderDiffers(_)) => {
                let doubt = json::compact(&DigestRequest::Doubt(group.name.clone()));
                self.node().inspect(|node| node.send(self.info_subject().as_bytes(), b"", &doubt));
            }
            Some(Outcome::TransferLeadership(successor)) => {
                self.warn("a follower has other messages than this replica, and takes the lead");
                drop(group.transfer_leadership(Some(successor)));
            }
            // A leader may have come since the last look.
            None => self.set_timer(Timer::Comparison, SOON),
        }
    }
}
