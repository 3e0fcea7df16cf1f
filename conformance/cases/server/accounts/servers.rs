//! Accounts whose clients are on several servers.

use super::{Asker, answer, enter};
use crate::Cx;
use crate::cases::jwt::{Operator, Realm};
use crate::cases::peers::{formed, knows, leaf_port, route_to};
use crate::kit::{PATIENCE, Raw, Server, eventually};
use serde_json::json;
use std::time::Duration;

crate::cases! {
    "server/accounts_test.go",
    cluster answers_cross_routes => ["TestAccountServiceImportReplyDroppedAcrossClusterRoutes"],
    cluster one_answer_from_a_leaf_node => ["TestAccountImportDuplicateResponseDeliveryWithLeafnodes"],
    wire fewer_connections_than_there_are => ["TestAccountMaxConnectionsDisconnectsNewestFirst"],
    cluster queue_groups_while_servers_meet => ["TestAccountNoDeadlockOnQueueSubRouteMapUpdate"],
    wire the_system_account_among_others => ["TestAccountSystemPermsWithGlobalAccess", "TestAccountGlobalDefault", "TestAccountFromOptions"],
    wire streams_are_the_only_way => ["TestAccountIsolationExportImport"],
    wire interest_ends_with_the_importer => ["TestShadowSubsCleanupOnClientClose"],
    wire headers_that_ask_for_measurements => ["TestSamplingHeader"],
    wire how_long_a_service_takes => ["TestAccountRequestReplyTrackLatency"],
    wire measurements_are_no_requests => ["TestAccountRequestReplyTrackLatency"],
}

const ACCOUNTS: &str = "accounts {
    A { users: [{ user: a, password: a }], imports: [{ service: { account: B, subject: svc } }] }
    B { users: [{ user: b, password: b }], exports: [{ service: svc, accounts: [A] }] } }";

async fn answers_cross_routes(cx: Cx) {
    let config = |name: &str, routes: &str| {
        format!(
            "server_name: {name}\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}] }}\n{ACCOUNTS}"
        )
    };
    let first = cx.server(&config("a", "")).await;
    let second = cx.server(&config("b", &route_to(&first))).await;
    let servers = [first, second];
    // The first one ends first.
    servers[1].allow_errors("Error trying to connect to route");
    formed(&servers).await;
    let [first, second] = &servers;
    let mut service = enter(first, "b").await;
    service.send("SUB svc 1\r\n").await;
    service.flush().await;
    knows(second, "svc", true).await;
    // Whoever gets the answer is on another server than whoever asks.
    for (listener, asker, inbox) in [(first, second, "inbox.1"), (second, first, "inbox.2")] {
        let mut listener = enter(listener, "a").await;
        listener.send(format!("SUB {inbox} 1\r\n")).await;
        listener.flush().await;
        knows(asker, inbox, true).await;
        enter(asker, "a").await.send(format!("PUB svc {inbox} 4\r\nping\r\n")).await;
        let request = service.read_msg().await;
        answer(&mut service, &request, "pong").await;
        assert_eq!(listener.read_msg().await.payload, "pong");
    }
}

/// Waits until a hub knows what its leaf node wants.
async fn wanted(hub: &Server, subject: &str) {
    eventually(PATIENCE, async || {
        hub.json("/leafz?subs=1").await["leafs"].to_string().contains(&format!("\"{subject}\""))
    })
    .await;
}

