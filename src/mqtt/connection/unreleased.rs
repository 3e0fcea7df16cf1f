//! A client's messages with QoS 2, from their PUBLISH to their PUBREL.
//!
//! A stream keeps a copy of each, since the PUBREL may come on another connection. That one lists the copies
//! first. A connection also keeps its own messages in memory.

use super::Connection;
use super::ended::Ended;
use super::publish::Message;
use crate::base::Mono;
use crate::base::limits::{MQTT_RECEIVE_MAX, MQTT_UNRELEASED_MAX};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::broker::CloseReason;
use crate::model::api::errors;
use crate::mqtt::Pace;
use crate::mqtt::api::{self, Get, Stored, Then, unless};
use crate::mqtt::delivery::receiver::{Kept, Link};
use crate::mqtt::extras::Extras;
use crate::mqtt::names::{
    UNRELEASED, mark_connection, marked_connection, read_unreleased, unreleased,
};
use crate::store::ids::LASTING;
use crate::wire::mqtt::{Malformed, Publish, Version};
use hashbrown::HashMap;

/// The most copies that are listed: one for each identifier, and as many late ones.
const LISTED_MAX: usize = 2 << 16;

/// The client's messages that have no PUBCOMP yet.
#[derive(Debug, Default)]
pub(super) struct Unreleased {
    pub(super) by_identifier: HashMap<u16, Entry>,
    /// How many of them came on earlier connections.
    inherited: usize,
    /// The size of those in memory.
    bytes: usize,
    /// Identifier and sequence of those that are [`Phase::Published`].
    pub(super) published: Vec<(u16, u64)>,
    /// The sequences of those among them that the user's stream has refused.
    pub(super) refused: SortedSet<u64>,
    /// The identifiers of new messages for which the stream has a late copy.
    displaced: SortedSet<u16>,
    /// The number of this connection in its copies.
    connection: Option<u64>,
    /// Whether the session outlives the connection, so that its record has to know of releases.
    pub(super) lasts: bool,
    /// The slots of the releases in that record, by their sequences, and its salt.
    pub(super) slots: (SortedMap<u64, usize>, u32),
}

#[derive(Debug, Default)]
pub(super) struct Entry {
    /// 0 until it is stored.
    pub(super) seq: u64,
    pub(super) phase: Phase,
    /// `None` if there was no room, or it came on an earlier connection.
    copy: Option<Held>,
    is_inherited: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Received,
    /// The session's record has its release.
    Released,
    /// Subscribers have got it, and streams are storing it.
    Published,
    /// An earlier release has not come to its end. Subscribers may have got it, and streams may lack it.
    Interrupted,
}

/// What JetStream has to do before the next packet is handled.
pub(super) enum Step {
    /// List the copies of earlier connections.
    List,
    /// Remove the one with this identifier, which the client has forgotten.
    Remove(u16),
    /// Record the release of the messages with these identifiers.
    Release(Vec<u16>),
}

#[derive(Debug)]
pub(super) struct Held {
    subject: Box<[u8]>,
    payload: Box<[u8]>,
    retain: bool,
    extras: Extras,
}

impl Held {
    pub(super) fn message(&self) -> Message<'_> {
        let Self { subject, payload, retain, extras } = self;
        Message { subject, qos: 2, retain: *retain, payload, extras }
    }

    fn is_stored_as(&self, stored: &api::Message) -> bool {
        let subject = read_unreleased(&stored.hdrs).map(|(_, subject)| subject);
        subject == Some(&self.subject) && *stored.data == *self.payload
    }
}

fn size(message: &Message<'_>) -> usize {
    message.subject.len() + message.size()
}

impl Entry {
    /// One that is only in the stream.
    pub(super) fn stored(seq: u64, phase: Phase) -> Self {
        Self { seq, phase, ..Self::default() }
    }
}

impl Unreleased {
    /// Whether the PUBREL with this identifier waits for its PUBCOMP.
    pub(super) fn releases(&self, identifier: u16) -> bool {
        self.by_identifier.get(&identifier).is_some_and(|entry| entry.phase == Phase::Published)
    }

    /// The id that the release of `seq` has among all of `scope`, if the client can repeat it after any time.
    pub(super) fn lasting_id(&self, scope: &str, seq: u64) -> Option<String> {
        let (slots, salt) = &self.slots;
        slots.get(&seq).map(|slot| format!("{LASTING}{scope}{slot}/{salt:x}.{seq}"))
    }

