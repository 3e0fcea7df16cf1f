//! No key in a client's JSON has a meaning for the library that parses it.

use nats_testkit::{ACCOUNTS, JETSTREAM, Server, cluster, eventually};
use serde_json::json;

/// Left to itself, serde_json parses the string under this key as a further document.
pub const KEY: &str = "$serde_json::private::RawValue";

/// Documents inside strings inside documents, each nested as deeply as one may be.
pub fn nested_documents(count: usize) -> String {
    let (open, close) = ("[".repeat(100), "]".repeat(100));
    let wrap = |inner: String| {
        let quoted =
            format!("{open}{inner}{close}").replace('\\', "\\u005c").replace('"', "\\u0022");
        format!(r#"{{"{KEY}":"{quoted}"}}"#)
    };
    (0..count).fold("0".to_owned(), |inner, _| wrap(inner))
}

#[test]
fn documents_inside_strings_do_not_overflow_the_stack() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let (mut client, nested) = (server.client("a"), nested_documents(150));
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "allow_direct": true}));
    let refusal = client.request("$JS.API.STREAM.DELETE.S", "", &nested).json();
    assert_eq!(refusal["error"]["code"], 400);
    let refusal = client.request("$JS.API.DIRECT.GET.S", "", &nested);
    assert!(refusal.headers.starts_with("NATS/1.0 408"), "{refusal:?}");
    let policy = format!(r#"{{"name":"T","retention":{nested}}}"#);
    let refusal = client.request("$JS.API.STREAM.CREATE.T", "", policy).json();
    assert_eq!(refusal["error"]["code"], 400);
}

/// The stream's configuration as text, which this test's own parser would misread.
fn info(server: &Server) -> String {
    let info = server.client("a").request("$JS.API.STREAM.INFO.S", "", "");
    String::from_utf8(info.body).unwrap()
}

fn create_with_the_key(server: &Server) {
    let config = json!({"name": "S", "metadata": {KEY: "no JSON"}});
    server.client("a").request("$JS.API.STREAM.CREATE.S", "", config.to_string());
    assert!(info(server).contains("no JSON"));
}

#[test]
fn metadata_with_any_key_survives_a_restart() {
    let mut server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    create_with_the_key(&server);
    server.stop();
    server.run();
    assert!(info(&server).contains("no JSON"));
}

#[test]
fn a_cluster_assigns_metadata_with_any_key() {
    let mut servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}"));
    create_with_the_key(&servers[0]);
    servers.iter_mut().for_each(Server::stop);
    servers.iter_mut().for_each(Server::run);
    for server in &servers {
        eventually("it is healthy", || (server.get("/healthz")["status"] == "ok").then_some(()));
    }
    assert!(info(&servers[0]).contains("no JSON"));
}
