//! New claims of an account whose streams run in a cluster.

use super::assets::{ask_at, placed, settled};
use super::sites::{Sites, login_with};
use crate::Cx;
use crate::cases::jwt::{Account, Operator, now};
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION, name};
use crate::cases::server::jetstream_cluster::js::{Js, next, take, with};
use crate::cases::server::jetstream_cluster::replicas::{hand_lead, raft_group};
use crate::kit::{Server, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_4_test.go",
    cluster fewer_connections_spare_streams => ["TestJetStreamClusterAccountMaxConnectionsReconnect"],
    cluster replication_changes_accounts => ["TestJetStreamClusterAccountNRG"],
}

/// The claims of an account with these limits.
pub(super) fn limits(limits: Value) -> Value {
    json!({"nats": {"limits": limits}})
}

/// A configuration with these accounts, of which the first is the system account.
pub(super) fn trusting(operator: &Operator, accounts: &[&Account]) -> String {
    format!("{}system_account: {}", operator.memory(accounts), accounts[0].key())
}

/// Three servers with this configuration of accounts.
pub(super) async fn operated(cx: &Cx, accounts: &str) -> Cluster {
    let mut sites = Sites::default();
    sites.site("C", 3, "", "", accounts);
    let servers = sites.launched(cx).await;
    servers.ready().await;
    servers
}

/// Has all three servers take over the claims of an account that they know.
async fn push(sys: &Js, account: &Account, jwt: String) {
    let inbox = sys.client.new_inbox();
    let mut answers = sys.subscribe(&inbox).await;
    let subject = format!("$SYS.REQ.ACCOUNT.{}.CLAIMS.UPDATE", account.key());
    sys.client.publish_with_reply(subject, inbox, jwt.into()).await.unwrap();
    take(&mut answers, 3).await;
}

async fn fewer_connections_spare_streams(cx: Cx) {
    let operator = Operator::new();
    let allowing = |connections: u8, ago: i64| {
        let all = json!({"conn": connections, "disk_storage": -1, "streams": -1, "consumer": -1});
        with(limits(all), json!({"iat": now() - ago}))
    };
    let (system, account) = (operator.account(json!({})), operator.account(allowing(5, 20)));
    let servers = operated(&cx, &trusting(&operator, &[&system, &account])).await;
    let (server, user) = (servers.server(0), account.user(json!({})));
    server.allow_errors("maximum account active connections exceeded");
    let (js, sys) = (login_with(server, &account).await, login_with(server, &system).await);
    let names = ["X", "Y", "Z"];
    for name in names {
        placed(&js, name, 3, json!({})).await;
        hand_lead(&js, name, 0).await;
        js.consumer(name, "c", json!({})).await;
        js.publish(name, "before").await;
    }
    // Streams and consumers take none of the five connections.
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(user.connect(server).await);
    }
    push(&sys, &account, operator.sign(&account, allowing(1, 10))).await;
    for client in &mut clients {
        let last_words = client.read_to_close().await.to_lowercase();
        assert!(last_words.contains("maximum account active connections exceeded"), "{last_words}");
    }
    push(&sys, &account, operator.sign(&account, allowing(10, 0))).await;
    let js = login_with(server, &account).await;
    for name in names {
        assert_eq!(js.publish(name, "after").await, 2);
        js.ack_all(&js.fetch(name, "c", 2).await).await;
        assert_eq!(js.stream_leader(name).await, 0);
    }
}

async fn replication_changes_accounts(cx: Cx) {
    let operator = Operator::new();
    let carried_by = |carrier: &str, ago: i64| {
        let limits = json!({"mem_storage": -1, "streams": -1});
        json!({"iat": now() - ago, "nats": {"limits": limits, "cluster_traffic": carrier}})
    };
    let system = operator.account(json!({}));
    let account = operator.account(carried_by("system", 30));
    let mut servers = operated(&cx, &trusting(&operator, &[&system, &account])).await;
    let js = login_with(servers.server(0), &account).await;
    let sys = login_with(servers.server(0), &system).await;
    placed(&js, "S", 3, json!({"storage": "memory", "retention": "workqueue"})).await;
    let entries = format!("$NRG.AE.{}", raft_group(&settled(&js, "S", 3, |_| true).await));
    let uses = async |servers: &Cluster, owner: bool| {
        let (client, used, unused) =
            if owner { (&js, &account, &system) } else { (&sys, &system, &account) };
        for server in servers.running().into_iter().map(|at| servers.server(at)) {
            eventually(ELECTION, async || {
                listens(server, used, &entries).await && !listens(server, unused, &entries).await
            })
            .await;
        }
        let mut overheard = client.subscribe(&entries).await;
        js.publish_at_last("S", "").await;
        next(&mut overheard).await;
    };
    uses(&servers, false).await;
    push(&sys, &account, operator.sign(&account, carried_by("owner", 20))).await;
    uses(&servers, true).await;

    // The case takes the place of a stopped member: first as a server of 2.10, whose flags lack the ability
    // to replicate in another account, then as one that was upgraded.
    hand_lead(&js, "S", 0).await;
    let request = json!({"server_name": name(2)});
    let mut statsz = ask_at(&sys, "$SYS.REQ.SERVER.PING", request).await;
    servers.stop(2).await;
    for (id, flags, owner) in [("OLD", 3, false), ("NEW", 7, true)] {
        statsz["server"] = with(statsz["server"].take(), json!({"id": id, "flags": flags}));
        let subject = format!("$SYS.SERVER.{id}.STATSZ");
        sys.client.publish(subject, statsz.to_string().into()).await.unwrap();
        uses(&servers, owner).await;
    }
}

/// Whether a server itself subscribes to a subject in an account.
async fn listens(server: &Server, account: &Account, subject: &str) -> bool {
    let subsz = server.json(&format!("/subsz?subs=1&acc={}&test={subject}", account.key())).await;
    let mut subs = subsz["subscriptions_list"].as_array().into_iter().flatten();
    subs.any(|sub| sub["subject"] == subject)
}
