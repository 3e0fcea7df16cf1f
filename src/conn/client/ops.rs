//! Handles the operations of a client, except CONNECT.

use super::asking::may_ask;
use super::granted::Turn;
use super::session::{Caller, Leaving, State};
use crate::auth::permissions::Checker;
use crate::base::Mono;
use crate::base::text::quote;
use crate::broker::batch::Publisher;
use crate::broker::endpoint::flag;
use crate::broker::no_responders;
use crate::broker::sub::listed_queue;
use crate::broker::{Batch, CloseReason, Matched, Post, Publication, Subscription};
use crate::conn::guards::{Guarded, Refusal, Rule, Sent, is_reserved};
use crate::wire::parser::{Op, Pub, parse_size, split_args};
use crate::wire::subject;
use std::borrow::Cow;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;

/// Queue group that only the server's own services may use.
const SYSTEM_QUEUE: &[u8] = b"_sys_";

type Flow = ControlFlow<CloseReason>;

/// What the reader does after a message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Operation,
    /// The message waits until JetStream has been asked about it.
    Question,
}

impl Caller {
    /// Handles a `PUB` or `HPUB` whose operation begins at `at` in `data`.
    ///
    /// Its steps have other callers too, so the compiler inlines them only when it is forced to.
    #[inline(always)]
    pub(super) fn publish(
        &self,
        state: &mut State,
        batch: &mut Batch,
        now: Mono,
        data: &[u8],
        p: &Pub<'_>,
        at: usize,
    ) -> Next {
        state.active = true;
        let publication = Publication {
            subject: p.subject,
            reply: p.reply,
            // A header size of 0 means no headers.
            header_size: if p.header_len == Some(0) { &[] } else { p.header_size },
            size: p.size,
            payload: p.payload,
            at: at + p.subject_at,
            canonical: p.canonical && p.header_len != Some(0),
        };
        if state.pedantic && !subject::is_valid_literal_subject(p.subject) {
            self.error(batch, "Invalid Publish Subject");
        }
        let by = self.publisher(now);
        if p.header_len.is_some_and(|len| may_ask(&p.payload[..len], self.permissions.is_some())) {
            return self.publish_asking(state, batch, &by, data, &publication);
        }
        self.publish_plain(state, batch, &by, data, &publication)
    }

    #[inline(always)]
    pub(super) fn publish_plain(
        &self,
        state: &mut State,
        batch: &mut Batch,
        by: &Publisher<'_>,
        data: &[u8],
        p: &Publication<'_>,
    ) -> Next {
        match batch.admit(by, p) {
            Ok(result) => self.publish_admitted(state, batch, by, data, p, result),
            Err(result) => {
                return self.publish_unlisted(state, Turn { batch, by, data }, p, result);
            }
        }
        Next::Operation
    }

    #[inline(always)]
    pub(super) fn publish_admitted(
        &self,
        state: &State,
        batch: &mut Batch,
        by: &Publisher<'_>,
        data: &[u8],
        p: &Publication<'_>,
        result: Rc<Matched>,
    ) {
        if is_reserved(p.reply) {
            self.reply_denied(batch, p.reply);
            return;
        }
        let turn = Turn { batch, by, data };
        match &self.permissions {
            // Only a reply subject or an inbox in the body needs binding.
            Some(user) if !p.reply.is_empty() || user.has_inboxes() => {
                self.publish_bound(state, turn, user, p, result);
            }
            _ => self.publish_checked(state, turn, p, p.reply, result),
        }
    }

    #[inline(never)]
    fn publish_bound(
        &self,
        state: &State,
        turn: Turn<'_>,
        user: &Checker,
        p: &Publication<'_>,
        result: Rc<Matched>,
    ) {
        let bound = self.bind(user, p, &result, turn.by.now);
        self.publish_checked(state, turn, &bound.publication(p), p.reply, result);
    }

