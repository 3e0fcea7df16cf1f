//! An archive is checked and counted like the requests that would have made its stream, and its
//! transfer holds nothing that other accounts need.

use crate::kit::{Client, JETSTREAM, Server};
use nats_server::store::archive::{Entry, Writer};
use nats_server::wire::s2;
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};

/// Account A has small limits, B has none.
fn server() -> Server {
    Server::start(&format!(
        "{JETSTREAM}accounts {{
            A {{
                jetstream {{ max_file: 2M, max_mem: 2M, max_streams: 2, max_consumers: 2 }}
                users: [{{user: a, password: a}}]
            }}
            B {{ jetstream: on, users: [{{user: b, password: b}}] }}
        }}"
    ))
}

/// An entry of an archive, and its content.
type Part = (Entry, Vec<u8>);

fn document(name: &str, content: &Value) -> Part {
    let content = content.to_string().into_bytes();
    (Entry { name: name.into(), payload_size: content.len() as u64, ..Entry::default() }, content)
}

fn message(sequence: u64, subject: &str, headers: &str, payload: &[u8]) -> Part {
    let entry = Entry {
        name: subject.into(),
        timestamp: SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as i64,
        sequence,
        header_size: headers.len() as u64,
        payload_size: payload.len() as u64,
    };
    (entry, [headers.as_bytes(), payload].concat())
}

fn packed(content: &[u8]) -> Vec<u8> {
    let mut packed = Vec::new();
    s2::encode(content, &mut packed);
    packed
}

/// An archive without its end.
fn unfinished(consumers: &[Value], messages: Vec<Part>) -> Writer<Vec<u8>> {
    let state = document("state.json", &json!({"consumer_count": consumers.len()}));
    let consumers = consumers.iter().enumerate().map(|(n, config)| {
        document(&format!("consumers/c{n}"), &json!({"config": config, "state": {}}))
    });
    let mut writer = Writer::new(Vec::new());
    for (entry, content) in [state].into_iter().chain(consumers).chain(messages) {
        writer.entry(&entry).unwrap();
        writer.write(&content).unwrap();
    }
    writer
}

fn archive(consumers: &[Value], messages: Vec<Part>) -> Vec<u8> {
    let mut writer = unfinished(consumers, messages);
    writer.entry(&Entry::default()).unwrap();
    packed(&writer.finish().unwrap())
}

fn begin(client: &mut Client, name: &str) -> Value {
    client.api(&format!("STREAM.RESTORE.{name}"), &json!({"config": {"name": name}}))
}

/// Restores the stream `S`; returns the last answer.
fn restore(client: &mut Client, archive: &[u8]) -> Value {
    let begun = begin(client, "S");
    let to = begun["deliver_subject"].as_str().unwrap();
    archive.chunks(500_000).for_each(|chunk| _ = client.request(to, "", chunk));
    client.request(to, "", "").json()
}

#[track_caller]
fn assert_refused(answer: &Value, why: &str) {
    let description = answer["error"]["description"].as_str().unwrap_or_default();
    assert!(description.contains(why), "{answer:.300}");
}

#[test]
fn a_long_gap_between_two_messages_costs_nothing() {
    let server = server();
    let mut a = server.client("a");
    let messages = vec![message(1, "S", "", b"m"), message(1 << 60, "S", "", b"m")];
    assert_eq!(restore(&mut a, &archive(&[], messages))["state"]["messages"], 2);
    let details = a.api("STREAM.INFO.S", &json!({"deleted_details": true}));
    assert_refused(&details, "too many deleted messages");
}
