//! Decides whether a message is traced, and where its report goes.
//!
//! `broker::trace` records the trace itself.

use super::context::Context;
use crate::base::text::quote;
use crate::broker::batch::Publisher;
use crate::broker::endpoint::flag;
use crate::broker::{Batch, Kind, Publication, Trace, routed};
use crate::wire::headers::{self, TRACE_DEST, TRACE_DEST_DISABLED, TraceRequest};
use crate::wire::parser::parse_size;
use crate::wire::peer::Message;
use crate::wire::subject;
use std::sync::Arc;

/// Older servers named a trace's account in this header. It disables tracing here, since a client
/// could use it to send reports into another account.
const ORIGIN_ACCOUNT: &[u8] = b"Nats-Trace-Origin-Account";
const ONLY: &[u8] = b"Nats-Trace-Only";

/// The first server protocol version that supports message tracing.
pub const PROTO: i64 = 3;

/// How to handle a message that may carry trace headers.
pub(super) enum Asked {
    /// The message is not traced.
    Plain,
    /// Not traced; these replacement headers disable tracing on other servers, too.
    Untraced(Vec<u8>),
    /// Dropped: the message is trace-only but cannot be traced.
    Nothing,
    /// The publisher may not publish to this trace destination.
    Denied(Vec<u8>),
    /// The message is traced.
    Traced(Arc<Trace>),
}

impl Asked {
    /// Evaluates a message's trace headers. `allows` checks the publisher's permission for a
    /// subject, and `log` receives errors.
    pub(super) fn read(
        by: &Publisher<'_>,
        publication: &Publication<'_>,
        allows: impl Fn(&[u8]) -> bool,
        log: impl Fn(&str),
    ) -> Self {
        let header_len = parse_size(publication.header_size).unwrap_or(0);
        let block = &publication.payload[..header_len.min(publication.payload.len())];
        let Some(request) = headers::trace_request(block) else { return Self::Plain };
        let (account, from) = (by.scope.account, by.scope.from);
        let disabled = || {
            let mut block = block.to_vec();
            headers::replace(&mut block, TRACE_DEST, TRACE_DEST_DISABLED);
            Self::Untraced(block)
        };
        let is_on = |value: &[u8]| {
            [&b"1"[..], b"true", b"on"].iter().any(|on| value.eq_ignore_ascii_case(on))
        };
        let own = request == TraceRequest::Destination;
        let only = own && headers::value(block, ONLY).is_some_and(is_on);
        let given_up = |otherwise: Self| if only { Self::Nothing } else { otherwise };
        if let Some(origin) = headers::value(block, ORIGIN_ACCOUNT).filter(|v| !v.is_empty()) {
            log(&format!(
                "Message tracing disabled because of header {:?} with value={}",
                String::from_utf8_lossy(ORIGIN_ACCOUNT),
                String::from_utf8_lossy(origin)
            ));
            return given_up(disabled());
        }
        let dest = match own {
            true => headers::value(block, TRACE_DEST).unwrap_or_default().trim_ascii().to_vec(),
            false => {
                let Some(trace) = account.trace() else { return Self::Plain };
                let percent = u64::try_from(trace.sampling).ok().filter(|n| (1..100).contains(n));
                let drawn = percent.is_none_or(|percent| by.hub.rng().below(100) < percent);
                // Only the first server samples.
                if from == Kind::Client && !drawn {
                    return disabled();
                }
                trace.dest.clone().into_bytes()
            }
        };
        if !subject::is_valid_publish_subject(&dest) {
            let dest = quote(&dest);
            log(&format!("Destination {dest} is not valid, won't be able to trace events"));
            return given_up(Self::Plain);
        }
        let reserved =
            subject::is_gateway_reply(&dest) || dest.starts_with(b"$NRG.") && !account.is_system;
        if reserved || !allows(&dest) {
            return Self::Denied(dest);
        }
        let (to, size) = ((dest, only), publication.payload.len());
        let trace = Trace::new(by.endpoint, account, publication.subject, block, size, to);
        Self::Traced(Arc::new(trace))
    }
}

