//! What a kill or a power cut on all servers leaves of acknowledged messages.

use super::{Cluster, MILLI, SETTLE, leader, start, start_syncing, with_cluster};
use nats_server::base::fs::{Fault, Fs};
use nats_server::base::sim::Death;
use nats_testkit::nats;
use serde_json::json;
use std::path::Path;

/// The first process leaves the message unsynced, like one that is killed between write and sync.
#[test]
fn a_duplicate_that_is_acknowledged_after_a_kill_survives_a_power_cut() {
    with_cluster(async |cluster| {
        cluster.create(1).await;
        let (headers, payload) = ("NATS/1.0\r\nNats-Msg-Id: 1\r\n\r\n", "x".repeat(100_000));
        let sizes = format!("{} {}", headers.len(), headers.len() + payload.len());
        let publish = format!(
            "CONNECT {{\"headers\":true}}\r\nSUB r 1\r\nHPUB S r {sizes}\r\n{headers}{payload}\r\n"
        );
        for (ack, death) in [("\"seq\":1}", Death::Kill), ("duplicate", Death::PowerCut)] {
            assert!(cluster.exchange(0, 4222, &publish).await.contains(ack));
            for at in 0..3 {
                let process = cluster.servers[at].0.clone();
                process.die(death);
                cluster.servers[at] =
                    start_syncing(process.host().start(), "sync_interval: always").await;
            }
            cluster.world.sleep(SETTLE).await;
        }
        assert_eq!(cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await["state"]["messages"], 1);
    });
}

