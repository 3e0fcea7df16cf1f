//! A volume that is small, or that other programs fill.

use super::{Cluster, MILLI, SETTLE, leader, start, with_cluster, within};
use nats_server::base::sim::{Death, Host};
use serde_json::{Value, json};

const VOLUME: u64 = 16 << 20;
const PAYLOAD: usize = 100_000;

impl Cluster {
    fn hosts(&self) -> Vec<Host> {
        self.servers.iter().map(|(process, _)| process.host().clone()).collect()
    }

    /// Restarts all servers, after `meanwhile` has changed their hosts.
    async fn restart_all(&mut self, is_clean: bool, meanwhile: impl Fn(&Host)) {
        for (process, server) in self.servers.clone() {
            if is_clean {
                within(&process, async move { server.shutdown().await }).await;
            }
            process.die(Death::Kill);
        }
        for (at, host) in self.hosts().iter().enumerate() {
            meanwhile(host);
            self.servers[at] = start(host.start()).await;
        }
        self.world.sleep(SETTLE).await;
    }

    async fn publish_large(&self) -> Value {
        self.request("S", &"x".repeat(PAYLOAD)).await.map_or(Value::Null, |answer| answer.json())
    }

    /// Publishes large messages quickly, without asking for answers.
    async fn flood(&self, count: usize) {
        let texts = vec![format!("PUB S {PAYLOAD}\r\n{}\r\n", "x".repeat(PAYLOAD)); count];
        let socket = self.client.env().net().connect("n0", 4222).await.unwrap();
        for text in texts {
            socket.write_all(text.as_bytes()).await.unwrap();
            self.world.sleep(10 * MILLI).await;
        }
    }
}

fn with_small_volumes(test: impl AsyncFnOnce(&mut Cluster) + 'static) {
    with_cluster(async move |cluster| {
        cluster.restart_all(true, |host| host.set_volume(VOLUME)).await;
        test(cluster).await;
    });
}

fn keeps_the_secret(host: &Host) -> bool {
    host.disk().files().iter().any(|(_, bytes)| memchr::memmem::find(bytes, b"a secret").is_some())
}

fn assert_refused(answer: &Value) {
    let text = answer["error"]["description"].as_str().unwrap_or_default();
    assert!(answer["error"]["err_code"] == 10023 && text.ends_with("is full"), "{answer}");
}

#[test]
fn the_log_fits_beside_a_stream_at_the_storage_limit() {
    with_small_volumes(async |cluster| {
        let config = json!({"name": "S", "num_replicas": 3, "max_bytes": VOLUME / 2});
        cluster.ask("$JS.API.STREAM.CREATE.S", config).await;
        cluster.flood(300).await;
        assert_eq!(cluster.publish().await, Some(301));
        assert!(cluster.unhealthy().await.is_empty());
    });
}

#[test]
fn a_full_disk_refuses_messages_and_serves_all_else_also_after_a_restart() {
    for (replicas, is_clean) in [(1, false), (3, false), (3, true)] {
        with_small_volumes(async move |cluster| {
            cluster.create(replicas).await;
            cluster.flood(40).await;
            cluster.hosts().iter().for_each(|host| host.fill_disk(0, false));
            cluster.restart_all(is_clean, |host| host.fill_disk(0, false)).await;
            assert!(cluster.unhealthy().await.is_empty());
            // The Raft logs have made room by then.
            cluster.world.sleep(5 * SETTLE).await;
            cluster.hosts().iter().for_each(|host| host.fill_disk(0, false));
            cluster.world.sleep(2000 * MILLI).await;
            assert_refused(&cluster.publish_large().await);
            assert!(cluster.unhealthy().await.is_empty());
            let got = cluster.ask("$JS.API.STREAM.MSG.GET.S", json!({"seq": 40})).await;
            assert_eq!(got["message"]["seq"], 40, "{got}");
            assert_eq!(cluster.ask("$JS.API.STREAM.PURGE.S", json!({})).await["purged"], 40);
            assert_eq!(cluster.publish_large().await["seq"], 41);
        });
    }
}

#[test]
fn the_default_limit_of_a_start_on_a_full_disk_grows_with_the_room() {
    with_small_volumes(async |cluster| {
        cluster.create(3).await;
        cluster.flood(40).await;
        cluster.restart_all(false, |host| host.fill_disk(0, false)).await;
        cluster.hosts().iter().for_each(Host::free_disk);
        cluster.world.sleep(SETTLE).await;
        assert_eq!(cluster.publish_large().await["seq"], 41);
    });
}

