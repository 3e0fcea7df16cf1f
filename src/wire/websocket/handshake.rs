//! The WebSocket opening handshake: the HTTP upgrade request and its response.

use crate::base::limits::WEBSOCKET_HEADERS_MAX;
use data_encoding::BASE64;
use memchr::memmem;
use sha1::{Digest, Sha1};

/// RFC 6455's GUID, hashed with the key to compute `Sec-WebSocket-Accept`.
const GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// Length of a `Sec-WebSocket-Key`: 16 bytes in base64.
const KEY_LEN: usize = 24;
const COMPRESSION: &str = "permessage-deflate";
/// Extension parameters that make both sides compress each message independently.
const NO_TAKEOVER: &str = "server_no_context_takeover; client_no_context_takeover";
/// The header that negotiates unmasked client frames.
const NO_MASKING: &str = "Nats-No-Masking";

/// A request that is refused. The texts are upstream's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refused {
    /// The HTTP status of the response.
    pub status: u16,
    /// The reason, for the log.
    pub reason: String,
}

impl Refused {
    /// A refusal with this status.
    pub fn new(status: u16, reason: impl Into<String>) -> Self {
        Self { status, reason: reason.into() }
    }
}

/// The request line and headers of an HTTP request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    method: String,
    /// The target without its query.
    pub path: String,
    headers: Vec<(String, String)>,
}

/// Length of the HTTP head up to and including its blank line; `None` if it is incomplete. An
/// earlier call has searched the first `seen` bytes.
pub fn head_len(input: &[u8], seen: usize) -> Option<usize> {
    let from = seen.saturating_sub(3);
    let end = |mark: &[u8]| memmem::find(&input[from..], mark).map(|at| from + at + mark.len());
    [end(b"\n\r\n"), end(b"\n\n")].into_iter().flatten().min()
}

fn room_for_headers(head: &[u8]) -> Vec<httparse::Header<'_>> {
    let lines = memchr::memchr_iter(b'\n', head).take(WEBSOCKET_HEADERS_MAX).count();
    vec![httparse::EMPTY_HEADER; lines]
}

impl Request {
    /// Parses a complete head.
    ///
    /// # Errors
    /// If the request is not HTTP, or has too many headers.
    pub fn parse(head: &[u8]) -> Result<Self, Refused> {
        let malformed = || Refused::new(400, "malformed HTTP request");
        let mut headers = room_for_headers(head);
        let mut request = httparse::Request::new(&mut headers);
        let parsed = request.parse(head).map_err(|e| match e {
            httparse::Error::TooManyHeaders => {
                Refused::new(431, format!("request has more than {WEBSOCKET_HEADERS_MAX} headers"))
            }
            _ => malformed(),
        })?;
        let (Some(method), Some(target)) = (request.method, request.path) else {
            return Err(malformed());
        };
        if parsed.is_partial() {
            return Err(malformed());
        }
        let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
        let headers = request.headers.iter().map(|h| (h.name.to_owned(), text(h.value))).collect();
        let path = target.split('?').next().unwrap_or_default().to_owned();
        Ok(Self { method: method.to_owned(), path, headers })
    }

