//! What servers of other clusters say on a gateway, and what they hear.

use crate::Cx;
use crate::cases::peers::{formed, route_to, settle};
use crate::cases::server::accounts::enter;
use crate::cases::superclusters::{caller, connected, gateway, port};
use crate::kit::{Raw, Server};
use serde_json::json;
use std::time::Duration;

crate::cases! {
    "test/gateway_test.go",
    wire accounts_that_are_not_there => ["TestGatewayAccountInterest"],
    wire queue_groups_are_told => ["TestGatewayQueue", "TestGatewayNoAccUnsubAfterQSub"],
    wire all_subscriptions_are_told => ["TestGatewaySendAllSubs"],
    wire nonsense_on_the_gateway_port => ["TestGatewayNoPanicOnBadProtocol"],
    wire interest_comes_the_other_way => ["TestGatewayErrorOnRSentFromOutbound"],
    cluster requests_to_all_servers => ["TestGatewaySystemConnectionAllowedToPublishOnGWPrefix"],
    cluster an_announced_address_in_a_cluster => ["TestGatewayAdvertiseInCluster"],
    wire time_to_say_who_one_is => ["TestGatewayAuthTimeout"],
    wire no_ping_before_connect => ["TestGatewayFirstPingGoesAfterConnect"],
}

/// A server of cluster B, without the system account: nothing but the case asks for messages.
async fn member(cx: &Cx, extra: &str) -> Server {
    cx.server(&format!("no_sys_acc: true\n{}{extra}\n", gateway("B", &[], ""))).await
}

/// The next line about interest.
async fn interest(other: &mut Raw) -> String {
    loop {
        let line = other.read_line().await;
        if ["RS+ ", "RS- ", "A+ ", "A- "].iter().any(|op| line.starts_with(op)) {
            return line;
        }
    }
}

/// Nothing about interest may come.
async fn no_interest(other: &mut Raw) {
    other.send("PING\r\n").await;
    loop {
        match other.read_line().await {
            line if line == "PONG" => return,
            line => assert!(line.starts_with("INFO ") || line == "PING", "{line}"),
        }
    }
}

async fn accounts_that_are_not_there(cx: Cx) {
    let server = member(&cx, "").await;
    let message = "RMSG $foo foo 2\r\nok\r\n";
    let mut first = caller(&server, "A").await;
    settle(&mut first).await;
    for name in ["C", "C"] {
        let mut other = caller(&server, name).await;
        settle(&mut other).await;
        // It is said once.
        other.send(message.repeat(100)).await;
        assert_eq!(interest(&mut other).await, "A- $foo");
        no_interest(&mut other).await;
        no_interest(&mut first).await;
    }
}

async fn queue_groups_are_told(cx: Cx) {
    let accounts = "accounts { F { users: [{user: f, password: f}] } }";
    let server = member(&cx, accounts).await;
    let mut other = caller(&server, "A").await;
    settle(&mut other).await;
    let mut client = enter(&server, "f").await;
    client.send("SUB foo.* bar 1\r\nSUB foo.* bar 2\r\n").await;
    assert_eq!(interest(&mut other).await, "RS+ F foo.* bar 1");
    client.send("SUB foo.> bar 3\r\n").await;
    assert_eq!(interest(&mut other).await, "RS+ F foo.> bar 1");
    client.send("UNSUB 1\r\n").await;
    client.flush().await;
    no_interest(&mut other).await;
    client.send("UNSUB 2\r\n").await;
    assert_eq!(interest(&mut other).await, "RS- F foo.* bar");
    client.send("UNSUB 3\r\n").await;
    assert_eq!(interest(&mut other).await, "RS- F foo.> bar");
    client.send("SUB foo bar 4\r\nSUB foo baz 5\r\nSUB foo bar 6\r\n").await;
    client.flush().await;
    drop(other);
    let mut other = caller(&server, "A").await;
    let mut told = [interest(&mut other).await, interest(&mut other).await];
    told.sort();
    assert_eq!(told, ["RS+ F foo bar 1", "RS+ F foo baz 1"]);
    other.send("RMSG F foo | baz 2\r\nok\r\n").await;
    assert_eq!(client.read_msg().await.brief(), "foo 5 ok");
    // A group on a wildcard is told with its name, and takes a message for that name.
    client.send("SUB new.* queue 7\r\n").await;
    assert_eq!(interest(&mut other).await, "RS+ F new.* queue 1");
    other.send("RMSG F new.subject | queue 2\r\nok\r\n").await;
    assert_eq!(client.read_msg().await.brief(), "new.subject 7 ok");
    client.send("UNSUB 7\r\n").await;
    assert_eq!(interest(&mut other).await, "RS- F new.* queue");
    // A message for no group reaches none.
    other.send("RMSG F foo 2\r\nok\r\n").await;
    no_interest(&mut other).await;
    client.flush().await;
}

