//! Checks, stores and acknowledges published messages.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | a turn: one hold of the stream's lock, from message to ack |
//! | `arrivals.rs` | messages from the broker: taken into a turn, queued or refused |
//! | `inbox.rs` | messages that arrive while another thread is ingesting |
//! | `drain_guard.rs` | the thread that ingests, and the messages that it leaves for later turns |
//! | `directives.rs`, `answers.rs` | request headers; acks |
//! | `check.rs`, `schedules.rs`, `counters.rs` | the first stage: may refuse, changes nothing |
//! | `authors.rs` | whose orders may reach other subjects than their own |
//! | `apply.rs` | the second stage: stores a checked message |
//! | `atomic.rs`, `fast.rs`, `staged.rs`, `open.rs` | batches |
//! | `sourced.rs` | messages of mirrors and sources |
//! | `pipeline.rs` | the leader's proposals in a replicated stream |
//! | `committed.rs` | applying committed messages on every replica |
//! | `plain.rs` | the short way for most of them |
//! | `limits.rs` | the limits and the time by which a replica removes messages |
//! | `rosters.rs` | proposing and applying the consumers of an interest stream |
//! | `fetched.rs` | snapshot state and catch-up messages from the leader |
//! | `mended.rs` | the messages of a repair |
//! | `rate.rs` | the rate limit |
//! | `rules.rs` | the configuration, prepared for ingesting |
//! | `timers.rs` | expiry, schedules and other deadlines |
//! | `ack_times.rs` | how long publishers wait for their acks |
//! | `traced.rs` | message tracing |
//! | `syncing.rs`, `upkeep.rs` | syncing and file maintenance |
//!
//! The two stages are independent, so a checked message can be stored at once or after Raft has
//! committed it.

mod ack_times;
mod advisories;
mod answers;
mod apply;
mod arrivals;
mod atomic;
mod authors;
mod check;
mod committed;
mod counters;
mod directives;
mod drain_guard;
mod fast;
mod fetched;
mod inbox;
mod limits;
mod mended;
pub mod open;
mod pipeline;
mod plain;
mod rate;
mod rosters;
mod rules;
mod schedules;
mod sourced;
mod staged;
mod syncing;
mod timers;
mod traced;
mod upkeep;

pub use committed::{Applied, Pace};
pub use inbox::{Inbox, MessageBuffer, QueueLimits, Queued};
pub use rate::RateInfo;
pub use sourced::Sourced;
pub use syncing::{Syncer, delivered};

use super::readers::Readers;
use super::removals::Removals;
use super::{JsAccount, State, Store, Stream};
use crate::base::call::Call;
use crate::base::fs::QUEUED_HIGH;
use crate::base::histogram::Underway;
use crate::base::tally::Reservation;
use crate::base::{Mono, Rng};
use crate::broker::{Arrival, Post, Posts};
use crate::jetstream::common::footprint::Footprint;
use crate::jetstream::common::log::{CHECKPOINT_DELAY, WRITTEN};
use crate::jetstream::common::overhead::{Charge, Kind};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::group;
use crate::model::{PersistMode, StorageType, StreamConfig};
use crate::store::message;
use crate::store::redo::Redo;
use crate::store::stream::{Effects, StoreError, StoredMessage, StreamStore};
use answers::AckFields;
use check::{Checked, Origin, Refusal};
use directives::Directives;
use pipeline::Pipeline;
use rate::Limiter;
use rules::Rules;
use smallvec::SmallVec;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use timers::{Task, TaskDeadlines};

/// A stream's files are synced after this many bytes. A disk that has more to write at once holds up the sync of
/// the log, for which publishers wait.
const SYNC_STEP: u64 = 1 << 20;
/// The most messages ingested per hold of the stream's lock.
const HOLD: usize = 256;
/// How many subjects the store looks up in one batch.
const TOGETHER: usize = 64;
/// After this time, a turn leaves its other messages for later.
pub(super) const SLOW_TURN: Duration = Duration::from_millis(5);
/// The clock is read at one in this many messages, and at each that may be slow.
const TIMED_EVERY: usize = 32;

/// A message that was published to the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incoming<'a> {
    pub subject: &'a [u8],
    pub reply: &'a [u8],
    pub headers: &'a [u8],
    pub payload: &'a [u8],
}

impl<'a> Incoming<'a> {
    /// The message in a delivery from the broker.
    pub fn new(arrival: &Arrival<'a>) -> Self {
        let Arrival { subject, reply, headers, payload, .. } = *arrival;
        Self { subject, reply, headers, payload }
    }

