//! Wills.
//!
//! A will is stored with the session, for whichever server finds it due: after a delay, a crash or a
//! takeover. Its subject is part of the stored subject, where permissions hold for anybody who writes
//! there. A connection that just ends publishes its will itself, with its own permissions.
//!
//! Either way, a conditional write of the session's record comes first ([`mark`]). So one server publishes
//! the will, and none after the client has returned. If that server fails, the next one only stores the copies.
//!
//! The stream keeps one message for each subject. Equal retained wills without a delay share theirs,
//! so a device that returns with a new client id replaces the will of its lost connection. That will
//! would come late, and overwrite the device's "online".

use super::api::{self, Api, Get, RequestError, unless};
use super::connection::Connection;
use super::connection::ended::Ended;
use super::connection::publish::{Cause, Message};
use super::extras::{Extras, read_properties, write_properties};
use super::names::{self, SESSIONS, WillHeaders};
use super::session::Session;
use super::session::table::Sessions;
use super::wall_ms;
use crate::base::json::is_zero;
use crate::broker::{Post, Posts};
use crate::model::api::errors;
use crate::model::short_hash_of_bytes;
use crate::wire::mqtt::topic::{self, WILL};
use crate::wire::mqtt::{Place, Properties, Will};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A mark that has taken longer is written again. The client's next connection waits longer for a marked
/// will, but not for ever.
const MARK_TIME_MAX: Duration = Duration::from_secs(2);
const MARKS_MAX: usize = 3;

/// A will in the stream of sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredWill {
    pub(super) seq: u64,
    /// In seconds.
    pub(super) delay: u32,
    /// Subscribers may have got it.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) published: bool,
}

impl Connection {
    /// Publishes the will.
    pub(super) fn publish_will(&mut self, will: &Will) -> Result<(), Ended> {
        let subject = topic::to_subject(&will.topic)?;
        let hub = &self.inner.who.hub;
        let extras = Extras::of_packet(Properties::written(&will.properties), || wall_ms(hub));
        let Will { qos, retain, ref payload, .. } = *will;
        self.publish_now(
            &Message { subject: &subject, qos, retain, payload, extras: &extras },
            Cause::Will,
            true,
        )
    }

    /// Whether the client may publish its will, wherever mappings lead it.
    pub(super) fn may_leave(&self, will: &Will) -> bool {
        let Ok(subject) = topic::to_subject(&will.topic) else { return false };
        let scope = self.inner.who.publisher(self.inner.who.hub.env.clock().now()).scope;
        self.check_payload(will.size(), 0).is_ok()
            && !Self::any_destination(&scope, &subject, |to| !Self::may_publish(&scope, to))
    }

    /// Stores the will, if the client may publish it.
    pub(super) async fn store_will(
        &self,
        sessions: &Sessions,
        session: &Session,
        will: &Will,
        expiry_s: u32,
    ) -> Result<Option<Box<StoredWill>>, RequestError> {
        let api = &sessions.api;
        let Some(subject) = topic::to_subject(&will.topic).ok().filter(|_| self.may_leave(will))
        else {
            return Ok(None);
        };
        let mapped =
            api.account.mappings().and_then(|all| all.select(&subject, &mut api.hub.rng()));
        if mapped.as_ref().is_some_and(Vec::is_empty) {
            return Ok(None);
        }
        let subject = String::from_utf8_lossy(mapped.as_deref().unwrap_or(&subject));
        let user = self.inner.who.client.configured_user();
        let (qos, retain, issued) = (will.qos, will.retain, self.inner.issued());
        let mut headers = WillHeaders { qos, retain, user: &user, issued }.block();
        write_properties(&mut headers, &will.properties);
        let slot = if will.retain && will.delay_s.min(expiry_s) == 0 {
            names::mark_origin(&mut headers, &session.hash);
            format!("retained-{}", short_hash_of_bytes(&will.payload))
        } else {
            session.hash.to_string()
        };
        let to = sessions.subject(&format!("{WILL}.{slot}.{subject}"));
        let seq = api.put(&to, &headers, &will.payload).await?;
        Ok(Some(Box::new(StoredWill { seq, delay: will.delay_s, published: false })))
    }
}

async fn fetch(api: &Api, seq: u64) -> Result<Option<api::Message>, RequestError> {
    unless(api.get(SESSIONS.0, Get { seq, ..Get::default() }).await, &errors::NO_MESSAGE_FOUND)
}

