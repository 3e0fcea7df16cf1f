//! Solicits routes, with retries.

use super::greeting::USUAL;
use super::{Route, Target, opening};
use crate::base::net::Stream;
use crate::base::sorted::Sort as _;
use crate::broker::CloseReason;
use crate::config::options::Options;
use crate::config::url::Url;
use crate::conn::context::{Context, Phase};
use crate::conn::peer::dial::{DIAL, PAUSE, PAUSE_MAX, is_reported};
use crate::wire::server_info::ServerInfo;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// After this many collisions in a row, assume another cause and use the usual pause.
const COLLISIONS_MAX: u8 = 5;

impl Context {
    /// Connects to the configured servers.
    pub fn solicit_routes(self: &Arc<Self>, urls: &[Url]) {
        let Some(routes) = &self.routes else { return };
        self.solicit_configured(urls, "");
        routes.pinned().iter().for_each(|account| self.solicit_configured(urls, account));
    }

    /// Connects the dedicated routes of an account; an empty name stands for the pools.
    pub(super) fn solicit_configured(self: &Arc<Self>, urls: &[Url], account: &str) {
        for url in urls {
            let target = Target::learned(url.clone(), account, USUAL);
            self.solicit(Target { configured: true, ..target }, true);
        }
    }

    /// Applies a reload: closes the routes removed from the configuration and solicits new ones.
    pub fn change_routes(self: &Arc<Self>, before: &[Url], options: &Options) {
        let Some(routes) = &self.routes else { return };
        for route in routes.all() {
            let target = route.ctl().target.clone().filter(|target| target.configured);
            if let Some(target) = target.filter(|target| !options.routes.contains(&target.url)) {
                route.end(CloseReason::RouteRemoved, true);
                self.hub.log.info(format_args!("Removed route {}", target.url.redacted()));
            }
        }
        let new = options.routes.iter().filter(|url| !before.contains(url)).cloned();
        self.solicit_routes(&new.collect::<Vec<_>>());
    }

    /// Connects to a server; `first` if it has not been connected yet.
    pub(super) fn solicit(self: &Arc<Self>, target: Target, first: bool) {
        let ctx = self.clone();
        self.tasks.spawn_abortable(async move {
            if let Some(stream) = ctx.connect(&target, first).await {
                let peer = stream.peer_addr();
                let target = Target { address: peer, ..target };
                let serving = opening::serve(ctx.clone(), stream, peer, Some(target));
                // Not abortable, so that the connection can close cleanly at shutdown.
                ctx.tasks.spawn(serving);
            }
        });
    }

    async fn connect(&self, target: &Target, first: bool) -> Option<Stream> {
        let clock = self.hub.env.clock();
        let mut pause = PAUSE;
        let mut attempts = 0;
        while self.phase() == Phase::Running && self.wants(target) {
            let problem = match self.dial_route(target).await {
                Ok(stream) => return stream,
                Err(problem) => problem,
            };
            attempts += 1;
            let settings = self.settings.load_full();
            let options = &settings.options;
            let line = format!("Error trying to connect to route (attempt {attempts}): {problem}");
            match is_reported(options, first, attempts) {
                true => self.hub.log.error(format_args!("{line}")),
                false => self.hub.log.debug(format_args!("{line}")),
            }
            if !target.configured && attempts > options.cluster.connect_retries {
                return None;
            }
            // A reload that turns the backoff off also ends the long pauses.
            let wait = if options.cluster.connect_backoff { pause } else { PAUSE };
            clock.sleep(wait).await;
            pause = (wait * 2).min(PAUSE_MAX);
        }
        None
    }

    /// Dials the target; `None` if all of its addresses are this server's own.
    async fn dial_route(&self, target: &Target) -> Result<Option<Stream>, String> {
        let mut addresses = self.resolve(&target.url).await?;
        addresses.retain(|at| !self.routes.as_ref().is_some_and(|routes| routes.is_excluded(at)));
        // A name may stand for all servers. Dialing this one first would delay joining the others.
        if target.url.host_and_port().is_some_and(|(host, _)| host.parse::<IpAddr>().is_err()) {
            addresses.retain(|at| !self.accepts_routes_at(at));
        }
        if addresses.is_empty() {
            return Ok(None);
        }
        addresses.order_by_key(|address| Some(*address) != target.address);
        self.dial_any(&addresses, DIAL).await.map(Some)
    }

