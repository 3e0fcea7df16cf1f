//! Clusters of this server and upstream's together. Whichever is under test, the other one is there, too.

use crate::Cx;
use crate::cases::peers::{formed, knows, route_to};
use crate::cases::server::jwt::synced::share;
use crate::cases::server::msgtrace::servers::trace_between;
use crate::cases::traffic::{barrier, meshed};
use crate::cases::{leafs, superclusters};
use crate::kit::{PATIENCE, Server, eventually, free_port};
use async_nats::jetstream;
use futures_util::StreamExt;
use std::time::Duration;

crate::cases! {
    "test/cluster_test.go",
    cluster clients_of_both_servers => ["TestBasicClusterPubSub", "TestClusterQueueSubs"],
    cluster a_rolling_replacement => ["test/client_cluster_test.go::TestServerRestartReSliceIssue"],
    cluster jetstream_of_other_servers => [],
    cluster a_hub_that_advertises_nothing => [],
    cluster superclusters_of_both_servers => [],
    cluster jetstream_of_other_clusters => [],
    cluster traces_of_both_servers => ["server/msgtrace_test.go::TestMsgTraceWithRoutes"],
    cluster directories_of_both_servers => ["server/jwt_test.go::TestJWTAccountNATSResolverFetch"],
    cluster leaf_nodes_over_websocket => ["server/leafnode_test.go::TestLeafNodeWSBasic", "server/leafnode_test.go::TestLeafNodeWSSubPath"],
}

/// The other server's cases start here; see `Target::other`.
fn other(cx: &Cx) -> Cx {
    Cx::new(cx.target().other_or_skip())
}

async fn member(cx: &Cx, name: &str, routes: &[String], more: &str) -> Server {
    let config = format!(
        "server_name: {name}\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{}] }}\n{more}\n",
        routes.join(", ")
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    server
}

async fn clients_of_both_servers(cx: Cx) {
    let other = other(&cx);
    let first = member(&other, "first", &[], "").await;
    let routes = [route_to(&first)];
    let own = member(&cx, "own", &routes, "").await;
    let third = member(&other, "third", &routes, "").await;
    let servers = [first, own, third];
    formed(&servers).await;
    for to in &servers {
        let mut sub = to.raw_connected().await;
        sub.send("SUB foo.* 1\r\nSUB foo.* q 2\r\n").await;
        sub.flush().await;
        for from in &servers {
            if from.port() != to.port() {
                knows(from, "foo.*", true).await;
                eventually(PATIENCE, async || {
                    let routez = from.json("/routez?subs=1").await.to_string();
                    routez.matches("\"foo.*\"").count() == 2
                })
                .await;
            }
            let mut publisher = from.raw_connected().await;
            publisher.send("PUB foo.a reply 2\r\nok\r\n".repeat(100)).await;
            let msgs = sub.read_msgs(200).await;
            assert!(msgs.iter().all(|msg| msg.payload == "ok" && msg.reply.is_some()));
            assert_eq!(msgs.iter().filter(|msg| msg.sid == "2").count(), 100);
        }
        sub.flush().await;
        drop(sub);
        for from in &servers {
            knows(from, "foo.*", false).await;
        }
    }
}

async fn a_hub_that_advertises_nothing(cx: Cx) {
    crate::exercises!("gap_areas", "12.3");
    let other = other(&cx);
    let hub = leafs::hub(&other, "no_advertise: true", "").await;
    let leaf = leafs::node(&cx, &format!("{{url: '{}'}}", leafs::url(&hub, "").await), "").await;
    barrier(&mut hub.raw_connected().await, &mut leaf.raw_connected().await).await;
}

async fn traces_of_both_servers(cx: Cx) {
    let other = other(&cx);
    trace_between([&cx, &other]).await;
    trace_between([&other, &cx]).await;
}

async fn directories_of_both_servers(cx: Cx) {
    let other = other(&cx);
    share([&cx, &other, &cx]).await;
    share([&other, &cx, &other]).await;
}

async fn a_rolling_replacement(cx: Cx) {
    let other = other(&cx);
    let ports: Vec<u16> = (0..6).map(|_| free_port()).collect();
    let config = |at: usize| {
        let routes: Vec<_> = (0..3).map(|at| format!("'nats://127.0.0.1:{}'", ports[at])).collect();
        format!(
            "server_name: s{at}\nlisten: '127.0.0.1:{}'\n\
             cluster {{ name: C, listen: '127.0.0.1:{}', routes: [{}] }}",
            ports[at + 3],
            ports[at],
            routes.join(", ")
        )
    };
    let start = async |cx: &Cx, at: usize| {
        let server = cx.server(&config(at)).await;
        server.allow_lost_peers();
        server
    };
    let mut servers = Vec::new();
    for at in 0..3 {
        servers.push(start(&other, at).await);
    }
    formed(&servers).await;
    let urls: Vec<String> = servers.iter().map(Server::url).collect();
    let client = async |at: usize| {
        let options = async_nats::ConnectOptions::new()
            .reconnect_delay_callback(|_| Duration::from_millis(20))
            .retry_on_initial_connect();
        options.connect([&urls[at..], &urls[..at]].concat()).await.unwrap()
    };
    let (service, asker) = (client(0).await, client(1).await);
    let mut requests = service.subscribe("ask").await.unwrap();
    let answering = service.clone();
    let answers = tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            if let Some(reply) = request.reply {
                let _ = answering.publish(reply, "ok".into()).await;
            }
        }
    });
    // One server after the other makes room for one of the other kind, and back.
    for next in [&cx, &other] {
        for at in 0..3 {
            drop(servers.remove(at));
            servers.insert(at, start(next, at).await);
            formed(&servers).await;
            eventually(PATIENCE, async || {
                let asked = asker.request("ask", "?".into());
                let answer = tokio::time::timeout(Duration::from_secs(1), asked).await;
                matches!(answer, Ok(Ok(answer)) if answer.payload == "ok")
            })
            .await;
        }
    }
    answers.abort();
}

