//! The table of assignments: proposals in flight, snapshots, restarts, and streams on disk that it lacks.

use super::assets::{
    ask_at, consumer_request, in_site, insist, placed, refusal, settled, tags, update,
};
use super::sites::{lead_meta, login};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{
    Cluster, ELECTION, SYS, cluster, cluster_with,
};
use crate::cases::server::jetstream_cluster::js::{
    Js, consumer, next_json, sequences, stream, with,
};
use crate::cases::server::jetstream_cluster::replicas::hand_lead;
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster proposals_in_flight => ["TestJetStreamClusterConcurrentConsumerCreateWithMaxConsumers", "TestJetStreamClusterConcurrentStreamUpdate"],
    cluster refusals_change_nothing => ["TestJetStreamClusterConsumerLimitsUpdateGatedAtMetaLeader", "TestJetStreamClusterStreamUpdateMaxConsumersLimit", "TestJetStreamClusterAPIAccessViaSystemAccount"],
    cluster a_snapshot_skips_changes => ["TestJetStreamClusterMetaSnapshotRecoveryRecreateStream": "the returning server has only the messages of the recreated stream", "TestJetStreamClusterMetaSnapshotIdempotentCreatePreservesStream": "its own stream, created again meanwhile, keeps its messages", "TestJetStreamClusterStreamCreateRetryPreservesAssignmentCreated": "and its time of creation", "TestJetStreamClusterMetaSnapshotPreservesConsumersOnStreamUpdate": "the consumer of an updated stream is in the snapshot"],
    cluster a_renamed_cluster => ["TestJetStreamClusterChangeClusterAfterStreamCreate"],
    cluster a_full_queue => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterAPILimitAdvisory"],
    cluster assets_of_a_newer_server => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterOfflineStreamAndConsumerAfterAssetCreateOrUpdate"],
    better a_single_server_brings_its_streams => "adopted-streams",
    better orphans_are_kept => "orphans-set-aside",
}

async fn restart(servers: &mut Cluster) -> Js {
    servers.stop_all().await;
    servers.start_all().await;
    servers.ready().await;
    for at in servers.running() {
        servers.healthy(at).await;
    }
    servers.js(0).await
}

async fn proposals_in_flight(cx: Cx) {
    crate::exercises!("gap_areas", "2.3");
    let mut servers = cluster(&cx, 3).await;
    let leader = servers.leader().await;
    let js = servers.js(leader).await;
    js.stream("S", 3, json!({"max_consumers": 1})).await;
    js.stream("T", 3, json!({})).await;
    servers.others(leader).into_iter().for_each(|at| servers.kill(at));
    let logged =
        async || servers.server(leader).json("/raftz").await["$SYS"]["_meta_"]["pindex"].take();
    for (subject, request) in [
        (
            "CONSUMER.CREATE.S.first",
            json!({"stream_name": "S", "config": consumer("first", json!({"num_replicas": 1}))}),
        ),
        ("STREAM.UPDATE.T", stream("T", 3, json!({"sealed": true}))),
    ] {
        let before = logged().await;
        js.client
            .publish_with_reply(format!("$JS.API.{subject}"), "later", request.to_string().into())
            .await
            .unwrap();
        eventually(PATIENCE, async || logged().await != before).await;
    }
    assert_eq!(consumer_request(&js, "S.second", json!({})).await, 10026);
    assert_eq!(
        refusal(&js, "UPDATE", "T", 3, json!({})).await,
        "stream configuration update can not unseal a sealed stream"
    );
    // Both followers together could elect a leader that lacks the proposals.
    let (proposed, follower) = (logged().await.as_u64(), (leader + 1) % 3);
    servers.start(follower).await;
    eventually(ELECTION, async || {
        servers.server(follower).json("/raftz").await["$SYS"]["_meta_"]["pindex"].as_u64()
            >= proposed
    })
    .await;
    servers.start_all().await;
    js.await_answer("STREAM.INFO.T", |info| info["config"]["sealed"] == true).await;
    js.consumer_leader("S", "first").await;
}

