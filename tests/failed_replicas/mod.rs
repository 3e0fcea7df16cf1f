//! A replica that fails serves nobody and says so, and the rest of its cluster goes on. Planned
//! work does not look like a failure. Three servers run in virtual time.

mod admissions;
mod backlogs;
mod bad_disks;
mod catch_ups;
mod damaged_configs;
mod deletions;
mod failover;
mod full_disks;
mod hand_overs;
mod ids;
mod late_requests;
mod leaders;
mod losses;
mod many_groups;
mod memory;
mod mqtt;
mod one_order;
mod power_cuts;
mod quiet;
mod reads;
mod removed_data;
mod removed_servers;
mod repairs;
mod restores;
mod scaling;
mod sessions;
mod sources;
mod two_clusters;
mod waits;

use nats_server::Server;
use nats_server::base::sim::{Death, Delay, Process, Settings, World};
use nats_server::broker::{Posts, service};
use nats_server::config::{Command, parse_args};
use nats_server::jetstream::consumer::StreamExt;
use nats_server::jetstream::group::{ApplyResult, Event, Group, GroupSetup, Owner, Transition};
use nats_server::jetstream::stream::Stream;
use nats_server::jetstream::stream::replica::{Message, entries};
use nats_server::raft::wire::PeerState;
use nats_testkit::nats;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Enough for any election.
const SETTLE: Duration = Duration::from_secs(30);
const MILLI: Duration = Duration::from_millis(1);

struct Cluster {
    world: World,
    client: Process,
    servers: Vec<(Process, Server)>,
}

/// Runs `work` as a task of `process`.
async fn within<T: 'static>(process: &Process, work: impl Future<Output = T> + 'static) -> T {
    let (sender, result) = oneshot::channel();
    process.spawn(async move { drop(sender.send(work.await)) });
    result.await.unwrap()
}

async fn start(process: Process) -> (Process, Server) {
    start_syncing(process, "sync_interval: 2m").await
}

