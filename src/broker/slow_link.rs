//! How far a route or gateway may fall behind, and which one has.
//!
//! Only a last resort closes such links for their backlog, and no publisher waits for what the
//! server itself sends. Whoever builds that output must wait.

use super::outbound::Outbound;
use super::{Endpoint, Kind};
use crate::base::limits::{
    LINK_CLOSES, LINK_JAMS, LINK_OVERFLOWS, MAX_PENDING, PEER_PENDING_FACTOR,
};
use arc_swap::ArcSwapOption;
use std::sync::{Arc, Weak};

/// The route or gateway that was last found to be behind.
#[derive(Debug, Default)]
pub struct SlowLink(ArcSwapOption<Weak<Endpoint>>);

impl SlowLink {
    pub(super) fn set(&self, link: &Arc<Endpoint>) {
        // A link with a mere backlog must not hide a congested one.
        if link.is_congested() || !self.get().is_some_and(|known| known.is_congested()) {
            self.0.store(Some(Arc::new(Arc::downgrade(link))));
        }
    }

    /// The link, if it still has more than `max_pending` unwritten.
    #[inline]
    pub fn get(&self) -> Option<Arc<Endpoint>> {
        self.0.load().as_ref()?.upgrade().filter(|link| link.is_backlogged())
    }
}

impl Outbound {
    /// The connection is closed when more bytes than this are unwritten. For routes and gateways,
    /// which all accounts share, that is the last resort.
    pub(super) fn closes_at(&self, kind: Kind) -> usize {
        if kind.is_here() {
            self.max_pending()
        } else if kind.is_shared() {
            let interest = self.hub().interest_size.peak();
            self.congested_at().saturating_mul(LINK_CLOSES).saturating_add(interest)
        } else {
            self.congested_at()
        }
    }

    pub(super) fn congested_at(&self) -> usize {
        let max = self.max_pending();
        max.max(MAX_PENDING).saturating_mul(PEER_PENDING_FACTOR)
    }

    /// See [`Endpoint::is_congested`].
    pub(super) fn is_congested(&self) -> bool {
        self.pending() > self.congested_at()
    }

    /// Whether a quarter as much is unwritten as closes a leaf connection.
    pub(super) fn is_quarter_full(&self) -> bool {
        self.pending() > self.congested_at() / 4
    }

    /// Whether half as much is. The largest message still fits.
    pub(super) fn is_half_full(&self) -> bool {
        self.pending() > self.congested_at() / 2
    }

    /// See [`LINK_OVERFLOWS`].
    pub(super) fn is_overflowing(&self) -> bool {
        self.pending() / LINK_OVERFLOWS > self.congested_at()
    }

    /// See [`LINK_JAMS`].
    pub(super) fn is_jammed(&self) -> bool {
        self.pending() / LINK_JAMS > self.congested_at()
    }

    /// Completes when publishers may go on; see [`Endpoint::is_congested`].
    pub async fn uncongested(&self) {
        self.below(self.congested_at()).await;
    }

    pub(super) fn is_backlogged(&self) -> bool {
        self.pending() > self.max_pending()
    }

    /// Completes when at most `max_pending` bytes are unwritten.
    pub async fn without_backlog(&self) {
        self.below(self.max_pending()).await;
    }
}
