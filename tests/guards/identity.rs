//! No header or subject that a client wrote decides who asked.

use nats_testkit::{Client, JETSTREAM, Server, cluster, eventually, free_port};
use serde_json::json;

/// A imports the service `help` and the pull subject of the consumer `S.c` from X.
const IMPORTS: &str = r#"
accounts {
    A {
        jetstream: on, users: [{user: a, password: a}]
        imports: [
            {service: {account: X, subject: help}}
            {service: {account: X, subject: "$JS.API.CONSUMER.MSG.NEXT.S.c"}, to: next}
        ]
    }
    B { jetstream: on, users: [{user: b, password: b}], limits: {max_connections: 10} }
    X {
        jetstream: on, users: [{user: x, password: x}]
        exports: [{service: help}, {service: "$JS.API.CONSUMER.MSG.NEXT.S.c", response_type: stream}]
    }
    SYS { users: [{user: sys, password: sys}] }
}
system_account: SYS
"#;

fn server() -> Server {
    Server::start(&format!("{JETSTREAM}{IMPORTS}"))
}

fn create(client: &mut Client, name: &str, subject: &str) {
    let config = json!({"name": name, "subjects": [subject]});
    client.api_ok(&format!("STREAM.CREATE.{name}"), &config);
}

/// Whether the stream exists, once the changes that were asked for before are done.
fn exists(client: &mut Client, name: &str) -> bool {
    client.api("STREAM.DELETE.NONE", &json!(null));
    client.api(&format!("STREAM.INFO.{name}"), &json!(null))["error"].is_null()
}

#[test]
fn a_malformed_header_block_does_not_speak_for_the_system_account() {
    let servers = cluster(2, &format!("{JETSTREAM}{IMPORTS}"));
    let (mut owner, mut system) = (servers[0].client("b"), servers[0].client("sys"));
    let mut tenant = servers[0].client("a");
    eventually("the stream exists", || {
        owner.api("STREAM.CREATE.S", &json!({"name": "S"}))["error"].is_null().then_some(())
    });
    let seen = system.subscribe("$JS.API.ACCOUNT.>");
    system.flush();
    for block in ["NATS/1.0\r\nA: bbb", "NATS/1.0\r\nA: b\r\n", "NATS/1.0\r\n\r\nA: b\r\n\r\n"] {
        tenant.publish("$JS.API.ACCOUNT.PURGE.B", "answer", block, "");
    }
    tenant.flush();
    assert!(system.drain(seen).is_empty());
    assert!(exists(&mut owner, "S"));
}

#[test]
fn a_service_gets_no_look_alike_of_the_requester() {
    let server = server();
    let (mut requester, mut service) = (server.client("a"), server.client("x"));
    let asked = service.subscribe("help");
    service.flush();
    for start in ["nats-request-info", "K: v\nNats-Request-Info", "K: v\rNATS-REQUEST-INFO "] {
        let block = format!("NATS/1.0\r\n{start}: {{\"acc\":\"B\"}}\r\nOther: kept\r\n\r\n");
        requester.publish("help", "answer", &block, "");
        let headers = service.next(asked).headers;
        assert!(!headers.contains("\"B\""), "{headers}");
        assert!(headers.contains("\r\nOther: kept\r\nNats-Request-Info: {\"acc\":\"A\""));
    }
}

#[test]
fn an_empty_line_in_a_value_becomes_a_blank() {
    let server = server();
    let (mut requester, mut service) = (server.client("a"), server.client("x"));
    let asked = service.subscribe("help");
    service.flush();
    for value in ["one\n\ntwo", "one\r\n\r\ntwo", "one\r\n\r\ntwo\r\n\r\nnats-request-info: {}\n"] {
        requester.publish(
            "help",
            "answer",
            &format!("NATS/1.0\r\nK: {value}\r\nL: kept\r\n\r\n"),
            "",
        );
        let headers = service.next(asked).headers;
        let start = "NATS/1.0\r\nK: one two\r\nL: kept\r\nNats-Request-Info: {\"acc\":\"A\"";
        assert!(headers.starts_with(start), "{headers:?}");
    }
}

#[test]
fn the_answer_of_a_service_is_no_request() {
    let server = server();
    let (mut requester, mut service) = (server.client("a"), server.client("x"));
    create(&mut requester, "T", "t");
    let (asked, told) = (service.subscribe("help"), service.subscribe("told"));
    service.flush();
    for reply in ["$SYS.REQ.USER.INFO", "$JS.API.STREAM.DELETE.T"] {
        requester.publish("help", reply, "", "");
        let request = service.next(asked);
        let block = "NATS/1.0\r\nNats-Request-Info: {\"acc\":\"B\",\"id\":1}\r\n\r\n";
        service.publish(&request.reply, "told", block, "");
    }
    service.flush();
    assert_eq!(requester.request("$SYS.REQ.USER.INFO", "", "").json()["data"]["user"], "a");
    assert!(exists(&mut requester, "T"));
    assert!(service.drain(told).is_empty());
}