    /// Delivers a message unless a guard refuses it. `reply` is its reply subject as the client wrote it.
    #[inline(always)]
    fn publish_checked(
        &self,
        state: &State,
        Turn { batch, by, data }: Turn<'_>,
        p: &Publication<'_>,
        reply: &[u8],
        result: Rc<Matched>,
    ) {
        if let Some(refusal) = self.check_orders(p, &result) {
            self.guard_refuses(batch, &refusal, result.delivered_as(p.subject), reply);
            return;
        }
        if state.verbose {
            self.ok(batch);
        }
        let wants_responders = state.no_responders && !p.reply.is_empty();
        if !wants_responders || batch.has_responder(by, p.subject, &result) {
            batch.deliver(by, p, result);
        } else if !batch.deliver_now(by, p, result.clone(), data) {
            let subject = result.delivered_as(p.subject);
            if !self.is_held(subject, p) {
                self.nobody_responds(batch, subject, reply);
            }
        }
    }

    /// Whether the cluster takes over a request that nobody got. `subject` is the one that it was
    /// delivered as.
    #[cold]
    fn is_held(&self, subject: &[u8], p: &Publication<'_>) -> bool {
        let (account, reply, payload) = (&self.account, p.reply, p.payload);
        let request = Post { account, to: subject, subject, reply, headers: b"", payload };
        // The server publishes a held request again, so it must not carry a client's headers.
        let is_plain = subject == p.subject && p.header_size.is_empty();
        is_plain && self.ctx().hub.cluster_holds(&request)
    }

