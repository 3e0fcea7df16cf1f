//! `max_consumers` and `max_ack_pending`.

use super::*;
use nats_testkit::{cluster, eventually};

const LIMITS: &str = "max_consumers: 2, max_ack_pending: 10";

fn limits_hold(client: &mut Client) {
    stream(client, "S", json!({}));
    client.request("S", "", "");
    for name in ["M1", "M2", "M3"] {
        stream(client, name, json!({"mirror": {"name": "S"}}));
        eventually("the mirror has the message", || {
            let info = client.api(&format!("STREAM.INFO.{name}"), &Value::Null);
            (info["state"]["messages"] == 1).then_some(())
        });
    }
    let unlimited = json!({"durable_name": "c", "ack_policy": "explicit", "max_ack_pending": -1});
    for _create_and_update in 0..2 {
        assert_eq!(consumer(client, "c", unlimited.clone())["config"]["max_ack_pending"], 10);
    }
    client.subscribe("d");
    let like_a_mirror = |direct: bool, sourcing: bool| {
        json!({
            "direct": direct, "sourcing": sourcing, "deliver_subject": "d", "ack_policy": "none",
            "flow_control": true, "idle_heartbeat": 1_000_000_000,
        })
    };
    assert_eq!(error(&consumer(client, "second", like_a_mirror(true, false))), "");
    for config in [
        json!({}),
        json!({"sourcing": true}),
        like_a_mirror(true, false),
        like_a_mirror(false, true),
        like_a_mirror(true, true),
    ] {
        assert_refused(&consumer(client, "third", config), "maximum consumers");
    }
}

#[test]
fn no_option_steps_around_the_limits_of_a_server() {
    let (_server, mut client) = start(LIMITS);
    limits_hold(&mut client);
}

#[test]
fn no_option_steps_around_the_limits_of_a_cluster() {
    let servers = cluster(2, &accounts(LIMITS));
    limits_hold(&mut servers[0].client("a"));
}

/// Copies the stream S from one account to another. Returns the last answer.
fn back_up_and_restore(from: &mut Client, to: &mut Client) -> Value {
    let (inbox, sid) = from.inbox();
    let backup = from.api_ok("STREAM.SNAPSHOT.S", &json!({"deliver_subject": inbox}));
    let request = json!({"config": backup["config"], "state": backup["state"]});
    let restore = to.api_ok("STREAM.RESTORE.S", &request);
    loop {
        let chunk = from.next(sid);
        if !chunk.reply.is_empty() {
            from.publish(&chunk.reply, "", "", "");
        }
        let answer = to.request(restore["deliver_subject"].as_str().unwrap(), "", &chunk.body);
        if chunk.body.is_empty() {
            return answer.json();
        }
    }
}

#[test]
fn a_restore_keeps_the_limits() {
    let (server, mut limited) = start(LIMITS);
    let mut free = server.client("b");
    stream(&mut free, "S", json!({}));
    for name in ["c1", "c2", "c3"] {
        let config = json!({"durable_name": name, "ack_policy": "explicit", "max_ack_pending": -1});
        assert_eq!(error(&consumer(&mut free, name, config)), "");
    }
    assert_refused(&back_up_and_restore(&mut free, &mut limited), "maximum consumers");
    free.api_ok("CONSUMER.DELETE.S.c3", &Value::Null);
    assert_eq!(error(&back_up_and_restore(&mut free, &mut limited)), "");
    let info = limited.api_ok("CONSUMER.INFO.S.c1", &Value::Null);
    assert_eq!(info["config"]["max_ack_pending"], 10);
}

#[test]
fn a_reset_to_a_sequence_that_cannot_be_saved_is_refused() {
    let server = Server::start(&format!("{JETSTREAM}{}", nats_testkit::ACCOUNTS));
    let mut client = server.client("a");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    let request = json!({"stream_name": "S", "config": {"durable_name": "c"}});
    client.api_ok("CONSUMER.CREATE.S.c", &request);
    let answer = client.api("CONSUMER.RESET.S.c", &json!({"seq": u64::MAX}));
    assert!(answer["error"]["description"].to_string().contains("too high"), "{answer}");
}
