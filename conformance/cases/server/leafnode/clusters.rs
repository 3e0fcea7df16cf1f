//! Clusters of hubs, clusters of leaf nodes, and queue groups across them.

use crate::Cx;
use crate::cases::leafs::{client, joined, leafs, told};
use crate::cases::peers::{formed, knows, leaf, leaf_port, route_to};
use crate::kit::{PATIENCE, Server, eventually, never};
use serde_json::json;
use std::time::Duration;

crate::cases! {
    "server/leafnode_test.go",
    cluster a_hub_fails => ["TestLeafNodeBasicAuthFailover", "TestLeafNodeLoopDetectionWithMultipleClusters"],
    cluster hubs_that_others_told_of => ["TestLeafNodeRemoteIgnoreGossip"],
    cluster messages_do_not_come_twice => ["TestLeafNodeNoDuplicateWithinCluster", "test/leafnode_test.go::TestLeafNodeOriginClusterSingleHub"],
    cluster messages_do_not_come_back => ["test/leafnode_test.go::TestLeafNodeOriginCluster"],
    cluster groups_get_their_share => ["TestLeafNodeQueueGroupDistribution", "TestLeafNodeQueueGroupDistributionVariant"],
    cluster weights_follow_their_group => ["TestLeafNodeQueueInterestAndWeightCorrectAfterServerRestartOrConnectionClose"],
    cluster interest_goes_with_its_leaf_node => ["TestLeafNodeRouteSubWithOrigin", "TestLeafNodeUnsubOnRouteDisconnect", "TestLeafNodeRouteParseLSUnsub"],
    cluster requests_across_two_clusters => ["TestLeafNodeLMsgSplit"],
    cluster leaf_nodes_know_their_hubs => ["test/leafnode_test.go::TestLeafNodeInfoURLs", "test/leafnode_test.go::TestLeafNodeAdvertiseInCluster"],
    cluster an_announced_address_is_used => ["test/leafnode_test.go::TestLeafNodeAdvertise"],
    wire weights_are_told => ["test/leafnode_test.go::TestLeafNodeQueueSubscriberUnsubscribe"],
    cluster a_leaf_node_that_comes_late => ["TestLeafNodeQueueGroupWithLateLNJoin"],
    cluster no_loop_after_another_hub => ["TestLeafNodeNoMsgLoop"],
}

/// A cluster of hubs; the first one that others know has no routes of its own.
async fn hubs(cx: &Cx, count: usize, block: &str) -> Vec<Server> {
    let mut servers: Vec<Server> = Vec::new();
    for at in 0..count {
        let routes = servers.first().map(route_to).unwrap_or_default();
        let config = format!(
            "server_name: h{at}\nno_sys_acc: true\nleafnodes {{ listen: '127.0.0.1:-1', {block} }}\n\
             cluster {{ name: HUB, listen: '127.0.0.1:-1', routes: [{routes}] }}"
        );
        let server = cx.server(&config).await;
        server.allow_lost_peers();
        servers.push(server);
    }
    formed(&servers).await;
    servers
}

/// A cluster of leaf nodes; each connects to the hub at its place.
async fn nodes(cx: &Cx, hubs: &[&Server]) -> Vec<Server> {
    let mut servers: Vec<Server> = Vec::new();
    for (at, hub) in hubs.iter().enumerate() {
        let routes = servers.first().map(route_to).unwrap_or_default();
        let port = leaf_port(hub).await;
        let config = format!(
            "server_name: n{at}\nno_sys_acc: true\n\
             leafnodes {{ reconnect: '100ms', remotes: [{{url: 'nats://127.0.0.1:{port}'}}] }}\n\
             cluster {{ name: NODES, listen: '127.0.0.1:-1', routes: [{routes}] }}"
        );
        let server = cx.server(&config).await;
        server.allow_lost_peers();
        joined(&server, 1).await;
        servers.push(server);
    }
    formed(&servers).await;
    servers
}

async fn a_hub_fails(cx: Cx) {
    let mut hubs = hubs(&cx, 2, "").await;
    let nodes = nodes(&cx, &[&hubs[0], &hubs[0]]).await;
    drop(hubs.remove(0));
    for node in &nodes {
        eventually(PATIENCE, async || leafs(node).await.first().is_some_and(|l| l["name"] == "h1"))
            .await;
    }
    joined(&hubs[0], 2).await;
    let looped = || nodes.iter().chain(&hubs).any(|server| server.log().contains("Loop detected"));
    never(Duration::from_millis(300), async || looped()).await;
}