    fn len(&self) -> usize {
        self.subject.len() + self.reply.len() + self.headers.len() + self.payload.len()
    }
}

/// A stream's state for ingesting, besides its stored messages.
#[derive(Debug)]
pub struct IngestState {
    rules: Arc<Rules>,
    limiter: Option<Box<Limiter>>,
    rng: Rng,
    /// What the message ids count against the account.
    ids_held: Charge,
    /// The same for the store's subjects, and for the messages in flight.
    subjects_held: Charge,
    proposed_held: Reservation,
    footprint: Footprint,
    /// Id of the last message; empty if it had none.
    last_id: Vec<u8>,
    atomic: atomic::Batches,
    fast: fast::Batches,
    task_deadlines: TaskDeadlines,
    /// The number of turns that have written.
    writes: u64,
    /// When the messages arrived that this turn acknowledges, without a Raft group.
    unacked: Underway,
    /// Set only for a replicated stream.
    pipeline: Option<Box<Pipeline>>,
    /// File maintenance is running.
    has_maintenance: bool,
    /// The stream no longer stores or acks messages.
    is_closed: bool,
    /// A reused buffer for loaded messages.
    found: StoredMessage,
    answer: Vec<u8>,
    effects: Effects,
}

/// Whether a turn stores the rare message that has to wait for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DiskWait {
    Allowed,
    /// The turn runs on a network thread.
    Forbidden,
    /// It has ended before such a message, which needs a blocking thread.
    Needed,
}

/// Everything needed to ingest messages while the stream's lock is held.
struct Turn<'a> {
    stream: &'a Arc<Stream>,
    account: &'a Arc<JsAccount>,
    rules: &'a Rules,
    store: &'a mut dyn StreamStore,
    readers: &'a mut Readers,
    removals: &'a mut Removals,
    ingest: &'a mut IngestState,
    posts: &'a mut Posts,
    /// Set if acknowledgements need not wait for a sync. It takes the output that must.
    held: Option<Posts>,
    now_ns: i64,
    /// The account's free bytes and the stream's size at the start of the turn.
    room: u64,
    bytes_before: u64,
    /// What the account's other streams had in flight then.
    proposed_by_others: u64,
    /// The account had no memory for further ids or subjects of this stream then.
    refuses_ids: bool,
    refuses_subjects: bool,
    /// The turn has changed the store.
    is_changed: bool,
    /// The Raft log has all its changes, and repeats them after a crash.
    is_logged: bool,
    wants_sync: bool,
    failed: Option<StoreError>,
    /// When the turn began, and whether slow messages have used up its time.
    began: Mono,
    is_spent: bool,
    waiting: DiskWait,
    /// So many writes were queued at its start that it might have to make them itself.
    is_disk_behind: bool,
    /// When the messages that it is ingesting reached the stream.
    arrived: Mono,
    /// The messages that it has ingested.
    taken: usize,
}

impl Stream {
    /// Runs the work that may be overdue after a start or an update.
    pub(super) fn begin(self: &Arc<Self>) {
        let (now, now_ns) = (self.ctx.hub.env.clock().now(), self.ctx.now_ns());
        let next = {
            let mut state = self.lock();
            let (has_spent, ingest) = (state.store.wants_maintenance(), &mut state.ingest);
            ingest.rules(self);
            // A lowered limit empties all its blocks at once, so waiting would gather no more.
            if has_spent && !ingest.has_maintenance {
                ingest.task_deadlines.plan(Task::Reclaim, now_ns);
            }
            let State { store, ingest, .. } = &mut *state;
            upkeep::plan_sweep(store, &mut ingest.task_deadlines, now, now_ns);
            ingest.task_deadlines.arm(now, now_ns)
        };
        next.into_iter().for_each(|at| self.arm(at));
    }

