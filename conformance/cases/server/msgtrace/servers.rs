//! Traced messages that pass several servers.

use super::{DEST, ONLY, SOON, client, events, listen, publish, sorted, texts, trace, user};
use crate::Cx;
use crate::cases::peers::{
    formed, introduce, knows, leaf, leaf_port, other_server, route_to, settle,
};
use crate::kit::{PATIENCE, Raw, Server, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/msgtrace_test.go",
    cluster through_a_route => ["TestMsgTraceWithRoutes", "TestMsgTraceConnName"],
    wire servers_that_do_not_trace => ["TestMsgTraceWithRouteToOldServer", "TestMsgTraceWithLeafNodeToOldServer"],
    cluster to_leaf_nodes_and_back => ["TestMsgTraceWithLeafNode", "TestMsgTraceWithLeafNodeDaisyChain"],
    cluster services_behind_a_leaf_node => ["TestMsgTraceServiceImportWithLeafNodeHub"],
    cluster services_on_a_leaf_node => ["TestMsgTraceServiceImportWithLeafNodeLeaf"],
    cluster streams_and_leaf_nodes => ["TestMsgTraceStreamExportWithLeafNode_Hub", "TestMsgTraceStreamExportWithLeafNode_Leaf"],
    cluster traces_of_requests_come_back => ["TestMsgTraceResponsesServiceImportDifferentOrder", "TestMsgTraceResponsesServiceImportPermissions"],
    cluster the_account_of_old_traces => ["TestMsgTraceRejectsOriginAccountHeader"],
    wire leaf_nodes_trace_where_they_may => ["TestMsgTraceLeafNodeRequiresPublishPermissionForTraceDest"],
}

/// A server of a cluster with this name.
async fn member(cx: &Cx, name: &str, first: Option<&Server>, more: &str) -> Server {
    let routes = first.map(route_to).unwrap_or_default();
    let config = format!(
        "server_name: {name}\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}] }}\n{more}"
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    server
}

/// A leaf node of this name: `remote` is the user at the hub, and the account here.
async fn spoke(
    cx: &Cx,
    name: &str,
    hub: &Server,
    (login, account): (&str, &str),
    more: &str,
) -> Server {
    let port = leaf_port(hub).await;
    let account = if account.is_empty() { String::new() } else { format!(", account: {account}") };
    let config = format!(
        "server_name: {name}\nleafnodes {{ listen: '127.0.0.1:-1', remotes: [
            {{ url: 'nats://{login}127.0.0.1:{port}'{account} }}] }}\n{more}"
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    server
}

/// Waits until a server's leaf connections want a subject.
async fn wanted(server: &Server, subject: &str) {
    let quoted = format!("\"{subject}\"");
    eventually(PATIENCE, async || {
        server.json("/leafz?subs=1").await["leafs"].to_string().contains(&quoted)
    })
    .await;
}

/// The next traces, by the names of their servers.
async fn traces(c: &mut Raw, count: usize) -> std::collections::BTreeMap<String, Value> {
    let mut all = std::collections::BTreeMap::new();
    for _ in 0..count {
        let told = trace(c).await;
        let server = told["server"]["name"].as_str().unwrap().to_owned();
        assert!(all.insert(server, told).is_none(), "{all:?}");
    }
    all
}

async fn through_a_route(cx: Cx) {
    trace_between([&cx; 2]).await;
}

/// Traces messages from one server to the other.
pub(crate) async fn trace_between([one, two]: [&Cx; 2]) {
    let accounts = "accounts { A { users: [{ user: a, password: pwd }] }, B {} }";
    let first = member(one, "A", None, accounts).await;
    let second = member(two, "B", Some(&first), accounts).await;
    let servers = [first, second];
    formed(&servers).await;
    let [first, second] = &servers;
    let mut far = user(second, "a", "sub2").await;
    listen(&mut far, &["foo"]).await;
    knows(first, "foo", true).await;
    let mut near = user(first, "a", "sub1").await;
    listen(&mut near, &["foo"]).await;
    let mut tracer = user(first, "a", "tracer").await;
    listen(&mut tracer, &["my.trace"]).await;
    knows(second, "my.trace", true).await;
    for only in [true, false] {
        let headers = if only { &[DEST, ONLY][..] } else { &[DEST] };
        tracer.send(publish("foo", headers, "hello!")).await;
        let told = traces(&mut tracer, 2).await;
        assert_eq!(told["A"]["hops"], 1);
        let expected = [
            json!({"kind": 0, "name": "sub1", "sub": "foo"}),
            json!({"kind": 1, "name": "B", "hop": "1"}),
        ];
        assert_eq!(sorted(&told["A"], "eg"), texts(&expected));
        assert_eq!(told["B"]["request"]["header"]["Nats-Trace-Hop"], json!(["1"]));
        let came = json!({"kind": 1, "name": "A", "acc": "A", "subj": "foo"});
        assert_eq!(events(&told["B"], "in"), [came]);
        let left = json!({"kind": 0, "name": "sub2", "sub": "foo"});
        assert_eq!(events(&told["B"], "eg"), [left]);
        for subscriber in [&mut near, &mut far] {
            if !only {
                assert_eq!(subscriber.read_msg().await.payload, "hello!");
            }
            subscriber.flush().await;
        }
    }
}