/// Notes in the session's record that this server publishes its will now.
///
/// # Errors
/// If another server has taken the session, or the stream is unavailable.
pub(super) async fn mark(sessions: &Sessions, session: &Session) -> Result<(), RequestError> {
    let set = |published| session.lock().will.iter_mut().for_each(|it| it.published = published);
    let clock = sessions.api.hub.env.clock();
    set(true);
    for _ in 0..MARKS_MAX {
        let began = clock.now();
        match session.save_quietly(sessions).await.map_err(|unsaved| unsaved.cause) {
            Err(problem) if problem.is_temporary() || problem.is_conflict() => {
                set(false);
                return Err(problem);
            }
            Ok(()) if !sessions.is_standalone && clock.now().since(began) > MARK_TIME_MAX => {}
            // A full account takes no record from another server either.
            _ => break,
        }
    }
    Ok(())
}

/// Removes the session's stored will, and publishes it first if it `is_due`.
pub(super) async fn end_stored(
    sessions: &Sessions,
    session: &Session,
    is_due: bool,
) -> Result<(), RequestError> {
    let Some(seq) = session.lock().will.as_ref().map(|will| will.seq) else { return Ok(()) };
    let api = &sessions.api;
    let stored = fetch(api, seq).await?;
    // A client may have written the record, and named any message.
    let own = stored.as_ref().and_then(|stored| {
        let prefix = sessions.subject(&format!("{WILL}."));
        let (slot, subject) = stored.subject.strip_prefix(&prefix)?.split_once('.')?;
        let is_own = *slot == *session.hash || names::is_from(&stored.hdrs, &session.hash);
        is_own.then_some((subject, stored))
    });
    if let Some((subject, stored)) = own {
        if is_due {
            publish_stored(sessions, session, subject, stored).await?;
        }
        api.delete_only(SESSIONS.0, seq);
    }
    session.lock().will = None;
    Ok(())
}

/// Whether the user who has left a will could publish this message today.
fn is_still_allowed(sessions: &Sessions, will: &WillHeaders<'_>, message: &Message<'_>) -> bool {
    let subject = message.subject;
    if let Some((operator, issued)) = sessions.ctx.operator.as_ref().zip(will.issued.as_ref()) {
        return operator.would_let_publish(
            &sessions.api.account.name,
            issued,
            subject,
            message.size(),
        );
    }
    // Without authentication a client may name any user.
    let users = &sessions.ctx.settings.load().mqtt.authenticator;
    will.user.is_empty() || !users.required() || users.may_publish(will.user, subject)
}

/// Publishes a stored will, if it is valid. It fails if a stream is unavailable.
async fn publish_stored(
    sessions: &Sessions,
    session: &Session,
    name: &str,
    stored: &api::Message,
) -> Result<(), RequestError> {
    let (block, payload) = (&*stored.hdrs, &*stored.data);
    let (api, subject) = (&sessions.api, name.as_bytes());
    let topic = topic::from_subject(subject).filter(|_| !topic::is_reserved(subject));
    let Some((topic, will)) = topic.zip(WillHeaders::read(block)) else { return Ok(()) };
    let WillHeaders { qos, retain, user, .. } = will;
    let properties = read_properties(block, Place::Will).unwrap_or_default();
    let extras = Extras::of_packet(Properties::written(&properties), || wall_ms(&api.hub));
    let message = Message { subject, qos, retain, payload, extras: &extras };
    let max_payload = usize::try_from(sessions.ctx.settings.load().options.max_payload).ok();
    let mut limits = max_payload.into_iter().chain(api.account.limits().payload);
    if !topic::to_subject(&topic).is_ok_and(|again| *again == *subject)
        || limits.any(|max| message.size() > max)
        || !is_still_allowed(sessions, &will, &message)
    {
        return Ok(());
    }
    let is_live = session.lock().will.as_ref().is_some_and(|will| !will.published);
    if is_live {
        mark(sessions, session).await?;
    }
    let storing = retain.then(|| sessions.retained.backlog.begin());
    if is_live {
        let headers = message.headers();
        let (live, mut posts) = (message.live_headers(&headers, max_payload), Posts::default());
        let (account, to) = (&api.account, subject);
        posts.post_unmapped(&Post { account, to, subject, reply: b"", headers: &live, payload });
        api.send(posts);
    }
    let [retained, mut kept] = message.copies(&topic, &api.server, user);
    if let Some(kept) = &mut kept {
        names::mark_will(kept.headers.to_mut(), &session.hash, stored.seq);
    }
    // Both at once, and without a repeat, which could come after the messages of a device that has returned.
    let copies: Vec<_> = retained.iter().chain(&kept).collect();
    for (at, outcome) in api.put_all(&copies).await.into_iter().enumerate() {
        match outcome {
            Err(problem) if problem.is_temporary() => return Err(problem),
            Ok(seq) if at == 0 => storing.iter().for_each(|it| it.stored_at(seq)),
            _ => {}
        }
    }
    Ok(())
}
