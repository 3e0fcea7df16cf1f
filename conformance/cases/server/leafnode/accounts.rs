//! Leaf nodes with several accounts and several hubs, and what accounts share.

use crate::Cx;
use crate::cases::leafs::{client, hub, is_told, joined, leafs, node, passes, told, url};
use crate::cases::server::accounts::{Asker, answer, enter};
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/leafnode_test.go",
    cluster two_accounts_to_one => ["TestLeafNodeTwoRemotesToSameHubAccount"],
    cluster one_account_to_several_hubs => ["TestLeafNodeSameLocalAccountToMultipleHubs"],
    cluster exported_streams_go_up => ["TestLeafNodeStreamImport", "TestLeafNodeStreamAndShadowSubs"],
    cluster streams_from_the_hub_are_imported => ["test/leafnode_test.go::TestStreamExportWithMultipleAccounts"],
    cluster services_beyond_the_hub => ["test/leafnode_test.go::TestServiceExportWithMultipleAccounts", "test/leafnode_test.go::TestServiceExportWithLeafnodeRestart"],
    cluster who_asked_is_told_by_the_hub => ["TestLeafNodeServiceImportRebuildsRequestInfoHeader"],
    cluster mappings_follow_a_reload => ["TestLeafNodeServerReloadSubjectMappings", "TestLeafNodeServerReloadSubjectMappingsWithSameSubject"],
    cluster accounts_that_do_not_exist => ["TestLeafNodeAccountNotFound"],
}

fn accounts(names: &[&str]) -> String {
    let account =
        |name: &&str| format!("{name} {{ users: [{{user: {name}, password: {name}}}] }}\n");
    format!("accounts {{ {} }}", names.iter().map(account).collect::<String>())
}

async fn two_accounts_to_one(cx: Cx) {
    let hub = hub(&cx, "", &accounts(&["H"])).await;
    let url = url(&hub, "H:H@").await;
    let remotes = format!("{{url: '{url}', local: A}}, {{url: '{url}', local: C}}");
    let node = node(&cx, &remotes, &accounts(&["A", "B", "C"])).await;
    joined(&node, 2).await;
    joined(&hub, 2).await;
    let mut subs = Vec::new();
    for name in ["A", "B", "C"] {
        let mut sub = enter(&node, name).await;
        sub.send(format!("SUB for.{name} 1\r\n")).await;
        sub.flush().await;
        subs.push(sub);
    }
    told(&hub, "for.A", true).await;
    told(&hub, "for.C", true).await;
    let mut publisher = enter(&hub, "H").await;
    publisher.send("PUB for.A 1\r\na\r\nPUB for.B 1\r\nb\r\nPUB for.C 1\r\nc\r\n").await;
    subs[0].expect("MSG for.A 1 1\r\na\r\n").await;
    subs[2].expect("MSG for.C 1 1\r\nc\r\n").await;
    subs[1].flush().await;
    assert!(!hub.log().contains("Duplicate Remote"));
}

async fn one_account_to_several_hubs(cx: Cx) {
    let hubs = [hub(&cx, "", &accounts(&["H"])).await, hub(&cx, "", &accounts(&["H"])).await];
    let (one, two) = (url(&hubs[0], "H:H@").await, url(&hubs[1], "H:H@").await);
    let remotes = format!(
        "{{url: '{one}', local: A}}, {{url: '{one}', local: C}}, {{url: '{two}', local: A}}, {{url: '{two}', local: B}}"
    );
    let node = node(&cx, &remotes, &accounts(&["A", "B", "C"])).await;
    joined(&node, 4).await;
    for (at, name) in [(0, "A"), (0, "C"), (1, "A"), (1, "B")] {
        passes((&hubs[at], "H"), (&node, name), &format!("{name}.{at}")).await;
    }
    let mut sub = enter(&node, "B").await;
    sub.send("SUB only.B 1\r\n").await;
    sub.flush().await;
    told(&hubs[1], "only.B", true).await;
    assert!(!is_told(&hubs[0], "only.B").await);
}

async fn exported_streams_go_up(cx: Cx) {
    let port = crate::kit::free_port();
    let config = format!(
        "no_sys_acc: true\nleafnodes {{ listen: '127.0.0.1:{port}' }}\n{}",
        accounts(&["H"])
    );
    let local = "accounts {
        B { users: [{user: b, password: b}], exports: [{stream: '>'}] }
        C { users: [{user: c, password: c}], imports: [{stream: {account: B, subject: '>'}}] } }";
    let mut hub = cx.server(&config).await;
    let remote = format!("{{url: 'nats://H:H@127.0.0.1:{port}', account: C}}");
    let node = node(&cx, &remote, local).await;
    for _ in 0..2 {
        joined(&node, 1).await;
        let mut sub = enter(&hub, "H").await;
        sub.send("SUB foo 1\r\n").await;
        sub.flush().await;
        told(&node, "foo", true).await;
        enter(&node, "b").await.send("PUB foo 2\r\nok\r\n").await;
        sub.expect("MSG foo 1 2\r\nok\r\n").await;
        drop((sub, hub));
        joined(&node, 0).await;
        hub = cx.server(&config).await;
    }
}

