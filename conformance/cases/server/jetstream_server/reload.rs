//! What a reload changes of JetStream.

use crate::Cx;
use crate::cases::js::Js;
use crate::kit::Server;
use serde_json::{Value, json};

crate::cases! {
    "server/reload_test.go",
    wire limits_only_grow => ["TestJetStreamReloadMaxMemAndStore"],
    wire off_and_on_again => ["TestJetStreamReloadPreservesMaxConcurrentIOOnDisable"],
    wire health_tells_that_it_does_not_start => ["server/jetstream_test.go::TestJetStreamDisabledHealthz"],
    wire the_rest_takes_a_restart => ["server/jetstream_test.go::TestJetStreamReloadMetaCompact"],
    wire streams_stay_under_reloads => ["server/jetstream_test.go::TestJetStreamServerReload", "server/jetstream_test.go::TestJetStreamConfigReloadWithGlobalAccount"],
    wire the_tpm_block_takes_a_restart => [],
}

/// A configuration for the port that the server has; `more` is in the block of JetStream.
fn config(server: &Server, more: &str) -> String {
    format!("listen: 127.0.0.1:{}\njetstream {{ store_dir: '{{dir}}/js', {more} }}", server.port())
}

async fn limits_only_grow(cx: Cx) {
    crate::exercises!("gap_areas", "14.6");
    let server =
        cx.server("jetstream { store_dir: '{dir}/js', max_mem: 128MB, max_file: 128MB }").await;
    let mut js = Js::new(&server).await;
    let stream = |storage: &str| {
        let size = 128 << 20;
        json!({"storage": storage, "max_bytes": size})
    };
    js.create("FILE", stream("file")).await;
    js.create("MEMORY", stream("memory")).await;
    for (storage, code) in [("file", 10047), ("memory", 10028)] {
        let request = json!({"name": "MORE", "storage": storage, "max_bytes": 128 << 20});
        let refused = js.try_ask("STREAM.CREATE.MORE", request).await;
        assert_eq!(refused["error"]["err_code"], code, "{storage}");
    }
    server.reload(&config(&server, "max_mem: 512MB, max_file: 512MB")).await;
    server.log_line("Reloaded: JetStream max_mem_store = 512.00 MB").await;
    server.log_line("Reloaded: JetStream max_file_store = 512.00 MB").await;
    js.create("FILE2", stream("file")).await;
    js.create("MEMORY2", stream("memory")).await;
    let most = async || {
        let shown = server.varz().await["jetstream"]["config"].take();
        [shown["max_memory"].clone(), shown["max_storage"].clone()]
    };
    assert_eq!(most().await, [json!(512 << 20), json!(512 << 20)]);
    for (less, refusal) in [
        ("max_mem: 511MB, max_file: 512MB", "decreasing jetstream max memory and store"),
        ("max_mem: 512MB, max_file: 511MB", "decreasing jetstream max memory and store"),
        ("max_mem: 512MB", "jetstream max memory and max store"),
    ] {
        let line = server.reload_refused(&config(&server, less)).await;
        assert!(line.ends_with(&format!("config reload not supported for {refusal}")), "{line}");
    }
    assert_eq!(most().await, [json!(512 << 20), json!(512 << 20)]);
}

async fn health_tells_that_it_does_not_start(cx: Cx) {
    crate::exercises!("http_endpoints", "/healthz|js-enabled-only");
    let server = cx.server("").await;
    let health = async || {
        let response = server.get("/healthz?js-enabled-only=true").await;
        (response.status, response.json())
    };
    assert_eq!(health().await, (200, json!({"status": "ok"})));
    cx.file("js", "a file");
    server.reload(&config(&server, "")).await;
    server.log_line("Can't start JetStream: storage directory is not a directory").await;
    let error = "JetStream not enabled (10076)";
    assert_eq!(health().await, (503, json!({"status": "unavailable", "error": error})));
}

async fn off_and_on_again(cx: Cx) {
    crate::exercises!("gap_areas", "14.6");
    crate::exercises!("config_keys", "jetstream|max_concurrent_io");
    let on = "max_mem: 2MB, max_file: 8MB, max_concurrent_io: 128";
    let server = cx.server(&format!("jetstream {{ store_dir: '{{dir}}/js', {on} }}")).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["s"]})).await;
    js.publish("s", "", "hello").await;
    for _ in 0..2 {
        server.reload(&format!("listen: 127.0.0.1:{}", server.port())).await;
        assert_eq!(server.json("/jsz").await["disabled"], true);
        assert_eq!(server.varz().await["jetstream"], json!({}));
        assert_eq!(server.json("/healthz").await["status"], "ok");
    }
    server.reload(&config(&server, on)).await;
    server.log_line("Restarting JetStream").await;
    assert_eq!(js.extent("S").await, [1, 1, 1]);
    js.publish("s", "", "hello").await;
    assert_eq!(js.extent("S").await, [2, 1, 2]);
    let other = on.replace("128", "256");
    let line = server.reload_refused(&config(&server, &other)).await;
    assert!(line.ends_with("for JetStreamConcurrentIOs: old=128, new=256"), "{line}");
}

