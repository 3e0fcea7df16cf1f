//! The limits in the metadata of streams.

use super::{assert_bounded, large};
use crate::extensions::{config, leader_in, metric};
use nats_testkit::{Client, Server, cluster, eventually, oracle};
use serde_json::{Value, json};
use std::time::Instant;

const TOO_MANY: u64 = 10167;

/// A limit that one [`large`] message uses up for hours.
fn trickle() -> Value {
    json!({"ext.rate.bytes": "1", "ext.rate.burst": "1000"})
}

fn stream(metadata: &Value) -> Value {
    json!({
        "name": "S", "subjects": ["s"], "metadata": metadata, "allow_atomic": true,
        "allow_batched": true,
    })
}

fn publish(client: &mut Client, headers: &str, body: &str) -> Value {
    client.request("s", &format!("NATS/1.0\r\n{headers}\r\n\r\n"), body).json()
}

fn info(client: &mut Client) -> Value {
    client.api_ok("STREAM.INFO.S", &Value::Null)
}

/// Runs `test` with a limited stream in files and in memory, on one server and on three. It gets a
/// client, the stream's leader, and the stream's configuration.
fn everywhere(metadata: &Value, test: impl Fn(&mut Client, &Server, Value)) {
    for (replicas, storage) in [(1, "file"), (1, "memory"), (3, "file"), (3, "memory")] {
        let servers =
            if replicas == 1 { vec![Server::start(&config())] } else { cluster(3, &config()) };
        let mut config = stream(metadata);
        (config["num_replicas"], config["storage"]) = (replicas.into(), storage.into());
        let created = servers[0].client("a").api_ok("STREAM.CREATE.S", &config);
        assert_eq!(created["ext"]["active"], json!(["rate"]), "{created}");
        let leader = &servers[leader_in(&created)];
        test(&mut leader.client("a"), leader, config);
    }
}

#[test]
fn no_more_than_the_rate_and_the_burst_is_stored() {
    everywhere(&json!({"ext.rate.msgs": "20", "ext.rate.burst": "5"}), |client, _, _| {
        let ((inbox, sid), start, mut stored) = (client.inbox(), Instant::now(), 0);
        while stored < 10 {
            client.send(format!("PUB s {inbox} 0\r\n\r\n").repeat(20));
            for ack in (0..20).map(|_| client.next(sid).json()) {
                if ack["error"].is_null() {
                    stored += 1;
                    assert_eq!(ack["seq"], stored);
                    assert_bounded(stored, start, 20, 6);
                } else {
                    assert_eq!(ack["error"]["err_code"], TOO_MANY);
                }
            }
        }
    });
}

#[test]
fn a_refused_message_leaves_no_trace_but_its_count() {
    everywhere(&trickle(), |client, leader, mut config| {
        assert_eq!(publish(client, "Nats-Msg-Id: 1", &large())["seq"], 1);
        assert_eq!(publish(client, "Nats-Msg-Id: 1", "x")["duplicate"], true);
        (0..2).for_each(|_| client.publish("s", "", "", "x"));
        // An update that keeps the rate does not refill the bucket.
        config["description"] = "changed".into();
        client.api_ok("STREAM.UPDATE.S", &config);
        let error = publish(client, "Nats-Msg-Id: 2", "x")["error"].take();
        assert_eq!((&error["code"], &error["err_code"]), (&json!(429), &json!(TOO_MANY)));

        let shown = json!({"bytes": 1, "burst": "16m40s", "refused": 1, "dropped": 2});
        assert_eq!(info(client)["ext"]["rate"], shown);
        let jsz = leader.get("/jsz?acc=A&streams=true");
        assert_eq!(jsz["account_details"][0]["stream_detail"][0]["ext"]["rate"], shown);
        assert_eq!(metric(leader, "nats_stream_rate_refused_messages_total"), Some(1.0));
        assert_eq!(metric(leader, "nats_stream_rate_dropped_messages_total"), Some(2.0));

        config["metadata"] = json!({"ext.rate.bytes": "off", "ext.rate.burst": "off"});
        assert!(client.api_ok("STREAM.UPDATE.S", &config)["ext"].is_null());
        assert_eq!(publish(client, "Nats-Msg-Id: 2", "x"), json!({"stream": "S", "seq": 2}));
    });
}

#[test]
fn an_atomic_batch_passes_or_fails_whole() {
    everywhere(&trickle(), |client, _, _| {
        let mut batch = |id: &str| {
            let headers = |seq| format!("Nats-Batch-Id: {id}\r\nNats-Batch-Sequence: {seq}");
            for seq in 1..3 {
                client.publish("s", "", &format!("NATS/1.0\r\n{}\r\n\r\n", headers(seq)), large());
            }
            publish(client, &format!("{}\r\nNats-Batch-Commit: 1", headers(3)), "x")
        };
        assert_eq!(batch("first")["count"], 3);
        assert_eq!(batch("second")["error"]["err_code"], TOO_MANY);
        let info = info(client);
        assert_eq!(info["state"]["last_seq"], 3);
        assert_eq!(info["ext"]["rate"]["refused"], 3);
    });
}

