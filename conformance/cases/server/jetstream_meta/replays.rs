//! Several changes of one stream or consumer that a server gets at once: from its own meta log, from the
//! leader's, or in a snapshot.

use super::assets::{group_of, placed, settled, tags, update};
use super::sites::lead_meta;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster};
use crate::cases::server::jetstream_cluster::filtered::{Filtered, filtered};
use crate::cases::server::jetstream_cluster::js::{Js, stream};
use crate::cases::server::jetstream_cluster::log_folders::export_folders;
use crate::cases::server::jetstream_cluster::meddling::{list, peer, position};
use crate::cases::server::jetstream_cluster::raft_traffic::{
    ASSIGN_CONSUMER, LogTap, META, REMOVE_CONSUMER, consumer_copy, floors_reach, forward,
    last_index, member,
};
use crate::cases::server::jetstream_cluster::replicas::{
    extent, hand_lead, log_dir, raft_group, replicas_hold,
};
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster from_its_own_log => ["TestJetStreamClusterMetaRecoveryAddAndUpdateStream": "a stream that was created and updated has the new subjects", "TestJetStreamClusterMetaRecoveryConsumerCreateAndRemove": "a deleted consumer is gone, and one that was created again is there", "TestJetStreamClusterMetaRecoveryRecreateFileStreamAsMemory": "a stream in files that was replaced is in memory, with its new consumer", "TestJetStreamClusterMetaRecoveryUpdatesDeletesConsumers": "nothing is left of a deleted stream and its consumer"],
    cluster compressed_from_its_own_log => ["TestJetStreamClusterMetaRecoveryConsumerCreateAndRemove"],
    cluster from_the_leader_after_a_restart => ["TestJetStreamClusterProcessClusterUpdateStreamNilStreamAssignment"],
    cluster from_the_leader_while_it_runs => ["TestJetStreamClusterRaftCatchupSignalsMetaRecovery", "TestJetStreamClusterRaftCatchupSignalsMetaRecoveryRecreateStream"],
    cluster a_consumer_is_replaced_in_a_catch_up => ["TestJetStreamClusterRaftCatchupSignalsMetaRecoveryRecreateConsumer"],
    cluster a_snapshot_overrules_the_log => ["TestJetStreamClusterMetaRecoverySnapshotReconcilesStagedUpdates"],
    cluster a_consumer_is_replaced_in_a_snapshot => ["TestJetStreamClusterRecreateConsumerFromMetaSnapshot"],
    cluster predecessors_lose_their_state => ["TestJetStreamClusterMetaRecoveryRecreateStream", "TestJetStreamClusterMetaRecoveryRecreateConsumer"],
    cluster successors_keep_their_state => ["TestJetStreamClusterMetaRecoveryRecreateStream", "TestJetStreamClusterMetaRecoveryRecreateConsumer"],
    cluster a_restart_while_scaling_from_one => ["TestJetStreamClusterPrepareForWALReplayPreservesR1ScaleUpSource"],
}

/// Creates a stream of three replicas with these consumers. Server 0 leads all, so server 2 may fail.
async fn create(js: &Js, stream: &str, config: Value, consumers: &[&str]) {
    placed(js, stream, 3, config).await;
    hand_lead(js, stream, 0).await;
    for consumer in consumers {
        js.consumer(stream, consumer, json!({})).await;
        hand_lead(js, &format!("{stream}.{consumer}"), 0).await;
    }
}

/// Deletes `STREAM` or `STREAM.consumer`.
async fn delete(js: &Js, asset: &str) {
    let kind = if asset.contains('.') { "CONSUMER" } else { "STREAM" };
    js.ask(&format!("{kind}.DELETE.{asset}"), Value::Null).await;
}

