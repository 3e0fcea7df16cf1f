//! What a stream with several copies takes, refuses and gives back.

use super::cluster::{Cluster, ELECTION, cluster};
use super::js::{Js, MS, named, next, sequences, stream, take, with};
use super::kinds::{KINDS, alone};
use super::replicas::extent;
use crate::Cx;
use crate::cases::server::cluster_loads::load::fill;
use crate::kit::eventually;
use futures_util::future::join;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster duplicates => ["TestJetStreamClusterDuplicateMsgIdsOnCatchupAndLeaderTakeover", "server/jetstream_cluster_4_test.go::TestJetStreamClusterPubAckSequenceDupe", "server/jetstream_cluster_4_test.go::TestJetStreamClusterPubAckSequenceDupeAsync"],
    cluster expectations => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterTTLAndDedupe": "a message refused for its TTL is no duplicate later", "server/jetstream_cluster_4_test.go::TestJetStreamClusterInvalidTTLAndDedupe": "nor is one whose TTL is no time", "server/jetstream_cluster_4_test.go::TestJetStreamClusterMessageTTLDisabled": "a TTL is refused unless the stream allows it", "server/jetstream_cluster_1_test.go::TestJetStreamClusterDeleteMsgEOF": "deleting names what is not there"],
    better a_wrong_last_id_stops_nothing => "expected-id-in-clusters",
    cluster limits => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterStreamLimits": "a full stream refuses messages until old ones expire", "server/jetstream_cluster_3_test.go::TestJetStreamClusterDiscardNewAndMaxMsgsPerSubject": "a subject that is full refuses, others do not", "TestJetStreamClusterPurgeBySequence": "a purge of a subject stops before its sequence", "TestJetStreamClusterStreamInfoDeletedDetails": "INFO lists deleted sequences if asked to"],
    cluster what_is_only_written => ["TestJetStreamClusterAppendOnly": "deletes and purges are refused, and stay so", "TestJetStreamClusterSeal": "a sealed stream takes nothing more, and is not opened again", "TestJetStreamClusteredStreamCreateIdempotent": "making an append-only stream again is no error", "TestJetStreamClusterRollupsRequirePurge": "roll-ups without purges are refused"],
    cluster roll_ups => ["TestJetStreamClusterRollups", "TestJetStreamClusterRollupSubjectAndWatchers"],
    cluster direct_gets => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterStreamDirectGetMsg", "TestJetStreamClusterStreamDirectGetNotTooSoon"],
    cluster republished => ["TestJetStreamClusterStreamRepublish", "TestJetStreamClusterRePublishUpdateSupported"],
    not_applicable "TestJetStreamClusterPullPerf" => "skipped by upstream; prints how fast messages are delivered, and asserts nothing",
    not_applicable "TestJetStreamClusterAccountLoadFailure" => "deletes an account from the table of a running server; no operation of a server does so",
    not_applicable "TestJetStreamClusterStreamCatchupPeers" => "reads the keys of a map in a Go struct that it has filled itself",
}

async fn duplicates(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({})).await;
    let leader = js.stream_leader("TEST").await;
    let gone = cluster.others(leader)[0];
    cluster.kill(gone);
    let js = cluster.js(leader).await;
    let publish =
        async |js: &Js, id: &str| js.publish_with("TEST", &[("Nats-Msg-Id", id)], "OK").await;
    for n in 0..10 {
        assert_eq!(publish(&js, &n.to_string()).await, json!({"stream": "TEST", "seq": n + 1}));
    }
    let again = json!({"stream": "TEST", "seq": 9, "duplicate": true});
    assert_eq!(publish(&js, "8").await, again);
    // Whoever was not there knows them when it leads.
    cluster.start(gone).await;
    cluster.same("TEST", 3).await;
    lead(&js, "TEST", gone).await;
    assert_eq!(publish(&js, "8").await, again);
    cluster.stop_all().await;
    cluster.start_all().await;
    cluster.ready().await;
    let (first, second) = (cluster.js(0).await, cluster.js(1).await);
    first.stream_leader("TEST").await;
    assert_eq!(publish(&second, "8").await, again);
    // Of two at the same time one is stored; the other is told so, or to try again.
    for seq in 11..20 {
        let id = format!("pair-{seq}");
        let (one, other) = join(publish(&first, &id), publish(&second, &id)).await;
        let mut answers = Vec::new();
        for mut answer in [one, other] {
            if answer["error"]["err_code"] == 10158 {
                eventually(ELECTION, async || {
                    answer = publish(&first, &id).await;
                    answer["error"].is_null()
                })
                .await;
            }
            answers.push((answer["seq"].as_u64(), answer["duplicate"] == true));
        }
        answers.sort_unstable();
        assert_eq!(answers, [(Some(seq), false), (Some(seq), true)]);
    }
    assert_eq!(cluster.same("TEST", 3).await["messages"], 19);
}