async fn start_syncing(process: Process, setting: &str) -> (Process, Server) {
    let name = process.host().name();
    let config = format!(
        "server_name: {name}, http_port: 8222, mqtt {{ port: 1883 }}
         jetstream {{ store_dir: /data, {setting} }}
         cluster {{ name: C, port: 6222, routes: [nats://n0:6222, nats://n1:6222, nats://n2:6222] }}"
    );
    start_with(process, config).await
}

async fn start_with(process: Process, config: String) -> (Process, Server) {
    let env = process.env();
    let server = within(&process, async move {
        // A full disk would not take it again.
        if !env.fs().read(Path::new("/conf")).is_ok_and(|it| it == config.as_bytes()) {
            env.fs().write(Path::new("/conf"), config.as_bytes(), 0o600).unwrap();
        }
        let args = ["-c".into(), "/conf".into()];
        let Ok(Command::Run { options, .. }) = parse_args(&env, &args) else { panic!("{config}") };
        Box::pin(Server::start_in(env, *options)).await.unwrap()
    });
    (process.clone(), server.await)
}

/// Any change to the server changes the order of events, so the tests must pass with any `WORLD_SEED`.
fn seed() -> u64 {
    nats_server::base::Env::os().var("WORLD_SEED").map_or(1, |seed| seed.parse().unwrap())
}

fn with_cluster(test: impl AsyncFnOnce(&mut Cluster) + 'static) {
    with_cluster_in(Settings::default(), test);
}

/// Servers see the same request at different times.
fn with_uneven_cluster(test: impl AsyncFnOnce(&mut Cluster) + 'static) {
    let delay = Delay { usual: MILLI / 4, rare: 3 * MILLI, rare_one_in: 10 };
    with_cluster_in(Settings { network: delay, job: delay, ..Settings::default() }, test);
}

fn with_cluster_in(settings: Settings, test: impl AsyncFnOnce(&mut Cluster) + 'static) {
    let world = World::new(seed(), settings);
    let hosts = ["n0", "n1", "n2"].map(|name| world.add_host(name, 0));
    let client = world.add_host("client", 0).start();
    client.clone().run_world(async move {
        let mut cluster = Cluster { world, client, servers: Vec::new() };
        for host in hosts {
            cluster.servers.push(start(host.start()).await);
        }
        cluster.world.sleep(SETTLE).await;
        test(&mut cluster).await;
    });
}

impl Cluster {
    /// All that a server sends back on a new connection, until it is silent.
    async fn exchange(&self, at: usize, port: u16, text: &str) -> String {
        self.exchange_paced(at, port, &[text.to_owned()]).await
    }

    /// The same, with a millisecond between the texts.
    async fn exchange_paced(&self, at: usize, port: u16, texts: &[String]) -> String {
        let socket = self.client.env().net().connect(&format!("n{at}"), port).await.unwrap();
        for text in texts {
            socket.write_all(text.as_bytes()).await.unwrap();
            self.world.sleep(MILLI).await;
        }
        let (mut seen, mut chunk) = (String::new(), [0; 4096]);
        while let Some(Ok(len @ 1..)) = self.world.timeout(SETTLE, socket.read(&mut chunk)).await {
            seen += &String::from_utf8_lossy(&chunk[..len]);
        }
        seen
    }

    /// Sends API requests in quick succession. Returns the number of answers, and how many more
    /// successes the audit advisories show.
    async fn burst(&self, at: usize, requests: &[(String, Value)]) -> (usize, usize) {
        let mut texts =
            vec!["CONNECT {}\r\nSUB r.* 1\r\nSUB $JS.EVENT.ADVISORY.API 2\r\n".to_owned()];
        // The subscriptions have to reach the other servers.
        texts.resize(20, "PING\r\n".to_owned());
        for (n, (subject, body)) in requests.iter().enumerate() {
            let body = body.to_string();
            texts.push(format!("PUB $JS.API.{subject} r.{n} {}\r\n{body}\r\n", body.len()));
        }
        let seen = nats::messages(self.exchange_paced(at, 4222, &texts).await.as_bytes());
        let to = |start: &'static str| seen.iter().filter(move |it| it.subject.starts_with(start));
        let is_error = |it: &nats::Message| memchr::memmem::find(&it.body, b"err_code").is_some();
        // A server that gets a request in the middle of the election says "temporarily unavailable".
        let successes = |subject| to(subject).filter(|it| !is_error(it)).count();
        (to("r.").count(), successes("$JS.EVENT").saturating_sub(successes("r.")))
    }

    /// The first answer.
    async fn request(&self, subject: &str, body: &str) -> Option<nats::Message> {
        let text =
            format!("CONNECT {{}}\r\nSUB r 1\r\nPUB {subject} r {}\r\n{body}\r\n", body.len());
        nats::messages(self.exchange(0, 4222, &text).await.as_bytes()).into_iter().next()
    }

    /// The JSON of the first answer; null without one.
    async fn ask(&self, subject: &str, body: Value) -> Value {
        self.request(subject, &body.to_string()).await.map_or(Value::Null, |answer| answer.json())
    }

    async fn create(&self, replicas: u8) -> Value {
        let config = json!({"name": "S", "num_replicas": replicas, "allow_direct": true});
        self.ask("$JS.API.STREAM.CREATE.S", config).await
    }

    async fn publish(&self) -> Option<u64> {
        self.ask("S", json!({})).await["seq"].as_u64()
    }

    async fn unhealthy(&self) -> Vec<usize> {
        let mut found = Vec::new();
        for at in 0..3 {
            let response = self.exchange(at, 8222, "GET /healthz HTTP/1.0\r\n\r\n").await;
            found.extend((!response.contains("200 OK")).then_some(at));
        }
        found
    }

    /// Polls all servers for three seconds.
    async fn stays_healthy(&self) {
        let end = self.world.now() + 3000 * MILLI;
        while self.world.now() < end {
            for at in 0..3 {
                let health = self.exchange(at, 8222, "GET /healthz HTTP/1.0\r\n\r\n").await;
                assert!(health.contains("200 OK"), "{health}");
            }
        }
    }

    fn stream(&self, at: usize) -> Arc<Stream> {
        self.servers[at].1.jetstream().unwrap().account("$G").unwrap().stream("S").unwrap()
    }

    /// Runs `fault` on a server's stream, and waits for its effects.
    async fn inject(&self, at: usize, fault: fn(&Arc<Stream>)) {
        let stream = self.stream(at);
        within(&self.servers[at].0, async move { fault(&stream) }).await;
        self.world.sleep(SETTLE).await;
    }

    /// Sends a text, and waits until all replicas have applied it.
    async fn send(&self, text: &str) {
        let socket = self.client.env().net().connect("n0", 4222).await.unwrap();
        socket.write_all(text.as_bytes()).await.unwrap();
        self.world.sleep(1500 * MILLI).await;
    }

    /// Creates a stream with records of 10,000 bytes: three in one block, and two in the next.
    async fn fill_two_blocks(&self) {
        let config = json!({"name": "S", "num_replicas": 3, "max_bytes": 100_000});
        self.ask("$JS.API.STREAM.CREATE.S", config).await;
        self.send(&format!("PUB S 9969\r\n{}\r\n", "x".repeat(9969)).repeat(5)).await;
    }

    /// A restart that leaves snapshots and indexes.
    async fn restart_cleanly(&mut self, at: usize) {
        let (process, server) = self.servers[at].clone();
        within(&process, async move { server.shutdown().await }).await;
        self.restart(at).await;
    }

    /// Restarts a server, which must heal the cluster.
    async fn restart(&mut self, at: usize) {
        self.servers[at].0.die(Death::Kill);
        self.servers[at] = start(self.servers[at].0.host().start()).await;
        self.world.sleep(SETTLE).await;
        assert!(self.unhealthy().await.is_empty());
    }
}

fn leader(info: &Value) -> usize {
    info["cluster"]["leader"].as_str().unwrap_or_else(|| panic!("{info}"))[1..].parse().unwrap()
}

fn illegal_transition(stream: &Arc<Stream>) {
    stream.replica().unwrap().lifecycle().apply(Transition::Join);
}

fn panic_in_turn(stream: &Arc<Stream>) {
    stream.run_in_turn(&mut Posts::default(), || panic!("injected"));
}

#[test]
fn a_violated_invariant_halts_the_only_replica_of_a_stream() {
    for fault in [illegal_transition, panic_in_turn] {
        with_cluster(async move |cluster| {
            let at = leader(&cluster.create(1).await);
            assert_eq!(cluster.publish().await, Some(1));
            assert!(cluster.request("$JS.API.DIRECT.GET.S.S", "").await.is_some());
            cluster.inject(at, fault).await;
            assert_eq!(cluster.publish().await, None);
            assert_eq!(cluster.request("$JS.API.DIRECT.GET.S.S", "").await, None);
            let purged = cluster.ask("$JS.API.STREAM.PURGE.S", json!({})).await;
            assert_eq!(purged["error"]["err_code"], 10008);
            assert_eq!(cluster.unhealthy().await, [at]);
            cluster.restart(at).await;
            assert_eq!(cluster.publish().await, Some(2));
        });
    }
}

#[test]
fn a_violated_invariant_halts_the_replica_of_a_consumer() {
    const NEXT: &str = "$JS.API.CONSUMER.MSG.NEXT.S.C";
    let transition: fn(&Arc<Stream>) = |stream| {
        stream.consumer("C").unwrap().replica().unwrap().lifecycle().apply(Transition::Join);
    };
    let turn: fn(&Arc<Stream>) = |stream| {
        stream.consumer("C").unwrap().run_in_turn(&mut Posts::default(), || panic!("injected"));
    };
    for (replicas, fault) in [(1, transition), (3, transition), (1, turn), (3, turn)] {
        with_cluster(async move |cluster| {
            cluster.create(replicas).await;
            let config = json!({"durable_name": "C", "ack_policy": "explicit"});
            let request = json!({"stream_name": "S", "config": config});
            let at = leader(&cluster.ask("$JS.API.CONSUMER.CREATE.S.C", request).await);
            cluster.publish().await;
            let message = cluster.request(NEXT, "1").await.unwrap();
            cluster.inject(at, fault).await;
            assert_eq!(cluster.publish().await, Some(2), "its stream goes on");
            let confirmed = cluster.request(&message.reply, "+ACK").await;
            assert_eq!(confirmed.is_some(), replicas > 1);
            assert_eq!(cluster.request(NEXT, "1").await.is_some(), replicas > 1);
            assert_eq!(cluster.unhealthy().await, [at]);
            cluster.restart(at).await;
        });
    }
}

#[test]
fn a_stream_goes_on_without_its_failed_leader() {
    fn failed_assertion(stream: &Arc<Stream>) {
        stream.replica().unwrap().group().unwrap().finish_in_task(async { panic!("injected") });
    }
    for fault in [illegal_transition, failed_assertion, panic_in_turn] {
        with_cluster(async move |cluster| {
            let at = leader(&cluster.create(3).await);
            assert_eq!(cluster.publish().await, Some(1));
            cluster.inject(at, fault).await;
            assert_eq!(cluster.publish().await, Some(2));
            assert_eq!(cluster.stream(at).state().last_seq, 1);
            let get = "CONNECT {}\r\nSUB r 1\r\n".to_owned()
                + &"PUB $JS.API.DIRECT.GET.S r 9\r\n{\"seq\":2}\r\n".repeat(20);
            let answers = cluster.exchange(at, 4222, &get).await;
            assert_eq!(answers.matches("\n{}\r").count(), 20, "only the others serve direct gets");
            assert_eq!(cluster.unhealthy().await, [at]);
            cluster.restart(at).await;
            assert_eq!(cluster.stream(at).state().last_seq, 2);
        });
    }
}

/// An owner of a group, and where its assertion fails.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Panics {
    Never,
    InCommit,
    InSnapshot,
}

impl Owner for Panics {
    fn on_event(self: Arc<Self>, _: &Arc<Group>, event: Event, _: &mut Posts) -> ApplyResult {
        assert!(*self != Self::InCommit || !matches!(event, Event::Committed(_)), "injected");
        ApplyResult::Done
    }

    fn snapshot(&self) -> Option<Vec<u8>> {
        assert!(*self != Self::InSnapshot, "injected");
        None
    }

    fn save(&self) -> std::io::Result<()> {
        Ok(())
    }

    fn log_max(&self) -> (u64, u64) {
        (1, 1)
    }
}

#[test]
fn a_failed_assertion_of_its_owner_closes_a_group() {
    with_cluster(async |cluster| {
        let (process, server) = &cluster.servers[0];
        for panics in [Panics::InCommit, Panics::InSnapshot, Panics::Never] {
            let node = server.jetstream().unwrap().cluster().unwrap().node.clone();
            let owner: Arc<dyn Owner> = Arc::new(panics);
            let peers = PeerState { size: 1, peers: vec![node.id], ..PeerState::default() };
            let setup = GroupSetup { name: format!("{panics:?}"), peers, ..GroupSetup::default() };
            let weak = Arc::downgrade(&owner);
            let begin = async move { Group::start(&node, setup, weak).inspect(Group::begin) };
            let group = within(process, begin).await.unwrap();
            cluster.world.sleep(SETTLE).await;
            assert_eq!(group.health().is_open, panics == Panics::Never, "{panics:?}");
        }
    });
}

#[test]
fn a_new_stream_stays_if_a_majority_can_create_it() {
    for failing in [&[0][..], &[1], &[2], &[0, 1]] {
        with_cluster(async move |cluster| {
            for at in failing {
                // A file is in the place of the stream's folder, and cannot be set aside.
                let (env, dir) = (cluster.servers[*at].0.env(), Path::new("/data/jetstream/$G"));
                env.fs().create_dir_all(&dir.join("streams")).unwrap();
                for file in ["streams/S", "set_aside"] {
                    env.fs().write(&dir.join(file), b"", 0o600).unwrap();
                }
            }
            let (created, stays) = (cluster.create(3).await, failing.len() == 1);
            assert!(created[if stays { "config" } else { "error" }].is_object(), "{created}");
            assert_eq!(cluster.publish().await, stays.then_some(1));
            assert_eq!(cluster.unhealthy().await, if stays { failing } else { &[] });
        });
    }
}

#[test]
fn a_new_consumer_stays_if_a_majority_can_create_it() {
    for failing in [&[0][..], &[1], &[2], &[0, 1]] {
        with_cluster(async move |cluster| {
            cluster.create(3).await;
            cluster.publish().await;
            for at in failing {
                let env = cluster.servers[*at].0.env();
                let dir = Path::new("/data/jetstream/$G/streams/S/obs");
                env.fs().create_dir_all(dir).unwrap();
                env.fs().write(&dir.join("C"), b"", 0o600).unwrap();
            }
            let created = cluster.ask("$JS.API.CONSUMER.CREATE.S.C", consumer("C")).await;
            let stays = failing.len() == 1;
            assert!(created[if stays { "config" } else { "error" }].is_object(), "{created}");
            let message = cluster.request("$JS.API.CONSUMER.MSG.NEXT.S.C", "1").await;
            assert_eq!(message.is_some(), stays);
            assert_eq!(cluster.unhealthy().await, if stays { failing } else { &[] });
        });
    }
}

fn consumer(name: &str) -> Value {
    json!({"stream_name": "S", "config": {"durable_name": name, "ack_policy": "explicit"}})
}

#[test]
fn requests_are_handled_once_while_a_leader_steps_down() {
    with_uneven_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.ask("$JS.API.CONSUMER.CREATE.S.C", consumer("C")).await;
        for (subject, step_down) in [
            ("STREAM.PURGE.S", "STREAM.LEADER.STEPDOWN.S"),
            ("STREAM.INFO.S", "STREAM.LEADER.STEPDOWN.S"),
            ("CONSUMER.INFO.S.C", "CONSUMER.LEADER.STEPDOWN.S.C"),
        ] {
            for round in 0..3 {
                let mut requests = vec![(subject.to_owned(), json!({})); 50];
                requests[5].0 = step_down.to_owned();
                let (answers, repeated) = cluster.burst(round % 3, &requests).await;
                assert_eq!(answers, 50, "{subject}");
                assert!(repeated == 0 || subject.contains("INFO"), "{repeated}");
            }
        }
    });
}

