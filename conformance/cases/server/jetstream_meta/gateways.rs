//! Clients and streams that use a stream of another cluster.

use super::assets::{ask_at, in_site, tags};
use super::sites::{launch, supercluster};
use crate::Cx;
use crate::cases::jwt::now;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, name};
use crate::cases::server::jetstream_cluster::js::{
    Js, SECOND, leader_of, next, next_json, sequences, take, with,
};
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_super_cluster_test.go",
    cluster consumers => ["TestJetStreamSuperClusterBasics": "a stream is in its client's cluster unless it names another, and delivers what it stored", "TestJetStreamSuperClusterCrossClusterConsumerInterest": "pull and push consumers deliver to the other cluster", "TestJetStreamSuperClusterPushConsumerInterest": "a push consumer resumes for a subscriber or queue group in the other cluster", "TestJetStreamSuperClusterPullConsumerAndHeaders": "a sourced message has its one header on each server of the other cluster", "TestJetStreamSuperClusterConsumerPauseAdvisories": "one advisory for each pause and each end of one"],
    cluster sources => ["TestJetStreamSuperClusterSourceAndMirrorConsumersLeaderChange", "TestJetStreamSuperClusterEphemeralCleanup", "TestJetStreamSuperClusterStateOnRestartPreventsConsumerRecovery"],
    cluster a_cluster_is_down => ["TestJetStreamSuperClusterRemovedPeersAndStreamsListAndDelete", "TestJetStreamSuperClusterStatszActiveServers"],
}

async fn consumers(cx: Cx) {
    let servers = supercluster(&cx, &[(2, ""), (3, "")]).await;
    let (far, near) = (servers.js(1).await, servers.js(2).await);
    assert_eq!(near.stream("S", 3, json!({})).await["cluster"]["name"], "B");
    far.publish_many("S", 10).await;
    far.consumer("S", "pull", json!({})).await;
    far.fetch("S", "pull", 10).await;
    // No pull is lost although each has a new inbox, which the other cluster may not know yet.
    far.consumer("S", "single", json!({})).await;
    far.fetch("S", "single", 1).await;
    for seq in 2..=10 {
        assert_eq!(sequences(&far.pull("S", "single", json!({"batch": 1})).await), [seq]);
    }
    let mut pushed = far.subscribe("pushed").await;
    far.consumer("S", "push", json!({"deliver_subject": "pushed"})).await;
    take(&mut pushed, 10).await;
    far.publish("S", "more").await;
    assert_eq!(next(&mut pushed).await.payload, "more");
    let info = far.consumer_info("S", "push").await;
    assert!(info["delivered"]["consumer_seq"] == 11 && info["num_ack_pending"] == 11, "{info}");

    for (to, group) in [("plain", ""), ("shared", "q")] {
        near.consumer(
            "S",
            to,
            json!({"deliver_subject": to, "deliver_group": group, "deliver_policy": "new"}),
        )
        .await;
        for js in [&near, &far] {
            let seq = js.publish("S", "waits").await;
            let mut sub = match group {
                "" => js.subscribe(to).await,
                _ => js.client.queue_subscribe(to, group.into()).await.unwrap(),
            };
            assert_eq!(sequences(&take(&mut sub, 1).await), [seq]);
            sub.unsubscribe().await.unwrap();
            js.await_answer(&format!("CONSUMER.INFO.S.{to}"), |info| info["push_bound"].is_null())
                .await;
        }
    }

    let copy =
        near.stream("copy", 1, with(in_site("A"), json!({"sources": [{"name": "S"}]}))).await;
    assert_eq!(copy["cluster"]["name"], "A");
    near.consumer("copy", "c", json!({})).await;
    for at in 2..5 {
        let message = servers.js(at).await.fetch("copy", "c", 1).await.remove(0);
        assert_eq!(message.headers.unwrap().iter().count(), 1);
    }
    pauses(&far).await;
}

async fn pauses(js: &Js) {
    crate::exercises!("gap_areas", "7.5");
    let mut advisories = js.subscribe("$JS.EVENT.ADVISORY.CONSUMER.PAUSE.S.paused").await;
    for (creates, seconds) in [(true, 3), (false, 3), (false, 3600)] {
        let until =
            json!(nats_server::model::Time::from_unix_ns((now() + seconds) * SECOND as i64));
        let request = json!({"pause_until": until});
        match creates {
            true => assert_eq!(js.consumer("S", "paused", request).await["paused"], true),
            false => {
                assert_eq!(js.ask("CONSUMER.PAUSE.S.paused", request).await["pause_until"], until)
            }
        }
        for paused in [true, false].into_iter().filter(|paused| *paused || seconds < 3600) {
            let advisory = next_json(&mut advisories).await;
            assert!(advisory["paused"] == paused && advisory["pause_until"] == until, "{advisory}");
        }
    }
}

