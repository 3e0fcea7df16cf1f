//! The leader's side of a replicated stream: it checks messages and proposes them, and every
//! replica stores them once they are committed.
//!
//! A message whose checks depend on messages in flight waits until those are stored: one that
//! expects a certain last sequence, for example. All later messages wait behind it, so that the
//! order stays.

use super::check::Checked;
use super::committed::{OpenBatch, Pace, shared_rng};
use super::counters::Counter;
use super::directives::{Directives, given};
use super::inbox::{QueueLimits, Queued, warn_if_over_budget};
use super::limits::TableAge;
use super::timers::Task;
use super::{HOLD, Incoming, IngestState, Turn};
use crate::base::Mono;
use crate::base::histogram::Underway;
use crate::base::limits::{MAX_SKIPS_IN_FLIGHT, MAX_SOURCED_IN_FLIGHT};
use crate::broker::posts::Mark;
use crate::broker::{Posts, service};
use crate::jetstream::errors;
use crate::jetstream::stream::replica::entries::{MESSAGE, MESSAGE_PACKED};
use crate::jetstream::stream::replica::{
    Delete, FinalState, Gap, LoggedRoster, Message, Roster, Stamp, batch_head,
};
use crate::jetstream::stream::{Stream, retention};
use crate::model::{DiscardPolicy, RetentionPolicy, StreamConfig};
use crate::raft::wire::{AppendEntry, Batch, EntryKind};
use crate::store::limits::Limits;
use crate::store::stream::StoreError;
use crate::store::stream::{Filter, NewMessage};
use hashbrown::{DefaultHashBuilder, HashMap, HashSet};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::sync::Arc;

/// The size at which a new append entry is started.
const BATCH_BYTES: usize = 256 << 10;
/// A message above this size is compressed in the log, as upstream does, if that saves an eighth.
const PACKED_BYTES: usize = 8 << 10;
/// An append entry below this size keeps collecting messages until the earlier entries are stored.
/// Many publishers with one message each then share one entry's writes and round trips.
const GATHER_BYTES: usize = 16 << 10;
/// New messages wait once this many bytes are in flight, so that a route's buffer cannot overflow.
const IN_FLIGHT_BYTES: u64 = 16 << 20;
/// About the memory of a parked answer besides its text.
pub(super) const PARKED_OVERHEAD: usize = 512;
/// The size at which a new chunk of waiting messages is started.
const CHUNK_BYTES: usize = 1 << 20;
/// Bytes that the checks may add to a message: a counter's value, a time to live.
const GROWTH: u64 = 1024;
/// Gaps up to this length are proposed as skipped messages, which servers before 2.14 can read.
const SHORT_GAP: u64 = 4096;
/// The leader warns when more messages than this are in flight.
const HIGH_LAG: usize = 10_000;
/// The least time between two such warnings of a stream.
const LAG_WARNING_NS: u64 = 1_000_000_000;

/// The ingest state of a replicated stream.
#[derive(Debug, Default)]
pub struct Pipeline {
    /// Messages that were committed and then refused: they have an entry, but no sequence.
    pub refused: u64,
    /// The stream sequence that the applied entries have reached; `None` until one reveals it.
    /// During log replay the store is ahead of it.
    pub position: Option<u64>,
    /// An atomic batch whose last message is not committed yet.
    pub open: Option<OpenBatch>,
    /// A commit that takes several turns: its first index, and how many entries are applied.
    pub partial: Option<(u64, usize)>,
    /// When the current period of flushes began, and its number of commits.
    pub flushes: (Mono, u32),
    /// The progress of open fast batches.
    pub fast: super::fast::Committed,
    /// The consumers of an interest stream.
    pub roster: LoggedRoster,
    /// The index of the snapshot that it was saved with, or 0.
    pub roster_snapshot: u64,
    /// Entries were skipped since the last stamp, so the store's limits may not be the log's.
    pub limits_may_be_stale: bool,
    /// The end of the last catch-up, until the store has durably reached it.
    pub final_state: Option<Arc<FinalState>>,
    pub plain_end: super::plain::PlainEnd,
    /// Only on the leader.
    pub leading: Option<Leading>,
    waiting: Waiting,
}

