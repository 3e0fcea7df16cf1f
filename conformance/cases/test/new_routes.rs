//! What servers of a cluster tell each other about accounts and their subscribers.

use crate::Cx;
use crate::cases::peers::{CLUSTER, alone, cluster, knows, other_server, route};
use crate::cases::server::accounts::{Asker, answer, enter};
use crate::kit::{PATIENCE, Raw, eventually};
use serde_json::json;

crate::cases! {
    "test/new_routes_test.go",
    wire info_for_servers => ["TestNewRouteInfoOnConnect"],
    cluster headers_cross_routes => ["TestNewRouteHeaderSupport", "TestNewRouteHeaderSupportOldAndNew"],
    wire interest_is_summed_up => ["TestNewRouteConnectSubs", "TestNewRouteConnectSubsWithAccount"],
    wire interest_by_account => ["TestNewRouteRSubs", "TestNewRouteRUnsubAccountSpecific"],
    wire queue_groups_tell_their_size => ["TestNewRouteProgressiveNormalSubs"],
    wire closed_clients_are_forgotten_at_once => ["TestNewRouteClientClosedWithNormalSubscriptions", "TestNewRouteClientClosedWithQueueSubscriptions"],
    wire a_lost_server_leaves_no_subscriptions => ["TestNewRouteRSubCleanupOnDisconnect"],
    wire messages_name_their_queue_groups => ["TestNewRouteSendSubsAndMsgs"],
    wire messages_for_some_queue_groups => ["TestNewRouteProcessRoutedMsgs"],
    cluster queue_groups_share_across_servers => ["TestNewRouteQueueSubsDistribution", "TestNewRouteSinglePublishToMultipleQueueSubscriberOnNewAccount"],
    cluster the_first_message_of_an_account_arrives => ["TestNewRouteSinglePublishOnNewAccount", "TestNewRouteSinglePublishToQueueSubscriberOnNewAccount"],
    cluster imported_streams_cross_routes => ["TestNewRouteStreamImport", "TestNewRouteStreamImportLargeFanout"],
    wire replies_of_services_are_reserved => ["TestNewRouteReservedReply"],
    cluster services_answer_across_routes => ["TestNewRouteServiceImport", "TestNewRouteServiceExportWithWildcards", "TestNewRouteServiceImportQueueGroups"],
}

const USERS: &str = "accounts {
    A { users: [{user: a, password: a}], exports: [{stream: foo}, {service: 'ask.*'}] }
    B { users: [{user: b, password: b}], imports: [
        {stream: {account: A, subject: foo}}, {service: {account: A, subject: ask.b}, to: ask} ] }
}\n";

async fn info_for_servers(cx: Cx) {
    let server = alone(&cx, "").await;
    let raw = other_server(&server, "other").await;
    let info = raw.last_info();
    assert_eq!(info["port"], server.port_of("cluster"));
    assert!(info["proto"].as_u64() >= Some(2), "{info}");
    assert!(info["nonce"].as_str().is_some_and(|nonce| !nonce.is_empty()), "{info}");
    for field in ["headers", "lnoc", "lnocu"] {
        assert_eq!(info[field], true, "{field}");
    }
}

async fn headers_cross_routes(cx: Cx) {
    for (own, wanted) in [
        ("", "HMSG foo 22 reply 12 14\r\nNATS/1.0\r\n\r\nok\r\n"),
        ("no_header_support: true", "MSG foo 22 reply 2\r\nok\r\n"),
    ] {
        let old = cx.server(&format!("{CLUSTER}server_name: old\n{own}")).await;
        let new = format!(
            "no_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{}] }}",
            crate::cases::peers::route_to(&old)
        );
        let new = cx.server(&new).await;
        let mut sub = old.raw().await;
        sub.connect(json!({"verbose": false, "headers": true})).await;
        sub.send("SUB foo bar 22\r\n").await;
        sub.flush().await;
        knows(&new, "foo", true).await;
        let mut client = new.raw().await;
        client.connect(json!({"verbose": false, "headers": true})).await;
        client.send("HPUB foo reply 12 14\r\nNATS/1.0\r\n\r\nok\r\n").await;
        sub.expect(wanted).await;
    }
}