#[test]
fn a_delivery_is_no_event_of_a_server() {
    let server = server();
    let (mut puller, mut owner) = (server.client("a"), server.client("x"));
    let (mut bystander, mut system) = (server.client("b"), server.client("sys"));
    let event = "$SYS.SERVER.ACCOUNT.B.CONNS";
    owner.api_ok("STREAM.CREATE.S", &json!({"name": "S", "subjects": [event], "no_ack": true}));
    let consumer = json!({"durable_name": "c", "ack_policy": "explicit"});
    owner.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": consumer}));
    let counts = json!({"server": {"id": "other"}, "acc": "B", "conns": 1000});
    owner.publish(event, "", "", counts.to_string());
    owner.flush();
    let delivered = puller.subscribe("$SYS.REQ.USER.INFO");
    puller.publish("next", "$SYS.REQ.USER.INFO", "", "1");
    assert_eq!(puller.next(delivered).subject, event);
    puller.flush();
    // This request waits behind the events.
    system.request("$SYS.REQ.SERVER.PING.IDZ", "", "");
    assert!(bystander.ping() && server.client("b").ping());
}

#[test]
fn a_stream_stores_a_delivery_under_the_subject_that_it_was_sent_to() {
    let server = server();
    let (mut puller, mut owner) = (server.client("a"), server.client("x"));
    create(&mut puller, "T", "t.>");
    create(&mut owner, "S", "t.secret");
    let consumer = json!({"durable_name": "c", "ack_policy": "explicit"});
    owner.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": consumer}));
    owner.request("t.secret", "", "");
    puller.publish("next", "t.open", "", "1");
    let subject = eventually("the delivery is stored", || {
        let stored = puller.api("STREAM.MSG.GET.T", &json!({"seq": 1}));
        stored["message"]["subject"].as_str().map(str::to_owned)
    });
    assert_eq!(subject, "t.open");
}

#[test]
fn the_exporter_of_a_stream_cannot_ask_in_the_importing_account() {
    let server = Server::start(&format!(
        r#"{JETSTREAM} accounts {{
            A {{
                jetstream: on, users: [{{user: a, password: a}}]
                imports: [{{stream: {{account: X, subject: ">"}}}}, {{service: {{account: Y, subject: help}}}}]
            }}
            X {{ users: [{{user: x, password: x}}], exports: [{{stream: ">"}}] }}
            Y {{ users: [{{user: y, password: y}}], exports: [{{service: help}}] }}
        }}"#
    ));
    let (mut importer, mut exporter) = (server.client("a"), server.client("x"));
    let mut service = server.client("y");
    create(&mut importer, "T", "t");
    let asked = service.subscribe("help");
    service.flush();
    exporter.publish("$JS.API.STREAM.DELETE.T", "answer", "", "");
    exporter.publish("help", "t", "", "");
    exporter.flush();
    assert!(exists(&mut importer, "T"));
    importer.publish("help", "", "", "own");
    assert_eq!(service.next(asked).body, b"own", "the exporter's request was not relayed");
}

#[test]
fn an_mqtt_subscriber_does_not_lend_its_name_to_what_a_stream_publishes() {
    use std::io::{Read, Write};
    let port = free_port();
    let server = Server::start(&format!("{JETSTREAM}{IMPORTS}mqtt {{ listen: 127.0.0.1:{port} }}"));
    let mut client = server.client("b");
    create(&mut client, "S", "s");
    create(&mut client, "T", "t");
    let mut mqtt = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
    mqtt.set_read_timeout(Some(nats_testkit::PATIENCE)).unwrap();
    mqtt.write_all(b"\x10\x13\0\x04MQTT\x04\xc2\0\0\0\x01m\0\x01b\0\x01b").unwrap();
    mqtt.read_exact(&mut [0; 4]).unwrap();
    mqtt.write_all(b"\x82\x06\0\x01\0\x01s\0").unwrap();
    mqtt.read_exact(&mut [0; 5]).unwrap();
    let republish = json!({"src": "s", "dest": "$JS.API.STREAM.DELETE.T", "headers_only": true});
    client.api_ok(
        "STREAM.UPDATE.S",
        &json!({"name": "S", "subjects": ["s"], "republish": republish}),
    );
    client.request("s", "", "");
    assert!(exists(&mut client, "T"));
}

