//! What the hubs of a cluster tell each other about leaf nodes.

use crate::Cx;
use crate::cases::leafs::{client, hub, joined, node, url};
use crate::cases::peers::{formed, introduce, leaf, other_server, route_to};
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port};
use serde_json::json;

crate::cases! {
    "server/leafnode_test.go",
    cluster the_cluster_of_a_leaf_node => ["TestLeafNodeOriginClusterInfo"],
    cluster clusters_named_as_accounts => ["TestLeafNodeRoutedSubKeyDifferentBetweenLeafSubAndRoutedSub"],
    cluster weights_after_a_restart => ["TestLeafNodeQueueWeightCorrectOnRestart"],
}

/// Another server of the hub's cluster.
async fn peer(hub: &Server) -> Raw {
    let mut raw = other_server(hub, "P").await;
    introduce(&mut raw, "P", json!({"lnoc": true, "lnocu": true})).await;
    raw
}

/// The next lines about interest that it gets, sorted. Those that detect loops are left out.
async fn interest(peer: &mut Raw, count: usize) -> Vec<String> {
    let mut lines = Vec::new();
    while lines.len() < count {
        let line = peer.read_line().await;
        let is_interest = ["RS", "LS"].iter().any(|kind| line.starts_with(kind));
        if is_interest && !["$LDS.", "$SYS.", "$JS.", "_R_."].iter().any(|p| line.contains(p)) {
            lines.push(line);
        }
    }
    lines.sort();
    lines
}

async fn the_cluster_of_a_leaf_node(cx: Cx) {
    let hub = hub(&cx, "", "cluster { name: C, listen: '127.0.0.1:-1' }").await;
    let remote = format!("{{url: '{}'}}", url(&hub, "").await);
    let mut peer = peer(&hub).await;
    for (cluster, kind, origin) in
        [("", "RS", ""), ("cluster { name: xyz, listen: '127.0.0.1:-1' }", "LS", "xyz ")]
    {
        let node = node(&cx, &remote, cluster).await;
        let mut sub = client(&node, "").await;
        sub.send("SUB foo 1\r\n").await;
        sub.flush().await;
        assert_eq!(interest(&mut peer, 1).await, [format!("{kind}+ {origin}$G foo")]);
        drop(node);
        assert_eq!(interest(&mut peer, 1).await, [format!("{kind}- {origin}$G foo")]);
    }
    // A cluster without a name takes over another one's, and the hub has to know.
    let node = node(&cx, &remote, "server_name: n\ncluster { listen: '127.0.0.1:-1' }").await;
    let mut sub = client(&node, "").await;
    sub.send("SUB foo 1\r\n").await;
    sub.flush().await;
    let before = interest(&mut peer, 1).await.remove(0);
    assert!(before.starts_with("LS+ ") && before.ends_with(" $G foo"), "{before}");
    let config = format!(
        "server_name: m\nno_sys_acc: true\ncluster {{ name: xyz, listen: '127.0.0.1:-1', routes: [{}] }}",
        route_to(&node)
    );
    let _named = cx.server(&config).await;
    let gone = before.replace("LS+", "LS-");
    assert_eq!(interest(&mut peer, 2).await, ["LS+ xyz $G foo".to_owned(), gone]);
}

async fn clusters_named_as_accounts(cx: Cx) {
    let accounts = "accounts { XYZ { users: [{user: a, password: a}] } }";
    for pinned in ["", "accounts: [XYZ]"] {
        let mut hubs: Vec<Server> = Vec::new();
        for name in ["h0", "h1"] {
            let routes = hubs.first().map(route_to).unwrap_or_default();
            let more = format!(
                "{accounts}\nserver_name: {name}\n\
                 cluster {{ name: HUB, listen: '127.0.0.1:-1', routes: [{routes}], {pinned} }}"
            );
            hubs.push(hub(&cx, "no_advertise: true", &more).await);
        }
        formed(&hubs).await;
        let remote = format!("{{url: '{}', account: XYZ}}", url(&hubs[1], "a:a@").await);
        let more = format!("{accounts}\ncluster {{ name: XYZ, listen: '127.0.0.1:-1' }}");
        let node = node(&cx, &remote, &more).await;
        joined(&node, 1).await;
        let mut subs = Vec::new();
        for server in [&hubs[1], &node] {
            let mut sub = client(server, "a").await;
            sub.send("SUB foo 1\r\nSUB XYZ foo 2\r\n").await;
            sub.flush().await;
            subs.push(sub);
        }
        let known = async || {
            let routez = hubs[0].json("/routez?subs=1").await;
            let routes = routez["routes"].as_array().cloned().unwrap_or_default();
            let lists = routes.iter().filter_map(|route| route["subscriptions_list"].as_array());
            lists.flatten().filter(|known| *known == "foo" || *known == "XYZ").count()
        };
        eventually(PATIENCE, async || known().await == 4).await;
        drop(subs);
        eventually(PATIENCE, async || known().await == 0).await;
    }
}

async fn weights_after_a_restart(cx: Cx) {
    let first = hub(
        &cx,
        "no_advertise: true",
        "server_name: h0\ncluster { name: HUB, listen: '127.0.0.1:-1' }",
    )
    .await;
    let config = format!(
        "server_name: h1\nno_sys_acc: true\n\
         cluster {{ name: HUB, listen: '127.0.0.1:{}', routes: [{}] }}\n\
         leafnodes {{ listen: '127.0.0.1:{}', no_advertise: true }}",
        free_port(),
        route_to(&first),
        free_port()
    );
    let mut second = cx.server(&config).await;
    let node = node(&cx, &format!("{{url: '{}'}}", url(&second, "").await), "").await;
    let mut sub = client(&node, "").await;
    sub.send("SUB foo queue 1\r\nSUB foo queue 2\r\n").await;
    sub.flush().await;
    for restarts in [true, false] {
        joined(&node, 1).await;
        for hub in [&first, &second] {
            let mut other = leaf(hub, json!({})).await;
            while other.read_line().await != "LS+ foo queue 2" {}
        }
        if restarts {
            drop(second);
            second = cx.server(&config).await;
        }
    }
}
