//! A client's messages with QoS 2, from their PUBREL to their PUBCOMP.
//!
//! The PUBRELs of one read are handled together. A conditional write of the session's record releases their
//! messages, so subscribers get none twice. The connection then publishes them, waits until they are stored,
//! removes the unreleased copies, and sends the PUBCOMPs. After a failure in between, the client repeats its
//! PUBREL. Only streams then get the message again, and know it by its id, however late that is.

use super::Connection;
use super::ended::Ended;
use super::publish::{Cause, Message, Outlet};
use super::unreleased::{Entry, Phase, Step, Unreleased};
use crate::broker::CloseReason;
use crate::model::api::errors;
use crate::model::short_hash;
use crate::mqtt::all;
use crate::mqtt::api::{Get, RequestError, unless};
use crate::mqtt::delivery::receiver::Link;
use crate::mqtt::extras::Extras;
use crate::mqtt::names::{self, UNRELEASED, marked_connection, read_unreleased};
use crate::mqtt::session::takeover::TAKEOVER_MAX;
use crate::wire::mqtt::{Ack, Reason, Split, kind, topic};

impl Connection {
    /// Whether PUBRELs wait for their PUBCOMP.
    pub(super) fn is_releasing(&self) -> bool {
        self.unreleased.as_ref().is_some_and(|all| !all.published.is_empty())
    }

    /// The id of a release for the user's streams, or for those of an `importer`.
    pub(super) fn release_id(&self, link: &Link, importer: &str, seq: u64) -> String {
        let scope = id_scope(link) + importer;
        let lasting = self.unreleased.as_ref().and_then(|all| all.lasting_id(&scope, seq));
        lasting.unwrap_or_else(|| names::release_id(&scope, seq))
    }

    /// Its id for MQTT's own stream.
    pub(super) fn stored_release_id(&self, link: &Link, seq: u64) -> String {
        let all = self.unreleased.as_ref().filter(|all| all.slots.0.contains_key(&seq));
        let lasting = all.and_then(|all| all.lasting_id(&id_scope(link), seq));
        lasting.unwrap_or_else(|| names::release_id(&link.sessions.domain, seq))
    }

    /// What has to be done before the PUBREL at the front of `input` is handled.
    pub(super) fn step_before_release(&self, identifier: u16, mut input: &[u8]) -> Option<Step> {
        let Some(all) = &self.unreleased else { return Some(Step::List) };
        all.by_identifier.get(&identifier).filter(|it| all.lasts && it.phase == Phase::Received)?;
        let (mut identifiers, may_pause) = (Vec::new(), self.inner.who.client.is_throttled());
        while !input.is_empty()
            && let Ok(Split::Packet { kind, body, len, .. }) = self.split(input)
        {
            match kind {
                kind::PUBREL => identifiers.extend(Ack::read(kind, body).map(|it| it.identifier)),
                kind::PUBLISH if !may_pause => {}
                kind::PUBACK | kind::PUBREC | kind::PUBCOMP => {}
                // The connection may end there, and subscribers would miss what is released behind it.
                _ => break,
            }
            input = &input[len..];
        }
        Some(Step::Release(identifiers))
    }

    /// Writes the release of these messages to the session's record.
    pub(super) async fn record_releases(
        &mut self,
        Link { sessions, session }: &Link,
        identifiers: &[u16],
    ) -> Result<(), Ended> {
        let Some(all) = &mut self.unreleased else { return Ok(()) };
        for identifier in identifiers {
            match all.by_identifier.get_mut(identifier) {
                // The stream decides on a message whose PUBREL has come before its PUBREC.
                Some(entry) if entry.seq == 0 => _ = all.forget(*identifier),
                Some(entry) if entry.phase == Phase::Received => entry.phase = Phase::Released,
                _ => {}
            }
        }
        let entries = all.by_identifier.values().filter(|entry| entry.phase != Phase::Received);
        let (open, salt) =
            (entries.map(|entry| entry.seq).collect(), sessions.api.hub.rng().next_u64());
        let before = {
            let mut state = session.lock();
            if !state.is_held_by(&self.client) {
                return Err(CloseReason::DuplicateClientId.into());
            }
            let received = &mut state.received;
            let before = received.released.clone();
            if received.salt == 0 {
                received.salt = salt as u32 | 1;
            }
            received.set_released(open);
            all.slots = (received.slots(), received.salt);
            before
        };
        let saved = session.save_quietly(sessions).await;
        Ok(saved.inspect_err(|_| session.lock().received.released = before)?)
    }

