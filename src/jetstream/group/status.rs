//! A group's status, for monitoring and the API.

use super::Group;
use crate::base::Mono;
use crate::model::StreamState;
use crate::raft::core::{Doubt, PeerInfo};
use crate::raft::wire::PeerId;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A group at one moment.
#[derive(Clone, Debug)]
pub struct Status {
    /// This server's peer id.
    pub id: PeerId,
    /// The leader, if one is known.
    pub leader: Option<PeerId>,
    /// When this server began to lead, in nanoseconds since the Unix epoch.
    pub leader_since: Option<i64>,
    /// Whether it leads because the leader before it has handed over.
    pub is_handed_over: bool,
    /// How often it was elected without a leadership transfer.
    pub unplanned_elections: u64,
    /// When this status was taken.
    pub now: Mono,
    /// The log can be written, and the group was not left.
    pub is_open: bool,
    /// Whether the group ever had a leader, as far as this process knows.
    pub had_leader: bool,
    /// Whether this server is a candidate.
    pub is_candidate: bool,
    /// The member that is being added or removed.
    pub changing: Option<PeerId>,
    /// The state of the log's store.
    pub log: StreamState,
    /// When the last snapshot was written, nanoseconds since the Unix epoch.
    pub snapshot_at: Option<i64>,
    /// How long writing that snapshot took.
    pub snapshot_took: Duration,
    /// Whether this server leads.
    pub is_leader: bool,
    /// Whether this server has all that is committed, as far as it knows.
    pub is_current: bool,
    /// Whether it is current, but for what was committed just now.
    pub is_healthy: bool,
    /// Whether its log may lack entries that it once had.
    pub may_have_lost_entries: bool,
    /// Whether `leader` has handed over to it, and leads no more.
    pub is_successor: bool,
    /// Whether a quorum has been heard from recently.
    pub has_quorum: bool,
    /// The term.
    pub term: u64,
    /// The peer that this server voted for in this term.
    pub vote: Option<PeerId>,
    /// The commit index.
    pub commit: u64,
    /// The last index that the owner has applied.
    pub applied: u64,
    /// The term and index of the last entry.
    pub last: (u64, u64),
    /// The last index that the snapshot covers.
    pub snapshot: u64,
    /// Whether an operator has lowered the quorum.
    pub is_rescued: bool,
    /// The group's size.
    pub size: usize,
    /// The number of members that form a quorum.
    pub quorum: usize,
    /// Each member.
    pub peers: Vec<PeerInfo>,
    /// Whether this member never leads.
    pub is_observer: bool,
    /// Whether this member is catching up.
    pub catches_up: bool,
    /// Whether this member ignores its leader until its backlog has shrunk.
    pub is_overrun: bool,
    /// How often a backlog made this member step down or ignore its leader.
    pub overruns: u64,
}

/// The part of a [`Status`] that health checks need.
#[derive(Clone, Copy, Debug)]
pub struct Health {
    /// Whether the log is open.
    pub is_open: bool,
    /// Whether it is current, but for what was committed just now.
    pub is_healthy: bool,
    /// Whether it has joined, and has yet to catch up for the first time.
    pub is_newcomer: bool,
    /// Whether it has no leader, and knows of a member in doubt.
    pub(crate) has_doubt: bool,
    /// When a later check first found the group busy.
    busy_since: Option<Mono>,
}

impl Group {
    /// The group's health. While it is busy with a large write, the last result holds for some
    /// time, so that one account does not delay the server's health checks.
    pub fn health(&self) -> Health {
        const WAIT: Duration = Duration::from_millis(5);
        const HOLDS: Duration = Duration::from_secs(5);
        let clock = self.ctx.hub.env.clock();
        let state = self.state.lock_within(WAIT);
        if state.is_none()
            && let Some(last) = &mut *self.last_health.lock()
            && clock.now() < last.busy_since.get_or_insert(clock.now()).after(HOLDS)
        {
            return *last;
        }
        let state = state.unwrap_or_else(|| self.state.lock());
        let (is_open, is_healthy) = (state.log.is_some(), state.core.is_healthy(clock.now()));
        let is_newcomer = state.core.is_newcomer();
        let has_doubt = state.core.doubt().is_some();
        let health = Health { is_open, is_healthy, is_newcomer, has_doubt, busy_since: None };
        *self.last_health.lock().insert(health)
    }

