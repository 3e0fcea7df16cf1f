//! The budget for the memory that an account's use of JetStream takes beside its messages.
//!
//! Each [`Kind`] has a floor, which it may always fill and which does not count against the others.
//! Above their floors, the kinds share the limit. So all together stay below the limit and the floors.

use super::account::AccountContext;
use crate::base::limits::RESTORE_OVERHEAD_MAX;
use crate::base::text::friendly_bytes;
use crate::config::accounts::AccountJetStream;
use crate::config::jetstream::JetStreamOptions;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;

const MIB: usize = 1 << 20;
/// A floor is at most this part of a configured limit, so that all floors are less than the limit.
const FLOOR_SHARE: usize = 16;
/// The log names each kind of an account at most once in this time.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// What each error about the budget calls it.
pub(super) const BUDGET: &str = "overhead budget";

/// What the memory is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Ids,
    Subjects,
    Pending,
    Batches,
    Replies,
    Logs,
    Queued,
    Gets,
    Reads,
    Early,
    Backlogs,
    Restores,
}

/// The rules of a [`Kind`].
struct Rule {
    kind: Kind,
    /// Its name in the metrics.
    label: &'static str,
    /// Its name in a refusal.
    what: &'static str,
    floor: usize,
    /// The most that it takes of any budget. Work in progress gains nothing from more, and a few
    /// small requests can cause any amount of it.
    ceiling: usize,
}

const fn rule(
    kind: Kind,
    label: &'static str,
    what: &'static str,
    floor: usize,
    ceiling: usize,
) -> Rule {
    Rule { kind, label, what, floor, ceiling }
}

const KINDS: usize = 12;
const RULES: [Rule; KINDS] = [
    rule(Kind::Ids, "ids", "message ids", 16 * MIB, usize::MAX),
    rule(Kind::Subjects, "subjects", "subjects", 16 * MIB, usize::MAX),
    rule(Kind::Pending, "pending", "pending messages", 16 * MIB, usize::MAX),
    rule(Kind::Batches, "batches", "open batches", 16 * MIB, usize::MAX),
    rule(Kind::Replies, "replies", "waiting pulls and acks", 64 * MIB, usize::MAX),
    rule(Kind::Logs, "logs", "Raft logs", 64 * MIB, usize::MAX),
    rule(Kind::Queued, "queued", "messages that wait for streams", 64 * MIB, 1024 * MIB),
    rule(Kind::Gets, "gets", "waiting direct gets", 64 * MIB, 64 * MIB),
    rule(Kind::Reads, "reads", "unsent answers to direct gets", 64 * MIB, 128 * MIB),
    rule(Kind::Early, "early", "early messages of sources", 64 * MIB, 64 * MIB),
    rule(Kind::Backlogs, "backlogs", "backlogs of sources", 64 * MIB, 512 * MIB),
    rule(Kind::Restores, "restores", "running restores", 64 * MIB, RESTORE_OVERHEAD_MAX as usize),
];

/// An account's budget on this server. Sizes are in bytes, and `usize::MAX` is no limit.
#[derive(Debug, Default)]
pub struct Overhead {
    limit: AtomicUsize,
    floors: [AtomicUsize; KINDS],
    ceilings: [AtomicUsize; KINDS],
    used: [AtomicUsize; KINDS],
    /// When the log may name each kind again.
    next_warnings: [AtomicU64; KINDS],
}

/// One holder's part of an [`Overhead`]; released on drop.
#[derive(Debug)]
pub struct Charge {
    overhead: Arc<Overhead>,
    kind: Kind,
    bytes: usize,
}

