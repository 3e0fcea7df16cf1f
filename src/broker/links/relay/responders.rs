//! Finds out whether a request has a responder behind service imports, without delivering it.

use super::{ANSWERS, ServiceImport, passes};
use crate::base::limits::RESPONDER_SEARCH_MAX;
use crate::broker::account::{Account, Mapped};
use crate::broker::cache::Importers;
use crate::broker::endpoint::{Endpoint, flag};
use crate::broker::links::ExportId;
use crate::broker::sub::Subscription;
use crate::broker::sublist::Collect;
use std::sync::Arc;

/// The subscriptions of one relay that match a subject.
struct OfRelay<'a>(&'a Arc<Endpoint>, Vec<Arc<Subscription>>);

impl Collect for OfRelay<'_> {
    fn plain(&mut self, subs: &[Arc<Subscription>]) {
        let relay = Arc::as_ptr(self.0);
        self.1.extend(subs.iter().filter(|sub| sub.endpoint().as_ptr() == relay).cloned());
    }

    fn group(&mut self, _: &[Arc<Subscription>]) {}
}

impl Account {
    /// The accounts and subjects that service imports relay a message on `subject` to.
    pub fn relayed_to(&self, subject: &[u8]) -> Vec<(Arc<Self>, Vec<u8>)> {
        let Some(relay) = self.links.relay.get() else { return Vec::new() };
        let mut found = OfRelay(&relay.endpoint, Vec::new());
        self.sublist.collect(subject, &mut found);
        let imports = found.1.iter().filter_map(|sub| relay.import(sub));
        imports.filter_map(|it| it.exporter.upgrade().zip(it.subjects.target(subject))).collect()
    }

    /// Whether requests to `subject` go to a service of another account than the system account,
    /// from which all accounts of a cluster import JetStream's API.
    pub fn imports_service(&self, subject: &[u8]) -> bool {
        let covers = |import: &Arc<ServiceImport>| {
            crate::wire::subject::matches(subject, import.subjects.here.as_bytes())
                && import.exporter.upgrade().is_some_and(|exporter| !exporter.is_system)
        };
        self.links.relay.get().is_some_and(|relay| relay.imports.lock().values().any(covers))
    }

    /// Whether `subject` is the reply subject of a request from another account whose requester has
    /// stopped listening. The relay's own subscription still matches such a subject.
    pub fn is_abandoned_reply(self: &Arc<Self>, subject: &[u8]) -> bool {
        subject.starts_with(b"_R_.") && !self.reaches_somebody(subject)
    }

    /// Whether a message to `subject`, under `_R_.`, answers an open request. Other servers decide
    /// that for their own.
    pub(crate) fn awaits_response(&self, subject: &[u8]) -> bool {
        let named = self.sublist.find(subject, |sub| sub.subject().starts_with(b"_R_."));
        named.is_some_and(|sub| match self.links.relay.get() {
            Some(relay) if std::ptr::eq(sub.endpoint().as_ptr(), Arc::as_ptr(&relay.endpoint)) => {
                sub.sid() != ANSWERS || relay.debts.get(subject).is_some()
            }
            _ => true,
        })
    }

    /// Whether a request or response to `subject` has a recipient, here or behind imports.
    #[cold]
    pub(in crate::broker) fn reaches_somebody(self: &Arc<Self>, subject: &[u8]) -> bool {
        reaches(self, subject, &[], Importers::All)
    }

