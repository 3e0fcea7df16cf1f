//! What monitoring shows of a route.

use super::Route;
use crate::broker::Subscription;
use crate::conn::compression::Mode;
use crate::conn::peer::{Activity, Link};
use crate::wire::server_info::ServerInfo;
use std::sync::Arc;

/// The state of a route at one moment.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct RouteSnapshot {
    pub rid: u64,
    pub remote: Arc<ServerInfo>,
    pub did_solicit: bool,
    pub is_configured: bool,
    pub activity: Activity,
    pub account: String,
    pub compression: Mode,
    pub num_subs: usize,
    /// Empty unless they were asked for, since there may be millions.
    pub subs: Vec<(Arc<crate::broker::Account>, Arc<Subscription>)>,
}

impl Route {
    /// Its numbers; `None` before the peer's INFO.
    pub fn figures(&self) -> Option<Link> {
        let ctl = self.ctl();
        let (name, account) = (ctl.remote.as_ref()?.server_name.clone(), ctl.account.clone());
        let is_outbound = ctl.target.is_some();
        drop(ctl);
        Some(self.link_to(name, account, is_outbound))
    }

    /// The current state; `None` before the peer's INFO.
    pub fn snapshot(&self, with_subs: bool) -> Option<RouteSnapshot> {
        let (num_subs, subs) = self.subs.listed(with_subs);
        let activity = self.activity();
        let ctl = self.ctl();
        Some(RouteSnapshot {
            rid: self.rid(),
            remote: ctl.remote.clone()?,
            did_solicit: ctl.target.is_some(),
            is_configured: ctl.target.as_ref().is_some_and(|target| target.configured),
            activity,
            account: ctl.account.clone(),
            compression: Mode::of(&self.endpoint, ctl.compression.unwrap_or_default()),
            num_subs,
            subs,
        })
    }
}
