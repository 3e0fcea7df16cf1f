//! What an account is told of its streams, its consumers and its requests.

use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::kit::Raw;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    wire of_streams_and_consumers => [],
    wire of_requests => [],
    wire have_a_domain => [],
}

/// The next event, whose subject must be this one after `$JS.EVENT.ADVISORY.`.
async fn told(listener: &mut Raw, subject: &str) -> Value {
    let message = listener.read_msg().await;
    assert_eq!(message.subject, format!("$JS.EVENT.ADVISORY.{subject}"));
    let event: Value = serde_json::from_str(&message.payload).expect("JSON");
    assert_eq!(event["id"].as_str().map(str::len), Some(22));
    assert!(event["timestamp"].as_str().is_some_and(|time| time.ends_with('Z')));
    event
}

async fn of_streams_and_consumers(cx: Cx) {
    crate::exercises!("gap_areas", "7.6");
    crate::exercises!(
        "events",
        "$JS.EVENT.ADVISORY.STREAM.CREATED.<stream>",
        "$JS.EVENT.ADVISORY.STREAM.UPDATED.<stream>",
        "$JS.EVENT.ADVISORY.STREAM.DELETED.<stream>",
        "$JS.EVENT.ADVISORY.CONSUMER.CREATED.<stream>.<consumer>",
        "$JS.EVENT.ADVISORY.CONSUMER.DELETED.<stream>.<consumer>"
    );
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let mut listener = server.raw_connected().await;
    listener.send("SUB $JS.EVENT.ADVISORY.*.*.> 1\r\n").await;
    listener.flush().await;
    let stream = json!({"name": "S", "subjects": ["foo"]});
    js.ask("STREAM.CREATE.S", stream.clone()).await;
    // There is one like that already.
    js.ask("STREAM.CREATE.S", stream.clone()).await;
    js.ask("STREAM.UPDATE.S", stream).await;
    let config = json!({"durable_name": "C", "ack_policy": "explicit"});
    let request = json!({"stream_name": "S", "config": config});
    js.ask("CONSUMER.DURABLE.CREATE.S.C", request).await;
    js.ask("CONSUMER.DELETE.S.C", Value::Null).await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    for (subject, kind, action) in [
        ("STREAM.CREATED.S", "stream", "create"),
        ("STREAM.UPDATED.S", "stream", "modify"),
        ("CONSUMER.CREATED.S.C", "consumer", "create"),
        ("CONSUMER.DELETED.S.C", "consumer", "delete"),
        ("STREAM.DELETED.S", "stream", "delete"),
    ] {
        let mut event = told(&mut listener, subject).await;
        let fields = event.as_object_mut().expect("an object");
        fields.remove("id");
        fields.remove("timestamp");
        let mut expected = json!({
            "type": format!("io.nats.jetstream.advisory.v1.{kind}_action"),
            "stream": "S", "action": action,
        });
        if kind == "consumer" {
            expected["consumer"] = json!("C");
        }
        assert_eq!(event, expected);
    }
}

async fn of_requests(cx: Cx) {
    crate::exercises!("gap_areas", "7.6");
    crate::exercises!("events", "$JS.EVENT.ADVISORY.API");
    let server = cx.server(&format!("server_name: here\n{ON}")).await;
    let mut listener = server.raw_connected().await;
    listener.send("SUB $JS.EVENT.ADVISORY.API 1\r\n").await;
    listener.flush().await;
    let more = json!({"name": "case", "lang": "rust", "version": "1.2.3"});
    let mut js = Js::with(&server, more).await;
    for (subject, request) in [("STREAM.INFO.S", ""), ("STREAM.CREATE.S", "{\"name\":\"S\"}")] {
        let subject = format!("$JS.API.{subject}");
        let answer = js.publish(&subject, "", request).await;
        let event = told(&mut listener, "API").await;
        assert_eq!(event["type"], "io.nats.jetstream.advisory.v1.api_audit");
        assert_eq!((&event["server"], &event["subject"]), (&json!("here"), &json!(subject)));
        assert_eq!(event["request"], if request.is_empty() { Value::Null } else { json!(request) });
        assert_eq!(event["response"], answer);
        let mut client = event["client"].clone();
        let fields = client.as_object_mut().expect("an object");
        assert!(fields.remove("start").is_some() && fields.remove("id").is_some());
        fields.remove("rtt");
        assert_eq!(
            client,
            json!({
                "host": "127.0.0.1", "acc": "$G", "name": "case", "lang": "rust", "ver": "1.2.3",
                "server": "here", "kind": "Client", "client_type": "nats",
            })
        );
    }
}

async fn have_a_domain(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|domain");
    let server = cx.server("jetstream { store_dir: '{dir}/js', domain: hub }").await;
    let mut listener = server.raw_connected().await;
    listener.send("SUB $JS.EVENT.ADVISORY.> 1\r\n").await;
    listener.flush().await;
    Js::new(&server).await.create("S", json!({})).await;
    // The event of the stream and that of the request may come in either order.
    let mut subjects = Vec::new();
    for message in listener.read_msgs(2).await {
        let event: Value = serde_json::from_str(&message.payload).expect("JSON");
        assert_eq!(event["domain"], "hub");
        subjects.push(message.subject);
    }
    subjects.sort();
    assert_eq!(
        subjects,
        ["API", "STREAM.CREATED.S"].map(|end| format!("$JS.EVENT.ADVISORY.{end}"))
    );
}
