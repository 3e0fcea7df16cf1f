//! Mirrors and sources on several servers.

use super::cluster::{ELECTION, SYS, cluster, cluster_with};
use super::js::{Js, MS, SECOND, sequences, stream};
use super::kinds::alone;
use super::replicas::{extent, restart_with_snapshots, stored_copy};
use crate::Cx;
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    cluster changed_filters => ["TestJetStreamClusterSourcesFilteringAndUpdating", "TestJetStreamClusterSourcesUpdateOriginError"],
    cluster they_go_on_after_restarts => ["TestJetStreamClusterMirrorAndSourcesClusterRestart", "server/jetstream_cluster_2_test.go::TestJetStreamClusterMirrorDeDupWindow", "server/jetstream_cluster_2_test.go::TestJetStreamClusterFilteredMirrors"],
    cluster duplicates_of_the_origin => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterMirrorIgnoresUpstreamDuplicateMsgIds", "server/jetstream_cluster_4_test.go::TestJetStreamClusterSourcingIntoDiscardNewPerSubject"],
    cluster circles => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterMirrorSourceLoop"],
    cluster times_to_live => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterMessageTTLWhenSourcing", "server/jetstream_cluster_4_test.go::TestJetStreamClusterMessageTTLWhenMirroring"],
    cluster of_another_account => ["TestJetStreamClusterCrossAccountMirrorsAndSources", "TestJetStreamClusterFailMirrorsAndSources"],
}

/// Waits until these streams have so many messages.
async fn hold(js: &Js, expected: &[(&str, u64)]) {
    for &(name, messages) in expected {
        js.holds(name, messages).await;
    }
}

async fn changed_filters(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 2, json!({"subjects": ["foo", "bar"]})).await;
    let from = |filters: &[&str]| {
        let source = |filter: &&str| json!({"name": "TEST", "filter_subject": filter});
        json!({"sources": filters.iter().map(source).collect::<Value>()})
    };
    js.stream("M", 2, from(&["foo"])).await;
    let update = async |filters: &[&str]| {
        js.ask("STREAM.UPDATE.M", stream("M", 2, from(filters))).await;
    };
    js.publish_many("bar", 10).await;
    js.publish_many("foo", 20).await;
    hold(&js, &[("TEST", 30), ("M", 20)]).await;
    // What was not copied before is copied from the start.
    update(&["bar"]).await;
    hold(&js, &[("M", 30)]).await;
    js.publish_many("foo", 5).await;
    js.publish_many("bar", 1).await;
    hold(&js, &[("TEST", 36), ("M", 31)]).await;
    update(&["bar", "foo"]).await;
    hold(&js, &[("M", 36)]).await;
    cluster.stop_all().await;
    cluster.start_all().await;
    cluster.ready().await;
    let js = cluster.js(1).await;
    js.stream_leader("TEST").await;
    js.stream_leader("M").await;
    js.publish_many("foo", 10).await;
    hold(&js, &[("TEST", 46), ("M", 46)]).await;
    // Nothing comes twice after a purge, nor after a change of the leader.
    js.ask("STREAM.PURGE.M", Value::Null).await;
    let old = js.stream_leader("M").await;
    js.ask("STREAM.LEADER.STEPDOWN.M", Value::Null).await;
    js.stream_leader_without("M", old).await;
    js.publish("bar", "new").await;
    let state = js.holds("M", 1).await["state"].take();
    assert_eq!((&state["first_seq"], &state["last_seq"]), (&json!(47), &json!(47)));
    // The origin may lose a subject that is copied.
    js.ask("STREAM.UPDATE.TEST", stream("TEST", 2, json!({"subjects": ["bar"]}))).await;
    js.publish_many("bar", 4).await;
    hold(&js, &[("TEST", 51), ("M", 5)]).await;

    // After a restart, no message is left to tell where to go on.
    js.ask("STREAM.PURGE.M", Value::Null).await;
    assert_eq!(cluster.same("M", 2).await["messages"], 0);
    let js = restart_with_snapshots(&mut cluster).await;
    js.stream_leader("TEST").await;
    js.stream_leader("M").await;
    js.publish("bar", "last").await;
    let info = js.await_answer("STREAM.INFO.M", |info| info["state"]["messages"] != 0).await;
    assert_eq!(extent(&info["state"]), [1, 52, 52]);
    assert_eq!(stored_copy(&js, "M", 52).await.unwrap().payload, "last");
}

