//! The state machine of a Raft member: events in, actions out.
//!
//! [`Core`] has one method per input: a message, a proposal, a completed write, a timer tick. It
//! changes only its own state and queues [`Action`]s, which the driver fetches with
//! [`Core::take_actions`] and executes. Randomness comes from a seed, so the same calls always give
//! the same actions.
//!
//! | file | what it decides |
//! | --- | --- |
//! | `election` | campaigns and votes |
//! | `pre_vote` | whether a campaign is needed, and when a crashed leader is replaced |
//! | `follower` | which entries of a leader to store, when to catch up |
//! | `leader` | appending, committing, catching followers up |
//! | `quiet` | when a server's beat stands in for a heartbeat |
//! | `membership` | changes of the members, eviction, rescue of the quorum |
//! | `snapshots` | which entries a snapshot may replace |
//! | `term_query` | how a member that has lost its term learns it again |
//! | `owner` | commits and leader changes for the owner |
//! | `members`, `terms` | the members and the terms of entries, as plain data |
//!
//! An append entry takes one index, however many entries it holds. A follower with a gap never asks
//! for single entries: it requests a catch-up and ignores live entries until that completes.
//!
//! **Damaged logs.** A member whose log may lack entries that it acked is *doubtful*. It flags its
//! votes, including the one for itself, as coming from an empty log, and such votes count only if
//! every member votes for the candidate. So it cannot help elect a leader that lacks the lost
//! entries. It is trusted again once its log matches a leader's, or once it wins an election.
//!
//! A member whose leader lacks entries that it has committed ignores that leader, and is unhealthy.
//!
//! The code asserts these invariants: the log is never truncated below the commit index; the owner
//! gets every committed index once, in order; term and vote are saved before they are sent.

mod action;
mod election;
mod follower;
mod leader;
mod members;
mod membership;
mod owner;
mod pre_vote;
mod quiet;
mod snapshots;
mod term_query;
mod terms;

pub use action::{Action, Inbox, Snapshot, Source};
pub(crate) use election::Doubt;
pub use follower::CatchUp;
pub use leader::ProposeError;
pub use membership::MembershipError;
pub use owner::PeerInfo;
pub use quiet::BEAT_TIMEOUT;
pub use snapshots::{Checkpoint, SnapshotError};
pub use terms::{Position, Terms};

use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::{Mono, Rng};
use crate::raft::wire::{AppendEntry, PeerId, PeerState};
use bytes::Bytes;
use follower::Following;
use leader::Leading;
use members::{Change, Members};
use pre_vote::PreVote;
use std::mem;
use std::time::Duration;
use term_query::TermQuery;

/// A leader without other messages sends a heartbeat this often.
pub const HEARTBEAT: Duration = Duration::from_secs(1);
/// Heartbeats are due at multiples of this, so that those of many groups leave in one write.
pub const TIMER_GRID: Duration = Duration::from_millis(250);
/// The range of the randomized election timeout.
pub const ELECTION_TIMEOUT: (Duration, Duration) = (Duration::from_secs(4), Duration::from_secs(9));
/// The shorter range used when a member knows that there is no leader.
pub const CAMPAIGN_TIMEOUT: (Duration, Duration) =
    (Duration::from_millis(100), Duration::from_millis(800));
/// A leader that has not heard a majority for this long has lost its quorum.
pub const LOST_QUORUM: Duration = Duration::from_secs(10);
/// The maximum number of uncommitted, or of unapplied, append entries.
pub const BACKLOG_MAX: u64 = 100_000;
/// An overrun follower accepts entries again once its backlog falls to this.
const BACKLOG_LOW: u64 = 10_000;
/// A member that lost its vote record abstains for this long, so that any election it may have
/// voted in is over.
const SILENCE: Duration = ELECTION_TIMEOUT.1.saturating_mul(2);
/// A removed peer is not added back automatically within this time.
const REMOVED_FOR: Duration = Duration::from_secs(5 * 60);

/// A member's persisted state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// Its term.
    pub term: u64,
    /// The peer it voted for in that term.
    pub vote: Option<PeerId>,
    /// Whether the term and vote are lost. Then it may have voted in any term.
    pub forgot_vote: bool,
    /// Whether it lost its term earlier, and may not have learned it again.
    pub forgot_term: bool,
    /// The members, from the snapshot or else from `peers.idx`.
    pub peers: PeerState,
    /// The terms of the entries, and the end of the snapshot.
    pub terms: Terms,
    /// The entries that change the membership. Other entries in this list are ignored.
    pub changes: Vec<AppendEntry>,
    /// The highest commit index found on disk.
    pub commit: u64,
    /// Whether the log may lack entries that this member acknowledged.
    pub doubtful: bool,
}

