//! The route listener and outbound routes.

use super::listeners::{advertised, host_port};
use super::{Server, StartError};
use crate::config::diff::ReloadError;
use crate::config::listener::ListenerKind;
use crate::config::options::Options;
use crate::conn::route::{Audience, Routes};
use crate::conn::trace;
use crate::conn::{compression, route};
use crate::tls::{Certificates, Purpose};
use crate::wire::info::Info;
use crate::wire::server_info::ServerInfo;
use std::net::IpAddr;
use std::sync::Arc;

/// The routes of a server that is about to start, if it is in a cluster.
pub(super) fn routes(options: &Options) -> Option<Arc<Routes>> {
    let cluster = &options.cluster;
    let routes = || {
        Routes::new(
            Arc::new(Audience::default()),
            cluster.pool_size,
            cluster.pinned_accounts.clone(),
        )
    };
    (cluster.port != 0).then(|| Arc::new(routes()))
}

impl Server {
    /// Opens the route listener and connects to the configured routes.
    pub(super) async fn start_routes(&self) -> Result<(), StartError> {
        let Some(routes) = &self.0.ctx.routes else { return Ok(()) };
        let (options, log) = (self.options(), &self.0.log);
        let cluster = &options.cluster;
        let info = self.0.ctx.info.load_full();
        log.info(format_args!("Cluster name is {}", info.cluster));
        if cluster.name.is_empty() {
            log.warn(format_args!("Cluster name was dynamically generated, consider setting one"));
        }
        let tls = cluster
            .tls
            .as_ref()
            .map(|tls| Certificates::load(&self.0.env, tls, Purpose::Peers))
            .transpose()?;
        routes.set_tls(tls);
        self.staple_routes().await?;
        if cluster.tls.as_ref().is_some_and(|tls| tls.insecure) {
            log.warn(format_args!(
                "TLS certificate chain and hostname of solicited routes will not be verified. DO NOT USE IN PRODUCTION!"
            ));
        }
        let (listener, addr) = self.bind(ListenerKind::Route).await?;
        let at = host_port(&cluster.host, addr.port());
        log.info(format_args!("Listening for route connections on {at}"));
        self.0.addresses.lock().cluster = Some(addr);
        routes.introduce(self.route_info(&options, &info, i64::from(addr.port()))?);
        self.accept_on(listener, "Route", route::accept);
        self.0.ctx.solicit_routes(&options.routes);
        Ok(())
    }

    /// Refuses a reload that gives a dedicated route to an account that does not exist.
    pub(super) async fn check_pinned_accounts(
        &self,
        before: &Options,
        options: &Options,
    ) -> Result<(), ReloadError> {
        let (ctx, were) = (&self.0.ctx, &before.cluster.pinned_accounts);
        for name in options.cluster.pinned_accounts.iter().filter(|name| !were.contains(name)) {
            let configured = options.accounts.iter().any(|account| account.name == *name);
            let found = match &ctx.operator {
                _ if configured || ctx.accounts.get(name).is_some() => continue,
                Some(operator) => operator.account(name).await.map_err(|e| e.to_string()),
                None => Err("account missing".to_owned()),
            };
            found.map_err(|why| {
                ReloadError::Invalid(format!(
                    "unable to add account {name:?} to the list of dedicated routes: {why}"
                ))
            })?;
        }
        Ok(())
    }

    /// Applies a changed `cluster` block: ends routes that it no longer names, and makes new ones.
    pub(super) fn follow_cluster(&self, before: &Options, options: &Options) {
        let Some(routes) = &self.0.ctx.routes else { return };
        let tls = options.cluster.tls.as_ref();
        match tls.map(|tls| Certificates::load(&self.0.env, tls, Purpose::Peers)).transpose() {
            Ok(tls) => routes.set_tls(tls),
            Err(e) => self.0.log.error(format_args!("The former TLS of routes stays: {e}")),
        }
        let info = self.0.ctx.info.load_full();
        let port = self.0.addresses.lock().cluster.map_or(0, |addr| i64::from(addr.port()));
        match self.route_info(options, &info, port) {
            Ok(info) => routes.introduce(info),
            Err(e) => self.0.log.error(format_args!("{e}")),
        }
        for route in routes.all() {
            route.check_pinned(tls);
            route.limit_output(ListenerKind::Route);
        }
        self.0.ctx.change_pools(&before.cluster, &options.cluster);
        self.0.ctx.change_routes(&before.routes, options);
        if before.cluster.compression != options.cluster.compression {
            routes.all().iter().for_each(|route| route.follow_compression());
        }
        self.0.ctx.review_routes(before, options);
    }

    /// The INFO for other servers of the cluster.
    fn route_info(
        &self,
        options: &Options,
        client: &Info,
        port: i64,
    ) -> Result<ServerInfo, StartError> {
        let cluster = &options.cluster;
        let (host, port) = advertised(options, ListenerKind::Route, port)?;
        let ip = match cluster.advertise.is_empty() {
            true => String::new(),
            false => format!("nats-route://{}/", host_port(&host, port)),
        };
        let permissions = cluster.permissions.clone().unwrap_or_default();
        let (connect_urls, ws_connect_urls) = match cluster.no_advertise {
            true => (Vec::new(), Vec::new()),
            false => {
                let websocket = self.0.ctx.websocket.get();
                (
                    self.client_urls(client),
                    websocket.map(|w| w.connect_urls.clone()).unwrap_or_default(),
                )
            }
        };
        Ok(ServerInfo {
            server_id: client.server_id.clone(),
            server_name: client.server_name.clone(),
            version: client.version.clone(),
            proto: trace::PROTO,
            go: client.go.clone(),
            host,
            port,
            headers: client.headers,
            auth_required: !cluster.username.is_empty() || options.auth_hooks.routes.is_some(),
            tls_required: cluster.tls.is_some(),
            tls_verify: cluster.tls.is_some(),
            max_payload: client.max_payload,
            jetstream: client.jetstream,
            ip,
            cluster: client.cluster.clone(),
            cluster_dynamic: cluster.name.is_empty() && client.cluster == client.server_id,
            domain: client.domain.clone(),
            connect_urls,
            ws_connect_urls,
            leafnode_urls: self.0.ctx.leafs.as_ref().and_then(|leafs| Some(vec![leafs.own_url()?])),
            compression: compression::told(&cluster.compression),
            import: route::told_subjects(&permissions.import),
            export: route::told_subjects(&permissions.export),
            gateway_url: match &self.0.ctx.gateways {
                Some(gateways) => gateways.info().gateway_url,
                None => String::new(),
            },
            lnoc: true,
            lnocu: true,
            ln: true,
            user_paths: true,
            route_pool_size: cluster.pool_size.max(0),
            ..ServerInfo::default()
        })
    }

    /// Where clients reach this server: at the announced address, or at each of the machine's.
    fn client_urls(&self, client: &Info) -> Vec<String> {
        let any = client.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
        if !any {
            return vec![host_port(&client.host, client.port)];
        }
        let mut urls: Vec<_> = self
            .global_addresses()
            .into_iter()
            .map(|ip| host_port(&ip.to_string(), client.port))
            .collect();
        if urls.is_empty() {
            urls.push(host_port(&client.host, client.port));
        }
        urls
    }
}
