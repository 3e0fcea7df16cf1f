//! The members, their owners, and a client, driven by one queue of events.

use super::checks::Checks;
use super::disk::{Disk, Files, Model};
use super::network::{Kind, Message, Network, SourceOf};
use super::shared_log::Shared;
use bytes::Bytes;
use nats_server::base::{Mono, Rng};
use nats_server::raft::core::{Action, Checkpoint, Core, Snapshot, Start};
use nats_server::raft::wire::{
    AppendEntry, AppendEntryResponse, Batch, EntryKind, PeerId, PeerState, PreVoteResponse,
    VoteRequest, VoteResponse,
};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

/// How long things go wrong, and how long the group then has to recover.
const FAULTS_FOR: Duration = Duration::from_secs(60);
const RECOVERS_WITHIN: Duration = Duration::from_secs(120);
/// Of so many runs, two use the shared log and one a log in a folder.
const REAL_EVERY: u64 = 20;
/// Entries of one part of a catch-up.
const PART: u64 = 8;

pub enum State {
    Running(Box<Core>),
    /// The process has ended and starts again at this time.
    Stopped(Mono),
}

pub struct Member {
    pub id: PeerId,
    pub state: State,
    pub disk: Box<dyn Disk>,
    /// Whether entries are acknowledged before they are synced.
    pub lazy: bool,
    /// Whether the disk has lost something that no leader has replaced yet.
    pub hurt: bool,
    /// Whether nothing was ever written.
    pub new: bool,
    /// How many members the group has, as far as this one knows.
    pub known: usize,
    /// Counts the processes that this member had.
    process: u64,
    pub paused_until: Mono,
    /// What the owner has applied, and its state then.
    applied: u64,
    total: u64,
    checkpoint: Option<(Checkpoint, u64, Mono)>,
    /// Syncs under way: when they end, and the entry that was the last when they began.
    syncs: Vec<(Mono, u64, u64)>,
    /// What was committed when a round of reads began.
    reads: BTreeMap<u64, u64>,
}

pub struct Cluster {
    pub rng: Rng,
    pub now: Mono,
    pub members: Vec<Member>,
    pub network: Network,
    checks: Checks,
    /// All members, or none.
    pre_voters: Vec<PeerId>,
    proposals: u64,
    trace: Option<Vec<String>>,
}

/// The next state of an owner: it depends on all entries before.
fn after(total: u64, entry: &AppendEntry) -> u64 {
    let mut hasher = DefaultHasher::new();
    total.hash(&mut hasher);
    for entry in entry.entries().filter(|entry| entry.kind == EntryKind::Normal) {
        entry.data.hash(&mut hasher);
    }
    hasher.finish()
}

impl Cluster {
    pub fn new(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::from_seed(seed);
        let size = if rng.below(4) == 0 { 5 } else { 3 };
        let lazy = rng.below(2) == 0;
        let ids: Vec<_> = (0..size).map(|at| PeerId([b'A' + at as u8; 8])).collect();
        let peers = PeerState { size, peers: ids.clone(), ..Default::default() };
        let member = |id| Member {
            id,
            state: State::Stopped(Mono::default()),
            disk: match seed % REAL_EVERY {
                0 => Box::new(Files::new(&peers, lazy)) as Box<dyn Disk>,
                1 | 2 => Box::new(Shared::new(&peers, lazy)),
                _ => Box::new(Model::new(peers.clone(), lazy)),
            },
            lazy,
            hurt: false,
            new: true,
            known: peers.peers.len(),
            process: 0,
            paused_until: Mono::default(),
            applied: 0,
            total: 0,
            checkpoint: None,
            syncs: Vec::new(),
            reads: BTreeMap::new(),
        };
        Self {
            rng,
            now: Mono::default(),
            pre_voters: if seed.is_multiple_of(3) { Vec::new() } else { ids.clone() },
            members: ids.into_iter().map(member).collect(),
            network: Network::default(),
            checks: Checks::default(),
            proposals: 0,
            trace: traced.then(Vec::new),
        }
    }

