//! What one server tells of traced messages.

use super::{DEST, ONLY, client, events, listen, publish, sorted, texts, trace, user};
use crate::Cx;
use crate::kit::Raw;
use serde_json::json;

crate::cases! {
    "server/msgtrace_test.go",
    wire what_becomes_of_a_message => ["TestMsgTraceBasic"],
    wire queue_groups => ["TestMsgTraceWithQueueSub"],
    wire who_does_not_get_a_message => ["TestMsgTraceEgressErrors"],
    wire traces_in_other_encodings => ["TestMsgTraceWithCompression"],
    wire headers_as_they_are_written => ["TestMsgTraceGenHeaderMap"],
}

async fn what_becomes_of_a_message(cx: Cx) {
    let server = cx.server("server_name: S\nmappings = { foo: bar }").await;
    let mut tracer = client(&server, "", json!({})).await;
    let cid = tracer.last_info()["client_id"].clone();
    listen(&mut tracer, &["my.trace"]).await;
    tracer.send(publish("dummy", &[DEST, ONLY], "hello!")).await;
    let told = trace(&mut tracer).await;
    assert_eq!(told["server"]["name"], "S");
    let headers = json!({"Nats-Trace-Dest": ["my.trace"], "Nats-Trace-Only": ["true"]});
    assert_eq!(told["request"], json!({"header": headers, "msgsize": 68}));
    assert_eq!(told["events"].as_array().unwrap().len(), 1, "{told}");
    assert_eq!((&told["events"][0]["cid"], told.get("hops")), (&cid, None));
    assert_eq!(events(&told, "in"), [json!({"kind": 0, "acc": "$G", "subj": "dummy"})]);

    let mut two = client(&server, "two", json!({})).await;
    listen(&mut two, &["bar", "bar"]).await;
    let mut any = client(&server, "", json!({})).await;
    listen(&mut any, &["*"]).await;
    let own = ("Some-App-Header", "some value");
    for only in [true, false] {
        let headers = if only { &[own, DEST, ONLY][..] } else { &[own, DEST] };
        tracer.send(publish("foo", headers, "hello!")).await;
        let told = trace(&mut tracer).await;
        assert_eq!(told["request"]["header"].as_object().unwrap().len(), headers.len());
        assert_eq!(told["request"]["header"]["Some-App-Header"], json!(["some value"]));
        assert_eq!(events(&told, "in"), [json!({"kind": 0, "acc": "$G", "subj": "foo"})]);
        assert_eq!(events(&told, "sm"), [json!({"to": "bar"})]);
        let named = json!({"kind": 0, "name": "two", "sub": "bar"});
        let expected = texts(&[named.clone(), named, json!({"kind": 0, "sub": "*"})]);
        assert_eq!(sorted(&told, "eg"), expected);
        // The order of the messages shows that none came before.
        tracer.send("PUB bar 4\r\nlast\r\n").await;
        for (subscriber, count) in [(&mut two, 2), (&mut any, 1)] {
            for _ in 0..if only { 0 } else { count } {
                let msg = subscriber.read_msg().await;
                let headers = msg.headers.unwrap();
                assert!(headers.contains("Nats-Trace-Dest: my.trace") && msg.payload == "hello!");
            }
            let last = subscriber.read_msgs(count).await;
            assert!(last.iter().all(|msg| msg.payload == "last"), "{last:?}");
        }
    }
}

