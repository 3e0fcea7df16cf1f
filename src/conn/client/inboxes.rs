//! Binds the answers to a client's messages to its user.
//!
//! With `$CAN.inbox`, the server puts the user's mark ([`crate::wire::mark`]) into the inboxes that the
//! client names: in subscriptions, reply subjects, deliver subjects and destinations of traces. Delivery
//! takes it out. So users can know each other's inboxes, and still get only their own messages.
//!
//! A push consumer keeps the deliver subject that it was made with, whoever made it. A subscription for
//! its deliveries takes that form too.

use super::asking::parts;
use super::connect::claimed_user;
use super::session::{Caller, Session};
use crate::auth::grants::Grants;
use crate::auth::permissions::Checker;
use crate::base::text::quote;
use crate::base::{Mono, json, long_step};
use crate::broker::batch::Publisher;
use crate::broker::{Batch, Matched, Publication, Subscription};
use crate::conn::guards::request_of;
use crate::model::api::ApiRequest;
use crate::wire::headers::{self, TRACE_DEST};
use crate::wire::mark::{self, Joined, Mark};
use crate::wire::subject;
use std::borrow::Cow;
use std::sync::Arc;

/// What takes the place of parts of a message.
#[derive(Default)]
pub(super) struct Bound {
    reply: Option<Joined>,
    /// The payload, and its size.
    payload: Option<(Vec<u8>, String)>,
}

impl Bound {
    #[inline]
    pub(super) fn publication<'a>(&'a self, p: &Publication<'a>) -> Publication<'a> {
        let mut p = *p;
        if let Some(reply) = &self.reply {
            (p.reply, p.canonical) = (reply, false);
        }
        if let Some((payload, size)) = &self.payload {
            (p.payload, p.size, p.canonical) = (payload, size.as_bytes(), false);
        }
        p
    }
}

/// The last member of a JSON object with this name, as it is written.
fn member<'a>(object: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut members = json::members(object)?.into_iter();
    members.rfind(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

fn has_consumers(user: &Checker) -> bool {
    user.grants().is_some_and(Grants::has_consumers)
}

impl Caller {
    /// Binds the reply subject of an admitted message, and the inbox in its body, to the user.
    #[inline]
    pub(super) fn bind(
        &self,
        user: &Checker,
        p: &Publication<'_>,
        result: &Matched,
        now: Mono,
    ) -> Bound {
        let mut bound = Bound::default();
        if !p.reply.is_empty() {
            bound.reply = self.guarded().bound_reply(user, p.reply, &self.beacon, now);
        }
        let to = result.delivered_as(p.subject);
        if user.has_inboxes()
            && (to.starts_with(b"$JS.") || result.may_be_relayed())
            && memchr::memmem::find(p.payload, mark::INBOX).is_some()
        {
            bound.payload = self.with_own_target(user, to, p).map(|payload| {
                let size = payload.len().to_string();
                (payload, size)
            });
        }
        bound
    }

    /// The payload of a request to JetStream with the user's mark on its deliver subject, if that is an
    /// inbox. Nothing else changes. What a grant allows was encoded by the server, so its subject is found.
    #[cold]
    fn with_own_target(&self, user: &Checker, to: &[u8], p: &Publication<'_>) -> Option<Vec<u8>> {
        let relayed = self.account.relayed_to(to);
        let mut subjects = relayed.iter().map(|(_, there)| &there[..]).chain([to]);
        let (request, names) =
            subjects.find_map(|it| it.starts_with(b"$JS.").then(|| request_of(it))?)?;
        let body = parts(p).1;
        long_step::count(1 + body.len() / 256);
        json::check(body).ok()?;
        let config = match request {
            ApiRequest::ConsumerCreate | ApiRequest::DurableCreate => member(body, "config")?,
            ApiRequest::StreamSnapshot => body,
            _ => return None,
        };
        let written = member(config, "deliver_subject")?;
        let (target, mark) = (json::text(written), self.endpoint.mark());
        // An update leaves a consumer with the user whom it delivers to.
        let is_present = || {
            let [stream, name] = [names.stream, names.consumer].map(String::from_utf8_lossy);
            let assets = self.account.assets().filter(|_| to.starts_with(b"$JS.API."));
            let present = assets.and_then(|assets| assets.consumer_config(&stream, &name));
            present.is_some_and(|config| config.deliver_subject == target)
        };
        let inbox = target.as_bytes();
        // A watcher replaces its consumer, on a subscription that a reload has kept without a mark.
        let is_kept = || {
            let is_exact = |sub: &Subscription| sub.subject() == inbox;
            self.account.own_subscription(&self.endpoint, inbox, is_exact).is_some()
                && !self.may_consume_at(user, inbox)
        };
        if !user.has_inbox(inbox) || mark.is_on_inbox(inbox) || is_present() || is_kept() {
            return None;
        }
        let marked = json::compact(&String::from_utf8_lossy(&mark.on_inbox(inbox)));
        let at = written.as_ptr().addr() - p.payload.as_ptr().addr();
        Some([&p.payload[..at], &marked, &p.payload[at + written.len()..]].concat())
    }

    /// The header `block` with the user's mark on the destination of a trace, if the user listens there.
    pub(super) fn with_own_trace_dest(
        &self,
        batch: &mut Batch,
        by: &Publisher<'_>,
        block: &[u8],
    ) -> Option<Vec<u8>> {
        let user = self.permissions.as_ref()?;
        let dest = headers::value(block, TRACE_DEST)?.trim_ascii();
        let marked = user.has_inbox(dest).then(|| self.endpoint.mark().on_inbox(dest))?;
        batch.apply_changes(by);
        self.account.is_inbox_in_use(&marked).then(|| {
            let mut block = block.to_vec();
            headers::replace(&mut block, TRACE_DEST, &marked);
            block
        })
    }

    /// The subject under which the server holds a subscription to `subject`; `None` if `user` may not
    /// subscribe there.
    pub(super) fn held_subject<'a>(
        &self,
        user: &Checker,
        subject: &'a [u8],
        queue: Option<&[u8]>,
    ) -> Option<Cow<'a, [u8]>> {
        if self.client.speaks_mqtt() || !user.has_inbox(subject) {
            return self.client.may_subscribe(user, subject, queue).then_some(subject.into());
        }
        let mark = self.endpoint.mark();
        if user.denies_subscribe(subject, queue) {
            None
        } else if mark.is_on_inbox(subject) || self.may_consume_at(user, subject) {
            // Clients read the deliver subject of a consumer from its information.
            Some(subject.into())
        } else {
            // With two marks, another user's inbox gets nothing until this server learns of its consumer.
            let may_come = || has_consumers(user) && self.consumer_at(subject).is_none();
            (!mark::is_marked_inbox(subject) || may_come())
                .then(|| mark.on_inbox(subject).into_vec().into())
        }
    }

    /// Has a subscription that got the user's mark reviewed when a consumer delivers to the `written` inbox.
    pub(super) fn await_consumer(&self, user: &Checker, written: &[u8], sub: &Arc<Subscription>) {
        if sub.subject() != written && subject::is_literal(written) && has_consumers(user) {
            self.account.awaited_inboxes.insert(written, sub);
            // It may have come since the subject was chosen.
            if self.may_consume_at(user, written) && self.consumer_at(sub.subject()).is_none() {
                self.client.review();
            }
        }
    }

    /// The stream and the name of a push consumer that delivers to `inbox`.
    fn consumer_at(&self, inbox: &[u8]) -> Option<(Box<str>, Box<str>)> {
        self.account.assets()?.consumer_at(inbox)
    }

    /// Whether a consumer delivers to `inbox`, and a grant of the user names it.
    fn may_consume_at(&self, user: &Checker, inbox: &[u8]) -> bool {
        let found = user.grants().zip(self.consumer_at(inbox));
        found.is_some_and(|(grants, (stream, name))| {
            grants.consumes(stream.as_bytes(), name.as_bytes())
        })
    }

    /// Replaces a subscription by one to `subject` that has the same id and limit.
    fn move_sub(&self, old: &Arc<Subscription>, subject: &[u8]) -> Arc<Subscription> {
        self.client.drop_sub(&self.account, old);
        let new = Subscription::new(old.endpoint().clone(), subject, old.queue(), old.sid());
        new.deliver(old.delivered());
        new.set_max(old.max());
        let new = Arc::new(new);
        if !new.exhausted()
            && self.endpoint.add_sub(self.hub.seed, &new).is_ok()
            && self.account.sublist.insert(new.clone()).is_err()
        {
            self.endpoint.remove_sub(self.hub.seed, &new);
        }
        new
    }
}