async fn sources(cx: Cx) {
    let mut servers = supercluster(&cx, &[(2, ""), (3, "")]).await;
    let js = servers.js(0).await;
    js.stream("O", 1, tags(&[&name(0)])).await;
    js.publish("O", "first").await;
    let source = || json!({"sources": [{"name": "O"}]});
    let others: Vec<String> = (1..10).map(|n| format!("O{n}")).collect();
    let mut origins = vec![json!({"name": "O"})];
    for other in &others {
        js.stream(other, 1, tags(&[&name(1)])).await;
        origins.push(json!({"name": other}));
    }
    js.stream("S", 3, with(in_site("B"), json!({"sources": origins}))).await;
    js.stream("M", 2, with(in_site("B"), json!({"mirror": {"name": "O"}}))).await;
    for (stream, site) in [("near", "A"), ("far", "B")] {
        js.stream(stream, 1, with(in_site(site), source())).await;
        js.holds(stream, 1).await;
        js.ask(&format!("STREAM.DELETE.{stream}"), Value::Null).await;
    }
    for stream in ["S", "M", "S", "M"] {
        js.holds(stream, 1).await;
        let leader = js.stream_leader(stream).await;
        js.ask(&format!("STREAM.LEADER.STEPDOWN.{stream}"), Value::Null).await;
        js.stream_leader_without(stream, leader).await;
    }
    js.publish("O", "second").await;
    tokio::join!(js.holds("S", 2), js.holds("M", 2));
    // Only the consumers of the two present leaders stay.
    eventually(ELECTION, async || {
        let jsz = servers.server(0).json("/jsz?acc=$G&consumers=true&direct-consumers=true").await;
        jsz["account_details"][0]["stream_detail"][0]["direct_consumer_detail"]
            .as_array()
            .map(Vec::len)
            == Some(2)
    })
    .await;
    // Each of the other origins still feeds the stream, through one consumer.
    for other in &others {
        js.publish(other, "").await;
    }
    js.holds("S", 11).await;
    eventually(ELECTION, async || {
        let jsz = servers.server(1).json("/jsz?acc=$G&consumers=true&direct-consumers=true").await;
        let streams = jsz["account_details"][0]["stream_detail"].as_array().into_iter().flatten();
        let counts = streams.map(|one| one["direct_consumer_detail"].as_array().map(Vec::len));
        counts.filter(|count| *count == Some(1)).count() == others.len()
    })
    .await;

    // The filter matches nothing but what the deleted origin has brought.
    let leader = leader_of(&js.consumer("S", "c", json!({"filter_subject": "O"})).await);
    js.fetch("S", "c", 1).await;
    js.ask("STREAM.DELETE.O", Value::Null).await;
    servers.stop(leader).await;
    launch(&mut servers, leader..leader + 1).await;
    servers.healthy(leader).await;
    assert_eq!(servers.copy(leader, "S").await["consumer_detail"][0]["name"], "c");
}

async fn a_cluster_is_down(cx: Cx) {
    let mut servers = supercluster(&cx, &[(3, ""), (2, "")]).await;
    let (js, sys) = (servers.js(0).await, servers.sys(0).await);
    let active = async |count: u64| {
        eventually(ELECTION, async || ask_at(&sys, "$SYS.REQ.SERVER.PING", json!({"server_name": name(0)})).await["statsz"]["active_servers"] == count).await;
    };
    js.stream("gone", 2, in_site("B")).await;
    js.consumer("gone", "c", json!({})).await;
    js.stream("here", 3, in_site("A")).await;
    active(5).await;
    for at in [4, 3] {
        servers.stop(at).await;
        active(at as u64).await;
    }
    for (subject, missing) in [("STREAM.LIST", "gone"), ("CONSUMER.LIST.gone", "c")] {
        let list = js
            .soon(subject, Value::Null)
            .await
            .expect("a list that does not wait for stopped servers");
        assert_eq!(list["missing"], json!([missing]));
    }
    let code = async |subject| js.try_ask(subject, Value::Null).await["error"]["err_code"].take();
    assert_eq!(code("STREAM.INFO.gone").await, 10118);
    assert_eq!(code("CONSUMER.INFO.gone.c").await, 10119);
    js.ask("CONSUMER.DELETE.gone.c", Value::Null).await;
    let deletion_gets = async |wanted: u64| {
        let answer = async || js.soon("STREAM.DELETE.gone", Value::Null).await.unwrap_or_default();
        eventually(ELECTION, async || answer().await["error"]["err_code"] == wanted).await;
    };
    if cx.on_upstream() {
        js.ask("STREAM.DELETE.gone", Value::Null).await;
        assert_eq!(code("STREAM.INFO.gone").await, 10059);
    } else {
        // The deviation `deletion-waits`.
        deletion_gets(10194).await;
    }
    launch(&mut servers, 3..5).await;
    active(5).await;
    deletion_gets(10059).await;
}
