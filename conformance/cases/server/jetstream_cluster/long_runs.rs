//! The tests that upstream runs for minutes, in seconds.

use super::cluster::{ELECTION, cluster_with};
use super::js::{Js, stream};
use super::meddling::send;
use super::replicas::{extent, read_replica};
use crate::Cx;
use crate::kit::eventually;
use async_nats::Message;
use async_nats::header::HeaderMap;
use futures_util::StreamExt;
use futures_util::future::join_all;
use nats_server::base::Rng;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::timeout;

crate::cases! {
    "server/jetstream_cluster_long_test.go",
    cluster buckets_during_a_rollout => ["TestLongClusterJetStreamKeyValueSync"],
}

const KEYS: u64 = 20;

async fn soon(js: &Js, subject: String, headers: HeaderMap, payload: String) -> Option<Message> {
    let asked = js.client.request_with_headers(subject, headers, payload.into());
    timeout(Duration::from_secs(1), asked).await.ok()?.ok()
}

/// Reads and updates keys until it has to `stop`. No key may be missing, and no revision may change its value.
async fn update_keys(js: &Js, bucket: &str, stop: &Cell<bool>) -> u64 {
    let (mut rng, mut written, mut updates) =
        (Rng::from_seed(1), std::collections::BTreeMap::new(), 0);
    for attempt in (0_u64..).take_while(|_| !stop.get()) {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let key = format!("{bucket}.{}", rng.below(KEYS));
        let get = format!("$JS.API.DIRECT.GET.{bucket}.{key}");
        let Some(found) = soon(js, get, HeaderMap::new(), String::new()).await else { continue };
        assert_eq!(found.status, None, "{key}: {found:?}");
        let revision = found.headers.unwrap().get("Nats-Sequence").unwrap().to_string();
        assert!(
            written.get(&revision).is_none_or(|value| found.payload == *value),
            "{key} {revision}"
        );
        let (mut headers, value) = (HeaderMap::new(), format!("{attempt:160}"));
        headers.insert("Nats-Expected-Last-Subject-Sequence", revision);
        let Some(answer) = soon(js, key, headers, value.clone()).await else { continue };
        let answer: Value = serde_json::from_slice(&answer.payload).unwrap();
        if answer["error"].is_null() {
            assert_eq!(written.insert(answer["seq"].to_string(), value), None, "{answer}");
            updates += 1;
        }
    }
    updates
}

async fn buckets_during_a_rollout(cx: Cx) {
    let lame_duck = "lame_duck_duration: '30s'\nlame_duck_grace_period: '500ms'";
    let mut cluster = cluster_with(&cx, 3, "", lame_duck).await;
    let js = cluster.js(0).await;
    let buckets = ["A", "B", "C", "D", "E"];
    for name in buckets {
        let config = json!({
            "subjects": [format!("{name}.*")], "max_msgs_per_subject": 1, "allow_direct": true, "discard": "new",
        });
        js.stream(name, 3, config).await;
        join_all((0..KEYS).map(|key| js.publish(&format!("{name}.{key}"), "first"))).await;
        cluster.same(name, 3).await;
    }
    let stop = Cell::new(false);
    let rollout = async {
        for at in 0..3 {
            cluster.server(at).signal(Signal::USR2);
            eventually(ELECTION, async || cluster.server(at).log().contains("Server Exiting"))
                .await;
            cluster.kill(at);
            cluster.start(at).await;
            cluster.healthy(at).await;
            cluster.ready().await;
        }
        stop.set(true);
    };
    let (updates, ()) =
        tokio::join!(join_all(buckets.map(|name| update_keys(&js, name, &stop))), rollout);
    for (name, updates) in buckets.into_iter().zip(updates) {
        let [messages, _, last] = extent(&cluster.same(name, 3).await);
        assert!(messages == KEYS && updates > 0 && last >= KEYS + updates, "{name}");
        let first = read_replica(&js, name, 0).await;
        for at in 1..3 {
            assert_eq!(read_replica(&js, name, at).await, first, "{name} on {at}");
        }
    }
}
