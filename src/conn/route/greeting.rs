//! Handles the INFO of a route.
//!
//! The first INFO registers the route. This server then sends its interest, and announces the new
//! server to the rest of the cluster, so that they connect too. Later INFOs announce other servers,
//! or changes of the peer.
//!
//! Gossip about a new server depends on how the two met. In mode [`QUIET`] the receiver connects
//! without passing the news on, since the sender informs everybody. In mode [`LOUD`] the receiver
//! passes it on to all its routes.

use super::telling::Link;
use super::{Route, Target};
use crate::auth::permissions::{Checker, CheckerIds};
use crate::auth::users::{Permissions, SubjectPermission};
use crate::broker::CloseReason;
use crate::broker::endpoint::flag;
use crate::config::cluster::RoutePermissions;
use crate::config::url::Url;
use crate::conn::compression::{self, Mode};
use crate::conn::input::Input;
use crate::conn::peer::keep_alive::KeptAlive;
use crate::conn::route::registry::Added;
use crate::conn::trace;
use crate::wire::server_info::{ServerInfo, Subjects, line};
use std::sync::Arc;

/// The values of `gossip_mode` in INFO.
pub(super) const USUAL: u8 = 0;
pub(super) const QUIET: u8 = 1;
pub(super) const LOUD: u8 = 2;

impl Route {
    /// Handles an INFO.
    pub(super) fn hear(self: &Arc<Self>, json: &[u8]) {
        let info: ServerInfo = match serde_json::from_slice(json) {
            Ok(info) => info,
            Err(e) => {
                self.log_error(&format!("Invalid INFO from a route: {e}"));
                return self.end(CloseReason::ProtocolViolation, false);
            }
        };
        let known = self.ctl().remote.clone();
        if let Some(remote) = &known
            && !info.gateway.is_empty()
        {
            return self.ctx.hear_of_gateway(&info, &remote.server_id);
        }
        match known {
            None => self.greet(info),
            Some(_) if !info.route_acc_add_reqid.is_empty() => self.hear_pin(info),
            Some(remote) if remote.server_id != info.server_id => self.learn_of(&info),
            Some(_) if info.ldm => self.ctx.forget_client_urls(&info),
            Some(remote) => self.follow_remote(&remote, info),
        }
    }

    /// Negotiates compression from the first INFO. Returns true if compression starts, in which
    /// case the servers exchange INFOs again.
    pub(super) async fn agree(&self, json: &[u8], input: &mut Input) -> Result<bool, CloseReason> {
        let Some(routes) = self.ctx.routes.as_ref().filter(|_| self.ctl().compression.is_none())
        else {
            return Ok(false);
        };
        let (own, called) = (routes.info(), !self.is_solicited());
        // A refused or malformed peer gets its error uncompressed.
        let info = serde_json::from_slice::<ServerInfo>(json).ok();
        let info = info.filter(|info| {
            info.server_id != own.server_id && !(called && info.server_name == own.server_name)
        });
        let Some(info) = info else { return Ok(false) };
        let settings = self.ctx.settings.load_full();
        let rtt = self.ctx.hub.env.clock().now().since(self.start);
        let options = &settings.options.cluster.compression;
        let mode = Mode::agree(options, &info.compression, rtt).map_err(|problem| {
            self.send_err_and_log(&problem);
            CloseReason::ProtocolViolation
        })?;
        self.ctl().compression = Some(mode);
        let Mode::On(level) = mode else { return Ok(false) };
        let info = self.introduction(own, 0, USUAL);
        compression::begin(&self.endpoint, level, &info, called, input.take_rest()).await?;
        Ok(true)
    }

    /// Applies compression options that a reload changed.
    pub fn follow_compression(&self) {
        let agreed = self.ctl().compression;
        if let Some(agreed) = agreed {
            let (settings, rtt) = (self.ctx.settings.load_full(), self.keep_alive().rtt);
            let options = &settings.options.cluster.compression;
            let now = Mode::of(&self.endpoint, agreed);
            compression::reload(&self.endpoint, now, options, rtt);
        }
    }

