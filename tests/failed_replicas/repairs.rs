//! A repair fetches what is damaged from whichever replica has it, and destroys nothing.

use super::{Cluster, MILLI, SETTLE, leader, start, with_cluster, within};
use nats_server::base::fs::Fs;
use nats_server::base::sim::Death;
use nats_server::store::file::hash::KeyedHash;
use nats_server::store::file::record::{self, HEADER_LEN, Record};
use nats_server::store::stream::StoredMessage;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const COUNT: u64 = 12;

fn file(name: &str) -> PathBuf {
    Path::new("/data/jetstream/$G/streams/S").join(name)
}

/// The subject and payload of a message. One flipped bit turns the subject `s.010` into `s.01`.
fn message(seq: u64) -> (String, String) {
    (format!("s.0{seq}"), format!("value {seq}"))
}

impl Cluster {
    /// Creates a stream with three replicas and [`COUNT`] messages. Returns its leader.
    async fn fill(&self, mut config: Value) -> usize {
        (config["name"], config["num_replicas"]) = (json!("S"), json!(3));
        config["subjects"] = json!(["s.*"]);
        let info = self.ask("$JS.API.STREAM.CREATE.S", config).await;
        let publish =
            |(subject, body): (_, String)| format!("PUB {subject} {}\r\n{body}\r\n", body.len());
        self.send(&String::from_iter((1..=COUNT).map(message).map(publish))).await;
        leader(&info)
    }

    /// A clean stop, which leaves no message in the log.
    async fn shut_down(&self, at: usize) {
        let (process, server) = self.servers[at].clone();
        within(&process, async move { server.shutdown().await }).await;
        process.die(Death::Kill);
    }

    async fn bring_up(&mut self, servers: &[usize]) {
        for &at in servers {
            self.servers[at] = start(self.servers[at].0.host().start()).await;
        }
        self.world.sleep(SETTLE).await;
    }

    /// Changes the record of a message in a server's file.
    fn change_record(&self, at: usize, seq: u64, change: impl FnOnce(&mut Vec<u8>)) {
        let (disk, path) = (self.servers[at].0.host().disk(), file("msgs/1.blk"));
        let (mut block, mut offset) = (disk.read(&path).unwrap(), 0);
        let len = loop {
            match Record::decode_unverified(&block[offset..]).unwrap() {
                record if record.seq == seq => break record.len,
                record => offset += record.len,
            }
        };
        let mut record = block[offset..][..len].to_vec();
        change(&mut record);
        block.splice(offset..offset + len, record);
        disk.write(&path, &block, 0o600).unwrap();
    }

    fn damage(&self, at: usize, seq: u64) {
        self.change_record(at, seq, |record| record[HEADER_LEN + 6] ^= 1);
    }

    /// Asserts that a replica has all messages as they were published, but for the `absent` ones.
    #[track_caller]
    fn assert_has_all(&self, at: usize, absent: &[u64]) {
        let (stream, mut found) = (self.stream(at), StoredMessage::default());
        for seq in 1..=COUNT {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let loaded = stream.lock().store.get_mut().load(seq, &mut found);
            let loaded = loaded.ok().map(|()| (text(found.subject()), text(found.payload())));
            assert_eq!(loaded, (!absent.contains(&seq)).then(|| message(seq)), "{seq} on n{at}");
        }
        let (state, left) = (stream.state(), COUNT - absent.len() as u64);
        assert_eq!((state.messages, state.num_subjects), (left, left), "n{at}");
    }

    /// The servers that have logged a repair, each with the number of messages that it has stored.
    fn repairs(&self) -> Vec<(String, u64)> {
        let repair = |source: &str, text: &str| {
            let count = text.split_once("is repaired with ")?.1.split(' ').next()?.parse().ok()?;
            Some((source.to_owned(), count))
        };
        let mut all = Vec::from_iter(
            self.world.log_after(0).iter().filter_map(|it| repair(&it.source, &it.text)),
        );
        all.sort();
        all
    }
}

