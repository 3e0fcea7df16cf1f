//! MQTT trusts no read of a leader that may have been replaced.

use super::{MILLI, leader, with_cluster};
use serde_json::json;

const CONNECT: &[u8] = b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01d";
const CONNACK: &[u8] = b"\x20\x02\0\0";
const RETAIN: &[u8] = b"\x33\x08\0\x01t\0\x01old";
const PUBACK: &[u8] = b"\x40\x02\0\x01";
const SUBSCRIBE: &[u8] = b"\x82\x06\0\x01\0\x01t\0";

#[test]
fn a_leader_that_is_cut_off_sends_no_retained_message() {
    with_cluster(async |cluster| {
        let connect = async |at: usize| {
            let socket = cluster.client.env().net().connect(&format!("n{at}"), 1883).await.unwrap();
            let world = cluster.world.clone();
            let exchange = async move |packet: &[u8]| {
                socket.write_all(packet).await.unwrap();
                world.sleep(3000 * MILLI).await;
                let mut seen = [0; 64];
                let len = socket.read(&mut seen).await.unwrap();
                seen[..len].to_vec()
            };
            assert_eq!(exchange(CONNECT).await, CONNACK);
            exchange
        };
        assert_eq!(connect(0).await(RETAIN).await, PUBACK);
        let at = leader(&cluster.ask("$JS.API.STREAM.INFO.$MQTT_rmsgs", json!({})).await);
        let exchange = connect(at).await;
        assert!(exchange(SUBSCRIBE).await.ends_with(b"old"));

        (1..3).for_each(|step| cluster.cut(at, (at + step) % 3));
        assert_eq!(exchange(SUBSCRIBE).await, b"", "the connection closes");
    });
}
