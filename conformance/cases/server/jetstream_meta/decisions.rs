//! The meta leader's decisions about desired states, without a cluster.

use nats_server::base::Rng;
use nats_server::jetstream::common::requester::Requester;
use nats_server::jetstream::plan::assignment::{Assigned, ConsumerAssignment, StreamAssignment};
use nats_server::jetstream::plan::desired::Origin;
use nats_server::jetstream::plan::peers::{Peer, Peers};
use nats_server::jetstream::plan::planner::Planner;
use nats_server::jetstream::plan::reconcile::Departure;
use nats_server::jetstream::plan::table::{Change, Table};
use nats_server::model::RetentionPolicy::{self, Interest, Limits, WorkQueue};
use nats_server::model::{StreamConfig, Time};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::sync::Arc;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    library the_retention_of_the_origin => ["TestJetStreamClusterDesiredOriginRetention"],
    library origin_and_target => ["TestJetStreamClusterDesiredOriginTarget"],
    library the_peers_of_the_origin => ["TestJetStreamClusterDesiredOriginPopulate"],
    library removed_peers_stay_on_record => ["TestJetStreamClusterDesiredStateCarriesRemoved"],
    library a_removed_peer_of_a_consumer => ["TestJetStreamClusterRemapConsumerRecordsRemovedActualPeer"],
    library successors => ["TestJetStreamClusterApplyMetaSnapshotRecreateDetection"],
}

fn planner() -> Planner {
    Planner {
        peers: Arc::new(Peers::new(Peer::default())),
        members: Vec::new(),
        responsive: Vec::new(),
        unreachable: Vec::new(),
        leader: None,
        ha_assets_max: 0,
        unique_tag: String::new(),
        now: Time::default(),
        seeds: RefCell::new(Rng::from_seed(1)),
        warnings: RefCell::default(),
    }
}

/// One peer for each letter.
fn peers(letters: &str) -> Vec<String> {
    letters.chars().map(String::from).collect()
}

fn stream_on(
    on: &str,
    replicas: usize,
    retention: RetentionPolicy,
    desired: Value,
) -> StreamAssignment {
    let text = json!({
        "stream": {"name": "S", "storage": "file", "num_replicas": replicas, "retention": retention},
        "group": {"name": "G", "peers": peers(on), "cluster": "C1", "desired": desired},
    });
    StreamAssignment::read(text.to_string().as_bytes()).unwrap()
}

fn consumer_on(on: &str, desired: Value) -> ConsumerAssignment {
    let text = json!({
        "stream": "S", "name": "C", "consumer": {"durable_name": "C", "num_replicas": 2},
        "group": {"name": "C", "peers": peers(on), "desired": desired},
    });
    ConsumerAssignment::read(text.to_string().as_bytes()).unwrap()
}

/// The assignment after an update of the retention.
fn with_retention(stream: &StreamAssignment, retention: RetentionPolicy) -> StreamAssignment {
    let config = StreamConfig { retention, ..StreamConfig::clone(&stream.config) };
    let client = Requester::of_account("A", "C1");
    let group = planner().updated_group(&Table::default(), stream, &config, &client).unwrap();
    StreamAssignment { group, ..stream.clone() }.with_config(config)
}

fn the_retention_of_the_origin() {
    // The configured retention, the one on record, the new one, and the one on record then.
    for (old, recorded, new, held) in [
        (Limits, None, Interest, Some(Limits)),
        (Limits, None, WorkQueue, Some(Limits)),
        (Interest, None, WorkQueue, Some(Interest)),
        (Interest, Some(Limits), WorkQueue, Some(Limits)),
        (Interest, None, Limits, None),
        (WorkQueue, Some(Interest), Limits, None),
        (Interest, Some(Limits), Limits, None),
    ] {
        let desired = recorded.map(|retention| {
            json!({"peers": peers("abc"), "origin": {"peers": peers("abc"), "replicas": 3, "retention": retention}})
        });
        let changed = with_retention(&stream_on("abc", 3, old, json!(desired)), new);
        assert_eq!(changed.origin().unwrap().retention, held, "{old:?} to {new:?}");
        assert_eq!(changed.running_config().retention, held.unwrap_or(new));
    }
    let unchanged = with_retention(&stream_on("abc", 3, Interest, Value::Null), Interest);
    assert_eq!(unchanged.group.desired, None);
    // A single peer has all consumers, unless it is about to get company.
    let single = with_retention(&stream_on("a", 1, Limits, Value::Null), Interest);
    assert!(single.group.desired.is_none() && single.running_config().retention == Interest);
    let moving = with_retention(&stream_on("a", 1, Limits, json!({"peers": ["b"]})), Interest);
    assert_eq!(moving.origin().unwrap().retention, Some(Limits));
}