/// A reader that got it would skip the message that reuses its sequence after a power cut.
#[test]
fn with_sync_always_no_consumer_gets_a_message_before_it_is_durable() {
    for fails in [false, true] {
        with_cluster(async move |cluster| {
            for at in 0..3 {
                let process = cluster.servers[at].0.clone();
                process.die(Death::Kill);
                cluster.servers[at] =
                    start_syncing(process.host().start(), "sync_interval: always").await;
            }
            cluster.world.sleep(SETTLE).await;
            let at = leader(&cluster.create(1).await);
            let config = json!({"name": "C", "ack_policy": "none", "mem_storage": true,
                "inactive_threshold": 3_600_000_000_000_u64});
            let request = json!({"stream_name": "S", "config": config});
            cluster.ask("$JS.API.CONSUMER.CREATE.S.C", request).await;
            assert_eq!(cluster.publish().await, Some(1));
            if fails {
                // The message is in its stream, and the log is not written.
                cluster.servers[at].0.host().disk().fail_at(1, Fault::Freeze);
            }
            let text = "CONNECT {}\r\nSUB r 1\r\nPUB S r 3\r\nnew\r\n\
                        PUB $JS.API.CONSUMER.MSG.NEXT.S.C r 1\r\n2\r\n";
            let seen = nats::messages(cluster.exchange(at, 4222, text).await.as_bytes());
            let bodies: Vec<_> = seen.iter().map(|it| String::from_utf8_lossy(&it.body)).collect();
            let all = ["{}", r#"{"stream":"S","seq":2}"#, "new"];
            assert_eq!(bodies, all[..if fails { 1 } else { 3 }]);
        });
    }
}

#[test]
fn by_default_a_power_cut_on_all_servers_takes_no_message() {
    let restart = async |cluster: &mut Cluster, death| {
        cluster.servers.iter().for_each(|(process, _)| process.die(death));
        for at in 0..3 {
            cluster.servers[at] = start_syncing(cluster.servers[at].0.host().start(), "").await;
        }
        cluster.world.sleep(SETTLE).await;
    };
    for replicas in [1, 3] {
        with_cluster(async move |cluster| {
            restart(cluster, Death::Kill).await;
            let config = json!({"name": "S", "num_replicas": replicas}).to_string();
            let create = format!("PUB $JS.API.STREAM.CREATE.S r {}\r\n{config}\r\n", config.len());
            cluster.send(&create).await;
            cluster.send(&format!("PUB S 9000\r\n{}\r\n", "x".repeat(9000)).repeat(20)).await;
            restart(cluster, Death::PowerCut).await;
            let info = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await;
            assert_eq!(info["state"]["messages"], 20, "{info}");
        });
    }
}

/// The duration lets only the publisher's acknowledgement come before the sync.
#[test]
fn with_a_duration_a_power_cut_on_all_servers_takes_nothing_that_was_read_or_confirmed() {
    const GET: &str = "$JS.API.DIRECT.GET.S.S";
    const NEXT: &str = "$JS.API.CONSUMER.MSG.NEXT.S.C";
    const ACKED: &str = "confirm the ack";
    for last_step in [GET, NEXT, ACKED] {
        with_cluster(async move |cluster| {
            cluster.create(3).await;
            let config = json!({"durable_name": "C", "ack_policy": "explicit"});
            let request = json!({"stream_name": "S", "config": config});
            cluster.ask("$JS.API.CONSUMER.CREATE.S.C", request).await;
            let socket = cluster.client.env().net().connect("n0", 4222).await.unwrap();
            socket.write_all(b"CONNECT {\"headers\":true}\r\nSUB r 1\r\n").await.unwrap();
            let ask = async |subject: &str, body: &str| {
                socket.write_all(&nats::publish(subject, "r", "", body.as_bytes())).await.unwrap();
                let (mut seen, mut chunk) = (Vec::new(), [0; 4096]);
                while nats::messages(&seen).is_empty() {
                    let len = socket.read(&mut chunk).await.unwrap();
                    seen.extend_from_slice(&chunk[..len]);
                }
                cluster.world.sleep(20 * MILLI).await;
                nats::messages(&seen).remove(0)
            };
            // The first entries after a rest are always synced, so only the last round counts.
            for round in 1..=5 {
                assert_eq!(ask("S", &round.to_string()).await.json()["seq"], round);
                let read = ask(if last_step == GET { GET } else { NEXT }, "").await;
                assert_eq!(read.body, round.to_string().as_bytes());
                if last_step == ACKED {
                    ask(&read.reply, "+ACK").await;
                }
            }
            cluster.servers.iter().for_each(|(process, _)| process.die(Death::PowerCut));
            for at in 0..3 {
                cluster.servers[at] = start(cluster.servers[at].0.host().start()).await;
            }
            cluster.world.sleep(SETTLE).await;
            let stream = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await;
            assert_eq!(stream["state"]["messages"], 5, "{last_step}: {stream}");
            let consumer = cluster.ask("$JS.API.CONSUMER.INFO.S.C", json!({})).await;
            let [delivered, acked] =
                ["delivered", "ack_floor"].map(|it| &consumer[it]["stream_seq"]);
            assert!(last_step == GET || delivered == 5, "{consumer}");
            assert!(last_step != ACKED || acked == 5, "{consumer}");
        });
    }
}

fn cut_power_at_rest_and_start_two(setting: &'static str) {
    with_cluster(async move |cluster| {
        for at in 0..3 {
            cluster.servers[at].0.die(Death::Kill);
            cluster.servers[at] =
                start_syncing(cluster.servers[at].0.host().start(), setting).await;
        }
        cluster.world.sleep(SETTLE).await;
        cluster.create(3).await;
        assert_eq!(cluster.publish().await, Some(1));
        cluster.servers.iter().for_each(|(process, _)| process.die(Death::PowerCut));
        for at in 0..2 {
            cluster.servers[at] =
                start_syncing(cluster.servers[at].0.host().start(), setting).await;
        }
        cluster.world.sleep(SETTLE).await;
        assert_eq!(cluster.publish().await, Some(2), "two of three do not serve");
    });
}

#[test]
fn two_of_three_serve_after_a_power_cut_at_rest() {
    ["", "sync_interval: '1s'"].into_iter().for_each(cut_power_at_rest_and_start_two);
}

#[test]
fn messages_that_busy_replicas_have_not_written_yet_survive_a_kill() {
    with_cluster(async |cluster| {
        cluster.create(3).await;
        let written = |cluster: &Cluster| {
            let block = Path::new("/data/jetstream/$G/streams/S/msgs/1.blk");
            let bytes = cluster.servers[0].0.host().disk().read(block).unwrap();
            bytes.windows(5).filter(|it| it == b"hello").count()
        };
        let socket = cluster.client.env().net().connect("n0", 4222).await.unwrap();
        for before in [0, 20] {
            cluster.world.sleep(300 * MILLI).await;
            assert!(before == 0 || written(cluster) == before);
            for _ in 0..20 {
                socket.write_all(b"PUB S 5\r\nhello\r\n").await.unwrap();
                cluster.world.sleep(5 * MILLI).await;
            }
        }
        cluster.world.sleep(20 * MILLI).await;
        assert!(cluster.stream(0).state().messages == 40 && written(cluster) < 40);
        cluster.servers.iter().for_each(|(process, _)| process.die(Death::Kill));
        for at in 0..3 {
            cluster.servers[at] = start(cluster.servers[at].0.host().start()).await;
        }
        cluster.world.sleep(SETTLE).await;
        assert_eq!([0, 1, 2].map(|at| cluster.stream(at).state().messages), [40; 3]);
        assert_eq!(written(cluster), 40);
    });
}

#[test]
fn an_election_leaves_an_idle_stream_in_no_doubt_after_a_power_cut() {
    with_cluster(async |cluster| {
        let restart = async |cluster: &mut Cluster, death, count| {
            cluster.servers.iter().for_each(|(process, _)| process.die(death));
            for at in 0..count {
                let process = cluster.servers[at].0.host().start();
                cluster.servers[at] = start_syncing(process, "sync_interval: 1").await;
            }
            cluster.world.sleep(SETTLE).await;
        };
        restart(cluster, Death::Kill, 3).await;
        cluster.create(3).await;
        assert_eq!(cluster.publish().await, Some(1));
        let socket = cluster.client.env().net().connect("n0", 4222).await.unwrap();
        socket.write_all(b"PUB $JS.API.STREAM.LEADER.STEPDOWN.S r 0\r\n\r\n").await.unwrap();
        cluster.world.sleep(500 * MILLI).await;
        restart(cluster, Death::PowerCut, 2).await;
        assert_eq!(cluster.publish().await, Some(2));
    });
}

#[test]
fn a_group_that_is_created_while_all_servers_fail_gets_a_leader_by_an_ordinary_election() {
    for delay in [4, 8, 16, 32, 48, 52] {
        super::with_uneven_cluster(async move |cluster| {
            let socket = cluster.client.env().net().connect("n0", 4222).await.unwrap();
            let config = json!({"name": "S", "num_replicas": 3}).to_string();
            let create = format!("PUB $JS.API.STREAM.CREATE.S r {}\r\n{config}\r\n", config.len());
            socket.write_all(create.as_bytes()).await.unwrap();
            cluster.world.sleep(delay * MILLI).await;
            cluster.servers.iter().for_each(|(process, _)| process.die(Death::Kill));
            for at in 0..3 {
                cluster.servers[at] = start(cluster.servers[at].0.host().start()).await;
            }
            cluster.world.sleep(14_000 * MILLI).await;
            let streams = Vec::from_iter(cluster.servers.iter().filter_map(|(_, server)| {
                server.jetstream().unwrap().account("$G").unwrap().stream("S").ok()
            }));
            assert!(
                streams.iter().any(|it| it.leads()) || streams.is_empty() && delay < 16,
                "{delay}"
            );
        });
    }
}
