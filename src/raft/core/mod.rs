//! The state machine of a Raft member: events in, actions out.
//!
//! [`Core`] has one method for everything that can happen: a message, a proposal, the end of a
//! write, the passing of time. It changes only its own state and notes [`Action`]s, which the
//! driver takes with [`Core::take_actions`] and carries out. Randomness comes from a seed, so the
//! same calls always give the same actions.
//!
//! | file | what it decides |
//! | --- | --- |
//! | `election` | campaigns and votes |
//! | `follower` | which entries of a leader to store, when to catch up |
//! | `leader` | appending, committing, catching followers up |
//! | `membership` | changes of the members, eviction, rescue of the quorum |
//! | `snapshots` | which entries a snapshot may replace |
//! | `owner` | commits and leader changes for the owner |
//! | `members`, `terms` | the members and the terms of entries, as plain data |
//!
//! A message with entries takes one index, however many entries it has. Followers never ask for
//! single entries: whoever misses some requests a catch-up and ignores the leader until it has them.
//!
//! **Damaged logs.** A member whose log may lack entries that it acknowledged is *doubtful*. It
//! marks its votes, its own included, like those of an empty log, and such votes only count if every
//! member has answered. So it cannot help to elect a leader that lacks what it has forgotten. It is
//! trusted again once its log ends like a leader's, or once it has won by everybody's vote.
//!
//! The invariants, which the code asserts: the log is never cut below the commit index; the owner
//! is given every committed index once, in order; term and vote are saved before they are told.

mod action;
mod election;
mod follower;
mod leader;
mod members;
mod membership;
mod owner;
mod snapshots;
mod terms;

pub use action::{Action, Inbox, Snapshot, Source};
pub use follower::CatchUp;
pub use leader::ProposeError;
pub use membership::MembershipError;
pub use owner::PeerInfo;
pub use snapshots::{Checkpoint, SnapshotError};
pub use terms::{Position, Terms};

use crate::base::{Mono, Rng};
use crate::raft::wire::{AppendEntry, PeerId, PeerState};
use follower::Following;
use leader::Leading;
use members::{Change, Members};
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

/// A leader without other messages sends a heartbeat this often.
pub const HEARTBEAT: Duration = Duration::from_secs(1);
/// Without a leader, a member campaigns after a random time between these.
pub const ELECTION_TIMEOUT: (Duration, Duration) = (Duration::from_secs(4), Duration::from_secs(9));
/// The same for a member that knows that there is no leader.
pub const CAMPAIGN_TIMEOUT: (Duration, Duration) =
    (Duration::from_millis(100), Duration::from_millis(800));
/// A leader that has not heard a majority for this long has lost its quorum.
pub const LOST_QUORUM: Duration = Duration::from_secs(10);
/// More append entries than this that are not committed, or not applied, are too many.
pub const BACKLOG_MAX: u64 = 100_000;
/// A follower with too many of them takes part again at this number.
const BACKLOG_LOW: u64 = 10_000;
/// A member that has forgotten its votes does not vote for this time. Elections in which it may have
/// voted are over then.
const SILENCE: Duration = ELECTION_TIMEOUT.1.saturating_mul(2);
/// A removed peer only becomes a member again by itself after this time.
const REMOVED_FOR: Duration = Duration::from_secs(5 * 60);

/// A member's persisted state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// Its term.
    pub term: u64,
    /// Who has its vote in that term.
    pub vote: Option<PeerId>,
    /// Whether the term and vote are lost. Then it may have voted in any term.
    pub forgot_vote: bool,
    /// The members, from the snapshot or else from `peers.idx`.
    pub peers: PeerState,
    /// The terms of the entries, and the end of the snapshot.
    pub terms: Terms,
    /// The entries that change members. There may be others, too.
    pub changes: Vec<AppendEntry>,
    /// The highest commit index that is mentioned.
    pub commit: u64,
    /// Whether the log may lack entries that this member acknowledged.
    pub doubtful: bool,
}

/// How a member begins.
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
    /// Whether the group existed before it had this member, which therefore cannot lead before it
    /// has data.
    pub joins: bool,
    /// Whether somebody else decides who is a member. Otherwise a leader adds whom it hears from.
    pub managed: bool,
    /// Whether this member never campaigns.
    pub observer: bool,
}

/// What is known about a peer from its messages.
#[derive(Clone, Copy, Debug, Default)]
struct Contact {
    heard: Option<Mono>,
    /// The last entry that it has stored.
    index: u64,
    /// The last entry of the current term that it has stored. Only these count for commits.
    matched: u64,
}

