//! The match cache of one worker thread for one server.
//!
//! One look-up tells who gets a message, whether the publisher may send it and whether its subject
//! is valid. An entry stays valid until the generation of its account's subscriptions changes. The
//! cache stores a subject at its second miss, so that subjects used once do not evict those that
//! repeat. Stale entries keep dead subscriptions alive, so finding one triggers a sweep. A large
//! entry is renewed if its subject still matches the same subscriptions.

use super::account::{Account, Mapped};
use super::family::Family;
use super::hash::Seed;
use super::kind::Kind;
use super::links::ExportId;
use super::matched::{Builder, Matched, Verdict};
use crate::auth::permissions::Checker;
use crate::base::Rng;
use crate::base::limits::{
    CACHED_SUBJECT_MAX, CACHED_SUBSCRIPTIONS, MATCH_CACHE_SLOTS, MAX_TRANSFORMED_SUBJECT,
};
use crate::wire::line::Arg;
use crate::wire::{mark, subject};
use std::rc::Rc;
use std::sync::{Arc, Weak};

/// The account and permissions that a subject is matched for.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    /// The seed of the server's hashes.
    pub seed: Seed,
    /// The publisher's account.
    pub account: &'a Arc<Account>,
    /// The publisher's permissions.
    pub permissions: Option<&'a Checker>,
    /// The kind of connection that the messages arrived on.
    pub from: Kind,
    /// Whether the account's mappings apply.
    pub maps: bool,
    /// Whether to leave the results out of the cache.
    pub uncached: bool,
    /// The exports of services that the messages passed.
    pub relayed: &'a [ExportId],
    /// Which of the accounts that import streams get the messages.
    pub importers: Importers,
}

/// Which of the accounts that import a stream get a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Importers {
    /// All of them.
    #[default]
    All,
    /// All but the account of this id, which sent it through a service import.
    AllBut(u32),
    /// None, as upstream: it is a relayed request or response, which concerns two accounts only.
    Nobody,
}

impl Importers {
    pub(super) fn include(self, account: &Account) -> bool {
        self != Self::Nobody && self != Self::AllBut(account.id)
    }
}

/// Bit positions in a permissions id of the other fields of [`Scope`] that affect matching.
const IMPORTERS: u32 = 52;
const RELAYED: u32 = 54;
const MAPS: u32 = 55;
const KIND: u32 = 56;

impl Scope<'_> {
    #[inline]
    pub(super) fn permissions_id(&self) -> u64 {
        // Only clients have permissions, and their messages go to all importers.
        let id = match self.importers {
            Importers::All => self.permissions.map_or(0, Checker::id),
            Importers::AllBut(account) => u64::from(account) | 1 << IMPORTERS,
            Importers::Nobody => 2 << IMPORTERS,
        };
        id | u64::from(!self.relayed.is_empty()) << RELAYED
            | u64::from(self.maps) << MAPS
            | (self.from as u64) << KIND
    }
}

/// Most slots that a sweep looks at, and about how many subscriptions it frees.
const SWEEP: usize = 256;
/// Results that hold more subscriptions than this are not kept outside the slots.
const ROOM_MAX: usize = 64;
/// Larger results are worth checking before they are built again.
const RENEWED_MIN: usize = 16;
/// What matching a subject costs besides its subscriptions, counted in deliveries.
const MATCH_EFFORT: usize = 16;

/// Match results of one worker thread for one server.
#[derive(Debug)]
pub(super) struct Cache {
    /// Boxed, so that a worker that never publishes touches no memory for its slots.
    slots: Vec<Option<Box<Slot>>>,
    /// Hashes of subjects that missed lately.
    missed: Vec<u32>,
    /// Subscriptions in the results of all slots.
    held: usize,
    /// The slot that was last evicted to make room, or last checked by a sweep.
    hand: usize,
    /// Unused results, to be filled again without allocating.
    pool: Vec<Rc<Matched>>,
    family: Family,
    /// See [`Cache::take_effort`].
    effort: usize,
    pub lookups: u64,
    pub hits: u64,
}

#[derive(Clone, Debug)]
struct Slot {
    hash: u64,
    generation: u64,
    epoch: u64,
    /// Weak, but it keeps the address from being reused by an account of another server on this
    /// thread.
    account: Weak<Account>,
    permissions: u64,
    subject: Box<[u8]>,
    result: Rc<Matched>,
}

impl Slot {
    #[inline(always)]
    fn is_for(&self, scope: &Scope<'_>, hash: u64, subject: &[u8]) -> bool {
        self.hash == hash
            && std::ptr::eq(self.account.as_ptr(), Arc::as_ptr(scope.account))
            && self.permissions == scope.permissions_id()
            && *self.subject == *subject
    }

