//! What monitoring shows of other servers.

use crate::Cx;
use crate::cases::peers::{CLUSTER, alone, cluster, formed, leaf_port, remotes, route_to};
use crate::cases::server::accounts::enter;
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};
use std::collections::BTreeMap;

crate::cases! {
    "server/monitor_test.go",
    cluster connections_and_routes => ["TestMonitorConnzWithRoutes", "TestMonitorRoutezRTT"],
    cluster pools_of_routes => ["TestMonitorRoutezPoolSize", "TestMonitorRoutezPerAccount"],
    cluster permissions_of_routes => ["TestMonitorRoutezPermissions"],
    wire the_cluster_as_configured => ["TestMonitorCluster", "TestMonitorClusterURLs"],
    wire leaf_nodes_as_configured => ["TestMonitorLeafNode"],
    cluster routes_while_servers_come_and_go => ["TestMonitorRoutezRace"],
    wire numbers_of_a_server => ["TestMonitorHandleVarz"],
    cluster leaf_connections => ["TestMonitorLeafz"],
}

async fn connections_and_routes(cx: Cx) {
    crate::exercises!("http_endpoints", "/routez|subs");
    let servers = cluster(&cx, 2, "").await;
    let [first, second] = &servers[..] else { panic!("two servers") };
    let connz = first.connz("").await;
    assert_eq!((&connz["num_connections"], &connz["connections"]), (&json!(0), &json!([])));
    let mut c = second.raw_connected().await;
    c.send("SUB hello.bar 1\r\n").await;
    c.flush().await;
    eventually(PATIENCE, async || first.json("/routez").await["num_routes"] == 3).await;
    for (query, field) in
        [("", ""), ("?subs=1", "subscriptions_list"), ("?subs=detail", "subscriptions_list_detail")]
    {
        eventually(PATIENCE, async || {
            let routez = first.json(&format!("/routez{query}")).await;
            let routes = routez["routes"].as_array().unwrap();
            assert_eq!((&routez["num_routes"], routes.len()), (&json!(3), 3));
            for route in routes {
                assert_eq!(route["did_solicit"], false);
                for field in ["start", "last_activity", "uptime", "idle"] {
                    assert!(route[field].as_str().is_some_and(|text| !text.is_empty()), "{route}");
                }
            }
            let lists = routes.iter().filter(|route| route.get(field).is_some()).count();
            let measured = routes.iter().all(|route| route["rtt"].as_str() > Some("0s"));
            measured && lists == usize::from(!field.is_empty())
        })
        .await;
    }
}

async fn routes_while_servers_come_and_go(cx: Cx) {
    let server = alone(&cx, "server_name: first").await;
    let config = format!(
        "server_name: other\nno_sys_acc: true\n\
         cluster {{ name: C, listen: '127.0.0.1:-1', routes: [{}] }}",
        route_to(&server)
    );
    for _ in 0..5 {
        let other = cx.server(&config).await;
        eventually(PATIENCE, async || !remotes(&server).await.is_empty()).await;
        drop(other);
        eventually(PATIENCE, async || remotes(&server).await.is_empty()).await;
    }
}

async fn numbers_of_a_server(cx: Cx) {
    let server = cx
        .server(
            "server_name: S, server_tags: [a, tag], system_account: SYS, accounts {
                SYS { users: [{ user: sys, password: sys }] }
                A { users: [{ user: a, password: a }], jetstream { max_store: 4Mb, max_memory: 5Mb } }
                B { users: [{ user: b, password: b }], jetstream: enabled } }
            jetstream { max_mem_store: 10Mb, max_file_store: 10Mb, store_dir: '{dir}/js'
                limits { max_ha_assets: 1000 } }",
        )
        .await;
    let mut c = enter(&server, "sys").await;
    c.send("SUB inbox 1\r\nPUB inbox 5\r\nHello\r\n").await;
    c.read_msg().await;
    c.flush().await;
    let varz = server.varz().await;
    for field in [
        "connections",
        "total_connections",
        "in_msgs",
        "out_msgs",
        "in_client_msgs",
        "out_client_msgs",
    ] {
        assert_eq!(varz[field], 1, "{field}");
    }
    for field in ["in_bytes", "out_bytes", "in_client_bytes", "out_client_bytes"] {
        assert_eq!(varz[field], 5, "{field}");
    }
    assert!(varz["subscriptions"].as_u64() > Some(10), "{varz}");
    assert_eq!((&varz["server_name"], &varz["tags"]), (&json!("S"), &json!(["a", "tag"])));
    let jetstream = &varz["jetstream"];
    let dir = jetstream["config"]["store_dir"].as_str().unwrap();
    assert!(dir.ends_with("/js/jetstream"), "{dir}");
    assert_eq!(jetstream["stats"]["accounts"], 2);
    assert_eq!(jetstream["limits"]["max_ha_assets"], 1000);
}

