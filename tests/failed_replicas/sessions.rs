//! MQTT's sessions keep their promises when servers die or freeze.

use super::{Cluster, MILLI, SETTLE, leader, start_with, with_cluster};
use nats_server::base::net::Stream;
use nats_server::base::sim::Death;
use nats_testkit::mqtt::packets::*;
use nats_testkit::nats;
use serde_json::json;

/// A device of MQTT 3.1.1, or a subscriber of NATS.
struct Peer<'a>(&'a Cluster, Stream);

impl Peer<'_> {
    async fn send(&self, bytes: &[u8]) {
        self.1.write_all(bytes).await.unwrap();
    }

    /// All that comes until the server has paused for half a second.
    async fn bytes(&self) -> Vec<u8> {
        let (mut seen, mut chunk) = (Vec::new(), [0; 4096]);
        while let Some(Ok(len @ 1..)) =
            self.0.world.timeout(500 * MILLI, self.1.read(&mut chunk)).await
        {
            seen.extend(&chunk[..len]);
        }
        seen
    }

    async fn ask(&self, packet: &[u8]) -> Vec<u8> {
        self.send(packet).await;
        let mut first = [0];
        let len = self.1.read(&mut first).await.unwrap_or(0);
        [&first[..len], &self.bytes().await].concat()
    }

    async fn payloads(&self) -> Vec<String> {
        let all = nats::messages(&self.bytes().await);
        all.into_iter().map(|it| String::from_utf8(it.body).unwrap()).collect()
    }
}

impl Cluster {
    async fn peer(&self, at: usize, port: u16) -> Peer<'_> {
        Peer(self, self.client.env().net().connect(&format!("n{at}"), port).await.unwrap())
    }

    /// A device whose session lasts. It may have the retained will "offline" for the topic `state`.
    async fn plug(&self, at: usize, has_will: bool) -> Peer<'_> {
        let will = has_will.then(|| Message::new("state", "offline", 1).retained());
        let device = self.peer(at, 1883).await;
        let connack =
            device.ask(&Connect { id: "plug".into(), will, ..Connect::default() }.encode()).await;
        assert_eq!((connack[0], connack[3]), (0x20, 0));
        device
    }

    async fn watcher(&self, at: usize) -> Peer<'_> {
        let watcher = self.peer(at, 4222).await;
        watcher.ask(b"CONNECT {}\r\nPONG\r\nSUB state 1\r\nPING\r\n").await;
        watcher
    }

    fn replicas_of_mqtt(&self, at: usize) -> Vec<i64> {
        let streams = self.servers[at].1.jetstream().unwrap().account("$G").unwrap().streams();
        streams.iter().map(|stream| stream.config().num_replicas).collect()
    }
}

fn online() -> Vec<u8> {
    Message::new("state", "online", 1).retained().numbered(1).encode(false)
}