async fn all_subscriptions_are_told(cx: Cx) {
    let server = member(&cx, "").await;
    let mut client = server.raw_connected().await;
    client.send("SUB not.used 1\r\n").await;
    client.flush().await;
    let mut other = caller(&server, "A").await;
    let mut commands = Vec::new();
    while commands.len() < 3 {
        let line = other.read_line().await;
        match line.strip_prefix("INFO ") {
            Some(json) => {
                let info: serde_json::Value = serde_json::from_str(json).unwrap();
                // The account's name is in base64.
                if info["gateway_cmd_payload"] == "JEc=" {
                    commands.push(info["gateway_cmd"].to_string());
                }
            }
            None if line.starts_with("RS+") => commands.push(line),
            None => {}
        }
    }
    assert_eq!(commands, ["2", "RS+ $G not.used", "3"]);
    client.send("SUB foo 2\r\n").await;
    assert_eq!(interest(&mut other).await, "RS+ $G foo");
    client.send("UNSUB 2\r\n").await;
    assert_eq!(interest(&mut other).await, "RS- $G foo");
}

async fn nonsense_on_the_gateway_port(cx: Cx) {
    let server = member(&cx, "").await;
    // Each comes before a CONNECT.
    server.allow_errors("authentication error");
    let port = port(&server).await;
    for text in [
        "SUB > 1\r\n",
        "UNSUB 1\r\n",
        "RS+ $foo foo 2\r\n",
        "RS- $foo foo 2\r\n",
        "PUB foo 2\r\nok\r\n",
        "MSG foo 2\r\nok\r\n",
        "RMSG $foo foo 2\r\nok\r\n",
        "xxxx\r\n",
    ] {
        let mut raw = Raw::tcp(([127, 0, 0, 1], port).into()).await;
        raw.info().await;
        raw.send(text).await;
        raw.read_to_close().await;
    }
    server.raw_connected().await.flush().await;
}

async fn interest_comes_the_other_way(cx: Cx) {
    let server = member(&cx, "").await;
    for op in ["RS+", "RS-"] {
        let text = format!("Received {op} from gateway on inbound connection");
        server.allow_errors(&text);
        let mut other = caller(&server, "A").await;
        settle(&mut other).await;
        other.send(format!("{op} foo bar\r\n")).await;
        other.read_to_close().await;
        server.log_line(&text).await;
    }
}

const SYSTEM: &str =
    "system_account: SYS\naccounts { SYS { users: [{user: sys, password: sys}] } }\n";

