//! API requests wait only for their own stream, and take effect in the order in which they were sent.

use crate::kit::{Client, JETSTREAM, Server};
use serde_json::{Value, json};

/// Sends requests in one write. Returns the answers as they come, with the numbers of their requests.
fn at_once(client: &mut Client, requests: &[(String, Value)]) -> Vec<(usize, Value)> {
    let sid = client.subscribe("answer.*");
    let publish = |(n, (path, body)): (usize, &(String, Value))| {
        let body = body.to_string();
        format!("PUB $JS.API.{path} answer.{n} {}\r\n{body}\r\n", body.len())
    };
    client.send(requests.iter().enumerate().map(publish).collect::<String>());
    let answers = requests.iter().map(|_| client.next(sid));
    answers.map(|it| (it.subject["answer.".len()..].parse().unwrap(), it.json())).collect()
}

fn create_consumer(stream: &str, name: &str) -> (String, Value) {
    let body = json!({"stream_name": stream, "config": {"durable_name": name}});
    (format!("CONSUMER.CREATE.{stream}.{name}"), body)
}

#[test]
fn a_request_does_not_wait_for_those_about_another_stream() {
    const MANY: usize = 200;
    let server = Server::start(JETSTREAM);
    let mut client = Client::connect(server.port, &json!({}));
    for name in ["BUSY", "OTHER"] {
        client.api_ok(&format!("STREAM.CREATE.{name}"), &json!({"name": name}));
    }
    client.request("OTHER", "", "m");
    let mut requests: Vec<_> =
        (0..MANY).map(|n| create_consumer("BUSY", &format!("c{n}"))).collect();
    requests.push(("STREAM.MSG.GET.OTHER".to_owned(), json!({"seq": 1})));
    let answers = at_once(&mut client, &requests);
    assert!(answers.iter().all(|(_, answer)| answer["error"].is_null()), "{answers:?}");
    assert_ne!(answers[MANY].0, MANY, "the get was answered last");
    assert!(answers.iter().map(|(n, _)| *n).filter(|n| *n < MANY).eq(0..MANY));
}

#[test]
fn streams_hand_their_subjects_on_in_the_order_of_the_requests() {
    let server = Server::start(JETSTREAM);
    let mut requests = Vec::new();
    for name in (0..20).map(|n| format!("S{n}")) {
        requests.push((format!("STREAM.CREATE.{name}"), json!({"name": name, "subjects": ["s"]})));
        requests.push(create_consumer(&name, "c"));
        requests.push((format!("STREAM.PURGE.{name}"), json!({})));
        requests.push((format!("STREAM.DELETE.{name}"), json!({})));
    }
    let answers = at_once(&mut Client::connect(server.port, &json!({})), &requests);
    assert!(answers.iter().all(|(_, answer)| answer["error"].is_null()), "{answers:?}");
}