/// The next lines, in whatever order.
async fn lines(raw: &mut Raw, count: usize) -> Vec<String> {
    let mut lines = Vec::new();
    while lines.len() < count {
        lines.push(raw.read_line().await);
        lines.retain(|line| line != "PING" && !line.contains("_R_."));
    }
    lines.sort();
    lines
}

async fn interest_is_summed_up(cx: Cx) {
    let server = alone(&cx, USERS).await;
    let mut client = enter(&server, "b").await;
    for sid in 0..10 {
        client.send(format!("SUB x {sid}\r\nSUB x bar {}\r\n", sid + 100)).await;
    }
    client.flush().await;
    let mut other = route(&server, "other").await;
    let mut told = Vec::new();
    while told.len() < 2 {
        let line = other.read_line().await;
        // Services of other accounts answer on such subjects.
        if !line.contains("_R_.") && line != "PING" {
            told.push(line);
        }
    }
    told.sort();
    assert_eq!(told, ["RS+ B x", "RS+ B x bar 10"]);
    drop(client);
    assert_eq!(lines(&mut other, 2).await, ["RS- B x", "RS- B x bar"]);
}

async fn interest_by_account(cx: Cx) {
    let accounts =
        "accounts { A { users: [{user: a, password: a}] }, B { users: [{user: b, password: b}] } }";
    let server = alone(&cx, accounts).await;
    let mut other = route(&server, "other").await;
    other.flush().await;
    let (mut a, mut b) = (enter(&server, "a").await, enter(&server, "b").await);
    a.send("SUB foo 1\r\n").await;
    other.expect("RS+ A foo\r\n").await;
    b.send("SUB foo 1\r\n").await;
    other.expect("RS+ B foo\r\n").await;
    a.send("UNSUB 1\r\n").await;
    other.expect("RS- A foo\r\n").await;
    drop(b);
    other.expect("RS- B foo\r\n").await;
    let mut b = enter(&server, "b").await;
    other.send("RS+ A x\r\nRS+ B x\r\nRS- B x\r\n").await;
    other.flush().await;
    b.send("PUB x 1\r\nb\r\n").await;
    b.flush().await;
    a.send("PUB x 1\r\na\r\n").await;
    other.expect("RMSG A x 1\r\na\r\n").await;
}

async fn queue_groups_tell_their_size(cx: Cx) {
    let server = alone(&cx, "").await;
    let mut other = route(&server, "other").await;
    other.flush().await;
    let mut client = server.raw_connected().await;
    client.send("SUB foo 1\r\n").await;
    other.expect("RS+ $G foo\r\n").await;
    client.send("SUB foo 2\r\n").await;
    client.flush().await;
    for size in 1..=3 {
        client.send(format!("SUB foo bar {}\r\n", size + 2)).await;
        other.expect(&format!("RS+ $G foo bar {size}\r\n")).await;
    }
    for size in (1..=2).rev() {
        client.send(format!("UNSUB {}\r\n", size + 3)).await;
        other.expect(&format!("RS+ $G foo bar {size}\r\n")).await;
    }
    client.send("UNSUB 3\r\n").await;
    other.expect("RS- $G foo bar\r\n").await;
    client.send("UNSUB 1\r\n").await;
    client.flush().await;
    client.send("UNSUB 2\r\n").await;
    other.expect("RS- $G foo\r\n").await;
}

async fn closed_clients_are_forgotten_at_once(cx: Cx) {
    let server = alone(&cx, "").await;
    let mut other = route(&server, "other").await;
    other.flush().await;
    let mut client = server.raw_connected().await;
    for sid in 0..100 {
        client.send(format!("SUB foo {sid}\r\n")).await;
    }
    client.flush().await;
    other.expect("RS+ $G foo\r\n").await;
    drop(client);
    other.expect("RS- $G foo\r\n").await;
    let mut client = server.raw_connected().await;
    for sid in 0..100 {
        client.send(format!("SUB foo bar {sid}\r\n")).await;
    }
    client.flush().await;
    while other.read_line().await != "RS+ $G foo bar 100" {}
    drop(client);
    other.expect("RS- $G foo bar\r\n").await;
    other.flush().await;
}

