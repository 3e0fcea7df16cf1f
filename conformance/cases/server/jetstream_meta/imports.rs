//! Streams and consumers that are reached through imports, over routes, gateways and leaf nodes.

use super::assets::{ask_at, insist, placed, tags};
use super::sites::{ACCOUNTS, Sites, formed, hand_meta_to, login, remotes};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster_with, name};
use crate::cases::server::jetstream_cluster::js::{Js, leader_of, next, stream};
use crate::cases::superclusters::connections;
use crate::kit::{PATIENCE, Server, eventually};
use async_nats::Message;
use futures_util::{FutureExt, StreamExt};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster a_domain_of_another_account => ["TestJetStreamClusterCrossAccountInterop"],
    cluster another_account_name_on_the_leaf => ["TestJetStreamClusterLeafDifferentAccounts"],
    cluster no_subscription_stays => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterLeakedSubsWithStreamImportOverlappingJetStreamSubs"],
    cluster pushed_into_another_account => ["server/jetstream_super_cluster_test.go::TestJetStreamSuperClusterImportConsumerStreamSubjectRemap"],
    cluster pulls_that_an_importer_overhears => ["server/jetstream_super_cluster_test.go::TestJetStreamSuperClusterConsumerAckSubjectWithStreamImportProtocolError"],
    cluster pulled_over_two_hops => ["TestJetStreamClusterJSInternalEncodedReplyNotReEncodedOnRoute", "TestJetStreamClusterJSInternalEncodedReplyNotReEncodedOnGateway"],
}

/// [`ACCOUNTS`] with more settings of A and of B.
fn accounts(a: &str, b: &str) -> String {
    ACCOUNTS.replace("A { ", &format!("A {{ {a}, ")).replace("B { ", &format!("B {{ {b}, "))
}

/// Servers 0 and 1 in cluster A, and 2 and 3 in cluster B.
fn hubs(accounts: &str) -> Sites {
    let mut sites = Sites::default();
    sites.site("A", 2, "domain: hub", "", accounts);
    sites.site("B", 2, "domain: hub", "", accounts);
    sites.join_by_gateways();
    sites
}

/// Starts [`hubs`] and their leaf nodes, and creates the stream S of the subject `stored` on server 0.
async fn with_stream(cx: &Cx, sites: &Sites) -> (Cluster, Js) {
    let servers = sites.launched(cx).await;
    for at in servers.running() {
        let server = servers.server(at);
        eventually(ELECTION, async || match at {
            0..4 => connections(server).await.0 == 1,
            _ => server.json("/leafz").await["leafnodes"] == 1,
        })
        .await;
    }
    formed(&servers, 0..4).await;
    let js = login(servers.server(0), "a").await;
    let mut config = tags(&[&name(0)]);
    config["subjects"] = json!(["stored"]);
    placed(&js, "S", 1, config).await;
    (servers, js)
}

/// Between servers, the stored subject travels behind an `@` in the reply. Clients must not see that.
#[track_caller]
fn is_as_stored(message: &Message, path: &str) {
    let reply = message.reply.as_deref().unwrap_or_default();
    assert_eq!(message.subject.as_str(), "stored", "{path}");
    assert!(reply.starts_with("$JS.ACK.") && !reply.contains('@'), "{path}: {reply}");
}

async fn a_domain_of_another_account(cx: Cx) {
    let accounts = accounts(
        "exports: [{ service: '$JS.API.CONSUMER.INFO.>' }, { stream: 'copies.>' }, \
         { service: '$JS.hub.API.CONSUMER.>', response: stream }]",
        "jetstream: enabled, imports: [{ stream: { account: A, subject: 'copies.>' } }, \
         { service: { account: A, subject: '$JS.API.CONSUMER.INFO.S.c' }, to: progress }, \
         { service: { account: A, subject: '$JS.hub.API.CONSUMER.>' }, to: 'theirs.CONSUMER.>' }]",
    );
    let servers = cluster_with(&cx, 3, "domain: hub", &accounts).await;
    let owner = login(servers.server(0), "a").await;
    placed(&owner, "S", 2, json!({})).await;
    owner.consumer("S", "c", json!({})).await;
    ask_at(&owner, "$JS.hub.API.STREAM.CREATE.O", stream("O", 2, json!({}))).await;
    for at in 0..3 {
        let guest = login(servers.server(at), "b").await;
        for subject in ["progress", "theirs.CONSUMER.INFO.S.c"] {
            let info = ask_at(&guest, subject, Value::Null).await;
            assert!(info["stream_name"] == "S" && info["name"] == "c", "{info}");
        }
    }
    let guest = login(servers.server(1), "b").await;
    let origin = json!({"name": "O", "external": {"api": "theirs", "deliver": "copies"}});
    placed(&guest, "M", 1, json!({"mirror": origin})).await;
    owner.publish_many("O", 10).await;
    guest.holds("M", 10).await;
    assert_eq!(guest.ask("STREAM.NAMES", Value::Null).await["streams"], json!(["M"]));
}

