//! Interest and work queue retention: removes a message once its consumers have acked it.
//!
//! With interest retention, a message is removed when every matching consumer has acked it, and is
//! not stored at all if no consumer matches. In a work queue, the one matching consumer's ack
//! removes it.

use super::readers::Readers;
use super::replica::{Purge, Replica};
use super::{State, Stream, StreamConsumer};
use crate::base::disk::DiskUse;
use crate::base::long_step;
use crate::broker::{Posts, Work, service};
use crate::jetstream::common::policy::Policy;
use crate::jetstream::plan::consumer_config::filters_or_all;
use crate::model::{ConsumerConfig, DeliverPolicy, RetentionPolicy, StorageType};
use crate::store::stream::{Effects, Filter, StoredMessage};
use crate::wire::subject;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

/// The most messages processed per hold of the stream's lock.
const BATCH_MAX: usize = 256;
/// After this many units of [`long_step`], a search in a cluster goes on in the background. Its caller
/// may be applying the meta group's entries, for which all accounts wait.
const FOREGROUND_UNITS: u64 = 256 * 1024;
/// With more filters, reading all messages once is quicker than a search for each.
const SEARCHES_MAX: usize = 16;
/// In the folder of a stream whose last consumer is being deleted.
const EMPTYING: &str = "emptying.idx";

/// Whether the retention policy would keep a new message on this subject.
pub fn is_wanted(stream: &Stream, readers: &Readers, subject: &[u8]) -> bool {
    has_interest(stream, readers, subject, || uninformed_replica(stream).is_some())
}

/// As [`is_wanted`], for a committed message on which an upstream leader has not decided.
pub fn is_wanted_by_follower(stream: &Stream, readers: &Readers, subject: &[u8], seq: u64) -> bool {
    let keeps_all = || !has_size_limit(stream) && defers_from(stream, seq);
    has_interest(stream, readers, subject, keeps_all)
}

/// Whether an unwanted message can displace a wanted one.
pub fn has_size_limit(stream: &Stream) -> bool {
    let config = stream.config();
    config.max_msgs > 0 || config.max_bytes > 0
}

/// As [`is_wanted`], for a message that the leader has just stored at `seq`.
pub fn is_still_wanted(stream: &Stream, readers: &Readers, subject: &[u8], seq: u64) -> bool {
    has_interest(stream, readers, subject, || defers_from(stream, seq))
}

/// `is_table_old` is asked before the table, which may catch up in between.
fn has_interest(
    stream: &Stream,
    readers: &Readers,
    subject: &[u8],
    is_table_old: impl FnOnce() -> bool,
) -> bool {
    !drops_unwanted(stream)
        || readers.has_interest(subject)
        || is_table_old()
        || stream.replica().is_some_and(|replica| replica.has_consumer_for(subject))
}

/// The replica of an interest stream, if it may not know all consumers.
fn uninformed_replica(stream: &Stream) -> Option<Arc<Replica>> {
    stream.replica().filter(|replica| drops_unwanted(stream) && replica.may_miss_consumers())
}

/// Keeps the messages from `seq` on while consumers may be unknown. Returns whether it did.
fn defers_from(stream: &Stream, seq: u64) -> bool {
    uninformed_replica(stream).inspect(|replica| replica.sweep_from(seq)).is_some()
}

/// Puts removals off while the cluster may have consumers that are not open here yet, since
/// those may need the messages. Returns whether it did.
fn awaits_consumers(stream: &Stream) -> bool {
    let lacks = |replica: &Arc<Replica>| lacks_consumers(stream, replica);
    // A table that may be stale gets a sweep of its own once it is current.
    uninformed_replica(stream).is_some()
        || stream.replica().filter(lacks).inspect(Replica::enforce_retention_soon).is_some()
}

/// Whether the table has consumers that are not open here.
pub(super) fn lacks_consumers(stream: &Stream, replica: &Replica) -> bool {
    replica.consumer_count() > Some(stream.num_consumers() as u64)
}

/// Whether this server removes messages without waiting for an entry of another one.
fn decides(stream: &Stream) -> bool {
    stream.leads()
        || drops_unwanted(stream) && stream.replica().is_some_and(|it| it.goes_by_own_view())
}

