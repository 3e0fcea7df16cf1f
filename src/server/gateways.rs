//! The gateway listener and outbound gateways.

use super::listeners::{advertised, host_port};
use super::{Server, StartError};
use crate::broker::return_path::ReturnPath;
use crate::config::listener::ListenerKind;
use crate::config::options::Options;
use crate::conn::gateway::{self, Gateways};
use crate::conn::trace::PROTO;
use crate::wire::server_info::ServerInfo;
use std::net::IpAddr;
use std::sync::Arc;

/// The gateways of a server that is about to start, if it has any.
pub(super) fn gateways(options: &Options) -> Option<Arc<Gateways>> {
    let on = !options.gateway.name.is_empty() && options.gateway.port != 0;
    on.then(|| Arc::new(Gateways::new(&options.gateway)))
}

impl Server {
    /// Opens the gateway listener and connects to the configured gateways.
    pub(super) async fn start_gateways(&self) -> Result<(), StartError> {
        let Some(gateways) = &self.0.ctx.gateways else { return Ok(()) };
        let (options, log) = (self.options(), &self.0.log);
        let gateway = &options.gateway;
        gateways.load_tls(&self.0.env, &options)?;
        self.staple_gateways().await?;
        let (listener, addr) = self.bind(ListenerKind::Gateway).await?;
        let at = host_port(&gateway.host, addr.port());
        log.info(format_args!("Gateway name is {}", gateway.name));
        log.info(format_args!("Listening for gateways connections on {at}"));
        self.0.addresses.lock().gateway = Some(addr);
        let info = self.gateway_info(&options, i64::from(addr.port()))?;
        let told = match gateway.advertise.is_empty() {
            true => format!("Address for gateway {:?} is {}", gateway.name, info.gateway_url),
            false => format!(
                "Advertise address for gateway {:?} is set to {}",
                gateway.name, info.gateway_url
            ),
        };
        log.info(format_args!("{told}"));
        // Cannot fail: only this line sets it.
        let _ = self.0.ctx.hub.return_path.set(ReturnPath::new(&gateway.name, &info.server_id));
        gateways.introduce(info, addr.port());
        let blocks = gateway.gateways.iter().filter_map(|remote| remote.tls.as_ref());
        if { blocks }.chain(&gateway.tls).any(|tls| tls.insecure) {
            log.warn(format_args!(
                "TLS certificate chain and hostname of solicited gateways will not be verified. DO NOT USE IN PRODUCTION!"
            ));
        }
        self.accept_on(listener, "Gateway", gateway::accept);
        self.0.ctx.solicit_gateways();
        Ok(())
    }

    /// The INFO for other clusters.
    fn gateway_info(&self, options: &Options, port: i64) -> Result<ServerInfo, StartError> {
        let (client, gateway) = (self.0.ctx.info.load(), &options.gateway);
        let (mut host, port) = advertised(options, ListenerKind::Gateway, port)?;
        if gateway.advertise.is_empty()
            && host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
        {
            match self.global_addresses().first() {
                Some(ip) => host = ip.to_string(),
                None => self.0.log.error(format_args!(
                    "Could not find any non-local IP for gateway {:?} with listen specification {host:?}",
                    gateway.name
                )),
            }
        }
        let url = host_port(&host, port);
        Ok(ServerInfo {
            server_id: client.server_id.clone(),
            server_name: client.server_name.clone(),
            version: client.version.clone(),
            proto: PROTO,
            host,
            port,
            headers: client.headers,
            auth_required: !gateway.username.is_empty(),
            tls_required: gateway.tls.is_some(),
            tls_verify: gateway.tls.is_some(),
            max_payload: client.max_payload,
            gateway: gateway.name.clone(),
            gateway_urls: vec![url.clone()],
            gateway_url: url,
            gateway_nrp: true,
            gateway_iom: true,
            gateway_origins: true,
            user_paths: true,
            ..ServerInfo::default()
        })
    }

    /// Applies new certificates and the server's `write_deadline`. Nothing else of gateways can
    /// change in a running server.
    pub(super) fn follow_gateways(&self, options: &Options) {
        let Some(gateways) = &self.0.ctx.gateways else { return };
        if let Err(e) = gateways.load_tls(&self.0.env, options) {
            self.0.log.error(format_args!("The former TLS of gateways stays: {e}"));
        }
        for gateway in gateways.all() {
            gateway.check_pinned(options.gateway.tls.as_ref());
            gateway.limit_output(ListenerKind::Gateway);
        }
    }
}
