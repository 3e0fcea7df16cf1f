//! Traced messages that pass gateways.

use super::{DEST, ONLY, PARENT, SOON, client, events, publish, texts, trace};
use crate::Cx;
use crate::cases::peers::{self, route_to};
use crate::cases::server::accounts::answer;
use crate::cases::sites::{self, subscribed, with_system};
use crate::cases::superclusters::{called, gateway, port};
use crate::kit::{Raw, Server};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tokio::net::TcpListener;

crate::cases! {
    "server/msgtrace_test.go",
    cluster to_two_clusters => ["TestMsgTraceWithGateways"],
    wire a_cluster_that_does_not_trace => ["TestMsgTraceWithGatewayToOldServer"],
    cluster hops_form_a_tree => ["TestMsgTraceHops"],
    cluster streams_in_other_clusters => ["TestMsgTraceStreamExportWithSuperCluster"],
    cluster services_in_other_clusters => ["TestMsgTraceServiceImportWithSuperCluster"],
    cluster a_chain_of_services_over_every_link => ["TestMsgTraceResponsesServiceImport"],
}

const A: &str = "A { users: [{user: a, password: a}] }";

/// A client that is named after its user.
async fn listener(server: &Server, user: &str, subjects: &[&str]) -> Raw {
    subscribed(client(server, user, json!({"user": user, "pass": user})).await, subjects).await
}

/// Sends a message and reads `count` traces. The `held` servers stand still until the first trace has
/// come: upstream closes the way back through an import once all hops that it has counted so far have
/// answered, even if it is about to send more.
async fn send(tracer: &mut Raw, message: String, held: &[&Server], count: usize) -> Vec<Value> {
    held.iter().for_each(|server| server.signal(Signal::STOP));
    tracer.send(message).await;
    let mut all = vec![trace(tracer).await];
    held.iter().for_each(|server| server.signal(Signal::CONT));
    while all.len() < count {
        all.push(trace(tracer).await);
    }
    all
}

/// Publishes a traced message, and returns the traces of exactly `count` servers by their names. Each
/// hop that a server names must be the one by which the next server got the message.
async fn traced(
    tracer: &mut Raw,
    subject: &str,
    only: bool,
    held: &[&Server],
    count: usize,
) -> BTreeMap<String, Value> {
    let headers = if only { &[DEST, PARENT, ONLY][..] } else { &[DEST, PARENT] };
    let mut all = BTreeMap::new();
    for told in send(tracer, publish(subject, headers, "hello"), held, count).await {
        all.insert(told["server"]["name"].as_str().unwrap().to_owned(), told);
    }
    tracer.expect_nothing(SOON).await;
    assert_eq!(all.len(), count, "{all:?}");
    let hop = |told: &Value| told["request"]["header"]["Nats-Trace-Hop"][0].clone();
    for (name, told) in &all {
        let onward: Vec<_> = events(told, "eg").into_iter().filter(|eg| eg["kind"] != 0).collect();
        assert_eq!(told["hops"].as_u64().unwrap_or(0), onward.len() as u64, "{told}");
        let prefix = hop(told).as_str().map(|own| format!("{own}.")).unwrap_or_default();
        for (egress, number) in onward.iter().zip(1..) {
            let next = &all[egress["name"].as_str().unwrap()];
            let ingress = &events(next, "in")[0];
            assert!(
                egress["hop"] == format!("{prefix}{number}") && egress["hop"] == hop(next),
                "{all:?}"
            );
            assert!(ingress["name"] == **name && ingress["kind"] == egress["kind"], "{next}");
        }
    }
    all
}

/// The events of this type must be these, in any order and whatever their hops.
#[track_caller]
fn assert_events(told: &Value, kind: &str, expected: Value) {
    let mut seen = events(told, kind);
    seen.iter_mut().for_each(|event| drop(event.as_object_mut().unwrap().remove("hop")));
    assert_eq!(texts(&seen), texts(expected.as_array().unwrap()));
}

#[track_caller]
fn assert_ingress(told: &Value, account: &str, subject: &str) {
    let ingress = &events(told, "in")[0];
    assert!(ingress["acc"] == account && ingress["subj"] == subject, "{ingress}");
}

/// A subscriber has `count` messages on this subject, or none if the message was `only` traced.
async fn has_got(subscriber: &mut Raw, subject: &str, only: bool, count: usize) {
    for message in subscriber.read_msgs(if only { 0 } else { count }).await {
        assert_eq!((&*message.subject, &*message.payload), (subject, "hello"));
    }
    subscriber.flush().await;
}

