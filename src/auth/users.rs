//! Configured users and their permissions, as plain data.

use crate::base::secret::Secret;
use crate::model::Rate;
use std::sync::Arc;
use std::time::Duration;

/// The type of a connection. Users may be restricted to some types.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ConnectionType {
    /// A client over TCP or TLS.
    #[default]
    Standard,
    /// A client over WebSocket.
    Websocket,
    /// A leaf node.
    Leafnode,
    /// A leaf node over WebSocket.
    LeafnodeWs,
    /// An MQTT client.
    Mqtt,
    /// An MQTT client over WebSocket.
    MqttWs,
    /// A client in the server's own process.
    InProcess,
}

impl ConnectionType {
    /// All connection types.
    pub const ALL: [Self; 7] = [
        Self::Standard,
        Self::Websocket,
        Self::Leafnode,
        Self::LeafnodeWs,
        Self::Mqtt,
        Self::MqttWs,
        Self::InProcess,
    ];

    /// The name in `allowed_connection_types`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Standard => "STANDARD",
            Self::Websocket => "WEBSOCKET",
            Self::Leafnode => "LEAFNODE",
            Self::LeafnodeWs => "LEAFNODE_WS",
            Self::Mqtt => "MQTT",
            Self::MqttWs => "MQTT_WS",
            Self::InProcess => "IN_PROCESS",
        }
    }

    /// The client type shown in monitoring and events.
    pub fn client_type(self) -> &'static str {
        match self {
            Self::Websocket => "websocket",
            Self::Mqtt | Self::MqttWs => "mqtt",
            Self::Leafnode | Self::LeafnodeWs => "",
            _ => "nats",
        }
    }

    /// `kind` in monitoring and events.
    pub fn kind(self) -> &'static str {
        match self {
            Self::Leafnode | Self::LeafnodeWs => "Leafnode",
            _ => "Client",
        }
    }

    /// Parses a type's name, in upper or lower case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|t| t.name().eq_ignore_ascii_case(name))
    }
}

/// Allowed and denied subjects. In subscribe permissions, an entry may have a queue group after a
/// space (`"foo.* workers.>"`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SubjectPermission {
    /// Allowed subjects; `None` allows everything that is not denied.
    pub allow: Option<Vec<String>>,
    /// Denied subjects, which take precedence.
    pub deny: Vec<String>,
}

/// Permission to respond to requests on their reply subjects, even if those are not listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ResponsePermission {
    /// Number of responses per request; a negative number means no limit.
    pub max_msgs: i32,
    /// How long after the request a response is allowed; `None`, configured as a negative time,
    /// means no limit.
    pub expires: Option<Duration>,
}

/// What a user may publish and subscribe to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Permissions {
    /// Publish permissions; `None` allows everything.
    pub publish: Option<SubjectPermission>,
    /// Subscribe permissions; `None` allows everything.
    pub subscribe: Option<SubjectPermission>,
    /// Permission to respond to requests.
    pub response: Option<ResponsePermission>,
}

/// The subject of auth callout requests.
pub const CALLOUT_SUBJECT: &str = "$SYS.REQ.USER.AUTH";

impl Permissions {
    /// The number of tokens in all lists. An entry has at least one for every 64 bytes.
    pub fn token_count(&self) -> usize {
        let sides = self.publish.iter().chain(&self.subscribe);
        let entries = sides.flat_map(|side| side.allow.iter().flatten().chain(&side.deny));
        let tokens = |entry: &String| crate::wire::subject::token_count(entry.as_bytes());
        entries.map(|entry| tokens(entry).max(entry.len() / 64)).sum()
    }

    /// Denies publishing to the auth callout subject, which is reserved for servers.
    pub fn without_callout(mut self) -> Self {
        self.publish.get_or_insert_default().deny.push(CALLOUT_SUBJECT.to_owned());
        self
    }
}

/// A user with name and password.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// User name.
    pub username: String,
    /// Clear text or bcrypt hash.
    pub password: Secret,
    /// `None` allows everything.
    pub permissions: Option<Arc<Permissions>>,
    /// Account name; `None` is the global account.
    pub account: Option<String>,
    /// Upper-case connection types; empty allows all.
    pub allowed_connection_types: Vec<String>,
    /// The connection must come through a trusted proxy.
    pub proxy_required: bool,
    /// What all its connections may publish together.
    pub publish_rate: Option<Rate>,
}

/// A user that signs a nonce with an nkey.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NkeyUser {
    /// Public user nkey (`U...`).
    pub nkey: String,
    /// `None` allows everything.
    pub permissions: Option<Arc<Permissions>>,
    /// Account name; `None` is the global account.
    pub account: Option<String>,
    /// Upper-case connection types; empty allows all.
    pub allowed_connection_types: Vec<String>,
    /// The connection must come through a trusted proxy.
    pub proxy_required: bool,
    /// What all its connections may publish together.
    pub publish_rate: Option<Rate>,
}
