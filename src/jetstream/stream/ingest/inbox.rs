//! Messages that wait while another thread works on their stream.
//!
//! Only one thread at a time ingests into a stream. A connection's thread stores its messages
//! itself if the stream is idle. Otherwise it leaves copies here and returns to its connection,
//! whose reading pauses while many wait.

use super::Incoming;
use crate::base::limits::PARKED_AHEAD;
use crate::base::lock::{Mutex, Rank};
use crate::base::{Clock, Mono};
use crate::broker::{Arrival, AwaitsDisk, Endpoint};
use crate::jetstream::common::account::AccountContext;
use crate::jetstream::common::overhead::{Charge, Kind, Overhead};
use std::ops::Deref;
use std::sync::Arc;

/// Copies of messages, one after the other in one buffer.
#[derive(Clone, Debug, Default)]
pub struct MessageBuffer {
    buffer: Vec<u8>,
    /// The end offsets of each message's subject, reply, headers and payload.
    ends: Vec<[usize; 4]>,
}

impl MessageBuffer {
    /// Adds a copy.
    pub fn push(&mut self, message: &Incoming<'_>) {
        let parts = [message.subject, message.reply, message.headers, message.payload];
        self.ends.push(parts.map(|part| {
            self.buffer.extend_from_slice(part);
            self.buffer.len()
        }));
    }

    /// Whether the message can be added without moving the others.
    pub fn fits(&self, message: &Incoming<'_>) -> bool {
        self.buffer.capacity() - self.buffer.len() >= message.len()
    }

    /// The number of messages.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there are no messages.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The total size in bytes.
    pub fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Message number `index`, from 0.
    pub fn get(&self, index: usize) -> Option<Incoming<'_>> {
        let ends = self.ends.get(index)?;
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before][3]);
        Some(Incoming {
            subject: &self.buffer[start..ends[0]],
            reply: &self.buffer[ends[0]..ends[1]],
            headers: &self.buffer[ends[1]..ends[2]],
            payload: &self.buffer[ends[2]..ends[3]],
        })
    }

    /// The messages in order.
    pub fn iter(&self) -> impl Iterator<Item = Incoming<'_>> + Clone {
        (0..self.len()).filter_map(|index| self.get(index))
    }
}

/// The limits on messages that wait for a stream.
#[derive(Debug)]
pub struct QueueLimits {
    /// The most messages in one queue.
    pub messages: usize,
    /// The most bytes in one queue.
    pub bytes: usize,
    /// The account's budget, and what the queue counts as there.
    pub(crate) overhead: Arc<Overhead>,
    pub(crate) kind: Kind,
}

/// Messages that wait for a stream. They count against its account until they are dropped.
#[derive(Debug, Default)]
pub struct Queued {
    messages: MessageBuffer,
    charge: Option<Charge>,
    /// When the first one arrived.
    pub arrived: Mono,
    /// The connections that are not read until these messages are stored.
    paused: Vec<AwaitsDisk>,
}

impl Queued {
    /// The memory that a message takes besides its parts.
    const OVERHEAD: usize = size_of::<[usize; 4]>();

    fn memory(&self) -> usize {
        self.bytes() + self.len() * Self::OVERHEAD
    }

    /// Adds copies of the messages up to the first that exceeds a limit. Returns how many.
    pub fn add<'a>(
        &mut self,
        messages: impl IntoIterator<Item = Incoming<'a>>,
        limits: &QueueLimits,
    ) -> usize {
        let room = limits.overhead.room(limits.kind);
        let (own, mut added, mut grown) = (&mut self.messages, 0, 0);
        for message in messages {
            let more = grown + message.len() + Self::OVERHEAD;
            if own.len() >= limits.messages
                || own.bytes() + message.len() > limits.bytes
                || more > room
            {
                break;
            }
            own.push(&message);
            (added, grown) = (added + 1, more);
        }
        self.charge.get_or_insert_with(|| limits.overhead.charge(limits.kind)).add(grown);
        added
    }
}

