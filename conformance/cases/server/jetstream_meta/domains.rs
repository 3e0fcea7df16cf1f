//! JetStream on the other side of a leaf connection, reached by its domain or by default.

use super::assets::{ask_at, peers_of, placed, tags};
use super::sites::{ACCOUNTS, Sites, formed, launch, login, login_with, remotes};
use crate::Cx;
use crate::cases::jwt::{Account, Operator};
use crate::cases::leafs::{joined, told};
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION};
use crate::cases::server::jetstream_cluster::js::{Js, next, next_json, stream};
use crate::kit::eventually;
use async_nats::RequestErrorKind;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_leafnode_test.go",
    cluster a_default_domain => ["TestJetStreamLeafNodeDefaultDomainCfg"],
    cluster a_default_domain_between_clusters => ["TestJetStreamLeafNodeDefaultDomainClusterBothEnds"],
    cluster a_default_domain_of_an_operator => ["TestJetStreamLeafNodeDefaultDomainJwtExplicit"],
    cluster restricted_credentials => ["TestJetStreamLeafNodeJwtPermsAndJSDomains", "TestJetStreamLeafNodeCredsDenies"],
    cluster an_imported_domain => ["TestJetStreamLeafNodeSvcImportExportCycle"],
    cluster one_name_in_two_domains => ["TestJetStreamLeafNodeUniqueServerNameCrossJSDomain"],
}

