//! What one account makes a route's reader do neither closes that route nor stops others' groups.

use crate::kit::{ACCOUNTS, Client, JETSTREAM, Server, cluster, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

#[test]
fn a_route_stays_open_while_its_reader_is_busy() {
    let servers =
        cluster(2, &format!("write_deadline: 2s\n{ACCOUNTS}").replace("jetstream: on,", ""));
    // The other server knows one queue group, but this one lists its members for each new subject.
    let mut members = servers[1].client("a");
    members.send((100..30_100).map(|sid| format!("SUB f.* q {sid}\r\n")).collect::<String>());
    let last = members.subscribe("last");
    let mut publisher = servers[0].client("a");
    eventually("the interest is known", || {
        publisher.publish("last", "", "", "");
        members.drain(last).pop()
    });
    let body = "x".repeat(200);
    publisher
        .send((0..100_000).map(|n| format!("PUB f.{n} 200\r\n{body}\r\n")).collect::<String>());
    eventually("three deadlines have passed", || {
        let log = servers[0].log();
        assert!(!log.contains("Slow Consumer (Write Deadline)"), "{log}");
        (log.matches("WriteDeadline of").count() >= 3).then_some(())
    });
}

/// Creates a stream with three replicas. Returns a client of its leader.
fn replicated(servers: &[Server], mut config: Value) -> Client {
    (config["name"], config["num_replicas"]) = (json!("S"), json!(3));
    let info = servers[0].client("a").api_ok("STREAM.CREATE.S", &config);
    let leader = ["n1", "n2", "n3"].iter().position(|name| info["cluster"]["leader"] == *name);
    servers[leader.unwrap()].client("a")
}

#[test]
fn slow_checks_of_waiting_messages_hold_up_no_other_stream() {
    const REFUSED: usize = 20_000;
    let servers = cluster(3, &format!("{JETSTREAM}{ACCOUNTS}"));
    let mut bystander = servers[0].client("b");
    bystander.api_ok("STREAM.CREATE.B", &json!({"name": "B", "num_replicas": 3}));
    let mut client = replicated(&servers, json!({"subjects": ["s.>"]}));
    client.send((0..3000).map(|n| format!("PUB s.{n}.a 0\r\n\r\n")).collect::<String>());
    let last = client.request("s.z.z", "", "").json()["seq"].as_u64().unwrap();
    // Each of these waits for the one before it, and the others wait behind them.
    let (inbox, sid) = client.inbox();
    let publish = |header: String| {
        let block = format!("NATS/1.0\r\n{header}\r\n\r\n");
        format!("HPUB s.z.z {inbox} {0} {0}\r\n{block}\r\n", block.len())
    };
    let chain =
        (last..last + 200).map(|seq| publish(format!("Nats-Expected-Last-Sequence: {seq}")));
    let expected = "Nats-Expected-Last-Subject-Sequence";
    let search = publish(format!("{expected}: 5\r\n{expected}-Subject: *.*.none"));
    client.send(chain.collect::<String>() + &search.repeat(REFUSED));
    (0..=200).for_each(|_| drop(client.next(sid)));
    (1..=20).for_each(|seq| assert_eq!(bystander.request("B", "", "").json()["seq"], seq));
    assert!(client.drain(sid).len() < REFUSED - 1, "the bystander waited for all of them");
    // They go on although nothing is committed any more.
    client.next(sid);
}

#[test]
fn one_delivery_to_many_sources_stays_near_the_limit() {
    const SOURCES: usize = 100;
    let accounts = ACCOUNTS.replacen("jetstream: on", "jetstream: {max_mem: 8M, max_file: 8M}", 1);
    let servers = cluster(3, &format!("{JETSTREAM}{accounts}"));
    let mut origin = servers[0].client("a");
    let resets = origin.subscribe("x.>");
    for server in &servers {
        eventually("the interest is known", || {
            let mut client = server.client("a");
            client.publish("x.there", "", "", "");
            client.flush();
            origin.drain(resets).pop()
        });
    }
    let source = |n| {
        let consumer = json!({"name": "c", "deliver_subject": "d"});
        json!({"name": format!("o{n}"), "external": {"api": "x"}, "consumer": consumer})
    };
    let sources: Vec<Value> = (0..SOURCES).map(source).collect();
    let mut client = replicated(&servers, json!({"storage": "memory", "sources": sources}));
    let answer = json!({"config": {"ack_policy": "flow_control"}}).to_string();
    let mut answered = 0;
    while answered < SOURCES {
        let reply = origin.next(resets).reply;
        if !reply.is_empty() {
            origin.publish(&reply, "", "", &answer);
            answered += 1;
        }
    }
    origin.api_ok("STREAM.CREATE.O", &json!({"name": "O"}));
    let config = json!({"durable_name": "c", "deliver_subject": "d", "ack_policy": "none"});
    origin.api_ok("CONSUMER.CREATE.O.c", &json!({"stream_name": "O", "config": config}));
    origin.request("O", "", vec![b'x'; 500_000]);
    let mut state = || client.api_ok("STREAM.INFO.S", &Value::Null)["state"].take();
    eventually("the first copies are stored", || (state()["messages"] != 0).then_some(()));
    // A purge is answered after all messages in flight.
    client.api_ok("STREAM.PURGE.S", &Value::Null);
    let stored =
        client.api_ok("STREAM.INFO.S", &Value::Null)["state"]["last_seq"].as_u64().unwrap();
    assert!(stored < 40, "{stored} copies");
}

#[test]
fn no_publisher_skips_the_wait_for_a_congested_route() {
    const CONGESTED: u64 = 256 << 20;
    let servers = cluster(2, "write_deadline: 2m\nmax_pending: 64MB");
    // These names make a line of 64 KB out of each message.
    let mut members = servers[1].client("");
    (0..16).for_each(|n| _ = members.subscribe(&format!("a {n}{}", "q".repeat(4000))));
    let last = members.subscribe("last");
    let mut first = servers[0].client("");
    eventually("the interest is known", || {
        first.publish("last", "", "", "");
        members.drain(last).pop()
    });
    let mut bystander = servers[0].client("");
    let own = bystander.subscribe("own");
    bystander.flush();
    servers[1].signal(Signal::STOP);
    let pending = || {
        let routes = servers[0].get("/routez")["routes"].take();
        routes.as_array().unwrap().iter().filter_map(|route| route["pending_size"].as_u64()).max()
    };
    first.send("PUB a 0\r\n\r\n".repeat(8000));
    eventually("the route is congested", || pending().filter(|bytes| *bytes > CONGESTED));
    for (name, end) in [("again", "CONNECT {}"), ("leaving", "-ERR 'x'")] {
        let mut client = Client::connect(servers[0].port, &json!({"name": name}));
        client.send(format!("{}{end}\r\n", "PUB a 0\r\n\r\n".repeat(100)));
        let published = eventually("the server has read the messages", || {
            let all = servers[0].get("/connz?state=all")["connections"].take();
            let own = all.as_array()?.iter().find(|one| one["name"] == name)?;
            own["in_msgs"].as_u64().filter(|count| *count > 0)
        });
        assert_eq!(published, 1, "{name}");
    }
    assert!(pending() < Some(CONGESTED + (32 << 20)), "{:?}", pending());
    // Messages that stay on this server pass.
    (0..100).for_each(|_| bystander.publish("own", "", "", ""));
    assert_eq!(bystander.drain(own).len(), 100);
}
