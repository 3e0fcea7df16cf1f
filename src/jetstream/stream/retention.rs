//! Interest and work queue retention: removes a message once its consumers have acked it.
//!
//! With interest retention, a message is removed when every matching consumer has acked it, and is
//! not stored at all if no consumer matches. In a work queue, the one matching consumer's ack
//! removes it.

use super::readers::{Readers, filters};
use super::replica::{Purge, Replica};
use super::{State, Stream, StreamConsumer};
use crate::base::long_step;
use crate::broker::{Posts, Work, service};
use crate::model::{ConsumerConfig, RetentionPolicy};
use crate::store::stream::{Effects, Filter, StoredMessage};
use hashbrown::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

/// The most messages processed per hold of the stream's lock.
const BATCH_MAX: usize = 256;

/// Whether the retention policy would keep a new message on this subject.
pub fn is_wanted(stream: &Stream, readers: &Readers, subject: &[u8]) -> bool {
    !drops_unwanted(stream)
        || readers.has_interest(subject)
        || stream.replica().is_some_and(|replica| replica.has_consumer_for(subject))
}

/// Puts removals off while the cluster has assigned consumers that are not open here yet, since
/// those may need the messages. Returns whether it did.
fn awaits_consumers(stream: &Stream) -> bool {
    let lacks =
        |replica: &Arc<Replica>| replica.consumer_count() > Some(stream.num_consumers() as u64);
    stream.replica().filter(lacks).inspect(Replica::enforce_retention_soon).is_some()
}

/// Whether messages without an interested consumer are dropped: with interest retention, if all
/// consumers could be opened.
fn drops_unwanted(stream: &Stream) -> bool {
    stream.config().retention == RetentionPolicy::Interest
        && !stream.keeps_all.load(Ordering::Relaxed)
}

/// The sequences among `messages` that no consumer needs, ignoring the consumer with id `done`.
/// It lists the consumers of each subject, so callers pass at most [`BATCH_MAX`] messages.
fn unneeded(stream: &Stream, messages: &[(u64, Vec<u8>)], done: Option<u64>) -> Vec<u64> {
    let is_queue = stream.config().retention == RetentionPolicy::WorkQueue;
    let (mut by_subject, mut seqs) = (HashMap::new(), Vec::new());
    for (seq, subject) in messages {
        let takers =
            by_subject.entry(subject).or_insert_with(|| stream.lock().readers.matching(subject));
        long_step::count(1 + takers.len() / 8);
        // In a work queue, messages without a consumer wait for one.
        let is_needed = is_queue && takers.is_empty()
            || takers.iter().any(|taker| Some(taker.id()) != done && taker.needs(*seq, subject));
        if !is_needed {
            seqs.push(*seq);
        }
    }
    seqs
}

/// Messages that a consumer is done with.
#[derive(Debug)]
pub struct Done {
    stream: Weak<Stream>,
    consumer: Weak<dyn StreamConsumer>,
    seqs: Vec<u64>,
}

impl Done {
    /// Messages that `consumer` is done with.
    pub fn new<C: StreamConsumer>(stream: &Arc<Stream>, consumer: &Arc<C>, seqs: Vec<u64>) -> Self {
        Self { stream: Arc::downgrade(stream), consumer: Arc::<C>::downgrade(consumer), seqs }
    }
}

impl Work for Done {
    fn run(self: Arc<Self>, posts: &mut Posts) {
        let (Some(stream), Some(consumer)) = (self.stream.upgrade(), self.consumer.upgrade())
        else {
            return;
        };
        let by_interest = stream.config().retention == RetentionPolicy::Interest;
        if by_interest && (!drops_unwanted(&stream) || awaits_consumers(&stream)) {
            return;
        }
        let mut gone = self.seqs.clone();
        if by_interest && stream.lock().readers.has_other_than(consumer.id()) {
            // Another replica may deliver a message before this one has stored it.
            if self.seqs.iter().max() > Some(&stream.state().last_seq) {
                stream.replica().inspect(Replica::enforce_retention_soon);
            }
            gone.clear();
            for seqs in self.seqs.chunks(BATCH_MAX) {
                let messages = stream.lock().subjects(seqs);
                gone.extend(unneeded(&stream, &messages, Some(consumer.id())));
            }
        }
        stream.remove_done(&gone, posts);
    }
}

