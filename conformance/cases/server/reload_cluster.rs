//! Reloads of servers that know others.

use crate::Cx;
use crate::cases::peers::{formed, knows, leaf_port, remotes, route_to};
use crate::cases::server::accounts::{Asker, answer, enter};
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/reload_test.go",
    wire the_cluster_port_stays => ["TestConfigReloadClusterPortUnsupported"],
    cluster passwords_of_routes => ["TestConfigReloadEnableClusterAuthorization", "TestConfigReloadDisableClusterAuthorization", "TestConfigReloadClusterWorks"],
    cluster routes_come_and_go => ["TestConfigReloadClusterRoutes", "TestConfigReloadClusterRemoveSolicitedRoutes"],
    wire what_other_servers_are_told => ["TestConfigReloadClusterAdvertise", "TestConfigReloadClusterNoAdvertise", "TestConfigReloadClusterName"],
    cluster subjects_that_cross_routes => ["TestConfigReloadClusterPerms", "TestConfigReloadClusterPermsImport", "TestConfigReloadClusterPermsExport"],
    cluster subjects_that_cross_pools => ["TestConfigReloadRouteImportPermissionsWithAccounts"],
    cluster users_change_and_interest_stays => ["TestConfigReloadAuthDoesNotBreakRouteInterest"],
    wire other_exports_and_imports_of_streams => ["TestConfigReloadAccountStreamsImportExport"],
    cluster other_exports_and_imports_of_services => ["TestConfigReloadAccountServicesImportExport"],
    wire leaf_nodes_find_the_same_port => ["TestConfigReloadLeafNodeRandomPort", "TestConfigReloadLeafNodeWithRemotesNoChanges"],
    cluster hubs_come_and_go => ["TestConfigReloadAddRemoveRemoteLeafNodes", "TestConfigReloadAddRemoveRemoteLeafNodesVarz", "TestConfigReloadLeafNodeRemotesReorderOk"],
}

async fn the_cluster_port_stays(cx: Cx) {
    let config = |port: u16| format!("cluster {{ name: C, listen: '127.0.0.1:{port}' }}");
    let (port, other) = (free_port(), free_port());
    let server = cx.server(&config(port)).await;
    let line = server.reload_refused(&config(other)).await;
    assert!(line.contains("cluster port: old="), "{line}");
    let line =
        server.reload_refused(&config(port).replace("name:", "advertise: 'a:XX', name:")).await;
    assert!(line.contains("invalid Cluster.Advertise value"), "{line}");
    server.reload(&config(port)).await;
}

fn cluster(name: &str, routes: &str, more: &str) -> String {
    format!(
        "server_name: {name}\nno_sys_acc: true\n\
         cluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}], {more} }}"
    )
}

/// Sends a message every now and then, until it comes.
async fn reaches(from: &mut Raw, to: &mut Raw, subject: &str) {
    eventually(PATIENCE, async || {
        from.send(format!("PUB {subject} 2\r\nok\r\n")).await;
        from.flush().await;
        comes(to).await > 0
    })
    .await;
}

/// How many messages came by now.
async fn comes(to: &mut Raw) -> usize {
    to.send("PING\r\n").await;
    let mut count = 0;
    loop {
        match to.read_line().await.as_str() {
            "PONG" => return count,
            line => count += usize::from(line.starts_with("MSG ")),
        }
    }
}

