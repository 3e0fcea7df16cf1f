//! Streams and consumers whose leader lags behind the meta group.

use nats_server::raft::wire::PeerId;
use nats_testkit::{JETSTREAM, Server, cluster, eventually, free_port};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

fn replica(server: &Server) -> Value {
    server.get("/jsz?streams=1")["account_details"][0]["stream_detail"][0].clone()
}

fn leads(server: &Server) -> bool {
    replica(server)["cluster"]["leader"] == server.get("/varz")["server_name"]
}

/// Five servers, of which the first three have the stream `S`.
fn interest_stream() -> Vec<Server> {
    let mut servers = cluster(5, JETSTREAM);
    let stream =
        json!({"name": "S", "subjects": ["S.*"], "num_replicas": 3, "retention": "interest"});
    let made = servers[0].client("").api_ok("STREAM.CREATE.S", &stream);
    let name = |server: &Server| server.get("/varz")["server_name"].to_string();
    servers.sort_by_cached_key(|server| !made["cluster"].to_string().contains(&name(server)));
    let seq = store(&servers[0], "S.other");
    let is_current = |server| replica(server)["state"]["last_seq"] == seq;
    eventually("all replicas run", || servers[..3].iter().all(is_current).then_some(()));
    servers
}

#[test]
fn a_leader_that_stays_goes_on_dropping_unwanted_messages() {
    let mut servers = interest_stream();
    servers.sort_by_cached_key(|server| !leads(server));
    servers[2..].iter_mut().for_each(Server::stop);
    eventually("the meta leader is gone", || {
        let meta = &servers[0].get("/jsz")["meta_cluster"];
        meta["leader"].as_str().is_none_or(str::is_empty).then_some(())
    });
    // The lease of a former meta leader lasts a little longer.
    let end = Instant::now() + Duration::from_secs(5);
    eventually("the lease has ended", || {
        store(&servers[0], "S.other");
        assert_eq!(replica(&servers[0])["state"]["messages"], 0);
        (Instant::now() > end).then_some(())
    });
}

#[test]
fn a_new_leader_keeps_messages_for_consumers_that_it_missed() {
    let mut servers = interest_stream();
    let id = |it: &Server| it.get("/varz")["server_name"].as_str().map(PeerId::of_server);
    servers[..3].sort_by_cached_key(id);
    servers[0].stop();
    let config = json!({"durable_name": "c", "ack_policy": "explicit", "filter_subject": "S.c"});
    let request = json!({"stream_name": "S", "config": config});
    eventually("the consumer is created", || {
        servers[1].client("").api("CONSUMER.CREATE.S.c", &request)["error"].is_null().then_some(())
    });
    servers[2..].iter_mut().for_each(Server::stop);
    servers[1].stop();

    // Two servers are a majority for the stream, but not for the meta group.
    servers[..2].iter_mut().for_each(Server::run);
    let mut restarts = 0..30;
    while eventually("the stream has a leader", || servers[..2].iter().position(leads)) != 0 {
        assert!(restarts.next().is_some(), "the first server never leads");
        // The ack shows that the logs are equal. After a common start, the lower id then goes first.
        store(&servers[1], "S.other");
        servers[..2].iter_mut().rev().for_each(Server::stop);
        servers[..2].iter_mut().for_each(Server::run);
    }
    store(&servers[0], "S.c");
    let last_seq = store(&servers[0], "S.other");

    servers[2..].iter_mut().for_each(Server::run);
    eventually("only the consumer's message is left", || {
        let state = &replica(&servers[2])["state"];
        (state["last_seq"] == last_seq && state["messages"] == 1).then_some(())
    });
    let mut client = servers[2].client("");
    client.await_leader("CONSUMER", "S.c", |name| !name.is_empty());
    assert_eq!(client.request("$JS.API.CONSUMER.MSG.NEXT.S.c", "", "1").subject, "S.c");
}

#[test]
fn a_leader_without_a_route_to_a_new_consumer_keeps_its_messages() {
    keeps_messages_without_a_route(None);
}

#[test]
fn a_leader_without_a_route_keeps_the_messages_of_a_new_filter() {
    keeps_messages_without_a_route(Some("other"));
}

