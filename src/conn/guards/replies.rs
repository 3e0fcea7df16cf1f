//! The guard for reply subjects: an answer reaches only whoever asked, unless that user may publish
//! to the reply subject. `broker::user_path` leads it there.

use super::{Guarded, QUOTED_MAX, Rule};
use crate::auth::permissions::Checker;
use crate::base::Mono;
use crate::base::text::quote;
use crate::broker::Account;
use crate::broker::acknowledger::split_repeat;
use crate::broker::endpoint::flag;
use crate::broker::user_path::Beacon;
use crate::wire::mark::{self, Joined};
use crate::wire::subject;

/// Prefixes of the inboxes of the servers behind a leaf node.
const OF_SERVERS: [&[u8]; 6] =
    [b"_INBOX", b"$JS.FC.", b"$JSC.", b"$NRG.", b"$SYS._INBOX", b"$MQTT.JSA."];

impl Guarded<'_> {
    /// What takes the place of the user's `reply`, so that only the user gets the answers; `None` if
    /// it stays. `beacon` is the connection's.
    #[inline]
    pub(crate) fn bound_reply(
        &self,
        user: &Checker,
        reply: &[u8],
        beacon: &Beacon,
        now: Mono,
    ) -> Option<Joined> {
        if !user.has_inbox(reply) {
            if reply.starts_with(b"_INBOX") && user.can_subscribe(reply, None) {
                return None;
            }
        } else if !mark::is_marked_inbox(reply) {
            let marked = self.endpoint.mark().on_inbox(reply);
            if !self.passes_on(user, reply, &marked) {
                return Some(marked);
            }
        }
        self.bound_by_path(user, reply, beacon, now)
    }

    /// Whether a user with `$CAN.inbox` passes on the request of another, whose inbox is `reply`. Its
    /// own inbox of that name, `marked`, comes first: a caller must not draw its answers away.
    fn passes_on(&self, user: &Checker, reply: &[u8], marked: &[u8]) -> bool {
        let may_answer = user.publishes_to_inboxes() && user.can_publish(reply)
            || self.endpoint.flags() & flag::TRACK_REPLIES != 0
                && self.endpoint.awaits_reply(reply);
        may_answer && !self.account.is_inbox_in_use(marked)
    }

    /// Whether the user may publish any message to `to`. What it may ask of JetStream depends on the body if
    /// it has a `deny`, and nobody checks the body of an answer against that.
    fn may_aim_at(&self, user: &Checker, to: &[u8]) -> bool {
        let is_api = || {
            let relayed = self.account.relayed_to(to);
            relayed.iter().map(|(_, there)| &there[..]).chain([to]).any(subject::is_api_request)
        };
        user.lets_client_publish(to) && !(user.has_denials() && is_api())
    }

    #[inline(never)]
    fn bound_by_path(
        &self,
        user: &Checker,
        reply: &[u8],
        beacon: &Beacon,
        now: Mono,
    ) -> Option<Joined> {
        let (bare, endpoint) = (mark::bare(reply), self.endpoint);
        let is_inbox = endpoint.mark().is_on_inbox(bare)
            || endpoint.kind.is_server()
                && OF_SERVERS.iter().any(|own| bare.starts_with(own))
                && user.can_subscribe(bare, None);
        // Mappings apply to API responses, but not to acks and deliveries.
        let is_open = || {
            let mapped = || destinations(self.account, bare).unwrap_or_default();
            self.may_aim_at(user, bare) && mapped().iter().all(|to| self.may_aim_at(user, to))
        };
        if is_inbox || is_open() {
            return None;
        }
        // A service passes a request on. The answers go where its own would.
        if let Some(paths) = endpoint.open_request(bare, now)
            && !self.account.listens_by_name(bare, endpoint)
        {
            return (!paths.is_empty()).then(|| mark::join(&[&paths, bare]));
        }
        if self.only_warns() {
            if self.account.has_other_listeners(bare, endpoint) {
                self.enforce(Rule::Reply, bare);
            }
            return None;
        }
        if !user.can_receive(bare) {
            self.warn_of_lost_answers(bare);
        }
        beacon.light(self.account, endpoint);
        Some(endpoint.mark().path_to(reply))
    }

    /// Tells the operator of a user who passes requests on, as a router does, without the right to answer them.
    #[cold]
    fn warn_of_lost_answers(&self, reply: &[u8]) {
        let hub = &self.ctx.hub;
        if self.account.has_other_listeners(reply, self.endpoint)
            && self.ctx.first_in_a_while(&format!("lost answers in {}", self.account.name))
            && self.account.may_log(hub)
        {
            hub.log.warn(format_args!(
                "{} - The user may neither subscribe nor publish to {}, so answers to that reply subject \
                 may reach nobody. If it passes requests on, give it allow_responses",
                self.endpoint.label(),
                quote(&reply[..reply.len().min(QUOTED_MAX)]),
            ));
        }
    }
}

/// The subjects that the account's mappings may turn `to` into; `None` if none applies.
pub(crate) fn destinations(account: &Account, to: &[u8]) -> Option<Vec<Vec<u8>>> {
    account.mappings()?.destinations(to)
}

/// Whether only servers may use this reply subject.
#[inline]
pub(crate) fn is_reserved(reply: &[u8]) -> bool {
    const ACK: &[u8] = b"$JS.ACK.";
    matches!(reply.first(), Some(b'_' | b'$'))
        && (reply.starts_with(b"_R_.")
            || reply.len() > ACK.len() && reply.starts_with(ACK)
            || subject::is_gateway_reply(reply)
            || mark::has_path(reply)
            || split_repeat(reply).is_some())
}
