//! JetStream on this server and one release of upstream, in containers. `interop/cases/jetstream.rs`
//! runs each story with each release.

use super::fleet::{Fleet, releases};
use super::nemesis::rotate_leaders;
use super::workload::{Keeps, caught_up, progress, under_load};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, name};
use crate::cases::server::jetstream_cluster::js::{Js, named, stream};
use crate::cases::server::jetstream_cluster::replicas::{hand_lead, stored_copy};
use crate::kit::eventually;
use futures_util::future::join_all;
use serde_json::json;

/// A follower of each build is killed, misses messages, and gets them from a leader of the other build.
pub(crate) async fn replicated_streams(cx: &Cx, version: &str) {
    let mut fleet = Fleet::of_containers(cx, &[version, version, ""]).await;
    under_load(&mut fleet, &[Keeps::Log, Keeps::Bucket, Keeps::Cache], async |fleet, loads| {
        for (leader, follower) in [(0, 2), (2, 0)] {
            let js = fleet.js(leader);
            join_all(loads.iter().map(|load| hand_lead(&js, &load.name, leader))).await;
            fleet.kill(follower).await;
            progress(loads).await;
            fleet.start(follower).await;
            caught_up(fleet, loads, follower).await;
        }
        // A kill may have hit the meta leader. Until the next one is known, upstream's followers refuse
        // each get at once, and the repeated gets of the check pile up at the stream's leader.
        fleet.js(0).await_answer("STREAM.NAMES", |_| true).await;
        for at in 0..fleet.size() {
            eventually(ELECTION, async || fleet.meta_leader_seen_by(at).await.is_string()).await;
        }
    })
    .await;
}

/// Each build leads streams whose consumers the other one leads, and each assigns a stream as meta leader.
pub(crate) async fn leaders_on_either_side(cx: &Cx, version: &str) {
    // The release leads first: with 2.12 as its last leader, a work queue would not empty (docs/migration.md).
    let mut fleet = Fleet::of_containers(cx, &[version, "", ""]).await;
    under_load(&mut fleet, &[Keeps::Log, Keeps::Queue], async |fleet, loads| {
        rotate_leaders(fleet, loads).await;
    })
    .await;
    for at in 0..2 {
        assign_as_meta_leader(&fleet, at).await;
    }
}

/// Has a server lead the cluster, create a stream on all servers, and delete it.
async fn assign_as_meta_leader(fleet: &Fleet, at: usize) {
    let (system, js) = (fleet.system_client(at).await, fleet.js(at));
    eventually(ELECTION, async || {
        let leader = fleet.meta_leader_seen_by(at).await;
        if leader.is_string() && leader != named(at) {
            let request = json!({"placement": {"preferred": name(at)}});
            system.poll("META.LEADER.STEPDOWN", request).await;
        }
        // A server names itself before it answers requests, but only a leader answers this one.
        leader == named(at) && js.poll("STREAM.NAMES", json!({})).await.is_some()
    })
    .await;
    let new = format!("BY_{at}");
    stream_with_a_message(&js, &new, 3).await;
    for member in 0..fleet.size() {
        eventually(ELECTION, async || fleet.replica(member, &new).await["state"]["messages"] == 1)
            .await;
    }
    js.ask(&format!("STREAM.DELETE.{new}"), json!({})).await;
    for member in 0..fleet.size() {
        eventually(ELECTION, async || fleet.replica(member, &new).await.is_null()).await;
    }
}

async fn stream_with_a_message(js: &Js, name: &str, replicas: u8) {
    let (create, config) = (format!("STREAM.CREATE.{name}"), stream(name, replicas, json!({})));
    eventually(ELECTION, async || js.poll(&create, config.clone()).await.is_some()).await;
    js.publish(name, "first").await;
}

/// Replaces the servers of a release one by one, on the same directories, and puts them back.
pub(crate) async fn rolling_replacement(cx: &Cx, version: &str) {
    let mut fleet = Fleet::of_containers(cx, &[version; 3]).await;
    // Peers would refill a replica that a successor failed to read. This stream has no other copy.
    stream_with_a_message(&fleet.js(0), "ALONE", 1).await;
    under_load(&mut fleet, &[Keeps::Log, Keeps::Queue], async |fleet, loads| {
        let mut payloads = vec!["first"];
        for target in releases(cx, &["", version]) {
            for at in 0..fleet.size() {
                fleet.stop(at).await;
                progress(loads).await;
                fleet.targets[at] = target.clone();
                fleet.start(at).await;
                caught_up(fleet, loads, at).await;
            }
            let js = fleet.js(0);
            js.holds("ALONE", payloads.len() as u64).await;
            for (seq, payload) in (1..).zip(&payloads) {
                assert_eq!(stored_copy(&js, "ALONE", seq).await.unwrap().payload, *payload);
            }
            js.publish("ALONE", "later").await;
            payloads.push("later");
        }
    })
    .await;
}
