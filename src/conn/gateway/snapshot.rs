//! What monitoring shows of a gateway.

use super::Gateway;
use super::interest::InterestMode;
use crate::base::sorted::SortedMap;
use crate::broker::Subscription;
use crate::conn::peer::{Activity, Link};
use crate::wire::server_info::ServerInfo;
use std::sync::Arc;

/// The state of a gateway at one moment.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct GatewaySnapshot {
    pub gid: u64,
    pub cluster: String,
    pub remote: Arc<ServerInfo>,
    pub is_configured: bool,
    pub activity: Activity,
    pub tls: Option<crate::tls::session::SessionInfo>,
    pub accounts: SortedMap<String, AccountInterest>,
}

/// The receiving cluster's interest in one account.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs)]
pub struct AccountInterest {
    pub mode: InterestMode,
    pub refused: usize,
    pub num_subs: usize,
    pub num_groups: usize,
    /// Empty unless they were asked for.
    pub subs: Vec<Arc<Subscription>>,
}

impl Gateway {
    /// Its numbers; `None` before the peer's INFO.
    pub fn figures(&self) -> Option<Link> {
        self.ctl().info.as_ref()?;
        Some(self.link_to(self.cluster(), String::new(), self.target.is_some()))
    }

    /// The current state; `None` before the peer's INFO.
    pub fn snapshot(&self, with_subs: bool) -> Option<GatewaySnapshot> {
        let remote = self.ctl().info.clone()?;
        let activity = self.activity();
        Some(GatewaySnapshot {
            gid: self.gid(),
            cluster: self.cluster(),
            remote,
            is_configured: self.target.as_ref().is_some_and(|target| !target.remote.implicit),
            activity,
            tls: self.endpoint.out.tls().map(|tls| tls.info()),
            accounts: self.interest(with_subs),
        })
    }

    /// The receiving cluster's interest, by account.
    fn interest(&self, with_subs: bool) -> SortedMap<String, AccountInterest> {
        if self.target.is_none() {
            let told = AccountInterest { mode: InterestMode::InterestOnly, ..Default::default() };
            let accounts = self.ctx.accounts.all();
            return accounts.iter().map(|a| (a.name.clone(), told.clone())).collect();
        }
        let mut accounts: SortedMap<_, _> = {
            let wants = self.wants.lock();
            let of = |of: &super::interest::OfAccount| AccountInterest {
                mode: of.mode,
                refused: of.refused.len(),
                ..Default::default()
            };
            wants.accounts.iter().map(|(name, one)| (name.clone(), of(one))).collect()
        };
        for (name, announced, subs) in self.subs.by_name(with_subs) {
            if announced.subs > 0 {
                let of = accounts.entry(name).or_default();
                (of.num_subs, of.num_groups, of.subs) = (announced.subs, announced.groups, subs);
            }
        }
        accounts
    }
}
