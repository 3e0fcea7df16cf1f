//! What monitoring says of a cluster, and how reservations count there.

use super::assets::{placed, refusal, tags};
use super::sites::{ACCOUNTS, Sites, lead_meta};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, cluster, cluster_with, name};
use crate::cases::server::jetstream_cluster::js::{named, next_json, with};
use crate::kit::eventually;
use nats_server::raft::wire::PeerId;
use serde_json::{Value, json};

crate::cases! {
    "server/monitor_test.go",
    cluster jsz_of_each_server => ["TestMonitorJsz", "TestMetaClusterInfoSnapshotStats"],
    cluster health_without_jetstream => ["TestMonitorHealthzStatusUnavailable"],
    cluster room_for_reservations => ["server/jetstream_test.go::TestJetStreamSystemLimitsPlacement", "server/jetstream_test.go::TestJetStreamAccountReservation"],
}

async fn jsz_of_each_server(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|meta_compact_sync");
    let options =
        "meta_compact: 1, meta_compact_sync: true, unique_tag: az, limits { max_ha_assets: 99 }";
    let cluster = cluster_with(&cx, 2, options, "server_tags: ['az:{name}']").await;
    let (js, sys) = (cluster.js(0).await, cluster.sys(0).await);
    let group = js.stream("S", 2, json!({})).await["cluster"]["raft_group"].take();
    js.stream("M", 2, json!({"mirror": {"name": "S"}})).await;
    let consumer_group = js.consumer("S", "c", json!({})).await["cluster"]["raft_group"].take();
    js.publish("S", "").await;
    let (leader, mut led) = (cluster.leader().await, Vec::new());
    for at in 0..2 {
        let server = cluster.server(at);
        eventually(ELECTION, async || server.json("/jsz").await["messages"] == 2).await;
        let jsz = server.json("/jsz").await;
        assert_eq!(
            [&jsz["streams"], &jsz["consumers"], &jsz["limits"]["max_ha_assets"]],
            [2, 1, 99]
        );
        assert!(jsz["config"]["unique_tag"] == "az" && jsz["account_details"].is_null());
        let meta = &jsz["meta_cluster"];
        assert_eq!(
            [&meta["peer"], &meta["replicas"][0]["peer"]],
            [leader, 1 - at].map(|at| json!(PeerId::of_server(&name(at)).to_string())).each_ref()
        );
        assert!(server.varz().await["jetstream"]["meta"]["snapshot"].is_object());
        let streams = async |query: &str| {
            let jsz = server.json(&format!("/jsz?acc=$G&consumers=1&{query}")).await;
            jsz["account_details"][0]["stream_detail"].as_array().cloned().unwrap_or_default()
        };
        let stream = streams("raft=1").await.into_iter().find(|one| one["name"] == "S").unwrap();
        assert_eq!(stream["stream_raft_group"], group);
        assert_eq!(
            stream["consumer_raft_groups"],
            json!([{"name": "c", "raft_group": consumer_group}])
        );
        assert_eq!(stream["cluster"]["traffic_account"], "$SYS");
        let own = streams("stream-leader-only=1&direct-consumers=1").await;
        assert!(own.iter().all(|stream| stream["cluster"]["leader"] == named(at)));
        led.extend(own);
    }
    led.sort_by_key(|stream| stream["name"].to_string());
    assert_eq!((led.len(), &led[0]["mirror"]["name"]), (2, &json!("S")));
    assert_eq!(led[1]["direct_consumer_detail"].as_array().map(Vec::len), Some(1));
    let mut statistics = sys.subscribe("statistics").await;
    sys.client.publish_with_reply("$SYS.REQ.SERVER.PING", "statistics", "".into()).await.unwrap();
    assert!(
        next_json(&mut statistics).await["statsz"]["jetstream"]["meta"]["snapshot"].is_object()
    );
    // Upstream writes a snapshot when the leader changes.
    lead_meta(&cluster, 1 - leader).await;
    eventually(ELECTION, async || {
        let snapshot = cluster.meta(1 - leader).await["snapshot"].take();
        snapshot["last_duration"].as_u64() > Some(0) && snapshot["last_time"].as_str() > Some("2")
    })
    .await;
}

async fn health_without_jetstream(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (leader, gone) = (cluster.leader().await, cluster.follower().await);
    let server = cluster.server(gone);
    server.allow_errors("JetStream being DISABLED");
    cluster.healthy(gone).await;
    cluster.sys(leader).await.ask("SERVER.REMOVE", json!({"peer": name(gone)})).await;
    eventually(ELECTION, async || server.get("/healthz?js-enabled-only=true").await.status == 503)
        .await;
    for (query, code, status) in [
        ("", 503, "unavailable"),
        ("details=true", 503, "error"),
        ("js-enabled-only=true", 503, "unavailable"),
        ("js-enabled-only=true&details=true", 503, "error"),
        ("js-server-only=true", 200, "ok"),
        ("js-server-only=true&details=true", 200, "ok"),
    ] {
        let answer = server.get(&format!("/healthz?{query}")).await;
        assert_eq!((answer.status, &answer.json()["status"]), (code, &json!(status)), "{query}");
    }
}

async fn room_for_reservations(cx: Cx) {
    let mut sites = Sites::default();
    let accounts = ACCOUNTS
        .replace("jetstream: enabled", "jetstream { max_mem: 900, max_file: 900 }")
        .replace("B {", "B { jetstream: enabled,");
    sites.site("C", 3, "max_mem: ROOM, max_file: ROOM", "", &accounts);
    for (config, room) in sites.configs.iter_mut().zip(["1000", "2000", "3000"]) {
        *config = config.replace("ROOM", room);
    }
    let servers = sites.launched(&cx).await;
    servers.ready().await;
    lead_meta(&servers, 2).await;
    let (limited, js) = (servers.js(2).await, super::sites::login(servers.server(2), "b").await);
    for storage in ["file", "memory"] {
        let sized = |bytes: i64| json!({"storage": storage, "max_bytes": bytes});
        // An account without tiers pays for each replica, and the product does not overflow.
        for (replicas, bytes) in [(1, 901), (3, 301), (2, i64::MAX / 2 + 1), (3, i64::MAX)] {
            assert!(
                refusal(&limited, "CREATE", "S", replicas, sized(bytes))
                    .await
                    .starts_with("insufficient")
            );
        }
        for (replicas, bytes) in [(1, 900), (3, 300), (3, -1)] {
            placed(&limited, "S", replicas, sized(bytes)).await;
            limited.ask("STREAM.DELETE.S", Value::Null).await;
        }
        let large_on = |at| with(sized(2100), tags(&[&name(at)]));
        for (replicas, config) in [(1, large_on(0)), (1, large_on(1)), (3, sized(1001))] {
            let why = refusal(&js, "CREATE", "S", replicas, config).await;
            assert!(why.contains("insufficient"), "{why}");
        }
        placed(&js, storage, 1, large_on(2)).await;
    }
}
