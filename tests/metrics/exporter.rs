//! The names and labels of prometheus-nats-exporter.

use super::scrape::{Scrape, fetch};
use super::sites::{Links, add_consumer, cluster_with_backlog};
use nats_server::auth::nkey::Kind;
use nats_testkit::jwt::Key;
use nats_testkit::{ACCOUNTS, Client, JETSTREAM, Server, eventually};
use serde_json::json;

#[test]
fn a_cluster_has_the_exporters_names_under_both_prefixes() {
    let (servers, _client) = cluster_with_backlog();
    for (query, core, jetstream) in
        [("exporter=true", "gnatsd", "jetstream"), ("exporter=true&prefix=nats", "nats", "nats")]
    {
        let mut backlogs = Vec::new();
        for server in &servers {
            let (scrape, varz) = (Scrape::of(server, query), server.get("/varz"));
            let id = format!("server_id={}", varz["server_id"]);
            let of_core = |name: &str| scrape.one(&format!("{core}_{name}"), &id);
            assert_eq!(of_core("varz_connections"), varz["connections"]);
            let config = &varz["jetstream"]["config"];
            assert_eq!(of_core("varz_jetstream_config_max_storage"), config["max_storage"]);
            assert_eq!(of_core("varz_server_name"), 1.0);
            assert!(of_core("varz_start") > 1e12, "milliseconds");
            assert_eq!(of_core("routez_num_routes"), 8.0);
            assert_eq!(of_core("connz_total"), varz["connections"]);
            assert!(of_core("subsz_num_subscriptions") > 0.0);
            let of = |name: &str, labels| scrape.all(&format!("{jetstream}_{name}"), labels);
            assert_eq!(of("server_total_consumers", r#"cluster="C""#), [1.0]);
            assert_eq!(of("stream_last_seq", r#"account_id="A",stream_name="S""#), [70.0]);
            assert_eq!(of("consumer_num_ack_pending", r#"consumer_name="C""#), [0.0]);
            backlogs.extend(of("consumer_num_pending", r#"is_consumer_leader="true""#));
            assert_eq!(scrape.one("nats_stream_messages", ""), 70.0, "our own names stay");
        }
        assert_eq!(backlogs, [70.0]);
    }
}

#[test]
fn connections_accounts_and_health_have_the_exporters_names() {
    let site = Links::start();
    let _client = site.hub.client("a");
    let scrape = Scrape::of(&site.hub, "exporter=true&server_id=name&healthz=true");
    for (name, labels, value) in [
        ("gnatsd_leafz_conn_nodes_total", r#"{server_id="hub"}"#, 1.0),
        ("gnatsd_leafz_info", r#"name="le\"af""#, 1.0),
        ("gnatsd_gatewayz_outbound_gateway_configured", r#"remote_gateway_name="there""#, 1.0),
        ("gnatsd_gatewayz_inbound_gateway_configured", r#"gateway_name="here""#, 0.0),
        ("gnatsd_accstatz_total_connections", r#"account="A""#, 2.0),
        ("gnatsd_accountz_is_system", r#"account_id="SYS""#, 1.0),
        ("gnatsd_healthz_status", "", 0.0),
        ("gnatsd_healthz_status_value", r#"value="ok""#, 1.0),
        ("jetstream_server_jetstream_disabled", "", 1.0),
    ] {
        assert_eq!(scrape.one(name, labels), value, "{name}");
    }
}

#[test]
fn what_clients_chose_stays_text_short_and_unique() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut client = server.client("a");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "subjects": ["s.*"]}));
    let description = format!("\"}} 1\nforged 1\n\\{}", "é".repeat(2000));
    add_consumer(&mut client, "a\"}", json!({"description": description}));
    let sources = ["s.a", "s.b"].map(|filter| json!({"name": "S", "filter_subject": filter}));
    client.api_ok("STREAM.CREATE.T", &json!({"name": "T", "sources": sources}));

    let scrape = Scrape::of(&server, "exporter=true");
    assert!(scrape.names().all(|name| name != "forged"));
    assert_eq!(scrape.one("nats_consumer_leader", r#"consumer="a\"}"}"#), 1.0);
    let escaped = format!(r#"consumer_desc="\"}} 1\nforged 1\n\\{}"}}"#, "é".repeat(120));
    assert_eq!(scrape.one("jetstream_consumer_num_pending", &escaped), 0.0);
    assert_eq!(scrape.one("jetstream_stream_source_lag", r#"source_name="S""#), 0.0);
    assert_eq!(scrape.one("nats_stream_origin_lag_messages", r#"origin="S""#), 0.0);
    let without = Scrape::of(&server, "exporter=true&consumers=false");
    assert!(without.names().all(|name| !name.starts_with("jetstream_consumer_")));
}

#[test]
fn bad_parameters_are_refused() {
    let server = Server::start("");
    for (query, problem) in [
        ("prefix=nats", "'prefix' needs 'exporter=true'"),
        ("exporter=true&prefix=a%0Ab", "letters, digits and underscores"),
        ("exporter=true&prefix=1a", "no digit first"),
        ("exporter=true&server_id=url", "either 'id' or 'name'"),
        ("exporter=maybe", "boolean"),
    ] {
        let (status, text) = fetch(&server, query);
        assert!(status == 400 && text.contains(problem), "{query}: {status} {text}");
    }
}

#[test]
fn a_scrape_of_many_chunks_has_each_series_once() {
    let server = Server::start(JETSTREAM);
    let mut client = server.client("");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "storage": "memory"}));
    for n in 1..=300 {
        // Every other one lacks the series of a pause.
        let until = (n % 2 == 0).then_some("2100-01-01T00:00:00Z");
        let config = json!({"name": format!("c{n}"), "durable_name": format!("c{n}"),
            "ack_policy": "explicit", "max_ack_pending": n, "pause_until": until});
        let request = json!({"stream_name": "S", "config": config});
        client.api_ok(&format!("CONSUMER.CREATE.S.c{n}"), &request);
    }
    let scrape = Scrape::of(&server, "exporter=true");
    assert_eq!(scrape.all("jetstream_consumer_num_pending", "").len(), 300);
    assert_eq!(scrape.all("nats_consumer_paused", "").len(), 150);
    assert_eq!(scrape.one("nats_consumer_max_unacknowledged_messages", "\"c299\""), 299.0);
}

#[test]
fn an_account_with_tiers_has_no_limit_of_its_own() {
    let [operator, system, account] = [Kind::Operator, Kind::Account, Kind::Account].map(Key::new);
    let claims = |key: &Key, fields: &str| {
        format!("{}: {}\n", key.public, operator.issue("account", &key.public, fields))
    };
    let tiers = r#""limits":{"conn":-1,"tiered_limits":{"R1":{"disk_storage":1000000}}}"#;
    let server = Server::start(&format!(
        "{JETSTREAM}operator: {}\nsystem_account: {}\nresolver: MEMORY\nresolver_preload {{\n{}{}}}",
        operator.issue("operator", &operator.public, ""),
        system.public,
        claims(&system, ""),
        claims(&account, tiers),
    ));
    let user = account.issue("user", &Key::new(Kind::User).public, r#""bearer_token":true"#);
    let _client = Client::connect(server.port, &json!({"jwt": user}));
    let detail = eventually("the account has JetStream", || {
        server.get("/jsz?accounts=true")["account_details"].get(0).cloned()
    });
    assert_eq!(detail["reserved_storage"], 0);
    assert_eq!(Scrape::of(&server, "exporter=true").one("jetstream_account_max_storage", ""), 0.0);
}