/// A running stream never reads its placement, so only a cancellation needs that of the origin.
fn origin_and_target() {
    let (first, second) = (json!({"cluster": "C1"}), json!({"cluster": "C2"}));
    for (origin, placement, retention, running) in [
        (Value::Null, &second, Interest, Interest),
        (json!({}), &second, Interest, Interest),
        (json!({"placement": first}), &second, Interest, Interest),
        (json!({"retention": "limits"}), &second, Interest, Limits),
        (json!({"placement": first, "retention": "limits"}), &second, Interest, Limits),
        (json!({"placement": first}), &Value::Null, Limits, Limits),
    ] {
        let desired = (!origin.is_null()).then(|| json!({"peers": peers("def"), "origin": origin}));
        let stream = stream_on("abc", 3, retention, json!(desired));
        let placement = serde_json::from_value(placement.clone()).unwrap();
        let target = StreamConfig { placement, ..StreamConfig::clone(&stream.config) };
        let stream = stream.with_config(target.clone());
        assert_eq!(stream.running_config().retention, running);
        assert_eq!(json!(stream.origin().and_then(|origin| origin.placement)), origin["placement"]);
        assert_eq!(*stream.config, target);
    }
}

fn the_peers_of_the_origin() {
    let earlier = json!({"peers": peers("ghi"), "cluster": "C3", "replicas": 3});
    for (on, desired, origin, cluster) in [
        // Older servers begin a move by appending its target.
        ("abcdef", Value::Null, "abc", "C1"),
        ("abc", Value::Null, "abc", "C1"),
        // A target without an origin is where a cancellation led.
        ("abc", json!({"peers": peers("def"), "cluster": "C2"}), "def", "C2"),
        ("abc", json!({"peers": peers("def"), "origin": earlier}), "ghi", "C3"),
    ] {
        let changed = with_retention(&stream_on(on, 3, Limits, desired), Interest);
        let (peers, cluster, retention) = (peers(origin), cluster.to_owned(), Some(Limits));
        let expected = Origin { peers, cluster, replicas: 3, placement: None, retention };
        assert_eq!(changed.origin(), Some(expected));
    }
    assert_eq!(stream_on("abcdef", 3, Limits, Value::Null).origin().unwrap().peers, peers("abc"));
    assert_eq!(stream_on("abc", 3, Limits, Value::Null).origin(), None);
}

fn removed_peers_stay_on_record() {
    let desired = json!({"peers": peers("acd"), "removed": ["b"]});
    let stream = stream_on("abc", 3, Limits, desired.clone());
    let next = planner().replace_peers(&Table::default(), &stream, &peers("c"), Departure::Removed);
    let next = next.unwrap().desired.unwrap();
    assert_eq!((next.peers, next.removed), (peers("ad"), peers("bc")));

    // A peer that is wanted again is no longer removed.
    let back = planner().consumer_group(
        &consumer_on("ac", desired),
        &stream_on("ab", 2, Limits, Value::Null),
        &[],
    );
    let back = back.unwrap().desired.unwrap();
    assert_eq!((back.peers, back.removed), (peers("ab"), peers("c")));

    // Each is recorded once, and none that the target has.
    let mut group = stream.group;
    group.remove(&peers("bce"));
    assert_eq!(group.desired.unwrap().removed, peers("be"));
}

fn a_removed_peer_of_a_consumer() {
    let stream =
        Arc::new(stream_on("ab", 2, Limits, json!({"peers": peers("ab"), "removed": ["c"]})));
    let remap = |consumer: Arc<ConsumerAssignment>| {
        let known = Assigned::new(stream.clone(), [("C".to_owned(), consumer)].into());
        planner().remap_consumers(&known, &stream)
    };
    // Its target lacks the peer already. Without any other peer, it begins on its target.
    for on in ["abc", "c"] {
        let changes = remap(Arc::new(consumer_on(on, json!({"peers": peers("ab")}))));
        let [Change::Consumer(changed)] = &changes[..] else { panic!("{changes:?}") };
        let desired = changed.group.desired.as_ref().unwrap();
        assert_eq!((&changed.group.peers, &desired.peers), (&peers("ab"), &peers("ab")));
        assert!(desired.removed == peers("c") && !desired.scale_down, "{desired:?}");
        assert!(remap(changed.clone()).is_empty());
    }
}

fn successors() {
    for (seconds_later, old, new, is_same) in [
        (0, "A", "A", true),
        (0, "A", "B", true),
        (0, "", "", true),
        (1, "A", "A", true),
        (1, "A", "B", false),
        (1, "", "A", false),
        (1, "A", "", false),
        (1, "", "", false),
    ] {
        let [before, after] = [(0, old), (seconds_later, new)].map(|(seconds, group)| {
            let mut stream = stream_on("abc", 3, Limits, Value::Null);
            let mut consumer = consumer_on("ab", Value::Null);
            let created = Time::from_unix_ns((1 + seconds) * 1_000_000_000);
            (stream.created, stream.group.name) = (created, group.to_owned());
            (consumer.created, consumer.group.name) = (created, group.to_owned());
            // Both come out of a snapshot.
            let mut table = Table::default();
            table.apply(&Change::Stream(Arc::new(stream)));
            table.apply(&Change::Consumer(Arc::new(consumer)));
            let table = Table::decode(&table.encode()).unwrap();
            let known = table.all().next().unwrap();
            [known.stream.identity(), known.consumers["C"].identity()]
        });
        for (before, after) in before.iter().zip(&after) {
            assert_eq!(before.is_same(after), is_same, "{before:?} and {after:?}");
        }
    }
}
