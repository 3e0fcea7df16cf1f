//! `STATSZ`: published regularly, and on request.

use super::{Asker, CONFIG};
use crate::Cx;
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/events_test.go",
    wire come_by_themselves => ["TestServerEventsStatszSingleServer"],
    wire come_at_once_when_asked_for => ["TestServerEventsStatsZForcedBroadcastNotRateLimited"],
    wire tell_the_api_level => ["TestServerEventsStatsZJetStreamApiLevel"],
    wire count_slow_consumers => ["TestServerEventsPingStatsSlowConsumersStats"],
    wire count_clients_that_do_not_answer => ["TestServerEventsPingStatsStaleConnectionStats"],
    wire are_only_for_some_servers => ["TestServerEventsPingStatsZFilter", "TestServerEventsPingStatsZFailFilter"],
}

/// The three ways to ask for them.
fn subjects(server: &str) -> [String; 3] {
    let direct = format!("$SYS.REQ.SERVER.{server}.STATSZ");
    ["$SYS.REQ.SERVER.PING".to_owned(), "$SYS.REQ.SERVER.PING.STATSZ".to_owned(), direct]
}

async fn come_by_themselves(cx: Cx) {
    crate::exercises!("events", "$SYS.SERVER.<id>.STATSZ");
    let server = cx.server(CONFIG).await;
    let mut sys = Asker::system(&server).await;
    // No flush: statistics may come before its PONG.
    sys.raw.send("SUB $SYS.SERVER.*.STATSZ statsz\r\n").await;
    let (subject, event) = sys.event().await;
    assert_eq!(subject, format!("$SYS.SERVER.{}.STATSZ", sys.server));
    assert_eq!(event["server"]["name"], "one");
    assert_eq!(event["statsz"]["connections"], 1);
    assert!(event["statsz"]["mem"].as_u64() > Some(1 << 20), "{event}");
}

async fn come_at_once_when_asked_for(cx: Cx) {
    let server = cx.server(CONFIG).await;
    let mut sys = Asker::system(&server).await;
    // No flush: statistics may come before its PONG.
    sys.raw.send("SUB $SYS.SERVER.*.STATSZ statsz\r\n").await;
    // Without a reply subject, each request has them published.
    for _ in 0..3 {
        sys.raw.send("PUB $SYS.REQ.SERVER.PING.STATSZ 0\r\n\r\n").await;
        let (_, event) = sys.event().await;
        assert_eq!(event["server"]["id"], sys.server);
    }
}

async fn tell_the_api_level(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.SERVER.PING.STATSZ");
    let config = format!("{CONFIG}\njetstream {{ store_dir: '{{dir}}' }}");
    let server = cx.server(&config).await;
    let mut sys = Asker::system(&server).await;
    let answer = sys.ask("$SYS.REQ.SERVER.PING.STATSZ", "").await;
    assert_eq!(answer["statsz"]["jetstream"]["stats"]["api"]["level"], 5);
    assert_eq!(answer["server"]["jetstream"], true);
}

async fn count_slow_consumers(cx: Cx) {
    let server = cx.server(&format!("{CONFIG}\nmax_pending: 1MB, write_deadline: '60s'")).await;
    server.allow_errors("Slow Consumer");
    let mut sys = Asker::system(&server).await;
    for subject in subjects(&sys.server) {
        let answer = sys.ask(&subject, "").await;
        assert_eq!(answer["statsz"]["slow_consumer_stats"], Value::Null);
    }
    let mut slow = Asker::user(&server, "a", "a").await;
    slow.listen(&["foo"]).await;
    let mut publisher = Asker::user(&server, "a", "a").await;
    let message = format!("PUB foo 524288\r\n{}\r\n", "x".repeat(512 * 1024));
    eventually(PATIENCE, async || {
        publisher.raw.send(&message).await;
        server.varz().await["slow_consumers"] == 1
    })
    .await;
    for subject in subjects(&sys.server) {
        let answer = sys.ask(&subject, "").await;
        let expected = json!({"clients": 1, "routes": 0, "gateways": 0, "leafs": 0});
        assert_eq!(answer["statsz"]["slow_consumer_stats"], expected);
        assert_eq!(answer["statsz"]["slow_consumers"], 1);
    }
}

async fn count_clients_that_do_not_answer(cx: Cx) {
    let server = cx.server(&format!("{CONFIG}\nping_interval: '100ms', ping_max: 1")).await;
    let mut sys = Asker::system(&server).await;
    for subject in subjects(&sys.server) {
        let answer = sys.ask(&subject, "").await;
        assert_eq!(answer["statsz"]["stale_connection_stats"], Value::Null);
    }
    // It would not answer while it waits for the other one.
    drop(sys);
    let mut silent = server.raw().await.manual_pongs();
    silent.connect(json!({"user": "a", "pass": "a", "verbose": false})).await;
    let last = silent.read_to_close().await;
    assert!(last.ends_with("-ERR 'Stale Connection'\r\n"), "{last}");
    let mut sys = Asker::system(&server).await;
    for subject in subjects(&sys.server) {
        let answer = sys.ask(&subject, "").await;
        let expected = json!({"clients": 1, "routes": 0, "gateways": 0, "leafs": 0});
        assert_eq!(answer["statsz"]["stale_connection_stats"], expected);
        assert_eq!(answer["statsz"]["stale_connections"], 1);
    }
}

async fn are_only_for_some_servers(cx: Cx) {
    crate::exercises!("events", "$SYS.REQ.SERVER.PING");
    let server = cx.server(CONFIG).await;
    let mut sys = Asker::system(&server).await;
    for filter in [
        r#"{"server_name":"on"}"#,
        r#"{"server_name":"one","exact_match":true}"#,
        r#"{"host":"127"}"#,
        r#"{"tags":["red","blue"]}"#,
        r#"{"unknown":"x"}"#,
    ] {
        let answer = sys.ask("$SYS.REQ.SERVER.PING", filter).await;
        assert_eq!(answer["server"]["name"], "one", "{filter}");
    }
    for filter in [
        r#"{"cluster":"DOESNOTEXIST"}"#,
        r#"{"host":"DOESNOTEXIST"}"#,
        r#"{"server_name":"DOESNOTEXIST"}"#,
        r#"{"server_name":"on","exact_match":true}"#,
        r#"{"tags":["red","green"]}"#,
        r#"{"domain":"hub"}"#,
    ] {
        sys.ask_in_vain("$SYS.REQ.SERVER.PING", filter).await;
    }
    let refused = sys.ask("$SYS.REQ.SERVER.PING", "{MALFORMEDJSON").await;
    let problem = "invalid character 'M' looking for beginning of object key string";
    assert_eq!(refused["error"], json!({"code": 400, "description": problem}));
    let refused = sys.ask("$SYS.REQ.SERVER.PING", r#"{"cluster":5}"#).await;
    let problem = "json: cannot unmarshal number into Go struct field StatszEventOptions.cluster of type string";
    assert_eq!(refused["error"], json!({"code": 400, "description": problem}));
}