async fn refusals_change_nothing(cx: Cx) {
    crate::exercises!("gap_areas", "2.2", "2.12");
    crate::exercises!("field_statements", "F13", "F14a");
    let mut servers = cluster(&cx, 3).await;
    let alone = cx
        .server(&format!("jetstream {{ store_dir: '{{dir}}/alone' }}\naccounts {{ {SYS} }}"))
        .await;
    for server in [servers.server(servers.follower().await), &alone] {
        assert_eq!(
            refusal(&login(server, "sys").await, "CREATE", "S", 1, json!({})).await,
            "JetStream not enabled for account"
        );
    }
    let js = servers.js(0).await;
    let (limit, pending) = (
        |max: u64| json!({"consumer_limits": {"max_ack_pending": max}}),
        || json!({"max_ack_pending": 20}),
    );
    js.stream("S", 3, limit(20)).await;
    js.consumer("S", "a", pending()).await;
    assert_eq!(
        refusal(&js, "UPDATE", "S", 3, limit(10)).await,
        "change to limits violates consumers: a"
    );
    // Succeeds only if the meta leader still has this configuration.
    js.stream("S", 3, limit(20)).await;
    update(&js, "S", 3, limit(30)).await;
    for consumer in ["b", "deleted"] {
        js.consumer("S", consumer, pending()).await;
    }
    update(&js, "S", 3, json!({"max_consumers": 1})).await;
    js.consumer("S", "b", pending()).await;
    js.ask("CONSUMER.DELETE.S.deleted", Value::Null).await;
    assert_eq!(consumer_request(&js, "S.refused", json!({})).await, 10026);
    js.publish("S", "").await;
    js.ack_all(&js.fetch("S", "a", 1).await).await;
    let before = js.consumer_info("S", "a").await["config"].take();
    assert_eq!(
        consumer_request(&js, "S.a", json!({"durable_name": "a", "deliver_policy": "new"})).await,
        10012
    );

    let js = restart(&mut servers).await;
    assert_eq!(insist(&js, "CONSUMER.NAMES.S", Value::Null).await["consumers"], json!(["a", "b"]));
    for at in 0..3 {
        assert_eq!(servers.server(at).json("/jsz").await["consumers"], 2);
    }
    let after = settled(&js, "S.a", 3, |_| true).await;
    assert!(after["config"] == before && after["ack_floor"]["stream_seq"] == 1, "{after}");
    js.stream_leader("S").await;
    update(&js, "S", 3, json!({})).await;
    assert_eq!(consumer_request(&js, "S.refused", json!({})).await, 0);
}

async fn a_snapshot_skips_changes(cx: Cx) {
    crate::exercises!("gap_areas", "2.6", "2.7");
    crate::exercises!("field_statements", "F22");
    let mut servers = cluster_with(&cx, 3, "", "server_tags: ['{name}']").await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    placed(&js, "own", 1, tags(&["S-2"])).await;
    let created = js.info("own").await["created"].take();
    js.publish_many("own", 10).await;
    for stream in ["again", "updated"] {
        placed(&js, stream, 3, json!({})).await;
        js.publish_many(stream, 10).await;
        servers.same(stream, 3).await;
    }
    for consumer in ["kept", "again"] {
        js.consumer("updated", consumer, json!({})).await;
        js.ack_all(&js.fetch("updated", consumer, 4).await).await;
        js.consumer_leader("updated", consumer).await;
    }
    servers.stop(2).await;
    tokio::join!(
        js.stream_leader_without("again", 2),
        js.stream_leader_without("updated", 2),
        js.consumer_leader_without("updated", "again", 2)
    );
    assert_eq!(js.poll("STREAM.CREATE.own", stream("own", 1, tags(&["S-2"]))).await, None);
    js.ask("STREAM.DELETE.again", Value::Null).await;
    js.stream("again", 3, json!({})).await;
    js.publish_many("again", 5).await;
    js.ask("CONSUMER.DELETE.updated.again", Value::Null).await;
    js.consumer("updated", "again", json!({})).await;
    update(&js, "updated", 3, json!({"description": "new"})).await;

    // Servers replace their meta logs by snapshots when they stop.
    let js = restart(&mut servers).await;
    assert_eq!(servers.same("again", 3).await["last_seq"], 5);
    assert_eq!(js.holds("own", 10).await["created"], created);
    eventually(ELECTION, async || {
        let copy = servers.copy(2, "updated").await;
        let has = |name: &str, floor: u64| {
            copy["consumer_detail"]
                .as_array()
                .into_iter()
                .flatten()
                .any(|one| one["name"] == name && one["ack_floor"]["stream_seq"] == floor)
        };
        copy["config"]["description"] == "new" && has("kept", 4) && has("again", 0)
    })
    .await;
}

