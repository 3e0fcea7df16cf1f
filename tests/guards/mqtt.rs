//! MQTT clients are bound by the same permissions and limits as others.

mod bystanders;
mod copies;
mod imports;
mod publishers;
mod reader;
mod records;
mod returning;
mod subscriptions;
mod topics;

use nats_testkit::mqtt::{CLEAN, Mqtt, hello};
use nats_testkit::{JETSTREAM, Server, eventually, free_port};
use rustix::process::Signal;
use std::ops::Deref;

/// The user `all` may do anything, and `some` anything but under `secret.`.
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
    fn start(config: &str) -> Self {
        let mqtt = free_port();
        Self { server: Server::start(&Self::config(mqtt, config)), mqtt }
    }

    fn reload(&self, config: &str) {
        self.configure(&Self::config(self.mqtt, config));
        self.signal(Signal::HUP);
        eventually("the server has reloaded", || {
            self.log().contains("Reloaded server").then_some(())
        });
    }

    fn config(port: u16, more: &str) -> String {
        format!("{JETSTREAM}mqtt {{ listen: 127.0.0.1:{port} }}\n{more}")
    }

    /// Waits until a new subscriber gets a retained message for `topic`, or until it gets none.
    fn await_retained(&self, topic: &str, is_there: bool) {
        eventually("the index of retained messages has followed", || {
            let mut reader = self.device("", "all");
            reader.subscribe(&[topic], 0);
            reader.send(b"\xc0\0");
            ((reader.read().unwrap().0 != 0xd0) == is_there).then_some(())
        });
    }

    /// A client with a clean session, of the user whose password is its name.
    fn device(&self, id: &str, user: &str) -> Mqtt {
        Mqtt::connect(self.mqtt, &hello(CLEAN, id, &[], user))
    }
}

impl Deref for Broker {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}
