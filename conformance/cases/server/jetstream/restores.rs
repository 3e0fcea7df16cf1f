//! Archives that a case makes itself, and streams while they are restored.

use super::reading::{holds, publish};
use super::snapshots::{Backup, backup, restore};
use crate::Cx;
use crate::cases::js::{Js, ON, ack};
use crate::cases::server::jetstream_cluster::cluster::cluster;
use crate::cases::server::jetstream_cluster::replicas::restart_with_snapshots;
use crate::kit::{PATIENCE, Server, eventually};
use jiff::{SignedDuration, Timestamp};
use nats_server::base::Env;
use nats_server::model::StreamState;
use nats_server::store::archive::{Entry, Reader, Writer};
use nats_server::store::file::snapshot::{Source, snapshot};
use nats_server::store::s2_stream::{Packer, Unpacker};
use serde_json::{Value, json};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

crate::cases! {
    "server/jetstream_test.go",
    wire take_nothing_else_meanwhile => [
        "TestJetStreamRestoreV2StagesStreamIngressAndSources",
        "TestJetStreamRestoreV2StagesConsumerActivation",
    ],
    wire consumers_take_their_first_ack => [],
    wire not_onto_subjects_that_were_taken_meanwhile => [],
    wire two_at_once_do_not_mix => [],
    wire run_no_schedule_meanwhile => ["TestJetStreamRestoreV2DefersSchedulesUntilReady"],
    wire as_large_as_the_account_allows => ["TestJetStreamSnapshotV2RestoreAtAccountReservationLimit"],
    wire keep_what_has_expired_used_up => ["TestJetStreamRestoreSkipsExpiredLastSeq"],
    wire keep_ephemeral_consumers_ephemeral => ["TestJetStreamSnapshotV2MemoryEphemeralConsumerRemainsEphemeral"],
    library no_consumer_is_ahead_of_its_stream => ["TestJetStreamSnapshotV2ClampsConsumerStateToStream"],
    cluster without_api_levels_in_a_cluster => ["server/jetstream_versioning_test.go::TestJetStreamMetadataStreamRestoreAndRestartCluster"],
    wire of_servers_without_api_levels => ["server/jetstream_versioning_test.go::TestJetStreamMetadataStreamRestoreAndRestart"],
    not_applicable "TestJetStreamRestoreV2MalformedConsumerStateCompletesConsumer" => "looks at a stream of which a part was restored; here an archive is restored whole or not at all (docs/deviations.md, restore-verified)",
}

/// An entry that is no message.
fn document(name: &str, content: &Value) -> (Entry, Vec<u8>) {
    let content = content.to_string().into_bytes();
    let (name, payload_size) = (name.as_bytes().to_vec(), content.len() as u64);
    (Entry { name, payload_size, ..Entry::default() }, content)
}

fn message(sequence: u64, subject: &str, headers: &str, payload: &str) -> (Entry, Vec<u8>) {
    let entry = Entry {
        name: subject.as_bytes().to_vec(),
        timestamp: Timestamp::now().as_nanosecond() as i64,
        sequence,
        header_size: headers.len() as u64,
        payload_size: payload.len() as u64,
    };
    (entry, format!("{headers}{payload}").into_bytes())
}

/// An archive in two parts: the second one begins behind so many entries.
fn archive(mut entries: Vec<(Entry, Vec<u8>)>, first: usize) -> [Vec<u8>; 2] {
    entries.push((Entry::default(), Vec::new()));
    let plain = |entries: &[(Entry, Vec<u8>)]| {
        let mut writer = Writer::new(Vec::new());
        for (entry, content) in entries {
            writer.entry(entry).expect("an entry");
            writer.write(content).expect("its content");
        }
        writer.finish().expect("an archive")
    };
    let pack = |bytes: &[u8]| {
        let mut packer = Packer::new(Vec::new());
        packer.write_all(bytes).expect("written");
        packer.finish().expect("packed")
    };
    let (begin, whole) = (plain(&entries[..first]), plain(&entries));
    [pack(&begin), pack(&whole[begin.len()..])]
}

