//! The advisories of JetStream about batches, backups, pins, elections and a cluster's members.

use async_nats::ConnectOptions;
use serde_json::{Value, json};

use super::shape::{Shape, heard};
use crate::Cx;
use crate::cases::server::accounts::{Asker, enter};
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster_with, name};
use crate::cases::server::jetstream_cluster::js::Js;
use crate::cases::server::jetstream_cluster::snapshots::{backup, restore};
use crate::cases::sites::{next_json, settle, subscribed, with_system};
use crate::kit::{Raw, Server, eventually};

crate::cases! {
    "server/monitor_test.go",
    wire of_batches_and_pins => [],
    wire of_a_full_queue => [],
    cluster of_a_backup => [],
    cluster of_elections_and_a_removal => [],
    cluster of_lost_quorums_and_a_rescue => [],
}

const ACCOUNT: &str = "A { jetstream: enabled, users: [{user: a, password: a}] }";

/// A server of the domain D with the account A, and with these options of JetStream.
pub(super) async fn alone(cx: &Cx, options: &str) -> Server {
    let jetstream = format!("jetstream {{ store_dir: '{{dir}}/js', domain: D\n{options}\n}}");
    cx.server(&format!("server_name: N\n{jetstream}\n{}", with_system(ACCOUNT))).await
}

/// Three servers of the domain D with the account A.
pub(super) async fn in_a_domain(cx: &Cx) -> Cluster {
    let options = "domain: D, max_memory_store: 2GB, max_file_store: 2GB";
    cluster_with(cx, 3, options, &with_system(ACCOUNT)).await
}

/// A client of the account A.
pub(super) async fn user_of(server: &Server) -> Js {
    let options = ConnectOptions::with_user_and_password("a".into(), "a".into());
    Js::connect(&[server.url()], options).await
}

/// A subscriber at server number `at`, which all servers know of.
async fn listener(cluster: &Cluster, at: usize, user: &str, subjects: &[&str]) -> Raw {
    let client = subscribed(enter(cluster.server(at), user).await, subjects).await;
    settle(&[0, 1, 2].map(|at| cluster.server(at)), user).await;
    client
}

/// The advisory lists all three servers, including the one that publishes it.
fn names_all_members(advisory: &Value) {
    let replicas = advisory["replicas"].as_array().expect("replicas");
    let mut names: Vec<&str> = replicas.iter().filter_map(|peer| peer["name"].as_str()).collect();
    names.sort_unstable();
    assert_eq!(names, ["S-0", "S-1", "S-2"], "{advisory}");
}

