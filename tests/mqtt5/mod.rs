//! MQTT 5, and what MQTT 3.1.1 shares with it, shown on server processes. Upstream has no MQTT 5,
//! so these tests have no oracle.

mod claims;
mod client;
mod clusters;
mod connections;
mod domains;
mod forgery;
mod from_nats;
mod messages;
mod outages;
mod qos2;
mod requests;
mod sessions;
mod shared;
mod statements;
mod subscriptions;
mod user_streams;
mod window;

use client::{Hello, Mqtt};
use nats_testkit::{JETSTREAM, Server, cluster, eventually, free_port};
use serde_json::{Value, json};
use std::ops::{Deref, DerefMut};

/// The user `all` may do anything, and `some` anything but under `secret.`. Clients that name no
/// user are `all`.
const USERS: &str = "authorization { users: [
    {user: all, password: all}
    {user: some, password: some, permissions: {publish: {deny: 'secret.>'}, subscribe: {deny: 'secret.>'}}}
] }";

/// A server with JetStream and MQTT.
struct Broker {
    server: Server,
    mqtt: u16,
}

impl Broker {
    fn start() -> Self {
        Self::with("", USERS)
    }

    /// A server with these options in its `mqtt {}` block, and with `more` outside of it.
    fn with(options: &str, more: &str) -> Self {
        let mqtt = free_port();
        let config = format!("{JETSTREAM}mqtt {{ listen: 127.0.0.1:{mqtt}\n{options} }}\n{more}");
        Self { server: Server::start(&config), mqtt }
    }

    /// A client of MQTT 5 whose session ends with its connection.
    #[track_caller]
    fn device(&self, id: &str) -> Mqtt {
        Hello::new(id).connect(self)
    }

    fn restart(&mut self) {
        self.server.stop();
        self.server.run();
    }

    fn state(&self, stream: &str) -> Value {
        self.client("all").api_ok(&format!("STREAM.INFO.{stream}"), &json!(null))["state"].take()
    }

    /// Waits until a field in the state of a stream has this value.
    #[track_caller]
    fn await_state(&self, stream: &str, field: &str, value: u64) {
        let what = format!("{field} of {stream} is {value}");
        eventually(&what, || (self.state(stream)[field] == value).then_some(()));
    }

    /// Waits until a new subscriber gets a retained message for `topic`, or until it gets none.
    fn await_retained(&self, topic: &str, is_there: bool) {
        eventually("the index of retained messages has followed", || {
            let mut reader = self.device("");
            reader.subscribe(topic, 0);
            (reader.drain().is_empty() != is_there).then_some(())
        });
    }
}

/// Three of them in a cluster.
fn brokers() -> Vec<Broker> {
    let servers = cluster(
        3,
        &format!("{JETSTREAM}mqtt {{ listen: '127.0.0.1:-1', ack_wait: '1h' }}\n{USERS}"),
    );
    let broker = |server: nats_testkit::Server| {
        let mqtt = server.get("/varz")["mqtt"]["port"].as_u64().unwrap().try_into().unwrap();
        let broker = Broker { server, mqtt };
        eventually("the streams are there", || {
            (Hello::new("").answer(&broker).code == 0).then_some(())
        });
        broker
    };
    servers.into_iter().map(broker).collect()
}

impl Deref for Broker {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}

impl DerefMut for Broker {
    fn deref_mut(&mut self) -> &mut Server {
        &mut self.server
    }
}
