//! Streams that accounts import.
//!
//! A message reaches the importing account's subscribers directly: the match cache asks for the
//! subscriptions of every importer along with the publisher's own account. So an import costs a
//! publisher nothing but its deliveries. In return, a subscription in the importing account makes
//! the exporter's cached results stale if an import may concern it.

use super::super::account::Account;
use super::super::interest::{Interest, Key, weight};
use super::super::kind::Kind;
use super::super::service::Arrival;
use super::super::sub::Subscription;
use super::super::sublist::Sublist;
use super::relay::Relay;
use crate::config::accounts::{ImportKind, ImportedSubjects};
use crate::wire::subject;
use std::sync::{Arc, Weak};

/// The accounts that import from one account.
pub(in super::super) type Importers = Vec<Importer>;

/// An account that imports a stream.
#[derive(Clone, Debug)]
pub(in super::super) struct Importer {
    pub account: Weak<Account>,
    pub subjects: Arc<ImportedSubjects>,
}

/// The exporters to notify when an importing account's subscriptions change.
#[derive(Debug)]
pub(in super::super) struct Exporters {
    /// The accounts that streams come from, with their subjects.
    streams: Vec<(Weak<Account>, Arc<ImportedSubjects>)>,
    /// Sends requests to other accounts.
    relay: Option<Weak<Relay>>,
}

impl Exporters {
    /// Cancels the pending responses to these unsubscribed `subjects`.
    pub fn lost_interest<'a>(&self, left: &Sublist, subjects: impl Iterator<Item = &'a [u8]>) {
        let Some(relay) = self.relay.as_ref().and_then(Weak::upgrade) else { return };
        for subject in subjects.filter(|subject| !left.has_interest(subject)) {
            relay.lost_interest(subject);
        }
    }

    /// Announces to other servers the interest that changed subscriptions have in exporting
    /// accounts.
    pub fn tell<'a>(&self, changes: impl Iterator<Item = (&'a Subscription, bool)> + Clone) {
        for (exporter, subjects) in &self.streams {
            let Some(exporter) = exporter.upgrade() else { continue };
            for interest in exporter.sublist.interests() {
                for (sub, comes) in changes.clone() {
                    if let Some(subject) = count(&interest, subjects, sub, comes)
                        && let Some(key) = interest.key(sub)
                    {
                        interest.announce(std::iter::once(Key { subject: &subject, ..key }));
                    }
                }
            }
        }
    }

    /// Invalidates the match caches of exporters whose streams overlap the `changed` subjects.
    pub fn invalidate<'a>(&self, changed: impl Iterator<Item = &'a [u8]> + Clone) {
        for (exporter, subjects) in &self.streams {
            let concerned = |subject: &[u8]| subject::collide(subject, subjects.here.as_bytes());
            if changed.clone().any(concerned)
                && let Some(exporter) = exporter.upgrade()
            {
                exporter.sublist.invalidate();
            }
        }
    }
}

/// Counts an importer's subscription as interest in the exporting account, and returns its subject
/// there.
fn count(
    interest: &Interest,
    subjects: &ImportedSubjects,
    sub: &Subscription,
    comes: bool,
) -> Option<Vec<u8>> {
    // Other servers announce the interest of their own subscribers in the exporter themselves. A
    // hub cannot, since it shares only the importing account.
    let is_ours = sub.kind().is_told_to(Kind::Route) || sub.kind() == Kind::Hub;
    let key = interest.key(sub).filter(|_| is_ours)?;
    let subject = subjects.wanted(sub.subject())?;
    interest.count(&Key { subject: &subject, ..key }, weight(sub, comes));
    Some(subject)
}

impl Account {
    /// Whether its subscribers get messages that are published in the account with this id.
    pub fn hears(&self, id: u32) -> bool {
        let is_it =
            |(from, _): &(Weak<Account>, _)| from.upgrade().is_some_and(|from| from.id == id);
        self.id == id || self.sublist.exporters().is_some_and(|all| all.streams.iter().any(is_it))
    }

