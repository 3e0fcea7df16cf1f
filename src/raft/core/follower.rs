//! The follower's handling of append entries.
//!
//! Each message names the previous entry, and is appended if the log ends with that entry.
//! Otherwise the follower truncates entries that the leader cannot have, or requests a catch-up for
//! missing ones. It acks only live messages: an ack of a catch-up entry could count towards a
//! deposed leader's quorum.

use super::{
    Action, BACKLOG_LOW, BACKLOG_MAX, Change, Core, ELECTION_TIMEOUT, Inbox, Position, Role,
    Snapshot, Source,
};
use crate::base::Mono;
use crate::raft::wire::{
    AppendEntry, AppendEntryResponse, Entry, EntryKind, Header, NUMBER_MAX, PeerId, PeerState,
};
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;

/// A catch-up without progress for this long is requested again.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// In groups above this size, upstream's leaders need an answer to every message, since they count
/// answers per index.
const SKIPPING_SIZE_MAX: usize = 3;

/// A request for missing entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatchUp {
    /// The subject on which the entries arrive.
    pub inbox: Inbox,
    /// The entry that the leader named, at which the catch-up ends.
    pub target: Position,
    /// The end of the log when progress was last seen, and that time.
    pub progress: (Position, Mono),
    /// Until then it only fetches the last few entries, and is no sign of a lag. A new leader's first
    /// entry can overtake the last ones of its predecessor, since they come over different routes.
    pub brief_until: Mono,
}

/// The most entries of a brief catch-up, and its longest time.
const BRIEF: (u64, std::time::Duration) = (4, std::time::Duration::from_millis(250));

/// The state of a follower.
#[derive(Clone, Debug, Default)]
pub struct Following {
    catch_up: Option<CatchUp>,
    /// Pending acks as index and reply subject; each is sent once its index is persisted.
    answers: VecDeque<(u64, Bytes)>,
}

/// How a message relates to the log.
enum Fit {
    /// The message follows the log's last entry.
    Next,
    /// The message is in the log already, or too old to matter.
    Known,
    /// Entries after this index conflict; once they are truncated, the message comes next.
    After(u64),
    /// Entries after this index conflict, and entries before the message are missing.
    Conflict(u64),
    /// Entries before the message are missing.
    Gap,
}

impl Core {
    /// Handles an append entry. `reply` is its reply subject.
    pub fn append_entry(&mut self, now: Mono, source: Source, entry: AppendEntry, reply: Bytes) {
        let header = entry.header;
        let live = source == Source::Live;
        if header.term.max(header.leader_term).max(header.prev_index) > NUMBER_MAX {
            return;
        }
        // Servers before 2.11 omit their term when they resend old entries. Those are accepted only
        // for the current catch-up, so they come from the current leader.
        let names_term = live || header.leader_term != 0;
        if names_term && header.sender_term() < self.term {
            if live {
                self.refuse(self.term, reply, None);
            }
            return;
        }
        // A leader receives its own messages, the last one after it has stepped down.
        if (live || self.is_leader()) && header.leader == Some(self.id) {
            return;
        }
        if !live && !self.takes_catch_up(source, &header) {
            return;
        }
        if header.sender_term() > self.term {
            self.follow(now, header.leader);
            self.end_catch_up();
            self.enter_term(header.sender_term());
        } else if !matches!(self.role, Role::Follower(_)) {
            self.follow(now, header.leader);
        }
        self.save_vote();
        self.pre_vote = None;
        if !self.chosen {
            self.reset_election(now, ELECTION_TIMEOUT);
        }
        if live {
            self.record_leader_contact(now, header.leader);
            self.ask_terms(now);
            self.note_leader_log_end(header.prev_index);
        }
        if self.diverged || self.contradicts_commit(live, &entry) {
            if !std::mem::replace(&mut self.diverged, true) {
                self.actions.push(Action::Diverged);
            }
            return self.end_catch_up();
        }
        if !self.is_applying_fast_enough() {
            self.end_catch_up();
            return;
        }
        if live && !self.ready_for_live(now, &header, &reply) {
            return;
        }
        if !live && let Some(snapshot) = snapshot_of(&entry) {
            self.install(now, snapshot);
            return;
        }
        match self.fit(&entry) {
            Fit::Known => {}
            Fit::Next => self.accept(now, live, entry, reply),
            Fit::After(last) => {
                self.truncate(last);
                self.accept(now, live, entry, reply);
            }
            Fit::Conflict(last) => {
                self.truncate(last);
                self.end_catch_up();
                if live {
                    self.request_catch_up(now, &header, reply);
                }
            }
            Fit::Gap if live => self.request_catch_up(now, &header, reply),
            // The catch-up has a gap. The next live message starts a new one.
            Fit::Gap => self.end_catch_up(),
        }
    }