/// Messages that wait for those in flight, or for the first election of a group.
#[derive(Debug, Default)]
struct Waiting {
    chunks: VecDeque<Queued>,
    /// The number of messages already taken from the first chunk.
    taken: usize,
    /// When each message reached the stream.
    arrived: VecDeque<Mono>,
    messages: usize,
    bytes: usize,
}

impl Waiting {
    /// Adds a message, unless a limit is reached.
    fn push(&mut self, message: &Incoming<'_>, arrived: Mono, limits: QueueLimits) -> bool {
        if self.messages >= limits.messages || self.bytes >= limits.bytes {
            return false;
        }
        // The limits of a queue hold for all chunks together.
        let limits = QueueLimits { messages: usize::MAX, bytes: usize::MAX, ..limits };
        // A chunk counts against the account until its last message is taken, so it stays small.
        let has_room = |last: &mut Queued| last.len() < HOLD && last.bytes() < CHUNK_BYTES;
        let mut chunk = self.chunks.pop_back_if(has_room).unwrap_or_default();
        let is_added = chunk.add([*message], &limits) > 0;
        if !chunk.is_empty() {
            self.chunks.push_back(chunk);
        }
        if is_added {
            self.arrived.push_back(arrived);
            self.messages += 1;
            self.bytes += message.len();
        }
        is_added
    }

    fn first(&self) -> Option<Incoming<'_>> {
        self.chunks.front()?.get(self.taken)
    }

    fn pop(&mut self) {
        self.bytes -= self.first().map_or(0, |message| message.len());
        self.messages -= 1;
        self.arrived.pop_front();
        self.taken += 1;
        if self.chunks.pop_front_if(|first| first.len() == self.taken).is_some() {
            self.taken = 0;
        }
    }
}

/// The leader's record of its proposals in flight.
#[derive(Debug, Default)]
pub struct Leading {
    /// The term in which it leads.
    pub term: u64,
    /// The last sequence, counting messages in flight and refused ones.
    pub last_seq: u64,
    /// The limits with which it stamps messages.
    pub limits: Limits,
    /// Whether it may lower them.
    pub table_age: TableAge,
    /// The roster that its ticks carry.
    pub roster: Option<Roster>,
    /// Responses to updates wait for the next tick.
    pub is_tick_awaited: bool,
    /// Entries not yet proposed.
    batches: Vec<Batch>,
    /// What compression has saved in the last of them. Applying it takes time for these bytes, too.
    saved_bytes: usize,
    /// The messages in these entries, and their bytes.
    unsent: (u64, u64),
    /// The value of `last_seq` at the last proposal.
    proposed: u64,
    in_flight: VecDeque<InFlight>,
    /// The size of the messages in flight, as the store counts it.
    bytes: u64,
    /// The size of the largest message since none was in flight.
    largest: u64,
    /// The size of their reply subjects, and of the answers in `parked`.
    reply_bytes: usize,
    /// The number of messages in flight by the hash of their subject.
    subjects: HashMap<u64, u64>,
    /// The last value in flight of each counter, by the same hash.
    counters: HashMap<u64, Counter>,
    ids: HashSet<u64>,
    hasher: DefaultHashBuilder,
    /// Acks, each held until its sequence is stored.
    parked: VecDeque<(u64, Posts)>,
    /// When the messages in flight arrived, by the value of `last_seq` after each.
    pub unacked: Underway,
    /// When the leader last warned of [`HIGH_LAG`].
    warned_ns: i64,
    /// The size of the last entry, which the next one is likely to reach.
    batch_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct InFlight {
    last_seq: u64,
    bytes: u64,
    /// Its part of [`Leading::reply_bytes`].
    reply_bytes: usize,
    subject: u64,
    id: Option<u64>,
}

impl Leading {
    /// The value of `last_seq` up to which all messages are stored.
    pub fn stored_seq(&self) -> u64 {
        self.in_flight.front().map_or(self.last_seq, |one| one.last_seq)
    }

    fn of_subject(&self, subject: &[u8]) -> u64 {
        self.subjects.get(&self.hasher.hash_one(subject)).copied().unwrap_or(0)
    }

