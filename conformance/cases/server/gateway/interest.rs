//! What clusters know of each other's subscribers.

use super::members::{member, pair, routed};
use crate::Cx;
use crate::cases::server::accounts::enter;
use crate::cases::superclusters::{caller, connected, interest, knows, port, sent};
use crate::kit::{PATIENCE, eventually, never};
use futures_util::future::join_all;
use std::time::Duration;

crate::cases! {
    "server/gateway_test.go",
    cluster subscriptions_stay_in_their_cluster => ["TestGatewayDontSendSubInterest"],
    cluster only_what_is_wanted_is_sent => ["TestGatewaySwitchToInterestOnlyModeImmediately", "TestGatewayAccountUnsub"],
    cluster queue_groups_are_told_once => ["TestGatewaySendQSubsOnGatewayConnect", "TestGatewaySendQSubsBufSize"],
    cluster queue_groups_of_other_servers => ["TestGatewaySendRemoteQSubs", "TestGatewayTotalQSubs"],
    wire accounts_are_told_once => ["TestGatewayAccountInterestModeSwitchOnlyOncePerAccount"],
    cluster subscribers_that_come_and_go => ["TestGatewayRaceBetweenPubAndSub", "TestGatewayRaceOnClose"],
    cluster subjects_that_nobody_can_want => ["TestGatewayNoCrashOnInvalidSubject"],
    cluster many_clusters => ["TestGatewayMemUsage"],
}

async fn subscriptions_stay_in_their_cluster(cx: Cx) {
    let [a, b] = pair(&cx, "").await;
    let mut client = b.raw_connected().await;
    client.send("SUB foo 1\r\n").await;
    client.flush().await;
    knows(&a, "B", "$G", "foo", true).await;
    assert_eq!(b.varz().await["subscriptions"], 1);
    assert_eq!(a.varz().await["subscriptions"], 0);
    assert_eq!(a.subsz("subs=1").await["total"], 0);
    // Nor does a server take those that are there when it connects.
    drop(a);
    connected(&b, 0, 0).await;
    let a = member(&cx, "A", &[("B", port(&b).await)], "").await;
    knows(&a, "B", "$G", "foo", true).await;
    assert_eq!(b.varz().await["subscriptions"], 1);
    assert_eq!(a.varz().await["subscriptions"], 0);
}

async fn only_what_is_wanted_is_sent(cx: Cx) {
    crate::exercises!("gap_areas", "11.3");
    let accounts = "accounts { F { users: [{user: f, password: f}] } }";
    let b = member(&cx, "B", &[], "accounts { X { users: [{user: x, password: x}] } }").await;
    let a = member(&cx, "A", &[("B", port(&b).await)], accounts).await;
    connected(&a, 1, 1).await;
    let mut publisher = enter(&a, "f").await;
    let mut publish = async || {
        publisher.send("PUB foo 2\r\nok\r\n").await;
        publisher.flush().await;
        sent(&a, "B").await
    };
    assert_eq!(publish().await, 0);
    // B gets the account while it is connected.
    b.reload(&format!(
        "no_sys_acc: true\n{}{accounts}",
        crate::cases::superclusters::gateway("B", &[], "")
    ))
    .await;
    let mut client = enter(&b, "f").await;
    client.send("SUB other 1\r\n").await;
    knows(&a, "B", "F", "other", true).await;
    assert_eq!(interest(&a, "B", "F").await["interest_mode"], "Interest-Only");
    assert_eq!(publish().await, 0);
    client.send("SUB foo 2\r\n").await;
    knows(&a, "B", "F", "foo", true).await;
    assert_eq!(publish().await, 1);
    client.expect("MSG foo 2 2\r\nok\r\n").await;
    drop(client);
    knows(&a, "B", "F", "foo", false).await;
    publisher.send("PUB foo 2\r\nok\r\n".repeat(5000)).await;
    publisher.flush().await;
    assert_eq!(sent(&a, "B").await, 1);
}

async fn queue_groups_are_told_once(cx: Cx) {
    let b = member(&cx, "B", &[], "").await;
    let mut client = b.raw_connected().await;
    for (sid, group) in ["bar", "bar", "baz", "bat", "bax"].iter().enumerate() {
        client.send(format!("SUB foo {group} {sid}\r\n")).await;
    }
    client.flush().await;
    for _ in 0..2 {
        let a = member(&cx, "A", &[("B", port(&b).await)], "").await;
        connected(&a, 1, 1).await;
        eventually(PATIENCE, async || interest(&a, "B", "$G").await["num_queue_subs"] == 4).await;
        let mut publisher = a.raw_connected().await;
        publisher.send("PUB foo 5\r\nhello\r\n").await;
        // One member of each group.
        let mut sids: Vec<_> =
            client.read_msgs(4).await.into_iter().map(|msg| msg.sid.replace('1', "0")).collect();
        sids.sort();
        assert_eq!(sids, ["0", "2", "3", "4"]);
        client.flush().await;
        // The message may arrive before its server has counted it.
        publisher.flush().await;
        assert_eq!(sent(&a, "B").await, 1);
        drop(a);
        connected(&b, 0, 0).await;
    }
}

