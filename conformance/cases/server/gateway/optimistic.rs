//! Clusters of older servers, which say what they do not want. The case speaks as such a server.

use super::members::{launch, member};
use crate::Cx;
use crate::cases::jwt::Operator;
use crate::cases::superclusters::{called, interest, knows};
use crate::kit::{Raw, Server, in_time};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;

crate::cases! {
    "server/gateway_test.go",
    wire a_cluster_without_an_account => ["TestGatewayAccountInterest"],
    wire subjects_that_a_cluster_refuses => ["TestGatewaySubjectInterest"],
    wire queue_groups_of_refused_accounts => ["TestGatewayNoAccInterestThenQSubThenRegularSub", "TestGatewayHandleUnexpectedASubUnsub"],
    wire a_group_makes_its_account_wanted => ["TestGatewayNoAccInterestThenQSubThenRegularSub", "TestGatewayHandleUnexpectedASubUnsub"],
    wire a_cluster_that_tells_all => ["TestGatewaySendAllSubs", "TestGatewayLogAccountInterestModeSwitch"],
    wire commands_without_an_account => ["TestGatewaySendAllSubsBadProtocol"],
    wire accounts_that_nobody_knows_yet => ["TestGatewayProcessRSubNoBlockingAccountFetch"],
    wire groups_of_unknown_accounts_are_listed => ["TestGatewayProcessRSubNoBlockingAccountFetch"],
    wire gatewayz_follows_the_mode => ["server/monitor_test.go::TestMonitorGatewayzAccounts"],
}

/// A server with a client, and its connection to a cluster of an older one.
struct Old {
    server: Server,
    client: Raw,
    other: Raw,
    listener: TcpListener,
}

impl Old {
    async fn new(cx: &Cx, extra: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = member(cx, "A", &[("B", port)], extra).await;
        let mut other = called(&listener, "B", json!({})).await;
        settle(&mut other).await;
        let client = server.raw_connected().await;
        Self { server, client, other, listener }
    }

    /// The server connects again.
    async fn again(self) -> Self {
        let Self { server, client, other, listener } = self;
        drop(other);
        let mut other = called(&listener, "B", json!({})).await;
        settle(&mut other).await;
        Self { server, client, other, listener }
    }

    /// Publishes this, and tells whether the other cluster got it.
    async fn gets(&mut self, subject: &str) -> bool {
        settle(&mut self.other).await;
        self.client.send(format!("PUB {subject} 2\r\nok\r\n")).await;
        self.client.flush().await;
        let lines = settle(&mut self.other).await;
        let message = format!("RMSG $G {subject} 2");
        lines.contains(&message)
    }
}

/// Waits until the server has processed what was sent, and returns what it said before.
async fn settle(other: &mut Raw) -> Vec<String> {
    other.send("PING\r\n").await;
    let mut lines = Vec::new();
    loop {
        match other.read_line().await {
            line if line == "PONG" => return lines,
            line => lines.push(line),
        }
    }
}

/// The INFO that asks for this, perhaps for an account, whose name is in base64.
fn command(command: u8, account: Option<&str>) -> Value {
    let mut info = json!({"gateway": "B", "gateway_cmd": command});
    if let Some(account) = account {
        info["gateway_cmd_payload"] = account.into();
    }
    info
}

async fn a_cluster_without_an_account(cx: Cx) {
    let mut old = Old::new(&cx, "").await;
    assert!(old.gets("foo").await);
    old.other.send("A- $G\r\n").await;
    assert!(!old.gets("foo").await && !old.gets("bar").await);
    old.other.send("A+ $G\r\n").await;
    assert!(old.gets("foo").await);
    // A new connection knows nothing of that.
    old.other.send("A- $G\r\n").await;
    assert!(!old.gets("foo").await);
    assert!(old.again().await.gets("foo").await);
}

async fn subjects_that_a_cluster_refuses(cx: Cx) {
    let mut old = Old::new(&cx, "").await;
    assert!(old.gets("foo").await);
    old.other.send("RS- $G foo\r\n").await;
    assert!(!old.gets("foo").await && old.gets("bar").await);
    old.other.send("RS+ $G foo\r\n").await;
    assert!(old.gets("foo").await);
    old.other.send("RS- $G foo\r\nRS- $G bar\r\n").await;
    assert!(!old.gets("foo").await && !old.gets("bar").await);
    assert_eq!(interest(&old.server, "B", "$G").await["no_interest_count"], 2);
    old.other.send("RS+ $G *\r\n").await;
    assert!(old.gets("foo").await && old.gets("bar").await);
    // A new connection knows nothing of that.
    old.other.send("RS- $G foo\r\n").await;
    assert!(!old.gets("foo").await);
    assert!(old.again().await.gets("foo").await);
}

async fn queue_groups_of_refused_accounts(cx: Cx) {
    let mut old = Old::new(&cx, "").await;
    old.other.send("A- $G\r\nRS+ $G bar queue 1\r\n").await;
    settle(&mut old.other).await;
    old.client.send("PUB bar 2\r\nok\r\n").await;
    loop {
        let line = old.other.read_line().await;
        if line.starts_with("RMSG") {
            assert_eq!(line, "RMSG $G bar | queue 2");
            break;
        }
    }
    assert_eq!(old.other.read_line().await, "ok");
    // The interest in accounts does not concern that of queue groups.
    old.other.send("A+ $G\r\n").await;
    settle(&mut old.other).await;
    assert_eq!(interest(&old.server, "B", "$G").await["num_queue_subs"], 1);
    old.other.send("RS- $G bar queue\r\nA- $G\r\nA- $G\r\n").await;
    assert!(!old.gets("bar").await);
    old.other.send("A+ $G\r\nA+ $G\r\n").await;
    assert!(old.gets("bar").await);
}

