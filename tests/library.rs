//! The tests that need no other process. `cargo test --test library tidy::` runs one suite.

// The tests stand outside the server: they use files and threads of their own.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod auth_hooks;
mod codecs;
mod determinism;
mod failed_replicas;
mod fuzz_regressions;
mod golden;
mod known_issues;
mod links;
mod raft_log;
mod raft_sim;
mod record_lengths;
mod shared_log;
mod sim_features;
mod sim_world;
mod stalled_disk;
mod store_mending;
mod tidy;
mod topologies;
