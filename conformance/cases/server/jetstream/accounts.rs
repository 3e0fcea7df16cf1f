//! JetStream by account: who has it, how much of it, and under which domain.

use crate::Cx;
use crate::cases::js::{Js, ack, refusal};
use crate::cases::server::deployments::{Deployment, Topology};
use crate::kit::Server;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_test.go",
    wire that_have_limits_or_nothing => ["TestJetStreamMultipleAccountsBasics"],
    wire have_streams_of_their_own => [],
    wire that_are_full => [
        "TestJetStreamStreamStorageTrackingAndLimits",
        "TestJetStreamStreamFileTrackingAndLimits",
    ],
    wire of_a_server_that_is_full => [],
    wire of_a_server_that_is_exactly_full => ["TestJetStreamWouldExceedLimits"],
    wire switched_off_and_on => ["TestJetStreamEnableAndDisableAccount"],
    wire never_the_one_of_the_system => ["TestJetStreamCanNotEnableOnSystemAccount"],
    wire without_disk => ["TestJetStreamDisabledLimitsEnforcement"],
    cluster reserve_nothing_by_themselves => ["TestJetStreamUsageNoReservation"],
    wire reached_by_domain => ["TestJetStreamServerDomainConfig"],
    wire purged_by_the_system_account => ["TestJetStreamAccountPurge"],
    wire that_ask_too_much_at_once => [],
}

/// A configuration with these accounts; user and password are the account's name.
fn config(jetstream: &str, accounts: &[(&str, &str)]) -> String {
    let accounts: String = accounts
        .iter()
        .map(|(name, jetstream)| {
            format!(
                "{name} {{\nusers: [{{ user: '{name}', password: '{name}' }}]\n{jetstream}\n}}\n"
            )
        })
        .collect();
    format!("jetstream {{\nstore_dir: '{{dir}}/js'\n{jetstream}\n}}\naccounts {{\n{accounts}}}")
}

async fn server(cx: &Cx, jetstream: &str, accounts: &[(&str, &str)]) -> Server {
    cx.server(&config(jetstream, accounts)).await
}

async fn join(server: &Server, account: &str) -> Js {
    Js::with(server, json!({"user": account, "pass": account})).await
}

async fn that_have_limits_or_nothing(cx: Cx) {
    let accounts = [
        ("A", "jetstream: enabled"),
        ("B", "jetstream: { max_mem: 1GB, max_store: 1TB, max_streams: 10, max_consumers: 1k }"),
        ("C", ""),
    ];
    let server = server(&cx, "", &accounts).await;
    let limits = join(&server, "B").await.ask("INFO", Value::Null).await["limits"].take();
    assert_eq!(
        limits,
        json!({
            "max_memory": 1_u64 << 30, "max_storage": 1_u64 << 40, "max_streams": 10,
            "max_consumers": 1000, "max_ack_pending": -1, "memory_max_stream_bytes": -1,
            "storage_max_stream_bytes": -1, "max_bytes_required": false,
        })
    );
    assert_eq!(
        join(&server, "A").await.ask("INFO", Value::Null).await["limits"]["max_streams"],
        -1
    );
    let mut none = join(&server, "C").await;
    for (subject, kind, more) in [
        ("INFO", "account_info", json!({})),
        (
            "STREAM.NAMES",
            "stream_names",
            json!({"total": 0, "offset": 0, "limit": 0, "streams": null}),
        ),
        ("STREAM.CREATE.S", "stream_create", json!({})),
        ("CONSUMER.INFO.S.C", "consumer_info", json!({})),
    ] {
        let mut expected = json!({
            "type": format!("io.nats.jetstream.api.v1.{kind}_response"),
            "error": {
                "code": 503, "err_code": 10039, "description": "JetStream not enabled for account",
            },
        });
        for (name, value) in more.as_object().expect("an object") {
            expected[name] = value.clone();
        }
        assert_eq!(none.try_ask(subject, Value::Null).await, expected);
    }
    for subject in ["DIRECT.GET.S", "CONSUMER.MSG.NEXT.S.C"] {
        none.send(&format!("$JS.API.{subject}"), "_R.none", "", "").await;
        let answer = none.answer_to("_R.none").await;
        let block = format!("NATS/1.0 503\r\nNats-Subject: $JS.API.{subject}\r\n\r\n");
        assert_eq!(answer.headers, Some(block));
    }
}

