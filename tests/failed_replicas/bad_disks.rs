//! Faults of a disk, which a server outlasts.

use super::{SETTLE, consumer, leader, start_syncing, with_cluster};
use nats_server::base::fs::Fault;
use nats_server::base::sim::Death;
use nats_testkit::nats;
use serde_json::json;
use std::path::Path;

#[test]
fn a_server_that_cannot_learn_of_a_deletion_serves_the_stream_no_more() {
    with_cluster(async |cluster| {
        let at = leader(&cluster.create(1).await);
        cluster.servers[at].0.host().disk().fail_at(1, Fault::Freeze);
        // The first change meets the error.
        cluster.ask("$JS.API.STREAM.CREATE.T", json!({"name": "T", "num_replicas": 3})).await;
        cluster.ask("$JS.API.STREAM.DELETE.S", json!({})).await;
        let text = "CONNECT {}\r\nSUB r 1\r\nPUB S r 0\r\n\r\n";
        let acks = nats::messages(cluster.exchange(at, 4222, text).await.as_bytes());
        assert_eq!((acks.len(), cluster.unhealthy().await), (0, vec![at]));
        cluster.restart(at).await;
    });
}

#[test]
fn a_server_notices_that_its_disk_stalls_and_that_it_works_again() {
    with_cluster(async |cluster| {
        let at = leader(&cluster.create(3).await);
        cluster.servers[at].0.host().stall_disk(4 * SETTLE);
        cluster.publish().await;
        let health = cluster.exchange(at, 8222, "GET /healthz HTTP/1.0\r\n\r\n").await;
        assert!(health.contains("is stalled"), "{health}");
        cluster.world.sleep(5 * SETTLE).await;
        assert!(cluster.unhealthy().await.is_empty());
    });
}

#[test]
fn an_error_of_the_shared_log_ends_by_itself() {
    with_cluster(async |cluster| {
        let at = (leader(&cluster.create(3).await) + 1) % 3;
        cluster.servers[at].0.host().disk().fail_at(1, Fault::Io);
        assert_eq!(cluster.publish().await, Some(1));
        cluster.world.sleep(2 * SETTLE).await;
        assert!(cluster.unhealthy().await.is_empty(), "it stays down");
    });
}

#[test]
fn no_early_acknowledgement_leaves_if_its_message_cannot_be_written() {
    with_cluster(async |cluster| {
        let at = leader(&cluster.create(1).await);
        assert_eq!(cluster.publish().await, Some(1));
        cluster.servers[at].0.host().disk().fail_at(1, Fault::Freeze);
        assert_eq!(cluster.publish().await, None);
    });
}

/// Publishes to a stream whose disk stalls, and expects that the same connection goes on.
fn assert_pong_after_a_publish(setting: &'static str) {
    with_cluster(async move |cluster| {
        for server in &mut cluster.servers {
            server.0.die(Death::Kill);
            *server = start_syncing(server.0.host().start(), setting).await;
        }
        cluster.world.sleep(2 * SETTLE).await;
        let at = leader(&cluster.create(1).await);
        cluster.servers[at].0.host().stall_disk(10 * SETTLE);
        let texts = ["CONNECT {}\r\nPUB S r 0\r\n\r\n", "PING\r\n"].map(str::to_owned);
        assert!(cluster.exchange_paced(at, 4222, &texts).await.contains("PONG"), "no PONG");
    });
}

#[test]
fn a_connection_does_not_wait_with_its_own_message() {
    assert_pong_after_a_publish("");
}

#[test]
fn a_connection_does_not_wait_with_a_message_that_is_acknowledged_early() {
    assert_pong_after_a_publish("sync_interval: 2m");
}

#[test]
#[should_panic(expected = "no CONNACK")]
fn known_issue_a_clean_mqtt_session_waits_for_the_disk() {
    with_cluster(async |cluster| {
        let connect = "\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01d";
        assert_eq!(cluster.exchange(0, 1883, connect).await, "\x20\x02\0\0");
        cluster.servers.iter().for_each(|(process, _)| process.host().stall_disk(10 * SETTLE));
        assert_eq!(cluster.exchange(0, 1883, connect).await, "\x20\x02\0\0", "no CONNACK");
    });
}

#[test]
fn a_replica_that_could_not_be_created_is_tried_again() {
    // A file is in the place of the folder, and cannot be set aside.
    for obstacles in [&["streams/S", "set_aside"][..], &["streams/S/obs/C"]] {
        with_cluster(async move |cluster| {
            let is_consumer = obstacles.len() == 1;
            if is_consumer {
                cluster.create(3).await;
            }
            let env = cluster.servers[0].0.env();
            let paths = obstacles.iter().map(|it| Path::new("/data/jetstream/$G").join(it));
            for path in paths.clone() {
                env.fs().create_dir_all(path.parent().unwrap()).unwrap();
                env.fs().write(&path, b"", 0o600).unwrap();
            }
            cluster.create(3).await;
            cluster.ask("$JS.API.CONSUMER.CREATE.S.C", consumer("C")).await;
            cluster.publish().await;
            assert_eq!(cluster.unhealthy().await, [0]);
            paths.for_each(|path| env.fs().remove_file(&path).unwrap());
            cluster.world.sleep(2 * SETTLE).await;
            assert!(cluster.unhealthy().await.is_empty(), "{obstacles:?}");
            assert_eq!(cluster.stream(0).state().messages, 1);
        });
    }
}
