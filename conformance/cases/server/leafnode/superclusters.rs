//! Leaf nodes of clusters that gateways connect.

use crate::Cx;
use crate::cases::leafs::{is_told, joined, leafs, node, told, url};
use crate::cases::peers::{leaf, route_to};
use crate::cases::superclusters::{connections, gateway, port};
use crate::cases::traffic::{barrier, log_in, meshed, round_trip, shares};
use crate::kit::{PATIENCE, Raw, Server, eventually};
use serde_json::{Value, json};

crate::cases! {
    "test/leafnode_test.go",
    cluster interest_and_messages_cross => ["TestLeafNodeWithRouteAndGateway", "TestLeafNodeGatewaySendsSystemEvent", "TestLeafNodeSwitchGatewayToInterestModeOnly"],
    cluster clusters_that_start_later => ["TestLeafNodeWithGatewaysAndStaggeredStart", "TestLeafNodeWithGatewaysServerRestart", "TestLeafNodeGatewayInterestPropagation"],
    cluster requests_and_imports_cross => ["TestLeafNodeAndGatewayGlobalRouting", "TestLeafNodeServiceImportLikeNGS", "TestLeafNodeAndGatewaysStreamAndShadowSubs"],
    cluster imported_services_prefer_the_near_cluster => ["TestLeafNodeDistributedQueueAcrossGWs", "TestLeafNodeDistributedQueueEvenly"],
    cluster the_nearest_member_gets_the_message => ["server/leafnode_test.go::TestLeafNodeAndGatewaysSingleMsgPerQueueGroup", "server/gateway_test.go::TestGatewayQueueSubNotSuppressedByDeniedLeafQueue"],
    cluster weights_of_two_hubs => ["server/leafnode_test.go::TestLeafNodeWithWeightedDQRequestsToSuperClusterWithSeparateAccounts"],
    cluster a_chain_below_a_supercluster => ["server/leafnode_test.go::TestLeafNodeQueueGroupDistributionWithDaisyChainAndGateway"],
    cluster hubs_that_connect_to_their_leaf_nodes => ["server/leafnode_test.go::TestLeafNodeHubWithGateways", "server/leafnode_test.go::TestLeafNodeRemoteIsHub"],
    cluster a_loop_through_a_gateway => ["server/leafnode_test.go::TestLeafNodeLoopDetectedOnAcceptSide"],
    cluster failover_stays_in_the_cluster => ["TestLeafNodeFailover"],
    cluster internal_interest_is_never_denied => ["server/leafnode_test.go::TestLeafNodeExportPermissionsNotForSpecialSubs"],
    cluster answers_reach_a_new_queue_member => ["server/norace_1_test.go::TestNoRaceGatewayNoMissingReplies"],
    cluster a_leaf_node_learns_its_cluster_name => ["server/norace_1_test.go::TestNoRaceLeafNodeClusterNameConflictDeadlock"],
    cluster weights_follow_closed_connections => ["server/leafnode_test.go::TestLeafNodeQueueGroupWeightCorrectOnConnectionCloseInSuperCluster"],
    wire a_system_account_is_required => ["TestLeafNodeGatewayRequiresSystemAccount"],
}

const ACCOUNTS: &str = "system_account: SYS
accounts {
    SYS { users: [{user: sys, password: sys}] }
    A {
        users: [{user: a, password: a}, {user: denied, password: denied, permissions: {subscribe: {deny: 'secret workers'}}}]
        exports: [{stream: 'news.>'}]
        imports: [{service: {account: B, subject: usage.a}, to: usage}]
    }
    B {
        users: [{user: b, password: b}]
        exports: [{service: 'usage.*'}]
        imports: [{stream: {account: A, subject: 'news.>'}}]
    }
}";

/// A hub with a route to `seed`, a gateway to `east`, and these leaf remotes.
async fn member(
    cx: &Cx,
    name: &str,
    seed: Option<&Server>,
    east: Option<&Server>,
    remotes: &str,
) -> Server {
    let mut gateways = Vec::new();
    if let Some(east) = east {
        gateways.push(("east", port(east).await));
    }
    linked(cx, name, seed, remotes, &gateway(name, &gateways, "")).await
}

