//! Replaces the servers of a cluster one by one while clients publish.

use super::messaging::user_of;
use super::mishaps::{cluster_of, member};
use super::site::Build::{self, Release, UnderTest};
use super::site::{Site, clustered};
use crate::Cx;
use crate::cases::traffic::barrier;
use async_nats::{ConnectOptions, Event};
use futures_util::StreamExt;
use std::cell::Cell;
use std::time::Duration;

/// Time between two messages.
const PACE: Duration = Duration::from_millis(20);
/// How many messages any server may fall behind because the machine is busy.
const JITTER: usize = 5;

/// Replaces a release by itself twice, then by the server under test and back. The last two rounds
/// must not lose more messages than the first two.
pub(super) async fn rolling_replacement(cx: &Cx, version: &str) {
    let site = Site::for_story(cx, version).await;
    let mut pure = losses(&site, &[Release, Release, UnderTest, Release]).await;
    let mut mixed = pure.split_off(6);
    eprintln!("{version}: lost {mixed:?} with the server under test, {pure:?} without");
    let allowed = pure.iter().max().unwrap() + JITTER;
    for round in mixed.chunks_mut(3) {
        // The median, since the machine may stall during any one replacement.
        round.sort_unstable();
        assert!(round[1] <= allowed, "lost {round:?}, the release alone {pure:?}");
    }
}

/// Replaces three servers by each of `rounds` in turn. Returns how many messages a subscriber of each
/// replaced server had missed when its connection ended. Subscribers of the other servers must miss
/// none, and a client library must reconnect without an error.
async fn losses(site: &Site, rounds: &[Build]) -> Vec<usize> {
    let addresses = [0, 1, 2].map(|number| format!("{}:4222", site.lan.ip(number)));
    let mut servers = cluster_of(site, &[Release; 3], "").await;
    let (events, mut seen) = tokio::sync::mpsc::unbounded_channel();
    let options = ConnectOptions::with_user_and_password("a".to_owned(), "a".to_owned())
        .connection_timeout(Duration::from_secs(1))
        .ignore_discovered_servers()
        .event_callback(move |event| {
            let _ = events.send(event);
            async {}
        });
    let roaming = options.connect(addresses.to_vec()).await.unwrap();
    let mut roamed = roaming.subscribe("count.*").await.unwrap();
    let mut losses = Vec::new();
    for (step, build) in rounds.iter().flat_map(|build| [*build; 3]).enumerate() {
        let (oldest, subject) = (servers.remove(0), format!("count.{step}"));
        let mut publisher = user_of(&servers[0], "a").await;
        let mut staying = user_of(&servers[1], "a").await;
        let mut leaving = user_of(&oldest, "a").await;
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
            drop(oldest);
            clustered(&servers).await;
            let number = step % 3;
            servers.push(site.host(number, build, &member(site, number, "")).await);
            clustered(&servers).await;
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
