//! Routes, seen by another server and by clients.

use crate::Cx;
use crate::cases::peers::{alone, introduce, other_server, remotes, route, settle};
use crate::kit::{PATIENCE, Raw, eventually, free_port};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpListener;

crate::cases! {
    "test/routes_test.go",
    wire a_route_begins_with_info => ["TestRouterListeningSocket", "TestSendRouteInfoOnConnect"],
    wire a_route_to_itself_is_closed => ["TestRouteToSelf"],
    wire interest_is_told => ["TestSendRouteSubAndUnsub", "TestRouteResendsLocalSubsOnReconnect"],
    wire configured_servers_are_called => ["TestSendRouteSolicit", "TestSolicitRouteReconnect"],
    wire messages_cross_routes => ["TestRouteForwardsMsgFromClients", "TestRouteForwardsMsgToClients"],
    wire a_message_crosses_one_route_once => ["TestRouteOneHopSemantics", "TestRouteOnlySendOnce"],
    wire queue_groups_across_a_route => ["TestRouteQueueSemantics"],
    wire a_second_route_to_a_server_is_closed => ["TestMultipleRoutesSameId"],
    wire clients_learn_of_other_servers => ["TestRouteSendAsyncINFOToClients"],
    not_applicable "TestRouteGoServerShutdown" => "It counts goroutines",
}

async fn a_route_begins_with_info(cx: Cx) {
    let config = "no_sys_acc: true
        cluster { name: C, listen: '127.0.0.1:-1', authorization { user: r, password: s3cret } }";
    let server = cx.server(config).await;
    server.allow_lost_peers();
    server.allow_errors("authentication error");
    let mut raw = other_server(&server, "other").await;
    let info = raw.last_info();
    assert_eq!(info["auth_required"], true);
    assert_eq!(info["port"], server.port_of("cluster"));
    assert_eq!(info["cluster"], "C");
    raw.expect_err("Authorization Violation").await;
    raw.expect_closed().await;
    let mut raw = Raw::tcp(([127, 0, 0, 1], server.port_of("cluster")).into()).await;
    raw.connect(json!({"name": "other", "cluster": "C", "user": "r", "pass": "s3cret"})).await;
    introduce(&mut raw, "other", json!({})).await;
    raw.flush().await;
    assert_eq!(remotes(&server).await.len(), 1);
}

async fn a_route_to_itself_is_closed(cx: Cx) {
    let server = alone(&cx, "").await;
    let id = server.varz().await["server_id"].as_str().unwrap().to_owned();
    let mut raw = other_server(&server, &id).await;
    introduce(&mut raw, &id, json!({})).await;
    raw.expect_closed().await;
    assert_eq!(remotes(&server).await.len(), 0);
}

async fn interest_is_told(cx: Cx) {
    let server = alone(&cx, "").await;
    let mut client = server.raw_connected().await;
    client.send("SUB before 1\r\n").await;
    client.flush().await;
    for _ in 0..2 {
        let mut other = route(&server, "other").await;
        other.expect("RS+ $G before\r\n").await;
        client.send("SUB foo 22\r\n").await;
        other.expect("RS+ $G foo\r\n").await;
        client.send("UNSUB 22\r\n").await;
        other.expect("RS- $G foo\r\n").await;
        drop(other);
        eventually(PATIENCE, async || remotes(&server).await.is_empty()).await;
    }
}

async fn configured_servers_are_called(cx: Cx) {
    let port = free_port();
    let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    let config = format!(
        "no_sys_acc: true
         cluster {{ name: C, listen: '127.0.0.1:-1', pool_size: -1, compression: off,
                    routes: ['nats-route://u:s3cret@127.0.0.1:{port}'] }}"
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    for _ in 0..2 {
        let (stream, _) = tokio::time::timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line).await.unwrap();
        let said: Value = serde_json::from_str(line.strip_prefix("CONNECT ").unwrap()).unwrap();
        assert_eq!((&said["user"], &said["pass"]), (&json!("u"), &json!("s3cret")));
        assert_eq!(said["cluster"], "C");
        // Closing the connection makes the server call again.
    }
    assert!(!server.log().contains("s3cret"));
}

