//! No request keeps threads or queues from other accounts.

use nats_testkit::{ACCOUNTS, Client, JETSTREAM, Server, cluster, eventually};
use serde_json::json;

#[test]
fn repeated_headers_take_no_more_time_than_others() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}max_payload: 8MB"));
    let mut client = server.client("a");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "subjects": ["s"]}));
    let (mentions, headers) = ("A: Nats-Request-Info\r\n", "Nats-Request-Info: 1\r\n");
    let repeated = [mentions.repeat(60_000), headers.repeat(60_000)].concat();
    let block = format!("NATS/1.0\r\n{repeated}\r\n");
    assert_eq!(client.request("s", &block, "").json()["error"]["err_code"], 10097);
}

#[test]
fn repeated_logins_pile_up_no_events() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut operator = server.client("sys");
    operator.subscribe("$SYS.ACCOUNT.A.>");
    operator.subscribe("$SYS.SERVER.ACCOUNT.A.CONNS");
    operator.flush();
    let mut clients: Vec<_> = (0..16).map(|_| server.client("a")).collect();
    clients.iter_mut().for_each(|client| client.send("CONNECT {}\r\n".repeat(300)));
    for client in &mut clients {
        let queues = server.get("/ipqueuesz?all=1");
        assert!(queues["System sendQ"]["pending"].as_u64().unwrap() < 1000, "{queues}");
        client.flush();
    }
}

/// A client of A whose connection takes long to describe.
fn subscriber(server: &Server) -> Client {
    let mut client = server.client("a");
    client.send((0..10_000).map(|n| format!("SUB x.{n} s{n}\r\n")).collect::<String>());
    client.flush();
    client
}

/// Asks for the details of the account's connections, in requests of at least `len` bytes.
fn flood(client: &mut Client, count: usize, len: usize) {
    let request = format!(r#"{{"subscriptions_detail": true}}{}"#, " ".repeat(len));
    for _ in 0..count {
        client.publish("$SYS.REQ.ACCOUNT.PING.CONNZ", "nobody", "", &request);
    }
    client.flush();
}

#[test]
fn an_account_cannot_starve_the_requests_of_others() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut tenant = subscriber(&server);
    flood(&mut tenant, 12_000, 0);
    let health = server.client("sys").request("$SYS.REQ.SERVER.PING.HEALTHZ", "", "");
    assert_eq!(health.json()["data"]["status"], "ok");
    let own = server.client("b").request("$SYS.REQ.ACCOUNT.PING.CONNZ", "", "");
    assert_eq!(own.json()["data"]["num_connections"], 1);
}

#[test]
fn requests_that_other_servers_pass_on_wait_with_their_account() {
    let servers = cluster(2, &ACCOUNTS.replace("jetstream: on,", ""));
    let (_busy, mut tenant) = (subscriber(&servers[1]), servers[0].client("a"));
    flood(&mut tenant, 3000, 0);
    eventually("the requests are passed on", || {
        let waiting = servers[1].get("/ipqueuesz")["System recvQ"]["pending"].as_u64();
        waiting.filter(|waiting| *waiting > 2000)
    });
    let id = servers[1].get("/varz")["server_id"].as_str().unwrap().to_owned();
    let health = servers[1].client("sys").request(&format!("$SYS.REQ.SERVER.{id}.HEALTHZ"), "", "");
    assert_eq!(health.json()["data"]["status"], "ok");
}

#[test]
fn waiting_requests_of_an_account_take_bounded_memory() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let (mut tenant, before) = (subscriber(&server), server.peak_memory());
    flood(&mut tenant, 200, 1_000_000);
    assert!(server.peak_memory() < before + 100);
}