    /// The accounts that import a message on this literal subject, and its subject there.
    pub fn importers_of(&self, subject: &[u8]) -> Vec<(Arc<Account>, Vec<u8>)> {
        let Some(importers) = self.links.importers() else { return Vec::new() };
        let of = |one: &Importer| Some((one.account.upgrade()?, one.subjects.seen(subject)?));
        importers.iter().filter_map(of).collect()
    }

    /// Messages that came by a stream import, for a service that answers them. The answers would
    /// appear in this account, where the publisher has no rights, so only reply subjects that the
    /// account `from` imports back remain.
    pub fn as_imported<'a>(&self, arrivals: &[Arrival<'a>], from: &Account) -> Vec<Arrival<'a>> {
        let imports = from.imports();
        let mut arrivals = arrivals.to_vec();
        for arrival in arrivals.iter_mut().filter(|arrival| !arrival.reply.is_empty()) {
            let returns = imports.iter().any(|import| {
                matches!(import.kind, ImportKind::Stream { .. })
                    && import.account == self.name
                    && subject::matches(arrival.reply, import.subject.as_bytes())
            });
            if !returns {
                arrival.reply = b"";
            }
        }
        arrivals
    }

    /// Adds the existing subscriptions of importing accounts to `interest`. Later ones are counted
    /// as they come.
    pub fn count_importers(&self, interest: &Interest) {
        for Importer { account, subjects } in self.links.importers().iter().flat_map(|all| &**all) {
            let Some(account) = account.upgrade() else { continue };
            for sub in account.sublist.all() {
                count(interest, subjects, &sub, true);
            }
        }
    }

    /// Whether anybody gets a message on this literal subject, here or in an account that imports
    /// it.
    pub fn has_interest(&self, subject: &[u8]) -> bool {
        let there =
            |(importer, subject): (Arc<Account>, Vec<u8>)| importer.sublist.has_interest(&subject);
        self.sublist.has_interest(subject) || self.importers_of(subject).into_iter().any(there)
    }
}

/// Replaces the streams that `account` imports.
pub(super) fn replace(
    account: &Arc<Account>,
    streams: Vec<(Arc<Account>, ImportedSubjects)>,
    relay: Option<&Arc<Relay>>,
) {
    let streams: Vec<_> = streams.into_iter().map(|(from, what)| (from, Arc::new(what))).collect();
    let exporters = (!streams.is_empty() || relay.is_some()).then(|| Exporters {
        streams: streams.iter().map(|(from, what)| (Arc::downgrade(from), what.clone())).collect(),
        relay: relay.map(Arc::downgrade),
    });
    // Set the exporters first, so that a concurrent subscription invalidates their caches.
    let before = account.sublist.set_exporters(exporters);
    let (subs, now) = (account.sublist.all(), account.sublist.exporters());
    // The new imports come first, so that interest which stays is never withdrawn.
    for (exporters, comes) in [(&now, true), (&before, false)] {
        if let Some(exporters) = exporters {
            exporters.tell(subs.iter().map(|sub| (&**sub, comes)));
        }
    }
    let mut concerned: Vec<Arc<Account>> = Vec::new();
    let known =
        before.iter().flat_map(|before| &before.streams).filter_map(|(from, _)| from.upgrade());
    for exporter in known.chain(streams.iter().map(|(from, _)| from.clone())) {
        if !concerned.iter().any(|other| Arc::ptr_eq(other, &exporter)) {
            concerned.push(exporter);
        }
    }
    for exporter in concerned {
        let new = streams
            .iter()
            .filter(|(from, _)| Arc::ptr_eq(from, &exporter))
            .map(|(_, what)| Importer { account: Arc::downgrade(account), subjects: what.clone() });
        exporter.links.importers.rcu(|importers| {
            let others = importers.iter().flat_map(|importers| importers.iter());
            let mut all: Importers = others
                .filter(|other| {
                    other.account.strong_count() > 0
                        && !std::ptr::eq(other.account.as_ptr(), Arc::as_ptr(account))
                })
                .cloned()
                .collect();
            all.extend(new.clone());
            (!all.is_empty()).then(|| Arc::new(all))
        });
        exporter.sublist.invalidate();
    }
}
