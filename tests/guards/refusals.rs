//! A guard that cannot tell use from abuse answers with its rule, or only warns.

use super::harmless::users;
use nats_testkit::{Client, Server, eventually, free_port};
use serde_json::{Value, json};

/// The user `u` may read `orders.>`, but not write it. The stream `S` has a message on `s.other`.
fn start(more: &str) -> (Server, Client, Client) {
    let permissions = "publish: {deny: ['orders.>', 's.other']}, subscribe: ['orders.>', 'mine.>']";
    let server = Server::start(&(users(permissions) + more));
    let (mut owner, user) = (server.client("a"), server.client("u"));
    let config =
        json!({"name": "S", "subjects": ["s.*"], "allow_direct": true, "allow_rollup_hdrs": true});
    owner.api_ok("STREAM.CREATE.S", &config);
    owner.request("s.other", "", "");
    (server, owner, user)
}

fn messages(owner: &mut Client) -> Value {
    owner.api_ok("STREAM.INFO.S", &Value::Null)["state"]["messages"].take()
}

const ROLLUP: &str = "NATS/1.0\r\nNats-Rollup: ALL\r\n\r\n";

fn push_to_orders() -> String {
    json!({"stream_name": "S", "config": {"deliver_subject": "orders.new"}}).to_string()
}

#[test]
fn only_the_sender_gets_the_answer_that_names_the_rule() {
    let (server, mut owner, mut user) = start("");
    let victim = owner.subscribe("orders.*");
    owner.flush();
    let (orders, mine) = (user.subscribe("orders.*"), user.subscribe("mine.1"));
    for (subject, reply, headers, body, rule) in [
        ("s.own", "orders.new", ROLLUP, "", "rollups"),
        ("$JS.API.CONSUMER.CREATE.S", "mine.1", "", &*push_to_orders(), "targets"),
        ("s.own", "mine.1", ROLLUP, "", "rollups"),
    ] {
        user.publish(subject, reply, headers, body);
        let error = user.next(if reply == "mine.1" { mine } else { orders }).json()["error"].take();
        let named = format!("permission guard for {rule}: ");
        assert!(error["description"].as_str().unwrap().starts_with(&named), "{error}");
        eventually("the log names it", || server.log().contains(&named).then_some(()));
    }
    assert_eq!(messages(&mut owner), 1);
    assert!(owner.drain(victim).is_empty());
}

#[test]
fn guards_that_only_warn_let_all_pass() {
    let (server, mut owner, mut user) = start("permission_guards: warn");
    let (orders, mine) = (owner.subscribe("orders.new"), user.subscribe("mine.1"));
    owner.flush();
    user.publish("s.own", "orders.new", "", "");
    assert_eq!(owner.next(orders).json()["seq"], 2);
    user.publish("s.own", "mine.1", ROLLUP, "");
    user.next(mine);
    assert_eq!(messages(&mut owner), 1);
    user.publish("$JS.API.CONSUMER.CREATE.S", "mine.1", "", push_to_orders());
    assert_eq!(owner.next(orders).subject, "s.own");
    for rule in ["reply subjects", "rollups", "targets"] {
        let line = format!("A message passed despite the permission guard for {rule}");
        eventually(&line, || server.log().contains(&line).then_some(()));
    }
}

#[test]
fn a_client_behind_a_leaf_connection_gets_the_answer() {
    let port = free_port();
    let config =
        users("publish: {deny: 'down.>'}").replace("jetstream {", "jetstream { domain: hub,");
    let hub = Server::start(&format!("{config}leafnodes {{ listen: 127.0.0.1:{port} }}"));
    let leaf = Server::start(&format!(
        "leafnodes {{ remotes: [{{url: 'nats://u:u@127.0.0.1:{port}'}}] }}"
    ));
    hub.client("a").api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    let mut client = Client::connect(leaf.port, &json!({}));
    let request = json!({"stream_name": "S", "config": {"deliver_subject": "down.x"}}).to_string();
    let answer = eventually("the hub's API is reached", || {
        Some(client.request("$JS.hub.API.CONSUMER.CREATE.S", "", &request))
            .filter(|it| !it.is_status())
    });
    assert_eq!(answer.json()["error"]["code"], 403);
}

#[test]
fn a_responder_earns_no_way_to_others_by_asking_itself() {
    let server = Server::start(&users("publish: [ask, done], allow_responses: true"));
    let (mut owner, mut user) = (server.client("a"), server.client("u"));
    let (victim, done) = (owner.subscribe("orders"), owner.subscribe("done"));
    owner.flush();
    let asked = user.subscribe("ask");
    user.publish("ask", "orders", "", "");
    user.next(asked);
    user.send("PUB orders 0\r\n\r\nPUB done 0\r\n\r\n");
    owner.next(done);
    assert!(owner.drain(victim).is_empty());
}

#[test]
fn a_leaf_node_publishes_no_response_that_nobody_awaits() {
    let port = free_port();
    let hub =
        Server::start(&format!("{}leafnodes {{ listen: 127.0.0.1:{port} }}", users("publish: ok")));
    let mut owner = hub.client("a");
    let all = owner.subscribe(">");
    owner.flush();
    let mut leaf = Client::open(port);
    leaf.send(format!("CONNECT {}\r\n", json!({"user": "u", "pass": "u", "name": "L"})));
    leaf.send("LMSG _R_.made.up 0\r\n\r\nLMSG ok 0\r\n\r\n");
    assert_eq!(owner.next(all).subject, "ok");
}

#[test]
fn no_clients_subscription_looks_like_a_loop() {
    let port = free_port();
    let hub = Server::start(&format!("leafnodes {{ listen: 127.0.0.1:{port} }}"));
    let leaf =
        Server::start(&format!("leafnodes {{ remotes: [{{url: 'nats://127.0.0.1:{port}'}}] }}"));
    let interest =
        |server: &Server| server.get("/leafz?subs=1")["leafs"][0]["subscriptions_list"].clone();
    let loop_subject = eventually("the leaf node has joined", || {
        let all = interest(&hub).as_array()?.clone();
        all.iter().filter_map(Value::as_str).find(|it| it.starts_with("$LDS.")).map(str::to_owned)
    });
    let mut client = Client::connect(hub.port, &json!({}));
    client.subscribe(&loop_subject);
    client.subscribe("later");
    client.flush();
    eventually("the later one is known", || {
        interest(&leaf).to_string().contains("later").then_some(())
    });
    assert!(!leaf.log().contains("Loop detected"), "{}", leaf.log());
}