async fn they_go_on_after_restarts(cx: Cx) {
    crate::exercises!("field_statements", "F20");
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 2, json!({"subjects": ["foo", "bar"]})).await;
    let filtered = json!({"name": "TEST", "filter_subject": "foo"});
    js.stream("M", 3, json!({"mirror": {"name": "TEST"}})).await;
    js.stream("MF", 2, json!({"mirror": filtered})).await;
    js.stream("S", 3, json!({"sources": [{"name": "TEST"}]})).await;
    js.stream("SF", 1, json!({"sources": [filtered]})).await;
    for n in 1..=3 {
        for _ in 0..20 {
            js.publish("foo", "OK").await;
            js.publish("bar", "OK").await;
        }
        hold(&js, &[("M", 40 * n), ("S", 40 * n), ("MF", 20 * n), ("SF", 20 * n)]).await;
        if n == 2 {
            cluster.stop_all().await;
            cluster.start_all().await;
            cluster.ready().await;
            for name in ["TEST", "M", "MF", "S", "SF"] {
                js.stream_leader(name).await;
            }
        }
    }
    cluster.same("M", 3).await;
    cluster.same("S", 3).await;
    // A mirror keeps the sequences of its origin.
    js.consumer("MF", "d", json!({})).await;
    let messages = js.fetch("MF", "d", 60).await;
    assert_eq!(sequences(&messages), (0..60).map(|n| 2 * n + 1).collect::<Vec<_>>());
    assert!(messages.iter().all(|message| message.subject.as_str() == "foo"));
}

async fn duplicates_of_the_origin(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("A", 3, json!({"subjects": ["foo.*"], "duplicate_window": 100 * MS})).await;
    let twice = async |subject: &str, id: &str| {
        // Its ID is forgotten after a moment.
        eventually(ELECTION, async || {
            js.publish_with(subject, &[("Nats-Msg-Id", id)], "1").await["duplicate"].is_null()
        })
        .await;
    };
    twice("foo.0", "X").await;
    twice("foo.0", "X").await;
    // A mirror has all messages of its origin.
    js.stream("M", 3, json!({"mirror": {"name": "A"}, "duplicate_window": 120 * SECOND})).await;
    js.holds("M", 2).await;
    js.publish("foo.0", "Y").await;
    js.holds("M", 3).await;
    assert_eq!(cluster.same("M", 3).await["last_seq"], 3);

    // A subject that is full holds up the copying until there is room.
    js.publish("foo.9", "1").await;
    js.publish("foo.9", "2").await;
    let per_subject = json!({
        "sources": [{"name": "A", "filter_subject": "foo.9"}], "storage": "memory", "discard": "new",
        "max_msgs_per_subject": 1, "discard_new_per_subject": true,
    });
    js.stream("B", 3, per_subject).await;
    for (seq, data) in [(1, "MQ=="), (2, "Mg==")] {
        assert_eq!(js.holds("B", 1).await["state"]["last_seq"], seq);
        let message = js.ask("STREAM.MSG.GET.B", json!({"seq": seq})).await["message"].take();
        assert_eq!((&message["subject"], &message["data"]), (&json!("foo.9"), &json!(data)));
        js.ask("STREAM.PURGE.B", Value::Null).await;
    }
    // A source passes over an ID that it has already.
    js.stream("C", 3, json!({"sources": [{"name": "A"}], "duplicate_window": 120 * SECOND})).await;
    js.holds("C", 4).await;
    twice("foo.3", "X").await;
    js.publish("foo.4", "last").await;
    js.holds("C", 5).await;
    assert_eq!(cluster.same("C", 3).await["messages"], 5);
}

