//! What a stream must hold, by its limits and retention. No I/O, and nothing of the server's code.
//!
//! Clocks differ, so a message may or may not have expired for a while. The model keeps it then. That
//! changes no other outcome as long as expiry takes the oldest messages, as the limits do; `draw.rs`
//! sees to it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    Limits,
    Interest,
    WorkQueue,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Discard {
    Old,
    New,
    NewPerSubject,
}

/// The settings that decide what a stream holds.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub retention: Retention,
    pub discard: Discard,
    pub max_msgs: Option<u64>,
    pub max_bytes: Option<u64>,
    pub max_per_subject: Option<u64>,
    pub max_msg_size: Option<u64>,
    pub max_age: Option<Duration>,
}

/// The earlier messages that one replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rollup {
    Subject,
    All,
}

#[derive(Clone, Debug)]
pub struct Message {
    pub subject: String,
    pub body: String,
    /// Its headers and body, and what it counts as in the store.
    pub len: u64,
    pub size: u64,
    pub id: Option<String>,
    pub rollup: Option<Rollup>,
    pub ttl: Option<Duration>,
    /// It was stored between these times.
    pub sent: Duration,
    pub confirmed: Duration,
    pub may_have_expired: bool,
}

/// Where a consumer begins.
#[derive(Clone, Copy, Debug)]
pub enum Start {
    All,
    New,
    Last,
    LastPerSubject,
    At(u64),
}

/// What an ack counts for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    Explicit,
    /// The earlier messages, too.
    All,
    /// There are none, so a delivery may be lost.
    None,
}

#[derive(Debug)]
pub struct Consumer {
    /// Without any, it takes all.
    pub subjects: Vec<String>,
    pub start: Start,
    pub acks: Acks,
    /// The subject to which it pushes, and perhaps a queue group.
    pub pushes_to: Option<String>,
    pub sends_bodies: bool,
    /// The sequences that it has to deliver while the stream has them.
    pub selected: BTreeSet<u64>,
    /// Those without an ack.
    pub open: BTreeSet<u64>,
}

#[derive(Debug)]
pub struct Model {
    pub rules: Rules,
    pub last_seq: u64,
    pub messages: BTreeMap<u64, Message>,
    pub consumers: BTreeMap<String, Consumer>,
}

fn exceeds(value: u64, limit: Option<u64>) -> bool {
    limit.is_some_and(|limit| value > limit)
}

impl Consumer {
    fn wants(&self, subject: &str) -> bool {
        self.subjects.is_empty() || self.subjects.iter().any(|own| own == subject)
    }
}

impl Model {
    pub fn bytes(&self) -> u64 {
        self.messages.values().map(|message| message.size).sum()
    }

    pub fn are_all_selected(&self) -> bool {
        self.messages.keys().all(|seq| self.consumers.values().any(|it| it.selected.contains(seq)))
    }

    /// The sequences of a subject's messages, or of all.
    pub fn seqs(&self, subject: Option<&str>) -> Vec<u64> {
        let matches = |message: &Message| subject.is_none_or(|it| it == message.subject);
        self.messages.iter().filter(|(_, it)| matches(it)).map(|(seq, _)| *seq).collect()
    }

    /// The messages that a new one takes the place of.
    fn replaced_by(&self, new: &Message) -> Vec<u64> {
        let mut seqs = self.seqs(Some(&*new.subject).filter(|_| new.rollup != Some(Rollup::All)));
        let kept = match new.rollup {
            Some(_) => 0,
            None => self.rules.max_per_subject.map_or(usize::MAX, |max| max as usize - 1),
        };
        seqs.truncate(seqs.len().saturating_sub(kept));
        seqs
    }

    fn is_dropped(&self, new: &Message) -> bool {
        self.rules.retention == Retention::Interest
            && !self.consumers.values().any(|consumer| consumer.wants(&new.subject))
    }

    /// Whether the stream must take a message or refuse it. `None` leaves the choice: it fits only
    /// without what it replaces, and is larger than that; or nobody would keep it.
    pub fn takes(&self, new: &Message) -> Option<bool> {
        if exceeds(new.len, self.rules.max_msg_size) {
            return Some(false);
        }
        let (count, bytes) = (self.messages.len() as u64 + 1, self.bytes() + new.size);
        let fits = |count, bytes| {
            !exceeds(count, self.rules.max_msgs) && !exceeds(bytes, self.rules.max_bytes)
        };
        let replaced = self.replaced_by(new);
        let freed: u64 = replaced.iter().map(|seq| self.messages[seq].size).sum();
        let takes = match self.rules.discard {
            Discard::Old => Some(true),
            Discard::NewPerSubject if new.rollup.is_none() && !replaced.is_empty() => Some(false),
            _ if fits(count, bytes) || freed >= new.size => Some(true),
            _ if !replaced.is_empty() && fits(0, bytes - freed) => None,
            _ => Some(false),
        };
        takes.filter(|takes| *takes || !self.is_dropped(new))
    }

