//! The leader's part: appending, committing, and catching followers up.
//!
//! An entry is committed once a majority has stored it, and only if it is of the leader's own term;
//! it then commits all before it. Followers learn the commit index from the next message.

use super::{Action, BACKLOG_MAX, Core, HEARTBEAT, LOST_QUORUM, Position, Role, TIMER_GRID};
use crate::base::Mono;
use crate::base::limits::MAX_REPLICATED_BYTES;
use crate::base::sorted::{Sort as _, SortedMap, SortedSet};
use crate::raft::wire::{
    AppendEntry, AppendEntryResponse, Batch, EntryKind, Header, NUMBER_MAX, PeerId,
};
use bytes::Bytes;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::time::Duration;

/// With entries in flight, the longest wait for the next append entry to carry a new commit index
/// before a heartbeat does.
const COMMIT_DELAY: Duration = Duration::from_millis(5);
/// The pause between catch-up batches, needed because followers do not ack them.
const CATCH_UP_PACE: Duration = Duration::from_millis(50);
/// A peer that was heard within this time can become the next leader.
const HEALTHY: Duration = HEARTBEAT.saturating_mul(3);

/// Why a member does not accept a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This member does not lead, or not in the given term.
    #[error("not leader")]
    NotLeader,
    /// The leader lost contact with a majority, and has stepped down.
    #[error("quorum lost")]
    QuorumLost,
    /// Too many entries are not committed or not applied, and it has stepped down.
    #[error("leader falls behind")]
    Overrun,
}

/// The state of a leader.
#[derive(Clone, Debug)]
pub struct Leading {
    /// When the next heartbeat is due.
    pub heartbeat: Mono,
    /// When the last entry was appended.
    appended: Mono,
    quorum_check: Mono,
    /// The index of this term's first entry. Once the owner has processed it, it has processed all
    /// entries of earlier leaders.
    first: u64,
    catch_ups: SortedMap<PeerId, Sending>,
    rounds: VecDeque<Round>,
    rounds_so_far: u64,
}

/// A follower's catch-up.
#[derive(Clone, Debug)]
struct Sending {
    to: Bytes,
    next: u64,
    last: u64,
    /// When to send the next batch; `None` while the driver is sending.
    due: Option<Mono>,
}

/// Reads that wait until a majority has confirmed the leader.
#[derive(Clone, Debug)]
struct Round {
    id: u64,
    index: u64,
    confirmed: SortedSet<PeerId>,
}

impl Leading {
    /// Cancels the catch-up of a removed peer.
    pub fn forget(&mut self, peer: PeerId) {
        self.catch_ups.remove(&peer);
    }

    /// The time of the last entry, unless a catch-up or a read is under way.
    pub fn idle_since(&self) -> Option<Mono> {
        (self.catch_ups.is_empty() && self.rounds.is_empty()).then_some(self.appended)
    }

    pub fn deadline(&self) -> Mono {
        let next = self.heartbeat.min(self.quorum_check);
        self.catch_ups.values().filter_map(|sending| sending.due).fold(next, Mono::min)
    }
}

impl Core {
    /// Appends entries for the owner, which must name the term in which it leads. Returns their
    /// index.
    ///
    /// # Errors
    /// If this member does not lead in that term, or steps down now.
    pub fn propose(&mut self, now: Mono, term: u64, batch: Batch) -> Result<u64, ProposeError> {
        if !self.is_leader() || term != self.term {
            return Err(ProposeError::NotLeader);
        }
        let applied = self.applied.max(self.snapshot().index);
        let uncommitted = self.last().index - self.commit;
        let error =
            if uncommitted > BACKLOG_MAX || self.commit.saturating_sub(applied) > BACKLOG_MAX {
                self.overruns += 1;
                ProposeError::Overrun
            } else if self.has_lost_quorum(now) {
                ProposeError::QuorumLost
            } else {
                return Ok(self.append(now, batch));
            };
        self.follow(now, None);
        Err(error)
    }

    /// Lets every commit wait briefly for the next entry to announce it. For a group whose followers no
    /// client asks.
    pub fn delay_commit_notices(&mut self) {
        self.delays_notices = true;
    }

