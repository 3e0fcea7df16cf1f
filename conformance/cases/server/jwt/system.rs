//! What accounts in operator mode may ask the system, and what they know of themselves.

use super::super::auth_callout::user_info;
use crate::Cx;
use crate::cases::jwt::{Operator, Realm, User, now};
use crate::kit::{Raw, Server};
use serde_json::{Value, json};

crate::cases! {
    "server/jwt_test.go",
    wire services_of_the_system => [
        "TestJWTSysImportForDifferentAccount": "an account asks about another one",
        "TestJWTSysImportFromNothing": "without an export it may only ask about itself",
        "TestJWTSysImportOverwritePublic": "what an export opens to everybody",
        "TestJWTSysImportOverwriteToken": "an export with tokens closes nothing",
    ],
    wire connections_after_new_claims => ["TestJWTAccountConnzAccessAfterClaimUpdate"],
    wire late_answers_of_a_service => ["TestJWTResponseThreshold"],
    wire users_know_when_they_end => ["TestJWTServerOperatorModeUserInfoExpiration"],
    wire limits_by_replicas => ["TestJWTJetStreamTiers"],
}

/// A server with a system account of these claims and an account that imports from it.
async fn start(
    cx: &Cx,
    exports: Value,
    imports: impl Fn(&str, &str) -> Value,
) -> (Server, User, [String; 2]) {
    let operator = Operator::new();
    let mut system = operator.account(json!({}));
    system.jwt = operator.sign(&system, json!({"name": "SYS", "nats": {"exports": exports}}));
    let mut account = operator.account(json!({}));
    let keys = [system.key(), account.key()];
    let imports = imports(&keys[0], &keys[1]);
    account.jwt = operator.sign(&account, json!({"nats": {"imports": imports}}));
    let config =
        format!("{}system_account: {}", operator.memory(&[&system, &account]), system.key());
    (cx.server(&config).await, account.user(json!({})), keys)
}

fn import(account: &str, subject: String, local: &str) -> Value {
    json!({"type": "service", "account": account, "subject": subject, "local_subject": local})
}

/// Whether somebody answers a request, without an error.
async fn answers(c: &mut Raw, subject: &str) -> bool {
    c.send(format!("SUB _INBOX.a 1\r\nPUB {subject} _INBOX.a 0\r\n\r\n")).await;
    let answer = c.read_msg().await;
    if answer.headers.is_some_and(|headers| headers.contains("503")) {
        return false;
    }
    let answer: Value = serde_json::from_str(&answer.payload).expect("JSON");
    answer["error"].is_null()
}

async fn enter(server: &Server, user: &User) -> Raw {
    let mut c = server.raw().await;
    let info = c.info().await;
    let mut options = user.options(&info);
    options["headers"] = json!(true);
    options["no_responders"] = json!(true);
    c.connect(options).await;
    c.flush().await;
    c
}

async fn services_of_the_system(cx: Cx) {
    let everybody = json!([{"type": "service", "subject": "$SYS.REQ.ACCOUNT.*.INFO"}]);
    let (server, user, [system, _]) = start(&cx, everybody, |system, _| {
        json!([import(system, "$SYS.REQ.ACCOUNT.*.INFO".to_owned(), "info.*")])
    })
    .await;
    let mut c = enter(&server, &user).await;
    assert!(answers(&mut c, &format!("info.{system}")).await);

    let connz = |account: &str| format!("$SYS.REQ.ACCOUNT.{account}.CONNZ");
    let all = |system: &str, own: &str| {
        json!([
            import(system, connz(system), "other"),
            import(system, connz("*"), "any.*"),
            import(system, connz(own), "own"),
        ])
    };
    // Without an export an account may only ask about itself.
    let (server, user, [_, own]) = start(&cx, json!([]), all).await;
    let mut c = enter(&server, &user).await;
    for (subject, answered) in [
        ("own", true),
        ("$SYS.REQ.ACCOUNT.PING.CONNZ", true),
        ("other", false),
        (&*format!("any.{own}"), false),
    ] {
        assert_eq!(answers(&mut c, subject).await, answered, "{subject}");
    }
    let open = json!([{"type": "service", "subject": "$SYS.REQ.ACCOUNT.*.>"}]);
    let (server, user, [system, own]) = start(&cx, open, all).await;
    let mut c = enter(&server, &user).await;
    for subject in ["other", "own", &format!("any.{system}"), &format!("any.{own}")] {
        assert!(answers(&mut c, subject).await, "{subject}");
    }
    let tokens = json!([{"type": "service", "subject": "$SYS.REQ.>", "token_req": true}]);
    let (server, user, _) = start(&cx, tokens, |_, _| json!([])).await;
    assert!(answers(&mut enter(&server, &user).await, "$SYS.REQ.ACCOUNT.PING.CONNZ").await);
}

async fn connections_after_new_claims(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    let account = realm.operator.account(json!({}));
    realm.push(&account.jwt).await;
    let mut c = enter(&realm.server, &account.user(json!({}))).await;
    let mapped = json!({"nats": {"mappings": {"foo.bar": [{"subject": "foo.baz"}]}}});
    assert!(answers(&mut c, "$SYS.REQ.SERVER.PING.CONNZ").await);
    for changed in [&account, &realm.system] {
        realm.update(changed, mapped.clone()).await;
        assert!(answers(&mut c, "$SYS.REQ.SERVER.PING.CONNZ").await);
    }
}