/// Where upstream's servers start, whichever server is under test.
fn upstream(cx: &Cx) -> Cx {
    if cx.on_upstream() { cx.clone() } else { other(cx) }
}

/// Only upstream's servers call others over WebSocket.
async fn leaf_nodes_over_websocket(cx: Cx) {
    let config = "leafnodes { listen: '127.0.0.1:-1' }\n\
                  websocket { listen: '127.0.0.1:-1', no_tls: true, compression: true }";
    let hub = cx.server(config).await;
    let port = hub.port_of("websocket");
    for (path, options) in [
        ("", ""),
        ("/some/path", "ws_compression: true"),
        ("", "ws_no_masking: true"),
        ("", "ws_compression: true, ws_no_masking: true"),
    ] {
        let remote = format!("url: 'ws://127.0.0.1:{port}{path}', {options}");
        let leaf = format!("leafnodes {{ remotes: [{{ {remote} }}] }}");
        let leaf = upstream(&cx).server(&leaf).await;
        // Upstream's server logs an error when the other one has closed first.
        hub.allow_errors("Error flushing");
        leaf.allow_errors("Error flushing");
        let long = "x".repeat(100_000);
        for (from, to) in [(&hub, &leaf), (&leaf, &hub)] {
            let mut sub = to.raw_connected().await;
            sub.send("SUB foo 1\r\n").await;
            sub.flush().await;
            let mut publisher = from.raw_connected().await;
            let mut seen = async || {
                publisher.send("PUB foo 5\r\nfirst\r\n").await;
                let came = tokio::time::timeout(Duration::from_millis(100), sub.read_msg()).await;
                came.is_ok_and(|msg| msg.payload == "first")
            };
            eventually(PATIENCE, &mut seen).await;
            publisher.send(format!("PUB foo {}\r\n{long}\r\n", long.len())).await;
            while sub.read_msg().await.payload != long {}
        }
    }
}

async fn jetstream_of_other_servers(cx: Cx) {
    crate::exercises!("gap_areas", "13.1");
    let (_servers, routes) = jetstream_cluster(&cx, "").await;
    // A server without JetStream, which clients connect to.
    let own = member(&cx, "own", &routes, "").await;
    meshed(std::slice::from_ref(&own), &[12]).await;
    uses_jetstream(&own).await;
}

async fn jetstream_of_other_clusters(cx: Cx) {
    crate::exercises!("gap_areas", "11.3");
    let gateway = superclusters::gateway("C", &[], "");
    let (servers, _) = jetstream_cluster(&cx, &gateway).await;
    let remotes = [("C", superclusters::port(&servers[0]).await)];
    let own = cx.server(&superclusters::gateway("A", &remotes, "")).await;
    own.allow_lost_peers();
    superclusters::connected(&own, 1, 3).await;
    uses_jetstream(&own).await;
}

/// Three of upstream's servers with JetStream, and their routes.
async fn jetstream_cluster(cx: &Cx, more: &str) -> (Vec<Server>, [String; 3]) {
    let oracle = upstream(cx);
    let ports = [free_port(), free_port(), free_port()];
    let routes = ports.map(|port| format!("'nats://127.0.0.1:{port}'"));
    let mut servers: Vec<Server> = Vec::new();
    for (at, port) in ports.iter().enumerate() {
        let store = oracle.dir().join(format!("js{at}"));
        let config = format!(
            "server_name: js{at}\njetstream {{ store_dir: '{}' }}\n\
             cluster {{ name: C, listen: '127.0.0.1:{port}', routes: [{}] }}\n{more}",
            store.display(),
            routes.join(", ")
        );
        let server = oracle.server(&config).await;
        server.allow_lost_peers();
        servers.push(server);
    }
    meshed(&servers, &[8; 3]).await;
    (servers, routes)
}

