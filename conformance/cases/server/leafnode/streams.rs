//! JetStream at the other end of leaf connections.

use crate::Cx;
use crate::cases::leafs::{joined, leafs, url};
use crate::cases::peers::route_to;
use crate::cases::traffic::{barrier, log_in, meshed};
use crate::kit::{PATIENCE, Server, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/leafnode_test.go",
    cluster the_hub_answers_for_its_leaf_node => ["TestLeafNodeHubSideLMSGAllowsJSAPI"],
    cluster a_source_through_a_chain_and_imports => ["TestLeafNodeDaisyChainWithAccountImportExport"],
    cluster deliveries_through_an_import_with_a_prefix => [],
}

const PLAIN: &str = "accounts { A { users: [{user: a, password: a}] } }";

fn storing(name: &str, domain: &str) -> String {
    let accounts = PLAIN.replace("users", "jetstream: enabled, users");
    format!(
        "server_name: {name}\njetstream {{ store_dir: '{{dir}}/{name}', {domain} }}\n{accounts}"
    )
}

/// A server that shares account A with these hubs, where it is the given user.
async fn below(cx: &Cx, hubs: &[(&Server, &str)], config: &str) -> Server {
    let mut remotes = Vec::new();
    for (hub, user) in hubs {
        remotes
            .push(format!("{{url: '{}', account: A}}", url(hub, &format!("{user}:{user}@")).await));
    }
    let block =
        format!("leafnodes {{ listen: '127.0.0.1:-1', remotes: [{}] }}", remotes.join(", "));
    let server = cx.server(&format!("{config}\n{block}")).await;
    server.allow_lost_peers();
    joined(&server, hubs.len()).await;
    server
}

/// `Null` if there are no responders.
async fn ask(server: &Server, subject: &str, payload: &str) -> Value {
    let mut client = log_in(server.addr(), "a").await;
    let inbox = format!("inbox.{}.{}", server.port(), client.last_info()["client_id"]);
    client
        .send(format!("SUB {inbox} 1\r\nPUB {subject} {inbox} {}\r\n{payload}\r\n", payload.len()))
        .await;
    serde_json::from_str(&client.read_msg().await.payload).unwrap_or_default()
}

async fn the_hub_answers_for_its_leaf_node(cx: Cx) {
    let hub = below(&cx, &[], &storing("hub", "")).await;
    let edge = below(&cx, &[(&hub, "a")], &format!("{PLAIN}\ndefault_js_domain {{ A: '' }}")).await;
    barrier(&mut log_in(edge.addr(), "a").await, &mut log_in(hub.addr(), "a").await).await;
    let info = ask(&edge, "$JS.API.INFO", "").await;
    assert_eq!(info["type"], "io.nats.jetstream.api.v1.account_info_response", "{info}");
}

/// `copy` - `hub` - a cluster of two, where A imports from B - `origin`. The cluster has a second hub.
async fn a_source_through_a_chain_and_imports(cx: Cx) {
    crate::exercises!("gap_areas", "12.4");
    let (hub, second_hub) = (below(&cx, &[], PLAIN).await, below(&cx, &[], PLAIN).await);
    let copy = below(&cx, &[(&hub, "a")], &storing("copy", "domain: copy")).await;
    let accounts = "accounts {
        A { users: [{user: a, password: a}], imports: [{service: {account: B, subject: '$JS.origin.API.>'}}, {stream: {account: B, subject: 'sync.>'}}] }
        B { users: [{user: b, password: b}], exports: [{service: '$JS.origin.API.>', response_type: Stream}, {stream: 'sync.>'}] }
    }";
    let mut middle: Vec<Server> = Vec::new();
    for _ in 0..2 {
        let routes = middle.first().map(route_to).unwrap_or_default();
        let config = format!(
            "{accounts}\ncluster {{ name: M, listen: '127.0.0.1:-1', routes: [{routes}] }}"
        );
        middle.push(below(&cx, &[(&hub, "a"), (&second_hub, "a")], &config).await);
    }
    meshed(&middle, &[4; 2]).await;
    let origin = below(&cx, &[(&middle[1], "b")], &storing("origin", "domain: origin")).await;
    barrier(&mut log_in(middle[0].addr(), "b").await, &mut log_in(origin.addr(), "a").await).await;
    let source = json!({"name": "S", "external": {"api": "$JS.origin.API", "deliver": "sync"}});
    for (server, config) in [
        (&origin, json!({"name": "S", "subjects": ["data"]})),
        (&copy, json!({"name": "S", "sources": [source]})),
    ] {
        let created = ask(server, "$JS.API.STREAM.CREATE.S", &config.to_string()).await;
        assert_eq!(created["config"]["name"], "S", "{created}");
    }
    for sequence in 1..=10 {
        assert_eq!(ask(&origin, "data", "hello").await["seq"], sequence);
    }
    eventually(2 * PATIENCE, async || copy.json("/jsz").await["messages"] == 10).await;
    assert!(!json!(leafs(&second_hub).await).to_string().contains("\"sync."));
}

async fn deliveries_through_an_import_with_a_prefix(cx: Cx) {
    crate::exercises!("gap_areas", "12.4");
    let config = "jetstream { store_dir: '{dir}/hub' }
    accounts {
        A { users: [{user: a, password: a}], jetstream: enabled, exports: [{stream: out}] }
        B { users: [{user: b, password: b}], imports: [{stream: {account: A, subject: out}, prefix: far}] }
    }";
    let hub = below(&cx, &[], config).await;
    let edge = below(&cx, &[(&hub, "b")], PLAIN).await;
    let mut reader = log_in(edge.addr(), "a").await;
    reader.send("SUB far.out 1\r\n").await;
    barrier(&mut log_in(hub.addr(), "b").await, &mut reader).await;
    ask(&hub, "$JS.API.STREAM.CREATE.S", r#"{"name":"S"}"#).await;
    assert_eq!(ask(&hub, "S", "hello").await["seq"], 1);
    let consumer = json!({"stream_name": "S", "config": {"deliver_subject": "out"}});
    ask(&hub, "$JS.API.CONSUMER.CREATE.S", &consumer.to_string()).await;
    assert_eq!(reader.read_msg().await.payload, "hello");
}
