//! A client's messages with QoS 2, from their PUBLISH to their PUBCOMP.
//!
//! A stream keeps each until its PUBREL, which may come on another connection. The connection also
//! keeps them in memory, so that it handles the PUBRELs of one read together: it publishes their
//! messages, waits until those are stored, removes the unreleased copies, and sends the PUBCOMPs.

use super::Connection;
use super::ended::Ended;
use super::publish::{Cause, Message, Outlet};
use crate::base::Mono;
use crate::base::limits::{MQTT_RECEIVE_MAX, MQTT_UNRELEASED_MAX};
use crate::base::sorted::SortedSet;
use crate::broker::CloseReason;
use crate::model::api::errors;
use crate::mqtt::all;
use crate::mqtt::api::{self, Get, RequestError, Stored, Then, unless};
use crate::mqtt::delivery::receiver::{Kept, Link};
use crate::mqtt::extras::Extras;
use crate::mqtt::names::{
    UNRELEASED, mark_connection, marked_connection, read_unreleased, unreleased,
};
use crate::wire::mqtt::publish::DUP;
use crate::wire::mqtt::{Ack, Malformed, Publish, Reason, Version, kind, topic};
use hashbrown::HashMap;

/// The unreleased messages that came on this connection.
#[derive(Debug, Default)]
pub(super) struct Unreleased {
    by_identifier: HashMap<u16, Entry>,
    /// The size of the copies.
    bytes: usize,
    /// Identifier and sequence of those that are published, and still in the stream.
    released: Vec<(u16, u64)>,
    /// The sequences of those among them that the user's stream has refused.
    refused: SortedSet<u64>,
    /// The identifiers of new messages for which the stream has an earlier one.
    displaced: SortedSet<u16>,
    /// The stream is known to have none from earlier connections.
    are_all: bool,
    /// The number of this connection in its copies. It must not change.
    connection: Option<u64>,
}

#[derive(Debug)]
struct Entry {
    /// 0 until it is stored, and if the stream has an earlier message instead.
    seq: u64,
    /// `None` if there was no room, or it is not the stored message.
    copy: Option<Held>,
    /// The client has not sent it before.
    is_new: bool,
    is_released: bool,
}

#[derive(Debug)]
struct Held {
    subject: Box<[u8]>,
    payload: Box<[u8]>,
    retain: bool,
    extras: Extras,
}

impl Held {
    fn message(&self) -> Message<'_> {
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

impl Unreleased {
    fn new(link: &Link) -> Box<Self> {
        let connection = link.session.connection_number(&link.sessions);
        Box::new(Self { connection, ..Self::default() })
    }

    /// Whether PUBRELs wait for their PUBCOMP.
    pub(super) fn is_releasing(&self) -> bool {
        !self.released.is_empty()
    }

    /// Whether the PUBREL with this identifier waits for its PUBCOMP.
    pub(super) fn releases(&self, identifier: u16) -> bool {
        self.by_identifier.get(&identifier).is_some_and(|entry| entry.is_released)
    }

    pub(super) fn note_refusal(&mut self, seq: u64) {
        self.refused.insert(seq);
    }

    fn take_copy(&mut self, identifier: u16) -> Option<Held> {
        let copy = self.by_identifier.get_mut(&identifier)?.copy.take()?;
        self.bytes -= size(&copy.message());
        Some(copy)
    }

    fn forget(&mut self, identifier: u16) {
        self.take_copy(identifier);
        self.by_identifier.remove(&identifier);
    }

