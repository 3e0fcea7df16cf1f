//! What operators rely on with `nats` and `nsc`: backups that either server restores, and
//! advisories, reports and log lines that say who it was.

use crate::Cx;
use crate::cases::js::{self, ON};
use crate::cases::jwt::Operator;
use crate::cases::leafs::{hub, joined, url};
use crate::cases::server::jetstream_cluster::cluster::cluster;
use crate::cases::server::jetstream_cluster::js::{Js, next_json};
use crate::cases::server::jetstream_cluster::snapshots::{Backup, backup, restore, send_archive};
use crate::kit::Server;
use async_nats::ConnectOptions;
use serde_json::{Value, json};

crate::cases! {
    "",
    wire a_backup_leaves_out_the_consumers_of_copies => [],
    cluster an_empty_stream_is_restored_on_a_cluster => [],
    better restored_consumers_are_there_at_once => "restored-consumers",
    wire an_audit_names_a_client_that_has_left => [],
    wire an_audit_names_the_account_of_a_mirror => [],
    wire a_restart_adds_nothing_to_metadata => [],
    cluster a_single_leaf_node_is_its_own_cluster => [],
    wire the_log_names_an_account_as_its_claims_do => [],
}

async fn connect(server: &Server) -> Js {
    Js::connect(&[server.url()], ConnectOptions::new()).await
}

/// Backs up the stream `S` with the consumer `C`, and deletes it.
async fn backed_up(js: &Js, replicas: u8, messages: usize) -> Backup {
    js.stream("S", replicas, json!({"subjects": ["s"]})).await;
    js.consumer("S", "C", json!({})).await;
    js.publish_many("s", messages).await;
    let backup = backup(js, "S").await;
    js.ask("STREAM.DELETE.S", Value::Null).await;
    backup
}

/// Upstream refuses an archive that has one of them.
async fn a_backup_leaves_out_the_consumers_of_copies(cx: Cx) {
    crate::exercises!("gap_areas", "7.4");
    let server = cx.server(ON).await;
    let js = connect(&server).await;
    js.stream("S", 1, json!({"subjects": ["s"]})).await;
    js.consumer("S", "C", json!({})).await;
    js.publish_many("s", 1).await;
    for (name, origin) in
        [("M", json!({"mirror": {"name": "S"}})), ("T", json!({"sources": [{"name": "S"}]}))]
    {
        js.stream(name, 1, origin).await;
        js.holds(name, 1).await;
    }
    let backup = backup(&js, "S").await;
    for name in ["M", "T", "S"] {
        js.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
    }
    send_archive(&js, "S", &backup, json!({})).await;
    let jsz = server.json("/jsz?accounts=1&streams=1&consumers=1&direct-consumers=1").await;
    let stream = &jsz["account_details"][0]["stream_detail"][0];
    assert_eq!(stream["consumer_detail"][0]["name"], "C", "{stream}");
    assert_eq!(stream["direct_consumer_detail"], Value::Null);
}

async fn an_empty_stream_is_restored_on_a_cluster(cx: Cx) {
    crate::exercises!("gap_areas", "7.4");
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let backup = backed_up(&js, 3, 0).await;
    restore(&js, "S", &backup, json!({})).await;
    js.consumer_leader("S", "C").await;
    assert_eq!(js.publish_at_last("s", "first").await, 1);
    assert_eq!(cluster.same("S", 3).await["messages"], 1);
}