    /// Handles a PUBREL in the batch, if its message is stored and in memory. Returns whether it is.
    pub(super) fn release(
        &mut self,
        outlet: &mut Outlet<'_>,
        identifier: u16,
    ) -> Result<bool, Ended> {
        let Some(all) = &mut self.unreleased else { return Ok(false) };
        let Some(seq) = all.by_identifier.get(&identifier).map(|it| it.seq).filter(|seq| *seq > 0)
        else {
            return Ok(false);
        };
        let Some(copy) = all.take_copy(identifier) else { return Ok(false) };
        note_published(all, identifier, seq);
        self.trace_in("PUBREL", || format!("pi={identifier}"));
        let published = self.publish(outlet, &copy.message(), Cause::Release(seq));
        published.map(|()| true).inspect_err(|_| self.client.note_unstored())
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
        let late =
            kept.take_if(|it| session.lock().received.is_late(it.seq, marked_connection(&it.hdrs)));
        if let Some(late) = late {
            sessions.api.delete(UNRELEASED.0, late.seq).await?;
        }
        let Some(all) = &mut self.unreleased else { return Ok(()) };
        let known = all.forget(identifier);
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
        let phase = known.filter(|it| it.seq == kept.seq).map_or(Phase::Received, |it| it.phase);
        all.by_identifier.insert(identifier, Entry::stored(kept.seq, phase));
        let needs_record = all.lasts && phase == Phase::Received;
        // Its PUBLISH may have come to another server, and this one's JetStream may have stopped since the PUBREL.
        if let Some(to) = self.unasked_subject(&topic) {
            sessions.learn(&to).await;
        }
        let is_over = || self.client.endpoint.closing().is_some();
        sessions.user_streams.list(&sessions.api, is_over).await?;
        if needs_record {
            self.record_releases(&link, &[identifier]).await?;
        }
        // A stream that this server does not know of gets the message only as a subscriber does.
        let is_live =
            phase != Phase::Interrupted || !sessions.user_streams.knows_all(&sessions.api);
        self.unreleased.iter_mut().for_each(|all| note_published(all, identifier, kept.seq));
        let (retain, extras) = (flags & 1 != 0, &Extras::stored(&kept.hdrs));
        let message = Message { subject: &subject, qos: 2, retain, payload: &kept.data, extras };
        self.publish_now(&message, Cause::Release(kept.seq), is_live)
            .inspect_err(|_| self.client.note_unstored())?;
        self.settle().await
    }

    /// Removes the published messages from their stream, and sends their PUBCOMPs. They must be stored by now.
    pub(super) async fn complete_releases(&mut self) -> Result<(), Ended> {
        let answers = self.remove_published().await?;
        self.client.send_acks(&answers);
        Ok(())
    }

    /// Completes the releases of a closed connection without an answer, if their messages get stored in time.
    pub(super) async fn finish_releases(&mut self) {
        if !self.is_releasing() {
            return;
        }
        let (client, clock) = (self.client.clone(), self.inner.who.hub.env.clock().clone());
        let finish = async {
            self.await_confirmations(|| client.is_overtaken()).await.ok()?;
            self.send_posts();
            client.settled().await;
            (self.unconfirmed.is_none() && client.has_stored_all()).then_some(())?;
            self.remove_published().await.ok()
        };
        clock.timeout(TAKEOVER_MAX, finish).await;
        let Some(all) = &mut self.unreleased else { return };
        for (identifier, _) in std::mem::take(&mut all.published) {
            all.by_identifier.entry(identifier).and_modify(|it| it.phase = Phase::Interrupted);
        }
    }

    /// Removes the copies of the published messages. Returns their PUBCOMPs.
    async fn remove_published(&mut self) -> Result<Vec<Ack>, RequestError> {
        let (Some(link), Some(all)) = (&self.link, &mut self.unreleased) else {
            return Ok(Vec::new());
        };
        if all.published.is_empty() {
            return Ok(Vec::new());
        }
        remove(link, all).await?;
        let (published, refused) =
            (std::mem::take(&mut all.published), std::mem::take(&mut all.refused));
        published.iter().for_each(|(identifier, _)| _ = all.forget(*identifier));
        let mut state = link.session.lock();
        if state.is_held_by(&self.client) {
            state.may_have_unreleased = !all.by_identifier.is_empty();
            state.received.released.retain(|_| !all.by_identifier.is_empty());
        }
        // A PUBCOMP has only this one code for a failure.
        let answer = |(identifier, seq): &(u16, u64)| match refused.contains(seq) {
            true => Ack::new(kind::PUBCOMP, *identifier).because(Reason::UNKNOWN_IDENTIFIER),
            false => Ack::new(kind::PUBCOMP, *identifier),
        };
        Ok(published.iter().map(answer).collect())
    }
}

/// Sets the ids of a client apart in a stream that also gets those of other accounts and domains.
fn id_scope(Link { sessions, session }: &Link) -> String {
    let client = format!("{} {} {}", sessions.api.account.name, sessions.domain, session.id);
    format!("{}-", short_hash(&client))
}

fn note_published(all: &mut Unreleased, identifier: u16, seq: u64) {
    all.by_identifier.entry(identifier).and_modify(|entry| entry.phase = Phase::Published);
    all.published.push((identifier, seq));
}

/// Removes the copies of the published messages: with one purge if they are the session's oldest.
async fn remove(link: &Link, unreleased: &Unreleased) -> Result<(), RequestError> {
    let (api, seqs) = (&link.sessions.api, unreleased.published.iter().map(|(_, seq)| *seq));
    let last = seqs.clone().max().unwrap_or(0);
    let is_spared = |entry: &Entry| entry.phase == Phase::Published || entry.seq > last;
    if seqs.len() > 1 && unreleased.by_identifier.values().all(is_spared) {
        let filter = link.session.unreleased_subject("*");
        return api.purge(UNRELEASED.0, &filter, last.saturating_add(1)).await;
    }
    let deletions: Vec<_> = seqs.map(|seq| api.delete(UNRELEASED.0, seq)).collect();
    all(deletions).await.into_iter().collect()
}
