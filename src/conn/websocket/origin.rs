//! The `Origin` check. It restricts only browsers, since other clients can omit or forge the
//! header.

use crate::config::console::{ConsoleOptions, is_loopback};
use crate::config::url::Url;
use crate::config::websocket::WebsocketOptions;
use std::net::IpAddr;

/// A normalized web origin.
#[derive(Debug, PartialEq, Eq)]
struct Origin {
    scheme: String,
    host: String,
    port: String,
}

impl Origin {
    /// If `host` has no port, uses the scheme's default.
    fn new(scheme: &str, host: &str) -> Self {
        let end = host.rfind(']').unwrap_or(0);
        let (name, port) = match host[end..].rfind(':') {
            Some(colon) => (&host[..end + colon], &host[end + colon + 1..]),
            None => (host, if scheme == "https" { "443" } else { "80" }),
        };
        let name = name.trim_start_matches('[').trim_end_matches(']');
        Self { scheme: scheme.to_owned(), host: name.to_lowercase(), port: port.to_owned() }
    }

    /// The origin of the pages that a request to `host` gets.
    fn of_server(host: &str, secure: bool) -> Self {
        Self::new(if secure { "https" } else { "http" }, host)
    }

    fn is_in(&self, list: &[String]) -> bool {
        list.iter().any(|text| Self::parse(text).is_ok_and(|listed| listed == *self))
    }

    fn parse(text: &str) -> Result<Self, String> {
        // Browsers send `null` for local files, which fails to parse.
        Url::parse_target(text).map(|url| Self::new(&url.scheme, &url.host))
    }
}

/// Checks the `Origin` of a request to `host`.
///
/// # Errors
/// Why pages from there may not connect.
pub(super) fn check(
    options: &WebsocketOptions,
    origin: &str,
    host: &str,
    secure: bool,
) -> Result<(), String> {
    let allowed = &options.allowed_origins;
    if origin.is_empty() || !options.same_origin && allowed.is_empty() {
        return Ok(());
    }
    let origin = Origin::parse(origin)?;
    if options.same_origin && origin != Origin::of_server(host, secure) {
        return Err("not same origin".to_owned());
    }
    if !allowed.is_empty() && !origin.is_in(allowed) {
        return Err("not in the allowed list".to_owned());
    }
    Ok(())
}

/// Checks that a request to `host` comes from the console's own page.
///
/// # Errors
/// Why pages from there may not connect.
pub(super) fn check_console(
    options: &ConsoleOptions,
    origin: &str,
    host: &str,
    secure: bool,
) -> Result<(), String> {
    let parsed = Origin::parse(origin)?;
    // Any site can point its own name at the loopback address. Only a certificate ties other names
    // to this server; an address needs none.
    let is_address = options.plain_http && parsed.host.parse::<IpAddr>().is_ok();
    let is_tied = secure || is_loopback(&parsed.host) || is_address;
    let own = parsed == Origin::of_server(host, secure) && is_tied;
    match own || parsed.is_in(&options.allowed_origins) {
        true => Ok(()),
        false => Err(format!("{origin:.200} is not the console's, nor in its allowed_origins")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_from_elsewhere_are_refused() {
        let check = |same_origin: bool,
                     allowed: &[&str],
                     origin: &str,
                     host: &str,
                     secure: bool| {
            let allowed_origins = allowed.iter().map(|s| s.to_string()).collect();
            let options =
                WebsocketOptions { same_origin, allowed_origins, ..WebsocketOptions::default() };
            super::check(&options, origin, host, secure).err().unwrap_or_default()
        };
        let same = |origin, host, secure| check(true, &[], origin, host, secure);
        assert_eq!(check(false, &[], "null", "h", false), "");
        assert_eq!(same("", "h", false), "");
        assert_eq!(same("http://H:80", "h", false), "");
        assert_eq!(same("https://h", "h:443", true), "");
        assert_eq!(same("http://[::1]", "[::1]:80", false), "");
        assert_eq!(same("http://h", "h", true), "not same origin");
        assert_eq!(same("http://h:81", "h", false), "not same origin");
        assert_eq!(same("http://g", "h", false), "not same origin");
        assert_eq!(same("null", "h", false), "parse \"null\": invalid URI for request");
        let listed = |origin| check(false, &["http://a", "https://b:8443"], origin, "h", false);
        assert_eq!(listed("http://a:80"), "");
        assert_eq!(listed("https://b:8443"), "");
        assert_eq!(listed("https://b"), "not in the allowed list");
        assert_eq!(listed("https://a:80"), "not in the allowed list");
        assert_eq!(check(true, &["http://a"], "http://h", "h", false), "not in the allowed list");
    }
}
