//! A group's Raft subjects and the dispatch of incoming messages.

use super::{Group, Kind, State, reads};
use crate::base::disk::DiskUse;
use crate::base::{Mono, Rng};
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Hears, Post, Posts, Service, Subscription};
use crate::raft::core::{Inbox, Source};
use crate::raft::wire::{
    AppendEntry, AppendEntryResponse, PeerId, PreVoteResponse, ReadRequest, ReadResponse,
    VoteRequest, VoteResponse,
};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Ids of the subscriptions, which tell messages apart.
const ENTRIES: &[u8] = b"e";
const CANDIDATES: &[u8] = b"c";
const PROPOSALS: &[u8] = b"p";
const REMOVALS: &[u8] = b"r";
const ANSWERS: &[u8] = b"a";
pub const ROUNDS: &[u8] = b"n";
const VOTES: &[u8] = b"v";
const CATCH_UP: &[u8] = b"u";

/// Begins the reply subject on which upstream's leaders since 2.15.1 follow a catch-up's progress.
const PROGRESS: &[u8] = b"$NRG.CP.";

/// Begins the reply subject of a leader that also takes a [`ReadRequest`] there. Upstream's have no `_`.
pub const TAKES_READS: &str = "$NRG.R._";

/// Input for the core: a message, most with their reply subjects, or a timer.
#[derive(Debug)]
pub enum Input {
    Live(AppendEntry, Bytes),
    /// With the subscription of the inbox.
    CatchUp(AppendEntry, Bytes, Arc<Subscription>),
    VoteRequest(VoteRequest, Bytes),
    Vote(VoteResponse),
    PreVote(PreVoteResponse),
    Answer {
        answer: AppendEntryResponse,
        inbox: Option<Bytes>,
        /// The subject, if it names a read round.
        round: Option<Bytes>,
    },
    ReadRequest(ReadRequest, Bytes),
    ReadResponse(ReadResponse),
    Proposal(Bytes, Bytes),
    Removal(PeerId),
    /// This peer's server is gone.
    Disconnected(PeerId),
    /// A beat could not stand in for the heartbeat.
    ResumeHeartbeats,
    /// The timer fired at this time.
    Due(Mono),
}

/// Where the members of a group send their messages.
#[derive(Debug)]
pub struct Subjects {
    name: String,
    /// The subject of append entries.
    pub entries: Vec<u8>,
    /// The subject of vote requests.
    pub candidates: Vec<u8>,
    /// The reply subject for this member's append entries.
    pub answers: Vec<u8>,
    /// The reply subject for this member's vote requests.
    pub votes: Vec<u8>,
}

impl Subjects {
    /// A group's subjects, with new reply subjects.
    pub fn new(name: &str, rng: &mut Rng) -> Self {
        let subject = |kind: &str| format!("$NRG.{kind}.{name}").into_bytes();
        let mut reply = |start: &str| format!("{start}{}", rng.letters(8)).into_bytes();
        Self {
            entries: subject("AE"),
            candidates: subject("V"),
            answers: reply(TAKES_READS),
            votes: reply("$NRG.R."),
            name: name.to_owned(),
        }
    }

    /// The subjects that a member subscribes to, with their sids.
    pub fn all(&self) -> [(Vec<u8>, &'static [u8]); 6] {
        let subject = |kind: &str| format!("$NRG.{kind}.{}", self.name).into_bytes();
        [
            (self.entries.clone(), ENTRIES),
            (self.candidates.clone(), CANDIDATES),
            (subject("P"), PROPOSALS),
            (subject("RP"), REMOVALS),
            (self.answers.clone(), ANSWERS),
            (self.votes.clone(), VOTES),
        ]
    }

    /// The subject of a catch-up inbox.
    pub fn inbox(inbox: Inbox) -> Vec<u8> {
        format!("$NRG.CR.{}", Rng::from_seed(inbox.0).letters(8)).into_bytes()
    }
}

impl Service for Group {
    fn disk_use(&self) -> DiskUse {
        self.disk_use
    }

