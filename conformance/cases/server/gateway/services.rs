//! Services and streams of other accounts, and the system account, across gateways.

use super::members::{member, pair, two_by_two};
use crate::Cx;
use crate::cases::peers::{formed, route_to};
use crate::cases::server::accounts::{Asker, answer, enter};
use crate::cases::superclusters::{connected, interest, knows, port};
use crate::cases::traffic::{barrier, routes_of};
use crate::kit::{PATIENCE, Server, eventually};
use std::time::Duration;

crate::cases! {
    "server/gateway_test.go",
    cluster services_of_other_accounts => ["TestGatewayServiceImport", "TestGatewayServiceImportWithQueue", "TestGatewayServiceExportWithWildcards"],
    cluster many_requests_to_a_service => ["TestGatewayNoAccountUnsubWhenServiceReplyInUse"],
    cluster services_for_a_whole_cluster => ["TestGatewaySendReplyAcrossGatewaysServiceImport"],
    cluster requests_that_get_no_answer => ["TestGatewayServiceImport", "TestGatewayServiceImportWithQueue"],
    cluster services_between_any_two_servers => ["TestGatewayServiceImportComplexSetup", "TestGatewayServiceExportWithWildcards"],
    cluster events_of_other_clusters => ["TestGatewayConnectEvents"],
}

const ACCOUNTS: &str = "accounts {
    A { users: [{user: a, password: a}], exports: [{service: 'ask.*'}] }
    B { users: [{user: b, password: b}], imports: [{service: {account: A, subject: ask.b}, to: ask}] }
}";

async fn services_of_other_accounts(cx: Cx) {
    let [a, b] = pair(&cx, ACCOUNTS).await;
    for (sub, subject) in
        [("SUB ask.b 1\r\n", "ask.b"), ("SUB ask.* 1\r\n", "ask.*"), ("SUB ask.b q 1\r\n", "ask.b")]
    {
        let mut service = enter(&a, "a").await;
        service.send(sub).await;
        service.flush().await;
        knows(&b, "A", "A", subject, true).await;
        let mut asker = Asker::new(&b, "b").await;
        for _ in 0..3 {
            let reply = asker.send("ask", "hi").await;
            let request = service.read_msg().await;
            assert_eq!(request.brief(), "ask.b 1 hi");
            assert_ne!(request.reply.as_ref(), Some(&reply));
            answer(&mut service, &request, "ok").await;
            assert_eq!(asker.raw.read_msg().await.brief(), format!("{reply} inbox ok"));
            service.expect_nothing(Duration::from_millis(50)).await;
            asker.raw.expect_nothing(Duration::from_millis(1)).await;
        }
        drop(service);
        knows(&b, "A", "A", subject, false).await;
    }
}

async fn many_requests_to_a_service(cx: Cx) {
    let [a, b] = pair(&cx, ACCOUNTS).await;
    let mut service = enter(&a, "a").await;
    service.send("SUB ask.* 1\r\n").await;
    service.flush().await;
    knows(&b, "A", "A", "ask.*", true).await;
    let mut asker = Asker::new(&b, "b").await;
    for _ in 0..1000 {
        // Nobody wants this on the other side.
        service.send("PUB any.subject 1\r\nx\r\n").await;
        let reply = asker.send("ask", "hi").await;
        let request = service.read_msg().await;
        answer(&mut service, &request, "ok").await;
        assert_eq!(asker.raw.read_msg().await.subject, reply);
    }
}

async fn services_for_a_whole_cluster(cx: Cx) {
    let b = member(&cx, "B", &[], ACCOUNTS).await;
    let port = port(&b).await;
    let mut servers: Vec<Server> = Vec::new();
    for _ in 0..3 {
        let routes = servers.first().map(route_to).unwrap_or_default();
        let cluster =
            format!("cluster {{ listen: '127.0.0.1:-1', routes: [{routes}], pool_size: 1 }}");
        servers.push(member(&cx, "A", &[("B", port)], &format!("{cluster}\n{ACCOUNTS}")).await);
        // So B calls the first one.
        connected(&b, 1, servers.len()).await;
    }
    formed(&servers).await;
    let mut service = enter(&b, "a").await;
    service.send("SUB ask.b 1\r\n").await;
    service.flush().await;
    // Who listens for the answers beside the service gets them, too.
    let mut listener = enter(&b, "b").await;
    listener.send("SUB _INBOX.b.* 1\r\n").await;
    for server in &servers {
        knows(server, "B", "B", "_INBOX.b.*", true).await;
        knows(server, "B", "A", "ask.b", true).await;
        let mut asker = Asker::new(server, "b").await;
        let reply = asker.send("ask", "hi").await;
        let request = service.read_msg().await;
        // With a pool of one, the oracle loses an answer that overtakes the interest in it.
        let (own, _) = request.reply.as_deref().unwrap().rsplit_once('.').unwrap();
        eventually(PATIENCE, async || interest(&b, "A", "A").await.to_string().contains(own)).await;
        answer(&mut service, &request, "ok").await;
        assert_eq!(asker.raw.read_msg().await.brief(), format!("{reply} inbox ok"));
        assert_eq!(listener.read_msg().await.brief(), format!("{reply} 1 ok"));
        asker.raw.expect_nothing(Duration::from_millis(50)).await;
        service.expect_nothing(Duration::from_millis(1)).await;
        // The next one asks with the same reply subject.
        drop(asker);
        for server in &servers {
            eventually(PATIENCE, async || {
                !server.json("/routez?subs=1").await.to_string().contains("_INBOX")
            })
            .await;
        }
    }
    // The first server passed each answer on to the one that asked, and to no other.
    let first = servers[0].varz().await["server_id"].take();
    for server in &servers[1..] {
        let routes = routes_of(server).await;
        let from_first = routes.iter().filter(|route| route["remote_id"] == first);
        assert_eq!(from_first.filter_map(|route| route["in_msgs"].as_u64()).sum::<u64>(), 1);
    }
}

