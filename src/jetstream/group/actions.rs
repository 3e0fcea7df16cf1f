//! Carries out the actions of the Raft core.

use super::input::Subjects;
use super::reads;
use super::{Event, Group, State};
use crate::base::Mono;
use crate::base::disk::DiskUse;
use crate::broker::{Posts, Work};
use crate::raft::core::Action;
use crate::raft::log::LogError;
use crate::raft::wire::{EntryKind, PeerId};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Bytes of entries that are sent to a follower at once when it catches up.
const PART: usize = 2 << 20;
/// The heartbeat that announces a commit would get the same ack as the entry just before it. Read
/// rounds have their own reply subjects, and are always answered.
const ACK_REPEATED_AFTER: Duration = Duration::from_millis(50);

impl Group {
    /// Executes the core's actions until none remain. Messages go to `posts`, unless another thread
    /// is still sending earlier ones.
    pub(super) fn execute_actions(
        &self,
        state: &mut State,
        now: Mono,
        posts: &mut Posts,
    ) -> Result<(), LogError> {
        if state.sending {
            return self.act_all(state, now);
        }
        // Use `posts` as the outbox, which saves a copy of each entry.
        let (mark, before) = (posts.mark(), posts.bytes());
        if !state.outbox.is_empty() {
            // Answers that needed no action of the core.
            posts.append(std::mem::take(&mut state.outbox));
        }
        std::mem::swap(&mut state.outbox, posts);
        let done = self.act_all(state, now);
        std::mem::swap(&mut state.outbox, posts);
        if done.is_err() {
            posts.undo(mark);
        } else if posts.bytes() > before {
            state.sending = true;
            posts.later(self.dispatcher.sender());
        }
        done
    }

    fn act_all(&self, state: &mut State, now: Mono) -> Result<(), LogError> {
        state.release_messages();
        let mut actions = Vec::new();
        loop {
            self.advance_reads(state, now);
            state.core.take_actions(&mut actions);
            if actions.is_empty() {
                break;
            }
            for action in actions.drain(..) {
                self.act(state, action, now)?;
            }
            self.report_saved(state);
        }
        Ok(())
    }

    /// Called once the posted messages are delivered; posts those queued meanwhile.
    pub(super) fn sent(&self, posts: &mut Posts) {
        let mut state = self.state.lock();
        state.sending = !state.outbox.is_empty();
        if state.sending {
            posts.append(std::mem::take(&mut state.outbox));
            posts.later(self.dispatcher.sender());
        }
    }

