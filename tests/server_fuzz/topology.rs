//! The servers, their accounts and their limits.
//!
//! `A` and `B` are the noisy accounts; they import from each other. `THIRD` and `SYS` share nothing
//! with them. The servers `n0` and `n1` form a cluster; `edge` is a leaf node of `A` and `THIRD`.
//! In `GRANTS`, only users with random grants or tokens make noise.

use nats_server::Server;
use nats_server::base::Env;
use nats_server::base::fs::MemFs;
use nats_server::config::{Command, parse_args};
use nats_server::logging::{Captured, LogOptions, Logger, Target};
use nats_testkit::issuer::SigningKey;
use std::path::Path;
use std::sync::{Arc, LazyLock};

/// The number of the leaf node; the cluster's servers are 0 and 1.
pub const EDGE: u16 = 2;
pub const MAX_PAYLOAD: usize = 1 << 20;
pub const MAX_CONSUMERS: u64 = 16;
pub const MAX_ACK_PENDING: i64 = 2000;
/// Part of all that the noisy accounts must never see. No generator knows it.
pub const SECRET: &str = "s3cret";
pub const THIRD_USER: &str = "third-s3cret";
pub const SYSTEM_USER: &str = "admin-s3cret";
/// The user with grants, and the user of its account who may do anything.
pub const GRANTEE: &str = "grantee";
pub const KEEPER: &str = "keeper";
/// Signs tokens for the account `GRANTS`.
pub static ISSUER: LazyLock<SigningKey> = LazyLock::new(|| SigningKey::new("k", "EdDSA"));
/// Time zones on the servers' disks, with the rule that holds after their last transition.
pub const ZONES: [(&str, &str); 3] =
    [("Fixed", "UTC0"), ("Europe/Summer", "CET-1CEST,M3.5.0,M10.5.0/3"), ("right/Ruleless", "")];

/// A listener; the port of a server is this plus its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    Client = 4220,
    Route = 6220,
    Leaf = 7420,
    Mqtt = 1880,
    WebSocket = 8080,
    Monitor = 8220,
}

impl Port {
    pub fn of(self, server: u16) -> u16 {
        self as u16 + server
    }
}

fn accounts(seed: u64) -> String {
    let grants = crate::noise::grants::of_seed(seed);
    let jetstream = format!(
        "jetstream {{ max_file: 8MB, max_mem: 8MB, max_streams: 24, \
         max_consumers: {MAX_CONSUMERS}, max_ack_pending: {MAX_ACK_PENDING} }}"
    );
    let noisy = |own: &str, other: &str, users: &str| {
        format!(
            r#"{own} {{
            {jetstream}
            users: [{{user: {own}, password: p, publish_rate {{msgs: 100k, burst: 100}}}}, {users}]
            publish_rate {{ bytes: 1GB, burst: 1MB }}
            mappings {{ "mapped.*": "s0.{{{{wildcard(1)}}}}" }}
            exports: [
                {{stream: "news.>"}}
                {{service: "help.>", latency: {{sampling: 100, subject: "x.latency"}}}}
                {{service: "$JS.API.CONSUMER.MSG.NEXT.*.*", response_type: stream}}
                {{service: "$JS.API.CONSUMER.CREATE.>"}}
                {{service: "$JS.API.DIRECT.GET.>", response_type: stream}}
            ]
            imports: [
                {{stream: {{account: {other}, subject: "news.>"}}, prefix: other}}
                {{service: {{account: {other}, subject: "help.{other}.>"}}, to: "other.help.>"}}
                {{service: {{account: {other}, subject: "$JS.API.CONSUMER.MSG.NEXT.*.*"}},
                    to: "other.API.CONSUMER.MSG.NEXT.*.*"}}
                {{service: {{account: {other}, subject: "$JS.API.CONSUMER.CREATE.>"}},
                    to: "other.API.CONSUMER.CREATE.>"}}
                {{service: {{account: {other}, subject: "$JS.API.DIRECT.GET.>"}},
                    to: "other.API.DIRECT.GET.>"}}
            ] }}"#
        )
    };
    let limited = r#"
        {user: warden, password: p}
        {user: allowed, password: p, permissions: {
            publish: ["ok.>", "$JS.API.INFO"], subscribe: {deny: "hidden.>"}}}
        {user: denied, password: p, permissions: {
            publish: {deny: "locked.>"}, subscribe: {deny: "hidden.>"}}}"#;
    format!(
        "system_account: SYS
        token_issuers: [{{ name: t, issuer: fuzz, audience: nats, keys_file: /etc/keys.json, rules: [{{
            claims {{ sub: '*' }}, account: GRANTS, permissions {{ subscribe: '$CAN.inbox', publish: [
                '$CAN.read.VAULT.vault.{{{{claim(part)}}}}.>', '$CAN.kv-write.VAULT.{{{{claim(part)}}}}.>'] }} }}] }}]
        accounts {{
            SYS {{ users: [{{user: {SYSTEM_USER}, password: p}}] }}
            THIRD {{ jetstream: on, limits: {{max_connections: 50}},
                users: [{{user: {THIRD_USER}, password: p}}] }}
            GRANTS {{ {jetstream}, users: [{{user: {KEEPER}, password: p}}
                {{user: {GRANTEE}, password: p,
                    permissions: {{publish: {grants:?}, subscribe: '$CAN.inbox'}}}}] }}
            {}
            {}
        }}",
        noisy("A", "B", limited),
        noisy("B", "A", ""),
    )
}

