//! The acks of messages that a stream of the user stores.

use super::client::{Hello, Mqtt};
use super::{Broker, USERS, brokers};
use data_encoding::BASE64;
use nats_testkit::mqtt::packets::*;
use nats_testkit::{Client, Server, eventually, free_port};
use rustix::process::Signal;
use serde_json::{Value, json};

/// Creates the stream `READINGS` with these further settings.
fn create(nats: &mut Client, mut config: Value) {
    (config["name"], config["subjects"]) = (json!("READINGS"), json!(["readings.*"]));
    nats.api_ok("STREAM.CREATE.READINGS", &config);
}

fn limited(replicas: u8) -> Value {
    json!({"num_replicas": replicas, "metadata": {"ext.rate.msgs": "50", "ext.rate.burst": "2"}})
}

/// The payloads in the stream.
fn stored(nats: &mut Client) -> Vec<String> {
    let payload = |seq: u64| {
        let found = nats.api("STREAM.MSG.GET.READINGS", &json!({"seq": seq}));
        let data = BASE64.decode(found["message"]["data"].as_str()?.as_bytes()).unwrap();
        Some(String::from_utf8(data).unwrap())
    };
    (1..).map_while(payload).collect()
}

fn numbers(count: u16) -> Vec<String> {
    (1..=count).map(|n| n.to_string()).collect()
}

/// Sends so many messages with QoS 1 at once, and waits for their acks.
#[track_caller]
fn flood(device: &mut Mqtt, count: u16) {
    let message = |n: u16| Message::new("readings/a", &n.to_string(), 1).numbered(n).encode(true);
    device.send(&(1..=count).flat_map(message).collect::<Vec<u8>>());
    (1..=count).for_each(|id| assert_eq!(device.outcome(PUBACK), (id, 0)));
}

fn payloads(nats: &mut Client, sid: u32, count: u16) -> Vec<String> {
    let all = (0..count).map(|_| String::from_utf8(nats.next(sid).body).unwrap()).collect();
    assert!(nats.drain(sid).is_empty());
    all
}

#[test]
fn a_device_waits_for_the_rate_limit_and_subscribers_get_no_repeat() {
    let brokers = brokers();
    let mut clients: Vec<_> = brokers.iter().map(|broker| broker.client("all")).collect();
    create(&mut clients[0], limited(3));
    clients[0].move_leader("STREAM", "READINGS", "n1");
    let sids: Vec<_> = clients.iter_mut().map(|nats| nats.subscribe("readings.a")).collect();
    clients.iter_mut().for_each(Client::flush);
    eventually("n2 knows of all subscribers", || {
        let routes = brokers[1].get("/routez?subs=1").to_string();
        (routes.matches("readings.a").count() == 2).then_some(())
    });
    flood(&mut brokers[1].device("device"), 20);
    assert_eq!(stored(&mut clients[0]), numbers(20));
    for (nats, sid) in clients.iter_mut().zip(sids) {
        assert_eq!(payloads(nats, sid, 20), numbers(20));
    }
}

#[test]
fn a_sensor_that_hangs_up_loses_nothing_to_the_rate_limit() {
    let broker = Broker::start();
    let mut nats = broker.client("all");
    create(&mut nats, limited(1));
    let message = |n: u16| Message::new("readings/a", &n.to_string(), 1).numbered(n).encode(true);
    broker.device("sensor").send(&(1..=20).flat_map(message).collect::<Vec<u8>>());
    broker.await_state("READINGS", "messages", 20);
    assert_eq!(stored(&mut nats), numbers(20));
}

#[test]
fn a_device_that_waits_gets_its_pings_answered() {
    let broker = Broker::start();
    create(&mut broker.client("all"), json!({"metadata": {"ext.rate.bytes": "1"}}));
    let mut device = Hello::new("device").keep_alive(4).connect(&broker);
    let message = Message::new("readings/a", &"x".repeat(1000), 1);
    device.post(&message);
    device.send(&[message.encode(true), message.encode(true)].concat());
    (0..2).for_each(|_| device.is_quiet());
}

#[test]
fn a_message_that_dies_with_the_leader_of_the_users_stream_goes_to_the_next_one() {
    for qos in [1, 2] {
        let brokers = brokers();
        let mut nats = brokers[1].client("all");
        create(&mut nats, json!({"num_replicas": 3}));
        nats.move_leader("STREAM", "READINGS", "n1");
        ["$MQTT_msgs", "$MQTT_qos2in"].iter().for_each(|own| nats.move_leader("STREAM", own, "n2"));
        let (mut device, live) = (brokers[1].device("device"), nats.subscribe("readings.a"));
        nats.flush();
        brokers[0].signal(Signal::STOP);
        std::thread::scope(|threads| {
            threads.spawn(|| device.publish("readings/a", "amid", qos));
            nats.next(live);
            brokers[0].signal(Signal::KILL);
        });
        assert_eq!(stored(&mut nats), ["amid"]);
        assert!(nats.drain(live).is_empty());
    }
}

