//! What MQTT devices have been told. The payload of each message is its id.

use crate::context::Checked;
use crate::ensure;
use std::collections::{BTreeMap, BTreeSet};

/// The topic of all wills. They have no order, and a check of their own.
pub const WILLS: &str = "data/wills";
/// The topic of the messages with QoS 2.
pub const ONCE: &str = "data/two";
/// The topic of a NATS client's messages.
pub const COMMANDS: &str = "data/commands";

/// A subscription of one session, or of the members of a group.
#[derive(Default)]
struct Subscription {
    /// The last id when it was confirmed.
    since: Option<u64>,
    delivered: BTreeSet<u64>,
}

#[derive(Default)]
pub struct Ledger {
    /// The topic of each message; the first has the id 1.
    topics: Vec<&'static str>,
    confirmed: BTreeSet<u64>,
    subscriptions: BTreeMap<&'static str, Subscription>,
}

impl Ledger {
    /// The id of a new message. A topic gets none before its previous one is confirmed.
    pub fn next_id(&mut self, topic: &'static str) -> u64 {
        self.topics.push(topic);
        self.topics.len() as u64
    }

    fn topic(&self, id: u64) -> &'static str {
        self.topics[id as usize - 1]
    }

    /// The id of a message that a server has sent.
    pub fn id_in(&self, topic: &str, payload: &str) -> Checked<u64> {
        let id = payload.parse().unwrap_or(0);
        let is_known = (1..=self.topics.len() as u64).contains(&id) && self.topic(id) == topic;
        ensure!(is_known, "foreign message", "{topic} has {payload:?}");
        Ok(id)
    }

    pub fn confirm(&mut self, id: u64) {
        self.confirmed.insert(id);
    }

    /// The confirmed messages of a topic, in order.
    pub fn confirmed_of(&self, topic: &str) -> impl Iterator<Item = u64> {
        self.confirmed.iter().copied().filter(move |id| self.topic(*id) == topic)
    }

    pub fn subscribed(&mut self, name: &'static str) {
        let last = self.topics.len() as u64;
        self.subscriptions.entry(name).or_default().since.get_or_insert(last);
    }

    pub fn is_subscribed(&self, name: &str) -> bool {
        self.subscriptions.get(name).is_some_and(|it| it.since.is_some())
    }

    /// The confirmed messages of the topics that are `wanted`, which a subscription still lacks.
    pub fn missing(&self, name: &str, wanted: impl Fn(&str) -> bool) -> Vec<u64> {
        let Some(Subscription { since: Some(since), delivered }) = self.subscriptions.get(name)
        else {
            return Vec::new();
        };
        let owed = self.confirmed.range(since + 1..).copied();
        owed.filter(|id| !delivered.contains(id) && wanted(self.topic(*id))).collect()
    }

    /// Records a delivery, and tells whether it is the first of this message.
    pub fn deliver(&mut self, name: &'static str, id: u64) -> bool {
        self.subscriptions.entry(name).or_default().delivered.insert(id)
    }

    /// Checks that a message has overtaken no earlier one of its topic.
    pub fn check_order(&self, name: &str, id: u64) -> Checked {
        let topic = self.topic(id);
        let missing = self.missing(name, |other| other == topic && topic != WILLS);
        let earlier = missing.first().filter(|earlier| **earlier < id);
        ensure!(earlier.is_none(), "mqtt order", "{name} gets {id} of {topic} before {earlier:?}");
        Ok(())
    }
}
