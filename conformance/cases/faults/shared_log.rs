//! Whole clusters change between upstream's servers and ours with their shared logs, so that no peer
//! can make up for a log that was not converted.

use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, name};
use crate::cases::server::jetstream_cluster::js::{Js, sequences, stream};
use crate::kit::{Server, Target, eventually, free_port};
use async_nats::ConnectOptions;
use rustix::process::Signal;
use serde_json::json;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    better upstream_starts_after_a_stop_or_an_export => "shared-log",
}

async fn start_all(cx: &Cx, target: &Target, ports: [u16; 3]) -> (Vec<Server>, Js) {
    let (routes, mut servers) = (ports.map(|port| format!("nats://127.0.0.1:{port}")), Vec::new());
    for (at, port) in ports.iter().enumerate() {
        let name = name(at);
        let config = format!(
            "server_name: {name}\njetstream {{ store_dir: '{{dir}}/{name}', key: k, cipher: aes }}\n\
             cluster {{ name: C, listen: '127.0.0.1:{port}', routes: {routes:?} }}"
        );
        let server = cx.launch().config(&config).start_as(target).await;
        server.allow_errors("Error trying to connect to route");
        servers.push(server);
    }
    for server in &servers {
        eventually(ELECTION, async || server.get("/healthz").await.status == 200).await;
    }
    let js = Js::connect(&[servers[0].addr().to_string()], ConnectOptions::new()).await;
    (servers, js)
}

/// Shows that the stream and its consumer are where the last servers left them.
async fn goes_on_with(js: &Js, seq: u64) {
    js.holds("S", seq - 1).await;
    js.consumer_leader("S", "C").await;
    assert_eq!(js.publish_at_last("S", &seq.to_string()).await, seq);
    let messages = js.fetch("S", "C", 1).await;
    assert_eq!(sequences(&messages), [seq]);
    js.ack_all(&messages).await;
    eventually(ELECTION, async || {
        js.consumer_info("S", "C").await["ack_floor"]["stream_seq"] == seq
    })
    .await;
}

async fn end_all(servers: &mut [Server], signal: Signal) {
    for server in servers {
        server.signal(signal);
        server.ended().await;
    }
}

async fn upstream_starts_after_a_stop_or_an_export(cx: Cx) {
    if cx.on_upstream() {
        let exit = cx.launch().config("jetstream { raft_log: shared }").arg("-t").run().await;
        return assert!(exit.stderr.contains("unknown field"));
    }
    let (ours, ports) = (cx.target(), [(); 3].map(|()| free_port()));
    let (mut servers, mut js) = start_all(&cx, ours, ports).await;
    let (upstream, config) = (ours.other_or_skip(), stream("S", 3, json!({})));
    eventually(ELECTION, async || js.poll("STREAM.CREATE.S", config.clone()).await.is_some()).await;
    js.consumer("S", "C", json!({})).await;
    js.consumer("S", "deleted", json!({})).await;
    js.ask("CONSUMER.DELETE.S.deleted", serde_json::Value::Null).await;
    goes_on_with(&js, 1).await;
    for (target, seq) in [(&upstream, 2), (ours, 3)] {
        end_all(&mut servers, Signal::INT).await;
        (servers, js) = start_all(&cx, target, ports).await;
        goes_on_with(&js, seq).await;
    }
    end_all(&mut servers, Signal::KILL).await;
    for (at, server) in servers.iter().enumerate() {
        let (config, store) = (server.config_path(), cx.dir().join(name(at)));
        let refusal = upstream.command().arg("-c").arg(config).output().unwrap();
        assert!(
            String::from_utf8_lossy(&refusal.stderr).contains("not a directory"),
            "{refusal:?}"
        );
        let export =
            ours.command().args(["store", "export", "--config"]).args([config, &store]).output();
        assert_eq!(export.unwrap().stdout, b"Raft logs exported: 3\n");
    }
    let (_servers, js) = start_all(&cx, &upstream, ports).await;
    goes_on_with(&js, 4).await;
}
