//! Who leads the cluster, a stream or a consumer; what is left without a leader.

use super::cluster::{Cluster, ELECTION, cluster};
use super::js::{Js, SECOND, consumer, followers_of, named, next, next_json, stream};
use crate::Cx;
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster the_cluster_elects => ["TestJetStreamClusterLeader": "another server leads when the leader is gone, and none when two of three are", "TestJetStreamClusterPeerOffline": "the leader lists a stopped server as offline, and later as current", "TestJetStreamClusterExpand": "a third server joins a cluster of two", "TestJetStreamClusterConfig": "a cluster needs names"],
    cluster the_cluster_leader_steps_down => ["TestJetStreamClusterLeaderStepdown": "another server leads after the request", "TestJetStreamClusterMetaStepdownFromNonSysAccount": "the request of an ordinary account gets no answer", "server/jetstream_cluster_4_test.go::TestJetStreamClusterMetaStepdownPreferred": "the server that is asked for leads; one that is not known, or leads, is refused", "server/jetstream_cluster_2_test.go::TestJetStreamClusterAccountInfoForSystemAccount": "the system account has no JetStream"],
    cluster stream_and_consumer_leaders_step_down => ["TestJetStreamClusterStreamLeaderStepDown", "server/jetstream_cluster_2_test.go::TestJetStreamClusterPullConsumerLeaderChange"],
    cluster without_a_majority => ["TestJetStreamClusterNoQuorumStepdown"],
}

async fn the_cluster_elects(cx: Cx) {
    for (text, why) in [
        ("cluster { listen: '127.0.0.1:-1' }", "requires `server_name`"),
        ("server_name: TEST\ncluster { listen: '127.0.0.1:-1' }", "requires `cluster.name`"),
    ] {
        let text =
            format!("listen: '127.0.0.1:-1'\njetstream {{ store_dir: '{{dir}}/js' }}\n{text}\n");
        let exit = cx.launch().config(&text).run().await;
        assert_ne!(exit.code, Some(0));
        assert!(exit.stderr.contains(why), "{exit:?}");
    }
    let mut cluster = cluster(&cx, 2).await;
    cluster.grow().await;
    let first = cluster.ready().await;
    assert_eq!(cluster.meta(first).await["cluster_size"], 3);
    cluster.stop(first).await;
    let second = cluster.leader().await;
    assert_ne!(first, second);
    let offline = async |cluster: &Cluster, leader: usize| {
        let replicas = cluster.meta(leader).await["replicas"].take();
        let peer = replicas.as_array().unwrap().iter().find(|peer| peer["name"] == named(first));
        peer.is_some_and(|peer| peer["offline"] == true)
    };
    eventually(ELECTION, async || offline(&cluster, second).await).await;
    cluster.start(first).await;
    let second = cluster.ready().await;
    cluster.kill(second);
    let third = cluster.leader().await;
    cluster.kill(third);
    let last = cluster.running()[0];
    eventually(ELECTION, async || cluster.meta(last).await["leader"].is_null()).await;
}

async fn the_cluster_leader_steps_down(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let leader = cluster.leader().await;
    let follower = cluster.others(leader)[0];
    let js = cluster.js(follower).await;
    assert!(js.poll("META.LEADER.STEPDOWN", Value::Null).await.is_none());
    assert_eq!(cluster.leader().await, leader);
    let sys = cluster.sys(follower).await;
    assert_eq!(sys.try_ask("INFO", Value::Null).await["error"]["err_code"], 10039);
    assert_eq!(sys.ask("META.LEADER.STEPDOWN", Value::Null).await["success"], true);
    eventually(ELECTION, async || cluster.leader().await != leader).await;
    let leader = cluster.ready().await;
    let to = |name: Value| json!({"placement": {"preferred": name}});
    for refused in [json!("nobody"), named(leader)] {
        let answer = sys.try_ask("META.LEADER.STEPDOWN", to(refused)).await;
        assert_eq!(answer["error"]["err_code"], 10005, "{answer}");
    }
    let wanted = cluster.others(leader)[1];
    sys.ask("META.LEADER.STEPDOWN", to(named(wanted))).await;
    eventually(ELECTION, async || cluster.leader().await == wanted).await;
}