    /// Whether the result has outlasted the changes of the account's subscriptions.
    fn still_holds(&self, scope: &Scope<'_>, epoch: u64) -> bool {
        let subject = self.result.delivered_as(split_key(scope, &self.subject).0);
        let basis = self.result.basis.as_ref().filter(|_| self.epoch == epoch);
        basis.is_some_and(|basis| scope.account.sublist.still_matches(subject, basis))
    }

    /// Whether the account has changed since the entry was made or renewed.
    fn is_stale(&self, scope: &Scope<'_>) -> bool {
        if std::ptr::eq(self.account.as_ptr(), Arc::as_ptr(scope.account)) {
            return self.generation != scope.account.sublist.generation();
        }
        let account = self.account.upgrade();
        account.is_none_or(|account| self.generation != account.sublist.generation())
    }
}

impl Cache {
    pub(super) fn new() -> Self {
        Self {
            slots: vec![None; MATCH_CACHE_SLOTS],
            missed: vec![0; MATCH_CACHE_SLOTS * 2],
            held: 0,
            hand: 0,
            pool: Vec::new(),
            family: Family::default(),
            effort: 0,
            lookups: 0,
            hits: 0,
        }
    }

    /// The match result for `subject`. For messages from other servers, queue groups may follow the
    /// subject; see [`split_key`].
    #[inline(always)]
    pub(super) fn lookup(&mut self, scope: &Scope<'_>, subject: &[u8]) -> Rc<Matched> {
        let hash = scope.seed.hash(subject);
        self.lookups += 1;
        if let Some(slot) = &self.slots[hash as usize & (MATCH_CACHE_SLOTS - 1)]
            && slot.is_for(scope, hash, subject)
            && slot.generation == scope.account.sublist.generation()
        {
            self.hits += 1;
            return slot.result.clone();
        }
        self.miss(scope, hash, subject)
    }

    #[cold]
    fn miss(&mut self, scope: &Scope<'_>, hash: u64, subject: &[u8]) -> Rc<Matched> {
        let repeats = self.admit(hash) && subject.len() <= CACHED_SUBJECT_MAX;
        if !repeats
            && let Some(result) = self.family.get(scope, subject)
            && verdict(scope, subject) == result.verdict
        {
            return result.clone();
        }
        // Read the generation before matching: a change in between then makes the entry stale, not
        // wrong.
        let generation = scope.account.sublist.generation();
        let at = hash as usize & (MATCH_CACHE_SLOTS - 1);
        let (epoch, mut basis) = (scope.account.sublist.epoch(), None);
        if let Some(slot) = &mut self.slots[at]
            && slot.is_for(scope, hash, subject)
            && slot.result.memory() > RENEWED_MIN
        {
            if slot.still_holds(scope, epoch) {
                slot.generation = generation;
                self.effort += MATCH_EFFORT + slot.result.memory() / 16;
                return slot.result.clone();
            }
            // Only entries that have gone stale once pay for a basis.
            basis = Some(Vec::new());
        }
        if self.is_stale(at, scope) {
            self.evict(at);
            self.sweep(scope);
        }
        let mut result = self.pool.pop().unwrap_or_default();
        let matched = Rc::get_mut(&mut result).expect("the pool has unused results only");
        matched.basis = basis;
        fill(scope, subject, matched);
        self.effort += MATCH_EFFORT + matched.memory();
        if repeats || scope.uncached || matched.memory() > ROOM_MAX {
            matched.free_tail = 0;
        }
        if result.free_tail > 0 {
            let before = self.family.replace(scope, generation, subject, result.clone());
            self.recycle(before);
        } else if repeats && !scope.uncached {
            self.make_room(at, result.memory());
            let slot = Slot {
                hash,
                generation,
                epoch,
                account: Arc::downgrade(scope.account),
                permissions: scope.permissions_id(),
                subject: subject.into(),
                result: result.clone(),
            };
            self.held += slot.result.memory();
            self.slots[at] = Some(Box::new(slot));
        }
        result
    }

    /// The targets of one message whose destination a mapping picks; `key` is as for
    /// [`Cache::lookup`].
    pub(super) fn draw(&mut self, scope: &Scope<'_>, key: &[u8], rng: &mut Rng) -> Rc<Matched> {
        let ((subject, queues), mut matched) = (split_key(scope, key), Matched::default());
        match scope.account.mappings().and_then(|mappings| mappings.select(subject, rng)) {
            None => fill_for(scope, subject, queues, &mut matched),
            Some(to) => fill_mapped(scope, &to, queues, &mut matched),
        }
        self.effort += MATCH_EFFORT + matched.memory();
        Rc::new(matched)
    }

