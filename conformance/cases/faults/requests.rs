//! Requests that meet other requests, or the limits of the servers.

use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{cluster, cluster_with, name};
use crate::cases::server::jetstream_cluster::js::{consumer, next, stream};
use async_nats::StatusCode;
use futures_util::future::join_all;
use rustix::process::Signal;
use serde_json::{Value, json};

crate::cases! {
    "",
    better information_is_given_during_a_creation => "info-during-create",
    better the_first_pull_waits_for_its_consumer => "first-pull",
    cluster only_replicated_groups_count_as_ha_assets => [],
    cluster only_the_first_request_creates_a_stream => [],
}

async fn information_is_given_during_a_creation(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(cluster.leader().await).await;
    js.stream("S", 3, json!({})).await;
    let mut silent = 0;
    for name in (0..10).map(|n| format!("C{n}")) {
        // The meta leader's own client asks until the consumer is there, through all of its creation.
        let asking = async {
            let subject = format!("CONSUMER.INFO.S.{name}");
            loop {
                let answers = join_all((0..3).map(|_| js.soon(&subject, Value::Null))).await;
                match answers.into_iter().collect::<Option<Vec<_>>>() {
                    Some(answers) if answers[0]["error"]["err_code"] == 10014 => {}
                    answers => return answers.is_none(),
                }
            }
        };
        let (_, is_silent) = tokio::join!(js.consumer("S", &name, json!({})), asking);
        silent += u32::from(is_silent);
    }
    // A request may still overtake the assignment on its way to the consumer's first leader.
    assert!(silent <= 3 || cx.on_upstream(), "{silent} of 10 creations left a request unanswered");
}

/// The consumer's server is paused, so that the case can supply the late subscription itself.
async fn the_first_pull_waits_for_its_consumer(cx: Cx) {
    let mut cluster = cluster_with(&cx, 3, "", "server_tags: ['{name}']").await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let js = cluster.js(leader).await;
    js.stream("S", 1, json!({"placement": {"tags": [name(follower)]}})).await;
    cluster.server(follower).signal(Signal::STOP);
    let (inbox, pulls) = (js.client.new_inbox(), "$JS.API.CONSUMER.MSG.NEXT.S.C");
    let mut answers = js.subscribe(&inbox).await;
    let request = json!({"stream_name": "S", "config": consumer("C", json!({}))}).to_string();
    let subject = "$JS.API.CONSUMER.CREATE.S.C";
    js.client.publish_with_reply(subject, js.client.new_inbox(), request.into()).await.unwrap();
    js.await_answer("CONSUMER.NAMES.S", |names| names["total"] == 1).await;
    js.client.publish_with_reply(pulls, inbox, "1".into()).await.unwrap();
    let mut late = js.subscribe(pulls).await;
    match cx.on_upstream() {
        true => assert_eq!(next(&mut answers).await.status, Some(StatusCode::NO_RESPONDERS)),
        false => assert_eq!(next(&mut late).await.payload, "1"),
    }
    cluster.kill(follower);
}

async fn only_replicated_groups_count_as_ha_assets(cx: Cx) {
    crate::exercises!("gap_areas", "2.8");
    let cluster = cluster_with(&cx, 3, "limits: { max_ha_assets: 2 }", "").await;
    let js = cluster.js(0).await;
    let scale = async |name: &str| {
        let subject = format!("STREAM.UPDATE.{name}");
        js.try_ask(&subject, stream(name, 3, json!({}))).await["error"]["err_code"].take()
    };
    js.stream("FIRST", 3, json!({})).await;
    js.stream("READ", 1, json!({})).await;
    js.consumer("READ", "C", json!({})).await;
    assert_eq!(scale("READ").await, 10023, "its consumer would be the third group");
    js.stream("SECOND", 3, json!({})).await;

    js.stream("SINGLE", 1, json!({})).await;
    assert_eq!(scale("SINGLE").await, 10023);
    js.consumer("FIRST", "C", json!({"num_replicas": 1})).await;
    let scaled =
        json!({"stream_name": "FIRST", "config": consumer("C", json!({"num_replicas": 3}))});
    assert_eq!(js.try_ask("CONSUMER.CREATE.FIRST.C", scaled).await["error"]["err_code"], 10023);
}

async fn only_the_first_request_creates_a_stream(cx: Cx) {
    crate::exercises!("gap_areas", "2.12");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    for (name, replicas) in [("R1", 1), ("R3", 3)] {
        for did_create in [json!(true), Value::Null] {
            assert_eq!(js.stream(name, replicas, json!({})).await["did_create"], did_create);
        }
    }
}
