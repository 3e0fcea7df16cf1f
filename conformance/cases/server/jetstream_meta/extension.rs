//! Leaf nodes that share the system account of their hub: in one domain they extend its JetStream cluster.

use super::assets::{ask_at, in_site, insist, placed, refusal};
use super::sites::{ACCOUNTS, Link, Sites, formed, launch, login, remotes};
use crate::Cx;
use crate::cases::leafs::{joined, told};
use crate::cases::mqtt::{Hello, try_connect};
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, name};
use crate::cases::server::jetstream_cluster::js::{Js, consumer, next, next_json, stream};
use crate::kit::{Server, eventually, free_port};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_leafnode_test.go",
    cluster once_the_system_account_connects => ["TestJetStreamLeafNodeClusterExtensionWithSystemAccount": "streams can be placed in both sites once the system account connects", "server/raft_test.go::TestNRGReset": "a meta group with a leader and a log of its own gives both up and follows the hub's"],
    cluster through_a_server_without_jetstream => ["TestJetStreamLeafNodeClusterMixedModeExtensionWithSystemAccount"],
    cluster mqtt_stays_in_its_leaf_cluster => ["server/mqtt_test.go::TestMQTTClusterPlacement"],
    cluster of_a_supercluster => ["server/jetstream_super_cluster_test.go::TestJetStreamSuperClusterLeafNodesWithSharedSystemAccountAndSameDomain", "server/jetstream_super_cluster_test.go::TestJetStreamSuperClusterSingleLeafNodeWithSharedSystemAccount", "server/jetstream_cluster_2_test.go::TestJetStreamClusterSystemAccountDomainAPIExtended"],
    cluster not_across_domains => ["server/jetstream_super_cluster_test.go::TestJetStreamSuperClusterLeafNodesWithSharedSystemAccountAndDifferentDomain": "the leaf cluster has its own meta group and cannot place a stream in the hub", "server/jetstream_cluster_2_test.go::TestJetStreamClusterSystemAccountDomainAPIIsolated": "operators reach the other meta leader only by its domain", "server/jetstream_super_cluster_test.go::TestJetStreamSuperClusterGetNextRewrite": "messages pulled from the leaf's domain through a gateway keep their subject", "server/jetstream_cluster_3_test.go::TestJetStreamClusterDomainAdvisory": "the advisory of a new meta leader names it, its cluster and its domain"],
}

/// A client's stream is in its `own` site, or in the one that it names.
async fn places(server: &Server, own: &str, named: &[&str]) {
    let (js, port) = (login(server, "a").await, server.port());
    for site in named {
        assert_eq!(placed(&js, &format!("{site}-{port}"), 1, in_site(site)).await, *site);
    }
    assert_eq!(placed(&js, &format!("own-{port}"), 1, json!({})).await, own);
}

async fn cannot_place(server: &Server, site: &str) {
    let why = refusal(&login(server, "a").await, "CREATE", "none", 1, in_site(site)).await;
    assert!(why.starts_with("no suitable peers for placement"), "{why}");
}

async fn once_the_system_account_connects(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|extension_hint");
    for (hint, hub) in [("", 0), ("extension_hint: NO_EXTEND", 1)] {
        let (mut sites, port) = (Sites::default(), free_port());
        sites.site("H", 2, "domain: one", "", ACCOUNTS);
        let links = remotes(sites.leaf_ports[0], &["a"]) + &remotes(port, &["sys"]);
        sites.site("L", 2, &format!("domain: one, {hint}"), &links, ACCOUNTS);
        let mut servers = sites.launched(&cx).await;
        formed(&servers, 0..2).await;
        joined(servers.server(0), 2).await;
        places(servers.server(0), "H", &["H"]).await;
        cannot_place(servers.server(0), "L").await;
        if hint.is_empty() {
            let js = servers.js(2).await;
            assert_eq!(js.poll("STREAM.CREATE.early", stream("early", 1, json!({}))).await, None);
        } else {
            formed(&servers, 2..4).await;
            places(servers.server(2), "L", &["L"]).await;
            cannot_place(servers.server(2), "H").await;
        }
        let _link = Link::between(port, sites.leaf_ports[hub]).await;
        assert!(formed(&servers, 0..4).await < 2);
        places(servers.server(1), "H", &["H", "L"]).await;
        places(servers.server(3), "L", &["H", "L"]).await;
        servers.stop_all().await;
        (0..4).for_each(|at| std::fs::remove_dir_all(servers.store(at)).unwrap());
    }
}

