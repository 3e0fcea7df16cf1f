//! What another cluster wants, as far as it says so.
//!
//! A cluster older than 2.9 starts in optimistic mode: it gets all messages and refuses unwanted
//! subjects (`RS-`, `A-`). After many refusals it switches to interest-only mode, which newer
//! clusters always use.
//!
//! While a cluster has not said what it wants of an account, this server subscribes to everything there for
//! it; [`Wants::may_want`] holds the exceptions.

use super::Gateway;
use crate::broker::{Account, Kind, Subscription};
use crate::wire::subject::subset_match;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// After this many refused subjects, a server switches to interest-only mode.
pub const NO_INTEREST_MAX: usize = 1000;

/// The id of the subscriptions to everything.
const GUESS: &[u8] = b"?";

/// How a cluster tells what it wants of an account.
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
    /// As monitoring shows it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Optimistic => "Optimistic",
            Self::Transitioning => "Transitioning",
            Self::InterestOnly => "Interest-Only",
        }
    }
}

/// What a cluster said beside its subscriptions.
#[derive(Debug, Default)]
pub(super) struct Wants {
    /// Whether the cluster uses interest-only mode from the start.
    pub told: bool,
    pub accounts: BTreeMap<String, OfAccount>,
}

/// The same for an account.
#[derive(Debug, Default)]
pub(super) struct OfAccount {
    pub mode: InterestMode,
    /// It wants nothing of the account.
    pub nothing: bool,
    /// Subjects that it does not want.
    pub refused: BTreeSet<Box<[u8]>>,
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
        // This also enters the subscriptions that waited for the account.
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

    /// Changes what is known of an account beside subscriptions.
    pub(super) fn learn(&self, account: &str, change: impl FnOnce(&mut OfAccount)) {
        {
            let mut wants = self.wants.lock();
            change(wants.accounts.entry(account.to_owned()).or_default());
        }
        if let Some(account) = self.ctx.accounts.get(account) {
            account.sublist.invalidate();
        }
    }

    /// Handles the interest in a plain subject (`RS+`), or the lack of it (`RS-`). Returns whether this is
    /// about a subscription.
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
            false => drop(of.refused.insert(subject.into())),
        });
        false
    }
}