/// The meta leader must take a request for one of the account that its own server binds the leaf node to.
async fn another_account_name_on_the_leaf(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("hub", 2, "", "", ACCOUNTS);
    let remotes = remotes(sites.leaf_ports[0], &["a", "sys"]).replace("'A'", "'L'");
    sites.site("leaf", 2, "", &remotes, &ACCOUNTS.replace("A { ", "L { "));
    let servers = sites.launched(&cx).await;
    formed(&servers, 0..4).await;
    let near = login(servers.server(0), "a").await;
    placed(&near, "S", 2, tags(&["site:hub"])).await;
    for leader in 0..2 {
        hand_meta_to(&servers.sys(leader).await, leader).await;
        for at in 2..4 {
            let far = login(servers.server(at), "a").await;
            assert_eq!(insist(&far, "INFO", Value::Null).await["streams"], 1);
            // A long body follows the changed header unharmed.
            let filter = json!({"subject": "S", "offset": 0}).to_string() + &" ".repeat(10_000);
            let names = far.client.request("$JS.API.STREAM.NAMES", filter.into()).await.unwrap();
            let names: Value = serde_json::from_slice(&names.payload).unwrap();
            assert_eq!(names["streams"], json!(["S"]), "{names}");
        }
    }
}

/// How many subscriptions of other servers contain the text.
async fn routed(server: &Server, text: &str) -> usize {
    let routez = server.json("/routez?subs=1").await;
    let lists =
        routez["routes"].as_array().unwrap().iter().map(|route| &route["subscriptions_list"]);
    let subjects = lists.filter_map(Value::as_array).flatten().filter_map(Value::as_str);
    subjects.filter(|subject| subject.contains(text)).count()
}

/// An import of everything also covers the subjects that streams and consumers subscribe to.
async fn no_subscription_stays(cx: Cx) {
    let accounts = accounts(
        "imports: [{ stream: { account: B, subject: '>' } }]",
        "jetstream: enabled, exports: [{ stream: '>' }]",
    );
    let servers = cluster_with(&cx, 3, "", &accounts).await;
    let js = servers.js(0).await;
    for _ in 0..3 {
        placed(&js, "BRIEF", 1, json!({})).await;
        let holder = leader_of(&js.consumer("BRIEF", "READER", json!({})).await);
        for (text, deletion) in
            [("READER", "CONSUMER.DELETE.BRIEF.READER"), ("BRIEF", "STREAM.DELETE.BRIEF")]
        {
            for at in servers.others(holder) {
                eventually(PATIENCE, async || routed(servers.server(at), text).await > 0).await;
            }
            js.ask(deletion, Value::Null).await;
            for server in (0..3).map(|at| servers.server(at)) {
                eventually(PATIENCE, async || {
                    let own = server.json("/subsz?subs=1&limit=10000").await;
                    routed(server, text).await == 0 && !own.to_string().contains(text)
                })
                .await;
            }
        }
    }
}

