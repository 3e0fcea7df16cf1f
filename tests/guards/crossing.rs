//! A subject that a client chose for one purpose does not lead the server to publish elsewhere.

use nats_server::auth::nkey::Kind;
use nats_testkit::jwt::Key;
use nats_testkit::{Client, JETSTREAM, Server, cluster, eventually, free_port};
use serde_json::{Value, json};

/// B imports the stream `news` and the service `help` from A.
const IMPORTS: &str = r#"
accounts {
    A {
        jetstream: on, users: [{user: a, password: a}]
        exports: [{stream: news}, {service: help}]
    }
    B {
        jetstream: on, users: [{user: b, password: b}]
        imports: [{stream: {account: A, subject: news}}, {service: {account: A, subject: help}}]
    }
    SYS { users: [{user: sys, password: sys}] }
}
system_account: SYS
"#;

/// Creates the stream S for `subject`.
fn create(client: &mut Client, subject: &str) {
    let config = json!({"name": "S", "subjects": [subject], "allow_direct": true});
    eventually("the stream exists", || {
        client.api("STREAM.CREATE.S", &config)["error"].is_null().then_some(())
    });
}

/// A hub, and a leaf node of B that subscribes to `subject`.
fn hub_and_leaf(subject: &str) -> (Server, Client, Server, u32) {
    let port = free_port();
    let hub =
        Server::start(&format!("{JETSTREAM}{IMPORTS}leafnodes {{ listen: 127.0.0.1:{port} }}"));
    let remote = format!("leafnodes {{ remotes: [{{url: \"nats://b:b@127.0.0.1:{port}\"}}] }}");
    let mut leaf = Server::stopped("importer", &remote);
    leaf.run();
    let mut reader = Client::connect(leaf.port, &json!({}));
    let sid = reader.subscribe(subject);
    eventually("the hub knows the subscription", || {
        hub.get("/leafz?subs=1").to_string().contains(&format!("\"{subject}\"")).then_some(())
    });
    (hub, reader, leaf, sid)
}

#[test]
fn a_trace_does_not_go_on_at_the_leaf_node_of_an_importer() {
    let (hub, mut reader, _leaf, news) = hub_and_leaf("news");
    let mut exporter = hub.client("a");
    let reports = exporter.subscribe("private");
    for (only, body) in [(true, "traced"), (false, "sent")] {
        let block =
            format!("NATS/1.0\r\nNats-Trace-Dest: private\r\nNats-Trace-Only: {only}\r\n\r\n");
        exporter.publish("news", "", &block, body);
        assert!(!exporter.next(reports).json().to_string().contains("importer"));
    }
    let message = reader.next(news);
    assert_eq!(message.body, b"sent");
    assert!(!message.headers.contains("private"), "{}", message.headers);
}

#[test]
fn a_stored_message_starts_no_trace() {
    let (hub, mut reader, _leaf, pushed) = hub_and_leaf("pushed");
    let (mut exporter, mut importer) = (hub.client("a"), hub.client("b"));
    create(&mut importer, "news");
    // A block with a status asks for no trace, and streams store it without the status.
    exporter.publish("news", "", "NATS/1.0 100\r\nNats-Trace-Dest: private\r\n\r\n", "");
    exporter.flush();
    let config = json!({"name": "c", "deliver_subject": "pushed"});
    importer.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": config}));
    let headers = reader.next(pushed).headers;
    assert!(!headers.contains("private"), "{headers}");
}

/// Gives an account the stream S with one message, and the consumer c with this deliver subject.
fn consume(client: &mut Client, deliver_subject: &str) {
    create(client, "s");
    client.request("s", "", "");
    let config =
        json!({"durable_name": "c", "ack_policy": "explicit", "deliver_subject": deliver_subject});
    client.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": config}));
}

