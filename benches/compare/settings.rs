//! Configuration files for the scenarios that need one.

use std::fmt::Write;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::{ClientConfig, RootCertStore};

use crate::Result;
use crate::conn::Target;
use crate::shapes::setup::Setup;

/// How a server is configured.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Settings {
    /// No configuration file.
    Plain,
    Tls,
    /// Users whose permissions list subjects to publish and to subscribe to.
    Permissions,
    /// A caller with an `allow` list, and a service that may only respond.
    Service,
    /// The same with grants for both, which upstream does not have.
    Grants,
    /// 100 subject mappings.
    Mappings,
    /// 1,000 users with passwords.
    Users,
    JetStream,
    /// JetStream with a sync before every acknowledgement.
    SyncAlways,
    /// Publishers and subscribers are in two accounts, with imports between them.
    Imports,
    /// Two servers of a cluster.
    Route,
    /// A leaf node, where the publishers are, and its hub.
    Leaf,
    Websocket,
    Mqtt,
    /// MQTT with the default limits, under which upstream has only 1,000 subscriptions with QoS 1.
    MqttDefaults,
    /// MQTT on three servers. Clients connect to the first.
    MqttCluster,
    /// Three servers with JetStream; those that `upstream` lists are upstream's in every lane.
    Cluster {
        sync_interval: &'static str,
        upstream: &'static [usize],
    },
    Shape(Setup),
}

/// Where a server listens.
pub struct Ports {
    pub clients: SocketAddr,
    /// For routes, leaf nodes, WebSocket or MQTT.
    pub other: SocketAddr,
    /// For leaf nodes or MQTT, where routes may take the other port.
    pub edge: SocketAddr,
}

/// The name of the first server of a cluster, to which the clients connect.
pub const FIRST: &str = "n0";

impl Settings {
    /// How many servers run.
    pub fn nodes(self) -> usize {
        match self {
            Settings::Route | Settings::Leaf => 2,
            Settings::Cluster { .. } | Settings::MqttCluster => 3,
            Settings::Shape(setup) => setup.nodes,
            _ => 1,
        }
    }

    pub fn is_upstream(self, node: usize) -> bool {
        matches!(self, Settings::Cluster { upstream, .. } if upstream.contains(&node))
    }

    /// How much longer than the disk needs each sync takes.
    pub fn sync_delay(self) -> Option<Duration> {
        match self {
            Settings::Shape(setup) => setup.sync_delay(),
            _ => None,
        }
    }

    /// Where subscribers connect, given the last server's target and the first one's ports.
    pub fn far(self, last: &Target, ports: &Ports) -> Target {
        match self {
            Settings::Imports | Settings::Service | Settings::Grants => {
                Target { login: Some(login(2)), ..last.clone() }
            }
            Settings::Mqtt | Settings::MqttDefaults => Target::plain(ports.other),
            Settings::Shape(_) | Settings::MqttCluster => Target::plain(ports.edge),
            _ => last.clone(),
        }
    }

    /// Writes the file of server number `node` into `folder` and tells `target` how to log in.
    pub fn write(
        self,
        folder: &Path,
        ports: &[Ports],
        node: usize,
        target: &mut Target,
    ) -> Result<Option<PathBuf>> {
        let other = ports[node].other;
        let text = match self {
            Settings::Plain => return Ok(None),
            Settings::Tls => {
                let (text, client) = tls(folder)?;
                target.tls = Some(client);
                text
            }
            Settings::Permissions => {
                target.login = Some(login(1));
                permissions()
            }
            Settings::Service | Settings::Grants => {
                target.login = Some(login(1));
                service(self == Settings::Grants)
            }
            Settings::Mappings => mappings(),
            Settings::Users => {
                target.login = Some(login(500));
                users()
            }
            Settings::JetStream => jetstream(folder, ""),
            Settings::SyncAlways => jetstream(folder, "always"),
            Settings::Imports => {
                target.login = Some(login(1));
                IMPORTS.into()
            }
            Settings::Route => cluster(ports, node),
            Settings::Leaf if node == 0 => {
                format!("leafnodes {{ remotes: [{{ url: 'nats://{}' }}] }}\n", ports[1].other)
            }
            Settings::Leaf => format!("leafnodes {{ listen: '{other}' }}\n"),
            Settings::Websocket => {
                (target.address, target.websocket) = (other, true);
                format!("websocket {{ listen: '{other}', no_tls: true }}\n")
            }
            Settings::Mqtt => mqtt(other) + &jetstream(folder, ""),
            Settings::MqttDefaults => {
                format!("{}jetstream {{ store_dir: {:?} }}\n", mqtt(other), folder.join("store"))
            }
            Settings::MqttCluster => {
                let mqtt = format!("mqtt {{ listen: '{}' }}\n", ports[node].edge);
                cluster(ports, node) + &mqtt + &jetstream(folder, "")
            }
            Settings::Cluster { sync_interval, .. } => {
                cluster(ports, node) + &jetstream(folder, sync_interval)
            }
            Settings::Shape(setup) => setup.text(folder, ports, node, target)?,
        };
        let path = folder.join("server.conf");
        fs::write(&path, text).map_err(|e| e.to_string())?;
        Ok(Some(path))
    }
}