/// Waits until server 2 has applied the meta log, and has exactly these streams and consumers.
async fn has_only(servers: &Cluster, assets: &[&str]) {
    let index = last_index(servers, servers.leader().await, META).await;
    eventually(ELECTION, async || {
        member(servers, 2, META).await["applied"].as_u64() >= Some(index)
    })
    .await;
    eventually(ELECTION, async || {
        let jsz = servers.server(2).json("/jsz?acc=$G&consumers=true").await;
        let mut found = Vec::new();
        for stream in list(&jsz["account_details"][0]["stream_detail"]) {
            let name = stream["name"].as_str().unwrap();
            let consumers = list(&stream["consumer_detail"]);
            found.extend(consumers.map(|one| format!("{name}.{}", one["name"].as_str().unwrap())));
            found.push(name.to_owned());
        }
        found.sort();
        found == assets
    })
    .await;
}

async fn led_by_first(cx: &Cx, options: &str) -> (Filtered, Js) {
    let servers = filtered(cx, 3, options).await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    (servers, js)
}

/// The streams that server 2 has before [`change_them`].
async fn create_them(servers: &Cluster, js: &Js) {
    for stream in ["DELETED", "LIMITED", "REPLACED"] {
        create(js, stream, json!({}), &["OLD"]).await;
        js.publish(stream, "").await;
        replicas_hold(servers, stream, [1, 1, 1]).await;
    }
}

async fn change_them(js: &Js) {
    delete(js, "DELETED").await;
    update(js, "LIMITED", 3, json!({"max_msgs": 1000})).await;
    delete(js, "REPLACED").await;
    create(js, "REPLACED", json!({"storage": "memory"}), &["NEW"]).await;
    update(js, "REPLACED", 3, json!({"storage": "memory", "description": "updated"})).await;
    create(js, "NEW", json!({}), &["AGAIN", "GONE"]).await;
    update(js, "NEW", 3, json!({"subjects": ["NEW", "more"]})).await;
    delete(js, "NEW.GONE").await;
    delete(js, "NEW.AGAIN").await;
    js.consumer("NEW", "AGAIN", json!({"description": "second"})).await;
    create(js, "PASSING", json!({}), &["C"]).await;
    delete(js, "PASSING").await;
}

/// Server 2 has only the outcome of [`change_them`], and its replicas work.
async fn has_the_outcome(servers: &Cluster, js: &Js) {
    has_only(servers, &["LIMITED", "LIMITED.OLD", "NEW", "NEW.AGAIN", "REPLACED", "REPLACED.NEW"])
        .await;
    for (stream, last) in [("LIMITED", 2), ("NEW", 1), ("REPLACED", 1)] {
        let config = settled(js, stream, 3, |_| true).await["config"].take();
        eventually(ELECTION, async || {
            let own = servers.copy(2, stream).await["config"].take();
            ["storage", "subjects", "max_msgs", "description"]
                .iter()
                .all(|key| own[key] == config[key])
        })
        .await;
        assert_eq!(js.publish(stream, "").await, last);
        replicas_hold(servers, stream, [last, 1, last]).await;
    }
    assert_eq!(consumer_copy(servers, 2, "NEW", "AGAIN").await["config"]["description"], "second");
    for stream in ["DELETED", "PASSING", "REPLACED/msgs"] {
        eventually(ELECTION, async || !servers.store(2).join("$G/streams").join(stream).exists())
            .await;
    }
    servers.healthy(2).await;
}

async fn from_its_own_log(cx: Cx) {
    let (mut servers, js) = led_by_first(&cx, "").await;
    create_them(&servers, &js).await;
    change_them(&js).await;
    let index = last_index(&servers, 0, META).await;
    eventually(ELECTION, async || last_index(&servers, 2, META).await >= index).await;
    // A server that stops writes a snapshot, which would hide the single changes.
    servers.kill(2);
    servers.start(2).await;
    has_the_outcome(&servers, &js).await;
}