#[test]
fn an_ack_for_another_account_or_domain_acknowledges_nothing() {
    let flags = "feature_flags { js_ack_fc_v2: true }";
    let server = Server::start(&format!("{JETSTREAM}{IMPORTS}{flags}"));
    let mut owner = server.client("a");
    let work = owner.subscribe("work");
    consume(&mut owner, "work");
    let ack = owner.next(work).reply;
    for at in [2, 3] {
        let mut tokens: Vec<&str> = ack.split('.').collect();
        tokens[at] = "other";
        owner.publish(&tokens.join("."), "", "", "");
    }
    assert_eq!(owner.api_ok("CONSUMER.INFO.S.c", &json!(null))["num_ack_pending"], 1);
    owner.request(&ack, "", "");
    assert_eq!(owner.api_ok("CONSUMER.INFO.S.c", &json!(null))["num_ack_pending"], 0);
}

#[test]
fn a_service_is_not_made_to_acknowledge_its_own_messages() {
    let config = format!("{JETSTREAM}{IMPORTS}");
    for servers in [vec![Server::start(&config)], cluster(2, &config)] {
        let (mut service, mut importer) = (servers[0].client("a"), servers[0].client("b"));
        let asked = service.subscribe("help");
        consume(&mut service, "work");
        consume(&mut importer, "help");
        assert_eq!(service.next(asked).reply, "");
        let config = json!({"name": "other", "deliver_subject": "help"});
        importer.api_ok("CONSUMER.CREATE.S.other", &json!({"stream_name": "S", "config": config}));
        assert!(service.next(asked).reply.starts_with("$JS.ACK.S.other."));
    }
}

