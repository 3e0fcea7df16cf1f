//! Limits and permissions of clients, where several sources or queue groups take part.

use crate::Cx;
use crate::cases::jwt::Operator;
use crate::cases::peers::{alone, route, settle};
use crate::cases::server::events::Asker;
use crate::cases::traffic::log_in;
use serde_json::json;

crate::cases! {
    "server/client_test.go",
    wire the_lowest_limit_holds => ["TestClientLimits"],
    wire queue_groups_in_user_info => ["TestClientPublicPermissionsPreservesQueueQualifier"],
    wire a_queue_group_in_a_denial_to_publish => ["TestClientSetPermissionsPublishDenyQueueQualifierFailsClosed"],
    wire only_servers_rename_messages => ["TestReplyHasJSAckSuffix", "server/routes_test.go::TestSubjectRenameViaJetStreamAck"],
    wire unanswered_requests_take_little_memory => ["test/norace_test.go::TestNoRaceDynamicResponsePermsMemory"],
}

async fn the_lowest_limit_holds(cx: Cx) {
    let operator = Operator::new();
    let limits = |limit: i64| json!({"subs": limit, "payload": limit});
    let accounts = [-1, 2, 4]
        .map(|limit| (limit, operator.account(json!({"nats": {"limits": limits(limit)}}))));
    let config = operator.memory(&accounts.each_ref().map(|(_, account)| account));
    for (of_server, more) in [(-1, ""), (3, "max_payload: 3, max_subs: 3")] {
        let server = cx.server(&format!("{config}{more}")).await;
        server.allow_errors("maximum subscriptions exceeded");
        server.allow_errors("maximum payload exceeded");
        for (of_account, account) in &accounts {
            for of_user in [-1, 1, 3, 5] {
                let lowest = [of_server, *of_account, of_user].into_iter().filter(|n| *n > 0).min();
                let allowed = lowest.unwrap_or(9) as usize;
                let mut c = account.user(json!({"nats": limits(of_user)})).connect(&server).await;
                for sid in 0..allowed {
                    c.send(format!("SUB a {sid}\r\n")).await;
                }
                c.send(format!("PUB b {allowed}\r\n{}\r\n", "x".repeat(allowed))).await;
                c.flush().await;
                if lowest.is_some() {
                    c.send("SUB a more\r\n").await;
                    c.expect_err("maximum subscriptions exceeded").await;
                    c.send(format!("PUB b {}\r\n", allowed + 1)).await;
                    c.expect_err("Maximum Payload Violation").await;
                }
            }
        }
    }
}

async fn queue_groups_in_user_info(cx: Cx) {
    let config = "accounts { A { users: [{user: a, password: a, permissions: {
        subscribe: {allow: ['_INBOX.>', 'jobs.* day'], deny: 'jobs.x night'}}}] } }";
    let server = cx.server(config).await;
    let info = Asker::user(&server, "a", "a").await.ask("$SYS.REQ.USER.INFO", "").await;
    let told = &info["data"]["permissions"]["subscribe"];
    assert!(told["allow"].as_array().unwrap().contains(&json!("jobs.* day")), "{told}");
    assert_eq!(told["deny"], json!(["jobs.x night"]));
}

/// Such a denial makes no sense, and must not leave the subject open.
async fn a_queue_group_in_a_denial_to_publish(cx: Cx) {
    let config = "authorization { users: [{user: a, password: a, permissions: {publish: {deny: 'pay clerks'}}}] }";
    let checked = cx.check_config(config).await;
    assert!(checked.stderr.contains("\"pay clerks\" is not a valid subject"), "{}", checked.stderr);
    let operator = Operator::new();
    let account = operator.account(json!({}));
    let server = cx.server(&operator.memory(&[&account])).await;
    server.allow_errors("authentication error");
    account.user(json!({"nats": {"pub": {"deny": ["pay clerks"]}}})).refused(&server).await;
}

/// A consumer's server puts a message's stored subject behind an `@` in its reply subject.
async fn only_servers_rename_messages(cx: Cx) {
    let server = alone(&cx, "").await;
    server.allow_errors("Publish Violation");
    let mut c = server.raw_connected().await;
    c.send("SUB inbox 1\r\nPUB inbox $JS.ACK.x@other 0\r\n\r\n").await;
    c.expect_err("Permissions Violation for Publish with Reply of \"$JS.ACK.x@other\"").await;
    let mut peer = route(&server, "other").await;
    settle(&mut peer).await;
    for (reply, suffix) in [
        ("$JS.ACK.S.C.1.1.1.1.0", ""),
        ("$JS.ACK.S.C.1.1.1.1.0", "@a.b"),
        ("$JS.ACK.S.C.1.1.1.1.0", "@a@b"),
        ("$JS.ACK.domain.account.S.C.1.1.1.1.0", "@a"),
        ("$JS.ACK.S@T.C.1.1.1.1.0", ""),
        ("answers.a@b", ""),
    ] {
        peer.send(format!("RMSG $G inbox {reply}{suffix} 0\r\n\r\n")).await;
        let subject = suffix.strip_prefix('@').unwrap_or("inbox");
        c.expect(&format!("MSG {subject} 1 {reply} 0\r\n\r\n")).await;
    }
}

async fn unanswered_requests_take_little_memory(cx: Cx) {
    let config = "authorization { users: [{user: a, password: a}
        {user: b, password: b, permissions: {allow_responses: {max: 1, expires: '10ms'}}}] }";
    let server = cx.server(config).await;
    let (mut asker, mut service) =
        (log_in(server.addr(), "a").await, log_in(server.addr(), "b").await);
    service.send("SUB help 1\r\n").await;
    service.flush().await;
    let memory = async || server.varz().await["mem"].as_i64().unwrap();
    let before = memory().await;
    for round in 0..100 {
        let requests = (0..100).map(|at| format!("PUB help inbox.{round}.{at} 0\r\n\r\n"));
        asker.send(String::from_iter(requests)).await;
        service.read_msgs(100).await;
    }
    let grown = memory().await - before;
    assert!(grown < 20 << 20, "{grown} bytes");
}
