//! Pending responses from an account's services to requesters in other accounts.
//!
//! The responder sees a reply subject in its own account, `_R_.<relay>.<token>`, in place of the
//! requester's. It can thus reply without learning the other account's subjects.

use super::super::account::Account;
use super::Terms;
use super::latency::Measured;
use crate::base::limits::{
    CANCELLED_BYTES_PER_UNSUB, CANCELLED_PER_UNSUB, PENDING_RESPONSES_BYTES,
};
use crate::base::lock::{Guard, Mutex, Rank};
use crate::base::long_step;
use crate::base::sorted::SortedSet;
use crate::base::{Mono, Rng};
use crate::config::accounts::ServiceResponse;
use crate::wire::subject;
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use std::cmp::Reverse;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

/// Letters and digits in each of the two random tokens of a reply subject.
const TOKEN_LEN: usize = 6;

/// Length of `_R_.<relay>.`.
const PREFIX_LEN: usize = 4 + TOKEN_LEN + 1;

/// Deadlines within this time are handled together.
const SWEEP_INTERVAL: Duration = Duration::from_millis(10);

/// The part of a reply subject that identifies the request: its letters, as the low bytes.
type Token = u64;

/// A reply subject. Those of the official clients fit without an allocation.
pub(super) type Reply = smallvec::SmallVec<[u8; 64]>;

/// A pending response.
#[derive(Clone, Debug)]
pub(super) struct Owed {
    /// The requester's account.
    pub requester: Weak<Account>,
    /// The reply subject in that account.
    pub reply: Reply,
    /// The export's response settings.
    pub terms: Terms,
    /// The time of the request, or of the latest part of the response.
    pub since: Mono,
    /// The latency measurement, which the first response completes.
    pub measured: Option<Arc<Measured>>,
}

impl Owed {
    fn due(&self) -> Mono {
        self.since.after(self.terms.threshold)
    }

    /// The address stands for the account, since the weak reference keeps it from being used again.
    fn index_entry(&self, token: Token) -> (usize, Reply, Token) {
        (self.requester.as_ptr().addr(), self.reply.clone(), token)
    }

    /// About the memory that it takes.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.reply.len() + self.measured.as_ref().map_or(0, |one| one.bytes)
    }

    /// Whether it expects a single response and measures no latency.
    pub(super) fn is_plain(&self) -> bool {
        self.terms.response == ServiceResponse::Singleton && self.measured.is_none()
    }

    pub(super) fn is_to(&self, requester: &Arc<Account>) -> bool {
        std::ptr::eq(self.requester.as_ptr(), Arc::as_ptr(requester))
    }
}

/// All pending responses of one account.
#[derive(Debug)]
pub(super) struct Debts {
    prefix: [u8; PREFIX_LEN],
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    owed: HashMap<Token, Owed>,
    /// The sum of [`Owed::bytes`].
    bytes: usize,
    /// Index by the requester and its reply subject, used when a requester unsubscribes.
    by_reply: SortedSet<(usize, Reply, Token)>,
    /// Tokens that are not in `by_reply` yet. Most are answered before anybody unsubscribes.
    unindexed: Vec<Token>,
    /// When the timer next looks for overdue answers; `None` if no timer runs.
    sweep: Option<Mono>,
    /// No timer is set for earlier than this.
    paused_until: Mono,
    /// Ends the timer when it is dropped.
    timer: Option<oneshot::Sender<()>>,
    rng: Rng,
}

/// A timer that is to call [`Debts::sweep`].
pub(super) struct SweepTimer {
    pub at: Mono,
    /// Completes when an earlier timer has replaced this one.
    pub replaced: oneshot::Receiver<()>,
}

impl State {
    #[inline]
    fn remove(&mut self, token: Token) -> Option<Owed> {
        let owed = self.owed.remove(&token)?;
        self.bytes -= owed.bytes();
        if !self.by_reply.is_empty() {
            self.by_reply.remove(&owed.index_entry(token));
        }
        Some(owed)
    }