#[test]
fn updates_are_answered_while_a_leader_steps_down() {
    with_uneven_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.ask("$JS.API.CONSUMER.CREATE.S.C", consumer("C")).await;
        let config = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await["config"].take();
        for (subject, body, step_down) in [
            ("STREAM.UPDATE.S", config, "STREAM.LEADER.STEPDOWN.S"),
            ("CONSUMER.CREATE.S.C", consumer("C"), "CONSUMER.LEADER.STEPDOWN.S.C"),
        ] {
            for round in 0..3 {
                let mut requests = vec![(subject.to_owned(), body.clone()); 50];
                requests[5] = (step_down.to_owned(), json!({}));
                assert_eq!(cluster.burst(round, &requests).await.0, 50, "{subject}");
            }
        }
    });
}

/// The first leader still sends reminders when the second one steps down.
#[test]
fn requests_are_handled_once_while_leaders_step_down_in_a_row() {
    with_uneven_cluster(async |cluster| {
        cluster.create(3).await;
        let mut requests = vec![("STREAM.PURGE.S".to_owned(), json!({})); 450];
        for at in [5, 400] {
            requests[at].0 = "STREAM.LEADER.STEPDOWN.S".to_owned();
        }
        assert_eq!(cluster.burst(0, &requests).await, (450, 0));
    });
}

