//! The image as the official Helm chart uses it: its arguments, volumes, probes and hooks.

use crate::Cx;
use crate::kit::{Container, Raw};
use serde_json::json;

crate::cases! {
    "",
    wire probes => [],
    wire lame_duck_before_the_stop => [],
    wire reload_by_the_pid_file => [],
}

/// What the chart renders: JSON, with variables and sizes outside of quotes.
const CONFIG: &str = r#"{
  "http_port": 8222,
  "jetstream": { "max_file_store": 10Mi, "max_memory_store": 0, "store_dir": "/data" },
  "lame_duck_duration": "30s",
  "lame_duck_grace_period": "10s",
  "max_payload": 1000,
  "pid_file": "/var/run/nats/nats.pid",
  "port": 4222,
  "server_name": $SERVER_NAME
}"#;

/// Replaces the configuration as Kubernetes does, by moving a link to another folder.
fn publish_config(cx: &Cx, version: &str, text: &str) {
    cx.file(&format!("config/{version}/nats.conf"), text);
    let folder = cx.dir().join("config");
    std::os::unix::fs::symlink(version, folder.join("..new")).unwrap();
    std::fs::rename(folder.join("..new"), folder.join("..data")).unwrap();
}

async fn pod(cx: &Cx) -> Container {
    publish_config(cx, "..1", CONFIG);
    let config = cx.dir().join("config");
    std::os::unix::fs::symlink("..data/nats.conf", config.join("nats.conf")).unwrap();
    let launch = cx.container().args(&["--config", "/etc/nats-config/nats.conf"]);
    let launch = launch.mount(&config, "/etc/nats-config").options(&["--env=SERVER_NAME=nats-0"]);
    launch.options(&["--tmpfs=/var/run/nats", "--tmpfs=/data"]).start().await
}

/// Runs `nats-server` in the container, found by the image's `PATH`. It must have nothing to say.
async fn exec(pod: &Container, argument: &str) {
    assert_eq!(pod.exec(&["nats-server", argument]).await, "");
}

async fn probes(cx: Cx) {
    crate::exercises!("http_endpoints", "/healthz|js-server-only", "/healthz|js-enabled-only");
    let pod = pod(&cx).await;
    for probe in ["/healthz", "/healthz?js-server-only=true", "/healthz?js-enabled-only=true"] {
        assert_eq!(pod.json(probe).await["status"], "ok", "{probe}");
    }
    let varz = pod.varz().await;
    assert_eq!(varz["server_name"], "nats-0");
    assert_eq!(varz["jetstream"]["config"]["store_dir"], "/data/jetstream");
}

/// Kubernetes sends SIGTERM as soon as the hook returns, which must not cut lame duck mode short.
async fn lame_duck_before_the_stop(cx: Cx) {
    crate::exercises!("signals", "SIGTERM");
    let pod = pod(&cx).await;
    let mut c = Raw::tcp(pod.addr().await).await;
    c.connect(json!({"verbose": false, "protocol": 1})).await;
    c.flush().await;
    exec(&pod, "-sl=ldm=/var/run/nats/nats.pid").await;
    while c.info().await["ldm"] != true {}
    pod.signal("TERM").await;
    pod.log_line("Trapped \"terminated\" signal").await;
    c.expect_nothing(std::time::Duration::from_millis(500)).await;
    c.flush().await;
    assert_eq!(pod.ended().await, 0);
}

/// The chart's reloader sends SIGHUP to the process in the pid file, as `--signal reload` does.
async fn reload_by_the_pid_file(cx: Cx) {
    crate::exercises!("gap_areas", "14.1");
    let pod = pod(&cx).await;
    let mut c = pod.raw().await;
    publish_config(&cx, "..2", &CONFIG.replace("1000", "2000"));
    exec(&pod, "-sl=reload=/var/run/nats/nats.pid").await;
    pod.log_line("Reloaded server configuration").await;
    c.send(format!("PUB foo 2000\r\n{}\r\n", "x".repeat(2000))).await;
    c.flush().await;
}
