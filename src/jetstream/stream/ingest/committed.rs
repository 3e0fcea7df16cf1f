//! Applies the committed entries of a stream's group. Every replica does so in the same way, so
//! that all have the same messages under the same sequences. Go: `applyStreamEntries`.
//!
//! After a restart, the entries since the last snapshot come again although the store may have
//! them. Applying an entry a second time must therefore change nothing.

use super::answers::AckFields;
use super::check::{Checked, Origin, asked_ttl_s};
use super::counters::Counter;
use super::directives::{Directives, given};
use super::plain::PlainEnd;
use super::timers::Task;
use super::{SLOW_TURN, Turn};
use crate::base::Rng;
use crate::base::limits::LONG_STEP_BYTES;
use crate::base::long_step::{self, BYTES_PER_UNIT};
use crate::broker::Posts;
use crate::jetstream::common::response;
use crate::jetstream::errors;
use crate::jetstream::stream::replica::entries::MESSAGE;
use crate::jetstream::stream::replica::{Body, Delete, Entry, Gap, Message, Purge, Roster};
use crate::jetstream::stream::{Stream, retention};
use crate::model::RetentionPolicy;
use crate::raft::wire::{AppendEntry, EntryKind};
use crate::store::digest::Digest;
use crate::store::stream::{Filter, StoreError, seq_max};
use crate::wire::subject::split_return_path;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// A busy replica writes its first few commits of each period at once, and the others together.
const FLUSH_PERIOD: Duration = Duration::from_millis(200);
const FLUSHES_PER_PERIOD: u32 = 2;
/// It writes earlier once it has so many bytes.
const FLUSH_BYTES: u64 = 64 << 10;

/// The result of applying committed entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    /// All entries are applied.
    All,
    /// All are processed, but a batch is open, so a restart must replay the entries after this
    /// index.
    UpTo(u64),
    /// The next entry follows messages that this replica lacks.
    Missing {
        /// The last missing sequence.
        last_seq: u64,
        /// The index of that entry.
        index: u64,
        /// How many entries before it are applied.
        done: usize,
    },
    /// The next entry is the first new one, and the store has messages that no earlier one has.
    Unlogged {
        /// How many entries are applied.
        done: usize,
    },
    /// Upstream's leader has left it to this replica whether to keep the next message, and the table may
    /// be older than that.
    Undecided {
        /// How many entries are applied.
        done: usize,
    },
    /// The others need a later turn with [`Pace::Patient`].
    Slow {
        /// How many entries are applied.
        done: usize,
    },
    /// The next entry is damaged, or of a kind that only a newer server knows.
    Unreadable,
    /// The store has failed, or is closed.
    Failed,
}

/// How long applying entries may hold the caller's thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// One turn, without purges or a long wait for the stream's lock. The thread may be the one
    /// that reads the route of all groups.
    Brief,
    /// One turn, with at least one entry however long that takes.
    Patient,
    /// All entries in one turn.
    Whole,
}

impl Pace {
    /// Whether an entry may be applied at this pace.
    fn admit(self, is_slow: bool) -> Result<(), ApplyError> {
        if is_slow && self == Self::Brief { Err(ApplyError::Slow) } else { Ok(()) }
    }
}

/// Why a replica cannot apply an entry.
enum ApplyError {
    /// It first has to fetch the messages up to this sequence.
    Missing(u64),
    /// It may take long; see [`Pace::Brief`].
    Slow,
    /// See [`Applied::Undecided`].
    Undecided,
    Unreadable,
}

/// An atomic batch whose last message is not committed yet.
#[derive(Debug, Default)]
pub struct OpenBatch {
    id: Vec<u8>,
    /// Its entries so far.
    entries: Vec<Vec<u8>>,
    /// The log index at which the batch begins.
    since: u64,
    /// The size of its entries.
    bytes: usize,
    /// One of its messages may purge others, or rewind the store.
    may_purge: bool,
}

impl OpenBatch {
    /// Its messages so far.
    pub(super) fn len(&self) -> u64 {
        self.entries.len() as u64
    }
}

