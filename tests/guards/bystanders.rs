//! A step that takes long for one account holds up no other.
//!
//! These tests compare progress, not times: a bystander gets many answers while few long steps end.

use nats_server::auth::nkey::Kind;
use nats_server::wire::s2;
use nats_testkit::jwt::Key;
use nats_testkit::{ACCOUNTS, Client, JETSTREAM, Server, cluster, eventually, free_port};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;

/// How often the bystander asks.
const ROUNDS: usize = 20;

fn start() -> Server {
    Server::start(&format!("{JETSTREAM}{ACCOUNTS}"))
}

/// The number of the server's network threads.
fn workers() -> usize {
    2 * std::thread::available_parallelism().unwrap().get() + 4
}

/// Sees long steps of the account A begin, and counts those that have ended.
struct Watcher<'a> {
    server: &'a Server,
    begun: (Client, u32),
    _ended: Client,
}

impl<'a> Watcher<'a> {
    fn new(server: &'a Server) -> Self {
        let mut begun = server.client("a");
        let mut ended =
            Client::connect(server.port, &json!({"user": "a", "pass": "a", "name": "ended"}));
        let sid = begun.subscribe("begun");
        ended.subscribe("ended");
        begun.flush();
        ended.flush();
        Self { server, begun: (begun, sid), _ended: ended }
    }

    /// Sends requests with the reply subject `ended`.
    fn send(client: &mut Client, requests: &str) {
        client.send(format!("PUB begun 0\r\n\r\n{requests}"));
    }

    fn await_begun(&mut self, count: usize) {
        (0..count).for_each(|_| drop(self.begun.0.next(self.begun.1)));
    }

    /// Asks monitoring, since the account's own clients may have to wait.
    fn ended(&self) -> usize {
        let all = self.server.get("/connz");
        let own = all["connections"].as_array().unwrap().iter().find(|it| it["name"] == "ended");
        own.unwrap()["out_msgs"].as_u64().unwrap() as usize
    }
}

/// Returns a request that searches the stream S in vain. Fills S until that takes long, however
/// fast the build and the machine are.
fn slow_search(server: &Server, storage: &str) -> String {
    const LONG: Duration = Duration::from_millis(300);
    const STEP: usize = 10_000;
    let mut client = server.client("a");
    let config =
        json!({"name": "S", "subjects": ["s.>"], "allow_direct": true, "storage": storage});
    client.api_ok("STREAM.CREATE.S", &config);
    let filter = |bits: usize| {
        let tokens: String = (0..6).map(|at| [".a", ".*"][bits >> at & 1]).collect();
        format!("s{tokens}.none")
    };
    let body = json!({"multi_last": (0..64).map(filter).collect::<Vec<_>>()}).to_string();
    for steps in [0..1, 1..2, 2..4, 4..8, 8..16, 16..32] {
        for first in steps.map(|step| step * STEP) {
            let publish = |n| format!("PUB s.a.a.a.a.a.a.{n} 0\r\n\r\n");
            client.send((first..first + STEP).map(publish).collect::<String>());
            client.request("s.last", "", "");
        }
        let before = server.cpu_time();
        client.request("$JS.API.DIRECT.GET.S", "", &body);
        if server.cpu_time() - before >= LONG {
            break;
        }
    }
    format!("PUB $JS.API.DIRECT.GET.S ended {}\r\n{body}\r\n", body.len())
}

/// Creates the consumer `c` of the stream S, which has no messages for it.
fn idle_consumer(client: &mut Client) {
    let config = json!({"durable_name": "c", "ack_policy": "explicit", "deliver_policy": "new"});
    client.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": config}));
}

/// A client of B that can pull from an idle consumer.
fn puller(server: &Server) -> Client {
    let mut client = server.client("b");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "storage": "memory"}));
    idle_consumer(&mut client);
    client
}

fn pull_until_it_expires(client: &mut Client, nanoseconds: u64) {
    let pull = json!({"expires": nanoseconds}).to_string();
    assert!(client.request("$JS.API.CONSUMER.MSG.NEXT.S.c", "", pull).headers.contains("408"));
}

