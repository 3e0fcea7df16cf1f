//! Who is the hub, and who learns what others want.

use crate::Cx;
use crate::cases::leafs::{hub, is_told, joined, leafs, node, passes, told, url};
use crate::cases::server::accounts::{Asker, answer};
use crate::kit::{Server, never};
use std::time::Duration;

crate::cases! {
    "server/leafnode_test.go",
    cluster the_one_that_calls_can_be_the_hub => ["TestLeafNodeSolicitedHubLMSGHonorsExportPermissions"],
    cluster isolated_by_the_hub => ["TestLeafNodeIsolatedLeafSubjectPropagationGlobal"],
    cluster isolated_by_request => ["TestLeafNodeIsolatedLeafSubjectPropagationRequestIsolation"],
    cluster isolated_by_a_hub_that_calls => ["TestLeafNodeIsolatedLeafSubjectPropagationLocalIsolation"],
    cluster chains => ["TestLeafNodeInterestPropagationDaisychain", "test/leafnode_test.go::TestLeafNodeDaisyChain"],
    cluster a_triangle_is_noticed => ["TestLeafNodeLoopFromDAG", "TestLeafNodeLoopDetectionOnActualLoop"],
    cluster one_after_the_other => ["test/leafnode_test.go::TestLeafNodesStaggeredSubPub", "test/leafnode_test.go::TestLeafNodeSendsRemoteSubsOnConnect"],
    cluster members_of_a_group_nearby_come_first => ["test/leafnode_test.go::TestLeafNodeLocalizedDQ"],
}

/// What a client of the first leaf node wants, the hub knows, and the second one if it is not isolated.
/// Both know what clients of the hub want.
async fn learn(hub: &Server, nodes: [&Server; 2], isolated: bool) {
    joined(hub, 2).await;
    let mut above = hub.raw_connected().await;
    above.send("SUB northsouth 1\r\n").await;
    above.flush().await;
    for node in nodes {
        told(node, "northsouth", true).await;
    }
    let mut below = nodes[0].raw_connected().await;
    below.send("SUB eastwest 1\r\n").await;
    below.flush().await;
    told(hub, "eastwest", true).await;
    match isolated {
        true => {
            never(Duration::from_millis(200), async || is_told(nodes[1], "eastwest").await).await;
        }
        false => told(nodes[1], "eastwest", true).await,
    }
    drop((above, below));
    told(hub, "eastwest", false).await;
    for node in nodes {
        told(node, "northsouth", false).await;
        told(node, "eastwest", false).await;
    }
}

async fn the_one_that_calls_can_be_the_hub(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes.remotes[]|hub");
    let called = hub(&cx, "compression: off", "").await;
    let remote =
        format!("{{url: '{}', hub: true, deny_exports: ['no.>']}}", url(&called, "").await);
    let calling = node(&cx, &remote, "").await;
    joined(&calling, 1).await;
    joined(&called, 1).await;
    assert_eq!(leafs(&calling).await[0]["is_spoke"], false);
    assert_eq!(leafs(&called).await[0]["is_spoke"], true);
    passes((&calling, ""), (&called, ""), "foo").await;
    passes((&called, ""), (&calling, ""), "bar").await;
}

async fn isolated_by_the_hub(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes|isolate_leafnode_interest");
    for isolated in [true, false] {
        let hub = hub(&cx, &format!("isolate_leafnode_interest: {isolated}"), "").await;
        let remote = format!("{{url: '{}'}}", url(&hub, "").await);
        let nodes = [node(&cx, &remote, "").await, node(&cx, &remote, "").await];
        learn(&hub, [&nodes[0], &nodes[1]], isolated).await;
    }
}

async fn isolated_by_request(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes.remotes[]|request_isolation");
    for isolated in [true, false] {
        let hub = hub(&cx, "", "").await;
        let remote = format!("{{url: '{}', request_isolation: {isolated}}}", url(&hub, "").await);
        let nodes = [node(&cx, &remote, "").await, node(&cx, &remote, "").await];
        learn(&hub, [&nodes[0], &nodes[1]], isolated).await;
    }
}

async fn isolated_by_a_hub_that_calls(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes.remotes[]|isolate_leafnode_interest");
    for isolated in [true, false] {
        let nodes = [hub(&cx, "", "").await, hub(&cx, "", "").await];
        let mut remotes = String::new();
        for node in &nodes {
            let url = url(node, "").await;
            remotes += &format!("{{url: '{url}', hub: true, isolate: {isolated}}}\n");
        }
        let hub = node(&cx, &remotes, "").await;
        learn(&hub, [&nodes[0], &nodes[1]], isolated).await;
    }
}

