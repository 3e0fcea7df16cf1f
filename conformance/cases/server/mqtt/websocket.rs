//! MQTT over WebSocket, as web pages use it.

use crate::Cx;
use crate::cases::mqtt::{Client, Hello, address, broker, with_mqtt};
use crate::cases::ws::Opening;
use crate::kit::Raw;
use crate::kit::tls::{Authority, TlsClient};

crate::cases! {
    "server/mqtt_test.go",
    wire messages => ["TestMQTTWebsocket"],
    wire encrypted => ["TestMQTTWebsocketTLS"],
    wire the_port_for_mqtt_speaks_no_http => ["TestMQTTWebsocketToMQTTPort"],
}

const PORT: &str = "websocket { listen: '127.0.0.1:-1', no_tls: true }\n";
const NOT_AUTHORIZED: u8 = 5;

async fn messages(cx: Cx) {
    let config = |types: &str| {
        let users = format!("users: [{{ user: me, password: pwd, connection_types: [{types}] }}]");
        with_mqtt(&format!("{PORT}accounts {{ A {{ jetstream: enabled, {users} }} }}\n"))
    };
    let server = cx.server(&config("MQTT")).await;
    let hello = |id| Hello::new(id).user("me", "pwd");
    server.allow_errors("authentication error");
    let mut refused = Client::ws(&server, Opening::new()).await;
    assert_eq!(refused.greet(&hello("sub")).await, (NOT_AUTHORIZED, false));

    server.reload(&config("MQTT, MQTT_WS")).await;
    let mut sub = Client::ws(&server, Opening::new()).await;
    assert_eq!(sub.greet(&hello("sub")).await, (0, false));
    assert_eq!(sub.subscribe(&[("foo", 1)]).await, [1]);
    let mut publisher = Client::ws(&server, Opening::new().compressed()).await;
    assert_eq!(publisher.greet(&hello("pub")).await, (0, false));
    publisher.publish(1, "foo", "msg1").await;
    let message = sub.message("foo", "msg1").await;
    sub.ack(message.id).await;
    // Longer than what a browser gets in one frame.
    let long = "x".repeat(100_000);
    publisher.publish(1, "foo", &long).await;
    sub.message("foo", &long).await;
}

async fn encrypted(cx: Cx) {
    let authority = Authority::new(cx.dir(), "authority");
    let tls = super::auth::tls(&authority, "");
    let server = broker(&cx, &format!("websocket {{ listen: '127.0.0.1:-1'\n{tls} }}\n")).await;
    let opening = Opening::new().tls(&TlsClient::new());
    let mut sub = Client::ws(&server, opening.clone()).await;
    assert_eq!(sub.greet(&Hello::new("sub")).await, (0, false));
    sub.subscribe(&[("foo", 1)]).await;
    let mut publisher = Client::ws(&server, opening).await;
    assert_eq!(publisher.greet(&Hello::new("pub")).await, (0, false));
    publisher.publish(1, "foo", "msg1").await;
    sub.message("foo", "msg1").await;
}

async fn the_port_for_mqtt_speaks_no_http(cx: Cx) {
    let server = broker(&cx, PORT).await;
    server.allow_errors("MQTT clients over websocket must connect to the Websocket port");
    let mut client = Raw::tcp(address(&server).await).await;
    client.send(Opening::new().path("/mqtt").text()).await;
    client.expect_closed().await;
    server.log_line("MQTT clients over websocket must connect to the Websocket port").await;
}