async fn to_two_clusters(cx: Cx) {
    let (mut servers, mut known) = (Vec::new(), Vec::new());
    for name in ["A", "B", "C"] {
        let server = cx
            .server(&format!(
                "server_name: {name}\n{}{}",
                gateway(name, &known, ""),
                with_system(A)
            ))
            .await;
        server.allow_lost_peers();
        known.push((name, port(&server).await));
        servers.push(server);
    }
    let mut near = listener(&servers[0], "a", &["*.bar"]).await;
    let mut tracer = listener(&servers[0], "a", &["my.trace"]).await;
    let all: Vec<_> = servers.iter().collect();
    sites::settle(&all, "a").await;
    let mut far = [
        ("B", listener(&servers[1], "a", &["foo.* B1", "*.bar B2"]).await),
        ("C", listener(&servers[2], "a", &["foo.* C1", "*.bar C2"]).await),
    ];
    sites::settle(&all, "a").await;
    for only in [true, false] {
        let told = traced(&mut tracer, "foo.bar", only, &[], 3).await;
        told.values().for_each(|told| assert_ingress(told, "A", "foo.bar"));
        let own = json!({"kind": 0, "name": "a", "sub": "*.bar"});
        assert_events(
            &told["A"],
            "eg",
            json!([own, {"kind": 2, "name": "B"}, {"kind": 2, "name": "C"}]),
        );
        has_got(&mut near, "foo.bar", only, 1).await;
        for (name, subscriber) in &mut far {
            let member =
                |sub, n| json!({"kind": 0, "name": "a", "sub": sub, "queue": format!("{name}{n}")});
            assert_events(&told[*name], "eg", json!([member("foo.*", 1), member("*.bar", 2)]));
            assert_eq!(told[*name]["server"]["cluster"], *name);
            has_got(subscriber, "foo.bar", only, 2).await;
        }
    }
}

async fn a_cluster_that_does_not_trace(cx: Cx) {
    let old = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let block = gateway("A", &[("old", old.local_addr().unwrap().port())], "");
    let server = cx.server(&(block + &with_system(A))).await;
    server.allow_lost_peers();
    let mut old = called(&old, "old", json!({"proto": 2})).await;
    peers::settle(&mut old).await;
    let mut near = listener(&server, "a", &["foo"]).await;
    let mut tracer = listener(&server, "a", &["my.trace"]).await;
    for (headers, error) in
        [(&[DEST, ONLY][..], "Not delivered"), (&[DEST], "Message delivered but")]
    {
        tracer.send(publish("foo", headers, "hello")).await;
        let left = events(&trace(&mut tracer).await, "eg");
        let egress = left.iter().find(|egress| egress["kind"] == 2).expect("a gateway");
        assert!(left.len() == 2 && egress["name"] == "old", "{left:?}");
        assert!(egress["error"].as_str().unwrap().starts_with(error), "{egress}");
        has_got(&mut near, "foo", headers.contains(&ONLY), 1).await;
    }
    while !old.read_line().await.starts_with("HMSG A foo ") {}
    loop {
        match old.read_line().await.as_str() {
            "hello" => break,
            line => assert!(!line.contains(ONLY.0), "a message that was only traced came"),
        }
    }
}

async fn hops_form_a_tree(cx: Cx) {
    crate::exercises!("gap_areas", "10.4");
    crate::exercises!("events", "(Nats-Trace-Dest subject)");
    let [a1, a2, b1] = sites::start([&cx; 3], A, &["a"]).await;
    let leaf = async |name: &str, hub: &Server, seed: Option<&Server>| {
        let (cluster, routes) = (&name[..1], seed.map(route_to).unwrap_or_default());
        let block =
            format!("cluster {{ name: {cluster}, listen: '127.0.0.1:-1', routes: [{routes}] }}\n");
        sites::leaf(&cx, name, hub, &["a"], &(block + &with_system(A))).await
    };
    let (c1, d1) = (leaf("C1", &a1, None).await, leaf("D1", &b1, None).await);
    let c2 = leaf("C2", &a2, Some(&c1)).await;
    let e1 = leaf("E1", &c2, None).await;
    let e2 = leaf("E2", &c2, Some(&e1)).await;
    let mut tracer = listener(&a1, "a", &["my.trace"]).await;
    let mut subscribers = Vec::new();
    for server in [&a1, &a2, &b1, &c1, &c2, &d1, &e1, &e2] {
        subscribers.push(listener(server, "a", &["foo"]).await);
        sites::settle(&[&a1, server], "a").await;
    }
    let told = traced(&mut tracer, "foo", false, &[], 8).await;
    for (name, told) in &told {
        let onward: &[(u8, &str)] = match name.as_str() {
            "A1" => &[(1, "A2"), (2, "B1"), (4, "C1")],
            "A2" => &[(4, "C2")],
            "B1" => &[(4, "D1")],
            "C2" => &[(4, "E1"), (4, "E2")],
            _ => &[],
        };
        let onward = onward.iter().map(|(kind, name)| json!({"kind": kind, "name": name}));
        assert_events(
            told,
            "eg",
            onward.chain([json!({"kind": 0, "name": "a", "sub": "foo"})]).collect(),
        );
        assert_ingress(told, "A", "foo");
    }
    for subscriber in &mut subscribers {
        has_got(subscriber, "foo", false, 1).await;
    }
}

