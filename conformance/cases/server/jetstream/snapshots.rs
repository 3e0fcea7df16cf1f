//! Streams as archives, and streams of archives: `STREAM.SNAPSHOT` and `STREAM.RESTORE`.

use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::cases::server::deployments::{Deployment, Topology};
use crate::kit::Server;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    wire there_and_back => ["TestJetStreamSnapshotsAPI", "TestJetStreamSnapshots"],
    wire of_streams_that_end_with_a_deleted_message => ["TestJetStreamSnapshotWithDeletedLastSeq"],
    wire of_streams_in_memory => [],
    wire that_nobody_answers_to => ["TestJetStreamSnapshotFailedAdvisoryHasError"],
    wire to_where_nobody_can_be => ["TestJetStreamSnapshotRejectsWildcardDeliverSubject", "TestJetStreamSnapshotNotificationRegistrationError"],
    wire that_are_damaged => ["TestJetStreamRestoreBadStream"],
    wire into_accounts_with_limits => ["TestJetStreamSnapshotsAPIRestoreLimits"],
    cluster that_make_no_sense_here => ["TestJetStreamInvalidRestoreRequests"],
    wire are_told => [],
    not_applicable "TestJetStreamSnapshotsAPIPerf" => "skipped by upstream; prints how fast a snapshot arrives, and asserts nothing",
}

/// Chunks have no text in them, so they are kept as the client sees them.
pub(super) struct Backup {
    pub(super) config: Value,
    pub(super) state: Value,
    pub(super) archive: Vec<u8>,
}

/// Takes a snapshot, with answers to every chunk that wants one.
pub(super) async fn backup(server: &Server, stream: &str, more: Value) -> Backup {
    let client = server.client().await;
    let mut chunks = client.subscribe("snapshot").await.expect("a subscription");
    let mut request = json!({"deliver_subject": "snapshot"});
    for (name, value) in more.as_object().expect("an object") {
        request[name] = value.clone();
    }
    let subject = format!("$JS.API.STREAM.SNAPSHOT.{stream}");
    let answer = client.request(subject, request.to_string().into()).await.expect("an answer");
    let mut answer: Value = serde_json::from_slice(&answer.payload).expect("JSON");
    assert_eq!(answer["error"], Value::Null);
    let mut archive = Vec::new();
    loop {
        let chunk = futures_util::StreamExt::next(&mut chunks).await.expect("a chunk");
        if chunk.payload.is_empty() {
            return Backup {
                config: answer["config"].take(),
                state: answer["state"].take(),
                archive,
            };
        }
        archive.extend_from_slice(&chunk.payload);
        if let Some(reply) = chunk.reply {
            client.publish(reply, "".into()).await.expect("an open connection");
        }
    }
}

/// Restores a stream; the answer to the request if that refuses, else the last one.
pub(super) async fn restore(server: &Server, stream: &str, backup: &Backup) -> Value {
    let client = server.client().await;
    let request = json!({"config": backup.config, "state": backup.state}).to_string();
    let subject = format!("$JS.API.STREAM.RESTORE.{stream}");
    let answer = client.request(subject, request.into()).await.expect("an answer");
    let answer: Value = serde_json::from_slice(&answer.payload).expect("JSON");
    if !answer["error"].is_null() {
        assert_eq!(answer["deliver_subject"], "");
        return answer;
    }
    let to = answer["deliver_subject"].as_str().expect("a subject").to_owned();
    for chunk in backup.archive.chunks(700) {
        let answer = client.request(to.clone(), chunk.to_vec().into()).await.expect("an answer");
        assert_eq!(answer.payload, "");
    }
    let answer = client.request(to, "".into()).await.expect("an answer");
    serde_json::from_slice(&answer.payload).expect("JSON")
}

/// A stream with some messages, some of which are gone.
async fn fill(js: &mut Js, storage: &str) {
    let config = json!({"subjects": ["foo", "bar"], "max_msgs": 1000, "storage": storage});
    js.create("S", config).await;
    for at in 0..60 {
        js.publish(["foo", "bar"][at % 2], "Some: header\r\n", &format!("Hello World {at}")).await;
    }
    for seq in 10..20 {
        js.ask("STREAM.MSG.DELETE.S", json!({"seq": seq})).await;
    }
}

