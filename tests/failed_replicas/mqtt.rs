//! MQTT's retained messages while servers are cut off or slow.

use super::{Cluster, MILLI, SETTLE, leader, start_with, with_cluster};
use nats_server::base::fs::Fault;
use nats_server::base::net::Stream;
use nats_testkit::nats;
use serde_json::{Value, json};

const CONNACK: &[u8] = b"\x20\x02\0\0";
const RETAIN: &[u8] = b"\x33\x08\0\x01t\0\x01old";
const PUBACK: &[u8] = b"\x40\x02\0\x01";
const SUBSCRIBE: &[u8] = b"\x82\x06\0\x01\0\x01t\0";
const PINGREQ: &[u8] = b"\xc0\0";
const PINGRESP: &[u8] = b"\xd0\0";

impl Cluster {
    async fn device(&self, at: usize, keep_alive_s: u8) -> Stream {
        let device = self.client.env().net().connect(&format!("n{at}"), 1883).await.unwrap();
        let connect = [&b"\x10\x0d\0\x04MQTT\x04\x02\0"[..], &[keep_alive_s], b"\0\x01d"].concat();
        assert_eq!(self.answers(&device, &connect).await, CONNACK);
        device
    }

    /// All that comes until the server pauses, or closes the connection.
    async fn answers(&self, device: &Stream, packet: &[u8]) -> Vec<u8> {
        device.write_all(packet).await.unwrap();
        let mut seen = vec![0; 4096];
        let mut len = device.read(&mut seen).await.unwrap();
        while let Some(Ok(more @ 1..)) =
            self.world.timeout(100 * MILLI, device.read(&mut seen[len..])).await
        {
            len += more;
        }
        seen[..len].to_vec()
    }

    /// Retains a message in a stream with this many replicas, and returns its leader.
    async fn retain(&self, replicas: u8) -> usize {
        assert_eq!(self.answers(&self.device(0, 0).await, RETAIN).await, PUBACK);
        let info = || self.ask("$JS.API.STREAM.INFO.$MQTT_rmsgs", json!({}));
        let mut config: Value = info().await["config"].take();
        config["num_replicas"] = replicas.into();
        self.ask("$JS.API.STREAM.UPDATE.$MQTT_rmsgs", config).await;
        leader(&info().await)
    }
}

#[test]
fn a_server_that_is_cut_off_sends_a_retained_message_only_if_it_has_the_only_copy() {
    for replicas in [1, 3] {
        with_cluster(async move |cluster| {
            let at = cluster.retain(replicas).await;
            let device = cluster.device(at, 0).await;
            assert!(cluster.answers(&device, SUBSCRIBE).await.ends_with(b"old"));
            (1..3).for_each(|step| cluster.cut(at, (at + step) % 3));
            cluster.world.sleep(3000 * MILLI).await;
            assert_eq!(cluster.answers(&device, SUBSCRIBE).await.ends_with(b"old"), replicas == 1);
        });
    }
}

#[test]
fn a_slow_subscribe_does_not_count_against_the_keep_alive() {
    with_cluster(async |cluster| {
        let at = cluster.retain(3).await;
        let device = cluster.device((at + 1) % 3, 1).await;
        cluster.servers[at].0.set_paused(true);
        for packet in [SUBSCRIBE, PINGREQ] {
            device.write_all(packet).await.unwrap();
            cluster.world.sleep(1000 * MILLI).await;
        }
        cluster.servers[at].0.set_paused(false);
        let seen = cluster.answers(&device, PINGREQ).await;
        assert!(seen.ends_with(&[b"old", PINGRESP, PINGRESP].concat()), "{seen:?}");
    });
}

#[test]
fn a_connection_that_was_stuck_publishes_nothing_after_its_successor() {
    with_cluster(async |cluster| {
        let away = cluster.retain(1).await;
        let (at, other) = ((away + 1) % 3, (away + 2) % 3);
        cluster.device(other, 0).await;
        let old = cluster.client.env().net().connect(&format!("n{at}"), 1883).await.unwrap();
        let with_will = b"\x10\x16\0\x04MQTT\x04\x06\0\0\0\x01d\0\x01u\0\x04will";
        assert_eq!(cluster.answers(&old, with_will).await, CONNACK);
        let watcher = cluster.client.env().net().connect(&format!("n{at}"), 4222).await.unwrap();
        cluster.answers(&watcher, b"CONNECT {}\r\nSUB u 1\r\nPING\r\n").await;
        cluster.servers[away].0.set_paused(true);
        cluster.world.sleep(SETTLE).await;
        // The subscription waits for the retained messages, and so do the message behind it and the will.
        old.write_all(&[SUBSCRIBE, b"\x30\x06\0\x01uold"].concat()).await.unwrap();
        cluster.world.sleep(100 * MILLI).await;
        let new = cluster.device(other, 0).await;
        new.write_all(b"\x30\x06\0\x01unew").await.unwrap();
        let seen = nats::messages(&cluster.answers(&watcher, b"").await);
        assert_eq!(seen.last().unwrap().body, b"new");
        cluster.servers[away].0.set_paused(false);
        cluster.world.sleep(SETTLE).await;
        assert_eq!(cluster.answers(&watcher, b"PING\r\n").await, b"PONG\r\n");
    });
}

