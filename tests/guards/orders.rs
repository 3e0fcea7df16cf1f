//! An order in a header reaches only the subjects that its author may, wherever it arrives.

use nats_testkit::{Client, JETSTREAM, Server, cluster_of, eventually, free_port};
use serde_json::{Value, json};

const USERS: &str = r#"authorization { users: [{user: a, password: a}
    {user: corner, password: corner, permissions {
        publish: ["ord.app.>", "own.>", "$CAN.manage.OWN", "$CAN.read.ORD.ord.app.>", "$CAN.read.FEED"]
        subscribe: ["$CAN.inbox", "ord.app.>", "own.>"] }}
    {user: blind, password: blind, permissions {
        publish: ["ord.>", "$CAN.read.ORD.ord.app.>"], subscribe: "$CAN.inbox" }}
    {user: denied, password: denied, permissions { publish { deny: ord.pay } }}
    {user: whole, password: whole, permissions { publish: ["ord.>", "own.>"], subscribe: "_INBOX.>" }}] }
"#;

fn block(lines: &str) -> String {
    format!("NATS/1.0\r\n{lines}\r\n\r\n")
}

/// Creates the stream ORD with a message on `ord.pay`.
fn fill(admin: &mut Client) {
    let config = json!({"name": "ORD", "subjects": ["ord.>"], "allow_rollup_hdrs": true, "allow_msg_schedules": true});
    eventually("it is created", || {
        admin.api("STREAM.CREATE.ORD", &config)["error"].is_null().then_some(())
    });
    assert!(stores(admin, "ord.pay", "A: b"));
}

fn start() -> (Server, Client) {
    let server = Server::start(&format!("{JETSTREAM}{USERS}"));
    let mut admin = server.client("a");
    fill(&mut admin);
    (server, admin)
}

/// Whether a stream stores the message; otherwise a guard has refused it.
#[track_caller]
fn stores(client: &mut Client, to: &str, lines: &str) -> bool {
    let ack = eventually("the stream answers", || {
        Some(client.request(to, &block(lines), "")).filter(|it| it.headers.is_empty())
    });
    let error = &ack.json()["error"];
    assert!(error.is_null() || error["code"] == 403, "{error}");
    error.is_null()
}

fn has(admin: &mut Client, subject: &str) -> bool {
    admin.api("STREAM.MSG.GET.ORD", &json!({"last_by_subj": subject}))["error"].is_null()
}

#[test]
fn a_schedule_writes_reads_and_ends_only_what_its_user_may() {
    let (server, mut admin) = start();
    let schedule = |target: &str, source: &str| {
        format!(
            "Nats-Schedule: @every 1h\r\nNats-Schedule-Target: ord.{target}\r\nNats-Schedule-Source: ord.{source}"
        )
    };
    assert!(stores(&mut admin, "ord.plan", &schedule("x", "y")));
    let end = |subject: &str| format!("Nats-Scheduler: ord.{subject}\r\nNats-Schedule-Next: purge");
    for (user, lines, is_allowed) in [
        ("corner", schedule("pay", "app.y"), false),
        ("corner", schedule("app.x", "pay"), false),
        ("blind", schedule("app.x", "pay"), false),
        ("corner", end("plan"), false),
        ("corner", schedule("app.x", "app.y"), true),
        ("whole", schedule("app.x", "pay"), true),
        ("whole", end("plan"), true),
    ] {
        assert_eq!(
            stores(&mut server.client(user), "ord.app.plan", &lines),
            is_allowed,
            "{user}: {lines}"
        );
    }
}

#[test]
fn a_rollup_with_a_wildcard_spares_denied_subjects() {
    let (server, mut admin) = start();
    assert!(!stores(&mut server.client("denied"), "ord.*", "Nats-Rollup: sub"));
    assert!(has(&mut admin, "ord.pay"));
    assert!(stores(&mut server.client("denied"), "ord.app.*", "Nats-Rollup: sub"));
}

