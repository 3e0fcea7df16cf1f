//! JetStream of one account, used by clients of another by exports and imports.

use super::stream_configs::error;
use crate::Cx;
use crate::cases::js::{Js, ack};
use crate::cases::server::deployments::{Deployment, Topology};
use crate::kit::{PATIENCE, Server, eventually, never};
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_test.go",
    wire orders => ["TestJetStreamAccountImportBasics"],
    wire the_whole_api => ["TestJetStreamAccountImportAll"],
    wire advisories => ["TestJetStreamAccountImportJSAdvisoriesAsService", "TestJetStreamAccountImportJSAdvisoriesAsStream"],
    wire only_subscribers_count => ["TestJetStreamCrossAccountsDeliverSubjectInterest"],
    wire under_another_subject => ["TestJetStreamImportConsumerStreamSubjectRemapSingle"],
    wire messages_of_others => ["TestJetStreamImportReload"],
    cluster a_reset => ["server/jetstream_consumer_test.go::TestJetStreamConsumerResetResponseAcrossServiceImport"],
    wire fast_batches => ["server/jetstream_batching_test.go::TestJetStreamFastBatchPublishAccImportExport"],
}

/// Account `JS` has JetStream and exports; account `IU` imports.
fn config(exports: &str, imports: &str) -> String {
    format!(
        "jetstream {{ store_dir: '{{dir}}/js' }}
        accounts {{
            JS {{
                jetstream: enabled
                users: [{{user: js, password: js}}]
                exports: [{exports}]
            }}
            IU {{
                users: [{{user: iu, password: iu}}]
                imports: [{imports}]
            }}
        }}"
    )
}

async fn user(server: &Server, name: &str) -> Js {
    Js::with(server, json!({"user": name, "pass": name})).await
}

async fn both(cx: &Cx, exports: &str, imports: &str) -> (Server, Js, Js) {
    let server = cx.server(&config(exports, imports)).await;
    let (owner, other) = (user(&server, "js").await, user(&server, "iu").await);
    (server, owner, other)
}

async fn consumer(js: &mut Js, stream: &str, name: &str, deliver_subject: &str, group: &str) {
    let mut config = json!({"durable_name": name, "ack_policy": "explicit"});
    for (field, value) in [("deliver_subject", deliver_subject), ("deliver_group", group)] {
        if !value.is_empty() {
            config[field] = json!(value);
        }
    }
    let request = json!({"stream_name": stream, "config": config});
    js.ask(&format!("CONSUMER.DURABLE.CREATE.{stream}.{name}"), request).await;
}

async fn orders(cx: Cx) {
    let exports = "
        {service: 'ORDERS.*'}
        {service: '$JS.API.CONSUMER.MSG.NEXT.*.*'}
        {stream: 'deliver.ORDERS'}
        {service: '$JS.ACK.ORDERS.*.>'}";
    let imports = "
        {service: {subject: 'ORDERS.*', account: JS}, to: 'my.orders.$1'}
        {service: {subject: '$JS.API.CONSUMER.MSG.NEXT.ORDERS.d', account: JS}, to: 'next'}
        {stream: {subject: 'deliver.ORDERS', account: JS}, to: 'd'}
        {service: {subject: '$JS.ACK.ORDERS.*.>', account: JS}}";
    let (_server, mut js, mut other) = both(&cx, exports, imports).await;
    js.create("ORDERS", json!({"subjects": ["ORDERS.*"]})).await;
    assert_eq!(other.publish("my.orders.foo", "", "1").await, ack("ORDERS", 1));
    assert_eq!(other.publish("my.orders.bar", "", "2").await, ack("ORDERS", 2));
    assert_eq!(js.extent("ORDERS").await, [2, 1, 2]);
    consumer(&mut js, "ORDERS", "d", "", "").await;
    other.send("next", "_R.next", "", "").await;
    assert_eq!(other.raw.read_msg().await.payload, "1");
    other.raw.send("SUB d 7\r\n").await;
    consumer(&mut js, "ORDERS", "p", "deliver.ORDERS", "").await;
    let messages = other.raw.read_msgs(2).await;
    for (message, subject) in messages.iter().zip(["ORDERS.foo", "ORDERS.bar"]) {
        assert_eq!((message.subject.as_str(), message.sid.as_str()), (subject, "7"));
        let reply = message.reply.as_deref().expect("to be acknowledged");
        assert_eq!(other.publish(reply, "", "").await, "");
    }
    let info = js.ask("CONSUMER.INFO.ORDERS.p", Value::Null).await;
    assert_eq!(info["ack_floor"]["consumer_seq"], 2);
}