    fn act(&self, state: &mut State, action: Action, now: Mono) -> Result<(), LogError> {
        let now_ns = self.ctx.now_ns();
        let subjects = &self.subjects;
        if matches!(
            action,
            Action::SaveVote { .. } | Action::SavePeers(_) | Action::SaveSnapshot { .. }
        ) {
            state.hold_messages();
        }
        let Some(log) = &mut state.log else { return Ok(()) };
        state.recent.apply(&action);
        match action {
            Action::SaveVote { term, vote } => log.save_vote(term, vote)?,
            Action::SavePeers(peers) => log.save_peers(&peers)?,
            Action::Trust => log.trust()?,
            Action::Append(entry) => {
                let is_own = |data| self.is_upkeep.is_some_and(|is_upkeep| is_upkeep(data));
                match entry.entries().all(|it| it.kind != EntryKind::Normal || is_own(it.data)) {
                    true => log.append_upkeep(&entry, now_ns)?,
                    false => log.append(&entry, now_ns)?,
                }
                state.unsaved = Some((entry.header.term, entry.index()));
                if state.leader_since.is_some() {
                    state.uncommitted.begin(entry.index(), now);
                }
                state.count_memory();
            }
            Action::Truncate { last } => {
                log.truncate(last)?;
                state.unsaved = state.unsaved.filter(|(_, index)| *index <= last);
            }
            Action::SaveSnapshot { snapshot, keeps_rest } => {
                log.save_snapshot(&snapshot, keeps_rest)?;
                state.unsaved = state.unsaved.filter(|_| keeps_rest);
            }
            Action::Restore(snapshot) => state.events.add(Event::Restore(snapshot)),
            Action::Commit { first, last } => {
                state.uncommitted.end(last, || now, &self.ctx.latencies.commit);
                state.in_flight.take_if(|_| last == state.core.last().index);
                state.events.commit(first, last);
            }
            Action::Publish { entry, round: Some(round) } => {
                let reply = reads::reply_subject(&subjects.answers, (entry.header.term, round));
                self.post(state.out(), &subjects.entries, &reply, entry.bytes());
            }
            Action::Publish { entry, round: None } => {
                let bytes = entry.bytes().clone();
                self.post(state.out(), &subjects.entries, &subjects.answers, &bytes);
            }
            Action::RequestVotes(request) => {
                let request = request.encode();
                self.post(state.out(), &subjects.candidates, &subjects.votes, &request);
            }
            Action::Vote { to, response } => {
                self.post(state.out(), &to, b"", &response.encode());
            }
            Action::PreVote { to, response } => {
                self.post(state.out(), &to, b"", &response.encode());
            }
            Action::Answer { to, response, inbox: None } if response.success => {
                let is_repeated = state.last_ack.as_ref().is_some_and(|(at, subject, last)| {
                    *last == response && *subject == to && now.since(*at) < ACK_REPEATED_AFTER
                });
                if !is_repeated {
                    self.post(state.out(), &to, b"", &response.encode());
                    state.last_ack = Some((now, to, response));
                }
            }
            Action::Answer { to, response, inbox } => {
                let inbox = inbox.map(Subjects::inbox).unwrap_or_default();
                self.post(state.out(), &to, &inbox, &response.encode());
            }
            Action::Listen(inbox) => state.inbox = Some((inbox, self.listen(inbox))),
            Action::Unlisten(inbox) => {
                if let Some((_, sub)) = state.inbox.take_if(|(current, _)| *current == inbox) {
                    self.unsubscribe(&sub);
                }
            }
            Action::SendSnapshot { to, header } => {
                let message = log.load_snapshot()?.and_then(|snapshot| snapshot.message(header));
                if let Some(message) = message {
                    self.post(state.out(), &to, b"", message.bytes());
                }
            }
            Action::SendEntries { peer, to, first, last, term } => {
                self.send_entries(state, now, (peer, &to), (first, last), term)?;
            }
            Action::Leader { leader, leading, term } => {
                state.reads.forget_question();
                state.uncommitted.clear();
                state.in_flight = None;
                state.leader_since = leading.then_some(now_ns);
                state.unplanned_elections += u64::from(leading && !state.core.has_succeeded());
                self.stay(now, super::balance::STAYS_ELECTED);
                self.led_term.store(if leading { term } else { 0 }, Ordering::Release);
                state.events.add(Event::Leader { leader, leading, term });
            }
            Action::LeaderAt(last) => {
                let core = &state.core;
                let has_elected = core.has_elected_leader();
                let term = Some(core.term()).filter(|term| has_elected && *term > self.first_term);
                self.elected_term.get_or_init(|| term);
                state.events.add(Event::LeaderAt(last));
            }
            Action::QuorumLost => state.events.add(Event::QuorumLost),
            Action::Diverged => self.ctx.hub.log.warn(format_args!(
                "RAFT [{}] The leader lacks entries that are committed on this server, which keeps \
                 them and does not follow. To drop them, restart it with an empty store directory",
                self.name
            )),
            Action::Removed => state.events.add(Event::Removed),
            Action::Read { round, index } => state.reads.confirm((state.core.term(), round), index),
        }
        Ok(())
    }

    /// Sends a follower the next batch of catch-up entries.
    fn send_entries(
        &self,
        state: &mut State,
        now: Mono,
        (peer, to): (PeerId, &Bytes),
        (first, last): (u64, u64),
        term: u64,
    ) -> Result<(), LogError> {
        let (mut next, mut sent) = (first, 0);
        while next <= last && sent < PART {
            let entry = state.entry(next)?;
            let bytes = entry.encode_for_catch_up(term);
            sent += bytes.len();
            self.post(state.out(), to, b"", &bytes);
            next += 1;
        }
        state.core.sent(now, peer, first, next);
        Ok(())
    }
}

/// Runs after the messages posted before it are delivered.
#[derive(Debug)]
pub struct Sender(pub std::sync::Weak<Group>, pub DiskUse);

impl Work for Sender {
    fn disk_use(&self) -> DiskUse {
        self.1
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        if let Some(group) = self.0.upgrade() {
            group.sent(posts);
        }
    }
}
