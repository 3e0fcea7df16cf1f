//! A member of a group whose messages and clock a case provides. Its disk is sound and immediate.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use nats_server::base::Mono;
use nats_server::raft::core::{
    Action, Core, Inbox, Position, Saved, Snapshot, Source, Start, Terms,
};
use nats_server::raft::wire::{
    AppendEntry, AppendEntryResponse, Batch, EntryKind, Header, PeerId, PeerState, VoteRequest,
    VoteResponse,
};

pub(crate) const SELF: PeerId = PeerId(*b"esFhDys3");
pub(crate) const NATS0: PeerId = PeerId(*b"S1Nunr6R");
pub(crate) const NATS1: PeerId = PeerId(*b"yrzKKRBu");
pub(crate) const NATS2: PeerId = PeerId(*b"cnrtt3eg");
pub(crate) const NATS3: PeerId = PeerId(*b"bkCGheKT");

/// A message of `leader` after the entry `(term, index)`, with one entry.
pub(crate) fn entry(
    (leader, term, commit): (PeerId, u64, u64),
    (prev_term, prev_index): (u64, u64),
    kind: EntryKind,
    data: &[u8],
) -> AppendEntry {
    let leader = Some(leader);
    Batch::of(kind, data).seal(Header {
        leader,
        term,
        commit,
        prev_term,
        prev_index,
        leader_term: 0,
    })
}

/// The same, with data that do not matter.
pub(crate) fn message(from: (PeerId, u64, u64), previous: (u64, u64)) -> AppendEntry {
    entry(from, previous, EntryKind::Normal, b"data")
}

pub(crate) fn heartbeat(from: (PeerId, u64, u64), previous: (u64, u64)) -> AppendEntry {
    let header = message(from, previous).header;
    AppendEntry::heartbeat(header)
}

/// A message as the leader of `term` sends it to a follower that catches up.
pub(crate) fn again(entry: &AppendEntry, term: u64) -> AppendEntry {
    AppendEntry::decode(entry.encode_for_catch_up(term)).unwrap()
}

/// The message that brings a snapshot.
pub(crate) fn snapshot(
    from: (PeerId, u64, u64),
    (term, index): (u64, u64),
    peers: &[PeerId],
    data: &'static [u8],
) -> AppendEntry {
    let snapshot = Snapshot { term, index, peers: state(peers), data: Bytes::from_static(data) };
    snapshot.message(heartbeat(from, (term, index)).header).unwrap()
}

pub(crate) fn state(peers: &[PeerId]) -> PeerState {
    let size = u32::try_from(peers.len()).unwrap();
    PeerState { size, peers: peers.to_vec(), ..Default::default() }
}

pub(crate) struct Node {
    pub(crate) core: Core,
    pub(crate) now: Mono,
    pub(crate) start: Start,
    pub(crate) log: BTreeMap<u64, AppendEntry>,
    pub(crate) snapshot: Option<Snapshot>,
    /// What it wanted done besides writing, since a case looked last.
    pub(crate) done: Vec<Action>,
}

impl Node {
    /// The only member of a new group.
    pub(crate) fn alone() -> Self {
        Self::among(&[])
    }

    /// A member of a new group with these others.
    pub(crate) fn among(others: &[PeerId]) -> Self {
        Self::with(others, |_| {})
    }

    pub(crate) fn with(others: &[PeerId], change: impl FnOnce(&mut Start)) -> Self {
        let peers = state(&[&[SELF], others].concat());
        let saved = Saved { peers, ..Default::default() };
        let mut start = Start {
            id: SELF,
            seed: 1,
            saved,
            new: true,
            joins: false,
            maybe_lost: false,
            managed: false,
            observer: false,
        };
        change(&mut start);
        let now = Mono(1);
        let core = Core::new(now, start.clone());
        let (log, snapshot) = (BTreeMap::new(), None);
        let mut node = Self { core, now, start, log, snapshot, done: Vec::new() };
        node.work();
        node
    }

    /// Ends the process and starts it again.
    pub(crate) fn restart(&mut self) {
        let base = self.snapshot.as_ref();
        let base = base.map_or(Position::default(), |s| Position { term: s.term, index: s.index });
        let mut terms = Terms::new(base);
        self.log.values().for_each(|entry| terms.push(entry.header.term));
        self.start.new &= self.start.saved.term == 0;
        let saved = &mut self.start.saved;
        saved.terms = terms;
        saved.commit = self.log.values().map(|entry| entry.header.commit).max().unwrap_or(0);
        saved.changes = self.log.values().cloned().collect();
        if let Some(snapshot) = &self.snapshot {
            saved.peers = snapshot.peers.clone();
        }
        self.core = Core::new(self.now, self.start.clone());
        self.core.processed(base.index, base.index);
        self.done.clear();
        self.work();
    }

    /// Carries out what the member wants written, and keeps the rest in `done`.
    pub(crate) fn work(&mut self) {
        let mut actions = Vec::new();
        loop {
            self.core.take_actions(&mut actions);
            if actions.is_empty() {
                return;
            }
            for action in actions.drain(..) {
                match &action {
                    Action::SaveVote { term, vote } => {
                        (self.start.saved.term, self.start.saved.vote) = (*term, *vote);
                    }
                    Action::SavePeers(peers) => self.start.saved.peers = peers.clone(),
                    Action::Trust => self.start.saved.doubtful = false,
                    Action::Append(entry) => {
                        let (term, index) = (entry.header.term, entry.index());
                        self.log.insert(index, entry.clone());
                        self.core.persisted(self.now, term, index);
                    }
                    Action::Truncate { last } => drop(self.log.split_off(&(last + 1))),
                    Action::SaveSnapshot { snapshot, keeps_rest } => {
                        let rest = self.log.split_off(&(snapshot.index + 1));
                        self.log = if *keeps_rest { rest } else { BTreeMap::new() };
                        self.snapshot = Some(snapshot.clone());
                    }
                    _ => {}
                }
                self.done.push(action);
            }
        }
    }

