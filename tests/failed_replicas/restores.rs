//! A restored stream outlasts the end of the only server that has its messages.

use super::{Cluster, MILLI, SETTLE, with_cluster_in};
use nats_server::base::sim::{Death, Delay, Settings};
use nats_testkit::nats;
use serde_json::{Value, json};

/// The request that restores `S`, and its archive.
pub(super) struct Backup(pub Value, Vec<u8>);

impl Cluster {
    pub(super) async fn back_up(&self) -> Backup {
        let (subject, body) = ("$JS.API.STREAM.SNAPSHOT.S", br#"{"deliver_subject":"d"}"#);
        let archive = self.first_payload(subject, body, "d").await;
        let head = self.ask(subject, json!({"deliver_subject": "nobody"})).await;
        Backup(json!({"config": head["config"], "state": head["state"]}), archive)
    }

    /// Deletes `S`, and uploads the backup. Returns the subject on which an empty message ends that.
    pub(super) async fn replace_by(&self, Backup(request, archive): &Backup) -> String {
        self.send("PUB $JS.API.STREAM.DELETE.S r 0\r\n\r\n").await;
        let request = request.to_string();
        let answer = self.first_payload("$JS.API.STREAM.RESTORE.S", request.as_bytes(), "r").await;
        let answer: Value = serde_json::from_slice(&answer).unwrap();
        let upload = answer["deliver_subject"].as_str().unwrap();
        self.first_payload(upload, archive, "r").await;
        upload.to_owned()
    }

    /// Publishes, and returns the first payload that arrives on `awaited`.
    async fn first_payload(&self, subject: &str, body: &[u8], awaited: &str) -> Vec<u8> {
        let socket = self.client.env().net().connect("n0", 4222).await.unwrap();
        socket.write_all(format!("CONNECT {{}}\r\nSUB {awaited} 1\r\n").as_bytes()).await.unwrap();
        self.world.sleep(50 * MILLI).await;
        socket.write_all(&nats::publish(subject, "r", "", body)).await.unwrap();
        let (mut seen, mut chunk) = (Vec::new(), [0; 4096]);
        while let Some(Ok(len @ 1..)) =
            self.world.timeout(500 * MILLI, socket.read(&mut chunk)).await
        {
            seen.extend(&chunk[..len]);
        }
        nats::messages(&seen).remove(0).body
    }
}

#[test]
fn a_confirmed_restore_outlasts_the_server_that_took_the_archive() {
    let network = Delay { usual: 5 * MILLI, rare: 5 * MILLI, rare_one_in: 2 };
    with_cluster_in(Settings { network, ..Settings::default() }, async |cluster| {
        cluster.create(3).await;
        assert_eq!(cluster.publish().await, Some(1));
        let upload = cluster.replace_by(&cluster.back_up().await).await;
        let socket = cluster.client.env().net().connect("n0", 4222).await.unwrap();
        let last_chunk = format!("CONNECT {{}}\r\nSUB r 1\r\nPUB {upload} r 0\r\n\r\n");
        socket.write_all(last_chunk.as_bytes()).await.unwrap();
        let stream = |at: usize| cluster.servers[at].1.jetstream()?.account("$G")?.stream("S").ok();
        let has_it = |at: &usize| stream(*at).is_some_and(|it| it.state().messages == 1);
        while (0..3).filter(has_it).count() == 0 {
            cluster.world.sleep(MILLI).await;
        }
        let founder = (0..3).find(has_it).unwrap();
        let (mut seen, mut chunk) = (Vec::new(), [0; 4096]);
        while nats::messages(&seen).is_empty() {
            let len = socket.read(&mut chunk).await.unwrap();
            seen.extend(&chunk[..len]);
        }
        assert_eq!(nats::messages(&seen)[0].json()["state"]["messages"], 1);

        cluster.servers[founder].0.die(Death::Kill);
        let host = cluster.servers[founder].0.host().clone();
        host.replace_disk(Default::default());
        cluster.world.sleep(SETTLE).await;
        cluster.servers[founder] = super::start(host.start()).await;
        cluster.world.sleep(SETTLE).await;
        assert_eq!(cluster.publish().await, Some(2));
        assert_eq!([0, 1, 2].map(|at| cluster.stream(at).state().messages), [2; 3]);
    });
}

#[test]
fn no_empty_replica_leads_after_the_restoring_server_has_died() {
    restore_and_kill(1, Death::Kill, false);
    restore_and_kill(1, Death::PowerCut, false);
}

#[test]
fn no_empty_replica_leads_after_its_own_restart() {
    restore_and_kill(1, Death::Kill, true);
    restore_and_kill(0, Death::Kill, true);
}

/// Kills the restoring server as soon as two logs have so many entries.
fn restore_and_kill(entries: u64, death: Death, restarts_others: bool) {
    let network = Delay { usual: 5 * MILLI, rare: 5 * MILLI, rare_one_in: 2 };
    with_cluster_in(Settings { network, ..Settings::default() }, async move |cluster| {
        cluster.create(3).await;
        assert_eq!(cluster.publish().await, Some(1));
        let backup = cluster.back_up().await;
        let upload = cluster.replace_by(&backup).await;
        let socket = cluster.client.env().net().connect("n0", 4222).await.unwrap();
        socket.write_all(format!("PUB {upload} r 0\r\n\r\n").as_bytes()).await.unwrap();
        let stream = |at: usize| cluster.servers[at].1.jetstream()?.account("$G")?.stream("S").ok();
        let status = |at: usize| Some(stream(at)?.replica()?.group()?.status());
        let end = cluster.world.now() + SETTLE;
        while (0..3).filter_map(status).filter(|it| it.last.1 >= entries).count() < 2 {
            assert!(cluster.world.now() < end);
            cluster.world.sleep(MILLI / 20).await;
        }
        let founder =
            (0..3).find(|at| stream(*at).is_some_and(|it| it.state().messages == 1)).unwrap();
        cluster.servers[founder].0.die(death);
        for at in (0..3).filter(|at| restarts_others && *at != founder) {
            cluster.world.sleep(50 * MILLI).await;
            cluster.servers[at].0.die(Death::Kill);
            cluster.servers[at] = super::start(cluster.servers[at].0.host().start()).await;
        }
        cluster.world.sleep(SETTLE).await;
        cluster.servers[founder] = super::start(cluster.servers[founder].0.host().start()).await;
        // It can take three elections.
        cluster.world.sleep(3 * SETTLE).await;
        assert!(cluster.unhealthy().await.is_empty());
        assert_eq!([0, 1, 2].map(|at| cluster.stream(at).state().messages), [1; 3]);
        assert_eq!(cluster.publish().await, Some(2));
    });
}
