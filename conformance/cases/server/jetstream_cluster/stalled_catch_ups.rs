//! Replicas that have a snapshot and cannot get its messages.

use super::cluster::{Cluster, ELECTION, cluster, cluster_with, name};
use super::js::{Js, named, next};
use super::raft_traffic::{LogTap, META, member, noise};
use super::replicas::{
    extent, hand_lead, log_dir, messages_dir, raft_group, read_replica, replicas_hold,
    stream_led_by_first,
};
use crate::Cx;
use crate::kit::{eventually, never};
use async_nats::{Message, Subscriber};
use futures_util::StreamExt;
use nats_server::raft::wire::PeerId;
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_4_test.go",
    cluster the_server_ends_meanwhile => ["TestJetStreamClusterDesyncAfterQuitDuringCatchup"],
    cluster a_former_leader_answers => ["TestJetStreamClusterDesyncAfterEofFromOldStreamLeader"],
    cluster an_unreadable_part => ["TestJetStreamClusterCatchupBadMsgStopsRetrying"],
    cluster the_stream_is_deleted_meanwhile => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterProcessSnapshotPanicAfterStreamDelete", "server/jetstream_cluster_3_test.go::TestJetStreamClusterDeletedNodeDoesNotReviveStreamAfterCatchup"],
    cluster no_lead_without_the_messages => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterStreamLeaderStepsDownIfSnapshotCatchupRequired"],
    cluster no_room_for_the_messages => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterProcessSnapshotWhenLimitsExceeded"],
    cluster a_silent_peer_stays_behind => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterStreamMoveCatchupStallKeepsPeerTracked"],
}

/// The cluster block of a server whose requests for messages reach only its own clients, and a usual one.
const MUTED: &str = "name: C, permissions { export { deny: '$JSC.SYNC.>' } },";
const OPEN: &str = "name: C,";

/// Lets server 2 miss ten messages of `S`, and restarts the others, whose logs then lack them. Returns a
/// client of server 0, which leads.
async fn leave_behind(cluster: &mut Cluster) -> Js {
    cluster.stop(2).await;
    let js = cluster.js(0).await;
    hand_lead(&js, "S", 0).await;
    js.publish_many("S", 10).await;
    let others = cluster.running();
    cluster.stop_all().await;
    for at in others {
        cluster.start(at).await;
    }
    cluster.ready().await;
    let js = cluster.js(0).await;
    hand_lead(&js, "S", 0).await;
    js
}

/// Starts server 2 muted. Returns its client in the system account, and its requests for messages.
async fn start_muted(cluster: &mut Cluster) -> (Js, Subscriber) {
    cluster.configure(2, OPEN, MUTED);
    cluster.start(2).await;
    cluster.configure(2, MUTED, OPEN);
    for expected in ["catchup aborted, no leader", "catchup failed, too many retries"] {
        cluster.server(2).allow_errors(expected);
    }
    let sys = cluster.sys(2).await;
    let requests = sys.subscribe("$JSC.SYNC.>").await;
    (sys, requests)
}

async fn next_request(requests: &mut Subscriber) -> Message {
    let request = tokio::time::timeout(crate::kit::patience(ELECTION), requests.next()).await;
    request.expect("a request for messages").unwrap()
}

async fn is_healthy(cluster: &Cluster, at: usize) -> bool {
    cluster.server(at).get("/healthz").await.status == 200
}

async fn the_server_ends_meanwhile(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    stream_led_by_first(&cluster.js(0).await, "S", json!({})).await;
    let js = leave_behind(&mut cluster).await;
    for is_killed in [false, true] {
        let (_sys, mut requests) = start_muted(&mut cluster).await;
        next_request(&mut requests).await;
        // This entry waits behind the snapshot. Neither may count as applied.
        js.publish_at_last("S", "later").await;
        js.await_answer("STREAM.INFO.S", |info| info["cluster"]["leader"].is_string()).await;
        assert_eq!(cluster.copy(2, "S").await["state"]["messages"], 0);
        if is_killed { cluster.kill(2) } else { cluster.stop(2).await }
    }
    cluster.start(2).await;
    replicas_hold(&cluster, "S", [12, 1, 12]).await;
    assert_eq!(read_replica(&js, "S", 2).await, read_replica(&js, "S", 0).await);
}