    /// Appends an entry that another server forwarded. Returns whether it did: the owner must have
    /// seen everything that earlier leaders committed, and the log must be able to hold the entry.
    pub fn forwarded(&mut self, now: Mono, data: &[u8]) -> bool {
        if data.len() > MAX_REPLICATED_BYTES {
            return false;
        }
        let batch = Batch::of(EntryKind::Normal, data);
        self.leads() && self.propose(now, self.term, batch).is_ok()
    }

    /// Starts a read round, which needs no log entry. [`Action::Read`] follows once a quorum
    /// confirms that this member still leads, and never if it steps down first.
    ///
    /// # Errors
    /// If this member does not lead, or its owner has not processed the term's first entry.
    pub fn read(&mut self, now: Mono) -> Result<u64, ProposeError> {
        let (commit, leads) = (self.commit, self.leads());
        let Role::Leader(leading) = &mut self.role else { return Err(ProposeError::NotLeader) };
        if !leads {
            return Err(ProposeError::NotLeader);
        }
        leading.rounds_so_far += 1;
        let id = leading.rounds_so_far;
        leading.rounds.push_back(Round { id, index: commit, confirmed: SortedSet::new() });
        self.publish(now, AppendEntry::heartbeat(self.header()), Some(id));
        self.end_rounds();
        Ok(id)
    }

    /// Whether this leader and a follower that names its `term` are a quorum. No later leader was then elected
    /// before the follower sent that.
    pub fn is_confirmed_by(&self, peer: PeerId, term: u64) -> bool {
        let members = [self.id, peer].into_iter().filter(|id| self.members.has(*id));
        self.leads() && term == self.term && peer != self.id && members.count() >= self.quorum()
    }

    /// The last committed entry, if this member leads and knows all that earlier leaders have committed.
    pub fn committed_by_leader(&self) -> Option<Position> {
        let term = self.terms.at(self.commit).filter(|_| self.leads())?;
        Some(Position { term, index: self.commit })
    }

    /// Handles an append entry response. `inbox` is set if the follower requests a catch-up;
    /// `round` is the read round whose reply subject received the response.
    pub fn append_response(
        &mut self,
        now: Mono,
        response: AppendEntryResponse,
        inbox: Option<Bytes>,
        round: Option<u64>,
    ) {
        self.record_contact(now, response.peer);
        self.transfer.take_if(|(peer, index)| *peer == response.peer && response.index >= *index);
        if !self.is_leader() || response.term > NUMBER_MAX {
            return;
        }
        if response.success {
            self.note_success(now, &response, round);
        } else if let Some(inbox) = inbox {
            self.catch_up(now, &response, inbox);
        } else if response.term > self.term {
            self.follow(now, None);
            self.enter_term(response.term);
            self.save_vote();
        }
    }

    /// Records that the driver has sent the entries `first..next` to a follower.
    pub fn sent(&mut self, now: Mono, peer: PeerId, first: u64, next: u64) {
        let Role::Leader(leading) = &mut self.role else { return };
        let Some(sending) = leading.catch_ups.get_mut(&peer) else { return };
        // A newer request may have replaced the one that this was for.
        if sending.next != first || sending.due.is_some() {
            return;
        }
        if next > sending.last || next <= first {
            leading.catch_ups.remove(&peer);
        } else {
            (sending.next, sending.due) = (next, Some(now.after(CATCH_UP_PACE)));
        }
    }

    /// Steps down, in favour of `preferred` or else of the best follower. `reachable` says which
    /// servers are known to be up.
    ///
    /// # Errors
    /// If this member does not lead.
    pub fn step_down(
        &mut self,
        now: Mono,
        preferred: Option<PeerId>,
        reachable: impl Fn(PeerId) -> bool,
    ) -> Result<(), ProposeError> {
        if !self.is_leader() {
            return Err(ProposeError::NotLeader);
        }
        // Chance decides among equals, or all groups of a server would go to the same successor.
        let mut peers = self.members.peers().to_vec();
        peers.retain(|peer| *peer != self.id);
        let turn = self.rng.below(peers.len() as u64) as usize;
        peers.rotate_left(turn);
        let heard = |peer: &PeerId| self.contacts.get(peer).and_then(|contact| contact.heard);
        let healthy = |peer: &PeerId| heard(peer).is_some_and(|at| now.since(at) < HEALTHY);
        let successor = peers
            .into_iter()
            .filter(|peer| healthy(peer) && reachable(*peer))
            .max_by_key(|peer| (Some(*peer) == preferred, self.contacts[peer].index));
        if let Some(successor) = successor {
            let index = self.append(now, Batch::of(EntryKind::LeaderTransfer, &successor.0));
            self.transfer = Some((successor, index));
        }
        self.follow(now, None);
        Ok(())
    }

