//! Leaders leave a silent server and a cut link soon, spread over the servers, and otherwise stay.

use super::{Cluster, MILLI, SETTLE, leader, start_syncing, with_cluster_in, with_uneven_cluster};
use nats_server::base::sim::{Death, Delay, Settings};
use nats_testkit::nats;
use serde_json::{Value, json};
use std::time::Duration;

impl Cluster {
    /// How many of the streams `S0`, `S1`... each server leads.
    fn leads(&self) -> [usize; 3] {
        [0, 1, 2].map(|at| {
            let streams = self.servers[at].1.jetstream().unwrap().account("$G").unwrap().streams();
            streams.iter().filter(|stream| stream.name != "S" && stream.leads()).count()
        })
    }

    async fn balancing(&self, at: usize) -> Value {
        let response = self.exchange(at, 8222, "GET /jsz?balancing=true HTTP/1.0\r\n\r\n").await;
        let mut jsz: Value =
            serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
        jsz["leader_balancing"].take()
    }

    /// Kills a server, and starts it with a setting once the others lead.
    pub async fn restart_with(&mut self, at: usize, setting: &str) {
        self.servers[at].0.die(Death::Kill);
        self.world.sleep(2000 * MILLI).await;
        self.servers[at] = start_syncing(self.servers[at].0.host().start(), setting).await;
    }

    /// The first answer, if it comes within 50 ms.
    async fn ask_briefly(&self, at: usize, subject: &str, body: &str) -> Option<nats::Message> {
        let socket = self.client.env().net().connect(&format!("n{at}"), 4222).await.unwrap();
        let text =
            format!("CONNECT {{}}\r\nSUB r 1\r\nPUB {subject} r {}\r\n{body}\r\n", body.len());
        socket.write_all(text.as_bytes()).await.unwrap();
        let (mut seen, mut chunk) = (Vec::new(), [0; 4096]);
        while let Some(Ok(len @ 1..)) =
            self.world.timeout(50 * MILLI, socket.read(&mut chunk)).await
        {
            seen.extend_from_slice(&chunk[..len]);
        }
        nats::messages(&seen).into_iter().next()
    }

    /// The time until a client of this server has an acknowledgement.
    async fn time_to_ack(&self, at: usize) -> Duration {
        let began = self.world.now();
        while self.ask_briefly(at, "S", "x").await.is_none_or(|it| it.json()["seq"].is_null()) {
            assert!(self.world.now() < began + SETTLE);
        }
        self.world.now() - began
    }
}

