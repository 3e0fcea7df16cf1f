//! Keeps a consumer from delivering until a client has its answer. Clients take the state in that
//! answer for the state before the first message.

use super::Consumer;
use super::arrivals::find;
use crate::jetstream::account::JsAccount;
use crate::wire::subject;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The consumer has no turn while this exists.
#[derive(Debug)]
pub struct Hold(Arc<Consumer>);

impl Consumer {
    /// Suspends deliveries.
    pub fn hold(self: &Arc<Self>) -> Hold {
        self.holds.fetch_add(1, Ordering::AcqRel);
        Hold(self.clone())
    }

    pub(super) fn is_held(&self) -> bool {
        self.holds.load(Ordering::Acquire) > 0
    }
}

/// Suspends the consumer `<stream>.<consumer>` if it pushes and has not noticed a subscriber yet.
/// Others go on, so that questions about them cannot slow them down.
pub fn hold_for_info(account: &JsAccount, names: &[u8]) -> Option<Hold> {
    let mut tokens = subject::tokens(names);
    let consumer = find(account, tokens.next()?, tokens.next()?)?;
    let state = consumer.state.lock();
    (state.listeners.is_some() && !state.core.is_active()).then(|| consumer.hold())
}

impl Drop for Hold {
    fn drop(&mut self) {
        if self.0.holds.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.fire_timer_now();
        }
    }
}