/// Makes a server the leader of a stream.
pub(super) async fn lead(js: &Js, stream: &str, at: usize) {
    eventually(ELECTION, async || {
        if js.stream_leader(stream).await == at {
            return true;
        }
        let to = json!({"placement": {"preferred": named(at)}});
        js.poll(&format!("STREAM.LEADER.STEPDOWN.{stream}"), to).await;
        false
    })
    .await;
}

async fn expectations(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({"subjects": ["foo.*"]})).await;
    js.stream("TTL", 3, json!({"allow_msg_ttl": true})).await;
    let refused = async |subject: &str, headers: &[(&str, &str)]| {
        let answer = js.publish_with(subject, headers, "x").await;
        (answer["error"]["err_code"].as_u64(), answer["error"]["description"].to_string())
    };
    let error = |code: u64, text: &str| (Some(code), format!("{text:?}"));
    for _ in 0..2 {
        let answer = refused("foo.a", &[("Nats-Msg-Id", "1"), ("Nats-TTL", "10s")]).await;
        assert_eq!(answer, error(10166, "per-message TTL is disabled"));
    }
    assert_eq!(js.publish_with("foo.a", &[("Nats-Msg-Id", "1")], "x").await["seq"], 1);
    for ttl in ["invalid!", "-10s"] {
        assert_eq!(refused("TTL", &[("Nats-Msg-Id", "1"), ("Nats-TTL", ttl)]).await.0, Some(10165));
    }
    let taken = js.publish_with("TTL", &[("Nats-Msg-Id", "1"), ("Nats-TTL", "10s")], "x").await;
    assert_eq!(taken, json!({"stream": "TTL", "seq": 1}));

    for (header, value, expected) in [
        ("Nats-Expected-Last-Sequence", "9", error(10071, "wrong last sequence: 1")),
        ("Nats-Expected-Last-Subject-Sequence", "9", error(10071, "wrong last sequence: 1")),
        ("Nats-Expected-Stream", "OTHER", error(10060, "expected stream does not match")),
    ] {
        assert_eq!(refused("foo.a", &[(header, value)]).await, expected, "{header}");
    }
    let fresh =
        [("Nats-Expected-Last-Subject-Sequence", "0"), ("Nats-Expected-Last-Sequence", "1")];
    assert_eq!(js.publish_with("foo.b", &fresh, "x").await["seq"], 2);

    js.stream("ONE", 1, json!({})).await;
    js.publish_many("ONE", 2).await;
    for subject in ["STREAM.MSG.DELETE.ONE", "STREAM.MSG.DELETE.TEST"] {
        let delete = async |seq: u64| js.try_ask(subject, json!({"seq": seq})).await;
        assert_eq!(delete(0).await["error"]["description"], "no message found");
        assert_eq!(delete(1).await["success"], true);
        assert_eq!(delete(1).await["error"]["description"], "no message found");
        assert_eq!(delete(3).await["error"]["description"], "stream store EOF");
    }
    let state = cluster.same("TEST", 3).await;
    assert_eq!((&state["messages"], &state["last_seq"]), (&json!(1), &json!(2)));
}

async fn a_wrong_last_id_stops_nothing(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("TEST", 3, json!({})).await;
    let leader = js.stream_leader("TEST").await;
    js.publish_with("TEST", &[("Nats-Msg-Id", "1")], "x").await;
    let refused = js.publish_with("TEST", &[("Nats-Expected-Last-Msg-Id", "9")], "x").await;
    assert_eq!(refused["error"]["err_code"], 10070);
    if cx.on_upstream() {
        for at in 0..3 {
            cluster.server(at).allow_errors("last msgid mismatch");
        }
        cluster.server(leader).log_line("critical write error: last msgid mismatch").await;
        return;
    }
    assert_eq!(js.publish("TEST", "y").await, 2);
    assert_eq!(cluster.same("TEST", 3).await["messages"], 2);
}

