//! Work that comes for many groups or messages at once goes in turns.

use super::{Cluster, MILLI, SETTLE, start, with_cluster, within};
use nats_server::base::sim::Death;
use serde_json::json;

impl Cluster {
    async fn stop_cleanly(&self, at: usize) {
        let (process, server) = self.servers[at].clone();
        within(&process, async move { server.shutdown().await }).await;
        process.die(Death::Kill);
    }
}

#[test]
fn a_start_reads_all_streams_at_the_pace_of_one() {
    const STREAMS: usize = 8;
    const BYTES: usize = 2 << 20;
    with_cluster(async |cluster| {
        let payload = "x".repeat(BYTES / 16);
        for name in (0..STREAMS).map(|n| format!("S{n}")) {
            let config = json!({"name": name, "num_replicas": 3});
            cluster.ask(&format!("$JS.API.STREAM.CREATE.{name}"), config).await;
            cluster
                .send(&format!("PUB {name} {}\r\n{payload}\r\n", payload.len()).repeat(16))
                .await;
        }
        // The logs drop the messages, so that the start reads none but those of the streams.
        cluster.world.sleep(6 * SETTLE).await;
        cluster.stop_cleanly(2).await;
        let host = cluster.servers[2].0.host().clone();
        cluster.servers[2] = start(host.start()).await;
        let mut read = vec![host.disk().bytes_read()];
        for _ in 0..100 {
            cluster.world.sleep(100 * MILLI).await;
            read.push(host.disk().bytes_read());
        }
        assert!(read[100] - read[0] >= (STREAMS * BYTES / 2) as u64, "{read:?}");
        assert!(read.windows(2).all(|pair| pair[1] - pair[0] < 8 << 20), "{read:?}");
    });
}

#[test]
fn messages_that_expire_together_get_their_markers_in_steps() {
    const KEYS: u64 = 10_000;
    for storage in ["file", "memory"] {
        with_cluster(async move |cluster| {
            let config = json!({
                "name": "S", "subjects": ["s.*"], "num_replicas": 3, "storage": storage,
                "max_age": 600_000_000_000_u64, "subject_delete_marker_ttl": 600_000_000_000_u64,
            });
            cluster.ask("$JS.API.STREAM.CREATE.S", config).await;
            let expires_at = cluster.world.now() + 600_000 * MILLI;
            cluster
                .send(&(0..KEYS).map(|n| format!("PUB s.{n} 0\r\n\r\n")).collect::<String>())
                .await;
            cluster.world.sleep(expires_at - cluster.world.now() - 100 * MILLI).await;
            let mut markers = vec![0];
            for _ in 0..100 {
                cluster.world.sleep(20 * MILLI).await;
                markers.push(cluster.stream(0).state().last_seq - KEYS);
            }
            assert_eq!((markers[100], cluster.stream(0).state().messages), (KEYS, KEYS));
            assert!(markers.windows(2).all(|pair| pair[1] - pair[0] < KEYS / 2), "{markers:?}");
        });
    }
}

#[test]
fn a_stop_first_hands_over_the_groups_whose_followers_are_ready() {
    with_cluster(async |cluster| {
        let names = Vec::from_iter((0..360).map(|n| format!("S{n}")));
        let create = |name: &String| {
            let config = json!({"name": name, "num_replicas": 2, "storage": "memory"}).to_string();
            format!("PUB $JS.API.STREAM.CREATE.{name} r {}\r\n{config}\r\n", config.len())
        };
        cluster.send(&names.iter().map(create).collect::<String>()).await;
        cluster.world.sleep(5000 * MILLI).await;
        let stream = |at: usize, name: &str| {
            cluster.servers[at].1.jetstream().unwrap().account("$G").unwrap().stream(name).ok()
        };
        let leads = |at, name: &str| stream(at, name).is_some_and(|it| it.leads());
        let (lagging, ready): (Vec<_>, Vec<_>) =
            names.iter().filter(|it| leads(0, it)).partition(|it| stream(1, it).is_some());
        assert!(lagging.len() > 32 && ready.len() > 32, "{lagging:?} {ready:?}");

        cluster.servers[1].0.set_paused(true);
        let socket = cluster.client.env().net().connect("n0", 4222).await.unwrap();
        let messages: String = lagging.iter().map(|it| format!("PUB {it} 0\r\n\r\n")).collect();
        socket.write_all(messages.as_bytes()).await.unwrap();
        cluster.world.sleep(20 * MILLI).await;
        let (process, server) = cluster.servers[0].clone();
        process.spawn(async move { server.shutdown().await });
        // Time for one turn of 32 groups, one of which may be the meta group.
        cluster.world.sleep(600 * MILLI).await;
        let moved = ready.iter().filter(|it| leads(2, it)).count();
        assert!(moved >= 31, "{moved} of {}", ready.len());
    });
}
