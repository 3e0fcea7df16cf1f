//! Messages to and from other servers. [`crate::wire::line`] shows their lines.

use super::batch::{Batch, Publication, Publisher};
use super::cache::{Importers, Scope};
use super::delivery::PREFIXED_REPLY;
use super::endpoint::{Endpoint, flag};
use super::format::{Message, Output, Source, sizes};
use super::kind::Kind;
use super::links::remote_latency;
use super::matched::DETOUR;
use super::posts::Dropped;
use super::return_path::ReturnPath;
use super::sub::Subscription;
use super::trace::Trace;
use crate::wire::line::{Arg, Link, Reply, Unfit};
use crate::wire::mark;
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
    /// How often it has fallen back to another route, with this time.
    pub detours: u8,
    /// The gateway prefix to put before the reply subject.
    pub path: Option<&'a ReturnPath>,
    /// A reply subject that replaces the message's own.
    pub reply: Option<&'a [u8]>,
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
/// Also returns the scope to match the message in, and its marks.
#[inline]
fn homeward<'a, 'b>(
    by: &Publisher<'b>,
    message: &peer::Message<'a>,
) -> (peer::Message<'a>, Scope<'b>, u32) {
    let here = by.hub.return_path.get();
    let back = ReturnPath::split(message.subject)
        .filter(|(path, _)| here.is_some_and(|here| here.cluster() == path.cluster()));
    let subject = back.map_or(message.subject, |(_, subject)| subject);
    let subject_at = message.subject_at + message.subject.len() - subject.len();
    let from = if back.is_some() { Kind::Internal } else { by.scope.from };
    let is_prefixed = split_return_path(message.reply).is_some() || mark::has_path(message.reply);
    let marks = if is_prefixed { PREFIXED_REPLY } else { 0 };
    // The match key of an internal sender is all subject, so names of queue groups would extend it.
    let queues = if back.is_some() { &[][..] } else { message.queues };
    let headers = parse_size(message.header_size).and_then(|size| message.payload.get(..size));
    let requester = headers.and_then(|block| by.scope.account.two_way_requester(subject, block));
    let importers = requester.map_or(Importers::All, Importers::AllBut);
    let scope = Scope { from, importers, ..by.scope };
    (peer::Message { subject, subject_at, queues, ..*message }, scope, marks)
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
        let (message, scope, marks) = homeward(by, message);
        let by = &Publisher { scope, ..*by };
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
        let (message, scope, marks) = homeward(by, message);
        let by = &Publisher { scope, ..*by };
        let (publication, own) = publication(0, &message);
        address(key, &message);
        self.flush(by, input);
        let publication = Publication { canonical: false, ..publication };
        self.forward_traced(by, key, &publication, own, marks, trace);
        self.deliver_answers(by);
    }
}

impl Endpoint {
    /// How lines to this peer begin. `origin` is the cluster of leaf nodes that they speak for; it is
    /// empty for most.
    pub fn link<'a>(&self, account: &'a str, origin: &'a [u8]) -> Result<Link<'a>, Unfit> {
        let is_leaf = self.kind.is_leaf_link();
        let names_account = !is_leaf && self.flags() & flag::ONE_ACCOUNT == 0;
        let names_origin = matches!(self.kind, Kind::Route) || self.flags() & flag::ORIGINS != 0;
        Ok(Link {
            is_leaf,
            origin: Arg::optional(if names_origin { origin } else { &[] })?,
            account: names_account.then(|| Arg::new(account.as_bytes())).transpose()?,
            line_max: self.out.hub().peer_line_max(),
        })
    }
}

impl Output {
    /// Formats one message for another server, which may not take `headers`.
    #[inline]
    pub(super) fn send_to_server(
        &mut self,
        source: &Source<'_>,
        message: &Message,
        link: &Link<'_>,
        headers: bool,
        address: &Address<'_>,
    ) -> Result<(), Dropped> {
        let from = self.bytes.len();
        let subject = source.shown(message, None);
        let to = address.to.map_or(Ok(subject), Arg::new)?;
        let same_sizes = match message.has_headers() {
            true => headers && address.headers.is_none(),
            false => link.origin.is_none(),
        };
        let same_reply = !address.own && address.path.is_none() && address.reply.is_none();
        if same_sizes && address.queues.is_empty() && same_reply {
            let rest = (message.len - message.subject_len - message.size) as usize;
            link.message_opening(&mut self.bytes, message.has_headers(), to, rest)?;
            self.len += self.bytes.len() - from;
            self.tail(source, message);
            return Ok(());
        }
        let (reply, block, body) = source.parts(message);
        let reply = address.reply.unwrap_or(reply);
        let block = (message.has_headers() && headers).then(|| address.headers.unwrap_or(block));
        // The peer restores the subject of a consumer's delivery from its ack subject.
        let shows = address.own && is_acknowledgement(reply) && shown_subject(reply).is_none();
        let reply = match Arg::optional(reply)? {
            Some(reply) => Some(Reply {
                path: address.path.map(|path| Arg::new(path.as_bytes())).transpose()?,
                subject: reply,
                shown: shows.then_some(subject),
            }),
            None => None,
        };
        let queues = address.queues.iter().map(|member| member.queue_arg());
        let detours = (0..address.detours).filter_map(|_| Arg::new(DETOUR).ok());
        let queues = detours.chain(queues);
        let all = link.message(&mut self.bytes, to, reply, queues, sizes(block, body))?;
        self.end_message(from, message, block, body);
        if all { Ok(()) } else { Err(Dropped::QueueGroups) }
    }
}
