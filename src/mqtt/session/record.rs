//! The stored form of a session.
//!
//! Upstream's servers read all but the fields `v5`, `received` and `open`, and drop those when they take a session over.
//! Clients can write records, so reading one leaves out whatever no server would have written.

use super::received::Received;
use super::subs::{Filter, Terms};
use super::{NEVER, State};
use crate::base::json::{self, Decoder, Raw, is_zero};
use crate::base::limits::{MQTT_CONSUMERS_MAX, MQTT_SHARED_MAX};
use crate::base::long_step;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::model::ConsumerConfig;
use crate::mqtt::consumers::{self, Durable, Recorded};
use crate::mqtt::will::StoredWill;
use crate::wire::mqtt::Qos;
use crate::wire::mqtt::packet::LENGTH_MAX;
use crate::wire::mqtt::topic::{self, Pattern};
use hashbrown::HashSet;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

/// The number of packet identifiers.
const SENT_MAX: usize = 0xffff;

/// By subscription id.
type Consumers = SortedMap<String, Box<Durable>>;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// The server that wrote it.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) origin: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) id: String,
    #[serde(skip_serializing_if = "is_zero")]
    clean: bool,
    #[serde(skip_serializing_if = "is_zero")]
    subs: SortedMap<String, Qos>,
    #[serde(skip_serializing_if = "SortedMap::is_empty", deserialize_with = "read_consumers")]
    cons: Consumers,
    #[serde(skip_serializing_if = "is_zero")]
    pubrel: Option<Box<ConsumerConfig>>,
    #[serde(skip_serializing_if = "is_zero")]
    v5: Option<V5>,
    #[serde(skip_serializing_if = "is_zero")]
    received: Received,
    /// Identifiers of messages with QoS 2 for which the client may await a PUBREL that no stream has.
    #[serde(skip_serializing_if = "is_zero", deserialize_with = "identifiers")]
    open: Vec<u16>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct V5 {
    /// In seconds.
    expiry: u32,
    /// When the client left, in milliseconds since 1970; missing while it is connected.
    #[serde(skip_serializing_if = "is_zero")]
    left: Option<u64>,
    #[serde(skip_serializing_if = "is_zero")]
    will: Option<StoredWill>,
    /// The options of those in `subs` that have more than a QoS.
    #[serde(skip_serializing_if = "is_zero")]
    options: SortedMap<String, Terms>,
    #[serde(skip_serializing_if = "is_zero", deserialize_with = "first::<_, _, MQTT_SHARED_MAX>")]
    shared: Vec<Shared>,
    /// What the client left unacked, in order.
    #[serde(skip_serializing_if = "is_zero", deserialize_with = "identifiers")]
    sent: Vec<Sent>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Shared {
    name: String,
    subject: String,
    options: Terms,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Sent {
    consumer: String,
    seq: u64,
    /// The packet identifier.
    id: u16,
    qos: Qos,
}

/// The shared subscriptions in a record. Each member that leaves a group reads those of others, so
/// this decodes nothing else.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Memberships {
    v5: Shares,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Shares {
    #[serde(deserialize_with = "first::<_, _, MQTT_SHARED_MAX>")]
    shared: Vec<Shared>,
}

impl Memberships {
    pub(crate) fn has(self, group: &str) -> bool {
        let mut all = self.v5.shared.into_iter().filter_map(Shared::checked);
        all.any(|(filter, _)| filter.group().as_deref() == Some(group))
    }
}

impl Shared {
    fn checked(self) -> Option<(Filter, Terms)> {
        let share = topic::is_share_name(&self.name).then(|| self.name.into())?;
        checked(self.subject, Some(share), self.options)
    }
}

/// The subscription, if a client could have made it.
fn checked(subject: String, share: Option<Box<str>>, terms: Terms) -> Option<(Filter, Terms)> {
    long_step::count(1 + subject.len() / 64);
    let pattern = Pattern::checked(subject).ok()?;
    let is_valid = terms.qos <= 2 && terms.id as usize <= LENGTH_MAX;
    is_valid.then_some((Filter { pattern, share }, terms))
}

/// Decodes the consumers one at a time, and keeps only valid ones: a few bytes make an entry.
fn read_consumers<'de, D: Deserializer<'de>>(from: D) -> Result<Consumers, D::Error> {
    let (Raw(text), mut all) = (Raw::deserialize(from)?, Consumers::new());
    if text == b"null" {
        return Ok(all);
    }
    let members = json::members(&text).ok_or_else(|| D::Error::custom("cons is not an object"))?;
    let mut names = HashSet::new();
    for (sid, config) in members {
        if all.len() == MQTT_CONSUMERS_MAX {
            break;
        }
        let stored: Recorded = Decoder::default().decode(config).map_err(D::Error::custom)?;
        // `max_consumers` bounds the work for a session only if each entry has a consumer of its own.
        let restored = consumers::restored(sid, &stored);
        all.extend(restored.filter(|(_, config)| names.insert(config.durable_name.clone())));
    }
    Ok(all)
}

/// Decodes a list that has an element for each packet identifier at most.
pub(super) fn identifiers<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    first::<_, _, SENT_MAX>(from)
}

/// Decodes the first `MAX` elements of a list.
fn first<'de, D: Deserializer<'de>, T: Deserialize<'de>, const MAX: usize>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    struct First<T>(usize, PhantomData<T>);
    impl<'de, T: Deserialize<'de>> Visitor<'de> for First<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<T>, A::Error> {
            std::iter::from_fn(|| list.next_element().transpose()).take(self.0).collect()
        }
    }
    from.deserialize_seq(First(MAX, PhantomData))
}

