//! Mirrors, sources, moves and account requests across gateways and leaf nodes.

use super::assets::{in_site, placed, settled, update};
use super::sites::{ACCOUNTS, Sites, formed, login, remotes, supercluster};
use crate::Cx;
use crate::cases::leafs::joined;
use crate::cases::server::cluster_loads::load::{SlowLink, fill, for_many, spans};
use crate::cases::server::jetstream_cluster::cluster::cluster;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION};
use crate::cases::server::jetstream_cluster::js::{next_json, with};
use crate::cases::server::jetstream_cluster::replicas::{hand_lead, replicas_hold};
use crate::cases::superclusters::connections;
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/norace_1_test.go",
    cluster copies_that_lose_their_leader => ["TestNoRaceJetStreamSuperClusterMirrors", "TestNoRaceJetStreamSuperClusterSources"],
    cluster through_servers_without_jetstream => ["TestNoRaceJetStreamSuperClusterMixedModeMirrors", "TestNoRaceJetStreamSuperClusterMixedModeSources"],
    cluster connections_of_an_account => ["TestNoRaceJetStreamSuperClusterAccountConnz"],
    cluster a_move_over_a_slow_link => ["TestNoRaceJetStreamSuperClusterStreamMoveLongRTT"],
    cluster a_mirror_that_begins_late => ["server/norace_2_test.go::TestNoRaceReplicatedMirrorWithLargeStartingSequenceOverLeafnode"],
    cluster a_gap_of_a_billion => ["server/norace_2_test.go::TestNoRaceLargeNumDeletesStreamCatchups"],
}

const BILLION: u64 = 1_000_000_000;

/// Clusters A and B of these sizes.
fn two_sites(sizes: [usize; 2]) -> Sites {
    let mut sites = Sites::default();
    sites.site("A", sizes[0], "", "", ACCOUNTS);
    sites.site("B", sizes[1], "", "", ACCOUNTS);
    sites.join_by_gateways();
    sites
}

/// Starts the servers, and waits until each has called the other cluster.
pub(super) async fn linked(sites: &Sites, cx: &Cx) -> Cluster {
    let servers = sites.launched(cx).await;
    for at in servers.running() {
        eventually(ELECTION, async || connections(servers.server(at)).await.0 == 1).await;
    }
    servers
}

async fn copies_that_lose_their_leader(cx: Cx) {
    let mut servers = supercluster(&cx, &[(2, ""), (3, "")]).await;
    let js = servers.js(0).await;
    for name in ["X", "Y"] {
        placed(&js, name, 2, in_site("A")).await;
        js.publish_many(name, 30).await;
        js.ask(&format!("STREAM.PURGE.{name}"), json!({"keep": 10})).await;
    }
    placed(&js, "M", 3, with(in_site("B"), json!({"mirror": {"name": "X"}}))).await;
    placed(&js, "S", 3, with(in_site("B"), json!({"sources": [{"name": "X"}, {"name": "Y"}]})))
        .await;
    spans(&js, "M", [10, 21, 30]).await;
    spans(&js, "S", [20, 1, 20]).await;
    // The server that stops carries no traffic of cluster A, since a mirror waits 40 seconds for
    // an answer that was lost.
    let mut spare = 2;
    while connections(servers.server(spare)).await.1 > 0 {
        spare += 1;
    }
    hand_lead(&js, "M", spare).await;
    hand_lead(&js, "S", spare).await;
    tokio::join!(servers.stop(spare), async {
        for name in ["X", "Y"].repeat(100) {
            js.publish(name, "").await;
        }
    });
    spans(&js, "M", [110, 21, 130]).await;
    spans(&js, "S", [220, 1, 220]).await;
}

async fn through_servers_without_jetstream(cx: Cx) {
    let mut sites = two_sites([3, 3]);
    for at in [0, 5] {
        sites.configs[at] = sites.configs[at].replace("\njetstream {", "\n# {");
    }
    let servers = linked(&sites, &cx).await;
    formed(&servers, 1..5).await;
    let js = servers.js(0).await;
    for_many(4, async |n| {
        placed(&js, &format!("O{n}"), 1, in_site(["A", "B"][n % 2])).await;
        fill(&js, 300, |_| format!("O{n}")).await;
    })
    .await;
    let origins = Vec::from_iter((0..4).map(|n| json!({"name": format!("O{n}")})));
    for site in ["A", "B"] {
        for (name, config, count) in
            [("M", json!({"mirror": origins[0]}), 300), ("S", json!({"sources": origins}), 1200)]
        {
            placed(&js, name, 2, with(in_site(site), config)).await;
            js.holds(name, count).await;
            js.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
        }
    }
}

