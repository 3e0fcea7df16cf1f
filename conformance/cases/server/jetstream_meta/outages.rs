//! JetStream while a leaf connection is down, and when it returns.

use super::assets::{ask_at, placed, update};
use super::sites::{ACCOUNTS, Link, Sites, formed, launch, remotes};
use crate::Cx;
use crate::cases::leafs::joined;
use crate::cases::server::jetstream_cluster::cluster::ELECTION;
use crate::cases::server::jetstream_cluster::js::{Js, SECOND, stream};
use crate::kit::{PATIENCE, Server, eventually, free_port, never};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_leafnode_test.go",
    cluster leaders_migrate => ["TestJetStreamLeafNodeJSClusterMigrateRecovery", "TestJetStreamLeafNodeJSClusterMigrateClearObserverOnRemoteRemoval"],
    cluster leaders_migrate_after_a_delay => ["TestJetStreamLeafNodeJSClusterMigrateRecoveryWithDelay"],
    cluster copies_resume => ["TestJetStreamLeafNodeAndMirrorResyncAfterConnectionDown", "TestJetStreamSourceConsumerLeafReconnectStorm"],
    cluster sources_resume_through_a_bridge => ["TestJetStreamLeafNodeAndMirrorResyncAfterLeafEstablished"],
    not_applicable "TestJetStreamSourceConsumerSetupTimerGoroutineLeak" => "counts goroutines after calling a retry function with forged private state",
}

/// Whether all groups of an account on a server are observers, or all are not.
async fn observes(server: &Server, account: &str, wanted: bool) -> bool {
    let raftz = server.json(&format!("/raftz?acc={account}")).await;
    raftz[account]
        .as_object()
        .is_some_and(|groups| groups.values().all(|group| (group["observer"] == true) == wanted))
}

async fn migrates(cx: &Cx, setting: &str, delay: Duration) {
    let (mut sites, ports) = (Sites::default(), [(); 3].map(|()| free_port()));
    sites.site("L", 3, "domain: leaf", "REMOTE", ACCOUNTS);
    sites.site("H", 1, "domain: hub", "", ACCOUNTS);
    let remote = |at: usize| {
        remotes(ports[at], &["a"])
            .replace(" }", &format!(", jetstream_cluster_migrate: {setting} }}"))
    };
    let connect = async || {
        futures_util::future::join_all(ports.map(|port| Link::between(port, sites.leaf_ports[3])))
            .await
    };
    let mut servers = sites.unstarted(cx);
    (0..3).for_each(|at| servers.configure(at, "REMOTE", &remote(at)));
    launch(&mut servers, 3..4).await;
    let mut links = connect().await;
    launch(&mut servers, 0..3).await;
    formed(&servers, 0..3).await;
    joined(servers.server(3), 3).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    js.consumer("S", "c", json!({})).await;
    js.consumer_leader("S", "c").await;

    let (leader, cut) = (js.stream_leader("S").await, tokio::time::Instant::now());
    drop(links.remove(leader));
    eventually(ELECTION, async || observes(servers.server(leader), "A", true).await).await;
    assert!(cut.elapsed() >= delay);
    js.stream_leader_without("S", leader).await;
    js.consumer_leader_without("S", "c", leader).await;
    links.clear();
    for at in 0..3 {
        eventually(ELECTION, async || observes(servers.server(at), "A", true).await).await;
        assert!(observes(servers.server(at), "$SYS", false).await);
    }

    servers.configure(0, &remote(0), "");
    servers.reload(0).await;
    eventually(ELECTION, async || observes(servers.server(0), "A", false).await).await;
    let _links = connect().await;
    for at in 1..3 {
        eventually(ELECTION, async || observes(servers.server(at), "A", false).await).await;
    }
    js.stream_leader("S").await;
}

async fn leaders_migrate(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes.remotes[]|jetstream_cluster_migrate");
    migrates(&cx, "true", Duration::ZERO).await;
}

async fn leaders_migrate_after_a_delay(cx: Cx) {
    migrates(&cx, "{ leader_migrate_delay: '3s' }", Duration::from_secs(3)).await;
}

fn origin(stream: &str, domain: &str, filter: &str) -> Value {
    json!({"name": stream, "filter_subject": filter, "external": {"api": format!("$JS.{domain}.API")}})
}

