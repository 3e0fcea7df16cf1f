//! Mirrors and sources whose origin is in another account or domain, and their consumers there.

use crate::Cx;
use crate::cases::js::ON;
use crate::cases::leafs::{Relay, joined, url};
use crate::cases::peers::leaf_port;
use crate::cases::server::jetstream_cluster::js::{Js, next, stream};
use crate::kit::{Server, never};
use async_nats::ConnectOptions;
use nats_server::model::short_hash;
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_test.go",
    wire flow_control_reaches_two_accounts => ["TestJetStreamFlowControlCrossAccountFanOut"],
    wire exports_for_single_filters => ["TestJetStreamMirrorCrossAccountWithFilteredSubjectAndSubjectTransform"],
    wire stalled_without_flow_control => [],
    wire consumers_go_with_their_readers => [],
    wire reply_subjects_name_the_source => [],
    cluster sources_in_another_domain => ["TestJetStreamRemoveExternalSource", "TestJetStreamStreamUpdateWithExternalSource"],
    cluster copies_go_on_after_a_lost_link => [],
}

/// A client of the user with this name and password; of nobody if the name is empty.
pub(super) async fn user(server: &Server, name: &str) -> Js {
    let options = match name {
        "" => ConnectOptions::new(),
        name => ConnectOptions::with_user_and_password(name.into(), name.into()),
    };
    Js::connect(&[server.url()], options).await
}

/// An account with JetStream and one [`user`] of its name.
pub(super) fn account(name: &str, more: &str) -> String {
    format!(
        "{name} {{ jetstream: enabled, users: [{{user: {name}, password: {name}}}]\n{more} }}\n"
    )
}

/// A and B let C create the consumers that `request` matches, and answer flow control if so wanted.
fn sharing(request: &str, flow_control: bool) -> String {
    let (mut accounts, mut imports) = (String::new(), String::new());
    for name in ["A", "B"] {
        let api = format!("'$JS.API.CONSUMER.{request}'");
        let exports = format!(
            "exports: [{{service: {api}}}, {{stream: 'from{name}.>'}}, {{service: '$JS.FC.>'}}]"
        );
        accounts += &account(name, &exports);
        imports += &format!(
            "{{service: {{account: {name}, subject: {api}}}, to: '{name}.API.CONSUMER.{request}'}}
            {{stream: {{account: {name}, subject: 'from{name}.>'}}}}\n"
        );
        if flow_control {
            imports += &format!("{{service: {{account: {name}, subject: '$JS.FC.>'}}}}\n");
        }
    }
    format!("{ON}\naccounts {{ {accounts}{} }}", account("C", &format!("imports: [{imports}]")))
}

fn origin_in(account: &str) -> Value {
    json!({"name": "O", "external": {"api": format!("{account}.API"), "deliver": format!("from{account}")}})
}

/// Creates stream O with 20 messages, more bytes than a consumer sends without flow control.
async fn fill(js: &Js) {
    js.stream("O", 1, json!({"storage": "memory"})).await;
    for _ in 0..20 {
        js.publish("O", &"x".repeat(256 * 1024)).await;
    }
}

async fn flow_control_reaches_two_accounts(cx: Cx) {
    crate::exercises!("gap_areas", "4.3", "4.10");
    let server = cx.server(&sharing(">", true)).await;
    fill(&user(&server, "A").await).await;
    fill(&user(&server, "B").await).await;
    let js = user(&server, "C").await;
    js.stream("S", 1, json!({"storage": "memory", "sources": [origin_in("A"), origin_in("B")]}))
        .await;
    js.holds("S", 40).await;
    let info = js.info("S").await;
    for source in [&info["sources"][0], &info["sources"][1]] {
        assert!(source["lag"] == 0 && source["seq"] == 20 && source["active"] != -1, "{source}");
    }
}

