//! What consumers cost the meta group, the memory and the log has bounds.

use super::*;
use nats_testkit::{cluster, eventually};
use rustix::process::Signal;

fn index_of(name: &Value) -> usize {
    usize::from(name == "n2")
}

#[test]
fn an_inactive_consumer_asks_for_its_removal_once() {
    let servers = cluster(2, &accounts(""));
    let mut client = servers[0].client("a");
    let name = eventually("the meta leader has a stream", || {
        let name = format!("S{}", client.api_ok("STREAM.NAMES", &Value::Null)["total"]);
        let info = configure(&mut client, "CREATE", &name, json!({"storage": "memory"}));
        let leader = servers[0].get("/jsz")["meta_cluster"]["leader"].take();
        (info["cluster"]["leader"] == leader).then(|| (name, index_of(&leader)))
    });
    let (name, own, other) = (name.0, &servers[name.1], &servers[1 - name.1]);
    let mut client = own.client("a");
    let (inbox, sid) = client.inbox();
    let config = json!({"durable_name": "c", "deliver_subject": inbox, "inactive_threshold": 1});
    let request = json!({"stream_name": name, "config": config});
    client.api_ok(&format!("CONSUMER.CREATE.{name}.c"), &request);
    let entries = || own.get("/raftz")["SYS"]["_meta_"]["pindex"].as_u64().unwrap();
    let before = entries();
    // Without a quorum the consumer stays.
    other.signal(Signal::STOP);
    client.send(format!("UNSUB {sid}\r\n"));
    for _ in 0..200 {
        client.api(&format!("CONSUMER.RESET.{name}.c"), &Value::Null);
    }
    let added = entries() - before;
    assert!(added < 20, "{added} entries");
    other.signal(Signal::CONT);
    eventually("the consumer is gone", || (own.get("/jsz")["consumers"] == 0).then_some(()));
}

#[test]
fn a_large_inactive_consumer_is_removed() {
    let servers = cluster(2, &accounts(""));
    let mut client = servers[0].client("a");
    stream(&mut client, "S", json!({"storage": "memory", "num_replicas": 2}));
    let (inbox, sid) = client.inbox();
    let config = json!({
        "durable_name": "c", "deliver_subject": inbox, "inactive_threshold": 1_000_000_000,
        "metadata": {"note": "x".repeat(100_000)},
    });
    assert_eq!(error(&consumer(&mut client, "c", config)), "");
    client.send(format!("UNSUB {sid}\r\n"));
    for server in &servers {
        eventually("the consumer is gone", || (server.get("/jsz")["consumers"] == 0).then_some(()));
    }
}

#[test]
fn more_consumers_than_fit_into_one_step_follow_their_stream() {
    let servers = cluster(2, &accounts(""));
    let mut client = servers[0].client("a");
    stream(&mut client, "S", json!({"storage": "memory"}));
    for name in numbered("c#", 40) {
        let config = json!({"durable_name": name, "metadata": {"note": "x".repeat(120_000)}});
        assert_eq!(error(&consumer(&mut client, &name, config)), "");
    }
    let scaled = json!({"storage": "memory", "num_replicas": 2});
    assert_eq!(error(&configure(&mut client, "UPDATE", "S", scaled)), "");
    for server in &servers {
        eventually("it has all", || (server.get("/jsz")["consumers"] == 40).then_some(()));
    }
}

#[test]
fn backoff_has_a_length() {
    let (_server, mut client) = start("");
    stream(&mut client, "S", json!({}));
    let config = |len| json!({"ack_policy": "explicit", "backoff": vec![1_000_000; len]});
    assert_eq!(error(&consumer(&mut client, "c", config(4096))), "");
    assert_refused(&consumer(&mut client, "d", config(4097)), "too many backoff values");
}

fn filters_count_against_the_account(server: &Server) {
    const FULL: &str = "tokens in the filters of the account's consumers";
    // Filters that begin alike count in full, but take little memory.
    let filters = numbered(&format!("{}#", "a.".repeat(2040)), 64);
    let large = |name: &str| json!({"durable_name": name, "filter_subjects": filters});
    let (mut a, mut b) = (server.client("a"), server.client("b"));
    stream(&mut a, "S", json!({"storage": "memory"}));
    for name in numbered("c#", 32) {
        assert_eq!(error(&consumer(&mut a, &name, large(&name))), "");
    }
    assert_refused(&consumer(&mut a, "d", large("d")), FULL);
    assert_eq!(error(&consumer(&mut a, "d", json!({"durable_name": "d"}))), "");
    assert_refused(&consumer(&mut a, "d", large("d")), FULL);
    assert_eq!(error(&consumer(&mut a, "c0", large("c0"))), "");
    stream(&mut b, "S", json!({"storage": "memory"}));
    assert_eq!(error(&consumer(&mut b, "d", large("d"))), "");
    a.api_ok("CONSUMER.DELETE.S.c0", &Value::Null);
    assert_eq!(error(&consumer(&mut a, "d", large("d"))), "");
}

#[test]
fn filters_count_against_the_account_on_a_server() {
    filters_count_against_the_account(&start("").0);
}

#[test]
fn filters_count_against_the_account_in_a_cluster() {
    filters_count_against_the_account(&cluster(2, &accounts(""))[0]);
}

#[test]
fn bad_acks_and_pulls_do_not_fill_the_log() {
    let (mut server, mut client) = start("");
    stream(&mut client, "S", json!({"storage": "memory"}));
    assert_eq!(
        error(&consumer(&mut client, "c", json!({"durable_name": "c", "ack_policy": "explicit"}))),
        ""
    );
    let nak = "PUB $JS.ACK.S.c.1.1.1.1.0 6\r\n-NAK x\r\n";
    let pull = "PUB $JS.API.CONSUMER.MSG.NEXT.S.c $JS.ACK.x 0\r\n\r\n";
    client.send([nak, pull].concat().repeat(15_000));
    client.flush();
    server.stop();
    let lines = server.log().lines().count();
    assert!(lines < 15_000 && server.log().contains("bad NAK"), "{lines} lines");
}

#[test]
fn pulls_that_take_several_turns_are_all_answered() {
    let (_server, mut client) = start("");
    stream(&mut client, "S", json!({"storage": "memory"}));
    assert_eq!(
        error(&consumer(&mut client, "c", json!({"durable_name": "c", "max_waiting": 64}))),
        ""
    );
    let sid = client.subscribe("r.*");
    let pulls = numbered("PUB $JS.API.CONSUMER.MSG.NEXT.S.c r.# 0\r\n\r\n", 1000);
    client.send(pulls.concat());
    for n in 64..1000 {
        let status = client.next(sid);
        assert!(status.subject == format!("r.{n}") && status.headers.contains("409"), "{status:?}");
    }
}

#[test]
fn a_page_of_large_consumers_ends_early() {
    let (_server, mut client) = start("");
    stream(&mut client, "S", json!({"storage": "memory"}));
    client.stretch_patience(3);
    // Each of these characters takes six bytes when the server writes it.
    let filters = numbered(&format!("#.{}", "<".repeat(4000)), 240);
    for name in numbered("c#", 6) {
        let config = json!({"durable_name": name, "filter_subjects": filters});
        assert_eq!(error(&consumer(&mut client, &name, config)), "");
    }
    let mut page = |offset: usize| {
        let page = client.api_ok("CONSUMER.LIST.S", &json!({"offset": offset}));
        json!([page["consumers"].as_array().unwrap().len(), page["limit"], page["total"]])
    };
    assert_eq!([page(0), page(5)], [json!([5, 5, 6]), json!([1, 256, 6])]);
}
