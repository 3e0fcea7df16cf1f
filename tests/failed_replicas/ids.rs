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
        let wish = json!({"placement": {"preferred": format!("n{at}")}});
        cluster.ask("$JS.API.STREAM.LEADER.STEPDOWN.S", wish).await;
        assert_eq!(leader(&cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await), at);
        for id in [1, MANY] {
            cluster.assert_duplicate(id).await;
        }
    });
}