    /// Runs `work` under the stream's lock. Its output goes to `posts`, or is parked until the
    /// messages are durable.
    fn turn(self: &Arc<Self>, posts: &mut Posts, work: impl FnOnce(&mut Turn<'_>)) {
        let mut work = Call::new(work);
        self.turn_within(None, posts, &mut |turn| work.run(|work| work(turn)));
    }

    /// Runs `work` in a turn, for tests that violate an invariant there.
    #[doc(hidden)]
    pub fn run_in_turn(self: &Arc<Self>, posts: &mut Posts, work: impl FnOnce()) {
        self.turn(posts, |_| work());
    }

    /// Like [`Stream::turn`]. Returns false if another thread has the lock for longer than `limit`.
    fn turn_within(
        self: &Arc<Self>,
        limit: Option<Duration>,
        posts: &mut Posts,
        work: &mut dyn FnMut(&mut Turn<'_>),
    ) -> bool {
        let Some(account) = self.account.upgrade() else { return true };
        let (now, now_ns) = (self.ctx.hub.env.clock().now(), self.ctx.now_ns());
        let options = self.ctx.options.load();
        let mark = posts.mark();
        let state = limit.map_or_else(|| Some(self.lock()), |limit| self.lock_within(limit));
        let Some(mut state) = state else { return false };
        if state.ingest.is_closed {
            return true;
        }
        let ended = group::checked(|| {
            let State { store, readers, removals, ingest } = &mut *state;
            let is_file = matches!(store, Store::File(_));
            let rules = ingest.rules(self);
            let is_early = !options.sync_always || rules.config.persist_mode == PersistMode::Async;
            if let Store::File(store) = store {
                // The log's job makes the writes. A single server may have had no room for a log.
                store.write_behind().defer(self.ctx.log.wal().is_some());
            }
            // Before the room, so that messages that are stored in between are not missed.
            let proposed_by_others = ingest.proposed_held.of_others() as u64;
            let refuses_ids = ingest.ids_held.bytes() > 0 && ingest.ids_held.has_had_its_share();
            if refuses_ids {
                // Time would never make room among these.
                store.get_mut().forget_aged_ids();
            }
            let refuses_subjects = is_file && ingest.subjects_held.has_had_its_share();
            let (room, bytes_before) =
                (account.unchecked_room(&self.config.load()), store.get().bytes());
            readers.begin(store.get(), removals);
            let mut turn = Turn {
                readers,
                stream: self,
                account: &account,
                rules: &rules,
                store: store.get_mut(),
                removals,
                ingest,
                posts,
                held: is_early.then(Posts::default),
                now_ns,
                room,
                bytes_before,
                proposed_by_others,
                refuses_ids,
                refuses_subjects,
                is_changed: false,
                is_logged: false,
                wants_sync: false,
                failed: None,
                began: now,
                is_spent: false,
                waiting: DiskWait::Allowed,
                is_disk_behind: is_file && self.ctx.queued_writes.bytes() >= QUEUED_HIGH,
                arrived: now,
                taken: 0,
            };
            work(&mut turn);
            let mut wants_sync = turn.finish();
            turn.store.avoid_waits(false);
            let Turn { is_changed, mut failed, held, taken, .. } = turn;
            ingest.ids_held.set(store.get().ids().bytes());
            if is_changed {
                ingest.writes += 1;
                *self.last_state.lock() = store.get().fast_state();
            }
            // A replicated stream has its changes in its Raft log.
            let is_alone = is_file && ingest.pipeline.is_none();
            if let Store::File(store) = store
                && is_alone
                && is_changed
                && !is_early
                && store.redo().is_none()
            {
                failed = failed.or_else(|| store.sync().err());
            }
            let redo = store.redo().filter(|_| is_alone);
            let position = match self.ctx.log.wal() {
                // A majority has the entries, but maybe no disk. One disk is enough: after a power cut on
                // the others, no election ends without its server.
                Some(wal) if is_file && !is_alone && is_early => match is_changed {
                    true => wal.position(),
                    false => self.logged(),
                },
                _ => redo.map_or(0, Redo::position),
            };
            if position > self.logged() {
                readers.hold_back(position, store.get());
                self.note_logged(position);
            }
            if failed.is_some() {
                // The publishers get no answer, because it is unknown what was stored.
                posts.undo(mark);
                ingest.unacked.clear();
            } else {
                ingest.check_invariants();
                ingest.propose_batches(self, posts);
                // Answers that left at once could be overtaken by those of the next turn, which the log's job sends.
                let has_answers = taken > 0 && redo.is_some() && !is_early;
                let waits = has_answers || !self.ctx.log.is_released(position);
                // An early acknowledgement promises that a kill loses nothing, so the write comes before it.
                let awaits_write = is_early && is_alone && self.ctx.log.wal().is_some();
                let mut acks = ingest.time_acks(&self.ctx, awaits_write || waits && !is_early);
                if awaits_write && let Store::File(store) = &*store {
                    // Once the error is known, the output has only refusals.
                    let files = self.write_error().is_none().then(|| store.write_behind().clone());
                    account.send_after_writes(
                        files,
                        posts.split_off(mark),
                        std::mem::take(&mut acks),
                    );
                }
                if awaits_write && is_changed {
                    self.ctx.sync_soon(WRITTEN);
                }
                match held {
                    Some(held) if waits => account.send_after_sync(position, held, acks),
                    None if waits => account.send_after_sync(position, posts.split_off(mark), acks),
                    held => held.into_iter().for_each(|held| posts.append(held)),
                }
                // Also if nobody waits, so that the log's buffer stays short.
                let is_long = redo.is_some_and(Redo::wants_checkpoint);
                if waits && (is_long || taken > 0 && !is_early) {
                    self.ctx.sync_soon(position);
                }
                let is_step =
                    matches!(&*store, Store::File(store) if store.unsynced_bytes() >= SYNC_STEP);
                wants_sync |= is_long || is_step && !is_early;
            }
            if is_file && is_changed {
                let interval = match redo {
                    Some(_) => CHECKPOINT_DELAY,
                    None if is_alone => options.ack_sync_delay(),
                    None => options.sync_interval,
                };
                let interval = i64::try_from(interval.as_nanos()).unwrap_or(i64::MAX);
                ingest.task_deadlines.plan(Task::Sync, now_ns.saturating_add(interval));
            }
            let sync = wants_sync.then_some(ingest.writes);
            if is_file && is_changed {
                let deadlines = &mut ingest.task_deadlines;
                deadlines.plan(Task::Upkeep, now_ns.saturating_add(upkeep::INTERVAL_NS));
                if store.wants_maintenance() {
                    deadlines.plan(Task::Reclaim, now_ns.saturating_add(upkeep::SOON_NS));
                }
                upkeep::plan_sweep(store, deadlines, now, now_ns);
            }
            (sync, ingest.task_deadlines.arm(now, now_ns), failed)
        });
        // Still under the lock, so that no other turn sees what a panic has left.
        if ended.is_err() {
            state.ingest.is_closed = true;
            state.ingest.proposed_held.set(0);
        }
        drop(state);
        let Ok((wants_sync, armed, failed)) = ended.map_err(|problem| self.abort(&problem)) else {
            posts.undo(mark);
            return true;
        };
        if let (Some(count), Some(syncs)) = (wants_sync, self.syncs.get()) {
            syncs.request(count);
        }
        armed.into_iter().for_each(|at| self.arm(at));
        match failed {
            None | Some(StoreError::Closed) => {}
            Some(StoreError::Io(error)) => self.write_failed(&error),
            Some(error) => {
                let (account_name, name) = (&account.account.name, &self.name);
                self.ctx.hub.log.error(format_args!(
                    "JetStream failed to store a msg on stream '{account_name} > {name}': {error}"
                ));
            }
        }
        true
    }
}

impl IngestState {
    /// Creates the state for `store`. Blocks.
    pub fn new(
        account: &JsAccount,
        config: Arc<StreamConfig>,
        store: &mut dyn StreamStore,
    ) -> Self {
        let ctx = &account.ctx;
        let mut ingest = Self {
            limiter: Limiter::of(&config, None),
            rules: Arc::new(Rules::new(ctx, config)),
            ids_held: account.overhead.charge(Kind::Ids),
            subjects_held: account.overhead.charge(Kind::Subjects),
            proposed_held: match store.kind() {
                StorageType::File => account.counts.proposed_to_files.reserve(),
                StorageType::Memory => account.counts.proposed_to_memory.reserve(),
            },
            footprint: ctx.memory.part(),
            rng: ctx.hub.rng(),
            last_id: Vec::new(),
            atomic: atomic::Batches::default(),
            fast: fast::Batches::default(),
            task_deadlines: TaskDeadlines::default(),
            writes: 0,
            unacked: Underway::default(),
            pipeline: None,
            has_maintenance: false,
            is_closed: false,
            found: StoredMessage::default(),
            answer: Vec::new(),
            effects: Effects::default(),
        };
        ingest.recover(store, ctx.now_ns());
        ingest
    }

    /// Whether a publisher is in the middle of a batch.
    pub(super) fn has_open_batch(&self) -> bool {
        !self.atomic.0.is_empty() || !self.fast.0.is_empty()
    }

    /// Stops ingesting and drops open batches.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
        self.atomic = atomic::Batches::default();
        self.fast = fast::Batches::default();
        self.ids_held.set(0);
        self.subjects_held.set(0);
        self.footprint.set(0);
        self.proposed_held.set(0);
    }

    /// Counts the memory for the store's subjects against the account, and what the messages in flight add to
    /// the `stored` bytes.
    pub(super) fn count_held(&mut self, store: &dyn StreamStore, stored: u64) {
        if !self.is_closed {
            self.subjects_held.set(store.subject_memory());
            if let footprint @ 1.. = store.footprint() {
                self.footprint.set(footprint);
            }
            self.proposed_held.set(self.growth_in_flight(stored) as usize);
        }
    }

    fn recover(&mut self, store: &mut dyn StreamStore, now_ns: i64) {
        let window_ns = self.rules.config.duplicate_window.0;
        let is_recent =
            |time_ns: i64| window_ns <= 0 || now_ns.saturating_sub(time_ns) <= window_ns;
        self.last_id.clear();
        if store.load(store.last_seq(), &mut self.found).is_ok() && is_recent(self.found.time_ns) {
            self.last_id.extend_from_slice(message::id(self.found.headers()).unwrap_or_default());
        }
        // Run each task once, in case it became due while the stream was stopped.
        let config = &self.rules.config;
        for (task, is_wanted) in [
            (Task::Expire, config.max_age.0 > 0 || config.allow_msg_ttl),
            (Task::Schedules, config.allow_msg_schedules),
            (Task::Ids, window_ns > 0),
        ] {
            if is_wanted {
                self.task_deadlines.plan(task, now_ns);
            }
        }
    }

    /// The rules of the current configuration.
    fn rules(&mut self, stream: &Stream) -> Arc<Rules> {
        let config = stream.config();
        if !Arc::ptr_eq(&config, &self.rules.config) {
            self.atomic.0.retain(|_, _| config.allow_atomic);
            self.fast.0.retain(|_, _| config.allow_batched);
            self.limiter = Limiter::of(&config, self.limiter.take());
            self.rules = Arc::new(Rules::new(&stream.ctx, config));
            // The new configuration may have other limits.
            self.task_deadlines.plan(Task::Expire, stream.ctx.now_ns());
        }
        self.rules.clone()
    }
}

impl Turn<'_> {
    /// Ingests messages until the turn is spent. Returns how many.
    fn take_arrivals(&mut self, arrivals: &[Arrival<'_>]) -> usize {
        let mut taken = 0;
        for some in arrivals.chunks(TOGETHER) {
            let subjects: SmallVec<[_; TOGETHER]> = some.iter().map(|one| one.subject).collect();
            self.store.look_ahead(&subjects);
            for one in some {
                if self.is_spent {
                    return taken;
                }
                self.take(&Incoming::new(one));
                taken += usize::from(self.waiting != DiskWait::Needed);
            }
        }
        taken
    }

    /// Ingests these messages until the turn is spent. Returns the first one that is left.
    fn ingest_buffered(&mut self, buffered: &Queued, some: Range<usize>) -> usize {
        self.arrived = buffered.arrived;
        for at in some.clone() {
            if self.is_spent {
                return at;
            }
            buffered.get(at).iter().for_each(|message| self.take(message));
            if self.waiting == DiskWait::Needed {
                return at;
            }
        }
        some.end
    }

    /// Counts a message or an entry against the turn's time. Every loop over those calls this, and
    /// ends once the turn [`is_spent`](Turn::is_spent).
    #[inline]
    fn count_step(&mut self, may_be_slow: bool) {
        self.taken += 1;
        if may_be_slow || self.taken.is_multiple_of(TIMED_EVERY) {
            let now = self.stream.ctx.hub.env.clock().now();
            self.is_spent = now.since(self.began) >= SLOW_TURN;
        }
    }

    /// Ingests one message, and acks it if it has a reply subject.
    fn take(&mut self, message: &Incoming<'_>) {
        if self.failed.is_some() || self.waits(message) {
            return;
        }
        if let Some(error) = self.stream.write_error() {
            return self.refuse(message.reply, &errors::stream_store_failed(error));
        }
        let relayed = directives::relayed_reply(message);
        let headers = directives::stored(message.headers, message.reply);
        let message = &Incoming { headers: &headers, ..*message };
        let directives = Directives::read(message.headers);
        if self.waiting == DiskWait::Forbidden && self.waits_for_disk(message, &directives) {
            return (self.waiting, self.is_spent) = (DiskWait::Needed, true);
        }
        self.store.avoid_waits(self.waiting == DiskWait::Forbidden);
        self.count_step(directives.may_be_slow());
        if let Err(error) = self.check_author(message, &directives) {
            return self.refuse(message.reply, &error);
        }
        if let Some(place) = fast::BatchPosition::read(relayed.as_deref().unwrap_or(message.reply))
        {
            return self.take_fast(message, &directives, place);
        }
        if directives::given(directives.batch_id).is_some() {
            return self.take_atomic(message, &directives);
        }
        match self.check(message, &directives, Origin::Client) {
            Ok(_) if !self.charge([*message], message.reply) => {
                self.refuse(message.reply, &errors::STREAM_TOO_MANY_REQUESTS)
            }
            Ok(checked) => match self.put(message, &checked, message.reply) {
                // A replicated stream acks after the commit.
                Ok(_) if self.is_replicated() => self.time_ack(message),
                Ok(seq) => {
                    self.time_ack(message);
                    let value = checked.value.as_deref();
                    self.acknowledge(
                        message.reply,
                        seq,
                        value.map_or(AckFields::Nothing, AckFields::Value),
                    );
                }
                Err(e) => self.store_failed(e),
            },
            Err(Refusal::Duplicate(seq)) => {
                self.acknowledge(message.reply, seq, AckFields::Duplicate)
            }
            Err(refusal) => self.refuse(message.reply, &refusal.into_error()),
        }
    }

    /// Whether storing a message takes more of the disk than a queued write.
    #[inline]
    fn waits_for_disk(&self, message: &Incoming<'_>, directives: &Directives<'_>) -> bool {
        !self.is_replicated()
            && self.rules.config.storage == StorageType::File
            && (directives.may_purge() || self.store_waits(message.len()))
    }

    /// Whether the store needs more than a queued write for `len` bytes.
    #[inline]
    fn store_waits(&self, len: usize) -> bool {
        self.is_disk_behind || self.store.waits_for_disk(len)
    }

    /// Stores a message, or proposes it in a replicated stream. Returns its sequence.
    fn put(
        &mut self,
        message: &Incoming<'_>,
        checked: &Checked<'_>,
        reply: &[u8],
    ) -> Result<u64, StoreError> {
        if !self.is_replicated() {
            return self.apply(checked);
        }
        Ok(self.propose(message, checked, reply, None))
    }

    fn acknowledge(&mut self, reply: &[u8], seq: u64, more: AckFields<'_>) {
        if reply.is_empty() || self.rules.config.no_ack {
            return;
        }
        let mut answer = std::mem::take(&mut self.ingest.answer);
        self.rules.acks.write(seq, more, &mut answer);
        self.answer(reply, &answer);
        self.ingest.answer = answer;
    }

    #[cold]
    fn refuse(&mut self, reply: &[u8], error: &ApiError) {
        self.stream.refusals.count(error, 1, self.now_ns);
        self.answer(reply, &self.rules.acks.refusal(error));
    }

    fn answer(&mut self, reply: &[u8], payload: &[u8]) {
        if reply.is_empty() || self.rules.config.no_ack {
            return;
        }
        let account = &self.account.account;
        let (to, subject) = (reply, reply);
        self.posts.post_unmapped(&Post { account, to, subject, reply: b"", headers: b"", payload });
    }

    /// Where output goes that shows the turn's changes to anybody but their publisher.
    fn once_durable(&mut self) -> &mut Posts {
        self.held.as_mut().unwrap_or(self.posts)
    }

    /// Records a write error; the turn stores nothing more.
    #[cold]
    fn store_failed(&mut self, error: StoreError) {
        self.failed.get_or_insert(error);
    }

    fn batch_limits(&self) -> open::Limits {
        open::Limits::of(&self.stream.ctx.options.load())
    }

    /// Collects the store's effects, and records removed messages for the consumers.
    fn take_effects(&mut self, effects: &mut Effects) {
        self.store.take_effects(effects);
        self.removals.note(effects, self.store);
    }

    /// Writes the new messages to the files, so that they survive the end of this process, and
    /// wakes the consumers that wait for messages. Returns whether a sync is due.
    fn finish(&mut self) -> bool {
        if !self.is_changed {
            return self.wants_sync;
        }
        if self.failed.is_none()
            && !self.defers_flush()
            && let Err(e) = self.store.flush()
        {
            self.store_failed(e);
        }
        let mut effects = std::mem::take(&mut self.ingest.effects);
        self.take_effects(&mut effects);
        self.ingest.effects = effects;
        self.readers.end(self.store, self.removals, self.posts);
        self.wants_sync
    }
}

#[cfg(test)]
pub(in crate::jetstream) mod tests;
