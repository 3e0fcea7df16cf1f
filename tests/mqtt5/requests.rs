//! Requests between MQTT and NATS clients.

use super::Broker;
use super::client::Hello;
use nats_testkit::mqtt::packets::*;

fn request(topic: &str, response: &str, qos: u8) -> Message {
    Message::new(topic, "ask", qos)
        .with(&[string(RESPONSE_TOPIC, response), string(CORRELATION, "42")])
}

#[test]
fn a_device_calls_a_service() {
    let broker = Broker::start();
    let (mut service, mut device, mut other) =
        (broker.client("all"), broker.device("device"), broker.device("other"));
    let sid = service.subscribe("time");
    service.flush();
    device.subscribe("answers/+", 1);
    other.subscribe("answers/+", 1);
    for qos in 0..3 {
        device.post(&request("time", "answers/1", qos));
        let asked = service.next(sid);
        // Some services copy the headers of the request.
        service.publish(&asked.reply, "", &asked.headers, "noon");
        let answer = device.message();
        assert_eq!(
            answer,
            Message::new("answers/1", "noon", 0).numbered(0).with(&[string(CORRELATION, "42")])
        );
    }
    other.is_quiet();
}

#[test]
fn an_answer_is_published_nowhere_and_needs_a_subscription() {
    let broker = Broker::start();
    let mut service = broker.client("all");
    let (sid, secrets) = (service.subscribe("time"), service.subscribe("secret.>"));
    service.flush();
    let mut device = Hello::new("device").user("some", "some").connect(&broker);
    device.subscribe("+/x", 0);
    for response in ["secret/x", "not/subscribed"] {
        device.post(&request("time", response, 0));
        let reply = service.next(sid).reply;
        service.publish(&reply, "", "", "noon");
    }
    assert!(service.drain(secrets).is_empty());
    device.post(&request("nobody", "back/x", 1));
    device.is_quiet();
}

#[test]
fn a_client_calls_a_device_that_may_only_respond() {
    let broker = Broker::with(
        "",
        "authorization { users: [
            {user: all, password: all}
            {user: lamp, password: lamp, permissions: {subscribe: lamp, allow_responses: true}}
        ] }",
    );
    let (mut nats, mut device) =
        (broker.client("all"), Hello::new("lamp").user("lamp", "lamp").connect(&broker));
    device.subscribe("lamp", 1);
    for qos in 0..3 {
        let (inbox, sid) = nats.inbox();
        let topic = inbox.replace('.', "/");
        assert_eq!(device.post(&Message::new(&topic, "unasked", 1)), 0x87);
        nats.publish("lamp", &inbox, "", "state?");
        assert_eq!(device.message().properties, [string(RESPONSE_TOPIC, &topic)]);
        device.publish(&topic, "on", qos);
        assert_eq!(nats.next(sid).body, b"on");
    }
}

#[test]
fn a_device_that_may_only_respond_answers_only_its_caller() {
    let broker = Broker::with(
        "",
        "authorization { users: [
            {user: all, password: all}
            {user: caller, password: caller, permissions: {publish: lamp}}
            {user: lamp, password: lamp, permissions: {subscribe: lamp, allow_responses: true}}
        ] }",
    );
    let mut device = Hello::new("lamp").user("lamp", "lamp").connect(&broker);
    let (mut caller, mut other) = (broker.client("caller"), broker.device("other"));
    device.subscribe("lamp", 1);
    other.subscribe("#", 1);
    let sid = caller.subscribe("news.1");
    for qos in 0..3 {
        caller.publish("lamp", "news.1", "", "state?");
        assert_eq!(device.message().properties, [string(RESPONSE_TOPIC, "news/1")]);
        device.post(&Message::new("news/1", "on", qos).retained());
        assert_eq!(caller.next(sid).subject, "news.1");
    }
    caller.publish("lamp", "", "", "last");
    for _ in 0..4 {
        assert_eq!(other.message().topic, "lamp");
    }
    other.is_quiet();
    let streams = ["$MQTT_rmsgs", "$MQTT_msgs"];
    assert!(streams.iter().all(|stream| broker.state(stream)["last_seq"] == 0));
}
