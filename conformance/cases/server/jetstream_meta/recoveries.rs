//! What servers make of their meta logs and snapshots when they start.

use super::assets::{insist, placed, settled, tags, update};
use super::sites::{Sites, lead_meta};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{
    Cluster, ELECTION, SYS, cluster, cluster_with,
};
use crate::cases::server::jetstream_cluster::js::{
    Js, SECOND, consumer, followers_of, leader_of, sequences, take,
};
use crate::cases::server::jetstream_cluster::log_folders::export_folders;
use crate::cases::server::jetstream_cluster::raft_traffic::{
    META, consumer_copy, last_index, member, newest_snapshot, noise,
};
use crate::cases::server::jetstream_cluster::replicas::{
    log_dir, raft_group, replicas_hold, restart_with_snapshots,
};
use crate::kit::{PATIENCE, eventually, never};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster the_last_of_several_streams => ["TestJetStreamClusterMetaRecoveryLogic"],
    cluster a_missed_update_of_a_consumer => ["TestJetStreamClusterUpdateConsumerShouldNotForceDeleteOnRestart"],
    cluster a_predecessor_returns => ["TestJetStreamClusterConsumerCleanupWithSameName"],
    cluster an_update_in_flight => ["TestJetStreamClusterLostConsumerAfterInflightConsumerUpdate"],
    cluster an_emptied_snapshot => ["TestJetStreamClusterCorruptMetaSnapshot"],
    cluster direct_consumers_are_no_orphans => ["TestJetStreamClusterCheckForOrphansDoesntDeleteDirectConsumers"],
    cluster stopped_or_disabled => ["TestJetStreamClusterDisableVsShutdownJetStreamMetaState"],
    cluster a_lost_meta_log => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterMetaSyncOrphanCleanup"],
    cluster deletions_after_the_snapshot => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterMetaSnapshotReCreateConsistency", "server/jetstream_cluster_4_test.go::TestJetStreamClusterMetaSnapshotConsumerDeleteConsistency"],
    cluster thresholds_of_compaction => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterMetaCompactThreshold", "server/jetstream_cluster_4_test.go::TestJetStreamClusterMetaCompactSizeThreshold"],
}

async fn all_healthy(servers: &Cluster) {
    servers.ready().await;
    for at in servers.running() {
        servers.healthy(at).await;
    }
}

/// Starts all servers again, without the snapshots that they would write when they stop.
async fn replay(servers: &mut Cluster) -> Js {
    servers.running().into_iter().for_each(|at| servers.kill(at));
    servers.start_all().await;
    all_healthy(servers).await;
    servers.js(0).await
}

async fn the_last_of_several_streams(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    let js = servers.js(servers.follower().await).await;
    placed(&js, "S", 3, json!({"subjects": ["foo"]})).await;
    update(&js, "S", 1, json!({"subjects": ["foo", "bar"]})).await;
    for (replicas, subject) in [(3, "foo"), (1, "baz")] {
        js.ask("STREAM.DELETE.S", Value::Null).await;
        placed(&js, "S", replicas, json!({"subjects": [subject]})).await;
    }
    let config = insist(&js, "STREAM.INFO.S", Value::Null).await["config"].take();
    assert_eq!(settled(&replay(&mut servers).await, "S", 1, |_| true).await["config"], config);
    let js = restart_with_snapshots(&mut servers).await;
    all_healthy(&servers).await;
    assert_eq!(settled(&js, "S", 1, |_| true).await["config"], config);
    assert_eq!(servers.holders("S").await.len(), 1);
}

async fn a_missed_update_of_a_consumer(cx: Cx) {
    let mut servers = cluster(&cx, 7).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    js.consumer("S", "C", json!({"deliver_subject": "old"})).await;
    let away = followers_of(&settled(&js, "S.C", 3, |_| true).await)[0];
    servers.stop(away).await;
    let js = servers.js(servers.leader().await).await;
    js.consumer("S", "C", json!({"deliver_subject": "new"})).await;
    // With a subscriber on the old subject, the API would refuse the update.
    let (_old, mut new) = (js.subscribe("old").await, js.subscribe("new").await);
    servers.start(away).await;
    servers.healthy(away).await;
    eventually(ELECTION, async || !consumer_copy(&servers, away, "S", "C").await.is_null()).await;
    never(Duration::from_secs(1), async || {
        js.try_ask("CONSUMER.INFO.S.C", Value::Null).await["error"].is_object()
    })
    .await;
    js.publish_at_last("S", "").await;
    assert_eq!(sequences(&take(&mut new, 1).await), [1]);
}

