//! Measurements of services whose requester and responder are on different servers.

use crate::Cx;
use crate::cases::jwt::{Operator, User};
use crate::cases::leafs::Relay;
use crate::cases::server::accounts::{Asker, answer, enter};
use crate::cases::sites::{self, next_json, subscribed, with_system};
use crate::kit::{PATIENCE, Raw, Server, eventually};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

crate::cases! {
    "test/service_latency_test.go",
    cluster the_responders_server_measures_too => [
        "TestServiceLatencyRemoteConnect": "times and both clients over a route and a gateway; none after the export stops measuring",
        "TestServiceLatencyWithNameMultiServer": "the responder's name and server",
        "TestServiceLatencyRemoteConnectAdjustNegativeValues": "no negative time for a service that answers at once",
        "TestServiceLatencyMissingResults": "all three times are set although the reply subscription ends with the answer",
    ],
    cluster a_slow_requester => ["TestServiceLatencyClientRTTSlowerVsServiceRTT"],
    cluster failures_on_any_server => ["TestServiceLatencyFailureReportingMultipleServers"],
    cluster requesters_leave_nothing_behind => ["TestServiceLatencyNoSubsLeak"],
    cluster measured_by_claims => ["TestServiceLatencyWithJWT", "server/jwt_test.go::TestJWTHeader"],
    cluster both_on_one_of_several_servers => ["TestServiceLatencySingleServerConnect", "TestServiceLatencyAdjustNegativeLatencyValues"],
    cluster sampled_over_a_route => ["TestServiceLatencySampling"],
    cluster two_answers_over_a_route => ["TestServiceLatencyDoubleResponse"],
    cluster requesters_share_details_from_any_server => ["TestServiceLatencyRequestorSharesDetailedInfo"],
    cluster with_the_other_implementation => [],
    cluster behind_a_leaf_node => [],
    better behind_a_leaf_node_without_the_system_account => "latency-behind-leaf",
}

const ACCOUNTS: &str = "FOO { users: [{user: foo, password: foo}], exports: [
        {service: usage, latency: results}, {service: hasty, latency: failures, threshold: '50ms'}] }
    BAR { users: [{user: bar, password: bar}], imports: [
        {service: {account: FOO, subject: usage}}, {service: {account: FOO, subject: hasty}}] }";

/// How long the service works on a request.
const WORK: Duration = Duration::from_millis(25);

/// The service `usage`, which also gets its measurements.
async fn service(server: &Server, all: &[&Server]) -> Raw {
    let mut c = server.raw().await;
    c.connect(json!({"verbose": false, "user": "foo", "pass": "foo", "name": "meter"})).await;
    let c = subscribed(c, &["usage", "results"]).await;
    sites::settle(all, "foo").await;
    c
}

/// One request with its own reply subscription, answered after `work`.
async fn request(requester: &mut Raw, service: &mut Raw, work: Duration) {
    requester.send("SUB own 9\r\nUNSUB 9 1\r\nPUB usage own 0\r\n\r\n").await;
    let request = service.read_msg().await;
    tokio::time::sleep(work).await;
    answer(service, &request, "ok").await;
    assert_eq!(requester.read_msg().await.payload, "ok");
}

/// A duration in a measurement, which must not be negative.
fn time(value: &Value) -> Duration {
    Duration::from_nanos(value.as_u64().unwrap_or_else(|| panic!("{value} is no duration")))
}

/// Makes a request and checks its measurement; the service is at the server named `at`.
async fn measure(requester: &mut Raw, service: &mut Raw, work: Duration, at: &str) -> Value {
    let start = Instant::now();
    request(requester, service, work).await;
    let metric = next_json(service).await;
    let (asks, answers) = (&metric["requestor"], &metric["responder"]);
    assert_eq!((&metric["status"], &answers["server"]), (&json!(200), &json!(at)), "{metric}");
    assert!(answers["host"] == "127.0.0.1" && answers["id"].is_u64(), "{metric}");
    assert_eq!(asks.as_object().unwrap().keys().collect::<Vec<_>>(), ["acc", "rtt"]);
    let [service, system, total] = ["service", "system", "total"].map(|part| time(&metric[part]));
    assert!(service + time(&answers["rtt"]) >= work && service <= start.elapsed(), "{metric}");
    assert!(total >= work + time(&asks["rtt"]) && system <= total, "{metric}");
    metric
}

