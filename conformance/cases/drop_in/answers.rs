//! JetStream's answers as clients rely on them: what they hold, in which order they come, and that
//! they come once.

use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::cases::server::jetstream_cluster::cluster::{SYS, cluster, cluster_with};
use crate::kit::{Raw, Server};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

crate::cases! {
    "",
    wire a_watcher_learns_the_size_of_the_bucket => [],
    better answers_precede_deliveries => "answer-first",
    wire a_backup_waits_for_its_subscription => [],
    wire a_backup_reaches_an_importing_account => [],
    wire a_restore_with_taken_subjects => [],
    wire an_imported_api_answers_alone => [],
    better imported_requests_are_answered_once => "imported-request",
    better each_header_once => "headers-once",
    wire configurations_are_shown_as_stored => [],
    cluster configurations_are_shown_as_stored_in_a_cluster => [],
    wire consumers_go_with_their_stream => [],
    cluster consumers_go_with_their_stream_in_a_cluster => [],
    wire a_sampled_ack_names_its_delivery => [],
}

/// How long a message that must not come is waited for.
const A_WHILE: Duration = Duration::from_millis(300);

/// The stream `S` with a message on each of `s.a`, `s.b` and `s.c`.
async fn filled(server: &Server, replicas: u8) -> Js {
    let mut js = Js::new(server).await;
    js.create("S", json!({"subjects": ["s.*"], "num_replicas": replicas})).await;
    for subject in ["s.a", "s.b", "s.c"] {
        js.publish(subject, "", "x").await;
    }
    js
}

async fn consumer(js: &mut Js, name: &str, config: Value) -> Value {
    let subject = if name.is_empty() { "S".to_owned() } else { format!("S.{name}") };
    let request = json!({"stream_name": "S", "config": config});
    js.ask(&format!("CONSUMER.CREATE.{subject}"), request).await
}

async fn listener(server: &Server, subject: &str) -> Raw {
    let mut raw = server.raw_connected().await;
    raw.send(format!("SUB {subject} 1\r\n")).await;
    raw.flush().await;
    raw
}

async fn user(server: &Server, name: &str) -> Js {
    Js::with(server, json!({"user": name, "pass": name})).await
}

fn parsed(payload: &str) -> Value {
    serde_json::from_str(payload).unwrap_or_else(|e| panic!("{e}: {payload:?}"))
}

async fn a_watcher_learns_the_size_of_the_bucket(cx: Cx) {
    crate::exercises!("gap_areas", "3.1");
    let server = cx.server(ON).await;
    let (mut js, mut watcher) = (filled(&server, 1).await, listener(&server, "watch").await);
    let config = json!({
        "deliver_subject": "watch",
        "deliver_policy": "last_per_subject",
        "filter_subject": "s.*",
        "mem_storage": true,
    });
    for _ in 0..500 {
        let made = consumer(&mut js, "W", config.clone()).await;
        assert_eq!([&made["num_pending"], &made["delivered"]["consumer_seq"]], [3, 0]);
        watcher.read_msgs(3).await;
        js.ask("CONSUMER.DELETE.S.W", Value::Null).await;
    }
}

/// Upstream's answers race with the deliveries.
async fn answers_precede_deliveries(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = filled(&server, 1).await;
    let answered_first = async |js: &mut Js| {
        let all = js.raw.read_msgs(4).await;
        let at = all.iter().position(|message| message.subject == "_R.x").expect("an answer");
        if !cx.on_upstream() {
            assert_eq!((at, &parsed(&all[at].payload)["num_pending"]), (0, &json!(3)));
        }
    };
    let config = |to: &str| json!({"deliver_subject": to, "ack_policy": "explicit"});
    js.raw.send("SUB early 2\r\n").await;
    for _ in 0..20 {
        let request = json!({"stream_name": "S", "config": config("early")}).to_string();
        js.send("$JS.API.CONSUMER.CREATE.S.E", "_R.x", "", &request).await;
        answered_first(&mut js).await;
        js.send("$JS.API.CONSUMER.RESET.S.E", "_R.x", "", "").await;
        answered_first(&mut js).await;
        js.ask("CONSUMER.DELETE.S.E", Value::Null).await;
    }
    // A busy machine may stop the server between a subscription and the request behind it.
    let mut first = 0;
    for sid in 10..50 {
        let name = format!("L{sid}");
        consumer(&mut js, &name, config(&name)).await;
        let ask = format!("PUB $JS.API.CONSUMER.INFO.S.{name} _R.x 0\r\n\r\n");
        js.raw.send(format!("SUB {name} {sid}\r\n{ask}")).await;
        first += usize::from(js.raw.read_msgs(4).await[0].subject == "_R.x");
    }
    assert!(cx.on_upstream() || first >= 30, "{first} of 40 were answered first");
}

