//! Tests that shorten a private interval or inject an error of the disk. Here whole servers run in the
//! simulator's world, where minutes pass at once.

use super::clock_steps::first_message;
use nats_server::Server;
use nats_server::base::Env;
use nats_server::base::fs::{Fault, Fs};
use nats_server::base::sim::{Death, Host, Process, Settings, World};
use nats_server::config::{Command, parse_args};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use tokio::sync::oneshot;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    library idle_servers_stay_known => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterNoOrphanedDueToNoConnection"],
    library silent_servers_go_offline => ["server/jetstream_super_cluster_test.go::TestJetStreamSuperClusterGWOfflineSatus"],
    library ephemerals_end_after_a_restart => ["TestJetStreamClusterGhostEphemeralsAfterRestart"],
    library a_denied_write_keeps_the_meta_log => ["TestJetStreamClusterHandleWritePermissionErrorPreservesMetaState"],
}

const SECOND: Duration = Duration::from_secs(1);

/// Cluster A with the servers `s0` to `s2`, cluster B with any further ones, and a client.
struct Scene {
    world: World,
    client: Env,
    hosts: Vec<Host>,
}

/// Runs `script` on the running servers, once the stream `S` has three replicas.
fn simulate(size: usize, script: impl AsyncFnOnce(&Scene, Vec<(Process, Server)>) + 'static) {
    let world = World::new(1, Settings::default());
    let hosts = (0..size).map(|at| world.add_host(&format!("s{at}"), 0)).collect();
    let client = world.add_host("client", 0).start();
    let scene = Scene { world, client: client.env(), hosts };
    client.run_world(async move {
        let mut servers = Vec::new();
        for at in 0..size {
            servers.push(scene.start(at).await);
        }
        let config = json!({"name": "S", "num_replicas": 3});
        scene
            .within(60, async || scene.api("STREAM.CREATE.S", &config).await["state"].is_object())
            .await;
        script(&scene, servers).await;
    });
}

impl Scene {
    fn config(&self, at: usize) -> String {
        let (cluster, members) = if at < 3 { ("A", 0..3) } else { ("B", 3..self.hosts.len()) };
        let routes = Vec::from_iter(members.map(|at| format!("'nats://s{at}:6222'"))).join(", ");
        let mut config = format!(
            "server_name: s{at}\njetstream {{ store_dir: /data }}
             cluster {{ name: {cluster}, port: 6222, routes: [{routes}] }}
             accounts {{
               APP {{ jetstream: on, users: [{{user: app, password: p}}] }}
               $SYS {{ users: [{{user: sys, password: p}}] }}
             }}\n"
        );
        if self.hosts.len() > 3 {
            let all = "{name: A, url: 'nats://s0:7222'}, {name: B, url: 'nats://s3:7222'}";
            config += &format!("gateway {{ name: {cluster}, port: 7222, gateways: [{all}] }}");
        }
        config
    }

    async fn start(&self, at: usize) -> (Process, Server) {
        let reader = Env::simulated(0);
        reader.fs().write(Path::new("/conf"), self.config(at).as_bytes(), 0o644).unwrap();
        let Ok(Command::Run { options, .. }) = parse_args(&reader, &["-c".into(), "/conf".into()])
        else {
            panic!("refused: {}", self.config(at))
        };
        let (process, (started, server)) = (self.hosts[at].start(), oneshot::channel());
        let starting = Box::pin(Server::start_in(process.env(), *options));
        process.spawn(async move { drop(started.send(starting.await.unwrap())) });
        (process, server.await.unwrap())
    }

    /// Asks on a new connection to `s0`. Returns `null` if no answer comes.
    async fn request(&self, user: &str, subject: &str, body: &Value) -> Value {
        let stream = self.client.net().connect("s0", 4222).await.unwrap();
        let login = json!({"user": user, "pass": "p", "verbose": false});
        let (inbox, len) = (self.client.rng().letters(12), body.to_string().len());
        let text = format!(
            "CONNECT {login}\r\nSUB {inbox} 1\r\nPUB {subject} {inbox} {len}\r\n{body}\r\n"
        );
        stream.write_all(text.as_bytes()).await.unwrap();
        let answer =
            self.world.timeout(5 * SECOND, Box::pin(first_message(&stream))).await.flatten();
        answer.map_or(Value::Null, |(_, payload)| serde_json::from_str(&payload).unwrap())
    }

