//! Leaf nodes, seen by another server and by clients on both sides.

use crate::Cx;
use crate::cases::peers::{cluster, leaf, leaf_lines, leaf_port, settle};
use crate::cases::server::accounts::enter;
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port};
use serde_json::{Value, json};

crate::cases! {
    "test/leafnode_test.go",
    wire a_hub_introduces_itself => ["TestLeafNodeInfo", "TestNumLeafNodes", "TestLeafNodeConnectInfo"],
    wire connect_must_come => ["TestLeafNodeRequiresConnect"],
    wire interest_is_told => ["TestLeafNodeSendsSubsAfterConnect", "TestLeafNodeSendsSubsOngoing"],
    wire messages_for_leaf_nodes => ["TestLeafNodeSubs", "TestLeafNodeNoEcho"],
    wire messages_from_leaf_nodes => ["TestLeafNodeMsgDelivery", "TestLeafNodeSplitBuffer"],
    cluster through_a_route => ["TestLeafNodeAndRoutes"],
    cluster a_leaf_node_connects_again => ["TestLeafNodeSolicit", "TestLeafNodeMultipleRemoteURLs"],
    cluster headers_pass => ["TestLeafNodeHeaderSupport", "TestLeafnodeHeaders"],
    cluster users_and_accounts => ["TestLeafNodeBasicAuth": "a name and a password let a leaf node in", "TestLeafNodeMultipleAccounts": "messages stay in the account of each leaf node", "server/leafnode_test.go::TestLeafNodeBasicAuthSingleton": "a wrong password is refused", "server/leafnode_test.go::TestLeafNodeBasicAuthMultiple": "users of different accounts"],
    cluster circles_are_noticed => ["TestLeafNodeCycleWithSolicited", "server/leafnode_test.go::TestLeafNodeLoop"],
    cluster denied_subjects => ["server/leafnode_test.go::TestLeafNodePermissions", "server/leafnode_test.go::TestLeafNodeSpokeSideLMSGHonorsLocalPermissions"],
    wire permissions_of_leaf_nodes => ["TestLeafNodeUserPermsForConnection", "server/leafnode_test.go::TestLeafNodeLMSGHonorsPublishPermissions"],
    wire the_wrong_port => ["server/leafnode_test.go::TestLeafNodeRemoteWrongPort"],
    cluster remotes_follow_a_reload => ["server/leafnode_test.go::TestLeafNodesDisableRemote"],
    wire old_versions => ["server/leafnode_test.go::TestLeafNodeMinVersion"],
}

const HUB: &str = "no_sys_acc: true\nleafnodes { listen: '127.0.0.1:-1' }\n";

/// The leaf connections of a server.
async fn leafs(server: &Server) -> Vec<Value> {
    server.json("/leafz?subs=1").await["leafs"].as_array().cloned().unwrap_or_default()
}

/// Waits until a leaf connection knows that somebody wants `subject`.
async fn knows(server: &Server, subject: &str) {
    eventually(PATIENCE, async || {
        leafs(server)
            .await
            .iter()
            .any(|leaf| leaf["subscriptions_list"].to_string().contains(&format!("\"{subject}\"")))
    })
    .await;
}

/// The URL by which leaf nodes reach a hub.
async fn url(hub: &Server, user: &str) -> String {
    format!("nats-leaf://{user}127.0.0.1:{}", leaf_port(hub).await)
}

/// A leaf node of this hub.
async fn spoke(cx: &Cx, hub: &Server, remote: &str) -> Server {
    let config = format!(
        "no_sys_acc: true\nleafnodes {{ reconnect: '100ms', remotes: [{{ url: '{}', {remote} }}] }}",
        url(hub, "").await
    );
    let server = cx.server(&config).await;
    server.allow_errors("Error trying to connect as leafnode");
    server
}

async fn a_hub_introduces_itself(cx: Cx) {
    let hub = cx.server(HUB).await;
    let addr = ([127, 0, 0, 1], leaf_port(&hub).await).into();
    for _ in 0..2 {
        let mut raw = Raw::tcp(addr).await;
        let info = raw.info().await;
        assert_eq!((&info["auth_required"], &info["headers"]), (&json!(true), &json!(true)));
        assert!(info["nonce"].is_string() && info["client_id"].is_u64(), "{info}");
        raw.send("CONNECT {}\r\n").await;
        let info = raw.info().await;
        assert_eq!((&info["connect_info"], &info["remote_account"]), (&json!(true), &json!("$G")));
        eventually(PATIENCE, async || leafs(&hub).await.len() == 1).await;
        drop(raw);
        eventually(PATIENCE, async || leafs(&hub).await.is_empty()).await;
    }
}

