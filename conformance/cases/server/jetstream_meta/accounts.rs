//! Limits and settings of configured accounts in a cluster, and the health of their assets.

use super::assets::{ask_at, insist, placed, refusal, settled};
use super::sites::{ACCOUNTS, lead_meta, login};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, cluster_with, name};
use crate::cases::server::jetstream_cluster::js::{leader_of, stream, with};
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster lowered_limits => ["TestJetStreamClusterConfigUpdateCheckOverLimitStreamCanShrink", "TestJetStreamClusterAccountReservationsRecoveryOfOverLimitStream"],
    cluster huge_numbers => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterTieredReservationOverflow", "server/jetstream_test.go::TestJetStreamRemoteUsageUpdateLengthOverflow"],
    cluster traffic_and_health => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterAccountNRGConfigNoPanic", "server/events_test.go::TestServerEventsHealthZClustered_NoReplicas"],
}

fn limited(limits: &str) -> String {
    ACCOUNTS.replace("jetstream: enabled", &format!("jetstream: {{ {limits} }}"))
}

async fn lowered_limits(cx: Cx) {
    let mut servers = cluster_with(&cx, 3, "", &limited("max_file: 3MB")).await;
    lead_meta(&servers, 0).await;
    let (js, bytes) = (servers.js(0).await, |max: u64| json!({"max_bytes": max}));
    placed(&js, "S", 3, bytes(1 << 20)).await;
    js.publish("S", "").await;
    js.stream_leader("S").await;
    servers.stop(2).await;
    std::fs::remove_dir_all(servers.store(2)).unwrap();
    (0..3).for_each(|at| servers.configure(at, "3MB", "1MB"));
    servers.start(2).await;
    eventually(ELECTION, async || servers.server(2).json("/jsz").await["messages"] == 1).await;
    servers.reload(0).await;
    servers.reload(1).await;
    js.await_answer("INFO", |info| info["limits"]["max_storage"] == 1 << 20).await;
    assert_eq!(
        refusal(&js, "UPDATE", "S", 3, bytes(2 << 20)).await,
        "insufficient storage resources available"
    );
    insist(&js, "STREAM.UPDATE.S", stream("S", 3, bytes(1 << 18))).await;
}

async fn huge_numbers(cx: Cx) {
    let servers = cluster_with(
        &cx,
        3,
        &format!("max_file_store: {}", i64::MAX),
        &limited(&format!("max_file: {}", i64::MAX)),
    )
    .await;
    let leader = servers.leader().await;
    let (js, sys) = (servers.js(leader).await, servers.sys(leader).await);
    let peer = servers.meta(leader).await["replicas"][0]["peer"].take();
    // Two updates with tier names longer than the message.
    let head = |store: u64, further: u32| {
        [[0, store, 0, 0].map(u64::to_le_bytes).as_flattened(), &further.to_le_bytes()].concat()
    };
    for update in
        [[head(77, 0), vec![255; 8]].concat(), [head(0, 1), vec![0; 24], vec![255; 8]].concat()]
    {
        sys.client
            .publish(format!("$JSC.ARU.A.{}", peer.as_str().unwrap()), update.into())
            .await
            .unwrap();
    }
    ask_at(&sys, "$SYS.REQ.SERVER.PING", Value::Null).await;
    assert_eq!(js.ask("INFO", Value::Null).await["storage"], 0);
    placed(&js, "large", 3, json!({"max_bytes": 4_000_000_000_000_000_000_u64})).await;
    assert_eq!(
        refusal(&js, "CREATE", "small", 3, json!({"max_bytes": 1})).await,
        "insufficient storage resources available"
    );
}

async fn traffic_and_health(cx: Cx) {
    crate::exercises!("config_keys", "accounts.<acc>.jetstream|cluster_traffic");
    let accounts = limited("cluster_traffic: owner")
        .replace("B { ", "B { jetstream: { cluster_traffic: system }, ");
    let servers = cluster_with(&cx, 3, "", &accounts).await;
    for (user, carrier) in [("a", "A"), ("b", "$SYS")] {
        let js = login(servers.server(0), user).await;
        placed(&js, "S", 3, json!({})).await;
        js.publish("S", "").await;
        assert_eq!(settled(&js, "S", 3, |_| true).await["cluster"]["traffic_account"], carrier);
    }
    let (js, sys) = (servers.js(0).await, servers.sys(0).await);
    for (made, request, missing) in [
        (
            js.stream("single", 1, json!({})).await,
            json!({"stream": "single"}),
            r#"stream "single" not found"#,
        ),
        (
            js.consumer("S", "c", json!({"num_replicas": 1})).await,
            json!({"stream": "S", "consumer": "c"}),
            r#"consumer "c" not found"#,
        ),
    ] {
        for at in 0..3 {
            let request = with(request.clone(), json!({"account": "A", "server_name": name(at)}));
            eventually(PATIENCE, async || {
                let health =
                    ask_at(&sys, "$SYS.REQ.SERVER.PING.HEALTHZ", request.clone()).await["data"]
                        .take();
                match at == leader_of(&made) {
                    true => health["status"] == "ok",
                    false => health["error"].as_str().is_some_and(|error| error.contains(missing)),
                }
            })
            .await;
        }
    }
}
