//! A disk that takes no writes holds up only those who need it. The servers run on real threads, and
//! their disk stays frozen until all others have their answers.

#![allow(clippy::disallowed_types)]

use nats_server::Server;
use nats_server::base::Env;
use nats_server::base::fs::{File, Fs, MemFs, Metadata, OpenMode};
use nats_server::base::net::Stream;
use nats_server::config::{Command, parse_args};
use nats_server::logging::Logger;
use nats_testkit::nats::{self, Decoder, Operation};
use serde_json::{Value, json};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, mpsc};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// After this time a test has failed.
const PATIENCE: Duration = Duration::from_secs(120);
/// A request that may have no answer, as during an election, is repeated after this time.
const RETRY: Duration = Duration::from_secs(2);
const WORKERS: usize = 4;

#[derive(Default)]
struct Freezer {
    is_frozen: Mutex<bool>,
    thawed: Condvar,
    /// The calls that have met the frozen disk.
    stuck: watch::Sender<usize>,
    /// If set, only the calls of this name wait.
    only: Mutex<Option<&'static str>>,
    /// How long each of those calls takes otherwise.
    delay: Mutex<Duration>,
}

impl Freezer {
    fn set(&self, is_frozen: bool) {
        *self.is_frozen.lock().unwrap() = is_frozen;
        self.thawed.notify_all();
    }

    fn pass(&self, call: &str) {
        if self.only.lock().unwrap().is_some_and(|only| only != call) {
            return;
        }
        std::thread::sleep(*self.delay.lock().unwrap());
        let is_frozen = self.is_frozen.lock().unwrap();
        if *is_frozen {
            self.stuck.send_modify(|stuck| *stuck += 1);
        }
        drop(self.thawed.wait_while(is_frozen, |is_frozen| *is_frozen));
    }

    async fn await_stuck(&self) {
        self.stuck.subscribe().wait_for(|stuck| *stuck > 0).await.unwrap();
    }
}

/// A file system or a file whose changes and listings wait while it is frozen.
struct Freezing<T>(T, Arc<Freezer>);

macro_rules! forward {
    ($waits:literal: $($name:ident($($arg:ident: $kind:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($arg: $kind),*) -> io::Result<$result> {
            if $waits {
                self.1.pass(stringify!($name));
            }
            self.0.$name($($arg),*)
        })*
    };
}

impl File for Freezing<Box<dyn File>> {
    forward!(false:
        read_at(buf: &mut [u8], offset: u64) -> usize;
        len() -> u64;
    );
    forward!(true:
        write_at(buf: &[u8], offset: u64) -> ();
        append(buf: &[u8]) -> ();
        append_vectored(parts: &[&[u8]]) -> ();
        set_len(len: u64) -> ();
        sync_data() -> ();
        sync_all() -> ();
    );
}

impl Fs for Freezing<MemFs> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        Ok(Box::new(Freezing(self.0.open(path, mode)?, self.1.clone())))
    }

    forward!(false:
        metadata(path: &Path) -> Metadata;
    );
    forward!(true:
        read_dir(path: &Path) -> Vec<PathBuf>;
        create_dir_all(path: &Path) -> ();
        rename(from: &Path, to: &Path) -> ();
        remove_file(path: &Path) -> ();
        remove_dir(path: &Path) -> ();
        remove_dir_all(path: &Path) -> ();
        sync_dir(path: &Path) -> ();
    );
}

struct Client {
    stream: Stream,
    input: Decoder,
    inbox: String,
    requests: usize,
}

impl Client {
    async fn connect(env: &Env, server: u16) -> Self {
        let stream = env.net().connect("127.0.0.1", 4000 + server).await.unwrap();
        let inbox = format!("inbox.{}", env.rng().next_u64());
        let mut client = Self { stream, input: Decoder::default(), inbox, requests: 0 };
        client.send("CONNECT {\"verbose\":false,\"headers\":true}").await;
        client.send(&format!("SUB {}.* inbox", client.inbox)).await;
        client.flush().await;
        client
    }

    async fn send(&self, line: &str) {
        self.stream.write_all(format!("{line}\r\n").as_bytes()).await.unwrap();
    }

