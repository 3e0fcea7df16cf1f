//! Clusters with JetStream that suffer faults while clients publish and consume.
//!
//! | file | holds |
//! | --- | --- |
//! | `fleet.rs` | servers of any release, as processes or in containers |
//! | `nemesis.rs` | the faults |
//! | `workload.rs`, `checker.rs` | the clients, and what must hold of their history |
//! | `jepsen.rs` | the schedules of the Jepsen report on NATS 2.12.1 |
//! | `releases.rs` | clusters that mix releases, and rolling replacements |
//! | `two_builds.rs` | the stories behind the JetStream rows of the interop matrix |
//! | `reads.rs` | linearizable gets |
//! | `endurance.rs` | upstream's long tests, at a small size |
//! | `storage.rs` | single faults of disks, step by step |
//! | `lost_disks.rs` | servers that return with an empty disk |
//! | `successors.rs` | assets that are deleted, or created again, while a server is down |
//! | `unreadable.rs` | committed entries that no server can read |
//! | `rollbacks.rs` | a majority that is restored from older volumes |
//! | `removals.rs` | a removed server that returns under its name |
//! | `shared_log.rs` | the way from upstream's logs to the shared one, and back |
//! | `catch_ups.rs` | catching up with one of upstream's leaders |
//! | `sourcing.rs`, `consumers.rs`, `requests.rs` | single faults of mirrors and sources, of consumers, and of API requests |

mod catch_ups;
mod checker;
mod consumers;
mod endurance;
mod fleet;
mod jepsen;
mod lost_disks;
mod nemesis;
mod reads;
mod releases;
mod removals;
mod requests;
mod rollbacks;
mod shared_log;
mod sourcing;
mod storage;
mod successors;
pub(crate) mod two_builds;
mod unreadable;
mod workload;

crate::collect! {
    catch_ups,
    checker,
    consumers,
    endurance,
    jepsen,
    lost_disks,
    reads,
    releases,
    removals,
    rollbacks,
    requests,
    shared_log,
    sourcing,
    storage,
    successors,
    unreadable,
}
