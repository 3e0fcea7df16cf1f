//! What `/healthz` says of JetStream.

use crate::Cx;
use crate::cases::js::Js;
use crate::kit::Server;
use serde_json::{Value, json};
use std::fs;

crate::cases! {
    "server/monitor_test.go",
    wire what_is_there_is_healthy => ["TestServerHealthz"],
    wire streams_that_could_not_be_recovered => [],
    wire folders_of_no_account => [],
}

const ACCOUNTS: &str = "jetstream { store_dir: '{dir}/js' }
accounts {
  A { jetstream: enabled, users: [{user: a, password: a}] }
  B { jetstream: enabled, users: [{user: b, password: b}] }
}
no_auth_user: a";

/// Status and document of `/healthz`, without details and with them.
async fn health(server: &Server, query: &str) -> [(u16, Value); 2] {
    let ask = async |path: String| {
        let response = server.get(&path).await;
        (response.status, response.json())
    };
    [ask(format!("/healthz?{query}")).await, ask(format!("/healthz?{query}&details=1")).await]
}

/// As [`health`] says that one thing is wrong with what `place` names.
fn ill(code: u16, kind: &str, place: Value, error: &str) -> [(u16, Value); 2] {
    let mut problem = json!({"type": kind, "error": error});
    problem.as_object_mut().unwrap().extend(place.as_object().unwrap().clone());
    [
        (code, json!({"status": "unavailable", "error": error})),
        (code, json!({"status": "error", "errors": [problem]})),
    ]
}

fn well() -> [(u16, Value); 2] {
    [(200, json!({"status": "ok"})), (200, json!({"status": "ok"}))]
}

async fn what_is_there_is_healthy(cx: Cx) {
    crate::exercises!("http_endpoints", "/healthz|js-meta-only");
    crate::exercises!(
        "http_endpoints",
        "/healthz|js-enabled-only",
        "/healthz|js-server-only",
        "/healthz|account",
        "/healthz|stream",
        "/healthz|consumer",
        "/healthz|details",
    );
    let server = cx.server(ACCOUNTS).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["s"]})).await;
    let request = json!({"stream_name": "S", "config": {"durable_name": "C"}});
    js.ask("CONSUMER.DURABLE.CREATE.S.C", request).await;
    for query in [
        "",
        "js-enabled-only=1",
        "js-server-only=1",
        "js-meta-only=1",
        "account=A",
        "account=A&stream=S",
        "account=A&stream=S&consumer=C",
        "account=NONE&js-enabled-only=1",
    ] {
        assert_eq!(health(&server, query).await, well(), "{query}");
    }
    for (query, kind, place, error) in [
        (
            "account=NONE",
            "ACCOUNT",
            json!({"account": "NONE"}),
            "JetStream account \"NONE\" not found",
        ),
        (
            "account=A&stream=NONE",
            "STREAM",
            json!({"account": "A", "stream": "NONE"}),
            "JetStream stream \"NONE\" not found on account \"A\"",
        ),
        (
            "account=A&stream=S&consumer=NONE",
            "CONSUMER",
            json!({"account": "A", "stream": "S", "consumer": "NONE"}),
            "JetStream consumer \"NONE\" not found for stream \"S\" on account \"A\"",
        ),
    ] {
        assert_eq!(health(&server, query).await, ill(404, kind, place, error), "{query}");
    }
    let refused = health(&server, "account=A&consumer=C").await;
    assert_eq!(refused.map(|(code, _)| code), [400, 400]);
}

async fn streams_that_could_not_be_recovered(cx: Cx) {
    crate::exercises!("http_endpoints", "/healthz|stream");
    let mut server = cx.server(ACCOUNTS).await;
    let mut js = Js::new(&server).await;
    for name in ["BROKEN", "WHOLE"] {
        js.create(name, json!({"subjects": [name]})).await;
        js.publish(name, "", "hello").await;
    }
    server.stop().await;
    let meta = cx.dir().join("js/jetstream/A/streams/BROKEN/meta.inf");
    let before = fs::read(&meta).unwrap();
    fs::write(&meta, "no configuration").unwrap();

    let mut server = cx.server(ACCOUNTS).await;
    let error = "JetStream stream 'A > BROKEN' could not be recovered";
    let place = json!({"account": "A", "stream": "BROKEN"});
    let expected = ill(503, "STREAM", place, error);
    assert_eq!(health(&server, "").await, expected);
    assert_eq!(health(&server, "account=A").await, expected);
    assert_eq!(health(&server, "account=A&stream=BROKEN").await, expected);
    assert_eq!(health(&server, "account=A&stream=WHOLE").await, well());
    assert_eq!(health(&server, "js-enabled-only=1").await, well());
    server.log_line("Healthcheck failed: \"JetStream stream 'A > BROKEN'").await;
    // The other one is served, and nothing of the broken one is lost.
    let mut js = Js::new(&server).await;
    assert_eq!(js.extent("WHOLE").await, [1, 1, 1]);
    server.stop().await;
    fs::write(&meta, before).unwrap();
    let server = cx.server(ACCOUNTS).await;
    assert_eq!(health(&server, "").await, well());
    assert_eq!(Js::new(&server).await.extent("BROKEN").await, [1, 1, 1]);
}

async fn folders_of_no_account(cx: Cx) {
    crate::exercises!("http_endpoints", "/healthz|account");
    let folder = cx.dir().join("js/jetstream/GONE/streams/S");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("meta.inf"), "{}").unwrap();
    let server = cx.server(ACCOUNTS).await;
    let error = "JetStream account 'GONE' could not be resolved";
    let expected = ill(503, "ACCOUNT", json!({"account": "GONE"}), error);
    assert_eq!(health(&server, "").await, expected);
    assert!(folder.join("meta.inf").exists());
}
