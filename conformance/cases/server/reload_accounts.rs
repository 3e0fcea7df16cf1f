//! Reloaded options of accounts and users apply to clients that were connected before.

use super::accounts::{Asker, answer, enter};
use crate::Cx;
use crate::cases::sites::{amend, next_json, subscribed};
use serde_json::{Value, json};

crate::cases! {
    "server/reload_test.go",
    wire options_of_a_service => [],
    wire a_service_learns_the_new_name_of_the_cluster => [],
    wire more_responses_are_allowed => [],
    wire a_type_of_connection_is_allowed_no_more => [],
    wire less_time_to_authenticate => [],
    wire limits_of_jetstream => [],
}

async fn options_of_a_service(cx: Cx) {
    crate::exercises!(
        "config_keys",
        "accounts.<acc>.exports[]|response",
        "accounts.<acc>.exports[]|latency",
        "accounts.<acc>.imports[]|share"
    );
    let config = "accounts {
        A { users: [{user: a, password: a}], exports: [{service: work, response: singleton}] }
        B { users: [{user: b, password: b}]
            imports: [{service: {account: A, subject: work}, share: false}] }
    }";
    let server = cx.server(config).await;
    let mut service = subscribed(enter(&server, "a").await, &["work", "times"]).await;
    let mut asker = Asker::new(&server, "b").await;
    for (old, new, is_shared) in
        [("singleton", "stream", false), ("share: false", "share: true", true)]
    {
        amend(&server, old, new).await;
        asker.send("work", "").await;
        let request = service.read_msg().await;
        let headers = request.headers.clone().unwrap_or_default();
        assert_eq!(headers.contains(r#""user":"b""#), is_shared, "{headers}");
        for _ in 0..2 {
            answer(&mut service, &request, "part").await;
            assert_eq!(asker.raw.read_msg().await.payload, "part");
        }
    }
    amend(&server, "response: stream", "latency: times").await;
    asker.send("work", "").await;
    let request = service.read_msg().await;
    answer(&mut service, &request, "all").await;
    assert_eq!(next_json(&mut service).await["status"], 200);
}

async fn a_service_learns_the_new_name_of_the_cluster(cx: Cx) {
    crate::exercises!("config_keys", "cluster|name");
    let config = "cluster { name: C }
    accounts {
        A { users: [{user: a, password: a}], exports: [{service: work}] }
        B { users: [{user: b, password: b}]
            imports: [{service: {account: A, subject: work}, share: true}] }
    }";
    let server = cx.server(config).await;
    let mut service = subscribed(enter(&server, "a").await, &["work"]).await;
    let mut asker = Asker::new(&server, "b").await;
    amend(&server, "name: C", "name: D").await;
    asker.send("work", "").await;
    let headers = service.read_msg().await.headers.unwrap_or_default();
    assert!(headers.contains(r#""cluster":"D""#), "{headers}");
}

async fn more_responses_are_allowed(cx: Cx) {
    crate::exercises!("config_keys", "authorization.users[].permissions.allow_responses|max");
    let config = "authorization { users: [
        {user: a, password: a, permissions { publish: other, allow_responses { max: 1 } }}
        {user: b, password: b}
    ] }";
    let server = cx.server(config).await;
    server.allow_errors("Publish Violation");
    let mut service = subscribed(enter(&server, "a").await, &["work"]).await;
    let mut asker = Asker::new(&server, "b").await;
    amend(&server, "max: 1", "max: 2").await;
    let reply = asker.send("work", "").await;
    let request = service.read_msg().await;
    for part in ["one", "two"] {
        answer(&mut service, &request, part).await;
        assert_eq!(asker.raw.read_msg().await.payload, part);
    }
    answer(&mut service, &request, "three").await;
    service.expect_err(&format!("Permissions Violation for Publish to {reply:?}")).await;
}

async fn a_type_of_connection_is_allowed_no_more(cx: Cx) {
    crate::exercises!("config_keys", "authorization.users[]|allowed_connection_types");
    let users =
        "{user: a, password: a, allowed_connection_types: [STANDARD]}, {user: b, password: b}";
    let server = cx.server(&format!("authorization {{ users: [{users}] }}")).await;
    server.allow_errors("authentication error");
    let (mut a, mut b) = (enter(&server, "a").await, enter(&server, "b").await);
    amend(&server, "[STANDARD]", "[WEBSOCKET]").await;
    a.expect_err("Authorization Violation").await;
    b.flush().await;
}

async fn less_time_to_authenticate(cx: Cx) {
    crate::exercises!("config_keys", "authorization|timeout");
    let server = cx.server("authorization { users: [{user: a, password: a}], timeout: 60 }").await;
    let mut known = enter(&server, "a").await;
    amend(&server, "timeout: 60", "timeout: 0.1").await;
    let mut silent = server.raw().await;
    silent.info().await;
    silent.expect_err("Authentication Timeout").await;
    known.flush().await;
}

async fn limits_of_jetstream(cx: Cx) {
    crate::exercises!(
        "config_keys",
        "accounts.<acc>.jetstream|max_streams",
        "accounts.<acc>.jetstream|max_consumers",
        "accounts.<acc>.jetstream|max_bytes_required",
        "accounts.<acc>.jetstream|mem_max_stream_bytes",
        "accounts.<acc>.jetstream|disk_max_stream_bytes",
        "accounts.<acc>.jetstream|max_ack_pending"
    );
    let config = "jetstream { store_dir: '{dir}/js' }
        accounts { A { users: [{user: a, password: a}], jetstream { max_streams: 1 } } }";
    let server = cx.server(config).await;
    let mut asker = Asker::new(&server, "a").await;
    let limits = "max_mem: 1000, max_file: 2000, max_streams: 2, max_consumers: 1
        max_bytes_required: true, mem_max_stream_bytes: 100, disk_max_stream_bytes: 200
        max_ack_pending: 5";
    amend(&server, "max_streams: 1", limits).await;
    let stream = |name: &str, storage: &str, bytes: i64| {
        let config = json!({"name": name, "storage": storage, "max_bytes": bytes});
        (format!("$JS.API.STREAM.CREATE.{name}"), config)
    };
    let consumer = |name: &str, pending: i64| {
        let config =
            json!({"durable_name": name, "ack_policy": "explicit", "max_ack_pending": pending});
        (format!("$JS.API.CONSUMER.CREATE.S.{name}"), json!({"stream_name": "S", "config": config}))
    };
    for ((subject, request), refusal) in [
        (stream("S", "file", 0), Some(10113)),
        (stream("S", "file", 201), Some(10122)),
        (stream("S", "memory", 101), Some(10122)),
        (stream("S", "file", 200), None),
        (stream("T", "file", 200), None),
        (stream("U", "file", 200), Some(10027)),
        (consumer("c", 6), Some(10121)),
        (consumer("c", 5), None),
        (consumer("d", 5), Some(10026)),
    ] {
        let response = asker.ask(&subject, &request.to_string()).await;
        let response: Value = serde_json::from_str(&response.payload).unwrap();
        assert_eq!(response["error"]["err_code"].as_u64(), refusal, "{request}: {response}");
    }
}
