//! The histograms.

use super::scrape::Scrape;
use super::sites::{cluster_with_backlog, publish};
use nats_testkit::{ACCOUNTS, Server, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

const ACKS: &str = "nats_jetstream_ack_duration_seconds";

fn total(servers: &[Server], name: &str, labels: &str) -> f64 {
    servers.iter().map(|server| Scrape::of(server, "").one(name, labels)).sum()
}

#[test]
fn each_ack_sync_and_response_counts_once() {
    for (option, syncs) in [("sync_interval: '2m'", 0.0), ("", 3.0)] {
        let config = format!("jetstream {{ store_dir: \"<store>\"\n{option} }}{ACCOUNTS}");
        let server = Server::start(&config);
        let mut client = server.client("a");
        client.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
        client.publish("S", "", "", "nobody waits for this one");
        publish(&mut client, "S", 3);
        // Many messages in one read share their times.
        let (inbox, sid) = client.inbox();
        client.send(format!("PUB S {inbox} 1\r\nx\r\n").repeat(1000));
        (0..1000).for_each(|_| drop(client.next(sid)));
        (0..2).for_each(|_| drop(client.api_ok("STREAM.INFO.S", &Value::Null)));

        let scrape = Scrape::of(&server, "");
        assert_eq!(scrape.one(&format!("{ACKS}_count"), ""), 1003.0);
        assert_eq!(scrape.one(&format!("{ACKS}_bucket"), r#"le="+Inf""#), 1003.0);
        assert!(scrape.one(&format!("{ACKS}_sum"), "") > 0.0);
        assert!(scrape.one("nats_jetstream_sync_duration_seconds_count", "") >= syncs);
        assert_eq!(scrape.all("nats_jetstream_api_duration_seconds_count", ""), [1.0, 2.0]);
    }
}

#[test]
fn a_cluster_times_what_it_answers_after_a_commit() {
    let (servers, _client) = cluster_with_backlog();
    assert_eq!(total(&servers, &format!("{ACKS}_count"), ""), 70.0);
    assert!(total(&servers, "nats_raft_commit_duration_seconds_count", "") >= 70.0);
    // The stream and the consumer were created.
    assert_eq!(total(&servers, "nats_jetstream_api_duration_seconds_count", "change"), 2.0);
}

#[test]
fn the_wait_for_a_quorum_is_part_of_the_time() {
    let (mut servers, _client) = cluster_with_backlog();
    servers.sort_by_key(|server| Scrape::of(server, "").one("nats_stream_leader", "") == 0.0);
    let (leader, followers) = servers.split_first().unwrap();
    let sums = || {
        let scrape = Scrape::of(leader, "");
        [ACKS, "nats_raft_commit_duration_seconds"].map(|it| scrape.one(&format!("{it}_sum"), ""))
    };
    let silence = || Scrape::of(leader, "").all("nats_raft_peer_silence_seconds", "stream=")[0];
    let (before, mut client) = (sums(), leader.client("a"));
    followers.iter().for_each(|server| server.signal(Signal::STOP));
    followers.iter().for_each(|server| {
        let stat = || std::fs::read_to_string(format!("/proc/{}/stat", server.pid())).unwrap();
        eventually("the follower has stopped", || stat().contains(") T ").then_some(()));
    });
    let (inbox, sid) = client.inbox();
    client.publish("s.a", &inbox, "", "x");
    client.flush();
    let since = silence();
    eventually("the followers are silent", || (silence() > since + 0.2).then_some(()));
    followers.iter().for_each(|server| server.signal(Signal::CONT));
    client.next(sid);
    let after = sums();
    assert!(after[0] - before[0] >= 0.2 && after[1] - before[1] >= 0.2, "{before:?} {after:?}");
}