#[test]
fn a_silent_leader_is_replaced_within_two_seconds() {
    with_uneven_cluster(async |cluster| {
        cluster.create(3).await;
        for round in 0..6 {
            let at = leader(&cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await);
            cluster.world.sleep(round * 170 * MILLI).await;
            cluster.servers[at].0.set_paused(true);
            let pause = cluster.time_to_ack((at + 1) % 3).await;
            assert!(pause < 2000 * MILLI, "{pause:?}");
            for _ in 0..20 {
                let got =
                    cluster.ask_briefly((at + 1) % 3, "$JS.API.DIRECT.GET.S", r#"{"seq":1}"#).await;
                assert!(got.is_some_and(|it| it.body == b"x"));
            }
            cluster.servers[at].0.set_paused(false);
            cluster.world.sleep(SETTLE).await;
        }
    });
}

#[test]
fn a_longer_timeout_bears_a_longer_pause() {
    with_uneven_cluster(async |cluster| {
        for at in 0..3 {
            cluster.restart_with(at, "failover_timeout: '3s'").await;
            cluster.world.sleep(SETTLE).await;
        }
        let at = leader(&cluster.create(3).await);
        let terms = cluster.terms();
        cluster.servers[at].0.set_paused(true);
        cluster.world.sleep(2000 * MILLI).await;
        cluster.servers[at].0.set_paused(false);
        cluster.world.sleep(SETTLE).await;
        assert_eq!(cluster.terms(), terms);
    });
}

#[test]
fn distant_servers_with_slow_disks_hold_no_election() {
    let network = Delay { usual: 100 * MILLI, rare: 400 * MILLI, rare_one_in: 50 };
    with_cluster_in(Settings { network, ..Settings::default() }, async |cluster| {
        cluster.servers.iter().for_each(|(it, _)| it.host().set_sync_time(300 * MILLI));
        cluster.create(3).await;
        let terms = cluster.terms();
        for seq in 1..=10 {
            assert_eq!(cluster.publish().await, Some(seq));
        }
        assert_eq!(cluster.terms(), terms);
    });
}

#[test]
fn a_cut_link_settles_within_five_seconds() {
    with_uneven_cluster(async |cluster| {
        let at = leader(&cluster.create(3).await);
        cluster.cut(at, (at + 1) % 3);
        let pause = cluster.time_to_ack((at + 1) % 3).await;
        assert!(pause < 5000 * MILLI, "{pause:?}");
        let terms = cluster.terms();
        for at in 0..3 {
            assert!(cluster.acknowledges(at).await, "{at}");
        }
        assert_eq!(cluster.terms()[at], terms[at]);
    });
}

#[test]
fn a_replica_that_is_cut_off_answers_no_get_and_is_unhealthy() {
    for step in [0, 1] {
        with_uneven_cluster(async move |cluster| {
            let at = (leader(&cluster.create(3).await) + step) % 3;
            cluster.publish().await;
            (1..3).for_each(|step| cluster.cut(at, (at + step) % 3));
            cluster.world.sleep(3500 * MILLI).await;
            for api in ["DIRECT.GET.S", "STREAM.MSG.GET.S"].repeat(10) {
                let answer =
                    cluster.ask_briefly(at, &format!("$JS.API.{api}"), r#"{"seq":1}"#).await;
                let is_refusal = |it: nats::Message| {
                    it.body.is_empty() || it.json()["error"]["err_code"] == 10008
                };
                assert!(answer.is_none_or(is_refusal), "{api}");
            }
            let group = cluster.stream(at).replica().unwrap().group().unwrap();
            for _ in 0..20 {
                assert!(
                    !super::within(&cluster.servers[at].0, {
                        let it = group.clone();
                        async move { it.health().is_healthy }
                    })
                    .await
                );
                cluster.world.sleep(1000 * MILLI).await;
            }
            cluster.world.heal(cluster.servers[at].0.host());
            cluster.world.sleep(SETTLE).await;
            assert!(cluster.unhealthy().await.is_empty());
            // Only its own replica can answer now, and nobody confirms it.
            (1..3).for_each(|step| cluster.servers[(at + step) % 3].0.die(Death::Kill));
            let get =
                "CONNECT {\"headers\":true}\r\nSUB r 1\r\nPUB $JS.API.DIRECT.GET.S.S r 0\r\n\r\n";
            cluster.world.sleep(10 * MILLI).await;
            assert!(cluster.exchange(at, 4222, get).await.contains("500 Replica Not Current"));
        });
    }
}

#[test]
fn a_mirror_resumes_within_a_second_of_a_new_leader() {
    for death in [Death::Kill, Death::PowerCut] {
        with_uneven_cluster(async move |cluster| {
            for at in 0..3 {
                cluster.restart_with(at, "balance_leaders: false").await;
                cluster.world.sleep(SETTLE).await;
            }
            let at = leader(&cluster.create(3).await);
            let other = (at + 1) % 3;
            cluster.create_copy(json!({"name": "M", "mirror": {"name": "S"}}), other).await;
            cluster.publish().await;
            cluster.servers[at].0.die(death);
            cluster.time_to_ack(other).await;
            cluster.world.sleep(900 * MILLI).await;
            let account = cluster.servers[other].1.jetstream().unwrap().account("$G").unwrap();
            let last_seq = account.stream("M").unwrap().state().last_seq;
            assert!(last_seq >= 2 && last_seq == cluster.stream(other).state().last_seq);
        });
    }
}

#[test]
fn a_restarted_server_gets_its_share_of_leaders_and_then_nothing_moves() {
    with_uneven_cluster(async |cluster| {
        cluster.create_many(30).await;
        cluster.world.sleep(12 * SETTLE).await;
        cluster.restart_with(2, "").await;
        assert_eq!(cluster.leads()[0] + cluster.leads()[1], 30);
        cluster.world.sleep(45_000 * MILLI).await;
        assert_eq!(cluster.leads(), [10; 3]);
        let all = async || [cluster.balancing(0).await, cluster.balancing(1).await];
        let before = all().await;
        assert!(before[0]["off"].is_null() && before[0]["moves"].as_u64() > Some(0), "{before:?}");
        cluster.world.sleep(12 * SETTLE).await;
        assert_eq!((all().await, cluster.leads()), (before, [10; 3]));
    });
}

#[test]
fn a_server_that_does_not_balance_takes_nothing() {
    with_uneven_cluster(async |cluster| {
        cluster.create_many(12).await;
        cluster.restart_with(2, "balance_leaders: false").await;
        cluster.world.sleep(12 * SETTLE).await;
        assert_eq!(cluster.leads(), [6, 6, 0]);
        assert_eq!(
            cluster.balancing(2).await,
            json!({"off": "balance_leaders is false", "moves": 0})
        );
    });
}

#[test]
fn leaders_that_an_operator_chose_stay() {
    with_uneven_cluster(async |cluster| {
        cluster.create_many(4).await;
        for (n, server) in (0..4).flat_map(|n| [(n, "n0"), (n, "n1")]) {
            let request = json!({"placement": {"preferred": server}});
            cluster.ask(&format!("$JS.API.STREAM.LEADER.STEPDOWN.S{n}"), request).await;
        }
        cluster.world.sleep(12 * SETTLE).await;
        assert_eq!(cluster.leads(), [0, 4, 0]);
    });
}

#[test]
fn streams_that_take_what_servers_publish_are_balanced_too() {
    with_uneven_cluster(async |cluster| {
        for (name, subject, dest) in
            [("S0", "a.*", "b.{{wildcard(1)}}"), ("S1", "b.*", "c.$1"), ("S2", "c.*", "d.*")]
        {
            let republish = (name != "S2").then(|| json!({"src": subject, "dest": dest}));
            let config = json!({"name": name, "subjects": [subject], "republish": republish, "num_replicas": 3});
            assert!(
                cluster.ask(&format!("$JS.API.STREAM.CREATE.{name}"), config).await["error"]
                    .is_null()
            );
        }
        // The third server leads all, by elections.
        while cluster.leads() != [0, 0, 3] {
            for at in 0..2 {
                cluster.restart_with(at, "").await;
                cluster.world.sleep(5000 * MILLI).await;
            }
        }
        cluster.world.sleep(12 * SETTLE).await;
        assert_eq!(cluster.leads(), [1, 1, 1]);
    });
}