    /// Handles an entry of a catch-up whose leader asks for progress reports on `reply`. Such a
    /// report only lets the leader send more; it counts for no quorum.
    pub fn paced_entry(&mut self, now: Mono, inbox: Inbox, entry: AppendEntry, reply: Bytes) {
        let before = self.last();
        self.append_entry(now, Source::CatchUp(inbox), entry, Bytes::new());
        let Position { term, index } = self.last();
        if self.last() != before {
            let response = AppendEntryResponse { term, index, peer: self.id, success: true };
            self.actions.push(Action::Answer { to: reply, response, inbox: None });
        }
    }

    /// Learns that an entry is committed, ahead of the leader's next message.
    pub fn learn_commit(&mut self, now: Mono, entry: Position) {
        // A log that has the entry equals the leader's up to there.
        if !self.is_leader() && !self.diverged && self.terms.at(entry.index) == Some(entry.term) {
            self.commit_to(now, entry.index);
        }
    }

    /// The current term; 0 if this member may have voted in a later one and forgotten that.
    pub fn trusted_term(&self) -> u64 {
        if self.doubtful || self.forgot_term() { 0 } else { self.term }
    }

    /// The current catch-up, if there is one.
    pub fn catching_up(&self) -> Option<CatchUp> {
        match &self.role {
            Role::Follower(following) => following.catch_up,
            _ => None,
        }
    }

    /// Whether to look at a message from the inbox of a catch-up. Those of an earlier catch-up may
    /// still be of use, if they name the term of the leader that sent them.
    fn takes_catch_up(&self, source: Source, header: &Header) -> bool {
        let current = self.catching_up().map(|catch_up| Source::CatchUp(catch_up.inbox));
        current == Some(source)
            || (header.leader_term != 0 && header.prev_index >= self.last().index)
    }

    /// Whether a live message can be compared with the log. During a catch-up it cannot, but it
    /// shows whether the catch-up has ended or stalled.
    fn ready_for_live(&mut self, now: Mono, header: &Header, reply: &Bytes) -> bool {
        let last = self.last();
        let Role::Follower(Following { catch_up: Some(catch_up), .. }) = &mut self.role else {
            return true;
        };
        if last.term >= catch_up.target.term && last.index >= catch_up.target.index {
            self.end_catch_up();
            return true;
        }
        let (before, since) = catch_up.progress;
        if before != last {
            catch_up.progress = (last, now);
        } else if now.since(since) > STALLED_AFTER {
            self.request_catch_up(now, header, reply.clone());
        }
        false
    }

    pub(super) fn record_leader_contact(&mut self, now: Mono, leader: Option<PeerId>) {
        if self.leader != leader {
            self.set_leader(leader);
        }
        self.in_touch_at = Some(now);
        if let Some(leader) = leader
            && self.members.has(leader)
        {
            self.contacts.entry(leader).or_default().heard = Some(now);
        }
    }

    /// Whether the owner applies entries fast enough to take more.
    fn is_applying_fast_enough(&mut self) -> bool {
        let backlog = self.commit.saturating_sub(self.applied.max(self.snapshot().index));
        self.overruns += u64::from(!self.overrun && backlog > BACKLOG_MAX);
        self.overrun = backlog > if self.overrun { BACKLOG_LOW } else { BACKLOG_MAX };
        !self.overrun
    }