/// They get messages that are delivered, and none that are only traced.
async fn servers_that_do_not_trace(cx: Cx) {
    let config =
        "cluster { name: C, listen: '127.0.0.1:-1' }\nleafnodes { listen: '127.0.0.1:-1' }";
    let server = cx.server(config).await;
    server.allow_lost_peers();
    let mut route = other_server(&server, "old").await;
    introduce(&mut route, "old", json!({})).await;
    route.send("RS+ $G foo\r\n").await;
    settle(&mut route).await;
    let options = json!({"verbose": false, "headers": true, "name": "leaf", "protocol": 1});
    let mut leaf = leaf(&server, options).await;
    leaf.send("LS+ bar\r\n").await;
    settle(&mut leaf).await;
    let mut tracer = client(&server, "", json!({})).await;
    listen(&mut tracer, &["my.trace"]).await;
    for (other, subject, kind, name) in
        [(&mut route, "foo", 1, "old"), (&mut leaf, "bar", 4, "leaf")]
    {
        for only in [true, false] {
            let headers = if only { &[DEST, ONLY][..] } else { &[DEST] };
            tracer.send(publish(subject, headers, "hello")).await;
            let left = events(&trace(&mut tracer).await, "eg");
            assert_eq!((&left[0]["kind"], &left[0]["name"]), (&json!(kind), &json!(name)));
            let error = left[0]["error"].as_str().unwrap();
            let what = if only { "Not delivered" } else { "Message delivered but" };
            assert!(error.starts_with(what), "{error}");
            assert!(error.contains("remote does not support message tracing"), "{error}");
        }
        // Only the second one came.
        let mut line = String::new();
        while !line.starts_with("HMSG ") {
            line = other.read_line().await;
        }
        let mut rest = Vec::new();
        while rest.last().is_none_or(|line| line != "hello") {
            rest.push(other.read_line().await);
        }
        assert!(!rest.contains(&"Nats-Trace-Only: true".to_owned()), "{rest:?}");
    }
}

async fn to_leaf_nodes_and_back(cx: Cx) {
    let hub = "server_name: A\naccounts { A { users: [{ user: a, password: pwd }] } }\n\
               leafnodes { listen: '127.0.0.1:-1' }";
    let hub = cx.server(hub).await;
    hub.allow_lost_peers();
    let accounts = |name: &str, user: &str| {
        format!("accounts {{ {name} {{ users: [{{ user: {user}, password: pwd }}] }} }}")
    };
    let middle = spoke(&cx, "B", &hub, ("a:pwd@", "B"), &accounts("B", "b")).await;
    let end = spoke(&cx, "C", &middle, ("b:pwd@", "C"), &accounts("C", "c")).await;
    let mut last = user(&end, "c", "sub2").await;
    last.send("SUB foo.bar group 1\r\n").await;
    last.flush().await;
    wanted(&hub, "foo.bar").await;
    let mut between = user(&middle, "b", "sub1").await;
    listen(&mut between, &["foo.*"]).await;
    wanted(&hub, "foo.*").await;
    let mut tracer = user(&hub, "a", "Tracer").await;
    listen(&mut tracer, &["my.trace"]).await;
    wanted(&end, "my.trace").await;
    for headers in [&[DEST, ONLY][..], &[DEST]] {
        tracer.send(publish("foo.bar", headers, "hello!")).await;
        let told = traces(&mut tracer, 3).await;
        assert_eq!(events(&told["A"], "eg"), [json!({"kind": 4, "name": "B", "hop": "1"})]);
        let came = json!({"kind": 4, "name": "A", "acc": "B", "subj": "foo.bar"});
        assert_eq!(events(&told["B"], "in"), [came]);
        let expected = [
            json!({"kind": 0, "name": "sub1", "sub": "foo.*"}),
            json!({"kind": 4, "name": "C", "hop": "1.1"}),
        ];
        assert_eq!(sorted(&told["B"], "eg"), texts(&expected));
        assert_eq!(told["C"]["request"]["header"]["Nats-Trace-Hop"], json!(["1.1"]));
        let left = json!({"kind": 0, "name": "sub2", "sub": "foo.bar", "queue": "group"});
        assert_eq!(events(&told["C"], "eg"), [left]);
    }
    for subscriber in [&mut between, &mut last] {
        assert_eq!(subscriber.read_msg().await.payload, "hello!");
        subscriber.flush().await;
    }
    // From a leaf node to its hub.
    let mut up = user(&hub, "a", "up").await;
    listen(&mut up, &["up"]).await;
    wanted(&middle, "up").await;
    let mut tracer = user(&middle, "b", "").await;
    listen(&mut tracer, &["own.trace"]).await;
    wanted(&hub, "own.trace").await;
    tracer.send(publish("up", &[("Nats-Trace-Dest", "own.trace")], "hi")).await;
    let told = traces(&mut tracer, 2).await;
    assert_eq!(events(&told["B"], "eg"), [json!({"kind": 4, "name": "A", "hop": "1"})]);
    assert_eq!(events(&told["A"], "in")[0]["name"], "B");
    assert_eq!(up.read_msg().await.payload, "hi");
}

