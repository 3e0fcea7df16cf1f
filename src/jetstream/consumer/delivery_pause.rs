//! Keeps a consumer from delivering until a client has its answer. Clients take the state in that
//! answer for the state before the first message.

use super::Consumer;
use super::arrivals::find;
use crate::jetstream::stream::JsAccount;
use crate::wire::subject;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The consumer has no turn while this exists.
#[derive(Debug)]
pub struct DeliveryPause(Arc<Consumer>);

impl Consumer {
    /// Suspends deliveries.
    pub fn pause_deliveries(self: &Arc<Self>) -> DeliveryPause {
        self.delivery_pauses.fetch_add(1, Ordering::AcqRel);
        DeliveryPause(self.clone())
    }

    pub(super) fn is_delivery_paused(&self) -> bool {
        self.delivery_pauses.load(Ordering::Acquire) > 0
    }
}

/// Suspends the consumer `<stream>.<consumer>` if it pushes and has not noticed a subscriber yet.
/// Others go on, so that questions about them cannot slow them down.
pub fn pause_for_info(account: &JsAccount, names: &[u8]) -> Option<DeliveryPause> {
    let mut tokens = subject::tokens(names);
    let consumer = find(account, tokens.next()?, tokens.next()?)?;
    let state = consumer.state.lock();
    (state.listeners.is_some() && !state.core.is_active()).then(|| consumer.pause_deliveries())
}

impl Drop for DeliveryPause {
    fn drop(&mut self) {
        if self.0.delivery_pauses.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.fire_timer_now();
        }
    }
}