async fn connect_must_come(cx: Cx) {
    let config = "leafnodes { listen: '127.0.0.1:-1', authorization { timeout: 0.1 } }";
    let hub = cx.server(config).await;
    hub.allow_errors("Authentication Timeout");
    let mut raw = Raw::tcp(([127, 0, 0, 1], leaf_port(&hub).await).into()).await;
    raw.info().await;
    raw.expect_err("Authentication Timeout").await;
    raw.expect_closed().await;
}

async fn interest_is_told(cx: Cx) {
    let hub = cx.server(HUB).await;
    let mut client = hub.raw_connected().await;
    client.send("SUB foo 1\r\nSUB bar 2\r\nSUB foo baz 3\r\nSUB foo baz 4\r\nSUB bar 5\r\n").await;
    client.flush().await;
    let mut other = leaf(&hub, json!({})).await;
    assert_eq!(leaf_lines(&mut other, 3).await, ["LS+ bar", "LS+ foo", "LS+ foo baz 2"]);
    for (sent, told) in [
        ("SUB x 11", &["LS+ x"][..]),
        ("SUB x 12", &[]),
        ("SUB x q 13", &["LS+ x q 1"]),
        ("SUB x q 14", &["LS+ x q 2"]),
        ("UNSUB 13", &["LS+ x q 1"]),
        ("UNSUB 14", &["LS- x q"]),
        ("UNSUB 11", &[]),
        ("UNSUB 12", &["LS- x"]),
    ] {
        client.send(format!("{sent}\r\n")).await;
        client.flush().await;
        assert_eq!(leaf_lines(&mut other, told.len()).await, told, "{sent}");
    }
    settle(&mut other).await;
}

async fn messages_for_leaf_nodes(cx: Cx) {
    let hub = cx.server(HUB).await;
    let mut other = leaf(&hub, json!({})).await;
    settle(&mut other).await;
    let mut client = hub.raw_connected().await;
    for (interest, wanted) in [
        ("LS+ foo", "LMSG foo 2\r\nOK\r\n"),
        ("LS+ foo\r\nLS+ *", "LMSG foo 2\r\nOK\r\n"),
        ("LS+ foo bar 4", "LMSG foo | bar 2\r\nOK\r\n"),
    ] {
        other.send(format!("{interest}\r\n")).await;
        other.flush().await;
        client.send("PUB foo 2\r\nOK\r\n").await;
        other.expect(wanted).await;
    }
    client.send("PUB foo reply 2\r\nOK\r\n").await;
    other.expect("LMSG foo + reply bar 2\r\nOK\r\n").await;
    // What comes from there does not go back.
    other.send("LMSG foo 2\r\nno\r\n").await;
    other.flush().await;
    other.send("LS- foo\r\nLS- *\r\nLS- foo bar\r\n").await;
    other.flush().await;
    client.send("PUB foo 2\r\nOK\r\n").await;
    client.flush().await;
    other.flush().await;
}

async fn messages_from_leaf_nodes(cx: Cx) {
    let hub = cx.server(HUB).await;
    let mut other = leaf(&hub, json!({})).await;
    let mut client = hub.raw_connected().await;
    client.send("SUB foo 1\r\nSUB foo bar 2\r\n").await;
    client.flush().await;
    settle(&mut other).await;
    for (sent, sids) in
        [("foo", &["1"][..]), ("foo | bar", &["1", "2"]), ("foo + reply bar", &["1", "2"])]
    {
        for part in
            [format!("LMSG {sent} "), "2\r\nO".to_owned(), "K\r".to_owned(), "\n".to_owned()]
        {
            other.send(part).await;
        }
        let msgs = client.read_msgs(sids.len()).await;
        assert!(msgs.iter().map(|msg| &msg.sid).eq(sids), "{msgs:?}");
        assert!(msgs.iter().all(|msg| msg.reply.is_some() == sent.contains('+')), "{msgs:?}");
    }
    client.flush().await;
}

async fn through_a_route(cx: Cx) {
    let servers = cluster(&cx, 2, "leafnodes { listen: '127.0.0.1:-1' }").await;
    let mut other = leaf(&servers[0], json!({})).await;
    settle(&mut other).await;
    let mut client = servers[1].raw_connected().await;
    client.send("SUB foo 1\r\n").await;
    assert_eq!(leaf_lines(&mut other, 1).await, ["LS+ foo"]);
    other.send("LMSG foo + reply bar 2\r\nOK\r\nLS+ bar\r\n").await;
    client.expect("MSG foo 1 reply 2\r\nOK\r\n").await;
    other.flush().await;
    crate::cases::peers::knows(&servers[1], "bar", true).await;
    client.send("PUB bar 2\r\nOK\r\n").await;
    other.expect("LMSG bar 2\r\nOK\r\n").await;
    client.send("UNSUB 1\r\n").await;
    assert_eq!(leaf_lines(&mut other, 1).await, ["LS- foo"]);
}

