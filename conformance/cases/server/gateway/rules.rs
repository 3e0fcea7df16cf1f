//! Who may connect, and what servers say first.

use super::members::{launch, member, routed};
use crate::Cx;
use crate::cases::superclusters::{called, caller, connected, connections, gateway, port};
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port};
use serde_json::json;
use tokio::net::TcpListener;

crate::cases! {
    "server/gateway_test.go",
    wire info_for_other_clusters => ["TestGatewayHeaderInfo"],
    wire info_must_not_come_first => ["TestGatewayRejectsInfoBeforeConnect"],
    cluster a_password_between_clusters => ["TestGatewayAuth", "TestGatewayAuthDiscovered"],
    cluster a_cluster_of_another_name => ["TestGatewayWrongDestination"],
    cluster ports_for_others => ["TestGatewayConnectToWrongPort"],
    cluster an_announced_address => ["TestGatewayAdvertise"],
    wire problems_at_the_start => ["TestGatewayAdvertiseErr", "TestGatewayListenError"],
    cluster all_interfaces => ["TestGatewayWithListenToAny"],
    wire pings_on_gateways => ["TestGatewayPings"],
    wire a_silent_cluster => ["TestGatewayOutboundDetectsStaleConnectionIfNoInfo"],
    wire monitoring_of_gateways => ["TestGatewayNoPanicOnStartupWithMonitoring"],
    wire deadlines_of_writes => ["TestGatewayConfigureWriteDeadline", "TestGatewayConfigureWriteTimeoutPolicy", "TestGatewaySlowConsumer"],
}

async fn info_for_other_clusters(cx: Cx) {
    for (extra, headers) in [("", true), ("no_header_support: true", false)] {
        let server = member(&cx, "A", &[], extra).await;
        let port = port(&server).await;
        let info = Raw::tcp(([127, 0, 0, 1], port).into()).await.info().await;
        assert_eq!(info["headers"], headers);
        assert_eq!(info["gateway"], "A");
        assert_eq!(info["gateway_url"], format!("127.0.0.1:{port}"));
        assert_eq!(info["gateway_urls"], json!([info["gateway_url"]]));
        assert_eq!((&info["gateway_nrp"], &info["gateway_iom"]), (&json!(true), &json!(true)));
    }
}

async fn info_must_not_come_first(cx: Cx) {
    let server = member(&cx, "A", &[], "").await;
    server.allow_errors("authentication error");
    let mut raw = Raw::tcp(([127, 0, 0, 1], port(&server).await).into()).await;
    raw.info().await;
    raw.send("INFO {}\r\n").await;
    raw.expect_err("Authorization Violation").await;
    raw.expect_closed().await;
}

async fn a_password_between_clusters(cx: Cx) {
    let secret = "authorization: { user: me, password: pwd }";
    let b = cx.server(&format!("no_sys_acc: true\n{}", gateway("B", &[], secret))).await;
    b.allow_errors("authentication error");
    // A ends first, and B may call it again at once.
    b.allow_errors("Error connecting to implicit gateway");
    let port = port(&b).await;
    let with = |login: &str, more: &str| {
        let more =
            format!("gateways: [{{ name: B, url: 'nats://{login}127.0.0.1:{port}' }}]\n{more}");
        format!("no_sys_acc: true\n{}", gateway("A", &[], &more))
    };
    for login in ["", "me:wrong@", "wrong:pwd@"] {
        let a = cx.server(&with(login, "")).await;
        a.allow_errors("Authorization Violation");
        a.log_line("Gateway Error 'Authorization Violation'").await;
        assert_eq!(connections(&b).await, (0, 0));
    }
    // B learns of A, and uses its own password there.
    let a = cx.server(&with("me:pwd@", secret)).await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
}

/// The answer to a caller that sent an error in place of CONNECT, if it reads on until then.
const REFUSED: &str = "Gateway Error 'Authorization Violation'";

