//! Gives each new consumer, and each change of filters, a place in its stream's log.
//!
//! The consumer's leader waits until its own replica of the stream is current, as a get does. It then starts on
//! all that was confirmed before, and on nothing that was removed.
//!
//! The leader of an interest stream is asked for the index. It first removes what deleted consumers have left, for which the
//! newcomers do not count, and then proposes a [`Roster`] with them. So no consumer inherits a backlog, and
//! no leader drops a message for lack of a consumer that was confirmed.

use super::Replica;
use super::roster::Roster;
use super::state::{SOON, Timer};
use crate::base::json;
use crate::jetstream::common::questions::Question;
use crate::jetstream::group::{READ_TIMEOUT, ReplicaState};
use crate::jetstream::plan::extensions::StreamExtensions;
use crate::jetstream::stream::{Stream, StreamConsumer, retention};
use crate::model::RetentionPolicy;
use crate::raft::core::HEARTBEAT;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// A request is first repeated after this time, since the stream may be between two leaders.
const REPEAT: Duration = Duration::from_millis(100);

/// It is sent as an info request, which a leader without rosters answers in its way.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct AdmissionRequest {
    /// The meta log has the consumer at this index.
    admit_until: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Admitted {
    /// The index in the stream's log.
    admitted_at: u64,
}

/// Whom a leader has admitted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Admissions {
    /// Consumers that were created later are newcomers; without a time, none is.
    newest: Option<i64>,
    /// While the log lacks a change of the consumers, the first sequence that newcomers hold.
    waiting_from: Option<u64>,
}

/// The sweeps for messages that no consumer needs.
#[derive(Debug, Default)]
pub(super) struct Sweeps {
    /// One is due. It removes the messages from here on, even if no consumer is left.
    due_from: Option<u64>,
    running: usize,
}

/// A sweep that was due. It runs until this is dropped, which blocks.
#[derive(Debug)]
pub struct Sweep {
    replica: Arc<Replica>,
    /// The lowest sequence that [`Replica::sweep_from`] got.
    pub from: u64,
}

impl Drop for Sweep {
    fn drop(&mut self) {
        self.replica.state.lock().sweeps.running -= 1;
        if let Some(stream) = self.replica.stream.upgrade() {
            self.replica.admit_waiting(&stream);
        }
    }
}

impl Replica {
    /// Has the messages from `seq` on checked for interest, once this replica decides on them and knows all
    /// consumers. Newcomers wait for that.
    pub fn sweep_from(&self, seq: u64) {
        let due_from = &mut self.state.lock().sweeps.due_from;
        *due_from = Some(due_from.map_or(seq, |from| from.min(seq)));
    }

    /// As [`Replica::sweep_from`], and sets the timer.
    pub fn sweep_soon_from(self: &Arc<Self>, seq: u64) {
        self.sweep_from(seq);
        self.enforce_retention_soon();
    }

    /// Begins the sweep that is due, if any.
    pub fn begin_due_sweep(self: &Arc<Self>) -> Option<Sweep> {
        let sweeps = &mut self.state.lock().sweeps;
        let from = sweeps.due_from.take()?;
        sweeps.running += 1;
        Some(Sweep { replica: self.clone(), from })
    }

    /// Keeps newcomers waiting as a sweep does.
    pub fn hold_admissions(self: &Arc<Self>) -> Sweep {
        self.state.lock().sweeps.running += 1;
        Sweep { replica: self.clone(), from: u64::MAX }
    }

    /// Takes over from the last leader, before the first message of `term`. Blocks.
    pub(super) fn begin_admitting(self: &Arc<Self>, stream: &Arc<Stream>, term: u64) {
        // Upstream's servers let a consumer begin without asking.
        let roster = stream.inherit_roster(term, self.has_only_our_peers());
        let newest = roster.and_then(|roster| roster.newest);
        let (state, is_interest) = (stream.state(), retention::drops_unwanted(stream));
        let waiting_from = Some(state.last_seq.saturating_add(1));
        self.state.lock().admissions = Admissions { newest, waiting_from };
        if is_interest && self.lifecycle.is_replicated() {
            self.note_table_may_be_stale(roster.map_or(u64::MAX, |roster| roster.meta_index));
        }
        if is_interest && state.messages > 0 {
            // The last leader may have left a backlog, also that of the last consumer.
            self.sweep_soon_from(if newest.is_some() { 1 } else { u64::MAX });
        }
    }

    /// To be called after each change of the stream's consumers or retention. Blocks.
    pub fn note_consumers(&self, stream: &Arc<Stream>) {
        let next = stream.state().last_seq.saturating_add(1);
        self.state.lock().admissions.waiting_from.get_or_insert(next);
        self.admit_waiting(stream);
    }

    /// Whether a consumer came too late to hold the message `seq`. Not under the stream's lock.
    pub fn is_newcomer(&self, consumer: &dyn StreamConsumer, seq: u64) -> bool {
        let Admissions { newest, waiting_from } = self.state.lock().admissions;
        let is_later = |created| newest.is_some_and(|newest| created > newest);
        // The time in upstream's files may be later than the assignment's.
        let is_assigned_later = || {
            let (node, own) = (self.node()?, self.assignment());
            let assigned = node.consumer(own.account(), &own.config.name, consumer.name())?;
            Some(is_later(assigned.created.unix_ns()) && assigned.state.is_none())
        };
        is_later(consumer.created_ns())
            && waiting_from.is_none_or(|from| seq < from)
            && self.leads()
            && is_assigned_later() == Some(true)
    }

