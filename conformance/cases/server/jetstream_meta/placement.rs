//! Which cluster and which servers of a super-cluster get a stream, and which of them lead.

use super::assets::{
    consumer_request, in_site, insist, peers_of, placed, refusal, settled, tags, update,
};
use super::sites::{ACCOUNTS, Sites, formed, launch, supercluster};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, name};
use crate::cases::server::jetstream_cluster::js::{Js, is_current, leader_of, next_json, with};
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_super_cluster_test.go",
    cluster near_the_client => ["TestJetStreamSuperClusterStreamTagPlacement": "tags pick the cluster whatever their case, and the error names those that nobody has", "TestJetStreamSuperClusterStreamAlternates": "INFO lists the stream and its mirrors, the client's cluster first", "TestJetStreamSuperClusterMirrorInheritsAllowDirect": "the mirrors have mirror_direct without asking for it", "TestJetStreamSuperClusterStreamDirectGetMirrorQueueGroup": "the copy in the client's cluster answers a direct get"],
    cluster overflow => ["TestJetStreamSuperClusterOverflowPlacement", "TestJetStreamSuperClusterConcurrentOverflow"],
    cluster limits_of_servers => ["TestJetStreamSuperClusterMaxHaAssets", "TestJetStreamSuperClusterSystemLimitsPlacement"],
    cluster unique_tags => ["TestJetStreamSuperClusterUniquePlacementTag", "server/jetstream_cluster_3_test.go::TestJetStreamClusterReplacementPolicyAfterPeerRemove", "server/jetstream_cluster_3_test.go::TestJetStreamClusterReplacementPolicyAfterPeerRemoveNoPlace"],
    cluster successors => ["TestJetStreamSuperClusterMetaStepDown", "TestJetStreamSuperClusterStreamStepDown", "TestJetStreamSuperClusterConsumerStepDown"],
}

const NO_PEERS: &str = "no suitable peers for placement";

async fn near_the_client(cx: Cx) {
    crate::exercises!("gap_areas", "7.1");
    let servers = supercluster(&cx, &[(2, ""); 3]).await;
    let js = servers.js(3).await;
    for (wanted, site) in
        [(&["site:a"][..], "A"), (&["Site:C", "NODE:1"], "C"), (&["site:b", "node:0"], "B")]
    {
        assert_eq!(js.stream(site, 1, tags(wanted)).await["cluster"]["name"], site);
    }
    for wanted in [&["site:A", "site:B"][..], &["site:D"]] {
        let why = refusal(&js, "CREATE", "none", 1, tags(wanted)).await;
        assert!(
            [NO_PEERS, "tags not matched"].iter().chain(wanted).all(|part| why.contains(part)),
            "{why}"
        );
    }

    let config = json!({
        "subjects": ["kv.*"], "allow_direct": true, "storage": "memory", "max_msgs_per_subject": 1,
    });
    js.stream("KV", 2, with(in_site("A"), config)).await;
    for key in 0..100 {
        js.publish(&format!("kv.{key}"), "value").await;
    }
    for (mirror, replicas, site, storage) in [("M1", 1, "B", "file"), ("M2", 2, "C", "memory")] {
        let config = json!({"mirror": {"name": "KV"}, "storage": storage});
        js.stream(mirror, replicas, with(in_site(site), config)).await;
        assert_eq!(js.holds(mirror, 100).await["config"]["mirror_direct"], true);
    }
    for (at, site, copy) in [(1, "A", "KV"), (2, "B", "M1"), (5, "C", "M2")] {
        let js = servers.js(at).await;
        let info =
            js.await_answer("STREAM.INFO.KV", |info| info["alternates"][2].is_object()).await;
        assert_eq!(info["alternates"][0], json!({"name": copy, "cluster": site}));
        let mut all: Vec<_> = info["alternates"]
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|one| one["cluster"].as_str())
            .collect();
        all.sort_unstable();
        assert_eq!(all, ["A", "B", "C"]);
        // A mirror offers direct gets some time after it has caught up.
        eventually(ELECTION, async || {
            let got = js
                .client
                .request("$JS.API.DIRECT.GET.KV", r#"{"last_by_subj":"kv.2"}"#.into())
                .await
                .unwrap();
            let header = |key: &str| got.headers.as_ref()?.get(key).map(|value| value.as_str());
            got.payload == "value"
                && ["Nats-Stream", "Nats-Subject", "Nats-Sequence"].map(header)
                    == [copy, "kv.2", "3"].map(Some)
        })
        .await;
        // From then on, no other cluster answers.
        for _ in 0..10 {
            let request = r#"{"last_by_subj":"kv.2"}"#;
            let got = js.client.request("$JS.API.DIRECT.GET.KV", request.into()).await.unwrap();
            let from = got.headers.as_ref().and_then(|all| all.get("Nats-Stream"));
            assert_eq!(from.map(|value| value.as_str()), Some(copy), "{got:?}");
        }
    }
}

