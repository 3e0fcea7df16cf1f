//! Accounts that share subjects, on either side of a leaf connection, and clusters on both.

use crate::Cx;
use crate::cases::leafs::{client, joined, leafs, told};
use crate::cases::peers::{formed, leaf_port, route_to};
use crate::cases::server::accounts::{Asker, answer};
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port};
use serde_json::Value;
use std::time::Duration;

crate::cases! {
    "server/leafnode_test.go",
    cluster two_accounts_in_one => ["TestLeafNodeTwoRemotesToSameHubAccountWithClusters"],
    cluster clusters_below_each_other => ["TestLeafNodeDuplicateMsg"],
    cluster a_service_behind_two_accounts => ["TestLeafNodeDQMultiAccountExportImport"],
    cluster imported_messages_come_once => ["TestLeafNodeDupeDeliveryQueueSubAndPlainSub"],
    cluster imported_messages_are_distributed => ["TestLeafNodeWithWeightedDQResponsesWithStreamImportAccountsWithUnsub"],
    cluster a_service_on_a_leaf_node => ["test/leafnode_test.go::TestLeafNodeServiceImportResponderOnLeaf"],
    cluster exports_of_another_hub => ["test/leafnode_test.go::TestLeafNodeExportImportComplexSetup"],
}

/// Time for a message that must not come.
const BRIEFLY: Duration = Duration::from_millis(50);