async fn streams_in_other_clusters(cx: Cx) {
    for allow in [true, false] {
        let import = format!("stream: {{account: A, subject: 'info.*.*'}}, allow_trace: {allow}");
        let accounts = format!(
            "A {{ users: [{{user: a, password: a}}], exports: [{{stream: 'info.*.*'}}] }}
            B {{ users: [{{user: b, password: b}}], imports: [{{{import}, to: 'B.$2.$1'}}] }}
            C {{ users: [{{user: c, password: c}}], imports: [{{{import}, to: 'C.$1.$2'}}] }}"
        );
        let servers = sites::start([&cx; 3], &accounts, &["a"]).await;
        let mut tracer = listener(&servers[0], "a", &["my.trace"]).await;
        let mut b = listener(&servers[1], "b", &["B.*.*"]).await;
        let mut c = listener(&servers[2], "c", &["C.> group"]).await;
        sites::settle(&servers.each_ref(), "a").await;
        for only in [true, false] {
            let told = traced(&mut tracer, "info.1.2", only, &[], 3).await;
            told.values().for_each(|told| assert_ingress(told, "A", "info.1.2"));
            assert_events(&told["A1"], "se", json!([]));
            assert_events(
                &told["A1"],
                "eg",
                json!([{"kind": 1, "name": "A2"}, {"kind": 2, "name": "B1"}]),
            );
            for (server, subscriber, to, mut egress) in [
                ("A2", &mut b, "B.2.1", json!({"name": "b", "acc": "B"})),
                ("B1", &mut c, "C.1.2", json!({"name": "c", "acc": "C", "queue": "group"})),
            ] {
                assert_events(&told[server], "se", json!([{"acc": egress["acc"], "to": to}]));
                (egress["kind"], egress["sub"]) = (json!(0), json!("info.*.*"));
                assert_events(&told[server], "eg", allow.then_some(egress).into_iter().collect());
                has_got(subscriber, to, only, 1).await;
            }
        }
    }
}