async fn a_former_leader_answers(cx: Cx) {
    let mut cluster = cluster(&cx, 5).await;
    cluster.js(0).await.stream("S", 5, json!({})).await;
    leave_behind(&mut cluster).await;
    let (sys, mut requests) = start_muted(&mut cluster).await;
    // One has nothing and says so. Another one is silent.
    let first = next_request(&mut requests).await;
    sys.client.publish(first.reply.unwrap(), "".into()).await.unwrap();
    next_request(&mut requests).await;
    assert!(!is_healthy(&cluster, 2).await);
    let Message { subject, reply, payload, .. } = next_request(&mut requests).await;
    let wanted: Value = serde_json::from_slice(&payload).unwrap();
    assert!(wanted["first_seq"] == 1 && wanted["last_seq"] == 10, "{wanted}");
    // The third request reaches the leader.
    let relay = cluster.sys(0).await;
    relay.client.publish_with_reply(subject, reply.unwrap(), payload).await.unwrap();
    replicas_hold(&cluster, "S", [10, 1, 10]).await;
    cluster.healthy(2).await;
}

async fn an_unreadable_part(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    stream_led_by_first(&cluster.js(0).await, "S", json!({})).await;
    leave_behind(&mut cluster).await;
    let (sys, mut requests) = start_muted(&mut cluster).await;
    cluster.server(2).allow_errors("bad catchup msg");
    let mut complaints = sys.subscribe("complaints").await;
    // A compressed message that ends within its length.
    let (to, part) = (next_request(&mut requests).await.reply.unwrap(), vec![14, 0x80]);
    sys.client.publish_with_reply(to, "complaints", part.into()).await.unwrap();
    assert!(!next(&mut complaints).await.payload.is_empty());
    // The same leader would send the same bytes.
    let again = tokio::time::timeout(Duration::from_secs(3), requests.next()).await;
    assert!(again.is_err(), "{again:?}");
    assert!(!is_healthy(&cluster, 2).await);
    cluster.stop(2).await;
    cluster.start(2).await;
    replicas_hold(&cluster, "S", [10, 1, 10]).await;
}

async fn the_stream_is_deleted_meanwhile(cx: Cx) {
    let mut cluster = Cluster::planned(&cx, 5, "", "server_tags: [holder]");
    (3..5).for_each(|at| cluster.configure(at, "[holder]", "[other]"));
    cluster.start_all().await;
    cluster.ready().await;
    let js = cluster.js(0).await;
    let config = super::js::stream("S", 3, json!({"placement": {"tags": ["holder"]}}));
    eventually(ELECTION, async || js.poll("STREAM.CREATE.S", config.clone()).await.is_some()).await;
    let group = raft_group(&hand_lead(&js, "S", 0).await);
    leave_behind(&mut cluster).await;
    let (_sys, mut requests) = start_muted(&mut cluster).await;
    next_request(&mut requests).await;
    // The replica waits for a leader, and the meta group still has one.
    cluster.stop(1).await;
    cluster.stop(0).await;
    cluster.leader().await;
    // By the deviation `deletion-waits`, only the purge of its account deletes it without those two.
    let (js, deletion) = match cx.on_upstream() {
        true => (cluster.js(3).await, "STREAM.DELETE.S"),
        false => (cluster.sys(3).await, "ACCOUNT.PURGE.$G"),
    };
    let is_gone = async || {
        cluster.copy(2, "S").await.is_null()
            && member(&cluster, 2, &group).await.is_null()
            && !log_dir(&cluster, 2, &group).exists()
            && !messages_dir(&cluster, 2, "S").exists()
    };
    eventually(ELECTION, async || {
        js.soon(deletion, Value::Null).await;
        is_gone().await
    })
    .await;
    // That is longer than a catch-up waits.
    never(Duration::from_secs(6), async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        !is_gone().await
    })
    .await;
    cluster.healthy(2).await;
}