async fn the_whole_api(cx: Cx) {
    let imports = "{service: {subject: '$JS.API.>', account: JS}, to: 'jsapi.>'}";
    let (_server, mut js, mut other) = both(&cx, "{service: '$JS.API.>'}", imports).await;
    js.create("ORDERS", json!({"subjects": ["ORDERS.*"]})).await;
    let mut ask = async |subject: &str| -> Value {
        let answer = other.publish(&format!("jsapi.{subject}"), "", "").await;
        serde_json::from_str(&answer).expect("JSON")
    };
    assert_eq!(ask("INFO").await["streams"], 1);
    assert_eq!(ask("STREAM.NAMES").await["streams"], json!(["ORDERS"]));
    assert!(error(&ask("STREAM.INFO.NONE").await).is_some());
}

async fn advisories(cx: Cx) {
    let of = |exports: &str, imports: &str| {
        format!(
            "jetstream {{ store_dir: '{{dir}}/js' }}
            accounts {{
                JS {{ jetstream: enabled, users: [{{user: js, password: js}}], {exports} }}
                AGG {{ users: [{{user: agg, password: agg}}], {imports} }}
            }}"
        )
    };
    let services = of(
        "imports: [{service: {account: AGG, subject: '$JS.EVENT.ADVISORY.ACC.JS.>'}, to: '$JS.EVENT.ADVISORY.>'}]",
        "exports: [{service: '$JS.EVENT.ADVISORY.ACC.*.>', response: Singleton, account_token_position: 5}]",
    );
    let streams = of(
        "exports: [{stream: '$JS.EVENT.ADVISORY.>'}]",
        "imports: [{stream: {account: JS, subject: '$JS.EVENT.ADVISORY.>'}, to: '$JS.EVENT.ADVISORY.ACC.JS.>'}]",
    );
    for (config, name) in [(services, "A"), (streams, "B")] {
        let server = cx.server(&config).await;
        let (mut js, mut agg) = (user(&server, "js").await, user(&server, "agg").await);
        agg.raw.send("SUB $JS.EVENT.ADVISORY.ACC.JS.> 7\r\n").await;
        agg.raw.flush().await;
        js.create(name, json!({"subjects": [name]})).await;
        let mut told: Vec<_> =
            agg.raw.read_msgs(2).await.into_iter().map(|message| message.subject).collect();
        told.sort();
        let created = format!("$JS.EVENT.ADVISORY.ACC.JS.STREAM.CREATED.{name}");
        assert_eq!(told, ["$JS.EVENT.ADVISORY.ACC.JS.API".to_owned(), created]);
    }
}

/// An import alone is nobody who listens.
async fn only_subscribers_count(cx: Cx) {
    let imports = "{stream: {account: JS, subject: '_d_'}, to: 'foo'}";
    let (_server, mut js, mut other) = both(&cx, "{stream: '_d_'}", imports).await;
    js.create("S", json!({"subjects": ["foo"]})).await;
    for seq in 1..=10 {
        assert_eq!(js.publish("foo", "", "OK").await, ack("S", seq));
    }
    consumer(&mut js, "S", "C", "_d_", "").await;
    let mut delivered =
        async || js.ask("CONSUMER.INFO.S.C", Value::Null).await["delivered"]["consumer_seq"].take();
    never(Duration::from_millis(200), async || delivered().await != 0).await;
    other.raw.send("SUB foo 7\r\n").await;
    other.raw.read_msgs(10).await;
    eventually(PATIENCE, async || delivered().await == 10).await;
}

