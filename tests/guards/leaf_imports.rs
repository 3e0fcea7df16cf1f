//! A stream import gives neither account a hold on the other's leaf connections.

use nats_testkit::{PATIENCE, Server, free_port};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

/// A hub in which B imports everything from A, and `inner.>` also without that token, and the lines that it sends to a leaf node of `user`,
/// which subscribes to everything.
fn hub_with_leaf(user: &str) -> (Server, impl Iterator<Item = String> + use<>) {
    let port = free_port();
    let server = Server::start(&format!(
        r#"accounts {{
            A {{ users: [{{user: a, password: a}}], exports: [{{stream: ">"}}] }}
            B {{
                users: [{{user: b, password: b}}]
                imports: [
                    {{stream: {{account: A, subject: ">"}}}}
                    {{stream: {{account: A, subject: "inner.>"}}, to: ">"}}
                ]
            }}
        }}
        leafnodes {{ listen: 127.0.0.1:{port} }}"#
    ));
    let mut leaf = TcpStream::connect(("127.0.0.1", port)).unwrap();
    leaf.set_read_timeout(Some(PATIENCE)).unwrap();
    let connect = json!({"user": user, "pass": user, "name": "L"});
    write!(leaf, "CONNECT {connect}\r\nLS+ >\r\nLS+ _GR_.>\r\nPING\r\n").unwrap();
    let mut lines = BufReader::new(leaf).lines().map(Result::unwrap);
    assert!(lines.any(|line| line == "PONG"));
    (server, lines)
}

#[test]
fn an_imported_message_is_no_request_behind_a_leaf_connection() {
    let (server, mut lines) = hub_with_leaf("b");
    let mut exporter = server.client("a");
    let requests = ["$JS.edge.API.STREAM.DELETE.S", "$JS.ACK.S.C.1.1.1.1.1", "$SYS.REQ.USER.INFO"];
    requests.into_iter().for_each(|subject| exporter.publish(subject, "", "", ""));
    exporter.publish("$JS.EVENT.x", "", "", "");
    assert_eq!(lines.find(|line| line.starts_with("LMSG")).unwrap(), "LMSG $JS.EVENT.x 0");
}

#[test]
fn an_import_makes_no_return_path() {
    let (server, lines) = hub_with_leaf("b");
    let mut exporter = server.client("a");
    exporter.publish("inner._GR_.aaaaaa.bbbbbb.$JS.hub.API.STREAM.DELETE.S", "", "", "");
    exporter.publish("last", "", "", "");
    let mut sent = lines.take_while(|line| line != "LMSG last 0");
    assert!(!sent.any(|line| line.starts_with("LMSG _GR_.")));
}

#[test]
fn an_importer_shows_no_loop_to_the_leaf_nodes_of_the_exporter() {
    let (server, lines) = hub_with_leaf("a");
    let mut importer = server.client("b");
    importer.subscribe("$LDS.forged.1");
    importer.flush();
    importer.subscribe("last");
    let mut announced = lines.take_while(|line| line != "LS+ last");
    assert!(!announced.any(|line| line == "LS+ $LDS.forged.1"));
}
