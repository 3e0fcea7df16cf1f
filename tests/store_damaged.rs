//! A stream whose configuration is damaged can be created again or deleted, also if it is encrypted.

use nats_testkit::{ACCOUNTS, Server};
use serde_json::json;
use std::fs;

const META: &str = "jetstream/A/streams/S/meta.inf";

fn with_key(key: &str) -> String {
    format!("jetstream {{ store_dir: \"<store>\", key: {key} }}\n{ACCOUNTS}")
}

/// Has one message in the stream `S`, whose configuration no longer opens.
fn server_with_damage() -> Server {
    let mut server = Server::start(&with_key("secret"));
    let mut a = server.client("a");
    a.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    a.request("S", "", "m");
    server.stop();
    let path = server.store().join(META);
    let mut content = fs::read(&path).unwrap();
    content[40] ^= 1;
    fs::write(&path, content).unwrap();
    server.run();
    assert!(server.log().contains("Error recreating stream"));
    server
}

#[test]
fn creating_it_again_brings_its_messages_back() {
    let server = server_with_damage();
    let created = server.client("a").api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    assert_eq!(created["state"]["messages"], 1);
    assert_eq!(server.get("/healthz")["status"], "ok");
}

#[test]
fn deleting_it_frees_its_name() {
    let server = server_with_damage();
    let mut a = server.client("a");
    a.api_ok("STREAM.DELETE.S", &json!(null));
    assert_eq!(a.api_ok("STREAM.CREATE.S", &json!({"name": "S"}))["state"]["messages"], 0);
}

#[test]
fn a_wrong_key_deletes_nothing() {
    let mut server = server_with_damage();
    fs::remove_file(server.store().join(META)).unwrap();
    let mut ask = |key: &str, subject: &str, body: &str| {
        server.stop();
        server.configure(&with_key(key));
        server.run();
        server.client("a").request(subject, "", body).json()
    };
    assert_eq!(ask("wrong", "$JS.API.STREAM.DELETE.S", "")["error"]["err_code"], 10059);
    assert_eq!(ask("secret", "$JS.API.STREAM.CREATE.S", r#"{"name":"S"}"#)["state"]["messages"], 1);
}