async fn chains(cx: Cx) {
    let port = crate::kit::free_port();
    let config = format!("no_sys_acc: true\nleafnodes {{ listen: '127.0.0.1:{port}' }}");
    let first = cx.server(&config).await;
    let up = |url: String| format!("remotes: [{{url: '{url}'}}], reconnect: '100ms'");
    let second = hub(&cx, &up(url(&first, "").await), "").await;
    let third = hub(&cx, &up(url(&second, "").await), "").await;
    joined(&second, 2).await;
    let mut service = first.raw_connected().await;
    service.send("SUB usage 1\r\n").await;
    service.flush().await;
    told(&third, "usage", true).await;
    let mut sub = third.raw_connected().await;
    sub.send("SUB foo 1\r\nSUB inbox 2\r\n").await;
    sub.flush().await;
    told(&first, "inbox", true).await;
    sub.send("PUB usage inbox 2\r\n1h\r\n").await;
    let request = service.read_msg().await;
    answer(&mut service, &request, "22").await;
    sub.expect("MSG inbox 2 2\r\n22\r\n").await;
    drop((service, first));
    joined(&second, 1).await;
    let first = cx.server(&config).await;
    told(&first, "foo", true).await;
    first.raw_connected().await.send("PUB foo 2\r\nok\r\n").await;
    sub.expect("MSG foo 1 2\r\nok\r\n").await;
}

async fn a_triangle_is_noticed(cx: Cx) {
    let a = hub(&cx, "", "server_name: a").await;
    let to_a = format!("{{url: '{}'}}", url(&a, "").await);
    let b = hub(&cx, &format!("remotes: [{to_a}]"), "server_name: b").await;
    joined(&b, 1).await;
    let to_b = format!("{{url: '{}'}}", url(&b, "").await);
    let c = node(&cx, &format!("{to_a}, {to_b}"), "server_name: c").await;
    let servers = [&a, &b, &c];
    servers.iter().for_each(|server| server.allow_errors("Loop detected"));
    crate::kit::eventually(crate::kit::PATIENCE, async || {
        servers.iter().any(|server| server.log().contains("Loop detected"))
    })
    .await;
    // Without one side it is a chain. Who noticed the loop would not try again for long.
    drop((b, c));
    let b = hub(&cx, &format!("remotes: [{to_a}]"), "server_name: b").await;
    joined(&b, 1).await;
    let to_b = format!("{{url: '{}'}}", url(&b, "").await);
    let c = node(&cx, &to_b, "server_name: c").await;
    joined(&b, 2).await;
    passes((&b, ""), (&c, ""), "foo").await;
}

async fn one_after_the_other(cx: Cx) {
    let hub = hub(&cx, "", "").await;
    let remote = format!("{{url: '{}'}}", url(&hub, "").await);
    let first = node(&cx, &remote, "").await;
    let mut sub = first.raw_connected().await;
    sub.send("SUB foo 1\r\n").await;
    sub.flush().await;
    let second = node(&cx, &remote, "").await;
    told(&second, "foo", true).await;
    second.raw_connected().await.send("PUB foo 2\r\nok\r\n").await;
    sub.expect("MSG foo 1 2\r\nok\r\n").await;
}

async fn members_of_a_group_nearby_come_first(cx: Cx) {
    let accounts = "accounts { A { users: [{user: a, password: a}] } }";
    let hub = hub(&cx, "", accounts).await;
    let remote = format!("{{url: '{}', account: A}}", url(&hub, "a:a@").await);
    let node = node(&cx, &remote, accounts).await;
    joined(&node, 1).await;
    let mut far = crate::cases::server::accounts::enter(&hub, "a").await;
    far.send("SUB foo bar 1\r\nSUB foo bar 2\r\n").await;
    far.flush().await;
    told(&node, "foo", true).await;
    let mut near = crate::cases::server::accounts::enter(&node, "a").await;
    near.send("SUB foo bar 1\r\nSUB foo bar 2\r\n").await;
    near.flush().await;
    let mut asker = Asker::new(&node, "a").await;
    for n in 0..20 {
        let reply = asker.send("foo", &n.to_string()).await;
        let request = near.read_msg().await;
        assert_eq!((request.payload.as_str(), request.reply), (&*n.to_string(), Some(reply)));
    }
    far.flush().await;
}