const IMPORTS: &str = "accounts {
  NEAR {
    users: [{ user: user1, password: password-1 }]
    exports: [{ stream: 'load.>' }]
    imports: [{ service: { account: FAR, subject: work.requests } }]
  }
  FAR {
    users: [{ user: user2, password: password-2 }]
    exports: [{ service: work.requests }]
    imports: [{ stream: { account: NEAR, subject: 'load.>' } }]
  }
}
";

pub fn cluster(ports: &[Ports], node: usize) -> String {
    let routes: Vec<String> = ports.iter().map(|p| format!("'nats://{}'", p.other)).collect();
    let (listen, routes) = (ports[node].other, routes.join(", "));
    format!("server_name: n{node}\ncluster {{ name: C, listen: '{listen}', routes: [{routes}] }}\n")
}

fn mqtt(address: SocketAddr) -> String {
    format!("server_name: mqtt\nmqtt {{ listen: '{address}' }}\n")
}

fn login(user: usize) -> (String, String) {
    (format!("user{user}"), format!("password-{user}"))
}

fn permissions() -> String {
    let mut text = String::from("authorization {\n  users = [\n");
    for user in 0..10 {
        let (name, password) = login(user);
        let _ = write!(
            text,
            r#"    {{ user: {name}, password: "{password}", permissions: {{
      publish: {{ allow: ["load.>", "orders.*.new", "orders.*.done", "_INBOX.>", "audit.{user}"],
                 deny: ["load.secret.>", "admin.>"] }}
      subscribe: {{ allow: ["load.>", "orders.>", "_INBOX.>", "news.*"],
                   deny: ["load.secret.*", "audit.>"] }} }} }}
"#
        );
    }
    text + "  ]\n}\n"
}

fn service(has_grants: bool) -> String {
    let (inbox, more) = match has_grants {
        true => ("$CAN.inbox", "'$CAN.kv-read.CONFIG'"),
        false => ("_INBOX.>", "audit"),
    };
    format!(
        "authorization {{ users: [
  {{ user: user1, password: password-1, permissions: {{
    publish: [work.requests, {more}], subscribe: '{inbox}' }} }}
  {{ user: user2, password: password-2, permissions: {{
    publish: [{more}], subscribe: [work.requests, '{inbox}'], allow_responses: true }} }}
] }}
"
    )
}

fn mappings() -> String {
    let mut text = String::from("mappings = {\n");
    for number in 0..100 {
        let _ = writeln!(text, "  \"old.{number:02}\": \"new.{number:02}\"");
    }
    text + "}\n"
}

fn users() -> String {
    let mut text = String::from("authorization {\n  users = [\n");
    for user in 0..1000 {
        let (name, password) = login(user);
        let _ = writeln!(text, "    {{ user: {name}, password: \"{password}\" }}");
    }
    text + "  ]\n}\n"
}

/// An empty `sync_interval` leaves each server its own default.
fn jetstream(folder: &Path, sync_interval: &str) -> String {
    let option = format!("sync_interval: {sync_interval}");
    jetstream_with(folder, if sync_interval.is_empty() { "" } else { &option })
}

pub fn jetstream_with(folder: &Path, option: &str) -> String {
    let store = folder.join("store");
    let limits = "limits { default_max_consumers: -1 }";
    format!("jetstream {{\nstore_dir: {store:?}\n{option}\n{limits}\n}}\n")
}

/// A certificate of our own for 127.0.0.1, the configuration that serves it and a client that
/// trusts it.
pub fn tls(folder: &Path) -> Result<(String, Arc<ClientConfig>)> {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])
        .map_err(|e| format!("making a certificate: {e}"))?;
    let (cert, key) = (folder.join("cert.pem"), folder.join("key.pem"));
    fs::write(&cert, issued.cert.pem()).map_err(|e| e.to_string())?;
    fs::write(&key, issued.signing_key.serialize_pem()).map_err(|e| e.to_string())?;
    let mut roots = RootCertStore::empty();
    roots.add(issued.cert.der().clone()).map_err(|e| e.to_string())?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|e| e.to_string())?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let (cert, key) = (cert.display(), key.display());
    let text = format!("tls {{ cert_file: \"{cert}\", key_file: \"{key}\", timeout: 5 }}\n");
    Ok((text, Arc::new(client)))
}
