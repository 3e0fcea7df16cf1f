//! JetStream of accounts in operator mode.

use serde_json::{Value, json};

use crate::Cx;
use crate::cases::jwt::{Account, Operator, Realm, User, now};
use crate::kit::{PATIENCE, Raw, eventually};

crate::cases! {
    "server/jetstream_jwt_test.go",
    wire limits_of_the_claims => ["TestJetStreamJWTLimits"],
    wire no_more_bearers => ["TestJetStreamJWTDisallowBearer"],
    wire a_deleted_account_frees_its_share => ["TestJetStreamJWTExpiredAccountNotCountedTowardLimits"],
    wire a_deleted_account_comes_back => ["TestJetStreamJWTDeletedAccountIsReEnabled"],
    wire an_expired_account_comes_back => ["TestJetStreamJWTExpiredAccountWorksAfterExpirationUpdated", "TestJetStreamJWTHealthzIgnoresExpiredAccounts"],
    wire an_export_for_a_stream_that_is_there => ["TestJetStreamJWTUpdateWithPreExistingStream"],
    wire storage_and_tiers_that_are_not_granted => ["server/jetstream_test.go::TestJetStreamDisabledLimitsEnforcementJWT", "server/jetstream_test.go::TestJetStreamTieredLimits"],
    wire streams_open_before_their_users_return => ["server/jetstream_test.go::TestJetStreamOperatorAccounts"],
    wire deleted_accounts_leave_no_subscriptions => ["TestJetStreamJWTDeletedAccountDoesNotLeakSubscriptions"],
}

const JETSTREAM: &str =
    "jetstream: { max_mem_store: 10Mb, max_file_store: 10Mb, store_dir: '{dir}/js' }";
const MB: i64 = 1024 * 1024;

/// The claims of an account that may store this much, in as many streams.
fn limits(memory: i64, disk: i64, streams: i64) -> Value {
    json!({"nats": {"limits": {"mem_storage": memory, "disk_storage": disk, "streams": streams}}})
}

/// Asks the API of JetStream.
async fn ask(c: &mut Raw, subject: &str, request: Value) -> Value {
    let request = if request.is_null() { String::new() } else { request.to_string() };
    let length = request.len();
    c.send(format!("SUB _INBOX.x 1\r\nPUB $JS.API.{subject} _INBOX.x {length}\r\n{request}\r\n"))
        .await;
    let answer = c.read_msg().await.payload;
    serde_json::from_str(&answer).unwrap_or_else(|e| panic!("{subject}: {answer:?}: {e}"))
}

async fn connected(realm: &Realm, user: &User) -> Raw {
    user.connect(&realm.server).await
}

async fn limits_of_the_claims(cx: Cx) {
    let realm = Realm::start(&cx, JETSTREAM).await;
    let account = realm.operator.account(json!({}));
    realm.update(&account, limits(MB, 2 * MB, 1)).await;
    let mut c = connected(&realm, &account.user(json!({}))).await;
    for (memory, disk, streams) in [(MB, 2 * MB, 1), (4 * MB, 8 * MB, 3), (4 * MB, 8 * MB, 3)] {
        realm.update(&account, limits(memory, disk, streams)).await;
        let info = ask(&mut c, "INFO", Value::Null).await;
        let now = &info["limits"];
        assert_eq!(
            (&now["max_memory"], &now["max_storage"], &now["max_streams"]),
            (&json!(memory), &json!(disk), &json!(streams)),
            "{info}"
        );
    }
}

async fn no_more_bearers(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors("authentication error");
    realm.server.allow_errors("Authorization Violation");
    let account = realm.operator.account(json!({}));
    realm.push(&account.jwt).await;
    let bearer = account.user(json!({"nats": {"bearer_token": true}}));
    let mut c = connected(&realm, &bearer).await;
    realm.update(&account, json!({"nats": {"limits": {"disallow_bearer": true}}})).await;
    c.expect_err("Authorization Violation").await;
    c.expect_closed().await;
    bearer.refused(&realm.server).await;
    connected(&realm, &account.user(json!({}))).await;
}

/// Deletes an account.
async fn delete(realm: &Realm, account: &Account) {
    let operator = &realm.operator.signer;
    let claims = json!({"sub": operator.key(), "nats": {"accounts": [account.key()]}});
    let answer = realm.ask("$SYS.REQ.CLAIMS.DELETE", &operator.sign(claims)).await;
    assert!(answer.contains("deleted 1 accounts"), "{answer}");
}

async fn deletable(cx: &Cx) -> Realm {
    let realm = Realm::with(cx, Operator::new(), "type: full, allow_delete: true", JETSTREAM).await;
    for expected in ["authentication error", "Account Authentication Expired", "account expired"] {
        realm.server.allow_errors(expected);
    }
    realm
}

async fn a_deleted_account_frees_its_share(cx: Cx) {
    let realm = deletable(&cx).await;
    for _ in 0..2 {
        let account = realm.operator.account(limits(7 * MB, 7 * MB, 10));
        realm.push(&account.jwt).await;
        let mut c = connected(&realm, &account.user(json!({}))).await;
        let info = ask(&mut c, "INFO", Value::Null).await;
        assert_eq!(info["limits"]["max_memory"], 7 * MB, "{info}");
        delete(&realm, &account).await;
    }
}

