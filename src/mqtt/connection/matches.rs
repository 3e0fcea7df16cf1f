//! The retained messages that the filters of one SUBSCRIBE match.
//!
//! Each filter gets its own copy of a message. All copies are charged by the sizes in the index,
//! before anything is loaded.

use crate::auth::permissions::Checker;
use crate::base::Mono;
use crate::base::sorted::Sort as _;
use crate::conn::client::Client;
use crate::mqtt::api::{Message, RequestError};
use crate::mqtt::delivery::writer::Outgoing;
use crate::mqtt::extras::Extras;
use crate::mqtt::retained::{Entry, Retained};
use crate::mqtt::session::subs::Terms;
use crate::mqtt::session::table::Sessions;
use crate::mqtt::{AT_ONCE, Pace, all};
use crate::wire::mqtt::{Qos, topic};
use crate::wire::subject::has_wildcard;
use hashbrown::HashMap;
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Bytes that a copy counts besides its subject and its payload.
const FRAMING: usize = 256;
/// No further message is requested while this many bytes are being loaded.
const LOADING_MAX: usize = 1024 * 1024;
/// Fewer messages are not cached: checking the cache costs about as much as loading them.
const CACHED_MIN: usize = 8;

/// A retained message that is loaded.
pub(super) struct Loaded {
    pub(super) subject: Arc<[u8]>,
    pub(super) seq: u64,
    topic: Vec<u8>,
    qos: Qos,
    payload: Vec<u8>,
    extras: Extras,
}

impl Loaded {
    fn decode(subject: &Arc<[u8]>, message: &Message) -> Option<Self> {
        let topic = topic::from_subject(subject)?;
        let retained = Retained::read(&message.hdrs, &message.data)?;
        let (qos, payload, extras) =
            (retained.qos(), retained.payload.into_owned(), retained.extras);
        Some(Self { subject: subject.clone(), seq: message.seq, topic, qos, payload, extras })
    }

    /// The message for a subscription.
    pub(super) fn outgoing(&self, terms: Terms) -> Outgoing<'_> {
        let (topic, payload, extras) =
            (self.topic[..].into(), self.payload[..].into(), self.extras.clone());
        Outgoing {
            topic,
            payload,
            extras,
            qos: self.qos.min(terms.qos),
            retain: true,
            id: terms.id,
        }
    }

    fn size(&self) -> usize {
        self.payload.len() + self.extras.properties().bytes().len()
    }
}

/// A subject that some filter matches.
struct Found {
    subject: Arc<[u8]>,
    seq: u64,
    size: usize,
    copies: usize,
    cached: Option<Arc<Message>>,
    message: Option<Loaded>,
}

/// The copies would take more room than the client has.
pub(super) struct TooMuch;

/// The retained messages for a SUBSCRIBE.
#[derive(Default)]
pub(super) struct Matches {
    /// Bytes that are not charged yet.
    room: usize,
    found: Vec<Found>,
    /// Positions in `found`.
    by_subject: HashMap<Arc<[u8]>, usize>,
    /// For each pattern, positions in `found` in the order of their subjects.
    lists: VecDeque<Vec<usize>>,
    /// Why the loading has stopped, if JetStream is not available.
    pub(super) failure: Option<RequestError>,
}

impl Matches {
    pub(super) fn with_room(room: usize) -> Self {
        Self { room, ..Self::default() }
    }

    /// Adds a copy of each message that matches `pattern` and that `permissions` do not deny.
    pub(super) fn find(
        &mut self,
        sessions: &Sessions,
        pattern: &str,
        permissions: Option<&Checker>,
    ) -> Result<(), TooMuch> {
        let mut positions = Vec::new();
        if permissions.is_some_and(|user| !user.can_subscribe(pattern.as_bytes(), None)) {
            self.lists.push_back(positions);
            return Ok(());
        }
        let now = sessions.api.hub.env.clock().now();
        let flow = sessions.retained.find(pattern, |subject, entry| {
            if is_denied(permissions, subject)
                || topic::is_reserved(subject)
                || topic::is_hidden(pattern.as_bytes(), subject)
            {
                return ControlFlow::Continue(());
            }
            let at = self.position(subject, entry, now);
            positions.push(at);
            self.found[at].copies += 1;
            match self.charge(FRAMING + subject.len() + self.found[at].size) {
                Ok(()) => ControlFlow::Continue(()),
                Err(TooMuch) => ControlFlow::Break(()),
            }
        });
        if flow.is_break() {
            return Err(TooMuch);
        }
        positions.order_by_key(|at| &*self.found[*at].subject);
        self.lists.push_back(positions);
        Ok(())
    }