async fn circles(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (_server, single) = alone(&cx).await;
    for (js, replicas) in [(single, 1), (cluster.js(0).await, 2)] {
        let from =
            |names: &[&str]| names.iter().map(|name| json!({"name": name})).collect::<Value>();
        js.stream("1", replicas, json!({"subjects": ["foo"], "sources": from(&["DECOY", "2"])}))
            .await;
        js.stream("DECOY", replicas, json!({"subjects": ["baz"], "sources": from(&["NOTTHERE"])}))
            .await;
        js.stream("2", replicas, json!({"subjects": null, "sources": from(&["3"])})).await;
        let circle = stream("3", replicas, json!({"sources": from(&["1"])}));
        let refused = js.try_ask("STREAM.CREATE.3", circle).await;
        assert_eq!(refused["error"]["description"], "detected cycle");
    }
}

async fn times_to_live(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("O", 3, json!({"allow_msg_ttl": true})).await;
    for (name, allow) in [("on", true), ("off", false)] {
        let (mirror, source) = (format!("M-{name}"), format!("S-{name}"));
        js.stream(&mirror, 3, json!({"mirror": {"name": "O"}, "allow_msg_ttl": allow})).await;
        js.stream(&source, 3, json!({"sources": [{"name": "O"}], "allow_msg_ttl": allow})).await;
    }
    js.publish_with("O", &[("Nats-TTL", "2s")], "x").await;
    hold(&js, &[("M-on", 1), ("S-on", 1), ("M-off", 1), ("S-off", 1)]).await;
    hold(&js, &[("O", 0), ("M-on", 0), ("S-on", 0)]).await;
    for name in ["M-off", "S-off"] {
        assert_eq!(js.info(name).await["state"]["messages"], 1);
        assert!(stored_copy(&js, name, 1).await.unwrap().headers.contains("Nats-TTL: 2s"));
    }
}

async fn of_another_account(cx: Cx) {
    let accounts = format!(
        "no_auth_user: dlc\naccounts {{ {SYS}\n\
         JS {{ jetstream: enabled, users: [{{ user: rip, password: pass }}], exports: [\
         {{ service: '$JS.API.CONSUMER.>' }}, {{ stream: 'RI.DELIVER.SYNC.>' }}, {{ service: '$JS.FC.>' }}] }}\n\
         IA {{ jetstream: enabled, users: [{{ user: dlc, password: pass }}], imports: [\
         {{ service: {{ account: JS, subject: '$JS.API.CONSUMER.>' }}, to: 'RI.JS.API.CONSUMER.>' }}, \
         {{ stream: {{ account: JS, subject: 'RI.DELIVER.SYNC.>' }} }}, \
         {{ service: {{ account: JS, subject: '$JS.FC.>' }} }}] }} }}"
    );
    let cluster = cluster_with(&cx, 3, "max_file_store: 1GB", &accounts).await;
    let rip = async_nats::ConnectOptions::with_user_and_password("rip".into(), "pass".into());
    let (origin, js) = (cluster.js_as(0, rip).await, cluster.js(1).await);
    origin.stream("TEST", 2, json!({})).await;
    for _ in 0..30 {
        origin.publish_many("TEST", 100).await;
    }
    let external = |kind: &str| {
        let external = json!({"api": "RI.JS.API", "deliver": format!("RI.DELIVER.SYNC.{kind}")});
        json!({"name": "TEST", "external": external})
    };
    js.stream("M", 1, json!({"mirror": external("MIRRORS")})).await;
    js.stream("S", 3, json!({"sources": [external("SOURCES")]})).await;
    hold(&js, &[("M", 3000), ("S", 3000)]).await;
    let own = json!({"name": "TEST", "external": {"api": "$JS.API", "deliver": "here"}});
    for config in [json!({"mirror": own}), json!({"sources": [own]})] {
        let refused = origin.try_ask("STREAM.CREATE.X", stream("X", 1, config)).await;
        assert_eq!(refused["error"]["err_code"], 10021, "{refused}");
    }
}
