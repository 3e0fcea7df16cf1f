//! Message tracing for messages that clients publish.

use super::session::{Caller, State};
use crate::base::Mono;
use crate::broker::batch::Publisher;
use crate::broker::{Batch, Publication};
use crate::conn::replies::{Reply, destinations, without_reply};
use crate::conn::trace::{Asked, Changed};
use crate::wire::headers;
use crate::wire::parser::parse_size;
use std::sync::Arc;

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

    /// Publishes a message that may carry trace headers.
    #[cold]
    pub(super) fn publish_asking(
        &self,
        state: &State,
        batch: &mut Batch,
        by: &Publisher<'_>,
        data: &[u8],
        p: &Publication<'_>,
    ) {
        let trace = match self.asked(by, p) {
            Asked::Plain => return self.publish_plain(state, batch, by, data, p),
            Asked::Untraced(headers) => {
                let changed = Changed::new(headers, p);
                return self.publish_plain(state, batch, by, data, &changed.publication(p));
            }
            Asked::Nothing => return,
            Asked::Denied(dest) => {
                self.publish_denied(batch, &dest);
                return;
            }
            Asked::Traced(trace) => trace,
        };
        let admitted = match batch.admit(by, p) {
            Ok(result) => self.denied_target(p, &result).map_or(Ok(result), Err),
            Err(result) => Err(result.delivered_as(p.subject).to_vec()),
        };
        match admitted.map(|result| (self.check_reply(p, &result, by.now), result)) {
            Err(denied) => {
                trace.refuse(&self.publish_denied(batch, &denied));
            }
            Ok((Reply::Refuse, _)) => {
                trace.refuse(&self.reply_denied(batch, p.reply));
            }
            Ok((reply, result)) => {
                let bare = without_reply(p);
                let p = if reply == Reply::Remove { &bare } else { p };
                if state.verbose {
                    self.ok(batch);
                }
                let reached = batch.deliver_traced(by, p, result.clone(), data, &trace);
                if !reached && state.no_responders && !p.reply.is_empty() {
                    self.nobody_responds(batch, result.delivered_as(p.subject), p.reply);
                }
            }
        }
        self.ctx().finish_trace(&trace);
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
