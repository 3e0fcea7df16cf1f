//! Leaf connections when the configuration or the claims of their users change.

use crate::Cx;
use crate::cases::jwt::{Operator, Realm, Signer, User, now};
use crate::cases::leafs::{hub, is_told, joined, leafs, node, passes, url};
use crate::cases::peers::{leaf, leaf_port, route, route_to, settle};
use crate::cases::server::accounts::enter;
use crate::cases::sites::{next_json, subscribed, with_system};
use crate::cases::traffic::{barrier, crossing, meshed};
use crate::kit::tls::Authority;
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port};
use nats_server::auth::nkey::Kind;
use serde_json::json;

crate::cases! {
    "server/reload_test.go",
    cluster what_a_reload_may_not_change => ["TestConfigReloadLeafNodeUnsupportedChangesFail"],
    cluster remotes_are_switched_quickly => ["server/norace_2_test.go::TestNoRaceQuickMultipleConfigReloadRemoteLeafNoDuplicate"],
    cluster another_nkey => ["TestConfigReloadRemoteLeafNodeNkeyChange"],
    cluster connections_outlive_reloads => ["TestConfigReloadLeafNodeWithTLS", "TestConfigReloadLeafNodeCompressionS2Auto"],
    better a_reload_without_the_user => "leaf-user-removed",
    better a_reload_with_other_permissions => "leaf-user-removed",
    better a_token_is_no_user_name => "secrets-in-traces",
    wire a_user_that_new_claims_refuse => [],
    wire revoked_and_expired_users => [],
    cluster wildcards_over_allowed_subjects => ["test/leafnode_test.go::TestLeafNodeOperatorAndPermissions"],
    better denied_imports_and_exports => "deny-imports-one-way",
    cluster isolation_hides_only_interest => [],
    cluster the_limit_counts_the_whole_cluster => ["test/leafnode_test.go::TestLeafNodeConnectionLimitsCluster"],
    cluster permissions_arrive_during_traffic => ["server/leafnode_test.go::TestLeafNodePermissionsConcurrentAccess"],
    wire answers_with_a_gateway_prefix => ["server/leafnode_test.go::TestLeafNodeHubSideLMSGHonorsAllowResponsesGatewayRouted"],
    not_applicable "TestConfigReloadGetRemoteLeafOpts" => "checks the order in which a private helper leaves a slice",
    not_applicable "server/leafnode_test.go::TestLeafNodeWSFIPSValidation" => "is about the FIPS mode of Go's runtime",
}

async fn what_a_reload_may_not_change(cx: Cx) {
    let hub = hub(&cx, "", "").await;
    let url = url(&hub, "").await;
    let config = format!(
        "leafnodes {{ host: 127.0.0.1, port: -1, remotes: [{{url: '{url}', deny_imports: [foo], deny_exports: [bar]}}] }}"
    );
    let server = cx.server(&config).await;
    joined(&server, 1).await;
    let remote = format!("remote urls=[\"{url}\"], account=\"$G\"");
    for (old, new, why) in [
        (
            "port: -1",
            &*format!("port: {}", free_port()),
            "LeafNode: field \"Port\": old=".to_owned(),
        ),
        (
            "[bar]",
            "[bar], hub: true",
            format!("LeafNode: {remote}: field \"Hub\": old=false, new=true"),
        ),
        ("[foo]", "[x]", format!("{remote}: field \"DenyImports\": old=[foo], new=[x]")),
        ("[bar]", "[x]", format!("{remote}: field \"DenyExports\": old=[bar], new=[x]")),
        ("}]", &format!("}}, {{url: '{url}'}}]"), format!("duplicate {remote}")),
    ] {
        let refusal = server.reload_refused(&config.replace(old, new)).await;
        assert!(refusal.contains(&why), "{refusal}");
    }
}

fn with_remotes(remotes: &str) -> String {
    format!("no_sys_acc: true\nleafnodes {{ reconnect: '100ms', remotes: [{remotes}] }}")
}

async fn remotes_are_switched_quickly(cx: Cx) {
    crate::exercises!("gap_areas", "12.3", "12.7");
    let hub = hub(&cx, "", "").await;
    let on = format!("{{url: '{}'}}", url(&hub, "").await);
    // It starts without any remote.
    let server = node(&cx, "", "").await;
    for off in [on.replace('}', ", disabled: true}"), String::new()] {
        for _ in 0..5 {
            server.reload(&with_remotes(&off)).await;
            joined(&hub, 0).await;
            server.reload(&with_remotes(&on)).await;
            joined(&hub, 1).await;
        }
        passes((&hub, ""), (&server, ""), "foo").await;
    }
    assert!(!hub.log().contains("Duplicate Remote"));
}

