//! Tests that take minutes, shorten a private interval or inject an error of the disk. Here whole
//! servers run in the simulator's world, where minutes pass at once.

use super::clock_steps::first_message;
use nats_server::Server;
use nats_server::base::Env;
use nats_server::base::fs::{Fault, Fs};
use nats_server::base::sim::{Death, Host, Process, Settings, World};
use nats_server::config::{Command, parse_args};
use nats_server::jetstream::stream::Stream;
use nats_server::store::stream::StoreError;
use nats_testkit::nats;
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    library idle_servers_stay_known => ["server/jetstream_cluster_2_test.go::TestJetStreamClusterNoOrphanedDueToNoConnection"],
    library silent_servers_go_offline => ["server/jetstream_super_cluster_test.go::TestJetStreamSuperClusterGWOfflineSatus"],
    library ephemerals_end_after_a_restart => ["TestJetStreamClusterGhostEphemeralsAfterRestart"],
    library a_denied_write_keeps_the_meta_log => ["TestJetStreamClusterHandleWritePermissionErrorPreservesMetaState"],
    library a_busy_replica_begins_anew => ["server/norace_1_test.go::TestNoRaceJetStreamClusterStreamReset"],
    library interest_streams_outlast_a_rolling_restart => ["server/norace_1_test.go::TestNoRaceJetStreamClusterInterestStreamConsistencyAfterRollingRestart"],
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

    /// Shuts a server down, as an operator does.
    async fn stop(&self, (process, server): (Process, Server)) {
        let own = process.clone();
        process.spawn(async move {
            server.shutdown().await;
            own.die(Death::Kill);
        });
        self.within(30, async || !process.is_alive()).await;
    }

    /// Sends `operations` on a new connection, whose answers go to `r.*`, and acknowledges in random
    /// order what consumers deliver within half a second. Returns all that came.
    async fn visit(&self, at: usize, operations: &[u8]) -> Vec<nats::Message> {
        let Ok(stream) = self.client.net().connect(&format!("s{at}"), 4222).await else {
            return Vec::new();
        };
        let login = json!({"user": "app", "pass": "p", "verbose": false, "headers": true});
        let opening = format!("CONNECT {login}\r\nSUB r.* 1\r\n");
        let (mut input, mut chunk) = (Vec::new(), vec![0; 1 << 16]);
        let exchange = async {
            if stream.write_all(&[opening.as_bytes(), operations].concat()).await.is_ok() {
                while let Ok(len @ 1..) = stream.read(&mut chunk).await {
                    input.extend_from_slice(&chunk[..len]);
                }
            }
        };
        self.world.timeout(SECOND / 2, Box::pin(exchange)).await;
        let mut messages = nats::messages(&input);
        messages.sort_by_cached_key(|_| self.world.below(u64::MAX));
        let deliveries = messages.iter().filter(|it| !it.reply.is_empty());
        let acks = Vec::from_iter(deliveries.flat_map(|it| nats::publish(&it.reply, "", "", b"")));
        // The server may have stopped; then the messages come again.
        _ = stream.write_all(&acks).await;
        self.world.sleep(SECOND / 10).await;
        messages
    }

    /// The server that leads a stream or consumer, once there is one.
    async fn leader(&self, info: &str) -> usize {
        let leader = Cell::new(None);
        self.within(60, async || {
            let name = self.api(info, &json!({})).await["cluster"]["leader"].take();
            leader.set(name.as_str().and_then(|name| name.strip_prefix('s')?.parse().ok()));
            leader.get().is_some()
        })
        .await;
        leader.get().unwrap()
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
        for server in servers {
            scene.stop(server).await;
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

fn replica(server: &Server, name: &str) -> Option<Arc<Stream>> {
    server.jetstream()?.account("APP")?.stream(name).ok()
}

/// What upstream calls a reset is a repair here: the replica serves nobody until it has checked its messages.
fn a_busy_replica_begins_anew() {
    const CONSUMER: &str = "CONSUMER.INFO.Q.c";
    simulate(3, async |scene, mut servers| {
        let config = json!({"name": "Q", "num_replicas": 2, "retention": "workqueue"});
        scene.api("STREAM.CREATE.Q", &config).await;
        let publish = |count| nats::publish("Q", "r.stored", "", b"job").repeat(count);
        assert_eq!(scene.visit(0, &publish(20)).await.len(), 20);
        let config =
            json!({"durable_name": "c", "ack_policy": "explicit", "deliver_subject": "jobs"});
        scene.api("CONSUMER.CREATE.Q.c", &json!({"stream_name": "Q", "config": config})).await;
        let reader = scene.client.net().connect("s0", 4222).await.unwrap();
        let login = b"CONNECT {\"user\":\"app\",\"pass\":\"p\"}\r\nSUB jobs 1\r\n";
        reader.write_all(login).await.unwrap();
        let info = async || scene.api(CONSUMER, &json!({})).await;
        scene.within(10, async || info().await["num_ack_pending"] == 20).await;

        let (process, server) = servers[scene.leader(CONSUMER).await].clone();
        let stream = replica(&server, "Q").unwrap();
        let tasks = || stream.ctx.tasks.live() + stream.ctx.hub.tasks.live();
        scene.world.sleep(5 * SECOND).await;
        let tasks_before = tasks();
        let reset = async {
            while stream.state().last_seq == 20 {
                scene.world.sleep(SECOND / 10_000).await;
            }
            let (stream, (sender, has_begun)) = (stream.clone(), oneshot::channel());
            process.spawn(async move {
                _ = sender.send(stream.repair_after(&StoreError::BadMessage(1)));
            });
            assert!(has_begun.await.unwrap());
        };
        let burst = publish(200);
        let (answers, ()) = tokio::join!(scene.visit(0, &burst), reset);
        scene.within(60, async || !stream.is_damaged()).await;
        let last = scene.request("app", "Q", &json!(0)).await["seq"].as_u64().unwrap();
        let stored = answers.iter().filter(|it| it.json()["error"].is_null()).count();
        assert!(last > 20 + stored as u64);
        scene.within(60, async || info().await["num_ack_pending"] == last).await;
        scene.within(10, async || stream.state().messages == last).await;
        scene.within(10, async || tasks() <= tasks_before).await;

        // The next write of the consumer's leader is its entry for this ack.
        let (ack, _) = Box::pin(first_message(&reader)).await.unwrap();
        drop(reader);
        scene.world.sleep(5 * SECOND).await;
        scene.hosts[scene.leader(CONSUMER).await].disk().fail_at(1, Fault::Io);
        scene.visit(0, &nats::publish(&ack, "", "", b"")).await;
        for server in servers.drain(..) {
            scene.stop(server).await;
        }
        for at in 0..3 {
            servers.push(scene.start(at).await);
        }
        scene.leader("STREAM.INFO.Q").await;
        scene.leader(CONSUMER).await;
        assert_eq!(info().await["delivered"]["stream_seq"], last);
        assert_eq!(scene.request("app", "Q", &json!(0)).await["seq"], last + 1);
    });
}

/// With a tenth of the Go test's streams, which upstream leaves to a large machine.
fn interest_streams_outlast_a_rolling_restart() {
    simulate(3, async |scene, mut servers| {
        let names = Vec::from_iter((0..20).map(|n| format!("A{n}")));
        let (mut publishes, mut pulls) = (Vec::new(), Vec::new());
        for name in &names {
            let config = json!({
                "name": name, "subjects": [format!("{name}.*")], "num_replicas": 3,
                "retention": "interest",
            });
            scene.api(&format!("STREAM.CREATE.{name}"), &config).await;
            for n in 0..5 {
                let subject = format!("{name}.{n}");
                let config = json!({
                    "durable_name": n.to_string(), "filter_subject": subject,
                    "ack_policy": "explicit", "ack_wait": 2_000_000_000,
                });
                let request = json!({"stream_name": name, "config": config});
                let answer = scene.api(&format!("CONSUMER.CREATE.{subject}"), &request).await;
                assert!(answer["created"].is_string(), "{answer}");
                publishes.extend(nats::publish(&subject, "r.stored", "", &[b'x'; 2048]));
                let next = format!("$JS.API.CONSUMER.MSG.NEXT.{subject}");
                let pull = br#"{"batch":100,"expires":300000000}"#;
                pulls.extend(nats::publish(&next, "r.pulled", "", pull));
            }
        }

        let is_done = Cell::new(false);
        let restart = async {
            for (at, server) in servers.iter_mut().enumerate() {
                scene.world.sleep(5 * SECOND).await;
                scene.stop(server.clone()).await;
                scene.world.sleep(20 * SECOND).await;
                *server = scene.start(at).await;
                let health = async || scene.monitor(&server.1, "HEALTHZ").await["data"].take();
                scene.within(60, async || health().await["status"] == "ok").await;
            }
            scene.world.sleep(5 * SECOND).await;
            is_done.set(true);
        };
        let (mut stored, mut delivered) = (BTreeMap::new(), BTreeMap::new());
        let mut visit = async |operations: &[u8]| {
            for message in scene.visit(scene.world.below(3) as usize, operations).await {
                let (known, name, seq) = match Vec::from_iter(message.reply.split('.'))[..] {
                    ["$JS", "ACK", name, _, _, seq, _, _, _] => {
                        (&mut delivered, name.to_owned(), seq.parse().unwrap())
                    }
                    _ if message.is_status() || !message.json()["error"].is_null() => continue,
                    _ => {
                        let ack = message.json();
                        let name = ack["stream"].as_str().unwrap().to_owned();
                        (&mut stored, name, ack["seq"].as_u64().unwrap())
                    }
                };
                known.entry(name).or_insert_with(BTreeSet::new).insert(seq);
            }
        };
        let load = async {
            let both = [&publishes[..], &pulls].concat();
            while !is_done.get() {
                visit(&both).await;
            }
            // This outlasts the ack wait.
            for _ in 0..10 {
                visit(&pulls).await;
            }
        };
        tokio::join!(restart, load);

        for name in &names {
            let last = *delivered[name].last().unwrap();
            assert!(delivered[name].iter().copied().eq(1..=last), "{name}");
            assert!(stored[name].len() > 250 && stored[name].is_subset(&delivered[name]), "{name}");
            for (_, server) in &servers {
                let state = replica(server, name).unwrap().state();
                assert_eq!([state.messages, state.first_seq, state.last_seq], [0, last + 1, last]);
            }
            for n in 0..5 {
                let info = scene.api(&format!("CONSUMER.INFO.{name}.{n}"), &json!({})).await;
                assert!(info["ack_floor"]["stream_seq"].as_u64().unwrap() <= last, "{info}");
                assert_eq!([&info["num_ack_pending"], &info["num_pending"]], [0, 0], "{info}");
            }
        }
    });
}