    /// The successor that may not know yet that this member has stepped down for it.
    pub fn handing_over_to(&self) -> Option<PeerId> {
        self.transfer.map(|(peer, _)| peer)
    }

    /// Whether this member leads and its owner has seen everything committed before.
    pub(super) fn leads(&self) -> bool {
        matches!(&self.role, Role::Leader(leading) if self.processed >= leading.first)
    }

    /// Becomes the leader and appends the peer state as the term's first entry. If some members are
    /// still unknown, the voters are added, since nothing could commit without them.
    pub(super) fn lead(&mut self, now: Mono, voters: &[PeerId]) {
        self.led_as_chosen = std::mem::take(&mut self.chosen);
        self.set_leader(Some(self.id));
        self.contacts.values_mut().for_each(|contact| contact.matched = 0);
        self.role = Role::Leader(Leading {
            heartbeat: now,
            appended: now,
            quorum_check: now.after(LOST_QUORUM),
            first: self.last().index + 1,
            catch_ups: SortedMap::new(),
            rounds: VecDeque::new(),
            rounds_so_far: 0,
        });
        // Enough members have confirmed that their logs are not ahead.
        self.end_query();
        self.trust();
        self.note_leader_log_end(self.last().index);
        let mut state = self.members.state().clone();
        if state.peers.len() < self.members.size() {
            state.peers.extend(voters);
            state.peers.order();
            state.peers.dedup();
        }
        let mut first = Batch::of(EntryKind::PeerState, &state.encode());
        if let Some(state) = &self.initial_state {
            let is_added = first.push(EntryKind::Snapshot, &[state]);
            assert!(is_added, "a snapshot fits an entry");
        }
        self.append(now, first);
    }

    pub(super) fn append_members(&mut self, now: Mono) -> u64 {
        self.append(now, Batch::of(EntryKind::PeerState, &self.members.state().encode()))
    }

    /// Appends entries. The followers get them before this member stores them.
    pub(super) fn append(&mut self, now: Mono, batch: Batch) -> u64 {
        assert!(!batch.is_empty(), "only entries take an index");
        let entry = batch.seal(self.header());
        self.publish(now, entry.clone(), None);
        self.store(now, &entry);
        self.actions.push(Action::Append(entry));
        self.last().index
    }

    fn header(&self) -> Header {
        let Position { term: prev_term, index: prev_index } = self.last();
        let (leader, term, commit) = (Some(self.id), self.term, self.commit);
        Header { leader, term, commit, prev_term, prev_index, leader_term: 0 }
    }

    pub(super) fn send_heartbeat(&mut self, now: Mono) {
        self.publish(now, AppendEntry::heartbeat(self.header()), None);
    }

    fn publish(&mut self, now: Mono, entry: AppendEntry, round: Option<u64>) {
        if let Role::Leader(leading) = &mut self.role {
            leading.heartbeat = now.after(HEARTBEAT).floor(TIMER_GRID);
            if !entry.is_empty() {
                leading.appended = now;
            }
        }
        self.actions.push(Action::Publish { entry, round });
    }

    /// The leader's periodic work.
    pub(super) fn leader_tick(&mut self, now: Mono) {
        let lost = self.has_lost_quorum(now);
        let (term, base) = (self.term, self.snapshot().index);
        let Role::Leader(leading) = &mut self.role else { return };
        if now >= leading.quorum_check {
            if lost {
                return self.follow(now, None);
            }
            leading.quorum_check = now.after(LOST_QUORUM).floor(TIMER_GRID);
        }
        // Drop catch-ups whose entries were compacted; those followers ask again.
        leading.catch_ups.retain(|_, sending| sending.next > base);
        for (peer, sending) in &mut leading.catch_ups {
            if sending.due.is_some_and(|due| now >= due) {
                sending.due = None;
                self.actions.push(sending.action(*peer, term));
            }
        }
        if now >= leading.heartbeat {
            self.send_heartbeat(now);
        }
    }

