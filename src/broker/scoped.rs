//! Subscriptions that a part of the server holds for a while.

use super::{Account, Endpoint, Subscription};
use std::sync::Arc;

/// An internal subscription that is removed on drop.
#[derive(Debug)]
pub(crate) struct ScopedSubscription {
    account: Arc<Account>,
    sub: Arc<Subscription>,
}

impl ScopedSubscription {
    pub(crate) fn new(account: &Arc<Account>, endpoint: &Arc<Endpoint>, subject: &str) -> Self {
        let sub = Subscription::new(Arc::downgrade(endpoint), subject.as_bytes(), b"", b"1");
        let sub = Arc::new(sub);
        // Cannot fail: stream names and ids are valid subject tokens.
        let _ = account.sublist.insert(sub.clone());
        Self { account: account.clone(), sub }
    }
}

impl Drop for ScopedSubscription {
    fn drop(&mut self) {
        self.account.sublist.remove(&self.sub);
        self.sub.close();
    }
}
