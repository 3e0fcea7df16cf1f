//! Permissions hold for the subject that a message ends up at.

use nats_testkit::{Client, PATIENCE, Server, eventually, free_port};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

/// A hub with the account A, in which the user `l` has `permissions`, and A's owner. X imports its
/// service `asked`. The stream S takes `ok.s` and `secret.>`.
struct Hub {
    server: Server,
    leafs: u16,
    owner: Client,
}

impl Hub {
    fn start(permissions: &str) -> Self {
        let leafs = free_port();
        let server = Server::start(&format!(
            r#"jetstream {{ store_dir: "<store>", domain: hub }}
            leafnodes {{ listen: 127.0.0.1:{leafs} }}
            accounts {{
                A {{
                    jetstream: on
                    users: [{{user: a, password: a}}, {{user: l, password: l, permissions: {{{permissions}}}}}]
                    mappings: {{"ok.mapped": "secret.mapped", "*.*.in": "secret.$1.$2"}}
                    exports: [{{service: asked}}]
                }}
                X {{
                    users: [{{user: x, password: x}}]
                    imports: [{{service: {{account: A, subject: asked}}}}]
                }}
            }}"#
        ));
        let mut owner = server.client("a");
        owner.api_ok("STREAM.CREATE.S", &json!({"name": "S", "subjects": ["ok.s", "secret.>"]}));
        Self { server, leafs, owner }
    }