/// All replicas must draw the same number for a `random()` transform.
pub(super) fn shared_rng(message: &Message<'_>) -> Rng {
    Rng::from_seed(message.last_seq ^ message.time_ns as u64)
}

impl Stream {
    /// Applies committed entries, except for the first `done` of them.
    pub(in crate::jetstream::stream) fn apply_committed(
        self: &Arc<Self>,
        entries: &[AppendEntry],
        done: usize,
        pace: Pace,
        posts: &mut Posts,
    ) -> Applied {
        let (mut applied, mut refusal) = (Applied::Failed, None);
        let limit = (pace == Pace::Brief).then_some(SLOW_TURN);
        let _occupied = (pace != Pace::Brief).then(|| self.occupy());
        let has_run = self.turn_within(limit, posts, &mut |turn| {
            turn.is_logged = pace == Pace::Brief;
            applied = turn.apply_committed(entries, done, pace);
            let is_other =
                |error: &&StoreError| !matches!(error, StoreError::Closed | StoreError::Io(_));
            refusal = turn.failed.as_ref().filter(is_other).map(StoreError::to_string);
            turn.take_waiting();
        });
        // A member that applies nothing more would keep every later entry in its log.
        if let Some(refusal) = refusal {
            self.stop_after(&std::io::Error::other(refusal));
        }
        if has_run { applied } else { Applied::Slow { done } }
    }

    /// Whether only a part of a commit is applied, so that the state matches no index of the log.
    pub(in crate::jetstream::stream) fn is_amid_commit(&self) -> bool {
        self.lock().ingest.pipeline.as_ref().is_some_and(|pipeline| pipeline.partial.is_some())
    }
}

