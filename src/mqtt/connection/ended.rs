//! Why a connection ends, and what a client of MQTT 5 is told about it.

use super::Connection;
use crate::broker::CloseReason;
use crate::mqtt::api::RequestError;
use crate::mqtt::session::Unsaved;
use crate::wire::mqtt::{Malformed, Property, Reason, Version, answer};
use std::task::{Poll, ready};
use std::time::Duration;

/// How long a client that is still sending has to read its DISCONNECT.
const LINGER: Duration = Duration::from_secs(2);
/// Most characters of a reason string.
const TEXT_MAX: usize = 256;

/// Why a connection ends.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) close: CloseReason,
    /// The reason code, if `close` does not tell it.
    pub(crate) reason: Option<Reason>,
    /// A line for the log.
    pub(crate) text: Option<String>,
}

impl Ended {
    /// The server refuses to go on.
    pub(crate) fn because(reason: Reason, text: String) -> Self {
        Self { close: CloseReason::ProtocolViolation, reason: Some(reason), text: Some(text) }
    }
}

impl From<CloseReason> for Ended {
    fn from(close: CloseReason) -> Self {
        Self { close, reason: None, text: None }
    }
}

impl From<Malformed> for Ended {
    fn from(problem: Malformed) -> Self {
        Self::because(problem.reason(), problem.to_string())
    }
}

impl From<String> for Ended {
    fn from(text: String) -> Self {
        Self::because(Reason::UNSPECIFIED, text)
    }
}

impl From<RequestError> for Ended {
    fn from(problem: RequestError) -> Self {
        problem.to_string().into()
    }
}

impl From<Unsaved> for Ended {
    fn from(problem: Unsaved) -> Self {
        problem.to_string().into()
    }
}

/// The error for a message or packet over `max_payload`.
pub(crate) fn too_large(size: usize, max: usize) -> Ended {
    let text = format!("maximum payload exceeded: {size} vs {max}");
    Ended { text: Some(text), ..CloseReason::MaxPayloadExceeded.into() }
}

/// The reason code of a DISCONNECT.
fn disconnects(close: CloseReason, redirects: bool) -> Reason {
    use CloseReason::*;
    match close {
        ServerShutdown if redirects => Reason::USE_ANOTHER_SERVER,
        ServerShutdown => Reason::SHUTTING_DOWN,
        DuplicateClientId => Reason::TAKEN_OVER,
        // After any other read error, the client reads nothing either.
        ReadError => Reason::KEEP_ALIVE_TIMEOUT,
        MaxPayloadExceeded => Reason::TOO_LARGE,
        // A client that has sent its CONNECT has waited in vain for the check of its login.
        AuthenticationTimeout => Reason::BUSY,
        IssuerUnavailable => Reason::UNAVAILABLE,
        Kicked => Reason::ADMINISTRATIVE,
        AuthenticationExpired => Reason::MAXIMUM_CONNECT_TIME,
        AuthenticationViolation | Revocation | MissingAccount | ProxyRequired | ProxyNotTrusted => {
            Reason::NOT_AUTHORIZED
        }
        SlowConsumerPendingBytes
        | SlowConsumerWriteDeadline
        | MaxConnectionsExceeded
        | MaxAccountConnectionsExceeded
        | MaxSubscriptionsExceeded => Reason::QUOTA,
        _ => Reason::UNSPECIFIED,
    }
}

/// The reason code of a CONNACK, which has fewer of them.
fn refuses(close: CloseReason, redirects: bool) -> Reason {
    match disconnects(close, redirects) {
        _ if close == CloseReason::AuthenticationViolation => Reason::BAD_CREDENTIALS,
        Reason::SHUTTING_DOWN => Reason::UNAVAILABLE,
        Reason::TAKEN_OVER => Reason::CONNECTION_RATE,
        Reason::MAXIMUM_CONNECT_TIME | Reason::ADMINISTRATIVE => Reason::NOT_AUTHORIZED,
        Reason::KEEP_ALIVE_TIMEOUT => Reason::UNSPECIFIED,
        reason => reason,
    }
}

impl Connection {
    /// Discards input for a while if a client of MQTT 5 was cut off amid sending. Its next write
    /// would fail otherwise, and it would not read the DISCONNECT.
    pub(crate) async fn linger(&self, ended: &Ended) {
        let is_sending = ended.reason == Some(Reason::RECEIVE_MAXIMUM)
            || ended.close == CloseReason::MaxPayloadExceeded;
        if self.version == Version::V3 || !is_sending {
            return;
        }
        let mut unread = vec![0; 16 * 1024];
        let until_closed = std::future::poll_fn(|cx| {
            if let Ok(1..) = ready!(self.client.endpoint.out.poll_read(cx, &mut unread)) {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            Poll::Ready(())
        });
        self.inner.who.hub.env.clock().timeout(LINGER, until_closed).await;
    }

    /// Tells a client of MQTT 5 why the server closes its connection.
    pub(crate) fn say_why(&self, ended: &Ended) {
        if self.version == Version::V3
            || ended.close == CloseReason::ClientClosed && ended.reason.is_none()
        {
            return;
        }
        let (ctx, is_connected) = (self.inner.who.ctx(), self.link.is_some());
        let table = if is_connected { disconnects } else { refuses };
        let bad_frame = self.client.endpoint.out.websocket().and_then(|session| session.problem());
        let reason = ended.reason.or(bad_frame.as_ref().map(|_| Reason::PROTOCOL_ERROR));
        let reason = reason.unwrap_or_else(|| table(ended.close, self.mqtt.redirects()));
        let text = ended.text.as_deref().or(bad_frame.as_deref()).unwrap_or(ended.close.as_str());
        let text: String = text.chars().filter(|c| !c.is_control()).take(TEXT_MAX).collect();
        let (settings, mut properties) = (ctx.settings.load(), Vec::new());
        let elsewhere = &settings.options.mqtt.server_reference;
        if reason == Reason::USE_ANOTHER_SERVER && !elsewhere.is_empty() {
            properties.push(Property::ServerReference(elsewhere));
        }
        if ended.text.is_some() || reason != Reason::KEEP_ALIVE_TIMEOUT {
            properties.push(Property::ReasonString(&text));
        }
        let packets = (0..=properties.len()).rev().map(|len| match is_connected {
            true => answer::disconnect(reason, &properties[..len]),
            false => answer::connack5(reason, false, &properties[..len]),
        });
        if let Some(packet) =
            { packets }.find(|packet| packet.len() <= self.client.peer().packet_max)
        {
            self.client.send(&packet);
        }
    }
}