    /// The memory of the messages in flight, with their reply subjects and the parked answers.
    fn held(&self) -> u64 {
        self.bytes + self.reply_bytes as u64
    }

    /// The most that the messages in flight add to a stream of `stored` bytes. Beyond the stream's
    /// limits, they only replace others.
    fn growth(&self, config: &StreamConfig, stored: u64) -> u64 {
        let limit = |max: i64| u64::try_from(max).ok().filter(|max| *max > 0).unwrap_or(u64::MAX);
        let of_subjects =
            limit(config.max_msgs_per_subject).saturating_mul(self.subjects.len() as u64);
        let kept = limit(config.max_msgs).min(of_subjects).saturating_mul(self.largest);
        self.bytes.min(kept).min(limit(config.max_bytes).saturating_sub(stored))
    }

    /// Tells the operator that the followers do not keep up.
    #[cold]
    fn warn_of_lag(&mut self, stream: &Stream, account: &str, now_ns: i64) {
        if now_ns.abs_diff(self.warned_ns) >= LAG_WARNING_NS {
            self.warned_ns = now_ns;
            let (log, name) = (&stream.ctx.hub.log, &stream.name);
            log.warn(format_args!("JetStream stream '{account} > {name}' has high message lag"));
        }
    }

    /// Adds an entry that `write` encodes. Returns its size.
    fn push_with(&mut self, write: impl Fn(&mut Vec<u8>)) -> usize {
        let open = self.batches.last_mut().filter(|it| it.bytes() + self.saved_bytes < BATCH_BYTES);
        open.and_then(|batch| batch.push_with(EntryKind::Normal, &write)).unwrap_or_else(|| {
            self.saved_bytes = 0;
            let mut batch = Batch::with_capacity(self.batch_bytes.min(BATCH_BYTES));
            let len = batch.push_with(EntryKind::Normal, &write).expect("the first entry fits");
            self.batches.push(batch);
            len
        })
    }

    fn push(&mut self, entry: &[u8]) {
        self.push_with(|out| out.extend_from_slice(entry));
    }

    /// Adds a message with the next sequence. `head` is the entry's prefix.
    fn push_message(&mut self, head: &[u8], message: Message<'_>) {
        let message = Message { last_seq: self.last_seq, ..message };
        let is_large = message.headers.len() + message.payload.len() > PACKED_BYTES;
        let len = if head == [MESSAGE] && is_large {
            let mut body = Vec::with_capacity(message.payload.len() + 1024);
            message.encode(&mut body);
            let packed = pack(&body);
            let (op, bytes) = packed.as_ref().map_or((MESSAGE, &body), |it| (MESSAGE_PACKED, it));
            let len = self.push_with(|out| {
                out.push(op);
                out.extend_from_slice(bytes);
            });
            self.saved_bytes += body.len() - bytes.len();
            len
        } else {
            self.push_with(|out| {
                out.extend_from_slice(head);
                message.encode(out);
            })
        };
        self.unsent = (self.unsent.0 + 1, self.unsent.1 + len as u64);
        self.last_seq += 1;
    }

    /// Notes that the messages up to this one are stored, or refused.
    pub fn stored(&mut self, last_seq: u64, posts: &mut Posts) {
        // Another server may have forwarded the entry.
        self.last_seq = self.last_seq.max(last_seq.saturating_add(1));
        while let Some(one) = self.in_flight.pop_front_if(|one| one.last_seq <= last_seq) {
            self.bytes -= one.bytes;
            self.reply_bytes -= one.reply_bytes;
            if let Some(count) = self.subjects.get_mut(&one.subject) {
                *count -= 1;
                if *count == 0 {
                    self.subjects.remove(&one.subject);
                    if !self.counters.is_empty() {
                        self.counters.remove(&one.subject);
                    }
                }
            }
            if let Some(id) = one.id {
                self.ids.remove(&id);
            }
        }
        while let Some((_, parked)) = self.parked.pop_front_if(|(seq, _)| *seq <= last_seq) {
            posts.append(parked);
        }
    }
}

/// An encoded message in its compressed form, if that pays. A sample tells, since large payloads are
/// often compressed already.
fn pack(body: &[u8]) -> Option<Vec<u8>> {
    const SAMPLE: usize = 2 << 10;
    let shrunk =
        |bytes: &[u8]| Some(minlz::s2::encode(bytes)).filter(|it| it.len() < bytes.len() / 8 * 7);
    shrunk(&body[(body.len() - SAMPLE) / 2..][..SAMPLE]).and_then(|_| shrunk(body))
}

impl IngestState {
    /// Asserts what holds between two turns.
    pub(super) fn check_invariants(&self) {
        let Some(leading) = self.leading() else { return };
        let counts = leading.bytes > 0 || leading.reply_bytes > 0 || !leading.subjects.is_empty();
        assert_eq!(counts, !leading.in_flight.is_empty(), "only messages in flight are counted");
        assert!(leading.ids.len() <= leading.in_flight.len(), "an id leaves with its message");
        assert!(
            leading.stored_seq() <= leading.last_seq,
            "messages in flight have their sequences"
        );
    }

