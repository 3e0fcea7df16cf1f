//! Replaces the servers of a cluster one by one while clients publish.
//!
//! The servers are processes, since starting eighteen containers takes longer than a case may.

use crate::Cx;
use crate::cases::peers::route_to;
use crate::cases::traffic::{barrier, log_in, meshed};
use crate::kit::{Server, Target, free_port};
use async_nats::{ConnectOptions, Event};
use futures_util::StreamExt;
use std::cell::Cell;
use std::time::Duration;

/// Time between two messages.
const PACE: Duration = Duration::from_millis(20);
/// How many messages any server may fall behind because the machine is busy.
const JITTER: usize = 5;

/// Replaces a release by itself and back, then by the server under test and back. The second time
/// must not lose more messages than the first.
pub(super) async fn rolling_replacement(cx: &Cx, version: &str) {
    let release = Target::upstream_release(version);
    let pure = losses(cx, &release, &release).await;
    let mut mixed = losses(cx, &release, cx.target()).await;
    eprintln!("{version}: lost {mixed:?} with the server under test, {pure:?} without");
    let allowed = pure.iter().max().unwrap() + JITTER;
    for round in mixed.chunks_mut(3) {
        // The median, since the machine may stall during any one replacement.
        round.sort_unstable();
        assert!(round[1] <= allowed, "lost {round:?}, the release alone {pure:?}");
    }
}

/// Adds a server with this address for clients, and waits until it has all its routes.
async fn join(cx: &Cx, servers: &mut Vec<Server>, target: &Target, address: &str) {
    let config = format!(
        "server_name: 's{address}'\nlisten: '{address}'\n\
         cluster {{ name: C, listen: '127.0.0.1:{}', routes: [{}] }}",
        free_port(),
        servers.last().map(route_to).unwrap_or_default()
    );
    let server = cx.launch().config(&config).start_as(target).await;
    for expected in ["Error trying to connect", "Error flushing", "read error"] {
        server.allow_errors(expected);
    }
    servers.push(server);
    meshed(servers, &vec![4 * (servers.len() - 1); servers.len()]).await;
}

/// Replaces three servers of `release` by `between` and back. Returns how many messages a subscriber
/// of each replaced server had missed when its connection ended. Subscribers of the other servers
/// must miss none, and a client library must reconnect without an error.
async fn losses(cx: &Cx, release: &Target, between: &Target) -> Vec<usize> {
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let mut servers = Vec::new();
    for address in &addresses {
        join(cx, &mut servers, release, address).await;
    }
    let (events, mut seen) = tokio::sync::mpsc::unbounded_channel();
    let options = ConnectOptions::new().ignore_discovered_servers().event_callback(move |event| {
        let _ = events.send(event);
        async {}
    });
    let roaming = options.connect(addresses.to_vec()).await.unwrap();
    let mut roamed = roaming.subscribe("count.*").await.unwrap();
    let mut losses = Vec::new();
    for (step, target) in [[between; 3], [release; 3]].into_iter().flatten().enumerate() {
        let (mut oldest, subject) = (servers.remove(0), format!("count.{step}"));
        let mut publisher = log_in(servers[0].addr(), "").await;
        let mut staying = log_in(servers[1].addr(), "").await;
        let mut leaving = log_in(oldest.addr(), "").await;
        for subscriber in [&mut staying, &mut leaving] {
            subscriber.send(format!("SUB {subject} 1\r\n")).await;
            barrier(&mut publisher, subscriber).await;
        }
        let sent = Cell::new(0);
        let publishing = async {
            loop {
                sent.set(sent.get() + 1);
                let payload = format!("{:06}", sent.get());
                publisher.send(format!("PUB {subject} 6\r\n{payload}\r\n")).await;
                assert_eq!(staying.read_msg().await.payload, payload);
                tokio::time::sleep(PACE).await;
            }
        };
        let counting = async {
            let got = leaving.read_to_close().await;
            assert!(!got.contains("-ERR"), "{got}");
            losses.push(sent.get() - got.matches(&subject).count());
        };
        let replacing = async {
            tokio::join!(counting, oldest.stop());
            meshed(&servers, &[4, 4]).await;
            join(cx, &mut servers, target, &addresses[step % 3]).await;
            let after = format!("{:06}", sent.get());
            while let Some(msg) = roamed.next().await
                && (msg.subject.as_str() != subject || msg.payload <= after)
            {}
        };
        tokio::select! {
            () = publishing => {}
            () = replacing => {}
        }
    }
    let events: Vec<_> = std::iter::from_fn(|| seen.try_recv().ok()).collect();
    assert!(events.contains(&Event::Disconnected), "{events:?}");
    let is_error = |event: &Event| {
        matches!(event, Event::ServerError(_) | Event::SlowConsumer(_) | Event::Closed)
    };
    assert!(!events.iter().any(is_error), "{events:?}");
    losses
}
