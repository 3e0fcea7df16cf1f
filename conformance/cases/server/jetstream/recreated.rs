//! Mirrors and sources whose origin goes, comes again, or gives up its subjects.

use super::reading::{holds, publish};
use super::snapshots::{backup, restore};
use super::stream_configs::{error, update_refusal};
use crate::Cx;
use crate::cases::js::{Js, ON, ack};
use crate::cases::server::deployments::{Deployment, Topology};
use crate::kit::eventually;
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_test.go",
    cluster mirrors_take_over => ["TestJetStreamPromoteMirrorDeletingOrigin", "TestJetStreamPromoteMirrorUpdatingOrigin"],
    wire sources_begin_anew => ["TestJetStreamSourceStreamRecreated", "TestJetStreamSourceStreamRecreatedRespectsStartSeq"],
    cluster replicated_sources_begin_anew => ["TestJetStreamSourceStreamRecreated", "TestJetStreamSourceStreamRecreatedRespectsStartSeq"],
    better mirrors_tell => "recreated-mirror",
    better sources_go_on_after_a_restore => "restored-origin",
    better empty_at_once => "recreated-at-once",
    wire consumers_that_do_not_fit => ["TestJetStreamDurableStreamMirrorAndSourceIncorrectConsumerConfig"],
}

/// How long a stream takes to notice that an origin is gone, and to ask for it again.
const NOTICED: Duration = Duration::from_secs(40);

async fn mirrors_take_over(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        site.keep_folders().await;
        for deletes in [true, false] {
            site.create("O", json!({"subjects": ["foo"]})).await;
            site.create("M", json!({"mirror": {"name": "O"}})).await;
            assert_eq!(js.publish("foo", "", "").await, ack("O", 1));
            holds(&mut js, "M", [1, 1, 1]).await;
            let promoted = json!({"name": "M", "subjects": ["foo"], "num_replicas": site.replicas});
            let text = "10065 subjects overlap with an existing stream";
            assert_eq!(update_refusal(&mut js, promoted.clone()).await, text);
            if deletes {
                site.delete("O").await;
            } else {
                site.update("O", json!({"name": "O", "subjects": ["bar"]})).await;
            }
            let config = site.update("M", promoted).await["config"].take();
            assert_eq!((&config["subjects"], &config["mirror"]), (&json!(["foo"]), &Value::Null));
            assert_eq!(js.ask("STREAM.INFO.M", Value::Null).await["mirror"], Value::Null);
            // What its origin takes from now on is not its own.
            if !deletes {
                assert_eq!(js.publish("bar", "", "").await, ack("O", 2));
                site.delete("O").await;
            }
            assert_eq!(js.publish("foo", "", "").await, ack("M", 2));
            assert_eq!(js.extent("M").await, [2, 1, 2]);
            site.delete("M").await;
        }
    }
}

/// A stream of the same name begins at 1 again: what it has is new, although the sequences are not.
async fn sources_begin_anew(cx: Cx) {
    crate::exercises!("field_statements", "F20");
    sources_of_recreated_origins(cx, Topology::Single).await;
}

async fn replicated_sources_begin_anew(cx: Cx) {
    sources_of_recreated_origins(cx, Topology::R3).await;
}

async fn sources_of_recreated_origins(cx: Cx, topology: Topology) {
    let site = Deployment::start(&cx, topology).await;
    let mut js = Js::new(site.server()).await;
    let deliver = |name: &str| format!("deliver.{name}");
    // By retention, by whether the consumer is the operator's, and by where the source begins.
    let kinds = [
        ("LIMITS", "limits", false, 0),
        ("INTEREST", "interest", false, 0),
        ("QUEUE", "workqueue", false, 0),
        ("DURABLE", "workqueue", true, 0),
        ("WANTED", "interest", true, 0),
        ("KEPT", "limits", true, 0),
        ("LATER", "limits", false, 6),
    ];
    async fn origin(site: &Deployment, name: &str, retention: &str, deliver: Option<String>) {
        site.create(name, json!({"retention": retention})).await;
        let Some(deliver) = deliver else { return };
        let config = json!({
            "durable_name": "C", "deliver_subject": deliver, "ack_policy": "flow_control",
            "idle_heartbeat": 1_000_000_000,
        });
        site.consumer(name, "C", config).await;
    }
    join_all(kinds.map(async |(name, retention, durable, start)| {
        origin(&site, name, retention, durable.then(|| deliver(name))).await;
        let mut source = json!({"name": name});
        if durable {
            source["consumer"] = json!({"name": "C", "deliver_subject": deliver(name)});
        }
        if start > 0 {
            source["opt_start_seq"] = json!(start);
        }
        site.create(&format!("OF_{name}"), json!({"sources": [source]})).await;
    }))
    .await;
    // A cluster counts only assigned consumers, which those of LIMITS and LATER are not.
    let consumers = kinds.len() - if topology == Topology::Single { 0 } else { 2 };
    // What an interest stream is sent before somebody reads it is gone.
    let all_read = async |js: &mut Js| {
        let read = async || js.ask("INFO", Value::Null).await["consumers"] == consumers;
        eventually(NOTICED, read).await;
        site.settle().await;
    };
    all_read(&mut js).await;
    for (name, ..) in kinds {
        publish(&mut js, name, 10).await;
    }
    let sourced = |start: u64| 10 - start.saturating_sub(1);
    for (name, .., start) in kinds {
        let (copy, count) = (format!("OF_{name}"), sourced(start));
        eventually(NOTICED, async || js.extent(&copy).await == [count, 1, count]).await;
    }
    join_all(kinds.map(async |(name, retention, durable, _)| {
        site.delete(name).await;
        origin(&site, name, retention, durable.then(|| deliver(name))).await;
    }))
    .await;
    all_read(&mut js).await;
    for (name, ..) in kinds {
        publish(&mut js, name, 10).await;
    }
    // Upstream does not notice that an operator's consumer is another one.
    for (name, .., start) in
        kinds.into_iter().filter(|(.., durable, _)| !(*durable && cx.on_upstream()))
    {
        let (copy, count) = (format!("OF_{name}"), 2 * sourced(start));
        eventually(NOTICED, async || js.extent(&copy).await == [count, 1, count]).await;
        let first = js.stored(&copy, count / 2 + 1).await.expect("a message").payload;
        assert_eq!(first, start.max(1).to_string(), "{name}");
    }
}

