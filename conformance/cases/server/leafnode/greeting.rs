//! Before a leaf node is known, and how it proves who it is.

use crate::Cx;
use crate::cases::jwt::Signer;
use crate::cases::leafs::{Relay, client, hub, joined, leafs, node, told, url};
use crate::cases::peers::{leaf, leaf_port, settle};
use crate::kit::{PATIENCE, Raw, Server, eventually, never};
use data_encoding::BASE64URL_NOPAD;
use nats_server::auth::nkey::Kind;
use serde_json::json;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

crate::cases! {
    "server/leafnode_test.go",
    wire only_a_login_may_come => ["TestLeafNodeNoAccPanicOnLeafSubBeforeConnect": "LS+ is refused", "TestLeafNodeNoAccPanicOnLeafUnsubBeforeConnect": "LS- is refused", "TestLeafNodeNoAccPanicOnLeafErrLoopDetectedBeforeConnect": "an error ends the connection, and the server lives", "TestLeafNodeLeafSubBeforeConnectCompressionEffect": "LS+ is refused with and without compression", "TestLeafNodeInfoBeforeConnectStillRequiresConnect": "one INFO may come before the login", "TestLeafNodeSecondInfoBeforeConnectDoesNotPanic": "a second INFO is refused", "TestLeafNodeInfoBeforeConnectRejectedWhenCompressionOff": "without compression the first one is, too"],
    wire a_login_that_comes_too_late => ["TestLeafNodeNoAccPanicOnProcessLeafNodeConnect"],
    wire no_ping_before_the_login => ["TestLeafNodeNoPingBeforeConnect"],
    cluster a_hub_that_says_nothing => ["TestLeafNodeDetectsStaleConnectionIfNoInfo"],
    cluster a_hub_that_is_slow => ["TestLeafNodeConnectionSucceedsEvenWithDelayedFirstINFO"],
    cluster tokens_and_keys => ["TestLeafNodesBasicTokenAuth", "TestLeafNodeNkeyAuth", "TestLeafNodeAccountNkeysAuth"],
    cluster a_connection_that_the_hub_still_has => ["TestLeafNodeLoopDetectedDueToReconnect"],
    wire a_nonce_is_the_hubs => ["TestLeafNodeInboundInfoDoesNotOverrideNonce"],
    wire permissions_are_the_hubs => ["TestLeafNodeInfoPermissionUpdatesRequireSolicitedLeaf"],
    wire permissions_that_change => ["TestLeafNodeInfoPermissionUpdatesAllowedForSolicitedLeaf"],
    wire the_same_leaf_node_twice => ["TestLeafNodeHubRejectDuplicateRemotes"],
    cluster round_trips_are_measured => ["TestLeafNodeRTT"],
    wire names_of_clusters_have_no_spaces => ["test/leafnode_test.go::TestLeafNodeClusterNameWithSpacesRejected"],
    wire connections_that_come_and_go => ["test/leafnode_test.go::TestLeafNodeNoRaceGeneratingNonce", "TestLeafNodeTmpClients"],
}

async fn open(hub: &Server) -> Raw {
    let mut raw = Raw::tcp(([127, 0, 0, 1], leaf_port(hub).await).into()).await;
    raw.info().await;
    raw
}

async fn only_a_login_may_come(cx: Cx) {
    for (mode, introduces) in [("s2_auto", true), ("off", false)] {
        let hub = hub(&cx, &format!("compression: {mode}"), "").await;
        hub.allow_errors("authentication error");
        hub.allow_errors("Authorization Violation");
        let info = "INFO {\"compression\":\"off\"}\r\n";
        for line in ["LS+ foo\r\n", "LS- foo\r\n", "-ERR 'Loop detected'\r\n"] {
            let mut raw = open(&hub).await;
            raw.send(line).await;
            let sent = raw.read_to_close().await;
            assert!(sent.contains("Authorization Violation"), "{mode} {line:?}: {sent:?}");
        }
        for second in ["LS+ foo\r\n", "INFO {\"remote_account\":\"X\"}\r\n"] {
            let mut raw = open(&hub).await;
            raw.send(format!("{info}{second}")).await;
            let sent = raw.read_to_close().await;
            assert!(sent.contains("Authorization Violation"), "{mode} {second:?}: {sent:?}");
        }
        let mut raw = open(&hub).await;
        raw.send(format!("{info}CONNECT {{}}\r\n")).await;
        match introduces {
            true => assert_eq!(raw.info().await["connect_info"], true),
            false => assert!(raw.read_to_close().await.contains("Authorization Violation")),
        }
        settle(&mut leaf(&hub, json!({})).await).await;
    }
}

async fn a_login_that_comes_too_late(cx: Cx) {
    let hub = hub(&cx, "authorization { timeout: '1ms' }", "").await;
    hub.allow_errors("account missing");
    for _ in 0..10 {
        let mut raw = open(&hub).await;
        let _ = raw.try_send("CONNECT {\"cluster\":\"X\"}\r\n").await;
    }
    assert_eq!(hub.get("/healthz").await.status, 200);
}