    fn note_success(&mut self, now: Mono, response: &AppendEntryResponse, round: Option<u64>) {
        let AppendEntryResponse { term, index, peer, .. } = *response;
        if index > self.last().index || !self.members.has(peer) {
            return;
        }
        let contact = self.contacts.entry(peer).or_default();
        contact.index = contact.index.max(index);
        // Entries of this term came from this leader, so the follower cannot lose them to another.
        if term == self.term {
            contact.matched = contact.matched.max(index);
            self.count_commits(now);
        }
        if let (Some(id), Role::Leader(leading)) = (round, &mut self.role) {
            // Confirming a round also confirms all earlier ones.
            for round in leading.rounds.iter_mut().filter(|round| round.id <= id) {
                round.confirmed.insert(peer);
            }
            self.end_rounds();
        }
    }

    fn end_rounds(&mut self) {
        let needed = self.members.quorum() - usize::from(self.members.has(self.id));
        let Role::Leader(leading) = &mut self.role else { return };
        while let Some(round) = leading.rounds.pop_front_if(|r| r.confirmed.len() >= needed) {
            self.actions.push(Action::Read { round: round.id, index: round.index });
        }
    }

    /// Advances the commit index to the last entry that a quorum has stored.
    pub(super) fn count_commits(&mut self, now: Mono) {
        let stored = |peer: &PeerId| match self.contacts.get(peer) {
            _ if *peer == self.id => self.persisted,
            contact => contact.map_or(0, |contact| contact.matched),
        };
        let mut stored: SmallVec<[u64; 8]> = self.members.peers().iter().map(stored).collect();
        stored.sort_unstable();
        let Some(&index) = stored.iter().nth_back(self.members.quorum() - 1) else { return };
        if index <= self.commit || self.terms.at(index) != Some(self.term) {
            return;
        }
        self.commit_to(now, index);
        if self.members.size() == 1 || !self.is_leader() {
            return;
        }
        if index == self.last().index && !self.delays_notices {
            // Announce the commit at once: a client that knows of it may query a follower next.
            self.send_heartbeat(now);
        } else if let Role::Leader(leading) = &mut self.role {
            leading.heartbeat = leading.heartbeat.min(now.after(COMMIT_DELAY));
        }
    }

    /// Starts a follower's catch-up.
    fn catch_up(&mut self, now: Mono, response: &AppendEntryResponse, to: Bytes) {
        let (term, last, base) = (self.term, self.last().index, self.snapshot());
        if response.index > last {
            return;
        }
        // Start before this log's entries of terms above the follower's last term; the follower
        // cannot have those.
        let mut next = self.terms.back_to(response.index, response.term) + 1;
        if response.index < base.index {
            next = base.index + 1;
            let (prev_term, prev_index) = (base.term, base.index);
            let header = Header { prev_term, prev_index, ..self.header() };
            self.actions.push(Action::SendSnapshot { to: to.clone(), header });
        }
        let Role::Leader(leading) = &mut self.role else { return };
        leading.catch_ups.remove(&response.peer);
        if next <= last {
            let sending = Sending { to, next, last, due: None };
            self.actions.push(sending.action(response.peer, term));
            leading.catch_ups.insert(response.peer, sending);
        }
        // Send a heartbeat soon: the follower checks its log against the next live message.
        leading.heartbeat = leading.heartbeat.min(now.after(CATCH_UP_PACE));
    }

    /// Whether a follower is being caught up.
    pub(super) fn catches_up_others(&self) -> bool {
        matches!(&self.role, Role::Leader(leading) if !leading.catch_ups.is_empty())
    }
}

impl Sending {
    fn action(&self, peer: PeerId, term: u64) -> Action {
        let (to, first, last) = (self.to.clone(), self.next, self.last);
        Action::SendEntries { peer, to, first, last, term }
    }
}