    /// The values of all headers of this name.
    pub fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.headers.iter().filter(move |h| h.0.eq_ignore_ascii_case(name)).map(|h| h.1.trim())
    }

    /// The value of the first header of this name; empty if there is none.
    pub fn value<'a>(&'a self, name: &'a str) -> &'a str {
        self.values(name).next().unwrap_or_default()
    }

    /// Whether the comma-separated header `name` contains `word`, ignoring case.
    fn lists(&self, name: &str, word: &str) -> bool {
        let mut words = self.values(name).flat_map(|value| value.split(','));
        words.any(|listed| listed.trim().eq_ignore_ascii_case(word))
    }

    /// Validates the upgrade request (RFC 6455) and returns its `Sec-WebSocket-Key`.
    ///
    /// # Errors
    /// If the request is not a valid upgrade.
    pub fn key(&self) -> Result<&str, Refused> {
        let bad = |reason: &str| Err(Refused::new(400, reason));
        if self.method != "GET" {
            return Err(Refused::new(405, "request method must be GET"));
        }
        if self.value("Host").is_empty() {
            return bad("'Host' missing in request");
        }
        if !self.lists("Upgrade", "websocket") {
            return bad("invalid value for header 'Upgrade'");
        }
        if !self.lists("Connection", "Upgrade") {
            return bad("invalid value for header 'Connection'");
        }
        let key = self.value("Sec-WebSocket-Key");
        if key.is_empty() {
            return bad("key missing");
        }
        let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'+' || byte == b'/';
        let digits = key.strip_suffix("==").unwrap_or_default();
        if key.len() != KEY_LEN || !digits.bytes().all(is_base64) {
            return bad("invalid websocket key");
        }
        if !self.lists("Sec-WebSocket-Version", "13") {
            return bad("invalid version");
        }
        Ok(key)
    }

    /// The first offer to compress messages that this server can accept.
    pub fn compression(&self) -> Option<Offer> {
        let offers = self.values("Sec-WebSocket-Extensions").flat_map(|value| value.split(','));
        offers.filter_map(Offer::parse).next()
    }

    /// Whether the client asks to send its frames without masks.
    pub fn leaves_out_masks(&self) -> bool {
        self.value(NO_MASKING) == "true"
    }

    /// The cookies by name.
    pub fn cookies(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.values("Cookie").flat_map(|value| value.split(';'));
        pairs.filter_map(|pair| {
            let (name, value) = pair.trim().split_once('=')?;
            let quoted = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
            Some((name, quoted.unwrap_or(value)))
        })
    }
}

/// A client's offer to compress messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Offer {
    /// Whether it names the size of the server's window, which the answer must then repeat.
    names_window: bool,
}

impl Offer {
    /// `None` for another extension, and for an offer that must be declined (RFC 7692, 7.1): one with
    /// an unknown, repeated or invalid parameter, or a smaller window than the compressor's.
    fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_lowercase();
        let mut parts = text.split(';').map(str::trim).filter(|part| !part.is_empty());
        parts.next().filter(|name| *name == COMPRESSION)?;
        let (mut offer, mut seen) = (Self::default(), Vec::new());
        for part in parts {
            let (name, bits) = match part.split_once('=') {
                Some((name, value)) => {
                    (name.trim(), Some(value.trim().trim_matches('"').parse::<u8>().ok()?))
                }
                None => (part, None),
            };
            match (name, bits) {
                _ if seen.contains(&name) => return None,
                ("server_no_context_takeover" | "client_no_context_takeover", None)
                | ("client_max_window_bits", None | Some(8..=15)) => {}
                ("server_max_window_bits", Some(15)) => offer.names_window = true,
                _ => return None,
            }
            seen.push(name);
        }
        Some(offer)
    }
}

/// The upgrade request that a soliciting leaf node sends.
#[derive(Clone, Copy, Debug)]
pub struct Opening<'a> {
    /// `host:port` of the hub.
    pub host: &'a str,
    /// The path of the hub's WebSocket port, without the suffix for leaf nodes.
    pub path: &'a str,
    /// 16 random bytes.
    pub key: [u8; 16],
    /// Whether to offer compression.
    pub compressed: bool,
    /// Whether to ask for unmasked frames.
    pub unmasked: bool,
}

/// The extensions that the hub accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Negotiated {
    pub compressed: bool,
    pub unmasked: bool,
}

