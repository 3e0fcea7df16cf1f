//! An account's storage limits also bound the memory that its reported usage leaves out.

use super::*;
use nats_testkit::{cluster, eventually};

#[test]
fn new_subjects_end_at_the_storage_limits() {
    let (_server, mut client) = start("max_mem: 0, max_file: 16MB");
    stream(&mut client, "S", json!({"subjects": ["s.*"]}));
    // Each takes 1,030 bytes in a file, and 1,048 in memory.
    let subject = |n: usize| format!("s.{n:0998}");
    (0..16_100).for_each(|n| client.publish(&subject(n), "", "", ""));
    client.request(&subject(0), "", "");
    assert_refused(&client.request("s.new", "", "").json(), "subjects exceed");
    assert_eq!(error(&client.request(&subject(0), "", "").json()), "");
    client.api_ok("STREAM.PURGE.S", &Value::Null);
    assert_eq!(error(&client.request("s.new", "", "").json()), "");
}

#[test]
fn deliveries_pause_while_too_many_are_pending() {
    const MESSAGES: usize = 34_000;
    let (_server, mut client) = start("max_mem: 4MB, max_file: 0");
    stream(&mut client, "S", json!({"storage": "memory"}));
    client.send("PUB S 0\r\n\r\n".repeat(MESSAGES - 1));
    client.request("S", "", "");
    let receive = |client: &mut Client, name: &str, count: usize| {
        let (inbox, sid) = client.inbox();
        let config = json!({
            "deliver_subject": inbox, "ack_policy": "all", "max_ack_pending": -1, "ack_wait": 1_u64 << 42
        });
        assert_eq!(error(&consumer(client, name, config)), "");
        (1..count).for_each(|_| drop(client.next(sid)));
        (sid, client.next(sid))
    };
    (0..7).for_each(|n| drop(receive(&mut client, &format!("c{n}"), MESSAGES)));
    // With these, 262,144 messages count.
    receive(&mut client, "c7", 262_144 + 8 * 1024 - 7 * MESSAGES);
    let (sid, last) = receive(&mut client, "late", 1024);
    assert_eq!(client.api_ok("CONSUMER.INFO.S.late", &Value::Null)["num_ack_pending"], 1024);
    client.publish(&last.reply, "", "", "");
    client.next(sid);
    client.api_ok("CONSUMER.DELETE.S.c0", &Value::Null);
    receive(&mut client, "next", 10_000);
}

#[test]
fn logs_in_memory_are_compacted_early() {
    let servers = cluster(2, &accounts("max_mem: 32MB, max_file: 0"));
    let mut client = servers[0].client("a");
    // No log reaches its own limit, and together they would take 98 MB.
    for name in numbered("S#", 14) {
        stream(&mut client, &name, json!({"storage": "memory", "num_replicas": 2, "max_msgs": 1}));
        eventually("the stream listens", || client.request(&name, "", "").body.pop());
        for _ in 0..14 {
            assert_eq!(error(&client.request(&name, "", vec![0; 500_000]).json()), "");
        }
    }
    eventually("the logs are near the limit", || {
        let groups = servers[0].get("/raftz?acc=A")["A"].take();
        let sizes = groups.as_object()?.values().map(|it| it["wal"]["bytes"].as_u64().unwrap());
        (sizes.sum::<u64>() < 80 << 20).then_some(())
    });
}

#[test]
fn waiting_pulls_end_at_the_storage_limits() {
    let (_server, mut client) = start("max_mem: 0, max_file: 16MB");
    stream(&mut client, "S", json!({}));
    for name in ["c", "other"] {
        consumer(&mut client, name, json!({"durable_name": name, "max_waiting": 10_000}));
    }
    let (sid, long) = (client.subscribe("r.*"), "x".repeat(4000));
    let pull = format!("PUB $JS.API.CONSUMER.MSG.NEXT.S.c r.#{long} 0\r\n\r\n");
    client.send(numbered(&pull, 5500).concat());
    assert!(client.next(sid).headers.contains("409 Exceeded MaxWaiting"));
    client.request("S", "", "");
    assert_eq!(client.request("$JS.API.CONSUMER.MSG.NEXT.S.other", "", "").subject, "S");
}

#[test]
fn a_timer_that_is_moved_again_and_again_takes_no_memory() {
    let (server, mut client) = start("");
    stream(&mut client, "S", json!({"storage": "memory"}));
    client.request("S", "", "");
    let acks = ["c", "d"].map(|name| {
        let config =
            json!({"durable_name": name, "ack_policy": "explicit", "ack_wait": 1_u64 << 42});
        consumer(&mut client, name, config);
        client.request(&format!("$JS.API.CONSUMER.MSG.NEXT.S.{name}"), "", "").reply
    });
    let mut nak = |thousands: std::ops::Range<u32>| {
        for thousand in thousands {
            let one = |n: u32| {
                let delay_ms = 590_000 - 1000 * thousand - n;
                format!("PUB {} 13\r\n-NAK {delay_ms}ms\r\n", acks[n as usize % 2])
            };
            client.send((0..1000).map(one).collect::<String>());
            client.flush();
        }
        server.peak_memory()
    };
    let (before, after) = (nak(0..50), nak(50..300));
    assert!(after < before + 8, "{before} MiB, then {after}");
}