async fn no_ping_before_the_login(cx: Cx) {
    let hub =
        hub(&cx, "compression: off, authorization { timeout: 5 }", "ping_interval: '50ms'").await;
    let mut raw = open(&hub).await.manual_pongs();
    raw.expect_nothing(Duration::from_millis(300)).await;
    raw.send("CONNECT {}\r\n").await;
    while raw.read_line().await != "PING" {}
}

async fn a_hub_that_says_nothing(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes.remotes[]|first_info_timeout");
    for scheme in ["nats", "ws"] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let remote = format!("{{url: '{url}', first_info_timeout: '200ms'}}");
        let node = node(&cx, &remote, "").await;
        node.allow_errors("Error soliciting websocket connection");
        let silent = listener.accept().await.unwrap();
        node.log_line("Leafnode connection closed").await;
        drop(silent);
    }
}

async fn a_hub_that_is_slow(cx: Cx) {
    let websocket = "websocket { listen: '127.0.0.1:-1', no_tls: true }";
    let hub = hub(&cx, "authorization { timeout: 10 }", websocket).await;
    for (scheme, port) in [("nats", leaf_port(&hub).await), ("ws", hub.port_of("websocket"))] {
        let relay = Relay::to(port).await;
        relay.set_rtt(Duration::from_millis(1200));
        let url = format!("{scheme}://127.0.0.1:{}", relay.port);
        let remote = format!("{{url: '{url}', first_info_timeout: '5s'}}");
        let node = node(&cx, &remote, "").await;
        joined(&node, 1).await;
    }
}

async fn tokens_and_keys(cx: Cx) {
    let key = "UCSTG5CRF5GEJERAFKUUYRODGABTBVWY2NPE4GGKRQVQOH74PIAKTVKO";
    let seed = "seed: SUACJN3OSKWWPQXME4JUNFJ3PARXPO657GGNWNU7PK7G3AUQQYHLW26XH4";
    for (block, more, user, remote) in [
        ("", "authorization { token: secret }".to_owned(), "secret@", ""),
        (&*format!("authorization {{ nkey: {key} }}"), String::new(), "", seed),
        ("", format!("accounts {{ A {{ users: [{{nkey: {key}}}] }} }}"), "", seed),
    ] {
        let hub = hub(&cx, block, &more).await;
        hub.allow_errors("authentication error");
        let node = node(&cx, &format!("{{url: '{}', {remote}}}", url(&hub, user).await), "").await;
        joined(&hub, 1).await;
        joined(&node, 1).await;
        let wrong = self::node(&cx, &format!("{{url: '{}'}}", url(&hub, "wrong@").await), "").await;
        wrong.allow_errors("Leafnode Error 'Authorization Violation'");
        wrong.log_line("Authorization Violation").await;
        assert_eq!(leafs(&wrong).await.len(), 0);
    }
}

async fn a_connection_that_the_hub_still_has(cx: Cx) {
    let hub = hub(&cx, "", "server_name: hub").await;
    hub.allow_errors("Duplicate Remote LeafNode Connection");
    let relay = Relay::to(leaf_port(&hub).await).await;
    let remote = format!("{{url: 'nats://127.0.0.1:{}'}}", relay.port);
    let node = node(&cx, &remote, "server_name: node").await;
    joined(&node, 1).await;
    relay.cut();
    hub.log_line("Replacing connection from same server").await;
    joined(&hub, 1).await;
    joined(&node, 1).await;
    assert!(!hub.log().contains("Loop detected"));
}

async fn the_same_leaf_node_twice(cx: Cx) {
    let hub = hub(&cx, "", "").await;
    hub.allow_errors("Duplicate Remote LeafNode Connection");
    let who = json!({"name": "B", "remote_account": "$G"});
    let mut first = leaf(&hub, who.clone()).await;
    let mut other = leaf(&hub, json!({"name": "B", "remote_account": "A"})).await;
    let mut second = leaf(&hub, who).await;
    let sent = first.read_to_close().await;
    assert!(sent.contains("-ERR 'Duplicate Remote LeafNode Connection'"), "{sent}");
    settle(&mut second).await;
    settle(&mut other).await;
    joined(&hub, 2).await;
}

async fn round_trips_are_measured(cx: Cx) {
    let hub = hub(&cx, "", "ping_interval: '50ms'").await;
    let node = node(&cx, &format!("{{url: '{}'}}", url(&hub, "").await), "").await;
    for server in [&hub, &node] {
        let rtt = async || leafs(server).await.first().map(|leaf| leaf["rtt"].clone());
        eventually(PATIENCE, async || rtt().await.is_some_and(|rtt| rtt != "0s")).await;
    }
    let first = leafs(&hub).await[0]["rtt"].clone();
    eventually(PATIENCE, async || leafs(&hub).await[0]["rtt"] != first).await;
}

