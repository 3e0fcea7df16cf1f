//! Setup and teardown of a gateway connection.

use super::registry::Gateways;
use super::solicit::Reason;
use super::{Gateway, Target};
use crate::base::net::Stream;
use crate::broker::{CloseReason, Endpoint, Kind};
use crate::conn::context::{Context, Phase};
use crate::conn::input::until_closed;
use crate::conn::peer::keep_alive::KeptAlive;
use crate::ocsp::Listener;
use crate::tls::session::TlsSession;
use crate::wire::server_info::line;
use std::net::SocketAddr;
use std::sync::Arc;

/// Serves a connection from another cluster until it ends.
pub async fn accept(ctx: Arc<Context>, stream: Stream, peer: Option<SocketAddr>) {
    serve(ctx, stream, peer, None).await;
}

/// Serves a connection until it ends. `target` is set for an outbound connection.
pub(super) async fn serve(
    ctx: Arc<Context>,
    stream: Stream,
    peer: Option<SocketAddr>,
    target: Option<Target>,
) {
    let Some(gateways) = ctx.gateways.clone() else { return };
    let id = ctx.registry.next_id();
    let endpoint = Arc::new(Endpoint::of_server(id, stream, ctx.hub.clone(), Kind::Gateway));
    let gateway = Gateway::new(ctx, endpoint, peer, target);
    match &gateway.target {
        Some(target) => {
            let name = &target.remote.name;
            gateway.log_info(&format!("Creating outbound gateway connection to {name:?}"));
        }
        None => gateway.log_info("Processing inbound gateway connection"),
    }
    let serving = async {
        if !gateways.open(&gateway) {
            gateway.end(CloseReason::ServerShutdown, true);
        }
        until_closed(&gateway.endpoint, Box::pin(gateway.start_tls(&gateways))).await?;
        gateway.expect_greeting();
        if gateway.target.is_none() {
            gateway.send(&line("INFO", &gateways.info()));
        }
        gateway.read().await
    };
    gateway.serve(serving, |reason| gateway.unregister(&gateways, reason)).await;
}

impl Gateway {
    /// Closes the connection if the peer's CONNECT or INFO does not arrive in time.
    fn expect_greeting(self: &Arc<Self>) {
        let (interval, max) = self.ping_settings();
        let settings = self.ctx.settings.load();
        let limit = match &self.target {
            None => settings.options.gateway.auth_timeout,
            // Wait as long as it takes to detect a stale connection.
            Some(_) => interval * u32::try_from(max + 1).unwrap_or(1),
        };
        let (weak, clock) = (Arc::downgrade(self), self.ctx.hub.env.clock().clone());
        self.ctx.tasks.spawn_abortable(async move {
            clock.sleep(limit).await;
            let Some(gateway) = weak.upgrade() else { return };
            let introduced = {
                let ctl = gateway.ctl();
                ctl.admitted || ctl.info.is_some()
            };
            match &gateway.target {
                _ if introduced => {}
                None => {
                    gateway.send_auth_timeout();
                    gateway.end(CloseReason::AuthenticationTimeout, false);
                }
                Some(_) => {
                    gateway.log_debug("Stale Client Connection - Closing");
                    gateway.end(CloseReason::StaleConnection, false);
                }
            }
        });
    }

    /// Starts TLS, if the clusters use it.
    async fn start_tls(&self, gateways: &Gateways) -> Result<(), CloseReason> {
        let settings = self.ctx.settings.load_full();
        let options = &settings.options.gateway;
        let loaded = match &self.target {
            None => gateways.tls().map(|tls| (tls, options.tls_timeout)),
            Some(target) => target.remote.tls(),
        };
        let Some((tls, timeout)) = loaded else { return Ok(()) };
        self.log_tls_start(self.target.is_some());
        let dialed = self.target.as_ref().map(|Target { remote, url }| {
            (url, self.ctx.certified.name(url, remote.certified(url)))
        });
        let session = match &dialed {
            None => TlsSession::accept(tls.accepts.clone(), &[]),
            Some((_, name)) => TlsSession::connect_peer(&tls, name),
        };
        let (session, loaded) = (session.map_err(|e| self.tls_failed(e))?, gateways.tls());
        let own = options.tls.as_ref().zip(loaded.as_ref());
        let own = own.map(|(block, tls)| Listener { kind: "Gateway", block, loaded: &tls.accepts });
        self.secure(session, timeout, own, &tls.accepts).await.map_err(|problem| {
            if let Some((url, name)) = &dialed {
                self.ctx.certified.failed(url, name, &problem);
            }
            self.tls_failed(problem)
        })
    }

    /// Removes the closed connection from all tables.
    fn unregister(self: &Arc<Self>, gateways: &Gateways, reason: CloseReason) {
        let info = self.ctl().info.clone();
        let name = info.map(|info| format!(" - Remote: {}", info.server_name)).unwrap_or_default();
        self.log_info(&format!("Gateway connection closed: {}{name}", reason.as_str()));
        gateways.audience.remove(self);
        gateways.remove(self);
        self.ctx.order_clusters();
        if self.ctx.phase() != Phase::ShuttingDown {
            self.subs.end();
        }
        self.connect_again();
    }

    /// Schedules the reconnect of an outbound connection.
    fn connect_again(&self) {
        let Some(target) = &self.target else { return };
        if self.ctx.phase() == Phase::ShuttingDown || self.ctl().done {
            return;
        }
        let remote = target.remote.clone();
        self.log_debug(&format!("Attempting reconnect for gateway {:?}", remote.name));
        let clock = self.ctx.hub.env.clock().clone();
        let silent = self.peer.filter(|_| self.ctl().is_silent);
        let pause = self.ctx.reconnect_pause(remote.implicit || silent.is_some());
        let ctx = self.ctx.clone();
        self.ctx.tasks.spawn_abortable(async move {
            clock.sleep(pause).await;
            ctx.solicit_gateway(remote, Reason::Lost { silent });
        });
    }
}
