//! Sources, mirrors and JetStream's API across leaf nodes.

use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::cases::leafs::{joined, url};
use crate::cases::server::jetstream_cluster::cluster::{SYS, cluster_with, name};
use crate::kit::{PATIENCE, Server, eventually, free_port, never};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "",
    better an_added_source_brings_its_backlog => "added-source",
    better copies_go_on_when_the_leaf_node_is_back => "origin-returns",
    cluster a_single_hub_serves_a_leaf_node_in_its_domain => [],
    better a_leaf_cluster_waits_for_a_single_hub => "single-hub",
}

async fn holds(js: &mut Js, stream: &str, last: u64, within: Duration) {
    eventually(within, async || js.extent(stream).await[2] == last).await;
}

/// Upstream starts at the time of the stream's last message.
async fn an_added_source_brings_its_backlog(cx: Cx) {
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    for name in ["OLD", "A"] {
        js.create(name, json!({})).await;
        js.publish(name, "", "backlog").await;
    }
    js.publish("A", "", "second").await;
    let from_time = json!({"name": "OLD", "opt_start_time": "2020-01-01T00:00:00Z"});
    for (name, kept, added) in [("TIME", -1, from_time), ("ALL", 1, json!({"name": "OLD"}))] {
        js.create(name, json!({"max_msgs": kept, "sources": [{"name": "A"}]})).await;
        holds(&mut js, name, 2, PATIENCE).await;
        let sources = json!([{"name": "A"}, added]);
        let config = json!({"name": name, "storage": "file", "max_msgs": kept, "sources": sources});
        js.ask(&format!("STREAM.UPDATE.{name}"), config).await;
        if cx.on_upstream() {
            never(Duration::from_secs(1), async || js.extent(name).await[2] > 2).await;
            continue;
        }
        holds(&mut js, name, 3, PATIENCE).await;
        assert_eq!(js.stored(name, 3).await.expect("a message").payload, "backlog");
    }
}

/// Upstream waits until the consumers have been silent for ten seconds. The leaf node joins one
/// server of the hub, and the copies are on all of them.
async fn copies_go_on_when_the_leaf_node_is_back(cx: Cx) {
    const BEFORE_SILENCE: Duration = Duration::from_secs(6);
    let more = "server_tags: ['{name}']\nleafnodes { listen: '127.0.0.1:-1' }";
    let hub = cluster_with(&cx, 2, "domain: hub", more).await;
    let config = format!(
        "jetstream {{ store_dir: '{{dir}}/leaf', domain: leaf }}\n\
         leafnodes {{ remotes: [{{url: '{}', ignore_discovered_servers: true}}] }}",
        url(hub.server(0), "").await
    );
    let mut leaf = cx.server(&config).await;
    let mut there = Js::apart(&leaf, "_L").await;
    there.create("A", json!({})).await;
    there.publish("A", "", "before").await;
    let mut far = Js::apart(hub.server(1), "_F").await;
    eventually(PATIENCE, async || !far.publish("$JS.leaf.API.INFO", "", "").await.is_empty()).await;
    let mut js = Js::new(hub.server(0)).await;
    let origin = json!({"name": "A", "external": {"api": "$JS.leaf.API"}});
    let on = |at: usize| json!({"tags": [name(at)]});
    js.create("M", json!({"mirror": origin, "placement": on(0)})).await;
    js.create("S", json!({"sources": [origin], "placement": on(1)})).await;
    for name in ["M", "S"] {
        holds(&mut js, name, 1, PATIENCE).await;
    }
    leaf.stop().await;
    // The other server looks for the origin once a second.
    never(Duration::from_millis(1500), async || js.extent("S").await[2] > 1).await;
    let leaf = cx.server(&config).await;
    joined(&leaf, 1).await;
    Js::apart(&leaf, "_L").await.publish("A", "", "after").await;
    let arrived = async || js.extent("M").await[2] == 2 && js.extent("S").await[2] == 2;
    match cx.on_upstream() {
        true => never(Duration::from_secs(2), arrived).await,
        false => eventually(BEFORE_SILENCE, arrived).await,
    }
}

/// A single server with the domain `d`, and the configuration of a leaf node that shares its system
/// account.
async fn single_hub(cx: &Cx) -> (Server, String) {
    let accounts = format!(
        "accounts {{ {SYS}, APP {{ jetstream: on, users: [{{user: app}}] }} }}\nno_auth_user: app"
    );
    let hub = cx
        .server(&format!(
            "jetstream {{ store_dir: '{{dir}}/hub', domain: d }}\n{accounts}\n\
             leafnodes {{ listen: '127.0.0.1:-1' }}"
        ))
        .await;
    let remote = format!("{{url: '{}', account: '$SYS'}}", url(&hub, "sys:sys@").await);
    (hub, format!("{accounts}\nleafnodes {{ remotes: [{remote}] }}"))
}

/// The answer to `$JS.API.INFO`; `None` while nobody is asked.
async fn account_info(server: &Server) -> Option<Value> {
    let client = server.client().await;
    let asking = client.request("$JS.API.INFO", "".into());
    let answer = tokio::time::timeout(Duration::from_millis(500), asking).await.ok()?.ok()?;
    serde_json::from_slice(&answer.payload).ok()
}

async fn a_single_hub_serves_a_leaf_node_in_its_domain(cx: Cx) {
    crate::exercises!("gap_areas", "12.4");
    let (hub, config) = single_hub(&cx).await;
    hub.allow_failed_writes();
    let leaf = cx.server(&format!("jetstream {{ enabled: false, domain: d }}\n{config}")).await;
    eventually(PATIENCE, async || account_info(&leaf).await.is_some()).await;
    Js::new(&leaf).await.create("S", json!({})).await;
    assert_eq!(Js::new(&hub).await.extent("S").await, [0, 0, 0]);
}

/// Upstream's hub answers as long as the leaf nodes still hope for a leader.
async fn a_leaf_cluster_waits_for_a_single_hub(cx: Cx) {
    let (_hub, config) = single_hub(&cx).await;
    let ports = [free_port(), free_port()];
    let mut leafs = Vec::new();
    for at in 0..2 {
        let (own, other) = (ports[at], ports[1 - at]);
        let config = format!(
            "server_name: L{at}\njetstream {{ store_dir: '{{dir}}/{at}', domain: d }}\n{config}\n\
             cluster {{ name: L, listen: '127.0.0.1:{own}', routes: ['nats://127.0.0.1:{other}'] }}"
        );
        let leaf = cx.server(&config).await;
        leaf.allow_errors("Error trying to connect to route");
        leafs.push(leaf);
    }
    let wanted = if cx.on_upstream() { Value::Null } else { json!(10008) };
    let is_wanted = |answer: Value| answer["error"]["err_code"] == wanted;
    eventually(PATIENCE, async || account_info(&leafs[0]).await.is_some_and(is_wanted)).await;
    if !cx.on_upstream() {
        leafs[1].log_line("give the leaf nodes a JetStream domain of their own").await;
    }
}
