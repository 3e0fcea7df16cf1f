//! Interest, replies and copies that cross gateways, also gateways that break.

use super::assets::{ask_at, in_site, placed, tags};
use super::claims::{limits, trusting};
use super::sites::{
    ACCOUNTS, Link, Sites, formed, launch, login, login_with, remotes, supercluster,
};
use super::usage::noise;
use crate::Cx;
use crate::cases::jwt::Operator;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, name};
use crate::cases::server::jetstream_cluster::js::{
    SECOND, consumer, next, payloads, sequences, stream, with,
};
use crate::cases::server::jetstream_cluster::replicas::hand_lead;
use crate::cases::superclusters::{connections, interest};
use crate::kit::{eventually, free_port};
use futures_util::future::join_all;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_super_cluster_test.go",
    cluster interest_only_for_configured_accounts => ["TestJetStreamSuperClusterMixedModeSwitchToInterestOnlyStaticConfig", "TestJetStreamSuperClusterInterestOnlyMode"],
    cluster interest_only_under_an_operator => ["TestJetStreamSuperClusterMixedModeSwitchToInterestOnlyOperatorConfig"],
    cluster a_source_outlasts_broken_gateways => ["TestJetStreamSuperClusterConsumersBrokenGateways"],
    cluster a_snapshot_for_another_cluster => ["TestJetStreamSuperClusterGWReplyRewrite"],
    cluster new_inboxes_for_a_far_leaf_node => ["TestJetStreamSuperClusterGetNextSubRace"],
    cluster only_new_messages_on_replaced_servers => ["TestJetStreamSuperClusterConsumerDeliverNewBug"],
}

/// Clusters A and B, whose gateways are reached through links.
struct Bridged {
    servers: Cluster,
    size_of_a: usize,
    /// The port that others call, and the one that the gateway listens on.
    ports: Vec<(u16, u16)>,
    links: Vec<Link>,
}

impl Bridged {
    /// Starts them. The servers from number `with_jetstream` on have no JetStream.
    async fn start(cx: &Cx, sizes: [usize; 2], with_jetstream: usize, accounts: &str) -> Self {
        let mut sites = Sites::default();
        sites.site("A", sizes[0], "", "", accounts);
        sites.site("B", sizes[1], "", "", accounts);
        sites.join_by_gateways();
        let (mut servers, mut ports) = (sites.unstarted(cx), Vec::new());
        for (at, config) in sites.configs.iter().enumerate() {
            let before = config.split_once("', gateways: [").unwrap().0;
            let (public, own) = (before.rsplit_once(':').unwrap().1.parse().unwrap(), free_port());
            let listen = format!("listen: '127.0.0.1:{public}'");
            let linked = format!("listen: '127.0.0.1:{own}', advertise: '127.0.0.1:{public}'");
            servers.configure(at, &listen, &linked);
            ports.push((public, own));
            if at >= with_jetstream {
                servers.without_jetstream(at);
            }
        }
        launch(&mut servers, 0..ports.len()).await;
        let mut bridged = Self { servers, size_of_a: sizes[0], ports, links: Vec::new() };
        bridged.mend().await;
        formed(&bridged.servers, 0..with_jetstream).await;
        bridged
    }

    async fn cut(&mut self) {
        self.links.clear();
        for at in self.servers.running() {
            eventually(ELECTION, async || connections(self.servers.server(at)).await == (0, 0))
                .await;
        }
    }

    async fn mend(&mut self) {
        self.links = join_all(self.ports.iter().map(|&(from, to)| Link::between(from, to))).await;
        for at in self.servers.running() {
            eventually(ELECTION, async || connections(self.servers.server(at)).await.0 == 1).await;
        }
    }

    /// Waits until these servers send only what the other cluster has asked for in an account.
    async fn interest_only(&self, account: &str, servers: impl IntoIterator<Item = usize>) {
        for at in servers {
            let (server, other) =
                (self.servers.server(at), if at < self.size_of_a { "B" } else { "A" });
            eventually(ELECTION, async || {
                interest(server, other, account).await["interest_mode"] == "Interest-Only"
            })
            .await;
        }
    }
}

