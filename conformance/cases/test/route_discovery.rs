//! What a seed tells the servers that join it.

use crate::Cx;
use crate::cases::peers::{alone, introduce, other_server, route_to, settle};
use crate::cases::traffic::{meshed, routes_of};
use crate::kit::{Raw, free_port};
use futures_util::future::join_all;
use serde_json::{Value, json};

crate::cases! {
    "test/route_discovery_test.go",
    wire the_seed_tells_of_newcomers => ["TestSeedFirstRouteInfo", "TestSeedMultipleRouteInfo", "TestSeedReturnIPInInfo"],
    cluster servers_that_start_at_once => ["TestStressSeedSolicitWorks", "TestStressChainedSolicitWorks"],
}

async fn the_seed_tells_of_newcomers(cx: Cx) {
    crate::exercises!("gap_areas", "13.1");
    let seed = alone(&cx, "").await;
    let mut joined: Vec<Raw> = Vec::new();
    for id in ["one", "two", "three"] {
        let (mut newcomer, port) = (other_server(&seed, id).await, free_port());
        assert_eq!(newcomer.last_info()["server_id"], seed.varz().await["server_id"]);
        introduce(&mut newcomer, id, json!({"port": port})).await;
        settle(&mut newcomer).await;
        for earlier in &mut joined {
            let info: Value =
                serde_json::from_str(&earlier.expect_re("^INFO (.*)").await[1]).unwrap();
            assert_eq!(info["server_id"], id);
            assert_eq!(info["ip"], format!("nats-route://127.0.0.1:{port}/"));
        }
        joined.push(newcomer);
    }
}

async fn servers_that_start_at_once(cx: Cx) {
    crate::exercises!("gap_areas", "13.1");
    let mut servers = vec![alone(&cx, "").await];
    for chained in [false, true, false, true] {
        let ports = [(); 3].map(|()| free_port());
        let starting = (0..3).map(|at| {
            let route = match chained && at > 0 {
                true => format!("'nats://127.0.0.1:{}'", ports[at - 1]),
                false => route_to(&servers[0]),
            };
            let listen = format!("listen: '127.0.0.1:{}'", ports[at]);
            cx.server(&format!(
                "no_sys_acc: true\ncluster {{ name: C, {listen}, routes: [{route}] }}"
            ))
        });
        let started = join_all(starting).await;
        servers.extend(started);
        for server in &servers {
            server.allow_lost_peers();
        }
        meshed(&servers, &[9; 4]).await;
        for (at, server) in servers.iter().enumerate().filter(|_| !chained) {
            let routes = routes_of(server).await;
            let configured = routes.iter().filter(|route| route["is_configured"] == true);
            assert_eq!(configured.count(), if at == 0 { 0 } else { 3 });
        }
        servers.truncate(1);
        meshed(&servers, &[0]).await;
    }
}
