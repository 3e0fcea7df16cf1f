//! The folder that JetStream keeps everything in.

use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::cases::server::accounts::enter;
use crate::cases::sites::{next_json, subscribed};
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};
use std::fs;

crate::cases! {
    "server/jetstream_test.go",
    wire the_log_says_what_starts => [],
    wire temporary_if_none_is_named => [],
    better a_full_disk_ends_jetstream_only => "disk-failed",
    better every_deletion_has_its_advisory => "deletion-advisory",
    wire no_folder_no_start => [],
    wire accounts_from_before_there_was_a_folder => ["TestJetStreamStoreDirectoryFix"],
}

async fn the_log_says_what_starts(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|store");
    let config = "jetstream { store_dir: '{dir}/js', max_mem: 64M, max_file: 3G, domain: hub, key: k, cipher: aes }";
    let mut server = cx.server(config).await;
    let dir = cx.dir().join("js/jetstream");
    let log = server.log();
    let mut lines: Vec<&str> =
        log.lines().filter_map(|line| Some(line.split_once("[INF] ")?.1)).collect();
    // Only on a slow disk: see `default-sync` in docs/deviations.md.
    lines.retain(|line| !line.starts_with("A sync of JetStream's disk takes "));
    let from = lines.iter().position(|line| *line == "Starting JetStream").unwrap();
    let until = lines.iter().position(|line| line.ends_with(" to start JetStream")).unwrap();
    let expected = [
        "Starting JetStream",
        "    _ ___ _____ ___ _____ ___ ___   _   __  __",
        " _ | | __|_   _/ __|_   _| _ \\ __| /_\\ |  \\/  |",
        "| || | _|  | | \\__ \\ | | |   / _| / _ \\| |\\/| |",
        " \\__/|___| |_| |___/ |_| |_|_\\___/_/ \\_\\_|  |_|",
        "",
        "         https://docs.nats.io/jetstream",
        "",
        "---------------- JETSTREAM ----------------",
        "  Strict:          true",
        "  Max Memory:      61.04 MB",
        "  Max Storage:     2.79 GB",
        &format!("  Store Directory: \"{}\"", dir.display()),
        "  Domain:          hub",
        "  Encryption:      AES-GCM",
        "  API Level:       5",
        "-------------------------------------------",
    ];
    assert_eq!(lines[from..until], expected);
    assert!(lines[until].starts_with("Took "), "{}", lines[until]);

    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["s"]})).await;
    js.publish("s", "", "hello").await;
    let request = json!({"stream_name": "S", "config": {"durable_name": "C"}});
    js.ask("CONSUMER.DURABLE.CREATE.S.C", request).await;
    server.stop().await;
    for line in ["Initiating JetStream Shutdown...", "JetStream Shutdown"] {
        server.log_line(line).await;
    }
    let server = cx.server(config).await;
    for line in [
        "  Starting restore for stream '$G > S'",
        "  Restored 1 messages for stream '$G > S' in ",
        "  Recovering 1 consumers for stream - '$G > S'",
    ] {
        server.log_line(line).await;
    }
}

async fn temporary_if_none_is_named(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|store");
    let temporary = cx.dir().join("tmp");
    fs::create_dir(&temporary).unwrap();
    let launch =
        cx.launch().config("jetstream: enabled").env("TMPDIR", temporary.to_str().unwrap());
    // Our server prefers a lasting folder.
    let launch = launch.env("HOME", "").env("XDG_STATE_HOME", "").env("STATE_DIRECTORY", "");
    let server = launch.start().await;
    server.log_line("Temporary storage directory used, data could be lost on system reboot").await;
    let config = server.json("/jsz").await["config"].take();
    assert_eq!(config["store_dir"], temporary.join("nats/jetstream").to_str().unwrap());
}

async fn no_folder_no_start(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|store");
    let file = cx.file("js/jetstream", "something else");
    let exit = cx.launch().config(ON).run().await;
    assert_eq!(exit.code, Some(1));
    let refusal = "Can't start JetStream: storage directory is not a directory";
    assert!(exit.stderr.contains(refusal), "{}", exit.stderr);
    assert_eq!(fs::read_to_string(file).unwrap(), "something else");
}

async fn accounts_from_before_there_was_a_folder(cx: Cx) {
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["s"]})).await;
    js.publish("s", "", "hello").await;
    let request = json!({"stream_name": "S", "config": {"durable_name": "C"}});
    js.ask("CONSUMER.DURABLE.CREATE.S.C", request).await;
    server.stop().await;
    let dir = cx.dir().join("js");
    fs::rename(dir.join("jetstream/$G"), dir.join("$G")).unwrap();
    fs::remove_dir_all(dir.join("jetstream")).unwrap();

    let server = cx.server(ON).await;
    server.log_line("JetStream relocated account ").await;
    let mut js = Js::new(&server).await;
    assert_eq!(js.extent("S").await, [1, 1, 1]);
    js.ask("CONSUMER.INFO.S.C", Value::Null).await;
}

async fn a_full_disk_ends_jetstream_only(cx: Cx) {
    crate::exercises!("events", "$JS.EVENT.ADVISORY.SERVER.OUT_OF_STORAGE");
    let accounts = "accounts { $SYS { users: [{user: sys, password: sys}] } }";
    let server = cx.server(&format!("{ON}\n{accounts}")).await;
    let subject = "$JS.EVENT.ADVISORY.SERVER.OUT_OF_STORAGE";
    let mut sys = subscribed(enter(&server, "sys").await, &[subject]).await;
    for line in [
        "space left on device",
        "JetStream out of ",
        "JetStream failed to store a msg on stream '$G > S'",
        "JetStream stream '$G > S' critical write error",
    ] {
        server.allow_errors(line);
    }
    let mut js = Js::new(&server).await;
    js.create("S", json!({"max_bytes": 100_000})).await;
    let second_block = cx.dir().join("js/jetstream/$G/streams/S/msgs/2.blk");
    std::os::unix::fs::symlink("/dev/full", second_block).unwrap();
    for _ in 0..3 {
        js.send("S", "", "", &"x".repeat(30_000)).await;
    }
    if cx.on_upstream() {
        server.log_line("critical write error").await;
    } else {
        assert_eq!(next_json(&mut sys).await["stream"], "S");
        eventually(PATIENCE, async || server.json("/jsz").await["disabled"] == true).await;
    }
    let mut client = server.raw_connected().await;
    client.send("SUB core 1\r\nPUB core 2\r\nok\r\n").await;
    assert_eq!(client.read_msg().await.payload, "ok");
}

async fn every_deletion_has_its_advisory(cx: Cx) {
    let server = cx.server(ON).await;
    let (mut js, mut listener) = (Js::new(&server).await, server.raw_connected().await);
    listener.send("SUB $JS.EVENT.ADVISORY.STREAM.DELETED.S 1\r\n").await;
    listener.flush().await;
    for _ in 0..200 {
        js.create("S", json!({"storage": "memory"})).await;
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
    listener.read_msgs(if cx.on_upstream() { 1 } else { 200 }).await;
}