async fn a_renamed_cluster(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    js.publish_many("S", 1000).await;
    update(&js, "S", 1, json!({})).await;
    settled(&js, "S", 1, |_| true).await;
    (0..3).for_each(|at| servers.configure(at, "name: C,", "name: D,"));
    let js = restart(&mut servers).await;
    placed(&js, "new", 3, json!({})).await;
    assert_eq!(refusal(&js, "UPDATE", "S", 3, json!({})).await, "no suitable peers for placement");
    for replicas in [1, 3] {
        update(&js, "S", replicas, in_site("D")).await;
        assert_eq!(settled(&js, "S", replicas.into(), |_| true).await["state"]["messages"], 1000);
    }
}

async fn a_full_queue(cx: Cx) {
    crate::exercises!("gap_areas", "7.3");
    let servers = cluster_with(&cx, 2, "request_queue_limit: 1", "").await;
    let at = servers.follower().await;
    let (js, sys) = (servers.js(at).await, servers.sys(at).await);
    let mut advisories = sys.subscribe("$JS.EVENT.ADVISORY.API.LIMIT_REACHED").await;
    ask_at(&sys, "$SYS.REQ.SERVER.PING", Value::Null).await;
    eventually(PATIENCE, async || {
        js.client.publish_with_reply("$JS.API.CONSUMER.LIST.S", "answer", "".into()).await.unwrap();
        let advisory = next_json(&mut advisories).await;
        advisory["domain"].is_null() && advisory["dropped"].as_u64() >= Some(1)
    })
    .await;
}

async fn assets_of_a_newer_server(cx: Cx) {
    crate::exercises!("gap_areas", "2.10", "2.11");
    let mut servers = cluster(&cx, 2).await;
    let (js, sys) = (servers.js(0).await, servers.sys(0).await);
    let leader = servers.leader().await;
    let meta = servers.meta(leader).await;
    // Proposes an assignment, as a newer member of the cluster would.
    let propose = async |op: u8, group: &str, more: Value| {
        let group = json!({"name": group, "peers": [meta["peer"], meta["replicas"][0]["peer"]], "store": "file"});
        let assignment = with(
            json!({"client": {"acc": "$G"}, "created": "2026-01-01T00:00:00Z", "group": group}),
            more,
        );
        sys.client
            .publish("$NRG.P._meta_", [&[op], assignment.to_string().as_bytes()].concat().into())
            .await
            .unwrap();
    };
    let reason =
        |level: u8| format!("unsupported - required API level: {level}, current API level: 5");
    let stopped = r#"stopped - unsupported consumer "newer""#;
    let are_offline = async |js: &Js, level: u8| {
        for (subject, text) in [
            ("STREAM.INFO.newer", format!("stream is offline: {}", reason(level))),
            ("CONSUMER.INFO.S.newer", format!("consumer is offline: {}", reason(level))),
            ("STREAM.INFO.S", format!("stream is offline: {stopped}")),
        ] {
            eventually(ELECTION, async || {
                js.soon(subject, Value::Null)
                    .await
                    .is_some_and(|answer| answer["error"]["description"] == text)
            })
            .await;
        }
        assert_eq!(js.ask("STREAM.NAMES", Value::Null).await["streams"], json!(["S", "newer"]));
        assert_eq!(js.ask("CONSUMER.NAMES.S", Value::Null).await["consumers"], json!(["newer"]));
        assert_eq!(
            js.ask("STREAM.LIST", Value::Null).await["offline"],
            json!({"S": stopped, "newer": reason(level)})
        );
        let list = js.ask("CONSUMER.LIST.S", Value::Null).await;
        assert!(
            list["missing"] == json!(["newer"])
                && list["offline"] == json!({"newer": reason(level)}),
            "{list}"
        );
    };
    placed(&js, "S", 2, json!({})).await;
    js.publish("S", "kept").await;
    for (op, level) in [(0, 98), (11, 99)] {
        let needs = || json!({"metadata": {"_nats.req.level": level.to_string()}});
        propose(
            op,
            "S-R2F-newer",
            json!({"stream": stream("newer", 2, needs()), "sync": "$JSC.SYNC.newer"}),
        )
        .await;
        propose(
            1,
            "C-R2F-newer",
            json!({"stream": "S", "name": "newer", "consumer": consumer("newer", needs())}),
        )
        .await;
        are_offline(&js, level).await;
        servers.healthy(leader).await;
    }
    let js = restart(&mut servers).await;
    are_offline(&js, 99).await;
    js.ask("STREAM.DELETE.newer", Value::Null).await;
    js.ask("CONSUMER.DELETE.S.newer", Value::Null).await;
    js.await_answer("INFO", |info| info["streams"] == 1 && info["consumers"] == 0).await;
}

