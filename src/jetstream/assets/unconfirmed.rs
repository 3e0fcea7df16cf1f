//! Streams with one replica, after a restart.
//!
//! The server's own meta log may still assign a stream that an operator has taken from it, or that upstream's meta
//! leader has deleted, and no quorum of replicas would keep it from serving. Such streams therefore open once a meta
//! leader has confirmed the table, or after [`CONFIRMATION_TIMEOUT`].

use super::Assets;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedSet;
use std::sync::Arc;
use std::time::Duration;

/// Three heartbeats. A stream with one replica must not wait longer for servers that are down.
pub const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);
/// How much longer it waits while a majority is reachable: enough for two elections.
pub const ELECTION_GRACE: Duration = Duration::from_secs(20);

/// The accounts and names of the streams that wait; `None` once none has to.
#[derive(Debug)]
pub(super) struct Unconfirmed(Mutex<Option<SortedSet<(String, String)>>>);

impl Default for Unconfirmed {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, Some(SortedSet::new())))
    }
}

impl Unconfirmed {
    /// Leaves the opening of a stream to [`Assets::open_unconfirmed`], unless that has run.
    pub fn defer(&self, account: &str, stream: &str) -> bool {
        let place = || (account.to_owned(), stream.to_owned());
        self.0.lock().as_mut().map(|waiting| waiting.insert(place())).is_some()
    }
}

impl Assets {
    /// Opens the streams that have waited. Blocks.
    pub fn open_unconfirmed(self: &Arc<Self>) {
        let Some(waiting) = self.unconfirmed.0.lock().take() else { return };
        for (account_name, name) in waiting {
            let Some(account) = self.account(&account_name) else { continue };
            let _assigned = self.reconciling.lock();
            let table = self.node.table();
            let Some(assigned) = table.get(&account_name, &name) else { continue };
            if !self.node.meta.lock().is_confirmed() {
                self.ctx.hub.log.info(format_args!(
                    "Stream '{account_name} > {name}' starts without a metadata leader"
                ));
            }
            self.reconcile_with_consumers(&account, assigned);
        }
    }
}