async fn there_and_back(cx: Cx) {
    crate::exercises!("gap_areas", "7.4");
    crate::exercises!("js_api", "$JS.API.STREAM.SNAPSHOT.*", "$JS.API.STREAM.RESTORE.*");
    crate::exercises!(
        "js_api",
        "$JS.SNAPSHOT.ACK.<stream>.<id>",
        "$JS.SNAPSHOT.RESTORE.<stream>.<id>"
    );
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    fill(&mut js, "file").await;
    let info = js.ask("STREAM.INFO.S", json!({"deleted_details": true})).await;
    for more in [json!({}), json!({"chunk_size": 1024, "window_size": 2048, "jsck": true})] {
        let backup = backup(&server, "S", more).await;
        assert_eq!(backup.state["messages"], 50);
        let taken = restore(&server, "S", &backup).await;
        assert_eq!(taken["error"]["err_code"], 10130, "there is one");
        js.ask("STREAM.DELETE.S", Value::Null).await;
        let answer = restore(&server, "S", &backup).await;
        assert_eq!(answer["type"], "io.nats.jetstream.api.v1.stream_create_response");
        assert_eq!(answer["config"], info["config"]);
        let restored = js.ask("STREAM.INFO.S", json!({"deleted_details": true})).await;
        assert_eq!(restored["state"], info["state"]);
        let message = js.stored("S", 5).await.expect("a message");
        assert_eq!((&*message.headers, &*message.payload), ("Some: header\r\n", "Hello World 4"));
        assert_eq!(js.publish("foo", "", "").await, "{\"stream\":\"S\",\"seq\":61}");
        js.ask("STREAM.MSG.DELETE.S", json!({"seq": 61})).await;
        js.ask("STREAM.DELETE.S", Value::Null).await;
        let answer = restore(&server, "S", &backup).await;
        assert_eq!(answer["state"]["last_seq"], 60);
    }
    // Under another name too.
    let mut other = backup(&server, "S", json!({})).await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    other.config["name"] = json!("T");
    let answer = restore(&server, "T", &other).await;
    assert_eq!(
        (&answer["config"]["name"], &answer["state"]["messages"]),
        (&json!("T"), &json!(50))
    );
}

async fn of_streams_that_end_with_a_deleted_message(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("foo", json!({})).await;
    for _ in 0..10 {
        js.publish("foo", "", "hello").await;
    }
    js.ask("STREAM.MSG.DELETE.foo", json!({"seq": 10})).await;
    let backup = backup(&server, "foo", json!({})).await;
    assert_eq!((&backup.state["messages"], &backup.state["last_seq"]), (&json!(9), &json!(10)));
    js.ask("STREAM.DELETE.foo", Value::Null).await;
    restore(&server, "foo", &backup).await;
    assert_eq!(js.extent("foo").await, [9, 1, 10]);
}

async fn of_streams_in_memory(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.STREAM.SNAPSHOT.*");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    fill(&mut js, "memory").await;
    let info = js.ask("STREAM.INFO.S", json!({"deleted_details": true})).await;
    let backup = backup(&server, "S", json!({"no_consumers": true})).await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    let answer = restore(&server, "S", &backup).await;
    assert_eq!(answer["config"]["storage"], "memory");
    let restored = js.ask("STREAM.INFO.S", json!({"deleted_details": true})).await;
    assert_eq!(restored["state"], info["state"]);
    assert_eq!(js.publish("foo", "", "").await, "{\"stream\":\"S\",\"seq\":61}");
}

async fn that_nobody_answers_to(cx: Cx) {
    let server = cx.server(ON).await;
    server.allow_errors("no flow response");
    let mut js = Js::new(&server).await;
    js.create("foo", json!({})).await;
    // Noise does not get smaller.
    let mut noise = 1_u32;
    for _ in 0..20 {
        let mut letter = || {
            noise = noise.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            char::from(b' ' + (noise >> 24) as u8 % 95)
        };
        let payload: String = (0..4096).map(|_| letter()).collect();
        js.publish("foo", "", &payload).await;
    }
    js.raw.send("SUB $JS.EVENT.ADVISORY.STREAM.SNAPSHOT_COMPLETE.foo 2\r\nSUB chunks 3\r\n").await;
    let request = json!({"deliver_subject": "chunks", "chunk_size": 1024, "window_size": 1024});
    js.ask("STREAM.SNAPSHOT.foo", request).await;
    let chunk = js.raw.read_msg().await;
    assert_eq!(chunk.subject, "chunks");
    assert!(chunk.reply.is_some_and(|reply| reply.ends_with(".1024.1")));
    let mut last = [js.raw.read_msg().await, js.raw.read_msg().await];
    last.sort_by(|a, b| b.subject.cmp(&a.subject));
    assert_eq!(last[0].headers.as_deref(), Some("NATS/1.0 408 No Flow Response\r\n\r\n"));
    let told: Value = serde_json::from_str(&last[1].payload).expect("JSON");
    assert_eq!((&told["stream"], &told["error"]), (&json!("foo"), &json!("no flow response")));
}

async fn to_where_nobody_can_be(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("foo", json!({})).await;
    for subject in ["", "snap.*", "snap.>", "a..b", "a b"] {
        let answer = js.try_ask("STREAM.SNAPSHOT.foo", json!({"deliver_subject": subject})).await;
        assert_eq!(answer["error"]["err_code"], 10015, "{subject:?}");
    }
    for (stream, request, code) in [
        ("foo", Value::Null, 10003),
        ("none", json!({"deliver_subject": "a"}), 10059),
        ("foo", json!({"subject": "a"}), 10025),
    ] {
        let answer = js.try_ask(&format!("STREAM.SNAPSHOT.{stream}"), request).await;
        assert_eq!(answer["error"]["err_code"], code);
    }
}

