//! What a container is limited to: processors, memory, descriptors.

use std::time::Duration;

use crate::Cx;
use crate::kit::{PATIENCE, Raw, eventually};

crate::cases! {
    "",
    wire processors_and_memory_of_the_container => [],
    wire descriptors_run_out => [],
}

async fn processors_and_memory_of_the_container(cx: Cx) {
    crate::exercises!("http_fields", "/varz|cores", "/varz|mem");
    const MEMORY: i64 = 64 << 20;
    let all = cx.container().start().await.varz().await;
    let limited = cx.container().options(&["--cpuset-cpus=0", &format!("--memory={MEMORY}")]);
    let varz = limited.start().await.varz().await;
    assert_eq!(varz["cores"], 1);
    // A share of the processors' time changes nothing of how many there are.
    let shared = cx.container().options(&["--cpus=0.5"]);
    assert_eq!(shared.start().await.varz().await["cores"], all["cores"]);
    let threads = |varz: &serde_json::Value| varz["gomaxprocs"].as_u64().expect("a number");
    assert!((1..=threads(&all)).contains(&threads(&varz)), "{varz}");
    let memory = varz["mem"].as_i64().expect("a number");
    assert!((1 << 20..MEMORY).contains(&memory), "{memory}");
}

async fn descriptors_run_out(cx: Cx) {
    crate::exercises!("log_lines", "ERR|Temporary %s Accept Error(%v), sleeping %dms");
    const DESCRIPTORS: i64 = 40;
    let network = cx.network().await;
    let limited = cx
        .container()
        .network(&network)
        .options(&[&format!("--ulimit=nofile={DESCRIPTORS}:{DESCRIPTORS}")]);
    let server = limited.start().await;
    server.allow_errors("Temporary Client Accept Error");
    let addr = server.addr().await;
    let mut accepted = Vec::new();
    for _ in 0..DESCRIPTORS {
        accepted.push(Raw::tcp(addr).await);
    }
    let line = server.log_line("Temporary Client Accept Error").await;
    assert!(line.contains("accept4: too many open files), sleeping "), "{line}");
    // The kernel has taken the last of them, the server takes it when others go.
    let mut waiting = accepted.pop().expect("the last one");
    waiting.expect_nothing(Duration::from_millis(300)).await;
    accepted[0].info().await;
    drop(accepted);
    waiting.info().await;
    eventually(PATIENCE, async || server.varz().await["connections"] == 1).await;
}
