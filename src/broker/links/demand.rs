//! The subjects that importing accounts subscribe to, indexed in the exporting account.
//!
//! A publisher asks only the importers that this index names. It may name too many, but never too few:
//! subjects that are too long or too many are replaced by wider ones.

use crate::base::lock::{Mutex, Rank, RwLock};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::ds::generic_sublist::GenericSublist;
use crate::wire::subject::{SEPARATOR, subset_match, tokens};
use smallvec::SmallVec;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The tokens and bytes of a subject that are indexed.
const TOKENS_MAX: usize = 8;
const BYTES_MAX: usize = 256;
/// The subscriptions that all imports of one account list. Further ones share a subject in each import.
const LISTED_MAX: usize = 4096;

/// The imports of an exporter's streams, by the subjects that they want.
#[derive(Debug)]
pub(super) struct Demand {
    /// The number of an import, and whether the subject is its [`Subjects::unlisted`].
    index: RwLock<GenericSublist<(u64, bool)>>,
    next_number: AtomicU64,
}

impl Default for Demand {
    fn default() -> Self {
        Self { index: RwLock::new(Rank::Leaf, GenericSublist::new()), next_number: 0.into() }
    }
}

impl Demand {
    /// The numbers of the imports that may want a message, ascending.
    pub(super) fn find(&self, subject: &[u8]) -> SmallVec<[u64; 4]> {
        let mut found = SmallVec::new();
        self.index.read().for_each_match(subject, |(number, _)| found.push(*number));
        found.sort_unstable();
        found.dedup();
        found
    }
}

/// One import's part of a [`Demand`]. It stays there until it is dropped, since a publisher may still
/// hold an import that was replaced.
#[derive(Debug)]
pub(super) struct ImportDemand {
    pub number: u64,
    demand: Arc<Demand>,
    /// See [`LISTED_MAX`].
    listed_in_account: Arc<AtomicUsize>,
    subjects: Mutex<Subjects>,
}

#[derive(Debug, Default)]
struct Subjects {
    /// Each with the addresses of its subscriptions.
    listed: SortedMap<Vec<u8>, SortedSet<usize>>,
    /// Covers all other subscriptions, and only ever widens.
    unlisted: Option<Vec<u8>>,
}

impl ImportDemand {
    pub(super) fn new(demand: Arc<Demand>, listed_in_account: Arc<AtomicUsize>) -> Self {
        let number = demand.next_number.fetch_add(1, Ordering::Relaxed);
        let subjects = Mutex::new(Rank::Sublist, Subjects::default());
        Self { number, demand, listed_in_account, subjects }
    }

    /// Adds the subscription with this address, unless it is there.
    pub(super) fn add(&self, subject: &[u8], address: usize) {
        let (subject, mut subjects) = (cover(subject, subject), self.subjects.lock());
        if subjects.listed.get(&subject).is_some_and(|subs| subs.contains(&address)) {
            return;
        }
        if self.listed_in_account.load(Ordering::Relaxed) >= LISTED_MAX {
            drop(subjects);
            return self.widen(&subject);
        }
        self.listed_in_account.fetch_add(1, Ordering::Relaxed);
        if !subjects.listed.contains_key(&subject) {
            self.index(&subject, false);
        }
        subjects.listed.entry(subject).or_default().insert(address);
    }

    /// Removes the subscription with this address, if it is listed.
    pub(super) fn remove(&self, subject: &[u8], address: usize) {
        let (subject, mut subjects) = (cover(subject, subject), self.subjects.lock());
        let Some(subs) = subjects.listed.get_mut(&subject) else { return };
        self.listed_in_account.fetch_sub(subs.remove(&address).into(), Ordering::Relaxed);
        if subs.is_empty() {
            subjects.listed.remove(&subject);
            self.unindex(&subject, false);
        }
    }

