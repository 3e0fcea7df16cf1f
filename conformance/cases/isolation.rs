//! Who must stay out, and what must stay secret.

use crate::Cx;
use crate::cases::js::{Js, ack};
use crate::cases::jwt::{Account, Operator, Realm, Signer, User, now};
use crate::cases::ocsp::{Authority, Extras, Word};
use crate::cases::server::accounts::{Asker, answer, enter};
use crate::cases::sites::{self, next_json, subscribed, with_system};
use crate::kit::tls::TlsClient;
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port};
use nats_server::auth::nkey::{KeyPair, Kind};
use rustls::HandshakeKind;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

crate::cases! {
    "",
    wire wildcards_end_at_the_account => [],
    wire inboxes_of_other_users => [],
    wire reply_subjects_stay_in_the_import => [],
    better responses_obey_permissions => "foreign-reply",
    better acks_obey_permissions => "foreign-ack",
    better acks_stay_in_the_import => "imported-ack",
    wire replies_that_stay_allowed => [],
    wire an_inbox_on_another_connection => [],
    better answers_are_no_requests => "pull-into-api",
    wire bad_credentials_and_their_events => [],
    wire bad_activations => [],
    wire a_resumed_session_proves_nothing => [],
    wire hashing_holds_up_nobody => [],
    wire connections_that_never_log_in => [],
    better configured_secrets_show_nowhere => "secrets-in-traces",
    better bearer_tokens_show_nowhere => "bearer-in-events",
}

const ACCOUNTS: &str = "A { users: [{user: a, password: a}], exports: [{service: work}] }
    B { users: [{user: b, password: b}], imports: [{service: {account: A, subject: work}}] }
    C { users: [{user: c, password: c}] }";

const AUTH_ERRORS: &str = "$SYS.SERVER.*.CLIENT.AUTH.ERR";

/// How long to wait for what must not come.
const SOON: Duration = Duration::from_millis(150);

async fn wildcards_end_at_the_account(cx: Cx) {
    crate::exercises!("config_keys", "top|accounts", "top|system_account");
    let server = cx.server(&with_system(ACCOUNTS)).await;
    let mut stranger =
        subscribed(enter(&server, "c").await, &[">", "$SYS.>", "_R_.>", "work group"]).await;
    let mut service = subscribed(enter(&server, "a").await, &["work group"]).await;
    let (mut b, mut sys) = (Asker::new(&server, "b").await, Asker::new(&server, "sys").await);
    let inbox = b.send("work", "").await;
    let request = service.read_msg().await;
    sys.ask("$SYS.REQ.SERVER.PING", "").await;
    stranger.expect_nothing(SOON).await;
    stranger.send("UNSUB 1\r\nUNSUB 2\r\nUNSUB 3\r\nUNSUB 4\r\n").await;
    stranger.flush().await;

    // Knowing the subjects does not help either.
    let mut stranger = Asker::new(&server, "c").await;
    let reload =
        format!("$SYS.REQ.SERVER.{}.RELOAD", b.raw.last_info()["server_id"].as_str().unwrap());
    for subject in
        ["work", &inbox, request.reply.as_ref().unwrap(), &reload, "$SYS.REQ.ACCOUNT.A.CONNZ"]
    {
        let status = stranger.ask(subject, "").await.headers.unwrap_or_default();
        assert!(status.starts_with("NATS/1.0 503"), "{subject}");
    }
    answer(&mut service, &request, "true").await;
    assert_eq!(b.raw.read_msg().await.payload, "true");
}

