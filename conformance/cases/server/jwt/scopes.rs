//! Signing keys, and what they let their users do.

use crate::Cx;
use crate::cases::jwt::{Account, Operator, Realm, Signer};
use nats_server::auth::claims::{self, template, user};
use nats_server::auth::nkey::Kind;
use serde_json::{Value, json};

crate::cases! {
    "server/jwt_test.go",
    wire a_signing_key_comes_and_goes => ["TestJWTUserSigningKey"],
    wire a_scope_is_for_all_its_users => ["TestJWTScopedSigningKeys"],
    wire a_scope_with_the_users_name => ["TestJWTLimitsTemplate"],
    wire operators_may_demand_signing_keys => ["TestJWTStrictSigningKeys"],
    wire queues_in_permissions => ["TestJWTQueuePermissions"],
    library templates => ["TestJWTTemplates", "TestJWTInLineTemplates", "TestJWTTemplateGoodTagAfterBadTag"],
    library parts_of_the_day => ["TestJWTValidateTimesAt"],
}

async fn a_signing_key_comes_and_goes(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors("authentication error");
    let (account, signer) = (realm.operator.account(json!({})), Signer::new(Kind::Account));
    realm.push(&account.jwt).await;
    let user = account.user_by(&signer, false, json!({}));
    user.refused(&realm.server).await;
    realm.update(&account, json!({"nats": {"signing_keys": [signer.key()]}})).await;
    let mut c = user.connect(&realm.server).await;
    realm.update(&account, json!({})).await;
    c.expect_closed().await;
    realm.server.closed_for("Authentication Failure").await;
}

fn scoped(signer: &Signer, template: Value) -> Value {
    let mut all = json!({"subs": -1, "data": -1, "payload": -1});
    for (name, value) in template.as_object().unwrap() {
        all[name] = value.clone();
    }
    let scope = json!({"kind": "user_scope", "key": signer.key(), "role": "", "template": all});
    json!({"nats": {"signing_keys": [scope]}})
}