#[test]
fn replicas_that_are_damaged_in_different_places_repair_each_other() {
    for has_index in [true, false] {
        with_cluster(async move |cluster| {
            cluster.fill(json!({})).await;
            for (at, seqs) in [[1, 5], [5, 7], [7, COUNT]].into_iter().enumerate() {
                cluster.shut_down(at).await;
                seqs.into_iter().for_each(|seq| cluster.damage(at, seq));
                if !has_index {
                    cluster.servers[at]
                        .0
                        .host()
                        .disk()
                        .remove_file(&file("msgs/index.db"))
                        .unwrap();
                }
            }
            cluster.bring_up(&[0, 1, 2]).await;
            (0..3).for_each(|at| cluster.assert_has_all(at, &[]));
            assert!(
                cluster.repairs().iter().all(|(_, count)| *count <= 2),
                "{:?}",
                cluster.repairs()
            );
            assert_eq!(cluster.ask("s.1", json!({})).await["seq"], COUNT + 1);
            assert!(cluster.unhealthy().await.is_empty());
        });
    }
}

#[test]
fn a_message_is_given_up_only_when_no_replica_has_it() {
    for is_sound_on_last in [true, false] {
        with_cluster(async move |cluster| {
            cluster.fill(json!({})).await;
            for at in 0..3 {
                cluster.shut_down(at).await;
                if at < 2 || !is_sound_on_last {
                    cluster.damage(at, 5);
                }
            }
            cluster.bring_up(&[0, 1]).await;
            cluster.world.sleep(4 * SETTLE).await;
            cluster.bring_up(&[2]).await;
            (0..3).for_each(|at| {
                cluster.assert_has_all(at, if is_sound_on_last { &[] } else { &[5] })
            });
            assert_eq!(cluster.ask("s.1", json!({})).await["seq"], COUNT + 1);
            assert!(cluster.unhealthy().await.is_empty());
        });
    }
}

#[test]
fn each_replica_reports_the_messages_that_were_given_up() {
    for has_index in [true, false] {
        with_cluster(async move |cluster| {
            cluster.fill(json!({})).await;
            cluster.ask("$JS.API.STREAM.MSG.DELETE.S", json!({"seq": 6, "no_erase": true})).await;
            for at in 0..3 {
                cluster.shut_down(at).await;
                [5, 6].into_iter().for_each(|seq| cluster.damage(at, seq));
                if !has_index {
                    let disk = cluster.servers[at].0.host().disk();
                    disk.remove_file(&file("msgs/index.db")).unwrap();
                }
            }
            cluster.bring_up(&[0, 1, 2]).await;
            // This one has never seen the damage, and the others have restarted.
            cluster.restart_cleanly(0).await;
            cluster.restart(1).await;
            let host = cluster.servers[2].0.host().clone();
            cluster.servers[2].0.die(Death::Kill);
            host.replace_disk(Default::default());
            cluster.bring_up(&[2]).await;
            for at in 0..3 {
                let lost = cluster.stream(at).info().state.lost.map(|lost| lost.msgs);
                assert_eq!(lost, Some(vec![5]), "n{at}, index: {has_index}");
                assert_eq!(cluster.metric(at, "nats_stream_lost_messages").await, 1);
            }
            cluster.ask("$JS.API.STREAM.PURGE.S", json!({})).await;
            assert!((0..3).all(|at| cluster.stream(at).info().state.lost.is_none()));
        });
    }
}

#[test]
fn two_damaged_replicas_go_on_without_the_third() {
    with_cluster(async |cluster| {
        cluster.fill(json!({})).await;
        cluster.ask("$JS.API.STREAM.MSG.DELETE.S", json!({"seq": 5, "no_erase": true})).await;
        for at in 0..3 {
            cluster.shut_down(at).await;
        }
        for (at, seq) in [(0, 4), (1, 8)] {
            cluster.damage(at, seq);
            cluster.damage(at, seq + 1);
            cluster.servers[at].0.host().disk().remove_file(&file("msgs/index.db")).unwrap();
        }
        cluster.bring_up(&[0, 1]).await;
        (0..2).for_each(|at| cluster.assert_has_all(at, &[5]));
        assert_eq!(cluster.ask("s.1", json!({})).await["seq"], COUNT + 1);
    });
}

