//! What monitoring, events and reloads say about gateways.

use super::members::{launch, member};
use crate::Cx;
use crate::cases::peers::route_to;
use crate::cases::server::accounts::enter;
use crate::cases::superclusters::{connected, gateway, knows, port};
use crate::kit::{PATIENCE, eventually, free_port};
use serde_json::{Value, json};

crate::cases! {
    "server/monitor_test.go",
    cluster connections_of_gateways => ["TestMonitorGatewayz"],
    cluster interest_of_accounts => ["TestMonitorGatewayzWithSubs"],
    wire the_configured_block => ["TestMonitorGateway", "TestMonitorGatewayReportItsOwnURLs"],
    cluster addresses_that_change => ["TestMonitorGatewayURLsUpdated"],
    wire reloads_leave_gateways => ["server/reload_test.go::TestConfigReloadNotPreventedByGateways"],
    cluster events_name_the_cluster => ["server/events_test.go::TestSystemAccountWithGateways"],
}

async fn connections_of_gateways(cx: Cx) {
    crate::exercises!("http_endpoints", "/gatewayz|gw_name");
    crate::exercises!("gap_areas", "11.7");
    let cluster =
        |routes: &str| format!("cluster {{ listen: '127.0.0.1:-1', routes: [{routes}] }}");
    let b1 = member(&cx, "B", &[], &cluster("")).await;
    let a = member(&cx, "A", &[("B", port(&b1).await)], "").await;
    connected(&a, 1, 1).await;
    let id = b1.varz().await["server_id"].clone();
    let gatewayz = a.json("/gatewayz").await;
    let outbound = &gatewayz["outbound_gateways"]["B"];
    assert_eq!((&outbound["configured"], &outbound["connection"]["name"]), (&json!(true), &id));
    assert_eq!(outbound["accounts"], Value::Null);
    assert_eq!(gatewayz["inbound_gateways"]["B"][0]["connection"]["name"], id);
    let b2 = member(&cx, "B", &[], &cluster(&route_to(&b1))).await;
    let c = member(&cx, "C", &[("B", port(&b1).await)], "").await;
    connected(&a, 2, 3).await;
    let gatewayz = a.json("/gatewayz").await;
    assert_eq!(gatewayz["outbound_gateways"]["C"]["configured"], false);
    let inbound = gatewayz["inbound_gateways"]["B"].as_array().unwrap();
    let names: Vec<_> = inbound.iter().map(|one| one["connection"]["name"].clone()).collect();
    assert!(names.contains(&id) && names.contains(&b2.varz().await["server_id"]));
    let only = a.json("/gatewayz?gw_name=B").await;
    assert_eq!(only["outbound_gateways"].as_object().unwrap().len(), 1);
    assert_eq!(only["inbound_gateways"].as_object().unwrap().len(), 1);
    drop(c);
    connected(&a, 1, 2).await;
}

async fn interest_of_accounts(cx: Cx) {
    crate::exercises!("http_endpoints", "/gatewayz|accs", "/gatewayz|acc_name", "/gatewayz|subs");
    let accounts = "accounts {
        A { users: [{user: a, password: a}] }, B { users: [{user: b, password: b}] } }";
    let b = member(&cx, "B", &[], accounts).await;
    let a = member(&cx, "A", &[("B", port(&b).await)], accounts).await;
    connected(&a, 1, 1).await;
    let (mut first, mut second) = (enter(&b, "a").await, enter(&b, "b").await);
    first.send("SUB foo 1\r\n").await;
    second.send("SUB foo 1\r\nSUB bar baz 2\r\n").await;
    knows(&a, "B", "A", "foo", true).await;
    knows(&a, "B", "B", "bar", true).await;
    for (query, names) in [("accs=1", &["$G", "A", "B"][..]), ("acc_name=B", &["B"])] {
        for subs in ["1", "detail"] {
            let gatewayz = a.json(&format!("/gatewayz?{query}&subs={subs}")).await;
            let accounts = gatewayz["outbound_gateways"]["B"]["accounts"].as_array().unwrap();
            let mut found: Vec<_> =
                accounts.iter().filter_map(|one| one["name"].as_str()).collect();
            found.sort_unstable();
            assert_eq!(found, names);
            let of = accounts.iter().find(|one| one["name"] == "B").unwrap();
            assert_eq!((&of["num_subs"], &of["num_queue_subs"]), (&json!(2), &json!(1)));
            let (list, detail) = (&of["subscriptions_list"], &of["subscriptions_list_detail"]);
            match subs {
                "1" => assert_eq!((list.as_array().unwrap().len(), detail), (2, &Value::Null)),
                _ => {
                    assert_eq!(*list, Value::Null);
                    let queues: Vec<_> =
                        detail.as_array().unwrap().iter().map(|sub| &sub["qgroup"]).collect();
                    assert!(queues.contains(&&json!("baz")) && queues.contains(&&Value::Null));
                }
            }
        }
    }
}

