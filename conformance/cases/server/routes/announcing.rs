//! What clients and the log are told about other servers.

use crate::Cx;
use crate::cases::jwt::Operator;
use crate::cases::peers::route_to;
use crate::cases::superclusters;
use crate::cases::traffic::{holds_subs, meshed, received};
use crate::cases::ws::{Opening, Ws};
use crate::kit::tls::Authority;
use crate::kit::{Raw, Server, free_port};
use rustix::process::Signal;
use serde_json::{Value, json};

crate::cases! {
    "server/server_test.go",
    cluster lame_ducks_withdraw_their_addresses => ["TestLameDuckModeInfo"],
    cluster advertised_addresses_come_and_go => ["TestClientAdvertiseInCluster", "server/websocket_test.go::TestWSAdvertise"],
    cluster browsers_on_other_servers => ["server/websocket_test.go::TestWSNoCorruptionWithFrameSizeLimit", "server/norace_2_test.go::TestNoRaceWSNoCorruptionWithFrameSizeLimit"],
    wire every_third_attempt_is_reported => ["TestConnectErrorReports"],
    cluster every_third_reconnect_is_reported => ["TestReconnectErrorReports"],
    wire insecure_tls_is_warned_of => ["TestInsecureSkipVerifyWarning"],
    wire an_account_with_a_smaller_payload => ["test/maxpayload_test.go::TestAsyncInfoWithSmallerMaxPayload"],
    library the_configured_cluster_block => ["server/routes_test.go::TestRouteConfig"],
    not_applicable "test/gateway_test.go::TestGatewaySubjectInterest" => "needs a test hook that turns interest-only mode off; no released server refuses subjects",
    not_applicable "server/routes_test.go::TestS2WriterOptionsForFastCompression" => "checks that a list of options for Go's S2 library is not empty",
    not_applicable "server/routes_test.go::TestRouteFailedConnRemovedFromTmpMap" => "looks at the size of a private map",
}

/// A server that advertises `<name>:1` to clients, and `<name>:2` to those over WebSocket.
async fn advertising(cx: &Cx, name: &str, seed: Option<&Server>) -> Server {
    let server = cx.server(&advertising_config(name, seed)).await;
    server.allow_lost_peers();
    server
}

fn advertising_config(name: &str, seed: Option<&Server>) -> String {
    format!(
        "no_sys_acc: true\nclient_advertise: '{name}:1'\nlame_duck_grace_period: '100s'\n\
         cluster {{ name: C, listen: '127.0.0.1:-1', pool_size: -1, routes: [{}] }}\n\
         websocket {{ listen: '127.0.0.1:-1', no_tls: true, advertise: '{name}:2' }}",
        seed.map(route_to).unwrap_or_default()
    )
}

/// A client of each kind that takes further INFOs.
struct Listeners(Raw, Ws);

impl Listeners {
    async fn of(server: &Server) -> Self {
        let options = json!({"verbose": false, "protocol": 1});
        let (mut raw, mut ws) = (server.raw().await, Opening::new().open(server).await);
        raw.connect(options.clone()).await;
        ws.send(&format!("CONNECT {options}\r\n")).await;
        // The first PONG is followed by an INFO.
        for _ in 0..2 {
            received(&mut raw).await;
            ws.send("PING\r\n").await;
            while ws.line().await != "PONG" {}
        }
        Self(raw, ws)
    }

    /// The next INFO must name these servers.
    async fn hear_of(&mut self, names: &[&str], lame: bool) {
        let mut framed = self.1.line().await;
        while framed == "PING" {
            framed = self.1.line().await;
        }
        for (line, port) in [(self.0.expect_re("^INFO .*").await.remove(0), 1), (framed, 2)] {
            let info: Value = serde_json::from_str(&line["INFO ".len()..]).unwrap();
            let mut urls: Vec<String> =
                serde_json::from_value(info["connect_urls"].clone()).unwrap_or_default();
            urls.sort();
            assert!(
                urls.into_iter().eq(names.iter().map(|name| format!("{name}:{port}"))),
                "{names:?}: {info}"
            );
            assert_eq!(info["ldm"] == true, lame);
        }
    }
}