async fn no_lead_without_the_messages(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    js.publish("S", "only").await;
    replicas_hold(&cluster, "S", [1, 1, 1]).await;
    // Its log stays as long as any, so it can win an election.
    cluster.stop(2).await;
    std::fs::remove_dir_all(messages_dir(&cluster, 2, "S")).unwrap();
    let (_sys, mut requests) = start_muted(&mut cluster).await;
    next_request(&mut requests).await;
    for _ in 0..3 {
        js.soon("STREAM.LEADER.STEPDOWN.S", json!({"placement": {"preferred": name(2)}})).await;
        let info =
            js.await_answer("STREAM.INFO.S", |info| info["cluster"]["leader"].is_string()).await;
        assert!(info["cluster"]["leader"] != named(2), "{info}");
        assert_eq!(extent(&info["state"]), [1, 1, 1]);
    }
    cluster.stop(2).await;
    cluster.start(2).await;
    replicas_hold(&cluster, "S", [1, 1, 1]).await;
    assert_eq!(read_replica(&js, "S", 2).await[0].payload, "only");
}

async fn no_room_for_the_messages(cx: Cx) {
    let mut cluster = cluster_with(&cx, 3, "max_file_store: 1GB", "").await;
    let js = cluster.js(0).await;
    let group = raft_group(&stream_led_by_first(&js, "S", json!({})).await);
    js.publish("S", &noise(200_000)).await;
    replicas_hold(&cluster, "S", [1, 1, 1]).await;
    leave_behind(&mut cluster).await;
    cluster.configure(2, "1GB", "100KB");
    cluster.start(2).await;
    for expected in ["insufficient resources", "resource limits exceeded"] {
        cluster.server(2).allow_errors(expected);
    }
    cluster.ready().await;
    // The snapshot neither counts as applied, nor costs the replica what it has.
    never(Duration::from_secs(4), async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let is_well = is_healthy(&cluster, 2).await;
        let held = cluster.copy(2, "S").await["state"]["messages"].take();
        held == 0 || is_well && held != 11 && cluster.server(2).log().contains("Catchup")
    })
    .await;
    assert!(log_dir(&cluster, 2, &group).exists() && !member(&cluster, 2, META).await.is_null());
    cluster.stop(2).await;
    cluster.configure(2, "100KB", "1GB");
    cluster.start(2).await;
    replicas_hold(&cluster, "S", [11, 1, 11]).await;
}

/// A move goes on once the new peers are current, so a stall must not make them look so.
async fn a_silent_peer_stays_behind(cx: Cx) {
    let cluster = cluster_with(&cx, 3, "max_outstanding_catchup: 1KB", "").await;
    let (js, sys) = (cluster.js(0).await, cluster.sys(0).await);
    let mut meta = LogTap::on(&sys, META).await;
    stream_led_by_first(&js, "S", json!({})).await;
    for _ in 0..20 {
        js.publish("S", &noise(2000)).await;
    }
    js.stream_leader("S").await;
    let subject = meta.assignment("S").await["sync"].as_str().unwrap().to_owned();
    let peer = PeerId::of_server(&name(2)).to_string();
    let request = json!({"peer": peer, "first_seq": 1, "last_seq": 20}).to_string();
    let mut parts = sys.subscribe("parts").await;
    sys.client.publish_with_reply(subject, "parts", request.into()).await.unwrap();
    next(&mut parts).await;
    let is_behind = |info: &Value| {
        let mut peers = info["cluster"]["replicas"].as_array().into_iter().flatten();
        peers.any(|peer| {
            peer["name"] == named(2) && peer["current"] == false && peer["lag"].as_u64() > Some(0)
        })
    };
    js.await_answer("STREAM.INFO.S", is_behind).await;
    eventually(ELECTION, async || {
        tokio::time::sleep(Duration::from_millis(250)).await;
        cluster
            .server(0)
            .log()
            .lines()
            .any(|line| line.contains("'$G > S'") && line.contains("stalled"))
    })
    .await;
    never(Duration::from_millis(500), async || !is_behind(&js.info("S").await)).await;
}
