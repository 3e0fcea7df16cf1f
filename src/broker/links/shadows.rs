//! The interest that an importing account's subscriptions have in the exporting account.
//!
//! Subscriptions, connections to other servers and reloads change on different threads. Each import
//! therefore records which subscriptions it has counted, and where, so that none is counted twice
//! or taken back without having been counted.

use super::super::account::Account;
use super::super::interest::{Interest, Key, weight};
use super::super::kind::Kind;
use super::super::sub::Subscription;
use super::{ImportId, is_jetstream_local};
use crate::base::limits::{SHADOW_BYTES, SHADOW_BYTES_PER_SUB};
use crate::base::lock::{Mutex, Rank};
use crate::wire::subject::{LOOP_DETECTION, has_wildcard, token_count};
use hashbrown::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

/// About the size of a node in a tree of subscriptions.
const NODE_BYTES: usize = 256;
/// Subjects of one import mostly begin alike, so this many tokens need no nodes of their own.
const SHARED_TOKENS: usize = 4;

/// The memory that all stream imports of one account may take for their shadows.
#[derive(Debug)]
pub(super) struct Budget {
    account: Weak<Account>,
    used: AtomicUsize,
    /// The subscriptions that they list in the exporters' demand.
    pub listed: Arc<AtomicUsize>,
}

impl Budget {
    pub(super) fn new(account: &Arc<Account>) -> Self {
        Self { account: Arc::downgrade(account), used: AtomicUsize::new(0), listed: Arc::default() }
    }

    /// The account, if it has no room for another shadow.
    fn exhausted_by(&self) -> Option<Arc<Account>> {
        let beyond = self.used.load(Ordering::Relaxed).checked_sub(SHADOW_BYTES)?;
        let account = self.account.upgrade();
        account.filter(|account| beyond / SHADOW_BYTES_PER_SUB >= account.sublist.len())
    }
}

/// The subscriptions that want messages of one stream import.
#[derive(Debug)]
pub(super) struct Shadows {
    id: ImportId,
    budget: Arc<Budget>,
    counted: Mutex<Counted>,
}

#[derive(Debug, Default)]
struct Counted {
    /// By the address of the subscription.
    shadows: HashMap<usize, Shadow>,
    /// Those of the exporting account.
    interests: Vec<Weak<Interest>>,
}

#[derive(Debug)]
struct Shadow {
    sub: Arc<Subscription>,
    /// What it wants in the exporting account.
    subject: Vec<u8>,
}

impl Shadow {
    /// About how much memory it takes, with the free places of its table. Interests copy its queue,
    /// and other servers keep a node for each token of a subject with wildcards.
    fn bytes(&self) -> usize {
        let nodes = match has_wildcard(&self.subject) {
            true => token_count(&self.subject).saturating_sub(SHARED_TOKENS),
            false => 0,
        };
        let own = 2 * size_of::<(usize, Self)>() + self.subject.capacity() + self.sub.queue().len();
        own + nodes * NODE_BYTES
    }

    /// Counts it as added or removed, if `interest` is for servers that are told of it.
    fn count(&self, interest: &Interest, comes: bool) -> Option<Key<'_>> {
        let key = Key { subject: &self.subject, ..interest.imported_key(&self.sub)? };
        interest.count(&key, weight(&self.sub, comes));
        Some(key)
    }
}

impl Counted {
    fn announce(&self, shadow: &Shadow, comes: bool) {
        for interest in self.interests.iter().filter_map(Weak::upgrade) {
            interest.announce(shadow.count(&interest, comes).into_iter());
        }
    }
}

impl Shadows {
    pub(super) fn new(id: ImportId, budget: Arc<Budget>) -> Self {
        Self { id, budget, counted: Mutex::new(Rank::Sublist, Counted::default()) }
    }

    /// Whether other servers would need another shadow, for which the account has no room.
    pub(super) fn is_full(&self) -> bool {
        self.budget.exhausted_by().is_some()
            && self.counted.lock().interests.iter().any(|it| it.strong_count() > 0)
    }

    /// Announces or withdraws the interest of `sub` in the exporter's `subject`, so that it agrees with
    /// its present state.
    pub(super) fn update(&self, sub: &Arc<Subscription>, subject: Vec<u8>, exists: bool) {
        // Other servers announce the interest of their own subscribers in the exporter themselves. A
        // hub cannot, since it shares only the importing account.
        if !matches!(sub.kind(), Kind::Client | Kind::Leaf | Kind::Hub) {
            return;
        }
        // The exporter's leaf nodes would take it for a loop, and close their connections.
        if subject.starts_with(LOOP_DETECTION) {
            return;
        }
        let exhausted = self.budget.exhausted_by();
        let (mut counted, address) = (self.counted.lock(), Arc::as_ptr(sub).addr());
        // Plain interest in too much does no harm, but a queue group's would draw messages away.
        let is_needed = !self.id.is_applied_behind(sub)
            || sub.queue().is_empty() && is_jetstream_local(&subject);
        if !exists || sub.is_closed() || !is_needed {
            if let Some(shadow) = counted.shadows.remove(&address) {
                self.budget.used.fetch_sub(shadow.bytes(), Ordering::Relaxed);
                counted.announce(&shadow, false);
            }
            // The budget does not count empty slots.
            let len = counted.shadows.len();
            if 4 * (len + 2) < counted.shadows.capacity() {
                counted.shadows.shrink_to(2 * len);
            }
        } else if !counted.shadows.contains_key(&address) {
            if let Some(account) = exhausted {
                drop(counted);
                return warn(&account, sub);
            }
            let shadow = Shadow { sub: sub.clone(), subject };
            self.budget.used.fetch_add(shadow.bytes(), Ordering::Relaxed);
            counted.announce(&shadow, true);
            counted.shadows.insert(address, shadow);
        }
    }

    /// Counts all current and future subscriptions in `interest`. With `announces`, its servers are
    /// told at once.
    pub(super) fn follow(&self, interest: &Arc<Interest>, announces: bool) {
        let (mut counted, weak) = (self.counted.lock(), Arc::downgrade(interest));
        if counted.interests.iter().any(|other| other.ptr_eq(&weak)) {
            return;
        }
        counted.interests.retain(|other| other.strong_count() > 0);
        counted.interests.push(weak);
        let keys = counted.shadows.values().filter_map(|shadow| shadow.count(interest, true));
        let keys: Vec<_> = keys.collect();
        if announces {
            interest.announce(keys.into_iter());
        }
    }

    /// Withdraws all interest, because the import is gone.
    pub(super) fn end(&self) {
        let mut counted = self.counted.lock();
        counted.shadows.values().for_each(|shadow| counted.announce(shadow, false));
        *counted = Counted::default();
    }
}

#[cold]
fn warn(account: &Account, sub: &Subscription) {
    let Some(endpoint) = sub.endpoint().upgrade() else { return };
    endpoint.out.hub().warn_rarely(format_args!(
        "Subscriptions of account {:?} match too many stream imports, so new ones may miss imported \
         messages from other servers; use narrower subjects or fewer imports",
        account.name
    ));
}