/// With an `earlier_filter`, the consumers exist before the route closes.
fn keeps_messages_without_a_route(earlier_filter: Option<&str>) {
    // Servers advertise an unused port, so only configured routes exist.
    let (ports, unused) = ([(); 3].map(|()| free_port()), free_port());
    let config = |own: usize, peers: &[usize]| {
        let routes: Vec<_> =
            peers.iter().map(|at| format!("nats://127.0.0.1:{}", ports[*at])).collect();
        let listen = format!("listen: 127.0.0.1:{}, advertise: '127.0.0.1:{unused}'", ports[own]);
        format!("{JETSTREAM}cluster {{ name: C, {listen}, routes: {routes:?} }}")
    };
    let mut servers =
        [0, 1, 2].map(|at| Server::stopped(&format!("n{at}"), &config(at, &[0, 1, 2])));
    servers.iter_mut().for_each(Server::run);
    let meta_leader: usize = eventually("the cluster has formed", || {
        let is_ready = |it: &Server| {
            it.get("/routez")["num_routes"] == 8 && it.get("/healthz")["status"] == "ok"
        };
        servers.iter().all(is_ready).then_some(())?;
        servers[0].get("/jsz")["meta_cluster"]["leader"].as_str()?.get(1..)?.parse().ok()
    });
    let (middle, far) = ((meta_leader + 1) % 3, (meta_leader + 2) % 3);
    // Several, since chance decides which server leads a consumer.
    let (names, mut client) =
        (["A", "B", "C", "D", "E", "F", "G", "H"], servers[middle].client(""));
    for name in names {
        let stream = json!({"name": name, "num_replicas": 3, "retention": "interest"});
        client.api_ok(&format!("STREAM.CREATE.{name}"), &stream);
        client.move_leader("STREAM", name, &format!("n{far}"));
        if let Some(filter) = earlier_filter {
            let config =
                json!({"durable_name": "c", "ack_policy": "explicit", "filter_subject": filter});
            let request = json!({"stream_name": name, "config": config});
            client.api_ok(&format!("CONSUMER.CREATE.{name}.c"), &request);
            client.move_leader("CONSUMER", &format!("{name}.c"), &format!("n{middle}"));
        }
    }
    for at in [meta_leader, far] {
        servers[at].configure(&config(at, &[at, middle]));
        servers[at].signal(Signal::HUP);
    }
    eventually("the route is gone", || {
        (servers[far].get("/routez")["num_routes"] == 4).then_some(())
    });

    let (inbox, sid) = client.inbox();
    for name in names {
        let request =
            json!({"stream_name": name, "config": {"durable_name": "c", "ack_policy": "explicit"}});
        client.publish(
            &format!("$JS.API.CONSUMER.CREATE.{name}.c"),
            &inbox,
            "",
            request.to_string(),
        );
    }
    // The missing route soon causes elections, so a publish may get no answer.
    let mut confirmed = Vec::new();
    eventually("half of the streams have a consumer and a message", || {
        confirmed.extend(client.drain(sid).iter().map(|it| it.json()["stream_name"].clone()));
        confirmed
            .iter()
            .filter_map(Value::as_str)
            .for_each(|name| client.publish(name, "", "", ""));
        let all = servers[middle].get("/jsz?streams=1");
        let states =
            all["account_details"][0]["stream_detail"].as_array()?.iter().map(|it| &it["state"]);
        let used: Vec<_> = states.filter(|state| state["last_seq"] != 0).collect();
        used.iter().for_each(|state| assert_eq!(state["messages"], state["last_seq"]));
        (used.len() >= names.len() / 2).then_some(())
    });
}

#[test]
fn a_paused_leader_keeps_the_messages_of_a_new_filter() {
    let servers = cluster(3, JETSTREAM);
    let (running, paused) = meta_leader_and_follower(&servers);
    let (mut client, mut publisher) = (running.client(""), paused.client(""));
    let stream =
        json!({"name": "S", "subjects": ["S.*"], "num_replicas": 3, "retention": "interest"});
    client.api_ok("STREAM.CREATE.S", &stream);
    client.api_ok("CONSUMER.CREATE.S.c", &consumer("c", "S.old"));
    client.move_leader("STREAM", "S", &name_of(paused));
    client.move_leader("CONSUMER", "S.c", &name_of(running));

    paused.signal(Signal::STOP);
    let (inbox, sid) = client.inbox();
    client.publish("$JS.API.CONSUMER.CREATE.S.c", &inbox, "", consumer("c", "S.*").to_string());
    let answer = eventually("the update is confirmed", || client.drain(sid).pop());
    assert_eq!(answer.json()["config"]["filter_subject"], "S.*");
    publisher.publish("S.new", "", "", "");
    paused.signal(Signal::CONT);

    eventually("the stream has a message", || {
        client.publish("S.new", "", "", "");
        let state = &replica(running)["state"];
        assert_eq!(state["messages"], state["last_seq"]);
        (state["last_seq"] != 0).then_some(())
    });
}

