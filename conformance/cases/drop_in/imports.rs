//! Messages arrive once, whichever imports, leaf nodes and gateways lie on their way.
//! `tests/topologies` tries many more arrangements on this server.

use crate::Cx;
use crate::cases::leafs::{client, hub, joined, node, told, url};
use crate::cases::peers::{cluster, formed, route_to};
use crate::cases::superclusters::{knows, pair};
use crate::kit::{PATIENCE, Raw, Server, eventually};
use std::time::Duration;

crate::cases! {
    "",
    better an_import_on_both_sides_delivers_once => "shared-imports",
    cluster an_import_on_both_sides_asks_the_hub_once => [],
    cluster a_denied_way_leaves_the_other_one => [],
    cluster an_import_of_the_hub_leads_back_to_a_leaf_cluster => [],
    better an_import_of_the_leaf_node_serves_the_hub => "leaf-import-for-hub",
    better a_leaf_cluster_on_two_clusters_gets_one_copy => "leaf-cluster-over-gateways",
    better a_leaf_node_learns_that_nobody_serves_an_import => "no-responders-behind-leaf",
    cluster a_responder_on_the_leaf_node_is_waited_for => [],
    cluster a_denied_queue_group_leaves_the_other_way => [],
    cluster isolated_leaf_nodes_serve_each_other => [],
    cluster wide_imports_carry_renamed_jetstream_subjects => [],
    cluster an_event_with_a_copied_header_arrives => [],
    wire a_relayed_request_concerns_two_accounts => [],
    wire an_imported_message_enters_no_service_import => [],
    better a_relayed_message_reaches_the_importers_of_a_stream => "service-then-stream",
}

const QUIET: Duration = Duration::from_millis(200);
const IMPORTS: &str = "imports: [{stream: {account: A, subject: ev}}, \
                       {service: {account: A, subject: svc}, to: ask}]";

/// `A` exports the stream `ev` and the service `svc`; `B` has these imports.
fn accounts(imports: &str) -> String {
    format!(
        "accounts {{
            A {{ users: [{{user: A, password: A}}], exports: [{{stream: ev}}, {{service: svc}}] }}
            B {{ users: [{{user: B, password: B}}], {imports} }}
        }}"
    )
}

/// A hub and a leaf node with a connection for each account. `remote` goes into the remote of `A`.
async fn linked(cx: &Cx, on_hub: &str, remote: &str, on_leaf: &str) -> [Server; 2] {
    let hub = hub(cx, "", on_hub).await;
    let leaf = leaf_of(cx, &hub, remote, on_leaf).await;
    [hub, leaf]
}

async fn leaf_of(cx: &Cx, hub: &Server, remote: &str, config: &str) -> Server {
    let (a, b) = (url(hub, "A:A@").await, url(hub, "B:B@").await);
    let remotes = format!("{{url: '{a}', account: A, {remote}}}, {{url: '{b}', account: B}}");
    let leaf = node(cx, &remotes, config).await;
    joined(&leaf, 2).await;
    leaf
}

async fn subscriber(server: &Server, user: &str, subject: &str) -> Raw {
    let mut subscriber = client(server, user).await;
    subscriber.send(format!("SUB {subject} 1\r\n")).await;
    subscriber.flush().await;
    subscriber
}

async fn gets(subscriber: &mut Raw, copies: usize) {
    subscriber.read_msgs(copies).await;
    subscriber.expect_nothing(QUIET).await;
}

async fn an_import_on_both_sides_delivers_once(cx: Cx) {
    let [hub, leaf] = linked(&cx, &accounts(IMPORTS), "", &accounts(IMPORTS)).await;
    let copies = if cx.on_upstream() { 2 } else { 1 };
    for (exporter, importer) in [(&hub, &leaf), (&leaf, &hub)] {
        let mut a = subscriber(exporter, "A", "svc").await;
        let mut b = subscriber(importer, "B", "ev").await;
        told(exporter, "ev", true).await;
        told(importer, "svc", true).await;
        // This server withdraws its interest once both sides know that they share the import.
        told(importer, "ask", cx.on_upstream()).await;
        a.send("PUB ev 0\r\n\r\n").await;
        gets(&mut b, copies).await;
        b.send("PUB ask inbox 0\r\n\r\n").await;
        gets(&mut a, copies).await;
        drop((a, b));
        told(exporter, "ev", false).await;
        told(importer, "svc", false).await;
    }
}

