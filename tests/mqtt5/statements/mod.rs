//! The normative statements of MQTT 5.0 that no other test shows.
//! `conformance/upstream/mqtt5_statements.tsv` names the tests of each statement.
//!
//! ```text
//! formats.rs     chapters 1 and 2, and the packets of chapter 3 that must be refused
//! connect.rs     CONNECT, CONNACK and DISCONNECT
//! wills.rs       the will of a CONNECT
//! publish.rs     PUBLISH
//! subscribe.rs   SUBSCRIBE and UNSUBSCRIBE
//! delivery.rs    chapter 4: QoS, order and flow control
//! topics.rs      chapter 4: topics and shared subscriptions
//! websocket.rs   chapter 6
//! ```

mod connect;
mod delivery;
mod formats;
mod publish;
mod subscribe;
mod topics;
mod websocket;
mod wills;

use crate::mqtt5::Broker;
use crate::mqtt5::client::Mqtt;
use nats_testkit::mqtt::packets::*;

const CLEAN: u8 = 0x02;
const PINGREQ: &[u8] = b"\xc0\0";
const REASON_STRING: u8 = 0x1f;

/// A string field that need not be UTF-8.
fn field(bytes: &[u8]) -> Vec<u8> {
    [&u16::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

/// A CONNECT of MQTT 5, whose payload need not fit its flags.
fn connect(flags: u8, properties: &[Property], payload: &[Vec<u8>]) -> Vec<u8> {
    let head = [text("MQTT"), vec![5, flags, 0, 0], sized(&properties.concat())];
    packet(0x10, &[head.concat(), payload.concat()].concat())
}

fn subscribe(id: u8, filters: &[(&str, u8)]) -> Vec<u8> {
    let entries = filters.iter().flat_map(|(filter, options)| [text(filter), vec![*options]]);
    packet(0x82, &[0, id, 0].into_iter().chain(entries.flatten()).collect::<Vec<u8>>())
}

fn unsubscribe(id: u8, filters: &[&str]) -> Vec<u8> {
    let entries = filters.iter().flat_map(|filter| text(filter));
    packet(0xa2, &[0, id, 0].into_iter().chain(entries).collect::<Vec<u8>>())
}

/// An ack that refuses a message.
fn refusal(first: u8, id: u16) -> Vec<u8> {
    packet(first, &[&id.to_be_bytes()[..], &[0x80]].concat())
}

/// All packets that answer the first bytes of a connection, until the server closes it.
#[track_caller]
fn answers(broker: &Broker, bytes: &[u8]) -> Vec<(u8, Vec<u8>)> {
    let mut client = Mqtt::open(broker, true);
    client.send(bytes);
    std::iter::from_fn(|| client.read()).collect()
}

/// The messages that a new subscriber gets at once.
fn retained(broker: &Broker, filter: &str) -> Vec<Message> {
    let mut reader = broker.device("");
    reader.subscribe(filter, 0);
    reader.drain()
}

fn payloads(messages: Vec<Message>) -> Vec<String> {
    messages.into_iter().map(|message| message.payload).collect()
}