async fn passwords_of_routes(cx: Cx) {
    let users = "authorization { user: r, password: pw, timeout: 3 }";
    let first = cx.server(&cluster("a", "", "")).await;
    let port = first.port_of("cluster");
    let with = |login: &str| cluster("b", &format!("'nats://{login}127.0.0.1:{port}'"), "");
    let second = cx.server(&with("")).await;
    let servers = [first, second];
    for server in &servers {
        server.allow_lost_peers();
        server.allow_errors("authentication error");
        server.allow_errors("Route Error 'Authorization Violation'");
    }
    formed(&servers).await;
    let [first, second] = &servers;
    let mut sub = second.raw_connected().await;
    sub.send("SUB foo 1\r\n").await;
    sub.flush().await;
    let mut publisher = first.raw_connected().await;
    reaches(&mut publisher, &mut sub, "foo").await;
    first.reload(&cluster("a", "", users)).await;
    eventually(PATIENCE, async || remotes(first).await.is_empty()).await;
    second.reload(&with("r:pw@")).await;
    formed(&servers).await;
    reaches(&mut publisher, &mut sub, "foo").await;
    // Another timeout, and then no password at all, end no route.
    let ids = async || -> Vec<Value> {
        let routes = first.json("/routez").await["routes"].clone();
        routes.as_array().unwrap().iter().map(|route| route["rid"].clone()).collect()
    };
    eventually(PATIENCE, async || ids().await.len() == 3).await;
    let before = ids().await;
    for more in [&users.replace('3', "5"), ""] {
        first.reload(&cluster("a", "", more)).await;
        reaches(&mut publisher, &mut sub, "foo").await;
        assert_eq!(ids().await, before, "{more}");
    }
}

async fn routes_come_and_go(cx: Cx) {
    let mut first = cx.launch().config(&cluster("a", "", "")).start().await;
    let other = cx.server(&cluster("c", "", "")).await;
    let own = cx.server(&cluster("b", &route_to(&first), "")).await;
    for server in [&first, &other, &own] {
        server.allow_lost_peers();
    }
    eventually(PATIENCE, async || remotes(&own).await.len() == 1).await;
    let mut sub = own.raw_connected().await;
    sub.send("SUB foo 1\r\n").await;
    sub.flush().await;
    reaches(&mut first.raw_connected().await, &mut sub, "foo").await;
    own.reload(&cluster("b", &route_to(&other), "")).await;
    first.stop().await;
    let id = other.varz().await["server_id"].to_string();
    eventually(PATIENCE, async || remotes(&own).await.iter().eq([&id])).await;
    reaches(&mut other.raw_connected().await, &mut sub, "foo").await;
    // What is not configured any more is not connected to again.
    own.reload(&cluster("b", "", "")).await;
    let port = other.port_of("cluster");
    drop(other);
    eventually(PATIENCE, async || remotes(&own).await.is_empty()).await;
    let back = cluster("c", "", "").replace("127.0.0.1:-1", &format!("127.0.0.1:{port}"));
    let back = cx.server(&back).await;
    crate::kit::never(Duration::from_secs(2), async || !remotes(&back).await.is_empty()).await;
}

async fn what_other_servers_are_told(cx: Cx) {
    let config = |more: &str| {
        format!("client_advertise: 'me:1'\ncluster {{ listen: '127.0.0.1:-1', {more} }}")
    };
    let server = cx.server(&config("name: abc")).await;
    server.allow_failed_writes();
    let port = server.port_of("cluster");
    let told = async || {
        let mut raw = Raw::tcp(([127, 0, 0, 1], port).into()).await;
        let info = raw.info().await;
        // Upstream tells a client port that is none.
        [&info["host"], &info["port"], &info["ip"], &info["connect_urls"], &info["cluster"]]
            .map(Clone::clone)
    };
    let (own, urls) = (json!("127.0.0.1"), json!(["me:1"]));
    let plain = [own.clone(), json!(port), Value::Null, urls.clone(), json!("abc")];
    assert_eq!(told().await, plain);
    for (advertise, port) in [("me:1", 1), ("me", port), ("me:-1", port)] {
        server.reload(&config(&format!("name: abc, cluster_advertise: '{advertise}'"))).await;
        let ip = json!(format!("nats-route://me:{port}/"));
        assert_eq!(told().await, [json!("me"), json!(port), ip, urls.clone(), json!("abc")]);
    }
    server.reload(&config("name: abc, no_advertise: true")).await;
    assert_eq!(told().await[3], Value::Null);
    server.reload(&config("name: xyz")).await;
    let [.., cluster] = told().await;
    assert_eq!(cluster, "xyz");
    assert_eq!(server.varz().await["cluster"]["name"], "xyz");
}

