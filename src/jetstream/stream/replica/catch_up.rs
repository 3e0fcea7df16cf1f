//! The follower's side of a catch-up: fetches the messages that the group's log does not have any
//! more from the leader. Go: `processSnapshot`.

use super::{Entry, FinalState, Replica};
use crate::base::{json, tasks};
use crate::broker::service;
use crate::jetstream::group::{Group, Owner, ReplicaState, Transition};
use crate::jetstream::stream::{Store, Stream};
use crate::model::StreamState;
use crate::raft::wire::PeerId;
use crate::store::stream_state::EncodedStreamState;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The timeout for the first message. A leader that is not ready ignores requests.
const FIRST: Duration = Duration::from_secs(2);
/// The timeout for each later message.
const NEXT: Duration = Duration::from_secs(10);
/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(250);
/// The same after an unreadable part, which the same leader would most likely send again.
pub(super) const LONG_PAUSE: Duration = Duration::from_secs(30);
/// A catch-up that has lasted this long asks the followers while there is no leader. They may be
/// unable to lead because they wait for messages, too, which this replica has in its log.
const ASKS_FOLLOWERS_AFTER: Duration = Duration::from_secs(10);
/// How long a replica that lacks messages leads for the sake of a member that lags, which may be down.
const LEADS_AT_MOST: Duration = Duration::from_secs(1);
/// How often a waiting task checks for a leader change or a stopped stream.
pub(super) const POLL: Duration = Duration::from_millis(50);
/// How many catch-up messages are stored in one batch.
const BATCH_MAX: usize = 256;

/// Asks the leader for messages.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SyncRequest {
    /// The server that asks.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer: String,
    /// The first sequence.
    pub first_seq: u64,
    /// The last sequence.
    pub last_seq: u64,
    /// The requester accepts deleted sequences as ranges.
    pub delete_ranges: bool,
    /// The leader must have applied this index of the log.
    pub min_applied: u64,
    /// The member that is to answer in place of a leader. Upstream's servers ignore this.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source: String,
    /// The requester needs a reply subject only now and then. Upstream's servers ignore this.
    pub batch_acks: bool,
    /// The requester wants a [`FinalState`] before the last part. Upstream's servers ignore this.
    pub final_state: bool,
}

/// What the parts of a catch-up amount to so far.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Partial,
    Complete,
    /// One is unreadable, out of order, or cannot be stored.
    Refused,
}

/// Why an attempt has failed.
pub(super) struct Failure {
    problem: &'static str,
    /// Time until the same leader is asked again.
    pause: Duration,
}

impl From<&'static str> for Failure {
    fn from(problem: &'static str) -> Self {
        Self { problem, pause: PAUSE }
    }
}

/// The leader and its term. The term counts, too: in a move, a server before 2.15 leads for half a
/// second at a time.
pub(super) fn leadership(group: &Group) -> (Option<PeerId>, u64) {
    let status = group.status();
    (status.leader.filter(|_| !status.is_successor), status.term)
}

/// Steps down in a catch-up. Such a replica is elected if the others lack entries of its log, and they can
/// win once they have them. A quorum is not enough: it may lack the messages, too, unlike the one that lags.
pub(super) async fn pass_log_on(group: &Group) {
    let lagging = || {
        let status = group.status();
        let mut others = status.peers.iter().filter(|it| status.is_leader && it.id != status.id);
        others.find(|it| it.index < status.last.1).map(|it| it.id)
    };
    let successor = lagging();
    group.wait_until(Some(LEADS_AT_MOST), || lagging().is_none()).await;
    group.step_down(successor);
}

/// Whether a part is a gap, a message, the final state or the end of a catch-up.
fn is_readable(part: &[u8]) -> bool {
    match Entry::decode(part) {
        Some(Entry::Gap(_)) => true,
        Some(Entry::Message(body)) => body.message(&mut Vec::new()).is_some(),
        _ => part.is_empty() || FinalState::decode(part).is_some(),
    }
}

