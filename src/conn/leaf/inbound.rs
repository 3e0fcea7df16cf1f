//! Checks the messages of a leaf connection against the peer's permissions.
//!
//! A peer knows its permissions, so a plainly forbidden subject ends the connection. Its clients
//! can cause all other refusals, which therefore only cost the message.

use super::Leaf;
use crate::auth::permissions::Checker;
use crate::base::Mono;
use crate::broker::Account;
use crate::broker::links::JETSTREAM_LOCAL;
use crate::broker::user_path::Beacon;
use crate::conn::guards::{Guarded, Refusal, Rule, Sent, destinations};
use crate::wire::parser::parse_size;
use crate::wire::peer::Message;
use crate::wire::subject::{self, is_internal, of_letter, split_return_path};
use crate::wire::{ack, mark};
use std::sync::Arc;

/// The prefix of acks, and of the reply subjects of a consumer's deliveries.
const ACK: &[u8] = b"$JS.ACK.";
/// The prefix of responses through service imports.
const RESPONSE: &[u8] = b"_R_.";

/// What to do with a message.
#[derive(Debug)]
pub(super) enum Verdict {
    Deliver,
    /// Deliver it without its reply subject.
    DeliverBare,
    /// Deliver it under this subject and reply subject, of which one has got a user's path.
    DeliverAs(Box<[Vec<u8>; 2]>),
    Drop,
    /// A guard drops it.
    Refuse(Box<Refusal>),
    /// The peer should not have sent it.
    Violation,
}

/// What decides about a peer's messages.
pub(super) struct Inbound<'a> {
    pub leaf: &'a Leaf,
    pub account: &'a Arc<Account>,
    pub beacon: &'a Beacon,
    /// `None` if the peer may publish everywhere.
    pub user: Option<&'a Checker>,
}

