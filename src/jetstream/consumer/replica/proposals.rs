//! The leader's side of a replicated consumer: it proposes deliveries, acknowledgements and waiting
//! pull requests, and holds its messages to clients back until those are committed.

use super::entries;
use crate::base::sorted::SortedSet;
use crate::broker::Posts;
use crate::broker::posts::Mark;
use crate::jetstream::consumer::core::{Core, Request};
use crate::jetstream::consumer::{Consumer, State};
use crate::jetstream::group::Group;
use crate::model::ConsumerState;
use crate::raft::wire::{AppendEntry, Batch, EntryKind};
use crate::store::consumer::codec;
use hashbrown::HashSet;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The maximum number of entries in one append entry.
const BATCH_LEN: usize = 4096;
/// The size at which a new append entry is started. Clients choose the length of reply subjects.
const BATCH_BYTES: usize = 256 << 10;

/// Bytes of reply subjects that a turn may spend on average on comparing the waiting requests.
const COMPARED_PER_TURN: usize = 64 << 10;

/// Entries that are yet to be proposed.
#[derive(Default)]
struct Entries(Vec<Batch>);

impl Entries {
    fn push_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let has_room = |last: &mut Batch| last.len() < BATCH_LEN && last.bytes() < BATCH_BYTES;
        let mut batch = self.0.pop_if(has_room).unwrap_or_else(|| Batch::with_capacity(128));
        batch.push_with(EntryKind::Normal, write).expect("a batch takes more entries");
        self.0.push(batch);
    }

    fn push(&mut self, entry: &[u8]) {
        self.push_with(|out| out.extend_from_slice(entry));
    }
}

/// What a leader has proposed.
#[derive(Debug)]
pub struct Proposals {
    group: Arc<Group>,
    term: u64,
    /// Outgoing messages, each held until its index is committed, and its part of `answer_bytes`.
    parked: VecDeque<(u64, Posts, usize)>,
    /// The size of those that acks have caused.
    answer_bytes: usize,
    /// The index of the last proposed change of the delivery state.
    last_update: u64,
    /// Clients' resets, each reported when its index is committed.
    resets: VecDeque<(u64, oneshot::Sender<()>)>,
    /// The index of a start or configuration that a successor would lack, until it is committed, and the
    /// responses that wait for that.
    start: Option<(u64, Vec<oneshot::Sender<()>>)>,
    /// The reply subjects of the pull requests that the followers know of.
    requests: SortedSet<Box<[u8]>>,
    /// Turns until they are next compared with those that wait.
    skips: usize,
}

impl Proposals {
    pub(super) fn new(group: Arc<Group>, term: u64, requests: SortedSet<Box<[u8]>>) -> Box<Self> {
        let (parked, resets) = Default::default();
        Box::new(Self {
            group,
            term,
            parked,
            answer_bytes: 0,
            last_update: 0,
            resets,
            start: None,
            requests,
            skips: 0,
        })
    }

    /// Completes when the reset that was just proposed is committed; fails if the leadership ends first.
    pub(in crate::jetstream::consumer) fn watch_reset(&mut self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.resets.push_back((self.last_update, sender));
        receiver
    }

    /// Has responses wait for the start that was just proposed.
    pub(super) fn guard_start(&mut self) {
        self.start = Some((self.last_update, Vec::new()));
    }

    /// Completes when that start, and the configuration, are committed; fails if the leadership ends first.
    pub(super) fn watch_start(&mut self) -> Option<oneshot::Receiver<()>> {
        let (_, watchers) = self.start.as_mut()?;
        let (sender, receiver) = oneshot::channel();
        watchers.push(sender);
        Some(receiver)
    }

    /// Whether so many answers and advisories wait for a commit that further acks are dropped.
    pub(in crate::jetstream::consumer) fn is_full(&self) -> bool {
        self.answer_bytes > crate::base::limits::UNCOMMITTED_MAX
    }

    /// Whether a client's reset is not committed yet.
    pub(in crate::jetstream::consumer) fn is_resetting(&self) -> bool {
        !self.resets.is_empty()
    }

    /// Sends the messages that waited for these entries. Ignores entries of a later term: they
    /// arrive before the leader change event and may have replaced this leader's proposals.
    pub(super) fn committed(&mut self, entries: &[AppendEntry], posts: &mut Posts) {
        if let Some(own) = entries.iter().rfind(|entry| entry.header.term == self.term) {
            self.release(own.index(), posts);
        }
    }

    /// Sends the messages that waited for the entries up to `index`.
    pub(super) fn release(&mut self, index: u64, posts: &mut Posts) {
        while let Some((_, parked, bytes)) = self.parked.pop_front_if(|(at, ..)| *at <= index) {
            self.answer_bytes -= bytes;
            posts.append(parked);
        }
        while let Some((_, reset)) = self.resets.pop_front_if(|(at, _)| *at <= index) {
            // The request may have timed out.
            let _ = reset.send(());
        }
        if let Some((_, watchers)) = self.start.take_if(|(at, _)| *at <= index) {
            watchers.into_iter().for_each(|watcher| _ = watcher.send(()));
        }
    }