impl Record {
    pub(crate) fn of(origin: &str, id: &str, state: &State) -> Self {
        let will = state.will.as_deref().cloned();
        let mut v5 = V5 { expiry: state.expiry_s, left: state.left_ms, will, ..V5::default() };
        let mut subs = SortedMap::new();
        for (Filter { pattern, share }, &terms) in state.subs.iter() {
            let subject = pattern.to_string();
            if let Some(name) = share {
                v5.shared.push(Shared { name: name.to_string(), subject, options: terms });
                continue;
            }
            if terms != Terms::plain(terms.qos) {
                v5.options.insert(subject.clone(), terms);
            }
            subs.insert(subject, terms.qos);
        }
        if state.holder.strong_count() == 0 {
            let sent = state.outbox.identified();
            v5.sent = sent
                .map(|((name, seq), id, qos)| Sent {
                    consumer: name.to_string(),
                    seq: *seq,
                    id,
                    qos,
                })
                .collect();
        }
        let is_needed =
            state.is_v5 || v5 != V5 { expiry: v5.expiry, left: v5.left, ..V5::default() };
        let open = state.outbox.open_identifiers().take_while(|_| state.expiry_s > 0);
        let consumers = state.consumers.iter();
        Self {
            origin: origin.to_owned(),
            id: id.to_owned(),
            clean: state.expiry_s == 0,
            subs,
            cons: consumers.map(|(sid, config)| (sid.clone(), config.clone())).collect(),
            pubrel: state.releases.as_ref().map(|config| Box::new(config.full())),
            v5: is_needed.then_some(v5),
            received: state.received.clone(),
            open: SortedSet::from_iter(open).into_iter().collect(),
        }
    }

    /// Whether a server must act at some time: end the session, or publish its will.
    pub(crate) fn has_deadline(&self) -> bool {
        self.v5.as_ref().map_or(self.clean, |v5| v5.expiry != NEVER || v5.will.is_some())
    }

    /// Whether it has the field that upstream's servers do not write.
    pub(crate) fn is_extended(&self) -> bool {
        self.v5.is_some()
    }

    /// The state of the session with this hash.
    pub(crate) fn into_state(self, hash: &str) -> State {
        let is_v5 = self.v5.is_some();
        let plain = V5 { expiry: if self.clean { 0 } else { NEVER }, ..V5::default() };
        let V5 { expiry, left, will, options, shared, sent } = self.v5.unwrap_or(plain);
        let will = will.map(Box::new);
        let mut state = State { is_v5, expiry_s: expiry, left_ms: left, will, ..State::default() };
        let own = self.subs.into_iter().filter_map(|(subject, qos)| {
            let terms = Terms { qos, ..options.get(&subject).copied().unwrap_or_default() };
            checked(subject, None, terms)
        });
        for (filter, terms) in own.chain(shared.into_iter().filter_map(Shared::checked)) {
            if state.subs.has_room_for(&filter) {
                state.subs.insert(&filter, terms);
            }
        }
        (state.consumers, state.received) = (self.cons.into(), self.received);
        // Only the stream knows.
        state.may_have_unreleased = true;
        state.lists_identifiers = !self.open.is_empty();
        state.releases = self.pubrel.map(|like| Box::new(consumers::of_releases(hash, &like)));
        if !sent.is_empty() {
            let names: HashSet<Arc<str>> =
                state.consumers.values().map(|config| config.durable_name.clone()).collect();
            for Sent { consumer, seq, id, qos } in sent {
                long_step::count(1);
                if let Some(name) = names.get(consumer.as_str()) {
                    state.outbox.restore((name.clone(), seq), id, qos.clamp(1, 2));
                }
            }
        }
        self.open.into_iter().for_each(|id| state.outbox.restore_open(id));
        state
    }
}
