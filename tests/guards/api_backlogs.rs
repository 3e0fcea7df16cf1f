//! Small requests to JetStream's API pile up no answers for a slow server.

use nats_testkit::{ACCOUNTS, Client, JETSTREAM, PATIENT_LINKS, Server, cluster, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

const GET: &str = "$JS.API.STREAM.MSG.GET.S";
const FIRST: &str = r#"{"seq":1}"#;
const LINEARIZABLE: &str = "NATS/1.0\r\nNats-Read: linearizable\r\n\r\n";

fn start(size: usize) -> Vec<Server> {
    cluster(size, &format!("{JETSTREAM}{ACCOUNTS}{PATIENT_LINKS}max_pending: 1MB"))
}

/// The most unwritten bytes on any route.
fn backlog(server: &Server) -> u64 {
    let routes = server.get("/routez")["routes"].take();
    let pending = |route: &Value| route["pending_size"].as_u64().unwrap();
    routes.as_array().unwrap().iter().map(pending).max().unwrap()
}

/// The index of the server with this name.
fn index_of(name: &Value) -> usize {
    ["n1", "n2", "n3"].iter().position(|own| name == own).unwrap()
}

/// A client of the first server, which leads the account's stream with one message.
fn with_message(servers: &[Server], user: &str) -> Client {
    let mut client = servers[0].client(user);
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3}));
    client.move_leader("STREAM", "S", "n1");
    client.request("S", "", vec![b'x'; 75_000]);
    client
}

/// Subscribes to `far` on another server than the client's, and waits until that one knows.
fn subscribe_far(client: &mut Client, server: &Server) -> Client {
    let mut far = server.client("a");
    let sid = far.subscribe("far");
    eventually("the subscription has crossed", || {
        client.publish("far", "", "", "");
        far.drain(sid).pop()
    });
    far
}

/// Has `ask` send 400 gets whose answers go to the third server, and stop that server.
fn assert_gets_wait(headers: &str, ask: impl Fn(&[Server], &mut Client) -> Client) {
    let servers = start(3);
    let (mut near, mut bystander) = (with_message(&servers, "a"), with_message(&servers, "b"));
    let _far = ask(&servers, &mut near);
    // Meanwhile the server has time for as many of the others.
    for _ in 0..200 {
        bystander.request(GET, headers, FIRST);
        let backlog = backlog(&servers[0]);
        assert!(backlog < 6 << 20, "{backlog} bytes");
    }
    servers[2].signal(Signal::CONT);
    let (inbox, sid) = near.inbox();
    eventually("the account gets answers again", || {
        near.publish(GET, &inbox, "", r#"{"seq":2}"#);
        near.drain(sid).pop()
    });
}

#[test]
fn answers_wait_for_the_route_of_the_system_account() {
    assert_gets_wait("", |servers, _| {
        let mut far = servers[2].client("a");
        let (inbox, sid) = far.inbox();
        far.send(format!("PUB {GET} {inbox} {}\r\n{FIRST}\r\n", FIRST.len()).repeat(400));
        far.next(sid);
        servers[2].signal(Signal::STOP);
        far
    });
}

#[test]
fn linearizable_answers_wait_for_the_route_of_their_account() {
    assert_gets_wait(LINEARIZABLE, |servers, near| {
        let far = subscribe_far(near, &servers[2]);
        servers[2].signal(Signal::STOP);
        (0..400).for_each(|_| near.publish(GET, "far", LINEARIZABLE, FIRST));
        far
    });
}

#[test]
fn a_snapshot_waits_for_the_route_whoever_acks() {
    let servers = start(2);
    let info = servers[0].client("a").api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    let at = index_of(&info["cluster"]["leader"]);
    let (own, other) = (&servers[at], &servers[1 - at]);
    let (mut client, mut rng) = (own.client("a"), nats_server::base::Rng::from_seed(1));
    let noise: Vec<u8> = (0..64_000).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
    // The messages differ, so that the archive does not compress.
    for n in 0..40 {
        client.request("S", "", noise.iter().map(|byte| byte ^ n).collect::<Vec<u8>>());
    }
    let _far = subscribe_far(&mut client, other);
    let chunks = client.subscribe("far");
    let request = json!({"deliver_subject": "far", "window_size": 512 << 10});
    client.api_ok("STREAM.SNAPSHOT.S", &request);
    other.signal(Signal::STOP);
    // Returns whether the snapshot has ended.
    let mut ack = || {
        let chunks = client.drain(chunks);
        let acks = chunks.iter().map(|chunk| &chunk.reply).filter(|reply| !reply.is_empty());
        acks.for_each(|reply| client.publish(reply, "", "", ""));
        chunks.iter().find(|chunk| chunk.body.is_empty()).map(|end| end.headers.clone())
    };
    let mut rounds = 0;
    eventually("the route has had a backlog for a while", || {
        let (end, backlog) = (ack(), backlog(own));
        assert!(backlog < 3 << 20 && end.is_none(), "{backlog} bytes, {end:?}");
        rounds += usize::from(backlog > 1 << 20);
        (rounds > 50).then_some(())
    });
    other.signal(Signal::CONT);
    let end = eventually("the snapshot has ended", ack);
    assert!(end.starts_with("NATS/1.0 204"), "{end}");
}
