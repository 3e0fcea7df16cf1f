//! JetStream on several servers: the cases of `server/jetstream_cluster_*_test.go`, by topic.

mod accounts;
mod advisories;
mod at_once;
mod basics;
mod buckets;
mod catch_up;
mod clock_steps;
pub(crate) mod cluster;
mod consumers;
mod delete_markers;
mod disks;
mod durable_sourcing;
mod entry_codecs;
mod feeds;
pub(crate) mod filtered;
mod internals;
pub(crate) mod js;
mod kinds;
mod lagging_replicas;
mod leaders;
pub(crate) mod log_folders;
mod long_runs;
mod lost_files;
pub(crate) mod meddling;
mod messages;
mod mixed_roles;
mod monitoring;
mod peers;
mod pending_expiries;
mod placement;
mod positions;
pub(crate) mod raft_traffic;
mod redeliveries;
mod replica_answers;
pub(crate) mod replica_batches;
mod replica_checks;
mod replica_consumers;
mod replica_logs;
mod replica_recovery;
mod replica_retention;
pub(crate) mod replicas;
mod requests;
mod rescue;
mod restored_workloads;
mod retention;
mod rolling;
mod scaling;
mod schedules;
mod simulated;
pub(crate) mod snapshots;
mod sources;
mod stalled_catch_ups;
mod streams;
mod timers;
mod uncommitted;
mod uncommon;
mod upkeep;

crate::collect! {
    accounts,
    advisories,
    at_once,
    basics,
    buckets,
    catch_up,
    clock_steps,
    consumers,
    delete_markers,
    disks,
    durable_sourcing,
    entry_codecs,
    feeds,
    internals,
    lagging_replicas,
    leaders,
    long_runs,
    lost_files,
    messages,
    mixed_roles,
    monitoring,
    peers,
    pending_expiries,
    placement,
    positions,
    redeliveries,
    replica_answers,
    replica_batches,
    replica_checks,
    replica_consumers,
    replica_logs,
    replica_recovery,
    replica_retention,
    requests,
    rescue,
    restored_workloads,
    retention,
    rolling,
    scaling,
    schedules,
    simulated,
    snapshots,
    sources,
    stalled_catch_ups,
    streams,
    timers,
    uncommitted,
    upkeep,
    uncommon,
}
