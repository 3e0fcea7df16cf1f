//! What operators see of MQTT clients.

use serde_json::{Value, json};

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::mqtt::{Client, Hello, broker, publish};
use crate::kit::PATIENCE;
use crate::kit::eventually;

crate::cases! {
    "server/mqtt_test.go",
    wire clients_have_their_id => ["TestMQTTConnectAndDisconnectEvent"],
    wire log_lines_have_it_too => ["TestMQTTClientIDInLogStatements"],
    wire packets_can_be_traced => [],
}

async fn clients_have_their_id(cx: Cx) {
    crate::exercises!("http_endpoints", "/connz|mqtt_client");
    crate::exercises!("http_fields", "/connz|connections[].mqtt_client");
    let accounts = "accounts {
        MQTT { jetstream: enabled, users: [{user: mqtt, password: pwd}] }
        SYS { users: [{user: sys, password: pwd}] }
    }
    system_account: SYS";
    let server = broker(&cx, accounts).await;
    server.allow_errors("authentication error");
    let mut sys = Js::with(&server, json!({"user": "sys", "pass": "pwd"})).await;
    sys.raw
        .send(
            "SUB $SYS.ACCOUNT.MQTT.CONNECT 2\r\nSUB $SYS.ACCOUNT.MQTT.DISCONNECT 3\r\n\
             SUB $SYS.SERVER.*.CLIENT.AUTH.ERR 4\r\n",
        )
        .await;
    sys.raw.flush().await;
    let hello = |id: &str| Hello::new(id).user("mqtt", "pwd");
    let event = async |sys: &mut Js, sid: &str, id: &str| {
        let message = sys.raw.read_msg().await;
        let event: Value = serde_json::from_str(&message.payload).unwrap();
        let client = &event["client"];
        let got = json!([message.sid, client["client_id"], client["client_type"], client["kind"]]);
        assert_eq!(got, json!([sid, id, "mqtt", "Client"]));
    };
    let mut clients = Vec::new();
    for id in ["conn1", "conn2", "conn3"] {
        clients.push(hello(id).connect(&server).await.0);
        event(&mut sys, "2", id).await;
    }
    clients.pop().unwrap().disconnect().await;
    event(&mut sys, "3", "conn3").await;
    let (mut refused, code, _) = Hello::new("conn4").answer(&server).await;
    assert_eq!(code, 5);
    refused.expect_closed().await;
    event(&mut sys, "4", "conn4").await;

    let ids = async |query: &str| -> Vec<String> {
        let connz = server.connz(query).await;
        let all = connz["connections"].as_array().cloned().unwrap_or_default();
        let of_mqtt = all.iter().filter(|one| one["type"] == "mqtt");
        of_mqtt.map(|one| one["mqtt_client"].as_str().unwrap_or("?").to_owned()).collect()
    };
    assert_eq!(ids("").await, ["conn1", "conn2"]);
    assert_eq!(ids("mqtt_client=conn2").await, ["conn2"]);
    eventually(PATIENCE, async || ids("state=closed").await == ["conn3", "conn4"]).await;
    assert_eq!(ids("state=closed&mqtt_client=conn3").await, ["conn3"]);
    assert_eq!(ids("state=closed&mqtt_client=conn5").await, [""; 0]);
    for (request, want) in [
        (json!({"mqtt_client": "conn1"}), json!(["conn1"])),
        (json!({"mqtt_client": "conn4", "state": 1}), json!(["conn4"])),
        (json!({"mqtt_client": "conn5"}), json!([])),
    ] {
        let answer = sys.publish("$SYS.REQ.SERVER.PING.CONNZ", "", &request.to_string()).await;
        let answer: Value = serde_json::from_str(&answer).unwrap();
        let all = answer["data"]["connections"].as_array().cloned().unwrap_or_default();
        let got: Vec<&Value> = all.iter().map(|one| &one["mqtt_client"]).collect();
        assert_eq!(json!(got), want, "{request}");
    }
}

async fn log_lines_have_it_too(cx: Cx) {
    crate::exercises!("log_lines", "DBG|Client connected");
    let server = broker(&cx, "debug: true").await;
    Client::connect(&server, "my_client_id").await.disconnect().await;
    for text in ["Client connected", "Client connection closed: Client Closed"] {
        let line = server.log_line(text).await;
        assert!(line.contains(" - mid:") && line.contains(" - \"my_client_id\" - "), "{line}");
    }
}

async fn packets_can_be_traced(cx: Cx) {
    crate::exercises!("mqtt_surface", "packet|PUBLISH");
    let server = broker(&cx, "debug: true, trace: true").await;
    let hello =
        Hello::new("me").keep_alive(10).will("will", "bye", 1, true).user("someone", "secret");
    let (mut client, _) = hello.connect(&server).await;
    client.subscribe(&[("foo/#", 1), ("bar", 0)]).await;
    client.send(&publish(2, "bar", 7, "msg")).await;
    client.message("bar", "msg").await;
    assert_eq!(client.expect(0x40).await, [0, 7]);
    client.unsubscribe("bar").await;
    client.ping().await;
    client.disconnect().await;
    for line in [
        "<<- [CONNECT clientID=me keepAlive=15s will=(topic=will QoS=1 retain=true) clean \
         username=someone password=****]",
        "->> [CONNACK sp=false rc=0]",
        "<<- [SUBSCRIBE [foo/# (foo.>) QoS=1, bar (bar) QoS=0] pi=1]",
        "->> [SUBACK pi=1]",
        "<<- [PUBLISH bar dup=false QoS=1 retain=false size=3 pi=7]",
        "<<- MSG_PAYLOAD: [\"msg\"]",
        "->> [PUBACK pi=7]",
        "->> [PUBLISH bar dup=false QoS=0 retain=false size=3]",
        "<<- [UNSUBSCRIBE [bar (bar)] pi=2]",
        "->> [UNSUBACK pi=2]",
        "<<- [PINGREQ]",
        "->> [PINGRESP]",
        "<<- [DISCONNECT]",
    ] {
        server.log_line(line).await;
    }
    assert!(!server.log().contains("secret"));
}