/// Subscribes to `subject`, and reads a small archive there.
async fn receive_archive(js: &mut Js, subject: &str) {
    js.raw.send(format!("UNSUB 1\r\nSUB {subject} 2\r\n")).await;
    let start = format!("MSG {subject} 2 ");
    assert_eq!(js.raw.first_bytes(start.len()).await, start.as_bytes());
}

/// The `nats` tool names a subject that its subscription for answers covers, and ignores what comes
/// before it has subscribed to that very subject.
async fn a_backup_waits_for_its_subscription(cx: Cx) {
    crate::exercises!("gap_areas", "7.4");
    let server = cx.server(ON).await;
    let mut js = filled(&server, 1).await;
    js.ask("STREAM.SNAPSHOT.S", json!({"deliver_subject": "_R.archive"})).await;
    js.raw.expect_nothing(A_WHILE).await;
    receive_archive(&mut js, "_R.archive").await;
}

/// `OWNER` exports its API. `WHOLE` imports all of it. `PART` has no JetStream and `BOTH` has, and
/// they import one request.
fn importers(more: &str) -> String {
    let import = |subject: &str| format!("{{service: {{account: OWNER, subject: '{subject}'}}}}");
    let (whole, part) = (import("$JS.API.>"), import("$JS.API.STREAM.INFO.S"));
    format!(
        "accounts {{
            OWNER {{
                jetstream: on, users: [{{user: owner, password: owner}}]
                exports: [{{service: '$JS.API.>', response: stream}}, {{stream: archive}}]
            }}
            WHOLE {{
                users: [{{user: whole, password: whole}}]
                imports: [{whole}, {{stream: {{account: OWNER, subject: archive}}}}]
            }}
            PART {{ users: [{{user: part, password: part}}], imports: [{part}] }}
            BOTH {{ jetstream: on, users: [{{user: both, password: both}}], imports: [{part}] }}
            {more}
        }}"
    )
}

async fn a_backup_reaches_an_importing_account(cx: Cx) {
    crate::exercises!("gap_areas", "7.4");
    let server = cx.server(&format!("{ON}\n{}", importers(""))).await;
    user(&server, "owner").await.create("S", json!({})).await;
    let mut js = user(&server, "whole").await;
    js.ask("STREAM.SNAPSHOT.S", json!({"deliver_subject": "archive"})).await;
    receive_archive(&mut js, "archive").await;
}

async fn a_restore_with_taken_subjects(cx: Cx) {
    crate::exercises!("gap_areas", "7.4");
    let server = cx.server(ON).await;
    let mut js = filled(&server, 1).await;
    let config = json!({"name": "T", "subjects": ["s.a"], "storage": "file"});
    let mut answer = js.try_ask("STREAM.RESTORE.T", json!({"config": config})).await;
    // Upstream refuses only when the archive has ended.
    if let Some(to) = answer["deliver_subject"].as_str().filter(|to| !to.is_empty()) {
        answer = parsed(&js.publish(to, "", "").await);
    }
    assert_eq!(answer["error"]["err_code"], 10062, "{answer}");
}

async fn an_imported_api_answers_alone(cx: Cx) {
    crate::exercises!("gap_areas", "9.10");
    let server = cx.server(&format!("{ON}\n{}", importers(""))).await;
    user(&server, "owner").await.create("S", json!({})).await;
    let mut js = user(&server, "whole").await;
    for request in ["INFO", "STREAM.INFO.S", "STREAM.NAMES"] {
        js.ask(request, Value::Null).await;
    }
    js.raw.expect_nothing(A_WHILE).await;
}

/// Upstream also answers for the importing account, with an error.
async fn imported_requests_are_answered_once(cx: Cx) {
    let alone = cx.server(&format!("{ON}\n{}", importers(""))).await;
    let cluster = cluster_with(&cx, 3, "", &importers(SYS)).await;
    for server in [&alone, cluster.server(0)] {
        user(server, "owner").await.create("S", json!({})).await;
        for name in ["part", "both"] {
            let mut js = user(server, name).await;
            js.send("$JS.API.STREAM.INFO.S", "_R.x", "", "").await;
            if cx.on_upstream() {
                js.raw.read_msgs(2).await;
                continue;
            }
            assert_eq!(parsed(&js.answer_to("_R.x").await.payload)["config"]["name"], "S");
            js.raw.expect_nothing(A_WHILE).await;
            let refused = js.try_ask("STREAM.INFO.T", Value::Null).await;
            assert_eq!(refused["error"]["err_code"], if name == "part" { 10039 } else { 10059 });
        }
    }
}

