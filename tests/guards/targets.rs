//! JetStream publishes for nobody to a subject that its `deny` names.

use nats_testkit::{Client, Server};
use serde_json::json;

/// The user `u` of A is denied `secret.>`. A imports B's API and its messages on `out.>`.
fn start() -> (Server, Client) {
    let server = Server::start(
        r#"jetstream { store_dir: "<store>", domain: hub }
        accounts {
            A {
                jetstream: on
                users: [{user: u, password: u, permissions: {
                    publish: {
                        allow: ["$JS.>", "b.>", "s.plan", "s.b"]
                        deny: ["secret.>", "s.secret", "_INBOX.>", "$DLQ.S.no.>", "$SYS.>"]
                    }
                    subscribe: {deny: "s.hidden"}
                }}, {user: v, password: v, permissions: {publish: {deny: "$SYS.>"}}}]
                mappings: {make: "$JS.API.CONSUMER.CREATE.S"}
                imports: [
                    {service: {account: B, subject: "$JS.API.>"}, to: "b.>"}
                    {stream: {account: B, subject: "out.>"}, prefix: secret}
                ]
            }
            B { jetstream: on, exports: [{service: "$JS.API.>"}, {stream: "out.>"}] }
        }"#,
    );
    let mut client = server.client("u");
    let config = json!({"name": "S", "subjects": ["s.>"], "allow_msg_schedules": true});
    client.api_ok("STREAM.CREATE.S", &config);
    (server, client)
}

#[track_caller]
fn assert_denied(client: &mut Client, to: &str, headers: &str, body: &str, target: &str) {
    client.publish(to, "_INBOX.x", headers, body);
    client.flush();
    let error = format!("'Permissions Violation for Publish to \"{target}\"'");
    assert_eq!(std::mem::take(&mut client.errors), [error], "{to} {body}");
}

#[test]
fn a_long_target_is_refused_before_imports_copy_it() {
    let (_server, mut client) = start();
    let body = json!({"config": {"deliver_subject": "x".repeat(5000)}}).to_string();
    assert_denied(&mut client, "b.CONSUMER.CREATE.S", "", &body, "$JS.API.CONSUMER.CREATE.S");
}

#[test]
fn a_denied_subject_gets_no_deliveries() {
    let (_server, mut client) = start();
    let body = r#"{"stream_name":"S","config":{"deliver_subject":"secret.x"}}"#;
    for to in [
        "$JS.API.CONSUMER.CREATE.S",
        "$JS.API.CONSUMER.CREATE.S.c.s.x",
        "$JS.API.CONSUMER.DURABLE.CREATE.S.c",
        "$JS.hub.API.CONSUMER.CREATE.S",
        "$JS.other.API.CONSUMER.CREATE.S",
        "make",
    ] {
        assert_denied(&mut client, to, "", body, "secret.x");
    }
    assert_denied(
        &mut client,
        "make",
        "NATS/1.0\r\nNats-Trace-Dest: $JS.t\r\n\r\n",
        body,
        "secret.x",
    );
    for body in [
        r#"{"CONFIG":{"deliver_\u017fubject":"\u0073ecret.x"}}"#,
        r#"{"config":{"deliver_subject":"secret.x","deliver_subject":null},"config":{}}"#,
        r#"null {"config":{"deliver_subject":"a","deliver_subject":"secret.x"}}"#,
    ] {
        assert_denied(&mut client, "make", "", body, "secret.x");
    }
    let imported = body.replace("secret", "out");
    assert_denied(&mut client, "b.CONSUMER.CREATE.S", "", &imported, "secret.out.x");
    let snapshot = r#"{"deliver_subject":"secret.x"}"#;
    assert_denied(&mut client, "$JS.API.STREAM.SNAPSHOT.S", "", snapshot, "secret.x");
    assert_eq!(client.api_ok("CONSUMER.NAMES.S", &json!({}))["total"], 0);
    for to in ["_INBOX.own", "unlisted"] {
        let request = json!({"stream_name": "S", "config": {"deliver_subject": to}});
        client.api_ok("CONSUMER.CREATE.S", &request);
    }
}

#[test]
fn a_denied_subject_gets_no_dead_letters() {
    let (_server, mut client) = start();
    let config = json!({"ack_policy": "explicit", "metadata": {"ext.dead_letter": "term"}});
    let request = json!({"stream_name": "S", "config": config});
    let body = request.to_string();
    assert_denied(&mut client, "$JS.API.CONSUMER.CREATE.S.no", "", &body, "$DLQ.S.no.>");
    client.api_ok("CONSUMER.CREATE.S.yes", &request);
}

#[test]
fn nothing_is_republished_to_a_denied_subject() {
    let (server, mut client) = start();
    let config =
        |dest| json!({"name": "R", "subjects": ["r.*"], "republish": {"src": "r.*", "dest": dest}});
    for (dest, target) in [("secret.x", "secret.x"), ("$1.x", "*.x"), ("{{split(1,-)}}", ">")] {
        let (own, restore) = (config(dest), json!({"config": config(dest)}));
        for (verb, body) in [("CREATE", &own), ("UPDATE", &own), ("RESTORE", &restore)] {
            let to = format!("$JS.API.STREAM.{verb}.R");
            assert_denied(&mut client, &to, "", &body.to_string(), target);
        }
    }
    client.api_ok("STREAM.CREATE.R", &config("unlisted.$1"));
    let mirror = json!({"name": "M", "mirror": {"name": "R"}, "republish": {"dest": ">"}});
    server.client("v").api_ok("STREAM.CREATE.M", &mirror);
}

#[test]
fn a_schedule_neither_writes_nor_shows_a_denied_subject() {
    let (_server, mut client) = start();
    let block = |target: &str, source: &str| {
        let subjects = format!("Nats-Schedule-Target: {target}\r\nNats-Schedule-Source: {source}");
        format!("NATS/1.0\r\nNats-Schedule: @every 1h\r\n{subjects}\r\n\r\n")
    };
    for (target, source) in [("s.secret", "s.a"), ("s.b", "s.hidden")] {
        let ack = client.request("s.plan", &block(target, source), "").json();
        assert_eq!(ack["error"]["code"], 403, "{target} {source}");
    }
    assert_eq!(client.request("s.plan", &block("s.b", "s.a"), "").json()["seq"], 1);
}