#[test]
fn a_republished_rollup_needs_the_permissions_of_its_author() {
    let (server, mut admin) = start();
    let mut corner = server.client("corner");
    let config = json!({"name": "OWN", "subjects": ["own.>"], "allow_rollup_hdrs": true,
        "republish": {"src": "own.>", "dest": "ord.app.>"}});
    corner.api_ok("STREAM.CREATE.OWN", &config);
    for lines in [
        "Nats-Rollup: all",
        "Nats-Author-May: ? +>\r\nNats-Rollup: all",
        // The copy loses the first half of this line.
        "Nats-Stream: x\nNats-Rollup: all",
    ] {
        assert!(stores(&mut corner, "own.x", lines));
    }
    // The copy loses the end of this first line.
    corner.request("own.x", "NATS/1.0\r \nNats-Stream: x\r\nNats-Rollup: all\r\n\r\n", "");
    assert!(stores(&mut corner, "own.plain", "A: b"));
    eventually("the plain message is copied", || has(&mut admin, "ord.app.plain").then_some(()));
    assert!(has(&mut admin, "ord.pay"));
    assert!(stores(&mut server.client("whole"), "own.x", "Nats-Rollup: all"));
    eventually("the stream is rolled up", || (!has(&mut admin, "ord.pay")).then_some(()));
}

