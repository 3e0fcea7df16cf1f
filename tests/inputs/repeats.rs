//! An application or operator declares again what exists.

use nats_testkit::{Client, JETSTREAM, Server, eventually};
use serde_json::json;

#[test]
fn a_stream_that_exists_needs_no_room() {
    let server = Server::start(&JETSTREAM.replace('{', "{ max_file: 100MB,"));
    let mut client = Client::connect(server.port, &json!({}));
    let configs = [json!({"name": "A"}), json!({"name": "B", "max_bytes": 100 << 20})];
    for config in configs.iter().chain(&configs) {
        client.api_ok(&format!("STREAM.CREATE.{}", config["name"].as_str().unwrap()), config);
    }
    let refusal = client.request("$JS.API.STREAM.CREATE.C", "", r#"{"name":"C"}"#).json();
    assert_eq!(refusal["error"]["err_code"], 10047);
}

#[test]
fn a_raised_max_deliver_brings_the_jobs_that_no_pull_has_given_up() {
    const NEXT: &str = "$JS.API.CONSUMER.MSG.NEXT.S.C";
    let server = Server::start(JETSTREAM);
    let mut client = Client::connect(server.port, &json!({}));
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "retention": "workqueue"}));
    let declare = |client: &mut Client, most: u8| {
        let config = json!({"durable_name": "C", "ack_policy": "explicit", "max_deliver": most});
        client.api_ok("CONSUMER.CREATE.S.C", &json!({"stream_name": "S", "config": config}));
    };
    declare(&mut client, 2);
    client.request("S", "", "job");
    for _ in 0..2 {
        let delivery = client.request(NEXT, "", "1");
        client.request(&delivery.reply, "", "-NAK");
    }
    declare(&mut client, 3);
    eventually("the job comes again", || {
        (client.request(NEXT, "", r#"{"no_wait":true,"batch":1}"#).body == b"job").then_some(())
    });
}