/// A member's startup parameters.
#[derive(Clone, Debug)]
pub struct Start {
    /// The member.
    pub id: PeerId,
    /// The seed of its random timeouts.
    pub seed: u64,
    /// The persisted state.
    pub saved: Saved,
    /// Whether the group is new. If not, an empty log means that this member lost its own.
    pub new: bool,
    /// An empty log may be a lost one, so this member's vote counts only if all others have
    /// answered.
    pub maybe_lost: bool,
    /// Whether this member joins an existing group, and so must not lead before it has data.
    pub joins: bool,
    /// Whether the meta layer controls the membership. Otherwise the leader adds any peer it hears
    /// from.
    pub managed: bool,
    /// Whether this member never campaigns.
    pub observer: bool,
}

/// What is known about a peer from its messages.
#[derive(Clone, Copy, Debug, Default)]
struct Contact {
    heard: Option<Mono>,
    /// The last index that the peer has acked.
    index: u64,
    /// The last index of the current term that the peer has acked. Only this counts for commits.
    matched: u64,
}

#[derive(Clone, Debug)]
enum Role {
    Follower(Following),
    Candidate {
        votes: SortedSet<PeerId>,
        doubtful: SortedSet<PeerId>,
        /// The assigned peers that have not voted for it.
        awaited: Vec<PeerId>,
        /// When the vote request is repeated.
        again: Mono,
    },
    Leader(Leading),
}

/// A member of a group.
#[derive(Clone, Debug)]
pub struct Core {
    id: PeerId,
    rng: Rng,
    actions: Vec<Action>,

    term: u64,
    vote: Option<PeerId>,
    /// Whether the vote was given to a candidate since the start. One that was loaded was not, nor
    /// one that only closes the term after a query.
    is_vote_cast: bool,
    /// Term and vote as they were saved last.
    saved: (u64, Option<PeerId>),
    role: Role,
    leader: Option<PeerId>,
    had_leader: bool,
    /// When it last heard a leader, or as the leader a quorum. A leader only notes that as it steps down.
    in_touch_at: Option<Mono>,
    /// When to campaign.
    election: Mono,
    /// Set until it hears a leader or an election begins.
    pre_vote: Option<PreVote>,
    /// See [`Core::set_pre_voters`].
    pre_voters: Vec<PeerId>,
    /// This member abstains until then, because it lost its vote record.
    silent_until: Option<Mono>,
    /// Whether the previous leader transferred leadership to this member.
    chosen: bool,
    /// Whether it was, when this member last began to lead.
    led_as_chosen: bool,
    /// The chosen successor and the entry that names it, until it has answered.
    transfer: Option<(PeerId, u64)>,
    /// Whether this log has entries that the last candidate lacked.
    ahead: bool,
    /// In how many terms it has done so since it last knew a leader.
    refusals: u8,
    quorum_lost: Mono,

    terms: Terms,
    /// The last index that is flushed or synced, as the configuration requires.
    persisted: u64,
    doubtful: bool,
    /// The peers whose last answer was flagged as doubtful, since this member last knew a leader.
    doubted: SortedSet<PeerId>,
    /// Set while it asks the others for the term that it has lost.
    query: Option<TermQuery>,
    /// Whether the current term's leader lacks entries that are committed here.
    diverged: bool,
    maybe_lost: bool,
    /// Where the log of the current term's leader ended when this member first heard it.
    leader_at: Option<u64>,
    initializing: bool,
    joining: bool,
    /// See [`Core::set_initial_state`].
    initial_state: Option<Bytes>,
    /// Whether the owner wants this member to be the first leader.
    preferred: bool,

    members: Members,
    /// See [`Core::set_assigned`].
    assigned: Vec<PeerId>,
    managed: bool,
    observer: bool,
    contacts: SortedMap<PeerId, Contact>,
    removed: SortedMap<PeerId, Mono>,
    /// When the group grew last.
    grown: Option<Mono>,

    commit: u64,
    /// See [`Core::delay_commit_notices`].
    delays_notices: bool,
    /// The last index that the owner was given.
    released: u64,
    /// The last index that the owner has processed. Its state includes those up to `applied`.
    processed: u64,
    applied: u64,
    /// A commit index that the owner is working towards, and when it came. One from a replay or a
    /// catch-up has no time.
    backlog: (u64, Option<Mono>),
    /// Whether it has joined an existing group, and its owner has yet to catch up for the first time.
    is_newcomer: bool,
    paused: bool,
    /// Whether this member ignores its leader, since its owner is far behind.
    overrun: bool,
    /// How often a backlog made this member step down or ignore its leader.
    overruns: u64,
    reported_leader: (Option<PeerId>, bool, u64),

