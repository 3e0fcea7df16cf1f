//! The events of a single server.

use rustix::process::Signal;
use serde_json::json;

use super::shape::{Shape, heard};
use crate::Cx;
use crate::cases::js::Js;
use crate::cases::ocsp::{Authority, Extras, Word};
use crate::cases::server::accounts::{Asker, answer, enter};
use crate::cases::sites::{next_json, subscribed, with_system};
use crate::kit::tls::TlsClient;

crate::cases! {
    "server/monitor_test.go",
    wire events_have_upstreams_fields => [],
    wire of_a_servers_life => [],
    wire of_a_revoked_certificate => [],
}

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
    let mut of_system = Vec::new();
    for (subject, kind) in [
        ("$SYS.ACCOUNT.*.CONNECT", "client_connect"),
        ("$SYS.ACCOUNT.B.DISCONNECT", "client_disconnect"),
        ("$SYS.SERVER.*.CLIENT.AUTH.ERR", "client_disconnect"),
        ("$SYS.ACCOUNT.*.SERVER.CONNS", "account_connections"),
        ("$SYS.SERVER.ACCOUNT.*.CONNS", "account_connections"),
    ] {
        of_system.push((subscribed(enter(&server, "sys").await, &[subject]).await, kind));
    }
    let mut account = subscribed(enter(&server, "a").await, &["latency", "$JS.EVENT.>"]).await;

    let mut stranger = server.raw().await;
    stranger.connect(json!({"user": "nobody"})).await;
    stranger.read_to_close().await;
    let mut service = subscribed(enter(&server, "a").await, &["work"]).await;
    let mut b = Asker::new(&server, "b").await;
    b.send("work", "").await;
    let request = service.read_msg().await;
    answer(&mut service, &request, "done").await;
    b.raw.read_msg().await;
    drop(b);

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

    for (mut client, kind) in of_system {
        heard(&mut client, [kind]).await;
    }
    let kinds = [
        "service_latency",
        "api_audit",
        "stream_action",
        "consumer_action",
        "consumer_pause",
        "consumer_ack",
        "nak",
        "terminated",
        "max_deliver",
    ];
    for event in &heard(&mut account, kinds).await[1..] {
        assert_eq!(event["domain"], "D", "{event}");
    }

    let mut traces = subscribed(enter(&server, "a").await, &["traces"]).await;
    js.publish("s", "Nats-Trace-Dest: traces\r\n", "").await;
    Shape::of_struct("MsgTraceEvent").check(&next_json(&mut traces).await, &[]);
    let jsz = server.json("/jsz?accounts=1&streams=1&consumers=1&config=1").await;
    let needed = ["account_details[].stream_detail[].consumer_detail[].config.name"];
    Shape::of_document("/jsz").check(&jsz, &needed);
}

async fn of_a_servers_life(cx: Cx) {
    crate::exercises!("event_fields", "ServerInfo|seq", "ServerStats|start");
    for (signal, end) in [(Signal::USR2, "LAMEDUCK"), (Signal::TERM, "SHUTDOWN")] {
        let server = cx.server(&with_system("")).await;
        let mut beats = subscribed(enter(&server, "sys").await, &["$SYS.SERVER.*.STATSZ"]).await;
        Shape::of_struct("ServerStatsMsg").check(&next_json(&mut beats).await, &[]);
        let subject = format!("$SYS.SERVER.*.{end}");
        let mut sys = subscribed(enter(&server, "sys").await, &[subject.as_str()]).await;
        server.signal(signal);
        Shape::of_struct("ServerInfo").check(&next_json(&mut sys).await, &[]);
    }
}

async fn of_a_revoked_certificate(cx: Cx) {
    crate::exercises!(
        "event_fields",
        "OCSPPeerRejectEventMsg|peer",
        "OCSPPeerChainlinkInvalidEventMsg|link"
    );
    let root = Authority::new(cx.dir(), "root").await;
    let issuer = root.below("between").await;
    root.say_of(&issuer, Word::Good);
    let issue = |name: &str, word: Word| {
        let cert = issuer.issue(name, Extras::default());
        issuer.say(&cert, word);
        cert
    };
    let own = issue("localhost", Word::Good);
    let config = format!(
        "tls {{ cert_file: {:?}, key_file: {:?}, ca_file: {:?}, timeout: 5, verify: true, ocsp_peer: true }}
        ocsp_cache: false\n{}",
        own.identity.cert,
        own.identity.key,
        root.ca(),
        with_system(""),
    );
    let server = cx.server(&config).await;
    server.allow_errors("client not OCSP valid");
    let (good, revoked) = (issue("good", Word::Good), issue("revoked", Word::Revoked));
    let mut sys = server.raw_tls(&TlsClient::new().identity(&good.identity)).await;
    sys.connect(json!({"user": "sys", "pass": "sys", "verbose": false})).await;
    let mut sys = subscribed(sys, &["$SYS.SERVER.*.OCSP.PEER.>"]).await;
    let mut refused = server.raw().await;
    refused.info().await;
    refused.start_tls_refused(&TlsClient::new().identity(&revoked.identity)).await;
    for event in heard(&mut sys, ["ocsp_peer_link_invalid", "ocsp_peer_reject"]).await {
        for field in ["subject", "issuer", "fingerprint", "raw"] {
            assert!(event["peer"][field].is_string(), "no {field} in {event}");
        }
    }
}
