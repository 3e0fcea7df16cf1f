//! The guard for reply subjects: the server responds only where its user has rights.

use super::{Guarded, Rule};
use crate::auth::permissions::Checker;
use crate::base::Mono;
use crate::broker::acknowledger::split_repeat;
use crate::broker::endpoint::flag;
use crate::broker::sublist::Collect;
use crate::broker::{Account, Endpoint, Publication, Subscription};
use crate::config::accounts::{Import, ImportKind, ImportedSubjects};
use crate::wire::subject;
use smallvec::SmallVec;
use std::sync::Arc;

/// Prefixes of the requests that servers answer.
pub(super) const APIS: [&[u8]; 3] = [b"$JS.", b"$JSC.", b"$SYS."];
/// Prefixes of key-value and object stores, which are streams wherever they are.
const BUCKETS: [&[u8]; 2] = [b"$KV.", b"$O."];
/// Prefixes of the reply subjects on which the servers behind a leaf node wait.
const OF_SERVERS: [&[u8]; 4] = [b"$JS.FC.", b"$JSC.", b"$NRG.", b"$SYS._INBOX"];
/// The end of a fast batch's reply subjects. They control the batch, so they cannot be dropped.
const FAST_BATCH: &[u8] = b".$FI";
/// Most service imports to follow for one message.
const IMPORTS_MAX: usize = 64;
/// Most subscribers of a reply subject among which to look for another connection of the user.
const CLIENTS_MAX: usize = 8;

/// What to do about the reply subject of a message, the mildest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reply {
    /// Deliver the message as it is.
    Keep,
    /// Deliver the message without it, so that a publisher that ignores acks loses nothing.
    Remove,
    /// Refuse the message.
    Refuse,
}

/// Who responds to a message. Of several responders, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Responder {
    /// Clients, if anybody. Their own permissions apply.
    Clients,
    Stream,
    Api,
}

/// The subscribers of a subject.
struct Subscribers<'a> {
    caller: &'a Arc<Endpoint>,
    has_caller: bool,
    has_servers: bool,
    services: SmallVec<[Arc<Endpoint>; 2]>,
    /// The first few of the other clients.
    clients: SmallVec<[Arc<Endpoint>; CLIENTS_MAX]>,
}

impl Collect for Subscribers<'_> {
    fn plain(&mut self, subs: &[Arc<Subscription>]) {
        for sub in subs {
            if std::ptr::eq(sub.endpoint().as_ptr(), Arc::as_ptr(self.caller)) {
                self.has_caller = true;
            } else if sub.kind().is_server() {
                self.has_servers = true;
            } else if let Some(to) = sub.endpoint().upgrade() {
                match to.service() {
                    Some(_) => self.services.push(to),
                    None if self.clients.len() < CLIENTS_MAX => self.clients.push(to),
                    None => {}
                }
            }
        }
    }

    fn group(&mut self, subs: &[Arc<Subscription>]) {
        self.plain(subs);
    }
}