async fn inboxes_of_other_users(cx: Cx) {
    crate::exercises!("config_keys", "authorization.users[].permissions.subscribe|deny");
    let users = "authorization { users: [{user: a, password: a}
        {user: narrow, password: narrow, permissions: {subscribe: '_INBOX.narrow.>'}}
        {user: wide, password: wide, permissions: {subscribe: {deny: '_INBOX.a.>'}}}] }";
    let server = cx.server(users).await;
    server.allow_errors("Subscription Violation");
    let mut narrow = Asker::new(&server, "narrow").await.raw;
    for subject in [">", "_INBOX.>", "_INBOX.*.1", "_INBOX.a.1", "_INBOX.a.1 group"] {
        narrow.send(format!("SUB {subject} 1\r\n")).await;
        assert!(narrow.read_line().await.starts_with("-ERR 'Permissions Violation"), "{subject}");
    }
    let mut wide =
        subscribed(enter(&server, "wide").await, &["_INBOX.>", "*.a.*", "*.*.1 group"]).await;
    let answer = Asker::new(&server, "a").await.ask("$SYS.REQ.USER.INFO", "").await;
    assert_eq!(answer.subject, "_INBOX.a.1");
    wide.expect_nothing(SOON).await;
    narrow.flush().await;
}

async fn reply_subjects_stay_in_the_import(cx: Cx) {
    crate::exercises!("gap_areas", "9.9");
    let server = cx.server(&with_system(ACCOUNTS)).await;
    server.allow_errors("Publish Violation");
    let mut service = subscribed(enter(&server, "a").await, &["work", "private"]).await;
    let mut b = subscribed(enter(&server, "b").await, &["private"]).await;
    // The answer goes to the requester's `private`, not the exporter's, and only once.
    let forged = "NATS/1.0\r\nNats-Request-Info: {\"acc\":\"C\"}\r\n\r\n";
    b.send(format!("HPUB work private {0} {0}\r\n{forged}\r\n", forged.len())).await;
    let request = service.read_msg().await;
    let (headers, reply) = (request.headers.as_ref().unwrap(), request.reply.as_ref().unwrap());
    assert!(headers.contains(r#""acc":"B""#) && !headers.contains(r#""acc":"C""#), "{headers}");
    for payload in ["first", "second"] {
        answer(&mut service, &request, payload).await;
    }
    service.flush().await;
    assert_eq!(b.read_msg().await.payload, "first");
    for reserved in [reply, "$JS.ACK.S.C.1.1.1.1.0"] {
        b.send(format!("PUB work {reserved} 0\r\n\r\n")).await;
        b.expect_err(&format!("Permissions Violation for Publish with Reply of {reserved:?}"))
            .await;
    }
    service.flush().await;
}

/// A user names a stream's deletion as the reply subject of requests. It is unrestricted,
/// because permissions would stop most of them earlier.
async fn answers_are_no_requests(cx: Cx) {
    let accounts = "A { users: [{user: a, password: a}], exports: [{service: work}] }
        B { jetstream: enabled, imports: [{service: {account: A, subject: work}}], users: [{user: b, password: b}] }";
    let config = |name: &str| {
        format!(
            "server_name: {name}, jetstream {{ store_dir: '{{dir}}/{name}', domain: D }}\n{}",
            with_system(accounts)
        )
    };
    let server = cx.server(&config("alone")).await;
    try_to_delete(&cx, &server, &server).await;
    if cx.on_upstream() {
        return;
    }

    let servers = pair(&cx, config).await;
    try_to_delete(&cx, &servers[0], &servers[1]).await;
}

/// A healthy cluster of two. `config` gives the configuration for a server's name.
async fn pair(cx: &Cx, config: impl Fn(&str) -> String) -> Vec<Server> {
    let ports = [free_port(), free_port()];
    let mut servers = Vec::new();
    for (own, other) in [(ports[0], ports[1]), (ports[1], ports[0])] {
        let cluster =
            format!("name: C, listen: '127.0.0.1:{own}', routes: ['nats://127.0.0.1:{other}']");
        let server =
            cx.server(&format!("{}cluster {{ {cluster} }}", config(&format!("S{own}")))).await;
        server.allow_lost_peers();
        servers.push(server);
    }
    for server in &servers {
        eventually(3 * PATIENCE, async || server.get("/healthz").await.status == 200).await;
    }
    servers
}

/// The user tries at both servers, since either may lead the cluster.
async fn try_to_delete(cx: &Cx, one: &Server, other: &Server) {
    let mut js = Js::with(one, json!({"user": "b", "pass": "b"})).await;
    js.create("S", json!({"subjects": ["s"], "allow_direct": true})).await;
    let config = json!({"durable_name": "C", "ack_policy": "explicit"});
    js.ask("CONSUMER.DURABLE.CREATE.S.C", json!({"stream_name": "S", "config": config})).await;
    js.publish("s", "", "").await;
    let mut service = subscribed(enter(one, "a").await, &["work"]).await;
    sites::settle(&[one, other], "a").await;
    for (server, api) in
        [(one, "$JS.API"), (one, "$JS.D.API"), (other, "$JS.API"), (other, "$JS.D.API")]
    {
        let mut user = enter(server, "b").await;
        for (subject, body) in [
            ("$JS.API.CONSUMER.MSG.NEXT.S.C", r#"{"batch":2,"no_wait":true}"#),
            ("$JS.API.DIRECT.GET.S", r#"{"seq":9}"#),
            ("$SYS.REQ.USER.INFO", ""),
            ("work", ""),
        ] {
            user.send(format!("PUB {subject} {api}.STREAM.DELETE.S {}\r\n{body}\r\n", body.len()))
                .await;
        }
        let request = service.read_msg().await;
        answer(&mut service, &request, "").await;
    }
    let is_gone =
        async || one.json("/jsz").await["streams"] == 0 && other.json("/jsz").await["streams"] == 0;
    match cx.on_upstream() {
        true => eventually(PATIENCE, is_gone).await,
        false => crate::kit::never(2 * SOON, is_gone).await,
    }
}

async fn bad_credentials_and_their_events(cx: Cx) {
    crate::exercises!("gap_areas", "10.5", "9.8");
    let operator = Operator::new();
    let (system, mut account) = (operator.account(json!({})), operator.account(json!({})));
    let (good, revoked) = (account.user(json!({})), account.user(json!({})));
    account.jwt =
        operator.sign(&account, json!({"nats": {"revocations": {revoked.signer.key(): now()}}}));
    let (foreign, mut own) = (Operator::new().account(json!({})), operator.account(json!({})));
    own.jwt = own.signer.sign(own.claims(json!({})));
    let accounts = operator.memory(&[&system, &account, &foreign, &own]);
    let server = cx.server(&format!("{accounts}system_account: {}", system.key())).await;
    server.allow_errors("authentication error");
    let admin = system.user(json!({})).connect(&server).await;
    let mut events = subscribed(admin, &[AUTH_ERRORS]).await;

    let used = good.connect(&server).await.last_info().clone();
    let itself = json!({"sub": good.signer.key(), "nats": {"type": "user", "version": 2, "issuer_account": account.key()}});
    let with_jwt = |jwt| User { signer: good.signer.clone(), jwt };
    let [(claims, _), (_, signature)] =
        [&good, &revoked].map(|user| user.jwt.rsplit_once('.').unwrap());
    for (what, user) in [
        ("revoked", &revoked),
        ("expired", &account.user(json!({"exp": now() - 9}))),
        ("signed by a stranger", &account.user_by(&Signer::new(Kind::Account), false, json!({}))),
        ("signature of other claims", &with_jwt(format!("{claims}.{signature}"))),
        ("self-signed", &with_jwt(good.signer.sign(itself))),
        ("self-signed account", &own.user(json!({}))),
        ("another operator's", &foreign.user(json!({}))),
        ("without its key", &User { signer: Signer::new(Kind::User), jwt: good.jwt.clone() }),
        ("used nonce", &good),
    ] {
        let mut c = server.raw().await;
        let info = c.info().await;
        c.connect(user.options(if what == "used nonce" { &used } else { &info })).await;
        assert_eq!(c.read_to_close().await, "-ERR 'Authorization Violation'\r\n", "{what}");
        let event = next_json(&mut events).await;
        assert_eq!(event["reason"], "Authentication Failure", "{what}");
        assert_eq!(event["client"]["id"], info["client_id"], "{what}");
    }
}

/// A token that does not fit voids the importing account. A missing or expired one voids the import.
async fn bad_activations(cx: Cx) {
    crate::exercises!("gap_areas", "9.7");
    let operator = Operator::new();
    let export = json!({"subject": "news.>", "type": "stream", "token_req": true});
    let exporter = operator.account(json!({"nats": {"exports": [export]}}));
    let token = |kind: &str, importer: &Account| match kind {
        "good" => exporter.activate(importer, "stream", "news.>"),
        "narrow" => exporter.activate(importer, "stream", "news.one"),
        "another's" => exporter.activate(&exporter, "stream", "news.>"),
        "self-signed" => importer.activate(importer, "stream", "news.>"),
        "expired" => exporter.activate_with(
            &exporter.signer,
            importer,
            "stream",
            "news.>",
            json!({"exp": now() - 9}),
        ),
        _ => json!(""),
    };
    let importers = ["good", "missing", "expired", "narrow", "another's", "self-signed"].map(|kind| {
        let mut importer = operator.account(json!({}));
        let import = json!({"account": exporter.key(), "subject": "news.>", "type": "stream", "token": token(kind, &importer)});
        importer.jwt = operator.sign(&importer, json!({"nats": {"imports": [import]}}));
        importer
    });
    let server =
        cx.server(&operator.memory(&importers.iter().chain([&exporter]).collect::<Vec<_>>())).await;
    server.allow_errors("authentication error");
    let mut publisher = exporter.user(json!({})).connect(&server).await;
    for (importer, messages) in importers.iter().zip([1, 0, 0]) {
        let mut c = subscribed(importer.user(json!({})).connect(&server).await, &["news.>"]).await;
        publisher.send("PUB news.one 0\r\n\r\n").await;
        publisher.flush().await;
        c.read_msgs(messages).await;
        c.flush().await;
    }
    for importer in &importers[3..] {
        importer.user(json!({})).refused(&server).await;
    }
}

/// Logs in over TLS. Returns whether the session was resumed, and the answer to a PING.
async fn log_in(
    server: &Server,
    tls: &Arc<rustls::ClientConfig>,
    user: &User,
) -> std::io::Result<(bool, String)> {
    let mut plain = BufReader::new(tokio::net::TcpStream::connect(server.addr()).await?);
    let (mut info, mut line) = (String::new(), String::new());
    plain.read_line(&mut info).await?;
    let options = user.options(&serde_json::from_str(&info["INFO".len()..])?);
    let connector = tokio_rustls::TlsConnector::from(tls.clone());
    let mut c = connector.connect("localhost".try_into().unwrap(), plain.into_inner()).await?;
    let resumed = c.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed);
    c.write_all(format!("CONNECT {options}\r\nPING\r\n").as_bytes()).await?;
    BufReader::new(c).read_line(&mut line).await?;
    Ok((resumed, line.trim_end().to_owned()))
}

async fn a_resumed_session_proves_nothing(cx: Cx) {
    crate::exercises!("config_keys", "tls|ocsp_peer");
    let ca = Authority::new(cx.dir(), "ca").await;
    let [own, cert] = ["localhost", "client"].map(|name| ca.issue(name, Extras::default()));
    ca.say(&cert, Word::Good);
    let config = format!(
        "allow_non_tls: true, ocsp_cache: false
        tls {{ cert_file: {:?}, key_file: {:?}, ca_file: {:?}, verify: true, ocsp_peer: true, timeout: 5 }}",
        own.identity.cert, own.identity.key, ca.ca());
    let realm = Realm::start(&cx, &config).await;
    let server = &realm.server;
    server.allow_errors("authentication error");
    server.allow_errors("TLS handshake error");
    let account = realm.operator.account(json!({}));
    realm.push(&account.jwt).await;
    let (user, other) = (account.user(json!({})), account.user(json!({})));
    let tls = Arc::new(TlsClient::new().identity(&cert.identity).config());
    for resumed in [false, true] {
        assert_eq!(log_in(server, &tls, &user).await.unwrap(), (resumed, "PONG".to_owned()));
    }
    realm.update(&account, json!({"nats": {"revocations": {user.signer.key(): now()}}})).await;
    let refusal = "-ERR 'Authorization Violation'".to_owned();
    let mut events = subscribed(realm.admin.connect(server).await, &[AUTH_ERRORS]).await;
    let itself = json!({"sub": other.signer.key(), "nats": {"type": "user", "version": 2, "issuer_account": account.key()}});
    for (what, user) in [
        ("revoked", &user),
        ("expired", &account.user(json!({"exp": now() - 9}))),
        ("signed by a stranger", &account.user_by(&Signer::new(Kind::Account), false, json!({}))),
        ("self-signed", &User { signer: other.signer.clone(), jwt: other.signer.sign(itself) }),
        ("without its key", &User { signer: Signer::new(Kind::User), jwt: other.jwt.clone() }),
    ] {
        assert_eq!(log_in(server, &tls, user).await.unwrap(), (true, refusal.clone()), "{what}");
        assert_eq!(next_json(&mut events).await["reason"], "Authentication Failure", "{what}");
    }
    assert_eq!(log_in(server, &tls, &other).await.unwrap(), (true, "PONG".to_owned()));
    ca.say(&cert, Word::Revoked);
    assert!(!log_in(server, &tls, &other).await.is_ok_and(|(_, line)| line == "PONG"));
    server.log_line("client not OCSP valid").await;
}

/// Sends a message to itself, ten times.
async fn is_served(c: &mut Raw) {
    for _ in 0..10 {
        c.send("PUB echo 2\r\nhi\r\n").await;
        assert_eq!(c.read_msg().await.payload, "hi");
    }
}

async fn hashing_holds_up_nobody(cx: Cx) {
    crate::exercises!("config_keys", "authorization.users[]|pass");
    // A check of this cost takes minutes, and ends with the server.
    let hash = "$2a$22$Q1PPVZwJOWkZvRsPJrQpJuoqOhApjKonakjjAaGPMDjnbDBr5mhZG";
    let users = format!("{{user: a, password: a}}, {{user: hashed, password: '{hash}'}}");
    let cluster = "cluster { name: C, listen: '127.0.0.1:-1', authorization { user: r, password: r, timeout: 60 } }";
    let config =
        format!("trace: true, authorization {{ timeout: 60, users: [{users}] }}\n{cluster}");
    let server = cx.server(&config).await;
    server.allow_errors("authentication error");
    let mut established = subscribed(enter(&server, "a").await, &["echo"]).await;
    let mut waiting = Vec::new();
    for _ in 0..8 {
        let mut c = server.raw().await;
        c.connect(json!({"user": "hashed", "pass": "guess"})).await;
        waiting.push(c);
    }
    eventually(PATIENCE, async || server.log().matches(r#""user":"hashed""#).count() == 8).await;
    is_served(&mut established).await;
    enter(&server, "a").await;
    // The check of another server's password does not wait either.
    let mut route = Raw::tcp(([127, 0, 0, 1], server.port_of("cluster")).into()).await;
    route.connect(json!({"user": "r", "pass": "wrong", "name": "other"})).await;
    route.expect_err("Authorization Violation").await;
    waiting[0].expect_nothing(Duration::from_millis(1)).await;
}

async fn connections_that_never_log_in(cx: Cx) {
    crate::exercises!("config_keys", "authorization|timeout");
    let server = cx.server("authorization { timeout: 2, user: a, password: a }").await;
    server.allow_errors("Authentication Timeout");
    let mut established = subscribed(enter(&server, "a").await, &["echo"]).await;
    let mut silent = Vec::new();
    for number in 0..300 {
        let mut c = server.raw().await;
        c.info().await;
        if number % 10 == 0 {
            c.send("CONNECT {\"user\":").await;
            is_served(&mut established).await;
        }
        silent.push(c);
    }
    enter(&server, "a").await;
    for mut c in silent {
        c.expect_err("Authentication Timeout").await;
    }
    is_served(&mut established).await;
    eventually(PATIENCE, async || server.varz().await["connections"] == 1).await;
}

/// The log and the monitoring answers of a server.
async fn all_it_shows(server: &Server) -> String {
    let mut shown = server.log();
    for path in [
        "varz",
        "connz?auth=1&state=all",
        "routez",
        "gatewayz",
        "leafz",
        "accountz?acc=$G",
        "jsz?config=1",
        "metrics",
    ] {
        shown += &server.get(&format!("/{path}")).await.body;
    }
    shown
}

/// Every secret here ends with `s3cr3t`. The server traces, fails to reach others, and reloads.
async fn configured_secrets_show_nowhere(cx: Cx) {
    let seed = KeyPair::create(&nats_server::base::Env::os(), Kind::User).seed().to_string();
    let listen = "listen: '127.0.0.1:-1'";
    let login = |name: &str| format!("authorization {{ user: u, password: {name}-s3cr3t }}");
    let url = |name: &str| format!("'nats://u:{name}-s3cr3t@127.0.0.1:{}'", free_port());
    let config = [
        "server_name: S, debug: true, trace: true, trace_verbose: true".to_owned(),
        with_system("A { users: [{user: u, password: 'client,\"-s3cr3t'}] }"),
        format!(
            "cluster {{ name: A, {listen}, {}, routes: [{}] }}",
            login("cluster"),
            url("route")
        ),
        format!(
            "gateway {{ name: A, {listen}, {}, gateways: [{{name: B, url: {}}}] }}",
            login("gateway"),
            url("far")
        ),
        format!(
            "leafnodes {{ {listen}, {}, remotes: [{{url: {}, nkey: {seed}}}] }}",
            login("leaf"),
            url("hub")
        ),
    ]
    .join("\n");
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    server.allow_errors("authentication error");
    let gateway = crate::cases::superclusters::port(&server).await;
    let leaf = crate::cases::peers::leaf_port(&server).await;
    for port in [server.port(), server.port_of("cluster"), gateway, leaf] {
        for field in ["pass", "PASS", "auth_token"] {
            let mut c = Raw::tcp(([127, 0, 0, 1], port).into()).await;
            c.connect(json!({field: "wrong,\"-s3cr3t", "name": "other"})).await;
            c.read_to_close().await;
        }
    }
    let mut c = server.raw().await;
    c.connect(json!({"verbose": false, "user": "u", "pass": "client,\"-s3cr3t"})).await;
    c.flush().await;
    for name in ["gateway", "far", "leaf"] {
        server.reload_refused(&config.replace(&format!("{name}-s3cr3t"), "new-s3cr3t")).await;
    }
    server.reload(&config).await;
    for name in ["cluster", "route", "hub"] {
        sites::amend(&server, &format!("{name}-s3cr3t"), "new-s3cr3t").await;
    }
    let shown = all_it_shows(&server).await;
    let leaks: Vec<_> =
        shown.lines().filter(|line| line.contains("s3cr3t") || line.contains(&seed)).collect();
    assert_eq!(leaks.is_empty(), !cx.on_upstream(), "{leaks:#?}");
}

async fn bearer_tokens_show_nowhere(cx: Cx) {
    let realm = Realm::start(&cx, "trace: true").await;
    let account = realm.operator.account(json!({}));
    realm.push(&account.jwt).await;
    let subject = format!("$SYS.ACCOUNT.{}.CONNECT", account.key());
    let mut events = subscribed(realm.admin.connect(&realm.server).await, &[&subject]).await;
    for bearer in [false, true] {
        let user = account.user(json!({"nats": {"bearer_token": bearer, "tags": ["blue"]}}));
        let _c = user.connect(&realm.server).await;
        let client = &next_json(&mut events).await["client"];
        let hidden = bearer && !cx.on_upstream();
        assert_eq!(client["jwt"], if hidden { Value::Null } else { json!(user.jwt) });
        assert_eq!(
            (&client["issuer_key"], &client["tags"]),
            (&json!(account.key()), &json!(["blue"]))
        );
        assert_eq!(all_it_shows(&realm.server).await.contains(&user.jwt), !hidden);
    }
}

/// The configuration of a server whose user `limited` reaches streams, the API and services:
/// directly, by mappings and by imports.
fn with_limited(name: &str) -> String {
    let accounts = "A { jetstream: enabled, users: [{user: a, password: a}]
            exports: [{service: t}, {service: work}, {service: '$JS.API.INFO'}] }
        B { jetstream: enabled
            mappings: {'mapped.s': s, 'mapped.info': '$JS.API.INFO', 'open.alias': denied}
            imports: [{service: {account: A, subject: t}, to: 'far.t'}
                {service: {account: A, subject: work}, to: 'far.work'}
                {service: {account: A, subject: '$JS.API.INFO'}, to: 'far.info'}]
            users: [{user: b, password: b}, {user: limited, password: limited, permissions: {
                publish: {allow: [s, work, 'far.*', 'open.*', '$KV.>', '$O.>', '$JS.API.INFO', '$JS.API.DIRECT.>']
                    deny: [denied, '_INBOX.>']}
                subscribe: {deny: hidden}, allow_responses: true}}] }";
    format!(
        "server_name: {name}, jetstream {{ store_dir: '{{dir}}/{name}' }}\n{}",
        with_system(accounts)
    )
}

async fn js_of(server: &Server, user: &str) -> Js {
    Js::with(server, json!({"user": user, "pass": user})).await
}

async fn responses_obey_permissions(cx: Cx) {
    const GET: &str = "$JS.API.DIRECT.GET.S.s";
    let server = cx.server(&with_limited("alone")).await;
    let mut js = js_of(&server, "b").await;
    js.create("S", json!({"subjects": ["s", "stored"], "allow_direct": true})).await;
    js.publish("s", "", "").await;
    let watched = ["denied", "hidden", "victim.>", "stored"];
    let mut watcher = subscribed(enter(&server, "b").await, &watched).await;
    let mut limited = subscribed(enter(&server, "limited").await, &["denied", "stored"]).await;
    for (subject, reply) in [
        (GET, "denied"),
        (GET, "hidden"),
        (GET, "victim.1"),
        (GET, "stored"),
        ("mapped.info", "victim.2"),
        ("far.info", "victim.3"),
        ("s", "victim.batch.10.ok.1.0.$FI"),
    ] {
        limited.send(format!("PUB {subject} {reply} 0\r\n\r\n")).await;
        if cx.on_upstream() {
            assert_eq!(watcher.read_msg().await.subject, reply);
        } else if ["denied", "stored"].contains(&reply) {
            assert_eq!(limited.read_msg().await.subject, reply);
        }
    }
    limited.send("PUB $JS.API.INFO open.alias 0\r\n\r\n").await;
    if cx.on_upstream() {
        assert_eq!(watcher.read_msg().await.subject, "denied");
    } else {
        // The API answers in order.
        limited.send("PUB $JS.API.INFO denied 0\r\n\r\n").await;
        assert_eq!(limited.read_msg().await.subject, "denied");
    }
    watcher.flush().await;
}

async fn acks_obey_permissions(cx: Cx) {
    let server = cx.server(&with_limited("alone")).await;
    aim_acks(&cx, &[&server]).await;
    if !cx.on_upstream() {
        let servers = pair(&cx, with_limited).await;
        aim_acks(&cx, &[&servers[0], &servers[1]]).await;
    }
}

/// The user publishes at each server; only one of them has the stream.
async fn aim_acks(cx: &Cx, servers: &[&Server]) {
    for (user, subjects) in [("a", json!(["t"])), ("b", json!(["s", "$KV.K.>", "$O.O.>"]))] {
        let config = json!({"subjects": subjects, "allow_atomic": true});
        js_of(servers[0], user).await.create("S", config).await;
        sites::settle(servers, user).await;
    }
    let batch = "Nats-Batch-Id: b\r\nNats-Batch-Sequence: 1\r\nNats-Batch-Commit: 1\r\n";
    let mut stored = [0, 0];
    for server in servers {
        let mut watcher = subscribed(enter(server, "b").await, &["victim", "open.ack"]).await;
        let mut limited = js_of(server, "limited").await;
        sites::settle(servers, "b").await;
        for (subject, headers) in [
            ("s", ""),
            ("s", batch),
            ("s", "Nats-Trace-Dest: open.trace\r\n"),
            ("$KV.K.key", ""),
            ("$O.O.C.1", ""),
            ("mapped.s", ""),
            ("far.t", ""),
        ] {
            limited.send(subject, "victim", headers, "").await;
            if cx.on_upstream() {
                assert_eq!(watcher.read_msg().await.subject, "victim");
            }
            // Acks come in order, and the next one shows that the stream has both messages.
            limited.send(subject, "open.ack", "", "").await;
            let seq = &mut stored[usize::from(subject == "far.t")];
            *seq += 2;
            assert_eq!(watcher.read_msg().await.payload, ack("S", *seq), "{subject} {headers}");
        }
        limited.raw.flush().await;
    }
}

async fn acks_stay_in_the_import(cx: Cx) {
    let config = "jetstream { store_dir: '{dir}/js' }
        accounts {
            A { users: [{user: a, password: a}]
                exports: [{stream: news}], imports: [{stream: {account: B, subject: 'acks.*'}}] }
            B { users: [{user: b, password: b}], jetstream: enabled
                exports: [{stream: 'acks.*'}], imports: [{stream: {account: A, subject: news}}] }
        }";
    let server = cx.server(config).await;
    js_of(&server, "b").await.create("S", json!({"subjects": ["news"]})).await;
    let mut b = subscribed(enter(&server, "b").await, &["private", "acks.*"]).await;
    let mut a = subscribed(enter(&server, "a").await, &["acks.*"]).await;
    a.send("PUB news private 0\r\n\r\nPUB news acks.1 0\r\n\r\n").await;
    assert_eq!(a.read_msg().await.payload, ack("S", 2));
    assert_eq!(b.read_msg().await.subject, if cx.on_upstream() { "private" } else { "acks.1" });
}

async fn replies_that_stay_allowed(cx: Cx) {
    crate::exercises!("config_keys", "authorization.users[].permissions.subscribe|deny");
    let servers = pair(&cx, with_limited).await;
    let servers = [&servers[0], &servers[1]];
    let mut js = js_of(servers[0], "b").await;
    js.create("S", json!({"subjects": ["s"]})).await;
    js.create("LOG", json!({"subjects": ["work"], "no_ack": true})).await;
    let mut near = subscribed(enter(servers[0], "b").await, &["work"]).await;
    let mut far = subscribed(enter(servers[0], "a").await, &["work"]).await;
    let mut third = subscribed(enter(servers[0], "b").await, &["hidden", "open.third"]).await;
    sites::settle(&servers, "a").await;
    for server in servers {
        let own = ["_INBOX.own.*", "custom.*", "job"];
        let mut limited = subscribed(enter(server, "limited").await, &own).await;
        sites::settle(&servers, "b").await;
        for subject in ["s", "$JS.API.INFO"] {
            for inbox in ["_INBOX.own.1", "custom.1"] {
                limited.send(format!("PUB {subject} {inbox} 0\r\n\r\n")).await;
                assert_eq!(limited.read_msg().await.subject, inbox);
            }
        }
        // A third party gets the answer if the responder or the caller may publish to it.
        for (subject, reply, service) in
            [("work", "hidden", &mut near), ("far.work", "open.third", &mut far)]
        {
            limited.send(format!("PUB {subject} {reply} 0\r\n\r\n")).await;
            let request = service.read_msg().await;
            answer(service, &request, subject).await;
            assert_eq!(third.read_msg().await.payload, subject);
        }
        // A service lets the stream's ack be its response.
        third.send("PUB job hidden 0\r\n\r\n").await;
        limited.read_msg().await;
        limited.send("PUB s hidden 0\r\n\r\n").await;
        assert_eq!(next_json(&mut third).await["stream"], "S");
    }
}

async fn an_inbox_on_another_connection(cx: Cx) {
    crate::exercises!("config_keys", "authorization.users[].permissions.subscribe|allow");
    let config = "jetstream { store_dir: '{dir}/js' }
        authorization { users: [{user: b, password: b}
            {user: two, password: two, permissions: {publish: [s, '$JS.API.INFO'], subscribe: 'my.>'}}] }";
    let server = cx.server(config).await;
    js_of(&server, "b").await.create("S", json!({"subjects": ["s"]})).await;
    let mut reader = subscribed(enter(&server, "two").await, &["my.>"]).await;
    let mut writer = enter(&server, "two").await;
    for subject in ["s", "$JS.API.INFO"] {
        writer.send(format!("PUB {subject} my.1 0\r\n\r\n")).await;
        assert_eq!(reader.read_msg().await.subject, "my.1");
    }
}
