//! Which API level an asset needs, and what servers write about it.

use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::cases::server::deployments::{Deployment, Topology};
use nats_server::base::duration::GoDuration;
use nats_server::jetstream::metadata::{
    self, Metadata, add_server, copy_level, is_supported, set_consumer_level, set_stream_level,
};
use nats_server::model::{
    AckPolicy, ConsumerConfig, PersistMode, PriorityPolicy, StreamConfig, Time,
};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_versioning_test.go",
    library levels_that_are_supported => ["TestGetAndSupportsRequiredApiLevel"],
    library levels_of_streams => ["TestJetStreamSetStaticStreamMetadata", "TestJetStreamSetStaticStreamMetadataRemoveDynamicFields"],
    library levels_of_consumers => ["TestJetStreamSetStaticConsumerMetadata", "TestJetStreamSetStaticConsumerMetadataRemoveDynamicFields"],
    library levels_that_stay_stream => ["TestJetStreamCopyStreamMetadata", "TestJetStreamCopyStreamMetadataRemoveDynamicFields"],
    library levels_that_stay_consumer => ["TestJetStreamCopyConsumerMetadata", "TestJetStreamCopyConsumerMetadataRemoveDynamicFields"],
    wire who_answers => ["TestJetStreamSetDynamicStreamMetadata", "TestJetStreamSetDynamicConsumerMetadata", "TestJetStreamSetDynamicConsumerInfoMetadata"],
    cluster levels_that_change => ["TestJetStreamMetadataMutations"],
    wire levels_that_clients_require => [],
    wire too_high_for_every_request => [
        "TestJetStreamApiErrorOnRequiredApiLevel",
        "TestJetStreamApiErrorOnRequiredApiLevelDirectGet",
        "TestJetStreamApiErrorOnRequiredApiLevelPullConsumerNextMsg",
    ],
}

const LEVEL: &str = "_nats.req.level";

fn of(entries: &[(&str, &str)]) -> Metadata {
    let mut metadata = Metadata::default();
    add(&mut metadata, entries);
    metadata
}

fn add(metadata: &mut Metadata, entries: &[(&str, &str)]) {
    for (name, value) in entries {
        metadata.insert((*name).to_owned(), (*value).to_owned());
    }
}

fn levels_that_are_supported() {
    assert!(is_supported(&Metadata::default()));
    let own = metadata::API_LEVEL.to_string();
    for level in ["", "0", "1", &own] {
        assert!(is_supported(&of(&[(LEVEL, level)])), "{level}");
    }
    for level in ["text", "6", "99999999999999999999"] {
        assert!(!is_supported(&of(&[(LEVEL, level)])), "{level}");
    }
}

fn levels_of_streams() {
    let ttl = GoDuration(1_000_000_000);
    for (level, mut config) in [
        ("0", StreamConfig::default()),
        ("0", StreamConfig { metadata: of(&[(LEVEL, "previous")]), ..Default::default() }),
        ("1", StreamConfig { allow_msg_ttl: true, ..Default::default() }),
        ("1", StreamConfig { subject_delete_marker_ttl: ttl, ..Default::default() }),
        ("2", StreamConfig { allow_msg_counter: true, ..Default::default() }),
        ("2", StreamConfig { allow_atomic: true, ..Default::default() }),
        ("2", StreamConfig { allow_msg_schedules: true, ..Default::default() }),
        ("2", StreamConfig { persist_mode: PersistMode::Async, ..Default::default() }),
        ("4", StreamConfig { allow_batched: true, allow_msg_ttl: true, ..Default::default() }),
    ] {
        add(&mut config.metadata, &[("mine", "stays"), ("_nats.ver", "x"), ("_nats.level", "x")]);
        set_stream_level(&mut config);
        assert_eq!(config.metadata, of(&[("mine", "stays"), (LEVEL, level)]));
    }
}

fn levels_of_consumers() {
    let pinned = PriorityPolicy::PinnedClient;
    for (level, mut config) in [
        ("0", ConsumerConfig::default()),
        ("0", ConsumerConfig { metadata: of(&[(LEVEL, "previous")]), ..Default::default() }),
        ("0", ConsumerConfig { pause_until: Some(Time::ZERO), ..Default::default() }),
        ("1", ConsumerConfig { pause_until: Some(Time::from_unix_ns(0)), ..Default::default() }),
        ("1", ConsumerConfig { priority_policy: pinned, ..Default::default() }),
        ("1", ConsumerConfig { priority_groups: vec!["a".to_owned()], ..Default::default() }),
        ("4", ConsumerConfig { ack_policy: AckPolicy::FlowControl, ..Default::default() }),
    ] {
        add(&mut config.metadata, &[("mine", "stays"), ("_nats.ver", "x"), ("_nats.level", "x")]);
        set_consumer_level(&mut config);
        assert_eq!(config.metadata, of(&[("mine", "stays"), (LEVEL, level)]));
    }
}

