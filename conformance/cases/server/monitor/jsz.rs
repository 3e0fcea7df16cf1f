//! What `/jsz` says of accounts, streams and consumers, and `/varz` and `/accountz` of JetStream.

use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::kit::{PATIENCE, Server, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/monitor_test.go",
    wire jetstream_at_a_glance => ["TestMonitorVarzJSApiLevel"],
    wire accounts_are_told_of_when_asked_for => [],
    wire streams_and_consumers_in_detail => [],
    wire consumers_of_other_streams => [],
    wire syncing_as_it_is_configured => ["TestMonitorVarzSyncInterval"],
}

const ACCOUNTS: &str = "server_name: S
jetstream { store_dir: '{dir}/js', max_mem: 64M, max_file: 1G, domain: hub, unique_tag: 'az:' }
accounts {
  A { jetstream { max_mem: 10M, max_file: 100M }, users: [{user: a, password: a}] }
  B { jetstream: enabled, users: [{user: b, password: b}] }
  C { users: [{user: c, password: c}] }
}
no_auth_user: a";

/// A server with a stream in files that has a message and a consumer, and an empty one in memory.
async fn filled(cx: &Cx) -> (Server, Js) {
    let server = cx.server(ACCOUNTS).await;
    let mut js = Js::new(&server).await;
    js.create("FILES", json!({"subjects": ["files"], "max_bytes": 5000})).await;
    js.create("MEMORY", json!({"subjects": ["memory"], "storage": "memory"})).await;
    js.publish("files", "", "hello").await;
    let config = json!({"durable_name": "C", "ack_policy": "explicit"});
    let request = json!({"stream_name": "FILES", "config": config});
    js.ask("CONSUMER.DURABLE.CREATE.FILES.C", request).await;
    (server, js)
}

/// The names of the accounts that are told of.
fn names(jsz: &Value) -> Vec<&str> {
    let details = jsz["account_details"].as_array();
    details.into_iter().flatten().map(|detail| detail["name"].as_str().unwrap()).collect()
}

/// The streams that are told of in the first account, by name.
fn streams(jsz: &Value) -> Vec<Value> {
    let streams = jsz["account_details"][0]["stream_detail"].as_array();
    let mut streams = streams.cloned().unwrap_or_default();
    streams.sort_by_key(|stream| stream["name"].to_string());
    streams
}

/// Puts `T` in the place of all times but those that say there is none.
fn mask(value: &mut Value) {
    const TIMES: [&str; 5] = ["created", "first_ts", "last_ts", "ts", "now"];
    match value {
        Value::Object(fields) => fields.iter_mut().for_each(|(name, value)| match value {
            Value::String(at) if TIMES.contains(&name.as_str()) && !at.starts_with("0001-") => {
                *at = "T".to_owned();
            }
            value => mask(value),
        }),
        Value::Array(values) => values.iter_mut().for_each(mask),
        _ => {}
    }
}

async fn jetstream_at_a_glance(cx: Cx) {
    crate::exercises!("http_endpoints", "/jsz|config");
    let (server, _js) = filled(&cx).await;
    let mut config = json!({
        "max_memory": 64_000_000,
        "max_storage": 1_000_000_000,
        "store_dir": cx.dir().join("js/jetstream"),
        "sync_interval": 120_000_000_000_u64,
        "domain": "hub",
        "compress_ok": true,
        "unique_tag": "az:",
        "strict": true,
    });
    // See `default-sync` in docs/deviations.md.
    if !cx.on_upstream() {
        config["sync_always"] = true.into();
    }
    let limits = json!({"default_max_consumers": 1000});
    let mut jsz = server.json("/jsz").await;
    let expected = json!({
        "memory": 0,
        "storage": 40,
        "reserved_memory": 0,
        "reserved_storage": 5000,
        "accounts": 2,
        "ha_assets": 0,
        "api": {"level": 5, "total": 3, "errors": 0},
        "server_id": server.raw().await.info().await["server_id"],
        "now": "T",
        "config": config,
        "limits": limits,
        "streams": 2,
        "consumers": 1,
        "messages": 1,
        "bytes": 40,
        "total": 2,
    });
    mask(&mut jsz);
    assert_eq!(jsz, expected);
    let varz = server.varz().await;
    let shown = &varz["jetstream"];
    assert_eq!((&shown["config"], &shown["limits"]), (&config, &limits));
    let stats = shown["stats"].as_object().unwrap();
    assert_eq!(stats.len(), 7);
    for (field, value) in stats {
        assert_eq!(value, &expected[field], "{field}");
    }
    for (account, enabled) in [("A", true), ("B", true), ("C", false), ("$SYS", false)] {
        let accountz = server.json(&format!("/accountz?acc={account}")).await;
        assert_eq!(accountz["account_detail"]["jetstream_enabled"], enabled, "{account}");
    }
}

