//! JetStream across a leaf connection: messages that servers have made larger, and confirmed acks.

use crate::Cx;
use crate::cases::js::Js;
use crate::cases::leafs::{client, hub, joined, leafs, node, told, url};
use crate::kit::{PATIENCE, Server, eventually};
use serde_json::{Value, json};

crate::cases! {
    "",
    better a_message_that_servers_enlarge_crosses => "leaf-payload-growth",
    better a_message_above_the_limit_of_the_hub_is_dropped => "leaf-payload-dropped",
    cluster an_ack_is_confirmed_by_the_other_domain => [],
    cluster an_ack_for_no_consumer_has_no_responders => [],
}

const MAX_PAYLOAD: usize = 256 * 1024;
const CUT: &str = "maximum payload exceeded";

/// A hub and a leaf node, each with a domain of that name.
async fn domains(cx: &Cx) -> [Server; 2] {
    let config = |domain| {
        format!(
            "max_payload: {MAX_PAYLOAD}\njetstream {{ store_dir: '{{dir}}/{domain}', domain: {domain} }}\n"
        )
    };
    let hub = cx.server(&(config("hub") + "leafnodes { listen: '127.0.0.1:-1' }")).await;
    let remote = format!("leafnodes {{ remotes: [{{url: '{}'}}] }}", url(&hub, "").await);
    let leaf = cx.server(&(config("leaf") + &remote)).await;
    told(&hub, "$JS.leaf.API.INFO", true).await;
    told(&leaf, "$JS.hub.API.INFO", true).await;
    [hub, leaf]
}

async fn a_message_that_servers_enlarge_crosses(cx: Cx) {
    let [hub, leaf] = domains(&cx).await;
    let link = leafs(&hub).await[0]["port"].clone();
    let mut there = Js::apart(&leaf, "_L").await;
    there.create("A", json!({"allow_direct": true})).await;
    there.create("ALL", json!({"sources": [{"name": "A"}]})).await;
    let payload = "x".repeat(MAX_PAYLOAD);
    there.publish("A", "", &payload).await;
    let mut js = Js::new(&hub).await;
    let origin = json!({"name": "ALL", "external": {"api": "$JS.leaf.API"}});
    if cx.on_upstream() {
        hub.allow_errors(CUT);
        leaf.allow_errors("Maximum Payload Violation");
        js.create("M", json!({"mirror": origin})).await;
        hub.log_line(CUT).await;
        return;
    }
    js.create("M", json!({"mirror": origin})).await;
    eventually(PATIENCE, async || js.extent("M").await[2] == 1).await;
    let get = r#"{"seq": 1}"#;
    assert!(js.publish("$JS.leaf.API.DIRECT.GET.A", "", get).await == payload);
    let response = js.publish("$JS.leaf.API.STREAM.MSG.GET.A", "", get).await;
    assert!(response.len() > MAX_PAYLOAD * 4 / 3, "{} bytes", response.len());
    assert_eq!(leafs(&hub).await[0]["port"], link, "the same connection");
}

async fn a_message_above_the_limit_of_the_hub_is_dropped(cx: Cx) {
    let hub = hub(&cx, "", "max_payload: 100").await;
    let leaf = node(&cx, &format!("{{url: '{}'}}", url(&hub, "").await), "").await;
    joined(&hub, 1).await;
    let mut subscriber = client(&hub, "").await;
    subscriber.send("SUB a 1\r\n").await;
    told(&leaf, "a", true).await;
    if cx.on_upstream() {
        hub.allow_errors(CUT);
        leaf.allow_errors("Leafnode Error 'Maximum Payload Violation'");
    }
    let mut publisher = client(&leaf, "").await;
    // It only looks like a response of the server.
    let large = format!("{:101}", r#"{"server":{"#);
    publisher.send(format!("PUB a 101\r\n{large}\r\nPUB a 4\r\nnext\r\n")).await;
    if cx.on_upstream() {
        hub.log_line(CUT).await;
        return;
    }
    assert_eq!(subscriber.read_msg().await.payload, "next");
    leaf.log_line("exceeds `max_payload` at the other end").await;
}

async fn an_ack_is_confirmed_by_the_other_domain(cx: Cx) {
    crate::exercises!("gap_areas", "12.4");
    let [hub, leaf] = domains(&cx).await;
    let mut js = Js::new(&hub).await;
    js.create("A", json!({})).await;
    js.publish("A", "", "job").await;
    let config = json!({"durable_name": "C", "ack_policy": "explicit"});
    js.ask("CONSUMER.CREATE.A.C", json!({"stream_name": "A", "config": config})).await;
    let mut worker = Js::apart(&leaf, "_L").await;
    eventually(PATIENCE, async || {
        let info = worker.publish("$JS.hub.API.CONSUMER.INFO.A.C", "", "").await;
        info.contains("num_pending")
    })
    .await;
    worker.send("$JS.hub.API.CONSUMER.MSG.NEXT.A.C", "_L.pull", "", "1").await;
    let ack = worker.answer_to("A").await.reply.expect("an ack subject");
    worker.send(&ack, "_L.ack", "", "+ACK").await;
    assert_eq!(worker.answer_to("_L.ack").await.headers, None, "a confirmation, and no status");
}

async fn an_ack_for_no_consumer_has_no_responders(cx: Cx) {
    crate::exercises!("gap_areas", "12.4");
    for server in &domains(&cx).await {
        let mut js = Js::new(server).await;
        js.send("$JS.ACK.A.C.1.1.1.1.0", "_R.ack", "", "+ACK").await;
        let status = js.answer_to("_R.ack").await.headers.unwrap_or_default();
        assert!(status.starts_with("NATS/1.0 503"), "{status}");
        js.ask("INFO", Value::Null).await;
    }
}