async fn stream_and_consumer_leaders_step_down(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({"subjects": ["foo"]})).await;
    js.publish_many("foo", 10).await;
    js.consumer("TEST", "cat", json!({})).await;
    js.consumer("TEST", "pull", json!({"filter_subject": "foo", "deliver_policy": "new"})).await;
    let old = js.stream_leader("TEST").await;
    let mut elected = js.subscribe("$JS.EVENT.ADVISORY.*.LEADER_ELECTED.TEST.>").await;
    let mut streams = js.subscribe("$JS.EVENT.ADVISORY.*.LEADER_ELECTED.TEST").await;
    js.ask("STREAM.LEADER.STEPDOWN.TEST", Value::Null).await;
    let new = js.stream_leader_without("TEST", old).await;
    let advisory = next_json(&mut streams).await;
    assert_eq!(advisory["type"], "io.nats.jetstream.advisory.v1.stream_leader_elected");
    assert_eq!((&advisory["stream"], &advisory["leader"]), (&json!("TEST"), &named(new)));
    js.stream_leader("TEST").await;
    assert_eq!(followers_of(&js.info("TEST").await).len(), 2);
    let old = js.consumer_leader("TEST", "cat").await;
    js.ask("CONSUMER.LEADER.STEPDOWN.TEST.cat", Value::Null).await;
    let new = js.consumer_leader_without("TEST", "cat", old).await;
    let advisory = next_json(&mut elected).await;
    assert_eq!(advisory["type"], "io.nats.jetstream.advisory.v1.consumer_leader_elected");
    assert_eq!((&advisory["consumer"], &advisory["leader"]), (&json!("cat"), &named(new)));
    js.consumer_leader("TEST", "cat").await;

    // Requests that wait end with the leader, and those that ended do not end again.
    let mut replies = js.subscribe("reply").await;
    let wait = async |js: &Js, request: Value| {
        let subject = "$JS.API.CONSUMER.MSG.NEXT.TEST.pull";
        js.client.publish_with_reply(subject, "reply", request.to_string().into()).await.unwrap();
        js.client.flush().await.unwrap();
    };
    let old = js.consumer_leader("TEST", "pull").await;
    wait(&js, json!({"expires": 30 * SECOND})).await;
    js.await_answer("CONSUMER.INFO.TEST.pull", |info| info["num_waiting"] == 1).await;
    js.ask("CONSUMER.LEADER.STEPDOWN.TEST.pull", Value::Null).await;
    let ended = next(&mut replies).await;
    assert_eq!(ended.status.unwrap().as_u16(), 409);
    assert_eq!(ended.description.as_deref(), Some("Leadership Change"));
    let old = js.consumer_leader_without("TEST", "pull", old).await;
    js.consumer_leader("TEST", "pull").await;
    wait(&js, json!({"batch": 10, "expires": 30 * SECOND})).await;
    js.publish_many("foo", 10).await;
    for _ in 0..10 {
        assert_eq!(next(&mut replies).await.payload, "OK");
    }
    js.ask("CONSUMER.LEADER.STEPDOWN.TEST.pull", Value::Null).await;
    js.consumer_leader_without("TEST", "pull", old).await;
    js.consumer_leader("TEST", "pull").await;
    wait(&js, json!({"no_wait": true})).await;
    assert_eq!(next(&mut replies).await.status.unwrap().as_u16(), 404);
}

async fn without_a_majority(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let meta = cluster.leader().await;
    let js = cluster.js(meta).await;
    let mut elected = js.subscribe("$JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED.NO-Q").await;
    // Two copies, one of them with the leader of the cluster.
    let info = loop {
        let info = js.stream("NO-Q", 2, json!({})).await;
        let leader = next_json(&mut elected).await["leader"].take();
        assert_eq!(leader, info["cluster"]["leader"]);
        let holders = cluster.holders("NO-Q").await;
        if holders.len() == 2 && holders.contains(&meta) {
            break info;
        }
        js.ask("STREAM.DELETE.NO-Q", Value::Null).await;
    };
    assert_eq!(followers_of(&info).len(), 1);
    js.publish_many("NO-Q", 10).await;
    js.consumer("NO-Q", "rr", json!({})).await;
    // The stream loses its majority first, while the cluster still has one.
    let other = cluster.holders("NO-Q").await.into_iter().find(|&at| at != meta).unwrap();
    cluster.kill(other);
    eventually(ELECTION, async || cluster.copy(meta, "NO-Q").await["cluster"]["leader"].is_null())
        .await;
    eventually(ELECTION, async || js.poll("CONSUMER.INFO.NO-Q.rr", Value::Null).await.is_none())
        .await;
    assert_eq!(cluster.leader().await, meta);
    cluster.kill(cluster.others(meta)[0]);
    // Leaders give up when they have not heard of the others for long.
    eventually(ELECTION, async || cluster.meta(meta).await["leader"].is_null()).await;
    js.await_answer("STREAM.INFO.NO-Q", |info| info["cluster"]["leader"].is_null()).await;
    eventually(ELECTION, async || js.poll("CONSUMER.INFO.NO-Q.rr", Value::Null).await.is_none())
        .await;
    for request in [
        "INFO",
        "STREAM.DELETE.NO-Q",
        "STREAM.PURGE.NO-Q",
        "STREAM.NAMES",
        "STREAM.LIST",
        "CONSUMER.INFO.NO-Q.rr",
        "CONSUMER.DELETE.NO-Q.rr",
        "CONSUMER.LIST.NO-Q",
    ] {
        let answer = js.try_ask(request, Value::Null).await;
        assert_eq!(answer["error"]["err_code"], 10008, "{request}: {answer}");
    }
    let durable = json!({"stream_name": "NO-Q", "config": consumer("more", json!({}))});
    for (subject, request) in [
        ("STREAM.CREATE.more", stream("more", 1, json!({}))),
        ("STREAM.UPDATE.NO-Q", stream("NO-Q", 2, json!({}))),
        ("STREAM.MSG.DELETE.NO-Q", json!({"seq": 1})),
        ("CONSUMER.DURABLE.CREATE.NO-Q.more", durable),
    ] {
        let answer = js.try_ask(subject, request).await;
        assert_eq!(answer["error"]["err_code"], 10008, "{subject}: {answer}");
    }
}