async fn limits(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    assert_eq!(
        js.try_ask("STREAM.CREATE.five", stream("five", 5, json!({}))).await["error"]["err_code"],
        10005
    );
    let limits = json!({"discard": "new", "max_msg_size": 11, "max_msgs": 5, "max_age": 1000 * MS});
    js.stream("foo", 3, limits).await;
    let error = async |subject: &str, payload: &str| {
        js.publish_with(subject, &[], payload).await["error"]["description"].take()
    };
    assert_eq!(error("foo", "0123456789ZZZ").await, "message size exceeds maximum allowed");
    js.publish_many("foo", 5).await;
    assert_eq!(error("foo", "JSC-OK").await, "maximum messages exceeded");
    js.holds("foo", 0).await;
    assert_eq!(js.publish("foo", "ROUND2").await, 6);

    for (replicas, storage) in KINDS {
        let mut per =
            json!({"subjects": ["KV.*"], "discard_new_per_subject": true, "storage": storage});
        for (field, value, missing) in [
            (
                "discard",
                json!("new"),
                "discard new per subject requires discard new policy to be set",
            ),
            (
                "max_msgs_per_subject",
                json!(1),
                "discard new per subject requires max msgs per subject > 0",
            ),
        ] {
            let refused = js.try_ask("STREAM.CREATE.KV", stream("KV", replicas, per.clone())).await;
            assert_eq!(refused["error"]["description"], missing);
            per[field] = value;
        }
        js.stream("KV", replicas, per).await;
        js.publish("KV.foo", "1").await;
        assert_eq!(error("KV.foo", "2").await, "maximum messages per subject exceeded");
        js.publish("KV.bar", "1").await;
        js.ask("STREAM.PURGE.KV", json!({"filter": "KV.foo"})).await;
        assert_eq!(js.publish("KV.foo", "3").await, 3);
        assert_eq!(cluster.same("KV", replicas.into()).await["messages"], 2);
        js.ask("STREAM.DELETE.KV", Value::Null).await;
    }

    for (replicas, storage) in KINDS {
        let config = json!({"subjects": ["kv.*.*"], "max_msgs_per_subject": 5, "storage": storage});
        js.stream("P", replicas, config).await;
        for _ in 0..20 {
            js.publish("kv.myapp.username", "derek").await;
        }
        for _ in 0..20 {
            js.publish("kv.myapp.password", "secret").await;
        }
        let purge = async |request: Value| js.ask("STREAM.PURGE.P", request).await["purged"].take();
        assert_eq!(purge(json!({"filter": "kv.myapp.username", "keep": 1})).await, 4);
        assert_eq!(purge(json!({"filter": "kv.myapp.password", "seq": 39})).await, 3);
        let state = cluster.same("P", replicas.into()).await;
        let number = |field: &str| state[field].as_u64().unwrap();
        assert_eq!((number("messages"), number("first_seq"), number("last_seq")), (3, 20, 40));
        let info = js.ask("STREAM.INFO.P", json!({"deleted_details": true})).await;
        assert_eq!(info["state"]["deleted"], (21..39).collect::<Value>());
        assert_eq!(js.info("P").await["state"]["deleted"], Value::Null);
        assert_eq!(info["state"]["num_deleted"], 18);
        js.consumer("P", "C", json!({"filter_subject": "kv.myapp.password"})).await;
        assert_eq!(sequences(&js.fetch("P", "C", 2).await), [39, 40]);
        js.ask("STREAM.DELETE.P", Value::Null).await;
    }
}

