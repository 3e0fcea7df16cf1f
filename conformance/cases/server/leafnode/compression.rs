//! Compression between leaf nodes and hubs.

use crate::Cx;
use crate::cases::leafs::{Relay, hub, joined, leafs, node, passes, url};
use crate::cases::peers::leaf_port;
use crate::kit::{PATIENCE, Raw, Server, eventually};
use serde_json::json;
use std::time::Duration;

crate::cases! {
    "server/leafnode_test.go",
    cluster each_side_chooses_for_itself => ["TestLeafNodeCompressionMatrixModes", "TestLeafNodeCompressionWithOlderServer"],
    cluster compressed_messages_are_shorter => ["TestLeafNodeCompression"],
    cluster slow_connections_are_compressed_more => ["TestLeafNodeCompressionAuto"],
    cluster compression_follows_a_reload => ["server/reload_test.go::TestConfigReloadLeafNodeCompression"],
    cluster agreeing_takes_no_time_from_the_login => ["TestLeafNodeCompressionAuthTimeout"],
    cluster new_leaf_nodes_get_the_reloaded_mode => [],
    wire frames_that_explode_end_their_connection => [],
}

/// `s2_auto` that never finds a network slow.
const AUTO: &str = "{mode: s2_auto, rtt_thresholds: ['60s', '61s', '62s']}";
const MODES: [(&str, &str); 6] = [
    ("Old", "'not supported'"),
    ("Off", "off"),
    ("Accept", "accept"),
    ("Auto", AUTO),
    ("Better", "better"),
    ("Best", "best"),
];

/// What a server uses whose mode is that of the row, with another whose mode is that of the column.
const AGREED: [[&str; 6]; 6] = [
    ["not supported"; 6],
    ["not supported", "off", "off", "off", "off", "off"],
    ["not supported", "off", "off", "s2_fast", "s2_better", "s2_best"],
    [
        "not supported",
        "off",
        "s2_uncompressed",
        "s2_uncompressed",
        "s2_uncompressed",
        "s2_uncompressed",
    ],
    ["not supported", "off", "s2_better", "s2_better", "s2_better", "s2_better"],
    ["not supported", "off", "s2_best", "s2_best", "s2_best", "s2_best"],
];

fn accounts() -> String {
    let account = |(name, _): &(&str, &str)| {
        format!("{name} {{ users: [{{user: '{name}', password: '{name}'}}] }}\n")
    };
    format!("accounts {{ {} }}", MODES.iter().map(account).collect::<String>())
}

/// What a server says of its connection in this account.
async fn mode(server: &Server, account: &str) -> String {
    let leafs = leafs(server).await;
    let leaf = leafs.iter().find(|leaf| leaf["account"] == account);
    leaf.map(|leaf| leaf["compression"].as_str().unwrap_or_default().to_owned()).unwrap_or_default()
}

async fn new_leaf_nodes_get_the_reloaded_mode(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes|compression");
    let port = crate::kit::free_port();
    let config = |mode| format!("leafnodes {{ listen: '127.0.0.1:{port}', compression: {mode} }}");
    let hub = cx.server(&config("s2_fast")).await;
    hub.reload(&config("off")).await;
    let remote = format!("{{url: 'nats://127.0.0.1:{port}', compression: s2_fast}}");
    let node = node(&cx, &remote, "").await;
    joined(&hub, 1).await;
    eventually(PATIENCE, async || mode(&node, "$G").await == "off").await;
}

async fn each_side_chooses_for_itself(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes|compression", "leafnodes.remotes[]|compression");
    for (row, (_, own)) in MODES.iter().enumerate() {
        let hub = hub(&cx, &format!("compression: {own}"), &accounts()).await;
        let mut remotes = String::new();
        for (name, mode) in MODES {
            let url = url(&hub, &format!("{name}:{name}@")).await;
            remotes += &format!("{{url: '{url}', account: '{name}', compression: {mode}}}\n");
        }
        let node = node(&cx, &remotes, &accounts()).await;
        joined(&hub, MODES.len()).await;
        joined(&node, MODES.len()).await;
        for (column, (name, _)) in MODES.iter().enumerate() {
            let both = (mode(&hub, name).await, mode(&node, name).await);
            let wanted = (AGREED[row][column], AGREED[column][row]);
            assert_eq!((&*both.0, &*both.1), wanted, "{own} with {name}");
            passes((&hub, name), (&node, name), "down").await;
            passes((&node, name), (&hub, name), "up").await;
        }
    }
}

