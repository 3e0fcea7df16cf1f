//! Bytes that streams keep for themselves, and other limits of an account.

use super::stream_configs::{error, made, refusal, update_refusal};
use crate::Cx;
use crate::cases::js::Js;
use crate::cases::server::deployments::{Deployment, Topology};
use crate::kit::Server;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    wire smaller_by_update => ["TestJetStreamStreamLimitUpdate"],
    cluster given_back => ["TestJetStreamUsageReservationNegativeMaxBytes"],
    wire up_to_the_last_byte => ["TestJetStreamStorageReservedBytes"],
    wire beyond_all_numbers => ["TestJetStreamCheckBytesLimitsOverflow"],
    wire of_all_accounts_together => ["TestJetStreamSystemLimits"],
    wire of_consumers => ["TestJetStreamSystemLimits"],
    wire of_an_account => [],
    wire of_the_server => [],
}

fn limited(limits: &str) -> String {
    format!(
        "jetstream {{ store_dir: '{{dir}}/js', max_mem_store: 2000, max_file_store: 2000 }}
        no_auth_user: u
        accounts {{ A {{ users: [{{user: u, password: p}}], jetstream {{ {limits} }} }} }}"
    )
}

async fn smaller_by_update(cx: Cx) {
    let server = cx.server(&limited("max_mem: 128, max_file: 128, max_streams: 1")).await;
    let mut js = Js::new(&server).await;
    for storage in ["memory", "file"] {
        let config = |bytes: u64| json!({"name": "S", "storage": storage, "max_bytes": bytes});
        made(&mut js, config(32)).await;
        // One that there is counts neither as another one nor twice.
        made(&mut js, config(32)).await;
        for bytes in [16, 128] {
            let answer = js.ask("STREAM.UPDATE.S", config(bytes)).await;
            assert_eq!(answer["config"]["max_bytes"], bytes);
        }
        let text = "10027 maximum number of streams reached";
        assert_eq!(refusal(&mut js, json!({"name": "T", "storage": storage})).await, text);
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn of_an_account(cx: Cx) {
    crate::exercises!("js_errors", "400|10027", "500|10028", "500|10047", "400|10113", "400|10122");
    let limits = "max_mem: 1000, max_file: 1000, max_consumers: 5, max_bytes_required: true
        mem_max_stream_bytes: 600, disk_max_stream_bytes: 600";
    let server = cx.server(&limited(limits)).await;
    let mut js = Js::new(&server).await;
    for (storage, of_all) in [
        ("memory", "10028 insufficient memory resources available"),
        ("file", "10047 insufficient storage resources available"),
    ] {
        let config =
            |name: &str, bytes: i64| json!({"name": name, "storage": storage, "max_bytes": bytes});
        let text = "10113 account requires a stream config to have max bytes set";
        assert_eq!(refusal(&mut js, config("A", 0)).await, text);
        let text = "10122 stream max bytes exceeds account limit max stream bytes";
        assert_eq!(refusal(&mut js, config("A", 601)).await, text);
        assert_eq!(refusal(&mut js, config("A", 1001)).await, of_all);
        made(&mut js, config("A", 600)).await;
        assert_eq!(refusal(&mut js, config("B", 401)).await, of_all);
        made(&mut js, config("B", 300)).await;
        assert_eq!(update_refusal(&mut js, config("B", 401)).await, of_all);
        js.ask("STREAM.DELETE.A", Value::Null).await;
        js.ask("STREAM.UPDATE.B", config("B", 500)).await;
        js.ask("STREAM.DELETE.B", Value::Null).await;
    }
    let config = json!({"name": "C", "storage": "file", "max_bytes": 10, "max_consumers": 6});
    assert_eq!(refusal(&mut js, config).await, "10026 maximum consumers limit reached");
}

async fn of_the_server(cx: Cx) {
    crate::exercises!("js_errors", "500|10028", "500|10047");
    let server = cx.server(&limited("max_mem: -1, max_file: -1")).await;
    let mut js = Js::new(&server).await;
    for (storage, text) in [
        ("memory", "10028 insufficient memory resources available"),
        ("file", "10047 insufficient storage resources available"),
    ] {
        let config =
            |name: &str, bytes: u64| json!({"name": name, "storage": storage, "max_bytes": bytes});
        assert_eq!(refusal(&mut js, config("A", 2001)).await, text);
        made(&mut js, config("A", 1500)).await;
        assert_eq!(refusal(&mut js, config("B", 501)).await, text);
        js.ask("STREAM.UPDATE.A", config("A", 1000)).await;
        made(&mut js, config("B", 1000)).await;
        assert_eq!(update_refusal(&mut js, config("A", 1001)).await, text);
        js.ask("STREAM.DELETE.A", Value::Null).await;
        js.ask("STREAM.DELETE.B", Value::Null).await;
    }
}

/// What the server says is reserved, in memory and in files.
async fn reserved(server: &Server) -> [Value; 2] {
    let stats = server.varz().await["jetstream"]["stats"].take();
    [stats["reserved_memory"].clone(), stats["reserved_storage"].clone()]
}

async fn given_back(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        for (kind, bytes) in
            [("CREATE", 1024), ("UPDATE", 0), ("UPDATE", 512), ("UPDATE", -1), ("UPDATE", 2048)]
        {
            for storage in ["memory", "file"] {
                let config = json!({
                    "name": storage, "storage": storage, "max_bytes": bytes,
                    "num_replicas": site.replicas,
                });
                js.ask(&format!("STREAM.{kind}.{storage}"), config).await;
            }
            site.settle().await;
            let expected = json!(bytes.max(0));
            let info = js.ask("INFO", Value::Null).await;
            assert_eq!(
                [&info["reserved_memory"], &info["reserved_storage"]],
                [&expected, &expected]
            );
            for server in site.servers() {
                assert_eq!(reserved(server).await.each_ref(), [&expected, &expected]);
            }
        }
    }
}

async fn up_to_the_last_byte(cx: Cx) {
    for (limits, limit) in [("max_streams: 9", 1024), ("max_mem: 512, max_store: 512", 512)] {
        let config = limited(limits).replace("2000", "1024");
        let server = cx.server(&config).await;
        let mut js = Js::new(&server).await;
        js.keep_folder().await;
        for (at, storage) in ["memory", "file"].into_iter().enumerate() {
            let config = |bytes: u64| json!({"name": "S", "storage": storage, "max_bytes": bytes});
            for (made_with, updated_to) in
                [(limit * 2 / 3, limit * 2 / 3 + 1), (limit - 1, limit), (limit, limit + 1)]
            {
                made(&mut js, config(made_with)).await;
                let answer = js.try_ask("STREAM.UPDATE.S", config(updated_to)).await;
                assert_eq!(answer["error"].is_null(), updated_to <= limit, "{updated_to}");
                assert_eq!(reserved(&server).await[at], updated_to.min(limit));
                js.ask("STREAM.DELETE.S", Value::Null).await;
                assert_eq!(reserved(&server).await[at], 0);
            }
        }
    }
}

async fn beyond_all_numbers(cx: Cx) {
    let all = i64::MAX;
    let config = format!(
        "jetstream {{ store_dir: '{{dir}}/js', max_mem_store: {all}, max_file_store: {all} }}"
    );
    let server = cx.server(&config).await;
    let mut js = Js::new(&server).await;
    for (storage, text) in [
        ("memory", "10028 insufficient memory resources available"),
        ("file", "10047 insufficient storage resources available"),
    ] {
        let config =
            |name: &str, bytes: i64| json!({"name": name, "storage": storage, "max_bytes": bytes});
        made(&mut js, config("A", all - 1)).await;
        for bytes in [2, all] {
            assert_eq!(refusal(&mut js, config("B", bytes)).await, text);
        }
        made(&mut js, config("B", 1)).await;
        for name in ["A", "B"] {
            js.ask(&format!("STREAM.DELETE.{name}"), Value::Null).await;
        }
    }
}

/// Accounts are not promised more than the server has.
async fn of_all_accounts_together(cx: Cx) {
    let config = |a: &str, b: &str| {
        format!(
            "jetstream {{ store_dir: '{{dir}}/js', max_mem_store: 1024, max_file_store: 8192 }}
            no_auth_user: a
            accounts {{
                A {{ users: [{{ user: a, password: a }}], jetstream {{ {a} }} }}
                B {{ users: [{{ user: b, password: b }}], jetstream {{ {b} }} }}
            }}"
        )
    };
    let refusal = "Error enabling jetstream on configured accounts: insufficient";
    for (more, text) in [
        ("max_mem: 1000, max_store: 0", "memory resources available (10028)"),
        ("max_mem: 0, max_store: 8001", "storage resources available (10047)"),
    ] {
        let exit = cx.launch().config(&config("max_mem: 25, max_store: 192", more)).run().await;
        assert_eq!(exit.code, Some(1));
        let line = format!("Can't start JetStream: {refusal} {text}");
        assert!(exit.stderr.contains(&line), "{}", exit.stderr);
    }
    let (before, others) = ("max_mem: 24, max_store: 192", "max_mem: 1000, max_store: 0");
    let server = cx.server(&config(before, others)).await;
    server.allow_errors(refusal);
    let reload = async |a: &str, b: &str| {
        let listen = format!("listen: 127.0.0.1:{}\n", server.port());
        server.reload(&(listen + &config(a, b))).await;
        let mut js = Js::new(&server).await;
        js.ask("INFO", Value::Null).await["limits"]["max_memory"].take()
    };
    let more = "max_mem: 25, max_store: 192";
    assert_eq!(reload(more, others).await, 24, "it keeps what it had");
    server.log_line(refusal).await;
    assert_eq!(reload(before, "max_mem: 900, max_store: 0").await, 24);
    assert_eq!(reload(more, "max_mem: 900, max_store: 0").await, 25);
}

async fn of_consumers(cx: Cx) {
    crate::exercises!("js_errors", "400|10026");
    let server = cx.server(&limited("max_consumers: 3")).await;
    let mut js = Js::new(&server).await;
    /// How many consumers the stream gets.
    async fn most(js: &mut Js) -> usize {
        for count in 0.. {
            let config = json!({"durable_name": format!("C{count}"), "ack_policy": "explicit"});
            let request = json!({"stream_name": "S", "config": config});
            let subject = format!("CONSUMER.DURABLE.CREATE.S.C{count}");
            let answer = js.try_ask(&subject, request).await;
            if let Some(error) = error(&answer) {
                assert_eq!(error, "10026 maximum consumers limit reached");
                return count;
            }
        }
        unreachable!()
    }
    for (max_consumers, expected) in [(-1, 3), (2, 2)] {
        made(&mut js, json!({"name": "S", "max_consumers": max_consumers})).await;
        assert_eq!(most(&mut js).await, expected);
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
    made(&mut js, json!({"name": "S", "max_consumers": 3})).await;
    let listen = format!("listen: 127.0.0.1:{}\n", server.port());
    server.reload(&(listen + &limited("max_consumers: 1"))).await;
    assert_eq!(most(&mut Js::new(&server).await).await, 1);
}
