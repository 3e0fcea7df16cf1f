//! A connection that has yet to log in survives a reload, and the new configuration judges it.

use nats_testkit::{Client, Server, eventually};
use rustix::process::Signal;
use serde_json::json;

fn only(user: &str) -> String {
    format!("authorization {{ timeout: 60, users: [{{user: {user}, password: {user}}}] }}")
}

fn reload(server: &Server, connections: usize, config: &str) {
    eventually("all are connected", || {
        (server.get("/connz")["num_connections"] == connections).then_some(())
    });
    server.configure(config);
    server.signal(Signal::HUP);
    eventually("it has reloaded", || server.log().contains("Reloaded server").then_some(()));
}

#[test]
fn a_connect_after_a_reload_needs_the_new_credentials() {
    for before in [only("old"), String::new()] {
        let server = Server::start(&before);
        let [mut old, mut new, mut nobody] = [(); 3].map(|()| Client::open(server.port));
        reload(&server, 3, &only("new"));
        old.send(format!("CONNECT {}\r\n", json!({"user": "old", "pass": "old"})));
        new.send(format!("CONNECT {}\r\n", json!({"user": "new", "pass": "new"})));
        assert_eq!([old.ping(), new.ping(), nobody.ping()], [false, true, false]);
    }
}

#[test]
fn a_reload_that_asks_for_logins_leaves_nobody_without_one() {
    let server = Server::start("");
    let [mut subscriber, mut silent] = [(); 2].map(|()| Client::open(server.port));
    subscriber.subscribe(">");
    subscriber.flush();
    reload(&server, 2, &only("new").replace("60", "0.1"));
    subscriber.expect_closed();
    assert_eq!(subscriber.errors, ["'Authorization Violation'"]);
    silent.expect_closed();
    assert_eq!(silent.errors, ["'Authentication Timeout'"]);
}
