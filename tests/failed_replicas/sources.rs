//! A source copies each message once, also if its origin gives a sequence to a second one.

use super::{Cluster, MILLI, SETTLE, leader, with_cluster, with_uneven_cluster};
use nats_server::base::sim::Death;
use nats_server::store::stream::StoredMessage;
use serde_json::{Value, json};
use std::path::Path;

impl Cluster {
    /// Publishes a message for each letter, without waiting for a sync.
    async fn publish_letters(&self, letters: &str) {
        let socket = self.client.env().net().connect("n0", 4222).await.unwrap();
        for letter in letters.chars() {
            socket.write_all(format!("PUB S 1\r\n{letter}\r\n").as_bytes()).await.unwrap();
            self.world.sleep(10 * MILLI).await;
        }
    }

    /// The payloads of a stream on the first server, once it has settled.
    async fn letters_of(&self, name: &str) -> String {
        self.world.sleep(2 * SETTLE).await;
        let account = self.servers[0].1.jetstream().unwrap().account("$G").unwrap();
        let (stream, mut found) = (account.stream(name).unwrap(), StoredMessage::default());
        let letter = |seq| {
            stream.lock().store.get_mut().load(seq, &mut found).unwrap();
            char::from(found.payload()[0])
        };
        (1..=stream.state().last_seq).map(letter).collect()
    }

    /// Creates a stream with three replicas that reads `S`, and has the server `at` lead it.
    pub async fn create_copy(&self, mut config: Value, at: usize) {
        config["num_replicas"] = 3.into();
        let name = config["name"].as_str().unwrap().to_owned();
        if leader(&self.ask(&format!("$JS.API.STREAM.CREATE.{name}"), config).await) != at {
            let request = json!({"placement": {"preferred": format!("n{at}")}});
            self.ask(&format!("$JS.API.STREAM.LEADER.STEPDOWN.{name}"), request).await;
        }
    }
}

#[test]
fn a_source_goes_on_after_the_restore_of_its_origin() {
    for (retention, later) in [("limits", ""), ("limits", "xy"), ("workqueue", "xy")] {
        with_cluster(async move |cluster| {
            let config = json!({"name": "S", "num_replicas": 3, "retention": retention});
            cluster.ask("$JS.API.STREAM.CREATE.S", config.clone()).await;
            cluster.publish_letters("ab").await;
            let backup = cluster.back_up().await;
            cluster.create_copy(json!({"name": "ALL", "sources": [{"name": "S"}]}), 0).await;
            cluster.publish_letters(later).await;
            assert_eq!(cluster.letters_of("ALL").await, format!("ab{later}"));
            let upload = cluster.replace_by(&backup).await;
            cluster.send(&format!("PUB {upload} r 0\r\n\r\n")).await;
            cluster
                .send(&format!(
                    "PUB $JS.API.STREAM.UPDATE.S r {}\r\n{config}\r\n",
                    config.to_string().len()
                ))
                .await;
            cluster.publish_letters("cde").await;
            assert_eq!(cluster.letters_of("ALL").await, format!("ab{later}cde"));
            // The backup's configuration makes no successor pass for a restored one.
            let same = cluster.ask("$JS.API.STREAM.CREATE.S", config).await;
            assert_eq!(same["config"]["metadata"].as_object().unwrap().len(), 3, "{same}");
            cluster.send("PUB $JS.API.STREAM.DELETE.S r 0\r\n\r\n").await;
            cluster.ask("$JS.API.STREAM.CREATE.S", backup.0["config"].clone()).await;
            cluster.publish_letters("fgh").await;
            cluster.world.sleep(4 * SETTLE).await;
            assert_eq!(cluster.letters_of("ALL").await, format!("ab{later}cdefgh"));
        });
    }
}

#[test]
fn a_source_reads_the_backup_of_another_stream_from_its_start() {
    with_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.publish_letters("abc").await;
        let backup = cluster.back_up().await;
        cluster.send("PUB $JS.API.STREAM.DELETE.S r 0\r\n\r\n").await;
        cluster.create(3).await;
        cluster.create_copy(json!({"name": "ALL", "sources": [{"name": "S"}]}), 0).await;
        cluster.publish_letters("xy").await;
        assert_eq!(cluster.letters_of("ALL").await, "xy");
        let upload = cluster.replace_by(&backup).await;
        cluster.send(&format!("PUB {upload} r 0\r\n\r\n")).await;
        assert_eq!(cluster.letters_of("ALL").await, "xyabc");
    });
}

