//! Sources whose requests pass through the case, and consumers that are read across leaf nodes.

use super::assets::{insist, placed, tags, update};
use super::sites::{ACCOUNTS, Sites, formed, launch, login, remotes};
use crate::Cx;
use crate::cases::leafs::is_told;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster, cluster_with};
use crate::cases::server::jetstream_cluster::js::{Js, stream, with};
use crate::cases::server::jetstream_cluster::raft_traffic::{freeze, last_index, thaw};
use crate::cases::server::jetstream_cluster::replicas::{
    hand_lead, raft_group, read_replica, replicas_hold,
};
use crate::kit::{PATIENCE, Server, eventually, never};
use futures_util::StreamExt;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;

crate::cases! {
    "server/jetstream_cluster_4_test.go",
    cluster a_new_consumer_repeats_messages => ["TestJetStreamClusterSourceRetryDoesNotDuplicate"],
    cluster a_refusal_behind_messages_in_flight => ["TestJetStreamClusterSourceStartingSeqIgnoresInflight"],
    cluster a_leaf_node_leaves_a_sound_source_alone => ["TestJetStreamClusterSourceRetryDoesNotResetHealthy"],
    cluster a_chain_of_clusters => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterLeafnodePlusDaisyChainSetup"],
}

/// Passes the requests of a source with the API prefix `via` on to JetStream.
struct Relay {
    /// Where each consumer that the source asked for was to start.
    starts: Arc<Mutex<Vec<u64>>>,
    _task: JoinSet<()>,
}

impl Relay {
    /// Consumers start at `latest_start`, if the source asks for a later message.
    async fn new(js: &Js, latest_start: u64) -> Self {
        let (mut requests, client) = (js.subscribe("via.>").await, js.client.clone());
        let (starts, mut task) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
        let noted = starts.clone();
        task.spawn(async move {
            while let Some(request) = requests.next().await {
                let mut payload = request.payload;
                if request.subject.starts_with("via.CONSUMER.CREATE.") {
                    let mut body: Value = serde_json::from_slice(&payload).unwrap();
                    let start = body["config"]["opt_start_seq"].as_u64().unwrap_or(1);
                    noted.lock().unwrap().push(start);
                    if start > latest_start {
                        body["config"]["opt_start_seq"] = json!(latest_start);
                    }
                    payload = body.to_string().into();
                }
                let subject = request.subject.replacen("via", "$JS.API", 1);
                let reply = request.reply.unwrap_or_else(|| "nobody".into());
                client.publish_with_reply(subject, reply, payload).await.unwrap();
            }
        });
        Self { starts, _task: task }
    }

    fn starts(&self) -> Vec<u64> {
        self.starts.lock().unwrap().clone()
    }
}

fn sourcing(more: Value) -> Value {
    with(json!({"sources": [{"name": "O", "external": {"api": "via"}}]}), more)
}

async fn publish_numbers(js: &Js, numbers: std::ops::RangeInclusive<u64>) {
    for number in numbers {
        assert_eq!(js.publish("O", &number.to_string()).await, number);
    }
}

/// Checks that `S` has the messages up to `last`, each once.
async fn has_each_once(servers: &Cluster, js: &Js, last: u64) {
    replicas_hold(servers, "S", [last, 1, last]).await;
    let mut stored = Vec::new();
    eventually(ELECTION, async || {
        stored = read_replica(js, "S", 1).await;
        stored.len() as u64 == last
    })
    .await;
    assert!(
        stored.iter().map(|one| one.payload.parse::<u64>().unwrap()).eq(1..=last),
        "{stored:?}"
    );
}

async fn a_new_consumer_repeats_messages(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    let relay = Relay::new(&js, 3).await;
    placed(&js, "O", 3, json!({})).await;
    publish_numbers(&js, 1..=5).await;
    js.stream("S", 3, sourcing(json!({}))).await;
    js.holds("S", 5).await;
    hand_lead(&js, "S", (js.stream_leader("S").await + 1) % 3).await;
    eventually(ELECTION, async || relay.starts().contains(&6)).await;
    publish_numbers(&js, 6..=6).await;
    has_each_once(&servers, &js, 6).await;
}

async fn a_refusal_behind_messages_in_flight(cx: Cx) {
    let servers = cluster_with(&cx, 3, "", "server_tags: ['{name}']").await;
    let js = servers.js(0).await;
    let relay = Relay::new(&js, u64::MAX).await;
    placed(&js, "O", 1, tags(&["S-0"])).await;
    publish_numbers(&js, 1..=5).await;
    let config = |max: u64| sourcing(json!({"max_msgs": max, "discard": "new"}));
    placed(&js, "S", 3, json!({"subjects": ["S"], "max_msgs": 9, "discard": "new"})).await;
    let group = raft_group(&hand_lead(&js, "S", 0).await);
    update(&js, "S", 3, config(9)).await;
    replicas_hold(&servers, "S", [5, 1, 5]).await;
    let asked = relay.starts().len();
    // Four messages wait for a quorum when the fifth is refused.
    freeze(&servers, &[1, 2]).await;
    let before = last_index(&servers, 0, &group).await;
    publish_numbers(&js, 6..=10).await;
    eventually(PATIENCE, async || last_index(&servers, 0, &group).await > before).await;
    never(Duration::from_millis(2500), async || {
        relay.starts()[asked..].iter().any(|start| *start < 10)
    })
    .await;
    thaw(&servers, &[1, 2]);
    replicas_hold(&servers, "S", [9, 1, 9]).await;
    insist(&js, "STREAM.UPDATE.S", stream("S", 3, config(100))).await;
    has_each_once(&servers, &js, 10).await;
}