/// Warns if the account's budget, and not only the stream's queue, has no room for a refused message.
#[cold]
pub(super) fn warn_if_over_budget(account: &AccountContext, refused: &Incoming<'_>) {
    if account.overhead.room(Kind::Queued) < refused.len() + Queued::OVERHEAD {
        account.warn_of_overhead(Kind::Queued);
    }
}

impl Deref for Queued {
    type Target = MessageBuffer;

    fn deref(&self) -> &MessageBuffer {
        &self.messages
    }
}

/// The result of offering messages to a stream.
#[derive(Debug, PartialEq, Eq)]
pub enum OfferResult {
    /// The stream was idle; the caller is now the ingesting thread.
    Begin,
    /// The messages wait in the inbox.
    Left,
    /// The inbox is full, after taking this many of the messages.
    Full(usize),
}

/// The inbox of a stream.
#[derive(Debug)]
pub struct Inbox(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    buffered: Queued,
    /// A thread is ingesting.
    is_busy: bool,
}

impl Default for Inbox {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, Waiting::default()))
    }
}

impl Inbox {
    /// Makes the caller the ingesting thread, or else queues the messages within `limits`. A long
    /// queue pauses the connection that they are `from`, as its messages without a reply subject
    /// would be lost unnoticed at the limits.
    pub fn offer(
        &self,
        arrivals: &[Arrival<'_>],
        from: Option<&Arc<Endpoint>>,
        limits: impl FnOnce() -> Option<QueueLimits>,
        clock: &Clock,
    ) -> OfferResult {
        let mut waiting = self.0.lock();
        if !waiting.is_busy {
            waiting.is_busy = true;
            return OfferResult::Begin;
        }
        let queue = &mut waiting.buffered;
        if queue.is_empty() {
            queue.arrived = clock.now();
        }
        if queue.memory() >= PARKED_AHEAD {
            queue.paused.extend(from.map(Endpoint::await_disk));
        }
        let messages = arrivals.iter().map(Incoming::new);
        match limits().map_or(0, |limits| queue.add(messages, &limits)) {
            added if added < arrivals.len() => OfferResult::Full(added),
            _ => OfferResult::Left,
        }
    }

    /// Takes the queued messages. After `None` the caller is no longer the ingesting thread.
    pub fn take(&self) -> Option<Queued> {
        let mut waiting = self.0.lock();
        waiting.is_busy = !waiting.buffered.is_empty();
        waiting.is_busy.then(|| std::mem::take(&mut waiting.buffered))
    }

    /// Whether a thread is ingesting.
    pub fn is_busy(&self) -> bool {
        self.0.lock().is_busy
    }

    /// The number of queued messages.
    pub fn queued(&self) -> usize {
        self.0.lock().buffered.len()
    }

    /// The memory of the queued messages.
    pub fn queued_bytes(&self) -> usize {
        self.0.lock().buffered.memory()
    }

    /// Releases the stream after the ingesting thread has failed, even if messages are queued.
    pub fn give_up(&self) {
        let mut waiting = self.0.lock();
        waiting.is_busy = false;
        let paused = std::mem::take(&mut waiting.buffered.paused);
        // Dropping the last reference to a connection takes locks.
        drop(waiting);
        drop(paused);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_what_they_were_made_of() {
        let all = [
            Incoming { subject: b"a", reply: b"", headers: b"", payload: b"" },
            Incoming { subject: b"a.b", reply: b"_INBOX", headers: b"NATS/1.0", payload: b"x" },
            Incoming { subject: b"c", reply: b"", headers: b"", payload: b"yz" },
        ];
        let mut buffered = MessageBuffer::default();
        all.iter().for_each(|message| buffered.push(message));
        assert!(buffered.iter().eq(all));
        assert_eq!((buffered.len(), buffered.get(3)), (3, None));
    }
}
