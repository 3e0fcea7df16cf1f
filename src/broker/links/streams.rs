//! Streams that accounts import.
//!
//! A message reaches the importing account's subscribers directly: the match cache asks for the
//! subscriptions of every importer along with the publisher's own account. So an import costs a
//! publisher nothing but its deliveries. In return, a subscription in the importing account makes
//! the exporter's cached results stale if an import may concern it.

use super::super::account::Account;
use super::super::interest::Interest;
use super::super::service::Arrival;
use super::super::sub::Subscription;
use super::super::sublist::Sublist;
use super::by_subject::BySubject;
use super::relay::Relay;
use super::shadows::{Budget, Shadows};
use super::{ImportId, request_info};
use crate::base::long_step;
use crate::config::accounts::{Import, ImportKind, ImportedSubjects};
use crate::ds::overlap::Relation;
use crate::wire::subject;
use crate::wire::transform::TransformError;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

/// An account that imports a stream.
#[derive(Clone, Debug)]
pub(in super::super) struct Importer {
    pub account: Weak<Account>,
    pub id: ImportId,
    pub subjects: Arc<ImportedSubjects>,
    shadows: Arc<Shadows>,
    was_wanted: Arc<AtomicBool>,
}

impl Importer {
    /// False until a subscription overlaps the import, so that idle importers cost a publisher little.
    pub fn may_be_wanted(&self) -> bool {
        self.was_wanted.load(Ordering::Acquire)
    }

    fn note_wanted(&self) {
        self.was_wanted.store(true, Ordering::Release);
    }

    fn overlaps(&self, subject: &[u8]) -> bool {
        long_step::count(1);
        subject::collide(subject, self.subjects.here.as_bytes())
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
        let shadows = Arc::new(Shadows::new(id, subjects.clone(), budget.clone()));
        let account = Arc::downgrade(account);
        let importer = Importer { account, id, subjects, shadows, was_wanted: Arc::default() };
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

    /// Announces to other servers the interest that changed subscriptions have in exporting
    /// accounts.
    pub fn tell<'a>(&self, changes: impl Iterator<Item = (&'a Arc<Subscription>, bool)>) {
        for (sub, comes) in changes {
            for import in self.streams.candidates(Relation::Overlaps, sub.subject()) {
                import.importer.shadows.update(sub, comes);
            }
        }
    }

    /// Lets publishers find subscriptions to these subjects; see [`Importer::may_be_wanted`].
    pub fn note_wanted<'a>(&self, subjects: impl Iterator<Item = &'a [u8]>) {
        for subject in subjects {
            for StreamImport { importer, .. } in
                self.streams.candidates(Relation::Overlaps, subject)
            {
                if !importer.may_be_wanted() && importer.overlaps(subject) {
                    importer.note_wanted();
                }
            }
        }
    }

    /// Invalidates the match caches of exporters whose streams overlap the `changed` subjects.
    pub fn invalidate<'a>(&self, changed: impl Iterator<Item = &'a [u8]>) {
        for subject in changed {
            for StreamImport { exporter, importer } in
                self.streams.candidates(Relation::Overlaps, subject)
            {
                if importer.overlaps(subject)
                    && let Some(exporter) = exporter.upgrade()
                {
                    // The imports may have been replaced while the subscription was added.
                    importer.note_wanted();
                    exporter.sublist.invalidate();
                }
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
        let of = |one: &Importer| Some((one.account.upgrade()?, one.subjects.seen(subject)?));
        importers.candidates(Relation::Covers, subject).filter_map(of).collect()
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
                    && subject::matches(arrival.reply, import.subject.as_bytes())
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
    pub fn recount_imported<'a>(&self, subs: impl Iterator<Item = &'a Arc<Subscription>> + Clone) {
        if let Some(exporters) = self.sublist.exporters() {
            exporters.invalidate(subs.clone().map(|sub| sub.subject()));
            exporters.tell(subs.map(|sub| (sub, true)));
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
        old.importer.note_wanted();
    }
    let streams = BySubject::new(streams, |import| &import.importer.subjects.here);
    let exporters = (!streams.all().is_empty() || relay.is_some())
        .then(|| Exporters { streams, relay: relay.map(Arc::downgrade) });
    // Set the exporters first, so that a concurrent subscription invalidates their caches.
    let before = account.sublist.set_exporters(exporters);
    let now = account.sublist.exporters();
    if let Some(now) = now.as_ref().filter(|now| !now.streams.all().is_empty()) {
        let subs = account.sublist.all();
        now.note_wanted(subs.iter().map(|sub| sub.subject()));
        now.tell(subs.iter().map(|sub| (sub, true)));
    }
    let [before, now] =
        [&before, &now].map(|all| all.as_ref().map_or(&[][..], |all| all.streams.all()));
    let mut concerned = BTreeMap::new();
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
        let all: Vec<_> = others.chain(new.iter().copied()).cloned().collect();
        (!all.is_empty()).then(|| Arc::new(BySubject::new(all, |one| &one.subjects.there)))
    });
    exporter.sublist.invalidate();
    for interest in exporter.sublist.interests() {
        new.iter().for_each(|importer| importer.shadows.follow(&interest, true));
    }
}