async fn lame_ducks_withdraw_their_addresses(cx: Cx) {
    const NAMES: [&str; 4] = ["a", "b", "c", "d"];
    let mut servers = vec![advertising(&cx, "a", None).await];
    let mut clients = Listeners::of(&servers[0]).await;
    for at in 1..4 {
        servers.push(advertising(&cx, NAMES[at], servers.first()).await);
        clients.hear_of(&NAMES[..=at], false).await;
    }
    // Without a client, a lame duck ends at once.
    let _staying = Listeners::of(&servers[2]).await;
    servers[0].signal(Signal::USR2);
    clients.hear_of(&["b", "c", "d"], true).await;
    servers[2].signal(Signal::USR2);
    clients.hear_of(&["b", "d"], false).await;
    servers[3].stop().await;
    clients.hear_of(&["b"], false).await;
}

async fn advertised_addresses_come_and_go(cx: Cx) {
    let config = "websocket { listen: '127.0.0.1:-1', no_tls: true, advertise: 'x:host:y' }";
    let exit = cx.launch().config(config).run().await;
    assert!(exit.stderr.contains("Unable to get websocket connect URLs"), "{exit:?}");
    let mut servers = vec![advertising(&cx, "a", None).await];
    let mut clients = Listeners::of(&servers[0]).await;
    // Two servers behind one load balancer: its address stays as long as either does.
    for _ in 0..2 {
        servers.push(advertising(&cx, "shared", servers.first()).await);
    }
    meshed(&servers, &[2; 3]).await;
    clients.hear_of(&["a", "shared"], false).await;
    servers[0].reload(&advertising_config("a", None)).await;
    drop(servers.remove(1));
    meshed(&servers, &[1; 2]).await;
    let late = advertising(&cx, "late", servers.first()).await;
    clients.hear_of(&["a", "late", "shared"], false).await;
    drop(late);
    clients.hear_of(&["a", "shared"], false).await;
    servers.truncate(1);
    clients.hear_of(&["a"], false).await;
}

async fn browsers_on_other_servers(cx: Cx) {
    let (mut servers, mut browsers) = (Vec::<Server>::new(), Vec::new());
    for name in ["a", "b", "c"] {
        servers.push(advertising(&cx, name, servers.first()).await);
    }
    meshed(&servers, &[2; 3]).await;
    for server in &servers {
        browsers.push(Opening::new().browser().connect(server).await);
    }
    let (publisher, subscribers) = browsers.split_first_mut().unwrap();
    for subscriber in subscribers.iter_mut() {
        subscriber.send("SUB foo 1\r\n").await;
    }
    holds_subs(&servers[0], 2).await;
    // A little more than two frames of a browser.
    let payload: String = ('A'..='Z').cycle().take(8_315).collect();
    for _ in 0..500 {
        publisher.send(&format!("PUB foo 8315\r\n{payload}\r\n")).await;
    }
    for subscriber in subscribers {
        for _ in 0..500 {
            subscriber.expect(&format!("MSG foo 1 8315\r\n{payload}\r\n")).await;
        }
    }
}

