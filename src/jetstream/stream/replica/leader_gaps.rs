//! Asks the leader which messages it does not have, for `ingest/undecided.rs` and `surplus.rs`.
//!
//! A stream's info has its first sequence. Upstream's leaders show the other gaps only in a catch-up,
//! which also sends all messages.

use super::catch_up::{POLL, Progress, SyncRequest, leadership};
use super::state::SOON;
use super::{Entry, Gap, Replica};
use crate::base::json;
use crate::jetstream::group::Group;
use crate::jetstream::stream::Stream;
use crate::jetstream::stream::ingest::{Comparison, LeaderGaps};
use crate::raft::core::{HEARTBEAT, LOST_QUORUM};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The usual wait for the leader. It ends before an election, for which a replica with unapplied
/// entries does not stand at first.
const ANSWER_TIMEOUT: Duration = HEARTBEAT.saturating_mul(2);

impl Replica {
    /// Makes the store follow the leader's gaps, if a leader answers in time. Blocks.
    pub(super) async fn compare_with_leader(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        group: &Arc<Group>,
        asked: Comparison,
    ) {
        let clock = stream.ctx.hub.env.clock();
        let (began, mut gaps) = (clock.now(), None);
        let awaits_election = asked.prevents_loss && self.has_peers();
        let timeout = if awaits_election { LOST_QUORUM } else { ANSWER_TIMEOUT };
        while self.lifecycle.has(group) && !stream.ctx.tasks.is_cancelled() {
            let (status, waited) = (group.status(), clock.now().since(began));
            if waited >= timeout {
                self.warn("no leader to compare with, going by this server's consumers");
                break;
            } else if status.leader.is_some() && !status.is_leader && !status.is_successor {
                gaps = self.ask_for_gaps(stream, group, asked.seq, asked.gaps_from).await;
                if gaps.is_some() {
                    break;
                }
            } else if !awaits_election {
                break;
            } else if status.is_leader && status.commit >= status.last.1 {
                // Only a leader answers, and the others can win now that they have this log.
                group.step_down(None);
            }
            clock.sleep(POLL.min(Duration::from_millis(1) + waited / 8)).await;
        }
        if self.lifecycle.has(group) && !stream.ctx.tasks.is_cancelled() {
            if let Some(from) = asked.gaps_from.filter(|_| gaps.is_none()) {
                self.remove_surplus_soon(stream, from);
            }
            stream.follow_gaps(asked, gaps, group.status().commit);
        }
    }

    /// The gaps of a leader that has applied `seq`; see [`Comparison`].
    pub(super) async fn ask_for_gaps(
        &self,
        stream: &Stream,
        group: &Arc<Group>,
        seq: u64,
        gaps_from: Option<u64>,
    ) -> Option<LeaderGaps> {
        let asked = leadership(group);
        let held = self.seqs_of_leader(group).await.filter(|held| held.end > seq)?;
        let (mut gaps, last_seq) = (Vec::from_iter(Some(1..held.start)), held.end - 1);
        let mut rest = gaps_from.unwrap_or(held.end).max(held.start)..held.end;
        let are_all = rest == held;
        if !rest.is_empty() {
            let request = SyncRequest {
                peer: stream.ctx.peer_id().to_string(),
                first_seq: rest.start,
                last_seq,
                delete_ranges: true,
                min_applied: group.status().commit,
                source: String::new(),
                batch_acks: true,
            };
            let take = |parts: &[&[u8]]| match parts
                .iter()
                .try_for_each(|part| note_part(part, &mut rest, &mut gaps))
            {
                None => Progress::Refused,
                Some(()) if rest.is_empty() => Progress::Complete,
                Some(()) => Progress::Partial,
            };
            self.fetch(group, &request, take).await.ok()?;
        }
        let gaps = LeaderGaps { term: asked.1, last_seq, gaps, are_all };
        (leadership(group) == asked).then_some(gaps)
    }

    /// The sequences from the leader's first message to its last.
    pub(super) async fn seqs_of_leader(&self, group: &Arc<Group>) -> Option<Range<u64>> {
        let held = |leader: &str, answer: &[u8]| {
            let info = json::parse(answer).ok()?;
            // Followers without a leader answer, too, and so may a deleted stream of this name.
            let name = info["cluster"]["raft_group"].as_str();
            if info["cluster"]["leader"] != leader
                || name.is_some_and(|name| name != self.assignment().group.name)
            {
                return None;
            }
            let end = info["state"]["last_seq"].as_u64()?.checked_add(1)?;
            Some(info["state"]["first_seq"].as_u64()?.clamp(1, end)..end)
        };
        self.ask_leader(group, b"", held).await
    }

    /// Sends an info request until `read` accepts an answer, which it gets with the leader's name. Gives
    /// up when the leader changes or is silent.
    pub(super) async fn ask_leader<T>(
        &self,
        group: &Arc<Group>,
        request: &[u8],
        read: impl Fn(&str, &[u8]) -> Option<T>,
    ) -> Option<T> {
        let (node, asked) = (self.node()?, leadership(group));
        let (leader, clock) = (asked.0?, node.ctx.hub.env.clock());
        let (inbox, began) = (node.inbox("R"), clock.now());
        let (mut answers, mut asks_at) = (node.subscribe_replies(inbox.clone()), began);
        while self.lifecycle.has(group)
            && leadership(group) == asked
            && clock.now().since(began) < ANSWER_TIMEOUT
        {
            // A leader that is not ready ignores requests.
            if clock.now() >= asks_at {
                node.send(self.info_subject().as_bytes(), inbox.as_bytes(), request);
                asks_at = clock.now().after(SOON);
            }
            let Some(answer) = answers.next(POLL).await else { continue };
            // Just after a start, a leader's entries come before its name.
            let name = node.peers().name(leader).unwrap_or_default();
            if let Some(accepted) = read(&name, &answer.payload) {
                return Some(accepted);
            }
        }
        None
    }
}

/// Takes the sequences of a catch-up's part off `rest`; `None` if it is unreadable or out of order.
fn note_part(part: &[u8], rest: &mut Range<u64>, gaps: &mut Vec<Range<u64>>) -> Option<()> {
    let (first, count, is_gap) = match Entry::decode(part)? {
        Entry::Gap(Gap { first, num }) => (first, num, true),
        Entry::Message(body) => {
            body.message(&mut Vec::new()).map(|it| (it.last_seq, 1, it.is_skipped()))?
        }
        _ => return None,
    };
    if first != rest.start {
        return None;
    }
    rest.start = first.saturating_add(count).min(rest.end);
    gaps.extend(is_gap.then_some(first..rest.start));
    Some(())
}
