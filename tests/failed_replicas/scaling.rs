//! A stream keeps its messages when it is scaled while servers are away.

use super::{Cluster, MILLI, SETTLE, leader, start, with_cluster_in, with_uneven_cluster};
use nats_server::base::sim::{Death, Delay, Settings};
use nats_server::jetstream::plan::table::Change;
use nats_testkit::nats;
use serde_json::json;

impl Cluster {
    /// Asks a server to scale `S`, and does not wait for the answer.
    async fn begin_scaling(&self, at: usize, replicas: u8) {
        let config = json!({"name": "S", "num_replicas": replicas}).to_string();
        let request = format!("PUB $JS.API.STREAM.UPDATE.S r {}\r\n{config}\r\n", config.len());
        let socket = self.client.env().net().connect(&format!("n{at}"), 4222).await.unwrap();
        // A close with unread input would reset the connection.
        socket.read(&mut [0; 4096]).await.unwrap();
        socket.write_all(request.as_bytes()).await.unwrap();
    }

    async fn start_again(&mut self, at: usize) {
        self.servers[at] = start(self.servers[at].0.host().start()).await;
    }

    /// Whether a server's meta log has the assignment that leaves it the only copy of the stream, or of its consumer.
    fn has_logged_only_copy(&self, at: usize, of_consumer: bool) -> bool {
        let jetstream = self.servers[at].1.jetstream().unwrap();
        let entries = jetstream.cluster().unwrap().node.meta_group().unwrap().entries();
        let mut changes =
            entries.iter().flat_map(|it| it.entries()).map(|it| Change::decode(it.data));
        changes.any(|change| match change {
            Ok(Change::Consumer(it)) => of_consumer && !it.group.is_replicated(),
            Ok(Change::StreamUpdate(it)) => !of_consumer && !it.group.is_replicated(),
            _ => false,
        })
    }

    async fn assert_scaled(&self, replicas: usize, messages: u64) {
        self.world.sleep(SETTLE).await;
        // The request may have ended with a server.
        let config = json!({"name": "S", "num_replicas": replicas});
        let updated = self.ask("$JS.API.STREAM.UPDATE.S", config).await;
        assert!(updated["config"].is_object(), "{updated}");
        let info = self.ask("$JS.API.STREAM.INFO.S", json!({})).await;
        let others = info["cluster"]["replicas"].as_array().map_or(0, Vec::len);
        assert_eq!(
            (&info["state"]["messages"], 1 + others),
            (&json!(messages), replicas),
            "{info}"
        );
        assert_eq!(self.publish().await, Some(messages + 1));
    }
}

#[test]
fn the_replica_that_stays_has_what_another_has_missed() {
    for (delay, loses_leader) in
        [2, 4, 8, 16, 64].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        with_uneven_cluster(async move |cluster| {
            let first = leader(&cluster.create(3).await);
            let away = if first == 1 { 2 } else { 1 };
            cluster.servers[away].0.die(Death::Kill);
            cluster.world.sleep(SETTLE).await;
            cluster.send(&"PUB S 1\r\nx\r\n".repeat(50)).await;
            cluster.begin_scaling(first, 1).await;
            cluster.world.sleep(delay * MILLI).await;
            if loses_leader {
                cluster.servers[first].0.die(Death::Kill);
            }
            cluster.start_again(away).await;
            if loses_leader {
                cluster.world.sleep(SETTLE).await;
                cluster.start_again(first).await;
            }
            cluster.assert_scaled(1, 50).await;
        });
    }
}

#[test]
fn an_only_copy_is_scaled_up_over_a_restart_of_its_server() {
    for (delay, death) in (0..12).flat_map(|it| [(it, Death::Kill), (it, Death::PowerCut)]) {
        with_uneven_cluster(async move |cluster| {
            let only = leader(&cluster.create(1).await);
            cluster.send(&"PUB S 1\r\nx\r\n".repeat(50)).await;
            // Until the next sync.
            cluster.world.sleep(5 * SETTLE).await;
            cluster.begin_scaling((only + 1) % 3, 3).await;
            cluster.world.sleep(3 * delay * delay * MILLI).await;
            cluster.servers[only].0.die(death);
            cluster.world.sleep(SETTLE).await;
            cluster.start_again(only).await;
            cluster.assert_scaled(3, 50).await;
        });
    }
}