/// A restore assigns its consumers in compressed entries.
async fn compressed_from_its_own_log(cx: Cx) {
    const ASSIGN_COMPRESSED_CONSUMER: u8 = 9;
    let (mut servers, js) = led_by_first(&cx, "").await;
    let mut log = LogTap::on(&servers.sys(0).await, META).await;
    create(&js, "S", json!({}), &["MODEL"]).await;
    let model = log.assignment("S.MODEL").await.to_string();
    for (name, steps) in [("GONE", 2), ("AGAIN", 3)] {
        for step in 0..steps {
            let mut assignment: Value =
                serde_json::from_str(&model.replace("MODEL", name)).unwrap();
            assignment["group"]["name"] = json!(format!("C-R3F-{name}{}", step / 2));
            let text = assignment.to_string();
            let mut entry = vec![ASSIGN_COMPRESSED_CONSUMER];
            nats_server::wire::s2::encode(text.as_bytes(), &mut entry);
            let removal = [&[REMOVE_CONSUMER], text.as_bytes()].concat();
            forward(&servers, 0, META, if step == 1 { removal } else { entry }).await;
        }
    }
    has_only(&servers, &["S", "S.AGAIN", "S.MODEL"]).await;
    servers.kill(2);
    servers.start(2).await;
    has_only(&servers, &["S", "S.AGAIN", "S.MODEL"]).await;
    assert_eq!(group_of(servers.server(2), "S.AGAIN").await, "C-R3F-AGAIN1");
    settled(&js, "S.AGAIN", 3, |_| true).await;
}

async fn from_the_leader_after_a_restart(cx: Cx) {
    let (mut servers, js) = led_by_first(&cx, "").await;
    create_them(&servers, &js).await;
    servers.stop(2).await;
    change_them(&js).await;
    servers.start(2).await;
    has_the_outcome(&servers, &js).await;
}

async fn from_the_leader_while_it_runs(cx: Cx) {
    let (servers, js) = led_by_first(&cx, "").await;
    create_them(&servers, &js).await;
    let unaware = servers.block_meta(2);
    delete(&js, "DELETED").await;
    delete(&js, "REPLACED").await;
    placed(&js, "REPLACED", 3, json!({"storage": "memory"})).await;
    update(&js, "REPLACED", 3, json!({"storage": "memory", "description": "updated"})).await;
    assert_eq!(servers.copy(2, "DELETED").await["config"]["storage"], "file");
    drop(unaware);
    has_only(&servers, &["LIMITED", "LIMITED.OLD", "REPLACED"]).await;
    eventually(ELECTION, async || {
        let config = servers.copy(2, "REPLACED").await["config"].take();
        config["storage"] == "memory" && config["description"] == "updated"
    })
    .await;
    assert_eq!(js.publish("REPLACED", "").await, 1);
    replicas_hold(&servers, "REPLACED", [1, 1, 1]).await;
}

async fn a_consumer_is_replaced_in_a_catch_up(cx: Cx) {
    let (servers, js) = led_by_first(&cx, "").await;
    let mut log = LogTap::on(&servers.sys(0).await, META).await;
    create(&js, "S", json!({}), &["C"]).await;
    js.publish("S", "").await;
    js.ack_all(&js.fetch("S", "C", 1).await).await;
    floors_reach(&servers, ("S", "C"), 1).await;
    let old = log.assignment("S.C").await;
    // The successor has no peer that could correct its state. The API cannot choose its server.
    let mut new = old.clone();
    new["group"] = json!({"name": "C-R1F-successor", "peers": [peer(2)], "store": "file"});
    new["consumer"]["num_replicas"] = json!(1);
    let unaware = servers.block_meta(2);
    for (op, assignment) in [(REMOVE_CONSUMER, old), (ASSIGN_CONSUMER, new)] {
        forward(&servers, 0, META, [&[op], assignment.to_string().as_bytes()].concat()).await;
    }
    drop(unaware);
    assert_eq!(position(&settled(&js, "S.C", 1, |at| at == 2).await), [0, 0]);
}