async fn what_is_only_written(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (_server, single) = alone(&cx).await;
    for (js, replicas) in [(single, 1), (cluster.js(0).await, 3)] {
        let audit = json!({"subjects": ["foo"], "storage": "memory", "deny_delete": true, "deny_purge": true});
        js.stream("AUDIT", replicas, audit.clone()).await;
        js.stream("AUDIT", replicas, audit.clone()).await;
        js.publish_many("foo", 10).await;
        let code = async |subject: &str, request: Value| {
            js.try_ask(subject, request).await["error"]["err_code"].as_u64().expect("an error")
        };
        code("STREAM.MSG.DELETE.AUDIT", json!({"seq": 1})).await;
        code("STREAM.PURGE.AUDIT", Value::Null).await;
        let open = with(audit, json!({"deny_delete": false, "deny_purge": false}));
        code("STREAM.UPDATE.AUDIT", stream("AUDIT", replicas, open)).await;
        assert_eq!(js.info("AUDIT").await["state"]["messages"], 10);

        let sealed = json!({"storage": "memory", "sealed": true});
        assert_eq!(code("STREAM.CREATE.S", stream("S", replicas, sealed.clone())).await, 10052);
        js.stream("S", replicas, json!({"storage": "memory", "max_age": 60_000 * MS})).await;
        js.publish_many("S", 100).await;
        js.ask("STREAM.UPDATE.S", stream("S", replicas, sealed)).await;
        let config = js.info("S").await["config"].take();
        for (field, value) in [
            ("sealed", json!(true)),
            ("max_age", json!(0)),
            ("discard", json!("new")),
            ("deny_delete", json!(true)),
            ("deny_purge", json!(true)),
            ("allow_rollup_hdrs", json!(false)),
        ] {
            assert_eq!(config[field], value, "{field}");
        }
        code("STREAM.UPDATE.S", stream("S", replicas, json!({"storage": "memory"}))).await;
        assert_eq!(js.publish_with("S", &[], "more").await["error"]["err_code"], 10109);
        code("STREAM.MSG.DELETE.S", json!({"seq": 1})).await;
        code("STREAM.PURGE.S", Value::Null).await;
        assert_eq!(js.info("S").await["state"]["messages"], 100);
        js.ask("STREAM.DELETE.S", Value::Null).await;

        let refused = json!({"allow_rollup_hdrs": true, "deny_purge": true});
        let answer = js.try_ask("STREAM.CREATE.R", stream("R", replicas, refused)).await;
        assert_eq!(answer["error"]["description"], "roll-ups require the purge permission");
    }
    assert_eq!(cluster.same("AUDIT", 3).await["messages"], 10);
}

async fn roll_ups(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let config =
        json!({"subjects": ["kv.*"], "max_msgs_per_subject": 10, "allow_rollup_hdrs": true});
    js.stream("KVW", 2, config).await;
    let mut watcher = js.subscribe("watch").await;
    js.consumer("KVW", "watcher", json!({"deliver_subject": "watch", "ack_policy": "none"})).await;
    let subject = [("Nats-Rollup", "sub")];
    for (key, value, headers) in [
        ("kv.name", "derek", &subject[..]),
        ("kv.age", "22", &subject[..]),
        ("kv.name", "derek", &[]),
        ("kv.age", "33", &[]),
        ("kv.name", "rip", &[]),
        ("kv.age", "50", &subject[..]),
    ] {
        assert!(js.publish_with(key, headers, value).await["error"].is_null());
        let seen = next(&mut watcher).await;
        assert_eq!((seen.subject.as_str(), &seen.payload[..]), (key, value.as_bytes()));
    }
    // Three messages with a name and one with an age.
    assert_eq!(cluster.same("KVW", 2).await["messages"], 4);
    js.publish_with("kv.name", &[("Nats-Rollup", "all")], "last").await;
    let state = cluster.same("KVW", 2).await;
    assert_eq!((&state["messages"], &state["first_seq"]), (&json!(1), &json!(7)));

    // Among many subjects, each of which has lost messages to its limit.
    js.ask("CONSUMER.DELETE.KVW.watcher", Value::Null).await;
    fill(&js, 1000, |number| format!("kv.{}", number % 9)).await;
    js.holds("KVW", 91).await;
    js.publish_with("kv.4", &subject, "mean").await;
    assert_eq!(
        js.consumer("KVW", "late", json!({"filter_subject": "kv.4"})).await["num_pending"],
        1
    );
    assert_eq!(extent(&cluster.same("KVW", 2).await), [82, 7, 1008]);
    js.publish_with("kv.4", &[("Nats-Rollup", "all")], "mean").await;
    assert_eq!(extent(&cluster.same("KVW", 2).await), [1, 1009, 1009]);
}