async fn linked(cx: &Cx, name: &str, seed: Option<&Server>, remotes: &str, more: &str) -> Server {
    let config = format!(
        "{ACCOUNTS}\n{more}cluster {{ name: '{name}', listen: '127.0.0.1:-1', routes: [{}] }}\n\
         leafnodes {{ listen: '127.0.0.1:-1', reconnect: '100ms', remotes: [{remotes}] }}",
        seed.map(route_to).unwrap_or_default()
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    server
}

/// Two servers of the cluster `east`, then two of `west`.
async fn east_and_west(cx: &Cx) -> Vec<Server> {
    let mut all = vec![member(cx, "east", None, None, "").await];
    all.push(member(cx, "east", all.first(), None, "").await);
    all.push(member(cx, "west", None, all.first(), "").await);
    all.push(member(cx, "west", all.get(2), all.get(1), "").await);
    meshed(&all, &[4; 4]).await;
    for server in &all {
        eventually(PATIENCE, async || connections(server).await.0 == 1).await;
    }
    all
}

async fn leaf_node_of(cx: &Cx, hub: &Server) -> Server {
    node(cx, &format!("{{url: '{}'}}", url(hub, "a:a@").await), "").await
}

async fn remote_to(hub: &Server, more: &str) -> String {
    format!("{{url: '{}', account: A, {more}}}", url(hub, "a:a@").await)
}

/// A client that has sent these lines. Servers without accounts ignore the user.
async fn client_with(server: &Server, user: &str, lines: &str) -> Raw {
    let mut client = log_in(server.addr(), user).await;
    client.send(lines).await;
    client.flush().await;
    client
}

async fn next_about(raw: &mut Raw, subject: &str) -> String {
    loop {
        let line = raw.read_line().await;
        if line.split(' ').nth(1) == Some(subject) {
            return line;
        }
    }
}

async fn interest_and_messages_cross(cx: Cx) {
    let all = east_and_west(&cx).await;
    let mut events = client_with(&all[0], "sys", "SUB $SYS.ACCOUNT.A.LEAFNODE.CONNECT 1\r\n").await;
    barrier(&mut client_with(&all[3], "sys", "").await, &mut events).await;
    let mut client = client_with(&all[0], "a", "PUB foo 0\r\n\r\n").await;
    let mut below = leaf(&all[3], json!({"user": "a", "pass": "a"})).await;
    let event: Value = serde_json::from_str(&events.read_msg().await.payload).unwrap();
    assert_eq!((&event["acc"], &event["server"]["cluster"]), (&json!("A"), &json!("west")));
    for (lines, told) in [
        ("SUB foo 1\r\nSUB foo 2\r\n", "LS+ foo"),
        ("UNSUB 2\r\nUNSUB 1\r\n", "LS- foo"),
        ("SUB foo 1\r\n", "LS+ foo"),
    ] {
        client.send(lines).await;
        assert_eq!(next_about(&mut below, "foo").await, told);
    }
    below.send("LS+ bar\r\nLMSG foo 2\r\nok\r\n").await;
    client.expect("MSG foo 1 2\r\nok\r\n").await;
    barrier(&mut client, &mut client_with(&all[3], "a", "").await).await;
    client.send("PUB bar 2\r\nok\r\n").await;
    assert_eq!(next_about(&mut below, "bar").await, "LMSG bar 2");
}

async fn clusters_that_start_later(cx: Cx) {
    let east = member(&cx, "east", None, None, "").await;
    let early = leaf_node_of(&cx, &east).await;
    let _subscriber = client_with(&early, "", "SUB foo 1\r\n").await;
    for subject in ["first", "restarted"] {
        let west = member(&cx, "west", None, Some(&east), "").await;
        let before_gateway = leaf_node_of(&cx, &west).await;
        let _subscriber = client_with(&west, "a", &format!("SUB {subject} 1\r\n")).await;
        told(&early, subject, true).await;
        told(&before_gateway, "foo", true).await;
        told(&leaf_node_of(&cx, &west).await, "foo", true).await;
    }
}

async fn requests_and_imports_cross(cx: Cx) {
    crate::exercises!("gap_areas", "11.5");
    let all = east_and_west(&cx).await;
    let accounts = "accounts {
        A { users: [{user: a, password: a}], imports: [{stream: {account: D, subject: 'd.>'}, prefix: news}] }
        D { users: [{user: d, password: d}], exports: [{stream: 'd.>'}] }
    }";
    let edge = node(&cx, &remote_to(&all[1], "").await, accounts).await;
    let mut below = client_with(&edge, "a", "SUB foo 1\r\n").await;
    for far in &all[2..] {
        let mut asker = client_with(far, "a", "").await;
        barrier(&mut asker, &mut below).await;
        round_trip(&mut asker, &mut below, "foo").await;
    }
    let mut service =
        client_with(&all[2], "b", "SUB usage.* workers 1\r\nSUB news.d.> 2\r\n").await;
    barrier(&mut client_with(&all[1], "b", "").await, &mut service).await;
    round_trip(&mut client_with(&all[1], "a", "").await, &mut service, "usage").await;
    round_trip(&mut below, &mut service, "usage").await;
    told(&edge, "news.d.>", true).await;
    client_with(&edge, "d", "PUB d.x 2\r\nok\r\n").await;
    assert_eq!(service.read_msg().await.brief(), "news.d.x 2 ok");
}