async fn under_another_subject(cx: Cx) {
    let exports = "{stream: 'deliver.*'}, {stream: 'foo.*'}";
    let imports = "{stream: {account: JS, subject: 'deliver.ORDERS'}, to: 'd.ORDERS'}
        {stream: {account: JS, subject: 'foo.*'}, to: 'bar.*'}";
    for (name, group) in [("PLAIN", ""), ("GROUP", "queue")] {
        let (_server, mut js, mut other) = both(&cx, exports, imports).await;
        js.create(name, json!({"subjects": ["foo"], "storage": "memory"})).await;
        js.publish("foo", "", "OK").await;
        for (from, to) in [("deliver.ORDERS", "d.ORDERS"), ("foo.ORDERS", "bar.ORDERS")] {
            let durable = from.split_once('.').expect("two tokens").0;
            consumer(&mut js, name, durable, from, group).await;
            other.raw.send(format!("SUB {to} {group} {durable}\r\n")).await;
            let message = other.raw.read_msg().await;
            assert_eq!((message.subject.as_str(), message.payload.as_str()), ("foo", "OK"));
        }
    }
}

/// A stream takes what its account imports, until a reload ends that.
async fn messages_of_others(cx: Cx) {
    let of = |port: i32, exports: &str, imports: &str| {
        format!(
            "listen: 127.0.0.1:{port}
            jetstream {{ store_dir: '{{dir}}/js' }}
            accounts {{
                A {{ users: [{{user: a, password: a}}], {exports} }}
                B {{ users: [{{user: b, password: b}}], jetstream: enabled, {imports} }}
            }}"
        )
    };
    let (exports, imports) =
        ("exports: [{stream: news.>}]", "imports: [{stream: {subject: news.>, account: A}}]");
    let server = cx.server(&of(-1, exports, imports)).await;
    let (mut a, mut b) = (user(&server, "a").await, user(&server, "b").await);
    b.create("NEWS", json!({"subjects": ["news.>"]})).await;
    a.send("news.article", "", "", "").await;
    eventually(PATIENCE, async || b.extent("NEWS").await == [1, 1, 1]).await;
    server.reload(&of(server.port().into(), "", "")).await;
    a.send("news.article", "", "", "").await;
    a.raw.flush().await;
    assert_eq!(b.extent("NEWS").await, [1, 1, 1]);
}

async fn a_reset(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let accounts = "no_auth_user: js
            accounts {
                JS { jetstream: enabled, users: [{user: js, password: js}], exports: [
                    {service: '$JS.API.CONSUMER.RESET.S.*', accounts: [IU]}] }
                IU { jetstream: enabled, users: [{user: iu, password: iu}], imports: [
                    {service: {account: JS, subject: '$JS.API.CONSUMER.RESET.S.*'}, to: 'reset.*'}] }
            }";
        let site = Deployment::start_with(&cx, topology, "", accounts).await;
        site.create("S", json!({"subjects": ["foo"]})).await;
        site.consumer("S", "C", json!({})).await;
        // One of the servers leads the consumer.
        for server in site.servers() {
            let mut other = user(server, "iu").await;
            let mut reset = async |request: &str| -> Value {
                serde_json::from_str(&other.publish("reset.C", "", request).await).expect("JSON")
            };
            let answer = reset("").await;
            assert_eq!((&answer["name"], &answer["reset_seq"]), (&json!("C"), &json!(1)));
            assert_eq!(reset("{").await["error"]["err_code"], 10025);
        }
    }
}

async fn fast_batches(cx: Cx) {
    let imports = "{service: {subject: foo, account: JS}}";
    let (_server, mut js, mut other) = both(&cx, "{service: foo}", imports).await;
    js.create("S", json!({"subjects": ["foo"], "allow_batched": true})).await;
    for (seq, who) in (1..).zip([&mut js, &mut other]) {
        // A batch of one message: its last.
        who.send("foo", "_R.x.uuid.0.fail.1.2.$FI", "", "").await;
        let answer = who.raw.read_msg().await.payload;
        let whole = format!("{{\"stream\":\"S\",\"seq\":{seq},\"batch\":\"uuid\",\"count\":1}}");
        assert_eq!(answer, whole);
    }
}