/// Waits until the meta leader, server 0, has statistics in which `field` adds up to `sum`.
async fn reported(servers: &Cluster, field: &str, sum: u64) {
    let sys = servers.sys(0).await;
    let mut events = sys.subscribe("$SYS.SERVER.*.STATSZ").await;
    eventually(ELECTION, async || {
        let mut total = 0;
        for at in servers.running() {
            let id = servers.server(at).varz().await["server_id"].as_str().unwrap().to_owned();
            let (request, event) =
                (format!("$SYS.REQ.SERVER.{id}.STATSZ"), format!("$SYS.SERVER.{id}.STATSZ"));
            sys.client.publish_with_reply(request, event, "".into()).await.unwrap();
            total += loop {
                let event = next_json(&mut events).await;
                if event["server"]["id"] == id {
                    break event["statsz"]["jetstream"]["stats"][field].as_u64().unwrap();
                }
            };
        }
        total == sum
    })
    .await;
}

async fn overflow(cx: Cx) {
    const ALL: u64 = 1 << 20;
    let servers = supercluster(&cx, &[(2, "max_file_store: 1MB"); 3]).await;
    let (js, whole) = (servers.js(2).await, || json!({"max_bytes": ALL}));
    assert_eq!(js.stream("half", 1, whole()).await["cluster"]["name"], "B");
    reported(&servers, "reserved_storage", ALL).await;
    let why = refusal(&js, "CREATE", "pinned", 2, with(in_site("B"), whole())).await;
    assert_eq!(why, format!("{NO_PEERS}, insufficient storage"));

    let first = placed(&js, "one", 2, whole()).await;
    reported(&servers, "reserved_storage", 3 * ALL).await;
    let sites = (first, placed(&js, "two", 2, whole()).await);
    assert!(sites.0 != sites.1 && sites.0 != "B" && sites.1 != "B", "{sites:?}");
    assert_eq!(js.stream("rest", 1, whole()).await["cluster"]["name"], "B");

    // Both of two requests at once succeed. Upstream may put them into one cluster, beyond its limit.
    for stream in ["one", "two"] {
        js.ask(&format!("STREAM.DELETE.{stream}"), Value::Null).await;
    }
    reported(&servers, "reserved_storage", 2 * ALL).await;
    let other = servers.js(3).await;
    let sites = tokio::join!(placed(&js, "three", 2, whole()), placed(&other, "four", 2, whole()));
    assert!(sites.0 != "B" && sites.1 != "B", "{sites:?}");
}

async fn limits_of_servers(cx: Cx) {
    crate::exercises!("gap_areas", "2.8");
    crate::exercises!("config_keys", "jetstream.limits|max_ha_assets");
    let limits = |bytes| {
        format!("max_memory_store: {bytes}, max_file_store: {bytes}, limits {{ max_ha_assets: 2 }}")
    };
    let servers = supercluster(&cx, &[(2, &limits(1024)), (2, &limits(512))]).await;
    let js = servers.js(1).await;
    for (at, storage) in (0..4).flat_map(|at| [(at, "file"), (at, "memory")]) {
        let config = with(tags(&[&name(at)]), json!({"storage": storage, "max_bytes": 513}));
        if at < 2 {
            assert_eq!(leader_of(&js.stream("large", 1, config).await), at);
            js.ask("STREAM.DELETE.large", Value::Null).await;
        } else {
            assert!(
                refusal(&js, "CREATE", "large", 1, config).await.contains("insufficient storage")
            );
        }
        js.await_answer("STREAM.NAMES", |names| names["total"] == 0).await;
    }

    let groups = async |count: u64| reported(&servers, "ha_assets", 4 + 2 * count).await;
    let full = format!("{NO_PEERS}, miscellaneous issue");
    for (stream, replicas) in [("S0", 1), ("S1", 2), ("S2", 2)] {
        js.stream(stream, replicas, in_site("A")).await;
    }
    groups(2).await;
    assert_eq!(refusal(&js, "CREATE", "S3", 2, in_site("A")).await, full);
    js.ask("STREAM.DELETE.S1", Value::Null).await;
    groups(1).await;
    js.consumer("S2", "first", json!({})).await;
    groups(2).await;
    assert_eq!(consumer_request(&js, "S2.second", json!({"durable_name": "second"})).await, 10023);
    assert_eq!(consumer_request(&js, "S2.single", json!({})).await, 0);
    update(&js, "S2", 2, json!({"description": "needs no new group"})).await;
    for stream in ["S4", "S5"] {
        assert_eq!(js.stream(stream, 2, json!({})).await["cluster"]["name"], "B");
    }
    groups(4).await;
    assert_eq!(consumer_request(&js, "S4.third", json!({"durable_name": "third"})).await, 10023);
    assert_eq!(refusal(&js, "UPDATE", "S2", 2, in_site("B")).await, full);
}

