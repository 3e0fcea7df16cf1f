//! Mirrors, sources and schedules in unusual circumstances.

use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::kit::{PATIENCE, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    wire after_a_purge_and_a_kill => [],
    wire after_a_message_that_can_never_fit => [],
    wire with_a_transform_of_every_subject => [],
    wire answering_direct_gets_for_another_account => [],
    wire a_schedule_from_a_batch_leaves_no_open_batch => [],
    wire no_direct_gets_before_catching_up => [],
    wire after_removals_and_a_kill => [],
}

async fn reaches(js: &mut Js, stream: &str, last_seq: u64) {
    eventually(PATIENCE, async || js.extent(stream).await[2] == last_seq).await;
}

async fn after_a_purge_and_a_kill(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.STREAM.PURGE.*");
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({})).await;
    for payload in ["1", "2"] {
        js.publish("S", "", payload).await;
    }
    js.create("M", json!({"sources": [{"name": "S"}], "max_msgs": 1, "discard": "new"})).await;
    reaches(&mut js, "M", 1).await;
    js.ask("STREAM.PURGE.M", Value::Null).await;
    server.signal(Signal::KILL);
    server.ended().await;
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    reaches(&mut js, "M", 2).await;
    assert_eq!(js.ask("STREAM.MSG.GET.M", json!({"seq": 2})).await["message"]["data"], "Mg==");
}

async fn after_a_message_that_can_never_fit(cx: Cx) {
    crate::exercises!("gap_areas", "4.2");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({})).await;
    for len in [1, 999, 1] {
        js.publish("S", "", &"x".repeat(len)).await;
    }
    js.create("M", json!({"mirror": {"name": "S"}, "max_bytes": 800})).await;
    reaches(&mut js, "M", 3).await;
}

async fn with_a_transform_of_every_subject(cx: Cx) {
    crate::exercises!("gap_areas", "4.1");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({})).await;
    js.publish("S", "", "").await;
    let transforms = json!([{"src": "", "dest": "x.>"}]);
    js.create("M", json!({"mirror": {"name": "S", "subject_transforms": transforms}})).await;
    reaches(&mut js, "M", 1).await;
    assert_eq!(js.ask("STREAM.MSG.GET.M", json!({"seq": 1})).await["message"]["subject"], "x.S");
}

async fn answering_direct_gets_for_another_account(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.DIRECT.GET.*");
    let accounts = "accounts {
        A { jetstream: on, users: [{user: a, password: a}], exports: [
            {service: '$JS.API.CONSUMER.>'}, {stream: 'to.>'}] }
        B { jetstream: on, users: [{user: b, password: b}], imports: [
            {service: {account: A, subject: '$JS.API.CONSUMER.>'}, to: 'A.CONSUMER.>'},
            {stream: {account: A, subject: 'to.>'}}] } }";
    let server = cx.server(&format!("{ON}\n{accounts}")).await;
    let mut a = Js::with(&server, json!({"user": "a", "pass": "a"})).await;
    a.create("S", json!({"allow_direct": true})).await;
    a.publish("S", "", "value").await;
    let mut b = Js::with(&server, json!({"user": "b", "pass": "b"})).await;
    let origin = json!({"name": "S", "external": {"api": "A", "deliver": "to"}});
    b.create("M", json!({"mirror": origin, "mirror_direct": true})).await;
    reaches(&mut b, "M", 1).await;
    assert_eq!(b.publish("$JS.API.DIRECT.GET.S", "", r#"{"seq":1}"#).await, "value");
}

async fn a_schedule_from_a_batch_leaves_no_open_batch(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.STREAM.CREATE.*");
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let config = json!({"subjects": ["s.*"], "allow_atomic": true, "allow_msg_schedules": true});
    js.create("S", config).await;
    let schedule = "Nats-Schedule: @at 2020-01-01T00:00:00Z\r\nNats-Schedule-Target: s.out\r\n";
    for (seq, more) in [(1, schedule), (2, "Nats-Batch-Commit: 1\r\n")] {
        let headers = format!("Nats-Batch-Id: b\r\nNats-Batch-Sequence: {seq}\r\n{more}");
        js.publish(&format!("s.{seq}"), &headers, "").await;
    }
    reaches(&mut js, "S", 3).await;
    server.stop().await;
    let server = cx.server(ON).await;
    server.allow_errors("Failed restoring partial batch write");
    assert_eq!(Js::new(&server).await.extent("S").await, [2, 2, 3]);
}

async fn no_direct_gets_before_catching_up(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.DIRECT.GET.*");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("M", json!({"mirror": {"name": "S"}, "mirror_direct": true})).await;
    js.send("$JS.API.DIRECT.GET.S", "_R.get", "", r#"{"seq":1}"#).await;
    let status = js.answer_to("_R.get").await.headers.unwrap();
    assert!(status.starts_with("NATS/1.0 503"), "{status}");
}

async fn after_removals_and_a_kill(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.STREAM.PURGE.*");
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["s.*"]})).await;
    for subject in ["s.1", "s.2"] {
        js.publish(subject, "", "").await;
    }
    for (name, verb, request) in [
        ("P", "PURGE", json!({"filter": "s.2"})),
        ("D", "MSG.DELETE", json!({"seq": 2, "no_erase": true})),
    ] {
        js.create(name, json!({"sources": [{"name": "S"}]})).await;
        reaches(&mut js, name, 2).await;
        js.ask(&format!("STREAM.{verb}.{name}"), request).await;
    }
    server.signal(Signal::KILL);
    server.ended().await;
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.publish("s.3", "", "").await;
    for name in ["P", "D"] {
        eventually(PATIENCE, async || js.extent(name).await[2] >= 3).await;
        assert_eq!(js.stored(name, 3).await.unwrap().subject, "s.3", "{name}");
    }
}