    fn hears(&self) -> Hears {
        Hears::Servers
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        // A leader ignores its own entries, so they need no copy.
        let is_echo = by.posted && arrivals.iter().all(|one| one.sub.sid() == ENTRIES);
        if is_echo && !self.mailbox.is_busy() && self.state.lock().core.is_leader() {
            return;
        }
        if arrivals.iter().any(|one| one.sub.sid() == PROPOSALS)
            && let Some(owner) = self.owner.upgrade()
        {
            // The owner's lock comes before the group's.
            let admits =
                |one: &&Arrival<'_>| one.sub.sid() != PROPOSALS || owner.admits(one.payload);
            let inputs = Vec::from_iter(arrivals.iter().filter(admits).filter_map(Input::read));
            return self.dispatch(inputs.into_iter(), posts);
        }
        self.dispatch(arrivals.iter().filter_map(Input::read), posts);
    }
}

impl Group {
    pub(super) fn subscribe(&self, subject: &[u8], sid: &[u8]) -> Arc<Subscription> {
        let [sub] = self.subscribe_all([(subject, sid)]);
        sub
    }

    /// Subscribes to subjects with their sids, with one write to each route.
    pub(super) fn subscribe_all<const N: usize>(
        &self,
        wanted: [(impl AsRef<[u8]>, &[u8]); N],
    ) -> [Arc<Subscription>; N] {
        let subs = wanted.map(|(subject, sid)| {
            Arc::new(Subscription::new(Arc::downgrade(self.endpoint()), subject.as_ref(), b"", sid))
        });
        let sublist = &self.traffic.load().sublist;
        let changes = subs.iter().map(|sub| sublist.coming(sub.clone()).expect("a valid subject"));
        sublist.apply(&mut changes.collect());
        subs
    }

    pub(super) fn listen(&self, inbox: Inbox) -> Arc<Subscription> {
        self.subscribe(&Subjects::inbox(inbox), CATCH_UP)
    }

    pub(super) fn unsubscribe(&self, sub: &Arc<Subscription>) {
        self.traffic.load().sublist.remove(sub);
        sub.close();
    }

    pub(super) fn post(&self, posts: &mut Posts, to: &[u8], reply: &[u8], payload: &[u8]) {
        posts.post_internal(&Post {
            account: &self.traffic.load(),
            to,
            subject: to,
            reply,
            headers: b"",
            payload,
        });
    }
}

impl Input {
    /// Decodes a message; `None` if it is malformed. Those are ignored, as upstream does.
    fn read(arrival: &Arrival<'_>) -> Option<Self> {
        let (payload, reply) = (arrival.payload, Bytes::copy_from_slice(arrival.reply));
        let entry = || AppendEntry::decode(Bytes::copy_from_slice(payload)).ok();
        Some(match arrival.sub.sid() {
            ENTRIES => Self::Live(entry()?, reply),
            CATCH_UP => Self::CatchUp(entry()?, reply, arrival.sub.clone()),
            CANDIDATES => Self::VoteRequest(VoteRequest::decode(payload)?, reply),
            sid @ (ANSWERS | ROUNDS) => match AppendEntryResponse::decode(payload) {
                Some(answer) => Self::Answer {
                    answer,
                    inbox: Some(reply).filter(|inbox| !inbox.is_empty()),
                    round: (sid == ROUNDS).then(|| Bytes::copy_from_slice(arrival.to)),
                },
                None if reply.is_empty() => Self::ReadResponse(ReadResponse::decode(payload)?),
                None => Self::ReadRequest(ReadRequest::decode(payload)?, reply),
            },
            VOTES => match VoteResponse::decode(payload) {
                Some(vote) => Self::Vote(vote),
                None => Self::PreVote(PreVoteResponse::decode(payload)?),
            },
            PROPOSALS => Self::Proposal(Bytes::copy_from_slice(payload), reply),
            REMOVALS => Self::Removal(PeerId::decode(payload)?),
            _ => return None,
        })
    }

