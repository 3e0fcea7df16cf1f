//! `HEALTHZ` over the system account.

use super::Asker;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, SYS, cluster_with};
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/events_test.go",
    wire of_streams_and_consumers => ["TestServerEventsHealthZSingleServer"],
    wire without_jetstream => ["TestServerEventsHealthZJetStreamNotEnabled"],
    cluster in_a_cluster => ["TestServerEventsHealthZClustered"],
}

async fn of_streams_and_consumers(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.SERVER.<id>.HEALTHZ");
    let config = "jetstream: { store_dir: '{dir}' }, no_auth_user: one
        accounts {
            ONE { users = [ { user: one, pass: p } ], jetstream: enabled }
            $SYS { users = [ { user: admin, pass: s } ] }
        }";
    let server = cx.server(config).await;
    let mut one = Asker::user(&server, "one", "p").await;
    let made = one.ask("$JS.API.STREAM.CREATE.test", r#"{"name":"test","subjects":["foo"]}"#).await;
    assert_eq!(made["error"], Value::Null);
    let consumer = r#"{"stream_name":"test","config":{"name":"cons"}}"#;
    let made = one.ask("$JS.API.CONSUMER.CREATE.test.cons", consumer).await;
    assert_eq!(made["error"], Value::Null);

    check_answers(Asker::user(&server, "admin", "s").await).await;
}

async fn in_a_cluster(cx: Cx) {
    let accounts = format!(
        "no_auth_user: one\naccounts {{ {SYS}, ONE {{ users: [{{user: one, pass: p}}], jetstream: enabled }} }}"
    );
    let cluster = cluster_with(&cx, 3, "max_file_store: 1GB", &accounts).await;
    let js = cluster.js(0).await;
    js.stream("test", 3, json!({})).await;
    js.consumer("test", "cons", json!({})).await;
    let mut sys = Asker::user(cluster.server(0), "sys", "sys").await;
    eventually(ELECTION, async || {
        let asked = r#"{"account":"ONE","stream":"test","consumer":"cons"}"#;
        sys.send("$SYS.REQ.SERVER.PING.HEALTHZ", asked).await;
        sys.raw.read_msgs(3).await.iter().all(|msg| msg.payload.contains(r#""status":"ok""#))
    })
    .await;
    drop(sys);
    for at in 0..3 {
        cluster.healthy(at).await;
        check_answers(Asker::user(cluster.server(at), "sys", "sys").await).await;
    }
}

/// Asks a server that has the account `ONE`, its stream `test` and its consumer `cons`.
async fn check_answers(mut sys: Asker) {
    let subject = format!("$SYS.REQ.SERVER.{}.HEALTHZ", sys.server);
    for fine in [
        json!({}),
        json!({"js-enabled-only": true}),
        json!({"js-server-only": true}),
        json!({"js-meta-only": true}),
        json!({"account": "ONE"}),
        json!({"account": "ONE", "stream": "test"}),
        json!({"account": "ONE", "stream": "test", "consumer": "cons"}),
    ] {
        let answer = sys.ask(&subject, &fine.to_string()).await;
        assert_eq!(answer["data"], json!({"status": "ok", "status_code": 200}), "{fine}");
    }
    for (asked, code, kind, problem) in [
        (
            json!({"stream": "test"}),
            400,
            "BAD_REQUEST",
            r#""account" must not be empty when checking stream health"#,
        ),
        (
            json!({"account": "ONE", "consumer": "cons"}),
            400,
            "BAD_REQUEST",
            r#""stream" must not be empty when checking consumer health"#,
        ),
        (json!({"account": "abc"}), 404, "ACCOUNT", r#"JetStream account "abc" not found"#),
        (
            json!({"account": "ONE", "stream": "abc"}),
            404,
            "STREAM",
            r#"JetStream stream "abc" not found on account "ONE""#,
        ),
        (
            json!({"account": "ONE", "stream": "test", "consumer": "abc"}),
            404,
            "CONSUMER",
            r#"JetStream consumer "abc" not found for stream "test" on account "ONE""#,
        ),
    ] {
        let status = if code == 400 { "error" } else { "unavailable" };
        let answer = sys.ask(&subject, &asked.to_string()).await;
        let expected = json!({"status": status, "status_code": code, "error": problem});
        assert_eq!(answer["data"], expected);

        let mut detailed = asked.clone();
        detailed["details"] = json!(true);
        let answer = sys.ask(&subject, &detailed.to_string()).await;
        let mut error = json!({"type": kind, "error": problem});
        if code != 400 {
            error.as_object_mut().unwrap().extend(asked.as_object().unwrap().clone());
        }
        let expected = json!({"status": "error", "status_code": code, "errors": [error]});
        assert_eq!(answer["data"], expected);
    }
}

async fn without_jetstream(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.HEALTHZ");
    let server = cx.server("accounts { $SYS { users = [ { user: admin, pass: s } ] } }").await;
    let mut sys = Asker::user(&server, "admin", "s").await;
    let answer = sys.ask("$SYS.REQ.SERVER.PING.HEALTHZ", "").await;
    assert_eq!(answer["data"], json!({"status": "ok", "status_code": 200}));
}
