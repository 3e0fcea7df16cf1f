//! Decides which clusters may connect.

use super::Gateway;
use crate::broker::CloseReason;
use crate::conn::peer::auth::Admission;
use crate::wire::server_info::ServerConnect;

impl Gateway {
    /// Handles the CONNECT of a server of another cluster.
    pub(super) async fn admit(&self, json: &[u8]) -> Result<(), CloseReason> {
        let Some(gateways) = &self.ctx.gateways else { return Err(CloseReason::ServerShutdown) };
        let said: ServerConnect = match serde_json::from_slice(json) {
            Ok(said) => said,
            Err(e) => {
                self.send_err_and_log(&format!("Invalid CONNECT: {e}"));
                return Err(CloseReason::ProtocolViolation);
            }
        };
        let settings = self.ctx.settings.load_full();
        let options = &settings.options.gateway;
        let (username, password) = (&options.username, &options.password);
        let urls = options.gateways.iter().flat_map(|remote| &remote.urls).collect();
        let rules = Admission { tls: options.tls.as_ref(), username, password, urls };
        if !self.meets(rules, &said.user, said.pass).await {
            return Err(self.refuse_login(&said.name, &said.user));
        }
        if said.gateway.is_empty() {
            self.send_err_and_log("attempted to connect to gateway port");
            return Err(CloseReason::WrongPort);
        }
        if options.reject_unknown && gateways.remote(&said.gateway).is_none() {
            self.log_error(&format!("Rejecting connection from gateway {:?}", said.gateway));
            self.send_err(&format!("Connection to gateway {:?} rejected", gateways.name));
            return Err(CloseReason::WrongGateway);
        }
        self.ctl().admitted = true;
        Ok(())
    }
}