    /// Takes what matching has cost, counted in deliveries, once that is worth a look at the clock.
    #[inline]
    pub(super) fn take_effort(&mut self) -> Option<usize> {
        (self.effort >= 16 * MATCH_EFFORT).then(|| std::mem::take(&mut self.effort))
    }

    /// Evicts slot `at`, and others in turn until `more` subscriptions fit. A result larger than
    /// the whole cache stays alone.
    fn make_room(&mut self, at: usize, more: usize) {
        self.evict(at);
        while self.held > 0 && self.held + more > CACHED_SUBSCRIPTIONS {
            self.hand = (self.hand + 1) % MATCH_CACHE_SLOTS;
            self.evict(self.hand);
        }
    }

    fn is_stale(&self, at: usize, scope: &Scope<'_>) -> bool {
        self.slots[at].as_ref().is_some_and(|slot| slot.is_stale(scope))
    }

    /// Evicts some stale slots. Sweeps run more often the more stale slots there are: even when
    /// every entry soon becomes stale, only about a sixteenth of the slots are.
    fn sweep(&mut self, scope: &Scope<'_>) {
        let enough = self.held.saturating_sub(SWEEP);
        for _ in 0..SWEEP {
            self.hand = (self.hand + 1) % MATCH_CACHE_SLOTS;
            if self.is_stale(self.hand, scope) {
                self.evict(self.hand);
            }
            if self.held < enough {
                break;
            }
        }
    }

    fn evict(&mut self, at: usize) {
        if let Some(slot) = self.slots[at].take() {
            self.held -= slot.result.memory();
            self.recycle(Some(slot.result));
        }
    }

    fn admit(&mut self, hash: u64) -> bool {
        let tag = (hash >> 32) as u32 | 1;
        let len = self.missed.len();
        let seen = &mut self.missed[hash as usize & (len - 1)];
        let again = *seen == tag;
        *seen = tag;
        again
    }

    /// Takes back an unused result.
    pub(super) fn recycle(&mut self, result: Option<Rc<Matched>>) {
        /// Most unused results to keep; more than a batch needs.
        const POOL_MAX: usize = 1024;
        let Some(mut result) = result else { return };
        if let Some(matched) = Rc::get_mut(&mut result)
            && self.pool.len() < POOL_MAX
            && matched.memory() <= ROOM_MAX
        {
            matched.clear();
            self.pool.push(result);
        }
    }

    /// Takes the number of look-ups and hits since the last call.
    pub(super) fn take_counts(&mut self) -> (u64, u64) {
        (std::mem::take(&mut self.lookups), std::mem::take(&mut self.hits))
    }
}

fn fill(scope: &Scope<'_>, key: &[u8], matched: &mut Matched) {
    let (subject, queues) = split_key(scope, key);
    // A return path leads past the checks of the subject behind it, so no service import makes one.
    if !scope.relayed.is_empty() && subject::is_gateway_reply(subject) {
        matched.verdict = Verdict::Reserved;
        return;
    }
    match scope.account.mappings().filter(|_| scope.maps).map(|mappings| mappings.classify(subject))
    {
        None | Some(Mapped::Unchanged) => fill_for(scope, subject, queues, matched),
        Some(Mapped::Random) => matched.draw = true,
        Some(Mapped::Fixed(to)) => fill_mapped(scope, &to, queues, matched),
    }
}

/// Fills in the targets of the mapped subject `to`. An empty queue list from another server is
/// ignored, because it refers to the unmapped subject.
fn fill_mapped(scope: &Scope<'_>, to: &[u8], queues: Option<&[u8]>, matched: &mut Matched) {
    // A return path leads past the checks of the subject behind it, so no mapping makes one.
    if subject::is_gateway_reply(to) || mark::has_path(to) {
        matched.verdict = Verdict::Reserved;
        return;
    }
    if !is_deliverable(to) {
        matched.verdict = verdict(scope, to);
        return;
    }
    matched.deliver_as = Some(to.into());
    fill_for(scope, to, queues.filter(|queues| !queues.is_empty()), matched);
}

/// Whether a transform made a whole subject that a line can carry. Otherwise nobody gets the message.
fn is_deliverable(transformed: &[u8]) -> bool {
    transformed.len() <= MAX_TRANSFORMED_SUBJECT && Arg::new(transformed).is_ok()
}