#[test]
fn the_origin_of_a_mirror_cannot_choose_subjects_of_its_account() {
    let server = Server::start(&format!(
        r#"{JETSTREAM} accounts {{
            A {{
                jetstream: on, users: [{{user: a, password: a}}]
                imports: [{{stream: {{account: X, subject: "d.>"}}}}, {{service: {{account: X, subject: "api.>"}}}}]
            }}
            X {{ users: [{{user: x, password: x}}], exports: [{{stream: "d.>"}}, {{service: "api.>"}}] }}
        }}"#
    ));
    let (mut owner, mut origin) = (server.client("a"), server.client("x"));
    let (asked, secret) = (origin.subscribe("api.>"), owner.subscribe("secret"));
    let resumed = owner.subscribe("$JS.FC.>");
    origin.flush();
    let mirror = json!({"name": "S", "external": {"api": "api", "deliver": "d"}});
    owner.api_ok("STREAM.CREATE.M", &json!({"name": "M", "mirror": mirror}));
    let request = origin.next(asked);
    let config = &request.json()["config"];
    let created = json!({"stream_name": "S", "name": "c", "config": config});
    origin.publish(&request.reply, "", "", created.to_string());
    for reply in ["secret", "$JS.FC.S.c.1"] {
        let to = config["deliver_subject"].as_str().unwrap();
        origin.publish(to, reply, "NATS/1.0 100 FlowControl Request\r\n\r\n", "");
    }
    owner.next(resumed);
    assert!(owner.drain(secret).is_empty());
}

#[test]
fn a_reply_subject_does_not_choose_a_subject_of_the_system_account() {
    let servers = cluster(
        2,
        r#"accounts {
            A { users: [{user: a, password: a}], imports: [{service: {account: X, subject: help}}] }
            X { users: [{user: x, password: x}], exports: [{service: help, latency: measured}] }
            SYS { users: [{user: sys, password: sys}] }
        }
        system_account: SYS"#,
    );
    let (mut service, mut system) = (servers[1].client("x"), servers[1].client("sys"));
    let (asked, parts) = (service.subscribe("help"), system.subscribe("$SYS.LATENCY.>"));
    system.flush();
    let mut requesters = [(servers[0].client("x"), "a.abcdefgh.T"), (servers[0].client("a"), "r")];
    for (requester, reply) in &mut requesters {
        let answers = requester.subscribe(reply);
        eventually("the request is answered", || {
            requester.publish("help", reply, "", "");
            for request in service.drain(asked) {
                service.publish(&request.reply, "", "", "done");
            }
            requester.drain(answers).into_iter().find(|answer| answer.body == b"done")
        });
    }
    assert_ne!(system.next(parts).subject, "$SYS.LATENCY.M2.abcdefgh");
}

#[test]
fn a_long_name_is_not_copied_into_each_request() {
    let port = free_port();
    let server = Server::start(&format!(
        "leafnodes {{ listen: 127.0.0.1:{port} }}
        accounts {{
            A {{ users: [{{user: a, password: a}}], exports: [{{service: ask}}] }}
            B {{
                users: [{{user: b, password: b}}]
                imports: [{{service: {{account: A, subject: ask}}, share: true}}]
            }}
        }}"
    ));
    let mut service = server.client("a");
    let asks = service.subscribe("ask");
    service.flush();
    let mut leaf = Client::open(port);
    let connect = json!({"user": "b", "pass": "b", "name": "n".repeat(100_000)});
    leaf.send(format!("CONNECT {connect}\r\nLMSG ask back 0\r\n\r\n"));
    let headers = service.next(asks).headers;
    assert!(headers.contains(&format!("\"name\":\"{}\"", "n".repeat(256))), "{headers:.400}");
}

#[test]
fn a_hub_gets_its_own_names_for_the_requester_and_no_uncovered_trace() {
    let port = free_port();
    let accounts = |name| format!("accounts {{ {name} {{ users: [{{user: u, password: u}}] }} }}");
    let hub =
        Server::start(&format!("leafnodes {{ listen: 127.0.0.1:{port} }}\n{}", accounts("H")));
    let remote = format!("{{url: 'nats://u:u@127.0.0.1:{port}', account: L}}");
    let config = format!("leafnodes {{ remotes: [{remote}] }}\n{}", accounts("L"));
    let mut leaf = Server::stopped("n2", &config);
    leaf.run();
    let (mut service, mut client) = (hub.client("u"), leaf.client("u"));
    let asked = service.subscribe("asked");
    // A line without a colon hides the next header, until renaming removes that line.
    let headers = "NATS/1.0\r\nNats-Request-Info: {\"acc\":\"X\",\"svc\":\"L\"}\r\n\
                   Nats-Request-Info\r\nNats-Trace-Dest: secret\r\n\r\n";
    let request = eventually("the request arrives", || {
        client.publish("asked", "inbox", headers, "");
        service.drain(asked).pop()
    });
    assert!(request.headers.contains(r#"{"acc":"X","svc":"H"}"#), "{}", request.headers);
    assert!(!request.headers.contains("secret"), "{}", request.headers);
}

#[test]
fn an_exporter_cannot_ask_for_the_permissions_of_an_importer() {
    let server = Server::start(
        "system_account: SYS, accounts { SYS {}
          A { users: [{user: a, password: a, permissions: {publish: {deny: secret}}}]
              imports: [{service: {account: X, subject: help}, share: true}] }
          X { exports: [{service: help}], mappings: {help: '$SYS.REQ.USER.INFO'} } }",
    );
    let answer = server.client("a").request("help", "", "").json().to_string();
    assert!(!answer.contains("secret"), "{answer}");
}