fn store_parts(stream: &Arc<Stream>, request: &SyncRequest, parts: &[&[u8]]) -> Progress {
    let fits =
        stream.ctx.hub.env.space().has_room_for(parts.iter().map(|it| it.len() as u64).sum());
    // The state is durable before the last message, after which a restart would not ask again.
    let messages = parts.iter().copied().filter(|part| !stream.take_final_state(part));
    let messages = Vec::from_iter(messages);
    if !fits || !stream.store_fetched(messages.into_iter()) {
        Progress::Refused
    } else if stream.state().last_seq >= request.last_seq {
        Progress::Complete
    } else {
        Progress::Partial
    }
}

impl Replica {
    /// The stream's account and name, for the log.
    pub(super) fn label(&self) -> String {
        let assignment = self.assignment();
        format!("{} > {}", assignment.account(), assignment.config.name)
    }

    pub(super) fn warn(&self, problem: &str) {
        self.ctx.hub.log.warn(format_args!("Catchup for stream '{}': {problem}", self.label()));
    }

    /// Whether this replica lacks messages that it has to fetch from the leader.
    pub fn is_catching_up(&self) -> bool {
        self.state() == ReplicaState::CatchingUp || self.is_damaged()
    }

    /// Applies the snapshot at `index`, catching up if needed. Returns whether it succeeded.
    /// Blocks.
    pub(super) async fn follow_snapshot(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        group: &Arc<Group>,
        state: &EncodedStreamState,
        index: u64,
    ) -> bool {
        let had = stream.state().last_seq;
        let skips_all = state.msgs == 0 && had < state.last_seq;
        let last_ns = if skips_all { self.time_of_last(group, state.last_seq).await } else { None };
        stream.follow_state(state, last_ns);
        if stream.state().last_seq >= state.last_seq {
            self.fetch_ids(stream, group, had).await;
        } else if !self.catch_up(stream, group, (had, state.last_seq), index).await {
            return false;
        }
        stream.follow_sources(state);
        true
    }

    /// The leader's `last_ts`, which a snapshot lacks, if its stream ends at `seq`.
    async fn time_of_last(&self, group: &Arc<Group>, seq: u64) -> Option<i64> {
        #[derive(Deserialize)]
        struct Info {
            state: StreamState,
        }
        let Info { state } = json::from_slice(&self.ask_leader(group, b"").await?).ok()?;
        (state.last_seq == seq && !state.last_ts.is_zero()).then(|| state.last_ts.unix_ns())
    }