    fn note(&mut self, identifier: u16, kept: Kept) {
        let Some(entry) = self.by_identifier.get_mut(&identifier).filter(|one| one.seq == 0) else {
            return;
        };
        match kept {
            Kept::At(seq) => entry.seq = seq,
            Kept::Before if std::mem::take(&mut entry.is_new) => {
                _ = self.displaced.insert(identifier)
            }
            Kept::Before if self.displaced.contains(&identifier) => {}
            Kept::Before => {
                self.take_copy(identifier);
                self.are_all = false;
            }
            Kept::Not => self.forget(identifier),
        }
    }
}

impl Connection {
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
        let Some(link @ Link { sessions, session }) = &self.link else { return Ok(()) };
        let all = self.unreleased.get_or_insert_with(|| Unreleased::new(link));
        mark_connection(&mut headers, all.connection);
        if !all.by_identifier.contains_key(&identifier) {
            let open = all.by_identifier.len() - all.released.len();
            if self.version == Version::V5 && open >= MQTT_RECEIVE_MAX.into() {
                return Err(Malformed::ReceiveMaximum.into());
            }
            let copy = (all.bytes + size(message) <= MQTT_UNRELEASED_MAX).then(|| {
                all.bytes += size(message);
                let (subject, payload) = (message.subject.into(), message.payload.into());
                Held { subject, payload, retain: message.retain, extras: message.extras.clone() }
            });
            all.by_identifier.insert(
                identifier,
                Entry { seq: 0, copy, is_new: !packet.dup, is_released: false },
            );
            let mut state = session.lock();
            all.are_all |= state.unreleased == 0;
            state.unreleased += 1;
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

    /// Stores new messages in the place of earlier ones with their identifiers, which no PUBREL will
    /// release: a client has forgotten them, or a stalled server stored them after the client had left.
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
            all.are_all = false;
        }
        Ok(())
    }

    /// Handles a PUBREL in the batch, if its message is stored and in memory. Returns whether it is.
    pub(super) fn release(
        &mut self,
        outlet: &mut Outlet<'_>,
        identifier: u16,
    ) -> Result<bool, Ended> {
        let Some(all) = &mut self.unreleased else { return Ok(false) };
        let entry = all.by_identifier.get_mut(&identifier);
        let Some(entry) = entry.filter(|entry| entry.seq > 0 && entry.copy.is_some()) else {
            return Ok(false);
        };
        entry.is_released = true;
        let seq = entry.seq;
        all.released.push((identifier, seq));
        let Some(copy) = all.take_copy(identifier) else { return Ok(false) };
        self.trace_in("PUBREL", || format!("pi={identifier}"));
        self.publish(outlet, &copy.message(), Cause::Release(seq)).map(|()| true)
    }

    /// Handles any other PUBREL, by the message in the stream.
    pub(super) async fn release_stored(&mut self, identifier: u16) -> Result<(), Ended> {
        self.trace_in("PUBREL", || format!("pi={identifier}"));
        let Some(link) = self.link.clone() else { return Ok(()) };
        let Link { sessions, session } = &link;
        let answer = Ack::new(kind::PUBCOMP, identifier);
        let subject = session.unreleased_subject(identifier);
        let last = Get { last_by_subj: &subject, ..Get::default() };
        let mut kept =
            unless(sessions.api.get(UNRELEASED.0, last).await, &errors::NO_MESSAGE_FOUND)?;
        self.unreleased.get_or_insert_with(|| Unreleased::new(&link)).forget(identifier);
        let writer = kept.as_ref().and_then(|kept| marked_connection(&kept.hdrs));
        let is_late = writer.is_some_and(|it| session.lock().repeats.is_late(identifier, it));
        if let Some(late) = kept.take_if(|_| is_late) {
            sessions.api.delete(UNRELEASED.0, late.seq).await?;
        }
        let Some(kept) = kept else {
            // An earlier PUBREL has published the message.
            self.client.send_acks(&[answer.because(Reason::UNKNOWN_IDENTIFIER)]);
            return Ok(());
        };
        // Any client with the permission may have written the record.
        let (flags, stored) = read_unreleased(&kept.hdrs).unwrap_or_default();
        let topic = topic::from_subject(stored).unwrap_or_default();
        let Ok(subject) = topic::to_subject(&topic) else {
            sessions.api.delete_only(UNRELEASED.0, kept.seq);
            self.client.send_acks(&[answer]);
            return Err("invalid message in QoS2 PUBREL stream".to_owned().into());
        };
        // Its PUBLISH may have come to another server, and this one's JetStream may have stopped since the PUBREL.
        if let Some(to) = self.unasked_subject(&topic) {
            sessions.learn(&to).await;
        }
        let is_over = || self.client.endpoint.closing().is_some();
        sessions.user_streams.list(&sessions.api, is_over).await?;
        let all = self.unreleased.get_or_insert_with(|| Unreleased::new(&link));
        let is_new = writer == all.connection && flags & DUP == 0;
        let entry = Entry { seq: kept.seq, copy: None, is_new, is_released: true };
        all.by_identifier.insert(identifier, entry);
        all.released.push((identifier, kept.seq));
        let (retain, extras) = (flags & 1 != 0, &Extras::stored(&kept.hdrs));
        let message = Message { subject: &subject, qos: 2, retain, payload: &kept.data, extras };
        self.publish_now(&message, Cause::Release(kept.seq))?;
        self.settle().await
    }

