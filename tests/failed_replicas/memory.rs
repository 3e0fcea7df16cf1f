//! Without a configured limit, streams in memory are held to what they really take.

use super::{Cluster, leader, start_syncing, with_cluster};
use nats_server::base::sim::Death;
use nats_server::jetstream::context::Context;
use serde_json::json;
use std::sync::Arc;

const BUDGET: u64 = 1 << 20;

fn context(cluster: &Cluster, at: usize) -> Arc<Context> {
    cluster.servers[at].1.jetstream().unwrap().context().clone()
}

/// Creates the stream; returns its leader.
async fn create(cluster: &Cluster, replicas: u8) -> usize {
    let config =
        json!({"name": "S", "subjects": ["s.*"], "storage": "memory", "num_replicas": replicas});
    leader(&cluster.ask("$JS.API.STREAM.CREATE.S", config).await)
}

/// Publishes what counts as a fifth of the budget, and takes three times the budget.
async fn fill(cluster: &Cluster) {
    for first in (0..10_000).step_by(500) {
        let keys = first..first + 500;
        cluster.send(&keys.map(|key| format!("PUB s.{key} 0\r\n\r\n")).collect::<String>()).await;
    }
}

async fn is_refused_until_a_purge(cluster: &Cluster) {
    assert_eq!(cluster.ask("s.more", json!("x".repeat(1000))).await["error"]["err_code"], 10023);
    cluster.ask("$JS.API.STREAM.PURGE.S", json!({})).await;
    assert!(cluster.ask("s.more", json!({})).await["seq"].is_u64());
}

#[test]
fn only_the_default_limit_is_a_budget() {
    with_cluster(async |cluster| {
        cluster.servers[0].0.die(Death::Kill);
        let process = cluster.servers[0].0.host().start();
        cluster.servers[0] = start_syncing(process, "max_memory_store: 1MB").await;
        assert!(context(cluster, 0).memory.left() > 1 << 60);
        let default = context(cluster, 1);
        assert!(default.memory.left() < default.options.load().max_memory as u64);
    });
}

#[test]
fn tiny_messages_on_many_subjects_are_refused_in_time() {
    for replicas in [1, 3] {
        with_cluster(async move |cluster| {
            (0..3).for_each(|at| context(cluster, at).memory.set_max(Some(BUDGET)));
            let at = create(cluster, replicas).await;
            fill(cluster).await;
            let messages = cluster.stream(at).state().messages;
            assert!((1000..3500).contains(&messages), "{messages}");
            is_refused_until_a_purge(cluster).await;
        });
    }
}

#[test]
fn a_leader_refuses_what_a_follower_has_no_memory_for() {
    with_cluster(async |cluster| {
        let follower = (create(cluster, 3).await + 1) % 3;
        context(cluster, follower).memory.set_max(Some(BUDGET));
        fill(cluster).await;
        let messages = cluster.stream(follower).state().messages;
        assert!((1000..4000).contains(&messages), "{messages}");
        is_refused_until_a_purge(cluster).await;
    });
}