/// A restore whose archive comes bit by bit.
struct Restoring {
    client: async_nats::Client,
    to: String,
}

impl Restoring {
    async fn begin(server: &Server, config: Value) -> Self {
        let client = server.client().await;
        let name = config["name"].as_str().expect("a name").to_owned();
        let request = json!({"config": config}).to_string();
        let subject = format!("$JS.API.STREAM.RESTORE.{name}");
        let answer = client.request(subject, request.into()).await.expect("an answer");
        let answer: Value = serde_json::from_slice(&answer.payload).expect("JSON");
        assert_eq!(answer["error"], Value::Null);
        Self { client, to: answer["deliver_subject"].as_str().expect("a subject").to_owned() }
    }

    /// Sends a chunk; what is answered once it has been read.
    async fn send(&self, chunk: Vec<u8>) -> String {
        let answer = self.client.request(self.to.clone(), chunk.into()).await.expect("an answer");
        String::from_utf8(answer.payload.to_vec()).expect("text")
    }

    /// Says that there is no more; the stream that was restored.
    async fn end(self) -> Value {
        let answer: Value = serde_json::from_str(&self.send(Vec::new()).await).expect("JSON");
        assert_eq!(answer["error"], Value::Null);
        answer
    }
}

/// The first consumer must not deliver while its acks would find no stream yet.
async fn consumers_take_their_first_ack(cx: Cx) {
    crate::exercises!("gap_areas", "4.7");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    js.create("S", json!({})).await;
    publish(&mut js, "S", 1).await;
    for n in 0..50 {
        let config = json!({"durable_name": format!("c{n}"), "deliver_subject": "out", "ack_policy": "explicit"});
        js.ask(&format!("CONSUMER.CREATE.S.c{n}"), json!({"stream_name": "S", "config": config}))
            .await;
    }
    let saved = backup(&server, "S", json!({})).await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    let (client, mut listener) = (server.client().await, server.raw_connected().await);
    listener.send("SUB out 1\r\n").await;
    listener.flush().await;
    let acknowledge = async {
        let reply = listener.read_msg().await.reply.expect("an ack subject");
        client.request(reply, "+ACK".into()).await.expect("a confirmation");
    };
    tokio::join!(restore(&server, "S", &saved), acknowledge);
}

async fn not_onto_subjects_that_were_taken_meanwhile(cx: Cx) {
    crate::exercises!("gap_areas", "4.7");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let config = json!({"name": "S", "subjects": ["s"], "storage": "file"});
    let restoring = Restoring::begin(&server, config).await;
    js.create("X", json!({"subjects": ["s"]})).await;
    let mut answer =
        restoring.send(archive(vec![document("state.json", &json!({}))], 1).concat()).await;
    if answer.is_empty() {
        answer = restoring.send(Vec::new()).await;
    }
    assert!(answer.contains("subjects overlap"), "{answer}");
    assert_eq!(js.ask("STREAM.NAMES", Value::Null).await["streams"], json!(["X"]));
}

async fn two_at_once_do_not_mix(cx: Cx) {
    crate::exercises!("gap_areas", "4.7");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    // With this limit, the messages fill three blocks.
    let config = json!({"name": "S", "storage": "file", "max_bytes": 100_000});
    let state = json!({"messages": 80, "first_seq": 1, "last_seq": 80});
    let mut entries = vec![document("state.json", &state)];
    entries.extend((1..=80).map(|seq| message(seq, "S", "", &"x".repeat(1000))));
    let first = Restoring::begin(&server, config.clone()).await;
    let second = Restoring::begin(&server, config).await;
    let [most, rest] = archive(entries.clone(), 70);
    let [little, _] = archive(entries, 2);
    assert_eq!(first.send(most).await, "");
    // Upstream answers a chunk before it has created the stream.
    eventually(PATIENCE, async || {
        !cx.on_upstream() || js.try_ask("STREAM.INFO.S", Value::Null).await["error"].is_null()
    })
    .await;
    second.send(little).await;
    assert_eq!(first.send(rest).await, "");
    first.end().await;
    assert_eq!(js.extent("S").await, [80, 1, 80]);
    let answer = second.send(Vec::new()).await;
    assert!(answer.contains("10130"), "{answer}");
}