    async fn api(&self, what: &str, body: &Value) -> Value {
        self.request("app", &format!("$JS.API.{what}"), body).await
    }

    async fn monitor(&self, server: &Server, what: &str) -> Value {
        self.request("sys", &format!("$SYS.REQ.SERVER.{}.{what}", server.id()), &json!({})).await
    }

    /// The other members of the meta group that a server takes for offline, or for online.
    async fn peers(&self, server: &Server, offline: bool) -> Vec<Value> {
        let jsz = self.monitor(server, "JSZ").await;
        let peers = jsz["data"]["meta_cluster"]["replicas"].as_array().into_iter().flatten();
        peers.filter(|it| (it["offline"] == true) == offline).map(|it| it["name"].clone()).collect()
    }

    async fn within(&self, seconds: u32, holds: impl AsyncFn() -> bool) {
        let end = self.world.now() + seconds * SECOND;
        while !holds().await {
            assert!(self.world.now() < end, "not within {seconds} s");
            self.world.sleep(SECOND).await;
        }
    }
}

fn idle_servers_stay_known() {
    simulate(3, async |scene, servers| {
        // The second pause is longer than any server may be silent.
        for seconds in [2, 300] {
            scene.world.sleep(seconds * SECOND).await;
            for (_, server) in &servers {
                assert_eq!(scene.monitor(server, "STATSZ").await["statsz"]["active_servers"], 3);
            }
        }
    });
}

fn silent_servers_go_offline() {
    simulate(5, async |scene, servers| {
        for (_, server) in &servers[..3] {
            scene.within(60, async || scene.peers(server, false).await.len() == 4).await;
        }
        servers[3..].iter().for_each(|(process, _)| process.die(Death::Kill));
        for (_, server) in &servers[..3] {
            scene.within(300, async || scene.peers(server, true).await == ["s3", "s4"]).await;
        }
    });
}

fn ephemerals_end_after_a_restart() {
    simulate(3, async |scene, servers| {
        let config = json!({"num_replicas": 1, "mem_storage": true, "inactive_threshold": 5_000_000_000_u64});
        for _ in 0..100 {
            scene.api("CONSUMER.CREATE.S", &json!({"stream_name": "S", "config": config})).await;
        }
        assert_eq!(scene.api("CONSUMER.NAMES.S", &json!({})).await["total"], 100);
        for (process, server) in servers {
            let own = process.clone();
            process.spawn(async move {
                server.shutdown().await;
                own.die(Death::Kill);
            });
            scene.within(30, async || !process.is_alive()).await;
        }
        // Its consumers expire while no meta leader can remove them.
        let _alone = scene.start(0).await;
        scene.world.sleep(15 * SECOND).await;
        let _others = (scene.start(1).await, scene.start(2).await);
        let are_gone = async || {
            let list = scene.api("CONSUMER.LIST.S", &json!({})).await;
            list["error"].is_null() && list["total"] == 0 && list["missing"].is_null()
        };
        scene.within(60, are_gone).await;
    });
}

fn a_denied_write_keeps_the_meta_log() {
    simulate(3, async |scene, servers| {
        let (disk, vote) =
            (scene.hosts[1].disk(), Path::new("/data/jetstream/$SYS/_js_/_meta_/tav.idx"));
        assert_eq!(scene.request("app", "S", &json!(1)).await["seq"], 1);
        let jsz = async || scene.monitor(&servers[1].1, "JSZ").await["data"].take();
        scene.within(10, async || jsz().await["messages"] == 1).await;
        // Only one operation fails, so the server could delete its files.
        disk.fail_at(1, Fault::Denied);
        scene.request("app", "S", &json!(2)).await;
        scene.within(10, async || jsz().await["disabled"] == true).await;
        scene.world.sleep(10 * SECOND).await;
        let segments = disk.read_dir(Path::new("/data/jetstream/$SYS/_wal_")).unwrap_or_default();
        let has_meta_log = |bytes: Vec<u8>| bytes.windows(6).any(|name| name == b"_meta_");
        assert!(
            disk.metadata(vote).is_ok()
                || segments.iter().any(|it| disk.read(it).is_ok_and(has_meta_log))
        );
    });
}
