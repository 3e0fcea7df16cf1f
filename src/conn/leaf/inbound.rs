//! Checks the messages of a leaf connection against the peer's permissions.
//!
//! A peer knows its permissions, so a plainly forbidden subject ends the connection. Its clients
//! can cause all other refusals, which therefore only cost the message.

use super::Leaf;
use crate::auth::permissions::Checker;
use crate::base::Mono;
use crate::broker::Account;
use crate::broker::links::JETSTREAM_LOCAL;
use crate::conn::replies::{Reply, Requester, destinations};
use crate::conn::targets::Sent;
use crate::wire::parser::parse_size;
use crate::wire::peer::Message;
use crate::wire::subject::{self, is_internal, split_return_path};

/// The prefix of acks, and of the reply subjects of a consumer's deliveries.
const ACK: &[u8] = b"$JS.ACK.";
/// The prefix of responses through service imports.
const RESPONSE: &[u8] = b"_R_.";

/// What to do with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Deliver,
    /// Deliver it without its reply subject.
    DeliverBare,
    Drop,
    /// The peer should not have sent it.
    Violation,
}

/// What decides about a peer's messages.
pub(super) struct Inbound<'a> {
    pub leaf: &'a Leaf,
    pub account: &'a Account,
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
        match self.user {
            None => Verdict::Deliver,
            Some(user) => self.judge_for(user, message, now),
        }
    }

    fn judge_for(&self, user: &Checker, message: &Message<'_>, now: Mono) -> Verdict {
        let (leaf, subject) = (self.leaf, without_path(message.subject));
        // A peer that connects can call itself the hub, so that alone earns no trust.
        let is_chosen_hub = leaf.remote.is_some() && !leaf.is_hub();
        let is_listed = user.can_publish(subject);
        let allowed = is_listed
            || is_exempt(user, subject)
            || is_chosen_hub && subject.len() < message.subject.len()
            || leaf.endpoint.reply_allowed(subject, now);
        if !allowed {
            let is_unaware = is_internal(subject) || subject.starts_with(b"$MQTT.");
            return if is_unaware { Verdict::Drop } else { Verdict::Violation };
        }
        if is_chosen_hub {
            return Verdict::Deliver;
        }
        let from = Requester { ctx: &leaf.ctx, account: self.account, endpoint: &leaf.endpoint };
        if !self.may_end_up(user, subject, is_listed)
            || user.has_denials() && names_denied_target(&from, user, subject, message)
        {
            return Verdict::Drop;
        }
        // With a reply subject, this ack also asks for the consumer's next messages.
        if !is_listed && subject.starts_with(ACK) && pulls(message) {
            return Verdict::DeliverBare;
        }
        let reply = without_path(message.reply);
        if reply.is_empty() || self.is_response(reply) || from.may_get_response(user, reply) {
            return Verdict::Deliver;
        }
        let all = destinations(self.account, subject).unwrap_or_else(|| vec![subject.to_vec()]);
        match all.iter().map(|to| from.check_foreign_reply(user, to, reply, now)).max() {
            // A return path would draw the responder's next message on that subject to the peer.
            None | Some(Reply::Keep) if reply.len() == message.reply.len() => Verdict::Deliver,
            None | Some(Reply::Keep | Reply::Remove) => Verdict::DeliverBare,
            Some(Reply::Refuse) => Verdict::Drop,
        }
    }

    /// Whether the peer may have this server publish to `subject`, as it does with a trace.
    pub(super) fn allows(&self, subject: &[u8]) -> bool {
        self.user.is_none_or(|user| {
            let is_listed = user.can_publish(subject);
            (is_listed || is_exempt(user, subject)) && self.may_end_up(user, subject, is_listed)
        })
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

/// Whether a message to `subject` tells JetStream to publish where the user is denied that.
fn names_denied_target(
    from: &Requester<'_>,
    user: &Checker,
    subject: &[u8],
    message: &Message<'_>,
) -> bool {
    let Message { header_size, payload, .. } = *message;
    let names = |to: &[u8]| {
        from.denied_target(user, &Sent { to, header_size, payload, may_be_relayed: true }).is_some()
    };
    match destinations(from.account, subject) {
        Some(all) => all.iter().any(|to| names(to)),
        None => names(subject),
    }
}

/// Whether the user is denied all of an API, as each leaf connection is by default. That keeps the
/// requests without a domain on their side, and is not meant for those that name one.
fn keeps_local(user: &Checker, to: &[u8]) -> bool {
    let mut apis = JETSTREAM_LOCAL.iter().map(|all| all.as_bytes());
    apis.any(|all| subject::matches(to, all) && user.denies_publish(all))
}

/// Whether `subject` needs no entry in an `allow` list, since a server made it up.
fn is_exempt(user: &Checker, subject: &[u8]) -> bool {
    (subject.starts_with(ACK) || subject.starts_with(RESPONSE)) && !user.denies_publish(subject)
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