async fn connections_of_an_account(cx: Cx) {
    let servers = linked(&two_sites([2, 2]), &cx).await;
    formed(&servers, 0..4).await;
    let mut clients = Vec::new();
    for (at, user) in (0..4).flat_map(|at| [(at, "a"), (at, "b")]) {
        let js = login(servers.server(at), user).await;
        clients.push((js.subscribe(&format!("{user}.{at}")).await, js));
    }
    let js = &clients[0].1;
    placed(js, "S", 2, in_site("B")).await;
    for kind in ["SERVER", "ACCOUNT"] {
        for (filter, wanted) in [("", 4), ("a.*", 4), ("a.3", 1), ("b.*", 0)] {
            let inbox = js.client.new_inbox();
            let (mut answers, mut found) = (js.subscribe(&inbox).await, 0);
            let request = json!({"filter_subject": filter}).to_string();
            js.client
                .publish_with_reply(format!("$SYS.REQ.{kind}.PING.CONNZ"), inbox, request.into())
                .await
                .unwrap();
            for _ in 0..4 {
                let connz = next_json(&mut answers).await["data"].take();
                assert!(!filter.is_empty() || connz["total"] == 1, "{connz}");
                found += connz["num_connections"].as_u64().unwrap();
            }
            assert_eq!(found, wanted, "{kind} {filter}");
        }
    }
}

async fn a_move_over_a_slow_link(cx: Cx) {
    let (mut sites, mut links) = (two_sites([2, 2]), Vec::new());
    for at in 0..4 {
        let gateway = sites.configs[at].rsplit_once("listen: '127.0.0.1:").unwrap().1;
        let port: u16 = gateway.split_once('\'').unwrap().0.parse().unwrap();
        let link = SlowLink::to(port).await;
        let (direct, slow) = (format!("127.0.0.1:{port}'"), format!("127.0.0.1:{}'", link.port));
        for config in &mut sites.configs {
            *config = config
                .replace(&format!("//{direct}"), &format!("//{slow}"))
                .replace(&format!("'{direct}"), &format!("'{direct}, advertise: '{slow}"));
        }
        links.push(link);
    }
    let servers = linked(&sites, &cx).await;
    formed(&servers, 0..4).await;
    let js = servers.js(0).await;
    placed(&js, "probe", 2, in_site("B")).await;
    placed(&js, "S", 2, in_site("A")).await;
    for_many(48, async |_| _ = js.publish("S", &"x".repeat(256 << 10)).await).await;
    update(&js, "S", 2, in_site("B")).await;
    assert_eq!(settled(&js, "S", 2, |at| at >= 2).await["state"]["messages"], 48);
}

async fn a_mirror_that_begins_late(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("H", 1, "domain: hub", "", ACCOUNTS);
    sites.site("L", 3, "domain: leaf", &remotes(sites.leaf_ports[0], &["a"]), ACCOUNTS);
    let servers = sites.launched(&cx).await;
    joined(servers.server(0), 3).await;
    formed(&servers, 1..4).await;
    let (hub, leaf) = (servers.js(0).await, servers.js(1).await);
    hub.stream("S", 1, json!({})).await;
    hub.ask("STREAM.PURGE.S", json!({"seq": BILLION})).await;
    hub.publish_many("S", 100).await;
    for (name, replicas) in [("ONE", 1), ("THREE", 3)] {
        placed(
            &leaf,
            name,
            replicas,
            json!({"mirror": {"name": "S", "external": {"api": "$JS.hub.API"}}}),
        )
        .await;
        spans(&leaf, name, [100, BILLION, BILLION + 99]).await;
    }
}

/// A mirror keeps its first message while its origin jumps ahead.
async fn a_gap_of_a_billion(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (js, mirror) = (cluster.js(0).await, json!({"mirror": {"name": "S"}}));
    js.stream("S", 1, json!({})).await;
    js.stream("M", 1, mirror.clone()).await;
    js.publish("S", "").await;
    js.holds("M", 1).await;
    js.ask("STREAM.PURGE.S", json!({"seq": BILLION})).await;
    js.publish("S", "").await;
    spans(&js, "M", [2, 1, BILLION]).await;
    update(&js, "M", 3, mirror).await;
    replicas_hold(&cluster, "M", [2, 1, BILLION]).await;
}
