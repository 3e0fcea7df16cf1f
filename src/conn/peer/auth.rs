//! TLS and passwords between servers.

use super::Connection;
use crate::auth::password::{needs_hashing, verify};
use crate::base::secret::Secret;
use crate::broker::CloseReason;
use crate::config::url::Url;
use crate::conn::context::Check;
use crate::conn::input::until_closed;
use crate::ocsp::Listener;
use crate::tls::session::TlsSession;
use crate::tls::{ServerTls, TlsOptions, pinned};
use crate::wire::x509::PeerCert;
use std::fmt::Display;
use std::time::Duration;

/// The authentication rules of a `cluster` or `gateway` block.
pub(in crate::conn) struct Admission<'a> {
    pub tls: Option<&'a TlsOptions>,
    pub username: &'a str,
    pub password: &'a Secret,
    /// The configured servers, for `verify_cert_and_check_known_urls`.
    pub urls: Vec<&'a Url>,
}

impl Connection {
    pub(in crate::conn) fn log_tls_start(&self, solicited: bool) {
        let side = if solicited { "client" } else { "server" };
        self.log_debug(&format!("Starting TLS {} {side} handshake", self.link));
    }

    /// Logs a failed handshake, and returns the reason for closing.
    pub(in crate::conn) fn tls_failed(&self, problem: impl Display) -> CloseReason {
        self.log_error(&format!("TLS {} handshake error: {problem}", self.link));
        CloseReason::TlsHandshakeError
    }

    /// Does the handshake of a route or gateway, checks the other server's certificate as
    /// [`crate::conn::Context::judge_server`] says, and uses TLS from then on.
    pub(in crate::conn) async fn secure(
        &self,
        session: TlsSession,
        limit: Duration,
        own: Option<Listener<'_>>,
        used: &ServerTls,
    ) -> Result<(), String> {
        let stream = self.endpoint.out.stream();
        self.ctx.handshake(&session, stream, limit).await?;
        if let Some(own) = own {
            let judged = self.ctx.judge_server(&session, own, used).await;
            judged.inspect_err(|_| session.close(stream))?;
        }
        self.log_debug("TLS handshake complete");
        self.endpoint.out.set_tls(session);
        Ok(())
    }

    /// Closes the connection if the block's `pinned_certs` does not list its certificate any more.
    pub fn check_pinned(&self, block: Option<&TlsOptions>) {
        if let Some((block, tls)) = block.zip(self.endpoint.out.tls())
            && !pinned::accepts(&block.pinned_certs, &tls.info().peer_certs)
        {
            self.endpoint.close(CloseReason::TlsHandshakeError);
        }
    }

    /// Runs a check that takes long; false also if the connection is closed meanwhile, as by its
    /// authentication timeout.
    pub(in crate::conn) async fn passes(
        &self,
        kind: Check,
        check: impl FnOnce() -> bool + Send + 'static,
    ) -> bool {
        let checking =
            Box::pin(async { Ok(self.ctx.check(kind, &[], check).await.ok().flatten()) });
        until_closed(&self.endpoint, checking).await == Ok(Some(true))
    }

    /// Authenticates the peer: by certificate if `rules` ask for that, otherwise by password.
    pub(in crate::conn) async fn meets(
        &self,
        rules: Admission<'_>,
        user: &str,
        pass: String,
    ) -> bool {
        if let Some(tls) = rules.tls.filter(|tls| tls.map || tls.check_known_urls) {
            let certs =
                self.endpoint.out.tls().map(|tls| tls.info().peer_certs).unwrap_or_default();
            let cert = certs.first().and_then(|der| PeerCert::parse(der).ok());
            return cert.is_some_and(|cert| rules.knows(&cert, tls));
        }
        let stored = rules.password.clone();
        rules.username.is_empty()
            || rules.username == user
                && match needs_hashing(&stored) {
                    true => {
                        self.passes(Check::ServerPassword, move || verify(&stored, &pass)).await
                    }
                    false => verify(&stored, &pass),
                }
    }
}

impl Admission<'_> {
    /// Whether a certificate names a configured server, or the block's user.
    fn knows(&self, cert: &PeerCert, tls: &TlsOptions) -> bool {
        let hosts = || self.urls.iter().filter_map(|url| url.host_and_port());
        let is_server = |name: &String| hosts().any(|(host, _)| covers(name, &host));
        let is_user = |name: &String| !name.is_empty() && name == self.username;
        let names = [&cert.emails, &cert.dns_names, &cert.uris].into_iter().flatten();
        tls.check_known_urls && cert.dns_names.iter().any(is_server)
            || tls.map && names.chain([&cert.subject]).any(is_user)
    }
}

/// Whether a name in a certificate matches a host. A first label `*` stands for any one label.
fn covers(name: &str, host: &str) -> bool {
    let domain = host.find('.').map_or("", |dot| &host[dot..]);
    name.eq_ignore_ascii_case(host)
        || name.strip_prefix('*').is_some_and(|rest| rest.eq_ignore_ascii_case(domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_stand_for_one_label() {
        for (name, host, wanted) in [
            ("a.nats.io", "A.nats.io", true),
            ("*.nats.io", "a.nats.io", true),
            ("*.nats.io", "nats.io", false),
            ("*.nats.io", "a.b.nats.io", false),
            ("nats.io", "a.nats.io", false),
            ("*", "nats", true),
            ("*", "nats.io", false),
            ("n*.io", "nats.io", false),
        ] {
            assert_eq!(covers(name, host), wanted, "{name} {host}");
        }
    }
}
