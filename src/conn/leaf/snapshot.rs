//! What monitoring shows of a leaf connection.

use super::Leaf;
use crate::broker::Subscription;
use crate::conn::compression::Mode;
use crate::conn::peer::{Activity, Link};
use std::sync::Arc;

/// The state of a leaf connection at one moment.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct LeafSnapshot {
    pub id: u64,
    pub name: String,
    /// Whether this server is the leaf node.
    pub is_spoke: bool,
    pub is_isolated: bool,
    pub account: String,
    pub compression: Mode,
    /// The key of the trusted proxy that the leaf node came through.
    pub proxy_key: Option<String>,
    pub activity: Activity,
    pub num_subs: usize,
    /// Empty unless they were asked for, since there may be millions.
    pub subs: Vec<Arc<Subscription>>,
}

impl Leaf {
    /// Its numbers; `None` during the handshake.
    pub fn figures(&self) -> Option<Link> {
        let ctl = self.ctl();
        ctl.interest.as_ref()?;
        let (name, account) = (ctl.name.clone(), ctl.account.name.clone());
        drop(ctl);
        Some(self.link_to(name, account, !self.is_hub()))
    }

    /// The current state; `None` during the handshake.
    pub fn snapshot(&self, with_subs: bool) -> Option<LeafSnapshot> {
        let (num_subs, subs) = self.subs.listed(with_subs);
        let subs = subs.into_iter().map(|(_, sub)| sub).collect();
        let activity = self.activity();
        let ctl = self.ctl();
        ctl.interest.as_ref()?;
        Some(LeafSnapshot {
            id: self.lid(),
            name: ctl.name.clone(),
            is_spoke: !self.is_hub(),
            is_isolated: ctl.isolated,
            account: ctl.account.name.clone(),
            compression: Mode::of(&self.endpoint, ctl.compression.unwrap_or_default()),
            proxy_key: ctl.login.proxy_key.clone(),
            activity,
            num_subs,
            subs,
        })
    }
}
