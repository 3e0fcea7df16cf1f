//! Accounts that the servers of a cluster fetch from a web server.

use super::assets::{in_site, insist, placed, tags};
use super::loads::linked;
use super::sites::{Sites, formed, login_with};
use crate::Cx;
use crate::cases::jwt::{Account, Operator, now};
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, name};
use crate::cases::server::jwt::web;
use crate::kit::{PATIENCE, eventually};
use futures_util::{FutureExt, StreamExt};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_jwt_test.go",
    cluster only_members_fetch_an_account => ["TestJetStreamAccountResolverNoFetchIfNotMember"],
    cluster an_expired_account_keeps_no_server_unready => [],
    cluster across_a_gateway => ["TestJetStreamJWTSysAccUpdateMixedMode", "server/norace_1_test.go::TestNoRaceFetchAccountDoesNotRegisterAccountTwice"],
}

/// The system account, and one with JetStream.
fn accounts(operator: &Operator) -> [Account; 2] {
    let limits = json!({"disk_storage": 1 << 20, "streams": -1});
    [json!({"iat": now() - 10}), json!({"nats": {"limits": limits}})]
        .map(|claims| operator.account(claims))
}

fn resolving(operator: &Operator, system: &Account, url: &str) -> String {
    format!(
        "operator: {}\nsystem_account: {}\nresolver: URL(\"{url}\")",
        operator.jwt,
        system.key()
    )
}

/// The assignments are forwarded to the meta group, since a client's request would make its account
/// known.
async fn only_members_fetch_an_account(cx: Cx) {
    let (operator, mut sites) = (Operator::new(), Sites::default());
    let [system, account] = accounts(&operator);
    let (url, asked) = web(&[&system, &account], Duration::ZERO).await;
    sites.site("C", 3, "", "", &resolving(&operator, &system, &url));
    let servers = sites.launched(&cx).await;
    let leader = servers.ready().await;
    let js = login_with(servers.server(leader), &account).await;
    placed(&js, "before", 1, tags(&[&name(leader)])).await;
    let (sys, stranger) =
        (login_with(servers.server(leader), &system).await, operator.account(json!({})));
    let assignment = json!({
        "client": {"acc": stranger.key()},
        "stream": {"name": "S", "storage": "file", "num_replicas": 1},
        "group": {"name": "S-R1F-absent", "peers": ["absentee"], "store": "file"},
        "sync": "$JSC.SYNC.absent",
    });
    let applied = async |at| {
        servers.server(at).json("/raftz").await[system.key()]["_meta_"]["applied"].as_u64()
    };
    let before = applied(leader).await;
    sys.client.publish("$NRG.P._meta_", format!("\0{assignment}").into()).await.unwrap();
    for at in 0..3 {
        eventually(ELECTION, async || applied(at).await > before).await;
    }
    placed(&js, "after", 3, json!({})).await;
    let asked = asked.lock().unwrap().concat();
    assert!(asked.contains(&account.key()) && !asked.contains(&stranger.key()), "{asked}");
}

/// The account expires while one of its stream's servers is down.
async fn an_expired_account_keeps_no_server_unready(cx: Cx) {
    crate::exercises!("http_fields", "/healthz|status");
    let (operator, mut sites) = (Operator::new(), Sites::default());
    let [system, mut account] = accounts(&operator);
    let (url, _) = web(&[&system, &account], Duration::ZERO).await;
    sites.site("C", 3, "", "", &resolving(&operator, &system, &url));
    let mut servers = sites.launched(&cx).await;
    servers.ready().await;
    placed(&login_with(servers.server(0), &account).await, "S", 3, json!({})).await;
    servers.healthy(2).await;
    servers.stop(2).await;
    account.jwt = operator.sign(&account, json!({"exp": now() - 5}));
    let (later, asked) = web(&[&system, &account], Duration::ZERO).await;
    servers.configure(2, &url, &later);
    servers.start(2).await;
    servers.ready().await;
    servers.healthy(2).await;
    assert!(asked.lock().unwrap().contains(&account.key()));
}

async fn across_a_gateway(cx: Cx) {
    let (operator, mut sites) = (Operator::new(), Sites::default());
    let [system, account] = accounts(&operator);
    let (url, _) = web(&[&system, &account], Duration::from_millis(100)).await;
    sites.site("A", 1, "enabled: false", "", &resolving(&operator, &system, &url));
    sites.site("B", 3, "", "", &resolving(&operator, &system, &url));
    sites.join_by_gateways();
    let servers = linked(&sites, &cx).await;
    formed(&servers, 1..4).await;
    // The gateway and a client make a server fetch the account at the same time.
    let js = login_with(servers.server(0), &account).await;
    js.client.publish("news", "".into()).await.unwrap();
    let near = login_with(servers.server(1), &account).await;
    let mut news = near.subscribe("news").await;
    eventually(PATIENCE, async || {
        js.client.publish("news", "".into()).await.unwrap();
        news.next().now_or_never().is_some()
    })
    .await;

    assert_eq!(placed(&js, "S", 3, in_site("B")).await, "B");
    let (id, sys) =
        (js.client.server_info().client_id, login_with(servers.server(0), &system).await);
    let renewed = operator.sign(&system, json!({"name": "renewed"}));
    sys.client
        .request(format!("$SYS.REQ.ACCOUNT.{}.CLAIMS.UPDATE", system.key()), renewed.clone().into())
        .await
        .unwrap();
    for at in 0..4 {
        let path = format!("/accountz?acc={}", system.key());
        eventually(PATIENCE, async || {
            servers.server(at).json(&path).await["account_detail"]["jwt"] == renewed
        })
        .await;
    }
    for client in [&js, &near] {
        assert_eq!(insist(client, "INFO", Value::Null).await["streams"], 1);
    }
    assert_eq!(js.client.server_info().client_id, id);
}