async fn imported_services_prefer_the_near_cluster(cx: Cx) {
    crate::exercises!("gap_areas", "11.4");
    let all = east_and_west(&cx).await;
    let mut members = Vec::new();
    for server in &all {
        members.push(client_with(server, "b", "SUB usage.* workers 1\r\n").await);
    }
    for hub in [0, 2] {
        let edge = leaf_node_of(&cx, &all[hub]).await;
        told(&edge, "usage", true).await;
        let mut beside = client_with(&all[hub], "b", "").await;
        shares(&mut beside, &mut members, "usage.a", 0).await;
        for server in [&all[hub], &edge] {
            let requests = format!("SUB inbox 1\r\n{}", "PUB usage inbox 0\r\n\r\n".repeat(100));
            let mut asker = client_with(server, "a", &requests).await;
            barrier(&mut asker, &mut client_with(&all[hub], "a", "").await).await;
            for (at, member) in members.iter_mut().enumerate() {
                let requests = barrier(&mut beside, member).await;
                assert!(
                    if at / 2 == hub / 2 { requests.len() > 10 } else { requests.is_empty() },
                    "{at}"
                );
                for request in requests {
                    member.send(format!("PUB {} 0\r\n\r\n", request.reply.unwrap())).await;
                }
            }
            asker.read_msgs(100).await;
        }
    }
}

async fn the_nearest_member_gets_the_message(cx: Cx) {
    let east = member(&cx, "east", None, None, "").await;
    let west = member(&cx, "west", None, Some(&east), "").await;
    let (near, far) = (leaf_node_of(&cx, &east).await, leaf_node_of(&cx, &west).await);
    let mut publisher = client_with(&near, "", "").await;
    // Members from the `first` server on; with or without plain subscribers and a second group.
    for (first, others) in (0..4).flat_map(|first| [(first, false), (first, true)]) {
        let subject = format!("foo.{first}.{others}");
        let mut clients = Vec::new();
        for (at, server) in [&near, &east, &west, &far].into_iter().enumerate() {
            let subs = [(at >= first, "bar 1"), (others, "2"), (others && at == 3, "baz 3")];
            let lines =
                subs.map(
                    |(on, sub)| if on { format!("SUB {subject} {sub}\r\n") } else { String::new() },
                );
            clients.push(client_with(server, "a", &lines.concat()).await);
            barrier(&mut publisher, &mut clients[at]).await;
        }
        publisher.send(format!("PUB {subject} 0\r\n\r\n")).await;
        for (at, client) in clients.iter_mut().enumerate() {
            let msgs = barrier(&mut publisher, client).await;
            let got = ["1", "2", "3"].map(|sid| msgs.iter().filter(|msg| msg.sid == sid).count());
            assert_eq!(
                got,
                [at == first, others, others && at == 3].map(usize::from),
                "{subject} at {at}"
            );
        }
    }
    // A nearer member that may not have the message does not keep it from the other cluster.
    let denied = node(&cx, &format!("{{url: '{}'}}", url(&east, "denied:denied@").await), "").await;
    let sub = "SUB secret workers 1\r\n";
    let mut members = [client_with(&denied, "", sub).await, client_with(&west, "a", sub).await];
    assert_eq!(
        shares(&mut client_with(&east, "a", "").await, &mut members, "secret", 10).await,
        [0, 10]
    );
}

async fn weights_of_two_hubs(cx: Cx) {
    let all = east_and_west(&cx).await;
    let remotes = format!(
        "{{url: '{}'}}, {{url: '{}'}}",
        url(&all[0], "a:a@").await,
        url(&all[2], "b:b@").await
    );
    let edge = node(&cx, &remotes, "").await;
    let mut publisher = client_with(&edge, "", "").await;
    for (round, weights) in [[1, 1], [1, 9], [20, 5]].into_iter().enumerate() {
        let subs = weights.map(|count| {
            (0..count)
                .map(|sid| format!("SUB job.{round} q {sid}\r\n"))
                .collect::<Vec<_>>()
                .concat()
        });
        let mut members =
            [client_with(&all[1], "a", &subs[0]).await, client_with(&all[3], "b", &subs[1]).await];
        let got = shares(&mut publisher, &mut members, &format!("job.{round}"), 1_000).await;
        assert!(
            got[0].abs_diff(1_000 * weights[0] / (weights[0] + weights[1])) < 100,
            "{weights:?}: {got:?}"
        );
    }
}