async fn a_predecessor_returns(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    // Takes three messages from a new consumer `C`. Returns its info and the subscription that keeps it.
    let read_from = async |js: &Js, first: u64| {
        let subject = format!("from.{first}");
        let mut sub = js.subscribe(&subject).await;
        let config = json!({
            "name": "C", "deliver_subject": subject, "deliver_policy": "by_start_sequence",
            "opt_start_seq": first, "ack_policy": "explicit", "max_ack_pending": 1, "max_deliver": 1,
            "num_replicas": 1, "mem_storage": true, "inactive_threshold": SECOND,
        });
        let info =
            insist(js, "CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": config})).await;
        for seq in first..first + 3 {
            js.publish_at_last("S", "").await;
            let message = take(&mut sub, 1).await;
            assert_eq!(sequences(&message), [seq]);
            js.ack_all(&message).await;
        }
        (info, sub)
    };
    let (old, sub) = read_from(&js, 1).await;
    let away = leader_of(&old);
    servers.stop(away).await;
    drop(sub);
    let js = servers.js(servers.leader().await).await;
    js.stream_leader_without("S", away).await;
    js.soon("CONSUMER.DELETE.S.C", Value::Null).await;
    let (new, mut sub) = read_from(&js, 4).await;
    servers.start(away).await;
    all_healthy(&servers).await;
    // The old one would expire in that time.
    never(Duration::from_secs(3), async || {
        tokio::time::sleep(Duration::from_millis(50)).await;
        js.try_ask("CONSUMER.INFO.S.C", Value::Null).await["created"] != new["created"]
    })
    .await;
    js.publish("S", "").await;
    assert_eq!(sequences(&take(&mut sub, 1).await), [7]);
}

async fn an_update_in_flight(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    let leader = servers.leader().await;
    let js = servers.js(leader).await;
    placed(&js, "S", 3, json!({})).await;
    js.consumer("S", "C", json!({})).await;
    for at in servers.others(leader) {
        servers.stop(at).await;
    }
    let before = last_index(&servers, leader, META).await;
    let request =
        json!({"stream_name": "S", "config": consumer("C", json!({"description": "new"}))});
    let subject = "$JS.API.CONSUMER.DURABLE.CREATE.S.C";
    js.client.publish_with_reply(subject, "later", request.to_string().into()).await.unwrap();
    eventually(PATIENCE, async || last_index(&servers, leader, META).await > before).await;
    servers.stop(leader).await;
    let snapshot = newest_snapshot(&servers, leader, META).unwrap().1;
    let table = nats_server::jetstream::plan::table::Table::decode(&snapshot).unwrap();
    assert_eq!(table.consumer("$G", "S", "C").unwrap().config.description, "");
    servers.start_all().await;
    all_healthy(&servers).await;
    settled(&servers.js(0).await, "S.C", 3, |_| true).await;
}

/// The entries after a lost snapshot do not have the stream, so a server must not go on with only them.
async fn an_emptied_snapshot(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("C", 3, "", "", &format!("accounts {{ {SYS} }}"));
    let mut servers = sites.launched(&cx).await;
    servers.ready().await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    js.publish("S", "").await;
    replicas_hold(&servers, "S", [1, 1, 1]).await;
    servers.stop(2).await;
    servers.start(2).await;
    servers.ready().await;
    for leader in [1, 0] {
        lead_meta(&servers, leader).await;
    }
    servers.kill(2);
    export_folders(&cx, &servers, 2);
    servers.stop_all().await;
    for snapshot in std::fs::read_dir(log_dir(&servers, 2, META).join("snapshots")).unwrap() {
        std::fs::write(snapshot.unwrap().path(), "").unwrap();
    }
    if cx.on_upstream() {
        let exit = cx.launch().config(&sites.configs[2]).run().await;
        return assert!(exit.stderr.contains("Can't start JetStream"), "{exit:?}");
    }
    // This server waits for a leader's snapshot instead (docs/deviations.md, replica-repair).
    servers.start(2).await;
    never(Duration::from_secs(2), async || {
        let server = servers.server(2);
        server.get("/healthz").await.status == 200
            || server.json("/jsz").await["ha_assets"].as_u64() > Some(1)
    })
    .await;
    assert!(servers.store(2).join("$G/streams/S/msgs/1.blk").exists());
    servers.start_all().await;
    all_healthy(&servers).await;
    replicas_hold(&servers, "S", [1, 1, 1]).await;
}

async fn direct_consumers_are_no_orphans(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    let host = leader_of(&js.stream("O", 1, json!({})).await);
    js.stream("M", 1, json!({"mirror": {"name": "O"}})).await;
    let reader = async || {
        let jsz =
            servers.server(host).json("/jsz?acc=$G&consumers=true&direct-consumers=true").await;
        let mut streams =
            jsz["account_details"][0]["stream_detail"].as_array().into_iter().flatten();
        streams.find(|one| one["name"] == "O").unwrap()["direct_consumer_detail"][0]["created"]
            .clone()
    };
    eventually(PATIENCE, async || reader().await.is_string()).await;
    let first = reader().await;
    lead_meta(&servers, (servers.leader().await + 1) % 3).await;
    // Upstream looks for orphans half a minute after its start.
    never(Duration::from_secs(32), async || {
        tokio::time::sleep(Duration::from_millis(500)).await;
        reader().await != first
    })
    .await;
    js.publish("O", "").await;
    js.holds("M", 1).await;
}

