//! What accounts use and reserve in a cluster, and the limits of accounts and servers.

use super::assets::{emptied, insist, placed, refusal, settled};
use super::claims::{limits, operated, trusting};
use super::sites::{hand_meta_to, login_with};
use crate::Cx;
use crate::cases::jwt::Operator;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster, cluster_with};
use crate::cases::server::jetstream_cluster::js::{Js, stream};
use crate::cases::server::jetstream_cluster::replicas::{hand_lead, replicas_hold};
use crate::kit::{PATIENCE, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster replication_counts_as_sent => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterAccountStatsForReplicatedStreams"],
    cluster full_servers => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterServerLimits"],
    cluster a_full_account => ["TestJetStreamClusterAccountStoreLimits"],
    cluster usage_follows_the_streams => ["TestJetStreamClusterAccountUsageDrifts"],
    cluster reservations_to_the_byte => ["TestJetStreamClusterTieredReservationConsistency"],
    cluster nothing_stays_counted => ["TestJetStreamClusterStreamAccountingOnStoreError", "TestJetStreamClusterStreamAccountingDriftFixups"],
    cluster many_groups_at_once => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterParallelCreateRaftGroupHAAssetsLimit"],
}

const NO_STORAGE: &str = "insufficient storage resources available";

/// Letters that compression does not shorten.
pub(super) fn noise(length: usize) -> String {
    let mut state = 1_u64;
    let letter = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        char::from(b'0' + (state >> 58) as u8)
    };
    (0..length).map(letter).collect()
}

/// The system account carries the copies, but the stream's account causes them.
async fn replication_counts_as_sent(cx: Cx) {
    let servers = cluster(&cx, 5).await;
    let js = servers.js(0).await;
    placed(&js, "S", 5, json!({})).await;
    hand_lead(&js, "S", 0).await;
    let counters = async || {
        let statz = servers.server(0).json("/accstatz?unused=1").await;
        let mut accounts = statz["account_statz"].as_array().unwrap().iter();
        let own = accounts.find(|account| account["acc"] == "$G").unwrap();
        ["/received/msgs", "/received/bytes", "/sent/msgs", "/sent/bytes", "/sent/routes/bytes"]
            .map(|counter| own.pointer(counter).and_then(Value::as_u64).unwrap())
    };
    let before = counters().await;
    for _ in 0..10 {
        js.publish("S", &noise(50_000)).await;
    }
    // Each message causes four copies and an acknowledgement.
    let least = [10, 500_000, 50, 2_000_000, 2_000_000];
    eventually(PATIENCE, async || {
        let after = counters().await;
        (0..5).all(|at| after[at] - before[at] >= least[at])
    })
    .await;
    let sent = counters().await[3] - before[3];
    assert!(sent < 2_100_000, "{sent}");
}

async fn full_servers(cx: Cx) {
    let servers = cluster_with(&cx, 3, "max_memory_store: 64KB, max_file_store: 256KB", "").await;
    (0..3).for_each(|at| servers.server(at).allow_errors("resource limits exceeded for server"));
    let (js, payload) = (servers.js(0).await, noise(4096));
    for (storage, limit) in [("memory", 64_u64 << 10), ("file", 256 << 10)] {
        placed(&js, storage, 3, json!({"storage": storage})).await;
        js.stream_leader(storage).await;
        let mut stored = 0;
        let error = loop {
            let mut answer = js.publish_with(storage, &[], &payload).await;
            if !answer["error"].is_null() {
                break answer["error"].take();
            }
            stored += 1;
            assert!(stored <= limit / 4096 + 1, "{stored} messages in {storage}");
        };
        assert_eq!(error["err_code"], 10023, "{error}");
        assert!(stored >= limit / 4096 - 1, "{stored} messages in {storage}");
        replicas_hold(&servers, storage, [stored, 1, stored]).await;
        let bytes = servers.same(storage, 3).await["bytes"].as_u64().unwrap();
        assert!(bytes <= limit + 4096, "{bytes}");
    }
}

