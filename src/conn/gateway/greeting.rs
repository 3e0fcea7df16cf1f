//! Handles the INFO of another cluster's server.

use super::gossip::{ALL_SUBS_END, ALL_SUBS_START, GOSSIP};
use super::interest::InterestMode;
use super::{Gateway, Target};
use crate::broker::CloseReason;
use crate::broker::endpoint::flag;
use crate::conn::peer::keep_alive::{KeptAlive, watch};
use crate::conn::trace;
use crate::wire::server_info::{ServerConnect, ServerInfo, line};
use data_encoding::BASE64;
use std::sync::Arc;

impl Gateway {
    /// Handles an INFO.
    pub(super) fn hear(self: &Arc<Self>, json: &[u8]) {
        let info: ServerInfo = match serde_json::from_slice(json) {
            Ok(info) => info,
            Err(e) => {
                self.log_error(&format!("Invalid INFO from a gateway: {e}"));
                return self.end(CloseReason::ProtocolViolation, false);
            }
        };
        let first = self.ctl().info.is_none();
        match &self.target {
            Some(target) => self.hear_target(target, info, first),
            None if first => self.welcome(info),
            None => {}
        }
    }

    /// Handles an INFO on an outbound connection.
    fn hear_target(self: &Arc<Self>, target: &Target, info: ServerInfo, first: bool) {
        let Some(gateways) = self.ctx.gateways.clone() else { return };
        let wanted = &target.remote.name;
        if info.gateway.is_empty() {
            self.send_err_and_log(&format!(
                "Attempt to connect to gateway {wanted:?} using wrong port"
            ));
            return self.end(CloseReason::WrongPort, false);
        }
        if info.gateway != *wanted {
            if !first && info.gateway_cmd == GOSSIP {
                let rejects = self.ctx.settings.load().options.gateway.reject_unknown;
                if !rejects || gateways.remote(&info.gateway).is_some() {
                    self.ctx.learn_of_cluster(&info);
                }
                return;
            }
            let (own, got) = (&gateways.name, &info.gateway);
            self.log_error(&format!(
                "Failing connection to gateway {wanted:?}, remote gateway name is {got:?}"
            ));
            self.send_err(&format!(
                "Connection from {own:?} rejected, wanted to connect to {wanted:?}, this is {got:?}"
            ));
            return self.end(CloseReason::WrongGateway, false);
        }
        if first && self.has_duplicate_name(&info) {
            return;
        }
        match info.gateway_cmd {
            0 => {}
            ALL_SUBS_START => return self.follow_mode(&info, "start", InterestMode::Transitioning),
            ALL_SUBS_END => return self.follow_mode(&info, "complete", InterestMode::InterestOnly),
            other => {
                return self.ctx.hub.log.warn(format_args!(
                    "Received unknown command {other} from gateway {wanted:?}"
                ));
            }
        }
        if !info.gateway_urls.is_empty() {
            target.remote.replace_urls(&info.gateway_urls);
        }
        if first {
            self.greet(target, info);
        }
        self.ctx.spread_gateway(&target.remote);
    }

    /// Answers the first INFO on an outbound connection and registers the connection.
    fn greet(self: &Arc<Self>, target: &Target, info: ServerInfo) {
        let Some(gateways) = self.ctx.gateways.clone() else { return };
        let settings = self.ctx.settings.load_full();
        let options = &settings.options;
        let own = gateways.info();
        let (user, pass) = match &target.url.username {
            Some(user) => (user.clone(), target.url.password.clone().unwrap_or_default()),
            None => (options.gateway.username.clone(), options.gateway.password.clone()),
        };
        let connect = ServerConnect {
            user,
            pass: pass.to_string(),
            tls_required: target.remote.tls().is_some(),
            name: own.server_id.clone(),
            gateway: own.gateway.clone(),
            ..ServerConnect::default()
        };
        self.send(&[line("CONNECT", &connect), line("INFO", &own)].concat());
        self.log_debug(&format!("Gateway connect protocol sent to {:?}", target.remote.name));
        self.endpoint.set_flag(flag::HEADERS, info.headers && !options.no_header_support);
        trace::note_proto(&self.endpoint, info.proto);
        self.endpoint.set_flag(flag::PATHS, info.user_paths);
        self.endpoint.set_flag(flag::ORIGINS, info.gateway_origins);
        self.wants.lock().told = info.gateway_iom;
        let id = info.server_id.clone();
        self.ctl().info = Some(Arc::new(info));
        if !gateways.add(self) {
            return self.end(CloseReason::WrongGateway, true);
        }
        let name = &target.remote.name;
        self.log_info(&format!("Outbound gateway connection to {name:?} ({id}) registered"));
        gateways.audience.add(self);
        self.ctx.order_clusters();
        self.send_ping();
        watch(self, None, |_: &Self| {});
    }

    /// Handles the first INFO on an inbound connection.
    fn welcome(self: &Arc<Self>, info: ServerInfo) {
        let Some(gateways) = self.ctx.gateways.clone() else { return };
        if self.has_duplicate_name(&info) {
            return;
        }
        self.endpoint.set_flag(flag::HEADERS, info.headers && gateways.info().headers);
        let info = Arc::new(info);
        self.ctl().info = Some(info.clone());
        gateways.add(self);
        let (name, id) = (&info.gateway, &info.server_id);
        self.log_info(&format!("Inbound gateway connection from {name:?} ({id}) registered"));
        self.send_ping();
        watch(self, None, |_: &Self| {});
        self.ctx.learn_of_cluster(&info);
        self.tell_clusters();
        gateways.audience.add(self);
    }

    /// Closes the connection and returns true if a server of this cluster has the peer's name.
    fn has_duplicate_name(&self, info: &ServerInfo) -> bool {
        let name = &info.server_name;
        let servers = self.ctx.routes.iter().flat_map(|routes| routes.servers());
        let duplicate = *name == self.ctx.info.load().server_name || { servers }
            .any(|server| server.server_name == *name);
        if duplicate {
            self.log_error(&format!("Remote server has a duplicate name: {name:?}"));
            self.end(CloseReason::DuplicateServerName, false);
        }
        duplicate
    }

    /// Handles the start or end of the remote cluster's switch of an account to interest-only mode.
    fn follow_mode(&self, info: &ServerInfo, command: &str, mode: InterestMode) {
        let account = BASE64.decode(info.gateway_cmd_payload.as_bytes()).unwrap_or_default();
        let account = String::from_utf8(account).unwrap_or_default();
        if account.is_empty() {
            self.send_err_and_log(&format!(
                "Account absent from receive-all-subscriptions-{command} command"
            ));
            return self.end(CloseReason::ProtocolViolation, false);
        }
        let done = if mode == InterestMode::InterestOnly { " complete" } else { "" };
        let (name, to) = (&info.gateway, InterestMode::InterestOnly.as_str());
        self.log_debug(&format!(
            "Gateway {name:?}: switching account {account:?} to {to} mode{done}"
        ));
        self.learn(&account, |of| {
            (of.mode, of.nothing) = (mode, false);
            if mode == InterestMode::InterestOnly {
                of.refused.clear();
            }
        });
    }
}
