//! An account's imports cost other accounts neither a route, a thread nor their logins.

use nats_server::auth::nkey::Kind;
use nats_testkit::jwt::Key;
use nats_testkit::{Client, Server, eventually, free_port};
use serde_json::json;
use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc;

#[test]
fn a_queue_group_of_any_weight_closes_no_route() {
    // 16,384 patterns match this subject. In the exporter, their weights add up to ten digits.
    const TOKENS: usize = 14;
    let subject = ["x"; TOKENS].join(".");
    let accounts = format!(
        "accounts {{
            A {{ users: [{{user: a, password: a}}], imports: [{{stream: {{account: B, subject: news}}, to: {subject}}}] }}
            B {{ users: [{{user: b, password: b}}], exports: [{{stream: news}}] }}
        }}\n"
    );
    let (routes, leafs) = (free_port(), free_port());
    let first = Server::start(&format!(
        "{accounts}cluster {{ name: C, listen: 127.0.0.1:{routes} }}\nleafnodes {{ listen: 127.0.0.1:{leafs} }}"
    ));
    let cluster = format!("name: C, listen: 127.0.0.1:-1, routes: [nats://127.0.0.1:{routes}]");
    let mut second = Server::stopped("n2", &format!("{accounts}cluster {{ {cluster} }}"));
    second.run();
    eventually("all routes are up", || (second.get("/routez")["num_routes"] == 4).then_some(()));

    let mut leaf = Client::open(leafs);
    leaf.send(format!("CONNECT {}\r\n", json!({"user": "a", "pass": "a", "name": "leaf"})));
    for stars in 0..1 << TOKENS {
        let tokens: Vec<_> = (0..TOKENS).map(|at| ["x", "*"][stars >> at & 1]).collect();
        leaf.send(format!("LS+ {} workers 65535\r\n", tokens.join(".")));
    }
    leaf.flush();

    // This message follows the exporter's interest on its route.
    let (mut listener, mut sender) = (second.client("b"), first.client("b"));
    let sid = listener.subscribe("after");
    eventually("a message has crossed", || {
        sender.publish("after", "", "", "");
        listener.drain(sid).pop()
    });
    assert!(!second.log().contains("Router connection closed"));
}

#[test]
fn imports_that_branch_and_join_do_not_hold_a_thread() {
    // Each layer has two accounts, which both import from both of the next: 2^30 paths.
    const LAYERS: usize = 30;
    let account = |name: &str, layer: usize| {
        let next = layer + 1;
        let import = |side| {
            format!("{{service: {{account: {side}{next:02}, subject: s{next}}}, to: s{layer}}}")
        };
        let imports = if layer < LAYERS { ["L", "R"].map(import).join(",") } else { String::new() };
        format!(
            "{name}{layer:02} {{ users: [{{user: {name}{layer}, password: {name}{layer}}}],
            exports: [{{service: s{layer}}}], imports: [{imports}] }}\n"
        )
    };
    let accounts: String =
        (0..=LAYERS).flat_map(|at| [account("L", at), account("R", at)]).collect();
    let server = Server::start(&format!("accounts {{ {accounts} }}"));
    let answer = server.client("L0").request("s0", "", "");
    assert!(answer.headers.starts_with("NATS/1.0 503"), "{answer:?}");
}

/// A URL resolver that has these JWTs, and never answers for other accounts. Returns its port, and
/// a channel with the names of the others.
fn resolver(jwts: HashMap<String, String>) -> (u16, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, (asked, unknown)) = (listener.local_addr().unwrap().port(), mpsc::channel());
    std::thread::spawn(move || {
        let mut unanswered = Vec::new();
        for mut socket in listener.incoming().flatten() {
            let lines = BufReader::new(&socket).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let name = head[0].split(['/', ' ']).nth(2).unwrap();
            if let Some(jwt) = jwts.get(name) {
                let len = jwt.len();
                write!(socket, "HTTP/1.0 200 OK\r\nContent-Length: {len}\r\n\r\n{jwt}").unwrap();
            } else {
                let _ = asked.send(name.to_owned());
                unanswered.push(socket);
            }
        }
    });
    (port, unknown)
}