    /// Wants `subject` for as long as the import lasts.
    pub(super) fn widen(&self, subject: &[u8]) {
        let unlisted = &mut self.subjects.lock().unlisted;
        if unlisted.as_ref().is_some_and(|wide| subset_match(subject, wide)) {
            return;
        }
        let wider = cover(subject, unlisted.as_deref().unwrap_or(subject));
        if unlisted.as_ref() != Some(&wider) {
            self.index(&wider, true);
            unlisted.replace(wider).iter().for_each(|before| self.unindex(before, true));
        }
    }

    fn index(&self, subject: &[u8], is_unlisted: bool) {
        let inserted = self.demand.index.write().insert(subject, (self.number, is_unlisted));
        debug_assert_eq!(inserted, Ok(true));
    }

    fn unindex(&self, subject: &[u8], is_unlisted: bool) {
        let removed = self.demand.index.write().remove(subject, &(self.number, is_unlisted));
        debug_assert_eq!(removed, Ok(()));
    }
}

impl Drop for ImportDemand {
    fn drop(&mut self) {
        let Subjects { listed, unlisted } = std::mem::take(self.subjects.get_mut());
        listed.keys().for_each(|subject| self.unindex(subject, false));
        unlisted.iter().for_each(|subject| self.unindex(subject, true));
    }
}

/// A valid pattern of bounded size that matches all that `a` or `b` matches.
fn cover(a: &[u8], b: &[u8]) -> Vec<u8> {
    let (mut out, mut a, mut b) =
        (Vec::with_capacity(a.len().min(BYTES_MAX)), tokens(a), tokens(b));
    for _ in 0..TOKENS_MAX {
        let token: &[u8] = match (a.next(), b.next()) {
            (None | Some(b"" | b">"), _) | (_, None | Some(b"" | b">")) => break,
            _ if a.rest().is_some() != b.rest().is_some() => break,
            (Some(one), Some(other)) if one == other && out.len() + one.len() <= BYTES_MAX => one,
            _ => b"*",
        };
        out.extend_from_slice(token);
        if a.rest().is_none() {
            return out;
        }
        out.push(SEPARATOR);
    }
    out.push(b'>');
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::subject::matches;
    use proptest::prelude::*;

    const PATTERN: &str = r"((a\.){6})?((a|b|\*|c{200})\.){0,3}(a|b|\*|>)";
    const LITERAL: &str = r"((a\.){6})?((a|b|c{200})\.){0,3}(a|b|\*|>)";

    proptest! {
        #[test]
        fn misses_no_subscription_and_leaves_nothing_behind(
            patterns in prop::collection::vec(PATTERN, 6), room in 0..6usize,
            steps in prop::collection::vec((0..6usize, any::<bool>(), LITERAL), 0..40),
        ) {
            let (demand, mut open) = (Arc::<Demand>::default(), [false; 6]);
            let import = ImportDemand::new(demand.clone(), Arc::new((LISTED_MAX - room).into()));
            for (at, comes, subject) in steps {
                open[at] = comes;
                let change = if comes { ImportDemand::add } else { ImportDemand::remove };
                change(&import, patterns[at].as_bytes(), at);
                if (0..6).any(|at| open[at] && matches(subject.as_bytes(), patterns[at].as_bytes())) {
                    prop_assert_eq!(&demand.find(subject.as_bytes())[..], [import.number]);
                }
            }
            drop(import);
            prop_assert!(demand.index.read().is_empty());
        }
    }

    #[test]
    fn a_tenant_is_asked_about_its_own_subjects_only() {
        let demand = Arc::<Demand>::default();
        let [idle, busy] = [(); 2].map(|()| ImportDemand::new(demand.clone(), Arc::default()));
        idle.add(b"events.>", 1);
        idle.remove(b"events.>", 1);
        (0..2 * LISTED_MAX).for_each(|n| busy.add(format!("events.busy.{n}").as_bytes(), n));
        assert_eq!(demand.find(b"events.busy.8000")[..], [busy.number]);
        assert!(demand.find(b"events.other.1").is_empty());
        assert_eq!(demand.index.read().len(), LISTED_MAX + 1);
    }
}