async fn an_import_on_both_sides_asks_the_hub_once(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    let [hub, leaf] = linked(&cx, &accounts(IMPORTS), "", &accounts(IMPORTS)).await;
    let mut a = subscriber(&hub, "A", "svc").await;
    told(&leaf, "svc", true).await;
    told(&hub, "ask", cx.on_upstream()).await;
    client(&hub, "B").await.send("PUB ask inbox 0\r\n\r\n").await;
    gets(&mut a, 1).await;
}

async fn a_denied_way_leaves_the_other_one(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    let [hub, leaf] =
        linked(&cx, &accounts(IMPORTS), "deny_imports: [ev]", &accounts(IMPORTS)).await;
    let mut b = subscriber(&leaf, "B", "ev").await;
    told(&hub, "ev", true).await;
    told(&hub, "ask", cx.on_upstream()).await;
    client(&hub, "A").await.send("PUB ev 0\r\n\r\n").await;
    gets(&mut b, 1).await;
}

async fn an_import_of_the_hub_leads_back_to_a_leaf_cluster(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    let on_leaf = accounts("") + "\ncluster { name: L, listen: '127.0.0.1:-1' }";
    let [_hub, leaf] = linked(&cx, &accounts(IMPORTS), "", &on_leaf).await;
    let mut b = subscriber(&leaf, "B", "ev").await;
    told(&leaf, "ev", true).await;
    client(&leaf, "A").await.send("PUB ev 0\r\n\r\n").await;
    gets(&mut b, 1).await;
}

async fn an_import_of_the_leaf_node_serves_the_hub(cx: Cx) {
    let [hub, leaf] = linked(&cx, &accounts(""), "", &accounts(IMPORTS)).await;
    let mut a = subscriber(&hub, "A", "svc").await;
    told(&leaf, "svc", true).await;
    told(&hub, "ask", true).await;
    client(&hub, "B").await.send("PUB ask inbox 0\r\n\r\n").await;
    gets(&mut a, usize::from(!cx.on_upstream())).await;
}

async fn a_leaf_cluster_on_two_clusters_gets_one_copy(cx: Cx) {
    let hubs =
        pair(&cx, "leafnodes { listen: '127.0.0.1:-1' }\naccounts { SYS {} }\nsystem_account: SYS")
            .await;
    let mut leafs: Vec<Server> = Vec::new();
    for hub in &hubs {
        let routes = leafs.first().map(route_to).unwrap_or_default();
        let cluster = format!("cluster {{ name: L, listen: '127.0.0.1:-1', routes: [{routes}] }}");
        leafs.push(node(&cx, &format!("{{url: '{}'}}", url(hub, "").await), &cluster).await);
        joined(hub, 1).await;
    }
    formed(&leafs).await;
    let mut far = subscriber(&leafs[1], "", "news").await;
    knows(&hubs[0], "B", "$G", "news", true).await;
    told(&leafs[0], "news", true).await;
    client(&leafs[0], "").await.send("PUB news 0\r\n\r\n").await;
    gets(&mut far, if cx.on_upstream() { 2 } else { 1 }).await;
    client(&hubs[0], "").await.send("PUB news 0\r\n\r\n").await;
    gets(&mut far, 1).await;
}

async fn a_leaf_node_learns_that_nobody_serves_an_import(cx: Cx) {
    let [_hub, leaf] = linked(&cx, &accounts(IMPORTS), "", &accounts("")).await;
    told(&leaf, "ask", true).await;
    let mut b = subscriber(&leaf, "B", "inbox").await;
    b.send("PUB ask inbox 0\r\n\r\n").await;
    if !cx.on_upstream() {
        let status = b.read_msg().await.headers;
        assert_eq!(status.as_deref(), Some("NATS/1.0 503\r\nNats-Subject: ask\r\n\r\n"));
    }
    b.expect_nothing(QUIET).await;
}

async fn a_responder_on_the_leaf_node_is_waited_for(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    let [_hub, leaf] = linked(&cx, &accounts(IMPORTS), "", &accounts("")).await;
    told(&leaf, "ask", true).await;
    let mut responder = subscriber(&leaf, "B", "ask").await;
    let mut b = subscriber(&leaf, "B", "inbox").await;
    b.send("PUB ask inbox 0\r\n\r\n").await;
    gets(&mut responder, 1).await;
    responder.send("PUB inbox 4\r\nlate\r\n").await;
    assert_eq!(b.read_msg().await.payload, "late");
}

