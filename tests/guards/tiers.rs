//! Scaling is no way around the limits of a tier.

use nats_server::auth::nkey::Kind;
use nats_testkit::jwt::Key;
use nats_testkit::{Client, JETSTREAM, Server, cluster, eventually};
use serde_json::{Value, json};

/// A cluster, and a client of an account that may have one stream and one consumer in R1 and in R3.
fn tiered() -> (Vec<Server>, Client) {
    let [operator, system, account] = [Kind::Operator, Kind::Account, Kind::Account].map(Key::new);
    let tier = json!({"disk_storage": 1 << 20, "streams": 1, "consumer": 1});
    let limits =
        json!({"subs": -1, "payload": -1, "conn": -1, "tiered_limits": {"R1": tier, "R3": tier}});
    let preload = [(&system, String::new()), (&account, format!(r#""limits":{limits}"#))].map(
        |(key, fields)| {
            format!("{}: {}", key.public, operator.issue("account", &key.public, &fields))
        },
    );
    let config = format!(
        "{JETSTREAM}operator: {}\nsystem_account: {}\nresolver: MEMORY\nresolver_preload {{ {} }}",
        operator.issue("operator", &operator.public, ""),
        system.public,
        preload.join(", "),
    );
    let servers = cluster(3, &config);
    let free = r#""bearer_token":true,"subs":-1,"payload":-1"#;
    let jwt = account.issue("user", &Key::new(Kind::User).public, free);
    let client = Client::connect(servers[0].port, &json!({"jwt": jwt}));
    (servers, client)
}

fn stream(client: &mut Client, verb: &str, name: &str, replicas: u8) -> Value {
    let config = json!({"name": name, "num_replicas": replicas});
    client.api(&format!("STREAM.{verb}.{name}"), &config)["error"]["err_code"].take()
}

fn consumer(client: &mut Client, name: &str, replicas: u8) -> Value {
    let config = json!({"durable_name": name, "ack_policy": "explicit", "num_replicas": replicas});
    let request = json!({"stream_name": "S", "config": config});
    client.api(&format!("CONSUMER.CREATE.S.{name}"), &request)["error"]["err_code"].take()
}

#[test]
fn a_stream_does_not_scale_down_into_a_full_tier() {
    let (_servers, mut client) = tiered();
    assert_eq!(stream(&mut client, "CREATE", "ONE", 1), Value::Null);
    assert_eq!(stream(&mut client, "CREATE", "THREE", 3), Value::Null);
    assert_eq!(stream(&mut client, "UPDATE", "THREE", 1), 10027);
    client.api_ok("STREAM.DELETE.ONE", &Value::Null);
    eventually("there is room", || {
        stream(&mut client, "UPDATE", "THREE", 1).is_null().then_some(())
    });
}

#[test]
fn a_consumer_does_not_scale_into_a_full_tier() {
    let (_servers, mut client) = tiered();
    assert_eq!(stream(&mut client, "CREATE", "S", 3), Value::Null);
    assert_eq!(consumer(&mut client, "one", 1), Value::Null);
    assert_eq!(consumer(&mut client, "three", 3), Value::Null);
    assert_eq!(consumer(&mut client, "one", 3), 10026);
    assert_eq!(consumer(&mut client, "three", 1), 10026);
    client.api_ok("CONSUMER.DELETE.S.three", &Value::Null);
    assert_eq!(consumer(&mut client, "one", 3), Value::Null);
}

#[test]
fn consumers_do_not_follow_their_stream_into_a_full_tier() {
    let (_servers, mut client) = tiered();
    assert_eq!(stream(&mut client, "CREATE", "S", 3), Value::Null);
    assert_eq!(consumer(&mut client, "one", 1), Value::Null);
    assert_eq!(consumer(&mut client, "follower", 0), Value::Null);
    assert_eq!(stream(&mut client, "UPDATE", "S", 1), 10026);
    let by_interest = json!({"name": "S", "num_replicas": 3, "retention": "interest"});
    assert_eq!(client.api("STREAM.UPDATE.S", &by_interest)["error"]["err_code"], 10026);
    client.api_ok("CONSUMER.DELETE.S.one", &Value::Null);
    assert_eq!(stream(&mut client, "UPDATE", "S", 1), Value::Null);
}
