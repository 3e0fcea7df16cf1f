//! Streams and consumers whose replicas are on this server and on upstream's releases.

use super::fleet::{Fleet, releases};
use super::nemesis::rotate_leaders;
use super::workload::{Keeps, caught_up, progress, under_load};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::ELECTION;
use crate::cases::server::jetstream_cluster::js::stream;
use crate::cases::server::jetstream_cluster::replica_batches::send_atomic;
use crate::cases::server::jetstream_cluster::replicas::{hand_lead, read_replica};
use crate::kit::eventually;
use serde_json::json;

crate::cases! {
    "",
    cluster three_with_each_leading => [],
    cluster five_with_each_leading => [],
    cluster one_among_four_of_upstream => [],
    cluster a_chosen_mix => [],
    cluster every_kind_of_entry => [],
    cluster replacing_2_12 => [],
    cluster replacing_2_14 => [],
    cluster replacing_2_15 => [],
}

const STREAMS: [Keeps; 3] = [Keeps::Log, Keeps::Queue, Keeps::Cache];

/// 2.12 must not be the last to lead. It expects a consumer's leader to remove acknowledged messages from a
/// work queue, which later releases leave to the stream's leader.
async fn with_each_leading(cx: &Cx, versions: &[&str]) {
    let mut fleet = Fleet::of_processes(cx, versions).await;
    under_load(&mut fleet, &STREAMS, async |fleet, loads| rotate_leaders(fleet, loads).await).await;
}

async fn three_with_each_leading(cx: Cx) {
    crate::exercises!("gap_areas", "8.4");
    with_each_leading(&cx, &["", "2.12.8", "2.14.6"]).await;
}

async fn five_with_each_leading(cx: Cx) {
    crate::exercises!("gap_areas", "2.7");
    with_each_leading(&cx, &["", "2.15.1", "", "2.12.8", "2.14.6"]).await;
}

async fn one_among_four_of_upstream(cx: Cx) {
    crate::exercises!("gap_areas", "2.7");
    with_each_leading(&cx, &["2.14.6", "2.14.6", "2.15.1", "2.15.1", ""]).await;
}

/// One more sample, unless `scripts/mixes` names the servers.
async fn a_chosen_mix(cx: Cx) {
    crate::exercises!("gap_areas", "8.4");
    let mix = std::env::var("CONFORMANCE_MIX").unwrap_or_else(|_| "2.12.8 ours ours".to_owned());
    let versions = mix.split_whitespace().map(|word| if word == "ours" { "" } else { word });
    with_each_leading(&cx, &Vec::from_iter(versions)).await;
}

/// Each release proposes each kind of entry, and all store the same.
async fn every_kind_of_entry(cx: Cx) {
    crate::exercises!("gap_areas", "2.7");
    let fleet = Fleet::of_processes(&cx, &["", "2.12.8", "2.15.1"]).await;
    let streams = [
        (
            "S",
            json!({"subjects": ["s.>"], "allow_atomic": true, "allow_rollup_hdrs": true, "allow_msg_ttl": true}),
            12,
        ),
        ("SUM", json!({"allow_msg_counter": true}), 3),
        ("WANTED", json!({"subjects": ["yes", "no"], "retention": "interest"}), 3),
        ("COPY", json!({"sources": [{"name": "SUM"}]}), 3),
    ];
    let js = fleet.js(0);
    for (name, config, _) in &streams {
        let (subject, config) = (format!("STREAM.CREATE.{name}"), stream(name, 3, config.clone()));
        eventually(ELECTION, async || js.poll(&subject, config.clone()).await.is_some()).await;
    }
    js.consumer("WANTED", "C", json!({"filter_subject": "yes"})).await;
    js.consumer_leader("WANTED", "C").await;
    for at in 0..3 {
        let (js, key) = (fleet.js(at), |name: &str| format!("s.{at}.{name}"));
        for (name, ..) in &streams {
            hand_lead(&js, name, at).await;
        }
        let deleted = js.publish(&key("deleted"), "").await;
        for last in [false, true] {
            send_atomic(&js, &key("batch"), ("a", 1 + u8::from(last), last), &[]).await;
            js.publish_with(&key("rolled"), &[("Nats-Rollup", "sub")], "").await;
            js.publish(&key("purged"), "").await;
        }
        js.publish_with(&key("expired"), &[("Nats-TTL", "1s")], "").await;
        js.ask("STREAM.MSG.DELETE.S", json!({"seq": deleted})).await;
        js.ask("STREAM.PURGE.S", json!({"filter": key("purged"), "keep": 1})).await;
        js.publish_with("SUM", &[("Nats-Incr", "2")], "").await;
        js.publish("yes", "").await;
        js.publish("no", "").await;
        js.holds("COPY", at as u64 + 1).await;
    }
    for (name, _, count) in streams {
        let mut replicas = Vec::new();
        for at in 0..3 {
            eventually(ELECTION, async || {
                fleet.replica(at, name).await["state"]["messages"] == count
            })
            .await;
            replicas.push(read_replica(&js, name, at).await);
            assert_eq!(replicas[at], replicas[0], "{name}");
        }
    }
}

/// Replaces the servers of a release one by one, on the same directories, and puts them back.
async fn replace_and_return(cx: &Cx, version: &str) {
    let mut fleet = Fleet::of_processes(cx, &[version; 3]).await;
    under_load(&mut fleet, &STREAMS, async |fleet, loads| {
        for target in releases(cx, &["", version]) {
            for at in 0..fleet.size() {
                fleet.stop(at).await;
                progress(loads).await;
                fleet.targets[at] = target.clone();
                fleet.start(at).await;
                caught_up(fleet, loads, at).await;
            }
        }
    })
    .await;
}

async fn replacing_2_12(cx: Cx) {
    crate::exercises!("gap_areas", "8.1");
    replace_and_return(&cx, "2.12.8").await;
}

async fn replacing_2_14(cx: Cx) {
    crate::exercises!("gap_areas", "8.1");
    replace_and_return(&cx, "2.14.6").await;
}

async fn replacing_2_15(cx: Cx) {
    crate::exercises!("gap_areas", "8.1");
    replace_and_return(&cx, "2.15.1").await;
}