async fn through_a_server_without_jetstream(cx: Cx) {
    for (domain, without) in [("domain: one", ""), ("", "extension_hint: will_extend,")] {
        let mut sites = Sites::default();
        sites.site("H", 3, domain, "", ACCOUNTS);
        let links = remotes(sites.leaf_ports[0], &["a", "sys"]);
        sites.site(
            "L",
            1,
            &format!("extension_hint: will_extend, {domain}"),
            &links,
            &format!("{ACCOUNTS}cluster {{ name: L }}"),
        );
        let mut servers = sites.unstarted(&cx);
        servers.configure(0, "jetstream { ", &format!("jetstream {{ enabled: false, {without} "));
        launch(&mut servers, 0..3).await;
        formed(&servers, 1..3).await;
        launch(&mut servers, 3..4).await;
        formed(&servers, 1..4).await;
        for (at, own) in ["H", "H", "H", "L"].into_iter().enumerate() {
            places(servers.server(at), own, &["H", "L"]).await;
        }
        servers.stop_all().await;
        (1..4).for_each(|at| std::fs::remove_dir_all(servers.store(at)).unwrap());
    }
}

async fn mqtt_stays_in_its_leaf_cluster(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("H", 2, "domain: one", "", ACCOUNTS);
    let links = remotes(sites.leaf_ports[0], &["a", "sys"]);
    let more = format!("{ACCOUNTS}mqtt {{ listen: '127.0.0.1:-1', stream_replicas: 1 }}");
    sites.site("L", 2, "domain: one", &links, &more);
    let mut servers = sites.unstarted(&cx);
    launch(&mut servers, 0..2).await;
    formed(&servers, 0..2).await;
    launch(&mut servers, 2..4).await;
    formed(&servers, 0..4).await;
    let (leaf, hello) = (servers.server(2), Hello::new("device"));
    places(leaf, "L", &["L"]).await;
    leaf.allow_errors("unable to connect");
    eventually(ELECTION, async || try_connect(leaf, &hello).await.is_some()).await;
    let js = servers.js(2).await;
    for stream in ["$MQTT_sess", "$MQTT_msgs", "$MQTT_rmsgs"] {
        assert_eq!(js.info(stream).await["cluster"]["name"], "L", "{stream}");
    }
}

/// Clusters A and B of two servers each in domain `hub`, and the remotes that lead to A.
fn hubs() -> (Sites, String) {
    let mut sites = Sites::default();
    sites.site("A", 2, "domain: hub", "", ACCOUNTS);
    sites.site("B", 2, "domain: hub", "", ACCOUNTS);
    sites.join_by_gateways();
    let links = remotes(sites.leaf_ports[0], &["a", "sys"]);
    (sites, links)
}

/// Removes a server from the meta group that `leader` leads, by a request to `$JS.<api>`.
async fn remove(servers: &Cluster, sys: &Js, api: &str, gone: usize, leader: usize) {
    servers.server(gone).allow_errors("JetStream being DISABLED");
    let size = servers.meta(leader).await["cluster_size"].as_u64().unwrap();
    ask_at(sys, &format!("$JS.{api}.SERVER.REMOVE"), json!({"peer": name(gone)})).await;
    eventually(ELECTION, async || servers.meta(leader).await["cluster_size"] == size - 1).await;
}

