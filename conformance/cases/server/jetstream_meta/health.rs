//! `/healthz` in a cluster: it tells what is wrong with a replica, and changes nothing.

use super::assets::{emptied, insist, placed, settled, update};
use super::sites::lead_meta;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{
    Cluster, ELECTION, SYS, cluster, cluster_with,
};
use crate::cases::server::jetstream_cluster::js::{consumer, sequences, stream};
use crate::cases::server::jetstream_cluster::log_folders::count_logs;
use crate::cases::server::jetstream_cluster::replicas::{
    consumer_led_by_first, hand_lead, replicas_hold, restart_with_snapshots,
};
use crate::kit::{Server, eventually, in_time, never};
use async_nats::ConnectOptions;
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster new_consumers_are_no_fault => ["TestJetStreamClusterConsumerHealthCheckDeleted"],
    cluster checks_spare_new_groups => ["TestJetStreamClusterStreamHealthCheckMustNotDeleteEarly", "TestJetStreamClusterConsumerHealthCheckMustNotDeleteEarly"],
    cluster checks_revive_nothing => ["TestJetStreamClusterStreamHealthCheckMustNotRecreate", "TestJetStreamClusterConsumerHealthCheckMustNotRecreate"],
    cluster checks_spare_replaced_groups => ["TestJetStreamClusterStreamHealthCheckOnlyReportsSkew", "TestJetStreamClusterConsumerHealthCheckOnlyReportsSkew"],
    cluster a_failed_stream_update => ["TestJetStreamClusterStreamHealthCheckSurfacesAssignmentErr", "TestJetStreamClusterStreamHealthCheckRecoversAfterSuccessfulUpdate"],
    cluster a_consumer_that_cannot_start => ["TestJetStreamClusterConsumerHealthCheckSurfacesAssignmentErr", "TestJetStreamClusterConsumerHealthCheckRecoversAfterSuccessfulUpdate"],
    cluster a_replica_that_is_behind => ["TestJetStreamClusterStreamHealthCheckStreamCatchup"],
    cluster a_restore_is_no_fault => [],
    cluster a_server_without_the_account => [],
}

/// What a server's health check finds fault with.
async fn faults(server: &Server) -> Vec<Value> {
    let errors = server.get("/healthz?details=true").await.json()["errors"].take();
    errors.as_array().cloned().unwrap_or_default()
}

/// Waits until a server's only fault has an error that begins with `text`. Returns that fault.
async fn only_fault(server: &Server, text: &str) -> Value {
    let mut found = Vec::new();
    let end = tokio::time::Instant::now() + crate::kit::patience(ELECTION);
    eventually(2 * ELECTION, async || {
        in_time!(tokio::time::Instant::now() < end, "expected {text:?}, found {found:?}");
        found = faults(server).await;
        matches!(&found[..], [one] if one["error"].as_str().unwrap().starts_with(text))
    })
    .await;
    let plain = server.get("/healthz").await;
    assert_eq!((plain.status, &plain.json()["status"]), (503, &json!("unavailable")));
    found.remove(0)
}

/// Checks the health of all servers without a pause while `work` runs. Returns the faults.
async fn faults_during(servers: &Cluster, work: impl Future<Output = ()>) -> Vec<Value> {
    let mut found = Vec::new();
    let checks = async {
        loop {
            let all = servers.running().into_iter().map(|at| faults(servers.server(at)));
            found.extend(join_all(all).await.into_iter().flatten());
        }
    };
    tokio::select! { () = work => {}, () = checks => {} }
    found
}

async fn all_healthy(servers: &Cluster) {
    for at in servers.running() {
        servers.healthy(at).await;
    }
}

/// A check may run between the assignment of a consumer and its start, or during its deletion.
async fn new_consumers_are_no_fault(cx: Cx) {
    let servers = cluster(&cx, 2).await;
    let js = servers.js(0).await;
    placed(&js, "S", 1, json!({})).await;
    let home = servers.server(js.stream_leader("S").await);
    let mut found = faults_during(&servers, async {
        for round in 0..40 {
            let name = format!("c{round}");
            js.consumer("S", &name, json!({})).await;
            js.ask(&format!("CONSUMER.DELETE.S.{name}"), Value::Null).await;
        }
    })
    .await;
    found.retain(|fault| fault["type"] != "JETSTREAM");
    assert!(found.is_empty(), "{found:?}");
    all_healthy(&servers).await;
    let asked = home.get("/healthz?account=$G&stream=S&consumer=c39").await;
    assert_eq!(asked.status, 404);
    assert_eq!(
        asked.json()["error"],
        r#"JetStream consumer "c39" not found for stream "S" on account "$G""#
    );
}

