//! Mistakes get a message that says what to write, and what is plain is taken.

use super::{folder, run};
use nats_testkit::{Client, Server};
use serde_json::json;

#[test]
fn a_wrong_value_is_told_with_its_place_its_key_and_what_to_write() {
    for (config, hint) in [
        ("console { login: 7 }", r#""login" takes true or false"#),
        ("authorization { user: a, password: [b] }", r#""password" takes a text"#),
        ("jetstream { max_file_store: '1.5GB' }", r#""max_file_store" takes a size"#),
        (
            "jetstream {\nlimits { max_ack_pending: x } }",
            r#""max_ack_pending" at a.conf:2:10 takes"#,
        ),
        ("server_tags: [a, [b]]", r#"each entry of "server_tags""#),
        ("lame_duck_duration: 2m", r#""lame_duck_duration" takes a time with its unit, in quotes"#),
        ("ping_interval: '1w'", r#""ping_interval" takes a time"#),
        ("mqtt { max_session_expiry: 30m }", r#"or 347 days; for 30 minutes write "30m""#),
    ] {
        let (code, said) = run(&folder(config), "-t -c a.conf");
        assert!(code == 1 && said.contains("a.conf:1:") && said.contains(hint), "{said}");
        assert_eq!(said.trim_end().lines().count(), 1, "{said}");
    }
}

#[test]
fn plain_values_are_taken() {
    let server = Server::start(
        "authorization { user: 12, password: 0071k }, console { login: 1 }, write_deadline: '7d'
         jetstream { store_dir: '<store>', max_file_store: '10GB', max_memory_store: '1M' }",
    );
    Client::connect(server.port, &json!({"user": "12", "pass": "0071k"}));
    assert_eq!(server.get("/console/settings")["login"], true);
    let varz = server.get("/varz");
    assert_eq!(varz["write_deadline"], 7 * 86_400_000_000_000_u64);
    assert_eq!(varz["jetstream"]["config"]["max_storage"], 10_u64 << 30);
    assert_eq!(varz["jetstream"]["config"]["max_memory"], 1 << 20);
}

#[test]
fn a_mistyped_flag_fails_and_the_help_names_what_is_ours() {
    let (code, said) = run(&folder(""), "--jetstraem");
    assert_eq!(code, 2);
    for name in ["-jetstraem", "store export", "--console_login", "/console/", "MQTT"] {
        assert!(said.contains(name), "{name}");
    }
}

#[test]
fn a_load_refuses_an_unknown_key() {
    for config in [r#"{"name":"S","maxMsgs":1}"#, r#"{"config":{"name":"S","maxMsgs":1},"ts":1}"#] {
        let (code, said) = run(&folder(config), "store load S --stream a.conf --empty");
        assert!(code != 0 && said.contains(r#"a.conf: json: unknown field "maxMsgs""#), "{said}");
    }
}