    /// Fetches the messages up to `last_seq`, and the ids after `had`, from a leader that has applied index
    /// `min_applied`. Blocks. Waits until they are here, and returns `false` if the stream leaves its group before.
    pub(super) async fn catch_up(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        group: &Arc<Group>,
        (had, last_seq): (u64, u64),
        min_applied: u64,
    ) -> bool {
        let is_complete = || stream.state().last_seq >= last_seq;
        let goes_on = || self.lifecycle.has(group) && !stream.ctx.tasks.is_cancelled();
        let clock = stream.ctx.hub.env.clock();
        self.lifecycle.apply_for(group, Transition::BeginCatchUp);
        self.request_comparison();
        self.update_direct_subscriptions();
        // Only another server can supply the messages, so this one must not lead.
        if !is_complete() && goes_on() {
            group.step_down(None);
        }
        // No log could fill a hole that a power cut leaves between the fetched messages.
        let sync_full_blocks = |is_on| {
            if let Store::File(store) = &mut stream.lock().store {
                store.sync_full_blocks(is_on);
            }
        };
        sync_full_blocks(true);
        let (began, mut turns) = (clock.now(), 0..);
        while !is_complete() && goes_on() {
            let status = group.status();
            if status.is_leader && status.commit >= status.last.1 {
                pass_log_on(group).await;
            }
            if !stream.ctx.hub.env.space().admits(0) {
                clock.sleep(PAUSE).await;
                continue;
            }
            let mut source = String::new();
            if group.leader().is_none_or(|leader| leader == status.id) {
                let others: Vec<_> = status.peers.iter().filter(|it| it.id != status.id).collect();
                if others.is_empty() || clock.now().since(began) < ASKS_FOLLOWERS_AFTER {
                    // An election, or a commit after which it can step down.
                    let is_changed = || {
                        let now = group.status();
                        (now.leader, now.commit) != (status.leader, status.commit) || !goes_on()
                    };
                    self.wait_until(Some(PAUSE), is_changed).await;
                    continue;
                }
                source = others[turns.next().unwrap_or(0) % others.len()].id.to_string();
            }
            let peer = stream.ctx.peer_id().to_string();
            let request = SyncRequest {
                peer,
                first_seq: stream.state().last_seq + 1,
                last_seq,
                delete_ranges: true,
                min_applied,
                source,
                batch_acks: true,
                final_state: true,
            };
            // The next leader may have other messages under the sequences that the last one had removed.
            stream.forget_final_state();
            let asked = leadership(group);
            let store = |parts: &[&[u8]]| store_parts(stream, &request, parts);
            if let Err(Failure { problem, pause }) = self.fetch(group, &request, store).await {
                self.warn(&format!("will retry: {problem}"));
                clock.sleep(PAUSE).await;
                let is_changed = || leadership(group) != asked || !goes_on();
                self.wait_until(Some(pause.saturating_sub(PAUSE)), is_changed).await;
            }
        }
        sync_full_blocks(false);
        if is_complete() {
            stream.remove_by_final_state();
            self.fetch_ids(stream, group, had).await;
        }
        // No log has these messages, and a move may remove their other copies next.
        let is_saved = is_complete() && self.save().inspect_err(|e| stream.write_failed(e)).is_ok();
        self.lifecycle.apply_for(group, Transition::EndCatchUp);
        if !is_saved {
            return false;
        }
        self.ctx.hub.log.info(format_args!("Catchup for stream '{}' complete", self.label()));
        self.compare_again();
        self.update_direct_subscriptions();
        true
    }

    /// Sends a request, and passes the parts of its answer to `take`.
    pub(super) async fn fetch(
        &self,
        group: &Arc<Group>,
        request: &SyncRequest,
        mut take: impl FnMut(&[&[u8]]) -> Progress,
    ) -> Result<(), Failure> {
        let node = self.node().ok_or("JetStream has stopped")?;
        let (inbox, clock) = (node.inbox("R"), node.ctx.hub.env.clock());
        let mut received = node.subscribe_replies(inbox);
        let asked = leadership(group);
        node.send(self.assignment().sync.as_bytes(), received.subject(), &json::compact(request));
        let mut deadline = clock.now().after(FIRST);
        while self.lifecycle.has(group) {
            let Some(first) = received.next(POLL).await else {
                if clock.now() > deadline || leadership(group) != asked {
                    return Err("catchup stalled".into());
                }
                continue;
            };
            let mut parts = vec![first];
            parts.extend(received.arrived().take(BATCH_MAX));
            let has_ended = parts.pop_if(|last| last.payload.is_empty()).is_some();
            let progress = take(&Vec::from_iter(parts.iter().map(|part| &part.payload[..])));
            let mut replies =
                parts.iter().map(|part| &part.reply).filter(|reply| !reply.is_empty());
            if progress == Progress::Refused {
                let problem = "bad catchup msg";
                // Upstream leaders accept only one error reply.
                replies.next().inspect(|reply| node.send(reply, b"", problem.as_bytes()));
                let are_readable = parts.iter().all(|part| is_readable(&part.payload));
                return Err(Failure {
                    problem,
                    pause: if are_readable { PAUSE } else { LONG_PAUSE },
                });
            }
            if !parts.is_empty() {
                group.note_progress(clock.now());
            }
            service::publish(&node.ctx.hub, node.endpoint(), |posts| {
                replies.for_each(|reply| node.post(posts, reply, b"", b""));
            });
            if progress == Progress::Complete {
                break;
            } else if has_ended {
                return Err("catchup ended early".into());
            }
            // Other replicas get their turn even if parts never run out.
            tasks::yield_now().await;
            deadline = clock.now().after(NEXT);
        }
        Ok(())
    }
}