async fn checks_spare_new_groups(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    let names = ["A", "B", "C", "D", "E"];
    faults_during(&servers, async {
        for name in names {
            placed(&js, name, 3, json!({"retention": "interest"})).await;
            js.consumer(name, "c", json!({})).await;
        }
    })
    .await;
    // A replica without its group would get neither messages nor acknowledgements.
    for name in names {
        js.publish_many(name, 3).await;
        js.ack_all(&js.fetch(name, "c", 2).await).await;
        replicas_hold(&servers, name, [1, 3, 3]).await;
        settled(&js, &format!("{name}.c"), 3, |_| true).await;
    }
    all_healthy(&servers).await;
    for at in 0..3 {
        let groups = servers.server(at).json("/raftz?acc=$G").await["$G"].take();
        assert_eq!(groups.as_object().unwrap().len(), 2 * names.len(), "{groups}");
    }
}

async fn checks_revive_nothing(cx: Cx) {
    let servers = cluster_with(&cx, 3, "", "").await;
    let js = servers.js(0).await;
    let names = ["A", "B", "C", "D", "E"];
    for name in names {
        placed(&js, name, 3, json!({})).await;
        js.consumer(name, "c", json!({})).await;
    }
    all_healthy(&servers).await;
    let entries = |at: usize, dir: &str| {
        std::fs::read_dir(servers.store(at).join(dir)).into_iter().flatten().count()
    };
    // Whether all servers have only the meta group and so many streams, running and on disk.
    let only_streams = async |count: usize| {
        for at in 0..3 {
            let jsz = servers.server(at).json("/jsz").await;
            let consumers = names.iter().map(|name| entries(at, &format!("$G/streams/{name}/obs")));
            if jsz["streams"] != count
                || jsz["consumers"] != 0
                || jsz["ha_assets"] != count + 1
                || count_logs(&servers, at) != count + 1
                || entries(at, "$G/streams") != count
                || consumers.sum::<usize>() > 0
            {
                return false;
            }
        }
        true
    };
    for (kind, suffix, left) in [("CONSUMER", ".c", names.len()), ("STREAM", "", 0)] {
        faults_during(&servers, async {
            for name in names {
                js.ask(&format!("{kind}.DELETE.{name}{suffix}"), Value::Null).await;
            }
            eventually(ELECTION, async || only_streams(left).await).await;
            never(Duration::from_millis(500), async || !only_streams(left).await).await;
        })
        .await;
        all_healthy(&servers).await;
    }
    for at in 0..3 {
        emptied(servers.server(at)).await;
    }
}

/// Scaling down and up gives a running stream and its consumer new groups.
async fn checks_spare_replaced_groups(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    js.consumer("S", "c", json!({})).await;
    js.publish_many("S", 4).await;
    js.ack_all(&js.fetch("S", "c", 3).await).await;
    faults_during(&servers, async {
        for replicas in [1, 3] {
            update(&js, "S", replicas, json!({})).await;
            for asset in ["S", "S.c"] {
                settled(&js, asset, replicas.into(), |_| true).await;
            }
        }
    })
    .await;
    all_healthy(&servers).await;
    assert_eq!(js.publish("S", "").await, 5);
    replicas_hold(&servers, "S", [5, 1, 5]).await;
    for at in 0..3 {
        assert_eq!(hand_lead(&js, "S.c", at).await["ack_floor"]["stream_seq"], 3);
    }
    assert_eq!(sequences(&js.fetch("S", "c", 2).await), [4, 5]);
}

/// One server has no room for the new size of a stream, so it runs another configuration than the
/// others.
async fn a_failed_stream_update(cx: Cx) {
    let mut servers = Cluster::planned(&cx, 3, "max_file_store: 1GB", "");
    servers.configure(2, "1GB", "8MB");
    servers.start_all().await;
    servers.ready().await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    let size = |megabytes: u64| json!({"max_bytes": megabytes << 20});
    placed(&js, "S", 3, size(1)).await;
    hand_lead(&js, "S", 0).await;
    all_healthy(&servers).await;

    // The stream's leader reports success and the meta leader the failure, in any order.
    js.try_ask("STREAM.UPDATE.S", stream("S", 3, size(16))).await;
    let text = "JetStream stream '$G > S' is not current: stream assignment error: \
                insufficient storage resources available (10047)";
    assert_eq!(
        only_fault(servers.server(2), text).await,
        json!({"type": "STREAM", "account": "$G", "stream": "S", "error": text})
    );
    assert_eq!(servers.copy(2, "S").await["config"]["max_bytes"], 1 << 20);
    servers.healthy(0).await;
    servers.healthy(1).await;

    update(&js, "S", 3, size(2)).await;
    all_healthy(&servers).await;
    assert_eq!(servers.copy(2, "S").await["config"]["max_bytes"], 2 << 20);
}