async fn the_responders_server_measures_too(cx: Cx) {
    crate::exercises!("gap_areas", "9.1");
    crate::exercises!("events", "(latency subject of export)");
    let servers = sites::start([&cx; 3], ACCOUNTS, &[]).await;
    let mut service = service(&servers[0], &servers.each_ref()).await;
    for server in &servers[1..] {
        let mut requester = enter(server, "bar").await;
        // The responder's round trip time is an estimate, which may swallow the other times.
        eventually(PATIENCE, async || {
            let metric = measure(&mut requester, &mut service, WORK, "A1").await;
            metric["service"] != 0 && metric["system"] != 0
        })
        .await;
        for _ in 0..20 {
            let metric = measure(&mut requester, &mut service, Duration::ZERO, "A1").await;
            let responder = &metric["responder"];
            assert!(responder["name"] == "meter" && responder["user"] == "foo", "{metric}");
        }
    }
    sites::amend(&servers[1], ", latency: results", "").await;
    request(&mut enter(&servers[1], "bar").await, &mut service, Duration::ZERO).await;
    service.expect_nothing(Duration::from_millis(100)).await;
}

async fn a_slow_requester(cx: Cx) {
    const RTT: Duration = Duration::from_millis(20);
    let servers = sites::start([&cx; 3], ACCOUNTS, &[]).await;
    let mut service = service(&servers[0], &servers.each_ref()).await;
    for server in &servers {
        let link = Relay::to(server.port()).await;
        link.set_rtt(RTT);
        let mut requester = Raw::tcp(([127, 0, 0, 1], link.port).into()).await;
        requester.connect(json!({"verbose": false, "user": "bar", "pass": "bar"})).await;
        let metric = measure(&mut requester, &mut service, Duration::ZERO, "A1").await;
        assert!(time(&metric["requestor"]["rtt"]) >= RTT, "{metric}");
        service.expect_nothing(Duration::from_millis(100)).await;
    }
}

async fn failures_on_any_server(cx: Cx) {
    let servers = sites::start([&cx; 3], ACCOUNTS, &["foo"]).await;
    let mut failures = subscribed(enter(&servers[0], "foo").await, &["failures"]).await;
    let mut services = Vec::new();
    for status in [503, 504] {
        sites::settle(&servers.each_ref(), "foo").await;
        for server in &servers {
            let mut asker = Asker::new(server, "bar").await;
            asker.raw.send("PUB hasty 0\r\n\r\n").await;
            assert_eq!(next_json(&mut failures).await["status"], 400);
            asker.send("hasty", "").await;
            assert_eq!(next_json(&mut failures).await["status"], status);
        }
        services.push(subscribed(enter(&servers[0], "foo").await, &["hasty"]).await);
    }
}

async fn requesters_leave_nothing_behind(cx: Cx) {
    let servers = sites::start([&cx; 3], ACCOUNTS, &[]).await;
    let mut service = service(&servers[1], &servers.each_ref()).await;
    let subscriptions = async || {
        let mut all = 0;
        for server in &servers {
            all += server.varz().await["subscriptions"].as_u64().unwrap();
        }
        all
    };
    let before = subscriptions().await;
    for _ in 0..50 {
        measure(&mut enter(&servers[2], "bar").await, &mut service, Duration::ZERO, "A2").await;
    }
    // One subscription takes all answers of the account.
    eventually(PATIENCE, async || subscriptions().await <= before + 1).await;
}

