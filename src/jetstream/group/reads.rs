//! Reads that see every entry that was committed before they began, without an entry of their own (Raft's
//! ReadIndex). No clock decides what a read sees; time only ends its wait.
//!
//! A member gets the leader's commit index, with the proof that nobody else led when the read began, and waits until
//! its owner has applied that index. All reads that wait share the next question.
//!
//! The leader's proof is a heartbeat whose reply subject names its term and a round, and the responses of a quorum.
//! Upstream's followers respond, too. A follower asks the leader ([`ReadRequest`]). Its own term counts as a
//! response, so with three members one round trip is enough.
//!
//! Upstream's leaders take no such question. Their followers read at once, as upstream's do, unless they are
//! cut off.

use super::input::{ROUNDS, TAKES_READS};
use super::{Group, State};
use crate::base::Mono;
use crate::broker::{Posts, service};
use crate::jetstream::plan::extensions::READS;
use crate::raft::core::{Core, Position, TIMER_GRID};
use crate::raft::wire::{ReadRequest, ReadResponse};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a read waits. That outlasts the replacement of a dead leader, but not the patience of clients.
pub const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// A question without an answer is asked again after this time.
const ASK_AGAIN: Duration = TIMER_GRID;
/// The most reads that wait; further ones fail.
const WAITING_MAX: usize = 100_000;

/// Learns whether the owner is current. It runs under the group's lock, so it may only wake a task or post work.
pub type Reader = Box<dyn FnOnce(bool, &mut Posts) + Send>;

/// A leader's term and round; or 0 and the number of a follower's request, whose answer is valid in any term.
type Question = (u64, u64);

enum Asker {
    Here(Reader),
    /// The reply subject and the id of a follower's request.
    Follower(Bytes, u64),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    New,
    /// The answer to this question or a later one will do.
    Asked(Question),
    /// The owner has to apply this index.
    Confirmed(u64),
}

struct Read {
    asker: Asker,
    stage: Stage,
    deadline: Mono,
}

/// A member's reads.
#[derive(Default)]
pub struct Reads {
    /// Oldest first.
    waiting: VecDeque<Read>,
    /// The question that new reads wait behind.
    in_flight: Option<Question>,
    asks_again: Mono,
    /// The number of requests that it has sent as a follower.
    requests: u64,
    /// The last leader's term, and its subject for responses.
    leader: (u64, Bytes),
}

impl Reads {
    /// Notes the reply subject of a message from the leader of `term`.
    pub fn note_leader(&mut self, term: u64, reply: &Bytes) {
        if self.leader.0 != term {
            self.leader = (term, reply.clone());
        }
    }

    /// The subject for responses of the leader that `core` follows.
    fn leader_subject(&self, core: &Core) -> Option<&[u8]> {
        core.leader().filter(|_| self.leader.0 == core.term()).map(|_| &self.leader.1[..])
    }

    /// Has the reads ask again at once, since the leader has changed.
    pub fn forget_question(&mut self) {
        self.in_flight = None;
    }

    /// Takes the answer to a question: the reads that began before it have to see `index`.
    pub fn confirm(&mut self, question: Question, index: u64) {
        self.in_flight.take_if(|asked| asked.0 == question.0 && asked.1 <= question.1);
        for read in &mut self.waiting {
            if matches!(read.stage, Stage::Asked((term, id)) if term == question.0 && id <= question.1)
            {
                read.stage = Stage::Confirmed(index);
            }
        }
    }

    /// When a read fails or asks again.
    pub fn deadline(&self) -> Option<Mono> {
        let first = self.waiting.front()?.deadline;
        Some(if self.needs_answer() { first.min(self.asks_again) } else { first })
    }

    /// Answers confirm the oldest reads, so the newest one tells.
    fn needs_answer(&self) -> bool {
        self.waiting.back().is_some_and(|read| !matches!(read.stage, Stage::Confirmed(_)))
    }

    fn note_question(&mut self, question: Question) {
        self.in_flight = Some(question);
        for read in &mut self.waiting {
            match read.stage {
                Stage::Confirmed(_) => {}
                Stage::Asked((term, _)) if term == question.0 => {}
                Stage::New | Stage::Asked(_) => read.stage = Stage::Asked(question),
            }
        }
    }