async fn one_answer_from_a_leaf_node(cx: Cx) {
    let hub = "accounts {
        A { users: [{ user: a, password: a }], exports: [{ service: foo, response_type: stream }] }
        B { users: [{ user: b, password: b }], imports: [{ service: { account: A, subject: foo } }] } }
        leafnodes { listen: '127.0.0.1:-1' }";
    let hub = cx.server(hub).await;
    let mut asker = Asker::new(&hub, "b").await;
    // Before there is a leaf node, nobody answers.
    asker.send("foo", "").await;
    assert!(asker.raw.read_msg().await.headers.unwrap().starts_with("NATS/1.0 503"));
    let port = leaf_port(&hub).await;
    let config = format!("leafnodes {{ remotes: [{{ url: 'nats://a:a@127.0.0.1:{port}' }}] }}");
    let leaf = cx.server(&config).await;
    let mut service = leaf.raw_connected().await;
    service.send("SUB foo 1\r\n").await;
    service.flush().await;
    wanted(&hub, "foo").await;
    for _ in 0..3 {
        let reply = asker.send("foo", "").await;
        let request = service.read_msg().await;
        answer(&mut service, &request, "bar").await;
        let msg = asker.raw.read_msg().await;
        assert_eq!((msg.subject, &*msg.payload), (reply, "bar"));
    }
    asker.raw.expect_nothing(Duration::from_millis(100)).await;
}

async fn fewer_connections_than_there_are(cx: Cx) {
    let realm = Realm::with(&cx, Operator::new(), "type: full", "").await;
    realm.server.allow_errors("maximum account active connections exceeded");
    let limits = |conn: i64| json!({"nats": {"limits": {"conn": conn}}});
    let account = realm.operator.account(limits(3));
    realm.push(&account.jwt).await;
    let mut clients = Vec::new();
    for _ in 0..3 {
        clients.push(account.user(json!({})).connect(&realm.server).await);
    }
    realm.update(&account, limits(2)).await;
    let mut last = clients.pop().unwrap();
    last.expect_err("maximum account active connections exceeded").await;
    last.expect_closed().await;
    for c in &mut clients {
        c.flush().await;
    }
}

async fn queue_groups_while_servers_meet(cx: Cx) {
    let config = |name: &str, routes: &str| {
        format!(
            "server_name: {name}\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}] }}"
        )
    };
    let first = cx.server(&config("a", "")).await;
    let mut c = first.raw_connected().await;
    for sid in 0..500 {
        c.send(format!("SUB foo.{sid} bar {sid}\r\n")).await;
    }
    let second = cx.server(&config("b", &route_to(&first))).await;
    for sid in 500..1000 {
        c.send(format!("SUB foo.{sid} bar {sid}\r\n")).await;
    }
    c.flush().await;
    for subject in ["foo.7", "foo.999"] {
        knows(&second, subject, true).await;
    }
    second.raw_connected().await.send("PUB foo.7 2\r\nok\r\n").await;
    assert_eq!(c.read_msg().await.sid, "7");
}

async fn the_system_account_among_others(cx: Cx) {
    // Nobody but the system account has users, so others need none.
    let server = cx.server("accounts { $SYS { users: [{ user: sys, password: sys }] } }").await;
    server.raw_connected().await.flush().await;
    enter(&server, "sys").await.flush().await;
    let server = cx.server("accounts { foo {}, bar {} }").await;
    let accounts = server.json("/accountz").await["accounts"].clone();
    let mut names: Vec<_> =
        accounts.as_array().unwrap().iter().map(|n| n.as_str().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(names, ["$G", "$SYS", "bar", "foo"]);
    let exit = cx.check_config("accounts { $G {} }").await;
    assert_eq!(exit.code, Some(1), "{}", exit.stderr);
}

async fn streams_are_the_only_way(cx: Cx) {
    for (export, import, subject) in [
        ("foo", "foo", "foo"),
        ("foo.*", "foo.bar", "foo.bar"),
        ("foo.*", "foo.*", "foo.bar"),
        ("foo.*.bar", "foo.*.bar", "foo.x.bar"),
        ("foo.>", "foo.bar", "foo.bar"),
        ("foo.>", "foo.bar.>", "foo.bar.baz"),
        ("foo.>", "foo.>", "foo.bar.baz"),
    ] {
        let server = cx
            .server(&format!(
                "accounts {{
                    A {{ users: [{{ user: a, password: a }}], exports: [{{ stream: '{export}' }}] }}
                    B {{ users: [{{ user: b, password: b }}]
                        imports: [{{ stream: {{ account: A, subject: '{import}' }} }}] }} }}"
            ))
            .await;
        only_this_crosses(enter(&server, "a").await, enter(&server, "b").await, subject).await;
        // The same in the claims of accounts.
        let operator = Operator::new();
        let exports = json!([{"subject": export, "type": "stream"}]);
        let from = operator.account(json!({"nats": {"exports": exports}}));
        let imports = json!([{"account": from.key(), "subject": import, "type": "stream"}]);
        let to = operator.account(json!({"nats": {"imports": imports}}));
        let server = cx.server(&operator.memory(&[&from, &to])).await;
        let from = from.user(json!({})).connect(&server).await;
        let to = to.user(json!({})).connect(&server).await;
        only_this_crosses(from, to, subject).await;
    }
}

