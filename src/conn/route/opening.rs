//! Opens a route: everything between accepting or connecting and the protocol.

use super::{Route, Routes, Target, greeting};
use crate::base::net::Stream;
use crate::broker::{CloseReason, Endpoint, Kind};
use crate::config::options::Options;
use crate::config::url::Url;
use crate::conn::context::{Context, Phase};
use crate::conn::input::until_closed;
use crate::ocsp::Listener;
use crate::tls::session::TlsSession;
use crate::wire::server_info::{ServerConnect, line};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Serves a connection from another server until it ends.
pub async fn accept(ctx: Arc<Context>, stream: Stream, peer: Option<SocketAddr>) {
    serve(ctx, stream, peer, None).await;
}

/// Serves a route until it ends. `target` is set for a solicited one.
pub(super) async fn serve(
    ctx: Arc<Context>,
    stream: Stream,
    peer: Option<SocketAddr>,
    target: Option<Target>,
) {
    let Some(routes) = ctx.routes.clone() else { return };
    let id = ctx.registry.next_id();
    let endpoint = Arc::new(Endpoint::of_server(id, stream, ctx.hub.clone(), Kind::Route));
    let route = Route::new(ctx, endpoint, peer, target);
    let serving = async {
        if !routes.open(&route) {
            route.end(CloseReason::ServerShutdown, true);
        }
        until_closed(&route.endpoint, Box::pin(route.start_tls(&routes))).await?;
        route.open();
        route.read().await
    };
    route.serve(serving, |reason| route.unregister(&routes, reason)).await;
}

impl Route {
    /// Starts the handshake: sends INFO on an accepted route, CONNECT on a solicited one. The
    /// latter sends its INFO after the peer's.
    fn open(self: &Arc<Self>) {
        let settings = self.ctx.settings.load_full();
        let cluster = &settings.options.cluster;
        let target = self.ctl().target.clone();
        let must_authenticate = target.is_none() && self.requires_login();
        self.keep_alive(must_authenticate.then_some(cluster.auth_timeout));
        match target {
            None => self.introduce(0, greeting::USUAL),
            Some(target) => {
                let own = self.ctx.routes.as_ref().map(|routes| routes.info()).unwrap_or_default();
                let connect = ServerConnect {
                    echo: true,
                    user: target.url.username.unwrap_or_default(),
                    pass: target.url.password.map(|pass| pass.to_string()).unwrap_or_default(),
                    tls_required: cluster.tls.is_some(),
                    headers: !settings.options.no_header_support,
                    name: own.server_id,
                    cluster: own.cluster,
                    cluster_dynamic: own.cluster_dynamic,
                    lnoc: true,
                    lnocu: true,
                    ln: true,
                    ..ServerConnect::default()
                };
                self.send(&line("CONNECT", &connect));
                self.log_debug("Route connect msg sent");
            }
        }
        self.log_info("Route connection created");
    }

    /// Starts TLS, if the cluster uses it.
    async fn start_tls(&self, routes: &Routes) -> Result<(), CloseReason> {
        let Some(tls) = routes.tls() else { return Ok(()) };
        let settings = self.ctx.settings.load_full();
        let cluster = &settings.options.cluster;
        let target = self.ctl().target.clone();
        self.log_tls_start(target.is_some());
        let dialed = target.as_ref().map(|target| {
            let usual = certified(routes, target, &settings.options);
            (&target.url, self.ctx.certified.name(&target.url, usual))
        });
        let session = match &dialed {
            Some((_, name)) => TlsSession::connect_peer(&tls, name),
            None => TlsSession::accept(tls.accepts.clone(), &[]),
        };
        let session = session.map_err(|e| self.tls_failed(e))?;
        let own = cluster.tls.as_ref().map(|block| Listener {
            kind: "Router",
            block,
            loaded: &tls.accepts,
        });
        self.secure(session, cluster.tls_timeout, own, &tls.accepts).await.map_err(|problem| {
            if let Some((url, name)) = &dialed {
                self.ctx.certified.failed(url, name, &problem);
            }
            // The remembered host name may no longer match the certificates.
            if problem.contains("certificate") {
                routes.set_certified(None);
            }
            self.tls_failed(problem)
        })
    }

    /// Removes the closed connection from all tables, and connects again if that is due.
    fn unregister(self: &Arc<Self>, routes: &Routes, reason: CloseReason) {
        let remote = self.ctl().remote.clone();
        let name = remote.as_ref().map(|remote| format!(" - Remote: {}", remote.server_name));
        let name = name.unwrap_or_default();
        self.log_info(&format!("Router connection closed: {}{name}", reason.as_str()));
        routes.audience.remove(&self.endpoint);
        let left = routes.remove(self);
        if self.ctx.phase() == Phase::ShuttingDown {
            return;
        }
        self.subs.end();
        if let Some((streams, remote)) = self.ctx.hub.clustered().zip(remote) {
            streams.route_closed(&remote.server_name);
        }
        if let Some(server) = &left {
            self.ctx.forget_client_urls(server);
            self.ctx.announce_hubs();
            self.ctx.announce_gateways();
        }
        match left {
            Some(server) if routes.has_pools() && self.ctl().alone => {
                self.connect_to_newer(&server)
            }
            _ => self.connect_again(reason),
        }
    }
}

/// The name to verify the peer's certificate against. Gossip spreads IP addresses; for those, this
/// is the first host name among the configured routes, or the one remembered from before a reload.
fn certified(routes: &Routes, target: &Target, options: &Options) -> String {
    let name = |url: &Url| {
        let host = url.host.rsplit_once(':').map_or(url.host.as_str(), |(host, _)| host);
        host.trim_matches(['[', ']']).to_owned()
    };
    let is_name = |host: &String| host.parse::<IpAddr>().is_err();
    if let Some(configured) = options.routes.iter().map(name).find(is_name) {
        routes.set_certified(Some(configured));
    }
    let own = name(&target.url);
    if is_name(&own) { own } else { routes.certified().unwrap_or(own) }
}