    /// Removes the released messages from their stream, and sends their PUBCOMPs. Their published
    /// copies must be stored by now: after a failure, the client repeats the PUBREL.
    pub(super) async fn complete_releases(&mut self) -> Result<(), Ended> {
        let (Some(link), Some(unreleased)) = (&self.link, &mut self.unreleased) else {
            return Ok(());
        };
        let released = std::mem::take(&mut unreleased.released);
        if released.is_empty() {
            return Ok(());
        }
        save_repeats(link, unreleased, &released).await?;
        released.iter().for_each(|(identifier, _)| unreleased.forget(*identifier));
        remove(link, unreleased, released.iter().map(|(_, seq)| *seq).collect()).await?;
        {
            let mut state = link.session.lock();
            let least = unreleased.by_identifier.len() + usize::from(!unreleased.are_all);
            state.unreleased = state.unreleased.saturating_sub(released.len()).max(least);
        }
        let refused = std::mem::take(&mut unreleased.refused);
        // A PUBCOMP has only this one code for a failure.
        let answer = |(identifier, seq): &(u16, u64)| match refused.contains(seq) {
            true => Ack::new(kind::PUBCOMP, *identifier).because(Reason::UNKNOWN_IDENTIFIER),
            false => Ack::new(kind::PUBCOMP, *identifier),
        };
        self.client.send_acks(&released.iter().map(answer).collect::<Vec<_>>());
        Ok(())
    }
}

/// Writes to the session's record which of these messages an earlier connection may have sent too.
/// Until they are removed, their own copies keep a late one out of the stream.
async fn save_repeats(link: &Link, all: &Unreleased, released: &[(u16, u64)]) -> Result<(), Ended> {
    let Some(connection) = all.connection else { return Ok(()) };
    let mut is_changed = false;
    for (identifier, _) in released {
        if all.by_identifier.get(identifier).is_some_and(|entry| !entry.is_new) {
            link.session.lock().repeats.note(*identifier, connection);
            is_changed = true;
        }
    }
    if is_changed {
        Box::pin(link.session.save(&link.sessions)).await?;
    }
    Ok(())
}

/// Removes messages from the stream: with one purge if they are the session's oldest.
async fn remove(link: &Link, rest: &mut Unreleased, seqs: Vec<u64>) -> Result<(), RequestError> {
    let (api, filter) = (&link.sessions.api, link.session.unreleased_subject("*"));
    let (first, last) =
        (seqs.iter().copied().min().unwrap_or(0), seqs.iter().copied().max().unwrap_or(0));
    if seqs.len() > 1 && rest.by_identifier.values().all(|entry| entry.seq > last) {
        if !rest.are_all {
            let oldest =
                api.get(UNRELEASED.0, Get { next_by_subj: &filter, ..Get::default() }).await;
            rest.are_all = oldest.is_ok_and(|oldest| oldest.seq >= first);
        }
        if rest.are_all {
            return api.purge(UNRELEASED.0, &filter, last.saturating_add(1)).await;
        }
    }
    let deleted =
        all(seqs.into_iter().map(|seq| api.delete(UNRELEASED.0, seq)).collect::<Vec<_>>()).await;
    deleted.into_iter().collect()
}
