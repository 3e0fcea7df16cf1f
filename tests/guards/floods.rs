//! Publishers that outrun a stream are slowed down, so messages without a reply subject are not lost.

use nats_testkit::{Client, JETSTREAM, Server};
use serde_json::{Value, json};

/// Each publisher sends several blocks, and several times what may wait for the stream.
const MESSAGES: usize = 2_500;

fn assert_all_are_stored(key: &str, compression: &str, publishers: usize) {
    let options = format!(", max_buffered_size: 2MB, {key} }}");
    let server = Server::start(&JETSTREAM.replace('}', &options));
    let connect = || Client::connect(server.port, &json!({}));
    let mut client = connect();
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "compression": compression}));
    let message = format!("PUB S 8000\r\n{}\r\n", "0123456789".repeat(800));
    std::thread::scope(|scope| {
        for mut publisher in (0..publishers).map(|_| connect()) {
            let flood = message.repeat(MESSAGES);
            scope.spawn(move || {
                publisher.send(flood);
                assert!(publisher.request("S", "", "").json()["error"].is_null());
            });
        }
    });
    let info = client.api_ok("STREAM.INFO.S", &Value::Null);
    assert_eq!(info["state"]["messages"], publishers * (MESSAGES + 1));
}

#[test]
fn while_a_block_is_compressed() {
    assert_all_are_stored("", "s2", 1);
}

#[test]
fn while_a_block_gets_its_key() {
    assert_all_are_stored("key: secret", "none", 1);
}

#[test]
fn while_another_connection_is_storing() {
    assert_all_are_stored("", "none", 2);
}