async fn requests_to_all_servers(cx: Cx) {
    let mut all: Vec<Server> = Vec::new();
    for cluster in ["B", "A"] {
        let remotes = match all.first() {
            Some(server) => vec![("B", port(server).await)],
            None => Vec::new(),
        };
        let mut servers: Vec<Server> = Vec::new();
        for _ in 0..2 {
            let routes = servers.first().map(route_to).unwrap_or_default();
            let routes = format!("cluster {{ listen: '127.0.0.1:-1', routes: [{routes}] }}");
            let config = format!("{SYSTEM}{routes}\n{}", gateway(cluster, &remotes, ""));
            servers.push(cx.server(&config).await);
        }
        formed(&servers).await;
        all.extend(servers);
    }
    for server in &all {
        crate::kit::eventually(crate::kit::PATIENCE, async || {
            crate::cases::superclusters::connections(server).await.0 == 1
        })
        .await;
        crate::cases::superclusters::knows(
            server,
            if server.port() == all[0].port() || server.port() == all[1].port() {
                "A"
            } else {
                "B"
            },
            "SYS",
            "$SYS.REQ.SERVER.PING",
            true,
        )
        .await;
    }
    for (at, server) in all.iter().enumerate() {
        let mut system = enter(server, "sys").await;
        let inbox = format!("inbox.{at}");
        system.send(format!("SUB {inbox} 1\r\nPUB $SYS.REQ.SERVER.PING {inbox} 0\r\n\r\n")).await;
        let mut names = std::collections::BTreeSet::new();
        for msg in system.read_msgs(4).await {
            let answer: serde_json::Value = serde_json::from_str(&msg.payload).unwrap();
            names.insert(answer["server"]["id"].to_string());
        }
        assert_eq!(names.len(), 4);
        system.expect_nothing(Duration::from_millis(50)).await;
    }
}

async fn an_announced_address_in_a_cluster(cx: Cx) {
    let first = member(&cx, "cluster { listen: '127.0.0.1:-1' }").await;
    let mut other = caller(&first, "A").await;
    settle(&mut other).await;
    let announcing = || {
        format!(
            "no_sys_acc: true\ncluster {{ listen: '127.0.0.1:-1', routes: [{}] }}\n{}",
            route_to(&first),
            gateway("B", &[], "advertise: 'srvB:7222'")
        )
    };
    let second = cx.server(&announcing()).await;
    let urls = loop {
        let line = other.read_line().await;
        if let Some(json) = line.strip_prefix("INFO ") {
            let info: serde_json::Value = serde_json::from_str(json).unwrap();
            if info["gateway_cmd"].is_null() {
                break info["gateway_urls"].to_string();
            }
        }
    };
    assert!(urls.contains("\"srvB:7222\""), "{urls}");
    // Another server at the same address changes nothing.
    let third = cx.server(&announcing()).await;
    let servers = [first, second, third];
    formed(&servers).await;
    let [first, second, _third] = servers;
    drop(second);
    crate::kit::eventually(crate::kit::PATIENCE, async || {
        crate::cases::peers::remotes(&first).await.len() == 1
    })
    .await;
    other.expect_nothing(Duration::from_millis(200)).await;
}

async fn time_to_say_who_one_is(cx: Cx) {
    for (more, least) in [("", 1900), ("authorization: { timeout: 0.25 }", 200)] {
        let server = cx.server(&format!("no_sys_acc: true\n{}", gateway("B", &[], more))).await;
        server.allow_errors("Authentication Timeout");
        let start = std::time::Instant::now();
        let mut raw = Raw::tcp(([127, 0, 0, 1], port(&server).await).into()).await;
        raw.info().await;
        raw.expect_err("Authentication Timeout").await;
        assert!(start.elapsed() >= Duration::from_millis(least));
        raw.expect_closed().await;
    }
}

async fn no_ping_before_connect(cx: Cx) {
    let config = gateway("B", &[], "authorization: { timeout: 10 }");
    let server = cx.server(&format!("no_sys_acc: true\n{config}")).await;
    let mut raw = Raw::tcp(([127, 0, 0, 1], port(&server).await).into()).await.manual_pongs();
    raw.info().await;
    raw.expect_nothing(Duration::from_secs(2)).await;
    let connect = json!({"verbose": false, "gateway": "A"});
    raw.send(format!("CONNECT {connect}\r\nINFO {{\"gateway\":\"A\"}}\r\n")).await;
    while raw.read_line().await != "PING" {}
    connected(&server, 0, 1).await;
}