async fn streams_from_the_hub_are_imported(cx: Cx) {
    let hub = hub(&cx, "", "").await;
    let local = "accounts {
        OUT { users: [{user: o, password: o}], exports: [{stream: foo}] }
        IN { users: [{user: i, password: i}], imports: [{stream: {account: OUT, subject: foo}, prefix: bar}] } }";
    let remote = format!("{{url: '{}', account: OUT}}", url(&hub, "").await);
    let node = node(&cx, &remote, local).await;
    let mut sub = enter(&node, "i").await;
    sub.send("SUB > 1\r\n").await;
    sub.flush().await;
    told(&hub, "foo", true).await;
    client(&hub, "").await.send("PUB foo 2\r\nok\r\n").await;
    sub.expect("MSG bar.foo 1 2\r\nok\r\n").await;
}

async fn services_beyond_the_hub(cx: Cx) {
    let port = crate::kit::free_port();
    let config = format!("no_sys_acc: true\nleafnodes {{ listen: '127.0.0.1:{port}' }}");
    let local = "accounts {
        OUT { users: [{user: o, password: o}], exports: [{service: foo}] }
        IN { users: [{user: i, password: i}], imports: [{service: {account: OUT, subject: foo}}] } }";
    let node = node(&cx, &format!("{{url: 'nats://127.0.0.1:{port}', account: OUT}}"), local).await;
    for _ in 0..2 {
        let hub = cx.server(&config).await;
        let mut service = client(&hub, "").await;
        service.send("SUB foo 1\r\n").await;
        service.flush().await;
        told(&node, "foo", true).await;
        let mut asker = Asker::new(&node, "i").await;
        let reply = asker.send("foo", "hello").await;
        let request = service.read_msg().await;
        answer(&mut service, &request, "world").await;
        let got = asker.raw.read_msg().await;
        assert_eq!((got.subject, got.payload), (reply, "world".to_owned()));
        drop(hub);
        joined(&node, 0).await;
    }
}

async fn who_asked_is_told_by_the_hub(cx: Cx) {
    let accounts = "accounts {
        A { users: [{user: a, password: a}], imports: [{service: {account: B, subject: svc}}] }
        B { users: [{user: b, password: b}], exports: [{service: svc, accounts: [A]}] } }";
    let hub = hub(&cx, "", accounts).await;
    let mut service = enter(&hub, "b").await;
    service.send("SUB svc 1\r\n").await;
    service.flush().await;
    let mut other =
        crate::cases::peers::leaf(&hub, json!({"user": "a", "pass": "a", "headers": true})).await;
    let headers =
        "NATS/1.0\r\nNats-Request-Info: {\"acc\":\"EVIL\",\"user\":\"m\",\"host\":\"h\"}\r\n\r\n";
    let len = headers.len();
    other.send(format!("LS+ inbox\r\nHMSG svc inbox {len} {}\r\n{headers}hi\r\n", len + 2)).await;
    let request = service.read_msg().await;
    let headers = request.headers.clone().unwrap();
    let info = headers.lines().find_map(|line| line.strip_prefix("Nats-Request-Info:")).unwrap();
    let info: Value = serde_json::from_str(info).unwrap();
    assert_eq!(info["acc"], "A", "{info}");
    assert!(info["user"].is_null() && info["host"].is_null(), "{info}");
}

async fn mappings_follow_a_reload(cx: Cx) {
    let config = |from: &str, to: &str| {
        format!(
            "no_sys_acc: true\nleafnodes {{ listen: '127.0.0.1:-1' }}\nmappings {{ '{from}': '{to}' }}"
        )
    };
    let hub = cx.server(&config("source1", "target1")).await;
    let node = node(&cx, &format!("{{url: '{}'}}", url(&hub, "").await), "").await;
    let mut sub = client(&hub, "").await;
    sub.send("SUB target1 1\r\nSUB target2 2\r\n").await;
    sub.flush().await;
    let mut publisher = client(&node, "").await;
    for (from, to, sid) in
        [("source1", "target1", 1), ("source2", "target1", 1), ("source2", "target2", 2)]
    {
        hub.reload(&config(from, to)).await;
        told(&node, from, true).await;
        publisher.send(format!("PUB {from} 2\r\nok\r\n")).await;
        sub.expect(&format!("MSG {to} {sid} 2\r\nok\r\n")).await;
    }
    told(&node, "source1", false).await;
}

async fn accounts_that_do_not_exist(cx: Cx) {
    let hub = hub(&cx, "", "").await;
    let url = url(&hub, "").await;
    let config = format!("leafnodes {{ remotes: [{{url: '{url}', account: foo}}] }}");
    let exit = cx.launch().config(&config).run().await;
    assert_ne!(exit.code, Some(0));
    assert!(exit.stderr.contains("cannot find local account \"foo\""), "{}", exit.stderr);
    let node = node(&cx, &format!("{{url: '{url}', account: foo}}"), &accounts(&["foo"])).await;
    eventually(PATIENCE, async || leafs(&node).await.len() == 1).await;
}
