//! Every restriction in a JWT or an auth callout's response holds.

use nats_server::auth::nkey::{CurveKeyPair, Kind, PublicKey};
use nats_server::base::Env;
use nats_server::wire::s2;
use nats_testkit::jwt::{Key, claims_of, operator_of};
use nats_testkit::{Client, Server, eventually, free_port};
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpStream;
use std::time::SystemTime;

/// The fields of a user that needs no signature and has no limits.
const FREE: &str = r#""bearer_token":true,"subs":-1,"payload":-1"#;

fn log_in(server: &Server, jwt: &str) -> Option<Client> {
    Client::try_connect(server.port, &json!({"jwt": jwt})).ok()
}

/// `signing_keys` with one scoped key, whose template has these fields.
fn scope(key: &Key, template: &str) -> String {
    let key = &key.public;
    format!(r#""signing_keys":[{{"kind":"user_scope","key":"{key}","template":{{{template}}}}}]"#)
}

/// Logs in a user with these `fields`, signed by a scoped key whose template has that `more`.
fn scoped_user(more: &str, fields: &str) -> (Server, Option<Client>) {
    let (account, key) = (Key::new(Kind::Account), Key::new(Kind::Account));
    let config = operator_of(&account, &scope(&key, &format!("{FREE},{more}")));
    let server = Server::start(&format!("{config}max_control_line: 64KB"));
    let fields = format!(r#""issuer_account":"{}"{fields}"#, account.public);
    let client = log_in(&server, &key.issue("user", &Key::new(Kind::User).public, &fields));
    (server, client)
}

fn may_publish(client: &mut Client, subject: &str) -> bool {
    client.publish(subject, "", "", "");
    client.flush();
    client.errors.drain(..).count() == 0
}

#[test]
fn a_template_is_read_like_other_claims() {
    let (_server, client) = scoped_user(r#""times":null,"src":null,"pub":{"deny":null}"#, "");
    assert!(may_publish(&mut client.unwrap(), "x"));
    let (_server, client) = scoped_user(r#""PUB":{"Deny":["x"]}"#, "");
    assert!(!may_publish(&mut client.unwrap(), "x"));
}

#[test]
fn null_is_no_signing_key_and_no_weight() {
    let account = Key::new(Kind::Account);
    let fields = r#""signing_keys":[null],"mappings":{"a":[{"subject":"b","weight":null}]}"#;
    let server = Server::start(&operator_of(&account, fields));
    assert!(log_in(&server, &account.issue("user", &Key::new(Kind::User).public, FREE)).is_some());
}

#[test]
fn a_repeated_or_folded_name_loses_no_restriction() {
    let account = Key::new(Kind::Account);
    let server = Server::start(&operator_of(&account, ""));
    let user = |fields: &str| {
        let fields = format!("{FREE},{fields}");
        log_in(&server, &account.issue("user", &Key::new(Kind::User).public, &fields))
    };
    for second in [r#""Pub":{"allow":[">"]}"#, r#""pub":null"#] {
        let mut client = user(&format!(r#""pub":{{"deny":["x"]}},{second}"#)).unwrap();
        assert!(!may_publish(&mut client, "x") && may_publish(&mut client, "y"), "{second}");
    }
    assert!(user(r#""proxy_required":true,"proxy_required":null"#).is_none());
    assert!(user(r#""\u017frc":["192.0.2.0/24"]"#).is_none());
}

#[test]
fn a_template_may_require_a_proxy() {
    assert!(scoped_user(r#""proxy_required":false"#, "").1.is_some());
    assert!(scoped_user(r#""proxy_required":true"#, "").1.is_none());
}

#[test]
fn a_template_expands_within_bounds() {
    let template = format!(r#""pub":{{"allow":["{}"]}}"#, "{{tag(t)}}".repeat(4000));
    let (server, client) =
        scoped_user(&template, &format!(r#","tags":["t:{}"]"#, "x".repeat(40_000)));
    assert!(client.is_none());
    assert!(server.peak_memory() < 100);
}

#[test]
fn a_permission_of_very_many_tokens_holds() {
    let (account, deep) = (Key::new(Kind::Account), "a.".repeat(50_000) + "a");
    let fields = format!(r#""default_permissions":{{"pub":{{"deny":["{deep}"]}}}}"#);
    let server =
        Server::start(&format!("{}max_control_line: 128KB", operator_of(&account, &fields)));
    let user = account.issue("user", &Key::new(Kind::User).public, FREE);
    let mut client = log_in(&server, &user).unwrap();
    assert!(!may_publish(&mut client, &deep) && may_publish(&mut client, &deep[2..]));
}

#[test]
fn many_exports_are_checked_in_time() {
    let account = Key::new(Kind::Account);
    let export = |n| json!({"subject": format!("s.{n}"), "type": "stream"});
    let exports = json!((0..18_000).map(export).collect::<Vec<_>>());
    let fields = format!(r#""limits":{{"exports":-1}},"exports":{exports}"#);
    let server = Server::start(&operator_of(&account, &fields));
    assert!(log_in(&server, &account.issue("user", &Key::new(Kind::User).public, FREE)).is_some());
}

#[test]
fn a_token_is_checked_once_for_all_exports_that_cover_its_import() {
    let (account, key) = (Key::new(Kind::Account), Key::new(Kind::Account));
    let subject = |stars: u32| {
        Vec::from_iter((0..12).map(|at| if stars >> at & 1 == 1 { "*" } else { "a" })).join(".")
    };
    let export = |stars| json!({"subject": subject(stars), "type": "stream", "token_req": true});
    let exports: Value =
        (0..4096_u32).filter(|stars| stars.count_ones() == 6).map(export).collect();
    let (own, all) = (&account.public, subject(0));
    let nats = json!({"type": "activation", "version": 2, "kind": "stream", "subject": all, "issuer_account": own});
    let expired = key.sign(json!({"sub": own, "exp": 1, "nats": nats}));
    let import = json!({"type": "stream", "account": own, "subject": all, "token": expired});
    let template = format!(r#""pub":{{"allow":{}}}"#, json!(vec!["a"; 50_000]));
    let fields = format!(
        r#""limits":{{"exports":-1,"imports":-1,"wildcards":true}},"exports":{exports},"imports":{},{}"#,
        json!(vec![import; 300]),
        scope(&key, &template)
    );
    let server = Server::start(&operator_of(&account, &fields));
    assert!(log_in(&server, &account.issue("user", &Key::new(Kind::User).public, FREE)).is_some());
}

#[test]
fn a_tag_is_no_template() {
    let template = r#""pub":{"allow":["{{tag(a)}}.{{tag(b)}}"]}"#;
    let (_server, client) = scoped_user(template, r#","tags":["a:{{tag(b)}}","b:x"]"#);
    let mut client = client.unwrap();
    assert!(may_publish(&mut client, "{{tag(b)}}.x") && !may_publish(&mut client, "x.x"));
}

#[test]
fn a_leaf_node_expires_however_much_it_sends() {
    let (account, port) = (Key::new(Kind::Account), free_port());
    let config = operator_of(&account, "");
    let server = Server::start(&format!("{config}leafnodes {{ listen: 127.0.0.1:{port} }}"));
    // These few bytes keep a server busy for minutes.
    let mut infos = Vec::new();
    s2::encode(&b"INFO {}\r\n".repeat(100_000), &mut infos);
    let expires = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() + 2;
    let nats = json!({"type": "user", "version": 2, "bearer_token": true, "payload": -1});
    let jwt =
        account.sign(json!({"sub": Key::new(Kind::User).public, "exp": expires, "nats": nats}));
    let mut bytes = b"INFO {\"compression\":\"s2_fast\"}\r\n".to_vec();
    s2::encode(format!("CONNECT {}\r\n", json!({"jwt": jwt})).as_bytes(), &mut bytes);
    bytes.extend(infos.repeat(500));
    let mut leaf = TcpStream::connect(("127.0.0.1", port)).unwrap();
    leaf.write_all(&bytes).unwrap();
    eventually("the leaf node is closed", || {
        server.log().contains("Authentication Expired").then_some(())
    });
}

/// A server whose configuration has an auth callout, and this `more` in the same block.
fn with_callout(issuer: &Key, more: &str) -> Server {
    let callout = format!("auth_callout {{ issuer: {}, auth_users: [auth] }}", issuer.public);
    Server::start(&format!("authorization {{ {more}\n{callout} }}"))
}

#[test]
fn a_name_does_not_skip_the_callout() {
    for more in ["timeout: 0.2", "timeout: 0.2, token: T"] {
        let server = with_callout(&Key::new(Kind::Account), more);
        let named = json!({"user": "auth", "auth_token": "T"});
        assert!(Client::try_connect(server.port, &named).is_err(), "{more}");
    }
}

#[test]
fn leaving_out_connect_does_not_skip_the_callout() {
    let server = with_callout(&Key::new(Kind::Account), "");
    assert!(!Client::open(server.port).ping());
}

/// An auth callout service that admits everybody.
struct Service {
    client: Client,
    sid: u32,
    key: Key,
}

impl Service {
    fn new(mut client: Client, key: Key) -> Self {
        let sid = client.subscribe("$SYS.REQ.USER.AUTH");
        client.flush();
        Self { client, sid, key }
    }

    /// Answers the next request with the JWT that `user` makes for the user's key.
    fn answer(&mut self, user: impl FnOnce(&Key, &str) -> String) {
        let message = self.client.next(self.sid);
        let request = &claims_of(&message.body)["nats"];
        let subject = request["user_nkey"].as_str().unwrap();
        let jwt = user(&self.key, subject);
        let nats = json!({"type": "authorization_response", "version": 2, "jwt": jwt});
        let response = json!({"sub": subject, "aud": request["server_id"]["id"], "nats": nats});
        self.client.publish(&message.reply, "", "", self.key.sign(response));
    }
}

/// Connects a client that a configured callout admits from the network `src`.
fn called_out(src: &str) -> (Server, Service, Client) {
    let key = Key::new(Kind::Account);
    let server = with_callout(&key, "timeout: 30, users: [{user: auth, password: auth}]");
    let mut service = Service::new(server.client("auth"), key);
    let mut client = Client::open(server.port);
    client.send("CONNECT {\"user\":\"u\"}\r\n");
    service.answer(|key, user| {
        key.sign(
            json!({"sub": user, "aud": "$G", "nats": {"type": "user", "version": 2, "src": src}}),
        )
    });
    (server, service, client)
}

#[test]
fn the_networks_of_a_callout_hold() {
    assert!(called_out("127.0.0.0/8").2.ping());
    assert!(!called_out("192.0.2.0/24").2.ping());
}

#[test]
fn a_callout_admits_one_connect() {
    let (_server, _service, mut client) = called_out("");
    client.flush();
    client.send("CONNECT {\"user\":\"auth\",\"pass\":\"auth\"}\r\n");
    assert!(!client.ping());
}

#[test]
fn a_template_holds_for_the_users_of_a_callout() {
    let admits = |template: &str, more: &str| {
        let (account, scoped) = (Key::new(Kind::Account), Key::new(Kind::Account));
        let auth = Key::new(Kind::User).public;
        let callout = format!(r#""authorization":{{"auth_users":["{auth}"]}}"#);
        let fields = format!("{callout},{}{more}", scope(&scoped, template));
        let config = operator_of(&account, &fields);
        let server = Server::start(&format!("{config}authorization {{ timeout: 30 }}"));
        let jwt = |user: &str| account.issue("user", user, FREE);
        let mut client = Client::open(server.port);
        let (service, sentinel) = (log_in(&server, &jwt(&auth)), jwt(&Key::new(Kind::User).public));
        let mut service = Service::new(service.unwrap(), account);
        client.send(format!("CONNECT {{\"jwt\":\"{sentinel}\"}}\r\n"));
        service.answer(|account, user| {
            let nats = json!({"type": "user", "version": 2, "issuer_account": account.public});
            scoped.sign(json!({"sub": user, "nats": nats}))
        });
        client.ping()
    };
    assert!(admits(r#""src":["127.0.0.0/8"]"#, ""));
    assert!(!admits(r#""src":["192.0.2.0/24"]"#, ""));
    assert!(!admits(r#""proxy_required":true"#, ""));
    assert!(!admits(r#""times":[{"start":"01:00:00","end":"01:00:00"}]"#, ""));
    // The other users' JWTs were issued a second later.
    assert!(!admits("", r#","revocations":{"*":0}"#));
}

/// Whether a callout response that the user's account has signed admits a client.
fn admits_by_target_account(program: Option<std::path::PathBuf>, is_sealed: bool) -> bool {
    let (env, operator) = (Env::os(), Key::new(Kind::Operator));
    let ([system, asking, target], xkey) =
        ([Kind::Account; 3].map(Key::new), CurveKeyPair::create(&env));
    let [auth, sentinel] = [Kind::User; 2].map(|kind| Key::new(kind).public);
    let callout = json!({
        "auth_users": [auth], "allowed_accounts": [target.public], "xkey": xkey.public().to_string()
    });
    let preload = |key: &Key, more: &str| {
        let fields = format!(r#""limits":{{"subs":-1,"payload":-1,"conn":-1,"leaf":-1}}{more}"#);
        format!("{}: {}", key.public, operator.issue("account", &key.public, &fields))
    };
    let mut server = Server::stopped(
        "n1",
        &format!(
            "operator: {}\nsystem_account: {}\nresolver: MEMORY\nresolver_preload {{ {}, {}, {} }}
            authorization {{ timeout: 30 }}",
            operator.issue("operator", &operator.public, ""),
            system.public,
            preload(&system, ""),
            preload(&asking, &format!(r#","authorization":{callout}"#)),
            preload(&target, ""),
        ),
    );
    server.program = program;
    server.run();
    let mut service = log_in(&server, &asking.issue("user", &auth, FREE)).unwrap();
    let sid = service.subscribe("$SYS.REQ.USER.AUTH");
    service.flush();
    let mut client = Client::open(server.port);
    client.send(format!("CONNECT {}\r\n", json!({"jwt": asking.issue("user", &sentinel, FREE)})));
    let message = service.next(sid);
    let peer = PublicKey::parse(message.headers.split_whitespace().last().unwrap()).unwrap();
    let request = &claims_of(&xkey.open(&message.body, &peer).unwrap())["nats"];
    let user = request["user_nkey"].as_str().unwrap();
    let jwt = target.issue("user", user, FREE);
    let nats = json!({"type": "authorization_response", "version": 2, "jwt": jwt});
    let response =
        target.sign(json!({"sub": user, "aud": request["server_id"]["id"], "nats": nats}));
    let sealed = is_sealed.then(|| xkey.seal(&env, response.as_bytes(), &peer).unwrap());
    service.publish(&message.reply, "", "", sealed.unwrap_or(response.into_bytes()));
    client.ping()
}

#[test]
fn only_an_encrypted_response_of_a_callout_may_have_another_signer() {
    for program in std::iter::once(None).chain(nats_testkit::oracle::binary().map(Some)) {
        assert!(admits_by_target_account(program.clone(), true), "{program:?}");
        assert!(!admits_by_target_account(program.clone(), false), "{program:?}");
    }
}

#[test]
fn the_issues_of_a_jwt_take_little_memory() {
    let (account, exporter) = (Key::new(Kind::Account), Key::new(Kind::Account));
    let local = "$9.".repeat(10_000) + "a";
    let import = json!({"type": "stream", "account": exporter.public, "subject": "a", "local_subject": local});
    let server = Server::start(&operator_of(&account, &format!(r#""imports":[{import}]"#)));
    assert!(log_in(&server, &account.issue("user", &Key::new(Kind::User).public, FREE)).is_none());
    assert!(server.peak_memory() < 100);
}

#[test]
fn a_template_expands_to_a_bounded_number_of_tokens() {
    let subject = format!("{{{{tag(a)}}}}.{{{{tag(b)}}}}{}", ".x".repeat(120));
    let tags: Vec<_> = (0..64).flat_map(|n| [format!("a:{n}"), format!("b:{n}")]).collect();
    let template = format!(r#""pub":{{"allow":["{subject}"]}}"#);
    let (_server, client) = scoped_user(&template, &format!(r#","tags":{}"#, json!(tags)));
    assert!(client.is_none());
}

#[test]
fn large_permissions_count_against_their_account() {
    // 1,024 subjects of 122 tokens.
    let subject = format!("{{{{tag(a)}}}}.{{{{tag(b)}}}}{}", ".x".repeat(120));
    let tags: Vec<_> = (0..32).flat_map(|n| [format!("a:{n}"), format!("b:{n}")]).collect();
    let (account, key) = (Key::new(Kind::Account), Key::new(Kind::Account));
    let template = format!(r#"{FREE},"pub":{{"allow":["{subject}"]}}"#);
    let server = Server::start(&operator_of(&account, &scope(&key, &template)));
    let jwt = |own: usize| {
        let tags = [&[format!("a:{own}")], &tags[1..]].concat();
        let fields = format!(r#""issuer_account":"{}","tags":{}"#, account.public, json!(tags));
        key.issue("user", &Key::new(Kind::User).public, &fields)
    };
    let mut clients: Vec<_> = (100..120).map_while(|own| log_in(&server, &jwt(own))).collect();
    assert_eq!(clients.len(), 16);
    let limit = "maximum size of the permissions in account";
    let errors = Client::try_connect(server.port, &json!({"jwt": jwt(120)})).err().unwrap();
    assert!(errors[0].contains(limit), "{errors:?}");
    eventually("the log names the limit", || server.log().contains(limit).then_some(()));
    let _equal: Vec<_> = (0..3).map(|_| log_in(&server, &jwt(100)).unwrap()).collect();
    clients.pop();
    eventually("a closed connection makes room", || log_in(&server, &jwt(120)));
}

#[test]
fn a_subject_that_is_copied_many_times_is_short() {
    let claims = |subject: &str| {
        let latency = json!({"sampling": 100, "results": subject});
        let export = json!({"subject": "s", "type": "service", "service_latency": latency});
        [
            format!(r#""limits":{{"exports":-1}},"exports":[{export}]"#),
            format!(r#""mappings":{{"{subject}":[{{"subject":"to"}}]}}"#),
            format!(r#""trace":{{"dest":"{subject}"}}"#),
        ]
    };
    for (len, is_admitted) in [(4096, true), (4097, false)] {
        for fields in claims(&"x".repeat(len)) {
            let account = Key::new(Kind::Account);
            let server = Server::start(&operator_of(&account, &fields));
            let user = account.issue("user", &Key::new(Kind::User).public, FREE);
            assert_eq!(log_in(&server, &user).is_some(), is_admitted, "{len}: {fields:.40}");
        }
    }
}

#[test]
fn a_mapping_has_few_placeholders() {
    for (uses, is_mapped) in [(128, true), (129, false)] {
        let to = format!("y.{{{{partition(1{})}}}}", ",1".repeat(uses));
        let account = Key::new(Kind::Account);
        let fields = format!(
            r#""limits":{{"conn":-1,"subs":-1,"payload":-1}},"mappings":{{"x.*":[{{"subject":"{to}"}}]}}"#
        );
        let server = Server::start(&operator_of(&account, &fields));
        let user = account.issue("user", &Key::new(Kind::User).public, FREE);
        let arrives = log_in(&server, &user).is_some_and(|mut client| {
            let sid = client.subscribe("y.0");
            client.publish("x.1", "", "", "");
            !client.drain(sid).is_empty()
        });
        assert_eq!(arrives, is_mapped, "{uses}");
    }
}

#[test]
fn a_data_limit_is_not_ignored_silently() {
    const WARNING: &str = r#"the limit "data" is not enforced"#;
    let account = Key::new(Kind::Account);
    let server = Server::start(&operator_of(&account, r#""limits":{"data":5}"#));
    let user = account.issue("user", &Key::new(Kind::User).public, &format!(r#"{FREE},"data":5"#));
    (0..3).for_each(|_| assert!(log_in(&server, &user).is_some()));
    let detail = server.get(&format!("/accountz?acc={}", account.public))["account_detail"].take();
    assert_eq!(detail["validation_result_jwt"][0]["description"], WARNING);
    eventually("the log names the account and its user once", || {
        (server.log().matches(WARNING).count() == 2).then_some(())
    });
}
