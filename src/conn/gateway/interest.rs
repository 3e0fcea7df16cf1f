//! Tracks a remote cluster's interest modes.
//!
//! A cluster older than 2.9 starts in optimistic mode: it gets all messages and refuses unwanted
//! subjects (`RS-`, `A-`). After many refusals it switches to interest-only mode, which newer
//! clusters always use.
//!
//! In optimistic mode, this server subscribes to `>` in each account on the cluster's behalf, and
//! [`Wants::may_want`] filters out the refused subjects.

use super::Gateway;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::broker::{Account, Kind, Subscription};
use crate::wire::subject::subset_match;
use std::sync::Arc;

/// After this many refused subjects, a server switches to interest-only mode.
pub const NO_INTEREST_MAX: usize = 1000;

/// The sid of the `>` subscriptions of optimistic mode.
const GUESS: &[u8] = b"?";

/// A remote cluster's interest mode for an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InterestMode {
    /// The cluster gets every subject that it has not refused.
    #[default]
    Optimistic,
    /// The cluster is sending its subscriptions.
    Transitioning,
    /// The cluster gets only the subjects that it subscribed to.
    InterestOnly,
}

impl InterestMode {
    /// The name that monitoring shows.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Optimistic => "Optimistic",
            Self::Transitioning => "Transitioning",
            Self::InterestOnly => "Interest-Only",
        }
    }
}

/// A remote cluster's interest modes and refusals.
#[derive(Debug, Default)]
pub(super) struct Wants {
    /// Whether the cluster uses interest-only mode from the start.
    pub told: bool,
    pub accounts: SortedMap<String, OfAccount>,
}

/// The interest mode and refusals for one account.
#[derive(Debug, Default)]
pub(super) struct OfAccount {
    pub mode: InterestMode,
    /// The cluster refused the whole account (`A-`).
    pub nothing: bool,
    /// Subjects that the cluster refused (`RS-`).
    pub refused: SortedSet<Box<[u8]>>,
}

impl Wants {
    pub(super) fn may_want(&self, account: &str, subject: &[u8]) -> bool {
        match self.accounts.get(account) {
            None => !self.told,
            Some(of) => {
                !self.told
                    && !of.nothing
                    && of.mode != InterestMode::InterestOnly
                    && !of.refused.contains(subject)
            }
        }
    }
}

impl Gateway {
    /// Adds the other cluster's subscriptions to an account: one for replies, and one for
    /// everything in optimistic mode.
    pub(super) fn enter(&self, account: &Arc<Account>) {
        let Some(target) = &self.target else { return };
        let path = crate::broker::return_path::ReturnPath::new(&target.remote.name, "");
        let answers = [path.cluster(), b">"].concat();
        // This also inserts the subscriptions that arrived before the account was loaded.
        self.subscribe_now(account, &answers, b"");
        if !self.wants.lock().told {
            self.subscribe_now(account, b">", GUESS);
        }
    }

    fn subscribe_now(&self, account: &Arc<Account>, subject: &[u8], sid: &[u8]) {
        let sub = Subscription::new(Arc::downgrade(&self.endpoint), subject, b"", sid);
        if let Ok(changes) = self.subs.add(account, sub.of_server(Kind::Gateway, 1)) {
            account.sublist.apply(&mut changes.into_vec());
        }
    }

    /// Updates an account's mode or refusals and invalidates its cached matches.
    pub(super) fn learn(&self, account: &str, change: impl FnOnce(&mut OfAccount)) {
        {
            let mut wants = self.wants.lock();
            change(wants.accounts.entry(account.to_owned()).or_default());
        }
        if let Some(account) = self.ctx.accounts.get(account) {
            account.sublist.invalidate();
        }
    }

    /// In optimistic mode, applies a non-queue `RS+` or `RS-` to the refused subjects. Otherwise
    /// returns true, and the caller must treat it as a subscription change.
    pub(super) fn refuses(&self, account: &str, subject: &[u8], wanted: bool) -> bool {
        let mode = {
            let wants = self.wants.lock();
            let known = wants.accounts.get(account).map(|of| of.mode);
            known.unwrap_or(if wants.told {
                InterestMode::InterestOnly
            } else {
                InterestMode::Optimistic
            })
        };
        if mode != InterestMode::Optimistic {
            return true;
        }
        self.learn(account, |of| match wanted {
            true => of.refused.retain(|refused| !subset_match(refused, subject)),
            false => {
                // A server that refuses single subjects has the account, and sends no `A+` for it.
                of.nothing = false;
                of.refused.insert(subject.into());
            }
        });
        false
    }

    /// Applies `A+` or `A-`. An account stays wanted while the cluster has a queue group in it.
    pub(super) fn learn_of_account(&self, account: &[u8], wanted: bool) {
        let nothing = !wanted && !self.subs.has_group(account);
        self.learn(&String::from_utf8_lossy(account), |of| {
            of.nothing = nothing;
            of.refused.clear();
        });
    }

    /// Ends the refusal of an account: a server that tells of a queue group sends no `A+`.
    pub(super) fn learn_of_group(&self, account: &str) {
        let is_refused = self.wants.lock().accounts.get(account).is_some_and(|of| of.nothing);
        if is_refused {
            self.learn(account, |of| of.nothing = false);
        }
    }
}
