//! Message tracing: reports a message's path to the subject in its `Nats-Trace-Dest` header.
//!
//! A traced message is delivered alone ([`Batch::deliver_traced`]), so that other messages pay
//! nothing. Each server on the path reports the ingress, then one event per mapping, import, stream
//! and connection. The `Nats-Trace-Hop` header orders the reports: hop `1.2` is the second server
//! that hop `1` forwarded the message to.

use super::account::Account;
use super::batch::{Batch, Publication, Publisher, Touched};
use super::endpoint::{Endpoint, flag};
use super::kind::Kind;
use super::matched::{Imported, Matched};
use super::sub::Subscription;
use crate::base::json;
use crate::base::limits::TRACE_REPORT_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::model::Time;
use crate::wire::headers;
use serde::Serialize;
use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::watch;

/// The header with a server's position in the trace.
pub const HOP: &[u8] = b"Nats-Trace-Hop";

const NO_ECHO: &str = "Not delivered because of no echo";
const PUBLISH_DENIED: &str = "Not delivered because publish denied for this subject";
const SUBSCRIPTION_DENIED: &str = "Not delivered because subscription denies this subject";
const SUBSCRIPTION_CLOSED: &str = "Not delivered because subscription is closed";
const CLIENT_CLOSED: &str = "Not delivered because client is closed";
const EXHAUSTED: &str = "Not delivered because auto-unsubscribe exceeded";
const TOO_SLOW: &str = "Not delivered because fast producer not stalled and consumer is slow";
const CANNOT_ONLY_TRACE: &str = "Not delivered because remote does not support message tracing";
const CANNOT_TRACE: &str = "Message delivered but remote does not support message tracing so no \
                            trace event generated from there";

/// What happened to a message.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "type")]
enum Event {
    /// The server received the message.
    #[serde(rename = "in")]
    Ingress {
        ts: Time,
        kind: u8,
        cid: u64,
        #[serde(skip_serializing_if = "String::is_empty")]
        name: String,
        acc: String,
        subj: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        error: String,
    },
    /// A mapping changed its subject.
    #[serde(rename = "sm")]
    Mapped { ts: Time, to: String },
    /// A stream import carried the message to another account.
    #[serde(rename = "se")]
    StreamExport { ts: Time, acc: String, to: String },
    /// A service import carried the message to another account.
    #[serde(rename = "si")]
    ServiceImport { ts: Time, acc: String, from: String, to: String },
    /// The message reached a JetStream stream.
    #[serde(rename = "js")]
    JetStream {
        ts: Time,
        stream: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        subject: String,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        nointerest: bool,
        #[serde(skip_serializing_if = "String::is_empty")]
        error: String,
    },
    /// The message was delivered to a connection, unless `error` is set.
    #[serde(rename = "eg")]
    Egress {
        ts: Time,
        kind: u8,
        cid: u64,
        #[serde(skip_serializing_if = "String::is_empty")]
        name: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        hop: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        acc: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        sub: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        queue: String,
        #[serde(skip_serializing_if = "crate::base::json::is_zero")]
        error: &'static str,
    },
}

/// What a stream does with a traced message.
#[derive(Clone, Debug, Default)]
pub struct Stored {
    /// The stream's name.
    pub stream: String,
    /// The subject under which the message is stored.
    pub subject: Vec<u8>,
    /// The message is not stored, since no consumer has interest.
    pub no_interest: bool,
    /// Why the stream refuses the message; empty if it accepts it.
    pub error: String,
}

#[derive(Debug)]
struct State {
    /// Number of servers that the message was forwarded to.
    hops: u64,
    events: Vec<Event>,
    /// About how many bytes the events take in the report.
    bytes: usize,
}

