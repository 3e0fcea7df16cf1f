//! The network: messages on their way, and what can happen to them.

use bytes::Bytes;
use nats_server::base::{Mono, Rng};
use nats_server::raft::core::{Inbox, Source};
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::time::Duration;

/// What a message is, by the subject it is sent to. Its content is in upstream's encoding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Entry(SourceOf),
    Answer {
        round: Option<u64>,
    },
    VoteRequest,
    Vote,
    PreVote,
    /// The sender's connections have closed.
    Disconnect,
}

/// [`Source`], ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SourceOf {
    Live,
    CatchUp(u64),
}

impl From<SourceOf> for Source {
    fn from(source: SourceOf) -> Self {
        match source {
            SourceOf::Live => Self::Live,
            SourceOf::CatchUp(inbox) => Self::CatchUp(Inbox(inbox)),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Message {
    pub to: usize,
    pub from: usize,
    /// The process that it was sent to: a connection does not outlive it.
    pub process: u64,
    pub kind: Kind,
    pub reply: Bytes,
    pub body: Bytes,
}

/// How often things go wrong, in thousandths.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rates {
    pub dropped: u64,
    pub doubled: u64,
    pub late: u64,
}

/// Delay of an ordinary message, and of a late one.
const DELAY: (Duration, Duration) = (Duration::from_micros(200), Duration::from_secs(3));

#[derive(Debug, Default)]
pub struct Network {
    on_the_way: BinaryHeap<Reverse<(Mono, u64, Message)>>,
    sent: u64,
    pub rates: Rates,
    /// Members that do not hear each other, by sender and receiver.
    pub cut: BTreeSet<(usize, usize)>,
}

impl Network {
    pub fn send(&mut self, now: Mono, rng: &mut Rng, message: Message) {
        if self.cut.contains(&(message.from, message.to)) {
            return;
        }
        let mut happens = |rate: u64| rate > 0 && rng.below(1000) < rate;
        if happens(self.rates.dropped) {
            return;
        }
        let copies = 1 + u64::from(happens(self.rates.doubled));
        let late = happens(self.rates.late);
        for _ in 0..copies {
            let most = if late { DELAY.1 } else { DELAY.0 * 10 };
            let delay = DELAY.0 + Duration::from_nanos(rng.below(most.as_nanos() as u64));
            self.sent += 1;
            self.on_the_way.push(Reverse((now.after(delay), self.sent, message.clone())));
        }
    }

    /// Keeps a message for a receiver that does not read.
    pub fn hold(&mut self, until: Mono, message: Message) {
        self.sent += 1;
        self.on_the_way.push(Reverse((until, self.sent, message)));
    }

    pub fn next_at(&self) -> Option<Mono> {
        self.on_the_way.peek().map(|Reverse((at, ..))| *at)
    }

    pub fn deliver(&mut self) -> Option<Message> {
        self.on_the_way.pop().map(|Reverse((_, _, message))| message)
    }
}