async fn hubs_that_others_told_of(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes.remotes[]|ignore_discovered_servers");
    let mut hubs = hubs(&cx, 2, "").await;
    let url = format!("nats://127.0.0.1:{}", leaf_port(&hubs[0]).await);
    let remote = |ignore: bool| {
        format!(
            "no_sys_acc: true\nleafnodes {{ reconnect: '100ms', remotes: [{{url: '{url}', \
             ignore_discovered_servers: {ignore}}}] }}"
        )
    };
    let (stays, moves) = (cx.server(&remote(true)).await, cx.server(&remote(false)).await);
    for server in [&stays, &moves] {
        server.allow_lost_peers();
        joined(server, 1).await;
    }
    drop(hubs.remove(0));
    joined(&hubs[0], 1).await;
    joined(&moves, 1).await;
    joined(&stays, 0).await;
    never(Duration::from_millis(300), async || !leafs(&stays).await.is_empty()).await;
}

async fn messages_do_not_come_twice(cx: Cx) {
    let hubs = hubs(&cx, 1, "").await;
    let nodes = nodes(&cx, &[&hubs[0], &hubs[0], &hubs[0]]).await;
    let mut sub = client(&nodes[1], "").await;
    sub.send("SUB foo.bar 1\r\nSUB queue group 2\r\n").await;
    sub.flush().await;
    told(&hubs[0], "foo.bar", true).await;
    knows(&nodes[0], "foo.bar", true).await;
    let mut far = client(&hubs[0], "").await;
    far.send("SUB queue group 1\r\n").await;
    far.flush().await;
    told(&nodes[0], "queue", true).await;
    let mut publisher = client(&nodes[0], "").await;
    for n in 0..50 {
        publisher.send(format!("PUB foo.bar 2\r\n{n:02}\r\nPUB queue 2\r\n{n:02}\r\n")).await;
        // The member in the cluster is preferred.
        sub.expect(&format!("MSG foo.bar 1 2\r\n{n:02}\r\nMSG queue 2 2\r\n{n:02}\r\n")).await;
    }
    far.flush().await;
    sub.flush().await;
    assert!(!crate::cases::leafs::is_told(&nodes[2], "foo.bar").await);
}

async fn messages_do_not_come_back(cx: Cx) {
    let hubs = hubs(&cx, 3, "").await;
    let nodes = nodes(&cx, &[&hubs[0], &hubs[1], &hubs[2]]).await;
    let mut below = client(&nodes[1], "").await;
    below.send("SUB foo.bar 1\r\n").await;
    below.flush().await;
    let mut above = client(&hubs[0], "").await;
    above.send("SUB foo.* 1\r\nSUB last 2\r\n").await;
    above.flush().await;
    knows(&nodes[0], "foo.bar", true).await;
    for node in &nodes {
        told(node, "last", true).await;
    }
    let mut publisher = client(&nodes[0], "").await;
    for n in 0..20 {
        publisher.send(format!("PUB foo.bar 2\r\n{n:02}\r\n")).await;
        for sub in [&mut below, &mut above] {
            sub.expect(&format!("MSG foo.bar 1 2\r\n{n:02}\r\n")).await;
        }
    }
    above.flush().await;
    below.flush().await;
}

async fn groups_get_their_share(cx: Cx) {
    let hubs = hubs(&cx, 3, "").await;
    for places in [[0, 1, 2], [0, 0, 2]] {
        let nodes = nodes(&cx, &places.map(|at| &hubs[at])).await;
        let mut subs = Vec::new();
        for node in &nodes[..2] {
            let mut sub = client(node, "").await;
            sub.send("SUB foo queue 1\r\n").await;
            sub.flush().await;
            subs.push(sub);
        }
        for at in [0, 1] {
            told(&hubs[places[at]], "foo", true).await;
        }
        for hub in &hubs {
            if !crate::cases::leafs::is_told(hub, "foo").await {
                knows(hub, "foo", true).await;
            }
            let mut publisher = client(hub, "").await;
            publisher.send("PUB foo 2\r\nok\r\n".repeat(300)).await;
            publisher.flush().await;
            let (mut first, mut second) = (0, 0);
            while first + second < 300 {
                let (one, other) = subs.split_at_mut(1);
                tokio::select! {
                    biased;
                    _ = one[0].first_bytes(1) => first += one[0].read_msgs(1).await.len(),
                    _ = other[0].first_bytes(1) => second += other[0].read_msgs(1).await.len(),
                }
            }
            assert!(first > 30 && second > 30, "{first} and {second}");
        }
        drop(nodes);
        for hub in &hubs {
            joined(hub, 0).await;
        }
    }
}

