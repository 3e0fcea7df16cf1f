//! Reloads of pools, dedicated routes and compression.

use crate::Cx;
use crate::cases::jwt::Operator;
use crate::cases::peers::{introduce, other_server, route_to, settle};
use crate::cases::traffic::{barrier, crossing, log_in, meshed, received, round_trip, routes_of};
use crate::kit::target::ORACLE_VERSION;
use crate::kit::tls::Authority;
use crate::kit::{PATIENCE, Raw, Server, Target, eventually, free_port};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

crate::cases! {
    "server/reload_test.go",
    cluster accounts_move_between_routes => ["TestConfigReloadRoutePoolAndPerAccount"],
    cluster accounts_move_in_a_mixed_cluster => [],
    cluster subscribing_while_an_account_moves => ["TestConfigReloadRoutePoolAndPerAccountNoDuplicateSub", "TestConfigReloadRoutePoolAndPerAccountNoPanicIfFirstAdded"],
    cluster beside_a_server_without_pools => ["TestConfigReloadRoutePoolAndPerAccountWithOlderServer"],
    cluster pools_are_turned_off => ["TestConfigReloadRoutePoolCannotBeDisabledIfAccountsPresent"],
    cluster dedicated_routes_in_operator_mode => ["server/routes_test.go::TestRoutePoolAndPerAccountOperatorMode"],
    cluster compression_changes => ["TestConfigReloadRouteCompression", "TestConfigReloadRouteCompressionS2Auto"],
    wire old_servers_reconnect_for_permissions => ["TestConfigReloadClusterPermsOldServer"],
    cluster a_certificate_is_unpinned => ["test/tls_test.go::TestTLSPinnedCertsRoute"],
    cluster publishing_through_reloads => ["server/norace_1_test.go::TestNoRaceRoutePoolAndPerAccountConfigReload"],
    cluster a_route_to_a_server_that_called_first => ["server/routes_test.go::TestRoutePoolWithOlderServerConnectAndReconnect", "server/routes_test.go::TestRouteReconnectAfterDuplicateRouteUpgrade"],
    cluster latency_over_pools_and_dedicated_routes => ["server/routes_test.go::TestRoutePoolAndPerAccountWithServiceLatencyNoDataRace"],
    better an_account_that_one_server_adds_first => "interest-before-account",
}

const ACCOUNTS: &str = "accounts {
    A { users: [{user: a, password: a}] }
    B { users: [{user: b, password: b}] }
    C { users: [{user: c, password: c}] }
}";

/// Servers with a route to the first one.
struct Seeded {
    servers: Vec<Server>,
    /// The configuration outside of the `cluster` block.
    top: String,
}

impl Seeded {
    /// One server for each addition to the `cluster` block.
    async fn start(cx: &Cx, top: &str, blocks: &[&str]) -> Self {
        let mut cluster = Self { servers: Vec::new(), top: top.to_owned() };
        for block in blocks {
            cluster.add(cx, cx.target(), block).await;
        }
        cluster
    }

    async fn add(&mut self, cx: &Cx, target: &Target, block: &str) {
        let config = self.config(self.servers.len(), block);
        let server = cx.launch().config(&config).start_as(target).await;
        // The servers disagree until all have reloaded.
        server.allow_lost_peers();
        for expected in
            ["No route for account", "Not possible to have a dedicated", "Invalid route pool index"]
        {
            server.allow_errors(expected);
        }
        self.servers.push(server);
    }

    fn config(&self, at: usize, block: &str) -> String {
        let routes = if at == 0 { String::new() } else { route_to(&self.servers[0]) };
        format!(
            "server_name: s{at}\n{}\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}]\n{block}\n}}",
            self.top
        )
    }

    async fn change(&self, which: &[usize], block: &str) {
        for &at in which {
            self.servers[at].reload(&self.config(at, block)).await;
        }
    }

    /// The ids of the first server's routes with this value in a field of `/routez`.
    async fn ids(&self, field: &str, value: Value) -> BTreeSet<u64> {
        let routes = routes_of(&self.servers[0]).await.into_iter();
        routes
            .filter(|route| route[field] == value)
            .filter_map(|route| route["rid"].as_u64())
            .collect()
    }