/// Upstream closes a new leaf connection whose first answer is late, and then connects again.
fn allow_late_leafs(servers: &Cluster) {
    for at in servers.running() {
        servers.server(at).allow_errors("Stale Leaf Node Connection");
    }
}

async fn has_leafs(server: &Server, count: u64) {
    eventually(ELECTION, async || server.json("/leafz").await["leafnodes"] == count).await;
}

/// A server tries its external sources again when a leaf node connects.
async fn a_leaf_node_leaves_a_sound_source_alone(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("H", 3, "domain: hub", "", ACCOUNTS);
    let links = remotes(sites.leaf_ports[0], &["a"]);
    sites.site("L", 1, "domain: leaf", &links, ACCOUNTS);
    let mut servers = sites.unstarted(&cx);
    launch(&mut servers, 0..3).await;
    servers.ready().await;
    let js = servers.js(0).await;
    let relay = Relay::new(&js, u64::MAX).await;
    placed(&js, "O", 3, json!({})).await;
    publish_numbers(&js, 1..=5).await;
    placed(&js, "S", 3, json!({})).await;
    hand_lead(&js, "S", 0).await;
    update(&js, "S", 3, sourcing(json!({}))).await;
    js.holds("S", 5).await;
    let asked = relay.starts();
    launch(&mut servers, 3..4).await;
    has_leafs(servers.server(0), 1).await;
    // Retries are two seconds apart.
    never(Duration::from_secs(3), async || relay.starts() != asked).await;
    publish_numbers(&js, 6..=6).await;
    js.holds("S", 6).await;
    assert_eq!(relay.starts(), asked);
}

/// Two clusters are leaf nodes of a cloud, and a fourth is one of the second. All have the same import.
async fn a_chain_of_clusters(cx: Cx) {
    let accounts = ACCOUNTS.replace("A { ", "A { exports: [{ stream: 'F.>' }], ").replace(
        "B { ",
        "B { jetstream: enabled, imports: [{ stream: { account: A, subject: 'F.>' } }], ",
    );
    let mut sites = Sites::default();
    sites.site("CLOUD", 3, "domain: cloud", "", &accounts);
    for (site, hub) in [("EU", 0), ("AP", 1), ("CN", 6)] {
        let links = remotes(sites.leaf_ports[hub], &["a", "b"]);
        sites.site(site, 3, &format!("domain: {site}"), &links, &accounts);
    }
    let servers = sites.launched(&cx).await;
    allow_late_leafs(&servers);
    for first in [0, 3, 6, 9] {
        formed(&servers, first..first + 3).await;
    }
    for (at, count) in [(0, 6), (1, 6), (6, 8)] {
        has_leafs(servers.server(at), count).await;
    }
    let (eu, cn) = (login(servers.server(4), "a").await, servers.server(10));
    let readers = [login(cn, "a").await, login(cn, "b").await];
    let mut subs = [readers[0].subscribe("F.EU.>").await, readers[1].subscribe("F.EU.>").await];
    // Upstream imports in each of the four clusters (docs/deviations.md, shared-imports).
    let copies = [1, if cx.on_upstream() { 4 } else { 1 }];
    let mut round = 0;
    let mut arrivals = async |count: usize| {
        round += 1;
        let payload = round.to_string();
        for _ in 0..count {
            eu.client.publish("F.EU.DATA", payload.clone().into()).await.unwrap();
        }
        let mut counts = [0, 0];
        for (sub, got) in subs.iter_mut().zip(&mut counts) {
            while let Ok(Some(message)) =
                tokio::time::timeout(Duration::from_millis(500), sub.next()).await
            {
                *got += usize::from(message.payload == payload);
            }
        }
        counts
    };
    // The interest takes a while along the chain.
    eventually(ELECTION, async || arrivals(10).await == copies.map(|each| 10 * each)).await;

    let cloud = login(servers.server(2), "a").await;
    placed(&cloud, "S", 3, json!({})).await;
    cloud.publish_many("S", 100).await;
    placed(&eu, "M", 1, json!({"mirror": {"name": "S", "external": {"api": "$JS.cloud.API"}}}))
        .await;
    eu.holds("M", 100).await;
}