    fn leading(&self) -> Option<&Leading> {
        self.pipeline.as_ref()?.leading.as_ref()
    }

    /// See [`Leading::growth`].
    pub(super) fn growth_in_flight(&self, stored: u64) -> u64 {
        self.leading().map_or(0, |leading| leading.growth(&self.rules.config, stored))
    }

    /// Proposes a turn's entries, unless they wait for more; see [`GATHER_BYTES`].
    pub(super) fn propose_batches(&mut self, stream: &Stream, posts: &mut Posts) {
        let gathers = |leading: &Leading| {
            matches!(&leading.batches[..], [open] if open.bytes() + leading.saved_bytes < GATHER_BYTES)
                && leading.in_flight.front().is_some_and(|one| one.last_seq < leading.proposed)
        };
        if !self.leading().is_some_and(gathers) {
            self.propose_all(stream, posts);
        }
    }

    fn propose_all(&mut self, stream: &Stream, posts: &mut Posts) {
        let Some(pipeline) = &mut self.pipeline else { return };
        let Some(Leading { term, batches, unsent, last_seq, proposed, batch_bytes, .. }) =
            &mut pipeline.leading
        else {
            return;
        };
        *batch_bytes = batches.first().map_or(*batch_bytes, Batch::bytes);
        *proposed = *last_seq;
        let (msgs, bytes) = std::mem::take(unsent);
        let accepts =
            |batch| stream.group().is_some_and(|group| group.propose(*term, batch, posts).is_ok());
        if !batches.drain(..).all(accepts) {
            // Leadership is lost. The publishers time out and retry.
            pipeline.leading = None;
        } else if msgs > 0 {
            stream.count_replication(msgs, bytes);
        }
    }

    /// Holds back what was posted since `mark` until the messages in flight are stored.
    pub(super) fn park(&mut self, mark: Mark, posts: &mut Posts) {
        let Some(pipeline) = &mut self.pipeline else { return };
        let Some(leading) = &mut pipeline.leading else { return posts.undo(mark) };
        if let Some(last) = leading.in_flight.back_mut() {
            let parked = posts.split_off(mark);
            if !parked.is_empty() {
                let bytes = parked.bytes() + PARKED_OVERHEAD;
                last.reply_bytes += bytes;
                leading.reply_bytes += bytes;
                leading.parked.push_back((last.last_seq, parked));
            }
        }
    }
}

impl Stream {
    /// The number of messages that wait to be stored or proposed.
    pub fn queued_messages(&self) -> usize {
        let in_inbox = self.inbox.queued();
        // A standalone server has no pipeline, so it need not wait for a stream that is writing.
        if self.replica.load().is_none() {
            return in_inbox;
        }
        let state = self.state.lock();
        in_inbox + state.ingest.pipeline.as_ref().map_or(0, |pipeline| pipeline.waiting.messages)
    }

    /// The last sequence of the log, which counts messages in flight and refused ones.
    pub(in crate::jetstream::stream) fn logged_seq(&self) -> u64 {
        let state = self.lock();
        let Some(pipeline) = &state.ingest.pipeline else { return 0 };
        let staged = pipeline.open.as_ref().map_or(0, OpenBatch::len);
        let applied = state.store.get().last_seq().saturating_add(pipeline.refused + staged);
        pipeline.leading.as_ref().map_or(0, |leading| leading.last_seq).max(applied)
    }

