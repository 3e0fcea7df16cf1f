//! Leaf nodes that call their hub over WebSocket.

use crate::Cx;
use crate::cases::leafs::{hub, joined, leafs, node, passes};
use crate::cases::peers::{formed, route_to};
use crate::cases::ws::{COMPRESSED, LAST, Opening};
use crate::kit::tls::Authority;
use crate::kit::{PATIENCE, Server, eventually};
use nats_server::wire::websocket::handshake::Accepted;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

crate::cases! {
    "server/leafnode_test.go",
    cluster frames_and_masks => ["TestLeafNodeWSNoBufferCorruption": "long messages arrive whole, with and without masks", "TestLeafNodeCompressionWithWSCompression": "messages pass when both kinds of compression are wanted", "TestLeafNodeCompressionWithWSGetNeedsData": "frames without masks pass through S2", "TestLeafNodeNoCompressionWithWebsocket": "S2 is off exactly if WebSocket compresses"],
    wire the_hub_offers_one_compression => ["TestLeafNodeWSAcceptInitialInfoSuppressesCompression"],
    wire what_the_leaf_node_asks_for => ["TestLeafNodeWSNoMaskingRejected", "TestLeafNodeWSRemoteCompressAndMaskingOptions"],
    cluster ports_that_speak_no_websocket => ["TestLeafNodeWSFailedConnection"],
    cluster users_may_be_for_websocket_only => ["TestLeafNodeWSAuth"],
    cluster guests_have_an_account => ["TestLeafNodeWSNoAuthUser"],
    cluster other_hubs_are_reached_over_websocket_too => ["TestLeafNodeWSGossip"],
    cluster with_tls => ["TestLeafNodeWSRemoteNoTLSBlockWithWSSProto"],
}

const WEBSOCKET: &str = "websocket { listen: '127.0.0.1:-1', no_tls: true, compression: true }";

fn url(hub: &Server) -> String {
    format!("ws://127.0.0.1:{}", hub.port_of("websocket"))
}

async fn frames_and_masks(cx: Cx) {
    crate::exercises!("gap_areas", "12.5");
    crate::exercises!(
        "config_keys",
        "leafnodes.remotes[]|ws_compress",
        "leafnodes.remotes[]|ws_no_masking"
    );
    let hub = hub(&cx, "compression: s2_fast", WEBSOCKET).await;
    for (compressed, unmasked) in [(false, false), (false, true), (true, false), (true, true)] {
        let options = format!(
            "ws_compression: {compressed}, ws_no_masking: {unmasked}, compression: s2_fast"
        );
        let node = node(&cx, &format!("{{url: '{}', {options}}}", url(&hub)), "").await;
        joined(&node, 1).await;
        joined(&hub, 1).await;
        for server in [&hub, &node] {
            let wanted = if compressed { "off" } else { "s2_fast" };
            assert_eq!(leafs(server).await[0]["compression"], wanted, "{options}");
        }
        passes((&hub, ""), (&node, ""), "down").await;
        passes((&node, ""), (&hub, ""), "up").await;
        let mut sub = hub.raw_connected().await;
        sub.send("SUB long 1\r\n").await;
        sub.flush().await;
        crate::cases::leafs::told(&node, "long", true).await;
        let mut publisher = node.raw_connected().await;
        let payload = "0123456789".repeat(50_000);
        publisher.send(format!("PUB long 500000\r\n{payload}\r\n")).await;
        sub.expect(&format!("MSG long 1 500000\r\n{payload}\r\n")).await;
        drop(node);
        joined(&hub, 0).await;
    }
}

async fn the_hub_offers_one_compression(cx: Cx) {
    let hub = hub(&cx, "compression: s2_fast", WEBSOCKET).await;
    let opening = Opening::new().path("/leafnode");
    let compressed = opening.clone().compressed().open(&hub).await;
    assert!(compressed.info["compression"].is_null(), "{}", compressed.info);
    let plain = opening.open(&hub).await;
    assert_eq!(plain.info["compression"], "s2_fast");
}

/// Answers the next leaf node's request, and agrees to so much. Returns the request, and the head of the
/// first frame.
async fn answer(listener: &TcpListener, compressed: bool, unmasked: bool) -> (String, [u8; 2]) {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        request.push(stream.read_u8().await.unwrap());
    }
    let request = String::from_utf8(request).unwrap();
    let mut lines = request.lines().filter_map(|line| line.split_once(": "));
    let key = lines.find(|line| line.0.eq_ignore_ascii_case("Sec-WebSocket-Key")).unwrap().1;
    let answer = Accepted { key, compression: compressed.then(Default::default), unmasked }
        .encode(std::iter::empty());
    let info = "INFO {\"server_id\":\"X\",\"client_id\":1,\"leafnode_urls\":[\"a:1\"]}\r\n";
    let frame = [&[0x82, info.len() as u8], info.as_bytes()].concat();
    stream.write_all(&[answer.as_bytes(), &frame].concat()).await.unwrap();
    let mut head = [0; 2];
    stream.read_exact(&mut head).await.unwrap();
    (request, head)
}

