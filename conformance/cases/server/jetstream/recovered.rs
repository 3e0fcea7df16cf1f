//! Streams whose configuration on disk is not one that this server would have taken.

use super::stream_configs::error;
use crate::Cx;
use crate::cases::js::{Js, ON};
use nats_server::base::Env;
use nats_server::base::duration::GoDuration;
use nats_server::model::{
    ConsumerConfig, FileConsumerInfo, FileStreamInfo, StreamConfig, StreamSource, Time,
};
use nats_server::store::file::build::{Builder, Place};
use nats_server::store::file::store::{FileStore, Options};
use nats_server::store::stream::StreamStore;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    wire subjects_with_spaces => ["TestJetStreamRecoverBadStreamSubjects"],
    wire mirrors_with_subjects => ["TestJetStreamRecoverBadMirrorConfigWithSubjects"],
    wire more_replicas_than_servers => ["TestJetStreamStreamRecoverReplicasNotSupported"],
    wire of_before_api_levels => ["TestJetStreamUpgradeStreamVersioning"],
    wire of_a_later_server => ["TestJetStreamOfflineStreamAndConsumerAfterDowngrade"],
    wire with_consumers_of_a_later_server => ["TestJetStreamOfflineStreamAndConsumerAfterDowngrade"],
}

/// Lays a stream into the store directory, where a server that starts will find it.
fn lay(cx: &Cx, config: StreamConfig) {
    let dir = cx.dir().join("js/jetstream/$G/streams").join(&config.name);
    std::fs::create_dir_all(dir.parent().expect("below the case's folder")).expect("a folder");
    let info = FileStreamInfo { config, ..FileStreamInfo::default() };
    let options = Options { keys: None, block_len_max: None };
    let mut store = FileStore::create(&Env::os(), &dir, &info, options, 0).expect("a store");
    store.stop().expect("it is written");
}

fn stream(name: &str, subjects: &[&str]) -> StreamConfig {
    StreamConfig {
        name: name.to_owned(),
        subjects: subjects.iter().map(|subject| (*subject).to_owned()).collect(),
        max_consumers: -1,
        max_msgs: -1,
        max_bytes: -1,
        max_msgs_per_subject: -1,
        max_msg_size: -1,
        duplicate_window: GoDuration(120_000_000_000),
        num_replicas: 1,
        ..StreamConfig::default()
    }
}

async fn subjects_with_spaces(cx: Cx) {
    lay(&cx, stream("S", &["foo", "bar", " baz "]));
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let info = js.ask("STREAM.INFO.S", Value::Null).await;
    assert_eq!(info["config"]["subjects"], json!(["foo", "bar", "baz"]));
    assert_eq!(js.publish("baz", "", "").await, "{\"stream\":\"S\",\"seq\":1}");
}

async fn mirrors_with_subjects(cx: Cx) {
    let mirror = Some(StreamSource { name: "S".to_owned(), ..StreamSource::default() });
    lay(&cx, StreamConfig { mirror, ..stream("M", &["foo", "bar", "baz"]) });
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let info = js.ask("STREAM.INFO.M", Value::Null).await;
    assert_eq!(info["config"]["subjects"], Value::Null);
    js.ask("STREAM.CREATE.T", json!({"name": "T", "subjects": ["foo"]})).await;
}

async fn more_replicas_than_servers(cx: Cx) {
    lay(&cx, StreamConfig { num_replicas: 3, ..stream("S", &["foo"]) });
    let server = cx.server(ON).await;
    server.allow_errors("Error recreating stream");
    let mut js = Js::new(&server).await;
    let answer = js.try_ask("STREAM.INFO.S", Value::Null).await;
    assert_eq!(error(&answer).as_deref(), Some("10059 stream not found"));
}

/// Servers before 2.11 wrote no API level. Who makes the stream again learns of none, but an update
/// adds it.
async fn of_before_api_levels(cx: Cx) {
    lay(&cx, stream("S", &["foo"]));
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let who = json!({"_nats.ver": "2.15.1", "_nats.level": "5"});
    let mut with_level = who.clone();
    with_level["_nats.req.level"] = json!("0");
    let mut config = json!({"name": "S", "subjects": ["foo"], "metadata": with_level});
    let again = js.ask("STREAM.CREATE.S", config.clone()).await;
    assert_eq!((&again["did_create"], &again["config"]["metadata"]), (&json!(true), &who));
    config["metadata"] = json!({});
    let updated = js.ask("STREAM.UPDATE.S", config).await;
    assert_eq!(updated["config"]["metadata"], with_level);
}