async fn accounts_are_told_of_when_asked_for(cx: Cx) {
    crate::exercises!(
        "http_endpoints",
        "/jsz|acc",
        "/jsz|accounts",
        "/jsz|offset",
        "/jsz|limit",
        "/jsz|leader-only",
    );
    let (server, _js) = filled(&cx).await;
    for (query, accounts) in [
        ("", &[][..]),
        ("accounts=1", &["A", "B"]),
        ("accounts=1&offset=-1", &["A", "B"]),
        ("accounts=1&offset=1", &["B"]),
        ("accounts=1&offset=10", &[]),
        ("accounts=1&limit=1", &["A"]),
        ("accounts=1&offset=1&limit=1", &["B"]),
        ("streams=1", &["A", "B"]),
        ("consumers=1", &["A", "B"]),
        ("acc=B", &["B"]),
        ("acc=B&accounts=1&offset=5", &["B"]),
        ("acc=NONE", &[]),
        ("acc=NONE&streams=1", &[]),
        ("acc=NONE&accounts=1", &["A", "B"]),
        ("acc=B&leader-only=1", &["B"]),
    ] {
        let jsz = server.json(&format!("/jsz?{query}")).await;
        assert_eq!(names(&jsz), accounts, "{query}");
        assert_eq!(jsz["total"], 2, "{query}");
    }
    let details = server.json("/jsz?accounts=1").await["account_details"].take();
    let detail = |name: &str, used: [u64; 2], reserved: [u64; 2], total: u64| {
        json!({
            "name": name,
            "id": name,
            "memory": used[0],
            "storage": used[1],
            "reserved_memory": reserved[0],
            "reserved_storage": reserved[1],
            "accounts": 0,
            "ha_assets": 0,
            "api": {"level": 0, "total": total, "errors": 0},
        })
    };
    assert_eq!(
        details,
        json!([
            detail("A", [0, 40], [10_000_000, 100_000_000], 3),
            detail("B", [0, 0], [u64::MAX, u64::MAX], 0),
        ])
    );
}