/// `bottom` are leaf nodes of `middle`, and those of `east`. Messages start in `middle`.
async fn a_chain_below_a_supercluster(cx: Cx) {
    let mut all = east_and_west(&cx).await;
    for (name, seed, hub) in
        [("middle", None, 0), ("middle", Some(4), 1), ("bottom", None, 4), ("bottom", Some(6), 5)]
    {
        let remote = remote_to(&all[hub], "").await;
        all.push(linked(&cx, name, seed.map(|at: usize| &all[at]), &remote, "").await);
    }
    meshed(&all, &[4; 8]).await;
    for (server, count) in all.iter().zip([1, 1, 0, 0, 2, 2, 1, 1]) {
        joined(server, count).await;
    }
    let rounds: [&[usize]; 6] =
        [&[6, 4, 2], &[7, 5, 3], &[6, 7, 4, 5, 2, 3], &[6, 2], &[7, 3], &[6, 7, 2, 3]];
    for (round, places) in rounds.into_iter().enumerate() {
        let (subject, mut members) = (format!("foo.{round}"), Vec::new());
        for &at in places {
            members.push(client_with(&all[at], "a", &format!("SUB {subject} q 1\r\n")).await);
        }
        let mut by_cluster = [0; 4];
        for from in &all[4..6] {
            let got =
                shares(&mut client_with(from, "a", "").await, &mut members, &subject, 100).await;
            places.iter().zip(got).for_each(|(at, count)| by_cluster[at / 2] += count);
        }
        let [_, west, middle, bottom] = by_cluster;
        // The deviation `leaf-cluster-queues`.
        let is_shared = if cx.on_upstream() { west > 0 && bottom > 0 } else { bottom == 200 };
        assert!(if round < 3 { middle == 200 } else { is_shared }, "{places:?}: {by_cluster:?}");
    }
}

async fn hubs_that_connect_to_their_leaf_nodes(cx: Cx) {
    let (one, two) =
        (linked(&cx, "one", None, "", "").await, linked(&cx, "two", None, "", "").await);
    let east = member(&cx, "east", None, None, &remote_to(&one, "hub: true").await).await;
    let beside = member(&cx, "east", Some(&east), None, "").await;
    let west = member(&cx, "west", None, Some(&east), &remote_to(&two, "hub: true").await).await;
    let mut asker = client_with(&one, "a", "").await;
    for (server, subject) in [(&beside, "route"), (&west, "gateway"), (&two, "leaf")] {
        let mut service = client_with(server, "a", &format!("SUB {subject} 1\r\n")).await;
        barrier(&mut asker, &mut service).await;
        barrier(&mut service, &mut asker).await;
        round_trip(&mut asker, &mut service, subject).await;
    }
}

async fn a_loop_through_a_gateway(cx: Cx) {
    let edge = linked(&cx, "edge", None, "", "").await;
    let remote = remote_to(&edge, "hub: true").await;
    let east = member(&cx, "east", None, None, &remote).await;
    let west = member(&cx, "west", None, Some(&east), &remote).await;
    for server in [&edge, &east, &west] {
        server.allow_errors("Loop detected");
    }
    edge.log_line("Loop detected for leafnode account=\"A\"").await;
    // The hubs do not come back at their usual interval.
    let again = async || edge.log().matches("Leafnode connection created").count() > 2;
    crate::kit::never(std::time::Duration::from_millis(400), again).await;
}

async fn failover_stays_in_the_cluster(cx: Cx) {
    let mut hub = member(&cx, "east", None, None, "").await;
    let west = member(&cx, "west", None, Some(&hub), "").await;
    let edge = leaf_node_of(&cx, &hub).await;
    let mut below = client_with(&edge, "", "").await;
    barrier(&mut below, &mut client_with(&west, "a", "").await).await;
    for _ in 0..2 {
        let next = member(&cx, "east", Some(&hub), None, "").await;
        barrier(&mut below, &mut client_with(&next, "a", "").await).await;
        hub = next;
        joined(&hub, 1).await;
    }
    let from = edge.log().len();
    drop(hub);
    edge.log_line_from(from, "(attempt 5)").await;
    assert!(leafs(&west).await.is_empty());
}