/// One more server of a cluster; `leafnodes` is more in that block, `more` in the configuration.
async fn member(cx: &Cx, cluster: &str, others: &[Server], leafnodes: &str, more: &str) -> Server {
    let config = format!(
        "server_name: {cluster}{}\nno_sys_acc: true\n\
         cluster {{ name: {cluster}, listen: '127.0.0.1:-1', routes: [{}] }}\n\
         leafnodes {{ reconnect: '100ms', {leafnodes} }}\n{more}",
        others.len(),
        others.first().map(route_to).unwrap_or_default()
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    server
}

const LISTENS: &str = "listen: '127.0.0.1:-1'";

/// An account with this user, whose password is the same, and `more`.
fn account(name: &str, user: &str, more: &str) -> String {
    format!("{name} {{ users: [{{user: {user}, password: {user}}}], {more} }},")
}

/// Waits until somebody in an account of this server wants a subject, or nobody does.
async fn wants(server: &Server, account: &str, subject: &str, wanted: bool) {
    let of = |list: &Value, key: &str| list[key].as_array().cloned().unwrap_or_default();
    // Upstream does not say which account a route's subscriptions are of.
    let is_of = |told: &Value| told.is_null() || told == account;
    eventually(PATIENCE, async || {
        let local = server.subsz(&format!("subs=1&acc={account}&test={subject}")).await;
        let leafs = leafs(server).await.into_iter().filter(|leaf| leaf["account"] == account);
        let routes = of(&server.json("/routez?subs=detail").await, "routes");
        let routed = routes.iter().flat_map(|route| of(route, "subscriptions_list_detail"));
        let is_wanted = !of(&local, "subscriptions_list").is_empty()
            || leafs.flat_map(|leaf| of(&leaf, "subscriptions_list")).any(|told| told == subject)
            || routed.into_iter().any(|sub| is_of(&sub["account"]) && sub["subject"] == subject);
        is_wanted == wanted
    })
    .await;
}

async fn subscriber(server: &Server, user: &str, subs: &str) -> Raw {
    let mut sub = client(server, user).await;
    sub.send(subs).await;
    sub.flush().await;
    sub
}

async fn two_accounts_in_one(cx: Cx) {
    let mut hubs = Vec::new();
    for _ in 0..2 {
        let accounts = format!("accounts {{ {} }}", account("HA", "ha", ""));
        hubs.push(member(&cx, "HUB", &hubs, LISTENS, &accounts).await);
    }
    formed(&hubs).await;
    let accounts = format!("accounts {{ {} {} }}", account("A", "a", ""), account("B", "b", ""));
    for second in [1, 0] {
        let mut nodes = Vec::new();
        for hub in [0, second] {
            let port = leaf_port(&hubs[hub]).await;
            let remote =
                |account| format!("{{url: 'nats://ha:ha@127.0.0.1:{port}', account: {account}}}");
            let remotes = format!("remotes: [{}, {}]", remote("A"), remote("B"));
            nodes.push(member(&cx, "NODES", &nodes, &remotes, &accounts).await);
        }
        formed(&nodes).await;
        for node in &nodes {
            joined(node, 2).await;
        }
        let ends = [
            (&hubs[0], "ha"),
            (&hubs[1], "ha"),
            (&nodes[0], "a"),
            (&nodes[1], "a"),
            (&nodes[0], "b"),
            (&nodes[1], "b"),
        ];
        for (at, (server, user)) in ends.into_iter().enumerate() {
            let subject = format!("foo.{at}");
            let mut sub = subscriber(server, user, &format!("SUB {subject} 1\r\n")).await;
            // What one account below wants, the other one does not hear of.
            let concerned = |other: &str| user == "ha" || other == "ha" || other == user;
            for (other, user) in ends.into_iter().filter(|(_, user)| concerned(user)) {
                wants(other, &user.to_uppercase(), &subject, true).await;
            }
            for (other, user) in ends.into_iter().filter(|(_, user)| concerned(user)) {
                client(other, user).await.send(format!("PUB {subject} 2\r\nok\r\n")).await;
                sub.expect(&format!("MSG {subject} 1 2\r\nok\r\n")).await;
            }
            sub.expect_nothing(BRIEFLY).await;
        }
        drop(nodes);
        for hub in &hubs {
            joined(hub, 0).await;
        }
    }
}

async fn clusters_below_each_other(cx: Cx) {
    let ports = [[free_port(), free_port()], [free_port(), free_port()]];
    let user = |name: &str, publishes: &str, subscribes: &str| {
        format!(
            "{{user: {name}, password: {name}, permissions: {{publish: {{allow: ['{publishes}']}}, \
             subscribe: {{allow: ['{subscribes}']}}}}}}"
        )
    };
    let (to_a, to_b) = ("iot.a.topic", "iot.b.topic");
    let accounts = [
        format!(
            "accounts {{ A {{ users: [{{user: la, password: la}}, {}], imports: [{{stream: {{account: B, subject: {to_a}}}}}] }}\n\
             B {{ users: [{{user: lb, password: lb}}], exports: [{{stream: {to_a}, accounts: [A]}}] }} }}",
            user("a", to_b, to_a)
        ),
        format!(
            "accounts {{ A {{ users: [{{user: la, password: la}}], exports: [{{stream: {to_b}, accounts: [B]}}] }}\n\
             B {{ users: [{{user: lb, password: lb}}, {}], imports: [{{stream: {{account: A, subject: {to_b}}}}}] }} }}",
            user("b", to_a, to_b)
        ),
    ];
    let mut clusters = [Vec::new(), Vec::new()];
    for (side, (name, leaf)) in [("A", "la"), ("B", "lb")].into_iter().enumerate() {
        for (own, hub) in std::iter::zip(&ports[side], &ports[1 - side]) {
            let leafnodes = format!(
                "listen: '127.0.0.1:{own}', no_advertise: true, \
                 remotes: [{{account: {name}, url: 'nats://{leaf}:{leaf}@127.0.0.1:{hub}'}}]",
            );
            let server = member(&cx, name, &clusters[side], &leafnodes, &accounts[side]).await;
            clusters[side].push(server);
        }
    }
    let [above, below] = clusters;
    for cluster in [&above, &below] {
        formed(cluster).await;
        for server in cluster {
            joined(server, 2).await;
        }
    }
    for to in &below {
        for from in &above {
            let mut sub = subscriber(to, "b", &format!("SUB {to_b} 1\r\n")).await;
            for server in &above {
                wants(server, "A", to_b, true).await;
            }
            client(from, "a").await.send(format!("PUB {to_b} 2\r\nok\r\n")).await;
            sub.expect(&format!("MSG {to_b} 1 2\r\nok\r\n")).await;
            sub.expect_nothing(BRIEFLY).await;
        }
    }
}

async fn a_service_behind_two_accounts(cx: Cx) {
    let accounts =
        format!("accounts {{ {} }}", account("AGG", "agg", "exports: [{service: 'PING.>'}]"));
    let hub = crate::cases::leafs::hub(&cx, "", &accounts).await;
    let accounts = format!(
        "accounts {{ {} {} }}",
        account("A", "a", "mappings: {'A.>': '>'}, exports: [{service: 'A.>'}]"),
        account("AGG", "agg", "imports: [{service: {subject: 'A.>', account: A}}]")
    );
    let remote = format!(
        "remotes: [{{url: 'nats://agg:agg@127.0.0.1:{}', account: AGG}}]",
        leaf_port(&hub).await
    );
    let mut nodes = Vec::new();
    for _ in 0..3 {
        nodes.push(member(&cx, "NODES", &nodes, &remote, &accounts).await);
    }
    formed(&nodes).await;
    joined(&hub, 3).await;
    let mut service = subscriber(&nodes[1], "a", "SUB PING Q 1\r\n").await;
    for node in &nodes {
        wants(node, "A", "PING", true).await;
    }
    let mut asker = Asker::new(&hub, "agg").await;
    for node in &nodes {
        told(node, "_INBOX.agg.*", true).await;
    }
    asker.send("A.PING", "REQUEST").await;
    let request = service.read_msg().await;
    answer(&mut service, &request, "REPLY").await;
    assert_eq!(asker.raw.read_msg().await.payload, "REPLY");
    service.expect_nothing(BRIEFLY).await;
}

async fn imported_messages_come_once(cx: Cx) {
    let accounts = format!(
        "accounts {{ {} {} }}",
        account("system-a", "sa", "exports: [{stream: '*.system-a.>'}]"),
        account(
            "system-b",
            "sb",
            "imports: [{stream: {subject: '*.system-a.>', account: system-a}}]"
        )
    );
    let hub = crate::cases::leafs::hub(&cx, "", &accounts).await;
    let accounts = format!(
        "accounts {{ {} {} }}",
        account("tenant", "t", "exports: [{stream: 'system-a.events.>'}]"),
        account(
            "system-a",
            "sa",
            "imports: [{stream: {subject: 'system-a.events.>', account: tenant}, prefix: tenant}]"
        )
    );
    let remote = format!(
        "remotes: [{{url: 'nats://sa:sa@127.0.0.1:{}', account: system-a}}]",
        leaf_port(&hub).await
    );
    let mut nodes = Vec::new();
    for count in 1..=2 {
        nodes.push(member(&cx, "NODES", &nodes, &remote, &accounts).await);
        joined(&hub, count).await;
    }
    formed(&nodes).await;
    let subs = "SUB *.system-a.events.> 1\r\nSUB *.system-a.events.lost group 2\r\n";
    let mut above = subscriber(&hub, "sb", subs).await;
    let mut below = subscriber(&nodes[1], "sa", subs).await;
    told(&nodes[0], "*.system-a.events.lost", true).await;
    eventually(PATIENCE, async || {
        let routez = nodes[0].json("/routez?subs=1").await.to_string();
        routez.contains("\"system-a.events.")
    })
    .await;
    let mut publisher = client(&nodes[0], "t").await;
    publisher.send("PUB system-a.events.lost 1\r\n1\r\n").await;
    let mut got = Vec::new();
    while got.len() < 3 {
        let subs = (&mut above, &mut below);
        got.push(tokio::select! {
            _ = subs.0.first_bytes(1) => (subs.0.read_msg().await.sid, true),
            _ = subs.1.first_bytes(1) => (subs.1.read_msg().await.sid, false),
        });
    }
    got.sort();
    assert_eq!(got[..2], [("1".to_owned(), false), ("1".to_owned(), true)]);
    assert_eq!(got[2].0, "2");
    above.expect_nothing(BRIEFLY).await;
    below.expect_nothing(BRIEFLY).await;
    above.send("UNSUB 1\r\nUNSUB 2\r\n").await;
    above.flush().await;
    told(&nodes[0], "*.system-a.events.lost", false).await;
    publisher.send("PUB system-a.events.lost 1\r\n2\r\n").await;
    let mut got: Vec<_> = below.read_msgs(2).await.into_iter().map(|msg| msg.sid).collect();
    got.sort();
    assert_eq!(got, ["1", "2"]);
    below.expect_nothing(BRIEFLY).await;
}

async fn imported_messages_are_distributed(cx: Cx) {
    let import = "imports: [{stream: {account: EFG, subject: RESPONSE}}]";
    let accounts = format!(
        "accounts {{ {} {} {} }}",
        account("EFG", "efg", "exports: [{stream: RESPONSE}]"),
        account("STL", "stl", import),
        account("KSC", "ksc", import)
    );
    let mut hubs = Vec::new();
    for _ in 0..2 {
        hubs.push(member(&cx, "HUB", &hubs, LISTENS, &accounts).await);
    }
    formed(&hubs).await;
    let urls = [leaf_port(&hubs[0]).await, leaf_port(&hubs[1]).await];
    let urls = urls.map(|port| format!("'nats://ksc:ksc@127.0.0.1:{port}'")).join(", ");
    let remotes = format!("remotes: [{{urls: [{urls}]}}]");
    let mut nodes = Vec::new();
    for _ in 0..2 {
        nodes.push(member(&cx, "NODES", &nodes, &remotes, "").await);
    }
    for round in 0..2 {
        formed(&nodes).await;
        for node in &nodes {
            joined(node, 1).await;
        }
        let subs = (1..=4).map(|sid| format!("SUB RESPONSE SA {sid}\r\n")).collect::<String>();
        let mut sub = subscriber(&nodes[1], "", &subs).await;
        for hub in &hubs {
            wants(hub, "KSC", "RESPONSE", true).await;
        }
        let mut publisher = client(&hubs[round], "efg").await;
        publisher.send("PUB RESPONSE 2\r\nOK\r\n".repeat(100)).await;
        assert_eq!(sub.read_msgs(100).await.len(), 100);
        sub.expect_nothing(BRIEFLY).await;
        drop(sub);
        nodes.pop();
        for hub in &hubs {
            wants(hub, "KSC", "RESPONSE", false).await;
            wants(hub, "EFG", "RESPONSE", false).await;
        }
        nodes.push(member(&cx, "NODES", &nodes, &remotes, "").await);
    }
}

async fn a_service_on_a_leaf_node(cx: Cx) {
    let accounts = format!(
        "accounts {{ {} {} }}",
        account("NGS", "ngs", "exports: [{service: 'ngs.usage.*'}]"),
        account(
            "DLC",
            "dlc",
            "imports: [{service: {account: NGS, subject: ngs.usage.DLC}, to: ngs.usage}]"
        )
    );
    let hub = crate::cases::leafs::hub(&cx, "", &accounts).await;
    let remote = format!("{{url: 'nats://ngs:ngs@127.0.0.1:{}'}}", leaf_port(&hub).await);
    let node = crate::cases::leafs::node(&cx, &remote, "").await;
    let mut service = subscriber(&node, "", "SUB ngs.usage.* ngs 1\r\n").await;
    told(&hub, "ngs.usage.*", true).await;
    let mut asker = Asker::new(&hub, "dlc").await;
    asker.send("ngs.usage", "fingers crossed").await;
    let request = service.read_msg().await;
    assert_eq!(request.subject, "ngs.usage.DLC");
    answer(&mut service, &request, "22").await;
    assert_eq!(asker.raw.read_msg().await.payload, "22");
}

async fn exports_of_another_hub(cx: Cx) {
    let accounts = format!(
        "accounts {{ {} {} }}",
        account("X", "x", "exports: [{stream: foo.stream}, {service: req.echo}]"),
        account(
            "I",
            "i",
            "imports: [{stream: {account: X, subject: foo.stream}, prefix: import}, \
             {service: {account: X, subject: req.echo}, to: import.request}]"
        )
    );
    let mut hubs = Vec::new();
    for _ in 0..2 {
        hubs.push(member(&cx, "HUB", &hubs, LISTENS, &accounts).await);
    }
    formed(&hubs).await;
    let remote = format!("{{url: 'nats://i:i@127.0.0.1:{}'}}", leaf_port(&hubs[0]).await);
    let node = crate::cases::leafs::node(&cx, &remote, "").await;
    joined(&node, 1).await;
    let mut below = subscriber(&node, "", "SUB import.foo.stream 1\r\nSUB inbox 2\r\n").await;
    let mut above = subscriber(&hubs[1], "x", "SUB req.echo 1\r\n").await;
    wants(&hubs[1], "I", "import.foo.stream", true).await;
    wants(&hubs[1], "I", "inbox", true).await;
    wants(&hubs[0], "X", "req.echo", true).await;
    told(&node, "import.request", true).await;
    above.send("PUB foo.stream 2\r\nok\r\n").await;
    below.expect("MSG import.foo.stream 1 2\r\nok\r\n").await;
    below.send("PUB import.request inbox 2\r\nhi\r\n").await;
    let request = above.read_msg().await;
    answer(&mut above, &request, "WORKED").await;
    below.expect("MSG inbox 2 6\r\nWORKED\r\n").await;
}
