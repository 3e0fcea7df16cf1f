//! No account stops a Raft group, or makes the servers of a cluster unhealthy.

use super::*;
use nats_testkit::{cluster, eventually};
use std::time::Duration;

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

#[test]
fn a_refused_update_reserves_nothing() {
    let servers = cluster(2, &accounts(""));
    let mut client = servers[0].client("a");
    let sized = |bytes: u64| json!({"num_replicas": 2, "max_bytes": bytes});
    stream(&mut client, "S", sized(1000));
    assert_refused(&configure(&mut client, "UPDATE", "S", sized(1 << 60)), "insufficient storage");
    stream(&mut servers[0].client("b"), "S", sized(1000));
    assert_eq!(error(&configure(&mut client, "UPDATE", "S", sized(2000))), "");
    assert_healthy(&servers);
}

#[test]
fn an_update_cannot_set_a_first_sequence_that_no_replica_can_have() {
    let (_server, mut client) = start("");
    stream(&mut client, "S", json!({}));
    let answer = configure(&mut client, "UPDATE", "S", json!({"first_seq": u64::MAX}));
    assert_refused(&answer, "first sequence can be at most");
}

#[test]
fn a_consumer_that_the_meta_group_does_not_know_fails_no_update() {
    let servers = cluster(2, &accounts(""));
    let mut client = servers[0].client("a");
    stream(&mut client, "S", json!({}));
    let direct = json!({"direct": true, "deliver_subject": "d", "inactive_threshold": 1_u64 << 40});
    client.api_ok("CONSUMER.CREATE.S", &json!({"stream_name": "S", "config": direct}));
    let limits = json!({"consumer_limits": {"inactive_threshold": 1 << 30}});
    assert_eq!(error(&configure(&mut client, "UPDATE", "S", limits)), "");
    assert_healthy(&servers);
}

#[test]
fn many_waiting_pulls_do_not_slow_each_turn_of_a_replicated_consumer() {
    let servers = cluster(2, &accounts(""));
    let mut client = servers[0].client("a");
    stream(&mut client, "S", json!({"num_replicas": 2}));
    let config = json!({"durable_name": "c", "max_waiting": 10_000, "ack_policy": "explicit"});
    let info = consumer(&mut client, "c", config);
    let at = usize::from(info["cluster"]["leader"] == "n2");
    let (mut client, long) = (servers[at].client("a"), "x".repeat(3000));
    client.subscribe("r.>");
    let end = servers[at].cpu_time() + Duration::from_secs(10);
    for n in 0..2000 {
        assert!(servers[at].cpu_time() < end, "only {n} pulls were taken");
        client.publish("$JS.API.CONSUMER.MSG.NEXT.S.c", &format!("r.{n}.{long}"), "", "1");
        client.flush();
    }
    assert_eq!(client.api_ok("CONSUMER.INFO.S.c", &json!(null))["num_waiting"], 2000);
}

#[test]
fn a_transform_that_leaves_no_subject_stops_no_replica() {
    let servers = cluster(2, &accounts(""));
    let mut client = servers[0].client("a");
    stream(&mut client, "O", json!({"subjects": ["-", "x"]}));
    let transform = json!({"src": "*", "dest": "{{split(1,-)}}"});
    let source = json!({"name": "O", "subject_transforms": [transform]});
    stream(&mut client, "S", json!({"num_replicas": 2, "sources": [source]}));
    client.request("-", "", "");
    client.request("x", "", [0; 20_000]);
    eventually("both are sourced", || {
        (client.api_ok("STREAM.INFO.S", &Value::Null)["state"]["messages"] == 2).then_some(())
    });
    assert_healthy(&servers);
}

#[test]
fn a_refused_purge_does_not_keep_the_log_from_being_compacted() {
    let servers = cluster(2, &accounts(""));
    let mut client = servers[0].client("a");
    stream(&mut client, "S", json!({"num_replicas": 2, "max_msgs": 1}));
    assert!(client.api("STREAM.PURGE.S", &json!({"seq": 1_u64 << 63}))["error"].is_object());
    let payload: Vec<u8> =
        (0..62_500_u64).flat_map(|n| (n * n).wrapping_mul(n << 32 | 1).to_le_bytes()).collect();
    eventually("the log is compacted", || {
        client.request("S", "", &payload);
        let groups = servers[0].get("/raftz?acc=A");
        let accounts = groups.as_object()?.values();
        let mut groups = accounts.filter_map(Value::as_object).flat_map(|groups| groups.values());
        groups.any(|group| group["wal"]["first_seq"].as_u64() > Some(1)).then_some(())
    });
}

#[test]
fn replicas_forget_the_redeliveries_of_removed_messages() {
    let servers = cluster(2, &accounts(""));
    let mut client = servers[0].client("a");
    stream(&mut client, "S", json!({"num_replicas": 2, "max_msgs": 10}));
    let (inbox, deliveries) = client.inbox();
    let config = json!({"durable_name": "C", "deliver_subject": inbox, "ack_policy": "explicit", "max_deliver": 2});
    client.api_ok("CONSUMER.CREATE.S.C", &json!({"stream_name": "S", "config": config}));
    let most_counted = || {
        let counted = |server: &Server| {
            let report = server.get("/jsz?acc=A&consumers=1");
            let consumer = &report["account_details"][0]["stream_detail"][0]["consumer_detail"][0];
            consumer["num_redelivered"].as_u64().unwrap()
        };
        servers.iter().map(counted).max().unwrap()
    };
    let mut peak = 0;
    eventually("the counts go down", || {
        for _ in 0..50 {
            client.request("S", "", "");
            for _ in 0..2 {
                let delivery = client.next(deliveries);
                client.request(&delivery.reply, "", "-NAK");
            }
        }
        let counted = most_counted();
        peak = peak.max(counted);
        (counted + 50 < peak).then_some(())
    });
}

#[test]
fn a_cancellation_brings_back_no_replicas_beyond_the_limit() {
    let servers = cluster(2, &accounts("max_file: 10MB, max_mem: 0"));
    let mut client = servers[0].client("a");
    let update = json!({"name": "S", "num_replicas": 1, "max_bytes": 9 << 20}).to_string();
    let update =
        format!("PUB $JS.API.STREAM.UPDATE.S _INBOX.unheard {}\r\n{update}\r\n", update.len());
    for cancel in ["STREAM.CANCEL_MOVE.S", "ACCOUNT.STREAM.CANCEL_MOVE.A.S"] {
        stream(&mut client, "S", json!({"num_replicas": 2, "max_bytes": 4 << 20}));
        let (inbox, sid) = client.inbox();
        client.send(format!("{update}PUB $JS.API.{cancel} {inbox} 0\r\n\r\n"));
        // The cancellation may also come before the change or after its end.
        assert_ne!(error(&client.next(sid).json()), "");
        client.publish("$JS.API.STREAM.DELETE.S", "_INBOX.unheard", "", "");
        eventually("the stream is gone", || {
            (client.api_ok("STREAM.NAMES", &Value::Null)["total"] == 0).then_some(())
        });
    }
}
