//! Streams that accounts import.
//!
//! A message reaches the importing account's subscribers directly: the match cache asks for the
//! subscriptions of importers (`demand`) along with the publisher's own account. So an import costs a
//! publisher nothing but its deliveries. In return, a subscription in the importing account makes
//! the exporter's cached results stale if an import may concern it.

use super::super::account::Account;
use super::super::interest::Interest;
use super::super::kind::Kind;
use super::super::service::Arrival;
use super::super::sub::Subscription;
use super::super::sublist::Sublist;
use super::by_subject::BySubject;
use super::demand::ImportDemand;
use super::relay::Relay;
use super::shadows::{Budget, Shadows};
use super::{ImportId, Links, request_info};
use crate::base::long_step;
use crate::base::sorted::{Sort as _, SortedMap};
use crate::config::accounts::{Import, ImportKind, ImportedSubjects};
use crate::ds::overlap::Relation;
use crate::wire::transform::TransformError;
use crate::wire::{mark, subject};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

/// An account that imports a stream.
#[derive(Clone, Debug)]
pub(in super::super) struct Importer {
    pub account: Weak<Account>,
    pub id: ImportId,
    pub subjects: Arc<ImportedSubjects>,
    shadows: Arc<Shadows>,
    demand: Arc<ImportDemand>,
}

impl Links {
    /// Visits the importers that may have a subscriber for this literal subject, in a fixed order.
    /// Returns whether the account has any importers.
    pub(in super::super) fn visit_importers(
        &self,
        subject: &[u8],
        mut visit: impl FnMut(&Importer),
    ) -> bool {
        // The list comes first, since it keeps its imports in the demand.
        let Some(importers) = &*self.importers.load() else { return false };
        for number in self.demand.find(subject) {
            if let Ok(at) = importers.all().binary_search_by_key(&number, |it| it.demand.number) {
                visit(&importers.all()[at]);
            }
        }
        true
    }
}

impl Importer {
    /// The subject in the importing account of a message to `bare` behind the `paths` of users. An import
    /// keeps those, and makes none.
    pub(in crate::broker) fn sees(&self, paths: &[u8], bare: &[u8]) -> Option<Vec<u8>> {
        let seen = self.subjects.seen(bare).filter(|seen| !mark::has_path(seen))?;
        Some(if paths.is_empty() { seen } else { [paths, &seen].concat() })
    }
}

/// A stream of another account.
#[derive(Debug)]
pub(super) struct StreamImport {
    exporter: Weak<Account>,
    importer: Importer,
}

impl StreamImport {
    pub(super) fn new(
        account: &Arc<Account>,
        import: &Import,
        exporter: &Arc<Account>,
        budget: &Arc<Budget>,
    ) -> Result<Self, TransformError> {
        let id = ImportId::new(import, &import.account);
        let subjects = Arc::new(ImportedSubjects::new(import)?);
        let shadows = Arc::new(Shadows::new(id, budget.clone()));
        let demand =
            Arc::new(ImportDemand::new(exporter.links.demand.clone(), budget.listed.clone()));
        let account = Arc::downgrade(account);
        let importer = Importer { account, id, subjects, shadows, demand };
        Ok(Self { exporter: Arc::downgrade(exporter), importer })
    }

    /// The subjects in the exporting account.
    pub(super) fn there(&self) -> &str {
        &self.importer.subjects.there
    }
}

/// The exporters to notify when an importing account's subscriptions change.
#[derive(Debug)]
pub(in super::super) struct Exporters {
    streams: BySubject<StreamImport>,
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

    /// The imports that may deliver to `sub`, each with the exporter's subjects that it wants.
    fn sources_of(&self, sub: &Subscription) -> impl Iterator<Item = (&StreamImport, Vec<u8>)> {
        // Routes and gateways get the exporter's message, unless a queue group falls back on a route.
        let may_get = match sub.kind() {
            Kind::Client | Kind::Leaf | Kind::Hub => true,
            Kind::Route => !sub.queue().is_empty(),
            Kind::Gateway | Kind::Internal => false,
        };
        let candidates =
            may_get.then(|| self.streams.candidates(Relation::Overlaps, sub.subject()));
        candidates.into_iter().flatten().filter_map(|import| {
            long_step::count(1);
            Some((import, import.importer.subjects.wanted(sub.subject())?))
        })
    }