#[test]
fn an_answer_through_a_gateway_does_not_reach_a_raft_group() {
    let ports = [free_port(), free_port()];
    let remote = |at: usize| format!("{{name: G{at}, url: \"nats://127.0.0.1:{}\"}}", ports[at]);
    let servers = [0, 1].map(|at| {
        let (own, route, other) = (ports[at], free_port(), remote(1 - at));
        let config = format!(
            "{JETSTREAM}{IMPORTS}
            cluster {{ name: G{at}, listen: 127.0.0.1:{route}, routes: [nats://127.0.0.1:{route}] }}
            gateway {{ name: G{at}, listen: 127.0.0.1:{own}, gateways: [{other}] }}"
        );
        let mut server = Server::stopped(&format!("n{at}"), &config);
        server.run();
        server
    });
    for server in &servers {
        eventually("JetStream has a leader", || {
            server.get("/jsz")["meta_cluster"]["leader"]
                .as_str()
                .filter(|name| !name.is_empty())?;
            Some(())
        });
    }
    let (mut far, mut near) = (servers[0].client("a"), servers[1].client("a"));
    create(&mut near, "s");
    near.request("s", "", "entry");
    let get = "$JS.API.DIRECT.GET.S.s";
    let (inbox, answers) = far.inbox();
    eventually("the other cluster answers", || {
        far.publish(get, &inbox, "", "");
        far.drain(answers).into_iter().find(|answer| answer.body == b"entry")
    });
    let (group, (inbox, answers)) = (far.subscribe("$NRG.P.group"), far.inbox());
    far.publish(get, "$NRG.P.group", "", "");
    far.publish(get, &inbox, "", "");
    far.next(answers);
    assert!(far.drain(group).is_empty());
}

#[test]
fn an_exporter_does_not_divert_the_importers_messages_through_a_gateway() {
    let ports = [free_port(), free_port()];
    let remote = |at: usize| format!("{{name: G{at}, url: \"nats://127.0.0.1:{}\"}}", ports[at]);
    let servers = [0, 1].map(|at| {
        let (own, other) = (ports[at], remote(1 - at));
        let accounts = IMPORTS.replace("imports:", "mappings: {order: orders}, imports:");
        let config = format!(
            "{accounts}gateway {{ name: G{at}, listen: 127.0.0.1:{own}, gateways: [{other}] }}"
        );
        let mut server = Server::stopped(&format!("n{at}"), &config);
        server.run();
        server
    });
    let (mut exporter, mut importer) = (servers[0].client("a"), servers[1].client("b"));
    let (news, orders) = (importer.subscribe("news"), importer.subscribe("orders"));
    eventually("the import arrives", || {
        exporter.publish("news", "", "", "");
        importer.drain(news).pop()
    });
    // A recent subscription gives the reply subject a return path.
    exporter.subscribe("order");
    exporter.flush();
    exporter.publish("news", "order", "", "");
    while importer.next(news).reply.is_empty() {}
    importer.publish("order", "", "", "");
    assert_eq!(importer.drain(orders).len(), 1);
}

#[test]
fn a_service_import_makes_no_return_path_for_a_hub() {
    let (leafs, gateways) = ([free_port(), free_port()], [free_port(), free_port()]);
    let servers = [0, 1].map(|at| {
        let (leafs, own, other) = (leafs[at], gateways[at], 1 - at);
        let remote = format!("{{name: G{other}, url: \"nats://127.0.0.1:{}\"}}", gateways[other]);
        let config = format!(
            r#"leafnodes {{ listen: 127.0.0.1:{leafs} }}
            gateway {{ name: G{at}, listen: 127.0.0.1:{own}, gateways: [{remote}] }}
            accounts {{
                A {{ users: [{{user: a, password: a}}], exports: [{{service: "*.*.ask.>"}}] }}
                B {{
                    users: [{{user: b, password: b}}]
                    imports: [{{service: {{account: A, subject: "*.*.ask.>"}}, to: "a.$1.$2.>"}}]
                }}
                SYS {{}}
            }}
            system_account: SYS"#
        );
        let mut server = Server::stopped(&format!("n{at}"), &config);
        server.run();
        server
    });
    let mut exporter = servers[1].client("a");
    let (ready, all) = (exporter.subscribe("is.it.ask.ready"), exporter.subscribe(">"));
    exporter.flush();
    let mut hub = Client::open(leafs[0]);
    hub.send(format!("CONNECT {}\r\n", json!({"user": "b", "pass": "b", "is_hub": true})));
    eventually("the gateway carries the hub's requests", || {
        hub.send("LMSG a.is.it.ready 0\r\n\r\n");
        exporter.drain(ready).pop()
    });
    let cluster = &nats_server::model::short_hash("G1")[..6];
    hub.send(format!("LMSG a._GR_.{cluster}.xxxsecret 0\r\n\r\nLMSG a.the.very.last 0\r\n\r\n"));
    let mut subjects = std::iter::repeat_with(|| exporter.next(all).subject);
    assert_eq!(subjects.find(|subject| !subject.ends_with("ready")).unwrap(), "the.very.ask.last");
}

#[test]
fn a_queue_group_does_not_extend_the_subject_behind_a_return_path() {
    let (leafs, gateways) = (free_port(), free_port());
    let server = Server::start(&format!(
        r#"leafnodes {{ listen: 127.0.0.1:{leafs} }}
        gateway {{ name: G, listen: 127.0.0.1:{gateways} }}
        accounts {{ A {{
            users: [{{user: a, password: a}}, {{user: l, password: l, permissions: {{publish: ok}}}}]
            mappings: {{"*.admin": secret}}
        }}, SYS {{}} }}
        system_account: SYS"#
    ));
    let mut owner = server.client("a");
    let all = owner.subscribe(">");
    owner.flush();
    let mut leaf = Client::open(leafs);
    let cluster = &nats_server::model::short_hash("G")[..6];
    leaf.send(format!("CONNECT {}\r\n", json!({"user": "l", "pass": "l", "name": "L"})));
    leaf.send(format!("LMSG _GR_.{cluster}.server.ok | q.admin 0\r\n\r\n"));
    assert_eq!(owner.next(all).subject, "ok");
}

#[test]
fn a_hub_names_an_account_only_for_its_own_connections() {
    let ports = [free_port(), free_port()];
    let hub = |port: u16| {
        let users = "SERVICE { users: [{user: s, password: s}] }, THEIRS { users: [{user: t, password: t}] }";
        Server::start(&format!("leafnodes {{ listen: 127.0.0.1:{port} }}\naccounts {{ {users} }}"))
    };
    let hubs = ports.map(hub);
    let remote = |account: &str, user: &str, at: usize| {
        format!("{{account: {account}, url: \"nats://{user}:{user}@127.0.0.1:{}\"}}", ports[at])
    };
    // A is THEIRS at the hub of the service, and B at the other one.
    let remotes = [remote("X", "s", 0), remote("A", "t", 0), remote("B", "t", 1)].join(", ");
    let import = "imports: [{service: {account: X, subject: help}}]";
    let mut service = hubs[0].client("s");
    let asked = service.subscribe("help");
    service.flush();
    let config = format!(
        "leafnodes {{ remotes: [{remotes}] }}
        accounts {{
            X {{ exports: [{{service: help}}] }}
            A {{ users: [{{user: a, password: a}}], {import} }}
            B {{ users: [{{user: b, password: b}}], {import} }}
        }}"
    );
    let mut leaf = Server::stopped("leaf", &config);
    leaf.run();
    eventually("the leaf node knows its hubs", || {
        let leafz = leaf.get("/leafz?subs=1");
        (leafz["leafnodes"] == 3 && leafz.to_string().contains("\"help\"")).then_some(())
    });
    for (user, account) in [("a", "THEIRS"), ("b", "B")] {
        let mut requester = leaf.client(user);
        requester.publish("help", "answer", "", "");
        let headers = service.next(asked).headers;
        assert!(headers.contains(&format!("\"acc\":\"{account}\"")), "{headers}");
    }
}

/// Which of the `published` subjects an account gets that imports these streams, each with a token
/// for the second subject unless that is empty.
fn imported(exports: &Value, imports: &[(&str, &str)], published: &[&str]) -> Vec<String> {
    let [operator, from, to] = [Kind::Operator, Kind::Account, Kind::Account].map(Key::new);
    let import = |(subject, granted): &(&str, &str)| {
        let fields = format!(r#""kind":"stream","subject":"{granted}""#);
        let token = (!granted.is_empty()).then(|| from.issue("activation", &to.public, &fields));
        json!({"type": "stream", "account": from.public, "subject": subject, "token": token.unwrap_or_default()})
    };
    let imports: Value = imports.iter().map(import).collect();
    let limits = json!({"subs": -1, "payload": -1, "conn": -1, "imports": -1, "exports": -1});
    let preload = |account: &Key, name: &str, list: &Value| {
        let fields = format!(r#""limits":{limits},"{name}":{list}"#);
        format!("{}: {}", account.public, operator.issue("account", &account.public, &fields))
    };
    let server = Server::start(&format!(
        "operator: {}\nresolver: MEMORY\nresolver_preload {{ {}, {} }}",
        operator.issue("operator", &operator.public, ""),
        preload(&from, "exports", exports),
        preload(&to, "imports", &imports),
    ));
    let [mut exporter, mut importer] = [&from, &to].map(|account| {
        let fields = r#""bearer_token":true,"subs":-1,"payload":-1"#;
        let jwt = account.issue("user", &Key::new(Kind::User).public, fields);
        Client::connect(server.port, &json!({"jwt": jwt}))
    });
    let all = importer.subscribe(">");
    importer.flush();
    published.iter().for_each(|subject| exporter.publish(subject, "", "", ""));
    exporter.flush();
    importer.drain(all).into_iter().map(|message| message.subject).collect()
}

#[test]
fn an_activation_for_one_token_does_not_cover_more() {
    let exports = json!([{"type": "stream", "subject": ">", "token_req": true}]);
    let imports = [("a.*", "a.*"), ("b.>", "b.*")];
    assert_eq!(imported(&exports, &imports, &["a.x", "b.x.secret"]), ["a.x"]);
}

#[test]
fn an_export_for_other_accounts_does_not_open_one_that_needs_a_token() {
    let exports = json!([
        {"type": "stream", "subject": "a.b.*", "token_req": true},
        {"type": "stream", "subject": "a.*.x", "account_token_position": 2},
    ]);
    let imports = [("a.b.own", "a.b.own"), ("a.b.x", "")];
    assert_eq!(imported(&exports, &imports, &["a.b.own", "a.b.x"]), ["a.b.own"]);
}
