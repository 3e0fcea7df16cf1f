//! Sessions, retained messages and their streams in a cluster.

use serde_json::{Value, json};

use crate::Cx;
use crate::cases::mqtt::{BASE, Client, Hello, try_connect};
use crate::cases::peers::knows;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster_with};
use crate::cases::server::jetstream_cluster::js::followers_of;
use crate::kit::{PATIENCE, Server, eventually};

crate::cases! {
    "server/mqtt_test.go",
    cluster sessions_move_between_servers => ["TestMQTTCluster", "TestMQTTSubPropagation"],
    cluster clients_hop_between_servers => ["TestMQTTClusterConnectDisconnectClean", "TestMQTTClusterConnectDisconnectPersist"],
    cluster retained_on_every_server => ["TestMQTTClusterRetainedMsg"],
    cluster replicas_follow_the_routes => ["TestMQTTClusterReplicasCount"],
    cluster one_server_is_down => ["TestMQTTClusterCanCreateSessionWithOnServerDown"],
    cluster configured_replicas => ["TestMQTTStreamReplicasOverride", "TestMQTTStreamReplicasInsufficientResources", "TestMQTTConsumerReplicasOverride"],
    wire replicas_need_a_cluster => ["TestMQTTStreamReplicasConfigReload"],
    cluster old_session_streams_are_merged => ["TestMQTTTransferSessionStreamsToMuxed"],
}

const STREAMS: [&str; 3] = ["$MQTT_msgs", "$MQTT_rmsgs", "$MQTT_sess"];

/// The `mqtt` block with these further options.
pub(super) fn mqtt(options: &str) -> String {
    format!("mqtt {{ listen: '127.0.0.1:-1'\n{options}\n}}\n")
}

async fn brokers(cx: &Cx, size: usize, options: &str) -> Cluster {
    cluster_with(cx, size, "max_file_store: 1GB", &mqtt(options)).await
}

/// Connects as a device does: again and again, while leaders are elected or its id is taken to flap.
pub(super) async fn insist(server: &Server, hello: &Hello) -> (Client, bool) {
    let mut connected = None;
    eventually(ELECTION, async || {
        connected = try_connect(server, hello).await;
        connected.is_some()
    })
    .await;
    connected.expect("it connected")
}

/// A client without an id and with a clean session.
pub(super) async fn anonymous(server: &Server) -> Client {
    let (client, present) = insist(server, &Hello::new("")).await;
    assert!(!present);
    client
}

/// The client of a persistent session, which must exist already if `present`.
pub(super) async fn persistent(server: &Server, id: &str, present: bool) -> Client {
    // An attempt that times out may still store its session, so wait for JetStream first.
    anonymous(server).await.disconnect().await;
    let (client, found) = insist(server, &Hello::new(id).keep()).await;
    assert_eq!(found, present, "the session of {id}");
    client
}

/// Expects a message with this QoS and confirms it. Returns whether it was retained.
pub(super) async fn receives(client: &mut Client, qos: u8, topic: &str, payload: &str) -> bool {
    let message = client.message(topic, payload).await;
    assert_eq!((message.qos, message.dup), (qos, false), "{message:?}");
    if qos == 1 {
        client.ack(message.id).await;
    }
    message.retain
}

/// Waits until a new subscriber gets this retained message; an empty payload stands for none.
pub(super) async fn retains(server: &Server, hello: &Hello, topic: &str, payload: &str) {
    eventually(PATIENCE, async || {
        let (mut client, _) = insist(server, hello).await;
        client.subscribe(&[(topic, 0)]).await;
        client.send(b"\xc0\0").await;
        match client.packet().await {
            (0x31, body) => !payload.is_empty() && body[2 + topic.len()..] == *payload.as_bytes(),
            _ => payload.is_empty(),
        }
    })
    .await;
}

/// Waits until every server has as many consumers of subscriptions, and no unconfirmed message.
async fn settled(cluster: &Cluster, consumers: u64) {
    for at in cluster.running() {
        eventually(ELECTION, async || {
            let state = cluster.copy(at, "$MQTT_msgs").await["state"].take();
            state["consumer_count"] == consumers && state["messages"] == 0
        })
        .await;
    }
}

async fn restart(cluster: &mut Cluster) {
    cluster.stop_all().await;
    cluster.start_all().await;
    cluster.ready().await;
    let js = cluster.js(0).await;
    for stream in STREAMS {
        js.stream_leader(stream).await;
    }
}

