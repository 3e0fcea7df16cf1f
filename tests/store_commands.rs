//! `nats-server store` as people run it: with pipes, full disks, closed folders, and beside a server.
//!
//! The store is one that upstream's server wrote: `conformance/golden/stores`. The last test needs the
//! oracle, `$NATS_SERVER_UPSTREAM`. Without one it says so and is skipped, unless
//! `CONFORMANCE_REQUIRE=1`.

use nats_testkit::oracle::{self, Oracle};
use nats_testkit::server_binary;
use serde_json::{Value, json};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

/// A copy of the store of a server that was stopped; the folder of its streams.
fn store(name: &str) -> (PathBuf, PathBuf) {
    let root = oracle::folder(name);
    let golden = nats_testkit::root().join("conformance/golden/stores/stopped");
    let copied = Command::new("cp").arg("-r").arg(golden.join("jetstream")).arg(&root).status();
    assert!(copied.unwrap().success());
    let streams = root.join("jetstream/$G/streams");
    (root, streams)
}

/// What a command says: its exit status, and what it prints.
fn run(command: &mut Command) -> (i32, String, String) {
    let output = command.output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

fn nats_store(args: &[&str]) -> Command {
    let mut command = Command::new(server_binary());
    command.arg("store").args(args).stdin(Stdio::null());
    command
}

#[test]
fn a_report_that_is_lost_is_told() {
    let (root, streams) = store("store_report_lost");
    let orders = streams.join("ORDERS");
    let (root, orders) = (root.to_str().unwrap(), orders.to_str().unwrap());
    for args in
        [&["check", root][..], &["check", "--json", root], &["dump", orders], &["check", "--help"]]
    {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let output = nats_store(args).stdout(full).stderr(Stdio::piped()).output().unwrap();
        let told = String::from_utf8(output.stderr).unwrap();
        let expected = "nats-server: standard output: no space left on device\n";
        assert_eq!((output.status.code(), &told[..]), (Some(2), expected), "{args:?}");
    }
}

#[test]
fn a_dump_that_failed_makes_no_stream() {
    let (root, streams) = store("store_pipe");
    let config = root.join("orders.json");
    let (from, to) = (streams.join("ORDERS"), root.join("copy/ORDERS"));
    let (status, checked, _) = run(&mut nats_store(&["check", "--json", from.to_str().unwrap()]));
    let checked: Value = serde_json::from_str(&checked).unwrap();
    assert_eq!(status, 0);
    std::fs::write(&config, checked["streams"][0]["config"].to_string()).unwrap();
    let pipe = |from: &Path| {
        let script = r#""$1" store dump "$2" | "$1" store load "$3" --stream "$4""#;
        run(Command::new("sh")
            .args(["-c", script, "sh"])
            .arg(server_binary())
            .args([from, &to, &config]))
    };
    let (status, told, problem) = pipe(&streams.join("NONE"));
    assert_eq!((status, &told[..], to.exists()), (2, "", false));
    assert!(problem.contains("no messages on standard input"), "{problem}");
    let (status, told, problem) = pipe(&from);
    assert_eq!((status, &problem[..]), (0, ""));
    let count = &checked["streams"][0]["state"]["messages"];
    assert!(told.starts_with(&format!("ORDERS: {count} messages, sequences ")), "{told}");
}

/// A block that was cut where a record ends looks sound, beside an index that knows better.
#[test]
fn a_missing_end_is_damage() {
    let (root, streams) = store("store_missing_end");
    let dir = streams.join("ORDERS/msgs");
    let blocks = std::fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
    let number =
        |path: &Path| path.file_name()?.to_str()?.strip_suffix(".blk")?.parse::<u32>().ok();
    let last =
        blocks.filter(|path| number(path).is_some()).max_by_key(|path| number(path)).unwrap();
    let block = std::fs::read(&last).unwrap();
    let (mut at, mut starts) = (0, Vec::new());
    while at < block.len() {
        starts.push(at as u64);
        let len = u32::from_le_bytes(block[at..at + 4].try_into().unwrap());
        at += (len & !(1 << 31)) as usize;
    }
    let root = root.to_str().unwrap();
    assert_eq!(run(&mut nats_store(&["check", root])).0, 0);
    let messages = || {
        let dump = nats_store(&["dump", "--salvage", streams.join("ORDERS").to_str().unwrap()])
            .output()
            .unwrap();
        String::from_utf8(dump.stdout).unwrap()
    };
    let all = messages();
    for start in starts.iter().rev().take(8) {
        File::options().write(true).open(&last).unwrap().set_len(*start).unwrap();
        let (status, told, _) = run(&mut nats_store(&["check", root]));
        assert!(status == 1 && told.contains("DAMAGE"), "cut at {start}: {told}");
        // Nothing that was removed is there again.
        assert!(messages().lines().all(|line| all.contains(line)), "cut at {start}");
    }
}

/// Streams come and go while the store is checked.
#[test]
fn a_store_in_use_is_not_called_damaged() {
    let Some(binary) = oracle::binary() else { return };
    let root = oracle::folder("store_in_use");
    let config = root.join("server.conf");
    let text = format!("jetstream {{ store_dir: {root:?} }}\n");
    std::fs::write(&config, text).unwrap();
    let mut oracle = Oracle::start(&binary, &config);
    let is_done = AtomicBool::new(false);
    std::thread::scope(|threads| {
        threads.spawn(|| {
            for n in 1_u64.. {
                let name = format!("S{n}");
                let config = json!({ "name": name, "subjects": [name], "storage": "file" });
                oracle.request(&format!("STREAM.CREATE.{name}"), &config);
                oracle.publish(&name, "", b"hi");
                oracle.answer();
                if n > 5 {
                    oracle.request(&format!("STREAM.DELETE.S{}", n - 5), &json!({}));
                }
                if is_done.load(Ordering::Relaxed) {
                    break;
                }
            }
        });
        let checks: Vec<_> =
            (0..40).map(|_| run(&mut nats_store(&["check", root.to_str().unwrap()]))).collect();
        is_done.store(true, Ordering::Relaxed);
        for (status, told, problem) in checks {
            assert_eq!((status, &problem[..]), (0, ""), "{told}");
        }
    });
}
