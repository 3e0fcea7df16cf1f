//! Cluster-wide state: the cluster name and the URLs advertised to clients and leaf nodes.

use crate::auth::users::ConnectionType;
use crate::broker::interest::NO_CLUSTER;
use crate::conn::context::{Context, Phase};
use crate::wire::info::Info;
use crate::wire::server_info::{ServerInfo, line};
use std::sync::Arc;

/// Selects the TCP or the WebSocket client URLs from a server's INFO.
type Urls = fn(&ServerInfo) -> &[String];

impl Context {
    /// Adopts a peer's cluster name if the local name is dynamic and the peer's is configured or
    /// sorts later. `chosen` means that the peer's name is dynamic. Calls `joined` if it was adopted.
    /// Returns whether the names agree now: another route may have brought the same one meanwhile.
    pub(super) fn joins_cluster(&self, name: &str, chosen: bool, joined: impl FnOnce()) -> bool {
        let Some(routes) = self.routes.as_ref().filter(|_| name.as_bytes() != NO_CLUSTER) else {
            return false;
        };
        let (mut agrees, mut joins) = (false, false);
        routes.rename(|own| {
            agrees = own.cluster == name;
            joins = !agrees && own.cluster_dynamic && (!chosen || own.cluster.as_str() < name);
            if joins {
                name.clone_into(&mut own.cluster);
                own.cluster_dynamic = chosen;
            }
        });
        if joins {
            self.hub.log.info(format_args!("Cluster name updated to {name}"));
            self.rename_cluster(name);
            joined();
        }
        agrees || joins
    }

    pub(super) fn rename_cluster(&self, name: &str) {
        self.hub.cluster.store(Arc::new(name.to_owned()));
        self.info.rcu(|info| Info { cluster: name.to_owned(), ..Info::clone(info) });
        self.leafs.iter().for_each(|leafs| leafs.rename_cluster());
    }

    /// Withdraws this server's addresses from the clients of the whole cluster, in lame duck mode.
    pub fn withdraw_client_urls(&self) {
        let Some(routes) = &self.routes else { return };
        let own = ServerInfo { ldm: true, ..routes.info() };
        routes.one_each().iter().for_each(|route| route.send(&line("INFO", &own)));
        self.info.rcu(|info| {
            let mut info = Info::clone(info);
            info.connect_urls.retain(|url| !own.connect_urls.contains(url));
            info.ws_connect_urls.retain(|url| !own.ws_connect_urls.contains(url));
            info
        });
    }

    /// Tells leaf nodes where they can reach the servers of the cluster.
    pub(super) fn announce_hubs(&self) {
        let (Some(routes), Some(leafs)) = (&self.routes, &self.leafs) else { return };
        let Some(own) = leafs.own_url() else { return };
        let servers = routes.servers();
        let others =
            servers.iter().flat_map(|server| server.leafnode_urls.iter().flatten().cloned());
        leafs.announce(own, others.collect());
    }

    /// Announces another server's client URLs to clients.
    pub(super) fn learn_client_urls(&self, server: &ServerInfo) {
        self.change_client_urls(|urls, told| {
            let new = told(server).iter().filter(|url| !urls.contains(url));
            [urls, &new.cloned().collect::<Vec<_>>()].concat()
        });
    }

    /// Withdraws the client URLs of a server that left or entered lame duck mode.
    pub(super) fn forget_client_urls(&self, server: &ServerInfo) {
        let mut others: Vec<_> = self.routes.iter().flat_map(|routes| routes.servers()).collect();
        others.retain(|other| other.server_id != server.server_id);
        self.change_client_urls(|urls, told| {
            let remains = |url: &String| others.iter().any(|other| told(other).contains(url));
            let gone = |url: &String| told(server).contains(url) && !remains(url);
            urls.iter().filter(|url| !gone(url)).cloned().collect()
        });
    }

    /// Updates the other servers' URLs that TCP and WebSocket clients get in INFO.
    fn change_client_urls(&self, change: impl Fn(&[String], Urls) -> Vec<String>) {
        let Some(routes) = &self.routes else { return };
        if self.settings.load().options.cluster.no_advertise {
            return;
        }
        let own = routes.info();
        let changed = |now: &[String], told: Urls| {
            let own = told(&own);
            let others: Vec<_> = now.iter().filter(|url| !own.contains(url)).cloned().collect();
            match change(&others, told) {
                changed if changed == others => now.to_vec(),
                changed if self.phase() == Phase::LameDuck => changed,
                changed => [own, &changed].concat(),
            }
        };
        let before = self.info.rcu(|info| Info {
            connect_urls: changed(&info.connect_urls, |server| &server.connect_urls),
            ws_connect_urls: changed(&info.ws_connect_urls, |server| &server.ws_connect_urls),
            ..Info::clone(info)
        });
        let now = self.info.load();
        let clients = self.registry.all();
        let concerned = clients.iter().filter(|client| match client.connection() {
            ConnectionType::Websocket => before.ws_connect_urls != now.ws_connect_urls,
            _ => before.connect_urls != now.connect_urls,
        });
        concerned.filter(|c| c.takes_async_info()).for_each(|c| c.send_info(|_| {}));
    }
}
