//! Messages between clients of different servers, whatever connects those.

use crate::kit::{Msg, PATIENCE, Raw, Server, eventually, in_time};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A client whose password is its user's name. An empty name sends no credentials.
pub(crate) async fn log_in(addr: SocketAddr, user: &str) -> Raw {
    let mut raw = Raw::tcp(addr).await;
    raw.connect(json!({
        "verbose": false, "user": user, "pass": user, "headers": true, "no_responders": true,
    }))
    .await;
    raw.flush().await;
    raw
}

/// The messages that have arrived so far.
pub(crate) async fn received(client: &mut Raw) -> Vec<Msg> {
    let mut msgs = Vec::new();
    client.send("PING\r\n").await;
    loop {
        if matches!(client.first_bytes(1).await[0], b'M' | b'H') {
            msgs.push(client.read_msg().await);
            continue;
        }
        match client.read_line().await.as_str() {
            "PONG" => return msgs,
            "PING" => client.send("PONG\r\n").await,
            line => assert!(line.starts_with("INFO "), "{line}"),
        }
    }
}

/// Waits until a new subscription of `to` gets a message of `from`. Since servers keep the order,
/// earlier subscriptions of `to` are known by then, and earlier messages of `from` have arrived.
/// Returns those messages. Permissions must allow `barrier.>`.
#[track_caller]
pub(crate) fn barrier<'a>(
    from: &'a mut Raw,
    to: &'a mut Raw,
) -> impl Future<Output = Vec<Msg>> + 'a {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let at = std::panic::Location::caller();
    async move {
        let mut msgs = Vec::new();
        // A new link tells all subscriptions in any order, so only a second one is surely the last.
        for _ in 0..2 {
            let subject = format!("barrier.{}", NEXT.fetch_add(1, Ordering::Relaxed));
            to.send(format!("SUB {subject} {subject}\r\nUNSUB {subject} 1\r\n")).await;
            let end = std::time::Instant::now() + crate::kit::patience(PATIENCE);
            while !msgs.iter().any(|msg: &Msg| msg.sid == subject) {
                in_time!(std::time::Instant::now() < end, "{at}: no message gets through");
                from.send(format!("PUB {subject} 0\r\n\r\n")).await;
                tokio::time::sleep(Duration::from_millis(2)).await;
                msgs.extend(received(to).await);
            }
        }
        msgs.retain(|msg| !msg.subject.starts_with("barrier."));
        msgs
    }
}

/// Publishes once to each subject; returns the subjects that arrive.
pub(crate) async fn crossing(from: &mut Raw, to: &mut Raw, subjects: &[&str]) -> Vec<String> {
    barrier(from, to).await;
    for subject in subjects {
        from.send(format!("PUB {subject} 0\r\n\r\n")).await;
    }
    barrier(from, to).await.into_iter().map(|msg| msg.subject).collect()
}

/// Publishes `count` messages to a queue group, each of which must arrive once. Returns how many each
/// client got.
pub(crate) async fn shares(
    from: &mut Raw,
    members: &mut [Raw],
    subject: &str,
    count: usize,
) -> Vec<usize> {
    for member in members.iter_mut() {
        barrier(from, member).await;
    }
    from.send(format!("PUB {subject} 0\r\n\r\n").repeat(count)).await;
    let mut shares = vec![0; members.len()];
    eventually(PATIENCE, async || {
        for (share, member) in shares.iter_mut().zip(members.iter_mut()) {
            *share += barrier(from, member).await.len();
        }
        shares.iter().sum::<usize>() >= count
    })
    .await;
    assert_eq!(shares.iter().sum::<usize>(), count, "{shares:?}");
    shares
}

/// Sends a request on a new reply subject; `service` answers it.
pub(crate) async fn round_trip(asker: &mut Raw, service: &mut Raw, subject: &str) {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let inbox = format!("inbox.{}", NEXT.fetch_add(1, Ordering::Relaxed));
    asker.send(format!("SUB {inbox} r\r\nUNSUB r 1\r\nPUB {subject} {inbox} 1\r\n?\r\n")).await;
    let reply = service.read_msg().await.reply.expect("a request");
    service.send(format!("PUB {reply} 1\r\n!\r\n")).await;
    assert_eq!(asker.read_msg().await.brief(), format!("{inbox} r !"));
}

/// The entries of `/routez`.
pub(crate) async fn routes_of(server: &Server) -> Vec<Value> {
    server.json("/routez").await["routes"].as_array().cloned().unwrap_or_default()
}

/// Waits until each server has so many routes; see [`routes_settle`].
pub(crate) async fn meshed(servers: &[Server], counts: &[usize]) {
    routes_settle(counts, async |at| servers[at].json("/routez").await).await;
}

/// Waits until each server has so many routes, and keeps them: two servers that connect to each other
/// at once may both close a route that they had listed.
pub(crate) async fn routes_settle(counts: &[usize], routez: impl AsyncFn(usize) -> Value) {
    let end = std::time::Instant::now() + crate::kit::patience(2 * PATIENCE);
    let mut before = Vec::new();
    loop {
        let mut now = Vec::new();
        for at in 0..counts.len() {
            let routes = routez(at).await["routes"].as_array().cloned().unwrap_or_default();
            let mut ids: Vec<_> = routes.iter().filter_map(|route| route["rid"].as_u64()).collect();
            ids.sort_unstable();
            now.push(ids);
        }
        if now == before && now.iter().map(Vec::len).eq(counts.iter().copied()) {
            return;
        }
        in_time!(std::time::Instant::now() < end, "wanted {counts:?} routes: {now:?}");
        before = now;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Waits until a server has so many subscriptions, those of other servers included.
#[track_caller]
pub(crate) fn holds_subs(server: &Server, count: usize) -> impl Future<Output = ()> + '_ {
    eventually(3 * PATIENCE, async move || server.varz().await["subscriptions"] == count)
}
