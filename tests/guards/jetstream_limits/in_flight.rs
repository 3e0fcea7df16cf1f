//! What a replicated stream has proposed and not yet stored counts against limits.

use super::*;
use nats_testkit::{cluster, eventually};
use rustix::process::Signal;

const LIMIT: u64 = 64 << 10;
const BURST: usize = 300;

/// Creates the stream S on both servers. Returns the index of its leader.
fn replicated(servers: &[Server], mut config: Value) -> usize {
    config["num_replicas"] = json!(2);
    let info = configure(&mut servers[0].client("a"), "CREATE", "S", config);
    assert_eq!(error(&info), "");
    usize::from(info["cluster"]["leader"] == "n2")
}

/// Publishes several times the limit in one write. Returns how many messages are stored.
fn burst(client: &mut Client, subject: &str) -> usize {
    let (inbox, sid) = client.inbox();
    client.send(format!("PUB {subject} {inbox} 1000\r\n{}\r\n", "x".repeat(1000)).repeat(BURST));
    (0..BURST).filter(|_| error(&client.next(sid).json()).is_empty()).count()
}

fn stored_bytes(client: &mut Client) -> u64 {
    client.api_ok("STREAM.INFO.S", &Value::Null)["state"]["bytes"].as_u64().unwrap()
}

#[test]
fn a_burst_ends_at_the_storage_limit() {
    let of_server = accounts("").replace("store_dir", &format!("max_mem: {LIMIT}, store_dir"));
    // An account's limit counts both replicas.
    for config in [accounts(&format!("max_mem: {}", 2 * LIMIT)), of_server] {
        let servers = cluster(2, &config);
        let mut client = servers[replicated(&servers, json!({"storage": "memory"}))].client("a");
        assert!(burst(&mut client, "S") >= 30);
        // The last message may exceed the server's limit.
        assert!(stored_bytes(&mut client) < LIMIT + 1100);
    }
}

#[test]
fn a_source_ends_at_the_storage_limit() {
    let servers = cluster(2, &accounts(&format!("max_mem: {LIMIT}")));
    let mut client = servers[0].client("a");
    stream(&mut client, "O", json!({}));
    assert_eq!(burst(&mut client, "O"), BURST);
    replicated(&servers, json!({"storage": "memory", "sources": [{"name": "O"}]}));
    eventually("the account is full", || {
        assert!(stored_bytes(&mut client) <= LIMIT);
        servers.iter().any(|server| server.log().contains("limits exceeded")).then_some(())
    });
    assert!(stored_bytes(&mut client) <= LIMIT);
}

#[test]
fn messages_that_replace_others_are_not_refused() {
    for (limit, max) in [("max_msgs", 20), ("max_msgs_per_subject", 20), ("max_bytes", 20_000)] {
        let servers = cluster(2, &accounts(&format!("max_file: {LIMIT}")));
        let mut client = servers[replicated(&servers, json!({limit: max}))].client("a");
        (0..2).for_each(|_| assert_eq!(burst(&mut client, "S"), BURST));
    }
}

#[test]
fn replies_to_flow_control_do_not_pile_up_behind_a_commit() {
    let servers = cluster(2, &accounts(""));
    let mut clients = [0, 1].map(|at| servers[at].client("a"));
    let requests = clients.each_mut().map(|client| client.subscribe("x.api.>"));
    clients.iter_mut().for_each(Client::flush);
    let source = json!({"name": "O", "external": {"api": "x.api"}});
    let at = replicated(&servers, json!({"subjects": ["S"], "sources": [source]}));
    let origin = &mut clients[at];
    let request = origin.next(requests[at]);
    let config = &request.json()["config"];
    let to = config["deliver_subject"].as_str().unwrap();
    origin.publish(&request.reply, "", "", json!({"config": config}).to_string());
    origin.flush();
    servers[1 - at].signal(Signal::STOP);
    origin.publish("S", "", "", "uncommitted");
    let (before, reply) = (servers[at].peak_memory(), format!("$JS.FC.{}", "x".repeat(30_000)));
    let stalled = format!("NATS/1.0 100 Idle Heartbeat\r\nNats-Consumer-Stalled: {reply}\r\n\r\n");
    for _ in 0..6000 {
        origin.publish(to, "", &stalled, "");
    }
    origin.flush();
    // Up to 64 MiB may wait in the source's backlog. All replies would take over 340 MiB.
    let grown = servers[at].peak_memory() - before;
    assert!(grown < 200, "{grown} MiB");
}

#[test]
fn streams_that_fill_at_once_share_the_free_storage() {
    let servers = cluster(2, &accounts(&format!("max_mem: {}", 2 * LIMIT)));
    let (mut client, names) = (servers[0].client("a"), numbered("S#", 4));
    for name in &names {
        stream(&mut client, name, json!({"storage": "memory", "num_replicas": 2}));
        client.move_leader("STREAM", name, "n1");
        eventually("the stream listens", || client.request(name, "", "").body.pop());
    }
    let (inbox, sid) = client.inbox();
    servers[1].signal(Signal::STOP);
    for name in &names {
        (0..60).for_each(|_| client.publish(name, &inbox, "", [0; 1000]));
    }
    client.flush();
    servers[1].signal(Signal::CONT);
    let stored = (0..240).filter(|_| error(&client.next(sid).json()).is_empty()).count();
    // Each of the others may go on with one message at a time until the first has stored its own.
    assert!((60..200).contains(&stored), "{stored}");
}