/// A greedy neighbour takes the reserve, so that JetStream stops.
#[test]
fn a_follower_on_a_full_disk_catches_up_by_itself() {
    for is_greedy in [false, true] {
        with_small_volumes(async move |cluster| {
            let at = (leader(&cluster.create(3).await) + 1) % 3;
            cluster.hosts()[at].fill_disk(0, is_greedy);
            cluster.flood(40).await;
            assert_eq!(cluster.publish().await, Some(41));
            assert_eq!(cluster.servers[at].1.jetstream().is_none(), is_greedy);
            cluster.hosts()[at].free_disk();
            cluster.world.sleep(SETTLE).await;
            assert_eq!(cluster.stream(at).state().messages, 41);
            assert!(cluster.unhealthy().await.is_empty());
        });
    }
}

#[test]
fn a_leader_on_a_full_disk_hands_over() {
    with_small_volumes(async |cluster| {
        let at = leader(&cluster.create(3).await);
        cluster.hosts()[at].fill_disk(0, false);
        cluster.world.sleep(4000 * MILLI).await;
        assert_eq!(cluster.publish().await, Some(1));
    });
}

#[test]
fn a_leader_refuses_what_its_full_followers_could_not_store() {
    with_small_volumes(async |cluster| {
        let at = leader(&cluster.create(3).await);
        cluster.flood(40).await;
        // The followers' Raft logs have no room to give back after that.
        cluster.world.sleep(5 * SETTLE).await;
        [1, 2].iter().for_each(|next| cluster.hosts()[(at + next) % 3].fill_disk(0, false));
        cluster.world.sleep(2000 * MILLI).await;
        cluster.flood(40).await;
        assert_refused(&cluster.publish_large().await);
        assert_eq!(cluster.ask("$JS.API.STREAM.PURGE.S", json!({})).await["success"], true);
        assert!(cluster.publish().await.is_some());
    });
}

#[test]
fn an_idle_stream_keeps_no_log_and_causes_no_writes() {
    with_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.flood(10).await;
        cluster.world.sleep(10 * SETTLE).await;
        let disk = cluster.hosts()[0].disk();
        let before = disk.kill();
        assert!(before.used() < 11 * PAYLOAD as u64, "{}", before.used());
        cluster.world.sleep(20 * SETTLE).await;
        assert!(disk.holds_the_same(&before));
    });
}

#[test]
fn an_erased_message_leaves_all_disks_within_seconds() {
    with_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.send("PUB S 8\r\na secret\r\n").await;
        assert!(cluster.hosts().iter().all(keeps_the_secret));
        cluster.send("PUB $JS.API.STREAM.MSG.DELETE.S r 9\r\n{\"seq\":1}\r\n").await;
        cluster.world.sleep(2000 * MILLI).await;
        assert!(!cluster.hosts().iter().any(keeps_the_secret));
    });
}

#[test]
#[should_panic(expected = "no reads")]
fn known_issue_a_start_without_the_reserve_waits_for_room() {
    with_small_volumes(async |cluster| {
        cluster.create(3).await;
        assert_eq!(cluster.publish().await, Some(1));
        cluster.restart_all(true, |host| host.fill_disk(0, true)).await;
        let got = cluster.ask("$JS.API.STREAM.MSG.GET.S", json!({"seq": 1})).await;
        assert_eq!(got["message"]["seq"], 1, "no reads");
    });
}

#[test]
#[should_panic(expected = "no answer")]
fn known_issue_followers_that_fill_up_at_once_leave_a_purge_unanswered() {
    with_small_volumes(async |cluster| {
        let at = leader(&cluster.create(3).await);
        [1, 2].iter().for_each(|next| cluster.hosts()[(at + next) % 3].fill_disk(0, false));
        cluster.flood(40).await;
        assert!(!cluster.ask("$JS.API.STREAM.PURGE.S", json!({})).await.is_null(), "no answer");
    });
}

#[test]
#[should_panic(expected = "still there")]
fn known_issue_a_full_disk_keeps_a_purged_message_in_a_large_block() {
    with_small_volumes(async |cluster| {
        let at = leader(&cluster.create(1).await);
        cluster.send("PUB S 8\r\na secret\r\n").await;
        cluster.flood(60).await;
        let host = cluster.hosts().remove(at);
        host.fill_disk(0, false);
        assert_eq!(cluster.ask("$JS.API.STREAM.PURGE.S", json!({"seq": 2})).await["purged"], 1);
        cluster.world.sleep(6 * SETTLE).await;
        assert!(!keeps_the_secret(&host), "still there");
    });
}