    /// A client on each server, subscribed to `to.<its index>`.
    async fn ring(&self, user: &str) -> Vec<Raw> {
        let mut clients = Vec::new();
        for (at, server) in self.servers.iter().enumerate() {
            clients.push(log_in(server.addr(), user).await);
            clients[at].send(format!("SUB to.{at} 1\r\n")).await;
        }
        clients
    }
}

/// Each client of a ring gets exactly one message from each other one.
async fn all_hear_once(ring: &mut [Raw]) {
    for from in 0..ring.len() {
        for to in 0..ring.len() {
            if let Ok([publisher, subscriber]) = ring.get_disjoint_mut([from, to]) {
                let subject = format!("to.{to}");
                assert_eq!(crossing(publisher, subscriber, &[&subject]).await, [subject]);
            }
        }
    }
}

async fn accounts_move_between_routes(cx: Cx) {
    crate::exercises!("gap_areas", "13.2", "13.3");
    let cluster = Seeded::start(&cx, ACCOUNTS, &["accounts: [A]"; 3]).await;
    meshed(&cluster.servers, &[10; 3]).await;
    let mut rings = [cluster.ring("a").await, cluster.ring("b").await, cluster.ring("c").await];
    let (of_a, pools) =
        (cluster.ids("account", json!("A")).await, cluster.ids("account", Value::Null).await);
    for (block, routes, of_b, same_pools) in [
        ("accounts: [A, B]", 12, 2, 6),
        ("accounts: [A]", 10, 0, 6),
        ("accounts: [A], pool_size: 5", 14, 0, 0),
    ] {
        cluster.change(&[0, 1, 2], block).await;
        meshed(&cluster.servers, &[routes; 3]).await;
        assert_eq!(cluster.ids("account", json!("A")).await, of_a, "{block}");
        assert_eq!(cluster.ids("account", json!("B")).await.len(), of_b, "{block}");
        assert_eq!(
            cluster.ids("account", Value::Null).await.intersection(&pools).count(),
            same_pools
        );
        for ring in &mut rings {
            all_hear_once(ring).await;
        }
    }
}

/// One server's reload is enough to pin an account, whichever server asks and whichever answers.
async fn accounts_move_in_a_mixed_cluster(cx: Cx) {
    crate::exercises!("gap_areas", "13.2");
    let oracle = Target::upstream_release(ORACLE_VERSION);
    for targets in [[cx.target(), &oracle], [&oracle, cx.target()]] {
        let mut cluster = Seeded::start(&cx, ACCOUNTS, &[]).await;
        for target in targets {
            cluster.add(&cx, target, "").await;
        }
        meshed(&cluster.servers, &[4; 2]).await;
        let mut ring = cluster.ring("a").await;
        all_hear_once(&mut ring).await;
        for (which, block, routes) in [
            (&[1][..], "accounts: [A]", 5),
            (&[0], "accounts: [A]", 5),
            (&[1, 0], "pool_size: 4", 5),
        ] {
            cluster.change(which, block).await;
            meshed(&cluster.servers, &[routes; 2]).await;
            all_hear_once(&mut ring).await;
        }
        assert!(!cluster.servers[1].log().contains("Timed out waiting"));
    }
}

async fn subscribing_while_an_account_moves(cx: Cx) {
    let cluster = Seeded::start(&cx, &format!("no_sys_acc: true\n{ACCOUNTS}"), &[""; 3]).await;
    meshed(&cluster.servers, &[6; 3]).await;
    let mut subscriber = log_in(cluster.servers[2].addr(), "a").await;
    let subjects: Vec<_> = (0..500).map(|n| format!("foo.{n}")).collect();
    let subscribing = async {
        for subject in &subjects {
            subscriber.send(format!("SUB {subject} {subject}\r\n")).await;
            subscriber.flush().await;
        }
    };
    tokio::join!(subscribing, cluster.change(&[0, 1, 2], "accounts: [A]"));
    meshed(&cluster.servers, &[8; 3]).await;
    let mut publisher = log_in(cluster.servers[1].addr(), "a").await;
    let subjects: Vec<_> = subjects.iter().map(String::as_str).collect();
    assert_eq!(crossing(&mut publisher, &mut subscriber, &subjects).await, subjects);
}

