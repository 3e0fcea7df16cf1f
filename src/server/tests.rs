//! Tests a whole server on a simulated machine, in orders of events that are hard to reach
//! otherwise.

use super::*;
use crate::auth::users::User;
use crate::base::net::Stream;
use crate::broker::Subscription;
use crate::config::options::Options;
use crate::logging::{Captured, LogOptions, Target};
use crate::wire::connect::Connect;
use std::path::Path;
use std::time::Duration;

const CONFIG: &str = "/server.conf";

/// Starts a server with this configuration, which logs to `target`.
pub(super) async fn start(env: &Env, config: &str, target: Target) -> Server {
    write(env, config);
    let args = ["-c".to_owned(), CONFIG.to_owned()];
    let options = match crate::config::parse_args(env, &args) {
        Ok(crate::config::Command::Run { options, .. }) => *options,
        Ok(other) => panic!("not a command to run: {other:?}"),
        Err(e) => panic!("{}", e.stderr),
    };
    let log = Logger::new(env, &LogOptions { target, ..LogOptions::default() }).unwrap();
    Server::start_with_log(env.clone(), log, options).await.unwrap()
}

/// A `tracing` subscriber that panics at a certain text.
struct PanicAt(&'static str, Arc<Mutex<String>>);

impl tracing::Subscriber for PanicAt {
    fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
        true
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = String::new();
        event.record(&mut |_: &tracing::field::Field, value: &dyn std::fmt::Debug| {
            line.push_str(&format!("{value:?}\n"));
        });
        self.1.lock().push_str(&line);
        assert!(!line.contains(self.0), "injected");
    }

    fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::span::Id {
        tracing::span::Id::from_u64(1)
    }

    fn record(&self, _: &tracing::span::Id, _: &tracing::span::Record<'_>) {}
    fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}
    fn enter(&self, _: &tracing::span::Id) {}
    fn exit(&self, _: &tracing::span::Id) {}
}

fn write(env: &Env, config: &str) {
    env.fs().write(Path::new(CONFIG), config.as_bytes(), 0o644).unwrap();
}

/// Lets all other tasks run until they wait.
async fn settle(env: &Env) {
    env.clock().sleep(Duration::from_millis(1)).await;
}

pub(super) async fn connect(env: &Env, server: &Server) -> Stream {
    let port = server.client_addr().unwrap().port();
    env.net().connect("127.0.0.1", port).await.unwrap()
}

/// Reads up to a text, or to the end.
pub(super) async fn read_to(stream: &Stream, end: &str) -> String {
    let mut seen = Vec::new();
    let mut chunk = [0; 4096];
    while !seen.ends_with(end.as_bytes()) {
        match stream.read(&mut chunk).await {
            Ok(n) if n > 0 => seen.extend_from_slice(&chunk[..n]),
            _ => break,
        }
    }
    String::from_utf8(seen).unwrap()
}

#[tokio::test(start_paused = true)]
async fn of_two_reloads_the_later_file_stays() {
    let env = Env::simulated(7);
    let server = start(&env, "listen: 1000", Target::None).await;
    let held = server.0.reloading.lock().await;
    write(&env, "listen: 1000, max_payload: 1000");
    let meanwhile = async {
        settle(&env).await;
        write(&env, "listen: 1000, max_payload: 2000");
        drop(held);
    };
    let (reloaded, ()) = tokio::join!(server.reload(), meanwhile);
    reloaded.unwrap();
    assert_eq!(server.options().max_payload, 2000);
    server.shutdown().await;
}