async fn names_of_clusters_have_no_spaces(cx: Cx) {
    let hub = hub(&cx, "", "").await;
    hub.allow_errors("cluster name cannot contain spaces");
    let mut raw = open(&hub).await;
    raw.send("CONNECT {\"cluster\":\"my cluster\"}\r\n").await;
    let sent = raw.read_to_close().await;
    assert!(sent.contains("-ERR 'cluster name cannot contain spaces"), "{sent}");
}

async fn connections_that_come_and_go(cx: Cx) {
    let hub = hub(&cx, "", "").await;
    let mut nonces = std::collections::BTreeSet::new();
    for _ in 0..50 {
        let raw = open(&hub).await;
        nonces.insert(raw.last_info()["nonce"].as_str().unwrap().to_owned());
    }
    assert_eq!(nonces.len(), 50);
    never(Duration::from_millis(100), async || !leafs(&hub).await.is_empty()).await;
    let mut sub = client(&hub, "").await;
    sub.send("SUB foo 1\r\n").await;
    sub.flush().await;
    let node = node(&cx, &format!("{{url: '{}'}}", url(&hub, "").await), "").await;
    told(&node, "foo", true).await;
}

async fn a_nonce_is_the_hubs(cx: Cx) {
    let key = Signer::new(Kind::User);
    let accounts = format!("accounts {{ A {{ users: [{{nkey: {}}}] }} }}", key.key());
    let hub = hub(&cx, "compression: s2_auto", &accounts).await;
    hub.allow_errors("authentication error");
    for own in [true, false] {
        let mut raw = open(&hub).await;
        let nonce = if own {
            raw.last_info()["nonce"].as_str().unwrap().to_owned()
        } else {
            "mine".to_owned()
        };
        let sig = BASE64URL_NOPAD.encode(&key.signature(nonce.as_bytes()));
        let connect = json!({"nkey": key.key(), "sig": sig});
        raw.send(format!(
            "INFO {{\"compression\":\"off\",\"nonce\":\"mine\"}}\r\nCONNECT {connect}\r\n"
        ))
        .await;
        match own {
            true => assert_eq!(raw.info().await["connect_info"], true),
            false => assert!(raw.read_to_close().await.contains("Authorization Violation")),
        }
    }
}

/// An INFO by which one side says what it accepts and offers.
const LIMITS: &str =
    "INFO {\"import\":{\"allow\":[\"import.>\"]},\"export\":{\"allow\":[\"export.>\"]}}\r\n";

async fn permissions_are_the_hubs(cx: Cx) {
    let hub = hub(&cx, "", "").await;
    let mut other = leaf(&hub, json!({})).await;
    other.send(format!("{LIMITS}LS+ other.foo\r\n")).await;
    settle(&mut other).await;
    let mut sub = client(&hub, "").await;
    sub.send("SUB other.* 1\r\nPUB other.foo 1\r\n1\r\n").await;
    sub.expect("MSG other.foo 1 1\r\n1\r\n").await;
    while other.read_line().await != "LMSG other.foo 1" {}
    other.expect("1\r\n").await;
    other.send("LMSG other.bar 1\r\n2\r\n").await;
    sub.expect("MSG other.bar 1 1\r\n2\r\n").await;
}

async fn permissions_that_change(cx: Cx) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("nats://{}", listener.local_addr().unwrap());
    let node = node(&cx, &format!("{{url: '{url}'}}"), "").await;
    let (stream, _) = listener.accept().await.unwrap();
    let (input, mut output) = stream.into_split();
    let mut lines = BufReader::new(input).lines();
    let info = json!({
        "server_id": "H", "server_name": "H", "client_id": 1, "leafnode_urls": ["127.0.0.1:1"],
        "headers": true, "proto": 1, "max_payload": 1_048_576,
    });
    let hello = format!("INFO {info}\r\n{LIMITS}LS+ export.foo\r\nLS+ other.foo\r\nPING\r\n");
    output.write_all(hello.as_bytes()).await.unwrap();
    while lines.next_line().await.unwrap().unwrap() != "PONG" {}
    let mut sub = client(&node, "").await;
    sub.send("SUB import.foo 1\r\nSUB other.bar 2\r\n").await;
    sub.flush().await;
    sub.send("PUB other.foo 1\r\n1\r\nPUB export.foo 1\r\n2\r\n").await;
    let mut seen = Vec::new();
    loop {
        let line = lines.next_line().await.unwrap().unwrap();
        if line.starts_with("LMSG export.foo") {
            break;
        }
        seen.push(line);
    }
    assert!(seen.iter().any(|line| line == "LS+ import.foo"), "{seen:?}");
    assert!(!seen.iter().any(|line| line.contains("other")), "{seen:?}");
}