/// Upstream assigns them after its answer, and its stream may not listen yet.
async fn restored_consumers_are_there_at_once(cx: Cx) {
    let cluster = cluster(&cx, 3).await;
    let js = cluster.js(0).await;
    let backup = backed_up(&js, 3, 2).await;
    for replicas in [3, 1] {
        send_archive(&js, "S", &backup, json!({"num_replicas": replicas})).await;
        if cx.on_upstream() {
            js.consumer_leader("S", "C").await;
            return;
        }
        let info = js.consumer_info("S", "C").await;
        assert_eq!(info["num_pending"], 2, "{info}");
        let ack = js.client.request("s", "".into()).await.expect("the stream listens");
        assert_eq!(serde_json::from_slice::<Value>(&ack.payload).unwrap()["seq"], 3);
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn an_audit_names_a_client_that_has_left(cx: Cx) {
    crate::exercises!("gap_areas", "7.6");
    let server = cx.server(ON).await;
    let auditor = connect(&server).await;
    let mut audits = auditor.subscribe("$JS.EVENT.ADVISORY.API").await;
    let mut hasty = js::Js::with(&server, json!({"name": "hasty"})).await;
    for at in 0..50 {
        let config = json!({"name": format!("S{at}")}).to_string();
        hasty.send(&format!("$JS.API.STREAM.CREATE.S{at}"), "nobody", "", &config).await;
    }
    hasty.raw.flush().await;
    drop(hasty);
    for _ in 0..50 {
        let audit = next_json(&mut audits).await;
        assert_eq!(audit["client"]["name"], "hasty", "{audit}");
    }
}

async fn an_audit_names_the_account_of_a_mirror(cx: Cx) {
    crate::exercises!("gap_areas", "7.6");
    let server = cx.server(ON).await;
    let js = connect(&server).await;
    js.stream("S", 1, json!({})).await;
    let mut audits = js.subscribe("$JS.EVENT.ADVISORY.API").await;
    js.stream("M", 1, json!({"mirror": {"name": "S"}})).await;
    loop {
        let audit = next_json(&mut audits).await;
        if audit["subject"].as_str().is_some_and(|it| it.starts_with("$JS.API.CONSUMER.CREATE.S")) {
            return assert_eq!(audit["client"]["acc"], "$G", "{audit}");
        }
    }
}

/// Only the answers about one consumer name the server's version and level.
async fn a_restart_adds_nothing_to_metadata(cx: Cx) {
    crate::exercises!("gap_areas", "3.8");
    let mut server = cx.server(ON).await;
    let js = connect(&server).await;
    js.stream("S", 1, json!({})).await;
    js.consumer("S", "C", json!({"metadata": {"mine": "stays"}})).await;
    server.stop().await;
    let server = cx.server(ON).await;
    let listed = connect(&server).await.ask("CONSUMER.LIST.S", Value::Null).await;
    let stored = json!({"mine": "stays", "_nats.req.level": "0"});
    assert_eq!(listed["consumers"][0]["config"]["metadata"], stored);
}

async fn a_single_leaf_node_is_its_own_cluster(cx: Cx) {
    crate::exercises!("config_keys", "top|server_name");
    let hub = hub(&cx, "", "").await;
    let remote = format!("{{ url: '{}' }}", url(&hub, "").await);
    let accounts = "system_account: SYS\naccounts { SYS { users: [{ user: sys, password: p }] } }";
    let config = format!("server_name: edge\n{accounts}\nleafnodes {{ remotes: [{remote}] }}");
    let edge = cx.server(&config).await;
    joined(&hub, 1).await;
    let admin = ConnectOptions::with_user_and_password("sys".into(), "p".into());
    let admin = Js::connect(&[edge.url()], admin).await.client;
    assert_eq!(admin.server_info().cluster.as_deref(), Some("edge"));
    let filter = json!({"cluster": "edge"}).to_string();
    let answer = admin.request("$SYS.REQ.SERVER.PING", filter.into()).await.expect("an answer");
    let answer: Value = serde_json::from_slice(&answer.payload).unwrap();
    assert_eq!(answer["server"]["cluster"], "edge");
    assert_eq!(edge.varz().await["cluster"]["name"], Value::Null);
}

async fn the_log_names_an_account_as_its_claims_do(cx: Cx) {
    crate::exercises!("config_keys", "top|operator");
    let operator = Operator::new();
    let account = operator.account(json!({"name": "orders"}));
    let server = cx.server(&operator.memory(&[&account])).await;
    server.allow_errors("Publish Violation");
    let mut c = account.user(json!({"nats": {"pub": {"deny": ["a"]}}})).connect(&server).await;
    c.send("PUB a 0\r\n\r\n").await;
    let line = server.log_line("Publish Violation").await;
    assert!(line.contains(&format!("\"{}/orders/jwt:", account.key())), "{line}");
}