#[test]
fn requests_are_handled_once_while_the_meta_leader_steps_down() {
    with_uneven_cluster(async |cluster| {
        for round in 0..3 {
            for (process, server) in &cluster.servers {
                let node = server.jetstream().unwrap().cluster().unwrap().node.clone();
                let world = cluster.world.clone();
                process.spawn(async move {
                    world.sleep(35 * MILLI).await;
                    node.meta_group().unwrap().transfer_leadership(None);
                });
            }
            let create = |n| {
                let name = format!("S{round}-{n}");
                (format!("STREAM.CREATE.{name}"), json!({"name": name, "storage": "memory"}))
            };
            let requests: Vec<_> = (0..40).map(create).collect();
            assert_eq!(cluster.burst(round % 3, &requests).await, (40, 0));
        }
    });
}

#[test]
fn questions_about_a_consumer_are_answered_while_it_is_created() {
    // A copy of a request may be slower than a commit.
    let network = Delay { usual: MILLI / 4, rare: 20 * MILLI, rare_one_in: 8 };
    with_cluster_in(Settings { network, job: network, ..Settings::default() }, async |cluster| {
        cluster.create(3).await;
        for round in 0..12 {
            let mut requests = vec![(format!("CONSUMER.INFO.S.C{round}"), json!({})); 20];
            requests[0] = (format!("CONSUMER.CREATE.S.C{round}"), consumer(&format!("C{round}")));
            assert_eq!(cluster.burst(round % 3, &requests).await.0, 20);
            cluster.ask(&format!("$JS.API.CONSUMER.DELETE.S.C{round}"), json!({})).await;
        }
    });
}