async fn late_answers_of_a_service(cx: Cx) {
    let operator = Operator::new();
    let export = json!({"type": "service", "subject": "srvc", "response_threshold": 300_000_000});
    let exporter = operator.account(json!({"nats": {"exports": [export]}}));
    let import = json!({"type": "service", "subject": "srvc", "account": exporter.key()});
    let importer = operator.account(json!({"nats": {"imports": [import]}}));
    let server = cx.server(&operator.memory(&[&exporter, &importer])).await;
    let mut service = exporter.user(json!({})).connect(&server).await;
    let mut c = importer.user(json!({})).connect(&server).await;
    service.send("SUB srvc 1\r\n").await;
    service.flush().await;
    c.send("SUB answer 1\r\n").await;
    for late in [false, true] {
        c.send("PUB srvc answer 0\r\n\r\n").await;
        let reply = service.read_msg().await.reply.expect("a request");
        if late {
            // Longer than the service may take.
            service.expect_nothing(std::time::Duration::from_millis(700)).await;
        }
        service.send(format!("PUB {reply} 3\r\nyes\r\n")).await;
        service.flush().await;
        match late {
            false => assert_eq!(c.read_msg().await.payload, "yes"),
            true => c.flush().await,
        }
    }
}

async fn users_know_when_they_end(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    let account = realm.operator.account(json!({"name": "TEST"}));
    realm.push(&account.jwt).await;
    let user = account.user(json!({"name": "dlc", "exp": now() + 60}));
    let info = user_info(&mut user.connect(&realm.server).await).await;
    let left = info["expires"].as_i64().expect("a time") / 1_000_000_000;
    assert!((50..=60).contains(&left), "{info}");
    assert_eq!((&info["account_name"], &info["user_name"]), (&json!("TEST"), &json!("dlc")));
    let forever = user_info(&mut account.user(json!({})).connect(&realm.server).await).await;
    assert_eq!(forever["expires"], Value::Null);
}

/// Asks the API of JetStream.
async fn ask(c: &mut Raw, subject: &str, request: Value) -> Value {
    let request = if request.is_null() { String::new() } else { request.to_string() };
    let length = request.len();
    c.send(format!("SUB _INBOX.x 1\r\nPUB {subject} _INBOX.x {length}\r\n{request}\r\n")).await;
    let answer = c.read_msg().await.payload;
    serde_json::from_str(&answer).unwrap_or_else(|e| panic!("{subject}: {answer:?}: {e}"))
}

async fn limits_by_replicas(cx: Cx) {
    let js = "jetstream { max_mem_store: 256MB, max_file_store: 1GB, store_dir: '{dir}/js' }";
    let realm = Realm::start(&cx, js).await;
    let account = realm.operator.account(json!({}));
    let tiers = async |tiers: Value| {
        realm.update(&account, json!({"nats": {"limits": {"tiered_limits": tiers}}})).await;
    };
    let tier = |disk: i64, streams: i64, consumers: i64| json!({"disk_storage": disk, "streams": streams, "consumer": consumers});
    tiers(json!({"R1": tier(1100, 2, 1), "R3": tier(2200, 1, 1)})).await;
    let mut c = account.user(json!({})).connect(&realm.server).await;
    let create = async |c: &mut Raw, name: &str| {
        let config = json!({"name": name, "subjects": [name], "storage": "file"});
        ask(c, &format!("$JS.API.STREAM.CREATE.{name}"), config).await["error"]["err_code"].clone()
    };
    let consumer = async |c: &mut Raw, name: &str| {
        let config = json!({"stream_name": "stream-1", "config": {"durable_name": name, "ack_policy": "explicit"}});
        let subject = format!("$JS.API.CONSUMER.DURABLE.CREATE.stream-1.{name}");
        ask(c, &subject, config).await["error"]["err_code"].clone()
    };
    assert_eq!(create(&mut c, "stream-1").await, Value::Null);
    assert_eq!(create(&mut c, "stream-2").await, Value::Null);
    assert_eq!(create(&mut c, "stream-3").await, 10027);
    assert_eq!(consumer(&mut c, "a").await, Value::Null);
    assert_eq!(consumer(&mut c, "b").await, 10026);
    let message = json!("x".repeat(510));
    for stream in ["stream-1", "stream-2"] {
        assert_eq!(ask(&mut c, stream, message.clone()).await["seq"], 1);
    }
    for _ in 0..2 {
        let info = ask(&mut c, "$JS.API.INFO", Value::Null).await;
        let (one, three) = (&info["tiers"]["R1"], &info["tiers"]["R3"]);
        assert_eq!(
            (&one["storage"], &one["streams"], &one["consumers"], &one["limits"]["max_storage"]),
            (&json!(1100), &json!(2), &json!(1), &json!(1100)),
            "{info}"
        );
        assert_eq!((&three["storage"], &three["limits"]["max_storage"]), (&json!(0), &json!(2200)));
        assert_eq!((&info["storage"], &info["limits"]["max_storage"]), (&json!(1100), &json!(0)));
        assert_eq!(ask(&mut c, "stream-1", json!("x")).await["error"]["err_code"], 10002);
    }
    tiers(json!({"R1": tier(1650, 3, 1)})).await;
    assert_eq!(create(&mut c, "stream-3").await, Value::Null);
    assert_eq!(ask(&mut c, "stream-3", message).await["seq"], 1);
    // There are no limits for streams on one server.
    tiers(json!({"R3": tier(2200, 9, 1)})).await;
    assert_eq!(create(&mut c, "stream-4").await, 10120);
}
