//! Monitoring documents and events, field for field against upstream's structs.

use serde_json::{Value, json};
use std::collections::BTreeSet;

use super::accounts::{Asker, answer, enter};
use crate::Cx;
use crate::cases::js::Js;
use crate::cases::sites::{self, next_json, subscribed, with_system};
use crate::kit::{PATIENCE, eventually};

crate::cases! {
    "server/monitor_test.go",
    wire documents_have_upstreams_fields => [],
    cluster documents_of_a_network => [],
    wire events_have_upstreams_fields => [],
}

/// A field that upstream's structs declare.
struct Field {
    path: String,
    go_type: &'static str,
    omitempty: bool,
}

fn declared(endpoint: &str) -> Vec<Field> {
    let rows = include_str!("../../upstream/http_fields.tsv").lines();
    rows.filter_map(|row| {
        let columns: Vec<&str> = row.split('\t').collect();
        (columns[0] == endpoint).then(|| Field {
            path: columns[1].to_owned(),
            go_type: columns[2],
            omitempty: columns[3] == "yes",
        })
    })
    .collect()
}

/// The fields of an event's struct, and of the structs in it, with `prefix` before their paths.
fn declared_in(name: &str, prefix: &str) -> Vec<Field> {
    let mut fields = Vec::new();
    for row in include_str!("../../upstream/event_fields.tsv").lines() {
        let [owner, field, go_type, omitempty, ..] = row.split('\t').collect::<Vec<_>>()[..] else {
            continue;
        };
        if owner == name {
            let path = format!("{prefix}{field}");
            let list = if go_type.starts_with("[]") { "[]" } else { "" };
            let inner = go_type.trim_start_matches(['[', ']', '*']);
            fields.extend(declared_in(inner, &format!("{path}{list}.")));
            fields.push(Field { path, go_type, omitempty: omitempty == "yes" });
        }
    }
    fields
}

/// Whether a value is what Go makes of that type.
fn fits(value: &Value, go_type: &str) -> bool {
    let bare = go_type.trim_start_matches('*');
    match bare {
        "string" | "time.Time" => value.is_string(),
        "bool" => value.is_boolean(),
        "float64" => value.is_number(),
        "int" | "int32" | "int64" | "time.Duration" => value.is_i64(),
        "uint" | "uint16" | "uint32" | "uint64" | "ServerCapability" => value.is_u64(),
        "MsgTraceEvents" => value.is_array(),
        _ if ["Subject", "Type", "Policy", "Compression"].iter().any(|end| bare.ends_with(end)) => {
            value.is_string()
        }
        _ if bare.starts_with("[]") || bare.ends_with("TagList") => value.is_array(),
        _ => value.is_object(),
    }
}

/// Every field is declared and of its type, in the order declared, and none is missing.
fn check(fields: &[Field], path: &str, value: &Value) {
    if let Value::Array(items) = value {
        items.iter().for_each(|item| check(fields, &format!("{path}[]"), item));
        return;
    }
    let Value::Object(object) = value else { return };
    let prefix = if path.is_empty() { String::new() } else { format!("{path}.") };
    let mut own: Vec<(&str, &Field)> = fields
        .iter()
        .filter_map(|field| Some((field.path.strip_prefix(&prefix)?, field)))
        .filter(|(name, _)| !name.contains('.') && !name.ends_with("[]"))
        .collect();
    // A field hides one of its name in a struct that is embedded before it.
    let names: Vec<&str> = own.iter().map(|(name, _)| *name).collect();
    let mut at = 0;
    own.retain(|(name, _)| {
        at += 1;
        !names[at..].contains(name)
    });
    // The keys of a map are anything.
    if own.is_empty() || own[0].0 == "<key>" {
        return;
    }
    let expected: Vec<&str> = own
        .iter()
        .filter(|(name, field)| object.contains_key(*name) || !field.omitempty)
        .map(|(name, _)| *name)
        .collect();
    let found: Vec<&str> = object.keys().map(String::as_str).collect();
    assert_eq!(found, expected, "fields of {path:?}");
    for (name, field) in own {
        if let Some(value) = object.get(name) {
            let path = format!("{prefix}{name}");
            assert!(fits(value, field.go_type), "{path}: {} is not {value}", field.go_type);
            check(fields, &path, value);
        }
    }
}

