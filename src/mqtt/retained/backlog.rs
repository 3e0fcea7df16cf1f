//! The retained messages that were published on this server and are not in its index yet.
//!
//! A message is delivered live first, then stored, and then indexed. A SUBSCRIBE in between would
//! get it neither way, so it waits for the index.

use crate::base::Clock;
use crate::base::lock::{Mutex, Rank};
use crate::mqtt::until;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// How long a SUBSCRIBE waits for the stream, and then for the index.
const WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Backlog {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The numbers of the messages that the stream has not answered for.
    storing: BTreeSet<u64>,
    next: u64,
    /// The highest sequence that the stream has answered with.
    stored: u64,
    /// The highest sequence that the index has seen.
    indexed: u64,
}

/// A retained message, until the stream has answered or nobody waits for that any more.
#[derive(Debug)]
pub(crate) struct Storing {
    /// Empty until mappings have decided it.
    pub(crate) subject: Box<str>,
    backlog: Arc<Backlog>,
    number: u64,
}

impl Backlog {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { state: Mutex::new(Rank::Leaf, State::default()), changed: Notify::new() })
    }

    /// Adds a message. Call it before its live subscribers are looked up.
    pub(crate) fn begin(self: &Arc<Self>) -> Storing {
        let mut state = self.state.lock();
        let number = state.next;
        state.next += 1;
        state.storing.insert(number);
        Storing { subject: Box::default(), backlog: self.clone(), number }
    }

    /// Notes that the index has got to this sequence.
    pub(crate) fn indexed(&self, seq: u64) {
        {
            let mut state = self.state.lock();
            state.indexed = state.indexed.max(seq);
        }
        self.changed.notify_waiters();
    }

    /// Waits until the stream has the messages that were added so far. Returns the last sequence.
    pub(crate) async fn await_stored(&self, clock: &Clock) -> u64 {
        let end = self.state.lock().next;
        let are_stored = || self.state.lock().storing.range(..end).next().is_none();
        clock.timeout(WAIT_MAX, until(&self.changed, are_stored)).await;
        self.state.lock().stored
    }

    /// Waits a while until the index has got to this sequence. Returns whether it has.
    pub(crate) async fn await_indexed(&self, seq: u64, clock: &Clock) -> bool {
        let are_indexed = || self.state.lock().indexed >= seq;
        let has_come = clock.timeout(WAIT_MAX, until(&self.changed, are_indexed)).await.is_some();
        if !has_come {
            // The message may have been deleted before its delivery. Others need not wait for it.
            self.indexed(seq);
        }
        has_come
    }
}

impl Storing {
    pub(crate) fn stored_at(&self, seq: u64) {
        let mut state = self.backlog.state.lock();
        state.stored = state.stored.max(seq);
    }
}

impl Drop for Storing {
    fn drop(&mut self) {
        self.backlog.state.lock().storing.remove(&self.number);
        self.backlog.changed.notify_waiters();
    }
}