async fn a_leaf_node_connects_again(cx: Cx) {
    let port = free_port();
    let config = format!("no_sys_acc: true\nleafnodes {{ listen: '127.0.0.1:{port}' }}");
    let hub = cx.server(&config).await;
    let spoke = spoke(
        &cx,
        &hub,
        &format!("urls: ['nats://127.0.0.1:{}', 'nats://127.0.0.1:{port}']", free_port()),
    )
    .await;
    eventually(PATIENCE, async || leafs(&hub).await.len() == 1).await;
    drop(hub);
    eventually(PATIENCE, async || leafs(&spoke).await.is_empty()).await;
    let hub = cx.server(&config).await;
    eventually(PATIENCE, async || leafs(&hub).await.len() == 1).await;
    assert_eq!(leafs(&hub).await[0]["is_spoke"], false);
    eventually(PATIENCE, async || leafs(&spoke).await.len() == 1).await;
    assert_eq!(leafs(&spoke).await[0]["is_spoke"], true);
}

/// Messages pass from one server to another, with their headers.
async fn pass(from: &Server, to: &Server) {
    let options = json!({"verbose": false, "headers": true});
    let mut sub = to.raw().await;
    sub.connect(options.clone()).await;
    sub.send("SUB foo bar 22\r\n").await;
    sub.flush().await;
    knows(from, "foo").await;
    let mut client = from.raw().await;
    client.connect(options).await;
    client.send("HPUB foo reply 12 14\r\nNATS/1.0\r\n\r\nok\r\nPUB foo 2\r\nok\r\n").await;
    sub.expect("HMSG foo 22 reply 12 14\r\nNATS/1.0\r\n\r\nok\r\nMSG foo 22 2\r\nok\r\n").await;
    // A member that lingers would take the messages of the other direction.
    sub.send("UNSUB 22\r\n").await;
    sub.flush().await;
}

async fn headers_pass(cx: Cx) {
    let hub = cx.server(HUB).await;
    let spoke = spoke(&cx, &hub, "").await;
    pass(&hub, &spoke).await;
    pass(&spoke, &hub).await;
}

async fn users_and_accounts(cx: Cx) {
    let hub = "no_sys_acc: true
        accounts { A { users: [{user: a, password: a}] }, B { users: [{user: b, password: b}] } }
        leafnodes { listen: '127.0.0.1:-1', authorization { users: [
            {user: la, password: s3cret, account: A}, {user: lb, password: pwd, account: B} ] } }";
    let hub = cx.server(hub).await;
    hub.allow_errors("authentication error");
    for (user, client) in [("la:s3cret@", "a"), ("lb:pwd@", "b")] {
        let config = format!(
            "no_sys_acc: true\naccounts {{ L {{ users: [{{user: l, password: l}}] }} }}\n\
             leafnodes {{ remotes: [{{ url: '{}', account: L }}] }}",
            url(&hub, user).await
        );
        let spoke = cx.server(&config).await;
        spoke.allow_errors("Error trying to connect as leafnode");
        let mut sub = enter(&spoke, "l").await;
        sub.send(format!("SUB for.{client} 1\r\n")).await;
        sub.flush().await;
        knows(&hub, &format!("for.{client}")).await;
        let mut publisher = enter(&hub, client).await;
        publisher.send(format!("PUB for.{client} 2\r\nok\r\n")).await;
        sub.expect(&format!("MSG for.{client} 1 2\r\nok\r\n")).await;
    }
    let wrong = format!("leafnodes {{ remotes: [{{ url: '{}' }}] }}", url(&hub, "la:wrong@").await);
    let wrong = cx.server(&wrong).await;
    wrong.allow_lost_peers();
    wrong.allow_errors("Leafnode Error 'Authorization Violation'");
    wrong.log_line("Authorization Violation").await;
}

async fn circles_are_noticed(cx: Cx) {
    let (one, two) = (free_port(), free_port());
    let config = |own: u16, other: u16| {
        format!(
            "no_sys_acc: true\nleafnodes {{ listen: '127.0.0.1:{own}', reconnect: '100ms', \
             remotes: [{{ url: 'nats://127.0.0.1:{other}' }}] }}"
        )
    };
    let servers = [cx.server(&config(one, two)).await, cx.server(&config(two, one)).await];
    for server in &servers {
        server.allow_lost_peers();
        server.allow_errors("Loop detected for leafnode account=");
    }
    eventually(PATIENCE, async || {
        servers.iter().any(|server| server.log().contains("Loop detected for leafnode account="))
    })
    .await;
}