    /// Whether a message proves that its leader lacks an entry that is committed here. That takes a
    /// majority that has lost entries without noticing, or a lowered quorum.
    fn contradicts_commit(&self, live: bool, entry: &AppendEntry) -> bool {
        let Header { term, prev_term, prev_index, .. } = entry.header;
        let base = self.snapshot();
        let differs = |index: u64, term: u64| match index {
            _ if index > self.commit => false,
            // Upstream's leaders may name another term for the end of a snapshot.
            _ if index <= base.index => index < base.index && term > base.term,
            _ => self.terms.at(index) != Some(term),
        };
        // A live message names the end of the leader's log, which from its election on has all
        // committed entries of earlier terms.
        let is_short = live
            && prev_index < self.commit
            && self.terms.at(self.commit).is_some_and(|ours| ours < entry.header.sender_term());
        let is_entry = !entry.is_empty() && (live || snapshot_of(entry).is_none());
        is_short || differs(prev_index, prev_term) || is_entry && differs(entry.index(), term)
    }

    fn fit(&self, entry: &AppendEntry) -> Fit {
        let Header { term, prev_term, prev_index, .. } = entry.header;
        let (base, last) = (self.snapshot(), self.last());
        if prev_index > last.index {
            return Fit::Gap;
        }
        let Some(ours) = self.terms.at(prev_index) else { return Fit::Known };
        if ours != prev_term {
            return match prev_index {
                // Upstream's leaders may name another term for the end of a snapshot. It is
                // committed, so it is the same entry.
                index if index == base.index && index == last.index => Fit::Next,
                index if index <= self.commit => Fit::Known,
                // Terms never decrease along the leader's log, so it has no earlier entry with a
                // term above `prev_term`.
                index => Fit::Conflict(self.terms.back_to(index - 1, prev_term).max(self.commit)),
            };
        }
        let Some(next) = self.terms.at(prev_index + 1) else { return Fit::Next };
        // The same index and term mean the same entry. A heartbeat names the end of the leader's
        // log, so an entry of an older term beyond that is not in the leader's log.
        let known =
            if entry.is_empty() { next >= entry.header.sender_term() } else { next == term };
        if known || prev_index < self.commit { Fit::Known } else { Fit::After(prev_index) }
    }

    /// Stores a message that comes next and acknowledges it.
    fn accept(&mut self, now: Mono, live: bool, entry: AppendEntry, reply: Bytes) {
        let commit = entry.header.commit;
        if !entry.is_empty() {
            self.store(now, &entry);
            if live {
                self.check_leader_transfer(now, &entry);
            }
            self.actions.push(Action::Append(entry));
        }
        if live {
            let last = self.last().index;
            self.drop_withheld_answers();
            if let Role::Follower(following) = &mut self.role {
                following.answers.push_back((last, reply));
            }
            self.note_match();
        }
        self.commit_to(now, commit);
    }

    /// Records an entry's term, membership changes and embedded snapshot.
    pub(super) fn store(&mut self, now: Mono, entry: &AppendEntry) {
        self.terms.push(entry.header.term);
        let index = self.last().index;
        assert_eq!(index, entry.index(), "entries are stored in order");
        self.has_data(now);
        let before = self.members.size();
        for item in entry.control_entries() {
            if let Some(change) = Change::of(&item) {
                self.members.append(index, change);
            }
        }
        self.note_growth(now, before);
        self.carry(entry);
    }

    /// Campaigns if the entry transfers leadership to this member.
    fn check_leader_transfer(&mut self, now: Mono, entry: &AppendEntry) {
        let chosen = Entry { kind: EntryKind::LeaderTransfer, data: &self.id.0 };
        if !self.observer && entry.control_entries().any(|entry| entry == chosen) {
            self.campaign_as_successor(now);
        }
    }