    /// Handles the first INFO.
    fn greet(self: &Arc<Self>, mut info: ServerInfo) {
        let Some(routes) = self.ctx.routes.clone() else { return };
        let own = routes.info();
        let solicited = self.is_solicited();
        if info.server_id == own.server_id {
            self.log_debug("Detected route to self, ignoring");
            // The URL may also name other servers, so connect again, to another address.
            let own_address = self.peer.filter(|_| solicited);
            routes.exclude(own_address);
            return self.end(CloseReason::DuplicateRoute, own_address.is_none());
        }
        if !info.cluster.is_empty() && info.cluster != own.cluster {
            let joined = || self.leave_others(&info.server_id);
            if !self.ctx.joins_cluster(&info.cluster, info.cluster_dynamic, joined) {
                return self.end(CloseReason::ClusterNameConflict, false);
            }
        }
        if !solicited && info.server_name == own.server_name {
            let name = &info.server_name;
            self.log_error(&format!("Remote server has a duplicate name: {name:?}"));
            return self.end(CloseReason::DuplicateServerName, false);
        }
        let (account, gossip) = {
            let mut ctl = self.ctl();
            if !solicited {
                ctl.account.clone_from(&info.route_account);
            }
            let gossip = ctl.target.as_ref().map_or(USUAL, |target| target.gossip);
            (ctl.account.clone(), gossip)
        };
        info.route_account.clone_from(&account);
        if info.ip.is_empty() {
            // Build the peer's gossip URL from its observed address and its announced port.
            let host = self.peer.map(|peer| peer.ip().to_string()).unwrap_or_default();
            let host = if host.contains(':') { format!("[{host}]") } else { host };
            info.ip = format!("nats-route://{host}:{}/", info.port);
        }
        self.endpoint.set_flag(flag::HEADERS, own.headers && info.headers);
        trace::note_proto(&self.endpoint, info.proto);
        self.endpoint.set_flag(flag::PATHS, info.user_paths);
        let info = Arc::new(info);
        self.ctl().remote = Some(info.clone());
        let one = !account.is_empty();
        let prepare = |own: &ServerInfo, index| {
            if solicited {
                self.send(&self.introduction(own.clone(), index, gossip));
            }
            self.endpoint.set_flag(flag::ONE_ACCOUNT, one);
        };
        match routes.add(self, &info, prepare) {
            Added::Yes { first, carries, more, .. } => {
                self.ctl().takes_over = one;
                let id = &info.server_id;
                match one {
                    true => {
                        self.log_debug(&format!(
                            "Registering remote route {id:?} for account {account:?}"
                        ));
                    }
                    false => self.log_debug(&format!("Registering remote route {id:?}")),
                }
                self.tell_everything(carries, &info);
                if first {
                    self.spread(&info, gossip);
                    if account.is_empty() {
                        self.ctx.learn_client_urls(&info);
                        self.ctx.announce_hubs();
                        self.ctx.announce_gateways();
                        self.send(&self.ctx.gateways_for_route());
                    }
                }
                if more {
                    self.ctl().next = self.ctl_target(gossip);
                }
                // Measure the round trip time. The PONG also starts the next pool connection.
                self.send_ping();
            }
            Added::Duplicate => {
                self.log_debug(&format!("Detected duplicate remote route {:?}", info.server_id));
                self.end(CloseReason::DuplicateRoute, false);
            }
            Added::Refused(text) => {
                self.send_err_and_log(&text);
                self.end(CloseReason::ProtocolViolation, true);
            }
            Added::Ending => self.end(CloseReason::ServerShutdown, true),
        }
    }

    fn ctl_target(&self, gossip: u8) -> Option<Target> {
        let target = self.ctl().target.clone()?;
        Some(Target { gossip, ..target })
    }

    /// Sends this server's INFO.
    pub(super) fn introduce(&self, index: usize, gossip: u8) {
        let own = self.ctx.routes.as_ref().map(|routes| routes.info()).unwrap_or_default();
        self.send(&self.introduction(own, index, gossip));
    }

    fn introduction(&self, mut info: ServerInfo, index: usize, gossip: u8) -> Vec<u8> {
        info.route_pool_idx = i64::try_from(index).unwrap_or(0);
        info.gossip_mode = gossip;
        info.nonce = self.ctx.nonce();
        let settings = self.ctx.settings.load();
        let options = &settings.options.cluster.compression;
        let ctl = self.ctl();
        info.route_account.clone_from(&ctl.account);
        if let Some(mode) = ctl.compression {
            info.compression = mode.told(options);
        }
        line("INFO", &info)
    }