async fn pushed_into_another_account(cx: Cx) {
    let accounts = accounts(
        "exports: [{ stream: 'out.*' }]",
        "imports: [{ stream: { account: A, subject: 'out.*' } }]",
    );
    let mut sites = hubs(&accounts);
    // The hub imports for the first leaf node; the second one does so itself.
    let port = sites.leaf_ports[0];
    sites.site("after", 1, "enabled: false", &remotes(port, &["b"]), ACCOUNTS);
    sites.site("before", 1, "enabled: false", &remotes(port, &["a"]), &accounts);
    let (servers, js) = with_stream(&cx, &sites).await;
    js.publish("stored", "news").await;
    for at in servers.running() {
        let importer = login(servers.server(at), "b").await;
        for group in ["", "q"] {
            let name = format!("c{at}{group}");
            let to = format!("out.{name}");
            js.consumer("S", &name, json!({"deliver_subject": to, "deliver_group": group})).await;
            let mut sub = match group {
                "" => importer.subscribe(&to).await,
                _ => importer.client.queue_subscribe(to, group.into()).await.unwrap(),
            };
            let message = next(&mut sub).await;
            is_as_stored(&message, &name);
            assert_eq!(message.payload, "news");
        }
    }
}

async fn pulls_that_an_importer_overhears(cx: Cx) {
    let mut sites = hubs(&accounts(
        "exports: [{ stream: '>' }]",
        "imports: [{ stream: { account: A, subject: '>' } }]",
    ));
    let remotes = remotes(sites.leaf_ports[2], &["a"]);
    sites.site("leaf", 1, "enabled: false", &remotes, ACCOUNTS);
    let (servers, js) = with_stream(&cx, &sites).await;
    js.consumer("S", "c", json!({})).await;
    let far = login(servers.server(4), "a").await;
    ask_at(&far, "$JS.hub.API.CONSUMER.INFO.S.c", Value::Null).await;
    let mut importers = Vec::new();
    for at in [2, 3, 0] {
        let importer = login(servers.server(at), "b").await;
        importers.push((importer.subscribe(">").await, importer));
    }
    for _ in 0..3 {
        js.publish("stored", "").await;
    }
    let mut inbox = far.subscribe("inbox").await;
    for _ in 0..3 {
        let request = "$JS.hub.API.CONSUMER.MSG.NEXT.S.c";
        far.client.publish_with_reply(request, "inbox", "1".into()).await.unwrap();
        let message = next(&mut inbox).await;
        is_as_stored(&message, "leaf");
        far.ack(&message).await;
    }
    js.await_answer("CONSUMER.INFO.S.c", |info| info["ack_floor"]["stream_seq"] == 3).await;
    assert!(!servers.server(4).log().contains("Leafnode connection closed"));
}

/// The server that relays an imported pull request gets messages whose reply has the stored subject already,
/// and sends them on if the inbox is elsewhere.
async fn pulled_over_two_hops(cx: Cx) {
    let sites = hubs(&accounts(
        "exports: [{ service: '$JS.API.CONSUMER.MSG.NEXT.S.c', response: stream }]",
        "imports: [{ service: { account: A, subject: '$JS.API.CONSUMER.MSG.NEXT.S.c' }, to: pull }]",
    ));
    let (servers, js) = with_stream(&cx, &sites).await;
    js.consumer("S", "c", json!({"ack_policy": "all"})).await;
    // The first imported pull of a server in cluster B may overtake its relay's subscription.
    for (asks, reads) in [(2, 2), (3, 3), (0, 1), (1, 0), (1, 2), (1, 3)] {
        let inbox = format!("inbox.{asks}.{reads}");
        let asker = login(servers.server(asks), "b").await;
        let reader = login(servers.server(reads), "b").await;
        let mut sub = reader.subscribe(&inbox).await;
        // The reader's interest has spread once a message to a later subscription arrives.
        let probe = format!("probe.{inbox}");
        let mut probes = reader.subscribe(&probe).await;
        eventually(PATIENCE, async || {
            asker.client.publish(probe.clone(), "".into()).await.unwrap();
            probes.next().now_or_never().is_some()
        })
        .await;
        ask_at(&login(servers.server(asks), "a").await, "$JS.API.CONSUMER.INFO.S.c", Value::Null)
            .await;
        let seq = js.publish("stored", &inbox).await;
        asker.client.publish_with_reply("pull", inbox.clone(), "1".into()).await.unwrap();
        let message = next(&mut sub).await;
        assert_eq!(message.payload, inbox);
        // Upstream garbles the subject and the reply of a message that came to the relay by a gateway.
        if asks >= 2 {
            continue;
        }
        is_as_stored(&message, &inbox);
        js.ack(&message).await;
        js.await_answer("CONSUMER.INFO.S.c", |info| info["ack_floor"]["stream_seq"] == seq).await;
    }
}
