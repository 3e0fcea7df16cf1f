//! Which `ext.` keys are refused, and what becomes of those that are stored already.

use super::{config, metric};
use nats_testkit::{Client, Server, cluster, oracle};
use serde_json::{Value, json};

fn stream(metadata: &Value) -> Value {
    json!({"name": "S", "subjects": ["s.>"], "metadata": metadata})
}

fn consumer(metadata: &Value) -> Value {
    let config = json!({"durable_name": "C", "ack_policy": "explicit", "metadata": metadata});
    json!({"stream_name": "S", "config": config})
}

#[track_caller]
fn assert_refused(client: &mut Client, api: &str, body: &Value, key: &str) {
    let answer = client.api(api, body);
    let text = answer["error"]["description"].as_str().unwrap_or_default();
    assert!(text.starts_with(&format!("metadata \"{key}\": no such extension")), "{answer}");
}

fn refuses_unknown_keys(server: &Server) {
    let (mut client, unknown) = (server.client("a"), json!({"ext.nothing": "1"}));
    let plain = json!({"extra": "1"});
    assert_refused(&mut client, "STREAM.CREATE.S", &stream(&unknown), "ext.nothing");
    assert!(client.api_ok("STREAM.CREATE.S", &stream(&plain))["ext"].is_null());
    assert_refused(&mut client, "STREAM.UPDATE.S", &stream(&unknown), "ext.nothing");
    assert_refused(
        &mut client,
        "STREAM.UPDATE.S",
        &stream(&json!({"ext.typo": "off"})),
        "ext.typo",
    );
    assert_refused(&mut client, "CONSUMER.CREATE.S.C", &consumer(&unknown), "ext.nothing");
    assert!(client.api_ok("CONSUMER.CREATE.S.C", &consumer(&plain))["ext"].is_null());
    assert_refused(&mut client, "CONSUMER.CREATE.S.C", &consumer(&unknown), "ext.nothing");
    assert_eq!(metric(server, "nats_stream_extensions_active"), None);
}

fn keeps_the_keys_that_a_request_does_not_name(server: &Server) {
    let mut client = server.client("a");
    let (rate, letters) = (json!({"ext.rate.msgs": "9"}), json!({"ext.dead_letter": "term"}));
    let (own, none) = (json!({"team": "x"}), json!([]));
    let mut active = |api: &str, body: Value| {
        let answer = client.api_ok(api, &body);
        answer.pointer("/ext/active").cloned().unwrap_or(json!([]))
    };
    assert_eq!(active("STREAM.CREATE.S", stream(&own)), none);
    assert_eq!(
        active("STREAM.UPDATE.S", stream(&json!({"team": "x", "ext.rate.msgs": "9"}))),
        json!(["rate"])
    );
    assert_eq!(active("STREAM.CREATE.S", stream(&own)), json!(["rate"]));
    assert_eq!(active("STREAM.UPDATE.S", stream(&own)), json!(["rate"]));
    assert_eq!(active("STREAM.UPDATE.S", stream(&json!({"ext.rate.msgs": "off"}))), none);
    assert_eq!(active("STREAM.UPDATE.S", stream(&own)), none);
    assert_eq!(active("STREAM.UPDATE.S", stream(&rate)), json!(["rate"]));

    let mut creation = consumer(&json!({}));
    creation["action"] = "create".into();
    assert_eq!(active("CONSUMER.CREATE.S.C", creation.clone()), none);
    assert_eq!(active("CONSUMER.CREATE.S.C", consumer(&letters)), json!(["dead_letter"]));
    assert_eq!(active("CONSUMER.CREATE.S.C", creation), json!(["dead_letter"]));
    assert_eq!(active("CONSUMER.CREATE.S.C", consumer(&own)), json!(["dead_letter"]));
    assert_eq!(active("CONSUMER.CREATE.S.C", consumer(&json!({"ext.dead_letter": "off"}))), none);
}

#[test]
fn declaring_again_turns_nothing_off() {
    keeps_the_keys_that_a_request_does_not_name(&Server::start(&config()));
    keeps_the_keys_that_a_request_does_not_name(&cluster(3, &config())[0]);
}

#[test]
fn one_server_refuses_unknown_keys() {
    refuses_unknown_keys(&Server::start(&config()));
}

#[test]
fn a_cluster_refuses_unknown_keys() {
    refuses_unknown_keys(&cluster(3, &config())[0]);
}

#[test]
fn stored_unknown_keys_are_reported_and_may_stay() {
    let Some(upstream) = oracle::binary() else { return };
    let mut server = Server::stopped("n1", &config());
    server.program = Some(upstream);
    server.run();
    let (mut client, stored) = (server.client("a"), json!({"ext.mine": "1"}));
    client.api_ok("STREAM.CREATE.S", &stream(&stored));
    client.api_ok("CONSUMER.CREATE.S.C", &consumer(&stored));
    server.stop();
    server.program = None;
    server.run();

    let mut client = server.client("a");
    let (more, changed) = (json!({"ext.mine": "1", "more": "1"}), json!({"ext.mine": "2"}));
    let jsz =
        server.get("/jsz?acc=A&consumers=true")["account_details"][0]["stream_detail"][0].take();
    for info in [
        jsz["consumer_detail"][0].clone(),
        jsz,
        client.api_ok("STREAM.CREATE.S", &stream(&stored)),
        client.api_ok("STREAM.UPDATE.S", &stream(&more)),
        client.api_ok("CONSUMER.CREATE.S.C", &consumer(&more)),
    ] {
        assert_eq!(info["ext"]["active"], json!([]), "{info}");
        assert!(info["ext"]["errors"][0].as_str().unwrap().contains("ext.mine"), "{info}");
    }
    for asset in ["stream 'A > S'", "consumer 'A > S > C'"] {
        assert!(server.log().contains(&format!("{asset} ignores its metadata \"ext.mine\"")));
    }
    assert_eq!(metric(&server, "nats_stream_extensions_active"), Some(0.0));
    assert_eq!(metric(&server, "nats_consumer_extensions_active"), Some(0.0));
    assert_refused(&mut client, "STREAM.UPDATE.S", &stream(&changed), "ext.mine");
    assert_refused(&mut client, "CONSUMER.CREATE.S.C", &consumer(&changed), "ext.mine");
    assert!(
        client.api_ok("STREAM.UPDATE.S", &stream(&json!({"ext.mine": "off"})))["ext"].is_null()
    );
}
