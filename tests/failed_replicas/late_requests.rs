//! Several servers get a copy of each API request, and of some messages. One that a cut link brings late changes nothing.

use super::{Cluster, MILLI, SETTLE, with_cluster, within};
use nats_server::jetstream::consumer::StreamExt;
use nats_server::raft::wire::PeerId;
use nats_testkit::nats;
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

    async fn hand_stream_to(&self, at: usize) {
        let (successor, end) = (PeerId::of_server(&format!("n{at}")), self.world.now() + SETTLE);
        while !self.stream(at).leads() {
            assert!(self.world.now() < end);
            if let Some(leader) = (0..3).find(|other| self.stream(*other).leads()) {
                let group = self.stream(leader).replica().unwrap().group().unwrap();
                let step_down = async move { group.step_down(Some(successor)) };
                within(&self.servers[leader].0, step_down).await;
            }
            self.world.sleep(100 * MILLI).await;
        }
    }

    /// Cuts the link from n0 to n2 while `text` is sent to n0, and `then` to n1. Mends it once n2 leads the stream.
    async fn send_with_late_copy(&self, text: &str, then: &str) {
        let hosts = [0, 2].map(|at| self.servers[at].0.host());
        let connect = async |at: usize, text: &str| {
            let socket = self.client.env().net().connect(&format!("n{at}"), 4222).await.unwrap();
            socket.write_all(text.as_bytes()).await.unwrap();
            self.world.sleep(100 * MILLI).await;
            socket
        };
        self.hand_stream_to(1).await;
        // This subscriber draws a copy of each message to n2.
        let _subscriber = connect(2, "SUB S 1\r\n").await;
        self.world.cut(hosts[0], hosts[1]);
        let _clients = (connect(0, text).await, connect(1, then).await);
        self.hand_stream_to(2).await;
        self.world.heal(hosts[0]);
        self.world.sleep(1000 * MILLI).await;
    }
}

#[test]
fn a_purge_does_not_run_again_under_the_next_leader() {
    with_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.publish().await;
        let purge = "SUB r 1\r\nPUB $JS.API.STREAM.PURGE.S r 0\r\n\r\n";
        cluster.send_with_late_copy(purge, "PUB S 1\r\nx\r\n").await;
        let state = cluster.stream(2).state();
        assert_eq!((state.first_seq, state.messages), (2, 1));
        assert_eq!(cluster.ask("$JS.API.STREAM.PURGE.S", json!({})).await["purged"], 1);
    });
}

#[test]
fn a_message_without_an_id_is_not_stored_again_by_the_next_leader() {
    with_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.send_with_late_copy("PUB S 3\r\nold\r\n", "PUB S 3\r\nnew\r\n").await;
        assert_eq!(cluster.stream(2).state().last_seq, 2);
        assert_eq!(cluster.publish().await, Some(3));
    });
}

#[test]
fn a_late_purge_does_not_hit_the_next_stream_of_its_name() {
    with_cluster(async |cluster| {
        cluster.hand_meta_group_to(1).await;
        let hosts = [0, 2].map(|at| cluster.servers[at].0.host());
        cluster.world.cut(hosts[0], hosts[1]);
        cluster.send("SUB r 1\r\nPUB $JS.API.STREAM.PURGE.S r 0\r\n\r\n").await;
        let config = json!({"name": "S", "num_replicas": 3}).to_string();
        let create = format!("PUB $JS.API.STREAM.CREATE.S r {}\r\n{config}\r\n", config.len());
        let socket = cluster.client.env().net().connect("n1", 4222).await.unwrap();
        socket.write_all(create.as_bytes()).await.unwrap();
        cluster.world.sleep(1000 * MILLI).await;
        cluster.hand_stream_to(2).await;
        socket.write_all(b"PUB S 1\r\nx\r\n").await.unwrap();
        cluster.world.sleep(100 * MILLI).await;
        cluster.world.heal(hosts[0]);
        let info = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await;
        assert_eq!(cluster.stream(2).state().messages, 1, "{info}");
    });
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

#[test]
fn a_pull_does_not_run_again_under_the_next_leader() {
    const NEXT: &str = "$JS.API.CONSUMER.MSG.NEXT.S.C";
    with_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.ask("$JS.API.CONSUMER.CREATE.S.C", super::consumer("C")).await;
        cluster.send(&"PUB S 1\r\nx\r\n".repeat(2)).await;
        let consumer = |at: usize| cluster.stream(at).consumer("C").unwrap();
        let hand_to = async |at: usize| {
            while !consumer(at).leads() {
                for from in 0..3 {
                    let group = consumer(from).replica().unwrap().group().unwrap();
                    let successor = Some(PeerId::of_server(&format!("n{at}")));
                    within(&cluster.servers[from].0, async move { group.step_down(successor) })
                        .await;
                    cluster.world.sleep(100 * MILLI).await;
                    if consumer(at).leads() {
                        return;
                    }
                }
            }
        };
        hand_to(1).await;
        // This subscriber draws a copy of each pull to n2.
        let subscriber = cluster.client.env().net().connect("n2", 4222).await.unwrap();
        subscriber.write_all(format!("SUB {NEXT} 1\r\n").as_bytes()).await.unwrap();
        let puller = cluster.client.env().net().connect("n0", 4222).await.unwrap();
        puller.write_all(b"CONNECT {}\r\nSUB r 1\r\n").await.unwrap();
        cluster.world.sleep(100 * MILLI).await;
        let hosts = [0, 2].map(|at| cluster.servers[at].0.host());
        cluster.world.cut(hosts[0], hosts[1]);
        puller.write_all(format!("PUB {NEXT} r 0\r\n\r\n").as_bytes()).await.unwrap();
        cluster.world.sleep(100 * MILLI).await;
        hand_to(2).await;
        cluster.world.heal(hosts[0]);
        cluster.world.sleep(2000 * MILLI).await;
        let mut seen = [0; 4096];
        let len = puller.read(&mut seen).await.unwrap();
        assert_eq!(nats::messages(&seen[..len]).len(), 1);
    });
}