    pub(super) fn note_refusal(&mut self, seq: u64) {
        self.refused.insert(seq);
    }

    pub(super) fn take_copy(&mut self, identifier: u16) -> Option<Held> {
        let copy = self.by_identifier.get_mut(&identifier)?.copy.take()?;
        self.bytes -= size(&copy.message());
        Some(copy)
    }

    pub(super) fn forget(&mut self, identifier: u16) -> Option<Entry> {
        self.take_copy(identifier);
        let entry = self.by_identifier.remove(&identifier)?;
        self.inherited -= usize::from(entry.is_inherited);
        Some(entry)
    }

    fn note(&mut self, identifier: u16, kept: Kept) {
        let Some(entry) = self.by_identifier.get_mut(&identifier).filter(|one| one.seq == 0) else {
            return;
        };
        match kept {
            Kept::At(seq) => entry.seq = seq,
            Kept::Before => _ = self.displaced.insert(identifier),
            Kept::Not => _ = self.forget(identifier),
        }
    }
}

impl Connection {
    /// What has to be done before a PUBLISH with QoS 2 is handled.
    pub(super) fn step_before_publish(&self, packet: &Publish<'_>) -> Option<Step> {
        let Some(all) = &self.unreleased else { return Some(Step::List) };
        let is_inherited = all.inherited > 0
            && all.by_identifier.get(&packet.identifier).is_some_and(|it| it.is_inherited);
        (is_inherited && !packet.dup).then_some(Step::Remove(packet.identifier))
    }

    pub(super) async fn take_step(&mut self, step: Step) -> Result<(), Ended> {
        let Some(link) = self.link.clone() else { return Ok(()) };
        match step {
            Step::List => self.unreleased = Some(self.list(&link).await?),
            Step::Remove(identifier) => {
                if let Some(entry) = self.unreleased.as_mut().and_then(|all| all.forget(identifier))
                {
                    link.sessions.api.delete(UNRELEASED.0, entry.seq).await?;
                }
            }
            Step::Release(identifiers) => {
                self.settle().await?;
                self.record_releases(&link, &identifiers).await?;
            }
        }
        Ok(())
    }

    /// Finds the messages that earlier connections have left, and removes late copies.
    async fn list(&self, Link { sessions, session }: &Link) -> Result<Box<Unreleased>, Ended> {
        let (api, filter) = (&sessions.api, session.unreleased_subject("*"));
        let (mut received, lasts, may_have_any) = {
            let state = session.lock();
            (state.received.clone(), state.expiry_s > 0, state.may_have_unreleased)
        };
        let connection = session.connection_number(sessions);
        let slots = (received.slots(), received.salt);
        let mut all = Box::new(Unreleased { connection, lasts, slots, ..Unreleased::default() });
        let (mut seq, mut last, mut pace) = (0_u64, 0, Pace::new(api.hub.env.clock()));
        for _ in (0..LISTED_MAX).take_while(|_| may_have_any) {
            let next = Get { seq: seq.saturating_add(1), next_by_subj: &filter, ..Get::default() };
            let Some(found) = unless(api.get(UNRELEASED.0, next).await, &errors::NO_MESSAGE_FOUND)?
            else {
                break;
            };
            let writer = marked_connection(&found.hdrs);
            if self.client.is_overtaken() {
                return Err(CloseReason::DuplicateClientId.into());
            }
            seq = found.seq;
            let identifier = found.subject.rsplit('.').next().and_then(|it| it.parse().ok());
            if let Some(identifier) = identifier.filter(|_| !received.is_late(seq, writer)) {
                let phase = if all.slots.0.contains_key(&seq) {
                    Phase::Interrupted
                } else {
                    Phase::Received
                };
                // The client may have moved on unnoticed, and its next connection's copy must stay.
                let is_inherited = writer.zip(connection).is_none_or(|(writer, own)| writer < own);
                all.by_identifier
                    .insert(identifier, Entry { seq, phase, copy: None, is_inherited });
                last = seq;
            } else {
                api.delete(UNRELEASED.0, seq).await?;
            }
            pace.keep().await;
        }
        all.inherited = all.by_identifier.values().filter(|it| it.is_inherited).count();
        received.listed = connection.map(|own| (own, last)).unwrap_or_default();
        let mut state = session.lock();
        if state.is_held_by(&self.client) {
            (state.received, state.may_have_unreleased) = (received, last > 0);
        }
        Ok(all)
    }

