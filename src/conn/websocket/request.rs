//! The HTTP upgrade request of a WebSocket client.

use super::cookies::Cookies;
use super::origin;
use crate::base::Rng;
use crate::base::limits::WEBSOCKET_REQUEST_MAX;
use crate::broker::websocket::{Carrier, WebsocketSession};
use crate::config::options::Options;
use crate::wire::websocket::Framing;
use crate::wire::websocket::handshake::{self, Refused, Request, head_len, refusal};
use std::io;
use std::net::IpAddr;

/// Bytes that are read at once.
const READ: usize = 4096;
/// Browsers handle frames of this length best.
const BROWSER_FRAME_MAX: usize = 4096;

/// The protocol inside the frames, selected by the request path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Nats,
    Mqtt,
    Leafnode,
}

impl Protocol {
    /// The protocol for a request path.
    ///
    /// # Errors
    /// If that protocol is not enabled.
    fn of(path: &str, options: &Options) -> Result<Self, Refused> {
        let (protocol, port, disabled) = if path.ends_with("/mqtt") {
            (Self::Mqtt, options.mqtt.port, "mqtt websocket endpoint not enabled")
        } else if path.ends_with("/leafnode") {
            let disabled = "not configured to accept leaf node connections";
            (Self::Leafnode, options.leafnode.port, disabled)
        } else {
            return Ok(Self::Nats);
        };
        if port == 0 { Err(Refused::new(404, disabled)) } else { Ok(protocol) }
    }
}

/// A request that was accepted.
pub(super) struct Accepted {
    pub(super) protocol: Protocol,
    pub(super) session: WebsocketSession,
    pub(super) cookies: Option<Box<Cookies>>,
    pub(super) forwarded_for: Option<IpAddr>,
}

/// Reads the request and answers it.
///
/// # Errors
/// Why the request was refused. The client has been sent the response.
pub(super) async fn answer(options: &Options, carrier: Carrier<'_>) -> Result<Accepted, String> {
    let judged = match read(carrier).await.map_err(|e| e.to_string())? {
        Ok(head) => Request::parse(&head).and_then(|request| judge(options, carrier, &request)),
        Err(refused) => Err(refused),
    };
    respond(carrier, judged).await
}

/// Sends the response to a request that was judged.
///
/// # Errors
/// Why the request was refused.
pub(super) async fn respond(
    carrier: Carrier<'_>,
    judged: Result<(String, Accepted), Refused>,
) -> Result<Accepted, String> {
    match judged {
        Ok((answer, accepted)) => {
            write(carrier, answer.as_bytes()).await.map_err(|e| e.to_string())?;
            Ok(accepted)
        }
        Err(refused) => {
            // The client may be gone already.
            let _ = write(carrier, refusal(refused.status).as_bytes()).await;
            Err(refused.reason)
        }
    }
}

const SUBPROTOCOL: &str = "Sec-WebSocket-Protocol";

/// The first of MQTT's subprotocols that a request offers. A browser refuses any other answer.
fn mqtt_subprotocol(request: &Request) -> &'static str {
    let offers = |name: &&str| {
        request.values(SUBPROTOCOL).flat_map(|it| it.split(',')).any(|it| it.trim() == *name)
    };
    ["mqtt", "mqttv3.1", "mqttv3.1.1", "mqttv5"].into_iter().find(offers).unwrap_or("mqtt")
}

/// Validates a request and builds its response.
fn judge(
    options: &Options,
    carrier: Carrier<'_>,
    request: &Request,
) -> Result<(String, Accepted), Refused> {
    let block = &options.websocket;
    let protocol = Protocol::of(&request.path, options)?;
    let key = request.key()?;
    let origin = match request.value("Origin") {
        "" => request.value("Sec-WebSocket-Origin"),
        origin => origin,
    };
    origin::check(block, origin, request.value("Host"), carrier.tls.is_some())
        .map_err(|e| Refused::new(403, format!("origin not allowed: {e}")))?;
    let compression = request.compression().filter(|_| block.compression);
    let unmasked = request.leaves_out_masks();
    let named = (protocol == Protocol::Mqtt).then(|| (SUBPROTOCOL, mqtt_subprotocol(request)));
    let headers = block.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let headers = named.into_iter().chain(headers);
    let answer = handshake::Accepted { key, compression, unmasked }.encode(headers);
    let agent = request.value("User-Agent");
    let framing = Framing {
        compressed: compression.is_some(),
        frame_max: agent.starts_with("Mozilla/").then_some(BROWSER_FRAME_MAX),
        // Safari cannot read fragmented compressed messages. Other browsers also send `Safari/`,
        // but not `Version/`.
        unsplit: agent.contains("Version/") && agent.contains("Safari/"),
        masked: false,
    };
    let accepted = Accepted {
        protocol,
        session: WebsocketSession::new(framing, !unmasked, Rng::from_seed(0)),
        cookies: Cookies::of(request, block),
        forwarded_for: request.value("X-Forwarded-For").parse().ok(),
    };
    Ok((answer, accepted))
}

/// Reads the head of the request.
async fn read(carrier: Carrier<'_>) -> io::Result<Result<Vec<u8>, Refused>> {
    let mut head = Vec::new();
    let mut buf = [0; READ];
    loop {
        let n = std::future::poll_fn(|cx| carrier.poll_read(cx, &mut buf)).await?;
        if n == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "EOF"));
        }
        let seen = head.len();
        head.extend_from_slice(&buf[..n]);
        match head_len(&head, seen) {
            Some(len) if len == head.len() => return Ok(Ok(head)),
            Some(_) => {
                let reason = "client sent data before handshake is complete";
                return Ok(Err(Refused::new(400, reason)));
            }
            None if head.len() > WEBSOCKET_REQUEST_MAX => return Ok(Err(too_large())),
            None => {}
        }
    }
}

pub(super) fn too_large() -> Refused {
    Refused::new(431, format!("request is larger than {WEBSOCKET_REQUEST_MAX} bytes"))
}

async fn write(carrier: Carrier<'_>, mut bytes: &[u8]) -> io::Result<()> {
    loop {
        let (sent, blocked) = carrier.write(bytes)?;
        bytes = &bytes[sent..];
        if !blocked {
            return Ok(());
        }
        carrier.stream.writable().await?;
    }
}