    /// As the leader, proposes the roster, unless it is in the log or a sweep has to come first. Blocks.
    pub fn admit_waiting(&self, stream: &Arc<Stream>) {
        let Sweeps { due_from, running } = self.state.lock().sweeps;
        let is_swept = due_from.is_none() && running == 0 && !self.may_miss_consumers();
        if is_swept || !retention::drops_unwanted(stream) {
            self.propose_roster(stream);
        }
    }

    fn propose_roster(&self, stream: &Arc<Stream>) {
        let is_due = self.leads() && self.state.lock().admissions.waiting_from.is_some();
        let Some(node) = self.node().filter(|_| is_due) else { return };
        let account = self.assignment().account().to_owned();
        stream.propose_roster(|| {
            // First, so that a change in between gets another roster.
            self.state.lock().admissions.waiting_from = None;
            let is_interest = stream.config().retention == RetentionPolicy::Interest;
            let table = node.table();
            let known = table.get(&account, &stream.name).filter(|_| is_interest);
            let newest = known.filter(|it| !it.consumers.is_empty()).map(|it| it.newest_ns);
            self.state.lock().admissions.newest = newest;
            known.map(|_| Roster { meta_index: node.committed_index(), newest })
        });
        self.changes().announce();
    }

    /// As the leader, the index from which its log covers the consumers up to this index of the meta log;
    /// `None` if that takes long. Blocks.
    async fn admit(self: &Arc<Self>, stream: &Arc<Stream>, meta_index: u64) -> Option<u64> {
        let (node, elected) = (self.node()?, self.state());
        let leads = || elected.leads() && self.state() == elected;
        let comes_true = async |holds: &(dyn Fn() -> bool + Sync)| {
            self.wait_until(Some(SOON), || !leads() || holds()).await && leads()
        };
        if stream.config().retention != RetentionPolicy::Interest {
            return leads().then(|| self.group().map_or(0, |group| group.status().commit));
        }
        node.await_applied(meta_index, SOON, self.changes(), leads).await;
        node.has_applied(meta_index).then_some(())?;
        let is_proposed = || self.state.lock().admissions.waiting_from.is_none();
        if !is_proposed() && node.is_current() && retention::lacks_consumers(stream, self) {
            // They are on other servers, as during a move. No sweep can begin before that has ended.
            self.propose_roster(stream);
        } else if !is_proposed() {
            self.run_now(Timer::Retention, stream);
        }
        comes_true(&is_proposed).await.then_some(())?;
        let Some(group) = self.group() else { return Some(0) };
        stream.propose_gathered();
        let last = group.status().last.1;
        comes_true(&|| group.status().applied >= last).await.then_some(last)
    }

    /// As the leader, answers once it can. The request is repeated until then.
    pub(super) fn answer_admission_request(
        self: Arc<Self>,
        stream: Arc<Stream>,
        (request, question): (AdmissionRequest, Question),
        to: Vec<u8>,
    ) {
        self.ctx.clone().tasks.spawn_blocking_task(async move {
            let index = self.admit(&stream, request.admit_until).await;
            if let Some((admitted_at, node)) = index.zip(self.node()) {
                node.send(&to, b"", &json::compact(&Admitted { admitted_at }));
            }
            drop(question);
        });
    }

    /// Whether a new consumer can begin here without [`Replica::await_admission`].
    pub fn admits_at_once(&self) -> bool {
        let is_interest = self.assignment().config.retention == RetentionPolicy::Interest;
        let is_settled = !is_interest || self.state.lock().admissions.waiting_from.is_none();
        self.leads() && !self.lifecycle.is_replicated() && is_settled
            || self.has_upstream_leader() == Some(true)
    }

    /// Waits until the consumers in this server's table have their place in the log, and this replica has
    /// reached it. Returns false if that `is_needed` no more, or if this replica lags too much.
    pub async fn await_admission(self: &Arc<Self>, is_needed: impl Fn() -> bool) -> bool {
        let Some(node) = self.node() else { return false };
        let (clock, admit_until) = (self.ctx.hub.env.clock(), node.committed_index());
        let (began, request) = (clock.now(), json::compact(&AdmissionRequest { admit_until }));
        let mut answers = None;
        while is_needed() && self.state() != ReplicaState::Stopped && !self.ctx.tasks.is_cancelled()
        {
            let (waited, assignment) = (clock.now().since(began), self.assignment());
            if self.admits_at_once() {
                return true;
            }
            if assignment.config.retention != RetentionPolicy::Interest {
                let group = self.group();
                if let Some(group) = &group {
                    let is_current = group.await_current().await.is_ok();
                    if is_current || StreamExtensions::has_local_reads(&assignment.config) {
                        return true;
                    }
                }
                clock.sleep(REPEAT).await;
                if group.is_some_and(|group| !group.awaits_leader()) {
                    return false;
                }
                continue;
            }
            let answers = answers.get_or_insert_with(|| node.subscribe_replies(node.inbox("R")));
            node.send(self.info_subject().as_bytes(), answers.subject(), &request);
            let Some(answer) = answers.next((waited / 4).clamp(REPEAT, HEARTBEAT)).await else {
                continue;
            };
            let Ok(Admitted { admitted_at }) = json::from_slice_exactly(&answer.payload) else {
                return true;
            };
            let is_there = || self.group().is_none_or(|it| it.status().applied >= admitted_at);
            return self.wait_until(Some(READ_TIMEOUT), is_there).await;
        }
        false
    }
}
