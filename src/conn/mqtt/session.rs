//! A client's session: its subscriptions, their consumers, and the stored record of both.

use super::api::{Api, ApiError, Nothing, kind, unless};
use super::consumers;
use super::inflight::Inflight;
use super::names::{MESSAGES, RELEASES, SESSIONS, UNRELEASED};
use super::receiver::Receiver;
use crate::base::json::{self, is_zero};
use crate::base::limits::MQTT_SESSION_MAX;
use crate::base::lock::{Guard, Mutex, Rank};
use crate::base::long_step;
use crate::model::{ConsumerConfig, short_hash};
use crate::wire::json::Decoder;
use crate::wire::mqtt::Qos;
use crate::wire::mqtt::topic::Pattern;
use hashbrown::HashMap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

const DELETE_CONSUMER: &str = "CONSUMER.DELETE";
/// Reading or writing a record of this many bytes is a long step.
const LONG_RECORD: usize = 128 * 1024;

/// The session of a client id.
#[derive(Debug)]
pub(super) struct Session {
    /// The client's id.
    pub(super) id: String,
    /// The hash of the id, used in subjects.
    pub(super) hash: String,
    state: Mutex<State>,
}

/// The part of a session that deliveries use and change.
#[derive(Debug, Default)]
pub(super) struct State {
    /// The connection that has the session.
    pub(super) holder: Weak<Receiver>,
    /// The session ends with the connection.
    pub(super) clean: bool,
    /// Sequence of its record; 0 if there is none.
    pub(super) record: u64,
    pub(super) subs: Subs,
    /// The consumers of subscriptions with QoS 1 and 2, by subscription id.
    pub(super) consumers: BTreeMap<String, Box<ConsumerConfig>>,
    /// The consumer of PUBRELs.
    pub(super) releases: Option<Box<ConsumerConfig>>,
    /// Packets that the client has not acked.
    pub(super) inflight: Inflight,
    /// Above 0 if QoS 2 messages of the client may wait for their PUBREL.
    pub(super) unreleased: usize,
    /// How messages for each subscription of the connection reach the client, by subscription id.
    pub(super) routes: HashMap<Box<[u8]>, Route>,
}

/// The QoS of each subscription, by subject.
#[derive(Debug, Default)]
pub(super) struct Subs {
    all: BTreeMap<Pattern, Qos>,
    /// Their size in a record.
    bytes: usize,
}

impl Subs {
    fn size(subject: &Pattern) -> usize {
        subject.len() + r#""":0,"#.len()
    }

    pub(super) fn contains(&self, subject: &Pattern) -> bool {
        self.all.contains_key(subject)
    }

    pub(super) fn has_room_for(&self, subject: &Pattern) -> bool {
        self.bytes + Self::size(subject) <= MQTT_SESSION_MAX || self.contains(subject)
    }

    /// Returns whether anything changed.
    pub(super) fn insert(&mut self, subject: &Pattern, qos: Qos) -> bool {
        let before = self.all.insert(subject.clone(), qos);
        if before.is_none() {
            self.bytes += Self::size(subject);
        }
        before != Some(qos)
    }

    /// Returns whether anything changed.
    pub(super) fn remove(&mut self, subject: &Pattern) -> bool {
        let removed = self.all.remove(subject).is_some();
        if removed {
            self.bytes -= Self::size(subject);
        }
        removed
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Pattern, &Qos)> {
        self.all.iter()
    }
}

/// How messages for a subscription reach the client.
#[derive(Debug)]
pub(super) struct Route {
    /// The granted QoS, which caps that of each message.
    pub(super) qos: Qos,
    /// The filter begins with a wildcard, so it does not match `$` topics.
    pub(super) hides: bool,
    pub(super) way: Way,
    /// Encoded retained messages, to be sent before any live message.
    pub(super) retained: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// Directly from the publisher, with QoS 0.
    Direct,
    /// Through the consumer of this name, if their subject matches the pattern.
    Consumer { name: Arc<str>, pattern: Box<[u8]> },
    /// PUBRELs, through the consumer of this name.
    Releases(Arc<str>),
}

/// The stored form of a session, compatible with upstream.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    #[serde(skip_serializing_if = "is_zero")]
    origin: String,
    #[serde(skip_serializing_if = "is_zero")]
    id: String,
    #[serde(skip_serializing_if = "is_zero")]
    clean: bool,
    #[serde(skip_serializing_if = "is_zero")]
    subs: BTreeMap<String, Qos>,
    #[serde(skip_serializing_if = "is_zero")]
    cons: BTreeMap<String, Option<Box<ConsumerConfig>>>,
    #[serde(skip_serializing_if = "is_zero")]
    pubrel: Option<Box<ConsumerConfig>>,
}

impl Session {
    pub(super) fn new(id: &str) -> Self {
        let state = Mutex::new(Rank::Session, State::default());
        Self { id: id.to_owned(), hash: short_hash(id), state }
    }

    /// The session in a record with this sequence, without whatever no server would have written.
    ///
    /// # Errors
    /// If the record is unreadable, or belongs to another client id with the same hash.
    pub(super) fn restore(id: &str, seq: u64, record: &[u8]) -> Result<Self, Unusable> {
        long_step::run_if(record.len() >= LONG_RECORD, || Self::decode(id, seq, record))
    }