async fn a_lost_server_leaves_no_subscriptions(cx: Cx) {
    let accounts =
        "accounts { A { users: [{user: a, password: a}] }, B { users: [{user: b, password: b}] } }";
    let server = alone(&cx, accounts).await;
    let count = async || server.subsz("").await["num_subscriptions"].as_u64().unwrap();
    let before = count().await;
    let mut other = route(&server, "other").await;
    for n in 0..100 {
        other.send(format!("RS+ A foo.{n}\r\nRS+ B foo.{n} bar {}\r\n", n + 1)).await;
    }
    other.flush().await;
    assert_eq!(count().await, before + 200);
    drop(other);
    eventually(PATIENCE, async || count().await == before).await;
}

async fn messages_name_their_queue_groups(cx: Cx) {
    let server = alone(&cx, "").await;
    let mut other = route(&server, "other").await;
    let mut client = server.raw_connected().await;
    for (interest, published, wanted) in [
        ("RS+ $G foo", "foo", "foo"),
        ("RS+ $G foo bar 1", "foo reply", "foo + reply bar"),
        ("RS+ $G foo baz 1", "foo reply", "foo + reply bar baz"),
        ("RS+ $G *", "foo reply", "foo + reply bar baz"),
        ("RS+ $G *", "foo", "foo | bar baz"),
        ("RS- $G foo baz\r\nRS- $G foo bar", "foo", "foo"),
    ] {
        other.send(format!("{interest}\r\n")).await;
        other.flush().await;
        client.send(format!("PUB {published} 2\r\nok\r\n")).await;
        let line = other.expect_re("^RMSG .*").await.remove(0);
        // The groups come in any order.
        let sorted = |text: &str| {
            let mut words: Vec<_> = text.split(' ').map(str::to_owned).collect();
            words.sort();
            words
        };
        assert_eq!(sorted(&line), sorted(&format!("RMSG $G {wanted} 2")));
        other.expect("ok\r\n").await;
    }
    other.send("RS- $G foo\r\nRS- $G *\r\n").await;
    other.flush().await;
    client.send("PUB foo 2\r\nok\r\n").await;
    client.flush().await;
    other.flush().await;
}

async fn messages_for_some_queue_groups(cx: Cx) {
    let server = alone(&cx, "").await;
    let mut other = route(&server, "other").await;
    let mut client = server.raw_connected().await;
    client.send("SUB foo 1\r\nSUB foo bar 11\r\nSUB foo baz 22\r\n").await;
    client.flush().await;
    while other.read_line().await != "RS+ $G foo baz 1" {}
    for (line, wanted) in [
        ("foo", &["foo 1 ok"][..]),
        ("foo | bar", &["foo 1 ok", "foo 11 ok"]),
        ("foo | bar baz", &["foo 1 ok", "foo 11 ok", "foo 22 ok"]),
        ("foo + reply bar baz", &["foo 1 ok", "foo 11 ok", "foo 22 ok"]),
    ] {
        other.send(format!("RMSG $G {line} 2\r\nok\r\n")).await;
        let mut msgs = client.read_msgs(wanted.len()).await;
        assert_eq!(msgs[0].brief(), "foo 1 ok");
        let reply = line.contains("reply").then(|| "reply".to_owned());
        assert!(msgs.iter().all(|msg| msg.reply == reply), "{msgs:?}");
        msgs.sort_by_key(|msg| msg.sid.clone());
        assert!(msgs.iter().map(|msg| msg.brief()).eq(wanted.iter().copied()), "{msgs:?}");
    }
    client.flush().await;
}