    /// Shows the owner what its followers get in the system account. The owner's own account counts
    /// such traffic anyway.
    fn count_replication(&self, msgs: u64, bytes: u64) {
        if self.group().is_some_and(|group| group.traffic_account().is_system)
            && let Some(owner) = self.account.upgrade()
        {
            let followers = u64::try_from(self.config().num_replicas - 1).unwrap_or(0);
            owner.account.stats.count_copies(msgs * followers, bytes * followers);
        }
    }

    /// Like [`Stream::turn`], for callers outside a delivery.
    pub(super) fn turn_outside_delivery(self: &Arc<Self>, work: impl FnOnce(&mut Turn<'_>)) {
        service::publish(&self.ctx.hub, self.endpoint(), |posts| self.turn(posts, work));
    }

    /// Holds back what was posted since `mark` until the messages taken so far are committed, or durable.
    /// Drops it if too much is held back already: an origin repeats its requests for flow control.
    pub(in crate::jetstream::stream) fn park(&self, mark: Mark, posts: &mut Posts) {
        let account = self.account.upgrade();
        let account = account.as_ref();
        let is_parking_full = account.is_none_or(|account| account.is_parking_full());
        let ingest = &mut self.lock().ingest;
        let is_full = |leading: &Leading| leading.reply_bytes as u64 >= IN_FLIGHT_BYTES;
        if is_parking_full || ingest.leading().is_some_and(is_full) {
            posts.undo(mark);
        } else if ingest.pipeline.is_none() {
            account.inspect(|account| account.park(self.logged(), mark, posts));
        } else {
            ingest.park(mark, posts);
        }
    }

    /// Stores only committed messages from now on. Published ones wait for the first election.
    pub(in crate::jetstream::stream) fn begin_replication(&self, roster: LoggedRoster) {
        let mut state = self.lock();
        state.ingest.pipeline = Some(Box::new(Pipeline { roster, ..Pipeline::default() }));
        let switched = state.store.get_mut().use_log(None);
        drop(state);
        if let Err(StoreError::Io(error)) = switched {
            self.write_failed(&error);
        }
    }

    /// Switches to storing messages directly. Applies the rest of the log first: another leader may
    /// have acked those messages, and local publishers are waiting for their acks. Returns whether this
    /// server has led, and has stored all that it had proposed.
    pub(in crate::jetstream::stream) fn end_replication(self: &Arc<Self>) -> bool {
        let mut has_all = false;
        self.turn_outside_delivery(|turn| {
            turn.ingest.propose_all(self, turn.posts);
            let entries = self.group().map(|group| group.unapplied()).unwrap_or_default();
            let partial = turn.ingest.pipeline.as_ref().and_then(|pipeline| pipeline.partial);
            let first = entries.first().map(AppendEntry::index);
            let done = partial.filter(|(index, _)| first == Some(*index)).map_or(0, |it| it.1);
            turn.apply_committed(&entries, done, Pace::Whole);
            has_all = turn.ingest.leading().is_some_and(|leading| leading.in_flight.is_empty());
            let pipeline = turn.ingest.pipeline.take();
            if let Err(error) = turn.store.use_log(self.ctx.log.redo()) {
                turn.store_failed(error);
            }
            turn.plan_as_leader();
            pipeline.into_iter().for_each(|mut it| turn.take_ready(&mut it.waiting));
        });
        has_all
    }

    /// Proposes published messages from now on, beginning with those that waited.
    pub(in crate::jetstream::stream) fn begin_leading(self: &Arc<Self>, term: u64) {
        self.turn_outside_delivery(|turn| {
            let (last_seq, limits) = (turn.store.last_seq(), turn.logged_limits());
            let Some(pipeline) = &mut turn.ingest.pipeline else { return };
            pipeline.position = Some(last_seq);
            let (last_seq, roster) = (last_seq + pipeline.refused, pipeline.roster.get());
            pipeline.leading =
                Some(Leading { term, last_seq, limits, roster, ..Leading::default() });
            turn.plan_as_leader();
            turn.resume_fast();
            turn.take_waiting();
        });
    }

    /// Proposes the entries that wait for more; see [`GATHER_BYTES`].
    pub(in crate::jetstream::stream) fn propose_gathered(self: &Arc<Self>) {
        self.turn_outside_delivery(|turn| turn.ingest.propose_all(self, turn.posts));
    }

    /// Drops all uncommitted messages; publishers retry with the next leader.
    pub(in crate::jetstream::stream) fn end_leading(&self) {
        let ingest = &mut self.lock().ingest;
        (ingest.atomic, ingest.fast) = Default::default();
        if let Some(pipeline) = &mut ingest.pipeline {
            (pipeline.leading, pipeline.waiting) = Default::default();
        }
    }

    /// Proposes a non-message entry, such as a purge. Returns whether this server leads. Do not
    /// call it from within a delivery.
    pub fn propose(self: &Arc<Self>, entry: &[u8]) -> bool {
        let mut leads = false;
        self.turn_outside_delivery(|turn| {
            leads = turn.sends_acks();
            turn.propose_entry(entry);
        });
        leads
    }

    /// Proposes to remove messages that all consumers are done with.
    pub(in crate::jetstream::stream) fn propose_removals(
        self: &Arc<Self>,
        seqs: &[u64],
        posts: &mut Posts,
    ) {
        self.turn(posts, |turn| seqs.iter().for_each(|seq| turn.propose_removal(*seq)));
    }
}

impl Turn<'_> {
    /// Whether other servers store the stream, too.
    pub(super) fn is_replicated(&self) -> bool {
        self.ingest.pipeline.is_some()
    }

