//! A catch-up ends with the leader's messages, whatever was removed since the snapshot that it began with.

use super::{Cluster, MILLI, SETTLE, leader, start, with_cluster, within};
use nats_server::base::sim::Death;
use serde_json::{Value, json};

fn publish(subject: &str) -> String {
    format!("PUB {subject} 1\r\nx\r\n")
}

fn api(request: &str, body: &Value) -> String {
    format!("PUB $JS.API.STREAM.{request}.S r {}\r\n{body}\r\n", body.to_string().len())
}

fn delete(seq: u64) -> String {
    api("MSG.DELETE", &json!({"seq": seq, "no_erase": true}))
}

impl Cluster {
    /// Creates the stream with `limits`. It gets a message on `s.b` and two on `s.a`. Server 2 misses
    /// the third, which then leaves the logs of the others.
    async fn leave_behind(&mut self, limits: &Value) {
        let mut config = json!({"name": "S", "subjects": ["s.*"], "num_replicas": 3});
        config.as_object_mut().unwrap().extend(limits.as_object().unwrap().clone());
        leader(&self.ask("$JS.API.STREAM.CREATE.S", config).await);
        self.send(&(publish("s.b") + &publish("s.a"))).await;
        self.servers[2].0.die(Death::Kill);
        self.world.sleep(SETTLE).await;
        self.send(&publish("s.a")).await;
        self.world.sleep(4 * SETTLE).await;
    }

    async fn bring_back(&mut self) {
        self.servers[2].0.die(Death::Kill);
        self.servers[2] = start(self.servers[2].0.host().start()).await;
    }

    /// All replicas have these messages, and none had to be repaired for that.
    async fn assert_exactly(&self, seqs: &[u64]) {
        self.world.sleep(SETTLE).await;
        let log = self.world.log();
        assert_eq!(log.iter().find(|it| it.text.contains("damaged")).map(|it| &it.text), None);
        for at in 0..3 {
            let stream = self.stream(at);
            let state =
                within(&self.servers[at].0, async move { stream.lock().store.get().state() });
            let state = state.await;
            let held = (state.first_seq..=state.last_seq).filter(|it| !state.deleted.contains(it));
            assert_eq!(Vec::from_iter(held), seqs, "on n{at}");
        }
    }
}

#[test]
fn a_limit_evicts_the_same_messages_although_a_later_removal_came_first() {
    let (two_each, three) = (json!({"max_msgs_per_subject": 2}), json!({"max_msgs": 3}));
    let both = json!({"max_msgs_per_subject": 2, "max_msgs": 3});
    let keep_two = api("PURGE", &json!({"filter": "s.a", "keep": 2}));
    let cases = [
        (two_each, vec![publish("s.a"), delete(3)], vec![1, 4]),
        (three, vec![publish("s.a"), delete(3)], vec![2, 4]),
        (json!({}), vec![publish("s.a"), keep_two, delete(3)], vec![1, 4]),
        // The surplus of the one limit would have the other evict the first message.
        (both, vec![publish("s.a"), delete(3), publish("s.c")], vec![1, 4, 5]),
    ];
    for (limits, steps, left) in cases {
        with_cluster(async move |cluster| {
            cluster.leave_behind(&limits).await;
            for step in steps {
                cluster.send(&step).await;
            }
            cluster.bring_back().await;
            cluster.assert_exactly(&left).await;
            let log = cluster.world.log();
            assert!(log.iter().any(|it| it.text.contains("Catchup for stream '$G > S' complete")));
        });
    }
}

#[test]
fn so_it_does_after_a_kill_at_any_write_of_the_catch_up() {
    for changes in (0..60).step_by(2) {
        with_cluster(async move |cluster| {
            let limits = json!({"max_msgs_per_subject": 2, "max_msgs": 3});
            cluster.leave_behind(&limits).await;
            for step in [publish("s.a"), delete(3), publish("s.c")] {
                cluster.send(&step).await;
            }
            cluster.bring_back().await;
            cluster.servers[2].0.die_after(changes, Death::Kill);
            cluster.world.sleep(5000 * MILLI).await;
            cluster.bring_back().await;
            cluster.assert_exactly(&[1, 4, 5]).await;
        });
    }
}