async fn queue_groups(cx: Cx) {
    let server = cx.server("").await;
    let mut tracer = client(&server, "", json!({})).await;
    listen(&mut tracer, &["my.trace"]).await;
    let mut one = client(&server, "sub1", json!({})).await;
    one.send("SUB foo bar 1\r\n").await;
    one.flush().await;
    let mut two = client(&server, "sub2", json!({})).await;
    two.send("SUB foo bar 1\r\nSUB * baz 2\r\n").await;
    two.flush().await;
    for only in [true, false] {
        let headers = if only { &[DEST, ONLY][..] } else { &[DEST] };
        tracer.send(publish("foo", headers, "hello")).await;
        let told = trace(&mut tracer).await;
        let mut groups: Vec<_> = events(&told, "eg")
            .iter()
            .map(|event| format!("{} {}", event["queue"], event["sub"]))
            .collect();
        groups.sort();
        assert_eq!(groups, [r#""bar" "foo""#, r#""baz" "*""#], "{told}");
    }
    // One message for each group was delivered.
    two.expect_re("^HMSG foo ").await;
    let rest = async |c: &mut Raw| {
        c.send("PING\r\n").await;
        let mut lines = Vec::new();
        while lines.last().is_none_or(|line| line != "PONG") {
            lines.push(c.read_line().await);
        }
        lines.iter().filter(|line| line.starts_with("HMSG foo ")).count()
    };
    assert_eq!(rest(&mut one).await + rest(&mut two).await, 1);
}

async fn who_does_not_get_a_message(cx: Cx) {
    let server = cx
        .server(
            "accounts { A { users: [ { user: a, password: pwd, permissions {
                subscribe: { allow: [my.trace, foo, 'bar.>'], deny: bar.bat }
                publish: { allow: [foo, 'bar.>', my.trace] } } } ] } }",
        )
        .await;
    let mut tracer = user(&server, "a", "tracer").await;
    listen(&mut tracer, &["my.trace"]).await;
    for headers in [&[DEST, ONLY][..], &[DEST]] {
        let options = json!({"user": "a", "pass": "pwd", "echo": false});
        let mut silent = client(&server, "silent", options).await;
        listen(&mut silent, &["foo"]).await;
        silent.send(publish("foo", headers, "hello")).await;
        let told = events(&trace(&mut tracer).await, "eg");
        assert_eq!((told.len(), &told[0]["name"]), (1, &json!("silent")), "{told:?}");
        assert_eq!(told[0]["error"], "Not delivered because of no echo");
        drop(silent);

        let mut denied = user(&server, "a", "denied").await;
        listen(&mut denied, &["bar.>"]).await;
        denied.send(publish("bar.bat", headers, "hello")).await;
        let told = events(&trace(&mut tracer).await, "eg");
        assert_eq!((told.len(), &told[0]["sub"]), (1, &json!("bar.>")), "{told:?}");
        assert_eq!(told[0]["error"], "Not delivered because subscription denies this subject");
        denied.flush().await;
    }
}

async fn traces_in_other_encodings(cx: Cx) {
    let server = cx.server("").await;
    let mut tracer = client(&server, "", json!({})).await;
    listen(&mut tracer, &["my.trace"]).await;
    for (accepted, encoding, magic) in [
        ("gzip", "gzip", "\u{1f}"),
        ("snappy", "snappy", ""),
        ("s2", "snappy", ""),
        ("bad one", "identity", "{\"server\""),
    ] {
        tracer.send(publish("foo", &[DEST, ("Accept-Encoding", accepted)], "hello!")).await;
        let msg = tracer.read_msg().await;
        let headers = msg.headers.as_deref().unwrap();
        assert!(headers.contains(&format!("Content-Encoding: {encoding}\r\n")), "{headers}");
        assert!(msg.payload.contains(magic), "{accepted}");
        // Packed text is no JSON any more.
        let is_plain = serde_json::from_str::<serde_json::Value>(&msg.payload).is_ok();
        assert_eq!(is_plain, encoding == "identity", "{accepted}");
    }
}

/// Blanks around values go, empty headers as well, and names keep their case.
async fn headers_as_they_are_written(cx: Cx) {
    let server = cx.server("").await;
    let mut tracer = client(&server, "", json!({})).await;
    listen(&mut tracer, &["my.trace"]).await;
    let send = async |tracer: &mut Raw, block: &str| {
        let block = format!("{block}\r\n");
        tracer.send(format!("HPUB foo {0} {0}\r\n{block}\r\n", block.len())).await;
    };
    let written = "NATS/1.0\r\nNats-Trace-Dest:   my.trace \r\nk:  a \r\nk:b\r\nempty:\r\nK: c\r\n";
    send(&mut tracer, written).await;
    let told = trace(&mut tracer).await;
    let headers = json!({"K": ["c"], "Nats-Trace-Dest": ["my.trace"], "k": ["a", "b"]});
    assert_eq!(told["request"]["header"], headers);
    // These ask for nothing: another case, no value, a status, tracing turned off.
    for block in [
        "NATS/1.0\r\nnats-trace-dest: my.trace\r\n",
        "NATS/1.0\r\nNats-Trace-Dest:\r\n",
        "NATS/1.0 503\r\nNats-Trace-Dest: my.trace\r\n",
        "NATS/1.0\r\nNats-Trace-Dest: trace disabled\r\n",
        "NATS/1.0\r\nX: Nats-Trace-Dest: my.trace\r\n",
    ] {
        send(&mut tracer, block).await;
    }
    tracer.send(publish("last", &[DEST], "")).await;
    assert_eq!(events(&trace(&mut tracer).await, "in")[0]["subj"], "last");
}
