//! Where a stream of batches stands. A server stores a batch in another way when the stream is in a
//! cluster, and again when it has replicas.

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, cluster_with, name};
use crate::cases::server::jetstream_cluster::js::with;
use crate::cases::server::jetstream_cluster::replicas::hand_lead;
use crate::kit::eventually;
use async_nats::HeaderMap;
use serde_json::{Value, json};
use std::time::Duration;

/// A server alone or a cluster, and how many replicas streams have there.
pub(super) struct BatchSite {
    cluster: Option<Cluster>,
    pub(super) replicas: u8,
}

/// The server that has the streams of one replica. Clients are on another one.
const FAR: usize = 1;

/// Plays a story on a server alone, and in a cluster with one replica and with three. `limits` are
/// those of batches.
pub(super) async fn everywhere(cx: &Cx, limits: &str, story: impl AsyncFn(&mut Js, &BatchSite)) {
    let options = format!("limits {{ batch {{ {limits} }} }}");
    let server = cx.server(&format!("jetstream {{ store_dir: '{{dir}}/js', {options} }}")).await;
    let mut js = Js::new(&server).await;
    js.keep_folder().await;
    let mut site = BatchSite { cluster: None, replicas: 1 };
    Box::pin(story(&mut js, &site)).await;
    drop(server);

    let cluster = Box::pin(cluster_with(cx, 3, &options, "server_tags: ['{name}']")).await;
    js = Js::new(cluster.server(0)).await;
    // For the reason of `keep_folder`, on each server.
    js.create("KEPT", json!({"subjects": ["kept"], "num_replicas": 3})).await;
    site.cluster = Some(cluster);
    for replicas in [1, 3] {
        site.replicas = replicas;
        Box::pin(story(&mut js, &site)).await;
        let names = js.ask("STREAM.NAMES", Value::Null).await;
        for stream in names["streams"].as_array().unwrap().iter().filter(|name| *name != "KEPT") {
            site.delete(&mut js, stream.as_str().unwrap()).await;
        }
    }
}

/// Each storage with each retention, as part of a stream's configuration.
pub(super) fn kinds() -> Vec<Value> {
    let kinds = ["file", "memory"].map(|storage| {
        ["limits", "interest", "workqueue"]
            .map(|retention| json!({"storage": storage, "retention": retention}))
    });
    kinds.concat()
}

/// Whether a stream of this kind keeps messages that no consumer wants.
pub(super) fn keeps(kind: &Value) -> bool {
    kind["retention"] != "interest"
}

impl BatchSite {
    fn placed(&self, stream: &str, config: Value) -> Value {
        let mut own = json!({"name": stream, "storage": "file", "num_replicas": self.replicas});
        if self.cluster.is_some() && self.replicas == 1 {
            own["placement"] = json!({"tags": [name(FAR)]});
        }
        with(own, config)
    }

    /// Makes a stream, and waits until messages reach it.
    pub(super) async fn create(&self, js: &mut Js, stream: &str, config: Value) {
        let subject = config["subjects"][0].as_str().map(|first| first.replace(['*', '>'], "x"));
        js.ask(&format!("STREAM.CREATE.{stream}"), self.placed(stream, config)).await;
        if let Some(subject) = subject {
            self.reached(&subject).await;
        }
    }

    pub(super) async fn update(&self, js: &mut Js, stream: &str, config: Value) {
        js.ask(&format!("STREAM.UPDATE.{stream}"), self.placed(stream, config)).await;
    }

    /// Deletes a stream, once all its replicas have what its leader has.
    pub(super) async fn delete(&self, js: &mut Js, stream: &str) {
        let extent = js.extent(stream).await;
        let Some(cluster) = &self.cluster else {
            js.ask(&format!("STREAM.DELETE.{stream}"), Value::Null).await;
            return;
        };
        eventually(ELECTION, async || {
            let mut alike = 0;
            for at in cluster.running() {
                let copy = cluster.copy(at, stream).await;
                let own =
                    ["messages", "first_seq", "last_seq"].map(|of| copy["state"][of].as_u64());
                alike += u8::from(own == extent.map(Some));
            }
            alike == self.replicas
        })
        .await;
        js.ask(&format!("STREAM.DELETE.{stream}"), Value::Null).await;
        // The next stream has the same name.
        eventually(ELECTION, async || cluster.holders(stream).await.is_empty()).await;
    }

    /// Lets one server lead these streams, each given with a subject of it.
    pub(super) async fn lead_together(&self, streams: &[(&str, &str)]) {
        let Some(cluster) = self.cluster.as_ref().filter(|_| self.replicas > 1) else { return };
        let js = cluster.js(0).await;
        for (stream, subject) in streams {
            hand_lead(&js, stream, FAR).await;
            self.reached(subject).await;
        }
    }

    /// The API's answer may overtake the leader's subscription, which takes another route. So this
    /// sends a message that every stream refuses, until one does.
    async fn reached(&self, subject: &str) {
        let Some(cluster) = &self.cluster else { return };
        let client = cluster.js(0).await.client;
        let mut headers = HeaderMap::new();
        headers.insert("Nats-Expected-Stream", "NONE");
        eventually(ELECTION, async || {
            let asked = client.request_with_headers(subject.to_owned(), headers.clone(), "".into());
            matches!(tokio::time::timeout(Duration::from_secs(2), asked).await, Ok(Ok(_)))
        })
        .await;
    }
}