#[derive(Clone, Debug)]
enum Role {
    Follower(Following),
    Candidate {
        votes: BTreeSet<PeerId>,
        doubtful: BTreeSet<PeerId>,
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
    /// Term and vote as they were saved last.
    saved: (u64, Option<PeerId>),
    role: Role,
    leader: Option<PeerId>,
    had_leader: bool,
    /// When to campaign.
    election: Mono,
    /// Until when this member does not vote, since it has forgotten its votes.
    silent_until: Option<Mono>,
    /// Whether the last leader has chosen this member as the next.
    chosen: bool,
    /// Whether this log has entries that the last candidate lacked.
    ahead: bool,
    quorum_lost: Mono,

    terms: Terms,
    /// The last index that is as durable as the configuration wants it.
    persisted: u64,
    doubtful: bool,
    initializing: bool,
    joining: bool,
    /// Whether the owner wants this member to be the first leader.
    preferred: bool,

    members: Members,
    managed: bool,
    observer: bool,
    contacts: BTreeMap<PeerId, Contact>,
    removed: BTreeMap<PeerId, Mono>,
    /// When the group grew last.
    grown: Option<Mono>,

    commit: u64,
    /// The last index that the owner was given.
    released: u64,
    /// The last index that the owner has looked at, and the last one that its state includes.
    processed: u64,
    applied: u64,
    paused: bool,
    /// Whether this member ignores its leader, since its owner is far behind.
    overrun: bool,
    told: (Option<PeerId>, bool, u64),

    /// Counts snapshots; `checkpoint` is the one that the owner is making.
    snapshots: u64,
    checkpoint: Option<u64>,
    /// A snapshot within an uncommitted entry, with its index.
    carried: Option<(u64, Snapshot)>,
}

impl Core {
    /// A member as its log describes it. The owner must be given the log's snapshot first.
    pub fn new(now: Mono, start: Start) -> Self {
        let Saved { term, vote, forgot_vote, peers, terms, changes, commit, doubtful } =
            start.saved;
        let (base, last) = (terms.base().index, terms.last());
        let initializing = start.new && !start.maybe_lost && last.index == 0;
        let lost = !start.new && last.index == 0;
        // Without a term, even the votes are gone.
        let forgot_vote = forgot_vote || (lost && term == 0);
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
            saved: (term, vote),
            role: Role::Follower(Following::default()),
            leader: None,
            had_leader: false,
            election: now,
            silent_until: forgot_vote.then(|| now.after(SILENCE)),
            chosen: false,
            ahead: false,
            quorum_lost: now,
            persisted: last.index,
            terms,
            doubtful: doubtful || lost,
            initializing,
            joining,
            preferred: false,
            members,
            managed: start.managed,
            observer: start.observer || joining,
            contacts: BTreeMap::new(),
            removed: BTreeMap::new(),
            grown: None,
            commit: base,
            released: base,
            processed: 0,
            applied: 0,
            paused: false,
            overrun: false,
            told: (None, false, 0),
            snapshots: 0,
            checkpoint: None,
            carried: None,
        };
        core.reset_election(now, ELECTION_TIMEOUT);
        core.commit_to(now, commit);
        core
    }

    /// Moves what is to be done into `out`, whose content goes, and keeps its buffer.
    pub fn take_actions(&mut self, out: &mut Vec<Action>) {
        self.tell_leader();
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
        self.members.rescued_until().map_or(next, |until| until.min(next))
    }

    /// Does what is due.
    pub fn tick(&mut self, now: Mono) {
        if self.members.rescued_until().is_some_and(|until| now >= until) {
            self.members.end_rescue();
        }
        match self.role {
            Role::Leader(_) => self.lead_on(now),
            Role::Candidate { .. } if now >= self.election => self.campaign(now),
            Role::Candidate { again, .. } if now >= again => self.ask_again(now),
            Role::Follower(_) if now >= self.election => self.miss_leader(now),
            _ => {}
        }
    }

    /// Notes that the entry at `index`, of `term`, is as durable as the configuration wants it, and
    /// so are all before it.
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

    /// The member.
    pub fn id(&self) -> PeerId {
        self.id
    }

    /// Its term.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Who has its vote in this term.
    pub fn vote(&self) -> Option<PeerId> {
        self.vote
    }

    /// The last entry of its log.
    pub fn last(&self) -> Position {
        self.terms.last()
    }

    /// The end of its snapshot; zeros if it has none.
    pub fn snapshot(&self) -> Position {
        self.terms.base()
    }

    /// The last index that it knows to be committed.
    pub fn commit(&self) -> u64 {
        self.commit
    }

    /// Whether its log may lack entries that it acknowledged.
    pub fn is_doubtful(&self) -> bool {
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

    /// Whether it asks for votes.
    pub fn is_candidate(&self) -> bool {
        matches!(self.role, Role::Candidate { .. })
    }

    /// Moves to a later term, without a vote. The caller saves the term.
    fn enter_term(&mut self, term: u64) {
        assert!(term > self.term, "terms only grow");
        (self.term, self.vote) = (term, None);
    }

    /// Saves term and vote if they have changed.
    fn save_vote(&mut self) {
        if self.saved != (self.term, self.vote) {
            self.saved = (self.term, self.vote);
            self.actions.push(Action::SaveVote { term: self.term, vote: self.vote });
        }
    }

    /// Follows `leader`, or nobody yet.
    fn follow(&mut self, now: Mono, leader: Option<PeerId>) {
        if !matches!(self.role, Role::Follower(_)) {
            self.role = Role::Follower(Following::default());
            self.reset_election(now, ELECTION_TIMEOUT);
        }
        self.chosen = false;
        self.set_leader(leader);
    }

    fn set_leader(&mut self, leader: Option<PeerId>) {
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

    fn reset_election(&mut self, now: Mono, (min, max): (Duration, Duration)) {
        let spread = u64::try_from((max - min).as_nanos()).expect("timeouts are short");
        self.election = now.after(min + Duration::from_nanos(self.rng.below(spread)));
    }

    /// Whether the log is, or may be, less than what this member acknowledged.
    fn votes_in_doubt(&self) -> bool {
        self.doubtful || (self.last().index == 0 && !self.initializing)
    }

    /// Notes that the log is not empty any more.
    fn has_data(&mut self, now: Mono) {
        self.initializing = false;
        if mem::take(&mut self.joining) {
            self.set_observer(now, false);
        }
    }

    /// Forgets the doubt about the log.
    fn trust(&mut self) {
        if mem::take(&mut self.doubtful) {
            self.actions.push(Action::Trust);
        }
    }
}