/// A server with a route, a gateway and a leaf remote to these ports.
async fn calling(cx: &Cx, [route, gateway, hub]: [u16; 3], option: &str) -> Server {
    let config = format!(
        "debug: true\n{option}: 3\naccounts {{ SYS {{}} }}\nsystem_account: SYS\n{}\
         cluster {{ listen: '127.0.0.1:-1', pool_size: -1, routes: ['nats://127.0.0.1:{route}'] }}\n\
         leafnodes {{ reconnect: '100ms', remotes: [{{url: 'nats://127.0.0.1:{hub}'}}] }}",
        superclusters::gateway("A", &[("B", gateway)], "")
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    server
}

async fn expect_reports(server: &Server, from: usize, [_, gateway, hub]: [u16; 3]) {
    let gateway = format!("to explicit gateway \"B\" (127.0.0.1:{gateway}) at 127.0.0.1:{gateway}");
    for (text, level) in [
        ("Error trying to connect to route".to_owned(), "[ERR]"),
        (
            format!("Error trying to connect as leafnode to remote server \"127.0.0.1:{hub}\""),
            "[ERR]",
        ),
        (format!("Connecting {gateway}"), "[INF]"),
        (format!("Error connecting {gateway}"), "[ERR]"),
    ] {
        for (attempt, level) in [(1, level), (2, "[DBG]"), (3, level), (4, "[DBG]")] {
            let line = server.log_line_from(from, &format!("{text} (attempt {attempt})")).await;
            assert!(line.contains(level), "{line}");
        }
    }
}

async fn every_third_attempt_is_reported(cx: Cx) {
    let closed = [(); 3].map(|()| free_port());
    expect_reports(&calling(&cx, closed, "connect_error_reports").await, 0, closed).await;
}

async fn every_third_reconnect_is_reported(cx: Cx) {
    let ports = [(); 3].map(|()| free_port());
    let listen = |at: usize| format!("listen: '127.0.0.1:{}'", ports[at]);
    let mut others = Vec::new();
    for config in [
        format!("no_sys_acc: true\ncluster {{ name: A, pool_size: -1, {} }}", listen(0)),
        superclusters::gateway("B", &[], &listen(1)),
        format!("leafnodes {{ {} }}", listen(2)),
    ] {
        others.push(cx.server(&config).await);
    }
    for other in &others {
        other.allow_lost_peers();
        other.allow_errors("but gateway is not configured");
        other.allow_errors(r#"Unknown account "SYS" for remote subject"#);
    }
    let server = calling(&cx, ports, "reconnect_error_reports").await;
    superclusters::connected(&server, 1, 1).await;
    crate::cases::leafs::joined(&server, 1).await;
    meshed(&others[..1], &[1]).await;
    let from = server.log().len();
    drop(others);
    expect_reports(&server, from, ports).await;
}

async fn insecure_tls_is_warned_of(cx: Cx) {
    let own = Authority::new(cx.dir(), "ca").issue(&["localhost"]);
    let tls =
        format!("tls {{ cert_file: {:?}, key_file: {:?}, insecure: true }}", own.cert, own.key);
    let (listen, url) =
        ("listen: '127.0.0.1:-1'", format!("url: 'nats://127.0.0.1:{}'", free_port()));
    for (config, links) in [
        (format!("cluster {{ name: A, {listen}, {tls} }}"), "routes"),
        (format!("leafnodes {{ {listen}, remotes: [{{ {url}, {tls} }}] }}"), "leafnodes"),
        (
            format!("gateway {{ name: A, {listen}, gateways: [{{ name: B, {url}, {tls} }}] }}"),
            "gateways",
        ),
        (format!("gateway {{ name: A, {listen}, {tls} }}"), "gateways"),
    ] {
        let server = cx.server(&config).await;
        server.allow_lost_peers();
        server
            .log_line(&format!(
                "[WRN] TLS certificate chain and hostname of solicited {links} will not be verified"
            ))
            .await;
    }
}

async fn an_account_with_a_smaller_payload(cx: Cx) {
    let operator = Operator::new();
    let account = operator.account(json!({"nats": {"limits": {"payload": 522}}}));
    let server = cx.server(&operator.memory(&[&account])).await;
    let mut client = server.raw().await;
    let mut options = account.user(json!({})).options(&client.info().await);
    options["protocol"] = json!(1);
    client.connect(options).await;
    client.flush().await;
    assert_eq!(client.info().await["max_payload"], 522);
}

fn the_configured_cluster_block() {
    let text = "cluster {
        name: east, listen: '127.0.0.1:6000', no_advertise: true, connect_retries: 2, connect_backoff: true
        authorization { user: u, password: p, timeout: 1 }
        routes: ['nats-route://a:b@127.0.0.1:6001', 'nats-route://a:b@127.0.0.1:6002']
    }";
    let (options, _) =
        nats_server::config::load_str(&nats_server::base::Env::simulated(1), text).unwrap();
    let cluster = &options.cluster;
    assert_eq!((&*cluster.name, &*cluster.host, cluster.port), ("east", "127.0.0.1", 6000));
    assert_eq!(
        (&*cluster.username, &*cluster.password, cluster.auth_timeout.as_secs()),
        ("u", "p", 1)
    );
    assert!(cluster.no_advertise && cluster.connect_backoff && cluster.connect_retries == 2);
    let routes: Vec<_> = options.routes.iter().map(|url| url.with_secrets()).collect();
    assert_eq!(routes, [6001, 6002].map(|port| format!("nats-route://a:b@127.0.0.1:{port}")));
}