    /// Whether other servers could be told of a client's subscription to `subject` in each exporter.
    pub fn has_room_for(&self, subject: &[u8]) -> bool {
        !self.streams.candidates(Relation::Overlaps, subject).any(
            |StreamImport { importer, .. }| {
                importer.shadows.is_full() && importer.subjects.wanted(subject).is_some()
            },
        )
    }

    /// Lets publishers find subscriptions that are about to be added.
    pub fn prepare<'a>(&self, subs: impl Iterator<Item = &'a Arc<Subscription>>) {
        for sub in subs {
            for (import, wanted) in self.sources_of(sub) {
                import.importer.demand.add(&wanted, Arc::as_ptr(sub).addr());
            }
        }
    }

    /// Tells the exporters, and other servers, of subscriptions that were added or removed.
    pub fn update<'a>(&self, changes: impl Iterator<Item = (&'a Arc<Subscription>, bool)>) {
        for (sub, comes) in changes {
            for (StreamImport { exporter, importer }, wanted) in self.sources_of(sub) {
                // Again, since the imports may have been replaced while the subscription was added.
                match comes {
                    true => importer.demand.add(&wanted, Arc::as_ptr(sub).addr()),
                    false => importer.demand.remove(&wanted, Arc::as_ptr(sub).addr()),
                }
                // Before the announcement, or a peer's first message could meet a stale cached match.
                if let Some(exporter) = exporter.upgrade() {
                    exporter.sublist.invalidate();
                }
                importer.shadows.update(sub, wanted, comes);
            }
        }
    }
}

impl Account {
    /// Whether its subscribers get messages that are published in the account with this id.
    pub fn hears(&self, id: u32) -> bool {
        let is_it =
            |import: &StreamImport| import.exporter.upgrade().is_some_and(|from| from.id == id);
        self.id == id
            || self.sublist.exporters().is_some_and(|all| all.streams.all().iter().any(is_it))
    }

    /// The accounts that import a message on this literal subject, and its subject there.
    pub fn importers_of(&self, subject: &[u8]) -> Vec<(Arc<Account>, Vec<u8>)> {
        let Some(importers) = self.links.importers() else { return Vec::new() };
        let (paths, bare) = mark::split_paths(subject);
        let of = |one: &Importer| Some((one.account.upgrade()?, one.sees(paths, bare)?));
        importers.candidates(Relation::Covers, bare).filter_map(of).collect()
    }

