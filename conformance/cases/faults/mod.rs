//! Clusters with JetStream that suffer faults while clients publish and consume.
//!
//! | file | holds |
//! | --- | --- |
//! | `fleet.rs` | servers of any release, as processes or in containers |
//! | `nemesis.rs` | the faults |
//! | `workload.rs`, `checker.rs` | the clients, and what must hold of their history |
//! | `jepsen.rs` | the schedules of the Jepsen report on NATS 2.12.1 |
//! | `releases.rs` | clusters that mix releases, and rolling replacements |
//! | `reads.rs` | linearizable gets |
//! | `endurance.rs` | upstream's long tests, at a small size |
//! | `storage.rs` | single faults of disks, step by step |
//! | `sourcing.rs`, `consumers.rs`, `requests.rs` | single faults of mirrors and sources, of consumers, and of API requests |

mod checker;
mod consumers;
mod endurance;
mod fleet;
mod jepsen;
mod nemesis;
mod reads;
mod releases;
mod requests;
mod sourcing;
mod storage;
mod workload;

crate::collect! {
    checker,
    consumers,
    endurance,
    jepsen,
    reads,
    releases,
    requests,
    sourcing,
    storage,
}
