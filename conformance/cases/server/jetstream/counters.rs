//! Streams whose messages are counters.

use crate::Cx;
use crate::cases::js::{Js, ack, refusal};
use crate::cases::server::deployments::{Deployment, Topology};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    cluster counted => ["TestJetStreamAllowMsgCounter"],
    cluster as_large_as_messages_may_be => ["TestJetStreamAllowMsgCounterMaxPayloadAndSize"],
}

fn at(seq: u64, value: &str) -> String {
    format!("{{\"stream\":\"S\",\"seq\":{seq},\"val\":\"{value}\"}}")
}

async fn counted_by(js: &mut Js, incr: &str) -> String {
    js.publish("foo", &format!("Nats-Incr: {incr}\r\n"), "").await
}

async fn counted(cx: Cx) {
    crate::exercises!("protocol", "header|Nats-Incr");
    crate::exercises!("js_errors", "400|10168", "400|10169", "400|10170", "400|10171", "400|10172");
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        site.keep_folders().await;
        let refused = |err_code, text| refusal("S", 400, err_code, text);
        site.create("S", json!({"subjects": ["foo"]})).await;
        assert_eq!(js.publish("foo", "Key: Value\r\n", "").await, ack("S", 1));
        assert_eq!(counted_by(&mut js, "1").await, refused(10168, "message counters is disabled"));
        let counting =
            json!({"name": "S", "allow_msg_counter": true, "num_replicas": site.replicas});
        let text = "stream configuration update can not change message counter setting";
        assert_eq!(js.try_ask("STREAM.UPDATE.S", counting).await["error"]["description"], text);
        site.delete("S").await;
        for storage in ["file", "memory"] {
            let window = 120_000_000_000_u64;
            let config =
                json!({"subjects": ["foo"], "storage": storage, "allow_msg_counter": true});
            let Value::Object(mut fields) = config else { unreachable!() };
            fields.insert("duplicate_window".to_owned(), json!(window));
            site.create("S", Value::Object(fields)).await;
            let missing = refused(10169, "message counter increment is missing");
            assert_eq!(js.publish("foo", "", "").await, missing);
            assert_eq!(js.publish("foo", "Key: Value\r\n", "").await, missing);
            let payload = js.publish("foo", "Nats-Incr: 1\r\n", "data").await;
            assert_eq!(payload, refused(10170, "message counter has payload"));
            let invalid = refused(10171, "message counter increment is invalid");
            assert_eq!(counted_by(&mut js, "bogus").await, invalid);
            let long = "123456789012345678901234567890";
            for (seq, (incr, value)) in (1..).zip([
                ("1", "1"),
                ("2", "3"),
                ("-3", "0"),
                ("-1", "-1"),
                (long, "123456789012345678901234567889"),
                ("-123456789012345678901234567890", "-1"),
                ("+1", "0"),
            ]) {
                assert_eq!(counted_by(&mut js, incr).await, at(seq, value), "{incr}");
                let stored = js.stored("S", seq).await.expect("a message");
                assert_eq!(stored.payload, format!("{{\"val\":\"{value}\"}}"));
            }
            let lines = "Nats-Incr: 1\r\nNats-Msg-Id: a\r\n";
            assert_eq!(js.publish("foo", lines, "").await, at(8, "1"));
            let again = r#"{"stream":"S","seq":8,"duplicate": true}"#;
            assert_eq!(js.publish("foo", lines, "").await, again);
            for other in [
                "Nats-Rollup",
                "Nats-Expected-Stream",
                "Nats-Expected-Last-Sequence",
                "Nats-Expected-Last-Subject-Sequence",
                "Nats-Expected-Last-Subject-Sequence-Subject",
                "Nats-Expected-Last-Msg-Id",
            ] {
                let lines = format!("Nats-Incr: 1\r\n{other}: 1\r\n");
                assert_eq!(js.publish("foo", &lines, "").await, invalid, "{other}");
            }
            site.delete("S").await;
        }
    }
}

async fn as_large_as_messages_may_be(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start_with(&cx, topology, "", "max_payload: 1024").await;
        let mut js = Js::new(site.server()).await;
        site.keep_folders().await;
        let too_large = refusal("S", 400, 10054, "message size exceeds maximum allowed");
        site.create("S", json!({"subjects": ["foo"], "allow_msg_counter": true})).await;
        let digits = "1".repeat(500);
        assert_eq!(counted_by(&mut js, "1").await, at(1, "1"));
        assert_eq!(counted_by(&mut js, &digits).await, too_large);
        assert_eq!(counted_by(&mut js, &format!("-{digits}")).await, too_large);
        assert_eq!(counted_by(&mut js, "-1").await, at(2, "0"));
        site.delete("S").await;
        // The first message fits exactly: its headers have 26 bytes, its payload 11.
        site.create(
            "S",
            json!({"subjects": ["foo"], "allow_msg_counter": true, "max_msg_size": 37}),
        )
        .await;
        assert_eq!(counted_by(&mut js, "1").await, at(1, "1"));
        assert_eq!(counted_by(&mut js, "10").await, too_large);
    }
}