#[test]
fn a_confirmed_stream_takes_messages_at_once() {
    // One route may be much slower than another.
    let network = Delay { usual: MILLI / 4, rare: 40 * MILLI, rare_one_in: 3 };
    with_cluster_in(Settings { network, ..Settings::default() }, async |cluster| {
        let socket = cluster.client.env().net().connect("n0", 4222).await.unwrap();
        socket.write_all(b"CONNECT {}\r\nSUB r 1\r\n").await.unwrap();
        let expect = async |request: String, wanted: &str| {
            socket.write_all(request.as_bytes()).await.unwrap();
            let (mut seen, mut chunk) = (String::new(), [0; 4096]);
            while !seen.contains(wanted) {
                let read = cluster.world.timeout(SETTLE, socket.read(&mut chunk)).await;
                let Some(Ok(len @ 1..)) = read else { panic!("no answer to {request}") };
                seen += &String::from_utf8_lossy(&chunk[..len]);
            }
        };
        for n in 0..30 {
            let config = json!({"name": format!("S{n}"), "storage": "memory"}).to_string();
            let create =
                format!("PUB $JS.API.STREAM.CREATE.S{n} r {}\r\n{config}\r\n", config.len());
            expect(create, "did_create").await;
            expect(format!("PUB S{n} r 0\r\n\r\n"), "\"seq\"").await;
        }
    });
}

