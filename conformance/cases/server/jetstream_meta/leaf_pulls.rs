//! Clients of a hub that pull from a consumer in a leaf cluster, whose connections to the hub change.

use super::assets::{placed, settled};
use super::sites::{ACCOUNTS, Link, Sites, formed, launch, remotes};
use crate::Cx;
use crate::cases::leafs::{joined, told};
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION};
use crate::cases::server::jetstream_cluster::js::{Js, SECOND, leader_of, payloads};
use crate::cases::server::jetstream_cluster::replicas::hand_lead;
use crate::kit::{eventually, free_port};
use async_nats::{Message, Subscriber};
use futures_util::StreamExt;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, timeout};

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster the_leader_is_cut_off => ["TestJetStreamClusterLeafNodeSPOFMigrateLeaders"],
    cluster the_leader_is_cut_off_for_long => ["TestJetStreamClusterLeafNodeSPOFMigrateLeadersWithMigrateDelay"],
    cluster two_ways_and_one_delivery => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterLeafnodeDuplicateConsumerMessages"],
}

/// A client of the hub that pulls from consumer `S.C` of domain `leaf`.
struct Puller {
    js: Js,
    inbox: String,
    answers: Subscriber,
}

impl Puller {
    async fn at(servers: &Cluster, hub: usize) -> Self {
        let (js, inbox) = (servers.js(hub).await, format!("pulled.{hub}"));
        let puller = Self { answers: js.subscribe(&inbox).await, js, inbox };
        puller.is_known(servers).await;
        puller
    }

    /// A message would be lost on a leaf node that does not know the inbox yet.
    async fn is_known(&self, servers: &Cluster) {
        for at in [2, 3] {
            told(servers.server(at), &self.inbox, true).await;
        }
    }

    async fn pull(&mut self, count: usize) -> Vec<Message> {
        let mut messages = Vec::new();
        eventually(ELECTION, async || {
            let request = json!({"batch": count - messages.len(), "expires": SECOND}).to_string();
            let subject = "$JS.leaf.API.CONSUMER.MSG.NEXT.S.C";
            let client = &self.js.client;
            client.publish_with_reply(subject, self.inbox.clone(), request.into()).await.unwrap();
            while messages.len() < count
                && let Ok(Some(message)) =
                    timeout(Duration::from_secs(2), self.answers.next()).await
                && message.status.is_none()
            {
                messages.push(message);
            }
            messages.len() == count
        })
        .await;
        messages
    }
}

/// A hub of servers 0 and 1, and a leaf cluster of servers 2 and 3, whose remotes are still `REMOTES`.
fn two_and_two(hub: &str) -> Sites {
    let mut sites = Sites::default();
    sites.site("H", 2, hub, "", ACCOUNTS);
    sites.site("L", 2, "domain: leaf", "REMOTES", ACCOUNTS);
    sites
}

async fn the_leader_is_cut_off(cx: Cx) {
    the_lead_follows_the_link(&cx, "true", Duration::ZERO).await;
}

async fn the_leader_is_cut_off_for_long(cx: Cx) {
    the_lead_follows_the_link(&cx, "{ leader_migrate_delay: '5s' }", Duration::from_secs(5)).await;
}

async fn the_lead_follows_the_link(cx: &Cx, setting: &str, delay: Duration) {
    let (sites, port) = (two_and_two("domain: hub"), free_port());
    let mut servers = sites.unstarted(cx);
    let migrating = format!(", jetstream_cluster_migrate: {setting} }}");
    servers.configure(2, "REMOTES", &remotes(sites.leaf_ports[0], &["a", "sys"]));
    servers.configure(3, "REMOTES", &remotes(port, &["a", "sys"]).replace(" }", &migrating));
    launch(&mut servers, 0..2).await;
    let link = Link::between(port, sites.leaf_ports[1]).await;
    launch(&mut servers, 2..4).await;
    tokio::join!(formed(&servers, 0..2), formed(&servers, 2..4));
    let js = servers.js(2).await;
    assert_eq!(placed(&js, "S", 2, json!({})).await, "L");
    js.publish_many("S", 100).await;
    js.consumer("S", "C", json!({})).await;
    hand_lead(&js, "S.C", 3).await;
    let mut puller = Puller::at(&servers, 0).await;
    puller.pull(1).await;

    let cut = Instant::now();
    drop(link);
    assert_eq!(js.consumer_leader_without("S", "C", 3).await, 2);
    assert!(cut.elapsed() >= delay);
    puller.pull(1).await;
    // The only other peer does not stand, so each of these takes a whole election timeout.
    for _ in 0..3 {
        let before = settled(&js, "S.C", 2, |_| true).await["cluster"]["leader_since"].take();
        js.ask("CONSUMER.LEADER.STEPDOWN.S.C", Value::Null).await;
        let elected = js.await_answer("CONSUMER.INFO.S.C", |info| {
            info["cluster"]["leader"].is_string() && info["cluster"]["leader_since"] != before
        });
        assert_eq!(leader_of(&elected.await), 2);
    }

    let _link = Link::between(port, sites.leaf_ports[1]).await;
    joined(servers.server(3), 2).await;
    hand_lead(&js, "S.C", 3).await;
    puller.pull(1).await;
}

async fn two_ways_and_one_delivery(cx: Cx) {
    let sites = two_and_two("");
    let to_hub = |at: usize| remotes(sites.leaf_ports[at], &["a", "sys"]);
    let mut servers = sites.unstarted(&cx);
    (0..2).for_each(|hub| servers.configure(2 + hub, "REMOTES", &to_hub(hub)));
    launch(&mut servers, 0..4).await;
    tokio::join!(formed(&servers, 0..2), formed(&servers, 2..4));
    let js = servers.js(2).await;
    placed(&js, "S", 2, json!({})).await;
    js.consumer("S", "C", json!({"num_replicas": 2, "max_deliver": 1, "ack_policy": "none"})).await;
    hand_lead(&js, "S", 2).await;
    hand_lead(&js, "S.C", 3).await;
    let mut pullers = [Puller::at(&servers, 0).await, Puller::at(&servers, 1).await];
    for payload in ["1", "2"] {
        js.publish("S", payload).await;
    }
    for (puller, payload) in pullers.iter_mut().zip(["1", "2"]) {
        assert_eq!(payloads(&puller.pull(1).await), [payload]);
    }
    eventually(ELECTION, async || {
        let jsz = servers.server(2).json("/jsz?acc=A&consumers=true").await;
        let consumer = &jsz["account_details"][0]["stream_detail"][0]["consumer_detail"][0];
        consumer["delivered"]["stream_seq"] == 2
    })
    .await;

    // Now both servers of the leaf cluster hang on the same one of the hub.
    servers.stop(3).await;
    servers.configure(3, &to_hub(1), &to_hub(0));
    launch(&mut servers, 3..4).await;
    tokio::join!(formed(&servers, 2..4), joined(servers.server(0), 4));
    tokio::join!(settled(&js, "S", 2, |_| true), settled(&js, "S.C", 2, |_| true));
    for (puller, pair) in pullers.iter_mut().zip([["3", "4"], ["5", "6"]]) {
        puller.is_known(&servers).await;
        for payload in pair {
            js.publish("S", payload).await;
        }
        assert_eq!(payloads(&puller.pull(2).await), pair);
    }
    for puller in &mut pullers {
        let more = timeout(Duration::from_millis(300), puller.answers.next()).await;
        assert!(!matches!(&more, Ok(Some(message)) if message.status.is_none()), "{more:?}");
    }
}
