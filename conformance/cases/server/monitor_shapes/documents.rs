//! The documents of the monitoring port.

use serde_json::{Value, json};

use super::advisories::{in_a_domain, user_of};
use super::shape::Shape;
use crate::Cx;
use crate::cases::server::accounts::{Asker, enter};
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, name};
use crate::cases::sites::{self, subscribed, with_system};
use crate::kit::{PATIENCE, eventually};

crate::cases! {
    "server/monitor_test.go",
    wire documents_have_upstreams_fields => [],
    cluster documents_of_a_network => [],
    cluster documents_of_a_jetstream_cluster => [],
}

async fn documents_have_upstreams_fields(cx: Cx) {
    crate::exercises!("http_fields", "/varz|server_id", "/connz|connections[].cid");
    let config = "server_name: N
max_subscriptions: 50
write_timeout: retry
server_tags: [one, two]
server_metadata { key: value }
mappings { from: to }
accounts { A { users: [{user: a, password: a}] } }";
    let server = cx.server(config).await;
    let user = |name: &str| json!({"user": "a", "pass": "a", "name": name, "lang": "rust", "version": "1.0.0", "verbose": false});
    let mut gone = server.raw().await;
    gone.connect(user("gone")).await;
    gone.send("SUB foo workers 1\r\nUNSUB 1 5\r\n").await;
    gone.flush().await;
    drop(gone);
    eventually(PATIENCE, async || server.connz("state=closed").await["total"] == 1).await;
    let mut c = server.raw().await;
    c.connect(user("here")).await;
    c.send("SUB foo workers 1\r\nUNSUB 1 5\r\nPUB foo 2\r\nhi\r\n").await;
    c.expect("MSG foo 1 2\r\nhi\r\n").await;
    c.flush().await;
    for request in [
        "/varz",
        "/connz?subs=detail&state=any&auth=1",
        "/connz?subs=1&state=any",
        "/subsz?subs=1&acc=A",
        "/accountz",
        "/accountz?acc=A",
        "/accountz?acc=$G",
        "/accstatz?unused=1",
        "/routez",
        "/gatewayz",
        "/leafz",
        "/jsz",
        "/healthz",
    ] {
        Shape::of_document(request).check(&server.json(request).await, &[]);
    }
    // The server's own subscriptions have ids that JavaScript reads exactly, too.
    let subsz = server.subsz("subs=1").await;
    let subs = subsz["subscriptions_list"].as_array().unwrap();
    assert!(subs.len() > 1 && subs.iter().all(|sub| sub["cid"].as_u64().unwrap() < 1 << 53));
    let unhealthy = server.get("/healthz?details=1&stream=S").await.json();
    Shape::of_document("/healthz").check(&unhealthy, &[]);
}

async fn documents_of_a_network(cx: Cx) {
    crate::exercises!(
        "http_fields",
        "/routez|routes[].rid",
        "/leafz|leafs[].rtt",
        "/gatewayz|name"
    );
    let accounts = "A { users: [{user: a, password: a}] }";
    let [a1, a2, b1] = sites::start([&cx; 3], accounts, &["a"]).await;
    let leaf = sites::leaf(&cx, "L", &a1, &["a"], &with_system(accounts)).await;
    let mut clients = Vec::new();
    for server in [&a2, &b1, &leaf] {
        clients.push(subscribed(enter(server, "a").await, &["foo", "bar workers"]).await);
    }
    sites::settle(&[&a1, &a2, &b1, &leaf], "a").await;
    let (connz, gatewayz) = ("/connz?acc=A&subs=detail&auth=1", "/gatewayz?accs=1&subs=detail");
    for (server, request, needed) in [
        (&a1, "/varz", "gateway.gateways[].name"),
        (&leaf, "/varz", "leaf.remotes[].urls"),
        (&a1, connz, "connections[].subscriptions_list_detail[].subject"),
        (&leaf, connz, "connections[].subscriptions_list_detail[].subject"),
        (&a1, "/accstatz", "account_statz[].sent.msgs"),
        (&leaf, "/accstatz", "account_statz[].sent.msgs"),
        (&a1, "/routez?subs=detail", "routes[].subscriptions_list_detail[].qgroup"),
        (&a1, gatewayz, "outbound_gateways.<key>.accounts[].subscriptions_list_detail[].qgroup"),
        (&b1, gatewayz, "inbound_gateways.<key>[].connection.cid"),
        (&a1, "/leafz?subs=1", "leafs[].subscriptions_list"),
        (&leaf, "/leafz?subs=1", "leafs[].subscriptions_list"),
    ] {
        Shape::of_document(request).check(&server.json(request).await, &[needed]);
    }
    for request in ["/routez?subs=detail", gatewayz] {
        Shape::of_document(request).check(&leaf.json(request).await, &[]);
    }
}