    pub fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>10.4} {}", self.now.0 as f64 / 1e9, line()));
        }
    }

    pub fn trace(&self) -> &[String] {
        self.trace.as_deref().unwrap_or_default()
    }

    pub fn run(&mut self) {
        let end = self.now.after(FAULTS_FOR);
        while self.now < end {
            let until = self.now.after(Duration::from_millis(self.rng.below(4000)));
            self.run_until(until);
            self.disturb();
        }
        self.heal();
        let end = self.now.after(RECOVERS_WITHIN);
        while !self.has_recovered() {
            assert!(self.now < end, "no progress after the faults have ended");
            let until = self.now.after(Duration::from_secs(1));
            self.run_until(until);
        }
    }

    /// Whether the members agree, and have committed something since the faults ended.
    fn has_recovered(&mut self) -> bool {
        let last = self.checks.last();
        let Some(leader) = self.leader() else { return false };
        let State::Running(core) = &self.members[leader].state else { return false };
        let (peers, term) = (core.peers().to_vec(), core.term());
        core.commit() >= last
            && core.snapshot().index.max(1) <= last
            && self.members.iter().filter(|member| peers.contains(&member.id)).all(|member| {
                let State::Running(core) = &member.state else { return false };
                core.term() == term && member.applied == last && !core.may_have_lost_entries()
            })
    }

    fn run_until(&mut self, end: Mono) {
        let mut propose = self.now.after(Duration::from_millis(self.rng.below(300)));
        loop {
            let next = (0..self.members.len()).map(|at| (self.due(at), at)).min();
            let (due, member) = next.expect("there are members");
            let message = self.network.next_at().unwrap_or(Mono(u64::MAX));
            let now = due.min(message).min(propose).max(self.now);
            if now >= end {
                self.now = end;
                return;
            }
            self.now = now;
            if message <= now {
                self.receive();
            } else if propose <= now {
                self.ask_something();
                propose = now.after(Duration::from_millis(self.rng.below(600)));
            } else {
                self.wake(member);
            }
        }
    }

    /// When a member has something to do by itself.
    fn due(&self, at: usize) -> Mono {
        let member = &self.members[at];
        let due = match &member.state {
            State::Stopped(until) => *until,
            State::Running(core) => {
                let syncs = member.syncs.iter().map(|sync| sync.0);
                let checkpoint = member.checkpoint.iter().map(|checkpoint| checkpoint.2);
                syncs.chain(checkpoint).fold(core.deadline(), Mono::min)
            }
        };
        due.max(member.paused_until)
    }

    fn wake(&mut self, at: usize) {
        let (now, seed) = (self.now, self.rng.next_u64());
        let member = &mut self.members[at];
        match &mut member.state {
            State::Stopped(_) => {
                let (saved, snapshot) = member.disk.start();
                let start = Start {
                    id: member.id,
                    seed,
                    saved,
                    new: member.new,
                    maybe_lost: false,
                    joins: false,
                    managed: true,
                    observer: false,
                };
                (member.applied, member.total) = (0, 0);
                if let Some(snapshot) = snapshot {
                    self.restore(at, &snapshot);
                }
                let member = &mut self.members[at];
                let mut core = Core::new(now, start);
                core.set_pre_voters(self.pre_voters.clone());
                core.processed(member.applied, member.applied);
                member.hurt = core.may_have_lost_entries();
                if core.may_have_lost_entries() {
                    member.disk.doubt(core.forgot_term());
                }
                let line = format!(
                    "{at} starts at {:?}, doubtful: {}",
                    core.last(),
                    core.may_have_lost_entries()
                );
                member.state = State::Running(Box::new(core));
                self.note(|| line);
            }
            State::Running(core) => {
                member.syncs.retain(|(end, term, index)| {
                    if *end <= now {
                        member.disk.sync(*term, *index);
                        core.persisted(now, *term, *index);
                    }
                    *end > now
                });
                if let Some((checkpoint, total, _)) =
                    member.checkpoint.take_if(|checkpoint| checkpoint.2 <= now)
                    && core.finish_snapshot(&checkpoint)
                {
                    let (end, peers) = (checkpoint.end, checkpoint.peers);
                    let data = Bytes::copy_from_slice(&total.to_le_bytes());
                    let snapshot = Snapshot { term: end.term, index: end.index, peers, data };
                    member.disk.save_snapshot(snapshot, true);
                }
                core.tick(now);
            }
        }
        self.work(at);
    }

    /// Ends the process of a member. It starts again some time later.
    pub fn stop(&mut self, at: usize) {
        let back = self.now.after(Duration::from_millis(self.rng.below(20_000)));
        let member = &mut self.members[at];
        member.state = State::Stopped(back);
        member.process += 1;
        member.checkpoint = None;
        member.syncs.clear();
        member.reads.clear();
    }

    /// Tells the others that their connections to a member have closed.
    pub fn disconnect(&mut self, at: usize) {
        let id = Bytes::copy_from_slice(&self.members[at].id.0);
        for to in (0..self.members.len()).filter(|to| *to != at) {
            self.send(at, to, Kind::Disconnect, Bytes::new(), id.clone());
        }
    }

    pub fn leader(&self) -> Option<usize> {
        let term = |at: &usize| match &self.members[*at].state {
            State::Running(core) if core.is_leader() => Some(core.term()),
            _ => None,
        };
        (0..self.members.len()).filter(|at| term(at).is_some()).max_by_key(term)
    }

    /// A client proposes or reads; an owner makes a snapshot.
    fn ask_something(&mut self) {
        let (now, at) = (self.now, self.rng.below(self.members.len() as u64) as usize);
        let (choice, sync) = (self.rng.below(12), self.rng.below(400));
        let known = self.checks.last();
        let at = if choice < 10 { self.leader().unwrap_or(at) } else { at };
        let member = &mut self.members[at];
        let State::Running(core) = &mut member.state else { return };
        if member.paused_until > now {
            return;
        }
        match choice {
            0..8 => {
                self.proposals += 1;
                let batch = Batch::of(EntryKind::Normal, &self.proposals.to_le_bytes());
                let _ = core.propose(now, core.term(), batch);
            }
            8 | 9 => {
                if let Ok(round) = core.read(now) {
                    member.reads.insert(round, known);
                }
            }
            _ => {
                if let Ok(checkpoint) = core.begin_snapshot(false) {
                    assert_eq!(checkpoint.end.index, member.applied);
                    let end = now.after(Duration::from_millis(sync));
                    member.checkpoint = Some((checkpoint, member.total, end));
                }
            }
        }
        self.work(at);
    }

    fn receive(&mut self) {
        let message = self.network.deliver().expect("there is a message");
        let (now, at) = (self.now, message.to);
        let member = &mut self.members[at];
        let State::Running(core) = &mut member.state else { return };
        if message.process != member.process {
            return;
        }
        if member.paused_until > now {
            // It waits in the member's socket.
            self.network.hold(member.paused_until, message);
            return;
        }
        let Message { kind, reply, body, from, .. } = message;
        let line = self.trace.is_some().then(|| format!("{from} -> {at} {}", shown(&kind, &body)));
        match kind {
            Kind::Entry(source) => {
                let entry = AppendEntry::decode(body).expect("members send sound messages");
                core.append_entry(now, source.into(), entry, reply);
            }
            Kind::Answer { round } => {
                let answer = AppendEntryResponse::decode(&body).expect("a sound message");
                core.append_response(now, answer, Some(reply).filter(|to| !to.is_empty()), round);
            }
            Kind::VoteRequest => {
                core.vote_request(now, VoteRequest::decode(&body).expect("a sound message"), reply);
            }
            Kind::PreVote => {
                core.pre_vote_response(
                    now,
                    PreVoteResponse::decode(&body).expect("a sound message"),
                );
            }
            Kind::Disconnect => core.disconnected(now, PeerId::decode(&body).expect("a peer")),
            Kind::Vote => {
                core.vote_response(now, VoteResponse::decode(&body).expect("a sound message"));
            }
        }
        if let Some(line) = line {
            self.note(|| line);
        }
        self.work(at);
    }

    fn send(&mut self, from: usize, to: usize, kind: Kind, reply: Bytes, body: Bytes) {
        let process = self.members[to].process;
        let message = Message { to, from, process, kind, reply, body };
        self.network.send(self.now, &mut self.rng, message);
    }

    /// Carries out what a member wants done.
    pub fn work(&mut self, at: usize) {
        let mut actions = Vec::new();
        loop {
            let State::Running(core) = &mut self.members[at].state else { return };
            core.take_actions(&mut actions);
            if core.is_leader() {
                self.checks.leads(core.term(), at);
            }
            if actions.is_empty() {
                return;
            }
            for action in actions.drain(..) {
                if self.trace.is_some() {
                    self.note(|| format!("     {at} {action:?}"));
                }
                self.carry_out(at, action);
            }
        }
    }

    fn carry_out(&mut self, at: usize, action: Action) {
        let now = self.now;
        let others = (0..self.members.len()).filter(|to| *to != at);
        let member = &mut self.members[at];
        let State::Running(core) = &mut member.state else { return };
        // Reply subjects name the member, and what its answer is about.
        let reply = |round: Option<u64>| {
            Bytes::from(format!("{at} {}", round.map_or(String::new(), |round| round.to_string())))
        };
        match action {
            Action::SaveVote { term, vote } => {
                member.new = false;
                member.disk.save_vote(term, vote);
            }
            Action::SavePeers(peers) => {
                member.known = peers.peers.len();
                member.disk.save_peers(peers);
            }
            Action::Trust => {
                member.hurt = false;
                member.disk.trust();
            }
            Action::Append(entry) => {
                self.checks.stores(&entry);
                let (term, index) = (entry.header.term, entry.index());
                (member.new, _) = (false, member.disk.append(entry));
                let lazy = member.lazy;
                if lazy {
                    core.persisted(now, term, index);
                }
                let most = if lazy { 10_000_000 } else { 10_000 };
                let end = now.after(Duration::from_micros(self.rng.below(most)));
                member.syncs.push((end, term, index));
            }
            Action::Truncate { last } => member.disk.truncate(last),
            Action::SaveSnapshot { snapshot, keeps_rest } => {
                member.disk.save_snapshot(snapshot, keeps_rest);
            }
            Action::Restore(snapshot) => {
                self.restore(at, &snapshot);
                let State::Running(core) = &mut self.members[at].state else { return };
                core.processed(snapshot.index, snapshot.index);
            }
            Action::Commit { first, last } => {
                for index in first..=last {
                    let entry = member.disk.entry(index).expect("committed entries are there");
                    self.checks.commits(at, &entry);
                    assert_eq!(member.applied + 1, index, "entries are applied in order");
                    (member.applied, member.total) = (index, after(member.total, &entry));
                    self.checks.applies(at, index, member.total);
                }
                core.processed(last, last);
            }
            Action::Publish { entry, round } => {
                for to in others {
                    let kind = Kind::Entry(SourceOf::Live);
                    self.send(at, to, kind, reply(round), entry.bytes().clone());
                }
            }
            Action::RequestVotes(request) => {
                for to in others {
                    let body = request.encode().into();
                    self.send(at, to, Kind::VoteRequest, reply(None), body);
                }
            }
            Action::Vote { to, response } => {
                self.send(at, addressee(&to).0, Kind::Vote, Bytes::new(), response.encode().into());
            }
            Action::PreVote { to, response } => {
                self.send(
                    at,
                    addressee(&to).0,
                    Kind::PreVote,
                    Bytes::new(),
                    response.encode().into(),
                );
            }
            Action::Answer { to, response, inbox } => {
                let (to, round) = addressee(&to);
                let inbox = inbox.map(|inbox| format!("{at} {}", inbox.0).into());
                let body = response.encode().into();
                self.send(at, to, Kind::Answer { round }, inbox.unwrap_or_default(), body);
            }
            Action::SendSnapshot { to, header } => {
                let snapshot = member.disk.snapshot().expect("there is a snapshot");
                let body = snapshot.message(header).expect("it is small").bytes().clone();
                self.send_to_inbox(at, &to, body);
            }
            Action::SendEntries { peer, to, first, last, term } => {
                let next = (first + PART).min(last + 1);
                for index in first..next {
                    let Some(entry) = self.members[at].disk.entry(index) else { break };
                    let body = entry.encode_for_catch_up(term);
                    self.send_to_inbox(at, &to, body);
                }
                let State::Running(core) = &mut self.members[at].state else { return };
                core.sent(now, peer, first, next);
            }
            Action::Read { round, index } => {
                let known = member.reads.remove(&round).expect("it was asked for");
                assert!(index >= known, "a read misses what was committed before it");
            }
            Action::Diverged => panic!("the leader of member {at} lacks committed entries"),
            Action::Listen(_)
            | Action::Unlisten(_)
            | Action::Leader { .. }
            | Action::LeaderAt(_)
            | Action::QuorumLost
            | Action::Removed => {}
        }
    }

    fn send_to_inbox(&mut self, at: usize, to: &Bytes, body: Bytes) {
        let (to, inbox) = addressee(to);
        let kind = Kind::Entry(SourceOf::CatchUp(inbox.expect("an inbox has a number")));
        self.send(at, to, kind, Bytes::from(format!("{at} ")), body);
    }

    fn restore(&mut self, at: usize, snapshot: &Snapshot) {
        let total = snapshot.data[..].try_into().expect("a snapshot is a total");
        let member = &mut self.members[at];
        (member.applied, member.total) = (snapshot.index, u64::from_le_bytes(total));
        self.checks.applies(at, snapshot.index, member.total);
    }
}

/// The member and the number in a reply subject.
fn addressee(reply: &Bytes) -> (usize, Option<u64>) {
    let text = std::str::from_utf8(reply).expect("members name sound subjects");
    let (member, number) = text.split_once(' ').expect("it has two parts");
    (member.parse().expect("a member"), number.parse().ok())
}

fn shown(kind: &Kind, body: &Bytes) -> String {
    match kind {
        Kind::Entry(_) => format!("{kind:?} {:?}", AppendEntry::decode(body.clone())),
        Kind::Answer { .. } => format!("{kind:?} {:?}", AppendEntryResponse::decode(body)),
        Kind::VoteRequest => format!("{:?}", VoteRequest::decode(body)),
        Kind::PreVote => format!("{:?}", PreVoteResponse::decode(body)),
        Kind::Disconnect => format!("{kind:?}"),
        Kind::Vote => format!("{:?}", VoteResponse::decode(body)),
    }
}