async fn measured_by_claims(cx: Cx) {
    let operator = Operator::new();
    let exports = |latency: Value| json!({"nats": {"exports": [{"subject": "usage", "type": "service", "service_latency": latency}]}});
    let (system, exporter) = (operator.account(json!({})), operator.account(exports(Value::Null)));
    let [private, sharing] = [false, true].map(|share| {
        let import = json!({"subject": "usage", "type": "service", "account": exporter.key(), "share": share});
        operator.account(json!({"nats": {"imports": [import]}}))
    });
    let accounts = operator.memory(&[&system, &exporter, &private, &sharing]);
    let servers =
        sites::launch([&cx; 3], |_| format!("{accounts}system_account: {}", system.key())).await;
    let (admin, responder) = (system.user(json!({})), exporter.user(json!({})));
    let mut service = subscribed(responder.connect(&servers[0]).await, &["usage", "results"]).await;
    for user in [&admin, &responder] {
        let mut clients = Vec::new();
        for server in &servers {
            clients.push(user.connect(server).await);
        }
        sites::settle_clients(clients).await;
    }
    let mut admin = subscribed(admin.connect(&servers[0]).await, &["done"]).await;
    let mut sample = async |latency: Value| {
        let (key, jwt) = (exporter.key(), operator.sign(&exporter, exports(latency)));
        admin
            .send(format!(
                "PUB $SYS.REQ.ACCOUNT.{key}.CLAIMS.UPDATE done {}\r\n{jwt}\r\n",
                jwt.len()
            ))
            .await;
        admin.read_msgs(3).await;
    };
    let unmeasured = async |requester: &mut Raw, service: &mut Raw| {
        request(requester, service, Duration::ZERO).await;
        service.expect_nothing(Duration::from_millis(100)).await;
    };
    let mut requester = private.user(json!({})).connect(&servers[1]).await;
    unmeasured(&mut requester, &mut service).await;
    sample(json!({"sampling": 100, "results": "results"})).await;
    let metric = measure(&mut requester, &mut service, WORK, "A1").await;
    assert_eq!(metric["responder"]["user"], responder.signer.key());
    sample(Value::Null).await;
    unmeasured(&mut requester, &mut service).await;

    sample(json!({"sampling": "headers", "results": "results"})).await;
    for (account, shares) in [(&private, false), (&sharing, true)] {
        let mut requester = with_headers(&account.user(json!({})), &servers[1]).await;
        unmeasured(&mut requester, &mut service).await;
        let block = "NATS/1.0\r\nX-B3-Sampled: 1\r\n\r\n";
        requester
            .send(format!("SUB r 1\r\nHPUB usage r {0} {0}\r\n{block}\r\n", block.len()))
            .await;
        let request = service.read_msg().await;
        answer(&mut service, &request, "ok").await;
        let asks = &next_json(&mut service).await["requestor"];
        assert!(asks["acc"] == account.key() && asks["rtt"].is_u64(), "{asks}");
        for field in ["lang", "ver", "host", "start", "jwt", "issuer_key", "name_tag"] {
            assert_eq!(asks[field].is_string(), shares, "{field} in {asks}");
        }
    }
}

async fn with_headers(user: &User, server: &Server) -> Raw {
    let mut c = server.raw().await;
    let mut options = user.options(&c.info().await);
    (options["headers"], options["lang"], options["version"]) =
        (json!(true), json!("rust"), json!("1"));
    c.connect(options).await;
    c
}

async fn with_the_other_implementation(cx: Cx) {
    crate::exercises!("events", "$SYS.LATENCY.M2.<server hash>");
    let other = Cx::new(cx.target().other_or_skip());
    for cxs in [[&cx, &other, &other], [&other, &cx, &cx]] {
        let servers = sites::start(cxs, ACCOUNTS, &[]).await;
        let mut service = service(&servers[0], &servers.each_ref()).await;
        for server in &servers[1..] {
            measure(&mut enter(server, "bar").await, &mut service, WORK, "A1").await;
        }
    }
}

/// A hub with a requester, and a leaf node of these users with the service.
async fn hub_and_leaf(cx: &Cx, users: &[&str]) -> ([Server; 2], Raw, Raw) {
    let accounts = with_system(ACCOUNTS);
    let hub = cx.server(&format!("leafnodes {{ listen: '127.0.0.1:-1' }}\n{accounts}")).await;
    let leaf = sites::leaf(cx, "leaf", &hub, users, &accounts).await;
    let (requester, service) = (enter(&hub, "bar").await, service(&leaf, &[&hub, &leaf]).await);
    ([hub, leaf], requester, service)
}