async fn stalled_without_flow_control(cx: Cx) {
    crate::exercises!("field_statements", "F20");
    crate::exercises!("gap_areas", "4.9", "4.10");
    let server = cx.server(&sharing(">", false)).await;
    fill(&user(&server, "A").await).await;
    let js = user(&server, "C").await;
    js.stream("S", 1, json!({"storage": "memory", "sources": [origin_in("A")]})).await;
    js.stream("M", 1, json!({"storage": "memory", "mirror": origin_in("A")})).await;
    let copies = [("S", "source", "/sources/0/error"), ("M", "mirror", "/mirror/error")];
    let stalled = json!({"code": 500, "err_code": 10228, "description": "stream source consumer stalled on flow control"});
    for (name, kind, error) in copies {
        js.await_answer(&format!("STREAM.INFO.{name}"), |info| {
            info.pointer(error) == Some(&stalled)
        })
        .await;
        server.log_line(&format!("'C > {name}' {kind} 'O' is stalled on flow control")).await;
    }
    server.reload(&sharing(">", true)).await;
    for (name, _, error) in copies {
        assert_eq!(js.holds(name, 20).await.pointer(error), None);
    }
}

async fn exports_for_single_filters(cx: Cx) {
    crate::exercises!("gap_areas", "4.1", "4.2");
    let mirrors = [
        ("filter_subject", json!("o.a"), "o.a"),
        ("subject_transforms", json!([{"src": "o.b"}]), "o.b"),
        ("subject_transforms", json!([{"src": "o.c", "dest": "o.d"}]), "o.d"),
    ];
    for life in 0..2 {
        let mut server = cx.server(&sharing("CREATE.O.*.o.*", true)).await;
        let (owner, js) = (user(&server, "A").await, user(&server, "C").await);
        owner.stream("O", 1, json!({"subjects": ["o.>"]})).await;
        for subject in ["o.a", "o.b", "o.c"] {
            owner.publish(subject, "hello").await;
        }
        for (first, (field, filter, subject)) in (1..).zip(&mirrors) {
            let (name, mut origin) = (format!("M{first}"), origin_in("A"));
            origin[field] = filter.clone();
            if life == 0 {
                js.stream(&name, 1, json!({"mirror": origin})).await;
            }
            js.holds(&name, life + 1).await;
            for seq in [first, first + 3 * life] {
                let got = js.ask(&format!("STREAM.MSG.GET.{name}"), json!({"seq": seq})).await;
                assert_eq!(got["message"]["subject"], *subject);
            }
        }
        server.stop().await;
    }
}

async fn consumers_go_with_their_readers(cx: Cx) {
    crate::exercises!("gap_areas", "4.6");
    let server = cx.server(ON).await;
    let js = user(&server, "").await;
    js.stream("O", 1, json!({"retention": "interest"})).await;
    let consumers =
        |count: u64| js.await_answer("CONSUMER.NAMES.O", move |names| names["total"] == count);
    for reader in [json!({"sources": [{"name": "O"}]}), json!({"mirror": {"name": "O"}})] {
        for (request, body) in [("DELETE", Value::Null), ("UPDATE", stream("R", 1, json!({})))] {
            js.stream("R", 1, reader.clone()).await;
            consumers(1).await;
            js.ask(&format!("STREAM.{request}.R"), body).await;
            consumers(0).await;
            js.publish("O", "for nobody").await;
            js.holds("O", 0).await;
        }
        js.ask("STREAM.DELETE.R", Value::Null).await;
    }
    assert!(!server.log().contains("Cleanup of"));
}