async fn beside_a_server_without_pools(cx: Cx) {
    crate::exercises!("gap_areas", "13.6");
    let cluster = Seeded::start(&cx, ACCOUNTS, &["", "", "pool_size: -1"]).await;
    meshed(&cluster.servers, &[5, 5, 2]).await;
    let mut ring = cluster.ring("a").await;
    for (block, routes) in [
        ("accounts: [A]", 6),
        ("", 5),
        ("pool_size: 5", 7),
        ("pool_size: 4, accounts: [A]", 7),
        ("", 5),
    ] {
        cluster.change(&[0, 1], block).await;
        meshed(&cluster.servers, &[routes, routes, 2]).await;
        all_hear_once(&mut ring).await;
    }
}

async fn pools_are_turned_off(cx: Cx) {
    let cluster = Seeded::start(&cx, ACCOUNTS, &["accounts: [A]"; 2]).await;
    meshed(&cluster.servers, &[5; 2]).await;
    for (block, why) in
        [("accounts: [A], pool_size: -1", "accounts"), ("accounts: [A, X]", "\"X\"")]
    {
        let refusal = cluster.servers[0].reload_refused(&cluster.config(0, block)).await;
        assert!(refusal.contains(why), "{refusal}");
    }
    cluster.change(&[0, 1], "pool_size: -1").await;
    meshed(&cluster.servers, &[1; 2]).await;
    all_hear_once(&mut cluster.ring("a").await).await;
}

async fn dedicated_routes_in_operator_mode(cx: Cx) {
    let operator = Operator::new();
    let [system, a, b, c, unknown] = [(); 5].map(|()| operator.account(json!({})));
    let top =
        format!("{}\nsystem_account: {}", operator.memory(&[&system, &a, &b, &c]), system.key());
    let block = |more: &str| format!("accounts: [{}\n{more}\n]", a.key());
    let cluster = Seeded::start(&cx, &top, &[&block(""), &block("")]).await;
    meshed(&cluster.servers, &[5; 2]).await;
    for added in [&b, &c] {
        cluster.change(&[0, 1], &block(&added.key())).await;
        meshed(&cluster.servers, &[6; 2]).await;
        for account in [&system, &a, added] {
            assert_eq!(cluster.ids("account", json!(account.key())).await.len(), 1);
        }
        for account in [&a, &b, added] {
            let user = account.user(json!({}));
            let mut subscriber = user.connect(&cluster.servers[1]).await;
            subscriber.send("SUB foo 1\r\n").await;
            received(&mut subscriber).await;
            let mut publisher = user.connect(&cluster.servers[0]).await;
            assert_eq!(crossing(&mut publisher, &mut subscriber, &["foo"]).await, ["foo"]);
        }
    }
    let config = cluster.config(0, &block(&unknown.key()));
    assert!(cluster.servers[0].reload_refused(&config).await.contains(&unknown.key()));
}