async fn documents_have_upstreams_fields(cx: Cx) {
    crate::exercises!("http_fields", "/varz|server_id", "/connz|connections[].cid");
    let config = "server_name: N
max_subscriptions: 50
write_timeout: retry
server_tags: [one, two]
server_metadata { key: value }
mappings { from: to }
accounts { A { users: [{user: a, password: a}] } }";
    let server = cx.server(config).await;
    let user = |name: &str| json!({"user": "a", "pass": "a", "name": name, "lang": "rust", "version": "1.0.0", "verbose": false});
    let mut gone = server.raw().await;
    gone.connect(user("gone")).await;
    gone.send("SUB foo workers 1\r\nUNSUB 1 5\r\n").await;
    gone.flush().await;
    drop(gone);
    eventually(PATIENCE, async || server.connz("state=closed").await["total"] == 1).await;
    let mut c = server.raw().await;
    c.connect(user("here")).await;
    c.send("SUB foo workers 1\r\nUNSUB 1 5\r\nPUB foo 2\r\nhi\r\n").await;
    c.expect("MSG foo 1 2\r\nhi\r\n").await;
    c.flush().await;
    for request in [
        "/varz",
        "/connz?subs=detail&state=any&auth=1",
        "/connz?subs=1&state=any",
        "/subsz?subs=1&acc=A",
        "/accountz",
        "/accountz?acc=A",
        "/accountz?acc=$G",
        "/accstatz?unused=1",
        "/routez",
        "/gatewayz",
        "/leafz",
        "/jsz",
        "/healthz",
    ] {
        let endpoint = request.split('?').next().unwrap();
        check(&declared(endpoint), "", &server.json(request).await);
    }
    let unhealthy = server.get("/healthz?details=1&stream=S").await.json();
    check(&declared("/healthz"), "", &unhealthy);
}

async fn documents_of_a_network(cx: Cx) {
    crate::exercises!(
        "http_fields",
        "/routez|routes[].rid",
        "/leafz|leafs[].rtt",
        "/gatewayz|name"
    );
    let accounts = "A { users: [{user: a, password: a}] }";
    let [a1, a2, b1] = sites::start([&cx; 3], accounts, &["a"]).await;
    let leaf = sites::leaf(&cx, "L", &a1, &["a"], &with_system(accounts)).await;
    let mut clients = Vec::new();
    for server in [&a2, &b1, &leaf] {
        clients.push(subscribed(enter(server, "a").await, &["foo", "bar workers"]).await);
    }
    sites::settle(&[&a1, &a2, &b1, &leaf], "a").await;
    for server in [&a1, &leaf] {
        for request in [
            "/varz",
            "/connz?acc=A&subs=detail&auth=1",
            "/accstatz",
            "/routez?subs=detail",
            "/gatewayz?accs=1&subs=detail",
            "/leafz?subs=1",
        ] {
            let endpoint = request.split('?').next().unwrap();
            check(&declared(endpoint), "", &server.json(request).await);
        }
    }
}

/// The struct of each type of event.
const EVENTS: [(&str, &str); 12] = [
    ("client_connect", "ConnectEventMsg"),
    ("client_disconnect", "DisconnectEventMsg"),
    ("account_connections", "AccountNumConns"),
    ("service_latency", "ServiceLatency"),
    ("api_audit", "JSAPIAudit"),
    ("stream_action", "JSStreamActionAdvisory"),
    ("consumer_action", "JSConsumerActionAdvisory"),
    ("consumer_pause", "JSConsumerPauseAdvisory"),
    ("consumer_ack", "JSConsumerAckMetric"),
    ("nak", "JSConsumerDeliveryNakAdvisory"),
    ("terminated", "JSConsumerDeliveryTerminatedAdvisory"),
    ("max_deliver", "JSConsumerDeliveryExceededAdvisory"),
];