    /// Drops the acks that wait until the term is known. Only the latest may leave then, and only
    /// in its own term.
    pub(super) fn drop_withheld_answers(&mut self) {
        if let (Role::Follower(following), Some(_)) = (&mut self.role, &self.query) {
            following.answers.clear();
        }
    }

    /// Sends the pending acks of persisted entries.
    pub(super) fn acknowledge(&mut self) {
        if self.forgot_term() {
            return;
        }
        let skips = self.members.size() <= SKIPPING_SIZE_MAX;
        let Role::Follower(following) = &mut self.role else { return };
        while let Some((index, to)) = following.answers.pop_front() {
            if index > self.persisted {
                following.answers.push_front((index, to));
                return;
            }
            let next = following.answers.front();
            if skips && next.is_some_and(|next| next.0 <= self.persisted && next.1 == to) {
                continue;
            }
            let term = self.terms.at(index).unwrap_or_default();
            let response = AppendEntryResponse { term, index, peer: self.id, success: true };
            self.actions.push(Action::Answer { to, response, inbox: None });
        }
    }

    fn refuse(&mut self, term: u64, to: Bytes, inbox: Option<Inbox>) {
        let index = self.last().index;
        let response = AppendEntryResponse { term, index, peer: self.id, success: false };
        self.actions.push(Action::Answer { to, response, inbox });
    }

    fn request_catch_up(&mut self, now: Mono, header: &Header, reply: Bytes) {
        let is_brief = self.catching_up().is_none()
            && self.last().term < header.sender_term()
            && header.prev_index <= self.last().index + BRIEF.0;
        let brief_until = if is_brief { now.after(BRIEF.1) } else { now };
        self.end_catch_up();
        let (inbox, last) = (Inbox(self.rng.next_u64()), self.last());
        let target = Position { term: header.prev_term, index: header.prev_index };
        let Role::Follower(following) = &mut self.role else { return };
        following.catch_up = Some(CatchUp { inbox, target, progress: (last, now), brief_until });
        self.actions.push(Action::Listen(inbox));
        self.refuse(last.term, reply, Some(inbox));
    }

    pub(super) fn end_catch_up(&mut self) {
        if let Role::Follower(following) = &mut self.role
            && let Some(catch_up) = following.catch_up.take()
        {
            self.actions.push(Action::Unlisten(catch_up.inbox));
        }
    }

    /// Handles the election timeout: campaigns unless a catch-up is running. A catch-up without
    /// progress is cancelled.
    pub(super) fn on_election_timeout(&mut self, now: Mono) {
        let Some(catch_up) = self.catching_up() else { return self.campaign(now) };
        let last = self.last();
        if catch_up.progress.0 == last {
            self.end_catch_up();
        } else if let Role::Follower(Following { catch_up: Some(catch_up), .. }) = &mut self.role {
            catch_up.progress = (last, now);
        }
        self.reset_election(now, ELECTION_TIMEOUT);
    }

    fn truncate(&mut self, last: u64) {
        assert!(last >= self.commit, "committed entries stay");
        if last >= self.last().index {
            return;
        }
        self.terms.truncate(last);
        self.persisted = self.persisted.min(last);
        self.members.truncate(last);
        self.carried = self.carried.take().filter(|(index, _)| *index <= last);
        if let Role::Follower(following) = &mut self.role {
            following.answers.retain(|(index, _)| *index <= last);
        }
        self.actions.push(Action::Truncate { last });
    }
}

/// The snapshot that a leader sends to a follower, if the message is one.
fn snapshot_of(entry: &AppendEntry) -> Option<Snapshot> {
    let mut entries = entry.entries();
    let (first, second) = (entries.next()?, entries.next()?);
    let kinds = (first.kind, second.kind) == (EntryKind::Snapshot, EntryKind::PeerState);
    if !kinds || entries.next().is_some() {
        return None;
    }
    let Header { prev_term: term, prev_index: index, .. } = entry.header;
    let data = entry.bytes().slice_ref(first.data);
    let peers = PeerState::decode(second.data).filter(PeerState::is_plausible)?;
    Some(Snapshot { term, index, peers, data })
}
