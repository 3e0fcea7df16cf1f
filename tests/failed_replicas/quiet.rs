//! Idle groups send no heartbeats of their own, and still notice what heartbeats would show.

use super::{Cluster, MILLI, SETTLE, illegal_transition, leader, with_uneven_cluster};
use serde_json::{Value, json};

impl Cluster {
    /// How many messages a server has received over its routes.
    pub async fn routed_to(&self, at: usize) -> u64 {
        let response = self.exchange(at, 8222, "GET /routez HTTP/1.0\r\n\r\n").await;
        let routez: Value =
            serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
        routez["routes"].as_array().unwrap().iter().map(|it| it["in_msgs"].as_u64().unwrap()).sum()
    }

    async fn messages_per_second(&self) -> u64 {
        let before = self.routed_to(0).await;
        self.world.sleep(SETTLE).await;
        (self.routed_to(0).await - before) / SETTLE.as_secs()
    }

    /// How many followers the stream's leader has heard within two seconds.
    async fn active_followers(&self) -> usize {
        let info = self.ask("$JS.API.STREAM.INFO.S", json!({})).await;
        let followers = info["cluster"]["replicas"].as_array().unwrap().iter();
        followers.filter(|peer| peer["active"].as_u64().unwrap() < 2_000_000_000).count()
    }
}

#[test]
fn idle_groups_share_one_beat_and_stay_healthy() {
    with_uneven_cluster(async |cluster| {
        cluster.create_many(60).await;
        cluster.create(3).await;
        for seq in 1..=3 {
            // Its leaders are balanced by then.
            cluster.world.sleep(12 * SETTLE).await;
            let (terms, rate) = (cluster.terms(), cluster.messages_per_second().await);
            // Eight of them are pulses.
            assert!(rate < 23, "{rate} messages a second");
            cluster.stays_healthy().await;
            assert_eq!(cluster.active_followers().await, 2);
            assert_eq!((cluster.publish().await, cluster.terms()), (Some(seq), terms));
            cluster.restart(seq as usize - 1).await;
        }
    });
}

#[test]
fn a_paused_leader_of_a_quiet_group_is_replaced_and_follows_afterwards() {
    with_uneven_cluster(async |cluster| {
        let at = leader(&cluster.create(3).await);
        cluster.servers[at].0.set_paused(true);
        cluster.world.sleep(10_000 * MILLI).await;
        assert!(cluster.acknowledges((at + 1) % 3).await);
        cluster.servers[at].0.set_paused(false);
        cluster.world.sleep(SETTLE).await;
        assert_eq!(cluster.stream(at).state().last_seq, 1);
        assert!(cluster.unhealthy().await.is_empty());
    });
}

#[test]
fn the_beats_of_its_server_do_not_hide_a_failed_follower() {
    with_uneven_cluster(async |cluster| {
        cluster.create_many(10).await;
        let at = leader(&cluster.create(3).await);
        cluster.inject((at + 1) % 3, illegal_transition).await;
        assert_eq!(cluster.active_followers().await, 1);
        cluster.inject((at + 2) % 3, illegal_transition).await;
        let info = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await;
        assert!(info["cluster"]["leader"].is_null(), "{info}");
    });
}