    /// What it wanted done since the last call.
    pub(crate) fn take(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.done)
    }

    /// Delivers a message of a leader on the group's subject. Returns the answer.
    pub(crate) fn live(&mut self, entry: &AppendEntry) -> Option<AppendEntryResponse> {
        self.deliver(Source::Live, entry)
    }

    /// Delivers one in the inbox of the current catch-up.
    pub(crate) fn caught_up(&mut self, entry: &AppendEntry) -> Option<AppendEntryResponse> {
        let inbox = self.inbox();
        self.deliver(Source::CatchUp(inbox), entry)
    }

    pub(crate) fn inbox(&self) -> Inbox {
        self.core.catching_up().expect("a catch-up").inbox
    }

    pub(crate) fn deliver(
        &mut self,
        source: Source,
        entry: &AppendEntry,
    ) -> Option<AppendEntryResponse> {
        self.take();
        self.core.append_entry(self.now, source, entry.clone(), Bytes::from_static(b"reply"));
        self.work();
        let mut answers = self.done.iter().filter_map(|action| match action {
            Action::Answer { response, .. } => Some(*response),
            _ => None,
        });
        let answer = answers.next();
        assert!(answers.next().is_none(), "one answer at most");
        answer
    }

    /// Asks for its vote.
    pub(crate) fn vote(
        &mut self,
        term: u64,
        (last_term, last_index): (u64, u64),
        candidate: PeerId,
    ) -> VoteResponse {
        self.take();
        let request = VoteRequest { term, last_term, last_index, candidate };
        self.core.vote_request(self.now, request, Bytes::new());
        self.work();
        let vote = self.done.iter().find_map(|action| match action {
            Action::Vote { response, .. } => Some(*response),
            _ => None,
        });
        vote.expect("an answer to every candidate")
    }

    pub(crate) fn pass(&mut self, time: Duration) {
        self.now = self.now.after(time);
        self.core.tick(self.now);
        self.work();
    }

    /// Lets the time pass at which it campaigns. Returns whether it does.
    pub(crate) fn campaign(&mut self) -> bool {
        let wait = self.core.deadline().since(self.now);
        self.pass(wait);
        self.core.is_candidate() || self.core.is_leader()
    }

    /// Whether it would campaign now.
    pub(crate) fn would_campaign(&self) -> bool {
        let mut core = self.core.clone();
        core.tick(core.deadline());
        core.is_candidate() || core.is_leader()
    }

    /// Gives it a vote.
    pub(crate) fn grant(&mut self, peer: PeerId, empty: bool) {
        let response = VoteResponse { term: self.core.term(), peer, granted: true, empty };
        self.core.vote_response(self.now, response);
        self.work();
    }

    /// Makes it the leader by the votes of all others.
    pub(crate) fn lead(&mut self) {
        self.core.processed(self.core.released(), self.core.released());
        assert!(self.campaign(), "it does not campaign");
        for peer in self.core.peers().to_vec() {
            if peer != SELF {
                self.grant(peer, false);
            }
        }
        assert!(self.core.is_leader());
    }

    /// Answers it as a follower that has everything up to `index`, whose term is `term`.
    pub(crate) fn answer(&mut self, peer: PeerId, term: u64, index: u64) {
        let response = AppendEntryResponse { term, index, peer, success: true };
        self.core.append_response(self.now, response, None, None);
        self.work();
    }

    /// Proposes an entry in its current term.
    pub(crate) fn propose(&mut self) -> u64 {
        let batch = Batch::of(EntryKind::Normal, b"data");
        let index = self.core.propose(self.now, self.core.term(), batch).unwrap();
        self.work();
        index
    }

    pub(crate) fn apply(&mut self, index: u64) {
        self.core.processed(index, index);
        self.work();
    }

    /// Makes a snapshot of what it has applied.
    pub(crate) fn snap(&mut self, data: &'static [u8]) {
        let checkpoint = self.core.begin_snapshot(false).unwrap();
        assert!(self.core.finish_snapshot(&checkpoint));
        let (Position { term, index }, peers) = (checkpoint.end, checkpoint.peers);
        self.log = self.log.split_off(&(index + 1));
        self.snapshot = Some(Snapshot { term, index, peers, data: Bytes::from_static(data) });
    }

    /// Term and index of its last entry.
    pub(crate) fn last(&self) -> (u64, u64) {
        (self.core.last().term, self.core.last().index)
    }

    /// Where its catch-up began, if one is under way.
    pub(crate) fn catching_up_from(&self) -> Option<(u64, u64)> {
        self.core.catching_up().map(|catch_up| {
            let Position { term, index } = catch_up.progress.0;
            (term, index)
        })
    }

    /// The leader whose entry it has at `index`.
    pub(crate) fn leader_of(&self, index: u64) -> Option<PeerId> {
        self.log.get(&index).and_then(|entry| entry.header.leader)
    }
}
