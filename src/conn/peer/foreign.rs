//! A peer server's subscriptions, by account.

use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::broker::account::Accounts;
use crate::broker::hash::{Place, Seed, Table};
use crate::broker::sublist::{Change, InvalidSubject};
use crate::broker::{Account, Subscription};
use crate::wire::subject::is_gateway_reply;
use smallvec::SmallVec;
use std::sync::Arc;

/// The subscriptions of another server.
#[derive(Debug)]
pub(in crate::conn) struct Foreign {
    seed: Seed,
    subs: Mutex<Subs>,
}

#[derive(Debug, Default)]
struct Subs {
    by_account: SortedMap<Box<[u8]>, OfAccount>,
    /// Set when the connection ends, to refuse new subscriptions.
    ended: bool,
    /// Those that it had then. If another thread ends it, its reader may yet enter some into a sublist.
    last: Removed,
}

type Listed = Vec<(Arc<Account>, Arc<Subscription>)>;
type Removed = Vec<(Arc<Account>, Vec<Arc<Subscription>>)>;

#[derive(Debug, Default)]
struct OfAccount {
    /// `None` while this server lacks the account. The subscriptions are in no sublist then.
    account: Option<Arc<Account>>,
    subs: Table<Arc<Subscription>>,
    announced: Announced,
}

/// How many subscriptions clients of the peer have, and how many of these are queue groups.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::conn) struct Announced {
    pub(in crate::conn) subs: usize,
    pub(in crate::conn) groups: usize,
}

impl Announced {
    fn includes(sub: &Subscription) -> bool {
        !sub.is_guess() && !is_gateway_reply(sub.subject())
    }

    fn add(&mut self, sub: &Subscription) {
        if Self::includes(sub) {
            self.subs += 1;
            self.groups += usize::from(!sub.queue().is_empty());
        }
    }

    fn remove(&mut self, sub: &Subscription) {
        if Self::includes(sub) {
            self.subs -= 1;
            self.groups -= usize::from(!sub.queue().is_empty());
        }
    }
}

/// What to change in the account's sublist.
pub(in crate::conn) type Changes = SmallVec<[Change; 2]>;

impl Foreign {
    pub(super) fn new(seed: Seed) -> Self {
        Self { seed, subs: Mutex::new(Rank::ConnCtl, Subs::default()) }
    }

    fn hash(&self, subject: &[u8], queue: &[u8]) -> u64 {
        self.seed.hash(subject) ^ self.seed.hash(queue).rotate_left(1)
    }

    /// Adds a subscription, or replaces one with another weight.
    pub(in crate::conn) fn add(
        &self,
        account: &Arc<Account>,
        sub: Subscription,
    ) -> Result<Changes, InvalidSubject> {
        let sub = Arc::new(sub);
        let coming = account.sublist.coming(sub.clone())?;
        let mut subs = self.subs.lock();
        let Some(of_account) = subs.of(account.name.as_bytes()) else { return Ok(Changes::new()) };
        let mut changes = of_account.adopt(account);
        match of_account.subs.place(self.hash(sub.subject(), sub.queue()), |held| is(held, &sub)) {
            Place::Held(held) if held.weight() == sub.weight() => return Ok(changes),
            // Replace the subscription, so that the new weight is announced to leaf nodes. The new
            // one comes first, since messages would be lost while the group has no member.
            Place::Held(held) => {
                of_account.announced.remove(held);
                of_account.announced.add(&sub);
                changes.extend([coming, account.sublist.going(std::mem::replace(held, sub))]);
            }
            Place::Free(free) => {
                of_account.announced.add(&sub);
                free.insert(sub);
                changes.push(coming);
            }
        }
        Ok(changes)
    }

    /// Holds a subscription until [`Foreign::adopt`] supplies its account. Returns the subscription
    /// if the account is already there.
    pub(super) fn defer(&self, account: &[u8], sub: Subscription) -> Option<Subscription> {
        let mut subs = self.subs.lock();
        let of_account = subs.of(account)?;
        if of_account.account.is_some() {
            return Some(sub);
        }
        let hash = self.hash(sub.subject(), sub.queue());
        if let Some(old) = of_account.subs.remove(hash, |held| is(held, &sub)) {
            of_account.announced.remove(&old);
        }
        of_account.announced.add(&sub);
        of_account.subs.insert(hash, Arc::new(sub));
        None
    }

    /// Enters the subscriptions that waited for an account into its sublist.
    pub(in crate::conn) fn adopt(&self, account: &Arc<Account>) {
        let name = account.name.as_bytes();
        let changes = self.subs.lock().of(name).map(|waiting| waiting.adopt(account));
        account.sublist.apply(&mut changes.unwrap_or_default().into_vec());
    }

    /// Removes the subscriptions to `subject` and `queue` whose origin satisfies `is_origin`.
    pub(super) fn remove(
        &self,
        account: &[u8],
        subject: &[u8],
        queue: &[u8],
        is_origin: impl Fn(&[u8]) -> bool,
    ) -> Changes {
        let (mut all, mut changes) = (self.subs.lock(), Changes::new());
        let Some(OfAccount { account, subs, announced }) = all.by_account.get_mut(account) else {
            return changes;
        };
        let same = |held: &Arc<Subscription>| {
            held.subject() == subject && held.queue() == queue && is_origin(held.sid())
        };
        let hash = self.hash(subject, queue);
        while let Some(held) = subs.remove(hash, same) {
            announced.remove(&held);
            held.close();
            changes.extend(account.as_ref().map(|account| account.sublist.going(held)));
        }
        subs.shrink();
        changes
    }