/// A replaced server whose configuration lacks an account must not look ready.
async fn a_server_without_the_account(cx: Cx) {
    crate::exercises!("http_fields", "/healthz|status");
    let account = "A { jetstream: enabled, users: [{user: a, password: a}] }";
    let accounts = format!("accounts {{ {SYS}\n{account}\nB {{ jetstream: enabled }} }}");
    let mut servers = cluster_with(&cx, 3, "max_file_store: 1GB", &accounts).await;
    let login = ConnectOptions::with_user_and_password("a".into(), "a".into());
    placed(&servers.js_as(0, login).await, "S", 3, json!({})).await;
    all_healthy(&servers).await;
    let mut before = account;
    for (now, text) in [
        ("OTHER {}", r#"JetStream can not lookup account "A": account missing"#),
        ("A { users: [{user: a, password: a}] }", "JetStream stream 'A > S' is not current: "),
    ] {
        servers.stop(2).await;
        servers.configure(2, std::mem::replace(&mut before, now), now);
        servers.start(2).await;
        servers.server(2).allow_errors("Unknown account");
        assert_eq!(only_fault(servers.server(2), text).await["account"], "A");
    }
    servers.stop(2).await;
    servers.configure(2, before, account);
    servers.start(2).await;
    all_healthy(&servers).await;
}

/// A file is in the place of the consumer's folder on one server.
async fn a_consumer_that_cannot_start(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    hand_lead(&js, "S", 0).await;
    js.consumer("S", "sound", json!({})).await;
    hand_lead(&js, "S.sound", 0).await;
    consumer_led_by_first(&js, "S", json!({})).await;
    all_healthy(&servers).await;
    servers.stop(2).await;
    let dir = servers.store(2).join("$G/streams/S/obs/C");
    std::fs::remove_dir_all(&dir).unwrap();
    std::fs::write(&dir, "").unwrap();
    servers.start(2).await;

    let server = servers.server(2);
    let text = "JetStream consumer '$G > S > C' is not current: consumer assignment error: ";
    let fault = only_fault(server, text).await;
    assert_eq!((&fault["type"], &fault["consumer"]), (&json!("CONSUMER"), &json!("C")));
    let status = async |name: &str| {
        server.get(&format!("/healthz?account=$G&stream=S&consumer={name}")).await.status
    };
    assert_eq!(status("C").await, 503);
    eventually(ELECTION, async || status("sound").await == 200).await;

    std::fs::remove_file(&dir).unwrap();
    let config = consumer("C", json!({"max_ack_pending": 7}));
    insist(&js, "CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": config})).await;
    all_healthy(&servers).await;
    assert_eq!(hand_lead(&js, "S.C", 2).await["config"]["max_ack_pending"], 7);
}

async fn a_replica_that_is_behind(cx: Cx) {
    let mut servers = Cluster::planned(&cx, 3, "", "server_tags: [pair]");
    servers.configure(0, "server_tags: [pair]", "");
    servers.start_all().await;
    servers.ready().await;
    lead_meta(&servers, 0).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    hand_lead(&js, "S", 0).await;
    all_healthy(&servers).await;
    servers.stop(2).await;
    js.publish_many("S", 20).await;

    // The server learns of the leader's snapshot, but its request for the messages reaches nobody.
    let muted = "name: C, permissions { export { deny: '$JSC.SYNC.>' } },";
    servers.configure(2, "name: C,", muted);
    restart_with_snapshots(&mut servers).await;
    only_fault(servers.server(2), "JetStream stream '$G > S' is not current: stream catching up")
        .await;
    servers.configure(2, muted, "name: C,");
    servers.stop(2).await;
    servers.start(2).await;
    replicas_hold(&servers, "S", [20, 1, 20]).await;
    all_healthy(&servers).await;

    // A replica that has lost its log and has no leader to ask has another fault.
    let js = servers.js(0).await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    placed(&js, "P", 2, json!({"storage": "memory", "placement": {"tags": ["pair"]}})).await;
    servers.stop(2).await;
    servers.stop(1).await;
    servers.start(1).await;
    only_fault(servers.server(1), "JetStream stream '$G > P' is not current: group node unhealthy")
        .await;
}

/// A stream does not run until its archive has arrived, which may take long.
async fn a_restore_is_no_fault(cx: Cx) {
    crate::exercises!("http_fields", "/healthz|status");
    let servers = cluster(&cx, 2).await;
    let js = servers.js(0).await;
    placed(&js, "probe", 2, json!({})).await;
    js.ask("STREAM.RESTORE.S", json!({"config": stream("S", 1, json!({})), "state": {}})).await;
    never(Duration::from_millis(500), async || {
        let found = [faults(servers.server(0)).await, faults(servers.server(1)).await].concat();
        found.iter().any(|fault| fault["stream"] == "S")
    })
    .await;
    all_healthy(&servers).await;
}
