//! The stored form of a session.
//!
//! Upstream's servers read all but the field `v5`, and drop it when they take a session over.
//! Clients can write records, so reading one leaves out whatever no server would have written.

use super::subs::{Filter, Terms};
use super::{NEVER, State};
use crate::base::json::is_zero;
use crate::conn::mqtt::consumers;
use crate::conn::mqtt::will::StoredWill;
use crate::model::ConsumerConfig;
use crate::wire::mqtt::Qos;
use crate::wire::mqtt::packet::LENGTH_MAX;
use crate::wire::mqtt::topic::{self, Pattern};
use hashbrown::HashSet;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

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
    subs: BTreeMap<String, Qos>,
    #[serde(skip_serializing_if = "is_zero")]
    cons: BTreeMap<String, Option<Box<ConsumerConfig>>>,
    #[serde(skip_serializing_if = "is_zero")]
    pubrel: Option<Box<ConsumerConfig>>,
    #[serde(skip_serializing_if = "is_zero")]
    v5: Option<V5>,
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
    options: BTreeMap<String, Terms>,
    #[serde(skip_serializing_if = "is_zero")]
    shared: Vec<Shared>,
    /// What the client left unacked, in order.
    #[serde(skip_serializing_if = "is_zero")]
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

impl Record {
    pub(crate) fn of(origin: &str, id: &str, state: &State) -> Self {
        let will = state.will.as_deref().cloned();
        let mut v5 = V5 { expiry: state.expiry_s, left: state.left_ms, will, ..V5::default() };
        let mut subs = BTreeMap::new();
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
            state.is_v5 || !v5.options.is_empty() || !v5.shared.is_empty() || !v5.sent.is_empty();
        let consumers = state.consumers.iter();
        Self {
            origin: origin.to_owned(),
            id: id.to_owned(),
            clean: state.expiry_s == 0,
            subs,
            cons: consumers
                .map(|(sid, config)| (sid.clone(), Some(Box::new(config.full()))))
                .collect(),
            pubrel: state.releases.as_ref().map(|config| Box::new(config.full())),
            v5: is_needed.then_some(v5),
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
        // The record does not say how many unreleased messages there are.
        let unreleased = u16::MAX.into();
        let mut state =
            State { is_v5, expiry_s: expiry, left_ms: left, will, unreleased, ..State::default() };
        let own = self.subs.into_iter().map(|(subject, qos)| {
            let terms = Terms { qos, ..options.get(&subject).copied().unwrap_or_default() };
            (None, subject, terms)
        });
        let shared = shared.into_iter().filter(|one| topic::is_share_name(&one.name));
        let shared = shared.map(|one| (Some(one.name.into()), one.subject, one.options));
        for (share, subject, terms) in own.chain(shared) {
            let Ok(pattern) = Pattern::checked(subject) else { continue };
            let filter = Filter { pattern, share };
            let is_valid = terms.qos <= 2 && terms.id as usize <= LENGTH_MAX;
            if is_valid && (filter.share.is_none() || state.subs.has_room_for(&filter)) {
                state.subs.insert(&filter, terms);
            }
        }
        for (sid, stored) in self.cons {
            if let Some(config) = stored.and_then(|stored| consumers::restored(&sid, &stored)) {
                state.consumers.insert(sid, Box::new(config));
            }
        }
        state.releases = self.pubrel.map(|like| Box::new(consumers::of_releases(hash, &like)));
        if !sent.is_empty() {
            let names: HashSet<Arc<str>> =
                state.consumers.values().map(|config| config.durable_name.clone()).collect();
            for Sent { consumer, seq, id, qos } in sent {
                if let Some(name) = names.get(consumer.as_str()) {
                    state.outbox.restore((name.clone(), seq), id, qos.clamp(1, 2));
                }
            }
        }
        state
    }
}
