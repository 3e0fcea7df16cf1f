//! Assignments that older and newer servers wrote. The cases propose them to the meta group, as such a
//! member would.

use super::assets::{insist, placed, update};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster};
use crate::cases::server::jetstream_cluster::js::{Js, SECOND, consumer, sequences, stream, with};
use crate::cases::server::jetstream_cluster::replicas::restart_with_snapshots;
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster a_stream_without_a_level => ["TestJetStreamClusterUpgradeStreamVersioning"],
    cluster a_consumer_without_a_level => ["TestJetStreamClusterUpgradeConsumerVersioning"],
    cluster running_assets_go_offline => ["TestJetStreamClusterOfflineStreamAndConsumerAfterDowngrade"],
    cluster offline_assets_keep_their_state => ["TestJetStreamClusterOfflineStreamAndConsumerUpdate"],
    cluster unknown_fields => ["TestJetStreamClusterOfflineStreamAndConsumerStrictDecoding"],
}

// The first byte of an entry of the meta log.
const ADD_STREAM: u8 = 0;
const ADD_CONSUMER: u8 = 1;
const ADD_COMPRESSED_CONSUMER: u8 = 9;
const UPDATE_STREAM: u8 = 11;

const LEVEL: &str = "_nats.req.level";
const TOO_NEW: &str = "unsupported - required API level: 99, current API level: 5";

/// Proposes an assignment to all servers of a cluster, and waits until all have applied it.
async fn propose(servers: &Cluster, op: u8, group: &str, more: Value) {
    let leader = servers.ready().await;
    let meta = servers.meta(leader).await;
    let followers = meta["replicas"].as_array().into_iter().flatten();
    let mut peers: Vec<_> = followers.chain([&meta]).map(|server| &server["peer"]).collect();
    assert_eq!(peers.len(), size(servers), "{meta}");
    peers.sort_by_key(|peer| peer.as_str());
    let group = json!({"name": group, "peers": peers, "store": "file", "cluster": "C", "preferred": peers[0]});
    let base = json!({"client": {"acc": "$G"}, "created": "2026-01-01T00:00:00Z", "group": group});
    let (text, mut entry) = (with(base, more).to_string(), vec![op]);
    match op {
        ADD_COMPRESSED_CONSUMER => nats_server::wire::s2::encode(text.as_bytes(), &mut entry),
        _ => entry.extend(text.as_bytes()),
    }
    let index = async |at: usize, field: &str| {
        servers.server(at).json("/raftz").await["$SYS"]["_meta_"][field].as_u64().unwrap()
    };
    let before = index(leader, "pindex").await;
    let sys = servers.sys(leader).await;
    sys.client.publish("$NRG.P._meta_", entry.into()).await.unwrap();
    for at in servers.running() {
        eventually(ELECTION, async || index(at, "applied").await > before).await;
    }
}

fn size(servers: &Cluster) -> usize {
    servers.running().len()
}

/// Proposes a stream, with the defaults that a meta leader fills in.
async fn propose_stream(servers: &Cluster, op: u8, name: &str, more: Value) {
    let defaults = json!({
        "subjects": [name], "max_consumers": -1, "max_msgs": -1, "max_bytes": -1, "max_msg_size": -1,
        "max_msgs_per_subject": -1, "duplicate_window": 120 * SECOND,
    });
    let config = stream(name, size(servers) as u8, with(defaults, more));
    let assignment = json!({"stream": config, "sync": format!("$JSC.SYNC.{name}")});
    propose(servers, op, &format!("S-R{}F-{name}", size(servers)), assignment).await;
}

/// Proposes the consumer `c` of a stream, with the defaults that a meta leader fills in.
async fn propose_consumer(servers: &Cluster, op: u8, stream: &str, more: Value) {
    let defaults = json!({
        "name": "c", "ack_wait": 30 * SECOND, "max_deliver": -1, "max_waiting": 512,
        "max_ack_pending": 1000,
    });
    let config = consumer("c", with(defaults, more));
    let assignment = json!({"stream": stream, "name": "c", "consumer": config});
    propose(servers, op, &format!("C-R{}F-{stream}", size(servers)), assignment).await;
}

fn needs(level: u8) -> Value {
    json!({"metadata": {LEVEL: level.to_string()}})
}

/// The metadata that a client repeats from the response of a current server.
fn echoed() -> Value {
    json!({"metadata": {LEVEL: "0", "_nats.level": "5", "_nats.ver": "2.15.1"}})
}

fn metadata_keys(info: &Value) -> Vec<&str> {
    let metadata = info["config"]["metadata"].as_object();
    let mut keys: Vec<_> = metadata.into_iter().flatten().map(|(key, _)| key.as_str()).collect();
    keys.sort_unstable();
    keys
}

/// Waits until a stream, or a consumer if `asset` has a dot, is offline for this reason, and all servers
/// are healthy nonetheless.
async fn offline(servers: &Cluster, js: &Js, asset: &str, reason: &str) {
    let kind = if asset.contains('.') { "consumer" } else { "stream" };
    let subject = format!("{}.INFO.{asset}", kind.to_uppercase());
    let mut error = Value::Null;
    eventually(ELECTION, async || {
        error = js.soon(&subject, Value::Null).await.unwrap_or_default()["error"].take();
        error["description"].as_str().is_some_and(|text| text.contains("is offline: "))
    })
    .await;
    assert_eq!(error["description"], format!("{kind} is offline: {reason}"));
    for at in servers.running() {
        servers.healthy(at).await;
    }
}

