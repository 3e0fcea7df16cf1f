//! What clients answer to deliveries.

use super::client::{MS, SECOND, numbers, start, start_with};
use crate::Cx;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_consumer_test.go",
    wire every_answer_is_answered => ["TestJetStreamConsumerAckAck", "TestJetStreamConsumerRetryAckAfterTimeout"],
    wire the_floor_waits_for_the_first => ["TestJetStreamConsumerAckFloorFill", "TestJetStreamConsumerNakThenAckFloorMove", "TestJetStreamConsumerStateAlwaysFromStore"],
    wire one_for_all => [],
    wire subjects_of_acknowledgements => ["TestJetStreamConsumerAckReplyFormats", "TestJetStreamConsumerAckV1NameWithPercent", "TestJetStreamConsumerAckV2NameWithPercent"],
    wire acknowledgements_are_sampled => ["TestJetStreamConsumerAckSampling", "TestJetStreamConsumerAckSamplingSpecifiedUsingUpdateConsumer"],
    wire a_delivery_is_refused_for_good => [],
    wire the_next_message_with_the_acknowledgement => [],
}

async fn every_answer_is_answered(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    for storage in ["memory", "file"] {
        let (stream, subject) = (format!("ACK-{storage}"), format!("a.{storage}"));
        js.stream(&stream, &[&subject], json!({"storage": storage})).await;
        js.consumer(&stream, "worker", json!({})).await;
        js.publish(&subject, &["1", "2", "3", "4", "5"]).await;
        for answer in ["+ACK", "-NAK", "+WPI", "+TERM", ""] {
            let msg = js.fetch(&stream, "worker", 1).await.remove(0);
            js.ack(&msg, answer).await;
            // And again.
            js.ack(&msg, "").await;
        }
        assert_eq!(js.info(&stream, "worker").await["num_ack_pending"], 0);
    }
}

fn positions(info: &Value) -> [u64; 5] {
    let number = |at: &str| info.pointer(at).and_then(Value::as_u64).expect("a number");
    [
        number("/delivered/consumer_seq"),
        number("/delivered/stream_seq"),
        number("/ack_floor/consumer_seq"),
        number("/ack_floor/stream_seq"),
        number("/num_ack_pending"),
    ]
}

async fn the_floor_waits_for_the_first(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "dlc", json!({})).await;
    assert_eq!(positions(&js.info("TEST", "dlc").await), [0; 5]);
    js.publish("foo", &["OK"; 5]).await;
    let msgs = js.fetch("TEST", "dlc", 5).await;
    js.ack(&msgs[0], "-NAK").await;
    for msg in &msgs[1..4] {
        js.ack(msg, "").await;
    }
    assert_eq!(positions(&js.info("TEST", "dlc").await), [5, 5, 0, 0, 2]);
    let again = js.fetch("TEST", "dlc", 1).await.remove(0);
    assert_eq!(numbers(&again), [2, 1, 6, 0]);
    js.ack(&again, "").await;
    assert_eq!(positions(&js.info("TEST", "dlc").await), [6, 5, 4, 4, 1]);
    js.ack(&msgs[4], "").await;
    assert_eq!(positions(&js.info("TEST", "dlc").await), [6, 5, 6, 5, 0]);
}

async fn one_for_all(cx: Cx) {
    crate::exercises!("gap_areas", "3.3");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "all", json!({"ack_policy": "all"})).await;
    js.publish("foo", &["OK"; 6]).await;
    let msgs = js.fetch("TEST", "all", 5).await;
    js.ack(&msgs[2], "").await;
    assert_eq!(positions(&js.info("TEST", "all").await), [5, 5, 3, 3, 2]);
    js.ack(&msgs[0], "").await;
    assert_eq!(positions(&js.info("TEST", "all").await), [5, 5, 3, 3, 2]);
    js.ack(&msgs[4], "").await;
    assert_eq!(positions(&js.info("TEST", "all").await), [5, 5, 5, 5, 0]);
}

async fn subjects_of_acknowledgements(cx: Cx) {
    crate::exercises!(
        "js_api",
        "$JS.ACK.<stream>.<consumer>.<delivered>.<sseq>.<cseq>.<ts>.<pending>",
        "$JS.ACK.<domain or _>.<account hash>.<stream>.<consumer>.<delivered>.<sseq>.<cseq>.<ts>.<pending>"
    );
    let v2 = "feature_flags: {js_ack_fc_v2: true}\n";
    for (config, prefix) in
        [("", "$JS.ACK.TE%ST.wor%ker."), (v2, "$JS.ACK._.szMpdrwD.TE%ST.wor%ker.")]
    {
        let (_server, mut js) = start_with(&cx, config).await;
        let storage = if config.is_empty() { "file" } else { "memory" };
        js.stream("TE%ST", &["foo"], json!({"storage": storage})).await;
        js.consumer("TE%ST", "wor%ker", json!({})).await;
        js.publish("foo", &["1", "2", "3"]).await;
        let msg = js.fetch("TE%ST", "wor%ker", 1).await.remove(0);
        let reply = msg.reply.clone().unwrap();
        assert!(reply.starts_with(prefix), "{reply}");
        assert_eq!(numbers(&msg), [1, 1, 1, 2]);
        js.ack(&msg, "").await;
        // Both kinds are taken, whichever is sent.
        for (seq, prefix) in [(2, "$JS.ACK.TE%ST.wor%ker"), (3, "$JS.ACK._.szMpdrwD.TE%ST.wor%ker")]
        {
            js.fetch("TE%ST", "wor%ker", 1).await;
            let answer = js.request(&format!("{prefix}.1.{seq}.{seq}.0.0"), "").await;
            assert_eq!((answer.headers, answer.payload.as_str()), (None, ""));
        }
        assert_eq!(js.info("TE%ST", "wor%ker").await["ack_floor"]["stream_seq"], 3);
        drop(js);
        std::fs::remove_dir_all(cx.dir().join("js")).ok();
    }
}

