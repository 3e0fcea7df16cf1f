//! Finds the route or gateway that cannot keep up with what the server itself sends.
//!
//! Only a last resort closes such links for their backlog, and no publisher waits for that output.
//! Whoever builds it must wait.

use super::Endpoint;
use arc_swap::ArcSwapOption;
use std::sync::{Arc, Weak};

/// The route or gateway that last had a backlog when one party's messages were sent to it.
#[derive(Debug, Default)]
pub struct SlowLink(ArcSwapOption<Weak<Endpoint>>);

impl SlowLink {
    pub(super) fn set(&self, link: &Arc<Endpoint>) {
        self.0.store(Some(Arc::new(Arc::downgrade(link))));
    }

    /// The link, if it still has more than `max_pending` unwritten.
    pub fn get(&self) -> Option<Arc<Endpoint>> {
        self.0.load().as_ref()?.upgrade().filter(|link| link.is_backlogged())
    }
}