/// Matches upstream, where the reload rechecks all connections before it returns.
#[tokio::test(start_paused = true)]
async fn a_reload_is_told_once_connections_have_followed_it() {
    let env = Env::simulated(7);
    let users =
        |users: &str| format!("listen: 1000, debug: true, authorization {{ users: [{users}] }}");
    let (a, b) = ("{ user: a, password: p }", "{ user: b, password: p }");
    let lines = Captured::default();
    let both = users(&format!("{a}, {b}"));
    let server = start(&env, &both, Target::Capture(lines.clone())).await;
    server.0.log.set_debug(true);
    let mut clients = Vec::new();
    for user in ["a", "b", "a"] {
        let client = connect(&env, &server).await;
        let connect =
            format!("CONNECT {{\"user\":\"{user}\",\"pass\":\"p\"}}\r\nSUB s 1\r\nPING\r\n");
        client.write_all(connect.as_bytes()).await.unwrap();
        read_to(&client, "PONG\r\n").await;
        clients.push(client);
    }
    // The reload does not wait for a connection that is still being opened.
    clients.push(connect(&env, &server).await);

    let only_b = "{ user: b, password: p, permissions: { subscribe: t } }";
    write(&env, &users(only_b));
    let before = env.clock().now();
    server.reload().await.unwrap();
    assert_eq!(env.clock().now(), before, "nobody was waited for");
    let log = lines.output();
    let (behind, told) = log.split_once("Reloaded server configuration").unwrap();
    assert!(!told.contains("closed"), "{told}");
    assert_eq!(behind.matches("Client connection closed: Client Closed").count(), 2, "{behind}");
    assert!(behind.contains("Removed sub \"s\" (sid \"1\") for User \"b\""), "{behind}");
    server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn guests_of_a_server_with_only_a_system_account_stay_over_reloads() {
    let env = Env::simulated(7);
    let system = "listen: 1000, system_account: S, accounts { S { users: [";
    let config = format!("{system}{{ user: a, password: b }}] }} }}");
    let server = start(&env, &config, Target::None).await;
    let guest = connect(&env, &server).await;
    guest.write_all(b"CONNECT {\"verbose\":false}\r\nSUB foo 1\r\nPING\r\n").await.unwrap();
    let seen = read_to(&guest, "PONG\r\n").await;
    assert!(seen.contains("\"auth_required\":true") && seen.ends_with("} \r\nPONG\r\n"), "{seen}");
    write(&env, &format!("{config}, max_payload: 1000"));
    server.reload().await.unwrap();
    guest.write_all(b"PUB foo 1\r\nx\r\nPING\r\n").await.unwrap();
    let seen = read_to(&guest, "PONG\r\n").await;
    assert!(seen.ends_with("MSG foo 1 1\r\nx\r\nPONG\r\n"), "{seen}");

    // Test both directions: the user appears and disappears with the accounts.
    write(&env, "listen: 1000, max_payload: 1000");
    let refused = server.reload().await.unwrap_err().to_string();
    assert!(refused.contains("SystemAccount"), "{refused}");
    write(&env, &format!("{config}, authorization {{}}"));
    server.reload().await.unwrap();
    assert_eq!(read_to(&guest, "nothing").await, "", "whoever is nobody goes");
    write(&env, &config);
    server.reload().await.unwrap();
    let guest = connect(&env, &server).await;
    guest.write_all(b"CONNECT {\"verbose\":false}\r\nPING\r\n").await.unwrap();
    assert!(read_to(&guest, "PONG\r\n").await.ends_with("} \r\nPONG\r\n"));
    server.shutdown().await;
}

/// A reload must not block its thread, which also serves connections.
#[tokio::test]
async fn a_collector_that_does_not_answer_holds_up_nobody() {
    let env = Env::os();
    let tcp = (socket2::Domain::IPV4, socket2::Type::STREAM);
    let collector = socket2::Socket::new(tcp.0, tcp.1, None).unwrap();
    let any: std::net::SocketAddr = "127.0.0.1:0".parse().unwrap();
    collector.bind(&any.into()).unwrap();
    collector.listen(0).unwrap();
    let addr = collector.local_addr().unwrap();
    // Fill the listen backlog, so that further connection attempts hang.
    let mut waiting = Vec::new();
    loop {
        let socket = socket2::Socket::new(tcp.0, tcp.1, None).unwrap();
        match socket.connect_timeout(&addr, Duration::from_millis(100)) {
            Ok(()) => waiting.push(socket),
            Err(_) => break,
        }
    }
    let mut options = Options::default();
    (options.host, options.port) = ("127.0.0.1".to_owned(), -1);
    let server = Server::start_with_log(env.clone(), Logger::none(&env), options.clone());
    let server = Box::pin(server).await.unwrap();

    options.remote_syslog = format!("tcp://{}", addr.as_socket().unwrap());
    let mut reload = std::pin::pin!(server.reload_options(options));
    tokio::select! {
        biased;
        ended = &mut reload => panic!("nobody else ran before the reload ended: {ended:?}"),
        () = std::future::ready(()) => {}
    }
    drop(collector);
    let refused = reload.await.unwrap_err().to_string();
    assert!(refused.starts_with("error connecting to syslog: "), "{refused}");
    server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_its_task_ends_a_connection() {
    let env = Env::simulated(7);
    let log = Arc::new(Mutex::new(Rank::Leaf, String::new()));
    let _subscribed = tracing::subscriber::set_default(PanicAt("Parse Error", Arc::clone(&log)));
    let server = start(&env, "listen: 1000", Target::Tracing).await;
    let other = connect(&env, &server).await;
    other.write_all(b"CONNECT {\"verbose\":false}\r\nPING\r\n").await.unwrap();
    read_to(&other, "PONG\r\n").await;
    let mine = connect(&env, &server).await;
    mine.write_all(b"CONNECT {\"verbose\":false}\r\nSUB foo 1\r\nPING\r\n").await.unwrap();
    read_to(&mine, "PONG\r\n").await;
    let ctx = &server.0.ctx;
    let global = ctx.accounts.global();
    let open = || (ctx.registry.num_open(), global.sublist.has_interest(b"foo"));
    assert_eq!(open(), (2, true));

    mine.write_all(b"SUB too many words here 1\r\n").await.unwrap();
    assert_eq!(read_to(&mine, "nothing").await, "", "it is closed");
    settle(&env).await;
    assert_eq!(open(), (1, false));
    assert_eq!(global.stats.clients.load(std::sync::atomic::Ordering::Relaxed), 1);
    let closed = ctx.registry.closed();
    assert_eq!(closed[0].reason, Some(crate::broker::CloseReason::ReadError));
    assert_eq!(server.0.tasks.panicked(), 1);
    let log = log.lock().clone();
    assert!(log.contains("cid:2 - Its task panicked, the connection is closed"), "{log}");
    // Other connections on the same thread continue.
    other.write_all(b"SUB foo 1\r\nPUB foo 2\r\nhi\r\nPING\r\n").await.unwrap();
    assert_eq!(read_to(&other, "PONG\r\n").await, "MSG foo 1 2\r\nhi\r\nPONG\r\n");
    server.shutdown().await;
    assert_eq!(server.0.tasks.live(), 0);
}

/// When a subscription reaches its maximum, its client may be changing accounts.
#[tokio::test(start_paused = true)]
async fn a_subscription_leaves_the_account_it_is_in() {
    let env = Env::simulated(7);
    let server = start(&env, "listen: 1000", Target::None).await;
    let client = connect(&env, &server).await;
    client.write_all(b"CONNECT {\"verbose\":false}\r\nPING\r\n").await.unwrap();
    read_to(&client, "PONG\r\n").await;
    let ctx = &server.0.ctx;
    let left = ctx.accounts.get_or_create("LEFT");
    let endpoint = ctx.registry.all()[0].endpoint.clone();
    let sub = Subscription::new(Arc::downgrade(&endpoint), b"foo", b"", b"1");
    let sub = Arc::new(sub);
    endpoint.add_sub(ctx.hub.seed, &sub).unwrap();
    left.sublist.insert(sub.clone()).unwrap();
    endpoint.owner().unwrap().sub_exhausted(&left, &sub);
    assert_eq!((left.sublist.len(), endpoint.subs_len()), (0, 0));
    server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn many_clients_make_lame_duck_mode_no_longer() {
    // Enough clients that the pause between closes is below the timer resolution.
    const CLIENTS: usize = 4000;
    let env = Env::simulated(7);
    let seconds = Duration::from_secs;
    let mut options = Options::default();
    (options.lame_duck_grace_period, options.lame_duck_duration) = (seconds(1), seconds(2));
    let server = Box::pin(Server::start_in(env.clone(), options)).await.unwrap();
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(connect(&env, &server).await);
    }
    settle(&env).await;
    assert_eq!(server.0.ctx.registry.num_open(), CLIENTS);
    let start = env.clock().now();
    server.lame_duck().await;
    let took = env.clock().now().since(start);
    assert!(took > seconds(1) + seconds(1) / 2 && took < seconds(2) + seconds(1) / 10, "{took:?}");
}

/// Programs that embed a server may print its options.
#[tokio::test(start_paused = true)]
async fn no_secret_shows_in_debug_output() {
    let user = User { username: "u".into(), password: "hunter2".into(), ..Default::default() };
    let mut users = Options::default();
    users.users.push(user);
    let mut token = Options::default();
    token.authorization = "hunter2".into();
    let mut single = Options::default();
    (single.username, single.password) = ("u".into(), "hunter2".into());
    for options in [users, token, single] {
        let server = Box::pin(Server::start_in(Env::simulated(1), options)).await.unwrap();
        let shown = format!("{server:?}");
        assert!(shown.contains("Policy"), "it shows what holds the secrets: {shown}");
        assert!(!shown.contains("hunter2"), "{shown}");
        server.shutdown().await;
    }
    let mut said = Connect::default();
    said.merge(br#"{"pass":"hunter2","auth_token":"hunter2","jwt":"hunter2","sig":"hunter2"}"#)
        .unwrap();
    assert!(!format!("{said:?}").contains("hunter2"));
}

#[tokio::test(start_paused = true)]
async fn another_server_cannot_exhaust_this_one() {
    let env = Env::simulated(7);
    let config = "listen: 1000, cluster { name: C, listen: 2000 }";
    let server = start(&env, config, Target::None).await;
    let greedy = env.net().connect("127.0.0.1", 2000).await.unwrap();
    let connect = "CONNECT {\"name\":\"X\",\"cluster\":\"C\"}\r\n";
    let info = "INFO {\"server_id\":\"X\",\"cluster\":\"C\",\"route_pool_size\":1000000000000}\r\n";
    greedy.write_all(format!("{connect}{info}").as_bytes()).await.unwrap();
    let refusal = "-ERR 'Route pool size 1000000000000 is above 1000'\r\n";
    assert!(read_to(&greedy, refusal).await.ends_with(refusal));

    let stranger = env.net().connect("127.0.0.1", 2000).await.unwrap();
    stranger.write_all(b"RMSG $G foo 900000000\r\n").await.unwrap();
    // The server closes the connection at once, without sending a PING.
    let seen = read_to(&stranger, "PING\r\n").await;
    assert!(seen.starts_with("INFO ") && !seen.contains("PING"), "{seen}");
    server.shutdown().await;
}