/// The new messages come before the source returns, or after it.
#[test]
fn a_source_copies_what_its_origin_stores_after_a_power_cut() {
    for pause in [SETTLE / 10, 4 * SETTLE] {
        with_cluster(async move |cluster| {
            let origin = leader(&cluster.create(1).await);
            let other = (origin + 1) % 3;
            cluster.create_copy(json!({"name": "ALL", "sources": [{"name": "S"}]}), other).await;
            cluster.create_copy(json!({"name": "M", "mirror": {"name": "S"}}), other).await;
            cluster.publish_letters("ab").await;
            cluster.publish_letters("stuvwxyz").await;
            // Then the server's log has dropped its copy.
            cluster.world.sleep(SETTLE).await;
            let process = cluster.servers[origin].0.clone();
            process.die(Death::PowerCut);
            // The origin loses messages that were read, as one of upstream's can.
            let block = Path::new("/data/jetstream/$G/streams/S/msgs/1.blk");
            process.host().disk().truncate(block, 64).unwrap();
            cluster.servers[origin] = super::start(process.host().start()).await;
            cluster.world.sleep(pause).await;
            assert_eq!(cluster.stream(origin).state().last_seq, 2);
            cluster.publish_letters("cdefghijkl").await;
            assert_eq!(cluster.letters_of("ALL").await, "abstuvwxyzcdefghijkl");
            let mirror = cluster.ask("$JS.API.STREAM.INFO.M", json!({})).await["mirror"].take();
            let error = mirror["error"]["description"].as_str().unwrap_or_default();
            assert!(error.contains("has lost messages"), "{mirror}");
        });
    }
}

/// The source's next leader does not know when the origin had stored the last message.
#[test]
fn a_new_leader_of_a_source_copies_what_its_origin_stores_after_a_power_cut() {
    for later in ["cd", "cdefghijkl"] {
        with_cluster(async move |cluster| {
            let origin = leader(&cluster.create(1).await);
            let config = json!({"name": "ALL", "sources": [{"name": "S"}]});
            cluster.create_copy(config, origin).await;
            cluster.publish_letters("ab").await;
            cluster.world.sleep(5 * SETTLE).await;
            cluster.publish_letters("stuvwxyz").await;
            let process = cluster.servers[origin].0.clone();
            process.die(Death::PowerCut);
            let block = Path::new("/data/jetstream/$G/streams/S/msgs/1.blk");
            process.host().disk().truncate(block, 64).unwrap();
            cluster.servers[origin] = super::start(process.host().start()).await;
            cluster.world.sleep(SETTLE / 10).await;
            cluster.publish_letters(later).await;
            assert_eq!(cluster.letters_of("ALL").await, format!("abstuvwxyz{later}"));
        });
    }
}

/// The source asks for new consumers meanwhile, and gets their answers only afterwards.
#[test]
fn a_source_whose_disk_stalls_copies_each_message_once() {
    for seconds in [12, 15, 18, 22, 26, 45] {
        with_uneven_cluster(async move |cluster| {
            let origin = leader(&cluster.create(1).await);
            let config = json!({"name": "ALL", "sources": [{"name": "S"}]});
            let at = leader(&cluster.ask("$JS.API.STREAM.CREATE.ALL", config).await);
            assert_ne!(origin, at);
            let socket =
                cluster.client.env().net().connect(&format!("n{origin}"), 4222).await.unwrap();
            for count in 0..600 {
                if count == 20 {
                    cluster.servers[at].0.host().stall_disk(seconds * 1000 * MILLI);
                }
                socket.write_all(b"PUB S 1\r\nx\r\n").await.unwrap();
                cluster.world.sleep(100 * MILLI).await;
            }
            cluster.world.sleep(2 * SETTLE).await;
            let info = cluster.ask("$JS.API.STREAM.INFO.ALL", json!({})).await;
            assert_eq!(info["state"]["messages"], 600, "after {seconds} s");
        });
    }
}

/// At the old position it would skip the successor's first messages, and so have it remove them.
#[test]
fn the_consumer_of_an_operator_skips_nothing_of_a_recreated_origin() {
    // In a long pause the source finds no consumer. A short one it does not notice.
    for (retention, pause) in [("interest", SETTLE), ("workqueue", SETTLE), ("interest", MILLI)] {
        with_cluster(async move |cluster| {
            let socket = cluster.client.env().net().connect("n0", 4222).await.unwrap();
            let request = async |to: &str, body: &str| {
                let text = format!("PONG\r\nPUB $JS.API.{to} r {}\r\n{body}\r\n", body.len());
                socket.write_all(text.as_bytes()).await.unwrap();
                cluster.world.sleep(50 * MILLI).await;
            };
            let create = async || {
                let origin = json!({"name": "S", "num_replicas": 3, "retention": retention});
                request("STREAM.CREATE.S", &origin.to_string()).await;
                cluster.world.sleep(pause).await;
                let config = json!({
                    "durable_name": "C", "deliver_subject": "to", "ack_policy": "flow_control",
                    "idle_heartbeat": 1_000_000_000,
                });
                let consumer = json!({"stream_name": "S", "config": config});
                request("CONSUMER.CREATE.S.C", &consumer.to_string()).await;
            };
            create().await;
            let source = json!({"name": "S", "consumer": {"name": "C", "deliver_subject": "to"}});
            let copy = json!({"name": "ALL", "num_replicas": 3, "sources": [source]});
            request("STREAM.CREATE.ALL", &copy.to_string()).await;
            cluster.publish_letters("ab").await;
            assert_eq!(cluster.letters_of("ALL").await, "ab");
            // The next leader has had no delivery, so it sees no gap in their numbers.
            request("STREAM.LEADER.STEPDOWN.ALL", "").await;
            cluster.world.sleep(SETTLE).await;

            request("STREAM.DELETE.S", "").await;
            create().await;
            cluster.publish_letters("cde").await;
            assert_eq!(cluster.letters_of("ALL").await, "abcde", "{retention}, {pause:?}");
        });
    }
}