async fn that_are_damaged(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    fill(&mut js, "file").await;
    let whole = backup(&server, "S", json!({})).await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    let with = |archive: &[u8]| Backup {
        config: whole.config.clone(),
        state: whole.state.clone(),
        archive: archive.to_vec(),
    };
    let mut changed = whole.archive.clone();
    let middle = changed.len() / 2;
    changed[middle] ^= 1;
    for archive in [&whole.archive[..middle], &changed[..], &b"garbage"[..], &b""[..]] {
        let answer = restore(&server, "S", &with(archive)).await;
        assert_eq!(answer["error"]["err_code"], 10062);
        let text = answer["error"]["description"].as_str().expect("text");
        assert!(text.starts_with("restore failed: "), "{text}");
        assert_eq!(js.ask("STREAM.NAMES", Value::Null).await["streams"], Value::Null);
    }
    assert_eq!(restore(&server, "S", &whole).await["state"]["messages"], 50);
}

/// A server that gives its only account these limits.
fn limited(limits: &str) -> String {
    format!(
        "jetstream {{ max_mem_store: 2MB, max_file_store: 8MB, store_dir: '{{dir}}/small' }}
        no_auth_user: u
        accounts {{ ONE {{ users: [{{ user: u, password: p }}], jetstream: {{ {limits} }} }} }}"
    )
}

async fn into_accounts_with_limits(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    fill(&mut js, "file").await;
    let backup = backup(&server, "S", json!({})).await;
    let small = cx.server(&limited("max_store: 1024")).await;
    small.allow_errors("resource limits exceeded");
    let answer = restore(&small, "S", &backup).await;
    assert_eq!(answer["error"]["err_code"], 10047);
    let mut js = Js::new(&small).await;
    assert_eq!(js.ask("INFO", Value::Null).await["storage"], 0);
}

async fn that_make_no_sense_here(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let account = "no_auth_user: u\naccounts { ONE {
            users: [{user: u, password: p}], jetstream { max_store: 1MB, max_streams: 1 }
        } }";
        let limits = "max_mem_store: 2MB, max_file_store: 8MB";
        let site = Deployment::start_with(&cx, topology, limits, account).await;
        let mut js = Js::new(site.server()).await;
        let request = |max_bytes: u64, replicas: u8| {
            json!({
                "config": {
                    "name": "fail", "storage": "file", "max_bytes": max_bytes, "num_replicas": replicas,
                },
            })
        };
        for (request, text) in [
            (request(1024, 6), "maximum replicas is 5"),
            (request(2 << 20, site.replicas), "insufficient storage resources available"),
            (json!({"config": {"name": "other"}}), "stream name in subject does not match request"),
            (json!({}), "bad request"),
        ] {
            let answer = js.try_ask("STREAM.RESTORE.fail", request).await;
            assert_eq!(answer["error"]["description"], text);
            assert_eq!(answer["deliver_subject"], "");
        }
        site.create("stream", json!({"max_bytes": 1024})).await;
        let answer = js.try_ask("STREAM.RESTORE.fail", request(1024, 1)).await;
        assert_eq!(answer["error"]["description"], "maximum number of streams reached");
    }
}

async fn are_told(cx: Cx) {
    crate::exercises!(
        "events",
        "$JS.EVENT.ADVISORY.STREAM.SNAPSHOT_CREATE.<stream>",
        "$JS.EVENT.ADVISORY.STREAM.SNAPSHOT_COMPLETE.<stream>",
        "$JS.EVENT.ADVISORY.STREAM.RESTORE_CREATE.<stream>",
        "$JS.EVENT.ADVISORY.STREAM.RESTORE_COMPLETE.<stream>"
    );
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    fill(&mut js, "file").await;
    let mut listener = server.raw_connected().await;
    listener.send("SUB $JS.EVENT.ADVISORY.STREAM.*.S 1\r\n").await;
    listener.flush().await;
    let backup = backup(&server, "S", json!({})).await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    restore(&server, "S", &backup).await;
    let mut told = std::collections::BTreeMap::new();
    for message in listener.read_msgs(6).await {
        let event: Value = serde_json::from_str(&message.payload).expect("JSON");
        let name = message.subject.split('.').nth(4).expect("a name").to_owned();
        told.insert(name, event);
    }
    for (name, kind) in [
        ("SNAPSHOT_CREATE", "snapshot_create"),
        ("SNAPSHOT_COMPLETE", "snapshot_complete"),
        ("DELETED", "stream_action"),
        ("RESTORE_CREATE", "restore_create"),
        ("RESTORE_COMPLETE", "restore_complete"),
        ("CREATED", "stream_action"),
    ] {
        let event = &told[name];
        assert_eq!(event["type"], format!("io.nats.jetstream.advisory.v1.{kind}"));
        assert_eq!(event["stream"], "S");
        assert_eq!(event["client"]["kind"] == "Client", !kind.ends_with("action"), "{event}");
    }
    assert_eq!(told["SNAPSHOT_CREATE"]["state"]["messages"], 50);
    assert_eq!(told["RESTORE_COMPLETE"]["bytes"], backup.archive.len());
    assert_eq!(told["SNAPSHOT_COMPLETE"]["error"], Value::Null);
}