async fn services_behind_a_leaf_node(cx: Cx) {
    let hub = "server_name: S1\naccounts {
        A { users: [{ user: a, password: pwd }], exports: [{ service: '>', allow_trace: true }], mappings = { bar: bozo } }
        B { imports: [{ service: { account: A, subject: '>' } }], exports: [{ service: '>', allow_trace: true }] }
        D { users: [{ user: d, password: pwd }], mappings = { bat: baz }
            imports: [{ service: { account: B, subject: bar }, to: baz }] } }
        leafnodes { listen: '127.0.0.1:-1' }";
    let hub = cx.server(hub).await;
    hub.allow_lost_peers();
    let leaf = spoke(&cx, "S2", &hub, ("d:pwd@", ""), "").await;
    let mut service = user(&hub, "a", "ServiceA").await;
    service.send("SUB * group 1\r\n").await;
    service.flush().await;
    wanted(&leaf, "bat").await;
    let mut asker = client(&leaf, "Requestor", json!({})).await;
    listen(&mut asker, &["my.trace", "answers"]).await;
    wanted(&hub, "my.trace").await;
    wanted(&hub, "answers").await;
    for only in [true, false] {
        let headers = if only { &[DEST, ONLY][..] } else { &[DEST] };
        asker.send(publish("bat answers", headers, "hello")).await;
        let told = traces(&mut asker, 2).await;
        assert_eq!(events(&told["S2"], "eg"), [json!({"kind": 4, "name": "S1", "hop": "1"})]);
        let came = json!({"kind": 4, "name": "S2", "acc": "D", "subj": "bat"});
        assert_eq!(events(&told["S1"], "in"), [came]);
        assert_eq!(events(&told["S1"], "sm"), [json!({"to": "baz"})]);
        let imports = [
            json!({"acc": "B", "from": "baz", "to": "bar"}),
            json!({"acc": "A", "from": "bar", "to": "bozo"}),
        ];
        assert_eq!(events(&told["S1"], "si"), imports);
        let left = json!({"kind": 0, "name": "ServiceA", "acc": "A", "sub": "*", "queue": "group"});
        assert_eq!(events(&told["S1"], "eg"), [left]);
        if !only {
            let request = service.read_msg().await;
            service.send(format!("PUB {} 2\r\nok\r\n", request.reply.unwrap())).await;
            assert_eq!(asker.read_msg().await.payload, "ok");
        }
        service.flush().await;
    }
}

