//! A stream that cannot write its files stops alone.

use nats_testkit::{ACCOUNTS, Client, JETSTREAM, Server, cluster, eventually};
use serde_json::{Value, json};

/// Puts a folder in the place of the stream's second block, and publishes until that is needed.
fn break_stream(server: &Server, client: &mut Client) {
    std::fs::create_dir(server.store().join("jetstream/A/streams/S/msgs/2.blk")).unwrap();
    (0..3).for_each(|_| client.publish("S", "", "", [0; 30_000]));
    eventually("the stream fails", || {
        server.log().contains("'A > S' critical write error").then_some(())
    });
    let health = server.get("/healthz");
    assert!(health["error"].as_str().unwrap().contains("write error"), "{health}");
}

fn assert_others_go_on(server: &Server, replicas: usize) {
    let mut other = server.client("b");
    other.api_ok("STREAM.CREATE.S", &json!({"name": "S", "num_replicas": replicas}));
    assert_eq!(other.request("S", "", "m").json()["seq"], 1);
}

#[test]
fn it_refuses_messages_until_it_is_replaced() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let (mut client, config) = (server.client("a"), json!({"name": "S", "max_bytes": 100_000}));
    client.api_ok("STREAM.CREATE.S", &config);
    break_stream(&server, &mut client);
    assert_eq!(client.request("S", "", "m").json()["error"]["err_code"], 10077);
    let absent = client.api("STREAM.MSG.GET.S", &json!({"seq": 100}));
    assert_eq!(absent["error"]["err_code"], 10008, "{absent}");
    assert_others_go_on(&server, 1);

    client.api_ok("STREAM.DELETE.S", &Value::Null);
    client.api_ok("STREAM.CREATE.S", &config);
    assert_eq!(client.request("S", "", "m").json()["seq"], 1);
    assert_eq!(server.get("/healthz")["status"], "ok");
}

#[test]
fn its_other_replicas_take_over() {
    let servers = cluster(3, &format!("{JETSTREAM}{ACCOUNTS}"));
    let mut client = servers[0].client("a");
    let config = json!({"name": "S", "max_bytes": 100_000, "num_replicas": 3});
    let leader = client.api_ok("STREAM.CREATE.S", &config)["cluster"]["leader"].clone();
    let leader = servers.iter().find(|it| it.get("/varz")["server_name"] == leader).unwrap();
    break_stream(leader, &mut client);
    eventually("another replica leads", || {
        let mut others = servers.iter().filter(|other| other.pid() != leader.pid());
        let elected = |other: &Server| other.log().contains("new stream leader for 'A > S'");
        others.any(elected).then_some(())
    });
    let answer = eventually("the new leader's subscription has crossed the route", || {
        Some(client.request("S", "", "m")).filter(|it| !it.headers.starts_with("NATS/1.0 503"))
    });
    assert!(answer.json()["seq"].is_u64());
    assert_others_go_on(leader, 3);
}