/// How many answers the services of account A owe to clients of this server.
async fn owed(server: &Server) -> usize {
    let accountz = server.json("/accountz?acc=A").await;
    accountz["account_detail"]["responses"].as_object().map_or(0, |all| all.len())
}

async fn requests_that_get_no_answer(cx: Cx) {
    let accounts = ACCOUNTS.replace("'ask.*'", "'ask.*', threshold: '2s'");
    let [a, mut b] = pair(&cx, &accounts).await;
    let mut service = enter(&a, "a").await;
    let subs = async || a.json("/accountz?acc=A").await["account_detail"]["subscriptions"].take();
    let before = subs().await;
    for group in ["", "q "] {
        service.send(format!("SUB ask.b {group}1\r\n")).await;
        knows(&b, "A", "A", "ask.b", true).await;
        let mut asker = enter(&b, "b").await;
        asker.send(format!("SUB reply {group}1\r\nPUB ask reply 2\r\nhi\r\n")).await;
        let request = service.read_msg().await;
        answer(&mut service, &request, "ok").await;
        assert_eq!(asker.read_msg().await.brief(), "reply 1 ok");
        let hundred = "PUB ask reply 2\r\nhi\r\n".repeat(100);
        asker.send(&hundred).await;
        service.read_msgs(100).await;
        for server in [&a, &b] {
            eventually(PATIENCE, async || owed(server).await == 0).await;
        }
        // Nothing stays of those whose server goes, either.
        asker.send(&hundred).await;
        service.read_msgs(100).await;
        b.stop().await;
        service.send("UNSUB 1\r\n").await;
        service.flush().await;
        eventually(PATIENCE, async || subs().await == before).await;
        connected(&a, 0, 0).await;
        b = member(&cx, "B", &[("A", port(&a).await)], &accounts).await;
        for server in [&a, &b] {
            connected(server, 1, 1).await;
        }
    }
}

async fn services_between_any_two_servers(cx: Cx) {
    for (export, serves) in [("'ask.*'", "ask.b"), ("'ask.*', accounts: [B]", "ask.*")] {
        let accounts = format!("no_sys_acc: true\n{}", ACCOUNTS.replace("'ask.*'", export));
        let [a, b] = two_by_two(&cx, &accounts).await;
        for (serving, asking) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            let (mut service, mut beside) =
                (enter(&a[serving], "a").await, enter(&b[asking], "a").await);
            service.send(format!("SUB {serves} 1\r\n")).await;
            barrier(&mut beside, &mut service).await;
            barrier(&mut service, &mut beside).await;
            let mut asker = Asker::new(&b[asking], "b").await;
            let reply = asker.send("ask", "hi").await;
            let request = service.read_msg().await;
            assert_eq!(request.brief(), "ask.b 1 hi");
            assert_ne!(request.reply.as_ref(), Some(&reply));
            answer(&mut service, &request, "ok").await;
            assert_eq!(asker.raw.read_msg().await.brief(), format!("{reply} inbox ok"));
            for _ in 0..100 {
                asker.send("ask", "hi").await;
            }
            service.read_msgs(100).await;
            asker.raw.expect_nothing(Duration::from_millis(50)).await;
            service.expect_nothing(Duration::from_millis(1)).await;
            drop((service, asker));
            for server in a.iter().chain(&b) {
                eventually(PATIENCE, async || owed(server).await == 0).await;
            }
        }
    }
}

async fn events_of_other_clusters(cx: Cx) {
    let accounts = "system_account: SYS\naccounts {
        SYS { users: [{user: sys, password: sys}] }, F { users: [{user: f, password: f}] } }";
    let [a, b] = two_by_two(&cx, accounts).await;
    let subject = "$SYS.ACCOUNT.F.CONNECT";
    for (listening, queue) in [(0, ""), (1, ""), (0, "queue "), (1, "queue ")] {
        let mut system = enter(&a[listening], "sys").await;
        system.send(format!("SUB {subject} {queue}1\r\n")).await;
        for server in a.iter().chain(&b) {
            barrier(&mut enter(server, "sys").await, &mut system).await;
            let _client = enter(server, "f").await;
            assert_eq!(system.read_msg().await.subject, subject);
        }
        // No server may still send an event to this member of the group.
        system.send("UNSUB 1\r\n").await;
        for server in a.iter().chain(&b) {
            barrier(&mut enter(server, "sys").await, &mut system).await;
        }
    }
}
