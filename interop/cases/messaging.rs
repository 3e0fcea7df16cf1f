//! What clients must be able to do in every topology.

use crate::cases::traffic::{barrier, log_in, received, round_trip, shares};
use crate::kit::{LanHost, PATIENCE, Raw, eventually};
use std::sync::atomic::{AtomicU64, Ordering};

pub(super) async fn user_of(host: &LanHost, user: &str) -> Raw {
    log_in(host.addr().await, user).await
}

/// A token for subjects that earlier steps have left no interest in.
fn fresh() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// From each host to each other one: order, large messages, headers, requests and no responders.
pub(super) async fn all_pairs(hosts: &[LanHost]) {
    let mut clients = Vec::new();
    for host in hosts {
        clients.push(user_of(host, "a").await);
    }
    for from in 0..hosts.len() {
        for to in 0..hosts.len() {
            if let Ok([from, to]) = clients.get_disjoint_mut([from, to]) {
                exchange(from, to).await;
            }
        }
    }
}

async fn exchange(from: &mut Raw, to: &mut Raw) {
    let n = fresh();
    to.send(format!("SUB data.{n}.* 1\r\n")).await;
    barrier(from, to).await;
    // Answers may take other connections than requests.
    barrier(to, from).await;
    let mut payloads: Vec<String> = (0..50).map(|number| number.to_string()).collect();
    payloads.push("0123456789".repeat(10_000));
    for payload in &payloads {
        from.send(format!("PUB data.{n}.x {}\r\n{payload}\r\n", payload.len())).await;
    }
    let got: Vec<_> = barrier(from, to).await.into_iter().map(|msg| msg.payload).collect();
    assert!(got == payloads, "{} messages, or in another order", got.len());
    let body = "18 20\r\nNATS/1.0\r\nK: v\r\n\r\nok\r\n";
    from.send(format!("HPUB data.{n}.h {body}")).await;
    to.expect(&format!("HMSG data.{n}.h 1 {body}")).await;
    round_trip(from, to, &format!("data.{n}.ask")).await;
    to.send("UNSUB 1\r\n").await;
    from.send(format!("SUB nobody.{n} n{n}\r\n")).await;
    received(to).await;
    eventually(PATIENCE, async || {
        from.send(format!("PUB data.{n}.ask nobody.{n} 0\r\n\r\n")).await;
        let status = received(from).await.pop().and_then(|msg| msg.headers);
        status.is_some_and(|status| status.starts_with("NATS/1.0 503"))
    })
    .await;
}

/// A stream and a service of one account on one host, used by another account on another host.
pub(super) async fn imports(exporting: &LanHost, importing: &LanHost) {
    let n = fresh();
    let (mut exporter, mut importer) =
        (user_of(exporting, "a").await, user_of(importing, "b").await);
    exporter.send(format!("SUB help.{n} 1\r\n")).await;
    importer.send(format!("SUB a.news.{n} 1\r\n")).await;
    importer.flush().await;
    let mut beside = user_of(importing, "a").await;
    barrier(&mut beside, &mut exporter).await;
    barrier(&mut exporter, &mut beside).await;
    exporter.send(format!("PUB news.{n} 2\r\nok\r\n")).await;
    assert_eq!(importer.read_msg().await.brief(), format!("a.news.{n} 1 ok"));
    round_trip(&mut importer, &mut exporter, &format!("help.{n}")).await;
}

/// Publishes to a queue group with a member on each host. The `near` ones share the messages evenly,
/// and the others get none.
pub(super) async fn queue_group(publishing: &LanHost, hosts: &[LanHost], near: &[usize]) {
    const EACH: usize = 200;
    let subject = format!("work.{}", fresh());
    let mut members = Vec::new();
    for host in hosts {
        let mut member = user_of(host, "a").await;
        member.send(format!("SUB {subject} workers 1\r\n")).await;
        members.push(member);
    }
    let mut publisher = user_of(publishing, "a").await;
    let shares = shares(&mut publisher, &mut members, &subject, EACH * near.len()).await;
    for (at, share) in shares.iter().enumerate() {
        let fair = if near.contains(&at) { share.abs_diff(EACH) < 80 } else { *share == 0 };
        assert!(fair, "{shares:?}, near: {near:?}");
    }
}
