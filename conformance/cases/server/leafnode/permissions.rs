//! What leaf nodes may send and get.

use crate::Cx;
use crate::cases::leafs::{client, hub, joined, leafs, node, told, url};
use crate::cases::peers::{leaf, leaf_lines, settle};
use crate::cases::server::accounts::enter;
use crate::kit::{PATIENCE, eventually};
use serde_json::json;

crate::cases! {
    "server/leafnode_test.go",
    wire answers_are_allowed => ["TestLeafNodeHubSideLMSGHonorsAllowResponses", "TestLeafNodeHubSideLMSGEmptyAllowWithAllowResponses"],
    wire mappings_come_after_permissions => ["TestLeafNodeLMSGPermissionsUseWireSubjectNotMapped"],
    cluster denied_to_one_queue_group => ["TestLeafNodeQueueScopedImportDenyFiltersBroadQueueInterest"],
    cluster queue_groups_on_allowed_subjects => ["TestLeafNodePermissionWithLiteralSubjectAndQueueInterest"],
    wire interest_that_may_not_be_served => ["TestLeafNodePermsSuppressSubs"],
    wire denied_imports => ["TestLeafNodeLMSGHonorsImportPermissions"],
    cluster limits_of_accounts => ["test/leafnode_test.go::TestLeafNodeConnectionLimitsSingleServer"],
    cluster leaf_nodes_can_be_kicked => ["TestLeafNodeServerKickClient"],
    cluster events_of_the_system_account => ["TestLeafNodeSpokeConnectAdvisory"],
}

/// An account whose user `l` has these permissions.
fn limited(permissions: &str) -> String {
    format!(
        "accounts {{ A {{ users: [{{user: a, password: a}}, \
         {{user: l, password: l, permissions: {{ {permissions} }}}}] }} }}"
    )
}

async fn answers_are_allowed(cx: Cx) {
    let permissions =
        "publish: { allow: ['svc.req'] }, subscribe: { allow: ['svc.req'] }, allow_responses: true";
    let hub = hub(&cx, "", &limited(permissions)).await;
    hub.allow_errors("Publish Violation");
    let mut other = leaf(&hub, json!({"user": "l", "pass": "l"})).await;
    other.send("LS+ svc.req\r\n").await;
    settle(&mut other).await;
    let mut client = enter(&hub, "a").await;
    client.send("SUB inbox.* 1\r\nPUB svc.req inbox.1 2\r\nhi\r\n").await;
    while other.read_line().await != "LMSG svc.req inbox.1 2" {}
    other.expect("hi\r\n").await;
    other.send("LMSG inbox.1 2\r\nok\r\n").await;
    client.expect("MSG inbox.1 1 2\r\nok\r\n").await;
    other.send("LMSG inbox.2 2\r\nno\r\n").await;
    let sent = other.read_to_close().await;
    assert!(sent.contains("Permissions Violation for Publish to \"inbox.2\""), "{sent}");
    client.flush().await;
}

async fn mappings_come_after_permissions(cx: Cx) {
    let accounts =
        "accounts { A { mappings: { 'pub.ok': 'internal.ok' }, users: [{user: a, password: a},
        {user: l, password: l, permissions: { publish: 'pub.ok', subscribe: '>' }}] } }";
    let hub = hub(&cx, "", accounts).await;
    let mut client = enter(&hub, "a").await;
    client.send("SUB internal.ok 1\r\n").await;
    client.flush().await;
    let mut other = leaf(&hub, json!({"user": "l", "pass": "l"})).await;
    settle(&mut other).await;
    other.send("LMSG pub.ok 5\r\nhello\r\n").await;
    client.expect("MSG internal.ok 1 5\r\nhello\r\n").await;
}

async fn denied_to_one_queue_group(cx: Cx) {
    let permissions =
        "publish: '>', subscribe: { allow: '>', deny: ['wide.secret workers', 'exact workers'] }";
    let hub = hub(&cx, "", &limited(permissions)).await;
    let local = "accounts { A { users: [{user: a, password: a}] } }";
    let remote = format!("{{url: '{}', account: A}}", url(&hub, "l:l@").await);
    let node = node(&cx, &remote, local).await;
    let mut sub = enter(&node, "a").await;
    sub.send(
        "SUB wide.* workers 1\r\nSUB wide.* auditors 2\r\nSUB exact workers 3\r\nSUB exact auditors 4\r\n",
    )
    .await;
    sub.flush().await;
    told(&hub, "wide.*", true).await;
    told(&hub, "exact", true).await;
    let mut publisher = enter(&hub, "a").await;
    publisher.send("PUB wide.secret 1\r\n1\r\nPUB wide.open 1\r\n2\r\nPUB exact 1\r\n3\r\n").await;
    let mut got: Vec<_> = sub.read_msgs(4).await.iter().map(|msg| msg.brief()).collect();
    got.sort();
    assert_eq!(got, ["exact 4 3", "wide.open 1 2", "wide.open 2 2", "wide.secret 2 1"]);
    sub.flush().await;
}