/// A copy of a message's payload and sizes with replaced headers.
pub(super) struct Changed {
    payload: Vec<u8>,
    header_size: String,
    size: String,
}

impl Changed {
    pub(super) fn new(headers: Vec<u8>, publication: &Publication<'_>) -> Self {
        let before = parse_size(publication.header_size).unwrap_or(0);
        let (header_size, mut payload) = (headers.len().to_string(), headers);
        payload.extend_from_slice(publication.payload.get(before..).unwrap_or_default());
        Self { size: payload.len().to_string(), payload, header_size }
    }

    pub(super) fn publication<'a>(&'a self, before: &Publication<'a>) -> Publication<'a> {
        Publication {
            header_size: self.header_size.as_bytes(),
            size: self.size.as_bytes(),
            payload: &self.payload,
            canonical: false,
            ..*before
        }
    }

    /// A message of another server with the header block `headers`.
    pub(super) fn of_message(headers: Vec<u8>, message: &Message<'_>) -> Self {
        Self::new(headers, &routed::publication(0, message).0)
    }

    pub(super) fn message<'a>(&'a self, before: &Message<'a>) -> Message<'a> {
        let (header_size, size) = (self.header_size.as_bytes(), self.size.as_bytes());
        Message { header_size, size, payload: &self.payload, canonical: false, ..*before }
    }
}

/// Whether a message from another server may ask for a trace.
#[inline]
pub(super) fn may_ask(message: &Message<'_>) -> bool {
    !message.header_size.is_empty()
        && parse_size(message.header_size)
            .and_then(|len| message.payload.get(..len))
            .is_some_and(headers::may_ask_for_trace)
}

/// The context for delivering a possibly traced message from another server.
pub(super) struct Relayed<'a, Allows, Log> {
    pub ctx: &'a Context,
    pub by: &'a Publisher<'a>,
    /// See [`Asked::read`].
    pub allows: Allows,
    /// See [`Asked::read`].
    pub log: Log,
    /// The message's offset in `data`.
    pub at: usize,
    /// The input.
    pub data: &'a [u8],
}

impl<Allows: Fn(&[u8]) -> bool, Log: Fn(&str)> Relayed<'_, Allows, Log> {
    /// Delivers the message. Returns the trace destination instead if permissions deny it.
    #[cold]
    pub(super) fn deliver(
        self,
        batch: &mut Batch,
        key: &mut Vec<u8>,
        message: &Message<'_>,
    ) -> Option<Vec<u8>> {
        let Self { ctx, by, allows, log, at, data } = self;
        let (publication, _) = routed::publication(at, message);
        match Asked::read(by, &publication, allows, log) {
            Asked::Plain => batch.relay(by, key, at, message),
            Asked::Untraced(headers) => {
                let changed = Changed::new(headers, &publication);
                batch.relay(by, key, at, &changed.message(message));
            }
            Asked::Nothing => {}
            Asked::Denied(dest) => return Some(dest),
            Asked::Traced(trace) => {
                batch.relay_traced(by, key, message, data, &trace);
                ctx.finish_trace(&trace);
            }
        }
        None
    }
}

impl Context {
    /// Publishes a trace's report, once this server is done with the message.
    pub(super) fn finish_trace(&self, trace: &Arc<Trace>) {
        let Some(observer) = self.observer() else { return };
        if trace.parked.is_closed() {
            return observer.traced(trace);
        }
        let trace = trace.clone();
        self.tasks.spawn_abortable(async move {
            trace.parked.closed().await;
            observer.traced(&trace);
        });
    }
}

/// Notes whether the server at the other end traces messages.
pub(super) fn note_proto(endpoint: &crate::broker::Endpoint, proto: i64) {
    endpoint.set_flag(flag::TRACES, proto >= PROTO);
}