async fn a_cluster_of_another_name(cx: Cx) {
    let port = free_port();
    let listen = format!("listen: '127.0.0.1:{port}'");
    let named = |name: &str| format!("no_sys_acc: true\n{}", gateway(name, &[], &listen));
    let mut c = launch(&cx, &named("C")).await;
    let a = member(&cx, "A", &[("B", port)], "").await;
    a.allow_errors("Failing connection to gateway \"B\"");
    // What it gets first is A's error, and no CONNECT.
    c.allow_errors("authentication error");
    a.allow_errors(REFUSED);
    a.log_line("Failing connection to gateway \"B\", remote gateway name is \"C\"").await;
    assert_eq!(connections(&a).await, (0, 0));
    // A keeps calling, and finds the right one.
    c.stop().await;
    let b = launch(&cx, &named("B")).await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
}

async fn ports_for_others(cx: Cx) {
    let b = member(&cx, "B", &[], "cluster { listen: '127.0.0.1:-1' }").await;
    let wrong_port = "Attempt to connect to gateway \"B\" using wrong port";
    // The port for clients reads A's error, and that for routes misses a CONNECT before it.
    for line in [wrong_port, "authentication error", "attempted to connect to gateway port"] {
        b.allow_errors(line);
    }
    for port in [b.port(), b.port_of("cluster")] {
        let a = member(&cx, "A", &[("B", port)], "").await;
        a.allow_errors(wrong_port);
        a.allow_errors(REFUSED);
        a.log_line(wrong_port).await;
        assert_eq!(connections(&a).await, (0, 0));
    }
    let mut client = Raw::tcp(([127, 0, 0, 1], port(&b).await).into()).await;
    client.connect(json!({"verbose": false, "lang": "rust"})).await;
    client.expect_err("attempted to connect to gateway port").await;
    client.expect_closed().await;
}

async fn an_announced_address(cx: Cx) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let b = member(&cx, "B", &[], "").await;
    let more = format!("advertise: '{}'", listener.local_addr().unwrap());
    let config = gateway("A", &[("B", port(&b).await)], &more);
    let a = cx.server(&format!("no_sys_acc: true\n{config}")).await;
    a.log_line("Advertise address for gateway \"A\" is set to 127.0.0.1:").await;
    // B calls where A says that it is. That is another cluster.
    let mut wrong = Raw::accepted(&listener).await;
    wrong.send("INFO {\"gateway\":\"C\"}\r\n").await;
    b.allow_errors("Failing connection to gateway \"A\"");
    wrong
        .expect_err("Connection from \"B\" rejected, wanted to connect to \"A\", this is \"C\"")
        .await;
    drop(listener);
    connected(&a, 1, 0).await;
    connected(&b, 0, 1).await;
}

async fn problems_at_the_start(cx: Cx) {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = format!("listen: '{}'", taken.local_addr().unwrap());
    for (more, text) in [
        ("advertise: 'addr:::123'", "Error setting gateway INFO with Gateway.Advertise value of"),
        (&*busy, "Error listening on gateway port: "),
    ] {
        let config = format!("listen: '127.0.0.1:-1'\n{}", gateway("A", &[], more));
        let config = cx.file("wrong.conf", &config);
        let exit = cx.run(&["-c", config.to_str().unwrap()]).await;
        assert_ne!(exit.code, Some(0));
        assert!(exit.stderr.contains(text), "{}", exit.stderr);
    }
}