async fn streams_and_consumers_in_detail(cx: Cx) {
    crate::exercises!(
        "http_endpoints",
        "/jsz|streams",
        "/jsz|consumers",
        "/jsz|config",
        "/jsz|raft",
        "/jsz|stream-leader-only",
    );
    let (server, mut js) = filled(&cx).await;
    let found = streams(&server.json("/jsz?acc=A&streams=1&stream-leader-only=1").await);
    assert_eq!(found.len(), 2);
    assert!(found.iter().all(|stream| stream.get("consumer_detail").is_none()));
    assert!(found.iter().all(|stream| stream.get("config").is_none()));

    let mut found = streams(&server.json("/jsz?acc=A&consumers=1").await);
    found.iter_mut().for_each(mask);
    let consumer = json!({
        "stream_name": "FILES",
        "name": "C",
        "created": "T",
        "delivered": {"consumer_seq": 0, "stream_seq": 0},
        "ack_floor": {"consumer_seq": 0, "stream_seq": 0},
        "num_ack_pending": 0,
        "num_redelivered": 0,
        "num_waiting": 0,
        "num_pending": 1,
        "ts": "T",
    });
    let state = json!({
        "messages": 1,
        "bytes": 40,
        "first_seq": 1,
        "first_ts": "T",
        "last_seq": 1,
        "last_ts": "T",
        "num_subjects": 1,
        "consumer_count": 1,
    });
    let files = json!({
        "name": "FILES",
        "created": "T",
        "cluster": {"leader": "S"},
        "state": state,
        "consumer_detail": [consumer],
    });
    assert_eq!(found[0], files);
    let empty = "0001-01-01T00:00:00Z";
    let state = json!({
        "messages": 0,
        "bytes": 0,
        "first_seq": 0,
        "first_ts": empty,
        "last_seq": 0,
        "last_ts": empty,
        "consumer_count": 0,
    });
    let memory =
        json!({"name": "MEMORY", "created": "T", "cluster": {"leader": "S"}, "state": state});
    assert_eq!(found[1], memory);

    // Clients are told which server has answered, monitoring is not.
    let bare = |mut config: Value| {
        let metadata = config["metadata"].as_object_mut().unwrap();
        metadata.retain(|name, _| name == "_nats.req.level");
        config
    };
    let info = js.ask("STREAM.INFO.FILES", Value::Null).await;
    let found = streams(&server.json("/jsz?acc=A&consumers=1&config=1").await);
    assert_eq!(found[0]["config"], bare(info["config"].clone()));
    let info = js.ask("CONSUMER.INFO.FILES.C", Value::Null).await;
    assert_eq!(found[0]["consumer_detail"][0]["config"], bare(info["config"].clone()));

    let jsz = server.json("/jsz?raft=1&consumers=1").await;
    assert_eq!((&jsz["streams_leader"], &jsz["consumers_leader"]), (&json!(2), &json!(1)));
    assert!(streams(&jsz).iter().all(|stream| stream.get("stream_raft_group").is_none()));
}

async fn consumers_of_other_streams(cx: Cx) {
    crate::exercises!("http_endpoints", "/jsz|direct-consumers");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("ORIGIN", json!({"subjects": ["origin"]})).await;
    js.create("MIRROR", json!({"mirror": {"name": "ORIGIN"}})).await;
    let direct = "/jsz?acc=$G&consumers=1&direct-consumers=1&config=1";
    let is_followed = async || {
        let found = streams(&server.json(direct).await);
        found[1].get("direct_consumer_detail").is_some()
    };
    eventually(PATIENCE, is_followed).await;
    let jsz = server.json(direct).await;
    let [mirror, origin] = &streams(&jsz)[..] else { panic!("two streams: {jsz}") };
    assert_eq!(
        (&mirror["mirror"]["name"], &mirror["mirror"]["lag"]),
        (&json!("ORIGIN"), &json!(0))
    );
    assert_eq!((&jsz["consumers"], &origin["state"]["consumer_count"]), (&json!(0), &json!(0)));
    assert!(origin.get("consumer_detail").is_none());
    let [consumer] = &origin["direct_consumer_detail"].as_array().unwrap()[..] else {
        panic!("one consumer: {origin}")
    };
    assert!(consumer["name"].as_str().unwrap().starts_with("JS_MIRROR_"), "{consumer}");
    assert_eq!(consumer["config"]["direct"], true);
    let found = streams(&server.json("/jsz?acc=$G&consumers=1").await);
    assert!(found[1].get("direct_consumer_detail").is_none());
}

async fn syncing_as_it_is_configured(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|sync");
    let server = cx.server("jetstream { store_dir: '{dir}/js', sync_interval: 22s }").await;
    let config = server.varz().await["jetstream"]["config"].take();
    assert_eq!(
        (&config["sync_interval"], config.get("sync_always")),
        (&json!(22_000_000_000_u64), None)
    );
    let server = cx.server("jetstream { store_dir: '{dir}/other', sync: always }").await;
    assert_eq!(server.varz().await["jetstream"]["config"]["sync_always"], true);
}