async fn a_stream_without_a_level(cx: Cx) {
    let servers = cluster(&cx, 2).await;
    let js = servers.js(0).await;
    propose_stream(&servers, ADD_STREAM, "S", json!({})).await;
    js.stream_leader("S").await;
    let again = js.stream("S", 2, echoed()).await;
    assert_eq!(metadata_keys(&again), ["_nats.level", "_nats.ver"]);
    let updated = update(&js, "S", 2, json!({})).await;
    assert_eq!(metadata_keys(&updated), ["_nats.level", LEVEL, "_nats.ver"]);
    assert_eq!(updated["config"]["metadata"][LEVEL], "0");
}

async fn a_consumer_without_a_level(cx: Cx) {
    let servers = cluster(&cx, 2).await;
    let js = servers.js(0).await;
    placed(&js, "S", 2, json!({})).await;
    propose_consumer(&servers, ADD_CONSUMER, "S", json!({})).await;
    js.consumer_leader("S", "c").await;
    let ask = async |action: &str, more: Value| {
        let request = json!({"stream_name": "S", "action": action, "config": consumer("c", more)});
        js.ask("CONSUMER.DURABLE.CREATE.S.c", request).await
    };
    assert_eq!(metadata_keys(&ask("create", echoed()).await), ["_nats.level", "_nats.ver"]);
    let updated = ask("update", json!({})).await;
    assert_eq!(metadata_keys(&updated), ["_nats.level", LEVEL, "_nats.ver"]);
    assert_eq!(updated["config"]["metadata"][LEVEL], "0");
}

async fn running_assets_go_offline(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    for name in ["S", "T"] {
        propose_stream(&servers, ADD_STREAM, name, needs(0)).await;
    }
    propose_consumer(&servers, ADD_CONSUMER, "T", needs(0)).await;
    let js = restart_with_snapshots(&mut servers).await;
    js.stream_leader("S").await;
    js.consumer_leader("T", "c").await;
    js.publish("S", "").await;

    propose_stream(&servers, UPDATE_STREAM, "S", needs(99)).await;
    propose_consumer(&servers, ADD_CONSUMER, "T", needs(99)).await;
    let are_offline = async |servers: &Cluster, js: &Js| {
        offline(servers, js, "S", TOO_NEW).await;
        offline(servers, js, "T.c", TOO_NEW).await;
        for subject in ["S", "T"] {
            eventually(ELECTION, async || {
                let answer = js.client.request(subject, "".into()).await;
                answer.is_err_and(|e| e.kind() == async_nats::RequestErrorKind::NoResponders)
            })
            .await;
        }
    };
    are_offline(&servers, &js).await;
    let js = restart_with_snapshots(&mut servers).await;
    are_offline(&servers, &js).await;

    js.ask("STREAM.DELETE.S", Value::Null).await;
    let js = restart_with_snapshots(&mut servers).await;
    assert_eq!(insist(&js, "STREAM.NAMES", Value::Null).await["streams"], json!(["T"]));
}

async fn offline_assets_keep_their_state(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    propose_stream(&servers, ADD_STREAM, "S", needs(0)).await;
    propose_consumer(&servers, ADD_CONSUMER, "S", needs(0)).await;
    js.stream_leader("S").await;
    js.consumer_leader("S", "c").await;
    js.publish_many("S", 5).await;
    js.ack_all(&js.fetch("S", "c", 2).await).await;
    js.await_answer("CONSUMER.INFO.S.c", |info| info["ack_floor"]["stream_seq"] == 2).await;

    // The update of the stream must carry its offline consumer over into the snapshot.
    propose_consumer(&servers, ADD_CONSUMER, "S", needs(99)).await;
    propose_stream(&servers, UPDATE_STREAM, "S", needs(99)).await;
    let js = restart_with_snapshots(&mut servers).await;
    offline(&servers, &js, "S", TOO_NEW).await;
    offline(&servers, &js, "S.c", TOO_NEW).await;
    assert_eq!(insist(&js, "CONSUMER.NAMES.S", Value::Null).await["consumers"], json!(["c"]));

    // A server that knows the level finds everything as it was.
    propose_stream(&servers, UPDATE_STREAM, "S", needs(0)).await;
    propose_consumer(&servers, ADD_CONSUMER, "S", needs(0)).await;
    let js = restart_with_snapshots(&mut servers).await;
    js.holds("S", 5).await;
    js.consumer_leader("S", "c").await;
    assert_eq!(sequences(&js.fetch("S", "c", 3).await), [3, 4, 5]);
}

async fn unknown_fields(cx: Cx) {
    let mut servers = cluster(&cx, 2).await;
    let js = servers.js(0).await;
    let newer = || json!({"colour": "green"});
    propose_stream(&servers, ADD_STREAM, "S", newer()).await;
    for (name, op) in [("plain", ADD_CONSUMER), ("compressed", ADD_COMPRESSED_CONSUMER)] {
        propose_stream(&servers, ADD_STREAM, name, json!({})).await;
        propose_consumer(&servers, op, name, newer()).await;
    }
    let are_offline = async |servers: &Cluster, js: &Js| {
        for asset in ["S", "plain.c", "compressed.c"] {
            offline(servers, js, asset, r#"unsupported - config error: unknown field "colour""#)
                .await;
        }
    };
    are_offline(&servers, &js).await;
    // The snapshots keep the fields that their writers do not know.
    let js = restart_with_snapshots(&mut servers).await;
    are_offline(&servers, &js).await;
}
