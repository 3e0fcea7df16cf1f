//! The image as operators make it: the executable, a configuration, nothing else.

use futures_util::StreamExt;

use crate::Cx;

crate::cases! {
    "",
    wire with_nothing_but_the_server => [],
    wire with_the_least_rights => [],
    wire pid_file_on_a_read_only_root => [],
    wire store_on_a_read_only_root => [],
    wire log_file_on_a_read_only_root => [],
    wire ports_file_on_a_read_only_root => [],
}

/// What a careful operator takes away from a container.
const HARDENED: &[&str] =
    &["--read-only", "--user=65534:65534", "--cap-drop=ALL", "--security-opt=no-new-privileges"];

async fn with_nothing_but_the_server(cx: Cx) {
    crate::exercises!("http_endpoints", "/healthz|js-server-only");
    let server = cx.container().start().await;
    // As Kubernetes asks.
    assert_eq!(server.json("/healthz?js-server-only=true").await["status"], "ok");
    let varz = server.varz().await;
    assert_eq!((&varz["port"], &varz["http_port"]), (&4222.into(), &8222.into()));
    let client = server.client().await;
    let mut subscription = client.subscribe("greetings").await.expect("subscribed");
    client.publish("greetings", "hello".into()).await.expect("published");
    assert_eq!(subscription.next().await.expect("a message").payload, "hello");
}

async fn with_the_least_rights(cx: Cx) {
    crate::exercises!("signals", "SIGTERM");
    let server = cx.container().options(HARDENED).start().await;
    let log = server.log().await;
    for line in [
        "[1] ",
        "[INF] Starting nats-server",
        "[INF]   Version:  2.15.1",
        "[INF] Using configuration file: /nats-server.conf",
        "[INF] Starting http monitor on 0.0.0.0:8222",
        "[INF] Listening for client connections on 0.0.0.0:4222",
        "[INF] Server is ready",
    ] {
        assert!(log.contains(line), "no {line:?} in {log}");
    }
    let client = server.client().await;
    let mut requests = client.subscribe("double").await.expect("subscribed");
    let service = client.clone();
    let answering = tokio::spawn(async move {
        let request = requests.next().await.expect("a request");
        let twice = [&request.payload[..], &request.payload[..]].concat();
        service.publish(request.reply.expect("a reply subject"), twice.into()).await
    });
    let answer = client.request("double", "ab".into()).await.expect("an answer");
    assert_eq!(answer.payload, "abab");
    answering.await.expect("no panic").expect("answered");

    assert_eq!(server.stop().await, 0);
    let log = server.log().await;
    let last: Vec<&str> = log.lines().rev().take(3).collect();
    let texts = ["Server Exiting..", "Initiating Shutdown...", "Trapped \"terminated\" signal"];
    for (line, text) in last.iter().zip(texts) {
        assert!(line.ends_with(&format!("[INF] {text}")), "{line} is not {text:?}");
    }
}

async fn pid_file_on_a_read_only_root(cx: Cx) {
    crate::exercises!("log_lines", "FTL|Could not write pidfile: %v");
    let container = cx.container().config("pid_file: /nats.pid").options(HARDENED);
    let exit = container.run().await;
    assert_eq!(exit.code, Some(1));
    let line = "[FTL] Could not write pidfile: open /nats.pid: read-only file system";
    assert!(exit.stderr.trim_end().ends_with(line), "{}", exit.stderr);
}

async fn store_on_a_read_only_root(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|store");
    let exit = cx.container().config("jetstream { store_dir: / }").options(HARDENED).run().await;
    assert_eq!(exit.code, Some(1));
    let line = "could not create storage directory - mkdir /jetstream: read-only file system";
    assert!(exit.stderr.contains(line), "{}", exit.stderr);
}

async fn log_file_on_a_read_only_root(cx: Cx) {
    crate::exercises!("config_keys", "top|logfile");
    let exit = cx.container().config("log_file: /nats.log").options(HARDENED).run().await;
    assert_eq!(exit.code, Some(1));
    let line = "error opening file: open /nats.log: read-only file system";
    assert!(exit.stderr.trim_end().ends_with(line), "{}", exit.stderr);
}

async fn ports_file_on_a_read_only_root(cx: Cx) {
    crate::exercises!("log_lines", "ERR|Error writing ports file (%s): %v");
    let server = cx.container().config("ports_file_dir: /").options(HARDENED).start().await;
    server.allow_errors("Error writing ports file");
    let line = server.log_line("[ERR]").await;
    let path = "/nats-server_1.ports";
    let text = format!("Error writing ports file ({path}): open {path}: read-only file system");
    assert!(line.ends_with(&text), "{line}");
    // It serves all the same.
    server.raw().await.flush().await;
}
