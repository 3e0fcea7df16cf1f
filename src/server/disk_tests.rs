//! Tests whole servers on simulated disks that lose power, are damaged, or ignore case.

mod windows;

use super::tests::{connect, read_to, start};
use super::*;
use crate::base::fs::{CrashFs, Fault, File, Fs, MemFs, Metadata, OpenMode, SCRATCH, copy_tree};
use crate::base::net::Stream;
use crate::logging::Target;
use serde_json::{Value, json};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

const SINGLE: &str = "listen: 1000, jetstream { store_dir: /d }";
const STREAMS: &str = "/d/jetstream/$G/streams";

/// A server with a client.
struct Node {
    env: Env,
    server: Server,
    client: Stream,
}

impl Node {
    async fn start(env: Env, config: &str) -> Self {
        let server = start(&env, config, Target::None).await;
        let client = connect(&env, &server).await;
        client.write_all(b"CONNECT {\"verbose\":false}\r\nSUB r 1\r\n").await.unwrap();
        Self { env, server, client }
    }

    async fn single(fs: impl Fs + 'static) -> Self {
        Self::start(Env::simulated_on(7, Arc::new(fs)), SINGLE).await
    }

    /// The reply subject and the payload of the answer, if one comes.
    async fn request(&self, subject: &str, body: &str) -> Option<(String, Value)> {
        let request = format!("PUB {subject} r {}\r\n{body}\r\n", body.len());
        self.client.write_all(request.as_bytes()).await.unwrap();
        let answer = read_to(&self.client, "}\r\n");
        let answer = self.env.clock().timeout(Duration::from_secs(20), answer).await?;
        let mut lines = answer.lines().rev();
        let payload = serde_json::from_str(lines.next()?).ok()?;
        Some((lines.next()?.split(' ').nth(3)?.to_owned(), payload))
    }

    async fn api(&self, subject: &str, body: &Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.request(&format!("$JS.API.{subject}"), &body).await.unwrap_or_default().1
    }

    /// Returns whether the stream was created.
    async fn stream(&self, name: &str, mut config: Value) -> bool {
        config["name"] = name.into();
        self.api(&format!("STREAM.CREATE.{name}"), &config).await["config"].is_object()
    }

    /// Returns whether the consumer was created.
    async fn consumer(&self, stream: &str, name: &str, mut config: Value) -> bool {
        (config["durable_name"], config["ack_policy"]) = (name.into(), "explicit".into());
        let request = json!({"stream_name": stream, "config": config});
        self.api(&format!("CONSUMER.CREATE.{stream}.{name}"), &request).await["config"].is_object()
    }

    async fn publish(&self, stream: &str) {
        assert!(self.request(stream, "{}").await.unwrap().1["seq"].is_number());
    }

    /// Takes a message, and acknowledges it without a confirmation.
    async fn work(&self, stream: &str, consumer: &str) {
        let next = format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{consumer}");
        let (ack, _) = self.request(&next, "1").await.unwrap();
        self.client.write_all(format!("PUB {ack} 0\r\n\r\n").as_bytes()).await.unwrap();
    }

    async fn info(&self, stream: &str, consumer: &str) -> Value {
        self.api(&format!("CONSUMER.INFO.{stream}.{consumer}"), &Value::Null).await
    }