/// Restarts servers 0 and 1, which then have only a snapshot for server 2, and starts that one.
async fn return_to_a_snapshot(servers: &mut Cluster) -> Js {
    servers.stop_all().await;
    servers.start(0).await;
    servers.start(1).await;
    lead_meta(servers, 0).await;
    servers.start(2).await;
    servers.js(0).await
}

async fn a_snapshot_overrules_the_log(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    let described = |text: &str| json!({"description": text});
    // These two are in the snapshot of server 2, so its log has only their updates.
    for stream in ["OLD_GONE", "OLD_KEPT"] {
        create(&js, stream, json!({}), &[]).await;
    }
    has_only(&servers, &["OLD_GONE", "OLD_KEPT"]).await;
    servers.stop(2).await;
    servers.start(2).await;
    servers.ready().await;
    for stream in ["GONE", "KEPT", "OLD_GONE", "OLD_KEPT"] {
        create(&js, stream, json!({}), &["A", "B", "C"]).await;
        update(&js, stream, 3, described("in the log")).await;
        delete(&js, &format!("{stream}.C")).await;
    }
    let index = last_index(&servers, 0, META).await;
    eventually(ELECTION, async || last_index(&servers, 2, META).await >= index).await;
    servers.kill(2);

    for stream in ["GONE", "OLD_GONE"] {
        delete(&js, stream).await;
    }
    for stream in ["KEPT", "OLD_KEPT"] {
        update(&js, stream, 3, described("in the snapshot")).await;
        delete(&js, &format!("{stream}.B")).await;
    }
    tokio::join!(js.consumer("KEPT", "D", json!({})), placed(&js, "NEW", 3, json!({})));
    let js = return_to_a_snapshot(&mut servers).await;
    has_only(&servers, &["KEPT", "KEPT.A", "KEPT.D", "NEW", "OLD_KEPT", "OLD_KEPT.A"]).await;
    servers.healthy(2).await;
    for stream in ["KEPT", "OLD_KEPT"] {
        assert_eq!(servers.copy(2, stream).await["config"]["description"], "in the snapshot");
    }

    // An empty snapshot overrules all.
    create(&js, "LAST", json!({}), &["A"]).await;
    eventually(ELECTION, async || !consumer_copy(&servers, 2, "LAST", "A").await.is_null()).await;
    servers.kill(2);
    for stream in ["KEPT", "LAST", "NEW", "OLD_KEPT"] {
        // Nobody answers for a stream that server 2 has led.
        js.soon(&format!("STREAM.DELETE.{stream}"), Value::Null).await;
    }
    js.await_answer("STREAM.NAMES", |names| names["total"] == 0).await;
    return_to_a_snapshot(&mut servers).await;
    has_only(&servers, &[]).await;
}

async fn a_consumer_is_replaced_in_a_snapshot(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    create(&js, "S", json!({}), &["C"]).await;
    js.publish("S", "").await;
    has_only(&servers, &["S", "S.C"]).await;
    let old = group_of(servers.server(2), "S.C").await;
    servers.stop(2).await;
    delete(&js, "S.C").await;
    let new = raft_group(&js.consumer("S", "C", json!({})).await);
    assert_ne!(new, old);
    let js = return_to_a_snapshot(&mut servers).await;
    for at in 0..3 {
        eventually(ELECTION, async || {
            !member(&servers, at, &new).await.is_null()
                && member(&servers, at, &old).await.is_null()
        })
        .await;
    }
    assert_eq!(raft_group(&settled(&js, "S.C", 3, |_| true).await), new);
}

/// Stream `S` gets so many messages, and consumer `T.C` takes as many of those in `T`.
async fn live_for(js: &Js, messages: usize) {
    tokio::join!(placed(js, "S", 3, json!({})), js.consumer("T", "C", json!({})));
    for asset in ["S", "T.C"] {
        hand_lead(js, asset, 0).await;
    }
    js.publish_many("S", messages).await;
    js.ack_all(&js.fetch("T", "C", messages).await).await;
}