#[test]
fn an_only_copy_keeps_what_its_group_has_confirmed_last() {
    for (of_consumer, delay) in [0, 3, 6, 9].into_iter().flat_map(|it| [(false, it), (true, it)]) {
        let job = Delay { usual: 4 * MILLI, ..Delay::default() };
        with_cluster_in(Settings { job, ..Settings::default() }, async move |cluster| {
            let at = leader(&cluster.create(3).await);
            let config =
                json!({"durable_name": "C", "ack_policy": "explicit", "max_ack_pending": -1});
            let consumer = json!({"stream_name": "S", "config": config});
            cluster.ask("$JS.API.CONSUMER.CREATE.S.C", consumer).await;
            let socket = cluster.client.env().net().connect(&format!("n{at}"), 4222).await.unwrap();
            socket.write_all(b"CONNECT {\"verbose\":false}\r\nSUB own 1\r\n").await.unwrap();
            cluster.begin_scaling(at, 1).await;
            let (mut seen, mut chunk, mut left) = (Vec::new(), [0; 1 << 16], delay + 1);
            while left > 0 {
                let text = "PUB S own 0\r\n\r\nPUB $JS.API.CONSUMER.MSG.NEXT.S.C own 0\r\n\r\n";
                socket.write_all(text.as_bytes()).await.unwrap();
                cluster.world.sleep(MILLI).await;
                if let Some(len) = cluster.world.timeout(MILLI / 100, socket.read(&mut chunk)).await
                {
                    seen.extend_from_slice(&chunk[..len.unwrap()]);
                }
                left -= u32::from(cluster.has_logged_only_copy(at, of_consumer));
            }
            cluster.restart(at).await;
            let (delivered, acks): (Vec<_>, Vec<_>) =
                nats::messages(&seen).into_iter().partition(|it| it.subject == "S");
            let acked = acks.iter().filter(|it| !it.body.is_empty()).count() as u64;
            let stream = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await;
            assert!(stream["state"]["messages"].as_u64() >= Some(acked), "{acked}: {stream}");
            let (count, info) =
                (delivered.len() as u64, cluster.ask("$JS.API.CONSUMER.INFO.S.C", json!({})).await);
            assert!(
                count > 0 && info["delivered"]["stream_seq"].as_u64() >= Some(count),
                "{count}: {info}"
            );
        });
    }
}

#[test]
fn an_only_copy_that_is_lost_while_it_scales_up_gives_an_error_that_leads_on() {
    with_uneven_cluster(async |cluster| {
        let only = leader(&cluster.create(1).await);
        cluster.send(&"PUB S 1\r\nx\r\n".repeat(50)).await;
        cluster.begin_scaling((only + 1) % 3, 3).await;
        let has_joined = |at: usize| {
            let stream = cluster.servers[at].1.jetstream()?.account("$G")?.stream("S").ok()?;
            (at != only && stream.replica()?.group()?.status().last.1 > 0).then_some(())
        };
        while (0..3).find_map(has_joined).is_none() {
            cluster.world.sleep(MILLI / 8).await;
        }
        cluster.servers[only].0.die(Death::Kill);
        cluster.servers[only].0.host().replace_disk(Default::default());
        cluster.start_again(only).await;
        cluster.world.sleep(2 * SETTLE).await;
        let info = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await;
        let told = info["error"]["description"].as_str().unwrap_or_default();
        assert!(told.contains("delete the stream"), "{info}");
        cluster.request("$JS.API.STREAM.DELETE.S", "").await;
        cluster.create(3).await;
        assert_eq!(cluster.publish().await, Some(1));
    });
}
