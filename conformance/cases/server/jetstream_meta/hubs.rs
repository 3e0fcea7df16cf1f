//! Which JetStream a client reaches, and which servers form a meta group, around a hub of several servers.

use super::assets::{ask_at, peers_of};
use super::sites::{ACCOUNTS, Sites, formed, launch, login, remotes};
use crate::Cx;
use crate::cases::leafs::{joined, leafs, told};
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, number};
use crate::cases::server::jetstream_cluster::js::{consumer, next, next_json, stream};
use crate::cases::server::jetstream_cluster::meddling::{list, listen, send};
use crate::kit::{eventually, never};
use async_nats::{RequestErrorKind, Subscriber};
use futures_util::StreamExt;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster a_hub_without_jetstream => ["TestJetStreamClusterDomainsWithNoJSHub"],
    cluster denials_after_a_reconnect => ["TestJetStreamClusterLeafNodeDenyNoDupe"],
    cluster two_clusters_of_one_domain => ["TestJetStreamClusterLeafNodesWithSameDomainNames"],
    cluster leaf_clusters_come_and_go => ["TestJetStreamClusterLeafnodeSpokes"],
    cluster two_clusters_of_one_name => ["TestJetStreamClusterSameClusterLeafNodes"],
    cluster copies_between_two_leaf_nodes => ["TestJetStreamClusterMirrorAndSourceCrossNonNeighboringDomain"],
    cluster headers_of_a_sourced_message => ["TestJetStreamClusterNilMsgWithHeaderThroughSourcedStream"],
    cluster an_account_that_borrows_the_hub => ["TestJetStreamClusterSingleLeafNodeWithoutSharedSystemAccount"],
    cluster prefixes_by_mappings => ["TestJetStreamClusterSingleLeafNodeWithoutSharedSystemAccount"],
}

fn origin(stream: &str, domain: &str) -> Value {
    json!({"name": stream, "external": {"api": format!("$JS.{domain}.API")}})
}

async fn nothing_more(sub: &mut Subscriber) {
    let more = tokio::time::timeout(Duration::from_millis(300), sub.next()).await;
    assert!(more.is_err(), "{more:?}");
}

async fn a_hub_without_jetstream(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("H", 5, "enabled: false", "", ACCOUNTS);
    // The hub's account without JetStream is the one with it on both leaf nodes.
    for (jetstream, hub) in [("", 0), ("domain: spoke", 1)] {
        let link = remotes(sites.leaf_ports[hub], &["b"]).replace("'B'", "'A'");
        sites.site("L", 1, jetstream, &link, ACCOUNTS);
    }
    let servers = sites.launched(&cx).await;
    tokio::join!(joined(servers.server(0), 1), joined(servers.server(1), 1));
    let js = login(servers.server(4), "b").await;
    ask_at(&js, "$JS.spoke.API.INFO", Value::Null).await;

    let mut answers = send(&js, "$JS.spoke.API.STREAM.CREATE.S", &stream("S", 1, json!({}))).await;
    let created = next_json(&mut answers).await;
    assert_eq!(created["config"]["name"], "S");
    nothing_more(&mut answers).await;
    ask_at(&js, "$JS.spoke.API.STREAM.CREATE.T", stream("T", 1, json!({}))).await;
    assert_eq!(ask_at(&js, "$JS.spoke.API.STREAM.INFO.T", Value::Null).await["domain"], "spoke");
    for (at, streams) in [(5, 0), (6, 2)] {
        assert_eq!(servers.server(at).json("/jsz").await["streams"], streams);
    }
    // Only the information names the domain.
    assert_eq!(created["domain"], Value::Null);
}

/// Three servers of domain `hub`, and server 3 of domain `spoke`, which shares the system account.
async fn hub_and_spoke(cx: &Cx) -> Cluster {
    let mut sites = Sites::default();
    sites.site("H", 3, "domain: hub", "", ACCOUNTS);
    sites.site("L", 1, "domain: spoke", &remotes(sites.leaf_ports[0], &["a", "sys"]), ACCOUNTS);
    let servers = sites.launched(cx).await;
    tokio::join!(formed(&servers, 0..3), joined(servers.server(3), 2));
    servers
}