/// `B` talks to `A` in both directions on one subject, and `C` listens to `A`.
const TWO_WAY: &str = "accounts {
    A { users: [{user: A, password: A}], exports: [{stream: talk}, {service: talk}] }
    B { users: [{user: B, password: B}], imports: [
        {stream: {account: A, subject: talk}}, {service: {account: A, subject: talk}}] }
    C { users: [{user: C, password: C}], imports: [{stream: {account: A, subject: talk}}] }
}";

async fn an_imported_message_enters_no_service_import(cx: Cx) {
    crate::exercises!("gap_areas", "9.10");
    let server = cx.server(TWO_WAY).await;
    let mut a = subscriber(&server, "A", "talk").await;
    let mut b = subscriber(&server, "B", "talk").await;
    a.send("PUB talk 0\r\n\r\n").await;
    gets(&mut a, 1).await;
    gets(&mut b, 1).await;
}

async fn a_relayed_message_reaches_the_importers_of_a_stream(cx: Cx) {
    let server = cx.server(TWO_WAY).await;
    let mut b = subscriber(&server, "B", "talk").await;
    let mut c = subscriber(&server, "C", "talk").await;
    b.send("PUB talk 0\r\n\r\n").await;
    gets(&mut b, 1).await;
    gets(&mut c, usize::from(!cx.on_upstream())).await;
}

async fn a_relayed_request_concerns_two_accounts(cx: Cx) {
    crate::exercises!("gap_areas", "9.10");
    let server = cx.server(TWO_WAY).await;
    let mut a = subscriber(&server, "A", "talk").await;
    let mut c = subscriber(&server, "C", "talk").await;
    client(&server, "B").await.send("PUB talk inbox 0\r\n\r\n").await;
    gets(&mut a, 1).await;
    gets(&mut c, 0).await;
}

/// Services copy the headers of a request, for the sake of trace contexts.
async fn an_event_with_a_copied_header_arrives(cx: Cx) {
    crate::exercises!("gap_areas", "9.10");
    let servers = cluster(&cx, 2, &TWO_WAY.replace("talk", "'talk.*'")).await;
    let mut a = subscriber(&servers[0], "A", "talk.up").await;
    let mut b = subscriber(&servers[1], "B", "talk.down").await;
    client(&servers[0], "B").await.send("PUB talk.up 0\r\n\r\n").await;
    let headers = a.read_msg().await.headers.expect("the requester");
    let size = headers.len();
    eventually(PATIENCE, async || {
        let routez = servers[0].json("/routez?subs=1").await;
        routez.to_string().matches("talk.down").count() == 2
    })
    .await;
    a.send(format!("HPUB talk.down {size} {size}\r\n{headers}\r\n")).await;
    gets(&mut b, 1).await;
}

async fn a_denied_queue_group_leaves_the_other_way(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    let denied = "password: A, permissions: {subscribe: {deny: ['ev q']}}";
    let on_hub = accounts(IMPORTS).replace("password: A", denied);
    let [hub, leaf] = linked(&cx, &on_hub, "", &accounts(IMPORTS)).await;
    let mut b = subscriber(&leaf, "B", "ev q").await;
    told(&hub, "ev", true).await;
    // Upstream loses those for which it picks the denied way.
    let mut a = client(&hub, "A").await;
    eventually(PATIENCE, async || {
        a.send("PUB ev 0\r\n\r\n").await;
        tokio::time::timeout(QUIET, b.read_msg()).await.is_ok()
    })
    .await;
}

async fn isolated_leaf_nodes_serve_each_other(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    let hub = hub(&cx, "isolate_leafnode_interest: true", &accounts(IMPORTS)).await;
    let [near, far] = [
        leaf_of(&cx, &hub, "", &accounts(IMPORTS)).await,
        leaf_of(&cx, &hub, "", &accounts(IMPORTS)).await,
    ];
    let mut a = subscriber(&far, "A", "svc").await;
    told(&hub, "svc", true).await;
    told(&near, "ask", true).await;
    client(&near, "B").await.send("PUB ask inbox 0\r\n\r\n").await;
    assert_eq!(a.read_msg().await.subject, "svc");
}

async fn wide_imports_carry_renamed_jetstream_subjects(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    let imports = "imports: [{stream: {account: A, subject: '>'}, prefix: from}]";
    let config = accounts(imports).replace("{stream: ev}", "{stream: '>'}");
    let [hub, leaf] = linked(&cx, &config, "", &config).await;
    let mut b = subscriber(&leaf, "B", "from.$KV.bucket.key").await;
    told(&hub, "from.$KV.bucket.key", true).await;
    client(&hub, "A").await.send("PUB $KV.bucket.key 0\r\n\r\n").await;
    gets(&mut b, 1).await;
}