async fn pools_of_routes(cx: Cx) {
    let accounts = "accounts { A { users: [{ user: a, password: a }] } }";
    for (settings, expected, own) in
        [("pool_size: 5", 5 + 1, None), ("accounts: [A]", 3 + 1 + 1, Some(1))]
    {
        let mut servers = Vec::new();
        for at in 0..3 {
            let routes = servers.first().map(route_to).unwrap_or_default();
            let config = format!(
                "server_name: s{at}\n{accounts}\n\
                 cluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}], {settings} }}"
            );
            let server = cx.server(&config).await;
            server.allow_lost_peers();
            servers.push(server);
        }
        formed(&servers).await;
        for server in &servers {
            eventually(PATIENCE, async || server.varz().await["routes"] == 2 * expected).await;
            let varz = server.varz().await;
            assert_eq!(varz["remotes"], 2);
            assert_eq!(varz["cluster"]["pool_size"], if own.is_some() { 3 } else { 5 });
            let routez = server.json("/routez").await;
            let (mut all, mut of_account) = (BTreeMap::new(), 0);
            for route in routez["routes"].as_array().unwrap() {
                *all.entry(route["remote_id"].to_string()).or_insert(0) += 1;
                of_account += usize::from(route["account"] == "A");
            }
            assert!(all.len() == 2 && all.values().all(|count| *count == expected), "{all:?}");
            assert_eq!(of_account, 2 * own.unwrap_or(0));
        }
    }
}

async fn permissions_of_routes(cx: Cx) {
    let permissions =
        "permissions { import: { allow: foo }, export: { allow: '*', deny: [foo, nats] } }";
    let config = |routes: &str, more: &str| {
        format!(
            "no_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}], {more} }}"
        )
    };
    let first = cx.server(&config("", permissions)).await;
    let second = cx.server(&config(&route_to(&first), "")).await;
    let servers = [first, second];
    for server in &servers {
        server.allow_lost_peers();
    }
    formed(&servers).await;
    let (import, export) =
        (json!({"allow": ["foo"]}), json!({"allow": ["*"], "deny": ["foo", "nats"]}));
    let own = servers[0].json("/routez").await;
    assert_eq!((&own["import"], &own["export"]), (&import, &export));
    let other = servers[1].json("/routez").await;
    assert_eq!((&other["import"], &other["export"]), (&Value::Null, &Value::Null));
    let route = &other["routes"][0];
    assert_eq!((&route["import"], &route["export"]), (&import, &export));
}

async fn the_cluster_as_configured(cx: Cx) {
    let other = cx.server(CLUSTER).await;
    other.allow_lost_peers();
    let port = other.port_of("cluster");
    let config = |routes: &str| {
        format!(
            "no_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}]
                authorization {{ user: u, password: p, timeout: 1 }} }}"
        )
    };
    let known = format!("'nats://127.0.0.1:{port}'");
    let server = cx.server(&config(&known)).await;
    server.allow_lost_peers();
    let own = server.port_of("cluster");
    let shown = async || server.varz().await["cluster"].clone();
    let expected = json!({
        "name": "C", "addr": "127.0.0.1", "cluster_port": own, "auth_timeout": 1,
        "urls": [format!("127.0.0.1:{port}")], "tls_timeout": 2, "pool_size": 3,
    });
    let cluster = shown().await;
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(cluster[field].to_string(), value.to_string(), "{cluster}");
    }
    server.reload(&config(&format!("{known}, 'nats://127.0.0.1:1'"))).await;
    let mut urls = shown().await["urls"].as_array().unwrap().clone();
    urls.sort_by_key(Value::to_string);
    let mut both = vec![json!(format!("127.0.0.1:{port}")), json!("127.0.0.1:1")];
    both.sort_by_key(Value::to_string);
    assert_eq!(urls, both);
    server.reload(&config("")).await;
    assert_eq!(shown().await["urls"], Value::Null);
}