async fn internal_interest_is_never_denied(cx: Cx) {
    let east = member(&cx, "east", None, None, "").await;
    let _west = member(&cx, "west", None, Some(&east), "").await;
    let _subscriber = client_with(&east, "a", "SUB foo 1\r\n").await;
    let edge =
        node(&cx, &format!("{{url: '{}', deny_exports: '>'}}", url(&east, "a:a@").await), "").await;
    eventually(PATIENCE, async || {
        let told = json!(leafs(&edge).await).to_string();
        told.contains("\"$LDS.") && told.contains("\"_GR_.")
    })
    .await;
    assert!(!is_told(&edge, "foo").await);
}

async fn answers_reach_a_new_queue_member(cx: Cx) {
    crate::exercises!("gap_areas", "11.5", "13.4");
    let all = east_and_west(&cx).await;
    let mut plain = client_with(&all[0], "a", "SUB reply.> 1\r\n").await;
    let mut rival = client_with(&all[1], "a", "SUB reply.> bar 1\r\n").await;
    for (from, to) in [(2, 0), (2, 1), (3, 0), (3, 1)] {
        let mut asker = client_with(&all[from], "a", "").await;
        let mut service = client_with(&all[to], "a", &format!("SUB ask.{from}{to} 1\r\n")).await;
        for client in [&mut plain, &mut rival, &mut service] {
            barrier(&mut asker, client).await;
        }
        for n in 0..25 {
            let reply = format!("reply.{from}{to}.{n}");
            asker
                .send(format!("SUB {reply} bar {n}\r\nPUB ask.{from}{to} {reply} 0\r\n\r\n"))
                .await;
            let request = service.read_msg().await;
            service.send(format!("PUB {} 0\r\n\r\n", request.reply.unwrap())).await;
            assert_eq!(asker.read_msg().await.subject, reply);
            assert_eq!(plain.read_msg().await.subject, reply);
        }
        assert!(barrier(&mut asker, &mut rival).await.is_empty());
    }
}

async fn a_leaf_node_learns_its_cluster_name(cx: Cx) {
    let hub = linked(&cx, "hub", None, "", "").await;
    let (remote, mut edges) = (remote_to(&hub, "").await, Vec::<Server>::new());
    for name in ["edge", "edge", ""] {
        edges.push(linked(&cx, name, edges.first(), &remote, "").await);
    }
    for edge in &edges {
        edge.allow_errors("Rejecting connection, cluster name");
        edge.allow_errors("cluster name from remote server conflicts");
    }
    meshed(&edges, &[8; 3]).await;
    joined(&hub, 3).await;
    assert_eq!(edges[2].raw().await.info().await["cluster"], "edge");
}

async fn a_system_account_is_required(cx: Cx) {
    let config = format!("{}leafnodes {{ listen: '127.0.0.1:-1' }}", gateway("east", &[], ""));
    let exit = cx.launch().config(&config).run().await;
    assert!(exit.code == Some(1) && exit.stderr.contains("require a system account"), "{exit:?}");
}

/// A leaf node of the same cluster is told the group's weight, one of the other cluster whether it exists.
async fn weights_follow_closed_connections(cx: Cx) {
    let mut all = east_and_west(&cx).await;
    let login = json!({"user": "a", "pass": "a"});
    let (mut watcher, far) = (leaf(&all[0], login.clone()).await, leaf_node_of(&cx, &all[2]).await);
    let mut weighs = async |weight: usize| {
        let wanted =
            if weight == 0 { "LS- foo bar".to_owned() } else { format!("LS+ foo bar {weight}") };
        while next_about(&mut watcher, "foo").await != wanted {}
        told(&far, "foo", weight > 0).await;
    };
    let two = "SUB foo bar 1\r\nSUB foo bar 2\r\n";
    let remote = remote_to(&all[0], "").await;
    let first = linked(&cx, "edge", None, &remote, "").await;
    let second = linked(&cx, "edge", Some(&first), &remote, "").await;
    let single = leaf_node_of(&cx, &all[1]).await;
    let mut clients = Vec::new();
    for server in [&second, &first, &single, &all[1]] {
        clients.push(client_with(server, "a", two).await);
        weighs(2 * clients.len()).await;
    }
    for (server, weight) in [(single, 6), (first, 4)] {
        drop(server);
        weighs(weight).await;
    }
    clients[0].send("UNSUB 2\r\n").await;
    weighs(3).await;
    drop(all.remove(1));
    weighs(1).await;
    let mut publisher = client_with(&all[1], "a", "").await;
    assert_eq!(shares(&mut publisher, &mut clients[..1], "foo", 5).await, [5]);
    clients.clear();
    weighs(0).await;
}
