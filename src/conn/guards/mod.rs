//! Keeps a client or a leaf node from having the server do what its own permissions forbid.
//!
//! Only the connection's own server knows the user, so it decides before a message leaves. It cannot
//! always tell use from abuse. So each refusal names its rule, and `permission_guards: warn` turns all
//! into warnings. docs/security.md has the rules.

mod orders;
mod replies;
mod targets;

pub(super) use orders::may_be_order;
pub(super) use replies::{destinations, is_reserved};
pub(super) use targets::{Sent, republished, request_of};

use super::Context;
use crate::base::json;
use crate::base::text::quote;
use crate::broker::endpoint::flag;
use crate::broker::{Account, Batch, Endpoint};
use crate::model::api::errors::{self, ApiError};
use crate::wire::line::{Arg, Link, Sizes, client_message};
use crate::wire::{ack, subject};
use serde::Serialize;
use std::sync::Arc;

/// A refusal quotes this many bytes of its subject.
const QUOTED_MAX: usize = 256;

/// A connection whose messages are checked.
pub(super) struct Guarded<'a> {
    pub ctx: &'a Context,
    pub account: &'a Arc<Account>,
    pub endpoint: &'a Arc<Endpoint>,
}

/// What a message must not have the server do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Send an answer to others, where the user may not publish.
    Reply,
    /// Deliver or republish to a subject that the user is denied.
    Target,
    /// Acknowledge a delivery that a leaf node has not got.
    Ack,
}

/// A rule that a message breaks, and the subject by which it does.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub rule: Rule,
    pub subject: Vec<u8>,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let subject = quote(&self.subject[..self.subject.len().min(QUOTED_MAX)]);
        let (name, before, after) = match self.rule {
            Rule::Reply => (
                "reply subjects",
                "the user may not publish to",
                "so others who listen there would get no answers: allow publishing there if they need them",
            ),
            Rule::Target => (
                "targets",
                "the user is denied publishing to",
                "so JetStream does not do that for it: let a user who may publish there make the request",
            ),
            Rule::Ack => (
                "acks",
                "the time of its message is missing in",
                "which a leaf node must name: send the ack to the delivery's reply subject",
            ),
        };
        write!(f, "permission guard for {name}: {before} {subject}, {after}")
    }
}

/// The error for a refused request, which clients also expect in place of a stream's ack. `why` must have
/// no line break.
pub(super) fn forbidden(why: &dyn std::fmt::Display) -> ApiError {
    ApiError { code: 403, ..errors::BAD_REQUEST.saying(why) }
}

/// Whether clients take any body in answer to `to` for a stored message, so that an error must be a status.
pub(super) fn takes_status(to: &[u8]) -> bool {
    let has = |part: &[u8]| memchr::memmem::find(to, part).is_some();
    has(b".CONSUMER.MSG.NEXT.") || has(b".DIRECT.GET.")
}

impl Guarded<'_> {
    fn only_warns(&self) -> bool {
        self.ctx.settings.load().options.guards_only_warn
    }

    /// The refusal of a message that breaks `rule`, unless guards only warn.
    #[cold]
    pub(super) fn enforce(&self, rule: Rule, subject: &[u8]) -> Option<Refusal> {
        let refusal = Refusal { rule, subject: subject.to_vec() };
        if !self.only_warns() {
            return Some(refusal);
        }
        if self.ctx.first_in_a_while(&format!("{rule:?} in {}", self.account.name))
            && self.account.may_log(&self.ctx.hub)
        {
            let label = self.endpoint.label();
            self.ctx.hub.log.warn(format_args!("{label} - A message passed despite the {refusal}"));
        }
        None
    }

    /// Answers a refused request to `to`.
    #[cold]
    pub(super) fn explain(&self, refusal: &Refusal, to: &[u8], reply: &[u8], batch: &mut Batch) {
        self.answer_error(&forbidden(refusal), to, reply, batch);
    }

    /// Answers a request to `to` with an error, in the form that its client expects. An ack gets no
    /// answer, since clients take any for its confirmation.
    pub(super) fn answer_error(
        &self,
        error: &ApiError,
        to: &[u8],
        reply: &[u8],
        batch: &mut Batch,
    ) {
        #[derive(Serialize)]
        struct Answer<'a> {
            error: &'a ApiError,
        }
        if takes_status(to) {
            let status = format!("NATS/1.0 {} {}\r\n\r\n", error.code, error.description);
            self.answer(reply, status.as_bytes(), b"", batch);
        } else if !ack::has_prefix(to) {
            self.answer(reply, b"", &json::compact(&Answer { error }), batch);
        }
    }

    /// Answers in JetStream's place. Only this connection gets the answer, since others may listen on
    /// `reply`.
    pub(super) fn answer(&self, reply: &[u8], headers: &[u8], body: &[u8], batch: &mut Batch) {
        let Ok(address) = Arg::new(reply) else { return };
        let at_home = subject::split_return_path(reply).map_or(reply, |(_, reply)| reply);
        let Some(sub) = self.account.own_subscription(self.endpoint, at_home, |_| true) else {
            return;
        };
        if !headers.is_empty() && self.endpoint.flags() & flag::HEADERS == 0 {
            return;
        }
        let total = headers.len() + body.len();
        let sizes = Sizes { headers: Some(headers.len()).filter(|len| *len > 0), total };
        let mut line = Vec::new();
        if self.endpoint.kind.is_server() {
            let line_max = self.ctx.hub.peer_line_max();
            let link = Link { is_leaf: true, origin: None, account: None, line_max };
            if link.message(&mut line, address, None, std::iter::empty(), sizes).is_err() {
                return;
            }
        } else {
            client_message(&mut line, address, sub.sid_arg(), None, sizes);
        }
        batch.control(self.endpoint, &[&line[..], headers, body, b"\r\n"].concat());
    }
}
