//! The `mqtt {}` block.

use serde_json::json;

use crate::Cx;
use crate::cases::mqtt::{BASE, Client, address, broker, broker_with};
use crate::kit::free_port;
use crate::kit::tls::{Authority, Identity};

crate::cases! {
    "server/mqtt_test.go",
    wire what_the_server_needs => ["TestMQTTServerNameRequired", "TestMQTTStandaloneRequiresJetStream"],
    wire options_that_contradict => ["TestMQTTValidateOptions", "TestMQTTConsumerReplicasValidate"],
    wire options_that_are_none => ["TestMQTTParseOptions"],
    wire options_that_work => ["TestMQTTConfig"],
    wire a_port_that_is_taken => ["TestMQTTStart"],
    wire what_a_reload_may_not_change => [],
}

/// The server does not start with this configuration, and says why.
async fn refused(cx: &Cx, config: &str, why: &str) {
    let exit = cx.launch().config(config).run().await;
    assert_eq!(exit.code, Some(1), "{config}");
    assert!(exit.stderr.contains(why), "{config}: {}", exit.stderr);
}

async fn what_the_server_needs(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "error|mqtt requires server name to be explicitly set",
        "error|mqtt requires JetStream to be enabled if running in standalone mode"
    );
    let why = "mqtt requires JetStream to be enabled if running in standalone mode";
    refused(&cx, "mqtt { port: -1 }", why).await;
    refused(&cx, "server_name: mqtt, mqtt { port: -1 }", why).await;
}

async fn options_that_contradict(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "config|consumer_replicas",
        "error|ack wait must be a positive value",
        "error|mqtt authentication username not compatible with presence of users/nkeys",
        "error|mqtt authentication token not compatible with presence of users/nkeys",
        "error|JS API timeout must be a positive value"
    );
    let users = "authorization { users: [{ user: abc, password: pwd }] }";
    for (mqtt, more, why) in [
        (
            "authorization { user: b, password: pwd }",
            users,
            "mqtt authentication username not compatible with presence of users/nkeys",
        ),
        (
            "authorization { token: mytoken }",
            users,
            "mqtt authentication token not compatible with presence of users/nkeys",
        ),
        ("ack_wait: '-10s'", "", "ack wait must be a positive value"),
        ("js_api_timeout: '-10s'", "", "JS API timeout must be a positive value"),
    ] {
        refused(&cx, &format!("{BASE}mqtt {{ port: -1\n{mqtt} }}\n{more}"), why).await;
        // Without a port, nothing of it matters.
        cx.server(&format!("{BASE}mqtt {{ {mqtt} }}\n{more}")).await;
    }
    // The replicas of consumers are those of their stream.
    let server = broker_with(&cx, "stream_replicas: 1, consumer_replicas: 2", "").await;
    server.log_line("consumer replicas setting ignored in this server version").await;
}

async fn options_that_are_none(cx: Cx) {
    crate::exercises!(
        "mqtt_surface",
        "config|listen",
        "config|port",
        "config|host",
        "config|js_api_timeout"
    );
    for (mqtt, why) in [
        ("mqtt: []", "to be a map"),
        ("mqtt: { listen: [] }", "port or host:port"),
        ("mqtt: { port: abc }", "not int64"),
        ("mqtt: { host: 123 }", "not string"),
        ("mqtt: { tls: 123 }", "not map[string]interface {}"),
        ("mqtt: { this_does_not_exist: 123 }", "unknown field"),
        ("mqtt: { ack_wait: abc }", "invalid duration"),
        ("mqtt: { max_ack_pending: abc }", "not int64"),
        ("mqtt: { max_ack_pending: 12345678 }", "invalid value"),
        ("mqtt: { js_api_timeout: abc }", "invalid duration"),
        ("mqtt: { tls { cert_file: './server.pem' } }", "missing 'key_file'"),
    ] {
        let exit = cx.check_config(mqtt).await;
        assert_ne!(exit.code, Some(0), "{mqtt}");
        assert!(exit.stderr.contains(why), "{mqtt}: {}", exit.stderr);
    }
}

async fn options_that_work(cx: Cx) {
    crate::exercises!(
        "http_fields",
        "/varz|mqtt.host",
        "/varz|mqtt.port",
        "/varz|mqtt.ack_wait",
        "/varz|mqtt.tls_cert_not_after"
    );
    let authority = Authority::new(cx.dir(), "authority");
    let Identity { cert, key } = authority.issue(&["localhost"]);
    let mqtt = format!(
        "tls {{ cert_file: {cert:?}, key_file: {key:?}, timeout: 3 }}
         ack_wait: '10s', max_ack_pending: 123, js_api_timeout: '60s'
         authorization {{ user: mqttuser, password: pwd, timeout: 2 }}"
    );
    let server = broker_with(&cx, &mqtt, "").await;
    let shown = server.varz().await["mqtt"].take();
    let want = json!({
        "host": "127.0.0.1",
        "port": address(&server).await.port(),
        "auth_timeout": 2,
        "tls_timeout": 3,
        "ack_wait": 10_000_000_000_u64,
        "max_ack_pending": 123,
        "tls_cert_not_after": shown["tls_cert_not_after"],
    });
    assert_eq!(shown, want);
    assert!(shown["tls_cert_not_after"].is_string());
}

async fn a_port_that_is_taken(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|port");
    let server = broker(&cx, "").await;
    let taken = address(&server).await;
    drop(Client::tcp(taken).await);
    let config = format!(
        "server_name: other, jetstream {{ store_dir: '{{dir}}/other' }}, mqtt {{ listen: '{taken}' }}"
    );
    refused(&cx, &config, "Unable to listen for MQTT connections").await;
}

async fn what_a_reload_may_not_change(cx: Cx) {
    crate::exercises!("mqtt_surface", "config|js_domain", "config|stream_replicas");
    let port = free_port();
    let config = |more: &str| format!("{BASE}mqtt {{ listen: '127.0.0.1:{port}'\n{more} }}");
    let server = cx.server(&config("")).await;
    for more in ["reject_qos2_publish: true", "js_domain: other"] {
        let line = server.reload_refused(&config(more)).await;
        assert!(line.contains("config reload not supported for MQTT"), "{line}");
    }
    server.reload(&config("stream_replicas: 1")).await;
    server.log_line("Reloaded: MQTT stream_replicas = 1").await;
    Client::connect(&server, "me").await.ping().await;
}