async fn a_scope_is_for_all_its_users(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    let server = &realm.server;
    server.allow_errors("authentication error");
    server.allow_errors(r#"Publish Violation - Subject "denied""#);
    server.allow_errors("maximum payload exceeded");
    let (signer, other) = (Signer::new(Kind::Account), Signer::new(Kind::Account));
    let template = json!({"payload": 5, "pub": {"deny": ["denied"]}});
    let mut claims = scoped(&signer, template);
    claims["nats"]["signing_keys"].as_array_mut().unwrap().push(json!(other.key()));
    let account = realm.operator.account(claims);
    realm.push(&account.jwt).await;
    let mut c = account.user_by(&other, false, json!({})).connect(server).await;
    c.send("PUB denied 0\r\n\r\n").await;
    c.flush().await;
    // Such a key demands users without limits of their own.
    account.user_by(&signer, false, json!({})).refused(server).await;
    let user = account.user_by(&signer, true, json!({}));
    let mut c = user.connect(server).await;
    c.send("PUB denied 0\r\n\r\n").await;
    c.expect_err("Permissions Violation for Publish to \"denied\"").await;
    c.send("PUB foo 8\r\ntoo long\r\n").await;
    c.expect_err("Maximum Payload Violation").await;
    let mut c = user.connect(server).await;
    realm.update(&account, scoped(&signer, json!({}))).await;
    // It has to connect again to get the new permissions.
    c.expect_closed().await;
    let mut c = user.connect(server).await;
    c.send("PUB denied 8\r\nnot long\r\n").await;
    c.flush().await;
    realm
        .update(&account, scoped(&signer, json!({"allowed_connection_types": ["WEBSOCKET"]})))
        .await;
    user.refused(server).await;
}

async fn a_scope_with_the_users_name(cx: Cx) {
    let operator = Operator::new();
    let signer = Signer::new(Kind::Account);
    let own = json!({"allow": ["foo.{{name()}}"]});
    let account = operator.account(scoped(&signer, json!({"pub": own, "sub": own})));
    let server = cx.server(&operator.memory(&[&account])).await;
    server.allow_errors(r#"Publish Violation - Subject "foo.other""#);
    let user = account.user_by(&signer, true, json!({"name": "myname"}));
    let mut c = user.connect(&server).await;
    c.send("SUB foo.myname 1\r\nPUB foo.myname 2\r\nok\r\nPUB foo.other 0\r\n\r\n").await;
    assert_eq!(c.read_msg().await.brief(), "foo.myname 1 ok");
    c.expect_err("Permissions Violation for Publish to \"foo.other\"").await;
}

async fn operators_may_demand_signing_keys(cx: Cx) {
    let key = Signer::new(Kind::Operator);
    let strict = json!({"signing_keys": [key.key()], "strict_signing_key_usage": true});
    let mut operator = Operator::with(json!({"nats": strict}));
    let own_key = std::mem::replace(&mut operator.signer, key);
    let signer = Signer::new(Kind::Account);
    let with_signer = json!({"nats": {"signing_keys": [signer.key()]}});
    let good = operator.account(with_signer.clone());
    let mut bad = operator.account(with_signer.clone());
    bad.jwt = own_key.sign(bad.claims(with_signer.clone()));
    let system = operator.account(with_signer);
    let preload = |account: &Account| format!("{}: {}\n", account.key(), account.jwt);
    let config = format!(
        "operator: {}\nsystem_account: {}\nresolver: {{ type: full, dir: '{{dir}}/jwt' }}\n\
         resolver_preload {{ {} }}",
        operator.jwt,
        system.key(),
        preload(&system),
    );
    let server = cx.server(&config).await;
    server.allow_errors("authentication error");
    server.allow_errors("operator requires issuer to be a signing key");
    let mut c = system.user_by(&signer, false, json!({})).connect(&server).await;
    c.send("SUB answer 1\r\n").await;
    for (account, expected) in
        [(&bad, "requires issuer to be a signing key"), (&good, "jwt updated")]
    {
        let jwt = &account.jwt;
        c.send(format!("PUB $SYS.REQ.CLAIMS.UPDATE answer {}\r\n{jwt}\r\n", jwt.len())).await;
        let answer = c.read_msg().await.payload;
        assert!(answer.contains(expected), "{answer}");
    }
    for (user, allowed) in [
        (bad.user_by(&bad.signer, false, json!({})), false),
        (bad.user_by(&signer, false, json!({})), false),
        (good.user_by(&good.signer, false, json!({})), false),
        (good.user_by(&signer, false, json!({})), true),
    ] {
        if allowed {
            user.connect(&server).await;
        } else {
            user.refused(&server).await;
        }
    }
}

async fn queues_in_permissions(cx: Cx) {
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let server = cx.server(&operator.memory(&[&account])).await;
    server.allow_errors("Subscription Violation");
    for (list, queue, allowed) in [
        ("allow", "queue.dev ", true),
        ("allow", "", false),
        ("allow", "bad ", false),
        ("deny", "", true),
        ("deny", "queue.dev ", false),
    ] {
        let user = account.user(json!({"nats": {"sub": {list: ["foo.> *.dev"]}}}));
        let mut c = user.connect(&server).await;
        c.send(format!("SUB foo.bar {queue}1\r\n")).await;
        if !allowed {
            c.expect_re("^-ERR 'Permissions Violation for Subscription to \"foo.bar\"").await;
        }
        c.flush().await;
    }
}

fn templates() {
    let operator = Operator::new();
    let account = operator.account(json!({"nats": {"tags": ["acc:acc1", "acc:acc2"]}}));
    let tags = json!(["foo:foo1", "foo:foo2", "bar:bar1", "bar:bar2", "bar:bar3", "bucket:a"]);
    let user =
        account.user_by(&account.signer, true, json!({"name": "me", "nats": {"tags": tags}}));
    let (account, user) =
        (claims::decode(&account.jwt).unwrap(), claims::decode::<claims::User>(&user.jwt).unwrap());
    let expand = |allow: &str, deny: &str| {
        let list =
            |text: &str| text.split(' ').filter(|s| !s.is_empty()).map(str::to_owned).collect();
        let publish = user::Subjects { allow: Some(list(allow)), deny: list(deny) };
        let limits = user::Limits { publish, ..user::Limits::default() };
        let subjects = template::apply(&limits, &user, &account)?.publish;
        Ok::<_, template::TemplateError>((
            subjects.allow.unwrap().join(" "),
            subjects.deny.join(" "),
        ))
    };
    let (allow, deny) =
        expand("{{tag(foo)}}.none.{{tag(bar)}}", "{{tag(foo)}}.{{account-tag(acc)}}").unwrap();
    assert_eq!(allow.split(' ').count(), 6);
    assert!(allow.contains("foo1.none.bar1") && allow.contains("foo2.none.bar3"));
    assert_eq!(deny, "foo1.acc1 foo1.acc2 foo2.acc1 foo2.acc2");
    let (subject, key) = (&user.subject, &account.subject);
    let named = "foo.{{name()}}.{{subject()}}.{{account-name()}}.{{account-subject()}}.bar";
    let (allow, deny) = expand("{{tag(NOT_THERE)}}", named).unwrap();
    assert_eq!((allow, deny), (String::new(), format!("foo.me.{subject}.A.{key}.bar >")));
    let inline = "$JS.API.STREAM.INFO.KV_{{tag(bucket)}}";
    assert_eq!(expand(inline, "").unwrap().0, "$JS.API.STREAM.INFO.KV_a");
    for lost in ["{{tag(NOT_THERE)}}", "{{tag(NOT_THERE)}}.{{tag(foo)}}"] {
        let error = expand("", lost).unwrap_err().to_string();
        assert!(error.starts_with("generated invalid subject"), "{error}");
    }
}

fn parts_of_the_day() {
    use nats_server::auth::claims::sources::{left_of_range, time_of_day};
    use nats_server::base::zone::Zone;
    const MINUTE: i64 = 60_000_000_000;
    let left = |now: &str, start: &str, end: &str| {
        let seconds = |text| time_of_day(text).unwrap();
        let now = Zone::utc().civil((1_700_006_400 + seconds(now)) * 1_000_000_000);
        left_of_range(seconds(start), seconds(end), &now).map(|left| left / MINUTE)
    };
    assert_eq!(left("14:30:00", "09:00:00", "17:00:00"), Some(150));
    assert_eq!(left("08:00:00", "09:00:00", "17:00:00"), None);
    assert_eq!(left("18:00:00", "09:00:00", "17:00:00"), None);
    assert_eq!(left("23:30:00", "22:00:00", "06:00:00"), Some(390));
    assert_eq!(left("05:00:00", "22:00:00", "06:00:00"), Some(60));
    assert_eq!(left("21:00:00", "22:00:00", "06:00:00"), None);
    assert_eq!(left("07:00:00", "22:00:00", "06:00:00"), None);
    assert_eq!(left("01:00:00", "00:00:00", "08:00:00"), Some(420));
}
