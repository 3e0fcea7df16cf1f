//! Announces this cluster's interest to other clusters.

use super::Gateway;
use super::gossip::{ALL_SUBS_END, ALL_SUBS_START};
use crate::broker::interest::{Announcer, Wish};
use crate::broker::{Account, Endpoint, Kind};
use crate::wire::server_info::{ServerInfo, line};
use arc_swap::ArcSwap;
use data_encoding::BASE64;
use std::sync::Arc;

/// The gateway connections to notify of new accounts and interest changes.
#[derive(Debug)]
pub(super) struct Audience {
    /// The name of this cluster.
    name: String,
    /// Inbound connections, which get this cluster's interest.
    inbound: Links,
    /// Outbound connections, which subscribe in each new account.
    outbound: Links,
}

type Links = ArcSwap<Vec<Arc<Gateway>>>;

impl Audience {
    pub(super) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), inbound: Links::default(), outbound: Links::default() }
    }

    /// Registers a connection for updates and introduces all existing accounts to it.
    pub(super) fn add(&self, gateway: &Arc<Gateway>) {
        let links = if gateway.target.is_some() { &self.outbound } else { &self.inbound };
        links.rcu(|links| [&links[..], std::slice::from_ref(gateway)].concat());
        for account in gateway.ctx.accounts.all() {
            self.introduce_to(gateway, &account);
        }
    }

    pub(super) fn remove(&self, gateway: &Arc<Gateway>) {
        for links in [&self.inbound, &self.outbound] {
            let others = |link: &&Arc<Gateway>| !Arc::ptr_eq(link, gateway);
            links.rcu(|links| links.iter().filter(others).cloned().collect::<Vec<_>>());
        }
    }

    fn introduce_to(&self, gateway: &Gateway, account: &Arc<Account>) {
        if gateway.target.is_some() {
            return gateway.enter(account);
        }
        let interests = account.sublist.interests();
        let interest = interests.iter().find(|interest| interest.is_for(Kind::Gateway));
        let Some(interest) = interest else { return };
        interest.all(|wishes| {
            let mut out = self.command(ALL_SUBS_START, &account.name);
            wishes
                .iter()
                .for_each(|wish| wish.write_to(&mut out, &gateway.endpoint, &account.name));
            out.extend_from_slice(&self.command(ALL_SUBS_END, &account.name));
            gateway.send(&out);
        });
        let name = &account.name;
        let other = gateway.cluster();
        let mode = "Interest-Only";
        gateway.log_debug(&format!("Gateway {other:?}: switching account {name:?} to {mode} mode"));
        gateway.log_debug(&format!(
            "Gateway {other:?}: switching account {name:?} to {mode} mode complete"
        ));
    }

    fn command(&self, command: u8, account: &str) -> Vec<u8> {
        let info = ServerInfo {
            gateway: self.name.clone(),
            gateway_cmd: command,
            gateway_cmd_payload: BASE64.encode(account.as_bytes()),
            ..ServerInfo::default()
        };
        line("INFO", &info)
    }
}

impl Announcer for Audience {
    fn tell(&self, account: &str, wishes: &[Wish<'_>]) {
        let links = self.inbound.load();
        // All gateways get the same lines.
        let Some(first) = links.first() else { return };
        let mut out = Vec::new();
        wishes.iter().for_each(|wish| wish.write_to(&mut out, &first.endpoint, account));
        links.iter().for_each(|link| link.send(&out));
    }

    fn introduce(&self, account: &Arc<Account>) {
        for links in [&self.inbound, &self.outbound] {
            links.load().iter().for_each(|link| self.introduce_to(link, account));
        }
    }

    fn gateway_to(&self, cluster: &str) -> Option<Arc<Endpoint>> {
        let links = self.outbound.load();
        links.iter().find(|link| link.cluster() == cluster).map(|link| link.endpoint.clone())
    }
}
