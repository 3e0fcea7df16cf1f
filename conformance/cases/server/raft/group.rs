//! A group whose owners add up numbers. Its network delivers at once, and its time is not real.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use nats_server::base::Mono;
use nats_server::raft::core::{Action, Inbox, Snapshot, Source};
use nats_server::raft::wire::{
    AppendEntry, AppendEntryResponse, Batch, EntryKind, PeerId, VoteRequest, VoteResponse,
};

use super::node::{Node, state};

enum Message {
    Entry(Source, AppendEntry),
    Answer(AppendEntryResponse, Option<Bytes>),
    VoteRequest(VoteRequest),
    Vote(VoteResponse),
}

pub(crate) struct Member {
    pub(crate) id: PeerId,
    pub(crate) node: Node,
    pub(crate) up: bool,
    /// Members hear those in the same part of the network.
    pub(crate) part: u8,
    pub(crate) sum: i64,
    applied: u64,
    /// What its owner was told about leaders, oldest first.
    pub(crate) told: Vec<bool>,
    /// Whether the group has removed it.
    pub(crate) removed: bool,
}

pub(crate) struct Group {
    pub(crate) members: Vec<Member>,
    pub(crate) now: Mono,
    messages: VecDeque<(usize, usize, Message)>,
    /// Whether a leader is cut off as soon as it has sent a new member to the others. The number is
    /// how many followers go with it.
    pub(crate) cuts_off_adding_leader: Option<usize>,
}

fn id(at: usize) -> PeerId {
    PeerId([b'A' + u8::try_from(at).unwrap(); 8])
}

impl Member {
    fn new(at: usize, peers: &[PeerId], now: Mono) -> Self {
        let mut node = Node::with(&[], |start| {
            (start.id, start.seed) = (id(at), at as u64 + 1);
            start.saved.peers = state(peers);
        });
        node.now = now;
        node.restart();
        let (up, part, sum, applied) = (true, 0, 0, 0);
        let told = Vec::new();
        Self { id: id(at), node, up, part, sum, applied, told, removed: false }
    }

    fn restore(&mut self, snapshot: &Snapshot) {
        self.sum = i64::from_le_bytes(snapshot.data[..].try_into().unwrap());
        self.applied = snapshot.index;
        self.node.core.processed(self.applied, self.applied);
    }

    fn apply(&mut self, index: u64) {
        assert_eq!(index, self.applied + 1);
        for entry in self.node.log[&index].entries().filter(|e| e.kind == EntryKind::Normal) {
            self.sum += i64::from_le_bytes(entry.data.try_into().unwrap());
        }
        self.applied = index;
        self.node.core.processed(index, index);
    }
}

impl Group {
    pub(crate) fn new(size: usize) -> Self {
        let peers: Vec<_> = (0..size).map(id).collect();
        let now = Mono(1);
        let members = (0..size).map(|at| Member::new(at, &peers, now)).collect();
        let messages = VecDeque::new();
        let mut group = Self { members, now, messages, cuts_off_adding_leader: None };
        group.members[0].node.core.campaign_first(now);
        group
    }

    /// Adds a server that knows the others, but is not known to them.
    pub(crate) fn join(&mut self) -> usize {
        let at = self.members.len();
        let peers: Vec<_> = (0..=at).map(id).collect();
        self.members.push(Member::new(at, &peers, self.now));
        at
    }

