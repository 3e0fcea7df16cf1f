//! Where grants may stand, how they go together with other permissions, and how they change.

use super::*;
use nats_server::auth::nkey::Kind;
use nats_testkit::issuer::Provider;
use nats_testkit::jwt::Key;
use nats_testkit::{free_port, server_binary};
use std::process::Command;

/// Whether the program succeeds, and all that it prints.
fn run(args: &[&str]) -> (bool, String) {
    let output =
        Command::new("timeout").arg("30").arg(server_binary()).args(args).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn check(config: &str) -> (bool, String) {
    let server = Server::stopped("n1", config);
    run(&["-t", "-c", server.path("server.conf").to_str().unwrap()])
}

#[test]
fn a_denial_wins_and_an_ordinary_permission_holds_as_before() {
    let denied = "$CAN.manage.S $CAN.kv-write.B !$JS.API.STREAM.DELETE.* !$KV.B.secret";
    let (server, _) = start(&[("d", denied), ("o", "$CAN.read.S.s.a.> $JS.API.STREAM.MSG.GET.S")]);
    let mut client = server.client("d");
    assert_refused(&mut client, "STREAM.DELETE.S", &Value::Null, "denied publishing");
    assert_refused_with(&mut client, "$KV.B.secret", "", "x", "denied publishing");
    assert_refused(&mut client, "STREAM.PURGE.KV_B", &json!({"filter": "$KV.B.>"}), "denied");
    let got = server.client("o").api_ok("STREAM.MSG.GET.S", &json!({"seq": 2}));
    assert_eq!(got["message"]["subject"], "s.secret");
}

#[test]
fn a_bad_grant_fails_the_check() {
    for (entry, why) in [
        ("$CAN.reed.S", "is unknown"),
        ("$CAN.>", "is unknown"),
        ("$CAN.read", "does not have the form $CAN.read.STREAM[.filter]"),
        ("$CAN.consume.S", "does not have the form"),
        ("$CAN.consume.S.>", "does not have the form"),
        ("$CAN.own.S.a.b", "does not have the form"),
        ("$CAN.manage.>", "does not have the form"),
        ("$CAN.object-read.B.name", "does not have the form"),
        ("$CAN.info.ORD*", "whole name"),
        ("$CAN.inbox", "belongs under subscribe"),
        ("+$CAN.read.S", "belong under publish"),
        ("!$CAN.read.S", "cannot be denied"),
        ("?$CAN.inbox", "cannot be denied"),
    ] {
        let (is_valid, said) = check(&config(&[("u", &format!("x {entry}"))]));
        let grant = entry.trim_start_matches(['+', '!', '?']);
        assert!(!is_valid && said.contains(why) && said.contains(grant), "{entry}: {said}");
    }
    let leaf = "user: l, password: l, permissions: {publish: '$CAN.read.S'}";
    for config in [
        format!("authorization {{ users: [{{{leaf}, allowed_connection_types: [LEAFNODE]}}] }}"),
        "cluster { name: C, port: -1, permissions { import: '$CAN.x', export: a } }".to_owned(),
    ] {
        let (is_valid, said) = check(&config);
        assert!(!is_valid && said.contains("is for clients"), "{config}: {said}");
    }
}

#[test]
fn the_check_warns_of_permissions_that_undo_grants() {
    for (entries, warning) in [
        ("$CAN.read.S $JS.API.>", "its grants hide no message"),
        ("$CAN.read.S $JS.API.CONSUMER.>", "its grants hide no message"),
        ("$CAN.read.S +_INBOX.>", "read the answers to others"),
    ] {
        let (is_valid, said) = check(&config(&[("u", entries)]));
        assert!(is_valid && said.contains(warning), "{said}");
    }
    let (is_valid, said) = check(&config(&[("u", "$CAN.read.S orders.>")]));
    assert!(is_valid && !said.contains("but"), "{said}");
    let (is_valid, said) = check(&config(&[("u", "$CAN.read.S")]).replace("$CAN.inbox", "news"));
    assert!(is_valid && said.contains("no inbox"), "{said}");
}

#[test]
fn a_leaf_node_with_grants_cannot_log_in() {
    let port = free_port();
    let leafs = format!("leafnodes {{ listen: 127.0.0.1:{port} }}");
    let server = Server::start(&(config(&[("u", "$CAN.read.S")]) + &leafs));
    let mut leaf = Client::open(port);
    leaf.send("CONNECT {\"name\":\"L\",\"user\":\"u\",\"pass\":\"u\"}\r\n");
    leaf.expect_closed();
    assert_eq!(leaf.errors, ["'Authorization Violation'"]);
    eventually("the log says why", || server.log().contains("only for clients").then_some(()));
}

#[test]
fn the_inbox_grant_ends_listening_by_wildcard() {
    let server = Server::start(&config(&[("u", "x")]));
    let mut client = server.client("u");
    for (subject, is_allowed) in [
        ("_INBOX.a", true),
        ("_INBOX.a.*", true),
        ("_INBOX.a.>", true),
        ("_INBOX.>", false),
        ("_INBOX.*", false),
        ("_INBOX.*.a", false),
        ("_INBOX", false),
        ("*.a", false),
        ("$CAN.inbox", false),
    ] {
        client.subscribe(subject);
        client.flush();
        assert_eq!(std::mem::take(&mut client.errors).is_empty(), is_allowed, "{subject}");
    }
}

#[test]
fn grants_without_a_list_for_subscribing_allow_only_inboxes() {
    let user = |name: &str, more: &str| {
        format!(
            "{{user: {name}, password: {name}, permissions {{ publish: '$CAN.kv-read.B.app.>'{more} }} }}"
        )
    };
    let users = [
        user("bare", ""),
        user("denied", ", subscribe { deny: x }"),
        user("wide", ", subscribe: '>'"),
    ];
    let users = format!("{{user: admin, password: admin}}, {}", users.join(", "));
    let (server, _) = start_with(&format!("{JETSTREAM}authorization {{ users: [{users}] }}"));
    for (name, violations) in [("bare", 2), ("denied", 2), ("wide", 0)] {
        let mut client = server.client(name);
        let own = client.request("$JS.API.DIRECT.GET.KV_B.$KV.B.app.x", "", "");
        assert_eq!(text(&own), "$KV.B.app.x");
        client.subscribe("$KV.>");
        client.subscribe("_INBOX.>");
        client.flush();
        assert_eq!(client.errors.len(), violations, "{name}: {:?}", client.errors);
    }
}

/// Creates a push consumer of S that outlasts the test, and waits for its first message.
fn watch(client: &mut Client, name: &str) {
    let (inbox, sid) = client.inbox();
    let config = json!({"deliver_subject": inbox, "inactive_threshold": 3_600_000_000_000_u64});
    let path = format!("CONSUMER.CREATE.S.{name}");
    client.api_ok(path.trim_end_matches('.'), &creation("S", config));
    client.next(sid);
}

#[test]
fn a_reload_holds_at_once() {
    let (server, _) = start(&[("more", "$CAN.read.S.s.a.>"), ("i", "$CAN.info.S")]);
    let [mut more, mut info] = ["more", "i"].map(|user| server.client(user));
    reload(&server, &config(&[("more", "$CAN.read.S"), ("i", "$CAN.info.KV_B")]));
    assert_refused(&mut info, "STREAM.INFO.S", &Value::Null, "$CAN.info.S");
    info.api_ok("STREAM.INFO.KV_B", &Value::Null);
    more.api_ok("STREAM.MSG.GET.S", &json!({"seq": 2}));
}

#[test]
fn jwts_and_templates_carry_grants() {
    let [operator, account, system, scoped] =
        [Kind::Operator, Kind::Account, Kind::Account, Kind::Account].map(Key::new);
    let own = operator.issue("operator", &operator.public, "");
    let of_system = operator.issue("account", &system.public, "");
    let config = |filter: &str| {
        let template = json!({"bearer_token": true, "subs": -1, "payload": -1,
            "pub": {"allow": [format!("$CAN.read.S.s.{{{{name()}}}}.{filter}")]},
            "sub": {"allow": ["$CAN.inbox"]}});
        let nats = json!({"type": "account", "version": 2,
            "signing_keys": [{"kind": "user_scope", "key": scoped.public, "template": template}],
            "limits": {"subs": -1, "payload": -1, "conn": -1, "disk_storage": -1, "streams": -1,
                "consumer": -1}});
        let jwt = operator.sign(json!({"sub": account.public, "nats": nats}));
        let (account, system) = (&account.public, &system.public);
        format!(
            "{JETSTREAM}operator: {own}\nresolver: MEMORY\nsystem_account: {system}
            resolver_preload {{ {account}: {jwt}\n{system}: {of_system} }}"
        )
    };
    let server = Server::start(&config(">"));
    let login = |allow: &str| {
        let fields = format!(r#""bearer_token":true,"subs":-1,"payload":-1,"pub":{{{allow}}}"#);
        let jwt = account.issue("user", &Key::new(Kind::User).public, &fields);
        Client::try_connect(server.port, &json!({"jwt": jwt}))
    };
    let mut admin = login("").unwrap();
    fill(&mut admin, 1);
    assert!(login(r#""allow":["$CAN.reed.S"]"#).is_err());
    assert!(login(r#""deny":["$CAN.read.S"]"#).is_err());
    let mut writer = login(r#""allow":["$CAN.kv-write.B.app.>"]"#).unwrap();
    assert_eq!(writer.request("$KV.B.app.y", "", "1").json()["stream"], "KV_B");
    assert_refused_with(&mut writer, "$KV.B.secret", "", "1", "$CAN.kv-write.B.secret");

    let nats = json!({"type": "user", "version": 2, "issuer_account": account.public});
    let jwt = scoped.sign(json!({"sub": Key::new(Kind::User).public, "name": "a", "nats": nats}));
    let mut reader = Client::connect(server.port, &json!({"jwt": jwt}));
    watch(&mut reader, "w");
    assert_refused(&mut reader, "DIRECT.GET.S.s.b.1", &Value::Null, "$CAN.read.S.s.b.1");
    reload(&server, &config("2"));
    drop(reader);
    let mut back = Client::connect(server.port, &json!({"jwt": jwt}));
    let info = admin.api_ok("CONSUMER.INFO.S.w", &Value::Null);
    let sid = back.subscribe(info["config"]["deliver_subject"].as_str().unwrap());
    back.flush();
    admin.request("s.a.3", "", "later");
    assert_delivery_refused(&mut back, sid);
}

#[test]
fn the_command_prints_subjects_that_stand_in_for_grants() {
    let (is_done, said) =
        run(&["grants", "$CAN.consume.S.c", "$CAN.kv-write.B.app.>", "$CAN.inbox"]);
    assert!(is_done && said.contains("# These also allow emptying the whole bucket."), "{said}");
    let users = format!("{{user: admin, password: admin}}, {{user: u, password: u, {said}}}");
    let (server, mut admin) =
        start_with(&format!("{JETSTREAM}authorization {{ users: [{users}] }}"));
    durable(&mut admin, "c");
    let mut client = server.client("u");
    let delivery = client.request("$JS.API.CONSUMER.MSG.NEXT.S.c", "", "");
    client.request(&delivery.reply, "", "+ACK");
    client.request("$KV.B.app.y", "", "1");
    assert_eq!(text(&client.request("$JS.API.DIRECT.GET.KV_B.$KV.B.app.y", "", "")), "1");
    let (is_done, said) = run(&["grants", "$CAN.consume.S"]);
    assert!(!is_done && said.contains("$CAN.consume.STREAM.CONSUMER"), "{said}");
}

#[test]
fn the_rule_of_a_token_carries_grants_and_its_consumers_outlast_its_expiry() {
    let provider = Provider::start();
    let issuer = format!(
        "token_issuers: [{{ name: i, issuer: '{}', audience: nats, rules: [{{
            claims {{ sub: '*' }}, account: A
            permissions {{ publish: '$CAN.read.S.s.{{{{claim(sub)}}}}.>', subscribe: '$CAN.inbox' }} }}] }}]",
        provider.url
    );
    let (server, mut admin) = start_with(&(config(&[]) + &issuer));
    let log_in = |claims: Value| {
        let fields = json!({"auth_token": provider.token(&claims)});
        nats_testkit::eventually("a login", || Client::try_connect(server.port, &fields).ok())
    };
    let mut lasting = log_in(json!({"sub": "b"}));
    watch(&mut lasting, "kept");
    assert_refused(
        &mut lasting,
        "STREAM.MSG.GET.S",
        &json!({"last_by_subj": "s.a.1"}),
        "$CAN.read.S",
    );
    let mut expiring = log_in(json!({"sub": "a", "exp": jiff::Timestamp::now().as_second() + 5}));
    watch(&mut expiring, "own");
    expiring.expect_closed();
    let mut back = log_in(json!({"sub": "a"}));
    let requests = |admin: &mut Client| admin.api_ok("INFO", &Value::Null)["api"]["total"].as_u64();
    let before = requests(&mut admin).unwrap();
    let info = back.api_ok("CONSUMER.INFO.S.own", &Value::Null);
    // One is the administrator's own.
    assert_eq!(requests(&mut admin), Some(before + 2), "the information took a second request");
    let sid = back.subscribe(info["config"]["deliver_subject"].as_str().unwrap());
    back.flush();
    admin.request("s.a.3", "", "later");
    while back.next(sid).body != b"later" {}
}
