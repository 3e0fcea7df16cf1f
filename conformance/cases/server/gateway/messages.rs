//! Messages cross gateways once, and the near cluster's queue groups get theirs first.

use super::members::{member, pair};
use crate::Cx;
use crate::cases::peers::{formed, route_to};
use crate::cases::superclusters::{called, connected, interest, knows, port, sent};
use crate::cases::traffic::barrier;
use crate::kit::{Msg, PATIENCE, Raw, Server, eventually};
use serde_json::json;
use std::time::Duration;
use tokio::net::TcpListener;

crate::cases! {
    "server/gateway_test.go",
    cluster messages_cross_once => ["TestGatewayMsgSentOnlyOnce", "TestGatewayDoesntSendBackToItself"],
    cluster headers_cross_gateways => ["TestGatewayHeaderSupport", "TestGatewayHeaderDeliverStrippedMsg"],
    cluster the_near_cluster_gets_everything => ["TestGatewayQueueSub"],
    wire the_nearest_cluster_comes_first => ["TestGatewayOrderedOutbounds"],
    cluster subscribers_on_any_server => ["TestGatewaySendsToNonLocalSubs", "TestGatewayComplexSetup"],
}

/// A client that subscribed to this, as the others know.
async fn subscribed(to: &Server, at: &str, cluster: &str, from: &Server, subs: &[&str]) -> Raw {
    let mut client = to.raw_connected().await;
    for (sid, sub) in subs.iter().enumerate() {
        client.send(format!("SUB {sub} {sid}\r\n")).await;
    }
    client.flush().await;
    knows(from, cluster, "$G", at, true).await;
    client
}

async fn messages_cross_once(cx: Cx) {
    let [a, b] = pair(&cx, "").await;
    let subs = [">", "foo", "foo bar", "foo bar", "foo baz"];
    let mut client = subscribed(&a, "foo", "A", &b, &subs).await;
    eventually(PATIENCE, async || interest(&b, "A", "$G").await["num_queue_subs"] == 2).await;
    let mut publisher = subscribed(&b, "foo", "B", &a, &["foo"]).await;
    publisher.send("PUB foo 5\r\nhello\r\n").await;
    assert!(client.read_msgs(4).await.iter().all(|msg| msg.payload == "hello"));
    assert_eq!(publisher.read_msg().await.payload, "hello");
    assert_eq!((sent(&b, "A").await, sent(&a, "B").await), (1, 0));
    let gatewayz = a.json("/gatewayz").await;
    assert_eq!(gatewayz["inbound_gateways"]["B"][0]["connection"]["in_msgs"], 1);
    client.expect_nothing(Duration::from_millis(100)).await;
    publisher.expect_nothing(Duration::from_millis(1)).await;
}

async fn headers_cross_gateways(cx: Cx) {
    for (extra, wanted) in [
        ("", "HMSG foo 1 12 14\r\nNATS/1.0\r\n\r\nOK\r\n"),
        ("no_header_support: true", "MSG foo 1 2\r\nOK\r\n"),
    ] {
        let b = member(&cx, "B", &[], "").await;
        let a = member(&cx, "A", &[("B", port(&b).await)], extra).await;
        connected(&b, 1, 1).await;
        let mut client = a.raw().await;
        client.connect(json!({"verbose": false, "headers": true})).await;
        client.send("SUB foo 1\r\n").await;
        client.flush().await;
        knows(&b, "A", "$G", "foo", true).await;
        let mut publisher = b.raw().await;
        publisher.connect(json!({"verbose": false, "headers": true})).await;
        publisher.send("HPUB foo 12 14\r\nNATS/1.0\r\n\r\nOK\r\n").await;
        client.expect(wanted).await;
    }
}

const TOTAL: usize = 100;

/// Publishes to `foo`, every other message with a reply subject.
async fn publish(client: &mut Raw) {
    client.send("PUB foo reply 3\r\nmsg\r\nPUB foo 3\r\nmsg\r\n".repeat(TOTAL / 2)).await;
}

