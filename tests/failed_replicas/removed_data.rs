//! Purged, expired and erased messages leave the blocks of every replica in time.

use super::{Cluster, MILLI, SETTLE, leader, start, with_cluster, within};
use nats_server::base::sim::Death;
use serde_json::{Value, json};
use std::time::Duration;

const PROMISED: Duration = Duration::from_secs(180);

/// The servers whose blocks have this text.
fn holders(cluster: &Cluster, text: &str) -> usize {
    let has = |at: &usize| {
        cluster.servers[*at].0.host().disk().files().iter().any(|(path, content)| {
            path.starts_with("/data/jetstream/$G/streams/S/msgs")
                && memchr::memmem::find(content, text.as_bytes()).is_some()
        })
    };
    (0..3).filter(has).count()
}

async fn create(cluster: &Cluster, mut config: Value) -> usize {
    (config["name"], config["subjects"]) = (json!("S"), json!(["s.*"]));
    config["num_replicas"] = json!(3);
    leader(&cluster.ask("$JS.API.STREAM.CREATE.S", config).await)
}

fn request(subject: &str, body: &Value) -> String {
    format!("PUB $JS.API.STREAM.{subject}.S r {}\r\n{body}\r\n", body.to_string().len())
}

const SECRET: &str = "PUB s.secret 6\r\nhidden\r\n";
const OTHER: &str = "PUB s.other 5\r\nstays\r\n";

#[test]
fn purged_messages_leave_a_block_that_stays() {
    let purges = [json!({"filter": "s.secret"}), json!({"keep": 9}), json!({"seq": 2})];
    for (purge, is_killed) in purges.into_iter().zip([true, false, true]) {
        with_cluster(async move |cluster| {
            create(cluster, json!({})).await;
            cluster.send(&(SECRET.to_owned() + &OTHER.repeat(9))).await;
            assert_eq!(holders(cluster, "hidden"), 3);
            let end = cluster.world.now() + PROMISED;
            cluster.send(&request("PURGE", &purge)).await;
            if is_killed {
                cluster.restart(1).await;
            } else {
                cluster.restart_cleanly(1).await;
            }
            cluster.world.sleep(end - cluster.world.now()).await;
            assert_eq!((holders(cluster, "hidden"), holders(cluster, "stays")), (0, 3));
            cluster.restart(1).await;
            assert_eq!(cluster.stream(1).state().messages, 9);
        });
    }
}

#[test]
fn expired_messages_leave_the_last_block() {
    let second = 1_000_000_000;
    let with_ttl = "HPUB s.secret 25 31\r\nNATS/1.0\r\nNats-TTL: 5\r\n\r\nhidden\r\n";
    for (config, message) in [
        (json!({"max_age": 5_i64 * second}), SECRET),
        (json!({"max_age": 5_i64 * second, "subject_delete_marker_ttl": second}), SECRET),
        (json!({"allow_msg_ttl": true}), with_ttl),
    ] {
        with_cluster(async move |cluster| {
            let away = (create(cluster, config).await + 1) % 3;
            cluster.send(&format!("CONNECT {{\"headers\":true}}\r\n{message}{OTHER}")).await;
            assert_eq!(holders(cluster, "hidden"), 3);
            // For this server they expire while it is down.
            cluster.servers[away].0.die(Death::Kill);
            cluster.world.sleep(20_000 * MILLI).await;
            cluster.servers[away] = start(cluster.servers[away].0.host().start()).await;
            cluster.world.sleep(PROMISED - 20_000 * MILLI).await;
            assert_eq!(holders(cluster, "hidden"), 0);
        });
    }
}

#[test]
fn a_replica_that_has_missed_an_erasure_makes_up_for_it() {
    for seq in [1, 2] {
        with_cluster(async move |cluster| {
            create(cluster, json!({})).await;
            cluster.send(&[&OTHER.repeat(seq - 1), SECRET, OTHER].concat()).await;
            cluster.servers[2].0.die(Death::Kill);
            cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await;
            cluster.send(&request("MSG.DELETE", &json!({"seq": seq}))).await;
            assert_eq!(holders(cluster, "hidden"), 1);
            // The logs then have only snapshots.
            for at in 0..2 {
                let (process, server) = cluster.servers[at].clone();
                super::within(&process, async move { server.shutdown().await }).await;
                process.die(Death::Kill);
                cluster.servers[at] = start(process.host().start()).await;
            }
            cluster.restart(2).await;
            assert_eq!((holders(cluster, "hidden"), holders(cluster, "stays")), (0, 3));
        });
    }
}