#[test]
fn imports_from_missing_accounts_do_not_hold_up_other_logins() {
    let (operator, importer, other) =
        (Key::new(Kind::Operator), Key::new(Kind::Account), Key::new(Kind::Account));
    let limits = r#""limits":{"subs":-1,"payload":-1,"conn":-1,"imports":-1}"#;
    let import =
        |_| json!({"type": "stream", "subject": "x", "account": Key::new(Kind::Account).public});
    let imports =
        format!(r#"{limits},"imports":{}"#, json!((0..100).map(import).collect::<Vec<_>>()));
    let (port, unknown) = resolver(HashMap::from([
        (String::new(), String::new()),
        (importer.public.clone(), operator.issue("account", &importer.public, &imports)),
        (other.public.clone(), operator.issue("account", &other.public, limits)),
    ]));
    let own = operator.issue("operator", &operator.public, "");
    let server =
        Server::start(&format!("operator: {own}\nresolver: URL(\"http://127.0.0.1:{port}/\")"));
    let login = |account: &Key| {
        let fields = r#""bearer_token":true,"subs":-1,"payload":-1"#;
        json!({"jwt": account.issue("user", &Key::new(Kind::User).public, fields)})
    };

    let mut first = Client::open(server.port);
    first.send(format!("CONNECT {}\r\n", login(&importer)));
    unknown.recv_timeout(nats_testkit::PATIENCE).unwrap();
    Client::connect(server.port, &login(&other));
}

#[test]
fn a_login_that_ends_early_leaves_no_account_half_loaded() {
    let [importer, exporter, missing] = [(); 3].map(|()| Key::new(Kind::Account));
    let operator = Key::new(Kind::Operator);
    let limits = r#""limits":{"subs":-1,"payload":-1,"conn":-1,"imports":-1}"#;
    let import =
        |key: &Key| json!({"type": "stream", "subject": key.public, "account": key.public});
    let imports = format!(r#"{limits},"imports":{}"#, json!([import(&exporter), import(&missing)]));
    let mapping = format!(r#"{limits},"mappings":{{"a":[{{"subject":"b"}}]}}"#);
    let (port, unknown) = resolver(HashMap::from([
        (String::new(), String::new()),
        (importer.public.clone(), operator.issue("account", &importer.public, &imports)),
        (exporter.public.clone(), operator.issue("account", &exporter.public, &mapping)),
    ]));
    let (own, leafs) = (operator.issue("operator", &operator.public, ""), free_port());
    let server = Server::start(&format!(
        "operator: {own}\nresolver: URL(\"http://127.0.0.1:{port}/\")
        authorization {{ timeout: 30 }}
        leafnodes {{ listen: 127.0.0.1:{leafs}, authorization {{ timeout: 1 }} }}"
    ));
    let user = |account: &Key| {
        let fields = r#""bearer_token":true,"subs":-1,"payload":-1"#;
        json!({"name": "L", "jwt": account.issue("user", &Key::new(Kind::User).public, fields)})
    };

    // The leaf node's time runs out while the resolver keeps the server waiting.
    let mut leaf = Client::open(leafs);
    leaf.send(format!("CONNECT {}\r\n", user(&importer)));
    unknown.recv_timeout(nats_testkit::PATIENCE).unwrap();
    let mut client = Client::connect(server.port, &user(&exporter));
    let sid = client.subscribe("b");
    client.publish("a", "", "", "");
    assert_eq!(client.drain(sid).len(), 1);
}

#[test]
fn a_message_for_a_group_that_takes_none_does_not_circle() {
    let routes = free_port();
    let server =
        Server::start(&format!("cluster {{ name: C, listen: 127.0.0.1:{routes}, pool_size: -1 }}"));
    let mut peer = Client::open(routes);
    peer.send("CONNECT {\"name\":\"peer\",\"cluster\":\"C\"}\r\nINFO {\"server_id\":\"peer\",\"cluster\":\"C\",\"proto\":1}\r\n");
    peer.send("RS+ $G a q 1\r\n");
    let sent = || server.get("/routez")["routes"][0]["out_msgs"].clone();
    let mut last = server.client("");
    let sid = last.subscribe("last");
    last.flush();
    for (detours, returned) in [(0, 1), (1, 2), (2, 2)] {
        let queues = "$NATS.DETOUR ".repeat(detours);
        peer.send(format!("RMSG $G a | {queues}q 0\r\n\r\nRMSG $G last 0\r\n\r\n"));
        last.next(sid);
        eventually("only the first two come back", || (sent() == returned).then_some(()));
    }
}

#[test]
fn an_imported_group_draws_only_the_messages_that_it_takes() {
    let servers = nats_testkit::cluster(
        2,
        "accounts {
            A { users: [{user: a, password: a}], imports: [{stream: {account: B, subject: 'foo.>'}}] }
            B { users: [{user: b, password: b}], exports: [{stream: 'foo.>'}] }
        }",
    );
    let mut members: Vec<_> = servers.iter().map(|server| server.client("a")).collect();
    for member in &mut members {
        member.send("SUB *.bar q 1000\r\n");
        member.flush();
    }
    let (mut listener, mut sender) = (servers[1].client("b"), servers[0].client("b"));
    let (all, ready) = (listener.subscribe("foo.*"), listener.subscribe("ready"));
    eventually("the interest is known", || {
        sender.publish("ready", "", "", "");
        listener.drain(ready).pop()
    });
    sender.publish("foo.baz", "", "", "");
    listener.next(all);
    // A message that went back and forth would arrive again before those of later round trips.
    let back = sender.subscribe("back");
    for _ in 0..3 {
        eventually("a message comes back", || {
            listener.publish("back", "", "", "");
            sender.drain(back).pop()
        });
        sender.publish("foo.next", "", "", "");
        assert_eq!(listener.next(all).subject, "foo.next");
    }
}
