//! The store belongs to one process and to its owner.

use nats_testkit::{ACCOUNTS, JETSTREAM, Server, cluster, eventually, server_binary};
use rustix::process::Signal;
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// All files and folders below `dir`.
pub fn tree(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let below = |path: &Path| if path.is_dir() { tree(path) } else { Vec::new() };
    paths.flat_map(|path| [below(&path), vec![path]].concat()).collect()
}

#[test]
fn the_store_is_its_owners_alone() {
    let mut servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}"));
    let mut a = servers[0].client("a");
    a.api_ok("STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 2}));
    a.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": {"durable_name": "c"}}));
    for server in &mut servers {
        server.stop();
        for path in tree(&server.store()) {
            let mode = fs::metadata(&path).unwrap().permissions().mode() & 0o777;
            assert_eq!(mode, if path.is_dir() { 0o700 } else { 0o600 }, "{}", path.display());
        }
    }
}

/// A running server with one message in the stream `S` of account A.
fn server_with_message() -> Server {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut a = server.client("a");
    a.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    a.request("S", "", "m");
    server
}

#[test]
fn a_second_server_leaves_the_store_alone() {
    let server = server_with_message();
    // A server that starts removes such a folder.
    let unfinished = server.store().join("jetstream/A/streams/.T.load");
    fs::create_dir(&unfinished).unwrap();
    let mut second = Server::stopped("n2", "");
    second.port = server.port;
    second.configure(&format!("jetstream {{ store_dir: {:?} }}{ACCOUNTS}", server.store()));
    let output = second.command().output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && log.contains("is in use by another process"), "{log}");
    assert!(unfinished.exists());
}

#[test]
fn the_lock_ends_with_a_killed_server() {
    let mut server = server_with_message();
    server.signal(Signal::KILL);
    eventually("the server is gone", || (!server.is_running()).then_some(()));
    server.run();
    assert_eq!(server.client("a").api_ok("STREAM.INFO.S", &json!(null))["state"]["messages"], 1);
}

#[test]
fn store_commands_read_but_do_not_write_beside_a_server() {
    let mut server = server_with_message();
    fs::write(server.path("T.json"), r#"{"name": "T"}"#).unwrap();
    let store = |server: &Server, args: &[&str]| -> Output {
        let mut command = Command::new(server_binary());
        command.current_dir(server.path("")).arg("store").args(args).output().unwrap()
    };
    let load = ["load", "store/jetstream/A/streams/T", "--stream", "T.json", "--empty"];
    let refused = store(&server, &load);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("in use by a server"), "{refused:?}");
    assert!(store(&server, &["dump", "store/jetstream/A/streams/S"]).status.success());
    server.stop();
    assert!(store(&server, &load).status.success());
}

#[test]
fn an_account_keeps_to_its_own_folder() {
    for name in ["..", "../outside", "<store>/absolute", "A/streams/S"] {
        let accounts = format!("accounts {{ {name:?} {{ jetstream: on }} }}");
        let server = Server::stopped("n1", &format!("{JETSTREAM}{accounts}"));
        // A server that gets past its accounts ends here.
        let _taken = std::net::TcpListener::bind(("127.0.0.1", server.port)).unwrap();
        let log = String::from_utf8(server.command().output().unwrap().stderr).unwrap();
        assert!(log.contains("cannot be a folder of the store"), "{log}");
    }
}

#[test]
fn a_consumer_that_a_power_cut_left_empty_holds_no_messages() {
    let mut server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut a = server.client("a");
    a.api_ok("STREAM.CREATE.S", &json!({"name": "S", "retention": "interest"}));
    let config = json!({"durable_name": "c", "ack_policy": "explicit"});
    a.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": config}));
    server.stop();
    let folder = server.store().join("jetstream/A/streams/S/obs/c");
    tree(&folder).iter().for_each(|file| fs::write(file, "").unwrap());
    // A consumer that a manifest lists would count as lost.
    fs::remove_dir_all(server.store().join("jetstream/.snap-staging")).unwrap();
    server.run();
    assert!(server.log().contains("Consumer 'S > c' was not on the disk yet"), "{}", server.log());
    let mut a = server.client("a");
    a.request("S", "", "m");
    assert_eq!(a.api_ok("STREAM.INFO.S", &json!({}))["state"]["messages"], 0);
    assert!(!folder.exists());
}