/// An older server sends no `A+` after it has told of a group, whoever subscribes next.
async fn a_group_makes_its_account_wanted(cx: Cx) {
    let mut old = Old::new(&cx, "").await;
    old.other.send("A- $G\r\nRS+ $G bar queue 1\r\n").await;
    assert!(old.gets("baz").await);
    // It stays so while the group is there.
    old.other.send("A- $G\r\n").await;
    assert!(old.gets("baz").await);
    assert_eq!(interest(&old.server, "B", "$G").await["num_queue_subs"], 1);
}

async fn a_cluster_that_tells_all(cx: Cx) {
    crate::exercises!("gap_areas", "11.6");
    let mut old = Old::new(&cx, "debug: true").await;
    old.other.send("RS- $G foo\r\n").await;
    assert!(!old.gets("foo").await && old.gets("bar").await);
    old.other.send(format!("INFO {}\r\n", command(2, Some("JEc=")))).await;
    old.other.send("RS+ $G foo\r\n").await;
    old.other.send(format!("INFO {}\r\n", command(3, Some("JEc=")))).await;
    let switch = "Gateway \"B\": switching account \"$G\" to Interest-Only mode";
    old.server.log_line(&format!("{switch} complete")).await;
    assert_eq!(old.server.log().matches(switch).count(), 2);
    assert_eq!(interest(&old.server, "B", "$G").await["interest_mode"], "Interest-Only");
    assert!(old.gets("foo").await && !old.gets("bar").await);
    old.other.send("RS+ $G bar\r\nRS- $G foo\r\n").await;
    knows(&old.server, "B", "$G", "foo", false).await;
    assert!(!old.gets("foo").await && old.gets("bar").await);
}

async fn commands_without_an_account(cx: Cx) {
    let mut old = Old::new(&cx, "").await;
    old.server.allow_errors("Account absent from receive-all-subscriptions-");
    for (number, name) in [(2, "start"), (3, "complete")] {
        if name == "complete" {
            old.other.send(format!("INFO {}\r\n", command(2, Some("JEc=")))).await;
        }
        old.other.send(format!("INFO {}\r\n", command(number, None))).await;
        let said = old.other.read_to_close().await;
        let text = format!("Account absent from receive-all-subscriptions-{name} command");
        assert!(said.contains(&text), "{said}");
        old = old.again().await;
    }
}

async fn accounts_that_nobody_knows_yet(cx: Cx) {
    let operator = Operator::new();
    let (system, account) = (operator.account(json!({})), operator.account(json!({})));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let config = format!(
        "operator: {}\nsystem_account: {}\nresolver_preload {{ {}: {} }}
         resolver {{ type: cache, dir: '{{dir}}/jwt', timeout: '2s' }}\n{}",
        operator.jwt,
        system.key(),
        system.key(),
        system.jwt,
        crate::cases::superclusters::gateway("A", &[("B", port)], "")
    );
    let _server = launch(&cx, &config).await;
    let mut other = called(&listener, "B", json!({"gateway_iom": true})).await;
    settle(&mut other).await;
    // Its claims would have to be looked for.
    let key = account.key();
    let start = Instant::now();
    other
        .send(format!("RS+ {key} subj queue 1\r\nRS- {key} subj queue\r\nRS- {key} subj\r\n"))
        .await;
    settle(&mut other).await;
    in_time!(start.elapsed() < Duration::from_secs(1));
}

async fn groups_of_unknown_accounts_are_listed(cx: Cx) {
    let mut old = Old::new(&cx, "").await;
    for (said, groups) in [("RS+ X subj queue 1\r\n", 1), ("RS- X subj queue\r\n", 0)] {
        old.other.send(said).await;
        settle(&mut old.other).await;
        let known = interest(&old.server, "B", "X").await;
        assert_eq!(known["num_queue_subs"].as_u64().unwrap_or(0), groups, "{known}");
    }
}

/// Only the outbound side: no released server accepts a gateway in the optimistic mode.
async fn gatewayz_follows_the_mode(cx: Cx) {
    let mut old = Old::new(&cx, "").await;
    let [begin, end] = [2, 3].map(|step| command(step, Some("JEc=")));
    let all = format!("INFO {begin}\r\nRS+ $G a\r\nRS+ $G b\r\nINFO {end}\r\n");
    for (said, mode, counts) in [
        ("A- $G\r\n", "Optimistic", [0, 0, 0]),
        ("A+ $G\r\nRS+ $G jobs q 1\r\nRS- $G news\r\n", "Optimistic", [1, 1, 1]),
        (&*all, "Interest-Only", [0, 1, 3]),
    ] {
        old.other.send(said).await;
        settle(&mut old.other).await;
        let accounts = async |query: &str| {
            old.server.json(&format!("/gatewayz?{query}")).await["outbound_gateways"]["B"]["accounts"].take()
        };
        assert!(accounts("").await.is_null());
        for query in ["accs=1", "gw_name=B&acc_name=$G"] {
            let shown = &accounts(query).await[0];
            assert_eq!(shown["interest_mode"], mode, "{said}");
            let fields = ["no_interest_count", "num_queue_subs", "num_subs"];
            assert_eq!(fields.map(|field| shown[field].as_u64().unwrap_or(0)), counts, "{shown}");
        }
    }
}
