//! What the paths that every message takes allocate: nothing, but for what grows now and then.
//! Statistics allocate no more for a server that holds more.

use nats_server::Server;
use nats_server::base::Env;
use nats_server::base::sim::{Settings, World};
use nats_server::config::{Command, parse_args};
use nats_server::model::{FileStreamInfo, StreamConfig};
use nats_server::store::file::store::{FileStore, Options};
use nats_server::store::stream::{Effects, NewMessage, StoredMessage, StreamStore};
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;

/// Messages that are counted.
const COUNTED: u64 = 20_000;
/// Allocations by what grows with messages: places in a block, its memory, the next block.
const GROWTH: u64 = 100;

fn store(root: &TempDir) -> FileStore {
    let config = StreamConfig { name: "HEAP".into(), ..StreamConfig::default() };
    let info = FileStreamInfo { config, ..FileStreamInfo::default() };
    FileStore::create(&Env::os(), &root.path().join("HEAP"), &info, Options::default(), 1)
        .expect("a store")
}

/// Stores messages of ten subjects as a server does: in batches that are written.
fn append(store: &mut FileStore, messages: u64, effects: &mut Effects) {
    let subjects: [[u8; 6]; 10] =
        std::array::from_fn(|n| [b'h', b'e', b'a', b'p', b'.', b'0' + n as u8]);
    for n in 0..messages {
        let new = NewMessage {
            subject: &subjects[n as usize % 10],
            payload: &[b'x'; 128],
            ..NewMessage::default()
        };
        store.store(new, n as i64 + 1).expect("stored");
        if n % 256 == 255 {
            store.flush().expect("written");
            store.take_effects(effects);
        }
    }
}

#[test]
fn storing_a_message_allocates_nothing() {
    let root = TempDir::new().expect("a folder");
    let (mut store, mut effects) = (store(&root), Effects::default());
    append(&mut store, 1000, &mut effects);
    let counted = allocation_counter::measure(|| append(&mut store, COUNTED, &mut effects));
    assert!(counted.count_total < GROWTH, "{counted:?}");
}

#[test]
fn reading_a_message_allocates_nothing() {
    let root = TempDir::new().expect("a folder");
    let (mut store, mut out) = (store(&root), StoredMessage::default());
    append(&mut store, COUNTED, &mut Effects::default());
    store.load(1, &mut out).expect("a message");
    let counted = allocation_counter::measure(|| {
        for seq in 1..=COUNTED {
            store.load(seq, &mut out).expect("a message");
            assert_eq!(out.seq, seq);
        }
    });
    assert!(counted.count_total < GROWTH, "{counted:?}");
}

