//! Every server gets a copy of each API request. One that a cut link brings late changes nothing.

use super::{Cluster, MILLI, SETTLE, with_cluster, within};
use nats_server::raft::wire::PeerId;
use serde_json::json;

impl Cluster {
    async fn hand_meta_group_to(&self, at: usize) {
        let node =
            |at: usize| self.servers[at].1.jetstream().unwrap().cluster().unwrap().node.clone();
        let (successor, end) = (PeerId::of_server(&format!("n{at}")), self.world.now() + SETTLE);
        while !node(at).is_meta_leader() {
            assert!(self.world.now() < end);
            if let Some(leader) = (0..3).find(|other| node(*other).is_meta_leader()) {
                let group = node(leader).meta_group().unwrap().clone();
                let step_down = async move { group.step_down(Some(successor)) };
                within(&self.servers[leader].0, step_down).await;
            }
            self.world.sleep(10 * MILLI).await;
        }
    }
}

#[test]
fn a_deletion_does_not_run_again_under_the_next_meta_leader() {
    with_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.hand_meta_group_to(1).await;
        let hosts = [0, 2].map(|at| cluster.servers[at].0.host());
        cluster.world.cut(hosts[0], hosts[1]);
        let config = json!({"name": "S", "num_replicas": 3}).to_string();
        let mut texts =
            vec!["CONNECT {}\r\nSUB r 1\r\nPUB $JS.API.STREAM.DELETE.S r 0\r\n\r\n".into()];
        texts.resize(200, "PING\r\n".to_owned());
        texts.push(format!("PUB $JS.API.STREAM.CREATE.S r {}\r\n{config}\r\n", config.len()));
        let publish = async {
            cluster.world.sleep(2000 * MILLI).await;
            cluster.exchange(1, 4222, "CONNECT {}\r\nSUB a 1\r\nPUB S a 1\r\nx\r\n").await
        };
        let heal = async {
            cluster.world.sleep(2300 * MILLI).await;
            cluster.hand_meta_group_to(2).await;
            cluster.world.heal(hosts[0]);
        };
        let (_, ack, ()) = tokio::join!(cluster.exchange_paced(0, 4222, &texts), publish, heal);
        assert!(ack.contains(r#""seq":1"#), "{ack}");
        cluster.world.sleep(SETTLE).await;
        let info = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await;
        assert_eq!(info["state"]["messages"], 1, "{info}");
    });
}
