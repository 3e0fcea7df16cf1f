//! Uncommon requests and configurations under which replicas must lose nothing.

use super::cluster::{Cluster, cluster};
use super::js::next;
use crate::Cx;
use serde_json::json;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_4_test.go",
    cluster a_replayed_purge_spares_later_messages => [],
    cluster acks_with_flow_control_need_a_quorum => [],
    better no_message_goes_by_mistake => "replicas-keep",
}

async fn crash(servers: &mut Cluster) {
    (0..3).for_each(|at| servers.kill(at));
    servers.start_all().await;
}

async fn a_replayed_purge_spares_later_messages(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.STREAM.PURGE.*");
    let mut servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    js.stream("S", 3, json!({})).await;
    js.ask("STREAM.PURGE.S", json!({"keep": 1})).await;
    js.publish_many("S", 5).await;
    servers.same("S", 3).await;
    crash(&mut servers).await;
    let js = servers.js(0).await;
    js.publish_at_last("S", "after the replay").await;
    assert_eq!(js.info("S").await["state"]["first_seq"], 1);
}

async fn acks_with_flow_control_need_a_quorum(cx: Cx) {
    crate::exercises!("gap_areas", "3.5");
    let mut servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    js.stream("S", 3, json!({})).await;
    js.publish("S", "").await;
    let config = json!({"deliver_subject": "out", "flow_control": true, "idle_heartbeat": 60_000_000_000_u64});
    js.consumer("S", "C", config).await;
    let leader = js.consumer_leader("S", "C").await;
    let js = servers.js(leader).await;
    let reply = next(&mut js.subscribe("out").await).await.reply.expect("an ack subject");
    servers.others(leader).into_iter().for_each(|at| servers.kill(at));
    let ack = js.client.request(reply, "+ACK".into());
    assert!(!matches!(tokio::time::timeout(Duration::from_millis(500), ack).await, Ok(Ok(_))));
}

async fn no_message_goes_by_mistake(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    js.stream("EARLY", 3, json!({})).await;
    assert!(js.try_ask("STREAM.MSG.DELETE.EARLY", json!({"seq": 2})).await["error"].is_object());
    js.publish_many("EARLY", 5).await;
    js.stream("ALL", 3, json!({"retention": "interest"})).await;
    js.consumer("ALL", "C", json!({"ack_policy": "all"})).await;
    js.publish_many("ALL", 5).await;
    js.fetch("ALL", "C", 5).await;
    js.ask("STREAM.MSG.DELETE.ALL", json!({"seq": 4})).await;
    let transform = json!({"src": "r.*", "dest": "r.{{random(50)}}"});
    let config =
        json!({"subjects": ["r.*"], "subject_transform": transform, "max_msgs_per_subject": 1});
    js.stream("RANDOM", 3, config).await;
    js.publish_many("r.x", 100).await;
    if cx.on_upstream() {
        js.holds("ALL", 1).await;
        return;
    }
    servers.same("RANDOM", 3).await;
    crash(&mut servers).await;
    let js = servers.js(0).await;
    for stream in ["EARLY", "ALL"] {
        js.publish_at_last(stream, "after the replay").await;
        js.ask(&format!("STREAM.MSG.GET.{stream}"), json!({"seq": 2})).await;
    }
}
