//! An account's overhead has one budget, `max_overhead`.

use super::*;
use nats_testkit::eventually;
use rustix::process::Signal;
use std::ops::Range;

/// So many ids fill their floor in a budget of 16M.
const IDS: usize = 25_000;
const BUDGET: &str = "exceed the account's overhead budget of 15.26 MB (max_overhead)";

/// Fills a budget of 16M with the subjects of the stream F.
fn fill(client: &mut Client) {
    stream(client, "F", json!({"subjects": ["f.*"]}));
    let mut answers = (0..4200).map(|n| client.request(&format!("f.{n:03900}"), "", "").json());
    assert_refused(&answers.find(|answer| !error(answer).is_empty()).unwrap(), BUDGET);
}

fn keeps_one(client: &mut Client, name: &str) {
    stream(client, name, json!({"storage": "memory", "max_msgs": 1}));
}

/// Publishes messages with these ids, and returns the answer to a further one.
fn publish_ids(client: &mut Client, subject: &str, ids: Range<usize>) -> Value {
    let block = |id: usize| headers(&[&format!("Nats-Msg-Id: {id}")]);
    for some in Vec::from_iter(ids.clone()).chunks(1000) {
        some.iter().for_each(|id| client.publish(subject, "", &block(*id), ""));
        assert_eq!(error(&client.request(subject, "", "").json()), "");
    }
    client.request(subject, &block(ids.end), "").json()
}

/// The value of one of the account A's metrics of overhead.
fn metric(server: &Server, name: &str, labels: &str) -> Option<usize> {
    let series = format!("nats_jetstream_account_overhead_{name}{{account=\"A\"{labels}}} ");
    server.page("/metrics").lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

fn used(server: &Server, kind: &str) -> usize {
    metric(server, "bytes", &format!(",kind=\"{kind}\"")).unwrap()
}

#[test]
fn the_ids_of_one_stream_show_in_the_metrics_and_stop_no_other() {
    let (server, mut client) = start("max_overhead: 16M");
    ["S", "O"].into_iter().for_each(|name| keeps_one(&mut client, name));
    fill(&mut client);
    assert_eq!(error(&publish_ids(&mut client, "S", 0..IDS / 2)), "");
    assert_eq!(metric(&server, "limit_bytes", ""), Some(16_000_000));
    eventually("they are counted", || (used(&server, "ids") == 500_040).then_some(()));

    assert_refused(&publish_ids(&mut client, "S", IDS..2 * IDS), BUDGET);
    assert_eq!(error(&publish_ids(&mut client, "O", 0..IDS / 4)), "");
    assert_refused(&publish_ids(&mut client, "O", IDS..2 * IDS), BUDGET);
    assert!(used(&server, "ids") < 2_000_000);

    client.api_ok("STREAM.DELETE.F", &Value::Null);
    eventually("there is room", || (used(&server, "subjects") == 0).then_some(()));
    assert_eq!(error(&publish_ids(&mut client, "S", 3 * IDS..3 * IDS)), "");
}

#[test]
fn the_subjects_of_one_stream_stop_no_other() {
    let (_server, mut client) = start("max_overhead: 16M");
    stream(&mut client, "O", json!({"subjects": ["o.*"]}));
    fill(&mut client);
    for subject in numbered("o.#", 100) {
        assert_eq!(error(&client.request(&subject, "", "").json()), "");
    }
}

#[test]
fn kinds_share_the_budget_and_each_keeps_a_floor() {
    let (_server, mut client) = start("max_overhead: 16M");
    stream(&mut client, "B", json!({"storage": "memory", "allow_atomic": true}));
    let commit = |client: &mut Client, bytes: usize| {
        let only = ["Nats-Batch-Id: b", "Nats-Batch-Sequence: 1", "Nats-Batch-Commit: 1"];
        client.request("B", &headers(&only), vec![0; bytes]).json()
    };
    assert_eq!(error(&commit(&mut client, 1_040_000)), "");
    fill(&mut client);
    assert_refused(&commit(&mut client, 1_040_000), BUDGET);
    assert_eq!(error(&commit(&mut client, 900_000)), "");
}

#[test]
fn a_reload_applies_the_setting_of_the_account_or_else_of_the_server() {
    let (server, mut client) = start("max_mem: 1M, max_file: 50M");
    assert_eq!(metric(&server, "limit_bytes", ""), Some(51_000_000));
    let reload = |own: &str, limit: Option<usize>| {
        let config = accounts(&format!("max_mem: 1M, max_file: 50M, {own}"));
        server.configure(&config.replace("store_dir", "limits { max_overhead: 16M }, store_dir"));
        server.signal(Signal::HUP);
        eventually("it applies", || (metric(&server, "limit_bytes", "") == limit).then_some(()));
    };
    reload("max_streams: 5", Some(16_000_000));
    fill(&mut client);
    reload("max_overhead: 20M", Some(20_000_000));
    assert_eq!(error(&client.request("f.new", "", "").json()), "");
    reload("max_overhead: -1", None);
}

#[test]
fn the_log_names_the_budget_where_a_status_cannot() {
    let (server, mut client) = start("max_overhead: 16M");
    keeps_one(&mut client, "S");
    consumer(&mut client, "c", json!({"durable_name": "c", "max_waiting": 10_000}));
    let (sid, long) = (client.subscribe("r.*"), "x".repeat(4000));
    let pull = format!("PUB $JS.API.CONSUMER.MSG.NEXT.S.c r.#{long} 0\r\n\r\n");
    client.send(numbered(&pull, 1300).concat());
    assert!(client.next(sid).headers.contains("409 Exceeded MaxWaiting"));
    let line = format!("account \"A\": waiting pulls and acks {BUDGET}");
    eventually("the log says why", || server.log().contains(&line).then_some(()));
}

#[test]
fn a_tiny_budget_is_refused() {
    let server = Server::stopped("n1", &accounts("max_overhead: 0"));
    let output = server.command().output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("max_overhead must be at least 16M, or -1"), "{said}");
}

