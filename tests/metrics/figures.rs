//! This server's own names.

use super::scrape::Scrape;
use super::sites::{Links, add_consumer, cluster_with_backlog, publish};
use nats_testkit::mqtt::{QOS1, RETAIN};
use nats_testkit::{ACCOUNTS, JETSTREAM, Server, eventually};
use serde_json::{Value, json};

#[test]
fn the_leader_of_a_consumer_has_its_backlog() {
    let (servers, _client) = cluster_with_backlog();
    let consumer = r#"{account="A",stream="S",consumer="C"}"#;
    let read = |server| {
        let scrape = Scrape::of(server, "consumers=true");
        ["leader", "pending_messages"]
            .map(|it| scrape.one(&format!("nats_consumer_{it}"), consumer))
    };
    let mut all: Vec<_> = servers.iter().map(read).collect();
    all.sort_by(|a, b| a[0].total_cmp(&b[0]));
    assert_eq!(all, [[0.0, 0.0], [0.0, 0.0], [1.0, 70.0]]);
    eventually("all know the leader", || {
        let knows = |server| {
            Scrape::of(server, "consumers=true").one("nats_consumer_has_leader", consumer) == 1.0
        };
        servers.iter().all(knows).then_some(())
    });
}

#[test]
fn a_lost_server_shows_in_routes_and_raft() {
    let (mut servers, _client) = cluster_with_backlog();
    let stream = r#"account="A",stream="S""#;
    servers.sort_by_key(|server| Scrape::of(server, "").one("nats_stream_leader", stream) == 0.0);
    let scrape = Scrape::of(&servers[0], "");
    assert_eq!(scrape.one("nats_route_peers", ""), 2.0);
    assert_eq!(scrape.all("nats_route_sent_messages_total", "").len(), 8);
    assert_eq!(scrape.one("nats_raft_groups", ""), 3.0);
    assert_eq!(scrape.one("nats_raft_leader", stream), 1.0);
    assert_eq!(scrape.one("nats_raft_members", r#"group="_meta_""#), 3.0);
    assert!(scrape.one("nats_raft_commit_index", stream) >= 70.0);
    assert!(Scrape::of(&servers[1], "").all("nats_raft_peer_lag_entries", stream).is_empty());

    let lost = format!("{stream},peer={}", servers[2].get("/varz")["server_name"]);
    servers[2].stop();
    publish(&mut servers[0].client("a"), "s.a", 5);
    eventually("the leader reports the follower", || {
        let scrape = Scrape::of(&servers[0], "");
        let is_behind = scrape.one("nats_raft_peer_lag_entries", &lost) >= 5.0
            && scrape.one("nats_raft_peer_current", &lost) == 0.0;
        (is_behind && scrape.one("nats_route_peers", "") == 1.0).then_some(())
    });
    servers[1].stop();
    eventually("no group has a leader", || {
        let scrape = Scrape::of(&servers[0], "consumers=true");
        let all_lack = scrape.one("nats_raft_leaderless_groups", "") == 3.0
            && scrape.one("nats_consumer_has_leader", "") == 0.0;
        (all_lack && scrape.all("nats_raft_has_leader", "") == [0.0, 0.0]).then_some(())
    });
}

#[test]
fn consumers_have_the_numbers_of_their_information() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut client = server.client("a");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "subjects": ["s.*"], "max_msgs": 20}));
    add_consumer(&mut client, "idle", json!({}));
    add_consumer(
        &mut client,
        "late",
        json!({"deliver_policy": "by_start_sequence", "opt_start_seq": 9}),
    );
    add_consumer(&mut client, "filtered", json!({"filter_subject": "s.b"}));
    add_consumer(&mut client, "full", json!({"deliver_subject": "to", "max_ack_pending": 2}));
    add_consumer(&mut client, "waits", json!({"filter_subject": "s.none"}));
    client.subscribe("to");
    let (inbox, sid) = client.inbox();
    client.publish("$JS.API.CONSUMER.MSG.NEXT.S.waits", &inbox, "", "1");
    for step in 0..5 {
        match step {
            0 => publish(&mut client, "s.a", 7),
            1 => publish(&mut client, "s.b", 17),
            2 => drop(client.api_ok("STREAM.MSG.DELETE.S", &json!({"seq": 20}))),
            3 => drop(client.api_ok("STREAM.PURGE.S", &json!({"keep": 4}))),
            _ => client.send(format!("UNSUB {sid}\r\n")),
        }
        client.flush();
        eventually("the push consumer has delivered what it may", || {
            let info = client.api_ok("CONSUMER.INFO.S.full", &Value::Null);
            (info["num_ack_pending"] == 2).then_some(())
        });
        // The scrape comes first, since a request for information brings the numbers up to date.
        let scrape = Scrape::of(&server, "consumers=true");
        for name in ["idle", "late", "filtered", "full", "waits"] {
            let info = client.api_ok(&format!("CONSUMER.INFO.S.{name}"), &Value::Null);
            for (metric, field) in [
                ("nats_consumer_pending_messages", "num_pending"),
                ("nats_consumer_unacknowledged_messages", "num_ack_pending"),
                ("nats_consumer_waiting_requests", "num_waiting"),
            ] {
                let value = scrape.one(metric, &format!("consumer=\"{name}\""));
                assert_eq!(Some(value), info[field].as_f64(), "{field} of {name} in step {step}");
            }
        }
    }
}