async fn queue_groups_on_allowed_subjects(cx: Cx) {
    let permissions = "publish: '>', subscribe: { allow: ['_INBOX.>', 'my.subject'] }";
    let hub = hub(&cx, "", &limited(permissions)).await;
    let local = "accounts { A { users: [{user: a, password: a}] } }";
    let remote = format!("{{url: '{}', account: A}}", url(&hub, "l:l@").await);
    let node = node(&cx, &remote, local).await;
    let mut service = enter(&node, "a").await;
    service.send("SUB my.subject queue 1\r\n").await;
    service.flush().await;
    told(&hub, "my.subject", true).await;
    let mut asker = crate::cases::server::accounts::Asker::new(&hub, "a").await;
    told(&node, "_INBOX.a.*", true).await;
    let reply = asker.send("my.subject", "hello").await;
    let request = service.read_msg().await;
    assert_eq!(request.reply.as_ref(), Some(&reply));
    crate::cases::server::accounts::answer(&mut service, &request, "OK").await;
    assert_eq!(asker.raw.read_msg().await.payload, "OK");
}

async fn interest_that_may_not_be_served(cx: Cx) {
    let hub = hub(&cx, "", &limited("publish: foo, subscribe: '_INBOX.>'")).await;
    let mut sub = enter(&hub, "a").await;
    sub.send("SUB baz 1\r\n").await;
    sub.flush().await;
    let mut other = leaf(&hub, json!({"user": "l", "pass": "l"})).await;
    sub.send("SUB bar 2\r\nSUB foo 3\r\n").await;
    assert_eq!(leaf_lines(&mut other, 1).await, ["LS+ foo"]);
    settle(&mut other).await;
}

async fn denied_imports(cx: Cx) {
    let hub = hub(&cx, "", "").await;
    let mut other = leaf(&hub, json!({"deny_pub": ["imp.no"]})).await;
    other.send("LS+ imp.*\r\n").await;
    settle(&mut other).await;
    let mut publisher = client(&hub, "").await;
    publisher.send("PUB imp.no 2\r\nno\r\nPUB imp.ok 2\r\nok\r\n").await;
    while !other.read_line().await.starts_with("LMSG imp.ok 2") {}
    other.expect("ok\r\n").await;
}

async fn limits_of_accounts(cx: Cx) {
    let accounts =
        "accounts { A { limits { max_leafnodes: 2 }, users: [{user: a, password: a}] } }";
    let hub = hub(&cx, "", accounts).await;
    hub.allow_errors("maximum account active connections exceeded");
    let remote = format!("{{url: '{}'}}", url(&hub, "a:a@").await);
    let first = node(&cx, &remote, "").await;
    let second = node(&cx, &remote, "").await;
    joined(&hub, 2).await;
    let third = node(&cx, &remote, "").await;
    third.allow_errors("Leafnode Error 'maximum account active connections exceeded'");
    third.log_line("maximum account active connections exceeded").await;
    let counted = async || {
        let accstatz = hub.json("/accstatz?unused=1").await;
        let accounts = accstatz["account_statz"].as_array().cloned().unwrap_or_default();
        accounts.iter().find(|one| one["acc"] == "A").map(|one| one["leafnodes"].clone())
    };
    eventually(PATIENCE, async || counted().await == Some(json!(2))).await;
    assert_eq!(leafs(&hub).await.len(), 2);
    drop(second);
    joined(&third, 1).await;
    drop(first);
}

const SYSTEM: &str =
    "accounts { SYS { users: [{user: s, password: s}] }, A { users: [{user: a, password: a}] } }
    system_account: SYS";

async fn leaf_nodes_can_be_kicked(cx: Cx) {
    let hub = cx.server(&format!("leafnodes {{ listen: '127.0.0.1:-1' }}\n{SYSTEM}")).await;
    let _node = node(&cx, &format!("{{url: '{}'}}", url(&hub, "a:a@").await), "").await;
    joined(&hub, 1).await;
    let id = leafs(&hub).await[0]["id"].as_u64().unwrap();
    let server = hub.varz().await["server_id"].as_str().unwrap().to_owned();
    let mut admin = crate::cases::server::accounts::Asker::new(&hub, "s").await;
    let kick = format!("$SYS.REQ.SERVER.{server}.KICK");
    let answer = admin.ask(&kick, &format!("{{\"cid\":{id}}}")).await;
    assert!(!answer.payload.contains("error"), "{}", answer.payload);
    eventually(PATIENCE, async || {
        leafs(&hub).await.first().is_some_and(|leaf| leaf["id"].as_u64() > Some(id))
    })
    .await;
}

async fn events_of_the_system_account(cx: Cx) {
    let port = crate::kit::free_port();
    let config = format!("leafnodes {{ listen: '127.0.0.1:{port}' }}\n{SYSTEM}");
    let hub = cx.server(&config).await;
    let node = format!(
        "leafnodes {{ reconnect: '100ms', remotes: [{{url: 'nats://a:a@127.0.0.1:{port}', account: A}}] }}\n{SYSTEM}"
    );
    let node = cx.server(&node).await;
    node.allow_lost_peers();
    joined(&node, 1).await;
    let mut watcher = enter(&node, "s").await;
    watcher.send("SUB $SYS.ACCOUNT.A.CONNECT 1\r\nSUB $SYS.ACCOUNT.A.DISCONNECT 2\r\n").await;
    watcher.flush().await;
    drop(hub);
    let _hub = cx.server(&config).await;
    for (sid, kind) in [("2", "client_disconnect"), ("1", "client_connect")] {
        let event = watcher.read_msg().await;
        let said: serde_json::Value = serde_json::from_str(&event.payload).unwrap();
        assert_eq!(event.sid, sid);
        assert_eq!(said["type"], format!("io.nats.server.advisory.v1.{kind}"));
        assert_eq!(
            (&said["client"]["kind"], &said["client"]["acc"]),
            (&json!("Leafnode"), &json!("A"))
        );
    }
}
