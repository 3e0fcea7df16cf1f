//! What was removed or replaced leaves no wrong figures behind.

use super::reload;
use nats_testkit::{ACCOUNTS, JETSTREAM, Server, eventually};
use serde_json::{Value, json};

#[test]
fn a_removed_account_has_no_subscriptions() {
    let config = format!("{JETSTREAM}{ACCOUNTS}");
    let without: Vec<_> = config.lines().filter(|line| !line.contains("user: b")).collect();
    let without =
        without.join("\n").replace("C { jetstream: on, users: [{user: c, password: c}] }", "");
    let wanted = Server::start(&without).get("/varz")["subscriptions"].take();
    let server = Server::start(&config);
    let mut client = server.client("b");
    client.subscribe("a");
    client.flush();
    drop(server.client("c"));
    reload(&server, &without);
    eventually("they are gone", || (server.get("/varz")["subscriptions"] == wanted).then_some(()));
}

#[test]
fn a_mirror_of_a_restored_stream_shows_no_error() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut client = server.client("a");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    client.api_ok("STREAM.CREATE.M", &json!({"name": "M", "mirror": {"name": "S"}}));
    let mirrored = |client: &mut nats_testkit::Client, count: u64| {
        client.request("S", "", "x");
        eventually("the mirror has it", || {
            let info = client.api_ok("STREAM.INFO.M", &Value::Null);
            (info["state"]["messages"] == count).then_some(info)
        })
    };
    mirrored(&mut client, 1);
    let (inbox, sid) = client.inbox();
    let request = json!({"deliver_subject": inbox, "no_consumers": true});
    let backup = client.api_ok("STREAM.SNAPSHOT.S", &request);
    let mut chunks: Vec<Vec<u8>> = Vec::new();
    while chunks.last().is_none_or(|chunk| !chunk.is_empty()) {
        let chunk = client.next(sid);
        if !chunk.reply.is_empty() {
            client.publish(&chunk.reply, "", "", "");
        }
        chunks.push(chunk.body);
    }
    client.api_ok("STREAM.DELETE.S", &Value::Null);
    let restore = client.api_ok("STREAM.RESTORE.S", &json!({"config": backup["config"]}));
    for chunk in chunks {
        client.request(restore["deliver_subject"].as_str().unwrap(), "", chunk);
    }
    assert_eq!(mirrored(&mut client, 2)["mirror"]["error"], Value::Null);
}