async fn a_deleted_account_comes_back(cx: Cx) {
    let realm = deletable(&cx).await;
    let account = realm.operator.account(limits(7 * MB, 7 * MB, 10));
    realm.push(&account.jwt).await;
    let user = account.user(json!({}));
    let mut c = connected(&realm, &user).await;
    let stream = json!({"name": "foo", "subjects": ["foo"], "storage": "file"});
    ask(&mut c, "STREAM.CREATE.foo", stream).await;
    for text in ["one", "two"] {
        c.send(format!("PUB foo _INBOX.x 3\r\n{text}\r\n")).await;
        c.read_msg().await;
    }
    delete(&realm, &account).await;
    c.read_to_close().await;
    user.refused(&realm.server).await;
    realm.update(&account, limits(-1, 8 * MB, 10)).await;
    let mut c = connected(&realm, &user).await;
    let info = ask(&mut c, "STREAM.INFO.foo", Value::Null).await;
    assert_eq!(info["state"]["messages"], 2, "{info}");
}

async fn an_expired_account_comes_back(cx: Cx) {
    let realm = deletable(&cx).await;
    let account = realm.operator.account(limits(MB, MB, 10));
    realm.push(&account.jwt).await;
    let user = account.user(json!({}));
    let mut c = connected(&realm, &user).await;
    let stream = json!({"name": "TEST", "subjects": ["foo"], "storage": "file"});
    ask(&mut c, "STREAM.CREATE.TEST", stream).await;
    let until = |expires: i64| {
        let mut claims = limits(MB, MB, 10);
        claims["exp"] = json!(expires);
        claims
    };
    realm.update(&account, until(now() + 2)).await;
    c.read_to_close().await;
    let path = format!("/accountz?acc={}", account.key());
    let expired = async || realm.server.json(&path).await["account_detail"]["expired"] == true;
    eventually(PATIENCE, expired).await;
    assert_eq!(realm.server.json("/healthz").await["status"], "ok");
    realm.update(&account, until(now() + 3600)).await;
    let mut c = connected(&realm, &user).await;
    c.send("SUB _INBOX.x 1\r\nPUB foo _INBOX.x 2\r\nhi\r\n").await;
    assert_eq!(c.read_msg().await.payload, "{\"stream\":\"TEST\",\"seq\":1}");
}

async fn an_export_for_a_stream_that_is_there(cx: Cx) {
    let realm = Realm::start(&cx, JETSTREAM).await;
    let exporter = realm.operator.account(json!({}));
    let mut claims = limits(MB, MB, 10);
    claims["nats"]["imports"] = json!([
        {"name": "import", "subject": "foo", "account": exporter.key(), "type": "stream"}
    ]);
    let importer = realm.operator.account(claims);
    realm.push(&importer.jwt).await;
    realm.push(&exporter.jwt).await;
    let mut c = connected(&realm, &importer.user(json!({}))).await;
    let stream = json!({"name": "TEST", "subjects": ["foo"], "storage": "file"});
    ask(&mut c, "STREAM.CREATE.TEST", stream).await;
    let exports = json!({"nats": {"exports": [{"name": "e", "subject": "foo", "type": "stream"}]}});
    realm.update(&exporter, exports).await;
    let mut publisher = connected(&realm, &exporter.user(json!({}))).await;
    publisher.send("PUB foo 0\r\n\r\n").await;
    publisher.flush().await;
    let info = ask(&mut c, "STREAM.INFO.TEST", Value::Null).await;
    assert_eq!(info["state"]["messages"], 1, "{info}");
}

async fn storage_and_tiers_that_are_not_granted(cx: Cx) {
    let realm = Realm::start(&cx, JETSTREAM).await;
    let account = realm.operator.account(limits(MB, 0, 1));
    realm.push(&account.jwt).await;
    let mut c = connected(&realm, &account.user(json!({}))).await;
    let mut create = async |name: &str| {
        let stream = json!({"name": name, "storage": "file"});
        ask(&mut c, &format!("STREAM.CREATE.{name}"), stream).await["error"]["err_code"].as_u64()
    };
    assert_eq!(create("A").await, Some(10047));
    let tier = |name: &str| json!({"nats": {"limits": {"tiered_limits": {name: {"disk_storage": MB, "streams": 1}}}}});
    realm.update(&account, tier("R3")).await;
    assert_eq!(create("A").await, Some(10120));
    realm.update(&account, tier("R1")).await;
    assert_eq!((create("A").await, create("B").await), (None, Some(10027)));
    let used = ask(&mut c, "INFO", Value::Null).await["tiers"]["R1"].take();
    assert!(used["streams"] == 1 && used["limits"]["max_storage"] == MB, "{used}");
}

async fn streams_open_before_their_users_return(cx: Cx) {
    let mut realm = Realm::start(&cx, JETSTREAM).await;
    let account = realm.operator.account(limits(MB, MB, 1));
    realm.push(&account.jwt).await;
    let mut c = connected(&realm, &account.user(json!({}))).await;
    ask(&mut c, "STREAM.CREATE.S", json!({"name": "S"})).await;
    c.send("PUB S _INBOX.x 2\r\nok\r\n".repeat(100)).await;
    c.read_msgs(100).await;
    realm.server.stop().await;
    let server = cx.server(&std::fs::read_to_string(realm.server.config_path()).unwrap()).await;
    let jsz = server.json("/jsz").await;
    assert!(jsz["streams"] == 1 && jsz["messages"] == 100, "{jsz}");
}

async fn deleted_accounts_leave_no_subscriptions(cx: Cx) {
    let realm = deletable(&cx).await;
    let count = async || realm.server.json("/subsz").await["num_subscriptions"].as_u64().unwrap();
    let before = count().await;
    for _ in 0..10 {
        let account = realm.operator.account(limits(7 * MB, 7 * MB, 10));
        realm.push(&account.jwt).await;
        let mut c = connected(&realm, &account.user(json!({}))).await;
        assert_eq!(ask(&mut c, "INFO", Value::Null).await["limits"]["max_memory"], 7 * MB);
        delete(&realm, &account).await;
    }
    // The system account keeps one subscription for the answers of services.
    eventually(PATIENCE, async || count().await <= before + 1).await;
}