/// The trace of one message on this server.
#[derive(Debug)]
pub struct Trace {
    /// The account in which the report is published.
    pub account: Arc<Account>,
    /// The subject of the report.
    pub dest: Vec<u8>,
    /// Trace only: the message is not delivered.
    pub only: bool,
    headers: SortedMap<String, Vec<String>>,
    /// Bytes of the message.
    size: usize,
    hop: String,
    state: Mutex<State>,
    /// Has a receiver for each copy of the message that waits for the disk.
    pub(crate) parked: watch::Sender<()>,
}

#[derive(Serialize)]
struct Report<'a> {
    request: Request<'a>,
    #[serde(skip_serializing_if = "json::is_zero")]
    hops: u64,
    events: &'a [Event],
}

#[derive(Serialize)]
struct Request<'a> {
    header: &'a SortedMap<String, Vec<String>>,
    msgsize: usize,
}

/// The headers without a trace destination. The next server would publish a report there, in the
/// account that the message has reached by then and with nobody's permissions.
#[inline]
pub(super) fn untraced(mut block: Cow<'_, [u8]>) -> Cow<'_, [u8]> {
    if headers::may_ask_for_trace(&block) && headers::value(&block, headers::TRACE_DEST).is_some() {
        headers::replace(block.to_mut(), headers::TRACE_DEST, headers::TRACE_DEST_DISABLED);
    }
    block
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn now(endpoint: &Endpoint) -> Time {
    Time::from_unix_ns(endpoint.out.hub().env.clock().wall_ns())
}

impl Trace {
    /// The trace of a message with these `headers`, which `from` sent to `subject`.
    pub fn new(
        from: &Endpoint,
        account: &Arc<Account>,
        subject: &[u8],
        headers: &[u8],
        size: usize,
        (dest, only): (Vec<u8>, bool),
    ) -> Self {
        let mut all: SortedMap<String, Vec<String>> = SortedMap::new();
        for (key, value) in headers::fields(headers) {
            all.entry(text(key)).or_default().push(text(value));
        }
        let hop = match from.kind.is_server() {
            true => headers::value(headers, HOP).map(text).unwrap_or_default(),
            false => String::new(),
        };
        let ingress = Event::Ingress {
            ts: now(from),
            kind: from.kind.in_traces(),
            cid: from.id,
            name: from.owner().map(|owner| owner.info().name).unwrap_or_default(),
            acc: account.name.clone(),
            subj: text(subject),
            error: String::new(),
        };
        let state = Mutex::new(Rank::Leaf, State { hops: 0, events: vec![ingress], bytes: 0 });
        Self {
            account: account.clone(),
            dest,
            only,
            headers: all,
            size,
            hop,
            state,
            parked: watch::Sender::default(),
        }
    }

    /// The encodings in which the trace may be sent.
    pub fn accepted_encoding(&self) -> Option<&str> {
        self.headers.get("Accept-Encoding")?.first().map(String::as_str)
    }

    /// The trace as the fields of a JSON object.
    pub fn report(&self) -> Vec<u8> {
        let state = self.state.lock();
        let request = Request { header: &self.headers, msgsize: self.size };
        json::compact(&Report { request, hops: state.hops, events: &state.events })
    }

    /// Records an event, unless the report is full.
    fn note(&self, event: Event) {
        let mut state = self.state.lock();
        if state.bytes < TRACE_REPORT_MAX {
            state.bytes += json::compact(&event).len();
            state.events.push(event);
        }
    }

    /// Sets the declared size of a message that was not read in full.
    pub fn set_size(&mut self, size: usize) {
        self.size = size;
    }

    /// Records why the message was rejected at ingress.
    pub fn refuse(&self, why: &str) {
        if let Some(Event::Ingress { error, .. }) = self.state.lock().events.first_mut() {
            why.clone_into(error);
        }
    }

    /// Records that a service import relays the message to `account`.
    pub(super) fn import_service(&self, by: &Endpoint, account: &str, from: &[u8], to: &[u8]) {
        let (from, to) = (text(from), text(to));
        self.note(Event::ServiceImport { ts: now(by), acc: account.to_owned(), from, to });
    }

    /// Records that a stream accepted or rejected the message.
    pub fn store(&self, by: &Endpoint, stored: Stored) {
        let Stored { stream, subject, no_interest: nointerest, error } = stored;
        let subject = text(&subject);
        self.note(Event::JetStream { ts: now(by), stream, subject, nointerest, error });
    }

    /// Records a subject mapping. For a relayed message, updates the import's event instead.
    fn map(&self, by: &Publisher<'_>, mapped: &[u8]) {
        if by.scope.relayed.is_empty() {
            return self.note(Event::Mapped { ts: now(by.endpoint), to: text(mapped) });
        }
        let account = &by.scope.account.name;
        for event in self.state.lock().events.iter_mut().rev() {
            if let Event::ServiceImport { acc, to, .. } = event
                && acc == account
            {
                return *to = text(mapped);
            }
        }
    }

    /// Records an egress; `error` explains a failed one. For clients, `sub` holds the
    /// subscription's subject and queue group.
    fn leave(&self, to: &Endpoint, sub: (&[u8], &[u8]), hop: String, error: &'static str) {
        if self.state.lock().bytes >= TRACE_REPORT_MAX {
            return;
        }
        let info = to.owner().map(|owner| owner.info()).unwrap_or_default();
        let own = info.account.is_empty() || info.account == self.account.name;
        self.note(Event::Egress {
            ts: now(to),
            kind: to.kind.in_traces(),
            cid: to.id,
            name: info.name,
            hop,
            acc: if own { String::new() } else { info.account },
            sub: text(sub.0),
            queue: text(sub.1),
            error,
        });
    }

    fn next_hop(&self) -> String {
        let mut state = self.state.lock();
        state.hops += 1;
        match self.hop.is_empty() {
            true => state.hops.to_string(),
            false => format!("{}.{}", self.hop, state.hops),
        }
    }
}

impl Batch {
    /// Records the trace events of an admitted message, and delivers it alone unless it is
    /// trace-only. Returns whether it has a recipient.
    #[cold]
    pub fn deliver_traced(
        &mut self,
        by: &Publisher<'_>,
        publication: &Publication<'_>,
        result: Rc<Matched>,
        input: &[u8],
        trace: &Arc<Trace>,
    ) -> bool {
        self.flush(by, input);
        let reached = self.trace(by, publication, result, input, trace);
        self.deliver_answers(by);
        reached
    }

    /// Like [`Batch::deliver_traced`], but leaves the services' posts undelivered. The batch must
    /// be empty.
    pub(super) fn trace(
        &mut self,
        by: &Publisher<'_>,
        publication: &Publication<'_>,
        result: Rc<Matched>,
        input: &[u8],
        trace: &Arc<Trace>,
    ) -> bool {
        if let Some(mapped) = &result.deliver_as {
            trace.map(by, mapped);
        }
        let mut reached = false;
        if !result.is_empty() {
            self.deliver(by, publication, result.clone());
            self.end_run();
            let mut touched = std::mem::take(&mut self.touched);
            for one in &mut touched {
                reached |= self.foresee(by, publication, &result, one, trace);
            }
            self.touched = touched;
            if trace.only {
                self.forget_ended();
            }
        }
        self.posts.trace = Some(trace.clone());
        let sent = self.flush_messages(by, input);
        self.posts.trace = None;
        reached || sent > 0
    }

    /// Records the egress to one endpoint, and drops the deliveries that it must not get. Returns
    /// whether the endpoint is a recipient.
    fn foresee(
        &mut self,
        by: &Publisher<'_>,
        publication: &Publication<'_>,
        result: &Matched,
        touched: &mut Touched,
        trace: &Arc<Trace>,
    ) -> bool {
        let endpoint = touched.endpoint.clone();
        if endpoint.kind.is_server() {
            return self.send_on(by, publication, result, touched, trace);
        }
        let service = endpoint.service().map(|service| service.upgrade());
        let mut reached = false;
        for note in &touched.notes {
            let (target, is_member) = note.target_of(result);
            let import = target.import.as_ref();
            if let Some(import) = import {
                note_export(trace, &endpoint, import);
            }
            if is_member && trace.only {
                target.subs[0].take_back();
            }
            for sub in target.subs.iter().filter(|_| service.is_none()) {
                let subject = result.delivers_as(target).unwrap_or(publication.subject);
                let problem = problem(by, &endpoint, sub, subject, is_member);
                reached |= problem.is_empty();
                if import.is_none_or(|import| import.subjects.allow_trace) {
                    // Report an importer's subscription under its subject in the exporting account.
                    let there = import.and_then(|import| import.subjects.wanted(sub.subject()));
                    let subject = there.as_deref().unwrap_or(sub.subject());
                    trace.leave(&endpoint, (subject, sub.queue()), String::new(), problem);
                }
            }
        }
        let takes_traces = service.flatten().is_some_and(|service| service.takes_traces());
        if trace.only && !takes_traces {
            touched.notes.clear();
        }
        reached
    }

    /// Forwards the message to another server, which continues the trace.
    fn send_on(
        &mut self,
        by: &Publisher<'_>,
        publication: &Publication<'_>,
        result: &Matched,
        touched: &mut Touched,
        trace: &Arc<Trace>,
    ) -> bool {
        let endpoint = &touched.endpoint;
        let Some(first) = touched.notes.first() else { return false };
        let (target, is_member) = first.target_of(result);
        // An answer from a gateway returns to the server that passed it on.
        let is_answer = !is_member && matches!(endpoint.kind, Kind::Route);
        if endpoint.id == by.endpoint.id && !is_answer
            || target.leads_back(endpoint.origin(), by.origin)
        {
            return false;
        }
        // A leaf node of an importing account would publish its report in that account.
        if let Some(import) = &target.import {
            note_export(trace, endpoint, import);
            if import.subjects.allow_trace {
                trace.leave(endpoint, (b"", b""), String::new(), "");
            }
            if trace.only {
                touched.notes.clear();
            }
            return true;
        }
        let (flags, hop) = (endpoint.flags(), trace.next_hop());
        let subject =
            result.delivers_as(target).or(self.traced_to()).unwrap_or(publication.subject);
        let denied = flags & flag::DENY_FILTER != 0 && !endpoint.may_forward(subject, &target.subs);
        let (problem, goes) = match flags & flag::TRACES != 0 {
            _ if denied => (PUBLISH_DENIED, false),
            true => ("", true),
            false if trace.only => (CANNOT_ONLY_TRACE, false),
            false => (CANNOT_TRACE, true),
        };
        trace.leave(endpoint, (b"", b""), hop.clone(), problem);
        if !goes {
            touched.notes.clear();
            return false;
        }
        touched.hop = Some(hop.into());
        true
    }
}

/// Records that a stream import carries the message to `to`.
fn note_export(trace: &Trace, to: &Endpoint, import: &Imported) {
    let acc = import.account.upgrade().map(|account| account.name.clone()).unwrap_or_default();
    trace.note(Event::StreamExport { ts: now(to), acc, to: text(&import.subject) });
}

/// Why a client does not get the message; empty if it does.
fn problem(
    by: &Publisher<'_>,
    to: &Arc<Endpoint>,
    sub: &Subscription,
    subject: &[u8],
    is_member: bool,
) -> &'static str {
    let flags = to.flags();
    if to.id == by.endpoint.id && flags & flag::NO_ECHO != 0 {
        NO_ECHO
    } else if flags & flag::DENY_FILTER != 0 && to.delivery_denied(subject, sub.listed_queue()) {
        SUBSCRIPTION_DENIED
    } else if sub.is_closed() {
        SUBSCRIPTION_CLOSED
    } else if !is_member && sub.exhausted() {
        EXHAUSTED
    } else if to.closing().is_some() {
        CLIENT_CLOSED
    } else if to.skips_messages() {
        TOO_SLOW
    } else {
        ""
    }
}