async fn leaf_nodes_as_configured(cx: Cx) {
    let server = cx
        .server(
            "no_sys_acc: true\naccounts { acc {} }\nleafnodes { listen: '127.0.0.1:-1'
                authorization { timeout: 1 }
                remotes: [{ url: 'nats://ivan:pwd@127.0.0.1:1', account: acc }] }",
        )
        .await;
    server.allow_lost_peers();
    let varz = server.varz().await;
    assert_eq!(varz["cluster"]["name"], Value::Null, "{varz}");
    let leaf = &varz["leaf"];
    assert_eq!((&leaf["host"], &leaf["auth_timeout"]), (&json!("127.0.0.1"), &json!(1)));
    assert!(leaf["port"].as_u64() > Some(1024), "{leaf}");
    let remote = &leaf["remotes"][0];
    assert_eq!(
        (&remote["local_account"], &remote["urls"]),
        (&json!("acc"), &json!(["127.0.0.1:1"]))
    );
    assert!(!leaf.to_string().contains("pwd"), "{leaf}");
}

async fn leaf_connections(cx: Cx) {
    crate::exercises!("http_endpoints", "/leafz|subs");
    let users = "accounts { A { users: [{ user: a, password: a }] }, B { users: [{ user: b, password: b }] } }";
    let hub = cx
        .server(&format!(
            "server_name: hub\nno_sys_acc: true\n{users}\nleafnodes {{ listen: '127.0.0.1:-1' }}"
        ))
        .await;
    let port = leaf_port(&hub).await;
    let spoke = cx
        .server(&format!(
            "server_name: my-leaf-node\nno_sys_acc: true\n{users}\nleafnodes {{ remotes: [
                {{ account: A, url: 'nats://a:a@127.0.0.1:{port}' }}
                {{ account: B, url: 'nats://b:b@127.0.0.1:{port}' }}] }}"
        ))
        .await;
    for server in [&hub, &spoke] {
        server.allow_lost_peers();
    }
    let leafs = async |query: &str| {
        let leafz = spoke.json(&format!("/leafz{query}")).await;
        leafz["leafs"].as_array().cloned().unwrap_or_default()
    };
    for (user, count) in [("a", 1), ("b", 2)] {
        let subject = format!("to.{user}");
        let mut sub = crate::cases::server::accounts::enter(&hub, user).await;
        sub.send(format!("SUB {subject} 1\r\n")).await;
        sub.flush().await;
        eventually(PATIENCE, async || {
            json!(leafs("?subs=1").await).to_string().contains(&format!("\"{subject}\""))
        })
        .await;
        let mut publisher = crate::cases::server::accounts::enter(&spoke, user).await;
        publisher.send(format!("PUB {subject} 5\r\nhello\r\n").repeat(count)).await;
        sub.read_msgs(count).await;
    }
    for leaf in leafs("").await {
        let count = if leaf["account"] == "A" { 1 } else { 2 };
        assert_eq!((&leaf["out_msgs"], &leaf["out_bytes"]), (&json!(count), &json!(5 * count)));
        assert_eq!((&leaf["in_msgs"], &leaf["name"]), (&json!(0), &json!("hub")));
        assert_eq!((&leaf["is_spoke"], leaf.get("subscriptions_list")), (&json!(true), None));
    }
    assert_eq!(leafs("?acc=A").await.len(), 1);
    assert_eq!(leafs("?acc=NOBODY").await.len(), 0);
    let there = hub.json("/leafz?subs=1").await;
    assert_eq!(there["leafnodes"], 2);
    for leaf in there["leafs"].as_array().unwrap() {
        let count = if leaf["account"] == "A" { 1 } else { 2 };
        assert_eq!((&leaf["in_msgs"], &leaf["out_msgs"]), (&json!(count), &json!(0)));
        assert_eq!((&leaf["name"], &leaf["is_spoke"]), (&json!("my-leaf-node"), &json!(false)));
        assert!(leaf["rtt"].is_string() && leaf["subscriptions_list"].is_array(), "{leaf}");
    }
}
