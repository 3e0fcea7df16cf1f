//! Which messages above `max_payload` cross a leaf connection.
//!
//! Clients keep to the limit, but servers add headers to their messages and wrap them into API
//! responses. The receiver takes such growth within bounds, and closes the connection beyond them.
//! So the sender drops what the receiver would not take.

use crate::base::limits::ADDED_HEADERS_MAX;

/// The shortest header block.
const EMPTY_HEADERS: usize = "NATS/1.0\r\n\r\n".len();

/// How the responses and events of JetStream and of the system account begin.
const RESPONSES: [&[u8]; 2] = [br#"{"type":"io.nats."#, br#"{"server":{"#];

/// The payload limit of one side of a leaf connection.
#[derive(Clone, Copy, Debug)]
pub struct PayloadLimit {
    /// Its `max_payload`, or the lower limit of the account or user, bytes.
    pub max: usize,
    /// Whether both sides exchange notices. Upstream's servers allow for no responses.
    pub takes_responses: bool,
}

impl PayloadLimit {
    /// Whether the receiver takes a message of `size` bytes, of which `headers` are headers.
    pub fn takes(self, headers: usize, size: usize) -> bool {
        self.has_room_for_headers(headers, size) || self.has_room_for_response(size)
    }

    /// Whether to send such a message. Only the sender can tell whether servers made it that large:
    /// `published` is its size if it comes straight from a client.
    pub(super) fn sends(
        self,
        headers: usize,
        body: &[u8],
        published: Option<usize>,
        is_imported: bool,
    ) -> bool {
        let size = headers + body.len();
        let is_response = published.is_none() && RESPONSES.iter().any(|it| body.starts_with(it));
        let has_grown = published.is_none_or(|size| size <= self.max)
            && (is_response || self.has_room_for_headers(headers, size));
        match self.takes_responses {
            _ if size <= self.max => true,
            true => has_grown && self.takes(headers, size),
            // Upstream's server takes no growth. It closes the connection for other messages, which
            // is the only way to learn of a limit that it has raised meanwhile. Only the clients of
            // the connection's own account may do that.
            false => !has_grown && published.is_some() && !is_imported,
        }
    }

    fn has_room_for_headers(self, headers: usize, size: usize) -> bool {
        let added = if headers < EMPTY_HEADERS { 0 } else { headers.min(ADDED_HEADERS_MAX) };
        size <= self.max.saturating_add(added)
    }

    /// A response holds a message in base64, which makes it a third longer.
    fn has_room_for_response(self, size: usize) -> bool {
        self.takes_responses && size <= self.max.saturating_add(ADDED_HEADERS_MAX).saturating_mul(2)
    }
}
