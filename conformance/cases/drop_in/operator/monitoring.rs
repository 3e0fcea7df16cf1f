//! What a server says about itself to operators, leaf nodes and WebSocket clients.

use crate::Cx;
use crate::cases::leafs::{hub, joined, node, url};
use crate::kit::{Raw, Server};
use serde_json::{Value, json};
use std::net::SocketAddr;

crate::cases! {
    "",
    better the_server_says_which_it_is => "implementation",
    wire a_removed_account_is_gone => [],
    wire a_refused_leaf_node_has_no_account => [],
    cluster no_advertise_names_no_hub => [],
    better no_websocket_for_leaf_nodes_without_their_port => "websocket-no-leafnodes",
    better offers_of_compression => "websocket-offers",
    better the_import_of_the_api_without_jetstream => "subsz-no-jetstream",
}

const SYSTEM: &str = "system_account: SYS\naccounts { SYS { users: [{ user: sys, password: p }] }";

async fn admin(server: &Server) -> Raw {
    let mut c = server.raw().await;
    c.connect(json!({"verbose": false, "user": "sys", "pass": "p"})).await;
    c
}

async fn next_json(c: &mut Raw) -> Value {
    serde_json::from_str(&c.read_msg().await.payload).unwrap()
}

async fn to_leaf_port(server: &Server) -> Raw {
    let port = server.varz().await["leaf"]["port"].as_u64().unwrap() as u16;
    Raw::tcp(SocketAddr::from(([127, 0, 0, 1], port))).await
}

async fn the_server_says_which_it_is(cx: Cx) {
    let server = cx.server(&format!("{SYSTEM} }}")).await;
    let mut c = admin(&server).await;
    c.send("SUB answer 1\r\nPUB $SYS.REQ.SERVER.PING answer 0\r\n\r\n").await;
    let (ping, varz) = (next_json(&mut c).await, server.varz().await);
    assert_eq!(varz["version"], "2.15.1");
    let first_lines: String = server.log().lines().take(6).collect();
    let named = [&ping["server"], &varz].map(|of| of["metadata"]["implementation"].to_string());
    for text in named.iter().chain([&first_lines]) {
        assert_eq!(text.contains("nats-server-rs "), !cx.on_upstream(), "{text}");
    }
    let help = cx.run(&["--help"]).await.stdout;
    for command in ["nats-server store", "nats-server healthz", "--without_certs"] {
        assert_eq!(help.contains(command), !cx.on_upstream(), "{command}");
    }
}

async fn a_removed_account_is_gone(cx: Cx) {
    crate::exercises!("config_keys", "top|accounts");
    let with = "accounts { STAYS {}, GOES {} }";
    let server = cx.server(with).await;
    for (config, is_there) in [("accounts { STAYS {} }", false), (with, true)] {
        server.reload(config).await;
        for path in ["/accountz", "/accstatz?unused=1"] {
            let document = server.json(path).await.to_string();
            assert_eq!((document.contains("STAYS"), document.contains("GOES")), (true, is_there));
        }
        assert_eq!(server.get("/accountz?acc=GOES").await.status == 200, is_there);
    }
}

async fn a_refused_leaf_node_has_no_account(cx: Cx) {
    crate::exercises!("config_keys", "top|accounts");
    let leafs = "leafnodes { listen: '127.0.0.1:-1', authorization { user: leaf, password: p } }";
    let server = cx.server(&format!("{SYSTEM} }}\n{leafs}")).await;
    server.allow_errors("authentication error");
    let mut c = admin(&server).await;
    c.send("SUB $SYS.SERVER.*.CLIENT.AUTH.ERR 1\r\n").await;
    c.flush().await;
    let mut leaf = to_leaf_port(&server).await;
    leaf.info().await;
    leaf.send("CONNECT {\"user\":\"leaf\",\"pass\":\"wrong\"}\r\n").await;
    let client = next_json(&mut c).await["client"].take();
    assert_eq!((&client["acc"], &client["name_tag"]), (&json!("N/A"), &Value::Null));
}

async fn no_advertise_names_no_hub(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes|no_advertise");
    let hub = hub(&cx, "no_advertise: true", "").await;
    let mut leaf = to_leaf_port(&hub).await;
    // Leaf nodes before 2.15 need the list.
    let none = if cx.on_upstream() { Value::Null } else { json!([]) };
    assert_eq!(leaf.info().await["leafnode_urls"], none);
    let _node = node(&cx, &format!("{{ url: '{}' }}", url(&hub, "").await), "").await;
    joined(&hub, 1).await;
}

/// The head of the response to a request for WebSocket.
async fn upgrade(server: &Server, path: &str, extensions: &str) -> String {
    let mut c = Raw::tcp(SocketAddr::from(([127, 0, 0, 1], server.port_of("websocket")))).await;
    c.send(format!(
        "GET {path} HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Extensions: {extensions}\r\n\r\n"
    ))
    .await;
    let mut head = String::new();
    loop {
        match c.read_line().await.trim_end() {
            "" => return head,
            line => head = format!("{head}{line}\n"),
        }
    }
}

const WEBSOCKET: &str = "websocket { listen: '127.0.0.1:-1', no_tls: true, compression: true }";

async fn no_websocket_for_leaf_nodes_without_their_port(cx: Cx) {
    let server = cx.server(WEBSOCKET).await;
    server.allow_errors("ot configured to accept leaf node connections");
    let status = if cx.on_upstream() { "HTTP/1.1 101" } else { "HTTP/1.1 404" };
    assert!(upgrade(&server, "/leafnode", "none").await.starts_with(status));
}

async fn offers_of_compression(cx: Cx) {
    let server = cx.server(WEBSOCKET).await;
    for (parameters, is_accepted, is_repeated) in [
        ("client_max_window_bits", true, false),
        ("server_max_window_bits=\"15\"", true, true),
        ("server_max_window_bits=10", false, false),
        ("server_max_window_bits=10, permessage-deflate", true, false),
        ("client_max_window_bits=16", false, false),
        ("client_no_context_takeover; client_no_context_takeover", false, false),
        ("unknown", false, false),
    ] {
        let head = upgrade(&server, "/", &format!("permessage-deflate; {parameters}")).await;
        let seen = (head.contains("permessage-deflate"), head.contains("max_window_bits=15"));
        let wanted = if cx.on_upstream() { (true, false) } else { (is_accepted, is_repeated) };
        assert_eq!(seen, wanted, "{parameters}: {head}");
    }
}

async fn the_import_of_the_api_without_jetstream(cx: Cx) {
    let config = format!("{SYSTEM}, A {{}} }}\ncluster {{ name: C, listen: '127.0.0.1:-1' }}");
    let subsz = cx.server(&config).await.subsz("subs=1&acc=A").await.to_string();
    assert_eq!(subsz.contains("$JS.API.>"), !cx.on_upstream(), "{subsz}");
}
