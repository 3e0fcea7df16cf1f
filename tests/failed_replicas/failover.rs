//! A crashed leader is replaced at once, and a working one stays.

use super::{Cluster, MILLI, SETTLE, leader, with_cluster, with_cluster_in, with_uneven_cluster};
use nats_server::base::sim::{Death, Delay, Settings};
use nats_testkit::nats;
use serde_json::json;

impl Cluster {
    /// The stream's term on each server.
    pub fn terms(&self) -> [u64; 3] {
        [0, 1, 2].map(|at| self.stream(at).replica().unwrap().group().unwrap().term())
    }

    pub async fn create_many(&self, count: usize) {
        let create = |n| {
            (format!("STREAM.CREATE.S{n}"), json!({"name": format!("S{n}"), "num_replicas": 3}))
        };
        self.burst(0, &(0..count).map(create).collect::<Vec<_>>()).await;
    }

    pub fn cut(&self, one: usize, other: usize) {
        let (one, other) = (self.servers[one].0.host(), self.servers[other].0.host());
        self.world.cut(one, other);
        self.world.cut(other, one);
    }

    pub async fn acknowledges(&self, at: usize) -> bool {
        let seen = self.exchange(at, 4222, "CONNECT {}\r\nSUB r 1\r\nPUB S r 0\r\n\r\n").await;
        seen.contains("\"seq\"")
    }

    /// Kills one leader after the other. Each time, one election within `millis` replaces it.
    async fn fails_over_within(&mut self, millis: u32) {
        self.create(3).await;
        for _ in 0..6 {
            let at = leader(&self.ask("$JS.API.STREAM.INFO.S", json!({})).await);
            let terms = self.terms();
            self.servers[at].0.die(Death::Kill);
            self.world.sleep(millis * MILLI).await;
            assert!(self.acknowledges((at + 1) % 3).await);
            self.restart(at).await;
            assert_eq!(self.terms(), terms.map(|term| term + 1));
        }
    }
}

#[test]
fn a_confirmed_consumer_keeps_its_start_without_its_first_leader() {
    let delay = Delay { usual: 5 * MILLI, ..Delay::default() };
    with_cluster_in(Settings { job: delay, task: delay, ..Settings::default() }, async |cluster| {
        let stream_leader = leader(&cluster.create(3).await);
        // The response of the client's own server is the quickest.
        let own = (stream_leader + 1) % 3;
        let socket = cluster.client.env().net().connect(&format!("n{own}"), 4222).await.unwrap();
        socket.write_all(b"CONNECT {\"verbose\":false}\r\nSUB r 1\r\n").await.unwrap();
        let mut seen = Vec::new();
        for n in 0.. {
            let config = json!({"durable_name": format!("C{n}"), "deliver_policy": "new"});
            let body = json!({"stream_name": "S", "config": config}).to_string();
            let to = format!("$JS.API.CONSUMER.CREATE.S.C{n}");
            socket.write_all(&nats::publish(&to, "r", "", body.as_bytes())).await.unwrap();
            while nats::messages(&seen).len() <= n {
                let mut chunk = [0; 4096];
                let len = socket.read(&mut chunk).await.unwrap();
                seen.extend_from_slice(&chunk[..len]);
            }
            let first = leader(&nats::messages(&seen)[n].json());
            if first == own {
                (0..3).filter(|at| *at != first).for_each(|at| cluster.cut(first, at));
                assert!(cluster.acknowledges(stream_leader).await);
                cluster.servers[first].0.die(Death::Kill);
                cluster.world.heal(cluster.servers[first].0.host());
                cluster.restart(first).await;
                let info = cluster.ask(&format!("$JS.API.CONSUMER.INFO.S.C{n}"), json!({})).await;
                return assert_eq!(info["num_pending"], 1, "{info}");
            }
        }
    });
}

#[test]
fn a_killed_leader_is_replaced_without_a_timeout() {
    with_uneven_cluster(async |cluster| cluster.fails_over_within(300).await);
}

/// A route's reader leaves the entries to a task, which may run after the route has closed.
#[test]
fn the_last_entries_of_a_killed_leader_do_not_pass_for_signs_of_life() {
    let network = Delay { usual: 5 * MILLI, ..Delay::default() };
    let task = Delay { usual: MILLI / 10, rare: 120 * MILLI, rare_one_in: 15 };
    with_cluster_in(Settings { network, task, ..Settings::default() }, async |cluster| {
        cluster.create(3).await;
        // With a group in memory, no reader uses the disk itself.
        let config = json!({"name": "M", "num_replicas": 3, "storage": "memory"});
        cluster.ask("$JS.API.STREAM.CREATE.M", config).await;
        for round in 0..12 {
            let at = leader(&cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await);
            let socket = cluster.client.env().net().connect(&format!("n{at}"), 4222).await.unwrap();
            for _ in 0..30 {
                socket.write_all(b"PUB S 0\r\n\r\n").await.unwrap();
                cluster.world.sleep(2 * MILLI).await;
            }
            cluster.servers[at].0.die(Death::Kill);
            cluster.world.sleep(1500 * MILLI).await;
            assert!(cluster.acknowledges((at + 1) % 3).await, "round {round}");
            cluster.restart(at).await;
        }
    });
}

