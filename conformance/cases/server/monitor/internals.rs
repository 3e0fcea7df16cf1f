//! What monitoring shows of the server's internal state.

use super::super::events::Asker;
use crate::Cx;
use crate::cases::sites::with_system;
use crate::kit::{PATIENCE, eventually};
use serde_json::json;

crate::cases! {
    "server/monitor_test.go",
    wire queues_by_name => [],
}

async fn queues_by_name(cx: Cx) {
    crate::exercises!("http_endpoints", "/ipqueuesz|all", "/ipqueuesz|queues");
    let accounts = with_system("A { jetstream: enabled, users: [{user: a, password: a}] }");
    let server = cx.server(&format!("jetstream {{ store_dir: '{{dir}}/js' }}\n{accounts}")).await;
    let mut a = Asker::user(&server, "a", "a").await;
    a.ask("$JS.API.STREAM.CREATE.S", r#"{"name":"S"}"#).await;
    let all = server.json("/ipqueuesz?all=1").await;
    for name in
        ["JetStream API queue", "JetStream API info queue", "System sendQ", "System recvQ Pings"]
    {
        assert!(all[name]["pending"].is_u64(), "{name}: {all}");
    }
    let (path, idle) = (
        "/ipqueuesz?all=1&queues=messages",
        json!({"[ACC:A] stream 'S' messages": {"pending": 0}}),
    );
    assert_eq!(server.json(path).await, idle);
    assert_eq!(server.json("/ipqueuesz?queues=messages").await, json!({}));
    assert_eq!(server.get("/ipqueuesz?all=maybe").await.status, 400);

    let mut sys = Asker::user(&server, "sys", "sys").await;
    let subject = "$SYS.REQ.SERVER.PING.IPQUEUESZ";
    assert_eq!(sys.ask(subject, r#"{"all":true,"filter":"messages"}"#).await["data"], idle);
    // The request itself is in progress.
    let busy = sys.ask(subject, "").await;
    assert!(busy["data"]["System recvQ"]["in_progress"].as_u64() >= Some(1), "{busy}");

    a.ask("$JS.API.STREAM.DELETE.S", "").await;
    eventually(PATIENCE, async || server.json(path).await == json!({})).await;
}