async fn a_full_account(cx: Cx) {
    let operator = Operator::new();
    // An empty message takes 31 bytes in a file and 17 in memory. A stream may hold three.
    let tier = json!({
        "disk_storage": 6 * 31, "disk_max_stream_bytes": 3 * 31,
        "mem_storage": 6 * 17, "mem_max_stream_bytes": 3 * 17,
        "max_bytes_required": true, "streams": -1,
    });
    let system = operator.account(json!({}));
    let account = operator.account(limits(json!({"tiered_limits": {"R1": tier, "R3": tier}})));
    let config = trusting(&operator, &[&system, &account]);
    let single = format!("jetstream {{ store_dir: '{{dir}}/single' }}\n{config}");
    let single = cx.server(&single.replace("{name}", "single")).await;
    let servers = operated(&cx, &config).await;
    for (server, replicas) in [(&single, 1), (servers.server(0), 3)] {
        let js = login_with(server, &account).await;
        for (storage, most, exhausted) in [("file", 3 * 31, 10047), ("memory", 3 * 17, 10028)] {
            let sized = |bytes: u64| json!({"storage": storage, "max_bytes": bytes});
            let code = async |bytes: u64| {
                let config = stream("C", replicas, sized(bytes));
                js.try_ask("STREAM.CREATE.C", config).await["error"]["err_code"].take()
            };
            placed(&js, "A", replicas, sized(most)).await;
            assert_eq!(code(0).await, 10113);
            assert_eq!(code(most + 1).await, if replicas == 1 { exhausted } else { 10122 });
            js.ask("STREAM.DELETE.A", Value::Null).await;
            assert_eq!(code(most + 1).await, 10122);
            assert_eq!(code(2 * most + 1).await, if replicas == 1 { exhausted } else { 10122 });
            for name in ["A", "B"] {
                placed(&js, name, replicas, sized(most)).await;
            }
            assert_eq!(code(1).await, exhausted);
            // Old messages make room as long as the account has some for one more.
            for name in ["A"; 10].into_iter().chain(["B"; 3]) {
                js.publish(name, "").await;
            }
            let refused =
                async || js.publish_with("B", &[], "").await["error"]["err_code"] == 10002;
            match replicas {
                1 => assert!(refused().await),
                _ => eventually(ELECTION, refused).await,
            }
            let last = js.info("B").await["state"]["last_seq"].take();
            for at in (0..3).filter(|_| replicas == 3) {
                let path = format!("/jsz?acc={}&streams=true", account.key());
                eventually(PATIENCE, async || {
                    let jsz = servers.server(at).json(&path).await;
                    let streams = jsz["account_details"][0]["stream_detail"].as_array();
                    streams.into_iter().flatten().any(|copy| {
                        let state = &copy["state"];
                        copy["name"] == "B" && state["messages"] == 3 && state["last_seq"] == last
                    })
                })
                .await;
            }
            for name in ["A", "B"] {
                js.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
            }
        }
    }
}

/// Waits until the tiers R1 and R3 count these bytes for each replica.
#[track_caller]
fn tiers_count(js: &Js, single: u64, triple: u64) -> impl Future<Output = Value> {
    js.await_answer("INFO", move |info| {
        ["R1", "R3"].map(|tier| info["tiers"][tier]["storage"].as_u64())
            == [Some(single), Some(3 * triple)]
    })
}

async fn usage_follows_the_streams(cx: Cx) {
    let operator = Operator::new();
    let tier = json!({"disk_storage": -1, "streams": 2, "consumer": 1});
    let system = operator.account(json!({}));
    let account = operator.account(limits(json!({"tiered_limits": {"R1": tier, "R3": tier}})));
    let mut servers = operated(&cx, &trusting(&operator, &[&system, &account])).await;
    let js = login_with(servers.server(0), &account).await;
    let config = || json!({"max_msgs": 20, "max_bytes": 1 << 20});
    let fill = async |name: &str, count: usize, bytes: usize| {
        for _ in 0..count {
            js.publish(name, &noise(bytes - 31)).await;
        }
    };
    placed(&js, "T", 3, config()).await;
    placed(&js, "O", 1, json!({})).await;
    tiers_count(&js, 0, 0).await;
    fill("T", 20, 1000).await;
    fill("O", 5, 1000).await;
    tiers_count(&js, 5000, 20_000).await;
    // Small messages replace large ones.
    fill("T", 5, 100).await;
    tiers_count(&js, 5000, 15_500).await;
    hand_lead(&js, "T", (js.stream_leader("T").await + 1) % 3).await;
    tiers_count(&js, 5000, 15_500).await;

    insist(&js, "STREAM.UPDATE.T", stream("T", 1, config())).await;
    settled(&js, "T", 1, |_| true).await;
    tiers_count(&js, 20_500, 0).await;
    fill("T", 5, 100).await;
    insist(&js, "STREAM.UPDATE.T", stream("T", 3, config())).await;
    settled(&js, "T", 3, |_| true).await;
    tiers_count(&js, 5000, 11_000).await;
    js.ask("STREAM.PURGE.T", Value::Null).await;
    tiers_count(&js, 5000, 0).await;
    fill("T", 20, 100).await;

    // The meta leader answers with its own sums.
    for at in 0..3 {
        hand_meta_to(&login_with(servers.server(at), &system).await, at).await;
        tiers_count(&js, 5000, 2000).await;
    }
    for at in 0..3 {
        servers.stop(at).await;
        servers.start(at).await;
        servers.ready().await;
        servers.healthy(at).await;
        tiers_count(&login_with(servers.server(at), &account).await, 5000, 2000).await;
    }
}

