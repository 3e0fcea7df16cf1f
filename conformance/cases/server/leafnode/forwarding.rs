//! Messages and interest that must cross leaf connections, or must not.

use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::cases::leafs::{hub, is_told, joined, node, told, url};
use crate::cases::peers::{cluster, introduce, leaf, leaf_lines, other_server, settle};
use crate::cases::traffic::{barrier, crossing, log_in};
use crate::kit::Raw;
use serde_json::json;

crate::cases! {
    "server/leafnode_test.go",
    better a_message_that_is_imported_twice => "leaf-imports-twice",
    cluster a_traced_delivery_keeps_its_deliver_subject => [],
    cluster a_hub_that_refuses_is_passed_over => [],
    cluster wildcards_that_overlap_a_permission => [],
    wire a_form_feed_stays_in_its_subject => [],
    wire a_new_weight_does_not_withdraw_interest => [],
    cluster a_hub_cluster_tells_leaf_nodes_from_clients => [],
    wire older_routes_get_leaf_interest_without_origin => [],
}

const IMPORTS: &str = "accounts {
    X { users: [{user: x, password: x}], exports: [{stream: '>'}] }
    Y {
        users: [{user: y, password: y}]
        imports: [
            {stream: {account: X, subject: 'f.*'}, prefix: a}
            {stream: {account: X, subject: 'f.>'}, prefix: b}
            {stream: {account: X, subject: 'barrier.>'}}
        ]
    }
}";

async fn a_message_that_is_imported_twice(cx: Cx) {
    let hub = hub(&cx, "", IMPORTS).await;
    let edge = node(&cx, &format!("{{url: '{}'}}", url(&hub, "y:y@").await), "").await;
    let (mut from, mut to) = (log_in(hub.addr(), "x").await, log_in(edge.addr(), "").await);
    for subs in ["SUB a.> 1\r\nSUB b.> 2\r\n", "SUB a.> q 1\r\nSUB b.> r 2\r\n"] {
        to.send(subs).await;
        let mut subjects = crossing(&mut from, &mut to, &["f.1"]).await;
        subjects.sort();
        match cx.on_upstream() {
            true => assert_eq!(subjects.len(), 1),
            false => assert_eq!(subjects, ["a.f.1", "b.f.1"]),
        }
        to.send("UNSUB 1\r\nUNSUB 2\r\n").await;
    }
}

async fn a_traced_delivery_keeps_its_deliver_subject(cx: Cx) {
    crate::exercises!("gap_areas", "10.4");
    let config = "leafnodes { listen: '127.0.0.1:-1' }
        accounts { X { users: [{user: x, password: x}], msg_trace: {dest: traces} } }";
    let hub = cx.server(config).await;
    let remote = format!("{{url: '{}'}}", url(&hub, "x:x@").await);
    let store = cx.server(&format!("{ON}\nleafnodes {{ remotes: [{remote}] }}")).await;
    store.allow_lost_peers();
    let edge = node(&cx, &remote, "").await;
    let mut js = Js::new(&store).await;
    js.create("S", json!({"subjects": ["stored"]})).await;
    let parent = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01";
    js.publish("stored", &format!("traceparent: {parent}\r\n"), "hi").await;
    let mut to = log_in(edge.addr(), "").await;
    to.send("SUB deliver 1\r\n").await;
    told(&store, "deliver", true).await;
    let consumer = json!({"stream_name": "S", "config": {"deliver_subject": "deliver"}});
    js.ask("CONSUMER.CREATE.S", consumer).await;
    assert_eq!(to.read_msg().await.brief(), "stored 1 hi");
}

async fn a_hub_that_refuses_is_passed_over(cx: Cx) {
    crate::exercises!("gap_areas", "12.3");
    let refusing = hub(&cx, "", "authorization { user: z, password: z }").await;
    refusing.allow_errors("authentication error");
    let open = hub(&cx, "", "").await;
    let (first, second) = (url(&refusing, "").await, url(&open, "").await);
    let remote = format!("{{no_randomize: true, urls: ['{first}', '{second}']}}");
    let edge = node(&cx, &remote, "").await;
    edge.allow_errors("Leafnode Error 'Authorization Violation'");
    joined(&open, 1).await;
}