/// A subscriber of `<root>/#` on server `at` gets what is published on either server.
async fn hears_both(cluster: &Cluster, at: usize, sub: &mut Client, root: &str, qos: u8) {
    for subject in [root.to_owned(), format!("{root}.>")] {
        knows(cluster.server(1 - at), &subject, true).await;
        knows(cluster.server(at), &subject, false).await;
    }
    settled(cluster, 2 * u64::from(qos)).await;
    for server in [cluster.server(0), cluster.server(1)] {
        let mut nats = server.raw_connected().await;
        for (subject, topic) in [(".a", "/a"), ("./", "/"), ("", "")] {
            nats.send(format!("PUB {root}{subject} 4\r\nnats\r\n")).await;
            receives(sub, 0, &format!("{root}{topic}"), "nats").await;
        }
        let (mut publisher, topic) = (anonymous(server).await, format!("{root}/b"));
        for published in [0, 1] {
            publisher.publish(published, &topic, "mqtt").await;
            receives(sub, published.min(qos), &topic, "mqtt").await;
        }
    }
    settled(cluster, 2 * u64::from(qos)).await;
}

async fn sessions_move_between_servers(cx: Cx) {
    crate::exercises!("gap_areas", "6.1");
    let mut cluster = brokers(&cx, 2, "").await;
    for life in 0..2 {
        if life > 0 {
            restart(&mut cluster).await;
        }
        for qos in [0, 1] {
            let id = format!("device{life}{qos}");
            let mut first = persistent(cluster.server(0), &id, false).await;
            assert_eq!(first.subscribe(&[(&format!("{id}/#"), qos)]).await, [qos]);
            hears_both(&cluster, 0, &mut first, &id, qos).await;
            let mut second = persistent(cluster.server(1), &id, true).await;
            first.expect_closed().await;
            hears_both(&cluster, 1, &mut second, &id, qos).await;
            second.disconnect().await;
            assert!(!insist(cluster.server(1), &Hello::new(&id)).await.1);
            settled(&cluster, 0).await;
        }
    }
}

async fn clients_hop_between_servers(cx: Cx) {
    let cluster = brokers(&cx, 3, "").await;
    for _ in 0..5 {
        for at in [0, 1, 2, 1, 1, 2] {
            let (client, present) = insist(cluster.server(at), &Hello::new("hop")).await;
            assert!(!present);
            client.disconnect().await;
        }
        for (at, present) in [(0, false), (1, true), (2, true), (0, true)] {
            persistent(cluster.server(at), "hop", present).await.disconnect().await;
        }
    }
}

async fn retained_on_every_server(cx: Cx) {
    crate::exercises!("gap_areas", "6.5");
    let cluster = brokers(&cx, 2, "").await;
    let mut publisher = anonymous(cluster.server(1)).await;
    let mut subs = Vec::new();
    for (at, id) in ["one", "two"].into_iter().enumerate() {
        subs.push(persistent(cluster.server(at), id, false).await);
        subs[at].subscribe(&[("lamp/+", 1)]).await;
    }
    settled(&cluster, 2).await;
    for (round, payload) in ["on", "", "off"].into_iter().enumerate() {
        publisher.retain(1, "lamp/a", payload).await;
        for (at, mut sub) in subs.drain(..).enumerate() {
            assert!(!receives(&mut sub, 1, "lamp/a", payload).await);
            sub.disconnect().await;
            retains(cluster.server(at), &Hello::new(""), "lamp/a", payload).await;
        }
        settled(&cluster, 2).await;
        // The sessions swap servers, and subscribe again.
        for (n, id) in ["one", "two"].into_iter().enumerate() {
            let mut sub = persistent(cluster.server((n + round + 1) % 2), id, true).await;
            sub.subscribe(&[("lamp/+", 1)]).await;
            assert!(payload.is_empty() || receives(&mut sub, 1, "lamp/a", payload).await);
            sub.ping().await;
            subs.push(sub);
        }
    }
}

async fn replicas_follow_the_routes(cx: Cx) {
    let check = async |server: &Server, replicas: u64| {
        let mut sub = persistent(server, "sub", false).await;
        assert_eq!(sub.subscribe(&[("foo/#", 1)]).await, [1]);
        let mut js = crate::cases::js::Js::new(server).await;
        for stream in STREAMS {
            let info = js.ask(&format!("STREAM.INFO.{stream}"), Value::Null).await;
            assert_eq!(info["config"]["num_replicas"], replicas, "{stream}");
        }
    };
    check(&cx.server(&format!("{BASE}{}", mqtt(""))).await, 1).await;
    for (size, replicas) in [(2, 2), (3, 3), (5, 3)] {
        let mut cluster = brokers(&cx, size, "").await;
        check(cluster.server(0), replicas).await;
        cluster.stop_all().await;
        (0..size).for_each(|at| std::fs::remove_dir_all(cluster.store(at)).unwrap());
    }
}

