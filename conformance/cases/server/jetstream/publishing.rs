//! What who publishes is answered, and what is stored.

use crate::Cx;
use crate::cases::js::{Js, ON, ack, refusal};
use crate::cases::server::deployments::{Deployment, Topology};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_test.go",
    wire acknowledged => ["TestJetStreamPubAck", "TestJetStreamBasicAckPublish", "TestJetStreamLongStreamNamesAndPubAck"],
    wire acknowledged_in_a_domain => ["TestJetStreamDomainInPubAck"],
    wire not_acknowledged => ["TestJetStreamNoAckStream"],
    wire at_these_times => ["TestJetStreamStateTimestamps"],
    wire under_another_subject => ["TestJetStreamInputTransform"],
    wire with_headers => ["TestJetStreamMsgHeaders"],
    wire replacing_others => ["TestJetStreamRollup"],
    cluster not_from_another_stream => ["TestJetStreamSourceHeaderNotAllowedIfNotSourced"],
    wire after_a_restart => [],
    not_applicable "TestJetStreamPubAckPerf" => "skipped by upstream; prints how many messages a second are acknowledged, and asserts nothing",
    not_applicable "TestJetStreamPubPerfWithFullStream" => "skipped by upstream; prints how many messages a second are stored in a full stream, and asserts nothing",
    not_applicable "TestJetStreamPubPerf" => "skipped by upstream; prints how many messages a second are stored by five clients, and asserts nothing",
    not_applicable "TestJetStreamPubWithAsyncResponsePerf" => "skipped by upstream; prints how many messages a second are stored with a reply subject, and asserts nothing",
    not_applicable "TestJetStreamPubWithSyncPerf" => "skipped by upstream; prints how many messages a second are acknowledged one by one, and asserts nothing",
    not_applicable "TestJetStreamPubSubPerf" => "skipped by upstream; prints how many messages a second are stored and delivered, and asserts nothing",
}

async fn acknowledged(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    for storage in ["file", "memory"] {
        js.create("S", json!({"subjects": ["foo.*"], "storage": storage})).await;
        for seq in 1..=50 {
            assert_eq!(js.publish("foo.bar", "", "Hello World!").await, ack("S", seq));
        }
        assert_eq!(js.extent("S").await, [50, 1, 50]);
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
    // All that come in one packet, in their order.
    js.create("MANY", json!({"subjects": ["many"]})).await;
    let all: String = (1..=1000).map(|n| format!("PUB many _R.m.{n} 5\r\nHELLO\r\n")).collect();
    js.raw.send(all).await;
    for seq in 1..=1000 {
        assert_eq!(js.answer_to(&format!("_R.m.{seq}")).await.payload, ack("MANY", seq));
    }
    let long = &"ZABC".repeat(64)[..255];
    js.create(long, json!({"subjects": ["long"]})).await;
    assert_eq!(js.publish("long", "", "").await, ack(long, 1));
}

async fn acknowledged_in_a_domain(cx: Cx) {
    let server = cx.server("jetstream { store_dir: '{dir}/js', domain: HUB }").await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["foo"]})).await;
    assert_eq!(js.publish("foo", "", "").await, r#"{"stream":"S","domain":"HUB","seq":1}"#);
    // Errors do not name it.
    let wrong = refusal("S", 400, 10060, "expected stream does not match");
    assert_eq!(js.publish("foo", "Nats-Expected-Stream: X\r\n", "").await, wrong);
}

