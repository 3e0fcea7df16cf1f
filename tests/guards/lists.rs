//! A list that waits for other servers holds up no other request, and outlasts an election.

use nats_testkit::{ACCOUNTS, Client, JETSTREAM, Server, cluster};
use rustix::process::Signal;
use serde_json::{Value, json};

/// The meta leader's client, and the server that leads the consumer. The meta leader leads the stream.
fn scene(servers: &[Server]) -> (Client, &Server) {
    let names = ["n1", "n2", "n3"];
    let meta = servers[0].get("/jsz")["meta_cluster"]["leader"].take();
    let at = names.iter().position(|name| meta == *name).unwrap();
    let (mut client, other) = (servers[at].client("a"), (at + 1) % 3);
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3}));
    client.api_ok(
        "CONSUMER.CREATE.S.C",
        &json!({"stream_name": "S", "config": {"durable_name": "C"}}),
    );
    client.move_leader("STREAM", "S", names[at]);
    client.move_leader("CONSUMER", "S.C", names[other]);
    (client, &servers[other])
}

#[test]
fn an_info_overtakes_a_list_that_waits() {
    let servers = cluster(3, &format!("{JETSTREAM}{ACCOUNTS}"));
    let (mut client, leader) = scene(&servers);
    leader.signal(Signal::STOP);
    let (inbox, sid) = client.inbox();
    client.publish("$JS.API.CONSUMER.LIST.S", &inbox, "", "");
    client.publish("$JS.API.STREAM.INFO.S", &inbox, "", "");
    assert_eq!(client.next(sid).json()["type"], "io.nats.jetstream.api.v1.stream_info_response");
}

#[test]
fn a_list_asks_the_next_leader() {
    let servers = cluster(3, &format!("{JETSTREAM}{ACCOUNTS}"));
    let (mut client, leader) = scene(&servers);
    leader.signal(Signal::KILL);
    let list = client.api_ok("CONSUMER.LIST.S", &Value::Null);
    assert_eq!(list["consumers"][0]["name"], "C", "{list}");
}

#[test]
fn a_list_overtakes_one_that_waits() {
    let servers = cluster(3, &format!("{JETSTREAM}{ACCOUNTS}"));
    let (mut client, leader) = scene(&servers);
    leader.signal(Signal::STOP);
    let (inbox, sid) = client.inbox();
    for offset in [0, 0, 0, 1] {
        client.publish(
            "$JS.API.CONSUMER.LIST.S",
            &inbox,
            "",
            json!({"offset": offset}).to_string(),
        );
    }
    assert_eq!([(); 4].map(|()| client.next(sid).json()["offset"].take()), [1, 0, 0, 0]);
}
