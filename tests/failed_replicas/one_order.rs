//! A replica holds what its log says, whatever its clock, its table or its restarts.

use super::{Cluster, SETTLE, leader, start, with_cluster};
use nats_server::base::fs::Fs;
use nats_server::base::sim::Death;
use nats_server::jetstream::group::Owner;
use nats_testkit::nats;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

const AGE: Duration = Duration::from_secs(600);
const AGE_NS: i64 = AGE.as_nanos() as i64;

impl Cluster {
    /// Creates or updates a stream with three replicas, and returns its information.
    async fn configure(&self, verb: &str, mut config: Value) -> Value {
        config["name"] = json!("S");
        config["num_replicas"] = json!(3);
        let info = self.ask(&format!("$JS.API.STREAM.{verb}.S"), config).await;
        assert!(info["config"].is_object(), "{info}");
        info
    }

    /// Creates the stream, and returns a follower that is not the server of the clients.
    async fn follower_of(&self, config: Value) -> usize {
        if leader(&self.configure("CREATE", config).await) == 1 { 2 } else { 1 }
    }

    async fn add(&self, count: usize) {
        self.send(&"PUB S 1\r\nx\r\n".repeat(count)).await;
    }

    /// The first sequence and the number of messages of each replica.
    fn extents(&self) -> [(u64, u64); 3] {
        [0, 1, 2].map(|at| self.stream(at).state()).map(|it| (it.first_seq, it.messages))
    }

    async fn stop(&self, at: usize) {
        let (process, server) = self.servers[at].clone();
        super::within(&process, async move { server.shutdown().await }).await;
        self.world.sleep(SETTLE).await;
    }

    async fn publish_with(&self, subject: &str, headers: &str, body: &str) -> Value {
        let headers = format!("NATS/1.0\r\n{headers}\r\n\r\n");
        let (len, total) = (headers.len(), headers.len() + body.len());
        let text = format!(
            "CONNECT {{\"headers\":true}}\r\nSUB r 1\r\nHPUB {subject} r {len} {total}\r\n{headers}{body}\r\n"
        );
        nats::messages(self.exchange(0, 4222, &text).await.as_bytes())[0].json()
    }
}

#[test]
fn a_limit_that_is_raised_while_a_replica_is_down_removes_nothing_there() {
    let limits =
        [("max_age", AGE_NS), ("max_msgs", 20), ("max_bytes", 800), ("max_msgs_per_subject", 10)];
    // With a snapshot, the replica gets the messages without their entries.
    for ((limit, low), by_snapshot) in limits.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        with_cluster(async move |cluster| {
            let away = cluster.follower_of(json!({limit: low})).await;
            cluster.add(10).await;
            cluster.stop(away).await;
            cluster.configure("UPDATE", json!({limit: 100 * low})).await;
            cluster.add(50).await;
            cluster.world.sleep(AGE).await;
            for at in (0..3).filter(|at| by_snapshot && *at != away) {
                cluster.stop(at).await;
                cluster.servers[at].0.die(Death::Kill);
                cluster.servers[at] = start(cluster.servers[at].0.host().start()).await;
                cluster.world.sleep(SETTLE).await;
            }
            cluster.restart(away).await;
            assert_eq!(cluster.extents(), [(1, 60); 3], "{limit}, by snapshot: {by_snapshot}");
            cluster.restart(away).await;
            assert_eq!(cluster.extents(), [(1, 60); 3], "{limit} after a kill");
        });
    }
}

#[test]
fn a_limit_that_was_low_for_a_while_removes_the_same_from_a_replica_that_was_down() {
    with_cluster(async |cluster| {
        let away = cluster.follower_of(json!({})).await;
        cluster.add(10).await;
        cluster.stop(away).await;
        let info = cluster.configure("UPDATE", json!({"max_msgs": 4})).await;
        assert_eq!(info["state"]["messages"], 4, "the response shows the effect");
        cluster.add(2).await;
        cluster.configure("UPDATE", json!({})).await;
        cluster.add(5).await;
        for _ in 0..2 {
            cluster.restart(away).await;
            assert_eq!(cluster.extents(), [(9, 9); 3]);
        }
    });
}

#[test]
fn a_replica_that_was_down_stores_each_message_under_the_subject_of_its_time() {
    with_cluster(async |cluster| {
        let to = |subject| json!({"subject_transform": {"src": "S", "dest": subject}});
        let away = cluster.follower_of(to("first")).await;
        cluster.stop(away).await;
        for config in [to("second"), json!({}), to("third")] {
            cluster.add(1).await;
            cluster.configure("UPDATE", config).await;
        }
        cluster.restart(away).await;
        let wish = json!({"placement": {"preferred": format!("n{away}")}});
        cluster.ask("$JS.API.STREAM.LEADER.STEPDOWN.S", wish).await;
        let info = cluster.ask("$JS.API.STREAM.INFO.S", json!({"subjects_filter": ">"})).await;
        assert_eq!(leader(&info), away);
        assert_eq!(info["state"]["subjects"], json!({"first": 1, "second": 1, "S": 1}));
    });
}