    /// Messages that came by a stream import, for a service that answers them. The answers would
    /// appear in this account, where the publisher has no rights, so only reply subjects that the
    /// account `from` imports back remain.
    pub fn as_imported<'a>(&self, arrivals: &[Arrival<'a>], from: &Account) -> Vec<Arrival<'a>> {
        let imports = from.imports();
        let mut arrivals = arrivals.to_vec();
        for arrival in arrivals.iter_mut().filter(|arrival| !arrival.reply.is_empty()) {
            long_step::count(imports.len() / 16);
            let returns = imports.iter().any(|import| {
                matches!(import.kind, ImportKind::Stream { .. })
                    && import.account == self.name
                    && subject::matches(mark::bare(arrival.reply), import.subject.as_bytes())
            });
            if !returns {
                arrival.reply = b"";
            }
        }
        arrivals
    }

    /// Counts the current and future subscriptions of importing accounts in `interest`.
    pub fn count_importers(&self, interest: &Arc<Interest>) {
        for importer in self.links.importers().iter().flat_map(|all| all.all()) {
            importer.shadows.follow(interest, false);
        }
    }

    /// Takes into account that the leaf connection with these subscriptions applies other imports
    /// itself than before.
    pub fn recount_imported<'a>(&self, subs: impl Iterator<Item = &'a Arc<Subscription>>) {
        if let Some(exporters) = self.sublist.exporters() {
            exporters.update(subs.map(|sub| (sub, true)));
        }
    }

    /// The id of the importer of this account's streams from which another server has relayed a
    /// message to `subject` with these `headers`, if it has.
    #[inline]
    pub(in crate::broker) fn two_way_requester(
        &self,
        subject: &[u8],
        headers: &[u8],
    ) -> Option<u32> {
        if !self.links.has_two_way_importer.load(Ordering::Relaxed) {
            return None;
        }
        let name = request_info::relayed_from(headers, subject)?;
        let importers = self.links.importers()?;
        let mut accounts = importers.all().iter().filter_map(|importer| importer.account.upgrade());
        accounts.find(|account| account.name == name).map(|account| account.id)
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
    streams: Vec<StreamImport>,
    relay: Option<&Arc<Relay>>,
) {
    // The old imports deliver until they are replaced, but learn of no more subscriptions.
    for old in account.sublist.exporters().iter().flat_map(|all| all.streams.all()) {
        old.importer.demand.widen(old.there().as_bytes());
    }
    let streams = BySubject::new(streams, |import| &import.importer.subjects.here);
    let exporters = (!streams.all().is_empty() || relay.is_some())
        .then(|| Exporters { streams, relay: relay.map(Arc::downgrade) });
    // Set the exporters first, so that a concurrent subscription invalidates their caches.
    let before = account.sublist.set_exporters(exporters);
    let now = account.sublist.exporters();
    if let Some(now) = now.as_ref().filter(|now| !now.streams.all().is_empty()) {
        now.update(account.sublist.all().iter().map(|sub| (sub, true)));
    }
    let [before, now] =
        [&before, &now].map(|all| all.as_ref().map_or(&[][..], |all| all.streams.all()));
    let mut concerned = SortedMap::new();
    for (streams, are_new) in [(before, false), (now, true)] {
        for StreamImport { exporter, importer } in streams {
            let Some(exporter) = exporter.upgrade() else { continue };
            let (_, old, new) =
                concerned.entry(exporter.id).or_insert((exporter, Vec::new(), Vec::new()));
            let list = if are_new { new } else { old };
            list.push(importer);
        }
    }
    for (exporter, old, new) in concerned.into_values() {
        replace_importer(&exporter, account, &new);
        if !old.iter().map(|it| it.id).eq(new.iter().map(|it| it.id)) {
            tell_watchers(&exporter, [old, new].concat());
        }
    }
    // The new imports came first, so that interest which stays is never withdrawn.
    before.iter().for_each(|import| import.importer.shadows.end());
}

/// Has push consumers look for their subscribers again if these imports cover their deliver subjects.
fn tell_watchers(exporter: &Account, changed: Vec<&Importer>) {
    let changed = BySubject::new(changed, |one| &one.subjects.there);
    exporter.sublist.note_changed_importers(|watched| {
        let mut candidates = changed.candidates(Relation::Covers, watched);
        candidates.any(|one| subject::matches(watched, one.subjects.there.as_bytes()))
    });
}

/// Replaces what `account` imports from `exporter`.
fn replace_importer(exporter: &Account, account: &Arc<Account>, new: &[&Importer]) {
    exporter.links.importers.rcu(|importers| {
        let others = importers.iter().flat_map(|importers| importers.all()).filter(|other| {
            other.account.strong_count() > 0
                && !std::ptr::eq(other.account.as_ptr(), Arc::as_ptr(account))
        });
        let mut all: Vec<_> = others.chain(new.iter().copied()).cloned().collect();
        all.order_by_key(|one| one.demand.number);
        (!all.is_empty()).then(|| Arc::new(BySubject::new(all, |one| &one.subjects.there)))
    });
    exporter.sublist.invalidate();
    for interest in exporter.sublist.interests() {
        new.iter().for_each(|importer| importer.shadows.follow(&interest, true));
    }
}