/// Each connection between two domains denies JetStream's subjects anew.
async fn denials_after_a_reconnect(cx: Cx) {
    let mut servers = hub_and_spoke(&cx).await;
    let denials = async |servers: &Cluster| {
        let remotes = servers.server(3).varz().await["leaf"]["remotes"].take();
        let system = list(&remotes).find(|remote| remote["local_account"] == "$SYS");
        system.expect("a remote of the system account")["deny"].clone()
    };
    let before = denials(&servers).await;
    servers.stop(0).await;
    joined(servers.server(3), 0).await;
    launch(&mut servers, 0..1).await;
    joined(servers.server(3), 2).await;
    let after = denials(&servers).await;
    assert!(after == before && list(&after["exports"]).count() <= 3, "{before}, then {after}");
}

async fn two_clusters_of_one_domain(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("H", 3, "domain: one", "", ACCOUNTS);
    sites.site("L", 3, "domain: one", &remotes(sites.leaf_ports[0], &["a", "sys"]), ACCOUNTS);
    let mut servers = sites.unstarted(&cx);
    launch(&mut servers, 0..3).await;
    formed(&servers, 0..3).await;
    launch(&mut servers, 3..6).await;
    assert!(formed(&servers, 0..6).await < 3);
}

/// Waits until the meta leader has exactly the running servers online.
async fn all_are_online(servers: &Cluster) {
    eventually(ELECTION, async || {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let Some(leader) = number(&servers.meta(0).await["leader"]) else { return false };
        let meta = servers.meta(leader).await;
        let online = list(&meta["replicas"]).filter(|peer| peer["offline"].is_null());
        let names = online.filter_map(|peer| number(&peer["name"])).chain([leader]);
        BTreeSet::from_iter(names) == BTreeSet::from_iter(servers.running())
    })
    .await;
}

async fn leaf_clusters_come_and_go(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("H", 3, "", "", ACCOUNTS);
    for (site, hub) in [("K", 0), ("L", 1), ("M", 2), ("N", 2)] {
        sites.site(site, 3, "", &remotes(sites.leaf_ports[hub], &["a", "sys"]), ACCOUNTS);
    }
    let mut servers = sites.unstarted(&cx);
    launch(&mut servers, 0..3).await;
    formed(&servers, 0..3).await;
    launch(&mut servers, 3..12).await;
    formed(&servers, 0..12).await;
    all_are_online(&servers).await;
    for at in 9..12 {
        servers.stop(at).await;
    }
    all_are_online(&servers).await;
    launch(&mut servers, 12..15).await;
    all_are_online(&servers).await;
}

async fn two_clusters_of_one_name(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("same", 3, "", "", ACCOUNTS);
    sites.site("same", 2, "", &remotes(sites.leaf_ports[0], &["a", "sys"]), ACCOUNTS);
    let servers = sites.launched(&cx).await;
    for at in [0, 3, 4] {
        servers.server(at).allow_errors("remote leafnode has same cluster name");
    }
    for at in [3, 4] {
        servers.server(at).allow_errors("connection dropped with same cluster name error");
        // One line for each of its two remotes.
        eventually(ELECTION, async || {
            servers.server(at).log().matches("with same cluster name error").count() == 2
        })
        .await;
        joined(servers.server(at), 0).await;
    }
    never(Duration::from_millis(500), async || {
        !leafs(servers.server(3)).await.is_empty() || !leafs(servers.server(4)).await.is_empty()
    })
    .await;
}

async fn copies_between_two_leaf_nodes(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("H", 1, "domain: hub", "", ACCOUNTS);
    let links = remotes(sites.leaf_ports[0], &["a", "sys"]);
    sites.site("L", 1, "domain: left", &links, ACCOUNTS);
    sites.site("R", 1, "domain: right", &links, ACCOUNTS);
    let servers = sites.launched(&cx).await;
    joined(servers.server(0), 4).await;
    let (left, right) = (servers.js(1).await, servers.js(2).await);
    for (js, domain) in [(&left, "left"), (&right, "right")] {
        let info = ask_at(js, &format!("$JS.{domain}.API.INFO"), Value::Null).await;
        assert_eq!(info["domain"], domain);
    }
    ask_at(&left, "$JS.left.API.STREAM.CREATE.O", stream("O", 1, json!({}))).await;
    assert_eq!(left.publish("O", "").await, 1);
    for (name, config) in [
        ("M", json!({"mirror": origin("O", "left")})),
        ("S", json!({"sources": [origin("O", "left")]})),
    ] {
        let subject = format!("$JS.right.API.STREAM.CREATE.{name}");
        ask_at(&right, &subject, stream(name, 1, config)).await;
        right.holds(name, 1).await;
    }
    assert_eq!(servers.server(0).json("/jsz").await["streams"], 0);
}