    /// Whether this server sends the acks: it is the leader, or the stream is unreplicated.
    pub(super) fn sends_acks(&self) -> bool {
        self.ingest.pipeline.as_ref().is_none_or(|pipeline| pipeline.leading.is_some())
    }

    pub(super) fn leading(&mut self) -> Option<&mut Leading> {
        self.ingest.pipeline.as_mut()?.leading.as_mut()
    }

    /// Takes over the limits and the schedules, which followers leave to the leader.
    fn plan_as_leader(&mut self) {
        self.store.reset_state();
        self.enforce_limits();
        self.plan_schedules();
    }

    /// Queues a message that cannot be checked yet, or rejects it if the queue is full. Returns
    /// false if the caller can process it now.
    pub(super) fn waits(&mut self, message: &Incoming<'_>) -> bool {
        let Some(pipeline) = &self.ingest.pipeline else { return false };
        if pipeline.waiting.messages == 0 && self.is_ready_for(message) {
            return false;
        }
        let (arrived, limits) = (self.arrived, self.stream.queue_limits(self.account));
        let pipeline = self.ingest.pipeline.as_mut();
        if !pipeline.is_some_and(|it| it.waiting.push(message, arrived, limits)) {
            warn_if_over_budget(self.account, message);
            self.refuse(message.reply, &errors::STREAM_TOO_MANY_REQUESTS);
        }
        true
    }

    /// Takes the waiting messages that can be checked now.
    pub(super) fn take_waiting(&mut self) {
        let Some(pipeline) = &mut self.ingest.pipeline else { return };
        let mut waiting = std::mem::take(&mut pipeline.waiting);
        self.take_ready(&mut waiting);
        if let Some(pipeline) = &mut self.ingest.pipeline {
            pipeline.waiting = waiting;
        }
    }

    fn take_ready(&mut self, waiting: &mut Waiting) {
        while let Some(message) = waiting.first().filter(|message| self.is_ready_for(message)) {
            // Refused messages put nothing in flight, so no commit may follow that would go on.
            if self.is_spent && self.is_replicated() {
                return self.ingest.task_deadlines.plan(Task::Waiting, self.now_ns);
            }
            self.arrived = waiting.arrived.front().copied().unwrap_or(self.began);
            self.take(&message);
            waiting.pop();
        }
    }

    /// Whether so much is in flight that further messages have to wait.
    pub(super) fn is_congested(&self) -> bool {
        self.ingest.leading().is_some_and(|it| it.held() >= IN_FLIGHT_BYTES)
    }