#[test]
fn searches_of_many_connections_leave_threads_for_others() {
    for storage in ["file", "memory"] {
        let server = start();
        let (search, mut watcher) = (slow_search(&server, storage), Watcher::new(&server));
        // More than the pool of blocking threads has.
        let mut searchers: Vec<_> = (0..600).map(|_| server.client("a")).collect();
        let mut bystander = server.client("b");
        searchers.iter_mut().for_each(|client| Watcher::send(client, &search));
        watcher.await_begun(workers());
        for _ in 0..ROUNDS {
            bystander.flush();
            assert_eq!(server.get("/healthz")["status"], "ok");
        }
        assert!(watcher.ended() < ROUNDS / 2, "{storage}");
        eventually("the searches go on", || (watcher.ended() > 0).then_some(()));
    }
}

#[test]
fn requests_without_responders_leave_threads_for_others() {
    let server = start();
    let (mut watcher, mut listener) = (Watcher::new(&server), server.client("a"));
    listener.send((0..20_000).map(|sid| format!("SUB reply {sid}\r\n")).collect::<String>());
    listener.flush();
    let fields = json!({"user": "a", "pass": "a", "headers": true, "no_responders": true});
    let mut askers: Vec<_> =
        (0..workers()).map(|_| Client::connect(server.port, &fields)).collect();
    let mut bystander = server.client("b");
    // An UNSUB delivers the messages before it.
    let asks = "PUB nobody reply 0\r\n\r\n".repeat(5000);
    let requests = format!("UNSUB 0\r\n{asks}PUB ended 0\r\n\r\n");
    askers.iter_mut().for_each(|client| Watcher::send(client, &requests));
    watcher.await_begun(1);
    (0..ROUNDS).for_each(|_| bystander.flush());
    assert_eq!(watcher.ended(), 0);
}

#[test]
fn reports_of_traces_leave_threads_for_others() {
    let server = start();
    let (mut watcher, mut listener) = (Watcher::new(&server), server.client("a"));
    (0..7).for_each(|sid| listener.send(format!("SUB x {sid}{} {sid}\r\n", "<".repeat(4000))));
    listener.flush();
    let mut tracers: Vec<_> = (0..workers()).map(|_| server.client("a")).collect();
    let mut bystander = server.client("b");
    let headers = "NATS/1.0\r\nNats-Trace-Dest: t\r\nNats-Trace-Only: true\r\n\r\n";
    let traced = format!("HPUB x {0} {0}\r\n{headers}\r\n", headers.len()).repeat(1000);
    let requests = format!("UNSUB none\r\n{traced}PUB ended 0\r\n\r\n");
    tracers.iter_mut().for_each(|client| Watcher::send(client, &requests));
    watcher.await_begun(1);
    (0..ROUNDS).for_each(|_| bystander.flush());
    assert_eq!(watcher.ended(), 0);
}

#[test]
fn compressed_lines_of_leaf_nodes_leave_threads_for_others() {
    let port = free_port();
    let server = Server::start(&format!("{ACCOUNTS}leafnodes {{ listen: 127.0.0.1:{port} }}"));
    let (mut watcher, mut bystander) = (Watcher::new(&server), server.client("b"));
    let block = |text: &str| {
        let mut block = Vec::new();
        s2::encode(text.as_bytes(), &mut block);
        block
    };
    let info = block(&format!("INFO {{\"x\":[{}0]}}\r\n", "0,".repeat(30_000)));
    let mut leafs: Vec<_> = (0..workers()).map(|_| Client::open(port)).collect();
    for (at, leaf) in leafs.iter_mut().enumerate() {
        let connect = json!({"user": "a", "pass": "a", "name": format!("L{at}")});
        leaf.send("INFO {\"compression\":\"s2_fast\"}\r\n");
        leaf.send(block(&format!("CONNECT {connect}\r\n")));
    }
    eventually("all have logged in", || {
        (server.get("/leafz")["leafnodes"] == workers()).then_some(())
    });
    let lines = [block("LMSG begun 0\r\n\r\n"), info.repeat(1000), block("LMSG ended 0\r\n\r\n")];
    leafs.iter_mut().for_each(|leaf| leaf.send(lines.concat()));
    watcher.await_begun(1);
    (0..ROUNDS).for_each(|_| bystander.flush());
    assert_eq!(watcher.ended(), 0);
}