/// Removes the messages that no consumer needs any more. That is necessary after a consumer was
/// removed or changed its filters, and when a stream is opened, since removals may not have been on
/// disk. Blocks. Not to be called from within a delivery.
pub fn enforce(stream: &Arc<Stream>) {
    let retention = stream.config().retention;
    let is_queue = retention == RetentionPolicy::WorkQueue;
    // In a cluster, the leader decides for all servers.
    if !is_queue && !drops_unwanted(stream) || !stream.leads() || awaits_consumers(stream) {
        return;
    }
    // The consumers of MQTT sessions may have been in memory, and none of them may be back.
    if stream.num_consumers() > 0 || stream.name == "$MQTT_msgs" && !stream.ctx.is_clustered() {
        remove_unneeded(stream, Filter::All);
    }
}

fn remove_unneeded(stream: &Arc<Stream>, filter: Filter<'_>) {
    let mut next = 1;
    loop {
        let messages = stream.lock().subjects_from(filter, next);
        let Some((last, _)) = messages.last() else { return };
        next = last + 1;
        let gone = unneeded(stream, &messages, None);
        if !gone.is_empty() {
            service::publish(&stream.ctx.hub, stream.endpoint(), |posts| {
                stream.remove_done(&gone, posts);
            });
        }
    }
}

/// The first message of an interest stream, if no consumer on this server needs it.
pub fn first_if_unneeded(stream: &Stream) -> Option<u64> {
    let first_seq = stream.state().first_seq;
    let first = stream.lock().subjects(&[first_seq]);
    unneeded(stream, &first, None).pop().filter(|_| drops_unwanted(stream))
}

/// Removes the messages before `end` that no consumer needs, from this replica alone. Blocks.
pub fn remove_unneeded_before(stream: &Arc<Stream>, end: u64) {
    let mut next = 1;
    loop {
        let mut messages = stream.lock().subjects_from(Filter::All, next);
        messages.retain(|(seq, _)| *seq < end);
        let Some((last, _)) = messages.last() else { return };
        next = last + 1;
        let gone = unneeded(stream, &messages, None);
        service::publish(&stream.ctx.hub, stream.endpoint(), |posts| {
            stream.remove_now(&gone, posts)
        });
    }
}

/// Removes the messages that only a deleted consumer with this configuration needed. Blocks.
pub fn consumer_removed(stream: &Arc<Stream>, config: &ConsumerConfig) {
    if !drops_unwanted(stream) || !stream.leads() || awaits_consumers(stream) {
        return;
    }
    if stream.num_consumers() > 0 {
        filters(config).for_each(|filter| remove_unneeded(stream, Filter::of(filter)));
    } else if stream.is_replicated() {
        let (last_seq, name) = (stream.state().last_seq, stream.name.clone());
        stream.propose(&Purge { stream: name, last_seq, ..Purge::default() }.encode());
    } else if let Err(e) = stream.lock().store.get_mut().purge() {
        stream.ctx.hub.log.error(format_args!("Stream {} is not emptied: {e}", stream.name));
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
    /// Removes messages that no consumer needs. A replicated stream proposes the removals instead.
    fn remove_done(self: &Arc<Self>, seqs: &[u64], posts: &mut Posts) {
        for seqs in seqs.chunks(BATCH_MAX) {
            match self.is_replicated() {
                true => self.propose_removals(seqs, posts),
                false => self.remove_now(seqs, posts),
            }
        }
    }
}