async fn only_this_crosses(mut from: Raw, mut to: Raw, subject: &str) {
    to.send("SUB > 1\r\n").await;
    to.flush().await;
    for subject in [subject, "fizz"] {
        from.send(format!("PUB {subject} 1\r\na\r\n")).await;
    }
    from.flush().await;
    for subject in [subject, "fizz"] {
        to.send(format!("PUB {subject} 1\r\nb\r\n")).await;
    }
    for expected in [format!("{subject} 1 a"), format!("{subject} 1 b"), "fizz 1 b".to_owned()] {
        assert_eq!(to.read_msg().await.brief(), expected);
    }
    to.flush().await;
}

/// Seen by the publisher: with the last subscriber, there is nobody who might answer.
async fn interest_ends_with_the_importer(cx: Cx) {
    let server = cx
        .server(
            "accounts {
                A { users: [{ user: a, password: a }], exports: [{ stream: foo }] }
                B { users: [{ user: b, password: b }], imports: [{ stream: { account: A, subject: foo }, prefix: import }] } }",
        )
        .await;
    let mut from = Asker::new(&server, "a").await;
    let mut to = enter(&server, "b").await;
    to.send("SUB import.foo 1\r\nSUB import.foo bar 2\r\n").await;
    to.flush().await;
    from.send("foo", "x").await;
    assert_eq!(to.read_msgs(2).await.len(), 2);
    from.raw.flush().await;
    drop(to);
    eventually(PATIENCE, async || {
        let reply = from.send("foo", "x").await;
        from.raw.send(format!("PUB {reply} 4\r\nlast\r\n")).await;
        let nobody = from.raw.read_msg().await.headers.is_some();
        if nobody {
            from.raw.read_msg().await;
        }
        nobody
    })
    .await;
}

/// An export that measures only requests with certain headers.
const MEASURED: &str = "accounts {
    A { users: [{ user: a, password: a }], exports: [{ service: svc, latency: { sampling: SAMPLING, subject: results } }] }
    B { users: [{ user: b, password: b }], imports: [{ service: { account: A, subject: svc } }] } }";