    /// Adds entries for new and ended pull requests, so that the next leader can tell the waiting
    /// clients to retry. Followers learn of changes to a very long queue some turns later.
    fn note_requests(&mut self, core: &Core, out: &mut Entries) {
        if self.skips > 0 {
            self.skips -= 1;
            return;
        }
        let bytes = core.waiting_replies().map(|reply| reply.len() + size_of::<&[u8]>());
        self.skips = bytes.sum::<usize>() / COMPARED_PER_TURN;
        let waiting: HashSet<&[u8]> = core.waiting_replies().collect();
        self.requests.retain(|reply| {
            let waits = waiting.contains(&**reply);
            if !waits {
                out.push(&entries::encode_request(reply, false));
            }
            waits
        });
        for reply in core.waiting_replies() {
            if !self.requests.contains(reply) {
                self.requests.insert(reply.into());
                out.push(&entries::encode_request(reply, true));
            }
        }
    }

    /// Proposes a state that replaces the group's. On failure, the next leader has the old one.
    pub(super) fn propose_state(&self, state: &ConsumerState, wall_ns: i64, posts: &mut Posts) {
        let batch = Batch::of(EntryKind::Snapshot, &codec::encode(state, wall_ns));
        let _ = self.group.propose(self.term, batch, posts);
    }

    /// Proposes entries and returns the last index. After losing leadership it returns an index
    /// that never commits; clients then get their messages from the new leader.
    fn propose(&self, entries: Entries, posts: &mut Posts) -> Option<u64> {
        let propose =
            |_, batch| Some(self.group.propose(self.term, batch, posts).unwrap_or(u64::MAX));
        entries.0.into_iter().fold(None, propose)
    }
}

impl Consumer {
    /// Takes the waiting pull requests out, and proposes their end, so that no successor answers them.
    /// The successor gets the pinned client.
    pub(super) fn take_requests(&self) -> Vec<Request> {
        let mut requests = Vec::new();
        self.publish(|posts| {
            let state = &mut *self.state.lock();
            let Some(proposals) = &mut state.proposals else { return };
            requests = state.core.take_requests();
            requests.append(&mut state.requests);
            let mut entries = Entries::default();
            proposals.skips = 0;
            proposals.note_requests(&state.core, &mut entries);
            if let Some(pin) = state.core.pin() {
                entries.push(&entries::encode_pin(&pin.clone().shifted(-self.now())));
            }
            proposals.propose(entries, posts);
        });
        requests
    }

    /// As the leader, proposes an index of the meta log that has its configuration. Responses wait for that.
    pub(super) fn propose_meta_index(&self, index: u64) {
        self.publish(|posts| {
            if let Some(proposals) = &mut self.state.lock().proposals {
                let entry = Batch::of(EntryKind::Normal, &entries::encode_meta_index(index));
                let at = proposals.propose(Entries(vec![entry]), posts).unwrap_or(0);
                proposals.start.get_or_insert_default().0 = at;
            }
        });
    }

    /// Proposes what has changed. Holds back what was posted since `mark` until that is committed;
    /// always if it `confirms` acks.
    pub(in crate::jetstream::consumer) fn replicate(
        &self,
        state: &mut State,
        mark: Mark,
        confirms: bool,
        posts: &mut Posts,
    ) {
        let Some(proposals) = &mut state.proposals else { return };
        // The wall clock is read last, so that a delay in between never shortens a wait.
        let (updates, now) = (state.core.take_updates(), self.now());
        let offset = self.ctx.now_ns() - now;
        let mut entries = Entries::default();
        for update in &updates {
            entries.push_with(|out| entries::encode(update, |at| at.saturating_add(offset), out));
        }
        proposals.note_requests(&state.core, &mut entries);
        let output = posts.split_off(mark);
        let index = proposals.propose(entries, posts).filter(|_| !updates.is_empty());
        proposals.last_update = index.unwrap_or(proposals.last_update);
        // A repeated acknowledgement has no entry, and must not be confirmed before the first one.
        let before = proposals.parked.back().filter(|_| !output.is_empty());
        // A leader that is cut off may have a successor, or its consumer may be deleted.
        let is_doubtful = || before.is_some() || !proposals.group.is_in_touch();
        match index.or(before.map(|(index, ..)| *index)) {
            Some(index) if confirms || state.core.waits_for_commit() || is_doubtful() => {
                let bytes = if confirms { output.bytes() } else { 0 };
                proposals.answer_bytes += bytes;
                proposals.parked.push_back((index, output, bytes))
            }
            _ => posts.append(output),
        }
    }
}