/// The meta leader and a stream's servers each add up the reservations, and must agree.
async fn reservations_to_the_byte(cx: Cx) {
    let operator = Operator::new();
    let bytes = |limit: u64| json!({"disk_storage": limit, "streams": -1});
    let accounts = [
        json!({}),
        limits(bytes(36)),
        limits(json!({"tiered_limits": {"R1": bytes(6), "R3": bytes(15)}})),
    ]
    .map(|claims| operator.account(claims));
    let servers = operated(&cx, &trusting(&operator, &accounts.each_ref())).await;
    let flat = login_with(servers.server(0), &accounts[1]).await;
    let tiered = login_with(servers.server(0), &accounts[2]).await;
    for js in [&flat, &tiered] {
        placed(js, "one", 1, json!({"max_bytes": 1})).await;
        placed(js, "three", 3, json!({"max_bytes": 10})).await;
    }
    flat.await_answer("INFO", |info| info["streams"] == 2 && info["reserved_storage"] == 11).await;
    tiered
        .await_answer("INFO", |info| {
            let tier = |name: &str| &info["tiers"][name];
            ["R1", "R3"].map(|name| json!([tier(name)["streams"], tier(name)["reserved_storage"]]))
                == [json!([1, 1]), json!([1, 10])]
        })
        .await;
    // Without tiers each replica counts against the limit; a tier counts each of its streams once.
    for (js, replicas) in [(&flat, 1), (&tiered, 1), (&tiered, 3)] {
        let name = format!("rest{replicas}");
        assert_eq!(
            refusal(js, "CREATE", &name, replicas, json!({"max_bytes": 6})).await,
            NO_STORAGE
        );
        js.stream(&name, replicas, json!({"max_bytes": 5})).await;
    }
}

/// Waits until each server stores and reserves so many bytes in files.
async fn servers_count(servers: &Cluster, stored: u64, reserved: u64) {
    for at in servers.running() {
        eventually(ELECTION, async || {
            let jsz = servers.server(at).json("/jsz").await;
            jsz["storage"] == stored && jsz["reserved_storage"] == reserved
        })
        .await;
    }
}

async fn nothing_stays_counted(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({"max_bytes": 10_000})).await;
    let fill = async || {
        for _ in 0..25 {
            js.publish("S", &noise(1000 - 31)).await;
        }
        servers_count(&servers, 10_000, 10_000).await;
        js.await_answer("INFO", |info| info["storage"] == 30_000).await;
    };
    fill().await;
    js.ask("STREAM.PURGE.S", Value::Null).await;
    servers_count(&servers, 0, 10_000).await;
    js.await_answer("INFO", |info| info["storage"] == 0).await;

    // One server cannot remove the stream's files, since they are gone.
    fill().await;
    let follower = (js.stream_leader("S").await + 1) % 3;
    std::fs::rename(servers.store(follower).join("$G/streams/S"), cx.dir().join("lost")).unwrap();
    js.ask("STREAM.DELETE.S", Value::Null).await;
    servers_count(&servers, 0, 0).await;
    js.await_answer("INFO", |info| info["storage"] == 0 && info["reserved_storage"] == 0).await;
    emptied(servers.server(follower)).await;
}

/// All requests arrive before any of the groups exists.
async fn many_groups_at_once(cx: Cx) {
    let servers = cluster_with(&cx, 3, "limits: { max_ha_assets: 2 }", "").await;
    let js = servers.js(servers.leader().await).await;
    // The leader places nothing on a server before it has its statistics.
    placed(&js, "probe", 3, json!({})).await;
    js.ask("STREAM.DELETE.probe", Value::Null).await;
    for at in 0..3 {
        emptied(servers.server(at)).await;
    }
    let create = async |number: usize| {
        let name = format!("S{number}");
        let answer =
            js.try_ask(&format!("STREAM.CREATE.{name}"), stream(&name, 3, json!({}))).await;
        answer["error"]["err_code"].as_u64().unwrap_or(0)
    };
    let mut codes = join_all((0..8).map(create)).await;
    codes.sort_unstable();
    assert_eq!(codes, [0, 0, 10005, 10005, 10005, 10005, 10005, 10005]);
    for at in 0..3 {
        // The meta group is counted, too.
        eventually(PATIENCE, async || servers.server(at).json("/jsz").await["ha_assets"] == 3)
            .await;
    }
}
