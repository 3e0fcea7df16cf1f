//! A client's session: its subscriptions, their consumers, and what is on its way to the client.
//!
//! ```text
//! subs.rs      its subscriptions
//! record.rs    its stored form
//! received.rs  what that says about the client's messages with QoS 2
//! table.rs     the sessions of an account
//! takeover.rs  ends the connection that has one, for a new connection
//! cache.rs     how many of them stay in memory without a client
//! expiry.rs    their deadlines
//! orphans.rs   those whose server is gone
//! ```
//!
//! A connection has ended, for its successor, once its streams have answered and the routes have
//! made a round trip.

mod cache;
mod expiry;
mod orphans;
mod received;
mod record;
pub(super) mod subs;
pub(super) mod table;
pub(super) mod takeover;

use super::Pace;
use super::api::{Api, Get, RequestError, kind, unless};
use super::consumers::{self, Durable};
use super::delivery::Routes;
use super::delivery::outbox::Outbox;
use super::delivery::receiver::Receiver;
use super::delivery::requests::Requests;
use super::delivery::writer::Aliases;
use super::names::{MESSAGES, RELEASES, SESSIONS, UNRELEASED};
use super::shared::{self, Pulls};
use super::will::StoredWill;
use crate::base::json::{self, Decoder};
use crate::base::lock::{Guard, Mutex, Rank};
use crate::base::long_step;
use crate::base::small_map::SmallMap;
use crate::model::api::errors;
use crate::model::short_hash;
use crate::wire::mqtt::connect::is_token;
pub(super) use received::Received;
pub(super) use record::Memberships;
use record::Record;
use serde::de::DeserializeOwned;
use std::sync::{Arc, Weak};
use subs::Subs;
use table::Sessions;
use thiserror::Error;

/// The expiry of a session that does not expire.
pub(super) const NEVER: u32 = u32::MAX;
/// Reading or writing a record of this many bytes is a long step.
const LONG_RECORD: usize = 128 * 1024;
/// About the bytes of a consumer besides its texts, in a record as in memory.
const CONSUMER_SIZE: usize = 192;

/// The session of a client id.
#[derive(Debug)]
pub(super) struct Session {
    /// The client's id.
    pub(super) id: Box<str>,
    /// The hash of the id, used in subjects.
    pub(super) hash: Box<str>,
    state: Mutex<State>,
}

/// The part of a session that deliveries use and change.
#[derive(Debug, Default)]
pub(super) struct State {
    /// The connection that has the session.
    pub(super) holder: Weak<Receiver>,
    /// The one that has let go of it, while its last messages are on their way.
    pub(super) leaving: Weak<Receiver>,
    /// Whether its last client spoke MQTT 5.
    pub(super) is_v5: bool,
    /// How long the session outlives its connection.
    pub(super) expiry_s: u32,
    /// When its client left, in milliseconds since 1970. `None` while some server has the client.
    pub(super) left_ms: Option<u64>,
    pub(super) will: Option<Box<StoredWill>>,
    /// Sequence of its record; 0 if there is none.
    pub(super) record: u64,
    /// The sequence of the record that its latest connection has written first.
    pub(super) connection: u64,
    /// The record lacks that the client has left.
    pub(super) is_unsaved: bool,
    /// The other server whose record it was read from, unless it was written since.
    foreign: Option<Box<str>>,
    pub(super) subs: Subs,
    /// The consumers of subscriptions with QoS 1 and 2, by subscription id.
    pub(super) consumers: SmallMap<String, Box<Durable>>,
    /// The consumer of PUBRELs.
    pub(super) releases: Option<Box<Durable>>,
    pub(super) outbox: Outbox,
    /// Whether its record lists some of the outbox's open identifiers.
    pub(super) lists_identifiers: bool,
    /// Whether messages with QoS 2 of the client may wait for their PUBREL.
    pub(super) may_have_unreleased: bool,
    pub(super) received: Received,
    pub(super) live: Live,
}

/// What ends with the connection.
#[derive(Debug, Default)]
pub(super) struct Live {
    pub(super) routes: Routes,
    pub(super) aliases: Aliases,
    pub(super) pulls: Pulls,
    pub(super) requests: Requests,
}

/// Why a stored session is not used.
#[derive(Debug)]
pub(super) enum Unusable {
    /// Its record cannot be read.
    Record(String),
    /// The record belongs to another client id.
    Collision,
}

/// A record that was not written.
#[derive(Debug, Error)]
#[error("unable to persist session {id:?} (seq={seq}): {cause}")]
pub(super) struct Unsaved {
    id: String,
    seq: u64,
    pub(super) cause: RequestError,
}

/// Decodes the record with this sequence.
pub(super) fn read_record(seq: u64, record: &[u8]) -> Result<Record, Unusable> {
    read_part(seq, record)
}