    #[inline(always)]
    pub(super) fn guarded(&self) -> Guarded<'_> {
        Guarded { ctx: self.ctx(), account: &self.account, endpoint: &self.endpoint }
    }

    /// Why the user may not have JetStream do what an admitted message says.
    #[inline(always)]
    pub(crate) fn check_orders(&self, p: &Publication<'_>, result: &Matched) -> Option<Refusal> {
        let user = self.permissions.as_ref()?;
        let (to, may_be_relayed) = (result.delivered_as(p.subject), result.may_be_relayed());
        let Publication { header_size, payload, .. } = *p;
        self.guarded().check_orders(user, &Sent { to, header_size, payload, may_be_relayed })
    }

    /// Reports a publish permissions violation; returns the error text.
    #[cold]
    pub(super) fn publish_denied(&self, batch: &mut Batch, subject: &[u8]) -> String {
        self.violation(batch, Rule::Target, subject, "")
    }

    /// Reports a reply subject that only servers may use; returns the error text.
    #[cold]
    pub(super) fn reply_denied(&self, batch: &mut Batch, reply: &[u8]) -> String {
        self.violation(batch, Rule::Reply, reply, "")
    }

    /// Reports that a guard has refused a message to `to`, and answers it. Returns the error text.
    #[cold]
    pub(super) fn guard_refuses(
        &self,
        batch: &mut Batch,
        refusal: &Refusal,
        to: &[u8],
        reply: &[u8],
    ) -> String {
        let text = self.violation(batch, refusal.rule, &refusal.subject, &format!(" - {refusal}"));
        self.guarded().explain(refusal, to, reply, batch);
        text
    }

    /// Sends the error line that clients know, and logs it with `why`.
    pub(super) fn violation(
        &self,
        batch: &mut Batch,
        rule: Rule,
        subject: &[u8],
        why: &str,
    ) -> String {
        let (told, logged) =
            if rule == Rule::Reply { ("with Reply of", "Reply") } else { ("to", "Subject") };
        let subject = quote(subject);
        let text = format!("Permissions Violation for Publish {told} {subject}");
        self.error(batch, &text);
        self.client.log_error(&format!("Publish Violation - {logged} {subject}{why}"));
        text
    }

    /// Traces a publication; `op` starts with its line.
    #[cold]
    pub(super) fn trace_publish(&self, op: &[u8], p: &Pub<'_>) {
        self.trace_publish_line(op);
        let mut payload = p.payload.to_vec();
        payload.extend_from_slice(b"\r\n");
        self.client.trace_payload("<<-", &payload, p.header_len.unwrap_or(0));
    }

    /// Traces the line at the start of `op`, if it is a `PUB` or `HPUB`.
    #[cold]
    pub(super) fn trace_publish_line(&self, op: &[u8]) {
        let starts = |verb: &str| {
            op.get(..verb.len()).is_some_and(|head| head.eq_ignore_ascii_case(verb.as_bytes()))
        };
        let Some(verb) = ["PUB", "HPUB"].into_iter().find(|verb| starts(verb)) else { return };
        let args = &op[verb.len()..];
        let start = args.iter().position(|b| !matches!(b, b' ' | b'\t')).unwrap_or(args.len());
        let args = &args[start..];
        // As in the parser, the first byte of the arguments never ends the line.
        let end = args.iter().skip(1).position(|b| *b == b'\n').map_or(args.len(), |at| at + 1);
        self.client.trace_in(verb, args[..end].strip_suffix(b"\r").unwrap_or(&args[..end]));
    }

    /// Sends a no-responders status (503) to the requester's reply subscription.
    #[cold]
    pub(super) fn nobody_responds(&self, batch: &mut Batch, subject: &[u8], reply: &[u8]) {
        let own =
            self.account.own_subscription(&self.endpoint, reply, |sub| sub.queue().is_empty());
        if let Some(status) = own.and_then(|sub| no_responders::status(&sub, subject, reply)) {
            batch.control(&self.endpoint, &status);
        }
    }

    pub(super) fn ok(&self, batch: &mut Batch) {
        if self.traced() {
            self.client.trace_out("OK", b"");
        }
        batch.control(&self.endpoint, b"+OK\r\n");
    }

    /// Handles all operations except publications and CONNECT.
    pub(super) fn operation(
        &self,
        state: &mut State,
        batch: &mut Batch,
        now: Mono,
        op: Op<'_>,
    ) -> Flow {
        batch.end_run();
        match op {
            Op::Sub(args) => self.subscribe(state, batch, args),
            Op::Unsub(args) => self.unsubscribe(state, batch, args),
            Op::Ping => self.ping(state, batch, now),
            Op::Pong => {
                if self.traced() {
                    self.client.trace_in("PONG", b"");
                }
                self.client.pong(now);
                Flow::Continue(())
            }
            Op::Info(json) => match crate::base::json::check(json) {
                Ok(()) => Flow::Continue(()),
                Err(e) => {
                    self.client.log_error(&e.to_string());
                    Flow::Break(CloseReason::ProtocolViolation)
                }
            },
            Op::Err(text) => {
                let text = String::from_utf8_lossy(text);
                self.client.log_error(&format!("Client Error {text}"));
                Flow::Break(CloseReason::ParseError)
            }
            Op::Ok | Op::Pub(_) | Op::Connect(_) => Flow::Continue(()),
        }
    }

    fn ping(&self, state: &State, batch: &mut Batch, now: Mono) -> Flow {
        if self.traced() {
            self.client.trace_in("PING", b"");
            self.client.trace_out("PONG", b"");
        }
        batch.control(&self.endpoint, b"PONG\r\n");
        let first = {
            let mut ctl = self.client.ctl();
            ctl.last_ping_in = now;
            let protocol = ctl.said.as_ref().map(|s| s.protocol);
            let first = protocol.is_some()
                && !std::mem::replace(&mut ctl.first_pong_sent, protocol.is_some());
            first && protocol >= Some(1)
        };
        if first {
            let mut info = crate::wire::info::Info::clone(&self.ctx().info.load());
            self.client.address(&mut info);
            info.remote_account = self.account.name.clone();
            info.acc_is_sys = self.account.is_system;
            info.connect_info = true;
            // The user's limit may be lower than the server's.
            let of_user = state.limits.max_payload.and_then(|max| i64::try_from(max).ok());
            info.max_payload = of_user.unwrap_or(info.max_payload);
            batch.control(&self.endpoint, &info.to_line());
        }
        Flow::Continue(())
    }

    fn subscribe(&self, state: &mut State, batch: &mut Batch, line: &[u8]) -> Flow {
        if self.traced() {
            self.client.trace_in("SUB", line);
        }
        let (subject, queue, sid): (&[u8], &[u8], &[u8]) = match split_args::<3>(line, is_separator)
        {
            Some(([subject, sid, _], 2)) => (subject, b"", sid),
            Some(([subject, queue, sid], 3)) => (subject, queue, sid),
            _ => return self.bad_args("processSub", line),
        };
        state.active = true;
        let held = match self.may_subscribe(state, subject, queue) {
            Ok(held) => held,
            Err(problem) => {
                problem.report(self, batch, subject, queue, sid);
                return Flow::Continue(());
            }
        };
        let sub = Subscription::new(Arc::downgrade(&self.endpoint), &held, queue, sid);
        let sub = Arc::new(sub);
        // The client may reuse an auto-unsubscribed sid before the publisher has removed it.
        if state.has_maxima
            && let Some(ended) = self.endpoint.sub(self.hub.seed, sid).filter(|old| old.exhausted())
            && self.endpoint.remove_sub(self.hub.seed, &ended)
        {
            self.account.sublist.remove(&ended);
        }
        match self.endpoint.add_sub(self.hub.seed, &sub) {
            Ok(()) => {
                let Ok(change) = self.account.sublist.coming(sub.clone()) else {
                    self.endpoint.remove_sub(self.hub.seed, &sub);
                    self.error(batch, "Invalid Subject");
                    return Flow::Continue(());
                };
                batch.change(change);
                if let Some(user) = &self.permissions {
                    self.await_consumer(user, subject, &sub);
                }
            }
            Err(Some(_)) => {}
            Err(None) => return Flow::Continue(()),
        }
        if state.verbose {
            self.ok(batch);
        }
        Flow::Continue(())
    }

    /// The subject under which the server holds this subscription, if it is allowed.
    fn may_subscribe<'a>(
        &self,
        state: &State,
        subject: &'a [u8],
        queue: &[u8],
    ) -> Result<Cow<'a, [u8]>, Refused> {
        let (group, mut held) = ((!queue.is_empty()).then_some(queue), subject.into());
        if queue == SYSTEM_QUEUE {
            return Err(Refused::Permissions);
        }
        if let Some(permissions) = &self.permissions {
            held = self.held_subject(permissions, subject, group).ok_or(Refused::Permissions)?;
            if permissions.needs_delivery_filter(subject, group) {
                self.endpoint.set_flag(flag::DENY_FILTER, true);
            }
        }
        if state.max_sub_tokens > 0 && subject::token_count(subject) > state.max_sub_tokens
            || !self.account.sublist.has_room_for(subject)
        {
            return Err(Refused::Tokens);
        }
        if !self.account.sublist.imports_have_room_for(subject) {
            return Err(Refused::Imports);
        }
        if state.max_subs.is_some_and(|max| self.endpoint.subs_len() >= max) {
            return Err(Refused::Count);
        }
        Ok(held)
    }

    /// Subscribes a client of another protocol, unless `sid` is already in use. Returns whether the
    /// subscription now exists, and logs permission and limit violations.
    pub(crate) fn subscribe_to(
        &self,
        state: &State,
        subject: &[u8],
        queue: &[u8],
        sid: &[u8],
    ) -> bool {
        if self.endpoint.sub(self.hub.seed, sid).is_some() {
            return true;
        }
        let listed = listed_queue(queue, sid);
        if let Err(problem) = self.may_subscribe(state, subject, listed) {
            let (_, log) = problem.texts(subject, listed, sid);
            self.client.log_error(&log);
            return false;
        }
        let sub = Arc::new(Subscription::new(Arc::downgrade(&self.endpoint), subject, queue, sid));
        if self.endpoint.add_sub(self.hub.seed, &sub).is_err() {
            return false;
        }
        let valid = self.account.sublist.insert(sub.clone()).is_ok();
        if !valid {
            self.endpoint.remove_sub(self.hub.seed, &sub);
        }
        valid
    }

    /// Ends the subscription of that id.
    pub(crate) fn unsubscribe_from(&self, sid: &[u8]) {
        if let Some(sub) = self.endpoint.sub(self.hub.seed, sid) {
            self.client.drop_sub(&self.account, &sub);
        }
    }

    fn unsubscribe(&self, state: &mut State, batch: &mut Batch, line: &[u8]) -> Flow {
        if self.traced() {
            self.client.trace_in("UNSUB", line);
        }
        let (sid, max) = match split_args::<2>(line, is_separator) {
            Some(([sid, _], 1)) => (sid, None),
            Some(([sid, max], 2)) => (sid, parse_size(max)),
            _ => return self.bad_args("processUnsub", line),
        };
        state.active = true;
        let max = max.map_or(0, |n| n as u64);
        if self.end_sub(state, batch, sid, max) {
            state.leaving = Leaving::Unchecked;
            if state.verbose && self.must_wait(&mut state.leaving) {
                state.owes_ok = true;
                return Flow::Continue(());
            }
        }
        if state.verbose {
            self.ok(batch);
        }
        Flow::Continue(())
    }

    /// Ends the subscription of that id now, or after `max` deliveries; returns whether it ended
    /// now.
    fn end_sub(&self, state: &mut State, batch: &mut Batch, sid: &[u8], max: u64) -> bool {
        if max > 0
            && let Some(sub) = self.endpoint.sub(self.hub.seed, sid)
            && max > sub.delivered()
        {
            sub.set_max(max);
            state.has_maxima = true;
            if !sub.exhausted() {
                return false;
            }
        }
        if self.shutting_down() {
            return false;
        }
        let Some(sub) = self.endpoint.take_sub(self.hub.seed, sid) else { return false };
        self.client.trace_dropped(&sub);
        sub.close();
        batch.change(self.account.sublist.going(sub));
        true
    }

    fn bad_args(&self, op: &str, line: &[u8]) -> Flow {
        self.client.log_error(&format!("{op} Parse Error: {}", quote(line)));
        Flow::Break(CloseReason::ProtocolViolation)
    }
}