#[test]
fn a_paused_follower_does_not_take_over_with_old_filters() {
    let servers = cluster(3, JETSTREAM);
    let (running, paused) = meta_leader_and_follower(&servers);
    let mut client = running.client("");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "subjects": ["S.*"], "num_replicas": 3}));
    client.move_leader("STREAM", "S", &name_of(running));
    // Many, since chance decides whether the resumed server first campaigns or reads its routes.
    let names: Vec<_> = (0..24).map(|n| format!("c{n}")).collect();
    for name in &names {
        client.api_ok(&format!("CONSUMER.CREATE.S.{name}"), &consumer(name, "S.old"));
        client.move_leader("CONSUMER", &format!("S.{name}"), &name_of(running));
    }

    paused.signal(Signal::STOP);
    for name in &names {
        client.api_ok(&format!("CONSUMER.CREATE.S.{name}"), &consumer(name, "S.*"));
    }
    store(running, "S.new");
    eventually("its election timeouts have passed", || {
        let is_long_gone = |peer: &Value| peer["active"].as_u64() > Some(10_000_000_000);
        replica(running)["cluster"]["replicas"].as_array()?.iter().any(is_long_gone).then_some(())
    });
    paused.signal(Signal::CONT);

    eventually("it has caught up", || (replica(paused)["state"]["last_seq"] == 1).then_some(()));
    for name in &names {
        client.await_leader("CONSUMER", &format!("S.{name}"), |leader| {
            assert_ne!(leader, name_of(paused));
            !leader.is_empty()
        });
    }
}

#[test]
fn a_former_leader_confirms_no_filter_for_its_paused_successor() {
    let servers = cluster(3, JETSTREAM);
    let (running, paused) = meta_leader_and_follower(&servers);
    let mut client = running.client("");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "subjects": ["S.*"], "num_replicas": 3}));
    client.api_ok("CONSUMER.CREATE.S.c", &consumer("c", "S.old"));
    client.move_leader("CONSUMER", "S.c", &name_of(running));
    client.move_leader("CONSUMER", "S.c", &name_of(paused));
    let leader = || {
        let all = running.get("/jsz?consumers=1");
        all["account_details"][0]["stream_detail"][0]["consumer_detail"][0]["cluster"]["leader"]
            .clone()
    };
    let successor = name_of(paused);
    eventually("the successor is known", || (leader() == successor).then_some(()));

    paused.signal(Signal::STOP);
    let (inbox, sid) = client.inbox();
    client.publish("$JS.API.CONSUMER.CREATE.S.c", &inbox, "", consumer("c", "S.*").to_string());
    eventually("the others have given it up", || {
        let is_confirmed = !client.drain(sid).is_empty();
        let still_leads = leader() == successor;
        assert!(!(is_confirmed && still_leads));
        (!still_leads).then_some(())
    });
}

fn name_of(server: &Server) -> String {
    server.get("/varz")["server_name"].as_str().unwrap().to_owned()
}

fn meta_leader_and_follower(servers: &[Server]) -> (&Server, &Server) {
    let leader = servers[0].get("/jsz")["meta_cluster"]["leader"].clone();
    let at = servers.iter().position(|server| leader == name_of(server)).unwrap();
    (&servers[at], &servers[(at + 1) % servers.len()])
}

/// The request for a consumer of `S`.
fn consumer(name: &str, filter: &str) -> Value {
    let config = json!({"durable_name": name, "ack_policy": "explicit", "filter_subject": filter});
    json!({"stream_name": "S", "config": config})
}

/// Publishes a message once its stream listens, and returns its sequence.
fn store(server: &Server, subject: &str) -> u64 {
    eventually("the message is stored", || {
        let ack = server.client("").request(subject, "", "");
        serde_json::from_slice::<Value>(&ack.body).ok()?["seq"].as_u64().filter(|seq| *seq > 0)
    })
}
