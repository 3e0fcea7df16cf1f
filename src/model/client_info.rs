//! A connection, as events name it. Go: `ClientInfo` in `server/events.go`.

use super::time::Time;
use crate::base::duration::GoDuration;
use crate::base::json::is_zero;
use serde::Serialize;

/// A connection, as events name it. Nothing in it is secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ClientInfo {
    /// When the client connected.
    #[serde(skip_serializing_if = "is_zero")]
    pub start: Option<Time>,
    /// Its address.
    #[serde(skip_serializing_if = "is_zero")]
    pub host: String,
    /// Its id.
    #[serde(skip_serializing_if = "is_zero")]
    pub id: u64,
    /// Its account.
    #[serde(rename = "acc", skip_serializing_if = "is_zero")]
    pub account: String,
    /// Its user.
    #[serde(skip_serializing_if = "is_zero")]
    pub user: String,
    /// The client's name.
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    /// Language of its library.
    #[serde(skip_serializing_if = "is_zero")]
    pub lang: String,
    /// Version of its library.
    #[serde(rename = "ver", skip_serializing_if = "is_zero")]
    pub version: String,
    /// How long an answer of it takes.
    #[serde(skip_serializing_if = "is_zero")]
    pub rtt: GoDuration,
    /// The client's server.
    #[serde(skip_serializing_if = "is_zero")]
    pub server: String,
    /// The cluster of that server.
    #[serde(skip_serializing_if = "is_zero")]
    pub cluster: String,
    /// The clusters that this one is connected to, the nearest first.
    #[serde(rename = "alts", skip_serializing_if = "is_zero")]
    pub alternates: Vec<String>,
    /// When the client disconnected.
    #[serde(skip_serializing_if = "is_zero")]
    pub stop: Option<Time>,
    /// Its user's JWT, unless that is a bearer token.
    #[serde(skip_serializing_if = "is_zero")]
    pub jwt: String,
    /// The key that signed its user.
    #[serde(skip_serializing_if = "is_zero")]
    pub issuer_key: String,
    /// The name of its account in events about connections, elsewhere that of its user.
    #[serde(skip_serializing_if = "is_zero")]
    pub name_tag: String,
    /// The tags of its user.
    #[serde(skip_serializing_if = "is_zero")]
    pub tags: Vec<String>,
    /// `Client`, `Leafnode` and so on.
    #[serde(skip_serializing_if = "is_zero")]
    pub kind: &'static str,
    /// The client's protocol.
    #[serde(skip_serializing_if = "is_zero")]
    pub client_type: &'static str,
    /// The id that an MQTT client chose.
    #[serde(skip_serializing_if = "is_zero")]
    pub client_id: String,
}