#[test]
fn servers_stay_healthy_while_a_stream_is_created_and_deleted() {
    with_uneven_cluster(async |cluster| {
        tokio::join!(cluster.create(3), cluster.stays_healthy());
        tokio::join!(
            cluster.ask("$JS.API.CONSUMER.CREATE.S.C", consumer("C")),
            cluster.stays_healthy()
        );
        let (deleted, ()) =
            tokio::join!(cluster.request("$JS.API.STREAM.DELETE.S", ""), cluster.stays_healthy());
        assert_eq!(deleted.unwrap().json()["success"], true);
    });
}

#[test]
fn servers_stay_healthy_while_a_stream_scales_up() {
    for replicas in [1, 2] {
        with_uneven_cluster(async move |cluster| {
            cluster.create(replicas).await;
            cluster.ask("$JS.API.CONSUMER.CREATE.S.C", consumer("C")).await;
            cluster.publish().await;
            let config = json!({"name": "S", "num_replicas": 3});
            tokio::join!(cluster.ask("$JS.API.STREAM.UPDATE.S", config), cluster.stays_healthy());
            assert!((0..3).all(|at| cluster.stream(at).state().last_seq == 1));
        });
    }
}

/// Sometimes a consumer is assigned to a new server before its stream is.
#[test]
fn servers_stay_healthy_while_a_stream_scales_again_and_again() {
    with_uneven_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.ask("$JS.API.CONSUMER.CREATE.S.C", consumer("C")).await;
        cluster.publish().await;
        for replicas in [1, 3].repeat(5) {
            let watch = async |at| {
                let end = cluster.world.now() + 400 * MILLI;
                while cluster.world.now() < end {
                    let health = cluster.exchange(at, 8222, "GET /healthz HTTP/1.0\r\n\r\n").await;
                    assert!(health.contains("200 OK"), "{health}");
                }
            };
            let config = json!({"name": "S", "num_replicas": replicas});
            tokio::join!(
                cluster.ask("$JS.API.STREAM.UPDATE.S", config),
                watch(0),
                watch(1),
                watch(2)
            );
        }
    });
}

