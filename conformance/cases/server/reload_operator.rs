//! Reloads in operator mode.

use serde_json::json;

use super::auth_callout::user_info;
use crate::Cx;
use crate::cases::jwt::Operator;

crate::cases! {
    "server/reload_test.go",
    wire the_operator_stays => ["TestConfigReloadTrustedOperatorAndTrustedKeysUnsupported"],
    wire another_default_jwt => ["TestConfigReloadDefaultSentinel"],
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