async fn subjects_that_cross_routes(cx: Cx) {
    let config = |name: &str, routes: &str, permissions: &str| {
        let permissions = match permissions {
            "" => String::new(),
            some => format!("permissions {{ {some} }}"),
        };
        cluster(name, routes, &permissions)
    };
    let allow = |import: &str, export: &str| {
        format!("import {{ allow: [{import}] }}, export {{ allow: [{export}] }}")
    };
    let first = cx.server(&config("a", "", &allow("foo", "foo"))).await;
    let routes = route_to(&first);
    let second = cx.server(&config("b", &routes, &allow("foo", "foo"))).await;
    let servers = [first, second];
    servers.iter().for_each(Server::allow_lost_peers);
    formed(&servers).await;
    let [first, second] = &servers;
    let mut subs = Vec::new();
    for server in [first, second] {
        let mut sub = server.raw_connected().await;
        sub.send("SUB foo 1\r\nSUB bar 2\r\n").await;
        sub.flush().await;
        subs.push(sub);
    }
    let known = async |on_first: [bool; 2], on_second: [bool; 2]| {
        for (server, expected) in [(first, on_first), (second, on_second)] {
            for (subject, expected) in ["foo", "bar"].iter().zip(expected) {
                knows(server, subject, expected).await;
            }
        }
    };
    known([true, false], [true, false]).await;
    // Both have to agree.
    first.reload(&config("a", "", &allow("foo, bar", "foo, bar"))).await;
    known([true, false], [true, false]).await;
    second.reload(&config("b", &routes, &allow("foo, bar", "foo, bar"))).await;
    known([true, true], [true, true]).await;
    for server in &servers {
        let mut publisher = server.raw_connected().await;
        publisher.send("PUB bar 2\r\nok\r\n").await;
        for sub in &mut subs {
            assert_eq!(sub.read_msg().await.subject, "bar");
        }
    }
    // The first server does not take "bar" any more, so the second one need not know who wants it.
    first.reload(&config("a", "", &allow("foo", "foo, bar"))).await;
    known([true, true], [true, false]).await;
    first.reload(&config("a", "", &allow("foo, bar", "foo"))).await;
    known([true, false], [true, true]).await;
    let deny =
        "import { allow: [foo, bar], deny: [foo, bar] }, export { allow: [foo, bar], deny: foo }";
    first.reload(&config("a", "", deny)).await;
    known([false, true], [false, false]).await;
    first.reload(&config("a", "", "")).await;
    second.reload(&config("b", &routes, "")).await;
    known([true, true], [true, true]).await;
}

/// It makes no difference how many connections there are between the servers.
async fn subjects_that_cross_pools(cx: Cx) {
    let accounts = "accounts { A { users: [{ user: a, password: a }] }, B {}, C {} }";
    for pool in ["pool_size: -1", "pool_size: 5", "accounts: [A]", "pool_size: 3, accounts: [A]"] {
        for (side, other) in [("import", "export"), ("export", "import")] {
            let config = |name: &str, routes: &str, subjects: &str| {
                let allowed = format!("{side} {{ allow: [{subjects}] }}, {other} {{ allow: '>' }}");
                let more = format!("{pool}, permissions {{ {allowed} }}");
                format!("{}\n{accounts}", cluster(name, routes, &more))
            };
            let first = cx.server(&config("a", "", "foo")).await;
            let routes = route_to(&first);
            let second = cx.server(&config("b", &routes, "foo")).await;
            let servers = [first, second];
            servers.iter().for_each(Server::allow_lost_peers);
            formed(&servers).await;
            let [first, second] = &servers;
            let mut sub = enter(first, "a").await;
            sub.send("SUB foo 1\r\nSUB bar 2\r\n").await;
            sub.flush().await;
            let mut publisher = enter(second, "a").await;
            knows(second, "foo", true).await;
            knows(second, "bar", false).await;
            for (subjects, allowed) in
                [("bar", [false, true]), ("foo, bar", [true; 2]), ("foo", [true, false])]
            {
                first.reload(&config("a", "", subjects)).await;
                second.reload(&config("b", &routes, subjects)).await;
                let mut expected = Vec::new();
                for (subject, allowed) in ["foo", "bar"].into_iter().zip(allowed) {
                    knows(second, subject, allowed).await;
                    publisher.send(format!("PUB {subject} 2\r\nok\r\n")).await;
                    expected.extend(allowed.then_some(subject));
                }
                for subject in expected {
                    assert_eq!(sub.read_msg().await.subject, subject);
                }
            }
            sub.flush().await;
        }
    }
}

