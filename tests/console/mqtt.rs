//! MQTT by client id and topic.

use super::scene::single;
use nats_testkit::free_port;
use nats_testkit::mqtt::{CLEAN, Mqtt, QOS1, RETAIN, hello};

#[test]
fn sessions_and_retained_messages_have_their_own_names() {
    let port = free_port();
    let config = format!("mqtt {{ listen: 127.0.0.1:{port} }}");
    let Some((mut tab, _server, _client)) = single(&config) else { return };
    tab.go("mqtt");
    tab.see(".blank", "No MQTT client has connected");
    let mut sleeper = Mqtt::connect(port, &hello(0, "sleeper", &[], "any"));
    sleeper.subscribe(&["home/v1.2/#", "alarm/+"], 1);
    drop(sleeper);
    let mut lamp = Mqtt::connect(port, &hello(CLEAN, "lamp", &[], "any"));
    lamp.subscribe(&["switch/#"], 1);
    lamp.publish(QOS1 | RETAIN, "home/v1.2/Living Room", "on");
    lamp.publish(QOS1, "home/v1.2", "the level above");
    tab.press("r", "r");
    tab.see("tr", "lampConnectedswitch/#0");
    tab.see("tr", "sleeperAwayalarm/+, home/v1.2/#2");
    tab.click("sleeper");
    tab.see("[data-key=sleeper] tr", "home/v1.2/#12");

    tab.go("mqtt?tab=retained");
    tab.click("home/v1.2/Living Room");
    tab.see(".payload", "on");
    tab.go("consumers");
    tab.see(".heading", "0 consumers. MQTT has");
    tab.go("overview");
    tab.finds_nothing();

    // Beyond those that are listed, a session is found by the hash of its id.
    let found = tab.eval(
        "Promise.all(['mqtt', 'session'].map((name) => import(`./data/${name}.js`))).then(async ([mqtt, {Session}]) => { \
         const session = await new Session({}, true).logIn({}); \
         return (await mqtt.device(session, (await mqtt.devices(session)).subjects, 'sleeper'))[0].id })",
    );
    assert_eq!(found, "sleeper");
}