#[test]
fn a_rollup_takes_effect_in_the_blocks_of_a_replica_that_is_killed_after_it() {
    let rollup = "HPUB s.secret 30 30\r\nNATS/1.0\r\nNats-Rollup: sub\r\n\r\n\r\n";
    for at in 0..3 {
        with_cluster(async move |cluster| {
            create(cluster, json!({"allow_rollup_hdrs": true})).await;
            cluster.send(&[OTHER, SECRET, OTHER].concat()).await;
            let end = cluster.world.now() + PROMISED;
            cluster.send(&format!("CONNECT {{\"headers\":true}}\r\n{rollup}")).await;
            assert_eq!(holders(cluster, "hidden"), 3);
            cluster.servers[at].0.die(Death::Kill);
            cluster.servers[at] = start(cluster.servers[at].0.host().start()).await;
            cluster.world.sleep(end - cluster.world.now()).await;
            assert_eq!((holders(cluster, "hidden"), cluster.stream(at).state().messages), (0, 3));
        });
    }
}

#[test]
fn a_stream_that_was_replaced_under_earlier_clocks_leaves_a_server_that_was_down() {
    with_cluster(async |cluster| {
        create(cluster, json!({})).await;
        cluster.send(SECRET).await;
        cluster.servers[2].0.die(Death::Kill);
        (0..2).for_each(|at| cluster.servers[at].0.host().step_wall(-3_600_000_000_000));
        cluster.world.sleep(SETTLE).await;
        let deleted = cluster.request("$JS.API.STREAM.DELETE.S", "").await.unwrap().json();
        assert_eq!(deleted["success"], true, "{deleted}");
        create(cluster, json!({})).await;
        // Their snapshots skip the deletion.
        for at in 0..2 {
            let (process, server) = cluster.servers[at].clone();
            within(&process, async move { server.shutdown().await }).await;
            process.die(Death::Kill);
            cluster.servers[at] = start(process.host().start()).await;
        }
        cluster.world.sleep(SETTLE).await;
        cluster.restart(2).await;
        for (path, content) in cluster.servers[2].0.host().disk().files() {
            let is_block = path.extension().is_some_and(|end| end == "blk");
            assert!(!is_block || memchr::memmem::find(&content, b"hidden").is_none(), "{path:?}");
        }
    });
}

#[test]
fn a_replica_that_was_set_aside_goes_with_its_stream() {
    // A server that opens the stream by its own log removes it instead, and timing decides that.
    assert!((0..12).any(set_a_replica_aside_and_delete_its_stream));
}

/// Returns whether the replica was set aside.
fn set_a_replica_aside_and_delete_its_stream(changes: usize) -> bool {
    let (tell, was_kept) = std::sync::mpsc::channel();
    with_cluster(async move |cluster| {
        for name in (0..changes).map(|n| format!("T{n}")) {
            cluster.ask(&format!("$JS.API.STREAM.CREATE.{name}"), json!({"name": name})).await;
        }
        let kept = leader(&cluster.create(3).await);
        let away = if kept == 2 { 1 } else { 2 };
        cluster.send("PUB S 6\r\nsecret\r\n").await;
        cluster.servers[away].0.die(Death::Kill);
        cluster.world.sleep(SETTLE).await;
        cluster.ask("$JS.API.STREAM.UPDATE.S", json!({"name": "S", "num_replicas": 1})).await;
        // The others then tell it by a snapshot.
        cluster.world.sleep(5 * SETTLE).await;
        cluster.restart(away).await;
        let disk = cluster.servers[away].0.host().disk();
        let has_it =
            || disk.files().iter().any(|(_, it)| memchr::memmem::find(it, b"secret").is_some());
        tell.send(has_it()).unwrap();
        cluster.ask("$JS.API.STREAM.DELETE.S", json!({})).await;
        cluster.world.sleep(3 * SETTLE).await;
        assert!(!has_it());
    });
    was_kept.recv().unwrap()
}