async fn of_batches_and_pins(cx: Cx) {
    crate::exercises!(
        "event_fields",
        "JSStreamBatchAbandonedAdvisory|reason",
        "JSConsumerGroupPinnedAdvisory|pinned_id",
        "JSConsumerGroupUnpinnedAdvisory|reason",
    );
    let server = alone(&cx, "").await;
    let mut account = subscribed(enter(&server, "a").await, &["$JS.EVENT.>"]).await;
    let mut system = subscribed(enter(&server, "sys").await, &["$JS.EVENT.>"]).await;
    let js = user_of(&server).await;
    js.stream("S", 1, json!({"allow_atomic": true})).await;
    let config = json!({"priority_groups": ["g"], "priority_policy": "pinned_client"});
    js.consumer("S", "C", config).await;
    js.publish("S", "").await;
    let mut a = Asker::new(&server, "a").await;
    a.send("$JS.API.CONSUMER.MSG.NEXT.S.C", r#"{"batch": 1, "group": "g"}"#).await;
    let message = a.raw.read_msg().await;
    let [pinned] = heard(&mut account, ["consumer_group_pinned"]).await;
    let id = pinned["pinned_id"].as_str().unwrap();
    assert!(message.headers.expect("a header with the pin").contains(id), "{pinned}");

    js.ask("CONSUMER.UNPIN.S.C", json!({"group": "g"})).await;
    let [unpinned] = heard(&mut account, ["consumer_group_unpinned"]).await;
    assert_eq!(unpinned["reason"], "admin");
    for event in [pinned, unpinned] {
        assert_eq!([&event["account"], &event["consumer"], &event["group"]], ["A", "C", "g"]);
    }

    for sequence in [1, 3] {
        let block =
            format!("NATS/1.0\r\nNats-Batch-Id: b\r\nNats-Batch-Sequence: {sequence}\r\n\r\n");
        a.raw.send(format!("HPUB S {0} {0}\r\n{block}\r\n", block.len())).await;
    }
    for (client, named) in [(&mut account, Value::Null), (&mut system, json!("A"))] {
        let [event] = heard(client, ["stream_batch_abandoned"]).await;
        assert_eq!([&event["stream"], &event["batch"], &event["reason"]], ["S", "b", "incomplete"]);
        assert_eq!(event["account"], named);
    }
}

async fn of_a_full_queue(cx: Cx) {
    crate::exercises!("event_fields", "JSAPILimitReachedAdvisory|dropped");
    let server = alone(&cx, "request_queue_limit: 10").await;
    let mut system = subscribed(enter(&server, "sys").await, &["$JS.EVENT.>"]).await;
    let mut a = enter(&server, "a").await;
    a.send("PUB $JS.API.STREAM.CREATE.S 12\r\n{\"name\":\"S\"}\r\n".repeat(1000)).await;
    let [event] = heard(&mut system, ["api_limit_reached"]).await;
    assert_eq!(event["server"], "N");
}

async fn of_a_backup(cx: Cx) {
    crate::exercises!(
        "event_fields",
        "JSSnapshotCreateAdvisory|state",
        "JSSnapshotCompleteAdvisory|end",
        "JSRestoreCreateAdvisory|client",
        "JSRestoreCompleteAdvisory|bytes",
    );
    let cluster = in_a_domain(&cx).await;
    let mut account = listener(&cluster, 0, "a", &["$JS.EVENT.>"]).await;
    let js = user_of(cluster.server(0)).await;
    // Upstream removes an account's folder with its last stream, which may hit the restore.
    js.stream("KEPT", 3, json!({})).await;
    js.stream("S", 3, json!({})).await;
    js.publish_at_last("S", "").await;
    let archive = backup(&js, "S").await;
    let [begun, ended] = heard(&mut account, ["snapshot_create", "snapshot_complete"]).await;
    let state = "account_details[].stream_detail[].state";
    Shape::of_document("/jsz").check_part(state, &begun["state"]);

    js.ask("STREAM.DELETE.S", Value::Null).await;
    for at in 0..3 {
        let folder = cluster.store(at).join("A/streams/S");
        eventually(ELECTION, async || !folder.exists()).await;
    }
    let changes = ["$JS.EVENT.ADVISORY.STREAM.UPDATED.S", "$JS.EVENT.ADVISORY.CONSUMER.CREATED.>"];
    let mut changes = listener(&cluster, 0, "a", &changes).await;
    restore(&js, "S", &archive, json!({})).await;
    let [asked, restored] = heard(&mut account, ["restore_create", "restore_complete"]).await;
    assert!(restored["bytes"].as_u64() > Some(0), "{restored}");
    for event in [begun, ended, asked, restored] {
        let client = &event["client"];
        assert_eq!([&event["stream"], &client["acc"], &client["user"]], ["S", "A", "a"]);
        assert_eq!(
            [&client["server"], &client["cluster"], &client["kind"]],
            ["S-0", "C", "Client"]
        );
    }
    // A restore is no update, so the next change is this consumer.
    js.consumer("S", "C", json!({})).await;
    assert_eq!(next_json(&mut changes).await["consumer"], "C");
}

async fn of_elections_and_a_removal(cx: Cx) {
    crate::exercises!(
        "event_fields",
        "JSStreamLeaderElectedAdvisory|replicas",
        "JSConsumerLeaderElectedAdvisory|replicas",
        "JSDomainLeaderElectedAdvisory|replicas",
        "JSServerRemovedAdvisory|server_id",
    );
    let cluster = in_a_domain(&cx).await;
    let old = cluster.leader().await;
    let mut account = listener(&cluster, old, "a", &["$JS.EVENT.>"]).await;
    let mut system = listener(&cluster, old, "sys", &["$JS.EVENT.>"]).await;
    let js = user_of(cluster.server(old)).await;
    let made = [js.stream("S", 3, json!({})).await, js.consumer("S", "C", json!({})).await];
    for (client, named) in [(&mut account, Value::Null), (&mut system, json!("A"))] {
        let events = heard(client, ["stream_leader_elected", "consumer_leader_elected"]).await;
        for (event, info) in events.iter().zip(&made) {
            assert_eq!((&event["leader"], &event["account"]), (&info["cluster"]["leader"], &named));
            names_all_members(event);
        }
    }

    let sys = cluster.sys(old).await;
    sys.ask("META.LEADER.STEPDOWN", Value::Null).await;
    eventually(ELECTION, async || cluster.leader().await != old).await;
    let leader = cluster.ready().await;
    let [elected] = heard(&mut system, ["domain_leader_elected"]).await;
    // This advisory names the leader by its peer id.
    assert_eq!(elected["leader"], cluster.meta(leader).await["peer"]);
    assert_eq!(elected["cluster"], "C");
    names_all_members(&elected);

    let gone = 3 - old - leader;
    cluster.server(gone).allow_errors("JetStream being DISABLED, our server was removed");
    let id = cluster.server(gone).varz().await["server_id"].take();
    let request = json!({"peer": name(gone)});
    eventually(ELECTION, async || sys.poll("SERVER.REMOVE", request.clone()).await.is_some()).await;
    let [removed] = heard(&mut system, ["server_removed"]).await;
    assert_eq!((&removed["server"], &removed["server_id"]), (&request["peer"], &id));
    assert_eq!(removed["cluster"], "C");
}

async fn of_lost_quorums_and_a_rescue(cx: Cx) {
    crate::exercises!(
        "event_fields",
        "JSStreamQuorumLostAdvisory|replicas",
        "JSConsumerQuorumLostAdvisory|replicas",
        "JSMetaRescueAdvisory|new_quorum",
    );
    let mut cluster = in_a_domain(&cx).await;
    let mut account = listener(&cluster, 0, "a", &["$JS.EVENT.>"]).await;
    let mut system = listener(&cluster, 0, "sys", &["$JS.EVENT.>"]).await;
    let js = user_of(cluster.server(0)).await;
    js.stream("S", 3, json!({})).await;
    js.consumer("S", "C", json!({})).await;
    js.stream_leader("S").await;
    js.consumer_leader("S", "C").await;
    cluster.kill(1);
    cluster.kill(2);
    // The advisories take longer than a client waits for a message.
    let server = cluster.server(0);
    eventually(ELECTION, async || {
        let log = server.log();
        log.contains("'A > S' has NO quorum") && log.contains("'A > S > C' has NO quorum")
    })
    .await;
    for (client, named) in [(&mut account, Value::Null), (&mut system, json!("A"))] {
        for event in heard(client, ["stream_quorum_lost", "consumer_quorum_lost"]).await {
            assert_eq!((&event["stream"], &event["account"]), (&json!("S"), &named));
            names_all_members(&event);
        }
    }

    eventually(ELECTION, async || cluster.meta(0).await["leader"].is_null()).await;
    let mut sys = Asker::new(server, "sys").await;
    sys.ask("$JS.API.META.RESCUE", r#"{"quorum_needed": 1}"#).await;
    let [rescue] = heard(&mut system, ["meta_rescue"]).await;
    assert_eq!([&rescue["prev_quorum"], &rescue["new_quorum"]], [2, 1]);
    assert_eq!([&rescue["server"], &rescue["cluster"]], ["S-0", "C"]);
    assert_eq!(rescue["server_id"], server.varz().await["server_id"]);
}