#[test]
fn a_mirror_takes_nothing_of_a_recreated_origin() {
    for (restarts, purges) in [(false, false), (true, false), (true, true)] {
        with_cluster(async move |cluster| {
            cluster.create(3).await;
            cluster.create_copy(json!({"name": "M", "mirror": {"name": "S"}}), 0).await;
            cluster.publish_letters("ab").await;
            assert_eq!(cluster.letters_of("M").await, "ab");
            cluster.request("$JS.API.STREAM.DELETE.S", "").await;
            cluster.create(3).await;
            if purges {
                cluster.publish_letters("stu").await;
                cluster.request("$JS.API.STREAM.PURGE.S", "").await;
            }
            for at in (0..3).filter(|_| restarts) {
                cluster.restart(at).await;
            }
            cluster.publish_letters("wxyz").await;
            cluster.world.sleep(6 * SETTLE).await;
            assert_eq!(cluster.letters_of("M").await, "ab");
            let info = cluster.ask("$JS.API.STREAM.INFO.M", json!({})).await;
            let told = info["mirror"]["error"]["description"].as_str().unwrap_or_default();
            assert!(told.contains("this mirror has stopped"), "{info}");
        });
    }
}

#[test]
fn an_empty_mirror_follows_a_recreated_origin() {
    with_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.create_copy(json!({"name": "M", "mirror": {"name": "S"}}), 0).await;
        cluster.request("$JS.API.STREAM.DELETE.S", "").await;
        cluster.create(3).await;
        cluster.publish_letters("ab").await;
        cluster.world.sleep(6 * SETTLE).await;
        assert_eq!(cluster.letters_of("M").await, "ab");
        assert!(cluster.ask("$JS.API.STREAM.INFO.M", json!({})).await["mirror"]["error"].is_null());
    });
}

#[test]
fn a_copy_through_another_api_goes_on_within_four_seconds_of_a_failover() {
    with_cluster(async |cluster| {
        for at in 0..3 {
            cluster.restart_with(at, "domain: D, balance_leaders: false").await;
        }
        cluster.world.sleep(SETTLE).await;
        cluster.create_copy(json!({"name": "S"}), 1).await;
        let origin = json!({"name": "S", "external": {"api": "$JS.D.API"}});
        cluster.create_copy(json!({"name": "M", "mirror": origin}), 0).await;
        // The consumer is on the server that led when it began.
        cluster.publish_letters("a").await;
        assert_eq!(cluster.letters_of("M").await, "a");
        cluster.servers[1].0.die(Death::Kill);
        cluster.world.sleep(1000 * MILLI).await;
        cluster.publish_letters("b").await;
        cluster.world.sleep(3000 * MILLI).await;
        let account = cluster.servers[0].1.jetstream().unwrap().account("$G").unwrap();
        assert_eq!(account.stream("M").unwrap().state().last_seq, 2);
    });
}

#[test]
fn a_mirror_has_an_error_only_if_the_backup_of_its_origin_is_older() {
    for (later, error) in [("", None), ("x", Some("has lost messages"))] {
        with_cluster(async move |cluster| {
            cluster.create(3).await;
            cluster.create_copy(json!({"name": "M", "mirror": {"name": "S"}}), 0).await;
            cluster.publish_letters("ab").await;
            assert_eq!(cluster.letters_of("M").await, "ab");
            cluster.request("$JS.API.STREAM.PURGE.S", "").await;
            let backup = cluster.back_up().await;
            cluster.publish_letters(later).await;
            let upload = cluster.replace_by(&backup).await;
            cluster.send(&format!("PUB {upload} r 0\r\n\r\n")).await;
            cluster.publish_letters("cd").await;
            assert!(cluster.letters_of("M").await.ends_with('d'));
            let info = cluster.ask("$JS.API.STREAM.INFO.M", json!({})).await;
            let told = info["mirror"]["error"]["description"].as_str();
            assert_eq!(told.is_some(), error.is_some(), "{info}");
            assert!(told.zip(error).is_none_or(|(told, error)| told.contains(error)), "{info}");
        });
    }
}