    fn accepts_routes_at(&self, address: &SocketAddr) -> bool {
        let cluster = &self.settings.load().options.cluster;
        cluster.port == i64::from(address.port())
            && cluster.host.parse::<IpAddr>().is_ok_and(|own| match own.is_unspecified() {
                true => self.hub.env.addresses().contains(&address.ip()),
                false => own == address.ip(),
            })
    }

    /// Whether `target` is still wanted: a reload may have removed its URL or unpinned its account.
    fn wants(&self, target: &Target) -> bool {
        let options = &self.settings.load().options;
        let is_there = || options.routes.contains(&target.url);
        let pinned = |routes: &super::Routes| routes.pinned().contains(&target.account);
        (!target.configured || is_there())
            && (target.account.is_empty() || self.routes.as_deref().is_some_and(pinned))
    }

    /// Whether the configuration names the server that this INFO is from.
    pub(super) fn has_configured(&self, info: &ServerInfo) -> bool {
        let options = &self.settings.load().options;
        let learned = Url::parse(&info.ip).ok();
        let learned = learned.and_then(|url| url.host_and_port()).map(|(host, _)| host);
        options.routes.iter().filter_map(|url| url.host_and_port()).any(|(host, port)| {
            let same = |other: &str| other.eq_ignore_ascii_case(&host);
            i64::from(port) == info.port
                && (same(&info.host) || learned.as_deref().is_some_and(same))
        })
    }
}

impl Route {
    /// Solicits pooled and dedicated routes to a server whose single route ended, since it may be
    /// restarting with a version that supports them.
    pub(super) fn connect_to_newer(&self, server: &ServerInfo) {
        let known = self.ctl().target.clone();
        let learned = || {
            let url = Url::parse(&server.ip).ok()?;
            Some(Target::learned(url, "", USUAL))
        };
        let (Some(target), Some(routes)) = (known.or_else(learned), &self.ctx.routes) else {
            return;
        };
        for account in routes.pinned().iter().cloned().chain([String::new()]) {
            self.ctx.solicit(Target { account, ..target.clone() }, true);
        }
    }

    /// Whether the peer closed this route before accepting it, but kept others. That happens if
    /// both sides solicit the same pool index at once, and leaves some accounts without a route.
    fn collided(&self, reason: CloseReason) -> bool {
        use CloseReason::{ClientClosed, ReadError, WriteError};
        let unanswered = self.keep_alive().rtt.is_zero();
        let remote = self.ctl().remote.clone().zip(self.ctx.routes.as_ref());
        unanswered
            && matches!(reason, ClientClosed | ReadError | WriteError)
            && remote.is_some_and(|(remote, routes)| routes.knows(&remote.server_id, ""))
    }

    /// Schedules the reconnect of a solicited route.
    pub(super) fn connect_again(&self, reason: CloseReason) {
        let ctx = &self.ctx;
        let target = {
            let ctl = self.ctl();
            ctl.target.clone().filter(|_| !ctl.done)
        };
        let Some(mut target) = target.filter(|_| ctx.phase() == Phase::Running) else { return };
        let url = target.url.redacted();
        self.log_debug(&format!("Attempting reconnect for solicited route {url:?}"));
        let clock = ctx.hub.env.clock().clone();
        target.collisions =
            if self.collided(reason) { target.collisions.saturating_add(1) } else { 0 };
        let collided = (1..=COLLISIONS_MAX).contains(&target.collisions);
        // A reload that resizes the pools removes their routes.
        let pause = ctx
            .reconnect_pause(collided || !target.configured || reason == CloseReason::RouteRemoved);
        let next = ctx.clone();
        // After a duplicate, reconnect only when the surviving route is gone or its pool has gaps.
        let is_double = reason == CloseReason::DuplicateRoute;
        let known = self.ctl().remote.as_ref().map(|remote| remote.server_id.clone());
        let known = known.filter(|_| is_double);
        ctx.tasks.spawn_abortable(async move {
            clock.sleep(pause).await;
            let is_there = |id: &String| {
                next.routes.as_ref().is_some_and(|routes| {
                    routes.knows(id, &target.account)
                        && !(target.account.is_empty() && routes.has_gaps(id))
                })
            };
            while known.as_ref().is_some_and(is_there) {
                clock.sleep(PAUSE).await;
            }
            next.solicit(target, false);
        });
    }
}