async fn another_nkey(cx: Cx) {
    let issuer = Signer::new(Kind::Account);
    let [known, other] = [(); 2].map(|()| User::signed_by(&issuer, json!({})));
    let hub = hub(&cx, &format!("authorization {{ nkey: {} }}", known.signer.key()), "").await;
    hub.allow_errors("authentication error");
    let url = url(&hub, "").await;
    let remote = |user: &User| {
        let credentials = user.credentials();
        let seed = credentials.lines().find(|line| line.starts_with("SU")).unwrap();
        format!("{{url: '{url}', nkey: {seed}}}")
    };
    let server = node(&cx, &remote(&other), "").await;
    server.allow_errors("Leafnode Error 'Authorization Violation'");
    hub.log_line("authentication error").await;
    server.reload(&with_remotes(&remote(&known))).await;
    passes((&hub, ""), (&server, ""), "foo").await;
}

async fn connections_outlive_reloads(cx: Cx) {
    crate::exercises!("gap_areas", "12.1");
    let authority = Authority::new(cx.dir(), "ca");
    let tls = |name: &str| {
        let own = authority.issue(&[name, "127.0.0.1"]);
        format!(
            "tls {{ cert_file: {:?}, key_file: {:?}, ca_file: {:?} }}",
            own.cert,
            own.key,
            authority.ca()
        )
    };
    let config = |name, rtts| {
        let compression = format!("compression {{ mode: s2_auto, rtt_thresholds: [{rtts}] }}");
        format!("leafnodes {{ listen: '127.0.0.1:-1', {compression}, {} }}", tls(name))
    };
    let hub = cx.server(&config("first", "'5s', '6s', '7s'")).await;
    hub.allow_failed_writes();
    let url = url(&hub, "").await;
    let remote = |name| format!("{{url: '{url}', compression: s2_fast, {}}}", tls(name));
    let server = node(&cx, &remote("second"), "").await;
    joined(&hub, 1).await;
    let before = leafs(&hub).await.remove(0);
    hub.reload(&config("third", "'6s', '7s', '8s'")).await;
    server.reload(&with_remotes(&remote("fourth"))).await;
    passes((&hub, ""), (&server, ""), "foo").await;
    let after = leafs(&hub).await.remove(0);
    assert_eq!((&after["id"], &after["compression"]), (&before["id"], &before["compression"]));
}

async fn a_reload_without_the_user(cx: Cx) {
    let config = |more| {
        format!(
            "leafnodes {{ listen: '127.0.0.1:-1' }}\naccounts {{ A {{ users: [{more} {{user: a, password: a}}] }} }}"
        )
    };
    let hub = cx.server(&config("{user: b, password: b},")).await;
    hub.allow_failed_writes();
    hub.allow_errors("authentication error");
    let mut staying = leaf(&hub, json!({"user": "a", "pass": "a"})).await;
    let mut removed = leaf(&hub, json!({"user": "b", "pass": "b"})).await;
    hub.reload(&config("")).await;
    match cx.on_upstream() {
        true => settle(&mut removed).await,
        false => assert!(removed.read_to_close().await.contains("Authorization Violation")),
    }
    settle(&mut staying).await;
}

async fn a_reload_with_other_permissions(cx: Cx) {
    let config = |denied| {
        format!(
            "leafnodes {{ listen: '127.0.0.1:-1' }}\naccounts {{ A {{ users: [
                {{user: a, password: a, permissions: {{publish: {{deny: old}}}}}}
                {{user: b, password: b, permissions: {{publish: {{deny: {denied}}}}}}}
            ] }} }}"
        )
    };
    let hub = cx.server(&config("old")).await;
    let mut same = leaf(&hub, json!({"user": "a", "pass": "a"})).await;
    let mut changed = leaf(&hub, json!({"user": "b", "pass": "b"})).await;
    hub.reload(&config("new")).await;
    match cx.on_upstream() {
        true => settle(&mut changed).await,
        false => assert!(!changed.read_to_close().await.contains("-ERR")),
    }
    settle(&mut same).await;
}

/// A leaf node sends the token of its URL in both fields.
async fn a_token_is_no_user_name(cx: Cx) {
    let config =
        "trace: true, leafnodes { listen: '127.0.0.1:-1' }\n".to_owned() + &with_system("");
    let hub = cx.server(&config).await;
    hub.allow_errors("authentication error");
    let mut events = subscribed(enter(&hub, "sys").await, &["$SYS.SERVER.*.CLIENT.AUTH.ERR"]).await;
    let mut raw = Raw::tcp(([127, 0, 0, 1], leaf_port(&hub).await).into()).await;
    raw.connect(json!({"user": "s3cr3t", "auth_token": "s3cr3t"})).await;
    let event = next_json(&mut events).await.to_string();
    assert!(hub.log_line("authentication error").await.contains(" - lid:"));
    for shown in [event, hub.log()] {
        assert_eq!(shown.contains("s3cr3t"), cx.on_upstream(), "{shown}");
    }
}