    /// Whom to ask: the leader that its owner knows of, in the latest term.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leads = |at: &usize| {
            let member = &self.members[*at];
            member.up && member.told.last() == Some(&true) && member.node.core.is_leader()
        };
        (0..self.members.len()).filter(leads).max_by_key(|at| self.members[*at].node.core.term())
    }

    pub(crate) fn await_leader(&mut self) -> usize {
        self.until(|group| group.leader().is_some());
        self.leader().unwrap()
    }

    pub(crate) fn followers(&self) -> Vec<usize> {
        let leader = self.leader();
        (0..self.members.len()).filter(|at| Some(*at) != leader && self.members[*at].up).collect()
    }

    /// Runs until something is so, for a minute at most.
    pub(crate) fn until(&mut self, is_so: impl Fn(&Self) -> bool) {
        for _ in 0..6000 {
            if is_so(self) {
                return;
            }
            self.run(Duration::from_millis(10));
        }
        panic!("it does not come about within a minute");
    }

    pub(crate) fn until_all_have(&mut self, sum: i64) {
        self.until(|group| {
            group.members.iter().filter(|member| member.up).all(|member| member.sum == sum)
        });
    }

    pub(crate) fn run(&mut self, time: Duration) {
        let end = self.now.after(time);
        loop {
            self.deliver();
            let due = |member: &Member| {
                (member.up && !member.removed).then(|| member.node.core.deadline())
            };
            let next = self.members.iter().filter_map(due).min().unwrap_or(end);
            if next >= end {
                break;
            }
            self.now = self.now.max(next);
            for at in 0..self.members.len() {
                if self.members[at].up && !self.members[at].removed {
                    self.tell(at, |node, now| node.core.tick(now));
                }
            }
        }
        self.now = end;
    }

    /// Lets something happen to a member, and sends what it wants sent.
    pub(crate) fn tell<R>(&mut self, at: usize, event: impl FnOnce(&mut Node, Mono) -> R) -> R {
        let member = &mut self.members[at];
        member.node.now = self.now;
        let result = event(&mut member.node, self.now);
        self.work(at);
        result
    }

    fn deliver(&mut self) {
        while let Some((from, to, message)) = self.messages.pop_front() {
            let (sender, receiver) = (&self.members[from], &self.members[to]);
            if sender.part != receiver.part || !receiver.up || receiver.removed {
                continue;
            }
            // Replies go back to the sender.
            let reply = Bytes::from(vec![u8::try_from(from).unwrap()]);
            self.tell(to, |node, now| match message {
                Message::Entry(source, entry) => node.core.append_entry(now, source, entry, reply),
                Message::Answer(response, inbox) => {
                    node.core.append_response(now, response, inbox, None);
                }
                Message::VoteRequest(request) => node.core.vote_request(now, request, reply),
                Message::Vote(response) => node.core.vote_response(now, response),
            });
        }
    }

    fn work(&mut self, at: usize) {
        loop {
            self.members[at].node.work();
            let actions = self.members[at].node.take();
            if actions.is_empty() {
                return;
            }
            for action in actions {
                self.carry_out(at, action);
            }
        }
    }

    fn carry_out(&mut self, at: usize, action: Action) {
        let others: Vec<_> = (0..self.members.len()).filter(|to| *to != at).collect();
        let member = &mut self.members[at];
        match action {
            Action::Commit { first, last } => (first..=last).for_each(|index| member.apply(index)),
            Action::Restore(snapshot) => member.restore(&snapshot),
            Action::Leader { leading, .. } => member.told.push(leading),
            Action::Removed => member.removed = true,
            Action::Publish { entry, .. } => {
                let adds = entry.entries().any(|entry| entry.kind == EntryKind::AddPeer);
                for to in &others {
                    let message = Message::Entry(Source::Live, entry.clone());
                    self.messages.push_back((at, *to, message));
                }
                if let Some(with) = self.cuts_off_adding_leader.filter(|_| adds) {
                    // The others have it before the cable is pulled.
                    self.cuts_off_adding_leader = None;
                    self.deliver();
                    let members = self.members.len() - 1;
                    self.members[at].part = 1;
                    let with = others.iter().filter(|to| **to < members).take(with);
                    with.for_each(|to| self.members[*to].part = 1);
                }
            }
            Action::RequestVotes(request) => {
                for to in others {
                    self.messages.push_back((at, to, Message::VoteRequest(request)));
                }
            }
            Action::Vote { to, response } => {
                self.messages.push_back((at, to[0].into(), Message::Vote(response)));
            }
            Action::Answer { to, response, inbox } => {
                let inbox = inbox.map(|inbox| {
                    let member = [u8::try_from(at).unwrap()];
                    [&member[..], &inbox.0.to_le_bytes()].concat().into()
                });
                self.messages.push_back((at, to[0].into(), Message::Answer(response, inbox)));
            }
            Action::SendSnapshot { to, header } => {
                let entry = member.node.snapshot.as_ref().unwrap().message(header).unwrap();
                self.send_to_inbox(at, &to, entry);
            }
            Action::SendEntries { peer, to, first, last, term } => {
                for index in first..=last {
                    let sent = self.members[at].node.log[&index].encode_for_catch_up(term);
                    self.send_to_inbox(at, &to, AppendEntry::decode(sent).unwrap());
                }
                let now = self.now;
                self.members[at].node.core.sent(now, peer, first, last + 1);
            }
            _ => {}
        }
    }

    fn send_to_inbox(&mut self, at: usize, to: &[u8], entry: AppendEntry) {
        let (to, inbox) = to.split_first().unwrap();
        let inbox = Inbox(u64::from_le_bytes(inbox.try_into().unwrap()));
        let message = Message::Entry(Source::CatchUp(inbox), entry);
        self.messages.push_back((at, (*to).into(), message));
    }

    /// Proposes a number to the leader, whoever is asked.
    pub(crate) fn add(&mut self, number: i64) {
        let leader = self.await_leader();
        self.tell(leader, |node, now| {
            let batch = Batch::of(EntryKind::Normal, &number.to_le_bytes());
            node.core.propose(now, node.core.term(), batch).unwrap();
        });
    }

    pub(crate) fn stop(&mut self, at: usize) {
        self.members[at].up = false;
    }

    pub(crate) fn restart(&mut self, at: usize) {
        let member = &mut self.members[at];
        (member.up, member.removed, member.sum, member.applied) = (true, false, 0, 0);
        member.told.clear();
        member.node.now = self.now;
        member.node.restart();
        if let Some(snapshot) = member.node.snapshot.clone() {
            member.restore(&snapshot);
        }
        self.work(at);
    }

    /// Restarts a member whose log was in memory.
    pub(crate) fn restart_empty(&mut self, at: usize) {
        let node = &mut self.members[at].node;
        (node.log, node.snapshot) = Default::default();
        node.start.saved.doubtful = true;
        self.restart(at);
    }

    /// The owner of a member makes a snapshot.
    pub(crate) fn snap(&mut self, at: usize) {
        let member = &mut self.members[at];
        let checkpoint = member.node.core.begin_snapshot(false).unwrap();
        assert!(member.node.core.finish_snapshot(&checkpoint));
        let (end, peers) = (checkpoint.end, checkpoint.peers);
        let data = Bytes::copy_from_slice(&member.sum.to_le_bytes());
        member.node.log = member.node.log.split_off(&(end.index + 1));
        member.node.snapshot = Some(Snapshot { term: end.term, index: end.index, peers, data });
    }

    /// Sizes of the group as the members that are up know them.
    pub(crate) fn sizes(&self) -> Vec<usize> {
        let up = self.members.iter().filter(|member| member.up && !member.removed);
        up.map(|member| member.node.core.size()).collect()
    }
}