async fn the_rest_takes_a_restart(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|limits", "jetstream|meta_compact");
    let on = "max_mem: 2MB, max_file: 8MB, sync: '2m'";
    let server = cx.server(&format!("jetstream {{ store_dir: '{{dir}}/js', {on} }}")).await;
    for (more, refusal) in [
        ("domain: d", "JetStreamDomain: old=, new=d"),
        ("strict: false", "NoJetStreamStrict: old=false, new=true"),
        ("cipher: aes", "JetStreamCipher: old=ChaCha20-Poly1305, new=AES-GCM"),
        ("unique_tag: t", "JetStreamUniqueTag: old=, new=t"),
        ("extension_hint: no_extend", "JetStreamExtHint: old=, new=no_extend"),
        ("sync: 5s", "SyncInterval: old=2m0s, new=5s"),
        ("sync: always", "SyncAlways: old=false, new=true"),
        ("max_buffered_msgs: 8", "StreamMaxBufferedMsgs: old=0, new=8"),
        ("max_buffered_size: 8", "StreamMaxBufferedSize: old=0, new=8"),
        ("max_outstanding_catchup: 8", "JetStreamMaxCatchup: old=0, new=8"),
        ("request_queue_limit: 8", "JetStreamRequestQueueLimit: old=10000, new=8"),
        ("info_queue_limit: 8", "JetStreamInfoQueueLimit: old=10000, new=8"),
    ] {
        let line = server.reload_refused(&config(&server, &format!("{on}, {more}"))).await;
        assert!(line.ends_with(&format!("config reload not supported for {refusal}")), "{line}");
    }
    let moved = config(&server, on).replace("/js'", "/other'");
    let line = server.reload_refused(&moved).await;
    assert!(line.ends_with("not supported for jetstream storage directory"), "{line}");
    server.reload(&config(&server, &format!("{on}, meta_compact: 100"))).await;
    server.reload(&config(&server, &format!("{on}, limits: {{ max_ack_pending: 5 }}"))).await;
    server.log_line("Reloaded: JetStream limits").await;
    assert_eq!(server.json("/jsz").await["limits"]["max_ack_pending"], 5);
}

async fn streams_stay_under_reloads(cx: Cx) {
    let accounts = "accounts {
  A { users: [{user: a, password: pwd}] }
  B { jetstream { max_mem: 1GB, max_store: 1TB, max_streams: 10 }, users: [{user: b, password: pwd}] }
}
no_auth_user: b";
    let global = "authorization { users: [{user: anonymous}, {user: other, password: pwd}] }
no_auth_user: anonymous";
    for (dir, users) in [("a", accounts), ("b", global)] {
        let on =
            format!("jetstream {{ store_dir: '{{dir}}/{dir}', max_mem: 64GB, max_file: 10TB }}");
        let server = cx.server(&format!("{on}\n{users}")).await;
        // The client of before, with the old password.
        server.allow_errors("authentication error");
        let mut js = Js::new(&server).await;
        js.create("S", json!({"subjects": ["s"]})).await;
        js.publish("s", "", "hello").await;
        let users = users.replace("pwd", "pwd2");
        server.reload(&format!("listen: 127.0.0.1:{}\n{on}\n{users}", server.port())).await;
        let mut js = Js::new(&server).await;
        js.ask("INFO", Value::Null).await;
        js.publish("s", "", "hello").await;
        assert_eq!(js.extent("S").await, [2, 1, 2]);
        js.create("T", json!({"subjects": ["t"]})).await;
    }
}

async fn the_tpm_block_takes_a_restart(cx: Cx) {
    crate::exercises!("gap_areas", "14.6");
    let server = cx.server("jetstream { store_dir: '{dir}/js' }").await;
    for option in ["pcr: 3", "srk_password: x", "encryption_password: x"] {
        let line = server.reload_refused(&config(&server, &format!("tpm {{ {option} }}"))).await;
        assert!(line.contains("not supported for JetStreamTpm: old={   0}, new={"), "{line}");
    }
}