    pub fn store(&mut self, new: Message) {
        self.last_seq += 1;
        if self.is_dropped(&new) {
            // A message that nobody keeps still rolls up the others.
            let replaced = new.rollup.map(|_| self.replaced_by(&new)).unwrap_or_default();
            return self.messages.retain(|seq, _| !replaced.contains(seq));
        }
        for consumer in self.consumers.values_mut().filter(|it| it.wants(&new.subject)) {
            consumer.selected.insert(self.last_seq);
            consumer.open.insert(self.last_seq);
        }
        let replaced = self.replaced_by(&new);
        self.messages.insert(self.last_seq, new);
        // Where old messages are discarded, the limits come before a rollup.
        if self.rules.discard == Discard::Old {
            self.limit_subjects();
            self.limit_totals();
        }
        self.messages.retain(|seq, _| !replaced.contains(seq));
    }

    pub fn update(&mut self, rules: Rules) {
        self.rules = rules;
        self.limit_totals();
        self.limit_subjects();
        self.drop_unwanted();
    }

    pub fn drop_unwanted(&mut self) {
        if self.rules.retention == Retention::Interest {
            self.messages.retain(|seq, _| self.consumers.values().any(|it| it.open.contains(seq)));
        }
    }

    fn limit_subjects(&mut self) {
        let mut counts = BTreeMap::new();
        for (seq, message) in self.messages.clone().into_iter().rev() {
            let count = counts.entry(message.subject).and_modify(|count| *count += 1).or_insert(1);
            if exceeds(*count, self.rules.max_per_subject) {
                self.messages.remove(&seq);
            }
        }
    }

    /// A stream that refuses new messages stays above limits that were lowered.
    fn limit_totals(&mut self) {
        while self.rules.discard == Discard::Old
            && (exceeds(self.messages.len() as u64, self.rules.max_msgs)
                || exceeds(self.bytes(), self.rules.max_bytes))
        {
            self.messages.pop_first();
        }
    }

    /// Removes the messages of a subject, or all: those below a sequence, except the last `keep`.
    pub fn purge(&mut self, subject: Option<&str>, below: u64, keep: usize) {
        let seqs = self.seqs(subject);
        for seq in seqs.iter().rev().skip(keep).filter(|seq| **seq < below) {
            self.messages.remove(seq);
        }
    }

    /// Notes the messages that may have expired by `now`, if clocks differ by up to `skew`.
    pub fn age(&mut self, now: Duration, skew: Duration) {
        for message in self.messages.values_mut() {
            let life = message.ttl.or(self.rules.max_age);
            message.may_have_expired |= life.is_some_and(|life| message.sent + life < now + skew);
        }
    }

    /// Removes those that have expired by every clock.
    pub fn expire(&mut self, now: Duration, skew: Duration) {
        self.messages.retain(|_, message| {
            let life = message.ttl.or(self.rules.max_age);
            life.is_none_or(|life| message.confirmed + life + skew > now)
        });
    }

    /// Adds a consumer that begins at `start`, or lets one begin again.
    pub fn add_consumer(&mut self, name: String, mut consumer: Consumer, start: Start) {
        let wanted = self.messages.iter().filter(|(_, it)| consumer.wants(&it.subject));
        let mut seen = BTreeSet::new();
        let selected = wanted.rev().enumerate().filter(|(at, (seq, message))| match start {
            Start::All => true,
            Start::New => false,
            Start::Last => *at == 0,
            Start::LastPerSubject => seen.insert(&message.subject),
            Start::At(first) => **seq >= first,
        });
        consumer.open = selected.map(|(_, (seq, _))| *seq).collect();
        consumer.selected.extend(&consumer.open);
        self.consumers.insert(name, consumer);
    }

    pub fn acknowledge(&mut self, name: &str, seq: u64) {
        let consumer = self.consumers.get_mut(name).expect("it has delivered the message");
        let first = if consumer.acks == Acks::All { 0 } else { seq };
        consumer.open.retain(|open| !(first..=seq).contains(open));
        if self.rules.retention == Retention::WorkQueue {
            self.messages.remove(&seq);
        }
        self.drop_unwanted();
    }

    /// The sequences that a consumer has yet to get an ack for.
    pub fn due(&self, name: &str) -> Vec<u64> {
        let is_sure = |seq: &u64| self.messages.get(seq).is_some_and(|it| !it.may_have_expired);
        let consumer = &self.consumers[name];
        consumer
            .open
            .iter()
            .copied()
            .filter(|seq| consumer.acks != Acks::None && is_sure(seq))
            .collect()
    }
}