    /// About how many bytes of memory it takes.
    pub fn size(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Live(entry, _) | Self::CatchUp(entry, ..) => entry.bytes().len(),
                Self::Proposal(data, _) => data.len(),
                _ => 0,
            }
    }
}

impl Group {
    /// Handles input in order: on this thread, unless earlier input waits in the mailbox.
    pub(super) fn dispatch(
        self: &Arc<Self>,
        inputs: impl Iterator<Item = Input>,
        posts: &mut Posts,
    ) {
        if self.mailbox.is_busy() || self.ctx.hub.env.buggify("late mail") {
            return self.defer(inputs);
        }
        // All messages of one read are handled before anything is written or answered.
        self.drive(posts, |state, now| inputs.for_each(|input| self.receive(state, now, input)));
    }

    /// Whether an entry brings messages that would use up the disk's reserve, in the log and the stream.
    fn lacks_room_for(&self, entry: &AppendEntry) -> bool {
        (self.kind, self.disk_use) == (Kind::Stream, DiskUse::Usual)
            && !self.ctx.hub.env.space().has_room_for(2 * entry.bytes().len() as u64)
            && entry.control_entries().count() < entry.len()
    }

    /// Passes input to the core.
    pub(super) fn receive(&self, state: &mut State, now: Mono, input: Input) {
        let core = &mut state.core;
        match input {
            // As if the network had lost it: the member asks again, and catches up once there is room.
            Input::Live(entry, _) | Input::CatchUp(entry, ..) if self.lacks_room_for(&entry) => {}
            Input::Live(entry, reply) => {
                let doubted = core.leader().filter(|_| core.is_pre_voting()).zip(Some(core.term()));
                if self.kind == Kind::Stream && entry.header.term >= core.term() {
                    state.reads.note_leader(entry.header.term, &reply);
                }
                core.append_entry(now, Source::Live, entry, reply);
                // The last entries of a closed route may have waited for a task. They are no sign of life.
                if let Some((leader, _)) = doubted.filter(|(_, term)| *term == core.term())
                    && self.node.upgrade().is_some_and(|it| it.lacks_route(&it.peers(), leader))
                {
                    core.disconnected(now, leader);
                }
            }
            Input::CatchUp(entry, reply, sub) => match &state.inbox {
                // The catch-up may have been replaced while this message waited.
                Some((inbox, current)) if current.subject() == sub.subject() => {
                    match reply.starts_with(PROGRESS) {
                        true => core.paced_entry(now, *inbox, entry, reply),
                        false => core.append_entry(now, Source::CatchUp(*inbox), entry, reply),
                    }
                }
                _ => {}
            },
            Input::VoteRequest(request, reply) => core.vote_request(now, request, reply),
            Input::Answer { answer, inbox, round } => {
                let round = round.and_then(|subject| reads::round_of(&subject, core.term()));
                core.append_response(now, answer, inbox, round);
            }
            Input::ReadRequest(request, to) => self.take_read_request(state, now, (request, to)),
            Input::ReadResponse(response) => Self::take_read_response(state, now, response),
            Input::Vote(vote) => core.vote_response(now, vote),
            Input::PreVote(response) => core.pre_vote_response(now, response),
            Input::Disconnected(peer) => {
                self.update_pre_voters(core);
                core.disconnected(now, peer);
            }
            // Followers receive forwarded proposals too, and ignore them.
            Input::Proposal(data, reply) => {
                if core.forwarded(now, &data) && !reply.is_empty() {
                    self.post(&mut state.outbox, &reply, b"", b"");
                }
            }
            // On failure, the requester retries.
            Input::Removal(peer) => _ = core.remove_peer(now, peer),
            Input::ResumeHeartbeats => core.resume_heartbeats(now),
            Input::Due(due) => {
                state.timer.take_if(|at| *at <= due);
                state.compact_if_due(due);
                if !state.core.is_leader() && now >= state.core.deadline() {
                    self.update_pre_voters(&mut state.core);
                }
                state.core.tick(now);
                if state.core.is_idle(now) {
                    self.is_idle.store(true, Ordering::Relaxed);
                }
            }
        }
    }
}
