//! A group's Raft subjects and the dispatch of incoming messages.

use super::{Group, State, reads};
use crate::base::{Mono, Rng};
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Hears, Post, Posts, Service, Subscription};
use crate::raft::core::{Inbox, Source};
use crate::raft::wire::{AppendEntry, AppendEntryResponse, PeerId, VoteRequest, VoteResponse};
use bytes::Bytes;
use std::sync::Arc;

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
        let mut reply = || format!("$NRG.R.{}", rng.letters(8)).into_bytes();
        Self {
            entries: subject("AE"),
            candidates: subject("V"),
            answers: reply(),
            votes: reply(),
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
    fn hears(&self) -> Hears {
        Hears::Servers
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, posts: &mut Posts) {
        // All messages of one read are handled before anything is written or answered.
        self.drive(posts, |state, now| {
            arrivals.iter().for_each(|arrival| state.receive(now, arrival));
        });
    }
}

impl Group {
    pub(super) fn subscribe(&self, subject: &[u8], sid: &[u8]) -> Arc<Subscription> {
        let sub = Subscription::new(Arc::downgrade(self.endpoint()), subject, b"", sid);
        let sub = Arc::new(sub);
        self.traffic.load().sublist.insert(sub.clone()).expect("a valid subject");
        sub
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

impl State {
    /// Passes a message to the core. Ignores a malformed one, as upstream does.
    fn receive(&mut self, now: Mono, arrival: &Arrival<'_>) {
        let Arrival { payload, reply, .. } = *arrival;
        let reply = || Bytes::copy_from_slice(reply);
        let core = &mut self.core;
        match arrival.sub.sid() {
            sid @ (ENTRIES | CATCH_UP) => {
                let source = match &self.inbox {
                    _ if sid == ENTRIES => Source::Live,
                    Some((inbox, _)) => Source::CatchUp(*inbox),
                    None => return,
                };
                let Ok(entry) = AppendEntry::decode(Bytes::copy_from_slice(payload)) else {
                    return;
                };
                match source {
                    Source::CatchUp(inbox) if arrival.reply.starts_with(PROGRESS) => {
                        core.paced_entry(now, inbox, entry, reply());
                    }
                    _ => core.append_entry(now, source, entry, reply()),
                }
            }
            CANDIDATES => {
                if let Some(request) = VoteRequest::decode(payload) {
                    core.vote_request(now, request, reply());
                }
            }
            sid @ (ANSWERS | ROUNDS) => {
                if let Some(answer) = AppendEntryResponse::decode(payload) {
                    let inbox = Some(reply()).filter(|inbox| !inbox.is_empty());
                    let round = (sid == ROUNDS).then(|| reads::round_of(arrival.to, core.term()));
                    core.append_response(now, answer, inbox, round.flatten());
                }
            }
            VOTES => {
                if let Some(vote) = VoteResponse::decode(payload) {
                    core.vote_response(now, vote);
                }
            }
            // Followers receive forwarded proposals too, and ignore them.
            PROPOSALS => drop(core.forwarded(now, payload)),
            REMOVALS => {
                if let Some(peer) = PeerId::decode(payload) {
                    // On failure, the requester retries.
                    let _ = core.remove_peer(now, peer);
                }
            }
            _ => {}
        }
    }
}
