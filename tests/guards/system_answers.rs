//! What the server answers to an account fits its connections and the routes that all share.

use nats_server::broker::hash::Seed;
use nats_server::broker::{Account, Post, Posts};
use nats_testkit::{ACCOUNTS, Client, PATIENT_LINKS, Server, cluster, eventually, free_port};
use rustix::process::Signal;
use std::sync::Arc;

const CONNZ: &str = "$SYS.REQ.ACCOUNT.PING.CONNZ";
const WITH_SUBSCRIPTIONS: &str = r#"{"subscriptions":true}"#;

/// A client of the account A with subscriptions of 4,000 such characters each.
fn subscriber(server: &Server, count: usize, character: &str) -> Client {
    let mut client = server.client("a");
    for n in 0..count {
        client.subscribe(&format!("{}{n}", character.repeat(4000)));
    }
    client.flush();
    client
}

/// Checks the routes once the server has worked off all requests.
fn assert_small_backlogs(server: &Server) {
    eventually("the requests are worked off", || {
        server.get("/ipqueuesz")["System recvQ"].is_null().then_some(())
    });
    for route in server.get("/routez")["routes"].as_array().unwrap() {
        assert!(route["pending_size"].as_u64().unwrap() < 4 << 20, "{route}");
    }
}

#[test]
fn a_document_beyond_max_pending_is_refused() {
    let server = Server::start(&format!("{ACCOUNTS}max_pending: 1MB"));
    // JSON takes six bytes for each of these.
    let mut client = subscriber(&server, 50, "<");
    let refused = client.request(CONNZ, "", WITH_SUBSCRIPTIONS).json();
    let description = refused["error"]["description"].as_str().unwrap_or_default();
    assert!(description.starts_with("response exceeds 1048576 bytes"), "{description}");
    assert_eq!(client.request(CONNZ, "", "").json()["data"]["num_connections"], 1);
}

#[test]
fn subscribers_of_a_long_subject_are_not_counted() {
    let server = Server::start(ACCOUNTS);
    let mut client = server.client("sys");
    let mut count = |len| client.request("$SYS.DEBUG.SUBSCRIBERS", "", "x".repeat(len)).json();
    assert_eq!(count(4096), 0);
    assert_eq!(count(4097)["error"]["description"], "subject is longer than 4096 bytes");
}

#[test]
fn members_of_a_queue_group_with_a_long_name_are_not_counted() {
    let server = Server::start(ACCOUNTS);
    let mut client = server.client("sys");
    let query = |len| format!("jobs {}", "x".repeat(len));
    let mut count = |len| client.request("$SYS.DEBUG.SUBSCRIBERS", "", query(len)).json();
    assert_eq!(count(4096), 0);
    assert_eq!(count(4097)["error"]["description"], "queue group is longer than 4096 bytes");
}

#[test]
fn answers_do_not_pile_up_on_a_slow_route() {
    let servers = cluster(2, &format!("{ACCOUNTS}max_pending: 1MB"));
    let (mut client, mut far) = (subscriber(&servers[0], 100, "x"), servers[1].client("a"));
    let hello = client.subscribe("hello");
    client.flush();
    far.subscribe("far");
    // This crosses the route after the subscription.
    eventually("the subscription has crossed", || {
        far.publish("hello", "", "", "");
        client.drain(hello).pop()
    });
    servers[1].signal(Signal::STOP);
    (0..150).for_each(|_| client.publish(CONNZ, "far", "", WITH_SUBSCRIPTIONS));
    client.flush();
    assert_small_backlogs(&servers[0]);
    servers[1].signal(Signal::CONT);
    let (inbox, sid) = client.inbox();
    eventually("the account gets answers again", || {
        client.publish("$SYS.REQ.USER.INFO", &inbox, "", "");
        client.drain(sid).pop()
    });
}

#[test]
fn requests_that_are_passed_on_do_not_pile_up_on_a_slow_route() {
    let servers = cluster(2, &format!("{ACCOUNTS}max_pending: 1MB"));
    let mut client = servers[0].client("a");
    eventually("both servers answer", || {
        let (inbox, sid) = client.inbox();
        client.publish(CONNZ, &inbox, "", "");
        client.next(sid);
        client.request(CONNZ, "", "");
        client.drain(sid).pop()
    });
    servers[1].signal(Signal::STOP);
    for _ in 0..60 {
        client.request(CONNZ, "", vec![b'x'; 500_000]);
    }
    assert_small_backlogs(&servers[0]);
}

