//! The will of a CONNECT.

use super::*;
use crate::mqtt5::client::Hello;

#[test]
fn a_will_is_published_once_as_the_connect_describes_it() {
    let broker = Broker::start();
    let mut watcher = broker.device("watcher");
    watcher.subscribe("will/+", 2);
    let properties = [user("b", "1"), user("a", "2"), string(CONTENT_TYPE, "text"), user("b", "0")];
    for (qos, retain, delay) in [(0, false, 0), (1, false, 1), (2, true, 0), (1, true, 1)] {
        let id = format!("{qos}{retain}");
        let will = Message { retain, ..Message::new(&format!("will/{id}"), "gone", qos) };
        let delayed = [&properties[..], &[long(WILL_DELAY, delay)]].concat();
        drop(Hello::new(&id).keep(600).will(will.clone().with(&delayed)).connect(&broker));
        let message = watcher.take();
        assert_eq!(message, Message { retain: false, id: message.id, ..will.with(&properties) });
        // The end of the session would publish a will that it still had.
        broker.device(&id).leave();
    }
    broker.device("writer").publish("will/none", "last", 2);
    assert_eq!(watcher.take().payload, "last");
    ["will/2true", "will/1true"].into_iter().for_each(|topic| broker.await_retained(topic, true));
    assert_eq!(retained(&broker, "will/+").len(), 2);
}

#[test]
fn a_normal_disconnect_removes_the_will_and_an_error_does_not() {
    let broker = Broker::start();
    let mut watcher = broker.device("watcher");
    watcher.subscribe("will", 0);
    let hello = |id: &str, delay: u32| {
        let will = Message::new("will", id, 0).with(&[long(WILL_DELAY, delay)]);
        Hello::new(id).keep(600).will(will)
    };
    hello("normal", 600).connect(&broker).leave();
    broker.device("normal").leave();
    hello("error", 0).connect(&broker).leave_with(&[0x80]);
    let mut client = hello("malformed", 0).connect(&broker);
    client.send(b"\xe1\0");
    assert_eq!(client.dismissal(), 0x81);
    assert_eq!(payloads(vec![watcher.message(), watcher.message()]), ["error", "malformed"]);
    watcher.is_quiet();
}

#[test]
fn a_quick_return_does_not_repeat_the_will() {
    let broker = Broker::start();
    let mut watcher = broker.device("watcher");
    watcher.subscribe("will", 0);
    for id in (0..40).map(|n| n.to_string()) {
        let mut next = Mqtt::open(&broker, true);
        drop(Hello::new(&id).keep(600).will(Message::new("will", &id, 0)).connect(&broker));
        assert_eq!(watcher.message().payload, id);
        next.send(&connect(0xc0, &[], &[text(&id), text("all"), text("all")]));
        assert_eq!(next.expect(0x20)[..2], [1, 0]);
    }
    watcher.is_quiet();
}
