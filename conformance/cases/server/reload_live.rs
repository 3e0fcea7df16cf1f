//! Reloaded options take effect on connections that were there before.

use super::accounts::{Asker, enter};
use super::client::slow::flood;
use crate::Cx;
use crate::cases::peers::{CLUSTER, leaf, route, settle};
use crate::cases::sites::{amend, next_json, subscribed, with_system};
use crate::kit::tls::{Authority, Identity, TlsClient};
use crate::kit::{PATIENCE, eventually, free_port};
use rustls::{CipherSuite, NamedGroup};
use serde_json::json;

crate::cases! {
    "server/reload_test.go",
    wire pings => [],
    wire what_is_traced => [],
    wire tags_traces_and_default_permissions => [],
    wire a_broken_certificate_of_any_block_changes_nothing => [],
    cluster mappings_beside_jetstream => ["TestConfigReloadGlobalAccountWithMappingAndJetStream"],
    better write_deadline => "reload-write-deadline",
    wire route_pings => [],
    wire remote_syslog => [],
    wire suites_and_curves => [],
    wire a_user_needs_a_proxy => [],
}

async fn pings(cx: Cx) {
    crate::exercises!("config_keys", "top|ping_interval", "top|ping_max");
    let server = cx.server("ping_interval: '1s', ping_max: 1000").await;
    let mut c = server.raw_connected().await.manual_pongs();
    c.expect("PING\r\n").await;
    // At the former interval, these would take longer than the kit waits.
    server.reload("ping_interval: '10ms', ping_max: 30").await;
    let rest = c.read_to_close().await;
    assert_eq!(rest, "PING\r\n".repeat(29) + "-ERR 'Stale Connection'\r\n");
}

async fn what_is_traced(cx: Cx) {
    crate::exercises!("gap_areas", "14.5");
    crate::exercises!(
        "config_keys",
        "top|max_traced_msg_len",
        "top|trace_headers",
        "top|trace_verbose"
    );
    let accounts = with_system("A { users: [{user: a, password: a}] }");
    let server = cx.server(&accounts).await;
    let mut clients = [enter(&server, "a").await, enter(&server, "sys").await];
    for (options, client, shown, hidden) in [
        ("trace: true, max_traced_msg_len: 4", 0, "[\"NATS...\"]", "Color"),
        ("trace_headers: true", 0, "Color: red", "body"),
        ("trace_verbose: true", 1, "body", "NATS..."),
    ] {
        server.reload(&format!("{accounts}{options}")).await;
        let from = server.log().len();
        clients[client].send("HPUB foo 24 28\r\nNATS/1.0\r\nColor: red\r\n\r\nbody\r\n").await;
        let line = server.log_line_from(from, shown).await;
        assert!(!line.contains(hidden), "{line}");
    }
}