    fn leaf(&self) -> Leaf {
        let socket = TcpStream::connect(("127.0.0.1", self.leafs)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut leaf = Leaf(BufReader::new(socket));
        let connect = json!({"user": "l", "pass": "l", "name": "L", "headers": true});
        leaf.exchange(&format!("CONNECT {connect}\r\n"));
        leaf
    }

    /// The subjects in the stream S, once the requests before are answered.
    fn stored(&mut self) -> Value {
        self.owner.api("STREAM.DELETE.NONE", &json!(null));
        // Earlier messages may wait for a slow disk. This one is acknowledged after them.
        self.owner.request("secret.last", "", "");
        self.owner.api_ok("STREAM.PURGE.S", &json!({"filter": "secret.last"}));
        let mut info = self.owner.api_ok("STREAM.INFO.S", &json!({"subjects_filter": ">"}));
        info["state"]["subjects"].take()
    }
}

/// A leaf node that checks no permissions itself.
struct Leaf(BufReader<TcpStream>);

impl Leaf {
    /// Sends operations, and returns the lines of the messages that arrive until they are handled.
    fn exchange(&mut self, operations: &str) -> Vec<String> {
        self.0.get_mut().write_all(format!("{operations}PING\r\n").as_bytes()).unwrap();
        let lines = (&mut self.0).lines().map(Result::unwrap).take_while(|line| line != "PONG");
        lines.filter(|line| line.starts_with("LMSG") || line.starts_with("HMSG")).collect()
    }
}

#[test]
fn a_leaf_node_cannot_name_another_subject_behind_an_ack_subject() {
    let mut hub = Hub::start(r#"publish: ["ok.>", "$JS.API.INFO"]"#);
    hub.leaf().exchange(
        "LMSG ok.s $JS.ACK.a.b.1.1.1.1.1@secret.y 0\r\n\r\n\
         LMSG $JS.API.INFO $JS.ACK.a.b.1.1.1.1.1@$JS.API.STREAM.DELETE.S 0\r\n\r\n",
    );
    assert_eq!(hub.stored(), json!({"ok.s": 1}));
}

#[test]
fn the_server_publishes_to_no_forbidden_reply_subject_of_a_leaf_node() {
    let mut hub = Hub::start(r#"publish: ["ok.>", "$JS.API.STREAM.NAMES"]"#);
    let mut leaf = hub.leaf();
    let mut got = leaf.exchange(
        "LS+ inbox\r\nLMSG ok.s secret.ack 0\r\n\r\nLMSG ok.s inbox 0\r\n\r\n\
         LMSG $JS.API.STREAM.NAMES secret.names 0\r\n\r\n",
    );
    eventually("the ack has waited for its sync", || {
        got.extend(leaf.exchange(""));
        got.first().map(drop)
    });
    assert!(matches!(&got[..], [ack] if ack.starts_with("LMSG inbox")), "{got:?}");
    assert_eq!(hub.stored(), json!({"ok.s": 2}));
}

#[test]
fn a_denial_covers_what_a_leaf_node_reaches_through_mappings() {
    let mut hub = Hub::start(r#"publish: {deny: ["secret.>", "$JS.API.STREAM.DELETE.*"]}"#);
    hub.leaf().exchange(
        "LMSG ok.mapped 0\r\n\r\nLMSG $JS.hub.API.STREAM.DELETE.S inbox 0\r\n\r\nLMSG ok.s 0\r\n\r\n",
    );
    assert_eq!(hub.stored(), json!({"ok.s": 1}));
}

#[test]
fn no_mapping_makes_a_return_path_for_a_leaf_node() {
    let (leafs, gateways) = ([free_port(), free_port()], [free_port(), free_port()]);
    let servers = [0, 1].map(|at| {
        let (leafs, own, other) = (leafs[at], gateways[at], 1 - at);
        let remote = format!("{{name: G{other}, url: \"nats://127.0.0.1:{}\"}}", gateways[other]);
        let config = format!(
            r#"leafnodes {{ listen: 127.0.0.1:{leafs} }}
            gateway {{ name: G{at}, listen: 127.0.0.1:{own}, gateways: [{remote}] }}
            accounts {{ A {{
                users: [{{user: a, password: a}}, {{user: l, password: l, permissions: {{publish: {{deny: "secret.>"}}}}}}]
                mappings: {{"strip.>": ">"}}
            }}, SYS {{}} }}
            system_account: SYS"#
        );
        let mut server = Server::stopped(&format!("n{at}"), &config);
        server.run();
        server
    });
    let mut owner = servers[1].client("a");
    let (ready, all) = (owner.subscribe("ready"), owner.subscribe("*.x"));
    owner.flush();
    let mut leaf = Client::open(leafs[0]);
    leaf.send(format!("CONNECT {}\r\n", json!({"user": "l", "pass": "l", "name": "L"})));
    eventually("the gateway carries the leaf node's messages", || {
        leaf.send("LMSG ready 0\r\n\r\nLMSG ok.x 0\r\n\r\n");
        owner.drain(ready).pop().and(owner.drain(all).pop())
    });
    let cluster = &nats_server::model::short_hash("G1")[..6];
    leaf.send(format!("LMSG strip._GR_.{cluster}.server.secret.x 0\r\n\r\nLMSG last.x 0\r\n\r\n"));
    let mut subjects = std::iter::repeat_with(|| owner.next(all).subject);
    assert_eq!(subjects.find(|subject| subject != "ok.x").unwrap(), "last.x");
}

#[test]
fn no_mapping_sees_the_return_path_of_a_leaf_node() {
    let mut hub = Hub::start(r#"publish: {allow: "ok.>", deny: "secret.>"}"#);
    hub.leaf().exchange("LMSG _GR_.aaaaaaaaaaaaaaok.in 0\r\n\r\nLMSG ok.s 0\r\n\r\n");
    assert_eq!(hub.stored(), json!({"ok.s": 1}));
}

#[test]
fn a_trace_goes_to_no_denied_subject_through_a_mapping() {
    let mut hub = Hub::start(r#"publish: {deny: "secret.>"}"#);
    let mut client = hub.server.client("l");
    let traces = client.subscribe("ok.traces");
    for dest in ["ok.mapped", "ok.traces"] {
        client.publish("ok.x", "", &format!("NATS/1.0\r\nNats-Trace-Dest: {dest}\r\n\r\n"), "");
    }
    client.next(traces);
    assert_eq!(hub.stored(), Value::Null);
}

#[test]
fn an_allow_list_keeps_a_leaf_node_from_the_subjects_of_servers() {
    let mut hub = Hub::start(r#"publish: "ok.>", subscribe: "ok.>""#);
    let all = hub.owner.subscribe(">");
    hub.owner.flush();
    let mut leaf = hub.leaf();
    leaf.exchange(
        "LS+ $MQTT.>\r\nLMSG $MQTT.msgs.secret 0\r\n\r\nLMSG $MQTT.sess.x 0\r\n\r\n\
         LMSG $LDS.x 0\r\n\r\nLMSG $GR.x 0\r\n\r\nLMSG ok.x 0\r\n\r\n",
    );
    assert_eq!(hub.owner.next(all).subject, "ok.x");
    hub.owner.publish("$MQTT.msgs.secret", "", "", "");
    hub.owner.flush();
    assert_eq!(leaf.exchange(""), [""; 0]);
}

#[test]
fn a_leaf_node_cannot_pull_with_an_ack() {
    let mut hub = Hub::start(r#"publish: "ok.>""#);
    hub.owner.request("secret.x", "", "");
    let consumer = json!({"durable_name": "c", "ack_policy": "explicit"});
    hub.owner.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": consumer}));
    hub.leaf().exchange("LS+ ok.in\r\nLMSG $JS.ACK.S.c.1.9.9.1.0 ok.in 4\r\n+NXT\r\n");
    let info = hub.owner.api_ok("CONSUMER.INFO.S.c", &json!(null));
    assert_eq!(info["delivered"]["consumer_seq"], 0);
}

#[test]
fn a_leaf_node_does_not_overhear_the_responses_for_other_accounts() {
    let mut hub = Hub::start(r#"subscribe: "ok.>""#);
    let mut leaf = hub.leaf();
    leaf.exchange("LS+ _R_.>\r\n");
    let (asked, mut requester) = (hub.owner.subscribe("asked"), hub.server.client("x"));
    hub.owner.flush();
    requester.publish("asked", "answer", "", "");
    let request = hub.owner.next(asked);
    hub.owner.publish(&request.reply, "", "", "secret");
    hub.owner.flush();
    assert_eq!(leaf.exchange(""), [""; 0]);
}

#[test]
fn a_leaf_node_overhears_neither_acks_nor_responses_for_other_servers() {
    let mut hub = Hub::start(r#"subscribe: ["ok.>", "_R_.own.>"]"#);
    let mut leaf = hub.leaf();
    leaf.exchange("LS+ _R_.>\r\nLS+ $JS.ACK.>\r\n");
    for subject in ["_R_.other.token", "$JS.ACK.S.c.1.1.1.1.0", "_R_.own.token"] {
        hub.owner.publish(subject, "", "", "");
    }
    hub.owner.flush();
    assert_eq!(leaf.exchange(""), ["LMSG _R_.own.token 0"]);
}

#[test]
fn a_leaf_node_is_picked_for_no_queue_group_that_it_may_not_join() {
    let mut hub = Hub::start(r#"subscribe: ["ok.>", "ok.x mine"]"#);
    let mut leaf = hub.leaf();
    leaf.exchange("LS+ * workers 1\r\nLS+ ok.* workers 1\r\n");
    for subject in ["ok.x", "work"] {
        assert!(hub.owner.request(subject, "", "").headers.starts_with("NATS/1.0 503"));
    }
    assert_eq!(leaf.exchange(""), [""; 0]);
}

#[test]
fn a_leaf_node_that_calls_itself_a_hub_keeps_its_permissions() {
    let (leafs, gateway) = (free_port(), free_port());
    let server = Server::start(&format!(
        r#"leafnodes {{ listen: 127.0.0.1:{leafs} }}
        gateway {{ name: G, listen: 127.0.0.1:{gateway} }}
        accounts {{
            A {{ users: [{{user: a, password: a}}, {{user: l, password: l, permissions: {{publish: "ok.>"}}}}] }}
            SYS {{}}
        }}
        system_account: SYS"#
    ));
    let mut owner = server.client("a");
    let all = owner.subscribe("*.x");
    owner.flush();
    let mut leaf = Client::open(leafs);
    let connect = json!({"user": "l", "pass": "l", "name": "L", "is_hub": true});
    let cluster = &nats_server::model::short_hash("G")[..6];
    leaf.send(format!("CONNECT {connect}\r\n"));
    leaf.send(format!("LMSG _GR_.{cluster}.server.secret.x 0\r\n\r\nLMSG ok.x 0\r\n\r\n"));
    assert_eq!(owner.next(all).subject, "ok.x");
}

#[test]
fn a_leaf_node_cannot_speak_in_the_raft_groups_of_its_account() {
    let mut hub = Hub::start("");
    let all = hub.owner.subscribe(">");
    hub.owner.flush();
    hub.leaf().exchange("LMSG $NRG.AE.group 0\r\n\r\nLMSG ok.x 0\r\n\r\n");
    assert_eq!(hub.owner.next(all).subject, "ok.x");
}

#[test]
fn a_responder_earns_no_rights_by_asking_itself() {
    let mut hub = Hub::start(r#"publish: "ok.>", allow_responses: true"#);
    let mut client = hub.server.client("l");
    let asked = client.subscribe("ok.x");
    client.publish("ok.x", "secret.x", "", "");
    client.next(asked);
    client.publish("secret.x", "", "", "");
    client.flush();
    assert_eq!(hub.stored(), Value::Null);
}

#[test]
fn a_second_connect_carries_no_right_to_respond_into_the_global_account() {
    let server = Server::start(
        r#"responder: {publish: "ok", allow_responses: true}
        authorization { users: [{user: g, password: g, permissions: $responder}, {user: o, password: o}] }
        accounts { D { users: [{user: r, password: r, permissions: $responder}, {user: d, password: d}] } }"#,
    );
    let (mut owner, mut client) = (server.client("o"), server.client("r"));
    let (all, asked) = (owner.subscribe(">"), client.subscribe("q"));
    owner.flush();
    client.flush();
    let mut requester = server.client("d");
    requester.publish("q", "secret", "", "");
    client.next(asked);
    client.send("CONNECT {\"user\":\"g\",\"pass\":\"g\",\"verbose\":false}\r\n");
    client.send("PUB secret 0\r\n\r\nPUB ok 0\r\n\r\n");
    assert_eq!(owner.next(all).subject, "ok");
}

#[test]
fn denied_messages_cannot_flood_the_log() {
    let hub = Hub::start(r#"publish: "ok.>""#);
    for _ in 0..30 {
        let mut client = hub.server.client("l");
        client.send("PUB secret.x 0\r\n\r\n".repeat(1000));
        client.flush();
    }
    let mut client = hub.server.client("l");
    let log = nats_testkit::eventually("the log says that it lacks lines", || {
        client.publish("secret.x", "", "", "");
        Some(hub.server.log()).filter(|log| log.contains("cause too many log lines"))
    });
    assert!((10_000..20_000).contains(&log.matches("Publish Violation").count()));
}

#[test]
fn a_leaf_node_cannot_flood_the_log() {
    for line in ["-ERR remote leafnode has same cluster name\r\n", "LS+ a q\rq 1\r\n"] {
        let hub = Hub::start("");
        hub.leaf().exchange(&line.repeat(30_000));
        assert!(hub.server.log().lines().count() < 20_000, "{line}");
    }
}

#[test]
fn a_delivery_into_a_stream_keeps_its_subject_unless_that_is_one_of_the_stream() {
    let mut hub = Hub::start("");
    let transform = json!({"src": "t.>", "dest": ">"});
    let config = json!({"name": "T", "subjects": ["t.>"], "subject_transform": transform});
    hub.owner.api_ok("STREAM.CREATE.T", &config);
    for subject in ["t.orders.1", "t.secret.1"] {
        hub.owner.request(subject, "", "");
    }
    let request = json!({"stream_name": "T", "config": {"deliver_subject": "ok.s"}});
    hub.owner.api_ok("CONSUMER.CREATE.T.c", &request);
    let expected = json!({"orders.1": 1, "ok.s": 1});
    eventually("both are stored", || (hub.stored() == expected).then_some(()));
}

#[test]
fn a_leaf_node_may_deny_itself_a_subject_of_very_many_tokens() {
    let port = free_port();
    let server = Server::start(&format!("leafnodes {{ listen: 127.0.0.1:{port} }}"));
    let mut leaf = Leaf(BufReader::new(TcpStream::connect(("127.0.0.1", port)).unwrap()));
    let connect = json!({"name": "leaf", "deny_pub": ["a.".repeat(30_000) + "a"]});
    leaf.exchange(&format!("CONNECT {connect}\r\n"));
    assert_eq!(server.get("/leafz")["leafnodes"], 1);
}

#[test]
fn a_leaf_node_with_permissions_keeps_its_mqtt_state_on_the_hub() {
    let mut hub = Hub::start(r#"publish: {allow: ["ok.>", "$JS.hub.API.>"], deny: "secret.>"}"#);
    let seen = hub.owner.subscribe("$MQTT.>");
    hub.owner.flush();
    hub.leaf().exchange(
        "LMSG $MQTT.msgs.secret.x 0\r\n\r\nLMSG $MQTT.msgs.other 0\r\n\r\n\
         LMSG $JS.hub.API.INFO $MQTT.JSA.leaf.1 0\r\n\r\n",
    );
    assert_eq!(hub.owner.next(seen).subject, "$MQTT.msgs.other");
    assert_eq!(hub.owner.next(seen).subject, "$MQTT.JSA.leaf.1");
}

#[test]
fn a_return_path_diverts_no_message_to_a_leaf_node() {
    let mut hub = Hub::start(r#"publish: "service", subscribe: "mine""#);
    let mut responder = hub.server.client("a");
    let (requests, orders) = (responder.subscribe("service"), hub.owner.subscribe("orders"));
    responder.flush();
    hub.owner.flush();
    let mut leaf = hub.leaf();
    leaf.exchange("LS+ _GR_.>\r\nLMSG service _GR_.aaaaaa.bbbbbb.orders 0\r\n\r\n");
    responder.next(requests);
    responder.publish("orders", "", "", "");
    responder.flush();
    assert_eq!(hub.owner.drain(orders).len(), 1);
}

#[test]
fn a_leaf_node_with_an_invalid_denial_learns_no_subscriptions() {
    let mut hub = Hub::start(r#"publish: "ok.>", subscribe: "ok.>""#);
    hub.owner.subscribe("secret.subscription");
    hub.owner.flush();
    let mut socket = TcpStream::connect(("127.0.0.1", hub.leafs)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let connect = json!({"user": "l", "pass": "l", "name": "L", "deny_pub": ["a..b"]});
    write!(socket, "CONNECT {connect}\r\n").unwrap();
    assert!(!BufReader::new(socket).lines().map_while(Result::ok).any(|it| it.contains("secret")));
}

#[test]
fn a_leaf_node_gets_the_copies_of_the_topics_that_it_may_read() {
    for permissions in [
        r#"publish: {deny: ">"}, subscribe: {allow: "ok.>"}"#,
        r#"publish: {deny: "$JS.>"}, subscribe: {deny: ["secret.>", "$JS.>"]}"#,
    ] {
        let mut hub = Hub::start(permissions);
        let mut leaf = hub.leaf();
        leaf.exchange("LS+ >\r\n");
        for subject in
            ["$MQTT.msgs.secret.x", "$MQTT.rmsgs.secret.x", "$MQTT.sub.x", "$MQTT.msgs.ok.x"]
        {
            hub.owner.publish(subject, "", "", "");
        }
        hub.owner.flush();
        assert_eq!(leaf.exchange(""), ["LMSG $MQTT.msgs.ok.x 0"], "{permissions}");
    }
}

#[test]
fn neither_a_trace_nor_a_leaf_node_writes_the_copy_of_a_denied_topic() {
    let mut hub = Hub::start(r#"publish: {deny: "secret.>"}"#);
    let seen = hub.owner.subscribe("*.*.secret.x");
    hub.owner.flush();
    hub.leaf().exchange("LMSG $sparkplug.certificates.secret.x 0\r\n\r\n");
    let mut client = hub.server.client("l");
    for dest in ["$MQTT.rmsgs.secret.x", "ok.trace.secret.x"] {
        client.publish("ok.x", "", &format!("NATS/1.0\r\nNats-Trace-Dest: {dest}\r\n\r\n"), "");
    }
    assert_eq!(hub.owner.next(seen).subject, "ok.trace.secret.x");
}

#[test]
fn an_answer_is_no_request_behind_a_leaf_connection() {
    let mut hub = Hub::start("");
    let mut leaf = hub.leaf();
    leaf.exchange("LS+ $JS.edge.API.>\r\n");
    // The acks come in order.
    for reply in ["$JS.edge.API.STREAM.DELETE.A", "$JS.edge.API.$KV.bucket.key"] {
        hub.owner.publish("ok.s", reply, "", "");
    }
    let first = eventually("an ack arrives", || leaf.exchange("").into_iter().next());
    assert!(first.starts_with("LMSG $JS.edge.API.$KV.bucket.key "), "{first}");
    hub.owner.publish("$JS.edge.API.INFO", "", "", "");
    hub.owner.flush();
    assert_eq!(leaf.exchange(""), ["LMSG $JS.edge.API.INFO 0"]);
}

#[test]
fn a_leaf_node_that_answers_the_api_may_keep_the_hubs_sessions() {
    let mut hub = Hub::start(r#"publish: ["ok.>", "$MQTT.>"], subscribe: {deny: "secret.>"}"#);
    let mut leaf = hub.leaf();
    leaf.exchange("LS+ $MQTT.>\r\n");
    hub.owner.publish("$MQTT.sess.edge.x", "", "", "");
    hub.owner.flush();
    assert_eq!(leaf.exchange(""), ["LMSG $MQTT.sess.edge.x 0"]);
}

#[test]
fn a_responder_reaches_no_denied_subject_by_asking_itself() {
    let mut hub = Hub::start(r#"publish: {allow: "ok.>", deny: closed}, allow_responses: true"#);
    let closed = hub.owner.subscribe("closed");
    hub.owner.flush();
    let mut client = hub.server.client("l");
    let asked = client.subscribe("ok.x");
    client.publish("ok.x", "closed", "", "");
    client.next(asked);
    client.publish("closed", "", "", "");
    client.flush();
    assert!(hub.owner.drain(closed).is_empty());
}

#[test]
fn a_leaf_node_has_nothing_delivered_to_a_denied_subject() {
    let mut hub = Hub::start("publish: {deny: closed}");
    let mut leaf = hub.leaf();
    for name in ["closed", "open"] {
        let config = json!({"durable_name": name, "deliver_subject": name});
        let body = json!({"stream_name": "S", "config": config}).to_string();
        let to = format!("$JS.hub.API.CONSUMER.CREATE.S.{name}");
        leaf.exchange(&format!("LMSG {to} _INBOX.x {}\r\n{body}\r\n", body.len()));
    }
    // Requests about one stream keep their order.
    hub.owner.api_ok("STREAM.PURGE.S", &Value::Null);
    assert_eq!(hub.owner.api_ok("CONSUMER.NAMES.S", &json!({}))["consumers"], json!(["open"]));
}