    /// Whether so much is in flight that sources have to begin again. Each has its own window of
    /// flow control, and one delivery can reach all of them.
    pub(super) fn is_flooded(&self) -> bool {
        let max = self.room.clamp(IN_FLIGHT_BYTES, MAX_SOURCED_IN_FLIGHT);
        self.account.is_parking_full() || self.ingest.leading().is_some_and(|it| it.held() >= max)
    }

    /// Whether the messages in flight cannot change the outcome of this one's checks.
    fn is_ready_for(&mut self, message: &Incoming<'_>) -> bool {
        let Some(leading) = self.ingest.leading() else { return !self.is_replicated() };
        if leading.in_flight.is_empty() {
            return true;
        }
        if self.is_congested() || self.may_be_full_for(message) {
            return false;
        }
        if message.headers.is_empty() {
            return true;
        }
        let directives = Directives::read(message.headers);
        let depends = given(directives.expected_last_seq).is_some()
            || given(directives.expected_last_id).is_some()
            || given(directives.expected_subject).is_some()
            || directives.schedule_next.is_some()
            || directives.batch_commit.is_some()
            || self.is_in_flight(&directives)
            || given(directives.expected_subject_seq).is_some() && {
                let subject = self.rules.subject(message.subject, &mut self.ingest.rng);
                self.ingest.leading().is_some_and(|leading| leading.of_subject(&subject) > 0)
            };
        !depends
    }

    /// Whether the messages in flight may take what the account or the server has left for this one.
    /// Only storing them shows how much they replace, so this is no reason to refuse it for good.
    /// A stream with nothing in flight does not wait for others, which may have no quorum.
    pub(super) fn may_lack_storage_for(&self, message: &Incoming<'_>) -> bool {
        let Some(leading) = self.ingest.leading() else { return false };
        let stored = self.store.bytes();
        let taken = stored.saturating_sub(self.bytes_before) + message.len() as u64 + GROWTH;
        let left = self.room.saturating_sub(taken + self.proposed_by_others);
        leading.bytes > left && leading.growth(&self.rules.config, stored) > left
    }

    /// Whether the messages in flight may take the room that this one needs: in the storage, or in
    /// a stream with `discard: new`.
    pub(super) fn may_be_full_for(&mut self, message: &Incoming<'_>) -> bool {
        if self.may_lack_storage_for(message) {
            return true;
        }
        let config = &self.rules.config;
        if config.discard != DiscardPolicy::New {
            return false;
        }
        let subject = self.rules.subject(message.subject, &mut self.ingest.rng);
        let Some(leading) = self.ingest.leading().filter(|it| !it.in_flight.is_empty()) else {
            return false;
        };
        let reaches =
            |max: i64, all: u64| u64::try_from(max).is_ok_and(|max| max > 0 && all >= max);
        let Incoming { headers, payload, .. } = *message;
        let size =
            self.store.size_of(&NewMessage { subject: &subject, headers, payload, ttl_s: 0 });
        let (state, of_subject) = (self.store.fast_state(), leading.of_subject(&subject));
        reaches(config.max_msgs, state.messages + leading.in_flight.len() as u64)
            || reaches(config.max_bytes, state.bytes + leading.bytes + size + GROWTH)
            || config.discard_new_per_subject && of_subject > 0 && {
                let stored = self.store.subjects_totals(Filter::Literal(&subject));
                reaches(config.max_msgs_per_subject, stored.values().sum::<u64>() + of_subject)
            }
    }

    /// Whether a message of the same id is in flight.
    pub(super) fn is_in_flight(&self, directives: &Directives<'_>) -> bool {
        let both = self.ingest.leading().zip(given(directives.msg_id));
        both.is_some_and(|(leading, id)| leading.ids.contains(&leading.hasher.hash_one(id)))
    }

    /// The value that a counter will have, if it has messages in flight.
    pub(super) fn counter_in_flight(&self, subject: &[u8]) -> Option<Counter> {
        let leading = self.ingest.leading()?;
        leading.counters.get(&leading.hasher.hash_one(subject)).cloned()
    }

