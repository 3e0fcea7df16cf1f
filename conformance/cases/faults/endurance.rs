//! Upstream's long tests of clusters, for seconds instead of minutes.

use super::fleet::Fleet;
use super::nemesis::{Fault, rotate_leaders};
use super::workload::{Keeps, caught_up, progress, under_load};
use crate::Cx;
use crate::cases::server::jetstream_cluster::js::{followers_of, is_current};
use nats_server::base::Rng;

crate::cases! {
    "server/jetstream_cluster_long_test.go",
    cluster buckets_under_restarts => ["TestLongKVPutWithServerRestarts"],
    cluster duplicates_and_queues_under_leader_changes => ["TestLongClusterCLFSOnDuplicates", "TestLongClusterWorkQueueMessagesNotSkipped"],
    cluster scaling_after_a_restart => ["TestLongClusterJetStreamRestartThenScaleStreamReplicas"],
}

async fn buckets_under_restarts(cx: Cx) {
    crate::exercises!("field_statements", "F6");
    let mut fleet = Fleet::of_processes(&cx, &[""; 3]).await;
    under_load(&mut fleet, &[Keeps::Bucket, Keeps::Cache], async |fleet, loads| {
        for fault in [Fault::Restart, Fault::Restart, Fault::Restart, Fault::Kill] {
            fault.strike(fleet, loads, &mut Rng::from_seed(1)).await;
        }
    })
    .await;
}

async fn duplicates_and_queues_under_leader_changes(cx: Cx) {
    crate::exercises!("field_statements", "F11");
    let mut fleet = Fleet::of_processes(&cx, &[""; 3]).await;
    under_load(&mut fleet, &[Keeps::Log, Keeps::Queue], async |fleet, loads| {
        rotate_leaders(fleet, loads).await;
        rotate_leaders(fleet, loads).await;
    })
    .await;
}

async fn scaling_after_a_restart(cx: Cx) {
    crate::exercises!("field_statements", "F9");
    let mut fleet = Fleet::of_processes(&cx, &[""; 3]).await;
    under_load(&mut fleet, &[Keeps::Log], async |fleet, loads| {
        for at in 0..3 {
            fleet.stop(at).await;
            fleet.start(at).await;
            caught_up(fleet, loads, at).await;
        }
        for replicas in [1, 3] {
            loads[0].insist("STREAM.UPDATE.Log", loads[0].config(replicas)).await;
            for info in ["STREAM.INFO.Log", "CONSUMER.INFO.Log.C"] {
                fleet
                    .js(0)
                    .await_answer(info, |info| {
                        is_current(info) && followers_of(info).len() + 1 == replicas
                    })
                    .await;
            }
            progress(loads).await;
        }
    })
    .await;
}