async fn tags_traces_and_default_permissions(cx: Cx) {
    crate::exercises!(
        "config_keys",
        "top|server_tags",
        "accounts.<acc>|msg_trace",
        "accounts.<acc>|default_permissions"
    );
    crate::exercises!("gap_areas", "5.8");
    let config =
        |more: &str| with_system(&format!("A {{ users: [{{user: a, password: a}}]\n{more} }}"));
    let server = cx.server(&config("default_permissions { publish { deny: one } }")).await;
    server.allow_errors("Publish Violation");
    let mut sys = Asker::new(&server, "sys").await;
    let mut a = subscribed(enter(&server, "a").await, &["*"]).await;
    // Often enough for both verdicts to be cached.
    let mut only = async |allowed: &str, denied: &str| {
        for _ in 0..5 {
            a.send(format!("PUB {denied} 0\r\n\r\nPUB {allowed} 0\r\n\r\n")).await;
            a.expect_err(&format!("Permissions Violation for Publish to {denied:?}")).await;
            assert_eq!(a.read_msg().await.subject, allowed);
        }
    };
    only("two", "one").await;
    server
        .reload(
            &(config("default_permissions { publish { deny: two } }, msg_trace: traces")
                + "server_tags: [blue]"),
        )
        .await;
    only("one", "two").await;
    let block =
        "NATS/1.0\r\ntraceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01\r\n\r\n";
    a.send(format!("HPUB no.body {0} {0}\r\n{block}\r\n", block.len())).await;
    assert_eq!(a.read_msg().await.subject, "traces");
    sys.send("$SYS.REQ.SERVER.PING", r#"{"tags":["blue"]}"#).await;
    assert_eq!(next_json(&mut sys.raw).await["server"]["tags"], json!(["blue"]));
}

async fn a_broken_certificate_of_any_block_changes_nothing(cx: Cx) {
    crate::exercises!("gap_areas", "14.3");
    let Identity { cert, key } = Authority::new(cx.dir(), "ca").issue(&["localhost"]);
    let broken = cx.file("broken.pem", "no certificate");
    for block in ["cluster { name: A,", "gateway { name: A,", "leafnodes {", "websocket {"] {
        let config = |cert, max| {
            format!(
                "max_payload: {max}\n{block} listen: '127.0.0.1:-1', tls {{ cert_file: {cert:?}, key_file: {key:?} }} }}"
            )
        };
        let server = cx.server(&config(&cert, 100)).await;
        let line = server.reload_refused(&config(&broken, 200)).await;
        assert!(line.contains("certificate/key pair"), "{line}");
        assert_eq!(server.varz().await["max_payload"], 100);
    }
}

async fn mappings_beside_jetstream(cx: Cx) {
    crate::exercises!("http_endpoints", "/raftz|group");
    let ports = [(); 3].map(|()| free_port());
    let routes = json!(ports.map(|port| format!("nats://127.0.0.1:{port}")));
    let mut servers = Vec::new();
    for port in ports {
        let config = format!(
            "server_name: S{port}, jetstream {{ store_dir: '{{dir}}/{port}' }}, mappings {{ orig: to.before }}
            cluster {{ name: C, listen: '127.0.0.1:{port}', routes: {routes} }}
            accounts {{ $SYS {{ users: [{{user: sys, password: sys}}] }} }}");
        let server = cx.server(&config).await;
        server.allow_lost_peers();
        servers.push(server);
    }
    let options = async_nats::ConnectOptions::new().request_timeout(Some(PATIENCE / 10));
    let client = servers[0].client_with(options).await;
    let succeeds = async |subject: &'static str, body: &'static str| {
        let is_stream = |answer: async_nats::Message| {
            String::from_utf8_lossy(&answer.payload).contains(r#""leader":"S"#)
        };
        eventually(3 * PATIENCE, async || {
            client.request(subject, body.into()).await.is_ok_and(is_stream)
        })
        .await;
    };
    succeeds("$JS.API.STREAM.CREATE.S", r#"{"name":"S","num_replicas":3,"retention":"interest"}"#)
        .await;
    let mut c = subscribed(servers[0].raw_connected().await, &["to.*"]).await;
    for to in ["to.before", "to.after"] {
        for server in &servers {
            amend(server, "to.before", to).await;
        }
        c.send("PUB orig 0\r\n\r\n").await;
        assert_eq!(c.read_msg().await.subject, to);
        succeeds("$JS.API.STREAM.INFO.S", "").await;
    }
    // The servers still form their group, as HTTP and the system account tell.
    let mut sys = Asker::new(&servers[0], "sys").await;
    sys.send("$SYS.REQ.SERVER.PING.RAFTZ", r#"{"group":"_meta_"}"#).await;
    for raftz in
        [&next_json(&mut sys.raw).await["data"], &servers[0].json("/raftz?group=_meta_").await]
    {
        assert_eq!(raftz["$SYS"]["_meta_"]["size"], 3, "{raftz}");
    }
}

async fn write_deadline(cx: Cx) {
    crate::exercises!("config_keys", "top|write_deadline");
    let config =
        format!("{CLUSTER}leafnodes {{ listen: '127.0.0.1:-1' }}\nwrite_deadline: '700ms'");
    for interest in ["SUB foo 1", "RS+ $G foo", "LS+ foo"] {
        let server = cx.server(&config).await;
        server.allow_lost_peers();
        let mut stalled = match interest {
            "SUB foo 1" => server.raw_connected().await,
            "LS+ foo" => leaf(&server, json!({"name": "leaf"})).await,
            _ => route(&server, "other").await,
        };
        stalled.send(format!("{interest}\r\n")).await;
        settle(&mut stalled).await;
        amend(&server, "700ms", "300ms").await;
        flood(&server).await;
        let line = server.log_line("WriteDeadline of").await;
        assert!(line.contains(if cx.on_upstream() { "700ms" } else { "300ms" }), "{line}");
    }
}

async fn route_pings(cx: Cx) {
    crate::exercises!("config_keys", "cluster|ping_interval", "cluster|ping_max");
    let pings = "ping_interval: '1s', ping_max: 1000";
    let server = cx.server(&CLUSTER.replace("name: C,", &format!("name: C, {pings},"))).await;
    server.allow_lost_peers();
    let mut silent = route(&server, "other").await.manual_pongs();
    // At the former settings, the route would stay longer than the kit waits.
    amend(&server, pings, "ping_interval: '10ms', ping_max: 3").await;
    assert!(silent.read_to_close().await.contains("Stale Connection"));
}

async fn remote_syslog(cx: Cx) {
    crate::exercises!("config_keys", "top|remote_syslog");
    let server = cx.server("").await;
    for _ in 0..2 {
        let daemon = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let config = std::fs::read_to_string(server.config_path()).unwrap();
        let rest = config.split("\nremote_syslog").next().unwrap();
        let line = format!("remote_syslog: 'udp://{}'", daemon.local_addr().unwrap());
        // The kit's `reload` waits for a line in the log that this reload turns off.
        std::fs::write(server.config_path(), format!("{rest}\n{line}")).unwrap();
        server.signal(rustix::process::Signal::HUP);
        let mut datagram = [0; 1024];
        eventually(PATIENCE, async || {
            let len = daemon.try_recv(&mut datagram).unwrap_or(0);
            String::from_utf8_lossy(&datagram[..len]).contains("Reloaded server configuration")
        })
        .await;
    }
}

async fn suites_and_curves(cx: Cx) {
    crate::exercises!("config_keys", "tls|cipher_suites", "tls|curve_preferences");
    let Identity { cert, key } = Authority::new(cx.dir(), "ca").issue(&["localhost"]);
    let config = |suite: &str, curve: &str| {
        format!(
            "tls {{ cert_file: {cert:?}, key_file: {key:?}, timeout: 5, curve_preferences: [{curve}]
                cipher_suites: [TLS_ECDHE_ECDSA_WITH_{suite}] }}"
        )
    };
    static TLS_1_2: &[&rustls::SupportedProtocolVersion] = &[&rustls::version::TLS12];
    let clients = [
        TlsClient::new()
            .versions(TLS_1_2)
            .suites(&[CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384]),
        TlsClient::new().groups(&[NamedGroup::secp384r1]),
    ];
    let server = cx.server(&config("AES_128_GCM_SHA256", "CurveP256")).await;
    server.allow_errors("TLS handshake error");
    for client in &clients {
        let mut c = server.raw().await;
        c.info().await;
        c.start_tls_refused(client).await;
    }
    server.reload(&config("AES_256_GCM_SHA384", "CurveP256, CurveP384")).await;
    for client in &clients {
        let mut c = server.raw_tls(client).await;
        c.connect(json!({"verbose": false})).await;
        c.flush().await;
    }
}

async fn a_user_needs_a_proxy(cx: Cx) {
    crate::exercises!("config_keys", "authorization.users[]|proxy_required");
    let users = "{user: a, password: a, proxy_required: false}, {user: b, password: b}";
    let server = cx.server(&format!("authorization {{ users: [{users}] }}")).await;
    server.allow_errors("authentication error");
    let (mut a, mut b) = (enter(&server, "a").await, enter(&server, "b").await);
    amend(&server, "proxy_required: false", "proxy_required: true").await;
    a.expect_err("Authorization Violation").await;
    b.flush().await;
}