async fn direct_gets(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    js.stream("MEMORY", 3, json!({"storage": "memory", "allow_direct": true})).await;
    js.publish("MEMORY", "kept").await;
    cluster.same("MEMORY", 3).await;
    for at in 0..3 {
        let request = json!({"last_by_subj": "MEMORY"}).to_string();
        let client = cluster.js(at).await.client;
        let message = client.request("$JS.API.DIRECT.GET.MEMORY", request.into()).await.unwrap();
        assert_eq!(message.payload, "kept");
        assert_eq!(message.headers.unwrap().get("Nats-Sequence").unwrap().as_str(), "1");
    }
    js.ask("STREAM.DELETE.MEMORY", Value::Null).await;

    js.stream(
        "TEST",
        3,
        json!({"subjects": ["foo"], "max_msgs_per_subject": 1, "allow_direct": true}),
    )
    .await;
    js.publish("foo", "bar").await;
    // Each copy answers, whichever server the client is connected to.
    cluster.same("TEST", 3).await;
    let get = async |cluster: &Cluster, at: usize| {
        let js = cluster.js(at).await;
        let request = json!({"last_by_subj": "foo"}).to_string();
        let one = js.client.request("$JS.API.DIRECT.GET.TEST", request.into()).await;
        let other = js.client.request("$JS.API.DIRECT.GET.TEST.foo", "".into()).await;
        [one, other]
    };
    for at in 0..3 {
        for message in get(&cluster, at).await {
            let message = message.unwrap();
            assert_eq!(message.payload, "bar");
            let headers = message.headers.unwrap();
            for (name, value) in
                [("Nats-Stream", "TEST"), ("Nats-Sequence", "1"), ("Nats-Subject", "foo")]
            {
                assert_eq!(headers.get(name).unwrap().as_str(), value);
            }
            assert!(headers.get("Nats-Time-Stamp").is_some());
        }
    }
    // One server alone cannot know what the last message is.
    cluster.stop_all().await;
    cluster.start(0).await;
    for answer in get(&cluster, 0).await {
        assert_eq!(answer.unwrap_err().kind(), async_nats::RequestErrorKind::NoResponders);
    }
    cluster.start_all().await;
    cluster.ready().await;
    cluster.js(0).await.stream_leader("TEST").await;
    for at in 0..3 {
        eventually(ELECTION, async || {
            get(&cluster, at)
                .await
                .iter()
                .all(|answer| answer.as_ref().is_ok_and(|message| message.payload == "bar"))
        })
        .await;
    }
}

async fn republished(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let (_server, single) = alone(&cx).await;
    let members = (cluster.js(0).await, cluster.js(1).await, 3);
    for (js, listener, replicas) in [(single.clone(), single, 1), members] {
        let config = json!({"subjects": ["foo", "bar"], "storage": "memory"});
        js.stream("RP", replicas, config.clone()).await;
        let mut sub = listener.subscribe("RP.>").await;
        js.publish("foo", "before").await;
        let copied = json!({"republish": {"src": ">", "dest": "RP.>"}});
        js.ask("STREAM.UPDATE.RP", stream("RP", replicas, with(config.clone(), copied))).await;
        for _ in 0..150 {
            js.publish("foo", "OK").await;
            js.publish("bar", "OK").await;
        }
        let mut last =
            std::collections::HashMap::from([("RP.foo".to_owned(), 1), ("RP.bar".to_owned(), 0)]);
        for (message, seq) in take(&mut sub, 300).await.into_iter().zip(2_u64..) {
            let headers = message.headers.unwrap();
            let header = |name: &str| headers.get(name).unwrap().as_str().to_owned();
            assert_eq!(
                (header("Nats-Stream"), header("Nats-Sequence")),
                ("RP".to_owned(), seq.to_string())
            );
            let before = last.insert(message.subject.to_string(), seq).unwrap();
            assert_eq!(header("Nats-Last-Sequence"), before.to_string());
            let stored = js.ask("STREAM.MSG.GET.RP", json!({"seq": seq})).await;
            assert_eq!(stored["message"]["time"], header("Nats-Time-Stamp"));
        }
        js.ask("STREAM.UPDATE.RP", stream("RP", replicas, config)).await;
        js.publish("foo", "after").await;
        js.client.publish("RP.end", "".into()).await.unwrap();
        assert_eq!(next(&mut sub).await.subject.as_str(), "RP.end");
    }
}