#[test]
fn a_consumer_goes_on_when_the_budget_has_room_again() {
    let (_server, mut client) = start("max_overhead: 16M");
    stream(&mut client, "S", json!({"storage": "memory"}));
    fill(&mut client);
    client.send("PUB S 0\r\n\r\n".repeat(20_000));
    client.request("S", "", "");
    client.subscribe("out");
    let config = json!({
        "durable_name": "c", "deliver_subject": "out", "ack_policy": "explicit",
        "max_ack_pending": 50_000, "ack_wait": 600_000_000_000_u64,
    });
    consumer(&mut client, "c", config);
    let pending = |client: &mut Client| {
        client.api_ok("CONSUMER.INFO.S.c", &Value::Null)["num_ack_pending"].as_u64().unwrap()
    };
    eventually("its floor is full", || (pending(&mut client) > 16_000).then_some(()));
    assert!(pending(&mut client) < 20_000);
    client.api_ok("STREAM.DELETE.F", &Value::Null);
    eventually("it has all", || (pending(&mut client) == 20_001).then_some(()));
}

#[test]
fn a_stuck_key_leaves_half_of_the_budget_to_others() {
    let (server, mut client) = start("max_overhead: 16M");
    stream(&mut client, "S", json!({"storage": "memory"}));
    for _ in 0..26 {
        client.send("PUB S 0\r\n\r\n".repeat(10_000));
        client.request("S", "", "");
    }
    client.subscribe("out");
    let config = json!({
        "durable_name": "c", "deliver_subject": "out", "ack_policy": "explicit",
        "max_ack_pending": 100_000, "metadata": {"ext.max_ack_pending_per_subject": "1"},
    });
    consumer(&mut client, "c", config);
    eventually("it has read ahead", || (used(&server, "pending") >= 8_000_000).then_some(()));
    keeps_one(&mut client, "O");
    assert_eq!(error(&publish_ids(&mut client, "O", 0..4 * IDS)), "");
    assert!(used(&server, "pending") < 9_000_000);
}
