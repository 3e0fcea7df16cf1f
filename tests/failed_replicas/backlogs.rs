//! A deleted consumer's messages leave an interest stream, and no others do.

use super::{MILLI, SETTLE, leader, with_cluster};
use serde_json::{Value, json};

#[test]
fn a_recreated_consumer_inherits_no_backlog() {
    with_cluster(async |cluster| {
        let config =
            json!({"name": "S", "subjects": ["S.*"], "num_replicas": 3, "retention": "interest"});
        cluster.ask("$JS.API.STREAM.CREATE.S", config).await;
        cluster.burst(0, &[creation("a"), creation("b")]).await;
        for _ in 0..4 {
            cluster.send(&("PUB S.b 0\r\n\r\n".repeat(5000) + "PUB S.a 0\r\n\r\n")).await;
        }
        cluster.burst(0, &[("CONSUMER.DELETE.S.b".to_owned(), json!({})), creation("b")]).await;
        let state = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await["state"].take();
        assert_eq!(
            [&state["last_seq"], &state["consumer_count"], &state["messages"]],
            [20_004, 2, 4]
        );
    });
}

#[test]
fn a_late_follower_keeps_the_messages_that_consumers_have_passed_on() {
    with_cluster(async |cluster| {
        let config =
            json!({"name": "S", "num_replicas": 3, "retention": "interest", "max_msgs": 1000});
        cluster.ask("$JS.API.STREAM.CREATE.S", config).await;
        let request = |subject: String, body: Value| {
            format!("PUB $JS.API.{subject} r {}\r\n{body}\r\n", body.to_string().len())
        };
        let create = |name| {
            let config = json!({"durable_name": name, "ack_policy": "explicit"});
            request(
                format!("CONSUMER.CREATE.S.{name}"),
                json!({"stream_name": "S", "config": config}),
            )
        };
        let delete = |name| request(format!("CONSUMER.DELETE.S.{name}"), json!({}));
        cluster.send(&create("b")).await;
        cluster.servers[2].0.set_paused(true);
        cluster.world.sleep(SETTLE).await;
        // The follower spends its first moments on this stream, and gets the messages meanwhile.
        cluster.servers[2].0.host().set_sync_time(25 * MILLI);
        let other = request("STREAM.CREATE.T".into(), json!({"name": "T", "num_replicas": 3}));
        for step in [
            other,
            delete("b"),
            create("c"),
            "PUB S 0\r\n\r\n".repeat(10),
            create("d"),
            delete("c"),
        ] {
            cluster.send(&step).await;
        }
        cluster.servers[2].0.set_paused(false);
        cluster.world.sleep(SETTLE).await;
        cluster
            .ask("$JS.API.STREAM.LEADER.STEPDOWN.S", json!({"placement": {"preferred": "n2"}}))
            .await;
        let info = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await;
        assert_eq!((leader(&info), &info["state"]["messages"]), (2, &json!(10)));
    });
}

/// A request for an explicit consumer of `S.<name>`.
fn creation(name: &str) -> (String, Value) {
    let config = json!({"durable_name": name, "filter_subject": format!("S.{name}"), "ack_policy": "explicit"});
    (format!("CONSUMER.CREATE.S.{name}"), json!({"stream_name": "S", "config": config}))
}

#[test]
fn consumers_that_are_recreated_before_an_election_inherit_no_backlog() {
    for (replaced, left) in [(&["a", "b"][..], 10), (&["a", "b", "c"], 0)] {
        with_cluster(async move |cluster| {
            let config = json!({"name": "S", "subjects": ["S.*"], "num_replicas": 3, "retention": "interest"});
            cluster.ask("$JS.API.STREAM.CREATE.S", config).await;
            let leads_meta = |at: &usize| {
                cluster.stream(*at).replica().unwrap().node().unwrap().is_meta_leader()
            };
            let meta = (0..3).find(leads_meta).unwrap();
            let paused = (meta + 1) % 3;
            let placement = json!({"placement": {"preferred": format!("n{paused}")}});
            if !cluster.stream(paused).leads() {
                cluster.ask("$JS.API.STREAM.LEADER.STEPDOWN.S", placement).await;
            }
            cluster.burst(meta, &["a", "b", "c"].map(creation)).await;
            cluster.send(&"PUB S.a 0\r\n\r\nPUB S.b 0\r\n\r\nPUB S.c 0\r\n\r\n".repeat(10)).await;
            cluster.servers[paused].0.set_paused(true);
            let deletion = |name| (format!("CONSUMER.DELETE.S.{name}"), json!({}));
            let creations = replaced.iter().map(|name| creation(name));
            cluster
                .burst(meta, &Vec::from_iter(replaced.iter().map(deletion).chain(creations)))
                .await;
            cluster.restart(paused).await;
            for stream in [0, 1, 2].map(|at| cluster.stream(at)) {
                assert_eq!((stream.num_consumers(), stream.state().messages), (3, left));
            }
        });
    }
}