    /// Counts snapshots; `checkpoint` is the one that the owner is making.
    snapshots: u64,
    checkpoint: Option<u64>,
    /// A snapshot within an uncommitted entry, with its index.
    carried: Option<(u64, Snapshot)>,
}

impl Core {
    /// Builds a member from its persisted state. The owner must get the log's snapshot first.
    pub fn new(now: Mono, start: Start) -> Self {
        let Saved { term, vote, forgot_vote, forgot_term, peers, terms, changes, commit, doubtful } =
            start.saved;
        let (base, last) = (terms.base().index, terms.last());
        let initializing = start.new && !start.maybe_lost && last.index == 0;
        let lost = !start.new && last.index == 0;
        // A lost log without a saved term means that the vote is lost too.
        let forgot_vote = forgot_vote || (lost && term == 0);
        let forgot_term =
            forgot_term || forgot_vote || (start.maybe_lost && last.index == 0 && term == 0);
        let joining = initializing && start.joins && !start.observer;
        let mut members = Members::new(peers);
        for entry in &changes {
            for change in entry.entries().filter_map(|entry| Change::of(&entry)) {
                members.append(entry.index(), change);
            }
        }
        let mut core = Self {
            id: start.id,
            rng: Rng::from_seed(start.seed),
            actions: Vec::new(),
            // A member cannot have entries of a term that it has not seen.
            term: term.max(last.term),
            vote: vote.filter(|_| term >= last.term),
            is_vote_cast: false,
            saved: (term, vote),
            role: Role::Follower(Following::default()),
            leader: None,
            had_leader: false,
            in_touch_at: start.new.then_some(now),
            election: now,
            pre_vote: None,
            pre_voters: Vec::new(),
            silent_until: forgot_vote.then(|| now.after(SILENCE)),
            chosen: false,
            led_as_chosen: false,
            transfer: None,
            ahead: false,
            refusals: 0,
            quorum_lost: now,
            persisted: last.index,
            terms,
            query: forgot_term.then(TermQuery::default),
            doubtful: doubtful || lost || forgot_term || (start.maybe_lost && last.index == 0),
            doubted: SortedSet::new(),
            diverged: false,
            maybe_lost: start.maybe_lost,
            leader_at: None,
            initializing,
            joining,
            initial_state: None,
            preferred: false,
            members,
            assigned: Vec::new(),
            managed: start.managed,
            observer: start.observer || joining,
            contacts: SortedMap::new(),
            removed: SortedMap::new(),
            grown: None,
            commit: base,
            delays_notices: false,
            released: base,
            processed: 0,
            applied: 0,
            backlog: (0, None),
            is_newcomer: joining,
            paused: false,
            overrun: false,
            overruns: 0,
            reported_leader: (None, false, 0),
            snapshots: 0,
            checkpoint: None,
            carried: None,
        };
        core.reset_election(now, ELECTION_TIMEOUT);
        core.commit_to(now, commit);
        core
    }

    /// Replaces the contents of `out` with the queued actions, reusing its buffer.
    pub fn take_actions(&mut self, out: &mut Vec<Action>) {
        self.report_leader();
        out.clear();
        mem::swap(&mut self.actions, out);
    }

    /// When to call [`Core::tick`] next. Messages may move it.
    pub fn deadline(&self) -> Mono {
        let next = match &self.role {
            Role::Leader(leading) => leading.deadline(),
            Role::Candidate { again, .. } => self.election.min(*again),
            Role::Follower(_) => self.election,
        };
        let others = [self.members.rescued_until(), self.pre_vote.as_ref().map(|it| it.next)];
        others.into_iter().flatten().fold(next, Mono::min)
    }

    /// Handles expired timers.
    pub fn tick(&mut self, now: Mono) {
        if self.members.rescued_until().is_some_and(|until| now >= until) {
            self.members.end_rescue();
        }
        match self.role {
            Role::Leader(_) => self.leader_tick(now),
            Role::Candidate { .. } if now >= self.election => self.campaign(now),
            Role::Candidate { again, .. } if now >= again => self.ask_again(now),
            Role::Follower(_) if now >= self.election => self.on_election_timeout(now),
            _ => {}
        }
        if self.pre_vote.as_ref().is_some_and(|it| now >= it.next) {
            self.request_pre_votes(now);
        }
    }

    /// Records that the log is flushed or synced, as the configuration requires, up to the entry at
    /// `index` and `term`.
    pub fn persisted(&mut self, now: Mono, term: u64, index: u64) {
        // The entry may have been replaced since.
        if self.terms.at(index) != Some(term) || index <= self.persisted {
            return;
        }
        self.persisted = index;
        match self.role {
            Role::Leader(_) => self.count_commits(now),
            _ => self.acknowledge(),
        }
    }