#[test]
fn a_new_replica_that_gets_no_messages_is_unhealthy() {
    with_cluster(async |cluster| {
        let at = leader(&cluster.create(1).await);
        cluster.publish().await;
        let ignore_catch_ups = |stream: &Arc<Stream>| {
            let sublist = &stream.ctx.system.as_ref().unwrap().sublist;
            let subject = stream.replica().unwrap().assignment().sync.clone();
            sublist.remove(&sublist.find(subject.as_bytes(), |_| true).unwrap());
        };
        cluster.inject(at, ignore_catch_ups).await;
        cluster.ask("$JS.API.STREAM.UPDATE.S", json!({"name": "S", "num_replicas": 3})).await;
        assert_eq!(cluster.unhealthy().await, Vec::from_iter((0..3).filter(|other| *other != at)));
    });
}

#[test]
fn replicas_that_wait_for_messages_which_nobody_has_are_unhealthy() {
    with_cluster(async |cluster| {
        let at = leader(&cluster.create(3).await);
        cluster.publish().await;
        let skip_sequences = |stream: &Arc<Stream>| {
            let (mut entry, time_ns) = (vec![entries::MESSAGE], stream.ctx.now_ns());
            Message { last_seq: 100, time_ns, subject: b"S", ..Message::default() }
                .encode(&mut entry);
            let group = stream.replica().unwrap().group().unwrap();
            service::publish(&stream.ctx.hub, stream.endpoint(), |posts| {
                group.forward(&entry, posts)
            });
        };
        cluster.inject(at, skip_sequences).await;
        assert_eq!(cluster.unhealthy().await, [0, 1, 2]);
    });
}

#[test]
fn a_power_cut_does_not_undo_a_repair() {
    let mark = Path::new("/data/jetstream/$G/streams/S/damaged.idx");
    with_cluster(async move |cluster| {
        cluster.create(3).await;
        cluster.publish().await;
        for at in [0, 1, 2].repeat(3) {
            cluster.servers[at].0.env().fs().replace(mark, b"1", 0o600).unwrap();
            cluster.restart(at).await;
            cluster.servers[at].0.die(Death::PowerCut);
            let process = cluster.servers[at].0.host().start();
            assert!(process.env().fs().read(mark).is_err());
            cluster.servers[at] = start(process).await;
            cluster.world.sleep(SETTLE).await;
        }
    });
}

#[test]
fn a_message_expires_although_a_transform_would_move_its_marker() {
    with_cluster(async |cluster| {
        let config = json!({
            "name": "S", "num_replicas": 3, "subject_transform": {"src": ">", "dest": "to.>"},
            "max_age": 1_000_000_000, "subject_delete_marker_ttl": 1_000_000_000,
        });
        cluster.ask("$JS.API.STREAM.CREATE.S", config).await;
        assert_eq!(cluster.publish().await, Some(1));
        assert!((0..3).all(|at| cluster.stream(at).state().messages == 0));
    });
}

#[test]
fn a_stream_scales_up_although_its_only_copy_has_a_damaged_message() {
    with_cluster(async |cluster| {
        let mut info = cluster.create(1).await;
        for _ in 0..3 {
            cluster.publish().await;
        }
        // After a clean stop, the store opens without reading its messages.
        let (process, server) = cluster.servers[leader(&info)].clone();
        within(&process, async move { server.shutdown().await }).await;
        let disk = process.host().disk();
        // In the payload of the second record; each has 33 bytes.
        disk.flip_bit(Path::new("/data/jetstream/$G/streams/S/msgs/1.blk"), 8 * 56).unwrap();
        cluster.restart(leader(&info)).await;
        info["config"]["num_replicas"] = json!(3);
        cluster.ask("$JS.API.STREAM.UPDATE.S", info["config"].take()).await;
        cluster.world.sleep(SETTLE).await;
        assert_eq!(cluster.publish().await, Some(4));
        assert_eq!(cluster.stream((leader(&info) + 1) % 3).state().messages, 3);
        assert!(cluster.unhealthy().await.is_empty());
    });
}

