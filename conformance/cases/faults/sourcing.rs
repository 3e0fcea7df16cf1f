//! Mirrors and sources whose streams scale, move or change their leaders.

use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, cluster, cluster_with, name};
use crate::cases::server::jetstream_cluster::js::{
    Js, SECOND, followers_of, is_current, next, next_json, sequences, stream, take,
};
use crate::cases::server::jetstream_cluster::replicas::{
    extent, hand_lead, replicas_hold, restart_with_snapshots, stream_led_by_first,
};
use crate::kit::{PATIENCE, eventually};
use async_nats::{Message, Subscriber};
use futures_util::{FutureExt, StreamExt};
use serde_json::{Value, json};

crate::cases! {
    "",
    cluster a_source_that_asks_again_gets_the_jobs_it_missed => [],
    cluster scaling_up_loses_no_sourced_message => [],
    better a_snapshot_has_the_positions_in_the_sources => "replica-source-position",
    cluster copies_go_on_when_the_origin_steps_down => [],
    better a_source_is_sent_after_its_moved_origin => "origin-moves",
}

/// Requests a consumer of `S` as a stream with that source does. Returns the response, and the
/// subscription to the deliveries.
async fn ask_as_source(js: &Js) -> (Message, Subscriber) {
    let inbox = js.client.new_inbox();
    let deliveries = js.subscribe(&inbox).await;
    let request = json!({"stream_name": "S", "config": {
        "name": "SOURCE", "deliver_subject": inbox, "direct": true, "sourcing": true,
        "ack_policy": "none", "max_deliver": 1, "flow_control": true, "idle_heartbeat": SECOND,
        "inactive_threshold": 10 * SECOND,
    }});
    let mut response = None;
    // The request is refused while a server still knows of the previous subscription.
    eventually(PATIENCE, async || {
        let asked = js.client.request("$JS.API.CONSUMER.CREATE.S", request.to_string().into());
        let is_granted =
            serde_json::from_slice::<Value>(&response.insert(asked.await.unwrap()).payload);
        is_granted.unwrap()["error"].is_null()
    })
    .await;
    (response.unwrap(), deliveries)
}

async fn a_source_that_asks_again_gets_the_jobs_it_missed(cx: Cx) {
    crate::exercises!("gap_areas", "4.9");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("S", 3, json!({"retention": "workqueue"})).await;
    js.publish_many("S", 3).await;
    // The consumer counts what its own server has, which may be a follower.
    replicas_hold(&cluster, "S", [3, 1, 3]).await;
    for _ in 0..2 {
        let (response, deliveries) = ask_as_source(&js).await;
        let info: Value = serde_json::from_slice(&response.payload).unwrap();
        assert_eq!(
            (&info["delivered"]["consumer_seq"], &info["num_pending"]),
            (&json!(0), &json!(3))
        );
        assert!(response.headers.is_some_and(|all| all.get("Nats-Stream-Identity").is_some()));
        let jobs = deliveries.filter(|message| std::future::ready(message.status.is_none()));
        let jobs: Vec<_> = jobs.take(3).collect().await;
        assert_eq!(sequences(&jobs), [1, 2, 3]);
    }
}

async fn scaling_up_loses_no_sourced_message(cx: Cx) {
    crate::exercises!("gap_areas", "4.9");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("S", 1, json!({})).await;
    let copies =
        [("M", json!({"mirror": {"name": "S"}})), ("A", json!({"sources": [{"name": "S"}]}))];
    let mut last = js.publish("S", "").await;
    for (name, config) in &copies {
        js.stream(name, 1, config.clone()).await;
        js.holds(name, last).await;
        let scaling = async {
            js.ask(&format!("STREAM.UPDATE.{name}"), stream(name, 3, config.clone())).await;
            let is_scaled = |info: &Value| is_current(info) && followers_of(info).len() == 2;
            js.await_answer(&format!("STREAM.INFO.{name}"), is_scaled).await
        };
        let publishing = async {
            loop {
                js.publish("S", "").await;
            }
        };
        let info = tokio::select! { info = scaling => info, () = publishing => unreachable!() };
        last = js.publish("S", "").await;
        // Upstream's copy stops until its leader changes.
        hand_lead(&js, name, followers_of(&info)[0]).await;
        js.holds(name, last).await;
    }
}