/// What servers write is taken from the asset that there is, or goes.
fn levels_stay(copy: impl Fn(&mut Metadata, &Metadata)) {
    let dynamic = [("_nats.ver", "x"), ("_nats.level", "x")];
    for (new, old, kept) in [
        (of(&[(LEVEL, "-1")]), of(&[]), of(&[])),
        (of(&[]), of(&[(LEVEL, "previous")]), of(&[(LEVEL, "previous")])),
        (of(&[(LEVEL, "-1"), ("a", "b")]), of(&[(LEVEL, "1")]), of(&[(LEVEL, "1"), ("a", "b")])),
        (of(&[("a", "b")]), of(&[("c", "d")]), of(&[("a", "b")])),
    ] {
        let mut metadata = new;
        add(&mut metadata, &dynamic);
        copy(&mut metadata, &old);
        assert_eq!(metadata, kept);
    }
}

fn levels_that_stay_stream() {
    levels_stay(|new, old| {
        let mut config = StreamConfig { metadata: std::mem::take(new), ..Default::default() };
        copy_level(&mut config.metadata, old);
        *new = config.metadata;
    });
}

fn levels_that_stay_consumer() {
    levels_stay(|new, old| {
        let mut config = ConsumerConfig { metadata: std::mem::take(new), ..Default::default() };
        copy_level(&mut config.metadata, old);
        *new = config.metadata;
    });
    let mut metadata = of(&[(LEVEL, "0")]);
    add_server(&mut metadata);
    assert_eq!(metadata.get("_nats.level"), Some(&metadata::API_LEVEL.to_string()));
}

async fn who_answers(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let client = json!({"mine": "stays", "_nats.ver": "1.0", "_nats.level": "0", LEVEL: "7"});
    let expected = json!({
        "mine": "stays", "_nats.ver": "2.15.1", "_nats.level": "5", LEVEL: "0",
    });
    let config = json!({"name": "S", "metadata": client});
    let consumer = json!({"stream_name": "S", "config": {"name": "C", "metadata": client}});
    for (subject, request) in [
        ("STREAM.CREATE.S", config.clone()),
        ("STREAM.INFO.S", Value::Null),
        ("STREAM.UPDATE.S", config.clone()),
        ("CONSUMER.CREATE.S.C", consumer.clone()),
        ("CONSUMER.INFO.S.C", Value::Null),
        ("CONSUMER.CREATE.S.C", consumer),
    ] {
        assert_eq!(js.ask(subject, request).await["config"]["metadata"], expected, "{subject}");
    }
}

/// What needs a level raises it, and what no longer needs it lowers it.
async fn levels_that_change(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        js.raw.send("SUB $JS.EVENT.ADVISORY.CONSUMER.PAUSE.S.C 2\r\n").await;
        let stream = json!({"name": "S", "num_replicas": site.replicas});
        let with_ttl = json!({"name": "S", "num_replicas": site.replicas, "allow_msg_ttl": true});
        let scaled = |replicas: u8| {
            let config = json!({"durable_name": "C", "num_replicas": replicas});
            json!({"stream_name": "S", "config": config})
        };
        let consumer = scaled(site.replicas);
        let until = json!({"pause_until": "2050-01-01T00:00:00Z"});
        for (subject, request, level) in [
            ("STREAM.CREATE.S", &stream, "0"),
            ("STREAM.CREATE.S", &stream, "0"),
            ("STREAM.UPDATE.S", &stream, "0"),
            ("STREAM.UPDATE.S", &with_ttl, "1"),
            ("CONSUMER.CREATE.S.C", &consumer, "0"),
            ("CONSUMER.CREATE.S.C", &consumer, "0"),
            ("CONSUMER.PAUSE.S.C", &until, "1"),
            ("CONSUMER.PAUSE.S.C", &Value::Null, "0"),
            ("CONSUMER.CREATE.S.C", &scaled(1), "0"),
            ("CONSUMER.CREATE.S.C", &consumer, "0"),
        ] {
            if subject.starts_with("CONSUMER.PAUSE") {
                let request = if request.is_null() { String::new() } else { request.to_string() };
                js.send("$JS.API.CONSUMER.PAUSE.S.C", "_R.pause", "", &request).await;
                // The answer and the advisory, in whichever order.
                let mut subjects: Vec<_> =
                    js.raw.read_msgs(2).await.into_iter().map(|message| message.subject).collect();
                subjects.sort();
                assert_eq!(subjects, ["$JS.EVENT.ADVISORY.CONSUMER.PAUSE.S.C", "_R.pause"]);
            } else {
                let answer = js.ask(subject, request.clone()).await;
                assert_eq!(answer["config"]["metadata"][LEVEL], level, "{subject}");
            }
            site.settle().await;
            let kind =
                if subject.starts_with("STREAM") { "STREAM.INFO.S" } else { "CONSUMER.INFO.S.C" };
            let info =
                site.client.await_answer(kind, |info| info["cluster"]["desired"].is_null()).await;
            assert_eq!(info["config"]["metadata"][LEVEL], level, "{subject}");
        }
    }
}