impl Session {
    /// Gives the connection the mark of its user.
    pub(super) fn set_mark(&mut self, mark: Mark) {
        if self.who.endpoint.mark() != mark {
            self.who.endpoint.set_mark(mark);
            self.who.beacon = Default::default();
        }
    }

    /// Lets subscriptions follow the consumers that have come to their inboxes.
    pub(super) fn review_inboxes(&self) {
        let user = self.who.permissions.as_deref().filter(|user| user.has_inboxes());
        if user.is_some() && !self.who.client.speaks_mqtt() {
            self.review_subs(user);
        }
    }

    /// Ends the subscriptions that the `new` permissions forbid. Those to inboxes get or lose their mark
    /// if `$CAN.inbox` comes or goes, unless a consumer delivers there: each delivery is checked.
    pub(super) fn review_subs(&self, new: Option<&Checker>) {
        let (who, old) = (&self.who, self.who.permissions.as_deref());
        if new.is_none() && !old.is_some_and(Checker::has_inboxes) {
            return;
        }
        for sub in who.endpoint.subs() {
            let queue = (!sub.queue().is_empty()).then_some(sub.listed_queue());
            let unmarked = mark::unmarked(sub.subject()).filter(|_| {
                who.endpoint.mark().is_on_inbox(sub.subject())
                    || old.is_some_and(|old| old.has_inbox(sub.subject()))
            });
            let written = unmarked.as_deref().unwrap_or(sub.subject());
            let held =
                new.map_or(Some(written.into()), |new| who.held_subject(new, written, queue));
            if let Some(held) = held {
                let moves = *held != *sub.subject() && who.consumer_at(sub.subject()).is_none();
                let kept = if moves { who.move_sub(&sub, &held) } else { sub.clone() };
                new.inspect(|new| who.await_consumer(new, written, &kept));
                continue;
            }
            who.client.drop_sub(&who.account, &sub);
            let mut what = quote(written);
            if let Some(queue) = queue {
                what.push_str(&format!(" using queue {}", quote(queue)));
            }
            what.push_str(&format!(" (sid {})", quote(sub.sid())));
            who.client.send_err(&format!("Permissions Violation for Subscription to {what}"));
            who.hub.log.info(format_args!(
                "Removed sub {what} for {} - not authorized",
                self.options.as_deref().and_then(claimed_user).as_deref().unwrap_or("User \"N/A\""),
            ));
        }
    }
}