async fn has_no_jetstream(js: &Js) {
    let answer = js.client.request("$JS.API.STREAM.CREATE.none", r#"{"name":"none"}"#.into()).await;
    assert_eq!(answer.unwrap_err().kind(), RequestErrorKind::NoResponders);
}

/// Adds a leaf node whose JetStream the hub may use by default. Without a domain, both sides must say so.
fn offering(sites: &mut Sites, domain: &str, links: &str) {
    let default = if domain.is_empty() { "default_js_domain { A: '' }" } else { "" };
    sites.site("L", 1, &format!("domain: '{domain}'"), links, &format!("{ACCOUNTS}{default}"));
}

/// Restarts server 0 with a changed configuration, and waits for its leaf connections.
async fn change_hub(servers: &mut Cluster, from: &str, to: &str, links: usize) {
    servers.stop(0).await;
    servers.configure(0, from, to);
    launch(servers, 0..1).await;
    joined(servers.server(0), links).await;
}

/// Creates a stream, which has to be the leaf node's stream number `count`.
async fn creates_on_the_leaf(servers: &Cluster, js: &Js, count: u64) {
    placed(js, &format!("S{count}"), 1, json!({"storage": "memory"})).await;
    assert_eq!(servers.server(1).json("/jsz").await["streams"], count);
}

async fn a_default_domain(cx: Cx) {
    crate::exercises!("config_keys", "top|default_js_domain");
    for (domain, users) in
        [("d", &["a"][..]), ("d", &["a", "sys"]), ("", &["a"]), ("", &["a", "sys"])]
    {
        let mut sites = Sites::default();
        sites.site("H", 1, "enabled: false", "", &ACCOUNTS.replace("jetstream: enabled,", ""));
        let links = remotes(sites.leaf_ports[0], users);
        offering(&mut sites, domain, &links);
        let mut servers = sites.launched(&cx).await;
        joined(servers.server(0), users.len()).await;
        has_no_jetstream(&servers.js(0).await).await;
        change_hub(
            &mut servers,
            "no_auth_user",
            &format!("default_js_domain {{ A: '{domain}' }}\nno_auth_user"),
            users.len(),
        )
        .await;
        creates_on_the_leaf(&servers, &servers.js(0).await, 1).await;
        change_hub(&mut servers, "enabled: false", &format!("domain: '{domain}'"), users.len())
            .await;
        creates_on_the_leaf(&servers, &servers.js(0).await, 2).await;
    }
    let both = cx.file(
        "both.conf",
        &format!("listen: '127.0.0.1:-1'\n{ACCOUNTS}default_js_domain {{ A: d }}"),
    );
    let exit = cx.run(&["-c", both.to_str().unwrap()]).await;
    assert!(
        exit.stderr
            .contains(r#"default_js_domain contains account name "A" with enabled JetStream"#),
        "{}",
        exit.stderr
    );
}

async fn a_default_domain_between_clusters(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("H", 2, "domain: hub", "", &ACCOUNTS.replace("B { ", "B { jetstream: enabled, "));
    let links = remotes(sites.leaf_ports[0], &["a", "b"]);
    sites.site(
        "L",
        2,
        "domain: leaf",
        &links,
        &format!("{ACCOUNTS}default_js_domain {{ B: hub }}"),
    );
    let servers = sites.launched(&cx).await;
    tokio::join!(formed(&servers, 0..2), formed(&servers, 2..4), joined(servers.server(0), 4));
    let js = login(servers.server(2), "b").await;
    assert_eq!(placed(&js, "default", 1, json!({})).await, "H");
    let explicit =
        ask_at(&js, "$JS.hub.API.STREAM.CREATE.explicit", stream("explicit", 1, json!({}))).await;
    assert_eq!(explicit["cluster"]["name"], "H");
    assert_eq!(placed(&servers.js(2).await, "own", 1, json!({})).await, "L");
}

/// A hub in operator mode, its account, and remotes for that and the system account, whose users have
/// these claims.
fn operated(cx: &Cx, jetstream: &str, claims: &Value) -> (Sites, Account, String) {
    let (operator, mut sites) = (Operator::new(), Sites::default());
    let (system, account) = (operator.account(json!({})), operator.account(json!({})));
    sites.site(
        "H",
        1,
        jetstream,
        "",
        &format!("{}system_account: {}", operator.memory(&[&system, &account]), system.key()),
    );
    let remote = |local: &str, account: &Account| {
        let file = cx.file(&account.key(), &account.user(claims.clone()).credentials());
        format!(
            "{{ url: 'nats://127.0.0.1:{}', account: '{local}', credentials: {file:?}, first_info_timeout: '30s' }}\n",
            sites.leaf_ports[0]
        )
    };
    let links = remote("A", &account) + &remote("$SYS", &system);
    (sites, account, links)
}

async fn a_default_domain_of_an_operator(cx: Cx) {
    for domain in ["d", ""] {
        let (mut sites, account, links) = operated(&cx, "enabled: false", &json!({}));
        offering(&mut sites, domain, &links);
        let mut servers = sites.launched(&cx).await;
        joined(servers.server(0), 2).await;
        has_no_jetstream(&login_with(servers.server(0), &account).await).await;
        let default =
            format!("default_js_domain {{ {}: '{domain}' }}\nsystem_account", account.key());
        change_hub(&mut servers, "system_account", &default, 2).await;
        creates_on_the_leaf(&servers, &login_with(servers.server(0), &account).await, 1).await;
    }
}

async fn restricted_credentials(cx: Cx) {
    let denies =
        json!({"nats": {"pub": {"deny": ["up.denied"]}, "sub": {"deny": ["down.denied"]}}});
    let (mut sites, account, links) = operated(&cx, "domain: hub", &denies);
    offering(
        &mut sites,
        "leaf",
        &links.replace("'$SYS'", "'$SYS', deny_imports: x, deny_exports: y"),
    );
    let servers = sites.launched(&cx).await;
    for line in [
        "LeafNode Remote for Account A uses credentials file",
        "LeafNode Remote for System Account uses credentials file",
        "Remote for System Account uses restricted export permissions",
        "Remote for System Account uses restricted import permissions",
    ] {
        servers.server(1).log_line(line).await;
    }
    let clients = [login_with(servers.server(0), &account).await, servers.js(1).await];
    for (from, way) in [(0, "down"), (1, "up")] {
        let all = format!("{way}.*");
        let mut sub = clients[1 - from].subscribe(&all).await;
        told(servers.server(from), &all, true).await;
        for end in ["denied", "allowed"] {
            clients[from].client.publish(format!("{way}.{end}"), end.into()).await.unwrap();
        }
        assert_eq!(next(&mut sub).await.payload, "allowed");
    }
}

async fn an_imported_domain(cx: Cx) {
    let exports = "A { exports: [{ service: S }, { service: '_INBOX.>' }, { service: '$JS.leaf.API.>', response_type: stream }], ";
    let imports = "B { jetstream: enabled, imports: [{ service: { account: A, subject: S } }, \
        { service: { account: A, subject: '_INBOX.>' } }, \
        { service: { account: A, subject: '$JS.leaf.API.>' }, to: 'JS.a@leaf.API.>' }], ";
    let (accounts, mut sites) =
        (ACCOUNTS.replace("A { ", exports).replace("B { ", imports), Sites::default());
    sites.site("H", 1, "enabled: false", "", &accounts);
    sites.site("L", 1, "domain: leaf", &remotes(sites.leaf_ports[0], &["a"]), &accounts);
    let servers = sites.launched(&cx).await;
    joined(servers.server(1), 1).await;
    let js = login(servers.server(1), "b").await;
    ask_at(&js, "JS.a@leaf.API.STREAM.CREATE.S", stream("S", 1, json!({}))).await;
    assert_eq!(js.publish("S", "once").await, 1);
    assert_eq!(servers.js(1).await.info("S").await["state"]["messages"], 1);
}

async fn one_name_in_two_domains(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("H", 2, "domain: hub", "", ACCOUNTS);
    sites.site("L", 1, "domain: leaf", &remotes(sites.leaf_ports[0], &["a", "sys"]), ACCOUNTS);
    let mut servers = sites.unstarted(&cx);
    launch(&mut servers, 0..2).await;
    let leader = formed(&servers, 0..2).await;
    let (js, sys) = (servers.js(leader).await, servers.sys(leader).await);
    placed(&js, "before", 2, json!({})).await;
    let mut events = sys.subscribe("$SYS.SERVER.*.STATSZ").await;
    servers.configure(2, "server_name: S-2", "server_name: S-1");
    launch(&mut servers, 2..3).await;
    let id = servers.server(2).varz().await["server_id"].take();
    eventually(ELECTION, async || {
        let server = next_json(&mut events).await["server"].take();
        assert_eq!(server["domain"], if server["id"] == id { "leaf" } else { "hub" });
        server["id"] == id
    })
    .await;
    // The leader has not taken the leaf node's statistics for those of its own peer.
    assert_eq!(peers_of(&js.stream("after", 2, tags(&["site:H"])).await), [0, 1]);
}