#[test]
fn messages_expire_by_the_clock_of_the_leader() {
    for (storage, step_ns) in [("file", AGE_NS), ("memory", AGE_NS), ("file", -10 * AGE_NS)] {
        with_cluster(async move |cluster| {
            let config = json!({"storage": storage, "max_age": AGE_NS, "allow_msg_ttl": true});
            let follower = cluster.follower_of(config).await;
            cluster.add(2).await;
            cluster.publish_with("S", "Nats-TTL: 200s", "").await;
            cluster.servers[follower].0.host().step_wall(step_ns);
            cluster.add(1).await;
            assert_eq!(cluster.extents(), [(1, 4); 3]);
            cluster.restart(follower).await;
            assert_eq!(cluster.extents(), [(1, 4); 3], "after a start");
            cluster.world.sleep(AGE / 4).await;
            assert_eq!(cluster.extents(), [(1, 3); 3]);
            cluster.world.sleep(AGE).await;
            assert_eq!(cluster.extents(), [(5, 0); 3]);
            cluster.restart(follower).await;
            assert_eq!(cluster.extents(), [(5, 0); 3], "nothing comes back");
        });
    }
}

#[test]
fn a_replica_that_has_lost_a_block_fetches_it_again() {
    for (block, is_bucket) in [(1, false), (2, false), (1, true), (2, true)] {
        with_cluster(async move |cluster| {
            // The blocks of such a small stream hold three of these messages.
            let history = if is_bucket { 100 } else { -1 };
            let config = json!({"max_bytes": 100_000, "max_msgs_per_subject": history});
            let at = cluster.follower_of(config).await;
            cluster.send(&format!("PUB S 9969\r\n{}\r\n", "x".repeat(9969)).repeat(8)).await;
            // Its snapshot takes the messages out of its log, and the next one outdates its index.
            cluster.restart_cleanly(at).await;
            cluster.add(1).await;
            cluster.servers[at].0.die(Death::Kill);
            let folder = Path::new("/data/jetstream/$G/streams/S/msgs");
            let disk = cluster.servers[at].0.host().disk();
            disk.remove_file(&folder.join(format!("{block}.blk"))).unwrap();
            cluster.restart(at).await;
            assert_eq!(cluster.extents(), [(1, 9); 3], "block {block}, bucket: {is_bucket}");
        });
    }
}

impl Cluster {
    /// Takes a message out of one replica, without an entry.
    async fn lose(&self, at: usize, seq: u64) {
        let stream = self.stream(at);
        let lose = async move { stream.lock().store.get_mut().remove(seq).unwrap() };
        assert!(super::within(&self.servers[at].0, lose).await);
    }

    /// Whether each replica has a message.
    fn have(&self, seq: u64) -> [bool; 3] {
        let load = |at| self.stream(at).lock().store.get_mut().load(seq, &mut Default::default());
        [0, 1, 2].map(|at| load(at).is_ok())
    }
}

#[test]
fn a_loss_does_not_get_into_a_snapshot() {
    with_cluster(async |cluster| {
        let at = cluster.follower_of(json!({})).await;
        let batch = format!("PUB S 8000\r\n{}\r\n", "x".repeat(8000)).repeat(1100);
        cluster.send(&batch.repeat(2)).await;
        cluster.restart_cleanly(at).await;
        cluster.add(1).await;
        cluster.servers[at].0.die(Death::Kill);
        let block = Path::new("/data/jetstream/$G/streams/S/msgs/2.blk");
        cluster.servers[at].0.host().disk().remove_file(block).unwrap();
        cluster.servers[at] = start(cluster.servers[at].0.host().start()).await;
        // This is what a large log leads to when it is replayed.
        let snapshot = |cluster: &Cluster| cluster.stream(at).replica().unwrap().snapshot();
        while cluster.servers[at]
            .1
            .jetstream()
            .unwrap()
            .account("$G")
            .is_none_or(|it| !it.stream("S").is_ok_and(|stream| stream.is_replicated()))
        {
            cluster.world.sleep(super::MILLI / 10).await;
        }
        while cluster.stream(at).state().messages < 2201 {
            assert_eq!(snapshot(cluster), None);
            cluster.world.sleep(super::MILLI).await;
        }
        cluster.world.sleep(SETTLE).await;
        assert!(snapshot(cluster).is_some());
    });
}

#[test]
fn a_follower_with_as_many_but_other_messages_is_repaired() {
    with_cluster(async |cluster| {
        let at = cluster.follower_of(json!({})).await;
        cluster.add(5).await;
        for server in 0..3 {
            cluster.lose(server, if server == at { 2 } else { 3 }).await;
        }
        // The snapshots take the messages out of the logs.
        cluster.restart_cleanly(at).await;
        assert_eq!([cluster.have(2), cluster.have(3)], [[true; 3], [false; 3]]);
        let metrics = cluster.exchange(at, 8222, "GET /metrics HTTP/1.0\r\n\r\n").await;
        let value = |name| metrics.lines().find(|it| it.starts_with(name))?.rsplit(' ').next();
        assert_eq!(value("nats_stream_mismatches_total"), Some("1"));
        assert_eq!(value("nats_stream_damaged"), Some("0"));
    });
}

