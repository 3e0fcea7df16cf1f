//! Traced messages that streams of JetStream store.

use super::{DEST, ONLY, client, events, listen, publish, trace};
use crate::Cx;
use crate::kit::Raw;
use serde_json::{Value, json};

crate::cases! {
    "server/msgtrace_test.go",
    wire what_a_stream_does => ["TestMsgTraceJetStream"],
}

async fn ask(c: &mut Raw, request: &str, body: Value) -> Value {
    let body = body.to_string();
    c.send(format!("PUB $JS.API.{request} answers {}\r\n{body}\r\n", body.len())).await;
    let answer: Value = serde_json::from_str(&c.read_msg().await.payload).unwrap();
    assert!(answer.get("error").is_none(), "{request}: {answer}");
    answer
}

async fn messages(c: &mut Raw, stream: &str) -> u64 {
    ask(c, &format!("STREAM.INFO.{stream}"), json!({})).await["state"]["messages"].as_u64().unwrap()
}

async fn what_a_stream_does(cx: Cx) {
    let server = cx.server("jetstream: { store_dir: '{dir}/js' }").await;
    let mut js = client(&server, "", json!({})).await;
    listen(&mut js, &["answers"]).await;
    let mut tracer = client(&server, "Tracer", json!({})).await;
    listen(&mut tracer, &["my.trace"]).await;
    let mut config = json!({
        "name": "TEST", "subjects": ["foo"], "storage": "memory", "allow_rollup_hdrs": true,
        "subject_transform": {"src": "foo", "dest": "bar"},
    });
    ask(&mut js, "STREAM.CREATE.TEST", config.clone()).await;
    js.send(publish("foo answers", &[("Nats-Msg-Id", "MyId")], "first")).await;
    js.read_msg().await;
    for only in [true, false] {
        let headers = if only { &[DEST, ONLY][..] } else { &[DEST] };
        tracer.send(publish("foo", headers, "hello")).await;
        let told = trace(&mut tracer).await;
        assert_eq!(events(&told, "in")[0]["name"], "Tracer");
        assert_eq!(events(&told, "js"), [json!({"stream": "TEST", "subject": "bar"})]);
        assert!(events(&told, "eg").is_empty(), "{told}");
        assert_eq!(messages(&mut js, "TEST").await, if only { 1 } else { 2 });
    }

    // What would be refused.
    let mut refused = async |header: (&str, &str), body: &str, problem: &str| {
        tracer.send(publish("foo", &[DEST, ONLY, header], body)).await;
        let told = events(&trace(&mut tracer).await, "js");
        assert_eq!((&told[0]["stream"], told[0].get("subject")), (&json!("TEST"), None));
        assert_eq!(told[0]["error"], problem);
    };
    for (key, value, problem) in [
        ("Nats-Expected-Stream", "WRONG", "expected stream does not match"),
        ("Nats-Msg-Id", "MyId", "msgid is duplicate"),
        ("Nats-Expected-Last-Subject-Sequence", "10", "last sequence by subject mismatch: 10 vs 2"),
        ("Nats-Expected-Last-Sequence", "10", "last sequence mismatch: 10 vs 2"),
        ("Nats-Expected-Last-Msg-Id", "MyId3", "last msgid mismatch: \"MyId3\" vs \"\""),
        ("Nats-Rollup", "wrong", "rollup value invalid: \"wrong\""),
    ] {
        refused((key, value), "hello", problem).await;
    }
    config["allow_rollup_hdrs"] = json!(false);
    config["max_msg_size"] = json!(200);
    ask(&mut js, "STREAM.UPDATE.TEST", config.clone()).await;
    refused(("Nats-Rollup", "sub"), "hello", "rollup not permitted").await;
    refused(("A", "b"), &"x".repeat(200), "maximum payload exceeded").await;
    config["sealed"] = json!(true);
    ask(&mut js, "STREAM.UPDATE.TEST", config).await;
    refused(("A", "b"), "hello", "invalid operation on sealed stream (10109)").await;
    assert_eq!(messages(&mut js, "TEST").await, 2);

    let by_interest = json!({"name": "NONE", "subjects": ["baz"], "retention": "interest"});
    ask(&mut js, "STREAM.CREATE.NONE", by_interest).await;
    tracer.send(publish("baz", &[DEST, ONLY], "hello")).await;
    let told = events(&trace(&mut tracer).await, "js");
    assert_eq!(told, [json!({"stream": "NONE", "subject": "baz", "nointerest": true})]);

    // Those who get the stored message are no part of the trace.
    ask(&mut js, "STREAM.CREATE.KEPT", json!({"name": "KEPT", "subjects": ["kept"]})).await;
    tracer.send(publish("kept", &[DEST], "hello")).await;
    assert_eq!(events(&trace(&mut tracer).await, "js")[0]["stream"], "KEPT");
    let kept = ask(&mut js, "STREAM.MSG.GET.KEPT", json!({"seq": 1})).await;
    let headers = kept["message"]["hdrs"].as_str().unwrap();
    let headers = data_encoding::BASE64.decode(headers.as_bytes()).unwrap();
    let headers = String::from_utf8(headers).unwrap();
    assert!(headers.contains("Nats-Trace-Dest: trace disabled\r\n"), "{headers}");
    tracer.flush().await;
}
