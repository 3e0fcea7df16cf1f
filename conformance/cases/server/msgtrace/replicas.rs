//! Traced messages for a replicated stream, from each kind of server in a super-cluster.

use super::{DEST, ONLY, SOON, client, events, listen, publish, trace};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, SYS, cluster_with, name};
use crate::cases::server::jetstream_cluster::js::stream;
use crate::cases::superclusters::{connected, gateway, port};
use crate::cases::traffic::barrier;
use crate::kit::{Raw, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/msgtrace_test.go",
    cluster the_leader_reports => ["TestMsgTraceJetStreamWithSuperCluster"],
}

/// Publishes, and reads the trace of each server on the way. Returns the stream's only event, which
/// must come from its leader.
async fn verdict(tracer: &mut Raw, leader: usize, headers: &[(&str, &str)]) -> Value {
    tracer.send(publish("S", headers, "hello")).await;
    let mut traces = Vec::new();
    let hops = |trace: &Value| events(trace, "eg").len();
    let begins = |trace: &Value| events(trace, "in")[0]["name"] == "Tracer";
    let ends = |trace: &Value| !events(trace, "js").is_empty();
    // The ends of the way may report before a server between them.
    let is_whole = |traces: &[Value]| {
        let reported = |server: &Value| traces.iter().any(|t| t["server"]["name"] == *server);
        let mut exits = traces.iter().flat_map(|trace| events(trace, "eg"));
        traces.iter().any(begins) && exits.all(|exit| reported(&exit["name"]))
    };
    while !is_whole(&traces) {
        traces.push(trace(tracer).await);
    }
    for trace in &traces {
        assert_eq!(ends(trace), trace["server"]["name"] == name(leader), "{trace}");
        assert_eq!(hops(trace), usize::from(!ends(trace)), "{trace}");
    }
    traces.iter().flat_map(|trace| events(trace, "js")).next().expect("the stream's event")
}

async fn the_leader_reports(cx: Cx) {
    let system = format!("system_account: '$SYS'\naccounts {{ {SYS} }}\n");
    let all = cluster_with(&cx, 3, "max_file_store: 1GB", &(gateway("C", &[], "") + &system)).await;
    let far = cx.server(&(gateway("D", &[("C", port(all.server(0)).await)], "") + &system)).await;
    connected(&far, 1, 3).await;
    for at in 0..3 {
        all.server(at).allow_lost_peers();
    }
    let js = all.js(0).await;
    let config = stream("S", 3, json!({}));
    eventually(ELECTION, async || js.poll("STREAM.CREATE.S", config.clone()).await.is_some()).await;
    let leader = js.stream_leader("S").await;
    for (stored, server) in (1_u64..).zip([all.server(leader), all.server((leader + 1) % 3), &far])
    {
        let mut tracer = client(server, "Tracer", json!({})).await;
        listen(&mut tracer, &["my.trace"]).await;
        for other in 0..3 {
            let mut other = client(all.server(other), "", json!({})).await;
            barrier(&mut other, &mut tracer).await;
            barrier(&mut tracer, &mut other).await;
        }
        let id = ("Nats-Msg-Id", &*stored.to_string());
        for headers in [&[DEST, ONLY, id][..], &[DEST, id]] {
            let told = verdict(&mut tracer, leader, headers).await;
            assert_eq!(told, json!({"stream": "S", "subject": "S"}));
        }
        js.holds("S", stored).await;
        for (header, problem) in [
            (id, "duplicate"),
            (("Nats-Expected-Stream", "T"), "expected stream does not match"),
            (("Nats-Expected-Last-Sequence", "9"), "last sequence mismatch"),
            (("Nats-Expected-Last-Subject-Sequence", "9"), "last sequence by subject mismatch"),
            (("Nats-Expected-Last-Msg-Id", "x"), "last msgid mismatch"),
            (("Nats-Rollup", "sub"), "rollup not permitted"),
        ] {
            let told = verdict(&mut tracer, leader, &[DEST, ONLY, header]).await;
            assert!(told["error"].to_string().contains(problem), "{problem}: {told}");
        }
        tracer.expect_nothing(SOON).await;
    }
    assert_eq!(all.same("S", 3).await["last_seq"], 3);
    // A stored message causes no trace on its way to a consumer.
    js.consumer("S", "C", json!({})).await;
    for message in js.fetch("S", "C", 3).await {
        assert_eq!(message.headers.unwrap().get(DEST.0).unwrap().as_str(), "trace disabled");
    }
}
