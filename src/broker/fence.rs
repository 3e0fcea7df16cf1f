//! Keeps a service that takes over from another server's from getting a message that the other one has had.
//!
//! A server copies a message to each route with interest, and a cut route can bring its copy many seconds late.
//! So the successor sends a PING on each route, and takes nothing from that route before the PONG. A route keeps its
//! order, so all that was sent before the takeover arrives before it. Upstream's servers answer a PING, too.

use super::{Account, Endpoint};
use crate::base::Mono;
use std::sync::atomic::{AtomicU64, Ordering};

/// Stands for a time that has yet to come.
const CLOSED: u64 = u64::MAX;

/// The time since which no other server has done a service's work. The default admits all messages.
#[derive(Debug, Default)]
pub struct Fence(AtomicU64);

impl Fence {
    /// A fence that admits nothing until it is opened.
    pub fn closed() -> Self {
        Self(AtomicU64::new(CLOSED))
    }

    /// Notes that another server does the work.
    pub fn close(&self) {
        self.0.store(CLOSED, Ordering::Release);
    }

    /// Notes that no other server does the work from `now` on, unless that is known already.
    pub fn open(&self, now: Mono) {
        _ = self.0.compare_exchange(CLOSED, now.0, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Sends the PINGs after whose PONGs the messages of `account` are admitted.
    pub fn ping_routes(&self, account: &Account) {
        account.sublist.routes().iter().for_each(|route| self.ping(route));
    }

    /// Sends that PING on one route, unless it is on its way.
    pub fn ping(&self, route: &Endpoint) {
        let since = self.0.load(Ordering::Acquire);
        if let Some(owner) = route.owner().filter(|_| since != CLOSED) {
            owner.ping_since(Mono(since));
        }
    }

    /// Whether no other server can have had a message that was
    /// [sent after](super::batch::Publisher::sent_after) this time.
    pub fn admits(&self, sent_after: Mono) -> bool {
        sent_after.0 >= self.0.load(Ordering::Acquire)
    }
}