/// The bytes that two simulated servers allocate in `minutes`, while a client of `b` has `subs`
/// subscriptions. They publish their statistics, and `a` is asked for `page` each minute.
fn allocated(configs: [&'static str; 2], page: &'static str, subs: u64, minutes: u64) -> u64 {
    let world = World::new(1, Settings::default());
    let client = world.add_host("client", 0).start();
    for (name, config) in ["a", "b"].into_iter().zip(configs) {
        let process = world.add_host(name, 0).start();
        let env = process.env();
        process.spawn(async move {
            let config = format!("http_port: 8222, ping_max: 99\n{config}");
            env.fs().write(Path::new("/conf"), config.as_bytes(), 0o600).expect("a file");
            let command = parse_args(&env, &["-c".into(), "/conf".into()]);
            let Ok(Command::Run { options, .. }) = command else { panic!("{config}") };
            let _server = Box::pin(Server::start_in(env, *options)).await.expect("a server");
            std::future::pending::<()>().await;
        });
    }
    let env = client.env();
    let run = async move {
        world.sleep(Duration::from_secs(10)).await;
        let subscriber = env.net().connect("b", 4222).await.expect("a connection");
        let lines: String = (0..subs).map(|n| format!("SUB {n} {n}\r\n")).collect();
        let text = format!("CONNECT {{\"verbose\":false}}\r\n{lines}");
        subscriber.write_all(text.as_bytes()).await.expect("sent");
        for _ in 0..minutes {
            world.sleep(Duration::from_secs(60)).await;
            let (http, mut seen) = (env.net().connect("a", 8222).await.expect("a page"), [0; 12]);
            http.write_all(format!("GET {page} HTTP/1.0\r\n\r\n").as_bytes()).await.expect("sent");
            http.read(&mut seen).await.expect("a response");
            assert!(seen.ends_with(b"200"));
        }
    };
    allocation_counter::measure(|| client.run_world(run)).bytes_total
}

/// Five further minutes must not cost a pointer for each subscription.
fn copies_no_subscriptions(configs: [&'static str; 2], page: &'static str) {
    // The first run also allocates what a process keeps.
    allocated(configs, page, 0, 1);
    let [without, with] = [0, COUNTED]
        .map(|subs| allocated(configs, page, subs, 6) - allocated(configs, page, subs, 1));
    assert!(with < without + 8 * COUNTED, "{with} bytes, {without} without subscriptions");
}

#[test]
fn statistics_copy_no_subscriptions_of_a_route() {
    let member = "cluster { name: C, port: 6222, routes: [nats://a:6222] }";
    copies_no_subscriptions(["cluster { name: C, port: 6222 }", member], "/routez");
}

#[test]
fn statistics_copy_no_subscriptions_of_a_leaf_node() {
    let leaf = "leafnodes { remotes: [{ url: nats://a:7422 }] }";
    for page in ["/leafz", "/connz"] {
        copies_no_subscriptions(["leafnodes { port: 7422 }", leaf], page);
    }
}

#[test]
fn statistics_copy_no_subscriptions_of_a_gateway() {
    let other = "gateway { name: B, port: 7222, gateways: [{ name: A, url: nats://a:7222 }] }";
    for page in ["/varz", "/gatewayz?accs=1"] {
        copies_no_subscriptions(["gateway { name: A, port: 7222 }", other], page);
    }
}

/// The allocations of a simulated server while a user with these permissions sends so many puts and acks.
fn allocations_of_user(publish: &'static str, messages: u64) -> u64 {
    let world = World::new(1, Settings::default());
    let (client, process) = (world.add_host("client", 0).start(), world.add_host("a", 0).start());
    let env = process.env();
    process.spawn(async move {
        let user = format!("user: u, password: u, permissions: {{publish: [{publish}]}}");
        let config = format!("authorization {{ users: [{{{user}}}] }}");
        env.fs().write(Path::new("/conf"), config.as_bytes(), 0o600).expect("a file");
        let command = parse_args(&env, &["-c".into(), "/conf".into()]);
        let Ok(Command::Run { options, .. }) = command else { panic!("{config}") };
        let _server = Box::pin(Server::start_in(env, *options)).await.expect("a server");
        std::future::pending::<()>().await;
    });
    let pair = "HPUB $KV.B.key 30 30\r\nNATS/1.0\r\nNats-Rollup: sub\r\n\r\n\r\n\
        PUB $KV.B.key _INBOX.0123456789012345678901.0123456789012345678901 0\r\n\r\n\
        PUB $JS.ACK.S.c.1.2.3.4.5 0\r\n\r\nPUB $JS.ACK._.hash.S.c.1.2.3.4.5 0\r\n\r\n";
    let connect = r#"CONNECT {"user":"u","pass":"u","verbose":false,"headers":true}"#;
    let text = format!("{connect}\r\n{}PING\r\n", pair.repeat(messages as usize));
    let env = client.env();
    let run = async move {
        world.sleep(Duration::from_secs(1)).await;
        let socket = env.net().connect("a", 4222).await.expect("a connection");
        socket.write_all(text.as_bytes()).await.expect("sent");
        let (mut seen, mut buffer) = (String::new(), [0; 4096]);
        while !seen.contains("PONG") {
            let count = socket.read(&mut buffer).await.expect("an answer");
            seen.push_str(&String::from_utf8_lossy(&buffer[..count]));
            assert!(count > 0 && !seen.contains("-ERR"), "{seen}");
        }
    };
    allocation_counter::measure(|| client.run_world(run)).count_total
}

#[test]
fn granted_puts_and_acks_allocate_nothing() {
    let plain = allocations_of_user("'$KV.B.>', '$JS.ACK.>'", COUNTED);
    let granted = allocations_of_user("'$CAN.kv-write.B', '$CAN.consume.S.c'", COUNTED);
    assert!(granted < plain + GROWTH, "{granted} allocations, {plain} without grants");
}