/// Upstream appends its headers to those of the stream that republished the message.
async fn each_header_once(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let to = |dest: &str| json!({"src": ">", "dest": format!("{dest}.>"), "headers_only": true});
    js.create("A", json!({"subjects": ["a"], "republish": to("s")})).await;
    js.create("S", json!({"subjects": ["s.>"], "republish": to("c"), "allow_direct": true})).await;
    let expect = async |js: &mut Js, wanted: &[(&str, &str, &str)]| {
        let block = js.raw.read_msg().await.headers.expect("headers");
        for (key, earlier, own) in wanted {
            let prefix = format!("{key}: ");
            let values: Vec<_> =
                block.lines().filter_map(|line| line.strip_prefix(&prefix)).collect();
            assert_eq!(values, [*earlier, *own][usize::from(!cx.on_upstream())..], "{block}");
        }
    };
    js.publish("s.first", "", "").await;
    js.raw.send("SUB c.> 2\r\nPUB a 5\r\nhello\r\n").await;
    let place =
        [("Nats-Stream", "A", "S"), ("Nats-Subject", "a", "s.a"), ("Nats-Sequence", "1", "2")];
    expect(&mut js, &place).await;
    js.send("$JS.API.DIRECT.GET.S", "_R.x", "", r#"{"seq":2}"#).await;
    expect(&mut js, &place).await;
    consumer(&mut js, "C", json!({"headers_only": true, "filter_subject": "s.a"})).await;
    js.send("$JS.API.CONSUMER.MSG.NEXT.S.C", "_R.x", "", "").await;
    expect(&mut js, &[("Nats-Msg-Size", "5", "0")]).await;
}

/// A name that the server chose is not part of a configuration, and lists say nothing of the server.
async fn shown_as_stored(server: &Server, replicas: u8) {
    let mut js = filled(server, replicas).await;
    let made = consumer(&mut js, "", json!({"inactive_threshold": 60_000_000_000_u64})).await;
    let name = made["name"].as_str().expect("a name");
    let info = js.ask(&format!("CONSUMER.INFO.S.{name}"), Value::Null).await;
    let listed = js.ask("CONSUMER.LIST.S", Value::Null).await["consumers"][0].take();
    for (answer, names_server) in [(&made, true), (&info, true), (&listed, false)] {
        assert_eq!((&answer["name"], &answer["config"]["name"]), (&made["name"], &Value::Null));
        assert_eq!(answer["config"]["metadata"]["_nats.ver"].is_string(), names_server, "{answer}");
    }
    let streams = js.ask("STREAM.LIST", Value::Null).await;
    assert_eq!(streams["streams"][0]["config"]["metadata"], json!({"_nats.req.level": "0"}));
    assert_eq!(consumer(&mut js, "N", json!({})).await["config"]["name"], "N");
}

async fn configurations_are_shown_as_stored(cx: Cx) {
    crate::exercises!("gap_areas", "3.8");
    shown_as_stored(&cx.server(ON).await, 1).await;
}

async fn configurations_are_shown_as_stored_in_a_cluster(cx: Cx) {
    crate::exercises!("gap_areas", "2.12");
    shown_as_stored(cluster(&cx, 3).await.server(0), 3).await;
}

async fn deletion_is_announced(server: &Server, replicas: u8) {
    let mut js = filled(server, replicas).await;
    let mut advisories = listener(server, "$JS.EVENT.ADVISORY.CONSUMER.DELETED.>").await;
    for name in ["A", "B"] {
        consumer(&mut js, name, json!({"durable_name": name})).await;
    }
    js.ask("STREAM.DELETE.S", Value::Null).await;
    let told = advisories.read_msgs(2).await;
    let names: BTreeSet<_> = told.iter().filter_map(|one| one.subject.rsplit('.').next()).collect();
    assert_eq!(names, BTreeSet::from(["A", "B"]));
}

async fn consumers_go_with_their_stream(cx: Cx) {
    crate::exercises!("gap_areas", "7.6");
    deletion_is_announced(&cx.server(ON).await, 1).await;
}

async fn consumers_go_with_their_stream_in_a_cluster(cx: Cx) {
    crate::exercises!("gap_areas", "7.6");
    deletion_is_announced(cluster(&cx, 3).await.server(0), 1).await;
}

async fn a_sampled_ack_names_its_delivery(cx: Cx) {
    crate::exercises!("gap_areas", "3.11");
    let server = cx.server(ON).await;
    let mut js = filled(&server, 1).await;
    let mut metrics = listener(&server, "$JS.EVENT.METRIC.>").await;
    let config = json!({"ack_policy": "explicit", "sample_freq": "100", "max_ack_pending": 1});
    consumer(&mut js, "C", config).await;
    for answer in ["-NAK", "+ACK"] {
        js.send("$JS.API.CONSUMER.MSG.NEXT.S.C", "_R.x", "", "").await;
        let to = js.raw.read_msg().await.reply.expect("a reply subject");
        js.publish(&to, "", answer).await;
    }
    let metric = parsed(&metrics.read_msg().await.payload);
    assert_eq!([&metric["stream_seq"], &metric["consumer_seq"]], [1, 2]);
}