#[test]
fn a_replica_keeps_its_sound_messages_during_its_repair() {
    with_cluster(async |cluster| {
        let at = (cluster.fill(json!({})).await + 1) % 3;
        cluster.shut_down(at).await;
        cluster.damage(at, 5);
        cluster.servers[at] = start(cluster.servers[at].0.host().start()).await;
        let (disk, end) = (cluster.servers[at].0.host().disk(), cluster.world.now() + SETTLE / 3);
        while cluster.world.now() < end {
            let block = disk.read(&file("msgs/1.blk")).unwrap_or_default();
            assert!(memchr::memmem::find(&block, b"value 12").is_some());
            cluster.world.sleep(MILLI).await;
        }
        cluster.assert_has_all(at, &[]);
        assert_eq!(cluster.repairs(), [(format!("n{at}"), 1)]);
    });
}

#[test]
fn a_flipped_length_does_not_give_a_value_to_another_key() {
    for (is_killed, history) in [(true, 5), (true, 1), (false, 5)] {
        with_cluster(async move |cluster| {
            let at = (cluster.fill(json!({"max_msgs_per_subject": history})).await + 1) % 3;
            match is_killed {
                true => cluster.servers[at].0.die(Death::Kill),
                false => cluster.shut_down(at).await,
            }
            cluster.change_record(at, 10, |record| record[HEADER_LEN - 2] ^= 1);
            cluster.bring_up(&[at]).await;
            cluster.assert_has_all(at, &[]);
            assert!(cluster.unhealthy().await.is_empty());
        });
    }
}

#[test]
fn other_content_under_a_sound_checksum_is_replaced() {
    with_cluster(async |cluster| {
        let at = cluster.fill(json!({})).await;
        cluster.shut_down(at).await;
        cluster.change_record(at, 5, |record| {
            let time_ns = Record::decode_unverified(record).unwrap().time_ns;
            let hash = KeyedHash::for_block("S", 1);
            record.clear();
            record::append_message(record, &hash, 5, time_ns, b"s.06", b"", b"forged!").unwrap();
        });
        cluster.bring_up(&[at]).await;
        (0..3).for_each(|at| cluster.assert_has_all(at, &[]));
        assert_eq!(cluster.repairs(), [(format!("n{at}"), 1)]);
    });
}

#[test]
fn one_replica_does_not_bring_a_message_back_to_two_that_have_restarted() {
    for last_to_start in 0..3 {
        with_cluster(async move |cluster| {
            cluster.fill(json!({})).await;
            for at in 1..3 {
                let stream = cluster.stream(at);
                let remove = async move { stream.lock().store.get_mut().remove(5).unwrap() };
                assert!(within(&cluster.servers[at].0, remove).await);
            }
            // The first server misses no entry, or a snapshot could remove the message without a repair.
            for at in [1, 2, 0] {
                cluster.shut_down(at).await;
            }
            for at in (1..=3).map(|after| (last_to_start + after) % 3) {
                cluster.world.sleep(SETTLE / 3).await;
                cluster.servers[at] = start(cluster.servers[at].0.host().start()).await;
            }
            cluster.world.sleep(2 * SETTLE).await;
            (0..3).for_each(|at| cluster.assert_has_all(at, &[5]));
            assert_eq!(cluster.repairs(), [("n0".to_owned(), 0)]);
        });
    }
}

#[test]
fn an_unwanted_message_whose_tombstone_is_lost_needs_no_repair() {
    with_cluster(async |cluster| {
        let config = json!({"name": "S", "num_replicas": 3, "retention": "interest"});
        let at = (leader(&cluster.ask("$JS.API.STREAM.CREATE.S", config).await) + 1) % 3;
        let message = "HPUB S 28 28\r\nNATS/1.0\r\nNats-Msg-Id: 1\r\n\r\n\r\n";
        cluster.send(&format!("CONNECT {{\"headers\":true}}\r\n{message}")).await;
        cluster.servers[at].0.die(Death::Kill);
        let (disk, path) = (cluster.servers[at].0.host().disk(), file("msgs/1.blk"));
        let block = disk.read(&path).unwrap();
        disk.write(&path, &block[..Record::decode_unverified(&block).unwrap().len], 0o600).unwrap();
        cluster.bring_up(&[at]).await;
        let state = cluster.stream(at).state();
        assert_eq!((state.last_seq, state.messages), (1, 0));
        assert_eq!(cluster.repairs(), []);
    });
}