impl Overhead {
    /// Applies `max_overhead` of the account, or else that of the server, or else the account's
    /// storage limits.
    pub(crate) fn configure(&self, account: &AccountJetStream, server: &JetStreamOptions) {
        let size = |max: i64| usize::try_from(max).unwrap_or(usize::MAX);
        let configured = account.max_overhead.or(server.limits.max_overhead).map(size);
        let limit = configured.unwrap_or_else(|| {
            let tiers = account.tiers.values().chain(account.tiers.is_empty().then_some(account));
            let limits = tiers.flat_map(|tier| [tier.max_memory, tier.max_store]);
            limits.map(size).fold(0, usize::saturating_add)
        });
        self.limit.store(limit, Relaxed);
        let floor_max = configured.unwrap_or(usize::MAX) / FLOOR_SHARE;
        for rule in &RULES {
            let floor = rule.floor.min(floor_max);
            let ceiling = match rule.kind {
                // Four full queues are within the ceiling, whatever size the operator gives them.
                Kind::Queued => rule.ceiling.min(limit).max(server.queue_bytes().saturating_mul(4)),
                // Logs fill whatever they get, and idle ones do not give it back.
                Kind::Logs => floor.max(limit / 2),
                _ => rule.ceiling,
            };
            self.ceilings[rule.kind as usize].store(ceiling, Relaxed);
            self.floors[rule.kind as usize].store(floor.min(ceiling), Relaxed);
        }
    }

    /// Adds a holder without bytes.
    pub(crate) fn charge(self: &Arc<Self>, kind: Kind) -> Charge {
        Charge { overhead: self.clone(), kind, bytes: 0 }
    }

    /// The limit, if there is one.
    pub(crate) fn limit(&self) -> Option<usize> {
        Some(self.limit.load(Relaxed)).filter(|limit| *limit < usize::MAX)
    }

    /// The label and the bytes of each kind.
    pub(crate) fn usage(&self) -> impl Iterator<Item = (&'static str, usize)> {
        RULES.iter().map(|rule| (rule.label, self.used(rule.kind)))
    }

    /// The bytes that a kind may take in addition.
    pub(crate) fn room(&self, kind: Kind) -> usize {
        self.allowance(kind).saturating_sub(self.used(kind))
    }

    /// Whether a kind has no room.
    pub(crate) fn is_full(&self, kind: Kind) -> bool {
        self.used(kind) >= self.floor(kind) && self.room(kind) == 0
    }

    /// Whether a kind has less room than it has taken.
    pub(crate) fn is_half_full(&self, kind: Kind) -> bool {
        let used = self.used(kind);
        2 * used >= self.floor(kind) && self.room(kind) <= used
    }

    fn used(&self, kind: Kind) -> usize {
        self.used[kind as usize].load(Relaxed)
    }

    fn floor(&self, kind: Kind) -> usize {
        self.floors[kind as usize].load(Relaxed)
    }

    fn ceiling(&self, kind: Kind) -> usize {
        self.ceilings[kind as usize].load(Relaxed)
    }

    /// The most that a kind may have beside what the others have now.
    fn allowance(&self, kind: Kind) -> usize {
        let Some(limit) = self.limit() else { return self.ceiling(kind) };
        let others = RULES.iter().map(|rule| rule.kind).filter(|other| *other != kind);
        let taken = others.map(|other| self.used(other).saturating_sub(self.floor(other))).sum();
        limit.saturating_sub(taken).max(self.floor(kind)).min(self.ceiling(kind))
    }
}

impl Charge {
    /// Adds bytes if there is room for them. Returns whether there is.
    pub(crate) fn try_reserve(&mut self, bytes: usize) -> bool {
        self.add(bytes);
        let (overhead, kind) = (&self.overhead, self.kind);
        let fits = self.is_within_floor() || overhead.used(kind) <= overhead.allowance(kind);
        if !fits {
            self.set(self.bytes - bytes);
        }
        fits
    }

    /// Adds bytes that are in use already, whether or not there is room.
    pub(crate) fn add(&mut self, bytes: usize) {
        self.set(self.bytes + bytes);
    }