async fn of_a_later_server(cx: Cx) {
    crate::exercises!("js_errors", "500|10194");
    let mut config = stream("S", &["foo"]);
    config.metadata.insert("_nats.req.level".to_owned(), "99".to_owned());
    lay(&cx, config);
    lay(&cx, stream("other", &[]));
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let offline =
        "10194 stream is offline: unsupported - required API level: 99, current API level: 5";
    let answer = js.try_ask("STREAM.INFO.S", Value::Null).await;
    assert_eq!(error(&answer).as_deref(), Some(offline));
    let answer = js.try_ask("STREAM.UPDATE.S", json!({"name": "S", "subjects": ["foo"]})).await;
    assert_eq!(error(&answer).as_deref(), Some(offline));
    let names = js.ask("STREAM.NAMES", Value::Null).await["streams"].take();
    assert_eq!(names, json!(["S", "other"]));
    let list = js.ask("STREAM.LIST", Value::Null).await;
    assert_eq!(list["streams"].as_array().map(Vec::len), Some(1));
    assert_eq!(list["missing"], json!(["S"]));
    let reason = "unsupported - required API level: 99, current API level: 5";
    assert_eq!(list["offline"], json!({"S": reason}));
    // It still has its subjects, until it is deleted.
    let other = json!({"name": "T", "subjects": ["foo"]});
    let answer = js.try_ask("STREAM.CREATE.T", other.clone()).await;
    let text = "10065 subjects overlap with an existing stream";
    assert_eq!(error(&answer).as_deref(), Some(text));
    js.ask("STREAM.DELETE.S", Value::Null).await;
    js.ask("STREAM.CREATE.T", other).await;
}

async fn with_consumers_of_a_later_server(cx: Cx) {
    crate::exercises!("js_errors", "500|10195");
    let metadata =
        |level: &str| serde_json::from_value(serde_json::json!({"_nats.req.level": level}));
    let consumer = |name: &str, level: &str| FileConsumerInfo {
        name: name.to_owned(),
        created: Time::from_unix_ns(1_750_000_000 * 1_000_000_000),
        config: ConsumerConfig {
            name: name.to_owned(),
            durable_name: name.to_owned(),
            metadata: metadata(level).expect("a map"),
            ..ConsumerConfig::default()
        },
    };
    let dir = cx.dir().join("js/jetstream/$G/streams/S");
    let env = Env::os();
    let place = Place { fs: env.fs(), dir: &dir, keys: None, entropy: &mut |_| {} };
    let info = FileStreamInfo { config: stream("S", &["foo"]), ..FileStreamInfo::default() };
    let mut builder = Builder::new(place, &info).expect("a stream");
    for (name, level) in [("LATER", "99"), ("KNOWN", "0")] {
        builder.add_consumer(&consumer(name, level), None).expect("a consumer");
    }
    builder.finish().expect("it is written");

    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let answer = js.try_ask("STREAM.INFO.S", Value::Null).await;
    let text = "10194 stream is offline: stopped - unsupported consumer \"LATER\"";
    assert_eq!(error(&answer).as_deref(), Some(text));
    let reason = "unsupported - required API level: 99, current API level: 5";
    let answer = js.try_ask("CONSUMER.INFO.S.LATER", Value::Null).await;
    assert_eq!(error(&answer), Some(format!("10195 consumer is offline: {reason}")));
    let names = js.ask("CONSUMER.NAMES.S", Value::Null).await["consumers"].take();
    assert_eq!(names, json!(["LATER"]));
    let list = js.ask("CONSUMER.LIST.S", Value::Null).await;
    assert_eq!(list["consumers"], json!([]));
    assert_eq!(
        (&list["missing"], &list["offline"]),
        (&json!(["LATER"]), &json!({"LATER": reason}))
    );
}
