//! Backups of replicated streams with each retention, and with consumers at work.

use super::cluster::cluster;
use super::js::Js;
use super::snapshots::{backup, restore};
use crate::Cx;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_4_test.go",
    cluster in_files => ["TestJetStreamClusterStreamSnapshots"],
    cluster in_memory => ["TestJetStreamClusterStreamSnapshots"],
}

async fn in_files(cx: Cx) {
    round_trips(&cx, "file").await;
}

async fn in_memory(cx: Cx) {
    round_trips(&cx, "memory").await;
}

async fn round_trips(cx: &Cx, storage: &str) {
    let cluster = cluster(cx, 3).await;
    let js = cluster.js(0).await;
    let (from_none, from_ten) = (&[0, 10, 20, 30, 40][..], &[10, 20, 30, 40, 50][..]);
    let many = Vec::from_iter((0..20).map(|number| number * 10));
    // The retention, the messages, the replicas of each consumer, how many each acknowledges, what is left.
    for (number, (retention, messages, replicas, acks, left)) in [
        ("limits", 50, 3, &[][..], 50),
        ("limits", 50, 3, from_none, 50),
        ("limits", 200, 1, &many[..], 200),
        ("interest", 300, 3, &[], 0),
        ("interest", 300, 3, from_ten, 290),
        ("workqueue", 300, 3, &[], 300),
        ("workqueue", 300, 3, from_ten, 150),
    ]
    .into_iter()
    .enumerate()
    {
        let name = &format!("S{number}");
        let subjects = [format!("{name}.*")];
        js.stream(
            name,
            3,
            json!({"subjects": subjects, "storage": storage, "retention": retention}),
        )
        .await;
        for consumer in 0..acks.len() {
            let filter =
                if retention == "workqueue" { consumer.to_string() } else { "*".to_owned() };
            let config = json!({
                "num_replicas": replicas, "mem_storage": storage == "memory",
                "filter_subjects": [format!("{name}.{filter}")],
            });
            js.consumer(name, &format!("C{consumer}"), config).await;
        }
        for part in 0..5 {
            js.publish_many(&format!("{name}.{part}"), messages / 5).await;
        }
        for (consumer, count) in acks.iter().enumerate() {
            js.ack_all(&js.fetch(name, &format!("C{consumer}"), *count).await).await;
        }
        let before = js.holds(name, left).await;
        let floors = ack_floors(&js, name, acks.len()).await;
        let archive = backup(&js, name).await;
        js.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
        restore(&js, name, &archive, json!({})).await;
        assert_eq!(ack_floors(&js, name, acks.len()).await, floors, "{name}");
        let after = js.info(name).await;
        assert_eq!(after["config"], before["config"]);
        for field in ["first_seq", "last_seq", "messages", "bytes", "num_subjects", "num_deleted"] {
            assert_eq!(after["state"][field], before["state"][field], "{name}: {field}");
        }
        assert_eq!(after["state"]["consumer_count"], acks.len(), "{name}");
        js.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
    }
}

async fn ack_floors(js: &Js, stream: &str, consumers: usize) -> Vec<Value> {
    let mut floors = Vec::new();
    for consumer in 0..consumers {
        let subject = format!("CONSUMER.INFO.{stream}.C{consumer}");
        let info = js.await_answer(&subject, |info| info["cluster"]["leader"].is_string()).await;
        floors.push(info["ack_floor"]["consumer_seq"].clone());
    }
    floors
}