async fn events_have_upstreams_fields(cx: Cx) {
    crate::exercises!(
        "event_fields",
        "ConnectEventMsg|client",
        "DisconnectEventMsg|reason",
        "AccountNumConns|conns",
        "ServiceLatency|total",
        "ServerStatsMsg|statsz",
        "MsgTraceEvent|events",
        "JSAPIAudit|response",
    );
    let accounts = "A { jetstream: enabled, users: [{user: a, password: a}]
            exports: [{service: work, latency: {sampling: 100, subject: latency}}] }
        B { users: [{user: b, password: b}], imports: [{service: {account: A, subject: work}, share: true}] }";
    let config =
        format!("jetstream {{ store_dir: '{{dir}}/js', domain: D }}\n{}", with_system(accounts));
    let server = cx.server(&config).await;
    server.allow_errors("authentication error");
    let of_system =
        ["$SYS.ACCOUNT.*.*", "$SYS.ACCOUNT.*.SERVER.CONNS", "$SYS.SERVER.*.CLIENT.AUTH.ERR"];
    let system = subscribed(enter(&server, "sys").await, &of_system).await;
    let account = subscribed(enter(&server, "a").await, &["latency", "$JS.EVENT.>"]).await;

    let mut stranger = server.raw().await;
    stranger.connect(json!({"user": "nobody"})).await;
    stranger.read_to_close().await;
    let mut service = subscribed(enter(&server, "a").await, &["work"]).await;
    let mut b = Asker::new(&server, "b").await;
    b.send("work", "").await;
    let request = service.read_msg().await;
    answer(&mut service, &request, "done").await;
    b.raw.read_msg().await;

    let mut js = Js::with(&server, json!({"user": "a", "pass": "a"})).await;
    js.create("S", json!({"subjects": ["s"]})).await;
    let config = json!({"durable_name": "C", "ack_policy": "explicit", "sample_freq": "100", "max_deliver": 1});
    js.ask("CONSUMER.DURABLE.CREATE.S.C", json!({"stream_name": "S", "config": config})).await;
    let mut a = Asker::new(&server, "a").await;
    for verdict in ["+TERM unreadable", "-NAK", "+ACK"] {
        js.publish("s", "", "").await;
        a.send("$JS.API.CONSUMER.MSG.NEXT.S.C", "").await;
        let message = a.raw.read_msg().await;
        a.ask(message.reply.as_ref().expect("an ack subject"), verdict).await;
    }
    js.ask("CONSUMER.PAUSE.S.C", json!({"pause_until": "2100-01-01T00:00:00Z"})).await;

    let (of_system, of_account) = EVENTS.split_at(3);
    for (mut client, expected) in [(system, of_system), (account, of_account)] {
        let mut missing: BTreeSet<_> = expected.iter().map(|(_, name)| *name).collect();
        while !missing.is_empty() {
            let mut event = next_json(&mut client).await;
            // The place of `domain` among the fields is the only difference between the servers.
            let domain = event.as_object_mut().unwrap().shift_remove("domain");
            let kind = event["type"].as_str().and_then(|kind| kind.rsplit('.').next());
            let (_, name) =
                expected.iter().find(|(own, _)| Some(*own) == kind).expect("a known type");
            assert_eq!(domain, name.starts_with("JS").then(|| json!("D")), "{name}");
            check(&declared_in(name, ""), "", &event);
            missing.remove(name);
        }
    }

    let statsz = Asker::new(&server, "sys").await.ask("$SYS.REQ.SERVER.PING", "").await;
    check(&declared_in("ServerStatsMsg", ""), "", &serde_json::from_str(&statsz.payload).unwrap());
    let mut traces = subscribed(enter(&server, "a").await, &["traces"]).await;
    js.publish("s", "Nats-Trace-Dest: traces\r\n", "").await;
    check(&declared_in("MsgTraceEvent", ""), "", &next_json(&mut traces).await);
    let mut jsz = server.json("/jsz?accounts=1&streams=1&consumers=1&config=1").await;
    // This limit is newer than the inventory.
    assert_eq!(jsz["limits"], json!({"default_max_consumers": 1000}));
    jsz["limits"] = json!({});
    check(&declared("/jsz"), "", &jsz);
}