async fn all(client: &mut Raw) -> Vec<Msg> {
    let msgs = client.read_msgs(TOTAL).await;
    assert_eq!(msgs.iter().filter(|msg| msg.reply.as_deref() == Some("reply")).count(), TOTAL / 2);
    client.flush().await;
    msgs
}

async fn the_near_cluster_gets_everything(cx: Cx) {
    let [a, b] = pair(&cx, "").await;
    let mut on_b = subscribed(&b, "foo", "B", &a, &["foo bar"]).await;
    let mut on_a = subscribed(&a, "foo", "A", &b, &["foo bar"]).await;
    publish(&mut on_a).await;
    all(&mut on_a).await;
    on_b.flush().await;
    publish(&mut on_b).await;
    all(&mut on_b).await;
    on_a.flush().await;
    // A group that only the other cluster has.
    on_b.send("SUB foo bat 9\r\n").await;
    on_b.flush().await;
    eventually(PATIENCE, async || interest(&a, "B", "$G").await["num_queue_subs"] == 2).await;
    publish(&mut on_a).await;
    all(&mut on_a).await;
    assert!(all(&mut on_b).await.iter().all(|msg| msg.sid == "9"));
    // Nobody is left here.
    on_b.send("UNSUB 9\r\n").await;
    on_a.send("UNSUB 0\r\n").await;
    on_a.flush().await;
    on_b.flush().await;
    eventually(PATIENCE, async || interest(&a, "B", "$G").await["num_queue_subs"] == 1).await;
    publish(&mut on_a).await;
    assert!(all(&mut on_b).await.iter().all(|msg| msg.sid == "0"));
    // Of two other clusters, one gets a message of a group.
    let c = member(&cx, "C", &[("B", port(&b).await)], "").await;
    connected(&a, 2, 2).await;
    let mut on_c = subscribed(&c, "foo", "C", &a, &["foo bar", "foo baz"]).await;
    eventually(PATIENCE, async || interest(&a, "C", "$G").await["num_queue_subs"] == 2).await;
    publish(&mut on_a).await;
    on_a.flush().await;
    // A message that everybody gets ends the count.
    for (client, cluster) in [(&mut on_b, "B"), (&mut on_c, "C")] {
        client.send("SUB end 7\r\n").await;
        knows(&a, cluster, "$G", "end", true).await;
    }
    on_a.send("PUB end 0\r\n\r\n").await;
    let (mut count, mut only_on_c) = (0, 0);
    for client in [&mut on_b, &mut on_c] {
        loop {
            match client.read_msg().await.sid.as_str() {
                "7" => break,
                "0" => count += 1,
                _ => only_on_c += 1,
            }
        }
    }
    assert_eq!((count, only_on_c), (TOTAL, TOTAL));
    // The last member gets everything.
    on_b.send("UNSUB 0\r\n").await;
    knows(&a, "B", "$G", "foo", false).await;
    publish(&mut on_a).await;
    let msgs = on_c.read_msgs(2 * TOTAL).await;
    assert_eq!(msgs.iter().filter(|msg| msg.sid == "0").count(), TOTAL);
}

async fn the_nearest_cluster_comes_first(cx: Cx) {
    let listeners = [
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    ];
    let port = |at: usize| listeners[at].local_addr().unwrap().port();
    let server = member(&cx, "A", &[("B", port(0)), ("C", port(1))], "").await;
    let mut others = Vec::new();
    for (listener, name) in listeners.iter().zip(["B", "C"]) {
        let mut other = called(listener, name, json!({"gateway_iom": true})).await.manual_pongs();
        other.send("RS+ $G foo group 1\r\n").await;
        others.push(other);
    }
    // B's PONG takes longer.
    for (other, delay) in others.iter_mut().zip([200, 0]).rev() {
        other.expect("PING\r\n").await;
        tokio::time::sleep(Duration::from_millis(delay)).await;
        other.send("PONG\r\n").await;
    }
    eventually(PATIENCE, async || {
        let gatewayz = server.json("/gatewayz").await;
        let outbound = &gatewayz["outbound_gateways"];
        ["B", "C"].iter().all(|name| outbound[name]["connection"]["rtt"].is_string())
            && interest(&server, "B", "$G").await["num_queue_subs"] == 1
            && interest(&server, "C", "$G").await["num_queue_subs"] == 1
    })
    .await;
    let mut publisher = server.raw_connected().await;
    for _ in 0..3 {
        publisher.send("PUB foo 2\r\nok\r\n").await;
        others[1].expect("RMSG $G foo | group 2\r\nok\r\n").await;
    }
    drop(others.pop());
    connected(&server, 1, 0).await;
    publisher.send("PUB foo 3\r\nend\r\n").await;
    others[0].expect("RMSG $G foo | group 3\r\nend\r\n").await;
}