#[test]
fn a_message_too_large_for_a_route_is_not_published() {
    let account = &Arc::new(Account::new(0, "A", Seed(0), false));
    // Zeroed memory costs nothing until it is read.
    let payload = &vec![0; 1_000_000_000];
    let mut posts = Posts::default();
    posts.post(&Post { account, to: b"a", subject: b"a", reply: b"", headers: b"", payload });
    assert!(posts.is_empty());
}

#[test]
fn accounts_are_answered_side_by_side_and_each_in_order() {
    let server = Server::start(ACCOUNTS);
    let mut clients = ["a", "b"].map(|user| server.client(user));
    for client in &mut clients {
        let sid = client.subscribe("order.*");
        (0..100).for_each(|n| client.publish(CONNZ, &format!("order.{n}"), "", ""));
        (0..100).for_each(|n| assert_eq!(client.next(sid).subject, format!("order.{n}")));
        (0..500).for_each(|n| _ = client.subscribe(&format!("{n:04000}")));
    }
    eventually("both accounts are being answered", || {
        for client in &mut clients {
            (0..50).for_each(|_| client.publish(CONNZ, "unheard", "", WITH_SUBSCRIPTIONS));
            client.flush();
        }
        (server.get("/ipqueuesz")["System recvQ"]["in_progress"] == 2).then_some(())
    });
}

#[test]
fn events_of_connections_do_not_close_a_slow_route() {
    let servers = cluster(2, &format!("{ACCOUNTS}{PATIENT_LINKS}max_control_line: 1MB"));
    let mut system = servers[1].client("sys");
    let events = system.subscribe("$SYS.ACCOUNT.A.CONNECT");
    let mut a = eventually("the interest has arrived", || {
        let a = servers[0].client("a");
        (!system.drain(events).is_empty()).then_some(a)
    });
    servers[1].signal(Signal::STOP);
    a.send(format!("CONNECT {{\"name\":\"{}\"}}\r\n", "x".repeat(1_000_000)));
    for _ in 0..320 {
        a.send("CONNECT {}\r\n");
        a.flush();
    }
    eventually("events are dropped", || {
        servers[0].log().contains("Dropped a connection's event").then_some(())
    });
    for route in servers[0].get("/routez")["routes"].as_array().unwrap() {
        assert!(route["pending_size"].as_u64().unwrap() < 270 << 20, "{route}");
    }
}

#[test]
fn requests_of_an_account_do_not_close_a_leaf_link_of_the_system_account() {
    let port = free_port();
    let listener = format!("leafnodes {{ listen: 127.0.0.1:{port}, compression: off }}");
    let hub = Server::start(&format!("{ACCOUNTS}{PATIENT_LINKS}{listener}"));
    let remote = format!("{{url: 'nats://sys:sys@127.0.0.1:{port}', account: SYS}}");
    let mut leaf =
        Server::stopped("leaf", &format!("{ACCOUNTS}leafnodes {{ remotes: [{remote}] }}"));
    leaf.run();
    let (mut client, mut far) = (hub.client("a"), leaf.client("sys"));
    let requests = far.subscribe("$SYS.REQ.ACCOUNT.A.CONNZ");
    eventually("requests reach the leaf node", || {
        client.request(CONNZ, "", "");
        far.drain(requests).pop()
    });
    leaf.signal(Signal::STOP);
    let payload = "x".repeat(1_000_000);
    for _ in 0..300 {
        client.request(CONNZ, "", &payload);
    }
    assert_eq!(hub.get("/leafz")["leafnodes"], 1);
    eventually("messages are dropped", || {
        hub.log().contains("a leaf connection is too far behind").then_some(())
    });
}

#[test]
fn counts_for_an_account_of_another_server_do_not_hold_up_the_system_account() {
    let server = Server::start(ACCOUNTS);
    let (mut client, mut system) = (server.client("a"), server.client("sys"));
    (0..20_000).for_each(|_| _ = client.subscribe("x"));
    client.flush();
    let (reply, query) = ("$SYS._INBOX.other.1", r#"{"acc":"A","subject":"x"}"#);
    let counts = system.subscribe(reply);
    (0..2000).for_each(|_| system.publish("$SYS.REQ.ACCOUNT.NSUBS", reply, "", query));
    system.request("$SYS.REQ.SERVER.PING.HEALTHZ", "", "");
    assert!(system.drain(counts).len() < 2000);
    assert_eq!(system.next(counts).json(), 20_000);
}
