//! What a meta leader does when a server reports that it cannot run a new stream or consumer.

use super::assets::{placed, settled, tags};
use super::sites::{lead_meta, supercluster};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::ELECTION;
use crate::cases::server::jetstream_cluster::filtered::filtered;
use crate::cases::server::jetstream_cluster::js::{Js, consumer, next_json, stream};
use crate::cases::server::jetstream_cluster::meddling::send;
use crate::cases::server::jetstream_cluster::raft_traffic::{LogTap, META};
use crate::cases::server::jetstream_cluster::replicas::raft_group;
use crate::kit::{PATIENCE, eventually, never};
use futures_util::{FutureExt, StreamExt};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster of_a_stream => ["TestJetStreamClusterProcessStreamAssignmentResults"],
    cluster of_a_consumer => ["TestJetStreamClusterProcessConsumerAssignmentResults"],
    cluster of_a_stream_without_room => ["TestJetStreamClusterProcessStreamAssignmentResultsRetry"],
}

/// Reports that `S` or `S.C` has failed, after two reports that must have no effect.
async fn report(sys: &Js, kind: &str, error: &Value) {
    let failure = |account: &str, error: &Value| {
        let answer = json!({
            "type": format!("io.nats.jetstream.api.v1.{kind}_create_response"), "error": error,
        });
        let report = match kind {
            "stream" => json!({"account": account, "stream": "S", "create_response": answer}),
            _ => json!({"account": account, "stream": "S", "consumer": "C", "response": answer}),
        };
        report.to_string()
    };
    let other = json!({"code": 500, "err_code": 10049, "description": "of another account"});
    for payload in ["{\"account".to_owned(), failure("nobody", &other), failure("$G", error)] {
        let subject = format!("$SYS.JSC.{}.ASSIGNMENT.RESULT", kind.to_uppercase());
        sys.client.publish(subject, payload.into()).await.unwrap();
    }
}

async fn of_a_stream(cx: Cx) {
    let servers = filtered(&cx, 3, "").await;
    lead_meta(&servers, 0).await;
    let (js, sys) = (servers.js(0).await, servers.sys(0).await);
    placed(&js, "other", 1, tags(&["S-2"])).await;
    // The stream's server does not answer by itself.
    let _unaware = servers.block_meta(2);
    let mut answers = send(&js, "$JS.API.STREAM.CREATE.S", &stream("S", 1, tags(&["S-2"]))).await;
    js.await_answer("STREAM.NAMES", |names| names["total"] == 2).await;
    let error = json!({"code": 500, "err_code": 10053, "description": "beyond a limit"});
    report(&sys, "stream", &error).await;
    assert_eq!(next_json(&mut answers).await["error"], error);
    js.await_answer("STREAM.NAMES", |names| names["streams"] == json!(["other"])).await;
}

async fn of_a_consumer(cx: Cx) {
    let servers = filtered(&cx, 3, "").await;
    lead_meta(&servers, 0).await;
    let (js, sys) = (servers.js(0).await, servers.sys(0).await);
    placed(&js, "S", 1, tags(&["S-2"])).await;
    // The consumer's server does not answer by itself.
    let _unaware = servers.block_meta(2);
    let request = json!({"stream_name": "S", "config": consumer("C", json!({}))});
    let mut answers = send(&js, "$JS.API.CONSUMER.CREATE.S.C", &request).await;
    js.await_answer("CONSUMER.NAMES.S", |names| names["total"] == 1).await;
    let error = json!({"code": 500, "err_code": 10104, "description": "no store"});
    report(&sys, "consumer", &error).await;
    assert_eq!(next_json(&mut answers).await["error"], error);
}

/// With other clusters to choose from, upstream's meta leader places the stream once more. Here it keeps
/// what it has acknowledged (docs/deviations.md, failed-creation).
async fn of_a_stream_without_room(cx: Cx) {
    let servers = supercluster(&cx, &[(3, ""); 2]).await;
    let (js, sys) = (servers.js(0).await, servers.sys(0).await);
    let mut log = LogTap::on(&sys, META).await;
    let mut answers = send(&js, "$JS.API.STREAM.CREATE.S", &stream("S", 3, json!({}))).await;
    let first = raft_group(&next_json(&mut answers).await);
    let error = json!({"code": 503, "err_code": 10023, "description": "insufficient resources"});
    if !cx.on_upstream() {
        assert_eq!(js.publish("S", "acknowledged").await, 1);
        report(&sys, "stream", &error).await;
        let is_placed_again = async || log.assignment("S").await["group"]["name"] != first;
        never(Duration::from_secs(2), is_placed_again).await;
        assert_eq!(js.publish("S", "next").await, 2);
        return;
    }
    report(&sys, "stream", &error).await;
    eventually(PATIENCE, async || log.assignment("S").await["group"]["name"] != first).await;
    eventually(ELECTION, async || raft_group(&settled(&js, "S", 3, |_| true).await) != first).await;
    while let Some(Some(answer)) = answers.next().now_or_never() {
        let answer: Value = serde_json::from_slice(&answer.payload).unwrap();
        assert!(answer["error"].is_null(), "{answer}");
    }
}