async fn what_the_leaf_node_asks_for(cx: Cx) {
    const MASKED: u8 = 0x80;
    for (options, compressed, unmasked) in [
        ("", false, false),
        ("ws_no_masking: true", false, false),
        ("ws_no_masking: true", false, true),
        ("ws_compression: true", false, false),
        ("ws_compression: true", true, false),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("ws://{}/some/path", listener.local_addr().unwrap());
        let node = node(&cx, &format!("{{url: '{url}', {options}}}"), "").await;
        node.allow_errors("Error soliciting websocket connection");
        let (request, head) = answer(&listener, compressed, unmasked).await;
        assert!(request.starts_with("GET /some/path/leafnode HTTP/1.1\r\n"), "{request}");
        let asks = |what: &str| request.to_lowercase().contains(what);
        assert_eq!(asks("nats-no-masking: true"), options.contains("masking"), "{request}");
        assert_eq!(asks("permessage-deflate"), options.contains("compression"), "{request}");
        assert_eq!(head[0] & LAST, LAST);
        assert_eq!(head[0] & COMPRESSED != 0, compressed, "{options}");
        assert_eq!(head[1] & MASKED == 0, unmasked, "{options}");
    }
}

async fn ports_that_speak_no_websocket(cx: Cx) {
    let hub = hub(&cx, "", "").await;
    hub.allow_errors("Client parser ERROR");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap().port();
    for port in [hub.port(), own] {
        let node = node(&cx, &format!("{{url: 'ws://127.0.0.1:{port}'}}"), "").await;
        node.allow_errors("Error soliciting websocket connection");
        if port == own {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(b"something\r\n").await.unwrap();
        }
        node.log_line("Error soliciting websocket connection").await;
        assert_eq!(leafs(&node).await.len(), 0);
    }
}

async fn users_may_be_for_websocket_only(cx: Cx) {
    let config = |kinds: &str| {
        format!(
            "no_sys_acc: true\nleafnodes {{ listen: '127.0.0.1:-1' }}\n{WEBSOCKET}\n\
             authorization {{ users: [{{user: l, password: l, connection_types: [{kinds}]}}] }}"
        )
    };
    let hub = cx.server(&config("LEAFNODE")).await;
    hub.allow_failed_writes();
    hub.allow_errors("authentication error");
    let url = format!("ws://l:l@127.0.0.1:{}", hub.port_of("websocket"));
    let node = node(&cx, &format!("{{url: '{url}'}}"), "").await;
    node.allow_errors("Leafnode Error 'Authorization Violation'");
    hub.log_line("authentication error").await;
    hub.reload(&config("LEAFNODE, LEAFNODE_WS")).await;
    joined(&node, 1).await;
}

async fn guests_have_an_account(cx: Cx) {
    let accounts =
        "accounts { A { users: [{user: a, password: a}] }, B { users: [{user: b, password: b}] } }";
    let websocket = "websocket { listen: '127.0.0.1:-1', no_tls: true, no_auth_user: a }";
    let hub = hub(&cx, "", &format!("{accounts}\n{websocket}")).await;
    let node = node(&cx, &format!("{{url: '{}', account: B}}", url(&hub)), accounts).await;
    joined(&node, 1).await;
    assert_eq!(leafs(&hub).await[0]["account"], "A");
    passes((&hub, "a"), (&node, "b"), "foo").await;
}

async fn other_hubs_are_reached_over_websocket_too(cx: Cx) {
    let member = |name: &str, routes: &str| {
        format!(
            "server_name: {name}\n{WEBSOCKET}\n\
             cluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}] }}"
        )
    };
    let first = hub(&cx, "", &member("a", "")).await;
    let node = node(&cx, &format!("{{url: '{}'}}", url(&first)), "").await;
    joined(&node, 1).await;
    let second = hub(&cx, "", &member("b", &route_to(&first))).await;
    let servers = [first, second];
    formed(&servers).await;
    let [first, second] = servers;
    // The leaf node learns of the second hub before the first one goes.
    passes((&first, ""), (&node, ""), "foo").await;
    drop(first);
    joined(&second, 1).await;
    joined(&node, 1).await;
    let port = second.port_of("websocket");
    eventually(PATIENCE, async || {
        leafs(&node).await.first().is_some_and(|leaf| leaf["port"] == port)
    })
    .await;
    passes((&second, ""), (&node, ""), "bar").await;
}

async fn with_tls(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let own = authority.issue(&["localhost", "127.0.0.1"]);
    let (cert, key) = (own.cert.display(), own.key.display());
    let tls = format!("tls {{ cert_file: '{cert}', key_file: '{key}' }}");
    let hub = hub(&cx, "", &format!("websocket {{ listen: '127.0.0.1:-1', {tls} }}")).await;
    hub.allow_errors("websocket: TLS handshake error");
    let url = format!("wss://127.0.0.1:{}", hub.port_of("websocket"));
    let trusting = format!("{{url: '{url}', tls: {{ ca_file: '{}' }}}}", authority.ca().display());
    let node = self::node(&cx, &trusting, "").await;
    joined(&node, 1).await;
    passes((&hub, ""), (&node, ""), "foo").await;
    // The scheme asks for TLS as well; nobody knows the authority then.
    let other = self::node(&cx, &format!("{{url: '{url}'}}"), "").await;
    other.allow_errors("TLS leafnode handshake error");
    other.allow_errors("Error soliciting websocket connection: connection closed");
    other.log_line("TLS leafnode handshake error").await;
    assert!(!other.log().contains("invalid websocket connection"));
}
