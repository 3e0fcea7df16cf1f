//! Backups in a real S3 store, which checks signatures. It needs SeaweedFS's `weed` on the `PATH`.

use super::{backed_up, command, config_for, create, info, noise, publish, restore};
use nats_testkit::{Client, cluster, eventually, eventually_after, free_port, skips};
use serde_json::json;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tempfile::TempDir;

struct Seaweed {
    process: Child,
    port: u16,
    _folder: TempDir,
}

impl Seaweed {
    fn start() -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let credentials = [json!({"accessKey": "access", "secretKey": "secret"})];
        let user = json!({"name": "nats", "credentials": credentials, "actions": ["Admin"]});
        std::fs::write(folder.path().join("s3.json"), json!({"identities": [user]}).to_string())
            .unwrap();
        let mut weed = Command::new("weed");
        weed.args(
            "server -dir=. -ip=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=100"
                .split(' '),
        );
        weed.args("-volume.max=100 -s3 -s3.config=s3.json -s3.port.iceberg=0".split(' '));
        let [.., filer, port] = ["master", "volume", "filer", "s3"].map(|part| {
            let port = free_port();
            weed.args([
                format!("-{part}.port={port}"),
                format!("-{part}.port.grpc={}", free_port()),
            ]);
            port
        });
        let Ok(process) =
            weed.current_dir(&folder).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
        else {
            skips::note("no weed on the PATH; conda-forge has it as seaweedfs");
            return None;
        };
        let seaweed = Self { process, port, _folder: folder };
        eventually_after(Duration::from_secs(60), "it has a bucket", || {
            TcpStream::connect(("127.0.0.1", port)).ok()?;
            let (mut socket, mut answer) =
                (TcpStream::connect(("127.0.0.1", filer)).ok()?, String::new());
            socket.write_all(b"POST /buckets/bucket/ HTTP/1.0\r\n\r\n").ok()?;
            socket.read_to_string(&mut answer).ok()?;
            answer.contains(" 201 ").then_some(())
        });
        Some(seaweed)
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

/// The bodies of the first `count` messages of `S`, which has no gaps.
fn bodies(client: &mut Client, count: u64) -> Vec<Vec<u8>> {
    let (inbox, sid) = client.inbox();
    let config = json!({"deliver_subject": inbox, "ack_policy": "none", "num_replicas": 1});
    client.api_ok("CONSUMER.CREATE.S", &json!({"stream_name": "S", "config": config}));
    (0..count).map(|_| client.next(sid).body).collect()
}

#[test]
fn a_cluster_under_load_and_faults_returns_with_every_message_up_to_its_last_run() {
    let Some(seaweed) = Seaweed::start() else { return };
    let more = format!(
        "endpoint: 'http://127.0.0.1:{}', access_key: access, secret_key: secret, key: k",
        seaweed.port
    );
    let config = config_for("s3://bucket/site=1/nats", &more);
    let mut lost = cluster(3, &config);
    let (mut client, mut publisher) = (lost[0].client("a"), lost[0].client("a"));
    create(&mut client, "S", &json!({"num_replicas": 3}));
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for n in (0..40_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                publisher.publish("S.a", "", "", noise(n, 200));
                publisher.flush();
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        for at in [1, 2, 1, 2] {
            client.move_leader("STREAM", "S", &format!("n{}", at + 1));
            backed_up(&mut client, "S");
            lost[at].signal(rustix::process::Signal::KILL);
            lost[at].stop();
            client.await_leader("STREAM", "S", |name| name != format!("n{}", at + 1));
            lost[at].run();
            eventually("it is healthy", || {
                (lost[at].get("/healthz")["status"] == "ok").then_some(())
            });
        }
        is_over.store(true, Ordering::Relaxed);
    });
    let count = publish(&mut client, "S.a", "last");
    backed_up(&mut client, "S");
    let expected = bodies(&mut client, count);
    drop(lost);

    let servers = cluster(3, &config);
    let (code, said) = command(&servers[0], "check -c server.conf");
    assert_eq!(code, 0, "{said}");
    restore(&servers[0], &json!({}));
    let mut client = servers[1].client("a");
    assert_eq!(info(&mut client, "S")["state"]["messages"], count);
    assert!(bodies(&mut client, count) == expected, "the {count} messages differ");
    println!("{count} messages");
}