async fn a_user_that_new_claims_refuse(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    let realm = Realm::start(&cx, "leafnodes { listen: '127.0.0.1:-1' }").await;
    realm.server.allow_errors("authentication error");
    let account = realm.operator.account(json!({}));
    realm.push(&account.jwt).await;
    let user = account.user(json!({"nats": {"bearer_token": true}}));
    let mut bearer = leaf_of_user(&realm.server, &user).await;
    realm.update(&account, json!({"nats": {"limits": {"disallow_bearer": true}}})).await;
    assert!(bearer.read_to_close().await.contains("Authorization Violation"));
    realm.server.log_line("authentication error").await;
}

async fn leaf_of_user(hub: &Server, user: &User) -> Raw {
    let mut raw = Raw::tcp(([127, 0, 0, 1], leaf_port(hub).await).into()).await;
    let options = user.options(&raw.info().await);
    raw.connect(options).await;
    settle(&mut raw).await;
    raw
}

async fn revoked_and_expired_users(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    let realm = Realm::start(&cx, "leafnodes { listen: '127.0.0.1:-1' }").await;
    let account = realm.operator.account(json!({}));
    realm.push(&account.jwt).await;
    let mut expiring = leaf_of_user(&realm.server, &account.user(json!({"exp": now() + 3}))).await;
    let mut staying = leaf_of_user(&realm.server, &account.user(json!({}))).await;
    let user = account.user(json!({}));
    let mut revoked = leaf_of_user(&realm.server, &user).await;
    assert!(expiring.read_to_close().await.contains("-ERR 'User Authentication Expired'"));
    realm.update(&account, json!({"nats": {"revocations": {user.signer.key(): now()}}})).await;
    assert!(revoked.read_to_close().await.contains("-ERR 'User Authentication Revoked'"));
    settle(&mut staying).await;
}

async fn wildcards_over_allowed_subjects(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    const ALL: [&str; 4] = ["foo", "bar", "baz", "other"];
    let realm = Realm::start(&cx, "leafnodes { listen: '127.0.0.1:-1' }").await;
    let account = realm.operator.account(json!({}));
    realm.push(&account.jwt).await;
    let user = account.user(json!({"nats": {
        "pub": {"allow": ["foo", "barrier.>"]}, "sub": {"allow": ["bar", "baz", "barrier.>"]},
    }}));
    let file = cx.file("leaf.creds", &user.credentials());
    let remote = format!("{{url: '{}', credentials: {file:?}}}", url(&realm.server, "").await);
    let server = node(&cx, &remote, "").await;
    let mut above = account.user(json!({})).connect(&realm.server).await;
    let mut below = server.raw_connected().await;
    above.send("SUB * 1\r\n").await;
    assert_eq!(crossing(&mut below, &mut above, &ALL).await, ["foo"]);
    below.send("SUB * 1\r\n").await;
    assert_eq!(crossing(&mut above, &mut below, &ALL).await, ["bar", "baz"]);
}

async fn denied_imports_and_exports(cx: Cx) {
    crate::exercises!(
        "config_keys",
        "leafnodes.remotes[]|deny_imports",
        "leafnodes.remotes[]|deny_exports"
    );
    const ALL: [&str; 3] = ["import", "export", "free"];
    let hub = hub(&cx, "", "").await;
    let remote = format!(
        "{{url: '{}', deny_imports: [import], deny_exports: [export]}}",
        url(&hub, "").await
    );
    let server = node(&cx, &remote, "").await;
    let literal = "SUB import 1\r\nSUB export 2\r\nSUB free 3\r\n";
    for (subs, both_ways) in [(literal, false), ("SUB * 1\r\n", cx.on_upstream())] {
        let upwards: &[&str] = if both_ways { &["free"] } else { &["import", "free"] };
        let (mut above, mut below) = (hub.raw_connected().await, server.raw_connected().await);
        above.send(subs).await;
        assert_eq!(crossing(&mut below, &mut above, &ALL).await, upwards, "{subs}");
        below.send(subs).await;
        assert_eq!(crossing(&mut above, &mut below, &ALL).await, ["export", "free"], "{subs}");
    }
}