/// Like [`read_record`], for the fields that `T` has.
pub(super) fn read_part<T: DeserializeOwned + Default>(
    seq: u64,
    record: &[u8],
) -> Result<T, Unusable> {
    let read = long_step::run_if(record.len() >= LONG_RECORD, || Decoder::default().decode(record));
    read.map_err(|e| {
        Unusable::Record(format!("unmarshal of session record at sequence {seq}: {e}"))
    })
}

impl Session {
    pub(super) fn new(id: &str) -> Self {
        let state = Mutex::new(Rank::Session, State::default());
        Self { id: id.into(), hash: short_hash(id).into(), state }
    }

    /// The session in a record with this sequence.
    pub(super) fn restore(seq: u64, record: Record) -> Self {
        let session = Self::new(&record.id);
        *session.lock() = State { record: seq, ..record.into_state(&session.hash) };
        session
    }

    pub(super) fn lock(&self) -> Guard<'_, State> {
        self.state.lock()
    }

    /// Whether this connection has the session.
    pub(super) fn is_held_by(&self, client: &Arc<Receiver>) -> bool {
        self.lock().is_held_by(client)
    }

    /// The connection that has the session.
    pub(super) fn holder(&self) -> Option<Arc<Receiver>> {
        self.lock().holder.upgrade()
    }

    /// The connection that a new one must wait for.
    pub(super) fn last_connection(&self) -> Option<Arc<Receiver>> {
        let state = self.lock();
        state.holder.upgrade().or_else(|| state.leaving.upgrade())
    }

    /// Writes the record, unless another server has written it since this one did or read it.
    pub(super) async fn save(&self, sessions: &Sessions) -> Result<(), Unsaved> {
        self.write(sessions, (kind::STORE_SESSION, &self.hash)).await
    }

    /// Whether it ends with its connection, and no other process can get to see it. Its consumers
    /// then need no files.
    pub(super) fn is_volatile(&self, sessions: &Sessions) -> bool {
        sessions.is_standalone && self.lock().expiry_s == 0
    }

    /// Like [`Self::save`], after a change of the subscriptions. The record of a volatile session
    /// only has to name what a restart must remove.
    pub(super) async fn save_subs(&self, sessions: &Sessions) -> Result<(), Unsaved> {
        let leaves_files = {
            let state = self.lock();
            state.releases.is_some() || state.subs.has_shared()
        };
        if leaves_files || !self.is_volatile(sessions) { self.save(sessions).await } else { Ok(()) }
    }

    /// Like [`Self::save`], but other servers do not take it for a new connection.
    pub(super) async fn save_quietly(&self, sessions: &Sessions) -> Result<(), Unsaved> {
        self.write(sessions, (kind::STORE, "")).await
    }

    async fn write(&self, sessions: &Sessions, about: (&'static str, &str)) -> Result<(), Unsaved> {
        let (api, is_long) = (&sessions.api, self.lock().record_size() >= LONG_RECORD);
        let (record, seq, lists_identifiers) = long_step::run_if(is_long, || {
            let state = self.lock();
            let record = json::compact(&Record::of(&api.server, &self.id, &state));
            (record, state.record, state.has_open_identifiers())
        });
        let headers = match seq {
            0 => String::new(),
            seq => format!("NATS/1.0\r\nNats-Expected-Last-Subject-Sequence:{seq}\r\n\r\n"),
        };
        let (subject, repeats) = (sessions.subject(&self.hash), api.repeats(about.0));
        let unsaved = |cause| Unsaved { id: self.id.to_string(), seq, cause };
        let written = loop {
            match api.put_once(about, &subject, headers.as_bytes(), &record).await {
                Err(problem) if repeats.follow(&problem).await => {}
                outcome => break outcome.map_err(unsaved)?,
            }
            // The lost write may have taken effect, and so may one of another server.
            let last = Get { last_by_subj: &subject, ..Get::default() };
            match unless(api.get(SESSIONS.0, last).await, &errors::NO_MESSAGE_FOUND)
                .map_err(unsaved)?
            {
                Some(last) if last.seq != seq && last.data == record => {
                    if about.0 == kind::STORE_SESSION {
                        sessions.announce(&self.hash, last.seq);
                    }
                    break last.seq;
                }
                Some(last) if last.seq != seq => return Err(unsaved(RequestError::conflict())),
                _ => {}
            }
        };
        let mut state = self.lock();
        (state.record, state.foreign, state.lists_identifiers) = (written, None, lists_identifiers);
        Ok(())
    }

    /// Removes QoS 2 messages that got no PUBREL. The next session reuses their packet identifiers,
    /// and its messages would count as duplicates.
    async fn purge_unreleased(&self, api: &Api) {
        if std::mem::take(&mut self.lock().may_have_unreleased) {
            // A failure must not keep the client out.
            let _ = api.purge(UNRELEASED.0, &self.unreleased_subject("*"), 0).await;
        }
    }

    /// A number for the connection that has the session, above those of its earlier ones. `None` if no
    /// write of one can come late (`received.rs`): it ends with its connection, or has only this server.
    pub(super) fn connection_number(&self, sessions: &Sessions) -> Option<u64> {
        let state = self.lock();
        (state.expiry_s > 0 && !sessions.is_standalone).then_some(state.connection)
    }

    /// The subject under which the client's message with this identifier awaits its PUBREL.
    pub(super) fn unreleased_subject(&self, identifier: impl std::fmt::Display) -> String {
        match is_token(self.id.as_bytes()) {
            true => format!("{}{}.{identifier}", UNRELEASED.1, self.id),
            // The further token sets it apart from a client whose id is that hash.
            false => format!("{}{}.hash.{identifier}", UNRELEASED.1, self.hash),
        }
    }

    /// Deletes the session's consumers and record; awaits JetStream's responses only if `waits`.
    pub(super) async fn clear(&self, sessions: &Sessions, waits: bool) -> Result<(), String> {
        let api = &sessions.api;
        self.purge_unreleased(api).await;
        let (subs, consumers, releases, record) = {
            let state = &mut *self.lock();
            (state.outbox, state.received) = Default::default();
            let (subs, consumers) =
                (std::mem::take(&mut state.subs), std::mem::take(&mut state.consumers));
            (subs, consumers, state.releases.take(), std::mem::take(&mut state.record))
        };
        for group in subs.iter().filter_map(|(filter, _)| filter.group()).collect::<Vec<_>>() {
            shared::leave(sessions, &group, &self.hash).await;
        }
        let consumers = consumers.into_values().map(|config| (MESSAGES.0, config));
        let all: Vec<_> = consumers.chain(releases.map(|config| (RELEASES.0, config))).collect();
        let (mut deleted, mut pace) = (Ok(()), Pace::new(api.hub.env.clock()));
        for (stream, config) in all {
            pace.keep().await;
            let name = &config.durable_name;
            // Go on after a failure, since the record may not name the others.
            if !waits || deleted.is_err() {
                api.request_only(consumers::DELETE, &[stream, name], &());
                continue;
            }
            deleted = consumers::delete(api, stream, name).await.map_err(|e| {
                format!("unable to delete consumer {name:?} for session {:?}: {e}", self.id)
            });
        }
        deleted?;
        match record {
            0 => return Ok(()),
            seq if !waits => api.delete_only(SESSIONS.0, seq),
            seq => {
                api.delete(SESSIONS.0, seq).await.map_err(|e| {
                    let id = &self.id;
                    format!("unable to delete session {id:?} record at sequence {seq}: {e}")
                })?;
            }
        }
        Ok(())
    }
}