async fn denied_subjects(cx: Cx) {
    let hub = cx.server(HUB).await;
    let denies = "deny_exports: ['out.no'], deny_imports: ['in.no']";
    let spoke = spoke(&cx, &hub, denies).await;
    eventually(PATIENCE, async || leafs(&hub).await.len() == 1).await;
    let (mut above, mut below) = (hub.raw_connected().await, spoke.raw_connected().await);
    above.send("SUB out.* 1\r\n").await;
    above.flush().await;
    below.send("SUB in.* 1\r\n").await;
    below.flush().await;
    knows(&spoke, "out.*").await;
    knows(&hub, "in.*").await;
    below.send("PUB out.no 1\r\n1\r\nPUB out.yes 1\r\n2\r\n").await;
    above.expect("MSG out.yes 1 1\r\n2\r\n").await;
    above.send("PUB in.no 1\r\n1\r\nPUB in.yes 1\r\n2\r\n").await;
    below.expect("MSG in.yes 1 1\r\n2\r\n").await;
}

async fn permissions_of_leaf_nodes(cx: Cx) {
    let config = "no_sys_acc: true
        authorization { users: [ {user: c, password: c}, {user: l, password: l,
            permissions: { publish: 'up.>', subscribe: 'down.>' } } ] }
        leafnodes { listen: '127.0.0.1:-1' }";
    let hub = cx.server(config).await;
    hub.allow_errors("Publish Violation");
    let mut other = leaf(&hub, json!({"user": "l", "pass": "l"})).await;
    let info = other.last_info().clone();
    assert_eq!(
        (&info["import"]["allow"], &info["export"]["allow"]),
        (&json!(["down.>"]), &json!(["up.>"]))
    );
    settle(&mut other).await;
    let mut client = enter(&hub, "c").await;
    client.send("SUB up.a 1\r\nSUB down.a 2\r\n").await;
    client.flush().await;
    assert_eq!(leaf_lines(&mut other, 1).await, ["LS+ up.a"]);
    other.send("LMSG up.a 2\r\nOK\r\n").await;
    client.expect("MSG up.a 1 2\r\nOK\r\n").await;
    other.send("LMSG down.a 2\r\nOK\r\n").await;
    other.expect_err("Permissions Violation for Publish to \"down.a\"").await;
    other.expect_closed().await;
    client.flush().await;
}

async fn the_wrong_port(cx: Cx) {
    let hub = cx
        .server("cluster { name: C, listen: '127.0.0.1:-1' }\nleafnodes { listen: '127.0.0.1:-1' }")
        .await;
    hub.allow_failed_writes();
    hub.allow_errors("attempted to connect to leaf node port");
    for port in [hub.port(), hub.port_of("cluster")] {
        let config = format!("leafnodes {{ remotes: [{{ url: 'nats://127.0.0.1:{port}' }}] }}");
        let spoke = cx.server(&config).await;
        spoke.allow_lost_peers();
        spoke.allow_errors("attempted to connect to wrong port");
        spoke.log_line("attempted to connect to wrong port").await;
    }
    let mut client = Raw::tcp(([127, 0, 0, 1], leaf_port(&hub).await).into()).await;
    client.connect(json!({"lang": "go"})).await;
    client.expect_err("attempted to connect to leaf node port").await;
    client.expect_closed().await;
}

async fn remotes_follow_a_reload(cx: Cx) {
    let hub = cx.server(HUB).await;
    let url = url(&hub, "").await;
    let config = |disabled: bool| {
        format!(
            "no_sys_acc: true\nleafnodes {{ reconnect: '100ms', remotes: [{{ url: '{url}', disabled: {disabled} }}] }}"
        )
    };
    let spoke = cx.server(&config(false)).await;
    spoke.allow_errors("Error trying to connect as leafnode");
    for disabled in [false, true, false] {
        spoke.reload(&config(disabled)).await;
        eventually(PATIENCE, async || leafs(&hub).await.len() == usize::from(!disabled)).await;
    }
}

async fn old_versions(cx: Cx) {
    let config = "no_sys_acc: true\nleafnodes { listen: '127.0.0.1:-1', min_version: 2.8.0 }";
    let hub = cx.server(config).await;
    hub.allow_errors("minimum version");
    let mut old = Raw::tcp(([127, 0, 0, 1], leaf_port(&hub).await).into()).await;
    old.connect(json!({"version": "2.7.4"})).await;
    let sent = old.read_to_close().await;
    assert!(
        sent.contains("connection rejected since minimum version required is \"2.8.0\""),
        "{sent}"
    );
    let mut new = leaf(&hub, json!({"version": "2.8.0"})).await;
    settle(&mut new).await;
}
