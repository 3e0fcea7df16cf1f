//! Formats messages for other servers.
//!
//! ```text
//! RMSG account subject size                     to subscribers outside of queue groups
//! RMSG account subject reply size
//! RMSG account subject | queue.. size           to one member of each of these groups, too
//! RMSG account subject + reply queue.. size
//! HMSG ... header-size size                     any of these, with headers
//! LMSG subject ...                              to leaf nodes, which know one account only
//! LMSG origin account subject ... header-size size      on routes, from a leaf node cluster
//! ```

use super::batch::{Batch, Publication, Publisher};
use super::cache::Scope;
use super::delivery::ASKED_AFAR;
use super::endpoint::{Endpoint, flag};
use super::format::{Message, Output, Source, split};
use super::kind::Kind;
use super::links::remote_latency;
use super::return_path::ReturnPath;
use super::sub::Subscription;
use super::trace::Trace;
use crate::wire::parser::parse_size;
use crate::wire::peer;
use crate::wire::subject::split_return_path;
use std::sync::Arc;

/// Where on the other server a message goes.
pub(super) struct Address<'a> {
    /// The subject to route by, if it differs from the message's own.
    pub to: Option<&'a [u8]>,
    /// Whether subscribers still see the message's own subject, as with consumer deliveries.
    pub own: bool,
    /// The members of queue groups that it is for.
    pub queues: &'a [Arc<Subscription>],
    /// The cluster of leaf nodes that it comes from; empty for most.
    pub origin: &'a [u8],
    /// The gateway prefix to put before the reply subject.
    pub path: Option<&'a ReturnPath>,
    /// A header block that replaces the message's own.
    pub headers: Option<&'a [u8]>,
}

fn is_acknowledgement(reply: &[u8]) -> bool {
    let reply = split_return_path(reply).map_or(reply, |(_, reply)| reply);
    reply.starts_with(b"$JS.ACK.")
}

/// Splits the subject that subscribers see from the reply subject of a consumer's message, where
/// the consumer's server put it: `$JS.ACK.<seven tokens>@<subject>`. Names may contain an `@`, too.
fn shown_subject(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    const DOTS: usize = 8;
    if !is_acknowledgement(reply) {
        return None;
    }
    let path = split_return_path(reply).map_or(0, |(path, _)| path.len());
    let dots = reply.iter().enumerate().skip(path).filter(|(_, b)| **b == b'.');
    let (last, _) = { dots }.nth(DOTS - 1)?;
    let at = last + memchr::memchr(b'@', &reply[last..])?;
    (at + 1 < reply.len()).then(|| (&reply[..at], &reply[at + 1..]))
}

/// Converts another server's message, at `at` in the input, to a publication. Also returns whether
/// it is a consumer's delivery, which subscribers see under its stored subject.
pub fn publication<'a>(at: usize, message: &peer::Message<'a>) -> (Publication<'a>, bool) {
    let shown = shown_subject(message.reply);
    let (reply, subject) = shown.unwrap_or((message.reply, message.subject));
    let no_headers = parse_size(message.header_size).is_none_or(|size| size == 0);
    let publication = Publication {
        subject,
        reply,
        header_size: if no_headers { &[] } else { message.header_size },
        size: message.size,
        payload: message.payload,
        at: at + message.subject_at,
        canonical: message.canonical
            && shown.is_none()
            && no_headers == message.header_size.is_empty(),
    };
    (publication, shown.is_some())
}

/// Builds the match key: the subject, then the queue groups to pick a member of.
fn address(key: &mut Vec<u8>, message: &peer::Message<'_>) {
    key.clear();
    key.extend_from_slice(message.subject);
    if !message.queues.is_empty() {
        key.push(b' ');
        key.extend_from_slice(message.queues);
    }
}

/// Strips the gateway prefix from replies to this cluster, whose requester may be on any server.
/// Also returns the kind of sender that the message counts as, and its marks.
fn homeward<'a>(by: &Publisher<'_>, message: &peer::Message<'a>) -> (peer::Message<'a>, Kind, u32) {
    let here = by.hub.return_path.get();
    let back = ReturnPath::split(message.subject)
        .filter(|(path, _)| here.is_some_and(|here| here.cluster() == path.cluster()));
    let subject = back.map_or(message.subject, |(_, subject)| subject);
    let subject_at = message.subject_at + message.subject.len() - subject.len();
    let from = if back.is_some() { Kind::Internal } else { by.scope.from };
    let marks = if split_return_path(message.reply).is_some() { ASKED_AFAR } else { 0 };
    (peer::Message { subject, subject_at, ..*message }, from, marks)
}

impl Batch {
    /// Adds a message from another server, at offset `at` of the input. `key` is scratch space.
    pub fn relay(
        &mut self,
        by: &Publisher<'_>,
        key: &mut Vec<u8>,
        at: usize,
        message: &peer::Message<'_>,
    ) {
        let (message, from, marks) = homeward(by, message);
        let by = &Publisher { scope: Scope { from, ..by.scope }, ..*by };
        let (publication, own) = publication(at, &message);
        address(key, &message);
        if remote_latency::is_measured(message.reply) {
            remote_latency::time_request(by, message.subject, message.reply);
        }
        self.forward(by, key, &publication, own, marks);
    }

