//! Messages whose headers ask the server for more than their delivery: for a trace, for a way to
//! MQTT clients, or for a stream's work on other subjects.

use super::granted::Turn;
use super::inboxes::Bound;
use super::ops::Next;
use super::session::{Caller, State};
use crate::base::Mono;
use crate::broker::batch::Publisher;
use crate::broker::{Batch, Matched, Post, Publication};
use crate::conn::guards::{destinations, is_reserved as is_reserved_reply, may_be_order};
use crate::conn::trace::{Asked, Changed};
use crate::wire::mqtt::publish_options::{self, PublishOptions};
use crate::wire::mqtt::topic::is_reserved;
use crate::wire::parser::parse_size;
use crate::wire::subject::split_return_path;
use crate::wire::{author, headers, mark};
use std::rc::Rc;
use std::sync::{Arc, Weak};

/// A cheap pre-check for [`Caller::publish_asking`], run on every message with headers.
pub(super) fn may_ask(block: &[u8], has_permissions: bool) -> bool {
    headers::may_ask_for_trace_or(block, |line| {
        line.starts_with(publish_options::PREFIX)
            || line.starts_with(author::AUTHOR_MAY)
            || has_permissions && may_be_order(line)
    })
}

/// The header block and the body of a message.
pub(super) fn parts<'a>(p: &Publication<'a>) -> (&'a [u8], &'a [u8]) {
    p.payload.split_at(parse_size(p.header_size).unwrap_or(0).min(p.payload.len()))
}

/// The size of a message without the permissions that the server has added.
pub(super) fn sent_size(p: &Publication<'_>) -> usize {
    author::without(parts(p).0).len() + parts(p).1.len()
}

impl Caller {
    fn asked(&self, by: &Publisher<'_>, p: &Publication<'_>) -> Asked {
        let allows = |subject: &[u8]| {
            self.permissions.as_ref().is_none_or(|user| {
                let mapped = destinations(&self.account, subject).unwrap_or_default();
                user.lets_client_publish(subject)
                    && mapped.iter().all(|to| user.lets_client_publish(to))
            })
        };
        Asked::read(by, p, allows, |problem| self.client.log_error(problem))
    }

    /// Other headers for a message, if they must name its author's permissions, or name those of another.
    /// A client that passes a message on becomes its author.
    fn as_author(&self, p: &Publication<'_>) -> Option<Vec<u8>> {
        let bare = author::is_named(parts(p).0).then(|| author::without(parts(p).0));
        let block = bare.as_deref().unwrap_or(parts(p).0);
        let user = self.permissions.as_deref();
        user.and_then(|user| self.guarded().with_author(user, p.subject, block)).or(bare)
    }

    /// Publishes a message that may ask for more, as one does for which [`may_ask`] holds.
    #[cold]
    pub(super) fn publish_asking(
        &self,
        state: &mut State,
        batch: &mut Batch,
        by: &Publisher<'_>,
        data: &[u8],
        p: &Publication<'_>,
    ) -> Next {
        let authored = self.as_author(p).map(|headers| Changed::new(headers, p));
        let p = &authored.as_ref().map_or(*p, |changed| changed.publication(p));
        let marked = self.with_own_trace_dest(batch, by, parts(p).0);
        let marked = marked.map(|block| Changed::new(block, p));
        let p = &marked.as_ref().map_or(*p, |changed| changed.publication(p));
        let (untraced, trace) = match self.asked(by, p) {
            Asked::Plain => (None, None),
            Asked::Untraced(headers) => (Some(Changed::new(headers, p)), None),
            Asked::Nothing => return Next::Operation,
            Asked::Denied(dest) => {
                self.publish_denied(batch, &dest);
                return Next::Operation;
            }
            Asked::Traced(trace) => (None, Some(trace)),
        };
        let p = &untraced.as_ref().map_or(*p, |changed| changed.publication(p));
        // The server's own subjects, such as those of its copies, have these headers too.
        let is_delivered = !trace.as_ref().is_some_and(|trace| trace.only);
        let options =
            PublishOptions::read(parts(p).0).filter(|_| is_delivered && !is_reserved(p.subject));
        if trace.is_none() && options.is_none() {
            return self.publish_plain(state, batch, by, data, p);
        }
        if is_delivered && self.needs_grant(p.subject) {
            return self.publish_unasked(state, Turn { batch, by, data }, p);
        }
        let changed = options.map(|options| Changed::new(options.live_headers(parts(p).0), p));
        let p = &changed.as_ref().map_or(*p, |changed| changed.publication(p));
        let confirms = options.is_some_and(|options| options.confirm);
        match self.admit_asking(batch, by, p) {
            Err(refusal) => trace.iter().for_each(|trace| trace.refuse(&refusal)),
            Ok((bound, result)) => {
                let (reply, p) = (p.reply, &bound.publication(p));
                let bare = Publication { reply: b"", canonical: false, ..*p };
                if state.verbose {
                    self.ok(batch);
                }
                let subject = result.delivered_as(p.subject);
                options.into_iter().for_each(|options| self.keep_for_mqtt(subject, p, options));
                let p = if confirms { &bare } else { p };
                let wants_responders = state.no_responders && !p.reply.is_empty();
                let reached = match &trace {
                    Some(trace) => batch.deliver_traced(by, p, result.clone(), data, trace),
                    None if wants_responders => batch.deliver_now(by, p, result.clone(), data),
                    None => {
                        batch.deliver(by, p, result);
                        return Next::Operation;
                    }
                };
                if !reached && wants_responders {
                    self.nobody_responds(batch, subject, reply);
                }
            }
        }
        trace.iter().for_each(|trace| self.ctx().finish_trace(trace));
        Next::Operation
    }