async fn headers_of_a_sourced_message(cx: Cx) {
    let servers = hub_and_spoke(&cx).await;
    let js = servers.js(3).await;
    js.stream("O", 1, json!({})).await;
    let config = stream("S", 2, json!({"sources": [origin("O", "spoke")]}));
    assert_eq!(peers_of(&ask_at(&js, "$JS.hub.API.STREAM.CREATE.S", config).await).len(), 2);
    let payloads = ["a payload", ""];
    for (seq, payload) in (1..).zip(payloads) {
        assert_eq!(js.publish_with("O", &[("Trace", "kept")], payload).await["seq"], seq);
    }
    let mut pushed = js.subscribe("pushed").await;
    told(servers.server(0), "pushed", true).await;
    let config = consumer("C", json!({"deliver_subject": "pushed"}));
    ask_at(&js, "$JS.hub.API.CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": config}))
        .await;
    for payload in payloads {
        let message = next(&mut pushed).await;
        assert_eq!(message.payload, payload);
        assert_eq!(message.headers.unwrap().get("Trace").unwrap().as_str(), "kept");
    }
}

/// Three servers of domain `core` with JetStream in both accounts, and server 3, which has it only in
/// account A and keeps its system account to itself. In A, mappings give each side another prefix.
async fn hub_and_stranger(cx: &Cx) -> Cluster {
    let mapped = |prefix: &str| {
        let mapping = format!("A {{ mappings {{ '$JS.{prefix}.API.>': '$JS.API.>' }}, ");
        ACCOUNTS.replace("A { ", &mapping)
    };
    let mut sites = Sites::default();
    let accounts = mapped("up").replace("B { ", "B { jetstream: enabled, ");
    sites.site("H", 3, "domain: core", "", &accounts);
    sites.site("L", 1, "", &remotes(sites.leaf_ports[0], &["a", "b"]), &mapped("down"));
    let servers = sites.launched(cx).await;
    tokio::join!(formed(&servers, 0..3), joined(servers.server(3), 2));
    servers
}

async fn an_account_that_borrows_the_hub(cx: Cx) {
    let servers = hub_and_stranger(&cx).await;
    let js = login(servers.server(3), "b").await;
    let ask = async |subject: &str, request: Value| {
        ask_at(&js, &format!("$JS.core.API.{subject}"), request).await
    };
    assert_eq!(ask("STREAM.CREATE.S", stream("S", 2, json!({}))).await["cluster"]["name"], "H");
    ask("CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": consumer("C", json!({}))}))
        .await;
    assert_eq!(ask("STREAM.NAMES", Value::Null).await["streams"], json!(["S"]));
    assert_eq!(ask("STREAM.INFO.S", Value::Null).await["config"]["num_replicas"], 2);
    for subject in ["STREAM.PURGE.S", "CONSUMER.DELETE.S.C"] {
        assert_eq!(ask(subject, Value::Null).await["success"], true);
    }
    let updated = ask("STREAM.UPDATE.S", stream("S", 2, json!({"subjects": ["other"]}))).await;
    assert_eq!(updated["config"]["subjects"], json!(["other"]));
    assert_eq!(ask("STREAM.DELETE.S", Value::Null).await["success"], true);
}

async fn prefixes_by_mappings(cx: Cx) {
    let servers = hub_and_stranger(&cx).await;
    let (js, hub) = (servers.js(3).await, servers.js(0).await);
    // Without a prefix, only the leaf node acts.
    let mut advisories = listen(&js, "$JS.EVENT.ADVISORY.STREAM.CREATED.>").await;
    assert!(js.stream("OWN", 1, json!({})).await["cluster"].is_null());
    assert_eq!(next_json(&mut advisories).await["stream"], "OWN");
    nothing_more(&mut advisories).await;
    let unmapped = js.client.request("$JS.sideways.API.INFO", "".into()).await;
    assert_eq!(unmapped.unwrap_err().kind(), RequestErrorKind::NoResponders);
    assert_eq!(ask_at(&js, "$JS.up.API.INFO", Value::Null).await["streams"], 0);

    let created = ask_at(&js, "$JS.up.API.STREAM.CREATE.O", stream("O", 2, json!({}))).await;
    assert_eq!(created["cluster"]["name"], "H");
    js.stream("M", 1, json!({"mirror": origin("O", "up")})).await;
    js.publish("O", "down and up again").await;
    js.holds("M", 1).await;
    let config = stream("S", 1, json!({"sources": [origin("M", "down")]}));
    ask_at(&js, "$JS.up.API.STREAM.CREATE.S", config).await;
    hub.holds("S", 1).await;
}
