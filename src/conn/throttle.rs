//! Rate limits of connections, users and accounts. A reader charges each message before it
//! publishes it, and pauses while one of its buckets is empty.
//!
//! Readers that share a bucket wait in its line, and only the first one has a timer. Each gets the
//! tokens of about one [`SLICE`], and then goes to the end.

use crate::auth::authenticator::Who;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::base::{Clock, Mono};
use crate::broker::bucket::{Bucket, Charge};
use crate::broker::{Account, Endpoint};
use crate::model::Rate;
use crate::wire::ack;
use sha2::{Digest, Sha256};
use smallvec::SmallVec;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

/// A paused reader goes on when its buckets hold the tokens of this time.
const SLICE: Duration = Duration::from_millis(5);
/// A larger message to a consumer is no ack, and is charged.
const FREE_BYTES_MAX: usize = 1024;

/// A bucket, and the readers that wait for it.
#[derive(Debug)]
struct Limit {
    bucket: Bucket,
    /// It is fair. The first reader in line holds it until its turn has ended.
    line: tokio::sync::Mutex<()>,
    /// How many readers are in line.
    waiting: AtomicUsize,
}

impl Limit {
    fn new(rate: Rate) -> Arc<Self> {
        let (line, waiting) = Default::default();
        Arc::new(Self { bucket: Bucket::new(rate), line, waiting })
    }

    /// Whether a reader that is not in line must join it. There is enough for all in a bucket that
    /// is half full, so a line that has formed ends even if readers keep coming.
    fn has_line(&self, now: Mono) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
            && self.bucket.holds_at(self.bucket.rate().burst / 2) > now
    }
}

/// The buckets of users and accounts. They outlast connections until they are full again.
#[derive(Debug)]
pub(super) struct SharedLimits(Mutex<Table>);

/// The SHA-256 of a user's name, which an auth callout may make very long.
type NameDigest = [u8; 32];

#[derive(Debug, Default)]
struct Table {
    /// By the account's id, the user if it is a user's, and the rate. So a changed rate starts with
    /// a full bucket, and an unchanged one keeps its own.
    limits: SortedMap<(u32, Option<NameDigest>, Rate), Arc<Limit>>,
    /// The number of limits at which the unused ones are removed.
    sweep_at: usize,
}

impl Default for SharedLimits {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, Table::default()))
    }
}

/// Who publishes on a connection, and the rates besides the account's.
#[derive(Clone, Copy)]
pub(super) struct Publishing<'a> {
    pub account: &'a Arc<Account>,
    pub who: &'a Who,
    pub of_user: Option<Rate>,
    pub of_connection: Option<Rate>,
}

impl SharedLimits {
    fn get(&self, account: &Account, user: Option<&str>, rate: Rate, now: Mono) -> Arc<Limit> {
        let key = (account.id, user.map(|name| Sha256::digest(name).into()), rate);
        let table = &mut *self.0.lock();
        if table.limits.len() >= table.sweep_at {
            table.limits.retain(|(.., rate), limit| {
                Arc::strong_count(limit) > 1 || limit.bucket.holds_at(rate.burst) > now
            });
            table.sweep_at = 2 * table.limits.len() + 1;
        }
        table.limits.entry(key).or_insert_with(|| Limit::new(rate)).clone()
    }

    /// The throttle of a connection that had `before`; `None` if nothing limits it.
    pub(super) fn throttle(
        &self,
        publishing: Publishing<'_>,
        before: Option<&Throttle>,
        now: Mono,
    ) -> Option<Arc<Throttle>> {
        let Publishing { account, who, of_user, of_connection } = publishing;
        let of_account = account.limits().publish_rate;
        if account.is_system || of_connection.or(of_user).or(of_account).is_none() {
            return None;
        }
        let own = |level: usize, rate: Rate| {
            let kept = before.and_then(|before| before.limits[level].clone());
            kept.filter(|kept| kept.bucket.rate() == rate).unwrap_or_else(|| Limit::new(rate))
        };
        let user = |rate| match who {
            Who::User(name) | Who::Nkey(name) | Who::Jwt(name) => {
                self.get(account, Some(name), rate, now)
            }
            // Nothing tells which other connections belong to a user without a name.
            Who::Anonymous | Who::Token => own(1, rate),
        };
        let limits = [
            of_connection.map(|rate| own(0, rate)),
            of_user.map(user),
            of_account.map(|rate| self.get(account, None, rate, now)),
        ];
        let paused_ns = before.map_or(0, |before| before.paused_ns.load(Ordering::Relaxed));
        Some(Arc::new(Throttle {
            limits,
            account: account.clone(),
            paused_ns: paused_ns.into(),
            paused_at: NOT_PAUSED.into(),
            has_turn: false.into(),
        }))
    }
}

const NOT_PAUSED: u64 = u64::MAX;

/// The rate limits of one connection.
#[derive(Debug)]
pub(crate) struct Throttle {
    /// Those of the connection, its user and its account. Readers join their lines in this order.
    limits: [Option<Arc<Limit>>; 3],
    account: Arc<Account>,
    /// The length of the pauses that have ended.
    paused_ns: AtomicU64,
    /// When the current pause began, as [`Mono`].
    paused_at: AtomicU64,
    /// Whether the reader is the first in all its lines.
    has_turn: AtomicBool,
}

