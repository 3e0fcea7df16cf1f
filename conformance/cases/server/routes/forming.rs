//! How servers find each other.

use crate::Cx;
use crate::cases::peers::{formed, remotes, route_to};
use crate::kit::{PATIENCE, Server, eventually, free_port};
use serde_json::json;
use tokio::net::TcpListener;

crate::cases! {
    "server/routes_test.go",
    cluster servers_learn_of_each_other => ["TestSeedSolicitWorks": "all know the first server", "TestChainedSolicitWorks": "messages cross a cluster that a chain has formed", "test/route_discovery_test.go::TestSeedSolicitWorks": "three servers that know one of them", "test/route_discovery_test.go::TestChainedSolicitWorks": "each knows the one before"],
    cluster servers_call_each_other => ["TestRoutesToEachOther"],
    cluster announced_addresses => ["TestClusterAdvertise", "TestClientAdvertise"],
    wire a_wrong_address_to_announce => ["TestClusterAdvertiseErrorOnStartup"],
    cluster clients_know_the_servers_that_are_there => ["TestServerPoolUpdatedWhenRouteGoesAway"],
    cluster configured_names_win => ["TestRouteClusterNameConflictBetweenStaticAndDynamic", "test/cluster_test.go::TestClusterNameDynamicNegotiation"],
    cluster names_of_servers_are_unique => ["TestRouteDuplicateServerName"],
    cluster a_lost_server_is_called_again => ["TestRouteSolicitedReconnectsEvenIfImplicit", "test/route_discovery_test.go::TestImplicitRouteRetry"],
    cluster clusters_of_other_names_stay_apart => ["test/cluster_test.go::TestClusterNameConflictsDropRoutes", "test/cluster_test.go::TestClusterNameOption", "test/cluster_test.go::TestEphemeralClusterName"],
}

async fn member(cx: &Cx, name: &str, routes: &str, more: &str) -> Server {
    let config = format!(
        "server_name: {name}\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}] }}\n{more}\n"
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    server
}

async fn servers_learn_of_each_other(cx: Cx) {
    for chained in [false, true] {
        let mut servers: Vec<Server> = Vec::new();
        for name in ["a", "b", "c", "d"] {
            let known = if chained { servers.last() } else { servers.first() };
            let routes = known.map(route_to).unwrap_or_default();
            servers.push(member(&cx, name, &routes, "").await);
        }
        formed(&servers).await;
        let mut sub = servers[1].raw_connected().await;
        sub.send("SUB foo 1\r\n").await;
        sub.flush().await;
        for server in &servers {
            crate::cases::peers::knows(server, "foo", server.port() != servers[1].port()).await;
            let mut publisher = server.raw_connected().await;
            publisher.send("PUB foo 2\r\nok\r\n").await;
            sub.expect("MSG foo 1 2\r\nok\r\n").await;
        }
    }
}

async fn servers_call_each_other(cx: Cx) {
    let (one, other) = (free_port(), free_port());
    let config = |name: &str, own: u16, other: u16| {
        format!(
            "server_name: {name}\ncluster {{ name: C, listen: '127.0.0.1:{own}', \
             routes: ['nats://127.0.0.1:{own}', 'nats://127.0.0.1:{other}'] }}"
        )
    };
    let servers =
        [cx.server(&config("a", one, other)).await, cx.server(&config("b", other, one)).await];
    servers.iter().for_each(Server::allow_lost_peers);
    formed(&servers).await;
    for server in &servers {
        let mut sub = server.raw_connected().await;
        sub.send("SUB foo 1\r\n").await;
        sub.flush().await;
        for from in &servers {
            if from.port() != server.port() {
                crate::cases::peers::knows(from, "foo", true).await;
                let mut publisher = from.raw_connected().await;
                publisher.send("PUB foo 2\r\nok\r\n").await;
                sub.expect("MSG foo 1 2\r\nok\r\n").await;
            }
        }
    }
}

async fn announced_addresses(cx: Cx) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let a = member(&cx, "a", "", "").await;
    let b = member(&cx, "b", &route_to(&a), "client_advertise: 'me:1'").await;
    formed(&[a, b]).await;
    let a = member(&cx, "a", "", "").await;
    let b = member(&cx, "b", &route_to(&a), "client_advertise: 'me:1'").await;
    eventually(PATIENCE, async || {
        let mut client = a.raw().await;
        client.info().await["connect_urls"].to_string().contains("\"me:1\"")
    })
    .await;
    let config = format!(
        "server_name: c\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{}], advertise: '{}' }}",
        route_to(&a),
        listener.local_addr().unwrap()
    );
    let c = cx.server(&config).await;
    c.allow_lost_peers();
    // The server that already was in the cluster calls the new one there.
    tokio::time::timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
    drop(b);
}