async fn headers_that_ask_for_measurements(cx: Cx) {
    let server = cx.server(&MEASURED.replace("SAMPLING", "headers")).await;
    let mut service = enter(&server, "a").await;
    service.send("SUB svc 1\r\nSUB results 2\r\n").await;
    service.flush().await;
    let mut asker = enter(&server, "b").await;
    asker.send("SUB answers 1\r\n").await;
    asker.flush().await;
    let parent =
        |flags: &str| format!("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-{flags}");
    let b3 = "80f198ee56343ba864fe8b2a57d3eff7-e457b5a2e4d86bd1";
    for (header, value, measured) in [
        ("Uber-Trace-Id", "0:0:0:0", false),
        ("Uber-Trace-Id", "0:0:0:00", false),
        ("Uber-Trace-Id", "0:0:0:1", true),
        ("Uber-Trace-Id", "0:0:0:01", true),
        ("Uber-Trace-Id", "0:0:0:5", true),
        ("Uber-Trace-Id", "479fefe9525eddb:479fefe9525eddb:0:1", true),
        ("Uber-Trace-Id", "479fefe9525eddb:479fefe9525eddb:0:0", false),
        ("X-B3-Sampled", "1", true),
        ("X-B3-Sampled", "0", false),
        ("X-B3-TraceId", "80f198ee56343ba864fe8b2a57d3eff7", true),
        ("X-B3-TraceId", "80f198ee56343ba864fe8b2a57d3eff7\r\nX-B3-Sampled: 0", false),
        ("X-B3-TraceId", "80f198ee56343ba864fe8b2a57d3eff7\r\nX-B3-Sampled: 1", true),
        ("B3", "0", false),
        ("B3", "0-0-0-0", false),
        ("B3", "0-0-1-0", true),
        ("B3", &format!("{b3}-1"), true),
        ("B3", "0-0-0", false),
        ("B3", "0-0-1", true),
        ("B3", "0-0-d", true),
        ("B3", &format!("{b3}-1-05e3ac9a4f6e3b90"), true),
        ("B3", &format!("{b3}-0-05e3ac9a4f6e3b90"), false),
        ("traceparent", &parent("01"), true),
        ("traceparent", &parent("27"), true),
        ("traceparent", &parent("00"), false),
        ("traceparent", &parent("22"), false),
    ] {
        let block = format!("NATS/1.0\r\n{header}: {value}\r\n\r\n");
        asker.send(format!("HPUB svc answers {0} {0}\r\n{block}\r\n", block.len())).await;
        let request = service.read_msg().await;
        answer(&mut service, &request, "ok").await;
        asker.read_msg().await;
        if measured {
            let result = service.read_msg().await;
            assert_eq!(result.subject, "results", "{header}: {value}");
            let result: serde_json::Value = serde_json::from_str(&result.payload).unwrap();
            let mut told = result["header"].as_object().unwrap().iter();
            let (_, values) = told.find(|(name, _)| name.eq_ignore_ascii_case(header)).unwrap();
            assert_eq!(values[0].as_str(), value.lines().next(), "{result}");
        }
        service.flush().await;
    }
}

async fn how_long_a_service_takes(cx: Cx) {
    let server = cx.server(&MEASURED.replace("SAMPLING", "100%")).await;
    let mut service = enter(&server, "a").await;
    service.send("SUB svc 1\r\nSUB results 2\r\n").await;
    service.flush().await;
    let mut asker = Asker::new(&server, "b").await;
    let before = jiff::Timestamp::now();
    asker.send("svc", "help").await;
    let request = service.read_msg().await;
    let after = jiff::Timestamp::now();
    // Nothing shall come meanwhile, and that takes its time.
    asker.raw.expect_nothing(Duration::from_millis(25)).await;
    answer(&mut service, &request, "22").await;
    assert_eq!(asker.raw.read_msg().await.payload, "22");
    let result: serde_json::Value =
        serde_json::from_str(&service.read_msg().await.payload).unwrap();
    let (own, total) = (result["service"].as_u64().unwrap(), result["total"].as_u64().unwrap());
    // The server subtracts the responder's round trip, which is long on a busy machine.
    let rtt = result["responder"]["rtt"].as_u64().unwrap_or(0);
    assert!(own + rtt >= 20_000_000 && total >= own, "{result}");
    assert_eq!(result["status"], 200);
    // The start is set back by the time that the request took to the server.
    let start: jiff::Timestamp = result["start"].as_str().unwrap().parse().unwrap();
    let way = Duration::from_nanos(result["requestor"]["rtt"].as_u64().unwrap_or(0));
    assert!(before - way <= start && start <= after, "{before} {after} {result}");
    for wrong in [
        "sampling: 101, subject: results",
        "sampling: -1, subject: results",
        "sampling: 50, subject: 'results.*'",
    ] {
        let latency = "sampling: SAMPLING, subject: results";
        let exit = cx.check_config(&MEASURED.replace(latency, wrong)).await;
        assert_eq!(exit.code, Some(1), "{wrong}");
    }
}

/// Results on the subject of the service would come to it as requests.
async fn measurements_are_no_requests(cx: Cx) {
    let config = MEASURED.replace("SAMPLING, subject: results", "100%, subject: svc");
    let exit = cx.check_config(&config).await;
    assert!(exit.stderr.contains("invalid publish subject"), "{}", exit.stderr);
}
