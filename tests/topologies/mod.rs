//! A model test of delivery. Each seed draws clusters, gateways, leaf nodes, imports and subscribers
//! ([`topology`]), runs them in memory ([`run`]), and compares what every subscriber gets with a
//! statement that knows no servers ([`model`]).
//!
//! `TOPOLOGIES_FIRST` and `TOPOLOGIES_COUNT` choose the seeds.

mod client;
mod model;
mod run;
mod topology;

use nats_server::base::Env;

fn setting(name: &str, default: u64) -> u64 {
    Env::os().var(name).map_or(default, |text| text.parse().expect("a number"))
}

#[test]
fn each_subscriber_gets_each_message_once() {
    let first = setting("TOPOLOGIES_FIRST", 1);
    let mut failed = Vec::new();
    for seed in first..first + setting("TOPOLOGIES_COUNT", 60) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().expect("a runtime");
        if let Err(report) = runtime.block_on(run::seed(seed)) {
            println!("seed {seed}: {report}");
            failed.push(seed);
        }
    }
    assert!(failed.is_empty(), "wrong deliveries with the seeds {failed:?}");
}