/// Waits for messages, but not as long as a source backs off after a request without an answer.
async fn soon_holds(js: &Js, stream: &str, messages: u64) {
    eventually(PATIENCE, async || js.info(stream).await["state"]["messages"] == messages).await;
}

async fn copies_resume(cx: Cx) {
    let (mut sites, port) = (Sites::default(), free_port());
    sites.site("H", 1, "domain: hub", "", ACCOUNTS);
    sites.site("L", 1, "domain: leaf", &remotes(port, &["a"]), ACCOUNTS);
    sites.site("O", 1, "domain: other", &remotes(sites.leaf_ports[0], &["a"]), ACCOUNTS);
    let link = Link::between(port, sites.leaf_ports[0]).await;
    let servers = sites.launched(&cx).await;
    let sides = [(servers.js(0).await, "hub", "leaf"), (servers.js(1).await, "leaf", "hub")];
    for (js, own, _) in &sides {
        js.stream("both", 1, json!({"subjects": [own]})).await;
        js.publish_many(own, 20).await;
    }
    for (js, own, other) in &sides {
        ask_at(js, &format!("$JS.{other}.API.INFO"), Value::Null).await;
        update(
            js,
            "both",
            1,
            json!({"subjects": [own], "sources": [origin("both", other, other)]}),
        )
        .await;
        js.stream("mirror", 1, json!({"mirror": origin("both", other, other)})).await;
        tokio::join!(js.holds("both", 40), js.holds("mirror", 20));
    }
    let (hub, bystander) = (&sides[0].0, servers.js(2).await);
    ask_at(hub, "$JS.other.API.STREAM.CREATE.calm", stream("calm", 1, json!({}))).await;
    hub.stream("copy", 1, json!({"sources": [origin("calm", "other", "")]})).await;
    bystander.publish("calm", "before").await;
    hub.holds("copy", 1).await;
    let requests = async || servers.server(2).json("/jsz").await["api"]["total"].take();
    let before = requests().await;

    drop(link);
    tokio::join!(joined(servers.server(0), 1), joined(servers.server(1), 0));
    for (js, own, _) in &sides {
        js.publish_many(own, 20).await;
    }
    let _link = Link::between(port, sites.leaf_ports[0]).await;
    joined(servers.server(0), 2).await;
    for (js, ..) in &sides {
        tokio::join!(soon_holds(js, "both", 80), soon_holds(js, "mirror", 40));
    }
    // The source in the other domain has not asked for a new consumer.
    bystander.publish("calm", "after").await;
    hub.holds("copy", 2).await;
    never(Duration::from_millis(500), async || requests().await != before).await;
}

async fn sources_resume_through_a_bridge(cx: Cx) {
    let mut sites = Sites::default();
    for site in ["hub", "one", "two"] {
        sites.site(site, 1, &format!("domain: {site}"), "", ACCOUNTS);
    }
    for (satellite, jetstream) in [(1, "domain: bridge"), (2, "enabled: false")] {
        let links = remotes(sites.leaf_ports[0], &["a"])
            + &remotes(sites.leaf_ports[satellite], &["a"]).replace(" }", ", hub: true }");
        sites.site("bridge", 1, jetstream, &links, ACCOUNTS);
    }
    let mut servers = sites.launched(&cx).await;
    let (hub, satellites) = (servers.js(0).await, [servers.js(1).await, servers.js(2).await]);
    hub.stream("H", 1, json!({})).await;
    hub.publish_many("H", 10).await;
    for js in &satellites {
        ask_at(js, "$JS.hub.API.INFO", Value::Null).await;
        js.stream("copy", 1, json!({"sources": [origin("H", "hub", "")]})).await;
        js.holds("copy", 10).await;
    }
    // The second outage lasts longer than a source waits for heartbeats.
    for (outage, messages) in [(1, 20), (11, 30)] {
        servers.stop(3).await;
        servers.stop(4).await;
        joined(servers.server(0), 0).await;
        hub.publish_many("H", 10).await;
        satellites[1]
            .await_answer("STREAM.INFO.copy", |info| {
                info["sources"][0]["active"]
                    .as_u64()
                    .is_none_or(|silence| silence > outage * SECOND)
            })
            .await;
        launch(&mut servers, 3..5).await;
        for js in &satellites {
            soon_holds(js, "copy", messages).await;
        }
    }
}