async fn the_configured_block(cx: Cx) {
    let (one, two) = (free_port(), free_port());
    let more = format!(
        "listen: '127.0.0.1:-1', authorization: {{ timeout: 1 }}, advertise: '127.0.0.1'
         connect_retries: 1
         gateways: [
            {{ name: A, urls: ['nats://127.0.0.1:{one}', 'nats://127.0.0.1:{two}'] }}
            {{ name: B, urls: ['nats://ivan:pwd@localhost:{one}', 'nats://localhost:{two}'] }}
         ]"
    );
    let server = launch(&cx, &format!("no_sys_acc: true\n{}", gateway("A", &[], &more))).await;
    let varz = server.varz().await;
    let mut block = varz["gateway"].clone();
    let remotes = block["gateways"].take();
    assert_eq!(
        block,
        json!({
            "name": "A", "host": "127.0.0.1", "port": port(&server).await, "auth_timeout": 1,
            "tls_timeout": 2, "advertise": "127.0.0.1", "connect_retries": 1, "gateways": null,
        })
    );
    let urls = |at: usize| {
        let urls = remotes[at]["urls"].as_array().unwrap().iter();
        let mut urls: Vec<_> = urls.map(|url| url.as_str().unwrap().to_owned()).collect();
        urls.sort();
        urls
    };
    let all = |host: &str| {
        let mut all = vec![format!("{host}:{one}"), format!("{host}:{two}")];
        all.sort();
        all
    };
    assert_eq!((urls(0), urls(1)), (all("127.0.0.1"), all("localhost")));
}

async fn addresses_that_change(cx: Cx) {
    let cluster =
        |routes: &str| format!("cluster {{ listen: '127.0.0.1:-1', routes: [{routes}] }}");
    let b1 = member(&cx, "B", &[], &cluster("")).await;
    let a = member(&cx, "A", &[("B", port(&b1).await)], "").await;
    connected(&a, 1, 1).await;
    let count = async |count: usize| {
        eventually(PATIENCE, async || {
            a.varz().await["gateway"]["gateways"][0]["urls"].as_array().map(Vec::len) == Some(count)
        })
        .await;
    };
    count(1).await;
    let b2 = member(&cx, "B", &[], &cluster(&route_to(&b1))).await;
    connected(&a, 1, 2).await;
    count(2).await;
    drop(b2);
    connected(&a, 1, 1).await;
    count(1).await;
}

async fn reloads_leave_gateways(cx: Cx) {
    let nobody = free_port();
    let config = |more: &str, timeout: u8| {
        let more = format!("authorization: {{ timeout: {timeout} }}\n{more}");
        format!("no_sys_acc: true\n{}", gateway("A", &[("B", nobody)], &more))
    };
    let server = launch(&cx, &config("", 5)).await;
    server.reload(&format!("{}max_payload: 100000\n", config("", 5))).await;
    let line = server.reload_refused(&config("", 3)).await;
    assert!(line.contains("config reload not supported for Gateway"), "{line}");
}

async fn events_name_the_cluster(cx: Cx) {
    let accounts = "system_account: SYS\naccounts {
        SYS { users: [{user: sys, password: sys}] }, F { users: [{user: f, password: f}] } }";
    let b = cx.server(&format!("{accounts}\n{}", gateway("B", &[], ""))).await;
    // A ends first, and B may call it again at once.
    b.allow_errors("Error connecting to implicit gateway");
    let remotes = [("B", port(&b).await)];
    let a = cx.server(&format!("{accounts}\n{}", gateway("A", &remotes, ""))).await;
    connected(&a, 1, 1).await;
    let mut system = enter(&a, "sys").await;
    system.send("SUB $SYS.ACCOUNT.F.CONNECT 1\r\nSUB $SYS.SERVER.*.STATSZ 2\r\n").await;
    knows(&b, "A", "SYS", "$SYS.ACCOUNT.F.CONNECT", true).await;
    let _client = enter(&b, "f").await;
    let next = async |system: &mut crate::kit::Raw, sid: &str| loop {
        let msg = system.read_msg().await;
        if msg.sid == sid {
            return serde_json::from_str::<Value>(&msg.payload).unwrap();
        }
    };
    let event = next(&mut system, "1").await;
    assert_eq!(event["server"]["id"], b.varz().await["server_id"]);
    assert_eq!(event["server"]["cluster"], "B");
    loop {
        let event = next(&mut system, "2").await;
        let gateways = &event["statsz"]["gateways"];
        if event["server"]["cluster"] == "B" && gateways[0]["inbound_connections"] == 1 {
            assert_eq!(gateways[0]["name"], "A");
            assert!(gateways[0]["gwid"].is_u64() && gateways[0]["sent"]["msgs"].is_u64());
            return;
        }
    }
}