/// What monitoring shows of a connection's rate limits.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct Throttled {
    pub connection: Option<Rate>,
    pub user: Option<Rate>,
    pub account: Option<Rate>,
    /// How long the server has not read from it because of them.
    pub paused: Duration,
}

impl Throttle {
    /// Like [`Throttle::admits`], but acks are free: delaying them would cause redeliveries.
    pub(super) fn admits_to(&self, subject: &[u8], bytes: usize, now: Mono) -> bool {
        bytes <= FREE_BYTES_MAX && self.account.is_for_consumer(subject) || self.admits(bytes, now)
    }

    /// Gives the account back what a message has cost that its user may not publish. Such a user must
    /// not slow the others.
    pub(super) fn refund(&self, subject: &[u8], bytes: usize) {
        // An ack may have been free.
        if let [.., Some(of_account)] = &self.limits
            && !ack::has_prefix(subject)
        {
            of_account.bucket.give_back(Charge::message(bytes));
        }
    }

    /// Charges a message that cannot wait.
    pub(crate) fn overdraw(&self, bytes: usize, now: Mono) {
        let limits = self.limits.iter().flatten();
        limits.for_each(|limit| limit.bucket.overdraw(Charge::message(bytes), now));
    }

    /// Whether one of its buckets is empty.
    pub(crate) fn is_empty(&self, now: Mono) -> bool {
        self.limits.iter().flatten().any(|limit| limit.bucket.is_empty(now))
    }

    /// Charges a message of this size. Returns false, and charges nothing, if the reader must
    /// [`Throttle::pause`] first.
    pub(crate) fn admits(&self, bytes: usize, now: Mono) -> bool {
        let (charge, has_turn) = (Charge::message(bytes), self.has_turn.load(Ordering::Relaxed));
        let limits = self.limits.iter().flatten();
        let refuses = |limit: &Arc<Limit>| {
            !has_turn && limit.has_line(now) || !limit.bucket.take(charge, now)
        };
        let Some(refused) = limits.clone().position(refuses) else { return true };
        limits.take(refused).for_each(|limit| limit.bucket.give_back(charge));
        false
    }

    /// Waits for the reader's turn. Ends early if the connection closes or must be reviewed, or
    /// once `is_outdated` holds after the reader was woken.
    pub(super) async fn pause(
        &self,
        clock: &Clock,
        endpoint: &Endpoint,
        is_outdated: impl Fn() -> bool,
    ) -> Place<'_> {
        let began = clock.now();
        self.paused_at.store(began.0, Ordering::Relaxed);
        let mut place = Place { throttle: self, lines: SmallVec::new() };
        {
            let mut waiting = pin!(place.wait(clock));
            std::future::poll_fn(|cx| {
                let is_wanted = endpoint.wants_reader() || is_outdated();
                if is_wanted { Poll::Ready(()) } else { waiting.as_mut().poll(cx) }
            })
            .await;
        }
        let now = clock.now();
        let paused_ns = now.0.saturating_sub(began.0);
        self.paused_at.store(now.0, Ordering::Relaxed);
        self.paused_ns.fetch_add(paused_ns, Ordering::Relaxed);
        self.account.stats.paused_ns.fetch_add(paused_ns, Ordering::Relaxed);
        place
    }

    /// Whether the reader has a [`Place`].
    pub(super) fn is_paused(&self) -> bool {
        self.paused_at.load(Ordering::Relaxed) != NOT_PAUSED
    }

    pub(super) fn snapshot(&self, now: Mono) -> Box<Throttled> {
        let rate = |limit: &Option<Arc<Limit>>| limit.as_ref().map(|limit| limit.bucket.rate());
        let [connection, user, account] = self.limits.each_ref().map(rate);
        let ended = Duration::from_nanos(self.paused_ns.load(Ordering::Relaxed));
        let paused = ended + now.since(Mono(self.paused_at.load(Ordering::Relaxed)));
        Box::new(Throttled { connection, user, account, paused })
    }
}

/// A reader's place in the lines of its limits. Others wait for it, so the reader must drop it
/// before it awaits anything.
pub(crate) struct Place<'a> {
    throttle: &'a Throttle,
    /// The lines that it has joined; with a guard where it is the first.
    lines: SmallVec<[(&'a Limit, Option<Front<'a>>); 3]>,
}

/// The front of a limit's line.
type Front<'a> = tokio::sync::MutexGuard<'a, ()>;

impl Place<'_> {
    async fn wait(&mut self, clock: &Clock) {
        let throttle = self.throttle;
        for (at, limit) in throttle.limits.iter().flatten().enumerate() {
            limit.waiting.fetch_add(1, Ordering::Relaxed);
            self.lines.push((&**limit, None));
            let first = limit.line.lock().await;
            self.lines[at].1 = Some(first);
            // A bucket that holds nothing is empty.
            let half = (limit.bucket.rate().burst / 2).max(Duration::from_nanos(1));
            let ready = limit.bucket.holds_at(SLICE.min(half));
            if ready > clock.now() {
                clock.sleep_until(ready).await;
            }
        }
        throttle.has_turn.store(true, Ordering::Relaxed);
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.throttle.has_turn.store(false, Ordering::Relaxed);
        self.throttle.paused_at.store(NOT_PAUSED, Ordering::Relaxed);
        for (limit, _) in &self.lines {
            limit.waiting.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