/// Whether messages without an interested consumer are dropped: with interest retention, if all
/// consumers could be opened.
pub(super) fn drops_unwanted(stream: &Stream) -> bool {
    stream.config().retention == RetentionPolicy::Interest
        && !stream.keeps_all.load(Ordering::Relaxed)
}

/// Finds out which messages no consumer needs.
struct InterestCheck<'a> {
    stream: &'a Stream,
    /// The id of a consumer that is known to be done with them.
    done: Option<u64>,
    /// In a sweep, the replica that tells which consumers are [newcomers](Replica::is_newcomer).
    admitted_by: Option<Arc<Replica>>,
    /// The consumer that was last found to need one. It is asked first.
    holder: Option<Arc<dyn StreamConsumer>>,
}

impl<'a> InterestCheck<'a> {
    fn new(stream: &'a Stream) -> Self {
        Self { stream, done: None, admitted_by: None, holder: None }
    }

    /// The sequences among `messages` that no consumer needs.
    fn unneeded(&mut self, messages: &[(u64, Vec<u8>)]) -> Vec<u64> {
        let unneeded = messages.iter().filter(|(seq, subject)| !self.is_needed(*seq, subject));
        unneeded.map(|(seq, _)| *seq).collect()
    }

    fn is_needed(&mut self, seq: u64, subject: &[u8]) -> bool {
        long_step::count(1);
        if self.holder.as_ref().is_some_and(|holder| holder.needs(seq, subject)) {
            return true;
        }
        let mut search = self.stream.lock().readers.by_filter.search(subject);
        let mut has_consumer = false;
        while !search.is_over() {
            // Consumers cannot be asked under the stream's lock.
            let next: Vec<_> = {
                let state = self.stream.lock();
                let entries = state.readers.by_filter.step(&mut search, subject);
                has_consumer |= !entries.is_empty();
                let others = entries.into_iter().filter(|entry| Some(entry.id) != self.done);
                others.filter_map(|entry| Some((entry, state.readers.get(entry.id)?))).collect()
            };
            long_step::count(next.len());
            let holds = |consumer: &dyn StreamConsumer| {
                consumer.needs(seq, subject)
                    && !self.admitted_by.as_ref().is_some_and(|it| it.is_newcomer(consumer, seq))
            };
            if let Some((entry, holder)) = next.into_iter().find(|(_, it)| holds(&**it)) {
                self.stream.lock().readers.by_filter.found(entry);
                self.holder = Some(holder);
                return true;
            }
        }
        // In a work queue, messages without a consumer wait for one.
        !has_consumer && self.stream.config().retention == RetentionPolicy::WorkQueue
    }

    /// Whether all messages of `filter` from `seq` on are known to be needed.
    fn are_all_needed(&self, filter: &[u8], seq: u64) -> bool {
        self.holder.as_ref().is_some_and(|holder| {
            let config = holder.config();
            holder.in_progress().end <= seq
                && filters_or_all(&config).any(|own| subject::strict_subset_match(filter, own))
        })
    }
}

/// Messages that a consumer is done with.
#[derive(Debug)]
pub struct Done {
    stream: Weak<Stream>,
    /// The consumer's id. The messages go even if it is deleted meanwhile.
    consumer: u64,
    seqs: Vec<u64>,
}

impl Done {
    /// Messages that `consumer` is done with.
    pub fn new<C: StreamConsumer>(stream: &Arc<Stream>, consumer: &Arc<C>, seqs: Vec<u64>) -> Self {
        Self { stream: Arc::downgrade(stream), consumer: consumer.id(), seqs }
    }
}

impl Work for Done {
    fn disk_use(&self) -> DiskUse {
        self.stream.upgrade().map_or(DiskUse::Never, |stream| stream.disk_use())
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        let Some(stream) = self.stream.upgrade() else { return };
        let by_interest = stream.config().retention == RetentionPolicy::Interest;
        if by_interest && (!drops_unwanted(&stream) || awaits_consumers(&stream)) {
            return;
        }
        let mut gone = self.seqs.clone();
        if by_interest && stream.lock().readers.has_other_than(self.consumer) {
            // Another replica may deliver a message before this one has stored it.
            if self.seqs.iter().max() > Some(&stream.state().last_seq) {
                stream.replica().inspect(Replica::enforce_retention_soon);
            }
            gone.clear();
            let mut check =
                InterestCheck { done: Some(self.consumer), ..InterestCheck::new(&stream) };
            for seqs in self.seqs.chunks(BATCH_MAX) {
                let messages = stream.lock().subjects(seqs);
                gone.extend(check.unneeded(&messages));
            }
        }
        stream.remove_done(&gone, posts);
    }
}

