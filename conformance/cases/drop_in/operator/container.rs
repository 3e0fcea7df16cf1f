//! Defaults that follow what the process may use.

use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::kit::Server;
use nats_server::base::Env;
use nats_server::base::container::cgroup_memory_limit;
use serde_json::json;
use std::path::Path;

crate::cases! {
    "",
    wire the_variables_of_go_count => [],
    wire a_restart_keeps_the_storage_limit => [],
    library limits_of_both_kinds_of_cgroup => [],
    better memory_streams_fit_the_container => "cgroup-memory",
}

async fn the_variables_of_go_count(cx: Cx) {
    crate::exercises!("http_fields", "/varz|gomaxprocs", "/varz|gomemlimit");
    for (text, bytes) in [("64MiB", 64 << 20), ("1048576", 1 << 20), ("4096B", 4096)] {
        let launch = cx.launch().config(ON).env("GOMEMLIMIT", text).env("GOMAXPROCS", "3");
        let mut server = launch.start().await;
        let varz = server.varz().await;
        assert_eq!(varz["jetstream"]["config"]["max_memory"], bytes / 4 * 3);
        assert_eq!((&varz["gomemlimit"], &varz["gomaxprocs"]), (&json!(bytes), &json!(3)));
        server.stop().await;
    }
    let configured = "jetstream { store_dir: '{dir}/js', max_memory_store: 1GB }";
    let server = cx.launch().config(configured).env("GOMEMLIMIT", "64MiB").start().await;
    assert_eq!(server.varz().await["jetstream"]["config"]["max_memory"], 1 << 30);
}

async fn a_restart_keeps_the_storage_limit(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|max_file_store");
    let limit = async |server: &Server| {
        server.json("/jsz").await["config"]["max_storage"].as_i64().expect("a number")
    };
    let mut changes = Vec::new();
    // Other programs seldom write to this file system. If one does, the next attempt counts.
    while changes.len() < 5 && changes.last().is_none_or(|change: &i64| change.abs() > 4 << 20) {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let config = format!("jetstream {{ store_dir: {:?} }}", dir.path());
        let mut server = cx.server(&config).await;
        let (before, mut js) = (limit(&server).await, Js::new(&server).await);
        js.create("S", json!({"subjects": ["s"]})).await;
        for _ in 0..12 {
            js.publish("s", "", &"x".repeat(1_000_000)).await;
        }
        server.stop().await;
        let mut server = cx.server(&config).await;
        changes.push(limit(&server).await - before);
        server.stop().await;
    }
    assert!(changes.iter().any(|change| change.abs() <= 4 << 20), "{changes:?}");
}

fn limits_of_both_kinds_of_cgroup() {
    crate::exercises!("config_keys", "jetstream|max_memory_store");
    let limit = |groups: &str, mount: &str, files: &[(&str, &str)]| {
        let env = Env::simulated(1);
        let mounts = format!("1 0 0:1 / / rw - ext4 /dev/a rw\n2 1 0:2 {mount}\n");
        let own = [("/proc/self/cgroup", groups), ("/proc/self/mountinfo", &mounts[..])];
        for (path, text) in own.iter().chain(files) {
            env.fs().create_dir_all(Path::new(path).parent().unwrap()).unwrap();
            env.fs().write(Path::new(path), text.as_bytes(), 0).unwrap();
        }
        cgroup_memory_limit(&env)
    };
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let v2 = "/ /cg rw shared:1 - cgroup2 cgroup2 rw";
        assert_eq!(limit("0::/\n", v2, &[("/cg/memory.max", "512\n")]), Some(512));
        assert_eq!(limit("0::/\n", v2, &[("/cg/memory.max", "max\n")]), None);
        let nested = [("/cg/pod/memory.max", "256\n"), ("/cg/pod/app/memory.max", "max\n")];
        assert_eq!(limit("0::/pod/app\n", v2, &nested), Some(256));
        let v1 = "/docker/a /cg/memory ro - cgroup cgroup rw,memory";
        let own = [("/cg/memory/memory.limit_in_bytes", "128\n")];
        assert_eq!(limit("5:cpu:/\n4:memory:/docker/a\n0::/\n", v1, &own), Some(128));
    });
}

async fn memory_streams_fit_the_container(cx: Cx) {
    const MEMORY: i64 = 128 << 20;
    let limited =
        cx.container().args(&["-js", "-m", "8222"]).options(&[&format!("--memory={MEMORY}")]);
    let varz = limited.start().await.varz().await;
    assert_eq!(varz["jetstream"]["config"]["max_memory"] == MEMORY / 4 * 3, !cx.on_upstream());
}