async fn compression_changes(cx: Cx) {
    let block = |mode: &str| format!("pool_size: -1, compression: {mode}");
    let blocks = [block("accept"), block("accept"), block("'not supported'")];
    let cluster = Seeded::start(&cx, "", &blocks.each_ref().map(String::as_str)).await;
    meshed(&cluster.servers, &[2; 3]).await;
    let to_old = cluster.ids("remote_name", json!("s2")).await;
    let auto = |rtts: &str| format!("{{mode: s2_auto, rtt_thresholds: [{rtts}]}}");
    // Which server changes to which mode, what both use then, and whether they have to reconnect.
    for (at, mode, modes, reconnects) in [
        (0, "on", ["s2_fast", "s2_fast"], true),
        (1, "on", ["s2_fast", "s2_fast"], false),
        (0, "s2_better", ["s2_better", "s2_fast"], false),
        (1, "s2_best", ["s2_better", "s2_best"], false),
        (0, &auto("'5s', '6s', '7s'"), ["s2_uncompressed", "s2_best"], false),
        (0, &auto("'6s', '7s', '8s'"), ["s2_uncompressed", "s2_best"], false),
        (0, "off", ["off", "off"], true),
        (1, "off", ["off", "off"], false),
        (0, "s2_best", ["off", "off"], true),
        (1, "s2_better", ["s2_best", "s2_better"], true),
        (0, "accept", ["s2_better", "s2_better"], true),
        (1, "accept", ["off", "off"], true),
    ] {
        let before = cluster.ids("remote_name", json!("s1")).await;
        cluster.change(&[at], &block(mode)).await;
        meshed(&cluster.servers, &[2; 3]).await;
        assert_eq!(cluster.ids("remote_name", json!("s1")).await != before, reconnects, "{mode}");
        for (server, used) in cluster.servers.iter().zip(modes) {
            let routes = routes_of(server).await;
            assert!(routes.iter().any(|route| route["compression"] == used), "{mode}: {routes:?}");
        }
        assert_eq!(cluster.ids("compression", json!("not supported")).await, to_old);
    }
}

async fn old_servers_reconnect_for_permissions(cx: Cx) {
    let cluster =
        Seeded::start(&cx, "no_sys_acc: true", &["permissions { export: [foo, bar] }"]).await;
    let mut others = Vec::new();
    for (name, proto) in [("old", 0), ("new", 2)] {
        let mut other = other_server(&cluster.servers[0], name).await;
        let port = free_port();
        introduce(&mut other, name, json!({"proto": proto, "port": port})).await;
        settle(&mut other).await;
        others.push(other);
    }
    cluster.change(&[0], "permissions { export: bar }").await;
    others[0].read_to_close().await;
    settle(&mut others[1]).await;
}

async fn an_account_that_one_server_adds_first(cx: Cx) {
    let before = "accounts { A { users: [{user: a, password: a}] } }";
    let mut cluster = Seeded::start(&cx, before, &["pool_size: -1"; 2]).await;
    meshed(&cluster.servers, &[1; 2]).await;
    cluster.servers[1].allow_errors("Unknown account");
    cluster.top = ACCOUNTS.to_owned();
    cluster.change(&[0], "pool_size: -1").await;
    let addrs = [cluster.servers[0].addr(), cluster.servers[1].addr()];
    let mut subscriber = log_in(addrs[0], "b").await;
    subscriber.send("SUB early 1\r\n").await;
    subscriber.flush().await;
    barrier(&mut log_in(addrs[1], "a").await, &mut log_in(addrs[0], "a").await).await;
    cluster.change(&[1], "pool_size: -1").await;
    let got = crossing(&mut log_in(addrs[1], "b").await, &mut subscriber, &["early"]).await;
    assert_eq!(got.len(), usize::from(!cx.on_upstream()));
}

async fn a_certificate_is_unpinned(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let own = authority.issue(&["127.0.0.1"]);
    let pin = crate::kit::tls::key_digest(&own);
    let (cert, key, ca) = (own.cert, own.key, authority.ca());
    let block = format!(
        "tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {ca:?}, pinned_certs: ['{pin}'] }}"
    );
    let cluster = Seeded::start(&cx, "", &[&block, &block]).await;
    cluster.servers.iter().for_each(|server| server.allow_errors("TLS route handshake error"));
    meshed(&cluster.servers, &[4; 2]).await;
    cluster.change(&[1], &block.replace(&pin, &"a".repeat(64))).await;
    meshed(&cluster.servers, &[0; 2]).await;
}

