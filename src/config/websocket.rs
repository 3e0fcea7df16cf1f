//! The `websocket {}` block.

use super::read::{ConfigError, Cx, Item, Listen, entries, listen};
use super::{Secret, authorization, schema, tls};
use crate::base::duration::GoDuration;
use crate::conf::ValueKind;
use crate::tls::TlsOptions;
use std::collections::BTreeMap;
use std::time::Duration;

/// The `websocket {}` block.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WebsocketOptions {
    /// Bind address.
    pub host: String,
    /// Port; 0 is off, -1 random.
    pub port: i64,
    /// `host:port` announced to clients.
    pub advertise: String,
    /// User of connections without credentials.
    pub no_auth_user: String,
    /// Cookie that carries a JWT.
    pub jwt_cookie: String,
    /// Cookie that carries a user name.
    pub username_cookie: String,
    /// Cookie that carries a password.
    pub password_cookie: String,
    /// Cookie that carries a token.
    pub token_cookie: String,
    /// User name for WebSocket clients; overrides the top-level `authorization`.
    pub username: String,
    /// Password for WebSocket clients; overrides the top-level `authorization`.
    pub password: Secret,
    /// Token for WebSocket clients; overrides the top-level `authorization`.
    pub token: Secret,
    /// Time a client has to authenticate; zero means the server's.
    pub auth_timeout: Duration,
    /// Run without TLS.
    pub no_tls: bool,
    /// TLS.
    pub tls: Option<TlsOptions>,
    /// `Origin` must match the request's host.
    pub same_origin: bool,
    /// Accepted `Origin` values; empty accepts all.
    pub allowed_origins: Vec<String>,
    /// Offer compression.
    pub compression: bool,
    /// Time for the upgrade.
    pub handshake_timeout: Duration,
    /// Interval between PINGs; zero is the server's.
    pub ping_interval: Duration,
    /// Headers added to the response to an upgrade.
    pub headers: BTreeMap<String, String>,
}

impl WebsocketOptions {
    /// Whether clients over WebSocket authenticate by this block instead of by the server's.
    pub fn has_own_users(&self) -> bool {
        !self.username.is_empty() || !self.token.is_empty() || !self.no_auth_user.is_empty()
    }
}

/// Reads the block. Go: parseWebsocket.
pub(super) fn parse(
    item: Item<'_>,
    ws: &mut WebsocketOptions,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    cx.block(item, "websocket to be a map", |entry, cx| field(entry, ws, cx))
}

fn field(entry: Item<'_>, ws: &mut WebsocketOptions, cx: &mut Cx<'_>) -> Result<(), ConfigError> {
    use schema::Websocket as Key;
    match Key::find(&entry.key()) {
        Some(Key::Listen) => Listen { host: ws.host, port: ws.port } = listen(entry)?,
        Some(Key::Host) => ws.host = entry.text()?,
        Some(Key::Port) => ws.port = entry.integer()?,
        Some(Key::Advertise) => ws.advertise = entry.text()?,
        Some(Key::NoTls) => ws.no_tls = entry.boolean()?,
        Some(Key::Tls) => ws.tls = Some(tls::block(entry, tls::Context::Client, cx)?),
        Some(Key::SameOrigin) => ws.same_origin = entry.boolean()?,
        Some(Key::AllowedOrigins) => {
            ws.allowed_origins = cx.strings("allowed origins", entry).unwrap_or_default();
        }
        Some(Key::HandshakeTimeout) => ws.handshake_timeout = handshake_timeout(entry)?,
        Some(Key::Compression) => ws.compression = entry.boolean()?,
        Some(Key::Authorization) => {
            let auth = authorization::simple_block(entry, cx)?;
            ws.username = auth.user;
            ws.password = auth.pass.into();
            ws.token = auth.token.into();
            ws.auth_timeout = auth.timeout;
        }
        Some(Key::JwtCookie) => ws.jwt_cookie = entry.text()?,
        Some(Key::UserCookie) => ws.username_cookie = entry.text()?,
        Some(Key::PassCookie) => ws.password_cookie = entry.text()?,
        Some(Key::TokenCookie) => ws.token_cookie = entry.text()?,
        Some(Key::NoAuthUser) => ws.no_auth_user = entry.text()?,
        Some(Key::Headers) => headers(entry, ws, cx)?,
        Some(Key::PingInterval) => ws.ping_interval = cx.duration("ping_interval", entry).to_std(),
        None => cx.unknown(entry),
    }
    Ok(())
}

/// Reads a duration, or a number of seconds without the usual warning.
fn handshake_timeout(entry: Item<'_>) -> Result<Duration, ConfigError> {
    match entry.kind() {
        ValueKind::Integer(n) => Ok(GoDuration(n.saturating_mul(1_000_000_000)).to_std()),
        ValueKind::String(_) => Ok(entry.duration("")?.to_std()),
        _ => Err(entry.error(format!(
            "error parsing handshake timeout: unsupported type {}",
            entry.type_name()
        ))),
    }
}

fn headers(entry: Item<'_>, ws: &mut WebsocketOptions, cx: &mut Cx<'_>) -> Result<(), ConfigError> {
    let map = entry
        .map_or(|| format!("error parsing headers: unsupported type {}", entry.type_name()))?;
    ws.headers.clear();
    for header in entries(map) {
        let value = header.text().map_err(|_| {
            let (name, got) = (header.name, header.type_name());
            header.error(format!("error parsing header key {name}: unsupported type {got}"))
        });
        if let Some(value) = cx.check(value) {
            ws.headers.insert(header.name.to_owned(), value);
        }
    }
    Ok(())
}