#[test]
fn checking_many_permissions_leaves_threads_for_others() {
    const TOKENS: usize = 15;
    let token = |n: usize, at: usize| if (n >> at) & 1 == 0 { "t." } else { "*." };
    let prefix = |n| (0..TOKENS).map(|at| token(n, at)).collect::<String>();
    let denied: String = (0..1 << TOKENS).map(|n| format!("\"{}z\"\n", prefix(n))).collect();
    let server = Server::start(&format!(
        "accounts {{
            A {{ users: [{{user: a, password: a, permissions: {{subscribe: {{deny: [{denied}]}}}}}}] }}
            B {{ users: [{{user: b, password: b}}] }}
        }}"
    ));
    let mut subscribers: Vec<_> = (0..2 * workers()).map(|_| server.client("a")).collect();
    let (mut watcher, mut bystander) = (Watcher::new(&server), server.client("b"));
    let subs: String = (0..100).map(|sid| format!("SUB {}x {sid}\r\n", prefix(0))).collect();
    // An UNSUB delivers the messages before it.
    let requests = format!("UNSUB none\r\n{subs}PUB ended 0\r\n\r\n");
    subscribers.iter_mut().for_each(|client| Watcher::send(client, &requests));
    watcher.await_begun(1);
    (0..ROUNDS).for_each(|_| bystander.flush());
    assert_eq!(watcher.ended(), 0);
}

#[test]
fn unsubscribing_waits_for_no_other_account() {
    let server = start();
    let (search, mut watcher) = (slow_search(&server, "memory"), Watcher::new(&server));
    let (mut searcher, mut bystander) = (server.client("a"), server.client("b"));
    for _ in 0..2 {
        let before = watcher.ended();
        Watcher::send(&mut searcher, &search);
        watcher.await_begun(1);
        bystander.send("SUB x 1\r\nUNSUB 1\r\n");
        bystander.flush();
        assert_eq!(watcher.ended(), before);
        searcher.flush();
        eventually("the search has ended", || (watcher.ended() > before).then_some(()));
    }
}

#[test]
fn timers_wait_for_no_other_account() {
    let server = start();
    let (search, mut watcher) = (slow_search(&server, "memory"), Watcher::new(&server));
    let (mut searcher, mut bystander) = (server.client("a"), puller(&server));
    // Each heartbeat of this pull needs the stream's lock.
    idle_consumer(&mut searcher);
    let (inbox, sid) = searcher.inbox();
    let pull = json!({"expires": 600_000_000_000_u64, "idle_heartbeat": 10_000_000}).to_string();
    searcher.publish("$JS.API.CONSUMER.MSG.NEXT.S.c", &inbox, "", pull);
    searcher.next(sid);
    Watcher::send(&mut searcher, &search.repeat(ROUNDS));
    watcher.await_begun(1);
    (0..ROUNDS).for_each(|_| pull_until_it_expires(&mut bystander, 20_000_000));
    assert!(watcher.ended() < ROUNDS / 2);
}

#[test]
fn commits_of_atomic_batches_leave_threads_for_others() {
    let server = start();
    let mut watcher = Watcher::new(&server);
    let message = |stream: usize, reply: &str, more: &str| {
        let block = format!("NATS/1.0\r\nNats-Batch-Id: b\r\n{more}\r\n\r\n");
        format!("HPUB S{stream} {reply} {0} {0}\r\n{block}\r\n", block.len())
    };
    let mut clients: Vec<_> = (0..workers()).map(|_| server.client("a")).collect();
    for (n, client) in clients.iter_mut().enumerate() {
        let config = json!({"name": format!("S{n}"), "allow_atomic": true, "allow_msg_counter": true,
            "storage": "memory", "max_msgs": 1});
        client.api_ok(&format!("STREAM.CREATE.S{n}"), &config);
        // Each addition to so long a number takes its time.
        let large = format!("NATS/1.0\r\nNats-Incr: 1{}\r\n\r\n", "0".repeat(60_000));
        client.request(&format!("S{n}"), &large, "");
        let add = |seq| message(n, "", &format!("Nats-Batch-Sequence: {seq}\r\nNats-Incr: 1"));
        client.send((1..1000).map(add).collect::<String>());
        client.flush();
    }
    let mut bystander = server.client("b");
    let last = "Nats-Batch-Sequence: 1000\r\nNats-Batch-Commit: eob";
    for (n, client) in clients.iter_mut().enumerate() {
        Watcher::send(client, &message(n, "ended", last));
    }
    watcher.await_begun(workers());
    bystander.flush();
    assert_eq!(watcher.ended(), 0);
}