impl State {
    pub(super) fn is_held_by(&self, client: &Arc<Receiver>) -> bool {
        std::ptr::eq(self.holder.as_ptr(), Arc::as_ptr(client))
    }

    /// Whether a client continues the session at this time, unless it asks for a new one.
    pub(super) fn is_present(&self, now_ms: u64) -> bool {
        self.record > 0 && self.expiry_s > 0 && self.ends_ms().is_none_or(|at| at > now_ms)
    }

    /// Whether its record has to list packet identifiers.
    pub(super) fn has_open_identifiers(&self) -> bool {
        self.expiry_s > 0 && self.outbox.open_identifiers().next().is_some()
    }

    /// About the bytes of its subscriptions and consumers.
    fn record_size(&self) -> usize {
        let messages = self.consumers.iter().map(|(sid, config)| sid.len() + config.text_len());
        let texts = messages.chain(self.releases.iter().map(|config| config.text_len()));
        self.subs.bytes() + texts.map(|len| CONSUMER_SIZE + len).sum::<usize>()
    }

    fn after_leaving(&self, seconds: u32) -> Option<u64> {
        let left_ms = self.left_ms.filter(|_| seconds != NEVER)?;
        Some(left_ms.saturating_add(u64::from(seconds) * 1000))
    }

    /// When the session ends; `None` if it does not, or its client has not left.
    pub(super) fn ends_ms(&self) -> Option<u64> {
        self.after_leaving(self.expiry_s)
    }

    /// How long the stored will waits: for its delay, or for the end of the session.
    pub(super) fn will_delay_s(&self) -> Option<u32> {
        Some(self.will.as_ref()?.delay.min(self.expiry_s))
    }

    /// When the stored will is due.
    pub(super) fn will_due_ms(&self) -> Option<u64> {
        self.after_leaving(self.will_delay_s()?)
    }
}