    fn position(&mut self, subject: &[u8], entry: &Entry, now: Mono) -> usize {
        if let Some(at) = self.by_subject.get(subject) {
            return *at;
        }
        let (subject, at) = (Arc::<[u8]>::from(subject), self.found.len());
        self.by_subject.insert(subject.clone(), at);
        self.found.push(Found {
            subject,
            seq: entry.seq,
            size: entry.size,
            copies: 0,
            cached: entry.cached(now),
            message: None,
        });
        at
    }

    fn charge(&mut self, bytes: usize) -> Result<(), TooMuch> {
        self.room = self.room.checked_sub(bytes).ok_or(TooMuch)?;
        Ok(())
    }

    /// Loads the messages. Those that cannot be loaded are missing.
    pub(super) async fn load(
        &mut self,
        sessions: &Sessions,
        client: &Client,
        pace: &mut Pace,
    ) -> Result<(), TooMuch> {
        self.use_cache(sessions, pace).await;
        let caches = self.found.len() >= CACHED_MIN;
        let mut missing: VecDeque<usize> = (0..self.found.len()).collect();
        missing.retain(|at| self.found[*at].message.is_none());
        while !missing.is_empty() && client.endpoint.closing().is_none() {
            let (mut loading, mut bytes) = (Vec::new(), 0);
            for found in missing.iter().map(|at| &self.found[*at]).take(AT_ONCE) {
                loading.push(load(sessions, &found.subject, found.seq, client, caches));
                bytes += found.size;
                // With a wildcard in the subject, the answer may be any other message.
                if bytes >= LOADING_MAX || has_wildcard(&found.subject) {
                    break;
                }
            }
            let loaded = all(loading).await;
            for (at, message) in missing.drain(..loaded.len()).zip(loaded) {
                let message = match message {
                    Ok(message) => message,
                    Err(problem) => {
                        self.failure = Some(problem);
                        return Ok(());
                    }
                };
                // The message may have been replaced by a larger one.
                let Found { size, copies, .. } = self.found[at];
                let more = message.as_ref().map_or(0, |one| one.size().saturating_sub(size));
                self.charge(more.saturating_mul(copies))?;
                self.found[at].message = message;
            }
            pace.keep().await;
        }
        Ok(())
    }

    async fn use_cache(&mut self, sessions: &Sessions, pace: &mut Pace) {
        let cached = self.found.iter().filter(|found| found.cached.is_some()).count();
        if cached < CACHED_MIN || !sessions.retained.agrees_with_stream(&sessions.api).await {
            return;
        }
        for batch in self.found.chunks_mut(AT_ONCE) {
            for found in batch {
                found.message =
                    found.cached.take().and_then(|it| Loaded::decode(&found.subject, &it));
            }
            pace.keep().await;
        }
    }

    /// The positions of the next pattern's messages, in the order of [`Self::find`].
    pub(super) fn next_pattern(&mut self) -> Vec<usize> {
        self.lists.pop_front().unwrap_or_default()
    }

    /// The message at a position, if it was loaded.
    pub(super) fn get(&self, at: usize) -> Option<&Loaded> {
        self.found[at].message.as_ref()
    }
}

/// Whether permissions deny the retained message of `subject`.
pub(super) fn is_denied(permissions: Option<&Checker>, subject: &[u8]) -> bool {
    permissions.is_some_and(|user| {
        user.denies_delivery(subject, None) || user.denies_delivery_as_copy(subject)
    })
}

/// Loads the retained message of a subject, which had the sequence `seq`. Only a temporary failure is
/// an error.
pub(super) async fn load(
    sessions: &Sessions,
    of: &Arc<[u8]>,
    seq: u64,
    client: &Client,
    caches: bool,
) -> Result<Option<Loaded>, RequestError> {
    if topic::from_subject(of).is_none() {
        return Ok(None);
    }
    let subject = String::from_utf8_lossy(of);
    let message = match sessions.retained.load(&sessions.api, of, seq).await {
        Ok(Some(message)) => message,
        Ok(None) => return Ok(None),
        Err(e) => {
            client
                .log_warn(&format!("failed to load retained message for subject {subject:?}: {e}"));
            return if e.is_temporary() { Err(e) } else { Ok(None) };
        }
    };
    let Some(loaded) = Loaded::decode(of, &message) else {
        client.log_warn(&format!("failed to decode retained message for subject {subject:?}"));
        return Ok(None);
    };
    if caches {
        sessions.retained.keep_copy(&sessions.api, of, message, loaded.size());
    }
    Ok(Some(loaded))
}
