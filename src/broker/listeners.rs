//! Who else would get a message. Guards let a user do what concerns nobody but itself.

use super::account::Account;
use super::endpoint::{Endpoint, flag};
use super::kind::Kind;
use super::service::Hears;
use super::sub::Subscription;
use crate::wire::{ack, subject};
use smallvec::SmallVec;
use std::sync::Arc;

/// An ack has at most this many subscribers that pass it on, and passes this many imports.
const ACK_WAYS_MAX: usize = 8;

fn is_by_name(sub: &Subscription) -> bool {
    !matches!(subject::tokens(sub.subject()).next(), Some(b"*" | b">"))
}

impl Account {
    /// Whether another connection than `own` listens for the literal `to`, here or in an importing
    /// account. Subscriptions that begin with a wildcard do not count: they get every inbox, and an
    /// operator's look at the traffic must not change what works.
    pub(crate) fn has_other_listeners(&self, to: &[u8], own: &Endpoint) -> bool {
        let is_other = |sub: &Arc<Subscription>| {
            !std::ptr::eq(sub.endpoint().as_ptr(), own) && is_by_name(sub)
        };
        self.sublist.find(to, is_other).is_some() || self.is_imported(to)
    }

    /// Whether `own` listens for the literal `to`, in the same sense.
    pub(crate) fn listens_by_name(&self, to: &[u8], own: &Endpoint) -> bool {
        self.own_subscription(own, to, is_by_name).is_some()
    }

    fn is_imported(&self, to: &[u8]) -> bool {
        self.importers_of(to).iter().any(|(importer, seen)| importer.sublist.has_interest(seen))
    }

    /// Whether a message to `to` is an ack or a flow control reply that only a consumer gets, as far
    /// as this server can tell.
    #[inline]
    pub(crate) fn is_for_consumer(&self, to: &[u8]) -> bool {
        ack::has_prefix(to) && self.only_consumers_get(to, &mut { ACK_WAYS_MAX })
    }

    /// Follows at most `left` imports.
    fn only_consumers_get(&self, to: &[u8], left: &mut usize) -> bool {
        let is_mapped = self.mappings().is_some_and(|all| all.destinations(to).is_some());
        if !ack::is_well_formed(to) || is_mapped || self.is_imported(to) {
            return false;
        }
        let mut subs = SmallVec::<[_; ACK_WAYS_MAX]>::new();
        let is_foreign = |sub: &Arc<Subscription>| {
            subs.push(sub.clone());
            let covers_consumer = ack::has_prefix(sub.subject()) && sub.subject().ends_with(b".>");
            !covers_consumer || subs.len() == ACK_WAYS_MAX
        };
        if self.sublist.find(to, is_foreign).is_some() {
            return false;
        }
        let (is_known, mut goes_on) = (self.takes_ack(to), false);
        for sub in subs {
            let Some(endpoint) = sub.endpoint().upgrade() else { continue };
            let service = endpoint.service().and_then(std::sync::Weak::upgrade);
            let passes_on = if endpoint.flags() & flag::RELAY != 0 {
                self.relayed_to(to).iter().all(|(exporter, to)| {
                    *left = left.saturating_sub(1);
                    *left > 0 && exporter.only_consumers_get(to, left)
                })
            } else if service.is_some_and(|service| service.hears() != Hears::Deliveries) {
                // This server's JetStream, which subscribes for consumers that it does not have, too.
                continue;
            } else if sub.kind() == Kind::Route && sub.sid().is_empty() {
                // The servers of a cluster subscribe for each consumer. Leaf nodes have an origin.
                subject::token_count(sub.subject()) > 4 && (is_known || self.assets().is_none())
            } else {
                sub.kind().is_server()
            };
            if !passes_on {
                return false;
            }
            goes_on = true;
        }
        is_known || goes_on
    }
}