async fn interest_only_for_configured_accounts(cx: Cx) {
    let mut bridged = Bridged::start(&cx, [2, 3], 4, ACCOUNTS).await;
    let js = login(bridged.servers.server(4), "a").await;
    placed(&js, "S", 2, in_site("A")).await;
    for account in ["A", "B"] {
        bridged.interest_only(account, 0..5).await;
    }
    bridged.cut().await;
    bridged.mend().await;
    for account in ["A", "B"] {
        bridged.interest_only(account, 0..5).await;
    }
    js.publish_at_last("S", "").await;

    for at in 0..5 {
        bridged.servers.configure(at, "B { users", "B { jetstream: enabled, users");
        bridged.servers.reload(at).await;
    }
    for account in ["A", "B"] {
        bridged.interest_only(account, 0..5).await;
    }
    let js = login(bridged.servers.server(2), "b").await;
    placed(&js, "S", 2, in_site("A")).await;
    js.publish_at_last("S", "").await;
}

/// The servers learn of the account only when they need it, long after their gateways have connected.
async fn interest_only_under_an_operator(cx: Cx) {
    let operator = Operator::new();
    let system = operator.account(json!({}));
    let account = operator.account(limits(json!({"disk_storage": 1 << 20, "streams": 10})));
    let mut bridged =
        Bridged::start(&cx, [2, 3], 4, &trusting(&operator, &[&system, &account])).await;
    let js = login_with(bridged.servers.server(4), &account).await;
    placed(&js, "S", 2, in_site("A")).await;
    for at in 0..2 {
        hand_lead(&js, "S", at).await;
        js.publish_at_last("S", "").await;
        bridged.interest_only(&account.key(), [at, 4]).await;
    }
    bridged.cut().await;
    bridged.mend().await;
    bridged.interest_only(&account.key(), [0, 1, 4]).await;
    js.publish_at_last("S", "").await;
}

async fn a_source_outlasts_broken_gateways(cx: Cx) {
    let mut bridged = Bridged::start(&cx, [3, 2], 5, ACCOUNTS).await;
    let js = login(bridged.servers.server(0), "a").await;
    placed(&js, "O", 1, tags(&[&name(0)])).await;
    placed(&js, "S", 1, with(in_site("B"), json!({"sources": [{"name": "O"}]}))).await;
    let numbers: Vec<String> = (0..60).map(|number| number.to_string()).collect();
    let send = async |range: std::ops::Range<usize>| {
        for number in &numbers[range] {
            js.publish("O", number).await;
        }
    };
    send(0..10).await;
    js.holds("S", 10).await;
    // The first time, no later message shows the gap. The second time, some do.
    for (before, during, after) in [(10..20, 20..30, 30..30), (30..40, 40..50, 50..60)] {
        send(before).await;
        bridged.links.clear();
        send(during).await;
        bridged.cut().await;
        bridged.mend().await;
        send(after.clone()).await;
        js.holds("S", after.end as u64).await;
    }
    formed(&bridged.servers, 0..5).await;
    js.consumer("S", "c", json!({})).await;
    assert_eq!(payloads(&js.fetch("S", "c", 60).await), numbers);
}