async fn queue_groups_share_across_servers(cx: Cx) {
    let servers = cluster(&cx, 3, "").await;
    let mut members = Vec::new();
    for server in [&servers[0], &servers[2]] {
        let mut member = server.raw_connected().await;
        member.send("SUB foo bar 1\r\n").await;
        member.flush().await;
        members.push(member);
    }
    let mut publisher = servers[1].raw_connected().await;
    eventually(PATIENCE, async || {
        let routez = servers[1].json("/routez?subs=1").await.to_string();
        routez.matches("\"foo\"").count() == 2
    })
    .await;
    const ALL: usize = 200;
    publisher.send("PUB foo 2\r\nok\r\n".repeat(ALL)).await;
    publisher.send("PUB end 0\r\n\r\n").await;
    publisher.flush().await;
    let got = async |server: usize| {
        let varz = servers[server].connz("").await;
        let conns = varz["connections"].as_array().unwrap().clone();
        conns.iter().filter_map(|conn| conn["out_msgs"].as_u64()).sum::<u64>()
    };
    eventually(PATIENCE, async || got(0).await + got(2).await == ALL as u64).await;
    let (one, other) = (got(0).await, got(2).await);
    assert!(one > 50 && other > 50, "{one} and {other}");
}

async fn the_first_message_of_an_account_arrives(cx: Cx) {
    let accounts = "accounts { T { users: [{user: t, password: t}] } }";
    let servers = cluster(&cx, 2, accounts).await;
    let mut sub = enter(&servers[0], "t").await;
    sub.send("SUB foo 1\r\nSUB foo bar 2\r\n").await;
    sub.flush().await;
    knows(&servers[1], "foo", true).await;
    eventually(PATIENCE, async || {
        let routez = servers[1].json("/routez?subs=1").await.to_string();
        routez.matches("\"foo\"").count() == 2
    })
    .await;
    let mut publisher = enter(&servers[1], "t").await;
    publisher.send("PUB foo reply 2\r\nok\r\n").await;
    publisher.flush().await;
    drop(publisher);
    sub.expect("MSG foo 1 reply 2\r\nok\r\nMSG foo 2 reply 2\r\nok\r\n").await;
}

async fn imported_streams_cross_routes(cx: Cx) {
    let servers = cluster(&cx, 2, USERS).await;
    let mut publisher = enter(&servers[0], "a").await;
    let mut sub = enter(&servers[1], "b").await;
    sub.send("SUB foo 1\r\nSUB foo 1\r\n").await;
    sub.flush().await;
    knows(&servers[0], "foo", true).await;
    let told = async || {
        let routez = servers[0].json("/routez?subs=detail").await.to_string();
        routez.matches("\"subject\":\"foo\"").count()
    };
    // In the account of the subscriber and in that of the publisher.
    eventually(PATIENCE, async || told().await == 2).await;
    for _ in 0..2 {
        publisher.send("PUB foo 2\r\nok\r\n").await;
        sub.expect("MSG foo 1 2\r\nok\r\n").await;
    }
    sub.flush().await;
    sub.send("UNSUB 1\r\n").await;
    sub.flush().await;
    eventually(PATIENCE, async || told().await == 0).await;
    publisher.send("PUB foo 2\r\nok\r\n").await;
    publisher.flush().await;
    sub.flush().await;
}

async fn replies_of_services_are_reserved(cx: Cx) {
    let server = alone(&cx, "").await;
    server.allow_errors("Publish Violation");
    let mut client = server.raw_connected().await;
    client.send("PUB foo _R_.foo 2\r\nok\r\n").await;
    client.expect_err("Permissions Violation for Publish with Reply of \"_R_.foo\"").await;
}

async fn services_answer_across_routes(cx: Cx) {
    let servers = cluster(&cx, 2, USERS).await;
    for sub in ["SUB ask.* 1\r\n", "SUB ask.b group 1\r\n"] {
        let mut service = enter(&servers[0], "a").await;
        service.send(sub).await;
        service.flush().await;
        knows(&servers[1], sub.split(' ').nth(1).unwrap(), true).await;
        let mut asker = Asker::new(&servers[1], "b").await;
        for _ in 0..3 {
            let reply = asker.send("ask", "hi").await;
            let request = service.read_msg().await;
            assert_eq!(request.brief(), "ask.b 1 hi");
            assert_ne!(request.reply.as_ref(), Some(&reply));
            answer(&mut service, &request, "ok").await;
            assert_eq!(asker.raw.read_msg().await.brief(), format!("{reply} inbox ok"));
        }
    }
}
