//! Every replica knows a message's id for the whole duplicate window, whatever became of the message.

use super::{Cluster, SETTLE, leader, start, with_cluster};
use nats_server::base::sim::Death;
use nats_testkit::nats;
use serde_json::{Value, json};

/// More than one answer of the leader holds.
const MANY: usize = 9000;

fn message(id: usize, reply: &str) -> String {
    format!("HPUB S {reply} 32 32\r\nNATS/1.0\r\nNats-Msg-Id: {id:05}\r\n\r\n\r\n")
}

impl Cluster {
    /// Creates a stream, and purges its first messages.
    async fn publish_and_purge(&self, storage: &str, replicas: u8, count: usize) -> Value {
        let config = json!({
            "name": "S", "storage": storage, "num_replicas": replicas,
            "duplicate_window": 36_000_000_000_000_u64,
        });
        let info = self.ask("$JS.API.STREAM.CREATE.S", config).await;
        let messages: String = (1..=count).map(|id| message(id, "")).collect();
        self.send(&format!("CONNECT {{\"headers\":true}}\r\n{messages}")).await;
        assert_eq!(self.ask("$JS.API.STREAM.PURGE.S", json!({})).await["purged"], count);
        info
    }

    async fn let_lead(&self, at: usize) {
        let wish = json!({"placement": {"preferred": format!("n{at}")}});
        self.ask("$JS.API.STREAM.LEADER.STEPDOWN.S", wish).await;
        assert_eq!(leader(&self.ask("$JS.API.STREAM.INFO.S", json!({})).await), at);
    }

    /// Has `n0` lose the blocks whose paths end like this, and then lead.
    async fn lead_after_losing(&mut self, end: &str) {
        // Its snapshot takes the messages out of its log.
        self.restart_cleanly(0).await;
        self.lose_files(0, end);
        self.restart(0).await;
        self.let_lead(0).await;
    }

    async fn assert_duplicate(&self, id: usize) {
        let text = format!("CONNECT {{\"headers\":true}}\r\nSUB r 1\r\n{}", message(id, "r"));
        let ack = nats::messages(self.exchange(0, 4222, &text).await.as_bytes())[0].json();
        assert_eq!(ack, json!({"stream": "S", "seq": id, "duplicate": true}));
    }
}

#[test]
fn ids_of_removed_messages_outlast_restarts() {
    for (storage, replicas) in [("file", 1), ("file", 3), ("memory", 3)] {
        with_cluster(async move |cluster| {
            cluster.publish_and_purge(storage, replicas, 3).await;
            for at in 0..3 {
                cluster.restart_cleanly(at).await;
            }
            cluster.assert_duplicate(1).await;
            for at in 0..3 {
                cluster.restart(at).await;
            }
            cluster.assert_duplicate(3).await;
        });
    }
}

#[test]
fn a_replica_with_an_empty_disk_gets_the_ids_of_removed_messages() {
    with_cluster(async |cluster| {
        let at = (leader(&cluster.publish_and_purge("file", 3, MANY).await) + 1) % 3;
        cluster.publish().await;
        // The snapshots take the messages out of the logs.
        for at in 0..3 {
            cluster.restart_cleanly(at).await;
        }
        cluster.servers[at].0.die(Death::Kill);
        let host = cluster.servers[at].0.host().clone();
        host.replace_disk(Default::default());
        cluster.servers[at] = start(host.start()).await;
        cluster.world.sleep(2 * SETTLE).await;
        cluster.restart(at).await;
        cluster.let_lead(at).await;
        for id in [1, MANY] {
            cluster.assert_duplicate(id).await;
        }
    });
}

#[test]
fn a_replica_that_has_lost_its_empty_block_gets_the_ids_back() {
    with_cluster(async |cluster| {
        cluster.publish_and_purge("file", 3, 3).await;
        cluster.lead_after_losing(".blk").await;
        cluster.assert_duplicate(1).await;
    });
}

#[test]
fn a_repair_brings_the_ids_of_removed_messages_back() {
    with_cluster(async |cluster| {
        // The limit makes blocks small.
        let config = json!({
            "name": "S", "num_replicas": 3, "max_bytes": 100_000,
            "duplicate_window": 36_000_000_000_000_u64,
        });
        cluster.ask("$JS.API.STREAM.CREATE.S", config).await;
        let large = format!("PUB S 9969\r\n{}\r\n", "x".repeat(9969)).repeat(5);
        cluster.send(&format!("CONNECT {{\"headers\":true}}\r\n{}{large}", message(1, ""))).await;
        cluster.ask("$JS.API.STREAM.MSG.DELETE.S", json!({"seq": 1, "no_erase": true})).await;
        cluster.lead_after_losing("S/msgs/1.blk").await;
        cluster.assert_duplicate(1).await;
    });
}

#[test]
fn ids_of_removed_messages_outlast_a_backup() {
    for (storage, replicas) in [("file", 1), ("file", 3), ("memory", 3)] {
        with_cluster(async move |cluster| {
            cluster.publish_and_purge(storage, replicas, 3).await;
            let upload = cluster.replace_by(&cluster.back_up().await).await;
            cluster.send(&format!("PUB {upload} r 0\r\n\r\n")).await;
            for at in 0..usize::from(replicas) {
                if replicas > 1 {
                    cluster.let_lead(at).await;
                }
                cluster.assert_duplicate(2).await;
            }
        });
    }
}

#[test]
fn ids_of_removed_messages_outlast_a_new_key() {
    with_cluster(async |cluster| {
        let at = leader(&cluster.publish_and_purge("file", 1, 3).await);
        for setting in ["key: first", "key: second, prev_key: first"] {
            let (process, server) = cluster.servers[at].clone();
            super::within(&process, async move { server.shutdown().await }).await;
            cluster.restart_with(at, setting).await;
            cluster.world.sleep(SETTLE).await;
            cluster.assert_duplicate(2).await;
        }
    });
}