/// The path of a stream in `/jsz`.
const STREAM: &str = "account_details[].stream_detail[]";

async fn documents_of_a_jetstream_cluster(cx: Cx) {
    crate::exercises!(
        "http_fields",
        "/raftz|<account>.<group>.leader_since",
        "/raftz|<account>.<group>.peers.<key>.last_seen",
        "/jsz|meta_cluster.replicas[].peer",
        "/jsz|account_details[].stream_detail[].consumer_raft_groups[].raft_group",
    );
    let cluster = in_a_domain(&cx).await;
    let js = user_of(cluster.server(0)).await;
    js.stream("S", 3, json!({})).await;
    js.consumer("S", "C", json!({})).await;
    js.publish_at_last("S", "").await;
    js.ack_all(&js.fetch("S", "C", 1).await).await;
    let request = "/jsz?acc=A&streams=1&consumers=1&config=1&raft=1";
    let in_stream = [
        "stream_raft_group",
        "consumer_raft_groups[].raft_group",
        "cluster.replicas[].peer",
        "config.name",
        "consumer_detail[].cluster.replicas[].peer",
        "consumer_detail[].delivered.last_active",
        "consumer_detail[].ack_floor.last_active",
    ]
    .map(|path| format!("{STREAM}.{path}"));
    for at in 0..3 {
        let server = cluster.server(at);
        let stream_in = |jsz: &Value| jsz["account_details"][0]["stream_detail"][0].clone();
        eventually(ELECTION, async || {
            let stream = stream_in(&server.json(request).await);
            stream["consumer_detail"][0]["ack_floor"]["stream_seq"] == 1
                && stream["consumer_detail"][0]["ack_floor"]["last_active"].is_string()
        })
        .await;
        let jsz = server.json(request).await;
        Shape::of_document(request).check(&jsz, &in_stream.each_ref().map(String::as_str));
        assert_eq!(jsz["limits"], json!({"default_max_consumers": 1000}));
        assert_eq!(jsz["meta_cluster"]["replicas"].as_array().map(Vec::len), Some(2));
        let stream = stream_in(&jsz);
        for group in [&stream["cluster"], &stream["consumer_detail"][0]["cluster"]] {
            assert_eq!(group["leader_since"].is_string(), group["leader"] == name(at), "{group}");
        }

        for (account, count) in [("SYS", 1), ("A", 2)] {
            let raftz = server.json(&format!("/raftz?acc={account}")).await;
            let needed =
                ["<account>.<group>.wal.last_seq", "<account>.<group>.peers.<key>.last_seen"];
            Shape::of_document("/raftz").check(&raftz, &needed);
            let groups = raftz[account].as_object().expect("groups");
            assert_eq!(groups.len(), count, "{raftz}");
            for group in groups.values() {
                assert!(group["size"] == 3 && group["quorum_needed"] == 2, "{group}");
                assert_eq!(
                    group["leader_since"].is_string(),
                    group["state"] == "LEADER",
                    "{group}"
                );
            }
        }

        let varz = server.varz().await;
        Shape::of_document("/varz").check(&varz, &["jetstream.meta.snapshot.pending_size"]);
        let (mut sys, id) = (Asker::new(server, "sys").await, varz["server_id"].as_str().unwrap());
        let answer = sys.ask(&format!("$SYS.REQ.SERVER.{id}.RAFTZ"), "").await;
        let answer: Value = serde_json::from_str(&answer.payload).unwrap();
        Shape::of_document("/raftz").check(&answer["data"], &["<account>.<group>.term"]);
        let answer = sys.ask(&format!("$SYS.REQ.SERVER.{id}.STATSZ"), "").await;
        let answer: Value = serde_json::from_str(&answer.payload).unwrap();
        Shape::of_struct("ServerStatsMsg").check(&answer, &["statsz.routes[].sent.msgs"]);
        // Only the leader lists the members.
        let meta = &answer["statsz"]["jetstream"]["meta"];
        let leads = meta["leader"] == name(at);
        assert_eq!(meta["name"], if leads { "C" } else { "_meta_" }, "{meta}");
        assert_eq!(meta["replicas"].is_array(), leads, "{meta}");
    }

    // The next leader still knows when the consumer was last used.
    let old = js.consumer_leader("S", "C").await;
    js.ask("CONSUMER.LEADER.STEPDOWN.S.C", Value::Null).await;
    js.consumer_leader_without("S", "C", old).await;
    let info =
        js.await_answer("CONSUMER.INFO.S.C", |info| info["cluster"]["leader"] != name(old)).await;
    assert!(info["delivered"]["last_active"].is_string(), "{info}");
}