/// Messages may be lost while routes change, but none comes twice or out of order.
async fn publishing_through_reloads(cx: Cx) {
    let cluster = Seeded::start(&cx, ACCOUNTS, &[""; 2]).await;
    let mut ring = cluster.ring("a").await;
    let [subscriber, publisher] = ring.get_disjoint_mut([0, 1]).unwrap();
    barrier(publisher, subscriber).await;
    let mut numbers = 0..;
    for (block, routes) in [
        ("pool_size: 5", 6),
        ("pool_size: 2, accounts: [B]", 4),
        ("pool_size: 3, accounts: [B, A]", 6),
        ("pool_size: 2, accounts: [B]", 4),
        ("pool_size: 2, accounts: [A]", 4),
        ("pool_size: 2", 3),
    ] {
        let publishing = async {
            for number in numbers.by_ref() {
                publisher.send(format!("PUB to.0 6\r\n{number:06}\r\n")).await;
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let changing = async {
            // If the subscriber's server unpins first, its subscriptions on the pool race the end of
            // the dedicated route. Upstream has no guard against that.
            cluster.change(if cx.on_upstream() { &[1, 0] } else { &[0, 1] }, block).await;
            meshed(&cluster.servers, &[routes; 2]).await;
        };
        tokio::select! {
            () = publishing => {}
            () = changing => {}
        }
        let got = barrier(publisher, subscriber).await;
        assert!(got.is_sorted_by(|a, b| a.payload < b.payload), "{block}");
        assert_eq!(crossing(publisher, subscriber, &["to.0"]).await, ["to.0"], "{block}");
    }
    stays_quiet(&cluster.servers[0], "No route for account").await;
}

/// Waits until a line has not been logged for longer than servers pause between attempts.
async fn stays_quiet(server: &Server, line: &str) {
    let logged = || server.log().matches(line).count();
    let mut last = (logged(), std::time::Instant::now());
    eventually(PATIENCE, async || {
        if logged() != last.0 {
            last = (logged(), std::time::Instant::now());
        }
        last.1.elapsed() > Duration::from_millis(1_500)
    })
    .await;
}

/// The duplicate is closed. The route that stays takes over its URL, and reconnects with it.
async fn a_route_to_a_server_that_called_first(cx: Cx) {
    crate::exercises!("gap_areas", "13.6");
    let (mut cluster, port) = (Seeded::start(&cx, ACCOUNTS, &[""]).await, free_port());
    let old = cluster.config(1, "pool_size: -1").replace(":-1", &format!(":{port}"));
    cluster.servers.push(cx.server(&old).await);
    meshed(&cluster.servers, &[1; 2]).await;
    let routes = format!("routes: ['nats://127.0.0.1:{port}']");
    cluster.servers[0].reload(&cluster.config(0, "").replace("routes: []", &routes)).await;
    cluster.servers[0].log_line("Duplicate Route").await;
    stays_quiet(&cluster.servers[0], "Route connection created").await;
    cluster.servers[1].allow_lost_peers();
    cluster.servers[1].allow_errors("Not possible to have a dedicated route for account");
    drop(cluster.servers.remove(1));
    cluster.servers.push(cx.server(&old.replace(&route_to(&cluster.servers[0]), "")).await);
    cluster.servers[1].allow_lost_peers();
    cluster.servers[1].allow_errors("Not possible to have a dedicated route for account");
    meshed(&cluster.servers, &[1; 2]).await;
    stays_quiet(&cluster.servers[0], "Route connection created").await;
    all_hear_once(&mut cluster.ring("a").await).await;
}

async fn latency_over_pools_and_dedicated_routes(cx: Cx) {
    let accounts = "system_account: SYS\naccounts {
        SYS {}
        A { users: [{user: a, password: a}], exports: [{service: 'req.*', latency: {subject: results}}] }
        B { users: [{user: b, password: b}], imports: [{service: {account: A, subject: req.echo}, to: ask}] }
    }";
    for block in ["pool_size: 5", "accounts: [SYS, A, B]"] {
        let servers = Seeded::start(&cx, accounts, &[block; 2]).await.servers;
        meshed(&servers, &[6; 2]).await;
        let mut service = log_in(servers[0].addr(), "a").await;
        service.send("SUB req.echo 1\r\nSUB results 2\r\n").await;
        barrier(&mut log_in(servers[1].addr(), "a").await, &mut service).await;
        let mut asker = log_in(servers[1].addr(), "b").await;
        for _ in 0..5 {
            round_trip(&mut asker, &mut service, "ask").await;
            assert_eq!(service.read_msg().await.subject, "results");
        }
    }
}
