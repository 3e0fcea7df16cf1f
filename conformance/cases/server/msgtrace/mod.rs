//! Traced messages (`Nats-Trace-Dest`, `traceparent`).
//!
//! ```text
//! local.rs      what one server tells of them
//! refused.rs    messages that cannot be traced, or not be published
//! sharing.rs    exports and imports
//! servers.rs    routes and leaf nodes
//! gateways.rs   other clusters
//! external.rs   traces that an account wants of messages with `traceparent`
//! streams.rs    JetStream
//! ```

mod external;
mod gateways;
mod local;
mod refused;
mod replicas;
pub(crate) mod servers;
mod sharing;
mod streams;

use crate::kit::{Msg, Raw, Server};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

crate::collect! {
    external,
    gateways,
    local,
    refused,
    replicas,
    servers,
    sharing,
    streams,
}

/// Where traces go.
const DEST: (&str, &str) = ("Nats-Trace-Dest", "my.trace");
const ONLY: (&str, &str) = ("Nats-Trace-Only", "true");
/// Asks for a trace, if the account wants one.
const PARENT: (&str, &str) =
    ("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01");

/// How long to wait for what must not come.
const SOON: Duration = Duration::from_millis(150);

/// Connects a client of this name, with options like `user`.
async fn client(server: &Server, name: &str, options: Value) -> Raw {
    let mut c = server.raw().await;
    let mut all = json!({
        "verbose": false, "name": name, "headers": true, "no_responders": true,
    });
    for (key, value) in options.as_object().into_iter().flatten() {
        all[key] = value.clone();
    }
    c.connect(all).await;
    c.send("PING\r\n").await;
    while c.read_line().await != "PONG" {}
    c
}

/// A client with the password `pwd`.
async fn user(server: &Server, user: &str, name: &str) -> Raw {
    client(server, name, json!({"user": user, "pass": "pwd"})).await
}

/// Subscribes, with ids from 1 on.
async fn listen(c: &mut Raw, subjects: &[&str]) {
    for (sid, subject) in subjects.iter().enumerate() {
        c.send(format!("SUB {subject} {}\r\n", sid + 1)).await;
    }
    c.flush().await;
}

/// The `HPUB` of a message. The subject may have a reply subject behind it.
fn publish(subject: &str, headers: &[(&str, &str)], body: &str) -> String {
    let lines: String = headers.iter().map(|(key, value)| format!("{key}: {value}\r\n")).collect();
    let block = format!("NATS/1.0\r\n{lines}\r\n");
    format!("HPUB {subject} {} {}\r\n{block}{body}\r\n", block.len(), block.len() + body.len())
}

/// The next message, which is a trace.
async fn trace(c: &mut Raw) -> Value {
    parse(&c.read_msg().await)
}

fn parse(msg: &Msg) -> Value {
    let trace: Value = serde_json::from_str(&msg.payload)
        .unwrap_or_else(|error| panic!("not a trace ({error}): {msg:?}"));
    assert!(trace["server"]["id"].is_string() && trace["events"].is_array(), "{trace}");
    for event in trace["events"].as_array().unwrap() {
        assert!(event["ts"].as_str().unwrap().len() > 20, "{event}");
    }
    trace
}

/// The events of one type, without their times and ids.
fn events(trace: &Value, kind: &str) -> Vec<Value> {
    let all = trace["events"].as_array().unwrap().iter().filter(|event| event["type"] == kind);
    all.map(|event| {
        let mut event = event.clone();
        for field in ["ts", "cid", "type"] {
            event.as_object_mut().unwrap().remove(field);
        }
        event
    })
    .collect()
}

/// [`events`] in an order that is always the same.
fn sorted(trace: &Value, kind: &str) -> Vec<String> {
    texts(&events(trace, kind))
}

fn texts(values: &[Value]) -> Vec<String> {
    let text = |value: &Value| {
        let fields: BTreeMap<_, _> = value.as_object().unwrap().iter().collect();
        format!("{fields:?}")
    };
    let mut all: Vec<String> = values.iter().map(text).collect();
    all.sort();
    all
}