async fn reply_subjects_name_the_source(cx: Cx) {
    crate::exercises!("gap_areas", "4.3");
    let server = cx.server(&format!("{ON}\nfeature_flags {{ js_api_reply_v2: true }}")).await;
    let js = user(&server, "").await;
    for (name, api, domain) in [("NEAR", "$JS.API", "_"), ("FAR", "$JS.hub.API", "hub")] {
        let mut requests = js.subscribe(&format!("{api}.CONSUMER.CREATE.O")).await;
        let external = (domain != "_").then(|| json!({"api": api}));
        js.stream(name, 1, json!({"sources": [{"name": "O", "external": external}]})).await;
        let request = next(&mut requests).await;
        let body: Value = serde_json::from_slice(&request.payload).unwrap();
        let (consumer, reply) = (body["config"]["name"].as_str().unwrap(), request.reply.unwrap());
        let expected = format!("$JSC.R.{domain}.{}.O.{consumer}", short_hash("$G"));
        assert_eq!(reply.rsplit_once('.').unwrap().0, expected);
    }
}

/// A server with its own domain: a hub, or a leaf node of `remote`.
async fn domain(cx: &Cx, name: &str, remote: Option<&str>) -> Server {
    let leafnodes = match remote {
        Some(url) => format!("remotes: [{{url: '{url}'}}]"),
        None => "listen: '127.0.0.1:-1'".to_owned(),
    };
    let config = format!(
        "server_name: {name}\njetstream {{ store_dir: '{{dir}}/{name}', domain: {name} }}
        leafnodes {{ {leafnodes} }}"
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    joined(&server, usize::from(remote.is_some())).await;
    server
}

async fn sources_in_another_domain(cx: Cx) {
    let hub = domain(&cx, "hub", None).await;
    let remote = url(&hub, "").await;
    let far = domain(&cx, "far", Some(&remote)).await;
    let origin = user(&far, "").await;
    // Both streams have one name, which is no loop.
    origin.stream("S", 1, json!({"subjects": ["far"]})).await;
    origin.publish_many("far", 10).await;
    let mut near = domain(&cx, "near", Some(&remote)).await;
    let js = user(&near, "").await;
    js.stream("S", 1, json!({})).await;
    let read = async |filters: &[&str]| {
        let source = |filter| json!({"name": "S", "filter_subject": filter, "external": {"api": "$JS.far.API"}});
        let sources: Vec<Value> = filters.iter().map(source).collect();
        js.ask("STREAM.UPDATE.S", stream("S", 1, json!({"sources": sources}))).await;
        assert_eq!(js.info("S").await["sources"].as_array().map_or(0, Vec::len), filters.len());
    };
    read(&["far"]).await;
    js.holds("S", 10).await;
    read(&["far", "unknown"]).await;
    origin.publish_many("far", 10).await;
    js.holds("S", 20).await;
    read(&[]).await;
    let stays = async |js: &Js| {
        origin.publish_many("far", 10).await;
        never(Duration::from_millis(300), async || js.info("S").await["state"]["messages"] != 20)
            .await;
    };
    stays(&js).await;
    near.stop().await;
    let near = domain(&cx, "near", Some(&remote)).await;
    stays(&user(&near, "").await).await;
}

async fn copies_go_on_after_a_lost_link(cx: Cx) {
    crate::exercises!("field_statements", "F20");
    crate::exercises!("gap_areas", "4.1", "4.2", "4.9");
    let hub = domain(&cx, "hub", None).await;
    let origin = user(&hub, "").await;
    origin.stream("O", 1, json!({})).await;
    hub.allow_errors("Duplicate Remote LeafNode Connection");
    let relay = Relay::to(leaf_port(&hub).await).await;
    let leaf = domain(&cx, "leaf", Some(&format!("nats://127.0.0.1:{}", relay.port))).await;
    let js = user(&leaf, "").await;
    let source = json!({"name": "O", "external": {"api": "$JS.hub.API"}});
    js.stream("M", 1, json!({"mirror": source})).await;
    js.stream("S", 1, json!({"sources": [source]})).await;
    for total in [10, 20] {
        origin.publish_many("O", 10).await;
        js.holds("M", total).await;
        js.holds("S", total).await;
        // The hub does not notice, so the next messages are lost on their way.
        relay.cut();
    }
}