    /// This member's peer id.
    pub fn id(&self) -> PeerId {
        self.id
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// The peer that this member voted for in the current term.
    pub fn vote(&self) -> Option<PeerId> {
        self.vote
    }

    /// Whether the term and vote are those on disk. After damage, the term may come from the log.
    pub fn is_vote_saved(&self) -> bool {
        self.saved == (self.term, self.vote)
    }

    /// Whether this member has voted in the election of its leader, since it started.
    pub fn has_elected_leader(&self) -> bool {
        self.is_vote_cast && self.vote == self.leader
    }

    /// The last entry of its log.
    pub fn last(&self) -> Position {
        self.terms.last()
    }

    /// The end of its snapshot; zeros if it has none.
    pub fn snapshot(&self) -> Position {
        self.terms.base()
    }

    /// The commit index.
    pub fn commit(&self) -> u64 {
        self.commit
    }

    /// Whether its log may lack entries that it acknowledged. If a member starts that way, the
    /// driver must save it: a log that is partly filled again no longer shows the loss.
    pub fn may_have_lost_entries(&self) -> bool {
        self.doubtful
    }

    /// Whether it leads its group. The owner must wait for [`Action::Leader`].
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Whether this process has seen the group with a leader.
    pub fn had_leader(&self) -> bool {
        self.had_leader
    }

    /// Whether this member is a candidate, or only lacks the pre-votes for that.
    pub fn is_candidate(&self) -> bool {
        matches!(self.role, Role::Candidate { .. }) || self.is_pre_candidate()
    }

    /// Moves to a later term, without a vote. The caller saves the term.
    fn enter_term(&mut self, term: u64) {
        assert!(term > self.term, "terms only grow");
        (self.term, self.vote, self.leader_at, self.pre_vote) = (term, None, None, None);
        (self.is_vote_cast, self.diverged, self.transfer) = (false, false, None);
        self.drop_withheld_answers();
    }

    /// Saves term and vote if they have changed.
    fn save_vote(&mut self) {
        if !self.is_vote_saved() {
            self.saved = (self.term, self.vote);
            self.actions.push(Action::SaveVote { term: self.term, vote: self.vote });
        }
    }

    /// Becomes a follower of `leader`, which may be unknown.
    fn follow(&mut self, now: Mono, leader: Option<PeerId>) {
        if !matches!(self.role, Role::Follower(_)) {
            self.in_touch_at = self.last_in_touch(now);
            self.role = Role::Follower(Following::default());
            self.reset_election(now, ELECTION_TIMEOUT);
        }
        self.chosen = false;
        self.set_leader(leader);
    }

    fn set_leader(&mut self, leader: Option<PeerId>) {
        if leader.is_some() {
            (self.refusals, self.pre_vote) = (0, None);
            self.doubted.clear();
        }
        let knew_everyone = self.leader == Some(self.id) || leader == Some(self.id);
        self.ahead &= leader.is_none();
        self.leader = leader;
        self.had_leader |= leader.is_some();
        self.preferred &= !self.had_leader;
        if knew_everyone {
            return;
        }
        // A follower hears only from its leader.
        for (peer, contact) in &mut self.contacts {
            contact.index = 0;
            if leader != Some(*peer) && self.members.has(*peer) {
                contact.heard = None;
            }
        }
    }

    fn reset_election(&mut self, now: Mono, range: (Duration, Duration)) {
        self.election = self.random_time(now, range);
    }

    fn random_time(&mut self, now: Mono, (min, max): (Duration, Duration)) -> Mono {
        let spread = u64::try_from((max - min).as_nanos()).expect("timeouts are short");
        now.after(min + Duration::from_nanos(self.rng.below(spread)))
    }

    /// Whether this member's votes must be flagged, because its log may lack acked entries.
    fn votes_in_doubt(&self) -> bool {
        self.doubtful || (self.last().index == 0 && !self.initializing)
    }

    /// Names the snapshot of data that only this member's owner has. It becomes a part of the group's
    /// first entry, so every member with a log knows of the data, whenever this one fails.
    pub fn set_initial_state(&mut self, state: Bytes) {
        self.initial_state = (self.last().index == 0).then_some(state);
    }

    /// Keeps this member from leading until it has that entry, also after a restart.
    pub fn await_initial_state(&mut self) {
        if self.last().index == 0 && !self.observer {
            (self.joining, self.observer) = (true, true);
        }
    }

    /// Notes that the log is not empty any more.
    fn has_data(&mut self, now: Mono) {
        (self.initializing, self.initial_state) = (false, None);
        if mem::take(&mut self.joining) {
            self.set_observer(now, false);
        }
    }

    /// Clears the doubtful flag.
    fn trust(&mut self) {
        if mem::take(&mut self.doubtful) {
            self.actions.push(Action::Trust);
        }
    }
}