#[test]
fn a_server_with_an_empty_disk_abstains_only_after_its_start() {
    with_cluster(async |cluster| {
        cluster.create(3).await;
        cluster.publish().await;
        cluster.servers.iter().for_each(|(process, _)| process.die(Death::Kill));
        // With two logs in doubt, each election needs all votes.
        for at in 0..3 {
            let host = cluster.servers[at].0.host().clone();
            if at > 0 {
                host.replace_disk(Default::default());
            }
            cluster.servers[at] = start(host.start()).await;
        }
        let end = cluster.world.now() + 2 * SETTLE;
        while !cluster.servers[0].1.jetstream().unwrap().cluster().unwrap().node.is_meta_leader() {
            assert!(cluster.world.now() < end);
            cluster.world.sleep(100 * MILLI).await;
        }
        cluster.world.sleep(SETTLE / 2).await;
        assert_eq!(cluster.publish().await, Some(2));
    });
}

#[test]
fn a_deleted_restore_leaves_its_successor_alone() {
    with_cluster(async |cluster| {
        let config = json!({"name": "S", "num_replicas": 3});
        let requests = [
            ("RESTORE", json!({"config": config}).to_string()),
            ("DELETE", String::new()),
            ("CREATE", config.to_string()),
        ]
        .map(|(verb, body)| format!("PUB $JS.API.STREAM.{verb}.S r {}\r\n{body}\r\n", body.len()));
        for at in [0, 1, 2].repeat(3) {
            let text = format!("CONNECT {{}}\r\nSUB r 1\r\n{}", requests.concat());
            let is_created = cluster.exchange(at, 4222, &text).await.contains("did_create");
            assert!(!is_created || cluster.publish().await == Some(1));
            cluster.request("$JS.API.STREAM.DELETE.S", "").await;
        }
        for (process, _) in &cluster.servers {
            let files = process.host().disk().files();
            assert!(files.iter().all(|(path, _)| !path.to_string_lossy().contains("set_aside")));
        }
    });
}

#[test]
fn a_replica_gets_back_the_end_that_a_block_has_lost() {
    let block = Path::new("/data/jetstream/$G/streams/S/msgs/1.blk");
    for (len, has_snapshot) in [(20_000, false), (0, false), (20_000, true)] {
        with_cluster(async move |cluster| {
            cluster.fill_two_blocks().await;
            if has_snapshot {
                cluster.restart_cleanly(1).await;
                cluster.publish().await;
            }
            let (process, host) = (&cluster.servers[1].0, cluster.servers[1].0.host());
            let disk = host.disk().kill();
            process.die(Death::PowerCut);
            disk.truncate(block, len).unwrap();
            host.replace_disk(disk);
            cluster.restart(1).await;
            assert_eq!(cluster.stream(1).state().messages, 5 + u64::from(has_snapshot), "{len}");
        });
    }
}

#[test]
fn blocks_that_upstream_has_compacted_are_no_damage() {
    let dir = Path::new("/data/jetstream/$G/streams/S/msgs");
    with_cluster(async move |cluster| {
        cluster.fill_two_blocks().await;
        for at in 0..3 {
            cluster.restart_cleanly(at).await;
        }
        let delete = r#"{"seq":3,"no_erase":true}"#;
        cluster.send(&format!("PUB $JS.API.STREAM.MSG.DELETE.S r 25\r\n{delete}\r\n")).await;
        cluster.servers.iter().for_each(|(process, _)| process.die(Death::Kill));
        for at in 0..3 {
            // The message and its tombstone are gone.
            let host = cluster.servers[at].0.host().clone();
            for block in ["1.blk", "2.blk"] {
                host.disk().truncate(&dir.join(block), 20_000).unwrap();
            }
            let process = host.start();
            process.env().fs().remove_file(&dir.join("index.db")).unwrap();
            cluster.servers[at] = start(process).await;
        }
        cluster.world.sleep(SETTLE).await;
        assert_eq!(cluster.publish().await, Some(6));
    });
}