    /// Lets the reads go on without a confirmation.
    fn waive(&mut self) {
        self.waiting.iter_mut().for_each(|read| read.stage = Stage::Confirmed(0));
    }
}

/// The reply subject of a round's heartbeat, below that of other entries.
pub fn reply_subject(answers: &[u8], (term, round): Question) -> Vec<u8> {
    [answers, format!(".{term}.{round}").as_bytes()].concat()
}

/// The round that a response to `subject` confirms. Rounds count anew in each term.
pub fn round_of(subject: &[u8], term: u64) -> Option<u64> {
    let mut numbers = std::str::from_utf8(subject).ok()?.rsplit('.').map(str::parse::<u64>);
    let round = numbers.next()?.ok()?;
    (numbers.next()? == Ok(term)).then_some(round)
}

impl Group {
    /// Tells `reader` once the owner has applied all that is committed by now, or that this has failed.
    pub fn read(&self, reader: Reader, posts: &mut Posts) {
        let mut reader = Some(reader);
        self.drive(posts, |state, now| {
            let reader = reader.take_if(|_| state.reads.waiting.len() < WAITING_MAX);
            reader.into_iter().for_each(|reader| add(state, now, Asker::Here(reader)));
        });
        reader.into_iter().for_each(|refused| refused(false, posts));
    }

    /// Like [`Group::read`]; the sender is dropped if that fails. Do not call it from within a delivery.
    pub fn await_current(&self) -> oneshot::Receiver<()> {
        self.read_if(|| true)
    }

    /// Like [`Group::await_current`], and fails unless this member leads all the while.
    pub fn confirm_leader(self: &Arc<Self>) -> oneshot::Receiver<()> {
        let (group, term) = (Arc::downgrade(self), self.led_term.load(Ordering::Acquire));
        match term {
            0 => oneshot::channel().1,
            _ => self.read_if(move || group.upgrade().is_some_and(|group| group.leads_in(term))),
        }
    }

    fn read_if(&self, holds: impl FnOnce() -> bool + Send + 'static) -> oneshot::Receiver<()> {
        let (sender, confirmed) = oneshot::channel();
        let reader = move |is_current, _: &mut Posts| {
            if is_current && holds() {
                // The task may have given up.
                let _ = sender.send(());
            }
        };
        service::publish(&self.ctx.hub, self.endpoint(), |posts| {
            self.read(Box::new(reader), posts)
        });
        confirmed
    }

    /// Whether reads go on without a confirmation, since one of upstream's servers leads, or may lead next.
    pub fn waives_reads(&self) -> bool {
        self.waives_reads_in(&self.state.lock())
    }

    fn waives_reads_in(&self, state: &State) -> bool {
        let (core, node) = (&state.core, self.node.upgrade());
        let is_foreign =
            |id| node.as_ref().is_some_and(|it| it.peers().runs(id, READS) == Some(false));
        match state.reads.leader_subject(core) {
            _ if core.is_leader() => false,
            Some(subject) => !takes_requests(subject),
            None => core.followers().any(is_foreign),
        }
    }

    /// As the leader, answers a follower once a quorum has confirmed it.
    pub(super) fn take_read_request(
        &self,
        state: &mut State,
        now: Mono,
        (request, to): (ReadRequest, Bytes),
    ) {
        if state.core.is_confirmed_by(request.peer, request.term) {
            self.answer_follower(state, &to, request.id);
        } else if state.core.is_leader() && state.reads.waiting.len() < WAITING_MAX {
            add(state, now, Asker::Follower(to, request.id));
        }
    }

    fn answer_follower(&self, state: &mut State, to: &[u8], id: u64) {
        if let Some(Position { term, index }) = state.core.committed_by_leader() {
            self.post(&mut state.outbox, to, b"", &ReadResponse { id, term, index }.encode());
        }
    }

    /// As a follower, takes the leader's answer.
    pub(super) fn take_read_response(state: &mut State, now: Mono, response: ReadResponse) {
        let ReadResponse { id, term, index } = response;
        state.core.learn_commit(now, Position { term, index });
        state.reads.confirm((0, id), index);
    }

