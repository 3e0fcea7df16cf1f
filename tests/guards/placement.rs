//! A cluster whose servers are all healthy can place streams on them.

use nats_testkit::{ACCOUNTS, JETSTREAM, cluster_of, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

#[test]
fn a_new_stream_waits_for_the_first_statistics_of_a_server() {
    const DENY: &str = "permissions { import { deny: ['$SYS.SERVER.*.STATSZ'] } },";
    // Without statistics a follower cannot name its leader, so only health is awaited.
    let servers = cluster_of(2, ACCOUNTS, |server, _, config| {
        server.configure(&config.replace("cluster {", &format!("{JETSTREAM}cluster {{ {DENY}")));
    });
    let (mut client, mut system) = (servers[0].client("a"), servers[0].client("sys"));
    let (inbox, answers) = client.inbox();
    let config = json!({"name": "S", "num_replicas": 2}).to_string();
    client.publish("$JS.API.STREAM.CREATE.S", &inbox, "", config);
    // The meta leader handles this after its first attempt.
    assert_eq!(client.api("STREAM.DELETE.S", &Value::Null)["error"]["code"], 404);
    for server in &servers {
        let file = server.path("server.conf");
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(file, text.replace(DENY, "")).unwrap();
        server.signal(Signal::HUP);
    }
    let answer = eventually("the request is answered", || {
        system.publish("$SYS.REQ.SERVER.PING.STATSZ", "", "", "");
        client.drain(answers).pop()
    });
    assert_eq!(answer.json()["error"], Value::Null);
}
