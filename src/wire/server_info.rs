//! The `INFO` and `CONNECT` that servers send to each other.

use serde::{Deserialize, Serialize};

/// An `INFO` between servers. As upstream, empty fields are left out, and missing ones are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs)]
pub struct ServerInfo {
    pub server_id: String,
    pub server_name: String,
    pub version: String,
    /// Level of the protocol between servers.
    pub proto: i64,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub git_commit: String,
    pub go: String,
    pub host: String,
    pub port: i64,
    pub headers: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub auth_required: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub tls_required: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub tls_verify: bool,
    pub max_payload: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub jetstream: bool,
    /// The URL by which others reach the server, if it announces one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ip: String,
    /// The connection's id on the sending server.
    #[serde(skip_serializing_if = "is_default")]
    pub client_id: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub nonce: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// Whether the server chose its cluster's name itself.
    #[serde(skip_serializing_if = "is_default")]
    pub cluster_dynamic: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub domain: String,
    /// The server's URLs for clients.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub connect_urls: Vec<String>,
    /// The server's WebSocket URLs for clients.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ws_connect_urls: Vec<String>,
    /// Whether the server is in lame duck mode.
    #[serde(skip_serializing_if = "is_default")]
    pub ldm: bool,
    /// The compression mode that the sender requests.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub compression: String,
    /// Whether this answers a `CONNECT`.
    #[serde(skip_serializing_if = "is_default")]
    pub connect_info: bool,
    /// The sender's account that this connection is bound to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub remote_account: String,
    /// Whether `remote_account` is the system account.
    #[serde(skip_serializing_if = "is_default")]
    pub acc_is_sys: bool,
    /// The sender's import permissions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub import: Option<Subjects>,
    /// The sender's export permissions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export: Option<Subjects>,
    /// Whether the server supports origin clusters in the messages of leaf nodes.
    #[serde(skip_serializing_if = "is_default")]
    pub lnoc: bool,
    /// Whether the server also supports origin clusters in `LS-`.
    #[serde(skip_serializing_if = "is_default")]
    pub lnocu: bool,
    /// Whether the server also supports the origin `_`, for leaf nodes without a cluster.
    #[serde(skip_serializing_if = "is_default")]
    pub ln: bool,
    /// Whether the server answers a `CONNECT` with another `INFO`.
    #[serde(skip_serializing_if = "is_default")]
    pub info_on_connect: bool,
    /// The size of the route pool; 0 without one.
    #[serde(skip_serializing_if = "is_default")]
    pub route_pool_size: i64,
    /// This connection's index in the route pool.
    #[serde(skip_serializing_if = "is_default")]
    pub route_pool_idx: i64,
    /// The account that this route is pinned to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub route_account: String,
    /// Correlates a request for an account's dedicated route with its response.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub route_acc_add_reqid: String,
    /// Whether the receiver passes this INFO on to other servers.
    #[serde(skip_serializing_if = "is_default")]
    pub gossip_mode: u8,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub gateway: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gateway_urls: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub gateway_url: String,
    /// A command for the receiving gateway; see `conn::gateway`.
    #[serde(skip_serializing_if = "is_default")]
    pub gateway_cmd: u8,
    /// The command's argument, in base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub gateway_cmd_payload: String,
    /// Whether the server supports the current prefix of reply subjects.
    #[serde(skip_serializing_if = "is_default")]
    pub gateway_nrp: bool,
    /// Whether the server uses interest-only mode for all accounts.
    #[serde(skip_serializing_if = "is_default")]
    pub gateway_iom: bool,
    /// Whether the gateway takes messages that name their cluster of leaf nodes, as routes do.
    /// Upstream's servers lack this field.
    #[serde(skip_serializing_if = "is_default")]
    pub gateway_origins: bool,
    /// Whether the server of a route or gateway knows the paths of users in subjects. Upstream's
    /// servers lack this field.
    #[serde(skip_serializing_if = "is_default")]
    pub user_paths: bool,
    /// Leaf nodes before 2.15 take a hub without this list for the wrong port, so it may be empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leafnode_urls: Option<Vec<String>>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub xkey: String,
}

impl ServerInfo {
    /// Whether the server names the origin in `LS+` but not in `LS-`, as early releases of 2.10 do.
    pub fn omits_unsub_origin(&self) -> bool {
        self.lnoc && !self.lnocu
    }
}

/// Allowed and denied subjects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Subjects {
    /// Allowed subjects; `None` allows everything that is not denied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow: Option<Vec<String>>,
    /// Denied subjects, which take precedence.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny: Vec<String>,
}

/// A `CONNECT` between servers of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs)]
pub struct ServerConnect {
    pub echo: bool,
    pub verbose: bool,
    pub pedantic: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pass: String,
    pub tls_required: bool,
    pub headers: bool,
    /// The server's id.
    pub name: String,
    pub cluster: String,
    #[serde(skip_serializing_if = "is_default")]
    pub cluster_dynamic: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub lnoc: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub lnocu: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub ln: bool,
    /// The gateway name; set only by gateways.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub gateway: String,
    /// The client language; set only by clients.
    #[serde(skip_serializing)]
    pub lang: String,
}

/// A `CONNECT` of a leaf node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs)]
pub struct LeafConnect {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub nkey: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub jwt: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sig: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pass: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub auth_token: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub server_id: String,
    /// The leaf node's JetStream domain.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub domain: String,
    /// The server's name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The soliciting side acts as the hub.
    #[serde(skip_serializing_if = "is_default")]
    pub is_hub: bool,
    /// The leaf node does not want the interest of other leaf nodes.
    #[serde(skip_serializing_if = "is_default")]
    pub isolate: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    #[serde(skip_serializing_if = "is_default")]
    pub headers: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub jetstream: bool,
    /// Subjects that must not be sent to the leaf node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny_pub: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub compress_mode: String,
    /// The account on the leaf node.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub remote_account: String,
    /// Level of the protocol between servers.
    #[serde(skip_serializing_if = "is_default")]
    pub protocol: i64,
    /// Whether the leaf node takes a [`Notice`]. Upstream's servers lack this field.
    #[serde(skip_serializing_if = "is_default")]
    pub notices: bool,
    /// The gateway name; set only by gateways.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub gateway: String,
    /// The client language; set only by clients.
    #[serde(skip_serializing)]
    pub lang: String,
}

/// The field `notice` of an `INFO` on a leaf connection. Upstream's servers do not know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Notice {
    /// The sender's payload limit for this connection, bytes.
    MaxPayload(Option<usize>),
    /// The ids of the imports that the sender applies itself.
    Imports(Vec<u64>),
    /// A request that the sender got has reached nobody there.
    #[allow(missing_docs)]
    NoResponders { subject: String, reply: String },
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The protocol line of `verb` with this JSON.
pub fn line(verb: &str, value: &impl Serialize) -> Vec<u8> {
    let mut line = [verb.as_bytes(), b" "].concat();
    serde_json::to_writer(&mut line, value).expect("plain fields always serialize");
    line.extend_from_slice(b"\r\n");
    line
}