async fn reaches(servers: &Cluster, count: u64) {
    eventually(ELECTION, async || {
        extent(&servers.copy(2, "S").await["state"]) == [count, 1, count]
    })
    .await;
    eventually(ELECTION, async || {
        position(&consumer_copy(servers, 2, "T", "C").await) == [count; 2]
    })
    .await;
}

/// Three servers whose `S` and `T.C` have come to five messages.
async fn with_predecessors(cx: &Cx) -> (Filtered, Js) {
    let (servers, js) = led_by_first(cx, "").await;
    create(&js, "T", json!({}), &[]).await;
    js.publish_many("T", 5).await;
    live_for(&js, 5).await;
    reaches(&servers, 5).await;
    (servers, js)
}

async fn replace_them(js: &Js) {
    for asset in ["S", "T.C"] {
        delete(js, asset).await;
    }
    live_for(js, 1).await;
}

async fn predecessors_lose_their_state(cx: Cx) {
    let (mut servers, js) = with_predecessors(&cx).await;
    let unaware = servers.block_meta(2);
    replace_them(&js).await;
    servers.kill(2);
    drop(unaware);
    servers.start(2).await;
    reaches(&servers, 1).await;
}

/// The server's log has the deletions, which must not hit what came after them.
async fn successors_keep_their_state(cx: Cx) {
    let (mut servers, js) = with_predecessors(&cx).await;
    replace_them(&js).await;
    reaches(&servers, 1).await;
    // The logs of the groups could fill new folders again. They would not bring these files back.
    let marks =
        ["S/mark", "T/obs/C/mark"].map(|path| servers.store(2).join("$G/streams").join(path));
    marks.iter().for_each(|mark| std::fs::write(mark, "").unwrap());
    create(&js, "U", json!({}), &[]).await;
    has_only(&servers, &["S", "T", "T.C", "U"]).await;
    // A replica writes its messages with a delay.
    tokio::time::sleep(std::time::Duration::from_millis(1500)).await;
    servers.kill(2);
    let alone = servers.block(2, &["$NRG.AE.S-", "$NRG.AE.C-"], &["$NRG.V.S-", "$NRG.V.C-"]);
    servers.start(2).await;
    has_only(&servers, &["S", "T", "T.C", "U"]).await;
    assert_eq!(extent(&servers.copy(2, "S").await["state"]), [1, 1, 1]);
    // After a kill, the consumer may need a leader to tell it that its last entry is committed.
    drop(alone);
    reaches(&servers, 1).await;
    assert!(marks.iter().all(|mark| mark.exists()));
}

/// With this option a replica rebuilds its messages from its log, which here lacks them.
async fn a_restart_while_scaling_from_one(cx: Cx) {
    let (mut servers, js) = led_by_first(&cx, "sync_interval: always").await;
    placed(&js, "S", 1, tags(&["S-2"])).await;
    update(&js, "S", 1, json!({})).await;
    js.publish_many("S", 3).await;
    let alone = servers.block(2, &["$JSC.SYNC."], &["$NRG.AE.S-", "$NRG.V.S-"]);
    js.soon("STREAM.UPDATE.S", stream("S", 3, json!({}))).await;
    let mut group = String::new();
    eventually(ELECTION, async || {
        group = group_of(servers.server(2), "S").await;
        member(&servers, 2, &group).await["pindex"].as_u64() > Some(0)
    })
    .await;
    servers.kill(2);
    export_folders(&cx, &servers, 2);
    // It ended before its first snapshot.
    for snapshot in std::fs::read_dir(log_dir(&servers, 2, &group).join("snapshots")).unwrap() {
        std::fs::remove_file(snapshot.unwrap().path()).unwrap();
    }
    servers.start(2).await;
    eventually(ELECTION, async || !member(&servers, 2, &group).await.is_null()).await;
    assert_eq!(extent(&servers.copy(2, "S").await["state"]), [3, 1, 3]);
    drop(alone);
    settled(&js, "S", 3, |_| true).await;
    replicas_hold(&servers, "S", [3, 1, 3]).await;
}
