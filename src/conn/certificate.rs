//! TLS handshakes, and what is asked of certificates that they have verified.

use super::context::Context;
use crate::auth::users::ConnectionType;
use crate::base::net::Stream;
use crate::ocsp::Listener;
use crate::tls::options::OcspPeer;
use crate::tls::session::TlsSession;
use crate::tls::{ServerTls, TlsOptions, pinned, server_chain};
use std::time::Duration;

impl Context {
    /// Does the handshake with another server.
    ///
    /// # Errors
    /// What is wrong, for the log.
    pub(super) async fn handshake(
        &self,
        session: &TlsSession,
        stream: &Stream,
        limit: Duration,
    ) -> Result<(), String> {
        match self.hub.env.clock().timeout(limit, session.handshake(stream)).await {
            Some(done) => done.map_err(|e| e.to_string()),
            None => Err("i/o timeout".to_owned()),
        }
    }

    /// Whether the certificate at the other end of an accepted connection is pinned, if only some
    /// are, and whether its authorities still vouch for it, if they are to be asked.
    ///
    /// # Errors
    /// Why the connection is refused.
    pub(super) async fn judge_certificate(
        &self,
        kind: &'static str,
        session: &TlsSession,
        config: &ServerTls,
        options: &TlsOptions,
    ) -> Result<(), &'static str> {
        let shown = session.info().peer_certs;
        if !pinned::accepts(&options.pinned_certs, &shown) {
            return Err("certificate not pinned");
        }
        let Some(ocsp) = &options.ocsp_peer else { return Ok(()) };
        self.ask_authorities(&config.client_chain(&shown), ocsp, kind, "client not OCSP valid")
            .await
    }

    /// Checks a verified chain by `ocsp_peer`, and publishes the events of a refusal.
    pub(super) async fn ask_authorities(
        &self,
        chain: &[Vec<u8>],
        ocsp: &OcspPeer,
        kind: &'static str,
        refusal: &'static str,
    ) -> Result<(), &'static str> {
        self.ocsp.check(chain, ocsp).await.map_err(|invalid| {
            if let Some(observer) = self.observer() {
                observer.not_good(&invalid, kind, refusal);
            }
            refusal
        })
    }

    /// Checks the certificate at the other end of a route or gateway. It must be pinned, if only
    /// some are, and have a good OCSP status, if this server staples its `own` certificate.
    /// `verified_by` is the block that has its authority, if that is another one.
    ///
    /// # Errors
    /// Why the connection is refused.
    pub(super) async fn judge_server(
        &self,
        session: &TlsSession,
        own: Listener<'_>,
        verified_by: Option<&TlsOptions>,
    ) -> Result<(), String> {
        let (shown, options) = (session.info().peer_certs, self.settings.load().options.clone());
        if !pinned::accepts(&own.block.pinned_certs, &shown) {
            return Err("certificate not pinned".to_owned());
        }
        if !own.staples(&options) {
            return Ok(());
        }
        let chain = match verified_by {
            Some(block) => server_chain(&self.hub.env, block, &shown).map_err(|e| e.to_string())?,
            None => own.loaded.client_chain(&shown),
        };
        let responders = options.ocsp.as_ref().map_or(&[][..], |ocsp| &ocsp.override_urls);
        let checked = Box::pin(self.server_statuses.check(&chain, responders)).await;
        checked.map_err(|status| {
            format!("bad status for OCSP Staple from {} peer: {status}", own.kind)
        })
    }

    /// The certificates of the port that takes connections of this type.
    pub fn listener_tls(&self, connection: ConnectionType) -> Option<ServerTls> {
        let settings = self.settings.load();
        match connection {
            ConnectionType::Websocket | ConnectionType::MqttWs | ConnectionType::LeafnodeWs => {
                settings.websocket.tls.clone()
            }
            ConnectionType::Leafnode => self.leafs.as_ref()?.tls.load().as_deref().cloned(),
            ConnectionType::Mqtt => settings.mqtt.tls.clone(),
            _ => settings.tls.clone(),
        }
    }
}