    /// Notes that the owner has applied entries or fetched messages.
    pub fn note_progress(&self, now: Mono) {
        self.progressed.iter().for_each(|at| at.store(now.0, Ordering::Relaxed));
    }

    /// Whether this member has started or made progress within `limit`. Never one that was opened
    /// after a restart, since it may have lost data.
    pub fn is_progressing(&self, limit: Duration) -> bool {
        let last = self.progressed.as_ref().map(|at| Mono(at.load(Ordering::Relaxed)));
        last.is_some_and(|at| self.ctx.hub.env.clock().now() < at.after(limit))
    }

    /// The group's current status.
    pub fn status(&self) -> Status {
        let now = self.ctx.hub.env.clock().now();
        let mut state = self.state.lock();
        let log = state.log.as_mut().map(|log| log.state()).unwrap_or_default();
        let core = &state.core;
        let last = core.last();
        Status {
            now,
            is_open: state.log.is_some(),
            had_leader: core.had_leader(),
            is_candidate: core.is_candidate(),
            changing: core.changing(),
            log,
            snapshot_at: state.snapshot_at,
            snapshot_took: state.snapshot_took,
            id: core.id(),
            leader: core.leader(),
            leader_since: state.leader_since,
            is_handed_over: state.leader_since.is_some() && state.core.has_succeeded(),
            unplanned_elections: state.unplanned_elections,
            is_leader: core.is_leader(),
            is_current: core.is_current(now),
            is_healthy: core.is_healthy(now),
            may_have_lost_entries: core.may_have_lost_entries(),
            is_successor: core.is_successor(),
            has_quorum: core.has_quorum(now),
            term: core.term(),
            vote: core.vote(),
            commit: core.commit(),
            applied: core.applied(),
            last: (last.term, last.index),
            snapshot: core.snapshot().index,
            size: core.size(),
            quorum: core.quorum(),
            is_rescued: core.is_rescued(),
            peers: core.peer_infos(now),
            is_observer: core.is_observer(),
            catches_up: core.catching_up().is_some(),
            is_overrun: core.is_overrun(),
            overruns: core.overruns(),
        }
    }

    /// See [`Core::is_in_touch`](crate::raft::core::Core::is_in_touch). Does not wait for a member that is
    /// at work.
    pub fn is_in_touch(&self) -> bool {
        let state = self.state.lock_within(Duration::ZERO);
        state.is_none_or(|state| state.core.is_in_touch(self.ctx.hub.env.clock().now()))
    }

    /// The leader, if one is known.
    pub fn leader(&self) -> Option<PeerId> {
        self.state.lock().core.leader()
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.state.lock().core.term()
    }

    /// The current term, if this member is its leader.
    pub fn led_term(&self) -> Option<u64> {
        let state = self.state.lock();
        state.core.is_leader().then(|| state.core.term())
    }

    /// The term of the first leader that this process heard, if it had voted for that leader. All
    /// entries from that term on are younger than the process.
    pub fn elected_term(&self) -> Option<u64> {
        *self.elected_term.get()?
    }

    /// Whether it has no leader, though there was time to elect one.
    pub fn is_leaderless(&self) -> bool {
        const TIMEOUT: Duration = Duration::from_secs(10);
        let age = self.ctx.hub.env.clock().now().since(self.created);
        age > TIMEOUT && self.leader().is_none()
    }

    /// The doubt among its members, if it is leaderless.
    pub(crate) fn doubt(&self) -> Option<Doubt> {
        self.is_leaderless().then(|| self.state.lock().core.doubt())?
    }

    /// Whether this member still leads in `term`. Its owner learns of the end only after all earlier
    /// events, and on a stalled disk not even its core hears of a successor. Takes no lock.
    pub fn leads_in(&self, term: u64) -> bool {
        self.led_term.load(Ordering::Acquire) == term && !self.is_stalled()
    }

    /// Whether a leader is being elected, or this server will lead as soon as its owner is ready.
    pub fn awaits_leader(&self) -> bool {
        let state = self.state.lock();
        state.core.leader().is_none_or(|leader| leader == state.core.id())
    }

    /// The members.
    pub fn peers(&self) -> Vec<PeerId> {
        self.state.lock().core.peers().to_vec()
    }
}