    async fn read<T>(&mut self, wanted: impl Fn(Operation<'_>) -> Option<T>) -> T {
        let mut chunk = [0; 4096];
        loop {
            while let Some(operation) = self.input.pop() {
                if let Some(found) = wanted(operation) {
                    return found;
                }
            }
            let read = self.stream.read(&mut chunk).await.unwrap();
            assert!(read > 0, "the server has closed the connection");
            self.input.push(&chunk[..read]);
        }
    }

    async fn flush(&mut self) {
        self.send("PING").await;
        self.read(|operation| matches!(operation, Operation::Pong).then_some(())).await;
    }

    /// The payload of the next message to `subject`.
    async fn next(&mut self, subject: &str) -> Vec<u8> {
        self.read(|operation| match operation {
            Operation::Message(it) if it.subject == subject.as_bytes() => Some(it.body.to_vec()),
            _ => None,
        })
        .await
    }

    /// Sends a request, and returns its reply subject.
    async fn ask(&mut self, subject: &str, payload: &str) -> String {
        self.requests += 1;
        let reply = format!("{}.{}", self.inbox, self.requests);
        let bytes = nats::publish(subject, &reply, "", payload.as_bytes());
        self.stream.write_all(&bytes).await.unwrap();
        reply
    }

    async fn try_request(&mut self, subject: &str, payload: &str) -> Option<Value> {
        let reply = self.ask(subject, payload).await;
        let answer = timeout(RETRY, self.next(&reply)).await.ok()?;
        serde_json::from_slice(&answer).ok().filter(|it: &Value| it.get("error").is_none())
    }

    /// Repeats a request until it succeeds.
    async fn request(&mut self, subject: &str, payload: &str) -> Value {
        loop {
            if let Some(answer) = self.try_request(subject, payload).await {
                return answer;
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn add_stream(&mut self, name: &str, storage: &str, replicas: usize) {
        let config = json!({"name": name, "storage": storage, "num_replicas": replicas});
        self.request(&format!("$JS.API.STREAM.CREATE.{name}"), &config.to_string()).await;
    }

    async fn leader(&mut self, stream: &str) -> Value {
        self.request(&format!("$JS.API.STREAM.INFO.{stream}"), "").await["cluster"]["leader"].take()
    }

    async fn move_leader(&mut self, stream: &str, server: &str) {
        let wish = json!({"placement": {"preferred": server}}).to_string();
        while self.leader(stream).await != server {
            self.try_request(&format!("$JS.API.STREAM.LEADER.STEPDOWN.{stream}"), &wish).await;
        }
    }
}

async fn start(env: &Env, server: u16, jetstream: &str, more: &str) -> Server {
    let config = format!(
        "server_name: n{server}, listen: 127.0.0.1:{}\n\
         jetstream {{ store_dir: /store, {jetstream} }}\n{more}",
        4000 + server
    );
    env.fs().write(Path::new("/conf"), config.as_bytes(), 0o644).unwrap();
    let Ok(Command::Run { options, .. }) = parse_args(env, &["-c".into(), "/conf".into()]) else {
        panic!("not a configuration: {config}");
    };
    Server::start_with_log(env.clone(), Logger::none(env), *options).await.unwrap()
}

/// Runs `test` with a machine whose disk it can freeze. Another thread keeps the time, since all
/// workers may get stuck.
fn with_freezer(test: impl AsyncFnOnce(Env, &Freezer) + Send + 'static) {
    let (freezer, (done, is_done)) = (Arc::<Freezer>::default(), mpsc::channel());
    let own = freezer.clone();
    std::thread::spawn(move || {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(WORKERS).enable_all().build().unwrap();
        runtime.block_on(async {
            let fs = Arc::new(Freezing(MemFs::default(), own.clone()));
            test(Env::simulated_on(1, fs), &own).await;
        });
        done.send(()).unwrap();
    });
    let ended = is_done.recv_timeout(PATIENCE);
    freezer.set(false);
    let is_late = ended == Err(mpsc::RecvTimeoutError::Timeout);
    assert!(!is_late, "{}: somebody has waited for the disk", nats_testkit::TIME_IS_UP);
    ended.expect("the test has failed");
}

#[test]
fn many_publishers_hold_up_nobody_else_on_a_single_server() {
    const PUBLISHERS: usize = 200;
    with_freezer(async |env, freezer| {
        let server = start(&env, 1, "", "").await;
        let mut watcher = Client::connect(&env, 1).await;
        watcher.add_stream("MEMORY", "memory", 1).await;
        let mut publishers = Vec::new();
        for n in 0..PUBLISHERS {
            let mut publisher = Client::connect(&env, 1).await;
            publisher.add_stream(&format!("S{n}"), "file", 1).await;
            publishers.push((publisher, Vec::new()));
        }
        watcher.send("SUB * all").await;
        watcher.flush().await;

        freezer.set(true);
        for (n, (publisher, replies)) in publishers.iter_mut().enumerate() {
            replies.push(publisher.ask(&format!("S{n}"), "").await);
            // A subscriber gets the message although its stream is stuck.
            watcher.next(&format!("S{n}")).await;
            replies.push(publisher.ask(&format!("S{n}"), "").await);
        }
        freezer.await_stuck().await;
        watcher.send("UNSUB all").await;
        watcher.flush().await;
        let mut newcomer = Client::connect(&env, 1).await;
        newcomer.request("MEMORY", "").await;
        for (publisher, _) in &mut publishers {
            publisher.flush().await;
        }
        assert!(*freezer.stuck.borrow() < PUBLISHERS / 2, "each stuck call holds a thread");

        freezer.set(false);
        for (publisher, replies) in &mut publishers {
            for (seq, reply) in (1..).zip(replies) {
                let ack: Value = serde_json::from_slice(&publisher.next(reply).await).unwrap();
                assert_eq!(ack["seq"], seq);
            }
        }
        server.shutdown().await;
    });
}

/// The publisher is the first to meet the stall, with a message that needs more than an append.
#[test]
fn a_publisher_goes_on_whatever_its_message_needs_of_the_disk() {
    let (rollup, filling) = ("NATS/1.0\r\nNats-Rollup: all\r\n\r\n", "x".repeat(20_000));
    let cases =
        [("", "none", ""), ("", "s2", ""), ("key: secret", "none", ""), ("", "none", rollup)];
    for (key, compression, headers) in cases {
        let filling = filling.clone();
        with_freezer(async move |env, freezer| {
            let server = start(&env, 1, key, "").await;
            let mut publisher = Client::connect(&env, 1).await;
            // Each message fills a block.
            let config = json!({"name": "S", "max_bytes": 100_000, "compression": compression,
                "allow_rollup_hdrs": true});
            publisher.request("$JS.API.STREAM.CREATE.S", &config.to_string()).await;
            publisher.request("S", &filling).await;

            freezer.set(true);
            let (reply, len) = (format!("{}.stalled", publisher.inbox), headers.len());
            let sizes = format!("{len} {}", len + filling.len());
            publisher.send(&format!("HPUB S {reply} {sizes}\r\n{headers}{filling}")).await;
            freezer.await_stuck().await;
            publisher.flush().await;

            freezer.set(false);
            assert!(publisher.next(&reply).await.ends_with(b"\"seq\":2}"));
            server.shutdown().await;
        });
    }
}

/// The stall begins while files are changed under the stream's lock, and nobody has noticed it yet.
#[test]
fn clients_and_monitoring_go_on_beside_a_change_of_files_that_is_stuck() {
    with_freezer(async |env, freezer| {
        let server = start(&env, 1, "", "http: 127.0.0.1:8222").await;
        let mut operator = Client::connect(&env, 1).await;
        let config = json!({"name": "S", "allow_direct": true});
        operator.request("$JS.API.STREAM.CREATE.S", &config.to_string()).await;
        let consumer =
            json!({"stream_name": "S", "config": {"durable_name": "C", "ack_policy": "explicit"}});
        operator.request("$JS.API.CONSUMER.CREATE.S.C", &consumer.to_string()).await;
        let mut clients = Vec::new();
        for subject in ["S", "$JS.API.DIRECT.GET.S.S", "$JS.API.CONSUMER.MSG.NEXT.S.C"] {
            operator.request("S", "").await;
            clients.push((Client::connect(&env, 1).await, subject));
        }

        *freezer.only.lock().unwrap() = Some("rename");
        freezer.set(true);
        operator.ask("$JS.API.STREAM.MSG.DELETE.S", r#"{"seq":1}"#).await;
        freezer.await_stuck().await;
        for (client, subject) in &mut clients {
            client.ask(subject, "").await;
        }
        for (client, _) in &mut clients {
            client.flush().await;
        }
        assert!(get(&env, "/jsz?consumers=true").await.contains("\"name\": \"C\""));
        assert!(get(&env, "/metrics?consumers=true").await.contains("consumer=\"C\""));

        freezer.set(false);
        for (client, _) in &mut clients {
            client.read(|operation| matches!(operation, Operation::Message(_)).then_some(())).await;
        }
        server.shutdown().await;
    });
}

/// Sends a request to the monitoring port.
async fn begin_get(env: &Env, path: &str) -> Stream {
    let stream = env.net().connect("127.0.0.1", 8222).await.unwrap();
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
    stream
}

async fn get(env: &Env, path: &str) -> String {
    let (stream, mut answer, mut chunk) = (begin_get(env, path).await, Vec::new(), [0; 4096]);
    while let Ok(read @ 1..) = stream.read(&mut chunk).await {
        answer.extend_from_slice(&chunk[..read]);
    }
    String::from_utf8(answer).unwrap()
}

#[test]
fn a_start_on_a_slow_disk_measures_a_sync() {
    with_freezer(async |env, freezer| {
        // Only a real disk's lock creates it.
        env.fs().create_dir_all(Path::new("/store/jetstream/.snap-staging")).unwrap();
        *freezer.delay.lock().unwrap() = Duration::from_millis(1);
        let server = start(&env, 1, "", "http: 127.0.0.1:8222").await;
        let varz = get(&env, "/varz").await;
        assert!(varz.contains("\"slow_sync_time\": "), "{varz}");
        server.shutdown().await;
    });
}

#[test]
fn monitoring_shows_a_stream_whose_write_is_stuck() {
    with_freezer(async |env, freezer| {
        let server = start(&env, 1, "", "http: 127.0.0.1:8222").await;
        let mut publisher = Client::connect(&env, 1).await;
        publisher.add_stream("S", "file", 1).await;
        let consumer = json!({"stream_name": "S", "config": {"durable_name": "C"}});
        publisher.request("$JS.API.CONSUMER.CREATE.S.C", &consumer.to_string()).await;
        publisher.request("S", "").await;

        freezer.set(true);
        let reply = publisher.ask("S", "").await;
        publisher.flush().await;
        freezer.await_stuck().await;
        let jsz = get(&env, "/jsz?consumers=true").await;
        assert!(jsz.contains("\"last_seq\": 2,") && jsz.contains("\"name\": \"C\""), "{jsz}");
        let metrics = get(&env, "/metrics?consumers=true").await;
        assert!(metrics.contains("nats_stream_messages{account=\"$G\",stream=\"S\"} 2"));
        assert!(metrics.contains("consumer=\"C\""), "{metrics}");

        freezer.set(false);
        publisher.next(&reply).await;
        server.shutdown().await;
    });
}

#[test]
fn probes_are_answered_while_checks_of_streams_are_stuck() {
    /// As many as may run at once.
    const CHECKS: usize = 16;
    with_freezer(async |env, freezer| {
        let server = start(&env, 1, "", "http: 127.0.0.1:8222").await;
        let mut publisher = Client::connect(&env, 1).await;
        publisher.add_stream("S", "file", 1).await;

        freezer.set(true);
        let mut checks = Vec::new();
        for _ in 0..CHECKS {
            checks.push(begin_get(&env, "/healthz").await);
        }
        freezer.stuck.subscribe().wait_for(|stuck| *stuck >= CHECKS).await.unwrap();
        let reply = publisher.ask("S", "").await;
        for probe in ["js-enabled-only", "js-server-only"] {
            let answer = get(&env, &format!("/healthz?{probe}=true")).await;
            assert!(answer.contains(r#"{"status":"ok"}"#), "{answer}");
        }
        while !timeout(RETRY, get(&env, "/healthz")).await.is_ok_and(|it| it.contains("is stalled"))
        {
        }

        freezer.set(false);
        publisher.next(&reply).await;
        while !get(&env, "/healthz").await.contains(r#"{"status":"ok"}"#) {
            sleep(Duration::from_millis(20)).await;
        }
        server.shutdown().await;
    });
}

/// Three servers. The last one has the disk of `env`.
async fn start_cluster(env: &Env) -> Vec<Server> {
    let mut servers = Vec::new();
    for n in 1..=3 {
        let env = if n == 3 { env.clone() } else { env.neighbour(Arc::new(MemFs::default())) };
        let routes = [1, 2, 3].map(|n| format!("nats://127.0.0.1:600{n}")).join(", ");
        let cluster =
            format!("cluster {{ name: C, listen: 127.0.0.1:600{n}, routes: [{routes}] }}");
        servers.push(start(&env, n, "", &cluster).await);
    }
    servers
}

fn routes_go_on_and_the_leader_changes(has_memory: bool) {
    with_freezer(async move |env, freezer| {
        let servers = start_cluster(&env).await;
        let (mut far, mut near) = (Client::connect(&env, 1).await, Client::connect(&env, 3).await);
        let streams = [
            ("LED", "file", "n3"),
            ("IDLE", "file", "n3"),
            ("FOLLOWED", "file", "n1"),
            ("MEMORY", "memory", "n3"),
        ];
        for &(name, storage, leader) in &streams[..3 + usize::from(has_memory)] {
            far.add_stream(name, storage, 3).await;
            far.move_leader(name, leader).await;
            far.request(name, "").await;
            near.request(name, "").await;
        }

        freezer.set(true);
        // Both come by a route, whose reader must go on.
        far.ask("LED", "").await;
        far.request("FOLLOWED", "").await;
        freezer.await_stuck().await;
        far.ask(&format!("{}.core", near.inbox), "").await;
        near.next(&format!("{}.core", near.inbox)).await;
        near.request("FOLLOWED", "").await;
        if has_memory {
            far.request("MEMORY", "").await;
        }
        far.request("LED", "").await;
        while far.leader("IDLE").await == "n3" {
            sleep(Duration::from_millis(20)).await;
        }
        assert!(!has_memory || far.leader("MEMORY").await == "n3");

        freezer.set(false);
        far.move_leader("LED", "n3").await;
        near.request("LED", "").await;
        for server in servers {
            server.shutdown().await;
        }
    });
}

#[test]
fn routes_go_on_and_the_leader_changes_with_groups_in_memory() {
    routes_go_on_and_the_leader_changes(true);
}

#[test]
fn routes_go_on_and_the_leader_changes_without_groups_in_memory() {
    routes_go_on_and_the_leader_changes(false);
}

#[test]
fn a_meta_leader_that_is_replaced_denies_no_stream_of_its_successor() {
    with_freezer(async move |env, freezer| {
        let servers = start_cluster(&env).await;
        let mut far = Client::connect(&env, 1).await;
        let node = |at: usize| servers[at].jetstream().unwrap().cluster().unwrap().node.clone();
        while !node(2).is_meta_leader() {
            far.request("$JS.API.INFO", "").await;
            for node in [node(0), node(1)].into_iter().filter(|node| node.is_meta_leader()) {
                node.meta_group().unwrap().step_down(None);
            }
            sleep(Duration::from_millis(200)).await;
        }

        freezer.set(true);
        // It gets stuck in opening the first stream, so its table never has the second.
        far.add_stream("FIRST", "file", 3).await;
        while !node(0).is_meta_leader() && !node(1).is_meta_leader() {
            sleep(Duration::from_millis(20)).await;
        }
        far.add_stream("SECOND", "file", 3).await;
        for _ in 0..20 {
            let reply = far.ask("$JS.API.STREAM.INFO.SECOND", "").await;
            // A second answer to an earlier request counts, too.
            far.read(|operation| {
                let Operation::Message(it) = operation else { return None };
                assert!(!String::from_utf8_lossy(it.body).contains("stream not found"));
                (it.subject == reply.as_bytes()).then_some(())
            })
            .await;
        }

        freezer.set(false);
        for server in servers {
            server.shutdown().await;
        }
    });
}