    /// Forgets a quarter of the table: the oldest requests of the accounts that have the most.
    #[cold]
    fn make_room(&mut self, forgotten: &mut Vec<Owed>) {
        let entry = |(token, owed): (&Token, &Owed)| {
            (owed.requester.as_ptr().addr(), Reverse(owed.since.0), *token, owed.bytes())
        };
        let mut entries: Vec<_> = self.owed.iter().map(entry).collect();
        long_step::run(|| entries.sort_unstable());
        // Each request, by the bytes of the newer ones of its account.
        let mut ranked = Vec::with_capacity(entries.len());
        for of_account in entries.chunk_by(|one, next| one.0 == next.0) {
            let mut newer = 0;
            for (_, _, token, bytes) in of_account {
                ranked.push((newer, *token));
                newer += bytes;
            }
        }
        long_step::run(|| ranked.sort_unstable());
        while self.bytes > PENDING_RESPONSES_BYTES / 4 * 3
            && let Some((_, token)) = ranked.pop()
        {
            forgotten.extend(self.remove(token));
        }
    }
}

/// The locked table, for a series of requests or responses.
pub(super) struct Pending<'a> {
    debts: &'a Debts,
    state: Guard<'a, State>,
    /// Dropped after the guard, since a measured request takes another lock then.
    forgotten: Vec<Owed>,
    /// Set if a new response is due before the timer runs.
    sweep: Option<SweepTimer>,
    /// Whether requests were forgotten to make room.
    pub overflowed: bool,
}

impl Pending<'_> {
    /// Adds a pending response and returns the reply subject for the responder.
    #[inline]
    pub(super) fn add(&mut self, owed: Owed) -> Reply {
        let state = &mut *self.state;
        let due = owed.due().max(state.paused_until);
        if state.sweep.is_none_or(|sweep| due < sweep) {
            let (timer, replaced) = oneshot::channel();
            (state.sweep, state.timer) = (Some(due), Some(timer));
            self.sweep = Some(SweepTimer { at: due, replaced });
        }
        if state.bytes > PENDING_RESPONSES_BYTES {
            state.make_room(&mut self.forgotten);
            self.overflowed = true;
        }
        state.bytes += owed.bytes();
        if state.unindexed.len() > 2 * state.owed.len() {
            state.unindexed.retain(|token| state.owed.contains_key(token));
        }
        loop {
            let token = token_of(state.rng.few_letters());
            if let Entry::Vacant(entry) = state.owed.entry(token) {
                state.unindexed.push(token);
                return self.debts.reply(token, entry.insert(owed));
            }
        }
    }

    pub(super) fn get(&self, reply: &[u8]) -> Option<&Owed> {
        self.state.owed.get(&self.debts.token(reply)?)
    }

    /// Removes the response if it is pending and `settle` returns true; tells whether it did.
    #[inline]
    pub(super) fn remove_if(&mut self, reply: &[u8], settle: impl FnOnce(&Owed) -> bool) -> bool {
        let Some(token) = self.debts.token(reply) else { return false };
        self.state.owed.get(&token).is_some_and(settle) && self.state.remove(token).is_some()
    }

    /// Returns the timer to start, unless an earlier one is already set.
    pub(super) fn unlock(self) -> Option<SweepTimer> {
        self.sweep
    }
}

fn token_of(letters: [u8; TOKEN_LEN]) -> Token {
    letters.iter().rev().fold(0, |token, letter| token << 8 | Token::from(*letter))
}

impl Debts {
    pub(super) fn new(mut rng: Rng) -> Self {
        let prefix = format!("_R_.{}.", rng.letters(TOKEN_LEN));
        let prefix = prefix.as_bytes().try_into().expect("a prefix of that length");
        let (owed, by_reply, unindexed) = Default::default();
        let state = State {
            owed,
            bytes: 0,
            by_reply,
            unindexed,
            sweep: None,
            paused_until: Mono(0),
            timer: None,
            rng,
        };
        Self { prefix, state: Mutex::new(Rank::Leaf, state) }
    }

    /// Matches every reply subject of this account's services.
    pub(super) fn pattern(&self) -> String {
        format!("{}>", self.prefix.escape_ascii())
    }