impl Turn<'_> {
    pub(super) fn apply_committed(
        &mut self,
        entries: &[AppendEntry],
        skipped: usize,
        pace: Pace,
    ) -> Applied {
        let Some(pipeline) = &mut self.ingest.pipeline else { return Applied::Failed };
        pipeline.partial = None;
        // The next leader's entries may arrive before the leader change event, replacing this
        // leader's proposals.
        let term = entries.last().map_or(0, |last| last.header.term);
        pipeline.leading.take_if(|leading| leading.term < term);
        let mut end = std::mem::take(&mut pipeline.plain_end);
        let applied = self.apply_entries(entries, skipped, pace, &mut end);
        self.ingest.pipeline.iter_mut().for_each(|it| it.plain_end = std::mem::take(&mut end));
        applied
    }

    fn apply_entries(
        &mut self,
        entries: &[AppendEntry],
        skipped: usize,
        pace: Pace,
        end: &mut PlainEnd,
    ) -> Applied {
        let mut expects_plain = None;
        let items = entries.iter().flat_map(|entry| {
            entry.entries().map(|item| ((entry.header.term, entry.index()), item))
        });
        let early_end = self.stream.ctx.hub.env.buggify("commit in parts").then_some(skipped + 1);
        for (done, ((term, index), item)) in items.enumerate().skip(skipped) {
            if (self.is_spent || early_end == Some(done)) && pace != Pace::Whole {
                return self.leave_rest(entries, done);
            }
            let Some(pipeline) = &mut self.ingest.pipeline else { return Applied::Failed };
            pipeline.roster.enter_term(term);
            if pipeline.final_state.as_ref().is_some_and(|end| end.term < term) {
                // Removing its file takes a sync.
                if pace == Pace::Brief {
                    return self.leave_rest(entries, done);
                }
                pipeline.final_state = None;
                self.stream.remove_final_state_file();
            }
            if pace == Pace::Brief && self.store_waits(item.data.len()) {
                return self.leave_rest(entries, done);
            }
            self.store.avoid_waits(pace == Pace::Brief);
            let is_plain = item.kind == EntryKind::Normal
                && item.data.first() == Some(&MESSAGE)
                && *expects_plain.get_or_insert_with(|| self.expects_plain(end))
                && self.apply_plain(item.data, end);
            expects_plain = expects_plain.filter(|_| is_plain);
            if item.kind != EntryKind::Normal {
                self.reject_open();
            } else if !is_plain
                && let Err(obstacle) = self.apply_entry((term, index), item.data, pace)
            {
                return match obstacle {
                    ApplyError::Missing(last_seq) => Applied::Missing { last_seq, index, done },
                    ApplyError::Slow => self.leave_rest(entries, done),
                    ApplyError::Undecided => {
                        self.leave_rest(entries, done);
                        Applied::Undecided { done }
                    }
                    ApplyError::Unreadable => Applied::Unreadable,
                };
            }
            if self.failed.is_some() {
                return Applied::Failed;
            }
        }
        self.open_batch().map_or(Applied::All, |open| Applied::UpTo(open.since - 1))
    }

    /// Whether the turn's changes stay in the store's buffer for now; see [`FLUSH_PERIOD`].
    pub(super) fn defers_flush(&mut self) -> bool {
        let Some(pipeline) = self.ingest.pipeline.as_mut().filter(|_| self.is_logged) else {
            return false;
        };
        let (since, count) = &mut pipeline.flushes;
        if self.began.since(*since) >= FLUSH_PERIOD {
            (*since, *count) = (self.began, 0);
        }
        *count = count.saturating_add(1);
        if *count <= FLUSHES_PER_PERIOD || !self.store.defer_flush(FLUSH_BYTES) {
            return false;
        }
        self.plan(Task::Flush, self.now_ns.saturating_add(FLUSH_PERIOD.as_nanos() as i64));
        true
    }

    /// Ends the turn after the first `done` of the entries.
    fn leave_rest(&mut self, entries: &[AppendEntry], done: usize) -> Applied {
        if let Some(pipeline) = self.ingest.pipeline.as_mut().filter(|_| done > 0) {
            pipeline.partial = entries.first().map(|first| (first.index(), done));
        }
        Applied::Slow { done }
    }

    fn apply_entry(
        &mut self,
        (term, index): (u64, u64),
        data: &[u8],
        pace: Pace,
    ) -> Result<(), ApplyError> {
        let entry = Entry::decode(data);
        if !matches!(entry, Some(Entry::Batched(..))) {
            self.reject_open();
        }
        let mut may_be_slow = true;
        match entry {
            Some(Entry::Message(body)) => match body.message(&mut Vec::new()) {
                Some(tick) if tick.subject.is_empty() && tick.stamp.is_some() => {
                    pace.admit(self.changes_limits(&tick) || tick.digest_token().is_some())?;
                    self.apply_tick(&tick, term);
                }
                // Upstream leaders send a source's flow control replies through the log.
                Some(message) if message.subject.is_empty() && !message.is_skipped() => {}
                Some(message) => {
                    let directives = Directives::read(message.headers);
                    pace.admit(directives.may_purge() || self.changes_limits(&message))?;
                    pace.admit(self.may_rewind(&message))?;
                    self.require(self.seq_before(&message))?;
                    self.require_table(index, &message, pace)?;
                    self.apply_message(&message, &directives, None);
                    may_be_slow = directives.may_be_slow() || body.is_packed();
                }
                None => return Err(self.unknown_entry(data)),
            },
            Some(Entry::Batched(id, seq, ends, body)) => {
                self.stage_batched(index, data, (id, seq, ends), body, pace)?;
                if ends {
                    self.apply_batch();
                }
                may_be_slow = ends;
            }
            Some(Entry::Purge(purge)) => {
                pace.admit(true)?;
                self.apply_purge(&purge);
            }
            Some(Entry::Delete(delete)) => {
                // Erasing rewrites a part of a file.
                pace.admit(!delete.no_erase)?;
                self.apply_delete(&delete);
                may_be_slow = !delete.no_erase;
                if let Some(group) = self.stream.group().filter(|_| !delete.no_erase) {
                    group.erase_entries(index);
                }
            }
            Some(Entry::Gap(gap)) => self.apply_gap(gap)?,
            None => return Err(self.unknown_entry(data)),
        }
        self.count_step(may_be_slow);
        Ok(())
    }

    fn require(&self, seq: u64) -> Result<(), ApplyError> {
        if seq > self.store.last_seq() { Err(ApplyError::Missing(seq)) } else { Ok(()) }
    }

    /// Checks that the table can decide on a message of the entry `index`, if its leader has not.
    fn require_table(
        &self,
        index: u64,
        message: &Message<'_>,
        pace: Pace,
    ) -> Result<(), ApplyError> {
        let waits = message.wanted.is_none()
            && self.rules.config.retention == RetentionPolicy::Interest
            && pace != Pace::Whole
            && self.seq_before(message) >= self.store.last_seq()
            && self.stream.replica().is_some_and(|replica| replica.must_update_table(index));
        if waits { Err(ApplyError::Undecided) } else { Ok(()) }
    }

    /// The sequence that a message follows.
    pub(super) fn seq_before(&self, message: &Message<'_>) -> u64 {
        self.without_refused(message.last_seq)
    }

    /// The stream's sequence for one of the log, which also counts refused messages.
    fn without_refused(&self, seq: u64) -> u64 {
        seq.saturating_sub(self.ingest.pipeline.as_ref().map_or(0, |pipeline| pipeline.refused))
    }

    /// The log's position as a stream sequence, if the store is ahead of it (during replay).
    fn replayed_seq(&self) -> Option<u64> {
        self.ingest.pipeline.as_ref()?.position.filter(|seq| *seq < self.store.last_seq())
    }

    /// Advances the log's position to this stream sequence.
    fn reached(&mut self, seq: u64) {
        if let Some(pipeline) = &mut self.ingest.pipeline {
            pipeline.position = pipeline.position.max(Some(seq));
        }
    }

    #[cold]
    fn unknown_entry(&self, data: &[u8]) -> ApplyError {
        let (name, op) = (&self.stream.name, data.first().copied());
        self.stream.ctx.hub.log.error(format_args!(
            "JetStream cluster could not decode an entry of stream {name}: {op:?}"
        ));
        ApplyError::Unreadable
    }

    /// Discards an unfinished batch; its messages consume no sequences.
    fn reject_open(&mut self) {
        let Some(pipeline) = &mut self.ingest.pipeline else { return };
        if let Some(open) = pipeline.open.take() {
            pipeline.refused += open.entries.len() as u64;
        }
    }

    /// Keeps a message of an atomic batch until the last one is committed.
    fn stage_batched(
        &mut self,
        index: u64,
        data: &[u8],
        (id, seq, ends): (&[u8], u64, bool),
        body: Body<'_>,
        pace: Pace,
    ) -> Result<(), ApplyError> {
        let mut buffer = Vec::new();
        let message = body.message(&mut buffer).ok_or_else(|| self.unknown_entry(data))?;
        let before = message.last_seq;
        let may_purge = Directives::read(message.headers).may_purge()
            || self.changes_limits(&message)
            || self.may_rewind(&message);
        let is_next = |open: &&mut OpenBatch| open.id == id && open.entries.len() as u64 + 1 == seq;
        self.require_table(index, &message, pace)?;
        let is_slow = |open: &mut OpenBatch| open.may_purge || open.bytes >= LONG_STEP_BYTES;
        pace.admit(ends && (may_purge || self.open_batch().is_some_and(is_slow)))?;
        if let Some(open) = self.open_batch().filter(is_next) {
            open.entries.push(data.to_vec());
            open.bytes += data.len();
            open.may_purge |= may_purge;
            return Ok(());
        }
        self.reject_open();
        let before = self.without_refused(before);
        self.require(before)?;
        let Some(pipeline) = &mut self.ingest.pipeline else { return Ok(()) };
        if seq == 1 {
            let (id, entries, bytes) = (id.to_vec(), vec![data.to_vec()], data.len());
            pipeline.open = Some(OpenBatch { id, entries, since: index, bytes, may_purge });
        } else if before == self.store.last_seq() {
            // The batch has a gap. (With a lower `before`, it merely began before the snapshot.)
            pipeline.refused += 1;
        }
        Ok(())
    }

    fn apply_batch(&mut self) {
        let Some(open) = self.ingest.pipeline.as_mut().and_then(|it| it.open.take()) else {
            return;
        };
        let (mut buffer, count) = (Vec::new(), open.entries.len() as u64);
        let id = String::from_utf8_lossy(&open.id);
        for entry in &open.entries {
            long_step::count(1 + entry.len() / BYTES_PER_UNIT);
            if let Some(Entry::Batched(_, seq, _, body)) = Entry::decode(entry)
                && let Some(message) = body.message(&mut buffer)
            {
                self.apply_message(
                    &message,
                    &Directives::read(message.headers),
                    (seq == count).then_some(AckFields::Batch(&id, count)),
                );
            }
        }
    }

    fn open_batch(&mut self) -> Option<&mut OpenBatch> {
        self.ingest.pipeline.as_mut()?.open.as_mut()
    }

    /// Stores a message unless the store has it. `batch` is set if the message ends a batch.
    fn apply_message(
        &mut self,
        message: &Message<'_>,
        directives: &Directives<'_>,
        batch: Option<AckFields<'_>>,
    ) {
        let seq = self.seq_before(message).saturating_add(1);
        let applied = self.drop_diverged(seq, message).and_then(|()| match seq {
            seq if seq <= self.store.last_seq() => self.drop_unwanted(seq, message),
            seq if message.is_skipped() => self.skip_through(seq, None),
            _ => self.apply_next(message, directives, batch),
        });
        match applied {
            Ok(()) => {}
            // All replicas are out of sequences alike, so this is no reason to stop the group.
            Err(StoreError::SequenceMismatch)
                if self.store.last_seq() >= seq_max(self.store.kind()) => {}
            Err(e) => return self.store_failed(e),
        }
        self.passed(seq.min(self.store.last_seq()), message);
    }

    /// Removes a message that the store has although nobody wanted it. One with an id is written and then
    /// removed, and a crash can come in between.
    fn drop_unwanted(&mut self, seq: u64, message: &Message<'_>) -> Result<(), StoreError> {
        let is_removed = self.pending_final_state().is_some_and(|end| end.has_removed(seq));
        let found = &mut self.ingest.found;
        if (message.wanted == Some(false) || is_removed)
            && self.store.load(seq, found).is_ok()
            && found.time_ns == message.time_ns
        {
            self.is_changed = true;
            self.store.remove(seq)?;
        }
        Ok(())
    }

    /// Notes that the log has reached this stream sequence with a message, which is in flight no more.
    pub(super) fn passed(&mut self, seq: u64, message: &Message<'_>) {
        self.reached(seq);
        if let Some(leading) = self.ingest.pipeline.as_mut().and_then(|it| it.leading.as_mut()) {
            leading.stored(message.last_seq, self.held.as_mut().unwrap_or(self.posts));
        }
    }

    /// Whether the store has this message's sequence, but not from the log. If the log has passed that
    /// sequence, it was purged or the entry is a repeat.
    fn may_rewind(&self, message: &Message<'_>) -> bool {
        let seq = self.seq_before(message).saturating_add(1);
        let position = self.ingest.pipeline.as_ref().and_then(|pipeline| pipeline.position);
        seq <= self.store.last_seq() && !message.is_skipped() && position < Some(seq)
    }

    /// Rewinds a store that has another message under this sequence. After a power cut, a store may
    /// hold messages that all logs have lost, and the next leader uses their sequences again.
    fn drop_diverged(&mut self, seq: u64, message: &Message<'_>) -> Result<(), StoreError> {
        if !self.may_rewind(message) {
            return Ok(());
        }
        let found = &mut self.ingest.found;
        let is_known = match self.store.load(seq, found) {
            // A wrong length in the record, which its hash leaves out, changes the payload.
            Ok(()) => found.time_ns == message.time_ns && found.payload() == message.payload,
            // A message that was removed leaves nothing to compare.
            Err(_) => !self.stream.is_reusing(seq),
        };
        if is_known {
            return Ok(());
        }
        let (account_name, name) = (&self.account.account.name, &self.stream.name);
        self.stream.ctx.hub.log.warn(format_args!(
            "Stream '{account_name} > {name}' differs from its group's log from sequence {seq} on, and follows the log"
        ));
        self.rewind(seq - 1)
    }

    fn apply_next(
        &mut self,
        message: &Message<'_>,
        directives: &Directives<'_>,
        batch: Option<AckFields<'_>>,
    ) -> Result<(), StoreError> {
        let config = &self.rules.config;
        if let Some(expected) = given(directives.expected_last_id)
            && expected != self.ingest.last_id
            && !message.checked
        {
            if let Some(pipeline) = &mut self.ingest.pipeline {
                pipeline.refused += 1;
            }
            let last = String::from_utf8_lossy(&self.ingest.last_id).into_owned();
            if self.sends_acks() {
                self.refuse(message.reply, &errors::stream_wrong_last_msg_id(last));
            }
            return Ok(());
        }
        self.follow_limits(message);
        let subject = self.stored_subject(message);
        let mut checked = Checked::new(subject, message.headers, message.payload, directives);
        checked.time_ns = Some(message.time_ns);
        checked.ttl_s = asked_ttl_s(directives).unwrap_or(0);
        checked.rollup = self.check_rollup(given(directives.rollup), Origin::Other).ok().flatten();
        if config.allow_msg_counter {
            let counter = Counter::read(&checked.headers, &checked.payload);
            checked.value = counter.map(|counter| counter.total.to_string());
        }
        checked.allows_rollup = message.stamp.map(|stamp| stamp.allows_rollup);
        if message.stamp.is_none()
            && let Err(e) = self.settle_ttl(directives, &mut checked)
        {
            let name = &self.stream.name;
            self.stream.ctx.hub.log.debug(format_args!("Stream {name}: {e}"));
        }
        let wanted = message.wanted.unwrap_or_else(|| {
            retention::is_wanted_by_follower(
                self.stream,
                self.readers,
                &checked.subject,
                self.store.last_seq() + 1,
            )
        });
        let next = self.store.last_seq() + 1;
        let is_removed = self.pending_final_state().is_some_and(|end| end.has_removed(next));
        let seq = self.apply_if(wanted && !is_removed, &checked)?;
        // A fast batch sends its own acks.
        let is_fast = self.note_fast(message.reply, seq, message.time_ns);
        if self.sends_acks() {
            let more = batch.or(checked.value.as_deref().map(AckFields::Value));
            self.acknowledge(
                if is_fast { b"" } else { message.reply },
                seq,
                more.unwrap_or(AckFields::Nothing),
            );
            if message.wanted == Some(true) {
                self.remove_if_unwanted(&checked.subject, seq);
            }
        }
        Ok(())
    }

    /// As the leader, removes a message whose last interested consumer was deleted while it was in flight.
    pub(super) fn remove_if_unwanted(&mut self, subject: &[u8], seq: u64) {
        if self.rules.config.retention == RetentionPolicy::Interest
            && !retention::is_still_wanted(self.stream, self.readers, subject, seq)
        {
            self.propose_removal(seq);
        }
    }

    /// The subject under which a committed message is stored.
    fn stored_subject<'a>(&self, message: &Message<'a>) -> Cow<'a, [u8]> {
        match message.stamp {
            Some(stamp) if stamp.subject.is_empty() => Cow::Borrowed(message.subject),
            Some(stamp) => Cow::Borrowed(stamp.subject),
            None => self.rules.subject(message.subject, &mut shared_rng(message)),
        }
    }

    fn apply_tick(&mut self, tick: &Message<'_>, term: u64) {
        if let Some(pipeline) = &mut self.ingest.pipeline {
            pipeline.roster.state(tick.stamp.and_then(|it| Roster::decode(it.subject)), term);
            pipeline.position.get_or_insert(tick.last_seq);
        }
        // A store that is ahead has later limits. What has expired comes back at a start, though.
        if self.replayed_seq().is_none() {
            self.follow_limits(tick);
        }
        self.expire(tick.time_ns);
        let Some(replica) = self.stream.replica() else { return };
        if self.leading().is_some_and(|leading| std::mem::take(&mut leading.is_tick_awaited)) {
            replica.respond_to_updates(self.stream);
        }
        // Until it reaches the final state of a catch-up, the store lacks messages that it had at this tick.
        if let Some(token) = tick.digest_token().filter(|_| self.failed.is_none())
            && self.pending_final_state().is_none()
            && let Some((digest, node)) = Digest::of(self.store).zip(replica.node())
            && let Some((to, report)) =
                replica.report(self.stream, token, (digest, self.sends_acks()))
        {
            node.post(self.posts, &to, b"", &report);
        }
    }

    fn apply_gap(&mut self, gap: Gap) -> Result<(), ApplyError> {
        let before = gap.first.saturating_sub(1);
        self.require(before)?;
        let last = before.saturating_add(gap.num);
        match self.skip_through(last, None) {
            Ok(()) => self.reached(last),
            Err(e) => self.store_failed(e),
        }
        Ok(())
    }

    fn apply_purge(&mut self, purge: &Purge) {
        self.is_changed = true;
        // A log that begins with a purge has told no position yet.
        if let Some(pipeline) = &mut self.ingest.pipeline {
            pipeline.position.get_or_insert(purge.last_seq);
        }
        let mut request = purge.request.clone().unwrap_or_default();
        // Keep messages stored after the leader accepted the request.
        if request.seq == 0 && request.keep == 0 {
            request.seq = purge.last_seq.saturating_add(1);
        }
        let filter = Filter::of(request.filter.as_bytes());
        // A purge of all subjects may skip sequences, unless the store has none that high.
        if matches!(filter, Filter::All) && (2..=seq_max(self.store.kind())).contains(&request.seq)
        {
            self.reached(request.seq - 1);
        }
        // A replayed purge must not see the messages that came after it.
        if let Some(last) = self.replayed_seq() {
            request.seq = request.seq.min(last + 1);
            if request.seq <= 1 {
                return;
            }
        }
        let purged = self.store.purge_ex(filter, request.seq, request.keep);
        let first_seq = self.store.fast_state().first_seq;
        self.readers
            .all()
            .for_each(|consumer| consumer.clone().stream_purged(first_seq, self.posts));
        let skipped = self.store.last_seq().saturating_sub(self.last_seq());
        if let Some(leading) = self.leading() {
            leading.last_seq += skipped;
        }
        if !self.sends_acks() || !is_inbox(&purge.reply) {
            return;
        }
        let answer = match purged {
            Ok(purged) => Ok(format!("{{\"success\":true,\"purged\":{purged}}}").into_bytes()),
            Err(e) => Err(errors::stream_general_error(e)),
        };
        let asked =
            response::DeferredResponse::new(&purge.subject, &purge.reply, purge.client.as_ref());
        asked.post(self.account, "stream_purge", answer, self.once_durable());
    }

    fn apply_delete(&mut self, delete: &Delete) {
        self.is_changed = true;
        let seq = delete.seq;
        let removed = match seq {
            _ if seq < self.store.fast_state().first_seq.max(1) => {
                self.stream.out_of_range(StoreError::NotFound)
            }
            _ if seq > self.replayed_seq().unwrap_or(self.store.last_seq()) => {
                self.stream.out_of_range(StoreError::Eof)
            }
            _ if delete.no_erase => self.store.remove(seq),
            _ => self.store.erase(seq),
        };
        if !delete.no_erase && matches!(removed, Ok(true)) && self.stream.note_erased(seq) {
            let ctx = self.stream.ctx.clone();
            // Backups try again, and report an error that lasts.
            self.stream.spawn_blocking(move || _ = ctx.erasures.save(&ctx));
        }
        if !self.sends_acks() || !is_inbox(&delete.reply) {
            return;
        }
        let answer = match removed {
            Ok(true) => response::success(),
            Ok(false) => Err(errors::sequence_not_found(seq)),
            Err(e) => Err(errors::stream_msg_delete_failed(e)),
        };
        let asked =
            response::DeferredResponse::new(&delete.subject, &delete.reply, delete.client.as_ref());
        asked.post(self.account, "stream_msg_delete", answer, self.once_durable());
    }
}

/// Whether an entry's reply subject may get an answer. The answer goes to the system account, and
/// with `cluster_traffic: owner` a tenant's leaf node may have written the entry.
fn is_inbox(reply: &str) -> bool {
    let reply = split_return_path(reply.as_bytes()).map_or(reply.as_bytes(), |(_, rest)| rest);
    reply.starts_with(b"_R_.") || reply.starts_with(b"_INBOX.")
}