/// Uses a stream with three replicas through a server that has none.
async fn uses_jetstream(own: &Server) {
    let js = jetstream::new(own.client().await);
    let config = jetstream::stream::Config {
        name: "S".to_owned(),
        subjects: vec!["s.>".to_owned()],
        num_replicas: 3,
        ..Default::default()
    };
    eventually(Duration::from_secs(30), async || js.create_stream(config.clone()).await.is_ok())
        .await;
    for n in 0..10 {
        eventually(PATIENCE, async || {
            match js.publish(format!("s.{n}"), "hi".into()).await.unwrap().await {
                // The subscription of the stream's leader has not reached this server yet.
                Err(e) if e.kind() == jetstream::context::PublishErrorKind::StreamNotFound => false,
                ack => {
                    assert_eq!(ack.unwrap().sequence, n + 1);
                    true
                }
            }
        })
        .await;
    }
    let stream = js.get_stream("S").await.unwrap();
    let pull = jetstream::consumer::pull::Config {
        durable_name: Some("d".to_owned()),
        ..Default::default()
    };
    let consumer = stream.create_consumer(pull).await.unwrap();
    // A pull gets no answer until this server knows the subscription of the consumer's leader.
    // A malformed one finds that out without taking a message.
    let client = own.client().await;
    eventually(PATIENCE, async || {
        let asked = client.request("$JS.API.CONSUMER.MSG.NEXT.S.d", "{".into());
        matches!(tokio::time::timeout(Duration::from_secs(1), asked).await, Ok(Ok(_)))
    })
    .await;
    let mut got = 0;
    eventually(PATIENCE, async || {
        let mut messages = consumer.fetch().max_messages(10).messages().await.unwrap();
        while let Some(Ok(message)) = messages.next().await {
            assert_eq!(message.subject.as_str(), format!("s.{got}"));
            message.double_ack().await.unwrap();
            got += 1;
        }
        got == 10
    })
    .await;
}

/// Clusters of both kinds, and one of both together.
async fn superclusters_of_both_servers(cx: Cx) {
    crate::exercises!("gap_areas", "11.3");
    let other = other(&cx);
    let cluster =
        |routes: &str| format!("cluster {{ listen: '127.0.0.1:-1', routes: [{routes}] }}");
    let b1 = superclusters::member(&other, "B", &[], &cluster("")).await;
    let remotes = [("B", superclusters::port(&b1).await)];
    let b2 = superclusters::member(&cx, "B", &[], &cluster(&route_to(&b1))).await;
    let a = superclusters::member(&cx, "A", &remotes, "").await;
    let c = superclusters::member(&other, "C", &remotes, "").await;
    let servers = [("B", b1), ("B", b2), ("A", a), ("C", c)];
    for (_, server) in &servers {
        eventually(PATIENCE, async || superclusters::connections(server).await.0 == 2).await;
    }
    for (to, server) in &servers {
        let mut client = server.raw_connected().await;
        client.send("SUB foo 1\r\nSUB ask group 2\r\n").await;
        client.flush().await;
        for (from, sender) in &servers {
            match from == to {
                true if sender.port() != server.port() => knows(sender, "foo", true).await,
                true => {}
                false => superclusters::knows(sender, to, "$G", "foo", true).await,
            }
            let mut publisher = sender.raw_connected().await;
            publisher.send("PUB foo 2\r\nok\r\n".repeat(10)).await;
            assert!(client.read_msgs(10).await.iter().all(|msg| msg.brief() == "foo 1 ok"));
            // The answer may be faster than the subscription to it.
            let inbox = format!("inbox.{}.{}", server.port(), sender.port());
            publisher.send(format!("SUB {inbox} 1\r\nPUB ask {inbox} 2\r\nhi\r\n")).await;
            let request = client.read_msg().await;
            assert_eq!((&*request.brief(), request.reply.as_ref()), ("ask 2 hi", Some(&inbox)));
            client.send(format!("PUB {inbox} 2\r\nok\r\n")).await;
            assert_eq!(publisher.read_msg().await.brief(), format!("{inbox} 1 ok"));
            publisher.flush().await;
        }
        client.flush().await;
        drop(client);
        for (from, sender) in &servers {
            match from == to {
                true => knows(sender, "foo", false).await,
                false => superclusters::knows(sender, to, "$G", "foo", false).await,
            }
        }
    }
}