async fn compressed_messages_are_shorter(cx: Cx) {
    for (mode, at_least, at_most) in [("s2_fast", 0, 20_000), ("off", 100_000, u64::MAX)] {
        let hub = hub(&cx, "compression: s2_fast", "").await;
        let relay = Relay::to(leaf_port(&hub).await).await;
        let remote = format!("{{url: 'nats://127.0.0.1:{}', compression: {mode}}}", relay.port);
        let node = node(&cx, &remote, "").await;
        joined(&node, 1).await;
        let mut sub = node.raw_connected().await;
        sub.send("SUB foo 1\r\n").await;
        sub.flush().await;
        crate::cases::leafs::told(&hub, "foo", true).await;
        let before = relay.answered();
        let mut publisher = hub.raw_connected().await;
        for letter in "ABCDEFGHIJ".chars() {
            let payload = letter.to_string().repeat(10_000);
            publisher.send(format!("PUB foo 10000\r\n{payload}\r\n")).await;
            sub.expect(&format!("MSG foo 1 10000\r\n{payload}\r\n")).await;
        }
        let sent = relay.answered() - before;
        assert!((at_least..at_most).contains(&sent), "{mode}: {sent}");
    }
}

async fn slow_connections_are_compressed_more(cx: Cx) {
    let auto = "{mode: s2_auto, rtt_thresholds: ['100ms', '200ms', '300ms']}";
    let hub = hub(&cx, "compression: s2_fast", "").await;
    let relay = Relay::to(leaf_port(&hub).await).await;
    let remote = format!("{{url: 'nats://127.0.0.1:{}', compression: {auto}}}", relay.port);
    let node = node(&cx, &remote, "ping_interval: '500ms'").await;
    joined(&node, 1).await;
    for (rtt, level) in
        [(0, "s2_uncompressed"), (150, "s2_fast"), (250, "s2_better"), (350, "s2_best")]
    {
        relay.set_rtt(Duration::from_millis(rtt));
        eventually(PATIENCE, async || mode(&node, "$G").await == level).await;
        assert_eq!(mode(&hub, "$G").await, "s2_fast");
    }
}

async fn compression_follows_a_reload(cx: Cx) {
    let hub = hub(&cx, "compression: s2_fast", "").await;
    let url = url(&hub, "").await;
    let config = |mode: &str| {
        format!(
            "no_sys_acc: true\nleafnodes {{ reconnect: '100ms', remotes: [{{url: '{url}', compression: {mode}}}] }}"
        )
    };
    let node = cx.server(&config("s2_fast")).await;
    node.allow_lost_peers();
    joined(&node, 1).await;
    let first = leafs(&node).await[0]["id"].clone();
    node.reload(&config("s2_best")).await;
    eventually(PATIENCE, async || mode(&node, "$G").await == "s2_best").await;
    assert_eq!(leafs(&node).await[0]["id"], first);
    node.reload(&config("off")).await;
    eventually(PATIENCE, async || mode(&node, "$G").await == "off").await;
    eventually(PATIENCE, async || mode(&hub, "$G").await == "off").await;
    passes((&hub, ""), (&node, ""), "foo").await;
}

async fn agreeing_takes_no_time_from_the_login(cx: Cx) {
    let hub = hub(&cx, "authorization { timeout: 0.5 }", "").await;
    let node = node(&cx, &format!("{{url: '{}'}}", url(&hub, "").await), "").await;
    node.allow_errors("Leafnode Error 'Authentication Timeout'");
    joined(&hub, 1).await;
    let id = leafs(&hub).await[0]["id"].clone();
    crate::kit::never(Duration::from_millis(700), async || {
        leafs(&hub).await.first().is_none_or(|leaf| leaf["id"] != id)
    })
    .await;
    joined(&node, 1).await;
}

async fn frames_that_explode_end_their_connection(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes|compression");
    let hub = hub(&cx, "compression: s2_fast", "").await;
    let mut other = crate::cases::peers::leaf(&hub, json!({})).await;
    let identifier = b"\xff\x06\x00\x00S2sTwO";
    // A block that claims 4 GiB, a long one that never comes, one with a wrong checksum, and no stream.
    let bad: [&[u8]; 4] = [
        &[0, 9, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f],
        &[0, 0xff, 0xff, 0xff, 1, 2, 3, 4],
        &[1, 6, 0, 0, 1, 2, 3, 4, b'P', b'I'],
        &[2, 0, 0, 0],
    ];
    for frame in bad {
        let mut raw = Raw::tcp(([127, 0, 0, 1], leaf_port(&hub).await).into()).await;
        assert_eq!(raw.info().await["compression"], "s2_fast");
        raw.send("INFO {\"compression\":\"s2_fast\"}\r\n").await;
        // The answer is compressed already.
        assert_eq!(raw.first_bytes(identifier.len()).await, identifier);
        raw.send([&identifier[..], frame].concat()).await;
        if frame[1] == 0xff && cx.on_upstream() {
            // It waits for all of it.
            continue;
        }
        raw.read_to_close().await;
    }
    crate::cases::peers::settle(&mut other).await;
}