#[test]
fn very_many_sources_do_not_all_ask_at_once() {
    const SOURCES: usize = 12_000;
    let server = start();
    let (mut client, mut bystander) = (server.client("a"), puller(&server));
    let mut origin = server.client("a");
    let requests = origin.subscribe("x.api.>");
    origin.flush();
    let source = |n| json!({"name": format!("O{n}"), "external": {"api": "x.api"}});
    let sources: Vec<Value> = (0..SOURCES).map(source).collect();
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "sources": sources}));
    origin.next(requests);
    pull_until_it_expires(&mut bystander, 100_000_000);
    assert!(origin.drain(requests).len() < SOURCES / 2);
}

#[test]
fn direct_gets_wait_for_a_slow_route() {
    let mut servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}max_pending: 8MB"));
    let config = json!({"name": "S", "subjects": ["s.*"], "allow_direct": true});
    let created = servers[0].client("a").api_ok("STREAM.CREATE.S", &config);
    if created["cluster"]["leader"] != "n1" {
        servers.reverse();
    }
    let (mut client, mut far) = (servers[0].client("a"), servers[1].client("a"));
    client.request("s.large", "", vec![b'x'; 1_000_000]);
    client.request("s.small", "", "last");
    far.subscribe("far");
    // This crosses the route after the subscription.
    far.request("s.other", "", "");
    let before = servers[0].peak_memory();
    let backlog = || {
        let routes = servers[0].get("/routez");
        routes["routes"].as_array().unwrap().iter().flat_map(|it| it["pending_size"].as_u64()).max()
    };
    servers[1].signal(Signal::STOP);
    let get = r#"{"seq":1,"batch":1}"#;
    client.send(format!("PUB $JS.API.DIRECT.GET.S far {}\r\n{get}\r\n", get.len()).repeat(100));
    eventually("the route has a backlog", || backlog().filter(|bytes| *bytes > 8 << 20));
    // Requests that come one by one wait, too.
    for _ in 0..100 {
        client.publish("$JS.API.DIRECT.GET.S.s.large", "far", "", "");
        client.flush();
    }
    assert!(servers[0].peak_memory() < before + 64);
    let (inbox, sid) = client.inbox();
    client.publish("$JS.API.DIRECT.GET.S.s.small", &inbox, "", "");
    servers[1].signal(Signal::CONT);
    assert_eq!(client.next(sid).body, b"last");
}

#[test]
fn loading_an_account_does_not_pay_for_the_imports_of_others() {
    const LINKS: usize = 5000;
    let operator = Key::new(Kind::Operator);
    let accounts: Vec<_> = (0..200).map(|_| Key::new(Kind::Account)).collect();
    let links = |more: &str| {
        let link = |n| format!(r#"{{"subject":"s.{n}.*","type":"service"{more}}}"#);
        (0..LINKS).map(link).collect::<Vec<_>>().join(",")
    };
    let exports = format!(r#","exports":[{}]"#, links(""));
    let imports =
        format!(r#","imports":[{}]"#, links(&format!(r#","account":"{}""#, accounts[0].public)));
    let limits =
        r#""limits":{"subs":-1,"payload":-1,"conn":-1,"imports":-1,"exports":-1,"wildcards":true}"#;
    let preload = |(n, account): (usize, &Key)| {
        let more = [&*exports, &*imports].get(n).copied().unwrap_or_default();
        let jwt = operator.issue("account", &account.public, &format!("{limits}{more}"));
        format!("{}: \"{jwt}\"\n", account.public)
    };
    let preloads: String = accounts.iter().enumerate().map(preload).collect();
    let own = operator.issue("operator", &operator.public, "");
    let server = Server::start(&format!(
        "operator: {own}\nresolver: MEMORY\nresolver_preload {{\n{preloads}}}\n\
         authorization {{ timeout: 30 }}"
    ));
    let log_in = |account: &Key| {
        let free = r#""bearer_token":true,"subs":-1,"payload":-1"#;
        let jwt = account.issue("user", &Key::new(Kind::User).public, free);
        Client::connect(server.port, &json!({"jwt": jwt}))
    };
    let mut clients: Vec<_> = accounts.iter().map(log_in).collect();
    let sid = clients[0].subscribe("s.>");
    clients[0].flush();
    clients[1].publish("s.4999.x", "", "", "imported");
    assert_eq!(clients[0].next(sid).body, b"imported");
}