/// Removes the messages that no consumer needs any more. That is necessary after a consumer was
/// removed or changed its filters, and when a stream is opened, since removals may not have been on
/// disk. Blocks. Not to be called from within a delivery.
pub fn enforce(stream: &Arc<Stream>) {
    enforce_within(stream, FOREGROUND_UNITS);
}

/// As [`enforce`], on one of the account's threads.
pub fn enforce_in_background(stream: &Arc<Stream>) {
    enforce_within(stream, u64::MAX);
}

fn enforce_within(stream: &Arc<Stream>, mut budget: u64) {
    let retention = stream.config().retention;
    let is_queue = retention == RetentionPolicy::WorkQueue;
    if !is_queue && !drops_unwanted(stream) || !decides(stream) || awaits_consumers(stream) {
        return;
    }
    // Only a search without a budget is sure to reach the end.
    let sweep = stream.replica().filter(|_| budget == u64::MAX).and_then(|it| it.begin_due_sweep());
    let has_lost_consumers =
        Policy::of(&stream.name).outlives_consumers && !stream.ctx.is_clustered();
    if stream.num_consumers() > 0 || has_lost_consumers {
        remove_unneeded(stream, b">", 1, &mut budget);
    } else if let Some(sweep) = &sweep {
        remove_unneeded(stream, b">", sweep.from, &mut budget);
    }
}

/// Removes the unneeded messages of `filter` from `next` on. It stops at the backlog of a consumer.
fn remove_unneeded(stream: &Arc<Stream>, filter: &[u8], mut next: u64, budget: &mut u64) {
    let (admitted_by, last_seq) = (stream.replica(), stream.state().last_seq);
    let mut check = InterestCheck { admitted_by, ..InterestCheck::new(stream) };
    while next <= last_seq && !check.are_all_needed(filter, next) {
        if *budget == 0
            && let Some(replica) = stream.replica()
        {
            return replica.sweep_soon_from(next);
        }
        let ((last, gone), units) = long_step::measure(|| {
            let messages = stream.lock().subjects_from(Filter::of(filter), next);
            (messages.last().map(|(seq, _)| *seq), check.unneeded(&messages))
        });
        *budget = budget.saturating_sub(units);
        let Some(last) = last else { return };
        next = last + 1;
        if !gone.is_empty() {
            service::publish(&stream.ctx.hub, stream.endpoint(), |posts| {
                stream.remove_done(&gone, posts);
            });
        }
    }
}

/// Whether no consumer on this server needs the stream's first message.
pub(super) fn is_first_unneeded(stream: &Stream) -> bool {
    let first_seq = stream.state().first_seq;
    let first = stream.lock().subjects(&[first_seq]);
    !InterestCheck::new(stream).unneeded(&first).is_empty()
}

/// Removes the messages that only a deleted consumer with this configuration needed. It needed none
/// before `from`. Blocks.
pub fn consumer_removed(stream: &Arc<Stream>, config: &ConsumerConfig, from: u64) {
    // A consumer that skips messages has held some below its floor.
    let skips = config.opt_start_seq > 0 || config.deliver_policy == DeliverPolicy::LastPerSubject;
    let from = if skips { 1 } else { from };
    if !drops_unwanted(stream) {
        return;
    }
    let searches: Vec<&[u8]> = match filters_or_all(config).count() > SEARCHES_MAX {
        true => vec![b">"],
        false => filters_or_all(config).collect(),
    };
    if !decides(stream) || awaits_consumers(stream) {
        stream.replica().inspect(|replica| replica.sweep_from(1));
    } else if stream.num_consumers() > 0 || !stream.leads() {
        let mut budget = FOREGROUND_UNITS;
        searches.iter().for_each(|filter| remove_unneeded(stream, filter, from, &mut budget));
    } else if stream.is_replicated() {
        let (last_seq, name) = (stream.state().last_seq, stream.name.clone());
        stream.propose(&Purge { stream: name, last_seq, ..Purge::default() }.encode());
    } else {
        purge(stream);
    }
    if let Some(replica) = stream.replica().filter(|_| stream.num_consumers() == 0) {
        replica.note_consumers(stream);
    }
}