/// Fills in the verdict and the targets of a subject, without applying mappings.
pub(super) fn fill_for(
    scope: &Scope<'_>,
    subject: &[u8],
    queues: Option<&[u8]>,
    matched: &mut Matched,
) {
    matched.valid = subject::is_valid_literal_subject(subject);
    // Servers send Raft messages to their very subjects, never through a mapping or an import.
    let is_diverted = matched.deliver_as.is_some() || !scope.relayed.is_empty();
    let at_home = subject::split_return_path(subject).map_or(subject, |(_, rest)| rest);
    matched.verdict = match is_diverted && at_home.starts_with(b"$NRG.") {
        true => Verdict::Reserved,
        false => verdict(scope, subject),
    };
    if matched.verdict == Verdict::Reserved {
        return;
    }
    let (paths, bare) = mark::split_paths(subject);
    matched.has_path = !paths.is_empty();
    let mut builder = Builder::new(matched, scope, subject, queues);
    let mut free_tail = scope.account.sublist.collect_family(subject, &mut builder);
    // A return path leads past the checks of the subject behind it, so none crosses an import.
    if scope.importers != Importers::Nobody && !subject::is_gateway_reply(subject) {
        let has_importers = scope.account.links.visit_importers(bare, |importer| {
            if let Some(as_subject) = importer.sees(paths, bare)
                && let Some(account) = importer.account.upgrade()
                && is_deliverable(&as_subject)
                && !subject::is_gateway_reply(&as_subject)
                && scope.importers.include(&account)
                && builder.admits(importer)
            {
                builder.import(importer, &as_subject);
                account.sublist.collect(&as_subject, &mut builder);
            }
        });
        if has_importers {
            free_tail = 0;
        }
    }
    let guessed = builder.guessed;
    builder.finish();
    // What a gateway may want is not among the subscriptions.
    matched.basis.take_if(|_| guessed);
    // A family must share its first token, which identifies gateway replies. It cannot have queue
    // groups, because picking a member depends on the subject.
    let is_plain =
        matched.valid && matched.groups.is_empty() && queues.is_none_or(<[u8]>::is_empty);
    if (1..subject.len()).contains(&free_tail)
        && is_plain
        && !guessed
        && scope.account.mappings().is_none()
    {
        matched.free_tail = free_tail;
    }
}

/// Splits `key` into the subject and the queue groups that the sending server named; `None` means
/// all groups.
fn split_key<'a>(scope: &Scope<'_>, key: &'a [u8]) -> (&'a [u8], Option<&'a [u8]>) {
    match memchr::memchr(b' ', key) {
        _ if scope.from.is_here() || !scope.relayed.is_empty() => (key, None),
        Some(at) => (&key[..at], Some(&key[at + 1..])),
        None => (key, Some(b"")),
    }
}

fn verdict(scope: &Scope<'_>, subject: &[u8]) -> Verdict {
    let reserved = subject::is_gateway_reply(subject)
        || scope.permissions.is_some() && mark::has_path(subject)
        || subject.starts_with(b"$NRG.")
            && !scope.account.is_system
            && scope.from != Kind::Internal;
    if reserved && !scope.from.is_server() {
        return Verdict::Reserved;
    }
    match scope.permissions {
        Some(permissions) if !permissions.can_publish(subject) => Verdict::Denied,
        Some(user) if scope.from.is_here() && user.denies_publish_as_copy(subject) => {
            Verdict::Denied
        }
        _ => Verdict::Allowed,
    }
}

#[cfg(test)]
mod tests {
    use super::super::account::Accounts;
    use super::super::sub::Subscription;
    use super::*;

    /// An empty cache, and an account with this many subscriptions that match everything.
    fn crowded(subscriptions: usize) -> (Cache, Accounts, Seed) {
        let seed = Seed(7);
        let accounts = Accounts::new(seed, None, Default::default());
        for sid in 0..subscriptions {
            let sid = sid.to_string();
            let sub = Subscription::new(Weak::new(), b">", b"", sid.as_bytes());
            accounts.global().sublist.insert(Arc::new(sub)).expect("a pattern");
        }
        (Cache::new(), accounts, seed)
    }