async fn of_a_supercluster(cx: Cx) {
    let (mut sites, links) = hubs();
    sites.site("L", 2, "domain: hub", &links, ACCOUNTS);
    sites.site("single", 1, "domain: hub, extension_hint: will_extend", &links, ACCOUNTS);
    let mut servers = sites.unstarted(&cx);
    launch(&mut servers, 0..4).await;
    formed(&servers, 0..4).await;
    launch(&mut servers, 4..7).await;
    let leader = formed(&servers, 0..7).await;
    assert!(leader < 4);
    // The meta group needs only the system account's connections; account A has its own.
    joined(servers.server(0), 6).await;
    for at in 0..6 {
        let server = servers.server(at);
        eventually(ELECTION, async || server.json("/routez").await["num_routes"] == 4).await;
    }
    let js = servers.js(4).await;
    for (site, config) in [("L", json!({})), ("B", in_site("B"))] {
        assert_eq!(placed(&js, site, 2, config).await, site);
        assert_eq!(js.publish(site, "stored once").await, 1);
        assert_eq!(js.info(site).await["state"]["messages"], 1);
    }
    places(servers.server(6), &name(6), &[]).await;
    places(servers.server(3), "B", &[&name(6)]).await;
    let sys = servers.sys(5).await;
    for (api, gone) in ["API", "hub.API"].into_iter().zip((1..4).filter(|at| *at != leader)) {
        remove(&servers, &sys, api, gone, leader).await;
    }
}

async fn not_across_domains(cx: Cx) {
    crate::exercises!("events", "$JS.EVENT.ADVISORY.DOMAIN.LEADER_ELECTED");
    crate::exercises!("gap_areas", "7.6");
    let (mut sites, links) = hubs();
    sites.site("L", 3, "domain: leaf", &links, ACCOUNTS);
    let servers = sites.launched(&cx).await;
    let (hub_leader, before) = (formed(&servers, 0..4).await, formed(&servers, 4..7).await);
    let (near, far) = (servers.js(4).await, servers.js(3).await);
    assert_eq!(placed(&near, "S", 2, json!({})).await, "L");
    cannot_place(servers.server(4), "B").await;
    assert_eq!(insist(&far, "INFO", Value::Null).await["streams"], 0);
    far.publish("S", "from afar").await;
    ask_at(
        &far,
        "$JS.leaf.API.CONSUMER.CREATE.S.c",
        json!({"stream_name": "S", "config": consumer("c", json!({}))}),
    )
    .await;
    let mut pulled = far.subscribe("pulled").await;
    told(servers.server(near.consumer_leader("S", "c").await), "pulled", true).await;
    far.client
        .publish_with_reply("$JS.leaf.API.CONSUMER.MSG.NEXT.S.c", "pulled", "".into())
        .await
        .unwrap();
    assert_eq!(next(&mut pulled).await.subject.as_str(), "S");

    let (hub, leaf) = (servers.sys(1).await, servers.sys(5).await);
    let mut advisories = leaf.subscribe("$JS.EVENT.ADVISORY.DOMAIN.LEADER_ELECTED").await;
    for (sys, stranger) in [(&hub, 6), (&leaf, 3)] {
        assert_eq!(
            sys.try_ask("SERVER.REMOVE", json!({"peer": name(stranger)})).await["error"]["err_code"],
            10044
        );
    }
    ask_at(&hub, "$JS.leaf.API.META.LEADER.STEPDOWN", Value::Null).await;
    let advisory = next_json(&mut advisories).await;
    let leader = formed(&servers, 4..7).await;
    assert!(leader != before && formed(&servers, 0..4).await == hub_leader);
    assert_eq!(advisory["leader"], servers.meta(leader).await["peer"]);
    assert!(
        advisory["domain"] == "leaf"
            && advisory["cluster"] == "L"
            && advisory["replicas"].as_array().unwrap().len() == 3,
        "{advisory}"
    );
    remove(&servers, &leaf, "hub.API", if hub_leader == 3 { 2 } else { 3 }, hub_leader).await;
    remove(&servers, &hub, "leaf.API", before, leader).await;
}
