//! Catching up with one of upstream's leaders.

use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, SYS, name};
use crate::cases::server::jetstream_cluster::js::{Js, next, stream};
use crate::cases::server::jetstream_cluster::replicas::hand_lead;
use crate::kit::target::{ORACLE_VERSION, Target};
use crate::kit::{eventually, free_port};
use async_nats::ConnectOptions;
use serde_json::json;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster progress_is_reported => [],
}

/// The leader sends two megabytes, and more only as the follower reports its progress.
async fn progress_is_reported(cx: Cx) {
    crate::exercises!("gap_areas", "8.3");
    let ports = [(); 3].map(|()| free_port());
    let routes = ports.map(|port| format!("'nats-route://127.0.0.1:{port}'")).join(", ");
    let upstream = Target::upstream_release(ORACLE_VERSION);
    let start = async |at: usize, target: &Target| {
        let (name, port) = (name(at), ports[at]);
        let config = format!(
            "server_name: {name}\njetstream {{ store_dir: '{{dir}}/{name}' }}\naccounts {{ {SYS} }}\n\
             cluster {{ name: C, listen: '127.0.0.1:{port}', routes: [{routes}] }}"
        );
        let server = cx.launch().config(&config).start_as(target).await;
        server.allow_errors("Error trying to connect to route");
        server.allow_errors("Error flushing");
        server
    };
    let (leader, _other) = (start(0, &upstream).await, start(1, &upstream).await);
    let mut away = start(2, cx.target()).await;
    let js = Js::connect(&[leader.url()], ConnectOptions::new()).await;
    let config = stream("S", 3, json!({}));
    eventually(ELECTION, async || js.poll("STREAM.CREATE.S", config.clone()).await.is_some()).await;
    hand_lead(&js, "S", 0).await;
    js.stream_leader("S").await;
    away.stop().await;
    for _ in 0..20 {
        js.publish("S", "missed").await;
    }
    let login = ConnectOptions::with_user_and_password("sys".into(), "sys".into());
    let sys = Js::connect(&[leader.url()], login).await;
    let mut reports = sys.subscribe("$NRG.CP.>").await;
    let back = start(2, cx.target()).await;
    for _ in 0..20 {
        // The last byte of a response says that it is a success.
        assert_eq!(next(&mut reports).await.payload.last(), Some(&1));
    }
    eventually(ELECTION, async || back.json("/jsz").await["messages"] == 20).await;
}
