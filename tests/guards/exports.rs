//! An export gives away only the subjects that a subscription to it would get.

use nats_testkit::{JETSTREAM, Server, server_binary};
use serde_json::json;

#[test]
fn a_token_that_begins_with_a_star_is_no_wildcard() {
    let config = |imported: &str| {
        format!(
            "accounts {{
                A {{ imports: [{{stream: {{account: B, subject: '{imported}'}}}}] }}
                B {{ exports: [{{stream: 'events.*_public'}}] }}
            }}"
        )
    };
    let check = |imported: &str| {
        let server = Server::stopped("n1", &config(imported));
        let mut command = std::process::Command::new(server_binary());
        command.arg("-t").arg("-c").arg(server.path("server.conf")).output().unwrap()
    };
    assert!(check("events.*_public").status.success());
    let refusal = String::from_utf8(check("events.secret").stderr).unwrap();
    assert!(refusal.contains("stream import not authorized"), "{refusal}");
}

#[test]
fn a_last_star_gives_away_no_deeper_subjects() {
    let get = "$JS.API.DIRECT.GET.S.orders";
    let server = Server::start(&format!(
        "{JETSTREAM}accounts {{
            A {{ jetstream: on, users: [{{user: a, password: a}}], exports: [{{service: '{get}.*'}}] }}
            B {{
                users: [{{user: b, password: b}}]
                imports: [{{service: {{account: A, subject: '{get}.*'}}, to: 'get.*'}}]
            }}
        }}"
    ));
    let (mut owner, mut importer) = (server.client("a"), server.client("b"));
    let config = json!({"name": "S", "subjects": ["orders.>"], "allow_direct": true});
    owner.api_ok("STREAM.CREATE.S", &config);
    owner.request("orders.1", "", "public");
    owner.request("orders.1.card", "", "secret");
    assert_eq!(importer.request("get.1", "", "").body, b"public");
    assert_eq!(importer.request("get.>", "", "").body, b"");
}