#[test]
fn the_streams_get_three_replicas_when_the_cluster_has_three_servers() {
    with_cluster(async |cluster| {
        cluster.servers.iter().for_each(|(process, _)| process.die(Death::Kill));
        for at in 0..3 {
            let host = cluster.servers[at].0.host().clone();
            host.replace_disk(Default::default());
            let config = format!(
                "server_name: n{at}, mqtt {{ port: 1883 }}, jetstream {{ store_dir: /data }}
                 cluster {{ name: C, port: 6222, routes: [nats://n0:6222] }}"
            );
            cluster.servers[at] = start_with(host.start(), config).await;
            cluster.world.sleep(SETTLE).await;
            if at > 0 {
                assert_eq!(cluster.plug(0, false).await.ask(&online()).await, ack(PUBACK, 1));
                assert_eq!(cluster.replicas_of_mqtt(at), [at as i64 + 1; 5]);
            }
        }
    });
}

#[test]
fn a_will_comes_once_from_a_server_that_has_had_no_device() {
    with_cluster(async |cluster| {
        let (_device, watcher) = (cluster.plug(0, true).await, cluster.watcher(1).await);
        cluster.servers[0].0.die(Death::Kill);
        cluster.world.sleep(2 * SETTLE).await;
        assert_eq!(watcher.payloads().await, ["offline"]);
        let _again = super::start(cluster.servers[0].0.host().start()).await;
        cluster.world.sleep(SETTLE).await;
        assert_eq!(watcher.payloads().await, [""; 0]);
    });
}

#[test]
fn a_will_comes_once_if_its_server_dies_just_after_it() {
    with_cluster(async |cluster| {
        let (device, watcher) = (cluster.plug(0, true).await, cluster.watcher(0).await);
        let other = cluster.watcher(1).await;
        drop(device);
        watcher.1.read(&mut [0; 64]).await.unwrap();
        cluster.servers[0].0.die(Death::Kill);
        cluster.world.sleep(2 * SETTLE).await;
        assert!(other.payloads().await.len() <= 1);
        let subscribe = packet(0x82, &[vec![0, 1], text("state"), vec![0]].concat());
        assert!(cluster.plug(1, false).await.ask(&subscribe).await.ends_with(b"offline"));
    });
}

#[test]
fn a_frozen_server_publishes_no_will_after_its_device_has_moved_on() {
    for frozen_for in [3000 * MILLI, 2 * SETTLE] {
        with_cluster(async move |cluster| {
            let (device, watcher) = (cluster.plug(0, true).await, cluster.watcher(2).await);
            cluster.servers[0].0.set_paused(true);
            drop(device);
            cluster.world.sleep(frozen_for).await;
            let device = cluster.plug(1, true).await;
            assert_eq!(device.ask(&online()).await, ack(PUBACK, 1));
            cluster.servers[0].0.set_paused(false);
            cluster.world.sleep(SETTLE).await;
            assert_eq!(watcher.payloads().await, ["offline", "online"]);
        });
    }
}

#[test]
fn a_disconnect_that_a_takeover_overtakes_cancels_the_will() {
    for at in [0, 1] {
        with_cluster(async move |cluster| {
            let (old, watcher) = (cluster.plug(0, true).await, cluster.watcher(2).await);
            cluster.servers[0].0.set_paused(true);
            old.send(&packet(0xe0, b"")).await;
            let resume = async {
                cluster.world.sleep(100 * MILLI).await;
                cluster.servers[0].0.set_paused(false);
            };
            let _new = tokio::join!(cluster.plug(at, true), resume);
            assert_eq!(watcher.payloads().await, [""; 0]);
        });
    }
}

#[test]
fn a_release_is_published_and_stored_once_wherever_its_server_dies() {
    for delay in 0..12 {
        super::with_uneven_cluster(async move |cluster| {
            let config = json!({"name": "state", "num_replicas": 3});
            cluster.ask("$JS.API.STREAM.CREATE.state", config).await;
            let (device, watcher) = (cluster.plug(0, false).await, cluster.watcher(2).await);
            let message = Message::new("state", "once", 2).numbered(1).encode(false);
            assert_eq!(device.ask(&message).await, ack(PUBREC, 1));
            device.send(&ack(PUBREL, 1)).await;
            cluster.world.sleep(delay * MILLI * 3 / 4).await;
            cluster.servers[0].0.die(Death::Kill);
            cluster.world.sleep(5000 * MILLI).await;
            assert_eq!(cluster.plug(1, false).await.ask(&ack(PUBREL, 1)).await, ack(PUBCOMP, 1));
            assert!(watcher.payloads().await.len() <= 1, "{delay}");
            let account = cluster.servers[1].1.jetstream().unwrap().account("$G").unwrap();
            assert_eq!(account.stream("state").unwrap().state().last_seq, 1, "{delay}");
        });
    }
}

#[test]
fn a_release_is_stored_once_however_late_the_device_repeats_it() {
    for (delay, dying) in (1..12).flat_map(|delay| [(delay, 1), (delay, 3)]) {
        super::with_uneven_cluster(async move |cluster| {
            let config =
                json!({"name": "state", "num_replicas": 3, "duplicate_window": 1_000_000_000});
            cluster.ask("$JS.API.STREAM.CREATE.state", config).await;
            let subscriber = cluster.peer(2, 1883).await;
            subscriber.ask(&Connect { id: "absent".into(), ..Connect::default() }.encode()).await;
            subscriber.ask(&packet(0x82, &[vec![0, 1], text("state"), vec![2]].concat())).await;
            subscriber.ask(&packet(0xe0, b"")).await;
            let device = cluster.plug(0, false).await;
            for identifier in [1, 2] {
                let message = Message::new("state", "once", 2).numbered(identifier).encode(false);
                assert_eq!(device.ask(&message).await, ack(PUBREC, identifier));
            }
            device.send(&[ack(PUBREL, 1), ack(PUBREL, 2)].concat()).await;
            cluster.world.sleep(delay * MILLI * 3 / 4).await;
            cluster.servers[..dying].iter().for_each(|(process, _)| process.die(Death::Kill));
            cluster.world.sleep(5 * SETTLE).await;
            for at in 0..dying {
                cluster.servers[at] = super::start(cluster.servers[at].0.host().start()).await;
            }
            cluster.world.sleep(SETTLE).await;
            let device = cluster.plug(1, false).await;
            assert_eq!(device.ask(&ack(PUBREL, 1)).await, ack(PUBCOMP, 1));
            // A new message passes the second one, whose release is still open.
            let message = Message::new("state", "new", 2).numbered(1).encode(false);
            assert_eq!(device.ask(&message).await, ack(PUBREC, 1));
            assert_eq!(device.ask(&ack(PUBREL, 1)).await, ack(PUBCOMP, 1));
            cluster.world.sleep(5000 * MILLI).await;
            assert_eq!(device.ask(&ack(PUBREL, 2)).await, ack(PUBCOMP, 2));
            let account = cluster.servers[1].1.jetstream().unwrap().account("$G").unwrap();
            let stored =
                ["state", "$MQTT_msgs"].map(|it| account.stream(it).unwrap().state().last_seq);
            assert_eq!(stored, [3, 3], "{delay} {dying}");
        });
    }
}

#[test]
fn a_device_of_3_1_1_waits_for_room_in_its_stream() {
    with_cluster(async |cluster| {
        let config = json!({"name": "state", "max_msgs": 1, "discard": "new"});
        cluster.ask("$JS.API.STREAM.CREATE.state", config).await;
        let device = cluster.plug(0, false).await;
        assert_eq!(device.ask(&online()).await, ack(PUBACK, 1));
        device.send(&online()).await;
        cluster.world.sleep(5000 * MILLI).await;
        assert_eq!(device.bytes().await, b"");
        cluster.send("PUB $JS.API.STREAM.PURGE.state r 0\r\n\r\n").await;
        assert_eq!(device.bytes().await, ack(PUBACK, 1));
        let began = cluster.world.now();
        assert_eq!(device.ask(&online()).await, b"");
        assert!(cluster.world.now() > began + 10_000 * MILLI, "it is not closed at once");
    });
}

#[test]
fn a_full_stream_holds_up_only_the_messages_that_it_lacks_and_is_counted() {
    with_cluster(async |cluster| {
        let config = json!({"name": "state", "max_msgs": 2, "discard": "new"});
        cluster.ask("$JS.API.STREAM.CREATE.state", config).await;
        let device = cluster.plug(0, false).await;
        let four = [1, 2, 3, 4].map(|n| Message::new("state", "on", 1).numbered(n).encode(false));
        assert_eq!(device.ask(&four.concat()).await, [ack(PUBACK, 1), ack(PUBACK, 2)].concat());
        assert_eq!(device.ask(b"").await, b"");
        let metrics = cluster.exchange(0, 8222, "GET /metrics HTTP/1.0\r\n\r\n").await;
        assert!(metrics.contains("\nnats_mqtt_refused_messages_total 1\n"));
    });
}

#[test]
fn the_first_device_of_a_server_waits_for_an_election() {
    with_cluster(async |cluster| {
        drop(cluster.plug(0, false).await);
        let at = leader(&cluster.ask("$JS.API.STREAM.INFO.$MQTT_msgs", json!({})).await);
        let other = (at + 1) % 3;
        cluster.servers[other].0.die(Death::Kill);
        cluster.servers[other] = super::start(cluster.servers[other].0.host().start()).await;
        cluster.world.sleep(2000 * MILLI).await;
        cluster.servers[at].0.set_paused(true);
        cluster.plug(other, false).await;
    });
}

#[test]
fn a_message_with_qos_0_stays_behind_the_will_of_the_last_connection() {
    with_cluster(async |cluster| {
        let (hello, first) = (
            Connect { id: "hub".into(), ..Connect::default() }.encode(),
            cluster.peer(2, 1883).await,
        );
        first.ask(&hello).await;
        first.ask(&packet(0x82, &[vec![0, 1], text("state"), vec![1]].concat())).await;
        // The will waits in the subscriber's consumer, as it does for a moment on a busy server.
        drop(first);
        let _old = cluster.plug(0, true).await;
        let online = Message::new("state", "online", 0).encode(false);
        let new = cluster.plug(1, true).await;
        new.send(&online).await;
        assert_eq!(new.bytes().await, b"");
        let seen = cluster.peer(2, 1883).await.ask(&hello).await;
        assert!(seen.ends_with(&[b"offline", &online[..]].concat()), "{}", seen.escape_ascii());
    });
}

#[test]
fn a_device_replaces_its_connection_while_the_stream_of_its_will_changes_its_leader() {
    for delay in 0..16 {
        super::with_uneven_cluster(async move |cluster| {
            let (_old, watcher) = (cluster.plug(0, true).await, cluster.watcher(2).await);
            let operator = cluster.watcher(1).await;
            let (at, info) = (delay % 3, "$JS.API.STREAM.INFO.$MQTT_msgs");
            let before = leader(&cluster.ask(info, json!({})).await);
            let step_down = async {
                cluster.world.sleep(delay as u32 * MILLI / 2).await;
                operator.send(b"PUB $JS.API.STREAM.LEADER.STEPDOWN.$MQTT_msgs r 0\r\n\r\n").await;
            };
            let _new = tokio::join!(cluster.plug(at, true), step_down);
            assert_eq!(watcher.payloads().await, ["offline"], "{delay}");
            assert_ne!(leader(&cluster.ask(info, json!({})).await), before);
        });
    }
}