async fn users_change_and_interest_stays(cx: Cx) {
    let users = |more: &str| {
        format!(
            "{}\nauthorization {{ users: [{{ user: a, password: a }}\n{more}] }}",
            cluster("a", "", "")
        )
    };
    let first = cx.server(&users("")).await;
    first.allow_lost_peers();
    let mut sub = enter(&first, "a").await;
    sub.send("SUB foo 1\r\n").await;
    sub.flush().await;
    for more in ["{ user: b, password: b }", ""] {
        first.reload(&users(more)).await;
        let second = cx.server(&cluster("b", &route_to(&first), "")).await;
        second.allow_lost_peers();
        knows(&second, "foo", true).await;
        second.raw_connected().await.send("PUB foo 2\r\nok\r\n").await;
        assert_eq!(sub.read_msg().await.payload, "ok");
    }
}

async fn other_exports_and_imports_of_streams(cx: Cx) {
    let config = |export: &str, deny: &str, import: &str, prefix: &str| {
        format!(
            "accounts {{
                A {{ users: [{{ user: a, password: a }}]
                    exports: [{{ stream: 'private.>', accounts: [B] }}, {{ stream: '{export}' }}] }}
                B {{ users: [{{ user: b, password: b, permissions: {{ subscribe: {{ deny: '{deny}' }} }} }}]
                    imports: [{{ stream: {{ account: A, subject: '{import}' }} }}
                        {{ stream: {{ account: A, subject: 'private.b.*' }}, prefix: '{prefix}' }}] }} }}"
        )
    };
    let server = cx.server(&config("foo.*", "xxx", "foo.*", "here")).await;
    let mut from = enter(&server, "a").await;
    let mut to = enter(&server, "b").await;
    to.send("SUB foo.bar 1\r\nSUB foo.baz 2\r\nSUB foo.bat 3\r\nSUB here.private.b.* 4\r\nSUB own 5\r\n").await;
    to.flush().await;
    let mut expect = async |to: &mut Raw, ids: &str| {
        for subject in ["foo.bar", "foo.baz", "foo.bat", "private.b.x"] {
            from.send(format!("PUB {subject} 2\r\nok\r\n")).await;
        }
        from.flush().await;
        to.send("PUB own 2\r\nok\r\n").await;
        let mut came = String::new();
        while !came.ends_with('5') {
            came.push_str(&to.read_msg().await.sid);
        }
        assert_eq!(came, ids);
    };
    expect(&mut to, "12345").await;
    server.reload(&config("foo.*", "foo.bat", "foo.baz", "there")).await;
    to.expect_err("Permissions Violation for Subscription to \"foo.bat\" (sid \"3\")").await;
    expect(&mut to, "25").await;
    server.reload(&config("xxx", "foo.bat", "xxx", "here")).await;
    expect(&mut to, "45").await;
}

