//! Buckets and consumers whose clients are in other accounts, behind leaf nodes or in other clusters.

use super::external::{account, user};
use crate::Cx;
use crate::cases::js::ON;
use crate::cases::leafs::{joined, told, url};
use crate::cases::server::jetstream_cluster::js::{Js, SECOND, sequences, take};
use crate::cases::superclusters;
use crate::kit::{PATIENCE, eventually, never, patience};
use async_nats::jetstream::{self, kv};
use async_nats::{ConnectOptions, Subscriber};
use futures_util::StreamExt;
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_consumer_test.go",
    wire a_bucket_of_another_account => ["server/jetstream_test.go::TestJetStreamCrossAccounts"],
    wire pulls_end_with_their_subscription => ["TestJetStreamConsumerPullCrossAccountExpires", "TestJetStreamConsumerPullCrossAccountExpiresNoDataRace"],
    cluster pulls_through_a_leaf_node => ["TestJetStreamConsumerPullCrossAccountsAndLeafNodes"],
    cluster deliveries_keep_their_subject => ["server/jetstream_test.go::TestJetStreamSingleInstanceRemoteAccess", "server/jetstream_test.go::TestJetStreamJSAckSuffixCorruption"],
}

async fn a_bucket_of_another_account(cx: Cx) {
    let exports = "exports: [{service: '$JS.API.>'}, {service: '$KV.>'}, {stream: 'guest.>'}]";
    let guest = "G { users: [{user: G, password: G}], imports: [
        {service: {account: A, subject: '$JS.API.>'}, to: 'fromA.>'}
        {service: {account: A, subject: '$KV.>'}, to: 'fromA.$KV.>'}
        {stream: {account: A, subject: 'guest.>'}}
    ] }";
    let server = cx.server(&format!("{ON}\naccounts {{ {}{guest} }}", account("A", exports))).await;
    let owner = user(&server, "A").await;
    let options = ConnectOptions::with_user_and_password("G".into(), "G".into());
    let guest = Js::connect(&[server.url()], options.custom_inbox_prefix("guest")).await;
    let guest = jetstream::with_prefix(guest.client, "fromA");
    let config = kv::Config { bucket: "B".into(), history: 10, ..Default::default() };
    let own = jetstream::new(owner.client.clone()).create_key_value(config.clone()).await.unwrap();
    let shared = guest.create_key_value(config).await.unwrap();
    let mut watchers = [own.watch("key").await.unwrap(), shared.watch("key").await.unwrap()];
    let mut both_see = async |operation, value: &str| {
        for (bucket, watcher) in [&own, &shared].into_iter().zip(&mut watchers) {
            let seen = tokio::time::timeout(patience(PATIENCE), watcher.next()).await;
            let seen = seen.unwrap().unwrap().unwrap();
            assert_eq!(
                (&*seen.key, seen.operation, &*seen.value),
                ("key", operation, value.as_bytes())
            );
            assert_eq!(bucket.get("key").await.unwrap().unwrap_or_default(), value);
        }
    };
    let revision = shared.put("key", "one".into()).await.unwrap();
    both_see(kv::Operation::Put, "one").await;
    shared.update("key", "two".into(), revision).await.unwrap();
    both_see(kv::Operation::Put, "two").await;
    shared.purge("key").await.unwrap();
    both_see(kv::Operation::Purge, "").await;
    guest.get_stream("KV_B").await.unwrap().purge().filter("$KV.B.key").await.unwrap();
    owner.holds("KV_B", 0).await;
    shared.delete("key").await.unwrap();
    both_see(kv::Operation::Delete, "").await;
}

/// An account without JetStream that imports pull requests `from` another one, and exports them again.
fn relaying(name: &str, from: Option<&str>, api: &str) -> String {
    let import = from.map(|from| {
        format!("{{service: {{account: {from}, subject: '{api}.CONSUMER.MSG.NEXT.*.*'}}}}")
    });
    format!(
        "{name} {{ users: [{{user: {name}, password: {name}}}], imports: [{}]
        exports: [{{service: '{api}.CONSUMER.MSG.NEXT.>', response: stream}}] }}\n",
        import.unwrap_or_default()
    )
}

/// A has JetStream, B imports from A, and C from B.
fn chain() -> String {
    let a = account("A", "exports: [{service: '$JS.API.CONSUMER.MSG.NEXT.>', response: stream}]");
    let (b, c) = (relaying("B", Some("A"), "$JS.API"), relaying("C", Some("B"), "$JS.API"));
    format!("accounts {{ {a}{b}{c} }}")
}

/// Sends `count` requests with one reply subject.
async fn pulls(js: &Js, subject: &str, request: &Value, count: usize) -> Subscriber {
    let inbox = js.client.new_inbox();
    let sub = js.subscribe(&inbox).await;
    for _ in 0..count {
        js.client
            .publish_with_reply(subject.to_owned(), inbox.clone(), request.to_string().into())
            .await
            .unwrap();
    }
    sub
}

#[track_caller]
fn waiting(owner: &Js, count: u64) -> impl Future<Output = Value> {
    owner.await_answer("CONSUMER.INFO.S.C", move |info| info["num_waiting"] == count)
}

async fn pulls_end_with_their_subscription(cx: Cx) {
    crate::exercises!("gap_areas", "3.2", "3.8");
    // A server each: upstream may still be deleting a consumer whose name is used again at once.
    for name in ["B", "C"] {
        pulls_of(&cx, name).await;
    }
}

