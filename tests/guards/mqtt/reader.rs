//! What packets cost the server.

use super::Broker;
use nats_testkit::mqtt::{QOS0, packet, text};
use serde_json::json;

#[test]
fn a_pubrec_for_no_message_stores_nothing() {
    let broker = Broker::start("");
    let mut client = broker.device("device", "any");
    client.subscribe(&["a"], 2);
    client.send(b"\x50\x02\0\x07");
    assert_eq!(client.expect(0x62), [0, 7]);
    let releases = broker.client("any").api_ok("STREAM.INFO.$MQTT_out", &json!(null));
    assert_eq!(releases["state"]["last_seq"], 0);
}

#[test]
fn packets_that_end_a_turn_lose_none_behind_them() {
    let broker = Broker::start("");
    let mut client = broker.device("device", "any");
    client.subscribe(&["a"], 0);
    let payload = |n: usize| "x".repeat(if n.is_multiple_of(1000) { 300_000 } else { n % 7 });
    let pair =
        |n| [packet(QOS0, &[text("a"), payload(n).into()].concat()), packet(0xc0, b"")].concat();
    client.send(&(0..3000).flat_map(pair).collect::<Vec<u8>>());
    for n in 0..3000 {
        assert_eq!(client.message(), ["a", &payload(n)]);
        client.expect(0xd0);
    }
}