async fn weights_follow_their_group(cx: Cx) {
    let hubs = hubs(&cx, 2, "no_advertise: true").await;
    let nodes = nodes(&cx, &[&hubs[0], &hubs[1]]).await;
    let mut sub = client(&nodes[1], "").await;
    sub.send("SUB foo queue 1\r\nSUB foo queue 2\r\nSUB foo queue 3\r\n").await;
    sub.flush().await;
    told(&hubs[1], "foo", true).await;
    knows(&nodes[0], "foo", true).await;
    knows(&hubs[0], "foo", true).await;
    // The hubs do not send it back to the cluster that it comes from.
    never(Duration::from_millis(200), async || {
        crate::cases::leafs::is_told(&nodes[0], "foo").await
    })
    .await;
    drop(sub);
    told(&hubs[1], "foo", false).await;
    knows(&nodes[0], "foo", false).await;
    knows(&hubs[0], "foo", false).await;
    let mut sub = client(&hubs[1], "").await;
    sub.send("SUB foo queue 1\r\nSUB foo queue 2\r\nSUB foo queue 3\r\n").await;
    sub.flush().await;
    told(&nodes[0], "foo", true).await;
    drop(sub);
    told(&nodes[0], "foo", false).await;
}

async fn interest_goes_with_its_leaf_node(cx: Cx) {
    let hubs = hubs(&cx, 2, "").await;
    let mut nodes = nodes(&cx, &[&hubs[0]]).await;
    let config = format!(
        "no_sys_acc: true\nleafnodes {{ remotes: [{{url: 'nats://127.0.0.1:{}'}}] }}",
        leaf_port(&hubs[1]).await
    );
    let other = cx.server(&config).await;
    let mut sub = client(&nodes[0], "").await;
    sub.send("SUB foo 1\r\nSUB bar baz 2\r\n").await;
    sub.flush().await;
    for subject in ["foo", "bar"] {
        knows(&hubs[1], subject, true).await;
        told(&other, subject, true).await;
    }
    client(&other, "").await.send("PUB foo 2\r\nok\r\n").await;
    sub.expect("MSG foo 1 2\r\nok\r\n").await;
    sub.send("UNSUB 2\r\n").await;
    told(&other, "bar", false).await;
    drop(nodes.remove(0));
    knows(&hubs[1], "foo", false).await;
    told(&other, "foo", false).await;
}

async fn requests_across_two_clusters(cx: Cx) {
    let hubs = hubs(&cx, 2, "").await;
    let nodes = nodes(&cx, &[&hubs[0], &hubs[0]]).await;
    let mut service = client(&hubs[1], "").await;
    service.send("SUB foo queue 1\r\n").await;
    service.flush().await;
    told(&nodes[1], "foo", true).await;
    let question = "abcdefghij".repeat(15);
    for n in 0..50 {
        // Each asks from scratch, so that its reply subject is new everywhere.
        let mut asker = client(&nodes[1], "").await;
        asker.send(format!("SUB inbox.{n} 1\r\nPUB foo inbox.{n} 150\r\n{question}\r\n")).await;
        let request = service.read_msg().await;
        assert_eq!(request.payload, question);
        crate::cases::server::accounts::answer(&mut service, &request, "ok").await;
        asker.expect(&format!("MSG inbox.{n} 1 2\r\nok\r\n")).await;
    }
}

async fn leaf_nodes_know_their_hubs(cx: Cx) {
    for announced in [false, true] {
        let member = |name: &str, routes: String| {
            let advertise =
                if announced { format!("advertise: '{name}:1'") } else { String::new() };
            format!(
                "server_name: {name}\nno_sys_acc: true\nleafnodes {{ listen: '127.0.0.1:-1', {advertise} }}\n\
                 cluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}] }}"
            )
        };
        let first = cx.server(&member("a", String::new())).await;
        first.allow_lost_peers();
        let mut node = leaf(&first, json!({})).await;
        let own = node.last_info()["leafnode_urls"].clone();
        assert_eq!(own.as_array().unwrap().len(), 1);
        if announced {
            assert_eq!(own, json!(["a:1"]));
        }
        let second = cx.server(&member("b", route_to(&first))).await;
        let port = if announced { 1 } else { leaf_port(&second).await };
        let name = if announced { "b" } else { "127.0.0.1" };
        let other = format!("{name}:{port}");
        loop {
            let line = node.read_line().await;
            if line.starts_with("INFO") && line.contains(&other) {
                break;
            }
        }
        let told = leaf(&first, json!({})).await.last_info()["leafnode_urls"].clone();
        assert_eq!(told.as_array().unwrap().len(), 2, "{told}");
        drop(second);
        loop {
            let line = node.read_line().await;
            if line.starts_with("INFO") && !line.contains(&other) {
                break;
            }
        }
    }
}