async fn a_single_server_brings_its_streams(cx: Cx) {
    let mut servers = Cluster::planned(&cx, 3, "", "");
    servers.configure(0, "cluster {", "#cluster {");
    servers.start(0).await;
    let js = servers.js(0).await;
    js.stream("S", 1, json!({})).await;
    js.publish_many("S", 5).await;
    js.consumer("S", "c", json!({})).await;
    js.ack_all(&js.fetch("S", "c", 2).await).await;
    servers.configure(0, "#cluster {", "cluster {");
    let js = restart(&mut servers).await;
    if cx.on_upstream() {
        return assert_eq!(insist(&js, "STREAM.NAMES", Value::Null).await["total"], 0);
    }
    settled(&js, "S.c", 1, |at| at == 0).await;
    update(&js, "S", 3, json!({})).await;
    settled(&js, "S.c", 3, |_| true).await;
    assert_eq!(servers.same("S", 3).await["messages"], 5);
    assert_eq!(sequences(&js.fetch("S", "c", 3).await), [3, 4, 5]);
}

async fn orphans_are_kept(cx: Cx) {
    crate::exercises!("gap_areas", "2.1");
    crate::exercises!("field_statements", "F2b");
    let mut servers = cluster_with(&cx, 3, "", "server_tags: ['{name}']").await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    // The leader's log still has the deletion of an earlier stream of this name.
    placed(&js, "kept", 1, tags(&["S-2"])).await;
    js.ask("STREAM.DELETE.kept", Value::Null).await;
    for (stream, replicas, placement) in [("kept", 1, tags(&["S-2"])), ("orphan", 3, json!({}))] {
        js.stream(stream, replicas, placement).await;
        js.publish_many(stream, 5).await;
    }
    hand_lead(&js, "orphan", 0).await;
    servers.same("orphan", 3).await;
    servers.stop(2).await;
    js.await_answer("STREAM.LIST", |list| list["missing"][0].is_string()).await;
    js.ask("STREAM.DELETE.orphan", Value::Null).await;
    let store = servers.store(2);
    let meta = store.join("$SYS/_js_/_meta_");
    if cx.on_upstream() {
        // It does not start with a damaged snapshot, so operators remove the folder.
        std::fs::remove_dir_all(meta).unwrap();
    } else {
        for snapshot in std::fs::read_dir(meta.join("snapshots")).unwrap() {
            std::fs::write(snapshot.unwrap().path(), "cut").unwrap();
        }
    }
    servers.start(2).await;
    eventually(ELECTION, async || !store.join("$G/streams/orphan").exists()).await;
    let kept = std::fs::read_dir(store.join("$G/set_aside")).into_iter().flatten();
    let with_messages = kept.filter(|dir| dir.as_ref().unwrap().path().join("msgs/1.blk").exists());
    assert_eq!(with_messages.count(), usize::from(!cx.on_upstream()));
    if !cx.on_upstream() {
        js.holds("kept", 5).await;
    }
}
