//! A read of a replicated stream sees all that was acknowledged before it began.

use super::{Cluster, MILLI, SETTLE, leader, with_cluster, with_uneven_cluster};
use nats_server::base::sim::Death;
use nats_testkit::nats;
use serde_json::{Value, json};

const CONNECT: &str = "CONNECT {\"headers\":true}\r\nSUB r 1\r\n";
const DIRECT_GET: &str = "PUB $JS.API.DIRECT.GET.S.S r 0\r\n\r\n";

impl Cluster {
    /// Creates a stream with the message `old`, and returns its leader.
    async fn create_with_old(&self, replicas: u8, metadata: Value) -> usize {
        let config = json!({"name": "S", "num_replicas": replicas, "allow_direct": true, "metadata": metadata});
        let at = leader(&self.ask("$JS.API.STREAM.CREATE.S", config).await);
        self.send("PUB S 3\r\nold\r\n").await;
        at
    }

    /// Publishes `new` on a server, and returns as soon as that is acknowledged.
    async fn put_new(&self, at: usize) {
        let socket = self.client.env().net().connect(&format!("n{at}"), 4222).await.unwrap();
        socket.write_all(b"CONNECT {}\r\nSUB a 1\r\nPUB S a 3\r\nnew\r\n").await.unwrap();
        let (mut seen, mut chunk) = (Vec::new(), [0; 4096]);
        while nats::messages(&seen).is_empty() {
            let len = socket.read(&mut chunk).await.unwrap();
            seen.extend_from_slice(&chunk[..len]);
        }
        assert_eq!(nats::messages(&seen)[0].json()["seq"], 2);
    }

    /// Sends `text` to a follower that hears of `new` only after `lag`.
    async fn ask_lagging_follower(&self, at: usize, text: &str, lag: u32) -> Vec<nats::Message> {
        let follower = (at + 1) % 3;
        let [from, to] = [at, follower].map(|at| self.servers[at].0.host());
        self.world.cut(from, to);
        self.put_new(at).await;
        let heal = async {
            self.world.sleep(lag * MILLI).await;
            self.world.heal(to);
        };
        let text = format!("{CONNECT}{text}");
        let (answers, ()) = tokio::join!(self.exchange(follower, 4222, &text), heal);
        nats::messages(answers.as_bytes())
    }
}

fn count(answers: &[nats::Message], body: &[u8]) -> usize {
    answers.iter().filter(|answer| answer.body == body).count()
}

/// Without a cut, a follower lags in the same way whenever the other one is quicker.
#[test]
fn a_direct_get_sees_an_acknowledged_message() {
    with_cluster(async |cluster| {
        let at = cluster.create_with_old(3, json!({})).await;
        let answers = cluster.ask_lagging_follower(at, &DIRECT_GET.repeat(50), 100).await;
        assert_eq!((answers.len(), count(&answers, b"new")), (50, 50));
    });
}

#[test]
fn local_reads_wait_for_nobody() {
    with_cluster(async |cluster| {
        let at = cluster.create_with_old(3, json!({"ext.reads": "local"})).await;
        let answers = cluster.ask_lagging_follower(at, &DIRECT_GET.repeat(50), 100).await;
        // The replica on the client's server answers all of them.
        assert_eq!((answers.len(), count(&answers, b"old")), (50, 50));
        let wrong = json!({"name": "T", "metadata": {"ext.reads": "near"}});
        let refusal = cluster.ask("$JS.API.STREAM.CREATE.T", wrong).await;
        assert!(refusal["error"]["description"].as_str().unwrap().contains("must be \"local\""));
    });
}

#[test]
fn a_leader_that_is_cut_off_shows_no_replaced_value() {
    with_cluster(async |cluster| {
        let at = cluster.create_with_old(3, json!({})).await;
        let (lone, other) = (cluster.servers[at].0.host(), (at + 1) % 3);
        (1..3).for_each(|n| cluster.world.cut(lone, cluster.servers[(at + n) % 3].0.host()));
        while !(1..3).any(|n| cluster.stream((at + n) % 3).leads()) {
            cluster.world.sleep(10 * MILLI).await;
        }
        cluster.world.sleep(100 * MILLI).await;
        cluster.put_new(other).await;
        let get = "PUB $JS.API.STREAM.MSG.GET.S r 20\r\n{\"last_by_subj\":\"S\"}\r\n";
        let text = format!("{CONNECT}{get}{}", DIRECT_GET.repeat(20));
        let answers = nats::messages(cluster.exchange(at, 4222, &text).await.as_bytes());
        let (statuses, others): (Vec<_>, Vec<_>) = answers.iter().partition(|it| it.is_status());
        assert!(statuses.iter().any(|it| it.headers.contains("500 Replica Not Current")));
        assert!(others.iter().all(|it| it.json()["error"]["err_code"] == 10008), "{others:?}");
        cluster.world.heal(lone);
        cluster.world.sleep(SETTLE).await;
        let text = format!("{CONNECT}{}", DIRECT_GET.repeat(20));
        let answers = nats::messages(cluster.exchange(at, 4222, &text).await.as_bytes());
        assert_eq!(count(&answers, b"new"), 20);
    });
}

#[test]
fn gets_outlast_step_downs_and_scales() {
    let scale = |replicas: u8| {
        let config =
            json!({"name": "S", "num_replicas": replicas, "allow_direct": true}).to_string();
        format!("PUB $JS.API.STREAM.UPDATE.S done {}\r\n{config}\r\n", config.len())
    };
    let step_down = "PUB $JS.API.STREAM.LEADER.STEPDOWN.S done 0\r\n\r\n".to_owned();
    for (replicas, change) in [(3, step_down), (1, scale(3))] {
        with_uneven_cluster(async move |cluster| {
            cluster.create_with_old(replicas, json!({})).await;
            let mut texts = vec![CONNECT.to_owned()];
            texts.resize(20, "PING\r\n".to_owned());
            texts.resize(1020, DIRECT_GET.to_owned());
            texts.insert(100, change);
            let answers = nats::messages(cluster.exchange_paced(0, 4222, &texts).await.as_bytes());
            assert_eq!(count(&answers, b"old"), 1000, "{replicas}");
        });
    }
}

#[test]
fn the_gets_of_the_survivors_wait_for_the_next_leader() {
    with_cluster(async |cluster| {
        let at = cluster.create_with_old(3, json!({})).await;
        cluster.servers[at].0.die(Death::Kill);
        cluster.world.sleep(10 * MILLI).await;
        let text = format!("{CONNECT}{}", DIRECT_GET.repeat(20));
        let answers = nats::messages(cluster.exchange((at + 1) % 3, 4222, &text).await.as_bytes());
        assert_eq!(count(&answers, b"old"), 20);
    });
}