/// Why a subscription is refused.
enum Refused {
    Permissions,
    Tokens,
    Imports,
    Count,
}

impl Refused {
    /// The error text for the client, and the one for the log.
    fn texts(&self, subject: &[u8], queue: &[u8], sid: &[u8]) -> (String, String) {
        let (subject, sid) = (quote(subject), String::from_utf8_lossy(sid));
        let violation = format!("Permissions Violation for Subscription to {subject}");
        match self {
            Self::Permissions if queue.is_empty() => {
                (violation, format!("Subscription Violation - Subject {subject}, SID {sid}"))
            }
            Self::Permissions => {
                let queue = quote(queue);
                (
                    format!("{violation} using queue {queue}"),
                    format!(
                        "Subscription Violation - Subject {subject}, Queue: {queue}, SID {sid}"
                    ),
                )
            }
            Self::Tokens => (
                format!("{violation}, too many tokens"),
                format!("Subscription Violation Too Many Tokens - Subject {subject}, SID {sid}"),
            ),
            Self::Imports => {
                let why = "the account's subscriptions match too many stream imports; use \
                           narrower subjects or fewer imports";
                (format!("{violation}, {why}"), format!("Subscription to {subject} refused: {why}"))
            }
            Self::Count => {
                let text = "maximum subscriptions exceeded".to_owned();
                (text.clone(), text)
            }
        }
    }

    fn report(&self, who: &Caller, batch: &mut Batch, subject: &[u8], queue: &[u8], sid: &[u8]) {
        let (text, log) = self.texts(subject, queue, sid);
        who.error(batch, &text);
        let repeated = matches!(self, Self::Count)
            && !who.ctx().first_in_a_while(&format!("{}: {text}", who.account.name));
        if !repeated {
            who.client.log_error(&log);
        }
    }
}

fn is_separator(b: u8) -> bool {
    matches!(b, b' ' | b'\t' | b'\r' | b'\n')
}