    fn decode(id: &str, seq: u64, record: &[u8]) -> Result<Self, Unusable> {
        let record: Record = Decoder::default().decode(record).map_err(|e| {
            Unusable::Record(format!("unmarshal of session record at sequence {seq}: {e}"))
        })?;
        if record.id != id {
            return Err(Unusable::Collision);
        }
        let session = Self::new(id);
        {
            let mut state = session.lock();
            (state.record, state.clean) = (seq, record.clean);
            for (subject, qos) in record.subs {
                if let (Ok(subject), 0..=2) = (Pattern::checked(subject), qos) {
                    state.subs.insert(&subject, qos);
                }
            }
            // The record does not say how many there are.
            state.unreleased = u16::MAX.into();
            for (sid, stored) in record.cons {
                if let Some(config) = stored.and_then(|stored| consumers::restored(&sid, &stored)) {
                    state.consumers.insert(sid, Box::new(config));
                }
            }
            let releases = record.pubrel.map(|like| consumers::of_releases(&session.hash, &like));
            state.releases = releases.map(Box::new);
        }
        Ok(session)
    }

    pub(super) fn lock(&self) -> Guard<'_, State> {
        self.state.lock()
    }

    /// Whether this connection has the session.
    pub(super) fn is_held_by(&self, client: &Arc<Receiver>) -> bool {
        self.lock().is_held_by(client)
    }

    /// Writes the record.
    pub(super) async fn save(&self, api: &Api, domain: &str) -> Result<(), String> {
        let is_long = self.lock().subs.bytes >= LONG_RECORD;
        let (record, seq) = long_step::run_if(is_long, || {
            let state = self.lock();
            let consumers = state.consumers.iter();
            let record = Record {
                origin: api.server.clone(),
                id: self.id.clone(),
                clean: state.clean,
                subs: state.subs.iter().map(|(subject, qos)| (subject.to_string(), *qos)).collect(),
                cons: consumers.map(|(sid, config)| (sid.clone(), Some(config.clone()))).collect(),
                pubrel: state.releases.clone(),
            };
            (json::compact(&record), state.record)
        });
        let headers = match seq {
            0 => String::new(),
            seq => format!("NATS/1.0\r\nNats-Expected-Last-Subject-Sequence:{seq}\r\n\r\n"),
        };
        let subject = format!("{}{domain}{}", SESSIONS.1, self.hash);
        let about = (kind::STORE_SESSION, self.hash.as_str());
        let stored = api.put(about, &subject, headers.as_bytes(), &record).await;
        let stored = stored
            .map_err(|e| format!("unable to persist session {:?} (seq={seq}): {e}", self.id))?;
        self.lock().record = stored;
        Ok(())
    }

    /// Removes QoS 2 messages that got no PUBREL. The next session reuses their packet identifiers,
    /// and its messages would count as duplicates.
    async fn purge_unreleased(&self, api: &Api) {
        if std::mem::take(&mut self.lock().unreleased) == 0 {
            return;
        }
        let (stream, prefix) = UNRELEASED;
        let request = serde_json::json!({ "filter": format!("{prefix}{}.*", self.id) });
        // A failure must not keep the client out.
        let _ = api.request::<Nothing>(kind::DELETE, "STREAM.PURGE", &[stream], &request).await;
    }

    /// Deletes the session's consumers and record; awaits JetStream's responses only if `waits`.
    pub(super) async fn clear(&self, api: &Api, waits: bool) -> Result<(), String> {
        self.purge_unreleased(api).await;
        let (consumers, releases, record) = {
            let mut state = self.lock();
            state.inflight.clear();
            state.subs = Subs::default();
            let consumers = std::mem::take(&mut state.consumers);
            (consumers, state.releases.take(), std::mem::take(&mut state.record))
        };
        let consumers = consumers.into_values().map(|config| (MESSAGES.0, config));
        let releases = releases.into_iter().map(|config| (RELEASES.0, config));
        for (stream, config) in consumers.chain(releases) {
            let name = &config.durable_name;
            if !waits {
                api.request_only(DELETE_CONSUMER, &[stream, name], &());
                continue;
            }
            let deleted = delete_consumer(api, stream, name).await;
            deleted.map_err(|e| {
                format!("unable to delete consumer {name:?} for session {:?}: {e}", self.id)
            })?;
        }
        match record {
            0 => return Ok(()),
            seq if !waits => api.delete_only(SESSIONS.0, seq),
            seq => {
                let deleted = api.delete(SESSIONS.0, seq).await;
                unless(deleted, ApiError::NO_SEQUENCE).map_err(|e| {
                    let id = &self.id;
                    format!("unable to delete session {id:?} record at sequence {seq}: {e}")
                })?;
            }
        }
        Ok(())
    }
}

/// Why a stored session is not used.
#[derive(Debug)]
pub(super) enum Unusable {
    /// Its record cannot be read.
    Record(String),
    /// The record belongs to another client id.
    Collision,
}

impl State {
    pub(super) fn released(&mut self) {
        self.unreleased = self.unreleased.saturating_sub(1);
    }

    pub(super) fn is_held_by(&self, client: &Arc<Receiver>) -> bool {
        std::ptr::eq(self.holder.as_ptr(), Arc::as_ptr(client))
    }

    /// The sum of `max_ack_pending` over the session's consumers.
    pub(super) fn max_ack_pending(&self) -> i64 {
        self.consumers.values().chain(&self.releases).map(|config| config.max_ack_pending).sum()
    }
}

/// Deletes a consumer if it is there.
pub(super) async fn delete_consumer(api: &Api, stream: &str, name: &str) -> Result<(), ApiError> {
    let deleted =
        api.request::<Nothing>(kind::DELETE_CONSUMER, DELETE_CONSUMER, &[stream, name], &()).await;
    unless(deleted, ApiError::NO_CONSUMER).map(drop)
}
