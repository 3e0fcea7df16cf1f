//! A fuzzer of the whole server. Two clustered servers and a leaf node run in memory. Two accounts
//! and strangers send structured nonsense ([`noise`]), while a third account and the system account
//! go about their business ([`checks`]) and memory and work are measured ([`meter`]).
//! Every third seed tests the permissions within one account instead ([`team`]).
//!
//! `scripts/fuzz-server` sets these variables:
//!
//! | variable | meaning |
//! | --- | --- |
//! | `FUZZ_FIRST` | the first seed (1) |
//! | `FUZZ_COUNT`, `FUZZ_SECONDS` | how many seeds to run, or for how long |
//! | `FUZZ_STRIDE` | the distance between seeds (1); with 3 and the first seed 3, all test permissions |
//! | `FUZZ_WARN` | set `permission_guards: warn` in those, which must lead to findings |
//! | `FUZZ_GO_ON` | go on after findings, and list the distinct ones |
//! | `FUZZ_REPLAY` | run this one seed and print its steps |
//! | `FUZZ_SLACK` | multiplies the bound of work: 1 with `FUZZ_SECONDS` or in a replay, else 4 |
//! | `FUZZ_VERBOSE` | in a replay, also print the logs and what the noisy connections receive |
//!
//! What is sent is a function of the seed alone, apart from the reply subjects that servers chose.
//! The network runs on one thread in virtual time. JetStream's blocking work runs on real threads,
//! though, so the leaders that are elected and the order of some events can differ in a replay.

mod actors;
mod campaign;
mod checks;
mod meter;
mod noise;
mod peer;
mod report;
mod run;
mod step;
mod team;
mod time;
mod topology;

use nats_server::base::Env;

/// The number in an environment variable.
fn setting(name: &str) -> Option<u64> {
    let text = Env::os().var(name)?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")))
}

#[test]
fn noisy_accounts_harm_nobody() {
    match setting("FUZZ_REPLAY") {
        Some(seed) => run::seed(seed),
        None => campaign::run(),
    }
}
