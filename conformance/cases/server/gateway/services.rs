//! Services and streams of other accounts, and the system account, across gateways.

use crate::Cx;
use crate::cases::peers::{formed, route_to};
use crate::cases::server::accounts::{Asker, answer, enter};
use crate::cases::superclusters::{connected, gateway, knows, member, pair, port};
use crate::kit::Server;
use std::time::Duration;

crate::cases! {
    "server/gateway_test.go",
    cluster services_of_other_accounts => ["TestGatewayServiceImport", "TestGatewayServiceImportWithQueue", "TestGatewayServiceExportWithWildcards"],
    cluster many_requests_to_a_service => ["TestGatewayNoAccountUnsubWhenServiceReplyInUse"],
    cluster services_for_a_whole_cluster => ["TestGatewaySendReplyAcrossGatewaysServiceImport", "TestGatewayServiceImportComplexSetup"],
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
    for _ in 0..300 {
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
        let cluster = format!("cluster {{ listen: '127.0.0.1:-1', routes: [{routes}] }}");
        servers.push(member(&cx, "A", &[("B", port)], &format!("{cluster}\n{ACCOUNTS}")).await);
    }
    formed(&servers).await;
    connected(&b, 1, 3).await;
    let mut service = enter(&b, "a").await;
    service.send("SUB ask.b 1\r\n").await;
    service.flush().await;
    for server in &servers {
        knows(server, "B", "A", "ask.b", true).await;
        let mut asker = Asker::new(server, "b").await;
        let reply = asker.send("ask", "hi").await;
        let request = service.read_msg().await;
        answer(&mut service, &request, "ok").await;
        assert_eq!(asker.raw.read_msg().await.brief(), format!("{reply} inbox ok"));
        asker.raw.expect_nothing(Duration::from_millis(50)).await;
        service.expect_nothing(Duration::from_millis(1)).await;
    }
}

async fn events_of_other_clusters(cx: Cx) {
    let accounts = "system_account: SYS\naccounts {
        SYS { users: [{user: sys, password: sys}] }, F { users: [{user: f, password: f}] } }";
    let b = cx.server(&format!("{accounts}\n{}", gateway("B", &[], ""))).await;
    // A ends first, and B may call it again at once.
    b.allow_errors("Error connecting to implicit gateway");
    let remotes = [("B", port(&b).await)];
    let a = cx.server(&format!("{accounts}\n{}", gateway("A", &remotes, ""))).await;
    for server in [&a, &b] {
        connected(server, 1, 1).await;
    }
    for queue in ["", "queue "] {
        let mut system = enter(&a, "sys").await;
        let subject = "$SYS.ACCOUNT.F.CONNECT";
        system.send(format!("SUB {subject} {queue}1\r\n")).await;
        system.flush().await;
        knows(&b, "A", "SYS", subject, true).await;
        for server in [&a, &b] {
            let _client = enter(server, "f").await;
            assert_eq!(system.read_msg().await.subject, subject);
        }
        drop(system);
        knows(&b, "A", "SYS", subject, false).await;
    }
}