#[test]
fn a_message_that_meets_a_failed_disk_is_not_acknowledged() {
    with_cluster(async |cluster| {
        let host = cluster.world.add_host("n3", 0);
        let config = "server_name: n3, mqtt { port: 1883 }, jetstream { store_dir: /data }";
        let _single = start_with(host.start(), config.to_owned()).await;
        let device = cluster.device(3, 0).await;
        assert_eq!(cluster.answers(&device, RETAIN).await, PUBACK);
        cluster.world.sleep(SETTLE).await;
        // The log repeats a write that fails once.
        host.disk().fail_at(1, Fault::Io);
        assert_eq!(cluster.answers(&device, RETAIN).await, PUBACK);
        cluster.world.sleep(SETTLE).await;
        host.disk().fail_at(1, Fault::Freeze);
        assert_eq!(cluster.answers(&device, RETAIN).await, b"");
    });
}

#[test]
fn a_message_that_waits_for_its_stream_is_not_acknowledged_when_jetstream_stops() {
    const PUBLISH: &[u8] = b"\x32\x06\0\x01t\0\x01m";
    with_cluster(async |cluster| {
        let host = cluster.world.add_host("n3", 0);
        let config = "server_name: n3, mqtt { port: 1883 }, jetstream { store_dir: /data }";
        let (_process, single) = start_with(host.start(), config.to_owned()).await;
        let rate = json!({"ext.rate.msgs": "1", "ext.rate.burst": "1"});
        let streams = [
            ("STREAM.CREATE.t".to_owned(), json!({"name": "t", "metadata": rate})),
            ("STREAM.CREATE.u".to_owned(), json!({"name": "u"})),
        ];
        assert_eq!(cluster.burst(3, &streams).await, (2, 0));
        let device = cluster.device(3, 0).await;
        for _ in 0..2 {
            assert_eq!(cluster.answers(&device, PUBLISH).await, PUBACK);
        }
        device.write_all(PUBLISH).await.unwrap();
        assert!(cluster.world.timeout(100 * MILLI, device.read(&mut [0; 16])).await.is_none());
        (1..100).for_each(|next| host.disk().fail_at(next, Fault::Denied));
        cluster.exchange(3, 4222, "CONNECT {}\r\nPUB u r 0\r\n\r\n").await;
        assert!(single.jetstream().is_none());
        assert_eq!(device.read(&mut [0; 16]).await.unwrap(), 0);
    });
}

#[test]
fn retained_messages_are_loaded_once_unless_they_change_or_are_purged() {
    const SUBSCRIBE_ALL: &[u8] = b"\x82\x06\0\x01\0\x01#\0";
    let retain = |topic: u8, text: &str| format!("\x33\x0a\0\x03{topic:03}\0\x01{text}");
    with_cluster(async move |cluster| {
        let home = cluster.retain(3).await;
        let publish = async |topics: std::ops::Range<u8>, text: &str| {
            let device = cluster.device(home, 0).await;
            for topic in topics {
                assert_eq!(cluster.answers(&device, retain(topic, text).as_bytes()).await, PUBACK);
            }
        };
        // The old and new messages that a subscriber gets, and whether most of them were loaded.
        let subscribe = async || {
            let device = cluster.device((home + 1) % 3, 0).await;
            let before = cluster.routed_to(home).await;
            let seen = cluster.answers(&device, SUBSCRIBE_ALL).await;
            let count = |text: &[u8]| seen.windows(3).filter(|it| *it == text).count();
            (count(b"old"), count(b"new"), cluster.routed_to(home).await - before > 80)
        };
        publish(1..100, "old").await;
        assert_eq!([subscribe().await, subscribe().await], [(100, 0, true), (100, 0, false)]);
        publish(99..101, "new").await;
        assert_eq!(subscribe().await, (99, 2, false));
        let purge = "$JS.API.STREAM.PURGE.$MQTT_rmsgs";
        cluster.ask(purge, json!({"filter": "$MQTT.rmsgs.050"})).await;
        assert_eq!([subscribe().await, subscribe().await], [(98, 2, true), (98, 2, false)]);
        let clear = b"\x33\x05\0\x01t\0\x01";
        assert_eq!(cluster.answers(&cluster.device(home, 0).await, clear).await, PUBACK);
        assert_eq!(subscribe().await, (97, 2, false));
        cluster.ask(purge, json!({})).await;
        assert_eq!(subscribe().await, (0, 0, true));
    });
}

#[test]
fn delete_markers_do_not_hide_a_purge() {
    const SUBSCRIBE_ALL: &[u8] = b"\x82\x06\0\x01\0\x01#\0";
    with_cluster(async |cluster| {
        let home = cluster.retain(3).await;
        let (device, topics) = (cluster.device(home, 0).await, 10..30);
        let retain = |topic: u8| format!("\x33\x0a\0\x03{topic:03}\0\x01old");
        cluster.answers(&device, topics.clone().map(retain).collect::<String>().as_bytes()).await;
        assert!(cluster.answers(&device, SUBSCRIBE_ALL).await.ends_with(b"old"));
        cluster.send("PUB $JS.API.STREAM.PURGE.$MQTT_rmsgs r 0\r\n\r\n").await;
        let clear = |topic: u8| format!("\x33\x07\0\x03{topic:03}\0\x01");
        cluster.answers(&device, (50..80).map(clear).collect::<String>().as_bytes()).await;
        assert!(!cluster.answers(&device, SUBSCRIBE_ALL).await.ends_with(b"old"));
    });
}
