//! Small requests that ask for much time.

use super::*;

#[test]
fn a_time_zone_without_a_last_rule_is_answered() {
    let (_server, mut client) = start("");
    let schedule = headers(&[
        "Nats-Schedule: 0 0 0 29 2 *",
        "Nats-Schedule-Time-Zone: right/UTC",
        "Nats-Schedule-Target: S.out",
    ]);
    stream(&mut client, "PLAIN", json!({}));
    assert_refused(&client.request("PLAIN", &schedule, "").json(), "schedules is disabled");
    stream(&mut client, "S", json!({"subjects": ["S.*"], "allow_msg_schedules": true}));
    // Not every machine has that zone.
    let answer = client.request("S.plan", &schedule, "").json();
    assert!(answer["seq"] == 1 || error(&answer).contains("time zone"), "{answer}");
}

#[test]
fn header_lines_without_a_colon_are_read_once() {
    let server = Server::start(&format!("{}\nmax_payload: 32MB", accounts("")));
    let mut client = server.client("a");
    stream(&mut client, "S", json!({}));
    let mut lines = vec!["Nats-"; 200_000];
    let long = "x".repeat(24 << 20);
    lines.extend([long.as_str(), "A: b"]);
    assert_refused(&client.request("S", &headers(&lines), "").json(), "header size");
}

#[test]
fn slow_messages_are_stored_in_their_order() {
    let (_server, mut client) = start("");
    stream(&mut client, "S", json!({"allow_msg_counter": true, "max_msgs": 1}));
    client.request("S", &headers(&[&format!("Nats-Incr: 1{}", "0".repeat(20_000))]), "");
    let ((inbox, sid), one) = (client.inbox(), headers(&["Nats-Incr: 1"]));
    client.send(format!("HPUB S {inbox} {0} {0}\r\n{one}\r\n", one.len()).repeat(300));
    for n in 1..=300 {
        let ack = client.next(sid).json();
        assert_eq!(ack["seq"], n + 1);
        assert!(ack["val"].as_str().unwrap().ends_with(&format!("0{n}")));
    }
}

#[test]
fn a_full_queue_of_pulls_refuses_more_without_a_search() {
    const WAITING: usize = 10_000;
    let (_server, mut client) = start("");
    stream(&mut client, "S", json!({}));
    consumer(&mut client, "c", json!({"ack_policy": "explicit", "max_waiting": WAITING}));
    let sid = client.subscribe("pull.*");
    let pull = "PUB $JS.API.CONSUMER.MSG.NEXT.S.c pull.# 0\r\n\r\n";
    client.send(numbered(pull, 2 * WAITING).concat());
    for _ in 0..WAITING {
        assert!(client.next(sid).headers.contains("409 Exceeded MaxWaiting"));
    }
    // Behind so many others, a pull that is gone still makes room, and one that expires ends.
    client.send(format!("UNSUB {sid}\r\n"));
    nats_testkit::eventually("a pull is accepted and expires", || {
        let answer = client.request("$JS.API.CONSUMER.MSG.NEXT.S.c", "", r#"{"expires":1000000}"#);
        answer.headers.contains("408").then_some(())
    });
}

#[test]
fn filters_are_matched_against_subjects_of_many_tokens() {
    let (_server, mut client) = start("");
    stream(&mut client, "S", json!({"subjects": ["s.>"], "storage": "memory"}));
    let deep = ".a".repeat(1900);
    for subject in numbered(&format!("s.#{deep}"), 200) {
        client.publish(&subject, "", "", "");
    }
    client.flush();
    let filters = [format!("s.*{deep}"), "s.other".to_owned()];
    let config = json!({"filter_subjects": filters, "deliver_policy": "last_per_subject"});
    assert_eq!(consumer(&mut client, "c", config)["num_pending"], 200);
}

#[test]
fn an_origin_cannot_choose_where_its_mirror_publishes() {
    let (_server, mut client) = start("");
    let (requests, private) = (client.subscribe("x.api.>"), client.subscribe("private"));
    let replies = client.subscribe("$JS.FC.O.c.1");
    stream(&mut client, "S", json!({"mirror": {"name": "O", "external": {"api": "x.api"}}}));
    let request = client.next(requests);
    let config = &request.json()["config"];
    client.publish(&request.reply, "", "", json!({"config": config}).to_string());
    for to in ["private", "$JS.FC.O.c.1"] {
        let stalled = format!("NATS/1.0 100 Idle Heartbeat\r\nNats-Consumer-Stalled: {to}\r\n\r\n");
        client.publish(config["deliver_subject"].as_str().unwrap(), "", &stalled, "");
    }
    client.next(replies);
    assert!(client.drain(private).is_empty());
}