    /// Removes all subscriptions and refuses new ones. The reader must call it after its last batch.
    pub(in crate::conn) fn end(&self) {
        let last = {
            let mut subs = self.subs.lock();
            let removed = self.take_where(&mut subs, |_, _| true);
            subs.ended = true;
            subs.last.extend(removed);
            subs.last.clone()
        };
        unlist(last);
    }

    /// Removes the subscriptions for which `unwanted(account name, subscription)` holds.
    pub(in crate::conn) fn end_where(&self, unwanted: impl Fn(&[u8], &Subscription) -> bool) {
        let removed = self.take_where(&mut self.subs.lock(), unwanted);
        unlist(removed);
    }

    fn take_where(
        &self,
        all: &mut Subs,
        unwanted: impl Fn(&[u8], &Subscription) -> bool,
    ) -> Removed {
        let mut ended = Vec::new();
        for (name, OfAccount { account, subs, announced }) in &mut all.by_account {
            let gone: Vec<_> = subs.iter().filter(|sub| unwanted(name, sub)).cloned().collect();
            for sub in &gone {
                subs.remove(self.hash(sub.subject(), sub.queue()), |held| Arc::ptr_eq(held, sub));
                announced.remove(sub);
                sub.close();
            }
            subs.shrink();
            ended.extend(account.clone().map(|account| (account, gone)));
        }
        ended
    }

    /// Whether a queue group is among the subscriptions in an account.
    pub(in crate::conn) fn has_group(&self, account: &[u8]) -> bool {
        let all = self.subs.lock();
        let of_account = all.by_account.get(account);
        of_account.is_some_and(|one| one.announced.groups > 0)
    }

    /// The number of subscriptions.
    pub(in crate::conn) fn count(&self) -> usize {
        self.subs.lock().by_account.values().map(|one| one.subs.len()).sum()
    }

    /// The length of [`Foreign::all`], and that list only if it `is_wanted`.
    pub(in crate::conn) fn listed(&self, is_wanted: bool) -> (usize, Listed) {
        if is_wanted {
            let all = self.all();
            return (all.len(), all);
        }
        let subs = self.subs.lock();
        let known = subs.by_account.values().filter(|one| one.account.is_some());
        (known.map(|one| one.subs.len()).sum(), Vec::new())
    }

    /// All subscriptions in accounts that this server has.
    pub(in crate::conn) fn all(&self) -> Listed {
        let mut all = Vec::new();
        for OfAccount { account, subs, .. } in self.subs.lock().by_account.values() {
            all.extend(subs.iter().filter_map(|sub| Some((account.clone()?, sub.clone()))));
        }
        all
    }

    /// The [`Announced`] subscriptions by the names of their accounts, also of those that this server
    /// lacks. The lists are empty unless `with_subs`.
    pub(in crate::conn) fn by_name(
        &self,
        with_subs: bool,
    ) -> Vec<(String, Announced, Vec<Arc<Subscription>>)> {
        let all = self.subs.lock();
        let listed = all.by_account.iter().map(|(name, one)| {
            let subs = one.subs.iter().filter(|sub| Announced::includes(sub)).cloned();
            let subs = if with_subs { subs.collect() } else { Vec::new() };
            (String::from_utf8_lossy(name).into_owned(), one.announced, subs)
        });
        listed.collect()
    }
}

impl Subs {
    /// An account's entry, created if missing; `None` once the connection has ended.
    fn of(&mut self, account: &[u8]) -> Option<&mut OfAccount> {
        if self.ended {
            return None;
        }
        if !self.by_account.contains_key(account) {
            self.by_account.insert(account.into(), OfAccount::default());
        }
        self.by_account.get_mut(account)
    }
}

impl OfAccount {
    fn adopt(&mut self, account: &Arc<Account>) -> Changes {
        if self.account.is_some() {
            return Changes::new();
        }
        self.account = Some(account.clone());
        self.subs.iter().filter_map(|sub| account.sublist.coming(sub.clone()).ok()).collect()
    }
}

fn unlist(removed: Removed) {
    for (account, subs) in removed {
        account.sublist.remove_batch(&subs);
    }
}

/// Whether two subscriptions differ in their weight at most.
fn is(a: &Subscription, b: &Subscription) -> bool {
    a.subject() == b.subject() && a.queue() == b.queue() && a.sid() == b.sid()
}

/// A cache of the accounts that the peer has named.
#[derive(Debug, Default)]
pub(super) struct Named(hashbrown::HashMap<Box<[u8]>, Arc<Account>>);

impl Named {
    /// The account of that name, if this server has it.
    pub(super) fn get(&mut self, accounts: &Accounts, name: &[u8]) -> Option<Arc<Account>> {
        /// Most names to remember.
        const ACCOUNTS_MAX: usize = 1024;
        if let Some(account) = self.0.get(name) {
            return Some(account.clone());
        }
        let account = accounts.get(std::str::from_utf8(name).ok()?)?;
        if self.0.len() >= ACCOUNTS_MAX {
            self.0.clear();
        }
        self.0.insert(name.into(), account.clone());
        Some(account)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_batch_of_a_replaced_connection_leaves_no_subscription() {
        let (accounts, foreign) =
            (Accounts::new(Seed(1), None, Default::default()), Foreign::new(Seed(1)));
        let (account, sub) =
            (accounts.global(), Subscription::new(Default::default(), b"a", b"", b""));
        let mut batch = foreign.add(account, sub).unwrap().into_vec();
        foreign.end();
        account.sublist.apply(&mut batch);
        foreign.end();
        assert!(!account.has_interest(b"a"));
    }
}