    /// Like [`Charge::add`], but replaces the holder's bytes.
    pub(crate) fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            let used = &self.overhead.used[self.kind as usize];
            used.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            self.bytes = bytes;
        }
    }

    /// The holder's bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether all holders of its kind together are within their floor.
    pub(crate) fn is_within_floor(&self) -> bool {
        self.overhead.used(self.kind) <= self.overhead.floor(self.kind)
    }

    /// Whether its kind has no room.
    pub(crate) fn is_full(&self) -> bool {
        self.overhead.is_full(self.kind)
    }

    /// Whether a stream has to stop growing. A full kind has a second floor, for streams that hold
    /// less than is left of it, so the stream that has filled the budget does not stop the others.
    pub(crate) fn has_had_its_share(&self) -> bool {
        let (overhead, kind) = (&self.overhead, self.kind);
        self.is_full() && {
            let end = overhead.allowance(kind).saturating_add(overhead.floor(kind));
            self.bytes >= end.saturating_sub(overhead.used(kind))
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl AccountContext {
    /// Says why a kind has no room, for the client, and warns of it.
    #[cold]
    pub(crate) fn overhead_refusal(&self, kind: Kind) -> String {
        self.warn_of_overhead(kind);
        self.overhead_problem(kind)
    }

    /// Warns that a kind has no room, unless the log has said so lately.
    #[cold]
    pub(crate) fn warn_of_overhead(&self, kind: Kind) {
        let now = self.ctx.hub.env.clock().now();
        let next = |next| (now.0 >= next).then_some(now.after(WARN_EVERY).0);
        if self.overhead.next_warnings[kind as usize].fetch_update(Relaxed, Relaxed, next).is_ok() {
            let (name, problem) = (&self.account.name, self.overhead_problem(kind));
            self.warn(format_args!("JetStream account {name:?}: {problem}"));
        }
    }

    fn overhead_problem(&self, kind: Kind) -> String {
        let size = |bytes: usize| friendly_bytes(i64::try_from(bytes).unwrap_or(i64::MAX));
        let (what, ceiling) = (RULES[kind as usize].what, self.overhead.ceiling(kind));
        match self.overhead.limit().filter(|_| self.overhead.allowance(kind) < ceiling) {
            Some(limit) => {
                format!("{what} exceed the account's {BUDGET} of {} (max_overhead)", size(limit))
            }
            None => format!(
                "{what} exceed {}, the most that they take of an account's {BUDGET}",
                size(ceiling)
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(account: &AccountJetStream) -> Arc<Overhead> {
        let overhead = Arc::new(Overhead::default());
        overhead.configure(account, &JetStreamOptions::default());
        overhead
    }

    #[test]
    fn the_rules_are_in_the_order_of_their_kinds() {
        assert!(RULES.iter().enumerate().all(|(at, rule)| rule.kind as usize == at));
    }

    #[test]
    fn each_kind_keeps_its_floor_and_all_stay_below_twice_the_limit() {
        let overhead = budget(&AccountJetStream { max_overhead: Some(1600), ..Default::default() });
        let fill = |rule: &Rule| {
            let mut charge = overhead.charge(rule.kind);
            while charge.try_reserve(10) {}
            charge
        };
        let charges: Vec<_> = RULES.iter().map(fill).collect();
        assert_eq!(charges[0].bytes(), 1600);
        assert!(charges[1..].iter().all(|charge| charge.bytes() == 100));
        drop(charges);
        assert!(overhead.usage().all(|(_, bytes)| bytes == 0));
    }

    #[test]
    fn the_default_is_the_storage_of_all_tiers() {
        let tier = AccountJetStream { max_memory: 1, max_store: 20, ..Default::default() };
        let tiers = ["R1", "R3"].map(|name| (name.to_owned(), tier.clone())).into();
        assert_eq!(budget(&AccountJetStream { tiers, ..tier.clone() }).limit(), Some(42));
        assert_eq!(budget(&AccountJetStream { max_memory: -1, ..tier }).limit(), None);
    }
}
