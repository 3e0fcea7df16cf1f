//! An import that renames subjects stays within its export.

use nats_testkit::{Client, Server, cluster, eventually, free_port};
use serde_json::json;

/// B exports `subject` as a `kind`, and A imports it as `to`.
fn accounts(kind: &str, subject: &str, to: &str) -> String {
    format!(
        "accounts {{
            A {{ users: [{{user: a, password: a}}],
                 imports: [{{{kind}: {{account: B, subject: '{subject}'}}, to: '{to}'}}] }}
            B {{ users: [{{user: b, password: b}}], exports: [{{{kind}: '{subject}'}}] }}
        }}\n"
    )
}

#[test]
fn a_dollar_token_of_an_exported_stream_is_no_wildcard() {
    let server = Server::start(&accounts("stream", "price.$5.*", "cheap.*"));
    let (mut importer, mut exporter) = (server.client("a"), server.client("b"));
    let sid = importer.subscribe(">");
    importer.flush();
    exporter.publish("price.secret.one", "", "", "");
    exporter.publish("price.$5.two", "", "", "");
    assert_eq!(importer.next(sid).subject, "cheap.two");
}

#[test]
fn a_dollar_token_of_an_exported_service_is_no_wildcard() {
    // `$0` stands for the first token of the importer's subject.
    let server = Server::start(&accounts("service", "buy.$0.*", "secret.*"));
    let (mut importer, mut exporter) = (server.client("a"), server.client("b"));
    let sid = exporter.subscribe("buy.>");
    exporter.flush();
    importer.publish("secret.one", "", "", "");
    assert_eq!(exporter.next(sid).subject, "buy.$0.one");
}

#[test]
fn a_long_request_does_not_lose_the_end_of_the_exported_subject() {
    let port = free_port();
    let accounts = accounts("service", "orders.*.read", "read.*");
    let server = Server::start(&format!("{accounts}leafnodes {{ listen: 127.0.0.1:{port} }}"));
    let mut exporter = server.client("b");
    let sid = exporter.subscribe("orders.>");
    exporter.flush();
    let mut leaf = Client::open(port);
    leaf.send(format!("CONNECT {}\r\n", json!({"user": "a", "pass": "a", "name": "leaf"})));
    for token in ["x".repeat(20_000), "one".to_owned()] {
        leaf.send(format!("LMSG read.{token} 0\r\n\r\n"));
    }
    leaf.flush();
    assert_eq!(exporter.next(sid).subject.len(), "orders.one.read".len());
}

#[test]
fn every_spelling_of_a_placeholder_reaches_a_literal_subscription() {
    for to in ["x.$1", "x.$01", "x.$+1", "x.{{wildcard(1)}}"] {
        let server = Server::start(&accounts("stream", "e.*", to));
        let (mut importer, mut exporter) = (server.client("a"), server.client("b"));
        let sid = importer.subscribe("x.a");
        importer.flush();
        exporter.publish("e.a", "", "", "");
        assert_eq!(importer.next(sid).subject, "x.a");
    }
}

#[test]
fn rotated_placeholders_reach_a_subscriber_on_another_server() {
    let servers = cluster(2, &accounts("stream", "e.*.*.*", "x.$2.$3.$1"));
    let (mut importer, mut exporter) = (servers[0].client("a"), servers[1].client("b"));
    let sid = importer.subscribe("x.b.c.a");
    eventually("the imported message", || {
        exporter.publish("e.a.b.c", "", "", "");
        importer.drain(sid).pop()
    });
}