#[test]
fn a_reader_cannot_send_the_rollup_of_another_user_to_a_stream() {
    let (server, mut admin) = start();
    let config = json!({"name": "FEED", "subjects": ["feed"], "allow_rollup_hdrs": true, "allow_direct": true});
    admin.api_ok("STREAM.CREATE.FEED", &config);
    assert!(stores(&mut admin, "feed", "Nats-Rollup: all") && stores(&mut admin, "feed", "A: b"));
    let mut corner = server.client("corner");
    let sid = corner.subscribe("ord.app.copy");
    corner.publish("$JS.API.DIRECT.GET.FEED", "ord.app.copy", "", r#"{"seq":1}"#);
    let config = json!({"deliver_subject": "ord.app.copy"});
    corner.api_ok("CONSUMER.CREATE.FEED", &json!({"stream_name": "FEED", "config": config}));
    (0..3).for_each(|_| drop(corner.next(sid)));
    eventually("the plain message is copied", || {
        (admin.api_ok("STREAM.INFO.ORD", &Value::Null)["state"]["last_seq"] != 1).then_some(())
    });
    assert!(has(&mut admin, "ord.pay"));
}

#[test]
fn a_server_without_jetstream_passes_no_rollup_of_other_subjects() {
    let servers = cluster_of(3, USERS, |server, at, config| {
        if at < 2 {
            server.configure(&format!("{JETSTREAM}{config}"));
        }
    });
    let mut admin = servers[0].client("a");
    fill(&mut admin);
    for user in ["corner", "denied"] {
        assert!(!stores(&mut servers[2].client(user), "ord.app.x", "Nats-Rollup: all"), "{user}");
    }
    assert!(has(&mut admin, "ord.pay"));
    assert!(stores(&mut servers[2].client("whole"), "ord.app.x", "Nats-Rollup: all"));
    assert!(!has(&mut admin, "ord.pay"));
}

fn subjects(admin: &mut Client, stream: &str) -> Vec<String> {
    let info = admin.api_ok(&format!("STREAM.INFO.{stream}"), &json!({"subjects_filter": ">"}));
    info["state"]["subjects"].as_object().into_iter().flat_map(|all| all.keys().cloned()).collect()
}

fn schedule(when: &str, target: &str) -> String {
    format!("Nats-Schedule: {when}\r\nNats-Schedule-Target: {target}")
}

#[test]
fn a_reader_cannot_pass_a_stored_copy_off_as_a_republished_one() {
    let (server, mut admin) = start();
    let feed = json!({"name": "FEED", "subjects": ["feed"], "allow_rollup_hdrs": true, "allow_direct": true});
    let first = json!({"name": "FIRST", "subjects": ["first"], "allow_rollup_hdrs": true,
        "republish": {"src": "first", "dest": "feed"}});
    admin.api_ok("STREAM.CREATE.FEED", &feed);
    admin.api_ok("STREAM.CREATE.FIRST", &first);
    assert!(stores(&mut admin, "first", "Nats-Rollup: all"));
    eventually("it is republished", || (subjects(&mut admin, "FEED") == ["feed"]).then_some(()));
    let mut corner = server.client("corner");
    let sid = corner.subscribe("ord.app.copy");
    corner.publish("$JS.API.DIRECT.GET.FEED", "ord.app.copy", "", r#"{"seq":1}"#);
    corner.next(sid);
    assert!(stores(&mut corner, "ord.app.later", "A: b"));
    assert!(has(&mut admin, "ord.pay"));
}

#[test]
fn what_a_schedule_sends_ends_no_schedule_of_another_stream() {
    let (server, mut admin) = start();
    assert!(stores(&mut admin, "ord.plan", &schedule("@every 1h", "ord.x")));
    assert!(stores(&mut admin, "ord.app.plan", "A: b"));
    let config = json!({"name": "OWN", "subjects": ["own.>"], "allow_msg_schedules": true,
        "subject_transform": {"src": "own.plan.>", "dest": "ord.>"},
        "republish": {"src": "own.out", "dest": "ord.app.out"}});
    admin.api_ok("STREAM.CREATE.OWN", &config);
    assert!(stores(&mut admin, "own.source", "A: b"));
    let mut corner = server.client("corner");
    let sid = corner.subscribe("ord.app.out");
    for source in ["", "\r\nNats-Schedule-Source: own.source"] {
        let lines = schedule("@at 2020-01-01T00:00:00Z", "own.out") + source;
        assert!(stores(&mut corner, "own.plan.plan", &lines));
        assert!(corner.next(sid).headers.contains("Nats-Scheduler: ord.plan"));
        assert!(stores(&mut corner, "ord.app.later", "A: b"));
        assert!(has(&mut admin, "ord.plan"), "{source}");
    }
}

#[test]
fn a_sourced_rollup_spares_the_messages_of_other_sources() {
    let (server, mut admin) = start();
    admin.api_ok(
        "STREAM.CREATE.OWN",
        &json!({"name": "OWN", "subjects": ["own.>"], "allow_rollup_hdrs": true}),
    );
    let own = json!({"name": "OWN", "filter_subject": "own.>"});
    let both = json!([own, {"name": "ORD", "filter_subject": "ord.>"}]);
    for (name, sources) in [("BOTH", both), ("ONE", json!([own]))] {
        let config = json!({"name": name, "sources": sources, "allow_rollup_hdrs": true});
        admin.api_ok(&format!("STREAM.CREATE.{name}"), &config);
    }
    let mut holds = |stream: &str, all: &[&str]| {
        eventually(&format!("{stream} has {all:?}"), || {
            (subjects(&mut admin, stream) == all).then_some(())
        });
    };
    assert!(stores(&mut server.client("corner"), "own.a", "A: b"));
    holds("BOTH", &["ord.pay", "own.a"]);
    holds("ONE", &["own.a"]);
    assert!(stores(&mut server.client("corner"), "own.b", "Nats-Rollup: all"));
    holds("BOTH", &["ord.pay", "own.a", "own.b"]);
    holds("ONE", &["own.b"]);
    assert!(stores(&mut server.client("whole"), "own.c", "Nats-Rollup: all"));
    holds("BOTH", &["own.c"]);
}

#[test]
fn readers_learn_only_what_an_order_needs() {
    let (server, mut admin) = start();
    let sid = admin.subscribe("ord.app.x");
    admin.flush();
    let mut seen = |user: &str, lines: &str| {
        server.client(user).request("ord.app.x", &block(lines), "");
        admin.next(sid).headers
    };
    assert_eq!(seen("corner", "Nats-Rollup: sub"), block("Nats-Rollup: sub"));
    let lines = schedule("@every 1h", "ord.app.y");
    let named = format!("Nats-Author-May: +ord.app.x +ord.app.y\r\n{lines}");
    assert_eq!(seen("corner", &lines), block(&named));
    // Whoever passes a message on becomes its author.
    assert_eq!(seen("corner", &named), block(&named));
    assert_eq!(seen("a", &named), block(&lines));
}

#[test]
fn a_leaf_connection_binds_orders_as_its_users_do() {
    let port = free_port();
    let hub = Server::start(&format!(
        "{} leafnodes {{ listen: 127.0.0.1:{port} }}
        authorization {{ users: [{{user: a, password: a}}, {{user: l, password: l, permissions {{
            publish: ['own.>', 'ord.app.>', '$JS.hub.API.$KV.B.>', '$JS.hub.API.$KV.C.app.>']
            subscribe {{ deny: ord.pay }} }} }}] }}",
        JETSTREAM.replace("jetstream {", "jetstream { domain: hub,")
    ));
    let leaf = Server::start(&format!(
        "leafnodes {{ remotes: [{{url: 'nats://l:l@127.0.0.1:{port}'}}] }}
        authorization {{ users: [{{user: a, password: a}},
            {{user: key, password: key, permissions {{ publish: '$JS.hub.API.$KV.B.key' }} }}] }}"
    ));
    let (mut admin, mut far) = (hub.client("a"), leaf.client("a"));
    fill(&mut admin);
    let config = json!({"name": "OWN", "subjects": ["own.>"], "allow_rollup_hdrs": true,
        "republish": {"src": "own.>", "dest": "ord.app.>"}});
    admin.api_ok("STREAM.CREATE.OWN", &config);
    assert!(stores(&mut far, "own.x", "Nats-Author-May: +>\r\nNats-Rollup: all"));
    let copy = schedule("@every 1h", "ord.app.y") + "\r\nNats-Schedule-Source: ord.pay";
    assert!(!stores(&mut far, "ord.app.x", &copy));
    assert!(!stores(&mut far, "ord.app.x", &schedule("@every 1h", "ord.pay")));
    assert!(stores(&mut far, "ord.app.x", &schedule("@every 1h", "ord.app.y")));
    assert!(has(&mut admin, "ord.pay"));

    for bucket in ["B", "C"] {
        let config = json!({"name": format!("KV_{bucket}"), "subjects": [format!("$KV.{bucket}.>")], "allow_rollup_hdrs": true});
        admin.api_ok(&format!("STREAM.CREATE.KV_{bucket}"), &config);
    }
    assert!(stores(&mut far, "$JS.hub.API.$KV.B.key", "Nats-Rollup: all"));
    assert!(!stores(&mut far, "$JS.hub.API.$KV.C.app.key", "Nats-Rollup: all"));
    assert!(!stores(&mut leaf.client("key"), "$JS.hub.API.$KV.B.key", "Nats-Rollup: all"));
}

#[test]
fn an_import_keeps_the_permissions_unless_it_renames_subjects() {
    let server = Server::start(&format!(
        "{JETSTREAM} accounts {{
            A {{ jetstream: on, users: [{{user: a, password: a}}], exports: [{{service: 'ord.>'}}] }}
            B {{ users: [{{user: b, password: b, permissions {{ publish: ['ord.app.>', 'far.>'] }} }}]
                imports: [{{service: {{account: A, subject: 'ord.>'}}}}
                    {{service: {{account: A, subject: 'ord.far.>'}}, to: 'far.>'}}] }} }}"
    ));
    let (mut admin, mut user) = (server.client("a"), server.client("b"));
    fill(&mut admin);
    assert!(!stores(&mut user, "ord.app.x", "Nats-Rollup: all"));
    assert!(!stores(&mut user, "ord.app.x", &schedule("@every 1h", "ord.pay")));
    assert!(stores(&mut user, "ord.app.x", &schedule("@every 1h", "ord.app.y")));
    assert!(stores(&mut user, "far.x", &schedule("@every 1h", "ord.far.y")));
}

#[test]
fn a_writer_cannot_break_a_counter_at_which_a_source_would_stop() {
    let (_server, mut admin) = start();
    admin.api_ok(
        "STREAM.CREATE.N",
        &json!({"name": "N", "subjects": ["n.*"], "allow_msg_counter": true}),
    );
    for sources in ["x", "{\r}"] {
        let lines = format!("Nats-Incr: 1\r\nNats-Counter-Sources: {sources}");
        assert!(admin.request("n.a", &block(&lines), "").json()["error"].is_object(), "{sources}");
    }
    assert_eq!(admin.request("n.a", &block("Nats-Incr: 1"), "").json()["val"], "1");
}
