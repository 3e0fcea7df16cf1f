//! Gateway discovery by gossip.
//!
//! A server announces each connected cluster to the servers of its own, and all known clusters to
//! each one that connects. All clusters end up connected to each other.

use super::Gateway;
use super::remote::Remote;
use super::solicit::Reason;
use crate::conn::context::Context;
use crate::wire::server_info::{ServerInfo, line};
use std::sync::Arc;

/// The `gateway_cmd` of an INFO that announces a cluster to connect to.
pub(super) const GOSSIP: u8 = 1;
/// All subscriptions of an account follow.
pub(super) const ALL_SUBS_START: u8 = 2;
/// Ends the list of an account's subscriptions.
pub(super) const ALL_SUBS_END: u8 = 3;

impl Context {
    /// Handles gateway gossip that arrived on a route.
    pub(in crate::conn) fn hear_of_gateway(self: &Arc<Self>, info: &ServerInfo, from: &str) {
        let log = &self.hub.log;
        if self.gateways.is_none() {
            let name = &info.gateway;
            return log.error(format_args!(
                "Received information about gateway {name:?} from {from}, but gateway is not configured"
            ));
        }
        match info.gateway_cmd {
            GOSSIP => self.learn_of_cluster(info),
            other => log.error(format_args!("Unknown command {other} from server {from}")),
        }
    }

    /// Connects to a discovered cluster or, if it is already known, adds its URLs.
    pub(super) fn learn_of_cluster(self: &Arc<Self>, info: &ServerInfo) {
        let Some(gateways) = &self.gateways else { return };
        if info.gateway == gateways.name {
            return;
        }
        let remote = Arc::new(Remote::learned(&info.gateway, &info.gateway_urls));
        if remote.hosts().is_empty() {
            return;
        }
        let timeout = self.settings.load().options.gateway.tls_timeout;
        remote.set_tls(gateways.certificates(), timeout);
        match gateways.add_remote(&remote) {
            Some(known) => known.add_urls(&info.gateway_urls),
            None => self.solicit_gateway(remote, Reason::New),
        }
    }

    /// Remembers which clusters this one is connected to, the nearest first.
    pub(super) fn order_clusters(&self) {
        let outbound = self.gateways.iter().flat_map(|gateways| gateways.outbound());
        self.hub
            .other_clusters
            .store(Arc::new(outbound.map(|gateway| gateway.cluster()).collect()));
    }

    /// Announces a remote cluster to the other servers of this cluster.
    pub(super) fn spread_gateway(&self, remote: &Remote) {
        let Some(routes) = &self.routes else { return };
        let told = line("INFO", &self.told_by_route(remote));
        for route in routes.one_each() {
            route.send(&told);
        }
    }

    /// The gateway INFOs for a new server of this cluster.
    pub(in crate::conn) fn gateways_for_route(&self) -> Vec<u8> {
        let outbound = self.gateways.iter().flat_map(|gateways| gateways.outbound());
        let remotes = outbound.filter_map(|gateway| Some(gateway.target.as_ref()?.remote.clone()));
        remotes.flat_map(|remote| line("INFO", &self.told_by_route(&remote))).collect()
    }

    fn told_by_route(&self, remote: &Remote) -> ServerInfo {
        let own = self.info.load();
        // Prefix the id, so that peers do not mistake this for the server's own INFO.
        let server_id = format!("GW{}", own.server_id);
        let server_name = own.server_name.clone();
        ServerInfo { server_id, server_name, ..about(remote) }
    }

    /// Sends this cluster's gateway URLs on inbound connections, if they changed.
    pub(in crate::conn) fn announce_gateways(&self) {
        let Some(gateways) = &self.gateways else { return };
        let servers = self.routes.iter().flat_map(|routes| routes.servers());
        let urls = servers.map(|server| server.gateway_url.clone()).filter(|url| !url.is_empty());
        if gateways.set_urls(urls.collect()) {
            let info = line("INFO", &gateways.info());
            gateways.inbound().iter().for_each(|gateway| gateway.send(&info));
        }
    }
}

impl Gateway {
    /// Announces all known clusters to one that has just connected.
    pub(super) fn tell_clusters(&self) {
        let Some(gateways) = &self.ctx.gateways else { return };
        let name = self.cluster();
        for remote in gateways.remotes().iter().filter(|remote| remote.name != name) {
            let server_id = self.ctx.info.load().server_id.clone();
            self.send(&line("INFO", &ServerInfo { server_id, ..about(remote) }));
        }
    }
}

/// An INFO about a cluster.
fn about(remote: &Remote) -> ServerInfo {
    ServerInfo {
        gateway: remote.name.clone(),
        gateway_urls: remote.hosts(),
        gateway_cmd: GOSSIP,
        ..ServerInfo::default()
    }
}