async fn wildcards_that_overlap_a_permission(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    let users = "accounts { X { users: [
        {user: x, password: x}
        {user: l, password: l, permissions: {
            publish: ['*.a', 'barrier.>'], subscribe: ['*.a', 'barrier.>']
        }}
    ] } }";
    let hub = hub(&cx, "", users).await;
    let edge = node(&cx, &format!("{{url: '{}'}}", url(&hub, "l:l@").await), "").await;
    let (mut inner, mut outer) = (log_in(hub.addr(), "x").await, log_in(edge.addr(), "").await);
    outer.send("SUB f.* 1\r\n").await;
    assert_eq!(crossing(&mut inner, &mut outer, &["f.a", "f.b"]).await, ["f.a"]);
    inner.send("SUB g.> 1\r\n").await;
    assert_eq!(crossing(&mut outer, &mut inner, &["g.a", "g.b"]).await, ["g.a"]);
}

async fn a_form_feed_stays_in_its_subject(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    let hub = hub(&cx, "", "").await;
    let mut to = log_in(hub.addr(), "").await;
    to.send("SUB secret 1\r\n").await;
    to.flush().await;
    let mut from = leaf(&hub, json!({"name": "edge"})).await;
    from.send("LMSG \x0csecret 2\r\nno\r\nLMSG \x0c 0\r\n\r\nLMSG secret 3\r\nyes\r\n").await;
    assert_eq!(to.read_msg().await.payload, "yes");
}

async fn a_new_weight_does_not_withdraw_interest(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    let hub = hub(&cx, "", IMPORTS).await;
    let mut exporter = leaf(&hub, json!({"name": "x", "user": "x", "pass": "x"})).await;
    let mut importer = leaf(&hub, json!({"name": "y", "user": "y", "pass": "y"})).await;
    settle(&mut exporter).await;
    importer.send("LS+ a.f.1 q 1\r\n").await;
    assert_eq!(leaf_lines(&mut exporter, 1).await, ["LS+ f.1 q 1"]);
    // Nor does a reload, which replaces the imports.
    hub.signal(rustix::process::Signal::HUP);
    hub.log_line("Reloaded server configuration").await;
    importer.send("LS+ a.f.1 q 2\r\nLS+ a.f.2\r\n").await;
    let mut line = String::new();
    while line != "LS+ f.2" {
        line = exporter.read_line().await;
        assert!(!line.starts_with("LS-"), "{line}");
    }
}

async fn a_hub_cluster_tells_leaf_nodes_from_clients(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes|isolate_leafnode_interest");
    let block = "leafnodes { listen: '127.0.0.1:-1', isolate_leafnode_interest: true }";
    let hubs = cluster(&cx, 2, block).await;
    for hub in &hubs {
        hub.allow_lost_peers();
    }
    let far = node(&cx, &format!("{{url: '{}'}}", url(&hubs[0], "").await), "").await;
    let near = node(&cx, &format!("{{url: '{}'}}", url(&hubs[1], "").await), "").await;
    let mut outside = log_in(far.addr(), "").await;
    let mut inside = log_in(hubs[1].addr(), "").await;
    let mut from = log_in(hubs[1].addr(), "").await;
    outside.send("SUB private 1\r\nSUB jobs q 2\r\n").await;
    inside.send("SUB jobs q 1\r\n").await;
    barrier(&mut from, &mut outside).await;
    // Members of the hub cluster come before those of its leaf nodes.
    assert_eq!(crossing(&mut from, &mut inside, &["jobs"; 40]).await.len(), 40);
    barrier(&mut log_in(near.addr(), "").await, &mut inside).await;
    assert!(!is_told(&near, "private").await);
}

/// The next line of a route about the subject `jobs`.
async fn about_jobs(route: &mut Raw) -> String {
    loop {
        let line = route.read_line().await;
        if line.contains(" jobs") {
            return line;
        }
    }
}

async fn older_routes_get_leaf_interest_without_origin(cx: Cx) {
    crate::exercises!("gap_areas", "12.6");
    for (ln, comes, goes) in [(true, "LS+ _", "LS- _"), (false, "RS+", "RS-")] {
        let hub = hub(&cx, "", "cluster { name: C, listen: '127.0.0.1:-1', pool_size: -1 }").await;
        let mut route = other_server(&hub, "R").await;
        introduce(&mut route, "R", json!({"lnoc": true, "lnocu": true, "ln": ln})).await;
        settle(&mut route).await;
        let mut edge = leaf(&hub, json!({"name": "edge"})).await;
        edge.send("LS+ jobs q 2\r\n").await;
        assert_eq!(about_jobs(&mut route).await, format!("{comes} $G jobs q 2"));
        edge.send("LS- jobs q\r\n").await;
        assert_eq!(about_jobs(&mut route).await, format!("{goes} $G jobs q"));
    }
}
