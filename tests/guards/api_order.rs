//! API requests wait only for their own stream, and take effect in the order in which they were sent.

use nats_testkit::{Client, JETSTREAM, Server};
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

#[test]
fn streams_that_are_created_together_count_against_each_other() {
    let account =
        "A { users: [{user: a, password: a}], jetstream: {max_streams: 5, max_file: 3000} }";
    let mut server = Server::start(&format!("{JETSTREAM}\naccounts {{ {account} }}"));
    let creations = [
        (json!({"name": "FIRST"}), 0),
        (json!({"name": "A", "subjects": ["a.*"], "max_bytes": 2000}), 0),
        (json!({"name": "OVERLAPS", "subjects": ["a.b"]}), 10065),
        (json!({"name": "LARGE", "max_bytes": 2000}), 10047),
        (json!({"name": "MALFORMED", "subjects": 1}), 10025),
        (json!({"name": "MEMORY", "storage": "memory"}), 0),
        (json!({"name": "MIRROR", "mirror": {"name": "A"}}), 0),
        (json!({"name": "FIRST"}), 0),
        (json!({"name": "A"}), 10058),
        (json!({"name": "LAST", "first_seq": 7}), 0),
        (json!({"name": "SURPLUS"}), 10027),
    ];
    let request = |config: &Value| {
        (format!("STREAM.CREATE.{}", config["name"].as_str().unwrap()), config.clone())
    };
    let requests: Vec<_> = creations.iter().map(|(config, _)| request(config)).collect();
    let login = json!({"user": "a", "pass": "a"});
    for (at, (n, answer)) in
        at_once(&mut Client::connect(server.port, &login), &requests).iter().enumerate()
    {
        let code = answer["error"]["err_code"].as_u64().unwrap_or(0);
        assert_eq!((*n, code), (at, creations[at].1), "{answer}");
    }
    server.stop();
    server.run();
    let mut client = Client::connect(server.port, &login);
    let names = client.api_ok("STREAM.NAMES", &Value::Null);
    assert_eq!(names["streams"], json!(["A", "FIRST", "LAST", "MIRROR"]));
    assert_eq!(client.request("LAST", "", "").json()["seq"], 7);
}