async fn acknowledgements_are_sampled(cx: Cx) {
    crate::exercises!("events", "$JS.EVENT.METRIC.CONSUMER.ACK.<stream>.<consumer>");
    crate::exercises!("gap_areas", "3.11");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "dlc", json!({"sample_freq": "100%"})).await;
    js.raw.send("SUB $JS.EVENT.METRIC.> metrics\r\n").await;
    js.publish("foo", &["Hello"]).await;
    let msg = js.fetch("TEST", "dlc", 1).await.remove(0);
    js.ack(&msg, "").await;
    let metric = js.msg().await;
    assert_eq!(metric.subject, "$JS.EVENT.METRIC.CONSUMER.ACK.TEST.dlc");
    let metric: Value = serde_json::from_str(&metric.payload).unwrap();
    assert_eq!(metric["type"], "io.nats.jetstream.metric.v1.consumer_ack");
    for (field, value) in [
        ("stream", json!("TEST")),
        ("consumer", json!("dlc")),
        ("consumer_seq", json!(1)),
        ("stream_seq", json!(1)),
        ("deliveries", json!(1)),
    ] {
        assert_eq!(metric[field], value, "{field}");
    }
    assert!(metric["ack_time"].as_u64().is_some_and(|ns| ns > 0));
    js.consumer("TEST", "half", json!({"sample_freq": "50"})).await;
    let total = 300;
    js.publish("foo", &["Hello"; 299]).await;
    for msg in js.fetch("TEST", "half", total).await {
        js.ack(&msg, "").await;
    }
    let mut sampled = 0;
    js.send("end", "", "").await;
    js.raw.send("SUB end end\r\nPUB end 0\r\n\r\n").await;
    while js.msg().await.subject != "end" {
        sampled += 1;
    }
    assert!((90..=210).contains(&sampled), "{sampled}");
}

async fn a_delivery_is_refused_for_good(cx: Cx) {
    crate::exercises!(
        "events",
        "$JS.EVENT.ADVISORY.CONSUMER.MSG_NAKED.<stream>.<consumer>",
        "$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED.<stream>.<consumer>"
    );
    crate::exercises!("gap_areas", "3.3");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({"ack_wait": 200 * MS})).await;
    js.raw.send("SUB $JS.EVENT.ADVISORY.CONSUMER.*.TEST.C adv\r\n").await;
    js.publish("foo", &["a", "b"]).await;
    let msgs = js.fetch("TEST", "C", 2).await;
    js.ack(&msgs[0], "+TERM not mine").await;
    js.ack(&msgs[1], "-NAK {\"delay\": 1000000}").await;
    let (term, nak) = (js.msg().await, js.msg().await);
    assert_eq!(term.subject, "$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED.TEST.C");
    assert_eq!(nak.subject, "$JS.EVENT.ADVISORY.CONSUMER.MSG_NAKED.TEST.C");
    let term: Value = serde_json::from_str(&term.payload).unwrap();
    assert_eq!((&term["reason"], &term["stream_seq"]), (&json!("not mine"), &json!(1)));
    let again = js.fetch("TEST", "C", 1).await.remove(0);
    assert_eq!(numbers(&again)[..2], [2, 2]);
    js.ack(&again, "").await;
    js.pull("TEST", "C", json!({"expires": 400 * MS})).await;
    assert!(js.msg().await.headers.is_some_and(|h| h.starts_with("NATS/1.0 408")));
}

async fn the_next_message_with_the_acknowledgement(cx: Cx) {
    crate::exercises!("gap_areas", "3.3");
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["foo"], json!({})).await;
    js.consumer("TEST", "C", json!({})).await;
    js.publish("foo", &["1", "2", "3", "4"]).await;
    let first = js.fetch("TEST", "C", 1).await.remove(0);
    let reply = first.reply.unwrap();
    let inbox = js.inbox("next");
    js.send(&reply, &inbox, "+NXT").await;
    let second = js.msg().await;
    assert_eq!(second.payload, "2");
    let body = json!({"batch": 2, "expires": SECOND}).to_string();
    js.send(&second.reply.unwrap(), &inbox, &format!("+NXT {body}")).await;
    assert_eq!(super::client::payloads(&js.msgs(2).await), ["3", "4"]);
    assert_eq!(js.info("TEST", "C").await["ack_floor"]["stream_seq"], 2);
}