    fn client_of(accounts: &Accounts, seed: Seed) -> Scope<'_> {
        Scope {
            seed,
            account: accounts.global(),
            permissions: None,
            from: Kind::Client,
            maps: true,
            uncached: false,
            relayed: &[],
            importers: Importers::All,
        }
    }

    #[test]
    fn results_are_kept_as_far_as_there_is_room() {
        const EACH: usize = 1000;
        let (mut cache, accounts, seed) = crowded(EACH);
        let scope = client_of(&accounts, seed);
        for round in 0..3 {
            for n in 0..2000 {
                let subject = format!("a.{n}");
                assert_eq!(cache.lookup(&scope, subject.as_bytes()).memory(), EACH);
                let held: usize =
                    cache.slots.iter().flatten().map(|slot| slot.result.memory()).sum();
                assert_eq!(cache.held, held, "round {round}");
                assert!(cache.held <= CACHED_SUBSCRIPTIONS);
            }
        }
        assert!(cache.held > CACHED_SUBSCRIPTIONS - EACH);
        // The full cache still takes a subject that repeats.
        for _ in 0..2 {
            cache.lookup(&scope, b"a.1999");
        }
        let before = cache.hits;
        cache.lookup(&scope, b"a.1999");
        assert_eq!(cache.hits, before + 1);
    }

    #[test]
    fn a_family_has_the_results_of_its_members() {
        let mut shared = 0;
        for round in 0..200 {
            let (mut cache, accounts, seed) = crowded(0);
            let (account, mut rng) = (accounts.global(), Rng::from_seed(round));
            let scope = client_of(&accounts, seed);
            let mut draw = |tokens: &[&str]| {
                let count = 1 + rng.below(4);
                let drawn = (0..count).map(|_| tokens[rng.below(tokens.len() as u64) as usize]);
                format!("a.{}", drawn.collect::<Vec<_>>().join("."))
            };
            let told = |result: &Matched| {
                let subs = result.targets.iter().flat_map(|target| &target.subs);
                (result.valid, subs.map(|sub| sub.subject().to_vec()).collect::<Vec<_>>())
            };
            let mut last = Rc::default();
            for turn in 0..200 {
                if turn % 25 == 0 {
                    let pattern = draw(&["a", "b", "*", "*", ">"]);
                    let sub = Subscription::new(Weak::new(), pattern.as_bytes(), b"", b"1");
                    let _ = account.sublist.insert(Arc::new(sub)); // Some are invalid.
                }
                let subject = draw(&["a", "a", "b", "b", "c", "dd", "*", ""]);
                let mut fresh = Matched::default();
                fill(&scope, subject.as_bytes(), &mut fresh);
                let result = cache.lookup(&scope, subject.as_bytes());
                assert_eq!(told(&result), told(&fresh), "round {round}: {subject}");
                shared += usize::from(result.free_tail > 0 && Rc::ptr_eq(&result, &last));
                last = result;
            }
        }
        assert!(shared > 100, "{shared}");
    }

    #[test]
    fn a_large_result_is_only_built_again_when_it_changes() {
        let (mut cache, accounts, seed) = crowded(100);
        let (scope, sublist) = (client_of(&accounts, seed), &accounts.global().sublist);
        let subscribe = |subject: &[u8]| {
            let sub = Arc::new(Subscription::new(Weak::new(), subject, b"", b"1"));
            sublist.insert(sub.clone()).expect("a subject");
            sub
        };
        let mut last = Rc::default();
        // The size of the result, and whether it is new.
        let mut look_up = || {
            let before = std::mem::replace(&mut last, cache.lookup(&scope, b"a"));
            (last.memory(), !Rc::ptr_eq(&before, &last))
        };
        for round in 0..10 {
            subscribe(b"inbox.*");
            assert_eq!(look_up(), (100, round < 3));
        }
        for subject in [b"a", b"*", b">"] {
            let first = subscribe(subject);
            assert_eq!(look_up(), (101, true));
            sublist.remove(&first);
            let second = subscribe(subject);
            assert_eq!(look_up(), (101, true));
            sublist.remove(&second);
            assert_eq!(look_up(), (100, true));
        }
        sublist.invalidate();
        assert_eq!(look_up(), (100, true));
    }

    #[test]
    fn what_is_gone_is_not_kept_for_long() {
        let (mut cache, accounts, seed) = crowded(0);
        let account = accounts.global();
        let scope = client_of(&accounts, seed);
        let mut gone = Vec::new();
        for n in 0..5 * MATCH_CACHE_SLOTS {
            let subject = format!("a.{n}");
            let sub = Subscription::new(Weak::new(), subject.as_bytes(), b"", b"1");
            let sub = Arc::new(sub);
            account.sublist.insert(sub.clone()).expect("a subject");
            // The cache stores the subject at the second miss.
            for _ in 0..2 {
                assert_eq!(cache.lookup(&scope, subject.as_bytes()).memory(), 1);
            }
            account.sublist.remove(&sub);
            gone.push(Arc::downgrade(&sub));
        }
        let kept = gone.iter().filter(|sub| sub.strong_count() > 0).count();
        assert!(kept < MATCH_CACHE_SLOTS / 8, "{kept}");
    }
}
