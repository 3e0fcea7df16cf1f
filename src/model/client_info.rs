//! The description of a connection in system events. Go: `ClientInfo` in `server/events.go`.

use super::time::Time;
use crate::base::duration::GoDuration;
use crate::base::json::is_zero;
use crate::base::limits::{PROPOSED_TAGS_MAX, PROPOSED_TEXT_MAX};
use serde::Serialize;

/// Describes a connection in system events. Holds no secrets.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ClientInfo {
    /// When the client connected.
    #[serde(skip_serializing_if = "is_zero")]
    pub start: Option<Time>,
    /// The client's address.
    #[serde(skip_serializing_if = "is_zero")]
    pub host: String,
    /// The connection id (CID).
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
    /// Language of the client library.
    #[serde(skip_serializing_if = "is_zero")]
    pub lang: String,
    /// Version of the client library.
    #[serde(rename = "ver", skip_serializing_if = "is_zero")]
    pub version: String,
    /// Round-trip time to the client.
    #[serde(skip_serializing_if = "is_zero")]
    pub rtt: GoDuration,
    /// The client's server.
    #[serde(skip_serializing_if = "is_zero")]
    pub server: String,
    /// The cluster of that server.
    #[serde(skip_serializing_if = "is_zero")]
    pub cluster: String,
    /// Other clusters reachable from the client's cluster, nearest first.
    #[serde(rename = "alts", skip_serializing_if = "is_zero")]
    pub alternates: Vec<String>,
    /// When the client disconnected.
    #[serde(skip_serializing_if = "is_zero")]
    pub stop: Option<Time>,
    /// Its user's JWT, unless that is a bearer token.
    #[serde(skip_serializing_if = "is_zero")]
    pub jwt: String,
    /// The key that signed the user's JWT.
    #[serde(skip_serializing_if = "is_zero")]
    pub issuer_key: String,
    /// The account's name tag in connection events; the user's elsewhere.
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

impl ClientInfo {
    /// Without the JWT, and with only the start of what the client or its JWT's issuer chose.
    pub(crate) fn shortened(mut self) -> Self {
        self.jwt.clear();
        self.tags.truncate(PROPOSED_TAGS_MAX);
        let Self { user, name, lang, version, name_tag, client_id, tags, .. } = &mut self;
        for text in [user, name, lang, version, name_tag, client_id].into_iter().chain(tags) {
            text.truncate(text.floor_char_boundary(PROPOSED_TEXT_MAX));
        }
        self
    }
}