async fn services_in_other_clusters(cx: Cx) {
    for allow in [true, false] {
        let exports =
            format!("exports: [{{service: '*', allow_trace: {allow}}}], trace_dest: own.trace");
        let accounts = format!(
            "A {{ users: [{{user: a, password: a}}], {exports}, mappings: {{bar: mapped}} }}
            B {{ {exports}, imports: [{{service: {{account: A, subject: bar}}}}] }}
            C {{ users: [{{user: c, password: c}}], {exports} }}
            D {{ users: [{{user: d, password: d}}], trace_dest: own.trace, mappings: {{bat: baz}}, imports: [
                {{service: {{account: B, subject: bar}}, to: baz}}, {{service: {{account: C, subject: '*'}}}}] }}");
        let servers = sites::start([&cx; 3], &accounts, &["a", "c"]).await;
        let mut tracer = listener(&servers[0], "d", &["my.trace", "own.trace", "my.inbox"]).await;
        let mut services = [
            listener(&servers[1], "a", &["* group", "own.trace"]).await,
            listener(&servers[2], "c", &["baz", "own.trace"]).await,
        ];
        // The first request makes the subscriptions on which traces come back.
        for only in [None, Some(true), Some(false)] {
            for user in ["a", "c"] {
                sites::settle(&servers.each_ref(), user).await;
            }
            let Some(only) = only else {
                tracer.send("PUB bat my.inbox 0\r\n\r\n").await;
                for service in &mut services {
                    service.read_msg().await;
                }
                continue;
            };
            // A request that is only traced, and stops at the import, would get a 503 first.
            let subjects = if only && !allow { "bat" } else { "bat my.inbox" };
            let held = [&servers[1], &servers[2]];
            let told = traced(&mut tracer, subjects, only, &held, if allow { 3 } else { 1 }).await;
            assert_services(&told, allow);
            for service in &mut services {
                if !only {
                    let request = service.read_msg().await;
                    let headers = request.headers.as_ref().unwrap();
                    let dest =
                        format!("{}: {}", DEST.0, if allow { "_R_." } else { "trace disabled" });
                    assert!(headers.contains(PARENT.1) && headers.contains(&dest), "{headers}");
                    answer(service, &request, "done").await;
                    assert_eq!(tracer.read_msg().await.payload, "done");
                }
                service.flush().await;
            }
        }
        tracer.send(publish("bat my.inbox", &[DEST, ONLY], "")).await;
        let got = tracer.read_msgs(2).await;
        assert_eq!(got.iter().any(|message| message.subject == "my.inbox"), !allow, "{got:?}");
    }
}

fn assert_services(told: &BTreeMap<String, Value>, allow: bool) {
    assert_ingress(&told["A1"], "D", "bat");
    assert_events(&told["A1"], "sm", json!([{"to": "baz"}]));
    let imports = [("C", "baz", "baz"), ("B", "baz", "bar"), ("A", "bar", "mapped")];
    let imports = imports.map(|(acc, from, to)| json!({"acc": acc, "from": from, "to": to}));
    assert_events(&told["A1"], "si", json!(imports[..if allow { 3 } else { 2 }]));
    if !allow {
        return assert_events(&told["A1"], "eg", json!([]));
    }
    assert_events(&told["A1"], "eg", json!([{"kind": 1, "name": "A2"}, {"kind": 2, "name": "B1"}]));
    assert_ingress(&told["A2"], "A", "mapped");
    assert_events(
        &told["A2"],
        "eg",
        json!([{"kind": 0, "name": "a", "sub": "*", "queue": "group"}]),
    );
    assert_ingress(&told["B1"], "C", "baz");
    assert_events(&told["B1"], "eg", json!([{"kind": 0, "name": "c", "sub": "baz"}]));
}

/// C asks B, which asks A. A2 gets the request in both accounts, and each trace finds its way back.
async fn a_chain_of_services_over_every_link(cx: Cx) {
    let accounts = "A { users: [{user: a, password: a}], exports: [{service: 'a.>', allow_trace: true}] }
        B { users: [{user: b, password: b}], exports: [{service: 'b.>', allow_trace: true}]
            imports: [{service: {account: A, subject: 'a.>'}, to: 'b.>'}] }
        C { users: [{user: c, password: c}], imports: [{service: {account: B, subject: 'b.>'}, to: 'c.>'}] }";
    let [a1, a2, b1] = sites::start([&cx; 3], accounts, &["a", "b"]).await;
    let l1 = sites::leaf(&cx, "L1", &a2, &["a"], &with_system(A)).await;
    let l2 = sites::leaf(&cx, "L2", &a2, &["a"], &with_system(A)).await;
    let mut tracer = listener(&a1, "c", &["my.trace"]).await;
    let (places, mut services) = ([(&a2, "b"), (&b1, "a"), (&l1, "a"), (&l2, "a")], Vec::new());
    for (server, user) in places {
        services.push((listener(server, user, &[&format!("{user}.>")]).await, format!("{user}.1")));
        sites::settle(&[&a1, server], user).await;
    }
    // The first request makes the subscriptions on which traces come back.
    tracer.send("PUB c.1 nowhere 5\r\nhello\r\n").await;
    for ((service, subject), (server, user)) in services.iter_mut().zip(places) {
        has_got(service, subject, false, 1).await;
        sites::settle(&[&a1, server], user).await;
    }
    for headers in [&[DEST, ONLY][..], &[DEST]] {
        let (mut steps, mut hops_sent, mut hops_got) = (Vec::new(), Vec::new(), Vec::new());
        for told in send(&mut tracer, publish("c.1", headers, "hello"), &[&a2, &b1], 6).await {
            let (ingress, egress) = (&events(&told, "in")[0], events(&told, "eg"));
            let (name, header) = (&told["server"]["name"], &told["request"]["header"]);
            assert_eq!(
                header[DEST.0][0].as_str().unwrap().starts_with("_R_."),
                name != "A1",
                "{told}"
            );
            hops_got.extend(header["Nats-Trace-Hop"][0].as_str().map(|hop| json!({hop: name})));
            hops_sent.extend(
                egress.iter().filter_map(|to| Some(json!({to["hop"].as_str()?: to["name"]}))),
            );
            let imports: Vec<_> =
                events(&told, "si").iter().map(|import| import["to"].clone()).collect();
            steps.push(json!([
                ingress["name"],
                name,
                ingress["acc"],
                ingress["subj"],
                imports,
                egress.len()
            ]));
        }
        steps.sort_by_key(Value::to_string);
        let expected = json!([
            ["A1", "A2", "A", "a.1", [], 2],
            ["A1", "A2", "B", "b.1", [], 1],
            ["A1", "B1", "A", "a.1", [], 1],
            ["A2", "L1", "A", "a.1", [], 1],
            ["A2", "L2", "A", "a.1", [], 1],
            ["c", "A1", "C", "c.1", ["b.1", "a.1"], 3]
        ]);
        assert_eq!((json!(steps), texts(&hops_sent)), (expected, texts(&hops_got)));
        tracer.expect_nothing(SOON).await;
        for (service, subject) in &mut services {
            has_got(service, subject, headers.contains(&ONLY), 1).await;
        }
    }
}