    /// Announces this server's current interest, and then every change.
    fn tell_everything(&self, accounts: super::telling::Carries, info: &ServerInfo) {
        let link = Link {
            endpoint: self.endpoint.clone(),
            accounts,
            permissions: self.apply_permissions(),
            omits_unsub_origin: info.omits_unsub_origin(),
            marks_leafs: info.ln,
        };
        if let Some(routes) = &self.ctx.routes {
            routes.audience.add(link.clone());
        }
        self.each_interest(&link, |account, wishes| link.tell(account, wishes));
    }

    /// Applies the configured permissions, and returns them.
    pub(super) fn apply_permissions(&self) -> Option<Arc<Checker>> {
        let permissions = self.permissions();
        self.ctl().permissions.clone_from(&permissions);
        self.endpoint.set_permissions(permissions.clone(), self.ctx.hub.env.clock().now());
        permissions
    }

    /// The route's permissions: local subscribers get only imported subjects, and other servers
    /// only exported ones.
    fn permissions(&self) -> Option<Arc<Checker>> {
        let settings = self.ctx.settings.load();
        let RoutePermissions { import, export } = settings.options.cluster.permissions.clone()?;
        let permissions =
            Permissions { publish: import, subscribe: export, ..Permissions::default() };
        Checker::compile(&Arc::new(permissions), &CheckerIds::default()).ok().map(Arc::new)
    }

    /// Gossips this route's peer to the other servers.
    fn spread(&self, info: &ServerInfo, gossip: u8) {
        let Some(routes) = &self.ctx.routes else { return };
        let target = self.ctl().target.clone();
        let learned = target.as_ref().is_some_and(|target| !target.configured);
        if learned && gossip != LOUD || info.gossip_mode == QUIET {
            return;
        }
        let configured = target.as_ref().is_some_and(|target| target.configured);
        for other in routes.one_each_for(&info.route_account) {
            let (id, is_configured, alone) = {
                let ctl = other.ctl();
                let id = ctl.remote.as_ref().map(|remote| remote.server_id.clone());
                let is_configured = ctl.target.as_ref().is_some_and(|target| target.configured);
                (id, is_configured, ctl.alone)
            };
            let for_account = !info.route_account.is_empty();
            if id.as_ref() == Some(&info.server_id) || for_account && alone {
                continue;
            }
            let gossip_mode = match (target.is_some(), is_configured) {
                (false, true) => LOUD,
                _ if configured => LOUD,
                (false, false) => QUIET,
                (true, _) => USUAL,
            };
            let told = ServerInfo { nonce: String::new(), gossip_mode, ..info.clone() };
            other.send(&line("INFO", &told));
        }
    }

    /// Solicits a route to a gossiped server, unless it is connected or configured.
    fn learn_of(&self, info: &ServerInfo) {
        let Some(routes) = &self.ctx.routes else { return };
        let account = &info.route_account;
        let own = routes.info();
        if info.server_id == own.server_id || routes.knows(&info.server_id, account) {
            return;
        }
        if self.ctx.has_configured(info) {
            return;
        }
        let mut url = match Url::parse(&info.ip) {
            Ok(url) => url,
            Err(e) => return self.log_error(&format!("Error parsing URL from INFO: {e}")),
        };
        if info.auth_required {
            let settings = self.ctx.settings.load();
            let cluster = &settings.options.cluster;
            url.username = Some(cluster.username.clone());
            url.password = Some(cluster.password.clone());
        }
        let target = Target::learned(url, account, info.gossip_mode);
        if self.ctl().alone && account.is_empty() {
            // Servers without pools do not gossip dedicated routes, so solicit those here.
            for account in routes.pinned().iter() {
                self.ctx.solicit(Target { account: account.clone(), ..target.clone() }, true);
            }
        }
        self.ctx.solicit(target, true);
    }

    /// Closes the routes to all servers but one, after this server joined another cluster.
    pub(super) fn leave_others(&self, id: &str) {
        let Some(routes) = &self.ctx.routes else { return };
        for other in routes.registered() {
            let remote = other.ctl().remote.clone();
            if remote.is_some_and(|remote| remote.server_id != id) {
                other.end(CloseReason::ClusterNameConflict, false);
            }
        }
    }
}

/// Converts permissions to their form in INFO.
pub fn told_subjects(subjects: &Option<SubjectPermission>) -> Option<Subjects> {
    let subjects = subjects.as_ref()?;
    Some(Subjects { allow: subjects.allow.clone(), deny: subjects.deny.clone() })
}