#[test]
fn gateways_and_leaf_nodes_have_their_traffic() {
    let Links { hub, mut there, leaf, .. } = Links::start();
    let (mut far, mut near) = (there.client("a"), leaf.client("a"));
    let sid = far.subscribe("news");
    eventually("a message has crossed both connections", || {
        near.publish("news", "", "", "hello");
        far.drain(sid).pop()
    });
    let scrape = Scrape::of(&hub, "");
    let from_leaf = r#"peer="le\"af",account="A",direction="inbound""#;
    assert!(scrape.one("nats_leafnode_received_bytes_total", from_leaf) >= 5.0);
    let to_there = r#"gateway="there",direction="outbound""#;
    assert!(scrape.one("nats_gateway_sent_bytes_total", to_there) >= 5.0);
    assert_eq!(scrape.one("nats_gateway_connected", ""), 1.0);
    assert_eq!(Scrape::of(&leaf, "").one("nats_leafnode_connected_remotes", ""), 1.0);

    there.stop();
    let reaches =
        |server, name, count| (Scrape::of(server, "").one(name, "") == count).then_some(());
    eventually("the gateway is down", || reaches(&hub, "nats_gateway_connected", 0.0));
    hub.signal(rustix::process::Signal::INT);
    eventually("the hub is gone", || reaches(&leaf, "nats_leafnode_connected_remotes", 0.0));
    assert_eq!(Scrape::of(&leaf, "").one("nats_leafnode_remotes", ""), 1.0);
}

#[test]
fn mqtt_counts_outlast_their_connections() {
    let site = Links::start();
    let (mut reader, mut writer) = (site.device("reader"), site.device("writer"));
    reader.subscribe(&["t"], 1);
    writer.publish(QOS1 | RETAIN, "t", "hello");
    assert_eq!(reader.message(), ["t", "hello"]);
    let _other = site.leaf.client("a");
    let await_counts = |open: f64| {
        let want = [
            ("connections", open),
            ("accepted_connections_total", 2.0),
            ("received_messages_total", 1.0),
            ("sent_messages_total", 1.0),
            ("sessions", 2.0),
            ("retained_messages", 1.0),
            ("queued_messages", 1.0),
        ];
        eventually("the counts are right", || {
            let scrape = Scrape::of(&site.leaf, "");
            let got = want.map(|(name, _)| (name, scrape.one(&format!("nats_mqtt_{name}"), "")));
            println!("{got:?}");
            (got == want).then_some(())
        });
    };
    await_counts(2.0);
    drop((reader, writer));
    await_counts(0.0);
}
