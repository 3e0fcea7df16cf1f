//! The `console {}` block: logins by the web console. Upstream has no such block.

use super::options::Options;
use super::read::{ConfigError, Cx, Item};
use super::schema;
use std::net::IpAddr;

/// The `console {}` block. Without it, the console shows only what monitoring shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsoleOptions {
    /// Clients may connect by WebSocket on the monitoring port.
    pub login: bool,
    /// `login` is allowed over plain HTTP on any address.
    pub plain_http: bool,
    /// Origins under which a proxy serves the console.
    pub allowed_origins: Vec<String>,
}

/// Whether `host`, a name or an address without a port, always means this machine.
pub(crate) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

impl ConsoleOptions {
    /// Refuses `login` where it would be easier to pass, or to overhear, than the client port, and
    /// origins that match nothing.
    pub(super) fn check(&self, options: &Options) -> Result<(), String> {
        let secure = options.https_port != 0;
        let host = if options.http_host.is_empty() { &options.host } else { &options.http_host };
        let needs_certificates = options.tls.as_ref().is_some_and(|tls| {
            tls.verify || tls.map || tls.check_known_urls || !tls.pinned_certs.is_empty()
        });
        if let Some(origin) = self.allowed_origins.iter().find(|origin| origin.contains('*')) {
            return Err(format!(
                "console: 'allowed_origins' takes no wildcard as in {origin:?}: list each origin, \
                 such as \"https://nats.example.com\""
            ));
        }
        let problem = if !self.login {
            return Ok(());
        } else if !secure && options.http_port == 0 {
            "needs a monitoring port: set http or https, or give the flag -m"
        } else if !secure && !is_loopback(host) && !self.plain_http {
            "would send passwords in clear text: set https, bind http to a loopback address, or set \
             console { plain_http: true } in a container or behind a proxy with TLS"
        } else if needs_certificates && !(secure && options.http_authorization.verify) {
            "must ask for certificates as the client port does: set https and \
             http_authorization { verify: true }"
        } else {
            return Ok(());
        };
        Err(format!("console: 'login' {problem}"))
    }
}

/// Reads the block.
pub(super) fn parse(item: Item<'_>, cx: &mut Cx<'_>) -> Result<ConsoleOptions, ConfigError> {
    use schema::Console as Key;
    let mut console = ConsoleOptions::default();
    cx.block(item, "console to be a map", |entry, cx| {
        match Key::find(&entry.key()) {
            Some(Key::Login) => console.login = entry.boolean()?,
            Some(Key::PlainHttp) => console.plain_http = entry.boolean()?,
            Some(Key::AllowedOrigins) => {
                console.allowed_origins = cx.strings("allowed origins", entry).unwrap_or_default();
            }
            None => cx.unknown(entry),
        }
        Ok(())
    })?;
    Ok(console)
}