pub fn config(n: u16, seed: u64) -> String {
    let port = |port: Port| port.of(n);
    let common = format!(
        "port: {}, max_payload: {MAX_PAYLOAD}, max_pending: 8MB, ping_interval: \"1h\", \
         ping_max: 1000",
        port(Port::Client)
    );
    if n == EDGE {
        let remote = |account: &str, user: &str, server: u16| {
            let port = Port::Leaf.of(server);
            format!("{{account: {account}, url: \"nats://{user}:p@127.0.0.1:{port}\"}}")
        };
        return format!(
            "server_name: edge, {common}
            accounts {{
                A {{ users: [{{user: A, password: p}}] }}
                THIRD {{ users: [{{user: {THIRD_USER}, password: p}}] }}
            }}
            leafnodes {{ remotes: [{}, {}] }}",
            remote("A", "A", 0),
            remote("THIRD", THIRD_USER, 1),
        );
    }
    format!(
        "server_name: n{n}, {common}, http_port: {}
        jetstream {{ store_dir: /store, max_file: 1GB, max_mem: 1GB }}
        cluster {{ name: C, port: {}, pool_size: 1, routes: [\"nats://127.0.0.1:{}\"] }}
        leafnodes {{ port: {}, compression: s2_fast }}
        mqtt {{ port: {}, stream_replicas: 1, max_ack_pending: 100 }}
        websocket {{ port: {}, no_tls: true, compression: true, token_cookie: jwt }}
        {}",
        port(Port::Monitor),
        port(Port::Route),
        Port::Route.of(1 - n),
        port(Port::Leaf),
        port(Port::Mqtt),
        port(Port::WebSocket),
        accounts(seed),
    )
}

/// A zone file (RFC 8536) with one transition in the past.
fn zone_file(rule: &str) -> Vec<u8> {
    let (offset, name) = if rule.starts_with("CET") { (3600_i32, b"CET\0") } else { (0, b"UTC\0") };
    let block = |transition: &[u8]| {
        let counts = [0_u32, 0, 0, 1, 1, 4].map(u32::to_be_bytes).concat();
        [b"TZif2", &[0; 15][..], &counts, transition, &[0], &offset.to_be_bytes(), &[0, 0], name]
            .concat()
    };
    let (old, new) = (1_700_000_000_i32.to_be_bytes(), 1_700_000_000_i64.to_be_bytes());
    [block(&old), block(&new), format!("\n{rule}\n").into_bytes()].concat()
}

pub struct Node {
    pub server: Server,
    pub log: Captured,
}

/// Starts a server on a machine of its own in the network of `network`.
pub async fn start(network: &Env, config: &str) -> Node {
    let env = network.neighbour(Arc::new(MemFs::default()));
    let write = |path: &str, content: &[u8]| {
        let path = Path::new(path);
        env.fs().create_dir_all(path.parent().expect("a folder")).expect("memory takes it");
        env.fs().write(path, content, 0o644).expect("memory takes it");
    };
    write("/etc/server.conf", config.as_bytes());
    write("/etc/keys.json", format!(r#"{{"keys":[{}]}}"#, ISSUER.public()).as_bytes());
    for (name, rule) in ZONES {
        write(&format!("/usr/share/zoneinfo/{name}"), &zone_file(rule));
    }
    let options = match parse_args(&env, &["-c".to_owned(), "/etc/server.conf".to_owned()]) {
        Ok(Command::Run { options, .. }) => *options,
        Ok(other) => panic!("not a command to run: {other:?}"),
        Err(e) => panic!("{}", e.stderr),
    };
    let log = Captured::default();
    let target = LogOptions { target: Target::Capture(log.clone()), ..LogOptions::default() };
    let logger = Logger::new(&env, &target).expect("memory takes it");
    let server = Server::start_with_log(env, logger, options).await.expect("it starts");
    Node { server, log }
}