async fn stopped_or_disabled(cx: Cx) {
    let mut servers = cluster_with(&cx, 3, "", "").await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    all_healthy(&servers).await;
    let has_state = |servers: &Cluster, at: usize| {
        ["tav.idx", "peers.idx"].iter().all(|file| log_dir(servers, at, META).join(file).exists())
    };
    eventually(PATIENCE, async || has_state(&servers, 1) && has_state(&servers, 2)).await;
    servers.stop(1).await;
    assert!(has_state(&servers, 1));
    servers.without_jetstream(2);
    servers.reload(2).await;
    if cx.on_upstream() {
        return eventually(PATIENCE, async || !log_dir(&servers, 2, META).exists()).await;
    }
    // docs/deviations.md, meta-log-kept
    eventually(PATIENCE, async || servers.server(2).json("/jsz").await["disabled"] == true).await;
    assert!(has_state(&servers, 2));
}

async fn a_lost_meta_log(cx: Cx) {
    let mut servers = cluster_with(&cx, 3, "", "server_tags: ['{name}']").await;
    let js = servers.js(0).await;
    for name in (0..100).map(|number| format!("S{number}")) {
        placed(&js, &name, 1, tags(&["S-2"])).await;
        js.publish_many(&name, 10).await;
    }
    servers.stop(2).await;
    std::fs::remove_dir_all(log_dir(&servers, 2, META)).unwrap();
    servers.start(2).await;
    all_healthy(&servers).await;
    // A stream that was removed as an orphan would come back empty.
    let list = js.await_answer("STREAM.LIST", |list| list["streams"][99].is_object()).await;
    for info in list["streams"].as_array().unwrap() {
        assert_eq!(info["state"]["messages"], 10, "{}", info["config"]["name"]);
    }
    assert_eq!(servers.server(2).json("/jsz").await["streams"], 100);
}

async fn deletions_after_the_snapshot(cx: Cx) {
    let mut servers = cluster_with(&cx, 3, "", "").await;
    let js = servers.js(0).await;
    for (name, replicas) in [("AGAIN", 3), ("KEPT", 1)] {
        placed(&js, name, replicas, json!({})).await;
        js.consumer(name, "C", json!({})).await;
    }
    let js = restart_with_snapshots(&mut servers).await;
    let old =
        [settled(&js, "AGAIN", 3, |_| true).await, settled(&js, "AGAIN.C", 3, |_| true).await];
    settled(&js, "KEPT.C", 1, |_| true).await;
    js.ask("CONSUMER.DELETE.KEPT.C", Value::Null).await;
    js.ask("STREAM.DELETE.AGAIN", Value::Null).await;
    placed(&js, "AGAIN", 1, json!({})).await;
    js.consumer("AGAIN", "C", json!({})).await;
    js.publish("AGAIN", "").await;

    let js = replay(&mut servers).await;
    settled(&js, "AGAIN.C", 1, |_| true).await;
    assert_eq!(js.ask("CONSUMER.NAMES.KEPT", Value::Null).await["total"], 0);
    for at in 0..3 {
        assert_eq!(servers.server(at).json("/jsz").await["ha_assets"], 1);
        assert!(old.iter().all(|info| !log_dir(&servers, at, &raft_group(info)).exists()));
    }
}

async fn thresholds_of_compaction(cx: Cx) {
    let mut setting = "meta_compact: 1000".to_owned();
    let mut servers = cluster_with(&cx, 3, &setting, "").await;
    let js = servers.js(0).await;
    placed(&js, "S", 1, json!({"storage": "memory"})).await;
    let mut updates = 0;
    // The option, its value, and how many updates of which size exceed it.
    for (option, limit, count, size) in [
        ("meta_compact", 5, 6, 1),
        ("meta_compact", 10, 11, 1),
        ("meta_compact_size", 1, 1, 1),
        ("meta_compact_size", 4 << 10, 3, 1 << 10),
        ("meta_compact_size", 32 << 10, 4, 8 << 10),
        ("meta_compact_size", 1 << 20, 11, 100_000),
    ] {
        let old = std::mem::replace(&mut setting, format!("{option}: {limit}"));
        for at in 0..3 {
            servers.configure(at, &old, &setting);
            servers.reload(at).await;
        }
        let next = (servers.leader().await + 1) % 3;
        let before = last_index(&servers, next, META).await;
        for _ in 0..count {
            updates += 1;
            let metadata = json!({"update": updates.to_string(), "padding": noise(size)});
            update(&js, "S", 1, json!({"storage": "memory", "metadata": metadata})).await;
        }
        // Upstream looks at the thresholds when it is elected.
        lead_meta(&servers, next).await;
        eventually(PATIENCE, async || {
            let log = member(&servers, next, META).await["wal"].take();
            let held = &log[if option == "meta_compact" { "messages" } else { "bytes" }];
            // The election itself may leave an entry.
            newest_snapshot(&servers, next, META).is_some_and(|(index, _)| index > before)
                && (held.as_u64().unwrap() <= limit || log["messages"] == 1)
        })
        .await;
    }
}
