//! A stop of a server with many groups, on real threads.
#![cfg(target_os = "linux")]

use nats_testkit::{ACCOUNTS, JETSTREAM, cluster, eventually};
use serde_json::json;

#[test]
fn a_stop_hands_over_its_groups_on_few_threads() {
    const CONSUMERS: usize = 600;
    let mut servers = cluster(3, &format!("{JETSTREAM}{ACCOUNTS}"));
    let mut client = servers[0].client("a");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3, "storage": "memory"}));
    for name in (0..CONSUMERS).map(|n| format!("C{n}")) {
        let config = json!({"durable_name": name, "ack_policy": "explicit"});
        let request = json!({"stream_name": "S", "config": config});
        client.api_ok(&format!("CONSUMER.CREATE.S.{name}"), &request);
    }
    let (tasks, mut threads) = (format!("/proc/{}/task", servers[1].pid()), 0);
    servers[1].signal(rustix::process::Signal::TERM);
    eventually("it has stopped", || {
        threads = threads.max(std::fs::read_dir(&tasks).map_or(0, Iterator::count));
        (!servers[1].is_running()).then_some(())
    });
    let cores = std::thread::available_parallelism().unwrap().get();
    assert!(threads < 150 + 2 * cores, "{threads} threads");
}