    async fn pass(&self, millis: u64) {
        self.env.clock().sleep(Duration::from_millis(millis)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_power_cut_takes_about_a_second_of_each_consumer() {
    let (fs, names) = (CrashFs::default(), Vec::from_iter((0..20).map(|n| format!("c{n}"))));
    let node = Node::single(fs.clone()).await;
    assert!(node.stream("S", json!({})).await);
    for name in &names {
        assert!(node.consumer("S", name, json!({})).await);
    }
    // Four steps take 1.2 seconds.
    let mut cuts = Vec::new();
    for step in 0..14_u64 {
        cuts.extend(step.checked_sub(4).map(|floor| (floor + 1, fs.crash(step))));
        node.publish("S").await;
        for name in &names {
            node.work("S", name).await;
        }
        node.pass(300).await;
    }
    for (floor, disk) in cuts {
        let after = Node::single(disk).await;
        for name in &names {
            let info = after.info("S", name).await;
            assert!(info["ack_floor"]["stream_seq"].as_u64() >= Some(floor), "{floor}: {info}");
        }
        after.server.shutdown().await;
    }
    // The rounds fold all journals, and the log frees their space.
    node.pass(90_000).await;
    let before = fs.kill();
    node.pass(5_000).await;
    assert!(fs.holds_the_same(&before), "idle consumers write nothing");
    node.server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn what_was_answered_outlasts_a_power_cut_at_that_moment() {
    let fs = CrashFs::default();
    let node = Node::single(fs.clone()).await;
    let expect = async |pointer: &str, value: Value| {
        for disk in Vec::from_iter((0..8).map(|seed| fs.crash(seed))) {
            let after = Node::single(disk).await;
            let info = after.info("S", "C").await;
            assert_eq!(info.pointer(pointer), Some(&value), "{info}");
            after.server.shutdown().await;
        }
    };
    assert!(node.stream("S", json!({})).await && node.consumer("S", "C", json!({})).await);
    expect("/name", "C".into()).await;
    node.publish("S").await;
    expect("/num_pending", 1.into()).await;
    let (ack, _) = node.request("$JS.API.CONSUMER.MSG.NEXT.S.C", "1").await.unwrap();
    expect("/num_ack_pending", 1.into()).await;
    node.client.write_all(format!("PUB {ack} r 0\r\n\r\n").as_bytes()).await.unwrap();
    read_to(&node.client, " 0\r\n\r\n").await;
    expect("/ack_floor/stream_seq", 1.into()).await;
    node.api("CONSUMER.DELETE.S.C", &Value::Null).await;
    expect("/error/err_code", 10014.into()).await;
    node.server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn no_error_of_the_disk_is_final_or_takes_an_acknowledged_message() {
    for operation in 1..=8 {
        let fs = CrashFs::default();
        let node = Node::single(fs.clone()).await;
        assert!(node.stream("S", json!({})).await);
        node.publish("S").await;
        fs.fail_at(operation, Fault::Io);
        let mut acked = 0;
        for _ in 0..3 {
            acked = node.request("S", "{}").await.and_then(|it| it.1["seq"].as_u64()).unwrap_or(0);
            node.pass(10_000).await;
        }
        let after = Node::single(fs.crash(operation)).await;
        let state = &after.api("STREAM.INFO.S", &Value::Null).await["state"];
        assert!(acked >= 2 && state["messages"] == acked, "{operation}: {acked}, {state}");
        after.server.shutdown().await;
        node.server.shutdown().await;
    }
}

/// A copy of the stream `S` with two messages, after a clean stop.
async fn stopped_stream() -> CrashFs {
    let fs = CrashFs::default();
    let node = Node::single(fs.clone()).await;
    assert!(node.stream("S", json!({"description": "old"})).await);
    node.publish("S").await;
    node.publish("S").await;
    node.server.shutdown().await;
    fs
}

#[tokio::test(start_paused = true)]
async fn a_power_cut_takes_nothing_of_a_store_that_came_unsynced() {
    let (fs, store) = (CrashFs::default(), Path::new("/d/jetstream/$G"));
    fs.create_dir_all(Path::new("/d/jetstream"))
        .and_then(|()| fs.sync_tree(Path::new("/")))
        .unwrap();
    copy_tree(&stopped_stream().await, store, &fs, store).unwrap();
    let node = Node::single(fs.clone()).await;
    node.publish("S").await;
    for disk in Vec::from_iter((0..8).map(|seed| fs.crash(seed))) {
        let after = Node::single(disk).await;
        assert_eq!(after.api("STREAM.INFO.S", &Value::Null).await["state"]["messages"], 3);
        after.server.shutdown().await;
    }
    node.server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_log_is_not_repeated_on_a_stream_that_was_put_in_the_place_of_its_own() {
    let (fs, old, folder) =
        (CrashFs::default(), stopped_stream().await, Path::new(STREAMS).join("S"));
    let node = Node::single(fs.clone()).await;
    assert!(node.stream("S", json!({})).await && node.request("S", "other").await.is_some());
    let killed = fs.kill();
    killed
        .remove_dir_all(&folder)
        .and_then(|()| copy_tree(&old, &folder, &killed, &folder))
        .unwrap();
    let after = Node::single(killed).await;
    for seq in [1, 2] {
        assert_eq!(
            after.api("STREAM.MSG.GET.S", &json!({"seq": seq})).await["message"]["data"],
            "e30="
        );
    }
    after.server.shutdown().await;
    node.server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn messages_around_an_update_outlast_a_power_cut() {
    let fs = CrashFs::default();
    let node = Node::single(fs.clone()).await;
    assert!(node.stream("S", json!({})).await);
    node.publish("S").await;
    node.api("STREAM.UPDATE.S", &json!({"name": "S", "description": "new"})).await;
    node.publish("S").await;
    for disk in Vec::from_iter((0..8).map(|seed| fs.crash(seed))) {
        let after = Node::single(disk).await;
        assert_eq!(after.api("STREAM.INFO.S", &Value::Null).await["state"]["messages"], 2);
        after.server.shutdown().await;
    }
    node.server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_log_is_not_repeated_on_files_that_upstream_has_used_since() {
    let fs = CrashFs::default();
    let node = Node::single(fs.clone()).await;
    assert!(node.stream("S", json!({})).await && node.consumer("S", "C", json!({})).await);
    let killed = fs.kill();
    // Upstream's server starts, and a client deletes the consumer.
    killed.remove_dir_all(&Path::new("/d/jetstream").join(SCRATCH)).unwrap();
    killed.remove_dir_all(&Path::new(STREAMS).join("S/obs/C")).unwrap();
    let after = Node::single(killed).await;
    assert_eq!(after.info("S", "C").await["error"]["err_code"], 10014);
    assert_eq!(after.env.fs().read_dir(Path::new("/d/jetstream/$SYS/set_aside")).unwrap().len(), 1);
    after.server.shutdown().await;
    node.server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_adopts_the_streams_of_a_single_server_that_lost_its_power() {
    let fs = CrashFs::default();
    let node = Node::single(fs.clone()).await;
    assert!(node.stream("S", json!({})).await);
    node.publish("S").await;
    let nodes = cluster([Arc::new(fs.crash(1)), Arc::new(CrashFs::default())]).await;
    nodes[0].pass(60_000).await;
    // The first clients may still get answers to requests that they have given up.
    let client = connect(&nodes[1].env, &nodes[1].server).await;
    client
        .write_all(b"CONNECT {}\r\nSUB info 1\r\nPUB $JS.API.STREAM.INFO.S info 0\r\n\r\n")
        .await
        .unwrap();
    let info = read_to(&client, "}\r\n").await;
    assert!(info.contains("\"messages\":1,"), "{info}");
}

#[tokio::test(start_paused = true)]
async fn a_damaged_state_skips_no_job() {
    for (policy, waiting) in [("all", 5), ("new", 4), ("last", 5)] {
        let fs = CrashFs::default();
        let node = Node::single(fs.clone()).await;
        assert!(node.stream("S", json!({})).await);
        node.publish("S").await;
        node.pass(10).await;
        assert!(node.consumer("S", "C", json!({"deliver_policy": policy})).await);
        for _ in 0..4 {
            node.publish("S").await;
        }
        node.work("S", "C").await;
        node.pass(10).await;
        node.server.shutdown().await;
        // The last delivery moves ahead by four messages.
        fs.flip_bit(&Path::new(STREAMS).join("S/obs/C/o.dat"), 5 * 8 + 2).unwrap();
        let after = Node::single(fs).await;
        assert_eq!(after.info("S", "C").await["num_pending"], waiting, "{policy}");
        after.server.shutdown().await;
    }
}

/// A disk that ignores case. Most list names as they were created, some in lower case.
#[derive(Default)]
struct Caseless {
    fs: MemFs,
    lists_lower_case: bool,
}

impl Caseless {
    fn new(lists_lower_case: bool) -> Self {
        let disk = Self { lists_lower_case, ..Self::default() };
        // Only a real disk's lock creates it.
        disk.create_dir_all(&Path::new("/d/jetstream").join(SCRATCH)).unwrap();
        disk
    }

    fn stored(&self, path: &Path) -> PathBuf {
        if self.lists_lower_case {
            return path.to_string_lossy().to_lowercase().into();
        }
        path.iter().fold(PathBuf::new(), |dir, name| {
            let is_it =
                |path: &PathBuf| path.file_name().is_some_and(|it| it.eq_ignore_ascii_case(name));
            let found = self.fs.read_dir(&dir).unwrap_or_default().into_iter().find(is_it);
            found.unwrap_or_else(|| dir.join(name))
        })
    }
}

macro_rules! by_stored_path {
    ($($name:ident($($arg:ident: $kind:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, path: &Path $(, $arg: $kind)*) -> io::Result<$result> {
            self.fs.$name(&self.stored(path) $(, $arg)*)
        })*
    };
}

impl Fs for Caseless {
    by_stored_path! {
        open(mode: OpenMode) -> Box<dyn File>;
        metadata() -> Metadata;
        create_dir_all() -> ();
        remove_file() -> ();
        remove_dir() -> ();
        remove_dir_all() -> ();
        sync_dir() -> ();
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let found = self.fs.read_dir(&self.stored(path))?;
        Ok(found.iter().map(|inner| path.join(inner.file_name().unwrap())).collect())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fs.rename(&self.stored(from), &self.stored(to))
    }
}

/// Creates a stream and a consumer, and tries all that could touch them under their other names.
async fn try_other_case(nodes: &[Node], [own, other]: [&str; 2]) {
    let (node, replicas) = (&nodes[0], json!({"num_replicas": nodes.len()}));
    assert!(node.stream(own, replicas.clone()).await && node.consumer(own, own, json!({})).await);
    node.publish(own).await;
    node.work(own, own).await;
    node.pass(3_000).await;
    let files = || {
        let (stream, consumer) = (Path::new(STREAMS).join(own), Path::new("obs").join(own));
        let names = ["meta.inf", "identity.idx", "msgs/1.blk", "o.dat"];
        let paths = names.map(|name| [stream.join(name), stream.join(&consumer).join(name)]);
        let read = |node: &Node| {
            Vec::from_iter(paths.as_flattened().iter().map(|it| node.env.fs().read(it).ok()))
        };
        Vec::from_iter(nodes.iter().map(read))
    };
    let before = files();
    assert!(!node.stream(other, replicas).await);
    assert!(!node.consumer(own, other, json!({})).await);
    // The first member's failure is answered; that of the second would hit a successor.
    node.pass(3_000).await;
    // Those in memory need no folder.
    assert!(node.consumer(own, other, json!({"mem_storage": true})).await);
    assert_eq!(node.info(own, other).await["num_pending"], 1);
    assert!(node.stream(other, json!({"storage": "memory", "num_replicas": nodes.len()})).await);
    assert!(node.consumer(other, own, json!({})).await);
    for deletion in [format!("CONSUMER.DELETE.{own}.{other}"), format!("STREAM.DELETE.{other}")] {
        assert_eq!(node.api(&deletion, &Value::Null).await["success"], true);
        assert!(node.api(&deletion, &Value::Null).await["error"].is_object());
    }
    node.pass(3_000).await;
    assert!(files() == before);
    assert_eq!(node.info(own, own).await["ack_floor"]["stream_seq"], 1);
}

/// Two servers that have a meta leader.
async fn cluster(disks: [Arc<dyn Fs>; 2]) -> Vec<Node> {
    let (net, mut nodes) = (Env::simulated(7), Vec::new());
    for (n, fs) in (1..).zip(disks) {
        let config = format!(
            "server_name: n{n}, listen: 100{n}, jetstream {{ store_dir: /d }}\n\
             cluster {{ name: C, listen: 200{n}, routes: [\"nats://127.0.0.1:2001\", \"nats://127.0.0.1:2002\"] }}"
        );
        let env = net.neighbour(fs);
        nodes.push(Node::start(env, &config).await);
    }
    while !nodes[0].api("STREAM.NAMES", &Value::Null).await["total"].is_number()
        || !nodes[0].api("STREAM.NAMES", &Value::Null).await["error"].is_null()
        || !nodes[0].api("INFO", &Value::Null).await["streams"].is_number()
    {
        nodes[0].pass(500).await;
    }
    nodes
}

const PAIRS: [[&str; 2]; 2] = [["orders", "ORDERS"], ["Jobs", "jobs"]];

#[tokio::test(start_paused = true)]
async fn names_in_another_case_touch_nothing_on_a_single_server() {
    for lists_lower_case in [false, true] {
        let node = [Node::single(Caseless::new(lists_lower_case)).await];
        for names in PAIRS {
            try_other_case(&node, names).await;
        }
        node[0].server.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn names_in_another_case_touch_nothing_in_a_cluster() {
    for lists_lower_case in [false, true] {
        let disks = [(); 2].map(|()| Arc::new(Caseless::new(lists_lower_case)) as _);
        let nodes = cluster(disks).await;
        for names in PAIRS {
            try_other_case(&nodes, names).await;
        }
        for node in nodes {
            node.server.shutdown().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_account_in_another_case_gets_no_folder() {
    for lists_lower_case in [false, true] {
        let env = Env::simulated_on(7, Arc::new(Caseless::new(lists_lower_case)));
        let old = Path::new("/d/jetstream/old/streams/S");
        env.fs().create_dir_all(old).unwrap();
        let config = format!("{SINGLE}, accounts {{ App {{ jetstream: on }} }}");
        let server = start(&env, &config, Target::None).await;
        let jetstream = server.0.jetstream.load_full().unwrap();
        let fits =
            |name| jetstream.check_account_limits(name, &Default::default(), 0, false).is_ok();
        assert!(fits("App") && fits("old") && fits("new"));
        assert!(!fits("APP") && !fits("app") && !fits("$sys") && !fits("App/STREAMS"));
        assert_eq!(fits("OLD"), lists_lower_case);
        server.shutdown().await;
    }
}
