//! A cluster tells files that are missing from those that were deleted.

use super::{Cluster, SETTLE, leader, start, with_cluster, within};
use nats_server::base::fs::Fs;
use nats_server::base::sim::Death;
use serde_json::json;
use std::path::Path;

const STREAM: &str = "/data/jetstream/$G/streams/S";

impl Cluster {
    /// Creates a stream with eight messages in three blocks, and returns its first leader. The server `n0`
    /// gets a snapshot of the meta log, with which it opens the stream without a meta leader.
    async fn fill_three_blocks(&mut self, replicas: u8) -> usize {
        let config = json!({"name": "S", "num_replicas": replicas, "max_bytes": 100_000});
        let at = leader(&self.ask("$JS.API.STREAM.CREATE.S", config).await);
        self.restart_cleanly(0).await;
        self.send(&format!("PUB S 9969\r\n{}\r\n", "x".repeat(9969)).repeat(8)).await;
        at
    }

    /// The sum of a metric of one server.
    pub(super) async fn metric(&self, at: usize, name: &str) -> u64 {
        let page = self.exchange(at, 8222, "GET /metrics HTTP/1.0\r\n\r\n").await;
        let lines = page.lines().filter(|line| line.starts_with(&format!("{name}{{")));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    /// Kills a server, and removes its files whose paths end like this.
    pub(super) fn lose_files(&self, at: usize, end: &str) {
        self.servers[at].0.die(Death::Kill);
        let disk = self.servers[at].0.host().disk();
        let mut files = disk.files();
        files.retain(|(path, _)| path.to_string_lossy().ends_with(end));
        assert!(!files.is_empty());
        files.iter().for_each(|(path, _)| disk.remove_file(path).unwrap());
    }
}

#[test]
fn a_server_without_any_segment_of_its_log_starts_and_catches_up() {
    with_cluster(async |cluster| {
        cluster.fill_three_blocks(3).await;
        cluster.lose_files(0, ".wal");
        cluster.restart(0).await;
        assert_eq!(cluster.publish().await, Some(9));
        assert_eq!(cluster.stream(0).state().messages, 9);
    });
}

/// No other replica is there that could find the difference.
#[test]
fn a_replica_knows_by_itself_that_it_lacks_a_block() {
    for is_synced in [false, true] {
        with_cluster(async move |cluster| {
            cluster.fill_three_blocks(3).await;
            if is_synced {
                cluster.restart_cleanly(0).await;
                cluster.publish().await;
            }
            cluster.lose_files(0, "S/msgs/1.blk");
            (1..3).for_each(|at| cluster.servers[at].0.die(Death::Kill));
            cluster.servers[0] = start(cluster.servers[0].0.host().start()).await;
            cluster.world.sleep(SETTLE).await;
            let stream = cluster.stream(0);
            assert!(stream.is_damaged() || stream.state().first_seq <= 1, "synced: {is_synced}");
            for at in 1..3 {
                cluster.servers[at] = start(cluster.servers[at].0.host().start()).await;
            }
            cluster.world.sleep(2 * SETTLE).await;
            assert_eq!(cluster.stream(0).state().messages, 8 + u64::from(is_synced));
        });
    }
}

#[test]
fn an_only_copy_that_has_lost_its_folder_keeps_its_sequences() {
    with_cluster(async |cluster| {
        let at = cluster.fill_three_blocks(1).await;
        cluster.servers[at].0.die(Death::Kill);
        cluster.servers[at].0.host().disk().remove_dir_all(Path::new(STREAM)).unwrap();
        cluster.restart(at).await;
        let info = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await;
        assert_eq!(info["state"]["lost"], json!({"msgs": Vec::from_iter(1..=8), "bytes": 80_000}));
        assert_eq!(cluster.publish().await, Some(9));
    });
}

#[test]
fn a_stream_that_was_deleted_during_a_power_cut_leaves_the_disk() {
    for stops_in_between in [false, true] {
        with_cluster(async move |cluster| {
            cluster.create(3).await;
            cluster.send("PUB S 6\r\nsecret\r\n").await;
            cluster.world.sleep(5 * SETTLE).await;
            // The meta log is busy, so the power cut puts it in doubt.
            cluster.send("PUB $JS.API.STREAM.CREATE.T 12\r\n{\"name\":\"T\"}\r\n").await;
            cluster.servers[2].0.die(Death::PowerCut);
            if stops_in_between {
                // It stops before it hears a leader, and so exports a log that is still in doubt.
                let (process, server) = start(cluster.servers[2].0.host().start()).await;
                within(&process, async move { server.shutdown().await }).await;
                process.die(Death::Kill);
            }
            cluster.world.sleep(SETTLE).await;
            cluster.ask("$JS.API.STREAM.DELETE.S", json!({})).await;
            cluster.world.sleep(5 * SETTLE).await;
            cluster.restart(2).await;
            let files = cluster.servers[2].0.host().disk().files();
            let left = files.iter().map(|(path, _)| path.to_string_lossy());
            let left = Vec::from_iter(
                left.filter(|it| it.contains("set_aside") || it.starts_with(STREAM)),
            );
            assert!(left.is_empty(), "{left:?}");
        });
    }
}

#[test]
fn a_lost_consumer_is_reported_until_a_client_creates_or_deletes_it() {
    for (replicas, folder) in [(1, "obs"), (1, ""), (3, "obs")] {
        with_cluster(async move |cluster| {
            let at = cluster.fill_three_blocks(replicas).await;
            let create = async |cluster: &Cluster, name: &str| {
                let request = json!({"stream_name": "S", "config": {"durable_name": name}});
                leader(&cluster.ask(&format!("$JS.API.CONSUMER.CREATE.S.{name}"), request).await)
            };
            let lost = async |cluster: &Cluster| {
                let info = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await;
                let names = info["state"]["lost"]["consumers"].as_array().cloned();
                let names = names.unwrap_or_default();
                let count = cluster.metric(at, "nats_stream_lost_consumers").await;
                assert_eq!(count, names.len() as u64);
                names
            };
            create(cluster, "C").await;
            create(cluster, "D").await;
            cluster.servers[at].0.die(Death::Kill);
            let disk = cluster.servers[at].0.host().disk();
            disk.remove_dir_all(&Path::new(STREAM).join(folder)).unwrap();
            for _ in 0..2 {
                cluster.restart(at).await;
                let expected: &[&str] = if replicas == 1 { &["C", "D"] } else { &[] };
                assert_eq!(lost(cluster).await, expected, "{folder:?}");
            }
            create(cluster, "C").await;
            cluster.ask("$JS.API.CONSUMER.DELETE.S.D", json!({})).await;
            assert!(lost(cluster).await.is_empty());
            cluster.restart(at).await;
            assert!(lost(cluster).await.is_empty());
        });
    }
}

#[test]
fn an_only_copy_on_an_empty_disk_counts_as_a_lost_stream() {
    const METRIC: &str = "nats_jetstream_lost_streams";
    for has_snapshot in [false, true] {
        with_cluster(async move |cluster| {
            let at = leader(&cluster.create(1).await);
            cluster.ask("$JS.API.STREAM.CREATE.T", json!({"name": "T", "num_replicas": 3})).await;
            cluster.publish().await;
            for at in (0..3).filter(|_| has_snapshot) {
                cluster.restart_cleanly(at).await;
            }
            assert_eq!(cluster.metric(at, METRIC).await, 0);
            cluster.servers[at].0.die(Death::Kill);
            cluster.servers[at].0.host().replace_disk(Default::default());
            for _ in 0..2 {
                cluster.restart(at).await;
                assert_eq!(cluster.metric(at, METRIC).await, 1, "snapshot: {has_snapshot}");
            }
            cluster.ask("$JS.API.STREAM.PURGE.S", json!({})).await;
            assert_eq!(cluster.metric(at, METRIC).await, 0);
        });
    }
}