/// The acknowledgement of a chunk may be sent before its subject is known in the other cluster.
async fn a_snapshot_for_another_cluster(cx: Cx) {
    let servers = supercluster(&cx, &[(2, ""), (2, "")]).await;
    let near = servers.js(0).await;
    placed(&near, "S", 2, in_site("A")).await;
    near.publish("S", &noise(20_000)).await;
    for at in 2..4 {
        let (far, to) = (servers.js(at).await, format!("chunks.{at}"));
        let mut chunks = far.subscribe(&to).await;
        let request = json!({"deliver_subject": to, "chunk_size": 1024, "window_size": 1024});
        ask_at(&far, "$JS.API.STREAM.SNAPSHOT.S", request).await;
        let mut bytes = 0;
        let end = loop {
            let chunk = next(&mut chunks).await;
            if chunk.payload.is_empty() {
                break chunk;
            }
            bytes += chunk.payload.len();
            // The last chunk needs no acknowledgement.
            let Some(reply) = chunk.reply else { continue };
            assert!(reply.starts_with("$JS.SNAPSHOT.ACK.S."), "{reply}");
            far.client.publish(reply, "".into()).await.unwrap();
        };
        assert!(end.status.is_none_or(|status| status.is_success()), "{end:?}");
        assert!(bytes > 15_000, "{bytes}");
    }
}

/// Cluster A has one server, so that one of cluster B has no gateway from it: the interest in an inbox
/// there takes a longer way than the request.
async fn new_inboxes_for_a_far_leaf_node(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("A", 1, "enabled: false", "", ACCOUNTS);
    sites.site("B", 2, "", "", ACCOUNTS);
    sites.join_by_gateways();
    let accounts = ACCOUNTS.replace("B { ", "B { jetstream: enabled, ");
    sites.site("leaf", 1, "domain: far", &remotes(sites.leaf_ports[0], &["b"]), &accounts);
    let servers = sites.launched(&cx).await;
    for at in 0..3 {
        eventually(ELECTION, async || connections(servers.server(at)).await.0 == 1).await;
    }
    for at in 1..3 {
        let (js, name) = (login(servers.server(at), "b").await, format!("S{at}"));
        let api = |subject: &str| format!("$JS.far.API.{subject}");
        ask_at(&js, &api(&format!("STREAM.CREATE.{name}")), stream(&name, 1, json!({}))).await;
        let request = json!({"stream_name": name, "config": consumer("c", json!({}))});
        ask_at(&js, &api(&format!("CONSUMER.DURABLE.CREATE.{name}.c")), request).await;
        js.publish_many(&name, 100).await;
        let pull = api(&format!("CONSUMER.MSG.NEXT.{name}.c"));
        for seq in 1..=100 {
            let inbox = js.client.new_inbox();
            let mut sub = js.client.subscribe(inbox.clone()).await.unwrap();
            let request = json!({"batch": 1, "expires": 5 * SECOND}).to_string();
            js.client.publish_with_reply(pull.clone(), inbox, request.into()).await.unwrap();
            assert_eq!(sequences(&[next(&mut sub).await]), [seq]);
        }
    }
}

/// The start of such a consumer is in no configuration, so a server with an empty disk must get it from the
/// others.
async fn only_new_messages_on_replaced_servers(cx: Cx) {
    let mut servers = supercluster(&cx, &[(2, ""), (3, "")]).await;
    let (js, storages) = (servers.js(0).await, ["file", "memory"]);
    let starts_after_all = |info: &Value| {
        let delivered = &info["delivered"];
        delivered["consumer_seq"] == 0 && delivered["stream_seq"] == 20 && info["num_pending"] == 0
    };
    for name in storages {
        placed(&js, name, 3, with(in_site("B"), json!({"storage": name}))).await;
        js.publish_many(name, 20).await;
        let info = js.consumer(name, "c", json!({"deliver_policy": "new"})).await;
        assert!(starts_after_all(&info), "{info}");
    }
    for at in 2..5 {
        servers.stop(at).await;
        std::fs::remove_dir_all(servers.store(at)).unwrap();
        launch(&mut servers, at..at + 1).await;
        for name in storages {
            eventually(ELECTION, async || {
                let copy = servers.copy(at, name).await;
                copy["state"]["messages"] == 20 && starts_after_all(&copy["consumer_detail"][0])
            })
            .await;
            js.stream_leader(name).await;
            js.consumer_leader(name, "c").await;
        }
        servers.healthy(at).await;
    }
    for name in storages {
        js.publish(name, "new").await;
        assert_eq!(sequences(&js.fetch(name, "c", 1).await), [21]);
    }
}