    /// Whether `sub` is that of a service import, and any number of requests to `subject` are
    /// certain to have a responder in the exporting account.
    pub(in crate::broker) fn import_responds(&self, sub: &Subscription, subject: &[u8]) -> bool {
        struct Found(bool);
        impl Collect for Found {
            fn plain(&mut self, subs: &[Arc<Subscription>]) {
                let is_final = |to: Arc<Endpoint>| to.flags() & flag::RELAY == 0;
                self.0 |= subs.iter().any(|sub| {
                    sub.max() == 0
                        && !sub.is_closed()
                        && sub.endpoint().upgrade().is_some_and(is_final)
                });
            }
            fn group(&mut self, subs: &[Arc<Subscription>]) {
                self.plain(subs);
            }
        }
        let mut found = Found(false);
        if let Some(relay) = self.links.relay.get()
            && std::ptr::eq(sub.endpoint().as_ptr(), Arc::as_ptr(&relay.endpoint))
            && let Some(import) = relay.import(sub)
            && let Some(exporter) = import.exporter.upgrade()
            && exporter.mappings().is_none()
            && let Some(to) = import.subjects.target(subject)
        {
            exporter.sublist.collect(&to, &mut found);
        }
        found.0
    }
}

/// Whether a message to `subject`, which has passed these exports, reaches anybody in `account` or
/// through imports. Of those that import streams, only `importers` count.
pub(super) fn reaches(
    account: &Arc<Account>,
    subject: &[u8],
    passed: &[ExportId],
    importers: Importers,
) -> bool {
    search(account, subject, passed, importers, &mut { RESPONDER_SEARCH_MAX })
}

/// Like [`reaches`]. Follows at most `left` imports, and finds nobody beyond them.
fn search(
    account: &Arc<Account>,
    subject: &[u8],
    passed: &[ExportId],
    importers: Importers,
    left: &mut usize,
) -> bool {
    /// Separates matching relay subscriptions from all others.
    #[derive(Default)]
    struct Found {
        others: bool,
        relays: Vec<Arc<Subscription>>,
    }
    impl Collect for Found {
        fn plain(&mut self, subs: &[Arc<Subscription>]) {
            for sub in subs.iter().filter(|sub| !sub.is_closed()) {
                match sub.endpoint().upgrade() {
                    Some(endpoint) if endpoint.flags() & flag::RELAY != 0 => {
                        self.relays.push(sub.clone());
                    }
                    Some(_) => self.others = true,
                    None => {}
                }
            }
        }
        fn group(&mut self, subs: &[Arc<Subscription>]) {
            self.plain(subs);
        }
    }
    let mapped = match account.mappings().map(|mappings| mappings.classify(subject)) {
        Some(Mapped::Fixed(mapped)) => Some(mapped),
        // The destination is random, so assume that it has a subscriber.
        Some(Mapped::Random) => return true,
        Some(Mapped::Unchanged) | None => None,
    };
    let subject = mapped.as_deref().unwrap_or(subject);
    let mut found = Found::default();
    account.sublist.collect(subject, &mut found);
    // Only a message without a reply subject has importers behind a service import.
    let is_request = passed.is_empty() || importers == Importers::Nobody;
    let goes_on = |sub: &Arc<Subscription>| {
        let Some(relay) = account.links.relay.get().filter(|_| *left > 0) else { return false };
        *left -= 1;
        if sub.sid() == ANSWERS {
            let Some(owed) = relay.debts.get(subject) else { return false };
            let onward = owed.requester.upgrade().zip(passes(passed, owed.terms.export));
            return onward.is_some_and(|(to, passed)| {
                search(&to, &owed.reply, &passed, Importers::Nobody, left)
            });
        }
        let Some(import) = relay.import(sub) else { return false };
        let Some(exporter) = import.exporter.upgrade() else { return false };
        let Some(to) = import.subjects.target(subject) else { return false };
        let onward = if is_request { Importers::Nobody } else { import.importers(account) };
        passes(passed, import.terms.export)
            .is_some_and(|passed| search(&exporter, &to, &passed, onward, left))
    };
    let imports_it = |(importer, seen): &(Arc<Account>, Vec<u8>)| {
        let mut found = Found::default();
        importer.sublist.collect(seen, &mut found);
        found.others && importers.include(importer)
    };
    found.others
        || found.relays.iter().any(goes_on)
        || importers != Importers::Nobody && account.importers_of(subject).iter().any(imports_it)
}