async fn an_announced_address_is_used(cx: Cx) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut hubs = hubs(&cx, 1, "").await;
    let config = format!(
        "server_name: other\nno_sys_acc: true\nleafnodes {{ listen: '127.0.0.1:-1', advertise: '{}' }}\n\
         cluster {{ name: HUB, listen: '127.0.0.1:-1', routes: [{}] }}",
        listener.local_addr().unwrap(),
        route_to(&hubs[0])
    );
    let other = cx.server(&config).await;
    other.allow_lost_peers();
    eventually(PATIENCE, async || !crate::cases::peers::remotes(&hubs[0]).await.is_empty()).await;
    let _nodes = nodes(&cx, &[&hubs[0]]).await;
    drop(hubs.remove(0));
    tokio::time::timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
}

async fn weights_are_told(cx: Cx) {
    let hub = crate::cases::leafs::hub(&cx, "", "").await;
    let mut node = leaf(&hub, json!({})).await;
    // A subscription that comes while the leaf node joins may be announced twice.
    crate::cases::peers::settle(&mut node).await;
    let mut subs = Vec::new();
    for weight in 1..=2 {
        let mut sub = client(&hub, "").await;
        sub.send("SUB foo bar 1\r\n").await;
        sub.flush().await;
        subs.push(sub);
        let lines = crate::cases::peers::leaf_lines(&mut node, 1).await;
        assert_eq!(lines, [format!("LS+ foo bar {weight}")]);
    }
    subs.pop();
    assert_eq!(crate::cases::peers::leaf_lines(&mut node, 1).await, ["LS+ foo bar 1"]);
    crate::cases::peers::settle(&mut node).await;
}

async fn a_leaf_node_that_comes_late(cx: Cx) {
    let hubs = hubs(&cx, 2, "").await;
    let nodes = nodes(&cx, &[&hubs[0], &hubs[1]]).await;
    let mut subs = Vec::new();
    for server in nodes.iter().chain(&hubs) {
        let mut sub = client(server, "").await;
        sub.send("SUB foo group 1\r\n").await;
        sub.flush().await;
        subs.push(sub);
    }
    let port = leaf_port(&hubs[0]).await;
    let config =
        format!("no_sys_acc: true\nleafnodes {{ remotes: [{{url: 'nats://127.0.0.1:{port}'}}] }}");
    let late = cx.server(&config).await;
    told(&late, "foo", true).await;
    for sub in &mut subs[1..] {
        sub.send("UNSUB 1\r\n").await;
        sub.flush().await;
    }
    knows(&nodes[0], "foo", false).await;
    told(&hubs[1], "foo", false).await;
    let mut publisher = client(&late, "").await;
    publisher.send("PUB foo 5\r\nhello\r\n").await;
    subs[0].expect("MSG foo 1 5\r\nhello\r\n").await;
}

async fn no_loop_after_another_hub(cx: Cx) {
    let hubs = hubs(&cx, 3, "").await;
    let join = async |hub: &Server| {
        let port = leaf_port(hub).await;
        let config = format!(
            "no_sys_acc: true\nleafnodes {{ remotes: [{{url: 'nats://127.0.0.1:{port}'}}] }}"
        );
        let node = cx.server(&config).await;
        joined(&node, 1).await;
        node
    };
    let first = join(&hubs[0]).await;
    let mut sub = client(&first, "").await;
    sub.send("SUB foo 1\r\n").await;
    sub.flush().await;
    for hub in [&hubs[0], &hubs[1]] {
        let second = join(hub).await;
        let mut group = client(&second, "").await;
        group.send("SUB foo bar 1\r\nSUB foo bar 2\r\n").await;
        group.flush().await;
        told(&second, "foo", true).await;
        told(&first, "foo", true).await;
        let mut publisher = client(&first, "").await;
        for n in 0..10 {
            publisher.send(format!("PUB foo 1\r\n{n}\r\n")).await;
            sub.expect(&format!("MSG foo 1 1\r\n{n}\r\n")).await;
            assert_eq!(group.read_msg().await.payload, n.to_string());
        }
        group.flush().await;
        sub.flush().await;
        drop(second);
        told(&first, "foo", false).await;
    }
}