async fn all_interfaces(cx: Cx) {
    let start = async |cluster: &str, remotes: &[(&str, u16)], known: Option<&Server>| {
        let block = gateway(cluster, remotes, "listen: '0.0.0.0:-1'");
        let config = format!("no_sys_acc: true\n{block}{}", routed(known));
        let server = launch(&cx, &config).await;
        server.allow_errors("Could not find any non-local IP");
        (server, config)
    };
    let b1 = start("B", &[], None).await;
    let b2 = start("B", &[], Some(&b1.0)).await;
    let a = start("A", &[("B", port(&b1.0).await)], None).await;
    for (reloaded, config) in [&b1, &b2, &a] {
        connected(&a.0, 1, 2).await;
        reloaded.reload(config).await;
        for (server, _) in [&b1, &b2, &a] {
            eventually(PATIENCE, async || connections(server).await.0 == 1).await;
            let mut other = Raw::tcp(([127, 0, 0, 1], port(server).await).into()).await;
            let urls = other.info().await["gateway_urls"].to_string();
            assert!(!urls.contains("0.0.0.0"), "{urls}");
        }
        let learned = a.0.varz().await["gateway"]["gateways"][0]["urls"].to_string();
        assert!(learned.contains(':') && !learned.contains("0.0.0.0"), "{learned}");
    }
}

async fn pings_on_gateways(cx: Cx) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let _server = member(&cx, "A", &[("B", port)], "ping_interval: '100ms'").await;
    let mut raw = called(&listener, "B", json!({"gateway_iom": true})).await.manual_pongs();
    for _ in 0..5 {
        raw.expect("PING\r\n").await;
        raw.send("PONG\r\n").await;
    }
}

async fn a_silent_cluster(cx: Cx) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let extra = "ping_interval: '100ms'\nping_max: 3";
    let server = member(&cx, "A", &[("B", port)], extra).await;
    let mut raw = Raw::accepted(&listener).await.manual_pongs();
    // Whoever is called expects CONNECT first, so no PING comes.
    assert!(!raw.read_to_close().await.contains("PING"));
    server.log_line("Gateway connection closed: Stale Connection").await;
}

async fn monitoring_of_gateways(cx: Cx) {
    let server = member(&cx, "A", &[], "").await;
    let port = port(&server).await;
    let gatewayz = server.json("/gatewayz").await;
    assert_eq!((&gatewayz["name"], &gatewayz["host"]), (&json!("A"), &json!("127.0.0.1")));
    let varz = server.varz().await;
    assert_eq!(varz["gateway"]["port"], port);
    assert_eq!(varz["cluster"]["name"], "A");
    let mut other = caller(&server, "B").await;
    other.send("PING\r\n").await;
    while other.read_line().await != "PONG" {}
    eventually(PATIENCE, async || {
        let gatewayz = server.json("/gatewayz?acc_name=$G").await;
        let inbound = &gatewayz["inbound_gateways"]["B"][0];
        assert_eq!(inbound["connection"]["name"], "B");
        assert_eq!(inbound["connection"]["kind"], "Gateway");
        inbound["accounts"][0]["interest_mode"] == "Interest-Only"
    })
    .await;
    let gatewayz = server.json("/gatewayz?gw_name=C").await;
    assert_eq!(gatewayz["outbound_gateways"], json!(null));
    assert_eq!(gatewayz["inbound_gateways"], json!({}));
}

async fn deadlines_of_writes(cx: Cx) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let more = "write_deadline: '200ms', write_timeout: close";
    let config = format!("no_sys_acc: true\n{}", gateway("A", &[("B", port)], more));
    let server = launch(&cx, &config).await;
    let raw = called(&listener, "B", json!({})).await;
    // B reads nothing any more, so a write to it takes too long.
    let mut client = server.raw_connected().await;
    let large = "x".repeat(1_000_000);
    let publishing = async {
        loop {
            client.send(format!("PUB foo {}\r\n{large}\r\n", large.len())).await;
            client.flush().await;
        }
    };
    let closed = server.log_line("Gateway connection closed: Slow Consumer (Write Deadline)");
    tokio::select! {
        () = publishing => {}
        line = closed => assert!(line.contains("gid:")),
    }
    assert_eq!(server.varz().await["slow_consumer_stats"]["gateways"], 1);
    drop(raw);
}