async fn services_on_a_leaf_node(cx: Cx) {
    let hub = "server_name: S1\naccounts {
        A { users: [{ user: a, password: pwd }], exports: [{ service: bar, allow_trace: true }] }
        B { users: [{ user: b, password: pwd }], imports: [{ service: { account: A, subject: bar }, to: baz }] } }
        leafnodes { listen: '127.0.0.1:-1' }";
    let hub = cx.server(hub).await;
    hub.allow_lost_peers();
    let accounts = "accounts { A { users: [{ user: a, password: pwd }] } }";
    let leaf = spoke(&cx, "S2", &hub, ("a:pwd@", "A"), accounts).await;
    let mut service = user(&leaf, "a", "ServiceA").await;
    listen(&mut service, &["bar"]).await;
    wanted(&hub, "bar").await;
    let mut asker = user(&hub, "b", "Requestor").await;
    listen(&mut asker, &["my.trace", "answers"]).await;
    for only in [true, false] {
        let headers = if only { &[DEST, ONLY][..] } else { &[DEST] };
        asker.send(publish("baz answers", headers, "hello")).await;
        let told = traces(&mut asker, 2).await;
        let import = json!({"acc": "A", "from": "baz", "to": "bar"});
        assert_eq!(events(&told["S1"], "si"), [import]);
        let left = json!({"kind": 4, "name": "S2", "acc": "A", "hop": "1"});
        assert_eq!(events(&told["S1"], "eg"), [left]);
        let came = json!({"kind": 4, "name": "S1", "acc": "A", "subj": "bar"});
        assert_eq!(events(&told["S2"], "in"), [came]);
        let left = json!({"kind": 0, "name": "ServiceA", "sub": "bar"});
        assert_eq!(events(&told["S2"], "eg"), [left]);
        if !only {
            let request = service.read_msg().await;
            service.send(format!("PUB {} 2\r\nok\r\n", request.reply.unwrap())).await;
            assert_eq!(asker.read_msg().await.payload, "ok");
        }
        service.flush().await;
    }
}

async fn streams_and_leaf_nodes(cx: Cx) {
    let sharing = "accounts {
        A { users: [{ user: a, password: pwd }], exports: [{ stream: 'info.*.*.>' }] }
        B { users: [{ user: b, password: pwd }]
            imports: [{ stream: { account: A, subject: 'info.*.*.>' }, to: 'B.info.$2.$1.>', allow_trace: true }] } }";
    let other = "accounts { X { users: [{ user: x, password: pwd }] } }";
    // The accounts are on the hub, and then on the leaf node.
    for on_hub in [true, false] {
        let (above, below) = if on_hub { (sharing, other) } else { (other, sharing) };
        let config = format!("server_name: S1\nleafnodes {{ listen: '127.0.0.1:-1' }}\n{above}");
        let hub = cx.server(&config).await;
        hub.allow_lost_peers();
        let remote = if on_hub { ("a:pwd@", "X") } else { ("x:pwd@", "A") };
        let leaf = spoke(&cx, "S2", &hub, remote, below).await;
        let (far, near) = if on_hub { (&hub, &leaf) } else { (&leaf, &hub) };
        let mut reader = user(far, "b", "sub1").await;
        listen(&mut reader, &["B.info.*.*.>"]).await;
        wanted(near, "info.*.*.>").await;
        let mut tracer = user(near, "x", "Tracer").await;
        listen(&mut tracer, &["my.trace"]).await;
        wanted(far, "my.trace").await;
        let (own, there) = if on_hub { ("S2", "S1") } else { ("S1", "S2") };
        for headers in [&[DEST, ONLY][..], &[DEST]] {
            tracer.send(publish("info.11.22.bar", headers, "hello")).await;
            let told = traces(&mut tracer, 2).await;
            let left = json!({"kind": 4, "name": there, "hop": "1"});
            assert_eq!(events(&told[own], "eg"), [left]);
            let export = json!({"acc": "B", "to": "B.info.22.11.bar"});
            assert_eq!(events(&told[there], "se"), [export]);
            let left = json!({"kind": 0, "name": "sub1", "acc": "B", "sub": "info.*.*.>"});
            assert_eq!(events(&told[there], "eg"), [left]);
        }
        assert_eq!(reader.read_msg().await.subject, "B.info.22.11.bar");
        reader.flush().await;
    }
}

