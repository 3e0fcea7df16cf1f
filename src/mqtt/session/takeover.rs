//! Ends the connection that has a session, on whichever server, before a new one gets its CONNACK.
//!
//! So a client id has one order: what the old connection has sent, then its will, then all of the new
//! one. A server that does not take part, such as upstream's, learns of the new connection from its record.

use super::Session;
use super::table::Sessions;
use crate::base::text::parse_u64;
use crate::broker::{Arrival, CloseReason, Posts, Subscription};
use crate::mqtt::api::{is_reply_of, kind};
use crate::mqtt::delivery::receiver::Receiver;
use crate::mqtt::names::is_name;
use crate::wire::mqtt::topic::RESERVED;
use std::sync::Arc;
use std::time::Duration;

/// How long a new connection waits for the one that it replaces.
pub(crate) const TAKEOVER_MAX: Duration = Duration::from_secs(2);
/// How long a session is then left alone, for the new connection to write its record.
pub(crate) const CLAIM_MAX: Duration = Duration::from_secs(5);

/// Where a server is asked to end a connection, by the hash of its session and the sequence of its record.
pub(super) fn subject(server: &str) -> String {
    format!("{RESERVED}JSA.{server}.{}", kind::TAKE_OVER)
}

impl Sessions {
    /// Ends the connection that has the session, and waits for that. Returns its label if it was of
    /// this server, and its client had not left.
    pub(crate) async fn replace_holder(&self, session: &Session) -> Option<String> {
        let Some(before) = session.last_connection() else {
            self.replace_remote_holder(session).await;
            return None;
        };
        let label = before.endpoint.label();
        let was_open = before.endpoint.close(CloseReason::DuplicateClientId);
        before.gone_or_overtaken(TAKEOVER_MAX).await;
        (was_open && !before.has_disconnected()).then(|| {
            self.replaced(&session.id);
            label.to_string()
        })
    }

    async fn replace_remote_holder(&self, session: &Session) {
        let (server, seq) = {
            let state = session.lock();
            (state.foreign.clone().filter(|_| state.left_ms.is_none()), state.record)
        };
        // A client may have written the record.
        let server = server.filter(|name| is_name(name) && !self.watch.is_silent(name));
        let Some(to) = server.as_deref().map(subject) else { return };
        let listens = |sub: &Arc<Subscription>| sub.subject() == to.as_bytes();
        if self.api.account.sublist.find(to.as_bytes(), listens).is_some() {
            self.api.take_over(&to, &format!("{} {seq}", session.hash)).await;
        }
    }

    /// Ends a connection at the request of another server, and answers once it has.
    pub(super) fn give_way(self: &Arc<Self>, request: &Arrival<'_>, posts: &mut Posts) {
        if !is_reply_of(kind::TAKE_OVER, request.reply) {
            return;
        }
        let closed = || {
            let (hash, seq) = std::str::from_utf8(request.payload).ok()?.split_once(' ')?;
            let (session, seq) = (self.by_hash(hash)?, parse_u64(seq.as_bytes())?);
            // A request that comes late must not end a later connection.
            let is_meant = session.lock().connection <= seq;
            let client = session.last_connection().filter(|_| is_meant)?;
            self.close_for_remote(&session, &client);
            Some(client)
        };
        let Some(client) = closed() else { return self.api.answer(posts, request.reply) };
        let (sessions, reply) = (self.clone(), request.reply.to_vec());
        self.spawn(async move {
            let (api, mut posts) = (&sessions.api, Posts::default());
            client.gone_or_overtaken(TAKEOVER_MAX).await;
            api.answer(&mut posts, &reply);
            api.send(posts);
        });
    }

    /// Closes a client whose id has connected to another server, if it is open.
    pub(super) fn close_for_remote(&self, session: &Session, client: &Receiver) {
        if client.endpoint.closing().is_some() {
            return;
        }
        self.replaced(&session.id);
        self.api.warn(format_args!(
            "{} - Closing because a remote connection has started with the same client ID: {:?}",
            client.endpoint.label(),
            session.id
        ));
        client.endpoint.close(CloseReason::DuplicateClientId);
    }
}