#[test]
fn a_loss_is_found_without_a_restart_while_a_limit_removes_messages() {
    for (is_leader, storage) in [(false, "file"), (true, "file"), (true, "memory")] {
        with_cluster(async move |cluster| {
            let config = json!({"max_msgs": 10_000, "storage": storage});
            let at =
                (leader(&cluster.configure("CREATE", config).await) + usize::from(!is_leader)) % 3;
            cluster.add(10_000).await;
            cluster.lose(at, 9000).await;
            for _ in 0..15 {
                cluster.add(10).await;
                cluster.world.sleep(2 * SETTLE).await;
            }
            assert_eq!(cluster.extents(), [(151, 10_000); 3], "leader: {is_leader}, {storage}");
            assert_eq!(cluster.have(9000), [true; 3]);
            assert!(cluster.unhealthy().await.is_empty());
        });
    }
}

#[test]
fn a_stream_that_is_scaled_to_one_replica_goes_by_its_own_limits_again() {
    with_cluster(async |cluster| {
        cluster.configure("CREATE", json!({})).await;
        cluster.add(10).await;
        let config = json!({"name": "S", "num_replicas": 1, "max_msgs": 3, "max_age": AGE_NS});
        cluster.ask("$JS.API.STREAM.UPDATE.S", config).await;
        let state = async || cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await["state"].take();
        assert_eq!(state().await["messages"], 3);
        cluster.world.sleep(AGE).await;
        assert_eq!(state().await["messages"], 0);
    });
}

#[test]
fn a_consumer_keeps_its_choice_of_the_last_of_each_subject() {
    for (replicas, is_killed) in [(1, false), (1, true), (3, false), (3, true)] {
        with_cluster(async move |cluster| {
            let config = json!({"name": "S", "subjects": ["s.*"], "num_replicas": replicas});
            cluster.ask("$JS.API.STREAM.CREATE.S", config).await;
            let put = |value: &str| format!("PUB s.{} 2\r\n{value}\r\n", &value[..1]);
            cluster.send(&["z0", "a0", "b0", "a1", "b1"].map(put).concat()).await;
            let config = json!({
                "durable_name": "C", "ack_policy": "none",
                "deliver_policy": "last_per_subject", "filter_subject": "s.*",
            });
            let request = json!({"stream_name": "S", "config": config});
            cluster.ask("$JS.API.CONSUMER.CREATE.S.C", request).await;
            cluster.send(&["a2", "a3"].map(put).concat()).await;
            for value in ["z0", "a1", "b1", "a2", "a3"] {
                let next = cluster.request("$JS.API.CONSUMER.MSG.NEXT.S.C", "1").await.unwrap();
                assert_eq!(String::from_utf8_lossy(&next.body), value);
                for at in (0..3).filter(|_| ["z0", "a1"].contains(&value)) {
                    match is_killed {
                        true => cluster.restart(at).await,
                        false => cluster.restart_cleanly(at).await,
                    }
                }
            }
        });
    }
}

#[test]
fn the_id_of_a_message_that_nobody_wanted_outlasts_a_kill() {
    for replicas in [1, 3] {
        with_cluster(async move |cluster| {
            let config = json!({
                "name": "S", "num_replicas": replicas, "retention": "interest",
                "duplicate_window": 10 * AGE_NS,
            });
            cluster.ask("$JS.API.STREAM.CREATE.S", config).await;
            cluster.publish_with("S", "Nats-Msg-Id: 1", "").await;
            for at in 0..3 {
                cluster.restart(at).await;
            }
            let ack = cluster.publish_with("S", "Nats-Msg-Id: 1", "").await;
            assert_eq!(ack, json!({"stream": "S", "seq": 1, "duplicate": true}));
            let info = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await;
            assert_eq!(info["state"]["messages"], 0);
        });
    }
}

#[test]
fn a_full_stream_takes_a_rollup_that_makes_its_own_room() {
    for (limit, max) in [("max_bytes", 1150), ("max_msgs", 3)] {
        with_cluster(async move |cluster| {
            let config = json!({
                "subjects": ["s.*"], limit: max, "discard": "new", "allow_rollup_hdrs": true,
            });
            cluster.configure("CREATE", config).await;
            let large = format!("PUB s.large 500\r\n{}\r\n", "x".repeat(500));
            cluster.send(&format!("{large}{large}PUB s.small 0\r\n\r\n")).await;
            let roll_up =
                async |subject| cluster.publish_with(subject, "Nats-Rollup: sub", "").await;
            assert_eq!(roll_up("s.new").await["error"]["err_code"], 10077, "it replaces nothing");
            assert_eq!(roll_up("s.large").await["seq"], 4);
            assert_eq!(cluster.extents(), [(3, 2); 3]);
        });
    }
}