async fn have_streams_of_their_own(cx: Cx) {
    crate::exercises!("config_keys", "accounts.<acc>|jetstream");
    let server = server(&cx, "", &[("A", "jetstream: enabled"), ("B", "jetstream: enabled")]).await;
    let (mut a, mut b) = (join(&server, "A").await, join(&server, "B").await);
    a.create("S", json!({"subjects": ["foo"]})).await;
    b.create("S", json!({"subjects": ["foo"], "storage": "memory"})).await;
    a.publish("foo", "", "one").await;
    assert_eq!((a.extent("S").await, b.extent("S").await), ([1, 1, 1], [0, 0, 0]));
    a.ask("STREAM.DELETE.S", Value::Null).await;
    assert_eq!(b.ask("STREAM.NAMES", Value::Null).await["streams"], json!(["S"]));
    assert_eq!(a.ask("INFO", Value::Null).await["storage"], 0);
}

async fn that_are_full(cx: Cx) {
    let server = server(&cx, "", &[("A", "jetstream: { max_mem: 8192, max_store: 9600 }")]).await;
    server.allow_errors("resource limits exceeded");
    let mut js = join(&server, "A").await;
    for (storage, field, limit) in [("memory", "memory", 8192), ("file", "storage", 9600)] {
        for name in ["ONE", "TWO"] {
            js.create(name, json!({"storage": storage, "retention": "workqueue"})).await;
            for _ in 0..50 {
                js.publish(name, "", "Hello World!").await;
            }
        }
        let one = js.state("ONE").await["bytes"].as_u64().expect("a number");
        let info = js.ask("INFO", Value::Null).await;
        assert_eq!((&info["streams"], &info[field]), (&json!(2), &json!(2 * one)));
        js.ask("STREAM.DELETE.TWO", Value::Null).await;
        assert_eq!(js.ask("INFO", Value::Null).await[field], one);
        let payload = "The quick brown fox jumped over the...";
        let full = refusal("ONE", 400, 10002, "resource limits exceeded for account");
        let mut taken = 0;
        while js.publish("ONE", "", payload).await != full {
            taken += 1;
            assert!(taken < 200);
        }
        let used = js.ask("INFO", Value::Null).await[field].as_u64().expect("a number");
        assert!(used <= limit && used + 100 > limit, "{used}");
        js.ask("STREAM.PURGE.ONE", Value::Null).await;
        assert_eq!(
            js.publish("ONE", "", payload).await,
            format!("{{\"stream\":\"ONE\",\"seq\":{}}}", 51 + taken)
        );
        js.ask("STREAM.DELETE.ONE", Value::Null).await;
    }
}

