//! Streams that remove a message once its consumers are done with it.
//!
//! By interest, a message goes when every consumer that delivers its subject is done with it; from a
//! work queue, when the one consumer of its subject is. A message that no consumer wants is not
//! stored at all.

use super::readers::{Readers, filters};
use super::{State, Stream};
use crate::broker::{Posts, Work, service};
use crate::jetstream::consumer::Consumer;
use crate::jetstream::stream::replica::{Purge, Replica};
use crate::model::RetentionPolicy;
use crate::store::stream::{Effects, Filter, StoredMessage};
use hashbrown::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

/// Messages that are looked at while a stream's lock is held.
const AT_ONCE: usize = 256;

/// Whether anybody wants a message of this subject that is published now.
pub fn is_wanted(stream: &Stream, readers: &Readers, subject: &[u8]) -> bool {
    !drops_unwanted(stream)
        || readers.has_interest(subject)
        || stream.replica().is_some_and(|replica| replica.has_consumer_for(subject))
}

/// Puts removals off while the cluster has assigned consumers that are not open here yet, since those may
/// need the messages. Returns whether it did.
fn awaits_consumers(stream: &Stream) -> bool {
    let lacks =
        |replica: &Arc<Replica>| replica.consumer_count() > Some(stream.num_consumers() as u64);
    stream.replica().filter(lacks).inspect(Replica::tidy_soon).is_some()
}

/// Whether messages without an interested consumer are dropped: with interest retention, if all
/// consumers could be opened.
fn drops_unwanted(stream: &Stream) -> bool {
    stream.config().retention == RetentionPolicy::Interest
        && !stream.keeps_all.load(Ordering::Relaxed)
}

/// The sequences of the messages that no consumer needs. The one with the id `done` is not asked.
fn unneeded(stream: &Stream, messages: &[(u64, Vec<u8>)], done: Option<u64>) -> Vec<u64> {
    let is_queue = stream.config().retention == RetentionPolicy::WorkQueue;
    let (mut by_subject, mut seqs) = (HashMap::new(), Vec::new());
    for (seq, subject) in messages {
        let takers =
            by_subject.entry(subject).or_insert_with(|| stream.lock().readers.matching(subject));
        // In a work queue, messages without a consumer wait for one.
        let is_needed = is_queue && takers.is_empty()
            || takers.iter().any(|taker| Some(taker.id) != done && taker.needs(*seq, subject));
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
    consumer: Weak<Consumer>,
    seqs: Vec<u64>,
}

impl Done {
    /// Messages that `consumer` is done with.
    pub fn new(stream: &Arc<Stream>, consumer: &Arc<Consumer>, seqs: Vec<u64>) -> Self {
        Self { stream: Arc::downgrade(stream), consumer: Arc::downgrade(consumer), seqs }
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
        if by_interest && stream.lock().readers.has_other_than(consumer.id) {
            // Another replica may deliver a message before this one has stored it.
            if self.seqs.iter().max() > Some(&stream.state().last_seq) {
                stream.replica().inspect(Replica::tidy_soon);
            }
            let messages = stream.lock().subjects(&self.seqs);
            gone = unneeded(&stream, &messages, Some(consumer.id));
        }
        stream.remove_done(&gone, posts);
    }
}

/// Removes the messages that no consumer needs any more. That is necessary after a consumer was removed
/// or changed its filters, and when a stream is opened, since removals may not have been on disk.
/// Blocks. Not to be called from within a delivery.
pub fn tidy(stream: &Arc<Stream>) {
    let retention = stream.config().retention;
    let is_queue = retention == RetentionPolicy::WorkQueue;
    // In a cluster, the leader decides for all servers.
    if !is_queue && !drops_unwanted(stream) || !stream.leads() || awaits_consumers(stream) {
        return;
    }
    if stream.num_consumers() > 0 {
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

/// Removes the messages that only the deleted consumer needed. Blocks.
pub fn consumer_removed(stream: &Arc<Stream>, consumer: &Consumer) {
    stream.lock().readers.remove(consumer);
    if !drops_unwanted(stream) || !stream.leads() || awaits_consumers(stream) {
        return;
    }
    if stream.num_consumers() > 0 {
        filters(&consumer.config()).for_each(|filter| remove_unneeded(stream, Filter::of(filter)));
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
    /// The subjects of messages that are still there.
    fn subjects(&mut self, seqs: &[u64]) -> Vec<(u64, Vec<u8>)> {
        let store = self.store.get_mut();
        let subject = |seq: &u64| Some((*seq, store.subject_for_seq(*seq).ok()?));
        seqs.iter().filter_map(subject).collect()
    }

    /// Some messages from a sequence on.
    fn subjects_from(&mut self, filter: Filter<'_>, mut next: u64) -> Vec<(u64, Vec<u8>)> {
        let (store, mut message) = (self.store.get_mut(), StoredMessage::default());
        let mut found = Vec::new();
        while found.len() < AT_ONCE && store.load_next(filter, next, &mut message).is_ok() {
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
    /// Removes messages that all consumers are done with; on several servers, once these have agreed.
    fn remove_done(self: &Arc<Self>, seqs: &[u64], posts: &mut Posts) {
        let (mut effects, is_replicated) = (Effects::default(), self.is_replicated());
        for seqs in seqs.chunks(AT_ONCE) {
            if is_replicated {
                self.propose_removals(seqs, posts);
                continue;
            }
            let mut state = self.lock();
            for seq in seqs {
                if let Err(e) = state.store.get_mut().remove(*seq) {
                    let name = &self.name;
                    self.ctx.hub.log.error(format_args!("Stream {name} keeps message {seq}: {e}"));
                }
            }
            state.take_effects(&mut effects);
        }
    }
}