async fn other_exports_and_imports_of_services(cx: Cx) {
    let config = |exports: &str, imports: &str| {
        format!(
            "{}\naccounts {{
                A {{ users: [{{ user: a, password: a }}]
                    exports: [{{ service: pub.one }}, {{ service: pub.two, accounts: [B] }}
                        {exports}] }}
                B {{ users: [{{ user: b, password: b }}]
                    imports: [{{ service: {{ account: A, subject: pub.two }}, to: two }}
                        {imports}] }} }}",
            cluster("a", "", "")
        )
    };
    let import = |subject: &str, to: &str| {
        format!("{{ service: {{ account: A, subject: {subject} }}, to: {to} }}")
    };
    let first = cx.server(&config("", &import("pub.one", "one"))).await;
    let second = cx.server(&cluster("b", &route_to(&first), "")).await;
    let servers = [first, second];
    servers.iter().for_each(Server::allow_lost_peers);
    servers[1].allow_errors("Unknown account");
    formed(&servers).await;
    let [first, _] = &servers;
    let mut service = enter(first, "a").await;
    service.send("SUB pub.> 1\r\n").await;
    service.flush().await;
    let mut asker = Asker::new(first, "b").await;
    let mut check = async |subject: &str, answered: bool| {
        let reply = asker.send(subject, "?").await;
        if answered {
            let request = service.read_msg().await;
            answer(&mut service, &request, "ok").await;
        }
        let msg = asker.raw.read_msg().await;
        assert_eq!((msg.subject, msg.payload == "ok"), (reply, answered), "{subject}");
    };
    for (subject, answered) in [("one", true), ("two", true), ("three", false)] {
        check(subject, answered).await;
    }
    let more = "{ service: pub.three, accounts: [B] }";
    first.reload(&config(more, &import("pub.three", "three"))).await;
    for (subject, answered) in [("one", false), ("two", true), ("three", true)] {
        check(subject, answered).await;
    }
}

async fn leaf_nodes_find_the_same_port(cx: Cx) {
    let config = |name: &str| {
        format!(
            "cluster {{ name: {name}, listen: '127.0.0.1:-1' }}\nleafnodes {{ listen: '127.0.0.1:-1', remotes: [
                {{ urls: ['nats://127.0.0.1:1', 'nats://127.0.0.1:2', 'nats://127.0.0.1:3'] }}] }}"
        )
    };
    let server = cx.server(&config("A")).await;
    server.allow_lost_peers();
    let port = leaf_port(&server).await;
    server.reload(&config("A")).await;
    assert_eq!(leaf_port(&server).await, port);
    server.reload(&config("B")).await;
    let mut raw = Raw::tcp(([127, 0, 0, 1], port).into()).await;
    assert!(raw.info().await["leafnode_urls"].is_array());
}

async fn hubs_come_and_go(cx: Cx) {
    let hub = "leafnodes { listen: '127.0.0.1:-1' }, accounts {
        X { users: [{ user: x, password: x }] }, Y { users: [{ user: y, password: y }] } }";
    let hub = cx.server(hub).await;
    hub.allow_lost_peers();
    let port = leaf_port(&hub).await;
    let config = |remotes: &[(&str, &str, &str)]| {
        let remotes: Vec<String> = remotes
            .iter()
            .map(|(user, account, more)| {
                format!(
                    "{{ url: 'nats://{user}:{user}@127.0.0.1:{port}', account: {account} {more} }}"
                )
            })
            .collect();
        format!(
            "accounts {{ A {{ users: [{{ user: a, password: a }}] }}, B {{ users: [{{ user: b, password: b }}] }} }}
             leafnodes {{ reconnect: '100ms', remotes: [{}] }}",
            remotes.join("\n")
        )
    };
    let (a, b) = (("x", "A", ""), ("y", "B", ""));
    let server = cx.server(&config(&[a])).await;
    server.allow_lost_peers();
    for (remotes, connected) in [
        (&[a][..], &["A"][..]),
        (&[a, b], &["A", "B"]),
        (&[b, a], &["A", "B"]),
        (&[("y", "B", ", disabled: true"), a], &["A"]),
        (&[b], &["B"]),
        (&[], &[]),
    ] {
        server.reload(&config(remotes)).await;
        eventually(PATIENCE, async || {
            let leafz = server.json("/leafz").await;
            let leafs = leafz["leafs"].as_array().cloned().unwrap_or_default();
            let mut accounts: Vec<_> = leafs.iter().map(|leaf| leaf["account"].clone()).collect();
            accounts.sort_by_key(Value::to_string);
            accounts == connected
        })
        .await;
        let varz = server.varz().await;
        let told = varz["leaf"]["remotes"].as_array().cloned().unwrap_or_default();
        let told: Vec<_> = told.iter().map(|remote| remote["local_account"].clone()).collect();
        let named: Vec<_> = remotes.iter().map(|remote| json!(remote.1)).collect();
        assert_eq!(told, named, "{varz}");
    }
}