#[test]
fn distant_followers_do_not_split_the_vote() {
    let network = Delay { usual: 100 * MILLI, rare: 100 * MILLI, rare_one_in: 2 };
    let settings = Settings { network, ..Settings::default() };
    with_cluster_in(settings, async |cluster| cluster.fails_over_within(2000).await);
}

#[test]
fn a_follower_that_returns_causes_no_election() {
    with_cluster(async |cluster| {
        let at = (leader(&cluster.create(3).await) + 1) % 3;
        let (terms, process) = (cluster.terms(), cluster.servers[at].0.clone());
        (1..3).for_each(|step| cluster.cut(at, (at + step) % 3));
        cluster.world.sleep(SETTLE).await;
        cluster.world.heal(process.host());
        for is_paused in [false, true, false] {
            process.set_paused(is_paused);
            cluster.world.sleep(SETTLE).await;
        }
        for _ in 0..5 {
            cluster.world.reset_connections(process.host());
            cluster.world.sleep(SETTLE).await;
        }
        assert_eq!(cluster.terms(), terms);
        assert!(cluster.unhealthy().await.is_empty());
    });
}

#[test]
fn votes_in_the_shared_log_wait_for_a_sync_and_share_it() {
    with_cluster(async |cluster| {
        cluster.create_many(60).await;
        let at = leader(&cluster.create(3).await);
        let others =
            [1, 2].map(|step| cluster.stream((at + step) % 3).replica().unwrap().node().unwrap());
        let led = || {
            others.iter().flat_map(|it| it.groups.all()).filter(|it| it.status().is_leader).count()
        };
        let before = led();
        cluster.servers.iter().for_each(|(process, _)| process.host().set_sync_time(200 * MILLI));
        cluster.servers[at].0.die(Death::Kill);
        cluster.world.sleep(200 * MILLI).await;
        assert_eq!(led(), before);
        cluster.world.sleep(800 * MILLI).await;
        assert_eq!(led(), 62);
    });
}

#[test]
fn servers_that_all_restart_elect_their_leaders_without_a_timeout() {
    with_uneven_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.servers.iter().for_each(|(process, _)| process.die(Death::Kill));
        for at in 0..3 {
            cluster.servers[at] = super::start(cluster.servers[at].0.host().start()).await;
        }
        cluster.world.sleep(2000 * MILLI).await;
        let groups = cluster.stream(0).replica().unwrap().node().unwrap().groups.all();
        assert_eq!(groups.iter().filter_map(|group| group.leader()).count(), 2);
    });
}

#[test]
fn no_group_waits_for_a_timeout_when_a_bare_majority_returns() {
    with_uneven_cluster(async |cluster| {
        cluster.create_many(30).await;
        cluster.create(3).await;
        for gap in [0, 300, 3000] {
            // The stops overlap, so they leave hand-overs and elections unfinished.
            for (process, server) in cluster.servers.clone() {
                process.host().set_sync_time(25 * MILLI);
                process.spawn(async move { server.shutdown().await });
                cluster.world.sleep(gap * MILLI / 30).await;
            }
            cluster.world.sleep(SETTLE).await;
            cluster.servers.iter().for_each(|(process, _)| process.die(Death::Kill));
            // Two servers can split their votes, and the first may have asked in vain for long.
            for at in 0..2 {
                cluster.world.sleep(gap * MILLI).await;
                cluster.servers[at] = super::start(cluster.servers[at].0.host().start()).await;
            }
            cluster.world.sleep(3000 * MILLI).await;
            let groups = cluster.stream(0).replica().unwrap().node().unwrap().groups.all();
            assert_eq!(groups.iter().filter_map(|group| group.leader()).count(), 32, "{gap}");
            cluster.restart(2).await;
        }
    });
}

#[test]
fn a_leader_whose_clock_was_ahead_delays_no_redelivery() {
    const NEXT: &str = "$JS.API.CONSUMER.MSG.NEXT.S.C";
    const HOUR: i64 = 3_600_000_000_000;
    with_cluster(async |cluster| {
        cluster.create(3).await;
        let config = json!({"durable_name": "C", "ack_policy": "explicit"});
        let request = json!({"stream_name": "S", "config": config});
        let at = leader(&cluster.ask("$JS.API.CONSUMER.CREATE.S.C", request).await);
        cluster.publish().await;
        cluster.publish().await;
        cluster.servers[at].0.host().step_wall(HOUR);
        let first = cluster.request(NEXT, "2").await.unwrap();
        let nak = format!("-NAK {}", json!({"delay": HOUR}));
        cluster.request(&first.reply, &nak).await.unwrap();
        cluster.ask("$JS.API.CONSUMER.LEADER.STEPDOWN.S.C", json!({})).await;
        let again = cluster.request(NEXT, "2").await.expect("a redelivery").reply;
        assert!(again.contains("$JS.ACK.S.C.2.2."), "the NAK holds the first one back: {again}");
    });
}

#[test]
fn the_successors_of_a_leader_vary() {
    with_cluster(async |cluster| {
        let mut at = leader(&cluster.create(3).await);
        let mut hand_overs = std::collections::BTreeSet::new();
        for _ in 0..16 {
            cluster.ask("$JS.API.STREAM.LEADER.STEPDOWN.S", json!({})).await;
            let next = leader(&cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await);
            hand_overs.insert((std::mem::replace(&mut at, next), next));
        }
        assert!(hand_overs.len() > 3, "{hand_overs:?}");
    });
}