/// Upstream's mirror goes on behind the last message that it has.
async fn mirrors_tell(cx: Cx) {
    crate::exercises!("field_statements", "F20");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("O", json!({"subjects": ["foo"]})).await;
    js.create("M", json!({"mirror": {"name": "O"}})).await;
    publish(&mut js, "foo", 2).await;
    holds(&mut js, "M", [2, 1, 2]).await;
    assert_eq!(js.ask("STREAM.INFO.M", Value::Null).await["mirror"]["error"], Value::Null);
    js.ask("STREAM.DELETE.O", Value::Null).await;
    js.create("O", json!({"subjects": ["foo"]})).await;
    publish(&mut js, "foo", 5).await;
    let told = async |js: &mut Js| error(&js.ask("STREAM.INFO.M", Value::Null).await["mirror"]);
    if cx.on_upstream() {
        eventually(NOTICED, async || js.extent("M").await == [5, 1, 5]).await;
        assert_eq!(js.stored("M", 3).await.expect("a message").payload, "3");
        assert_eq!(told(&mut js).await, None);
    } else {
        eventually(NOTICED, async || told(&mut js).await.is_some()).await;
        let text = "10029 stream O was deleted and made anew: this mirror has stopped";
        assert!(told(&mut js).await.is_some_and(|told| told.starts_with(text)));
        assert_eq!(js.extent("M").await, [2, 1, 2]);
        server.log_line("this mirror has stopped").await;
    }
}

/// The backup lacks the last message that the source has read.
async fn sources_go_on_after_a_restore(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.STREAM.RESTORE.*");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("O", json!({"subjects": ["foo"]})).await;
    js.create("S", json!({"sources": [{"name": "O"}]})).await;
    publish(&mut js, "foo", 2).await;
    let older = backup(&server, "O", json!({})).await;
    js.publish("foo", "", "lost").await;
    holds(&mut js, "S", [3, 1, 3]).await;
    js.ask("STREAM.DELETE.O", Value::Null).await;
    assert_eq!(restore(&server, "O", &older).await["error"], Value::Null);
    assert_eq!(js.publish("foo", "", "new").await, ack("O", 3));
    let count = if cx.on_upstream() { 6 } else { 4 };
    eventually(NOTICED, async || js.extent("S").await == [count, 1, count]).await;
    assert_eq!(js.stored("S", count).await.expect("a message").payload, "new");
}

/// Upstream may still write to files that it has deleted.
async fn empty_at_once(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let mut has_old = false;
    for _ in 0..500 {
        let config = json!({"name": "S", "subjects": ["foo"]});
        let made = js.ask("STREAM.CREATE.S", config).await;
        if made["state"]["last_seq"] != 0 {
            has_old = true;
            break;
        }
        assert_eq!(js.publish("foo", "", "old").await, ack("S", 1));
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
    assert_eq!(has_old, cx.on_upstream());
}

async fn consumers_that_do_not_fit(cx: Cx) {
    crate::exercises!("js_errors", "400|10214", "400|10217");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("O", json!({"subjects": ["foo"], "retention": "workqueue"})).await;
    let config = json!({"durable_name": "C", "deliver_subject": "d", "ack_policy": "explicit"});
    let request = json!({"stream_name": "O", "config": config});
    js.ask("CONSUMER.DURABLE.CREATE.O.C", request).await;
    let origin = json!({"name": "O", "consumer": {"name": "C", "deliver_subject": "d"}});
    js.create("M", json!({"mirror": origin})).await;
    js.create("S", json!({"sources": [origin]})).await;
    for (stream, text) in [
        ("M", "10214 stream mirror consumer requires flow control ack policy"),
        ("S", "10217 stream source consumer requires flow control ack policy"),
    ] {
        eventually(NOTICED, async || {
            let info = js.ask(&format!("STREAM.INFO.{stream}"), Value::Null).await;
            let origin = if stream == "M" { &info["mirror"] } else { &info["sources"][0] };
            error(origin).as_deref() == Some(text)
        })
        .await;
    }
    let mut other = json!({"name": "M", "mirror": origin});
    other["mirror"]["subject_transforms"] = json!([{"src": ">", "dest": "a.>"}]);
    let text = "10055 stream mirror configuration can not be updated";
    assert_eq!(update_refusal(&mut js, other).await, text);
}