/// Other servers answer with their traces as services do, as far as routes let them.
async fn traces_of_requests_come_back(cx: Cx) {
    let config = |answers: &str| {
        format!(
            "accounts {{
                A {{ users: [{{ user: a, password: pwd, permissions {{ publish: 'a.>', allow_responses: true }} }}]
                    exports: [{{ service: 'a.>', allow_trace: true }}] }}
                B {{ users: [{{ user: b, password: pwd, permissions {{ publish: ['b.>', my.trace] }} }}]
                    imports: [{{ service: {{ account: A, subject: 'a.>' }}, to: 'b.>' }}] }} }}
            cluster {{ name: C, listen: '127.0.0.1:-1', permissions {{ publish: ['a.>', 'b.>', my.trace{answers}] }}, "
        )
    };
    let first = |answers: &str| format!("server_name: A\n{} }}", config(answers));
    let own = cx.server(&first(", \"_R_.>\"")).await;
    own.allow_errors("Route Error 'Permissions Violation for Publish");
    own.allow_lost_peers();
    let routes = format!("routes: [{}] }}", route_to(&own));
    let second = |answers: &str| format!("server_name: B\n{}{routes}", config(answers));
    let other = cx.server(&second(", \"_R_.>\"")).await;
    other.allow_lost_peers();
    other.allow_errors("Publish Violation");
    let servers = [own, other];
    formed(&servers).await;
    let [own, other] = &servers;
    let mut service = user(other, "a", "Service").await;
    listen(&mut service, &["a.>"]).await;
    knows(own, "a.>", true).await;
    let mut asker = user(own, "b", "Requestor").await;
    listen(&mut asker, &["my.trace", "answers"]).await;
    asker.send(publish("b.1 answers", &[DEST], "request")).await;
    let told = traces(&mut asker, 2).await;
    assert_eq!(events(&told["A"], "si"), [json!({"acc": "A", "from": "b.1", "to": "a.1"})]);
    assert_eq!(events(&told["A"], "eg"), [json!({"kind": 1, "name": "B", "hop": "1"})]);
    assert_eq!(events(&told["B"], "in")[0]["subj"], "a.1");
    let dest = told["B"]["request"]["header"]["Nats-Trace-Dest"][0].as_str().unwrap();
    assert!(dest.starts_with("_R_."), "{dest}");
    assert_eq!(events(&told["B"], "eg")[0]["name"], "Service");
    let request = service.read_msg().await;
    service.send(format!("PUB {} 2\r\nok\r\n", request.reply.unwrap())).await;
    assert_eq!(asker.read_msg().await.payload, "ok");
    own.reload(&first("")).await;
    other.reload(&second("")).await;
    asker.send(publish("b.1 answers", &[DEST], "request")).await;
    other.log_line("Publish Violation").await;
    service.expect_nothing(SOON).await;
}

/// A header of earlier versions, by which one account could trace in another.
async fn the_account_of_old_traces(cx: Cx) {
    let accounts =
        "accounts { A { users: [{ user: a, password: pwd }], trace_dest: my.trace }, B {} }";
    let first = member(&cx, "A", None, accounts).await;
    let second = member(&cx, "B", Some(&first), accounts).await;
    let servers = [first, second];
    formed(&servers).await;
    let [first, second] = &servers;
    first.allow_errors("Nats-Trace-Origin-Account");
    let mut near = user(first, "a", "").await;
    listen(&mut near, &["foo", "my.trace"]).await;
    let mut far = user(second, "a", "").await;
    listen(&mut far, &["foo", "my.trace"]).await;
    knows(first, "foo", true).await;
    knows(second, "my.trace", true).await;
    let old = ("Nats-Trace-Origin-Account", "B");
    let mut publisher = user(first, "a", "").await;
    for (asks, only) in [(DEST, true), (DEST, false), (super::PARENT, true), (super::PARENT, false)]
    {
        let from = first.log().len();
        let headers = if only { &[old, asks, ONLY][..] } else { &[old, asks] };
        publisher.send(publish("foo", headers, "hello")).await;
        first.log_line_from(from, "Message tracing disabled because of header").await;
        let delivered = asks != DEST || !only;
        for subscriber in [&mut near, &mut far] {
            if delivered {
                let headers = subscriber.read_msg().await.headers.unwrap();
                assert!(headers.contains("Nats-Trace-Dest: trace disabled\r\n"), "{headers}");
                assert!(headers.contains("Nats-Trace-Origin-Account: B\r\n"), "{headers}");
            }
        }
    }
    near.expect_nothing(SOON).await;
    far.expect_nothing(SOON).await;
}

async fn leaf_nodes_trace_where_they_may(cx: Cx) {
    let server = cx
        .server(
            "accounts { A { users: [ { user: a, password: pwd }
                { user: leaf, password: pwd, permissions: { publish: [pub.ok, trace.ok], subscribe: '>' } } ] } }
             leafnodes { listen: '127.0.0.1:-1' }",
        )
        .await;
    server.allow_errors("Publish Violation");
    let mut sub = user(&server, "a", "").await;
    listen(&mut sub, &["secret.trace", "trace.ok"]).await;
    let options = json!({"user": "leaf", "pass": "pwd", "headers": true, "name": "L"});
    let mut other = leaf(&server, options).await;
    settle(&mut other).await;
    for dest in ["secret.trace", "trace.ok"] {
        let message = publish("pub.ok", &[("Nats-Trace-Dest", dest), ONLY], "hello");
        other.send(message.replace("HPUB", "HMSG")).await;
    }
    assert_eq!(sub.read_msg().await.subject, "trace.ok");
    let line = server.log_line("Publish Violation").await;
    assert!(line.contains("secret.trace"), "{line}");
}