#[test]
fn a_refusal_is_told_to_mqtt_5_and_counted_for_all() {
    let broker = Broker::start();
    let mut nats = broker.client("all");
    create(&mut nats, json!({"max_msgs": 1, "discard": "new", "max_msg_size": 200}));
    let (mut new, mut old) = (broker.device("new"), Hello::new("old").v5(false).connect(&broker));
    let message = Message::new("readings/a", "21.5", 1);
    assert_eq!([0; 2].map(|_| new.post(&message)), [0, 0x97]);
    new.send(&Message { qos: 2, ..message.clone() }.numbered(7).encode(true));
    assert_eq!(new.outcome(PUBREC), (7, 0));
    new.send(&ack(PUBREL, 7));
    assert_eq!(new.outcome(PUBCOMP), (7, 0x92));
    // No room would help these.
    [1, 2].into_iter().for_each(|qos| old.publish("readings/a", &"x".repeat(200), qos));
    old.is_quiet();
    let line = r#"Stream "READINGS" has refused a message to "readings.a": maximum messages"#;
    eventually("it is logged", || broker.log().contains(line).then_some(()));
    assert!(broker.page("/metrics").contains("\nnats_mqtt_refused_messages_total 4\n"));
}

#[test]
fn only_the_stream_confirms_and_a_request_keeps_its_answers() {
    let broker = Broker::start();
    let (mut nats, mut device) = (broker.client("all"), broker.device("device"));
    create(&mut nats, json!({"max_msgs": 1, "discard": "new"}));
    let mut reader = broker.device("reader");
    reader.subscribe("readings/a", 0);
    device.subscribe("answers", 0);
    let request = Message::new("readings/a", "", 1).with(&[string(RESPONSE_TOPIC, "answers")]);
    assert_eq!(device.post(&request), 0);
    assert_eq!(device.take().payload, r#"{"stream":"READINGS","seq":1}"#);
    assert_eq!(device.post(&request), 0x97);
    device.post(&Message::new("readings/a", "plain", 1));
    assert_eq!([0; 3].map(|_| reader.take())[2].properties, Vec::<Property>::new());
}

#[test]
fn a_stream_without_acks_is_not_waited_for() {
    let broker = Broker::start();
    let mut nats = broker.client("all");
    create(&mut nats, json!({"no_ack": true}));
    flood(&mut broker.device("device"), 3);
    assert_eq!(stored(&mut nats), numbers(3));
}

#[test]
fn a_deleted_stream_is_not_waited_for() {
    let broker = Broker::start();
    let (mut nats, mut device) = (broker.client("all"), broker.device("device"));
    create(&mut nats, json!({"metadata": {"ext.rate.bytes": "1"}}));
    let live = nats.subscribe("readings.a");
    nats.flush();
    std::thread::scope(|threads| {
        threads.spawn(|| flood(&mut device, 2));
        payloads(&mut nats, live, 2);
        nats.api_ok("STREAM.DELETE.READINGS", &Value::Null);
    });
}

#[test]
fn a_client_cannot_hide_a_message_from_subscribers_as_a_repeat() {
    let broker = Broker::start();
    let mut nats = broker.client("all");
    nats.publish("readings.a", "$MQTT.JSA.server.US.1.stream.$AGAIN", "", "hidden");
    nats.flush();
    assert_eq!(nats.errors.len(), 1);
}

#[test]
fn a_leaf_node_without_jetstream_waits_for_the_stream_of_its_hub() {
    let (port, mqtt) = (free_port(), free_port());
    let hub = Server::start(&format!(
        "jetstream {{ store_dir: \"<store>\", domain: hub }}
        leafnodes {{ listen: 127.0.0.1:{port} }}\n{USERS}"
    ));
    let mut nats = hub.client("all");
    create(&mut nats, json!({"max_msgs": 1, "discard": "new"}));
    let config = format!(
        "leafnodes {{ remotes: [{{url: 'nats://all:all@127.0.0.1:{port}'}}] }}
        mqtt {{ listen: 127.0.0.1:{mqtt}, js_domain: hub }}\n{USERS}"
    );
    let mut server = Server::stopped("edge", &config);
    server.run();
    let edge = Broker { server, mqtt };
    let mut device = eventually("the hub is there", || {
        Some(Hello::new("device").answer(&edge)).filter(|it| it.code == 0)
    });
    let message = Message::new("readings/a", "21.5", 1);
    assert_eq!([0; 2].map(|_| device.post(&message)), [0, 0x97]);
    nats.api_ok("STREAM.DELETE.READINGS", &Value::Null);
    assert_eq!(device.post(&message), 0);
}