async fn take_nothing_else_meanwhile(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("ORIGIN", json!({})).await;
    publish(&mut js, "ORIGIN", 1).await;
    for storage in ["memory", "file"] {
        let mut listener = server.raw_connected().await;
        listener.send("SUB deliver 1\r\n").await;
        listener.flush().await;
        let state = json!({"messages": 1, "first_seq": 1, "last_seq": 1, "consumer_count": 1});
        let consumer = json!({
            "config": {
                "name": "C", "durable_name": "C", "deliver_subject": "deliver",
                "ack_policy": "explicit", "ack_wait": 20_000_000,
            },
            "state": {
                "delivered": {"consumer_seq": 1, "stream_seq": 1},
                "ack_floor": {"consumer_seq": 0, "stream_seq": 0},
                "pending": {"1": {"Sequence": 1, "Timestamp": 1_750_000_000_000_000_000_u64}},
            },
        });
        let entries = vec![
            document("state.json", &state),
            document("consumers/C", &consumer),
            message(1, "foo", "", "archived"),
        ];
        let [begin, rest] = archive(entries, 2);
        let config = json!({
            "name": "S", "subjects": ["foo"], "storage": storage, "sources": [{"name": "ORIGIN"}],
        });
        let restoring = Restoring::begin(&server, config).await;
        assert_eq!(restoring.send(begin).await, "");
        assert_eq!(js.publish("foo", "", "too early").await, "", "nobody subscribes");
        listener.expect_nothing(Duration::from_millis(100)).await;
        assert_eq!(restoring.send(rest).await, "");
        restoring.end().await;
        // Now it goes on: with what its consumer had not acknowledged, and with its origin.
        let again = listener.read_msg().await;
        assert_eq!(again.payload, "archived");
        let reply = again.reply.expect("a message of a consumer");
        assert!(reply.starts_with("$JS.ACK.S.C.2.1.2."), "{reply}");
        js.publish(&reply, "", "").await;
        holds(&mut js, "S", [2, 1, 2]).await;
        assert_eq!(js.stored("S", 1).await.expect("a message").payload, "archived");
        assert_eq!(js.stored("S", 2).await.expect("a message").subject, "ORIGIN");
        assert_eq!(js.publish("foo", "", "in time").await, ack("S", 3));
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn run_no_schedule_meanwhile(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    for storage in ["memory", "file"] {
        let due = Timestamp::now() + SignedDuration::from_millis(200);
        let lines = format!("Nats-Schedule: @at {due}\r\nNats-Schedule-Target: foo.target\r\n");
        let headers = format!("NATS/1.0\r\n{lines}\r\n");
        let entries = vec![
            document("state.json", &json!({"messages": 2, "first_seq": 1, "last_seq": 2})),
            message(1, "foo.schedule", &headers, "scheduled"),
            message(2, "foo.other", "", "archived"),
        ];
        let [begin, rest] = archive(entries, 2);
        let config = json!({
            "name": "S", "subjects": ["foo.>"], "storage": storage, "allow_msg_schedules": true,
        });
        let restoring = Restoring::begin(&server, config).await;
        assert_eq!(restoring.send(begin).await, "");
        eventually(PATIENCE, async || Timestamp::now() > due + SignedDuration::from_millis(100))
            .await;
        assert_eq!(restoring.send(rest).await, "");
        restoring.end().await;
        holds(&mut js, "S", [2, 2, 3]).await;
        assert_eq!(js.stored("S", 2).await.expect("a message").subject, "foo.other");
        assert_eq!(js.stored("S", 3).await.expect("a message").subject, "foo.target");
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn as_large_as_the_account_allows(cx: Cx) {
    const GB: u64 = 1 << 30;
    let config = format!(
        "jetstream {{ store_dir: '{{dir}}/js', max_file_store: {} }}
        no_auth_user: u
        accounts {{ A {{
            users: [{{ user: u, password: p }}], jetstream: {{ max_store: {GB} }}
        }} }}",
        2 * GB
    );
    let server = cx.server(&config).await;
    let state = json!({"messages": 1, "bytes": GB, "first_seq": 1, "last_seq": 1});
    let entries = vec![document("state.json", &state), message(1, "foo", "", "archived")];
    let config = json!({"name": "S", "subjects": ["foo"], "storage": "file", "max_bytes": GB});
    let backup = Backup { config, state, archive: archive(entries, 0).concat() };
    assert_eq!(restore(&server, "S", &backup).await["state"]["messages"], 1);
    let info = Js::new(&server).await.ask("INFO", Value::Null).await;
    assert_eq!(info["reserved_storage"], GB);
    assert_eq!(server.json("/jsz").await["reserved_storage"], GB);
}

async fn keep_what_has_expired_used_up(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["foo"], "allow_msg_ttl": true})).await;
    js.publish("foo", "", "stays").await;
    js.publish("foo", "Nats-TTL: 1s\r\n", "goes").await;
    let backup = backup(&server, "S", json!({})).await;
    assert_eq!((&backup.state["messages"], &backup.state["last_seq"]), (&json!(2), &json!(2)));
    holds(&mut js, "S", [1, 1, 2]).await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    restore(&server, "S", &backup).await;
    assert_eq!(js.extent("S").await, [1, 1, 2]);
    assert_eq!(js.publish("foo", "", "next").await, ack("S", 3));
}

async fn keep_ephemeral_consumers_ephemeral(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.raw.send("SUB deliver 2\r\n").await;
    js.create("S", json!({"subjects": ["foo"], "storage": "memory"})).await;
    let config = json!({"name": "E", "deliver_subject": "deliver", "ack_policy": "explicit"});
    js.ask("CONSUMER.CREATE.S.E", json!({"stream_name": "S", "config": config})).await;
    for _ in 0..2 {
        let backup = backup(&server, "S", json!({})).await;
        js.ask("STREAM.DELETE.S", Value::Null).await;
        restore(&server, "S", &backup).await;
        let consumer = js.ask("CONSUMER.INFO.S.E", Value::Null).await["config"].take();
        assert_eq!((&consumer["name"], &consumer["durable_name"]), (&json!("E"), &Value::Null));
    }
}

/// A snapshot ends with the stream's last message when it began. Consumers have gone on since.
fn no_consumer_is_ahead_of_its_stream() {
    let env = Env::os();
    let none = Path::new("none");
    let source = Source { fs: env.fs(), messages_dir: none, stream: "S", keys: None, blocks: &[] };
    let state = StreamState { first_seq: 1, last_seq: 1, ..StreamState::default() };
    let consumer = json!({
        "config": {"name": "C", "durable_name": "C", "ack_policy": "explicit"},
        "state": {
            "delivered": {"consumer_seq": 3, "stream_seq": 3},
            "ack_floor": {"consumer_seq": 2, "stream_seq": 2},
            "pending": {"3": {"Sequence": 3, "Timestamp": 1}},
            "redelivered": {"1": 2, "3": 2},
        },
    });
    let consumer = serde_json::from_value(consumer).expect("a consumer");
    let mut archive = Vec::new();
    let mut sink = |chunk: &[u8]| archive.write_all(chunk);
    snapshot(source, &state, &[consumer], 0, 1024, &mut sink).expect("an archive");
    let mut reader = Reader::new(Unpacker::new(&archive[..]));
    reader.next_entry().expect("readable").expect("the stream's state");
    let entry = reader.next_entry().expect("readable").expect("the consumer");
    assert_eq!(entry.name, b"consumers/C");
    let mut content = Vec::new();
    reader.read_to_end(&mut content).expect("readable");
    let state = serde_json::from_slice::<Value>(&content).expect("JSON")["state"].take();
    assert_eq!(state["delivered"], json!({"consumer_seq": 3, "stream_seq": 1}));
    assert_eq!(state["ack_floor"], json!({"consumer_seq": 2, "stream_seq": 1}));
    assert_eq!((&state["pending"], &state["redelivered"]), (&Value::Null, &json!({"1": 2})));
}

/// A tar file with this file in it, as servers before 2.15 made archives.
fn tar(name: &str, content: &[u8]) -> Vec<u8> {
    let mut head = [0; 512];
    let mut put =
        |at: usize, text: &str| head[at..at + text.len()].copy_from_slice(text.as_bytes());
    put(0, name);
    put(100, "0000600\0");
    put(124, &format!("{:011o}\0", content.len()));
    put(136, "00000000000\0");
    // The sum is that of a head with blanks in its place.
    put(148, "        ");
    put(156, "0");
    put(257, "ustar\x0000");
    let sum: u32 = head.iter().map(|byte| u32::from(*byte)).sum();
    head[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    let mut file = [&head[..], content].concat();
    // Files end with a block, the archive with two empty ones.
    file.resize(file.len().next_multiple_of(512) + 1024, 0);
    file
}

async fn of_servers_without_api_levels(cx: Cx) {
    let mut server = cx.server(ON).await;
    let config = json!({
        "name": "S", "retention": "limits", "storage": "file", "num_replicas": 1,
    });
    let mut packer = Packer::new(Vec::new());
    packer.write_all(&tar("meta.inf", config.to_string().as_bytes())).expect("written");
    let restoring = Restoring::begin(&server, config).await;
    assert_eq!(restoring.send(packer.finish().expect("packed")).await, "");
    let restored = restoring.end().await;
    // Only who answers is in it.
    let metadata = json!({"_nats.ver": "2.15.1", "_nats.level": "5"});
    assert_eq!(restored["config"]["metadata"], metadata);
    for _ in 0..2 {
        let info = Js::new(&server).await.ask("STREAM.INFO.S", Value::Null).await;
        assert_eq!(info["config"]["metadata"], metadata);
        server.stop().await;
        server = cx.server(ON).await;
    }
}

async fn without_api_levels_in_a_cluster(cx: Cx) {
    let mut cluster = cluster(&cx, 3).await;
    let config = json!({"name": "S", "retention": "limits", "storage": "file", "num_replicas": 3});
    let mut packer = Packer::new(Vec::new());
    packer.write_all(&tar("meta.inf", config.to_string().as_bytes())).expect("written");
    let js = cluster.js(0).await;
    let mut answer = Value::Null;
    // The leader places nothing on a server before it has its statistics.
    eventually(PATIENCE, async || {
        answer = js.try_ask("STREAM.RESTORE.S", json!({"config": config})).await;
        answer["error"].is_null()
    })
    .await;
    let to = answer["deliver_subject"].as_str().unwrap();
    for chunk in [packer.finish().expect("packed"), Vec::new()] {
        // The interest in the chunks may come after the answer.
        eventually(PATIENCE, async || {
            js.client.request(to.to_owned(), chunk.clone().into()).await.is_ok()
        })
        .await;
    }
    let metadata = json!({"_nats.ver": "2.15.1", "_nats.level": "5"});
    let is_whole = |info: &Value| info["cluster"]["replicas"][1]["current"] == true;
    assert_eq!(js.await_answer("STREAM.INFO.S", is_whole).await["config"]["metadata"], metadata);
    let js = restart_with_snapshots(&mut cluster).await;
    assert_eq!(js.await_answer("STREAM.INFO.S", is_whole).await["config"]["metadata"], metadata);
}