impl Guarded<'_> {
    /// Whether the server may publish to `reply` for this user.
    pub(crate) fn may_get_response(&self, user: &Checker, reply: &[u8]) -> bool {
        // Nearly all requests end here.
        if reply.starts_with(b"_INBOX") && user.can_subscribe(reply, None) {
            return true;
        }
        if self.endpoint.kind.is_server() && OF_SERVERS.iter().any(|own| reply.starts_with(own)) {
            return user.can_subscribe(reply, None);
        }
        // A leaf node that keeps its MQTT sessions here waits for the API's responses there.
        let is_mqtt_inbox =
            |to: &[u8]| self.endpoint.kind.is_server() && to.starts_with(b"$MQTT.JSA.");
        let allows = |to: &[u8]| {
            (user.can_publish(to) || self.is_inbox(user, to))
                && (!user.denies_publish_as_copy(to) || is_mqtt_inbox(to))
        };
        // Mappings apply to API responses, but not to acks and deliveries.
        let mapped = destinations(self.account, reply).unwrap_or_default();
        allows(reply) && mapped.iter().all(|to| allows(to))
    }

    /// Whether `reply` is an inbox of the user. Most users may not publish to their own, so it is
    /// enough that they listen there, and that no stream or API does.
    fn is_inbox(&self, user: &Checker, reply: &[u8]) -> bool {
        if !user.can_receive(reply) {
            return false;
        }
        if !reply.starts_with(b"_") && user.denies_publish(reply) {
            return self.is_private_inbox(user, reply);
        }
        let found = self.subscribers(self.account, reply);
        // A leaf node's subscriptions may be on their way, or at another server of the cluster.
        let listens = user.lists_subscriptions()
            || found.has_caller
            || self.endpoint.kind.is_server()
            || found.clients.iter().any(|client| client.has_permissions(user));
        listens && self.responder(self.account, reply, &found, &mut 0) == Responder::Clients
    }

    /// Whether `to` is an inbox of the user although a `deny` names it, as one does that keeps users
    /// from forging each other's answers. A subject that the user may only read looks the same, but it
    /// has another name, and others listen there.
    pub(super) fn is_private_inbox(&self, user: &Checker, to: &[u8]) -> bool {
        let is_alone =
            || user.has_private_inbox() && !self.account.has_other_listeners(to, self.endpoint);
        user.can_receive(to) && (subject::is_named_inbox(to) || is_alone()) && !self.is_served(to)
    }

    /// Checks a message to `to` whose reply subject the user has no rights to.
    #[cold]
    pub(crate) fn check_foreign_reply(
        &self,
        user: &Checker,
        to: &[u8],
        reply: &[u8],
        now: Mono,
    ) -> Reply {
        let found = self.subscribers(self.account, to);
        let is_barred =
            || !reply.starts_with(b"_") && user.denies_publish(reply) || self.is_served(reply);
        let verdict = match self.responder(self.account, to, &found, &mut 0) {
            // By answering its own request, the user could publish there.
            Responder::Clients if user.may_respond_to(to) && is_barred() => Reply::Remove,
            Responder::Clients => Reply::Keep,
            Responder::Stream if reply.ends_with(FAST_BATCH) => Reply::Refuse,
            // A service passes a request on. `allow_responses` counts that as its response.
            _ if self.endpoint.reply_allowed(reply, now) => Reply::Keep,
            Responder::Api => Reply::Refuse,
            // A publisher that waits for the ack in vain would store its message again.
            Responder::Stream if self.account.sublist.has_interest_of(reply, self.endpoint) => {
                Reply::Refuse
            }
            Responder::Stream => Reply::Remove,
        };
        match verdict {
            Reply::Keep => Reply::Keep,
            _ => self.enforce(Rule::Reply, reply).map_or(Reply::Keep, |_| verdict),
        }
    }

    /// Whether a stream or an API takes messages that are published to `subject`.
    fn is_served(&self, subject: &[u8]) -> bool {
        let all = destinations(self.account, subject).unwrap_or_else(|| vec![subject.to_vec()]);
        all.iter().any(|to| {
            let found = self.subscribers(self.account, to);
            self.responder(self.account, to, &found, &mut 0) != Responder::Clients
        })
    }

    /// Whether a stream acknowledges messages to the mapped subject `to`.
    pub(super) fn is_stored(&self, to: &[u8]) -> bool {
        let found = self.subscribers(self.account, to);
        self.responder(self.account, to, &found, &mut 0) == Responder::Stream
    }

    fn subscribers(&self, account: &Account, to: &[u8]) -> Subscribers<'_> {
        let (caller, services, clients) = (self.endpoint, SmallVec::new(), SmallVec::new());
        let mut found =
            Subscribers { caller, has_caller: false, has_servers: false, services, clients };
        account.sublist.collect(to, &mut found);
        found
    }

    /// Who responds to the mapped subject `to`, whose subscribers are `found`. `followed` counts
    /// the imports so far.
    fn responder(
        &self,
        account: &Account,
        to: &[u8],
        found: &Subscribers<'_>,
        followed: &mut usize,
    ) -> Responder {
        if *followed > IMPORTS_MAX || APIS.iter().any(|api| to.starts_with(api)) {
            return Responder::Api;
        }
        let mut services = found.services.iter().filter_map(|one| one.service()?.upgrade());
        let is_stream = BUCKETS.iter().any(|bucket| to.starts_with(bucket))
            || services.any(|service| service.acknowledger(to).is_some())
            || found.has_servers && self.ctx.hub.cluster_acknowledger(&account.name, to).is_some();
        let mut responder = if is_stream { Responder::Stream } else { Responder::Clients };
        if found.services.iter().any(|one| one.flags() & flag::RELAY != 0) {
            for import in account.imports().iter() {
                let Some((exporter, target)) = self.follow(import, to) else { continue };
                *followed += 1;
                for to in destinations(&exporter, &target).unwrap_or_else(|| vec![target]) {
                    let found = self.subscribers(&exporter, &to);
                    responder = responder.max(self.responder(&exporter, &to, &found, followed));
                }
                if *followed > IMPORTS_MAX {
                    return Responder::Api;
                }
            }
        }
        responder
    }

    /// The account and subject that `import` relays a request to, if it covers the subject `to`.
    fn follow(&self, import: &Import, to: &[u8]) -> Option<(Arc<Account>, Vec<u8>)> {
        let ImportKind::Service { .. } = import.kind else { return None };
        let subjects = ImportedSubjects::new(import).ok()?;
        if !subject::matches(to, subjects.here.as_bytes()) {
            return None;
        }
        Some((self.ctx.accounts.get(&import.account)?, subjects.target(to)?))
    }
}

/// The subjects that the account's mappings may turn `to` into; `None` if none applies.
pub(crate) fn destinations(account: &Account, to: &[u8]) -> Option<Vec<Vec<u8>>> {
    account.mappings()?.destinations(to)
}

/// The message without its reply subject.
pub(crate) fn without_reply<'a>(p: &Publication<'a>) -> Publication<'a> {
    Publication { reply: b"", canonical: false, ..*p }
}

/// Whether only servers may use this reply subject.
#[inline]
pub(crate) fn is_reserved(reply: &[u8]) -> bool {
    const ACK: &[u8] = b"$JS.ACK.";
    matches!(reply.first(), Some(b'_' | b'$'))
        && (reply.starts_with(b"_R_.")
            || reply.len() > ACK.len() && reply.starts_with(ACK)
            || subject::is_gateway_reply(reply)
            || split_repeat(reply).is_some())
}
