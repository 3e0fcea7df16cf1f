//! A stream's name is not free while its servers can still acknowledge messages.

use super::{Cluster, MILLI, SETTLE, waits, with_cluster};
use nats_server::base::sim::Death;
use nats_testkit::nats;
use serde_json::{Value, json};

const STREAM_OFFLINE: u64 = 10194;
const DELETE: &str = "$JS.API.STREAM.DELETE.T";

impl Cluster {
    /// Starts three servers, of which the last one alone has the stream `T` and does not lead the meta group.
    async fn with_only_copy(&mut self) {
        waits::begin(self, 3).await;
        assert_eq!(self.create_on("n2").await["did_create"], true);
        self.operate("META.LEADER.STEPDOWN", json!({"placement": {"preferred": "n0"}})).await;
    }

    async fn create_on(&self, server: &str) -> Value {
        let config = json!({"name": "T", "placement": {"tags": [server]}});
        self.ask("$JS.API.STREAM.CREATE.T", config).await
    }

    /// Sends a request as a user of the system account, and returns what comes back.
    pub(super) async fn operate(&self, request: &str, body: Value) -> String {
        let (login, body) = (r#"CONNECT {"user":"admin","pass":"x"}"#, body.to_string());
        let publish = format!("PUB $JS.API.{request} r {}\r\n{body}\r\n", body.len());
        self.exchange(0, 4222, &format!("{login}\r\nSUB r 1\r\n{publish}")).await
    }

    /// Cuts these servers off from the others, and asks for the deletion before anybody has noticed.
    async fn delete_behind_cut(&self, away: &[usize]) {
        for other in (0..self.servers.len()).filter(|at| !away.contains(at)) {
            away.iter().for_each(|at| self.cut(*at, other));
        }
        let deleted = self.ask(DELETE, json!({})).await;
        assert_ne!(deleted["success"], true);
    }

    async fn mend_links(&self) {
        self.servers.iter().for_each(|(process, _)| self.world.heal(process.host()));
        self.world.sleep(3 * SETTLE).await;
    }
}

fn assert_waits_for(answer: &Value, server: &str) {
    assert_eq!(answer["error"]["err_code"], STREAM_OFFLINE, "{answer}");
    assert!(answer["error"]["description"].as_str().unwrap().contains(server), "{answer}");
}

#[test]
fn an_only_copy_is_not_deleted_while_its_server_is_down() {
    with_cluster(async |cluster| {
        cluster.with_only_copy().await;
        assert_eq!(cluster.ask("T", json!({})).await["seq"], 1);
        cluster.servers[2].0.die(Death::Kill);
        cluster.world.sleep(100 * MILLI).await;
        assert_waits_for(&cluster.ask(DELETE, json!({})).await, "n2");
        cluster.servers[2] = waits::start(cluster.servers[2].0.host().start(), 3).await;
        cluster.world.sleep(SETTLE).await;
        assert_eq!(cluster.ask("T", json!({})).await["seq"], 2);
        assert_eq!(cluster.ask(DELETE, json!({})).await["success"], true);
    });
}

#[test]
fn a_name_stays_taken_until_the_server_confirms_also_over_restarts() {
    with_cluster(async |cluster| {
        cluster.with_only_copy().await;
        cluster.delete_behind_cut(&[2]).await;
        for at in [0, 1] {
            assert_waits_for(&cluster.create_on("n1").await, "n2");
            let (process, server) = cluster.servers[at].clone();
            super::within(&process, async move { server.shutdown().await }).await;
            process.die(Death::Kill);
            cluster.servers[at] = waits::start(process.host().start(), 3).await;
            cluster.world.sleep(SETTLE).await;
        }
        assert_eq!(cluster.create_on("n1").await["error"]["err_code"], STREAM_OFFLINE);
        cluster.mend_links().await;
        assert_eq!(cluster.create_on("n1").await["did_create"], true);
        assert!(cluster.unhealthy().await.is_empty());
    });
}

#[test]
fn the_removal_of_its_server_ends_a_deletion() {
    with_cluster(async |cluster| {
        cluster.with_only_copy().await;
        cluster.delete_behind_cut(&[2]).await;
        assert_waits_for(&cluster.ask("$JS.API.STREAM.INFO.T", json!({})).await, "n2");
        cluster.operate("SERVER.REMOVE", json!({"peer": "n2"})).await;
        assert_eq!(cluster.create_on("n1").await["did_create"], true);
    });
}

#[test]
fn two_of_three_replicas_hold_the_name_among_five_servers() {
    with_cluster(async |cluster| {
        waits::begin(cluster, 5).await;
        let config = json!({"name": "T", "num_replicas": 3});
        cluster.ask("$JS.API.STREAM.CREATE.T", config).await;
        cluster.operate("META.LEADER.STEPDOWN", json!({"placement": {"preferred": "n0"}})).await;
        let has_it = |at: &usize| {
            cluster.servers[*at].1.jetstream().unwrap().account("$G").unwrap().stream("T").is_ok()
        };
        let away = Vec::from_iter((1..5).filter(has_it).take(2));
        cluster.delete_behind_cut(&away).await;
        assert_waits_for(&cluster.create_on("n0").await, &format!("n{}", away[0]));
        cluster.mend_links().await;
        assert_eq!(cluster.create_on("n0").await["did_create"], true);
    });
}

#[test]
fn requests_that_follow_a_deletion_without_waiting_keep_their_order() {
    with_cluster(async |cluster| {
        cluster.create(1).await;
        let requests = [("DELETE", ""), ("DELETE", ""), ("CREATE", r#"{"name":"S"}"#)];
        let mut text = "CONNECT {}\r\nSUB r.* 1\r\n".to_owned();
        for (n, (verb, body)) in requests.into_iter().enumerate() {
            text += &format!("PUB $JS.API.STREAM.{verb}.S r.{n} {}\r\n{body}\r\n", body.len());
        }
        let mut answers = nats::messages(cluster.exchange(0, 4222, &text).await.as_bytes());
        answers.sort_by(|one, other| one.subject.cmp(&other.subject));
        let [deleted, missing, created] = &answers[..] else { panic!("{answers:?}") };
        assert_eq!(deleted.json()["success"], true);
        assert_eq!(missing.json()["error"]["err_code"], 10059);
        assert_eq!(created.json()["did_create"], true);
    });
}