    /// Stores a QoS 2 message until its PUBREL. The stream rejects a duplicate, and the client gets
    /// a PUBREC either way.
    pub(super) fn keep_unreleased(
        &mut self,
        message: &Message<'_>,
        packet: &Publish<'_>,
        now: Mono,
    ) -> Result<(), Ended> {
        let (identifier, mut headers) =
            (packet.identifier, unreleased(packet.flags(), message.subject));
        message.extras.write(&mut headers);
        self.check_payload(message.size(), headers.len())?;
        // The PUBREL decides. A message that it is certain to refuse gets no room in the stream.
        let scope = self.inner.who.publisher(now).scope;
        let grants = scope.permissions.and_then(|user| user.grants());
        let allows = |to: &[u8]| {
            Self::may_publish(&scope, to)
                || grants.is_some_and(|grants| grants.puts(to))
                || self.client.endpoint.awaits_reply(to)
        };
        if !Self::any_destination(&scope, message.subject, allows) {
            self.deny(message.subject, 2, identifier);
            return Ok(());
        }
        let (Some(Link { sessions, session }), Some(all)) = (&self.link, &mut self.unreleased)
        else {
            return Ok(());
        };
        mark_connection(&mut headers, all.connection);
        if !all.by_identifier.contains_key(&identifier) {
            let open =
                (all.by_identifier.len() - all.inherited).saturating_sub(all.published.len());
            if self.version == Version::V5 && open >= MQTT_RECEIVE_MAX.into() {
                return Err(Malformed::ReceiveMaximum.into());
            }
            let copy = (all.bytes + size(message) <= MQTT_UNRELEASED_MAX).then(|| {
                all.bytes += size(message);
                let (subject, payload) = (message.subject.into(), message.payload.into());
                Held { subject, payload, retain: message.retain, extras: message.extras.clone() }
            });
            all.by_identifier.insert(identifier, Entry { copy, ..Entry::default() });
            session.lock().may_have_unreleased = true;
        }
        let stored = Stored { client: self.client.clone(), then: Then::Receive(identifier) };
        let to = session.unreleased_subject(identifier);
        sessions.api.store(&mut self.posts, to.as_bytes(), &headers, message.payload, stored);
        Ok(())
    }

    /// Takes over what the stream has answered.
    pub(super) fn note_kept(&mut self) {
        if let Some(all) = &mut self.unreleased {
            self.client
                .take_kept()
                .into_iter()
                .for_each(|(identifier, kept)| all.note(identifier, kept));
        }
    }

    /// Stores new messages in the place of late copies with their identifiers.
    pub(super) async fn replace_leftovers(&mut self) -> Result<(), Ended> {
        let (Some(Link { sessions, session }), Some(all)) = (&self.link, &mut self.unreleased)
        else {
            return Ok(());
        };
        let (api, displaced) = (&sessions.api, std::mem::take(&mut all.displaced));
        // All go first: after a failure, the client repeats its messages with the DUP flag.
        let mut replaced = Vec::new();
        for identifier in displaced {
            let subject = session.unreleased_subject(identifier);
            let last = Get { last_by_subj: &subject, ..Get::default() };
            if let Some(found) =
                unless(api.get(UNRELEASED.0, last).await, &errors::NO_MESSAGE_FOUND)?
            {
                let writers = marked_connection(&found.hdrs).zip(all.connection);
                // The client may have moved unnoticed, and released that message by its sequence.
                if writers.is_some_and(|(writer, own)| writer > own) {
                    return Err(CloseReason::DuplicateClientId.into());
                }
                // So it may have this connection's own, which was sent to two leaders.
                if writers.is_some_and(|(writer, own)| writer == own)
                    && let Some(entry) = all.by_identifier.get_mut(&identifier)
                    && entry.copy.as_ref().is_some_and(|copy| copy.is_stored_as(&found))
                {
                    entry.seq = found.seq;
                    continue;
                }
                api.delete(UNRELEASED.0, found.seq).await?;
            }
            replaced.push((identifier, subject));
        }
        for (identifier, subject) in replaced {
            let Some(Entry { seq, copy: Some(copy), .. }) = all.by_identifier.get_mut(&identifier)
            else {
                // Without a PUBREC, the client sends the message again.
                return Err(format!("packet identifier {identifier} was still in use").into());
            };
            let mut headers = unreleased(2 << 1 | u8::from(copy.retain), &copy.subject);
            copy.extras.write(&mut headers);
            mark_connection(&mut headers, all.connection);
            *seq = api.put(&subject, &headers, &copy.payload).await?;
        }
        Ok(())
    }
}