async fn behind_a_leaf_node(cx: Cx) {
    crate::exercises!("events", "$SYS.LATENCY.M2.<server hash>");
    let (_servers, mut requester, mut service) = hub_and_leaf(&cx, &["foo", "sys"]).await;
    measure(&mut requester, &mut service, WORK, "leaf").await;
}

async fn behind_a_leaf_node_without_the_system_account(cx: Cx) {
    let (_servers, mut requester, mut service) = hub_and_leaf(&cx, &["foo"]).await;
    request(&mut requester, &mut service, WORK).await;
    if cx.on_upstream() {
        return service.expect_nothing(Duration::from_secs(3)).await;
    }
    let metric = next_json(&mut service).await;
    assert!(
        metric["responder"]["kind"] == "Leafnode" && time(&metric["total"]) >= WORK,
        "{metric}"
    );
}

async fn both_on_one_of_several_servers(cx: Cx) {
    let servers = sites::start([&cx; 3], ACCOUNTS, &[]).await;
    let mut service = service(&servers[0], &servers.each_ref()).await;
    for work in [WORK].into_iter().chain([Duration::ZERO; 20]) {
        let mut requester = enter(&servers[0], "bar").await;
        let metric = measure(&mut requester, &mut service, work, "A1").await;
        assert_eq!(metric["responder"]["name"], "meter");
    }
}

async fn sampled_over_a_route(cx: Cx) {
    let accounts = ACCOUNTS.replace("results", "{sampling: 50%, subject: sampled}");
    let servers = sites::start([&cx; 3], &accounts, &[]).await;
    let mut results = subscribed(enter(&servers[0], "foo").await, &["sampled"]).await;
    let mut service = service(&servers[0], &servers.each_ref()).await;
    let mut requester = Asker::new(&servers[1], "bar").await;
    for _ in 0..400 {
        requester.send("usage", "").await;
        let request = service.read_msg().await;
        answer(&mut service, &request, "ok").await;
        requester.raw.read_msg().await;
    }
    let mut measured = results.read_msgs(140).await.len();
    results.send("PUB sampled 3\r\nend\r\n").await;
    while results.read_msg().await.payload != "end" {
        measured += 1;
    }
    assert!(measured < 260, "{measured}");
}

async fn two_answers_over_a_route(cx: Cx) {
    let servers = sites::start([&cx; 3], ACCOUNTS, &[]).await;
    let mut service = service(&servers[0], &servers.each_ref()).await;
    let mut requester = Asker::new(&servers[1], "bar").await;
    requester.send("usage", "").await;
    let request = service.read_msg().await;
    answer(&mut service, &request, "1").await;
    answer(&mut service, &request, "2").await;
    assert_eq!(requester.raw.read_msg().await.payload, "1");
    assert_eq!(next_json(&mut service).await["status"], 200);
    service.expect_nothing(Duration::from_millis(250)).await;
}

async fn requesters_share_details_from_any_server(cx: Cx) {
    let (private, shared) = ("subject: usage}", "subject: usage}, share: true");
    let servers = sites::start([&cx; 3], &ACCOUNTS.replace(private, shared), &[]).await;
    let mut service = service(&servers[0], &servers.each_ref()).await;
    for (server, name) in servers.iter().zip(["A1", "A2", "B1"]) {
        let mut requester = enter(server, "bar").await;
        request(&mut requester, &mut service, WORK).await;
        let metric = next_json(&mut service).await;
        for (side, user, at) in [("requestor", "bar", name), ("responder", "foo", "A1")] {
            let client = &metric[side];
            assert!(client["user"] == user && client["server"] == at, "{metric}");
            assert!(client["host"] == "127.0.0.1" && client["id"].is_u64(), "{metric}");
        }
    }
}
