//! The `mqtt {}` block.

use super::read::{ConfigError, Cx, Item, Listen, listen};
use super::{Secret, authorization, schema, tls};
use crate::tls::TlsOptions;
use std::time::Duration;

/// The `mqtt {}` block.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MqttOptions {
    /// Bind address.
    pub host: String,
    /// Port; 0 is off, -1 random.
    pub port: i64,
    /// User of connections without credentials.
    pub no_auth_user: String,
    /// User name for MQTT clients; overrides the top-level `authorization`.
    pub username: String,
    /// Password for MQTT clients; overrides the top-level `authorization`.
    pub password: Secret,
    /// Token for MQTT clients; overrides the top-level `authorization`.
    pub token: Secret,
    /// JetStream domain of sessions.
    pub js_domain: String,
    /// Replicas of streams; with 0 or less, the size of the cluster decides.
    pub stream_replicas: i64,
    /// Consumers are stored in memory.
    pub consumer_memory_storage: bool,
    /// Idle consumers are removed after this time.
    pub consumer_inactive_threshold: Duration,
    /// Time a client has to authenticate; zero means the server's.
    pub auth_timeout: Duration,
    /// TLS.
    pub tls: Option<TlsOptions>,
    /// Time for a TLS handshake.
    pub tls_timeout: Duration,
    /// Time until messages with QoS 1 and 2 are redelivered; zero means the default.
    pub ack_wait: Duration,
    /// Limit for JetStream API calls; zero is the default.
    pub js_api_timeout: Duration,
    /// Unacknowledged messages per subscription; 0 is the default.
    pub max_ack_pending: u16,
    /// Refuse QoS 2 PUBLISH.
    pub reject_qos2_pub: bool,
    /// Treat subscriptions with QoS 2 as QoS 1.
    pub downgrade_qos2_sub: bool,
    /// The longest keep-alive of MQTT 5 clients, in seconds; 0 is no limit.
    pub max_keep_alive_s: u16,
    /// The longest time that a session of MQTT 5 outlives its connection, in seconds; 0 is no limit.
    pub max_session_expiry_s: u32,
    /// Where MQTT 5 clients are sent in lame duck mode.
    pub server_reference: String,
    /// `$share/` begins a shared subscription for clients of MQTT 3.1.1, too.
    pub v3_shared_subscriptions: bool,
    /// Whether `ack_wait` was negative, which validation refuses.
    pub(super) negative_ack_wait: bool,
    /// Whether `js_api_timeout` was negative, which validation refuses.
    pub(super) negative_js_api_timeout: bool,
}

impl MqttOptions {
    /// Whether the block overrides top-level authentication with a user, token or `no_auth_user`.
    pub fn has_own_users(&self) -> bool {
        !self.username.is_empty() || !self.token.is_empty() || !self.no_auth_user.is_empty()
    }
}

/// Reads the block. Go: parseMQTT.
pub(super) fn parse(
    item: Item<'_>,
    mqtt: &mut MqttOptions,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    cx.block(item, "mqtt to be a map", |entry, cx| field(entry, mqtt, cx))
}

fn field(entry: Item<'_>, mqtt: &mut MqttOptions, cx: &mut Cx<'_>) -> Result<(), ConfigError> {
    use schema::Mqtt as Key;
    match Key::find(&entry.key()) {
        Some(Key::Listen) => Listen { host: mqtt.host, port: mqtt.port } = listen(entry)?,
        Some(Key::Host) => mqtt.host = entry.text()?,
        Some(Key::Port) => mqtt.port = entry.integer()?,
        Some(Key::Tls) => {
            (mqtt.tls, mqtt.tls_timeout) = tls::timed_block(entry, tls::Context::Client, cx)?;
        }
        Some(Key::Authorization) => {
            let auth = authorization::simple_block(entry, cx)?;
            mqtt.username = auth.user;
            mqtt.password = auth.pass.into();
            mqtt.token = auth.token.into();
            mqtt.auth_timeout = auth.timeout;
        }
        Some(Key::NoAuthUser) => mqtt.no_auth_user = entry.text()?,
        Some(Key::AckWait) => {
            let wait = cx.duration("ack_wait", entry);
            mqtt.negative_ack_wait = wait.0 < 0;
            mqtt.ack_wait = wait.to_std();
        }
        Some(Key::JsApiTimeout) => {
            let timeout = cx.duration("js_api_timeout", entry);
            mqtt.negative_js_api_timeout = timeout.0 < 0;
            mqtt.js_api_timeout = timeout.to_std();
        }
        Some(Key::MaxAckPending) => {
            let value = entry.integer()?;
            mqtt.max_ack_pending = u16::try_from(value).map_err(|_| {
                entry.error(format!("invalid value {value}, should in [0..65535] range"))
            })?;
        }
        Some(Key::JsDomain) => mqtt.js_domain = entry.text()?,
        Some(Key::StreamReplicas) => mqtt.stream_replicas = entry.integer()?,
        Some(Key::ConsumerReplicas) => {
            let reason = "consumer replicas setting ignored in this server version";
            cx.misuse(entry, entry.name, reason);
        }
        Some(Key::ConsumerMemoryStorage) => mqtt.consumer_memory_storage = entry.boolean()?,
        Some(Key::ConsumerInactiveThreshold) => {
            mqtt.consumer_inactive_threshold =
                cx.duration("consumer_inactive_threshold", entry).to_std();
        }
        Some(Key::RejectQos2Publish) => mqtt.reject_qos2_pub = entry.boolean()?,
        Some(Key::DowngradeQos2Subscribe) => mqtt.downgrade_qos2_sub = entry.boolean()?,
        Some(Key::MaxKeepAlive) => {
            mqtt.max_keep_alive_s = seconds("max_keep_alive", entry, cx, u16::MAX)?;
        }
        Some(Key::MaxSessionExpiry) => {
            mqtt.max_session_expiry_s = seconds("max_session_expiry", entry, cx, u32::MAX)?;
        }
        Some(Key::ServerReference) => mqtt.server_reference = entry.text()?,
        Some(Key::V3SharedSubscriptions) => mqtt.v3_shared_subscriptions = entry.boolean()?,
        None => cx.unknown(entry),
    }
    Ok(())
}

/// Reads a duration that MQTT sends as a number of seconds.
fn seconds<T: TryFrom<i64> + std::fmt::Display>(
    name: &'static str,
    entry: Item<'_>,
    cx: &mut Cx<'_>,
    max: T,
) -> Result<T, ConfigError> {
    const SECOND: i64 = 1_000_000_000;
    let ns = cx.duration(name, entry).0;
    let whole = T::try_from(ns / SECOND).ok().filter(|_| ns % SECOND == 0);
    whole.ok_or_else(|| entry.error(format!("{name} must be whole seconds between 0 and {max}")))
}