impl Inbound<'_> {
    #[inline]
    pub(super) fn judge(&self, message: &Message<'_>, now: Mono) -> Verdict {
        let is_raft = |subject| without_path(subject).starts_with(b"$NRG.");
        if (is_raft(message.subject) || is_raft(message.reply))
            && !self.leaf.may_replicate(self.account)
        {
            return Verdict::Drop;
        }
        let subject = without_path(message.subject);
        if self.leaf.remote.is_none()
            && ack::is_made_up(subject)
            && let Some(refusal) = self.guarded().enforce(Rule::Ack, subject)
        {
            return Verdict::Refuse(Box::new(refusal));
        }
        match self.user {
            None => Verdict::Deliver,
            Some(user) => self.judge_for(user, message, now),
        }
    }

    pub(super) fn guarded(&self) -> Guarded<'_> {
        Guarded { ctx: &self.leaf.ctx, account: self.account, endpoint: &self.leaf.endpoint }
    }

    fn judge_for(&self, user: &Checker, message: &Message<'_>, now: Mono) -> Verdict {
        let (leaf, subject) = (self.leaf, without_path(message.subject));
        // A peer that connects can call itself the hub, so that alone earns no trust.
        let is_chosen_hub = leaf.remote.is_some() && !leaf.is_hub();
        let (is_listed, has_path) = (user.can_publish(subject), subject != message.subject);
        let is_allowed =
            is_listed || self.is_exempt(user, subject, has_path) || is_chosen_hub && has_path;
        let paths = if is_allowed {
            Some(Box::default())
        } else {
            leaf.endpoint.reply_allowed(subject, now)
        };
        let Some(paths) = paths else {
            let is_unaware = is_internal(subject)
                || subject.starts_with(b"$MQTT.")
                || of_letter(subject).is_some()
                || mark::has_path(subject);
            return if is_unaware { Verdict::Drop } else { Verdict::Violation };
        };
        if is_chosen_hub {
            return Verdict::Deliver;
        }
        let from = self.guarded();
        if !self.may_end_up(user, subject, is_listed) {
            return Verdict::Drop;
        }
        if let Some(refusal) = check_orders(&from, user, subject, message) {
            return Verdict::Refuse(Box::new(refusal));
        }
        // With a reply subject, this ack also asks for the consumer's next messages.
        if !is_listed && subject.starts_with(ACK) && pulls(message) {
            return Verdict::DeliverBare;
        }
        let reply = without_path(message.reply);
        let bound = match reply.is_empty() || self.is_response(reply) {
            true => None,
            false => from.bound_reply(user, reply, self.beacon, now),
        };
        if bound.is_none() && paths.is_empty() {
            return Verdict::Deliver;
        }
        // What only `allow_responses` allows takes the paths of its request.
        let back = &message.subject[..message.subject.len() - subject.len()];
        let to = if paths.is_empty() { subject } else { mark::bare(subject) };
        // The prefix of a cluster comes off. It would draw a responder's next message there to the peer.
        let reply = bound.as_deref().unwrap_or(message.reply).to_vec();
        Verdict::DeliverAs(Box::new([[back, &paths, to].concat(), reply]))
    }

    /// Whether the peer may have this server publish to `subject`, as it does with a trace.
    pub(super) fn allows(&self, subject: &[u8]) -> bool {
        self.user.is_none_or(|user| {
            let is_listed = user.can_publish(subject);
            (is_listed || self.is_exempt(user, subject, false))
                && self.may_end_up(user, subject, is_listed)
        })
    }

    /// Whether `subject` needs no entry in an `allow` list, since a server made it up. A response with a
    /// return path may come before this cluster has learned of the interest in it.
    fn is_exempt(&self, user: &Checker, subject: &[u8], has_path: bool) -> bool {
        let is_awaited = || {
            has_path && self.leaf.ctx.gateways.is_some() || self.account.awaits_response(subject)
        };
        (subject.starts_with(ACK) || subject.starts_with(RESPONSE) && is_awaited())
            && !user.denies_publish(subject)
    }

    /// Whether `reply` is a subject for acks or responses that no mapping leads elsewhere.
    fn is_response(&self, reply: &[u8]) -> bool {
        (reply.starts_with(ACK) || reply.starts_with(RESPONSE))
            && destinations(self.account, reply).is_none()
    }

    /// Whether the peer may reach the subjects that a message to `subject` goes on to. As upstream,
    /// an `allow` list names the subjects before mappings.
    fn may_end_up(&self, user: &Checker, subject: &[u8], is_listed: bool) -> bool {
        // An `allow` list says what crosses to this side, not what the peer may keep here.
        if user.denies_copy(subject) {
            return false;
        }
        let allows = |to: &Vec<u8>| match is_listed {
            true => {
                !user.denies_publish(to) || subject.starts_with(b"$JS.") && keeps_local(user, to)
            }
            false => to == subject || user.can_publish(to),
        };
        destinations(self.account, subject).is_none_or(|all| all.iter().all(allows))
    }
}

/// Why the user may not have JetStream do what a message to `subject` says.
fn check_orders(
    from: &Guarded<'_>,
    user: &Checker,
    subject: &[u8],
    message: &Message<'_>,
) -> Option<Refusal> {
    let Message { header_size, payload, .. } = *message;
    if !user.has_denials() {
        return None;
    }
    let check = |to: &[u8]| {
        from.check_orders(user, &Sent { to, header_size, payload, may_be_relayed: true })
    };
    match destinations(from.account, subject) {
        Some(all) => all.iter().find_map(|to| check(to)),
        None => check(subject),
    }
}

/// Whether the user is denied all of an API, as each leaf connection is by default. That keeps the
/// requests without a domain on their side, and is not meant for those that name one.
fn keeps_local(user: &Checker, to: &[u8]) -> bool {
    let mut apis = JETSTREAM_LOCAL.iter().map(|all| all.as_bytes());
    apis.any(|all| subject::matches(to, all) && user.denies_publish(all))
}

fn pulls(message: &Message<'_>) -> bool {
    let headers = parse_size(message.header_size).unwrap_or(0);
    message.payload.get(headers..).is_some_and(|body| body.starts_with(b"+NXT"))
}

/// A subject without the prefix of replies between clusters.
#[inline]
fn without_path(subject: &[u8]) -> &[u8] {
    split_return_path(subject).map_or(subject, |(_, subject)| subject)
}