#[test]
fn a_fast_batch_is_limited_by_the_message() {
    let server = Server::start(&config());
    let mut client = server.client("a");
    client.api_ok("STREAM.CREATE.S", &stream(&trickle()));
    let sid = client.subscribe("in.>");
    client.publish("s", "in.b.10.fail.1.0.$FI", "", large());
    client.publish("s", "in.b.10.fail.2.1.$FI", "", "x");
    assert_eq!(client.next(sid).json()["type"], "ack");
    assert_eq!(client.next(sid).json()["error"]["err_code"], TOO_MANY);
    assert_eq!(client.next(sid).json()["count"], 1);
}

#[test]
fn a_trace_tells_of_the_refusal() {
    let server = Server::start(&config());
    let mut client = server.client("a");
    client.api_ok("STREAM.CREATE.S", &stream(&trickle()));
    client.request("s", "", large());
    let sid = client.subscribe("trace");
    client.publish("s", "", "NATS/1.0\r\nNats-Trace-Dest: trace\r\n\r\n", "x");
    let trace = client.next(sid).json();
    let event = trace["events"].as_array().unwrap().iter().find(|event| event["type"] == "js");
    assert!(event.unwrap()["error"].as_str().unwrap().contains("too many requests"), "{trace}");
}

#[test]
fn mirrors_and_sources_are_not_limited() {
    let server = Server::start(&config());
    let mut client = server.client("a");
    client.api_ok("STREAM.CREATE.S", &stream(&json!({})));
    (0..3).for_each(|_| drop(client.request("s", "", large())));
    let origin = json!({"name": "S"});
    for (name, field, origin) in
        [("M", "mirror", origin.clone()), ("O", "sources", json!([origin]))]
    {
        let config = json!({"name": name, field: origin, "metadata": trickle()});
        client.api_ok(&format!("STREAM.CREATE.{name}"), &config);
        eventually("it has all messages", || {
            let info = client.api_ok(&format!("STREAM.INFO.{name}"), &Value::Null);
            (info["state"]["messages"] == 3).then_some(())
        });
    }
}

#[test]
fn the_next_leader_has_the_limit() {
    let servers = cluster(3, &config());
    let (mut client, mut config) = (servers[0].client("a"), stream(&trickle()));
    config["num_replicas"] = 3.into();
    let next = (leader_in(&client.api_ok("STREAM.CREATE.S", &config)) + 1) % servers.len();
    client.move_leader("STREAM", "S", &format!("n{}", next + 1));
    let mut client = servers[next].client("a");
    let (inbox, sid) = client.inbox();
    // A server may lead a moment before it takes messages.
    eventually("a message is refused", || {
        client.publish("s", &inbox, "", large());
        let is_refusal = |ack: &nats_testkit::Message| {
            !ack.body.is_empty() && ack.json()["error"]["err_code"] == TOO_MANY
        };
        client.drain(sid).iter().any(is_refusal).then_some(())
    });
}

#[test]
fn wrong_keys_and_values_are_refused_by_name() {
    let server = Server::start(&config());
    let mut client = server.client("a");
    for (metadata, error) in [
        (json!({"ext.rate.msg": "1"}), r#""ext.rate.msg": no such extension"#),
        (json!({"ext.rate.msgs": "0"}), r#""ext.rate.msgs": must be a number above 0, not "0""#),
        (json!({"ext.rate.bytes": "1", "ext.rate.msgs": "x"}), r#""ext.rate.msgs": must be"#),
        (json!({"ext.rate.bytes": "99999999999eb"}), r#""ext.rate.bytes": must be"#),
        (json!({"ext.rate.burst": "1s"}), r#""ext.rate.burst": needs msgs or bytes"#),
    ] {
        let answer = client.api("STREAM.CREATE.S", &stream(&metadata));
        assert!(answer["error"]["description"].as_str().unwrap().contains(error), "{answer}");
    }
}

#[test]
fn upstream_opens_the_store_and_has_no_limit() {
    let Some(upstream) = oracle::binary() else { return };
    let mut server = Server::start(&config());
    server.client("a").api_ok("STREAM.CREATE.S", &stream(&trickle()));
    for (program, seqs) in [(None, [1, 0]), (Some(upstream), [2, 3]), (None, [4, 0])] {
        server.stop();
        server.program = program;
        server.run();
        let mut client = server.client("a");
        assert_eq!([(); 2].map(|()| client.request("s", "", large()).json()["seq"].take()), seqs);
    }
}