async fn a_wrong_address_to_announce(cx: Cx) {
    let config = cx.file(
        "advertise.conf",
        "listen: '127.0.0.1:-1'\ncluster { listen: '127.0.0.1:-1', advertise: 'addr:::123' }",
    );
    let exit = cx.run(&["-c", config.to_str().unwrap()]).await;
    assert_ne!(exit.code, Some(0));
    assert!(exit.stderr.contains("Cluster.Advertise"), "{}", exit.stderr);
}

async fn clients_know_the_servers_that_are_there(cx: Cx) {
    let a = member(&cx, "a", "", "").await;
    let mut client = a.raw().await;
    client.connect(json!({"verbose": false, "protocol": 1})).await;
    client.flush().await;
    client.info().await;
    let b = member(&cx, "b", &route_to(&a), "").await;
    let urls = client.info().await["connect_urls"].clone();
    assert_eq!(urls, json!([a.addr().to_string(), b.addr().to_string()]));
    let c = member(&cx, "c", &route_to(&a), "").await;
    let urls = client.info().await["connect_urls"].to_string();
    assert!([&a, &b, &c].iter().all(|server| urls.contains(&server.addr().to_string())), "{urls}");
    drop(c);
    let urls = client.info().await["connect_urls"].clone();
    assert_eq!(urls, json!([a.addr().to_string(), b.addr().to_string()]));
}

async fn configured_names_win(cx: Cx) {
    let unnamed = cx.server("server_name: a\ncluster { listen: '127.0.0.1:-1' }").await;
    unnamed.allow_lost_peers();
    assert!(!unnamed.varz().await["cluster"]["name"].to_string().is_empty());
    let named = format!(
        "server_name: b\ncluster {{ name: AAAA, listen: '127.0.0.1:-1', routes: [{}] }}",
        route_to(&unnamed)
    );
    let named = cx.server(&named).await;
    named.allow_lost_peers();
    eventually(PATIENCE, async || {
        remotes(&named).await.len() == 1 && remotes(&unnamed).await.len() == 1
    })
    .await;
    assert_eq!(unnamed.raw().await.info().await["cluster"], "AAAA");
}

async fn names_of_servers_are_unique(cx: Cx) {
    let a = member(&cx, "same", "", "").await;
    a.allow_errors(r#"Remote server has a duplicate name: "same""#);
    a.allow_errors("processRemoteSub Parse Error");
    let b = member(&cx, "same", &route_to(&a), "").await;
    b.allow_errors(r#"Remote server has a duplicate name: "same""#);
    b.allow_errors("processRemoteSub Parse Error");
    a.log_line("Remote server has a duplicate name: \"same\"").await;
    assert_eq!(remotes(&a).await.len(), 0);
}

async fn a_lost_server_is_called_again(cx: Cx) {
    let a = member(&cx, "a", "", "").await;
    let (port, http) = (free_port(), free_port());
    let config = format!(
        "server_name: b\nhttp: '127.0.0.1:{http}'\ncluster {{ name: C, listen: '127.0.0.1:{port}' }}"
    );
    let b = cx.server(&config).await;
    let c = member(&cx, "c", &format!("{}, 'nats://127.0.0.1:{port}'", route_to(&a)), "").await;
    eventually(PATIENCE, async || remotes(&c).await.len() == 2).await;
    drop(b);
    eventually(PATIENCE, async || remotes(&c).await.len() == 1).await;
    let b = cx.server(&config).await;
    b.allow_lost_peers();
    formed(&[a, b, c]).await;
}

async fn clusters_of_other_names_stay_apart(cx: Cx) {
    let a = member(&cx, "a", "", "").await;
    a.allow_errors("Rejecting connection, cluster name");
    a.allow_errors("cluster name from remote server conflicts");
    assert_eq!(a.varz().await["cluster"]["name"], "C");
    let other = format!(
        "server_name: b\ncluster {{ name: D, listen: '127.0.0.1:-1', routes: [{}] }}",
        route_to(&a)
    );
    let other = cx.server(&other).await;
    other.allow_lost_peers();
    other.allow_errors("Rejecting connection, cluster name");
    other.allow_errors("cluster name from remote server conflicts");
    a.log_line("Rejecting connection, cluster name \"D\" does not match \"C\"").await;
    assert_eq!((remotes(&a).await.len(), remotes(&other).await.len()), (0, 0));
    let unnamed = cx.server("cluster { listen: '127.0.0.1:-1' }").await;
    let name = unnamed.raw().await.info().await["cluster"].as_str().unwrap().to_owned();
    assert!(!name.is_empty());
    unnamed.log_line("Cluster name was dynamically generated").await;
}