    /// Does what [`Batch::relay`] does with a traced message, and delivers it.
    #[cold]
    pub fn relay_traced(
        &mut self,
        by: &Publisher<'_>,
        key: &mut Vec<u8>,
        message: &peer::Message<'_>,
        input: &[u8],
        trace: &Arc<Trace>,
    ) {
        let (message, from, marks) = homeward(by, message);
        let by = &Publisher { scope: Scope { from, ..by.scope }, ..*by };
        let (publication, own) = publication(0, &message);
        address(key, &message);
        self.flush(by, input);
        let publication = Publication { canonical: false, ..publication };
        self.forward_traced(by, key, &publication, own, marks, trace);
        self.deliver_answers(by);
    }
}

impl Output {
    /// Formats one message for another server.
    pub(super) fn send_to_server(
        &mut self,
        source: &Source<'_>,
        message: &Message,
        peer: &Endpoint,
        account: &[u8],
        address: &Address<'_>,
    ) {
        let from = self.bytes.len();
        let strips = message.has_headers() && peer.flags() & flag::HEADERS == 0;
        // Routes carry the origin cluster of leaf node messages; that form always has a header
        // size.
        let origin = match peer.kind {
            Kind::Route => address.origin,
            _ => &[],
        };
        self.bytes.extend_from_slice(match (message.has_headers() && !strips, peer.kind) {
            _ if !origin.is_empty() => b"LMSG ",
            (true, _) => b"HMSG ",
            (false, Kind::Leaf | Kind::Hub) => b"LMSG ",
            (false, _) => b"RMSG ",
        });
        if !origin.is_empty() {
            self.bytes.extend_from_slice(origin);
            self.bytes.push(b' ');
        }
        let names_account =
            !matches!(peer.kind, Kind::Leaf | Kind::Hub) && peer.flags() & flag::ONE_ACCOUNT == 0;
        if names_account {
            self.bytes.extend_from_slice(account);
            self.bytes.push(b' ');
        }
        let subject = source.subject(message);
        self.bytes.extend_from_slice(address.to.unwrap_or(subject));
        self.bytes.push(b' ');
        let adds_size = !origin.is_empty() && (!message.has_headers() || strips);
        let as_it_came = address.queues.is_empty() && !address.own && address.path.is_none();
        let block = if strips { Some(&b""[..]) } else { address.headers };
        if as_it_came && block.is_none() && !adds_size {
            self.len += self.bytes.len() - from;
            return self.tail(source, message);
        }
        let (args, payload) = source.args_and_payload(message);
        let args = split(args);
        let sizes = if message.has_headers() { 2 } else { 1 };
        let (reply, sizes) = args.split_at(args.len().saturating_sub(sizes));
        let mark: &[u8] = match (address.queues, reply) {
            ([], _) => b"",
            (_, []) => b"| ",
            _ => b"+ ",
        };
        self.bytes.extend_from_slice(mark);
        for reply in reply {
            self.bytes.extend_from_slice(address.path.map_or(b"", |path| path.as_bytes()));
            self.bytes.extend_from_slice(reply);
            // Append `@<subject>` to the ack subject, so that the peer can restore the subject.
            if address.own && is_acknowledgement(reply) && shown_subject(reply).is_none() {
                self.bytes.push(b'@');
                self.bytes.extend_from_slice(subject);
            }
            self.bytes.push(b' ');
        }
        for member in address.queues {
            self.bytes.extend_from_slice(member.queue());
            self.bytes.push(b' ');
        }
        if adds_size {
            self.bytes.extend_from_slice(b"0 ");
        }
        let headers = if block.is_some() { super::format::header_len(&args) } else { 0 };
        match block {
            None => {
                for (at, size) in sizes.iter().enumerate() {
                    if at > 0 {
                        self.bytes.push(b' ');
                    }
                    self.bytes.extend_from_slice(size);
                }
            }
            Some(block) => {
                if !strips {
                    self.bytes
                        .extend_from_slice(itoa::Buffer::new().format(block.len()).as_bytes());
                    self.bytes.push(b' ');
                }
                let size = (message.size as usize).saturating_sub(headers) + block.len();
                self.bytes.extend_from_slice(itoa::Buffer::new().format(size).as_bytes());
            }
        }
        self.bytes.extend_from_slice(b"\r\n");
        self.bytes.extend_from_slice(block.unwrap_or_default());
        self.len += self.bytes.len() - from;
        self.payload(message, &payload[headers.min(message.size as usize)..]);
    }

    /// Appends `rest`, a suffix of the message's payload and CRLF.
    fn payload(&mut self, message: &Message, rest: &[u8]) {
        self.len += rest.len();
        if rest.len() < crate::base::limits::BORROW_THRESHOLD {
            self.bytes.extend_from_slice(rest);
        } else {
            self.borrow(message, rest.len());
        }
    }
}
