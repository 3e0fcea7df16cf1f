//! How a reload compares two `leafnodes` blocks.

use crate::Cx;
use crate::cases::leafs::{hub, joined, leafs, url};
use crate::kit::{PATIENCE, eventually, free_port};

crate::cases! {
    "server/reload_test.go",
    cluster each_kind_of_difference => ["TestConfigReloadGetLeafNodeOptionsChanges"],
    better secrets_in_urls => "secrets-in-traces",
}

async fn each_kind_of_difference(cx: Cx) {
    let hub = hub(&cx, "compression: s2_fast", "").await;
    let (a, b) = ("{user: a, password: a, account: A}", "{user: b, password: b}");
    let remote = format!("{{url: '{}', account: B, compression: s2_fast}}", url(&hub, "").await);
    let config = format!(
        "accounts {{ A {{}}, B {{}}, C {{}} }}\nleafnodes {{ listen: '127.0.0.1:-1', reconnect: '50ms'
            compression: s2_better, authorization {{ users: [{a}, {b}] }}, remotes: [{remote}] }}"
    );
    let node = cx.server(&config).await;
    joined(&node, 1).await;
    let id = leafs(&node).await[0]["id"].clone();
    for (old, new, field) in [
        (b, "", "Users"),
        ("password: a", "password: c", "Users"),
        ("account: A", "account: C", "Users"),
        ("50ms", "60ms", "ReconnectInterval"),
        ("account: B", "account: B, hub: true", "Hub"),
    ] {
        let refusal = node.reload_refused(&config.replace(old, new)).await;
        assert!(refusal.contains(&format!("field {field:?}")), "{refusal}");
    }
    for (old, new) in [(&*format!("{a}, {b}"), &*format!("{b}, {a}")), ("s2_better", "s2_best")] {
        node.reload(&config.replace(old, new)).await;
        assert_eq!(leafs(&node).await[0]["id"], id);
    }
    for (old, new, wanted) in [
        ("s2_fast", "s2_best", Some(("B", "s2_best"))),
        ("account: B", "account: B, disabled: true", None),
        ("account: B", "account: C", Some(("C", "s2_fast"))),
        (&*remote, "", None),
        ("", "", Some(("B", "s2_fast"))),
    ] {
        node.reload(&config.replace(old, new)).await;
        eventually(PATIENCE, async || {
            let leafs = leafs(&node).await;
            let shown = leafs
                .iter()
                .filter_map(|leaf| leaf["account"].as_str().zip(leaf["compression"].as_str()));
            shown.eq(wanted)
        })
        .await;
    }
}

async fn secrets_in_urls(cx: Cx) {
    let host = format!("127.0.0.1:{}", free_port());
    let config = |start: &str, more: &str| {
        format!("leafnodes {{ remotes: [{{url: '{start}@{host}', {more}}}] }}")
    };
    let node = cx.server(&config("nats://s3cr3t", "hub: false")).await;
    node.allow_lost_peers();
    let proxy = format!("proxy {{ url: 'http://{host}' }}");
    for refused in [config("nats://s3cr3t", "hub: true"), config("wss://u:s3cr3t", &proxy)] {
        let line = node.reload_refused(&refused).await;
        assert_eq!(line.contains("s3cr3t"), cx.on_upstream(), "{line}");
    }
    node.reload(&config("nats://s3cr3t", "disabled: true")).await;
    assert_eq!(node.log().contains("s3cr3t"), cx.on_upstream());
}