    /// Asks for the reads that wait, and ends those that are ready or overdue.
    pub(super) fn advance_reads(&self, state: &mut State, now: Mono) {
        let reads = &state.reads;
        if reads.needs_answer() && (reads.in_flight.is_none() || now >= reads.asks_again) {
            self.ask(state, now);
        }
        while let Some(Read { stage, deadline, .. }) = state.reads.waiting.front() {
            let is_current = matches!(stage, Stage::Confirmed(at) if state.core.has_processed(*at));
            if !is_current && now < *deadline {
                return;
            }
            match state.reads.waiting.pop_front().map(|read| read.asker) {
                Some(Asker::Here(reader)) => reader(is_current, &mut state.outbox),
                Some(Asker::Follower(to, id)) if is_current => self.answer_follower(state, &to, id),
                _ => {}
            }
        }
    }

    fn ask(&self, state: &mut State, now: Mono) {
        let (term, reads) = (state.core.term(), &mut state.reads);
        reads.asks_again = now.after(ASK_AGAIN);
        if state.core.is_leader() {
            // Subscribe at the first read, since most groups never have one.
            if !state.subs.iter().any(|sub| sub.sid() == ROUNDS) {
                let pattern = [&self.subjects.answers[..], b".*.*"].concat();
                state.subs.push(self.subscribe(&pattern, ROUNDS));
            }
            // A new leader has to apply the entries of earlier ones first.
            if let Ok(round) = state.core.read(now) {
                reads.note_question((term, round));
            }
            return;
        }
        if reads.leader_subject(&state.core).is_some_and(takes_requests) {
            reads.requests += 1;
            let (id, peer, term) = (reads.requests, state.core.id(), state.core.trusted_term());
            reads.note_question((0, id));
            let request = ReadRequest { id, peer, term }.encode();
            self.post(&mut state.outbox, &reads.leader.1, &self.subjects.answers, &request);
        } else if self.waives_reads_in(state) && state.core.is_in_touch(now) {
            state.reads.waive();
        }
    }

    /// Fails the reads of a member that is closed.
    pub(super) fn end_reads(&self, state: &mut State) {
        let waiting = std::mem::take(&mut state.reads.waiting);
        if waiting.is_empty() {
            return;
        }
        let (hub, endpoint) = (self.ctx.hub.clone(), self.endpoint().clone());
        self.ctx.tasks.spawn(async move {
            service::publish(&hub, &endpoint, |posts| {
                for read in waiting {
                    if let Asker::Here(reader) = read.asker {
                        reader(false, posts);
                    }
                }
            });
        });
    }
}

/// A gateway puts its own prefix before the subject.
fn takes_requests(subject: &[u8]) -> bool {
    memchr::memmem::find(subject, TAKES_READS.as_bytes()).is_some()
}

fn add(state: &mut State, now: Mono, asker: Asker) {
    let read = Read { asker, stage: Stage::New, deadline: now.after(READ_TIMEOUT) };
    state.reads.waiting.push_back(read);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_confirms_a_round_of_its_own_term_only() {
        let subject = reply_subject(b"$NRG.R.abcdefgh", (3, 7));
        assert_eq!(round_of(&subject, 3), Some(7));
        assert_eq!(round_of(&subject, 4), None);
    }

    #[test]
    fn an_answer_confirms_no_read_that_began_after_its_question() {
        let mut reads = Reads::default();
        for question in [(0, 1), (0, 2)] {
            let asker = Asker::Here(Box::new(|_, _| {}));
            reads.waiting.push_back(Read { asker, stage: Stage::New, deadline: Mono(0) });
            reads.note_question(question);
        }
        reads.confirm((4, 2), 6);
        reads.confirm((0, 1), 7);
        let stages = Vec::from_iter(reads.waiting.iter().map(|read| read.stage));
        assert!(stages == [Stage::Confirmed(7), Stage::Asked((0, 2))]);
        assert_eq!(reads.in_flight, Some((0, 2)));
    }
}