async fn isolation_hides_only_interest(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes|isolate_leafnode_interest");
    let hub = hub(&cx, "isolate_leafnode_interest: true", "").await;
    let remote = format!("{{url: '{}'}}", url(&hub, "").await);
    let (one, two) = (node(&cx, &remote, "").await, node(&cx, &remote, "").await);
    let (mut from, mut to) = (one.raw_connected().await, two.raw_connected().await);
    let mut between = hub.raw_connected().await;
    to.send("SUB hidden 1\r\nSUB shared 2\r\n").await;
    between.send("SUB shared 1\r\n").await;
    barrier(&mut between, &mut to).await;
    assert_eq!(crossing(&mut from, &mut between, &["hidden", "shared"]).await, ["shared"]);
    assert_eq!(leafs(&hub).await[0]["is_isolated"], true);
    assert!(!is_told(&one, "hidden").await);
    assert_eq!(to.read_msg().await.subject, "shared");
}

async fn the_limit_counts_the_whole_cluster(cx: Cx) {
    let operator = Operator::new();
    let (system, account) =
        (operator.account(json!({})), operator.account(json!({"nats": {"limits": {"leaf": 4}}})));
    let (user, mut hubs) = (account.user(json!({})), Vec::<Server>::new());
    for _ in 0..2 {
        let config = format!(
            "{}\nsystem_account: {}\nleafnodes {{ listen: '127.0.0.1:-1' }}\n\
             cluster {{ name: C, listen: '127.0.0.1:-1', routes: [{}] }}",
            operator.memory(&[&system, &account]),
            system.key(),
            hubs.first().map(route_to).unwrap_or_default()
        );
        hubs.push(cx.server(&config).await);
    }
    meshed(&hubs, &[4; 2]).await;
    let (mut admitted, mut watchers) = (Vec::new(), Vec::new());
    for hub in &hubs {
        hub.allow_lost_peers();
        hub.allow_errors("maximum account active connections exceeded");
        let mut watcher = system.user(json!({})).connect(hub).await;
        watcher.send(format!("SUB $SYS.ACCOUNT.{}.SERVER.CONNS 1\r\n", account.key())).await;
        settle(&mut watcher).await;
        watchers.push(watcher);
    }
    for hub in hubs.iter().chain(&hubs) {
        admitted.push(leaf_of_user(hub, &user).await);
    }
    for (hub, watcher) in hubs.iter().zip(&mut watchers) {
        let own = hub.varz().await["server_id"].to_string();
        eventually(PATIENCE, async || {
            let event = watcher.read_msg().await.payload;
            event.contains("\"leafnodes\":2") && !event.contains(&own)
        })
        .await;
        let mut surplus = Raw::tcp(([127, 0, 0, 1], leaf_port(hub).await).into()).await;
        let options = user.options(&surplus.info().await);
        surplus.connect(options).await;
        assert!(
            surplus.read_to_close().await.contains("maximum account active connections exceeded")
        );
        joined(hub, 2).await;
    }
}

async fn permissions_arrive_during_traffic(cx: Cx) {
    let (hub, server) = (hub(&cx, "", "").await, node(&cx, "", "").await);
    let traffic = async |server: &Server, own: &str, other: &str| {
        let mut client = server.raw_connected().await;
        client.send(format!("SUB {own}.* 1\r\n")).await;
        for n in 0.. {
            client.send(format!("PUB {other}.{n} 0\r\n\r\n")).await;
            settle(&mut client).await;
        }
    };
    let joining = async {
        let remote =
            format!("{{url: '{}', deny_imports: bar, deny_exports: foo}}", url(&hub, "").await);
        server.reload(&with_remotes(&remote)).await;
        let is_busy = |leaf: &serde_json::Value| {
            ["in_msgs", "out_msgs"].iter().all(|way| leaf[way].as_u64() > Some(100))
        };
        eventually(PATIENCE, async || leafs(&hub).await.iter().any(is_busy)).await;
    };
    tokio::select! {
        () = traffic(&hub, "above", "below") => {}
        () = traffic(&server, "below", "above") => {}
        () = joining => {}
    }
}

/// `allow_responses` covers the reply subject as the leaf node got it.
async fn answers_with_a_gateway_prefix(cx: Cx) {
    let more = "cluster { name: C, listen: '127.0.0.1:-1' }
        authorization { users: [{user: a, password: a, permissions: {publish: ask, subscribe: ask, allow_responses: true}}] }";
    let hub = hub(&cx, "", more).await;
    let (mut below, mut beside) =
        (leaf(&hub, json!({"user": "a", "pass": "a"})).await, route(&hub, "other").await);
    below.send("LS+ ask\r\n").await;
    settle(&mut below).await;
    let reply = "_GR_.AAAAAA.BBBBBB.inbox";
    beside.send(format!("RS+ $G {reply}\r\nRMSG $G ask {reply} 0\r\n\r\n")).await;
    while below.read_line().await != format!("LMSG ask {reply} 0") {}
    below.send(format!("LMSG {reply} 2\r\nok\r\n")).await;
    while beside.read_line().await != format!("RMSG $G {reply} 2") {}
}