/// The messages that told the position are removed while server 2 is down. It only gets a snapshot.
async fn a_snapshot_has_the_positions_in_the_sources(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    let copies = [("EMPTY", [0, 6, 5]), ("SPARSE", [3, 1, 5])];
    for (name, _) in copies {
        stream_led_by_first(&js, name, json!({"sources": [{"name": "S"}]})).await;
    }
    cluster.stop(2).await;
    js.publish_many("S", 5).await;
    for (name, _) in copies {
        js.holds(name, 5).await;
    }
    js.ask("STREAM.PURGE.EMPTY", Value::Null).await;
    for seq in [3, 5] {
        js.ask("STREAM.MSG.DELETE.SPARSE", json!({"seq": seq})).await;
    }
    for (name, wanted) in copies {
        replicas_hold(&cluster, name, wanted).await;
    }
    restart_with_snapshots(&mut cluster).await;
    let js = cluster.js(2).await;
    for (name, wanted) in copies {
        eventually(ELECTION, async || extent(&cluster.copy(2, name).await["state"]) == wanted)
            .await;
        hand_lead(&js, name, 0).await;
        js.await_answer(&format!("STREAM.INFO.{name}"), |info| {
            info["sources"][0]["active"].as_i64() >= Some(0)
        })
        .await;
        let mut requests = js.subscribe("$JS.API.CONSUMER.CREATE.>").await;
        hand_lead(&js, name, 2).await;
        let start = loop {
            let config = next_json(&mut requests).await["config"].take();
            if config["metadata"]["_nats.src.stream"] == name {
                break config["opt_start_seq"].as_u64();
            }
        };
        assert_eq!(start == Some(6), !cx.on_upstream(), "{name}: {start:?}");
    }
}

async fn copies_go_on_when_the_origin_steps_down(cx: Cx) {
    crate::exercises!("gap_areas", "4.9");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    stream_led_by_first(&js, "S", json!({})).await;
    js.stream("M", 1, json!({"mirror": {"name": "S"}})).await;
    js.stream("A", 1, json!({"sources": [{"name": "S"}]})).await;
    let copied = async || {
        let last = js.publish_at_last("S", "").await;
        js.holds("M", last).await;
        js.holds("A", last).await;
    };
    copied().await;
    let mut requests = js.subscribe("$JS.API.CONSUMER.CREATE.>").await;
    for leader in [1, 2] {
        hand_lead(&js, "S", leader).await;
        copied().await;
    }
    assert!(requests.next().now_or_never().is_none(), "they kept their consumers");
}

/// A heartbeat that counts a delivery which never came makes a source ask for a new consumer.
async fn a_source_is_sent_after_its_moved_origin(cx: Cx) {
    let cluster = cluster_with(&cx, 3, "", "server_tags: ['{name}']").await;
    let js = cluster.js(0).await;
    let on = |at| json!({"placement": {"tags": [name(at)]}});
    js.stream("S", 1, on(0)).await;
    js.publish("S", "").await;
    let (_, mut deliveries) = ask_as_source(&js).await;
    take(&mut deliveries, 1).await;
    js.ask("STREAM.UPDATE.S", stream("S", 1, on(1))).await;
    eventually(ELECTION, async || cluster.holders("S").await == [1]).await;
    let shows_gap = |heartbeat: Message| {
        let headers = heartbeat.headers.unwrap_or_default();
        headers.get("Nats-Last-Consumer").is_some_and(|last| last.as_str() != "1")
    };
    if cx.on_upstream() {
        js.client.flush().await.unwrap();
        return assert!(!std::iter::from_fn(|| deliveries.next().now_or_never()?).any(shows_gap));
    }
    while !shows_gap(next(&mut deliveries).await) {}
}