async fn unique_tags(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|unique_tag");
    let mut sites = Sites::default();
    sites.site("A", 2, "unique_tag: az", "", ACCOUNTS);
    sites.site("B", 4, "unique_tag: az", "", ACCOUNTS);
    sites.join_by_gateways();
    let mut servers = sites.unstarted(&cx);
    for (at, zone) in ["same", "same", "1", "2", "2", "2"].into_iter().enumerate() {
        servers.configure(at, "server_tags: [", &format!("server_tags: ['az:{zone}', "));
    }
    launch(&mut servers, 0..6).await;
    formed(&servers, 0..6).await;
    let js = servers.js(0).await;
    // A stream that names a zone is exempt.
    for (stream, replicas, tag, site) in [
        ("a", 2, "az:same", "A"),
        ("b", 3, "az:2", "B"),
        ("c", 1, "site:A", "A"),
        ("d", 2, "site:B", "B"),
    ] {
        assert_eq!(placed(&js, stream, replicas, tags(&[tag])).await, site);
    }
    for (replicas, config) in [(2, tags(&["site:A"])), (3, tags(&["site:B"])), (3, json!({}))] {
        let why = refusal(&js, "CREATE", "none", replicas, config).await;
        assert!(why.starts_with(NO_PEERS) && why.contains("server tag not unique"), "{why}");
    }
    js.stream("anywhere", 2, json!({})).await;
    js.stream("grown", 1, tags(&["site:B"])).await;
    update(&js, "grown", 2, tags(&["site:B"])).await;
    for stream in ["d", "anywhere", "grown"] {
        assert_eq!(peers_of(&settled(&js, stream, 2, |_| true).await)[0], 2);
    }

    // Server 2 alone is in its zone: it stays when the other peer is replaced, and nobody can replace it.
    let old = peers_of(&js.info("d").await)[1];
    js.ask("STREAM.PEER.REMOVE.d", json!({"peer": name(old)})).await;
    assert_eq!(peers_of(&settled(&js, "d", 2, |at| at != old).await)[0], 2);
    assert_eq!(
        js.try_ask("STREAM.PEER.REMOVE.d", json!({"peer": name(2)})).await["error"]["err_code"],
        10075
    );
    servers.sys(0).await.ask("SERVER.EVACUATE", json!({"peer": name(2)})).await;
    settled(&js, "d", 1, |at| at > 2).await;
}

async fn successors(cx: Cx) {
    let servers = supercluster(&cx, &[(3, ""), (2, "")]).await;
    let (js, sys) = (servers.js(4).await, servers.sys(4).await);
    let refuses = async |js: &Js, subject: &str, leader: usize, outside: &str| {
        for placement in [
            json!({"cluster": "none"}),
            json!({"cluster": outside}),
            json!({"preferred": "none"}),
            json!({"tags": ["none"]}),
            json!({"preferred": name(leader)}),
        ] {
            let error = js.try_ask(subject, json!({"placement": placement})).await["error"].take();
            assert!(error["code"] == 400 && error["err_code"] == 10005, "{placement}: {error}");
        }
    };
    // Ways to name a server of cluster A.
    let ways = |at: usize| {
        let node = format!("node:{at}");
        [
            json!({"preferred": name(at)}),
            json!({"tags": [name(at)]}),
            json!({"tags": ["site:a", node]}),
            json!({"cluster": "A", "tags": [node]}),
        ]
    };
    js.stream("S", 3, in_site("A")).await;
    js.consumer("S", "c", json!({})).await;
    for (kind, asset) in [("STREAM", "S"), ("CONSUMER", "S.c")] {
        let (subject, info) =
            (format!("{kind}.LEADER.STEPDOWN.{asset}"), format!("{kind}.INFO.{asset}"));
        let mut leader = leader_of(&settled(&js, asset, 3, |_| true).await);
        refuses(&js, &subject, leader, "B").await;
        for way in 0..4 {
            leader = (leader + 1) % 3;
            js.ask(&subject, json!({"placement": ways(leader)[way]})).await;
            js.await_answer(&info, |info| is_current(info) && leader_of(info) == leader).await;
        }
        js.ask(&subject, in_site("A")).await;
        js.await_answer(&info, |info| is_current(info) && leader_of(info) != leader).await;
    }
    let subject = "META.LEADER.STEPDOWN";
    refuses(&sys, subject, 0, "C").await;
    for way in 0..4 {
        let next = (way + 1) % 3;
        sys.ask(subject, json!({"placement": ways(next)[way]})).await;
        eventually(ELECTION, async || formed(&servers, 0..5).await == next).await;
        insist(&js, "INFO", Value::Null).await;
    }
    sys.ask(subject, in_site("B")).await;
    eventually(ELECTION, async || formed(&servers, 0..5).await >= 3).await;
}
