//! No account stops a Raft group, or makes the servers of a cluster unhealthy.

use super::*;
use crate::kit::{PATIENCE, cluster, eventually};
use std::time::Instant;

fn assert_healthy(servers: &[Server]) {
    for server in servers {
        eventually("it is healthy", || (server.get("/healthz")["status"] == "ok").then_some(()));
    }
}

#[test]
fn messages_in_flight_take_the_last_sequences() {
    let servers = cluster(2, &accounts(""));
    let mut client = servers[0].client("a");
    for (name, last) in [("file", (1 << 62) - 1), ("memory", u64::MAX - 1)] {
        let config = json!({"storage": name, "num_replicas": 2, "first_seq": last - 1});
        stream(&mut client, name, config);
        let (inbox, sid) = client.inbox();
        client.send(format!("PUB {name} {inbox} 0\r\n\r\n").repeat(10));
        let stored = (0..10).filter(|_| error(&client.next(sid).json()).is_empty());
        assert_eq!(stored.count(), 2);
    }
    assert_healthy(&servers);
}

#[test]
fn a_batch_beyond_the_last_sequence_is_refused_whole() {
    let (_server, mut client) = start("");
    stream(&mut client, "S", json!({"allow_atomic": true, "first_seq": (1_u64 << 62) - 1}));
    client.request("S", &headers(&["Nats-Batch-Id: b", "Nats-Batch-Sequence: 1"]), "");
    let last = headers(&["Nats-Batch-Id: b", "Nats-Batch-Sequence: 2", "Nats-Batch-Commit: 1"]);
    assert_refused(&client.request("S", &last, "").json(), "no sequences left");
}

#[test]
fn a_configuration_must_fit_into_the_log() {
    let servers = cluster(2, &format!("{}\nmax_payload: 8MB", accounts("")));
    let mut client = servers[0].client("a");
    // Each of these characters takes six bytes when the server writes it.
    let subjects = numbered(&format!("#.{}", "<".repeat(4000)), 400);
    let answer = configure(&mut client, "CREATE", "S", json!({"subjects": subjects}));
    assert_refused(&answer, "too many bytes");
}

#[test]
fn a_message_must_fit_into_the_log() {
    let servers = cluster(2, &format!("{}\nmax_payload: 32MB", accounts("")));
    let mut client = servers[0].client("a");
    stream(&mut client, "S", json!({"num_replicas": 2}));
    assert_refused(&client.request("S", "", vec![0; (32 << 20) - 40]).json(), "too large");
    assert_eq!(client.request("S", "", "").json()["seq"], 1);
}
