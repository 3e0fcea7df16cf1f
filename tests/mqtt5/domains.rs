//! A hub and a leaf node that both have MQTT streams of their own.

use super::client::{Hello, Mqtt};
use super::{Broker, USERS};
use nats_testkit::mqtt::packets::*;
use nats_testkit::{Server, eventually, free_port};

fn start(name: &str, domain: &str, leafnodes: &str) -> Broker {
    let mqtt = free_port();
    let config = format!(
        "jetstream {{ store_dir: \"<store>\"\n{domain} }}
        mqtt {{ listen: 127.0.0.1:{mqtt} }}
        leafnodes {{ {leafnodes} }}
        {USERS}"
    );
    let mut server = Server::stopped(name, &config);
    server.run();
    let broker = Broker { server, mqtt };
    broker.device("first").leave();
    broker
}

/// Starts the hub with these JetStream options. Returns it and its port for leaf nodes.
fn start_hub(domain: &str) -> (Broker, u16) {
    let port = free_port();
    (start("hub", domain, &format!("listen: 127.0.0.1:{port}")), port)
}

fn join(hub: &Broker, port: u16) -> Broker {
    let remotes = format!("remotes: [{{url: 'nats://all:all@127.0.0.1:{port}'}}]");
    let leaf = start("edge", "domain: edge", &remotes);
    [hub, &leaf].into_iter().for_each(|side| await_interest(side, "$MQTT.rmsgs.>"));
    leaf
}

fn await_interest(side: &Broker, subject: &str) {
    eventually("the other side's interest arrives", || {
        let subs = side.get("/leafz?subs=1")["leafs"][0]["subscriptions_list"].to_string();
        subs.contains(subject).then_some(())
    });
}

fn publish_unreleased(writer: &mut Mqtt, text: &str) {
    writer.send(&Message::new("a", text, 2).numbered(1).encode(true));
    assert_eq!(writer.outcome(PUBREC), (1, 0));
}

fn release(writer: &mut Mqtt) {
    writer.send(&ack(PUBREL, 1));
    assert_eq!(writer.outcome(PUBCOMP), (1, 0));
}

fn publish(writer: &mut Mqtt, text: &str) {
    publish_unreleased(writer, text);
    release(writer);
}

#[test]
fn a_message_of_another_domain_is_no_duplicate() {
    let (hub, port) = start_hub("domain: hub");
    let mut reader = hub.device("reader");
    reader.subscribe("a", 1);
    publish(&mut hub.device("writer"), "near");
    assert_eq!(reader.take().payload, "near");
    let leaf = join(&hub, port);
    publish(&mut leaf.device("writer"), "far");
    assert_eq!(reader.take().payload, "far");
}

#[test]
fn each_side_keeps_only_its_own_sessions_and_unreleased_messages() {
    for domain in ["domain: hub", ""] {
        let (hub, port) = start_hub(domain);
        let mut reader = hub.device("reader");
        reader.subscribe("a", 1);
        let leaf = join(&hub, port);
        let sessions = hub.state("$MQTT_sess")["last_seq"].clone();
        let hello = Hello::new("writer").keep(600);
        let mut far = hello.connect(&leaf);
        publish(&mut far, "first");
        assert_eq!(reader.take().payload, "first");
        assert_eq!(hub.state("$MQTT_qos2in")["last_seq"], 0, "{domain}");
        assert_eq!(hub.state("$MQTT_sess")["last_seq"], sessions, "{domain}");

        let mut near = hello.connect(&hub);
        publish_unreleased(&mut far, "far");
        publish_unreleased(&mut near, "near");
        for (writer, text) in [(&mut near, "near"), (&mut far, "far")] {
            release(writer);
            assert_eq!(reader.take().payload, text, "{domain}");
        }
        [hub, leaf].iter().for_each(|side| side.await_state("$MQTT_qos2in", "messages", 0));
    }
}

#[test]
fn an_ack_on_one_side_takes_no_message_from_the_same_group_on_the_other() {
    let (hub, port) = start_hub("");
    let leaf = join(&hub, port);
    let [mut near, mut far] = [&hub, &leaf].map(|side| side.device("member"));
    [&mut near, &mut far].into_iter().for_each(|member| _ = member.subscribe("$share/g/a", 1));
    let mut reader = hub.device("reader");
    reader.subscribe("b", 1);
    let mut writer = leaf.device("writer");
    writer.publish("a", "job", 1);
    assert_eq!(near.message().payload, "job");
    assert_eq!(far.take().payload, "job");
    far.is_quiet();
    // This message crosses the connection behind the ack.
    writer.publish("b", "later", 1);
    assert_eq!(reader.take().payload, "later");
    let mut next = hub.device("next");
    next.subscribe("$share/g/a", 1);
    near.leave();
    assert_eq!(next.take().payload, "job");
}

#[test]
fn a_client_gets_no_release_of_its_namesake_on_the_other_side() {
    let (hub, port) = start_hub("domain: hub");
    let leaf = join(&hub, port);
    let (mut near, mut far) = (hub.device("reader"), leaf.device("reader"));
    near.subscribe("a", 2);
    far.subscribe("b", 2);
    await_interest(&hub, "$MQTT.deliver.pubrel.");
    let mut writer = hub.device("writer");
    publish(&mut writer, "near");
    assert_eq!(near.take().payload, "near");
    // This message crosses the connection behind the PUBREL.
    writer.publish("b", "later", 1);
    assert_eq!(far.take().payload, "later");
    far.is_quiet();
    assert_eq!(leaf.state("$MQTT_out")["last_seq"], 0);
}