async fn not_acknowledged(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    for storage in ["file", "memory"] {
        js.create("S", json!({"subjects": ["foo"], "no_ack": true, "storage": storage})).await;
        js.send("foo", "_R.none", "", "Hello World!").await;
        js.send("foo", "_R.none", "Nats-Expected-Last-Sequence: 7\r\n", "").await;
        js.raw.expect_nothing(Duration::from_millis(50)).await;
        assert_eq!(js.extent("S").await, [1, 1, 1]);
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn at_these_times(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    for storage in ["file", "memory"] {
        js.create("S", json!({"subjects": ["foo"], "storage": storage})).await;
        let before = js.ask("STREAM.INFO.S", Value::Null).await;
        js.publish("foo", "", "").await;
        js.raw.expect_nothing(Duration::from_millis(20)).await;
        js.publish("foo", "", "").await;
        let after = js.ask("STREAM.INFO.S", Value::Null).await;
        let time =
            |time: &Value| time.as_str().expect("a time").parse::<jiff::Timestamp>().unwrap();
        let (first, last) = (time(&after["state"]["first_ts"]), time(&after["state"]["last_ts"]));
        assert!(time(&before["created"]) <= first && last <= time(&after["ts"]));
        assert!(last.duration_since(first).as_millis() >= 20, "{first} {last}");
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn under_another_subject(cx: Cx) {
    crate::exercises!("js_api_fields", "StreamConfig|subject_transform");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let transform = json!({"src": "foo.*", "dest": "transformed.{{wildcard(1)}}"});
    js.create("S", json!({"subjects": ["foo.*", "bar"], "subject_transform": transform})).await;
    js.publish("foo.a", "", "OK").await;
    js.publish("bar", "", "").await;
    assert_eq!(js.stored("S", 1).await.expect("a message").subject, "transformed.a");
    assert_eq!(js.stored("S", 2).await.expect("a message").subject, "bar");
    // Last sequences are those of the subject as it is stored.
    let expected = "Nats-Expected-Last-Subject-Sequence: 1\r\n";
    assert_eq!(js.publish("foo.a", expected, "").await, ack("S", 3));
}

async fn with_headers(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let lines = "Accept-Encoding: json\r\nAuthorization: s3cr3t\r\n";
    for storage in ["file", "memory"] {
        js.create("S", json!({"subjects": ["foo"], "storage": storage})).await;
        assert_eq!(js.publish("foo", lines, "Hello").await, ack("S", 1));
        let stored = js.stored("S", 1).await.expect("a message");
        assert_eq!((stored.headers.as_str(), stored.payload.as_str()), (lines, "Hello"));
        // A status in the first line is not kept, nor is what the server says of the client.
        let block = "NATS/1.0 503 Gone\r\nA: b\r\nNats-Request-Info: {}\r\n\r\n";
        let len = block.len();
        js.raw.send(format!("HPUB foo _R.status {len} {len}\r\n{block}\r\n")).await;
        assert_eq!(js.answer_to("_R.status").await.payload, ack("S", 2));
        assert_eq!(js.stored("S", 2).await.expect("a message").headers, "A: b\r\n");
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn replacing_others(cx: Cx) {
    crate::exercises!("protocol", "header|Nats-Rollup");
    crate::exercises!("js_errors", "500|10111");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    js.create("PLAIN", json!({"subjects": ["plain"]})).await;
    let refused = |stream, text| refusal(stream, 500, 10111, text);
    let rollup = |what: &str| format!("Nats-Rollup: {what}\r\n");
    let answer = js.publish("plain", &rollup("sub"), "").await;
    assert_eq!(answer, refused("PLAIN", "rollup not permitted"));
    for storage in ["file", "memory"] {
        let config = json!({"subjects": ["S.*"], "allow_rollup_hdrs": true, "storage": storage});
        js.create("S", config).await;
        for _ in 0..10 {
            js.publish("S.A", "", "").await;
            js.publish("S.B", "", "").await;
        }
        let answer = js.publish("S.A", &rollup("other"), "").await;
        assert_eq!(answer, refused("S", r#"rollup value invalid: \"other\""#));
        assert_eq!(js.publish("S.A", &rollup("SUB"), "").await, ack("S", 21));
        assert_eq!(js.extent("S").await, [11, 2, 21]);
        assert_eq!(js.publish("S.B", &rollup("all"), "").await, ack("S", 22));
        assert_eq!(js.extent("S").await, [1, 22, 22]);
        // A pattern stands for all that it matches.
        js.publish("S.A", "", "").await;
        assert_eq!(js.publish("S.*", &rollup("sub"), "").await, ack("S", 24));
        assert_eq!(js.extent("S").await, [1, 24, 24]);
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn not_from_another_stream(cx: Cx) {
    crate::exercises!("js_errors", "400|10227");
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        site.create("S", json!({"subjects": ["foo"]})).await;
        let refused = refusal("S", 400, 10227, "message stream source header is not allowed");
        assert_eq!(js.publish("foo", "Nats-Stream-Source: bar\r\n", "").await, refused);
    }
}

async fn after_a_restart(cx: Cx) {
    crate::exercises!("protocol", "header|Nats-Expected-Last-Sequence");
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["foo"]})).await;
    for seq in 1..=3 {
        assert_eq!(js.publish("foo", "", &seq.to_string()).await, ack("S", seq));
    }
    server.stop().await;
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    assert_eq!(js.publish("foo", "Nats-Expected-Last-Sequence: 3\r\n", "4").await, ack("S", 4));
    for seq in 1..=4 {
        let stored = js.stored("S", seq).await.expect("a message");
        assert_eq!(stored.payload, seq.to_string());
    }
}