async fn subscribers_on_any_server(cx: Cx) {
    let cluster =
        |routes: &str| format!("cluster {{ listen: '127.0.0.1:-1', routes: [{routes}] }}");
    let b1 = member(&cx, "B", &[], &cluster("")).await;
    let a1 = member(&cx, "A", &[("B", port(&b1).await)], &cluster("")).await;
    connected(&b1, 1, 1).await;
    let a2 = member(&cx, "A", &[("B", port(&b1).await)], &cluster(&route_to(&a1))).await;
    connected(&b1, 1, 2).await;
    let b2 = member(&cx, "B", &[("A", port(&a2).await)], &cluster(&route_to(&b1))).await;
    connected(&b2, 1, 0).await;
    let clusters = [[a1, a2], [b1, b2]];
    for servers in &clusters {
        formed(servers).await;
    }
    for (here, there, name) in [(0, 1, "A"), (1, 0, "B")] {
        let mut clients = Vec::new();
        for server in &clusters[here] {
            let mut client = server.raw_connected().await;
            client.send("SUB foo 1\r\nSUB bar q 2\r\n").await;
            client.flush().await;
            clients.push(client);
        }
        for from in &clusters[there] {
            knows(from, name, "$G", "foo", true).await;
            knows(from, name, "$G", "bar", true).await;
            let mut publisher = from.raw_connected().await;
            publisher.send("PUB foo 2\r\nok\r\n").await;
            for client in &mut clients {
                assert_eq!(client.read_msg().await.brief(), "foo 1 ok");
            }
            publisher.send("PUB bar 2\r\nok\r\n".repeat(TOTAL)).await;
            publisher.send("PUB foo 3\r\nend\r\n").await;
            let mut counts = [0, 0];
            for (client, count) in clients.iter_mut().zip(&mut counts) {
                while client.read_msg().await.payload != "end" {
                    *count += 1;
                }
            }
            assert_eq!(counts[0] + counts[1], TOTAL);
            assert!(counts.iter().all(|count| *count > TOTAL / 5), "{counts:?}");
            // A member in the publisher's own cluster gets everything.
            publisher.send("SUB bar q 1\r\n").await;
            publisher.send("PUB bar 2\r\nok\r\n".repeat(TOTAL)).await;
            publisher.read_msgs(TOTAL).await;
            publisher.send("UNSUB 1\r\nPUB foo 3\r\nend\r\n").await;
            for client in &mut clients {
                assert_eq!(client.read_msg().await.payload, "end");
            }
            // The other server of its cluster must have forgotten that member before it publishes.
            for server in &clusters[there] {
                barrier(&mut server.raw_connected().await, &mut publisher).await;
            }
        }
        // One subscriber that leaves does not take the cluster's interest with it.
        clients[1].send("UNSUB 1\r\n").await;
        for from in &clusters[there] {
            let mut publisher = from.raw_connected().await;
            barrier(&mut publisher, &mut clients[1]).await;
            publisher.send("PUB foo 4\r\nlast\r\n").await;
            assert_eq!(clients[0].read_msg().await.payload, "last");
        }
        drop(clients);
        for from in &clusters[there] {
            knows(from, name, "$G", "bar", false).await;
            knows(from, name, "$G", "foo", false).await;
        }
    }
}