    /// The reply subject that the service sees.
    #[inline]
    fn reply(&self, token: Token, owed: &Owed) -> Reply {
        let mut plain = [0; PREFIX_LEN + TOKEN_LEN];
        plain[..PREFIX_LEN].copy_from_slice(&self.prefix);
        plain[PREFIX_LEN..].copy_from_slice(&token.to_le_bytes()[..TOKEN_LEN]);
        let mut reply = Reply::from_slice(&plain);
        if let Some(measured) = &owed.measured {
            reply.extend_from_slice(measured.suffix.as_bytes());
        }
        reply
    }

    /// What identifies the request, if `reply` is a reply subject of this table.
    #[inline]
    fn token(&self, reply: &[u8]) -> Option<Token> {
        let (letters, suffix) = reply.strip_prefix(&self.prefix)?.split_first_chunk()?;
        matches!(suffix, [] | [b'.', ..]).then(|| token_of(*letters))
    }

    pub(super) fn lock(&self) -> Pending<'_> {
        Pending {
            debts: self,
            state: self.state.lock(),
            forgotten: Vec::new(),
            sweep: None,
            overflowed: false,
        }
    }

    pub(super) fn get(&self, reply: &[u8]) -> Option<Owed> {
        self.lock().get(reply).cloned()
    }

    /// The reply subjects that responders see, of all pending responses.
    pub(super) fn all(&self) -> Vec<Reply> {
        let state = self.state.lock();
        state.owed.iter().map(|(token, owed)| self.reply(*token, owed)).collect()
    }

    /// Records a response. Removes the entry after the `last` or only one, and otherwise restarts
    /// its threshold. Returns the latency measurement that this completes.
    pub(super) fn answered(&self, reply: &[u8], last: bool, now: Mono) -> Option<Arc<Measured>> {
        let (token, state) = (self.token(reply)?, &mut *self.state.lock());
        let owed = state.owed.get_mut(&token)?;
        let measured = owed.measured.take();
        state.bytes -= measured.as_ref().map_or(0, |measured| measured.bytes);
        owed.since = now;
        if last || owed.terms.response == ServiceResponse::Singleton {
            state.remove(token);
        }
        measured
    }

    /// Removes and returns the pending responses that lost their interest when `requester`
    /// unsubscribed from `pattern`.
    pub(super) fn forgive(&self, requester: &Arc<Account>, pattern: &[u8]) -> Vec<Owed> {
        let mut found = self.candidates(requester, pattern);
        // Without the state lock: other importers wait for it, and it ranks above the sublist's.
        found.retain(|(reply, _)| {
            subject::matches(reply, pattern) && !requester.has_interest(reply)
        });
        found.into_iter().filter_map(|(_, token)| self.state.lock().remove(token)).collect()
    }

    /// The requester's first reply subjects that begin like `pattern`.
    fn candidates(&self, requester: &Arc<Account>, pattern: &[u8]) -> Vec<(Reply, Token)> {
        let State { owed, by_reply, unindexed, .. } = &mut *self.state.lock();
        let entry = |token: Token| Some(owed.get(&token)?.index_entry(token));
        by_reply.extend(unindexed.drain(..).filter_map(entry));
        if by_reply.is_empty() {
            return Vec::new();
        }
        let literal = &pattern[..memchr::memchr2(b'*', b'>', pattern).unwrap_or(pattern.len())];
        let (requester, mut bytes) = (Arc::as_ptr(requester).addr(), 0);
        by_reply
            .range((requester, Reply::from_slice(literal), Token::default())..)
            .take_while(|(of, reply, _)| {
                bytes += reply.len();
                *of == requester && reply.starts_with(literal) && bytes <= CANCELLED_BYTES_PER_UNSUB
            })
            .take(CANCELLED_PER_UNSUB)
            .map(|(_, reply, token)| (reply.clone(), *token))
            .collect()
    }

    /// Removes and returns the overdue answers, and tells when to sweep again. Does nothing if an
    /// earlier timer has replaced the one that was set for `planned`.
    pub(super) fn sweep(&self, planned: Mono, now: Mono) -> (Vec<Owed>, Option<Mono>) {
        let state = &mut *self.state.lock();
        if state.sweep != Some(planned) {
            return (Vec::new(), None);
        }
        let overdue = state.owed.iter().filter(|(_, owed)| owed.due() <= now);
        let overdue: Vec<Token> = overdue.map(|(token, _)| *token).collect();
        let overdue = overdue.into_iter().filter_map(|token| state.remove(token)).collect();
        state.owed.shrink_to(2 * state.owed.len());
        // A sweep reads every entry, so a large table is swept less often.
        let pause = SWEEP_INTERVAL + Duration::from_micros(state.owed.len() as u64);
        state.sweep = state.owed.values().map(Owed::due).min().map(|due| due.after(pause));
        state.paused_until = now.after(pause);
        long_step::count(state.owed.len() / 8);
        (overdue, state.sweep)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owed(threshold_s: u64) -> Owed {
        let terms = Terms { threshold: Duration::from_secs(threshold_s), ..Terms::default() };
        let reply = b"inbox"[..].into();
        Owed { requester: Weak::new(), reply, terms, since: Mono(0), measured: None }
    }

    #[test]
    fn a_full_table_forgets_the_oldest_requests_of_the_account_with_the_most() {
        let debts = Debts::new(Rng::from_seed(1));
        let other = Arc::new(Account::new(1, "other", crate::broker::hash::Seed(1), false));
        let of_other = debts.lock().add(Owed { requester: Arc::downgrade(&other), ..owed(120) });
        let add = |at| {
            let reply = Reply::from_slice(&[b'r'; 4096]);
            debts.lock().add(Owed { reply, since: Mono(at), ..owed(120) })
        };
        let replies: Vec<_> = (1..=PENDING_RESPONSES_BYTES as u64 / 4096).map(add).collect();
        assert!(debts.state.lock().bytes <= PENDING_RESPONSES_BYTES);
        assert!(debts.get(&of_other).is_some() && debts.get(&replies[0]).is_none());
        assert!(replies[replies.len() / 2..].iter().all(|reply| debts.get(reply).is_some()));
    }

    #[test]
    fn requests_of_other_accounts_do_not_use_up_an_unsub() {
        let debts = Debts::new(Rng::from_seed(1));
        let account = |id| Arc::new(Account::new(id, "", crate::broker::hash::Seed(1), false));
        let (busy, own) = (account(1), account(2));
        let add = |to, reply: &[u8]| {
            let requester = Arc::downgrade(to);
            debts.lock().add(Owed { requester, reply: reply.into(), ..owed(120) })
        };
        (0..CANCELLED_PER_UNSUB).for_each(|_| _ = add(&busy, b"inbox.a"));
        let reply = add(&own, b"inbox.b");
        assert_eq!(debts.forgive(&own, b"inbox.*").len(), 1);
        assert!(debts.get(&reply).is_none() && debts.all().len() == CANCELLED_PER_UNSUB);
    }

    #[test]
    fn an_earlier_timer_ends_the_one_before_and_keeps_the_pause() {
        let debts = Debts::new(Rng::from_seed(1));
        let add = |threshold_s| {
            let mut pending = debts.lock();
            pending.add(owed(threshold_s));
            pending.unlock().unwrap()
        };
        let (mut slow, fast) = (add(1_000_000), add(0));
        assert_eq!(slow.replaced.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        assert_eq!(debts.sweep(fast.at, fast.at).0.len(), 1);
        assert!(add(0).at >= fast.at.after(SWEEP_INTERVAL));
    }

    #[test]
    fn requests_in_turn_share_one_timer_and_leave_nothing() {
        let debts = Debts::new(Rng::from_seed(1));
        for request in 0..100 {
            let mut pending = debts.lock();
            let reply = pending.add(owed(120));
            assert_eq!(pending.unlock().is_some(), request == 0);
            debts.answered(&reply, false, Mono(0));
        }
        assert!(debts.all().is_empty());
        assert_eq!(debts.state.lock().unindexed.len(), 1);
    }
}