async fn queue_groups_of_other_servers(cx: Cx) {
    let b1 = member(&cx, "B", &[], &routed(None)).await;
    let b2 = member(&cx, "B", &[], &routed(Some(&b1))).await;
    let mut client = b2.raw_connected().await;
    client.send("SUB foo bar 1\r\nSUB foo bar 2\r\n").await;
    client.flush().await;
    let a = member(&cx, "A", &[("B", port(&b1).await)], "").await;
    connected(&a, 1, 2).await;
    let groups = async || interest(&a, "B", "$G").await["num_queue_subs"].as_u64().unwrap_or(0);
    eventually(PATIENCE, async || groups().await == 1).await;
    let mut publisher = a.raw_connected().await;
    publisher.send("PUB foo 1\r\na\r\n").await;
    assert_eq!(client.read_msg().await.payload, "a");
    client.send("UNSUB 1\r\n").await;
    client.flush().await;
    publisher.send("PUB foo 1\r\nb\r\n").await;
    assert_eq!(client.read_msg().await.brief(), "foo 2 b");
    client.send("UNSUB 2\r\n").await;
    client.flush().await;
    eventually(PATIENCE, async || groups().await == 0).await;
    publisher.send("PUB foo 1\r\nc\r\n").await;
    publisher.flush().await;
    assert_eq!(sent(&a, "B").await, 2);
    // The other server of the cluster takes over, and tells the same.
    client.send("SUB foo bar 3\r\nSUB foo baz 4\r\nSUB foo baz 5\r\n").await;
    eventually(PATIENCE, async || groups().await == 2).await;
    drop(b1);
    let id = b2.varz().await["server_id"].take();
    eventually(PATIENCE, async || {
        a.json("/gatewayz").await["outbound_gateways"]["B"]["connection"]["name"] == id
            && groups().await == 2
    })
    .await;
    let _b3 = member(&cx, "B", &[], &routed(Some(&b2))).await;
    connected(&a, 1, 2).await;
    // A group goes with its last member. The subscription marks how far A has read.
    client.send("UNSUB 5\r\nSUB mark 6\r\n").await;
    knows(&a, "B", "$G", "mark", true).await;
    assert_eq!(groups().await, 2);
    client.send("UNSUB 4\r\n").await;
    eventually(PATIENCE, async || groups().await == 1).await;
    drop(client);
    eventually(PATIENCE, async || groups().await == 0).await;
}

async fn accounts_are_told_once(cx: Cx) {
    let server = member(&cx, "B", &[], "debug: true").await;
    let mut client = server.raw_connected().await;
    client.send("SUB foo 1\r\nSUB bar baz 2\r\n").await;
    client.flush().await;
    let mut other = caller(&server, "A").await;
    other.send("PING\r\n".repeat(2)).await;
    let mut lines = Vec::new();
    while lines.iter().filter(|line| *line == "PONG").count() < 2 {
        lines.push(other.read_line().await);
    }
    let interest = |lines: &[String]| {
        lines.iter().filter(|line| line.starts_with("RS+ $G ")).cloned().collect::<Vec<_>>()
    };
    while interest(&lines).len() < 2 {
        lines.push(other.read_line().await);
    }
    let mut told = interest(&lines);
    told.sort();
    assert_eq!(told, ["RS+ $G bar baz 1", "RS+ $G foo"]);
    let switch = "Gateway \"A\": switching account \"$G\" to Interest-Only mode";
    server.log_line(&format!("{switch} complete")).await;
    assert_eq!(server.log().matches(switch).count(), 2);
}

async fn subscribers_that_come_and_go(cx: Cx) {
    let [a, mut b] = pair(&cx, "").await;
    let mut publishers = join_all((0..5).map(|_| a.raw_connected())).await;
    let mut client = b.raw_connected().await;
    for sid in 0..20 {
        client.send(format!("SUB foo bar {sid}\r\n")).await;
        let mut got = false;
        while !got {
            for publisher in &mut publishers {
                publisher.send("PUB foo 2\r\nok\r\n".repeat(10)).await;
            }
            for publisher in &mut publishers {
                publisher.flush().await;
            }
            let came = tokio::time::timeout(Duration::from_millis(20), client.first_bytes(1)).await;
            got = came.is_ok();
        }
        client.send(format!("UNSUB {sid}\r\nPING\r\n")).await;
        while client.read_line().await != "PONG" {}
    }
    // The server ends while they still come and go.
    let turns = "SUB foo bar 100\r\nUNSUB 100\r\n".repeat(100);
    client.send(&turns).await;
    let churn = async {
        while client.try_send(&turns).await.is_ok() {
            tokio::task::yield_now().await;
        }
    };
    tokio::join!(churn, b.stop());
    connected(&a, 0, 0).await;
    never(Duration::from_millis(100), async || !interest(&a, "B", "$G").await.is_null()).await;
}

async fn subjects_that_nobody_can_want(cx: Cx) {
    let [a, b] = pair(&cx, "").await;
    let mut client = b.raw_connected().await;
    client.send("SUB foo 1\r\n").await;
    client.flush().await;
    let mut publisher = a.raw_connected().await;
    publisher.send("PUB bar..baz 3\r\nbad\r\n").await;
    publisher.flush().await;
    client.send("SUB bar.* 2\r\n").await;
    client.flush().await;
    knows(&a, "B", "$G", "bar.*", true).await;
    publisher.send("PUB bar..baz 3\r\nbad\r\nPUB bar.baz 4\r\ngood\r\n").await;
    assert_eq!(client.read_msg().await.brief(), "bar.baz 2 good");
}

async fn many_clusters(cx: Cx) {
    const OTHERS: usize = 10;
    let first = member(&cx, "A", &[], "").await;
    let mut servers = Vec::new();
    for at in 0..OTHERS {
        servers.push(member(&cx, &format!("C{at}"), &[("A", port(&first).await)], "").await);
    }
    servers.push(first);
    for server in &servers {
        connected(server, OTHERS, OTHERS).await;
        let memory = server.varz().await["mem"].as_u64().unwrap();
        assert!(memory < 100 * 1024 * 1024, "{memory}");
    }
}