async fn pulls_of(cx: &Cx, name: &str) {
    const NEXT: &str = "$JS.API.CONSUMER.MSG.NEXT.S.C";
    let server = cx.server(&format!("{ON}\n{}", chain())).await;
    let owner = user(&server, "A").await;
    owner.stream("S", 1, json!({"storage": "memory"})).await;
    owner.publish_many("S", 10).await;
    let is_gone =
        async || owner.try_ask("CONSUMER.INFO.S.C", Value::Null).await["error"].is_object();
    let js = user(&server, name).await;
    owner.consumer("S", "C", json!({"ack_policy": "none"})).await;
    let mut sub = pulls(&js, NEXT, &json!({"batch": 10}), 1).await;
    assert_eq!(sequences(&take(&mut sub, 10).await), (1..=10).collect::<Vec<_>>());
    let sub = pulls(&js, NEXT, &json!({"batch": 10}), 10).await;
    waiting(&owner, 10).await;
    owner
        .consumer("S", "C", json!({"ack_policy": "none", "inactive_threshold": SECOND / 10}))
        .await;
    never(Duration::from_millis(1300), &is_gone).await;
    waiting(&owner, 10).await;
    drop(sub);
    eventually(PATIENCE, &is_gone).await;
    // These subscriptions end while their requests arrive.
    owner.publish_many("S", 100).await;
    owner.consumer("S", "D", json!({})).await;
    let next = "$JS.API.CONSUMER.MSG.NEXT.S.D";
    for _ in 0..10 {
        drop(pulls(&js, next, &json!({"batch": 1}), 10).await);
    }
    let mut sub = pulls(&js, next, &json!({"batch": 1}), 1).await;
    assert_eq!(take(&mut sub, 1).await[0].payload, "OK");
}

async fn pulls_through_a_leaf_node(cx: Cx) {
    let config =
        "jetstream { store_dir: '{dir}/js', domain: D }\nleaf { listen: '127.0.0.1:-1' }\n";
    let hub = cx.server(&(config.to_owned() + &chain())).await;
    let accounts = relaying("L", None, "$JS.D.API") + &relaying("M", Some("L"), "$JS.D.API");
    let remote = format!("{{url: '{}', account: L}}", url(&hub, "B:B@").await);
    let leaf =
        cx.server(&format!("accounts {{ {accounts} }}\nleaf {{ remotes: [{remote}] }}")).await;
    told(&leaf, "$JS.D.API.CONSUMER.>", true).await;
    let (owner, js) = (user(&hub, "A").await, user(&leaf, "M").await);
    owner.stream("S", 1, json!({})).await;
    owner.publish_many("S", 10).await;
    owner.consumer("S", "C", json!({})).await;
    let request = json!({"batch": 10, "expires": 2 * SECOND});
    let next = "$JS.D.API.CONSUMER.MSG.NEXT.S.C";
    let mut sub = pulls(&js, next, &request, 1).await;
    assert!(take(&mut sub, 10).await.iter().all(|message| message.payload == "OK"));
    let sub = pulls(&js, next, &request, 10).await;
    waiting(&owner, 10).await;
    drop(sub);
    waiting(&owner, 0).await;
}

/// The stored subject travels behind the reply subject: over a leaf connection, then a route or a gateway.
async fn deliveries_keep_their_subject(cx: Cx) {
    let cluster =
        |routes: &str| format!("cluster {{ listen: '127.0.0.1:-1', routes: [{routes}] }}");
    let start = async |name: &str, remotes: &[(&str, u16)], more: &str| {
        let system = "accounts { SYS {} }\nsystem_account: SYS\n";
        let server = cx.server(&(superclusters::gateway(name, remotes, "") + system + more)).await;
        server.allow_lost_peers();
        server
    };
    let hub = start("B", &[], &(cluster("") + "\nleaf { listen: '127.0.0.1:-1' }")).await;
    let routed = start("B", &[], &cluster(&crate::cases::peers::route_to(&hub))).await;
    let far = start("A", &[("B", superclusters::port(&hub).await)], "").await;
    superclusters::connected(&far, 1, 2).await;
    let remote = url(&hub, "").await;
    let leaf = cx.server(&format!("{ON}\nleaf {{ remotes: [{{url: '{remote}'}}] }}")).await;
    joined(&hub, 1).await;
    let owner = user(&leaf, "").await;
    owner.stream("S", 1, json!({"subjects": ["s.>"]})).await;
    owner.publish_many("s.a.b", 10).await;
    let check = |messages: Vec<async_nats::Message>| {
        assert_eq!(sequences(&messages), (1..=10).collect::<Vec<_>>());
        for message in messages {
            assert!(&*message.subject == "s.a.b" && message.payload == "OK", "{message:?}");
            assert!(!message.reply.unwrap().contains('@'));
        }
    };
    for (name, server) in [("routed", &routed), ("far", &far)] {
        let js = user(server, "").await;
        let mut sub = js.subscribe(name).await;
        told(&leaf, name, true).await;
        owner.consumer("S", name, json!({"deliver_subject": name})).await;
        check(take(&mut sub, 10).await);
    }
    owner.consumer("S", "pull", json!({})).await;
    check(owner.fetch("S", "pull", 10).await);
}