    /// Checks the permissions for a message. Reports a violation, and returns its text.
    fn admit_asking(
        &self,
        batch: &mut Batch,
        by: &Publisher<'_>,
        p: &Publication<'_>,
    ) -> Result<(Bound, Rc<Matched>), String> {
        let result = batch.admit(by, p).or_else(|result| {
            if self.is_granted(p, &result) {
                return Ok(result);
            }
            self.client.refund(p.subject, parts(p).1.len());
            Err(self.publish_denied(batch, result.delivered_as(p.subject)))
        })?;
        if is_reserved_reply(p.reply) {
            return Err(self.reply_denied(batch, p.reply));
        }
        let bound = self.permissions.as_ref().map(|user| self.bind(user, p, &result, by.now));
        let bound = bound.unwrap_or_default();
        if let Some(refusal) = self.check_orders(&bound.publication(p), &result) {
            return Err(self.guard_refuses(
                batch,
                &refusal,
                result.delivered_as(p.subject),
                p.reply,
            ));
        }
        Ok((bound, result))
    }

    /// Has a message stored for MQTT clients. `subject` is the one that it is delivered as.
    fn keep_for_mqtt(&self, subject: &[u8], p: &Publication<'_>, options: PublishOptions) {
        let Some(devices) = self.ctx().devices.get().and_then(Weak::upgrade) else { return };
        let subject = split_return_path(subject).map_or(subject, |(_, subject)| subject);
        // An answer for one user is not kept for all subscribers.
        if mark::has_path(subject) {
            return;
        }
        let ((headers, payload), reply) = (parts(p), p.reply);
        let message =
            Post { account: &self.account, to: subject, subject, reply, headers, payload };
        devices.keep(&self.client, &message, options);
    }

    /// Traces a message over `max_payload`. `op` begins with its control line and may be truncated.
    #[cold]
    pub(super) fn trace_too_long(&self, now: Mono, op: &[u8], why: &str) {
        let Some(end) = memchr::memchr(b'\n', op) else { return };
        let line = op[..end].strip_suffix(b"\r").unwrap_or(&op[..end]);
        let args: Vec<&[u8]> =
            line.split(|b| matches!(b, b' ' | b'\t')).filter(|arg| !arg.is_empty()).collect();
        let ([verb, subject, header_size, size] | [verb, subject, _, header_size, size]) = args[..]
        else {
            return;
        };
        let header_len = parse_size(header_size).unwrap_or(0);
        let rest = &op[end + 1..];
        let block = &rest[..header_len.min(rest.len())];
        if !verb.eq_ignore_ascii_case(b"HPUB") || !headers::may_ask_for_trace(block) {
            return;
        }
        let publication = Publication {
            subject,
            reply: b"",
            header_size,
            size,
            payload: block,
            at: 0,
            canonical: false,
        };
        if let Asked::Traced(mut trace) = self.asked(&self.publisher(now), &publication) {
            if let Some(trace) = Arc::get_mut(&mut trace) {
                trace.set_size(parse_size(size).unwrap_or(0));
            }
            trace.refuse(why);
            self.ctx().finish_trace(&trace);
        }
    }
}