async fn messages_cross_routes(cx: Cx) {
    let server = alone(&cx, "").await;
    let mut other = route(&server, "other").await;
    let mut client = server.raw_connected().await;
    other.send("RS+ $G foo\r\n").await;
    other.flush().await;
    client.send("PUB foo 2\r\nok\r\nPUB foo bar 2\r\nok\r\n").await;
    other.expect("RMSG $G foo 2\r\nok\r\nRMSG $G foo bar 2\r\nok\r\n").await;
    client.send("SUB baz 1\r\n").await;
    other.expect("RS+ $G baz\r\n").await;
    other.send("RMSG $G baz 2\r\nok\r\nRMSG $G baz reply 2\r\nok\r\n").await;
    client.expect("MSG baz 1 2\r\nok\r\nMSG baz 1 reply 2\r\nok\r\n").await;
}

async fn a_message_crosses_one_route_once(cx: Cx) {
    let server = alone(&cx, "").await;
    let (mut one, mut two) = (route(&server, "one").await, route(&server, "two").await);
    // Each may get gossip about the other, but only until both are registered.
    settle(&mut one).await;
    settle(&mut two).await;
    for other in [&mut one, &mut two] {
        other.send("RS+ $G foo\r\nRS+ $G foo\r\nRS+ $G *\r\n").await;
        settle(other).await;
    }
    one.send("RMSG $G foo 2\r\nno\r\n").await;
    one.flush().await;
    let mut client = server.raw_connected().await;
    client.send("PUB foo 2\r\nok\r\n").await;
    for other in [&mut one, &mut two] {
        other.expect("RMSG $G foo 2\r\nok\r\n").await;
        other.flush().await;
    }
}

async fn queue_groups_across_a_route(cx: Cx) {
    let server = alone(&cx, "").await;
    let mut other = route(&server, "other").await;
    let mut client = server.raw_connected().await;
    other.send("RS+ $G foo bar 1\r\nRS+ $G foo bar 2\r\n").await;
    other.flush().await;
    client.send("PUB foo 2\r\nok\r\n").await;
    other.expect("RMSG $G foo | bar 2\r\nok\r\n").await;
    other.send("RS+ $G foo\r\n").await;
    other.flush().await;
    client.send("PUB foo 2\r\nok\r\n").await;
    other.expect("RMSG $G foo | bar 2\r\nok\r\n").await;
    client.send("SUB foo 1\r\n").await;
    other.expect("RS+ $G foo\r\n").await;
    client.send("SUB foo bar 2\r\n").await;
    other.expect("RS+ $G foo bar 1\r\n").await;
    other.send("RMSG $G foo | bar 2\r\nok\r\n").await;
    client.expect("MSG foo 1 2\r\nok\r\nMSG foo 2 2\r\nok\r\n").await;
}

async fn a_second_route_to_a_server_is_closed(cx: Cx) {
    let server = alone(&cx, "").await;
    let mut one = route(&server, "other").await;
    one.flush().await;
    let mut two = route(&server, "other").await;
    two.read_to_close().await;
    one.send("RS+ $G foo\r\n").await;
    one.flush().await;
    let mut client = server.raw_connected().await;
    client.send("PUB foo 2\r\nok\r\n").await;
    one.expect("RMSG $G foo 2\r\nok\r\n").await;
}

async fn clients_learn_of_other_servers(cx: Cx) {
    for advertises in [true, false] {
        let config = format!(
            "no_sys_acc: true
             cluster {{ name: C, listen: '127.0.0.1:-1', no_advertise: {} }}",
            !advertises
        );
        let server = cx.server(&config).await;
        server.allow_lost_peers();
        let own = server.addr().to_string();
        let mut old = server.raw_connected().await;
        old.flush().await;
        let mut client = server.raw().await;
        client.connect(json!({"verbose": false, "protocol": 1})).await;
        client.flush().await;
        client.info().await;
        let mut other = other_server(&server, "other").await;
        let told = other.last_info()["connect_urls"].clone();
        let urls = json!(["127.0.0.1:5222", "127.0.0.1:5223"]);
        introduce(&mut other, "other", json!({"connect_urls": urls})).await;
        other.flush().await;
        if advertises {
            assert_eq!(told, json!([own]));
            let info = client.info().await;
            let mut told: Vec<_> = info["connect_urls"].as_array().unwrap().clone();
            told.sort_by_key(Value::to_string);
            let mut all = vec![json!(own), urls[0].clone(), urls[1].clone()];
            all.sort_by_key(Value::to_string);
            assert_eq!(told, all);
            drop(other);
            let left = client.info().await["connect_urls"].clone();
            assert!(left.is_null() || left == json!([own]), "{left}");
        } else {
            assert!(told.is_null(), "{told}");
            client.expect_nothing(Duration::from_millis(100)).await;
        }
        old.flush().await;
    }
}