    /// Proposes a checked message and returns its future sequence. `batch` holds its atomic batch's
    /// id, its batch sequence, and whether it is the last message.
    pub(super) fn propose(
        &mut self,
        message: &Incoming<'_>,
        checked: &Checked<'_>,
        reply: &[u8],
        batch: Option<(&[u8], u64, bool)>,
    ) -> u64 {
        let by_interest = self.rules.config.retention == RetentionPolicy::Interest;
        let Some(&Leading { last_seq, limits, .. }) = self.ingest.leading() else { return 0 };
        let message = Message {
            last_seq,
            time_ns: checked.time_ns.unwrap_or(self.now_ns),
            // A replica that reads no stamps transforms the subject itself.
            subject: message.subject,
            reply,
            headers: &checked.headers,
            payload: &checked.payload,
            checked: true,
            wanted: Some(
                !by_interest || retention::is_wanted(self.stream, self.readers, &checked.subject),
            ),
            stamp: None,
        };
        let stored_as = self.rules.subject(message.subject, &mut shared_rng(&message));
        let stamp = Stamp {
            limits,
            subject: if let Cow::Owned(changed) = &stored_as { changed } else { b"" },
            allows_rollup: self.rules.allows_rollup(),
        };
        let message = Message { stamp: Some(stamp), ..message };
        let bytes = self.store.size_of(&checked.new_message());
        let (stream, account, now_ns) = (self.stream, self.account, self.now_ns);
        let Some(leading) = self.leading() else { return 0 };
        let subject = leading.hasher.hash_one::<&[u8]>(&checked.subject);
        let id = (!checked.id.is_empty()).then(|| leading.hasher.hash_one(checked.id));
        *leading.subjects.entry(subject).or_default() += 1;
        leading.ids.extend(id);
        if checked.value.is_some() {
            let counter = Counter::read(message.headers, message.payload);
            leading.counters.extend(counter.map(|counter| (subject, counter)));
        }
        leading.largest =
            if leading.in_flight.is_empty() { bytes } else { leading.largest.max(bytes) };
        leading.bytes += bytes;
        // The log has the subject from before the transform.
        let longer = message.subject.len().saturating_sub(checked.subject.len());
        let reply_bytes = reply.len() + longer;
        leading.reply_bytes += reply_bytes;
        leading.in_flight.push_back(InFlight { last_seq, bytes, reply_bytes, subject, id });
        if leading.in_flight.len() > HIGH_LAG {
            leading.warn_of_lag(stream, &account.account.name, now_ns);
        }
        match batch {
            Some((id, seq, ends)) => leading.push_message(&batch_head(id, seq, ends), message),
            None => leading.push_message(&[MESSAGE], message),
        }
        self.last_seq()
    }

    pub(super) fn propose_entry(&mut self, entry: &[u8]) {
        if let Some(leading) = self.leading() {
            leading.push(entry);
        }
    }

    /// Proposes to skip `num` sequences from `first` on, which is the next one.
    pub(super) fn propose_gap(&mut self, first: u64, num: u64) {
        let has_ranges = self.stream.ctx.features.raft_delete_range;
        // The origin decides how long a gap is, and each skipped message takes memory.
        let in_flight = self.last_seq().saturating_sub(self.store.last_seq()).saturating_add(num);
        let Some(leading) = self.leading() else { return };
        if (num <= SHORT_GAP || !has_ranges) && in_flight <= MAX_SKIPS_IN_FLIGHT {
            (0..num).for_each(|_| leading.push_message(&[MESSAGE], Message::default()));
        } else {
            leading.push(&Gap { first, num, time: None }.encode());
            leading.last_seq += num;
        }
    }

    /// Proposes to remove a message.
    pub(super) fn propose_removal(&mut self, seq: u64) {
        if let Some(leading) = self.leading() {
            leading.push_with(|out| Delete::encode_removal(seq, out));
        }
    }

    /// The last sequence, counting messages in flight.
    pub(super) fn last_seq(&self) -> u64 {
        match self.ingest.pipeline.as_deref() {
            Some(Pipeline { leading: Some(leading), refused, .. }) => leading.last_seq - refused,
            _ => self.store.last_seq(),
        }
    }
}