fn purge(stream: &Stream) {
    let mut state = stream.lock();
    let store = state.store.get_mut();
    if let Err(e) = store.purge().and_then(|_| store.flush()) {
        stream.ctx.hub.log.error(format_args!("Stream {} is not emptied: {e}", stream.name));
    }
}

/// The path of [`EMPTYING`], if a stream could have that file.
fn emptying_mark(stream: &Stream) -> Option<PathBuf> {
    let is_kept = stream.config().storage == StorageType::File && !stream.is_replicated();
    Some(stream.dir().filter(|_| is_kept && drops_unwanted(stream))?.join(EMPTYING))
}

/// Runs `delete` for a consumer that is detached. If that was the last one, the stream's folder says so
/// meanwhile: a start cannot tell its backlog from messages that were restored without a consumer. Blocks.
pub(super) fn while_deleting<T>(stream: &Stream, delete: impl FnOnce() -> T) -> T {
    let empties = stream.num_consumers() == 0 && stream.state().messages > 0;
    let (fs, mark) = (stream.ctx.hub.env.fs(), emptying_mark(stream).filter(|_| empties));
    // Without the mark, a kill leaves more messages than it has to.
    let mark = mark.filter(|mark| fs.write(mark, b"", 0o600).is_ok());
    let deleted = delete();
    mark.inspect(|mark| _ = fs.remove_file(mark));
    deleted
}

/// Ends a deletion that a kill has interrupted, in a stream that has opened its consumers. Blocks.
pub(super) fn finish_deleting(stream: &Stream) {
    let fs = stream.ctx.hub.env.fs();
    if let Some(mark) = emptying_mark(stream).filter(|mark| fs.metadata(mark).is_ok()) {
        if stream.num_consumers() == 0 {
            purge(stream);
        }
        _ = fs.remove_file(&mark);
    }
}

/// Clears removed messages from the consumers' pending lists. Must not be called during a delivery.
pub fn messages_removed(stream: &Stream) {
    service::publish(&stream.ctx.hub, stream.endpoint(), |posts| {
        stream.lock().readers.wake_all(posts)
    });
}

impl State {
    /// The subjects of those `seqs` that are still stored.
    fn subjects(&mut self, seqs: &[u64]) -> Vec<(u64, Vec<u8>)> {
        let store = self.store.get_mut();
        let subject = |seq: &u64| Some((*seq, store.subject_for_seq(*seq).ok()?));
        seqs.iter().filter_map(subject).collect()
    }

    /// The sequences and subjects of up to [`BATCH_MAX`] matching messages, from `next` on.
    fn subjects_from(&mut self, filter: Filter<'_>, mut next: u64) -> Vec<(u64, Vec<u8>)> {
        let (store, mut message) = (self.store.get_mut(), StoredMessage::default());
        let mut found = Vec::new();
        while found.len() < BATCH_MAX && store.load_next(filter, next, &mut message).is_ok() {
            next = message.seq + 1;
            found.push((message.seq, message.subject().to_vec()));
        }
        found
    }

    /// Collects the store's effects, and records removed messages for the consumers.
    pub fn take_effects(&mut self, out: &mut Effects) {
        self.store.get_mut().take_effects(out);
        self.removals.note(out, self.store.get());
    }
}

impl Stream {
    /// Removes messages that no consumer needs. The leader of a group proposes the removals instead.
    pub(super) fn remove_done(self: &Arc<Self>, seqs: &[u64], posts: &mut Posts) {
        for seqs in seqs.chunks(BATCH_MAX) {
            match self.is_replicated() && !self.replica().is_some_and(|it| it.goes_by_own_view()) {
                true => self.propose_removals(seqs, posts),
                false => self.remove_now(seqs, posts),
            }
        }
    }
}

#[cfg(test)]
#[path = "retention_tests.rs"]
mod tests;