async fn of_a_server_that_is_full(cx: Cx) {
    crate::exercises!("js_errors", "503|10023");
    let accounts = [("A", "jetstream: enabled"), ("B", "jetstream: enabled")];
    let server = server(&cx, "max_mem_store: 100K, max_file_store: 100K", &accounts).await;
    server.allow_errors("resource limits exceeded");
    let payload = "0123456789".repeat(1000);
    for storage in ["memory", "file"] {
        let (mut a, mut b) = (join(&server, "A").await, join(&server, "B").await);
        a.create("S", json!({"storage": storage})).await;
        b.create("S", json!({"storage": storage})).await;
        let full = refusal("S", 503, 10023, "insufficient resources");
        let mut taken = 0;
        while a.publish("S", "", &payload).await != full {
            taken += 1;
            assert!(taken < 20);
        }
        assert_eq!(taken, 10);
        assert_eq!(b.publish("S", "", "x").await, full, "what one uses the other one lacks");
        a.ask("STREAM.DELETE.S", Value::Null).await;
        assert_eq!(b.publish("S", "", "x").await, "{\"stream\":\"S\",\"seq\":1}");
        b.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn of_a_server_that_is_exactly_full(cx: Cx) {
    let limits = "max_mem_store: 2000, max_file_store: 2000";
    let server = server(&cx, limits, &[("A", "jetstream: enabled")]).await;
    server.allow_errors("resource limits exceeded");
    let mut js = join(&server, "A").await;
    // Each message takes 1000 bytes with its subject and what the store adds.
    for (storage, payload) in [("memory", 983), ("file", 969)] {
        js.create("S", json!({"storage": storage})).await;
        // After the second one nothing is left, but nothing is exceeded either.
        for (seq, bytes) in [(1, 1000), (2, 2000), (3, 3000)] {
            assert_eq!(js.publish("S", "", &"x".repeat(payload)).await, ack("S", seq));
            assert_eq!(js.state("S").await["bytes"], bytes);
        }
        let full = refusal("S", 503, 10023, "insufficient resources");
        assert_eq!(js.publish("S", "", "x").await, full);
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}

async fn switched_off_and_on(cx: Cx) {
    let accounts = |a: &'static str| [("A", a), ("B", "jetstream: enabled")];
    let server = server(&cx, "", &accounts("jetstream: enabled")).await;
    let mut js = join(&server, "A").await;
    js.create("S", json!({"subjects": ["foo"]})).await;
    js.publish("foo", "", "").await;
    let seen = async || {
        let all = server.json("/jsz").await;
        ["accounts", "streams"].map(|field| all[field].clone())
    };
    assert_eq!(seen().await, [json!(2), json!(1)]);
    let reload = async |a| {
        let listen = format!("listen: 127.0.0.1:{}\n", server.port());
        server.reload(&(listen + &config("", &accounts(a)))).await;
        join(&server, "A").await
    };
    let mut js = reload("").await;
    assert_eq!(js.try_ask("INFO", Value::Null).await["error"]["err_code"], 10039);
    assert_eq!(js.publish("foo", "", "").await, "", "nobody subscribes");
    assert_eq!(seen().await, [json!(1), json!(0)]);
    // Its streams were only closed.
    let mut js = reload("jetstream: enabled").await;
    assert_eq!(js.extent("S").await, [1, 1, 1]);
    assert_eq!(seen().await, [json!(2), json!(1)]);
}

async fn never_the_one_of_the_system(cx: Cx) {
    for (name, system) in [("SYS", "system_account: SYS"), ("$SYS", "")] {
        let accounts = config("", &[(name, "jetstream: enabled")]);
        let exit = cx.launch().config(&format!("{system}\n{accounts}")).run().await;
        assert_eq!(exit.code, Some(1));
        let refusal = "Not allowed to enable JetStream on the system account";
        assert!(exit.stderr.contains(refusal), "{}", exit.stderr);
    }
}

async fn without_disk(cx: Cx) {
    let limits = "jetstream: { mem: 1024, disk: 0, streams: 1, consumers: 2 }";
    let server = server(&cx, "max_mem_store: 256MB, max_file_store: 2GB", &[("A", limits)]).await;
    let mut js = join(&server, "A").await;
    let request = json!({"name": "disk", "subjects": ["disk"], "storage": "file"});
    let answer = js.try_ask("STREAM.CREATE.disk", request).await;
    assert_eq!(answer["error"]["err_code"], 10047);
}

async fn reserve_nothing_by_themselves(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::new(site.server()).await;
        for storage in ["file", "memory"] {
            site.create(storage, json!({"storage": storage})).await;
        }
        let info = js.ask("INFO", Value::Null).await;
        assert_eq!((&info["reserved_memory"], &info["reserved_storage"]), (&json!(0), &json!(0)));
        site.create("MORE", json!({"max_bytes": 4096})).await;
        site.create("LESS", json!({"max_bytes": 512, "storage": "memory"})).await;
        let info = js.ask("INFO", Value::Null).await;
        assert_eq!(
            (&info["reserved_memory"], &info["reserved_storage"]),
            (&json!(512), &json!(4096))
        );
    }
}

async fn reached_by_domain(cx: Cx) {
    crate::exercises!("js_api", "$JS.<domain>.API.>");
    let server = server(&cx, "domain: HUB", &[("A", "jetstream: enabled"), ("B", "")]).await;
    let mut js = join(&server, "A").await;
    js.create("S", json!({"subjects": ["foo"], "allow_direct": true})).await;
    js.publish("foo", "", "").await;
    let mut ask = async |subject: &str, payload: &str| js.publish(subject, "", payload).await;
    for subject in ["$JS.HUB.API.INFO", "$JS.HUB.API.STREAM.INFO.S"] {
        let answer: Value = serde_json::from_str(&ask(subject, "").await).expect("JSON");
        assert_eq!(answer["domain"], "HUB");
    }
    js.send("$JS.HUB.API.DIRECT.GET.S", "_R.get", "", "{\"seq\":1}").await;
    let headers = js.answer_to("_R.get").await.headers.expect("headers");
    assert!(headers.contains("\r\nNats-Subject: foo\r\n"), "{headers}");
    js.send("$JS.OTHER.API.INFO", "_R.other", "", "").await;
    let headers = js.answer_to("_R.other").await.headers.expect("headers");
    assert!(headers.starts_with("NATS/1.0 503"), "{headers}");
    js.raw.send("SUB $KV.> 2\r\nPUB $JS.HUB.API.$KV.b.k 1\r\nv\r\n").await;
    assert_eq!(js.raw.read_msg().await.subject, "$KV.b.k");
    let answer = join(&server, "B").await.publish("$JS.HUB.API.INFO", "", "").await;
    assert!(answer.contains("10039"), "{answer}");
}

async fn purged_by_the_system_account(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.ACCOUNT.PURGE.*");
    let server = server(&cx, "", &[("A", "jetstream: enabled"), ("$SYS", "")]).await;
    let (mut js, mut system) = (join(&server, "A").await, join(&server, "$SYS").await);
    js.create("S", json!({})).await;
    js.raw.send("SUB $JS.EVENT.ADVISORY.STREAM.DELETED.S 2\r\n").await;
    js.raw.flush().await;
    let answer = system.ask("ACCOUNT.PURGE.A", Value::Null).await;
    assert_eq!(
        answer,
        json!({
            "type": "io.nats.jetstream.api.v1.account_purge_response", "initiated": true,
        })
    );
    assert_eq!(js.raw.read_msg().await.subject, "$JS.EVENT.ADVISORY.STREAM.DELETED.S");
    assert_eq!(js.ask("INFO", Value::Null).await["streams"], 0);
    let answer = system.try_ask("ACCOUNT.PURGE.foo/hello", Value::Null).await;
    assert_eq!(answer["error"]["description"], "account name can not contain path separators");
    for subject in ["STREAM.NAMES", "FOO"] {
        let answer = system.try_ask(subject, Value::Null).await;
        assert_eq!(answer["type"], "io.nats.jetstream.api.v1.system_response");
        assert_eq!(answer["error"]["err_code"], 10039);
    }
}

async fn that_ask_too_much_at_once(cx: Cx) {
    crate::exercises!("gap_areas", "7.3");
    crate::exercises!("events", "$JS.EVENT.ADVISORY.API.LIMIT_REACHED");
    crate::exercises!("config_keys", "jetstream|request_queue_limit", "jetstream|info_queue_limit");
    let accounts = [("A", "jetstream: enabled"), ("B", "jetstream: enabled"), ("$SYS", "")];
    let limits = "request_queue_limit: 10, info_queue_limit: 10";
    let server = server(&cx, limits, &accounts).await;
    let mut system = join(&server, "$SYS").await;
    system.raw.send("SUB $JS.EVENT.ADVISORY.API.LIMIT_REACHED 2\r\n").await;
    system.raw.flush().await;
    let (mut a, mut b) = (join(&server, "A").await, join(&server, "B").await);
    let requests: String = (0..1000)
        .map(|at| {
            let config = format!("{{\"name\":\"S{at}\"}}");
            format!("PUB $JS.API.STREAM.CREATE.S{at} {}\r\n{config}\r\n", config.len())
        })
        .collect();
    a.raw.send(&requests).await;
    let told: Value = serde_json::from_str(&system.raw.read_msg().await.payload).expect("JSON");
    assert_eq!(told["type"], "io.nats.jetstream.advisory.v1.api_limit_reached");
    assert!(told["dropped"].as_u64().is_some_and(|dropped| dropped >= 10), "{told}");
    server.log_line("JetStream API queue limit reached, dropping").await;
    a.raw.flush().await;
    assert_eq!(b.ask("INFO", Value::Null).await["streams"], 0, "others are answered");
}
