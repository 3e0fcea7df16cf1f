//! Accounts that change while they are in use, or come back with their server.

use crate::Cx;
use crate::cases::jwt::{Account, Operator, Realm};
use crate::kit::{PATIENCE, Raw, eventually};
use futures_util::future::join_all;
use serde_json::{Value, json};

crate::cases! {
    "server/jwt_test.go",
    wire storage_of_an_account => ["TestJWTJetStreamMaxStore"],
    wire one_client_at_a_time => ["TestJWTJetStreamClientsExcludedForMaxConnsUpdate"],
    wire imports_after_restarts => ["TestJWTImportsOnServerRestartAndClientsReconnect"],
}

const JETSTREAM: &str = "server_name: S\njetstream: { store_dir: '{dir}/js' }";

/// The answer to a request, which is JSON.
async fn ask(c: &mut Raw, subject: &str, request: &str) -> Value {
    c.send(format!("SUB answer 9\r\nPUB {subject} answer {}\r\n{request}\r\n", request.len()))
        .await;
    let answer = c.read_msg().await.payload;
    c.send("UNSUB 9\r\n").await;
    serde_json::from_str(&answer).unwrap_or_else(|e| panic!("{subject}: {answer:?}: {e}"))
}

async fn storage_of_an_account(cx: Cx) {
    let realm = Realm::start(&cx, JETSTREAM).await;
    let limits = |all: i64, stream: i64, required: bool| {
        let tier = json!({
            "disk_storage": all, "mem_storage": -1, "consumer": -1, "streams": -1,
            "disk_max_stream_bytes": stream, "max_bytes_required": required,
        });
        json!({"nats": {"limits": {"tiered_limits": {"R1": tier}}}})
    };
    let account = realm.operator.account(limits(4096, 1024, false));
    realm.push(&account.jwt).await;
    let mut c = account.user(json!({})).connect(&realm.server).await;
    let create = async |c: &mut Raw, name: &str, bytes: i64| {
        let config = json!({"name": name, "num_replicas": 1, "max_bytes": bytes}).to_string();
        ask(c, &format!("$JS.API.STREAM.CREATE.{name}"), &config).await["error"].clone()
    };
    let publish = async |c: &mut Raw, name: &str, len: usize| {
        ask(c, name, &"A".repeat(len)).await["error"]["description"].clone()
    };
    let used =
        async |c: &mut Raw| ask(c, "$JS.API.INFO", "").await["tiers"]["R1"]["storage"].clone();
    let full = "resource limits exceeded for account";
    assert_eq!(create(&mut c, "foo", 2048).await["err_code"], 10122);
    realm.update(&account, limits(1024, 1024, false)).await;
    assert_eq!(create(&mut c, "foo", 1024).await, Value::Null);
    assert_eq!(publish(&mut c, "foo", 900).await, Value::Null);
    assert_eq!(publish(&mut c, "foo", 900).await, full);
    realm.update(&account, limits(4096, 2048, true)).await;
    assert_eq!(create(&mut c, "bar", 3000).await["err_code"], 10122);
    realm.update(&account, limits(3072, 2048, true)).await;
    assert_eq!(create(&mut c, "bar", 2048).await, Value::Null);
    assert_eq!(used(&mut c).await, 933);
    // With these two, the account has as much as it may.
    for (name, len, sum) in [("foo", 991, 1024), ("bar", 2015, 3072)] {
        assert_eq!(publish(&mut c, name, len).await, Value::Null);
        assert_eq!(used(&mut c).await, sum);
    }
    assert_eq!(publish(&mut c, "bar", 1).await, full);
    assert_eq!(used(&mut c).await, 3072);
    let answer =
        ask(&mut c, "$JS.API.STREAM.UPDATE.bar", r#"{"name":"bar","num_replicas":1}"#).await;
    let text = "account requires a stream config to have max bytes set";
    assert_eq!(answer["error"]["description"], text);
}

/// The server's own clients, which JetStream needs, do not count.
async fn one_client_at_a_time(cx: Cx) {
    let realm = Realm::start(&cx, JETSTREAM).await;
    realm.server.allow_errors("maximum account active connections exceeded");
    let limits = |conn: i64| {
        let tier = json!({"disk_storage": 1100, "mem_storage": 0, "consumer": 2, "streams": 2});
        json!({"nats": {"limits": {"conn": conn, "tiered_limits": {"R1": tier}}}})
    };
    let account = realm.operator.account(limits(5));
    realm.push(&account.jwt).await;
    let user = account.user(json!({}));
    let mut c = user.connect(&realm.server).await;
    ask(&mut c, "$JS.API.STREAM.CREATE.TEST", r#"{"name":"TEST","subjects":["foo"]}"#).await;
    assert_eq!(ask(&mut c, "foo", "").await["seq"], 1);
    realm.update(&account, limits(1)).await;
    assert_eq!(ask(&mut c, "foo", "").await["seq"], 2);
    drop(c);
    let clients = format!("acc={}", account.key());
    eventually(PATIENCE, async || realm.server.connz(&clients).await["num_connections"] == 0).await;
    let mut c = user.connect(&realm.server).await;
    assert_eq!(ask(&mut c, "foo", "").await["seq"], 3);
}

async fn imports_after_restarts(cx: Cx) {
    const ACCOUNTS: usize = 60;
    let operator = Operator::new();
    let mut main = operator.account(json!({}));
    let import = |from: &Account, subject: String| json!({"account": from.key(), "subject": subject, "type": "stream"});
    let export = |subject: &str| json!([{"subject": subject, "type": "stream"}]);
    let others: Vec<Account> = (0..ACCOUNTS)
        .map(|at| {
            let imports = json!([import(&main, format!("city.{at}.*"))]);
            operator.account(json!({"nats": {"exports": export("internal.*"), "imports": imports}}))
        })
        .collect();
    let imports: Vec<Value> = others
        .iter()
        .enumerate()
        .map(|(at, from)| import(from, format!("internal.{at}")))
        .collect();
    main.jwt =
        operator.sign(&main, json!({"nats": {"exports": export("city.>"), "imports": imports}}));
    let all: Vec<&Account> = others.iter().chain([&main]).collect();
    let config = operator.memory(&all);
    for _ in 0..3 {
        let server = cx.server(&config).await;
        // All clients come at once, and with them all accounts.
        let subscribe = async |account: &Account| {
            let mut c = account.user(json!({})).connect(&server).await;
            c.send("SUB city.> 1\r\n").await;
            c.flush().await;
            c
        };
        let (mut clients, mut publisher) =
            futures_util::join!(join_all(others.iter().map(subscribe)), async {
                main.user(json!({})).connect(&server).await
            });
        for at in 0..ACCOUNTS {
            publisher.send(format!("PUB city.{at}.x 2\r\nok\r\n")).await;
        }
        for (at, c) in clients.iter_mut().enumerate() {
            assert_eq!(c.read_msg().await.subject, format!("city.{at}.x"));
            c.flush().await;
        }
    }
}