async fn levels_that_clients_require(cx: Cx) {
    crate::exercises!("js_errors", "412|10185");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    for (level, is_supported) in [("5", true), ("0", true), ("6", false), ("x", false)] {
        let line = format!("Nats-Required-Api-Level: {level}\r\n");
        for subject in ["STREAM.CREATE.S", "STREAM.UPDATE.S", "STREAM.INFO.S"] {
            let request = if subject == "STREAM.INFO.S" { "" } else { "{\"name\":\"S\"}" };
            let answer = js.publish(&format!("$JS.API.{subject}"), &line, request).await;
            let answer: Value = serde_json::from_str(&answer).expect("an answer");
            let error = match is_supported {
                true => Value::Null,
                false => json!({
                    "code": 412, "err_code": 10185,
                    "description": "JetStream minimum api level required",
                }),
            };
            assert_eq!(answer["error"], error, "{subject} {level}");
        }
    }
}

async fn too_high_for_every_request(cx: Cx) {
    const LINE: &str = "Nats-Required-Api-Level: 9223372036854775807\r\n";
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["foo"], "allow_direct": true})).await;
    js.ask("CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": {"name": "C"}})).await;
    let mut code = async |subject: &str| {
        let answer = js.publish(&format!("$JS.API.{subject}"), LINE, "").await;
        let answer: Value = serde_json::from_str(&answer).expect("JSON");
        answer["error"]["err_code"].as_u64()
    };
    for subject in [
        "INFO",
        "STREAM.CREATE.S",
        "STREAM.UPDATE.S",
        "STREAM.NAMES",
        "STREAM.LIST",
        "STREAM.INFO.S",
        "STREAM.DELETE.S",
        "STREAM.PURGE.S",
        "STREAM.SNAPSHOT.S",
        "STREAM.RESTORE.S",
        "STREAM.MSG.DELETE.S",
        "STREAM.MSG.GET.S",
        "CONSUMER.CREATE.S",
        "CONSUMER.CREATE.S.C",
        "CONSUMER.DURABLE.CREATE.S.C",
        "CONSUMER.NAMES.S",
        "CONSUMER.LIST.S",
        "CONSUMER.INFO.S.C",
        "CONSUMER.DELETE.S.C",
        "CONSUMER.PAUSE.S.C",
        "CONSUMER.RESET.S.C",
        "CONSUMER.UNPIN.S.C",
    ] {
        assert_eq!(code(subject).await, Some(10185), "{subject}");
    }
    // What takes several servers is refused for that.
    for subject in [
        "STREAM.PEER.REMOVE.S",
        "STREAM.PEER.EVACUATE.S",
        "STREAM.CANCEL_MOVE.S",
        "STREAM.LEADER.STEPDOWN.S",
        "CONSUMER.LEADER.STEPDOWN.S.C",
    ] {
        assert_eq!(code(subject).await, Some(10010), "{subject}");
    }
    for subject in ["DIRECT.GET.S", "DIRECT.GET.S.foo", "CONSUMER.MSG.NEXT.S.C"] {
        js.send(&format!("$JS.API.{subject}"), "_R.status", LINE, "").await;
        let headers = js.answer_to("_R.status").await.headers.expect("headers");
        assert!(headers.starts_with("NATS/1.0 412 Required Api Level\r\n"), "{headers}");
    }
}