impl Opening<'_> {
    /// The HTTP request.
    pub fn encode(&self) -> String {
        let path = self.path.trim_matches('/');
        let path = if path.is_empty() { String::new() } else { format!("/{path}") };
        let mut request = format!(
            "GET {path}/leafnode HTTP/1.1\r\nHost: {}\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Key: {}\r\nSec-WebSocket-Version: 13\r\nUpgrade: websocket\r\n",
            self.host,
            BASE64.encode(&self.key),
        );
        if self.compressed {
            request
                .push_str(&format!("Sec-WebSocket-Extensions: {COMPRESSION}; {NO_TAKEOVER}\r\n"));
        }
        if self.unmasked {
            request.push_str(&format!("{NO_MASKING}: true\r\n"));
        }
        request.push_str("\r\n");
        request
    }

    /// Validates the hub's response and returns the negotiated extensions.
    ///
    /// # Errors
    /// If the hub refuses, or does not speak WebSocket.
    pub fn judge(&self, head: &[u8]) -> Result<Negotiated, String> {
        let answer = Response::parse(head)?;
        let is = |name: &str, value: &str| answer.value(name).eq_ignore_ascii_case(value);
        let accepted = answer.status == 101
            && is("Upgrade", "websocket")
            && is("Connection", "upgrade")
            && answer.value("Sec-WebSocket-Accept") == accept_key(&BASE64.encode(&self.key));
        if !accepted {
            return Err("invalid websocket connection".to_owned());
        }
        let extensions = answer.value("Sec-WebSocket-Extensions").to_lowercase();
        let compressed = self.compressed && extensions.contains(COMPRESSION);
        if compressed && !NO_TAKEOVER.split("; ").all(|word| extensions.contains(word)) {
            return Err("compression negotiation error".to_owned());
        }
        let unmasked = self.unmasked && answer.value(NO_MASKING) == "true";
        Ok(Negotiated { compressed, unmasked })
    }
}

/// The status line and headers of an HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The reason phrase.
    pub reason: String,
    headers: Vec<(String, String)>,
}

impl Response {
    /// Parses a complete head.
    ///
    /// # Errors
    /// If the response is not HTTP.
    pub fn parse(head: &[u8]) -> Result<Self, String> {
        let mut headers = room_for_headers(head);
        let mut response = httparse::Response::new(&mut headers);
        let parsed = response.parse(head).map_err(|_| "malformed HTTP response".to_owned())?;
        let Some(status) = response.code.filter(|_| parsed.is_complete()) else {
            return Err("malformed HTTP response".to_owned());
        };
        let reason = response.reason.unwrap_or_default().to_owned();
        let text = |value: &[u8]| String::from_utf8_lossy(value).trim().to_owned();
        let headers = response.headers.iter().map(|h| (h.name.to_owned(), text(h.value))).collect();
        Ok(Self { status, reason, headers })
    }

    /// The value of the first header of this name; empty if there is none.
    fn value(&self, name: &str) -> &str {
        let header = self.headers.iter().find(|header| header.0.eq_ignore_ascii_case(name));
        header.map_or("", |header| &header.1)
    }
}

/// The response to an accepted upgrade.
#[derive(Clone, Copy, Debug)]
pub struct Accepted<'a> {
    /// The request's key.
    pub key: &'a str,
    /// The accepted offer, if messages may be compressed.
    pub compression: Option<Offer>,
    /// Whether the client may leave out masks.
    pub unmasked: bool,
}

impl Accepted<'_> {
    /// Encodes the 101 response with additional `headers`.
    pub fn encode<'a>(&self, headers: impl Iterator<Item = (&'a str, &'a str)>) -> String {
        let mut answer = format!(
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Accept: {}\r\n",
            accept_key(self.key)
        );
        if let Some(offer) = self.compression {
            let window = if offer.names_window { "; server_max_window_bits=15" } else { "" };
            answer.push_str(&format!(
                "Sec-WebSocket-Extensions: {COMPRESSION}; {NO_TAKEOVER}{window}\r\n"
            ));
        }
        if self.unmasked {
            answer.push_str(&format!("{NO_MASKING}: true\r\n"));
        }
        headers.for_each(|(name, value)| answer.push_str(&format!("{name}: {value}\r\n")));
        answer.push_str("\r\n");
        answer
    }
}

/// The `Sec-WebSocket-Accept` value for a request's key.
fn accept_key(key: &str) -> String {
    BASE64.encode(&Sha1::new().chain_update(key).chain_update(GUID).finalize())
}

/// The HTTP error response to a refused upgrade, with `Connection: close`.
pub fn refusal(status: u16) -> String {
    let text = match status {
        400 => "Bad Request",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        431 => "Request Header Fields Too Large",
        _ => "Internal Server Error",
    };
    format!(
        "HTTP/1.1 {status} {text}\r\nContent-Type: text/plain; charset=utf-8\r\n\
         Sec-Websocket-Version: 13\r\nX-Content-Type-Options: nosniff\r\nConnection: close\r\n\
         Content-Length: {}\r\n\r\n{text}\n",
        text.len() + 1
    )
}