async fn one_server_is_down(cx: Cx) {
    let mut cluster = brokers(&cx, 3, "").await;
    persistent(cluster.server(0), "kept", false).await.disconnect().await;
    cluster.stop(1).await;
    cluster.leader().await;
    persistent(cluster.server(2), "new", false).await;
    persistent(cluster.server(2), "kept", true).await;
}

async fn configured_replicas(cx: Cx) {
    let options = "stream_replicas: 5, consumer_replicas: 1, consumer_memory_storage: true";
    let mut cluster = brokers(&cx, 3, options).await;
    assert!(try_connect(cluster.server(0), &Hello::new("")).await.is_none());
    cluster.server(0).log_line("(10005)").await;
    cluster.configure(0, "stream_replicas: 5", "stream_replicas: 3");
    cluster.reload(0).await;
    for (topic, restarted) in [("foo", false), ("bar", true)] {
        if restarted {
            cluster.configure(0, "3, consumer_replicas: 1", "2, consumer_replicas: 2");
            cluster.configure(0, "storage: true", "storage: false");
            restart(&mut cluster).await;
        }
        let mut sub = persistent(cluster.server(0), "sub", restarted).await;
        assert_eq!(sub.subscribe(&[(topic, 1)]).await, [1]);
        let js = cluster.js(2).await;
        for stream in STREAMS {
            assert_eq!(followers_of(&js.info(stream).await).len(), 2, "{stream}");
        }
        // Consumers of an interest stream have its replicas, whatever `consumer_replicas` says.
        eventually(ELECTION, async || {
            let copy = cluster.copy(0, "$MQTT_msgs").await;
            let mut consumers = copy["consumer_detail"].as_array().into_iter().flatten();
            let filter = format!("$MQTT.msgs.{topic}");
            let Some(own) = consumers.find(|one| one["config"]["filter_subject"] == filter) else {
                return false;
            };
            let info = js.consumer_info("$MQTT_msgs", own["name"].as_str().unwrap()).await;
            followers_of(&info).len() == 2
        })
        .await;
    }
    cluster.server(0).log_line("current is 3 but configuration is 2").await;
}

async fn replicas_need_a_cluster(cx: Cx) {
    let config = |replicas| format!("{BASE}{}", mqtt(&format!("stream_replicas: {replicas}")));
    let server = cx.server(&config(3)).await;
    assert!(try_connect(&server, &Hello::new("a").keep()).await.is_none());
    server.log_line("replicas > 1 not supported in non-clustered mode").await;
    server.reload(&config(1)).await;
    assert!(!Hello::new("a").keep().connect(&server).await.1);
}

async fn old_session_streams_are_merged(cx: Cx) {
    let cluster = brokers(&cx, 3, "js_api_timeout: '20s'").await;
    let js = cluster.js(0).await;
    let hash = nats_server::model::short_hash("old");
    let consumer = json!({
        "durable_name": "old_1", "deliver_subject": "$MQTT.sub.1", "deliver_policy": "new",
        "ack_policy": "explicit", "filter_subject": "$MQTT.msgs.foo", "max_ack_pending": 7,
    });
    let record = json!({"id": "old", "subs": {"foo": 1}, "cons": {"foo": consumer}});
    let old = format!("$MQTT_sess_{hash}");
    for (name, content) in [(&*old, &*record.to_string()), ("$MQTT_sess_other", "no session")] {
        js.stream(name, 3, json!({"max_msgs": 1})).await;
        js.publish(name, content).await;
    }
    persistent(cluster.server(0), "old", true).await;
    js.await_answer("STREAM.NAMES", |names| !names.to_string().contains(&old)).await;
    js.holds("$MQTT_sess_other", 1).await;
    let last = json!({"last_by_subj": format!("$MQTT.sess.{hash}")});
    let data = js.ask("STREAM.MSG.GET.$MQTT_sess", last).await["message"]["data"].take();
    let data = data_encoding::BASE64.decode(data.as_str().unwrap().as_bytes()).unwrap();
    let moved: Value = serde_json::from_slice(&data).unwrap();
    assert_eq!((&moved["id"], &moved["subs"]), (&record["id"], &record["subs"]));
    for (field, value) in consumer.as_object().unwrap() {
        assert_eq!(moved["cons"]["foo"][field], *value, "{field}");
    }
    anonymous(cluster.server(1)).await;
    assert!(!cluster.server(1).log().contains("Transferring"), "only the first server looks");
}
