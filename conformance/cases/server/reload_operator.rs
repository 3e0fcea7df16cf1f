//! Reloads in operator mode.

use serde_json::json;

use super::auth_callout::user_info;
use crate::Cx;
use crate::cases::jwt::Operator;

crate::cases! {
    "server/reload_test.go",
    wire the_operator_stays => ["TestConfigReloadTrustedOperatorAndTrustedKeysUnsupported"],
    wire another_default_jwt => ["TestConfigReloadDefaultSentinel"],
    wire another_resolver => [],
    better a_new_directory_answers => "reload-resolver",
    wire a_damaged_preload_changes_nothing => [],
}

async fn the_operator_stays(cx: Cx) {
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let memory = operator.memory(&[&account]);
    let (first, rest) = memory.split_once('\n').expect("the operator's line");
    let keys = format!("trusted_keys: [{}]", operator.signer.key());
    for (by, option) in [(first, "TrustedOperator"), (&keys, "TrustedKeys")] {
        let server = cx.server(&format!("{by}\n{rest}")).await;
        let why = server.reload_refused(rest).await;
        assert!(why.contains(&format!("not supported for {option}")), "{why}");
        account.user(json!({})).connect(&server).await;
    }
}

async fn another_default_jwt(cx: Cx) {
    crate::exercises!("config_keys", "top|default_sentinel");
    let operator = Operator::new();
    let (account, system) = (operator.account(json!({})), operator.account(json!({})));
    let config =
        format!("{}system_account: {}\n", operator.memory(&[&account, &system]), system.key());
    let bearer = || account.user(json!({"nats": {"bearer_token": true}}));
    let (first, second) = (bearer(), bearer());
    let with = |jwt: &str| format!("{config}default_sentinel: {jwt}\n");
    let server = cx.server(&with(&first.jwt)).await;
    let who = async || {
        let mut c = server.raw_connected().await;
        user_info(&mut c).await["user"].clone()
    };
    assert_eq!(who().await, first.signer.key());
    server.reload(&with(&second.jwt)).await;
    assert_eq!(who().await, second.signer.key());
}

const FULL: &str = "resolver: { type: full, dir: '{dir}/jwt' }";

async fn another_resolver(cx: Cx) {
    crate::exercises!("config_keys", "resolver|type");
    let operator = Operator::new();
    let [system, first, second] = [(); 3].map(|()| operator.account(json!({})));
    let [with_first, with_second] = [&first, &second].map(|account| {
        format!("{}system_account: {}\n", operator.memory(&[&system, account]), system.key())
    });
    let server = cx.server(&with_first).await;
    server.allow_errors("authentication error");
    let mut c = first.user(json!({})).connect(&server).await;
    server.reload(&with_second.replace("resolver: MEMORY", FULL)).await;
    c.flush().await;
    second.user(json!({})).connect(&server).await;
    server.reload(&with_first).await;
    c.flush().await;
    second.user(json!({})).refused(&server).await;
}

async fn a_new_directory_answers(cx: Cx) {
    let operator = Operator::new();
    let system = operator.account(json!({}));
    let config = format!("{}system_account: {}\n", operator.memory(&[&system]), system.key());
    let server = cx.server(&config).await;
    server.reload(&config.replace("resolver: MEMORY", FULL)).await;
    let mut c = server.raw().await;
    let mut options = system.user(json!({})).options(&c.info().await);
    options["headers"] = json!(true);
    options["no_responders"] = json!(true);
    c.connect(options).await;
    c.send("SUB answer 1\r\nPUB $SYS.REQ.CLAIMS.LIST answer 0\r\n\r\n").await;
    assert_eq!(c.read_msg().await.payload.contains(&system.key()), !cx.on_upstream());
}

async fn a_damaged_preload_changes_nothing(cx: Cx) {
    crate::exercises!("config_keys", "top|resolver_preload");
    let operator = Operator::new();
    let [idle, mut damaged] = [(); 2].map(|()| operator.account(json!({})));
    let server = cx.server(&operator.memory(&[&idle])).await;
    let [(claims, _), (_, signature)] = [&damaged, &idle].map(|a| a.jwt.rsplit_once('.').unwrap());
    for jwt in [format!("{claims}.{signature}"), idle.user(json!({})).jwt] {
        damaged.jwt = jwt;
        let config = operator.memory(&[&damaged, &idle]) + "max_payload: 777";
        let why = server.reload_refused(&config).await;
        assert!(why.contains("invalid account JWT"), "{why}");
        assert!(cx.check_config(&config).await.stderr.contains("invalid account JWT"));
    }
    assert_ne!(server.varz().await["max_payload"], 777);
    idle.user(json!({})).connect(&server).await;
}
